//! Old versions of blocks, which snapshots read (docs/replication.md §5, docs/decisions/0058).
//!
//! Live blocks stay where they are. Before writeback overwrites a block that a snapshot needs, it copies the
//! block to a *version extent*. That extent's page names the block and the range of snapshots of each version.
//! Memory holds only a [`Summary`] of each version extent.
//!
//! - [`pass`] copies, frees and compacts versions, as a stage of a writeback round.
//! - [`search`] finds the block that a snapshot reads.
//! - [`job`] executes requests.

mod job;
mod pass;
mod plan;
mod search;
mod usage;

pub(crate) use job::SnapshotJob;
pub(crate) use pass::{VersionPass, VersionRead};

use crate::disk::Disk;
use crate::format::page::Page;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use bytes::Bytes;
use holdfast_types::{
    Boundary, Duration, EXTENT_BYTES, ExtentIndex, GatewayId, Generation, KeptSnapshots, Lsn, SegmentKey,
    SnapshotNumber, StoreRefusal, Time, VERSION_EXTENT, Version,
};

/// Pause between two rounds that free or compact versions, which leaves the disk to clients.
const UPKEEP_PAUSE: Duration = Duration::from_millis(20);
/// Maximum number of copies whose versions one round frees or compacts.
const UPKEEP_SEGMENTS: usize = 4;
/// Extents that stay free for the versions of accepted writes, in addition to the journal's size.
const RESERVE_EXTENTS: u64 = 64;
/// Divisor for the largest share of a disk that stays free for versions.
const RESERVE_DIVISOR: u64 = 32;
/// Extents that stay free even on a small disk, up to a quarter of it. One owner may write 8 MiB without asking.
const MIN_RESERVE_EXTENTS: u64 = 24;

/// A set of a segment's extents.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ExtentSet([u64; (VERSION_EXTENT.0 as usize).div_ceil(64)]);

impl ExtentSet {
    fn insert(&mut self, extent: ExtentIndex) {
        if let Some(word) = self.0.get_mut(extent.0 as usize / 64) {
            *word |= 1 << (extent.0 % 64);
        }
    }
    fn contains(&self, extent: ExtentIndex) -> bool {
        self.0.get(extent.0 as usize / 64).is_some_and(|word| word >> (extent.0 % 64) & 1 == 1)
    }
    fn intersects(&self, other: &ExtentSet) -> bool {
        self.0.iter().zip(&other.0).any(|(a, b)| a & b != 0)
    }
    fn add_all(&mut self, other: &ExtentSet) {
        self.0.iter_mut().zip(&other.0).for_each(|(a, b)| *a |= b);
    }
}

/// The extents and the range of snapshots that some versions belong to.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Summary {
    extents: ExtentSet,
    first: SnapshotNumber,
    last: SnapshotNumber,
}

impl Summary {
    /// Summarises a version extent. Returns `None` if the page lists no version.
    pub(crate) fn of(page: &Page) -> Option<Summary> {
        Self::of_all(page.versions().map(|(_, v)| (v.block.extent(), v.first, v.last)))
    }

    fn of_all(all: impl Iterator<Item = (ExtentIndex, SnapshotNumber, SnapshotNumber)>) -> Option<Summary> {
        let mut summary = None;
        for (extent, first, last) in all {
            let s = summary.get_or_insert(Summary { extents: ExtentSet::default(), first, last });
            s.extents.insert(extent);
            (s.first, s.last) = (s.first.min(first), s.last.max(last));
        }
        summary
    }

    fn overlaps(&self, other: &Summary) -> bool {
        self.first <= other.last && other.first <= self.last && self.extents.intersects(&other.extents)
    }
}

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
    /// The committed boundaries that kept snapshots end at, and the last one, in ascending order.
    pub boundaries: Vec<Boundary>,
    kept: KeptSnapshots,
    /// The version extents that are in use.
    pub extents: BTreeMap<u32, Summary>,
    /// The LSN up to which this copy may have missed records. While this is set, the copy cannot know which
    /// snapshots read a block, and keeps no new versions.
    pub gap_until: Option<Lsn>,
    /// Records up to this LSN may have been partly written back before. Their versions may exist already.
    repeats_until: Lsn,
    /// True if the last round found no space for a version.
    pub lacks_space: bool,
    /// Version extents that may hold versions of deleted snapshots.
    to_sweep: BTreeSet<u32>,
    /// True if a compaction may free an extent.
    is_fragmented: bool,
    /// The time until which compaction pauses, because an owner is listing the versions.
    listed_until: Time,
    /// A version extent whose versions have all been copied to others. The next round frees it.
    vacated: Option<u32>,
    /// Number of vacated extents that were freed. A search that sees it change may have missed a version.
    moves: u64,
    installs: Vec<Install>,
}

impl Versions {
    /// Completes the state that was read from the disk. `last` is the end of the log.
    pub(crate) fn note_opened(&mut self, last: Lsn, gap_until: Option<Lsn>) {
        (self.repeats_until, self.gap_until) = (last, gap_until);
    }

    /// Adds a version extent that was found on the disk. A restart may have interrupted a compaction, which no
    /// page records, so the copy checks for one as soon as it knows its snapshots.
    pub(crate) fn adopt_extent(&mut self, extent: u32, summary: Summary) {
        self.extents.insert(extent, summary);
        self.is_fragmented = true;
    }

    /// Records a committed fence. It is a boundary if it is the first to name a later snapshot.
    pub(crate) fn note_fence(&mut self, lsn: Lsn, gateway: GatewayId) {
        let snapshot = Generation::from_fence(gateway).unwrap_or_default().snapshot();
        if snapshot > self.boundary_before(Lsn(u64::MAX)).snapshot {
            self.boundaries.push(Boundary { lsn, snapshot });
        }
    }

    /// Returns the last boundary before `lsn`, or a boundary of zeros.
    pub(crate) fn boundary_before(&self, lsn: Lsn) -> Boundary {
        let earlier = &self.boundaries[..self.boundaries.partition_point(|b| b.lsn < lsn)];
        earlier.last().copied().unwrap_or(Boundary { lsn: Lsn(0), snapshot: SnapshotNumber::NONE })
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
        self.kept.last_in(version.first, version.last)
    }

    /// Returns true if the copy may lack versions that only a resync can supply.
    pub(crate) fn is_incomplete(&self) -> bool {
        self.gap_until.is_some() && !self.boundaries.is_empty()
    }

    /// Notes that the versions of records up to `lsn` may exist although their blocks were not overwritten.
    pub(crate) fn expect_repeats(&mut self, lsn: Lsn) {
        self.repeats_until = self.repeats_until.max(lsn);
    }

    pub(crate) fn take_installs(&mut self) -> Vec<Install> {
        core::mem::take(&mut self.installs)
    }

    /// Adds the boundaries that the owner knows. A fence after a gap may have been mistaken for a boundary; the
    /// real one precedes it.
    fn add_boundaries(&mut self, boundaries: &[Boundary]) {
        self.boundaries.extend(boundaries);
        self.boundaries.sort_unstable();
        self.boundaries.dedup_by(|later, earlier| later.snapshot <= earlier.snapshot);
        self.forget_unused_boundaries();
    }

    fn forget_unused_boundaries(&mut self) {
        let (last, mut previous) = (self.boundaries.last().copied(), SnapshotNumber::NONE);
        self.boundaries.retain(|boundary| {
            let first = core::mem::replace(&mut previous, boundary.snapshot).next();
            Some(*boundary) == last || self.kept.last_in(first, boundary.snapshot).is_some()
        });
    }

    /// Returns the time from which versions can be freed or compacted, if there is such work.
    fn upkeep_from(&self) -> Option<Time> {
        match self.to_sweep.is_empty() && self.vacated.is_none() {
            true => self.is_fragmented.then_some(self.listed_until),
            false => Some(Time(0)),
        }
    }
}

/// A disk's background work on versions.
#[derive(Debug, Default)]
pub(crate) struct Upkeep {
    /// Copies that may have versions to free or compact.
    segments: BTreeSet<SegmentKey>,
    /// Copies whose volume has snapshots.
    pub keeping: BTreeSet<SegmentKey>,
    /// Copies with versions to install.
    installing: BTreeSet<SegmentKey>,
    not_before: Time,
    /// Jobs that wait until their copy has written back all records up to an LSN.
    settling: Vec<(u64, Lsn)>,
}

impl Upkeep {
    pub(crate) fn is_freeing(&self) -> bool {
        !self.segments.is_empty()
    }
}

impl Disk {
    pub(crate) fn keep_snapshots(&mut self, key: SegmentKey, kept: &KeptSnapshots) {
        let versions = self.segments.get_mut(&key).map(|s| &mut s.versions);
        let Some(versions) = versions.filter(|versions| versions.kept != *kept) else { return };
        if kept.numbers.is_empty() {
            self.upkeep.keeping.remove(&key);
        } else {
            self.upkeep.keeping.insert(key);
        }
        let before = core::mem::replace(&mut versions.kept, kept.clone());
        let is_deleted = |number: &SnapshotNumber| kept.numbers.binary_search(number).is_err();
        let mut deleted: Vec<SnapshotNumber> = before.numbers.iter().copied().filter(is_deleted).collect();
        // Snapshots that were created and deleted between the two maps are not listed anywhere.
        let created = kept.numbers.iter().filter(|number| **number > before.known).count();
        let has_unlisted = (created as u32) < kept.known.0.saturating_sub(before.known.0);
        deleted.push(SnapshotNumber::LIVE);
        for (extent, summary) in &versions.extents {
            let next_deleted = deleted[deleted.partition_point(|number| *number < summary.first)];
            if next_deleted <= summary.last || has_unlisted && summary.last > before.known {
                versions.to_sweep.insert(*extent);
            }
        }
        versions.forget_unused_boundaries();
        versions.lacks_space = false;
        if versions.upkeep_from().is_some() {
            self.upkeep.segments.insert(key);
        }
    }

    /// Returns the number of extents that only versions may use. Writes that were accepted need them, and would
    /// otherwise stay in the journal until it is full.
    pub(crate) fn version_reserve(&self) -> u64 {
        if self.upkeep.keeping.is_empty() {
            return 0;
        }
        let total = u64::from(self.extents.total());
        let wanted = self.ring.capacity() / EXTENT_BYTES as u64 + RESERVE_EXTENTS;
        wanted.min(total / RESERVE_DIVISOR).max(MIN_RESERVE_EXTENTS.min(total / 4))
    }

    /// Checks that the disk has space for the versions of further writes. Returns the number of extents that are
    /// available for new data.
    pub(crate) fn check_version_space(&mut self, key: SegmentKey) -> Result<u64, StoreRefusal> {
        let versions = &self.segments.get(&key).ok_or(StoreRefusal::Unknown)?.versions;
        let last = versions.boundary_before(Lsn(u64::MAX)).snapshot.max(versions.kept.known);
        let keeps_any = versions.kept.last_in(SnapshotNumber(1), last).is_some();
        let (spare, pending) = (self.spare_extents(), self.dirty_bytes / EXTENT_BYTES as u64);
        if !keeps_any || spare > 0 && spare + self.version_reserve() / 2 > pending {
            return Ok(spare);
        }
        if spare > 0 {
            // Writeback will show how much of the dirty data needs versions.
            self.writeback_due = true;
            return Err(StoreRefusal::Later);
        }
        Err(self.refuse_for_space())
    }

    /// Returns the time at which a round should free or compact versions.
    pub(crate) fn upkeep_at(&self) -> Option<Time> {
        let is_idle = !self.failed && self.round.is_none() && self.unrecorded_losses.is_empty();
        let segments = self.upkeep.segments.iter().take_while(|_| is_idle);
        let mut earliest = None;
        for from in segments.filter_map(|key| self.segments.get(key)?.versions.upkeep_from()) {
            if from <= self.upkeep.not_before {
                // No other copy can be earlier. There may be thousands, and this runs after every request.
                return Some(self.upkeep.not_before);
            }
            earliest = Some(from.min(earliest.unwrap_or(from)));
        }
        earliest
    }

    /// Returns the copies whose versions the next round must handle even without dirty data. The flag is true if
    /// the round may also free and compact them.
    pub(crate) fn take_due_upkeep(&mut self, now: Time) -> BTreeMap<SegmentKey, bool> {
        let (upkeep, segments) = (&mut self.upkeep, &self.segments);
        let installing = core::mem::take(&mut upkeep.installing);
        let mut due: BTreeMap<SegmentKey, bool> = installing.into_iter().map(|key| (key, false)).collect();
        if !upkeep.segments.is_empty() && now >= upkeep.not_before {
            let from = |key: &SegmentKey| segments.get(key)?.versions.upkeep_from();
            upkeep.segments.retain(|key| from(key).is_some());
            let ready = upkeep.segments.iter().filter(|key| from(key) <= Some(now));
            due.extend(ready.take(UPKEEP_SEGMENTS).map(|key| (*key, true)));
            upkeep.not_before = now + UPKEEP_PAUSE;
        }
        due
    }
}
