//! Converts the disks of a pool into candidates for holdfast-placement.

use crate::{ClusterMap, Disk, DiskState, HostState};
use alloc::vec::Vec;
use holdfast_placement::Candidate;
use holdfast_types::ReplicaRef;

/// Returns the pool's healthy disks that are neither full nor evacuating. Skips hosts whose daemon has never
/// started.
pub(crate) fn candidates(map: &ClusterMap, pool: &str) -> Vec<Candidate> {
    let candidate = |d: &Disk| {
        let host = map.hosts.get(&d.host).filter(|n| n.incarnation.0 > 0)?;
        Some(Candidate {
            replica: ReplicaRef { host: d.host, disk: d.id, incarnation: d.incarnation },
            size: d.size,
            copies: map.copies_on_disk(d),
            up: host.state == HostState::Up,
            slow: map.is_slow(d.id),
        })
    };
    let usable = map.disks.values().filter(|d| d.pool == pool && d.state == DiskState::Ok);
    usable.filter(|d| !d.is_evacuating).filter_map(candidate).collect()
}
