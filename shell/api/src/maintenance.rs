//! Maintenance mode: the VMs of a host migrate to other hosts, and no VM is started on it.

use crate::endpoint::{Empty, Endpoint, Role};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The maintenance state of a host. For a dry run, this is a prediction.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Maintenance {
    /// Host ID.
    pub host: u16,
    /// Time when the host entered maintenance; null if it is not in maintenance.
    pub since_ms: Option<u64>,
    /// The virtual machines that are still on the host.
    pub vms: Vec<VmRelocation>,
    /// True if I/O to some volumes would wait while the host is stopped. The next two fields name them. Here and
    /// below, the other hosts in maintenance count as stopped.
    pub stop_blocks_writes: bool,
    /// Volumes with one copy that have data on this host.
    pub single_copy_volumes: Vec<String>,
    /// Volumes with several copies that need this host, because too few of their other copies are in sync.
    pub degraded_volumes: Vec<String>,
    /// True if the control plane would have no majority while the host is stopped.
    pub stop_loses_majority: bool,
    /// Names of the virtual machines that are to return to the host after its maintenance.
    #[serde(default)]
    pub returning: Vec<String>,
    /// Sentences that name the restarts and rollbacks which will find no host, apart from those in `vms`. Others say that
    /// some failure domain must not fail during the maintenance.
    #[serde(default)]
    pub warnings: Vec<String>,
}

/// The planned destination of a virtual machine that has to leave its host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VmRelocation {
    /// Name of the virtual machine.
    pub vm: String,
    /// ID of the destination host, if there is one.
    pub to: Option<u16>,
    /// ID of the migration task, once it has started.
    pub task: Option<u64>,
    /// The reason why the virtual machine cannot be relocated; null if it can.
    pub reason: Option<String>,
    /// Name of a placement rule that the virtual machine would break on its destination.
    pub breaks_rule: Option<String>,
}

/// A request to enter or leave maintenance mode.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SetMaintenance {
    /// True to enter maintenance mode, false to leave it.
    pub on: bool,
    /// True to migrate the virtual machines back that ran on the host before. It requires that `on` is false.
    #[serde(default)]
    pub return_vms: bool,
}

pub const MAINTENANCE: Endpoint<String, Empty, Empty, Maintenance> = Endpoint::get(
    "/v1/hosts/{host}/maintenance",
    "Get a host's maintenance state and the destinations of its virtual machines",
);
pub const MAINTAIN: Endpoint<String, Empty, SetMaintenance, Maintenance> = Endpoint::put(
    "/v1/hosts/{host}/maintenance",
    Role::Operator,
    "Start or end maintenance, which evacuates the host's virtual machines",
)
.dry_run()
.harmless();
