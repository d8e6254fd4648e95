//! Nodes: the hosts of the cluster.

use crate::backend::Answer;
use crate::client::Client;
use crate::disks::Disk;
use crate::endpoint::{Empty, Endpoint, Role, done};
use crate::error::ApiError;
use crate::list::{List, ListQuery};
use crate::routes::Routes;
use crate::volumes::Session;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;

/// State of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum NodeState {
    /// Answers.
    #[default]
    Up,
    /// Does not.
    Down,
    /// Hands over what it owns, to stop then.
    Stopping,
    /// It was stopped, as it was asked to be.
    Stopped,
}

/// A node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Node {
    /// Its number.
    pub id: u16,
    /// Its name.
    pub name: String,
    /// Its address.
    pub address: String,
    /// Its state.
    pub state: NodeState,
    /// Whether it leads the control plane.
    pub leader: bool,
    /// The run of its daemon.
    pub incarnation: u64,
    /// How many disks it carries.
    pub disks: u32,
    /// How many segments it owns.
    pub owned_segments: u64,
    /// How many segments' copies it holds.
    pub copies: u64,
    /// It is to have no virtual machines.
    #[serde(default)]
    pub maintenance: bool,
}

/// A node with its disks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NodeDetail {
    /// The node.
    #[serde(flatten)]
    pub node: Node,
    /// Where its API listens.
    pub api: Option<SocketAddr>,
    /// Where it serves iSCSI.
    pub iscsi: Option<SocketAddr>,
    /// Where it serves NBD.
    pub nbd: Option<SocketAddr>,
    /// Its disks.
    pub attached: Vec<Disk>,
    /// Initiators that are logged in there.
    pub sessions: Vec<Session>,
}

/// The order to give a node or disk up.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Lose {
    /// Also where acknowledged writes may be there only.
    #[serde(default)]
    pub accept_loss: bool,
}

const NODES: Endpoint<(), ListQuery, Empty, List<Node>> = Endpoint::get("/v1/nodes", "Every node, by number");
const NODE: Endpoint<String, Empty, Empty, NodeDetail> =
    Endpoint::get("/v1/nodes/{node}", "One node, by number or name, with its disks and sessions");
const STOP: Endpoint<String, Empty, Empty, Empty> =
    Endpoint::post("/v1/nodes/{node}/stop", Role::Admin, "Hand over what a node owns, then stop its daemon");
const LOSE: Endpoint<String, Empty, Lose, Empty> = Endpoint::post(
    "/v1/nodes/{node}/lost",
    Role::Admin,
    "Say of a node that does not answer that it is gone for good with its disks",
)
.dry_run();
const REMOVE: Endpoint<String, Empty, Empty, Empty> = Endpoint::delete(
    "/v1/nodes/{node}",
    Role::Admin,
    "Remove a node for good that does not answer and carries no copies",
);

/// What a node can be asked about nodes.
pub trait Nodes {
    /// Every node.
    fn nodes(&self, query: ListQuery) -> Answer<'_, List<Node>>;
    /// One node, by number or name.
    fn node(&self, node: String) -> Answer<'_, NodeDetail>;
    /// Hands over what a node owns, then stops its daemon. By number or name.
    fn stop_node(&self, node: String) -> Answer<'_, ()>;
    /// Says of a node that does not answer that it is gone for good with its disks. By number or name.
    fn lose_node(&self, node: String, request: Lose) -> Answer<'_, ()>;
    /// Removes a node for good that does not answer and carries no copies, with its disks and its vote in the control
    /// plane. By number or name.
    fn remove_node(&self, node: String) -> Answer<'_, ()>;
}

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(&NODES, |ask| async move { ask.node.nodes(ask.query).await })
        .on(&NODE, |ask| async move { ask.node.node(ask.path).await })
        .on(&STOP, |ask| async move { ask.node.stop_node(ask.path).await.map(done) })
        .on(&LOSE, |ask| async move { ask.node.lose_node(ask.path, ask.body).await.map(done) })
        .on(&REMOVE, |ask| async move { ask.node.remove_node(ask.path).await.map(done) })
}

impl Client {
    /// See [`Nodes::nodes`]; all pages.
    pub async fn nodes(&self) -> Result<Vec<Node>, ApiError> {
        self.all_pages(&NODES).await
    }
    /// See [`Nodes::node`].
    pub async fn node(&self, node: &str) -> Result<NodeDetail, ApiError> {
        self.ask(&NODE, node.into()).await
    }
    /// See [`Nodes::stop_node`].
    pub async fn stop_node(&self, node: &str) -> Result<Empty, ApiError> {
        self.ask(&STOP, node.into()).await
    }
    /// See [`Nodes::lose_node`].
    pub async fn lose_node(&self, node: &str, accept_loss: bool) -> Result<Empty, ApiError> {
        self.send(&LOSE, node.into(), &Lose { accept_loss }).await
    }
    /// See [`Nodes::remove_node`].
    pub async fn remove_node(&self, node: &str) -> Result<Empty, ApiError> {
        self.ask(&REMOVE, node.into()).await
    }
}
