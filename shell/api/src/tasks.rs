//! Tasks: long-running operations. Tasks are stored in the cluster map, so they outlive the client that
//! started them.

use crate::endpoint::{Empty, Endpoint, Role, Scope};
use crate::list::{List, ListQuery};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The state of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum TaskState {
    /// The task is in progress.
    #[default]
    Running,
    /// The task completed successfully.
    Done,
    /// The task failed, and any object that it was creating has been removed.
    Failed,
}

/// A long-running operation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Task {
    /// Task ID.
    pub id: u64,
    /// Human-readable description.
    pub description: String,
    /// The host that executes the task.
    pub host: u16,
    /// True for an import and for its plan. `/v1/imports/{task}` has their report.
    #[serde(default)]
    pub is_import: bool,
    /// Current state.
    pub state: TaskState,
    /// True if the state is `failed` only because the task was cancelled.
    #[serde(default)]
    pub cancelled: bool,
    /// Progress, if the executing host reports it.
    pub progress: Option<Progress>,
    /// Error message, if the task failed.
    pub error: Option<String>,
    /// The cause of a failure, in the form of an error's `code`: `cancelled`, `host-lost`, `no-space` and so on. It is
    /// `task-failed` if the cause has no code of its own.
    #[serde(default)]
    pub error_code: Option<String>,
    /// Start time.
    pub started_ms: u64,
    /// End time; null while the task is running.
    pub ended_ms: Option<u64>,
    /// The user who started the task; null if the cluster started it automatically.
    pub actor: Option<String>,
    /// True if an admin started the task. Only that admin, or an admin of the whole cluster, may then cancel it.
    #[serde(default)]
    pub is_by_admin: bool,
    /// True if a backup policy, or the upkeep of a backup target, started the task. Only an admin of the whole cluster
    /// may then cancel it.
    #[serde(default)]
    pub is_scheduled: bool,
    /// The virtual machine that the task works on; null if there is none, or if the task has ended.
    pub vm: Option<String>,
    /// The task's result. After a success, `type`, `id` and `name` name the virtual machine, volume or image that the task
    /// has made or worked on, if there is one. A volume check adds the fields of a `CheckReport`, a backup those of a
    /// `BackupReport`, and a verification those of a `VerifyReport`.
    pub result: Option<serde_json::Value>,
    /// Sentences on side effects of the request, such as the settings that a copy does not get. Only the answer that begins
    /// the task has any.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// IDs of the tasks that migrate the other virtual machines of a group. Each can fail by itself. Only the answer to a
    /// migration has any.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub follower_tasks: Vec<u64>,
}

/// The progress of a task.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Progress {
    /// Number of bytes processed.
    pub done_bytes: u64,
    /// Total number of bytes to process.
    pub total_bytes: u64,
    /// The time that the rest takes at the recent rate. It is absent for the first seconds, and while the work stands
    /// still.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remaining_seconds: Option<u64>,
}

impl Progress {
    /// Returns a progress without an estimate. The host that executes the task adds that.
    pub const fn new(done_bytes: u64, total_bytes: u64) -> Self {
        Self { done_bytes, total_bytes, remaining_seconds: None }
    }
}

/// The time to wait for a task to finish.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Wait {
    /// Maximum time to wait, in milliseconds. The response is sent earlier if the task finishes.
    #[serde(default)]
    pub wait_ms: u64,
}

pub const TASKS: Endpoint<(), ListQuery, Empty, List<Task>> =
    Endpoint::get("/v1/tasks", "List running and recently finished tasks, sorted by ID")
        .scoped(Scope::Filtered);
pub const TASK: Endpoint<u64, Wait, Empty, Task> =
    Endpoint::get("/v1/tasks/{task}", "Get a task, optionally waiting for it to finish").scoped(Scope::Task);
pub const CANCEL_TASK: Endpoint<u64, Empty, Empty, Task> = Endpoint::delete(
    "/v1/tasks/{task}",
    Role::Operator,
    "Cancel a task and discard its unfinished result; only an admin may cancel an admin's or a policy's task",
)
.harmless()
.scoped(Scope::Task);
