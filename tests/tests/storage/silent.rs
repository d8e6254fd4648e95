//! Tests a disk that hangs while its host and the network keep working. I/O continues with the other copies,
//! and every host reports the disk. The cluster recovers when the disk responds again.

use holdfast_tests::cluster::{Cluster, VOLUME};
use holdfast_tests::powered::FaultyDisks;
use holdfast_tests::wait::{LIMIT, assert_in_time};
use holdfast_tests::writer::{WritePlan, Writer};
use holdfast_tests::{record_measurement, until};
use std::time::{Duration, Instant};

/// Goal for the longest I/O stall when the owner's disk hangs, the same as when its host fails.
/// `REPLICA_GOAL` applies when another copy's disk hangs.
const OWNER_GOAL: Duration = Duration::from_secs(3);
const REPLICA_GOAL: Duration = Duration::from_millis(200);
/// Goal for a host that starts with a hung disk. It includes the daemon's start and 200 writes.
const START_GOAL: Duration = Duration::from_secs(5);

/// Returns true if every host reports the disk of `victim` as unresponsive.
fn is_reported(cluster: &Cluster, victim: usize) -> bool {
    let line = format!("of host-{victim} does not answer");
    cluster.all_report_problem(&line)
}

/// Hangs the disk of `victim` while writers run on every host, and checks the recovery.
fn hang_under_writes(victim: usize, powered: &FaultyDisks, cluster: &Cluster, role: &str, goal: Duration) {
    let writers = Writer::through_each(cluster);
    let wait_more = |count| Writer::wait_each(&writers, count);
    wait_more(500);

    let moment = Instant::now();
    let hung = powered.hang(victim);
    until("every host names the disk", LIMIT, || is_reported(cluster, victim));
    println!("every host named the disk after {:.1?}", moment.elapsed());

    let disks = cluster.json(victim, &["disk", "ls"]);
    let states: Vec<_> =
        disks.as_array().expect("a list").iter().map(|d| (&d["host"], &d["state"])).collect();
    for (host, state) in &states {
        assert_in_time((*state == "silent") == (**host == victim), format!("only one is silent: {states:?}"));
    }

    wait_more(500);
    cluster.wait_behind(victim);
    assert_ne!(cluster.owner(0), victim, "its copy is not to be read from");

    drop(hung);
    cluster.wait_healthy();
    wait_more(300);
    Writer::calmly(&writers, || {
        until("nobody complains any more", LIMIT, || {
            cluster.json(victim, &["status"])["problems"] == serde_json::json!([])
        });
    });

    for (through, report) in writers.map(|(through, writer)| (through, writer.stop())) {
        let stall = report.longest_wait_since(moment);
        record_measurement(
            format!("longest stall when the disk of {role} hangs, through host {through}"),
            stall,
            goal,
        );
        report.assert_intact(cluster, &[1, 2, 3]);
    }

    cluster.wait_event("disk-silent", "does not answer", "kernel log");
    assert_in_time(cluster.events("disk-responding").len() == 1, "only one disk was silent, once");
    cluster.assert_copies_equal();
}

fn powered() -> (FaultyDisks, Cluster) {
    let powered = FaultyDisks::new();
    let cluster = Cluster::with(powered.options());
    (powered, cluster)
}

#[test]
fn while_an_owners_disk_hangs_other_hosts_serve() {
    let (powered, cluster) = powered();
    let owner = cluster.owner(0);
    hang_under_writes(owner, &powered, &cluster, "the owner", OWNER_GOAL);
    cluster.wait_diagnosed(owner, &["disk", &format!("host-{owner}"), "does not answer"]);
}

#[test]
fn while_a_replicas_disk_hangs_nobody_waits() {
    let (powered, cluster) = powered();
    let replica = cluster.owner(0) % 3 + 1;
    hang_under_writes(replica, &powered, &cluster, "a replica", REPLICA_GOAL);
}

/// The owner's disk hangs while nothing is being written, so only a stuck read reveals the fault. Another
/// host must answer that read.
#[test]
fn a_read_of_a_disk_that_hangs_is_answered_by_another_host() {
    let (powered, cluster) = powered();
    let owner = cluster.owner(0);
    let mut client = holdfast_tests::nbd::Client::connect(cluster.address(owner), VOLUME, LIMIT)
        .expect("the export opens");
    let block = holdfast_tests::pattern::content(0, 1);
    client.write(0, &block).expect("a write");
    until("it is in its place", LIMIT, || {
        holdfast_tests::disk_image::DiskImage::open(cluster.disk(owner)).holds(&block)
    });
    let hung = powered.hang(owner);
    let moment = Instant::now();
    assert_eq!(client.read(0, block.len()).expect("it is read"), block);
    let waited = moment.elapsed();
    record_measurement("a read of a disk that hangs is answered by another host after", waited, OWNER_GOAL);
    drop(hung);
}

/// A host that starts with a hanging disk must not wait for it. The host serves its initiators from the other
/// copies.
#[test]
fn a_host_that_starts_with_a_hung_disk_serves_from_remote_copies() {
    let (powered, mut cluster) = powered();
    let victim = cluster.owner(0);
    let writer = Writer::start(WritePlan::through(&cluster, victim % 3 + 1));
    writer.wait_more(200, LIMIT);

    cluster.kill(victim);
    let hung = powered.hang(victim);
    let moment = Instant::now();
    cluster.start_host(victim);

    let mut plan = WritePlan::through(&cluster, victim);
    plan.first = 1 << 15;
    let own = Writer::start(plan);
    own.wait_more(200, LIMIT);
    let waited = moment.elapsed();
    record_measurement(
        "a host that starts with a disk that hangs serves 200 writes after",
        waited,
        START_GOAL,
    );

    until("every host names the disk", LIMIT, || is_reported(&cluster, victim));
    assert_eq!(cluster.metric(victim, "holdfast_disks_silent"), 1.0);
    writer.wait_more(200, LIMIT);

    drop(hung);
    cluster.wait_healthy();
    for writer in [own, writer] {
        writer.wait_more(200, LIMIT);
        writer.stop().assert_intact(&cluster, &[1, 2, 3]);
    }
    until("nobody complains any more", LIMIT, || {
        cluster.json(victim, &["status"])["problems"] == serde_json::json!([])
    });
    cluster.assert_copies_equal();
}
