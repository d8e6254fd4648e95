//! The taps by which guests are on a bridge of this host. Each is made before its process and taken away when that is
//! forgotten; what a process was started with says which are its, so that none is left behind by a daemon that ended meanwhile.

use crate::links::{self, Link, disable_ipv6, run};
use crate::unit;
use holdfast_vm::{Launch, LaunchInterface, LaunchNetwork, mac_text};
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

/// Whether a process needs any.
pub(crate) fn has_taps(launch: &Launch) -> bool {
    !taps(&launch.interfaces).is_empty()
}

/// Makes the taps of interfaces that a process is about to get.
pub(crate) async fn create(interfaces: &[LaunchInterface], is_unit: bool) -> io::Result<()> {
    let taps = taps(interfaces);
    if taps.is_empty() {
        return Ok(());
    }
    let links = links::all().await?;
    let user = rustix::process::geteuid().as_raw().to_string();
    // One that belongs to nobody could be opened by anybody.
    let owner = if is_unit { ["group", unit::GROUP] } else { ["user", &user] };
    for tap in taps {
        run(&[&["tuntap", "add", "dev", tap.name, "mode", "tap"][..], &owner].concat()).await?;
        disable_ipv6(tap.name)?;
        tap.join(&links).await?;
    }
    Ok(())
}

/// Puts the taps of a process back into their bridges: one that was made anew has none.
pub(crate) async fn reattach(launch: &Launch, links: &[Link]) -> io::Result<()> {
    let find = |name: &str| links.iter().find(|link| link.name == name);
    let fell_off =
        |tap: &Tap<'_>| find(tap.name).is_some_and(|link| link.master.as_deref() != Some(tap.bridge));
    for tap in taps(&launch.interfaces).iter().filter(|tap| fell_off(tap) && find(tap.bridge).is_some()) {
        tap.join(links).await?;
    }
    Ok(())
}

/// Takes away the taps of interfaces that no process has any more.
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

impl Tap<'_> {
    async fn join(&self, links: &[Link]) -> io::Result<()> {
        let bridge = links.iter().find(|link| link.name == self.bridge && link.is_bridge());
        let bridge = bridge.ok_or_else(|| io::Error::other(format!("there is no bridge {}", self.bridge)))?;
        // A bridge has the lowest address of its ports, and the smallest of their MTUs: a tap is to change neither.
        let [_, a, b, c, d, e] = self.mac;
        let (mac, mtu) = (mac_text([0xfe, a, b, c, d, e]), bridge.mtu.to_string());
        run(&["link", "set", "dev", self.name, "address", &mac, "mtu", &mtu]).await?;
        run(&["link", "set", "dev", self.name, "master", self.bridge, "up"]).await.map(drop)
    }
}
