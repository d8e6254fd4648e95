//! openraft's generic types, instantiated for Holdfast. They are private to this crate.

use holdfast_cluster::{Command, CommandError, CommandResult, Format};
use holdfast_types::HostId;
use openraft::EntryPayload;
use std::io::Cursor;

openraft::declare_raft_types!(
    /// The openraft type configuration of the control plane.
    pub(crate) TypeConfig:
        D = Command,
        R = Result<CommandResult, CommandError>,
        NodeId = u64,
        Node = openraft::BasicNode,
        Entry = openraft::Entry<TypeConfig>,
        SnapshotData = Cursor<Vec<u8>>,
        AsyncRuntime = crate::runtime::PatientRuntime,
);

pub(crate) type Raft = openraft::Raft<TypeConfig>;
pub(crate) type Entry = openraft::Entry<TypeConfig>;
pub(crate) type LogId = openraft::LogId<u64>;
pub(crate) type Vote = openraft::Vote<u64>;
pub(crate) type StorageError = openraft::StorageError<u64>;
pub(crate) type SnapshotMeta = openraft::SnapshotMeta<u64, openraft::BasicNode>;
pub(crate) type StoredMembership = openraft::StoredMembership<u64, openraft::BasicNode>;

/// Returns the format that a build must support to read the entry.
pub(crate) fn entry_format(entry: &Entry) -> Format {
    match &entry.payload {
        EntryPayload::Normal(command) => command.format(),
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
