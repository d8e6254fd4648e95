//! Tests for direct writes: the data of large writes bypasses the journal and is written only once
//! (`shadow.rs`). The guarantees must be the same as for journalled data.

use crate::common::*;
use bytes::Bytes;
use holdfast_store::StoreConfig;
use holdfast_store::testing::{Cut, Rig};
use holdfast_types::*;

/// Number of blocks in each write that `step` returns.
const STEP: u32 = 32;
const EXTENT_STEPS: u64 = (EXTENT_BLOCKS / STEP) as u64;

/// Returns record `lsn` of a series of sequential writes. Each write starts where the previous one ended.
fn step(lsn: u64) -> Record {
    write(1, lsn, (lsn as u32 - 1) * STEP, STEP)
}

/// Fills the first extent with sequential writes and waits for writeback.
fn put_extent(rig: &mut Rig) {
    (1..=EXTENT_STEPS).for_each(|lsn| put(rig, step(lsn)));
    rig.idle();
}

fn free_extents(rig: &Rig) -> u64 {
    rig.store.usage().extents_free
}

/// Returns the disk blocks that hold the data that record `lsn` wrote to `block`.
fn places(rig: &Rig, block: u32, lsn: u64) -> Vec<u64> {
    places_of(rig, &content(block, 1, lsn))
}

#[test]
fn a_stream_is_stored_once_and_is_readable_before_and_after_writeback() {
    let mut rig = rig();
    let free = free_extents(&rig);
    for lsn in 1..=EXTENT_STEPS * 2 {
        put(&mut rig, step(lsn));
    }
    for step in 0..3 {
        for lsn in 1..=EXTENT_STEPS * 2 {
            let block = (lsn as u32 - 1) * STEP;
            assert_eq!(joined(rig.run(key(0), read(block, STEP))), content(block, STEP, lsn));
            assert_eq!(places(&rig, block, lsn).len(), 1, "record {lsn} lies there once");
        }
        if step == 0 { rig.idle() } else { rig.restart(Cut::LoseAll) }
    }
    rig.idle();
    assert_eq!(free_extents(&rig), free - 2);
}

/// Writes `count` blocks at a time, split at extent boundaries as the gateway does. Returns the records.
fn put_stream(rig: &mut Rig, blocks: std::ops::Range<u32>, count: u32) -> Vec<Record> {
    let last = rig.store.replica_state(key(0)).expect("the copy is there").last.lsn.0;
    let parts =
        blocks.step_by(count as usize).flat_map(|at| BlockRange::new(BlockIndex(at), count).by_extent());
    let records: Vec<Record> =
        (last + 1..).zip(parts).map(|(lsn, (_, part))| write(1, lsn, part.start.0, part.count)).collect();
    records.iter().for_each(|record| put(rig, record.clone()));
    records
}

#[test]
fn an_unaligned_stream_is_written_once_and_survives_a_power_cut() {
    for (offset, count) in [(1, STEP), (25, STEP), (8, 16), (1, EXTENT_BLOCKS)] {
        // A shorter log would force the writeback of extents that are still being filled.
        let mut rig = Rig::format(64 * MIB, StoreConfig { log_retain_bytes: 8 * MIB, ..small() }, 1);
        rig.call(|s, _, out| s.create_replica(key(0), out));
        for pass in ["new data", "an overwrite"] {
            let from = offset + 3 * EXTENT_BLOCKS;
            let to = offset + 9 * EXTENT_BLOCKS;
            put_stream(&mut rig, offset..from, count);
            rig.settle();
            let before = rig.disk.bytes_written;
            let records = put_stream(&mut rig, from..to, count);
            let percent = (rig.disk.bytes_written - before) * 100 / (6 * MIB);
            assert!(percent < 125, "{percent}% for {pass} from block {offset} in steps of {count}");
            rig.restart(Cut::Torn);
            rig.order(key(0), StoreOrder::Commit { lsn: records[records.len() - 1].position.lsn });
            rig.idle();
            for record in records {
                let RecordBody::Write(w) = record.body else { panic!("not a write") };
                assert!(joined(rig.run(key(0), StoreOrder::Read { range: w.range })) == w.data);
            }
        }
    }
}

#[test]
fn small_writes_after_a_large_one_return_to_the_journal() {
    let mut rig = rig();
    put(&mut rig, step(1));
    put_stream(&mut rig, STEP..STEP + 4, 1);
    rig.idle();
    assert_eq!([2, 3].map(|n| places(&rig, STEP + n, u64::from(n) + 2).len()), [1, 2]);
}

#[test]
fn the_short_end_of_a_random_write_takes_no_shadow() {
    let mut rig = rig();
    let free = free_extents(&rig);
    put_stream(&mut rig, EXTENT_BLOCKS - STEP + 1..EXTENT_BLOCKS, STEP);
    assert_eq!(free_extents(&rig), free);
}

#[test]
fn an_extent_that_is_overwritten_moves_and_its_old_place_is_free() {
    let mut rig = rig();
    let free = free_extents(&rig);
    put_extent(&mut rig);
    let mut before = places(&rig, 0, 1);
    for pass in 1..4 {
        for n in 0..EXTENT_STEPS {
            put(&mut rig, write(1, pass * EXTENT_STEPS + n + 1, n as u32 * STEP, STEP));
        }
        rig.idle();
        let now = places(&rig, 0, pass * EXTENT_STEPS + 1);
        assert_eq!(now.len(), 1);
        assert_ne!(now, before);
        before = now;
    }
    let lsn = 3 * EXTENT_STEPS + 1;
    assert_eq!(free_extents(&rig), free - 1, "one extent holds one extent's data");
    rig.restart(Cut::LoseAll);
    assert_eq!(joined(rig.run(key(0), read(0, STEP))), content(0, STEP, lsn));
    assert!(rig.events.is_empty(), "{:?}", rig.events);
}

#[test]
fn a_partial_extent_is_written_in_place_and_its_shadow_is_freed() {
    let mut rig = rig();
    let free = free_extents(&rig);
    put_extent(&mut rig);
    put(&mut rig, write(1, EXTENT_STEPS + 1, 0, STEP));
    rig.idle();
    put(&mut rig, record(1, EXTENT_STEPS + 2, RecordBody::Start));
    rig.idle();
    assert_eq!(free_extents(&rig), free - 1);
    let mut expected = content(0, STEP, EXTENT_STEPS + 1).to_vec();
    expected.extend_from_slice(&content(STEP, STEP, 2));
    assert_eq!(joined(rig.run(key(0), read(0, 2 * STEP))), expected);
}

#[test]
fn small_writes_into_a_stream_win_where_they_are_newer() {
    let mut rig = rig();
    put(&mut rig, step(1));
    put(&mut rig, write(1, 2, 5, 1));
    put(&mut rig, write(1, 3, STEP, STEP));
    put(&mut rig, write(1, 4, STEP * 2 + 3, 1));
    put(&mut rig, write(1, 5, STEP * 2, STEP));
    for step in 0..3 {
        let data = joined(rig.run(key(0), read(0, STEP * 3)));
        for (block, got) in (0..STEP * 3).zip(data.as_chunks::<BLOCK_BYTES>().0) {
            let lsn = match block {
                5 => 2,
                _ => [1, 3, 5][(block / STEP) as usize],
            };
            assert_eq!(got, &content(block, 1, lsn)[..], "block {block}");
        }
        if step == 0 { rig.idle() } else { rig.restart(Cut::LoseAll) }
    }
}

/// Corrupt data of a direct write in the last batch must count as a torn write, so the batch is discarded. In
/// an earlier batch, which was durable, the record must be kept and the block reported as bad.
#[test]
fn incomplete_data_counts_as_torn_in_the_last_batch_and_as_damaged_before_it() {
    for is_last in [true, false] {
        let mut rig = rig();

        // Record 2 is large, so its data bypasses the journal. Unless `is_last` is set, a third record follows in a later
        // batch.
        put(&mut rig, write(1, 1, EXTENT_BLOCKS * 3, 1));
        assert!(matches!(rig.run(key(0), append(vec![write(1, 2, 0, STEP)])), StoreOutcome::Appended { .. }));
        if !is_last {
            let after = append(vec![record(1, 3, RecordBody::Start)]);
            assert!(matches!(rig.run(key(0), after), StoreOutcome::Appended { .. }));
        }

        // Damage block 7 of record 2 on the disk.
        let place = places(&rig, 7, 2)[0];
        rig.disk.flip_bit(place * BLOCK_BYTES as u64, 3);
        rig.restart(Cut::LoseAll);

        let Some(Ok(report)) = &rig.opened else { panic!("{:?}", rig.opened) };
        assert_eq!(report.torn_tail_cut, is_last);
        let last = rig.store.replica_state(key(0)).map(|s| s.last.lsn.0);
        assert_eq!(last, Some(if is_last { 1 } else { 3 }));

        if is_last {
            // A replacement for the torn record is stored normally.
            put(&mut rig, write(2, 2, 0, STEP));
            assert_eq!(joined(rig.run(key(0), read(0, STEP))), content(0, STEP, 2));
        } else {
            rig.order(key(0), StoreOrder::Commit { lsn: Lsn(3) });
            let outcome = rig.run(key(0), read(0, STEP));
            assert!(
                matches!(outcome, StoreOutcome::BadBlocks { ref blocks } if blocks[..] == [BlockIndex(7)])
            );
        }
    }
}

#[test]
fn truncated_records_free_their_space() {
    let mut rig = rig();
    let free = free_extents(&rig);
    let bulk = append((1..=4).map(step).collect());
    assert!(matches!(rig.run(key(0), bulk), StoreOutcome::Appended { .. }));
    assert_eq!(free_extents(&rig), free - 1, "they have a shadow");
    let cut = StoreOrder::Append { cut_after: Some(Lsn(0)), records: Vec::new(), sealed: Epoch(2) };
    assert!(matches!(rig.run(key(0), cut), StoreOutcome::Appended { .. }));
    rig.idle();
    assert_eq!(free_extents(&rig), free);
    put(&mut rig, write(2, 1, 0, STEP));
    assert_eq!(joined(rig.run(key(0), read(0, STEP))), content(0, STEP, 1));
}

#[test]
fn a_disk_that_is_nearly_full_keeps_its_space_for_data() {
    let config = StoreConfig { journal_bytes: Some(64 * MIB), ..small() };
    let mut rig = Rig::format(96 * MIB, config, 1);
    rig.call(|s, _, out| s.create_replica(key(0), out));
    let total = rig.store.usage().extents_total;
    let spare = rig.store.usage().extents_for_new_data;
    // Write one block to each extent until no extent is available.
    for n in 0..spare {
        put(&mut rig, write(1, n + 1, n as u32 * EXTENT_BLOCKS + EXTENT_BLOCKS - 1, 1));
    }
    rig.idle();
    let free = free_extents(&rig);
    assert_eq!(free, total - spare);
    put(&mut rig, write(1, spare + 1, 0, STEP));
    assert_eq!(free_extents(&rig), free, "no shadow was taken");
    rig.idle();
    assert_eq!(joined(rig.run(key(0), read(0, STEP))), content(0, STEP, spare + 1));
}

#[test]
fn a_shadow_extent_delays_new_data_but_does_not_report_a_full_disk() {
    let config = StoreConfig { journal_bytes: Some(64 * MIB), dirty_limit_bytes: 8 << 20, ..small() };
    let mut rig = Rig::format(96 * MIB, config, 1);
    rig.call(|s, _, out| s.create_replica(key(0), out));
    put_extent(&mut rig);
    put(&mut rig, write(1, EXTENT_STEPS + 1, 0, STEP));
    let mut lsn = EXTENT_STEPS + 2;
    let one = |lsn: u64| append(vec![write(1, lsn, (lsn - EXTENT_STEPS) as u32 * EXTENT_BLOCKS, 1)]);
    let refused = loop {
        match rig.run(key(0), one(lsn)) {
            StoreOutcome::Appended { .. } => lsn += 1,
            other => break other,
        }
    };
    assert_eq!(refused, StoreOutcome::Refused(StoreRefusal::Later));
    rig.order(key(0), StoreOrder::Commit { lsn: Lsn(lsn - 1) });
    rig.idle();
    assert!(matches!(rig.run(key(0), one(lsn)), StoreOutcome::Appended { .. }), "its shadow is free");
}

/// Reads records 1 to `last` from the log.
fn log(rig: &mut Rig, last: u64) -> Vec<Record> {
    match rig.run(key(0), StoreOrder::ReadLog { after: Lsn(0), max_bytes: 64 << 20 }) {
        StoreOutcome::Log { records } if records.len() as u64 == last => records,
        other => panic!("{other:?}"),
    }
}

/// The log must still return a direct write's data after its blocks were overwritten in place. The store
/// copies that data to the journal first.
#[test]
fn the_log_keeps_direct_data_that_was_overwritten_in_place() {
    // Retain enough log that nothing is trimmed, regardless of the order of disk completions.
    let mut rig = Rig::format(48 * MIB, StoreConfig { log_retain_bytes: 4 * MIB, ..small() }, 1);
    rig.call(|s, _, out| s.create_replica(key(0), out));
    let mut records: Vec<Record> = (1..=EXTENT_STEPS).map(step).collect();
    put_extent(&mut rig);

    let first = places(&rig, 5, 1);
    for (lsn, block) in [(EXTENT_STEPS + 1, 5), (EXTENT_STEPS + 2, STEP + 3)] {
        records.push(write(1, lsn, block, 1));
        put(&mut rig, records[lsn as usize - 1].clone());
    }
    rig.idle();

    assert_eq!(
        places(&rig, 5, EXTENT_STEPS + 1).iter().filter(|at| first.contains(at)).count(),
        1,
        "in place"
    );
    let second = places(&rig, 5, 1);
    assert!(second.len() == 1 && second != first, "in the journal: {second:?}");

    for _ in 0..2 {
        assert_eq!(log(&mut rig, EXTENT_STEPS + 2), records);
        assert_eq!(joined(rig.run(key(0), read(5, 1))), content(5, 1, EXTENT_STEPS + 1));
        assert_eq!(joined(rig.run(key(0), read(6, 1))), content(6, 1, 1));
        rig.restart(Cut::LoseAll);
    }
    assert!(rig.events.is_empty(), "{:?}", rig.events);
}

/// Blocks that hold a log record's data must stay intact while the write that copies them to the journal
/// hangs. A power cut at that point must lose nothing.
#[test]
fn pinned_data_is_overwritten_only_after_its_journal_copy_is_durable() {
    let mut rig = rig();

    // The sequential records write directly to the extent, and so pin its blocks. One more record overwrites block 5.
    let mut records: Vec<Record> = (1..=EXTENT_STEPS).map(step).collect();
    records.push(write(1, EXTENT_STEPS + 1, 5, 1));
    put_extent(&mut rig);
    put(&mut rig, records[EXTENT_STEPS as usize].clone());
    rig.settle();
    let first = places(&rig, 5, 1);

    // The journal takes 16 MiB after the first 64 KiB. Only a record's copy makes a write to it this large.
    let journal = 64 << 10..(64 << 10) + 16 * MIB;
    let is_copy = |order: &DiskOrder| match &order.kind {
        DiskOrderKind::Write { offset, data, .. } => {
            journal.contains(offset)
                && data.iter().map(Bytes::len).sum::<usize>() > STEP as usize * BLOCK_BYTES
        }
        _ => false,
    };

    // Run writeback until it orders the write that copies the record to the journal.
    begin_writeback(&mut rig);
    loop {
        rig.call(|s, now, out| s.pump(now, out));
        if rig.disk.orders().iter().any(is_copy) {
            break;
        }
        assert!(rig.step(), "records are copied to the journal");
    }

    // Let all writes to the journal hang. The old data of block 5 must stay in its place.
    rig.disk.faults.held = journal.clone();
    while rig.step() {}
    assert_eq!(places(&rig, 5, 1), first, "the old data of block 5 has not moved");

    // After a power cut, the log is whole, and block 5 gets its new data.
    rig.disk.faults.held = 0..0;
    rig.restart(Cut::LoseAll);
    assert_eq!(log(&mut rig, EXTENT_STEPS + 1), records);

    rig.order(key(0), StoreOrder::Commit { lsn: Lsn(EXTENT_STEPS + 1) });
    rig.idle();
    assert_eq!(joined(rig.run(key(0), read(5, 1))), content(5, 1, EXTENT_STEPS + 1));
    assert_eq!(log(&mut rig, EXTENT_STEPS + 1), records);
}

#[test]
fn damaged_direct_data_that_blocks_writeback_is_given_up() {
    let mut rig = rig();
    put_extent(&mut rig);
    let place = places(&rig, 7, 1)[0];
    rig.disk.flip_bit(place * BLOCK_BYTES as u64, 3);
    put(&mut rig, write(1, EXTENT_STEPS + 1, 7, 1));
    rig.idle();
    assert_eq!(places(&rig, 7, EXTENT_STEPS + 1).iter().filter(|at| **at == place).count(), 1, "in place");
    let log = rig.run(key(0), StoreOrder::ReadLog { after: Lsn(0), max_bytes: 1 << 20 });
    assert_eq!(log, StoreOutcome::Log { records: Vec::new() }, "the damaged record is not passed on");
    assert_eq!(joined(rig.run(key(0), read(7, 1))), content(7, 1, EXTENT_STEPS + 1));
}

/// The log retains the same amount of data for direct writes as for journalled writes.
#[test]
fn the_log_retains_as_much_direct_data_as_the_ring_would_hold() {
    let mut rig = rig();
    for lsn in 1..=EXTENT_STEPS * 6 {
        put(&mut rig, step(lsn));
        rig.idle();
    }
    let state = rig.store.replica_state(key(0)).expect("the copy is there");
    let told = (state.last.lsn.0 - state.trim.lsn.0) * u64::from(STEP) * BLOCK_BYTES as u64;
    // Expect about 1.5 to 2 MiB of retained data. The retention target is an eighth of the ring (2 MiB), and
    // exceeding it trims the log to three quarters of the target.
    assert!((3 * MIB / 2 - MIB / 4..=2 * MIB + MIB / 4).contains(&told), "{told}");
}

/// Disk extents that only log records pin are freed when another write needs the space.
#[test]
fn extents_pinned_only_by_the_log_are_freed_on_demand() {
    let config = StoreConfig { journal_bytes: Some(64 * MIB), log_retain_bytes: 32 * MIB, ..small() };
    let mut rig = Rig::format(96 * MIB, config, 1);
    rig.call(|s, _, out| s.create_replica(key(0), out));

    let mut lsn = 0;
    let mut try_write = |rig: &mut Rig, block: u32, count: u32| {
        let record = write(1, lsn + 1, block, count);
        let outcome = rig.run(key(0), append(vec![record]));
        if matches!(outcome, StoreOutcome::Appended { .. }) {
            lsn += 1;
            rig.order(key(0), StoreOrder::Commit { lsn: Lsn(lsn) });
        }
        outcome
    };

    // Overwrite one extent repeatedly. It moves to a new location each time.
    for _ in 0..6 {
        for n in 0..EXTENT_STEPS {
            try_write(&mut rig, n as u32 * STEP, STEP);
        }
        rig.idle();
    }

    // Fill the disk with new extents.
    let mut extent = 1;
    let mut waited = 0;
    let outcome = loop {
        match try_write(&mut rig, extent * EXTENT_BLOCKS, 1) {
            StoreOutcome::Appended { .. } => extent += 1,
            StoreOutcome::Refused(StoreRefusal::Later) if waited < 20 => {
                waited += 1;
                rig.idle();
            }
            other => break other,
        }
    };

    assert_eq!(outcome, StoreOutcome::Refused(StoreRefusal::Full));
    assert!(waited > 0, "some writes had to wait for extents that log records pinned");
    assert_eq!(u64::from(extent), rig.store.usage().extents_total, "every extent holds live data");
    assert!(rig.store.replica_state(key(0)).is_some_and(|s| s.trim.lsn == Lsn(0)), "the log was not trimmed");
}

/// An uncommitted direct write does not block the writeback of older data.
#[test]
fn committed_data_is_written_back_despite_uncommitted_overwrites() {
    let mut rig = rig();
    put(&mut rig, write(1, 1, 5, 1));
    assert!(matches!(rig.run(key(0), append(vec![write(1, 2, 0, STEP)])), StoreOutcome::Appended { .. }));
    rig.idle();
    assert_eq!(rig.store.usage().dirty_bytes, 0);
    assert_eq!(joined(rig.run(key(0), read(5, 1))), content(5, 1, 1));
    rig.order(key(0), StoreOrder::Commit { lsn: Lsn(2) });
    rig.idle();
    assert_eq!(rig.store.usage().dirty_bytes, 0);
    assert_eq!(joined(rig.run(key(0), read(0, STEP))), content(0, STEP, 2));
}

#[test]
fn a_long_stream_leaves_memory_early_and_still_starts_writeback() {
    let limit = 6 * MIB as usize;
    let config = StoreConfig {
        dirty_limit_bytes: limit,
        log_memory_bytes: limit,
        log_retain_bytes: 8 * MIB,
        ..small()
    };
    let mut rig = Rig::format(64 * MIB, config, 1);
    rig.call(|s, _, out| s.create_replica(key(0), out));
    (1..=2 * EXTENT_STEPS).for_each(|lsn| put(&mut rig, step(lsn)));
    assert_eq!((rig.store.usage().dirty_bytes, rig.store.extents_of(key(0))), (MIB, 0));
    assert_eq!(
        joined(rig.run(key(0), read(EXTENT_BLOCKS, STEP))),
        content(EXTENT_BLOCKS, STEP, EXTENT_STEPS + 1)
    );
    (2 * EXTENT_STEPS + 1..=3 * EXTENT_STEPS + 2).for_each(|lsn| put(&mut rig, step(lsn)));
    rig.settle();
    assert_eq!(rig.store.extents_of(key(0)), 2, "an unhurried round takes 2 MiB");
}
