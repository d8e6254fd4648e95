//! An owner's side of the window in which the segments of a shard change their epochs (docs/decisions/0150).
//!
//! The death or the return of a host gives thousands of owners a copy to drop or to add. An owner without clients starts
//! that work only in its turn, so that the messages and proposals of a client's segment never queue behind all the others.

use super::requests::is_recent;
use super::{Owner, OwnerOutput};
use alloc::vec::Vec;
use holdfast_types::Time;

impl Owner {
    /// Tells the owner whether it has its turn in the window. An owner that is never told has it always.
    pub fn set_turn(&mut self, has_turn: bool) {
        self.has_turn = has_turn;
    }

    /// Starts the work that waits for a turn: the activation, the query of a learner, or a grant that drops or adds a copy.
    pub fn begin(&mut self, now: Time, out: &mut Vec<OwnerOutput>) {
        self.begin_activation(now, out);

        if core::mem::take(&mut self.has_deferred_work) {
            self.consider_drop(now, out);
            self.propose_learners(now, out);
            self.begin_resyncs(now, out);
        }
    }

    /// Returns true if the owner has work that waits for [`Self::begin`].
    pub fn is_queued(&self) -> bool {
        self.awaits_activation() || self.has_deferred_work
    }

    /// Returns true while the work of a turn is under way. A resync that must copy data has a queue of its own.
    pub fn uses_turn(&self) -> bool {
        self.is_activating() || !self.proposals.is_idle() || self.has_quick_resync()
    }

    /// Returns true if a change of the in-sync set must wait for the owner's turn, and remembers to continue it then.
    pub(super) fn defer_to_turn(&mut self, now: Time) -> bool {
        let has_clients = is_recent(self.last_request, now) || self.requests.len() > 0;
        let must_wait = !self.has_turn && !has_clients;
        self.has_deferred_work |= must_wait;
        must_wait
    }
}
