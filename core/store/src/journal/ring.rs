//! Space management for the journal ring: where the next batch goes and which batches are still needed. This
//! module performs no I/O.
//!
//! The *tail* is the oldest batch that is still needed. The *hint* is the batch at which the older superblock
//! starts replay, at or before the tail. Only batches before the hint may be overwritten.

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
    len: u64,
    /// Ring bytes consumed up to the end of this batch, counted since the ring was created or opened.
    end_total: u64,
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
    /// Returns the bytes written since the ring was created or opened, including padding and the data that
    /// batches stored outside the ring.
    pub(crate) fn total(&self) -> u64 {
        self.total + self.direct_bytes
    }

    fn span(&self, sequence: u64) -> Option<&Span> {
        let first = self.spans.front()?.place.sequence;
        self.spans.get(sequence.checked_sub(first)? as usize)
    }
    fn start_total(&self, sequence: u64) -> u64 {
        self.span(sequence).map_or(self.total, |s| s.end_total - s.len)
    }

    /// Returns the number of ring bytes in use, from the tail onwards.
    pub(crate) fn used(&self) -> u64 {
        self.total - self.start_total(self.tail)
    }
    /// Returns [`Ring::used`] plus the bytes of data that the same batches stored outside the ring.
    pub(crate) fn used_with_direct(&self) -> u64 {
        let before = self.span(self.tail).map_or(self.direct_bytes, |s| s.direct_bytes_before);
        self.used() + self.direct_bytes - before
    }
    /// Returns the size in bytes of the batches before the tail. They are no longer needed, but become free
    /// only when both superblocks have been updated.
    pub(crate) fn reclaimable(&self) -> u64 {
        match self.spans.front() {
            Some(first) => self.start_total(self.tail) - (first.end_total - first.len),
            None => 0,
        }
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

    /// Returns the bytes skipped at the end of the ring if a batch goes to `place` and its predecessor ended
    /// at `end`.
    fn padding(&self, end: BatchPosition, place: BatchPosition) -> u64 {
        if place.offset == end.offset { 0 } else { self.area.end - end.offset }
    }

    /// Allocates the space that [`Ring::place`] returned. Recovery also uses this to register the batches
    /// found on the disk.
    pub(crate) fn take(&mut self, place: BatchPosition, len: u64) {
        assert_eq!(place.sequence, self.next.sequence, "batches follow each other");
        let padding = self.padding(self.next, place);
        if let (true, Some(last)) = (padding > 0, self.spans.back_mut()) {
            last.len += padding;
            last.end_total += padding;
        }
        self.total += padding + len;
        self.spans.push_back(Span {
            place,
            len,
            end_total: self.total,
            direct_bytes_before: self.direct_bytes,
        });
        let end = place.offset + len;
        let offset = if end == self.area.end { self.area.start } else { end };
        self.next = BatchPosition { sequence: place.sequence + 1, offset };
    }

    /// Records that the last batch stored `elsewhere` bytes of data outside the ring.
    pub(crate) fn add_direct_bytes(&mut self, elsewhere: u64) {
        self.direct_bytes += elsewhere;
    }

    /// Undoes the last [`Ring::take`], before which the next batch was `next`.
    pub(crate) fn undo_take(&mut self, next: BatchPosition) {
        let Some(span) = self.spans.pop_back() else { return };
        let padding = self.padding(next, span.place);
        if let (true, Some(last)) = (padding > 0, self.spans.back_mut()) {
            last.len -= padding;
            last.end_total -= padding;
        }
        self.total -= padding + span.len;
        self.direct_bytes = span.direct_bytes_before;
        self.next = next;
    }

    /// Returns the oldest batch that, together with all later batches, occupies at most `bytes` of the ring.
    pub(crate) fn within(&self, bytes: u64) -> u64 {
        self.first(|s| self.total - (s.end_total - s.len) <= bytes)
    }

    /// Returns the oldest batch that, together with all later batches, amounts to at most `bytes`. Unlike
    /// [`Ring::within`], also counts the data that the batches stored outside the ring.
    pub(crate) fn within_with_direct(&self, bytes: u64) -> u64 {
        let from = |s: &Span| self.total - (s.end_total - s.len) + self.direct_bytes - s.direct_bytes_before;
        self.first(|s| from(s) <= bytes)
    }

    /// Returns the first batch that satisfies `holds`. The predicate must also be true for all later batches.
    fn first(&self, holds: impl Fn(&Span) -> bool) -> u64 {
        let at = self.spans.partition_point(|s| !holds(s));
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
    use std::format;

    fn ring() -> Ring {
        Ring::new(0x10000..0x20000, BatchPosition { sequence: 1, offset: 0x10000 })
    }
    fn put(ring: &mut Ring, len: u64) -> Option<u64> {
        let place = ring.place(len)?;
        ring.take(place, len);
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
    fn undo_take_restores_the_previous_state() {
        let mut r = ring();
        // The third batch does not fit before the end of the ring, so the test also covers undoing a
        // wrap-around.
        for len in [0x6000, 0x9000, 0x3000] {
            let (before, next) = (format!("{r:?}"), r.next());
            put(&mut r, len).expect("there is room");
            r.add_direct_bytes(0x20000);
            r.undo_take(next);
            assert_eq!(format!("{r:?}"), before);
            put(&mut r, len);
            r.advance_tail(2);
            r.advance_hint(r.tail());
        }
        assert_eq!(r.next().offset, 0x13000);
    }

    #[test]
    fn direct_data_is_counted_but_takes_no_ring_space() {
        let mut r = ring();
        for _ in 0..4 {
            put(&mut r, 0x1000);
            r.add_direct_bytes(0x20000);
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
        assert_eq!(r.used(), 0x6000 + 0x4000 + 0x5000, "what was skipped is used, too");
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

    #[test]
    fn the_batches_of_the_last_bytes_are_found() {
        let mut r = ring();
        for _ in 0..5 {
            put(&mut r, 0x1000);
        }
        assert_eq!((r.within(0), r.within(0x1000), r.within(0x2fff), r.within(0x100000)), (6, 5, 4, 1));
    }
}
