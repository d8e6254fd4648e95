//! Decides what becomes of a disk that has reported an error (replication.md H21, docs/decisions/0144).
//!
//! The error may pass. The disk's copies therefore count as absent, not as lost, until an operator gives the disk up.
//! If a segment waits for the disk, its host opens it again as after a power cut. If the other disks can spare it, it
//! stays out of service until its daemon starts again.

use crate::segments::loss::last_copies_on;
use crate::{ClusterMap, CommandError, CopyCondition, Disk, DiskState};
use holdfast_types::{DiskId, Duration, ReplicaRef, SegmentInfo, seal_quorum};
use serde::{Deserialize, Serialize};

/// Time for which a disk stays out of service after its first error. It doubles with each return.
const FIRST_RETURN_DELAY: Duration = Duration::from_secs(5);
/// Maximum number of doublings. Guests may be waiting, so the delay stays within a few minutes.
const MAX_DOUBLINGS: u32 = 6;

/// The errors of a disk. All fields keep their defaults in [`crate::Format::FIRST`], where every error is final.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskErrors {
    /// True while the disk has failed, and no operator has given it up.
    pub may_return: bool,
    /// True from a return of the disk until its copies have been checked.
    pub is_unchecked: bool,
    /// Number of returns since an operator last chose to keep the disk.
    pub returns: u32,
}

impl Disk {
    /// Returns true if the disk has failed, and does not return by itself.
    pub fn is_lost(&self) -> bool {
        self.state == DiskState::Failed && !self.errors.may_return
    }

    /// Returns the time between the disk's failure and the first attempt to open it again.
    pub fn return_delay(&self) -> Duration {
        Duration(FIRST_RETURN_DELAY.0 << self.errors.returns.min(MAX_DOUBLINGS))
    }

    /// Marks the disk as lost.
    pub(crate) fn give_up(&mut self) {
        self.state = DiskState::Failed;
        self.errors.may_return = false;
    }
}

impl ClusterMap {
    /// Returns true if the disk has failed, may return, and has a copy that a segment needs for its data or its writes.
    pub fn waits_for_disk(&self, disk: &Disk) -> bool {
        let blocks_writes =
            |info: &SegmentInfo| trusted_copies(self, info, disk) < usize::from(info.min_copies);
        disk.errors.may_return
            && (segments_with_copy(self, disk).any(blocks_writes) || segments_needing_disk(self, disk.id) > 0)
    }

    /// Refuses to open a lost disk whose data is still needed, because opening would empty the disk.
    pub fn check_may_open(&self, disk: DiskId) -> Result<(), CommandError> {
        let is_lost = self.disks.get(&disk).is_some_and(Disk::is_lost);
        match if is_lost { segments_needing_disk(self, disk) } else { 0 } {
            0 => Ok(()),
            segments => Err(CommandError::WouldLose { segments }),
        }
    }
}

/// Counts the segments whose best copy may be on this disk. Nothing may empty the disk while the count is above zero.
///
/// Even a stale copy counts while the in-sync copies are absent, because they may never return.
pub fn segments_needing_disk(map: &ClusterMap, disk: DiskId) -> usize {
    let Some(disk) = map.disks.get(&disk) else { return 0 };

    let needs = |info: &&SegmentInfo| {
        let is_empty = map.is_new_copy(info.key.segment, disk.id);
        !is_empty && trusted_copies(map, info, disk) < seal_quorum(info.active.set.len())
    };
    segments_with_copy(map, disk).filter(needs).count().max(last_copies_on(map, disk))
}

/// Returns the segments that have a member on the disk, unless that copy is to be freed.
fn segments_with_copy<'a>(
    map: &'a ClusterMap,
    disk: &Disk,
) -> impl Iterator<Item = &'a SegmentInfo> + use<'a> {
    let copy = disk.copy();
    let has_copy =
        move |info: &&SegmentInfo| info.members.contains(&copy) && !map.has_tombstone(info.key, &copy);
    map.segments.on_host(disk.host).map(|info| &**info).filter(has_copy)
}

/// Counts the in-sync copies on other disks that can stand in for the copy on `disk`.
fn trusted_copies(map: &ClusterMap, info: &SegmentInfo, disk: &Disk) -> usize {
    // The successor of a lost disk may be what writes wait for, so it does not wait for the end of a check.
    let is_unchecked = |copy: &ReplicaRef| !disk.is_lost() && map.disks[&copy.disk].errors.is_unchecked;
    let is_damaged =
        |copy: &ReplicaRef| map.has_condition(info.key.segment, copy.disk, CopyCondition::Damaged);

    let others = info.active.set.iter().filter(|copy| copy.disk != disk.id);
    others.filter(|copy| map.reachable(copy) && !is_unchecked(copy) && !is_damaged(copy)).count()
}
