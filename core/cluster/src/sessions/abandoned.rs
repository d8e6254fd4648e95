//! Finds initiator sessions that are still registered in the cluster map but no longer open.
//!
//! When an initiator or its host's daemon dies, the session's in-flight requests may still arrive. The
//! control plane therefore keeps the session until a later session of the same nexus (initiator name and
//! ISID) has fenced it. Many initiators use a new nexus on every start (libiscsi's ISIDs are random). Without
//! this cleanup, their sessions would accumulate.

use crate::{ClusterMap, FenceTarget, SessionKey};
use alloc::collections::{BTreeMap, BTreeSet};
use holdfast_types::{NodeId, SessionId};

/// Returns the abandoned sessions that `node` must fence and end.
///
/// Each node handles the sessions of its own gateway. The node with the lowest ID also handles the sessions
/// of former members. `open` lists the daemon's open sessions and must be read after `map`.
pub fn abandoned_sessions(
    map: &ClusterMap,
    node: NodeId,
    open: &BTreeSet<SessionId>,
) -> BTreeMap<SessionKey, FenceTarget> {
    let Some(run) = map.nodes.get(&node).map(|n| n.incarnation) else { return BTreeMap::new() };
    let is_first = map.members().next().is_some_and(|first| first.id == node);
    let is_abandoned = |of: &FenceTarget| match of.gateway.node == node {
        // Session IDs are reused across daemon incarnations, so check the incarnation too.
        true => of.gateway.incarnation < run || !open.contains(&of.session),
        false => is_first && map.nodes.get(&of.gateway.node).is_none_or(|node| node.is_expelled),
    };
    let kept = map.sessions.iter().filter(|(_, s)| !s.ended);
    let named = kept.map(|(key, s)| (key, FenceTarget { gateway: s.gateway, session: s.session }));
    named.filter(|(_, of)| is_abandoned(of)).map(|(key, of)| (key.clone(), of)).collect()
}
