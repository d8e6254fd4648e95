//! Direct writes, which store bulk data only once. Where possible, the data of a large write bypasses the
//! journal and goes to its extent's *shadow*. A shadow is a disk extent that no page references yet. The
//! batch holds the record and the offset of the data. A single flush makes both durable, so only the data of
//! the last batch can be torn, as with journalled data.
//!
//! Writeback then only has to write the page, which makes the shadow the extent's location. This works if the
//! extent had no location or if the shadow replaces all its blocks. Otherwise the blocks are written in
//! place, like journalled data.
//!
//! Sequential writes fill a shadow from its start, without gaps. A block is *pinned* while a record points to
//! it, whether the record is in the log or could reappear after a crash. A pinned block is never overwritten,
//! even after the shadow has become the extent's location. New data for the block waits for a later round,
//! and the record's data is first copied to the journal (`unpin_records`). An unused disk extent is freed
//! once no record points to it.

use super::Retired;
use crate::api::StoreOutput;
use crate::disk::Disk;
use crate::format::page::Page;
use crate::layout::Layout;
use crate::overlay::{Content, OverlayBlock};
use crate::segment::Segment;
use crate::writeback::RoundExtent;
use alloc::{collections::BTreeMap, collections::BTreeSet, vec::Vec};
use holdfast_types::{
    BLOCK_BYTES, BlockRange, EXTENT_BLOCKS, ExtentIndex, LogPosition, Lsn, Record, RecordBody, SegmentKey,
};

/// Maximum number of shadow extents per disk. This limits how many sequential write streams can bypass the
/// journal at once.
const MAX_SHADOWS: usize = 64;
/// Divisor for the free space that direct writes require. A shadow extent is allocated only while more than
/// `1 / MIN_FREE_DIVISOR` of the disk is available for new data.
const MIN_FREE_DIVISOR: u64 = 16;
/// Maximum number of consecutive short writes that count as part of a bulk stream. Further ones use the journal,
/// where they need no separate flush.
const MAX_SHORT_WRITES: usize = 3;
/// Number of a log's last records that are searched for the earlier writes of a stream.
const STREAM_SEARCH_RECORDS: usize = 64;

/// A disk extent that receives data which bypasses the journal. Writeback may later make it the regular
/// location of that data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Shadow {
    location: u32,
    /// Number of blocks from the start of the shadow that are written or queued for writing.
    filled: u32,
}

/// The blocks of a disk extent that a log record points to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Pointer {
    start: u32,
    count: u32,
    record: LogPosition,
}

/// The disk extents of one copy that hold the data of log records.
#[derive(Debug, Default)]
pub(crate) struct Shadows {
    /// The shadows by extent index.
    open: BTreeMap<u32, Shadow>,
    /// The pinned blocks by disk extent.
    pointers: BTreeMap<u32, Vec<Pointer>>,
    /// Extents in which writeback skipped blocks because their places are pinned.
    blocked: BTreeSet<u32>,
}

impl Shadows {
    pub(super) fn extents(&self) -> impl Iterator<Item = u32> {
        self.open.keys().copied()
    }
    pub(super) fn locations(&self) -> impl Iterator<Item = u32> {
        self.open.values().map(|shadow| shadow.location)
    }
    pub(super) fn is_pinned(&self, location: u32) -> bool {
        self.pointers.contains_key(&location)
    }
}

impl super::Space {
    /// Makes an extent's shadow its location. The disk extent that was promised to its records stays promised until the
    /// page is durable. After a crash, the shadow is still taken, and the records need the promised extent again.
    pub(crate) fn promote_shadow(&mut self, s: &mut Segment, extent: u32) {
        self.shadows -= usize::from(s.shadows.open.remove(&extent).is_some());
    }
}

impl Disk {
    /// Returns true if another shadow can be allocated without using extents promised to records.
    fn can_allocate_shadow(&self) -> bool {
        self.space.shadows < MAX_SHADOWS
            && self.spare_extents() > u64::from(self.space.extents.total()) / MIN_FREE_DIVISOR
    }

    /// Allocates space outside the journal for a record's data, in the extent's [`Shadow`]. Returns the disk
    /// offset, or `None` if the data must be journalled.
    pub(crate) fn place_directly(&mut self, key: SegmentKey, record: &Record) -> Option<u64> {
        let RecordBody::Write(write) = &record.body else { return None };
        let extent = write.range.start.extent();
        let start = write.range.start.in_extent();

        if self.device.is_backing_full() {
            // A direct write would block the journal, which may still be writable.
            return None;
        }
        if start + write.range.count > EXTENT_BLOCKS {
            return None;
        }

        let segment = self.segments.get(&key).filter(|segment| segment.incomplete_since.is_none())?;
        // The gateway splits writes at extent boundaries, so an unaligned stream has short records there.
        let is_long = |range: BlockRange| range.count >= self.config.direct_from_blocks;
        let earlier = || segment.stream_before(write.range).take(MAX_SHORT_WRITES);
        let continues = || is_long(write.range) || earlier().any(is_long);
        // A single earlier record may be just the first part of a random write.
        let begins = || is_long(write.range) || continues() && earlier().count() > 1;

        // A shadow is filled from its start without gaps. A write must therefore continue one, or begin a new one at block
        // 0.
        let location = match segment.shadows.open.get(&extent.0) {
            Some(shadow) if shadow.filled == start && continues() => shadow.location,
            None if start == 0 && begins() && self.can_allocate_shadow() => self.space.extents.take()?,
            _ => return None,
        };

        let segment = self.segments.get_mut(&key)?;
        let shadow = Shadow { location, filled: start + write.range.count };
        self.space.shadows += usize::from(segment.shadows.open.insert(extent.0, shadow).is_none());
        segment.point_to(location, write.range, record.position);
        let at = self.layout.extent_offset(location) + u64::from(start) * BLOCK_BYTES as u64;
        Some(at)
    }

    /// Gives up the [`Shadow`] of an extent that has no more pending writes. Its disk extent is freed once no
    /// record points to it.
    pub(super) fn retire_shadow(&mut self, key: SegmentKey, extent: u32) {
        let Some(s) = self.segments.get_mut(&key) else { return };
        let Some(shadow) = s.shadows.open.remove(&extent) else { return };
        self.space.shadows -= 1;
        self.space.retire(key, s.life, Some(shadow.location), None);
        self.free_retired();
    }

    /// Unpins the blocks that hold the data of the records selected by `gone`. The caller ensures that
    /// journal replay after a crash can no longer refer to these blocks.
    pub(crate) fn forget_pointers(&mut self, key: SegmentKey, life: u64, gone: impl Fn(LogPosition) -> bool) {
        let Some(s) = self.live_segment(key, life).filter(|s| !s.shadows.pointers.is_empty()) else { return };
        s.shadows.pointers.retain(|_, pointers| {
            pointers.retain(|p| !gone(p.record));
            !pointers.is_empty()
        });
        self.retry_blocked_extents(key);
        self.free_retired();
    }

    /// Schedules another writeback attempt for a segment's blocked extents, whose blocks may no longer be
    /// pinned.
    pub(crate) fn retry_blocked_extents(&mut self, key: SegmentKey) {
        let held = self.segments.get_mut(&key).map(|s| core::mem::take(&mut s.shadows.blocked));
        if held.is_some_and(|held| !held.is_empty()) {
            self.writeback.request_round();
        }
    }

    /// Starts copying the data of the written-back record `lsn` and some of its successors into the journal.
    /// The extent blocks that hold this data may then be overwritten.
    pub(crate) fn unpin_records(&mut self, key: SegmentKey, lsn: Lsn, out: &mut Vec<StoreOutput>) {
        let Some(s) = self.segments.get(&key).filter(|s| s.entry(lsn).is_some() && !self.is_copying(key))
        else {
            return;
        };
        let settled = s.entries_from(lsn).take_while(|entry| entry.record.position.lsn <= s.settled);
        let records = self.copy_portion(settled.filter(|entry| entry.direct.is_some()));
        self.start_copy(key, records, out);
    }

    /// Starts copying record data from retired disk extents into the journal, so that these extents can be
    /// freed. Does so only while a refused request lacks them.
    pub(crate) fn unpin_retired_locations(&mut self, out: &mut Vec<StoreOutput>) {
        if self.space.wanted == 0 {
            return;
        }
        let may_free = !self.space.retired.is_empty() || self.writeback.is_busy();
        let spare = self.spare_extents();
        if spare >= self.space.wanted || spare > 0 && !may_free {
            self.space.wanted = 0;
            return;
        }
        let oldest = |Retired { key, life, location, .. }: &Retired| {
            let s = self.segments.get(key).filter(|s| s.life == *life)?;
            let lsn = s.shadows.pointers.get(location.as_ref()?)?.iter().map(|p| p.record.lsn).min()?;
            (lsn <= s.settled).then_some((*key, lsn))
        };
        let records: Vec<(SegmentKey, Lsn)> = self.space.retired.iter().filter_map(oldest).collect();
        records.into_iter().for_each(|(key, lsn)| self.unpin_records(key, lsn, out));
    }

    /// Recovers the shadows when opening a disk: the disk extents that records reference but no page does. If
    /// an extent has several, the disk extent with the newest record becomes its shadow.
    pub(crate) fn adopt_shadows(&mut self) {
        let layout = &self.layout;
        for (key, segment) in self.segments.iter_mut() {
            // List the records whose data lies outside the journal, each with the disk extent that holds it.
            let mut pointing: Vec<(LogPosition, u32, BlockRange)> = Vec::new();
            for entry in &segment.log {
                let (Some(at), Some(range)) = (entry.direct, entry.record.range()) else { continue };
                let front = at.saturating_sub(u64::from(range.start.in_extent()) * BLOCK_BYTES as u64);
                let location = layout.location_at(front);
                pointing.extend(location.map(|location| (entry.record.position, location, range)));
            }

            // Visit the newest record first. A disk extent that nothing else uses becomes the shadow, or is retired if
            // none is needed.
            for (record, location, range) in pointing.into_iter().rev() {
                let extent = range.start.extent().0;
                let is_place = segment.extents.get(extent).is_some_and(|e| e.location == Some(location));
                let is_new = !segment.shadows.pointers.contains_key(&location)
                    && !is_place
                    && self.space.extents.take_this(location);

                if is_new
                    && !segment.shadows.open.contains_key(&extent)
                    && self.space.wants_location(*key, extent)
                {
                    segment.shadows.open.insert(extent, Shadow { location, filled: EXTENT_BLOCKS });
                    self.space.shadows += 1;
                } else if is_new {
                    self.space.retire(*key, segment.life, Some(location), None);
                }
                segment.point_to(location, range, record);
            }
        }
    }
}

impl Segment {
    /// Returns the recent writes that lead up to `next` without a gap, newest first.
    fn stream_before(&self, mut next: BlockRange) -> impl Iterator<Item = BlockRange> {
        self.log.iter().rev().take(STREAM_SEARCH_RECORDS).filter_map(move |entry| match &entry.record.body {
            RecordBody::Write(w) if w.range.end() == next.start => {
                next = w.range;
                Some(next)
            }
            _ => None,
        })
    }

    /// Returns true if a write to `range` continues a stream that has filled the previous extent's shadow.
    pub(crate) fn is_long_stream(&self, range: BlockRange) -> bool {
        let previous =
            range.start.extent().0.checked_sub(1).and_then(|extent| self.shadows.open.get(&extent));
        previous.is_some_and(|shadow| shadow.filled == EXTENT_BLOCKS)
    }

    /// Returns the location of an extent's shadow.
    pub(crate) fn shadow_of(&self, extent: ExtentIndex) -> Option<u32> {
        self.shadows.open.get(&extent.0).map(|s| s.location)
    }

    /// Returns true if writeback should wait, because the extent's shadow is not yet full and committed, or
    /// because records pin its blocks.
    pub(crate) fn is_better_written_later(&self, extent: u32) -> bool {
        let is_filling = |s: &Shadow| s.filled < EXTENT_BLOCKS || !self.is_committed(s.location);
        self.shadows.open.get(&extent).is_some_and(is_filling) || self.shadows.blocked.contains(&extent)
    }

    /// Returns true if all records that point to `location` are committed and durable. Writeback must not use
    /// a shadow earlier. An uncommitted record may still be truncated, and its pinned blocks would hold up
    /// older data until it commits.
    fn is_committed(&self, location: u32) -> bool {
        self.pointed_to_by(location) <= Some(self.commit.min(self.durable))
    }

    /// Records that the data of `record` for `range` is stored in disk extent `location`.
    fn point_to(&mut self, location: u32, range: BlockRange, record: LogPosition) {
        let pointer = Pointer { start: range.start.in_extent(), count: range.count, record };
        self.shadows.pointers.entry(location).or_default().push(pointer);
    }

    /// Returns the last record that points to disk extent `location`.
    fn pointed_to_by(&self, location: u32) -> Option<Lsn> {
        self.shadows.pointers.get(&location)?.iter().map(|p| p.record.lsn).max()
    }

    /// Returns the last record that points to block `i` of disk extent `location`.
    fn block_pointed_to_by(&self, location: u32, i: u32) -> Option<Lsn> {
        let holds = |p: &&Pointer| (p.start..p.start + p.count).contains(&i);
        self.shadows.pointers.get(&location)?.iter().filter(holds).map(|p| p.record.lsn).max()
    }
}

/// The plan for one extent in a writeback round.
#[derive(Default)]
pub(crate) struct ExtentPlan {
    /// The destination of the blocks, or `None` if a disk extent has yet to be allocated.
    pub target: Option<WritebackTarget>,
    /// The oldest written-back record that pins a block which writeback needs to overwrite.
    pub record_to_unpin: Option<Lsn>,
    /// True if a round over all dirty extents is needed, because a record that is not yet written back pins a
    /// destination block. The block can be unpinned only after all older data, in any extent, is written
    /// back.
    pub needs_full_round: bool,
}

impl RoundExtent {
    /// Chooses the destination of the extent's blocks and skips blocks whose destination is pinned. The page
    /// must be loaded.
    ///
    /// The destination is the extent's shadow if that can become its location, and otherwise its present location. A disk
    /// block is pinned while it holds the data of a log record, and must not be overwritten.
    pub(crate) fn choose(&mut self, segment: &mut Segment, layout: &Layout) -> ExtentPlan {
        let Some(page) = &self.page else { return ExtentPlan::default() };

        // If records of a later layer point to the shadow, leave it to that layer. Those records could pin blocks that
        // this layer must write.
        let later = segment.overlay.extent(self.extent).and_then(|part| part.layers.get(1));
        let is_own = |location| later.is_none_or(|later| segment.pointed_to_by(location) < Some(later.first));
        let shadow = segment
            .shadow_of(self.extent)
            .filter(|location| is_own(*location) && segment.is_committed(*location));
        let shadow = shadow.map(|location| WritebackTarget::new(location, layout));
        let moves = |t: &WritebackTarget| {
            page.location.is_none() || t.can_replace_location(segment, page, self.zeroed_at, &self.blocks)
        };
        let shadow = shadow.filter(moves);
        self.shadow = shadow.map(|t| t.location);

        let target = shadow.or(page.location.map(|location| WritebackTarget::new(location, layout)));
        let mut choice = ExtentPlan { target, ..ExtentPlan::default() };

        // A record that is written back can be unpinned at once. Any other needs a round over all dirty extents first.
        let mut pinned = BTreeSet::new();
        for (i, block) in &self.blocks {
            let Some(lsn) = target.and_then(|t| t.pinning_record(segment, *i, block)) else { continue };
            pinned.insert(*i);
            if lsn <= segment.settled {
                choice.record_to_unpin = Some(choice.record_to_unpin.map_or(lsn, |first| lsn.min(first)));
            } else {
                choice.needs_full_round = true;
            }
        }

        // Defer the pinned blocks. The page must not claim that their records have been applied.
        for (_, block) in self.blocks.extract_if(.., |(i, _)| pinned.contains(i)) {
            // A block from a resync image has no record.
            if !block.image {
                self.applied = self.applied.min(Lsn(block.lsn.0 - 1));
            }
        }
        self.taken.retain(|(i, ..)| !pinned.contains(i));
        self.has_deferred_blocks = !pinned.is_empty();

        if let (Some(_), Some(shadow)) = (self.shadow, segment.shadows.open.get_mut(&self.extent.0)) {
            // The shadow becomes the extent's location, so it accepts no more direct writes.
            shadow.filled = EXTENT_BLOCKS;
        }

        // Request a round over all dirty extents only when this extent first becomes blocked, not on every
        // attempt.
        let is_new = self.has_deferred_blocks && segment.shadows.blocked.insert(self.extent.0);
        choice.needs_full_round &= is_new;
        choice
    }
}

/// The disk extent that writeback writes an extent's blocks to.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WritebackTarget {
    pub location: u32,
    /// Byte offset of the disk extent.
    pub start: u64,
}

impl WritebackTarget {
    fn new(location: u32, layout: &Layout) -> Self {
        Self { location, start: layout.extent_offset(location) }
    }

    /// Returns true if a direct write has already stored block `i` in this disk extent.
    pub(crate) fn has(&self, i: u32, block: &OverlayBlock) -> bool {
        block.direct == Some(self.start + u64::from(i) * BLOCK_BYTES as u64)
    }

    /// Returns the LSN of the record whose data would be destroyed by writing `block` at index `i`. Returns
    /// `None` if there is none, or if `block` comes from that same record.
    fn pinning_record(&self, s: &Segment, i: u32, block: &OverlayBlock) -> Option<Lsn> {
        let is_written = !matches!(block.content, Content::Absent) && !self.has(i, block);
        is_written.then(|| s.block_pointed_to_by(self.location, i))?.filter(|lsn| *lsn != block.lsn)
    }

    /// Returns true if this shadow can replace the extent's current location. The shadow must already hold
    /// some of `blocks`, and no live block may remain at the old location.
    fn can_replace_location(
        &self,
        s: &Segment,
        page: &Page,
        whole: Option<Lsn>,
        blocks: &[(u32, OverlayBlock)],
    ) -> bool {
        let can_come = |(i, b): &&(u32, OverlayBlock)| self.pinning_record(s, *i, b).is_none();
        let mut is_coming = [false; EXTENT_BLOCKS as usize];
        blocks.iter().filter(can_come).for_each(|(i, _)| is_coming[*i as usize] = true);
        let is_cleared = |i: u32| whole.is_some_and(|lsn| page.lsns[i as usize] < lsn);
        blocks.iter().any(|(i, b)| self.has(*i, b))
            && (0..EXTENT_BLOCKS).all(|i| !page.is_present(i) || is_coming[i as usize] || is_cleared(i))
    }
}
