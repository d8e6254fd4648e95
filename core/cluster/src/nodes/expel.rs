//! Expels a node whose host may be in an intruder's hands (docs/decisions/0083).

use crate::apply::{Changed, Outcome};
use crate::segments::apply::lost::declare_lost;
use crate::{
    ApiToken, ClusterMap, CommandError, NodeService, Role, SingleResult, TokenHash, UnixSeconds, nodes,
};
use alloc::{format, string::String};
use holdfast_types::NodeId;

impl TokenHash {
    /// The hash of a revoked token. No known secret has it.
    pub const REVOKED: Self = Self([0; 32]);
}

impl ApiToken {
    /// Returns true if an expulsion revokes this token. Viewers keep theirs, so that monitoring goes on.
    pub fn ends_with_expulsion(&self) -> bool {
        self.role != Role::Viewer && self.hash != TokenHash::REVOKED
    }
}

pub(crate) fn expel(map: &mut ClusterMap, node: NodeId, accept_loss: bool, now: UnixSeconds) -> Outcome {
    if map.is_former_member(node) {
        return Ok((SingleResult::Done, Changed::No));
    }
    let incarnation = nodes::find(map, node)?.incarnation;
    let disks = map.disks_of(node).map(|disk| disk.id).collect();
    declare_lost(map, &disks, accept_loss)?;
    nodes::down(map, node, incarnation)?;
    let entry = nodes::find(map, node)?;
    (entry.is_expelled, entry.maintenance_since, entry.service) = (true, None, NodeService::default());
    // This command may still reach the expelled node, so the new admin token needs a later one.
    map.admin_token = Some(TokenHash::REVOKED);
    map.tokens.clear();
    // The entries stay, because they may show what the intruder did.
    for token in map.api_tokens.values_mut().filter(|token| token.ends_with_expulsion()) {
        let token = token.make_mut();
        (token.hash, token.expires) = (TokenHash::REVOKED, Some(token.expires.map_or(now, |at| at.min(now))));
    }
    Ok((SingleResult::Done, Changed::Yes))
}

/// Refuses a command of an expelled node, which may have been on its way during the expulsion.
pub(crate) fn check_not_expelled(map: &ClusterMap, node: NodeId) -> Result<(), CommandError> {
    if map.is_expelled(node) { Err(CommandError::NodeExpelled(node)) } else { Ok(()) }
}

/// Returns the expelled node that has `name`, and the name that it takes when a new node joins under the old one.
pub(crate) fn yielding_name(map: &ClusterMap, name: &str) -> Option<(NodeId, String)> {
    let node = map.node_named(name).filter(|node| node.is_expelled)?.id;
    let other = format!("expelled-{node}");
    map.node_named(&other).is_none().then_some((node, other))
}
