//! What QEMU is told, and what it says, when a guest's memory goes from one process to another.
//!
//! The source stops before the last of it (`pre-switchover`): the guest stands still and its disks have done all that it asked of
//! them. There the disks change hands. The target has loaded everything before its guest goes on, and goes on only when told.
//!
//! Source: qapi/migration.json of QEMU 7.2.

use alloc::{borrow::ToOwned, string::String, vec::Vec};
use serde_json::{Value, json};

/// The end of a move that a process is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MigrationSide {
    /// It has the guest.
    Source,
    /// It gets the guest.
    Target,
}

/// How long a guest should stand still for the last of its memory, in ms. What it writes faster than the network takes it keeps it
/// from coming down to that; its processors are slowed down then, more and more.
const DOWNTIME_MS: u64 = 100;
/// Bytes a second: more than any network has, for it is not QEMU that has to share it.
const BANDWIDTH: u64 = 100 << 30;

/// The arguments of `migrate-set-capabilities`.
pub fn capabilities(end: MigrationSide) -> Value {
    let common = ["events", "return-path"];
    let own: &[&str] = match end {
        MigrationSide::Source => &["pause-before-switchover", "auto-converge"],
        MigrationSide::Target => &["late-block-activate"],
    };
    let one = |name: &&str| json!({ "capability": name, "state": true });
    json!({ "capabilities": common.iter().chain(own).map(one).collect::<Vec<_>>() })
}

/// The arguments of `migrate-set-parameters` for the source.
pub fn parameters() -> Value {
    json!({ "max-bandwidth": BANDWIDTH, "downtime-limit": DOWNTIME_MS })
}

/// How far the memory is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemoryTransfer {
    /// It goes over while the guest runs.
    Copying {
        /// Bytes that are there.
        done: u64,
        /// Of so many. What the guest writes meanwhile goes again.
        total: u64,
    },
    /// The guest stands still until the source is told to go on.
    PreSwitchover,
    /// The target has all of it.
    Done,
    /// It came to nothing: the guest goes on where it is.
    Failed(String),
}

impl MemoryTransfer {
    /// The state in an answer to `query-migrate`.
    pub fn from_response(answer: &Value) -> Self {
        let number = |field: &str| answer["ram"][field].as_u64().unwrap_or(0);
        match answer["status"].as_str().unwrap_or_default() {
            "pre-switchover" => Self::PreSwitchover,
            "completed" => Self::Done,
            "failed" | "cancelled" | "cancelling" => {
                let why = answer["error-desc"].as_str().unwrap_or("QEMU gave it up");
                Self::Failed(why.to_owned())
            }
            _ => {
                let total = number("total");
                Self::Copying { done: total.saturating_sub(number("remaining")), total }
            }
        }
    }
}
