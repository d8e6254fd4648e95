//! Command handlers for grants and activations. Each is a compare-and-set on the epoch, and is checked
//! against the rules of replication.md §1 without trusting the proposer. A lost race yields `Stale`;
//! `Refused` always means a rule violation.

mod aftermath;
pub(crate) mod damage;
pub(crate) mod differences;
pub(crate) mod lost;
pub(crate) mod members;

use crate::apply::Changed;
use crate::segments::evacuate::{is_dispensable, is_needed, is_tainted, wanted_copies};
use crate::segments::{departures, exchange};
use crate::volumes::apply::copies::update_min_copies;
use crate::{ClusterMap, SingleResult};
use alloc::vec::Vec;
use holdfast_types::{
    ActiveConfig, Epoch, Grant, GrantReason, LogPosition, ReplicaRef, SegmentCommand, SegmentCommandResult,
    SegmentInfo, SegmentKey,
};

pub(crate) fn apply(map: &mut ClusterMap, command: SegmentCommand) -> (SingleResult, Changed) {
    let result = decide(map, &command);
    let result = match result {
        Decision::Already => return (SingleResult::Segment(SegmentCommandResult::Done), Changed::No),
        Decision::Refuse => SegmentCommandResult::Refused,
        Decision::Stale(granted) => SegmentCommandResult::Stale { granted },
        Decision::Grant(segment, grant) => {
            map.segments.update(segment.segment, |info| info.granted = grant);
            return (SingleResult::Segment(SegmentCommandResult::Done), Changed::Yes);
        }
        Decision::Activate(segment, epoch, tail) => {
            activate(map, segment, epoch, tail);
            return (SingleResult::Segment(SegmentCommandResult::Done), Changed::Yes);
        }
    };
    (SingleResult::Segment(result), Changed::No)
}

enum Decision {
    Grant(SegmentKey, Grant),
    Activate(SegmentKey, Epoch, LogPosition),
    Already,
    Stale(Epoch),
    Refuse,
}

/// Judges an epoch grant or an activation without changing the map. A repeat is `Already` done, and a command that refers
/// to another epoch than the granted one is `Stale`.
fn decide(map: &ClusterMap, command: &SegmentCommand) -> Decision {
    let key = match command {
        SegmentCommand::Grant { segment, .. } | SegmentCommand::Activated { segment, .. } => segment,
    };
    let Some(info) = map.segments.get(&key.segment).filter(|info| info.key == *key) else {
        return Decision::Refuse;
    };

    match command {
        SegmentCommand::Grant { expect, owner, owner_incarnation, set, reason, .. } => {
            let next = Grant {
                epoch: Epoch(expect.0.saturating_add(1)),
                owner: *owner,
                owner_incarnation: *owner_incarnation,
                set: set.clone(),
            };
            if info.granted == next {
                // Treat a grant identical to the current one as a retry. This is also correct for two
                // different proposers, because both requested exactly this grant.
                return Decision::Already;
            }
            if info.granted.epoch != *expect {
                return Decision::Stale(info.granted.epoch);
            }

            let owner_runs =
                map.hosts.get(owner).is_some_and(|n| n.incarnation == *owner_incarnation && !n.is_expelled);
            match allowed_grant(map, info, next, *reason).filter(|_| owner_runs) {
                Some(grant) => Decision::Grant(*key, grant),
                None => Decision::Refuse,
            }
        }
        SegmentCommand::Activated { epoch, tail, .. } => {
            if info.granted.epoch != *epoch {
                return Decision::Stale(info.granted.epoch);
            }
            if info.active.epoch == *epoch {
                return if info.active.tail == *tail { Decision::Already } else { Decision::Refuse };
            }

            // Accept the activation only if `tail`, the position of the START record that opens the epoch, is
            // in the new epoch. Its LSN must also exceed that of the previous START record.
            let follows = tail.epoch == *epoch && tail.lsn > info.active.tail.lsn;
            // A late activation by an expelled owner could shrink the in-sync set to its failed disk.
            if follows && !map.is_expelled(info.granted.owner) {
                Decision::Activate(*key, *epoch, *tail)
            } else {
                Decision::Refuse
            }
        }
    }
}

/// Returns the grant that succeeds the active in-sync set S, or `None` if the proposal breaks a rule. The set must contain
/// a copy on the owner's host and must not list a host or disk twice.
fn allowed_grant(
    map: &ClusterMap,
    info: &SegmentInfo,
    proposed: Grant,
    reason: GrantReason,
) -> Option<Grant> {
    let set = &proposed.set;
    let distinct = |r: &ReplicaRef| set.iter().filter(|o| o.host == r.host || o.disk == r.disk).count() == 1;
    if set.is_empty() || !set.iter().all(distinct) || !set.iter().any(|r| r.host == proposed.owner) {
        return None;
    }

    let added: Vec<ReplicaRef> = set.iter().filter(|r| !info.active.set.contains(r)).copied().collect();
    let is_allowed = match reason {
        GrantReason::Add => return allowed_addition(map, info, proposed, added),
        GrantReason::FollowIo | GrantReason::Handover | GrantReason::SlowDisk => {
            info.granted.epoch == info.active.epoch && added.is_empty() && set.len() == info.active.set.len()
        }
        GrantReason::Takeover | GrantReason::Drop => added.is_empty(),
        // Refuse a proposed `Create` grant, because a segment gets its first grant when the segment is
        // created.
        GrantReason::Create => false,
    };
    is_allowed.then_some(proposed)
}

/// Returns the grant for a proposal that adds copies.
///
/// Only resynced members that count as reachable may join. A stuck host may still answer, but the planner would drop its
/// copy again. An added copy displaces a copy on the same host, which must be moving. With failure domains, the grant may
/// differ from the proposal.
fn allowed_addition(
    map: &ClusterMap,
    info: &SegmentInfo,
    proposed: Grant,
    mut added: Vec<ReplicaRef>,
) -> Option<Grant> {
    // Accept a proposal only from the owner that has activated its epoch. No other host can have resynced the copies.
    let is_active_owner = info.granted.epoch == info.active.epoch && proposed.owner == info.granted.owner;
    let keeps_hosts = info.active.set.iter().all(|old| proposed.set.iter().any(|new| new.host == old.host));
    if !is_active_owner || !keeps_hosts || added.is_empty() {
        return None;
    }

    let is_fit = |copy: &ReplicaRef| {
        info.members.contains(copy)
            && map.reachable(copy)
            && !is_tainted(map, info, copy)
            && !map.has_tombstone(info.key, copy)
    };
    if map.spreads_over_domains {
        added.retain(is_fit);
        return exchange::admit(map, info, proposed, &added);
    }
    added.iter().all(|copy| is_fit(copy) && is_needed(map, info, copy)).then_some(proposed)
}

/// Applies an activation that `decide` has accepted.
fn activate(map: &mut ClusterMap, segment: SegmentKey, epoch: Epoch, tail: LogPosition) {
    let copies = wanted_copies(map, &map.segments[&segment.segment]) as u8;
    let before = map.segments.update(segment.segment, |info| {
        assert_eq!(info.granted.epoch, epoch, "only the granted configuration is activated");
        let active = ActiveConfig { epoch, set: info.granted.set.clone(), tail };
        let before = core::mem::replace(&mut info.active, active);
        update_min_copies(info, copies);
        before
    });
    let before = before.expect("`decide` found the segment");

    // Free the copies that have left S, if S is complete without them.
    while let Some(copy) = superseded(map, &map.segments[&segment.segment], &before.set) {
        members::release(map, segment, copy);
    }

    // Update the other records that depend on S or on the members.
    damage::activated(map, segment.segment);
    departures::activated(map, segment.segment, &before.set);
    departures::members_changed(map, segment.segment);
    crate::volumes::apply::space::members_changed(map, segment.segment);
    differences::settle(map, segment.segment);
}

/// Returns a copy that has left the in-sync set `before`, if the new set is complete without it. The copy is
/// freed at once, because the owner would otherwise start to resync it.
fn superseded(map: &ClusterMap, info: &SegmentInfo, before: &[ReplicaRef]) -> Option<ReplicaRef> {
    let copy = before.iter().find(|copy| is_dispensable(map, info, copy))?;
    let reachable = info.active.set.iter().filter(|r| map.reachable(r)).count();
    (reachable >= wanted_copies(map, info)).then_some(*copy)
}
