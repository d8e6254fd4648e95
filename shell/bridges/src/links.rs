//! Queries and configures this host's network devices with iproute2's `ip`.

use serde::Deserialize;
use std::io;

/// A network device.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Link {
    #[serde(rename = "ifname")]
    pub name: String,
    /// The parent device.
    #[serde(rename = "link")]
    pub on: Option<String>,
    /// The bridge or bond that this device belongs to.
    pub master: Option<String>,
    pub mtu: u32,
    /// A free-text label. Holdfast uses it to mark the devices that it created.
    #[serde(rename = "ifalias")]
    pub alias: String,
    flags: Vec<String>,
    #[serde(rename = "linkinfo")]
    info: Info,
    #[serde(rename = "addr_info")]
    addresses: Vec<Address>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
struct Info {
    info_kind: String,
    info_data: Data,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
struct Data {
    id: Option<u32>,
    vlan_filtering: u8,
    vlan_default_pvid: u16,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
struct Address {
    family: String,
    scope: String,
    local: String,
}

impl Link {
    pub fn is_bridge(&self) -> bool {
        self.info.info_kind == "bridge"
    }

    /// Returns the VLAN of a new port if this is a VLAN-aware bridge. 0 means none.
    pub(crate) fn default_vlan(&self) -> Option<u16> {
        (self.info.info_data.vlan_filtering != 0).then_some(self.info.info_data.vlan_default_pvid)
    }

    /// Returns true if the device is of a kind that Open vSwitch creates for its bridges.
    pub(crate) fn may_be_open_vswitch(&self) -> bool {
        matches!(self.info.info_kind.as_str(), "openvswitch" | "tun")
    }

    pub fn is_up(&self) -> bool {
        self.flags.iter().any(|flag| flag == "UP")
    }

    /// Returns the VLAN ID if this is a VLAN device.
    pub fn vlan(&self) -> Option<u16> {
        self.info.info_data.id.filter(|_| self.info.info_kind == "vlan")?.try_into().ok()
    }

    /// Returns one of the host's addresses on this device, ignoring IPv6 link-local addresses.
    pub fn address(&self) -> Option<&str> {
        let is_own = |address: &&Address| address.family == "inet" || address.scope != "link";
        self.addresses.iter().find(is_own).map(|address| address.local.as_str())
    }
}

/// Lists all network devices.
pub async fn all() -> io::Result<Vec<Link>> {
    let text = run(&["-json", "-details", "address", "show"]).await?;
    Ok(serde_json::from_slice(&text)?)
}

/// Runs `ip` and returns its stdout.
pub(crate) async fn run(arguments: &[&str]) -> io::Result<Vec<u8>> {
    crate::program::run("ip", arguments).await
}

/// Runs `ip link set` on a device.
pub(crate) async fn set(device: &str, arguments: &[&str]) -> io::Result<()> {
    run(&[&["link", "set", "dev", device], arguments].concat()).await.map(drop)
}

/// Deletes a device if it exists.
pub(crate) async fn delete(device: &str) -> io::Result<()> {
    match run(&["link", "delete", "dev", device]).await {
        Err(error) if all().await?.iter().any(|link| link.name == device) => Err(error),
        _ => Ok(()),
    }
}

/// Makes the host's own IP stack ignore a device: it gets no IPv6 address there, answers no ARP request, and accepts
/// no sender. Unlike the filters, this survives a reload of the host's firewall.
pub(crate) fn hide_host(device: &str) -> io::Result<()> {
    for (family, setting, value) in
        [("ipv6", "disable_ipv6", "1"), ("ipv4", "arp_ignore", "8"), ("ipv4", "rp_filter", "1")]
    {
        match std::fs::write(format!("/proc/sys/net/{family}/conf/{device}/{setting}"), value) {
            // The kernel has no IPv6.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            written => written?,
        }
    }
    Ok(())
}
