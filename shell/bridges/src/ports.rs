//! Brings one tap to the bridge, the VLANs and the filter of its port. Each function can resume interrupted work.

use crate::filter::{self, Filters};
use crate::links::{self, Link, hide_host, run};
use crate::survey::{Survey, Switch};
use crate::{ovs, vlan_aware};
use holdfast_settings::{Port, mac_text};
use std::io;

/// A veth pair between a tap and a user-space datapath. That datapath reads its ports through packet sockets, which see a
/// frame before any filter does. The datapath therefore gets `outer`, and the filter forwards between the tap and `inner`.
pub(crate) struct Relay {
    pub(crate) inner: String,
    pub(crate) outer: String,
}

impl Relay {
    pub(crate) fn of(tap: &str) -> Self {
        Self { inner: format!("{tap}i"), outer: format!("{tap}o") }
    }

    async fn create(&self, mac: &str, mtu: &str) -> io::Result<()> {
        run(&["link", "add", "name", &self.inner, "type", "veth", "peer", "name", &self.outer]).await?;
        // The datapath needs whole frames with complete checksums.
        holdfast_subprocess::run("ethtool", &["--offload", &self.inner, "tx", "off"]).await?;
        for device in [&self.inner, &self.outer] {
            hide_host(device)?;
            links::set(device, &["address", mac, "mtu", mtu, "up"]).await?;
        }
        Ok(())
    }
}

/// Creates a tap that only `group`, or else this process's user, can open. Any user could open a tap that has no owner.
pub(crate) async fn create(tap: &str, group: Option<&str>, is_multi_queue: bool) -> io::Result<()> {
    let user = rustix::process::geteuid().as_raw().to_string();
    let [kind, owner] = group.map_or(["user", &user], |group| ["group", group]);
    let mut arguments = vec!["tuntap", "add", "dev", tap, "mode", "tap", kind, owner];
    arguments.extend(is_multi_queue.then_some("multi_queue"));
    run(&arguments).await.map(drop)
}

/// Changes whatever differs between the port and its tap.
pub(crate) async fn repair(port: &Port, survey: &Survey, filters: &mut Filters) -> io::Result<()> {
    let name = &port.name;
    let tap = survey.link(name).ok_or_else(|| io::Error::other(format!("tap {name} was deleted")))?;
    let relay = Some(Relay::of(name)).filter(|relay| survey.link(&relay.inner).is_some());
    match survey.switch(&port.bridge, &port.vlans) {
        Ok(switch) if !tap.is_up() || !is_attached(port, tap, switch, survey) => {
            attach(port, tap, switch, survey, filters).await
        }
        Ok(_) => filters.keep(name, filter::of_port(port, relay.as_ref(), survey)).await,
        Err(unusable) => {
            if tap.is_up() && !unusable.is_silent {
                links::set(name, &["down"]).await?;
            }
            filters.keep(name, filter::of_port(port, relay.as_ref(), survey)).await?;
            // A port that is down needs no bridge.
            if port.settings.is_down { Ok(()) } else { Err(io::Error::other(unusable.reason)) }
        }
    }
}

fn is_attached(port: &Port, tap: &Link, switch: Switch, survey: &Survey) -> bool {
    let is_member = tap.master.as_ref() == Some(&port.bridge);
    let is_served = |device: &str| survey.database().is_some_and(|database| database.serves(device, port));
    match switch {
        Switch::Linux => is_member,
        Switch::VlanAware { default } => {
            is_member && survey.memberships().matches(&tap.name, &port.vlans, default)
        }
        Switch::OpenVswitch { is_in_user_space: false } => is_served(&tap.name),
        Switch::OpenVswitch { is_in_user_space: true } => {
            let Relay { inner, outer } = Relay::of(&tap.name);
            is_served(&outer) && [inner, outer].iter().all(|end| survey.link(end).is_some_and(Link::is_up))
        }
    }
}

/// Moves a guest's tap to the bridge of `port`. The tap is taken down and off its former bridge first, and comes up only
/// after its filter is loaded, so that no frame passes unfiltered.
async fn attach(
    port: &Port,
    tap: &Link,
    switch: Switch,
    survey: &Survey,
    filters: &mut Filters,
) -> io::Result<()> {
    let name = &port.name;
    let relay = Relay::of(&port.name);

    links::set(name, &["down"]).await?;
    hide_host(name)?;

    let master = tap.master.as_deref().and_then(|master| survey.link(master));
    // Open vSwitch must close a device first, or it may keep reading the old one after a new one has taken the name.
    if matches!(switch, Switch::OpenVswitch { .. }) || master.is_some_and(Link::may_be_open_vswitch) {
        ovs::detach([name, &relay.outer]).await?;
    }
    links::delete(&relay.inner).await?;
    links::set(name, &["nomaster"]).await?;

    // A bridge takes the lowest MAC address and the smallest MTU of its ports, and the tap must change neither.
    let [_, a, b, c, d, e] = port.mac;
    let mac = mac_text([0xfe, a, b, c, d, e]);
    let mtu = survey.link(&port.bridge).unwrap_or(tap).mtu.to_string();
    links::set(name, &["address", &mac, "mtu", &mtu]).await?;

    // Open vSwitch in user space reads frames before any filter does, so it gets a relay (a veth pair) in place of the
    // tap.
    let relay = (switch == Switch::OpenVswitch { is_in_user_space: true }).then_some(&relay);
    if let Some(relay) = relay {
        relay.create(&mac, &mtu).await?;
    }
    filters.load(name, filter::of_port(port, relay, survey)).await?;

    match switch {
        Switch::Linux => links::set(name, &["master", &port.bridge]).await?,
        Switch::VlanAware { default } => {
            links::set(name, &["master", &port.bridge]).await?;
            vlan_aware::assign(name, &port.vlans, default).await?;
        }
        Switch::OpenVswitch { .. } => ovs::attach(relay.map_or(name, |relay| &relay.outer), port).await?,
    }
    links::set(name, &["up"]).await
}
