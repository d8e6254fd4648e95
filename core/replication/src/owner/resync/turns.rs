//! An owner's side of the queue in which the resyncs of a shard wait (docs/design/copies.md#resyncs).
//!
//! The owner states its demand after each call, and gets its share before the next. It sets no timer while it waits,
//! because the engine resumes it. A catch-up from the log needs no turn, since a delay could cost it its records.

use super::{Resync, Stage};
use crate::owner::{Owner, OwnerOutput};
use alloc::vec::Vec;
use holdfast_types::{DiskId, ReplicaRef, Time};

/// Number of restarts from which a resync counts as stuck.
const STUCK_AFTER_RESTARTS: u32 = 2;
/// Number of consecutively refused images from which a resync counts as stuck.
const STUCK_AFTER_REFUSALS: usize = 3;

/// The urgency of a segment's resyncs, the highest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ResyncUrgency {
    /// Writes wait until a learner joins the in-sync set S.
    WritesWait,
    /// The set S has this many copies.
    Copies(usize),
    /// The resyncs keep failing.
    Stuck,
}

/// The needs of an owner's resyncs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResyncDemand {
    pub urgency: ResyncUrgency,
    /// The disk of a learner, if possible one that is not stuck. The disks share the turns and the transfers.
    pub disk: DiskId,
    /// True if the resyncs keep failing. They go on, but must not keep other segments from their turns.
    pub is_stuck: bool,
    /// True if a transfer or a comparison could start with a larger share.
    pub is_blocked: bool,
}

/// The part of a shard's limits that an owner's resyncs may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResyncShare {
    pub has_turn: bool,
    /// Number of transfers and comparisons that other owners have in flight, or may start before this one.
    pub other_ops: usize,
}

impl ResyncShare {
    /// The share of an owner that has its shard to itself.
    pub const ALONE: Self = Self { has_turn: true, other_ops: 0 };
}

impl Resync {
    fn needs_turn(&self) -> bool {
        match self.stage {
            Stage::Tail | Stage::Proposing => false,
            Stage::Listing => self.learned,
            Stage::Queued
            | Stage::Learning
            | Stage::Copying
            | Stage::Comparing
            | Stage::Versions
            | Stage::Finishing => true,
        }
    }

    fn is_stuck(&self) -> bool {
        self.restarts >= STUCK_AFTER_RESTARTS || self.refused >= STUCK_AFTER_REFUSALS
    }
}

impl Owner {
    /// Returns `None` if no resync needs a turn.
    pub fn resync_demand(&self) -> Option<ResyncDemand> {
        let needy = || self.resyncs.values().filter(|resync| resync.needs_turn());
        if self.ended() {
            return None;
        }

        let learners = self.resyncs.iter().filter(|(_, resync)| resync.needs_turn());
        let (learner, _) = learners.min_by_key(|(_, resync)| resync.is_stuck())?;

        let is_stuck = needy().all(Resync::is_stuck);
        let urgency = if self.set.len() < self.min_copies && self.requests.len() > 0 {
            ResyncUrgency::WritesWait
        } else if is_stuck {
            ResyncUrgency::Stuck
        } else {
            ResyncUrgency::Copies(self.set.len())
        };
        let is_blocked = needy().any(|resync| resync.is_blocked);
        Some(ResyncDemand { urgency, disk: learner.disk, is_stuck, is_blocked })
    }

    /// Proposes the learners that are complete.
    pub(in crate::owner) fn propose_learners(&mut self, now: Time, out: &mut Vec<OwnerOutput>) {
        let complete = self.resyncs.iter().filter(|(_, resync)| resync.stage == Stage::Proposing);
        for copy in Vec::from_iter(complete.map(|(copy, _)| *copy)) {
            self.propose_add(now, copy, out);
        }
    }

    pub fn set_resync_share(&mut self, share: ResyncShare) {
        self.resync_share = share;
    }

    /// Continues the resyncs that have waited for a larger share.
    pub fn resume_resyncs(&mut self, now: Time, out: &mut Vec<OwnerOutput>) {
        let learners: Vec<ReplicaRef> = self.resyncs.keys().copied().collect();
        for copy in learners {
            match self.resyncs.get(&copy) {
                Some(resync) if resync.stage == Stage::Queued => self.learn(now, copy, resync.resumed, out),
                Some(resync) if resync.is_blocked => self.drive(now, copy, out),
                _ => {}
            }
        }
    }
}
