//! An owner's side of the window in which the segments of a shard change their epochs (docs/design/copies.md#activations).
//!
//! The death or the return of a host gives thousands of owners a copy to drop or to add. An owner without clients proposes
//! that grant only in its turn, so that the proposals and activations of a client's segment never queue behind the others.

use super::requests::is_recent;
use super::{Owner, OwnerOutput};
use alloc::vec::Vec;
use holdfast_types::Time;

/// The work for which an owner awaits its turn, the most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum QueuedWork {
    /// The segment serves nothing until its epoch is active.
    Activation,
    /// A grant drops or adds a copy. The in-sync set S has this many copies now.
    Grant { copies: usize },
}

impl Owner {
    /// Tells the owner whether it has its turn in the window. Until this is first called, the owner has its turn.
    pub fn set_turn(&mut self, has_turn: bool) {
        self.has_turn = has_turn;
    }

    /// Starts the [`QueuedWork`], if there is any.
    pub fn begin(&mut self, now: Time, out: &mut Vec<OwnerOutput>) {
        self.begin_activation(now, out);

        if core::mem::take(&mut self.has_deferred_grant) {
            self.consider_drop(now, out);
            self.propose_learners(now, out);
        }
    }

    /// Returns the work that waits for [`Self::begin`].
    pub fn queued_work(&self) -> Option<QueuedWork> {
        if self.awaits_activation() {
            return Some(QueuedWork::Activation);
        }
        self.has_deferred_grant.then_some(QueuedWork::Grant { copies: self.set.len() })
    }

    /// Returns true while the work of a turn is under way. A grant's work ends with this owner, unless it is refused.
    pub fn uses_turn(&self) -> bool {
        self.is_activating() || self.proposals.is_awaiting_answer() || self.proposals.is_superseded
    }

    /// Returns true if a grant must wait for the owner's turn, and remembers to consider it again then.
    pub(super) fn defer_to_turn(&mut self, now: Time) -> bool {
        let must_wait = !self.has_turn && !self.has_clients(now);
        self.has_deferred_grant |= must_wait;
        must_wait
    }

    /// Returns true if a client has just used the segment, or waits for a request, a fence or a check.
    fn has_clients(&self, now: Time) -> bool {
        is_recent(self.last_request, now)
            || self.requests.len() > 0
            || self.pending_reads().next().is_some()
            || self.fences.has_session()
            || self.check.is_some()
    }
}
