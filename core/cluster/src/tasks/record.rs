//! The record of a task.

use alloc::string::String;
use holdfast_types::{NodeId, ProcessIncarnation, UnixSeconds, VolumeId};
use serde::{Deserialize, Serialize};

/// The ID of a task. The control plane assigns IDs from 1 and never reuses them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TaskId(pub u64);

/// A long-running operation that executes on one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Task {
    pub id: TaskId,
    /// Human-readable description, such as "copy image tiny to the disk of virtual machine web".
    pub description: String,
    /// The node that executes the task.
    pub node: NodeId,
    /// The daemon incarnation that executes the task. The task ends when this incarnation does.
    pub run: ProcessIncarnation,
    pub started: UnixSeconds,
    /// The time when the task ended. `None` while it is in progress.
    pub ended: Option<UnixSeconds>,
    /// The error message. Empty unless the task failed.
    pub error: String,
    /// Name of the requester. Empty if the cluster started the task itself.
    pub actor: String,
    /// The operation that the node must execute.
    pub work: TaskWork,
    /// The result as JSON. Empty if there is none.
    pub result: String,
}

/// The operation that a task performs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum TaskWork {
    /// The task creates a VM or an image, or migrates a VM. The details are in the VM or image record that
    /// holds the task's ID.
    #[default]
    Implicit,
    /// The task compares the copies of a volume.
    Check(VolumeId),
    /// The task returns volumes to a snapshot. The details are in [`crate::ClusterMap::rollbacks`].
    Rollback(crate::Subject),
    /// The task uses a backup target. The details are in [`crate::ClusterMap::backup_jobs`].
    Backup,
    /// The task copies the blocks that a clone inherits.
    Flatten(VolumeId),
}

/// A task to be started.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewTask {
    /// Human-readable description of the task.
    pub description: String,
    /// The node that executes the task.
    pub node: NodeId,
    /// The daemon incarnation that executes the task.
    pub run: ProcessIncarnation,
    /// See [`Task::who`].
    pub actor: String,
    /// See [`Task::work`].
    pub work: TaskWork,
}
