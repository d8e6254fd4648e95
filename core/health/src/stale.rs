//! The problem of volumes whose reachable copies are stale, and the losses of continuing with those.

use crate::disk_problems::take_back;
use crate::segments::name_list;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{format, string::String, vec::Vec};
use holdfast_alarm::{Code, Problem, Subject};
use holdfast_cluster::{ClusterMap, StaleVolume};
use holdfast_types::{HostId, VolumeId};

type StaleVolumes = BTreeMap<VolumeId, StaleVolume>;

pub(crate) fn stale_problem(map: &ClusterMap, stale: &StaleVolumes) -> Option<Problem> {
    let volumes = names(map, stale, |_| true)?;
    let current = BTreeSet::from_iter(stale.values().flat_map(|it| it.current_hosts.iter().copied()));
    let (has, lacks) = (map.host_names(current.iter().copied()), stale_hosts(map, stale));
    let what =
        format!("I/O to {volumes} waits: the latest writes are on {has} only, and {lacks} had not caught up");
    let salvage = "`holdfast volume salvage --all`, which first says what is lost";
    let give_up = |host: &HostId| match (map.is_responsive(*host), map.host_name(*host)) {
        (true, _) => "`holdfast disk lost DISK --accept-loss`".into(),
        (false, name) => {
            format!("`holdfast host confirm-off {name}`, `holdfast host lost {name} --accept-loss`")
        }
    };
    let advice = if stale.values().all(|it| it.given_up == it.segments) {
        format!(
            "the copies on {has} are lost; {}; otherwise restore from a backup, or continue without those writes: run \
             {salvage}",
            take_back(map)
        )
    } else {
        let steps = Vec::from_iter(current.iter().map(give_up)).join(", ");
        format!(
            "bring back {has} with its disks, and I/O continues without a loss; only if that is impossible, run \
             {steps} and {salvage}"
        )
    };
    Some(Problem::new(Code::CopiesStale, Subject::cluster(), what).advice(advice).affecting(stale.len()))
}

/// Returns sentences on what a salvage of these volumes loses.
pub fn stale_losses(map: &ClusterMap, stale: &StaleVolumes) -> Vec<String> {
    let Some(volumes) = names(map, stale, |_| true) else { return Vec::new() };
    let hosts = stale_hosts(map, stale);
    let mut losses = Vec::from([format!(
        "A salvage loses the writes to {volumes} that {hosts} has missed; `holdfast why` shows when it was away."
    )]);
    losses.extend(names(map, stale, |it| it.is_mixed).map(|volumes| {
        format!(
            "Old and new blocks may be mixed in {volumes}, because {hosts} had begun to catch up. \
             Earlier snapshots and their clones may be damaged too, so prefer a backup."
        )
    }));
    let uses_one = |vm: &holdfast_cluster::Vm| vm.spec.volumes().any(|id| stale.contains_key(&id));
    let running = map.real_vms().filter(|vm| vm.run.is_some() && uses_one(vm));
    let vms = Vec::from_iter(running.map(|vm| vm.name.as_str()));
    if !vms.is_empty() {
        losses.push(format!("A salvage cuts the power of {}.", name_list("virtual machine", vms)));
    }
    losses
}

fn names(map: &ClusterMap, stale: &StaleVolumes, is_meant: impl Fn(&StaleVolume) -> bool) -> Option<String> {
    let meant = stale.iter().filter(|(_, it)| is_meant(it));
    let names = Vec::from_iter(meant.filter_map(|(id, _)| Some(map.volumes.get(id)?.name.as_str())));
    (!names.is_empty()).then(|| name_list("volume", names))
}

fn stale_hosts(map: &ClusterMap, stale: &StaleVolumes) -> String {
    map.host_names(BTreeSet::from_iter(stale.values().flat_map(|it| it.stale_hosts.iter().copied())))
}
