//! The control plane's state for a segment, and the commands that change it. Two configurations suffice: the
//! last activated and the last granted (replication.md §1).

use crate::{Epoch, HostId, LogPosition, ProcessIncarnation, ReplicaRef, SegmentKey};
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// The most recently activated configuration. It is authoritative until the next activation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActiveConfig {
    /// The active epoch. Zero for a new segment, whose copies are empty.
    pub epoch: Epoch,
    /// The in-sync set S: the copies whose acknowledgements count.
    pub set: Vec<ReplicaRef>,
    /// Position of the epoch's START record.
    pub tail: LogPosition,
}

/// The most recently granted configuration. No write is acknowledged under a grant before it is activated.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    pub epoch: Epoch,
    /// The host that may sequence writes in this epoch.
    pub owner: HostId,
    /// The only daemon incarnation that may use this grant. A restarted owner needs a new epoch
    /// (replication.md H4).
    pub owner_incarnation: ProcessIncarnation,
    /// The in-sync set of the granted epoch, called S' in replication.md. It always includes a copy on the
    /// owner's host.
    pub set: Vec<ReplicaRef>,
}

/// The control plane's complete state for a segment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SegmentInfo {
    pub key: SegmentKey,
    pub active: ActiveConfig,
    /// The latest grant. Once activated, it has the same epoch as `active`.
    pub granted: Grant,
    /// All copies, including learners. Copies outside the in-sync set S need a resync.
    pub members: Vec<ReplicaRef>,
    /// Minimum size of the in-sync set S for writes. Below it, reads continue and writes wait.
    pub min_copies: u8,
}

/// Returns the write quorum for a set of `set` copies: 3 of 5, 2 of 3, 2 of 2, 1 of 1.
pub const fn write_quorum(set: usize) -> usize {
    set / 2 + 1
}

/// Returns how many of `set` copies a new owner must seal: 2 of 3, 1 of 2, 1 of 1. This quorum intersects
/// every write quorum, so at least one sealed copy holds each committed record.
pub const fn seal_quorum(set: usize) -> usize {
    set - write_quorum(set) + 1
}

/// A segment command for the control plane. Each command is a compare-and-set on the granted epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SegmentCommand {
    /// Grants epoch `expect` + 1.
    Grant {
        segment: SegmentKey,
        /// The expected granted epoch. The command is refused if another epoch has been granted since.
        expect: Epoch,
        /// The new owner.
        owner: HostId,
        /// The new owner's daemon incarnation.
        owner_incarnation: ProcessIncarnation,
        /// The new in-sync set S.
        set: Vec<ReplicaRef>,
        /// The reason to show in the event log.
        reason: GrantReason,
    },
    /// Records that the granted configuration is active.
    Activated {
        segment: SegmentKey,
        /// The epoch to activate. The command is refused unless this is the granted epoch.
        epoch: Epoch,
        /// Position of the epoch's START record.
        tail: LogPosition,
    },
}

/// The reason for a grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GrantReason {
    /// The segment is new.
    Create,
    /// The owner's host is down or its process has exited.
    Takeover,
    /// A copy fell behind or its host is down.
    Drop,
    /// A copy was resynced.
    Add,
    /// Ownership moves to the host that issues the I/O.
    FollowIo,
    /// The owner's host is about to stop.
    Handover,
    /// The owner's disk is slow, and another copy's is not.
    SlowDisk,
}

/// The control plane's response to a [`SegmentCommand`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SegmentCommandResult {
    Done,
    /// Another epoch has been granted in the meantime.
    Stale {
        granted: Epoch,
    },
    /// The command violates a rule, or the segment does not exist in that incarnation.
    Refused,
    /// No response arrived, so the command may or may not have been applied. The caller should retry.
    Unknown,
}
