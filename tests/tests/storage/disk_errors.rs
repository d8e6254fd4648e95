//! Tests disks that refuse all requests for a while and lose their caches, as in a reset of their controllers.

use holdfast_tests::cluster::{Cluster, VOLUME};
use holdfast_tests::powered::FaultyDisks;
use holdfast_tests::until;
use holdfast_tests::wait::LIMIT;
use holdfast_tests::writer::{WritePlan, Writer};
use serde_json::Value;
use std::time::Duration;

fn disks(cluster: &Cluster) -> Vec<Value> {
    cluster.json(1, &["disk", "ls"]).as_array().expect("a list").clone()
}

/// Starts a writer, and makes all disks fail under it. The daemons keep running.
fn fail_all_disks(powered: &FaultyDisks, cluster: &Cluster) -> Writer {
    let writer = Writer::start(WritePlan { pause: Duration::ZERO, ..WritePlan::through(cluster, 1) });
    writer.wait_more(1000, LIMIT);

    powered.cut_power(1, || {});
    until("no disk serves", LIMIT, || disks(cluster).iter().all(|disk| disk["state"] != "ok"));
    writer
}

#[test]
fn after_an_error_on_all_disks_the_volume_continues_by_itself_with_every_write() {
    let powered = FaultyDisks::new();
    let cluster = Cluster::with(powered.options());
    let writer = fail_all_disks(&powered, &cluster);

    let status = cluster.try_cli(1, &["status"]).unwrap_or_else(|output| output);
    assert!(!status.contains("salvage") && !status.contains("volume rm"), "{status}");
    cluster.refused(1, &["volume", "salvage", VOLUME, "--yes"]);

    powered.power_on();
    writer.wait_more(300, LIMIT);
    cluster.wait_alarm(1, "disk-failing", "has failed and returned");
    cluster.wait_event("disk-checked", "bad blocks: 0", "");
    writer.stop().assert_intact(&cluster, &[1, 2, 3]);
}

#[test]
fn disks_that_were_given_up_return_with_their_data_when_they_are_added_again() {
    let powered = FaultyDisks::new();
    let cluster = Cluster::with(powered.options());
    let writer = fail_all_disks(&powered, &cluster);
    for disk in disks(&cluster) {
        cluster.cli(1, &["disk", "lost", disk["id"].as_str().expect("an ID"), "--accept-loss", "--yes"]);
    }

    powered.power_on();
    cluster.wait_alarm(1, "data-lost", "no in-sync copy");
    let path = |host| cluster.disk(host).to_str().expect("the path is text");
    for host in [1, 2] {
        cluster.cli(host, &["disk", "add", path(host)]);
    }
    assert!(cluster.refused(3, &["disk", "add", path(3)]).contains("no volume needs"));

    writer.wait_more(300, LIMIT);
    writer.stop().assert_intact(&cluster, &[1, 2, 3]);
}
