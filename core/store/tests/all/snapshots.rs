//! Tests of the space that snapshots need, and of the cost of reading them.

use crate::common::*;
use holdfast_store::testing::{Cut, Rig, Rng};
use holdfast_store::{SILENT_AFTER, StoreConfig};
use holdfast_types::*;

/// Appends and commits records for segment 0, and remembers the last LSN.
struct Writer {
    rig: Rig,
    lsn: u64,
}

impl Writer {
    fn new(mib: u64, config: StoreConfig) -> Self {
        let mut rig = Rig::format(mib * MIB, config, 1);
        (0..2).for_each(|n| rig.call(|s, _, out| s.create_replica(key(n), out)));
        Self { rig, lsn: 0 }
    }

    fn put(&mut self, record: impl FnOnce(u64) -> Record) {
        self.lsn += 1;
        put(&mut self.rig, record(self.lsn));
    }

    /// Offers a record until the store takes it or is sure that it does not fit. Returns true if it was taken.
    fn offer(&mut self, record: impl Fn(u64) -> Record) -> bool {
        for _ in 0..10 {
            match self.rig.run(key(0), append(vec![record(self.lsn + 1)])) {
                StoreOutcome::Refused(StoreRefusal::Later) => self.rig.idle(),
                StoreOutcome::Refused(StoreRefusal::Full) => return false,
                outcome => {
                    assert!(matches!(outcome, StoreOutcome::Appended { .. }), "{outcome:?}");
                    self.lsn += 1;
                    self.rig.order(key(0), StoreOrder::Commit { lsn: Lsn(self.lsn) });
                    return true;
                }
            }
        }
        panic!("an idle store keeps saying later");
    }

    /// Lets segment 1 take all but `left` of the free extents, and returns its last LSN.
    fn crowd(&mut self, left: u64) -> u64 {
        self.rig.idle();
        let count = self.spare() - left;
        let records = (1..=count).map(|lsn| write(1, lsn, lsn as u32 * EXTENT_BLOCKS, 1)).collect();
        assert!(matches!(self.rig.run(key(1), append(records)), StoreOutcome::Appended { .. }));
        self.rig.order(key(1), StoreOrder::Commit { lsn: Lsn(count) });
        self.rig.idle();
        count
    }

    fn spare(&self) -> u64 {
        self.rig.store.usage().extents_for_new_data
    }

    fn keep(&mut self, known: u32, numbers: &[u32]) {
        self.rig.call(|store, _, _| store.keep_snapshots(key(0), &kept(known, numbers)));
    }

    fn reserve(&mut self, range: BlockRange, after: u64) -> StoreOutcome {
        let wanted =
            WantedSpace::Versions { snapshot: SnapshotNumber(1), range, is_discard: false, blocks: 0 };
        self.rig.run(key(0), StoreOrder::ReserveSpace { wanted, after: Lsn(after) })
    }
}

/// Returns a store with snapshot 1 of `extents` full extents, and `left` free extents.
fn with_snapshot(extents: u32, left: u64) -> (Writer, u64) {
    let mut w = Writer::new(64, StoreConfig { direct_from_blocks: u32::MAX, ..small() });
    (0..extents).for_each(|e| w.put(|lsn| write(1, lsn, e * EXTENT_BLOCKS, EXTENT_BLOCKS)));
    w.put(|lsn| boundary(lsn, 1));
    w.keep(1, &[1]);
    let other = w.crowd(left);
    (w, other)
}

fn extents(first: u32, count: u32) -> BlockRange {
    BlockRange::new(BlockIndex(first * EXTENT_BLOCKS), count * EXTENT_BLOCKS)
}

/// Each pass writes to 30 extents, takes a snapshot, discards the extents and deletes the snapshot. Another copy then
/// takes all but 10 free extents. The log still has the writes, but a restart must not claim space for them again.
#[test]
fn a_restart_does_not_repeat_writes_whose_space_others_have_taken() {
    // The second case frees the pages of the discarded extents too, so that only the state entry is left.
    for passes in [1, 5] {
        let mut writer = Writer::new(64, StoreConfig { log_retain_bytes: 8 * MIB, ..small() });
        for pass in 0..passes {
            let range = extents(pass * 30, 30);
            let snapshot = pass + 1;
            let written: Vec<_> = range.extents().collect();
            for extent in written.iter().rev() {
                writer.put(|lsn| write(1, lsn, extent.first_block().0, 1));
            }

            writer.put(|lsn| boundary(lsn, snapshot));
            writer.rig.idle();
            writer.put(|lsn| zero(1, lsn, range.start.0, range.count));
            writer.keep(snapshot, &[]);
            writer.rig.idle();
        }

        writer.crowd(10);
        writer.rig.restart(Cut::LoseAll);

        assert_eq!(
            writer.rig.store.replica_state(key(0)).map(|state| state.trim.lsn),
            Some(Lsn(0)),
            "the log is kept"
        );
        assert_eq!(writer.spare(), 10);

        writer.rig.idle();
        assert!(writer.rig.store.is_settled());
        assert_eq!(writer.spare(), 10);
    }
}

#[test]
fn a_discard_whose_versions_do_not_fit_is_refused_and_stops_nobody() {
    let (mut w, other) = with_snapshot(16, 4);
    let trim = |w: &mut Writer, e: u32| w.offer(|lsn| zero(1, lsn, e * EXTENT_BLOCKS + 1, EXTENT_BLOCKS - 1));
    assert_eq!((0..16).filter(|e| trim(&mut w, *e)).count(), 4);
    // The other segment writes three times the journal's size over its own blocks.
    for lsn in other + 1..=other + 48 {
        let outcome = w.rig.run(key(1), append(vec![write(1, lsn, EXTENT_BLOCKS, EXTENT_BLOCKS)]));
        assert!(matches!(outcome, StoreOutcome::Appended { .. }), "{outcome:?}");
        w.rig.order(key(1), StoreOrder::Commit { lsn: Lsn(lsn) });
    }
    assert_eq!(joined(w.rig.run(key(0), read_snapshot(1, 0, EXTENT_BLOCKS))), content(0, EXTENT_BLOCKS, 1));
    // After the snapshot is deleted, the discards need no space, even after a restart that precedes the next cluster map.
    w.keep(1, &[]);
    w.rig.idle();
    assert!((0..16).all(|e| trim(&mut w, e)));
    w.rig.restart(Cut::LoseAll);
    w.rig.idle();
    assert!(w.rig.store.is_settled());
    assert_eq!(w.spare(), 4);
}

#[test]
fn versions_that_fill_the_disk_exactly_are_stored_despite_a_power_cut_at_any_step() {
    for (steps, cut) in
        (0..).flat_map(|steps| [Cut::LoseAll, Cut::Torn, Cut::KeepAll].map(|cut| (steps, cut)))
    {
        let (mut w, _) = with_snapshot(2, 2);
        (0..2).for_each(|e| w.put(|lsn| zero(1, lsn, e * EXTENT_BLOCKS + 1, EXTENT_BLOCKS - 1)));
        w.rig.call(|store, now, out| store.checkpoint(now, out));
        let is_over = !(0..steps).all(|_| w.rig.step());
        w.rig.restart(cut);
        w.rig.order(key(0), StoreOrder::Commit { lsn: Lsn(w.lsn) });
        w.rig.idle();
        assert!(w.rig.store.is_settled(), "{cut:?} after {steps} steps");
        let all = [content(0, EXTENT_BLOCKS, 1), content(EXTENT_BLOCKS, EXTENT_BLOCKS, 2)].concat();
        assert!(joined(w.rig.run(key(0), read_snapshot(1, 0, 2 * EXTENT_BLOCKS))) == all);
        if is_over {
            return assert!(steps > 10);
        }
    }
}

#[test]
fn direct_writes_keep_their_promised_space_until_their_pages_are_durable() {
    for steps in 0..12 {
        let mut w = Writer::new(64, small());
        (0..8).for_each(|e| w.put(|lsn| write(1, lsn, e * EXTENT_BLOCKS, 32)));
        w.rig.call(|store, now, out| store.checkpoint(now, out));
        (0..steps).for_each(|_| _ = w.rig.step());
        // Another copy takes all the space that it can get. The power fails as soon as its records are durable.
        let records = (1..=w.spare()).map(|lsn| write(1, lsn, lsn as u32 * EXTENT_BLOCKS, 1)).collect();
        let number = w.rig.order(key(1), append(records));
        while !w.rig.outcomes.contains_key(&number) {
            w.rig.step();
        }
        w.rig.restart(Cut::LoseAll);
        assert_eq!(w.rig.store.check_space(), Ok(()), "after {steps} steps");
    }
}

#[test]
fn a_learner_keeps_versions_only_after_the_records_that_its_comparison_has_skipped() {
    let (mut w, _) = with_snapshot(1, 4);
    // The learner misses record 3, which discards block 0, and record 4, which is the boundary of snapshot 2.
    w.rig.run(key(0), StoreOrder::Reset { base: LogPosition::new(Epoch(1), Lsn(4)), sealed: Epoch(1) });
    w.lsn = 4;
    w.keep(2, &[2]);
    // The comparison has skipped the stale block, because record 5 changes it.
    let boundaries = vec![Boundary { lsn: Lsn(4), snapshot: SnapshotNumber(2) }];
    let resume = StoreOrder::Snapshot(SnapshotOp::Resume { base: Lsn(4), after: Lsn(5), boundaries });
    let later = StoreOutcome::Snapshot(SnapshotAnswer::Refused(StoreRefusal::Later));
    assert_eq!(w.rig.run(key(0), resume.clone()), later);
    w.put(|lsn| write(1, lsn, 0, 1));
    assert_eq!(w.rig.run(key(0), resume), StoreOutcome::Snapshot(SnapshotAnswer::Resumed(Lsn(5))));
    w.rig.run(key(0), StoreOrder::Complete { dedup: DedupState::default() });
    assert!(snapshot_content(w.rig.run(key(0), read_snapshot(2, 0, 1))) == [0; BLOCK_BYTES]);
}

/// Runs a request while a client writes block 0 again. Other copies commit that record before it is durable here.
fn run_beside_a_write(w: &mut Writer, op: SnapshotOp) -> StoreOutcome {
    let number = w.rig.order(key(0), StoreOrder::Snapshot(op));
    w.lsn += 1;
    w.rig.order(key(0), append(vec![write(1, w.lsn, 0, 1)]));
    w.rig.order(key(0), StoreOrder::Commit { lsn: Lsn(w.lsn) });
    w.rig.settle();
    w.rig.outcomes.remove(&number).expect("the request has ended")
}

fn listed(outcome: StoreOutcome) -> Vec<(u32, u32, u32)> {
    let StoreOutcome::Snapshot(SnapshotAnswer::Listed { versions, .. }) = outcome else {
        panic!("{outcome:?}")
    };
    versions.iter().map(|version| (version.block.0, version.first.0, version.last.0)).collect()
}

#[test]
fn a_learner_keeps_no_version_of_a_stale_block_that_is_written_twice() {
    let (mut w, _) = with_snapshot(1, 4);
    // The learner misses the same records as above, so its block 0 is stale.
    w.rig.run(key(0), StoreOrder::Reset { base: LogPosition::new(Epoch(1), Lsn(4)), sealed: Epoch(1) });
    w.lsn = 4;
    w.keep(2, &[2]);
    w.put(|lsn| write(1, lsn, 0, 1));

    let boundaries = vec![Boundary { lsn: Lsn(4), snapshot: SnapshotNumber(2) }];
    let outcome = run_beside_a_write(&mut w, SnapshotOp::Resume { base: Lsn(4), after: Lsn(5), boundaries });
    assert_eq!(outcome, StoreOutcome::Snapshot(SnapshotAnswer::Resumed(Lsn(6))));

    w.rig.run(key(0), StoreOrder::Complete { dedup: DedupState::default() });
    w.rig.idle();
    assert!(snapshot_content(w.rig.run(key(0), read_snapshot(2, 0, 1))) == [0; BLOCK_BYTES]);
}

/// A learner has overwritten the block with record 3, and only this list can tell it of the version.
#[test]
fn the_list_has_the_version_of_a_block_that_is_written_again_and_again() {
    let (mut w, _) = with_snapshot(1, 4);
    w.put(|lsn| write(1, lsn, 0, 1));
    w.put(|lsn| write(1, lsn, 0, 1));

    let outcome = run_beside_a_write(&mut w, SnapshotOp::List { from: 0, after: Lsn(3) });
    assert_eq!(listed(outcome), [(0, 1, 1)]);
}

/// A learner with an older map would look the version up through snapshot 2, whose boundary the owner has forgotten.
#[test]
fn a_listed_version_ends_at_a_snapshot_that_still_exists() {
    let (mut w, _) = with_snapshot(1, 4);
    w.put(|lsn| boundary(lsn, 2));
    w.put(|lsn| write(1, lsn, 0, 1));
    w.keep(2, &[1]);

    let outcome = w.rig.run(key(0), StoreOrder::Snapshot(SnapshotOp::List { from: 0, after: Lsn(4) }));
    assert_eq!(listed(outcome), [(0, 1, 1)]);
}

#[test]
fn a_credit_keeps_its_space_from_others_and_counts_only_blocks_that_exist() {
    let (mut w, other) = with_snapshot(8, 2);
    let is_reserved = |outcome: StoreOutcome| matches!(outcome, StoreOutcome::SpaceReserved { .. });
    assert_eq!(w.reserve(extents(0, 4), w.lsn), StoreOutcome::Refused(StoreRefusal::Full));
    assert!(is_reserved(w.reserve(extents(6, 500), w.lsn)), "only two of these extents hold data");
    let new_data = append(vec![write(1, other + 1, 0, 1)]);
    assert_eq!(w.rig.run(key(1), new_data), StoreOutcome::Refused(StoreRefusal::Full));
    // The first discard is still on its way when the owner asks for the second one.
    assert!(!is_reserved(w.reserve(extents(0, 2), w.lsn + 1)));
    w.put(|lsn| zero(1, lsn, 6 * EXTENT_BLOCKS, 500 * EXTENT_BLOCKS));
}

#[test]
fn data_that_is_newer_than_the_snapshot_can_be_discarded_on_a_full_disk() {
    for restarts in [false, true] {
        let (mut w, _) = with_snapshot(1, 8);
        (1..9).for_each(|e| w.put(|lsn| write(1, lsn, e * EXTENT_BLOCKS, EXTENT_BLOCKS)));
        w.rig.idle();
        if restarts {
            w.rig.restart(Cut::LoseAll);
        }
        assert_eq!(w.spare(), 0);
        assert!(matches!(w.reserve(extents(1, 8), w.lsn), StoreOutcome::SpaceReserved { .. }));
        w.put(|lsn| zero(1, lsn, EXTENT_BLOCKS, 8 * EXTENT_BLOCKS));
        w.rig.idle();
        assert_eq!(w.spare(), 8);
    }
}

#[test]
fn all_credits_together_take_an_eighth_of_the_space_and_expire_on_an_idle_disk() {
    let mut w = Writer::new(128, small());
    let before = w.spare();
    for n in 0..40 {
        w.rig.call(|s, _, out| s.create_replica(key(n), out));
        let wanted = WantedSpace::Versions {
            snapshot: SnapshotNumber(1),
            range: extents(0, 0),
            is_discard: false,
            blocks: 0,
        };
        w.rig.run(key(n), StoreOrder::ReserveSpace { wanted, after: Lsn(0) });
    }
    assert_eq!(w.spare(), before - before / 8);
    while let Some(time) = w.rig.store.next_timer() {
        w.rig.now = time;
        w.rig.call(|store, now, out| store.timer(now, out));
    }
    assert_eq!(w.spare(), before);
}

#[test]
fn the_credits_of_a_lagging_copy_do_not_add_up() {
    // The owner leaves all of each credit unused, or half of it, or a snapshot has voided it.
    for unused_halves in [2, 1, 0] {
        let mut w = Writer::new(128, small());
        let before = w.spare();
        let mut blocks = 0;

        for after in 1..=200 {
            let range = extents(0, 0);
            let wanted =
                WantedSpace::Versions { snapshot: SnapshotNumber(1), range, is_discard: false, blocks };
            let outcome = w.rig.run(key(0), StoreOrder::ReserveSpace { wanted, after: Lsn(after) });
            let StoreOutcome::SpaceReserved { credit, .. } = outcome else { panic!("{outcome:?}") };
            blocks = credit * unused_halves / 2;
        }
        assert!(w.spare() >= before - before / 8, "{} of {before} extents are left", w.spare());
    }
}

#[test]
fn a_large_request_gets_the_discarded_extents_that_the_log_still_points_to() {
    let mut w = Writer::new(64, StoreConfig { log_retain_bytes: 8 * MIB, ..small() });
    (0..20).for_each(|e| w.put(|lsn| write(1, lsn, e * EXTENT_BLOCKS, 16)));
    w.crowd(2);
    w.put(|lsn| zero(1, lsn, 0, 20 * EXTENT_BLOCKS));
    w.rig.idle();
    assert_eq!(w.spare(), 22);
    let first = w.lsn + 1;
    let records =
        append((0..15).map(|n| write(1, first + u64::from(n), (100 + n) * EXTENT_BLOCKS, 1)).collect());
    assert_eq!(w.rig.run(key(0), records.clone()), StoreOutcome::Refused(StoreRefusal::Later));
    assert!(matches!(w.rig.run(key(0), records), StoreOutcome::Appended { .. }));
}

#[test]
fn a_clone_gets_the_extent_for_its_discard_bits_on_a_full_disk() {
    let mut w = Writer::new(256, small());
    w.crowd(0);
    let mut reserve = |extent| {
        w.rig.run(key(0), StoreOrder::ReserveSpace { wanted: WantedSpace::Extent(extent), after: Lsn(0) })
    };
    assert_eq!(reserve(ExtentIndex(0)), StoreOutcome::Refused(StoreRefusal::Full));
    assert!(matches!(reserve(DISCARD_EXTENT), StoreOutcome::SpaceReserved { .. }));
}

#[test]
fn a_reset_keeps_a_round_from_overwriting_blocks_without_their_versions() {
    for steps in 0..12 {
        let (mut w, _) = with_snapshot(1, 4);
        w.put(|lsn| write(1, lsn, 0, 1));
        // After a restart, the round needs no journal entry that the reset could share a batch with.
        w.put(|lsn| record(1, lsn, RecordBody::Start));
        w.rig.restart(Cut::LoseAll);
        w.rig.call(|store, now, out| store.checkpoint(now, out));
        w.rig.order(key(0), StoreOrder::Reset { base: LogPosition::new(Epoch(2), Lsn(9)), sealed: Epoch(2) });
        // Nobody pumps the store, so the reset does not reach the journal.
        for _ in 0..steps {
            let Some(done) = w.rig.disk.step() else { break };
            w.rig.call(|store, now, out| store.disk_done(now, done, out));
        }
        w.rig.restart(Cut::KeepAll);
        w.rig.idle();
        assert!(
            snapshot_content(w.rig.run(key(0), read_snapshot(1, 0, 1))) == content(0, 1, 1),
            "after {steps} steps"
        );
    }
}

#[test]
fn a_block_of_any_snapshot_costs_at_most_three_disk_reads() {
    const SNAPSHOTS: u32 = 40;
    const BLOCKS: u32 = 4 * EXTENT_BLOCKS;
    let mut writer = Writer::new(64, small());
    let mut rng = Rng(1);
    let mut live = vec![None; BLOCKS as usize];
    let mut states = Vec::new();

    // Take each snapshot after 60 random writes. `states` keeps, for each snapshot, the LSN that wrote each block.
    for snapshot in 1..=SNAPSHOTS {
        for _ in 0..60 {
            let block = rng.below(u64::from(BLOCKS - 4)) as u32;
            writer.put(|lsn| write(1, lsn, block, 4));
            live[block as usize..][..4].fill(Some(writer.lsn));
        }
        writer.put(|lsn| boundary(lsn, snapshot));
        states.push(live.clone());
    }

    writer.rig.idle();
    assert!(writer.rig.store.extents_of(key(0)) > 30, "the versions need more pages than the cache holds");

    // Read random blocks of each snapshot. The three reads are the live extent's page, a page of versions, and the data.
    for (snapshot, state) in (1..).zip(states) {
        for block in (0..20).map(|_| rng.below(BLOCKS.into()) as u32) {
            let number = writer.rig.order(key(0), read_snapshot(snapshot, block, 1));
            let mut reads = 0;
            while !writer.rig.outcomes.contains_key(&number) {
                reads += u32::from(writer.rig.step());
            }

            let expected =
                state[block as usize].map_or(vec![0; BLOCK_BYTES], |lsn| content(block, 1, lsn).to_vec());
            assert!(snapshot_content(writer.rig.outcomes.remove(&number).unwrap()) == expected);
            assert!(reads <= 3, "{reads} reads for block {block} of snapshot {snapshot}");
        }
    }
}

#[test]
fn partial_discards_wait_when_their_tombstones_exceed_the_memory_limit() {
    let mut w = Writer::new(128, small());
    (0..100).for_each(|e| w.put(|lsn| write(1, lsn, e * EXTENT_BLOCKS, 1)));
    w.rig.idle();
    // The disk completes nothing, so writeback cannot make room.
    let accepted = (0..100).take_while(|e| {
        let lsn = w.lsn + 1 + u64::from(*e);
        let number =
            w.rig.order(key(0), append(vec![zero(1, lsn, e * EXTENT_BLOCKS + 1, EXTENT_BLOCKS - 1)]));
        w.rig.order(key(0), StoreOrder::Commit { lsn: Lsn(lsn) });
        !w.rig.outcomes.contains_key(&number)
    });
    let accepted = accepted.count() as u64;
    assert!((1..30).contains(&accepted), "{accepted} discards of 32 KiB each fit into 768 KiB");
    w.lsn += accepted;
    w.rig.settle();
    assert!(w.offer(|lsn| zero(1, lsn, 99 * EXTENT_BLOCKS + 1, EXTENT_BLOCKS - 1)));
}

/// Deletes snapshot 2, and restarts after 0, 1, 2 and more writeback rounds, until no work was left to interrupt. In the
/// end, the versions of snapshot 1 must take one extent beside the live ones.
#[test]
fn the_space_of_a_deleted_snapshot_is_freed_despite_a_restart_at_any_time() {
    const EXTENTS: u32 = 3;
    let keep = |rig: &mut Rig, numbers: &[u32]| rig.store.keep_snapshots(key(0), &kept(2, numbers));
    for rounds in 0.. {
        let mut rig = rig();
        keep(&mut rig, &[1, 2]);

        // Snapshot 1 holds one block of each extent, and snapshot 2 holds all. They share each version extent.
        let mut lsn = 0;
        for (snapshot, first, count) in [(1, 0, 1), (2, 1, EXTENT_BLOCKS - 1), (3, 0, EXTENT_BLOCKS)] {
            for extent in 0..EXTENTS {
                lsn += 1;
                put(&mut rig, write(1, lsn, extent * EXTENT_BLOCKS + first, count));
                rig.idle();
            }
            lsn += 1;
            put(&mut rig, boundary(lsn, snapshot));
        }
        assert_eq!(rig.store.extents_of(key(0)), u64::from(2 * EXTENTS));

        keep(&mut rig, &[1]);
        for _ in 0..rounds {
            rig.now = rig.now.max(rig.store.next_timer().unwrap_or_default());
            rig.call(|store, now, out| store.timer(now, out));
            rig.settle();
        }
        let is_over = rig.store.next_timer().is_none();

        rig.restart(Cut::KeepAll);
        keep(&mut rig, &[1]);
        rig.idle();

        assert_eq!(rig.store.extents_of(key(0)), u64::from(EXTENTS + 1), "after {rounds} rounds");

        // Snapshot 1 still reads the first block of each extent, which the first three records wrote.
        for extent in 0..EXTENTS {
            let block = extent * EXTENT_BLOCKS;
            assert_eq!(
                joined(rig.run(key(0), read_snapshot(1, block, 1))),
                content(block, 1, u64::from(extent) + 1)
            );
        }

        if is_over {
            return assert!(rounds > 2, "the compaction takes several rounds");
        }
    }
}

/// A write is accepted on a full disk, because its version fits into an existing version extent. That extent becomes empty
/// before the write is committed. Its page must stay available, since there is no other.
#[test]
fn a_record_that_counted_on_an_emptied_version_extent_reuses_its_page() {
    // Snapshot 1 gets one version, of block 0. Snapshot 2 follows.
    let (mut writer, _) = with_snapshot(1, 46);
    writer.put(|lsn| write(1, lsn, 0, 1));
    writer.put(|lsn| boundary(lsn, 2));
    writer.keep(2, &[1, 2]);
    writer.rig.idle();

    // A learner's tombstones take all spare pages, and its data takes the others.
    writer.rig.run(key(1), StoreOrder::Reset { base: LogPosition::new(Epoch(1), Lsn(1)), sealed: Epoch(1) });
    let tombstones = 100;
    let spare = writer.spare() as u32;
    for extent in 0..tombstones + spare {
        let record = if extent < tombstones { zero } else { write };
        let record = record(1, u64::from(extent) + 2, extent * EXTENT_BLOCKS, 1);
        let commit = StoreOrder::Commit { lsn: record.position.lsn };
        assert!(matches!(writer.rig.run(key(1), append(vec![record])), StoreOutcome::Appended { .. }));
        writer.rig.order(key(1), commit);
        writer.rig.idle();
    }

    // The version of this write fits beside the only one of snapshot 1, until that snapshot is deleted.
    let lsn = Lsn(writer.lsn + 1);
    assert!(matches!(
        writer.rig.run(key(0), append(vec![write(1, lsn.0, 1, 1)])),
        StoreOutcome::Appended { .. }
    ));
    writer.keep(2, &[2]);
    writer.rig.idle();
    writer.rig.order(key(0), StoreOrder::Commit { lsn });
    writer.rig.idle();

    assert_eq!(writer.rig.store.check_space(), Ok(()));
    assert_eq!(snapshot_content(writer.rig.run(key(0), read_snapshot(2, 1, 1))), content(1, 1, 1));
}

#[test]
fn a_copy_that_lacks_the_boundary_defers_a_large_discard_instead_of_failing_it() {
    let mut w = Writer::new(128, small());
    assert_eq!(w.reserve(extents(0, 1000), 1), StoreOutcome::Refused(StoreRefusal::Later));

    // The owner takes `Later` for a full disk after two seconds, which a slow disk may need for the boundary.
    let range = extents(0, 1000);
    let wanted = WantedSpace::Versions { snapshot: SnapshotNumber(1), range, is_discard: true, blocks: 0 };
    let outcome = w.rig.run(key(0), StoreOrder::ReserveSpace { wanted, after: Lsn(1) });
    assert_eq!(outcome, StoreOutcome::Refused(StoreRefusal::Backlog));
}

/// The owner obeys a deferral even if it has a quorum without that copy.
#[test]
fn a_hung_disk_that_lacks_the_boundary_holds_no_request_back() {
    let mut rig = Writer::new(128, small()).rig;
    rig.order(key(0), append(vec![write(1, 1, 0, 1)]));
    rig.call(|store, now, out| store.pump(now, out));
    rig.now += SILENT_AFTER;
    rig.call(|store, now, out| store.timer(now, out));
    assert!(rig.store.is_silent());

    for is_discard in [false, true] {
        let range = extents(0, 1000);
        let wanted = WantedSpace::Versions { snapshot: SnapshotNumber(1), range, is_discard, blocks: 0 };
        let number = rig.order(key(0), StoreOrder::ReserveSpace { wanted, after: Lsn(2) });
        assert!(matches!(rig.outcomes[&number], StoreOutcome::SpaceReserved { .. }), "{is_discard}");
    }
}

/// Each round writes a state entry, and a backlog of discards can need hundreds of rounds.
#[test]
fn rounds_that_keep_versions_do_not_stop_a_crowded_journal() {
    let mut rig = rig();
    rig.call(|store, _, out| store.create_replica(key(1), out));
    put(&mut rig, write(1, 1, 0, EXTENT_BLOCKS));
    rig.idle();
    let layer = |n: u32| [boundary(2 * u64::from(n), n), zero(1, 2 * u64::from(n) + 1, n, 1)];
    rig.run(key(0), append((1..=250).flat_map(layer).collect()));
    rig.order(key(0), StoreOrder::Commit { lsn: Lsn(501) });

    let used = |rig: &Rig| rig.store.usage().journal_used;
    let mut lsn = 0;
    let mut peak = 0;

    for _ in 0..20 {
        let records = (1..=200).map(|n| write(1, lsn + u64::from(n), 2 * (n % 100), 1)).collect();
        let number = rig.order(key(1), append(records));
        while !rig.outcomes.contains_key(&number) {
            assert!(rig.step(), "the journal is stuck");
            peak = peak.max(used(&rig));
        }
        assert!(matches!(rig.outcomes[&number], StoreOutcome::Appended { .. }));
        lsn += 200;
        rig.order(key(1), StoreOrder::Commit { lsn: Lsn(lsn) });
    }

    assert!(peak > 8 * MIB, "the ring was never crowded: {peak}");
    assert_eq!(snapshot_content(rig.run(key(0), read_snapshot(250, 250, 1))), content(250, 1, 1));
}
