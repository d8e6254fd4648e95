//! The bridges that implement guest networks on this host. Some belong to the host's own configuration. This
//! module creates the others on a device or VLAN, and recreates them if they disappear.
//!
//! The host never loses its own connectivity. A device is left alone if it has a host address or belongs to
//! another bridge. A device that gets an address later is removed from its bridge.

use crate::links::{self, Link, disable_ipv6, run};
use std::collections::BTreeMap;
use std::io;

/// A bridge that guests need.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bridge {
    pub name: String,
    /// The uplink to create the bridge on. `None` means that the host's own configuration provides the
    /// bridge.
    pub uplink: Option<Uplink>,
}

/// The network device that connects a bridge to the outside.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Uplink {
    pub device: String,
    /// The VLAN ID to use on `device`.
    pub vlan: Option<u16>,
}

/// The availability of the required bridges on this host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BridgeStatus {
    /// Names of the available bridges.
    pub bridges: Vec<String>,
    /// A human-readable reason for each missing bridge, by bridge name.
    pub missing: BTreeMap<String, String>,
}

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

/// Creates the `needed` bridges, deletes obsolete ones, and reports which are available.
///
/// Devices created here get `owner` as their alias. Only devices with that alias are ever deleted.
pub async fn reconcile_bridges(owner: &str, needed: &[Bridge]) -> io::Result<BridgeStatus> {
    let links = links::all().await?;
    let mut found = BridgeStatus::default();
    for bridge in needed {
        let (steps, mut why) = plan(&links, owner, bridge);
        for step in steps {
            if let Err(error) = execute_step(&step, owner, bridge).await {
                why = Some(error.to_string());
                break;
            }
        }
        match why {
            None => found.bridges.push(bridge.name.clone()),
            Some(why) => drop(found.missing.insert(bridge.name.clone(), why)),
        }
    }
    let is_needed = |link: &&Link| needed.iter().any(|b| b.name == link.name || vlan_device(b) == link.name);
    for link in links.iter().filter(|link| link.alias == owner && !is_needed(link)) {
        run(&["link", "delete", "dev", &link.name]).await?;
    }
    Ok(found)
}

/// Returns the name of a bridge's VLAN device. It derives from the bridge name, because the uplink name may
/// be too long for a suffix.
fn vlan_device(bridge: &Bridge) -> String {
    format!("hfv{}", bridge.name.trim_start_matches("hfb"))
}

/// Returns the steps to execute for a bridge, and the reason if the bridge cannot be provided.
fn plan(links: &[Link], owner: &str, bridge: &Bridge) -> (Vec<Step>, Option<String>) {
    let find = |name: &str| links.iter().find(|link| link.name == name);
    let own = find(&bridge.name);
    let Some(uplink) = &bridge.uplink else {
        let is_there = own.is_some_and(Link::is_bridge);
        return (Vec::new(), (!is_there).then(|| format!("there is no bridge {}", bridge.name)));
    };
    let refused = |why: String| (Vec::new(), Some(why));
    let Some(device) = find(&uplink.device) else {
        return refused(format!("there is no device {}", uplink.device));
    };
    if let Some(other) = own.filter(|link| !link.alias.is_empty() && link.alias != owner) {
        return refused(format!(
            "device {} already exists and is managed by another program or node",
            other.name
        ));
    }
    let port = match uplink.vlan {
        None => uplink.device.clone(),
        Some(_) => vlan_device(bridge),
    };
    if let Some(why) = uplink_conflict(links, device, bridge, uplink.vlan) {
        let is_ours = uplink.vlan.is_none() && device.master.as_ref() == Some(&bridge.name);
        let leave = is_ours.then_some(Step::DetachPort(port));
        return (leave.into_iter().collect(), Some(why));
    }
    let mut steps = Vec::new();
    let mark = |steps: &mut Vec<Step>, name: &str| {
        if find(name).is_none_or(|link| link.alias != owner) {
            steps.push(Step::Mark(name.to_owned()));
        }
    };
    if own.is_none() {
        steps.push(Step::CreateBridge);
    }
    mark(&mut steps, &bridge.name);
    if let Some(vlan) = uplink.vlan {
        if find(&port).is_none() {
            steps.push(Step::CreateVlan(vlan));
        }
        mark(&mut steps, &port);
    }
    if find(&port).is_none_or(|link| link.master.as_ref() != Some(&bridge.name)) {
        steps.push(Step::AttachPort(port.clone()));
    }
    let mut devices = vec![&uplink.device, &port, &bridge.name];
    devices.dedup();
    let down = devices.into_iter().filter(|name| !find(name).is_some_and(Link::is_up));
    steps.extend(down.map(|name| Step::Up(name.clone())));
    (steps, None)
}

/// Returns the reason why `device`, or the given VLAN on it, must not be attached to the bridge.
fn uplink_conflict(links: &[Link], device: &Link, bridge: &Bridge, vlan: Option<u16>) -> Option<String> {
    let name = &device.name;
    if let Some(vlan) = vlan {
        let is_it = |link: &&Link| link.on.as_ref() == Some(name) && link.vlan() == Some(vlan);
        let other = links.iter().filter(is_it).find(|link| link.name != vlan_device(bridge))?;
        return Some(format!(
            "{} is VLAN {vlan} on {name} already: make a bridge on it yourself and use --bridge",
            other.name
        ));
    }
    if device.is_bridge() {
        return Some(format!("{name} is a bridge itself: use --bridge {name}"));
    }
    if let Some(address) = device.address() {
        return Some(format!(
            "{name} has the host's own address {address}: make a bridge yourself and use --bridge"
        ));
    }
    let master = device.master.as_ref().filter(|master| **master != bridge.name)?;
    Some(format!("{name} belongs to {master} already: use --bridge, or another device"))
}

async fn execute_step(step: &Step, owner: &str, bridge: &Bridge) -> io::Result<()> {
    let name = &bridge.name;
    match step {
        Step::CreateBridge => {
            run(&["link", "add", "name", name, "type", "bridge"]).await?;
            return disable_ipv6(name);
        }
        Step::CreateVlan(vlan) => {
            let device = bridge.uplink.as_ref().map_or("", |uplink| &uplink.device);
            let (own, vlan) = (vlan_device(bridge), vlan.to_string());
            run(&["link", "add", "link", device, "name", &own, "type", "vlan", "id", &vlan]).await?;
            return disable_ipv6(&own);
        }
        Step::Mark(device) => run(&["link", "set", "dev", device, "alias", owner]).await,
        Step::AttachPort(port) => run(&["link", "set", "dev", port, "master", name]).await,
        Step::DetachPort(port) => run(&["link", "set", "dev", port, "nomaster"]).await,
        Step::Up(device) => run(&["link", "set", "dev", device, "up"]).await,
    }
    .map(drop)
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

    fn on(device: &str, vlan: Option<u16>) -> Bridge {
        Bridge { name: "hfb-1f".into(), uplink: Some(Uplink { device: device.into(), vlan }) }
    }

    #[test]
    fn a_bridge_is_made_on_a_free_device_and_only_what_is_missing_is_done_again() {
        let free = links(&[device("eth1")]);
        let bridge = "hfb-1f".to_owned();
        let wanted = [
            Step::CreateBridge,
            Step::Mark(bridge.clone()),
            Step::AttachPort("eth1".into()),
            Step::Up(bridge.clone()),
        ];
        assert_eq!(plan(&free, OWNER, &on("eth1", None)), (wanted.to_vec(), None));

        let own = with(
            with(device("hfb-1f"), "ifalias", OWNER.into()),
            "linkinfo",
            json!({ "info_kind": "bridge" }),
        );
        let port = with(device("eth1"), "master", "hfb-1f".into());
        assert_eq!(plan(&links(&[port, own.clone()]), OWNER, &on("eth1", None)), (vec![], None));
        let fell_off = links(&[with(device("eth1"), "flags", json!([])), own]);
        let wanted = vec![Step::AttachPort("eth1".into()), Step::Up("eth1".into())];
        assert_eq!(plan(&fell_off, OWNER, &on("eth1", None)), (wanted, None));
    }

    #[test]
    fn a_vlan_leaves_the_device_to_the_host() {
        let address = json!([{ "family": "inet", "scope": "global", "local": "10.0.0.1" }]);
        let host = with(device("enp129s0f0np0"), "addr_info", address);
        let (steps, why) = plan(&links(std::slice::from_ref(&host)), OWNER, &on("enp129s0f0np0", Some(20)));
        assert_eq!(why, None);
        assert!(
            steps.contains(&Step::CreateVlan(20)) && steps.contains(&Step::AttachPort("hfv-1f".into())),
            "{steps:?}"
        );
        assert!(!steps.iter().any(|s| *s == Step::AttachPort("enp129s0f0np0".into())), "{steps:?}");
        let vlan = json!({ "info_kind": "vlan", "info_data": { "id": 20 } });
        let other = with(with(device("dmz"), "link", "enp129s0f0np0".into()), "linkinfo", vlan);
        let (steps, why) = plan(&links(&[host, other]), OWNER, &on("enp129s0f0np0", Some(20)));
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
                "eth0 has the host's own address 10.0.0.1: make a bridge yourself and use --bridge",
            ),
            (with(device("eth0"), "master", "bond0".into()), "eth0 belongs to bond0 already"),
            (bridge, "eth0 is a bridge itself: use --bridge eth0"),
        ];
        for (link, reason) in cases {
            let (steps, why) = plan(&links(&[link]), OWNER, &on("eth0", None));
            assert!(steps.is_empty() && why.as_ref().unwrap().starts_with(reason), "{steps:?} {why:?}");
        }
        let ours = links(&[with(addressed, "master", "hfb-1f".into())]);
        let (steps, why) = plan(&ours, OWNER, &on("eth0", None));
        assert!(steps == [Step::DetachPort("eth0".into())] && why.is_some(), "it got its address later");
    }
}
