//! High-availability analysis. Predicts where a host's VMs would restart if it died, and whether they would
//! all fit. Also lets an isolated host determine whether its VMs may have been restarted elsewhere.

use crate::migration::{PlannedMigration, place_in_order};
use crate::outage::has_majority_without;
use crate::vms::{PendingReason, place};
use alloc::string::ToString;
use alloc::vec::Vec;
use core::cmp::Reverse;
use holdfast_cluster::{
    ClusterMap, Command, CommandResult, DesiredState, NewVm, NodeState, SingleCommand, UnixSeconds, Vm, apply,
};
use holdfast_types::{NodeId, write_quorum};

/// Predicts where the VMs of `node` would restart if it died now. None restarts unless the other `voters`
/// keep a majority.
pub fn predict_failover(
    map: &ClusterMap,
    voters: &[NodeId],
    node: NodeId,
    clock: UnixSeconds,
) -> Vec<PlannedMigration> {
    let mut vms = simulate_host_failure(map, node, clock);
    if !has_majority_without(map, voters, node) {
        let reason = "the control plane would have no majority without this node";
        vms.iter_mut().for_each(|vm| vm.to = Err(reason.to_string()));
    }
    vms
}

/// Predicts where the VMs of `node` would fit if it died now. Considers only the hosts' capacity.
pub fn simulate_host_failure(map: &ClusterMap, node: NodeId, clock: UnixSeconds) -> Vec<PlannedMigration> {
    let mut next = map.clone();
    next.nodes.get_mut(&node).into_iter().for_each(|n| n.state = NodeState::Down);
    let is_here = |vm: &&Vm| vm.wanted == DesiredState::Running && vm.run.is_some_and(|run| run.node == node);
    let mut here: Vec<&Vm> = map.vms.values().map(|vm| &**vm).filter(is_here).collect();
    here.sort_by_key(|vm| Reverse(vm.priority));
    let place = |next: &ClusterMap, vm: &Vm| place(next, vm, clock).map_err(|waits| waits.to_string());
    place_in_order(next, here, place, |_, vm, node| {
        Some(SingleCommand::StartVm { vm: vm.id, expect: vm.run.map(|run| run.process), node, now: clock })
    })
}

/// Returns each VM that would not restart if its host died, paired with that host. Pinned VMs are excluded.
pub fn unprotected_vms(
    map: &ClusterMap,
    voters: &[NodeId],
    clock: UnixSeconds,
) -> Vec<(NodeId, PlannedMigration)> {
    left_behind(map, |node| predict_failover(map, voters, node, clock))
}

/// Returns the part of [`unprotected_vms`] that no other host has the capacity for.
pub fn vms_without_capacity(map: &ClusterMap, clock: UnixSeconds) -> Vec<(NodeId, PlannedMigration)> {
    left_behind(map, |node| simulate_host_failure(map, node, clock))
}

fn left_behind(
    map: &ClusterMap,
    predict: impl Fn(NodeId) -> Vec<PlannedMigration>,
) -> Vec<(NodeId, PlannedMigration)> {
    let hosts = map.hosts.keys().filter(|node| map.nodes.get(node).is_some_and(|n| n.state.is_responsive()));
    let stays = |leaves: &PlannedMigration| map.vms.get(&leaves.vm).is_some_and(|vm| vm.pinned);
    let of = |node: &NodeId| {
        let waits = predict(*node).into_iter().filter(|l| l.to.is_err() && !stays(l));
        waits.map(|leaves| (*node, leaves)).collect::<Vec<_>>()
    };
    hosts.flat_map(of).collect()
}

/// Returns true if adding `new` does not increase the number of VMs that could not restart after a host
/// failure. Always returns true for a pinned VM or a single-host cluster, because neither can fail over.
pub fn has_failover_capacity_for(map: &ClusterMap, new: &NewVm, clock: UnixSeconds) -> bool {
    if map.hosts.len() < 2 || new.pinned {
        return true;
    }
    let mut next = map.clone();
    let made = NewVm { task: None, wanted: DesiredState::Running, ..new.clone() };
    let Ok(CommandResult::Vm(id)) = apply(&mut next, Command::CreateVm(made.into())) else { return true };
    let node = match next.vms.get(&id).map(|vm| place(&next, vm, clock)) {
        Some(Ok(node)) => node,
        // The new VM cannot be placed at all. Return false only if the reason is a lack of memory.
        waits => return !matches!(waits, Some(Err(PendingReason::NoHost { lacks: None, .. }))),
    };
    let start = Command::StartVm { vm: id, expect: None, node, now: clock };
    apply(&mut next, start).is_err()
        || vms_without_capacity(&next, clock).len() <= vms_without_capacity(map, clock).len()
}

/// Returns true if other nodes may have restarted this node's VM elsewhere. `hears` reports whether this node
/// receives heartbeats from a peer.
///
/// A restart needs a majority of the nodes and a write quorum for every segment of the VM's disks. If this
/// node's side of a partition has either, the other side cannot have restarted the VM.
pub fn may_run_elsewhere(map: &ClusterMap, me: NodeId, hears: impl Fn(NodeId) -> bool, vm: &Vm) -> bool {
    let is_near = |node: NodeId| node == me || hears(node);
    let near = map.nodes.keys().filter(|node| is_near(**node)).count();
    if 2 * near > map.nodes.len() || vm.pinned {
        return false;
    }
    let mut segments = vm.definition.disks.iter().flat_map(|disk| map.segments_of(disk.volume));
    segments.any(|segment| {
        let set = &segment.active.set;
        set.iter().filter(|copy| is_near(copy.node)).count() < write_quorum(set.len())
    })
}
