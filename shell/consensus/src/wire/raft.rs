//! Raft's own messages, in the layout that every release sends. openraft's types change between its versions.

use crate::raft_types::{Entry, LogId, StoredMembership, Vote};
use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct AppendEntriesRequest {
    pub vote: Vote,
    pub prev_log_id: Option<LogId>,
    pub entries: Vec<Entry>,
    pub leader_commit: Option<LogId>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum AppendEntriesResponse {
    Success,
    /// The follower has stored the log up to this entry.
    PartialSuccess(Option<LogId>),
    /// The follower lacks `prev_log_id`.
    Conflict,
    HigherVote(Vote),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct VoteRequest {
    pub vote: Vote,
    pub last_log_id: Option<LogId>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct VoteResponse {
    pub vote: Vote,
    pub vote_granted: bool,
    pub last_log_id: Option<LogId>,
}

/// A chunk of a snapshot.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct InstallSnapshotRequest {
    pub vote: Vote,
    pub meta: ChunkMeta,
    pub offset: u64,
    pub data: Vec<u8>,
    pub done: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ChunkMeta {
    pub last_log_id: Option<LogId>,
    pub last_membership: StoredMembership,
    /// Chunks with the same ID belong to the same bytes.
    pub snapshot_id: String,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct InstallSnapshotResponse {
    pub vote: Vote,
}

/// The refusal of a chunk that does not continue the transfer. The sender begins again.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SnapshotMismatch {
    pub expect: SnapshotSegmentId,
    pub got: SnapshotSegmentId,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SnapshotSegmentId {
    pub id: String,
    pub offset: u64,
}
