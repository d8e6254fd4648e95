//! Plans the grants that the leader proposes when segment owners are lost. This module extracts each
//! segment's state from the map, and holdfast-placement makes the decision.

use crate::segments::exchange::has_lost_new_copy;
use crate::{ClusterMap, Format, HostState, SingleCommand};
use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use holdfast_placement::{CopyAvailability, NextGrant, TakeoverInput, next_grant};
use holdfast_types::{HostId, ReplicaRef, SegmentCommand, SegmentId, SegmentInfo, SegmentKey, seal_quorum};

/// Maximum number of grants per plan. The remaining grants follow in the next plan.
const MAX_GRANTS: usize = 512;
/// Maximum number of grants that one owner is activating in the first format. An owner of version 0.1 begins all at once,
/// and more would not finish before their timeout.
const MAX_ACTIVATING: usize = 2 * MAX_GRANTS;
/// Number of grants that a plan may defer because their owners are busy. Planning stops at this number.
const MAX_DEFERRED: usize = 8 * MAX_GRANTS;

/// The grants to propose, and the segments that must wait.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ControlPlan {
    /// Grants to propose. Each is a compare-and-set.
    pub grants: Vec<SingleCommand>,
    /// Segments with too few reachable copies.
    pub waiting: Vec<BlockedSegment>,
    /// True if planning stopped at a limit. `waiting` may then be incomplete.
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
///
/// A plan is limited in size, and is marked as partial if it stops early. Before format 0.2, a grant is deferred while its
/// new owner has too many activations under way.
pub fn plan_grants(map: &ClusterMap, stuck: &BTreeSet<SegmentId>) -> ControlPlan {
    let mut owned = map.owned_by_host();
    let mut plan = ControlPlan::default();
    let mut activating = activating_by_owner(map, stuck);
    let mut deferred = 0;
    let max_activating = if map.format < Format::V0_2 { MAX_ACTIVATING } else { usize::MAX };

    for info in in_turns(map) {
        if plan.grants.len() == MAX_GRANTS || deferred == MAX_DEFERRED {
            plan.is_partial = true;
            break;
        }
        // Another owner would be stuck too if the segment has no usable copy.
        let is_stuck = stuck.contains(&info.key.segment) || has_lost_new_copy(map, info);
        let try_another = is_stuck && !map.needs_salvage(info);
        match next_grant(&takeover_input(map, info, try_another), &owned) {
            NextGrant::Keep => {}
            NextGrant::Wait { reachable, need } => {
                plan.waiting.push(BlockedSegment { segment: info.key, reachable, need });
            }
            NextGrant::Grant { owner, .. } if activating.get(&owner) >= Some(&max_activating) => {
                deferred += 1
            }
            NextGrant::Grant { owner, set, reason } => {
                *activating.entry(owner).or_default() += 1;
                // The lookup always succeeds, because a host that holds copies cannot be removed.
                let Some(host) = map.hosts.get(&owner) else { continue };
                if let Some(count) = owned.get_mut(&info.granted.owner) {
                    *count -= 1;
                }
                *owned.entry(owner).or_default() += 1;
                plan.grants.push(SingleCommand::Segment(SegmentCommand::Grant {
                    segment: info.key,
                    expect: info.granted.epoch,
                    owner,
                    owner_incarnation: host.incarnation,
                    set,
                    reason,
                }));
            }
        }
    }

    plan.waiting.sort_by_key(|blocked| blocked.segment);
    plan
}

/// Returns the segments to check. If they may need several plans, the volumes take turns, so that a small volume does not
/// wait for a large one (docs/design/copies.md#activations).
fn in_turns(map: &ClusterMap) -> Vec<&SegmentInfo> {
    let segments: Vec<&SegmentInfo> = map.segments_to_check().map(|info| &**info).collect();
    if segments.len() <= MAX_GRANTS {
        return segments;
    }

    let volumes = segments.chunk_by(|a, b| a.key.segment.volume == b.key.segment.volume);
    let mut turns: Vec<(usize, &SegmentInfo)> =
        volumes.flat_map(|of_volume| of_volume.iter().copied().enumerate()).collect();
    turns.sort_by_key(|(turn, _)| *turn);
    turns.into_iter().map(|(_, info)| info).collect()
}

/// Counts the grants that each owner is working on. A grant that cannot be activated must not hold up others.
fn activating_by_owner(map: &ClusterMap, stuck: &BTreeSet<SegmentId>) -> BTreeMap<HostId, usize> {
    let mut counts = BTreeMap::new();
    for info in map
        .unsettled_segments()
        .filter(|info| info.active.epoch != info.granted.epoch && map.owner_lives(info))
    {
        let reachable = info.active.set.iter().filter(|copy| map.reachable(copy)).count();
        let is_possible = reachable >= seal_quorum(info.active.set.len()) && !map.needs_salvage(info);
        *counts.entry(info.granted.owner).or_default() +=
            usize::from(is_possible && !stuck.contains(&info.key.segment));
    }
    counts
}

impl ClusterMap {
    /// Returns true if the daemon that holds the segment's grant still runs.
    pub fn owner_lives(&self, info: &SegmentInfo) -> bool {
        let owner = self.hosts.get(&info.granted.owner);
        owner.is_some_and(|n| n.state.is_responsive() && n.incarnation == info.granted.owner_incarnation)
    }
}

fn takeover_input(map: &ClusterMap, info: &SegmentInfo, stuck: bool) -> TakeoverInput {
    let copy = |replica: &ReplicaRef| CopyAvailability {
        replica: *replica,
        intact: map.intact(replica),
        reachable: map.reachable(replica),
        may_own: map.hosts.get(&replica.host).is_some_and(|n| n.state == HostState::Up),
        slow: map.is_slow(replica.disk)
            || map.hosts.get(&replica.host).is_some_and(|n| n.service.fault.is_some()),
    };
    TakeoverInput {
        active: info.active.set.iter().map(copy).collect(),
        granted: info.granted.set.clone(),
        owner: info.granted.owner,
        owner_lives: map.owner_lives(info),
        activated: info.active.epoch == info.granted.epoch,
        stuck,
    }
}
