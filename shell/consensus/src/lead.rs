//! Leadership transfer, used before a planned stop or when the leader is slow or deaf (receives no
//! heartbeats).
//!
//! Not every release knows openraft's transfer message, so this module combines other features. Voters reject all candidates
//! until the leader's lease expires, counted from its last append. The leader therefore stops its Raft
//! heartbeats but keeps serving. After a full lease without appends, it asks the follower with the longest
//! log to start an election.
//!
//! The follower wins immediately, so proposals are rejected only during the election itself. Losing a leader
//! would instead cost the lease plus a random delay.

use crate::Control;
use crate::raft_types::{LogId, host_id, raft_id};
use crate::wire::Request;
use futures::future::{BoxFuture, FutureExt};
use holdfast_cluster::HostState;
use holdfast_director::rooms::stands_between_rooms;
use holdfast_types::HostId;
use openraft::ServerState;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// Timeout for the first step of a leadership transfer, which waits for a full lease period without log
/// appends.
const QUIET_WITHIN: Duration = Duration::from_secs(2);
/// Timeout for the successor's election.
const ELECTED_WITHIN: Duration = Duration::from_secs(1);
/// Extra time to wait for the leader's lease to expire. Each voter measures the lease on its own clock from
/// the arrival of an append, so it may expire later there.
const MARGIN: Duration = Duration::from_millis(20);

impl Control {
    /// Transfers leadership to a voter outside `not_to`. Returns true on success, and false if this host is
    /// not the leader or no successor took over.
    pub fn hand_over_lead<'a>(&'a self, not_to: &'a BTreeSet<HostId>) -> BoxFuture<'a, bool> {
        async move {
            if !self.is_leader() || self.successor(not_to).is_none() {
                return false;
            }
            self.raft.runtime_config().heartbeat(false);
            let handed = self.wait_for_lease_expiry().await && self.elect_successor(not_to).await;
            // Re-enable Raft heartbeats, in case this host is still the leader.
            self.raft.runtime_config().heartbeat(true);
            handed
        }
        .boxed()
    }

    /// Waits until a full lease period passes without an append. Returns false on timeout or loss of
    /// leadership.
    async fn wait_for_lease_expiry(&self) -> bool {
        let lease = self.timings().election_max + MARGIN;
        let end = Instant::now() + QUIET_WITHIN;
        while self.is_leader() && Instant::now() + lease <= end {
            let last = self.raft_metrics().last_log_index;
            let other = self.wait_for_metrics(|m| m.last_log_index != last || m.state != ServerState::Leader);
            match timeout(lease, other).await {
                Err(_) => return true,
                Ok(true) => {}
                Ok(false) => return false,
            }
        }
        false
    }

    async fn elect_successor(&self, not_to: &BTreeSet<HostId>) -> bool {
        let Some(successor) = self.successor(not_to) else { return false };
        // A successor with a slow disk may still lack entries. It would depose this host, and lose the election.
        if self.stored_log(successor) < self.pre_votes.log.last_log_id()
            && !self.peers.pace.has_proved_fast(successor)
        {
            return false;
        }
        let address = self.peers.address(successor, &self.listed_address(successor));
        let asked = self.peers.call(successor, address, &Request::Elect, ELECTED_WITHIN).await;
        let me = self.host();
        let other = self.wait_for_metrics(|m| m.current_leader.is_some_and(|leader| host_id(leader) != me));
        asked.is_ok() && timeout(ELECTED_WITHIN, other).await == Ok(true)
    }

    /// Returns a reachable voter other than this host and `not_to`. Prefers a fast disk, then the longest log.
    fn successor(&self, not_to: &BTreeSet<HostId>) -> Option<HostId> {
        let map = self.map().borrow().clone();
        let up = |n: &HostId| map.hosts.get(n).is_some_and(|host| host.state == HostState::Up);
        let may_lead = |n: &HostId| !not_to.contains(n) && !stands_between_rooms(&map, *n);
        let others = self.metrics().voters.into_iter().filter(|n| *n != self.host() && up(n) && may_lead(n));
        others.max_by_key(|host| (self.peers.pace.has_proved_fast(*host), self.stored_log(*host)))
    }

    /// Returns the last entry that a follower has stored, as far as this leader knows.
    fn stored_log(&self, follower: HostId) -> Option<LogId> {
        *self.raft_metrics().replication.as_ref()?.get(&raft_id(follower))?
    }
}
