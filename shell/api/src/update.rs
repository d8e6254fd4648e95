//! The update of the hosts' packages. No request names a package, a source or a program.

use crate::danger::Danger;
use crate::endpoint::{Empty, Endpoint, Role};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A request to update the hosts, one after the other.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct UpdateCluster {
    /// Names or IDs of the hosts, in their order. Empty for all hosts that are not in maintenance.
    pub hosts: Vec<String>,
    pub reboot: UpdateReboot,
    /// Time that a host gets for its reboot: 60 to 14400. Default: $reboot_time.
    pub boot_timeout_seconds: Option<u64>,
    /// True to reboot a host even if that interrupts virtual machines, volumes, clients or the control plane.
    pub allow_downtime: bool,
}

/// The choice of the hosts that reboot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum UpdateReboot {
    #[default]
    IfNeeded,
    Always,
    Never,
}

/// A request to go on with an update that has stopped.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ResumeUpdate {
    /// True to leave out the host at which the update has stopped.
    pub skip_host: bool,
}

/// The state of an update, or of one host in it. Only a host can be `pending` or `skipped`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum UpdateState {
    Pending,
    Running,
    Stopped,
    Cancelled,
    Skipped,
    Done,
}

/// The progress of the last update, or the plan of a dry run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UpdateStatus {
    /// A number that rises with each update. It is 0 before the first one.
    pub number: u64,
    /// A number that rises with each step. An answer with a lower one is out of date.
    pub sequence: u64,
    pub state: UpdateState,
    pub started_ms: u64,
    /// The reason why the update waits, or has stopped. After its end, the step that is left to the operator.
    pub reason: Option<String>,
    /// The hosts, in their order.
    pub hosts: Vec<HostUpdate>,
}

/// A host's part of an update.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HostUpdate {
    pub name: String,
    pub state: UpdateState,
    /// The host's step or result, as words that follow its name.
    pub summary: String,
    /// Number of packages that were installed.
    pub installed: u32,
    /// Number of updates that apt holds back.
    pub kept_back: u32,
    pub rebooted: bool,
    pub needs_reboot: bool,
    /// The interruptions that a reboot would cause. Only a dry run lists them.
    pub downtime: Vec<String>,
}

/// The progress of an upgrade to the responding host's version of Holdfast.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UpgradeStatus {
    pub state: UpgradeState,
    /// The format that the cluster uses.
    pub format: u8,
    /// The format that a confirmation gives it.
    pub newest_format: u8,
    /// The abilities that wait for the confirmation.
    pub missing_abilities: Vec<String>,
    /// Names of the hosts that run an earlier version.
    pub earlier_hosts: Vec<String>,
    /// Names of the hosts whose version is unknown, because they send no heartbeats.
    pub silent_hosts: Vec<String>,
    /// Names of the lost hosts. The confirmation does not wait for them, and they cannot return with an earlier version.
    pub lost_hosts: Vec<String>,
}

/// The state of an upgrade. It is `waiting` for hosts, `ready` for its confirmation, or `confirmed`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum UpgradeState {
    Waiting,
    Ready,
    Confirmed,
}

pub const UPGRADE: Endpoint<(), Empty, Empty, UpgradeStatus> =
    Endpoint::get("/v1/cluster/upgrade", "Show whether an upgrade of Holdfast waits for its confirmation");
pub const CONFIRM_UPGRADE: Endpoint<(), Empty, Empty, UpgradeStatus> = Endpoint::post(
    "/v1/cluster/upgrade/confirm",
    Role::Admin,
    "Confirm an upgrade of Holdfast, and begin to use its formats",
)
.dry_run()
.dangerous(&[Danger::irreversible("No host can go back to the earlier version of Holdfast.")]);

pub const UPDATE: Endpoint<(), Empty, Empty, UpdateStatus> =
    Endpoint::get("/v1/cluster/update", "Show the progress of the last update of the hosts");
pub const UPDATE_CLUSTER: Endpoint<(), Empty, UpdateCluster, UpdateStatus> = Endpoint::put(
    "/v1/cluster/update",
    Role::Admin,
    "Install the updates of each host, one host after the other",
)
.dry_run()
.dangerous(&[
    Danger::disruptive("Each host installs all updates from its apt sources, and may reboot."),
    Danger::disruptive("Guests that cannot migrate shut down with their host, and I/O may wait for it.")
        .when("allow_downtime"),
]);
pub const RESUME_UPDATE: Endpoint<(), Empty, ResumeUpdate, UpdateStatus> =
    Endpoint::patch("/v1/cluster/update", Role::Admin, "Go on with an update that has stopped").harmless();
pub const CANCEL_UPDATE: Endpoint<(), Empty, Empty, UpdateStatus> =
    Endpoint::delete("/v1/cluster/update", Role::Admin, "Cancel the update").harmless();
