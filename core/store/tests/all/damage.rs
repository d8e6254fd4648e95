//! Tests for flipped bits and unreadable blocks. The store must detect, report and repair the damage, and
//! never return it as data.

use crate::common::*;
use holdfast_store::format::superblock::SUPERBLOCK_OFFSETS;
use holdfast_store::testing::{Cut, Rig};
use holdfast_store::{DiskActivity, OpenError, StoreEvent};
use holdfast_types::*;

/// Returns the disk offset of block `n` of the only extent.
fn place(rig: &Rig, n: u64) -> u64 {
    let layout = holdfast_store::layout(rig.disk.size(), &small()).expect("it was formatted");
    layout.extents.start + n * BLOCK_BYTES as u64
}

#[test]
fn a_flipped_bit_is_found_reported_and_healed() {
    let mut rig = rig();

    // Record 1 writes blocks 0 to 7, and is written back.
    put(&mut rig, write(1, 1, 0, 8));
    rig.idle();

    // Flip an arbitrary bit of block 3. A read and a digest must both report this block.
    let at = place(&rig, 3);
    rig.disk.flip_bit(at + 77, 2);

    let bad = StoreOutcome::BadBlocks { blocks: vec![BlockIndex(3)] };
    assert_eq!(rig.run(key(0), read(0, 8)), bad);

    let StoreOutcome::Digest { blocks, .. } = rig.run(key(0), StoreOrder::Digest { extent: ExtentIndex(0) })
    else {
        panic!("no digest")
    };
    assert_eq!(blocks.len(), 8);
    assert!(
        matches!(blocks[3].content, BlockContent::Bad(_))
            && matches!(blocks[2].content, BlockContent::Good(_))
    );

    // A replacement is taken only if it has the damaged block's LSN.
    let data = content(3, 1, 1);
    let checksum = holdfast_checksum::block_checksum(&data);
    let block = ImageBlock { block: BlockIndex(3), lsn: Lsn(1), checksum, data: Some(data) };
    let wrong_lsn = ImageBlock { lsn: Lsn(7), ..block.clone() };
    assert_eq!(
        rig.run(key(0), StoreOrder::Heal { block: wrong_lsn }),
        StoreOutcome::Healed { replaced: false }
    );
    assert_eq!(rig.run(key(0), StoreOrder::Heal { block }), StoreOutcome::Healed { replaced: true });

    rig.restart(Cut::LoseAll);
    assert_eq!(joined(rig.run(key(0), read(0, 8))), content(0, 8, 1));
}

/// Record 1 writes blocks 0 to 3, and record 2 writes block 300. The journal's data for block 2 is then damaged or
/// unreadable. Only that block is bad, also after a restart, until a heal replaces it.
#[test]
fn journal_damage_costs_a_block_and_not_the_disk() {
    for unreadable in [false, true] {
        let mut rig = rig();
        put(&mut rig, write(1, 1, 0, 4));
        put(&mut rig, write(1, 2, 300, 1));
        // After a restart, data that was not written back exists only in the journal.
        rig.restart(Cut::LoseAll);
        rig.order(key(0), StoreOrder::Commit { lsn: Lsn(2) });

        let places = places_of(&rig, &content(2, 1, 1));
        let [in_journal] = places[..] else { panic!("in the journal and nowhere else: {places:?}") };
        if unreadable {
            rig.disk.faults.reads.insert(in_journal);
        } else {
            rig.disk.flip_bit(in_journal * BLOCK_BYTES as u64 + 9, 3);
        }

        rig.idle();
        assert_eq!(rig.events, [StoreEvent::DamagedContent { segment: key(0), block: BlockIndex(2) }]);

        let data = content(2, 1, 1);
        for restarted in [false, true] {
            assert_eq!(rig.run(key(0), read(0, 4)), StoreOutcome::BadBlocks { blocks: vec![BlockIndex(2)] });
            assert_eq!(joined(rig.run(key(0), read(300, 1))), content(300, 1, 2));
            if !restarted {
                rig.restart(Cut::LoseAll);
                rig.idle();
            }
        }

        let block = ImageBlock {
            block: BlockIndex(2),
            lsn: Lsn(1),
            checksum: holdfast_checksum::block_checksum(&data),
            data: Some(data),
        };
        assert_eq!(rig.run(key(0), StoreOrder::Heal { block }), StoreOutcome::Healed { replaced: true });
        assert_eq!(joined(rig.run(key(0), read(0, 4))), content(0, 4, 1));
    }
}

/// Many read errors in the journal must fail the disk instead of being written back as damaged blocks. The
/// device may be faulty while its medium is intact, so the journal is worth keeping.
#[test]
fn many_unreadable_journal_blocks_fail_the_disk() {
    let mut rig = rig();
    (1..=20).for_each(|lsn| put(&mut rig, write(1, lsn, lsn as u32, 1)));
    rig.restart(Cut::LoseAll);
    let places: Vec<u64> = (1..=20).flat_map(|n| places_of(&rig, &content(n as u32, 1, n))).collect();
    assert_eq!(places.len(), 20);
    rig.disk.faults.reads.extend(&places);
    rig.order(key(0), StoreOrder::Commit { lsn: Lsn(20) });
    rig.idle();
    let failed =
        |e: &StoreEvent| matches!(e, StoreEvent::DiskFailed { activity: DiskActivity::ReadBack, .. });
    assert!(rig.events.iter().any(failed), "{:?}", rig.events);
    // No data is lost once the device can be read again.
    rig.disk.faults.reads.clear();
    rig.restart(Cut::LoseAll);
    rig.order(key(0), StoreOrder::Commit { lsn: Lsn(20) });
    for n in 1..=20 {
        assert_eq!(joined(rig.run(key(0), read(n as u32, 1))), content(n as u32, 1, n));
    }
}

/// Returns the disk blocks of both slots of the only page in use, newer slot first.
fn slots(rig: &Rig) -> [u64; 2] {
    let sequence = |n: &u64| u64::from_le_bytes(rig.disk.peek(*n)[24..32].try_into().expect("eight bytes"));
    let mut slots = page_blocks(rig);
    slots.sort_by_key(|n| std::cmp::Reverse(sequence(n)));
    slots.try_into().expect("one page was written")
}

/// Flips a bit at byte `at` of a page slot, in the block table or the header.
fn damage(rig: &mut Rig, slot: u64, at: u64) {
    rig.disk.flip_bit(slot * BLOCK_BYTES as u64 + at, 4);
}

/// Acts as the owner: resyncs the blocks that record `rounds` wrote, and marks the copy as complete.
fn resync_first_extent(rig: &mut Rig, rounds: u64) {
    let base = LogPosition::new(Epoch(1), Lsn(rounds + 1));
    let reset = StoreOrder::Reset { base, sealed: Epoch(1) };
    assert_eq!(rig.run(key(0), reset), StoreOutcome::Reset { since: Lsn(0) });

    let image = |block: u32| {
        let lsn = Lsn(rounds);
        let data = content(block, 1, rounds);
        ImageBlock {
            block: BlockIndex(block),
            lsn,
            checksum: holdfast_checksum::block_checksum(&data),
            data: Some(data),
        }
    };
    let blocks: Vec<ImageBlock> = (1..rounds as u32).map(image).collect();
    rig.run(key(0), StoreOrder::InstallImage { blocks });

    assert_eq!(rig.run(key(0), StoreOrder::Complete { dedup: Default::default() }), StoreOutcome::Completed);
}

#[test]
fn a_damaged_page_makes_its_copy_incomplete_and_never_yields_zeros_or_old_data() {
    // Each case is (writeback rounds, byte to damage in the page's newer slot). Byte 1500 is in the block
    // table, byte 50 is in the header, and `None` makes the slot unreadable. After two rounds, the other slot
    // holds an outdated page that must not be used.
    for (rounds, damaged_byte) in [(1, Some(1500)), (2, Some(1500)), (2, Some(50)), (2, None)] {
        let mut rig = rig();
        for lsn in 1..=rounds {
            put(&mut rig, write(1, lsn, 0, lsn as u32));
            rig.idle();
        }

        // Write one more journal batch. It records that the pages are durable, so recovery cannot mistake the
        // damage for a torn write.
        put(&mut rig, write(1, rounds + 1, 0, 1));
        let [newer, older] = slots(&rig);
        match damaged_byte {
            Some(damaged_byte) => damage(&mut rig, newer, damaged_byte),
            None => drop(rig.disk.faults.reads.insert(newer)),
        }

        if rounds == 1 {
            // After one round, both slots hold the same page, so damage to one is harmless. Check that, then
            // damage the other slot too.
            rig.restart(Cut::LoseAll);
            assert_eq!(rig.store.replica_state(key(0)).map(|s| s.incomplete_since), Some(None));
            assert!(rig.events.is_empty(), "{:?}", rig.events);
            damage(&mut rig, older, 1500);
        }

        // Restart three times. Only the first start reports the damage, but the copy stays incomplete.
        for n in 0..3 {
            rig.restart(Cut::LoseAll);
            let state = rig.store.replica_state(key(0)).expect("the copy is there");
            assert_eq!(state.incomplete_since, Some(Lsn(0)), "{rounds} rounds, start {n}");
            let found = matches!(
                rig.events[..],
                [StoreEvent::PageDamaged { segment, extent: ExtentIndex(0), .. }] if segment == key(0)
            );
            assert_eq!(found, n == 0, "{:?}", rig.events);

            let was_unreadable = damaged_byte.is_none() && n == 0;
            let unreadable = if was_unreadable { vec![newer * BLOCK_BYTES as u64] } else { Vec::new() };
            let report = rig.opened.clone().expect("opening has finished").expect("the disk opened");
            assert_eq!(report.unreadable, unreadable);

            rig.events.clear();
            // Simulate a sector that becomes readable again when it is rewritten.
            rig.disk.faults.reads.clear();
            // Writeback may overwrite the damaged page, but the copy stays incomplete.
            rig.order(key(0), StoreOrder::Commit { lsn: state.last.lsn });
            rig.idle();
            assert_eq!(rig.run(key(0), read(0, 1)), StoreOutcome::Refused(StoreRefusal::Incomplete));
        }

        // A resync makes the copy complete. Block 0 then has the last record's data, and the others that of the one
        // before.
        resync_first_extent(&mut rig, rounds);
        rig.idle();
        rig.restart(Cut::LoseAll);
        assert_eq!(rig.store.replica_state(key(0)).map(|s| s.incomplete_since), Some(None));
        assert_eq!(joined(rig.run(key(0), read(0, 1))), content(0, 1, rounds + 1));
        assert_eq!(
            joined(rig.run(key(0), read(1, rounds as u32 - 1))),
            content(1, rounds as u32 - 1, rounds)
        );
        assert!(rig.events.is_empty(), "{:?}", rig.events);
    }
}

#[test]
fn a_block_that_is_damaged_in_the_journal_is_healed_before_it_is_in_place() {
    let mut rig = rig();
    put(&mut rig, write(1, 1, 0, 4));
    rig.restart(Cut::LoseAll);
    rig.order(key(0), StoreOrder::Commit { lsn: Lsn(1) });
    let data = content(2, 1, 1);
    let places = places_of(&rig, &data);
    let [in_journal] = places[..] else { panic!("in the journal and nowhere else: {places:?}") };
    rig.disk.flip_bit(in_journal * BLOCK_BYTES as u64 + 9, 3);
    assert_eq!(rig.run(key(0), read(0, 4)), StoreOutcome::BadBlocks { blocks: vec![BlockIndex(2)] });
    let checksum = holdfast_checksum::block_checksum(&data);
    let block = ImageBlock { block: BlockIndex(2), lsn: Lsn(1), checksum, data: Some(data) };
    assert_eq!(rig.run(key(0), StoreOrder::Heal { block }), StoreOutcome::Healed { replaced: true });
    assert_eq!(joined(rig.run(key(0), read(0, 4))), content(0, 4, 1));
    rig.idle();
    assert_eq!(joined(rig.run(key(0), read(0, 4))), content(0, 4, 1));
    assert!(rig.events.is_empty(), "{:?}", rig.events);
}

#[test]
fn a_page_that_is_found_damaged_later_costs_its_copy_and_not_the_disk() {
    // Test all combinations: the page is damaged or unreadable, and either a read or a writeback round
    // discovers this.
    for (by_read, unreadable) in [(true, false), (false, false), (true, true), (false, true)] {
        let mut rig = rig();
        rig.call(|s, _, out| s.create_replica(key(1), out));
        put(&mut rig, write(1, 1, 0, 4));
        rig.idle();
        // Restart to empty the page cache.
        rig.restart(Cut::LoseAll);

        for slot in slots(&rig) {
            if unreadable {
                rig.disk.faults.reads.insert(slot);
            } else {
                damage(&mut rig, slot, 1500);
            }
        }

        if by_read {
            assert_eq!(rig.run(key(0), read(0, 4)), StoreOutcome::Refused(StoreRefusal::Incomplete));
        }
        put(&mut rig, write(1, 2, 1, 1));
        rig.idle();
        rig.disk.faults.reads.clear();

        let lost =
            |e: &StoreEvent| matches!(e, StoreEvent::PageDamaged { segment, .. } if *segment == key(0));
        assert!(!rig.events.is_empty() && rig.events.iter().all(lost), "{:?}", rig.events);
        rig.events.clear();

        // Before and after a restart, the copy refuses reads, but still answers the digest that a resync needs.
        for n in 0..2 {
            assert_eq!(
                rig.run(key(0), read(0, 4)),
                StoreOutcome::Refused(StoreRefusal::Incomplete),
                "start {n}"
            );
            let digest = rig.run(key(0), StoreOrder::Digest { extent: ExtentIndex(0) });
            let StoreOutcome::Digest { blocks, .. } = digest else { panic!("{digest:?}") };
            // Despite the lost page, the blocks that are known from the log must be intact.
            let has = |b: &BlockDigest| matches!(b.content, BlockContent::Good(_));
            assert!(blocks.iter().all(has) && blocks.iter().any(|b| b.lsn == Lsn(2)), "{blocks:?}");
            rig.restart(Cut::LoseAll);
            let state = rig.store.replica_state(key(0)).expect("the copy is there");
            assert_eq!(state.incomplete_since, Some(Lsn(0)));
        }

        // The restarts report no further damage, and the copy still takes records.
        assert!(rig.events.is_empty(), "it was mended on the disk: {:?}", rig.events);
        assert_eq!(
            rig.run(key(0), append(vec![write(1, 3, 0, 1)])),
            StoreOutcome::Appended { last: LogPosition::new(Epoch(1), Lsn(3)) }
        );
    }
}

/// A page in use fills both slots, so a page with a blank slot was unused.
#[test]
fn an_unreadable_slot_beside_a_blank_one_costs_nothing() {
    let mut rig = rig();
    put(&mut rig, write(1, 1, 0, 4));
    rig.idle();
    let unused = slots(&rig).into_iter().max().expect("there are two") + 1;
    rig.disk.faults.reads.insert(unused);
    rig.restart(Cut::KeepAll);
    let opened = rig.opened.clone().expect("it came to an end");
    let unreadable = opened.map(|report| report.unreadable);
    assert_eq!(unreadable, Ok(vec![unused * BLOCK_BYTES as u64]));
    assert_eq!(joined(rig.run(key(0), read(0, 4))), content(0, 4, 1));
    assert!(rig.events.is_empty(), "{:?}", rig.events);
}

#[test]
fn a_disk_with_too_many_unreadable_slots_is_refused() {
    for (count, opens) in [(64, true), (65, false)] {
        let mut rig = rig();
        put(&mut rig, write(1, 1, 0, 4));
        rig.idle();
        let first = slots(&rig).into_iter().max().expect("there are two") + 1;
        rig.disk.faults.reads.extend((0..count).map(|n| first + 2 * n));
        rig.restart(Cut::KeepAll);
        assert_eq!(matches!(rig.opened, Some(Ok(_))), opens, "{:?}", rig.opened);
    }
}

#[test]
fn an_unreadable_block_is_a_bad_block() {
    let mut rig = rig();
    put(&mut rig, write(1, 1, 0, 4));
    rig.idle();
    let at = place(&rig, 2) / BLOCK_BYTES as u64;
    rig.disk.faults.reads.insert(at);
    let StoreOutcome::BadBlocks { blocks } = rig.run(key(0), read(0, 4)) else { panic!("nothing bad") };
    assert!(blocks.contains(&BlockIndex(2)));
    assert_eq!(joined(rig.run(key(0), read(0, 2))), content(0, 2, 1));
}

#[test]
fn a_torn_tail_is_cut_and_a_damaged_header_in_the_middle_is_recovered() {
    let mut rig = rig();
    for lsn in 1..=5 {
        put(&mut rig, write(1, lsn, 0, 1));
    }
    let ring = holdfast_store::layout(48 * MIB, &small()).expect("it was formatted").journal;
    // Locate the batch of the third record. The journal starts with a one-block batch from formatting,
    // followed by a two-block batch for each record.
    let third = ring.start + 4096 + 2 * 8192;
    rig.disk.flip_bit(third + 100, 0);
    let last = ring.start + 4096 + 4 * 8192;
    rig.disk.flip_bit(last + 4096 + 5, 0);
    rig.restart(Cut::LoseAll);
    let report = rig.opened.clone().expect("it came to an end").expect("it opened");
    assert!(report.torn_tail_cut);
    assert_eq!(rig.events, [StoreEvent::JournalRecovered { offset: third }]);
    assert_eq!(rig.store.replica_state(key(0)).map(|s| s.last.lsn), Some(Lsn(4)));
}

/// Four records write block 0, and the journal's data of record 3 is damaged. If `committed` is false, the store knows
/// only that records 1 and 2 are committed.
#[test]
fn damage_to_the_data_of_a_record_costs_its_blocks_if_it_is_committed_and_otherwise_its_copy() {
    for committed in [true, false] {
        let mut rig = rig();
        for lsn in 1..=4 {
            assert!(matches!(
                rig.run(key(0), append(vec![write(1, lsn, 0, 1)])),
                StoreOutcome::Appended { .. }
            ));
            let known = if committed { Lsn(lsn) } else { Lsn(lsn.min(2)) };
            rig.order(key(0), StoreOrder::Commit { lsn: known });
        }

        // The journal begins with a one-block batch from formatting. Each record's batch has a header block and a data
        // block.
        let ring = holdfast_store::layout(48 * MIB, &small()).expect("it was formatted").journal;
        let block = BLOCK_BYTES as u64;
        let third_header = ring.start + block + 2 * (2 * block);
        let third_data = third_header + block;
        rig.disk.flip_bit(third_data + 5, 0);
        rig.restart(Cut::LoseAll);

        let report = rig.opened.clone().expect("it came to an end").expect("it opened");
        assert_eq!((report.records_replayed, report.torn_tail_cut), (4, false));

        if !committed {
            // This copy may have been part of the quorum that acknowledged the damaged record.
            assert_eq!(rig.events, [StoreEvent::RecordLost { segment: key(0), lsn: Lsn(3) }]);
            assert_eq!(rig.run(key(0), read(0, 1)), StoreOutcome::Refused(StoreRefusal::Incomplete));
            continue;
        }

        // The log can be read up to the damaged record. The block is bad until record 4 overwrites it.
        let log = rig.run(key(0), StoreOrder::ReadLog { after: Lsn(0), max_bytes: 1 << 20 });
        assert_eq!(log, StoreOutcome::Log { records: (1..=2).map(|l| write(1, l, 0, 1)).collect() });
        rig.order(key(0), StoreOrder::Commit { lsn: Lsn(3) });
        assert_eq!(rig.run(key(0), read(0, 1)), StoreOutcome::BadBlocks { blocks: vec![BlockIndex(0)] });
        rig.order(key(0), StoreOrder::Commit { lsn: Lsn(4) });
        assert_eq!(joined(rig.run(key(0), read(0, 1))), content(0, 1, 4));
    }
}

/// A torn write or a media defect can make a block unreadable. When opening a disk, an unreadable block must
/// cost no more than a flipped bit in that block.
#[test]
fn a_block_that_cannot_be_read_while_a_disk_is_opened_is_a_damaged_block() {
    let block = BLOCK_BYTES as u64;
    let start = holdfast_store::layout(48 * MIB, &small()).expect("it was formatted").journal.start / block;
    // Locate the batches of the third and the last record, as block numbers. The journal starts with a
    // one-block batch from formatting, followed by a two-block batch for each record.
    let third = start + 1 + 4;
    let last = start + 1 + 6;

    // Error 61 is `ENODATA`, which an unreadable block returns. Each case is a description, the unreadable blocks, and the
    // last LSN that survives or the error of opening. The superblocks are blocks 0 and 8.
    let lost = OpenError::Io(DiskFault::Io(61));
    let cases: [(&str, &[u64], Result<u64, OpenError>); 11] = [
        ("the first superblock", &[0], Ok(4)),
        ("the second superblock", &[8], Ok(4)),
        ("both superblocks", &[0, 8], Err(lost)),
        ("the header of the last batch", &[last], Ok(3)),
        ("the data of the last batch", &[last + 1], Ok(3)),
        ("one block where a next batch would begin", &[last + 2], Ok(4)),
        (
            "four blocks there, as one torn flash page leaves them",
            &[last + 2, last + 3, last + 4, last + 5],
            Ok(4),
        ),
        (
            "five blocks there, which could hide several batches",
            &[last + 2, last + 3, last + 4, last + 5, last + 6],
            Err(lost),
        ),
        ("a block far beyond the log's end", &[last + 500], Ok(4)),
        ("the header of a batch before the last", &[third], Ok(4)),
        ("the data of a record that is committed", &[third + 1], Ok(4)),
    ];

    for (what, unreadable, expected) in cases {
        let mut rig = rig();
        for lsn in 1..=4 {
            assert!(matches!(
                rig.run(key(0), append(vec![write(1, lsn, lsn as u32, 1)])),
                StoreOutcome::Appended { .. }
            ));
            rig.order(key(0), StoreOrder::Commit { lsn: Lsn(lsn) });
        }

        rig.disk.faults.reads.extend(unreadable);
        rig.restart(Cut::LoseAll);

        let opened = rig.opened.clone().expect("opening has finished");
        let expected = match expected {
            Ok(last_lsn) => last_lsn,
            Err(error) => {
                assert_eq!(opened, Err(error), "{what}");
                continue;
            }
        };

        // The report lists the unreadable blocks by their byte offsets.
        let reported = opened.map(|report| report.unreadable);
        assert_eq!(reported, Ok(unreadable.iter().map(|at| at * block).collect()), "{what}");

        assert_eq!(rig.store.replica_state(key(0)).map(|s| s.last.lsn), Some(Lsn(expected)), "{what}");
        rig.order(key(0), StoreOrder::Commit { lsn: Lsn(expected) });
        for lsn in 1..=expected {
            let holds = match lsn {
                3 if unreadable == [third + 1] => StoreOutcome::BadBlocks { blocks: vec![BlockIndex(3)] },
                _ => StoreOutcome::Read { data: vec![content(lsn as u32, 1, lsn)] },
            };
            assert!(rig.run(key(0), read(lsn as u32, 1)) == holds, "{what}: block {lsn}");
        }
    }
}

/// Losing either superblock at any time must lose no data. The other must have the latest boot nonce, cover
/// all pages and point to an intact journal.
#[test]
fn a_superblock_that_is_lost_costs_nothing() {
    const EXTENTS: u64 = 20;

    // Write `count` records to 20 extents in turn. `lost` is the number of the superblock to damage.
    for (count, lost) in (1..=100).step_by(3).flat_map(|count| [(count, 0), (count, 1)]) {
        let mut rig = rig();
        rig.restart(Cut::LoseAll);
        let nonce = rig.store.identity().map(|i| i.boot_nonce);
        rig.call(|s, _, out| s.create_replica(key(0), out));

        let block = |lsn: u64| (lsn % EXTENTS) as u32 * EXTENT_BLOCKS;
        (1..=count).for_each(|lsn| put(&mut rig, write(1, lsn, block(lsn), 64)));

        // Cut the power in the middle of writeback.
        rig.call(|s, now, out| s.checkpoint(now, out));
        (0..count % 32).for_each(|_| _ = rig.step());
        rig.disk.flip_bit(SUPERBLOCK_OFFSETS[lost] + 40, 1);
        rig.restart(Cut::LoseAll);

        let report = rig.opened.clone().expect("it came to an end");
        let previous = report.map(|r| Some(r.previous_boot_nonce));
        assert_eq!(previous, Ok(nonce), "superblock {lost} after {count} records");

        // Each extent must hold the last record that wrote to it.
        rig.order(key(0), StoreOrder::Commit { lsn: Lsn(count) });
        for lsn in count.saturating_sub(EXTENTS - 1).max(1)..=count {
            let found = rig.run(key(0), read(block(lsn), 64));
            assert!(
                joined(found) == content(block(lsn), 64, lsn),
                "superblock {lost}, {lsn} of {count} records"
            );
        }
    }
}

#[test]
fn a_bad_sector_is_one_damaged_block_also_on_a_copy_made_from_it() {
    let mut source = rig();
    let mut copy = rig();
    put(&mut source, write(1, 1, 0, 8));
    source.idle();
    source.disk.faults.reads.insert(place(&source, 3) / BLOCK_BYTES as u64);
    let image = source.run(key(0), StoreOrder::ReadImage { extent: ExtentIndex(0), since: Lsn(0) });
    let StoreOutcome::Image { blocks, .. } = image else { panic!("{image:?}") };
    let install = copy.order(key(0), StoreOrder::InstallImage { blocks });
    let bad = StoreOutcome::BadBlocks { blocks: vec![BlockIndex(3)] };
    assert_eq!(copy.run(key(0), read(0, 8)), bad, "before writeback");
    assert_eq!(copy.outcomes[&install], StoreOutcome::Installed);
    copy.restart(Cut::LoseAll);
    assert_eq!(copy.run(key(0), read(0, 8)), bad);
    assert_eq!(joined(copy.run(key(0), read(4, 4))), content(4, 4, 1));
}
