//! Control without its majority: what a stopped node's database holds, and how one node goes on alone from it.
//!
//! A group whose majority is lost for good elects nobody ever again. [`StoppedControl::recover`] makes one node's
//! database that of a new group, which has this node as its only member and the whole of its log as its past: an entry
//! that no majority had may have been answered all the same. [`holdfast_cluster::recover`] sees to it that nothing is
//! given out twice. Of several survivors it has to be the one whose log goes furthest ([`Position`]): by Raft's rule of
//! elections (§5.4.1) it has every entry that any of them knows to be answered. The others forget theirs and follow
//! ([`StoppedControl::follow`]): the new group lets them in as nodes that only joined.
//!
//! Each group has a generation. Messages of another one are not taken, so that a node that was taken for lost, and
//! runs, can neither be led by the new group nor lead it.

use crate::codec;
use crate::raft_types::{StoredMembership, node_id, raft_id};
use crate::state_machine::State;
use crate::store::{Pair, Rewritten, StoreError, StoredSnapshot, open, rewrite};
use holdfast_cluster::ClusterMap;
use holdfast_types::NodeId;
use openraft::{BasicNode, Membership};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;
use thiserror::Error;

/// Where a log ends. Of two logs the one with the greater position knows everything answered that the other does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RaftPosition {
    /// The term of its last entry.
    pub term: u64,
    /// The index of its last entry.
    pub index: u64,
}

impl RaftPosition {
    /// Before the first entry: where an empty log ends.
    pub const NONE: RaftPosition = RaftPosition { term: 0, index: 0 };
}

impl fmt::Display for RaftPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.term, self.index)
    }
}

impl FromStr for RaftPosition {
    type Err = ParseRecoveryError;
    fn from_str(text: &str) -> Result<Self, ParseRecoveryError> {
        let parts = text.split_once('.').ok_or(ParseRecoveryError)?;
        let number = |part: &str| part.parse().map_err(|_| ParseRecoveryError);
        Ok(Self { term: number(parts.0)?, index: number(parts.1)? })
    }
}

/// A group of control: the one that `init` made is zero, and each that was made of a survivor has a later one. The
/// upper half counts, the lower half is drawn: two groups made of the same one are not the same.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct GroupGeneration(pub u64);

impl GroupGeneration {
    fn next(self, drawn: u32) -> Self {
        Self(((self.0 >> 32) + 1) << 32 | u64::from(drawn))
    }

    /// Whether whoever is of this generation has to give way to one of the other: to a later one, and of two of the
    /// same age to each other, for which of them is right only the operator knows.
    pub(crate) fn gives_way_to(self, other: Self) -> bool {
        self != other && self.0 >> 32 <= other.0 >> 32
    }
}

/// What a survivor has to know to follow the one that was recovered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecoveryTicket {
    /// The node that was recovered.
    pub node: NodeId,
    /// Where its log ended.
    pub position: RaftPosition,
    /// The new group.
    pub generation: GroupGeneration,
}

impl fmt::Display for RecoveryTicket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{:016x}", self.node, self.position, self.generation.0)
    }
}

impl FromStr for RecoveryTicket {
    type Err = ParseRecoveryError;
    fn from_str(text: &str) -> Result<Self, ParseRecoveryError> {
        let mut parts = text.split('-');
        let mut part = || parts.next().ok_or(ParseRecoveryError);
        let node = NodeId(part()?.parse().map_err(|_| ParseRecoveryError)?);
        let position = part()?.parse()?;
        let generation = GroupGeneration(u64::from_str_radix(part()?, 16).map_err(|_| ParseRecoveryError)?);
        if parts.next().is_some() || generation == GroupGeneration::default() {
            return Err(ParseRecoveryError);
        }
        Ok(Self { node, position, generation })
    }
}

/// Text that is no position or ticket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("copy it as the command on the other node printed it")]
pub struct ParseRecoveryError;

/// A node's control while its daemon does not run. Nobody else opens the database meanwhile.
pub struct StoppedControl {
    node: NodeId,
    dir: PathBuf,
    pair: Pair,
    generation: GroupGeneration,
    state: State,
}

impl StoppedControl {
    /// Opens the database of that node in `dir` and reads all of it.
    pub fn open(dir: &Path, node: NodeId) -> Result<Self, StoreError> {
        let opened = open(dir, node)?;
        let (dir, pair, loaded) = (dir.to_owned(), opened.pair, opened.loaded);
        let mut state = State::from_snapshot(loaded.snapshot.as_ref())
            .map_err(|e| StoreError::Corrupt { path: dir.clone(), what: format!("snapshot: {e}") })?;
        let generation = loaded.generation.unwrap_or_default();
        let from = state.applied;
        for entry in loaded.log.into_values().filter(|entry| Some(entry.log_id) > from) {
            // What a command came to was for whoever proposed it.
            let _ = state.apply(entry);
        }
        Ok(Self { node, dir, pair, generation, state })
    }

    /// The map as the whole log makes it.
    pub fn map(&self) -> &ClusterMap {
        &self.state.map
    }

    /// Where the log ends. None: this node was never let into a group.
    pub fn position(&self) -> Option<RaftPosition> {
        self.state.applied.map(|id| RaftPosition { term: id.leader_id.term, index: id.index })
    }

    /// Who votes.
    pub fn voters(&self) -> BTreeSet<NodeId> {
        self.state.membership.voter_ids().map(node_id).collect()
    }

    /// The group.
    pub fn generation(&self) -> GroupGeneration {
        self.generation
    }

    /// Makes a group of this node alone, without those that are lost. The database as it was is kept beside it; where,
    /// is said with the ticket. None: this node has no log to go on from.
    pub fn recover(
        mut self,
        lost: &BTreeSet<NodeId>,
        drawn: u32,
    ) -> Result<Option<(RecoveryTicket, PathBuf)>, StoreError> {
        let (Some(last), Some(position)) = (self.state.applied, self.position()) else { return Ok(None) };
        let map = Arc::make_mut(&mut self.state.map);
        holdfast_cluster::recover(map, lost);
        let generation = self.generation.next(drawn);
        let id = raft_id(self.node);
        let address = map.nodes.get(&self.node).map(|n| n.address.clone()).unwrap_or_default();
        let members = BTreeMap::from([(id, BasicNode::new(address))]);
        let alone = Membership::new(vec![BTreeSet::from([id])], members);
        self.state.membership = StoredMembership::new(Some(last), alone);
        let data = codec::encode_in(self.state.map.format, &*self.state.map)
            .map_err(|e| StoreError::Corrupt { path: self.dir.clone(), what: e.to_string() })?;
        let snapshot = StoredSnapshot { meta: self.state.meta(), data };
        let state = Rewritten::Alone { last, snapshot, generation };
        let kept = rewrite(&self.dir, self.pair, self.node, state)?;
        Ok(Some((RecoveryTicket { node: self.node, position, generation }, kept)))
    }

    /// Forgets this node's log, to be let into the group of the ticket. Where the database as it was is kept.
    pub fn follow(self, ticket: &RecoveryTicket) -> Result<PathBuf, StoreError> {
        let state = Rewritten::Empty { generation: ticket.generation };
        rewrite(&self.dir, self.pair, self.node, state)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ticket_and_a_position_come_back_from_their_text_and_nothing_else_does() {
        let position = RaftPosition { term: 7, index: 1234 };
        let ticket =
            RecoveryTicket { node: NodeId(3), position, generation: GroupGeneration(1 << 32 | 0xbeef) };
        assert_eq!(ticket.to_string(), "3-7.1234-000000010000beef");
        assert_eq!(ticket.to_string().parse(), Ok(ticket));
        assert_eq!("7.1234".parse(), Ok(position));
        for bad in ["", "7", "7.", ".7", "7.x", "-1.2", "7.1.2"] {
            assert_eq!(bad.parse::<RaftPosition>(), Err(ParseRecoveryError), "{bad}");
        }
        for bad in ["", "3", "3-7.1", "3-7.1-", "3-7.1-0", "3-7.1-xyz", "3-7.1-1-1", "70000-7.1-1"] {
            assert_eq!(bad.parse::<RecoveryTicket>(), Err(ParseRecoveryError), "{bad}");
        }
        assert!(
            position < RaftPosition { term: 8, index: 1 } && position > RaftPosition { term: 7, index: 1233 }
        );
    }

    #[test]
    fn a_group_gives_way_to_a_later_one_and_twins_to_each_other() {
        let (first, other) = (GroupGeneration::default().next(5), GroupGeneration::default().next(6));
        assert!(
            GroupGeneration::default().gives_way_to(first) && !first.gives_way_to(GroupGeneration::default())
        );
        assert!(first.gives_way_to(other) && other.gives_way_to(first) && !first.gives_way_to(first));
        assert!(other.gives_way_to(first.next(0)) && !first.next(0).gives_way_to(other));
    }
}
