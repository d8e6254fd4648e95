//! The stage of a writeback round that stores, frees and compacts versions. It finishes before the round
//! overwrites any live block:
//!
//! 1. read the pages of the version extents that it may change;
//! 2. read the old blocks;
//! 3. write them to free positions, and flush;
//! 4. write the pages, and flush;
//! 5. list them in a state entry. A start would otherwise not notice that one is torn, outdated or missing, and replay
//!    cannot rebuild the versions of overwritten blocks. `format/tally.rs` covers a journal without room to spare.
//!
//! A version exists once its page is durable. After a power cut, the round is repeated. It then finds the version
//! in its page, and does not read the live block again, which may be overwritten by then.
//!
//! A damaged block is copied with its original checksum, so that a check can repair it.

use super::PageIndex;
use super::plan::{OpenPage, Work};
use crate::api::{DiskActivity, StoreOutput};
use crate::disk::Disk;
use crate::format::page::{MAX_EXTENTS, Page};
use crate::jobs::slot::Source;
use crate::layout::BLOCK;
use crate::segment::{ExtentEntry, Segment};
use crate::writeback::{Loaded, PageRead, Round, RoundOrder, WRITE_BLOCKS};
use alloc::collections::BTreeMap;
use alloc::{boxed::Box, vec, vec::Vec};
use bytes::Bytes;
use core::{fmt, ops::Range};
use holdfast_types::{
    BLOCK_BYTES, DiskOrderKind, EXTENT_BLOCKS, ExtentIndex, LOST_BLOCK, SegmentKey, SnapshotAnswer,
    StoreRefusal, Time, VERSION_EXTENT,
};

/// The next step of a pass.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Step {
    #[default]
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
        read: PageRead,
    },
    /// The content of consecutive entries of [`Work::new`].
    Blocks {
        work: usize,
        new: Range<usize>,
    },
}

/// The state of the stage.
#[derive(Default)]
pub(crate) struct VersionPass {
    started: Time,
    step: Step,
    /// The result of [`Disk::take_due_upkeep`].
    due: BTreeMap<SegmentKey, bool>,
    work: Vec<Work>,
    /// The copies that the pass has worked on, each with its life ID and the number of versions installed from other
    /// copies.
    copies: BTreeMap<SegmentKey, (u64, u64)>,
}

impl fmt::Debug for VersionPass {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "VersionPass({:?}, {} copies)", self.step, self.work.len())
    }
}

impl VersionPass {
    pub(crate) fn new(started: Time, due: BTreeMap<SegmentKey, bool>) -> Self {
        Self { started, due, ..Self::default() }
    }
    pub(crate) fn is_done(&self) -> bool {
        self.step == Step::Done
    }
    pub(crate) fn has(&self, key: SegmentKey) -> bool {
        self.copies.contains_key(&key)
    }
    /// Returns the copies whose version extents may have changed, as (segment, life, number of installed versions).
    pub(crate) fn changed_copies(&self) -> impl Iterator<Item = (SegmentKey, u64, u64)> {
        self.copies.iter().map(|(key, (life, installed))| (*key, *life, *installed))
    }
}

impl Segment {
    fn is_busy(&self, extent: u32) -> bool {
        self.empty_extents.contains(&extent) || self.versions.vacated == Some(extent)
    }

    /// Returns the version extents that have been emptied, and whose pages can be used again.
    pub(crate) fn idle_version_extents(&self) -> impl Iterator<Item = u32> {
        let entries = self.extents.iter_from(VERSION_EXTENT.0);
        let empty =
            entries.filter(|(_, entry)| entry.location.is_none() && entry.present == 0 && !entry.is_lost);
        empty.map(|(extent, _)| extent).filter(|extent| !self.is_busy(*extent))
    }
}

impl Disk {
    /// Takes the next step. The round has no request queued or in flight. Returns false if the pass must wait for
    /// superblocks that allow its pages to be written.
    ///
    /// The pass is the stage of a writeback round that saves old blocks as versions. It reads them, writes and flushes
    /// them, and then writes and flushes their pages. Each step queues requests and names the next step.
    pub(crate) fn advance_version_pass(&mut self, round: &mut Round, out: &mut Vec<StoreOutput>) -> bool {
        let step = round.versions.step;
        let pages = round.versions.work.iter().flat_map(|work| work.pages.values());
        if !self.journal.allow_pages(pages.map(|open| open.number).max()) && step == Step::WritePages {
            return false;
        }

        let mut work = core::mem::take(&mut round.versions.work);
        let has_data = work.iter().any(|work| !work.new.is_empty());
        let has_pages = work.iter().flat_map(|work| work.pages.values()).any(|open| open.is_changed);
        round.versions.step = match step {
            Step::Plan => {
                work = self.plan_versions(round);
                if work.is_empty() { Step::Done } else { Step::Place }
            }
            Step::Place => {
                work.iter_mut().enumerate().for_each(|(index, work)| self.place_versions(index, work, round));
                Step::WriteData
            }
            Step::WriteData => {
                work.iter_mut().for_each(|work| queue_writes(work, round));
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
                    let kind = self.page_write(page, open.number, open.old);
                    round.queued.push_back((kind, RoundOrder::Write(DiskActivity::Metadata)));
                }
                if has_pages { Step::FlushPages } else { Step::Finish }
            }
            Step::Finish | Step::Done => {
                self.writeback.note_pages_flushed();
                for work in work.drain(..) {
                    let key = work.key;
                    let life = work.life;
                    let has_changed = work.pages.values().any(|open| open.is_changed);
                    self.finish_versions(work, out);
                    if has_changed {
                        self.await_state(round, key, life);
                    }
                }
                Step::Done
            }
        };

        round.versions.work = work;
        true
    }

    /// Returns the work of the version pass for each copy, and queues the reads of the pages that it needs.
    fn plan_versions(&mut self, round: &mut Round) -> Vec<Work> {
        // Keep the blocks that this round will overwrite and that a snapshot still reads.
        let mut all: BTreeMap<SegmentKey, Work> = BTreeMap::new();
        for (part, round_extent) in round.extents.iter().enumerate() {
            let Some(segment) =
                self.segments.get(&round_extent.key).filter(|segment| segment.life == round_extent.life)
            else {
                continue;
            };
            if segment.versions.gap_until.is_none() && !segment.versions.boundaries.is_empty() {
                let work =
                    all.entry(round_extent.key).or_insert_with(|| Work::new(round_extent.key, segment));
                work.keep_overwritten(part, round_extent, segment, &self.layout);
            }
        }
        all.retain(|_, work| !work.new.is_empty());

        // Add the copies that are due for other reasons, with the versions that other copies have sent them.
        for key in round.versions.due.keys() {
            let Some(segment) = self.segments.get_mut(key) else { continue };
            let work = all.entry(*key).or_insert_with(|| Work::new(*key, segment));
            let installed =
                segment.versions.take_installs().into_iter().map(|install| work.install(install)).sum();
            round.versions.copies.insert(*key, (segment.life, installed));
        }

        // Choose the pages that each copy may change, and read those that are not cached.
        for (index, (key, work)) in all.iter_mut().enumerate() {
            let Some(segment) = self.segments.get_mut(key) else { continue };
            round.versions.copies.entry(*key).or_insert((segment.life, 0));
            let may_free = round.versions.due.get(key) == Some(&true);
            work.choose_pages(round.versions.started, segment, &mut self.space, may_free);

            for (extent, open) in &mut work.pages {
                open.page = self.cache.get(open.number).cloned().map(Box::new);
                if let (None, Some(old)) = (&open.page, open.old) {
                    let read = PageRead::new(*key, work.life, *extent, old);
                    let order = RoundOrder::Version(VersionRead::Page { work: index, read });
                    round.queued.push_back((read.request(&self.layout), order));
                }
            }
        }

        all.into_values().collect()
    }

    /// Handles a completed read of the pass. `data` is `None` if the read failed.
    pub(crate) fn version_read(
        &mut self,
        round: &mut Round,
        read: &VersionRead,
        data: Option<Bytes>,
        out: &mut Vec<StoreOutput>,
    ) {
        match read {
            &VersionRead::Page { work, read } => match self.load_page(read, &data.unwrap_or_default(), out) {
                Loaded::Page(page) => {
                    round.versions.work[work]
                        .pages
                        .entry(read.extent.0)
                        .and_modify(|open| open.page = Some(page));
                    self.queue_repairs(round);
                }
                Loaded::Retry(read) => {
                    let order = RoundOrder::Version(VersionRead::Page { work, read });
                    round.queued.push_back((read.request(&self.layout), order));
                }
                Loaded::Lost => {
                    round.versions.work[work].pages.remove(&read.extent.0);
                    self.page_lost(read.key, read.life, read.extent, out);
                }
            },
            VersionRead::Blocks { work: index, new } => {
                // `new` is the range of the new versions whose content this read has fetched.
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
    }

    /// Updates the pages in memory, assigns a position to each new version, and queues the reads of their content.
    fn place_versions(&mut self, index: usize, work: &mut Work, round: &mut Round) {
        let Some(segment) = self.segments.get_mut(&work.key).filter(|segment| segment.life == work.life)
        else {
            work.new.clear();
            return work.pages.clear();
        };

        segment.versions.is_fragmented |= work.remove_unneeded(segment, &self.layout);

        // Moved versions must leave their extent, and a vacated extent is about to be freed.
        let closed = [work.compacted, work.vacated, segment.versions.vacated];
        let mut extents: Vec<u32> =
            work.pages.keys().copied().filter(|e| !closed.contains(&Some(*e))).collect();

        // Fill the free positions of the open extents with the new versions. Add extents when these run out.
        let mut placed = 0;
        while placed < work.new.len() {
            let Some(extent) = extents.pop().or_else(|| self.add_version_extent(work)) else { break };
            let Some(OpenPage { page: Some(page), is_changed, old, .. }) = work.pages.get_mut(&extent) else {
                continue;
            };

            // The disk may have refused the page's location when it was opened.
            let is_valid =
                |location: &u32| old.is_none_or(|old| old.present == 0 || old.location == Some(*location));
            let Some(start) = page.location.filter(is_valid).map(|l| self.layout.extent_offset(l)) else {
                continue;
            };

            let free: Vec<u32> = (0..EXTENT_BLOCKS).filter(|i| !page.is_present(*i)).collect();
            for (i, new) in free.into_iter().zip(&mut work.new[placed..]) {
                page.set_version(i, new.version);
                new.offset = start + u64::from(i) * BLOCK;
                placed += 1;
                *is_changed = true;
            }
        }

        // If a version found no place, the round must not overwrite the live extent that it comes from.
        work.is_partial = placed < work.new.len();
        for unplaced in work.new.drain(placed..) {
            if let Some(part) = unplaced.part {
                round.extents[part].is_withdrawn = true;
            }
        }

        work.add_rewrites(&self.layout);

        // A page without versions gives up its disk extent.
        for open in work.pages.values_mut().filter(|open| open.is_changed) {
            if let Some(page) = &mut open.page
                && page.present_count() == 0
            {
                page.location = None;
            }
        }

        // Read the content of the new versions. Blocks that are adjacent on the disk share one request.
        let offset = |n: usize| if let Source::At(at) = work.new[n].source { Some(at) } else { None };
        let mut first = 0;
        while first < work.new.len() {
            let follows = |n: usize| offset(n).is_some() && offset(n) == offset(n - 1).map(|at| at + BLOCK);
            let limit = work.new.len().min(first + WRITE_BLOCKS);
            let mut end = first + 1;
            while end < limit && follows(end) {
                end += 1;
            }
            round.queued.extend(read_request(index, work, first..end));
            first = end;
        }
    }

    /// Allocates an empty version extent and adds it to the work.
    fn add_version_extent(&mut self, work: &mut Work) -> Option<u32> {
        let s = self.segments.get(&work.key)?;
        // Reuse the pages of emptied version extents first, because the copy's space claim may rely on them.
        let without_page =
            (VERSION_EXTENT.0..MAX_EXTENTS).filter(|e| !s.extents.contains(*e) && !s.is_busy(*e));
        let extent = s.idle_version_extents().chain(without_page).find(|e| !work.pages.contains_key(e))?;
        let old = s.extents.get(extent);
        let (location, number) = self.space.allocate_version_extent(work.key, old.is_none())?;
        let number = old.map(|old| old.page).or(number)?;
        let mut page = Page::empty(work.key, work.life, ExtentIndex(extent));
        page.location = location;
        work.pages.insert(extent, OpenPage { old, number, page: Some(page), is_changed: true });
        Some(extent)
    }

    /// Makes the durable pages of a copy current, and frees the extents that became empty.
    fn finish_versions(&mut self, work: Work, out: &mut Vec<StoreOutput>) {
        let mut segment = self.segments.get_mut(&work.key).filter(|copy| copy.life == work.life);
        let has_source = work.compacted.is_some_and(|extent| work.pages.contains_key(&extent));
        for (extent, open) in work.pages.into_iter().filter(|(_, open)| open.is_changed) {
            let Some(page) = open.page else { continue };
            let old_location = open.old.and_then(|old| old.location);

            let Some(copy) = &mut segment else {
                // The copy was dropped during the pass. The drop has retired what existed before.
                let is_new = open.old.is_none_or(|old| old.present == 0);
                let number = open.old.is_none().then_some(open.number);
                self.space.retire(work.key, work.life, page.location.filter(|_| is_new), number);
                continue;
            };

            // The page was written to its other slot. If the extent held versions before, it keeps its old location or
            // none.
            let slot = open.old.is_some_and(|old| !old.slot);
            let mut entry = ExtentEntry::new(open.number, slot, &page);
            if open.old.is_some_and(|old| old.present > 0) {
                entry.location = entry.location.and(old_location);
            }

            copy.set_extent(extent, entry);
            copy.empty_extents.remove(&extent);
            copy.versions.index.set(extent, PageIndex::of(&page), entry.location.is_some());
            self.space.retire(work.key, work.life, old_location.filter(|_| entry.present == 0), None);

            // The list of snapshots has changed during the pass, so the extent may hold versions that are no longer
            // needed.
            if copy.versions.kept != work.kept {
                copy.versions.to_sweep.insert(extent);
            }
            self.cache.put(open.number, page);
        }

        // A compaction has copied an extent's versions elsewhere. That extent is now vacated: it takes no new versions,
        // and a later pass frees it.
        if let Some(copy) = segment {
            let versions = &mut copy.versions;
            if work.vacated.is_some() {
                // This pass has dealt with the extent that an earlier one vacated.
                versions.moves += 1;
                versions.vacated = None;
            }
            let is_copied = has_source && !work.is_partial;
            if let Some(extent) = work.compacted
                && is_copied
                && versions.index.contains(extent)
            {
                versions.vacated = Some(extent);
            }
            if let Some(extent) = versions.vacated {
                versions.index.close(extent);
            }
            if versions.upkeep_from().is_some() {
                self.upkeep.segments.insert(work.key);
            }
        }

        // Answer the jobs that have waited to install versions from other copies.
        for job in work.jobs {
            let answer = if work.is_partial {
                SnapshotAnswer::Refused(StoreRefusal::Later)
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
