//! Keeps a host working while its database cannot be written.
//!
//! openraft waits for every flush, as a leader and as a follower, so a stalled host learns of no further
//! changes. The host therefore refuses to act as the leader. It tries the other voters in turn to find the
//! leader, forwards its proposals there, and fetches the leader's map. This is safe because committed
//! commands are final, whether or not this host has stored them. Its vote and log are unchanged when the
//! database recovers.

use crate::Control;
use crate::blocking::blocking;
use crate::codec;
use crate::control::ResponseAction;
use crate::wire::{MapChunk, Request, Response, SNAPSHOT_CHUNK_BYTES};
use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt};
use holdfast_cluster::ClusterMap;
use holdfast_types::HostId;
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep};

/// Duration of a pending database write after which this host counts as stalled and relies on other voters.
const STALLED_AFTER: Duration = Duration::from_secs(1);
/// Polling interval while the database is stalled.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum number of encoded maps that a leader holds for stalled hosts, and the time for which it holds an unread map.
const MAX_OFFERS: usize = 3;
const OFFER_TIMEOUT: Duration = Duration::from_secs(5);

/// The latest leader that a heartbeat has named.
#[derive(Clone)]
struct HeardLeader {
    term: u64,
    host: HostId,
    voter_sets: Vec<BTreeSet<HostId>>,
}

/// The state with which stalled hosts follow a leader.
#[derive(Default)]
pub(crate) struct Following {
    leader: Mutex<Option<HeardLeader>>,
    /// The leader's encoded maps by version, each with the time when it was last read.
    offers: Mutex<BTreeMap<u64, (Bytes, Instant)>>,
    /// Lock that lets one large map be encoded at a time.
    encoding: tokio::sync::Mutex<()>,
}

impl Following {
    pub(crate) fn note_leader(&self, term: u64, host: HostId, voter_sets: &[BTreeSet<HostId>]) {
        let mut leader = self.leader.lock();
        if leader.as_ref().is_none_or(|known| known.term <= term) {
            *leader = Some(HeardLeader { term, host, voter_sets: voter_sets.to_vec() });
        }
    }

    fn leader(&self) -> Option<HeardLeader> {
        self.leader.lock().clone()
    }

    fn offers(&self) -> MutexGuard<'_, BTreeMap<u64, (Bytes, Instant)>> {
        let mut offers = self.offers.lock();
        offers.retain(|_, (_, read_at)| read_at.elapsed() < OFFER_TIMEOUT);
        offers
    }

    pub(crate) fn chunk(&self, version: u64, offset: usize) -> Response {
        let mut offers = self.offers();
        Response::Map(offers.get_mut(&version).filter(|(all, _)| offset < all.len()).map(|(all, read_at)| {
            *read_at = Instant::now();
            let end = all.len().min(offset + SNAPSHOT_CHUNK_BYTES);
            MapChunk { version, bytes: all.slice(offset..end), is_last: end == all.len() }
        }))
    }

    /// Sends to `first` the first chunk of an encoded map that is newer than version `than`. The leader caches encoded
    /// maps in `offers`, so that stalled hosts can fetch them in chunks. If no cached map is new enough, encodes `map` and
    /// caches it until it has not been read for `OFFER_TIMEOUT`. If the cache then holds more than `MAX_OFFERS` maps, the
    /// map with the lowest version is dropped.
    async fn offer(self: Arc<Self>, map: Arc<ClusterMap>, than: u64, first: oneshot::Sender<Response>) {
        let turn = self.encoding.lock().await;
        let newest = self.offers().keys().next_back().copied();
        if let Some(version) = newest.filter(|version| *version > than) {
            return drop(first.send(self.chunk(version, 0)));
        }
        let version = map.version;
        let bytes = blocking(move || codec::encode_in(map.format, &*map).unwrap_or_default()).await;
        {
            let mut offers = self.offers();
            offers.insert(version, (bytes.into(), Instant::now()));
            if offers.len() > MAX_OFFERS {
                offers.pop_first();
            }
        }
        drop((first.send(self.chunk(version, 0)), turn));
        while self.offers().contains_key(&version) {
            sleep(OFFER_TIMEOUT).await;
        }
    }
}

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
    /// Returns true if this host's database is stalled and there are other voters to rely on.
    pub(crate) fn is_stalled(&self) -> bool {
        self.writing.stall_reason(STALLED_AFTER).is_some()
            && self.raft_metrics().membership_config.voter_ids().count() > 1
    }

    /// Returns the voters. There are two sets while they change. A stalled host's log misses such changes, so it believes
    /// the leader's heartbeats.
    pub fn voter_sets(&self) -> Vec<BTreeSet<HostId>> {
        let term = self.raft_metrics().current_term;
        let heard =
            self.is_stalled().then(|| self.following.leader()).flatten().filter(|leader| leader.term >= term);
        heard.map_or_else(|| self.logged_voter_sets(), |leader| leader.voter_sets)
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

    /// Returns the host to contact as the leader. While this host's database is stalled, Raft learns of no new leader.
    /// This host then tries the leader that heartbeats name, and each other voter as selected by `turn`.
    pub(crate) fn presumed_leader(&self, turn: usize) -> Option<HostId> {
        if !self.is_stalled() {
            return self.leader();
        }
        let voters = self.metrics().voters;
        let others = voters.into_iter().filter(|n| *n != self.host());

        let others =
            Vec::from_iter(self.following.leader().map(|leader| leader.host).into_iter().chain(others));
        others.get(turn % others.len().max(1)).copied()
    }

    /// Builds the leader's response to a host whose database is stalled. The response has the first chunk
    /// of a map that is newer than version `than`.
    pub(crate) async fn lead_map(&self, than: u64) -> Response {
        let map = self.peers.map.borrow().clone();
        if map.version <= than {
            return Response::Map(None);
        }
        // The task outlives a request that times out, so that the next request finds the encoded map.
        let (first, answer) = oneshot::channel();
        tokio::spawn(self.following.clone().offer(map, than, first));
        answer.await.unwrap_or(Response::Unknown)
    }

    /// Suspends Raft heartbeats and polls the leader's map whenever this host's database is stalled. Runs
    /// until dropped.
    pub fn follow_while_stalled(&self) -> BoxFuture<'_, ()> {
        async move {
            loop {
                self.until_stalled().await;
                // Stop the Raft heartbeats, so that the other voters elect a new leader if this host leads.
                // openraft would keep sending heartbeats if it is not itself waiting for the stalled write.
                self.raft.runtime_config().heartbeat(false);
                while self.is_stalled() {
                    if let Some(map) = self.fetch_map().await {
                        publish_map(&self.map_sender, &Arc::new(map));
                    }
                    sleep(POLL_INTERVAL).await;
                }
                self.raft.runtime_config().heartbeat(true);
            }
        }
        .boxed()
    }

    /// Fetches a newer map in chunks. Returns `None` if there is none, or if the transfer breaks off.
    async fn fetch_map(&self) -> Option<ClusterMap> {
        let mut request = Request::Map { than: self.map_sender.borrow().version };
        let mut bytes = Vec::new();
        loop {
            let answer = self.with_leader(self.proposal_timeout(), request, |response| match response {
                Some(Response::Map(chunk)) => ResponseAction::Return(chunk),
                _ => ResponseAction::Retry,
            });
            let chunk = answer.await??;
            bytes.extend_from_slice(&chunk.bytes);
            if chunk.is_last {
                return blocking(move || codec::decode(&bytes).ok()).await;
            }
            request = Request::MapChunk { version: chunk.version, offset: bytes.len() };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::MAX_MESSAGE_BYTES;

    #[tokio::test]
    async fn a_map_that_exceeds_a_message_is_offered_in_chunks() {
        let map = Arc::new(ClusterMap {
            name: "n".repeat(MAX_MESSAGE_BYTES + 1),
            version: 7,
            ..ClusterMap::default()
        });
        let following = Arc::new(Following::default());
        let (first, answer) = oneshot::channel();
        tokio::spawn(following.clone().offer(map.clone(), 0, first));
        let mut response = answer.await.expect("an answer");
        let mut bytes = Vec::new();
        while let Response::Map(Some(chunk)) = response {
            bytes.extend_from_slice(&chunk.bytes);
            response = following.chunk(chunk.version, bytes.len());
            assert!(
                chunk.bytes.len() < MAX_MESSAGE_BYTES
                    && chunk.is_last == matches!(response, Response::Map(None))
            );
        }
        assert!(codec::decode::<ClusterMap>(&bytes).is_ok_and(|fetched| fetched == *map));
    }
}
