//! The commands of a trust reset.

use super::apply;
use crate::apply::Outcome;
use crate::{ClusterMap, ResetStage, TokenHash};
use alloc::{collections::BTreeSet, vec::Vec};
use holdfast_types::{KeyHash, NodeId, UnixSeconds};
use serde::{Deserialize, Serialize};

/// A change to the cluster's trust. The order of variants is part of the log format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TrustCommand {
    /// Ends all tokens, locks out the nodes in `without`, and starts a reset. A reset that is still replacing keys
    /// continues instead. `no_token` is a random value that takes the place of the admin token's hash.
    Begin { now: UnixSeconds, no_token: TokenHash, without: BTreeSet<NodeId>, voters: Vec<NodeId> },
    /// Announces a node's new key.
    Offer { stage: ResetStage, node: NodeId, key: KeyHash },
    /// Reports that a node has finished a later phase.
    Finish { stage: ResetStage, node: NodeId },
    /// Locks out the nodes for which the phase still waits.
    StopWaiting { stage: ResetStage, voters: Vec<NodeId> },
    /// Ends a phase, if it waits for no node.
    Advance { stage: ResetStage },
    /// Records a new authority and admin token, which the proposer has stored.
    Issue { stage: ResetStage, replaces: Option<[u8; 32]>, authority: [u8; 32], token: TokenHash },
    /// Gives a stopped node a new key, in exchange for a join token. Returns `Node`.
    Rejoin { token: TokenHash, now: UnixSeconds, node: NodeId, key: KeyHash, voters: Vec<NodeId> },
}

impl TrustCommand {
    pub(crate) fn apply(self, map: &mut ClusterMap) -> Outcome {
        match self {
            Self::Begin { now, no_token, without, voters } => {
                apply::begin(map, now, no_token, &without, &voters)
            }
            Self::Offer { stage, node, key } => apply::finish(map, stage, node, Some(key)),
            Self::Finish { stage, node } => apply::finish(map, stage, node, None),
            Self::StopWaiting { stage, voters } => apply::stop_waiting(map, stage, &voters),
            Self::Advance { stage } => apply::advance(map, stage),
            Self::Issue { stage, replaces, authority, token } => {
                apply::issue(map, stage, replaces, authority, token)
            }
            Self::Rejoin { token, now, node, key, voters } => {
                apply::rejoin(map, token, now, node, key, &voters)
            }
        }
    }
}
