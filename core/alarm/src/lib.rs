//! Problems and alarms. A problem is what is wrong now; an alarm is a problem that lasts, with a number, a history, and whoever was told of it.
//!
//! Three parts, all pure: the [`Watchman`] says which alarms begin and end, by the problems of each moment; the [`Book`] has them, the same on
//! every node; [`due`] says what is to be told of them now. Promise: one incident is one message. It does not: find problems (holdfast-health
//! does), or send anything (shell/node does).
#![no_std]
#![forbid(unsafe_code)]
extern crate alloc;
#[cfg(test)]
extern crate std;

mod code;
mod debouncer;
mod message;
mod problem;
mod registry;

pub use code::{Code, CodeInfo};
pub use debouncer::Debouncer;
pub use message::{COLLECT_SECONDS, Message, MessageKind, due_messages};
pub use problem::{Noun, Problem, Severity, Subject};
pub use registry::{
    Alarm, AlarmChange, AlarmRegistry, DeliveryMethod, EntryNotFound, Mute, NotificationTarget,
};
