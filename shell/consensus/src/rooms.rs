//! Applies the rules for two rooms ([`holdfast_director::rooms`]) to Raft.

use crate::Control;
use holdfast_director::rooms::{TieBreak, stands_between_rooms};
use holdfast_types::{HostId, Time};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

/// A host's state for a cluster with two rooms.
#[derive(Default)]
pub(crate) struct Rooms {
    tie_break: Mutex<TieBreak>,
    /// True while this host reaches no majority of the voters.
    is_isolated: AtomicBool,
}

impl Control {
    /// Records the result of [`holdfast_director::rooms::room_ahead`], which is too slow for the liveness thread.
    pub fn set_room_ahead(&self, hosts: BTreeSet<HostId>) {
        self.rooms.tie_break.lock().set_ahead(hosts);
    }

    pub(crate) fn with_tie_break<T>(&self, change: impl FnOnce(&mut TieBreak, Time) -> T) -> T {
        change(&mut self.rooms.tie_break.lock(), self.pre_votes.now())
    }

    pub(crate) fn set_isolated(&self, is_isolated: bool) {
        self.rooms.is_isolated.store(is_isolated, Ordering::Relaxed);
    }

    /// Returns true if this host is the tie-breaker of two rooms.
    pub fn stands_between_rooms(&self) -> bool {
        stands_between_rooms(&self.peers.map.borrow(), self.host())
    }

    /// Returns true if this host must not use its lead. It then serves nothing and sends no heartbeats of Raft, so that
    /// the others elect a leader. It still passes on its log.
    ///
    /// A tie-breaker would accept the grants of both rooms. A leader without a majority would keep the tie-breaker from
    /// voting for the other room.
    pub(crate) fn yields_lead(&self) -> bool {
        self.stands_between_rooms()
            || self.rooms.is_isolated.load(Ordering::Relaxed) && self.peers.map.borrow().has_two_rooms()
    }

    /// Returns true if this host may agree to the pre-vote of `candidate`. Starts an election if the wrong room leads.
    pub(crate) async fn supports(&self, candidate: HostId) -> bool {
        if !self.stands_between_rooms() {
            return true;
        }

        let voter_sets = self.logged_voter_sets();
        let supports = self.with_tie_break(|tie_break, now| tie_break.supports(now, candidate));
        if self.with_tie_break(|tie_break, now| tie_break.deposes(now, self.host(), &voter_sets)) {
            tracing::warn!(
                "the leader's room has stale copies and is cut off from the other; starting an election"
            );
            self.elect().await;
        }
        supports
    }
}
