//! The control plane's records of backups: targets, schedules, running jobs, and the last result of each.
//!
//! The list of backups is not here. It is in the repository, so that it outlives the cluster.

use crate::{ClusterMap, NewDisk, NewTask, NewVm, Schedule, Subject, TaskId, UnixSeconds};
use alloc::{collections::BTreeMap, string::String, vec::Vec};
use core::fmt;
use holdfast_types::{Growing, SnapshotId, VolumeId};
use serde::{Deserialize, Serialize};

/// A repository outside the cluster.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupTarget {
    pub location: String,
    /// The secret that encrypts the repository.
    pub password: String,
    /// The secrets that open the location, by name.
    pub credentials: BTreeMap<String, String>,
    pub created: UnixSeconds,
    /// True once this cluster has stored a backup there. Until then, another cluster may be pruning it.
    pub is_used: bool,
    /// The last attempt to read a backup back.
    pub verified: Growing<Attempt>,
    /// The last attempt to free unused data.
    pub pruned: Growing<Attempt>,
}

impl fmt::Debug for BackupTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BackupTarget").field("location", &self.location).finish_non_exhaustive()
    }
}

/// The outcome of the last job of some kind.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempt {
    /// Zero if there was none.
    pub ended: UnixSeconds,
    /// Empty on success.
    pub error: String,
}

/// The backups of a volume or a VM.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupState {
    /// The name of the target that scheduled backups go to, and their schedule.
    pub schedule: Option<(String, Growing<Schedule>)>,
    pub last: Option<Growing<StoredBackup>>,
    /// The reason why a backup failed its verification. Empty once a later one has passed.
    pub fault: String,
    pub attempt: Growing<Attempt>,
}

/// A complete backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredBackup {
    pub target: String,
    /// The backup's ID in the repository.
    pub id: String,
    /// The snapshots that have the same content, unless they were deleted.
    pub snapshots: Vec<SnapshotId>,
    /// The time of the content.
    pub created: UnixSeconds,
}

/// The work of a task with [`crate::TaskWork::Backup`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupJob {
    pub target: String,
    pub work: BackupWork,
}

/// The operation of a [`BackupJob`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupWork {
    Store {
        subject: Subject,
        is_scheduled: bool,
    },
    /// Fills new volumes. Each is paired with the position of its disk in the backup.
    Restore {
        backup: String,
        volumes: Vec<(VolumeId, u16)>,
    },
    /// Reads a backup back. `None` leaves the choice to the node.
    Verify {
        backup: Option<String>,
    },
    Prune,
}

/// The object that a restore creates.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Restored {
    Volume(Growing<NewDisk>),
    /// A VM, and for each of its volumes the position of the disk in the backup, if it has one.
    Vm(Growing<NewVm>, Vec<Option<u16>>),
}

/// A change to the records of backups. The order of variants is part of the log format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupCommand {
    AddTarget {
        name: String,
        target: Growing<BackupTarget>,
    },
    /// Forgets a target that no schedule or job uses. Its repository stays.
    RemoveTarget {
        name: String,
    },
    SetSchedule {
        subject: Subject,
        schedule: Option<(String, Growing<Schedule>)>,
    },
    /// Starts any job except a restore. Returns `Task`.
    Begin {
        job: BackupJob,
        task: Growing<NewTask>,
        now: UnixSeconds,
    },
    /// Creates an object and starts the job that fills it. Returns `Task`.
    Restore {
        target: String,
        backup: String,
        new: Restored,
        task: Growing<NewTask>,
        now: UnixSeconds,
    },
    /// Records a backup, and deletes the snapshots of earlier ones.
    Stored {
        subject: Subject,
        backup: Growing<StoredBackup>,
        is_scheduled: bool,
    },
    /// Records the verdict on a subject's last backup. After a fault, its next backup reads everything.
    Verified {
        subject: Subject,
        fault: String,
    },
    /// Drops the record and the snapshots of a backup that is about to be deleted.
    Forget {
        backup: String,
    },
}

impl BackupCommand {
    pub(crate) fn is_idempotent(&self) -> bool {
        matches!(
            self,
            Self::SetSchedule { .. } | Self::Stored { .. } | Self::Verified { .. } | Self::Forget { .. }
        )
    }
}

impl ClusterMap {
    /// Returns the task that is restoring the volume from a backup.
    pub fn restoring(&self, volume: VolumeId) -> Option<TaskId> {
        let fills = |job: &BackupJob| matches!(&job.work, BackupWork::Restore { volumes, .. } if volumes.iter().any(|(v, _)| *v == volume));
        self.backup_jobs.iter().find(|(_, job)| fills(job)).map(|(task, _)| *task)
    }

    /// Returns the running task that `job` would get in the way of.
    pub fn conflicting_task(&self, job: &BackupJob) -> Option<TaskId> {
        let conflicts = |other: &BackupJob| match (&job.work, &other.work) {
            (BackupWork::Store { subject: a, .. }, BackupWork::Store { subject: b, .. }) => a == b,
            (BackupWork::Prune, BackupWork::Prune)
            | (BackupWork::Verify { .. }, BackupWork::Verify { .. }) => job.target == other.target,
            _ => false,
        };
        self.backup_jobs.iter().find(|(_, other)| conflicts(other)).map(|(task, _)| *task)
    }
}
