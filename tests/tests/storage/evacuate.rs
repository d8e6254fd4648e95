//! Tests the evacuation of a working disk while clients write.

use holdfast_tests::cluster::{Cluster, Options};
use holdfast_tests::nbd::Client;
use holdfast_tests::pattern::{self, BLOCK};
use holdfast_tests::wait::LIMIT;
use holdfast_tests::writer::{WritePlan, Writer};
use holdfast_tests::{fail_run, until};
use serde_json::Value;
use std::fs::File;

/// Number of blocks written to the volume with one copy.
const BLOCKS: u64 = 512;

fn disk(cluster: &Cluster, path: &str) -> Value {
    let disks = cluster.query_any(&["disk", "ls"]);
    disks.as_array().into_iter().flatten().find(|d| d["path"] == path).cloned().unwrap_or_default()
}

/// Each of the three hosts has a copy of the main volume, so that copy can move only within its host. The
/// volume with one copy moves to another host first. The new disk belongs to another shard.
#[test]
fn a_working_disk_is_emptied_under_writes_and_then_removed() {
    let cluster = Cluster::with(Options { disk: "1280M".into(), shards: vec![2], ..Options::new(3) });
    cluster.cli(1, &["volume", "create", "single", "--size", "1G", "--copies", "1"]);
    let holder =
        || cluster.query_any(&["volume", "show", "single"])["segments"][0]["copies"][0]["host"].as_u64();
    let host = holder().expect("the copy has a host") as usize;
    let mut client = Client::connect(cluster.address(host), "single", LIMIT).expect("the export opens");
    let data = pattern::run(0, BLOCKS, 1);
    client.write(0, &data).expect("a write");

    cluster.make_owner(host);
    let writer = Writer::start(WritePlan::through(&cluster, host));
    writer.wait_more(100, LIMIT);

    let old = cluster.disk(host).display().to_string();
    assert!(cluster.refused(host, &["disk", "rm", &old]).contains("holdfast disk evacuate"));
    let said = cluster.cli(host, &["disk", "evacuate", &old, "--dry-run"]);
    assert!(said.contains("No other disk can take 1 of its copies"), "{said}");
    assert_eq!(disk(&cluster, &old)["state"], "ok");

    cluster.cli(host, &["disk", "evacuate", &old]);
    until("the single copy has moved", LIMIT, || disk(&cluster, &old)["copies"] == 1);
    assert_ne!(holder(), Some(host as u64));
    assert_eq!(disk(&cluster, &old)["state"], "evacuating");
    until("the status says what is missing", LIMIT, || cluster.all_report_problem("cannot be evacuated"));
    assert!(cluster.refused(host, &["disk", "rm", &old]).contains("still holds 1 copies"));

    let new = cluster.folder().join("new.img").display().to_string();
    cluster.cli(host, &["disk", "add", &format!("{new}:1280M")]);
    until("the disk is evacuated", LIMIT, || disk(&cluster, &old)["state"] == "evacuated");
    assert_eq!(disk(&cluster, &new)["copies"], 1);

    cluster.cli(host, &["disk", "rm", &old]);
    until("the daemon has closed the disk", LIMIT, || File::open(&old).is_ok_and(|f| f.try_lock().is_ok()));

    writer.wait_more(100, LIMIT);
    writer.stop().assert_intact(&cluster, &[1, 2, 3]);
    if client.read(0, BLOCKS as usize * BLOCK).expect("a read") != data {
        fail_run("the volume with one copy has changed");
    }
    cluster.wait_healthy();
    cluster.assert_copies_equal();
}
