//! The rules for adding a copy to the in-sync set S while the cluster spreads over failure domains (docs/design/copies.md#exchanges).
//!
//! A set is *crowded* if one domain holds a write quorum of it. No addition makes S crowded. The new copy of a move
//! therefore displaces the old one in a single grant, and other learners wait for each other if they must.
//!
//! An owner only offers its complete learners. The control plane chooses the set and its owner, so no decision rests on
//! an owner's old map.

use crate::ClusterMap;
use crate::segments::evacuate::{has_extra_member, is_available, is_needed, relieves, wanted_copies};
use alloc::vec::Vec;
use holdfast_types::{Grant, ReplicaRef, SegmentInfo, write_quorum};

/// Returns the number of `copies` that fail with the domain of `copy`. A host without a domain fails with each.
fn failing_with(map: &ClusterMap, copies: &[ReplicaRef], copy: &ReplicaRef) -> usize {
    let domain = map.domain_of(copy.host);
    let domains = copies.iter().map(|other| map.domain_of(other.host));
    domains.filter(|other| other.is_none() || *other == domain).count()
}

fn is_crowded(map: &ClusterMap, set: &[ReplicaRef]) -> bool {
    set.iter().any(|copy| failing_with(map, set, copy) >= write_quorum(set.len()))
}

fn without(copies: &[ReplicaRef], copy: &ReplicaRef) -> Vec<ReplicaRef> {
    copies.iter().filter(|other| *other != copy).copied().collect()
}

/// Returns true if a complete set that is not crowded can be chosen from `members`.
fn can_spread(map: &ClusterMap, info: &SegmentInfo, members: &[ReplicaRef]) -> bool {
    match members.len() > wanted_copies(map, info) {
        true => members.iter().any(|surplus| can_spread(map, info, &without(members, surplus))),
        false => !is_crowded(map, members),
    }
}

/// Returns true if the segment can be kept from depending on one domain. For others, the rules of this module would
/// only keep them short of copies.
fn is_protected(map: &ClusterMap, info: &SegmentInfo) -> bool {
    map.spreads_over_domains && can_spread(map, info, &info.members)
}

/// Returns true if the segment would depend on one domain without this member, although its pool has enough domains.
pub(crate) fn keeps_spread(map: &ClusterMap, info: &SegmentInfo, member: &ReplicaRef) -> bool {
    let volume = map.volumes.get(&info.key.segment.volume);
    is_protected(map, info)
        && !can_spread(map, info, &without(&info.members, member))
        && volume.is_some_and(|volume| map.spread(&volume.pool).is_safe(volume.copies.into()))
}

/// Returns S with the learners. Each takes the place of a copy on its own host.
fn with_learners(info: &SegmentInfo, learners: &[ReplicaRef]) -> Vec<ReplicaRef> {
    let stays = |copy: &&ReplicaRef| learners.iter().all(|learner| learner.host != copy.host);
    info.active.set.iter().filter(stays).chain(learners).copied().collect()
}

/// Returns the set in which the learner has displaced a copy on another host. That copy is leaving the learner's domain,
/// or it makes S crowded.
fn exchanged(map: &ClusterMap, info: &SegmentInfo, learner: &ReplicaRef) -> Option<Vec<ReplicaRef>> {
    let active = &info.active.set;
    let enlarged = with_learners(info, &[*learner]);
    if !has_extra_member(map, info) || enlarged.len() == active.len() || !is_protected(map, info) {
        return None;
    }

    let is_complete = active.len() >= wanted_copies(map, info);
    let gives_way = |copy: &&ReplicaRef| {
        let is_relieved = relieves(map, info, learner, copy);
        let fails_with_learner = failing_with(map, &[**copy], learner) > 0;
        match is_crowded(map, active) {
            true => is_relieved || is_complete,
            false => is_relieved && fails_with_learner,
        }
    };
    let candidates =
        active.iter().filter(gives_way).filter(|copy| !is_crowded(map, &without(&enlarged, copy)));
    let displaced =
        candidates.max_by_key(|copy| (relieves(map, info, learner, copy), !is_available(map, info, copy)))?;
    Some(without(&enlarged, displaced))
}

/// Returns S with the learners, if it needs them and they do not make it crowded.
fn enlarged(map: &ClusterMap, info: &SegmentInfo, learners: &[ReplicaRef]) -> Option<Vec<ReplicaRef>> {
    let set = with_learners(info, learners);
    // A set below its minimum acknowledges nothing, so a refusal would keep the guests waiting.
    let blocks_writes = info.active.set.len() < info.min_copies.into();
    let crowds = is_protected(map, info) && is_crowded(map, &set) && !is_crowded(map, &info.active.set);
    let is_allowed = !crowds || blocks_writes;
    (is_allowed && learners.iter().all(|learner| is_needed(map, info, learner))).then_some(set)
}

/// Returns true if the learner can join S without another learner.
pub(crate) fn can_join_alone(map: &ClusterMap, info: &SegmentInfo, learner: &ReplicaRef) -> bool {
    exchanged(map, info, learner).is_some() || enlarged(map, info, &[*learner]).is_some()
}

/// Returns the grant that answers the owner's proposal to add `learners`, or `None` if they must wait.
pub(crate) fn admit(
    map: &ClusterMap,
    info: &SegmentInfo,
    proposed: Grant,
    learners: &[ReplicaRef],
) -> Option<Grant> {
    // An exchange gives up a working copy, so it waits until those that stay are available or have been dropped.
    let can_serve = |set: &Vec<ReplicaRef>| {
        set.iter().filter(|copy| info.active.set.contains(copy)).all(|copy| is_available(map, info, copy))
    };
    let alone = |learner: &ReplicaRef| match exchanged(map, info, learner) {
        Some(set) => Some(set).filter(can_serve),
        None => enlarged(map, info, &[*learner]),
    };

    // If two domains hold half of S each, they can only grow together.
    let is_half = |learner: &&ReplicaRef| !can_join_alone(map, info, learner);
    let in_pair = |(at, first): (usize, &ReplicaRef)| {
        learners[..at].iter().filter(is_half).find_map(|second| enlarged(map, info, &[*first, *second]))
    };
    let pair = || learners.iter().enumerate().filter(|(_, learner)| is_half(learner)).find_map(in_pair);

    let set = learners.iter().find_map(alone).or_else(pair)?;
    if set.iter().any(|copy| copy.host == proposed.owner) {
        return Some(Grant { set, ..proposed });
    }

    // The owner's copy is displaced. Its heir is in both sets, so it can also continue if the activation fails.
    let heirs = set.iter().filter(|copy| info.active.set.contains(copy));
    let owner = heirs.min_by_key(|copy| (map.is_slow(copy.disk), map.is_in_maintenance(copy.host)))?.host;
    Some(Grant { owner, owner_incarnation: map.hosts.get(&owner)?.incarnation, set, ..proposed })
}

/// Returns true if the pending grant relies on a new copy that has become unreachable, perhaps with its whole domain.
pub(crate) fn has_lost_new_copy(map: &ClusterMap, info: &SegmentInfo) -> bool {
    map.spreads_over_domains
        && info.granted.set.iter().any(|copy| !info.active.set.contains(copy) && !map.reachable(copy))
}
