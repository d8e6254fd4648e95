//! Hosts that are to have no virtual machines: what runs on one moves to others, and nothing is started on it.

use crate::backend::Answer;
use crate::client::Client;
use crate::endpoint::{Empty, Endpoint, Role};
use crate::error::ApiError;
use crate::routes::Routes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A node's maintenance: as it is, or as it would be.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Maintenance {
    /// The node.
    pub node: u16,
    /// Since when it is in maintenance.
    pub since_ms: Option<u64>,
    /// The virtual machines that it still has.
    pub vms: Vec<VmRelocation>,
    /// Volumes could not be written if the node stopped now: too few of their other copies are up to date.
    pub is_needed: bool,
}

/// A virtual machine on such a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VmRelocation {
    /// Its name.
    pub vm: String,
    /// The node that it goes to.
    pub to: Option<u16>,
    /// The task that moves it, once that has begun.
    pub task: Option<u64>,
    /// Why it stays.
    pub why: Option<String>,
}

/// A request to put a node into maintenance, or to end that.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Maintain {
    /// It is to be in maintenance.
    pub on: bool,
}

const SHOW: Endpoint<String, Empty, Empty, Maintenance> = Endpoint::get(
    "/v1/nodes/{node}/maintenance",
    "A node's maintenance: the virtual machines that leave it, and where they go",
);
const CHANGE: Endpoint<String, Empty, Maintain, Maintenance> = Endpoint::put(
    "/v1/nodes/{node}/maintenance",
    Role::Operator,
    "Have its virtual machines move to others, and start none on it; or end that",
)
.dry_run();

/// What a node can be asked about maintenance.
pub trait Maintenances {
    /// The maintenance of a node, by number or name.
    fn maintenance(&self, node: String) -> Answer<'_, Maintenance>;
    /// Begins or ends it.
    fn maintain(&self, node: String, request: Maintain) -> Answer<'_, Maintenance>;
}

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(&SHOW, |ask| async move { ask.node.maintenance(ask.path).await })
        .on(&CHANGE, |ask| async move { ask.node.maintain(ask.path, ask.body).await })
}

impl Client {
    /// See [`Maintenances::maintenance`].
    pub async fn maintenance(&self, node: &str) -> Result<Maintenance, ApiError> {
        self.ask(&SHOW, node.into()).await
    }
    /// See [`Maintenances::maintain`].
    pub async fn maintain(&self, node: &str, request: &Maintain) -> Result<Maintenance, ApiError> {
        self.send(&CHANGE, node.into(), request).await
    }
}
