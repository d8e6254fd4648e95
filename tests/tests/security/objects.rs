//! Tests the rules on which programs rely, with every operation of the document that the daemon serves
//! (docs/manual/api.md). A new kind of object needs an entry in [`samples`].

use crate::api::Client;
use crate::tags::{Operation, UPGRADE, finish, operations, text};
use holdfast_tests::cluster::Cluster;
use holdfast_tests::wait::{LIMIT, assert_in_time};
use holdfast_tests::{until, wait_for};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::net::UnixStream;

/// The collections whose paths take no name, or that only report on other objects. A domain is a label of hosts.
const WITHOUT_NAMES: [&str; 12] = [
    "alarms",
    "backups",
    "bin",
    "disks",
    "domains",
    "imports",
    "join-tokens",
    "mutes",
    "stats",
    "tasks",
    "uploads",
    "why",
];
/// The collections to which this test cannot add an object. A login provider needs a real server.
const FIXED: [&str; 2] = ["hosts", "login-providers"];
const NAME: &str = "sample";

#[derive(Debug)]
struct Answer {
    status: u16,
    headers: BTreeMap<String, String>,
    body: Value,
}

/// Sends a request to a host's socket. Each of the `headers` ends with a line break.
fn send(cluster: &Cluster, host: usize, request: &str, headers: &str, body: &Value) -> Answer {
    let mut socket = UnixStream::connect(cluster.dir(host).join("run/api.sock")).expect("the daemon listens");
    // HTTP/1.0 has no chunks, but also no WebSockets.
    let version = if headers.contains(UPGRADE) { "1.1" } else { "1.0" };
    let body = body.to_string();
    let head = format!("{request} HTTP/{version}\r\nhost: x\r\ncontent-length: {}\r\n{headers}", body.len());
    socket.write_all(format!("{head}\r\n{body}").as_bytes()).expect("it is open");

    let mut reader = BufReader::new(socket);
    let mut lines =
        reader.by_ref().lines().map(|line| line.expect("a line")).take_while(|line| !line.is_empty());
    let status = lines.next().expect("a status")[9..12].parse().expect("a number");
    let headers =
        BTreeMap::from_iter(lines.filter_map(|line| {
            line.split_once(": ").map(|(name, value)| (name.to_owned(), value.to_owned()))
        }));
    let body = serde_json::Deserializer::from_reader(reader).into_iter().next().and_then(Result::ok);
    Answer { status, headers, body: body.unwrap_or_default() }
}

/// Sends a request to the first host, and checks its status.
#[track_caller]
fn expect(cluster: &Cluster, status: u16, request: &str, headers: &str, body: &Value) -> Answer {
    let answer = send(cluster, 1, request, headers, body);
    let said = format!("{request} {headers} {body}: {answer:?}");
    assert_in_time(![503, 504].contains(&answer.status), said.clone());
    assert_eq!(answer.status, status, "{said}");
    answer
}

#[track_caller]
fn get(cluster: &Cluster, path: &str) -> Value {
    expect(cluster, 200, &format!("GET {path}"), "", &json!({})).body
}

fn if_match(object: &Value) -> String {
    format!("if-match: {}\r\n", object["revision"])
}

fn vm(name: &str, tag: &str) -> Value {
    json!({"name": name, "tags": [tag, "any"], "memory": 64 << 20, "disks": [{"size": 4 << 20}], "stopped": true})
}

/// Returns the request that creates an object for each collection. Later objects refer to earlier ones.
fn samples(cluster: &Cluster) -> Vec<(&'static str, Value)> {
    let file = cluster.folder().join("image.raw");
    std::fs::write(&file, vec![1; 1 << 20]).expect("the file can be written");
    let location = cluster.folder().join("repository");
    let schedule = json!({"every_seconds": 86_400, "keep": 3});
    let password = "gravel otter mandolin 47";
    vec![
        ("vms", vm(NAME, "office")),
        ("volumes", json!({"name": "data", "size": 4 << 20})),
        ("images", json!({"name": "system", "source": file})),
        ("networks", json!({"name": NAME, "bridge": "absent0"})),
        ("pools", json!({"name": NAME})),
        ("rules", json!({"name": NAME, "kind": "only-on", "vms": [NAME], "hosts": ["1"]})),
        ("backup-targets", json!({"name": NAME, "location": location, "password": password, "create": true})),
        ("backup-policies", json!({"name": NAME, "target": NAME, "tags": ["none"], "schedule": schedule})),
        ("users", json!({"name": NAME, "password": password})),
        ("grants", json!({"user": NAME, "role": "operator"})),
        ("api-tokens", json!({"name": "script"})),
        ("alarm-targets", json!({"name": NAME, "via": {"chat": {"url": "http://127.0.0.1:9/"}}})),
    ]
}

/// Returns the collection whose object an operation's path names first.
fn collection<'a>(operation: &Operation<'a>) -> Option<&'a str> {
    let (before, _) = operation.path.strip_prefix("/v1/")?.split_once("/{")?;
    Some(before).filter(|it| !it.contains('/') && !WITHOUT_NAMES.contains(it))
}

/// Returns the method and the path of an operation, with `first` as the first parameter.
fn request(operation: &Operation, first: &str) -> String {
    let mut values = std::iter::once(first).chain(std::iter::repeat("1"));
    let fill = |part| if str::starts_with(part, '{') { values.next().unwrap_or_default() } else { part };
    format!("{} {}", operation.method, Vec::from_iter(operation.path.split('/').map(fill)).join("/"))
}

#[test]
fn every_operation_keeps_the_rules_for_identities_revisions_and_absent_objects() {
    let mut cluster = Cluster::start(3);
    let document = get(&cluster, "/v1/openapi.json");
    let all = operations(&document);
    let samples = samples(&cluster);
    until("the hosts can run VMs", LIMIT, || {
        cluster.post(1, "/v1/vms?dry_run=true", &vm(NAME, "office")).is_some()
    });

    for name in all.iter().filter_map(collection) {
        assert!(FIXED.contains(&name) || samples.iter().any(|(it, _)| *it == name), "{name} needs a sample");
        let single = all.iter().find(|it| {
            it.method == "GET" && collection(it) == Some(name) && it.path.matches('/').count() == 3
        });
        let single = single.unwrap_or_else(|| panic!("{name} needs a GET for one object"));
        assert!(single.about["responses"]["200"]["headers"]["ETag"].is_object(), "{name} has no ETag");
    }

    // The audit trail has names. This comes first, because a flood of failed requests is only counted.
    let pool = format!("DELETE /v1/pools/id:{}", get(&cluster, "/v1/pools/default")["id"]);
    expect(&cluster, 412, &pool, "if-match: \"stale\"\r\n", &json!({}));
    cluster.wait_event("request-failed", "DELETE /v1/pools/default", "");

    for (name, body) in &samples {
        let old = create(&cluster, name, body);
        let now = if ["vms", "volumes"].contains(name) { "?now=true" } else { "" };
        expect(
            &cluster,
            200,
            &format!("DELETE /v1/{name}/id:{}{now}", old["id"]),
            &if_match(&old),
            &json!({}),
        );
        let gone = send(&cluster, 2, &format!("GET /v1/{name}/id:{}", old["id"]), "", &json!({}));
        assert_eq!(gone.status, 404, "another host still has {old}");

        // A repository outlives its target.
        if let Some(location) = body["location"].as_str() {
            std::fs::remove_dir_all(location).expect("the repository can be deleted");
        }
        let new = create(&cluster, name, body);
        assert!(new["id"] != old["id"] && new["revision"] != old["revision"], "{old} became {new}");
        refuse_stale_requests(&cluster, &all, name, &old, Some(&new));
        assert_eq!(get(&cluster, &format!("/v1/{name}/id:{}", new["id"]))["revision"], new["revision"]);
    }
    let unknown = json!({"id": 9999, "revision": "9999-0"});
    refuse_stale_requests(&cluster, &all, "hosts", &unknown, Some(&get(&cluster, "/v1/hosts/id:2")));
    refuse_stale_requests(&cluster, &all, "login-providers", &unknown, None);

    refuse_unknown_parameters_and_methods(&cluster, &all);
    follow_an_id(&cluster);
    limit_ids_to_a_tag(&cluster);
    claim_no_absence_without_a_majority(&mut cluster, &all);
}

/// Creates an object, and returns it as another host shows it at once.
fn create(cluster: &Cluster, collection: &str, body: &Value) -> Value {
    let made = send(cluster, 1, &format!("POST /v1/{collection}"), "", body);
    assert!([200, 202].contains(&made.status), "{collection}: {made:?}");
    if made.status == 202 {
        finish(cluster, &made.body);
    }

    let name = text(body.get("name").unwrap_or(&made.body["id"]));
    let read = send(cluster, 2, &format!("GET /v1/{collection}/{name}"), "", &json!({}));
    assert!(read.status == 200 && read.body["id"].is_u64(), "{collection}: {read:?}");
    assert_eq!(read.headers.get("etag"), Some(&read.body["revision"].to_string()), "{collection}");
    let object = get(cluster, &format!("/v1/{collection}/id:{}", read.body["id"]));
    assert_eq!(get(cluster, &format!("/v1/{collection}?id={}", object["id"]))["total"], 1);
    object
}

/// Aims each operation of a collection at the object `old`, which is gone. The object `new` has its name.
fn refuse_stale_requests(cluster: &Cluster, all: &[Operation], name: &str, old: &Value, new: Option<&Value>) {
    for operation in all.iter().filter(|it| collection(it) == Some(name)) {
        let schema = &operation.about["requestBody"]["content"]["application/json"]["schema"];
        let body = operation.example(schema, NAME);
        let headers = if operation.about["responses"]["101"].is_object() { UPGRADE } else { "" };
        let gone = expect(cluster, 404, &request(operation, &format!("id:{}", old["id"])), headers, &body);
        assert_eq!(gone.body["code"], "not-found", "{}", operation.path);

        if let Some(new) = new.filter(|_| operation.method != "GET") {
            let by_name = request(operation, &text(new.get("name").unwrap_or(&new["id"])));
            expect(cluster, 412, &by_name, &if_match(old), &body);
        }
    }
}

fn refuse_unknown_parameters_and_methods(cluster: &Cluster, all: &[Operation]) {
    let empty = json!({});
    for operation in all {
        let line = request(operation, "1");
        let refused = expect(cluster, 400, &format!("{line}?stray=1"), "", &empty);
        assert_eq!(refused.body["field"], "stray", "{line}");

        let is_declared =
            |method: &str| all.iter().any(|it| it.path == operation.path && it.method == method);
        let other =
            ["GET", "PUT", "PATCH", "POST"].into_iter().find(|it| !is_declared(it)).expect("a method");
        let wrong = expect(cluster, 405, &line.replacen(&operation.method, other, 1), "", &empty);
        assert!(wrong.headers["allow"].contains(&operation.method), "{wrong:?}");

        // A list takes every field that its items show.
        let parameters = operation.about["parameters"].as_array().expect("a list");
        if parameters.iter().any(|it| it["name"] == "sort") && !operation.path.contains('{') {
            expect(cluster, 400, &format!("{line}?sort=-stray"), "", &empty);
            let first = get(cluster, operation.path)["items"][0].clone();
            let fields = first.as_object().into_iter().flatten();
            get(
                cluster,
                &format!(
                    "{}?{}",
                    operation.path,
                    String::from_iter(fields.map(|(it, _)| format!("{it}=1&")))
                ),
            );
        }
    }

    expect(cluster, 400, "GET /v1/vms?tags=a&tags=b", "", &empty);
    assert_eq!(get(cluster, "/v1/vms?tags=office")["total"], 1);
    for (line, body, code) in [
        ("GET /v1/nothing", json!({}), "no-such-path"),
        ("DELETE /v1/networks/nothing", json!({}), "not-found"),
        ("PATCH /v1/vms/sample", json!({"remove_tags": ["absent"]}), "no-such-part"),
        ("DELETE /v1/vms/sample/snapshots/absent", json!({}), "no-such-part"),
        ("PATCH /v1/rules/sample", json!({"add_vms": ["absent"]}), "no-such-reference"),
    ] {
        assert_eq!(expect(cluster, 404, line, "", &body).body["code"], code, "{line}");
    }
}

/// An ID survives a rename and the recycle bin. Retries work with it.
fn follow_an_id(cluster: &Cluster) {
    let empty = json!({});
    let before = get(cluster, "/v1/vms/sample");
    let path = format!("/v1/vms/id:{}", before["id"]);
    expect(cluster, 200, &format!("PATCH {path}"), &if_match(&before), &json!({"name": "renamed"}));
    expect(cluster, 412, &format!("DELETE {path}"), &if_match(&before), &empty);

    expect(cluster, 200, &format!("DELETE {path}"), "", &empty);
    expect(cluster, 404, &format!("GET {path}"), "", &empty);
    expect(cluster, 200, "POST /v1/bin/renamed/restore", "", &empty);
    assert_eq!(get(cluster, &path)["name"], "renamed");

    // A retry gets the first answer, although the revision has changed or the object is gone.
    let volume = get(cluster, "/v1/volumes/data");
    let path = format!("/v1/volumes/id:{}", volume["id"]);
    let headers = if_match(&volume) + "idempotency-key: once\r\n";
    let stale = "if-match: \"1-0\"\r\nidempotency-key: once\r\n";
    expect(cluster, 412, &format!("POST {path}/resize"), stale, &json!({"size": 8 << 20}));
    let resize =
        || expect(cluster, 200, &format!("POST {path}/resize"), &headers, &json!({"size": 8 << 20})).body;
    let first = resize();
    assert_eq!(resize(), first);
    expect(cluster, 200, &format!("DELETE {path}"), "", &empty);
    assert_eq!(resize(), first);
    expect(cluster, 404, &format!("GET {path}"), "", &empty);
}

/// A role on a tag cannot tell the ID of a foreign VM from one that is gone.
fn limit_ids_to_a_tag(cluster: &Cluster) {
    let foreign = create(cluster, "vms", &vm("payroll", "secret"));
    let own = get(cluster, "/v1/vms/renamed");
    let token = json!({"name": "office", "role": "admin", "tag": "office"});
    let token = cluster.post(1, "/v1/api-tokens", &token).expect("a token");
    let user = Client::new(cluster, 1, format!("Authorization: Bearer {}", text(&token["token"])));

    let changed = user.send("PATCH", &format!("/v1/vms/id:{}", own["id"]), json!({"cpus": 2}));
    assert_eq!(get(cluster, "/v1/vms/renamed")["cpus"], 2, "{changed}");

    let disk = get(cluster, &format!("/v1/volumes/{}", text(&foreign["disks"][0]["volume"])));
    for (method, path, object) in [
        ("GET", "/v1/vms/ID", &foreign),
        ("POST", "/v1/vms/ID/start", &foreign),
        ("DELETE", "/v1/vms/renamed/disks/ID", &disk),
    ] {
        let ask =
            |id: &str| user.send(method, &path.replace("ID", id), json!({})).to_string().replace(id, "ID");
        let hidden = ask(&format!("id:{}", object["id"]));
        assert!(hidden.contains("404") && hidden == ask("id:9999"), "{method} {path}: {hidden}");
    }
}

fn claim_no_absence_without_a_majority(cluster: &mut Cluster, all: &[Operation]) {
    let empty = json!({});
    let vm = get(cluster, "/v1/vms/renamed");
    cluster.kill(2);
    cluster.kill(3);
    wait_for("the host has no majority", LIMIT, || {
        (send(cluster, 1, "GET /v1/vms/absent", "", &empty).status == 503).then_some(())
    });

    let is_query = |it: &&Operation| it.method == "GET" && it.about["responses"]["200"].is_object();
    for operation in all.iter().filter(is_query).filter(|it| collection(it).is_some()) {
        let answer = send(cluster, 1, &request(operation, "id:9999"), "", &empty);
        assert_eq!(answer.status, 503, "{}: {answer:?}", operation.path);
    }
    assert_eq!(get(cluster, &format!("/v1/vms/id:{}", vm["id"]))["name"], "renamed");
}
