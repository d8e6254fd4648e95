//! The events that the API's server logs for all endpoints alike (docs/design/security.md#audit-trail).
//!
//! They hold no query, body or error message, because each of these can quote a secret.

use crate::Object;
use crate::entry::{Entry, info, warning};
use alloc::{format, string::String};
use holdfast_types::Size;

/// A request and its end.
#[derive(Clone, Debug)]
pub struct RequestEvent {
    /// The method and the path.
    pub request: String,
    /// The VM or volume that the path names.
    pub of: Option<Object>,
    pub outcome: Outcome,
}

/// The end of a request. `code` is the code of the API's error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    Changed,
    /// The response held logs, or data of a guest.
    Read,
    Failed {
        code: String,
    },
    /// The change may have been made.
    Unknown,
    /// The caller lacked a valid credential or the role, or had too many open requests.
    Refused {
        code: String,
    },
}

impl RequestEvent {
    pub(crate) fn describe(self) -> Entry {
        let Self { request, of, outcome } = self;
        let entry = match outcome {
            Outcome::Changed => info("request-succeeded", format!("the request {request} was carried out")),
            Outcome::Read => info("data-read", format!("the request {request} was answered")),
            Outcome::Failed { code } => {
                info("request-failed", format!("the request {request} was not completed ({code})"))
            }
            Outcome::Unknown => {
                info("outcome-unknown", format!("the request {request} may or may not have been carried out"))
            }
            Outcome::Refused { code } => {
                warning("request-refused", format!("the request {request} was refused ({code})"))
            }
        };
        entry.of(of)
    }
}

/// The far end of a WebSocket.
#[derive(Clone, Debug)]
pub enum Channel {
    Screen { vm: String },
    SerialConsole { vm: String },
    BackupDisks { backup: String, target: String },
    BackupFiles { backup: String, target: String },
}

/// The start or the end of a connection to a guest or to its data.
#[derive(Clone, Debug)]
pub enum ChannelEvent {
    Opened(Channel),
    Closed { channel: Channel, seconds: u64, bytes_read: u64 },
}

impl ChannelEvent {
    pub(crate) fn describe(self) -> Entry {
        let (Self::Opened(channel) | Self::Closed { channel, .. }) = &self;
        let ([opened, closed], what, vm) = match channel {
            Channel::Screen { vm } => {
                (["screen-opened", "screen-closed"], format!("the screen of virtual machine {vm}"), Some(vm))
            }
            Channel::SerialConsole { vm } => (
                ["serial-console-opened", "serial-console-closed"],
                format!("the serial console of virtual machine {vm}"),
                Some(vm),
            ),
            Channel::BackupDisks { backup, target } => (
                ["backup-opened", "backup-closed"],
                format!("a connection to the disks of backup {backup:.8} in target {target}"),
                None,
            ),
            Channel::BackupFiles { backup, target } => (
                ["backup-opened", "backup-closed"],
                format!("a connection to the files of backup {backup:.8} in target {target}"),
                None,
            ),
        };

        let entry = match self {
            Self::Opened(_) => info(opened, format!("{what} was opened")),
            Self::Closed { seconds, bytes_read, .. } => {
                info(closed, format!("{what} was closed after {seconds} s; {} were read", Size(bytes_read)))
            }
        };
        entry.of(vm.cloned().map(Object::Vm))
    }
}
