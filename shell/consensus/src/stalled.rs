//! Keeps a node working while its database cannot be written.
//!
//! openraft waits for every flush, as a leader and as a follower, so a stalled node learns of no further
//! changes. The node therefore refuses to act as the leader. It tries the other voters in turn to find the
//! leader, forwards its proposals there, and fetches the leader's map. This is safe because committed
//! commands are final, whether or not this node has stored them. Its vote and log are unchanged when the
//! database recovers.

use crate::Control;
use crate::blocking::blocking;
use crate::codec;
use crate::control::ResponseAction;
use crate::wire::{MAX_MESSAGE_BYTES, Request, Response};
use futures::future::{BoxFuture, FutureExt};
use holdfast_cluster::ClusterMap;
use holdfast_types::NodeId;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;

/// Duration of a pending database write after which this node counts as stalled and relies on other voters.
const STALLED_AFTER: Duration = Duration::from_secs(1);
/// Polling interval while the database is stalled.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Space reserved for the encoding overhead of a response that contains a map.
const ENVELOPE_BYTES: usize = 1024;

/// Publishes `map` to subscribers if it is newer than the last published map.
pub(crate) fn publish_map(shown: &watch::Sender<Arc<ClusterMap>>, map: &Arc<ClusterMap>) {
    shown.send_if_modified(|now| {
        let is_newer = map.version > now.version;
        if is_newer {
            *now = Arc::clone(map);
        }
        is_newer
    });
}

impl Control {
    /// Returns true if this node's database is stalled and there are other voters to rely on.
    pub(crate) fn is_stalled(&self) -> bool {
        self.writing.stall_reason(STALLED_AFTER).is_some()
            && self.raft.metrics().borrow().membership_config.voter_ids().count() > 1
    }

    pub(crate) async fn until_stalled(&self) {
        loop {
            self.writing.until_stalled(STALLED_AFTER).await;
            if self.is_stalled() {
                return;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the node to contact as the leader. While its database is stalled, this node does not learn of
    /// new leaders, so `turn` selects each other voter in rotation.
    pub(crate) fn presumed_leader(&self, turn: usize) -> Option<NodeId> {
        if !self.is_stalled() {
            return self.leader();
        }
        let voters = self.metrics().voters;
        let others: Vec<NodeId> = voters.into_iter().filter(|n| *n != self.node()).collect();
        others.get(turn % others.len().max(1)).copied()
    }

    /// Builds the leader's response to a node whose database is stalled. The response contains the map if the
    /// map is newer than version `than`.
    pub(crate) async fn lead_map(&self, than: u64) -> Response {
        let map = self.peers.map.borrow().clone();
        let encode =
            move || (map.version > than).then(|| codec::encode_in(map.format, &*map).unwrap_or_default());
        let bytes = blocking(encode).await;
        let is_too_long = bytes.as_ref().is_some_and(|b| b.len() + ENVELOPE_BYTES > MAX_MESSAGE_BYTES);
        if is_too_long { Response::Unknown } else { Response::Map(bytes) }
    }

    /// Suspends Raft heartbeats and polls the leader's map whenever this node's database is stalled. Runs
    /// until dropped.
    pub fn follow_while_stalled(&self) -> BoxFuture<'_, ()> {
        async move {
            loop {
                self.until_stalled().await;
                // Stop the Raft heartbeats, so that the other voters elect a new leader if this node leads.
                // openraft would keep sending heartbeats if it is not itself waiting for the stalled write.
                self.raft.runtime_config().heartbeat(false);
                while self.is_stalled() {
                    self.fetch_map().await;
                    sleep(POLL_INTERVAL).await;
                }
                self.raft.runtime_config().heartbeat(true);
            }
        }
        .boxed()
    }

    async fn fetch_map(&self) {
        let (wait, than) = (self.timings().propose, self.map_sender.borrow().version);
        let answer = self.with_leader(wait, Request::Map { than }, |response| match response {
            Some(Response::Map(map)) => ResponseAction::Return(map),
            _ => ResponseAction::Retry,
        });
        let map = answer.await.flatten().and_then(|bytes| codec::decode::<ClusterMap>(&bytes).ok());
        if let Some(map) = map {
            publish_map(&self.map_sender, &Arc::new(map));
        }
    }
}
