//! Records the networks of a VM in its backups, and finds those that a restore lacks.
//!
//! The restore of one VM creates no network, because the new hosts may have other devices and VLANs.

use holdfast_api::networks::AddNetwork;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{ClusterMap, USER_NETWORK};
use holdfast_vms::blueprint::Blueprint;
use holdfast_vms::network_definitions::definition;
use std::collections::{BTreeMap, BTreeSet};

/// The networks that a cluster lacks for some VMs, each with its definition if a backup has it.
#[derive(Default)]
pub struct MissingNetworks(BTreeMap<String, Option<AddNetwork>>);

/// Returns the names of a VM's networks.
pub fn names(vm: &Blueprint) -> BTreeSet<&str> {
    vm.interfaces.iter().map(|interface| interface.network.as_str()).collect()
}

/// Returns the requests that would add the networks of a VM again.
pub(super) fn definitions(map: &ClusterMap, vm: &Blueprint) -> Vec<AddNetwork> {
    names(vm).into_iter().filter_map(|name| map.networks.get(name)).map(|it| definition(it)).collect()
}

/// Returns the replacement for each of the networks in `used` that gets one. `only` replaces a single network.
pub fn replacements(
    used: &BTreeSet<&str>,
    only: Option<&str>,
    named: &BTreeMap<String, String>,
) -> Result<BTreeMap<String, String>, ApiError> {
    let list = if used.is_empty() { "none".into() } else { Vec::from_iter(used.iter().copied()).join(", ") };
    let invalid = |what: String| {
        Err(ApiError::new(ErrorKind::Invalid, what)
            .hint("use `networks` with OLD=NEW for each network of the backup that you want to replace"))
    };
    if let Some(unknown) = named.keys().find(|old| !used.contains(old.as_str())) {
        return invalid(format!("the backup has no network {unknown}; it has {list}"));
    }
    match only {
        None => Ok(named.clone()),
        Some(new) if used.len() > 1 => {
            invalid(format!("network {new} would join the separate networks {list}"))
        }
        Some(_) if !named.is_empty() => invalid(format!("network {list} has two replacements")),
        Some(new) => Ok(used.iter().map(|old| (old.to_string(), new.into())).collect()),
    }
}

impl MissingNetworks {
    /// Moves a VM's interfaces to their replacements, and notes the networks that the cluster then lacks.
    pub fn connect(
        &mut self,
        map: &ClusterMap,
        vm: &mut Blueprint,
        recorded: &[AddNetwork],
        replacements: &BTreeMap<String, String>,
    ) {
        for name in vm.interfaces.iter_mut().map(|interface| &mut interface.network) {
            if let Some(new) = replacements.get(name) {
                name.clone_from(new);
            }
            if name != USER_NETWORK && !map.networks.contains_key(name.as_str()) {
                let known = self.0.entry(name.clone()).or_default();
                *known = known.take().or_else(|| recorded.iter().find(|it| it.name == *name).cloned());
            }
        }
    }

    /// Fails if a network is missing. The error names all, each with the command that adds it.
    pub fn check(&self) -> Result<(), ApiError> {
        if self.0.is_empty() {
            return Ok(());
        }
        let names: Vec<&str> = self.0.keys().map(String::as_str).collect();
        let steps = self.0.iter().map(|(name, definition)| match definition.as_ref().and_then(command) {
            Some(command) => format!("run `{command}`"),
            None => format!("add network {name}"),
        });
        let steps = Vec::from_iter(steps).join(" and ");
        let plural = if names.len() == 1 { "" } else { "s" };
        let what = format!("this cluster lacks the network{plural} {}", names.join(", "));
        Err(ApiError::new(ErrorKind::NotFound, what)
            .hint(format!("{steps}, or replace a network with `networks` OLD=NEW")))
    }
}

/// Returns the command that adds a network, unless a shell would interpret it. An intruder may have written the backup.
fn command(network: &AddNetwork) -> Option<String> {
    let AddNetwork { name, bridge, uplink, vlan, trunk } = network;
    let vlan = vlan.map(|id| id.to_string());
    let mut words = vec![name.as_str()];
    for (option, value) in [("--bridge", bridge), ("--uplink", uplink), ("--vlan", &vlan), ("--trunk", trunk)]
    {
        words.extend(value.iter().flat_map(|value| [option, value]));
    }
    let is_plain = words.iter().all(|word| holdfast_text::shell_word(word) == *word);
    is_plain.then(|| format!("holdfast network add {}", words.join(" ")))
}
