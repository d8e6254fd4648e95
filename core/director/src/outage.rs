//! Predicts what the absence of hosts means for the control plane and for the volumes.

use crate::promise::MAX_NAMED;
use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;
use holdfast_cluster::{ClusterMap, HostFault};
use holdfast_types::text::name_some;
use holdfast_types::{HostId, VolumeId};

/// The effects of the absence of some hosts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outage {
    pub lacks_majority: bool,
    /// The volumes whose I/O waits.
    pub stopped: BTreeSet<VolumeId>,
}

impl Outage {
    /// Returns the effects of the absence of `hosts`, in addition to those that are away now.
    pub fn of(map: &ClusterMap, voters: &[HostId], hosts: &[HostId]) -> Self {
        Self { lacks_majority: lacks_majority(map, voters, hosts), stopped: map.volumes_stopped_by(hosts) }
    }

    /// Returns the effects of switching off `host`. The other hosts in maintenance count as off.
    pub fn of_planned_stop(map: &ClusterMap, voters: &[HostId], host: HostId) -> Self {
        let resting = others_in_maintenance(map, host);
        let mut outage = Self::of(map, voters, &[&resting[..], &[host]].concat());
        if !resting.is_empty() {
            // Keeping this host on does not help a volume that has no copy here.
            outage.stopped.retain(|volume| map.segments.hosts_of_volume(*volume).any(|it| it == host));
        }
        outage
    }

    /// Names the other hosts in maintenance, if they make this planned stop of `host` worse.
    pub fn blame_on_maintenance(&self, map: &ClusterMap, voters: &[HostId], host: HostId) -> Option<String> {
        let resting = others_in_maintenance(map, host);
        let is_worse = !resting.is_empty() && *self != Self::of(map, voters, &[host]);
        is_worse.then(|| name_some(resting.iter().map(|other| map.host_name(*other)), MAX_NAMED))
    }
}

/// Returns the running hosts other than `host` that are in maintenance. Their operators may switch them off at any moment.
fn others_in_maintenance(map: &ClusterMap, host: HostId) -> Vec<HostId> {
    map.in_maintenance().filter(|other| *other != host && map.is_responsive(*other)).collect()
}

/// Returns true if more than half of the `voters` would still respond and write without `host`.
pub fn has_majority_without(map: &ClusterMap, voters: &[HostId], host: HostId) -> bool {
    !lacks_majority(map, voters, &[host])
}

pub(crate) fn lacks_majority(map: &ClusterMap, voters: &[HostId], failed: &[HostId]) -> bool {
    2 * responding_voters(map, voters, failed) <= voters.len()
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
