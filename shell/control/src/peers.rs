//! Sends a request to several nodes at once.
//!
//! A node that does not answer has not said "no". The result therefore always lists the silent nodes, and the
//! caller decides what their silence means.

use super::api::NodeBackend;
use super::node_requests::{NodeAnswer, NodeReport, NodeRequest};
use futures::future::join_all;
use holdfast_cluster::ClusterMap;
use holdfast_types::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::timeout;

/// Timeout for another node's report.
pub(super) const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// The result of asking several nodes. Each of them is in exactly one of the two fields.
pub(crate) struct Answers<T> {
    pub(crate) answered: BTreeMap<NodeId, T>,
    /// The nodes that are down, answered too late, or could not provide what was asked.
    pub(crate) silent: BTreeSet<NodeId>,
}

impl NodeBackend {
    /// Sends each of `nodes` its `request`, and extracts the result from each answer with `read`. Does not wait
    /// for nodes that `map` shows as down.
    pub(super) async fn ask_nodes<T>(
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
            if node != self.0.node && !map.nodes.get(&node).is_some_and(may_answer) {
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
    pub(super) async fn ask_for_reports(
        &self,
        map: &ClusterMap,
        nodes: BTreeSet<NodeId>,
    ) -> Answers<NodeReport> {
        let read = |_, answer| if let NodeAnswer::Report(report) = answer { Some(report) } else { None };
        self.ask_nodes(map, nodes, REPORT_TIMEOUT, |_| NodeRequest::Report, read).await
    }
}
