//! Every host loses power at once. SIGKILL alone proves little, since the page cache survives it: one test puts
//! the disks on a file system that drops and tears what was not flushed.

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

/// The first block of bulk, behind those that are written here and there.
const BULK_FROM: u64 = 1 << 16;

/// Two writers whose connections all break, as they do when every node dies: one of blocks here and there, and one of bulk that is
/// written over soon, in part by single blocks.
fn write_until_all_die(cluster: &mut Cluster, die: impl FnOnce(&mut Cluster)) -> [Report; 2] {
    // Much is to be under way when they die.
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

#[test]
fn all_nodes_are_killed_at_once_and_every_acknowledged_write_is_there() {
    let mut cluster = Cluster::start(3);
    for round in 0..2 {
        let reports = write_until_all_die(&mut cluster, Cluster::kill_all);
        (1..=3).for_each(|n| cluster.spawn(n));
        (1..=3).for_each(|n| cluster.wait_responsive(n));
        cluster.wait_healthy();
        reports.iter().for_each(|r| r.verify(cluster.address(1 + round)));
        cluster.assert_copies_equal();
        // The next round starts on blocks whose versions it knows: none.
        wipe(&cluster);
    }
}

/// Makes the volume read as zeros again.
fn wipe(cluster: &Cluster) {
    let mut client = Client::connect(cluster.address(1), VOLUME, LIMIT).expect("the export opens");
    let size = client.size();
    (0..size >> 28).for_each(|i| client.trim(i << 28, 1 << 28).expect("trim works"));
}

/// Power cuts under writers, each drawn from its number. What shows that an acknowledged write is lost, if anything does: a block that does not hold
/// it, or a disk that its node refuses. Whatever else goes wrong fails the test.
fn lost_by_power_cuts(backend: &str, cuts: RangeInclusive<u64>, lies: bool) -> Option<String> {
    let powered = FaultyDisks::new();
    let mut options = powered.options();
    options.environment = vec![("HOLDFAST_IO".to_owned(), backend.to_owned())];
    options.environment.extend(lies.then(|| preload::build_library("flush", powered.folder())));
    let mut cluster = Cluster::with(options);
    for seed in cuts {
        // The writers end before there is power again: they would write over what is lost.
        let reports = write_until_all_die(&mut cluster, |cluster| {
            // A host without power sees no error of its disk: whoever sees one tells the others that the disk has failed.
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
fn the_power_of_all_nodes_is_cut_and_every_acknowledged_write_is_there() {
    assert_nothing_is_lost("auto", 1..=2);
}

#[test]
fn the_power_is_cut_under_the_thread_pool_and_every_acknowledged_write_is_there() {
    assert_nothing_is_lost("threads", 1..=1);
}

/// The same steps as in the test before, which is thus its control.
#[test]
fn a_daemon_that_acknowledges_before_the_flush_is_caught_by_the_power_cut() {
    let lost = lost_by_power_cuts("threads", 1..=2, true);
    println!("caught by: {lost:?}");
    assert!(
        lost.is_some(),
        "a daemon that lies about its flushes lost nothing: these tests test no power cut"
    );
}
