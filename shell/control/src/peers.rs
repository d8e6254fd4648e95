//! Sends requests to one node, or to several at once.
//!
//! A node that does not answer has not said "no". The result therefore always lists the silent nodes, and the
//! caller decides what their silence means.

use crate::liveness::heartbeat::Heartbeats;
use crate::liveness::rpc::{RpcClient, RpcKind};
use crate::node_requests::{NodeAnswer, NodeReport, NodeRequest};
use bytes::Bytes;
use futures::future::join_all;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{ClusterMap, ObjectType};
use holdfast_net::Refusals;
use holdfast_types::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::timeout;

/// Timeout for another node's report.
pub const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// The result of asking several nodes. Each of them is in exactly one of the two fields.
pub struct Answers<T> {
    pub answered: BTreeMap<NodeId, T>,
    /// The nodes that are down, answered too late, or could not provide what was asked.
    pub silent: BTreeSet<NodeId>,
}

/// Maximum number of this node's requests to itself that wait to be started.
const OWN_REQUEST_QUEUE: usize = 256;

/// A request of this node to itself, and the channel for its reply.
pub type OwnRequest = (Bytes, oneshot::Sender<Bytes>);

/// This node's contact with all nodes. It reaches its own services as it reaches theirs, by a request.
pub struct PeerClient {
    node: NodeId,
    maps: watch::Receiver<Arc<ClusterMap>>,
    rpc: RpcClient,
    own: mpsc::Sender<OwnRequest>,
    heartbeats: Arc<Heartbeats>,
    refusals: Refusals,
}

impl PeerClient {
    /// Returns the client, and the requests that this node must answer itself.
    pub fn new(
        node: NodeId,
        maps: watch::Receiver<Arc<ClusterMap>>,
        rpc: RpcClient,
        heartbeats: Arc<Heartbeats>,
        refusals: Refusals,
    ) -> (Self, mpsc::Receiver<OwnRequest>) {
        let (own, requests) = mpsc::channel(OWN_REQUEST_QUEUE);
        (Self { node, maps, rpc, own, heartbeats, refusals }, requests)
    }

    pub(crate) fn rpc(&self) -> &RpcClient {
        &self.rpc
    }

    pub fn heartbeats(&self) -> &Arc<Heartbeats> {
        &self.heartbeats
    }

    /// Returns the counters of the connections that this node's listeners refused.
    pub fn refusals(&self) -> &Refusals {
        &self.refusals
    }

    /// Sends a request to a node, which may be this one.
    pub async fn call_node(&self, node: NodeId, request: &NodeRequest) -> Result<NodeAnswer, ApiError> {
        let body: Bytes = serde_json::to_vec(request).unwrap_or_default().into();
        let answer = if node == self.node {
            let (reply, answer) = oneshot::channel();
            // A failed send drops the reply channel, which the next line reports.
            let _ = self.own.send((body, reply)).await;
            answer.await.map_err(|_| ApiError::new(ErrorKind::Unreachable, "this node is stopping"))?
        } else {
            let address = self.maps.borrow().nodes.get(&node).map(|n| n.address.clone());
            let address = address.ok_or_else(|| ApiError::not_found(ObjectType::Node, &node.to_string()))?;
            let answer = self.rpc.request(node, &address, RpcKind::Node, body).await;
            answer.map_err(|e| ApiError::new(ErrorKind::Unreachable, e.to_string()))?
        };
        serde_json::from_slice(&answer).map_err(|e| {
            ApiError::new(ErrorKind::Internal, format!("invalid response from node {node}: {e}"))
        })
    }

    /// Sends each of `nodes` its `request`, and extracts the result from each answer with `read`. Does not wait
    /// for nodes that `map` shows as down.
    pub async fn ask_nodes<T>(
        &self,
        map: &ClusterMap,
        nodes: BTreeSet<NodeId>,
        within: Duration,
        request: impl Fn(NodeId) -> NodeRequest,
        read: impl Fn(NodeId, NodeAnswer) -> Option<T>,
    ) -> Answers<T> {
        let (request, read) = (&request, &read);
        let ask = |node: NodeId| async move {
            // A node that has just joined is not marked as up yet, but its daemon may be running.
            let may_answer = |n: &holdfast_cluster::Node| n.state.is_responsive() || n.incarnation.0 == 0;
            if node != self.node && !map.nodes.get(&node).is_some_and(may_answer) {
                return None;
            }
            let answer = timeout(within, self.call_node(node, &request(node))).await.ok()?.ok()?;
            Some((node, read(node, answer)?))
        };
        let answered: BTreeMap<_, _> =
            join_all(nodes.iter().copied().map(ask)).await.into_iter().flatten().collect();
        Answers { silent: nodes.into_iter().filter(|node| !answered.contains_key(node)).collect(), answered }
    }

    /// Asks nodes for their sessions, VM processes and other current work.
    pub async fn ask_for_reports(&self, map: &ClusterMap, nodes: BTreeSet<NodeId>) -> Answers<NodeReport> {
        let read = |_, answer| if let NodeAnswer::Report(report) = answer { Some(report) } else { None };
        self.ask_nodes(map, nodes, REPORT_TIMEOUT, |_| NodeRequest::Report, read).await
    }
}
