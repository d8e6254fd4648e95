//! Tests of the API of a running host, over both the Unix socket and TLS.

use crate::testing::{TestHost, until};
use futures::StreamExt;
use holdfast_api::access::{API_TOKENS, CREATE_API_TOKEN, CreateApiToken};
use holdfast_api::chap::{CLEAR_CHAP, SET_CHAP, SetChap};
use holdfast_api::cluster::STATUS;
use holdfast_api::endpoint::{Empty, Role};
use holdfast_api::events::{EVENTS, EventQuery, FOLLOW_EVENTS};
use holdfast_api::ha::{DISARM, Disarm};
use holdfast_api::hosts::HOST;
use holdfast_api::joining::{CREATE_TOKEN, JOIN, JoinRequest};
use holdfast_api::login::{CREATE_LOGIN_LINK, CreateLoginLink, ME};
use holdfast_api::networks::{ADD_NETWORK, AddNetwork, DELETE_NETWORK, NETWORKS};
use holdfast_api::pools::POOLS;
use holdfast_api::tasks::{TASK, Wait};
use holdfast_api::token::{AdminToken, JoinToken, Secret};
use holdfast_api::vm_devices::REMOVE_VM_INTERFACE;
use holdfast_api::vms::{DELETE_VM, VM_CONSOLE, VMS, VmAction, action_endpoint};
use holdfast_api::volumes::{CREATE_VOLUME, CreateVolume, VOLUME};
use holdfast_api::watch::{WATCH, WatchEvent};
use holdfast_api::{Client, ErrorKind};
use holdfast_host::request::routes::MAX_BODY_BYTES;
use holdfast_net::CaPin;
use holdfast_server::http::{MAX_CONNECTIONS, bind_unix};
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream, UnixStream};

fn create(name: &str, size: u64) -> CreateVolume {
    CreateVolume { name: name.into(), size, ..CreateVolume::default() }
}

/// The API must work alike over the Unix socket and over TLS. The test host is `first`, in the cluster `lab`.
#[tokio::test]
async fn every_kind_of_call_answers_the_same_over_both_sockets() {
    let served = TestHost::start().await;
    for (client, name) in [(served.unix(), "one"), (served.tls(), "two")] {
        assert_eq!(client.ask(&STATUS, ()).await.unwrap().whole.name, "lab");
        assert_eq!(client.ask(&HOST, "first").await.unwrap().api, Some(served.address));
        assert_eq!(client.all_pages(&POOLS, ()).await.unwrap()[0].name, "default");

        // Create, list and delete an object.
        let request =
            AddNetwork { name: name.into(), bridge: Some("absent0".into()), ..AddNetwork::default() };
        assert_eq!(client.send(&ADD_NETWORK, (), &request).await.unwrap().bridge, "absent0");
        assert_eq!(client.all_pages(&NETWORKS, ()).await.unwrap()[0].name, name);
        client.ask(&DELETE_NETWORK, name).await.unwrap();
        assert!(client.all_pages(&NETWORKS, ()).await.unwrap().is_empty());

        // These calls have empty responses. A CHAP secret needs at least 12 characters.
        let chap = SetChap { user: "u".into(), secret: "s".repeat(12), disconnect: false };
        client.send(&SET_CHAP, (), &chap).await.unwrap();
        client.query(&CLEAR_CHAP, (), &Default::default()).await.unwrap();

        // Errors arrive intact from a query, a deletion and a console. There is no task 77, and no VM `nobody`.
        assert_eq!(
            client.query(&TASK, 77_u64, &Wait::default()).await.unwrap_err().kind,
            ErrorKind::NotFound
        );
        let missing = client
            .ask(&REMOVE_VM_INTERFACE, (String::from("nobody"), String::from("52:54:00:00:00:01")))
            .await
            .unwrap_err();
        assert_eq!(missing.hint.as_deref(), Some("list them with `holdfast vm ls`"));
        assert_eq!(
            client.socket(&VM_CONSOLE, "nobody").await.err().map(|e| e.kind),
            Some(ErrorKind::NotFound)
        );

        // A watch streams the existing objects, and then says that it is current.
        let mut changes = client.lines(&WATCH, (), &Empty {}).await.unwrap();
        assert!(matches!(changes.next().await, Some(Ok(WatchEvent::Set { .. }))));
        while !matches!(changes.next().await.unwrap().unwrap(), WatchEvent::Current { .. }) {}
    }
}

#[tokio::test]
async fn errors_keep_their_kind_message_and_hint_on_the_way() {
    let served = TestHost::start().await;
    let error = served.tls().ask(&VOLUME, "no/such?one").await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::NotFound);
    assert_eq!(error.message, "volume \"no/such?one\" does not exist");
    assert_eq!(error.hint.as_deref(), Some("list them with `holdfast volume ls`"));
    let error = served.unix().send(&CREATE_VOLUME, (), &create("big", 1 << 30)).await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::Refused);
}

/// A client without the admin token is refused. Only a join is open to it, because the request carries the secret of a
/// join token.
#[tokio::test]
async fn without_the_token_nothing_but_join_is_answered() {
    let served = TestHost::start().await;
    let pin = served.admin_token.pin;

    let nobody = Client::without_token(served.address, pin);
    assert_eq!(nobody.ask(&STATUS, ()).await.unwrap_err().kind, ErrorKind::Unauthorized);
    assert_eq!(nobody.ask(&CREATE_TOKEN, ()).await.unwrap_err().kind, ErrorKind::Unauthorized);
    let wrong = Client::tls(served.address, AdminToken { pin, secret: Secret::generate() });
    assert_eq!(wrong.ask(&STATUS, ()).await.unwrap_err().kind, ErrorKind::Unauthorized);

    let key = holdfast_net::HostKey::generate().unwrap();
    let token: JoinToken = served.tls().ask(&CREATE_TOKEN, ()).await.unwrap().token.parse().unwrap();
    assert_eq!((token.address, token.pin), (served.address, pin));
    let request = JoinRequest {
        secret: token.secret.to_hex(),
        public_key: holdfast_api::token::to_hex(key.public()),
        name: "second".into(),
        address: "127.0.0.2".into(),
        host_port: 7400,
        ..JoinRequest::default()
    };

    // A host that supports only a newer format than the cluster's is refused.
    let format = holdfast_cluster::Format::KNOWN.0;
    let too_new = JoinRequest { name: "too-new".into(), formats: vec![format + 1], ..request.clone() };
    assert_eq!(nobody.send(&JOIN, (), &too_new).await.unwrap_err().kind, ErrorKind::Refused);

    // The refusal has used neither the token nor a host ID.
    let request = JoinRequest { formats: (0..=format).collect(), ..request };
    assert_eq!(nobody.send(&JOIN, (), &request).await.unwrap().host, 2);

    // The token works only once, and an invented secret does not work at all.
    let request = JoinRequest { name: "third".into(), address: "127.0.0.3".into(), ..request };
    assert_eq!(nobody.send(&JOIN, (), &request).await.unwrap_err().kind, ErrorKind::TokenUsed);
    let request = JoinRequest { secret: Secret::generate().to_hex(), ..request };
    assert_eq!(nobody.send(&JOIN, (), &request).await.unwrap_err().kind, ErrorKind::Unauthorized);
}

#[tokio::test]
async fn a_client_never_sends_its_token_to_another_cluster() {
    let served = TestHost::start().await;
    let other = AdminToken { pin: CaPin([3; 32]), secret: Secret::generate() };
    let error = Client::tls(served.address, other).ask(&STATUS, ()).await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::Unreachable);
    assert!(error.message.contains("different clusters"), "{error}");
}

#[tokio::test]
async fn an_unreachable_daemon_is_reported_with_a_hint() {
    let folder = tempfile::tempdir().unwrap();
    let error = Client::unix(&folder.path().join("none")).ask(&STATUS, ()).await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::Unreachable);
    assert!(error.to_string().contains("holdfast host run"), "{error}");
    let token = AdminToken { pin: CaPin([3; 32]), secret: Secret::generate() };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    drop(listener);
    let error = Client::tls(address, token).ask(&STATUS, ()).await.unwrap_err();
    assert!(error.message.contains("connection refused"), "{error}");
}

#[tokio::test]
async fn a_follower_of_events_gets_old_and_new_ones() {
    let served = TestHost::start().await;
    client_with_role(&served, "old", Role::Viewer).await;
    let query = EventQuery::default();
    let stream = served.tls().lines(&FOLLOW_EVENTS, (), &query).await.unwrap().map(Result::unwrap);
    let mut stream = stream.filter(|event| std::future::ready(event.kind == "api-token-created"));
    let old = stream.next().await.unwrap();
    assert!(old.message.contains("old"), "{old:?}");
    client_with_role(&served, "new", Role::Viewer).await;
    let new = stream.next().await.unwrap();
    assert!(new.message.contains("new"), "{new:?}");
    let query = EventQuery { after: Some(format!("1.{}", old.seq)), ..query };
    let events = served.unix().query(&EVENTS, (), &query).await.unwrap();
    assert!(events.items.contains(&new) && !events.items.contains(&old), "{events:?}");
    assert_eq!(events.next, format!("1.{}", events.items.iter().map(|event| event.seq).max().unwrap()));
}

/// Creates a token, and waits until the host accepts it.
async fn client_with_role(served: &TestHost, name: &str, role: Role) -> Client {
    let request = CreateApiToken { name: name.into(), role, tag: None, days: Some(1) };
    let created = served.tls().send(&CREATE_API_TOKEN, (), &request).await.unwrap();
    let client = Client::tls(served.address, created.token.parse().unwrap());
    until(async || client.ask(&ME, ()).await.is_ok()).await;
    client
}

#[tokio::test]
async fn the_socket_is_private_and_replaced_only_when_stale() {
    let served = TestHost::start().await;
    let path = served.dir.api_socket();
    let mode = std::fs::metadata(&path).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    assert_eq!(bind_unix(&path).await.unwrap_err().kind(), io::ErrorKind::AddrInUse);
    let dead = served.folder.path().join("dead.sock");
    drop(bind_unix(&dead).await.unwrap());
    bind_unix(&dead).await.unwrap();
}

async fn connect_tls(served: &TestHost, protocol: &str) -> tokio_rustls::client::TlsStream<TcpStream> {
    let mut config = (*served.admin_token.pin.client().unwrap()).clone();
    config.alpn_protocols = vec![protocol.into()];
    let tcp = TcpStream::connect(served.address).await.unwrap();
    let name = rustls_pki_types::ServerName::try_from("127.0.0.1").unwrap();
    tokio_rustls::TlsConnector::from(Arc::new(config)).connect(name, tcp).await.unwrap()
}

/// Sends raw bytes and returns the raw response.
async fn raw(served: &TestHost, bytes: &[u8]) -> String {
    let mut stream = UnixStream::connect(served.dir.api_socket()).await.unwrap();
    stream.write_all(bytes).await.unwrap();
    let mut answer = Vec::new();
    // The server may close the connection early; keep the data received so far.
    let _ = stream.read_to_end(&mut answer).await;
    String::from_utf8_lossy(&answer).into_owned()
}

#[tokio::test]
async fn bad_requests_are_answered_with_an_error_and_the_server_continues() {
    let served = TestHost::start().await;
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
    served.unix().ask(&STATUS, ()).await.unwrap();
}

#[tokio::test]
async fn garbage_and_silent_connections_on_the_tls_port_block_no_client() {
    let served = TestHost::start().await;
    let mut silent = Vec::new();
    for _ in 0..2 * MAX_CONNECTIONS {
        let mut stream = TcpStream::connect(served.address).await.unwrap();
        stream.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
        silent.push(TcpStream::connect(served.address).await.unwrap());
    }
    served.tls().ask(&STATUS, ()).await.unwrap();
}

#[tokio::test]
async fn strangers_that_send_requests_and_stay_connected_block_no_client() {
    let served = TestHost::start().await;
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
    served.tls().ask(&STATUS, ()).await.unwrap();
}

#[tokio::test]
async fn a_request_whose_body_never_ends_is_refused() {
    let served = TestHost::start().await;
    let answer = raw(
        &served,
        b"POST /v1/volumes HTTP/1.1\r\nhost: x\r\nconnection: close\r\ncontent-length: 9\r\n\r\n{",
    )
    .await;
    assert!(answer.starts_with("HTTP/1.1 400") && answer.contains("did not arrive"), "{answer}");
}

#[tokio::test]
async fn roles_limit_the_permitted_operations() {
    let served = TestHost::start().await;
    let viewer = client_with_role(&served, "graphs", Role::Viewer).await;
    let operator = client_with_role(&served, "night", Role::Operator).await;

    assert!(viewer.all_pages(&VMS, ()).await.unwrap().is_empty());
    let refused = viewer.ask(action_endpoint(VmAction::Stop), "web").await.unwrap_err();
    assert_eq!(
        (refused.kind, refused.message.as_str()),
        (ErrorKind::Forbidden, "graphs has the role viewer, but this needs the role operator")
    );
    assert_eq!(viewer.socket(&VM_CONSOLE, "web").await.err().map(|e| e.kind), Some(ErrorKind::Forbidden));

    operator.send(&DISARM, (), &Disarm { seconds: 60 }).await.unwrap();
    let events = viewer.query(&EVENTS, (), &EventQuery::default()).await.unwrap().items;
    let audited = events.iter().find(|event| event.actor == "night").unwrap();
    assert!(audited.subjects["from"].starts_with("127."), "{audited:?}");

    assert_eq!(
        operator.query(&DELETE_VM, "web", &Default::default()).await.unwrap_err().kind,
        ErrorKind::Forbidden
    );
    assert_eq!(operator.all_pages(&API_TOKENS, ()).await.unwrap_err().kind, ErrorKind::Forbidden);

    let request = CreateApiToken { name: "ci".into(), days: Some(1), ..CreateApiToken::default() };
    let made = served.tls().send(&CREATE_API_TOKEN, (), &request).await.unwrap();
    assert!(made.token.parse::<AdminToken>().is_ok() && made.about.role == Role::Viewer);
}

/// Sends a hand-written HTTP request. Returns the response head in lower case, and the body.
async fn http_request(
    served: &TestHost,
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
    let served = TestHost::start().await;
    let key = "idempotency-key: 7f1c\r\n";
    let body = r#"{"name":"db","bridge":"absent0"}"#;
    let (first, made) = http_request(&served, "POST", "/v1/networks", key, body).await;
    assert!(first.starts_with("http/1.1 200") && !first.contains("replayed"), "{first}");
    let (again, same) = http_request(&served, "POST", "/v1/networks", key, body).await;
    assert!(again.starts_with("http/1.1 200") && again.contains("idempotency-replayed: true"), "{again}");
    assert_eq!(made, same);
    let (other, _) =
        http_request(&served, "POST", "/v1/networks", key, r#"{"name":"web","bridge":"absent0"}"#).await;
    assert!(other.starts_with("http/1.1 409"), "{other}");
    assert_eq!(served.unix().all_pages(&NETWORKS, ()).await.unwrap().len(), 1);
}

#[tokio::test]
async fn a_response_with_a_secret_is_not_stored_for_retries() {
    let served = TestHost::start().await;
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
async fn request_options_reach_the_handler_or_are_rejected() {
    let served = TestHost::start().await;
    let network = r#"{"name":"lan","bridge":"absent0"}"#;
    let (head, body) = http_request(&served, "POST", "/v1/networks?dry_run=true", "", network).await;
    assert!(head.starts_with("http/1.1 200") && body.contains("absent0"), "{head} {body}");
    assert!(served.unix().all_pages(&NETWORKS, ()).await.unwrap().is_empty());

    for (method, path, headers, says) in [
        ("POST", "/v1/join-tokens?dry_run=true", "", "does not support dry_run"),
        ("GET", "/v1/hosts", "if-match: \"1f\"\r\n", "does not support If-Match"),
        ("POST", "/v1/volumes/db/resize", "if-match: 1f\r\n", "one revision in quotes"),
        ("GET", "/v1/hosts?limit=many", "", "limit must be a number from 1 to 1000"),
        ("GET", "/v1/hosts?colour=red", "", "no field"),
        ("GET", "/v1/status?colour=red", "", "unknown parameter `colour`"),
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
    let served = TestHost::start().await;
    let (_, page) = http_request(&served, "GET", "/docs/errors/not-found", "", "").await;
    assert!(page.starts_with("Not found"), "{page}");
    let (_, page) = http_request(&served, "GET", "/docs/problems/disk-silent", "", "").await;
    assert!(page.contains("What to do\ncheck its host's kernel log"), "{page}");
    let (head, _) = http_request(&served, "GET", "/docs/problems/none", "", "").await;
    assert!(head.starts_with("http/1.1 404"), "{head}");
}

#[tokio::test]
async fn a_browser_gets_events_and_many_requests_over_one_connection() {
    let served = TestHost::start().await;
    let mut watch = BufReader::new(served.unix().connect().await.unwrap());
    watch.write_all(b"GET /v1/watch HTTP/1.1\r\nhost: x\r\naccept: text/event-stream\r\n\r\n").await.unwrap();
    let mut text = String::new();
    while !text.contains("data: {\"set\":") {
        assert_ne!(watch.read_line(&mut text).await.unwrap(), 0, "{text}");
    }
    assert!(text.contains("content-type: text/event-stream"), "{text}");

    let tls = connect_tls(&served, "h2").await;
    assert_eq!(tls.get_ref().1.alpn_protocol(), Some(&b"h2"[..]));
    let (sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(tls)).await.unwrap();
    tokio::spawn(connection);

    let ask = |path: &str| {
        let token = format!("Bearer {}", served.admin_token);
        let request = hyper::Request::get(format!("https://holdfast{path}")).header("authorization", token);
        let request = request.body(http_body_util::Empty::<bytes::Bytes>::new()).unwrap();
        sender.clone().send_request(request)
    };

    // An endless stream must not block other requests.
    let endless = ask("/v1/events/follow").await.unwrap();
    let answers = futures::future::join_all((0..20).map(|_| ask("/v1/hosts"))).await;
    assert!(answers.into_iter().all(|answer| answer.unwrap().status() == 200));
    drop(endless);
}

/// The test plays a browser that opens a login link for a viewer, and then uses the web console.
#[tokio::test]
async fn a_login_link_gives_one_browser_a_session_cookie() {
    let served = TestHost::start().await;
    let ask = async |line: &str, headers: &str| {
        let mut stream = connect_tls(&served, "http/1.1").await;
        let request = format!("{line} HTTP/1.1\r\nhost: here:7402\r\nconnection: close\r\n{headers}\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        stream.flush().await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        answer
    };

    let link = served
        .unix()
        .send(&CREATE_LOGIN_LINK, (), &CreateLoginLink { role: Some(Role::Viewer) })
        .await
        .unwrap();

    // The link sets the cookie and redirects (303). Its second use is unauthorized (401).
    let login = format!("GET /login?{}", link.url.split_once('?').unwrap().1);
    let answer = ask(&login, "").await;
    let cookie = answer.lines().find_map(|line| line.strip_prefix("set-cookie: ")).unwrap();
    assert!(answer.starts_with("HTTP/1.1 303") && cookie.starts_with("__Host-holdfast=hfs1"), "{answer}");
    assert!(cookie.ends_with("Secure; HttpOnly; SameSite=Strict"), "{cookie}");
    assert!(ask(&login, "").await.starts_with("HTTP/1.1 401"));

    // The cookie identifies a viewer. A change needs the console's own origin, and then still fails for lack of the role.
    let cookie = format!("cookie: {}\r\n", cookie.split_once(';').unwrap().0);
    let me = ask("GET /v1/me", &cookie).await;
    assert!(me.contains("\"actor\":\"console (local-admin") && me.contains("\"role\":\"viewer\""), "{me}");
    assert!(ask("POST /v1/volumes", &cookie).await.contains("cross-origin request refused"));
    let from_here = format!("{cookie}origin: https://here:7402\r\n");
    assert!(ask("POST /v1/volumes", &from_here).await.contains("this needs the role admin"));
    assert!(
        ask("POST /logout", "origin: https://here:7402\r\n")
            .await
            .contains("__Host-holdfast=; Path=/; Max-Age=0")
    );

    // Pages have the security headers, and the files of an earlier build are not found.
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
