//! iSCSI target sessions (RFC 7143), with one connection per session and error recovery level 0. A session
//! turns received bytes into bytes to send and block requests. Each volume is logical unit 0 of its own
//! target.
//!
//! A [`Session`] has no clock or socket and never blocks. While a command waits for its volume, other PDUs
//! are still handled. Memory use is bounded (see [`session::MAX_HELD_BYTES`]), and no input causes a panic.
#![no_std]
#![forbid(unsafe_code)]
extern crate alloc;

mod chap;
mod command;
mod data_in;
mod data_out;
mod framer;
mod full_feature;
mod login;
mod nop;
mod params;
mod pdu;
mod reservations;
mod sequence;
pub mod session;
mod task_management;
mod text;

use alloc::string::String;
use holdfast_types::{Exports, VolumeId};
pub use session::{Session, SessionConfig};

/// The prefix of every target name. The volume name follows it.
pub const IQN_PREFIX: &str = "iqn.2026-11.io.holdfast:";
//= RFC 7143 4.2.7.1
/// Looks up a target and returns its canonical name and its volume. The match ignores case: RFC 3722 folds
/// names to lower case, and Holdfast's names are lower case.
fn find_target(name: &str, exports: &Exports) -> Option<(String, VolumeId)> {
    let name = name.to_ascii_lowercase();
    let volume = exports.named(name.strip_prefix(IQN_PREFIX)?)?.volume;
    Some((name, volume))
}
/// The tag of the only portal group. All gateways belong to it, so they form one SCSI target port.
pub(crate) const PORTAL_GROUP: u16 = 1;

#[cfg(test)]
mod tests;
