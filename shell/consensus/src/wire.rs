//! Messages between control plane hosts: Raft's own, and requests forwarded to the leader. Each exchange
//! is one request and one response, encoded by codec.rs.

pub(crate) mod raft;

use crate::raft_types::{LogId, Vote, entry_format};
use holdfast_cluster::{Command, CommandError, CommandResult, Format};
use raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    SnapshotMismatch, VoteRequest, VoteResponse,
};
use serde::{Deserialize, Serialize};

/// Maximum size of a request or response. The limits on entries per append, command size and snapshot chunks
/// keep messages below it.
pub(crate) const MAX_MESSAGE_BYTES: usize = 8 << 20;
/// Maximum encoded size of a command.
pub(crate) const MAX_COMMAND_BYTES: usize = 256 << 10;
/// Maximum number of log entries per append.
pub(crate) const MAX_APPEND_ENTRIES: u64 = 16;
/// Size of the chunks in which a snapshot is sent.
pub(crate) const SNAPSHOT_CHUNK_BYTES: usize = 1 << 20;

const _: () = assert!(MAX_APPEND_ENTRIES as usize * MAX_COMMAND_BYTES * 3 / 2 < MAX_MESSAGE_BYTES);
const _: () = assert!(SNAPSHOT_CHUNK_BYTES * 2 < MAX_MESSAGE_BYTES);

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    Append(AppendEntriesRequest),
    Vote(VoteRequest),
    Snapshot(InstallSnapshotRequest),
    /// Asks the leader to commit a command.
    Propose(Command),
    /// Asks the leader for the version that a map must have for a linearizable read.
    ReadIndex,
    /// Asks the leader to add a host to the group, as a voter if the voter limit allows.
    AddMember {
        host: u64,
        address: String,
        /// False to leave the host a learner.
        votes: bool,
    },
    /// Asks the leader to remove a host from the group.
    RemoveMember {
        host: u64,
    },
    /// Asks the receiver to start an election. A resigning leader sends this after its lease has expired.
    Elect,
    /// Lets a host that lost its Raft state participate again, after the leader has removed it from the
    /// group. `nonce` identifies the daemon incarnation. The host adopts `vote`, so it votes for no other
    /// host in that term.
    Readmit {
        nonce: u64,
        vote: Vote,
    },
    /// Asks the leader for its map, if it is newer than version `than`. Used by hosts that cannot write their
    /// log.
    Map {
        than: u64,
    },
    /// Asks whether the receiver has a leader. The question changes no term.
    PreVote,
    /// Asks for a further chunk of the map with which the receiver has answered `Map`.
    MapChunk {
        version: u64,
        offset: usize,
    },
}

impl Request {
    /// Returns the format that the receiver must support. A host that is downgraded just as the format is raised
    /// would otherwise store the later entries without their new fields.
    pub(crate) fn format(&self) -> Format {
        let needed = match self {
            Request::Append(rpc) => rpc.entries.iter().map(entry_format).max().unwrap_or_default(),
            Request::Propose(command) => command.format(),
            _ => Format::FIRST,
        };
        // A build can read whatever it has encoded itself.
        needed.min(Format::KNOWN)
    }

    /// Returns the message's vote, if it has one. Only the leader or candidate named in the vote may send the
    /// message.
    pub(crate) fn vote(&self) -> Option<&Vote> {
        match self {
            Request::Append(rpc) => Some(&rpc.vote),
            Request::Vote(rpc) => Some(&rpc.vote),
            Request::Snapshot(rpc) => Some(&rpc.vote),
            Request::Readmit { vote, .. } => Some(vote),
            _ => None,
        }
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Response {
    Append(AppendEntriesResponse),
    Vote(VoteResponse),
    Snapshot(InstallSnapshotResponse),
    SnapshotMismatch(SnapshotMismatch),
    Proposed(Result<CommandResult, CommandError>),
    ReadIndex(u64),
    MemberChanged,
    /// The responder is not the leader and did not execute the request.
    NotLeader,
    /// The request may or may not have been executed.
    Unknown,
    Fault(Fault),
    /// The responder has triggered an election.
    Electing,
    /// `None` if the leader has no newer map, or has dropped the requested one.
    Map(Option<MapChunk>),
    PreVote {
        has_leader: bool,
        /// The end of the voter's log. It votes for no candidate with a shorter one.
        last_log: Option<LogId>,
    },
}

/// A part of the leader's map, which is encoded as in a snapshot.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct MapChunk {
    pub version: u64,
    pub bytes: bytes::Bytes,
    pub is_last: bool,
}

/// The reason why a request was rejected without being attempted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Fault {
    /// The request cannot be decoded.
    Malformed,
    /// The vote in the request names a host other than the sender.
    Impostor,
    /// The responder's control plane has stopped.
    Stopped,
    /// Another membership change is in progress, or too many requests wait for the responder's database.
    Busy,
    /// The sender was removed from the cluster.
    Removed,
    /// The sender belongs to a different Raft group. `generation` identifies the responder's group.
    OtherGroup { generation: u64 },
    /// The responder lost its Raft state. The nonce differs for each daemon incarnation.
    Forgot { nonce: u64 },
}
