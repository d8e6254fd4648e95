//! Tests that an expelled host loses all access at once, and that the cluster loses no write.

use holdfast_net::{FrameReader, FrameWriter, Identity, Listener, Refusals};
use holdfast_tests::vms::HeartbeatReader;
use holdfast_tests::wait::{LIMIT, assert_in_time};
use holdfast_tests::writer::{WritePlan, Writer};
use holdfast_tests::{Cluster, until};
use std::fs;

fn admin_token(cluster: &Cluster, host: usize) -> String {
    fs::read_to_string(cluster.dir(host).join("admin.token")).expect("the host has a token")
}

fn accepts(cluster: &Cluster, host: usize, token: &str) -> bool {
    let file = cluster.folder().join("token");
    fs::write(&file, token).expect("it can be written");
    cluster
        .try_cli(
            host,
            &["host", "ls", "--connect", cluster.address(host), "--token-file", &file.to_string_lossy()],
        )
        .is_ok()
}

fn others(host: usize) -> [usize; 2] {
    [host % 3 + 1, (host + 1) % 3 + 1]
}

/// The leader `bad` is compromised, and its intruder has its admin token and a planted API token. The operator expels it
/// from the host `desk`. Both tokens must stop working, while a writer on `desk` sees no error.
#[test]
fn an_expelled_leader_loses_all_access_and_no_write_fails() {
    let mut cluster = Cluster::start(3);
    let bad = cluster.leader();
    let [desk, third] = others(bad);
    let name = format!("host-{bad}");
    cluster.ask_first(desk);

    let planted = cluster.json(bad, &["api-token", "create", "planted", "--role", "admin"]);
    let stolen = [&admin_token(&cluster, bad), planted["token"].as_str().expect("a token")];
    until("the tokens work", LIMIT, || stolen.iter().all(|token| accepts(&cluster, desk, token)));

    cluster.make_owner(bad);
    let writer = Writer::start(WritePlan::through(&cluster, desk));
    writer.wait_more(50, LIMIT);

    let done = cluster.json(desk, &["host", "expel", &name, "--yes"]);
    assert_eq!(done["revoked_tokens"][0], "planted");
    let entry = cluster.json(desk, &["host", "show", &name]);
    assert!(entry["state"] == "expelled" && entry["voter"] == false, "{entry}");
    for host in [desk, third] {
        until("the new token works", LIMIT, || accepts(&cluster, host, &admin_token(&cluster, desk)));
        assert!(!stolen.iter().any(|token| accepts(&cluster, host, token)));
    }

    writer.wait_more(200, LIMIT);
    cluster.wait_alarm(desk, "host-expelled", &name);
    assert!(cluster.cli(desk, &["why", &format!("host:{bad}")]).contains("was expelled at"));
    until("the host knows it", LIMIT, || {
        cluster.refused(bad, &["join-token", "create"]).contains("was removed")
    });
    assert_eq!(admin_token(&cluster, bad), stolen[0]);
    assert!(cluster.refused(desk, &["host", "expel", &third.to_string(), "--yes"]).contains("no majority"));

    let report = writer.stop();
    println!("longest wait of a write: {:.3?}", report.longest_wait());
    report.assert_intact(&cluster, &[desk, third]);

    // The reinstalled host joins with its old name and address.
    cluster.kill(bad);
    fs::remove_dir_all(cluster.dir(bad)).expect("it can be removed");
    let token = cluster.json(desk, &["join-token", "create"]);
    let disk = format!("{}:2G", cluster.disk(bad).display());
    let token = token["token"].as_str().expect("a token");
    cluster.cli(bad, &["join", token, "--addr", cluster.address(bad), "--host-name", &name, "--disk", &disk]);
    cluster.start_host(bad);

    until("the old entry can be removed", LIMIT, || {
        cluster.try_cli(desk, &["host", "rm", &format!("expelled-{bad}")]).is_ok()
    });
    cluster.wait_healthy();
    report.assert_intact(&cluster, &[bad]);
}

#[test]
fn a_host_that_expels_itself_gets_no_new_token_and_its_vm_restarts_elsewhere() {
    let mut cluster = Cluster::start(3);
    cluster.add_image();
    cluster.run_vm("web", &[]);
    let bad = cluster.wait_vm_runs("web", None);
    let [desk, _] = others(bad);
    let old = admin_token(&cluster, bad);
    cluster.ask_first(desk);
    let mut disk = HeartbeatReader::connect(&cluster, desk, "web");
    let before = disk.wait_newer_than(0);

    assert_eq!(cluster.json(bad, &["host", "expel", &bad.to_string(), "--yes"])["vms"][0], "web");
    cluster.wait_vm_runs("web", Some(bad));
    let after = disk.wait_newer_than(before.generation);
    assert!(after.count >= before.count && after.corrupt_blocks == 0);
    assert!(cluster.cli(desk, &["why", "vm:web"]).contains("was expelled at"));
    assert!(accepts(&cluster, desk, &admin_token(&cluster, desk)) && !accepts(&cluster, desk, &old));
    assert_eq!(admin_token(&cluster, bad), old);
}

#[test]
fn an_expulsion_risks_neither_the_majority_nor_a_last_copy_unasked() {
    let mut cluster = Cluster::start(3);
    cluster.cli(1, &["volume", "create", "single", "--size", "64M", "--copies", "1"]);
    let holder =
        cluster.json(1, &["volume", "show", "single"])["segments"][0]["copies"][0]["host"].to_string();
    let bad = holder.parse().expect("a host ID");
    let [desk, third] = others(bad);
    cluster.kill(bad);
    cluster.wait_down(desk, bad);
    assert!(cluster.refused(desk, &["host", "expel", &third.to_string(), "--yes"]).contains("add 2 hosts"));
    assert!(cluster.refused(desk, &["host", "expel", &holder, "--yes"]).contains("volume 'single'"));
    for (option, state) in [("--dry-run", "down"), ("--yes", "expelled")] {
        assert_eq!(
            cluster.json(desk, &["host", "expel", &holder, "--accept-loss", option])["lost_volumes"][0],
            "single"
        );
        assert_eq!(cluster.json(desk, &["host", "show", &holder])["state"], state);
    }
    cluster.start_host(bad);
    until("the host knows it", LIMIT, || {
        cluster.refused(bad, &["join-token", "create"]).contains("was removed")
    });
}

/// A host that was off during an expulsion still takes the expelled host for a member.
#[tokio::test]
async fn a_host_cannot_keep_a_daemon_out_by_saying_that_it_runs_already() {
    let mut cluster = Cluster::start(2);
    cluster.kill_all();
    let liar = Identity::load(&cluster.dir(1).join("identity")).expect("the host has its keys");
    let file = fs::read(cluster.dir(1).join("members.json")).expect("the roster is saved");
    let mut saved: serde_json::Value = serde_json::from_slice(&file).expect("JSON");
    liar.members().set(serde_json::from_value(saved["content"].take()).expect("a roster"));
    let address = format!("{}:7400", cluster.address(1)).parse().expect("an address");
    let listener = Listener::bind(address, &liar, &Refusals::default()).expect("the port is free");
    cluster.spawn(2);
    let asker = tokio::time::timeout(LIMIT, listener.accept()).await.expect("[timeout] the daemon connects");
    let (read, write) = asker.stream.into_split();
    let question = FrameReader::new(read).read().await.ok().flatten().expect("[timeout] the daemon asks");
    assert_in_time(question.payload.starts_with(b"Reach "), "the daemon gave up its first question");
    let mut writer = FrameWriter::new(write);
    writer.queue(question.header.slice(..8), vec!["true".into()]).expect("a small frame");
    writer.flush().await.expect("[timeout] the daemon waits for the answer");
    drop(listener);
    cluster.wait_responsive(2);
}
