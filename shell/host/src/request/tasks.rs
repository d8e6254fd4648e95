//! API handlers for tasks.

use super::delegation::denied;
use super::{Context, Routes};
use crate::rejection::{TypedResult, unexpected_result};
use crate::reports::{Reports, ask_for_reports};
use crate::tasks::local_task;
use crate::{unix_seconds, view as cluster_view};
use holdfast_api::ApiError;
use holdfast_api::list::{List, ListQuery};
use holdfast_api::tasks::{CANCEL_TASK, Progress, TASK, TASKS, Task, Wait};
use holdfast_cluster::{
    ClusterMap, Command, CommandResult, NewTask, ObjectType, TaskCommand, TaskId, TaskWork,
};
use holdfast_director::delegation::check_cancellation;
use holdfast_events::ClusterAction;
use holdfast_types::{Growing, HostId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// Maximum time that one request may wait for a task to finish.
const MAX_WAIT: Duration = Duration::from_secs(30);

pub fn routes(routes: Routes) -> Routes {
    routes
        .on(&TASKS, |ask| ask.host.tasks(ask.query))
        .on(&TASK, |ask| ask.host.task(ask.path, ask.query))
        .on(&CANCEL_TASK, |ask| ask.host.cancel_task(ask.path))
}

/// Pads an ID with zeros, so that text order matches numeric order.
fn key(id: u64) -> String {
    format!("{id:020}")
}

impl Context {
    /// Builds a task that is assigned to this host's current daemon incarnation.
    pub fn new_task(&self, map: &ClusterMap, what: String) -> NewTask {
        local_task(self.shared.host, Some(self.caller()), map, what)
    }

    /// Returns the API representation of a task that was just created.
    pub async fn show_new_task(&self, id: TaskId) -> Result<Task, ApiError> {
        let map = self.newest_map().await;
        map.tasks
            .get(&id)
            .map(|task| crate::view::tasks::task(&map, task, None))
            .ok_or_else(unexpected_result)
    }

    /// Returns the task of a VM that was just created. It may have ended already, because an empty disk is created
    /// almost instantly.
    pub async fn show_creation_task(&self, created: CommandResult) -> Result<Task, ApiError> {
        let vm = created.into_vm()?;
        let map = self.newest_map().await;
        let task = map.tasks.values().rfind(|task| task.work == TaskWork::CreateVm(vm));
        task.map(|task| crate::view::tasks::task(&map, task, None)).ok_or_else(unexpected_result)
    }

    /// Waits until a task has ended, and returns its error.
    pub async fn end_of_task(&self, id: TaskId) -> Option<String> {
        let has_ended = |map: &Arc<ClusterMap>| {
            map.last_task >= id.0 && map.tasks.get(&id).is_none_or(|task| task.ended.is_some())
        };
        self.shared.control.map().wait_for(has_ended).await.ok()?.tasks.get(&id)?.error.clone()
    }

    async fn wait_for_task(&self, id: u64, wait: Wait) -> Result<Task, ApiError> {
        let limit = Duration::from_millis(wait.wait_ms).min(MAX_WAIT);
        let mut maps = self.shared.control.map();
        let ended = maps.wait_for(|map| map.tasks.get(&TaskId(id)).is_none_or(|task| task.ended.is_some()));
        // On timeout, including a zero wait, return the task's current state.
        let _ = timeout(limit, ended).await;
        let map = self.newest_map().await;
        let task = map
            .tasks
            .get(&TaskId(id))
            .ok_or_else(|| ApiError::not_found(ObjectType::Task, &id.to_string()))?;
        let progress = match task.ended {
            Some(_) => None,
            None => self.fetch_vm_reports(&map).await.1.get(&id).copied(),
        };
        Ok(crate::view::tasks::task(&map, task, progress))
    }

    /// Lists running and recently finished tasks, sorted by ID.
    async fn tasks(self, query: ListQuery) -> Result<List<Task>, ApiError> {
        let map = cluster_view::observed_map(&self.shared);
        let (_, progress) = self.fetch_vm_reports(&map).await;
        let task = |task: &Growing<holdfast_cluster::Task>| {
            crate::view::tasks::task(&map, task, progress.get(&task.id.0).copied())
        };
        let visible = self.visible(&map);
        let all = map.tasks.values().filter(|task| visible.has_task(task.id.0)).map(task).collect();
        query.page(self.without_locations(all), map.version, |task: &Task| key(task.id))
    }

    /// Returns a task as soon as it finishes or `wait` elapses.
    async fn task(self, id: u64, wait: Wait) -> Result<Task, ApiError> {
        self.wait_for_task(id, wait).await
    }

    /// Cancels a task and discards the object that it was creating.
    async fn cancel_task(self, id: u64) -> Result<Task, ApiError> {
        let map = self.newest_map().await;
        let task = map.tasks.get(&TaskId(id));
        let task = task.ok_or_else(|| ApiError::not_found(ObjectType::Task, &id.to_string()))?;
        check_cancellation(&self.caller().rights, &self.caller().who, task).map_err(denied)?;

        self.propose(Command::Task(TaskCommand::Cancel { task: TaskId(id), now: unix_seconds() })).await?;
        self.audit(ClusterAction::TaskCancelled { task: id });
        self.wait_for_task(id, Wait::default()).await
    }

    /// Asks the hosts that run VMs or tasks for their processes, and for the progress of each task.
    pub async fn fetch_vm_reports(&self, map: &ClusterMap) -> (Reports, BTreeMap<u64, Progress>) {
        let with_vms = map.vms.values().filter_map(|vm| vm.run).map(|run| run.host);
        let with_tasks = map.tasks.values().filter(|task| task.ended.is_none()).map(|task| task.host);
        self.fetch_reports_of(map, with_vms.chain(with_tasks).collect()).await
    }

    pub async fn fetch_reports_of(
        &self,
        map: &ClusterMap,
        hosts: BTreeSet<HostId>,
    ) -> (Reports, BTreeMap<u64, Progress>) {
        let reports = ask_for_reports(&self.shared, map, hosts).await.answered;
        let progress = reports.values().flat_map(|report| report.tasks.iter().copied()).collect();
        (reports.into_iter().map(|(host, report)| (host, report.vms)).collect(), progress)
    }
}
