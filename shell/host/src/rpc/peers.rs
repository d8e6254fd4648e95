//! Sends requests to one host, or to several at once.
//!
//! A host that does not answer has not said "no". The result therefore always lists the silent hosts, and the
//! caller decides what their silence means.

use super::HostRequest;
use crate::liveness::heartbeat::Heartbeats;
use crate::liveness::rpc::{RpcClient, RpcKind};
use bytes::Bytes;
use futures::future::join_all;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{ClusterMap, ObjectType};
use holdfast_net::Refusals;
use holdfast_types::HostId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::timeout;

/// Timeout for another host's report.
pub const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// The result of asking several hosts. Each of them is in exactly one of the two fields.
pub struct Answers<T> {
    pub answered: BTreeMap<HostId, T>,
    /// The hosts that are down, answered too late, or could not provide what was asked.
    pub silent: BTreeSet<HostId>,
}

/// Maximum number of this host's requests to itself that wait to be started.
const OWN_REQUEST_QUEUE: usize = 256;

/// A request of this host to itself, and the channel for its reply.
pub type OwnRequest = (Bytes, oneshot::Sender<Bytes>);

/// This host's contact with all hosts. It reaches its own services as it reaches theirs, by a request.
pub struct PeerClient {
    host: HostId,
    maps: watch::Receiver<Arc<ClusterMap>>,
    rpc: RpcClient,
    own: mpsc::Sender<OwnRequest>,
    heartbeats: Arc<Heartbeats>,
    refusals: Refusals,
}

impl PeerClient {
    /// Returns the client, and the requests that this host must answer itself.
    pub fn new(
        host: HostId,
        maps: watch::Receiver<Arc<ClusterMap>>,
        rpc: RpcClient,
        heartbeats: Arc<Heartbeats>,
        refusals: Refusals,
    ) -> (Self, mpsc::Receiver<OwnRequest>) {
        let (own, requests) = mpsc::channel(OWN_REQUEST_QUEUE);
        (Self { host, maps, rpc, own, heartbeats, refusals }, requests)
    }

    pub(crate) fn rpc(&self) -> &RpcClient {
        &self.rpc
    }

    pub fn heartbeats(&self) -> &Arc<Heartbeats> {
        &self.heartbeats
    }

    /// Returns the counters of the connections that this host's listeners refused.
    pub fn refusals(&self) -> &Refusals {
        &self.refusals
    }

    /// Sends a request to a host, which may be this one.
    pub async fn call_host<R: HostRequest>(&self, host: HostId, request: &R) -> Result<R::Reply, ApiError> {
        let body = request.encode();
        let name = || self.maps.borrow().host_name(host);
        let answer = if host == self.host {
            let (reply, answer) = oneshot::channel();
            // A failed send drops the reply channel, which the next line reports.
            let _ = self.own.send((body, reply)).await;
            answer.await.map_err(|_| ApiError::new(ErrorKind::Unreachable, "this host is stopping"))?
        } else {
            let address = self.maps.borrow().hosts.get(&host).map(|n| n.address.clone());
            let address = address.ok_or_else(|| ApiError::not_found(ObjectType::Host, &host.to_string()))?;
            let answer = self.rpc.request(host, &address, RpcKind::Host, body).await;
            answer.map_err(|e| ApiError::new(ErrorKind::Unreachable, format!("{} {}", name(), e.fault)))?
        };
        if answer.is_empty() {
            let what = format!("{} did not accept the request", name());
            return Err(ApiError::new(ErrorKind::Internal, what)
                .hint("check that both hosts are members, and run the same version"));
        }
        serde_json::from_slice(&answer)
            .map_err(|e| ApiError::new(ErrorKind::Internal, format!("invalid response from {}: {e}", name())))
    }

    /// Returns `None` if the host does not reply in time. Does not wait for a host that `map` shows as down.
    pub async fn ask_host<R: HostRequest>(
        &self,
        map: &ClusterMap,
        host: HostId,
        within: Duration,
        request: R,
    ) -> Option<R::Reply> {
        // A host that has just joined is not marked as up yet, but its daemon may be running.
        let may_answer = |n: &holdfast_cluster::Host| n.state.is_responsive() || n.incarnation.0 == 0;
        if host != self.host && !map.hosts.get(&host).is_some_and(may_answer) {
            return None;
        }
        timeout(within, self.call_host(host, &request)).await.ok()?.ok()
    }

    /// Asks all `hosts` at once. `read` gets each reply as it arrives, and returns `None` to count its host as silent.
    pub async fn ask_hosts<R: HostRequest, T>(
        &self,
        map: &ClusterMap,
        hosts: BTreeSet<HostId>,
        within: Duration,
        request: impl Fn(HostId) -> R,
        read: impl Fn(R::Reply) -> Option<T>,
    ) -> Answers<T> {
        let request = &request;
        let read = &read;
        let ask =
            |host| async move { Some((host, read(self.ask_host(map, host, within, request(host)).await?)?)) };
        let answered: BTreeMap<_, _> =
            join_all(hosts.iter().copied().map(ask)).await.into_iter().flatten().collect();
        Answers { silent: hosts.into_iter().filter(|host| !answered.contains_key(host)).collect(), answered }
    }
}
