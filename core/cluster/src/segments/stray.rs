//! Copies that a recovery has forgotten (docs/design/control-plane.md#recovery).
//!
//! A stray copy is outside the recovered in-sync set S, and has records of a later epoch than the recovered map knows.
//! Its host reports it until the segment is active again. If S has nothing to serve, a salvage continues with it.

use crate::recover::LEAP;
use crate::segments::apply::members::release;
use crate::segments::loss::{NO_DISKS, remaining};
use crate::{ClusterMap, CommandError, CopyCondition, CopyReport, Disk, DiskState};
use alloc::vec::Vec;
use holdfast_types::{DiskId, LogPosition, ReplicaRef, SegmentInfo};

/// Returns true if the segment has not been activated since a recovery.
fn is_recovering(info: &SegmentInfo) -> bool {
    info.granted.epoch.0 - info.active.epoch.0 >= LEAP
}

impl ClusterMap {
    /// Returns the segments whose stray copies are wanted.
    pub fn recovering_segments(&self) -> impl Iterator<Item = &SegmentInfo> {
        self.unsettled_segments().map(|info| &**info).filter(|info| is_recovering(info))
    }

    /// Returns true if this copy, whose log ends at `last`, is a stray one.
    pub(crate) fn is_stray(&self, info: &SegmentInfo, copy: &ReplicaRef, last: LogPosition) -> bool {
        is_recovering(info)
            && last.epoch > info.active.epoch
            && !info.active.set.contains(copy)
            && !self.has_tombstone(info.key, copy)
            && self
                .disks
                .get(&copy.disk)
                .is_some_and(|d| d.incarnation == copy.incarnation && d.state != DiskState::Failed)
    }

    /// Returns true if a member outside S must report before a salvage frees it, because it may be a stray copy.
    pub(crate) fn may_be_stray(&self, info: &SegmentInfo, copy: &ReplicaRef) -> bool {
        is_recovering(info)
            && info.members.contains(copy)
            && !info.active.set.contains(copy)
            && !self.has_tombstone(info.key, copy)
            && !self.is_paused_copy(info.key.segment, copy.disk)
    }

    /// Refuses to give up a segment's in-sync copies while a disk may have a stray copy that it has not reported.
    pub(crate) fn check_strays_known(&self, info: &SegmentInfo) -> Result<(), CommandError> {
        let source =
            || self.best_stray_copy(info).or(self.best_outdated_copy(info)).or(self.stale_source(info));
        if !is_recovering(info) || source().is_none() && !self.may_recreate(info) {
            return Ok(());
        }
        let segment = info.key.segment;
        let pool = self.volumes.get(&segment.volume).map(|volume| &volume.pool);
        let is_unknown = |copy: &ReplicaRef| {
            !self.reachable(copy)
                || self.may_be_stray(info, copy) && self.copy_report(segment, copy.disk).is_none()
        };
        let disks = self.disks.values().filter(|d| Some(&d.pool) == pool && !d.is_lost());
        match disks.map(Disk::copy).find(is_unknown) {
            Some(copy) => {
                Err(CommandError::MayHoldNewerCopy { disk: copy.disk, host: self.host_name(copy.host) })
            }
            None => Ok(()),
        }
    }

    fn strays(&self, info: &SegmentInfo) -> impl Iterator<Item = (ReplicaRef, CopyReport)> {
        self.copy_reports.get(&info.key.segment).into_iter().flatten().filter_map(move |(id, report)| {
            let copy = self.disks.get(id)?.copy();
            self.is_stray(info, &copy, report.last).then_some((copy, **report))
        })
    }

    /// Returns the complete stray copy with the longest log, if all in-sync copies are lost or outdated.
    pub fn best_stray_copy(&self, info: &SegmentInfo) -> Option<ReplicaRef> {
        let complete = self.strays(info).filter(|(_, report)| report.condition == CopyCondition::Stale);
        let (best, _) = complete.max_by_key(|(copy, report)| (report.last, self.reachable(copy)))?;
        let is_gone = remaining(&self.disks, &info.active.set, &NO_DISKS).count() == 0;
        (is_gone || self.best_outdated_copy(info).is_some()).then_some(best)
    }
}

/// Makes `copy` a member in place of another one, unless it is a member, and frees the other stray copies. The caller
/// must then continue with `copy` alone.
pub(crate) fn adopt(map: &mut ClusterMap, info: &SegmentInfo, copy: ReplicaRef) {
    let others = map.strays(info).map(|(other, _)| other).filter(|other| *other != copy);
    for other in others.collect::<Vec<_>>() {
        map.add_tombstone(info.key, other);
    }
    let displaced = info.members.iter().max_by_key(|member| (member.host == copy.host, !map.intact(member)));
    if let Some(displaced) = displaced.filter(|_| !info.members.contains(&copy)) {
        map.segments.update(info.key.segment, |info| info.members.push(copy));
        release(map, info.key, *displaced);
    }
}

/// Forgets the complete copies outside S that an emptied disk has reported. A report names no incarnation.
pub(crate) fn forget_disk(map: &mut ClusterMap, disk: DiskId) {
    map.copy_reports.retain(|_, reports| {
        reports.retain(|of, report| *of != disk || report.condition != CopyCondition::Stale);
        !reports.is_empty()
    });
}
