//! Tests of transient errors, such as those during a reset of the disk's controller.

use crate::common::*;
use holdfast_store::testing::{Cut, Rig, Traces};
use holdfast_store::{StoreBreach, StoreEvent};
use holdfast_types::*;

/// Number of extents that the tests write.
const EXTENTS: u32 = 3;

/// Writes one block of each extent.
fn write_round(rig: &mut Rig, round: u32) {
    for extent in 0..EXTENTS {
        put(rig, write(1, lsn_of(round, extent), extent * EXTENT_BLOCKS + round, 1));
    }
}

fn lsn_of(round: u32, extent: u32) -> u64 {
    u64::from(round * EXTENTS + extent + 1)
}

fn assert_rounds_are_read(rig: &mut Rig, rounds: u32) {
    for (round, extent) in (0..rounds).flat_map(|round| (0..EXTENTS).map(move |extent| (round, extent))) {
        let block = extent * EXTENT_BLOCKS + round;
        assert_eq!(joined(rig.run(key(0), read(block, 1))), content(block, 1, lsn_of(round, extent)));
    }
}

#[test]
fn a_disk_that_refuses_all_reads_fails_as_a_whole_and_loses_no_block() {
    let mut rig = rig();
    write_round(&mut rig, 0);
    rig.idle();

    rig.disk.faults.all_reads = true;
    assert_eq!(rig.run(key(0), read(0, 1)), StoreOutcome::Refused(StoreRefusal::Failed));
    assert!(matches!(rig.events[..], [StoreEvent::DiskFailed { .. }]), "{:?}", rig.events);

    rig.begin_opening();
    rig.settle();
    assert!(rig.store.has_failed());

    rig.disk.faults.all_reads = false;
    rig.reopen();
    assert_rounds_are_read(&mut rig, 1);
}

/// A first set of writes is written back. During the writeback of a second set, after a number of steps that the seed
/// chooses, all writes and flushes fail and leave garbage. Both sets must be readable afterwards, without a resync.
#[test]
fn committed_data_outlasts_an_error_at_any_step_of_writeback_whatever_it_leaves() {
    let mut failures = 0;
    for seed in 0..200 {
        let mut rig = Rig::format(rig().disk.size(), small(), seed);
        rig.call(|store, _, out| store.create_replica(key(0), out));
        write_round(&mut rig, 0);
        rig.idle();
        write_round(&mut rig, 1);

        begin_writeback(&mut rig);
        (0..seed % 20).for_each(|_| _ = rig.step());
        rig.disk.faults.writes = true;
        rig.disk.faults.flushes = true;
        rig.disk.faults.traces = Traces::Garbage;
        rig.settle();
        failures += u32::from(rig.store.has_failed());

        // Opening may read data that is only in the disk's cache. The power cut loses that data unless opening has flushed
        // it.
        rig.disk.faults = Default::default();
        rig.reopen();
        rig.restart(Cut::LoseAll);

        rig.order(key(0), StoreOrder::Commit { lsn: Lsn(lsn_of(1, EXTENTS - 1)) });
        assert_rounds_are_read(&mut rig, 2);
        assert!(
            rig.store.replica_state(key(0)).is_some_and(|it| it.incomplete_since.is_none()),
            "seed {seed}"
        );
    }
    assert!(failures > 50, "only {failures} runs met the error");
}

#[test]
fn a_breach_stops_the_store_before_it_writes_and_loses_nothing() {
    for breach in [StoreBreach::Reserve, StoreBreach::CutsCommitted] {
        let mut rig = rig();
        rig.unchecked();
        write_round(&mut rig, 0);

        let request = if breach == StoreBreach::Reserve {
            let request = rig.order(key(0), append(vec![write(1, lsn_of(1, 0), 0, 1)]));
            rig.store.overdraw_journal();
            request
        } else {
            let records = vec![write(2, 1, 0, 1)];
            rig.order(key(0), StoreOrder::Append { cut_after: Some(Lsn(0)), records, sealed: Epoch(2) })
        };
        rig.settle();
        assert_eq!(rig.outcomes[&request], StoreOutcome::Refused(StoreRefusal::Failed));
        assert_eq!(rig.events, [StoreEvent::Breached(breach)]);

        rig.reopen();
        let last = LogPosition { epoch: Epoch(1), lsn: Lsn(EXTENTS.into()) };
        assert_eq!(rig.store.replica_state(key(0)).map(|state| state.last), Some(last));
        rig.order(key(0), StoreOrder::Commit { lsn: last.lsn });
        assert_rounds_are_read(&mut rig, 1);
    }
}
