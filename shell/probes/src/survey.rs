//! Reads this host's devices from the kernel and from Open vSwitch, and finds out which one builds on which.

use holdfast_bridges::{ovs, program};
use holdfast_netcheck::{Device, DeviceKind, Mac};
use serde::Deserialize;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;

/// The ports of the kernel's datapath and of the one in user space.
const DATAPATHS: [&str; 2] = ["ovs-system", "ovs-netdev"];
/// The beginnings of the names of Holdfast's taps and their relays.
const TAP_PREFIXES: [&str; 2] = ["hft", crate::taps::PREFIX];

/// A device in the output of `ip`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Link {
    pub ifindex: i32,
    pub ifname: String,
    pub mtu: u32,
    address: String,
    link: Option<String>,
    master: Option<String>,
    flags: Vec<String>,
    linkinfo: Info,
    addr_info: Vec<Address>,
    stats64: Statistics,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Info {
    info_kind: String,
    info_data: Value,
    info_slave_data: Membership,
}

/// A device's state in its bridge or bond.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Membership {
    state: Value,
    mii_status: Value,
    ad_aggregator_id: Value,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Address {
    local: String,
    family: String,
    scope: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Statistics {
    tx: Counters,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Counters {
    carrier_changes: u64,
}

impl Link {
    pub fn mac(&self) -> Option<Mac> {
        let bytes: Option<Vec<u8>> =
            self.address.split(':').map(|byte| u8::from_str_radix(byte, 16).ok()).collect();
        bytes?.try_into().ok()
    }

    /// Returns false while the spanning tree protocol holds a new port back.
    pub fn forwards(&self) -> bool {
        self.has_flag("LOWER_UP")
            && self.linkinfo.info_slave_data.state.as_str().is_none_or(|it| it == "forwarding")
    }

    fn has_flag(&self, flag: &str) -> bool {
        self.flags.iter().any(|it| it == flag)
    }

    fn is(&self, kind: &str) -> bool {
        self.linkinfo.info_kind == kind
    }

    fn may_be_uplink(&self) -> bool {
        // Docker, Podman and LXC give their containers' ports such names.
        let is_container = self.is("veth") && self.ifname.starts_with("veth");
        !is_container
            && !self.is("tun")
            && !self.is("openvswitch")
            && !TAP_PREFIXES.iter().any(|it| self.ifname.starts_with(it))
    }

    fn device(&self, master: Option<&Link>) -> Device {
        let Membership { mii_status, ad_aggregator_id, .. } = &self.linkinfo.info_slave_data;
        let active = master.and_then(|bond| bond.linkinfo.info_data["ad_info"].get("aggregator"));
        let is_taken =
            mii_status.as_str().is_none_or(|it| it == "UP") && active.is_none_or(|it| it == ad_aggregator_id);
        // The carrier of a bridge follows its guests.
        let is_bridge = self.is("bridge");
        Device {
            kind: match self.is("bond") {
                true => DeviceKind::Bond,
                false if DATAPATHS.contains(&&*self.ifname) => DeviceKind::Datapath,
                false => DeviceKind::Other,
            },
            lower: self.link.iter().filter(|_| !self.is("veth")).cloned().collect(),
            is_up: self.has_flag("UP"),
            is_working: is_bridge || self.has_flag("LOWER_UP") && is_taken,
            is_used: master.is_some()
                || self.addr_info.iter().any(|it| it.family == "inet" || it.scope != "link"),
            carrier_changes: if is_bridge { 0 } else { self.stats64.tx.carrier_changes },
        }
    }
}

#[derive(Debug)]
struct SwitchPort {
    name: String,
    bridge: String,
    interfaces: Vec<SwitchInterface>,
}

#[derive(Debug)]
struct SwitchInterface {
    name: String,
    is_internal: bool,
    is_working: bool,
}

/// The host's devices at the last look.
#[derive(Debug, Default)]
pub(crate) struct Survey {
    links: BTreeMap<String, Link>,
    ports: Vec<SwitchPort>,
}

impl Survey {
    /// Looks again. The ports of an Open vSwitch that does not answer stay as they were.
    pub async fn refresh(&mut self) -> io::Result<()> {
        let text = program::run("ip", &["-json", "-details", "-stats", "-stats", "address", "show"]).await?;
        let links: Vec<Link> = tokio::task::spawn_blocking(move || serde_json::from_slice(&text)).await??;
        self.links = links.into_iter().map(|link| (link.ifname.clone(), link)).collect();
        if !DATAPATHS.iter().any(|name| self.links.contains_key(*name)) {
            self.ports.clear();
        } else if let Ok(ports) = switch_ports().await {
            self.ports = ports;
        }
        Ok(())
    }

    pub fn links(&self) -> impl Iterator<Item = &Link> {
        self.links.values()
    }

    pub fn link(&self, name: &str) -> Option<&Link> {
        self.links.get(name)
    }

    pub fn holder_of(&self, address: IpAddr) -> Option<&Link> {
        self.links().find(|link| link.addr_info.iter().any(|it| it.local.parse() == Ok(address)))
    }

    /// Returns the smallest MTU of a bridge's uplinks.
    pub fn uplink_mtu(&self, bridge: &str) -> Option<u32> {
        let of_switch =
            self.ports.iter().filter(|port| port.bridge == bridge).flat_map(|port| &port.interfaces);
        let of_kernel = self.links().filter(|link| link.master.as_deref() == Some(bridge));
        let all = of_switch.filter_map(|interface| self.link(&interface.name)).chain(of_kernel);
        all.filter(|link| link.may_be_uplink()).map(|link| link.mtu).min()
    }

    pub fn devices(&self) -> BTreeMap<String, Device> {
        let master =
            |link: &Link| self.link(link.master.as_deref().filter(|name| !DATAPATHS.contains(name))?);
        let mut devices =
            BTreeMap::from_iter(self.links().map(|link| (link.ifname.clone(), link.device(master(link)))));
        for link in self.links() {
            if let Some(master) = master(link).filter(|_| link.may_be_uplink()) {
                devices.entry(master.ifname.clone()).or_default().lower.insert(link.ifname.clone());
            }
            if let Some(parent) = link.link.as_ref().and_then(|parent| devices.get_mut(parent)) {
                parent.is_used = true;
            }
        }
        for SwitchPort { name, bridge, interfaces } in &self.ports {
            for interface in interfaces {
                let device = devices.entry(interface.name.clone()).or_default();
                if interface.is_internal {
                    device.kind = DeviceKind::InternalPort;
                    device.lower.extend((interface.name != *bridge).then(|| bridge.clone()));
                } else if interfaces.len() > 1 {
                    // The kernel does not know a member that DPDK drives.
                    device.is_working =
                        interface.is_working && (device.is_working || self.link(&interface.name).is_none());
                }
            }
            if interfaces.len() > 1 {
                let lower = BTreeSet::from_iter(interfaces.iter().map(|interface| interface.name.clone()));
                devices.insert(name.clone(), Device { kind: DeviceKind::Bond, lower, ..Device::default() });
            }
            if interfaces.len() > 1 || self.link(name).is_some_and(Link::may_be_uplink) {
                devices.entry(bridge.clone()).or_default().lower.insert(name.clone());
            }
        }
        devices
    }
}

async fn switch_ports() -> io::Result<Vec<SwitchPort>> {
    let query = "--format=json -- --columns=_uuid,name,ports list Bridge -- --columns=_uuid,name,interfaces list Port \
                 -- --columns=_uuid,name,type,link_state,lacp_current list Interface";
    let output = ovs::vsctl(&Vec::from_iter(query.split(' '))).await?;
    let tables: Vec<Value> =
        serde_json::Deserializer::from_slice(&output).into_iter().collect::<Result<_, _>>()?;
    let [bridges, ports, interfaces] = [0, 1, 2].map(|table| {
        let rows = tables.get(table).and_then(|table| table["data"].as_array()).into_iter().flatten();
        BTreeMap::from_iter(rows.map(|row| (row[0][1].as_str(), row)))
    });
    let name = |row: &Value| row[1].as_str().unwrap_or_default().to_owned();
    let interface = |row: &&Value| SwitchInterface {
        name: name(row),
        is_internal: row[2] == "internal",
        is_working: row[3] == "up" && row[4] != false,
    };
    let mut found = Vec::new();
    for bridge in bridges.values() {
        for port in ovs::members(&bridge[2]).iter().filter_map(|id| ports.get(&id[1].as_str())) {
            let members = ovs::members(&port[2]).iter().filter_map(|id| interfaces.get(&id[1].as_str()));
            found.push(SwitchPort {
                name: name(port),
                bridge: name(bridge),
                interfaces: members.map(interface).collect(),
            });
        }
    }
    Ok(found)
}
