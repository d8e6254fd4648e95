//! Command handlers for VM networks.

use super::{Changed, Outcome, check_limit, check_name};
use crate::network::{bridge_name, is_device_name};
use crate::{ClusterMap, CommandError, MAX_NETWORKS, Network, SingleResult, USER_NETWORK, Uplink, VLANS};
use alloc::string::ToString;
use holdfast_types::Growing;

pub(super) fn create(map: &mut ClusterMap, mut new: Growing<Network>) -> Outcome {
    check_name("network", &new.name)?;
    if new.name == USER_NETWORK || map.networks.contains_key(&new.name) {
        return Err(CommandError::NameTaken { what: "network".into(), name: new.name.clone() });
    }
    check_limit("networks", map.networks.len(), MAX_NETWORKS)?;
    match &new.uplink {
        Some(uplink) => {
            check_uplink(map, uplink)?;
            new.make_mut().bridge = bridge_name(map.version + 1);
        }
        None => check_device(&new.bridge)?,
    }
    map.networks.insert(new.name.clone(), new);
    Ok((SingleResult::Done, Changed::Yes))
}

fn check_uplink(map: &ClusterMap, uplink: &Uplink) -> Result<(), CommandError> {
    check_device(&uplink.device)?;
    if let Some(vlan) = uplink.vlan.filter(|vlan| !VLANS.contains(vlan)) {
        return Err(CommandError::BadVlan(vlan));
    }
    match map.networks.values().find(|network| network.uplink.as_ref() == Some(uplink)) {
        Some(taken) => {
            Err(CommandError::UplinkTaken { uplink: uplink.to_string(), network: taken.name.clone() })
        }
        None => Ok(()),
    }
}

fn check_device(name: &str) -> Result<(), CommandError> {
    match is_device_name(name) {
        true => Ok(()),
        false => Err(CommandError::BadDevice(name.chars().take(64).collect())),
    }
}

pub(super) fn delete(map: &mut ClusterMap, name: &str) -> Outcome {
    check_exists(map, name)?;
    let uses = |vm: &&Growing<crate::Vm>| vm.definition.interfaces.iter().any(|i| i.network == name);
    if let Some(vm) = map.vms.values().find(uses) {
        return Err(CommandError::NetworkUsed { name: name.to_string(), vm: vm.name.clone() });
    }
    map.networks.remove(name);
    Ok((SingleResult::Done, Changed::Yes))
}

/// Fails if no network has this name.
pub(super) fn check_exists(map: &ClusterMap, name: &str) -> Result<(), CommandError> {
    match map.networks.contains_key(name) {
        true => Ok(()),
        false => Err(CommandError::NoSuchName { what: "network".into(), name: name.to_string() }),
    }
}
