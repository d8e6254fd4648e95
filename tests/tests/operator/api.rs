//! Tests the API as scripts use it: with curl(1), over TLS, with one token per client.

use holdfast_tests::cluster::Cluster;
use holdfast_tests::command::output_of;
use holdfast_tests::wait::{LIMIT, assert_in_time};
use holdfast_tests::{succeed, until, wait_for};
use serde_json::{Value, json};

const CURL_TIMED_OUT: i32 = 28;

/// An API client with its own token.
struct Script<'a> {
    cluster: &'a Cluster,
    token: String,
}

impl Script<'_> {
    /// Sends a request to a host. Returns the HTTP status and the JSON body.
    fn request(&self, host: usize, method: &str, path: &str, more: &[&str]) -> (u16, Value) {
        let url = format!("https://{}:7402{path}", self.cluster.address(host));
        let token = format!("Authorization: Bearer {}", self.token);
        let mut arguments = vec![
            "-sk",
            "--max-time",
            "30",
            "-X",
            method,
            "-H",
            &token,
            "-w",
            "\n%{http_code} %{http_version}",
            &url,
        ];
        arguments.extend(more);

        let output = output_of("curl", &arguments);
        assert_in_time(output.status.code() != Some(CURL_TIMED_OUT), format!("no answer to {method} {path}"));
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        let (body, last) = text.rsplit_once('\n').expect("curl says the status");
        let (status, version) = last.split_once(' ').expect("and the version");

        assert_in_time(!["503", "504"].contains(&status), format!("the control plane was late: {body}"));
        // Accept status `000` (no response), because a host that has just started may not be listening yet.
        assert!(version == "2" || status == "000", "HTTP/2 is spoken, not {version}");
        (status.parse().expect("a number"), serde_json::from_str(body).unwrap_or_default())
    }
}

/// Two scripts call the API, one with a viewer's token and one with an admin's. `request` takes a host, a method, a path
/// and further arguments for curl. It returns the HTTP status and the body.
#[test]
fn the_api_supports_roles_retries_dry_runs_and_conditional_updates() {
    let cluster = Cluster::start(3);
    let script = |name: &str, role: &str| {
        let made = cluster.json(1, &["api-token", "create", name, "--role", role, "--days", "30"]);
        Script { cluster: &cluster, token: made["token"].as_str().expect("a token").to_owned() }
    };
    let viewer = script("graphs", "viewer");
    let admin = script("deploy", "admin");

    until("every host accepts both tokens", LIMIT, || {
        (1..=3).all(|host| {
            viewer.request(host, "GET", "/v1/hosts", &[]).0 == 200
                && admin.request(host, "GET", "/v1/hosts", &[]).0 == 200
        })
    });

    let body = r#"{"name":"db","size":1073741824}"#;
    let (status, refused) = viewer.request(1, "POST", "/v1/volumes", &["-d", body]);
    assert_eq!((status, &refused["kind"]), (403, &json!("forbidden")), "{refused}");

    // A dry run returns the normal response but changes nothing.
    let (status, tried) = admin.request(2, "POST", "/v1/volumes?dry_run=true", &["-d", body]);
    assert_eq!((status, &tried["name"]), (200, &json!("db")), "{tried}");
    let (status, wrong) =
        admin.request(2, "POST", "/v1/volumes?dry_run=true", &["-d", r#"{"name":"d b","size":4096}"#]);
    assert_eq!((status, &wrong["field"]), (400, &json!("name")), "{wrong}");
    assert_eq!(admin.request(1, "GET", "/v1/volumes/db", &[]).0, 404);

    // Two requests with the same idempotency key create the volume once, even on different hosts.
    let key = "Idempotency-Key: 2f0c1d";
    let (first_status, created) = admin.request(1, "POST", "/v1/volumes", &["-d", body, "-H", key]);
    let (second_status, repeated) = admin.request(2, "POST", "/v1/volumes", &["-d", body, "-H", key]);
    assert_eq!((first_status, second_status), (200, 200));
    assert_eq!(created, repeated);
    let events = cluster.events("volume-created");
    let by_script = events.iter().filter(|event| event["actor"] == "deploy").count();
    assert_eq!(by_script, 1, "{events:?}");

    // A conditional update succeeds only with the current revision.
    let seen = format!("If-Match: \"{}\"", created["revision"].as_str().expect("a volume has a revision"));
    let resize = |size: u64| {
        admin.request(
            3,
            "POST",
            "/v1/volumes/db/resize",
            &["-H", &seen, "-d", &json!({"size": size}).to_string()],
        )
    };
    assert_eq!(resize(2 << 30).0, 200);
    let (status, changed) = resize(3 << 30);
    assert_eq!((status, &changed["kind"]), (412, &json!("changed")), "{changed}");

    // A long operation returns a task, which later holds the result.
    let (status, task) = admin.request(1, "POST", "/v1/volumes/db/check", &[]);
    assert_eq!((status, &task["actor"]), (202, &json!("deploy")), "{task}");
    let path = format!("/v1/tasks/{}?wait_ms=10000", task["id"]);
    let ended = wait_for("the task ends", LIMIT, || {
        Some(admin.request(2, "GET", &path, &[]).1).filter(|task| task["state"] != "running")
    });
    assert_eq!((&ended["state"], &ended["result"]["findings"]), (&json!("done"), &json!([])), "{ended}");

    // A list can be sorted and limited. Its total also counts the cluster's initial volume.
    let (_, list) = viewer.request(3, "GET", "/v1/volumes?sort=-size&limit=1&pool=default", &[]);
    assert_eq!((&list["items"][0]["name"], &list["total"]), (&json!("db"), &json!(2)), "{list}");

    let (_, events) = viewer.request(3, "GET", "/v1/events?last=1000", &[]);
    let of_hosts: std::collections::BTreeSet<u64> =
        events["items"].as_array().expect("a list").iter().filter_map(|e| e["host"].as_u64()).collect();
    assert_eq!(of_hosts, [1, 2, 3].into(), "the events of every host");

    cluster.cli(2, &["api-token", "rm", "deploy"]);
    until("every host refuses the deleted token", LIMIT, || {
        (1..=3).all(|host| admin.request(host, "GET", "/v1/hosts", &[]).0 == 401)
    });
}

/// A large body is still on its way when the server has decided to refuse the request.
#[test]
fn curl_gets_the_refusal_of_a_request_with_a_large_body() {
    let cluster = Cluster::start(1);
    let stranger = Script { cluster: &cluster, token: "wrong".to_owned() };
    until("the API listens", LIMIT, || stranger.request(1, "GET", "/v1/hosts", &[]).0 == 401);
    let file = cluster.dir(1).join("body");
    std::fs::write(&file, vec![b' '; 500_000]).expect("the file can be written");
    let body = ["--data-binary", &format!("@{}", file.display())];
    for (path, status) in [("/v1/volumes", 401), ("/v1/nothing", 404)].repeat(5) {
        assert_eq!(stranger.request(1, "POST", path, &body).0, status, "{path}");
    }
}

#[test]
fn a_join_with_a_wrong_token_writes_nothing_to_the_control_plane() {
    let mut cluster = Cluster::start(1);
    let host = cluster.add_host("1G", None);
    cluster.wait_healthy();
    let stranger = Script { cluster: &cluster, token: String::new() };
    until("the API listens", LIMIT, || stranger.request(host, "GET", "/v1/hosts", &[]).0 == 401);
    let name = "mallory-was-here";
    let join = json!({
        "secret": "07".repeat(16), "name": name, "address": "192.0.2.9", "host_port": 7400, "public_key": "04",
    });
    for host in [1, host] {
        let (_, refused) = stranger.request(host, "POST", "/v1/join", &["-d", &join.to_string()]);
        assert!(refused["detail"].as_str().is_some_and(|detail| detail.contains("token")), "{refused}");
    }
    // Every proposed command is in the Raft log, even if it was refused.
    cluster.cli(1, &["volume", "create", "proposed-later", "--size", "64M"]);
    let log = std::fs::read(cluster.dir(1).join("control/control.redb")).expect("the database");
    let has = |text: &str| log.windows(text.len()).any(|bytes| bytes == text.as_bytes());
    assert!(has("proposed-later") && !has(name));
}

#[test]
fn a_generated_python_client_creates_lists_and_deletes_a_vm() {
    let tools = holdfast_tests::process::target_dir().join("openapi-python-client/bin");
    assert!(tools.exists(), "{} is missing; `./x test --all` installs it", tools.display());
    let cluster = Cluster::start(1);
    let tools = tools.display();
    let tests = env!("CARGO_MANIFEST_DIR");
    let folder = cluster.folder().display().to_string();
    // The hooks would only format the generated code.
    let config = format!("{folder}/generator.json");
    std::fs::write(&config, r#"{"post_hooks": []}"#).expect("the folder can be written");
    let document = format!("--path={tests}/../docs/openapi.json");
    let client = format!("--output-path={folder}/holdfast_client");
    succeed(
        &format!("{tools}/openapi-python-client"),
        &["generate", "--fail-on-warning", "--meta=none", "--config", &config, &document, &client],
    );
    let token = cluster.json(1, &["api-token", "create", "python", "--role", "admin"]);
    let script = format!("{tests}/fixtures/python/vm_life.py");
    let url = format!("https://{}:7402", cluster.address(1));
    succeed(&format!("{tools}/python"), &[&script, &folder, &url, token["token"].as_str().expect("a token")]);
    assert_eq!(cluster.json(1, &["bin", "ls"])[0]["name"], "web");
}
