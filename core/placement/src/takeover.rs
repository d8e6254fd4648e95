//! Chooses the next grant for a segment that has lost its owner or its write quorum.
//!
//! Notation: active.S is the active in-sync set, S' the set to grant, w the write quorum and r the seal
//! quorum. By replication.md §1, a takeover's S' is the reachable part of active.S and never adds copies.
//! Activation seals r(active.S) copies of active.S, regardless of S'. This module decides the cases that the
//! rule leaves open:
//!
//! - If at least w(active.S) copies are reachable, S' is all of active.S. The rule says "reachable part" only
//!   so that activation can bring w(S') copies up to date, which is possible here. Granting the same set
//!   under a new epoch adds nothing, and every seal quorum still intersects every write quorum. A host that
//!   restarts quickly then catches up from the journal tail and needs no resync. The owner soon drops a host
//!   that stays down.
//! - If fewer than w(active.S) but at least r(active.S) copies are reachable (one of two, for example), S' is
//!   the reachable part. Waiting would stall writes.
//! - If fewer than r(active.S) copies are reachable, no grant could be activated, so none is made.
//!
//! A lost copy (wiped, failed, or from an older disk incarnation) is never kept. It can never acknowledge,
//! and would only make the next takeover's seal quorum harder to reach.

use alloc::{collections::BTreeMap, vec::Vec};
use holdfast_types::{GrantReason, HostId, ReplicaRef, seal_quorum, write_quorum};

/// The state of a copy in the in-sync set S, as known to the control plane.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopyAvailability {
    pub replica: ReplicaRef,
    /// True if the copy's data exists: its disk is not lost and is in the same incarnation.
    pub intact: bool,
    /// True if the copy is intact and both its host and its disk respond.
    pub reachable: bool,
    /// True if the copy's host may become the owner: it is up and not stopping.
    pub may_own: bool,
    /// True if the copy's disk is slow. Its host then becomes the owner only if no other host can.
    pub slow: bool,
}

/// The state of a segment from which its next grant is planned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TakeoverInput {
    /// The copies of the active in-sync set.
    pub active: Vec<CopyAvailability>,
    /// The copies of the granted in-sync set.
    pub granted: Vec<ReplicaRef>,
    /// The granted owner.
    pub owner: HostId,
    /// True if the daemon incarnation named in the grant is still current and not down.
    pub owner_lives: bool,
    /// Whether the grant is the active configuration.
    pub activated: bool,
    /// True if the activation has timed out, so another owner should try.
    pub stuck: bool,
}

/// The planner's decision for one segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NextGrant {
    /// No new grant is needed: the granted owner is serving or can still activate.
    Keep,
    /// A new grant should be proposed.
    Grant {
        /// The new owner.
        owner: HostId,
        /// The new in-sync set S'.
        set: Vec<ReplicaRef>,
        reason: GrantReason,
    },
    /// Too few copies of the active in-sync set are reachable to make a grant.
    Wait {
        /// Number of reachable copies.
        reachable: usize,
        /// Number of reachable copies required.
        need: usize,
    },
}

/// Plans the next grant of one segment. `owned` is the number of segments that each host owns; the caller
/// updates it between calls.
pub fn next_grant(segment: &TakeoverInput, owned: &BTreeMap<HostId, u64>) -> NextGrant {
    let reachable: Vec<CopyAvailability> = segment.active.iter().copied().filter(|c| c.reachable).collect();
    let is_reachable = |r: &ReplicaRef| reachable.iter().any(|c| c.replica == *r);
    // The granted copy on the owner's host may be the successor of the active one. It is trusted like any
    // added copy, so only the active set is searched.
    let owner_has_copy = reachable.iter().any(|c| c.replica.host == segment.owner);
    let owner_ok = segment.owner_lives && owner_has_copy;

    // A granted copy outside the active set is being added by a live owner. Trust the owner and count the
    // copy as reachable.
    let added = segment.granted.iter().filter(|r| !segment.active.iter().any(|c| c.replica == **r)).count();
    let granted_reach = segment.granted.iter().filter(|r| is_reachable(r)).count() + added;
    let quorum_ok = granted_reach >= write_quorum(segment.granted.len());
    let has_timed_out = segment.stuck && !segment.activated;
    if owner_ok && quorum_ok && !has_timed_out {
        return NextGrant::Keep;
    }

    let need = seal_quorum(segment.active.len());
    let mut owners: Vec<CopyAvailability> = reachable.iter().copied().filter(|c| c.may_own).collect();
    // Exclude hosts with slow disks from the candidate owners, if others exist. After an activation timeout
    // (`stuck`), keep them, so that every host gets a turn.
    if !segment.stuck && owners.iter().any(|c| !c.slow) {
        owners.retain(|c| !c.slow);
    }
    let owners: Vec<HostId> = owners.iter().map(|c| c.replica.host).collect();
    if reachable.len() < need || owners.is_empty() {
        return NextGrant::Wait { reachable: reachable.len(), need };
    }

    let set = next_set(&segment.active, &reachable);
    let owner =
        if owner_ok && !segment.stuck { segment.owner } else { choose_owner(segment, &owners, owned) };
    let keeps_owner = owner_ok && owner == segment.owner;
    if keeps_owner && set == segment.granted {
        // Keep the current grant. Granting the same owner and set again would only restart the activation in
        // progress.
        return NextGrant::Keep;
    }

    let reason = if keeps_owner { GrantReason::Drop } else { GrantReason::Takeover };
    NextGrant::Grant { owner, set, reason }
}

/// Returns the next in-sync set: all intact copies if a write quorum is reachable, otherwise only the
/// reachable copies.
fn next_set(active: &[CopyAvailability], reachable: &[CopyAvailability]) -> Vec<ReplicaRef> {
    let intact: Vec<ReplicaRef> = active.iter().filter(|c| c.intact).map(|c| c.replica).collect();
    if reachable.len() >= write_quorum(active.len()) && reachable.len() >= write_quorum(intact.len()) {
        return intact;
    }
    reachable.iter().map(|c| c.replica).collect()
}

/// Chooses the next owner. Prefers the old owner's host, which has warm caches and client connections, then
/// the host that owns the fewest segments.
///
/// After an activation timeout, the hosts take turns in round-robin order. The stuck owner is chosen again
/// only if it is the sole candidate.
fn choose_owner(segment: &TakeoverInput, owners: &[HostId], owned: &BTreeMap<HostId, u64>) -> HostId {
    if !segment.stuck && owners.contains(&segment.owner) {
        return segment.owner;
    }
    let share = |n: &HostId| if segment.stuck { 0 } else { owned.get(n).copied().unwrap_or(0) };
    let later = |n: &HostId| segment.stuck && *n > segment.owner;
    let key = |n: &&HostId| (segment.stuck && **n == segment.owner, !later(n), share(n), **n);
    // The caller checked that `owners` is not empty.
    *owners.iter().min_by_key(key).expect("a host may own")
}

#[cfg(test)]
#[path = "takeover_tests.rs"]
mod tests;
