//! The stage of a writeback round that stores, frees and compacts versions. It finishes before the round
//! overwrites any live block:
//!
//! 1. read the pages of the version extents that it may change;
//! 2. read the old blocks;
//! 3. write them to free positions, and flush;
//! 4. write the pages, and flush.
//!
//! A version exists once its page is durable. After a power cut, the round is repeated. It then finds the version
//! in its page, and does not read the live block again, which may be overwritten by then.
//!
//! A damaged block is copied with its original checksum, so that a check can repair it.

use super::Summary;
use super::plan::{OpenPage, Work};
use crate::api::{DiskActivity, StoreOutput};
use crate::disk::Disk;
use crate::format::page::{MAX_EXTENTS, Page};
use crate::layout::BLOCK;
use crate::segment::ExtentEntry;
use crate::slot::Source;
use crate::writeback::{Round, RoundOrder, WRITE_BLOCKS};
use alloc::collections::BTreeMap;
use alloc::{boxed::Box, vec, vec::Vec};
use bytes::Bytes;
use core::{fmt, ops::Range};
use holdfast_types::{
    BLOCK_BYTES, DiskOrderKind, EXTENT_BLOCKS, ExtentIndex, LOST_BLOCK, SegmentKey, SnapshotAnswer,
    StoreRefusal, VERSION_EXTENT,
};

/// The next step of a pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Plan,
    Place,
    WriteData,
    FlushData,
    WritePages,
    FlushPages,
    Finish,
    Done,
}

/// A read of a pass. `work` is an index into [`VersionPass::work`].
#[derive(Debug)]
pub(crate) enum VersionRead {
    Page {
        work: usize,
        extent: u32,
    },
    /// The content of consecutive entries of [`Work::new`].
    Blocks {
        work: usize,
        new: Range<usize>,
    },
}

/// The state of the stage.
pub(crate) struct VersionPass {
    step: Step,
    /// The result of [`Disk::take_due_upkeep`].
    due: BTreeMap<SegmentKey, bool>,
    work: Vec<Work>,
}

impl fmt::Debug for VersionPass {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "VersionPass({:?}, {} copies)", self.step, self.work.len())
    }
}

impl VersionPass {
    pub(crate) fn new(due: BTreeMap<SegmentKey, bool>) -> Self {
        Self { step: Step::Plan, due, work: Vec::new() }
    }
    pub(crate) fn is_done(&self) -> bool {
        self.step == Step::Done
    }
    pub(crate) fn has(&self, key: SegmentKey) -> bool {
        self.work.iter().any(|work| work.key == key)
    }
    /// Returns true if the pass must wait for superblocks that allow its pages to be written.
    pub(crate) fn waits_for_page_limit(&self, limit: u32) -> bool {
        self.step == Step::WritePages && self.highest_page() >= Some(limit)
    }
    fn highest_page(&self) -> Option<u32> {
        self.work.iter().flat_map(|work| work.pages.values()).map(|open| open.number).max()
    }
}

impl Disk {
    /// Takes the next step. The round has no request queued or in flight.
    pub(crate) fn advance_version_pass(&mut self, out: &mut Vec<StoreOutput>) {
        let Some(mut round) = self.round.take() else { return };
        let step = round.versions.step;
        let mut work = core::mem::take(&mut round.versions.work);
        let has_data = work.iter().any(|work| !work.new.is_empty());
        let has_pages = work.iter().flat_map(|work| work.pages.values()).any(|open| open.is_changed);
        round.versions.step = match step {
            Step::Plan => {
                work = self.plan_versions(&mut round);
                if work.is_empty() { Step::Done } else { Step::Place }
            }
            Step::Place => {
                work.iter_mut()
                    .enumerate()
                    .for_each(|(index, work)| self.place_versions(index, work, &mut round));
                Step::WriteData
            }
            Step::WriteData => {
                work.iter_mut().for_each(|work| queue_writes(work, &mut round));
                if has_data { Step::FlushData } else { Step::WritePages }
            }
            Step::FlushData | Step::FlushPages => {
                round.queued.push_back((DiskOrderKind::Flush, RoundOrder::Flush));
                if step == Step::FlushData { Step::WritePages } else { Step::Finish }
            }
            Step::WritePages => {
                for open in work.iter_mut().flat_map(|work| work.pages.values_mut()).filter(|o| o.is_changed)
                {
                    let Some(page) = &mut open.page else { continue };
                    let kind = self.page_write(page, open.number, open.old.map(|old| !old.slot));
                    round.queued.push_back((kind, RoundOrder::Write(DiskActivity::Metadata)));
                }
                if has_pages { Step::FlushPages } else { Step::Finish }
            }
            Step::Finish | Step::Done => {
                self.pages_durable = self.page_sequence;
                work.drain(..).for_each(|work| self.finish_versions(work, out));
                Step::Done
            }
        };
        round.versions.work = work;
        self.raise_page_limit(round.versions.highest_page());
        self.round = Some(round);
    }

    fn plan_versions(&mut self, round: &mut Round) -> Vec<Work> {
        let mut all: BTreeMap<SegmentKey, Work> = BTreeMap::new();
        for (part, e) in round.extents.iter().enumerate() {
            let Some(s) = self.segments.get(&e.key).filter(|s| s.life == e.life) else { continue };
            if s.versions.gap_until.is_none() && !s.versions.boundaries.is_empty() {
                let work = all.entry(e.key).or_insert_with(|| Work::new(e.key, s));
                work.keep_overwritten(part, e, s, &self.superblock.layout);
            }
        }
        all.retain(|_, work| !work.new.is_empty());
        for key in round.versions.due.keys() {
            let Some(s) = self.segments.get_mut(key) else { continue };
            let work = all.entry(*key).or_insert_with(|| Work::new(*key, s));
            s.versions.take_installs().into_iter().for_each(|install| work.install(install));
        }
        for (index, (key, work)) in all.iter_mut().enumerate() {
            let Some(s) = self.segments.get_mut(key) else { continue };
            work.choose_pages(s, round.versions.due.get(key) == Some(&true));
            for (extent, open) in &mut work.pages {
                open.page = self.cache.get(open.number).cloned().map(Box::new);
                if let (None, Some(old)) = (&open.page, open.old) {
                    let offset = self.superblock.layout.page_offset(old.page, old.slot);
                    let read = RoundOrder::Version(VersionRead::Page { work: index, extent: *extent });
                    round.queued.push_back((DiskOrderKind::Read { offset, len: BLOCK_BYTES }, read));
                }
            }
        }
        all.into_values().collect()
    }

    /// Handles a completed read of the pass. `data` is `None` if the read failed.
    pub(crate) fn version_read(
        &mut self,
        read: &VersionRead,
        cost: usize,
        data: Option<Bytes>,
        out: &mut Vec<StoreOutput>,
    ) {
        let Some(round) = &mut self.round else { return };
        round.outstanding -= cost;
        match read {
            VersionRead::Page { work, extent } => {
                let work = &mut round.versions.work[*work];
                let (key, life) = (work.key, work.life);
                let page = data.and_then(|data| Page::decode(&data, self.superblock.format_nonce));
                let is_current =
                    |open: &&mut OpenPage| page.as_ref().map(|p| p.sequence) == open.old.map(|o| o.sequence);
                if let Some(open) = work.pages.get_mut(extent).filter(is_current) {
                    open.page = page;
                } else {
                    work.pages.remove(extent);
                    self.page_lost(key, life, ExtentIndex(*extent), out);
                }
            }
            VersionRead::Blocks { work: index, new } => {
                let work = &mut round.versions.work[*index];
                match data.filter(|data| data.len() == new.len() * BLOCK_BYTES) {
                    Some(data) => {
                        for (n, new) in work.new[new.clone()].iter_mut().enumerate() {
                            new.source = Source::Memory(data.slice(n * BLOCK_BYTES..(n + 1) * BLOCK_BYTES));
                        }
                    }
                    // A single bad sector fails a whole read, so read its blocks again one by one.
                    None if new.len() > 1 => {
                        let singles = new.clone().filter_map(|n| read_request(*index, work, n..n + 1));
                        round.queued.extend(singles);
                    }
                    None => work.new[new.start].source = Source::Lost,
                }
            }
        }
        self.advance_round(out);
    }

    /// Updates the pages in memory, assigns a position to each new version, and queues the reads of their content.
    fn place_versions(&mut self, index: usize, work: &mut Work, round: &mut Round) {
        let Some(s) = self.segments.get_mut(&work.key).filter(|s| s.life == work.life) else {
            work.new.clear();
            return work.pages.clear();
        };
        s.versions.is_fragmented |= work.remove_unneeded(s, &self.superblock.layout);
        // Moved versions must leave their extent, and a vacated extent is about to be freed.
        let closed = [work.compacted, work.vacated, s.versions.vacated];
        let mut extents: Vec<u32> =
            work.pages.keys().copied().filter(|e| !closed.contains(&Some(*e))).collect();
        let mut placed = 0;
        while placed < work.new.len() {
            let Some(extent) = extents.pop().or_else(|| self.add_version_extent(work)) else { break };
            let Some(OpenPage { page: Some(page), is_changed, old, .. }) = work.pages.get_mut(&extent) else {
                continue;
            };
            // The disk may have refused the page's location when it was opened.
            let is_valid =
                |location: &u32| old.is_none_or(|old| old.present == 0 || old.location == Some(*location));
            let Some(start) = page.location.filter(is_valid).map(|l| self.superblock.layout.extent_offset(l))
            else {
                continue;
            };
            let free: Vec<u32> = (0..EXTENT_BLOCKS).filter(|i| !page.is_present(*i)).collect();
            for (i, new) in free.into_iter().zip(&mut work.new[placed..]) {
                page.set_version(i, new.version);
                new.offset = start + u64::from(i) * BLOCK;
                (placed, *is_changed) = (placed + 1, true);
            }
        }
        work.lacks_space = placed < work.new.len();
        work.new.drain(placed..).filter_map(|new| new.part).for_each(|part| round.extents[part].postpone());
        work.add_rewrites(&self.superblock.layout);
        for page in
            work.pages.values_mut().filter(|open| open.is_changed).filter_map(|open| open.page.as_mut())
        {
            page.location = page.location.filter(|_| page.present_count() > 0);
        }
        let offset = |n: usize| if let Source::At(at) = work.new[n].source { Some(at) } else { None };
        let mut first = 0;
        while first < work.new.len() {
            let follows =
                |n: &usize| offset(*n).is_some() && offset(*n) == offset(n - 1).map(|at| at + BLOCK);
            let end =
                first + 1 + (first + 1..work.new.len()).take(WRITE_BLOCKS - 1).take_while(follows).count();
            round.queued.extend(read_request(index, work, first..end));
            first = end;
        }
    }

    /// Allocates an empty version extent and adds it to the work. Returns `None` if the disk is full.
    fn add_version_extent(&mut self, work: &mut Work) -> Option<u32> {
        let s = self.segments.get(&work.key).filter(|_| self.available_extents() > 0)?;
        let is_unused = |extent: &u32| {
            let is_empty =
                |entry: &ExtentEntry| entry.location.is_none() && entry.present == 0 && !entry.is_lost;
            let is_busy = work.pages.contains_key(extent)
                || s.empty_extents.contains(extent)
                || s.versions.vacated == Some(*extent);
            !is_busy && s.extents.get(extent).is_none_or(is_empty)
        };
        let extent = (VERSION_EXTENT.0..MAX_EXTENTS).find(is_unused)?;
        let old = s.extents.get(&extent).copied();
        let number = old.map(|old| old.page).or_else(|| self.pages.take())?;
        let mut page = Page::empty(work.key, work.life, ExtentIndex(extent));
        page.location = self.extents.take();
        work.pages.insert(extent, OpenPage { old, number, page: Some(page), is_changed: true });
        Some(extent)
    }

    /// Makes the durable pages of a copy current, and frees the extents that became empty.
    fn finish_versions(&mut self, work: Work, out: &mut Vec<StoreOutput>) {
        let mut segment = self.segments.get_mut(&work.key).filter(|s| s.life == work.life);
        let has_source = work.compacted.is_some_and(|extent| work.pages.contains_key(&extent));
        for (extent, open) in work.pages.into_iter().filter(|(_, open)| open.is_changed) {
            let Some(page) = open.page else { continue };
            let old_location = open.old.and_then(|old| old.location);
            let Some(s) = &mut segment else {
                // The copy was dropped during the pass. The drop itself frees what existed before.
                let is_new = open.old.is_none_or(|old| old.present == 0);
                page.location.filter(|_| is_new).into_iter().for_each(|l| self.extents.release(l));
                open.old.is_none().then(|| self.pages.release(open.number));
                continue;
            };
            let mut entry = ExtentEntry::new(open.number, open.old.is_some_and(|old| !old.slot), &page);
            if open.old.is_some_and(|old| old.present > 0) {
                entry.location = entry.location.and(old_location);
            }
            s.extents.insert(extent, entry);
            s.empty_extents.remove(&extent);
            match Summary::of(&page) {
                Some(summary) => drop(s.versions.extents.insert(extent, summary)),
                None => {
                    s.versions.extents.remove(&extent);
                    old_location.into_iter().for_each(|location| self.extents.release(location));
                }
            }
            if s.versions.kept != work.kept {
                s.versions.to_sweep.insert(extent);
            }
            self.cache.put(open.number, page);
        }
        if let Some(s) = segment {
            let versions = &mut s.versions;
            versions.moves += u64::from(work.vacated.is_some());
            let vacated = work
                .compacted
                .filter(|e| has_source && !work.lacks_space && versions.extents.contains_key(e));
            versions.vacated = vacated.or(versions.vacated.filter(|_| work.vacated.is_none()));
            versions.lacks_space = work.lacks_space;
            if work.lacks_space {
                versions.expect_repeats(s.commit);
            }
            self.upkeep.segments.extend(versions.upkeep_from().map(|_| work.key));
        }
        for job in work.jobs {
            let answer = if work.lacks_space {
                SnapshotAnswer::Refused(StoreRefusal::Full)
            } else {
                SnapshotAnswer::Installed
            };
            self.finish_install(job, answer, out);
        }
    }
}

/// Returns the request that reads the content of some new versions, unless it is not on the disk.
fn read_request(index: usize, work: &Work, new: Range<usize>) -> Option<(DiskOrderKind, RoundOrder)> {
    let Source::At(offset) = work.new[new.start].source else { return None };
    let kind = DiskOrderKind::Read { offset, len: new.len() * BLOCK_BYTES };
    Some((kind, RoundOrder::Version(VersionRead::Blocks { work: index, new })))
}

/// Queues one write for each run of new versions that are adjacent on the disk.
fn queue_writes(work: &mut Work, round: &mut Round) {
    let mut writes: Vec<(u64, Vec<Bytes>)> = Vec::new();
    for new in work.new.drain(..) {
        let data = if let Source::Memory(data) = new.source { data } else { Bytes::from_static(&LOST_BLOCK) };
        match writes.last_mut() {
            Some((start, run))
                if *start + run.len() as u64 * BLOCK == new.offset && run.len() < WRITE_BLOCKS =>
            {
                run.push(data);
            }
            _ => writes.push((new.offset, vec![data])),
        }
    }
    for (offset, data) in writes {
        let kind = DiskOrderKind::Write { offset, data, durable: false };
        round.queued.push_back((kind, RoundOrder::Write(DiskActivity::Data)));
    }
}
