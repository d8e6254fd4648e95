//! Opening a disk. Recovery follows the batches by sequence number, starting at the batch that the superblock
//! names. The first batch that is not intact ends the log. Only one batch is ever in flight, so a later batch
//! proves that the broken batch was damaged after it became durable. If the damage affects only data of
//! records known to be committed, the log continues after that batch. Their blocks count as damaged, and
//! other copies have them. Any other damage invalidates all copies on the disk. Recovery then reads the pages
//! and applies the log on top.
//!
//! A page that fails its checksum is either torn or damaged (`twins.rs`). A torn page is repaired, because
//! the log has the changes of the interrupted write. A damaged page was durable, and nothing else records
//! where its blocks are. Its copy becomes incomplete, and the owner resyncs it like any other incomplete
//! copy.
//!
//! An unreadable block is treated as damaged (`unreadable.rs`).
//!
//! Before the disk counts as open, an empty batch overwrites any torn batch. Then both superblocks are
//! written in turn with the new boot nonce. If one kept the previous nonce and the other were lost, the disk
//! would look like an old image.
//!
//! Limitation: damage to the very last batch is indistinguishable from a torn write. The replicas notice that
//! records are missing (replication.md H20).

mod adoption;
mod replay;
mod twins;

pub(crate) use adoption::FoundPage;

use crate::api::{DiskExpected, DiskIdentity, OpenError, OpenReport, StoreConfig, StoreOutput};
use crate::device::{Device, MAX_UNREADABLE_PAGES, ReadStep, RecoveryReads, SilenceDetector, WriteRetries};
use crate::disk::Disk;
use crate::format::VERSION;
use crate::format::journal::{Batch, BatchHeader, decode_batch, encode_batch, is_intact};
use crate::format::superblock::{Superblock, SuperblockError};
use crate::jobs::slot::ZEROS;
use crate::journal::{BatchPosition, Journal, Ring};
use crate::layout::{BLOCK, PAGE_BYTES, layout};
use crate::writeback::ROUND_EXTENTS;
use alloc::{vec, vec::Vec};
use bytes::Bytes;
use holdfast_types::{BLOCK_BYTES, DiskDone, DiskFault, DiskOrder, DiskOrderKind, DiskToken, Time};
use replay::{FoundPages, Recovered, Replay};
use twins::{SlotRepair, evaluate_slots};

/// Number of bytes per read.
const CHUNK: u64 = 1 << 20;
/// Number of bytes after the apparent end of the log to scan for a later batch, which proves that the journal
/// is damaged. The window is several times the maximum batch size.
const PROOF_WINDOW: u64 = 32 << 20;
/// Maximum number of page slots that recovery repairs by copying the page's other slot. An interrupted
/// writeback round cannot tear more slots than this.
const MAX_SLOT_COPIES: usize = 2 * ROUND_EXTENTS;

/// The current stage of recovery.
#[derive(Debug)]
enum Stage {
    Superblocks,
    /// Following the journal. `from_start` means that the expected batch did not follow the previous one, so
    /// recovery checks the start of the ring.
    Walk {
        from_start: bool,
    },
    /// Verifying the data that the last batch stored outside the journal. `next` is the index of the write
    /// being checked.
    Verify {
        next: usize,
    },
    /// Scanning past the apparent end of the log for a later batch, which proves damage. `at` is the number
    /// of bytes scanned so far.
    Prove {
        at: u64,
    },
    /// Reading pages, starting at page `next`.
    Pages {
        next: u32,
    },
    /// Flushing, and then repairing page slots.
    Repair,
    /// Writing an empty batch at the end of the log, to overwrite any torn batch.
    Batch,
    /// Writing a superblock. `left` more superblock writes follow.
    Superblock {
        left: u32,
    },
    Over,
}

/// The result of a recovery step.
pub(crate) enum Progress {
    Pending,
    Failed(OpenError),
    Open(alloc::boxed::Box<Disk>, OpenReport),
}

/// The state of the journal scan before a batch was accepted.
#[derive(Debug)]
struct BeforeBatch {
    expected: BatchPosition,
    tail: u64,
    pages_durable: u64,
}

/// A disk that is being opened or formatted.
#[derive(Debug)]
pub(crate) struct Recovery {
    size: u64,
    expect: Option<DiskExpected>,
    boot_nonce: u64,
    config: StoreConfig,
    stage: Stage,
    /// Token of the only disk request in flight. `is_read` is true if that request is a read.
    token: u64,
    is_read: bool,
    reads: RecoveryReads,
    page_reads: RecoveryReads,
    pub(crate) silence: SilenceDetector,
    pub(crate) retries: WriteRetries,
    superblock: Option<Superblock>,
    previous_boot_nonce: u64,
    expected: BatchPosition,
    ring: Option<Ring>,
    buffer_at: u64,
    buffer: Bytes,
    torn: bool,
    /// The accepted batches, each with the disk offset of its data.
    batches: Vec<(BatchPosition, u64, Batch)>,
    /// The scan state before the last batch, restored if that batch turns out to be torn.
    before_last: Option<BeforeBatch>,
    /// The batch that ends the log, if its header is valid and only its data is not intact.
    bad_data_batch: Option<(BatchHeader, Batch)>,
    tail: u64,
    /// The result of replaying `batches`. `None` before that, and on a new disk.
    recovered: Option<Recovered>,
    pages: FoundPages,
    /// Page slots to repair, as (disk offset, new content).
    repairs: Vec<(u64, Bytes)>,
    /// The previously used size in bytes, if the device has grown.
    grown_from: Option<u64>,
}

impl Recovery {
    /// Starts opening a disk.
    pub(crate) fn open(
        size: u64,
        expect: DiskExpected,
        boot_nonce: u64,
        config: StoreConfig,
        out: &mut Vec<StoreOutput>,
    ) -> Self {
        let mut r = Self::new(size, Some(expect), boot_nonce, config);
        r.read(0, 2 * BLOCK, out);
        r
    }

    /// Starts formatting a disk.
    pub(crate) fn format(
        size: u64,
        identity: DiskIdentity,
        config: StoreConfig,
        out: &mut Vec<StoreOutput>,
    ) -> Result<Self, OpenError> {
        let layout = layout(size, &config).map_err(OpenError::Format)?;
        let mut r = Self::new(size, None, identity.boot_nonce, config);
        let tail = BatchPosition { sequence: 1, offset: layout.journal.start };
        r.previous_boot_nonce = identity.boot_nonce;
        r.ring = Some(Ring::new(layout.journal.clone(), tail));
        r.superblock = Some(Superblock {
            generation: 0,
            identity,
            format_nonce: identity.boot_nonce,
            layout,
            page_limit: 0,
            tail,
        });
        r.write_batch(out);
        Ok(r)
    }

    fn new(size: u64, expect: Option<DiskExpected>, boot_nonce: u64, config: StoreConfig) -> Self {
        Self {
            size,
            expect,
            boot_nonce,
            config,
            stage: Stage::Superblocks,
            token: 0,
            is_read: false,
            reads: RecoveryReads::new(1),
            page_reads: RecoveryReads::new(MAX_UNREADABLE_PAGES),
            silence: SilenceDetector::default(),
            retries: WriteRetries::default(),
            superblock: None,
            previous_boot_nonce: 0,
            expected: BatchPosition { sequence: 0, offset: 0 },
            ring: None,
            buffer_at: 0,
            buffer: Bytes::new(),
            torn: false,
            batches: Vec::new(),
            before_last: None,
            bad_data_batch: None,
            tail: 0,
            recovered: None,
            pages: FoundPages::default(),
            repairs: Vec::new(),
            grown_from: None,
        }
    }

    /// Returns the disk's identity, or `None` if it is not known yet.
    pub(crate) fn identity(&self) -> Option<DiskIdentity> {
        self.superblock.as_ref().map(|s| s.identity)
    }

    pub(crate) fn resize_cache(&mut self, bytes: usize) {
        self.config.page_cache_bytes = bytes;
    }

    fn order(&mut self, kind: DiskOrderKind, out: &mut Vec<StoreOutput>) {
        self.token += 1;
        self.is_read = matches!(kind, DiskOrderKind::Read { .. });
        self.silence.submitted(self.is_read);
        self.retries.submitted(DiskToken(self.token), &kind);
        out.push(StoreOutput::Disk(DiskOrder { token: DiskToken(self.token), kind }));
    }
    fn read(&mut self, offset: u64, len: u64, out: &mut Vec<StoreOutput>) {
        self.buffer_at = offset;
        self.current_reads().begin(offset, len);
        self.order(DiskOrderKind::Read { offset, len: len as usize }, out);
    }

    /// Returns the reader for the current stage. Pages have a separate limit on unreadable blocks, because an
    /// unreadable page hides no journal batch.
    fn current_reads(&mut self) -> &mut RecoveryReads {
        match self.stage {
            Stage::Pages { .. } => &mut self.page_reads,
            _ => &mut self.reads,
        }
    }

    /// Handles the completion of the disk request in flight.
    pub(crate) fn disk_done(&mut self, now: Time, done: DiskDone, out: &mut Vec<StoreOutput>) -> Progress {
        if done.token != DiskToken(self.token) || self.retries.will_retry(now, &done, out) {
            return Progress::Pending;
        }
        self.silence.completed(now, self.is_read, out);
        let read = if self.is_read {
            self.current_reads().done(done.result)
        } else {
            done.result.map(ReadStep::Whole)
        };
        let data = match read {
            Ok(ReadStep::Whole(data)) => data,
            Ok(ReadStep::Next(offset, len)) => {
                self.order(DiskOrderKind::Read { offset, len: len as usize }, out);
                return Progress::Pending;
            }
            Err(fault) => return Progress::Failed(OpenError::Io(fault)),
        };
        let step = match self.stage {
            Stage::Superblocks => self.superblocks_read(&data, out),
            Stage::Walk { .. } => {
                self.buffer = data;
                self.walk(out)
            }
            Stage::Verify { next } => self.verified(next, &data, out),
            Stage::Prove { at } => self.prove(at, &data, out),
            Stage::Pages { next } => self.pages_read(next, &data, out),
            Stage::Repair => {
                self.repair_next_slot(out);
                Ok(())
            }
            Stage::Batch => {
                self.write_superblock(1, out);
                Ok(())
            }
            Stage::Superblock { left: 0 } => return self.finish(now, out),
            Stage::Superblock { left } => {
                self.write_superblock(left - 1, out);
                Ok(())
            }
            Stage::Over => Ok(()),
        };
        match step {
            Ok(()) => Progress::Pending,
            Err(error) => Progress::Failed(error),
        }
    }

    fn superblocks_read(&mut self, data: &Bytes, out: &mut Vec<StoreOutput>) -> Result<(), OpenError> {
        let Some((a, b)) = data.split_at_checked(BLOCK_BYTES) else {
            return Err(OpenError::Io(DiskFault::Short));
        };
        let both = [Superblock::decode(a), Superblock::decode(b)];
        // Refuse another version even if only one superblock has it, because another build has written to the disk.
        let other = both.iter().find_map(|s| match s {
            Err(SuperblockError::Version(v)) => Some(*v),
            _ => None,
        });
        if let Some(found) = other {
            return Err(match found < VERSION {
                true => OpenError::ObsoleteVersion { found, known: VERSION },
                false => OpenError::UnknownVersion { found, known: VERSION },
            });
        }
        let best = both.iter().filter_map(|s| s.as_ref().ok()).max_by_key(|s| s.generation).cloned();
        let Some(mut superblock) = best else {
            if let Some((_, fault)) = self.reads.unreadable().first() {
                return Err(OpenError::Io(*fault));
            }
            let damaged = both.iter().any(|s| *s != Err(SuperblockError::Blank));
            return Err(OpenError::NotHoldfast { damaged });
        };
        let found = superblock.identity;
        if let Some(DiskExpected { cluster, node, disk }) = self.expect {
            if found.cluster != cluster {
                return Err(OpenError::OtherCluster { expected: cluster, found: found.cluster });
            }
            if found.node != node {
                return Err(OpenError::OtherNode { expected: node, found: found.node });
            }
            if found.disk != disk {
                return Err(OpenError::OtherDisk { expected: disk, found: found.disk });
            }
        }
        if self.size < superblock.layout.size {
            return Err(OpenError::Truncated { expected: superblock.layout.size, found: self.size });
        }
        // If the device has grown, extend the layout. New space may be used only once both superblocks record
        // it, and recovery writes both before anything is allocated.
        let used = superblock.layout.size;
        self.grown_from = superblock.layout.grow(self.size).then_some(used);
        self.expected = superblock.tail;
        self.ring = Some(Ring::new(superblock.layout.journal.clone(), superblock.tail));
        self.previous_boot_nonce = found.boot_nonce;
        self.superblock = Some(superblock);
        self.stage = Stage::Walk { from_start: false };
        self.walk(out)
    }

    /// Returns `len` bytes at disk offset `offset`, if the buffer contains them.
    fn buffered(&self, offset: u64, len: u64) -> Option<Bytes> {
        let at = usize::try_from(offset.checked_sub(self.buffer_at)?).ok()?;
        let end = at.checked_add(len as usize)?;
        (end <= self.buffer.len()).then(|| self.buffer.slice(at..end))
    }

    /// Accepts consecutive journal batches from the read buffer, until the log ends or another disk read is
    /// needed.
    fn walk(&mut self, out: &mut Vec<StoreOutput>) -> Result<(), OpenError> {
        loop {
            let Some(superblock) = &self.superblock else { return Ok(()) };
            let (journal, nonce) = (superblock.layout.journal.clone(), superblock.format_nonce);
            let from_start = matches!(self.stage, Stage::Walk { from_start: true });
            let at = if from_start { journal.start } else { self.expected.offset };
            let Some(block) = self.buffered(at, BLOCK) else {
                self.read(at, CHUNK.min(journal.end - at), out);
                return Ok(());
            };
            let header = BatchHeader::peek(&block, nonce).filter(|h| {
                h.sequence == self.expected.sequence && h.offset == at && h.bytes() <= journal.end - at
            });
            let mut batch = None;
            if let Some(h) = &header {
                let Some(bytes) = self.buffered(at, h.bytes()) else {
                    self.read(at, h.bytes().max(CHUNK).min(journal.end - at), out);
                    return Ok(());
                };
                batch = decode_batch(h, &bytes);
            }
            match (header, batch) {
                (Some(h), Some(batch)) if batch.damaged.is_empty() => {
                    self.take_batch(h, batch);
                    continue;
                }
                (Some(h), Some(batch)) => self.bad_data_batch = Some((h, batch)),
                _ => {}
            }
            self.torn |= header.is_some();
            if !from_start && at != journal.start {
                self.stage = Stage::Walk { from_start: true };
            } else {
                return self.log_ends(out);
            }
        }
    }

    fn take_batch(&mut self, header: BatchHeader, batch: Batch) {
        let Some(ring) = &mut self.ring else { return };
        let place = BatchPosition { sequence: header.sequence, offset: header.offset };
        let (expected, tail, pages_durable) = (self.expected, self.tail, self.pages.durable);
        self.before_last = Some(BeforeBatch { expected, tail, pages_durable });
        ring.take(place, header.bytes());
        ring.add_direct_bytes(batch.direct_writes().map(|(_, w)| w.range.bytes() as u64).sum());
        self.expected = ring.next();
        self.tail = header.tail.sequence;
        self.pages.durable = self.pages.durable.max(header.pages);
        self.batches.push((place, place.offset + u64::from(header.header_blocks) * BLOCK, batch));
        (self.torn, self.bad_data_batch) = (false, None);
        self.stage = Stage::Walk { from_start: false };
    }

    /// Handles a broken batch that is known to have been durable, and is therefore damaged rather than torn.
    /// Continues after the batch if only its data is damaged; otherwise fails with `JournalCorrupt`.
    fn handle_damaged_batch(&mut self, out: &mut Vec<StoreOutput>) -> Result<(), OpenError> {
        let Some((header, batch)) = self.bad_data_batch.take() else {
            return Err(self.corrupt(self.expected));
        };
        self.take_batch(header, batch);
        self.walk(out)
    }

    fn log_ends(&mut self, out: &mut Vec<StoreOutput>) -> Result<(), OpenError> {
        if self.batches.is_empty() {
            // Even the first batch is broken. It must be damaged rather than torn, because the superblock
            // only ever names a durable batch.
            return self.handle_damaged_batch(out);
        }
        self.buffer = Bytes::new();
        // Verify the data that the last batch stored outside the journal, unless that data is known to be
        // durable. It is durable if a torn batch follows, or if this is the only batch and thus named by the
        // superblock. Neither write starts before the batch and its data are durable.
        if self.torn || self.batches.len() == 1 {
            self.scan_for_later_batch(out)
        } else {
            self.verify(0, out)
        }
    }

    /// Reads the data of the last batch's direct write with index `next`, in order to verify it. If no write
    /// is left, starts scanning for a later batch.
    fn verify(&mut self, next: usize, out: &mut Vec<StoreOutput>) -> Result<(), OpenError> {
        let piece = self.batches.last().and_then(|(.., batch)| batch.direct_writes().nth(next));
        let Some((at, w)) = piece else { return self.scan_for_later_batch(out) };
        let len = w.range.bytes() as u64;
        self.stage = Stage::Verify { next };
        self.read(at, len, out);
        Ok(())
    }

    /// Checks the data of a direct write. If the data is not intact, the last batch is torn and is discarded.
    fn verified(&mut self, next: usize, data: &Bytes, out: &mut Vec<StoreOutput>) -> Result<(), OpenError> {
        let piece = self.batches.last().and_then(|(.., batch)| batch.direct_writes().nth(next));
        if piece.is_some_and(|(_, w)| is_intact(w, data)) {
            return self.verify(next + 1, out);
        }
        if let (Some(before), Some(ring)) = (self.before_last.take(), &mut self.ring) {
            self.batches.pop();
            ring.undo_take(before.expected);
            (self.expected, self.tail, self.pages.durable) =
                (before.expected, before.tail, before.pages_durable);
            self.torn = true;
        }
        self.scan_for_later_batch(out)
    }

    fn scan_for_later_batch(&mut self, out: &mut Vec<StoreOutput>) -> Result<(), OpenError> {
        self.stage = Stage::Prove { at: 0 };
        self.read_window(0, out)
    }

    fn corrupt(&self, at: BatchPosition) -> OpenError {
        OpenError::JournalCorrupt { sequence: at.sequence, offset: at.offset }
    }

    /// Reads the next chunk of the `PROOF_WINDOW` bytes after the end of the log. When the whole window has
    /// been scanned, starts reading the extent pages.
    fn read_window(&mut self, at: u64, out: &mut Vec<StoreOutput>) -> Result<(), OpenError> {
        let Some(superblock) = &self.superblock else { return Ok(()) };
        let journal = superblock.layout.journal.clone();
        let capacity = journal.end - journal.start;
        if at >= PROOF_WINDOW.min(capacity) {
            self.replay()?;
            return self.read_pages(0, out);
        }
        let offset = journal.start + (self.expected.offset - journal.start + at) % capacity;
        self.stage = Stage::Prove { at };
        self.read(offset, CHUNK.min(journal.end - offset), out);
        Ok(())
    }

    fn prove(&mut self, at: u64, data: &Bytes, out: &mut Vec<StoreOutput>) -> Result<(), OpenError> {
        let Some(superblock) = &self.superblock else { return Ok(()) };
        let nonce = superblock.format_nonce;
        for (n, block) in data.chunks_exact(BLOCK_BYTES).enumerate() {
            let offset = self.buffer_at + n as u64 * BLOCK;
            let later = BatchHeader::peek(block, nonce)
                .filter(|h| h.offset == offset && h.sequence > self.expected.sequence)
                .is_some_and(|h| h.header_is_valid(&data[n * BLOCK_BYTES..]));
            if later {
                return self.handle_damaged_batch(out);
            }
        }
        self.read_window(at + data.len() as u64, out)
    }

    fn replay(&mut self) -> Result<(), OpenError> {
        let Some(superblock) = &self.superblock else { return Ok(()) };
        let (mut replay, mut damaged) = (Replay::default(), Vec::new());
        for (place, data, batch) in self.batches.drain(..).filter(|(place, ..)| place.sequence >= self.tail) {
            replay.batch(place, data, batch.entries);
            damaged.extend(batch.damaged.into_iter().map(|(key, position)| (key, position, place)));
        }
        let recovered = replay.finish(&superblock.layout).ok_or(self.corrupt(self.expected))?;
        if let Some((.., place)) =
            damaged.into_iter().find(|(key, at, place)| recovered.needs(*key, *at, *place))
        {
            return Err(self.corrupt(place));
        }
        self.recovered = Some(recovered);
        Ok(())
    }

    fn read_pages(&mut self, next: u32, out: &mut Vec<StoreOutput>) -> Result<(), OpenError> {
        let Some(superblock) = &self.superblock else { return Ok(()) };
        if next >= superblock.page_limit {
            // After a killed process, what was read may still be only in the drive's cache.
            self.stage = Stage::Repair;
            self.order(DiskOrderKind::Flush, out);
            return Ok(());
        }
        let (offset, run) = superblock.layout.page_run(next);
        let count = (CHUNK / PAGE_BYTES).min(u64::from(superblock.page_limit - next)).min(run);
        self.stage = Stage::Pages { next };
        self.read(offset, count * PAGE_BYTES, out);
        Ok(())
    }

    fn pages_read(&mut self, next: u32, data: &Bytes, out: &mut Vec<StoreOutput>) -> Result<(), OpenError> {
        let Some(superblock) = &self.superblock else { return Ok(()) };
        let nonce = superblock.format_nonce;
        let mut number = next;
        for both in data.chunks_exact(PAGE_BYTES as usize) {
            let slots = both.split_at(BLOCK_BYTES);
            let place = |slot: bool| superblock.layout.page_offset(number, slot);
            let fault = |slot| self.page_reads.unreadable().iter().find(|(at, _)| *at == place(slot));
            let (first, second) = (fault(false), fault(true));
            let pair = [(slots.0, first.is_some()), (slots.1, second.is_some())];
            let judged = evaluate_slots(pair, nonce, self.pages.durable);
            if let (true, Some((_, fault))) = (judged.is_in_doubt, first.or(second)) {
                return Err(OpenError::Io(*fault));
            }
            self.pages.newest = self.pages.newest.max(judged.newest);
            let has_lost_slot = !judged.lost.is_empty();
            self.pages.lost.extend(judged.lost.into_iter().map(|lost| (number, lost)));
            for (slot, mend) in judged.repairs {
                let other = if slot { slots.0 } else { slots.1 };
                let content = match mend {
                    SlotRepair::Copy if self.repairs.len() < MAX_SLOT_COPIES => Bytes::copy_from_slice(other),
                    SlotRepair::Copy | SlotRepair::Erase => Bytes::from_static(&ZEROS[..BLOCK_BYTES]),
                };
                self.repairs.push((place(slot), content));
            }
            if let Some(((slot, page), recovered)) = judged.found.zip(self.recovered.as_mut()) {
                recovered.add_page(number, slot, &page, has_lost_slot);
            }
            number += 1;
        }
        if number == next {
            return Err(OpenError::Io(DiskFault::Short));
        }
        self.read_pages(number, out)
    }

    /// Repairs the next page slot. If none is left, moves on to `Stage::Batch`.
    fn repair_next_slot(&mut self, out: &mut Vec<StoreOutput>) {
        let Some((offset, content)) = self.repairs.pop() else {
            // States will rely on the pages that were read, so later damage to them is no torn write.
            self.pages.durable = self.pages.durable.max(self.pages.newest);
            return self.write_batch(out);
        };
        self.stage = Stage::Repair;
        self.order(DiskOrderKind::Write { offset, data: vec![content], durable: true }, out);
    }

    /// Writes an empty batch where the log ends.
    fn write_batch(&mut self, out: &mut Vec<StoreOutput>) {
        self.stage = Stage::Batch;
        let (Some(superblock), Some(ring)) = (&self.superblock, &mut self.ring) else { return };
        ring.advance_tail(self.tail);
        // Place the empty batch without regard to the older superblock. At worst, this overwrites the batch
        // at which that superblock starts replay, but that superblock is replaced next.
        let Some(place) = ring.place(BLOCK) else {
            // Skip the empty batch. Its purpose is to overwrite a torn batch, and a ring without one free
            // block cannot contain any.
            return self.write_superblock(1, out);
        };
        let tail = if self.recovered.is_none() { place } else { ring.tail() };
        let batch = encode_batch(superblock.format_nonce, place, tail, self.pages.durable, &[], 0, 0);
        ring.take(place, BLOCK);
        let kind =
            DiskOrderKind::Write { offset: place.offset, data: vec![Bytes::from(batch)], durable: true };
        self.order(kind, out);
    }

    /// Overwrites the older superblock; `left` more writes follow. The newer superblock stays current until
    /// this write is durable.
    fn write_superblock(&mut self, left: u32, out: &mut Vec<StoreOutput>) {
        self.stage = Stage::Superblock { left };
        let (Some(superblock), Some(ring)) = (&mut self.superblock, &self.ring) else { return };
        superblock.generation += 1;
        superblock.identity.boot_nonce = self.boot_nonce;
        superblock.tail = ring.tail();
        let offset = (superblock.generation % 2) * BLOCK;
        let data = vec![Bytes::from(superblock.encode())];
        self.order(DiskOrderKind::Write { offset, data, durable: true }, out);
    }

    fn finish(&mut self, now: Time, out: &mut Vec<StoreOutput>) -> Progress {
        self.stage = Stage::Over;
        let (Some(superblock), Some(mut ring)) = (self.superblock.take(), self.ring.take()) else {
            return Progress::Pending;
        };
        ring.advance_hint(superblock.tail);
        let identity = superblock.identity;
        let recovered = self.recovered.take().unwrap_or_else(|| Recovered::empty(&superblock.layout));
        let records_replayed = recovered.records;
        let pages = core::mem::take(&mut self.pages);
        let unreadable = self.reads.unreadable().iter().chain(self.page_reads.unreadable());
        let unreadable = unreadable.map(|(at, _)| *at).collect();
        let (device, journal) = (Device::new(now, self.token), Journal::new(ring, superblock));
        let disk = Disk::opened(now, self.config, device, journal, recovered, pages, out);
        let report = OpenReport {
            identity,
            previous_boot_nonce: self.previous_boot_nonce,
            records_replayed,
            torn_tail_cut: self.torn,
            segments: disk.segments.keys().copied().collect(),
            grown_from: self.grown_from,
            unreadable,
        };
        Progress::Open(alloc::boxed::Box::new(disk), report)
    }
}
