//! The commands for pools.

use crate::apply::Outcome;
use crate::format::{Format, Handling};
use crate::{ClusterMap, pools};
use alloc::string::String;
use serde::{Deserialize, Serialize};

/// A change to pools. The order of variants is part of the log format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PoolCommand {
    /// Creates a pool without disks.
    Create { name: String },
    /// Deletes a pool that has no disks and no volumes.
    Delete { name: String },
    /// Pauses or resumes the balancing of a pool. Moves in progress continue.
    PauseBalancing { pool: String, paused: bool },
    /// Sets [`crate::Pool::reclaim_after_seconds`].
    SetReclaim { pool: String, after_seconds: Option<u32> },
}

impl PoolCommand {
    pub(crate) fn handling(&self) -> Handling {
        match self {
            Self::PauseBalancing { .. } | Self::SetReclaim { .. } => Handling::idempotent(Format::FIRST),
            Self::Create { .. } | Self::Delete { .. } => Handling::once(Format::FIRST),
        }
    }

    pub(crate) fn apply(self, map: &mut ClusterMap) -> Outcome {
        match self {
            Self::Create { name } => pools::create_pool(map, name),
            Self::Delete { name } => pools::delete_pool(map, name),
            Self::PauseBalancing { pool, paused } => pools::pause_balancing(map, pool, paused),
            Self::SetReclaim { pool, after_seconds } => pools::set_reclaim(map, pool, after_seconds),
        }
    }
}
