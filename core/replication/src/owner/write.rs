//! Converts write requests to records.
//!
//! A record changes whole blocks. A write that covers its first or last block only partly is therefore merged
//! with that block's committed content. The block's checksum is verified first (replication.md H17).
//!
//! A rewrite is a merge with nothing. No other write enters the log between its read and its records, so it
//! cannot undo a client's write or discard (docs/design/snapshots.md#flattening).
//!
//! A request may produce several records. Only the last carries the `RequestTag` that marks the request as
//! done. If a log truncation removes that record, a retry executes the whole request again. This is safe
//! because the earlier records hold only data that the retry also writes.

use super::read::Purpose;
use super::requests::QueuedRequest;
use super::{Owner, OwnerOutput};
use crate::message::{SegmentOp, SegmentResult};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use bytes::{Bytes, BytesMut};
use holdfast_checksum::block_checksums;
use holdfast_types::{
    BLOCK_BYTES, BlockError, BlockIndex, BlockRange, BlockReply, DISCARD_EXTENT, RecordBody, RequestTag,
    Time, WriteData,
};

/// The blocks that the first queued write covers only partially. A rewrite has one entry with all its blocks.
#[derive(Debug)]
pub(crate) struct Merge {
    /// ID of this merge, used to ignore blocks that were read for an earlier merge.
    number: u64,
    blocks: BTreeMap<BlockIndex, Option<Bytes>>,
}

/// Returns the blocks that a byte range covers only partially.
pub(super) fn partial_blocks(offset: u64, len: u64) -> Vec<BlockIndex> {
    let block = BLOCK_BYTES as u64;
    let end = offset + len;
    let range = BlockRange::covering(offset, len);
    let mut blocks = Vec::new();
    if !offset.is_multiple_of(block) {
        blocks.push(range.start);
    }
    let last = BlockIndex(range.end().0 - 1);
    if !end.is_multiple_of(block) && blocks.last() != Some(&last) {
        blocks.push(last);
    }
    blocks
}

/// Returns the blocks that a byte range covers completely, if there are any.
fn whole_blocks(offset: u64, len: u64) -> Option<BlockRange> {
    let first = offset.div_ceil(BLOCK_BYTES as u64);
    let end = (offset + len) / BLOCK_BYTES as u64;
    (first < end).then(|| BlockRange::new(BlockIndex(first as u32), (end - first) as u32))
}

impl Owner {
    /// Appends the records of the first queued request. Returns false if the request must wait.
    ///
    /// Records hold whole blocks. A request that depends on existing content therefore starts a merge, which reads that
    /// content first and appends the records later.
    pub(super) fn append_front(&mut self, now: Time, out: &mut Vec<OwnerOutput>) -> bool {
        let Some(front) = self.requests.front() else { return false };
        let (offset, len) = front.request.op.span();
        let range = BlockRange::covering(offset, len);
        let compare = matches!(front.request.op, SegmentOp::CompareAndWrite { .. });

        let is_aligned = offset.is_multiple_of(BLOCK_BYTES as u64) && len.is_multiple_of(BLOCK_BYTES as u64);
        if is_aligned && matches!(front.request.op, SegmentOp::Write { .. }) {
            return self.append_unmerged(now);
        }

        // Collect the blocks to read. A discard in a clone also needs the blocks that hold its discard bits.
        let mut blocks = if compare { range.blocks().collect() } else { partial_blocks(offset, len) };
        let is_discard_in_clone = self.has_origin && front.request.op.is_discard();
        let bit_blocks =
            whole_blocks(offset, len).filter(|_| is_discard_in_clone).map(BlockRange::discard_bits);
        if let Some(bit_blocks) = bit_blocks {
            blocks.extend(bit_blocks.blocks());
        }

        // A rewrite reads its whole range at once. Other requests read single blocks.
        let reads: Vec<BlockRange> = if front.request.op.is_rewrite() {
            alloc::vec![range]
        } else {
            blocks.into_iter().map(|block| BlockRange::new(block, 1)).collect()
        };
        if reads.is_empty() {
            return self.append_unmerged(now);
        }

        // Merges and compares use committed state, so wait until overlapping writes are committed.
        let has_uncommitted_write = |range: BlockRange| self.log.touches(self.commit, range);
        if has_uncommitted_write(range) || bit_blocks.is_some_and(has_uncommitted_write) {
            return false;
        }

        let merge = self.number();
        self.requests.merge =
            Some(Merge { number: merge, blocks: reads.iter().map(|read| (read.start, None)).collect() });
        for read in reads {
            self.read_blocks(now, read, Purpose::Merge { merge, block: read.start }, out);
        }
        false
    }

    /// Appends the first queued request, which needs no old content. Returns false if there is none.
    fn append_unmerged(&mut self, now: Time) -> bool {
        let Some(waiting) = self.requests.pop() else { return false };
        self.append_request(now, waiting, &BTreeMap::new());
        true
    }

    /// Handles a block that was read for the first queued write. `data` is `None` if no copy of the block is
    /// intact.
    ///
    /// `number` identifies the merge, which collects the existing blocks that the write depends on. Once all have arrived,
    /// the write is appended or answered.
    pub(super) fn merge_read(
        &mut self,
        now: Time,
        (number, block): (u64, BlockIndex),
        data: Option<Bytes>,
        out: &mut Vec<OwnerOutput>,
    ) {
        let Some(merge) = self.requests.merge.as_mut().filter(|m| m.number == number) else { return };
        let Some(data) = data else {
            self.requests.merge = None;
            if let Some(waiting) = self.requests.pop() {
                let failed = SegmentResult::Failed(BlockError::Unreadable);
                self.requests.note_failed(waiting.request.id, BlockError::Unreadable);
                self.reply(waiting.to, waiting.request.id, failed, out);
            }
            return self.advance(now, out);
        };

        if let Some(place) = merge.blocks.get_mut(&block) {
            *place = Some(data);
        }
        if merge.blocks.values().any(Option::is_none) {
            return;
        }

        let Some(merge) = self.requests.merge.take() else { return };
        let blocks: BTreeMap<BlockIndex, Bytes> =
            merge.blocks.into_iter().filter_map(|(block, data)| Some((block, data?))).collect();
        let fenced = |w: &QueuedRequest| {
            let session = Some(w.request.session);
            self.dedup.fenced(w.request.id.gateway, session).is_some() || self.is_superseded(&w.request)
        };
        if self.requests.front().is_some_and(fenced) {
            // A fence entered the log while the blocks were being read, so the request must not be applied.
            return self.advance(now, out);
        }

        let Some(waiting) = self.requests.pop() else { return };
        if let Some(at) = first_mismatch(&waiting.request.op, &blocks) {
            self.requests.note_failed(waiting.request.id, BlockError::Miscompare { at });
            // Report the miscompare only after confirming ownership, as for a read. If a newer owner exists,
            // it may have written matching data.
            self.prove_miscompare(now, waiting.to, waiting.request.id, at, out);
        } else if waiting.request.op.is_rewrite() && blocks.values().all(|data| is_zero(data)) {
            // This reply is safe even from a deposed owner: a committed block of zeros never needs the origin again.
            self.reply(waiting.to, waiting.request.id, SegmentResult::Ok(BlockReply::Done), out);
        } else {
            self.append_request(now, waiting, &blocks);
        }

        self.advance(now, out);
    }

    /// Appends the records of a request, given the current content of its partial blocks.
    fn append_request(&mut self, now: Time, waiting: QueuedRequest, blocks: &BTreeMap<BlockIndex, Bytes>) {
        let request = &waiting.request;
        let tag = RequestTag {
            gateway: request.id.gateway,
            session: request.session,
            seq: request.id.seq,
            low: request.low,
        };
        self.counters.times.queue = self.counters.times.queue + now.since(waiting.since);

        let bodies = match &request.op {
            SegmentOp::Write { offset, data } => alloc::vec![write_body(*offset, data, blocks)],
            SegmentOp::CompareAndWrite { offset, data, .. } => {
                alloc::vec![write_body(*offset, core::slice::from_ref(data), blocks)]
            }
            SegmentOp::Zero { offset, len } => zero_bodies(*offset, *len, blocks, self.has_origin),
            SegmentOp::Unwrite { offset, len } => {
                let range = BlockRange::covering(*offset, *len);
                // In a clone, also clear the discard bits, so that the origin shows through again.
                let is_discarded = false;
                let bits =
                    self.has_origin.then(|| super::discards::set_bits(range, is_discarded, blocks)).flatten();
                bits.into_iter().chain([RecordBody::Zero(range)]).collect()
            }
            SegmentOp::Rewrite { .. } => {
                blocks.iter().flat_map(|(first, data)| rewrite_bodies(*first, data)).collect()
            }
            SegmentOp::Read { .. } | SegmentOp::Status { .. } => Vec::new(),
        };

        // Only the last record carries the request's tag, so the request counts as done only with all of its records.
        let count = bodies.len();
        for (index, body) in bodies.into_iter().enumerate() {
            let is_last = index + 1 == count;
            let lsn = self.append_record(now, body, is_last.then_some(tag));
            if is_last {
                self.requests.attach(lsn, waiting.to, request.id);
            }
        }
    }
}

/// Returns the offset of the first mismatching byte of a COMPARE AND WRITE, if any.
fn first_mismatch(op: &SegmentOp, blocks: &BTreeMap<BlockIndex, Bytes>) -> Option<u32> {
    let SegmentOp::CompareAndWrite { offset, compare, .. } = op else { return None };
    let range = BlockRange::covering(*offset, compare.len() as u64);
    let content = blocks.get(&range.start)?;
    let at = (*offset - range.start.byte_offset()) as usize;
    let found = content.get(at..at + compare.len())?;
    found.iter().zip(compare.iter()).position(|(a, b)| a != b).map(|at| at as u32)
}

/// Gathers, merges and checksums a write's data in a buffer of the exact size. This is the only time that the
/// data is copied. The copy is needed because `pieces` may pin much larger socket buffers.
fn write_body(offset: u64, pieces: &[Bytes], blocks: &BTreeMap<BlockIndex, Bytes>) -> RecordBody {
    let len: usize = pieces.iter().map(Bytes::len).sum();
    let range = BlockRange::covering(offset, len as u64);
    let mut buffer = BytesMut::with_capacity(range.bytes());
    let before = (offset - range.start.byte_offset()) as usize;
    if before > 0
        && let Some(block) = blocks.get(&range.start)
    {
        buffer.extend_from_slice(&block[..before]);
    }
    for piece in pieces {
        buffer.extend_from_slice(piece);
    }
    let last = BlockIndex(range.end().0 - 1);
    if buffer.len() < range.bytes()
        && let Some(block) = blocks.get(&last)
    {
        let missing = range.bytes() - buffer.len();
        buffer.extend_from_slice(&block[BLOCK_BYTES - missing..]);
    }
    assert_eq!(buffer.len(), range.bytes(), "every ragged block was read");
    write_data(range, buffer.freeze())
}

pub(super) fn write_data(range: BlockRange, data: Bytes) -> RecordBody {
    let checksums = block_checksums(&data, BLOCK_BYTES).into();
    RecordBody::Write(WriteData { range, data, checksums })
}

fn is_zero(data: &[u8]) -> bool {
    data.iter().all(|byte| *byte == 0)
}

/// Builds a record for each run of blocks that are not zeros. A discarded block thus stays discarded.
fn rewrite_bodies(first: BlockIndex, data: &[u8]) -> Vec<RecordBody> {
    let zeros: Vec<bool> = data.chunks(BLOCK_BYTES).map(is_zero).collect();
    let mut bodies = Vec::new();
    let mut done = 0;
    for run in zeros.chunk_by(|a, b| a == b) {
        if !run[0] {
            let range = BlockRange::new(first.plus(done as u32), run.len() as u32);
            bodies.push(write_data(
                range,
                Bytes::copy_from_slice(&data[done * BLOCK_BYTES..][..range.bytes()]),
            ));
        }
        done += run.len();
    }
    bodies
}

/// Builds the records for a zero request. Whole blocks become absent, and partial blocks are zeroed in the
/// covered part.
fn zero_bodies(
    offset: u64,
    len: u64,
    blocks: &BTreeMap<BlockIndex, Bytes>,
    has_origin: bool,
) -> Vec<RecordBody> {
    let end = offset + len;
    let mut bodies = Vec::new();
    for (block, content) in blocks.range(..DISCARD_EXTENT.first_block()) {
        let start = block.byte_offset();
        let from = offset.saturating_sub(start).min(BLOCK_BYTES as u64) as usize;
        let to = (end - start).min(BLOCK_BYTES as u64) as usize;
        let mut data = BytesMut::from(&content[..]);
        data[from..to].fill(0);
        let range = BlockRange::new(*block, 1);
        // Log a block that is now all zeros as `Zero` instead of as a write. An unallocated block then stays
        // unallocated, so a discard needs no space. In a clone, it would show the origin's data again.
        let body = match !has_origin && is_zero(&data) {
            true => RecordBody::Zero(range),
            false => write_data(range, data.freeze()),
        };
        bodies.push(body);
    }
    if let Some(whole) = whole_blocks(offset, len) {
        bodies.extend(has_origin.then(|| super::discards::set_bits(whole, true, blocks)).flatten());
        bodies.push(RecordBody::Zero(whole));
    }
    bodies
}

#[cfg(test)]
mod tests {
    use super::*;

    fn block(byte: u8) -> Bytes {
        Bytes::from(alloc::vec![byte; BLOCK_BYTES])
    }

    #[test]
    fn an_unaligned_write_keeps_the_bytes_that_it_does_not_cover() {
        let blocks = BTreeMap::from([(BlockIndex(0), block(7)), (BlockIndex(2), block(9))]);
        let data = [Bytes::from(alloc::vec![1; 8192 - 512 + 512])];
        let RecordBody::Write(w) = write_body(512, &data, &blocks) else { panic!("a write") };
        assert_eq!(w.range, BlockRange::new(BlockIndex(0), 3));
        assert!(w.data[..512].iter().all(|b| *b == 7));
        assert!(w.data[512..512 + 8192].iter().all(|b| *b == 1));
        assert!(w.data[512 + 8192..].iter().all(|b| *b == 9));
    }

    #[test]
    fn unaligned_zeroing_writes_the_edges_and_discards_the_middle() {
        let blocks = BTreeMap::from([(BlockIndex(0), block(7)), (BlockIndex(3), block(9))]);
        let bodies = zero_bodies(512, 3 * 4096, &blocks, false);
        let [RecordBody::Write(head), RecordBody::Write(tail), RecordBody::Zero(middle)] = &bodies[..] else {
            panic!("{bodies:?}")
        };
        assert!(head.data[..512].iter().all(|b| *b == 7) && head.data[512..].iter().all(|b| *b == 0));
        assert!(tail.data[..512].iter().all(|b| *b == 0) && tail.data[512..].iter().all(|b| *b == 9));
        assert_eq!(*middle, BlockRange::new(BlockIndex(1), 2));
    }

    #[test]
    fn a_zero_inside_one_block_is_one_write() {
        let blocks = BTreeMap::from([(BlockIndex(0), block(7))]);
        assert_eq!(partial_blocks(512, 512), [BlockIndex(0)]);
        assert_eq!(zero_bodies(512, 512, &blocks, false).len(), 1);
    }
}
