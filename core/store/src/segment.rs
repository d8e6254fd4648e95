//! The in-memory state of a segment's copy: its log after the trim position, its commit position and its
//! extent locations. Each request changes this state immediately, and the journal makes the change durable
//! later.

use crate::extents::ExtentTable;
use crate::format::journal::SegmentState;
use crate::format::page::{BlockSet, Page};
use crate::journal::{Account, BatchPosition};
use crate::overlay::{Content, Overlay, OverlayBlock};
use crate::snapshots::Versions;
use crate::space::Shadows;
use alloc::collections::{BTreeSet, VecDeque};
use holdfast_types::{
    BLOCK_BYTES, BlockRange, DedupState, EXTENT_BLOCKS, Epoch, ExtentIndex, Generation, LogPosition, Lsn,
    Record, RecordBody, ReplicaState, WriteData,
};
use serde::{Deserialize, Serialize};

/// The location of a record in the journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RecordLocation {
    pub batch: BatchPosition,
    /// Disk offset of the record's data.
    pub data: u64,
}

/// A record in the log.
#[derive(Clone, Debug)]
pub(crate) struct LogEntry {
    /// The record; a write's data is empty when it is only in the journal.
    pub record: Record,
    /// The record's journal location, or `None` until its batch has been written.
    pub place: Option<RecordLocation>,
    /// Disk offset of a write's data, if the data is outside its batch.
    pub direct: Option<u64>,
}

/// The location and summary of an extent, available without reading its page.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ExtentEntry {
    /// The number of the extent's page.
    pub page: u32,
    /// The slot that holds the current version of the page.
    pub slot: bool,
    /// The disk extent that holds the data.
    pub location: Option<u32>,
    /// The highest LSN of any block in the extent.
    pub newest: Lsn,
    /// See [`Page::applied`].
    pub applied: Lsn,
    /// Number of blocks that hold data.
    pub present: u32,
    /// Upper bound of the number of present blocks that were written before the last snapshot boundary below `newest`. If
    /// a boundary lies exactly at `newest`, all present blocks precede it: only a tombstone from an image can have the LSN
    /// of a boundary.
    pub older: u16,
    /// The page's sequence number. A page that is read back with a different number is stale.
    pub sequence: u64,
    /// True if the page was found damaged or unreadable since the disk was opened. Its replacement is written
    /// to both slots, because the version in the other slot must not be used either.
    #[serde(skip)]
    pub is_lost: bool,
}

impl ExtentEntry {
    /// Describes `page`, whose current version is in `slot` of the page with this number.
    pub(crate) fn new(number: u32, slot: bool, page: &Page) -> Self {
        Self {
            page: number,
            slot,
            location: page.location,
            newest: page.newest(),
            applied: page.applied,
            present: page.present_count(),
            older: page.present_count() as u16,
            sequence: page.sequence,
            is_lost: false,
        }
    }
}

/// A segment's copy.
#[derive(Debug, Default)]
pub(crate) struct Segment {
    pub life: u64,
    pub sealed: Epoch,
    pub trim: LogPosition,
    pub commit: Lsn,
    /// The LSN up to which records are durable in the journal.
    pub durable: Lsn,
    /// Records up to this LSN have been written back.
    pub settled: Lsn,
    /// A commit position known to be durable.
    pub marked: Lsn,
    pub incomplete_since: Option<Lsn>,
    /// Upper bound on the LSNs of the discards for which this copy has no tombstone. Any absent block may have
    /// been discarded as late as this (docs/design/copies.md#block-lsns).
    pub floor: Lsn,
    pub repeats: DedupState,
    pub log: VecDeque<LogEntry>,
    pub overlay: Overlay,
    /// Use [`Segment::set_extent`] to change a location.
    pub extents: ExtentTable,
    /// Number of `extents` that have a location.
    located: u64,
    pub shadows: Shadows,
    /// Allocated extents without any present block. The next writeback round frees them.
    pub empty_extents: BTreeSet<u32>,
    pub versions: Versions,
    pub account: Account,
}

impl Segment {
    /// Creates an empty copy.
    pub(crate) fn new(life: u64) -> Self {
        Self { life, ..Self::default() }
    }

    /// Returns the position of the last record.
    pub(crate) fn last(&self) -> LogPosition {
        self.log.back().map_or(self.trim, |e| e.record.position)
    }

    pub(crate) fn entry(&self, lsn: Lsn) -> Option<&LogEntry> {
        self.log.get(self.index(lsn)?)
    }
    pub(crate) fn entry_mut(&mut self, lsn: Lsn) -> Option<&mut LogEntry> {
        let index = self.index(lsn)?;
        self.log.get_mut(index)
    }
    /// Returns the log's records from `lsn` onwards.
    pub(crate) fn entries_from(&self, lsn: Lsn) -> impl Iterator<Item = &LogEntry> {
        self.log.range(self.index(lsn).unwrap_or(0).min(self.log.len())..)
    }
    fn index(&self, lsn: Lsn) -> Option<usize> {
        usize::try_from(lsn.0.checked_sub(self.trim.lsn.0 + 1)?).ok()
    }

    /// Returns the page's blocks that were written before the last snapshot boundary below its newest block. Returns all
    /// its blocks if that boundary is unknown: during a gap, or beyond the committed LSN `known`.
    pub(crate) fn older_blocks(&self, page: &Page, known: Lsn) -> BlockSet {
        let newest = page.newest();
        let is_known = newest <= known && self.versions.gap_until.is_none();
        page.blocks_before(if is_known { self.versions.boundary_before(newest).lsn } else { Lsn(u64::MAX) })
    }

    pub(crate) fn set_extent(&mut self, extent: u32, entry: ExtentEntry) {
        self.located += u64::from(entry.location.is_some());
        self.located -=
            u64::from(self.extents.insert(extent, entry).is_some_and(|old| old.location.is_some()));
    }
    pub(crate) fn remove_extent(&mut self, extent: u32) -> Option<ExtentEntry> {
        self.extents.remove(extent).inspect(|old| self.located -= u64::from(old.location.is_some()))
    }
    pub(crate) fn located_extents(&self) -> u64 {
        self.located
    }
    /// Returns true if a disk extent is allocated for `extent`.
    pub(crate) fn has_location(&self, extent: u32) -> bool {
        self.extents.get(extent).is_some_and(|e| e.location.is_some())
    }

    /// Returns the records that have not been written back to all their extents.
    pub(crate) fn unsettled(&self) -> impl Iterator<Item = &Record> {
        self.log.range((self.settled.0 - self.trim.lsn.0) as usize..).map(|entry| &entry.record)
    }
    fn is_applied(&self, extent: ExtentIndex, lsn: Lsn) -> bool {
        self.extents.get(extent.0).is_some_and(|entry| entry.applied >= lsn)
    }
    /// Returns the blocks that a record changes, by extent, except where the page contains the record already.
    pub(crate) fn unapplied_parts(&self, record: &Record) -> impl Iterator<Item = (ExtentIndex, BlockRange)> {
        let parts = record.range().into_iter().flat_map(BlockRange::by_extent);
        parts.filter(|(extent, _)| !self.is_applied(*extent, record.position.lsn))
    }

    /// Returns the current state, for a state entry in the journal.
    pub(crate) fn state(&self, reset: bool) -> SegmentState {
        SegmentState {
            life: self.life,
            dropped: false,
            reset,
            sealed: self.sealed,
            trim: self.trim,
            applied: self.settled,
            commit: self.commit.max(self.marked).min(self.last().lsn),
            incomplete_since: self.incomplete_since,
            floor: self.floor,
            repeats: self.repeats.clone(),
            boundaries: self.versions.boundaries.clone(),
            deleted_until: self.versions.deleted_until(),
            pages: self.extents.list(),
        }
    }

    /// Returns the copy's state for the replication layer.
    pub(crate) fn replica_state(&self) -> ReplicaState {
        let mut state = ReplicaState {
            sealed: self.sealed,
            trim: self.trim,
            applied: self.commit,
            last: self.last(),
            incomplete_since: self.incomplete_since,
            dedup: self.repeats.clone(),
            ..ReplicaState::default()
        };

        for LogEntry { record, .. } in &self.log {
            let LogPosition { epoch, lsn } = record.position;
            if state.epochs.last().is_none_or(|(_, e)| *e != epoch) {
                state.epochs.push((lsn, epoch));
            }
            if let Some(tag) = record.request {
                state.tags.push((lsn, tag));
            }
            if let RecordBody::Fence { gateway, session } = record.body {
                state.fences.push((lsn, gateway, session));
            }
        }

        state
    }

    /// Returns an upper bound of the LSNs of the writes and discards that the copy holds.
    pub(crate) fn last_write(&self) -> Lsn {
        let live = self.extents.iter().filter(|(extent, _)| *extent < holdfast_types::VERSION_EXTENT.0);
        let stored = live.map(|(_, entry)| entry.newest);
        let dirty = self.overlay.extents.values().map(|extent| extent.newest());
        let records = self.log.iter().map(|entry| &entry.record);
        let logged = records.filter(|record| record.is_client_io()).map(|record| record.position.lsn);

        stored.chain(dirty).chain(logged).fold(self.floor, Lsn::max)
    }

    /// Calls `change`, and adds its effect on the overlay's memory to the disk's `total`. Every change of the
    /// overlay must go through here.
    pub(crate) fn counting_dirty<T>(&mut self, total: &mut u64, change: impl FnOnce(&mut Self) -> T) -> T {
        *total -= self.overlay.bytes;
        let result = change(self);
        *total += self.overlay.bytes;
        result
    }

    /// Advances the commit position to `lsn`. The newly committed changes enter the overlay, where they await
    /// writeback.
    pub(crate) fn commit_up_to(&mut self, lsn: Lsn) {
        let lsn = lsn.min(self.last().lsn);
        while self.commit < lsn {
            let next = self.commit.next();
            self.account.backlog += self.entry(next).map_or(0, |e| Account::backlog_of(&e.record));
            let entry = self.entry(next).map(|e| (e.record.body.clone(), e.place, e.direct));
            match entry {
                Some((RecordBody::Write(w), place, direct)) => {
                    self.overlay_write(next, &w, place.map_or(0, |p| p.data), direct);
                }
                Some((RecordBody::Zero(range), ..)) => self.overlay_zero(next, range),
                Some((RecordBody::Fence { gateway, .. }, ..)) => self.versions.note_fence(next, gateway),
                Some((RecordBody::Start, ..)) | None => {}
            }
            self.commit = next;
        }
    }

    /// Evicts the data of a durable record from memory and returns the number of bytes freed. `data` is the
    /// disk offset of the record's data.
    pub(crate) fn evict_data(&mut self, lsn: Lsn, data: u64) -> u64 {
        let committed = lsn <= self.commit;
        let Some(entry) = self.entry_mut(lsn) else { return 0 };
        let RecordBody::Write(w) = &mut entry.record.body else { return 0 };
        let range = w.range;
        let freed = core::mem::take(&mut w.data).len() as u64;
        if committed && freed > 0 {
            // The overlay shares the data of a committed record, so evict it there too. Blocks that have
            // since been overwritten or written back are skipped.
            for (i, block) in range.blocks().enumerate() {
                self.overlay.evict_data(block, lsn, data + (i * BLOCK_BYTES) as u64);
            }
        }
        freed
    }

    fn overlay_write(&mut self, lsn: Lsn, write: &WriteData, journal: u64, direct: Option<u64>) {
        let boundary = self.versions.boundary_before(lsn).lsn;
        for (extent, part) in write.range.by_extent() {
            if self.is_applied(extent, lsn) {
                continue;
            }

            self.overlay.open_layer(extent, lsn, boundary);
            for block in part.blocks() {
                let i = (block.0 - write.range.start.0) as usize;
                let at = i * BLOCK_BYTES;
                let content = if write.data.is_empty() {
                    Content::Journal(journal + at as u64)
                } else {
                    Content::Memory(write.data.slice(at..at + BLOCK_BYTES))
                };

                let direct = direct.map(|start| start + at as u64);
                let state = OverlayBlock {
                    lsn,
                    checksum: write.checksums[i],
                    content,
                    heal: false,
                    image: false,
                    direct,
                };
                self.overlay.insert(extent, block.in_extent(), state);
            }
        }
    }

    /// Adds tombstones to the overlay for a record that zeroes `range`.
    ///
    /// A complete copy skips extents in which it has no content, and only raises its `floor`.
    /// An incomplete copy skips none, because a resync may still deliver older data.
    fn overlay_zero(&mut self, lsn: Lsn, range: BlockRange) {
        for (extent, part) in range.by_extent() {
            let known = self.incomplete_since.is_some()
                || self.extents.contains(extent.0)
                || self.overlay.extent(extent).is_some();
            if !known {
                self.floor = self.floor.max(lsn);
            }
            if !known || self.is_applied(extent, lsn) {
                continue;
            }

            self.overlay.open_layer(extent, lsn, self.versions.boundary_before(lsn).lsn);
            if part.count == EXTENT_BLOCKS {
                self.overlay.clear_extent(extent, lsn);
                continue;
            }

            for block in part.blocks() {
                let content = Content::Absent;
                let state =
                    OverlayBlock { lsn, checksum: 0, content, heal: false, image: false, direct: None };
                self.overlay.insert(extent, block.in_extent(), state);
            }
        }
    }

    /// Merges the request tag and the fence of a trimmed record into the deduplication state.
    pub(crate) fn absorb(repeats: &mut DedupState, record: &Record) {
        if let Some(tag) = record.request {
            // Forget earlier incarnations of this gateway. Once a later incarnation writes, they send no more
            // retries.
            repeats.gateways.extract_if(tag.gateway.earlier_incarnations(), |_, _| true).for_each(drop);
            let of = repeats.gateways.entry(tag.gateway).or_default();
            of.low = of.low.max(tag.low).max(1);
            of.done.insert(tag.seq, record.position.lsn);
            of.done.extract_if(..of.low, |_, _| true).for_each(drop);
        }
        if let RecordBody::Fence { gateway, session } = &record.body {
            if Generation::from_fence(*gateway).is_some() {
                // Forget the fences of earlier writer generations, because this fence supersedes them.
                repeats.gateways.extract_if(gateway.earlier_incarnations(), |_, _| true).for_each(drop);
            }
            let of = repeats.gateways.entry(*gateway).or_default();
            match session {
                None => {
                    of.fenced = true;
                    of.fenced_sessions.clear();
                }
                Some(s) if !of.fenced && !of.fenced_sessions.contains(s) => of.fenced_sessions.push(*s),
                Some(_) => {}
            }
        }
    }

    /// Removes records up to `lsn` from the log, and passes each to `removed`. They must have been written back.
    pub(crate) fn trim_to(&mut self, lsn: Lsn, mut removed: impl FnMut(&LogEntry)) {
        while self.trim.lsn < lsn {
            let Some(entry) = self.log.pop_front() else { break };
            Self::absorb(&mut self.repeats, &entry.record);
            self.trim = entry.record.position;
            removed(&entry);
        }
    }
}
