//! Starts and executes rollbacks (docs/decisions/0058).

use super::api::find_whole_snapshot;
use super::{queries, run_of, take, timed_name};
use crate::control::api::{NodeBackend, unexpected_result};
use crate::control::worker::{self, deleted, snapshot_export, task_export};
use crate::control::{Shared, unix_seconds};
use crate::worker::{Job, VolumeRollback};
use holdfast_api::snapshots::Rollback;
use holdfast_api::tasks::Task;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{
    Command, DesiredState, NewTask, ResultOf, SingleCommand, SnapshotCommand, Subject, TaskId, TaskWork,
};
use holdfast_types::{SnapshotId, SnapshotKind};
use std::sync::Arc;

impl NodeBackend {
    pub(super) async fn begin_rollback(
        &self,
        subject: Subject,
        name: &str,
        request: Rollback,
    ) -> Result<Task, ApiError> {
        let map = self.newest_map().await;
        let snapshots = find_whole_snapshot(&map, subject, name)?;
        let what = format!("roll {} back to snapshot {name}", map.describe(subject));
        let task = NewTask { work: TaskWork::Rollback(subject), ..self.new_task(&map, what) }.into();
        let volumes: Vec<_> = snapshots.iter().map(|id| id.volume).collect();
        let mut commands =
            vec![SingleCommand::Snapshot(SnapshotCommand::Rollback { snapshots, task, now: unix_seconds() })];
        let wanted = |vm, wanted| SingleCommand::SetVmDesiredState { vm, wanted, now: unix_seconds() };
        match (subject, run_of(&map, subject)) {
            (Subject::Vm(_), Some(_)) if !request.restart => {
                let what = format!("{} is running", map.describe(subject));
                return Err(
                    ApiError::new(ErrorKind::Conflict, what).hint("shut it down first, or add --restart")
                );
            }
            (Subject::Vm(vm), Some(_)) => {
                self.propose_one(wanted(vm, DesiredState::Stopped)).await?;
                self.wait_for_exit(vm, "stopped for a rollback").await?;
                // The VM starts when the rollback has ended, or at once if the rollback is refused.
                commands.push(wanted(vm, DesiredState::Running));
            }
            _ if request.force => {}
            (Subject::Volume(volume), _) if map.writers.get(&volume).is_some_and(|w| w.process.is_some()) => {
                // Leave the refusal to the control plane, which names the VM that uses the volume.
            }
            _ => self.check_no_clients(&map, &volumes, "--force").await?,
        }
        let ResultOf::Batch(results) = self.propose(Command::Batch(commands)).await? else {
            return Err(unexpected_result());
        };
        let ResultOf::Task(task) = results.into_iter().next().ok_or_else(unexpected_result)?? else {
            return Err(unexpected_result());
        };
        self.audit(
            "rolled-back",
            format!("{} was requested to return to snapshot {name}", map.describe(subject)),
        );
        self.show_new_task(task).await
    }
}

/// Keeps the current state as a snapshot, and then overwrites the blocks that differ from the wanted one.
pub(in crate::control) async fn execute(
    shared: &Arc<Shared>,
    subject: Subject,
    task: TaskId,
) -> Result<(), ApiError> {
    let name = timed_name(&shared.map(), subject, "before-rollback-");
    let taken = take(shared, subject, name, SnapshotKind::Rollback).await?;
    let (map, mut volumes) = (shared.wait_for_newest_map().await, Vec::new());
    for (&volume, rollback) in map.rollbacks.iter().filter(|(_, rollback)| rollback.task == Some(task)) {
        let current = *taken.iter().find(|id| id.volume == volume).ok_or_else(deleted)?;
        let wanted = SnapshotId { volume, number: rollback.snapshot };
        volumes.push(VolumeRollback {
            volume: task_export(&map, volume)?,
            current: snapshot_export(&map, current)?,
            wanted: snapshot_export(&map, wanted)?,
            changed: queries::changed(shared, &map, wanted, current).await?,
        });
    }
    worker::run(shared, &Job::Rollback(volumes), Some(task)).await
}
