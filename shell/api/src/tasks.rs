//! Tasks: work that takes longer than a request. A task is in the cluster's map, so that it outlives whoever asked for it.

use crate::backend::Answer;
use crate::client::Client;
use crate::endpoint::{Empty, Endpoint, Role};
use crate::error::ApiError;
use crate::list::{List, ListQuery};
use crate::routes::Routes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What became of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum TaskState {
    /// It goes on.
    #[default]
    Running,
    /// It is done.
    Done,
    /// It failed, and what it was to make is gone.
    Failed,
}

/// A task.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Task {
    /// Its number.
    pub id: u64,
    /// What it does, for people.
    pub what: String,
    /// The node that does it.
    pub node: u16,
    /// What became of it.
    pub state: TaskState,
    /// How far it is, as far as its node says so.
    pub progress: Option<Progress>,
    /// What went wrong.
    pub error: Option<String>,
    /// When it began.
    pub began_ms: u64,
    /// When it ended.
    pub ended_ms: Option<u64>,
    /// Who began it. None: the cluster itself.
    #[serde(default)]
    pub who: Option<String>,
    /// What came of it, if there is more to say than that it is done: a `CheckReport` of a check.
    #[serde(default)]
    pub result: Option<serde_json::Value>,
}

/// How far a task is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Progress {
    /// So many bytes are done.
    pub done_bytes: u64,
    /// Of so many.
    pub total_bytes: u64,
}

/// For how long to wait for a task's end.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Wait {
    /// At most so long; the answer comes with the task's end, or then.
    #[serde(default)]
    pub wait_ms: u64,
}

const TASKS: Endpoint<(), ListQuery, Empty, List<Task>> =
    Endpoint::get("/v1/tasks", "Every task that goes on, and the last ones that ended, by number");
const TASK: Endpoint<u64, Wait, Empty, Task> =
    Endpoint::get("/v1/tasks/{task}", "One task, at its end or after that time");
const CANCEL: Endpoint<u64, Empty, Empty, Task> =
    Endpoint::delete("/v1/tasks/{task}", Role::Operator, "Give a task up, and what it was to make");

/// What a node can be asked about tasks.
pub trait Tasks {
    /// Every task that goes on, and the last ones that ended, by number.
    fn tasks(&self, query: ListQuery) -> Answer<'_, List<Task>>;
    /// One task, at its end or after that time.
    fn task(&self, id: u64, wait: Wait) -> Answer<'_, Task>;
    /// Gives a task up, and what it was to make.
    fn cancel_task(&self, id: u64) -> Answer<'_, Task>;
}

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(&TASKS, |ask| async move { ask.node.tasks(ask.query).await })
        .on(&TASK, |ask| async move { ask.node.task(ask.path, ask.query).await })
        .on(&CANCEL, |ask| async move { ask.node.cancel_task(ask.path).await })
}

impl Client {
    /// See [`Tasks::tasks`]; all pages.
    pub async fn tasks(&self) -> Result<Vec<Task>, ApiError> {
        self.all_pages(&TASKS).await
    }
    /// See [`Tasks::task`].
    pub async fn task(&self, id: u64, wait: Wait) -> Result<Task, ApiError> {
        self.query(&TASK, id, &wait).await
    }
    /// See [`Tasks::cancel_task`].
    pub async fn cancel_task(&self, id: u64) -> Result<Task, ApiError> {
        self.ask(&CANCEL, id).await
    }
}
