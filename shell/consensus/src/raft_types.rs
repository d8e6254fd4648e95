//! openraft's generic types, instantiated for Holdfast. They are private to this crate.

use holdfast_cluster::{Command, CommandError, CommandResult, Format};
use holdfast_types::HostId;
use openraft::EntryPayload;
use openraft::type_config::alias::{
    EntryOf, LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf, VoteOf,
};
use serde::{Deserialize, Serialize};
use std::fmt;

openraft::declare_raft_types!(
    /// The openraft type configuration of the control plane.
    pub(crate) TypeConfig:
        D = Proposal,
        R = Result<CommandResult, CommandError>,
        NodeId = u64,
        Node = openraft::BasicNode,
        AsyncRuntime = crate::runtime::PatientRuntime,
);

pub(crate) type Raft = openraft::Raft<TypeConfig, crate::state_machine::StateMachine>;
pub(crate) type RaftMetrics = openraft::RaftMetrics<TypeConfig>;
pub(crate) type Entry = EntryOf<TypeConfig>;
pub(crate) type LogId = LogIdOf<TypeConfig>;
pub(crate) type Vote = VoteOf<TypeConfig>;
pub(crate) type Snapshot = SnapshotOf<TypeConfig, bytes::Bytes>;
pub(crate) type SnapshotMeta = SnapshotMetaOf<TypeConfig>;
pub(crate) type StoredMembership = StoredMembershipOf<TypeConfig>;

/// A command in the log. openraft displays entries in its messages, where a command's secrets must not appear.
#[derive(Clone, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Proposal(pub(crate) Command);

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a command")
    }
}

impl fmt::Debug for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Returns the format that a build must support to read the entry.
pub(crate) fn entry_format(entry: &Entry) -> Format {
    match &entry.payload {
        EntryPayload::Normal(Proposal(command)) => command.format(),
        EntryPayload::Blank | EntryPayload::Membership(_) => Format::FIRST,
    }
}

/// Converts a host ID to openraft's representation.
pub(crate) fn raft_id(host: HostId) -> u64 {
    u64::from(host.0)
}

/// Converts an ID from [`raft_id`] back to a host ID. Out-of-range values map to 0, which no host has.
pub(crate) fn host_id(id: u64) -> HostId {
    HostId(u16::try_from(id).unwrap_or(0))
}
