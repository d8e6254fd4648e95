//! The commands for the copies of segments.

use crate::apply::Outcome;
use crate::format::{Format, Handling};
use crate::segments::apply::{damage, differences, members};
use crate::{ClusterMap, CopyReport, Difference, volumes};
use alloc::vec::Vec;
use holdfast_types::{DiskId, Epoch, Growing, Lsn, ReplicaRef, SegmentId, SegmentKey};
use serde::{Deserialize, Serialize};

/// A change to the copies of segments. The order of variants is part of the log format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyCommand {
    /// Replaces the member `from` with the learner `to`, which must then be resynced. `from` must not be in
    /// the active or granted in-sync set. This is a compare-and-set on the granted epoch. Returns `Segment`.
    Replace { segment: SegmentKey, expect: Epoch, from: ReplicaRef, to: ReplicaRef },
    /// Adds the learner `to` as an extra member, to succeed the member `from` on an evacuating disk. This is a
    /// compare-and-set on the granted epoch. Returns `Segment`.
    Move { segment: SegmentKey, expect: Epoch, from: ReplicaRef, to: ReplicaRef },
    /// Works like `Move` for a copy on a disk that is not evacuating. All members must be in sync, and the
    /// pool must not be paused. Returns `Segment`.
    Balance { segment: SegmentKey, expect: Epoch, from: ReplicaRef, to: ReplicaRef },
    /// Frees a copy of a segment that has an extra member. The copy must not be in the active or granted
    /// in-sync set. This is a compare-and-set on the granted epoch. Returns `Segment`.
    Remove { segment: SegmentKey, expect: Epoch, copy: ReplicaRef },
    /// Reports that a disk has freed a copy that is listed in a tombstone. Ignored if the tombstone is newer than
    /// `map_version`, the host's map at that time.
    Freed { segment: SegmentKey, disk: DiskId, map_version: u64 },
    /// Reports the state of an in-sync copy. Ignored unless `epoch` is the segment's active epoch.
    Report { segment: SegmentKey, epoch: Epoch, copy: ReplicaRef, report: Growing<CopyReport> },
    /// Reports whether a segment has a block that no copy can read.
    ReportUnreadable { segment: SegmentId, unreadable: bool },
    /// Reports that a check has found different data in the copies. This is a compare-and-set on the epoch in which
    /// the check began, because a later copy may have been built from a wrong one. Returns `Segment`.
    ReportDifference { segment: SegmentKey, expect: Epoch, difference: Growing<Difference> },
    /// Reports that a check has found these copies equal. This clears an undecided difference between them.
    ReportEqual { segment: SegmentId, copies: Vec<ReplicaRef> },
}

impl CopyCommand {
    pub(crate) fn handling(&self) -> Handling {
        match self {
            Self::Report { report, .. } if report.last_write != Lsn(0) => Handling::idempotent(Format::V0_2),
            Self::Replace { .. }
            | Self::Move { .. }
            | Self::Balance { .. }
            | Self::Remove { .. }
            | Self::Freed { .. }
            | Self::Report { .. }
            | Self::ReportUnreadable { .. }
            | Self::ReportDifference { .. }
            | Self::ReportEqual { .. } => Handling::idempotent(Format::FIRST),
        }
    }

    pub(crate) fn apply(self, map: &mut ClusterMap) -> Outcome {
        match self {
            Self::Replace { segment, expect, from, to } => {
                Ok(members::replace(map, segment, expect, from, to))
            }
            Self::Move { segment, expect, from, to } => {
                Ok(members::start_move(map, segment, expect, from, to))
            }
            Self::Balance { segment, expect, from, to } => {
                Ok(members::start_balancing(map, segment, expect, from, to))
            }
            Self::Remove { segment, expect, copy } => Ok(members::remove(map, segment, expect, copy)),
            Self::Freed { segment, disk, map_version } => {
                volumes::segment_freed(map, segment, disk, map_version)
            }
            Self::Report { segment, epoch, copy, report } => {
                damage::report_copy(map, segment, epoch, copy, report)
            }
            Self::ReportUnreadable { segment, unreadable } => {
                damage::report_unreadable(map, segment, unreadable)
            }
            Self::ReportDifference { segment, expect, difference } => {
                Ok(differences::report(map, segment, expect, difference))
            }
            Self::ReportEqual { segment, copies } => differences::report_equal(map, segment, &copies),
        }
    }
}
