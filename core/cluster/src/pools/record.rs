//! The record of a pool.

use crate::ClusterMap;
use alloc::string::String;
use serde::{Deserialize, Serialize};

pub use holdfast_settings::DEFAULT_POOL;

/// A group of disks on which volumes are placed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pool {
    pub name: String,
    /// Time for which a disk must be short of space before recovery points are deleted. `None` means never.
    pub reclaim_after_seconds: Option<u32>,
    /// True if an operator has paused balancing.
    pub is_balancing_paused: bool,
}

impl Pool {
    pub(crate) fn new(name: String) -> Self {
        Self { name, reclaim_after_seconds: None, is_balancing_paused: false }
    }
}

impl ClusterMap {
    pub fn is_balancing_paused(&self, pool: &str) -> bool {
        self.pools.get(pool).is_some_and(|pool| pool.is_balancing_paused)
    }
}
