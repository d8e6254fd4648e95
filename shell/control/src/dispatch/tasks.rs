//! Executes long-running tasks.

use crate::images;
use crate::imports::guest;
use crate::services::Services;
use crate::snapshots::{flatten, rollback};
use crate::tasks::{TaskFailure, space};
use crate::vms::migration;
use crate::volumes::check;
use crate::{Shared, backups, unix_seconds};
use holdfast_api::ApiError;
use holdfast_cluster::{ClusterMap, Command, TaskCommand, TaskId, TaskWork};
use std::sync::Arc;

/// Starts each task that the map assigns to this daemon incarnation, exactly once.
pub fn start_assigned(services: &Arc<Services>, map: &Arc<ClusterMap>) {
    for task in map.tasks.values().filter(|task| services.shared.executes(task) && !uses_api(&task.work)) {
        let work = || execute(services.clone(), map.clone(), task.id, task.work.clone());
        start(&services.shared, map, task.id, FailureLog::Event, work);
    }
}

/// Returns true if the work makes the requests that an operator would. The API's server passes it to [`start`].
pub fn uses_api(work: &TaskWork) -> bool {
    matches!(work, TaskWork::TestCluster(_) | TaskWork::Import { .. })
}

/// The place where a task's failure appears, besides the task's record.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum FailureLog {
    Event,
    /// A dry run leaves no event.
    Nowhere,
}

/// Runs the work of a task in `map`, unless it runs already, and records its end. The work yields a result text, which is
/// empty if there is nothing to report.
pub fn start<Work, E: Into<TaskFailure>>(
    shared: &Arc<Shared>,
    map: &Arc<ClusterMap>,
    task: TaskId,
    log: FailureLog,
    work: impl FnOnce() -> Work,
) where
    Work: Future<Output = Result<String, E>> + Send + 'static,
{
    if shared.tasks.begin(task) {
        let shared = shared.clone();
        let map = map.clone();
        let work = Box::pin(work());
        tokio::spawn(async move {
            let done = work.await.map_err(Into::into);
            report_end(&shared, map, task, log, done).await;
        });
    }
}

async fn execute(
    services: Arc<Services>,
    map: Arc<ClusterMap>,
    task: TaskId,
    work: TaskWork,
) -> Result<String, TaskFailure> {
    let shared = &services.shared;
    match work {
        TaskWork::TestCluster(_) | TaskWork::Import { .. } => Err("this task needs the API's server".into()),
        TaskWork::Check(volume) => Ok(check::volume(shared, volume, None, task).await?),
        TaskWork::CheckSegments(volume, ref only) => {
            Ok(check::volume(shared, volume, Some(only), task).await?)
        }
        TaskWork::Rollback(subject) => {
            until_ended(shared, task, rollback::execute(shared, subject, task)).await.map(|()| String::new())
        }
        TaskWork::Flatten(volume) => {
            until_ended(shared, task, flatten::execute(shared, volume, task)).await.map(|()| String::new())
        }
        TaskWork::PrepareGuest { .. } => {
            let converted = until_ended(shared, task, guest::convert(shared, &map, task)).await?;
            guest::finish(shared, task, converted).await.map(|()| String::new())
        }
        TaskWork::Backup(_) => {
            until_ended(shared, task, backups::execute(shared, &services.vms, &map, task)).await
        }
        TaskWork::Migrate(_) => match holdfast_agent::OutgoingMigration::of_task(&map, task) {
            Some(outgoing) => {
                Ok(migration::send(shared, &services.vms, &outgoing).await.map(|()| String::new())?)
            }
            None => Err("the virtual machine is no longer migrating".into()),
        },
        TaskWork::CreateVm(_) | TaskWork::CreateImage => {
            images::fill(shared, &services.offers, &map, task).await.map(|()| String::new())
        }
    }
}

/// Reports the end of a task to the control plane. The task began in `map`.
async fn report_end(
    shared: &Shared,
    map: Arc<ClusterMap>,
    task: TaskId,
    log: FailureLog,
    done: Result<String, TaskFailure>,
) {
    let work = &map.tasks[&task].work;
    let logs_success =
        matches!(work, TaskWork::Rollback(_) | TaskWork::Backup(_) | TaskWork::PrepareGuest { .. });
    let can_move = matches!(work, TaskWork::Rollback(_)) || map.restore_state(task).is_some();

    if can_move
        && shared.wait_for_newest_map().await.tasks.get(&task).is_some_and(|now| now.host != shared.host)
    {
        // Another host continues the task.
        shared.tasks.end(task);
        return;
    }

    let now = unix_seconds();
    let command = match done {
        Ok(result) if result.is_empty() => Command::Task(TaskCommand::End { task, error: None, now }),
        Ok(result) => Command::Task(TaskCommand::Done { task, result, now }),
        Err(TaskFailure { code, message: error }) => {
            // If the cluster has ended the task, the map has the cause and `error` is only its effect.
            let cause = shared.map().tasks.get(&task).and_then(|task| task.error.clone());
            if log == FailureLog::Event {
                shared.events.task_failed(&map, task, cause.as_ref().unwrap_or(&error));
            }
            Command::Task(TaskCommand::failure(map.format, task, error, &code, now))
        }
    };

    if let Err(error) = shared.propose_until_done(command).await {
        tracing::warn!(%error, task = task.0, "cannot report a finished task to the control plane");
    }

    // Wait until the local map shows that the task has ended. With a stale map, `start_assigned` would start
    // it again.
    shared.wait_for_newest_map().await;
    if logs_success
        && shared.map().tasks.get(&task).is_some_and(|task| task.ended.is_some() && task.error.is_none())
    {
        shared.events.task_succeeded(&map, task);
    }
    shared.tasks.end(task);
}

/// Runs `work`, and drops it if the task is cancelled or moved, or if its space runs out.
async fn until_ended<T>(
    shared: &Shared,
    task: TaskId,
    work: impl Future<Output = Result<T, ApiError>>,
) -> Result<T, TaskFailure> {
    let mut maps = shared.control.map();
    let is_over = |map: &Arc<ClusterMap>| {
        map.tasks.get(&task).is_none_or(|task| task.ended.is_some() || task.host != shared.host)
    };
    tokio::select! {
        done = work => Ok(done?),
        error = space::exhausted(shared, task) => Err(error.into()),
        _ = maps.wait_for(is_over) => Err("cancelled".into()),
    }
}
