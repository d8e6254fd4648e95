//! The control plane's records of backups: targets, running jobs, and the last result of each.
//!
//! The list of backups is not here. It is in the repository, so that it outlives the cluster.

use crate::{ClusterMap, Format, Moment, NewDisk, NewImage, NewVm, Subject, Task, TaskId, TaskWork};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{string::String, vec::Vec};
use core::fmt;
use holdfast_types::{Growing, SnapshotId, UnixSeconds, VolumeId};
use serde::{Deserialize, Serialize};

/// Maximum number of vanished backups that a target remembers.
pub const MAX_VANISHED_BACKUPS: usize = 1000;

/// A repository outside the cluster.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupTarget {
    pub location: String,
    /// The secret that encrypts the repository.
    pub password: String,
    /// True from the creation of the repository until somebody confirms that the password is stored elsewhere.
    pub is_password_unconfirmed: bool,
    /// The secrets that open the location, by name.
    pub credentials: BTreeMap<String, String>,
    /// True if the cluster deletes nothing there. Another computer then applies the retention and prunes.
    pub is_append_only: bool,
    /// The bandwidth limit for each job except a restore.
    pub bytes_per_second: Option<u64>,
    /// Limit for the data that the daily check downloads.
    pub check_bytes: Option<u64>,
    /// Size of the repository when it was last measured.
    pub used_bytes: Option<u64>,
    pub created: UnixSeconds,
    /// True once this cluster has stored a backup there. Until then, another cluster may be pruning it.
    pub is_used: bool,
    /// The last attempt to check all backups.
    pub verified: Option<Growing<Attempt>>,
    /// The last attempt to free unused data.
    pub pruned: Option<Growing<Attempt>>,
    /// The ID of the newest task at the time when a job that may have marked data as unused last ended.
    pub last_task_at_marking: u64,
    /// The ID of the repository. Another repository at the location is refused.
    pub repository: String,
    pub integrity: Growing<crate::Integrity>,
    /// Known damage. It pauses retention and pruning until a check has passed (docs/design/backups.md#damage).
    pub damage: Option<Growing<BackupDamage>>,
    /// True if the repository had backups when it was added.
    pub had_backups: bool,
    pub ledger: Growing<crate::BackupLedger>,
    /// The plans of deleted VMs, oldest first.
    pub deleted_vms: Vec<Growing<crate::FormerPlans>>,
    /// The last attempt to store the cluster's description.
    pub described: Option<Growing<Attempt>>,
    /// The digest of the description in that attempt.
    pub description_digest: u64,
    pub adopted: Growing<crate::AdoptedBackups>,
    /// True from the restore of a site until its adoption. The old site may be alive, so nothing is stored there.
    pub awaits_adoption: bool,
    /// The chunk size that was requested when this cluster created the repository. Jobs read it from the repository.
    pub chunk_bytes: Option<u64>,
}

/// Damage in a repository. It may concern any backup there, because they share their chunks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupDamage {
    /// The latest finding.
    pub reason: String,
    /// The map version of the latest finding.
    pub version: u64,
    /// The backups that are readable, but differ from their snapshots. A check fails while any of them exists.
    pub differing: BTreeSet<String>,
    /// The backups that have vanished, each with a description. A check fails until they are back or given up.
    pub vanished: BTreeMap<String, String>,
    /// The backups that lacked data at the last check.
    pub affected: BTreeSet<String>,
    /// True if a check has told which backups are affected. Until then, all are in doubt.
    pub is_located: bool,
    /// True if the damaged packs are not all known. The next check then reads all data.
    pub needs_full_read: bool,
}

impl fmt::Debug for BackupTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BackupTarget").field("location", &self.location).finish_non_exhaustive()
    }
}

/// The outcome of the last job of some kind.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempt {
    pub ended: UnixSeconds,
    /// `None` on success.
    pub error: Option<String>,
}

/// The backups of a subject in one target.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupState {
    /// The time of the last backup of each [`crate::BackupPlan`], by its name.
    pub last_runs: BTreeMap<String, Moment>,
    /// The name of the snapshot of a backup that was begun and is not stored yet.
    pub unfinished: Option<String>,
    pub last: Option<Growing<StoredBackup>>,
    pub attempt: Option<Growing<Attempt>>,
    pub rehearsals: Growing<crate::Rehearsals>,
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
    pub created: Moment,
    /// The backup's place in the order of all backups.
    pub sequence: u64,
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
    /// Fills volumes. Each is paired with the position of its disk in the backup.
    Restore {
        backup: String,
        volumes: Vec<(VolumeId, u16)>,
        state: Growing<crate::RestoreState>,
    },
    /// Restores a whole site, with one further task for each object. `request` is the API's request as JSON.
    RestoreSite {
        request: String,
        state: Growing<crate::RestoreState>,
    },
    /// Stores the cluster's description.
    Describe,
    /// Reads a backup back. `None` is the daily check of all backups, which then reads one back in turn.
    Verify {
        backup: Option<String>,
    },
    Prune,
    /// Reads the whole repository.
    Check,
    /// Prunes without the waits that protect other jobs, and therefore runs alone.
    PruneNow,
}

impl BackupWork {
    /// Returns the first format whose commands may begin the work.
    pub(crate) fn format(&self) -> Format {
        match self {
            Self::Store { subject, .. } => subject.format(),
            Self::Restore { state, .. } | Self::RestoreSite { state, .. } => {
                state.in_place.map_or(Format::FIRST, Subject::format)
            }
            Self::Describe | Self::Verify { .. } | Self::Prune | Self::Check | Self::PruneNow => {
                Format::FIRST
            }
        }
    }

    pub(crate) fn prunes(&self) -> bool {
        matches!(self, Self::Prune | Self::PruneNow)
    }

    /// Returns true if the job may mark data as unused.
    pub(crate) fn may_mark(&self) -> bool {
        matches!(self, Self::Prune)
    }
}

/// The object that a restore creates.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Restored {
    /// A volume, and the position of its disk in the backup.
    Volume(Growing<NewDisk>, u16),
    /// A VM. The fields are the new VM, each volume's disk position in the backup (if any), [`crate::Vm::hardware`], and
    /// the identities that the volumes keep, in their order.
    Vm(Growing<NewVm>, Vec<Option<u16>>, Option<String>, Vec<String>),
    /// An image or a template, whose volumes get the backup's disks in their order. Since format 56.
    Image(Growing<NewImage>),
    /// A `Volume`, with the [`ClusterMap::uncounted_bytes`] of its original. Since format 56.
    FormerClone(Growing<NewDisk>, u16, u64),
}

impl Restored {
    /// Returns the first format whose commands may restore the object.
    pub(crate) fn format(&self) -> Format {
        match self {
            Self::Volume(..) => Format::FIRST,
            Self::Vm(vm, ..) => vm.format(),
            Self::Image(_) | Self::FormerClone(..) => Format::V0_3,
        }
    }
}

fn running_job(task: &Task) -> Option<&BackupJob> {
    match &task.work {
        TaskWork::Backup(job) if task.ended.is_none() => Some(job),
        _ => None,
    }
}

impl ClusterMap {
    /// Returns the job of a running task that uses a backup target.
    pub fn backup_job(&self, task: TaskId) -> Option<&BackupJob> {
        running_job(self.tasks.get(&task)?)
    }

    /// Returns the running tasks that use a backup target, each with its job.
    pub fn backup_jobs(&self) -> impl Iterator<Item = (&TaskId, &BackupJob)> {
        self.tasks.iter().filter_map(|(id, task)| Some((id, running_job(task)?)))
    }

    /// Returns the task that is restoring the volume from a backup.
    pub fn restoring(&self, volume: VolumeId) -> Option<TaskId> {
        let fills = |job: &BackupJob| matches!(&job.work, BackupWork::Restore { volumes, .. } if volumes.iter().any(|(v, _)| *v == volume));
        self.backup_jobs().find(|(_, job)| fills(job)).map(|(task, _)| *task)
    }

    /// Returns the damage that pauses retention and pruning in a target.
    pub fn backup_damage(&self, target: &str) -> Option<&BackupDamage> {
        self.backup_targets.get(target)?.damage.as_deref()
    }

    /// Returns the subjects whose last backup is in the target, each with that backup.
    pub fn last_backups<'a>(&'a self, target: &'a str) -> impl Iterator<Item = (Subject, &'a StoredBackup)> {
        let all =
            self.backups.iter().filter_map(|((subject, _), state)| Some((*subject, &**state.last.as_ref()?)));
        all.filter(move |(_, last)| last.target == target)
    }

    /// Returns the sequence number of a new backup. The number exceeds those in all targets, and the `listed` numbers of
    /// other clusters. Where possible it follows the date, so that the backups of unrelated clusters are ordered too.
    pub fn next_backup_sequence(&self, date: UnixSeconds, listed: impl Iterator<Item = u64>) -> u64 {
        listed.fold(self.last_backup_sequence, u64::max).saturating_add(1).max(date.0)
    }

    /// Returns a running task that conflicts with `job`.
    pub fn conflicting_task(&self, job: &BackupJob) -> Option<TaskId> {
        let conflicts = |task: TaskId, other: &BackupJob| match (&job.work, &other.work) {
            (BackupWork::Store { subject: a, .. }, BackupWork::Store { subject: b, .. }) => {
                a == b && job.target == other.target
            }
            (
                BackupWork::Prune | BackupWork::Check | BackupWork::Verify { .. },
                BackupWork::Prune | BackupWork::Check | BackupWork::Verify { .. },
            ) => job.target == other.target,
            (BackupWork::RestoreSite { .. }, BackupWork::RestoreSite { .. }) => true,
            // Pruning deletes marked data by its date, and a running backup's data looks unused. A wrong clock must not
            // cause the deletion of that data.
            (BackupWork::Prune, BackupWork::Store { .. }) => {
                job.target == other.target && self.may_have_marked_data(&job.target, task)
            }
            (BackupWork::PruneNow, _) | (_, BackupWork::PruneNow) => job.target == other.target,
            _ => false,
        };
        self.backup_jobs().find(|(task, other)| conflicts(**task, other)).map(|(task, _)| *task)
    }

    /// Returns true if a job that marks data has run in the target at any time since `backup` began.
    fn may_have_marked_data(&self, target: &str, backup: TaskId) -> bool {
        self.backup_targets.get(target).is_some_and(|target| backup.0 <= target.last_task_at_marking)
            || self.backup_jobs().any(|(_, job)| job.target == target && job.work.may_mark())
    }
}
