//! Replaces a lost copy in a segment's member list with a copy on another disk.
//!
//! The active and granted in-sync sets do not change. The old copy must be in neither set. The new copy is a
//! learner until a grant adds it after its resync (replication.md §1).
//!
//! The old copy is listed in a tombstone, so it is freed if its disk returns. Until then, no copy of the
//! segment is placed on that disk.

use super::Changed;
use crate::{ClusterMap, DiskState, NodeState, SingleResult, Tombstone};
use alloc::{sync::Arc, vec::Vec};
use holdfast_types::{Epoch, ReplicaRef, SegmentCommandResult, SegmentInfo, SegmentKey};

pub(super) fn replace(
    map: &mut ClusterMap,
    segment: SegmentKey,
    expect: Epoch,
    from: ReplicaRef,
    to: ReplicaRef,
) -> (SingleResult, Changed) {
    let answer = |result, changed| (SingleResult::Segment(result), changed);
    let Some(info) = map.segments.get(&segment.segment).filter(|info| info.key == segment) else {
        return answer(SegmentCommandResult::Refused, Changed::No);
    };
    if info.granted.epoch != expect {
        return answer(SegmentCommandResult::Stale { granted: info.granted.epoch }, Changed::No);
    }
    let replaced = info.members.contains(&to) && !info.members.iter().any(|m| m.disk == from.disk);
    if replaced {
        // This is a retry of a replacement that was already applied.
        return answer(SegmentCommandResult::Done, Changed::No);
    }
    if !may_leave(info, &from) || !may_enter(map, info, &from, &to) {
        return answer(SegmentCommandResult::Refused, Changed::No);
    }
    // The segment was looked up above.
    let info = map.segments.get_mut(&segment.segment).expect("the segment exists");
    let members = &mut Arc::make_mut(info).members;
    members.iter_mut().filter(|m| **m == from).for_each(|m| *m = to);
    let tombstone = map.tombstones.entry(segment).or_insert_with(|| Tombstone { copies: Vec::new() });
    tombstone.copies.push(from);
    answer(SegmentCommandResult::Done, Changed::Yes)
}

/// Returns true if `from` is a member and no incarnation of its disk is in the active or granted in-sync set.
fn may_leave(info: &SegmentInfo, from: &ReplicaRef) -> bool {
    let in_set = info.active.set.iter().chain(&info.granted.set).any(|r| r.disk == from.disk);
    info.members.contains(from) && !in_set
}

/// Returns true if the copy `to` may replace `from` as a member of the segment.
///
/// The disk of `to` must be healthy, in the volume's pool and not full. It must hold no unfreed copy of this
/// segment. Its node must be up and have no other copy of the segment.
fn may_enter(map: &ClusterMap, info: &SegmentInfo, from: &ReplicaRef, to: &ReplicaRef) -> bool {
    let Some(volume) = map.volumes.get(&info.key.segment.volume) else { return false };
    let disk = map.disks.get(&to.disk);
    let serves = disk.is_some_and(|d| {
        d.node == to.node
            && d.incarnation == to.incarnation
            && d.state == DiskState::Ok
            && d.pool == volume.pool
    });
    let up = map.nodes.get(&to.node).is_some_and(|n| n.incarnation.0 > 0 && n.state == NodeState::Up);
    let others = info.members.iter().filter(|m| *m != from);
    let apart = others.chain(&info.active.set).chain(&info.granted.set).all(|m| m.node != to.node);
    let unfreed = map.tombstones.get(&info.key).is_some_and(|t| t.copies.iter().any(|c| c.disk == to.disk));
    serves && up && apart && to.disk != from.disk && !unfreed
}
