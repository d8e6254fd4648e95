//! Pools: groups of disks on which volumes are placed.

use crate::danger::Danger;
use crate::endpoint::{Empty, Endpoint, Role};
use crate::list::{List, ListQuery};
use crate::rebalancing::BalanceState;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A group of disks on which volumes are placed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Pool {
    /// Pool name.
    pub name: String,
    /// ID, which is never reused. A path takes it as `id:ID`. It is absent until the upgrade to version 0.2 is confirmed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<u64>,
    /// Revision for use with `If-Match`. Changes whenever a setting changes that is no secret.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub revision: String,
    /// Number of disks.
    pub disks: u32,
    /// Total size of the disks, in bytes. With failure domains, it is only the part that copies can use.
    pub size: u64,
    /// Free space on the disks, in bytes. With failure domains, it is only the part that copies can use.
    pub free: u64,
    /// Used bytes over all copies, including snapshots, the bin, journals and metadata.
    pub used: u64,
    /// Time when the pool will be full at the last day's rate; null if it is not filling up, or that is unknown.
    pub full_ms: Option<u64>,
    /// Provisioned bytes: the sum of each volume's size times its number of copies. Volumes are thin, so this
    /// may exceed `size`.
    pub provisioned: u64,
    /// Number of volumes.
    pub volumes: u32,
    /// State of the automatic rebalancing.
    pub balance: BalanceState,
    /// Time for which a disk must be short of space before the bin and older scheduled snapshots are deleted; null
    /// if they are never deleted early.
    pub reclaim_after_seconds: Option<u32>,
}

/// A request to create a pool.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CreatePool {
    /// Pool name.
    pub name: String,
}

/// A request to allow or forbid early deletion in a pool.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SetReclaim {
    /// Time for which a disk must be short of space first; null turns early deletion off.
    pub after_seconds: Option<u32>,
}

pub const POOLS: Endpoint<(), ListQuery, Empty, List<Pool>> =
    Endpoint::get("/v1/pools", "List pools, sorted by name");
pub const POOL: Endpoint<String, Empty, Empty, Pool> = Endpoint::get("/v1/pools/{pool}", "Get a pool");
pub const CREATE_POOL: Endpoint<(), Empty, CreatePool, Pool> =
    Endpoint::post("/v1/pools", Role::Admin, "Create a pool without disks").dry_run().harmless();
pub const DELETE_POOL: Endpoint<String, Empty, Empty, Empty> =
    Endpoint::delete("/v1/pools/{pool}", Role::Admin, "Delete a pool that has no disks and no volumes")
        .dry_run()
        .dangerous(&[Danger::disruptive("Pool {pool} is deleted with its settings.")]);
pub const SET_RECLAIM: Endpoint<String, Empty, SetReclaim, Pool> = Endpoint::put(
    "/v1/pools/{pool}/reclaim",
    Role::Admin,
    "Allow or forbid deleting the bin and older scheduled snapshots when a disk is short of space",
)
.harmless();
