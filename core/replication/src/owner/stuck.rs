//! Recovery from a stalled activation or a stalled local copy.
//!
//! The failure detector does not notice a copy whose host responds but whose disk does not. If this stalls an
//! activation, the owner proposes a replacement grant. The replacement omits the unresponsive copy, or names
//! another owner if the local copy is the problem. The owner does not wait for a copy that reports that it
//! cannot catch up (docs/design/copies.md#activations).
//!
//! Replacing the stalled grant is safe, because no write was acknowledged under it. The last activated
//! in-sync set stays authoritative until the replacement is activated (replication.md §1).
//!
//! An active owner can also be stuck, when the in-sync set S commits without the local copy. The local disk
//! may lack space for an old record, hang or have failed, or the copy may have lost data. Reads would then
//! wait forever, so the owner transfers the segment to another host. The next owner drops the copy like any
//! other lagging copy.
//!
//! A hung disk is detected from the outstanding operations of all its segments together. Segments that
//! receive no writes are therefore transferred too.

use super::activation::Phase;
use super::{Owner, OwnerOutput};
use crate::event::DropReason;
use alloc::vec::Vec;
use holdfast_types::{
    Duration, GrantReason, HostId, ProcessIncarnation, ReplicaRef, StoreRefusal, Time, seal_quorum,
};

/// Returns true if a lagging copy cannot catch up from the log. The copy needs trimmed records, has lost
/// data, or has refused records for at least `patience`. Activation does not wait for this copy, because an
/// active owner would drop it anyway.
fn cannot_follow(copy: &super::Copy, now: Time, patience: Duration) -> bool {
    let refuses = copy.full
        || matches!(copy.refused, Some(StoreRefusal::Full | StoreRefusal::Failed | StoreRefusal::Later));
    let long = copy.waiting_since.is_some_and(|since| now.since(since) >= patience);
    copy.too_far_behind || copy.lost || refuses && long
}

impl Owner {
    /// Acts on an activation phase or a local copy that has been stalled for too long.
    pub(super) fn stuck_timer(&mut self, now: Time, out: &mut Vec<OwnerOutput>) {
        if self.stuck_timer_at().is_none_or(|at| at > now) {
            return;
        }

        self.activation.stuck_check_at = now + self.config.activation_timeout;
        match &self.phase {
            Phase::Sealing => {
                // Request a takeover only if the local copy is the problem. If remote seals are missing,
                // another owner would have to wait for the same seal quorum.
                let sealed = self.activation.has_sealed(self.own);
                if !sealed || self.activation.own_is_unusable() {
                    self.request_takeover(out);
                }
            }
            Phase::Fetching(fetch) => {
                let from = fetch.source();
                self.activation.failed_sources.insert(from);
                self.reseal(now, out);
                self.seal_all(now, out);
            }
            Phase::Equalising => {
                // The owner waits for the copies to store its START record. Propose a set without those that have not.
                let start = self.activation.start.lsn;
                let lacks_start = |r: &ReplicaRef| self.copies.get(r).is_none_or(|c| c.matched < start);
                if lacks_start(&self.own) {
                    return self.request_takeover(out);
                }

                let is_left_behind = |c: &super::Copy| cannot_follow(c, now, self.config.activation_timeout);
                let hopeless =
                    |r: &&ReplicaRef| lacks_start(r) && self.copies.get(*r).is_some_and(is_left_behind);
                let useful = self.set.len() - self.set.iter().filter(hopeless).count();
                let stay = self.grantable_copies().into_iter().filter(|r| !lacks_start(r)).collect();
                self.leave_out(now, stay, useful, out);
            }
            Phase::Active => {
                let hosts = self.caught_up_hosts();
                // Request a takeover only if enough other copies are caught up. A hung local disk cannot be
                // sealed, so in that case the other copies must form a seal quorum by themselves.
                let need = if self.disk_is_silent { seal_quorum(self.set.len()) } else { 1 };
                if hosts.len() >= need {
                    out.push(OwnerOutput::RequestTakeover { hosts });
                }
            }
            Phase::Queued | Phase::Leases | Phase::Recording | Phase::Ended => {}
        }
    }

    /// Returns the time when another host should take over because the local copy is stuck, or `None` if the
    /// copy keeps up.
    ///
    /// If the copy has lost data or its disk hangs, the takeover is due at the next check. A full disk gets a
    /// short timeout, because it has reported that it cannot store the records. A slow disk gets the same
    /// timeout as any other copy.
    fn own_is_stuck_at(&self) -> Option<Time> {
        let own = self.copies.get(&self.own).filter(|_| self.active())?;
        if own.lost || self.disk_is_silent {
            return Some(self.activation.stuck_check_at);
        }
        if own.matched >= self.commit {
            return None;
        }
        let limit = if own.full { self.config.activation_timeout } else { self.stuck_limit(own) };
        Some((own.waiting_since? + limit).max(self.activation.stuck_check_at))
    }

    /// Returns the other reachable hosts whose in-sync copies hold all committed records.
    pub fn caught_up_hosts(&self) -> Vec<HostId> {
        let follows = |r: &&ReplicaRef| {
            **r != self.own && self.copies.get(r).is_some_and(|c| c.up && !c.lost && c.matched >= self.commit)
        };
        self.set.iter().filter(follows).map(|r| r.host).collect()
    }

    /// Sets whether the local copy's disk has stopped completing its outstanding operations.
    pub fn disk_silent(&mut self, silent: bool) {
        self.disk_is_silent = silent;
    }

    pub(super) fn stuck_timer_at(&self) -> Option<Time> {
        if self.active() {
            return self.own_is_stuck_at().filter(|_| !self.proposals.grant_pending());
        }
        let waits = matches!(self.phase, Phase::Sealing | Phase::Fetching(_) | Phase::Equalising);
        (waits && !self.proposals.grant_pending()).then_some(self.activation.stuck_check_at)
    }

    /// Proposes to grant the segment to another host, if this host cannot activate or serve it.
    pub fn propose_takeover(
        &mut self,
        now: Time,
        owner: HostId,
        owner_incarnation: ProcessIncarnation,
        out: &mut Vec<OwnerOutput>,
    ) {
        let waits = self.stuck_timer_at().is_some();
        if waits && self.active() {
            return self.propose_owner(now, owner, owner_incarnation, GrantReason::Takeover, out);
        }
        let set = self.grantable_copies();
        if waits && set.iter().any(|r| r.host == owner) {
            self.propose_grant(now, owner, owner_incarnation, set, GrantReason::Takeover, out);
        }
    }

    /// Returns the copies that a grant may list if it replaces this owner's stalled grant. Excludes copies
    /// that the stalled grant added, because they are in no activated set yet.
    fn grantable_copies(&self) -> Vec<ReplicaRef> {
        self.set.iter().filter(|r| self.base.set.contains(r)).copied().collect()
    }

    /// Requests a takeover by a host whose copy has replied to the seal.
    fn request_takeover(&mut self, out: &mut Vec<OwnerOutput>) {
        let answered = |r: &ReplicaRef| r.host != self.host && self.activation.has_sealed(*r);
        let hosts: Vec<HostId> =
            self.grantable_copies().into_iter().filter(answered).map(|r| r.host).collect();
        if !hosts.is_empty() {
            out.push(OwnerOutput::RequestTakeover { hosts });
        }
    }

    fn leave_out(&mut self, now: Time, stay: Vec<ReplicaRef>, useful: usize, out: &mut Vec<OwnerOutput>) {
        // Propose a drop only if a copy is left out and enough copies stay. These must form a seal quorum of
        // the `useful` copies, meaning those that can still catch up. For example, two of three must stay.
        if stay.len() < seal_quorum(useful) || stay.len() == self.set.len() {
            return;
        }
        let why = |r: &ReplicaRef| match self.copies.get(r) {
            Some(c) if c.lost => DropReason::Incomplete,
            Some(c) if c.too_far_behind => DropReason::TooFarBehind,
            Some(c) if c.full => DropReason::Full,
            _ => DropReason::Stuck,
        };
        let leave = self.set.iter().filter(|r| !stay.contains(r)).map(|r| (*r, why(r))).collect();
        self.propose_drop(now, leave, stay, out);
    }
}
