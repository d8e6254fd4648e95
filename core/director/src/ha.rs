//! What high availability could do now: where the machines of a host would go if it died, and whether all of them have a place then.
//! And the host's own judgement when it is alone: whether others may have started its machines.

use crate::migration::{PlannedMigration, place_in_order};
use crate::vms::{PendingReason, place};
use alloc::string::ToString;
use alloc::vec::Vec;
use core::cmp::Reverse;
use holdfast_cluster::{
    ClusterMap, Command, CommandResult, DesiredState, NewVm, NodeState, SingleCommand, UnixSeconds, Vm, apply,
};
use holdfast_types::{NodeId, write_quorum};

/// Where the machines of a host would be started if it died now.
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

/// The machines that would find no place if one host died, with that host. Those that stay on their host by wish are not among them.
pub fn unprotected_vms(map: &ClusterMap, clock: UnixSeconds) -> Vec<(NodeId, PlannedMigration)> {
    let hosts = map.hosts.keys().filter(|node| map.nodes.get(node).is_some_and(|n| n.state.is_responsive()));
    let stays = |leaves: &PlannedMigration| map.vms.get(&leaves.vm).is_some_and(|vm| vm.pinned);
    let of = |node: &NodeId| {
        let waits =
            simulate_host_failure(map, *node, clock).into_iter().filter(|l| l.to.is_err() && !stays(l));
        waits.map(|leaves| (*node, leaves)).collect::<Vec<_>>()
    };
    hosts.flat_map(of).collect()
}

/// Whether each machine that has a place now, and the new one, would find one if a host died. A single host keeps no room.
pub fn has_failover_capacity_for(map: &ClusterMap, new: &NewVm, clock: UnixSeconds) -> bool {
    if map.hosts.len() < 2 || new.pinned {
        return true;
    }
    let mut next = map.clone();
    let made = NewVm { task: None, wanted: DesiredState::Running, ..new.clone() };
    let Ok(CommandResult::Vm(id)) = apply(&mut next, Command::CreateVm(made.into())) else { return true };
    let node = match next.vms.get(&id).map(|vm| place(&next, vm, clock)) {
        Some(Ok(node)) => node,
        // It waits for something else than room.
        waits => return !matches!(waits, Some(Err(PendingReason::NoHost { lacks: None, .. }))),
    };
    let start = Command::StartVm { vm: id, expect: None, node, now: clock };
    apply(&mut next, start).is_err()
        || unprotected_vms(&next, clock).len() <= unprotected_vms(map, clock).len()
}

/// Whether others may have started a machine of this node elsewhere, by whom it hears. They need a majority of the nodes, and the
/// machine's disks: as long as this node reaches a write quorum of each segment, nobody else does.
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
