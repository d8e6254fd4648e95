//! Queries and configures this host's network devices with iproute2's `ip`.

use serde::Deserialize;
use serde_json::Value;
use std::io;
use std::net::IpAddr;

/// A network device.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Link {
    #[serde(rename = "ifindex")]
    pub index: i32,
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
    #[serde(rename = "address")]
    mac: String,
    stats64: Statistics,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
struct Info {
    info_kind: String,
    info_data: Data,
    info_slave_data: Membership,
}

/// A device's state in its bridge or bond.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
struct Membership {
    state: Value,
    mii_status: Value,
    ad_aggregator_id: Value,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
struct Statistics {
    tx: Counters,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
struct Counters {
    carrier_changes: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
struct Data {
    id: Option<u32>,
    vlan_filtering: u8,
    vlan_default_pvid: u16,
    ad_info: Value,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
struct Address {
    family: String,
    scope: String,
    local: String,
}

impl Link {
    /// Returns the driver's name for this kind of device, such as `bond`. It is empty for a network card.
    pub fn kind(&self) -> &str {
        &self.info.info_kind
    }

    pub fn mac(&self) -> Option<[u8; 6]> {
        let bytes: Option<Vec<u8>> =
            self.mac.split(':').map(|byte| u8::from_str_radix(byte, 16).ok()).collect();
        bytes?.try_into().ok()
    }

    fn has_carrier(&self) -> bool {
        self.flags.iter().any(|flag| flag == "LOWER_UP")
    }

    /// Returns how often the carrier has come or gone.
    pub fn carrier_changes(&self) -> u64 {
        self.stats64.tx.carrier_changes
    }

    /// Returns false while a new port has no carrier, or the spanning tree protocol holds it back.
    pub fn has_settled(&self) -> bool {
        self.has_carrier()
            && !matches!(self.info.info_slave_data.state.as_str(), Some("listening" | "learning"))
    }

    /// Returns true if the device has a carrier and, if `master` is a bond, that bond can use it.
    pub fn works_in(&self, master: Option<&Link>) -> bool {
        let Membership { mii_status, ad_aggregator_id, .. } = &self.info.info_slave_data;
        let active = master.and_then(|bond| bond.info.info_data.ad_info.get("aggregator"));
        self.has_carrier()
            && mii_status.as_str().is_none_or(|it| it == "UP")
            && active.is_none_or(|it| it == ad_aggregator_id)
    }

    /// Returns true if the device is a member of a bond that sends over other members.
    pub(crate) fn is_standby(&self) -> bool {
        self.info.info_slave_data.state == "BACKUP"
    }

    pub fn holds(&self, address: IpAddr) -> bool {
        self.addresses.iter().any(|it| it.local.parse() == Ok(address))
    }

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
    let text = run(&["-json", "-details", "-stats", "-stats", "address", "show"]).await?;
    Ok(tokio::task::spawn_blocking(move || serde_json::from_slice(&text)).await??)
}

/// Runs `ip` and returns its stdout.
pub(crate) async fn run(arguments: &[&str]) -> io::Result<Vec<u8>> {
    holdfast_subprocess::run("ip", arguments).await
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

/// Makes the host's own IP stack ignore a device. On that device, the host gets no IPv6 address, answers no ARP request,
/// and accepts no sender. Unlike the filters, this survives a reload of the host's firewall.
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
