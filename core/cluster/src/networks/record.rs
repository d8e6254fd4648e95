//! VM networks. A network is a bridge on each host, either pre-existing or created by Holdfast.

use crate::{ClusterMap, HostCapabilities, UnixSeconds};
use alloc::{format, string::String};
use holdfast_settings::{CREATED_BRIDGE_PREFIX, Vlans};
use holdfast_types::HostId;
use serde::{Deserialize, Serialize};

/// Maximum length of a network device name: the kernel's IFNAMSIZ without the terminating NUL.
pub const MAX_DEVICE_BYTES: usize = 15;
pub use holdfast_settings::USER_NETWORK;

/// A network that VMs can attach to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Network {
    /// A number that is never reused. The map assigns it.
    pub id: u64,
    /// The network's name, unique in the cluster.
    pub name: String,
    /// Name of the network's bridge on each host.
    pub bridge: String,
    /// The device on which Holdfast creates the bridge; it has this name on every host. `None` means that each host
    /// provides the bridge itself.
    pub uplink: Option<String>,
    pub vlans: Vlans,
    pub created: UnixSeconds,
    /// The map version of the last change of the settings, or 0 if there was none.
    pub last_change: u64,
}

/// A change of a network. Fields that are `None` stay as they are.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkChange {
    pub device: Option<NetworkDevice>,
    pub vlans: Option<Vlans>,
    /// True if the ports of running guests may move.
    pub may_move_guests: bool,
}

/// The device of each host that carries a network.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NetworkDevice {
    /// A bridge that the host provides.
    Bridge(String),
    /// See [`Network::uplink`].
    Uplink(String),
}

impl Network {
    /// Returns true if both networks carry some VLAN, or the untagged frames, of the same device.
    pub(crate) fn overlaps(&self, other: &Network) -> bool {
        let has_same_device =
            self.bridge == other.bridge || (self.uplink.is_some() && self.uplink == other.uplink);
        let shares_vlan = match &self.vlans {
            Vlans::Untagged => other.vlans == Vlans::Untagged,
            Vlans::Access(id) => other.vlans.contains(*id),
            Vlans::Trunk(set) => set.iter().any(|id| other.vlans.contains(id)),
        };
        has_same_device && shares_vlan
    }
}

impl ClusterMap {
    /// Returns the responsive hosts that have not yet reported on the present settings of a network. Their earlier
    /// report stays in force, so that a change holds up neither placement nor failover.
    pub fn hosts_yet_to_report(&self, network: &Network) -> impl Iterator<Item = HostId> {
        let behind = self.all_capabilities().filter(|(_, host)| !host.has_reported_on(network));
        behind.map(|(id, _)| *id).filter(|id| self.is_responsive(*id))
    }
}

impl HostCapabilities {
    fn has_reported_on(&self, network: &Network) -> bool {
        let knows_it = self.networks.contains(&network.id) || self.network_errors.contains_key(&network.id);
        knows_it && self.last_network_change >= network.last_change
    }

    /// Returns a message that explains why the host lacks this network, or `None` if guests can connect to it.
    pub fn lacks_network(&self, network: &Network) -> Option<String> {
        if self.networks.contains(&network.id) {
            return None;
        }
        Some(
            self.network_errors
                .get(&network.id)
                .cloned()
                .unwrap_or_else(|| format!("bridge {} is not ready yet", network.bridge)),
        )
    }
}

/// Returns the name of a bridge that Holdfast creates. `number` must never be reused.
pub(crate) fn bridge_name(number: u64) -> String {
    format!("{CREATED_BRIDGE_PREFIX}{number:x}")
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
