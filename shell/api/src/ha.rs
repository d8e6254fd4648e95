//! High availability of virtual machines: whether it is armed, and what it could do if a host died.

use crate::backend::Answer;
use crate::client::Client;
use crate::endpoint::{Empty, Endpoint, Role};
use crate::error::ApiError;
use crate::maintenance::VmRelocation;
use crate::routes::Routes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What high availability could do now.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HaStatus {
    /// Until then the machines of a host that dies are started nowhere else.
    pub disarmed_until_ms: Option<u64>,
    /// The virtual machines that would find no place, by the host whose death that would be.
    pub without_a_place: Vec<HostLoss>,
}

/// What the death of a host would mean.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HostLoss {
    /// The node.
    pub node: u16,
    /// Its virtual machines, and where they would start.
    pub vms: Vec<VmRelocation>,
}

/// A request to disarm high availability, or to arm it again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Disarm {
    /// For so long; 0: it is armed from now on.
    pub seconds: u64,
}

const SHOW: Endpoint<(), Empty, Empty, HaStatus> =
    Endpoint::get("/v1/ha", "Whether all machines would find a place if a host died");
const WHAT_IF: Endpoint<String, Empty, Empty, HostLoss> =
    Endpoint::get("/v1/ha/what-if/{node}", "What would become of the machines of a node if it died now");
const DISARM: Endpoint<(), Empty, Disarm, HaStatus> =
    Endpoint::put("/v1/ha/disarmed", Role::Operator, "Disarm it for a while, or arm it").dry_run();

/// What a node can be asked about high availability.
pub trait HighAvailability {
    /// Whether all machines would find a place if a host died.
    fn ha(&self) -> Answer<'_, HaStatus>;
    /// What would become of the machines of a node, by number or name, if it died now.
    fn what_if(&self, node: String) -> Answer<'_, HostLoss>;
    /// Disarms it for a while, or arms it.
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
