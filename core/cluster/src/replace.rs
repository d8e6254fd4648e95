//! Plans the commands that the leader proposes to replace lost copies.
//!
//! A copy is lost when its node runs without its disk. It is also lost when its node is down or its disk is
//! silent beyond the grace period.
//!
//! The copy must first leave the in-sync set S. The segment's owner drops copies on down nodes. This planner
//! drops copies on lost or emptied disks, because an idle owner does not notice them. It does so even without
//! a replacement disk, because the smaller S survives one more loss. Another disk then replaces the copy
//! among the members, and the owner resyncs it like any learner.
//!
//! A copy outside S also counts as lost if it cannot be rebuilt because its disk stays full. It moves only to
//! a disk with space for a whole segment, so that it does not fill one disk after another. Only one copy
//! leaves a disk at a time, because the freed space may suffice for the next. Copies in S move to free
//! space only through [`crate::balance`].
//!
//! Copies on evacuating disks move with the capacity that lost copies leave unused. See [`crate::evacuate`].
//!
//! To prevent rebuild storms, drops and concurrent rebuilds are limited across the cluster. Copies on down
//! nodes are not replaced while more than a third of the nodes are down, which suggests a wider outage.

use crate::evacuate::{finish_move, has_extra_member, wanted_copies};
use crate::outages::resyncing;
use crate::{ClusterMap, DiskState, ExpiredOutages, NodeState, SingleCommand, candidates::candidates};
use alloc::{collections::BTreeMap, string::String, vec::Vec};
use holdfast_placement::{Candidate, replacement};
use holdfast_types::{
    DiskId, GrantReason, NodeId, ReplicaRef, SEGMENT_BYTES, SegmentCommand, SegmentInfo, SegmentKey,
    seal_quorum, write_quorum,
};

/// Number of resyncing copies in the cluster at which no further replacement is started.
const MAX_REBUILDS: usize = 4;
/// Maximum number of drop grants per plan. Each grant briefly stalls a segment's I/O.
const MAX_DROPS: usize = 32;

/// The commands to propose for lost copies, and the copies that cannot be replaced.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplacementPlan {
    /// Grants that drop lost copies from the in-sync set S, and commands that finish moves. Each is a
    /// compare-and-set.
    pub drops: Vec<SingleCommand>,
    pub replacements: Vec<Replacement>,
    /// Lost copies for which no replacement disk is available.
    pub unplaced: Vec<Unplaced>,
}

/// The planned replacement of a copy that is lost or moves to another disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replacement {
    /// The command to propose, which is a compare-and-set.
    pub command: SingleCommand,
    pub segment: SegmentKey,
    /// The old copy.
    pub from: ReplicaRef,
    /// The new copy.
    pub to: ReplicaRef,
    pub reason: ReplacementReason,
}

/// A lost copy for which no replacement disk is available.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unplaced {
    pub segment: SegmentKey,
    /// The lost copy.
    pub copy: ReplicaRef,
    /// The pool that lacks space.
    pub pool: String,
    pub reason: ReplacementReason,
}

/// The reason why a copy must be replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplacementReason {
    /// The copy's disk has failed.
    Failed,
    /// The copy's node is running but cannot find the disk.
    Missing,
    /// The copy's node has been down for longer than the grace period.
    Away,
    /// The copy's disk has been silent for longer than the grace period.
    Silent,
    /// The copy is outside the in-sync set S, and its disk has no space to rebuild it.
    NoRoom,
    /// The copy is on an evacuating disk, and serves until its successor is in sync.
    Evacuating,
    /// The copy moves to an emptier disk, and serves until its successor is in sync.
    Balancing,
}

/// Plans drops and replacements of lost copies, for all activated segments whose owner is up.
pub fn plan_replacements(map: &ClusterMap, given_up: &ExpiredOutages) -> ReplacementPlan {
    let mut plan = ReplacementPlan::default();
    let waits = too_many_nodes_down(map);
    let running = resyncing(map).filter(|copy| !given_up.resyncs.contains(copy)).count();
    let mut room = MAX_REBUILDS.saturating_sub(running);
    let mut pools: BTreeMap<&str, Vec<Candidate>> = BTreeMap::new();
    let mut building = building(map);
    let mut to_move = Vec::new();
    'segments: for info in map.segments_to_repair().filter(|info| is_served(map, info)) {
        let may_drop = plan.drops.len() < MAX_DROPS;
        let drop = if may_drop { drop_of_lost(map, info, given_up) } else { None };
        let is_lost = |copy: &ReplicaRef| reason(map, info.key, copy, given_up).is_some();
        if drop.is_none()
            && let Some(command) = finish_move(map, info, is_lost)
        {
            plan.drops.extend(may_drop.then_some(command));
            continue;
        }
        // If this plan drops a copy from the segment's in-sync set, postpone the segment's replacements until
        // that grant is activated.
        let drops = drop.is_some();
        plan.drops.extend(drop);
        for from in &info.members {
            let Some(reason) = reason(map, info.key, from, given_up) else { continue };
            if reason == ReplacementReason::Away && waits {
                continue;
            }
            let Some(volume) = map.volumes.get(&info.key.segment.volume) else { continue };
            let disks = pools.entry(&volume.pool).or_insert_with(|| candidates(map, &volume.pool));
            if !has_place(map, info, from, reason, disks, &building) {
                let (segment, copy, pool) = (info.key, *from, volume.pool.clone());
                plan.unplaced.push(Unplaced { segment, copy, pool, reason });
                continue;
            }
            let is_in_set = info.active.set.iter().any(|r| r.disk == from.disk);
            if drops
                || is_in_set
                || room == 0
                || reason == ReplacementReason::NoRoom && is_freeing_space(map, &plan, from.disk)
            {
                continue;
            }
            let Some(to) = place(map, info, from, reason, disks, &building) else { continue };
            room -= 1;
            count_new_copy(to, disks, &mut building);
            let (segment, expect) = (info.key, info.granted.epoch);
            let command = SingleCommand::ReplaceCopy { segment, expect, from: *from, to };
            plan.replacements.push(Replacement { command, segment, from: *from, to, reason });
            // Plan at most one replacement per segment. The map does not show this replacement yet, so a
            // second one could choose the same node.
            continue 'segments;
        }
        if !drops && copies_to_move(map, info).next().is_some() {
            to_move.push(info);
        }
    }
    // Volumes with few copies go first, because they suffer most if the disk fails.
    to_move.sort_by_cached_key(|info| wanted_copies(map, info));
    let moves = to_move.into_iter().filter_map(|info| {
        let pool = &map.volumes.get(&info.key.segment.volume)?.pool;
        let disks = pools.entry(pool).or_insert_with(|| candidates(map, pool));
        let reason = ReplacementReason::Evacuating;
        let (from, to) = copies_to_move(map, info)
            .filter(|from| map.reachable(from))
            .find_map(|from| Some((*from, place(map, info, from, reason, disks, &building)?)))?;
        count_new_copy(to, disks, &mut building);
        let (segment, expect) = (info.key, info.granted.epoch);
        let command = SingleCommand::MoveCopy { segment, expect, from, to };
        Some(Replacement { command, segment, from, to, reason })
    });
    plan.replacements.extend(moves.take(room));
    plan
}

/// Counts, for each evacuating disk, the copies that no other disk can take.
pub fn unmovable_copies(map: &ClusterMap) -> BTreeMap<DiskId, u64> {
    let mut unmovable = BTreeMap::new();
    let mut pools: BTreeMap<&str, Vec<Candidate>> = BTreeMap::new();
    if map.evacuating.is_empty() {
        return unmovable;
    }
    for info in map.segments_to_repair() {
        for from in copies_to_move(map, info) {
            let Some(volume) = map.volumes.get(&info.key.segment.volume) else { continue };
            let disks = pools.entry(&volume.pool).or_insert_with(|| candidates(map, &volume.pool));
            // Ignore the space reserved for copies that are being built. They may need far less of it.
            if !has_place(map, info, from, ReplacementReason::Evacuating, disks, &BTreeMap::new()) {
                *unmovable.entry(from.disk).or_default() += 1;
            }
        }
    }
    unmovable
}

/// Returns the segment's copies on evacuating disks, unless one of its copies is already moving.
fn copies_to_move<'a>(map: &'a ClusterMap, info: &'a SegmentInfo) -> impl Iterator<Item = &'a ReplicaRef> {
    info.members.iter().filter(|m| map.evacuating.contains(&m.disk) && !has_extra_member(map, info))
}

/// Accounts for a planned copy, so that the rest of the plan sees the added load.
fn count_new_copy(to: ReplicaRef, disks: &mut [Candidate], building: &mut BTreeMap<DiskId, u64>) {
    disks.iter_mut().filter(|d| d.replica == to).for_each(|d| d.copies += 1);
    *building.entry(to.disk).or_default() += 1;
}

/// Returns the reason why the copy is lost, or `None` if it is healthy or may return soon.
fn reason(
    map: &ClusterMap,
    segment: SegmentKey,
    copy: &ReplicaRef,
    given_up: &ExpiredOutages,
) -> Option<ReplacementReason> {
    let node = map.nodes.get(&copy.node)?;
    let disk = map.disks.get(&copy.disk)?;
    match disk.state {
        // Replace a copy on a failed disk without a grace period, even if its node is down. A disk failure is
        // permanent.
        DiskState::Failed => Some(ReplacementReason::Failed),
        _ if !node.state.is_responsive() => {
            given_up.nodes.contains(&copy.node).then_some(ReplacementReason::Away)
        }
        DiskState::Missing => Some(ReplacementReason::Missing),
        DiskState::Silent => given_up.disks.contains(&copy.disk).then_some(ReplacementReason::Silent),
        DiskState::Full if disk.free == 0 && given_up.copies.contains(&(segment, *copy)) => {
            Some(ReplacementReason::NoRoom)
        }
        DiskState::Ok | DiskState::Full => None,
    }
}

/// Returns true if the disk is about to gain free space, through an existing tombstone or through this plan.
fn is_freeing_space(map: &ClusterMap, plan: &ReplacementPlan, disk: DiskId) -> bool {
    map.tombstones.values().flat_map(|t| &t.copies).any(|c| c.disk == disk)
        || plan.replacements.iter().any(|r| r.from.disk == disk)
}

/// Returns true if more than a third of the nodes that ever started are unresponsive.
fn too_many_nodes_down(map: &ClusterMap) -> bool {
    let ran = || map.nodes.values().filter(|n| n.incarnation.0 > 0);
    ran().filter(|n| !n.state.is_responsive()).count() * 3 > ran().count()
}

/// Returns true if the segment's granted owner is up and has activated the grant.
fn is_served(map: &ClusterMap, info: &SegmentInfo) -> bool {
    let owner = map.nodes.get(&info.granted.owner);
    info.active.epoch == info.granted.epoch
        && owner.is_some_and(|n| n.state == NodeState::Up && n.incarnation == info.granted.owner_incarnation)
}

/// Counts, per disk, the copies that are not yet in the in-sync set S. Each may still grow to a whole
/// segment.
fn building(map: &ClusterMap) -> BTreeMap<DiskId, u64> {
    let mut building: BTreeMap<DiskId, u64> = BTreeMap::new();
    for info in map.unsettled_segments() {
        for copy in info.members.iter().filter(|m| !info.active.set.contains(m)) {
            *building.entry(copy.disk).or_default() += 1;
        }
    }
    building
}

/// Returns true if [`place`] would find a disk. This is much faster, because it stops at the first such disk.
fn has_place(
    map: &ClusterMap,
    info: &SegmentInfo,
    from: &ReplicaRef,
    reason: ReplacementReason,
    disks: &[Candidate],
    building: &BTreeMap<DiskId, u64>,
) -> bool {
    disks.chunks(1).any(|disk| place(map, info, from, reason, disk, building).is_some())
}

/// Chooses a replacement disk with space for a whole segment. Falls back to any disk that is not full, unless
/// the copy is moving for lack of space or is still working.
fn place(
    map: &ClusterMap,
    info: &SegmentInfo,
    from: &ReplicaRef,
    reason: ReplacementReason,
    disks: &[Candidate],
    building: &BTreeMap<DiskId, u64>,
) -> Option<ReplicaRef> {
    let others: Vec<NodeId> = info.members.iter().filter(|m| *m != from).map(|m| m.node).collect();
    let unfreed = map.tombstones.get(&info.key);
    let holds = |disk: DiskId| unfreed.is_some_and(|t| t.copies.iter().any(|c| c.disk == disk));
    let any = || disks.iter().filter(|d| !holds(d.replica.disk));
    let takes_whole = |disk: DiskId| {
        let copies = building.get(&disk).copied().unwrap_or_default() + 1;
        map.disks.get(&disk).is_some_and(|d| d.free_lower_bound() / SEGMENT_BYTES >= copies)
    };
    let roomy = any().filter(|d| takes_whole(d.replica.disk));
    let needs_room = matches!(reason, ReplacementReason::NoRoom | ReplacementReason::Evacuating);
    let fallback = || replacement(any(), from, &others).filter(|_| !needs_room);
    replacement(roomy, from, &others).or_else(fallback)
}

/// Returns a grant that drops one copy on a lost or emptied disk from the in-sync set S.
fn drop_of_lost(map: &ClusterMap, info: &SegmentInfo, given_up: &ExpiredOutages) -> Option<SingleCommand> {
    let is_lost = |copy: &&ReplicaRef| {
        let began_anew = map.disks.get(&copy.disk).is_none_or(|d| d.incarnation != copy.incarnation);
        let reason = || reason(map, info.key, copy, given_up);
        began_anew
            || matches!(
                reason(),
                Some(ReplacementReason::Failed | ReplacementReason::Missing | ReplacementReason::Silent)
            )
    };
    info.active.set.iter().filter(is_lost).find_map(|copy| drop_from_set(map, info, copy))
}

/// Returns a grant to the same owner for the in-sync set S without `lost`. Returns `None` unless the
/// remaining copies can seal S and form a write quorum.
fn drop_from_set(map: &ClusterMap, info: &SegmentInfo, lost: &ReplicaRef) -> Option<SingleCommand> {
    let active = &info.active.set;
    let set: Vec<ReplicaRef> = active.iter().filter(|r| r.disk != lost.disk).copied().collect();
    let reachable = set.iter().filter(|r| map.reachable(r)).count();
    let owner = info.granted.owner;
    let has_owner = set.iter().any(|r| r.node == owner && map.reachable(r));
    if !has_owner || reachable < seal_quorum(active.len()) || reachable < write_quorum(set.len()) {
        return None;
    }
    Some(SingleCommand::Segment(SegmentCommand::Grant {
        segment: info.key,
        expect: info.granted.epoch,
        owner,
        owner_incarnation: info.granted.owner_incarnation,
        set,
        reason: GrantReason::Drop,
    }))
}
