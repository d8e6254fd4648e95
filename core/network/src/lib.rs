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
