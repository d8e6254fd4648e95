//! Executes long-running tasks.

use holdfast_cluster::{ClusterMap, Command, TaskCommand, TaskId, TaskWork};
use holdfast_host::request::Context;
use holdfast_host::tasks::{TaskFailure, space};
use holdfast_host::{Shared, unix_seconds};
use holdfast_imports::{guest, handlers as import_handlers};
use holdfast_operations::handlers::cluster_test::run_cluster_test;
use holdfast_storage::volumes::check;
use holdfast_vms::snapshots::{flatten, rollback};
use holdfast_vms::{LocalVms, images, migration};
use std::sync::Arc;

/// Starts each task that the map assigns to this daemon incarnation, exactly once, and records its end.
pub fn start_assigned(host: &Context, map: &Arc<ClusterMap>) {
    let shared = &host.shared;
    for task in map.tasks.values().filter(|task| shared.executes(task) && shared.tasks.begin(task.id)) {
        let is_plan = host.state::<import_handlers::Offers>().is_plan(&task.work);
        let log = if is_plan { FailureLog::Nowhere } else { FailureLog::Event };

        let host = host.clone();
        let map = map.clone();
        let task = task.id;
        tokio::spawn(async move {
            let done = Box::pin(execute(&host, &map, task)).await;
            report_end(&host.shared, map, task, log, done).await;
        });
    }
}

/// The place where a task's failure appears, besides the task's record.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FailureLog {
    Event,
    /// A dry run leaves no event.
    Nowhere,
}

/// Does the work of a task. Returns its result, which is empty if there is nothing to report.
async fn execute(host: &Context, map: &Arc<ClusterMap>, task: TaskId) -> Result<String, TaskFailure> {
    let shared = &host.shared;
    let vms = host.state::<LocalVms>();
    let record = &map.tasks[&task];
    match record.work {
        TaskWork::TestCluster(ref guest) => {
            until_ended(shared, task, run_cluster_test(host, record, guest.clone())).await
        }
        TaskWork::Import { request, .. } => {
            until_ended(shared, task, import_handlers::run_import(host, record, request)).await
        }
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
            let converted = until_ended(shared, task, guest::convert(shared, map, task)).await?;
            guest::finish(shared, task, converted).await.map(|()| String::new())
        }
        TaskWork::Backup(_) => {
            until_ended(shared, task, holdfast_backups::execute(shared, &vms, map, task)).await
        }
        TaskWork::Migrate(_) => match holdfast_agent::OutgoingMigration::of_task(map, task) {
            Some(outgoing) => Ok(migration::send(shared, &vms, &outgoing).await.map(|()| String::new())?),
            None => Err("the virtual machine is no longer migrating".into()),
        },
        TaskWork::CreateVm(_) | TaskWork::CreateImage => {
            images::fill(shared, &host.state(), map, task).await.map(|()| String::new())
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
async fn until_ended<T, E: Into<TaskFailure>>(
    shared: &Shared,
    task: TaskId,
    work: impl Future<Output = Result<T, E>>,
) -> Result<T, TaskFailure> {
    let mut maps = shared.control.map();
    let is_over = |map: &Arc<ClusterMap>| {
        map.tasks.get(&task).is_none_or(|task| task.ended.is_some() || task.host != shared.host)
    };
    tokio::select! {
        done = work => done.map_err(Into::into),
        error = space::exhausted(shared, task) => Err(error.into()),
        _ = maps.wait_for(is_over) => Err("cancelled".into()),
    }
}
