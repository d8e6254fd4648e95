//! Problems and alarms. A problem is something that is currently wrong. An alarm is a lasting problem, with
//! an ID, a history and a notification state.
//!
//! The crate has four parts, all free of side effects:
//!
//! - [`Debouncer`] decides from the current problems which alarms begin and end.
//! - [`AlarmRegistry`] stores the alarms, identically on every host.
//! - [`due_messages`] returns the notifications to send, with one message per incident.
//! - [`Outbox`] keeps the messages that a target has yet to take.
//!
//! This crate does not detect problems (see holdfast-health) or send messages (see shell/observe).
#![no_std]
#![forbid(unsafe_code)]
extern crate alloc;
#[cfg(test)]
extern crate std;

mod approval;
mod causes;
mod code;
mod code_name;
mod debouncer;
mod flapping;
mod guard;
mod mailbox;
mod message;
mod names;
mod outbox;
mod partition;
mod problem;
mod registry;
mod table;

pub use approval::{
    Approval, ApprovedCommand, Login, MAX_APPROVAL_SECONDS, MAX_APPROVAL_TEXT_BYTES, MAX_APPROVALS,
};
pub use causes::Causes;
pub use code::{CodeInfo, Health};
pub use code_name::UnknownCode;
pub use debouncer::Debouncer;
pub use guard::{GuardFinding, GuardSummary, MAX_GUARD_FINDINGS, MAX_UNLISTED_FINDINGS, WitnessReport};
pub use mailbox::{InvalidMailbox, Mailbox, parse_recipients};
pub use message::{COLLECT_SECONDS, Message, MessageKind, due_messages};
pub use names::host_label;
pub use outbox::{Delivery, Outbox, RefusedRecipient, Waiting};
pub use partition::PartitionAlarms;
pub use problem::{ObjectType, Problem, Severity, Subject};
pub use registry::{
    Alarm, AlarmChange, AlarmRegistry, DeliveryMethod, EntryNotFound, MAX_ENTRIES, Mute, NotificationTarget,
};
pub use table::Code;
