//! Batches: the same work for many virtual machines, which a host does in turn. Unlike a power action, each virtual
//! machine succeeds or fails by itself.
//!
//! A batch lies in the memory of the host that has accepted it, and a caller has one there. The migrations and backups
//! that it starts are ordinary tasks.

use crate::endpoint::{Empty, Endpoint, Role, Scope};
use crate::snapshots::CreateSnapshot;
use crate::vms::MigrateVm;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A request to do the same work for several virtual machines. Nothing happens if a name matches none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StartVmBatch {
    /// Names of virtual machines, or their IDs as `id:ID`.
    pub names: Vec<String>,
    pub work: VmWork,
}

/// The work for each virtual machine of a batch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum VmWork {
    /// Live-migrate it, unless it has left its host since the request or already runs on the destination.
    Migrate(MigrateVm),
    /// Take a snapshot.
    Snapshot(CreateSnapshot),
    /// Back it up.
    Backup {
        /// Name of the backup target.
        target: String,
    },
    /// Change its tags, unless that would delete or end backups. This needs the role admin in the whole cluster.
    Tag {
        /// Tags to add.
        #[serde(default)]
        add: Vec<String>,
        /// Tags to remove.
        #[serde(default)]
        remove: Vec<String>,
    },
}

/// The progress of a batch. It has ended when no virtual machine is waiting or active.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VmBatch {
    pub work: VmWork,
    /// Number of virtual machines whose turn has not come yet.
    pub waiting: usize,
    /// Names of the virtual machines whose work is under way.
    pub active: Vec<String>,
    /// Number of virtual machines whose work has succeeded.
    pub done: usize,
    /// Number of virtual machines that were still waiting when the batch was cancelled.
    pub cancelled: usize,
    /// The virtual machines whose work has failed.
    pub failures: Vec<VmFailure>,
    /// Sentences about work that has succeeded, such as that a placement rule cannot be kept with the new tags.
    pub warnings: Vec<String>,
}

/// The reason why a batch has failed for one virtual machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VmFailure {
    /// Name of the virtual machine.
    pub vm: String,
    /// A one-line description of the error.
    pub error: String,
    /// A one-line suggestion for resolving the error.
    pub hint: Option<String>,
}

/// The caller's batch on the responding host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OwnVmBatch {
    /// The running or last batch; null if there is none, or if the daemon has restarted since.
    pub batch: Option<VmBatch>,
}

impl VmBatch {
    pub fn has_ended(&self) -> bool {
        self.waiting == 0 && self.active.is_empty()
    }
}

pub const START_VM_BATCH: Endpoint<(), Empty, StartVmBatch, OwnVmBatch> = Endpoint::post(
    "/v1/vm-batch",
    Role::Operator,
    "Migrate, snapshot, back up or tag virtual machines in turn; only an admin may tag",
)
.harmless()
.scoped_with(Scope::Filtered, &["names", "work"]);
pub const VM_BATCH: Endpoint<(), Empty, Empty, OwnVmBatch> =
    Endpoint::get("/v1/vm-batch", "Get the progress and the failures of your batch on this host")
        .scoped(Scope::Filtered);
pub const END_VM_BATCH: Endpoint<(), Empty, Empty, OwnVmBatch> = Endpoint::delete(
    "/v1/vm-batch",
    Role::Operator,
    "Cancel the waiting part of your batch on this host, or forget the batch if it has ended",
)
.harmless()
.scoped(Scope::Filtered);
