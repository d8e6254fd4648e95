//! Splits a volume request into segment requests, and joins their results.
//!
//! A part never crosses a segment boundary and never carries more data than one record. The parts are
//! independent, because SBC-4 promises no atomicity across blocks. The request succeeds if all parts succeed
//! (replication.md H18).

use alloc::vec::Vec;
use bytes::Bytes;
use holdfast_replication::SegmentOp;
use holdfast_types::{
    BLOCK_BYTES, BlockError, BlockReply, BlockRequest, BlockResult, MAX_RECORD_BYTES, SECTOR_BYTES,
    SEGMENT_BYTES, StatusRange,
};

/// Maximum length of a part that discards blocks of a volume with snapshots. The disks copy these blocks for the
/// snapshots, and admit such work a part at a time (docs/design/store.md#the-ledger).
const DISCARD_PART_BYTES: u64 = 8 << 20;

/// Maximum length of a part that writes. A disk's journal takes a part as a whole, so the writes of other volumes wait for it
/// (docs/design/store.md#sharing-a-disk).
pub const WRITE_PART_BYTES: u64 = 128 << 10;

/// The part of a request that addresses a single segment.
#[derive(Debug, PartialEq, Eq)]
pub struct Piece {
    /// The segment's index in the volume.
    pub segment: u32,
    /// The operation, with offsets relative to the start of the segment.
    pub op: SegmentOp,
}

/// Validates `request` against the volume size and splits it. A flush has no pieces.
///
/// Each piece lies within one segment. A discard is cut into smaller pieces if the volume has had snapshots, because its
/// old blocks may have to be copied for them.
pub fn split(request: BlockRequest, volume_size: u64, had_snapshots: bool) -> Result<Vec<Piece>, BlockError> {
    let (offset, len) = extent_of(&request);
    let sector = SECTOR_BYTES as u64;
    if !offset.is_multiple_of(sector) || !len.is_multiple_of(sector) {
        return Err(BlockError::Invalid);
    }
    if offset > volume_size || len > volume_size - offset {
        return Err(BlockError::OutOfRange);
    }

    Ok(match request {
        BlockRequest::Read { offset, len } => spans(offset, u64::from(len), MAX_RECORD_BYTES as u64)
            .map(|(segment, offset, len)| Piece { segment, op: SegmentOp::Read { offset, len: len as u32 } })
            .collect(),
        BlockRequest::Write { offset, data } => {
            let mut data = Cursor { pieces: data, piece: 0, at: 0 };
            spans(offset, len, MAX_RECORD_BYTES as u64)
                .flat_map(write_parts)
                .map(|(segment, offset, len)| {
                    let data = data.take(len as usize);
                    Piece { segment, op: SegmentOp::Write { offset, data } }
                })
                .collect()
        }
        BlockRequest::Zero { offset, len, .. } => {
            spans(offset, len, if had_snapshots { DISCARD_PART_BYTES } else { SEGMENT_BYTES })
                .map(|(segment, offset, len)| Piece { segment, op: SegmentOp::Zero { offset, len } })
                .collect()
        }
        BlockRequest::Status { offset, len } => spans(offset, len, SEGMENT_BYTES)
            .map(|(segment, offset, len)| Piece { segment, op: SegmentOp::Status { offset, len } })
            .collect(),
        BlockRequest::CompareAndWrite { offset, compare, data } => {
            let inside = offset % BLOCK_BYTES as u64 + len <= BLOCK_BYTES as u64;
            if compare.len() != data.len() || len == 0 || !inside {
                return Err(BlockError::Invalid);
            }
            let segment = (offset / SEGMENT_BYTES) as u32;
            let offset = offset % SEGMENT_BYTES;
            alloc::vec![Piece { segment, op: SegmentOp::CompareAndWrite { offset, compare, data } }]
        }
        BlockRequest::Flush => Vec::new(),
    })
}

fn extent_of(request: &BlockRequest) -> (u64, u64) {
    match request {
        BlockRequest::Read { offset, len } => (*offset, u64::from(*len)),
        BlockRequest::Write { offset, data } => (*offset, data.iter().map(|d| d.len() as u64).sum()),
        BlockRequest::Zero { offset, len, .. } | BlockRequest::Status { offset, len } => (*offset, *len),
        BlockRequest::CompareAndWrite { offset, data, .. } => (*offset, data.len() as u64),
        BlockRequest::Flush => (0, 0),
    }
}

/// Splits a range at segment boundaries and at multiples of `most` bytes. Yields
/// `(segment, offset in segment, length)`.
fn spans(offset: u64, len: u64, most: u64) -> impl Iterator<Item = (u32, u64, u64)> {
    let mut at = offset;
    let end = offset + len;
    core::iter::from_fn(move || {
        (at < end).then(|| {
            let next = (at / most + 1) * most;
            let segment_end = (at / SEGMENT_BYTES + 1) * SEGMENT_BYTES;
            let stop = next.min(segment_end).min(end);
            let span = ((at / SEGMENT_BYTES) as u32, at % SEGMENT_BYTES, stop - at);
            at = stop;
            span
        })
    })
}

/// Cuts a span of [`spans`] into parts of at most [`WRITE_PART_BYTES`], plus the rest of its first block. No block is
/// divided, because both parts would have to read it.
fn write_parts((segment, offset, len): (u32, u64, u64)) -> impl Iterator<Item = (u32, u64, u64)> {
    let end = offset + len;
    let mut at = offset;
    core::iter::from_fn(move || {
        let start = at;
        at = (start + WRITE_PART_BYTES).next_multiple_of(BLOCK_BYTES as u64).min(end);
        (start < end).then_some((segment, start, at - start))
    })
}

/// A cursor that takes slices from a list of buffers without copying.
struct Cursor {
    pieces: Vec<Bytes>,
    piece: usize,
    at: usize,
}

impl Cursor {
    fn take(&mut self, mut len: usize) -> Vec<Bytes> {
        let mut taken = Vec::new();
        while len > 0 {
            let piece = &self.pieces[self.piece];
            let n = len.min(piece.len() - self.at);
            taken.push(piece.slice(self.at..self.at + n));
            self.at += n;
            len -= n;
            if self.at == piece.len() {
                self.piece += 1;
                self.at = 0;
            }
        }
        taken
    }
}

/// Joins the results of a request's parts. Returns the first failure in offset order, or else the combined
/// data.
pub fn join(results: impl IntoIterator<Item = BlockResult>) -> BlockResult {
    let mut data = Vec::new();
    let mut status: Vec<StatusRange> = Vec::new();
    for result in results {
        match result? {
            BlockReply::Done => {}
            BlockReply::Data(mut pieces) => data.append(&mut pieces),
            BlockReply::Status(ranges) => {
                for range in ranges {
                    match status.last_mut() {
                        Some(last) if last.allocated == range.allocated => last.len += range.len,
                        _ => status.push(range),
                    }
                }
            }
        }
    }

    Ok(if !data.is_empty() {
        BlockReply::Data(data)
    } else if !status.is_empty() {
        BlockReply::Status(status)
    } else {
        BlockReply::Done
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;

    fn split(request: BlockRequest, volume_size: u64) -> Result<Vec<Piece>, BlockError> {
        super::split(request, volume_size, false)
    }

    #[test]
    fn a_discard_is_cut_small_only_if_snapshots_may_need_its_blocks() {
        let discard = || BlockRequest::Zero { offset: 0, len: SEGMENT_BYTES, is_discard: true };
        let parts =
            |had_snapshots| super::split(discard(), SEGMENT_BYTES, had_snapshots).unwrap().len() as u64;
        assert_eq!((parts(false), parts(true)), (1, SEGMENT_BYTES / DISCARD_PART_BYTES));
    }

    #[test]
    fn a_write_over_two_segments_becomes_two_without_copying() {
        let data = vec![Bytes::from(vec![1u8; 4096]), Bytes::from(vec![2u8; 8192])];
        let pieces =
            split(BlockRequest::Write { offset: SEGMENT_BYTES - 8192, data }, 2 * SEGMENT_BYTES).unwrap();
        assert_eq!(pieces.len(), 2);
        let SegmentOp::Write { offset, data } = &pieces[0].op else { panic!("not a write") };
        assert_eq!((pieces[0].segment, *offset), (0, SEGMENT_BYTES - 8192));
        assert_eq!(data.iter().map(|d| (d[0], d.len())).collect::<Vec<_>>(), [(1, 4096), (2, 4096)]);
        let SegmentOp::Write { offset, data } = &pieces[1].op else { panic!("not a write") };
        assert_eq!((pieces[1].segment, *offset), (1, 0));
        assert_eq!(data.iter().map(|d| (d[0], d.len())).collect::<Vec<_>>(), [(2, 4096)]);
    }

    #[test]
    fn a_long_write_is_cut_into_parts_that_divide_no_block() {
        let data = vec![Bytes::from(vec![1u8; 3 * WRITE_PART_BYTES as usize])];
        let pieces = split(BlockRequest::Write { offset: 512, data }, SEGMENT_BYTES).unwrap();
        let span = |piece: &Piece| match &piece.op {
            SegmentOp::Write { offset, data } => (*offset, data.iter().map(|part| part.len() as u64).sum()),
            _ => panic!("not a write"),
        };
        let part = WRITE_PART_BYTES;
        let expected = [(512, part + 3584), (part + 4096, part), (2 * part + 4096, part - 3584)];
        assert_eq!(Vec::from_iter(pieces.iter().map(span)), expected);
    }

    #[test]
    fn a_long_read_is_cut_to_records() {
        let pieces = split(BlockRequest::Read { offset: 512, len: 3 << 20 }, SEGMENT_BYTES).unwrap();
        let lens: Vec<u32> = pieces
            .iter()
            .map(|p| match p.op {
                SegmentOp::Read { len, .. } => len,
                _ => panic!("not a read"),
            })
            .collect();
        assert_eq!(lens, [(1 << 20) - 512, 1 << 20, 1 << 20, 512]);
    }

    #[test]
    fn out_of_range_and_unaligned_requests_are_refused() {
        let size = 1 << 20;
        assert_eq!(split(BlockRequest::Read { offset: size, len: 512 }, size), Err(BlockError::OutOfRange));
        assert_eq!(
            split(BlockRequest::Zero { offset: 0, len: size + 512, is_discard: false }, size),
            Err(BlockError::OutOfRange)
        );
        assert_eq!(
            split(BlockRequest::Read { offset: u64::MAX - 511, len: 512 }, size),
            Err(BlockError::OutOfRange)
        );
        assert_eq!(split(BlockRequest::Read { offset: 1, len: 512 }, size), Err(BlockError::Invalid));
    }

    #[test]
    fn compare_and_write_stays_inside_one_block() {
        let sectors = |n: usize| Bytes::from(vec![0u8; n * SECTOR_BYTES]);
        let cw = |offset, n| BlockRequest::CompareAndWrite { offset, compare: sectors(n), data: sectors(n) };
        assert!(split(cw(512, 7), 1 << 20).is_ok());
        assert_eq!(split(cw(512, 8), 1 << 20), Err(BlockError::Invalid));
    }

    #[test]
    fn the_first_failure_in_order_is_the_answer() {
        let results = vec![Ok(BlockReply::Done), Err(BlockError::NoSpace), Err(BlockError::Gone)];
        assert_eq!(join(results), Err(BlockError::NoSpace));
    }

    #[test]
    fn runs_of_status_are_merged_over_parts() {
        let run = |len, allocated| StatusRange { len, allocated };
        let parts = vec![
            Ok(BlockReply::Status(vec![run(1, true), run(2, false)])),
            Ok(BlockReply::Status(vec![run(3, false)])),
        ];
        assert_eq!(join(parts), Ok(BlockReply::Status(vec![run(1, true), run(5, false)])));
    }
}
