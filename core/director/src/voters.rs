//! Chooses the voters of a cluster that has more nodes than votes (docs/decisions/0072).
//!
//! A voter that stays away gives its vote to a live node. A healthy voter does so only if that spreads the votes better
//! over the failure domains.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use holdfast_cluster::{ClusterMap, Node, NodeState};
use holdfast_types::{Duration, NodeId, Time};

/// Time for which a voter may be down or have a fault. It covers a restart of its daemon.
const REPLACE_AFTER: Duration = Duration::from_secs(30);

/// A vote that passes from one node to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VoterSwap {
    pub from: NodeId,
    pub to: NodeId,
}

/// The time since which each voter is unfit.
#[derive(Clone, Debug, Default)]
pub struct VoterPlanner(BTreeMap<NodeId, Time>);

impl VoterPlanner {
    /// Returns the next swap. `candidates` are the non-voters whose logs are current. Call this regularly on every node,
    /// so that a new leader knows the times.
    pub fn plan(
        &mut self,
        now: Time,
        map: &ClusterMap,
        leader: NodeId,
        voters: &[NodeId],
        candidates: &[NodeId],
    ) -> Option<VoterSwap> {
        let is_fit = |node: &&Node| node.state == NodeState::Up && node.service.fault.is_none();
        let (fit, unfit): (Vec<_>, Vec<_>) =
            voters.iter().filter_map(|id| map.nodes.get(id)).partition(is_fit);
        self.0 = unfit.iter().map(|node| (node.id, self.0.get(&node.id).copied().unwrap_or(now))).collect();
        let votes_beside =
            |node: &Node| fit.iter().filter(|voter| voter.failure_domain == node.failure_domain).count();
        let candidates = candidates.iter().filter_map(|id| map.nodes.get(id)).filter(is_fit);
        let to = candidates
            .filter(|node| !map.is_in_maintenance(node.id))
            .min_by_key(|node| votes_beside(node))?;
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
