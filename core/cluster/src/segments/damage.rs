//! Reports of damage on disks that still work (docs/design/copies.md#damaged-copies).
//!
//! A copy that lost an extent page cannot serve reads, and only a complete copy can repair it. The state of its
//! disk does not show this, so its host reports it. The other in-sync copies of the segment then report too. The
//! control plane can thus tell a segment that will repair itself from a segment that needs an operator.
//!
//! A copy also reports if its log ends before the last activation. No owner continues a segment with only such copies.

use crate::ClusterMap;
use crate::segments::loss::{NO_DISKS, remaining, too_few_survivors};
use alloc::collections::{BTreeMap, BTreeSet};
use holdfast_types::{DiskId, LogPosition, Lsn, ReplicaRef, SegmentId, SegmentInfo, VolumeId};
use serde::{Deserialize, Serialize};

/// The state of a copy, as reported by its host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyReport {
    pub condition: CopyCondition,
    /// The position up to which the copy has trimmed its log.
    pub trimmed: LogPosition,
    /// The position of the last record in the copy's log.
    pub last: LogPosition,
    /// For a stale copy, an upper bound of the LSNs of its writes and discards. Zero before [`crate::Format::V0_2`].
    pub last_write: Lsn,
}

/// The condition of a copy's extents.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyCondition {
    Complete,
    /// The copy lost an extent page.
    Damaged,
    /// An operator chose to continue with this damaged copy. Its host must mark the copy as complete.
    LossAccepted,
    /// The copy is outside the in-sync set, and holds an earlier state of the segment.
    Stale,
    /// The copy is outside the in-sync set and incomplete, as during a resync from images.
    StaleIncomplete,
    /// An operator chose to continue with this stale copy. Its host must end an unfinished resync.
    StaleAccepted,
}

impl ClusterMap {
    /// Returns the last report of a segment's copy on `disk`.
    pub fn copy_report(&self, segment: SegmentId, disk: DiskId) -> Option<&CopyReport> {
        self.copy_reports.get(&segment)?.get(&disk).map(|report| &**report)
    }

    /// Returns true if the control plane needs to know the state of this copy, whose log ends at `last`.
    pub fn wants_report(
        &self,
        info: &SegmentInfo,
        copy: &ReplicaRef,
        is_damaged: bool,
        last: LogPosition,
    ) -> bool {
        let segment = info.key.segment;
        if !info.active.set.contains(copy) {
            return self.is_last_resort(info, copy)
                || self.may_be_stray(info, copy)
                || self.is_stray(info, copy, last);
        }
        let has_reported = |copy: &ReplicaRef| self.copy_report(segment, copy.disk).is_some();
        (is_damaged || is_outdated(info, last) || info.active.set.iter().any(has_reported))
            && !self.has_condition(segment, copy.disk, CopyCondition::LossAccepted)
            && !self.has_condition(segment, copy.disk, CopyCondition::StaleAccepted)
    }

    /// Returns true if the last report of a segment's copy on `disk` has this condition.
    pub fn has_condition(&self, segment: SegmentId, disk: DiskId, condition: CopyCondition) -> bool {
        self.copy_report(segment, disk).is_some_and(|report| report.condition == condition)
    }

    /// Returns true if the segment has no usable copy, and waits until an operator salvages a damaged or outdated one.
    pub fn needs_salvage(&self, info: &SegmentInfo) -> bool {
        self.salvage_source(info).is_some()
    }

    /// Returns the volumes that a salvage would change.
    pub fn volumes_to_salvage(&self) -> BTreeSet<VolumeId> {
        let waiting = self.segments_to_repair().filter(|info| {
            self.needs_salvage(info)
                || too_few_survivors(self, info).is_some()
                || self.stale_source(info).is_some()
                || self.may_recreate(info)
        });
        waiting.map(|info| info.key.segment.volume).collect()
    }

    /// Returns the copy with which a salvage would continue. It must be reachable, because the salvage frees all
    /// other copies. For a stray copy, [`Self::check_strays_known`] ensures that.
    pub(crate) fn salvage_source(&self, info: &SegmentInfo) -> Option<ReplicaRef> {
        let best = self.best_outdated_copy(info).or_else(|| copy_to_salvage(self, info, &NO_DISKS));
        self.best_stray_copy(info).or(best.filter(|copy| self.reachable(copy)))
    }

    /// Returns the copy with the longest log, if all remaining in-sync copies are outdated.
    pub fn best_outdated_copy(&self, info: &SegmentInfo) -> Option<ReplicaRef> {
        let reports = self.copy_reports.get(&info.key.segment)?;
        let last = |copy: &ReplicaRef| reports.get(&copy.disk).map(|report| report.last);
        let left = || remaining(&self.disks, &info.active.set, &NO_DISKS);
        let best = left().max_by_key(|copy| (last(copy), self.reachable(copy)))?;
        left().all(|copy| last(&copy).is_some_and(|last| is_outdated(info, last))).then_some(best)
    }
}

/// Returns true if an activation is pending, and a log that ends at `last` lacks the START record of the previous one.
fn is_outdated(info: &SegmentInfo, last: LogPosition) -> bool {
    info.active.epoch != info.granted.epoch && last.lsn < info.active.tail.lsn
}

/// Returns the damaged copy with the longest log, if the segment has no usable copy apart from the `lost` disks.
///
/// A complete copy is usable if it can catch up from that log. A copy that has not reported may be usable too.
pub(crate) fn copy_to_salvage(
    map: &ClusterMap,
    info: &SegmentInfo,
    lost: &BTreeSet<DiskId>,
) -> Option<ReplicaRef> {
    let reports = map.copy_reports.get(&info.key.segment)?;
    let left = || remaining(&map.disks, &info.active.set, lost).map(|copy| (copy, reports.get(&copy.disk)));
    let damaged = left().filter_map(|(copy, report)| Some((copy, report?)));
    let damaged = damaged.filter(|(_, report)| report.condition == CopyCondition::Damaged);
    let (best, longest) = damaged.max_by_key(|(copy, report)| (report.last, map.reachable(copy)))?;
    let is_usable =
        |report: &CopyReport| report.condition != CopyCondition::Damaged && report.last >= longest.trimmed;
    left().all(|(_, report)| report.is_some_and(|report| !is_usable(report))).then_some(best)
}

/// Counts, per volume, the segments that wait until an operator salvages a damaged or outdated copy.
pub fn segments_to_salvage(map: &ClusterMap) -> BTreeMap<VolumeId, usize> {
    let mut counts = BTreeMap::new();
    let reported = map.copy_reports.keys().filter_map(|segment| map.segments.get(segment));
    for info in reported.filter(|info| map.needs_salvage(info)) {
        *counts.entry(info.key.segment.volume).or_default() += 1;
    }
    counts
}
