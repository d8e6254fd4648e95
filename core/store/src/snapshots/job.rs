//! Executes a [`SnapshotOp`] as a job. The job runs again from its start whenever it has nothing left to wait
//! for, and keeps its progress in its slots.

use super::Install;
use super::search::{MissingPage, Search, Searched};
use super::usage::Census;
use crate::api::StoreOutput;
use crate::disk::Disk;
use crate::jobs::slot::{Slot, SlotState, image, pieces};
use crate::jobs::{Job, JobKind};
use crate::pages::PageCache;
use crate::segment::Segment;
use alloc::{boxed::Box, collections::BTreeSet, vec::Vec};
use bytes::Bytes;
use holdfast_types::{
    BlockIndex, BlockRange, Boundary, Duration, ExtentIndex, LOST_BLOCK, Lsn, OrderToken, SegmentKey,
    SnapshotAnswer, SnapshotNumber, SnapshotOp, StoreOutcome, StoreRefusal, Time, VERSION_EXTENT, Version,
};

/// Time for which compaction pauses after an owner has listed versions, so that the listing can finish.
const LISTING_PAUSE: Duration = Duration::from_secs(10);

/// The state of a job that executes a [`SnapshotOp`].
#[derive(Debug)]
pub(crate) struct SnapshotJob {
    op: SnapshotOp,
    has_begun: bool,
    search: Search,
    /// For `Status`, the runs of the extents that are finished.
    runs: Vec<(u32, bool)>,
    /// For the requests that name versions, the position in the request of each slot's version.
    positions: Vec<usize>,
    census: Option<Census>,
    /// The copy's `Versions::gap_until` when the job began.
    gap_until: Option<Lsn>,
    /// The answer of an `Install` whose round has finished.
    installed: Option<SnapshotAnswer>,
}

impl SnapshotJob {
    /// Returns true if the job reads the blocks that it finds.
    fn needs_data(&self) -> bool {
        !matches!(self.op, SnapshotOp::Status { .. } | SnapshotOp::Missing { verify: false, .. })
    }
}

/// The reason why a job has no answer yet, or never will.
enum Stop {
    Page(MissingPage),
    /// The job's blocks must be read from the disk.
    Read,
    /// The copy must write back all records that it has committed so far.
    Settle,
    Install(Install),
    Refused(StoreRefusal),
}

impl From<MissingPage> for Stop {
    fn from(page: MissingPage) -> Stop {
        Stop::Page(page)
    }
}

const NOT_YET: Stop = Stop::Refused(StoreRefusal::Later);

impl Disk {
    pub(crate) fn start_snapshot_job(
        &mut self,
        now: Time,
        key: SegmentKey,
        token: OrderToken,
        op: SnapshotOp,
        out: &mut Vec<StoreOutput>,
    ) {
        let Some(s) = self.segments.get_mut(&key) else { return };
        if matches!(op, SnapshotOp::List { .. }) {
            s.versions.paused_until = now + LISTING_PAUSE;
        }
        let job = SnapshotJob {
            op,
            has_begun: false,
            search: Search::default(),
            runs: Vec::new(),
            positions: Vec::new(),
            census: None,
            gap_until: s.versions.gap_until,
            installed: None,
        };
        if let Some(id) = self.new_job(key, Some(token), JobKind::Snapshot(Box::new(job))) {
            self.job_step(id, out);
        }
    }

    /// Continues a job that has nothing left to wait for, and has been removed from `Disk::jobs`.
    ///
    /// The job gets its answer, is refused, or stops to wait again: for a page, disk reads, the writeback of its records,
    /// or the installation of versions.
    pub(crate) fn advance_snapshot_job(&mut self, id: u64, mut job: Job, out: &mut Vec<StoreOutput>) {
        let key = job.key;
        let life = job.life;
        let stop = match self.run_snapshot_job(id, &mut job) {
            Ok(answer) => return answer_job(&job, answer, out),
            Err(stop) => stop,
        };
        if let Stop::Refused(refusal) = stop {
            return answer_job(&job, SnapshotAnswer::Refused(refusal), out);
        }

        let needs_data = matches!(&job.kind, JobKind::Snapshot(state) if state.needs_data());
        let reading =
            job.slots.iter().filter(|slot| needs_data && matches!(slot.state, SlotState::Reading(_)));
        let extents: BTreeSet<ExtentIndex> = reading.map(|slot| slot.block.extent()).collect();

        // Count one wait, which the event below ends. `wait_for_page` counts its own.
        job.waiting = u32::from(!matches!(stop, Stop::Page(_)));
        self.jobs.put_back(id, job);
        extents.into_iter().for_each(|extent| self.submit_reads(id, extent, out));

        match stop {
            Stop::Page(MissingPage(extent, entry)) => self.wait_for_page(id, extent, entry, out),
            Stop::Read => self.job_step(id, out),
            Stop::Settle => {
                let Some(segment) = self.segments.get_mut(&key) else { return };
                segment.overlay.close_layers();
                self.writeback.checkpoint_to(key, life, segment.commit);
                self.upkeep.settling.push((id, key, life, segment.commit));
            }
            Stop::Install(install) => {
                if let Some(segment) = self.segments.get_mut(&key) {
                    segment.versions.installs.push(install);
                }
                self.upkeep.installing.insert(key);
            }
            Stop::Refused(_) => {}
        }
    }

    /// Resumes the jobs whose copy has been written back far enough, or was dropped.
    pub(crate) fn resume_settled_jobs(&mut self, out: &mut Vec<StoreOutput>) {
        if self.upkeep.settling.is_empty() {
            return;
        }
        let is_ready = |(_, key, life, lsn): &mut (u64, SegmentKey, u64, Lsn)| {
            self.segments.get(key).is_none_or(|s| s.life != *life || s.settled >= *lsn)
        };
        let ready: Vec<u64> = self.upkeep.settling.extract_if(.., is_ready).map(|(id, ..)| id).collect();
        ready.into_iter().for_each(|id| self.job_step(id, out));
    }

    /// Answers an `Install` job after its round.
    pub(super) fn finish_install(&mut self, id: u64, answer: SnapshotAnswer, out: &mut Vec<StoreOutput>) {
        if let Some(Job { kind: JobKind::Snapshot(job), .. }) = self.jobs.get_mut(&id) {
            job.installed = Some(answer);
            self.job_step(id, out);
        }
    }

    /// Refuses the `Install` jobs of a dropped copy.
    pub(crate) fn fail_installs(&mut self, installs: Vec<Install>, out: &mut Vec<StoreOutput>) {
        for install in installs {
            self.finish_install(install.job, SnapshotAnswer::Refused(StoreRefusal::Unknown), out);
        }
    }

    /// Runs a job until it has its answer or must stop.
    ///
    /// The job runs from its start each time, and keeps its progress in its state. `Stop` says what it must wait for, or
    /// why it is refused. A boundary is the log position at which a snapshot was taken.
    fn run_snapshot_job(&mut self, id: u64, job: &mut Job) -> Result<SnapshotAnswer, Stop> {
        let segment = self.segments.get_mut(&job.key).filter(|s| s.life == job.life);
        let (Some(segment), JobKind::Snapshot(state)) = (segment, &mut job.kind) else {
            return Err(Stop::Refused(StoreRefusal::Unknown));
        };
        let SnapshotJob { op, has_begun, search, runs, positions, census, gap_until, installed } =
            &mut **state;

        ensure_can_serve(segment, op)?;

        // A job that has waited for an installation finds its answer here.
        if let Some(answer) = installed.take() {
            return Ok(answer);
        }

        let is_new = !core::mem::replace(has_begun, true);
        let copy = Searched { key: job.key, segment, layout: &self.layout, round: self.writeback.round() };
        let mut lookup = Lookup { copy, search, slots: &mut job.slots, positions, cache: &mut self.cache };
        if is_new {
            lookup.begin(op)?;
        }

        match op {
            SnapshotOp::Read { .. } => lookup.read(),
            SnapshotOp::Status { snapshot, range } => lookup.status(*snapshot, range, runs),
            SnapshotOp::Missing { versions, verify } => lookup.missing(versions, *verify),
            SnapshotOp::Fetch { versions } => lookup.fetch(versions),
            SnapshotOp::Boundaries => Ok(SnapshotAnswer::Boundaries(segment.versions.boundaries.clone())),
            SnapshotOp::Changed { since, until } => {
                segment.versions.end_of(*until).ok_or(NOT_YET)?;
                changed(segment, *since).map(SnapshotAnswer::Changed).ok_or(NOT_YET)
            }

            // These requests are refused for now if the copy has not committed enough records, and wait if it has not
            // written enough back.
            SnapshotOp::Resume { after, .. } | SnapshotOp::List { after, .. } if segment.commit < *after => {
                Err(NOT_YET)
            }
            SnapshotOp::Usage | SnapshotOp::Resume { .. } | SnapshotOp::List { from: 0, .. }
                if is_new && segment.settled < segment.commit =>
            {
                Err(Stop::Settle)
            }

            SnapshotOp::List { from, .. } => list_versions(segment, from, lookup.cache),
            SnapshotOp::Usage => {
                let census = census.get_or_insert_with(|| Census::new(&segment.versions));
                Ok(SnapshotAnswer::Usage(census.run(segment, lookup.cache)?))
            }
            SnapshotOp::Resume { boundaries, .. } => {
                let commit = adopt_boundaries(segment, boundaries, *gap_until)?;
                self.close_gap(job.key).map_err(Stop::Refused)?;
                Ok(SnapshotAnswer::Resumed(commit))
            }
            SnapshotOp::Install { versions, data } => {
                let install = lookup.plan_install(id, versions, data)?;
                if install.versions.is_empty() && install.rewritten.is_empty() {
                    return Ok(SnapshotAnswer::Installed);
                }

                segment.versions.expect_repeats(segment.last().lsn);
                self.admit_versions(job.key, install.versions.len() as u64).map_err(Stop::Refused)?;
                Err(Stop::Install(install))
            }
        }
    }
}

/// The parts of a job and of its disk that are needed to look up the job's blocks.
struct Lookup<'a> {
    copy: Searched<'a>,
    search: &'a mut Search,
    slots: &'a mut Vec<Slot>,
    /// See [`SnapshotJob::positions`].
    positions: &'a mut Vec<usize>,
    cache: &'a mut PageCache,
}

impl Lookup<'_> {
    /// Adds a slot for each block of a new request that reads blocks or names versions. Skips the versions that no kept
    /// snapshot reads.
    fn begin(&mut self, op: &SnapshotOp) -> Result<(), Stop> {
        let segment = self.copy.segment;
        match op {
            SnapshotOp::Read { snapshot, range } => {
                *self.slots = add_range(self.search, segment, *range, *snapshot)?;
            }
            SnapshotOp::Missing { versions, .. }
            | SnapshotOp::Fetch { versions }
            | SnapshotOp::Install { versions, .. } => {
                for (position, version) in versions.iter().enumerate() {
                    let Some(snapshot) = segment.versions.last_reader(version) else { continue };
                    let slot = self.search.add(segment, version.block, snapshot).ok_or(NOT_YET)?;
                    self.slots.push(slot);
                    self.positions.push(position);
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn resolve(&mut self) -> Result<(), MissingPage> {
        self.search.resolve(self.slots, self.copy, self.cache)
    }

    /// Answers [`SnapshotOp::Read`].
    fn read(&mut self) -> Result<SnapshotAnswer, Stop> {
        self.resolve()?;
        read_blocks(core::mem::take(ensure_read(self.slots)?))
    }

    /// Answers [`SnapshotOp::Status`], one extent at a time. Each finished extent moves from `range` to `runs`, so
    /// that the job continues with the next extent after it has waited for a page.
    fn status(
        &mut self,
        snapshot: SnapshotNumber,
        range: &mut BlockRange,
        runs: &mut Vec<(u32, bool)>,
    ) -> Result<SnapshotAnswer, Stop> {
        let segment = self.copy.segment;
        segment.versions.end_of(snapshot).ok_or(NOT_YET)?;

        for (extent, part) in range.by_extent() {
            let is_used = segment.extents.contains(extent.0) || segment.overlay.extent(extent).is_some();
            if self.slots.is_empty() && (is_used || segment.versions.index.has_versions(extent.0, snapshot)) {
                *self.slots = add_range(self.search, segment, part, snapshot)?;
            }
            self.resolve()?;

            // An extent without live blocks or versions has no slots, and all its blocks are absent.
            add_run(runs, part.count - self.slots.len() as u32, false);
            self.slots.drain(..).for_each(|slot| add_run(runs, 1, is_present(&slot)));

            self.search.targets.clear();
            *range = BlockRange::new(part.end(), range.count - part.count);
        }

        Ok(SnapshotAnswer::Blocks { runs: core::mem::take(runs), data: Vec::new() })
    }

    /// Answers [`SnapshotOp::Missing`].
    fn missing(&mut self, requested: &[Version], verify: bool) -> Result<SnapshotAnswer, Stop> {
        self.resolve()?;
        if verify {
            ensure_read(self.slots)?;
        }

        let all = self.slots.iter().zip(self.positions.iter().map(|position| requested[*position]));
        let versions = all.filter(|(slot, version)| !holds(slot, version)).map(|(_, v)| v).collect();
        Ok(SnapshotAnswer::Versions { versions, data: Vec::new() })
    }

    /// Answers [`SnapshotOp::Fetch`].
    fn fetch(&mut self, requested: &[Version]) -> Result<SnapshotAnswer, Stop> {
        self.resolve()?;

        let versions: Vec<Version> = self.positions.iter().map(|position| requested[*position]).collect();
        let blocks = image(core::mem::take(ensure_read(self.slots)?)).into_iter();
        let data = blocks.map(|block| block.data.unwrap_or(Bytes::from_static(&LOST_BLOCK))).collect();
        Ok(SnapshotAnswer::Versions { versions, data })
    }

    /// Decides for each version of a [`SnapshotOp::Install`] whether to skip it, rewrite it in place or add it.
    fn plan_install(&mut self, job: u64, versions: &[Version], data: &[Bytes]) -> Result<Install, Stop> {
        self.resolve()?;
        ensure_read(self.slots)?;

        let segment = self.copy.segment;
        let has_place = |extent| segment.extents.get(extent).is_some_and(|entry| entry.location.is_some());
        let mut install = Install { job, versions: Vec::new(), replaced: Vec::new(), rewritten: Vec::new() };

        for ((slot, target), position) in
            self.slots.iter().zip(&self.search.targets).zip(self.positions.iter())
        {
            let version = versions[*position];
            let data = data[*position].clone();
            match target.found {
                _ if holds(slot, &version) => {}
                Some((extent, index, stored)) if stored.checksum == version.checksum && has_place(extent) => {
                    install.rewritten.push(((extent, index, stored), data));
                }
                found => {
                    install.versions.push((version, data));
                    install.replaced.extend(found);
                }
            }
        }
        Ok(install)
    }
}

/// Refuses a request for a deleted snapshot. On an incomplete copy, also refuses all requests except repairs.
fn ensure_can_serve(segment: &Segment, op: &SnapshotOp) -> Result<(), Stop> {
    let is_repair =
        matches!(op, SnapshotOp::Resume { .. } | SnapshotOp::Missing { .. } | SnapshotOp::Install { .. });
    if segment.incomplete_since.is_some() && !is_repair {
        return Err(Stop::Refused(StoreRefusal::Incomplete));
    }

    if let SnapshotOp::Read { snapshot, .. }
    | SnapshotOp::Status { snapshot, .. }
    | SnapshotOp::Changed { since: snapshot, .. } = op
        && segment.versions.last_kept(*snapshot, *snapshot).is_none()
    {
        // The snapshot is deleted, so its versions may be gone.
        return Err(Stop::Refused(StoreRefusal::Unknown));
    }
    Ok(())
}

/// Answers [`SnapshotOp::List`] with the first version extent that holds versions of kept snapshots. `from` advances,
/// so that the job continues at the same extent after it has waited for a page.
fn list_versions(segment: &Segment, from: &mut u32, cache: &mut PageCache) -> Result<SnapshotAnswer, Stop> {
    let moves = segment.versions.moves;
    let first = VERSION_EXTENT.0.max(*from);

    for (extent, entry) in segment.extents.iter_from(first).filter(|(_, e)| e.present > 0) {
        *from = extent;
        let page = cache.get(entry.page).ok_or(MissingPage(extent, entry))?;

        // Other copies look a version up through its last reader. A learner with an older map could choose a deleted
        // snapshot, whose boundary it has not received, and mistake later content for the version.
        let until_last_reader =
            |(_, version)| Some(Version { last: segment.versions.last_reader(&version)?, ..version });
        let versions: Vec<Version> = page.versions().filter_map(until_last_reader).collect();
        if !versions.is_empty() {
            return Ok(SnapshotAnswer::Listed { versions, next: extent + 1, moves });
        }
    }

    Ok(SnapshotAnswer::Listed { versions: Vec::new(), next: *from, moves })
}

/// Adds the boundaries of a [`SnapshotOp::Resume`] to the copy, and returns its commit position. `gap_until` is the
/// end of the copy's gap when the job began.
fn adopt_boundaries(
    segment: &mut Segment,
    boundaries: &[Boundary],
    gap_until: Option<Lsn>,
) -> Result<Lsn, Stop> {
    // The log was reset while the job waited, so the live blocks are no longer current.
    if segment.versions.gap_until != gap_until {
        return Err(NOT_YET);
    }

    // Leave later boundaries to the log. They must not be visible before their records.
    if boundaries.last().is_some_and(|boundary| boundary.lsn > segment.commit) {
        return Err(NOT_YET);
    }

    segment.versions.add_boundaries(boundaries, segment.settled);
    Ok(segment.commit)
}

fn answer_job(job: &Job, answer: SnapshotAnswer, out: &mut Vec<StoreOutput>) {
    let outcome = StoreOutcome::Snapshot(answer);
    out.extend(job.token.map(|token| StoreOutput::Done { segment: job.key, token, outcome }));
}

fn add_range(
    search: &mut Search,
    segment: &Segment,
    range: BlockRange,
    snapshot: SnapshotNumber,
) -> Result<Vec<Slot>, Stop> {
    range.blocks().map(|block| search.add(segment, block, snapshot).ok_or(NOT_YET)).collect()
}

/// Returns the slots if none of them still has to be read from the disk.
fn ensure_read(slots: &mut Vec<Slot>) -> Result<&mut Vec<Slot>, Stop> {
    match slots.iter().any(|slot| matches!(slot.state, SlotState::Reading(_))) {
        true => Err(Stop::Read),
        false => Ok(slots),
    }
}

fn is_present(slot: &Slot) -> bool {
    !matches!(slot.state, SlotState::Absent)
}

/// Returns true if the slot has the version's content, as far as it has been verified.
fn holds(slot: &Slot, version: &Version) -> bool {
    !matches!(slot.state, SlotState::Absent | SlotState::Bad(_)) && slot.checksum == version.checksum
}

fn add_run(runs: &mut Vec<(u32, bool)>, count: u32, is_present: bool) {
    match runs.last_mut() {
        Some((length, value)) if *value == is_present => *length += count,
        _ if count > 0 => runs.push((count, is_present)),
        _ => {}
    }
}

fn read_blocks(mut slots: Vec<Slot>) -> Result<SnapshotAnswer, Stop> {
    let bad = slots.iter().filter(|slot| matches!(slot.state, SlotState::Bad(_)));
    let bad: Vec<BlockIndex> = bad.map(|slot| slot.block).collect();
    if !bad.is_empty() {
        return Ok(SnapshotAnswer::Damaged(bad));
    }
    let mut runs = Vec::new();
    slots.iter().for_each(|slot| add_run(&mut runs, 1, is_present(slot)));
    slots.retain(is_present);
    let data: Vec<Bytes> = pieces(slots);
    Ok(SnapshotAnswer::Blocks { runs, data })
}

fn changed(segment: &Segment, since: SnapshotNumber) -> Option<Vec<ExtentIndex>> {
    let end = segment.versions.end_of(since)?;
    // A rollback or a backup asks every segment, and most segments of a large volume are empty.
    if segment.extents.is_empty() && segment.overlay.is_empty() && segment.versions.index.is_unused() {
        return Some(Vec::new());
    }

    let is_changed = |extent: &ExtentIndex| {
        // If the tombstone of a discard was forgotten, only the version that the discard left reveals the change.
        segment.floor > end && segment.versions.index.has_versions(extent.0, since)
            || segment.extents.get(extent.0).is_some_and(|entry| entry.newest > end)
            || segment.overlay.extent(*extent).is_some_and(|part| part.newest() > end)
    };
    Some((0..VERSION_EXTENT.0).map(ExtentIndex).filter(is_changed).collect())
}
