//! Maintains this node's roster of cluster members.
//!
//! The roster follows the cluster map. When a peer connects that is not in the map yet, the node requests a
//! newer roster from known members.
//!
//! `members.json` stores the last roster, because a node sometimes starts without a map: after a join, or
//! after `holdfast recover --follow` has discarded its Raft state.

use super::Shared;
use super::node_requests::{NodeAnswer, NodeRequest};
use crate::liveness::rpc::RpcKind;
use anyhow::Context;
use futures::future::join_all;
use holdfast_cluster::ClusterMap;
use holdfast_net::{Member, Roster};
use holdfast_types::NodeId;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Timeout for a roster request to another member.
const QUERY_TIMEOUT: Duration = Duration::from_millis(500);
/// Minimum delay between rounds of roster requests.
const QUERY_INTERVAL: Duration = Duration::from_millis(200);

/// Builds the roster from a cluster map.
pub fn roster(map: &ClusterMap) -> Roster {
    let member = |n: &holdfast_cluster::Node| Member { address: n.address.clone(), key: n.key };
    let members = map.nodes.values().map(|n| (n.id, member(n))).collect();
    Roster { version: map.version, next_node: map.next_node, members }
}

/// Sets the initial roster from the cluster map, or from `members.json` if the map is empty.
pub fn init_roster(shared: &Shared) -> anyhow::Result<()> {
    let map = shared.map();
    let known = if map.nodes.is_empty() { shared.dir.load_members()? } else { Some(roster(&map)) };
    shared.identity.members().set(known.unwrap_or_default());
    Ok(())
}

/// Updates and saves the roster whenever the members in the map change. Runs until the node stops.
pub async fn follow_map(shared: Arc<Shared>) -> anyhow::Result<()> {
    let mut maps = shared.control.map();
    // Treat an unreadable file as empty, so that it is rewritten.
    let mut saved = shared.dir.load_members().ok().flatten().unwrap_or_default();
    loop {
        let map = maps.borrow_and_update().clone();
        let known = roster(&map);
        let changed = (known.next_node, &known.members) != (saved.next_node, &saved.members);
        if changed && !map.nodes.is_empty() {
            // Use the new roster even if saving it fails. A node that later starts from an outdated
            // `members.json` requests a newer roster as soon as an unknown peer connects.
            shared.identity.members().set(known.clone());
            let to_save = known.clone();
            match shared.with_dir(move |dir| dir.save_members(&to_save)).await {
                Ok(()) => saved = known,
                Err(error) => tracing::warn!(%error, "cannot save the member list"),
            }
        }
        maps.changed().await.context("consensus has ended")?;
    }
}

/// Requests a newer roster from the known members whenever an unknown peer connects.
pub async fn refresh_on_unknown_peer(shared: Arc<Shared>) -> anyhow::Result<()> {
    let members = shared.identity.members();
    loop {
        members.unknown_peer_seen().await;
        let Some(known) = members.roster() else { continue };
        let others = known.members.iter().filter(|(node, _)| **node != shared.node);
        let asked = others.map(|(node, member)| fetch_roster(&shared, *node, &member.address));
        let newest = join_all(asked).await.into_iter().flatten().max_by_key(|r| r.version);
        // Read the local roster's version again, because a map update may have installed a newer roster
        // during the requests.
        let version = members.roster().map_or(0, |r| r.version);
        if let Some(newer) = newest.filter(|r| r.version > version) {
            members.set(newer);
        }
        sleep(QUERY_INTERVAL).await;
    }
}

async fn fetch_roster(shared: &Shared, node: NodeId, address: &str) -> Option<Roster> {
    let request = serde_json::to_vec(&NodeRequest::Members).ok()?;
    let answer =
        timeout(QUERY_TIMEOUT, shared.rpc.request(node, address, RpcKind::Node, request.into())).await;
    match serde_json::from_slice(&answer.ok()?.ok()?) {
        Ok(NodeAnswer::Members(roster)) => Some(roster),
        _ => None,
    }
}
