//! The parts that all long-running tasks need: their progress, their space and their worker processes.

pub mod space;
pub mod worker;

use crate::callers::Caller;
use holdfast_api::ApiError;
use holdfast_api::endpoint::Role;
use holdfast_cluster::{ClusterMap, NewTask};
use holdfast_types::HostId;

/// Returns a task for the current daemon of `host`. Without a caller, the cluster itself starts the task.
pub fn local_task(host: HostId, caller: Option<&Caller>, map: &ClusterMap, what: String) -> NewTask {
    // The map can show this daemon's registration before the answer has set `Shared::incarnation`.
    let run = map.hosts.get(&host).map(|n| n.incarnation).unwrap_or_default();
    let actor = caller.map(|caller| caller.who.clone());
    let is_by_admin = caller.is_some_and(|caller| caller.role() == Role::Admin);
    NewTask { description: what, host, run, actor, is_by_admin }
}

/// The code of a failure whose cause has no code of its own.
pub const TASK_FAILED: &str = "task-failed";

/// The reason why a task has failed.
#[derive(Debug)]
pub struct TaskFailure {
    pub code: Box<str>,
    pub message: String,
}

impl TaskFailure {
    pub fn new(code: &str, message: String) -> Self {
        Self { code: code.into(), message }
    }
}

impl From<ApiError> for TaskFailure {
    fn from(error: ApiError) -> Self {
        Self::new(&error.code, error.to_string())
    }
}

impl From<String> for TaskFailure {
    fn from(message: String) -> Self {
        Self::new(TASK_FAILED, message)
    }
}

impl From<&str> for TaskFailure {
    fn from(message: &str) -> Self {
        message.to_owned().into()
    }
}
