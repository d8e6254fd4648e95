//! Tests the moves that start without an operator: to a new disk, and off a failing one.

use holdfast_tests::cluster::{Cluster, Options, VOLUME};
use holdfast_tests::disk_image::DiskImage;
use holdfast_tests::nbd::Client;
use holdfast_tests::pattern::{self, BLOCK};
use holdfast_tests::powered::FaultyDisks;
use holdfast_tests::wait::LIMIT;
use holdfast_tests::writer::{WritePlan, Writer};
use holdfast_tests::{fail_run, until};
use serde_json::Value;
use std::time::Duration;

const BLOCKS_PER_MIB: u64 = 256;
/// The MiB of the volume that are written once. The writer uses the blocks before them.
const STATIC_MIB: std::ops::Range<u64> = 16..48;
/// Data that makes a disk of 1 GiB fuller than rebalancing tolerates.
const BALLAST_MIB: u64 = 140;

fn static_data(mib: u64) -> Vec<u8> {
    pattern::run(mib * BLOCKS_PER_MIB, BLOCKS_PER_MIB, 1)
}

/// Starts three hosts, and writes the static part of the volume.
fn cluster_with_data() -> Cluster {
    let cluster = Cluster::with(Options { volume: "48M".into(), ..Options::new(3) });
    let mut client = Client::connect(cluster.address(1), VOLUME, LIMIT).expect("the export opens");
    STATIC_MIB.for_each(|mib| client.write(mib << 20, &static_data(mib)).expect("a write"));
    cluster
}

fn assert_static_data_intact(cluster: &Cluster) {
    let mut client = Client::connect(cluster.address(1), VOLUME, LIMIT).expect("the export opens");
    for mib in STATIC_MIB {
        if client.read(mib << 20, BLOCKS_PER_MIB as usize * BLOCK).expect("a read") != static_data(mib) {
            fail_run(format!("MiB {mib} of the volume has changed"));
        }
    }
    cluster.wait_healthy();
    cluster.assert_copies_equal();
}

fn disk(cluster: &Cluster, path: &str) -> Value {
    let disks = cluster.query_any(&["disk", "ls"]);
    disks.as_array().into_iter().flatten().find(|d| d["path"] == path).cloned().unwrap_or_default()
}

fn add_disk(cluster: &Cluster, host: usize, size: &str) -> String {
    let path = cluster.folder().join("new.img").display().to_string();
    cluster.cli(host, &["disk", "add", &format!("{path}:{size}")]);
    path
}

fn copies_on(cluster: &Cluster, host: usize) -> Value {
    disk(cluster, &cluster.disk(host).display().to_string())["copies"].clone()
}

#[test]
fn copies_move_to_a_new_disk_and_to_a_new_host_under_writes() {
    let mut cluster = cluster_with_data();
    // This volume fills the disks. Rebalancing does not move it, because its segment could grow to the size of a whole
    // disk.
    cluster.cli(1, &["volume", "create", "ballast", "--size", "1G"]);
    let mut client = Client::connect(cluster.address(1), "ballast", LIMIT).expect("the export opens");
    let data = static_data(0);
    (0..BALLAST_MIB).for_each(|mib| client.write(mib << 20, &data).expect("a write"));

    cluster.make_owner(1);
    let writer = Writer::start(WritePlan::through(&cluster, 1));
    writer.wait_more(100, LIMIT);

    cluster.cli(1, &["pool", "rebalance", "--pause"]);
    let new = add_disk(&cluster, 1, "1G");
    let preview = ["pool", "rebalance", "--dry-run"];
    until("a move is planned", LIMIT, || cluster.json(1, &preview)["moves"][0]["to"]["path"] == *new);
    let said = cluster.cli(1, &preview);
    println!("{said}");
    assert!(said.contains("default: paused") && said.contains("planned"), "{said}");
    assert_eq!(disk(&cluster, &new)["copies"], 0);

    cluster.cli(1, &["pool", "rebalance", "--resume"]);
    until("the owner's copy has moved", LIMIT, || copies_on(&cluster, 1) == 1);
    assert_eq!(disk(&cluster, &new)["copies"], 1);
    cluster.wait_event("copy-replaced", "is being rebuilt on host-1", "rebalancing");

    let fourth = cluster.add_host("1G", None);
    until("a copy has moved to the new host", LIMIT, || {
        copies_on(&cluster, fourth) == 1 && [2, 3].iter().any(|host| copies_on(&cluster, *host) == 1)
    });
    // The third old disk stays fuller, because each new disk is on a host that has a copy.
    until("no further move helps", LIMIT, || cluster.query_any(&["pool", "ls"])[0]["balance"] == "uneven");

    writer.wait_more(100, LIMIT);
    writer.stop().assert_intact(&cluster, &[1, 2, 3, fourth]);
    assert_static_data_intact(&cluster);
}

#[test]
fn a_disk_with_damage_in_many_places_is_evacuated_once_there_is_a_target() {
    let mut cluster = cluster_with_data();
    let host = cluster.owner(0) % 3 + 1;
    let old = cluster.disk(host).display().to_string();

    let blocks = || STATIC_MIB.take(20).map(|mib| pattern::content(mib * BLOCKS_PER_MIB, 1));
    until("the disk holds what was written", LIMIT, || {
        blocks().all(|block| DiskImage::open(cluster.disk(host)).holds(&block))
    });

    cluster.cli(host, &["host", "stop"]);
    cluster.wait_exit(host);
    blocks().for_each(|block| DiskImage::open(cluster.disk(host)).flip_bit_of(&block));
    cluster.start_host(host);
    cluster.wait_healthy();

    // The check repairs the blocks, and fails because it has found some.
    let _ = cluster.try_cli(1, &["volume", "check", VOLUME]);
    until("all hosts report the disk", LIMIT, || cluster.all_report_problem("is not being evacuated yet"));

    let writer = Writer::start(WritePlan::through(&cluster, host));
    let new = add_disk(&cluster, host, "1536M");
    until("the disk is evacuated", LIMIT, || disk(&cluster, &old)["state"] == "evacuated");
    assert_eq!(disk(&cluster, &new)["copies"], 1);
    cluster.wait_event("alarm-raised", "had damage in 16 places", "");

    writer.wait_more(100, LIMIT);
    writer.stop().assert_intact(&cluster, &[1, 2, 3]);
    assert_static_data_intact(&cluster);

    cluster.cli(host, &["disk", "evacuate", &old, "--cancel"]);
    until("the problem has ended", LIMIT, || !cluster.cli(host, &["status"]).contains("had damage"));
    assert_eq!(disk(&cluster, &old)["state"], "ok");
}

#[test]
fn a_disk_that_stays_slow_is_evacuated() {
    let powered = FaultyDisks::new();
    let mut options = powered.options();
    options.environment.push(("HOLDFAST_EVACUATE_AFTER".into(), "2".into()));
    let cluster = Cluster::with(options);
    let host = cluster.owner(0) % 3 + 1;
    let old = cluster.disk(host).display().to_string();
    add_disk(&cluster, host, "1536M");
    let writer = Writer::start(WritePlan::through(&cluster, cluster.owner(0)));
    writer.wait_more(100, LIMIT);
    powered.slow_down(host, Duration::from_millis(300));
    until("the disk is evacuated", LIMIT, || disk(&cluster, &old)["state"] == "evacuated");
    cluster.wait_event("alarm-raised", "was slow for a long time", "");
    cluster.cli(host, &["disk", "rm", &old]);
    writer.wait_more(100, LIMIT);
    writer.stop().assert_intact(&cluster, &[1, 2, 3]);
    cluster.wait_healthy();
    cluster.assert_copies_equal();
}
