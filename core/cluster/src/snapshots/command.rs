//! The commands for snapshots, clones and rollbacks.

use crate::format::{Format, Handling};
use crate::{NewClone, NewSnapshot, NewTask, Schedule, Subject, TaskId};
use alloc::{string::String, vec::Vec};
use holdfast_types::{Growing, HostId, SnapshotId, UnixSeconds, VmId, VolumeId};
use serde::{Deserialize, Serialize};

/// A change to snapshots, clones or schedules. The order of variants is part of the log format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SnapshotCommand {
    /// Records a pending snapshot of each of the subject's volumes. The proposer must then fence all their
    /// segments. Returns `Snapshots`.
    Begin(Growing<NewSnapshot>),
    /// Reports that all segments are fenced. Also applies the retention of the subject's schedule.
    Finish { subject: Subject, snapshots: Vec<SnapshotId>, was_frozen: bool },
    /// Deletes snapshots, pending or not. A snapshot with clones only loses its name.
    Delete { snapshots: Vec<SnapshotId> },
    /// Deletes those of the snapshots that are still pending.
    Abort { snapshots: Vec<SnapshotId> },
    /// Creates a clone of a snapshot, in the pool of its volume. Returns `Volume`.
    Clone { origin: SnapshotId, name: String, now: UnixSeconds },
    /// Reserves the volumes of `snapshots` for a task that rolls them back. Returns `Task`.
    Rollback { subject: Subject, snapshots: Vec<SnapshotId>, task: Growing<NewTask>, now: UnixSeconds },
    /// Sets or removes the schedule of a subject.
    SetSchedule { subject: Subject, schedule: Option<Growing<Schedule>> },
    /// Reports that all copies of a clone have the blocks that it inherited. `salvages` is the lineage's count of salvages
    /// before the flattening began.
    Flattened { volume: VolumeId, salvages: u32 },
    /// Reports that the proposer still works on pending snapshots, so that nobody aborts them. `report` counts from 1.
    Progress { snapshots: Vec<SnapshotId>, report: u32 },
    /// Works like `Clone`, with options. Returns `Volume`.
    CreateClone(Growing<NewClone>),
    /// Works like `Rollback`, but also stops the VM if it runs. The task gets the volumes when the process has ended, and
    /// the VM starts again after the task. Returns `Task`.
    StopAndRollBack { vm: VmId, snapshots: Vec<SnapshotId>, task: Growing<NewTask>, now: UnixSeconds },
    /// Gives the task of a rollback to the current daemon of `host`, and fences its former worker.
    MoveRollback { task: TaskId, host: HostId },
}

impl SnapshotCommand {
    pub(crate) fn handling(&self) -> Handling {
        match self {
            Self::Finish { subject, .. } | Self::SetSchedule { subject, .. } => {
                Handling::idempotent(subject.format())
            }
            Self::Delete { .. } | Self::Abort { .. } | Self::Flattened { .. } => {
                Handling::idempotent(Format::FIRST)
            }
            Self::Begin(new) => Handling::once(new.subject.format()),
            Self::Rollback { subject, .. } => Handling::once(subject.format()),
            Self::Clone { .. } => Handling::once(Format::FIRST),
            Self::Progress { .. } | Self::MoveRollback { .. } => Handling::idempotent(Format::V0_2),
            Self::CreateClone(..) | Self::StopAndRollBack { .. } => Handling::once(Format::V0_2),
        }
    }
}
