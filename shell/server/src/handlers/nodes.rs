//! API handlers for nodes.

use crate::context::Context;
use crate::routes::Routes;
use holdfast_api::list::{List, ListQuery};
use holdfast_api::nodes::{
    CHANGE_NODE, CONFIRM_OFF, ChangeNode, DeclareLost, END_QUARANTINE, LOSE_NODE, NODE, NODES, Node,
    NodeDetail, REMOVE_NODE, RENAME_NODE, STOP_NODE,
};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{Command, NodeCommand, ObjectType};
use holdfast_control::node_requests::NodeRequest;
use holdfast_control::view;
use holdfast_events::ClusterAction;
use holdfast_types::NodeId;
use std::time::Duration;

/// Maximum time to wait for a removed node to leave the Raft group.
const VOTER_REMOVAL_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&NODES, |ask| ask.node.nodes(ask.query))
        .on(&NODE, |ask| ask.node.node(ask.path))
        .on(&STOP_NODE, |ask| ask.node.stop_node(ask.path))
        .on(&CHANGE_NODE, |ask| ask.node.change_node(ask.path, ask.body))
        .on(&RENAME_NODE, |ask| ask.node.rename_node(ask.path, ask.body.name))
        .on(&CONFIRM_OFF, |ask| ask.node.confirm_off(ask.path))
        .on(&END_QUARANTINE, |ask| ask.node.end_quarantine(ask.path))
        .on(&LOSE_NODE, |ask| ask.node.lose_node(ask.path, ask.body))
        .on(&REMOVE_NODE, |ask| ask.node.remove_node(ask.path))
}

impl Context {
    pub(super) fn find_node(&self, text: &str) -> Result<NodeId, ApiError> {
        let map = self.services.map();
        let by_id = text.parse().ok().map(NodeId).filter(|n| map.nodes.contains_key(n));
        by_id
            .or_else(|| map.node_named(text).map(|n| n.id))
            .ok_or_else(|| ApiError::not_found(ObjectType::Node, text))
    }

    async fn take_node_out(&self, text: &str) -> Result<(), ApiError> {
        let services = &self.services;
        let node = self.find_node(text)?;
        let name = services.map().nodes.get(&node).map(|n| n.name.clone()).unwrap_or_default();
        let removed = self.propose(Command::Node(NodeCommand::Remove { node })).await;
        removed.map_err(|error| match services.map().volume_needing_node(node) {
            Some(volume) if error.kind == ErrorKind::Refused => error.hint(format!(
                "it cannot be removed yet, because no other node can take its copies of volume '{}' \
                 (copies: {}, each on a different node); first add a host with a disk in pool '{}'",
                volume.name, volume.copies, volume.pool
            )),
            _ => error,
        })?;
        self.audit(ClusterAction::NodeRemoved { node, name: name.clone() });
        if services.control.has_left(node, VOTER_REMOVAL_TIMEOUT).await {
            return Ok(());
        }
        let what = format!("node {node} was removed, but is still a voter in the control plane");
        Err(ApiError::new(ErrorKind::Unknown, what).hint(
            "the leader retries automatically; `holdfast status` reports the voter until it is removed",
        ))
    }

    async fn nodes(self, query: ListQuery) -> Result<List<Node>, ApiError> {
        let map = view::observed_map(&self.services);
        // Sort by node ID.
        query.page(
            view::nodes(&map, self.services.control.leader(), &self.services.control.metrics().voters),
            map.version,
            |node| format!("{:05}", node.id),
        )
    }

    /// Returns a node by ID or name.
    async fn node(self, node: String) -> Result<NodeDetail, ApiError> {
        let id = self.find_node(&node)?;
        let map = view::observed_map(&self.services);
        let entry = map.nodes.get(&id).ok_or_else(|| ApiError::not_found(ObjectType::Node, &node))?;
        let report = self.services.peers.ask_for_reports(&map, [id].into()).await.answered.remove(&id);
        let (api, sessions) = report.map(|r| (r.api, r.sessions)).unwrap_or_default();
        let here = (id == self.services.node).then_some(&self.services.config);
        Ok(NodeDetail {
            node: view::node(
                &map,
                entry,
                self.services.control.leader(),
                &self.services.control.metrics().voters,
                &map.owned_by_node(),
            ),
            api,
            iscsi: here.map(|c| c.iscsi_address()),
            nbd: here.map(|c| c.nbd_address()),
            hardware: super::cpu::hardware(&map, entry),
            attached: view::disks(&map, map.disks_of(id)).collect(),
            sessions,
        })
    }

    /// Changes a node's settings. `node` is an ID or a name.
    async fn change_node(self, node: String, request: ChangeNode) -> Result<(), ApiError> {
        let (node, name) = (self.find_node(&node)?, request.failure_domain);
        self.propose(Command::Node(NodeCommand::SetFailureDomain {
            node,
            name: Some(name.clone()).filter(|name| !name.is_empty()),
        }))
        .await?;
        self.audit(ClusterAction::FailureDomainSet { node, name });
        Ok(())
    }

    async fn confirm_off(self, node: String) -> Result<(), ApiError> {
        let node = self.find_node(&node)?;
        self.propose(Command::Node(NodeCommand::ConfirmOff { node })).await?;
        self.audit(ClusterAction::HostConfirmedOff { node });
        Ok(())
    }

    async fn end_quarantine(self, name: String) -> Result<(), ApiError> {
        let (map, node) = (self.confirmed_map().await?, self.find_node(&name)?);
        if map.quarantine_reason(node).is_none() {
            return Err(ApiError::new(ErrorKind::Refused, format!("node {name} is not quarantined"))
                .hint("`holdfast node ls` shows the state of each node"));
        }
        self.propose(Command::Node(NodeCommand::EndQuarantine { node })).await?;
        self.audit(ClusterAction::QuarantineEnded { node });
        self.newest_map().await;
        Ok(())
    }

    async fn rename_node(self, node: String, to: String) -> Result<(), ApiError> {
        // Wait for the latest map, because the given name may have passed to another node.
        let map = self.confirmed_map().await?;
        let id = self.find_node(&node)?;
        let from =
            map.nodes.get(&id).ok_or_else(|| ApiError::not_found(ObjectType::Node, &node))?.name.clone();
        self.propose(Command::Node(NodeCommand::Rename { node: id, name: to.clone() })).await?;
        self.audit(ClusterAction::NodeRenamed { node: id, from, to });
        self.newest_map().await;
        Ok(())
    }

    /// Hands over a node's segments, then stops its daemon. `node` is an ID or a name.
    async fn stop_node(self, node: String) -> Result<(), ApiError> {
        let id = self.find_node(&node)?;
        self.services.peers.call_node(id, &NodeRequest::Stop).await.map(drop)
    }

    /// Declares an unreachable node and its disks permanently lost. `node` is an ID or a name.
    async fn lose_node(self, node: String, request: DeclareLost) -> Result<(), ApiError> {
        let (node, accept_loss) = (self.find_node(&node)?, request.accept_loss);
        self.propose(Command::Node(NodeCommand::Lost { node, accept_loss })).await?;
        self.audit(ClusterAction::NodeLost { node, accept_loss: request.accept_loss });
        Ok(())
    }

    /// Permanently removes an unreachable node that holds no copies, including its disks and its control
    /// plane vote. `node` is an ID or a name.
    async fn remove_node(self, node: String) -> Result<(), ApiError> {
        self.take_node_out(&node).await
    }
}
