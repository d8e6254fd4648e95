//! The records for the restore of a whole site: the state of a target's description, and the objects that have
//! inherited another cluster's backups (docs/design/backups.md#restoring-a-site).

use crate::apply::{Changed, Outcome};
use crate::format::{Format, Handling};
use crate::{
    Attempt, BackupCommand, BackupJob, BackupWork, ClusterMap, CommandError, NewTask, Restored, SingleResult,
    Subject, TaskId, TaskWork, UnixSeconds, tasks,
};
use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::String,
    sync::Arc,
    vec::Vec,
};
use holdfast_types::Growing;
use serde::{Deserialize, Serialize};

/// An object that the restore of a site has created. The record outlives the object, so that a repeated
/// restore does not bring back what an operator has deleted since.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heir {
    pub subject: Subject,
    /// The task that fills the object. Its failure removes the record.
    pub task: TaskId,
    /// The sequence number of the backup.
    pub sequence: u64,
    /// The time of the backup's content.
    pub content: UnixSeconds,
}

/// The backups of other clusters that this cluster has taken over in one target.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdoptedBackups {
    /// The number of the last adoption. It exceeds those of the clusters that were replaced.
    pub number: u64,
    /// The IDs of these clusters, each with the time in seconds since 1970 from which its backups are rejected.
    pub predecessors: BTreeMap<String, u64>,
    /// The backup owners of the objects that existed in those clusters, and were never restored in this one.
    pub left_behind: BTreeSet<String>,
}

/// A change to these records. The order of variants is part of the log format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SiteCommand {
    /// Records an attempt to store the description with this digest.
    Described { target: String, digest: u64, attempt: Growing<Attempt> },
    /// Works like [`BackupCommand::Restore`] for the running task `site`. The new object becomes the heir of `owners`.
    Restore {
        site: TaskId,
        owners: Vec<String>,
        backup: String,
        sequence: u64,
        content: UnixSeconds,
        new: Restored,
        accept_loss: bool,
        task: Growing<NewTask>,
        now: UnixSeconds,
    },
    /// Lets retention treat the backups of other clusters as this cluster's own.
    Adopt { target: String, adopted: Growing<AdoptedBackups> },
    /// Adds to [`ClusterMap::restored_settings`].
    SettingRestored { cluster: String, setting: String },
}

impl ClusterMap {
    /// Returns the running restore of a site. A cluster has at most one.
    pub fn site_restore(&self) -> Option<(&TaskId, &BackupJob)> {
        self.backup_jobs().find(|(_, job)| matches!(job.work, BackupWork::RestoreSite { .. }))
    }
}

impl SiteCommand {
    pub(crate) fn handling(&self) -> Handling {
        match self {
            Self::Restore { new, .. } => Handling::idempotent(new.format()),
            Self::Described { .. } | Self::Adopt { .. } | Self::SettingRestored { .. } => {
                Handling::idempotent(Format::FIRST)
            }
        }
    }

    /// Applies a command for the restore of a site, which is a whole cluster. `site` is the task of that restore. An heir
    /// is a VM or volume that it has created from the backup of one of `owners`.
    pub(super) fn apply(self, map: &mut ClusterMap) -> Outcome {
        match self {
            Self::Described { target, digest, attempt } => {
                if let Some(target) = map.backup_targets.get_mut(&target).map(Growing::make_mut) {
                    target.description_digest = digest;
                    target.described = Some(attempt);
                }
            }
            Self::Restore { site, owners, backup, sequence, content, new, accept_loss, task, now } => {
                let target = map.backup_job(site).ok_or(CommandError::NoSuchTask(site))?.target.clone();

                // The answer to an earlier attempt may have been lost.
                let heir = owners.first().and_then(|owner| map.heirs.get(owner));
                if let Some(heir) = heir.filter(|heir| heir.task > site) {
                    return Ok((SingleResult::Task(heir.task), Changed::No));
                }

                let restore = BackupCommand::Restore { target, backup, new, accept_loss, task, now };
                let outcome = super::apply(map, restore)?;
                record_heir(map, site, owners, sequence, content);
                return Ok(outcome);
            }
            Self::SettingRestored { cluster, setting } => {
                Arc::make_mut(&mut map.restored_settings).insert((cluster, setting));
            }
            Self::Adopt { target, adopted } => {
                super::check_target(map, &target)?;
                if let Some(target) = map.backup_targets.get_mut(&target).map(Growing::make_mut) {
                    target.adopted = adopted;
                    target.described = None;
                    target.is_used = true;
                    target.awaits_adoption = false;
                }
            }
        }

        Ok((SingleResult::Done, Changed::Yes))
    }
}

/// Records that the restore of a site has begun.
pub(super) fn begun(map: &mut ClusterMap, target: &str, request: String) {
    map.last_site_request = Some(request);
    if let Some(target) = map.backup_targets.get_mut(target).map(Growing::make_mut) {
        target.awaits_adoption = !target.is_used;
    }
}

/// Records the object of the restore that has just begun.
fn record_heir(map: &mut ClusterMap, site: TaskId, owners: Vec<String>, sequence: u64, content: UnixSeconds) {
    let task = TaskId(map.last_task);
    let vm = map.vms.values().rfind(|vm| vm.creation_task == Some(task)).map(|vm| Subject::Vm(vm.id));
    let image = map.images.values().find(|image| image.creation_task == Some(task));
    let image = image.map(|image| Subject::Image(image.volume));
    if let Some(subject) = vm.or(image).or_else(|| map.tasks.get(&task)?.work.subject()) {
        Arc::make_mut(&mut map.heirs)
            .extend(owners.into_iter().map(|owner| (owner, Heir { subject, task, sequence, content })));
    }
    let work = map.tasks.get_mut(&site).map(|site| &mut site.make_mut().work);
    if let Some(TaskWork::Backup(BackupJob { work: BackupWork::RestoreSite { state, .. }, .. })) = work {
        // A new object counts as progress, so reset the count of moves.
        *state = Growing::default();
    }
}

/// Ends the restores that the restore of a site has left running, because it was cancelled.
pub(super) fn end_parts(map: &mut ClusterMap, now: UnixSeconds) {
    let parts = map.heirs.values().map(|heir| heir.task).filter(|task| map.backup_job(*task).is_some());
    for task in Vec::from_iter(parts) {
        // This fails only for a task that is gone.
        let _ = tasks::cancel(map, task, now);
    }
}
