//! Executes the tasks that use a backup target (docs/decisions/0059). A worker process moves the data.

mod api;
mod store;

use super::vms::blueprint::Blueprint;
use super::vms::images;
use super::worker::{self, deleted, snapshot_export, task_export};
use super::{Shared, unix_seconds};
use crate::worker::{Job, Operation};
use holdfast_api::backups::{Backup, VerifyReport};
use holdfast_api::snapshots::SubjectType;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{BackupCommand, BackupWork, ClusterMap, Command, StoredBackup, Subject, TaskId};
use holdfast_director::schedules::VERIFY_SECONDS;
use holdfast_types::{SnapshotId, VolumeId};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::sync::Arc;

/// The start of a backup's `owner` if it is of a VM. The rest is the cluster's ID and the VM's.
const VM_OWNER: &str = "vm.";
/// The start of a backup's `source` if a schedule made it.
const SCHEDULED_SOURCE: &str = "scheduled.";

/// The description in a backup's manifest (docs/formats.md, "Backups").
#[derive(Default, Serialize, Deserialize)]
struct Description {
    /// `None` for a single volume.
    #[serde(default)]
    vm: Option<Blueprint>,
}

/// A backup target, as seen from one task or request.
struct Repository<'a> {
    shared: &'a Arc<Shared>,
    name: &'a str,
    target: holdfast_backup::Target,
    /// The task that shows the worker's progress.
    task: Option<TaskId>,
}

impl<'a> Repository<'a> {
    fn find(shared: &'a Arc<Shared>, map: &ClusterMap, name: &'a str) -> Result<Self, ApiError> {
        let target =
            map.backup_targets.get(name).ok_or_else(|| ApiError::not_found("backup target", name))?;
        Ok(Self::new(shared, name, target))
    }

    fn new(shared: &'a Arc<Shared>, name: &'a str, target: &holdfast_cluster::BackupTarget) -> Self {
        let holdfast_cluster::BackupTarget { location, password, credentials, .. } = target.clone();
        Self { shared, name, target: holdfast_backup::Target { location, password, credentials }, task: None }
    }

    async fn run<T: DeserializeOwned>(&self, operation: Operation) -> Result<T, ApiError> {
        worker::run(self.shared, &Job::Repository(self.target.clone(), operation), self.task).await
    }

    /// Returns the backups, oldest first.
    async fn list(&self) -> Result<Vec<holdfast_backup::Backup>, ApiError> {
        self.run(Operation::List).await
    }

    fn show(&self, backup: holdfast_backup::Backup) -> Backup {
        Backup {
            id: backup.id,
            target: self.name.into(),
            subject_type: if backup.owner.starts_with(VM_OWNER) {
                SubjectType::Vm
            } else {
                SubjectType::Volume
            },
            name: backup.name,
            created_ms: backup.created.saturating_mul(1000),
            size: backup.size,
            scheduled: backup.source.starts_with(SCHEDULED_SOURCE),
        }
    }
}

/// Executes the job of a task. Returns its result as JSON, or an empty string.
pub(super) async fn execute(
    shared: &Arc<Shared>,
    map: &ClusterMap,
    task: TaskId,
) -> Result<String, ApiError> {
    let job = map.backup_jobs.get(&task).ok_or_else(deleted)?;
    let repository = Repository { task: Some(task), ..Repository::find(shared, map, &job.target)? };
    match &job.work {
        &BackupWork::Store { subject, is_scheduled } => {
            Ok(json!(repository.store(subject, is_scheduled).await?).to_string())
        }
        BackupWork::Verify { backup } => {
            Ok(json!(repository.verify(map, backup.as_deref()).await?).to_string())
        }
        BackupWork::Restore { backup, volumes } => {
            repository.restore(map, task, backup, volumes).await.map(|()| String::new())
        }
        BackupWork::Prune => repository.run(Operation::Prune).await.map(|()| String::new()),
    }
}

impl Repository<'_> {
    async fn restore(
        &self,
        map: &ClusterMap,
        task: TaskId,
        backup: &str,
        volumes: &[(VolumeId, u16)],
    ) -> Result<(), ApiError> {
        if map.vms.values().any(|vm| vm.creation_task == Some(task)) {
            // Write the VM's new cloud-init seed.
            images::fill(self.shared, map, task).await.map_err(|e| ApiError::new(ErrorKind::Refused, e))?;
        }
        let disk = |&(volume, position): &(VolumeId, u16)| Ok((position.into(), task_export(map, volume)?));
        let disks = volumes.iter().map(disk).collect::<Result<_, ApiError>>()?;
        self.run(Operation::Restore { backup: backup.into(), disks }).await
    }

    /// Reads a backup back. Without `id`, takes the last backup of a subject with a fault, or else of another
    /// subject each week. Returns `None` if the repository is rightly empty.
    async fn verify(&self, map: &ClusterMap, id: Option<&str>) -> Result<Option<VerifyReport>, ApiError> {
        let recorded =
            map.backups.iter().filter_map(|(subject, state)| Some((*subject, &**state.last.as_ref()?)));
        let recorded: Vec<(Subject, &StoredBackup)> =
            recorded.filter(|(_, last)| last.target == self.name).collect();
        let faulty = recorded.iter().find(|(subject, _)| !map.backups[subject].fault.is_empty());
        let in_turn =
            faulty.or(recorded.get((unix_seconds().0 / VERIFY_SECONDS) as usize % recorded.len().max(1)));
        let (id, mut all) = (id.or(in_turn.map(|(_, last)| last.id.as_str())), self.list().await?);
        all.retain(|backup| id.is_none_or(|id| id == backup.id));
        let Some(backup) = all.pop() else {
            let missing = |id| {
                ApiError::new(ErrorKind::NotFound, format!("the repository has no readable backup {id:.8}"))
            };
            return id.map_or(Ok(None), |id| Err(missing(id)));
        };
        let last = recorded.iter().find(|(_, last)| last.id == backup.id);
        let result = self.read_back(map, &backup.id, last.map_or(&[], |(_, last)| &last.snapshots)).await;
        let fault = match &result {
            Ok(_) => Some(String::new()),
            Err(error) => (error.kind == worker::DAMAGED).then(|| error.message.clone()),
        };
        if let Some((&(subject, _), fault)) = last.zip(fault) {
            // This command is never refused.
            let _ = self
                .shared
                .propose_until_done(Command::Backup(BackupCommand::Verified { subject, fault }))
                .await;
        }
        Ok(Some(VerifyReport { compared: result?, backup: self.show(backup) }))
    }

    /// Reads a backup, and compares it with `snapshots` if they are intact. Returns true if it did.
    async fn read_back(
        &self,
        map: &ClusterMap,
        backup: &str,
        snapshots: &[SnapshotId],
    ) -> Result<bool, ApiError> {
        let exports = |map: &ClusterMap| {
            let is_intact = |id: &&_| map.snapshot(**id).is_some_and(|s| s.is_listed() && !s.is_doubtful);
            let export = |id| Some(id).filter(is_intact).and_then(|id| snapshot_export(map, *id).ok());
            snapshots.iter().map(export).collect::<Option<Vec<String>>>().filter(|all| !all.is_empty())
        };
        let verify = |expected| self.run::<()>(Operation::Verify { backup: backup.into(), expected });
        match verify(exports(map)).await {
            // The next backup has replaced the snapshots meanwhile. That says nothing against this one.
            Err(_) if exports(map) != exports(&*self.shared.newest_map().await) => {
                verify(None).await.map(|()| false)
            }
            result => result.map(|()| exports(map).is_some()),
        }
    }
}
