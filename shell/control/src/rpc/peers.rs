//! Sends requests to one host, or to several at once.
//!
//! A host that does not answer has not said "no". The result therefore always lists the silent hosts, and the
//! caller decides what their silence means.

use crate::dispatch::host_requests::{HostAnswer, HostReport, HostRequest};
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
    pub async fn call_host(&self, host: HostId, request: &HostRequest) -> Result<HostAnswer, ApiError> {
        let body: Bytes = serde_json::to_vec(request).unwrap_or_default().into();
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
        serde_json::from_slice(&answer)
            .map_err(|e| ApiError::new(ErrorKind::Internal, format!("invalid response from {}: {e}", name())))
    }

    /// Sends each of `hosts` its `request`, and extracts the result from each answer with `read`. Does not wait
    /// for hosts that `map` shows as down.
    pub async fn ask_hosts<T>(
        &self,
        map: &ClusterMap,
        hosts: BTreeSet<HostId>,
        within: Duration,
        request: impl Fn(HostId) -> HostRequest,
        read: impl Fn(HostId, HostAnswer) -> Option<T>,
    ) -> Answers<T> {
        let (request, read) = (&request, &read);
        let ask = |host: HostId| async move {
            // A host that has just joined is not marked as up yet, but its daemon may be running.
            let may_answer = |n: &holdfast_cluster::Host| n.state.is_responsive() || n.incarnation.0 == 0;
            if host != self.host && !map.hosts.get(&host).is_some_and(may_answer) {
                return None;
            }
            let answer = timeout(within, self.call_host(host, &request(host))).await.ok()?.ok()?;
            Some((host, read(host, answer)?))
        };
        let answered: BTreeMap<_, _> =
            join_all(hosts.iter().copied().map(ask)).await.into_iter().flatten().collect();
        Answers { silent: hosts.into_iter().filter(|host| !answered.contains_key(host)).collect(), answered }
    }

    /// Asks hosts for their sessions, VM processes and other current work.
    pub async fn ask_for_reports(&self, map: &ClusterMap, hosts: BTreeSet<HostId>) -> Answers<HostReport> {
        let read = |_, answer| if let HostAnswer::Report(report) = answer { Some(report) } else { None };
        self.ask_hosts(map, hosts, REPORT_TIMEOUT, |_| HostRequest::Report, read).await
    }
}
