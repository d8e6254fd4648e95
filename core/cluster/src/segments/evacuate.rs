//! The rules for moving copies off a working disk (docs/design/copies.md#moves).
//!
//! A moving segment has one member more than its volume has copies. The extra member is resynced like any
//! learner, while the old copy stays in the in-sync set S. On the same host, the new copy then takes the old
//! one's place in a single grant. On another host, it is added first, and a second grant drops the old copy.
//! S therefore never shrinks below the volume's number of copies, and never lists a host twice. The same steps
//! remove the surplus members of a volume whose number of copies was lowered. Within a failure domain, a move takes a
//! single grant too ([`crate::segments::exchange`]).
//!
//! The map records only which disks are evacuating, and which copies move for balance. Every step follows from
//! the segment's current state, so a move survives faults, a new leader and a cancellation.

use crate::pools::spreading::crowded_out;
use crate::segments::exchange;
use crate::{ClusterMap, CopyCommand, CopyCondition, DiskState, HostState, SingleCommand};
use alloc::vec::Vec;
use holdfast_placement::Spread;
use holdfast_types::{GrantReason, ReplicaRef, SegmentCommand, SegmentInfo, seal_quorum};

/// Returns the number of copies that the segment's volume should have.
pub(crate) fn wanted_copies(map: &ClusterMap, info: &SegmentInfo) -> usize {
    map.volumes.get(&info.key.segment.volume).map_or(info.members.len(), |v| v.copies.into())
}

pub(crate) fn has_extra_member(map: &ClusterMap, info: &SegmentInfo) -> bool {
    info.members.len() > wanted_copies(map, info)
}

/// Returns true if the copy is on an evacuating disk, or is moving to balance its pool.
fn is_leaving(map: &ClusterMap, info: &SegmentInfo, copy: &ReplicaRef) -> bool {
    map.is_evacuating(copy.disk) || map.balancing.get(&info.key.segment) == Some(&copy.disk)
}

pub(crate) fn relieves(
    map: &ClusterMap,
    info: &SegmentInfo,
    learner: &ReplicaRef,
    copy: &ReplicaRef,
) -> bool {
    is_leaving(map, info, copy) && !is_leaving(map, info, learner)
}

/// Returns true if the in-sync set lacks a copy, or if `learner` relieves a copy that is leaving the set.
pub(crate) fn is_needed(map: &ClusterMap, info: &SegmentInfo, learner: &ReplicaRef) -> bool {
    let set = &info.active.set;
    let is_relieved = |copy: &ReplicaRef| relieves(map, info, learner, copy);
    match set.iter().find(|copy| copy.host == learner.host) {
        Some(on_same_host) => is_relieved(on_same_host),
        None => set.len() < wanted_copies(map, info) || set.iter().any(is_relieved),
    }
}

/// Returns true if the learner may hold wrong data. It then never joins the in-sync set.
pub(crate) fn is_tainted(map: &ClusterMap, info: &SegmentInfo, learner: &ReplicaRef) -> bool {
    map.differences.get(&info.key.segment).is_some_and(|difference| difference.taints(map, info, learner))
}

/// Returns true if the in-sync set has a place for the learner.
fn may_join(map: &ClusterMap, info: &SegmentInfo, learner: &ReplicaRef) -> bool {
    !is_tainted(map, info, learner) && exchange::can_join_alone(map, info, learner)
}

/// Returns true if the segment keeps enough members without `copy`, all on different hosts. The copy must be
/// outside the active and the granted in-sync set.
pub(crate) fn is_dispensable(map: &ClusterMap, info: &SegmentInfo, copy: &ReplicaRef) -> bool {
    let others = || info.members.iter().filter(|m| *m != copy);
    has_extra_member(map, info)
        && info.members.contains(copy)
        && info.active.set.iter().chain(&info.granted.set).all(|r| r.disk != copy.disk)
        && others().all(|a| others().filter(|b| b.host == a.host).count() == 1)
}

/// Returns the next command that rids a segment of its extra member, or `None` while the move needs it.
pub(crate) fn finish_move(
    map: &ClusterMap,
    spread: &Spread,
    info: &SegmentInfo,
    is_lost: impl Fn(&ReplicaRef) -> bool,
) -> Option<SingleCommand> {
    if !has_extra_member(map, info) {
        return None;
    }
    // The old copy still works, so no move takes a disk's last space. A move for balance is optional, so it does
    // not wait for a target that is away either.
    let is_abandoned = |m: &ReplicaRef| {
        let is_full = map.disks.get(&m.disk).is_some_and(|d| d.state == DiskState::Full);
        let is_optional = map.balancing.contains_key(&info.key.segment);
        info.active.set.len() >= wanted_copies(map, info) && (is_full || is_optional && !map.reachable(m))
    };
    // Try the newest member first, because it is likely to hold the least data.
    let may_go = |m: &&ReplicaRef| is_dispensable(map, info, m) && !exchange::keeps_spread(map, info, m);
    let mut dispensable = info.members.iter().rev().filter(may_go);
    match dispensable.find(|m| is_lost(m) || is_abandoned(m) || !may_join(map, info, m)) {
        Some(copy) => Some(SingleCommand::Copy(CopyCommand::Remove {
            segment: info.key,
            expect: info.granted.epoch,
            copy: *copy,
        })),
        None => drop_extra_copies(map, spread, info),
    }
}

/// Returns a grant that shrinks an oversized in-sync set. It drops the copies that crowd a failure domain, then those
/// that are leaving, those that are not available, those on hosts in maintenance, and then those that were added last.
fn drop_extra_copies(map: &ClusterMap, spread: &Spread, info: &SegmentInfo) -> Option<SingleCommand> {
    let active = &info.active.set;
    let wanted = wanted_copies(map, info);
    let mut ranked = active.clone();
    ranked.sort_by_key(|copy| {
        (is_leaving(map, info, copy), !is_available(map, info, copy), map.is_in_maintenance(copy.host))
    });
    let surplus = crowded_out(spread, wanted, &ranked);
    ranked.sort_by_key(|copy| surplus.contains(copy));

    let dropped = ranked.get(wanted..).filter(|dropped| !dropped.is_empty())?;
    shrink_set(map, info, active.iter().filter(|copy| !dropped.contains(copy)).copied().collect())
}

/// Returns true if the segment can rely on this in-sync copy.
pub(crate) fn is_available(map: &ClusterMap, info: &SegmentInfo, copy: &ReplicaRef) -> bool {
    map.hosts.get(&copy.host).is_some_and(|host| host.state == HostState::Up)
        && map.reachable(copy)
        && !map.has_condition(info.key.segment, copy.disk, CopyCondition::Damaged)
}

/// Returns a grant for a part of the in-sync set, provided that all of its copies are available.
pub(crate) fn shrink_set(
    map: &ClusterMap,
    info: &SegmentInfo,
    set: Vec<ReplicaRef>,
) -> Option<SingleCommand> {
    let active = &info.active.set;
    let can_seal = active.iter().filter(|r| map.reachable(r)).count() >= seal_quorum(active.len());
    if !can_seal || !set.iter().all(|copy| is_available(map, info, copy)) {
        return None;
    }
    // The newest copy inherits the ownership, which keeps the number of segments per owner balanced.
    let owner = set.iter().rev().min_by_key(|r| (r.host != info.granted.owner, map.is_slow(r.disk)))?.host;
    Some(SingleCommand::Segment(SegmentCommand::Grant {
        segment: info.key,
        expect: info.granted.epoch,
        owner,
        owner_incarnation: map.hosts.get(&owner)?.incarnation,
        set,
        reason: GrantReason::Drop,
    }))
}
