//! API types and endpoints for the rebalancing of a pool.

use crate::backend::Answer;
use crate::client::Client;
use crate::endpoint::{Empty, Endpoint, Role};
use crate::error::ApiError;
use crate::routes::Routes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// State of a pool's rebalancing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum BalanceState {
    /// The disks are about equally full.
    #[default]
    Balanced,
    /// Copies are moving from fuller disks to emptier ones.
    Rebalancing,
    /// Copies will move when all hosts of the pool are up and all repairs have ended.
    Waiting,
    /// The disks are not equally full, but no move would help.
    Uneven,
    /// An operator has paused the rebalancing.
    Paused,
}

/// The balance of a pool, and the next moves that improve it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Rebalancing {
    /// Pool name.
    pub pool: String,
    /// Current state.
    pub state: BalanceState,
    /// Explanation of the state.
    pub reason: String,
    /// The disks that are compared, fullest first. Disks that are out of service or evacuating are left out.
    pub disks: Vec<DiskFill>,
    /// Bytes that would have to move to make all disks equally full. Rebalancing stops earlier.
    pub excess: u64,
    /// The moves in progress, followed by the first moves of the plan. The cluster plans again after each
    /// round, and may then choose other segments.
    pub moves: Vec<CopyMove>,
}

/// The usage of a disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DiskFill {
    /// Disk ID.
    pub id: String,
    /// ID of the node that has the disk.
    pub node: u16,
    /// Path of the disk on its node.
    pub path: String,
    /// Size in bytes.
    pub size: u64,
    /// Used bytes as last reported, including the journal and metadata.
    pub used: u64,
}

/// The move of a segment's copy to an emptier disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CopyMove {
    /// Volume name.
    pub volume: String,
    /// Index of the segment in its volume.
    pub segment: u32,
    /// The disk that the copy leaves.
    pub from: DiskFill,
    /// The disk that receives the copy.
    pub to: DiskFill,
    /// Maximum number of bytes to copy. Only written data is copied.
    pub max_bytes: u64,
    /// True if the move has started.
    pub running: bool,
}

/// A request to pause or resume the rebalancing of a pool.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SetRebalancing {
    /// True to start no further moves, false to resume. Rebuilds and evacuations are not affected.
    pub paused: bool,
}

const SHOW: Endpoint<String, Empty, Empty, Rebalancing> =
    Endpoint::get("/v1/pools/{pool}/rebalancing", "Show a pool's balance, and which copies would move next");
const SET: Endpoint<String, Empty, SetRebalancing, Rebalancing> = Endpoint::put(
    "/v1/pools/{pool}/rebalancing",
    Role::Operator,
    "Pause or resume the rebalancing of a pool",
)
.dry_run();

/// Operations on the rebalancing of pools.
pub trait Rebalancings {
    /// Returns the pool's balance and plan. A paused pool has a plan too.
    fn rebalancing(&self, pool: String) -> Answer<'_, Rebalancing>;
    /// Pauses or resumes the rebalancing.
    fn set_rebalancing(&self, pool: String, request: SetRebalancing) -> Answer<'_, Rebalancing>;
}

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(&SHOW, |ask| async move { ask.node.rebalancing(ask.path).await })
        .on(&SET, |ask| async move { ask.node.set_rebalancing(ask.path, ask.body).await })
}

impl Client {
    /// See [`Rebalancings::rebalancing`].
    pub async fn rebalancing(&self, pool: &str) -> Result<Rebalancing, ApiError> {
        self.ask(&SHOW, pool.into()).await
    }
    /// See [`Rebalancings::set_rebalancing`].
    pub async fn set_rebalancing(&self, pool: &str, paused: bool) -> Result<Rebalancing, ApiError> {
        self.send(&SET, pool.into(), &SetRebalancing { paused }).await
    }
}
