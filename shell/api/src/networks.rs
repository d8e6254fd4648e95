//! Networks for VMs.

use crate::backend::Answer;
use crate::client::Client;
use crate::endpoint::{Empty, Endpoint, Role, done};
use crate::error::ApiError;
use crate::list::{List, ListQuery};
use crate::routes::Routes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A network for virtual machines.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Network {
    /// Network name.
    pub name: String,
    /// Name of the network's bridge on each host.
    pub bridge: String,
    /// The host network device, such as `eth1`, on which Holdfast creates the bridge; null if the network
    /// uses an existing bridge.
    pub uplink: Option<String>,
    /// The VLAN of the network. The hosts tag the guests' frames.
    pub vlan: Option<u16>,
    /// The VLANs of a trunk, such as `10,20-29`. The guests tag their frames themselves.
    pub trunk: Option<String>,
    /// Nodes that have the bridge. Only these nodes can run the network's virtual machines.
    pub nodes: Vec<u16>,
    /// Nodes that lack the bridge.
    pub missing: Vec<MissingBridge>,
    /// The virtual machines attached to the network.
    pub vms: Vec<String>,
    /// Time when the network was added.
    pub created_ms: u64,
}

impl Network {
    /// Describes the bridge or uplink, and the VLANs.
    pub fn device(&self) -> String {
        let device = self.uplink.clone().unwrap_or_else(|| format!("bridge {}", self.bridge));
        match (self.vlan, &self.trunk) {
            (Some(vlan), _) => format!("VLAN {vlan} on {device}"),
            (None, Some(trunk)) => format!("trunk {trunk} on {device}"),
            (None, None) => device,
        }
    }
}

/// A host that lacks the bridge of a network.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MissingBridge {
    /// Node ID.
    pub node: u16,
    /// The reason why the bridge is missing.
    pub reason: String,
}

/// A request to add a network. Specify either `bridge` or `uplink`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AddNetwork {
    /// Network name.
    pub name: String,
    /// A Linux bridge or Open vSwitch bridge that already exists on each host.
    #[serde(default)]
    pub bridge: Option<String>,
    /// The network device, such as `eth1`, on which Holdfast creates a bridge on each host.
    #[serde(default)]
    pub uplink: Option<String>,
    /// The VLAN of the network. The hosts tag the guests' frames.
    #[serde(default)]
    pub vlan: Option<u16>,
    /// The VLANs of a trunk, such as `10,20-29`. The guests tag their frames themselves.
    #[serde(default)]
    pub trunk: Option<String>,
}

const NETWORKS: Endpoint<(), ListQuery, Empty, List<Network>> =
    Endpoint::get("/v1/networks", "List networks, sorted by name");
const NETWORK: Endpoint<String, Empty, Empty, Network> =
    Endpoint::get("/v1/networks/{network}", "Get a network");
const ADD: Endpoint<(), Empty, AddNetwork, Network> =
    Endpoint::post("/v1/networks", Role::Admin, "Add a network").dry_run();
const DELETE: Endpoint<String, Empty, Empty, Empty> = Endpoint::delete(
    "/v1/networks/{network}",
    Role::Admin,
    "Delete an unused network and the bridges created for it",
)
.dry_run();

/// Operations on networks.
pub trait Networks {
    /// Lists networks, sorted by name.
    fn networks(&self, query: ListQuery) -> Answer<'_, List<Network>>;
    fn network(&self, name: String) -> Answer<'_, Network>;
    fn add_network(&self, request: AddNetwork) -> Answer<'_, Network>;
    /// Deletes a network that no VM uses, and the bridges created for it.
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
    /// Fetches all pages of [`Networks::networks`].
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
