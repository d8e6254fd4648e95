//! The tap devices that connect guests to this host's bridges.
//!
//! A tap is created before its process starts and removed when the process is forgotten. The stored launch
//! parameters list the taps, so a daemon restart does not leak any.

use crate::links::{self, Link, disable_ipv6, run};
use crate::unit;
use holdfast_vm::{INTERFACE_PORTS, Launch, LaunchInterface, LaunchNetwork, mac_text, tap_name};
use std::io;

/// A tap of a process, and the bridge that it belongs to.
struct Tap<'a> {
    name: &'a str,
    bridge: &'a str,
    mac: [u8; 6],
}

fn taps(interfaces: &[LaunchInterface]) -> Vec<Tap<'_>> {
    interfaces.iter().filter_map(tap).collect()
}

fn tap(interface: &LaunchInterface) -> Option<Tap<'_>> {
    match &interface.network {
        LaunchNetwork::Tap { name, bridge } => Some(Tap { name, bridge, mac: interface.mac }),
        LaunchNetwork::User { .. } => None,
    }
}

pub(crate) fn has_taps(launch: &Launch) -> bool {
    !taps(&launch.interfaces).is_empty()
}

/// Creates the taps for interfaces that a process is about to get.
pub(crate) async fn create(interfaces: &[LaunchInterface], is_unit: bool) -> io::Result<()> {
    let taps = taps(interfaces);
    if taps.is_empty() {
        return Ok(());
    }
    let links = links::all().await?;
    let user = rustix::process::geteuid().as_raw().to_string();
    // Restrict the tap to QEMU's group or user. Any user could open a tap that has no owner.
    let owner = if is_unit { ["group", unit::GROUP] } else { ["user", &user] };
    for tap in taps {
        run(&[&["tuntap", "add", "dev", tap.name, "mode", "tap"][..], &owner].concat()).await?;
        disable_ipv6(tap.name)?;
        tap.join(&links).await?;
    }
    Ok(())
}

/// Reattaches a process's taps to their bridges. This is needed after a bridge was recreated, because it then
/// has no ports.
pub(crate) async fn reattach(launch: &Launch, links: &[Link]) -> io::Result<()> {
    let find = |name: &str| links.iter().find(|link| link.name == name);
    let fell_off =
        |tap: &Tap<'_>| find(tap.name).is_some_and(|link| link.master.as_deref() != Some(tap.bridge));
    for tap in taps(&launch.interfaces).iter().filter(|tap| fell_off(tap) && find(tap.bridge).is_some()) {
        tap.join(links).await?;
    }
    Ok(())
}

/// Removes the taps of interfaces that are no longer in use.
pub(crate) async fn remove(interfaces: &[LaunchInterface]) -> io::Result<()> {
    let taps = taps(interfaces);
    if taps.is_empty() {
        return Ok(());
    }
    let links = links::all().await?;
    for tap in taps.iter().filter(|tap| links.iter().any(|link| link.name == tap.name)) {
        run(&["link", "delete", "dev", tap.name]).await?;
    }
    Ok(())
}

/// Returns an interface for every tap that a process may have, for a process whose launch parameters are lost.
pub(crate) fn all_possible(process: u64) -> Vec<LaunchInterface> {
    let network = |slot| LaunchNetwork::Tap { name: tap_name(process, slot), bridge: String::new() };
    let interface = |slot| LaunchInterface { slot, mac: [0; 6], network: network(slot), e1000e: false };
    (0..INTERFACE_PORTS).map(interface).collect()
}

impl Tap<'_> {
    async fn join(&self, links: &[Link]) -> io::Result<()> {
        let bridge = links.iter().find(|link| link.name == self.bridge && link.is_bridge());
        let bridge = bridge.ok_or_else(|| io::Error::other(format!("there is no bridge {}", self.bridge)))?;
        // Give the tap a high MAC address (`fe:...`) and the bridge's MTU. A bridge takes the lowest MAC
        // address and the smallest MTU of its ports, and the tap must change neither.
        let [_, a, b, c, d, e] = self.mac;
        let (mac, mtu) = (mac_text([0xfe, a, b, c, d, e]), bridge.mtu.to_string());
        run(&["link", "set", "dev", self.name, "address", &mac, "mtu", &mtu]).await?;
        run(&["link", "set", "dev", self.name, "master", self.bridge, "up"]).await.map(drop)
    }
}
