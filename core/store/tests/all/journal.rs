//! Tests of the journal's ledger, of fairness between volumes, and of the clean stop.

use crate::common::*;
use holdfast_store::format::superblock::{SUPERBLOCK_OFFSETS, Superblock};
use holdfast_store::testing::{Cut, Rig, Rng};
use holdfast_store::{StoreConfig, StoreEvent, layout};
use holdfast_types::*;

fn of_volume(volume: u64) -> SegmentKey {
    SegmentKey { segment: SegmentId { volume: VolumeId(volume), index: 0 }, ..key(0) }
}

/// A disk whose writeback stalls, and volumes that write until they have to wait.
struct Flood {
    rig: Rig,
    /// For each volume, the LSN of its last append, and the requests for those that have no outcome.
    volumes: Vec<(u64, Vec<u64>)>,
}

impl Flood {
    fn new(volumes: u64, seed: u64) -> Self {
        let mut rig = Rig::format(64 * MIB, small(), seed);
        (0..volumes).for_each(|n| rig.call(|store, _, out| store.create_replica(of_volume(n), out)));
        rig.disk.faults.held = layout(64 * MIB, &small()).expect("it fits").metadata.start..u64::MAX;
        Self { rig, volumes: vec![Default::default(); volumes as usize] }
    }

    /// Commits what a volume's appends have made durable, and submits more until `depth` are outstanding.
    fn write(&mut self, volume: usize, depth: usize, blocks: u32) {
        let key = of_volume(volume as u64);
        let (last, pending) = &mut self.volumes[volume];
        while let Some(outcome) = pending.first().and_then(|number| self.rig.outcomes.remove(number)) {
            pending.remove(0);
            match outcome {
                StoreOutcome::Appended { last } => {
                    _ = self.rig.order(key, StoreOrder::Commit { lsn: last.lsn })
                }
                _ => *last -= 1,
            }
        }
        while pending.len() < depth {
            *last += 1;
            pending.push(self.rig.order(key, append(vec![write(1, *last, 1, blocks)])));
        }
    }

    /// Writes to all volumes until no append completes any more.
    fn fill(&mut self, depth: usize) {
        for _ in 0..100 {
            (0..self.volumes.len()).for_each(|volume| self.write(volume, depth, 32));
            run_until_blocked(&mut self.rig);
        }
        assert!(self.volumes.iter().all(|(_, pending)| !self.rig.outcomes.contains_key(&pending[0])));
    }

    /// Ends the stall, and checks that the journal's ring can wrap several times.
    fn assert_recovers(&mut self, volume: usize) {
        self.rig.disk.faults.held = 0..0;
        let end = self.volumes[volume].0 + 200;
        for _ in 0..400 {
            self.write(volume, 1, 64);
            self.rig.settle();
        }
        assert!(self.volumes[volume].0 >= end, "writes go on: {:?}", self.rig.store.usage());
    }
}

#[test]
fn a_drop_a_reset_and_a_truncation_behind_a_full_ring_do_not_stop_the_disk() {
    let mut flood = Flood::new(8, 1);
    flood.fill(4);
    let rig = &mut flood.rig;
    assert!(rig.store.usage().journal_used > 8 * MIB);
    rig.call(|store, now, out| store.drop_replica(now, of_volume(1), out));
    let base = LogPosition::new(Epoch(2), Lsn(1000));
    let reset = rig.order(of_volume(2), StoreOrder::Reset { base, sealed: Epoch(2) });
    let after = Lsn(flood.volumes[3].0 - 2);
    let records = vec![record(2, after.0 + 1, RecordBody::Start)];
    let cut =
        rig.order(of_volume(3), StoreOrder::Append { cut_after: Some(after), records, sealed: Epoch(2) });
    run_until_blocked(rig);
    assert_eq!(rig.dropped, [of_volume(1)], "a drop waits for no record");
    flood.assert_recovers(0);
    assert!(matches!(flood.rig.outcomes[&reset], StoreOutcome::Reset { .. }));
    assert!(matches!(flood.rig.outcomes[&cut], StoreOutcome::Appended { .. }));
}

/// Eight volumes fill the journal's ring while writeback is stalled. The stall then ends, and the power is cut four times
/// at random moments. Afterwards only volume 0 writes and commits again, so the last records of the other seven stay
/// uncommitted. Those records must not keep the store from freeing the ring for volume 0's writes.
#[test]
fn a_start_frees_a_full_ring_wherever_the_power_was_cut() {
    for seed in 1..=6 {
        let mut flood = Flood::new(8, seed);
        let mut rng = Rng(seed);
        flood.fill(3);
        flood.rig.disk.faults.held = 0..0;
        for _ in 0..4 {
            (0..rng.below(60)).for_each(|_| _ = flood.rig.step());
            flood.rig.restart(Cut::Torn);
        }
        let last = flood.rig.store.replica_state(of_volume(0)).expect("the copy is there").last;
        flood.volumes[0] = (last.lsn.0, Vec::new());
        flood.assert_recovers(0);
    }
}

#[test]
fn a_volume_that_writes_faster_than_the_disk_leaves_room_for_the_others() {
    let mut flood = Flood::new(1, 1);
    flood.fill(4);
    let rig = &mut flood.rig;
    rig.call(|store, _, out| store.create_replica(of_volume(9), out));
    for lsn in 1..=100 {
        let number = rig.order(of_volume(9), append(vec![write(1, lsn, 1, 1)]));
        run_until_blocked(rig);
        assert!(matches!(rig.outcomes.get(&number), Some(StoreOutcome::Appended { .. })), "write {lsn}");
        rig.order(of_volume(9), StoreOrder::Commit { lsn: Lsn(lsn) });
    }
    flood.assert_recovers(0);
}

#[test]
fn an_uncommitted_record_with_damaged_data_does_not_hold_the_tail() {
    let mut flood = Flood::new(2, 1);
    let rig = &mut flood.rig;
    rig.disk.faults.held = 0..0;
    rig.run(of_volume(1), append(vec![write(1, 1, 7000, 2)]));
    rig.idle();
    rig.restart(Cut::LoseAll);
    rig.call(|store, _, out| store.create_replica(of_volume(0), out));
    let places = places_of(rig, &content(7001, 1, 1));
    rig.disk.flip_bit(places[0] * BLOCK_BYTES as u64, 0);
    flood.assert_recovers(0);
    let rig = &mut flood.rig;
    rig.order(of_volume(1), StoreOrder::Commit { lsn: Lsn(1) });
    assert_eq!(
        rig.run(of_volume(1), read(7000, 2)),
        StoreOutcome::BadBlocks { blocks: vec![BlockIndex(7001)] }
    );
}

/// Each retained record has a charge in the reserve, although it takes little of the ring.
#[test]
fn small_records_between_restarts_do_not_use_up_the_reserve() {
    let mut rig = Rig::format(48 * MIB, StoreConfig { log_retain_bytes: 8 * MIB, ..small() }, 1);
    rig.call(|store, _, out| store.create_replica(key(0), out));
    rig.unchecked();
    for first in (1..40_000).step_by(100) {
        let outcome = rig.run(key(0), append((first..first + 100).map(|lsn| zero(1, lsn, 0, 1)).collect()));
        assert!(matches!(outcome, StoreOutcome::Appended { .. }), "{outcome:?} after {first} records");
        rig.order(key(0), StoreOrder::Commit { lsn: Lsn(first + 99) });
        if first % 1000 == 1 {
            rig.idle();
            rig.restart(Cut::KeepAll);
        }
    }
}

#[test]
fn a_discard_waits_while_earlier_ones_of_its_volume_are_copied_for_a_snapshot() {
    let mut rig = Rig::format(96 * MIB, small(), 1);
    rig.call(|store, _, out| store.create_replica(key(0), out));
    (1..=20).for_each(|lsn| put(&mut rig, write(1, lsn, lsn as u32 * EXTENT_BLOCKS, EXTENT_BLOCKS)));
    put(&mut rig, boundary(21, 1));
    rig.idle();
    let reserve = |rig: &mut Rig, is_discard| {
        let range = BlockRange::new(BlockIndex(20 * EXTENT_BLOCKS), 1);
        let wanted = WantedSpace::Versions { snapshot: SnapshotNumber(1), range, is_discard, blocks: 0 };
        let number = rig.order(key(0), StoreOrder::ReserveSpace { wanted, after: Lsn(22) });
        rig.outcomes[&number].clone()
    };
    put(&mut rig, zero(1, 22, 0, 20 * EXTENT_BLOCKS));
    assert!(matches!(reserve(&mut rig, false), StoreOutcome::SpaceReserved { .. }), "writes do not wait");
    assert_eq!(reserve(&mut rig, true), StoreOutcome::Refused(StoreRefusal::Backlog));
    rig.idle();
    assert!(matches!(reserve(&mut rig, true), StoreOutcome::SpaceReserved { .. }));
}

/// An owner asks for the next credit before it sends its records, and the owners of several segments ask at once.
#[test]
fn a_discard_waits_for_those_that_have_their_credit_and_are_on_their_way() {
    let mut rig = Rig::format(160 * MIB, small(), 1);
    for segment in 0..2 {
        rig.call(|store, _, out| store.create_replica(key(segment), out));
        let fill = (1..=20).map(|lsn| write(1, lsn, lsn as u32 * EXTENT_BLOCKS, EXTENT_BLOCKS));
        for record in fill.chain([boundary(21, 1)]) {
            let lsn = record.position.lsn;
            rig.run(key(segment), append(vec![record]));
            rig.order(key(segment), StoreOrder::Commit { lsn });
        }
    }
    rig.idle();
    let mut is_granted = |segment, after| {
        let range = BlockRange::new(BlockIndex(0), 20 * EXTENT_BLOCKS);
        let wanted =
            WantedSpace::Versions { snapshot: SnapshotNumber(1), range, is_discard: true, blocks: 0 };
        let outcome = rig.run(key(segment), StoreOrder::ReserveSpace { wanted, after: Lsn(after) });
        outcome != StoreOutcome::Refused(StoreRefusal::Backlog)
    };
    assert!(is_granted(1, 21) && is_granted(0, 21), "an earlier segment never waits for a later one");
    assert!(is_granted(0, 21), "a repeated request replaces the first");
    assert!(!is_granted(0, 22) && !is_granted(1, 21));
}

/// Returns a disk with one block in each of 60,000 extents. The table then has several parts.
fn disk_with_many_pages() -> Rig {
    let config = StoreConfig { journal_bytes: Some(16 * MIB), ..StoreConfig::default() };
    let mut rig = Rig::format(64 << 30, config, 1);
    rig.unchecked();
    for segment in 0..60 {
        rig.call(|store, _, out| store.create_replica(key(segment), out));
        let block = |extent| ImageBlock {
            block: BlockIndex(extent * EXTENT_BLOCKS),
            lsn: Lsn(1),
            checksum: 0,
            data: None,
        };
        rig.run(key(segment), StoreOrder::InstallImage { blocks: (0..1000).map(block).collect() });
    }
    rig.idle();
    rig
}

#[test]
fn a_start_reads_the_pages_only_after_a_crash_and_then_many_at_a_time() {
    let mut rig = disk_with_many_pages();
    let usage = rig.store.usage();
    let metadata = layout(rig.disk.size(), &rig.config).expect("it fits").metadata;
    let reads_pages =
        |o: &&DiskOrder| matches!(o.kind, DiskOrderKind::Read { offset, .. } if metadata.contains(&offset));
    let depth_of_opening = |rig: &mut Rig| {
        let mut depth = 0;
        rig.begin_opening();
        while rig.opened.is_none() {
            depth = depth.max(rig.disk.orders().iter().filter(reads_pages).count());
            rig.step();
        }
        assert_eq!(rig.store.usage().pages_used, usage.pages_used);
        depth
    };
    rig.close();
    assert_eq!(depth_of_opening(&mut rig), 0, "after a clean stop");
    assert_eq!(depth_of_opening(&mut rig), 16, "after a crash");
}

#[test]
fn records_that_arrive_during_a_clean_stop_are_kept() {
    let mut rig = rig();
    put(&mut rig, write(1, 1, 0, 4));
    put(&mut rig, boundary(2, 1));
    rig.close();
    put(&mut rig, write(1, 3, 1, 1));
    rig.idle();
    for _ in 0..2 {
        rig.restart(Cut::LoseAll);
        rig.order(key(0), StoreOrder::Commit { lsn: Lsn(3) });
        rig.idle();
        assert_eq!(joined(rig.run(key(0), read(1, 1))), content(1, 1, 3));
        assert_eq!(snapshot_content(rig.run(key(0), read_snapshot(1, 0, 4))), content(0, 4, 1));
    }
}

#[test]
fn the_generation_passes_that_of_an_earlier_image_but_never_that_of_a_superblock() {
    let on_disk = |rig: &Rig| {
        let blocks = SUPERBLOCK_OFFSETS.map(|at| rig.disk.peek(at / BLOCK_BYTES as u64));
        blocks.map(|block| Superblock::decode(&block).expect("it is valid").generation)
    };

    let mut rig = rig();
    put(&mut rig, write(1, 1, 0, 1));
    rig.idle();
    for (lsn, stops) in [(2, false), (3, true)] {
        let image = on_disk(&rig);
        put(&mut rig, write(1, lsn, 0, 1));
        rig.idle();

        if stops {
            rig.call(|store, now, out| store.close(now, out));
        } else {
            rig.now = rig.store.next_timer().expect("a renewal is due");
            rig.call(|store, now, out| store.timer(now, out));
        }

        while !rig.store.is_closed() && rig.step() {
            rig.call(|store, now, out| store.pump(now, out));
            assert!(on_disk(&rig).iter().all(|found| *found >= rig.store.usage().generation));
        }

        assert!(image.iter().all(|found| *found < rig.store.usage().generation));
        assert!(stops || rig.store.next_timer().is_none(), "an idle disk is left alone");
    }
}

/// Adds empty copies until the store refuses one, and returns their number.
fn fill_with_copies(rig: &mut Rig) -> u32 {
    rig.unchecked();
    for first in (1..50_000).step_by(500) {
        for index in first..first + 500 {
            rig.call(|store, _, out| store.create_replica(key(index), out));
            rig.order(key(index), StoreOrder::Seal { epoch: Epoch(1) });
        }
        rig.settle();
        if core::mem::take(&mut rig.outcomes).into_values().any(|outcome| outcome != StoreOutcome::Sealed) {
            break;
        }
    }
    assert_eq!(rig.store.check_space(), Ok(()));
    rig.store.usage().copies as u32
}

/// Writes the ring's size several times to segment 0, and retries as an owner does.
fn assert_writes_go_on(rig: &mut Rig) {
    let last = rig.store.replica_state(key(0)).expect("the copy is there").last.lsn.0;
    for lsn in last + 1..last + 150 {
        let mut attempts = (0..3).map(|_| rig.run(key(0), append(vec![write(1, lsn, 1, 64)])));
        assert!(attempts.any(|outcome| matches!(outcome, StoreOutcome::Appended { .. })), "write {lsn}");
        rig.order(key(0), StoreOrder::Commit { lsn: Lsn(lsn) });
    }
    assert_eq!(rig.store.check_space(), Ok(()));
}

#[test]
fn a_journal_that_copies_fill_refuses_new_ones_and_keeps_taking_writes() {
    let mut rig = rig();
    put(&mut rig, write(1, 1, 0, 1));
    let copies = fill_with_copies(&mut rig);
    assert_writes_go_on(&mut rig);
    assert_eq!(rig.events, [StoreEvent::JournalFull]);
    assert!(rig.store.usage().journal_fill.percent(copies.into()) > 100, "the control plane refuses first");

    let seal = |rig: &mut Rig| rig.run(key(copies), StoreOrder::Seal { epoch: Epoch(1) });
    assert_eq!(seal(&mut rig), StoreOutcome::Refused(StoreRefusal::Later));
    rig.call(|store, now, out| store.drop_replica(now, key(1), out));
    assert_eq!(seal(&mut rig), StoreOutcome::Sealed);
}

#[test]
fn a_disk_grows_only_as_far_as_its_copies_leave_room_in_the_journal() {
    let mut rig = rig();
    put(&mut rig, write(1, 1, 0, 1));
    let copies = fill_with_copies(&mut rig);
    (1..copies / 4).for_each(|index| rig.call(|store, now, out| store.drop_replica(now, key(index), out)));
    rig.idle();

    let before = rig.store.usage().disk_bytes;
    let device = 256 << 30;
    rig.disk.resize(device);
    rig.restart(Cut::LoseAll);
    assert_eq!(rig.store.usage().disk_bytes, before, "the fill is above the warning");

    for index in copies / 4..copies * 57 / 100 {
        rig.call(|store, now, out| store.drop_replica(now, key(index), out));
    }
    rig.idle();
    rig.restart(Cut::LoseAll);
    let usage = rig.store.usage();
    assert!(usage.journal_fill.percent(usage.copies) < holdfast_types::JournalFill::WARNING_PERCENT);
    let used = usage.disk_bytes;
    assert!((device / 4..device / 4 * 3).contains(&used), "{used}");
    assert_eq!(rig.events.last(), Some(&StoreEvent::GrowthLimited { used, device }));
    assert_writes_go_on(&mut rig);
}

#[test]
fn uncommitted_starts_of_many_segments_leave_room_for_writes() {
    let mut rig = rig();
    rig.unchecked();
    for index in 1..1000 {
        rig.call(|store, _, out| store.create_replica(key(index), out));
        rig.order(key(index), append(vec![record(1, 1, RecordBody::Start)]));
    }
    rig.settle();
    assert!(rig.outcomes.values().any(|outcome| *outcome == StoreOutcome::Refused(StoreRefusal::Later)));
    assert_writes_go_on(&mut rig);
}

#[test]
fn the_fill_of_the_journal_follows_the_snapshots_at_once() {
    let mut rig = rig();
    rig.call(|store, _, _| store.keep_snapshots(key(0), &kept(3, &[1, 2, 3])));
    (1..=3).for_each(|number| put(&mut rig, boundary(number.into(), number)));
    let fill = rig.store.usage().journal_fill;
    assert_eq!(fill.extra, 3 * fill.per_snapshot);

    rig.idle();
    rig.call(|store, _, _| store.keep_snapshots(key(0), &kept(3, &[1, 3])));
    assert_eq!(rig.store.usage().journal_fill.extra, 2 * fill.per_snapshot);
}
