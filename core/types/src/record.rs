//! The records of a segment's log. The owner creates records and the journal stores them. Every copy applies
//! committed records in LSN order.
//!
//! A record always affects whole blocks, because the owner merges sector writes into blocks. The highest LSN
//! that touched a block therefore determines its state. During a resync, a learner can thus apply copied
//! blocks and new records in any order.

use crate::{BlockRange, GatewayId, LogPosition, SessionId};
use alloc::sync::Arc;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// An entry in a segment's log. Cheap to clone because the data is shared.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    pub position: LogPosition,
    pub body: RecordBody,
    /// The request that produced this record, stored so that a retry is not applied twice (replication.md
    /// H12). `None` for records that the owner creates itself.
    pub request: Option<RequestTag>,
}

/// The operation that a record performs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecordBody {
    /// The first record of an epoch (replication.md H2). With a request tag, it only raises a gateway's `low`.
    Start,
    /// New content for whole blocks.
    Write(WriteData),
    /// Makes the blocks absent, so that they read as zeros. A fully absent extent uses no space. Used for
    /// discard, write zeroes, and WRITE SAME with zeros.
    Zero(BlockRange),
    /// Rejects all requests of a gateway or session that are not already in the log.
    Fence {
        gateway: GatewayId,
        /// The session to fence. `None` fences the whole gateway.
        session: Option<SessionId>,
    },
}

/// New content for whole blocks, with the checksum of each.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriteData {
    pub range: BlockRange,
    /// Block contents, `range.bytes()` long.
    pub data: Bytes,
    /// The checksum of each of the `range.count` blocks.
    pub checksums: Arc<[u32]>,
}

/// The identity of the request that produced a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestTag {
    pub gateway: GatewayId,
    pub session: SessionId,
    /// Sequence number that the gateway assigns per segment.
    pub seq: u64,
    /// Low-water mark. The gateway has received the replies to all requests with a lower sequence number, and
    /// will not retry them.
    pub low: u64,
}

impl Record {
    /// Returns the blocks that the record changes, if any.
    pub fn range(&self) -> Option<BlockRange> {
        match &self.body {
            RecordBody::Write(w) => Some(w.range),
            RecordBody::Zero(range) => Some(*range),
            RecordBody::Start | RecordBody::Fence { .. } => None,
        }
    }
    /// Returns true if the record comes from a client's write or discard, rather than from the protocol.
    pub fn is_client_io(&self) -> bool {
        self.range().is_some()
    }
    /// Returns the payload size in bytes.
    pub fn data_bytes(&self) -> usize {
        match &self.body {
            RecordBody::Write(w) => w.data.len(),
            _ => 0,
        }
    }
}
