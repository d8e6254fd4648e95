//! Requests between the components of a host.
//!
//! Replication sends a [`StoreOrder`] to a store and receives a [`StoreOutcome`]. A store sends a
//! [`DiskOrder`] to the shell and receives a [`DiskDone`]. The types are defined here so that replication and
//! store do not depend on each other.

use crate::{
    BlockIndex, BlockRange, Epoch, ExtentIndex, GatewayId, LogPosition, Lsn, Record, SessionId,
    SnapshotAnswer, SnapshotNumber, SnapshotOp,
};
use alloc::{collections::BTreeMap, vec::Vec};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// The component that issued a store order and receives its outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum OrderSource {
    /// The segment's replica on this disk.
    Replica,
    /// The segment's local owner in the given epoch. The epoch is needed because the next owner reuses token
    /// numbers, possibly while this owner's operations are still in flight.
    Owner(Epoch),
    /// The engine's reader of snapshots and clones.
    Reader,
}

/// A token that matches a store order with its outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OrderToken {
    pub source: OrderSource,
    /// Number chosen by the issuer.
    pub number: u64,
}

/// The space that an owner asks a copy to reserve.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WantedSpace {
    /// A place for an extent's data.
    Extent(ExtentIndex),
    /// Places for the old versions of blocks that change after the boundary of `snapshot`, which is the last one in
    /// the owner's log. This replaces the previous such reservation.
    Versions {
        snapshot: SnapshotNumber,
        /// The blocks of one waiting request, if any. The copy knows how many of them can need a version.
        range: BlockRange,
        /// True if that request is a discard. Its record is small, but copying its blocks may take long.
        is_discard: bool,
        /// The minimum number of blocks that other requests must be allowed to change.
        blocks: u32,
    },
}

/// An operation that a store executes on a segment's copy. Every operation except `Commit` has exactly one
/// outcome. Operations that change a segment's log take effect in submission order. They may wait for room in the
/// journal, and other operations overtake them meanwhile.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreOrder {
    /// Persists the promise to reject epochs older than `epoch`. Outcome: `Sealed`.
    Seal {
        /// The epoch to promise. Never lower than an earlier promise.
        epoch: Epoch,
    },
    /// Truncates the log after `cut_after` (if set), appends `records` and promises to reject epochs older
    /// than `sealed`. Applied records are never truncated, and `records` must follow the end of the log
    /// without a gap. Outcome: `Appended`, once everything is durable.
    Append {
        /// The last record to keep.
        cut_after: Option<Lsn>,
        records: Vec<Record>,
        /// The epoch at which the copy is sealed. It is persisted together with the records.
        sealed: Epoch,
    },
    /// Marks records up to `lsn` as committed, so that they may be read and applied. Has no outcome.
    Commit {
        /// The highest committed LSN. Never decreases and never exceeds the end of the log.
        lsn: Lsn,
    },
    /// Reserves disk space for records whose LSN is above `after`. The reservation is held in
    /// memory only, and expires within seconds if unused.
    ///
    /// Outcome: `SpaceReserved` or `Refused`. The refusal is `Full` if there is no space, `Later` if space
    /// is about to be freed, or `Backlog`.
    ReserveSpace {
        wanted: WantedSpace,
        /// The last LSN in the owner's log when it requested the space. Records up to this LSN do not consume
        /// the reservation.
        after: Lsn,
    },
    /// Reads the committed content of whole blocks and verifies their checksums. Outcome: `Read` or
    /// `BadBlocks`.
    Read { range: BlockRange },
    /// Queries which blocks of the range are present in the committed state. Outcome: `Status`.
    Status { range: BlockRange },
    /// Reads the records after `after`, if they are still in the log. Returns at least one record, and up to
    /// about `max_bytes` of data. Outcome: `Log`.
    ReadLog {
        /// The LSN just before the first requested record.
        after: Lsn,
        max_bytes: usize,
    },
    /// Lists the extents in which a committed record with an LSN above `since` wrote or discarded a block.
    /// Outcome: `Changed`.
    Changed { since: Lsn },
    /// Reads and verifies an image of `extent`: its committed blocks whose LSN is above `since`. Outcome:
    /// `Image`, in which damaged blocks are placeholders ([`ImageBlock::is_lost`]).
    ReadImage { extent: ExtentIndex, since: Lsn },
    /// Writes blocks that a resync has copied from the owner. Skips each block that is not newer than the
    /// stored version. Outcome: `Installed`, once the blocks are durable.
    InstallImage {
        /// Blocks that all belong to the same extent.
        blocks: Vec<ImageBlock>,
    },
    /// Returns the LSN and checksum of every block of the extent that was ever written. The data is read from
    /// the disk, bypassing caches. Outcome: `Digest`.
    Digest { extent: ExtentIndex },
    /// Lists the extents in which a `Digest` has anything to read or to verify. The list is empty only if the copy has
    /// neither blocks nor versions. Outcome: `Extents`.
    ListExtents,
    /// Replaces a damaged block with the intact `block`, provided that both have the same LSN. Outcome:
    /// `Healed`.
    Heal { block: ImageBlock },
    /// Restarts the log after `base` for a learner. Drops all records and keeps the applied data. Durably
    /// marks the copy as incomplete, with the LSN up to which it was complete. Outcome: `Reset`.
    Reset {
        /// The position just before the first record of the new log.
        base: LogPosition,
        /// The epoch at which the copy is sealed. It is persisted together with the reset.
        sealed: Epoch,
    },
    /// Marks the learner as complete: it holds all data up to the end of its log. Outcome: `Completed`.
    Complete {
        /// The owner's deduplication state and fences. They cover the records that the learner skipped when
        /// `Reset` restarted its log.
        dedup: DedupState,
    },
    /// Reads or repairs snapshots. Outcome: `Snapshot`.
    Snapshot(SnapshotOp),
}

/// The result of a [`StoreOrder`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreOutcome {
    /// The seal is durable, so the copy rejects older epochs even after a restart.
    Sealed,
    /// The records are durable.
    Appended {
        /// The log's new end.
        last: LogPosition,
    },
    SpaceReserved {
        /// Number of extents that remain free for new data.
        spare: u64,
        /// For versions, the number of blocks that records may change apart from the named range.
        credit: u32,
    },
    /// The data that was read.
    Read {
        /// Consecutive buffers of whole blocks.
        data: Vec<Bytes>,
    },
    /// Runs of `(block count, present)` that cover the queried range.
    Status {
        runs: Vec<(u32, bool)>,
    },
    /// Consecutive records. Empty if the first requested record has been trimmed.
    Log {
        records: Vec<Record>,
    },
    /// The changed extents, in ascending order.
    Changed {
        extents: Vec<ExtentIndex>,
        /// Further extents in which blocks may have been discarded. The store no longer knows which.
        maybe_discarded: Vec<ExtentIndex>,
    },
    Image {
        /// The committed LSN at which the image was taken.
        at: Lsn,
        blocks: Vec<ImageBlock>,
    },
    /// The blocks of an `InstallImage` order are durable in their extent.
    Installed,
    /// Digests of an extent's blocks as stored on disk.
    Digest {
        /// The committed LSN at which the digest was taken.
        at: Lsn,
        /// Digests in block order.
        blocks: Vec<BlockDigest>,
    },
    /// Extents in ascending order.
    Extents(Vec<ExtentIndex>),
    Healed {
        /// True if the block was replaced. A block whose LSN has changed is not replaced.
        replaced: bool,
    },
    /// The log was restarted.
    Reset {
        /// The LSN up to which the copy is complete. The resync must copy all newer blocks again, even those
        /// that this copy had committed before the reset.
        since: Lsn,
    },
    /// The copy is marked as complete.
    Completed,
    Snapshot(SnapshotAnswer),
    /// The listed blocks failed their checksum. No data is returned, not even for the good blocks.
    BadBlocks {
        blocks: Vec<BlockIndex>,
    },
    /// The operation was not executed and added nothing to the log.
    Refused(StoreRefusal),
}

/// The reason why a store refused an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
pub enum StoreRefusal {
    /// No extent is free. The condition clears when data is discarded or a copy is removed from the disk.
    #[error("the disk is full")]
    Full,
    /// The disk failed a write or a flush, or has disappeared. The condition is permanent.
    #[error("the disk has failed")]
    Failed,
    /// The segment has no copy on this disk.
    #[error("no such segment on this disk")]
    Unknown,
    /// The caller should retry later. The journal holds too much uncommitted data, extents are about to be
    /// freed, or the input is damaged or does not follow the log.
    #[error("the disk is busy")]
    Later,
    /// The copy lost some of its data and must be repaired by an owner on another host.
    #[error("the copy lost part of its data")]
    Incomplete,
    /// A discard must wait, because the disk is still copying blocks for the volume's earlier discards.
    #[error("earlier discards are still being written back")]
    Backlog,
}

/// A block in transfer from one copy to another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImageBlock {
    pub block: BlockIndex,
    /// LSN of the record that last changed the block.
    pub lsn: Lsn,
    /// Checksum of `data`. Meaningless if `data` is `None`.
    pub checksum: u32,
    /// Content of the block. `None` is a tombstone for an absent block.
    pub data: Option<Bytes>,
}

/// The content that stands in for a damaged block in an image. It is stored with the checksum of the original
/// content, so reads fail on the new copy as they do on the old one.
pub static LOST_BLOCK: [u8; crate::BLOCK_BYTES] = {
    let text = b"holdfast: lost block\n";
    let mut block = [0; crate::BLOCK_BYTES];
    let mut at = 0;
    while at < block.len() {
        block[at] = text[at % text.len()];
        at += 1;
    }
    block
};

impl ImageBlock {
    /// Returns true if the content is the placeholder [`LOST_BLOCK`], which need not match `checksum`.
    pub fn is_lost(&self) -> bool {
        self.data.as_deref() == Some(&LOST_BLOCK)
    }
}

/// The version and checksum of a block on one copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlockDigest {
    pub block: BlockIndex,
    /// LSN of the record that last changed the block.
    pub lsn: Lsn,
    pub content: BlockContent,
}

/// The on-disk state of a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BlockContent {
    /// The block is unallocated and reads as zeros.
    Absent,
    /// The data matches its stored checksum, which is given.
    Good(u32),
    /// The data does not match its stored checksum. The value is the computed checksum.
    Bad(u32),
}

impl BlockDigest {
    /// Returns true if both digests describe the same content.
    ///
    /// Two absent blocks agree even if their LSNs differ. The LSNs can differ because a copy records a
    /// discard only where it had data, and merges its tombstones when there are many.
    pub fn agrees(&self, other: &BlockDigest) -> bool {
        let both_absent = self.content == BlockContent::Absent && other.content == BlockContent::Absent;
        self == other || (both_absent && self.block == other.block)
    }
}

/// Request deduplication state and fences as of the log's trim point (replication.md H12, R9).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DedupState {
    pub gateways: BTreeMap<GatewayId, GatewayDedupState>,
}

/// A segment's deduplication state for one gateway incarnation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GatewayDedupState {
    /// Low-water mark. The gateway has received the replies to all requests with a lower sequence number, and
    /// will not retry them.
    pub low: u64,
    /// Logged sequence numbers at or above `low`, with the LSNs of their records. All these requests
    /// succeeded, because a failed request leaves no record.
    pub done: BTreeMap<u64, Lsn>,
    /// True if the whole gateway is fenced.
    pub fenced: bool,
    pub fenced_sessions: Vec<SessionId>,
}

/// The state of a segment's copy at the time when the store opened the disk or created the copy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicaState {
    /// The highest epoch at which the copy was sealed. The copy rejects older epochs.
    pub sealed: Epoch,
    /// The position up to which the log was trimmed. Earlier data is in the extents.
    pub trim: LogPosition,
    /// The LSN up to which all records are in the extents or are ready to be read.
    pub applied: Lsn,
    /// First LSN and epoch of each run of same-epoch records after `trim`, in log order.
    pub epochs: Vec<(Lsn, Epoch)>,
    /// The last record's position, `trim` when the log is empty.
    pub last: LogPosition,
    /// For an unfinished learner, the LSN up to which it was complete. `None` if the copy is complete.
    pub incomplete_since: Option<Lsn>,
    /// Deduplication state as of `trim`. Later records carry their own request tags.
    pub dedup: DedupState,
    /// Request tags of the records after `trim`, oldest first. The owner rebuilds the deduplication table
    /// from them.
    pub tags: Vec<(Lsn, crate::RequestTag)>,
    /// Fences after `trim`, oldest first.
    pub fences: Vec<(Lsn, GatewayId, Option<SessionId>)>,
}

/// A token that matches a disk order with its completion.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DiskToken(pub u64);

/// A disk operation for the shell to execute. Operations may run concurrently and in any order. A store that
/// needs ordering waits for each completion before it submits the next operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiskOrder {
    /// Token that is returned in [`DiskDone`].
    pub token: DiskToken,
    pub kind: DiskOrderKind,
}

/// The kind of a disk operation. Offsets and lengths are multiples of [`crate::BLOCK_BYTES`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DiskOrderKind {
    /// Writes the buffers contiguously.
    Write {
        /// Offset in bytes.
        offset: u64,
        /// Buffers whose lengths are multiples of the block size. Their memory need not be aligned.
        data: Vec<Bytes>,
        /// True if this write must be on stable storage when it completes. Other writes are not affected.
        durable: bool,
    },
    Read {
        /// Offset in bytes.
        offset: u64,
        /// Length in bytes.
        len: usize,
    },
    /// Makes durable all writes that completed before this flush was submitted.
    Flush,
}

/// The completion of a [`DiskOrder`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiskDone {
    pub token: DiskToken,
    /// The data for a read, or an empty buffer for other operations.
    pub result: Result<Bytes, DiskFault>,
}

/// The error of a failed disk operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum DiskFault {
    /// The device reported an error.
    #[error("input/output error (errno {0})")]
    Io(i32),
    /// A read or write reached past the end of the device.
    #[error("the device is shorter than its superblock says")]
    Short,
}

impl DiskFault {
    /// Returns true for ENOSPC and EDQUOT: the file system or thin pool under the disk is full.
    pub fn is_no_space(self) -> bool {
        matches!(self, DiskFault::Io(28 | 122))
    }
}

impl StoreOutcome {
    /// Converts the outcome of a [`StoreOrder::Snapshot`] to its answer.
    pub fn into_snapshot_answer(self) -> SnapshotAnswer {
        match self {
            StoreOutcome::Snapshot(answer) => answer,
            StoreOutcome::Refused(refusal) => SnapshotAnswer::Refused(refusal),
            _ => SnapshotAnswer::Refused(StoreRefusal::Failed),
        }
    }
}
