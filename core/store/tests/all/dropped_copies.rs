//! Tests for copies that are dropped during a writeback round. Other copies reuse their disk extents, and the
//! round must not overwrite the new data.

use crate::common::*;
use holdfast_store::testing::Rig;
use holdfast_store::{layout, layout::Layout};
use holdfast_types::*;
use std::ops::Range;

/// Number of blocks in a write that is large enough to bypass the journal.
const BULK: u32 = 64;
/// Number of extents that a second copy writes after the first is dropped: enough to reuse all freed disk
/// extents.
const EXTENTS: u64 = 3;
const SEEDS: u64 = 20;

/// Creates a copy with one block in place and a newer version of that block awaiting writeback.
fn dirty_copy(seed: u64) -> (Rig, Layout) {
    let mut rig = Rig::format(48 * MIB, small(), seed);
    rig.call(|s, _, out| s.create_replica(key(0), out));
    put(&mut rig, write(1, 1, 0, 1));
    rig.idle();
    // Reopen the disk to evict the page from the cache.
    rig.reopen();
    put(&mut rig, write(1, 2, 0, 1));
    let layout = layout(rig.disk.size(), &rig.config).expect("the disk has one");
    (rig, layout)
}

/// Starts a writeback round. The disk stalls all requests to the byte range `held`.
fn begin_round(rig: &mut Rig, held: Range<u64>) {
    rig.disk.faults.held = held;
    begin_writeback(rig);
    run_until_blocked(rig);
    assert!(rig.disk.waiting() > 0, "the round waits for the disk");
}

/// Drops the copy of segment 0, then has a copy of segment 1 write to the freed disk extents.
fn drop_and_write_another(rig: &mut Rig) {
    rig.call(|s, now, out| s.drop_replica(now, key(0), out));
    run_until_blocked(rig);
    assert_eq!(rig.dropped, [key(0)], "the copy is gone");
    rig.call(|s, _, out| s.create_replica(key(1), out));
    for lsn in 1..=EXTENTS {
        rig.order(key(1), append(vec![second_copy_write(lsn)]));
        rig.order(key(1), StoreOrder::Commit { lsn: Lsn(lsn) });
    }
    run_until_blocked(rig);
}

/// Returns write `lsn` for the copy of segment 1. Each write covers the start of a different extent.
fn second_copy_write(lsn: u64) -> Record {
    write(1, lsn, front(lsn), BULK)
}

fn front(lsn: u64) -> u32 {
    lsn as u32 * EXTENT_BLOCKS
}

fn assert_reads(rig: &mut Rig) {
    for lsn in 1..=EXTENTS {
        let read = joined(rig.run(key(1), read(front(lsn), BULK)));
        assert!(read == content(front(lsn), BULK, lsn), "another copy's data is whole");
    }
}

fn assert_is_whole(rig: &mut Rig) {
    rig.disk.faults.held = 0..0;
    rig.settle();
    assert_reads(rig);
    rig.idle();
    assert_reads(rig);
    assert_eq!(rig.events, []);
    let usage = rig.store.usage();
    assert_eq!(
        usage.extents_total - usage.extents_free,
        EXTENTS,
        "the places of the copy that is gone are free"
    );
}

#[test]
fn a_write_in_flight_does_not_overwrite_newer_data_of_another_copy() {
    for seed in 1..=SEEDS {
        let (mut rig, layout) = dirty_copy(seed);
        begin_round(&mut rig, layout.extents);
        drop_and_write_another(&mut rig);
        assert_is_whole(&mut rig);
    }
}

#[test]
fn a_round_that_has_not_begun_to_write_leaves_out_a_copy_that_is_gone() {
    for seed in 1..=SEEDS {
        let (mut rig, layout) = dirty_copy(seed);
        begin_round(&mut rig, layout.metadata);
        drop_and_write_another(&mut rig);
        assert_is_whole(&mut rig);
    }
}

/// A copy is dropped while writeback reads data from its shadow extent, and another copy reuses that disk
/// extent. Writeback may then read the other copy's data, and must not report this as damage.
#[test]
fn reuse_of_a_dropped_copys_shadow_is_not_reported_as_damage() {
    for seed in 1..=SEEDS {
        let mut rig = Rig::format(48 * MIB, small(), seed);
        rig.call(|s, _, out| s.create_replica(key(0), out));
        (0..4).for_each(|n| put(&mut rig, write(1, n + 1, n as u32 * BULK, BULK)));
        rig.idle();
        // Exceed the log's memory limit, so that the data of the last record is only on disk.
        (5..=8).for_each(|lsn| drop(rig.run(key(0), append(vec![write(1, lsn, EXTENT_BLOCKS + 1, BULK)]))));
        rig.run(key(0), append(vec![write(1, 9, 0, BULK)]));
        let layout = layout(rig.disk.size(), &rig.config).expect("the disk has one");
        rig.order(key(0), StoreOrder::Commit { lsn: Lsn(9) });
        begin_round(&mut rig, layout.extents.clone());
        let is_read = |o: &DiskOrder| matches!(o.kind, DiskOrderKind::Read { offset, .. } if layout.extents.contains(&offset));
        assert!(rig.disk.orders().iter().any(is_read), "a round reads what lies in its place");
        drop_and_write_another(&mut rig);
        assert_is_whole(&mut rig);
    }
}
