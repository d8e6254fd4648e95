//! API handlers for nodes.

use super::NodeBackend;
use crate::control::node_requests::NodeRequest;
use crate::control::view;
use holdfast_api::backend::Answer;
use holdfast_api::list::{List, ListQuery};
use holdfast_api::nodes::{ChangeNode, DeclareLost, Node, NodeDetail, Nodes};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{Command, NodeCommand};
use holdfast_events::ClusterAction;
use holdfast_types::NodeId;
use std::time::Duration;

/// Maximum time to wait for a removed node to leave the Raft group.
const VOTER_REMOVAL_TIMEOUT: Duration = Duration::from_secs(10);

impl NodeBackend {
    pub(in crate::control) fn find_node(&self, text: &str) -> Result<NodeId, ApiError> {
        let map = self.0.map();
        let by_id = text.parse().ok().map(NodeId).filter(|n| map.nodes.contains_key(n));
        by_id.or_else(|| map.node_named(text).map(|n| n.id)).ok_or_else(|| ApiError::not_found("node", text))
    }

    async fn take_node_out(&self, text: &str) -> Result<(), ApiError> {
        let shared = &self.0;
        let node = self.find_node(text)?;
        let name = shared.map().nodes.get(&node).map(|n| n.name.clone()).unwrap_or_default();
        let removed = self.propose(Command::Node(NodeCommand::Remove { node })).await;
        removed.map_err(|error| match shared.map().volume_needing_node(node) {
            Some(volume) if error.kind == ErrorKind::Refused => error.hint(format!(
                "it cannot be removed yet, because no other node can take its copies of volume '{}' \
                 (copies: {}, each on a different node); first add a host with a disk in pool '{}'",
                volume.name, volume.copies, volume.pool
            )),
            _ => error,
        })?;
        self.audit(ClusterAction::NodeRemoved { node, name: name.clone() });
        if shared.control.has_left(node, VOTER_REMOVAL_TIMEOUT).await {
            return Ok(());
        }
        let what = format!("node {node} was removed, but is still a voter in the control plane");
        Err(ApiError::new(ErrorKind::Unknown, what).hint(
            "the leader retries automatically; `holdfast status` reports the voter until it is removed",
        ))
    }
}

impl Nodes for NodeBackend {
    fn nodes(&self, query: ListQuery) -> Answer<'_, List<Node>> {
        Box::pin(async move {
            let map = view::observed_map(&self.0);
            // Sort by node ID.
            query.page(
                view::nodes(&map, self.0.control.leader(), &self.0.control.metrics().voters),
                map.version,
                |node| format!("{:05}", node.id),
            )
        })
    }
    fn node(&self, node: String) -> Answer<'_, NodeDetail> {
        Box::pin(async move {
            let id = self.find_node(&node)?;
            let map = view::observed_map(&self.0);
            let entry = map.nodes.get(&id).ok_or_else(|| ApiError::not_found("node", &node))?;
            let report = self.ask_for_reports(&map, [id].into()).await.answered.remove(&id);
            let (api, sessions) = report.map(|r| (r.api, r.sessions)).unwrap_or_default();
            let here = (id == self.0.node).then_some(&self.0.config);
            Ok(NodeDetail {
                node: view::node(
                    &map,
                    entry,
                    self.0.control.leader(),
                    &self.0.control.metrics().voters,
                    &map.owned_by_node(),
                ),
                api,
                iscsi: here.map(|c| c.iscsi_address()),
                nbd: here.map(|c| c.nbd_address()),
                attached: view::disks(&map, map.disks_of(id)).collect(),
                sessions,
            })
        })
    }
    fn change_node(&self, node: String, request: ChangeNode) -> Answer<'_, ()> {
        Box::pin(async move {
            let (node, name) = (self.find_node(&node)?, request.failure_domain);
            self.propose(Command::Node(NodeCommand::SetFailureDomain {
                node,
                name: Some(name.clone()).filter(|name| !name.is_empty()),
            }))
            .await?;
            self.audit(ClusterAction::FailureDomainSet { node, name });
            Ok(())
        })
    }
    fn stop_node(&self, node: String) -> Answer<'_, ()> {
        Box::pin(async move {
            let id = self.find_node(&node)?;
            self.call_node(id, &NodeRequest::Stop).await.map(drop)
        })
    }
    fn lose_node(&self, node: String, request: DeclareLost) -> Answer<'_, ()> {
        Box::pin(async move {
            let (node, accept_loss) = (self.find_node(&node)?, request.accept_loss);
            self.propose(Command::Node(NodeCommand::Lost { node, accept_loss })).await?;
            self.audit(ClusterAction::NodeLost { node, accept_loss: request.accept_loss });
            Ok(())
        })
    }
    fn remove_node(&self, node: String) -> Answer<'_, ()> {
        Box::pin(async move { self.take_node_out(&node).await })
    }
}
