//! Tests disks that are corrupt, truncated, full, or from another cluster.

use holdfast_tests::cluster::{Cluster, Options, VOLUME};
use holdfast_tests::disk_image::DiskImage;
use holdfast_tests::initiator::{Initiator, Protocol};
use holdfast_tests::nbd::{Client, refused_with};
use holdfast_tests::pattern::{BLOCK, assert_version, content, run};
use holdfast_tests::powered::FaultyDisks;
use holdfast_tests::wait::{LIMIT, assert_in_time, holds_within};
use holdfast_tests::{succeed, until, wait_for};
use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

/// NBD error code for "No space left on device".
const ENOSPC: u32 = 28;

/// Asserts that the first 64 blocks are readable and contain version 1.
fn assert_blocks_intact(client: &mut Client) {
    for b in 0..64 {
        let read = client.read(b * BLOCK as u64, BLOCK).expect("a read");
        assert_version(b, &read, 1);
    }
}

/// Returns the events that report a repaired block. Normally a read triggers the repair. If the copy left the
/// in-sync set while it was down, the resync repairs the block instead.
fn repair_events(cluster: &Cluster) -> Vec<String> {
    [" repaired from ", "copied again"].iter().flat_map(|words| cluster.replication_events(words)).collect()
}

#[test]
fn a_read_heals_and_reports_a_flipped_bit_on_the_owners_disk() {
    let mut cluster = Cluster::start(3);
    let block = 17;
    let mut client = Client::connect(cluster.address(1), VOLUME, LIMIT).expect("the export opens");
    (0..64).for_each(|b| client.write(b * BLOCK as u64, &content(b, 1)).expect("a write"));
    let host = cluster.owner(0);
    drop(client);
    let last = content(63, 1);
    until("the owner's disk holds what was written", LIMIT, || {
        DiskImage::open(cluster.disk(host)).holds(&last)
    });

    cluster.stop_host(host);
    DiskImage::open(cluster.disk(host)).flip_bit_of(&content(block, 1));
    cluster.start_host(host);
    cluster.wait_healthy();

    // Make the host the owner again, so that the read hits its damaged block. Only the owner serves reads
    // from its disk, and the host lost ownership when it stopped.
    cluster.make_owner(host);
    let mut client = Client::connect(cluster.address(host), VOLUME, LIMIT).expect("the export opens");
    let read = client.read(block * BLOCK as u64, BLOCK).expect("a read");
    assert_version(block, &read, 1);
    until("the block is mended, and that is reported", LIMIT, || !repair_events(&cluster).is_empty());
    println!("{}", repair_events(&cluster).join("; "));
    assert_in_time(cluster.owner(0) == host, "ownership moved, so the read may have used another disk");

    cluster.assert_copies_equal();
    cluster.stop_host(host);
    let healed = DiskImage::open(cluster.disk(host)).holds(&content(block, 1));
    assert!(healed, "the disk still holds the flipped bit");
}

#[test]
fn a_flipped_bit_that_nobody_reads_is_found_by_the_scrub_healed_and_reported() {
    let mut options = Options::new(3);
    options.environment = vec![("HOLDFAST_SCRUB_EVERY".to_owned(), "4".to_owned())];
    let mut cluster = Cluster::with(options);

    let block = 17;
    let owner = cluster.owner(0);
    let mut client = Client::connect(cluster.address(owner), VOLUME, LIMIT).expect("the export opens");
    (0..64).for_each(|b| client.write(b * BLOCK as u64, &content(b, 1)).expect("a write"));
    drop(client);

    // Pick a non-owner, whose disk never serves client reads.
    let host = owner % 3 + 1;
    let last = content(63, 1);
    until("the copy's disk holds what was written", LIMIT, || {
        DiskImage::open(cluster.disk(host)).holds(&last)
    });

    cluster.stop_host(host);
    DiskImage::open(cluster.disk(host)).flip_bit_of(&content(block, 1));
    cluster.start_host(host);

    cluster.wait_event("scrub-errors", &format!("host-{host}"), "");
    let found = cluster.events("scrub-errors");
    let what = found[0]["message"].to_string();
    println!("{what}");
    assert!(
        what.contains("volume demo, segment 0: 1 bad block") && what.contains("wrong checksum; 1 repaired")
    );
    assert_eq!(found[0]["level"], "warning");

    cluster.wait_diagnosed(owner, &["reported a fault", "block", &format!("on host-{host}")]);
    let metrics: Vec<f64> = (1..=3).map(|n| cluster.metric(n, "holdfast_scrub_findings_total")).collect();
    assert!(metrics.iter().sum::<f64>() >= 1.0, "{metrics:?}");

    cluster.wait_healthy();
    cluster.assert_copies_equal();
    cluster.stop_host(host);
    let healed = DiskImage::open(cluster.disk(host)).holds(&content(block, 1));
    assert!(healed, "the disk still holds the flipped bit");
}

#[test]
fn a_bit_that_flipped_in_the_journal_costs_a_block_and_not_the_disk() {
    check_journal_damage(&mut Cluster::start(3), |disk, _, block| {
        DiskImage::open(disk).flip_bit_in_journal(block);
    });
}

#[test]
fn a_sector_of_the_journal_that_cannot_be_read_costs_a_block_and_not_the_disk() {
    let powered = FaultyDisks::new();
    let mut cluster = Cluster::with(powered.options());
    let host = check_journal_damage(&mut cluster, |disk, host, block| {
        let place = DiskImage::open(&powered.backing(host, disk)).offset_in_journal(block);
        powered.lose_sector(host, disk, place);
        let read = File::open(disk).and_then(|file| file.read_exact_at(&mut [0; BLOCK], place));
        assert_eq!(read.expect_err("the sector is lost").raw_os_error(), Some(5));
    });
    let opened = cluster.events("disk-opened");
    let told: Vec<_> =
        opened.iter().filter(|e| e["message"].to_string().contains("could not be read")).collect();
    println!("host {host}: {told:?}");
    assert!(matches!(told[..], [e] if e["level"] == "warning"), "{opened:?}");
}

/// Damages a block that exists only in a host's journal while the daemon is down, and checks the repair.
/// Returns the host.
fn check_journal_damage(cluster: &mut Cluster, damage: impl FnOnce(&Path, usize, &[u8])) -> usize {
    let block = 17;
    let host = cluster.owner(0);
    let mut client = Client::connect(cluster.address(host), VOLUME, LIMIT).expect("the export opens");
    (0..64).for_each(|b| client.write(b * BLOCK as u64, &content(b, 1)).expect("a write"));
    drop(client);

    // Kill the daemon at once, while the block exists only in the journal. The journal records of the later
    // writes show that the block's write is committed.
    cluster.kill(host);
    damage(cluster.disk(host), host, &content(block, 1));
    cluster.start_host(host);
    cluster.wait_healthy();

    until("writeback finds the damage in the journal", LIMIT, || !cluster.events("store").is_empty());
    let found: Vec<String> = cluster.events("store").iter().map(|e| e["message"].to_string()).collect();
    assert!(
        matches!(&found[..], [e] if e.contains("block 17 of segment") && e.contains("damaged in the journal")),
        "{found:?}"
    );

    cluster.make_owner(host);
    let mut client = Client::connect(cluster.address(host), VOLUME, LIMIT).expect("the export opens");
    assert_blocks_intact(&mut client);
    assert_in_time(cluster.owner(0) == host, "ownership moved, so the reads may have used another disk");
    until("the block is mended, and that is reported", LIMIT, || !repair_events(cluster).is_empty());
    println!("{}; {}", found.join("; "), repair_events(cluster).join("; "));
    cluster.assert_copies_equal();
    host
}

/// Timeout for damage to be reported after a read hits it.
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);

/// Damages the disk of a running host, and retries until a client read detects the damage.
fn damage_until_detected(cluster: &mut Cluster, host: usize, damage: impl Fn(&Path, usize)) {
    loop {
        cluster.wait_healthy();
        damage(cluster.disk(host), host);
        cluster.make_owner(host);
        let mut client = Client::connect(cluster.address(host), VOLUME, LIMIT).expect("the export opens");
        assert_blocks_intact(&mut client);
        if holds_within(REPORT_TIMEOUT, || !cluster.events("store").is_empty()) {
            return;
        }
        // The damage went unnoticed, so restart the host and try again. Calling `damage` a second time flips
        // the bit back. On a busy host, the copy may have needed a resync, which cached the metadata page
        // before it was damaged.
        cluster.stop_host(host);
        damage(cluster.disk(host), host);
        cluster.start_host(host);
    }
}

/// Damages the first extent's metadata page on the owner's disk while the page is not cached. Checks that
/// reads through that host succeed, and that the damage is reported and repaired. If `running` is true, the
/// damage happens after the daemon has opened the disk. Otherwise it follows a crash, after which a start reads all
/// pages.
fn check_page_damage(mut cluster: Cluster, running: bool, damage: impl Fn(&Path, usize)) -> Cluster {
    let host = cluster.owner(0);
    let mut client = Client::connect(cluster.address(host), VOLUME, LIMIT).expect("the export opens");
    (0..64).for_each(|b| client.write(b * BLOCK as u64, &content(b, 1)).expect("a write"));
    until("the blocks are written back", LIMIT, || {
        DiskImage::open(cluster.disk(host)).holds(&content(63, 1))
    });

    // Write to another extent to trigger a second round of writeback. Only then does the journal record that
    // the metadata pages of the first round are durable.
    client.write(1000 * BLOCK as u64, &content(1000, 1)).expect("a write");
    let other_extent = 3;
    until("the other extent has a metadata page", LIMIT, || {
        !DiskImage::open(cluster.disk(host)).newest_page(other_extent).is_empty()
    });
    drop(client);

    if running {
        cluster.stop_host(host);
        cluster.start_host(host);
        damage_until_detected(&mut cluster, host, &damage);
    } else {
        cluster.kill(host);
        damage(cluster.disk(host), host);
        cluster.start_host(host);
    }

    let mut client = Client::connect(cluster.address(host), VOLUME, LIMIT).expect("the export opens");
    assert_blocks_intact(&mut client);

    until("the damage is reported", LIMIT, || !cluster.events("store").is_empty());
    let found: Vec<String> = cluster.events("store").iter().map(|e| e["message"].to_string()).collect();
    assert!(matches!(&found[..], [e] if e.contains("metadata page") && e.contains("extent 0")), "{found:?}");
    let dropped = cluster.replication_events("it lost part of its data");
    cluster.wait_healthy();
    println!("{}; {}", found.join("; "), dropped.join("; "));
    cluster.assert_copies_equal();

    // After the repair, the host must serve reads from its own disk without reporting further damage.
    cluster.make_owner(host);
    assert_blocks_intact(&mut client);
    assert_in_time(cluster.owner(0) == host, "ownership moved, so the reads may have used another disk");
    assert!(cluster.events("store").len() == found.len(), "damage was reported again after the repair");
    cluster
}

fn flip_bit_in_page(disk: &Path, _: usize) {
    DiskImage::open(disk).flip_bit_in_page(0);
}

#[test]
fn a_page_that_has_left_no_trace_is_repaired() {
    let cluster = Cluster::start(3);
    // The snapshot's first version writes a state entry, after which replay no longer rebuilds the page.
    cluster.fill(VOLUME, 0..64, 2);
    cluster.cli(1, &["volume", "snapshot", "create", VOLUME, "before"]);
    check_page_damage(cluster, false, |disk, _| DiskImage::open(disk).destroy_page(0));
}

#[test]
fn a_page_that_was_damaged_while_its_host_was_down_is_repaired() {
    check_page_damage(Cluster::start(3), false, flip_bit_in_page);
}

#[test]
fn an_unreadable_page_at_startup_costs_a_copy_and_not_the_disk() {
    let powered = FaultyDisks::new();
    let cluster = check_page_damage(Cluster::with(powered.options()), false, |disk, host| {
        let newest = DiskImage::open(&powered.backing(host, disk)).newest_page(0);
        powered.lose_sector(host, disk, newest[0]);
    });
    let told: Vec<_> = cluster.events("disk-opened");
    let told: Vec<_> =
        told.iter().filter(|e| e["message"].to_string().contains("could not be read")).collect();
    assert!(matches!(told[..], [e] if e["level"] == "warning"), "{told:?}");
}

#[test]
fn a_page_that_is_damaged_in_service_is_repaired_without_client_errors() {
    check_page_damage(Cluster::start(3), true, flip_bit_in_page)
        .wait_diagnosed(1, &["a fault of disk", "metadata page"]);
}

/// Starts a host with a damaged disk and returns the log line that rejects the disk.
fn start_and_read_log(cluster: &mut Cluster, host: usize) -> String {
    cluster.spawn(host);
    let log = cluster.folder().join(format!("host{host}.log"));
    wait_for("the daemon says what is wrong with its disk", LIMIT, || {
        let text = std::fs::read_to_string(&log).ok()?;
        text.lines().rfind(|l| l.contains("a disk is not used")).map(str::to_owned)
    })
}

/// Applies `damage` to a stopped host and starts it again. Checks that the host refuses its disk with an explanation that
/// contains all `words`, and that the cluster goes on.
fn check_disk_refused(damage: impl Fn(&mut Cluster, usize), words: &[&str]) {
    let mut cluster = Cluster::start(3);
    let host = 3;
    let mut client = Client::connect(cluster.address(1), VOLUME, LIMIT).expect("the export opens");
    client.write(0, &content(0, 1)).expect("a write");

    cluster.stop_host(host);
    damage(&mut cluster, host);
    let said = start_and_read_log(&mut cluster, host);
    cluster.wait_responsive(host);
    println!("{said}");

    // The log line and `status` must name the refused disk. The log line and the `disk-refused` event must
    // contain `words`, which give the cause and a remedy.
    let disk = cluster.json(host, &["disk", "ls"]);
    let disk = disk.as_array().and_then(|all| all.iter().find(|d| d["host"] == host)).expect("it has a disk");
    let id = disk["id"].as_str().expect("an id is text");
    assert!(said.contains(&format!("disk={}", &id[..8])), "the disk {id} is not named: {said}");

    let event = wait_for("the event", LIMIT, || cluster.events("disk-refused").pop());
    let event = event["reason"].as_str().unwrap_or("");
    for word in words {
        assert!(said.contains(word), "'{word}' is not in the log: {said}");
        assert!(event.contains(word), "'{word}' is not in the event: {event}");
    }

    let path = cluster.disk(host).display().to_string();
    let line = format!("disk {path} of host-{host} is missing or cannot be used");
    until("status names the disk", LIMIT, || cluster.cli(1, &["status"]).contains(&line));
    cluster.wait_diagnosed(1, &[&line, words[0]]);

    // The other hosts keep serving I/O.
    client.write(0, &content(0, 2)).expect("a write meanwhile");
    assert_version(0, &client.read(0, BLOCK).expect("a read meanwhile"), 2);
}

#[test]
fn a_truncated_disk_is_refused_by_name() {
    check_disk_refused(
        |c, n| DiskImage::open(c.disk(n)).truncate(512 << 20),
        &["its superblock says", "restore its size and restart the daemon"],
    );
}

#[test]
fn a_disk_with_two_bad_superblocks_is_refused_by_name() {
    check_disk_refused(
        |c, n| DiskImage::open(c.disk(n)).write(0, &[0xa5; 16 * BLOCK]),
        &["holds other data or is damaged", "if it is gone, run `holdfast disk lost"],
    );
}

#[test]
fn a_disk_of_another_cluster_is_refused_by_name() {
    let other = {
        let mut other = Cluster::start(1);
        other.stop_host(1);
        let kept = holdfast_tests::process::target_dir().join("clusters/other-disk");
        std::fs::copy(other.disk(1), &kept).expect("the disk can be copied");
        kept
    };
    check_disk_refused(
        |c, n| {
            std::fs::copy(&other, c.disk(n)).expect("the disk can be copied");
        },
        &["of cluster", "connect the disk"],
    );
    std::fs::remove_file(&other).expect("the copy is ours");
}

#[test]
fn a_full_disk_loses_nothing_and_continues_after_space_is_given_back() {
    let mut options = Options::new(1);
    options.volume = "2G".to_owned();
    let cluster = Cluster::with(options);
    let mut client = Client::connect(cluster.address(1), VOLUME, LIMIT).expect("the export opens");
    let written = fill(&mut client);
    assert!(written > 256 << 20, "a disk of 1 GiB was full after {written} bytes");

    let iscsi = Initiator::connect(Protocol::Iscsi, cluster.address(1), LIMIT);
    let refused =
        iscsi.and_then(|mut initiator| initiator.write(written, &mebibyte(written))).expect_err("it is full");
    // Expect the SCSI sense key DATA PROTECT (7) with the additional sense code SPACE ALLOCATION FAILED WRITE
    // PROTECT (0x2707).
    let said = refused.to_string();
    assert!(said.contains("(7)") && said.contains("(0x2707)"), "{said}");

    // Both `disk ls --json` and the text of `status` must report that the disk is full.
    let state = || cluster.json(1, &["disk", "ls"])[0]["state"].as_str().map(str::to_owned);
    until("`disk ls` says that it is full", LIMIT, || state().as_deref() == Some("full"));
    until("status says so", LIMIT, || {
        cluster.cli(1, &["status"]).contains("is full: writes of new data fail")
    });
    assert_eq!(cluster.events("disk-full").len(), 1);
    cluster.wait_diagnosed(1, &["of host-1 is full"]);

    let freed: u32 = 128 << 20;
    // Acknowledged data stays readable on a full disk, and freed space is reused.
    verify(&cluster, freed.into()..written);

    client.trim(0, freed).expect("a discard needs no space");
    until("writes go on", LIMIT, || try_write(&mut client, written, &content(written / BLOCK as u64, 1)));
    assert_version(0, &client.read(0, BLOCK).expect("a read"), 0);
    verify(&cluster, freed.into()..written);
    until("`disk ls` says that it has room", LIMIT, || state().as_deref() == Some("ok"));
}

/// Returns the 1 MiB test pattern (256 blocks) for a byte offset.
fn mebibyte(offset: u64) -> Vec<u8> {
    run(offset / BLOCK as u64, 256, 1)
}

/// Writes `data`. Returns false on `ENOSPC` and panics on any other error.
fn try_write(client: &mut Client, offset: u64, data: &[u8]) -> bool {
    match client.write(offset, data) {
        Ok(()) => true,
        Err(error) if refused_with(&error) == Some(ENOSPC) => false,
        Err(error) => panic!("a write at {offset} ended with: {error}"),
    }
}

/// Writes until the disk is full. Returns the number of bytes acknowledged.
fn fill(client: &mut Client) -> u64 {
    let mut written = 0;
    while try_write(client, written, &mebibyte(written)) {
        written += 256 * BLOCK as u64;
        assert!(written < 2 << 30, "a disk of 1 GiB took 2 GiB");
    }
    println!("full after {} MiB", written >> 20);
    written
}

#[test]
fn three_full_disks_lose_nothing_when_all_hosts_are_killed() {
    let mut options = Options::new(3);
    options.volume = "2G".to_owned();
    let mut cluster = Cluster::with(options);
    let mut client = Client::connect(cluster.address(1), VOLUME, LIMIT).expect("the export opens");
    let written = fill(&mut client);

    // Overwrites still succeed. Write a new version of every 100th block.
    for block in (0..written / BLOCK as u64).step_by(100) {
        client.write(block * BLOCK as u64, &content(block, 2)).expect("an overwrite needs no room");
    }
    drop(client);

    cluster.kill_all();
    (1..=3).for_each(|n| cluster.spawn(n));
    (1..=3).for_each(|n| cluster.wait_responsive(n));
    cluster.wait_healthy();

    let mut client = Client::connect(cluster.address(2), VOLUME, LIMIT).expect("the export opens");
    for block in (0..written / BLOCK as u64).step_by(50) {
        let read = client.read(block * BLOCK as u64, BLOCK).expect("a read");
        assert_version(block, &read, if block % 100 == 0 { 2 } else { 1 });
    }

    client.trim(0, 64 << 20).expect("a discard needs no room");
    let data = content(written / BLOCK as u64, 1);
    until("writes go on", LIMIT, || try_write(&mut client, written, &data));

    // Grow the disks one at a time while the volume stays available.
    for n in 1..=3 {
        cluster.kill(n);
        succeed("fallocate", &["-l", "2G", &cluster.disk(n).to_string_lossy()]);
        cluster.start_host(n);
        let grown = |event: &serde_json::Value| {
            event["host"] == n && event["message"].as_str().is_some_and(|what| what.contains("has grown"))
        };
        until("the host says that its disk has grown", LIMIT, || {
            cluster.events("disk-opened").iter().any(grown)
        });
        cluster.wait_healthy();
    }

    let mut client = Client::connect(cluster.address(1), VOLUME, LIMIT).expect("the export opens");
    let more = written + (128 << 20);
    for offset in (written..more).step_by(1 << 20) {
        let data = mebibyte(offset);
        until("there is room", LIMIT, || try_write(&mut client, offset, &data));
    }
    verify(&cluster, written..more);
    cluster.assert_copies_equal();
}

/// Verifies a sample of the blocks in a byte range, which must be written and not discarded.
fn verify(cluster: &Cluster, bytes: Range<u64>) {
    let mut client = Client::connect(cluster.address(1), VOLUME, LIMIT).expect("the export opens");
    for block in (bytes.start / BLOCK as u64..bytes.end / BLOCK as u64).step_by(97) {
        assert_version(block, &client.read(block * BLOCK as u64, BLOCK).expect("a read"), 1);
    }
}
