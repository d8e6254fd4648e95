//! Offline recovery of the control plane after the permanent loss of its majority.
//!
//! Without a majority, a Raft group can never elect a leader. [`StoppedControl::recover`] turns one stopped
//! host's database into a new group with that host as the only member. The whole log is applied, because an
//! entry may have been acknowledged without this host knowing it. [`holdfast_cluster::recover`] prevents the
//! reuse of IDs and epochs.
//!
//! With several survivors, recovery must run on the host with the highest [`RaftPosition`]. By Raft's
//! election restriction (§5.4.1), that host has every entry that any survivor knows to be committed. The
//! other survivors discard their logs ([`StoppedControl::follow`]) and join as new members.
//!
//! Each group has a generation and rejects messages from other generations. A host that was wrongly declared
//! lost can therefore neither follow nor lead the new group.

use crate::codec;
use crate::raft_types::{StoredMembership, host_id, raft_id};
use crate::state_machine::State;
use crate::store::{Pair, Rewritten, StoreError, StoredSnapshot, open, rewrite};
use holdfast_cluster::ClusterMap;
use holdfast_types::{ClusterId, HostId};
use openraft::{BasicNode, Membership};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;
use thiserror::Error;

/// The end of a Raft log. A log with a greater position contains every committed entry of a log with a lower
/// one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RaftPosition {
    /// The term of the last entry.
    pub term: u64,
    /// The index of the last entry.
    pub index: u64,
}

impl RaftPosition {
    /// The position of an empty log.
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

/// The identity of a Raft group. It is zero after `init` and increases with each recovery.
///
/// The upper 32 bits count recoveries. The lower 32 bits are random, so two recoveries from the same group
/// get different generations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct GroupGeneration(pub u64);

impl GroupGeneration {
    fn next(self, drawn: u32) -> Self {
        Self(((self.0 >> 32) + 1) << 32 | u64::from(drawn))
    }

    /// Returns true if a host of this generation must treat its group as superseded by `other`.
    ///
    /// The group with more recoveries supersedes the other. Two different groups with the same recovery count
    /// supersede each other, because only the operator knows which is right.
    pub(crate) fn gives_way_to(self, other: Self) -> bool {
        self != other && self.0 >> 32 <= other.0 >> 32
    }
}

/// The information that a surviving host needs to join a recovered group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecoveryTicket {
    /// The host on which the recovery ran.
    pub host: HostId,
    /// The position of the last entry in the Raft log of `host` at the time of the recovery.
    pub position: RaftPosition,
    /// The generation of the new group.
    pub generation: GroupGeneration,
}

impl RecoveryTicket {
    /// Returns the text that the operator copies. It ends with a checksum, because following a mistyped or foreign ticket
    /// is harmful: the host discards its log, and tells the intact hosts that their logs are obsolete.
    pub fn text(&self, cluster: ClusterId) -> String {
        let fields = format!("{}-{}-{:016x}", self.host, self.position, self.generation.0);
        let checksum = holdfast_checksum::crc32c(format!("{cluster} {fields}").as_bytes());
        format!("{fields}-{checksum:08x}")
    }

    /// Reads a ticket that a recovery of `cluster` has printed.
    pub fn parse(text: &str, cluster: ClusterId) -> Result<Self, ParseRecoveryError> {
        let mut parts = text.split('-');
        let mut part = || parts.next().ok_or(ParseRecoveryError);
        let host = HostId(part()?.parse().map_err(|_| ParseRecoveryError)?);
        let position = part()?.parse()?;
        let generation = GroupGeneration(u64::from_str_radix(part()?, 16).map_err(|_| ParseRecoveryError)?);

        let ticket = Self { host, position, generation };
        if ticket.text(cluster) != text || generation == GroupGeneration::default() {
            return Err(ParseRecoveryError);
        }
        Ok(ticket)
    }
}

/// The error for text that is not a valid log position or recovery ticket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("copy it exactly as `holdfast recover` printed it on the other host")]
pub struct ParseRecoveryError;

/// Exclusive access to a host's control plane database while its daemon is stopped.
pub struct StoppedControl {
    host: HostId,
    dir: PathBuf,
    pair: Pair,
    generation: GroupGeneration,
    state: State,
}

impl StoppedControl {
    /// Opens the host's database in `dir` and applies its whole log.
    pub fn open(dir: &Path, host: HostId) -> Result<Self, StoreError> {
        let opened = open(dir, host)?;
        let dir = dir.to_owned();
        let pair = opened.pair;
        let loaded = opened.loaded;
        let mut state = State::from_snapshot(loaded.snapshot.as_ref())
            .map_err(|e| StoreError::Corrupt { path: dir.clone(), what: format!("snapshot: {e}") })?;
        let generation = loaded.generation.unwrap_or_default();
        let from = state.applied;
        for entry in loaded.log.into_values().filter(|entry| Some(entry.log_id) > from) {
            // Ignore the command's result. A rejected command leaves the map unchanged, and no proposer is
            // waiting for the answer.
            let _ = state.apply(entry);
        }
        Ok(Self { host, dir, pair, generation, state })
    }

    /// Returns the map after applying the whole log.
    pub fn map(&self) -> &ClusterMap {
        &self.state.map
    }

    /// Returns the end of the log, or `None` if this host was never admitted to a group.
    pub fn position(&self) -> Option<RaftPosition> {
        self.state.applied.map(|id| RaftPosition { term: id.leader_id.term, index: id.index })
    }

    pub fn voters(&self) -> BTreeSet<HostId> {
        self.state.membership.voter_ids().map(host_id).collect()
    }

    /// Returns the sets of voters that each need a majority. There are two while the voters are being changed.
    pub fn voter_sets(&self) -> Vec<BTreeSet<HostId>> {
        let sets = self.state.membership.membership().get_joint_config().iter();
        sets.map(|set| set.iter().copied().map(host_id).collect()).collect()
    }

    pub fn generation(&self) -> GroupGeneration {
        self.generation
    }

    /// Creates a new Raft group with this host as the only member, and declares the `lost` hosts lost.
    /// `drawn` is the random part of the new group's generation.
    ///
    /// Returns the ticket with which other survivors join, and the path of a backup of the old database.
    /// Returns `None` if this host has no log.
    pub fn recover(
        mut self,
        lost: &BTreeSet<HostId>,
        drawn: u32,
    ) -> Result<Option<(RecoveryTicket, PathBuf)>, StoreError> {
        let (Some(last), Some(position)) = (self.state.applied, self.position()) else { return Ok(None) };
        let map = Arc::make_mut(&mut self.state.map);
        holdfast_cluster::recover(map, lost);
        let generation = self.generation.next(drawn);
        let id = raft_id(self.host);
        let address = map.hosts.get(&self.host).map(|n| n.address.clone()).unwrap_or_default();
        let members = BTreeMap::from([(id, BasicNode::new(address))]);
        let alone = Membership::new(vec![BTreeSet::from([id])], members).expect("the voter is a member");
        self.state.membership = StoredMembership::new(Some(last), alone);
        let data = codec::encode_in(self.state.map.format, &*self.state.map)
            .map_err(|e| StoreError::Corrupt { path: self.dir.clone(), what: e.to_string() })?;
        let snapshot = StoredSnapshot { meta: self.state.meta(), data };
        let state = Rewritten::Alone { last, snapshot, generation };
        let kept = rewrite(&self.dir, self.pair, self.host, state)?;
        Ok(Some((RecoveryTicket { host: self.host, position, generation }, kept)))
    }

    /// Discards this host's log, so that the host can join the ticket's group. Returns the path of a backup
    /// of the old database.
    pub fn follow(self, ticket: &RecoveryTicket) -> Result<PathBuf, StoreError> {
        let state = Rewritten::Empty { generation: ticket.generation };
        rewrite(&self.dir, self.pair, self.host, state)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tickets_and_positions_round_trip_and_other_text_is_refused() {
        let position = RaftPosition { term: 7, index: 1234 };
        let ticket =
            RecoveryTicket { host: HostId(3), position, generation: GroupGeneration(1 << 32 | 0xbeef) };
        let text = ticket.text(ClusterId(1));
        assert!(text.starts_with("3-7.1234-000000010000beef-"), "{text}");
        assert_eq!(RecoveryTicket::parse(&text, ClusterId(1)), Ok(ticket));
        assert_eq!(RecoveryTicket::parse(&text, ClusterId(2)), Err(ParseRecoveryError));
        assert_eq!("7.1234".parse(), Ok(position));
        for bad in ["", "7", "7.", ".7", "7.x", "-1.2", "7.1.2"] {
            assert_eq!(bad.parse::<RaftPosition>(), Err(ParseRecoveryError), "{bad}");
        }
        for bad in ["", "3", "3-7.1", "3-7.1-", "3-7.1-0", "3-7.1-xyz", "3-7.1-1-1", "70000-7.1-1"] {
            assert_eq!(RecoveryTicket::parse(bad, ClusterId(1)), Err(ParseRecoveryError), "{bad}");
        }
        assert!(
            position < RaftPosition { term: 8, index: 1 } && position > RaftPosition { term: 7, index: 1233 }
        );
    }

    #[test]
    fn a_group_yields_to_a_later_generation_and_twin_groups_to_each_other() {
        let first = GroupGeneration::default().next(5);
        let other = GroupGeneration::default().next(6);
        assert!(
            GroupGeneration::default().gives_way_to(first) && !first.gives_way_to(GroupGeneration::default())
        );
        assert!(first.gives_way_to(other) && other.gives_way_to(first) && !first.gives_way_to(first));
        assert!(other.gives_way_to(first.next(0)) && !first.next(0).gives_way_to(other));
    }
}
