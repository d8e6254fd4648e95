//! Decides what becomes of a disk that has reported an error (replication.md H21, docs/design/copies.md#failed-disks).
//!
//! The error may pass. The disk's copies therefore count as absent, not as lost, until an operator gives the disk up.
//! If a segment waits for the disk, its host opens it again as after a power cut. If the other disks can spare it, it
//! stays out of service until its daemon starts again.
//!
//! After a loss of the quorum, the map shows dead hosts as up. A daemon therefore empties a disk only if it hears the
//! hosts with the other copies.

use crate::segments::loss::last_copies_on;
use crate::{ClusterMap, CopyCondition, Disk, DiskState, ServicePhase};
use alloc::collections::BTreeSet;
use holdfast_types::{DiskId, Duration, HostId, ProcessIncarnation, ReplicaRef, SegmentInfo, seal_quorum};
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

/// The reason why a disk must not be emptied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeepDisk {
    #[error("acknowledged writes in {segments} segments may have no other copy")]
    Needed { segments: usize },
    /// The map shows enough other copies, but this daemon cannot confirm them. That usually ends within seconds.
    #[error("a host with the other copies is not heard, or has not opened its disks yet")]
    Unconfirmed,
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
            |info: &SegmentInfo| trusted_copies(self, info, disk, |_| true) < usize::from(info.min_copies);
        disk.errors.may_return
            && (segments_with_copy(self, disk).any(blocks_writes) || segments_needing_disk(self, disk.id) > 0)
    }

    /// Returns true if a recent heartbeat with this content confirms what the map says about the host's disks.
    ///
    /// A daemon that is still starting may yet find a disk missing or damaged.
    pub fn is_confirmed_by(&self, host: HostId, daemon: ProcessIncarnation, phase: ServicePhase) -> bool {
        let is_current = self.hosts.get(&host).is_some_and(|known| known.incarnation == daemon);
        is_current && phase != ServicePhase::Starting
    }

    /// Refuses to empty a disk unless enough other copies are on its own host, or on the `heard` hosts.
    ///
    /// `heard` has the hosts whose heartbeats pass [`Self::is_confirmed_by`] now.
    pub fn check_may_empty(&self, disk: DiskId, heard: &BTreeSet<HostId>) -> Result<(), KeepDisk> {
        let Some(disk) = self.disks.get(&disk) else { return Ok(()) };

        let segments = segments_needing_disk(self, disk.id);
        if segments > 0 {
            return Err(KeepDisk::Needed { segments });
        }

        let is_heard = |host: HostId| host == disk.host || heard.contains(&host);
        if segments_lacking_others(self, disk, is_heard) > 0 {
            return Err(KeepDisk::Unconfirmed);
        }
        Ok(())
    }

    /// Refuses to open a lost disk whose data may still be needed, because opening would empty the disk.
    pub fn check_may_open(&self, disk: DiskId, heard: &BTreeSet<HostId>) -> Result<(), KeepDisk> {
        let is_lost = self.disks.get(&disk).is_some_and(Disk::is_lost);
        if is_lost { self.check_may_empty(disk, heard) } else { Ok(()) }
    }
}

/// Counts the segments whose best copy may be on this disk. Nothing may empty the disk while the count is above zero.
///
/// Even a stale copy counts while the in-sync copies are absent, because they may never return. A count of zero rests
/// on the map alone, so use [`ClusterMap::check_may_empty`] before emptying the disk.
pub fn segments_needing_disk(map: &ClusterMap, disk: DiskId) -> usize {
    let Some(disk) = map.disks.get(&disk) else { return 0 };

    segments_lacking_others(map, disk, |_| true).max(last_copies_on(map, disk))
}

/// Counts the segments with data on the disk that have too few trusted copies on the hosts that `counts` accepts.
fn segments_lacking_others(map: &ClusterMap, disk: &Disk, counts: impl Fn(HostId) -> bool) -> usize {
    let lacks_others = |info: &&SegmentInfo| {
        let is_empty = map.is_new_copy(info.key.segment, disk.id);
        !is_empty && trusted_copies(map, info, disk, &counts) < seal_quorum(info.active.set.len())
    };
    segments_with_copy(map, disk).filter(lacks_others).count()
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

/// Counts the in-sync copies on other disks that can stand in for the copy on `disk`, on the hosts that `counts` accepts.
fn trusted_copies(
    map: &ClusterMap,
    info: &SegmentInfo,
    disk: &Disk,
    counts: impl Fn(HostId) -> bool,
) -> usize {
    // Writes may be waiting for the replacement of a lost disk, so for a lost disk even unchecked copies count.
    let is_unchecked = |copy: &ReplicaRef| !disk.is_lost() && map.disks[&copy.disk].errors.is_unchecked;
    let is_damaged =
        |copy: &ReplicaRef| map.has_condition(info.key.segment, copy.disk, CopyCondition::Damaged);

    let others = info.active.set.iter().filter(|copy| copy.disk != disk.id && counts(copy.host));
    others.filter(|copy| map.reachable(copy) && !is_unchecked(copy) && !is_damaged(copy)).count()
}
