//! The wire format of messages between hosts.
//!
//! A frame consists of a header and a payload. The header holds a version byte, then the small fields and
//! lengths encoded with postcard. The payload holds the concatenated bulk data. The codec never copies data:
//! encoding shares the buffers, and decoding slices the received payload.
//!
//! The decoder validates all lengths, ranges and checksum counts, and never panics. It does not verify the
//! data checksums. The copy that stores the data, or the owner that adopts it, does so.

mod snapshots;

use crate::message::{Body, Envelope, Message, SegmentOp, SegmentReply, SegmentRequest, SegmentResult};
use alloc::{sync::Arc, vec::Vec};
use bytes::Bytes;
use holdfast_types::{
    BLOCK_BYTES, BlockError, BlockIndex, BlockRange, BlockReply, DISCARD_EXTENT, EXTENT_BLOCKS, Epoch,
    GatewayId, Generation, ImageBlock, LogPosition, Lsn, MAX_RECORD_BYTES, Record, RecordBody, ReplicaRef,
    RequestId, RequestTag, SECTOR_BYTES, SEGMENT_BYTES, STORED_BLOCKS, SegmentKey, SessionId, SnapshotAnswer,
    SnapshotOp, StatusRange, WantedSpace, WriteData,
};
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// Version of this format. Frames with any other version are rejected.
pub const VERSION: u8 = 4;
/// A capacity that is enough for the header of a request, an acknowledgement or a short append.
const USUAL_HEADER_BYTES: usize = 256;
/// Maximum number of records per message.
pub const MAX_RECORDS: usize = 4096;
/// Maximum bytes of data in a request or a reply.
pub const MAX_REQUEST_BYTES: usize = 64 << 20;

/// An encoded message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frame {
    /// Small fields and lengths.
    pub header: Bytes,
    /// The bulk data, as consecutive buffers.
    pub payload: Vec<Bytes>,
}

/// The reason why a frame cannot be decoded. The sending peer is always at fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum WireError {
    #[error("the header is empty")]
    Empty,
    #[error("wire version {found}, this host speaks {VERSION}")]
    Version { found: u8 },
    #[error("the header is malformed")]
    Header,
    /// The payload length does not match the header.
    #[error("the header announces {announced} bytes of data, {found} came")]
    Length {
        /// Payload length according to the header.
        announced: u64,
        /// Actual payload length.
        found: u64,
    },
    /// A field is out of its bounds.
    #[error("{field} is out of bounds")]
    Bounds { field: &'static str },
}

#[derive(Serialize, Deserialize)]
enum Head {
    Replication {
        segment: SegmentKey,
        epoch: Epoch,
        replica: ReplicaRef,
        body: BodyHead,
    },
    Request {
        id: RequestId,
        session: SessionId,
        generation: Generation,
        low: u64,
        segment: SegmentKey,
        op: OpHead,
    },
    Reply {
        id: RequestId,
        segment: SegmentKey,
        epoch: Epoch,
        result: ResultHead,
    },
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

#[derive(Serialize, Deserialize)]
enum BodyHead {
    /// Any message without bulk data.
    Plain(Body),
    Append {
        prev: LogPosition,
        records: Vec<RecordHead>,
        commit: Lsn,
    },
    FetchReply {
        number: u64,
        records: Vec<RecordHead>,
    },
    ReadReply {
        number: u64,
        block: Option<BlockHead>,
    },
    Heal {
        number: u64,
        block: BlockHead,
    },
    Image {
        number: u64,
        blocks: Vec<BlockHead>,
    },
    Snapshot {
        number: u64,
        op: SnapshotOp,
    },
    SnapshotReply {
        number: u64,
        answer: SnapshotAnswer,
    },
}

#[derive(Serialize, Deserialize)]
struct RecordHead {
    position: LogPosition,
    kind: KindHead,
    request: Option<RequestTag>,
}

#[derive(Serialize, Deserialize)]
enum KindHead {
    Start,
    Write { range: BlockRange, checksums: Arc<[u32]> },
    Zero(BlockRange),
    Fence { gateway: GatewayId, session: Option<SessionId> },
}

#[derive(Serialize, Deserialize)]
struct BlockHead {
    block: BlockIndex,
    lsn: Lsn,
    checksum: u32,
    data: bool,
}

#[derive(Serialize, Deserialize)]
enum OpHead {
    Read { offset: u64, len: u32 },
    Write { offset: u64, len: u32 },
    Zero { offset: u64, len: u64 },
    CompareAndWrite { offset: u64, len: u32 },
    Status { offset: u64, len: u64 },
    Rewrite { offset: u64, len: u32 },
    Unwrite { offset: u64, len: u64 },
}

#[derive(Serialize, Deserialize)]
enum ResultHead {
    Done,
    Data(u32),
    Status(Vec<(u64, bool)>),
    Miscompare(u32),
    OutOfRange,
    NoSpace,
    Unreadable,
    Gone,
    FencedInitiator,
    Invalid,
    NotOwner,
    Busy,
    Fenced,
    Superseded(Generation),
    InUse,
}

/// Encodes a message as a frame without copying its data.
pub fn encode(message: &Message) -> Frame {
    let mut payload = Vec::new();
    let head = match message {
        Message::Replication(envelope) => {
            let body = body_head(&envelope.body, &mut payload);
            Head::Replication {
                segment: envelope.segment,
                epoch: envelope.epoch,
                replica: envelope.replica,
                body,
            }
        }
        Message::Request(request) => {
            let op = op_head(&request.op, &mut payload);
            let SegmentRequest { id, session, generation, low, segment, .. } = *request;
            Head::Request { id, session, generation, low, segment, op }
        }
        Message::Reply(reply) => {
            let result = result_head(&reply.result, &mut payload);
            Head::Reply { id: reply.id, segment: reply.segment, epoch: reply.epoch, result }
        }
        Message::SnapshotRequest { id, segment, op } => {
            Head::SnapshotRequest { id: *id, segment: *segment, op: op.clone() }
        }
        Message::SnapshotReply { id, answer } => {
            Head::SnapshotReply { id: *id, answer: snapshots::answer_head(answer, &mut payload) }
        }
    };

    let mut header = Vec::with_capacity(USUAL_HEADER_BYTES);
    header.push(VERSION);
    match postcard::to_extend(&head, &mut header) {
        Ok(()) => Frame { header: Bytes::from(header), payload },
        // Encoding into memory fails only for variants that serde skips, and `body_head` never returns those.
        Err(error) => unreachable!("a header that cannot be encoded: {error}"),
    }
}

fn body_head(body: &Body, payload: &mut Vec<Bytes>) -> BodyHead {
    match body {
        Body::Append { prev, records, commit } => {
            BodyHead::Append { prev: *prev, records: record_heads(records, payload), commit: *commit }
        }
        Body::FetchReply { number, records } => {
            BodyHead::FetchReply { number: *number, records: record_heads(records, payload) }
        }
        Body::ReadReply { number, block } => {
            BodyHead::ReadReply { number: *number, block: block.as_ref().map(|b| block_head(b, payload)) }
        }
        Body::Heal { number, block } => BodyHead::Heal { number: *number, block: block_head(block, payload) },
        Body::Image { number, blocks } => BodyHead::Image {
            number: *number,
            blocks: blocks.iter().map(|b| block_head(b, payload)).collect(),
        },
        Body::Snapshot { number, op } => {
            BodyHead::Snapshot { number: *number, op: snapshots::op_head(op, payload) }
        }
        Body::SnapshotReply { number, answer } => {
            BodyHead::SnapshotReply { number: *number, answer: snapshots::answer_head(answer, payload) }
        }
        plain => BodyHead::Plain(plain.clone()),
    }
}

fn record_heads(records: &[Record], payload: &mut Vec<Bytes>) -> Vec<RecordHead> {
    let kind = |body: &RecordBody, payload: &mut Vec<Bytes>| match body {
        RecordBody::Start => KindHead::Start,
        RecordBody::Write(w) => {
            payload.push(w.data.clone());
            KindHead::Write { range: w.range, checksums: w.checksums.clone() }
        }
        RecordBody::Zero(range) => KindHead::Zero(*range),
        RecordBody::Fence { gateway, session } => KindHead::Fence { gateway: *gateway, session: *session },
    };
    let head =
        |r: &Record| RecordHead { position: r.position, kind: kind(&r.body, payload), request: r.request };
    records.iter().map(head).collect()
}

fn block_head(block: &ImageBlock, payload: &mut Vec<Bytes>) -> BlockHead {
    payload.extend(block.data.clone());
    BlockHead { block: block.block, lsn: block.lsn, checksum: block.checksum, data: block.data.is_some() }
}

fn op_head(op: &SegmentOp, payload: &mut Vec<Bytes>) -> OpHead {
    match op {
        SegmentOp::Read { offset, len } => OpHead::Read { offset: *offset, len: *len },
        SegmentOp::Write { offset, data } => {
            payload.extend(data.iter().cloned());
            OpHead::Write { offset: *offset, len: op.data_bytes() as u32 }
        }
        SegmentOp::Zero { offset, len } => OpHead::Zero { offset: *offset, len: *len },
        SegmentOp::CompareAndWrite { offset, compare, data } => {
            payload.extend([compare.clone(), data.clone()]);
            OpHead::CompareAndWrite { offset: *offset, len: data.len() as u32 }
        }
        SegmentOp::Status { offset, len } => OpHead::Status { offset: *offset, len: *len },
        SegmentOp::Unwrite { offset, len } => OpHead::Unwrite { offset: *offset, len: *len },
        SegmentOp::Rewrite { offset, len } => OpHead::Rewrite { offset: *offset, len: *len },
    }
}

fn result_head(result: &SegmentResult, payload: &mut Vec<Bytes>) -> ResultHead {
    match result {
        SegmentResult::Ok(BlockReply::Done) => ResultHead::Done,
        SegmentResult::Ok(BlockReply::Data(data)) => {
            payload.extend(data.iter().cloned());
            ResultHead::Data(data.iter().map(Bytes::len).sum::<usize>() as u32)
        }
        SegmentResult::Ok(BlockReply::Status(runs)) => {
            ResultHead::Status(runs.iter().map(|r| (r.len, r.allocated)).collect())
        }
        SegmentResult::Failed(error) => match error {
            BlockError::Miscompare { at } => ResultHead::Miscompare(*at),
            BlockError::OutOfRange => ResultHead::OutOfRange,
            BlockError::NoSpace => ResultHead::NoSpace,
            BlockError::Unreadable => ResultHead::Unreadable,
            BlockError::Gone => ResultHead::Gone,
            BlockError::Fenced => ResultHead::FencedInitiator,
            // Only gateways know of reservations, so no owner sends their errors.
            BlockError::InUse | BlockError::Reservation(_) => ResultHead::InUse,
            BlockError::Invalid => ResultHead::Invalid,
        },
        SegmentResult::NotOwner => ResultHead::NotOwner,
        SegmentResult::Busy => ResultHead::Busy,
        SegmentResult::Fenced => ResultHead::Fenced,
        SegmentResult::Superseded { by } => ResultHead::Superseded(*by),
    }
}

/// Decodes and validates a frame.
pub fn decode(header: &[u8], payload: Bytes) -> Result<Message, WireError> {
    let (version, head) = header.split_first().ok_or(WireError::Empty)?;
    if *version != VERSION {
        return Err(WireError::Version { found: *version });
    }

    let (head, rest) = postcard::take_from_bytes::<Head>(head).map_err(|_| WireError::Header)?;
    if !rest.is_empty() {
        return Err(WireError::Header);
    }

    let mut data = PayloadReader { payload, at: 0 };
    let message = match head {
        Head::Replication { segment, epoch, replica, body } => {
            Message::Replication(Envelope { segment, epoch, replica, body: body_of(body, &mut data)? })
        }
        Head::Request { id, session, generation, low, segment, op } => {
            let op = op_of(op, &mut data)?;
            Message::Request(SegmentRequest { id, session, generation, low, segment, op })
        }
        Head::Reply { id, segment, epoch, result } => {
            Message::Reply(SegmentReply { id, segment, epoch, result: result_of(result, &mut data)? })
        }
        Head::SnapshotRequest { id, segment, op } => {
            Message::SnapshotRequest { id, segment, op: snapshots::read_of(op)? }
        }
        Head::SnapshotReply { id, answer } => {
            Message::SnapshotReply { id, answer: snapshots::answer_of(answer, &mut data)? }
        }
    };

    data.finish()?;
    Ok(message)
}

/// A cursor that returns consecutive slices of the payload.
struct PayloadReader {
    payload: Bytes,
    at: usize,
}

impl PayloadReader {
    fn take(&mut self, len: usize) -> Result<Bytes, WireError> {
        let end = self.at.saturating_add(len);
        if end > self.payload.len() {
            return Err(WireError::Length { announced: end as u64, found: self.payload.len() as u64 });
        }
        let piece = self.payload.slice(self.at..end);
        self.at = end;
        Ok(piece)
    }
    fn finish(self) -> Result<(), WireError> {
        let announced = self.at as u64;
        let found = self.payload.len() as u64;
        if announced == found { Ok(()) } else { Err(WireError::Length { announced, found }) }
    }
}

fn ensure(holds: bool, field: &'static str) -> Result<(), WireError> {
    if holds { Ok(()) } else { Err(WireError::Bounds { field }) }
}

/// Rebuilds and validates a message body from its decoded header and the frame's payload. The text in each `ensure` names
/// the invalid field.
fn body_of(head: BodyHead, data: &mut PayloadReader) -> Result<Body, WireError> {
    Ok(match head {
        BodyHead::Plain(body) => {
            validate_plain(&body)?;
            body
        }
        BodyHead::Append { prev, records, commit } => {
            let records = records_of(records, data)?;
            if let Some(first) = records.first() {
                let has_next_lsn = Some(first.position.lsn.0) == prev.lsn.0.checked_add(1);
                ensure(has_next_lsn && first.position.epoch >= prev.epoch, "prev")?;
            }
            Body::Append { prev, records, commit }
        }
        BodyHead::FetchReply { number, records } => {
            Body::FetchReply { number, records: records_of(records, data)? }
        }
        BodyHead::ReadReply { number, block } => {
            Body::ReadReply { number, block: block.map(|b| block_of(b, data)).transpose()? }
        }
        BodyHead::Snapshot { number, op } => Body::Snapshot { number, op: snapshots::repair_of(op, data)? },
        BodyHead::SnapshotReply { number, answer } => {
            Body::SnapshotReply { number, answer: snapshots::answer_of(answer, data)? }
        }
        BodyHead::Heal { number, block } => Body::Heal { number, block: block_of(block, data)? },
        BodyHead::Image { number, blocks } => {
            ensure(blocks.len() <= EXTENT_BLOCKS as usize, "blocks")?;
            let blocks = blocks.into_iter().map(|b| block_of(b, data)).collect::<Result<Vec<_>, _>>()?;

            let is_rising_in_one_extent = blocks
                .windows(2)
                .all(|w| w[0].block < w[1].block && w[0].block.extent() == w[1].block.extent());
            ensure(is_rising_in_one_extent, "blocks")?;
            Body::Image { number, blocks }
        }
    })
}

fn validate_plain(body: &Body) -> Result<(), WireError> {
    match body {
        Body::SealReply(state) => ensure(state.index.is_valid(), "index"),
        Body::Need { index } => ensure(index.is_valid(), "index"),
        Body::Read { block, .. } => ensure(block.0 < STORED_BLOCKS, "block"),
        Body::Digest { extent, .. } => ensure(*extent <= DISCARD_EXTENT, "extent"),
        Body::ReserveSpace { wanted: WantedSpace::Extent(extent), .. } => {
            ensure(*extent <= DISCARD_EXTENT, "extent")
        }
        Body::ReserveSpace { wanted: WantedSpace::Versions { range, .. }, .. } => {
            ensure(range.in_segment(), "range")
        }
        Body::ExtentsReply { extents, .. } => {
            let is_rising = extents.is_sorted_by(|earlier, later| earlier < later);
            ensure(is_rising && extents.last().is_none_or(|last| *last <= DISCARD_EXTENT), "extents")
        }
        Body::DigestReply { blocks, .. } => {
            let rising = blocks.windows(2).all(|w| w[0].block < w[1].block);
            let inside = blocks.last().is_none_or(|b| b.block.0 < STORED_BLOCKS);
            ensure(rising && inside && blocks.len() <= EXTENT_BLOCKS as usize, "blocks")
        }
        _ => Ok(()),
    }
}

/// Rebuilds log records from their decoded headers and the frame's payload. Their LSNs must be consecutive, and their
/// epochs must not fall.
fn records_of(heads: Vec<RecordHead>, data: &mut PayloadReader) -> Result<Vec<Record>, WireError> {
    ensure(heads.len() <= MAX_RECORDS, "records")?;
    let mut records: Vec<Record> = Vec::with_capacity(heads.len());

    for head in heads {
        let position = head.position;
        ensure(position.lsn.0 > 0 && position.lsn.0 < u64::MAX, "position")?;
        if let Some(before) = records.last().map(|r| r.position) {
            ensure(before.lsn.next() == position.lsn && before.epoch <= position.epoch, "position")?;
        }

        let body = match head.kind {
            KindHead::Start => RecordBody::Start,
            KindHead::Zero(range) => {
                validate_range(range)?;
                RecordBody::Zero(range)
            }
            KindHead::Write { range, checksums } => {
                validate_range(range)?;
                ensure(range.bytes() <= MAX_RECORD_BYTES, "range")?;
                ensure(checksums.len() == range.count as usize, "checksums")?;
                RecordBody::Write(WriteData { range, data: data.take(range.bytes())?, checksums })
            }
            KindHead::Fence { gateway, session } => RecordBody::Fence { gateway, session },
        };

        records.push(Record { position, body, request: head.request });
    }

    Ok(records)
}

fn validate_range(range: BlockRange) -> Result<(), WireError> {
    ensure(range.count > 0 && range.in_segment(), "range")
}

fn block_of(head: BlockHead, data: &mut PayloadReader) -> Result<ImageBlock, WireError> {
    ensure(head.block.0 < STORED_BLOCKS, "block")?;
    let content = if head.data { Some(data.take(BLOCK_BYTES)?) } else { None };
    Ok(ImageBlock { block: head.block, lsn: head.lsn, checksum: head.checksum, data: content })
}

fn op_of(head: OpHead, data: &mut PayloadReader) -> Result<SegmentOp, WireError> {
    let op = match head {
        OpHead::Read { offset, len } => SegmentOp::Read { offset, len },
        OpHead::Write { offset, len } => {
            SegmentOp::Write { offset, data: alloc::vec![data.take(len as usize)?] }
        }
        OpHead::Zero { offset, len } => SegmentOp::Zero { offset, len },
        OpHead::CompareAndWrite { offset, len } => {
            let compare = data.take(len as usize)?;
            let data = data.take(len as usize)?;
            SegmentOp::CompareAndWrite { offset, compare, data }
        }
        OpHead::Status { offset, len } => SegmentOp::Status { offset, len },
        OpHead::Unwrite { offset, len } => SegmentOp::Unwrite { offset, len },
        OpHead::Rewrite { offset, len } => SegmentOp::Rewrite { offset, len },
    };
    ensure(op_is_valid(&op), "request")?;
    Ok(op)
}

/// Returns true if the request covers whole sectors within a segment and respects the size limits.
pub(crate) fn op_is_valid(op: &SegmentOp) -> bool {
    let (offset, len) = op.span();
    let sectors = |x: u64| x.is_multiple_of(SECTOR_BYTES as u64);
    let inside = offset <= SEGMENT_BYTES && len <= SEGMENT_BYTES - offset;
    let fits = || match op {
        SegmentOp::Read { len, .. } => *len as usize <= MAX_REQUEST_BYTES,
        // A write must fit into a single record.
        SegmentOp::Write { .. } | SegmentOp::Rewrite { .. } => {
            BlockRange::covering(offset, len).bytes() <= MAX_RECORD_BYTES
        }
        SegmentOp::CompareAndWrite { compare, data, .. } => {
            let block = BLOCK_BYTES as u64;
            compare.len() == data.len() && len <= block && offset % block + len <= block
        }
        SegmentOp::Unwrite { .. } => (offset | len).is_multiple_of(BLOCK_BYTES as u64),
        SegmentOp::Zero { .. } | SegmentOp::Status { .. } => true,
    };
    len > 0 && sectors(offset) && sectors(len) && inside && fits()
}

fn result_of(head: ResultHead, data: &mut PayloadReader) -> Result<SegmentResult, WireError> {
    let failed = SegmentResult::Failed;
    Ok(match head {
        ResultHead::Done => SegmentResult::Ok(BlockReply::Done),
        ResultHead::Data(len) => {
            ensure(len as usize <= MAX_REQUEST_BYTES, "reply")?;
            SegmentResult::Ok(BlockReply::Data(alloc::vec![data.take(len as usize)?]))
        }
        ResultHead::Status(runs) => {
            let total = runs.iter().try_fold(0u64, |sum, (len, _)| sum.checked_add(*len));
            ensure(total.is_some_and(|t| t <= SEGMENT_BYTES), "reply")?;
            let run = |(len, allocated)| StatusRange { len, allocated };
            SegmentResult::Ok(BlockReply::Status(runs.into_iter().map(run).collect()))
        }
        ResultHead::Miscompare(at) => failed(BlockError::Miscompare { at }),
        ResultHead::OutOfRange => failed(BlockError::OutOfRange),
        ResultHead::NoSpace => failed(BlockError::NoSpace),
        ResultHead::Unreadable => failed(BlockError::Unreadable),
        ResultHead::Gone => failed(BlockError::Gone),
        ResultHead::FencedInitiator => failed(BlockError::Fenced),
        ResultHead::Invalid => failed(BlockError::Invalid),
        ResultHead::NotOwner => SegmentResult::NotOwner,
        ResultHead::Busy => SegmentResult::Busy,
        ResultHead::Fenced => SegmentResult::Fenced,
        ResultHead::Superseded(by) => SegmentResult::Superseded { by },
        ResultHead::InUse => failed(BlockError::InUse),
    })
}

#[cfg(test)]
mod tests;
