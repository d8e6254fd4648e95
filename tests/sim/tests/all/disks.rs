//! Seeded runs with multiple disks per host, disks added during the run, and unreadable blocks. See
//! `seeds.rs` for how to reproduce a failing seed.

use crate::common::{assert_happened, run_until, seeds};
use holdfast_sim::run::Summary;
use holdfast_sim::{FaultKind, Options};

fn run(options: &Options, faults: &[FaultKind]) -> Summary {
    crate::common::run(&Options { faults: faults.iter().copied().collect(), ..options.clone() })
}

#[test]
fn hosts_of_several_disks_keep_all_invariants_under_random_faults() {
    use FaultKind::{Control, Crash, Hang, Move, Partition, Pause, Slow, Stop, Volumes};
    for seed in seeds(10_000..10_020) {
        let options = Options { seed, disks: 2, steps: 500, discards: true, ..Options::default() };
        run(&options, &[Crash, Partition, Pause, Control, Move, Stop, Volumes]);
    }
    for seed in seeds(10_020..10_030) {
        run(&Options { seed, disks: 3, ..Options::default() }, &[Crash, Hang, Slow, Stop]);
    }
}

/// The copies of the lost disk move to another disk of the same host, while the daemon keeps using its
/// remaining disks.
#[test]
fn one_disk_of_several_is_lost_or_fails_and_its_host_continues() {
    use FaultKind::{Crash, Fail, Gone, Partition, Pause};
    let mut replaced = 0;
    let mut failed = 0;
    for seed in seeds(10_100..10_118) {
        let options = Options { seed, disks: 2, steps: 800, ..Options::default() };
        replaced += run(&options, &[Gone, Crash, Partition, Pause]).replaced;
        failed += run(&options, &[Fail, Crash, Partition, Pause]).said_lost;
    }
    assert_happened("a copy was placed anew", replaced, 15);
    assert_happened("a disk failed", failed, 12);
}

#[test]
fn a_disk_is_added_where_others_are_full() {
    use FaultKind::{Add, Crash, Partition, Stop};
    let mut added = 0;
    for seed in seeds(10_201..10_216) {
        let options = Options { seed, small_disks: true, steps: 600, discards: true, ..Options::default() };
        added += run(&options, &[Add, Crash, Partition, Stop]).added;
    }
    assert_happened("a disk was added", added, 12);
}

/// Damage to blocks in extents, in the journal and in metadata pages must lose no data. Either the block is
/// repaired from other copies, or the whole disk is wiped and rebuilt.
#[test]
fn blocks_that_cannot_be_read_lose_nothing() {
    use FaultKind::{BitFlip, Crash, Hang, Pause, Slow, Unreadable};
    let mut damaged = 0;
    for seed in seeds(10_300..10_330) {
        let options = Options { seed, disks: 2, ..Options::default() };
        damaged += run(&options, &[Unreadable, BitFlip, Crash, Pause]).damaged;
    }
    for seed in [920_307, 920_318] {
        // With these seeds, an unreadable journal block has to be written back after a restart.
        let options = Options { seed, steps: 600, ..Options::default() };
        damaged += run(&options, &[Unreadable, Slow, Hang, Crash]).damaged;
    }
    assert_happened("a block was damaged", damaged, 61);
}

/// Copies move to another disk of their host, or to another host if each host has one disk. The operator's
/// volumes have one to three copies.
#[test]
fn disks_are_evacuated_under_random_faults() {
    use FaultKind::{Control, Crash, Evacuate, Fail, Hang, Partition, Pause, Stop, Volumes};
    let others = [[Fail, Crash], [Volumes, Crash], [Partition, Control], [Hang, Stop], [Pause, Volumes]];
    for (hosts, disks) in [(3, 2), (5, 1)] {
        let mut moved = 0;
        for (seed, [a, b]) in seeds(10_405..10_460).zip(others.into_iter().cycle()) {
            let options = Options { seed, hosts, disks, steps: 500, discards: true, ..Options::default() };
            moved += run(&options, &[Evacuate, a, b]).evacuated;
        }
        assert_happened("a copy was moved", moved, 30);
    }
}

/// The pool begins uneven, because there are more disks than copies.
#[test]
fn disks_are_balanced_under_random_faults() {
    use FaultKind::{Balance, Control, Crash, Evacuate, Fail, Hang, Partition, Pause, Slow, Stop, Volumes};
    let others = [
        [Fail, Crash],
        [Volumes, Crash],
        [Partition, Control],
        [Hang, Stop],
        [Pause, Evacuate],
        [Slow, Volumes],
    ];
    for (hosts, disks) in [(3, 3), (5, 2)] {
        let mut moved = 0;
        for (seed, [a, b]) in seeds(10_500..10_548).zip(others.into_iter().cycle()) {
            let options = Options { seed, hosts, disks, steps: 500, discards: true, ..Options::default() };
            moved += run(&options, &[Balance, a, b]).balanced;
        }
        assert_happened("a copy was moved", moved, 30);
    }
}

/// Without the journal's ledger, a disk stalls permanently in a quarter of these seeds.
#[test]
fn copies_are_deleted_moved_and_resynced_behind_a_full_journal() {
    let mut deleted = 0;
    for seed in seeds(1..50) {
        let more = [FaultKind::Crash, FaultKind::Evacuate, FaultKind::Away];
        let faults = [&[FaultKind::Flood], &more[..(seed as usize - 1) % 4]].concat();
        deleted += run(
            &Options { seed, steps: 150, disks: 1 + (faults.len() / 3) as u16, ..Options::default() },
            &faults,
        )
        .deleted_in_flood;
    }
    assert_happened("a volume was deleted in a flood", deleted, 25);
}

#[test]
fn a_dropped_write_of_a_page_never_reads_as_old_data() {
    let faults = [FaultKind::DroppedWrite, FaultKind::Crash, FaultKind::Stop];
    let damaged = seeds(300..375).map(|seed| run(&Options { seed, ..Options::default() }, &faults).damaged);
    assert_happened("a write was dropped", damaged.sum(), 50);
}

#[test]
fn the_number_of_copies_changes_under_faults_and_snapshots() {
    let faults = [FaultKind::Copies, FaultKind::Crash, FaultKind::Partition, FaultKind::Snapshots];
    let options = |seed| Options { seed, hosts: 5, faults: faults.into(), ..Options::default() };
    let changes = run_until(400..475, options, |it| it.copies_set > 0).into_iter().map(|it| it.copies_set);
    assert_happened("the number of copies changed", changes.sum(), 75);
}
