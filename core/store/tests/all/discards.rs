//! A store may forget a tombstone, but a resync must still learn about the discard.

use crate::common::*;
use holdfast_store::testing::{Cut, Rig};
use holdfast_types::*;

/// Writes to an extent and discards it, with the LSNs `2 * extent + 1` and `2 * extent + 2`.
fn write_and_discard(rig: &mut Rig, extent: u32) {
    let lsn = u64::from(2 * extent + 1);
    put(rig, write(1, lsn, extent * EXTENT_BLOCKS, 1));
    rig.idle();
    put(rig, zero(1, lsn + 1, extent * EXTENT_BLOCKS, EXTENT_BLOCKS));
    rig.idle();
}

/// Asserts that a copy that is complete up to `since` would learn that the extent's first block is absent.
fn assert_discard_is_known(rig: &mut Rig, extent: u32, since: u64) {
    let extent = ExtentIndex(extent);
    let since = Lsn(since);
    let StoreOutcome::Changed { extents, maybe_discarded } = rig.run(key(0), StoreOrder::Changed { since })
    else {
        panic!("no list")
    };
    assert!(extents.contains(&extent) || maybe_discarded.contains(&extent));
    let StoreOutcome::Image { blocks, .. } = rig.run(key(0), StoreOrder::ReadImage { extent, since }) else {
        panic!("no image")
    };
    assert_eq!(blocks.len(), EXTENT_BLOCKS as usize);
    assert!(blocks[0].data.is_none() && blocks[0].lsn > since);
}

#[test]
fn tombstones_do_not_use_up_the_pages() {
    let mut rig = rig();
    // These are three times as many extents as there are pages.
    (0..300).for_each(|extent| write_and_discard(&mut rig, extent));
    let usage = rig.store.usage();
    assert_eq!(usage.extents_free, usage.extents_total);
    put(&mut rig, write(1, 601, 5, 1));
    rig.idle();
    rig.restart(Cut::LoseAll);
    assert_eq!(joined(rig.run(key(0), read(5, 1))), content(5, 1, 601));
    assert_discard_is_known(&mut rig, 3, 7);
    assert_discard_is_known(&mut rig, 0, 1);
}

#[test]
fn a_resynced_copy_reports_discards_that_it_never_received() {
    let mut rig = rig();
    rig.run(key(0), StoreOrder::Reset { base: LogPosition::new(Epoch(1), Lsn(50)), sealed: Epoch(1) });
    rig.run(key(0), StoreOrder::Complete { dedup: DedupState::default() });
    rig.restart(Cut::LoseAll);
    assert_discard_is_known(&mut rig, 7, 49);
    // The source had applied this discard before it read the extent's image.
    put(&mut rig, zero(1, 51, 0, EXTENT_BLOCKS));
    assert_discard_is_known(&mut rig, 0, 50);
}

/// Returns a disk whose next round erases pages of tombstones, and their number.
fn before_erasure() -> (Rig, u32) {
    let mut rig = rig();
    let spare = holdfast_store::layout(rig.disk.size(), &rig.config).map(|l| l.pages() - l.extent_count());
    let extents = spare.expect("a layout") / 2 + 2;
    (0..extents).for_each(|extent| write_and_discard(&mut rig, extent));
    assert_eq!(rig.store.usage().pages_used, u64::from(extents), "the next round erases them");
    put(&mut rig, write(1, u64::from(2 * extents + 1), extents * EXTENT_BLOCKS, 1));
    (rig, extents)
}

#[test]
fn a_copy_keeps_its_listed_pages_until_its_drop_is_durable() {
    for is_cut in [true, false] {
        let (mut rig, _) = before_erasure();
        rig.order(key(0), StoreOrder::Complete { dedup: DedupState::default() });
        rig.settle();
        rig.order(key(0), StoreOrder::Seal { epoch: Epoch(2) });
        rig.call(|store, now, out| store.pump(now, out));
        let sealed = rig.disk.step().expect("the batch is written");
        rig.call(|store, now, out| store.checkpoint(now, out));
        rig.settle();
        rig.call(|store, now, out| store.drop_replica(now, key(0), out));
        rig.settle();
        if is_cut {
            rig.restart(Cut::LoseAll);
            assert_eq!(rig.events, []);
        } else {
            rig.call(|store, now, out| store.disk_done(now, sealed, out));
            rig.idle();
            assert_eq!(rig.store.usage().pages_used, 0);
        }
    }
}

#[test]
fn a_power_cut_while_tombstone_pages_are_erased_damages_nothing() {
    let mut erased = false;
    for steps in (0..100).step_by(5) {
        let (mut rig, extents) = before_erasure();
        rig.call(|store, now, out| store.checkpoint(now, out));
        (0..steps).for_each(|_| _ = rig.step());
        rig.restart(Cut::Torn);
        assert_eq!(rig.events, [], "after {steps} steps");
        erased |= rig.store.usage().pages_used < u64::from(extents);
        (0..extents).for_each(|n| _ = rig.run(key(0), StoreOrder::Digest { extent: ExtentIndex(n) }));
        rig.restart(Cut::LoseAll);
        assert_eq!(rig.events, [], "after {steps} steps, a scrub and another start");
    }
    assert!(erased, "no power cut came late enough");
}

/// The resync compares digests to find the blocks that were discarded while the copy was away.
#[test]
fn no_block_appears_after_a_reset_has_completed() {
    let digest = |rig: &mut Rig| rig.run(key(0), StoreOrder::Digest { extent: ExtentIndex(0) });
    for steps in 0..12 {
        let mut rig = rig();
        put(&mut rig, write(1, 1, 0, 1));
        rig.call(|store, now, out| store.checkpoint(now, out));
        (0..steps).for_each(|_| _ = rig.step());
        let base = LogPosition::new(Epoch(1), Lsn(50));
        let reset = rig.order(key(0), StoreOrder::Reset { base, sealed: Epoch(1) });
        while !rig.outcomes.contains_key(&reset) {
            assert!(rig.step(), "the reset completes");
        }
        let first = digest(&mut rig);
        rig.idle();
        assert_eq!(first, digest(&mut rig), "after {steps} steps");
    }
}

#[test]
fn small_discards_do_not_pile_up_in_the_log() {
    let mut rig = rig();
    for first in (1..8000).step_by(200) {
        rig.run(key(0), append((first..first + 200).map(|lsn| zero(1, lsn, 0, 1)).collect()));
        rig.order(key(0), StoreOrder::Commit { lsn: Lsn(first + 199) });
    }
    let state = rig.store.replica_state(key(0)).expect("the copy");
    assert_eq!(state.last.lsn, Lsn(8000));
    assert!(state.trim.lsn > Lsn(7000), "{:?}", state.trim);
}
