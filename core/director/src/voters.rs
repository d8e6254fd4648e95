//! Chooses the voters of a cluster that has more hosts than votes (docs/decisions/0072).
//!
//! A voter that stays away gives its vote to a live host. A healthy voter does so only if that spreads the votes better
//! over the failure domains.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use holdfast_cluster::{ClusterMap, Host, HostState};
use holdfast_types::{Duration, HostId, Time};

/// Time for which a voter may be down or have a fault. It covers a restart of its daemon.
const REPLACE_AFTER: Duration = Duration::from_secs(30);

/// A vote that passes from one host to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VoterSwap {
    pub from: HostId,
    pub to: HostId,
}

/// The time since which each voter is unfit.
#[derive(Clone, Debug, Default)]
pub struct VoterPlanner(BTreeMap<HostId, Time>);

impl VoterPlanner {
    /// Returns the next swap. `candidates` are the non-voters whose logs are current. Call this regularly on every host,
    /// so that a new leader knows how long each voter has been unfit.
    pub fn plan(
        &mut self,
        now: Time,
        map: &ClusterMap,
        leader: HostId,
        voters: &[HostId],
        candidates: &[HostId],
    ) -> Option<VoterSwap> {
        let is_fit = |host: &&Host| host.state == HostState::Up && host.service.fault.is_none();
        let (fit, unfit): (Vec<_>, Vec<_>) =
            voters.iter().filter_map(|id| map.hosts.get(id)).partition(is_fit);
        self.0 = unfit.iter().map(|host| (host.id, self.0.get(&host.id).copied().unwrap_or(now))).collect();
        let votes_beside =
            |host: &Host| fit.iter().filter(|voter| voter.failure_domain == host.failure_domain).count();
        let candidates = candidates.iter().filter_map(|id| map.hosts.get(id)).filter(is_fit);
        let to = candidates
            .filter(|host| !map.is_in_maintenance(host.id))
            .min_by_key(|host| votes_beside(host))?;
        let from = if unfit.is_empty() {
            let crowded =
                fit.iter().filter(|voter| voter.id != leader).max_by_key(|voter| votes_beside(voter));
            crowded.filter(|voter| votes_beside(voter) > votes_beside(to) + 1)?
        } else {
            unfit.iter().find(|voter| voter.id != leader && now.since(self.0[&voter.id]) >= REPLACE_AFTER)?
        };
        Some(VoterSwap { from: from.id, to: to.id })
    }
}
