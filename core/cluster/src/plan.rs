//! Plans the grants that the leader proposes when segment owners are lost. This module extracts each
//! segment's state from the map, and holdfast-placement makes the decision.

use crate::{ClusterMap, NodeState, SingleCommand};
use alloc::{collections::BTreeSet, vec::Vec};
use holdfast_placement::{CopyAvailability, NextGrant, TakeoverInput, next_grant};
use holdfast_types::{ReplicaRef, SegmentCommand, SegmentId, SegmentInfo, SegmentKey};

/// Maximum number of grants per plan. The remaining grants follow in the next plan.
const MAX_GRANTS: usize = 512;

/// The grants to propose, and the segments that must wait.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ControlPlan {
    /// Grants to propose. Each is a compare-and-set.
    pub grants: Vec<SingleCommand>,
    /// Segments with too few reachable copies.
    pub waiting: Vec<BlockedSegment>,
    /// True if planning stopped at `MAX_GRANTS`. `waiting` may then be incomplete.
    pub is_partial: bool,
}

/// A segment with too few reachable copies for a new grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BlockedSegment {
    pub segment: SegmentKey,
    /// Number of reachable copies in the active in-sync set.
    pub reachable: usize,
    /// Number of reachable copies required.
    pub need: usize,
}

/// Plans grants for the segments that have lost their owner or their write quorum. `stuck` lists segments whose
/// activation has timed out, so that another owner should try.
pub fn plan_grants(map: &ClusterMap, stuck: &BTreeSet<SegmentId>) -> ControlPlan {
    let mut owned = map.owned_by_node();
    let mut plan = ControlPlan::default();
    for info in map.segments_to_check() {
        if plan.grants.len() == MAX_GRANTS {
            plan.is_partial = true;
            break;
        }
        // Another owner would be stuck too if the segment has no usable copy.
        let try_another = stuck.contains(&info.key.segment) && !map.needs_salvage(info);
        match next_grant(&takeover_input(map, info, try_another), &owned) {
            NextGrant::Keep => {}
            NextGrant::Wait { reachable, need } => {
                plan.waiting.push(BlockedSegment { segment: info.key, reachable, need });
            }
            NextGrant::Grant { owner, set, reason } => {
                // The lookup always succeeds, because a node that holds copies cannot be removed.
                let Some(node) = map.nodes.get(&owner) else { continue };
                if let Some(count) = owned.get_mut(&info.granted.owner) {
                    *count -= 1;
                }
                *owned.entry(owner).or_default() += 1;
                plan.grants.push(SingleCommand::Segment(SegmentCommand::Grant {
                    segment: info.key,
                    expect: info.granted.epoch,
                    owner,
                    owner_incarnation: node.incarnation,
                    set,
                    reason,
                }));
            }
        }
    }
    plan
}

fn takeover_input(map: &ClusterMap, info: &SegmentInfo, stuck: bool) -> TakeoverInput {
    let copy = |replica: &ReplicaRef| CopyAvailability {
        replica: *replica,
        intact: map.intact(replica),
        reachable: map.reachable(replica),
        may_own: map.nodes.get(&replica.node).is_some_and(|n| n.state == NodeState::Up),
        slow: map.is_slow(replica.disk),
    };
    let owner = map.nodes.get(&info.granted.owner);
    TakeoverInput {
        active: info.active.set.iter().map(copy).collect(),
        granted: info.granted.set.clone(),
        owner: info.granted.owner,
        owner_lives: owner
            .is_some_and(|n| n.state.is_responsive() && n.incarnation == info.granted.owner_incarnation),
        activated: info.active.epoch == info.granted.epoch,
        stuck,
    }
}
