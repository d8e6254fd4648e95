//! Command handlers that change a segment's member list: they replace a lost copy, or move a working one.
//!
//! The active and granted in-sync sets do not change. A copy that leaves must be in neither set. A new copy is
//! a learner until a grant adds it after its resync (replication.md §1).
//!
//! A copy that leaves is listed in a tombstone, so it is freed even if its disk returns later. Until then, no
//! copy of the segment is placed on that disk.

use crate::apply::Changed;
use crate::pools::balance::may_balance;
use crate::segments::departures;
use crate::segments::evacuate::{has_extra_member, is_dispensable};
use crate::volumes::apply::space;
use crate::{ClusterMap, DiskState, HostState, SingleResult};
use holdfast_types::{Epoch, ReplicaRef, SegmentCommandResult, SegmentInfo, SegmentKey};

pub(super) const DONE: (SingleResult, Changed) =
    (SingleResult::Segment(SegmentCommandResult::Done), Changed::Yes);
/// The result of retrying a command that was already applied.
pub(super) const REPEATED: (SingleResult, Changed) =
    (SingleResult::Segment(SegmentCommandResult::Done), Changed::No);
const REFUSED: (SingleResult, Changed) = (SingleResult::Segment(SegmentCommandResult::Refused), Changed::No);

pub(crate) fn replace(
    map: &mut ClusterMap,
    segment: SegmentKey,
    expect: Epoch,
    from: ReplicaRef,
    to: ReplicaRef,
) -> (SingleResult, Changed) {
    let info = match at_epoch(map, segment, expect) {
        Ok(info) => info,
        Err(result) => return (SingleResult::Segment(result), Changed::No),
    };
    if info.members.contains(&to) && !info.members.iter().any(|m| m.disk == from.disk) {
        return REPEATED;
    }
    if !may_leave(info, &from) || !may_enter(map, info, &from, &to) {
        return REFUSED;
    }
    map.segments.update(segment.segment, |info| {
        info.members.iter_mut().filter(|m| **m == from).for_each(|m| *m = to);
    });
    space::copy_begun(map, segment.segment, to.disk);
    release(map, segment, from);
    DONE
}

pub(crate) fn start_move(
    map: &mut ClusterMap,
    segment: SegmentKey,
    expect: Epoch,
    from: ReplicaRef,
    to: ReplicaRef,
) -> (SingleResult, Changed) {
    let info = match at_epoch(map, segment, expect) {
        Ok(info) => info,
        Err(result) => return (SingleResult::Segment(result), Changed::No),
    };
    if has_extra_member(map, info) {
        return if info.members.contains(&to) { REPEATED } else { REFUSED };
    }
    let must_move = info.members.contains(&from) && map.is_evacuating(from.disk);
    if !must_move || !may_enter(map, info, &from, &to) {
        return REFUSED;
    }
    map.segments.update(segment.segment, |info| info.members.push(to));
    space::copy_begun(map, segment.segment, to.disk);
    DONE
}

pub(crate) fn start_balancing(
    map: &mut ClusterMap,
    segment: SegmentKey,
    expect: Epoch,
    from: ReplicaRef,
    to: ReplicaRef,
) -> (SingleResult, Changed) {
    let info = match at_epoch(map, segment, expect) {
        Ok(info) => info,
        Err(result) => return (SingleResult::Segment(result), Changed::No),
    };
    if map.balancing.get(&segment.segment) == Some(&from.disk) && info.members.contains(&to) {
        return REPEATED;
    }
    let is_paused = map.disks.get(&from.disk).is_some_and(|d| map.is_balancing_paused(&d.pool));
    let may_move = !is_paused && info.members.contains(&from) && may_balance(map, info);
    if !may_move || !may_enter(map, info, &from, &to) {
        return REFUSED;
    }
    map.segments.update(segment.segment, |info| info.members.push(to));
    space::copy_begun(map, segment.segment, to.disk);
    map.balancing.insert(segment.segment, from.disk);
    DONE
}

pub(crate) fn remove(
    map: &mut ClusterMap,
    segment: SegmentKey,
    expect: Epoch,
    copy: ReplicaRef,
) -> (SingleResult, Changed) {
    match at_epoch(map, segment, expect) {
        Err(result) => (SingleResult::Segment(result), Changed::No),
        Ok(info) if info.members.iter().all(|m| m.disk != copy.disk) => REPEATED,
        Ok(info) if !is_dispensable(map, info, &copy) => REFUSED,
        Ok(_) => {
            release(map, segment, copy);
            DONE
        }
    }
}

/// Removes a copy from the members of an existing segment, and lists it in a tombstone.
pub(crate) fn release(map: &mut ClusterMap, segment: SegmentKey, copy: ReplicaRef) {
    map.segments.update(segment.segment, |info| info.members.retain(|m| *m != copy));
    let id = segment.segment;
    space::members_changed(map, id);
    departures::members_changed(map, id);
    if map.balancing.get(&id) == Some(&copy.disk) || !has_extra_member(map, &map.segments[&id]) {
        map.balancing.remove(&id);
    }
    map.add_tombstone(segment, copy);
}

pub(super) fn at_epoch(
    map: &ClusterMap,
    segment: SegmentKey,
    expect: Epoch,
) -> Result<&SegmentInfo, SegmentCommandResult> {
    match map.segments.get(&segment.segment).filter(|info| info.key == segment) {
        None => Err(SegmentCommandResult::Refused),
        Some(info) if info.granted.epoch == expect => Ok(info),
        Some(info) => Err(SegmentCommandResult::Stale { granted: info.granted.epoch }),
    }
}

/// Returns true if `from` is a member and no incarnation of its disk is in the active or granted in-sync set.
fn may_leave(info: &SegmentInfo, from: &ReplicaRef) -> bool {
    let in_set = info.active.set.iter().chain(&info.granted.set).any(|r| r.disk == from.disk);
    info.members.contains(from) && !in_set
}

/// Returns true if the copy `to` may replace `from` as a member of the segment.
///
/// The disk of `to` must be healthy, in the volume's pool, and neither full nor evacuating. It must hold no
/// unfreed copy of this segment. Its host must be up, and the pool's `Spread` must admit it instead of `from`. The
/// segment's copies must not differ.
fn may_enter(map: &ClusterMap, info: &SegmentInfo, from: &ReplicaRef, to: &ReplicaRef) -> bool {
    let Some(volume) = map.volumes.get(&info.key.segment.volume) else { return false };
    let disk = map.disks.get(&to.disk);
    let serves = disk.is_some_and(|d| {
        d.host == to.host
            && d.incarnation == to.incarnation
            && d.state == DiskState::Ok
            && d.pool == volume.pool
            && !d.is_evacuating
    });
    let up = map.hosts.get(&to.host).is_some_and(|n| n.incarnation.0 > 0 && n.state == HostState::Up);
    // The in-sync sets need no check, because they list only disks of members.
    let apart = map.spread(&volume.pool).admits_move(volume.copies.into(), &info.members, from, to.host);
    let unfreed = map.tombstones.get(&info.key).is_some_and(|t| t.copies.iter().any(|c| c.disk == to.disk));
    serves
        && up
        && apart
        && to.disk != from.disk
        && !unfreed
        && !map.differences.contains_key(&info.key.segment)
}
