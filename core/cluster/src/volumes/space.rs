//! Decides whether a large job has space: a task that writes much data, or the building of a copy
//! (docs/design/copies.md#space-for-large-jobs).
//!
//! A job may use a disk's free space, except for a reserve and for what running jobs will still write. The map
//! knows these figures only approximately, and nothing here stops a client from taking the space of a job.

use crate::{ClusterMap, Disk, DiskState, FULL_FRACTION, SingleCommand, TaskId, Volume, VolumeCommand};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{format, string::String, sync::Arc, vec::Vec};
use core::{fmt, ops::Range};
use holdfast_types::{
    DiskId, EXTENT_BYTES, HostId, SEGMENT_BYTES, SegmentId, SegmentInfo, Size, SnapshotId, VolumeId,
};
use serde::{Deserialize, Serialize};

const EXTENT: u64 = EXTENT_BYTES as u64;
/// A job leaves `size / RESERVE_FRACTION` free, so that it never makes a disk nearly full by itself.
const RESERVE_FRACTION: u64 = FULL_FRACTION / 2;
/// A copy's size is reported when it has changed by this fraction, and by [`MIN_SIZE_STEP_BYTES`].
const SIZE_STEP_FRACTION: u64 = 8;
const MIN_SIZE_STEP_BYTES: u64 = 16 << 20;
/// Maximum number of segments in one report. It keeps the command small; the next report has the rest.
const MAX_REPORTED_SEGMENTS: usize = 4096;

/// The records from which the space of a volume's copies is computed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeSpace {
    /// The extents of the owner's copy as last reported, versions included, by segment index. Zero is not listed.
    pub(crate) extents: BTreeMap<u32, u32>,
    /// The copies that began empty and have not been in sync yet, as segment index and disk.
    pub(crate) new_copies: BTreeSet<(u32, DiskId)>,
    /// The bytes that the original of a restored volume had inherited. Since format 56.
    pub(crate) uncounted_bytes: u64,
}

/// The space that a task will add to each copy of some segments.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpaceNeed {
    /// Extents by segment index. A list keeps the command small for the largest volume.
    pub(crate) extents: BTreeMap<VolumeId, Vec<u32>>,
}

impl SpaceNeed {
    /// Adds bytes to a segment's need. They are rounded up to whole extents.
    pub fn add(&mut self, segment: SegmentId, bytes: u64) {
        let list = self.extents.entry(segment.volume).or_default();
        let index = segment.index as usize;
        list.resize(list.len().max(index + 1), 0);
        list[index] = list[index].saturating_add(extents(bytes));
    }

    /// Adds `bytes` of data whose place in the volume is unknown, in equal shares for all of it.
    pub fn add_evenly(&mut self, volume: &Volume, bytes: u64) {
        let total = u128::from(extents(bytes.min(volume.size)));
        let extents_before = |offset: u64| (total * u128::from(offset)).div_ceil(volume.size.into()) as u64;
        for (index, start) in (0..).zip((0..volume.size).step_by(SEGMENT_BYTES as usize)) {
            let share = extents_before(volume.size.min(start + SEGMENT_BYTES)) - extents_before(start);
            self.add(SegmentId { volume: volume.id, index }, share * EXTENT);
        }
    }

    /// Adds each extent that the byte ranges of a volume touch, once. The ranges must ascend.
    pub fn add_ranges(&mut self, volume: VolumeId, ranges: impl IntoIterator<Item = Range<u64>>) {
        let mut counted = 0;
        for range in ranges.into_iter().filter(|range| !range.is_empty()) {
            counted = counted.max(range.start / EXTENT * EXTENT);
            while counted < range.end {
                let index = counted / SEGMENT_BYTES;
                let end = range.end.next_multiple_of(EXTENT).min((index + 1) * SEGMENT_BYTES);
                self.add(SegmentId { volume, index: index as u32 }, end - counted);
                counted = end;
            }
        }
    }

    /// Lowers the need of a volume to `bytes`, by the same share in each segment.
    pub fn limit(&mut self, volume: VolumeId, bytes: u64) {
        let Some(list) = self.extents.get_mut(&volume) else { return };
        let total: u64 = list.iter().copied().map(u64::from).sum();
        let wanted = total.min(extents(bytes).into());

        // Rounding the running sum keeps the total exact.
        let scaled = |sum: u64| (sum * wanted).div_ceil(total.max(1));
        let mut before = 0;
        for needed in list {
            let after = before + u64::from(*needed);
            *needed = (scaled(after) - scaled(before)) as u32;
            before = after;
        }
    }

    /// Limits each segment's need to the extents that it lacks. This holds for volumes without snapshots.
    pub fn limit_to_unwritten(&mut self, map: &ClusterMap) {
        for (&volume, list) in &mut self.extents {
            let size = map.volumes.get(&volume).map_or(0, |volume| volume.size);
            for (index, needed) in (0..).zip(list) {
                let bytes = size.saturating_sub(u64::from(index) * SEGMENT_BYTES).min(SEGMENT_BYTES);
                let unwritten = extents(bytes).saturating_sub(map.copy_extents(SegmentId { volume, index }));
                *needed = unwritten.min(*needed);
            }
        }
    }

    /// Returns the segments that need space, with their bytes.
    fn segments(&self) -> impl Iterator<Item = (SegmentId, u64)> {
        self.extents.iter().flat_map(|(&volume, list)| {
            let needing = (0..).zip(list).filter(|(_, extents)| **extents > 0);
            needing.map(move |(index, extents)| (SegmentId { volume, index }, u64::from(*extents) * EXTENT))
        })
    }
}

fn extents(bytes: u64) -> u32 {
    bytes.div_ceil(EXTENT).try_into().unwrap_or(u32::MAX)
}

/// The figures of a disk that cannot take a job. All are in bytes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shortage {
    /// The disk's description for people.
    pub disk: String,
    /// An upper bound of what the job writes.
    pub needed: u64,
    pub free: u64,
    /// The part of `free` that no job may use.
    pub reserve: u64,
    /// The part of `free` that other jobs will still write.
    pub promised: u64,
}

impl Shortage {
    /// Returns the bytes that the job could have used.
    pub fn available(&self) -> u64 {
        self.free.saturating_sub(self.reserve.saturating_add(self.promised))
    }
}

/// Formats the shortage as the rest of a sentence that begins with the name of the job.
impl fmt::Display for Shortage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [needed, free, reserve] = [self.needed, self.free, self.reserve].map(Size);
        write!(
            f,
            "needs up to {needed}, but {} has {free} free and keeps {reserve} for other writes",
            self.disk
        )?;
        match self.promised {
            0 => Ok(()),
            promised => write!(f, " and {} for other jobs", Size(promised)),
        }
    }
}

impl Disk {
    /// Returns the free bytes that no job may use. They include the error of the last report.
    pub fn job_reserve(&self) -> u64 {
        self.size / RESERVE_FRACTION + self.report_step()
    }
}

/// The space that jobs can still get on each disk.
pub(crate) struct Room<'a> {
    map: &'a ClusterMap,
    promised: BTreeMap<DiskId, u64>,
}

impl<'a> Room<'a> {
    /// Accounts for the running tasks, and for the copies that are being built.
    pub fn new(map: &'a ClusterMap) -> Self {
        let mut room = Self::beside_tasks(map);
        for (&volume, Volume { space, .. }) in &map.volumes {
            for &(index, disk) in &space.new_copies {
                room.promise(disk, map.max_copy_bytes(SegmentId { volume, index }));
            }
        }
        room
    }

    /// Accounts only for the running tasks.
    pub fn beside_tasks(map: &'a ClusterMap) -> Self {
        let remaining =
            map.tasks.values().filter_map(|task| task.claim.as_ref()).flat_map(|claim| map.unwritten(claim));
        Self { map, promised: map.by_disk(remaining) }
    }

    pub fn promise(&mut self, disk: DiskId, bytes: u64) {
        *self.promised.entry(disk).or_default() += bytes;
    }

    pub fn promise_all(&mut self, need: &SpaceNeed) {
        self.map.by_disk(need.segments()).into_iter().for_each(|(disk, bytes)| self.promise(disk, bytes));
    }

    pub fn promised(&self, disk: DiskId) -> u64 {
        self.promised.get(&disk).copied().unwrap_or(0)
    }

    /// Returns the bytes that one more job may use.
    pub fn on(&self, disk: DiskId) -> u64 {
        let available = |d: &Disk| d.free.saturating_sub(d.job_reserve() + self.promised(disk));
        self.map.disks.get(&disk).map_or(0, available)
    }

    /// Returns the shortage of a disk, or `None` if `needed` bytes fit on it.
    pub fn shortage(&self, disk: DiskId, needed: u64) -> Option<Shortage> {
        let d = self.map.disks.get(&disk).filter(|_| needed > self.on(disk))?;
        let free = d.free;
        let reserve = d.job_reserve();
        let promised = self.promised(disk);
        Some(Shortage {
            disk: format!("disk {} of {}", d.path, self.map.host_name(d.host)),
            needed,
            free,
            reserve,
            promised,
        })
    }
}

impl ClusterMap {
    /// Returns the part of a volume's size that does not count towards [`crate::OVERCOMMIT`]: the bytes that its origin can
    /// supply, or that the original of a restored volume had inherited.
    pub fn uncounted_bytes(&self, volume: &Volume) -> u64 {
        let origin = self.origin_at(SnapshotId::live(volume.id)).and_then(|origin| self.snapshot(origin));
        origin.map_or(volume.space.uncounted_bytes, |origin| origin.size)
    }

    /// Returns true if the volume reads blocks from an origin.
    pub fn is_clone(&self, volume: VolumeId) -> bool {
        self.origin_at(SnapshotId::live(volume)).is_some()
    }

    /// Takes `need` from the free space of the disks, as their reports do after a task has written it. Only a prediction
    /// may call this, on its copy of the map.
    pub fn assume_written(&mut self, need: &SpaceNeed) {
        for (id, bytes) in self.by_disk(need.segments()) {
            self.disks.entry(id).and_modify(|disk| disk.free = disk.free.saturating_sub(bytes));
        }
    }

    /// Returns the size of one copy as last reported, versions included.
    pub fn copy_bytes(&self, segment: SegmentId) -> u64 {
        u64::from(self.copy_extents(segment)) * EXTENT
    }

    /// Returns [`Self::copy_bytes`] in extents.
    pub(crate) fn copy_extents(&self, segment: SegmentId) -> u32 {
        let space = self.volumes.get(&segment.volume).map(|volume| &volume.space);
        space.and_then(|space| space.extents.get(&segment.index)).copied().unwrap_or(0)
    }

    /// Returns an upper bound of one copy's size, which allows for growth that is too small to be reported.
    pub fn max_copy_bytes(&self, segment: SegmentId) -> u64 {
        let reported = self.copy_bytes(segment);
        reported + size_step(reported)
    }

    /// Returns the command that reports those of the measured sizes, in bytes, which differ enough from the map.
    pub fn size_report(&self, measured: impl Iterator<Item = (SegmentId, u64)>) -> Option<SingleCommand> {
        let differs = |&(segment, bytes): &(SegmentId, u64)| {
            let reported = self.copy_bytes(segment);
            bytes.abs_diff(reported) > size_step(reported) && self.segments.contains_key(&segment)
        };
        let changed = measured.filter(differs).take(MAX_REPORTED_SEGMENTS);
        let sizes: Vec<_> = changed.map(|(segment, bytes)| (segment, extents(bytes))).collect();
        (!sizes.is_empty()).then_some(SingleCommand::Volume(VolumeCommand::ReportSizes(sizes)))
    }

    /// Returns the bytes that new jobs may write in a pool, for each host that has a working disk there.
    pub fn room_by_host(&self, pool: &str) -> BTreeMap<HostId, u64> {
        let room = Room::new(self);
        let mut sums = BTreeMap::new();
        for (id, disk) in
            self.disks.iter().filter(|(_, disk)| disk.pool == pool && disk.state == DiskState::Ok)
        {
            *sums.entry(disk.host).or_default() += room.on(*id);
        }
        sums
    }

    /// Returns the number of extents that a job without a claim may add to a volume, wherever they lie. Fails if one of its
    /// disks has no room for any.
    pub fn room_in_volume(&self, volume: VolumeId) -> Result<u64, Shortage> {
        let room = Room::new(self);
        let copies = self.segments.of_volume(volume).iter().flat_map(|info| &info.members);
        let disks = BTreeSet::from_iter(copies.filter(|copy| self.intact(copy)).map(|copy| copy.disk));
        let Some(fullest) = disks.into_iter().min_by_key(|disk| room.on(*disk)) else { return Ok(0) };
        room.shortage(fullest, EXTENT).map_or(Ok(room.on(fullest) / EXTENT), Err)
    }

    /// Checks that a task's need fits on the disks of all copies. The error is about the disk that lacks most.
    ///
    /// The answer can change at any time. A task must propose `ClaimSpace`, which checks again, before it writes.
    pub fn check_space(&self, need: &SpaceNeed) -> Result<(), Shortage> {
        let room = Room::new(self);
        let short =
            self.by_disk(need.segments()).into_iter().filter_map(|(disk, bytes)| room.shortage(disk, bytes));
        short.max_by_key(|shortage| shortage.needed - shortage.available()).map_or(Ok(()), Err)
    }

    /// Fails if a disk on which the task has yet to write is nearly full. The task must then stop, because other
    /// writes have taken its space and need the rest.
    pub fn check_claim(&self, task: TaskId) -> Result<(), Shortage> {
        let is_full = |disk: &Disk| disk.state == DiskState::Full;
        let claim = self.tasks.get(&task).and_then(|task| task.claim.as_ref());
        let Some(claim) = claim.filter(|_| self.disks.values().any(is_full)) else {
            return Ok(());
        };
        let room = Room { map: self, promised: BTreeMap::new() };
        let mut remaining = self.by_disk(self.unwritten(claim)).into_iter();
        let short = |(disk, bytes)| room.shortage(disk, bytes).filter(|_| is_full(&self.disks[&disk]));
        remaining.find_map(short).map_or(Ok(()), Err)
    }

    /// Returns true if the segment's copy on `disk` is being built from nothing.
    pub(crate) fn is_new_copy(&self, segment: SegmentId, disk: DiskId) -> bool {
        let volume = self.volumes.get(&segment.volume);
        volume.is_some_and(|volume| volume.space.new_copies.contains(&(segment.index, disk)))
    }

    /// Returns true if the copy is being built from nothing on a disk that is nearly full. Its host takes no data
    /// for it then, so that the rest of the disk is left to clients.
    pub fn is_paused_copy(&self, segment: SegmentId, disk: DiskId) -> bool {
        let is_joining = |info: &Arc<SegmentInfo>| info.granted.set.iter().any(|copy| copy.disk == disk);
        self.disks.get(&disk).is_some_and(|d| d.state == DiskState::Full)
            && self.is_new_copy(segment, disk)
            && !self.segments.get(&segment).is_some_and(is_joining)
    }

    /// Returns the bytes by which segments have yet to grow to reach their claimed size.
    fn unwritten(&self, claim: &SpaceNeed) -> impl Iterator<Item = (SegmentId, u64)> {
        claim.segments().map(|(segment, bytes)| (segment, bytes.saturating_sub(self.copy_bytes(segment))))
    }

    /// Sums the bytes of segments for each disk that holds a copy.
    fn by_disk(&self, segments: impl Iterator<Item = (SegmentId, u64)>) -> BTreeMap<DiskId, u64> {
        let mut sums = BTreeMap::new();
        for (segment, bytes) in segments {
            let members = self.segments.get(&segment).into_iter().flat_map(|info| &info.members);
            members
                .filter(|copy| self.intact(copy))
                .for_each(|copy| *sums.entry(copy.disk).or_default() += bytes);
        }
        sums
    }
}

/// Returns the largest change of a copy's size that is not reported.
fn size_step(reported: u64) -> u64 {
    (reported / SIZE_STEP_FRACTION).next_multiple_of(EXTENT).max(MIN_SIZE_STEP_BYTES)
}
