//! Predicts what a node's absence means for the control plane and for the volumes.

use alloc::collections::BTreeSet;
use holdfast_cluster::{ClusterMap, NodeFault};
use holdfast_types::{NodeId, VolumeId, seal_quorum};

/// Returns true if more than half of the `voters` would still respond and write without `node`.
pub fn has_majority_without(map: &ClusterMap, voters: &[NodeId], node: NodeId) -> bool {
    hosts_needed_without(map, voters, node) == 0
}

/// Returns the number of new voters that give the running ones a majority without `node`.
pub fn hosts_needed_without(map: &ClusterMap, voters: &[NodeId], node: NodeId) -> usize {
    let responds = |voter: &&NodeId| {
        map.nodes
            .get(voter)
            .is_some_and(|n| n.state.is_responsive() && n.service.fault != Some(NodeFault::CannotWrite))
    };
    let running = voters.iter().filter(|voter| **voter != node).filter(responds).count();
    (voters.len() + 1).saturating_sub(2 * running)
}

/// Returns the volumes whose I/O waits, and which have a copy on `node` that cannot be reached.
pub fn volumes_waiting_for(map: &ClusterMap, node: NodeId) -> BTreeSet<VolumeId> {
    let waiting = map.segments.on_node(node).filter(|info| {
        let set = &info.active.set;
        let needed = seal_quorum(set.len()).max(info.min_copies.into());
        set.iter().filter(|copy| map.reachable(copy)).count() < needed
            && info.members.iter().any(|copy| copy.node == node && !map.reachable(copy))
    });
    waiting.map(|info| info.key.segment.volume).collect()
}

/// Returns the volumes whose I/O would wait for as long as `node` is stopped.
///
/// A segment continues if its other in-sync copies can activate a smaller set, and are enough for writes.
/// Two copies therefore continue on one, although they lose their write quorum.
pub fn volumes_blocked_without(map: &ClusterMap, node: NodeId) -> BTreeSet<VolumeId> {
    let blocked = map.segments.on_node(node).filter(|info| {
        let reachable = || info.active.set.iter().filter(|copy| map.reachable(copy));
        let needed = seal_quorum(info.active.set.len()).max(info.min_copies.into());
        reachable().any(|copy| copy.node == node) && reachable().count() <= needed
    });
    blocked.map(|info| info.key.segment.volume).collect()
}
