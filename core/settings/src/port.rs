//! A port connects one network interface to a bridge, and limits what the interface may send.

use crate::{Rate, Vlans};
use alloc::{collections::BTreeSet, format, string::String};
use serde::{Deserialize, Serialize};

/// Start of the name of each bridge that Holdfast creates.
pub const CREATED_BRIDGE_PREFIX: &str = "hfb-";

/// A tap device on a bridge of the host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Port {
    /// Name of the tap: at most 14 letters, digits and hyphens.
    pub name: String,
    /// The MAC address of the interface behind the tap.
    pub mac: [u8; 6],
    pub bridge: String,
    pub vlans: Vlans,
    pub settings: PortSettings,
}

/// The operator's settings for one interface. Backups store them as JSON, so no field may be renamed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PortSettings {
    /// True if the interface has no link, as with a pulled cable.
    pub is_down: bool,
    /// The limit for each direction.
    pub rate: Option<Rate>,
    pub allowed: BTreeSet<Allowance>,
}

/// A kind of frame that a guest may send only with the operator's permission.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Allowance {
    /// Frames from other MAC addresses, as nested hypervisors, bridges and VRRP send them.
    MacSpoofing,
    /// DHCP answers and relayed requests, and IPv6 router advertisements.
    DhcpServer,
    /// Frames of the spanning tree protocols, including PVST+.
    SpanningTree,
}

impl Allowance {
    pub const ALL: [Self; 3] = [Self::MacSpoofing, Self::DhcpServer, Self::SpanningTree];

    /// Returns the name that the command line and the API use.
    pub fn name(self) -> &'static str {
        match self {
            Self::MacSpoofing => "mac-spoofing",
            Self::DhcpServer => "dhcp-server",
            Self::SpanningTree => "spanning-tree",
        }
    }
}

/// Formats a MAC address as colon-separated hex.
pub fn mac_text(mac: [u8; 6]) -> String {
    mac.map(|byte| format!("{byte:02x}")).join(":")
}
