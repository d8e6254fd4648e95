//! Command handlers for VM networks.

use crate::apply::{Changed, Outcome, check_limit, check_name};
use crate::networks::record::{bridge_name, is_device_name};
use crate::{
    ClusterMap, CommandError, MAX_NETWORKS, Network, NetworkChange, NetworkDevice, ObjectType, SingleResult,
    USER_NETWORK,
};
use alloc::{format, string::String, string::ToString};
use holdfast_settings::{CREATED_BRIDGE_PREFIX, VLAN_IDS, Vlans};
use holdfast_types::Growing;

pub(crate) fn create(map: &mut ClusterMap, mut new: Growing<Network>) -> Outcome {
    check_name("network", &new.name)?;
    if new.name == USER_NETWORK || map.networks.contains_key(&new.name) {
        return Err(CommandError::NameTaken { what: ObjectType::Network, name: new.name.clone() });
    }
    check_limit("networks", map.networks.len(), MAX_NETWORKS)?;
    let id = map.version + 1;
    new.make_mut().id = id;
    new.make_mut().bridge = checked_bridge(map, &new, bridge_name(id))?;
    map.networks.insert(new.name.clone(), new);
    Ok((SingleResult::Done, Changed::Yes))
}

pub(crate) fn change(map: &mut ClusterMap, name: String, change: &NetworkChange) -> Outcome {
    check_exists(map, &name)?;
    let old = &map.networks[&name];
    let mut new =
        Network { vlans: change.vlans.as_ref().unwrap_or(&old.vlans).clone(), ..Network::clone(old) };
    match change.device.clone() {
        Some(NetworkDevice::Bridge(bridge)) => new = Network { bridge, uplink: None, ..new },
        Some(NetworkDevice::Uplink(uplink)) => new.uplink = Some(uplink),
        None => {}
    }
    if new == **old {
        return Ok((SingleResult::Done, Changed::No));
    }

    // Hosts never take a device out of a created bridge. With another device, it would join the old LAN to the new one.
    let has_vlan_device = |network: &Network| matches!(network.vlans, Vlans::Access(_));
    let keeps_device = new.uplink == old.uplink && !has_vlan_device(&new) && !has_vlan_device(old);
    let own_bridge = if keeps_device { old.bridge.clone() } else { bridge_name(map.version + 1) };
    new.bridge = checked_bridge(map, &new, own_bridge)?;

    let mut attached = map.vms.values().filter(|vm| vm.spec.interfaces.iter().any(|it| it.network == name));
    if let Some(vm) = attached.clone().find(|vm| vm.run.is_some() && !change.may_move_guests) {
        return Err(CommandError::NetworkHasGuests { name, vm: vm.name.clone() });
    }
    if let Some(vm) = attached.find(|vm| vm.migration.is_some()) {
        return Err(CommandError::VmMigrates { name: vm.name.clone() });
    }

    new.last_change = map.version + 1;
    map.networks.insert(name, new.into());
    Ok((SingleResult::Done, Changed::Yes))
}

/// Checks a network's device and VLANs, and returns its bridge. A network on an uplink gets `own_bridge`, unless it must
/// share that of another network.
fn checked_bridge(map: &ClusterMap, new: &Network, own_bridge: String) -> Result<String, CommandError> {
    if let Vlans::Access(id) = new.vlans
        && !VLAN_IDS.contains(&id)
    {
        return Err(CommandError::BadVlan(id));
    }
    if let Some(uplink) = &new.uplink {
        return bridge_on(map, uplink, new, own_bridge);
    }

    check_device(&new.bridge)?;
    match new.bridge.starts_with(CREATED_BRIDGE_PREFIX) {
        true => Err(CommandError::ReservedBridge { bridge: new.bridge.clone() }),
        false => Ok(new.bridge.clone()),
    }
}

/// Returns the name of the bridge to create for a network on `uplink`.
///
/// A single VLAN gets a VLAN device with a bridge of its own. That device takes its frames away from every trunk. The
/// uplink itself can be in only one bridge, so trunks and the untagged network share it.
fn bridge_on(
    map: &ClusterMap,
    uplink: &str,
    new: &Network,
    mut bridge: String,
) -> Result<String, CommandError> {
    check_device(uplink)?;
    let others = map.networks.values().filter(|other| other.name != new.name);
    for other in others.filter(|other| other.uplink.as_deref() == Some(uplink)) {
        let taken = |uplink| Err(CommandError::UplinkTaken { uplink, network: other.name.clone() });
        match (&new.vlans, &other.vlans) {
            (Vlans::Untagged, Vlans::Untagged) => return taken(uplink.into()),
            (Vlans::Access(id), vlans) | (vlans, Vlans::Access(id)) => {
                if vlans.contains(*id) {
                    return taken(format!("VLAN {id} on {uplink}"));
                }
            }
            _ => bridge.clone_from(&other.bridge),
        }
    }
    Ok(bridge)
}

fn check_device(name: &str) -> Result<(), CommandError> {
    match is_device_name(name) {
        true => Ok(()),
        false => Err(CommandError::BadDevice(name.chars().take(64).collect())),
    }
}

pub(crate) fn delete(map: &mut ClusterMap, name: &str) -> Outcome {
    check_exists(map, name)?;
    let uses = |vm: &&Growing<crate::Vm>| vm.spec.interfaces.iter().any(|i| i.network == name);
    if let Some(vm) = map.vms.values().find(uses) {
        return Err(CommandError::NetworkUsed { name: name.to_string(), vm: vm.name.clone() });
    }
    map.networks.remove(name);
    Ok((SingleResult::Done, Changed::Yes))
}

/// Fails if no network has this name.
pub(crate) fn check_exists(map: &ClusterMap, name: &str) -> Result<(), CommandError> {
    match map.networks.contains_key(name) {
        true => Ok(()),
        false => Err(CommandError::NoSuchName { what: ObjectType::Network, name: name.to_string() }),
    }
}
