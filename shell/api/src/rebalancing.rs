//! API types and endpoints for the rebalancing of a pool.

use crate::endpoint::{Empty, Endpoint, Role};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// State of a pool's rebalancing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum BalanceState {
    /// The disks are about equally full.
    #[default]
    Balanced,
    /// Copies are moving from fuller disks to emptier ones, or to the hosts of their VMs.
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
    /// ID of the host that has the disk.
    pub host: u16,
    /// Path of the disk on its host.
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

pub const REBALANCING: Endpoint<String, Empty, Empty, Rebalancing> =
    Endpoint::get("/v1/pools/{pool}/rebalancing", "Show a pool's balance, and which copies would move next");
pub const SET_REBALANCING: Endpoint<String, Empty, SetRebalancing, Rebalancing> = Endpoint::put(
    "/v1/pools/{pool}/rebalancing",
    Role::Operator,
    "Pause or resume the rebalancing of a pool",
)
.dry_run()
.harmless();
