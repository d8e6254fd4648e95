//! High availability of VMs: whether it is armed, and where VMs could restart after a host failure.

use crate::backend::Answer;
use crate::client::Client;
use crate::endpoint::{Empty, Endpoint, Role};
use crate::error::ApiError;
use crate::maintenance::VmRelocation;
use crate::routes::Routes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The current state of high availability.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HaStatus {
    /// Time until which high availability is disarmed; null if it is armed. While it is disarmed, the virtual
    /// machines of a failed host are not restarted elsewhere.
    pub disarmed_until_ms: Option<u64>,
    /// Virtual machines that could not be restarted elsewhere if their host failed, grouped by host.
    pub unprotected_vms: Vec<HostLoss>,
    /// True if the control plane has no majority, or would lose it with one more node. No virtual machine
    /// restarts without a majority.
    pub failure_loses_majority: bool,
}

/// The predicted effect of a host failure.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HostLoss {
    /// ID of the node that is assumed to fail.
    pub node: u16,
    /// The node's virtual machines, and where each would restart if the node failed.
    pub vms: Vec<VmRelocation>,
}

/// A request to disarm high availability, or to arm it again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Disarm {
    /// Number of seconds to disarm high availability for. 0 arms it immediately.
    pub seconds: u64,
}

const SHOW: Endpoint<(), Empty, Empty, HaStatus> =
    Endpoint::get("/v1/ha", "Check whether all virtual machines could restart after a host failure");
const WHAT_IF: Endpoint<String, Empty, Empty, HostLoss> = Endpoint::get(
    "/v1/ha/what-if/{node}",
    "Show where a node's virtual machines would restart if it failed now",
);
const DISARM: Endpoint<(), Empty, Disarm, HaStatus> =
    Endpoint::put("/v1/ha/disarmed", Role::Operator, "Disarm high availability for a while, or arm it again")
        .dry_run();

/// Operations on high availability.
pub trait HighAvailability {
    /// Reports whether all VMs could be restarted after the failure of any one host.
    fn ha(&self) -> Answer<'_, HaStatus>;
    /// Predicts what would happen to the VMs of a node if it failed. `node` is an ID or a name.
    fn what_if(&self, node: String) -> Answer<'_, HostLoss>;
    /// Disarms high availability temporarily, or arms it again.
    fn disarm(&self, request: Disarm) -> Answer<'_, HaStatus>;
}

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(&SHOW, |ask| async move { ask.node.ha().await })
        .on(&WHAT_IF, |ask| async move { ask.node.what_if(ask.path).await })
        .on(&DISARM, |ask| async move { ask.node.disarm(ask.body).await })
}

impl Client {
    /// See [`HighAvailability::ha`].
    pub async fn ha(&self) -> Result<HaStatus, ApiError> {
        self.ask(&SHOW, ()).await
    }
    /// See [`HighAvailability::what_if`].
    pub async fn what_if(&self, node: &str) -> Result<HostLoss, ApiError> {
        self.ask(&WHAT_IF, node.into()).await
    }
    /// See [`HighAvailability::disarm`].
    pub async fn disarm(&self, request: &Disarm) -> Result<HaStatus, ApiError> {
        self.send(&DISARM, (), request).await
    }
}
