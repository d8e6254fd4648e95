//! Reads must return the right content even if all blocks have the same checksum.

use crate::common::*;
use bytes::Bytes;
use holdfast_checksum::block_checksum;
use holdfast_store::testing::{Cut, Rig, colliding_block, colliding_number};
use holdfast_store::{Layout, StoreConfig, layout};
use holdfast_types::*;

/// Returns a write of blocks that hold the record's LSN.
fn colliding(lsn: u64, block: u32, count: u32) -> Record {
    let content = colliding_block(lsn as u32);
    let checksums = vec![block_checksum(&content); count as usize].into();
    let range = BlockRange::new(BlockIndex(block), count);
    let data = Bytes::from(content.repeat(count as usize));
    record(1, lsn, RecordBody::Write(WriteData { range, data, checksums }))
}

fn parts(rig: &Rig) -> Layout {
    layout(rig.disk.size(), &rig.config).expect("the disk is formatted")
}

/// Returns a disk on which snapshot 1 has block 0 from record 1, and record 3 has replaced that block in the log.
fn with_overwritten_snapshot() -> Rig {
    let mut rig = rig();
    put(&mut rig, colliding(1, 0, 1));
    put(&mut rig, boundary(2, 1));
    rig.idle();
    // Trim record 1, so that a restart does not serve it from the journal.
    let mut filler = (1..=40).map(|lsn| write(1, lsn, 0, 15));
    rig.call(|store, _, out| store.create_replica(key(1), out));
    while rig.store.replica_state(key(0)).is_some_and(|state| state.trim.lsn < Lsn(2)) {
        let record = filler.next().expect("the log is trimmed before the journal is full");
        let lsn = record.position.lsn;
        rig.run(key(1), append(vec![record]));
        rig.order(key(1), StoreOrder::Commit { lsn });
        rig.idle();
    }
    put(&mut rig, colliding(3, 0, 1));
    rig
}

/// Calls `check` once for each point in the writeback of record 3.
fn at_each_step_of_writeback(check: impl Fn(&mut Rig, usize)) {
    for steps in 0.. {
        let mut rig = with_overwritten_snapshot();
        rig.call(|store, now, out| store.checkpoint(now, out));
        let is_over = !(0..steps).all(|_| rig.step());
        check(&mut rig, steps);
        if is_over {
            return assert!(steps > 6, "a round with a version has more steps");
        }
    }
}

fn snapshot_content(rig: &mut Rig) -> Option<u32> {
    colliding_number(&joined(rig.run(key(0), read_snapshot(1, 0, 1))))
}

/// Submits a request, and keeps its reads from the device until `meanwhile` has returned.
fn with_delayed_reads(rig: &mut Rig, order: StoreOrder, meanwhile: impl FnOnce(&mut Rig)) -> StoreOutcome {
    let number = rig.order(key(0), order);
    let reads = rig.disk.take_reads();
    assert!(!reads.is_empty(), "the request reads from the disk");
    meanwhile(rig);
    reads.into_iter().for_each(|read| rig.disk.order(read));
    rig.settle();
    rig.outcomes.remove(&number).expect("the request has ended")
}

fn write_back(rig: &mut Rig) {
    rig.call(|store, now, out| store.checkpoint(now, out));
    rig.settle();
}

#[test]
fn a_snapshot_keeps_its_content_at_each_step_of_writeback() {
    at_each_step_of_writeback(|rig, steps| assert_eq!(snapshot_content(rig), Some(1), "after {steps} steps"));
}

#[test]
fn a_snapshot_keeps_its_content_after_a_crash_at_each_step_of_writeback() {
    at_each_step_of_writeback(|rig, steps| {
        rig.restart(Cut::KeepAll);
        rig.order(key(0), StoreOrder::Commit { lsn: Lsn(3) });
        assert_eq!(snapshot_content(rig), Some(1), "after {steps} steps");
    });
}

#[test]
fn a_block_that_is_written_again_after_a_crash_in_writeback_gets_no_second_version() {
    at_each_step_of_writeback(|rig, steps| {
        rig.restart(Cut::KeepAll);
        put(rig, colliding(4, 0, 1));
        rig.idle();
        let listed = rig.run(key(0), StoreOrder::Snapshot(SnapshotOp::List { from: 0, after: Lsn(4) }));
        let StoreOutcome::Snapshot(SnapshotAnswer::Listed { versions, .. }) = listed else {
            panic!("{listed:?}")
        };
        assert_eq!((versions.len(), snapshot_content(rig)), (1, Some(1)), "after {steps} steps");
    });
}

#[test]
fn a_snapshot_read_that_writeback_overtakes_returns_the_old_content() {
    let outcome = with_delayed_reads(&mut with_overwritten_snapshot(), read_snapshot(1, 0, 1), write_back);
    assert_eq!(colliding_number(&joined(outcome)), Some(1));
}

#[test]
fn a_snapshot_read_that_waits_for_a_page_during_writeback_returns_the_old_content() {
    let mut rig = rig();
    let last = EXTENT_BLOCKS - 1;
    put(&mut rig, colliding(1, last, 2));
    rig.idle();
    // Push both pages out of the cache, and load the first one again.
    (2..22).for_each(|lsn| put(&mut rig, colliding(lsn, lsn as u32 * EXTENT_BLOCKS, 1)));
    put(&mut rig, boundary(22, 1));
    rig.idle();
    rig.run(key(0), read(last, 1));
    let outcome = with_delayed_reads(&mut rig, read_snapshot(1, last, 2), |rig| {
        put(rig, colliding(23, last, 1));
        write_back(rig);
    });
    assert_eq!(joined(outcome).chunks(BLOCK_BYTES).map(colliding_number).collect::<Vec<_>>(), [Some(1); 2]);
}

#[test]
fn an_image_that_writeback_overtakes_has_the_content_of_its_lsn() {
    let mut rig = rig();
    put(&mut rig, colliding(1, 0, 1));
    rig.idle();
    let image = StoreOrder::ReadImage { extent: ExtentIndex(0), since: Lsn(0) };
    let outcome = with_delayed_reads(&mut rig, image, |rig| {
        put(rig, colliding(2, 0, 1));
        write_back(rig);
    });
    let StoreOutcome::Image { blocks, .. } = outcome else { panic!("{outcome:?}") };
    assert_eq!((blocks[0].lsn, blocks[0].data.as_deref().and_then(colliding_number)), (Lsn(2), Some(2)));
}

#[test]
fn a_read_never_returns_the_data_of_the_next_user_of_its_extent() {
    let mut rig = rig();
    put(&mut rig, colliding(1, 0, 1));
    rig.idle();
    let outcome = with_delayed_reads(&mut rig, read(0, 1), |rig| {
        put(rig, zero(1, 2, 0, EXTENT_BLOCKS));
        write_back(rig);
        put(rig, colliding(3, EXTENT_BLOCKS, 1));
        write_back(rig);
    });
    assert_eq!(colliding_number(&joined(outcome)), None);
}

/// Returns a disk that keeps no record data in memory, and writes all data to the journal.
fn without_log_memory() -> Rig {
    let config = StoreConfig { log_memory_bytes: 0, direct_from_blocks: u32::MAX, ..small() };
    let mut rig = Rig::format(48 * MIB, config, 1);
    rig.call(|store, _, out| store.create_replica(key(0), out));
    rig
}

#[test]
fn a_log_read_never_returns_the_data_of_a_later_batch() {
    let mut rig = without_log_memory();
    put(&mut rig, colliding(1, 0, 1));
    let journal = parts(&rig).journal;
    let place = rig.disk.used_blocks(journal).pop().expect("the record's data is last");
    let outcome = with_delayed_reads(&mut rig, StoreOrder::ReadLog { after: Lsn(0), max_bytes: 1 }, |rig| {
        for lsn in 2..20 {
            put(rig, colliding(lsn, 0, EXTENT_BLOCKS));
            write_back(rig);
        }
        assert!(colliding_number(&rig.disk.peek(place)) > Some(1), "the ring has wrapped");
    });
    let StoreOutcome::Log { records } = outcome else { panic!("{outcome:?}") };
    assert!(records.is_empty());
}

#[test]
fn writeback_does_not_store_journal_data_whose_record_has_left_the_log() {
    let mut rig = without_log_memory();
    put(&mut rig, colliding(1, 0, 1));
    rig.idle();
    put(&mut rig, colliding(2, 0, 1));
    rig.call(|store, now, out| store.checkpoint(now, out));
    let reads = rig.disk.take_reads();
    assert_eq!(reads.len(), 1, "writeback reads the record's data");
    rig.order(key(0), StoreOrder::Reset { base: LogPosition::new(Epoch(1), Lsn(9)), sealed: Epoch(1) });
    rig.settle();
    reads.into_iter().for_each(|read| rig.disk.order(read));
    rig.idle();
    let in_place = rig.disk.used_blocks(parts(&rig).extents).into_iter();
    assert_eq!(in_place.map(|n| colliding_number(&rig.disk.peek(n))).collect::<Vec<_>>(), [Some(1)]);
}
