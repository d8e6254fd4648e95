//! Space management for the journal ring: where the next batch goes and which batches are still needed. This
//! module performs no I/O.
//!
//! The *tail* is the oldest batch that is still needed. The *hint* is the batch at which the older superblock
//! starts replay, at or before the tail. Only batches before the hint may be overwritten.

use crate::format::journal::BatchHeader;
use crate::layout::BLOCK;
use alloc::collections::VecDeque;
use core::ops::Range;

/// The sequence number and disk offset of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BatchPosition {
    /// Sequence number, incremented by one for each batch.
    pub sequence: u64,
    /// Byte offset from the start of the disk.
    pub offset: u64,
}

#[derive(Clone, Copy, Debug)]
struct Span {
    place: BatchPosition,
    header_blocks: u32,
    /// Bytes of all earlier batches, counted since the ring was created or opened.
    bytes_before: u64,
    /// Bytes that all earlier batches stored outside the ring, counted since the ring was created or opened.
    direct_bytes_before: u64,
}

/// The allocation state of the journal ring.
#[derive(Debug)]
pub(crate) struct Ring {
    area: Range<u64>,
    spans: VecDeque<Span>,
    tail: u64,
    next: BatchPosition,
    total: u64,
    direct_bytes: u64,
}

impl Ring {
    /// Creates an empty ring whose next batch is `next`.
    pub(crate) fn new(area: Range<u64>, next: BatchPosition) -> Self {
        debug_assert!(area.contains(&next.offset));
        Self { area, spans: VecDeque::new(), tail: next.sequence, next, total: 0, direct_bytes: 0 }
    }

    /// Returns the size of the ring in bytes.
    pub(crate) fn capacity(&self) -> u64 {
        self.area.end - self.area.start
    }
    /// Returns the next sequence number and the offset at which the last batch ended.
    pub(crate) fn next(&self) -> BatchPosition {
        self.next
    }
    /// Returns the oldest batch that is still needed.
    pub(crate) fn tail(&self) -> BatchPosition {
        self.span(self.tail).map_or(self.next, |s| s.place)
    }
    /// Returns the bytes written since the ring was created or opened, including the data that
    /// batches stored outside the ring.
    pub(crate) fn total(&self) -> u64 {
        self.total + self.direct_bytes
    }

    fn span(&self, sequence: u64) -> Option<&Span> {
        let first = self.spans.front()?.place.sequence;
        self.spans.get(sequence.checked_sub(first)? as usize)
    }
    /// Returns the bytes of all batches before `sequence`, in the ring and outside it.
    fn totals_before(&self, sequence: u64) -> (u64, u64) {
        self.span(sequence)
            .map_or((self.total, self.direct_bytes), |s| (s.bytes_before, s.direct_bytes_before))
    }

    /// Returns the disk offset and the length of a batch's header blocks.
    pub(crate) fn header(&self, sequence: u64) -> Option<(u64, usize)> {
        self.span(sequence).map(|s| (s.place.offset, (u64::from(s.header_blocks) * BLOCK) as usize))
    }

    /// Returns the bytes of the batches from the tail to before `sequence`, without and with the data that they stored
    /// outside the ring.
    pub(crate) fn bytes_before(&self, sequence: u64) -> (u64, u64) {
        let start = self.totals_before(self.tail);
        let end = self.totals_before(sequence.max(self.tail));
        (end.0 - start.0, end.0 - start.0 + end.1 - start.1)
    }
    /// Returns the number of ring bytes in use, from the tail onwards.
    pub(crate) fn used(&self) -> u64 {
        self.bytes_before(self.next.sequence).0
    }
    /// Returns [`Ring::used`] plus the bytes of data that the same batches stored outside the ring.
    pub(crate) fn used_with_direct(&self) -> u64 {
        self.bytes_before(self.next.sequence).1
    }
    /// Returns the size in bytes of the batches before the tail. They are no longer needed, but become free
    /// only when both superblocks have been updated.
    pub(crate) fn reclaimable(&self) -> u64 {
        self.spans.front().map_or(0, |first| self.totals_before(self.tail).0 - first.bytes_before)
    }
    /// Returns the bytes that no batch occupies. They include the gap before the end that a batch has skipped or will
    /// skip.
    pub(crate) fn free(&self) -> u64 {
        let occupied = self.spans.front().map_or(0, |first| self.total - first.bytes_before);
        self.capacity().saturating_sub(occupied + BLOCK)
    }

    /// Returns the contiguous free space after the last batch and at the start of the ring.
    fn free_spans(&self) -> (u64, u64) {
        let head = self.next.offset;
        match self.spans.front() {
            None => (self.area.end - head, head - self.area.start),
            // Keep one block free, so that a full ring is not mistaken for an empty one.
            Some(first) if first.place.offset < head => {
                (self.area.end - head, (first.place.offset - self.area.start).saturating_sub(BLOCK))
            }
            Some(first) => ((first.place.offset - head).saturating_sub(BLOCK), 0),
        }
    }

    /// Returns the size of the largest batch that currently fits.
    pub(crate) fn contiguous_free(&self) -> u64 {
        let (here, start) = self.free_spans();
        here.max(start)
    }

    /// Returns the position for a batch of `len` bytes, or `None` if it does not fit.
    pub(crate) fn place(&self, len: u64) -> Option<BatchPosition> {
        let (here, start) = self.free_spans();
        if len <= here {
            Some(self.next)
        } else if len <= start {
            Some(BatchPosition { sequence: self.next.sequence, offset: self.area.start })
        } else {
            None
        }
    }

    /// Allocates the space that [`Ring::place`] returned. Recovery also uses this to register the batches
    /// found on the disk.
    pub(crate) fn take(&mut self, header: &BatchHeader) {
        let place = header.position();
        let len = header.bytes();
        let header_blocks = header.header_blocks;
        assert_eq!(place.sequence, self.next.sequence, "batches follow each other");
        self.spans.push_back(Span {
            place,
            header_blocks,
            bytes_before: self.total,
            direct_bytes_before: self.direct_bytes,
        });
        self.total += len;
        let end = place.offset + len;
        let offset = if end == self.area.end { self.area.start } else { end };
        self.next = BatchPosition { sequence: place.sequence + 1, offset };
    }

    /// Records that the last batch has `records` records, and stored `elsewhere` bytes of data outside the ring.
    ///
    /// Each record counts as at least one block. Dozens of discards fit into a block, and the retained log would
    /// otherwise hold millions of them in memory.
    pub(crate) fn weigh_last(&mut self, elsewhere: u64, records: usize) {
        let len = self.spans.back().map_or(0, |last| self.total - last.bytes_before);
        self.direct_bytes += elsewhere.max((records as u64 * BLOCK).saturating_sub(len));
    }

    /// Returns the oldest batch that, together with all later batches, amounts to at most `bytes`. This also counts
    /// the data that the batches stored outside the ring.
    pub(crate) fn within_with_direct(&self, bytes: u64) -> u64 {
        let at =
            self.spans.partition_point(|s| self.total() - s.bytes_before - s.direct_bytes_before > bytes);
        self.spans.get(at).map_or(self.next.sequence, |s| s.place.sequence)
    }

    /// Marks the batches before `sequence` as no longer needed. The last batch is always retained, because
    /// replay needs a starting point.
    pub(crate) fn advance_tail(&mut self, sequence: u64) {
        let last = self.spans.back().map_or(self.next.sequence, |s| s.place.sequence);
        self.tail = self.tail.max(sequence.min(last));
    }

    /// Frees the batches before `hint`, once both superblocks start replay at `hint` or later.
    pub(crate) fn advance_hint(&mut self, hint: BatchPosition) {
        debug_assert!(hint.sequence <= self.tail);
        while self.spans.front().is_some_and(|s| s.place.sequence < hint.sequence) {
            self.spans.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::journal::NewBatch;

    fn ring() -> Ring {
        Ring::new(0x10000..0x20000, BatchPosition { sequence: 1, offset: 0x10000 })
    }
    fn put(ring: &mut Ring, len: u64) -> Option<u64> {
        let place = ring.place(len)?;
        let batch = NewBatch { data_blocks: (len / BLOCK - 1) as u32, ..NewBatch::default() };
        ring.take(&batch.encode(place, [].iter()).0.header);
        Some(place.offset)
    }

    #[test]
    fn batches_follow_each_other_until_the_ring_is_full() {
        let mut r = ring();
        for i in 0..15 {
            assert_eq!(put(&mut r, 0x1000), Some(0x10000 + i * 0x1000));
        }
        assert_eq!(put(&mut r, 0x1000), Some(0x1f000));
        assert_eq!(put(&mut r, 0x1000), None);
        assert_eq!((r.used(), r.contiguous_free()), (0x10000, 0));
    }

    #[test]
    fn direct_data_is_counted_but_takes_no_ring_space() {
        let mut r = ring();
        for _ in 0..4 {
            put(&mut r, 0x1000);
            r.weigh_last(0x20000, 1);
        }
        assert_eq!((r.used(), r.used_with_direct(), r.total()), (0x4000, 0x84000, 0x84000));
        assert_eq!([0x84000, 0x83fff, 0x42000, 0x21000, 0].map(|b| r.within_with_direct(b)), [1, 2, 3, 4, 5]);
        r.advance_tail(3);
        assert_eq!((r.used(), r.used_with_direct()), (0x2000, 0x42000));
    }

    #[test]
    fn a_batch_that_does_not_fit_before_the_end_goes_to_the_start() {
        let mut r = ring();
        put(&mut r, 0x6000);
        put(&mut r, 0x6000);
        r.advance_tail(2);
        assert_eq!(put(&mut r, 0x5000), None, "the superblock still points there");
        assert_eq!(r.reclaimable(), 0x6000);
        r.advance_hint(r.tail());
        assert_eq!((r.tail(), r.reclaimable()), (BatchPosition { sequence: 2, offset: 0x16000 }, 0));
        assert_eq!(put(&mut r, 0x5000), Some(0x10000));
        assert_eq!((r.used(), r.free()), (0x6000 + 0x5000, 0x4000), "only the skipped gap is free");
        assert_eq!(put(&mut r, 0x1000), None, "a block stays free");
    }

    #[test]
    fn the_last_batch_is_always_kept() {
        let mut r = ring();
        put(&mut r, 0x1000);
        put(&mut r, 0x2000);
        r.advance_tail(u64::MAX);
        assert_eq!(r.tail().sequence, 2);
        r.advance_hint(r.tail());
        assert_eq!(r.used(), 0x2000);
    }
}
