//! Asynchronous QEMU events. Events that Holdfast uses are parsed; all others are passed on unchanged.
//!
//! Source: qapi/run-state.json, qapi/block-core.json and qapi/migration.json of QEMU 7.2.

use alloc::{borrow::ToOwned, string::String};
use serde_json::Value;

/// An asynchronous event from QEMU's monitor.
#[derive(Clone, Debug, PartialEq)]
pub enum Event {
    /// The VM was powered off.
    Shutdown {
        /// True if the guest initiated the shutdown.
        guest: bool,
        /// QEMU's shutdown cause, such as `host-qmp-quit`.
        reason: String,
    },
    /// The guest's CPUs were paused.
    Stop,
    /// The guest's CPUs were resumed.
    Resume,
    /// The VM was reset.
    Reset {
        /// True if the guest initiated the reset.
        guest: bool,
    },
    /// The guest was asked to shut down.
    PowerDown,
    GuestPanicked,
    /// A disk request failed.
    BlockIoError {
        /// The disk's block node name.
        node: String,
        /// The error message.
        reason: String,
        /// True if the guest is paused until the request is retried.
        stops: bool,
    },
    /// The status of a migration changed.
    Migration {
        /// QEMU's migration status, such as `completed`.
        status: String,
    },
    /// Any other event.
    Other {
        name: String,
        data: Value,
    },
}

impl Event {
    /// Parses an event. Missing fields default to empty or false.
    pub(crate) fn new(name: &str, data: Value) -> Self {
        let text = |field: &str| data[field].as_str().unwrap_or_default().to_owned();
        let flag = |field: &str| data[field].as_bool().unwrap_or_default();
        match name {
            "SHUTDOWN" => Self::Shutdown { guest: flag("guest"), reason: text("reason") },
            "STOP" => Self::Stop,
            "RESUME" => Self::Resume,
            "RESET" => Self::Reset { guest: flag("guest") },
            "POWERDOWN" => Self::PowerDown,
            "GUEST_PANICKED" => Self::GuestPanicked,
            "BLOCK_IO_ERROR" => Self::BlockIoError {
                node: text("node-name"),
                reason: text("reason"),
                stops: data["action"] == "stop",
            },
            "MIGRATION" => Self::Migration { status: text("status") },
            _ => Self::Other { name: name.to_owned(), data },
        }
    }
}
