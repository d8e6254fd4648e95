//! Drops lagging copies from the in-sync set S, and tracks proposals to the control plane.
//!
//! A copy is dropped if it is down or stuck for too long, or if it cannot catch up from the log. To drop it,
//! the owner proposes a grant with a smaller set. The old set stays authoritative until that grant is
//! activated (replication.md §1). A seal quorum of the old set must therefore still respond.

use super::{Owner, OwnerOutput};
use crate::config::OwnerConfig;
use crate::event::{DropReason, ReplicationEvent};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use holdfast_types::{
    Duration, GrantReason, HostId, ProcessIncarnation, ReplicaRef, SegmentCommand, SegmentCommandResult,
    Time, seal_quorum,
};

/// Delay before a failed proposal is retried.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Maximum time that reads are paused while a stopping host waits for the control plane to grant its segment
/// to another host. Longer than `FOLLOW_WAIT`, because the host proposes to hand over all its segments at
/// once.
const HAND_OVER_WAIT: Duration = Duration::from_secs(1);
/// Maximum time that reads are paused for any ownership transfer other than a host stop, typically a move to
/// the host that issues the I/O. Short, because that move is only an optimisation and must not stall reads if
/// the control plane has no majority.
const FOLLOW_WAIT: Duration = Duration::from_millis(200);
/// Interval between attempts to drop a lagging copy. The owner keeps the copy while the others alone are too
/// few to start a new epoch.
const DROP_RECHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Time after which an unanswered proposal is resent. Resending is safe because each proposal is a
/// compare-and-set.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(5);

/// Proposals to the control plane that are in flight or scheduled.
#[derive(Debug, Default)]
pub(crate) struct Proposals {
    pending: BTreeMap<u64, (SegmentCommand, Time)>,
    /// Proposals to retry, with their retry times.
    retries: Vec<(SegmentCommand, Time)>,
    /// Earliest time to reconsider a drop that was due but not possible.
    next_drop_check: Option<Time>,
    /// Copies for which a `Dropping` event was emitted, with the reason and the time when the problem began.
    /// Prevents duplicate events while a proposal is retried against an unresponsive control plane.
    reported_drops: BTreeMap<ReplicaRef, (DropReason, Option<Time>)>,
    /// Deadline of a proposed handover. The owner has released its leases, and requests none until this time
    /// or until the control plane refuses.
    hand_over_until: Option<Time>,
    /// True if the control plane has answered that a newer grant exists.
    pub(super) is_superseded: bool,
}

impl Proposals {
    pub(super) fn is_idle(&self) -> bool {
        self.pending.is_empty() && self.retries.is_empty()
    }

    pub(super) fn is_awaiting_answer(&self) -> bool {
        !self.pending.is_empty()
    }

    pub(super) fn hands_over(&self, now: Time) -> bool {
        self.hand_over_until.is_some_and(|until| now < until)
    }

    /// Clears an expired handover deadline, so that reads resume under new leases.
    pub(super) fn end_hand_over(&mut self, now: Time) {
        self.hand_over_until = self.hand_over_until.filter(|until| *until > now);
    }

    pub(super) fn hands_over_until(&self) -> Option<Time> {
        self.hand_over_until
    }

    pub(super) fn grant_pending(&self) -> bool {
        let pending = self.pending.values().chain(&self.retries);
        pending.clone().any(|(c, _)| matches!(c, SegmentCommand::Grant { .. }))
    }
}

impl Owner {
    pub(super) fn propose(&mut self, now: Time, command: SegmentCommand, out: &mut Vec<OwnerOutput>) {
        let number = self.number();
        self.proposals.pending.insert(number, (command.clone(), now + PROPOSAL_TIMEOUT));
        out.push(OwnerOutput::Propose { number, command });
    }

    /// Proposes a grant unless another is pending. Both would be a compare-and-set on the current epoch, so
    /// at most one could succeed.
    pub(super) fn propose_grant(
        &mut self,
        now: Time,
        owner: HostId,
        owner_incarnation: ProcessIncarnation,
        set: Vec<ReplicaRef>,
        reason: GrantReason,
        out: &mut Vec<OwnerOutput>,
    ) {
        if self.proposals.grant_pending() {
            return;
        }
        // A move to another disk of this host also changes the holder of the leases, so release them. The exception is a
        // move back to the copy that this epoch displaced. That copy is a learner until it is freed, but the control plane
        // normally refuses it.
        let is_new_disk =
            |r: &ReplicaRef| r.host == self.host && *r != self.own && !self.base.set.contains(r);
        if owner == self.host && set.iter().any(is_new_disk) {
            self.proposals.hand_over_until = Some(now + FOLLOW_WAIT);
            self.release_leases(out);
        }
        let segment = self.key;
        let expect = self.epoch;
        self.propose(
            now,
            SegmentCommand::Grant { segment, expect, owner, owner_incarnation, set, reason },
            out,
        );
    }

    /// Handles the control plane's answer to this owner's proposal `number`.
    pub(super) fn proposed(
        &mut self,
        now: Time,
        number: u64,
        result: SegmentCommandResult,
        out: &mut Vec<OwnerOutput>,
    ) {
        let Some((command, _)) = self.proposals.pending.remove(&number) else { return };
        let recording = matches!(self.phase, super::Phase::Recording);
        match (&command, result) {
            (SegmentCommand::Activated { .. }, SegmentCommandResult::Done) if recording => {
                self.activated(now, out)
            }
            // A newer grant now exists, and the next map update will end this owner.
            (
                SegmentCommand::Grant { .. },
                SegmentCommandResult::Done | SegmentCommandResult::Stale { .. },
            ) => self.proposals.is_superseded = true,
            (_, SegmentCommandResult::Done | SegmentCommandResult::Stale { .. }) => {}
            // The activation may or may not have been recorded. Retry, and serve nothing until the result is
            // known.
            (SegmentCommand::Activated { .. }, _) if recording => {
                self.proposals.retries.push((command, now + RETRY_DELAY))
            }
            // Do not retry a failed grant as it is. Decide again later from the current state.
            (_, _) => {
                if let SegmentCommand::Grant { set, .. } = &command {
                    self.postpone_add(now, set);
                }
                self.proposals.next_drop_check = Some(now + RETRY_DELAY);
                self.proposals.hand_over_until = None;
                self.ask_leases(now, out);
            }
        }
    }

    /// Asks the control plane to make `host` the segment's owner. `host` must hold an in-sync copy.
    ///
    /// Writes continue until the control plane agrees. This owner gives up its read leases immediately, so
    /// reads wait for the response or for a short timeout.
    pub fn propose_owner(
        &mut self,
        now: Time,
        host: HostId,
        incarnation: ProcessIncarnation,
        reason: GrantReason,
        out: &mut Vec<OwnerOutput>,
    ) {
        let possible = self.active() && !self.proposals.grant_pending();
        if !possible || !self.set.iter().any(|r| r.host == host) {
            return;
        }
        // Skip a transfer that only serves performance if the target's copy is full and lagging. The target
        // could not serve reads, and would give up ownership again immediately.
        let lacks_room = |c: &super::Copy| c.full && c.matched < self.commit;
        let is_for_speed = matches!(reason, GrantReason::FollowIo | GrantReason::SlowDisk);
        if is_for_speed && self.copies.values().any(|c| c.replica.host == host && lacks_room(c)) {
            return;
        }
        let wait = if reason == GrantReason::Handover { HAND_OVER_WAIT } else { FOLLOW_WAIT };
        self.proposals.hand_over_until = Some(now + wait);
        self.release_leases(out);
        self.propose_grant(now, host, incarnation, self.set.clone(), reason, out);
    }

    pub(super) fn proposals_timer(&mut self, now: Time, out: &mut Vec<OwnerOutput>) {
        let mut due = Vec::new();
        self.proposals.retries.retain(|(command, at)| {
            let is_due = *at <= now;
            if is_due {
                due.push(command.clone());
            }
            !is_due
        });
        let late: Vec<u64> = self
            .proposals
            .pending
            .iter()
            .filter(|(_, (_, at))| *at <= now)
            .map(|(number, _)| *number)
            .collect();
        for number in late {
            due.extend(self.proposals.pending.remove(&number).map(|(command, _)| command));
        }
        for command in due {
            self.propose(now, command, out);
        }
    }

    pub(super) fn proposals_timer_at(&self) -> Option<Time> {
        self.proposals
            .retries
            .iter()
            .map(|(_, at)| *at)
            .chain(self.proposals.pending.values().map(|(_, at)| *at))
            .min()
    }

    /// Returns the two timeouts after which `copy` is dropped: for being unreachable, and for acknowledging
    /// nothing.
    fn drop_limits(&self, copy: &super::Copy) -> (Duration, Duration) {
        let OwnerConfig { drop_after, drop_after_blocking, stuck_after_blocking, .. } = self.config;
        match self.set.len() {
            ..=2 if copy.full => (drop_after_blocking, drop_after_blocking),
            ..=2 => (drop_after_blocking, stuck_after_blocking),
            _ => (drop_after, drop_after),
        }
    }

    /// Returns how long a copy may go without acknowledging.
    pub(super) fn stuck_limit(&self, copy: &super::Copy) -> Duration {
        self.drop_limits(copy).1
    }

    fn drop_reason(&self, now: Time, copy: &super::Copy) -> Option<DropReason> {
        let (away, stuck) = self.drop_limits(copy);
        let long = |since: Option<Time>, limit| since.is_some_and(|at| now.since(at) >= limit);
        if copy.lost {
            Some(DropReason::Incomplete)
        } else if self.regressed(copy.replica) {
            Some(DropReason::Regressed)
        } else if copy.too_far_behind {
            Some(DropReason::TooFarBehind)
        } else if long(copy.down_since, away) {
            Some(DropReason::Unreachable)
        } else if long(copy.waiting_since, stuck) {
            Some(if copy.full { DropReason::Full } else { DropReason::Stuck })
        } else {
            None
        }
    }

    /// Proposes a new in-sync set without the copies that are due to be dropped, if there are any.
    pub(super) fn consider_drop(&mut self, now: Time, out: &mut Vec<OwnerOutput>) {
        let is_too_early = self.proposals.next_drop_check.is_some_and(|at| at > now);
        if !self.active() || is_too_early || self.proposals.grant_pending() {
            return;
        }

        self.proposals.next_drop_check = None;
        let leave: Vec<(ReplicaRef, DropReason)> = self
            .copies
            .values()
            .filter(|c| c.counts && c.replica != self.own)
            .filter_map(|c| Some((c.replica, self.drop_reason(now, c)?)))
            .collect();
        if leave.is_empty() {
            return;
        }

        let stay: Vec<ReplicaRef> =
            self.set.iter().filter(|r| !leave.iter().any(|(l, _)| l == *r)).copied().collect();
        // A copy that leaves only because it needs a resync can still be sealed.
        let can_be_sealed = |(copy, why): &&(ReplicaRef, DropReason)| {
            matches!(why, DropReason::Incomplete | DropReason::TooFarBehind)
                && self.links.contains(&copy.host)
        };

        // Check again later if the drop could remove the last complete copy, or if the new epoch would lack a seal
        // quorum.
        let sealable = stay.len() + leave.iter().filter(can_be_sealed).count();
        if self.own_is_lost() || sealable < seal_quorum(self.set.len()) {
            self.proposals.next_drop_check = Some(now + DROP_RECHECK_INTERVAL);
            return;
        }

        // While the grant must wait for this segment's turn, propose nothing.
        if !self.defer_to_turn(now) {
            self.propose_drop(now, leave, stay, out);
        }
    }

    pub(super) fn propose_drop(
        &mut self,
        now: Time,
        leave: Vec<(ReplicaRef, DropReason)>,
        stay: Vec<ReplicaRef>,
        out: &mut Vec<OwnerOutput>,
    ) {
        for (replica, why) in leave {
            let copy = self.copies.get(&replica);
            let since = copy.and_then(|c| match why {
                DropReason::Unreachable => c.down_since,
                DropReason::Stuck | DropReason::Full => c.waiting_since,
                DropReason::TooFarBehind | DropReason::Regressed | DropReason::Incomplete => None,
            });
            if self.proposals.reported_drops.insert(replica, (why, since)) == Some((why, since)) {
                continue;
            }
            let matched = copy.map(|c| c.matched).unwrap_or_default();
            let behind = self.log.last().lsn.0.saturating_sub(matched.0);
            self.event(ReplicationEvent::Dropping { replica, behind, why }, out);
        }
        let host = self.host;
        let incarnation = self.incarnation;
        self.propose_grant(now, host, incarnation, stay, GrantReason::Drop, out);
    }

    pub(super) fn drop_timer_at(&self) -> Option<Time> {
        if !self.active() || self.proposals.grant_pending() || self.has_deferred_grant {
            return None;
        }
        let due = |c: &super::Copy| {
            let (away, stuck) = self.drop_limits(c);
            let now = (c.lost || c.too_far_behind || self.regressed(c.replica)).then_some(Time(0));
            let away = c.down_since.map(|at| at + away);
            let stuck = c.waiting_since.map(|at| at + stuck);
            [now, away, stuck].into_iter().flatten().min()
        };
        let counted = self.copies.values().filter(|c| c.counts && c.replica != self.own);
        let at = counted.filter_map(due).min()?;
        Some(self.proposals.next_drop_check.map_or(at, |look| at.max(look)))
    }
}
