//! Segments of which only stale copies are reachable (docs/decisions/0134).
//!
//! A stale copy is a member outside the in-sync set S. It may lack acknowledged writes, so no planner ever lets it
//! serve. It reports its state while no copy of S is reachable. An operator who has given up all of S may then
//! continue with it.

use crate::segments::loss::{NO_DISKS, remaining};
use crate::{ClusterMap, CopyCondition};
use alloc::collections::{BTreeMap, BTreeSet};
use holdfast_types::{HostId, LogPosition, ReplicaRef, SegmentInfo, VolumeId};

/// The segments of a volume that could continue with stale copies.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StaleVolume {
    pub segments: usize,
    /// Number of those segments whose in-sync copies are all given up, so that a salvage takes them.
    pub given_up: usize,
    /// True if the result would be no state that the volume ever had, because a part of it has caught up.
    pub is_mixed: bool,
    /// The hosts with the in-sync copies.
    pub current_hosts: BTreeSet<HostId>,
    /// The hosts with the stale copies.
    pub stale_hosts: BTreeSet<HostId>,
}

impl ClusterMap {
    /// Returns true if the copy is outside S and may hold earlier data, while no copy of S is reachable.
    pub(crate) fn is_last_resort(&self, info: &SegmentInfo, copy: &ReplicaRef) -> bool {
        !info.active.set.contains(copy)
            && !info.active.set.iter().any(|copy| self.reachable(copy))
            && info.members.contains(copy)
            && !self.has_tombstone(info.key, copy)
            && !self.is_new_copy(info.key.segment, copy.disk)
    }

    /// Returns the best stale copy. A salvage frees the others, so all must have reported.
    fn best_stale_copy(&self, info: &SegmentInfo) -> Option<ReplicaRef> {
        let mut best = None;
        for copy in
            remaining(&self.disks, &info.members, &NO_DISKS).filter(|it| self.is_last_resort(info, it))
        {
            let report = self.copy_report(info.key.segment, copy.disk)?;
            if report.last != LogPosition::ZERO {
                best = best.max(Some((report.condition == CopyCondition::Stale, report.last, copy)));
            }
        }
        best.map(|(.., copy)| copy)
            .filter(|copy| self.reachable(copy) && self.best_stray_copy(info).is_none())
    }

    /// Returns the stale copy with which a salvage would continue.
    pub(crate) fn stale_source(&self, info: &SegmentInfo) -> Option<ReplicaRef> {
        self.best_stale_copy(info)
            .filter(|_| remaining(&self.disks, &info.active.set, &NO_DISKS).count() == 0)
    }

    /// Returns the volumes whose I/O waits although stale copies are reachable.
    pub fn stale_volumes(&self) -> BTreeMap<VolumeId, StaleVolume> {
        let mut volumes: BTreeMap<VolumeId, StaleVolume> = BTreeMap::new();
        for info in self.copy_reports.keys().filter_map(|segment| self.segments.get(segment)) {
            let Some(copy) = self.best_stale_copy(info) else { continue };
            let volume = volumes.entry(info.key.segment.volume).or_default();
            let report = self.copy_report(info.key.segment, copy.disk);
            volume.segments += 1;
            volume.given_up += usize::from(self.stale_source(info).is_some());
            // Only a resync gives a copy records of an epoch in whose set it is not.
            volume.is_mixed |= report
                .is_some_and(|it| it.condition != CopyCondition::Stale || it.last.epoch >= info.active.epoch);
            volume.current_hosts.extend(info.active.set.iter().map(|copy| copy.host));
            volume.stale_hosts.insert(copy.host);
        }
        for (id, volume) in &mut volumes {
            volume.is_mixed |= volume.segments < self.segments.of_volume(*id).len();
        }
        volumes
    }
}
