//! The record of a pool.

use alloc::string::String;
use serde::{Deserialize, Serialize};

/// A group of disks on which volumes are placed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pool {
    pub name: String,
    /// Time for which a disk must be short of space before recovery points are deleted. `None` means never.
    pub reclaim_after_seconds: Option<u32>,
}
