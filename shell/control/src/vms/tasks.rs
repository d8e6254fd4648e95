//! Executes long-running tasks and provides their API handlers.

use super::{images, migration, view};
use crate::control::api::{NodeBackend, unexpected_result};
use crate::control::snapshots::{flatten, rollback};
use crate::control::{Shared, backups, check, space, unix_seconds, view as cluster_view};
use holdfast_api::ApiError;
use holdfast_api::backend::Answer;
use holdfast_api::list::{List, ListQuery};
use holdfast_api::tasks::{Task, Tasks, Wait};
use holdfast_cluster::{ClusterMap, Command, NewTask, TaskCommand, TaskId, TaskWork};
use holdfast_events::ClusterAction;
use holdfast_types::Growing;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// Maximum time that one request may wait for a task to finish.
const MAX_WAIT: Duration = Duration::from_secs(30);

/// Pads an ID with zeros, so that text order matches numeric order.
fn key(id: u64) -> String {
    format!("{id:020}")
}

impl NodeBackend {
    /// Builds a task that is assigned to this node's current daemon incarnation.
    pub(in crate::control) fn new_task(&self, map: &ClusterMap, what: String) -> NewTask {
        let run = map.nodes.get(&self.0.node).map(|n| n.incarnation).unwrap_or_default();
        let actor = Some(self.caller().who.clone()).filter(|who| !who.is_empty());
        NewTask { description: what, node: self.0.node, run, actor }
    }

    /// Returns the API representation of a task that was just created.
    pub(in crate::control) async fn show_new_task(&self, id: TaskId) -> Result<Task, ApiError> {
        let map = self.newest_map().await;
        map.tasks.get(&id).map(|task| view::task(task, None)).ok_or_else(unexpected_result)
    }

    /// Returns the latest task with this description. It may have ended already, because an empty disk is created
    /// almost instantly.
    pub(in crate::control) async fn show_task_described(&self, what: &str) -> Result<Task, ApiError> {
        let map = self.newest_map().await;
        let task = map.tasks.values().rfind(|task| task.description == what);
        task.map(|task| view::task(task, None)).ok_or_else(unexpected_result)
    }

    async fn wait_for_task(&self, id: u64, wait: Wait) -> Result<Task, ApiError> {
        let limit = Duration::from_millis(wait.wait_ms).min(MAX_WAIT);
        let mut maps = self.0.control.map();
        let ended = maps.wait_for(|map| map.tasks.get(&TaskId(id)).is_none_or(|task| task.ended.is_some()));
        // On timeout, including a zero wait, return the task's current state.
        let _ = timeout(limit, ended).await;
        let map = self.newest_map().await;
        let task = map.tasks.get(&TaskId(id)).ok_or_else(|| ApiError::not_found("task", &id.to_string()))?;
        let progress = match task.ended {
            Some(_) => None,
            None => self.fetch_vm_reports(&map).await.1.get(&id).copied(),
        };
        Ok(view::task(task, progress))
    }
}

/// Starts each task that the map assigns to this daemon incarnation, exactly once.
pub(super) fn start_assigned(shared: &Arc<Shared>, map: &Arc<ClusterMap>) {
    let run = map.nodes.get(&shared.node).map(|n| n.incarnation);
    let is_mine = |task: &&Growing<holdfast_cluster::Task>| {
        task.ended.is_none() && task.node == shared.node && Some(task.run) == run
    };
    for task in map.tasks.values().filter(is_mine) {
        if shared.vms.begin_task(task.id) {
            tokio::spawn(execute(shared.clone(), map.clone(), task.id, task.work.clone()));
        }
    }
}

async fn execute(shared: Arc<Shared>, map: Arc<ClusterMap>, task: TaskId, work: TaskWork) {
    let done = match work {
        TaskWork::Check(volume) => check::volume(&shared, volume, task).await,
        TaskWork::Rollback(subject) => until_ended(&shared, task, rollback::execute(&shared, subject, task))
            .await
            .map(|()| String::new()),
        TaskWork::Flatten(volume) => {
            until_ended(&shared, task, flatten::execute(&shared, volume, task)).await.map(|()| String::new())
        }
        TaskWork::Backup(_) => until_ended(&shared, task, backups::execute(&shared, &map, task)).await,
        TaskWork::Migrate => match holdfast_agent::OutgoingMigration::of_task(&map, task) {
            Some(outgoing) => migration::send(&shared, &outgoing).await.map(|()| String::new()),
            None => Err("the virtual machine is no longer migrating".into()),
        },
        TaskWork::CreateVm | TaskWork::CreateImage => {
            images::fill(&shared, &map, task).await.map(|()| String::new())
        }
    };
    let now = unix_seconds();
    let command = match done {
        Ok(result) if result.is_empty() => Command::Task(TaskCommand::End { task, error: None, now }),
        Ok(result) => Command::Task(TaskCommand::Done { task, result, now }),
        Err(error) => {
            shared.events.task_failed(&map, task, &error);
            Command::Task(TaskCommand::End { task, error: Some(error), now })
        }
    };
    if let Err(error) = shared.propose_until_done(command).await {
        tracing::warn!(%error, task = task.0, "cannot report a finished task to the control plane");
    }
    // Wait until the local map shows that the task has ended. With a stale map, `start_assigned` would start
    // it again.
    shared.wait_for_newest_map().await;
    shared.vms.progress.lock().unwrap_or_else(|e| e.into_inner()).remove(&task.0);
}

/// Runs `work`, and drops it if the task is cancelled or its space runs out.
async fn until_ended<T>(
    shared: &Shared,
    task: TaskId,
    work: impl Future<Output = Result<T, ApiError>>,
) -> Result<T, String> {
    let mut maps = shared.control.map();
    tokio::select! {
        done = work => done.map_err(|error| error.to_string()),
        error = space::exhausted(shared, task) => Err(error.to_string()),
        _ = maps.wait_for(|map| map.tasks.get(&task).is_none_or(|task| task.ended.is_some())) => Err("cancelled".into()),
    }
}

impl Tasks for NodeBackend {
    fn tasks(&self, query: ListQuery) -> Answer<'_, List<Task>> {
        Box::pin(async move {
            let map = cluster_view::observed_map(&self.0);
            let (_, progress) = self.fetch_vm_reports(&map).await;
            let task =
                |task: &Growing<holdfast_cluster::Task>| view::task(task, progress.get(&task.id.0).copied());
            query.page(map.tasks.values().map(task).collect(), map.version, |task| key(task.id))
        })
    }
    fn task(&self, id: u64, wait: Wait) -> Answer<'_, Task> {
        Box::pin(self.wait_for_task(id, wait))
    }
    fn cancel_task(&self, id: u64) -> Answer<'_, Task> {
        Box::pin(async move {
            let error = "cancelled".to_owned();
            self.propose(Command::Task(TaskCommand::End {
                task: TaskId(id),
                error: Some(error),
                now: unix_seconds(),
            }))
            .await?;
            self.audit(ClusterAction::TaskCancelled { task: id });
            self.wait_for_task(id, Wait::default()).await
        })
    }
}
