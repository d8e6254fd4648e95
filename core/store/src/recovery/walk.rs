//! Follows the journal's batches by sequence number, from the one that the superblock names.
//!
//! Only one batch is ever in flight, so any later header proves that a batch was durable. A batch whose own header is
//! damaged is taken from its echo in such a header (`journal/echo.rs`). Without a later header, a batch that is not
//! intact counts as torn, and ends the log.
//!
//! Limitation: damage to the very last batches is indistinguishable from a torn write. An idle journal therefore
//! ends with empty batches. Otherwise the replicas notice that records are missing (replication.md H20).

use super::reads::{CHUNK, DEPTH, Reads};
use super::replay::Replay;
use crate::api::OpenError;
use crate::format::journal::{Batch, BatchHeader, Entry, Head, is_intact};
use crate::format::superblock::Superblock;
use crate::journal::{BURST_BLOCKS, BatchPosition, Echoes, Ring};
use crate::layout::BLOCK;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use bytes::Bytes;
use core::ops::Range;

/// Number of bytes after a missing batch that are searched for a later one. This is several times the maximum batch
/// size.
const SEARCH_BYTES: u64 = 32 << 20;

/// The reason why the walk cannot go on.
pub(super) enum Stop {
    /// Reads have been requested.
    Reading,
    Failed(OpenError),
}

/// The parts of the disk that the walk has asked for, by disk offset. The ring is read in aligned chunks.
#[derive(Debug)]
struct Buffers {
    area: Range<u64>,
    ranges: BTreeMap<u64, Option<Bytes>>,
}

impl Buffers {
    fn range(&mut self, offset: u64, len: u64, reads: &mut Reads) -> Result<Bytes, Stop> {
        let request = || {
            reads.request(offset, len);
            None
        };
        self.ranges.entry(offset).or_insert_with(request).clone().ok_or(Stop::Reading)
    }

    /// Returns the offset that lies `distance` bytes after `offset` in the ring.
    fn after(&self, offset: u64, distance: u64) -> u64 {
        self.area.start + (offset - self.area.start + distance) % (self.area.end - self.area.start)
    }
    fn chunk_start(&self, offset: u64) -> u64 {
        offset - (offset - self.area.start) % CHUNK
    }
    fn chunk(&mut self, offset: u64, reads: &mut Reads) -> Result<Bytes, Stop> {
        let start = self.chunk_start(offset);
        self.range(start, CHUNK.min(self.area.end - start), reads)
    }

    /// Requests the chunks of the `len` bytes after `offset`, and drops the chunks that the walk has passed.
    fn look_ahead(&mut self, offset: u64, len: u64, reads: &mut Reads) {
        let start = self.chunk_start(offset);
        let capacity = self.area.end - self.area.start;
        let is_ahead = |at: u64| (at + capacity - start) % capacity < SEARCH_BYTES + DEPTH * CHUNK;
        // Keep the first chunk, because the batch after any batch may lie at the start of the ring.
        let passable = self.area.start + 1..self.area.end;
        self.ranges.retain(|at, data| data.is_none() || is_ahead(*at) || !passable.contains(at));
        for distance in (0..len).step_by(CHUNK as usize) {
            drop(self.chunk(self.after(start, distance), reads));
        }
    }

    /// Returns bytes of the ring. They must not reach beyond its end.
    fn bytes(&mut self, offset: u64, len: u64, reads: &mut Reads) -> Result<Bytes, Stop> {
        let mut pieces = Vec::new();
        for start in (self.chunk_start(offset)..offset + len).step_by(CHUNK as usize) {
            let chunk = self.chunk(start, reads)?;
            let end = (offset + len - start).min(CHUNK);
            pieces.push(chunk.slice(offset.saturating_sub(start) as usize..end as usize));
        }
        Ok(if pieces.len() == 1 { pieces.remove(0) } else { pieces.concat().into() })
    }
}

/// The state of the walk, and what it has found.
#[derive(Debug)]
pub(super) struct Walk {
    nonce: u64,
    buffers: Buffers,
    /// The chunk from which the walk has last read ahead.
    current_chunk: Option<u64>,
    /// The newest batch. It enters the results only when it is known not to be torn.
    last: Option<(Head, Batch)>,
    pub ring: Ring,
    pub echoes: Echoes,
    pub replay: Replay,
    /// The highest [`BatchHeader::pages`].
    pub pages_durable: u64,
    /// The batches that were taken from their echoes.
    pub damaged: Vec<BatchPosition>,
    /// True if a torn batch has been discarded.
    pub is_torn: bool,
}

impl Walk {
    pub(super) fn new(superblock: &Superblock) -> Self {
        let area = superblock.layout.journal.clone();
        Self {
            nonce: superblock.format_nonce,
            ring: Ring::new(area.clone(), superblock.tail),
            buffers: Buffers { area, ranges: BTreeMap::new() },
            current_chunk: None,
            last: None,
            echoes: Echoes::default(),
            replay: Replay::new(superblock.identity.boot_nonce),
            pages_durable: 0,
            damaged: Vec::new(),
            is_torn: false,
        }
    }

    /// Stores the data of a range that the walk has requested.
    pub(super) fn supply(&mut self, offset: u64, data: Bytes) {
        self.buffers.ranges.insert(offset, Some(data));
    }

    /// Follows the batches until the log ends or a read is needed.
    pub(super) fn advance(&mut self, reads: &mut Reads) -> Result<(), Stop> {
        loop {
            let from = self.ring.next().offset;
            if self.current_chunk.replace(self.buffers.chunk_start(from)) != self.current_chunk {
                self.buffers.look_ahead(from, DEPTH * CHUNK, reads);
            }
            let expected = self.expected();
            match self.successor(expected, reads)? {
                Some((later, echoes)) => self.follow(expected, later, &echoes, reads)?,
                None => return self.end(expected, reads),
            }
        }
    }

    /// Returns the position after the newest batch.
    fn expected(&self) -> BatchPosition {
        self.last.as_ref().map_or(self.ring.next(), |(Head { header, .. }, _)| BatchPosition {
            sequence: header.sequence + 1,
            offset: self.buffers.after(header.offset, header.bytes()),
        })
    }

    /// Returns the header at `offset` if it claims to follow the newest batch. An earlier opening may have left
    /// batches with the same numbers.
    fn peek(&mut self, offset: u64, sequence: u64, reads: &mut Reads) -> Result<Option<BatchHeader>, Stop> {
        let opening = self.last.as_ref().map_or(0, |(head, _)| head.header.opening);
        let header = BatchHeader::peek(&self.buffers.bytes(offset, BLOCK, reads)?, self.nonce);
        let fits = |header: &BatchHeader| {
            header.offset == offset && header.bytes() <= self.buffers.area.end - offset
        };
        Ok(header.filter(|header| header.sequence >= sequence && header.opening >= opening && fits(header)))
    }

    /// Returns the first valid header after the newest batch, with its echoes.
    ///
    /// Its echoes are the heads of the preceding batches, which each header repeats. Returns `None` if there is no such
    /// header, so that the journal ends here.
    fn successor(
        &mut self,
        expected: BatchPosition,
        reads: &mut Reads,
    ) -> Result<Option<(Head, Vec<Head>)>, Stop> {
        let from = self.ring.next().offset;
        let area = self.buffers.area.clone();
        let read =
            |walk: &mut Self, offset, reads: &mut Reads| match walk.peek(offset, expected.sequence, reads)? {
                Some(header) => {
                    Ok(Head::decode(&walk.buffers.bytes(offset, header.header_bytes(), reads)?, walk.nonce))
                }
                None => Ok(None),
            };

        // Normally the next batch lies at the expected offset, or at the start of the area after a wrap.
        for offset in [expected.offset, area.start] {
            if let Some(found) =
                read(self, offset, reads)?.filter(|(head, _)| head.header.sequence == expected.sequence)
            {
                return Ok(Some(found));
            }
        }

        // The expected header is missing or damaged. Search the following blocks for a later one.
        self.buffers.look_ahead(from, SEARCH_BYTES + CHUNK, reads);
        let mut distance = 0;
        while distance < SEARCH_BYTES.min(area.end - area.start) {
            let offset = self.buffers.after(from, distance);
            let skipped = self.blocks_without_header(offset, reads)?;
            if skipped == 0
                && let Some(found) = read(self, offset, reads)?
            {
                return Ok(Some(found));
            }
            distance += skipped.max(1) * BLOCK;
        }
        Ok(None)
    }

    /// Returns the number of blocks from `offset` to the next header, or to the end of the chunk.
    fn blocks_without_header(&mut self, offset: u64, reads: &mut Reads) -> Result<u64, Stop> {
        let chunk = self.buffers.chunk(offset, reads)?;
        let blocks = chunk[(offset - self.buffers.chunk_start(offset)) as usize..].chunks(BLOCK as usize);
        Ok(blocks.take_while(|block| BatchHeader::peek(block, self.nonce).is_none()).count() as u64)
    }

    /// Takes the next batch: `later` itself, or one of its `echoes`.
    ///
    /// `later` is the next valid header, and its echoes repeat the heads of the batches before it. An echo is taken if the
    /// expected batch's own header is damaged. The previous batch is accepted only now, because a successor proves that it
    /// was durable.
    fn follow(
        &mut self,
        expected: BatchPosition,
        later: Head,
        echoes: &[Head],
        reads: &mut Reads,
    ) -> Result<(), Stop> {
        let echo = |sequence: u64| echoes.iter().find(|echo| echo.header.sequence == sequence);
        // The newest batch that was read may be a torn one from before a restart. If the disk has lost the batch that
        // replaced it, an echo has the same sequence number but other content.
        let replacement =
            self.last.as_ref().and_then(|(head, _)| echo(head.header.sequence).filter(|echo| *echo != head));
        let is_echo = replacement.is_some() || later.header.sequence > expected.sequence;
        let expected = if replacement.is_some() { self.ring.next() } else { expected };

        let corrupt = || {
            Stop::Failed(OpenError::JournalCorrupt { sequence: expected.sequence, offset: expected.offset })
        };
        let head = if is_echo { echo(expected.sequence).ok_or_else(corrupt)?.clone() } else { later };

        // The batch must begin at the expected offset, or at the start of the ring after a wrap, and must fit there.
        let header = head.header;
        let area = &self.buffers.area;
        if ![expected.offset, area.start].contains(&header.offset)
            || header.bytes() > area.end - header.offset
        {
            return Err(corrupt());
        }

        let data = self.buffers.bytes(header.data_offset(), header.bytes() - header.header_bytes(), reads)?;
        let batch = head.batch(data).ok_or_else(corrupt)?;

        if is_echo {
            self.damaged.push(header.position());
        }

        // A batch that an echo has replaced is dropped instead of accepted.
        let previous = self.last.replace((head, batch));
        if let Some(previous) = previous
            && replacement.is_none()
        {
            self.accept(previous);
        }
        Ok(())
    }

    fn accept(&mut self, (head, batch): (Head, Batch)) {
        self.ring.take(&head.header);
        let records = batch.entries.iter().filter(|(_, entry)| matches!(entry, Entry::Record { .. })).count();
        self.ring.weigh_last(batch.direct_writes().map(|(_, w)| w.range.bytes() as u64).sum(), records);
        self.pages_durable = self.pages_durable.max(head.header.pages);
        self.replay.batch(&head.header, batch);
        // Copy the entries, so that they do not keep a whole chunk in memory.
        self.echoes.note(Head { bytes: Bytes::copy_from_slice(&head.bytes), ..head });
    }

    /// Decides whether the last batch is torn.
    ///
    /// A torn batch was being written when the power failed, and is not replayed. An intact one is accepted.
    fn end(&mut self, expected: BatchPosition, reads: &mut Reads) -> Result<(), Stop> {
        let mut unreadable_nearby =
            reads.unreadable.range(expected.offset..expected.offset + 2 * BURST_BLOCKS * BLOCK);
        let beyond_one_burst = unreadable_nearby.nth(BURST_BLOCKS as usize);
        if let Some((_, fault)) = beyond_one_burst {
            // More than `BURST_BLOCKS` blocks are unreadable where the next batch would be. They could hide any number of
            // batches.
            return Err(Stop::Failed(OpenError::Io(*fault)));
        }

        // Even a damaged header of a next batch proves that the last one was durable. The torn one is then that next
        // batch.
        let mut is_followed = false;
        for offset in [expected.offset, self.buffers.area.start] {
            is_followed |= self.peek(offset, expected.sequence, reads)?.is_some();
        }

        // The superblock names only durable batches, and no batch begins before its predecessor is durable.
        let Some((head, batch)) = &self.last else {
            return Err(Stop::Failed(OpenError::JournalCorrupt {
                sequence: expected.sequence,
                offset: expected.offset,
            }));
        };

        // Without such proof, verify the last batch's data, including what it wrote outside the journal.
        let mut is_whole = true;
        if !is_followed && head.header.sequence > self.ring.tail().sequence {
            let read = |(at, w): (u64, &holdfast_types::WriteData)| {
                Ok(is_intact(w, &self.buffers.range(at, w.range.bytes() as u64, reads)?))
            };
            // Request all the reads before the first one that is still missing stops the walk.
            let results: Vec<Result<bool, Stop>> = batch.direct_writes().map(read).collect();
            is_whole = !batch.may_be_torn;
            for result in results {
                is_whole &= result?;
            }
        }

        self.is_torn = is_followed || !is_whole;
        if let Some(last) = self.last.take()
            && is_whole
        {
            self.accept(last);
        }
        Ok(())
    }
}
