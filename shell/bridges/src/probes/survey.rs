//! Reads this host's devices from the kernel and from Open vSwitch, and finds out how the devices are stacked.

use crate::links::{self, Link};
use crate::ovs;
use holdfast_netcheck::{Device, DeviceKind};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::num::NonZeroU64;

/// The device names of Open vSwitch's datapaths in the kernel and in user space.
const DATAPATHS: [&str; 2] = ["ovs-system", "ovs-netdev"];
/// The beginnings of the names of Holdfast's taps and their relays.
const TAP_PREFIXES: [&str; 2] = ["hft", super::taps::PREFIX];

fn may_be_uplink(link: &Link) -> bool {
    // Docker, Podman and LXC give their containers' ports such names.
    let is_container = link.kind() == "veth" && link.name.starts_with("veth");
    !is_container
        && !matches!(link.kind(), "tun" | "openvswitch")
        && !TAP_PREFIXES.iter().any(|it| link.name.starts_with(it))
}

fn device(link: &Link, master: Option<&Link>) -> Device {
    Device {
        kind: match link.kind() {
            "bond" => DeviceKind::Bond,
            _ if DATAPATHS.contains(&&*link.name) => DeviceKind::Datapath,
            _ => DeviceKind::Other,
        },
        lower: link.on.iter().filter(|_| link.kind() != "veth").cloned().collect(),
        is_up: link.is_up(),
        // A bridge always counts as working, because its carrier depends on the guests that are connected to it.
        is_working: link.is_bridge() || link.works_in(master),
        is_used: master.is_some() || link.address().is_some(),
        carrier_changes: if link.is_bridge() { 0 } else { link.carrier_changes() },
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

/// The host's devices as of the last refresh.
#[derive(Debug, Default)]
pub(crate) struct Survey {
    links: BTreeMap<String, Link>,
    ports: Vec<SwitchPort>,
}

impl Survey {
    /// Reads the devices again. If Open vSwitch does not answer, its ports stay as they were.
    pub async fn refresh(&mut self) -> io::Result<()> {
        self.links = links::all().await?.into_iter().map(|link| (link.name.clone(), link)).collect();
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
        self.links().find(|link| link.holds(address))
    }

    /// Returns the smallest MTU of a bridge's uplinks.
    pub fn uplink_mtu(&self, bridge: &str) -> Option<u32> {
        let of_switch =
            self.ports.iter().filter(|port| port.bridge == bridge).flat_map(|port| &port.interfaces);
        let of_kernel = self.links().filter(|link| link.master.as_deref() == Some(bridge));
        let all = of_switch.filter_map(|interface| self.link(&interface.name)).chain(of_kernel);
        all.filter(|link| may_be_uplink(link)).map(|link| link.mtu).min()
    }

    /// Returns the host's network devices by name, from both the kernel and Open vSwitch. The `lower` set of a device
    /// names the devices through which it reaches the network, such as the members of a bond.
    pub fn devices(&self) -> BTreeMap<String, Device> {
        let master =
            |link: &Link| self.link(link.master.as_deref().filter(|name| !DATAPATHS.contains(name))?);
        let mut devices =
            BTreeMap::from_iter(self.links().map(|link| (link.name.clone(), device(link, master(link)))));

        // Record how the kernel's devices are stacked. The next loop does the same for Open vSwitch.
        for link in self.links() {
            if let Some(master) = master(link).filter(|_| may_be_uplink(link)) {
                devices.entry(master.name.clone()).or_default().lower.insert(link.name.clone());
            }
            if let Some(parent) = link.on.as_ref().and_then(|parent| devices.get_mut(parent)) {
                parent.is_used = true;
            }
        }

        // An Open vSwitch port with several interfaces is a bond.
        for SwitchPort { name, bridge, interfaces } in &self.ports {
            for interface in interfaces {
                let device = devices.entry(interface.name.clone()).or_default();
                if interface.is_internal {
                    device.kind = DeviceKind::InternalPort;
                    if interface.name != *bridge {
                        device.lower.insert(bridge.clone());
                    }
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
            if interfaces.len() > 1 || self.link(name).is_some_and(may_be_uplink) {
                devices.entry(bridge.clone()).or_default().lower.insert(name.clone());
            }
        }

        devices
    }
}

/// Returns the bits per second of the slowest network card below the device that has `address`, if any tells its speed.
/// A bond counts as one of its members, because all connections to one host may use the same member.
pub async fn link_speed(address: IpAddr) -> Option<NonZeroU64> {
    let mut survey = Survey::default();
    survey.refresh().await.ok()?;
    let mut devices = survey.devices();
    let mut open = vec![survey.holder_of(address)?.name.clone()];
    let mut cards = Vec::new();
    let carries = |link: &Link| may_be_uplink(link) && !link.is_standby();
    while let Some(name) = open.pop() {
        match devices.remove(&name) {
            Some(device) if !device.lower.is_empty() => open.extend(device.lower),
            Some(device) if device.is_working && survey.link(&name).is_some_and(carries) => cards.push(name),
            _ => {}
        }
    }
    let speed = |card: &String| {
        let megabits = std::fs::read_to_string(format!("/sys/class/net/{card}/speed")).ok()?;
        NonZeroU64::new(u64::from(megabits.trim().parse::<u32>().ok()?) * 1_000_000)
    };
    tokio::task::spawn_blocking(move || cards.iter().filter_map(speed).min()).await.ok()?
}

async fn switch_ports() -> io::Result<Vec<SwitchPort>> {
    let query = "-- --columns=_uuid,name,ports list Bridge -- --columns=_uuid,name,interfaces list Port \
                 -- --columns=_uuid,name,type,link_state,lacp_current list Interface";
    let tables = ovs::tables(query).await?;
    let [bridges, ports, interfaces] =
        tables.each_ref().map(|rows| BTreeMap::from_iter(rows.iter().map(|row| (row[0][1].as_str(), row))));

    // Each row is an array with the columns in the order of the query. An ID is the pair `["uuid", ID]`.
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
