//! VM networks. A network is a bridge on each host, either pre-existing or created by Holdfast.

use crate::{HostCapabilities, UnixSeconds};
use alloc::{format, string::String};
use core::fmt;
use holdfast_types::growing;
use serde::{Deserialize, Serialize};

/// Maximum length of a network device name: the kernel's IFNAMSIZ without the terminating NUL.
pub const MAX_DEVICE_BYTES: usize = 15;
/// Valid VLAN IDs (IEEE 802.1Q).
pub const VLANS: core::ops::RangeInclusive<u16> = 1..=4094;
/// Name of QEMU's user-mode network, which shares the host's address and always exists. An interface selects
/// it with an empty network name.
pub const USER_NETWORK: &str = "user";

/// A network that VMs can attach to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Network {
    /// The network's name, unique in the cluster.
    pub name: String,
    /// Name of the network's bridge on each host.
    pub bridge: String,
    /// The uplink on which Holdfast creates the bridge. `None` means that each host provides the bridge
    /// itself.
    #[serde(with = "growing::optional")]
    pub uplink: Option<Uplink>,
    pub created: UnixSeconds,
}

/// The device and VLAN that connect a network's bridges across hosts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Uplink {
    /// Name of the network device, identical on every host.
    pub device: String,
    /// The VLAN ID. `None` means untagged traffic.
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
    /// Start of `lacks` for a host that is quarantined after repeated resets. Stored maps contain this text.
    pub const QUARANTINE_PREFIX: &str = "it was reset";

    /// Returns a message that explains why the host lacks this bridge, or `None` if the bridge exists.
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

/// Returns the name of a bridge that Holdfast creates. `number` must never be reused.
pub(crate) fn bridge_name(number: u64) -> String {
    format!("hfb-{number:x}")
}

/// Returns true if the kernel accepts `name` for a device and `ip` does not mistake it for an option.
pub(crate) fn is_device_name(name: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_graphic() && !matches!(c, '/' | ':' | '%');
    let is_dots = matches!(name, "." | "..");
    (1..=MAX_DEVICE_BYTES).contains(&name.len())
        && !name.starts_with('-')
        && !is_dots
        && name.chars().all(is_allowed)
}
