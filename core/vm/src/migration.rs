//! QMP arguments and responses for live migration.
//!
//! The source pauses before it sends the last of the memory (`pre-switchover`). At that point all of the
//! guest's disk requests have completed, and the disks are handed over to the target. The target loads the
//! complete state and resumes the guest only on command.
//!
//! QEMU resumes the source by itself if it thinks that the migration has failed. It must never think so while the
//! target can finish, so the source waits for no answer, and sends nothing after the guest's state (docs/design/clients.md#the-source-of-a-migration).
//!
//! Source: qapi/migration.json of QEMU 7.2.

use alloc::{borrow::ToOwned, string::String, vec::Vec};
use serde_json::{Value, json};

/// The role of a process in a migration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MigrationSide {
    Source,
    Target,
}

/// Target for the guest's pause while the last of its memory is sent. If the guest dirties memory too fast to
/// meet it, QEMU progressively throttles the guest's CPUs.
const DOWNTIME_MS: u64 = 100;
const MAX_DOWNTIME_MS: u64 = 2000;
/// Time in minutes after which a migration is aborted if it is still resending modified memory.
pub const CONVERGE_MINUTES: u64 = 7;
/// The largest share of the guest's CPU time that QEMU may take away, in percent.
const MAX_THROTTLE: u64 = 80;
/// Bandwidth limit in bytes per second. It is in effect unlimited, because sharing the network is not QEMU's
/// job.
const BANDWIDTH: u64 = 100 << 30;

/// Returns the arguments of `migrate-set-capabilities`.
pub fn capabilities(end: MigrationSide) -> Value {
    let common = ["events"];
    let own: &[&str] = match end {
        MigrationSide::Source => &["pause-before-switchover", "auto-converge"],
        MigrationSide::Target => &["late-block-activate"],
    };
    let one = |name: &&str| json!({ "capability": name, "state": true });
    // A process may have the return path from version 0.1.
    let no_answer = json!({ "capability": "return-path", "state": false });
    json!({ "capabilities": common.iter().chain(own).map(one).chain([no_answer]).collect::<Vec<_>>() })
}

/// Returns the arguments of `qom-set` that end the stream with the guest's state, instead of a description of the devices.
/// The target can then finish only if the source has written everything.
pub fn without_description() -> Value {
    json!({ "path": "/machine", "property": "suppress-vmdesc", "value": true })
}

/// Returns the arguments of `migrate-set-parameters` for the source. `None` selects a new migration's downtime limit.
pub fn parameters(downtime_ms: Option<u64>) -> Value {
    let downtime_ms = downtime_ms.unwrap_or(DOWNTIME_MS);
    json!({ "max-bandwidth": BANDWIDTH, "downtime-limit": downtime_ms, "max-cpu-throttle": MAX_THROTTLE })
}

/// Returns the longest allowed pause of the guest, `seconds` after all its memory was sent once. The limit doubles every
/// minute. `None` means that the migration must be aborted.
pub fn downtime_limit_ms(seconds: u64) -> Option<u64> {
    let minutes = seconds / 60;
    (minutes < CONVERGE_MINUTES).then(|| (DOWNTIME_MS << minutes).min(MAX_DOWNTIME_MS))
}

/// The progress of a migration's memory transfer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemoryTransfer {
    /// Memory is being copied while the guest runs.
    Copying {
        /// Bytes that are up to date on the target.
        done: u64,
        /// Total memory in bytes. Pages that the guest modifies in the meantime are sent again.
        total: u64,
        /// True once all memory has been sent at least once.
        is_repeating: bool,
    },
    /// The guest is paused, but its TPM is not ready for the switchover.
    AwaitingTpm,
    /// The guest is paused, and has a failed request on a PVSCSI controller. The switchover would make QEMU abort.
    PvscsiRequestFailed,
    /// The guest is paused until the source is told to continue the migration.
    PreSwitchover,
    /// The target has received all memory.
    Done,
    /// The migration failed or was cancelled. The guest continues on the source.
    Failed(String),
}

impl MemoryTransfer {
    /// Parses a response to `query-migrate`.
    pub fn from_response(answer: &Value) -> Self {
        match answer["status"].as_str().unwrap_or_default() {
            "pre-switchover" => Self::PreSwitchover,
            "completed" => Self::Done,
            "failed" | "cancelled" | "cancelling" => {
                let why = answer["error-desc"].as_str().unwrap_or("QEMU aborted the migration");
                Self::Failed(why.to_owned())
            }
            _ => Self::copying(answer),
        }
    }

    fn copying(answer: &Value) -> Self {
        let number = |field: &str| answer["ram"][field].as_u64().unwrap_or(0);
        let total = number("total");
        let is_repeating = number("dirty-sync-count") > 1;
        Self::Copying { done: total.saturating_sub(number("remaining")), total, is_repeating }
    }
}
