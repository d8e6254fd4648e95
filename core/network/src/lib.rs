//! The words of guest networks, which the cluster map, the API and the hosts share: VLANs, ports and their settings.
#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;

mod port;
mod rate;
mod vlans;

pub use port::{Allowance, CREATED_BRIDGE_PREFIX, Port, PortSettings, mac_text};
pub use rate::{Rate, RateError};
pub use vlans::{VLAN_IDS, VlanSet, VlanSetError, Vlans};

/// Name of QEMU's user-mode network, which shares the host's address and always exists. An interface selects
/// it with an empty network name.
pub const USER_NETWORK: &str = "user";
