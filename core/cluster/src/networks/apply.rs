//! Command handlers for VM networks.

use crate::apply::{Changed, Outcome, check_limit, check_name};
use crate::networks::record::{bridge_name, is_device_name};
use crate::{ClusterMap, CommandError, MAX_NETWORKS, Network, ObjectType, SingleResult, USER_NETWORK};
use alloc::{format, string::String, string::ToString};
use holdfast_settings::{CREATED_BRIDGE_PREFIX, VLAN_IDS, Vlans};
use holdfast_types::Growing;

pub(crate) fn create(map: &mut ClusterMap, mut new: Growing<Network>) -> Outcome {
    check_name("network", &new.name)?;
    if new.name == USER_NETWORK || map.networks.contains_key(&new.name) {
        return Err(CommandError::NameTaken { what: ObjectType::Network, name: new.name.clone() });
    }
    check_limit("networks", map.networks.len(), MAX_NETWORKS)?;
    if let Vlans::Access(id) = new.vlans
        && !VLAN_IDS.contains(&id)
    {
        return Err(CommandError::BadVlan(id));
    }
    new.make_mut().id = map.version + 1;
    match &new.uplink {
        Some(uplink) => new.make_mut().bridge = bridge_on(map, uplink, &new)?,
        None if new.bridge.starts_with(CREATED_BRIDGE_PREFIX) => {
            check_device(&new.bridge)?;
            return Err(CommandError::ReservedBridge { bridge: new.bridge.clone() });
        }
        None => check_device(&new.bridge)?,
    }
    map.networks.insert(new.name.clone(), new);
    Ok((SingleResult::Done, Changed::Yes))
}

/// Returns the name of the bridge to create for a network on `uplink`.
///
/// A single VLAN gets a VLAN device with a bridge of its own. That device takes its frames away from every trunk. The
/// uplink itself can be in only one bridge, so trunks and the untagged network share it.
fn bridge_on(map: &ClusterMap, uplink: &str, new: &Network) -> Result<String, CommandError> {
    check_device(uplink)?;
    let mut bridge = bridge_name(new.id);
    for other in map.networks.values().filter(|other| other.uplink.as_deref() == Some(uplink)) {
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
