//! Tests for space reservations: how they are made, consumed, released and refused.

use crate::common::*;
use holdfast_checksum::block_checksum;
use holdfast_store::StoreConfig;
use holdfast_store::testing::{Cut, Rig};
use holdfast_types::*;

const RESERVED: StoreOutcome = StoreOutcome::SpaceReserved { spare: 0, credit: 0 };
const FULL: StoreOutcome = StoreOutcome::Refused(StoreRefusal::Full);
const LATER: StoreOutcome = StoreOutcome::Refused(StoreRefusal::Later);

fn reserve(extent: u32, after: u64) -> StoreOrder {
    StoreOrder::ReserveSpace { wanted: WantedSpace::Extent(ExtentIndex(extent)), after: Lsn(after) }
}

/// Fills all but `left` extents of the disk and returns the last LSN.
fn fill(rig: &mut Rig, left: u32) -> u64 {
    let count = rig.store.usage().extents_total as u32 - left;
    for extent in 0..count {
        put(rig, write(1, u64::from(extent) + 1, extent * EXTENT_BLOCKS, 1));
    }
    rig.idle();
    u64::from(count)
}

#[test]
fn reserved_space_is_available_only_to_its_record() {
    let mut rig = rig();
    rig.call(|s, _, out| s.create_replica(key(1), out));
    let lsn = fill(&mut rig, 1);
    assert_eq!(rig.store.usage().extents_for_new_data, 1);
    assert_eq!(rig.run(key(0), reserve(100, lsn)), RESERVED);
    assert_eq!(rig.store.usage().extents_for_new_data, 0);
    // A repeated request reuses the reservation.
    assert_eq!(rig.run(key(0), reserve(100, lsn)), RESERVED);
    assert_eq!(rig.run(key(1), reserve(0, 0)), FULL);
    assert_eq!(rig.run(key(1), append(vec![write(1, 1, 0, 1)])), FULL);
    put(&mut rig, write(1, lsn + 1, 100 * EXTENT_BLOCKS, 1));
    rig.idle();
    assert_eq!(rig.store.usage().extents_free, 0);
    // An allocated extent needs no additional space.
    assert_eq!(rig.run(key(0), reserve(100, lsn + 1)), RESERVED);
    assert_eq!(rig.run(key(0), reserve(101, lsn + 1)), FULL);
}

#[test]
fn an_unused_reservation_is_released() {
    let mut rig = rig();
    rig.call(|s, _, out| s.create_replica(key(1), out));
    let lsn = fill(&mut rig, 1);
    assert_eq!(rig.run(key(0), reserve(100, lsn)), RESERVED);
    rig.now += Duration::from_secs(9);
    assert_eq!(rig.run(key(1), reserve(0, 0)), FULL);
    rig.now += Duration::from_secs(2);
    assert_eq!(rig.run(key(1), reserve(0, 0)), RESERVED);
    // Dropping a copy releases its reservations.
    rig.call(|s, now, out| s.drop_replica(now, key(1), out));
    rig.settle();
    assert_eq!(rig.store.usage().extents_for_new_data, 1);
}

#[test]
fn an_older_record_does_not_use_the_reservation_of_a_newer_one() {
    let mut rig = rig();
    rig.call(|s, _, out| s.create_replica(key(1), out));
    let lsn = fill(&mut rig, 1);
    // Simulate a lagging copy: the reservation for a write arrives before an older write and a discard of the
    // same extent. These two records must not use up the reservation.
    assert_eq!(rig.run(key(0), reserve(100, lsn + 2)), RESERVED);
    put(&mut rig, write(1, lsn + 1, 100 * EXTENT_BLOCKS, 1));
    put(&mut rig, zero(1, lsn + 2, 100 * EXTENT_BLOCKS, EXTENT_BLOCKS));
    rig.idle();
    assert_eq!(rig.run(key(1), append(vec![write(1, 1, 0, 1)])), FULL);
    put(&mut rig, write(1, lsn + 3, 100 * EXTENT_BLOCKS, 1));
    rig.idle();
    assert_eq!(rig.store.usage().extents_free, 0);
}

#[test]
fn an_emptied_extent_is_freed_when_its_reservation_ends() {
    let mut rig = rig();
    let lsn = fill(&mut rig, 0);
    assert_eq!(rig.run(key(0), reserve(0, lsn)), RESERVED);
    put(&mut rig, zero(1, lsn + 1, 0, EXTENT_BLOCKS));
    rig.idle();
    assert_eq!(rig.run(key(0), reserve(100, lsn + 1)), FULL);
    rig.now += Duration::from_secs(11);
    rig.settle();
    rig.idle();
    assert_eq!(rig.store.usage().extents_free, 1);
}

#[test]
fn a_request_for_space_that_is_about_to_be_freed_is_deferred() {
    let mut rig = rig();
    let lsn = fill(&mut rig, 0);
    assert_eq!(rig.run(key(0), reserve(100, lsn)), FULL);
    // Append a discard without committing it. Its space will be free soon, so the refusal must change from
    // `Full` to `Later`.
    rig.run(key(0), append(vec![zero(1, lsn + 1, 0, EXTENT_BLOCKS)]));
    assert_eq!(rig.run(key(0), reserve(100, lsn + 1)), LATER);
    rig.order(key(0), StoreOrder::Commit { lsn: Lsn(lsn + 1) });
    assert_eq!(rig.run(key(0), reserve(100, lsn + 1)), LATER);
    // The refusal itself starts writeback, so the space must become free without any timer firing.
    rig.settle();
    assert_eq!(rig.run(key(0), reserve(100, lsn + 1)), RESERVED);
}

#[test]
fn a_copy_is_reported_as_dropped_only_once_that_is_durable() {
    let mut rig = rig();
    put(&mut rig, write(1, 1, 0, 1));
    let drop_it = |rig: &mut Rig| rig.call(|s, now, out| s.drop_replica(now, key(0), out));
    drop_it(&mut rig);
    drop_it(&mut rig);
    assert_eq!(rig.dropped, [], "it is not on the disk yet");
    rig.restart(Cut::LoseAll);
    assert_eq!(rig.store.segments(), [key(0)]);
    assert_eq!(rig.dropped, []);
    drop_it(&mut rig);
    rig.settle();
    assert_eq!(rig.dropped, [key(0)]);
    rig.restart(Cut::LoseAll);
    assert_eq!(rig.store.segments(), []);
    // Dropping the copy again must report `Dropped` again, for a caller that missed the first notification.
    drop_it(&mut rig);
    assert_eq!(rig.dropped, [key(0), key(0)]);
}

#[test]
fn a_log_reset_during_writeback_takes_no_space_from_other_copies() {
    let mut rig = rig();
    for lsn in 1..=4 {
        put(&mut rig, write(1, lsn, (lsn as u32 - 1) * EXTENT_BLOCKS, 1));
    }
    rig.now = rig.store.next_timer().expect("there is something to write back");
    rig.call(|s, now, out| s.timer(now, out));

    // Reset the log after the writeback round has started, but before it has allocated its four extents.
    // Another copy then claims all free space, which it gets only when no crash can bring the records back.
    let base = LogPosition::new(Epoch(1), Lsn(4));
    rig.order(key(0), StoreOrder::Reset { base, sealed: Epoch(2) });

    rig.call(|s, _, out| s.create_replica(key(1), out));
    let all = rig.store.usage().extents_free as u32;
    let records: Vec<Record> = (0..all).map(|n| write(1, u64::from(n) + 1, n * EXTENT_BLOCKS, 1)).collect();
    let early = rig.order(key(1), append(records.clone()));
    assert_eq!(rig.outcomes.remove(&early), Some(LATER));

    // The refusal was temporary. Once the space is free, the other copy gets all of it.
    while rig.store.usage().extents_for_new_data < all.into() {
        assert!(rig.step());
    }
    assert!(matches!(rig.run(key(1), append(records)), StoreOutcome::Appended { .. }));
    rig.order(key(1), StoreOrder::Commit { lsn: Lsn(u64::from(all)) });
    rig.idle();

    assert_eq!(rig.events, [], "the disk serves on");
    for n in 0..all {
        let block = n * EXTENT_BLOCKS;
        assert_eq!(joined(rig.run(key(1), read(block, 1))), content(block, 1, u64::from(n) + 1));
    }
}

/// Returns a block with data, as another copy sends it during a resync.
fn image_block(block: u32, lsn: u64) -> ImageBlock {
    let data = content(block, 1, lsn);
    ImageBlock { block: BlockIndex(block), lsn: Lsn(lsn), checksum: block_checksum(&data), data: Some(data) }
}

/// Copy 0 writes to the disk's last free extent and discards it again. Copy 1 then takes that space. The write stays in
/// the log, but must not entitle copy 0 to an extent after a restart.
#[test]
fn a_write_that_was_applied_and_discarded_claims_nothing_after_a_restart() {
    let mut rig = rig();
    rig.call(|s, _, out| s.create_replica(key(1), out));
    let lsn = fill(&mut rig, 1);
    let block = 100 * EXTENT_BLOCKS;
    put(&mut rig, write(1, lsn + 1, block, 1));
    rig.idle();
    put(&mut rig, zero(1, lsn + 2, block, EXTENT_BLOCKS));
    rig.idle();

    // Another copy reuses the freed disk extent.
    assert!(matches!(rig.run(key(1), append(vec![write(1, 1, 0, 1)])), StoreOutcome::Appended { .. }));
    rig.order(key(1), StoreOrder::Commit { lsn: Lsn(1) });
    rig.idle();

    // The disk is full, so a reservation, a write and a resync image for the discarded extent are all refused.
    let image = StoreOrder::InstallImage { blocks: vec![image_block(block, lsn + 1)] };
    for wants in [reserve(100, lsn + 2), append(vec![write(1, lsn + 3, block, 1)]), image] {
        rig.restart(Cut::LoseAll);
        assert_eq!(rig.run(key(0), wants.clone()), FULL, "{wants:?}");
        assert_eq!(joined(rig.run(key(0), read(0, 1))), content(0, 1, 1));
    }

    // After copy 0 has freed another extent, it can write to the discarded extent again, without harm to copy 1.
    put(&mut rig, zero(1, lsn + 3, 0, EXTENT_BLOCKS));
    put(&mut rig, write(1, lsn + 4, EXTENT_BLOCKS, 1));
    rig.idle();
    put(&mut rig, write(1, lsn + 5, block, 1));
    rig.idle();

    rig.restart(Cut::LoseAll);
    assert_eq!(joined(rig.run(key(0), read(block, 1))), content(block, 1, lsn + 5));
    assert_eq!(joined(rig.run(key(1), read(0, 1))), content(0, 1, 1));
}

#[test]
fn a_request_for_promised_space_that_was_discarded_early_is_deferred() {
    let mut rig = rig();
    let lsn = fill(&mut rig, 1);
    put(&mut rig, write(1, lsn + 1, 100 * EXTENT_BLOCKS, 1));
    put(&mut rig, zero(1, lsn + 2, 100 * EXTENT_BLOCKS, EXTENT_BLOCKS));
    assert_eq!(rig.run(key(0), reserve(101, lsn + 2)), LATER);
    assert_eq!(rig.run(key(0), reserve(101, lsn + 2)), RESERVED);
}

#[test]
fn an_incomplete_copy_whose_discards_hold_all_pages_continues() {
    let mut rig = rig();
    let base = LogPosition::new(Epoch(1), Lsn(1));
    rig.run(key(0), StoreOrder::Reset { base, sealed: Epoch(1) });

    let all = rig.store.usage().extents_total as u32;
    let mut lsn = 1;
    for first in (0..8).map(|n| n * all) {
        for extent in first..first + all {
            lsn += 1;
            put(&mut rig, write(1, lsn, extent * EXTENT_BLOCKS, 1));
        }
        rig.idle();
        for extent in first..first + all {
            lsn += 1;
            put(&mut rig, zero(1, lsn, extent * EXTENT_BLOCKS, EXTENT_BLOCKS));
        }
        rig.idle();
    }

    let blocks = vec![image_block(9 * all * EXTENT_BLOCKS, 1)];
    let order = rig.order(key(0), StoreOrder::InstallImage { blocks });
    rig.idle();

    assert_eq!(rig.outcomes.get(&order), Some(&StoreOutcome::Installed));
    assert_eq!(rig.store.usage().dirty_bytes, 0);
}

#[test]
fn empty_copies_agree_even_if_only_one_saw_the_discard() {
    let mut rig = rig();
    rig.call(|s, _, out| s.create_replica(key(1), out));
    // Discard a never-written block on a complete copy (segment 0) and on a learner (segment 1). Only the
    // learner records a tombstone, but their digests must still agree.
    let base = LogPosition::new(Epoch(1), Lsn(1));
    rig.run(key(1), StoreOrder::Reset { base, sealed: Epoch(1) });
    put(&mut rig, record(1, 1, RecordBody::Start));
    put(&mut rig, zero(1, 2, 0, 1));
    rig.run(key(1), append(vec![zero(1, 2, 0, 1)]));
    rig.order(key(1), StoreOrder::Commit { lsn: Lsn(2) });
    rig.idle();
    let digest = |rig: &mut Rig, n| match rig.run(key(n), StoreOrder::Digest { extent: ExtentIndex(0) }) {
        StoreOutcome::Digest { blocks, .. } => blocks.first().copied(),
        other => panic!("no digest: {other:?}"),
    };
    let nothing = BlockDigest { block: BlockIndex(0), lsn: Lsn(0), content: BlockContent::Absent };
    assert_eq!(digest(&mut rig, 0), None);
    let noted = digest(&mut rig, 1).expect("the discard is noted");
    assert!(noted != nothing && noted.agrees(&nothing), "{noted:?}");
    let data = BlockDigest { content: BlockContent::Good(1), ..noted };
    assert!(!data.agrees(&noted) && !data.agrees(&BlockDigest { lsn: Lsn(1), ..data }));
}

#[test]
fn a_writer_that_outruns_the_disk_does_not_fill_the_memory() {
    // Each record writes 16 blocks, and the records cycle through 16 extents. Of the 384 records, the last 256 survive.
    let block = |lsn: u64| (lsn as u32 * 16) % (16 * EXTENT_BLOCKS);
    // Test commits that arrive before (`early`) and after this copy has journalled the records. An early
    // commit happens when other copies form the quorum.
    for early in [true, false] {
        let mut rig = rig();
        let mut highest = 0;
        for round in 0..48 {
            // Append half a MiB at a time. This takes one journal write but eight in-place writes, so
            // writeback falls behind.
            let records = (1..=8).map(|n| round * 8 + n).map(|n| write(1, n, block(n), 16)).collect();
            let appended = rig.order(key(0), append(records));
            if early {
                rig.order(key(0), StoreOrder::Commit { lsn: Lsn(round * 8 + 8) });
            }
            while !rig.outcomes.contains_key(&appended) {
                assert!(rig.step(), "{:?}", rig.store.usage());
            }
            rig.order(key(0), StoreOrder::Commit { lsn: Lsn(round * 8 + 8) });
            highest = highest.max(rig.store.usage().dirty_bytes);
        }

        let limit = rig.config.log_memory_bytes as u64;
        assert!(highest > limit / 2 && highest <= limit, "{highest} bytes of content in memory");

        // Data evicted from memory must be readable from the journal, after writeback and after a power cut.
        for step in 0..3 {
            for lsn in 129..=384 {
                assert_eq!(joined(rig.run(key(0), read(block(lsn), 16))), content(block(lsn), 16, lsn));
            }
            if step == 0 { rig.idle() } else { rig.restart(Cut::LoseAll) }
        }
    }
}

#[test]
fn busy_extents_do_not_starve_the_writeback_of_others() {
    let config = StoreConfig { journal_bytes: Some(64 * MIB), direct_from_blocks: u32::MAX, ..small() };
    let mut rig = Rig::format(128 * MIB, config, 1);
    rig.call(|s, _, out| s.create_replica(key(0), out));
    // Keep rewriting thirty extents, which is more than one writeback round can take. Each of them must still
    // be written back soon.
    for round in 0.. {
        let write = |lsn| write(1, lsn, lsn as u32 % 30 * EXTENT_BLOCKS, EXTENT_BLOCKS);
        let lsn = 1 + round * 4;
        let appended = rig.order(key(0), append((lsn..lsn + 4).map(write).collect()));
        while !rig.outcomes.contains_key(&appended) {
            assert!(rig.step(), "{:?}", rig.store.usage());
        }
        rig.order(key(0), StoreOrder::Commit { lsn: Lsn(lsn + 3) });
        let usage = rig.store.usage();
        if usage.extents_total - usage.extents_free == 30 {
            break;
        }
        assert!(round < 20, "it waits: {usage:?}");
    }
}

#[test]
fn each_batch_frees_the_space_of_the_copies_that_it_drops() {
    let mut rig = rig();
    for n in 0..3 {
        rig.call(|store, _, out| store.create_replica(key(n), out));
        rig.run(key(n), append(vec![write(1, 1, 0, 1)]));
        rig.order(key(n), StoreOrder::Commit { lsn: Lsn(1) });
    }
    rig.idle();
    // The first drop starts a batch, and the others share the next one.
    rig.call(|store, now, out| (0..3).for_each(|n| store.drop_replica(now, key(n), out)));
    for left in [3, 2, 0] {
        assert_eq!((rig.store.usage().pages_used, rig.dropped.len() as u64), (left, 3 - left));
        rig.step();
    }
}

/// Simulates a disk that drops two page writes: the one that makes a shadow its extent's location, and the next one.
/// Records then take all the space that they can get, and the power fails. Checks that all records are written back
/// afterwards.
fn replay_after_a_dropped_page(mut rig: Rig) {
    let first = fill(&mut rig, 28) + 1;
    let start = 500 * EXTENT_BLOCKS;
    let second = first + 2;
    let before = rig.disk.clone();
    put(&mut rig, write(1, first, start, 64));
    rig.idle();
    put(&mut rig, boundary(first + 1, 1));
    put(&mut rig, write(1, second, start + 100, 1));

    // Replay writes these extents first, because their numbers are lower.
    let free = rig.store.usage().extents_free as u32;
    let records = |count: u32| {
        (0..count).map(|n| write(1, second + 1 + u64::from(n), (400 + n) * EXTENT_BLOCKS, 1)).collect()
    };
    let fits =
        |count: &u32| matches!(rig.run(key(0), append(records(*count))), StoreOutcome::Appended { .. });
    let last = second + u64::from((1..=free).rev().find(fits).expect("some records fit"));

    page_blocks(&rig).into_iter().for_each(|block| rig.disk.overwrite(block, before.peek(block)));
    rig.restart(Cut::LoseAll);
    rig.order(key(0), StoreOrder::Commit { lsn: Lsn(last) });
    rig.idle();

    assert!(rig.store.is_settled());
    assert_eq!(rig.store.check_space(), Ok(()));
    assert_eq!(joined(rig.run(key(0), read(start, 64))), content(start, 64, first));
    assert_eq!(joined(rig.run(key(0), read(start + 100, 1))), content(start + 100, 1, second));
}

#[test]
fn a_full_disk_has_the_space_to_repeat_a_dropped_page_write() {
    // This size gives a margin of two extents, one for each dropped write.
    let mut rig = Rig::format(600 * MIB, small(), 1);
    rig.call(|s, _, out| s.create_replica(key(0), out));
    replay_after_a_dropped_page(rig);
}

#[test]
fn a_full_disk_without_a_reserve_repeats_a_dropped_page_write_in_its_shadow() {
    let mut rig = rig();
    rig.unchecked();
    replay_after_a_dropped_page(rig);
}
