//! Tests that the audit trail has no gaps, and that neither events nor bundles reveal too much.

use crate::api::Client;
use holdfast_tests::cluster::Cluster;
use holdfast_tests::command::output_of;
use holdfast_tests::wait::LIMIT;
use holdfast_tests::{until, wait_for};
use serde_json::{Value, json};
use std::fs;

/// A part of every secret that the test invents.
const SECRET: &str = "k7q2m9x4w8r3";
/// The kinds of the events that the server logs if a handler has logged none.
const GENERAL_KINDS: [&str; 4] =
    ["request-succeeded", "request-failed", "request-refused", "outcome-unknown"];
/// The changes that would end the test if an empty request succeeded.
const DISRUPTIVE: [&str; 3] = ["POST /v1/admin-token", "PUT /v1/cluster/shutdown", "PUT /v1/cluster/update"];

fn text(value: &Value) -> &str {
    value.as_str().expect("a text")
}

/// Reads the events of one actor that are new since the last call.
struct Reader<'a> {
    cluster: &'a Cluster,
    actor: &'a str,
    cursor: String,
}

impl<'a> Reader<'a> {
    fn new(cluster: &'a Cluster, actor: &'a str) -> Self {
        let mut reader = Self { cluster, actor, cursor: String::new() };
        reader.news();
        reader
    }

    fn news(&mut self) -> Vec<Value> {
        let path = format!("/v1/events?after={}", self.cursor);
        let is_complete = |page: &Value| page["unreachable_hosts"] == json!([]);
        let page =
            wait_for("the events", LIMIT, || self.cluster.request(1, "GET", &path).filter(is_complete));
        self.cursor = text(&page["next"]).into();
        page["items"]
            .as_array()
            .expect("a list")
            .iter()
            .filter(|it| it["actor"] == self.actor)
            .cloned()
            .collect()
    }

    fn kinds(&mut self) -> Vec<String> {
        self.news().iter().map(|event| text(&event["kind"]).into()).collect()
    }
}

/// Returns the method and a path for each route. The paths name no existing object.
fn routes(cluster: &Cluster) -> Vec<(String, String)> {
    let document = cluster.request(1, "GET", "/v1/openapi.json").expect("the document");
    let mut all = Vec::new();
    for (path, methods) in document["paths"].as_object().expect("paths") {
        let parts = path.split('/').map(|part| if part.starts_with('{') { "9999" } else { part });
        let path = Vec::from_iter(parts).join("/");
        all.extend(
            methods.as_object().expect("methods").keys().map(|method| (method.to_uppercase(), path.clone())),
        );
    }
    all
}

#[test]
fn every_route_is_audited_and_neither_events_nor_bundles_reveal_secrets() {
    let mut cluster = Cluster::start(1);
    let admin = Client::named(&cluster, "boss", "admin");
    let viewer = Client::named(&cluster, "graphs", "viewer");

    every_change_is_logged(&cluster, &admin);
    each_request_is_logged_once_without_its_secrets(&cluster, &admin);
    viewers_see_less(&cluster, &admin, &viewer);
    a_bundle_holds_no_credential(&cluster, &admin);
    refusals_are_counted(&mut cluster, &viewer);
}

fn every_change_is_logged(cluster: &Cluster, admin: &Client) {
    let mut reader = Reader::new(cluster, "boss");
    for (method, path) in routes(cluster).into_iter().filter(|(method, _)| method != "GET") {
        let request = format!("{method} {path}");
        let body = if DISRUPTIVE.contains(&&*request) { json!(0) } else { json!({}) };
        let answer = admin.send(&method, &path, body);

        let events = reader.news();
        let said = format!("{request}: {answer} {events:?}");
        // Only the first refusal is logged at once.
        assert!(!events.is_empty() || answer["kind"] == "forbidden", "{said}");
        for event in &events {
            assert!(event["subjects"]["from"].is_string(), "{said}");
            let is_general = GENERAL_KINDS.contains(&text(&event["kind"]));
            assert!(!is_general || events.len() == 1 && text(&event["message"]).contains(&request), "{said}");
        }
    }
}

fn each_request_is_logged_once_without_its_secrets(cluster: &Cluster, admin: &Client) {
    let mut reader = Reader::new(cluster, "boss");
    let create = || {
        let options = ["-H", "Idempotency-Key: once", "-d", r#"{"name":"fast"}"#];
        assert!(admin.curl("/v1/pools", &options).contains("fast"));
    };
    admin.curl("/v1/{vms,users,vms/none}", &[]);
    admin.send("POST", "/v1/networks?dry_run=true", json!({"name": "lan", "bridge": "absent0"}));
    create();
    create();
    assert_eq!(reader.kinds(), ["pool-created"], "queries, dry runs and replays change nothing");

    // This handler logs nothing itself.
    admin.send("DELETE", "/v1/uploads/none", json!({}));
    admin.curl("/v1/hosts/1/logs", &["-m", "60"]);
    assert_eq!(reader.kinds(), ["request-succeeded", "data-read"]);

    // The errors of these requests quote the secret.
    let token = admin.header.rsplit(' ').next().expect("a token");
    admin.send("POST", "/v1/alarm-targets", json!({"name": "ops", "via": {"chat": {"url": SECRET}}}));
    admin.send("POST", &format!("/v1/pools?{SECRET}=1"), json!({}));
    admin.send("DELETE", &format!("/v1/api-tokens/{token}"), json!({}));
    let failed = Value::from(reader.news()).to_string();
    assert_eq!(failed.matches("request-failed").count(), 3, "{failed}");
    assert!(!failed.contains(SECRET) && !failed.contains(&token[token.len() - 8..]), "{failed}");

    // The client leaves while its handler waits for a receiver that never answers.
    let receiver = std::net::TcpListener::bind((cluster.address(1), 0)).expect("a port");
    let url = format!("http://{}/", receiver.local_addr().expect("an address"));
    std::thread::scope(|scope| {
        // The test of the new target is dropped at once.
        scope.spawn(|| drop(receiver.accept()));
        cluster.cli(1, &["alarm", "target", "add", "mute", "--webhook", &url, "--min-severity", "critical"]);
    });
    let request = admin.begin("POST /v1/alarm-targets/mute/test", "");
    let _delivery = receiver.accept().expect("the handler connects");
    drop(request);
    cluster.wait_event("outcome-unknown", "POST /v1/alarm-targets/mute/test", "");
}

fn viewers_see_less(cluster: &Cluster, admin: &Client, viewer: &Client) {
    let file = cluster.folder().join("url");
    fs::write(&file, format!("http://127.0.0.1:9/{SECRET}\n")).expect("it is written");
    for kind in ["webhook", "chat", "alertmanager"] {
        cluster.cli(1, &["alarm", "target", "add", kind, &format!("--{kind}-file"), &file.to_string_lossy()]);
        cluster.cli(1, &["alarm", "target", "set", kind, "--url-file", &file.to_string_lossy()]);
    }
    let targets = viewer.curl("/v1/alarm-targets", &[]);
    assert!(targets.matches("\"http://127.0.0.1:9\"").count() == 3 && !targets.contains(SECRET), "{targets}");

    admin.send("POST", "/v1/users", json!({"name": "carol", "password": password(), "role": "viewer"}));
    admin.send("PATCH", "/v1/users/carol", json!(0));
    admin.send("POST", "/v1/pools", json!({"name": "marker"}));
    assert!(admin.curl("/v1/events", &[]).contains("carol"));
    for shown in [viewer.curl("/v1/events", &[]), viewer.read_until("/v1/events/follow", "marker")] {
        assert!(
            shown.contains("marker") && !shown.contains("carol") && !shown.contains("api-token"),
            "{shown}"
        );
    }
}

fn password() -> String {
    format!("gravel otter {SECRET}")
}

fn a_bundle_holds_no_credential(cluster: &Cluster, admin: &Client) {
    let login =
        cluster.post(1, "/v1/login", &json!({"user": "carol", "password": password()})).expect("a login");
    let join = cluster.request(1, "POST", "/v1/join-tokens").expect("a join token");
    let secrets = [
        fs::read_to_string(cluster.dir(1).join("admin.token")).expect("the token").trim().into(),
        admin.header.rsplit(' ').next().expect("a token").into(),
        text(&login["token"]).into(),
        text(&join["token"]).into(),
        admin.open(&admin.link()).expect("a cookie"),
        admin.link(),
    ];

    let root = cluster.folder().join("root");
    fs::create_dir_all(root.join("var/log")).expect("a folder");
    let line = |secret: &String| {
        format!("Jan  4 12:00:00 alpha deploy[7]: + echo {secret} KEY={secret} %3D{secret}\n")
    };
    fs::write(root.join("var/log/syslog"), String::from_iter(secrets.iter().map(line)))
        .expect("it is written");
    let bundle = cluster.folder().join("bundle.tar.gz").to_string_lossy().into_owned();
    cluster.cli(1, &["collect", "--root", &root.to_string_lossy(), "-o", &bundle]);

    let content = String::from_utf8_lossy(&output_of("tar", &["-xzOf", &bundle]).stdout).into_owned();
    assert_eq!(content.matches("alpha deploy").count(), secrets.len());
    for secret in secrets {
        assert!(!content.contains(&secret[secret.len() - 24..]), "the bundle has {secret}");
    }
}

fn refusals_are_counted(cluster: &mut Cluster, viewer: &Client) {
    let stranger =
        Client { address: viewer.address.clone(), header: format!("Authorization: Bearer {SECRET}") };
    let mut refused = 0;
    for (method, path) in routes(cluster) {
        // The few routes that need no token succeed, or fail as invalid. A stranger's failures are counted too.
        refused += u64::from(stranger.send(&method, &path, json!({}))["status"].is_number());
    }
    // curl sends a request for each fragment.
    viewer.curl("/v1/vms/web/stop#[1-100]", &["-X", "POST"]);

    let counts = |cluster: &Cluster, actor: &str| {
        let events = GENERAL_KINDS.iter().flat_map(|kind| cluster.events(kind));
        let events = events.filter(|event| event["actor"] == actor);
        let count =
            |event: Value| event["subjects"]["count"].as_str().map_or(1, |it| it.parse().expect("a number"));
        Vec::<u64>::from_iter(events.map(count))
    };
    assert_eq!([counts(cluster, "a stranger"), counts(cluster, "graphs")], [[1], [1]]);

    // A stop logs the counts before they are due.
    cluster.stop_host(1);
    cluster.start_host(1);
    until("the counts are logged", LIMIT, || counts(cluster, "graphs") == [1, 99]);
    assert_eq!(counts(cluster, "a stranger"), [1, refused - 1]);
    let stop = cluster.events("request-succeeded").pop().expect("an event");
    assert!(text(&stop["message"]).contains("/stop"), "{stop}");
}

#[test]
fn every_kind_of_event_has_a_role() {
    let folder = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../core/events/src");
    let listed = fs::read_to_string(folder.join("audience.rs")).expect("the lists");
    let is_kind = |word: &&str| {
        word.contains('-')
            && word.split('-').all(|part| !part.is_empty() && part.bytes().all(|it| it.is_ascii_lowercase()))
            && !["kebab-case", "local-admin"].contains(word)
    };
    for file in fs::read_dir(folder).expect("the folder") {
        let source = fs::read_to_string(file.expect("a file").path()).expect("its text");
        for kind in source.split('"').filter(is_kind) {
            let count = listed.matches(&format!("\"{kind}\"")).count();
            assert_eq!(count, 1, "list the kind {kind} once in core/events/src/audience.rs");
        }
    }
}
