//! Block requests that a front end (iSCSI, NBD) sends to a volume, and their replies. Offsets and lengths are
//! in bytes and are multiples of the sector size.

use crate::ReservationError;
use alloc::vec::Vec;
use bytes::Bytes;
use thiserror::Error;

/// A request to a volume. A completed write is always on stable storage on a write quorum of copies. There is
/// no volatile write cache (WCE=0 in SCSI).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BlockRequest {
    Read {
        offset: u64,
        len: u32,
    },
    /// Writes the buffers contiguously. Their total length is a multiple of the sector size.
    Write {
        offset: u64,
        data: Vec<Bytes>,
    },
    /// Makes the range read as zeros, and frees the extents that it covers completely.
    Zero {
        offset: u64,
        len: u64,
        /// True if the client only wants to free the range. The effect is the same, but QEMU's limits exempt discards.
        is_discard: bool,
    },
    /// Writes `data` if the current content equals `compare`. The range must be within a single block.
    CompareAndWrite {
        offset: u64,
        /// Expected content.
        compare: Bytes,
        /// New content, of the same length as `compare`.
        data: Bytes,
    },
    /// Waits until all earlier writes of this session are complete.
    Flush,
    /// Queries which parts of the range are allocated.
    Status {
        offset: u64,
        len: u64,
    },
}

/// The reply to a successful [`BlockRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BlockReply {
    Done,
    /// The data that was read, as consecutive buffers.
    Data(Vec<Bytes>),
    /// Consecutive ranges that cover the queried range from its start.
    Status(Vec<StatusRange>),
}

/// A range of a volume that is either fully allocated or fully unallocated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StatusRange {
    /// Length in bytes.
    pub len: u64,
    /// True if the range holds data. Unallocated ranges read as zeros.
    pub allocated: bool,
}

/// The reason why a request failed. Losing peers or the quorum is not an error: the request waits instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum BlockError {
    /// COMPARE AND WRITE found different content.
    #[error("content differs at byte {at} of the compared range")]
    Miscompare {
        /// Offset of the first differing byte within the compared range.
        at: u32,
    },
    #[error("the range lies outside the volume")]
    OutOfRange,
    /// The write needs new space, and the disk of at least one in-sync copy is full.
    #[error("no space is left on the disks of this volume's copies")]
    NoSpace,
    /// No copy of the data passes its checksum.
    #[error("no copy of this data is readable")]
    Unreadable,
    /// The volume was deleted.
    #[error("the volume no longer exists")]
    Gone,
    /// The request was fenced because its initiator has failed over to another gateway.
    #[error("the session was taken over by another gateway")]
    Fenced,
    /// The client may not write to this volume. It is an image or a snapshot, or the disk of a VM that has run
    /// at any time since the write was sent.
    #[error("the volume is read-only: it is an image, a snapshot, or a disk that only its VM may write to")]
    InUse,
    #[error("the request is not valid")]
    Invalid,
    #[error(transparent)]
    Reservation(ReservationError),
}

pub type BlockResult = Result<BlockReply, BlockError>;
