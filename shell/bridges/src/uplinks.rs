//! Creates bridges on a device or VLAN, and recreates them if they disappear.
//!
//! The host never loses its own connectivity. A device is left alone if it has a host address or belongs to
//! another bridge. A device that gets an address later is removed from its bridge.

use crate::HostNetwork;
use crate::filter::{self, Filters};
use crate::links::{self, Link, hide_host, run};
use holdfast_settings::{CREATED_BRIDGE_PREFIX, Vlans};
use std::io;

/// A step in setting up a bridge. Steps run in this order, and those already done are omitted.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Step {
    CreateBridge,
    CreateVlan(u16),
    /// Marks the named device as created by Holdfast, by setting its alias to the `owner` string.
    Mark(String),
    AttachPort(String),
    DetachPort(String),
    Up(String),
}

/// Creates or repairs a network's bridge on `uplink`, and updates `links`. New devices get `owner` as their alias.
pub(crate) async fn provide(
    links: &mut Vec<Link>,
    filters: &mut Filters,
    owner: &str,
    network: &HostNetwork,
    uplink: &str,
) -> io::Result<()> {
    let (steps, why) = plan(links, owner, network, uplink);
    for step in &steps {
        execute_step(step, filters, owner, &network.bridge, uplink).await?;
    }
    if !steps.is_empty() {
        *links = links::all().await?;
    }
    if links.iter().any(|link| link.name == network.bridge && link.alias == owner) {
        filters.keep(&network.bridge, filter::closed(&network.bridge)).await?;
    }
    why.map_or(Ok(()), |why| Err(io::Error::other(why)))
}

/// Deletes the devices with the alias `owner` that no network needs, and updates `links`. A deleted device must not
/// seem to hold an uplink or a VLAN, or the first report on a changed network would be a false alarm.
pub(crate) async fn remove_obsolete(
    links: &mut Vec<Link>,
    filters: &mut Filters,
    owner: &str,
    needed: &[HostNetwork],
) -> io::Result<()> {
    let is_needed =
        |link: &Link| needed.iter().any(|n| n.bridge == link.name || vlan_device(&n.bridge) == link.name);
    let obsolete = Vec::from_iter(links.iter().filter(|link| link.alias == owner && !is_needed(link)));
    for link in &obsolete {
        links::delete(&link.name).await?;
        filters.remove(&link.name).await;
    }

    if !obsolete.is_empty() {
        *links = links::all().await?;
    }
    Ok(())
}

/// Returns the name of a bridge's VLAN device. It derives from the bridge name, because the uplink name may
/// be too long for a suffix.
fn vlan_device(bridge: &str) -> String {
    format!("hfv-{}", bridge.trim_start_matches(CREATED_BRIDGE_PREFIX))
}

/// Returns the steps to execute for a network's bridge, and the reason if the network cannot be provided.
///
/// `uplink` is the device that connects the bridge to the outside. Devices that Holdfast manages are marked with `owner`
/// as their alias.
fn plan(links: &[Link], owner: &str, network: &HostNetwork, uplink: &str) -> (Vec<Step>, Option<String>) {
    let find = |name: &str| links.iter().find(|link| link.name == name);
    let bridge = &network.bridge;
    let existing_bridge = find(&network.bridge);
    let vlan = if let Vlans::Access(id) = network.vlans { Some(id) } else { None };
    let refused = |why: String| (Vec::new(), Some(why));

    let Some(device) = find(uplink) else {
        return refused(format!("there is no device {uplink}"));
    };
    if let Some(why) = vlan_conflict(links, uplink, network) {
        return refused(why);
    }
    if let Some(other) = existing_bridge.filter(|link| !link.alias.is_empty() && link.alias != owner) {
        return refused(format!(
            "device {} already exists and is managed by another program or host",
            other.name
        ));
    }

    // The bridge's port is the uplink itself, or a VLAN device on it. An uplink that has become unsuitable is released.
    let port = if vlan.is_some() { vlan_device(bridge) } else { uplink.to_owned() };
    if let Some(why) = device_conflict(device, bridge).filter(|_| vlan.is_none()) {
        let is_ours = device.master.as_ref() == Some(bridge);
        let steps = if is_ours { vec![Step::DetachPort(port)] } else { Vec::new() };
        return (steps, Some(why));
    }

    let mut steps = Vec::new();
    let mark = |steps: &mut Vec<Step>, name: &str| {
        if find(name).is_none_or(|link| link.alias != owner) {
            steps.push(Step::Mark(name.to_owned()));
        }
    };

    if existing_bridge.is_none() {
        steps.push(Step::CreateBridge);
    }
    mark(&mut steps, bridge);

    if let Some(vlan) = vlan {
        if find(&port).is_none() {
            steps.push(Step::CreateVlan(vlan));
        }
        mark(&mut steps, &port);
    }

    if find(&port).is_none_or(|link| link.master.as_ref() != Some(bridge)) {
        steps.push(Step::AttachPort(port.clone()));
    }

    let mut devices = vec![&device.name, &port, bridge];
    devices.dedup();
    let down = devices.into_iter().filter(|name| !find(name).is_some_and(Link::is_up));
    steps.extend(down.map(|name| Step::Up(name.clone())));
    (steps, None)
}

/// Returns the reason why one of the network's VLANs is unusable: another VLAN device receives all its frames.
fn vlan_conflict(links: &[Link], uplink: &str, network: &HostNetwork) -> Option<String> {
    let own = vlan_device(&network.bridge);
    let mut others = links.iter().filter(|link| link.on.as_deref() == Some(uplink) && link.name != own);
    let (name, id) =
        others.find_map(|link| Some((&link.name, link.vlan().filter(|id| network.vlans.contains(*id))?)))?;
    let advice = match network.vlans {
        Vlans::Trunk(_) => "leave it out of the trunk",
        _ => "make a bridge on it yourself and use `bridge`",
    };
    Some(format!("{name} is VLAN {id} on {uplink} already: {advice}"))
}

/// Returns the reason why `device` itself must not be attached to the bridge.
fn device_conflict(device: &Link, bridge: &str) -> Option<String> {
    let name = &device.name;
    if device.is_bridge() {
        return Some(format!("{name} is a bridge itself: name it as `bridge`"));
    }
    if let Some(address) = device.address() {
        return Some(format!(
            "{name} has the host's own address {address}: make a bridge yourself and use `bridge`"
        ));
    }
    let master = device.master.as_ref().filter(|master| **master != bridge)?;
    Some(format!("{name} belongs to {master} already: use `bridge`, or another device"))
}

async fn execute_step(
    step: &Step,
    filters: &mut Filters,
    owner: &str,
    bridge: &str,
    uplink: &str,
) -> io::Result<()> {
    match step {
        Step::CreateBridge => {
            run(&["link", "add", "name", bridge, "type", "bridge"]).await?;
            filters.load(bridge, filter::closed(bridge)).await
        }
        Step::CreateVlan(vlan) => {
            let own = vlan_device(bridge);
            let vlan = vlan.to_string();
            run(&["link", "add", "link", uplink, "name", &own, "type", "vlan", "id", &vlan]).await.map(drop)
        }
        Step::Mark(device) => {
            hide_host(device)?;
            links::set(device, &["alias", owner]).await
        }
        Step::AttachPort(port) => links::set(port, &["master", bridge]).await,
        Step::DetachPort(port) => links::set(port, &["nomaster"]).await,
        Step::Up(device) => links::set(device, &["up"]).await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    const OWNER: &str = "holdfast 7";

    fn links(links: &[Value]) -> Vec<Link> {
        links.iter().map(|link| serde_json::from_value(link.clone()).unwrap()).collect()
    }

    fn device(name: &str) -> Value {
        json!({ "ifname": name, "flags": ["UP"], "mtu": 1500, "addr_info": [{ "family": "inet6", "scope": "link", "local": "fe80::1" }] })
    }

    fn with(mut link: Value, key: &str, value: Value) -> Value {
        link[key] = value;
        link
    }

    fn plan_on(links: &[Link], uplink: &str, vlans: Vlans) -> (Vec<Step>, Option<String>) {
        plan(
            links,
            OWNER,
            &HostNetwork {
                id: 1,
                bridge: "hfb-1f".into(),
                uplink: Some(uplink.into()),
                vlans,
                last_change: 0,
            },
            uplink,
        )
    }

    #[test]
    fn bridge_setup_uses_a_free_device_and_repeats_only_missing_steps() {
        let free = links(&[device("eth1")]);
        let bridge = "hfb-1f".to_owned();
        let wanted = [
            Step::CreateBridge,
            Step::Mark(bridge.clone()),
            Step::AttachPort("eth1".into()),
            Step::Up(bridge.clone()),
        ];
        assert_eq!(plan_on(&free, "eth1", Vlans::Untagged), (wanted.to_vec(), None));

        let own = with(
            with(device("hfb-1f"), "ifalias", OWNER.into()),
            "linkinfo",
            json!({ "info_kind": "bridge" }),
        );
        let port = with(device("eth1"), "master", "hfb-1f".into());
        assert_eq!(plan_on(&links(&[port, own.clone()]), "eth1", Vlans::Untagged), (vec![], None));
        let fell_off = links(&[with(device("eth1"), "flags", json!([])), own]);
        let wanted = vec![Step::AttachPort("eth1".into()), Step::Up("eth1".into())];
        assert_eq!(plan_on(&fell_off, "eth1", Vlans::Untagged), (wanted, None));
    }

    #[test]
    fn a_vlan_leaves_the_device_to_the_host() {
        let address = json!([{ "family": "inet", "scope": "global", "local": "10.0.0.1" }]);
        let host = with(device("enp129s0f0np0"), "addr_info", address);
        let (steps, why) = plan_on(&links(std::slice::from_ref(&host)), "enp129s0f0np0", Vlans::Access(20));
        assert_eq!(why, None);
        assert!(
            steps.contains(&Step::CreateVlan(20)) && steps.contains(&Step::AttachPort("hfv-1f".into())),
            "{steps:?}"
        );
        assert!(!steps.iter().any(|s| *s == Step::AttachPort("enp129s0f0np0".into())), "{steps:?}");
        let vlan = json!({ "info_kind": "vlan", "info_data": { "id": 20 } });
        let other = with(with(device("dmz"), "link", "enp129s0f0np0".into()), "linkinfo", vlan);
        let (steps, why) = plan_on(&links(&[host, other]), "enp129s0f0np0", Vlans::Access(20));
        assert!(steps.is_empty() && why.unwrap().starts_with("dmz is VLAN 20 on enp129s0f0np0 already"));
    }

    #[test]
    fn devices_used_by_the_host_are_left_alone_or_detached() {
        let address = json!([{ "family": "inet", "scope": "global", "local": "10.0.0.1" }]);
        let addressed = with(device("eth0"), "addr_info", address);
        let bridge = with(device("eth0"), "linkinfo", json!({ "info_kind": "bridge" }));
        let cases = [
            (device("eth1"), "there is no device eth0"),
            (
                addressed.clone(),
                "eth0 has the host's own address 10.0.0.1: make a bridge yourself and use `bridge`",
            ),
            (with(device("eth0"), "master", "bond0".into()), "eth0 belongs to bond0 already"),
            (bridge, "eth0 is a bridge itself: name it as `bridge`"),
        ];
        for (link, reason) in cases {
            let (steps, why) = plan_on(&links(&[link]), "eth0", Vlans::Untagged);
            assert!(steps.is_empty() && why.as_ref().unwrap().starts_with(reason), "{steps:?} {why:?}");
        }
        let ours = links(&[with(addressed, "master", "hfb-1f".into())]);
        let (steps, why) = plan_on(&ours, "eth0", Vlans::Untagged);
        assert!(steps == [Step::DetachPort("eth0".into())] && why.is_some(), "it got its address later");
    }
}
