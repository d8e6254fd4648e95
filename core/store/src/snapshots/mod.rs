//! Old versions of blocks, which snapshots read (docs/replication.md §5, docs/design/snapshots.md#versions).
//!
//! Live blocks stay where they are. Before writeback overwrites a block that a snapshot needs, it copies the
//! block to a *version extent*. That extent's page names the block and the range of snapshots of each version.
//!
//! - [`index`] knows in memory which page holds a version.
//! - [`pass`] copies, frees and compacts versions, as a stage of a writeback round.
//! - [`search`] finds the block that a snapshot reads.
//! - [`job`] executes requests.

mod index;
mod job;
mod pass;
mod plan;
mod search;
mod usage;

pub(crate) use index::PageIndex;
pub(crate) use job::SnapshotJob;
pub(crate) use pass::{VersionPass, VersionRead};

use crate::disk::Disk;
use crate::format::page::BlockSet;
use crate::segment::Segment;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use bytes::Bytes;
use holdfast_types::{
    BlockIndex, BlockRange, Boundary, Duration, EXTENT_BLOCKS, GatewayId, Generation, KeptSnapshots, Lsn,
    Record, RecordBody, SegmentKey, SnapshotNumber, Time, Version,
};
use index::Index;

/// Pause between two rounds that free or compact versions, which leaves the disk to clients.
const UPKEEP_PAUSE: Duration = Duration::from_millis(20);
/// Maximum number of copies whose versions one round frees or compacts.
const UPKEEP_SEGMENTS: usize = 4;

/// Versions from another copy that wait for a writeback round.
#[derive(Debug)]
pub(crate) struct Install {
    job: u64,
    versions: Vec<(Version, Bytes)>,
    /// The damaged versions that these replace, as (extent, position, version).
    replaced: Vec<(u32, u32, Version)>,
    /// The damaged versions whose right content overwrites them in place. They are never missing in between.
    rewritten: Vec<((u32, u32, Version), Bytes)>,
}

/// The snapshot state of a segment's copy.
#[derive(Debug, Default)]
pub(crate) struct Versions {
    /// The committed boundaries at which a kept snapshot ends, plus the last committed boundary, in ascending order.
    pub boundaries: Vec<Boundary>,
    kept: KeptSnapshots,
    /// All snapshots up to this one are deleted.
    deleted_until: SnapshotNumber,
    /// The `deleted_until` of the last durable state entry. Charges for records use this value, because a restart returns
    /// to it.
    recorded_until: SnapshotNumber,
    index: Index,
    /// The LSN up to which this copy may have missed records. While this is set, the copy cannot know which
    /// snapshots read a block, and keeps no new versions.
    pub gap_until: Option<Lsn>,
    /// Records up to this LSN may have been partly written back before. Their versions may exist already.
    repeats_until: Lsn,
    committed_at_opening: Lsn,
    /// True if a salvage has accepted that versions are missing.
    is_gap_accepted: bool,
    /// Version extents that may hold versions of deleted snapshots.
    to_sweep: BTreeSet<u32>,
    /// True if a compaction may free an extent.
    is_fragmented: bool,
    /// The time until which compaction pauses, because an owner is listing the versions or records need the room.
    paused_until: Time,
    /// A version extent whose versions have all been copied to others. The next round frees it.
    vacated: Option<u32>,
    /// Number of vacated extents that were freed. A listing that sees it change may have missed a version.
    moves: u64,
    installs: Vec<Install>,
}

impl Versions {
    /// Completes the state that was read from the disk. `last` is the end of the log.
    pub(crate) fn note_opened(&mut self, commit: Lsn, last: Lsn, gap_until: Option<Lsn>) {
        self.committed_at_opening = commit;
        self.repeats_until = last;
        self.gap_until = gap_until;
    }

    /// Adds a version extent that was found on the disk. A restart may have interrupted a compaction, and no page records
    /// that. The copy therefore checks for fragmentation as soon as it knows its snapshots.
    pub(crate) fn adopt_extent(&mut self, extent: u32, versions: PageIndex, has_location: bool) {
        self.index.set(extent, Some(versions), has_location);
        self.is_fragmented = true;
    }

    /// Returns what [`Versions::adopt_extent`] needs to know about a version extent.
    pub(crate) fn of_extent(&self, extent: u32) -> Option<PageIndex> {
        self.index.get(extent)
    }

    /// Reverses [`Versions::adopt_extent`].
    pub(crate) fn withdraw_extent(&mut self, extent: u32) -> Option<PageIndex> {
        self.index.take(extent)
    }

    /// Forgets the versions of an extent whose page is lost.
    pub(crate) fn forget_extent(&mut self, extent: u32) {
        self.index.set(extent, None, false);
    }

    /// Returns the number of free positions in the version extents.
    pub(crate) fn room(&self) -> u64 {
        self.index.room()
    }

    pub(crate) fn deleted_until(&self) -> SnapshotNumber {
        self.deleted_until
    }
    /// Notes that a durable state entry says that all snapshots up to `snapshot` are deleted.
    pub(crate) fn note_deleted(&mut self, snapshot: SnapshotNumber) {
        self.recorded_until = self.recorded_until.max(snapshot);
        self.deleted_until = self.deleted_until.max(snapshot);
    }
    /// Returns true if all snapshots up to `snapshot` are durably deleted.
    pub(crate) fn has_deleted(&self, snapshot: SnapshotNumber) -> bool {
        snapshot <= self.recorded_until
    }
    /// Returns true if a change after the boundary of `snapshot` may need versions.
    pub(crate) fn may_keep(&self, snapshot: SnapshotNumber) -> bool {
        self.gap_until.is_none() && !self.has_deleted(snapshot)
    }

    /// Returns those of an extent's `blocks` that have no version which ends at `boundary`.
    pub(crate) fn without_version(&self, extent: u32, boundary: Boundary, blocks: BlockSet) -> BlockSet {
        let start = extent * EXTENT_BLOCKS;
        let end = (extent + 1) * EXTENT_BLOCKS;
        let mut versioned = BlockSet::default();
        for run in self.index.ending_with(boundary.snapshot, start..end) {
            let first = run.start.max(start);
            versioned.insert(BlockRange::new(BlockIndex(first), run.end.min(end) - first));
        }
        blocks.without(versioned)
    }

    /// Returns the last boundary before a record, committed or not. Call this for each record in log order. `logged`
    /// carries the last uncommitted boundary from one call to the next.
    pub(crate) fn follow(&self, logged: &mut Boundary, record: &Record) -> Boundary {
        let before = self.boundary_before(record.position.lsn).max(*logged);
        if let RecordBody::Fence { gateway, .. } = record.body {
            *logged = next_boundary(before, record.position.lsn, gateway).unwrap_or(*logged);
        }
        before
    }

    /// Records a committed fence.
    pub(crate) fn note_fence(&mut self, lsn: Lsn, gateway: GatewayId) {
        self.boundaries.extend(next_boundary(self.boundary_before(Lsn(u64::MAX)), lsn, gateway));
    }

    /// Returns the last boundary before `lsn`, or a boundary of zeros.
    pub(crate) fn boundary_before(&self, lsn: Lsn) -> Boundary {
        let earlier = &self.boundaries[..self.boundaries.partition_point(|b| b.lsn < lsn)];
        earlier.last().copied().unwrap_or_default()
    }

    /// Returns the LSN at which a snapshot ends, or `None` if its boundary is not committed here.
    fn end_of(&self, snapshot: SnapshotNumber) -> Option<Lsn> {
        if snapshot == SnapshotNumber::LIVE {
            return Some(Lsn(u64::MAX));
        }
        self.boundaries.get(self.boundaries.partition_point(|b| b.snapshot < snapshot)).map(|b| b.lsn)
    }

    /// Returns the last kept snapshot that reads the version.
    fn last_reader(&self, version: &Version) -> Option<SnapshotNumber> {
        self.last_kept(version.first, version.last)
    }

    /// Returns the highest kept snapshot from `first` to `last`.
    fn last_kept(&self, first: SnapshotNumber, last: SnapshotNumber) -> Option<SnapshotNumber> {
        self.kept.last_in(first.max(self.deleted_until.next()), last)
    }

    /// Returns true if the copy may lack versions that only a resync can supply.
    pub(crate) fn is_incomplete(&self) -> bool {
        self.gap_until.is_some() && !self.is_gap_accepted && !self.boundaries.is_empty()
    }

    /// Notes that the log restarts after `base`.
    pub(crate) fn open_gap(&mut self, base: Lsn) {
        self.gap_until = Some(base);
        self.committed_at_opening = Lsn(0);
    }

    /// Sets whether the copy may become complete without the versions that it has missed.
    pub(crate) fn accept_gap(&mut self, is_accepted: bool) {
        self.is_gap_accepted = is_accepted;
    }

    /// Notes that the versions of records up to `lsn` may exist although their blocks were not overwritten.
    pub(crate) fn expect_repeats(&mut self, lsn: Lsn) {
        self.repeats_until = self.repeats_until.max(lsn);
    }

    pub(crate) fn take_installs(&mut self) -> Vec<Install> {
        core::mem::take(&mut self.installs)
    }

    /// Adds the boundaries that the owner knows. After a gap, this copy may have mistaken a fence for a boundary. The
    /// owner's real boundary is earlier, and replaces it.
    fn add_boundaries(&mut self, boundaries: &[Boundary], settled: Lsn) {
        self.boundaries.extend(boundaries);
        self.boundaries.sort_unstable();
        self.boundaries.dedup_by(|later, earlier| later.snapshot <= earlier.snapshot);
        self.forget_unused_boundaries(settled);
    }

    /// Forgets the boundaries at which no kept snapshot ends, except those that precede records after `settled`.
    fn forget_unused_boundaries(&mut self, settled: Lsn) {
        let needed = self.boundary_before(settled.next());
        let mut previous = SnapshotNumber::NONE;
        self.boundaries.retain(|boundary| {
            let first = core::mem::replace(&mut previous, boundary.snapshot).next();
            *boundary >= needed || self.kept.last_in(first, boundary.snapshot).is_some()
        });
    }

    /// Returns the time from which versions can be freed or compacted, if there is such work.
    fn upkeep_from(&self) -> Option<Time> {
        match self.to_sweep.is_empty() && self.vacated.is_none() {
            true => self.is_fragmented.then_some(self.paused_until),
            false => Some(Time(0)),
        }
    }
}

/// Returns true if the versions of deleted snapshots may be freed. Records are not charged for versions that an
/// interrupted round has stored. Those versions must therefore stay until the records are applied, because a restart may
/// not know of the deletion.
fn may_free_versions(s: &Segment) -> bool {
    s.settled >= s.versions.committed_at_opening
}

/// Returns the boundary that a fence creates after the boundary `last`. A fence creates a boundary only if it is the first
/// to name a later snapshot.
fn next_boundary(last: Boundary, lsn: Lsn, gateway: GatewayId) -> Option<Boundary> {
    let snapshot = Generation::from_fence(gateway).unwrap_or_default().snapshot();
    (snapshot > last.snapshot).then_some(Boundary { lsn, snapshot })
}

/// A disk's background work on versions.
#[derive(Debug, Default)]
pub(crate) struct Upkeep {
    /// Copies that may have versions to free or compact.
    segments: BTreeSet<SegmentKey>,
    /// Copies with versions to install.
    installing: BTreeSet<SegmentKey>,
    not_before: Time,
    /// Jobs that wait until their copy has written back all records up to an LSN, as (job, segment, life, LSN).
    settling: Vec<(u64, SegmentKey, u64, Lsn)>,
}

impl Upkeep {
    /// Returns true if [`Disk::take_due_upkeep`] has any copy to look at.
    pub(crate) fn may_be_due(&self, now: Time) -> bool {
        !self.installing.is_empty() || !self.segments.is_empty() && now >= self.not_before
    }

    pub(crate) fn is_freeing(&self) -> bool {
        !self.segments.is_empty()
    }
}

impl Disk {
    /// Tells a copy which snapshots still exist. `kept.numbers` lists them, and `kept.known` is the highest number that
    /// the map knows. Extents that may hold versions of deleted snapshots are marked for a sweep, which frees those
    /// versions.
    pub(crate) fn keep_snapshots(&mut self, key: SegmentKey, kept: &KeptSnapshots) {
        let Some(segment) = self.segments.get_mut(&key).filter(|segment| segment.versions.kept != *kept)
        else {
            return;
        };
        let versions = &mut segment.versions;

        // All snapshots before the oldest kept one are deleted.
        let deleted_until =
            kept.numbers.first().map_or(kept.known, |oldest| SnapshotNumber(oldest.0.saturating_sub(1)));
        versions.deleted_until = versions.deleted_until.max(deleted_until);

        let before = core::mem::replace(&mut versions.kept, kept.clone());
        let is_deleted = |number: &SnapshotNumber| kept.numbers.binary_search(number).is_err();
        let mut deleted: Vec<SnapshotNumber> = before.numbers.iter().copied().filter(is_deleted).collect();
        // Snapshots that were created and deleted between the two maps are not listed anywhere.
        let created = kept.numbers.iter().filter(|number| **number > before.known).count();
        let has_unlisted = (created as u32) < kept.known.0.saturating_sub(before.known.0);

        // `LIVE` is a sentinel: with it, the search below always finds an element.
        deleted.push(SnapshotNumber::LIVE);
        for (extent, first, last) in versions.index.ranges() {
            let next_deleted = deleted[deleted.partition_point(|number| *number < first)];
            if next_deleted <= last || has_unlisted && last > before.known {
                versions.to_sweep.insert(extent);
            }
        }

        versions.forget_unused_boundaries(segment.settled);
        if versions.upkeep_from().is_some() {
            self.upkeep.segments.insert(key);
        }

        // Record further deletions in the journal, if it knows this copy.
        self.journal.note_boundaries(segment);
        if segment.account.state_batch.is_some()
            && segment.versions.deleted_until > segment.account.deleted_until
        {
            self.journal.request_state(key);
        }
    }

    /// Notes that a copy's state has durably recorded the deletion of all snapshots up to `until`.
    pub(crate) fn deletions_recorded(&mut self, key: SegmentKey, until: SnapshotNumber) {
        let Some(s) = self.segments.get_mut(&key) else { return };
        if !s.versions.has_deleted(until) {
            s.versions.note_deleted(until);
            self.space.note_deletions(key, s);
        }
    }

    /// Returns the time at which a round should free or compact versions.
    pub(crate) fn upkeep_at(&self) -> Option<Time> {
        if self.upkeep.segments.is_empty() || !self.writeback.is_idle() {
            return None;
        }
        let segments = self.upkeep.segments.iter();
        let mut earliest = None;
        for from in segments.filter_map(|key| self.segments.get(key)?.versions.upkeep_from()) {
            if from <= self.upkeep.not_before {
                // No other copy can be due earlier, so stop here. There may be thousands, and this runs after every
                // request.
                return Some(self.upkeep.not_before);
            }
            earliest = Some(from.min(earliest.unwrap_or(from)));
        }
        earliest
    }

    /// Returns the copies whose versions the next round must handle even without dirty data. The flag is true if
    /// the round may also free and compact them.
    pub(crate) fn take_due_upkeep(&mut self, now: Time) -> BTreeMap<SegmentKey, bool> {
        let upkeep = &mut self.upkeep;
        let segments = &self.segments;
        let installing = core::mem::take(&mut upkeep.installing);
        let mut due: BTreeMap<SegmentKey, bool> = installing.into_iter().map(|key| (key, false)).collect();

        if !upkeep.segments.is_empty() && now >= upkeep.not_before {
            let mut finished = Vec::new();
            let mut ready = 0;
            // Stop early, because the deletion of a snapshot may have listed thousands of copies.
            for key in &upkeep.segments {
                // A copy has no upkeep left, is not due yet, or is ready. A ready copy that may not free versions yet
                // needs a writeback round first.
                match segments.get(key).and_then(|s| s.versions.upkeep_from()) {
                    None => finished.push(*key),
                    Some(from) if from > now => {}
                    Some(_) if ready == UPKEEP_SEGMENTS => break,
                    Some(_) => {
                        ready += 1;
                        if may_free_versions(&segments[key]) {
                            due.insert(*key, true);
                        } else {
                            self.writeback.request_round();
                        }
                    }
                }
            }

            finished.iter().for_each(|key| _ = upkeep.segments.remove(key));
            upkeep.not_before = now + UPKEEP_PAUSE;
        }

        due
    }
}
