//! Random requests and power cuts, checked against a model. Acknowledged data must survive, reads must be
//! correct, no space may leak, and no power cut may be reported as damage. The rig checks the invariant of the
//! disk's space after every step.

use crate::common::*;
use holdfast_store::layout::GROWTH_MIN_BYTES;
use holdfast_store::testing::{Cut, Rig, Rng};
use holdfast_store::{StoreConfig, StoreEvent};
use holdfast_types::*;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

const SEGMENTS: u32 = 3;
const BLOCKS: u64 = 5 * EXTENT_BLOCKS as u64;

/// The expected state of one segment.
#[derive(Default)]
struct Model {
    /// Record `i` has LSN `i + 1`.
    log: Vec<Record>,
    /// The log as it was before a truncation that has not been acknowledged yet.
    before_cut: Option<Vec<Record>>,
    epoch: u64,
    sealed_order: Option<(u64, u64)>,
    sealed: u64,
    durable: u64,
    commit: u64,
    /// The LSNs of each append that has no outcome yet.
    appends: BTreeMap<u64, RangeInclusive<u64>>,
    reads: BTreeMap<u64, (BlockRange, u64)>,
    /// The block at which the sequential write stream continues.
    stream: u32,
    /// The highest snapshot number that was assigned, and the snapshots that are not deleted.
    last_snapshot: u32,
    kept: Vec<u32>,
}

/// Returns the LSN of the write that `block` holds at commit position `commit`, or `None` if the block is
/// absent.
fn holder(log: &[Record], block: u32, commit: u64) -> Option<u64> {
    let touching = |r: &&Record| r.range().is_some_and(|g| (g.start.0..g.end().0).contains(&block));
    let last = log[..commit as usize].iter().rev().find(touching)?;
    matches!(last.body, RecordBody::Write(_)).then_some(last.position.lsn.0)
}

impl Model {
    /// Returns the LSN at which a snapshot ends, if its boundary is committed.
    fn end_of(&self, snapshot: u32) -> Option<u64> {
        let ends = |r: &&Record| match r.body {
            RecordBody::Fence { gateway, .. } => {
                Generation::from_fence(gateway).is_some_and(|g| g.snapshot().0 >= snapshot)
            }
            _ => false,
        };
        self.log[..self.commit as usize].iter().find(ends).map(|r| r.position.lsn.0)
    }

    fn check_read(&self, range: BlockRange, commits: RangeInclusive<u64>, data: &[u8]) {
        for (block, got) in range.blocks().zip(data.as_chunks::<BLOCK_BYTES>().0) {
            let fits = commits.clone().any(|commit| match holder(&self.log, block.0, commit) {
                Some(lsn) => got[..] == content(block.0, 1, lsn),
                None => got.iter().all(|b| *b == 0),
            });
            assert!(fits, "block {} at commits {commits:?}: {:?}", block.0, &got[..8]);
        }
    }
}

struct Run {
    rig: Rig,
    rng: Rng,
    models: Vec<Model>,
    /// True if the copies take snapshots, on a disk that is too small for all of them.
    is_crowded: bool,
    full_refusals: u32,
}

impl Run {
    fn new(seed: u64, is_crowded: bool) -> Self {
        let mut rng = Rng(seed);
        let config = StoreConfig {
            dirty_limit_bytes: (128 + rng.below(1024) as usize) << 10,
            log_memory_bytes: (rng.below(512) as usize) << 10,
            log_retain_bytes: rng.below(8) << 20,
            direct_from_blocks: 1 + rng.below(16) as u32,
            ..small()
        };
        let size = if is_crowded { 30 + rng.below(12) } else { 48 };
        let mut rig = Rig::format(size * MIB, config, seed);
        for n in 0..SEGMENTS {
            rig.call(|s, _, out| s.create_replica(key(n), out));
        }
        let models = (0..SEGMENTS).map(|_| Model { epoch: 1, ..Model::default() }).collect();
        Self { rig, rng, models, is_crowded, full_refusals: 0 }
    }

    fn random_record(&mut self, n: usize, lsn: u64) -> Record {
        let epoch = self.models[n].epoch;
        if self.is_crowded && self.rng.one_in(12) {
            let model = &mut self.models[n];
            model.last_snapshot += 1;
            model.kept.push(model.last_snapshot);
            return record(epoch, lsn, boundary(lsn, model.last_snapshot).body);
        }

        if self.rng.one_in(3) {
            return self.next_of_stream(n, lsn);
        }

        let most = if self.rng.one_in(6) { 256 } else { 8 };
        let count = 1 + self.rng.below(most) as u32;
        let block = self.rng.below(BLOCKS - u64::from(count)) as u32;
        match self.rng.below(12) {
            0 => record(epoch, lsn, RecordBody::Start),
            1 => zero(epoch, lsn, block, count),
            2 => zero(epoch, lsn, block / EXTENT_BLOCKS * EXTENT_BLOCKS, EXTENT_BLOCKS),
            3 if self.is_crowded => {
                zero(epoch, lsn, block / EXTENT_BLOCKS * EXTENT_BLOCKS + 1, EXTENT_BLOCKS - 1)
            }
            _ => write(epoch, lsn, block, count),
        }
    }

    /// Returns the next sequential write, which never crosses an extent boundary. The stream occasionally
    /// restarts at a random extent.
    fn next_of_stream(&mut self, n: usize, lsn: u64) -> Record {
        let at = self.models[n].stream;
        let may_cross = !self.is_crowded && u64::from(at) < BLOCKS && lsn.is_multiple_of(2);
        let is_new = at.is_multiple_of(EXTENT_BLOCKS) && !may_cross || self.rng.one_in(20);
        let extents = BLOCKS / u64::from(EXTENT_BLOCKS);
        let start = if is_new { self.rng.below(extents) as u32 * EXTENT_BLOCKS } else { at };
        let most = if self.rng.one_in(4) { EXTENT_BLOCKS } else { 64 };
        let left = EXTENT_BLOCKS - start % EXTENT_BLOCKS;
        let count = left.min(1 + self.rng.below(most.into()) as u32);
        self.models[n].stream = start + count;
        write(self.models[n].epoch, lsn, start, count)
    }

    fn append(&mut self, n: usize) {
        if self.models[n].before_cut.is_some() {
            return;
        }

        let mut cut_after = None;
        let last = self.models[n].log.len() as u64;
        let commit = self.models[n].commit;
        if last > commit && self.rng.one_in(15) && self.models[n].appends.is_empty() {
            let model = &mut self.models[n];
            let after = commit + self.rng.below(last - commit);
            model.epoch += 1;
            model.before_cut = Some(model.log.clone());
            model.log.truncate(after as usize);
            model.durable = model.durable.min(after);
            cut_after = Some(Lsn(after));
        }

        let from = self.models[n].log.len() as u64;
        let records: Vec<Record> =
            (1..=1 + self.rng.below(3)).map(|i| self.random_record(n, from + i)).collect();
        let model = &mut self.models[n];
        model.log.extend(records.iter().cloned());

        let order = StoreOrder::Append { cut_after, records, sealed: Epoch(model.epoch) };
        let number = self.rig.order(key(n as u32), order);
        let last = self.models[n].log.len() as u64;
        self.models[n].appends.insert(number, from + 1..=last);
    }

    /// Takes the outcomes of the finished appends, reads and seals from the rig. Checks each against the model of its
    /// copy, which holds the expected log, and updates that model.
    fn take_outcomes(&mut self) {
        for (n, model) in self.models.iter_mut().enumerate() {
            let done = |number: &u64| self.rig.outcomes.contains_key(number);
            let appended: Vec<u64> = model.appends.keys().copied().filter(done).collect();
            for number in appended {
                let (first, last) = model.appends.remove(&number).expect("listed just now").into_inner();
                let outcome = self.rig.outcomes.remove(&number).expect("filtered just now");
                if let StoreOutcome::Refused(refusal) = outcome {
                    // A refused append leaves the log unchanged.
                    assert!(
                        refusal == StoreRefusal::Later || self.is_crowded && refusal == StoreRefusal::Full
                    );
                    self.full_refusals += u32::from(refusal == StoreRefusal::Full);
                    match model.before_cut.take() {
                        Some(log) => (model.durable, model.log) = (log.len() as u64, log),
                        None => model.log.truncate(first as usize - 1),
                    }
                    continue;
                }

                assert!(
                    matches!(outcome, StoreOutcome::Appended { last: l } if l.lsn.0 == last),
                    "{outcome:?}"
                );
                model.durable = model.durable.max(last);
                model.sealed = model.sealed.max(model.epoch);
                model.before_cut = None;
            }

            // A read may show any commit position between its start and now.
            let read: Vec<u64> =
                model.reads.keys().copied().filter(|r| self.rig.outcomes.contains_key(r)).collect();
            for number in read {
                let (range, from) = model.reads.remove(&number).expect("listed just now");
                let outcome = self.rig.outcomes.remove(&number).expect("filtered just now");
                model.check_read(range, from..=model.commit, &joined(outcome));
            }

            if let Some((number, epoch)) = model.sealed_order
                && self.rig.outcomes.remove(&number).is_some()
            {
                model.sealed = model.sealed.max(epoch);
                model.sealed_order = None;
            }

            // An append may wait for room in the journal.
            if model.appends.is_empty() {
                let last = self.rig.store.replica_state(key(n as u32)).map(|s| s.last.lsn.0);
                assert_eq!(last, Some(model.log.len() as u64));
            }
        }
    }

    /// Takes one random action on a random copy. The width of each range is the action's weight out of 20.
    fn act(&mut self) {
        let n = self.rng.below(u64::from(SEGMENTS)) as usize;
        let segment = key(n as u32);
        match self.rng.below(20) {
            0 if self.is_crowded => self.act_on_snapshots(n),
            0..7 => self.append(n),
            7..11 => {
                // Commit up to a random durable record.
                let model = &mut self.models[n];
                let uncommitted = model.durable.saturating_sub(model.commit);
                model.commit += self.rng.below(uncommitted + 1);
                let lsn = Lsn(model.commit);
                self.rig.order(segment, StoreOrder::Commit { lsn });
            }
            11..14 => {
                // Start a read, and remember the commit position at its start.
                let count = 1 + self.rng.below(40) as u32;
                let range = BlockRange::new(BlockIndex(self.rng.below(BLOCKS) as u32), count);
                let number = self.rig.order(segment, StoreOrder::Read { range });
                let from = self.models[n].commit;
                self.models[n].reads.insert(number, (range, from));
            }
            14 if self.models[n].sealed_order.is_none() && self.models[n].appends.is_empty() => {
                // Seal the copy for a new epoch.
                self.models[n].epoch += 1;
                let epoch = self.models[n].epoch;
                let number = self.rig.order(segment, StoreOrder::Seal { epoch: Epoch(epoch) });
                self.models[n].sealed_order = Some((number, epoch));
            }
            15 if self.rng.one_in(2) => {
                // Reserve space that no record uses, or for a record that is already in flight. The
                // accounting must stay correct.
                let extent = ExtentIndex((self.rng.below(BLOCKS) / u64::from(EXTENT_BLOCKS)) as u32);
                let after = Lsn((self.models[n].log.len() as u64 + 3).saturating_sub(self.rng.below(6)));
                let number = self
                    .rig
                    .order(segment, StoreOrder::ReserveSpace { wanted: WantedSpace::Extent(extent), after });
                let outcome = self.rig.outcomes.remove(&number);
                assert!(
                    self.is_crowded || matches!(outcome, Some(StoreOutcome::SpaceReserved { .. })),
                    "{outcome:?}"
                );
                self.rig.now += Duration::from_secs(self.rng.below(5));
            }
            15 => {
                // Sometimes jump to the store's next timer.
                if let Some(time) = self.rig.store.next_timer().filter(|_| self.rng.one_in(4)) {
                    self.rig.now = self.rig.now.max(time);
                    self.rig.call(|s, now, out| s.timer(now, out));
                }
            }
            _ => {
                // Let the disk complete some requests.
                for _ in 0..self.rng.below(12) {
                    self.rig.step();
                    self.take_outcomes();
                }
            }
        }

        self.take_outcomes();
    }

    /// Cuts the power, opens the disk again, and checks that each copy has kept all that it acknowledged. The model of
    /// each copy then adopts the recovered log, and continues in a new epoch.
    fn power_cut(&mut self) {
        let cut = [Cut::LoseAll, Cut::Torn, Cut::KeepAll][self.rng.below(3) as usize];
        // Sometimes grow the device, and sometimes cut the power again during recovery, possibly before the
        // new size is recorded.
        if self.rng.one_in(8) && !self.is_crowded {
            self.rig.disk.resize(self.rig.disk.size() + GROWTH_MIN_BYTES);
        }

        if self.rng.one_in(3) {
            self.rig.disk.power_cut(cut);
            self.rig.begin_opening();
            for _ in 0..self.rng.below(20) {
                self.rig.step();
            }
        }

        self.rig.restart(cut);
        match &self.rig.opened {
            Some(Ok(_)) => {}
            other => panic!("a power cut is not damage: {other:?}"),
        }

        for n in 0..SEGMENTS as usize {
            let segment = key(n as u32);
            let model = &mut self.models[n];
            model.appends.clear();
            model.reads.clear();
            model.sealed_order = None;

            // A copy may vanish only if it has never acknowledged anything.
            let Some(state) = self.rig.store.replica_state(segment) else {
                assert!(model.durable == 0 && model.sealed == 0, "segment {n} is gone");
                *model = Model { epoch: model.epoch, ..Model::default() };
                self.rig.call(|s, _, out| s.create_replica(segment, out));
                continue;
            };

            assert!(state.sealed.0 >= model.sealed, "an acknowledged seal is lost");
            assert!(state.last.lsn.0 >= model.durable, "an acknowledged record is lost");
            assert!(state.applied.0 <= model.commit, "applied beyond what was committed");

            // Before committing anything again, check that reads reflect at least the recovered commit
            // position.
            let range = BlockRange::new(BlockIndex(0), BLOCKS as u32);
            let outcome = self.rig.run(segment, StoreOrder::Read { range });
            self.models[n].check_read(range, state.applied.0..=self.models[n].commit, &joined(outcome));

            // The recovered log must match the model's, or the one from before a truncation that was not acknowledged.
            let (state, records) = self.whole_log(segment);
            assert_eq!(records.last().map_or(state.trim.lsn, |r| r.position.lsn), state.last.lsn);
            let first = state.trim.lsn.0 as usize;
            let end = state.last.lsn.0 as usize;

            let model = &mut self.models[n];
            let fits = |log: &Vec<Record>| log.len() >= end && log[first..end] == records[..];
            if !fits(&model.log) {
                let before = model.before_cut.take().filter(|log| fits(log));
                model.log = before.expect("the log is a beginning of what was ordered");
            }

            model.before_cut = None;
            model.log.truncate(end);
            model.durable = end as u64;
            model.epoch = model.epoch.max(state.sealed.0) + 1;

            let lsn = Lsn(model.commit);
            self.rig.order(segment, StoreOrder::Commit { lsn });
            self.keep_snapshots(n);
        }

        self.check_all();
    }

    /// Reads a segment's whole log. Retries if written-back records were trimmed during the read.
    fn whole_log(&mut self, k: SegmentKey) -> (ReplicaState, Vec<Record>) {
        loop {
            let state = self.rig.store.replica_state(k).expect("it is there");
            let order = StoreOrder::ReadLog { after: state.trim.lsn, max_bytes: 1 << 30 };
            let StoreOutcome::Log { records } = self.rig.run(k, order) else { panic!("no log") };
            if self.rig.store.replica_state(k).is_some_and(|s| s.trim == state.trim) {
                return (state, records);
            }
        }
    }

    fn check_all(&mut self) {
        for n in 0..SEGMENTS as usize {
            let range = BlockRange::new(BlockIndex(0), BLOCKS as u32);
            let outcome = self.rig.run(key(n as u32), StoreOrder::Read { range });
            let m = &self.models[n];
            m.check_read(range, m.commit..=m.commit, &joined(outcome));
            m.kept.clone().into_iter().for_each(|snapshot| self.check_snapshot(n, snapshot, range));
        }
    }

    fn check_snapshot(&mut self, n: usize, snapshot: u32, range: BlockRange) {
        let Some(end) = self.models[n].end_of(snapshot) else { return };
        let outcome = self.rig.run(key(n as u32), read_snapshot(snapshot, range.start.0, range.count));
        self.models[n].check_read(range, end..=end, &snapshot_content(outcome));
    }

    fn keep_snapshots(&mut self, n: usize) {
        let m = &self.models[n];
        self.rig.call(|store, _, _| store.keep_snapshots(key(n as u32), &kept(m.last_snapshot, &m.kept)));
    }

    /// Deletes a snapshot, reads one, or reserves space for versions.
    fn act_on_snapshots(&mut self, n: usize) {
        let model = &mut self.models[n];
        let position = self.rng.below(model.kept.len() as u64 + 1) as usize;
        let range =
            BlockRange::new(BlockIndex(self.rng.below(BLOCKS) as u32), 1 + self.rng.below(300) as u32);

        match (model.kept.get(position).copied(), self.rng.below(4)) {
            (Some(_), 0) => {
                model.kept.remove(position);
                self.keep_snapshots(n);
            }
            (Some(snapshot), 1) => self.check_snapshot(n, snapshot, range),
            _ => {
                let wanted = WantedSpace::Versions {
                    snapshot: SnapshotNumber(model.last_snapshot),
                    range,
                    is_discard: false,
                    blocks: 0,
                };
                let order = StoreOrder::ReserveSpace { wanted, after: Lsn(model.log.len() as u64) };
                let number = self.rig.order(key(n as u32), order);
                self.rig.outcomes.remove(&number);
            }
        }
    }

    /// Ends a run. Checks that writeback finishes and the data is right, and that dropping all copies frees all space
    /// permanently.
    fn finish(&mut self) {
        self.rig.settle();
        self.take_outcomes();
        self.rig.call(|store, now, out| store.checkpoint(now, out));
        self.rig.settle();
        assert!(self.rig.store.is_settled(), "writeback does not wait for uncommitted records");

        // On a full disk, compaction waits for the records that have claimed its space, so commit them.
        for (n, m) in (0..).zip(&mut self.models).filter(|_| self.is_crowded) {
            m.commit = m.commit.max(m.durable);
            self.rig.order(key(n), StoreOrder::Commit { lsn: Lsn(m.commit) });
        }
        self.rig.idle();
        assert!(self.rig.store.is_settled(), "writeback finishes without any deletion");
        self.check_all();

        for n in 0..SEGMENTS {
            self.rig.call(|s, now, out| s.drop_replica(now, key(n), out));
        }
        self.rig.idle();
        let usage = self.rig.store.usage();
        assert_eq!((usage.extents_free, usage.pages_used), (usage.extents_total, 0), "space leaks");
        assert_eq!(usage.dirty_bytes, 0);

        self.rig.restart(Cut::Torn);
        assert!(self.rig.store.segments().is_empty());

        // The test advances the clock by seconds while requests are in flight, so ignore latency events.
        let silence = |e: &StoreEvent| {
            matches!(
                e,
                StoreEvent::DiskSilent { .. }
                    | StoreEvent::DiskAnswers { .. }
                    | StoreEvent::DiskSlow { .. }
                    | StoreEvent::DiskKeepsUp { .. }
            )
        };
        self.rig.events.retain(|e| !silence(e));
        assert!(self.rig.events.is_empty(), "{:?}", self.rig.events);
    }
}

/// Plays the fixed seeds, or those in `HOLDFAST_SEED` (`N` or `FROM..TO`). Returns the number of `Full` refusals.
fn play(fixed: Vec<u64>, is_crowded: bool) -> u32 {
    let chosen = std::env::var("HOLDFAST_SEED").ok().and_then(|seeds| {
        let (from, to) = seeds.split_once("..").unwrap_or((&seeds, &seeds));
        Some(from.parse().ok()?..=to.parse().ok()?)
    });
    let play_seed = |seed: u64| {
        println!("HOLDFAST_SEED={seed}");
        let mut run = Run::new(seed, is_crowded);
        for _ in 0..4 {
            (0..150).for_each(|_| run.act());
            run.power_cut();
        }
        run.finish();
        run.full_refusals
    };
    chosen.map_or(fixed, Iterator::collect).into_iter().map(play_seed).sum()
}

#[test]
fn acknowledged_data_survives_power_cuts_at_any_moment() {
    play((0..24).collect(), false);
}

#[test]
fn snapshots_and_promises_of_space_survive_power_cuts_on_a_nearly_full_disk() {
    // Seed 29 fills the disk. Seed 134 deletes a snapshot whose versions an interrupted round has stored.
    assert!(play((0..11).chain([29, 134]).collect(), true) > 0, "the disk was never full");
}
