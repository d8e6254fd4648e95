//! Tests the resync of a replica that was down. It must receive only the data that it missed, during live
//! writes, and end up identical to the others.

use holdfast_tests::cluster::{Cluster, VOLUME};
use holdfast_tests::disk_image::DiskImage;
use holdfast_tests::nbd::Client;
use holdfast_tests::pattern::{BLOCK, content, run};
use holdfast_tests::wait::{LIMIT, assert_in_time};
use holdfast_tests::writer::{WritePlan, Writer};
use holdfast_tests::{succeed, until};
use std::time::Duration;

/// Bytes written while one replica is down. This exceeds the journal size, so the resync must copy data from
/// extents instead of replaying journal records.
const MISSED: u64 = 128 << 20;
/// fio option for the amount of data written before a replica goes down. It is twice `MISSED`, so a resync
/// that copies everything exceeds `MAX_COPIED`.
const FILLED: &str = "--size=256M";
/// Maximum bytes that a resync may copy. The margin covers live writes and blocks that share an extent with
/// missed ones.
const MAX_COPIED: u64 = MISSED + (48 << 20);
/// Number of blocks to write so that the journal of a 1 GiB disk wraps around. They are written from block
/// `FAR` on, away from the blocks under test.
const ROUND_BLOCKS: u64 = (160 << 20) / BLOCK as u64;
const FAR: u64 = (256 << 20) / BLOCK as u64;
const RESYNC: Duration = Duration::from_secs(300);

/// Returns the bytes copied by all resyncs so far, parsed from events such as "done: 7 images, 4096 bytes,
/// 0.1 s".
fn copied(cluster: &Cluster) -> u64 {
    let bytes =
        |what: &String| what.split(", ").find_map(|part| part.strip_suffix(" bytes")?.parse::<u64>().ok());
    cluster.replication_events(" done: ").iter().filter_map(bytes).sum()
}

/// Fills a quarter of the volume and runs `write` while one replica is down. Returns the bytes that its
/// resync copied.
fn resync_after_missing(cluster: &mut Cluster, write: impl Fn(&str)) -> u64 {
    let owner = cluster.owner(0);
    let away = owner % 3 + 1;
    let uri = format!("--uri={}", cluster.nbd(owner));
    let fill = ["--name=fill", "--ioengine=nbd", "--rw=write", "--bs=1M", "--iodepth=4", FILLED];
    succeed("fio", &[&fill[..], &[uri.as_str()]].concat());
    cluster.wait_healthy();

    cluster.kill(away);
    write(&uri);
    let before = copied(cluster);
    cluster.start_host(away);

    // Keep writing until the resync reports completion.
    let mut plan = WritePlan::through(cluster, owner);
    plan.first = (512 << 20) / BLOCK as u64;
    let writer = Writer::start(plan);
    until("the resync is done", RESYNC, || copied(cluster) > before);
    cluster.wait_healthy_for(RESYNC);

    writer.wait_more(100, LIMIT);
    let report = writer.stop();
    report.assert_intact(cluster, &[1, 2, 3]);
    cluster.assert_copies_equal();

    let bytes = copied(cluster).saturating_sub(before);
    // A busy host can interrupt a resync. The next one continues it, and reports only its own bytes.
    holdfast_tests::wait::assert_in_time(
        bytes >= MISSED,
        format!("one resync copies all, but it copied {bytes} bytes"),
    );
    bytes
}

#[test]
fn a_replica_that_missed_random_blocks_gets_only_the_changed_extents() {
    let mut cluster = Cluster::start(3);
    let bytes = resync_after_missing(&mut cluster, |uri| {
        let job = [
            "--name=missed",
            "--ioengine=nbd",
            "--rw=randwrite",
            "--bs=4k",
            "--iodepth=32",
            "--buffer_pattern=0x5a",
            FILLED,
            "--io_size=128M",
        ];
        succeed("fio", &[&job[..], &[uri]].concat());
    });
    println!("missed {MISSED} bytes, random 4 KiB: {bytes} bytes were copied");
    assert!(bytes <= MAX_COPIED, "{bytes} bytes were copied for {MISSED} missed");
}

#[test]
fn a_replica_whose_log_overlaps_the_owners_gets_records_and_no_image() {
    let mut cluster = Cluster::start(3);
    let owner = cluster.owner(0);
    let away = owner % 3 + 1;
    let named = format!("resync of the copy on host-{away}");

    // First case: a short outage. The copy stays in the in-sync set and receives the records that it missed,
    // so no resync may be logged.
    let writer = Writer::start(WritePlan::through(&cluster, owner));
    writer.wait_more(500, LIMIT);
    cluster.kill(away);
    writer.wait_more(200, LIMIT);
    cluster.start_host(away);
    cluster.wait_healthy();
    writer.stop().assert_intact(&cluster, &[1, 2, 3]);
    assert_in_time(cluster.replication_events(&named).is_empty(), "the outage was too short for a resync");

    // Second case: an outage long enough for the copy to leave the in-sync set. The owner's journal still has
    // the missed records, so the resync must copy no extents.
    cluster.kill(away);
    write_blocks(&cluster, owner, FAR..FAR + 64, 1);
    until("it left the set", LIMIT, || {
        !cluster.replication_events(&format!("copy on host-{away} leaves the set")).is_empty()
    });

    let mut plan = WritePlan::through(&cluster, owner);
    plan.first = FAR + 64;
    let writer = Writer::start(plan);
    writer.wait_more(100, LIMIT);
    cluster.start_host(away);
    until("the resync is done", LIMIT, || cluster.replication_events(&named).len() >= 2);
    cluster.wait_healthy();
    writer.wait_more(100, LIMIT);
    writer.stop().assert_intact(&cluster, &[1, 2, 3]);

    let said = cluster.replication_events(&named);
    println!("{}", said.join("; "));
    // A resync logs one event at its start and one at its end. Both must show that no extent was copied.
    let (begun, done): (Vec<&String>, Vec<&String>) = said.iter().partition(|s| !s.contains(" done: "));
    assert!(begun.iter().all(|s| s.starts_with(&format!("{named}: 0 extents newer than "))), "{said:?}");
    assert!(done.iter().all(|s| s.starts_with(&format!("{named} done: 0 images, 0 bytes, "))), "{said:?}");
    cluster.assert_copies_equal();
}

#[test]
fn a_check_compares_all_copies_while_writes_continue() {
    let cluster = Cluster::start(3);
    let writer = Writer::start(WritePlan::through(&cluster, 1));
    writer.wait_more(1000, LIMIT);
    for _ in 0..3 {
        cluster.assert_copies_equal();
    }
    writer.wait_more(100, LIMIT);
    writer.stop().assert_intact(&cluster, &[1]);
}

#[test]
fn a_check_finds_a_block_with_a_wrong_checksum_on_one_disk() {
    let mut cluster = Cluster::start(3);
    let host = 2;
    let block = 11;
    write_blocks(&cluster, host, 0..32, 1);
    cluster.stop_host(host);
    DiskImage::open(cluster.disk(host)).flip_bit_of(&content(block, 1));
    cluster.start_host(host);
    cluster.wait_healthy();
    let found = finding_on(&cluster, host);
    assert_eq!(found["offset"], block * BLOCK as u64, "{found:#}");
    cluster.assert_copies_equal();
}

/// A page is the metadata of an extent on disk. The test puts an earlier state of the data and the pages back on one disk,
/// as if that disk had lost writes. The host must notice it, and serve the block's newer version again.
#[test]
fn an_older_page_whose_checksum_matches_is_noticed_and_repaired() {
    let mut cluster = Cluster::start(3);
    let host = 3;
    let block = 5;

    // The old image must have a page for each extent. Otherwise the start would notice that one is missing.
    let mut client = cluster.open(1, VOLUME);
    for block in (FAR..FAR + ROUND_BLOCKS).step_by(256) {
        client.write(block * BLOCK as u64, &content(block, 1)).expect("the write ends well");
    }
    drop(client);

    write_blocks(&cluster, host, 0..32, 1);
    cluster.stop_host(host);
    let before = DiskImage::open(cluster.disk(host)).snapshot();
    cluster.start_host(host);
    cluster.wait_healthy();

    write_blocks(&cluster, host, block..block + 1, 2);
    // Write enough to wrap the journal around, so that it no longer holds version 2 of the block. Otherwise
    // journal replay would repair the stale block that the test plants below.
    let mut client = Client::connect(cluster.address(1), VOLUME, LIMIT).expect("the export opens");
    for block in (FAR..FAR + ROUND_BLOCKS).step_by(256) {
        client.write(block * BLOCK as u64, &run(block, 256, 1)).expect("the write ends well");
    }
    drop(client);
    write_blocks(&cluster, host, FAR..FAR + 1, 2);
    cluster.stop_host(host);

    // Restore the extent's old data and metadata. All checksums are valid, but the content is stale.
    DiskImage::open(cluster.disk(host)).restore_data_area(&before);
    cluster.start_host(host);
    cluster.wait_healthy();

    assert_eq!(cluster.full_check()["findings"], serde_json::json!([]));
    cluster.wait_event("store", "is damaged or outdated (extent 0", "");
    cluster.wait_healthy();
    cluster.make_owner(host);
    cluster.assert_content(host, VOLUME, &[(block..block + 1, 2)]);
}

/// Runs a full check and returns the first finding for `host`.
fn finding_on(cluster: &Cluster, host: usize) -> serde_json::Value {
    let report = cluster.full_check();
    let found = report["findings"].as_array().expect("a list").iter().find(|f| f["host"] == host);
    found.unwrap_or_else(|| panic!("nothing was found on host {host}: {report:#}")).clone()
}

/// Writes blocks and waits until the host has written the last one back from its journal.
fn write_blocks(cluster: &Cluster, host: usize, blocks: std::ops::Range<u64>, version: u64) {
    let mut client = Client::connect(cluster.address(1), VOLUME, LIMIT).expect("the export opens");
    for block in blocks.clone() {
        client.write(block * BLOCK as u64, &content(block, version)).expect("the write ends well");
    }
    let last = content(blocks.end - 1, version);
    until("the disk holds what was written", LIMIT, || DiskImage::open(cluster.disk(host)).holds(&last));
}

#[test]
fn a_check_waits_for_a_returning_copy_and_names_an_absent_one() {
    let mut cluster = Cluster::start(3);
    let mut client = Client::connect(cluster.address(1), VOLUME, LIMIT).expect("the export opens");
    (0..16).for_each(|b| client.write(b * BLOCK as u64, &content(b, 1)).expect("a write"));

    let away = cluster.owner(0) % 3 + 1;
    let asked = away % 3 + 1;
    cluster.kill(away);
    cluster.wait_down(asked, away);

    let skipped = cluster.check()["skipped"].clone();
    let named = format!("host-{away} ");
    let said =
        skipped.as_array().expect("a list").iter().map(|s| s.as_str().unwrap_or("")).collect::<Vec<_>>();
    // On a busy machine, the owner has dropped the unreachable copy by now.
    let was_dropped = said == [format!("a copy on host-{away} is not in sync")];
    let is_unreachable = matches!(said[..], [one] if one.starts_with(&named) && one.ends_with("start its daemon and check again"));
    assert!(was_dropped || is_unreachable, "{said:?}");

    cluster.spawn(away);
    until("it is up again", LIMIT, || {
        cluster.json(asked, &["host", "show", &away.to_string()])["state"] == "up"
    });

    // Run the check at once, when the restarted host may not yet have opened its disk or reconnected to the
    // owner. The check must wait for that host's copy and not skip it.
    let report = cluster.check();
    assert_eq!(report["findings"], serde_json::json!([]), "{report:#}");
    assert_in_time(report["skipped"] == serde_json::json!([]), format!("{report:#}"));
}
