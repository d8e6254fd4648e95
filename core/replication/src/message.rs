//! Messages between a segment's owner, its copies and the gateways. See replication.md §1 for their semantics
//! and [`crate::wire`] for their encoding.
//!
//! Every replication message carries the segment incarnation, the epoch and the copy's disk incarnation. A
//! message can therefore never be attributed to the wrong segment, owner or copy (replication.md H5, H19).

use crate::dedup::DedupTable;
use crate::index::LogIndex;
use alloc::vec::Vec;
use bytes::Bytes;
use holdfast_types::{
    BlockDigest, BlockError, BlockIndex, BlockReply, DedupState, DiskId, Duration, Epoch, ExtentIndex,
    Generation, ImageBlock, LogPosition, Lsn, Record, ReplicaRef, RequestId, SegmentKey, SessionId,
    SnapshotAnswer, SnapshotOp,
};
use serde::{Deserialize, Serialize};

/// Any message that hosts exchange about a segment.
#[derive(Clone, Debug, PartialEq)]
pub enum Message {
    /// Between the owner and a copy.
    Replication(Envelope),
    /// From a gateway to the owner.
    Request(SegmentRequest),
    /// From the owner to a gateway.
    Reply(SegmentReply),
    /// A read of a snapshot, from any host to a host with a copy. It needs no owner, because snapshots never
    /// change.
    SnapshotRequest {
        id: RequestId,
        segment: SegmentKey,
        op: SnapshotOp,
    },
    SnapshotReply {
        id: RequestId,
        answer: SnapshotAnswer,
    },
}

impl Message {
    /// Returns true for the bulk traffic of resyncs and checks, which must never delay client I/O.
    pub fn is_bulk(&self) -> bool {
        match self {
            Message::Replication(e) => {
                matches!(
                    e.body,
                    Body::Image { .. }
                        | Body::ImageReply { .. }
                        | Body::Digest { .. }
                        | Body::DigestReply { .. }
                        | Body::ListExtents { .. }
                        | Body::ExtentsReply { .. }
                        | Body::Snapshot { .. }
                        | Body::SnapshotReply { .. }
                )
            }
            Message::Request(_)
            | Message::Reply(_)
            | Message::SnapshotRequest { .. }
            | Message::SnapshotReply { .. } => false,
        }
    }
}

/// A message between an owner and a copy.
#[derive(Clone, Debug, PartialEq)]
pub struct Envelope {
    pub segment: SegmentKey,
    /// The owner's epoch, in both directions.
    pub epoch: Epoch,
    /// The copy that receives the owner's message or sends the reply.
    pub replica: ReplicaRef,
    pub body: Body,
}

/// The content of a message between an owner and a copy. The `number` fields match replies with their
/// requests.
///
/// Variants that carry data are skipped by serde and encoded by hand. They must come last, because serde
/// counts skipped variants when it writes a variant index, but not when it reads one. An ordinary variant
/// after them would be decoded wrongly.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Body {
    /// Asks the copy to promise that it will reject all epochs older than this message's epoch.
    Seal {
        /// True if the reply must include the deduplication table. Set only for the owner's local copy.
        with_dedup: bool,
        /// The disk of the owner's own copy. With the sending host, it names the holder of a lease.
        owner_disk: DiskId,
    },
    /// Confirms that the seal is durable, and reports the copy's state.
    SealReply(SealState),
    /// Acknowledges an append.
    Appended {
        /// The LSN up to which the copy's log is durable and equal to the owner's.
        matched: Lsn,
        /// The commit LSN that the copy has passed to its store.
        committed: Lsn,
    },
    /// The copy has no record at the append's `prev` position, and reports its log index.
    Need { index: LogIndex },
    /// The copy rejects the owner's message, because it is sealed at a higher epoch.
    Rejected {
        /// The epoch at which the copy is sealed.
        sealed: Epoch,
    },
    /// The copy could not store an append. A later retry may succeed.
    Refused { reason: holdfast_types::StoreRefusal },
    /// Requests a read lease.
    Lease { number: u64, owner_disk: DiskId },
    LeaseReply {
        number: u64,
        /// False if another owner's lease may still be valid.
        granted: bool,
    },
    /// Asks the copy to confirm that no newer owner has sealed it.
    Probe { number: u64 },
    /// Confirms that no newer owner has sealed the copy.
    ProbeReply { number: u64 },
    /// Requests the records after `after`.
    Fetch {
        number: u64,
        /// The LSN just before the first requested record.
        after: Lsn,
        /// Approximate size limit of the reply.
        max_bytes: u32,
    },
    /// Requests the committed content and LSN of a block.
    Read {
        number: u64,
        block: BlockIndex,
        /// The minimum commit LSN that the copy must have reached.
        min_lsn: Lsn,
    },
    HealReply {
        number: u64,
        /// True if the block was replaced. A block whose LSN has changed is not replaced.
        replaced: bool,
    },
    /// Makes the copy restart its log after `base`, as a learner.
    Learn {
        /// The position just before the first record of the new log.
        base: LogPosition,
    },
    /// The learner has restarted its log after `base`.
    LearnReply {
        base: LogPosition,
        /// The LSN up to which the copy was complete.
        since: Lsn,
    },
    ImageReply {
        number: u64,
        /// True if the blocks are in place and durable. False if, for example, the disk is full.
        installed: bool,
    },
    /// Requests the digests of an extent's blocks as stored on disk.
    Digest { number: u64, extent: ExtentIndex },
    DigestReply {
        number: u64,
        /// The committed LSN at which the digest was taken.
        at: Lsn,
        /// Digests in block order.
        blocks: Vec<BlockDigest>,
    },
    /// Reserves disk space for records whose LSN is above `after`.
    ReserveSpace {
        number: u64,
        wanted: holdfast_types::WantedSpace,
        /// The owner's last LSN.
        after: Lsn,
    },
    ReserveSpaceReply {
        number: u64,
        /// `None` if the space was reserved.
        refusal: Option<holdfast_types::StoreRefusal>,
        /// Number of extents that remain free for new data.
        spare: u64,
        /// See [`holdfast_types::StoreOutcome::SpaceReserved`].
        credit: u32,
    },
    /// Marks the learner as complete, after the resync has copied and compared all changed extents.
    Finish {
        /// Deduplication state of all committed records.
        dedup: DedupState,
    },
    /// The copy is durably marked as complete.
    FinishReply,
    /// Releases all leases that the owner requested with `number` or an earlier number.
    Release {
        /// The number of the owner's last lease request.
        number: u64,
        owner_disk: DiskId,
    },
    /// Asks in which extents the copy has anything to compare. Since format 55.
    ListExtents { number: u64 },
    ExtentsReply {
        number: u64,
        /// See [`holdfast_types::StoreOrder::ListExtents`].
        extents: Vec<ExtentIndex>,
    },
    /// Appends records after `prev`. Their data travels in the message payload.
    #[serde(skip)]
    Append {
        /// The position just before the first record.
        prev: LogPosition,
        /// The records to append. Empty if the owner only sends the commit LSN or queries the copy's log
        /// position.
        records: Vec<Record>,
        /// The owner's commit LSN.
        commit: Lsn,
    },
    /// Consecutive records. Empty if the first requested record has been trimmed.
    #[serde(skip)]
    FetchReply { number: u64, records: Vec<Record> },
    /// The requested block, or `None` if the copy cannot supply an intact, current version.
    #[serde(skip)]
    ReadReply { number: u64, block: Option<ImageBlock> },
    /// Replaces a damaged block with the intact `block`, provided that both have the same LSN.
    #[serde(skip)]
    Heal { number: u64, block: ImageBlock },
    /// Blocks of a single extent. The copy installs each block that is newer than its own.
    #[serde(skip)]
    Image { number: u64, blocks: Vec<ImageBlock> },
    /// A step in comparing or copying the versions that snapshots read.
    #[serde(skip)]
    Snapshot { number: u64, op: SnapshotOp },
    #[serde(skip)]
    SnapshotReply { number: u64, answer: SnapshotAnswer },
}

impl Body {
    /// Returns true if a copy sends this message to the owner.
    pub fn is_for_owner(&self) -> bool {
        match self {
            Body::SealReply(_)
            | Body::Appended { .. }
            | Body::Need { .. }
            | Body::Rejected { .. }
            | Body::Refused { .. }
            | Body::LeaseReply { .. }
            | Body::ProbeReply { .. }
            | Body::FetchReply { .. }
            | Body::ReadReply { .. }
            | Body::HealReply { .. }
            | Body::LearnReply { .. }
            | Body::ImageReply { .. }
            | Body::DigestReply { .. }
            | Body::ReserveSpaceReply { .. }
            | Body::SnapshotReply { .. }
            | Body::ExtentsReply { .. }
            | Body::FinishReply => true,
            Body::Seal { .. }
            | Body::Append { .. }
            | Body::Lease { .. }
            | Body::Probe { .. }
            | Body::Fetch { .. }
            | Body::Read { .. }
            | Body::Heal { .. }
            | Body::Learn { .. }
            | Body::Image { .. }
            | Body::Digest { .. }
            | Body::ReserveSpace { .. }
            | Body::Finish { .. }
            | Body::Snapshot { .. }
            | Body::ListExtents { .. }
            | Body::Release { .. } => false,
        }
    }
}

/// The state that a copy reports in reply to a seal (replication.md §1, SEAL).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SealState {
    pub index: LogIndex,
    /// The highest LSN that the copy knows to be committed.
    pub applied: Lsn,
    /// Remaining time for which another owner may read under a lease from this copy.
    pub lease_left: Duration,
    /// For an unfinished learner, the LSN up to which it was complete. `None` if the copy is complete.
    pub incomplete_since: Option<Lsn>,
    /// Deduplication table of the copy's whole log, if requested.
    pub dedup: Option<DedupTable>,
}

/// A gateway's request to the owner of a segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentRequest {
    /// Request ID, unchanged across retries.
    pub id: RequestId,
    /// The initiator's session.
    pub session: SessionId,
    /// The session's writer generation, as known to the gateway.
    pub generation: Generation,
    /// Low-water mark. The gateway has received the replies to all requests with a lower sequence number, and
    /// will not retry them.
    pub low: u64,
    pub segment: SegmentKey,
    pub op: SegmentOp,
}

/// An operation on a segment. Offsets are relative to the segment. Offsets and lengths are in bytes and are
/// multiples of the sector size.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SegmentOp {
    Read {
        offset: u64,
        len: u32,
    },
    /// Writes the buffers contiguously.
    Write {
        offset: u64,
        data: Vec<Bytes>,
    },
    /// Makes the range read as zeros.
    Zero {
        offset: u64,
        len: u64,
    },
    /// Writes `data` if the current content equals `compare`. The range must be within a single block.
    CompareAndWrite {
        offset: u64,
        /// Expected content.
        compare: Bytes,
        /// New content, of the same length as `compare`.
        data: Bytes,
    },
    /// Queries which parts of the range are allocated.
    Status {
        offset: u64,
        len: u64,
    },
    /// Writes the range's current content again, so that a clone no longer inherits it. Blocks of zeros are left
    /// as they are. The range must fit into one record.
    Rewrite {
        offset: u64,
        len: u32,
    },
    /// Makes whole blocks as if the segment had never written or discarded them. A rollback uses this to make lost
    /// blocks unreadable again (docs/design/copies.md#lost-segments).
    Unwrite {
        offset: u64,
        len: u64,
    },
}

impl SegmentOp {
    /// Returns the payload size in bytes.
    pub fn data_bytes(&self) -> usize {
        match self {
            SegmentOp::Write { data, .. } => data.iter().map(Bytes::len).sum(),
            SegmentOp::CompareAndWrite { compare, data, .. } => compare.len() + data.len(),
            SegmentOp::Read { .. }
            | SegmentOp::Zero { .. }
            | SegmentOp::Status { .. }
            | SegmentOp::Rewrite { .. }
            | SegmentOp::Unwrite { .. } => 0,
        }
    }
    /// Returns true if the operation does not modify the segment.
    pub fn is_read(&self) -> bool {
        matches!(self, SegmentOp::Read { .. } | SegmentOp::Status { .. })
    }
    /// Returns true if the operation makes blocks absent.
    pub(crate) fn is_discard(&self) -> bool {
        matches!(self, SegmentOp::Zero { .. } | SegmentOp::Unwrite { .. })
    }
    /// Returns true for a [`Self::Rewrite`]. It changes no content, so no writer generation applies to it.
    pub fn is_rewrite(&self) -> bool {
        matches!(self, SegmentOp::Rewrite { .. })
    }
    /// Returns the offset and length in bytes.
    pub fn span(&self) -> (u64, u64) {
        match self {
            SegmentOp::Read { offset, len } | SegmentOp::Rewrite { offset, len } => {
                (*offset, u64::from(*len))
            }
            SegmentOp::Write { offset, .. } => (*offset, self.data_bytes() as u64),
            SegmentOp::Zero { offset, len }
            | SegmentOp::Unwrite { offset, len }
            | SegmentOp::Status { offset, len } => (*offset, *len),
            SegmentOp::CompareAndWrite { offset, data, .. } => (*offset, data.len() as u64),
        }
    }
}

/// The owner's reply to a [`SegmentRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentReply {
    pub id: RequestId,
    pub segment: SegmentKey,
    /// The owner's epoch.
    pub epoch: Epoch,
    pub result: SegmentResult,
}

/// The result of a [`SegmentRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SegmentResult {
    Ok(BlockReply),
    /// The request failed permanently.
    Failed(BlockError),
    /// The owner has changed. The gateway must retry with the new owner.
    NotOwner,
    /// The owner's queue is full. The gateway must retry after a short delay.
    Busy,
    /// The gateway incarnation is fenced. The request is not in the log and will never be accepted under this
    /// ID.
    ///
    /// If only the request's session is fenced, the result is `Failed` with [`BlockError::Fenced`] instead.
    Fenced,
    /// A later writer generation holds the volume. The request is not in the log and will never be accepted
    /// with its current generation.
    Superseded {
        /// The latest generation that the segment has seen.
        by: Generation,
    },
}
