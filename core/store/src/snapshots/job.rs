//! Executes a [`SnapshotOp`] as a job. The job runs again from its start whenever it has nothing left to wait
//! for, and keeps its progress in its slots.

use super::Install;
use super::search::{MissingPage, Search, Searched};
use super::usage::Census;
use crate::api::StoreOutput;
use crate::disk::Disk;
use crate::jobs::slot::{Slot, SlotState, image, pieces};
use crate::jobs::{Job, JobKind};
use crate::segment::Segment;
use alloc::{boxed::Box, collections::BTreeSet, vec::Vec};
use bytes::Bytes;
use holdfast_types::{
    BlockIndex, BlockRange, Duration, ExtentIndex, LOST_BLOCK, Lsn, OrderToken, SegmentKey, SnapshotAnswer,
    SnapshotNumber, SnapshotOp, StoreOutcome, StoreRefusal, Time, VERSION_EXTENT, Version,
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
    /// The copy must write back all records up to this LSN.
    Settle(Lsn),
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

        job.waiting = u32::from(!matches!(stop, Stop::Page(_)));
        self.jobs.put_back(id, job);
        extents.into_iter().for_each(|extent| self.submit_reads(id, extent, out));

        match stop {
            Stop::Page(MissingPage(extent, entry)) => self.wait_for_page(id, extent, entry, out),
            Stop::Read => self.job_step(id, out),
            Stop::Settle(lsn) => {
                self.writeback.checkpoint_to(key, life, lsn);
                self.upkeep.settling.push((id, key, life, lsn));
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

    fn run_snapshot_job(&mut self, id: u64, job: &mut Job) -> Result<SnapshotAnswer, Stop> {
        let s = self.segments.get_mut(&job.key).filter(|s| s.life == job.life);
        let (Some(s), JobKind::Snapshot(state)) = (s, &mut job.kind) else {
            return Err(Stop::Refused(StoreRefusal::Unknown));
        };
        let SnapshotJob { op, has_begun, search, runs, positions, census, gap_until, installed } =
            &mut **state;
        let repairs =
            matches!(op, SnapshotOp::Resume { .. } | SnapshotOp::Missing { .. } | SnapshotOp::Install { .. });
        if s.incomplete_since.is_some() && !repairs {
            return Err(Stop::Refused(StoreRefusal::Incomplete));
        }
        if let SnapshotOp::Read { snapshot, .. }
        | SnapshotOp::Status { snapshot, .. }
        | SnapshotOp::Changed { since: snapshot, .. } = op
            && s.versions.last_kept(*snapshot, *snapshot).is_none()
        {
            // The snapshot is deleted, so its versions may be gone.
            return Err(Stop::Refused(StoreRefusal::Unknown));
        }
        if let Some(answer) = installed.take() {
            return Ok(answer);
        }
        let is_new = !core::mem::replace(has_begun, true);
        let slots = &mut job.slots;
        let cache = &mut self.cache;
        let layout = &self.layout;
        if let SnapshotOp::Missing { versions, .. }
        | SnapshotOp::Fetch { versions }
        | SnapshotOp::Install { versions, .. } = op
            && is_new
        {
            for (position, version) in versions.iter().enumerate() {
                if let Some(snapshot) = s.versions.last_reader(version) {
                    slots.push(search.add(s, version.block, snapshot).ok_or(NOT_YET)?);
                    positions.push(position);
                }
            }
        }
        let searched = Searched { key: job.key, segment: s, layout, round: self.writeback.round() };
        match op {
            SnapshotOp::Read { snapshot, range } => {
                if is_new {
                    *slots = add_range(search, s, *range, *snapshot)?;
                }
                search.resolve(slots, searched, cache)?;
                read_blocks(core::mem::take(ensure_read(slots)?))
            }
            SnapshotOp::Status { snapshot, range } => {
                s.versions.end_of(*snapshot).ok_or(NOT_YET)?;
                for (extent, part) in range.by_extent() {
                    let is_used = s.extents.contains(extent.0) || s.overlay.extent(extent).is_some();
                    if slots.is_empty() && (is_used || s.versions.index.has_versions(extent.0, *snapshot)) {
                        *slots = add_range(search, s, part, *snapshot)?;
                    }
                    search.resolve(slots, searched, cache)?;
                    add_run(runs, part.count - slots.len() as u32, false);
                    slots.drain(..).for_each(|slot| add_run(runs, 1, is_present(&slot)));
                    search.targets.clear();
                    *range = BlockRange::new(part.end(), range.count - part.count);
                }
                Ok(SnapshotAnswer::Blocks { runs: core::mem::take(runs), data: Vec::new() })
            }
            SnapshotOp::Changed { since, until } => s
                .versions
                .end_of(*until)
                .and_then(|_| changed(s, *since))
                .map(SnapshotAnswer::Changed)
                .ok_or(NOT_YET),
            SnapshotOp::Boundaries => Ok(SnapshotAnswer::Boundaries(s.versions.boundaries.clone())),
            SnapshotOp::Resume { after, .. } | SnapshotOp::List { after, .. } if s.commit < *after => {
                Err(NOT_YET)
            }
            SnapshotOp::Usage | SnapshotOp::Resume { .. } if is_new && s.settled < s.commit => {
                Err(Stop::Settle(s.commit))
            }
            SnapshotOp::Usage => {
                let census = census.get_or_insert_with(|| Census::new(&s.versions));
                Ok(SnapshotAnswer::Usage(census.run(s, cache)?))
            }
            // The log was reset while the job waited, so the live blocks are no longer current.
            SnapshotOp::Resume { .. } if s.versions.gap_until != *gap_until => Err(NOT_YET),
            SnapshotOp::Resume { boundaries, .. } => {
                // Leave later boundaries to the log. They must not be visible before their records.
                if boundaries.last().is_some_and(|boundary| boundary.lsn > s.commit) {
                    return Err(NOT_YET);
                }
                s.versions.add_boundaries(boundaries, s.settled);
                let commit = s.commit;
                self.close_gap(job.key).map_err(Stop::Refused)?;
                Ok(SnapshotAnswer::Resumed(commit))
            }
            SnapshotOp::List { after, .. } if s.settled < *after => Err(Stop::Settle(*after)),
            SnapshotOp::List { from, .. } => {
                let moves = s.versions.moves;
                for (extent, entry) in
                    s.extents.iter_from(VERSION_EXTENT.0.max(*from)).filter(|(_, e)| e.present > 0)
                {
                    *from = extent;
                    let page = cache.get(entry.page).ok_or(MissingPage(extent, entry))?;
                    let all = page.versions().map(|(_, version)| version);
                    let versions: Vec<Version> =
                        all.filter(|v| s.versions.last_reader(v).is_some()).collect();
                    if !versions.is_empty() {
                        return Ok(SnapshotAnswer::Listed { versions, next: extent + 1, moves });
                    }
                }
                Ok(SnapshotAnswer::Listed { versions: Vec::new(), next: *from, moves })
            }
            SnapshotOp::Missing { versions, verify } => {
                search.resolve(slots, searched, cache)?;
                if *verify {
                    ensure_read(slots)?;
                }
                let all = slots.iter().zip(positions.iter().map(|position| versions[*position]));
                let versions = all.filter(|(slot, version)| !holds(slot, version)).map(|(_, v)| v).collect();
                Ok(SnapshotAnswer::Versions { versions, data: Vec::new() })
            }
            SnapshotOp::Fetch { versions } => {
                search.resolve(slots, searched, cache)?;
                let versions: Vec<Version> = positions.iter().map(|position| versions[*position]).collect();
                let blocks = image(core::mem::take(ensure_read(slots)?)).into_iter();
                let data =
                    blocks.map(|block| block.data.unwrap_or(Bytes::from_static(&LOST_BLOCK))).collect();
                Ok(SnapshotAnswer::Versions { versions, data })
            }
            SnapshotOp::Install { versions, data } => {
                search.resolve(slots, searched, cache)?;
                let mut install =
                    Install { job: id, versions: Vec::new(), replaced: Vec::new(), rewritten: Vec::new() };
                for ((slot, target), position) in
                    ensure_read(slots)?.iter().zip(&search.targets).zip(positions)
                {
                    let version = versions[*position];
                    let data = data[*position].clone();
                    let has_place =
                        |extent| s.extents.get(extent).is_some_and(|entry| entry.location.is_some());
                    match target.found {
                        _ if holds(slot, &version) => {}
                        Some(found) if found.2.checksum == version.checksum && has_place(found.0) => {
                            install.rewritten.push((found, data))
                        }
                        found => {
                            install.versions.push((version, data));
                            install.replaced.extend(found);
                        }
                    }
                }
                if install.versions.is_empty() && install.rewritten.is_empty() {
                    return Ok(SnapshotAnswer::Installed);
                }
                s.versions.expect_repeats(s.last().lsn);
                self.admit_versions(job.key, install.versions.len() as u64).map_err(Stop::Refused)?;
                Err(Stop::Install(install))
            }
        }
    }
}

fn answer_job(job: &Job, answer: SnapshotAnswer, out: &mut Vec<StoreOutput>) {
    let outcome = StoreOutcome::Snapshot(answer);
    out.extend(job.token.map(|token| StoreOutput::Done { segment: job.key, token, outcome }));
}

fn add_range(
    search: &mut Search,
    s: &Segment,
    range: BlockRange,
    snapshot: SnapshotNumber,
) -> Result<Vec<Slot>, Stop> {
    range.blocks().map(|block| search.add(s, block, snapshot).ok_or(NOT_YET)).collect()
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

fn changed(s: &Segment, since: SnapshotNumber) -> Option<Vec<ExtentIndex>> {
    let end = s.versions.end_of(since)?;
    // A rollback or a backup asks every segment, and most segments of a large volume are empty.
    if s.extents.is_empty() && s.overlay.is_empty() && s.versions.index.is_unused() {
        return Some(Vec::new());
    }

    let is_changed = |extent: &ExtentIndex| {
        // If the tombstone of a discard was forgotten, only the version that the discard left reveals the change.
        s.floor > end && s.versions.index.has_versions(extent.0, since)
            || s.extents.get(extent.0).is_some_and(|entry| entry.newest > end)
            || s.overlay.extent(*extent).is_some_and(|part| part.newest() > end)
    };
    Some((0..VERSION_EXTENT.0).map(ExtentIndex).filter(is_changed).collect())
}
