//! Networks of virtual machines: on each host a bridge, which is the host's own or is made by Holdfast.

use crate::{HostCapabilities, UnixSeconds};
use alloc::{format, string::String};
use core::fmt;
use holdfast_types::growing;
use serde::{Deserialize, Serialize};

/// The longest name of a network device, in bytes (IFNAMSIZ of the kernel, without its final zero).
pub const MAX_DEVICE_BYTES: usize = 15;
/// The VLANs that there are (IEEE 802.1Q).
pub const VLANS: core::ops::RangeInclusive<u16> = 1..=4094;
/// The network behind the host's address, which is there always: QEMU's own. An interface names it by no name.
pub const USER_NETWORK: &str = "user";

/// A network of virtual machines.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Network {
    /// Its name, unique in the cluster.
    pub name: String,
    /// The bridge that it is on each host.
    pub bridge: String,
    /// What Holdfast makes that bridge on. None: the bridge is each host's own.
    #[serde(with = "growing::optional")]
    pub uplink: Option<Uplink>,
    /// When it was added.
    pub created: UnixSeconds,
}

/// What leads from the bridges of a network to each other.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Uplink {
    /// The device, of that name on every host.
    pub device: String,
    /// The VLAN on it; None: what has no tag.
    pub vlan: Option<u16>,
}

impl fmt::Display for Uplink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.vlan {
            Some(vlan) => write!(f, "VLAN {vlan} on {}", self.device),
            None => f.write_str(&self.device),
        }
    }
}

impl HostCapabilities {
    /// Why a machine that needs this bridge cannot run there: a sentence about the host. None: it can.
    pub fn lacks_bridge(&self, bridge: &str) -> Option<String> {
        if self.bridges.iter().any(|has| has == bridge) {
            return None;
        }
        Some(
            self.bridge_errors
                .get(bridge)
                .cloned()
                .unwrap_or_else(|| format!("there is no bridge {bridge} yet")),
        )
    }
}

/// The name of a bridge that Holdfast makes. No other one ever had that number.
pub(crate) fn bridge_name(number: u64) -> String {
    format!("hfb-{number:x}")
}

/// Whether a device may have that name: the kernel allows it, and `ip` takes it for no option.
pub(crate) fn is_device_name(name: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_graphic() && !matches!(c, '/' | ':' | '%');
    let is_dots = matches!(name, "." | "..");
    (1..=MAX_DEVICE_BYTES).contains(&name.len())
        && !name.starts_with('-')
        && !is_dots
        && name.chars().all(is_allowed)
}
