//! Tests what a program needs from the API: results of tasks, simultaneous changes, losses, and settings that read back.

use holdfast_tests::cluster::Cluster;
use holdfast_tests::vms::IMAGE;
use holdfast_tests::wait::{LIMIT, assert_in_time};
use holdfast_tests::{socket, wait_for};
use serde_json::{Value, json};

const UUID: &str = "123e4567-e89b-42d3-a456-426614174000";

fn send(cluster: &Cluster, method: &str, path: &str, body: Value) -> Value {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    socket::request(cluster.dir(1), method, path, &body)
        .unwrap_or_else(|| panic!("{method} {path} has failed"))
}

fn get(cluster: &Cluster, path: &str) -> Value {
    send(cluster, "GET", path, Value::Null)
}

/// Starts a task, and returns it once it has ended.
fn finish(cluster: &Cluster, path: &str, body: Value) -> Value {
    let path = format!("/v1/tasks/{}?wait_ms=1000", send(cluster, "POST", path, body)["id"]);
    wait_for("the task ends", LIMIT, || Some(get(cluster, &path)).filter(|task| task["state"] != "running"))
}

/// Sends requests at once, through both hosts in turn. Returns the number of successes.
fn at_once(cluster: &Cluster, requests: &[(&str, &str, Value)]) -> usize {
    std::thread::scope(|scope| {
        let threads = Vec::from_iter(requests.iter().enumerate().map(|(n, (method, path, body))| {
            scope.spawn(move || socket::request(cluster.dir(n % 2 + 1), method, path, &body.to_string()))
        }));
        threads.into_iter().filter_map(|thread| thread.join().expect("a request does not panic")).count()
    })
}

#[test]
fn a_program_learns_what_its_requests_did_and_may_send_them_at_once() {
    let cluster = Cluster::start(2);
    cluster.add_idle_image();
    independent_changes_all_succeed(&cluster);
    nothing_overwrites_a_change_that_it_has_not_seen(&cluster);
    tasks_name_their_results_and_settings_read_back(&cluster);
    a_deletion_names_its_losses_and_a_tag_passes_them_on(&cluster);
    simultaneous_changes_do_not_share_free_memory(&cluster);
}

fn independent_changes_all_succeed(cluster: &Cluster) {
    cluster.create_vm("db", &[]);
    let disks = vec![("POST", "/v1/vms/db/disks", json!({"size": 1 << 20})); 6];
    assert_eq!(at_once(cluster, &disks), 6);
    assert_eq!(at_once(cluster, &vec![("POST", "/v1/vms/db/snapshots", json!({})); 3]), 3);
    let interfaces = vec![("POST", "/v1/vms/db/interfaces", json!({})); 3];
    let tags = ["a", "b", "c"].map(|tag| ("PATCH", "/v1/vms/db", json!({"add_tags": [tag]})));
    assert_eq!(at_once(cluster, &[&interfaces[..], &tags].concat()), 6);
    assert_eq!(get(cluster, "/v1/vms/db")["tags"], json!(["a", "b", "c"]));

    let location = cluster.folder().join("backups");
    let target = json!({"name": "nas", "location": location, "chunk_bytes": 65536});
    send(cluster, "POST", "/v1/backup-targets", target);
    let limits = [json!({"bytes_per_second": 1 << 30}), json!({"check_bytes": 1 << 29})];
    assert_eq!(at_once(cluster, &limits.map(|limit| ("PATCH", "/v1/backup-targets/nas", limit))), 2);
    let target = &get(cluster, "/v1/backup-targets")["items"][0];
    let stored = ["bytes_per_second", "check_bytes", "chunk_bytes"].map(|field| target[field].as_u64());
    assert_eq!(stored, [1 << 30, 1 << 29, 65536].map(Some));

    // The command line reads a policy, and writes all of it back.
    cluster.cli(1, &["backup", "policy", "add", "edited", "--tag", "a", "--keep", "1"]);
    std::thread::scope(|scope| {
        for tag in ["b", "c", "d", "e", "f"] {
            scope.spawn(move || cluster.cli(1, &["backup", "policy", "set", "edited", "--add-tags", tag]));
        }
    });
    assert_eq!(get(cluster, "/v1/backup-policies/edited")["tags"], json!(["a", "b", "c", "d", "e", "f"]));
    send(cluster, "DELETE", "/v1/backup-policies/edited", Value::Null);

    // Each of these requests is tied to one version of the map, and there are more of them than attempts.
    let network = |n| {
        send(cluster, "POST", "/v1/networks", json!({"name": format!("n{n}"), "bridge": format!("b{n}")}))
    };
    let paths = Vec::from_iter((0..120).map(|n| format!("/v1/networks/id:{}", network(n)["id"])));
    let deletions = Vec::from_iter(paths.iter().map(|path| ("DELETE", path.as_str(), json!({}))));
    let deleted = at_once(cluster, &deletions);
    // On a starved machine, so many proposals outlast their timeout.
    assert_in_time(deleted == paths.len(), format!("only {deleted} deletions have succeeded"));
}

fn nothing_overwrites_a_change_that_it_has_not_seen(cluster: &Cluster) {
    let schedule = |keep: u32| json!({"every_seconds": 86400, "keep": keep});
    let policy = json!({"name": "stale", "target": "nas", "tags": ["none"], "schedule": schedule(1)});
    let mut policy = send(cluster, "POST", "/v1/backup-policies", policy)["policy"].take();
    policy["schedule"] = schedule(2);
    assert_eq!(at_once(cluster, &[("PUT", "/v1/backup-policies/stale", policy.clone())]), 1);
    assert_eq!(at_once(cluster, &[("PUT", "/v1/backup-policies/stale", policy)]), 0);
    send(cluster, "DELETE", "/v1/backup-policies/stale", Value::Null);

    let revision = get(cluster, "/v1/vms/db")["revision"].take();
    send(cluster, "PUT", "/v1/vms/db/snapshot-schedule", schedule(1));
    assert_ne!(get(cluster, "/v1/vms/db")["revision"], revision);
    send(cluster, "DELETE", "/v1/vms/db/snapshot-schedule", Value::Null);
}

fn tasks_name_their_results_and_settings_read_back(cluster: &Cluster) {
    let seed = json!({"user_data": "#cloud-config\n{}\n"});
    let request = json!({
        "name": "web", "image": IMAGE, "memory": 128 << 20, "stopped": true, "uuid": UUID, "tags": ["web"], "cloud_init": seed,
    });
    let task = finish(cluster, "/v1/vms", request);
    let vm = get(cluster, "/v1/vms/web");
    assert_eq!(task["result"], json!({"type": "vm", "id": vm["id"].to_string(), "name": "web"}), "{task}");
    assert!(vm["canonical_uuid"] == UUID && vm["should_run"] == false, "{vm}");
    assert!(vm["disks"][0]["cloud_init"] == false && vm["disks"][1]["cloud_init"] == true, "{vm}");

    let file = cluster.folder().join("blank.img");
    std::fs::write(&file, [0; 4096]).expect("the folder can be written");
    let checksum = format!("sha256:{}", "0".repeat(64));
    let task = finish(cluster, "/v1/images", json!({"name": "blank", "source": file, "checksum": checksum}));
    assert!(task["error_code"] == "checksum-failed" && task["result"].is_null(), "{task}");
    let task = finish(cluster, "/v1/images", json!({"name": "blank", "source": file, "copies": 1}));
    assert!(task["result"]["type"] == "image" && task["result"]["name"] == "blank", "{task}");
    assert_eq!(get(cluster, "/v1/images/blank")["copies"], 1);
}

fn a_deletion_names_its_losses_and_a_tag_passes_them_on(cluster: &Cluster) {
    cluster.cli(1, &["rule", "add", "named", "--apart", "web,db"]);
    cluster.cli(1, &["rule", "add", "tagged", "--apart", "--tags", "web"]);
    cluster.cli(
        1,
        &[
            "backup", "policy", "add", "daily", "--target", "nas", "--vms", "web", "--every", "1d", "--keep",
            "2", "--yes",
        ],
    );
    send(cluster, "PATCH", "/v1/vms/db", json!({"after": ["web"]}));

    let planned = send(cluster, "DELETE", "/v1/vms/web?dry_run=true&force=true", Value::Null);
    let losses = planned["losses"].as_array().expect("a list");
    let holders = Value::from_iter(losses.iter().map(|loss| json!([loss["type"], loss["name"]])));
    assert_eq!(
        holders,
        json!([["backup-policy", "daily"], ["rule", "named"], ["rule", "tagged"], ["start-order", "db"]])
    );
    let said = cluster.cli(1, &["vm", "rm", "web", "--force", "--yes"]);
    assert!(losses.iter().all(|loss| said.contains(loss["text"].as_str().expect("a text"))), "{said}");

    let request =
        json!({"name": "web", "image": IMAGE, "memory": 128 << 20, "stopped": true, "tags": ["web"]});
    finish(cluster, "/v1/vms", request);
    let rule = get(cluster, "/v1/rules/tagged");
    assert_eq!(
        [&rule["vms"], &rule["tags"], &rule["members"]],
        [&json!([]), &json!(["web"]), &json!(["web"])]
    );
}

/// Either running VM may grow to 60 % of a host's memory. Both would not fit on the host that survives a failure.
fn simultaneous_changes_do_not_share_free_memory(cluster: &Cluster) {
    for name in ["one", "two"] {
        cluster.run_vm(name, &[]);
    }
    let usable = get(cluster, "/v1/vm-balance")["hosts"][0]["usable"].as_u64().expect("a size");
    let growth = json!({"memory": ((usable >> 20) * 6 / 10) << 20});
    let requests = ["/v1/vms/one", "/v1/vms/two"].map(|path| ("PATCH", path, growth.clone()));
    assert_eq!(at_once(cluster, &requests), 1);
}
