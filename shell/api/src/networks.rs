//! Networks that virtual machines are on.

use crate::backend::Answer;
use crate::client::Client;
use crate::endpoint::{Empty, Endpoint, Role, done};
use crate::error::ApiError;
use crate::list::{List, ListQuery};
use crate::routes::Routes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A network.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Network {
    /// Its name.
    pub name: String,
    /// The bridge that it is on each host.
    pub bridge: String,
    /// The device that Holdfast makes that bridge on. None: the bridge is each host's own.
    pub uplink: Option<String>,
    /// The VLAN on that device.
    pub vlan: Option<u16>,
    /// The nodes whose hosts have the bridge: only they run its machines.
    pub nodes: Vec<u16>,
    /// The others.
    pub missing: Vec<MissingBridge>,
    /// The virtual machines that are on it.
    pub vms: Vec<String>,
    /// When it was added.
    pub created_ms: u64,
}

/// A host that lacks the bridge of a network.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MissingBridge {
    /// Its node.
    pub node: u16,
    /// Why.
    pub reason: String,
}

/// A request for a network: with a bridge or with an uplink.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AddNetwork {
    /// Its name.
    pub name: String,
    /// A bridge that each host has already.
    #[serde(default)]
    pub bridge: Option<String>,
    /// The device of each host that a bridge is made on.
    #[serde(default)]
    pub uplink: Option<String>,
    /// The VLAN on that device.
    #[serde(default)]
    pub vlan: Option<u16>,
}

const NETWORKS: Endpoint<(), ListQuery, Empty, List<Network>> =
    Endpoint::get("/v1/networks", "Every network, by name");
const NETWORK: Endpoint<String, Empty, Empty, Network> =
    Endpoint::get("/v1/networks/{network}", "One network");
const ADD: Endpoint<(), Empty, AddNetwork, Network> =
    Endpoint::post("/v1/networks", Role::Admin, "Add a network").dry_run();
const DELETE: Endpoint<String, Empty, Empty, Empty> = Endpoint::delete(
    "/v1/networks/{network}",
    Role::Admin,
    "Delete a network that no machine is on, and the bridges that were made for it",
)
.dry_run();

/// What a node can be asked about networks.
pub trait Networks {
    /// Every network, by name.
    fn networks(&self, query: ListQuery) -> Answer<'_, List<Network>>;
    /// One network.
    fn network(&self, name: String) -> Answer<'_, Network>;
    /// Adds a network.
    fn add_network(&self, request: AddNetwork) -> Answer<'_, Network>;
    /// Deletes a network that no machine is on, and the bridges that were made for it.
    fn delete_network(&self, name: String) -> Answer<'_, ()>;
}

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(&NETWORKS, |ask| async move { ask.node.networks(ask.query).await })
        .on(&NETWORK, |ask| async move { ask.node.network(ask.path).await })
        .on(&ADD, |ask| async move { ask.node.add_network(ask.body).await })
        .on(&DELETE, |ask| async move { ask.node.delete_network(ask.path).await.map(done) })
}

impl Client {
    /// See [`Networks::networks`]; all pages.
    pub async fn networks(&self) -> Result<Vec<Network>, ApiError> {
        self.all_pages(&NETWORKS).await
    }
    /// See [`Networks::network`].
    pub async fn network(&self, name: &str) -> Result<Network, ApiError> {
        self.ask(&NETWORK, name.into()).await
    }
    /// See [`Networks::add_network`].
    pub async fn add_network(&self, request: &AddNetwork) -> Result<Network, ApiError> {
        self.send(&ADD, (), request).await
    }
    /// See [`Networks::delete_network`].
    pub async fn delete_network(&self, name: &str) -> Result<Empty, ApiError> {
        self.ask(&DELETE, name.into()).await
    }
}
