//! Tests damage that no copy can repair. It must raise an alarm whose advice works.

use holdfast_tests::cluster::{Cluster, Options, VOLUME};
use holdfast_tests::disk_image::DiskImage;
use holdfast_tests::nbd::{Client, refused_with};
use holdfast_tests::pattern::{BLOCK, assert_version, content};
use holdfast_tests::wait::LIMIT;
use holdfast_tests::{until, wait_for};
use serde_json::Value;

/// NBD error code for "Input/output error".
const EIO: u32 = 5;
/// A block in the first extent, and a block in the fourth.
const DAMAGED: u64 = 7;
const INTACT: u64 = 1000;

/// Writes both blocks, and damages every copy while all daemons are stopped.
fn cluster_with_damage(hosts: usize, damage: impl Fn(&DiskImage)) -> Cluster {
    let mut cluster = Cluster::with(Options::new(hosts));
    let mut client = connect(&cluster);
    // The second write's round of writeback records that the first extent's page is durable.
    for (block, extent) in [(DAMAGED, 0), (INTACT, 3)] {
        client.write(block * BLOCK as u64, &content(block, 1)).expect("a write");
        until("every copy has written the block back", LIMIT, || {
            (1..=hosts).all(|n| !DiskImage::open(cluster.disk(n)).newest_page(extent).is_empty())
        });
    }
    // A third round records that the second write need not be replayed.
    client.write(2 * INTACT * BLOCK as u64, &content(2 * INTACT, 1)).expect("a write");
    until("every copy has finished another round", LIMIT, || {
        (1..=hosts).all(|n| !DiskImage::open(cluster.disk(n)).newest_page(7).is_empty())
    });
    drop(client);
    cluster.kill_all();
    for n in 1..=hosts {
        damage(&DiskImage::open(cluster.disk(n)));
        cluster.spawn(n);
    }
    (1..=hosts).for_each(|n| cluster.wait_responsive(n));
    cluster
}

fn connect(cluster: &Cluster) -> Client {
    Client::connect(cluster.address(1), VOLUME, LIMIT).expect("the export opens")
}

/// Waits for an alarm with this code, and returns its advice.
fn advice_of_alarm(cluster: &Cluster, code: &str) -> String {
    wait_for(&format!("the alarm {code} is raised"), LIMIT, || {
        let alarms = cluster.try_json(1, &["alarm", "ls"])?;
        let alarm: &Value = alarms.as_array()?.iter().find(|alarm| alarm["code"] == code)?;
        alarm["advice"].as_str().map(str::to_owned)
    })
}

#[test]
fn a_segment_whose_copies_all_lost_a_page_waits_until_it_is_salvaged() {
    let cluster = cluster_with_damage(3, |disk| disk.flip_bit_in_page(0));
    let advice = advice_of_alarm(&cluster, "copies-damaged");
    assert!(advice.contains(&format!("`holdfast volume salvage {VOLUME}`")), "{advice}");
    until("the cluster is stalled", LIMIT, || cluster.query_any(&["status"])["health"] == "stalled");
    cluster.wait_diagnosed(1, &["volume demo", "damaged metadata and no usable copy"]);
    cluster.cli(1, &["volume", "salvage", VOLUME, "--yes"]);
    cluster.wait_healthy();
    let mut client = connect(&cluster);
    assert_version(INTACT, &client.read(INTACT * BLOCK as u64, BLOCK).expect("a read"), 1);
    // The block survives if its record is still in the journal.
    let damaged = client.read(DAMAGED * BLOCK as u64, BLOCK).expect("a read");
    assert!(damaged == [0; BLOCK] || damaged == content(DAMAGED, 1));
    cluster.assert_copies_equal();
}

#[test]
fn a_block_that_no_copy_can_read_is_an_alarm_until_it_is_overwritten() {
    let cluster = cluster_with_damage(1, |disk| disk.flip_bit_of(&content(DAMAGED, 1)));
    let mut client = connect(&cluster);
    for _ in 0..20 {
        let error = client.read(DAMAGED * BLOCK as u64, BLOCK).expect_err("the block is damaged");
        assert_eq!(refused_with(&error), Some(EIO));
    }
    let advice = advice_of_alarm(&cluster, "blocks-unreadable");
    cluster.wait_diagnosed(1, &["volume demo has blocks that no copy can read"]);
    assert!(advice.contains(&format!("`holdfast volume check {VOLUME}`")), "{advice}");
    let logged = cluster.replication_events("is readable");
    assert!(logged.len() < 5, "repeats are only counted: {logged:?}");
    client.write(DAMAGED * BLOCK as u64, &content(DAMAGED, 2)).expect("a write");
    until("a check ends the problem", LIMIT, || {
        cluster.try_cli(1, &["volume", "check", VOLUME]).is_ok() && cluster.is_healthy()
    });
}
