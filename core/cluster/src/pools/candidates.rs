//! Converts the disks of a pool into candidates for holdfast-placement.

use crate::{ClusterMap, Disk, DiskState, NodeState};
use alloc::vec::Vec;
use holdfast_placement::Candidate;
use holdfast_types::ReplicaRef;

/// Returns the pool's healthy disks that are neither full nor evacuating. Skips nodes whose daemon has never
/// started.
pub(crate) fn candidates(map: &ClusterMap, pool: &str) -> Vec<Candidate> {
    let candidate = |d: &Disk| {
        let node = map.nodes.get(&d.node).filter(|n| n.incarnation.0 > 0)?;
        Some(Candidate {
            replica: ReplicaRef { node: d.node, disk: d.id, incarnation: d.incarnation },
            size: d.size,
            copies: map.copies_on_disk(d),
            up: node.state == NodeState::Up,
            slow: map.is_slow(d.id),
        })
    };
    let usable = map.disks.values().filter(|d| d.pool == pool && d.state == DiskState::Ok);
    usable.filter(|d| !d.is_evacuating).filter_map(candidate).collect()
}
