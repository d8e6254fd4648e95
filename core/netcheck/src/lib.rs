//! Gives network faults a name (docs/design/control-plane.md#network-probes).
//!
//! Each host watches its devices ([`DeviceWatch`]), looks for a second user of its address ([`AddressWatch`]) and pings
//! the other hosts ([`Pinger`]). The leader's [`Judge`] orders rounds of probe frames on the guest networks, collects
//! each host's [`HostReport`], and decides which host is at fault.
//!
//! Silence alone is never a fault, because a dead or overloaded host is silent too. This crate owns no socket (see
//! shell/bridges/src/probes), and leaves partial packet loss to the heartbeats (see holdfast-health).
#![no_std]
#![forbid(unsafe_code)]
extern crate alloc;

mod address;
mod blame;
mod devices;
mod frame;
mod guests;
mod judge;
mod key;
mod ping;
mod report;
mod storage;
#[cfg(test)]
mod tests;
mod text;

pub use address::AddressWatch;
pub use devices::{Device, DeviceKind, DeviceWatch};
pub use frame::{MAX_FRAMES_PER_TAP, Pattern, Prober, probe_mac};
pub use guests::GuestNetwork;
pub use judge::{CellState, Judge, Topology};
pub use key::Key;
pub use ping::Pinger;
pub use report::{DeviceFault, HostReport, Mac, Order, Scope, TapReport};

/// Number of consecutive rounds in which a probe must fail in the same way.
const CONFIRM_ROUNDS: u32 = 5;
