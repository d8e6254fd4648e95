//! Seeded runs in which an operator takes, reads, clones and deletes snapshots. See `seeds.rs` for how to
//! reproduce a failing seed.

use crate::common::{assert_happened, run, run_until, seeds};
use holdfast_sim::FaultKind::{self, *};
use holdfast_sim::Options;
use std::ops::Range;

fn run_with(all: Range<u64>, base: &Options, others: &[[FaultKind; 2]]) {
    let mut read = 0;
    let mut clones = 0;
    for (seed, [a, b]) in seeds(all).zip(others.iter().cycle()) {
        let faults = [Snapshots, *a, *b].into();
        let summary = run(&Options { seed, faults, steps: 600, discards: true, ..base.clone() });
        read += summary.snapshots_read;
        clones += summary.clones;
    }
    assert_happened("a snapshot was read", read, 300);
    assert_happened("a clone was written", clones, 30);
}

#[test]
fn snapshots_show_one_instant_while_hosts_fail() {
    let others =
        [[Crash, Partition], [Pause, Control], [Vms, Crash], [Move, Stop], [Hang, Abort], [Vms, Control]];
    run_with(11_000..11_090, &Options::default(), &others);
}

#[test]
fn snapshots_survive_resyncs_and_moves() {
    let others = [[Away, Crash], [Gone, Crash], [Evacuate, Away], [Fail, Partition]];
    run_with(11_100..11_160, &Options { hosts: 5, ..Options::default() }, &others);
}

#[test]
fn snapshots_survive_damaged_blocks() {
    run_with(11_200..11_245, &Options::default(), &[[BitFlip, Crash], [Unreadable, Away], [Blackout, Pause]]);
}

#[test]
fn snapshots_keep_their_content_if_all_blocks_have_one_checksum() {
    let others = [[Slow, Crash], [Away, Crash], [Hang, Slow], [Evacuate, Away], [BitFlip, Slow]];
    run_with(11_411..11_486, &Options { one_checksum: true, ..Options::default() }, &others);
}

#[test]
fn snapshots_survive_full_disks() {
    run_with(
        11_300..11_330,
        &Options { wide: true, ..Options::default() },
        &[[Crash, Away], [NoSpace, Crash]],
    );
}

/// Runs seeds with rollbacks, and returns the number of writes that were refused for lack of space.
fn roll_back(all: Range<u64>, base: &Options, others: &[FaultKind]) -> u64 {
    let options = |seed: u64| {
        let faults = [Snapshots, Rollbacks, Crash, others[(seed - all.start) as usize % others.len()]].into();
        Options { seed, faults, steps: 600, discards: true, ..base.clone() }
    };
    let runs =
        run_until(all.clone(), options, |run| run.rollbacks > 0 && (run.refused > 0 || !base.nearly_full));
    assert_happened("a rollback succeeded", runs.iter().map(|run| run.rollbacks).sum(), 20);
    runs.iter().map(|run| run.refused).sum()
}

#[test]
fn a_rollback_restores_the_snapshot_while_clients_write_and_hosts_fail() {
    roll_back(11_506..11_566, &Options::default(), &[Partition, Control, Move, Pause]);
}

#[test]
fn nearly_full_disks_settle_after_trims_rollbacks_and_restarts() {
    let base = Options { wide: true, nearly_full: true, ..Options::default() };
    let refused = roll_back(11_604..11_649, &base, &[Stop, Partition, Volumes]);
    assert_happened("a full disk refused a write", refused, 1000);
}
