//! Tests of the client against the server, over both the Unix socket and TLS.

use super::*;
use crate::Client;
use crate::access::CreateApiToken;
use crate::chap::SetChap;
use crate::checks::CheckReport;
use crate::disks::AddDisk;
use crate::endpoint::Role;
use crate::event_log::EventLog;
use crate::events::EventQuery;
use crate::fake::Fake;
use crate::joining::JoinRequest;
use crate::login::CreateLoginLink;
use crate::networks::AddNetwork;
use crate::tasks::{TaskState, Wait};
use crate::token::{AcceptedTokens, AdminToken, JoinToken, NamedToken, Secret};
use crate::vms::{CreateVm, VmAction};
use crate::volumes::CreateVolume;
use crate::watch::WatchEvent;
use futures::StreamExt;
use holdfast_events::Entry;
use holdfast_net::{CaPin, Identity};
use holdfast_types::NodeId;
use std::net::SocketAddr;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UnixStream};
use tokio::task::JoinHandle;

/// An API server backed by the fake cluster.
struct TestServer {
    folder: TempDir,
    fake: Arc<Fake>,
    events: EventLog,
    accepted: AcceptedTokens,
    address: SocketAddr,
    tasks: Vec<JoinHandle<()>>,
}

impl Drop for TestServer {
    fn drop(&mut self) {
        self.tasks.iter().for_each(JoinHandle::abort);
    }
}

impl TestServer {
    fn unix(&self) -> Client {
        Client::unix(&self.folder.path().join("api.sock"))
    }
    fn tls(&self) -> Client {
        Client::tls(self.address, self.fake.admin_token)
    }
}

async fn serve() -> TestServer {
    let folder = tempfile::tempdir().unwrap();
    let events = EventLog::open(&folder.path().join("events"), 1).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let fake = Arc::new(Fake::new(events.clone(), address));
    let identity = Identity::create(folder.path(), &fake.authority, NodeId(1)).unwrap();
    let socket = bind_unix(&folder.path().join("api.sock")).await.unwrap();
    let open = router(fake.clone(), Access::Socket);
    let accepted = AcceptedTokens::new(fake.admin_token);
    let guarded = router(fake.clone(), Access::Token(accepted.clone()));
    let tls = identity.api_acceptor().unwrap();
    let tasks = vec![tokio::spawn(serve_unix(socket, open)), tokio::spawn(serve_tls(listener, tls, guarded))];
    TestServer { folder, fake, events, accepted, address, tasks }
}

fn create(name: &str, size: u64) -> CreateVolume {
    CreateVolume { name: name.into(), size, ..CreateVolume::default() }
}

#[tokio::test]
async fn every_call_answers_the_same_over_both_sockets() {
    let served = serve().await;
    for (client, name) in [(served.unix(), "one"), (served.tls(), "two")] {
        assert_eq!(client.status().await.unwrap().whole.leader, Some(1));
        assert_eq!(client.nodes().await.unwrap().len(), 2);
        assert_eq!(client.node("beta").await.unwrap().node.id, 2);
        assert_eq!(client.disks().await.unwrap().len(), 1);
        // Look up a disk by path, to check that the client escapes the slashes in the URL.
        assert_eq!(client.disk("/dev/sdb").await.unwrap().path, "/dev/sdb");
        assert_eq!(client.pools().await.unwrap()[0].name, "default");
        let volume = client.create_volume(&create(name, 4096)).await.unwrap();
        assert_eq!((volume.name.as_str(), volume.size), (name, 4096));
        assert_eq!(client.resize_volume(name, 8192).await.unwrap().size, 8192);
        assert_eq!(client.volume(name).await.unwrap().segments.len(), 1);
        let task = client.check_volume(name).await.unwrap();
        let report: CheckReport = serde_json::from_value(task.result.unwrap()).unwrap();
        assert_eq!(report.volume, name);
        client.delete_volume(name, Default::default()).await.unwrap();
        assert!(client.volumes().await.unwrap().is_empty());
        let disk = AddDisk { path: "/srv/d".into(), ..AddDisk::default() };
        assert_eq!(client.add_disk(&disk).await.unwrap().path, "/srv/d");
        client.rotate_admin_token().await.unwrap();
        let chap = SetChap { user: "u".into(), secret: "s".repeat(12) };
        client.set_chap(&chap).await.unwrap();
        assert_eq!(served.fake.chap(), Some(chap));
        client.clear_chap().await.unwrap();
        assert_eq!(served.fake.chap(), None);
        client.stop_node("2").await.unwrap();
        assert_eq!(served.fake.stopped().last().map(String::as_str), Some("2"));
        client.remove_node("beta").await.unwrap();
        client.remove_disk("/dev/sdc").await.unwrap();
        client.lose_node("2", true).await.unwrap();
        client.lose_disk("/dev/sdd", false).await.unwrap();
        client.salvage_volume(name).await.unwrap();
        let removed =
            ["beta", "/dev/sdc", "2, accepting true", "/dev/sdd, accepting false", name].map(str::to_owned);
        assert!(served.fake.removed().ends_with(&removed));
    }
}

#[tokio::test]
async fn errors_keep_their_kind_message_and_hint_on_the_way() {
    let served = serve().await;
    let error = served.tls().volume("no/such?one").await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::NotFound);
    assert_eq!(error.message, "volume \"no/such?one\" does not exist");
    assert_eq!(error.hint.as_deref(), Some("list them with `holdfast volume ls`"));
    let error = served.unix().create_volume(&create("big", 1 << 50)).await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::Refused);
}

#[tokio::test]
async fn without_the_token_nothing_but_join_is_answered() {
    let served = serve().await;
    let pin = served.fake.admin_token.pin;
    let nobody = Client::for_join(served.address, pin);
    assert_eq!(nobody.status().await.unwrap_err().kind, ErrorKind::Unauthorized);
    assert_eq!(nobody.create_token().await.unwrap_err().kind, ErrorKind::Unauthorized);
    let wrong = Client::tls(served.address, AdminToken { pin, secret: Secret::generate() });
    assert_eq!(wrong.status().await.unwrap_err().kind, ErrorKind::Unauthorized);
    let key = holdfast_net::NodeKey::generate().unwrap();
    let token: JoinToken = served.tls().create_token().await.unwrap().token.parse().unwrap();
    assert_eq!((token.address, token.pin), (served.address, pin));
    let request = JoinRequest {
        secret: token.secret.to_hex(),
        public_key: crate::token::to_hex(key.public()),
        ..JoinRequest::default()
    };
    assert_eq!(nobody.join(&request).await.unwrap().node, 2);
    assert_eq!(nobody.join(&request).await.unwrap_err().kind, ErrorKind::TokenUsed);
    let request = JoinRequest { secret: Secret::generate().to_hex(), ..request };
    assert_eq!(nobody.join(&request).await.unwrap_err().kind, ErrorKind::Unauthorized);
}

#[tokio::test]
async fn a_client_never_sends_its_token_to_another_cluster() {
    let served = serve().await;
    let other = AdminToken { pin: CaPin([3; 32]), secret: Secret::generate() };
    let error = Client::tls(served.address, other).status().await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::Unreachable);
    assert!(error.message.contains("different clusters"), "{error}");
}

#[tokio::test]
async fn an_unreachable_daemon_is_reported_with_a_hint() {
    let folder = tempfile::tempdir().unwrap();
    let error = Client::unix(&folder.path().join("none")).status().await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::Unreachable);
    assert!(error.to_string().contains("holdfast node run"), "{error}");
    let token = AdminToken { pin: CaPin([3; 32]), secret: Secret::generate() };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    drop(listener);
    let error = Client::tls(address, token).status().await.unwrap_err();
    assert!(error.message.contains("connection refused"), "{error}");
}

#[tokio::test]
async fn a_follower_of_events_gets_old_and_new_ones() {
    let served = serve().await;
    let log = |what: &str| {
        let event =
            Entry { actor: "operator".into(), kind: "test", message: what.into(), ..Entry::default() };
        served.events.append(event);
    };
    log("old");
    let query = EventQuery { last: Some(10), ..EventQuery::default() };
    let mut stream = served.tls().follow_events(&query).await.unwrap();
    assert_eq!(stream.next().await.unwrap().unwrap().message, "old");
    log("new");
    assert_eq!(stream.next().await.unwrap().unwrap().message, "new");
    let query = EventQuery { after: Some("1.1".into()), ..EventQuery::default() };
    let events = served.unix().events(&query).await.unwrap();
    assert_eq!((events.next.as_str(), events.unreachable_nodes), ("1.2", vec![2]));
    assert_eq!(events.items.iter().map(|e| e.message.as_str()).collect::<Vec<_>>(), ["new"]);
}

#[tokio::test]
async fn the_socket_is_private_and_replaced_only_when_stale() {
    let served = serve().await;
    let path = served.folder.path().join("api.sock");
    let mode = std::fs::metadata(&path).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    assert_eq!(bind_unix(&path).await.unwrap_err().kind(), io::ErrorKind::AddrInUse);
    let dead = served.folder.path().join("dead.sock");
    drop(bind_unix(&dead).await.unwrap());
    bind_unix(&dead).await.unwrap();
}

async fn connect_tls(served: &TestServer, protocol: &str) -> tokio_rustls::client::TlsStream<TcpStream> {
    let mut config = (*served.fake.admin_token.pin.client().unwrap()).clone();
    config.alpn_protocols = vec![protocol.into()];
    let tcp = TcpStream::connect(served.address).await.unwrap();
    let name = rustls_pki_types::ServerName::try_from("127.0.0.1").unwrap();
    tokio_rustls::TlsConnector::from(Arc::new(config)).connect(name, tcp).await.unwrap()
}

/// Sends raw bytes and returns the raw response.
async fn raw(served: &TestServer, bytes: &[u8]) -> String {
    let mut stream = UnixStream::connect(served.folder.path().join("api.sock")).await.unwrap();
    stream.write_all(bytes).await.unwrap();
    let mut answer = Vec::new();
    // The server may close the connection early; keep the data received so far.
    let _ = stream.read_to_end(&mut answer).await;
    String::from_utf8_lossy(&answer).into_owned()
}

#[tokio::test]
async fn bad_requests_are_answered_with_an_error_and_the_server_continues() {
    let served = serve().await;
    let post = |body: &str| {
        format!(
            "POST /v1/volumes HTTP/1.1\r\nhost: x\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        )
    };
    let answer = raw(&served, post("{\"name\":").as_bytes()).await;
    assert!(answer.starts_with("HTTP/1.1 400") && answer.contains("\"kind\":\"invalid\""), "{answer}");
    let answer = raw(&served, post("{\"name\":\"a\",\"size\":1,\"colour\":1}").as_bytes()).await;
    assert!(answer.contains("unknown field"), "{answer}");
    let answer = raw(&served, post(&"x".repeat(MAX_BODY_BYTES + 1)).as_bytes()).await;
    assert!(answer.contains("too long") || answer.is_empty(), "{answer}");
    let (_, answer) = http_request(&served, "POST", "/v1/join", "", &" ".repeat(20_000)).await;
    assert!(answer.contains("too long"), "a stranger's body has a lower limit: {answer}");
    let answer = raw(&served, b"GET /v2 HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n").await;
    assert!(answer.starts_with("HTTP/1.1 404") && answer.contains("not-found"), "{answer}");
    let answer = raw(&served, &[0xff; 300]).await;
    assert!(answer.starts_with("HTTP/1.1 400"), "{answer}");
    served.unix().status().await.unwrap();
}

#[tokio::test]
async fn garbage_and_silent_connections_on_the_tls_port_block_no_client() {
    let served = serve().await;
    let mut silent = Vec::new();
    for _ in 0..2 * MAX_CONNECTIONS {
        let mut stream = TcpStream::connect(served.address).await.unwrap();
        stream.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
        silent.push(TcpStream::connect(served.address).await.unwrap());
    }
    served.tls().status().await.unwrap();
}

#[tokio::test]
async fn strangers_that_send_requests_and_stay_connected_block_no_client() {
    let served = serve().await;
    let mut strangers = Vec::new();
    for _ in 0..MAX_CONNECTIONS {
        let mut stream = connect_tls(&served, "http/1.1").await;
        let endless =
            "POST /v1/join HTTP/1.1\r\nhost: x\r\nexpect: 100-continue\r\ncontent-length: 9\r\n\r\n";
        stream.write_all(endless.as_bytes()).await.unwrap();
        stream.flush().await.unwrap();
        // The interim response shows that the request has reached its handler.
        stream.read_u8().await.unwrap();
        strangers.push(stream);
    }
    served.tls().status().await.unwrap();
}

#[tokio::test]
async fn a_request_whose_body_never_ends_is_refused() {
    let served = serve().await;
    let answer = raw(
        &served,
        b"POST /v1/volumes HTTP/1.1\r\nhost: x\r\nconnection: close\r\ncontent-length: 9\r\n\r\n{",
    )
    .await;
    assert!(answer.starts_with("HTTP/1.1 400") && answer.contains("did not arrive"), "{answer}");
}

#[tokio::test]
async fn the_metrics_page_is_served_in_plain_text() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let task = tokio::spawn(serve_plain(
        listener,
        metrics_router(Metrics::new("0.1.0", Arc::new(|| Box::pin(async {})))),
    ));
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(b"GET /metrics HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n").await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    assert!(answer.contains("content-type: application/openmetrics-text"), "{answer}");
    assert!(answer.contains("holdfast_build_info{version=\"0.1.0\"} 1"), "{answer}");
    task.abort();
}

#[tokio::test]
async fn vms_images_networks_and_tasks_answer_the_same_over_both_sockets() {
    let served = serve().await;
    for client in [served.unix(), served.tls()] {
        let names: Vec<String> = client.vms().await.unwrap().into_iter().map(|vm| vm.name).collect();
        assert_eq!(names, ["mail", "web"]);
        assert_eq!(client.vm("web").await.unwrap().node, Some(2));
        let wrong = client.vm("nobody").await.unwrap_err();
        assert_eq!(wrong.hint.as_deref(), Some("list them with `holdfast vm ls`"));
        let request = CreateVm { name: "db".into(), image: Some("tiny".into()), ..CreateVm::default() };
        let task = client.create_vm(&request).await.unwrap();
        assert_eq!(client.task(task.id, Wait::default()).await.unwrap().state, TaskState::Done);
        for action in VmAction::ALL {
            client.act_on_vm("web", action).await.unwrap();
        }
        assert_eq!(client.networks().await.unwrap(), [client.network("dmz").await.unwrap()]);
        let request = AddNetwork { name: "lan".into(), bridge: Some("br0".into()), ..AddNetwork::default() };
        assert_eq!(client.add_network(&request).await.unwrap().bridge, "br0");
        client.delete_network("lan").await.unwrap();
        assert_eq!((client.images().await.unwrap().len(), client.tasks().await.unwrap().len()), (1, 1));
        client.delete_vm("web", Default::default()).await.unwrap();
        let changes: Vec<_> = client.watch().await.unwrap().collect().await;
        assert!(matches!(
            changes[..],
            [Ok(WatchEvent::Set { .. }), Ok(WatchEvent::Set { .. }), Ok(WatchEvent::Current { .. })]
        ));
    }
}

#[tokio::test]
async fn a_console_carries_bytes_both_ways_over_both_sockets_and_needs_the_token() {
    let served = serve().await;
    for client in [served.unix(), served.tls()] {
        let mut console = client.vm_console("web").await.unwrap();
        console.write_all(b"\x1b[A\0\xff").await.unwrap();
        let mut shown = [0; 5];
        console.read_exact(&mut shown).await.unwrap();
        assert_eq!(&shown, b"\x1b[A\0\xff");
        assert_eq!(client.vm_console("nobody").await.err().map(|e| e.kind), Some(ErrorKind::NotFound));
    }
    let other = AdminToken { pin: served.fake.admin_token.pin, secret: Secret::generate() };
    let refused = Client::tls(served.address, other).vm_console("web").await.err();
    assert_eq!(refused.map(|e| e.kind), Some(ErrorKind::Unauthorized));
}

#[tokio::test]
async fn roles_limit_the_permitted_operations() {
    let served = serve().await;
    let token = |byte: u8| AdminToken {
        pin: served.fake.admin_token.pin,
        secret: Secret::from_hex(&format!("{byte:02x}").repeat(16)).unwrap(),
    };
    let named = |name: &str, byte, role| NamedToken {
        name: name.into(),
        hash: token(byte).secret.hash(),
        role,
        expires: None,
    };
    served
        .accepted
        .set_named_tokens(vec![named("graphs", 1, Role::Viewer), named("night", 2, Role::Operator)]);
    let [viewer, operator] = [1, 2].map(|byte| Client::tls(served.address, token(byte)));
    assert_eq!(viewer.vms().await.unwrap().len(), 2);
    let refused = viewer.act_on_vm("web", VmAction::Stop).await.unwrap_err();
    assert_eq!(
        (refused.kind, refused.message.as_str()),
        (ErrorKind::Forbidden, "graphs has the role viewer, but this needs the role operator")
    );
    assert_eq!(viewer.vm_console("web").await.err().map(|e| e.kind), Some(ErrorKind::Forbidden));
    operator.act_on_vm("web", VmAction::Stop).await.unwrap();
    let last = served.fake.callers().pop().unwrap();
    assert_eq!((last.who.as_str(), last.from), ("night", Some("127.0.0.1".parse().unwrap())));
    assert_eq!(operator.delete_vm("web", Default::default()).await.unwrap_err().kind, ErrorKind::Forbidden);
    assert_eq!(operator.api_tokens().await.unwrap_err().kind, ErrorKind::Forbidden);
    let request = CreateApiToken { name: "ci".into(), days: Some(1), ..CreateApiToken::default() };
    let made = served.tls().create_api_token(&request).await.unwrap();
    assert!(made.token.parse::<AdminToken>().is_ok() && made.about.role == Role::Viewer);
}

/// Sends a hand-written HTTP request. Returns the response head in lower case, and the body.
async fn http_request(
    served: &TestServer,
    method: &str,
    path: &str,
    headers: &str,
    body: &str,
) -> (String, String) {
    let length = body.len();
    let request = format!(
        "{method} {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n{headers}content-length: {length}\r\n\r\n{body}"
    );
    let answer = raw(served, request.as_bytes()).await;
    let (head, body) = answer.split_once("\r\n\r\n").unwrap_or((&answer, ""));
    (head.to_lowercase(), body.to_owned())
}

#[tokio::test]
async fn a_request_with_an_idempotency_key_runs_once() {
    let served = serve().await;
    let (key, body) = ("idempotency-key: 7f1c\r\n", r#"{"name":"db","size":4096}"#);
    let (first, made) = http_request(&served, "POST", "/v1/volumes", key, body).await;
    assert!(first.starts_with("http/1.1 200") && !first.contains("replayed"), "{first}");
    let (again, same) = http_request(&served, "POST", "/v1/volumes", key, body).await;
    assert!(again.starts_with("http/1.1 200") && again.contains("idempotency-replayed: true"), "{again}");
    assert_eq!(made, same);
    let (other, _) = http_request(&served, "POST", "/v1/volumes", key, r#"{"name":"web","size":4096}"#).await;
    assert!(other.starts_with("http/1.1 409"), "{other}");
    assert_eq!(served.unix().volumes().await.unwrap().len(), 1);
}

#[tokio::test]
async fn a_response_with_a_secret_is_not_stored_for_retries() {
    let served = serve().await;
    let token = r#"{"name":"night","role":"viewer"}"#;
    for (path, body) in [("/v1/api-tokens", token), ("/v1/join-tokens", ""), ("/v1/login-links", "")] {
        let key = format!("idempotency-key: {path}\r\n");
        let (first, _) = http_request(&served, "POST", path, &key, body).await;
        assert!(first.starts_with("http/1.1 200"), "{first}");
        let (again, stored) = http_request(&served, "POST", path, &key, body).await;
        assert!(again.starts_with("http/1.1 409") && again.contains("idempotency-replayed: true"), "{again}");
        assert!(stored.contains("already executed"), "{stored}");
    }
}

#[tokio::test]
async fn request_options_reach_the_backend_or_are_rejected() {
    let served = serve().await;
    served.unix().create_volume(&create("db", 4096)).await.unwrap();
    let path = "/v1/volumes/db/resize";
    let (head, _) = http_request(
        &served,
        "POST",
        &format!("{path}?dry_run=true"),
        "if-match: \"1f\"\r\n",
        r#"{"size":8192}"#,
    )
    .await;
    assert!(head.starts_with("http/1.1 200"), "{head}");
    let last = served.fake.callers().pop().unwrap();
    assert_eq!((last.dry_run, last.if_match.as_deref(), last.who.as_str()), (true, Some("1f"), "operator"));
    for (method, path, headers, says) in [
        ("POST", "/v1/join-tokens?dry_run=true", "", "does not support dry_run"),
        ("GET", "/v1/nodes", "if-match: \"1f\"\r\n", "does not support If-Match"),
        ("POST", "/v1/volumes/db/resize", "if-match: 1f\r\n", "one revision in quotes"),
        ("GET", "/v1/nodes?limit=many", "", "limit must be a number from 1 to 1000"),
        ("GET", "/v1/nodes?colour=red", "", "no field"),
        ("GET", "/v1/status?colour=red", "", "unknown field"),
        ("GET", "/v1/tasks/seven", "", "invalid path"),
        ("GET", "/v1/vms/web/console", "", "requires a WebSocket"),
    ] {
        let (head, body) = http_request(&served, method, path, headers, "").await;
        assert!(
            head.starts_with("http/1.1 400") && head.contains("application/problem+json"),
            "{path}: {head}"
        );
        assert!(body.contains(says), "{path}: {body}");
    }
    let (_, body) = http_request(&served, "POST", "/v1/volumes", "", r#"{"name":"x","size":"big"}"#).await;
    assert!(body.contains(r#""field":"size""#), "{body}");
}

#[tokio::test]
async fn pages_about_errors_and_problems_need_no_token() {
    let served = serve().await;
    let (_, page) = http_request(&served, "GET", "/docs/errors/not-found", "", "").await;
    assert!(page.starts_with("Not found"), "{page}");
    let (_, page) = http_request(&served, "GET", "/docs/problems/disk-silent", "", "").await;
    assert!(page.contains("What to do\ncheck its host's kernel log"), "{page}");
    let (head, _) = http_request(&served, "GET", "/docs/problems/none", "", "").await;
    assert!(head.starts_with("http/1.1 404"), "{head}");
}

#[tokio::test]
async fn a_browser_gets_events_and_many_requests_over_one_connection() {
    let served = serve().await;
    let (head, body) = http_request(&served, "GET", "/v1/watch", "accept: text/event-stream\r\n", "").await;
    assert!(head.contains("content-type: text/event-stream"), "{head}");
    assert!(body.contains("data: {\"set\":"), "{body}");
    // Negotiate HTTP/2 through ALPN, as a browser does.
    let tls = connect_tls(&served, "h2").await;
    assert_eq!(tls.get_ref().1.alpn_protocol(), Some(&b"h2"[..]));
    let (sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(tls)).await.unwrap();
    tokio::spawn(connection);
    let ask = |path: &str| {
        let token = format!("Bearer {}", served.fake.admin_token);
        let request = hyper::Request::get(format!("https://holdfast{path}")).header("authorization", token);
        let request = request.body(http_body_util::Empty::<bytes::Bytes>::new()).unwrap();
        sender.clone().send_request(request)
    };
    // An endless stream must not block other requests.
    let endless = ask("/v1/events/follow").await.unwrap();
    let answers = futures::future::join_all((0..20).map(|_| ask("/v1/nodes"))).await;
    assert!(answers.into_iter().all(|answer| answer.unwrap().status() == 200));
    drop(endless);
}

#[tokio::test]
async fn a_login_link_gives_one_browser_a_session_cookie() {
    let served = serve().await;
    let path = served.folder.path().join("browser.sock");
    let socket = bind_unix(&path).await.unwrap();
    let guarded = router(served.fake.clone(), Access::Token(served.accepted.clone()));
    let _task = tokio::spawn(serve_unix(socket, guarded));
    let ask = async |line: &str, headers: &str| {
        let mut stream = UnixStream::connect(&path).await.unwrap();
        let request = format!("{line} HTTP/1.1\r\nhost: here:7402\r\nconnection: close\r\n{headers}\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        answer
    };
    let link = served.unix().create_login_link(&CreateLoginLink { role: Some(Role::Viewer) }).await.unwrap();
    let login = format!("GET /login?{}", link.url.split_once('?').unwrap().1);
    let answer = ask(&login, "").await;
    let cookie = answer.lines().find_map(|line| line.strip_prefix("set-cookie: ")).unwrap();
    assert!(answer.starts_with("HTTP/1.1 303") && cookie.starts_with("__Host-holdfast=viewer."), "{answer}");
    assert!(cookie.ends_with("Secure; HttpOnly; SameSite=Strict"), "{cookie}");
    assert!(ask(&login, "").await.starts_with("HTTP/1.1 401"));

    let cookie = format!("cookie: {}\r\n", cookie.split_once(';').unwrap().0);
    assert!(
        ask("GET /v1/me", &cookie).await.contains("\"actor\":\"console (operator)\",\"role\":\"viewer\"")
    );
    assert!(ask("POST /v1/volumes", &cookie).await.contains("cross-origin request refused"));
    let from_here = format!("{cookie}origin: https://here:7402\r\n");
    assert!(ask("POST /v1/volumes", &from_here).await.contains("this needs the role admin"));
    assert!(
        ask("POST /logout", "origin: https://here:7402\r\n")
            .await
            .contains("__Host-holdfast=; Path=/; Max-Age=0")
    );

    let page = ask("GET /vms/web", "").await;
    assert!(
        page.contains("content-security-policy: default-src 'self'")
            && page.contains("cache-control: no-store")
    );
    assert!(
        page.contains("x-content-type-options: nosniff") && page.contains("referrer-policy: no-referrer")
    );
    assert!(ask("GET /ui/earlier/dist/main.js", "").await.starts_with("HTTP/1.1 404"));
}

#[tokio::test]
async fn a_console_closes_only_when_its_own_token_ends() {
    let served = serve().await;
    let (secret, other) = (Secret::generate(), Secret::generate());
    let token = |name: &str, secret: Secret| NamedToken {
        name: name.into(),
        hash: secret.hash(),
        role: Role::Operator,
        expires: None,
    };
    served.accepted.set_named_tokens(vec![token("leaver", secret), token("other", other)]);
    let vm = CreateVm { name: "web".into(), image: Some("tiny".into()), ..CreateVm::default() };
    served.unix().create_vm(&vm).await.unwrap();
    let client = Client::tls(served.address, AdminToken { secret, ..served.fake.admin_token });
    let mut console = client.vm_console("web").await.unwrap();
    let mut output = Vec::new();
    served.accepted.set_named_tokens(vec![token("leaver", secret)]);
    assert!(
        timeout(Duration::from_millis(300), console.read_to_end(&mut output)).await.is_err(),
        "it stays open"
    );
    served.accepted.set_named_tokens(Vec::new());
    timeout(Duration::from_secs(60), console.read_to_end(&mut output)).await.expect("it is closed").unwrap();
}
