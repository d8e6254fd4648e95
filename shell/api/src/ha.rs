//! High availability of VMs: whether it is armed, and where VMs could restart after a host failure.

use crate::endpoint::{Empty, Endpoint, Role};
use crate::maintenance::VmRelocation;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The current state of high availability.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HaStatus {
    /// Time until which high availability is disarmed; null if it is armed. While it is disarmed, the virtual
    /// machines of a failed host are not restarted elsewhere.
    pub disarmed_until_ms: Option<u64>,
    /// Time for which a host may be down before its virtual machines restart elsewhere.
    pub takeover_seconds: u64,
    /// Virtual machines that could not be restarted elsewhere if their host failed, grouped by host.
    pub unprotected_vms: Vec<HostLoss>,
    /// True if the control plane has no majority, or would lose it with one more host. No virtual machine
    /// restarts without a majority.
    pub failure_loses_majority: bool,
    /// True while the cluster shuts down, or waits for its hosts. No virtual machine restarts meanwhile.
    #[serde(default)]
    pub is_shut_down: bool,
}

/// The predicted effect of a host failure.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HostLoss {
    /// ID of the host that is assumed to fail.
    pub host: u16,
    /// The host's virtual machines, and where each would restart if the host failed.
    pub vms: Vec<VmRelocation>,
}

/// A request to disarm high availability, or to arm it again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Disarm {
    /// Number of seconds to disarm high availability for. 0 arms it immediately. More than 30 days need an admin.
    pub seconds: u64,
}

/// A request to change the settings of high availability.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ChangeHa {
    /// Time for which a host may be down before its virtual machines restart elsewhere: 10 to 600.
    pub takeover_seconds: u64,
}

pub const CHANGE_HA: Endpoint<(), Empty, ChangeHa, HaStatus> =
    Endpoint::patch("/v1/ha", Role::Admin, "Set the takeover time").harmless();
pub const HA: Endpoint<(), Empty, Empty, HaStatus> =
    Endpoint::get("/v1/ha", "Check whether all virtual machines could restart after a host failure");
pub const WHAT_IF: Endpoint<String, Empty, Empty, HostLoss> = Endpoint::get(
    "/v1/ha/what-if/{host}",
    "Show where a host's virtual machines would restart if it failed now",
);
pub const DISARM: Endpoint<(), Empty, Disarm, HaStatus> =
    Endpoint::put("/v1/ha/disarmed", Role::Operator, "Disarm high availability for a while, or arm it again")
        .dry_run()
        .harmless();
