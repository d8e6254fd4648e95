//! Tests a simultaneous power failure of all hosts. SIGKILL alone proves little, because the page cache
//! survives it. The power cut tests therefore use a file system that drops and tears unflushed writes.

use holdfast_tests::cluster::{Cluster, VOLUME};
use holdfast_tests::nbd::Client;
use holdfast_tests::powered::FaultyDisks;
use holdfast_tests::preload;
use holdfast_tests::process::Signal;
use holdfast_tests::wait::LIMIT;
use holdfast_tests::writer::{Report, WritePlan, Writer};
use holdfast_tests::{fail_run, wait_for};
use std::ops::RangeInclusive;
use std::time::Duration;

/// First block for sequential bulk writes, beyond the range of the random writes.
const BULK_FROM: u64 = 1 << 16;

/// Runs two writers until `die` kills all hosts. The first writes random blocks. The second writes bulk data
/// that it soon overwrites, partly with single blocks.
fn write_until_all_die(cluster: &mut Cluster, die: impl FnOnce(&mut Cluster)) -> [Report; 2] {
    // Write without pauses, so that many requests are in flight at the crash.
    let plan = WritePlan { pause: Duration::ZERO, ..WritePlan::through_any(cluster, &[1, 2, 3]) };
    let blocks = Writer::start(WritePlan { stride: 13, ..plan.clone() });
    let bulk = Writer::start(WritePlan { first: BULK_FROM, blocks_per_write: 32, ..plan });
    blocks.wait_more(1000, LIMIT);
    bulk.wait_more(300, LIMIT);
    die(cluster);
    let reports = [blocks.stop(), bulk.stop()];
    assert!(reports[0].answered() >= 1000 && reports[1].answered() >= 300);
    reports
}

/// Makes the volume read as zeros again.
fn wipe(cluster: &Cluster) {
    let mut client = Client::connect(cluster.address(1), VOLUME, LIMIT).expect("the export opens");
    let size = client.size();
    (0..size >> 28).for_each(|i| client.trim(i << 28, 1 << 28).expect("trim works"));
}

/// Cuts the power during writes, once for each seed in `cuts`. Returns evidence of a lost acknowledged write,
/// if any: a wrong block or a rejected disk. Panics on any other failure.
///
/// `backend` names the daemon's I/O backend. If `lies` is true, a preloaded library makes the daemon's flushes
/// ineffective.
fn lost_by_power_cuts(backend: &str, cuts: RangeInclusive<u64>, lies: bool) -> Option<String> {
    let powered = FaultyDisks::new();
    let mut options = powered.options();
    options.environment = vec![("HOLDFAST_IO".to_owned(), backend.to_owned())];
    options.environment.extend(lies.then(|| preload::build_library("flush", powered.folder())));
    let mut cluster = Cluster::with(options);

    for seed in cuts {
        // `write_until_all_die` stops the writers before power is restored. If they kept running, they would
        // overwrite lost blocks and hide the loss.
        let reports = write_until_all_die(&mut cluster, |cluster| {
            // Freeze the daemons before the disks lose power. Otherwise they would see I/O errors and report
            // their disks as failed, which cannot happen in a real power cut.
            powered.cut_power(seed, || (1..=3).for_each(|n| cluster.signal(n, Signal::Stop)));
            cluster.kill_all();
        });

        powered.power_on();
        (1..=3).for_each(|n| cluster.spawn(n));
        (1..=3).for_each(|n| cluster.wait_responsive(n));
        let refused = wait_for("a healthy cluster, or a disk that is refused", LIMIT, || {
            let refused = cluster.events("disk-refused").first().map(ToString::to_string);
            (refused.is_some() || cluster.is_healthy()).then_some(refused)
        });

        let lost = refused.or_else(|| reports.iter().find_map(|r| r.find_lost(cluster.address(1))));
        if lost.is_some() {
            return lost;
        }

        cluster.assert_copies_equal();
        wipe(&cluster);
    }
    None
}

fn assert_nothing_is_lost(backend: &str, cuts: RangeInclusive<u64>) {
    if let Some(lost) = lost_by_power_cuts(backend, cuts, false) {
        fail_run(lost);
    }
}

#[test]
fn the_power_of_all_hosts_is_cut_and_every_acknowledged_write_is_there() {
    assert_nothing_is_lost("auto", 1..=2);
}

#[test]
fn the_power_is_cut_under_the_thread_pool_and_every_acknowledged_write_is_there() {
    assert_nothing_is_lost("threads", 1..=1);
}

/// Checks that the power cut tests can detect data loss. With the daemons' flushes disabled, the same steps
/// must find a lost write or a rejected disk.
#[test]
fn a_daemon_that_acknowledges_before_the_flush_is_caught_by_the_power_cut() {
    let lost = lost_by_power_cuts("threads", 1..=2, true);
    println!("caught by: {lost:?}");
    assert!(
        lost.is_some(),
        "a daemon that lies about its flushes lost nothing: these tests test no power cut"
    );
}
