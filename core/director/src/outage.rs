//! Predicts what a host's absence means for the control plane and for the volumes.

use alloc::borrow::Cow;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use holdfast_cluster::{ClusterMap, Command, HostCommand, HostFault, apply};
use holdfast_types::{HostId, VolumeId, seal_quorum};

/// Returns the running hosts other than `host` that are in maintenance. Their operators may switch them off at any moment.
pub fn others_in_maintenance(map: &ClusterMap, host: HostId) -> Vec<HostId> {
    map.in_maintenance().filter(|other| *other != host && map.is_responsive(*other)).collect()
}

/// Returns the map in which the leader has marked `hosts` as down.
pub fn with_hosts_down<'a>(map: &'a ClusterMap, hosts: &[HostId]) -> Cow<'a, ClusterMap> {
    let mut after = Cow::Borrowed(map);
    for host in hosts.iter().filter_map(|id| map.hosts.get(id)) {
        let down = HostCommand::Down { host: host.id, incarnation: host.incarnation };
        // The command was derived from this map, so it cannot fail.
        let _ = apply(after.to_mut(), Command::Host(down));
    }
    after
}

/// Returns true if more than half of the `voters` would still respond and write without `host`.
pub fn has_majority_without(map: &ClusterMap, voters: &[HostId], host: HostId) -> bool {
    hosts_needed_without(map, voters, host) == 0
}

/// Returns the number of new voters that give the running ones a majority without `host`.
pub fn hosts_needed_without(map: &ClusterMap, voters: &[HostId], host: HostId) -> usize {
    (voters.len() + 1).saturating_sub(2 * responding_voters(map, voters, &[host]))
}

/// Returns the number of `voters` that would still respond and write without the `failed` hosts.
pub(crate) fn responding_voters(map: &ClusterMap, voters: &[HostId], failed: &[HostId]) -> usize {
    let responds = |voter: &&HostId| {
        map.hosts
            .get(voter)
            .is_some_and(|n| n.state.is_responsive() && n.service.fault != Some(HostFault::CannotWrite))
    };
    voters.iter().filter(|voter| !failed.contains(voter)).filter(responds).count()
}

/// Returns the volumes whose I/O waits, and which have a copy on `host` that cannot be reached.
pub fn volumes_waiting_for(map: &ClusterMap, host: HostId) -> BTreeSet<VolumeId> {
    let waiting = map.segments.on_host(host).filter(|info| {
        let set = &info.active.set;
        let needed = seal_quorum(set.len()).max(info.min_copies.into());
        set.iter().filter(|copy| map.reachable(copy)).count() < needed
            && info.members.iter().any(|copy| copy.host == host && !map.reachable(copy))
    });
    waiting.map(|info| info.key.segment.volume).collect()
}

/// Returns the volumes whose I/O would wait for as long as `host` is stopped.
///
/// A segment continues if its other in-sync copies can activate a smaller set, and are enough for writes.
/// Two copies therefore continue on one, although they lose their write quorum.
pub fn volumes_blocked_without(map: &ClusterMap, host: HostId) -> BTreeSet<VolumeId> {
    let blocked = map.segments.on_host(host).filter(|info| {
        let reachable = || info.active.set.iter().filter(|copy| map.reachable(copy));
        let needed = seal_quorum(info.active.set.len()).max(info.min_copies.into());
        reachable().any(|copy| copy.host == host) && reachable().count() <= needed
    });
    blocked.map(|info| info.key.segment.volume).collect()
}
