//! Opening a disk. Recovery follows the journal ([`walk`]), reads the extent table of a clean stop or else all pages,
//! and applies the log on top ([`replay`]).
//!
//! Damage costs at most the copies whose data it held:
//!
//! - A superblock and a batch's header each have a duplicate. A damaged extent table is rebuilt from the pages.
//! - Damaged data of a committed record becomes damaged blocks, which other copies repair.
//! - Damaged data of any other record makes its copy incomplete, and so does a page that is damaged or outdated
//!   ([`twins`]). The owner then resyncs the copy. A torn page is repaired, because the log has its changes.
//!
//! A disk that has failed is flushed before anything is read, so that its cache can no longer change what was read. Its
//! last page writes may have left any content. A bad slot then counts as torn, and only the list in a copy's state
//! proves that a page is lost.
//!
//! Before the disk counts as open, an empty batch overwrites any torn batch. Then both superblocks are
//! written in turn with the new boot nonce. If one kept the previous nonce and the other were lost, the disk
//! would look like an old image.

mod adoption;
mod reads;
mod replay;
mod twins;
mod walk;

pub(crate) use adoption::FoundPage;

use crate::api::{DiskExpected, DiskIdentity, OpenError, OpenReport, StoreConfig, StoreEvent, StoreOutput};
use crate::device::{Device, SilenceDetector, WriteRetries};
use crate::disk::Disk;
use crate::format::journal::NewBatch;
use crate::format::superblock::{SUPERBLOCK_OFFSETS, Superblock, SuperblockError};
use crate::format::{FIRST_VERSION, VERSION};
use crate::jobs::slot::ZEROS;
use crate::journal::{BatchPosition, Echoes, Journal, Ring, largest_size};
use crate::layout::{BLOCK, GROWTH_MIN_BYTES, Layout, PAGE_BYTES, layout};
use crate::writeback::ROUND_EXTENTS;
use alloc::{boxed::Box, collections::BTreeMap, vec, vec::Vec};
use bytes::Bytes;
use holdfast_types::{BLOCK_BYTES, DiskDone, DiskOrder, DiskOrderKind, DiskToken, Time};
use reads::{CHUNK, Reads};
use replay::Recovered;
use twins::{SlotRepair, evaluate_slots};
use walk::{Stop, Walk};

/// Maximum number of page slots that recovery repairs by copying the page's other slot. An interrupted
/// writeback round cannot tear more slots than this.
const MAX_SLOT_COPIES: usize = 2 * ROUND_EXTENTS;

/// The current stage of recovery.
#[derive(Debug)]
enum Stage {
    /// Flushing a disk that has failed.
    Flushing(DiskExpected),
    /// Reading the superblocks. The vector collects the blocks that have been read.
    Superblocks(DiskExpected, Vec<Bytes>),
    Journal(Box<Superblock>, Box<Walk>),
    /// Adopting the extent table, and then reading pages.
    Pages(Box<Found>),
    /// Repairing page slots, and then writing the empty batch and the superblocks.
    Writing(Box<Found>, Writes),
    Over,
}

/// The writes that an opening still needs, apart from repairs.
#[derive(Clone, Copy, Debug)]
enum Writes {
    Batch,
    Superblocks { left: usize },
}

/// The state that recovery has gathered from the journal and from the pages read so far.
#[derive(Debug)]
struct Found {
    superblock: Superblock,
    /// See [`crate::format::journal::BatchHeader::opening`].
    opening: u64,
    ring: Ring,
    echoes: Echoes,
    recovered: Recovered,
    damaged_batches: Vec<BatchPosition>,
    is_torn: bool,
    /// See [`DiskExpected::has_failed`].
    has_failed: bool,
    /// The number of the first page of each outstanding read, by disk offset.
    page_reads: BTreeMap<u64, u32>,
    /// Page slots to repair, as (disk offset, new content).
    repairs: Vec<(u64, Bytes)>,
}

/// The result of a recovery step.
pub(crate) enum Progress {
    Pending,
    Failed(OpenError),
    Open(Box<Disk>, OpenReport),
}

/// A disk that is being opened or formatted.
#[derive(Debug)]
pub(crate) struct Recovery {
    size: u64,
    boot_nonce: u64,
    config: StoreConfig,
    /// See [`DiskExpected::has_failed`].
    has_failed: bool,
    stage: Stage,
    /// The token of the last disk request. A write or a flush is always the only request in flight.
    token: u64,
    reads: Reads,
    pub(crate) silence: SilenceDetector,
    pub(crate) retries: WriteRetries,
    /// The identity in the superblock, once it is known.
    pub(crate) identity: Option<DiskIdentity>,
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
        let mut recovery = Self::new(size, boot_nonce, config, Stage::Flushing(expect));
        recovery.has_failed = expect.has_failed;

        if expect.has_failed {
            recovery.order(DiskOrderKind::Flush, out);
        } else {
            recovery.stage = recovery.request_superblocks(expect);
            recovery.submit_reads(out);
        }
        recovery
    }

    fn request_superblocks(&mut self, expect: DiskExpected) -> Stage {
        SUPERBLOCK_OFFSETS.into_iter().for_each(|offset| self.reads.request(offset, BLOCK));
        Stage::Superblocks(expect, Vec::new())
    }

    /// Starts formatting a disk.
    pub(crate) fn format(
        size: u64,
        identity: DiskIdentity,
        config: StoreConfig,
        out: &mut Vec<StoreOutput>,
    ) -> Result<Self, OpenError> {
        let layout = layout(size, &config).map_err(OpenError::Format)?;
        let tail = BatchPosition { sequence: 1, offset: layout.journal.start };
        let superblock = Superblock {
            version: FIRST_VERSION,
            generation: 0,
            identity,
            format_nonce: identity.boot_nonce,
            layout,
            page_limit: 0,
            tail,
        };
        let mut found = Found::new(Walk::new(&superblock), superblock)?;
        let mut r = Self::new(size, identity.boot_nonce, config, Stage::Over);
        r.identity = Some(identity);
        let writes = r.write_next(&mut found, Writes::Batch, out);
        r.stage = writes.map_or(Stage::Over, |writes| Stage::Writing(found, writes));
        Ok(r)
    }

    fn new(size: u64, boot_nonce: u64, config: StoreConfig, stage: Stage) -> Self {
        Self {
            size,
            boot_nonce,
            config,
            has_failed: false,
            stage,
            token: 0,
            reads: Reads::default(),
            silence: SilenceDetector::default(),
            retries: WriteRetries::default(),
            identity: None,
            grown_from: None,
        }
    }

    pub(crate) fn resize_cache(&mut self, bytes: usize) {
        self.config.page_cache_bytes = bytes;
    }

    fn order(&mut self, kind: DiskOrderKind, out: &mut Vec<StoreOutput>) {
        self.token += 1;
        self.issue(DiskOrder { token: DiskToken(self.token), kind }, out);
    }
    fn issue(&mut self, order: DiskOrder, out: &mut Vec<StoreOutput>) {
        self.silence.submitted(matches!(order.kind, DiskOrderKind::Read { .. }));
        self.retries.submitted(order.token, &order.kind);
        out.push(StoreOutput::Disk(order));
    }
    fn submit_reads(&mut self, out: &mut Vec<StoreOutput>) {
        while let Some(kind) = self.reads.submit(DiskToken(self.token + 1)) {
            self.order(kind, out);
        }
    }
    fn write(&mut self, offset: u64, data: Bytes, out: &mut Vec<StoreOutput>) {
        self.order(DiskOrderKind::Write { offset, data: vec![data], durable: true }, out);
    }

    /// Handles the completion of a disk request.
    ///
    /// Opening a disk goes through stages: an optional flush, reading the superblocks, the journal and the pages, and then
    /// writing. Many reads may be in flight, but only one other request, whose token is `self.token`.
    pub(crate) fn disk_done(&mut self, now: Time, done: DiskDone, out: &mut Vec<StoreOutput>) -> Progress {
        let is_read = self.reads.awaits(done.token);

        // Ignore the completion of an unknown request, and of a write that will be retried.
        if !is_read && (done.token != DiskToken(self.token) || self.retries.will_retry(now, &done, out)) {
            return Progress::Pending;
        }
        self.silence.completed(now, is_read, out);

        // A failed read may need a further request, which tells a bad block from a failed disk.
        match self.reads.follow_up(&done) {
            Ok(Some(kind)) => {
                self.issue(DiskOrder { token: done.token, kind }, out);
                return Progress::Pending;
            }
            Ok(None) => {}
            Err(fault) => return Progress::Failed(OpenError::Io(fault)),
        }

        // Pass the result to the current stage. `range` holds the offset and the data once a whole range has been read.
        let range =
            if is_read { self.reads.done(done.token, done.result) } else { done.result.map(|_| None) };
        let stage = core::mem::replace(&mut self.stage, Stage::Over);
        let next = range.map_err(OpenError::Io).and_then(|range| match stage {
            Stage::Flushing(expect) => Ok(self.request_superblocks(expect)),
            Stage::Superblocks(expect, mut blocks) => {
                blocks.extend(range.map(|(_, block)| block));
                self.read_superblocks(expect, blocks, out)
            }
            Stage::Journal(superblock, mut walk) => {
                let Some((offset, data)) = range else { return Ok(Stage::Journal(superblock, walk)) };
                walk.supply(offset, data);
                self.walk(superblock, walk, out)
            }
            Stage::Pages(mut found) => {
                if let Some((offset, data)) = range {
                    found.add_pages(offset, &data);
                }
                Ok(self.load_pages(found, out))
            }
            stage @ (Stage::Writing(..) | Stage::Over) => Ok(stage),
        });

        // In the last stage, each completed write starts the next one. After the last write, the disk is open.
        self.stage = match next {
            Ok(Stage::Writing(mut found, writes)) if !is_read && done.token == DiskToken(self.token) => {
                match self.write_next(&mut found, writes, out) {
                    Some(writes) => Stage::Writing(found, writes),
                    None => return self.finish(now, *found, out),
                }
            }
            Ok(stage) => stage,
            Err(error) => return Progress::Failed(error),
        };

        self.submit_reads(out);
        Progress::Pending
    }

    /// Waits until `blocks` holds both superblocks, and takes the newer valid one. Starts to read the journal if the disk
    /// is the expected one and has not shrunk.
    fn read_superblocks(
        &mut self,
        expect: DiskExpected,
        blocks: Vec<Bytes>,
        out: &mut Vec<StoreOutput>,
    ) -> Result<Stage, OpenError> {
        if blocks.len() < SUPERBLOCK_OFFSETS.len() {
            return Ok(Stage::Superblocks(expect, blocks));
        }

        let superblock = Superblock::newest(&blocks).map_err(|error| match error {
            SuperblockError::Version(found) if found < VERSION => {
                OpenError::ObsoleteVersion { found, known: VERSION }
            }
            SuperblockError::Version(found) => OpenError::UnknownVersion { found, known: VERSION },
            _ => match self.reads.unreadable.first_key_value() {
                Some((_, fault)) => OpenError::Io(*fault),
                None => OpenError::NotHoldfast { damaged: error != SuperblockError::Blank },
            },
        })?;

        let found = superblock.identity;
        let DiskExpected { cluster, host, disk, .. } = expect;
        if found.cluster != cluster {
            return Err(OpenError::OtherCluster { expected: cluster, found: found.cluster });
        }
        if found.host != host {
            return Err(OpenError::OtherHost { expected: host, found: found.host });
        }
        if found.disk != disk {
            return Err(OpenError::OtherDisk { expected: disk, found: found.disk });
        }
        if self.size < superblock.layout.size {
            return Err(OpenError::Truncated { expected: superblock.layout.size, found: self.size });
        }

        self.identity = Some(found);
        let walk = Box::new(Walk::new(&superblock));
        self.walk(Box::new(superblock), walk, out)
    }

    fn walk(
        &mut self,
        mut superblock: Box<Superblock>,
        mut walk: Box<Walk>,
        out: &mut Vec<StoreOutput>,
    ) -> Result<Stage, OpenError> {
        match walk.advance(&mut self.reads) {
            Err(Stop::Reading) => return Ok(Stage::Journal(superblock, walk)),
            Err(Stop::Failed(error)) => return Err(error),
            Ok(()) => {}
        }

        self.grow(&mut superblock.layout, &walk, out);
        let mut found = Found::new(*walk, *superblock)?;
        found.has_failed = self.has_failed;
        if !found.recovered.has_table() {
            found.request_pages(0..found.superblock.page_limit, &mut self.reads);
        }
        Ok(self.load_pages(found, out))
    }

    /// Extends the layout if the device has grown, as far as the journal allows. New space may be used only once both
    /// superblocks record it, and recovery writes both before anything is allocated.
    fn grow(&mut self, layout: &mut Layout, walk: &Walk, out: &mut Vec<StoreOutput>) {
        let before = layout.size;
        let allowed = self.size.min(largest_size(layout, walk.replay.copies()));
        self.grown_from = layout.grow(allowed).then_some(before);

        if layout.size + GROWTH_MIN_BYTES <= self.size {
            out.push(StoreOutput::Event(StoreEvent::GrowthLimited { used: layout.size, device: self.size }));
        }
    }

    /// Adopts the next part of the table, or waits for the pages that are being read.
    fn load_pages(&mut self, mut found: Box<Found>, out: &mut Vec<StoreOutput>) -> Stage {
        if !self.reads.is_idle() {
            return Stage::Pages(found);
        }
        let needed = found.recovered.adopt_table_part();
        needed.iter().flatten().for_each(|page| found.request_pages(*page..page + 1, &mut self.reads));
        // A flush between two parts of the table lets the thread serve its other disks. The last flush is needed in any
        // case: after a process was killed, the data that was read may still be only in the drive's cache.
        if self.reads.is_idle() {
            self.order(DiskOrderKind::Flush, out);
        }
        if needed.is_some() { Stage::Pages(found) } else { Stage::Writing(found, Writes::Batch) }
    }

    /// Submits the next write, and returns those that follow it. Returns `None` if the disk is open.
    fn write_next(
        &mut self,
        found: &mut Found,
        writes: Writes,
        out: &mut Vec<StoreOutput>,
    ) -> Option<Writes> {
        if let Some((offset, content)) = found.repairs.pop() {
            self.write(offset, content, out);
            return Some(writes);
        }
        let Writes::Superblocks { left } = writes else {
            let superblocks = Writes::Superblocks { left: SUPERBLOCK_OFFSETS.len() };
            // A ring without room for the batch cannot contain a torn one either.
            let Some((offset, header)) = found.empty_batch() else {
                return self.write_next(found, superblocks, out);
            };
            self.write(offset, header, out);
            return Some(superblocks);
        };
        let left = left.checked_sub(1)?;
        // This overwrites the older superblock. The newer one stays current until the write is durable.
        let superblock = &mut found.superblock;
        superblock.generation += 1;
        superblock.identity.boot_nonce = self.boot_nonce;
        self.write(superblock.offset(), superblock.encode().into(), out);
        Some(Writes::Superblocks { left })
    }

    fn finish(&mut self, now: Time, found: Found, out: &mut Vec<StoreOutput>) -> Progress {
        let Found { superblock, opening, ring, echoes, recovered, damaged_batches, is_torn, .. } = found;
        let identity = superblock.identity;
        let records_replayed = recovered.records;
        let mut journal = Journal::new(now, ring, echoes, superblock, opening);
        for BatchPosition { sequence, offset } in damaged_batches {
            journal.leave_behind(sequence);
            out.push(StoreOutput::Event(StoreEvent::JournalRecovered { offset }));
        }
        let device = Device::new(now, self.token, self.config.is_rotational);
        let disk = Disk::opened(now, self.config, device, journal, recovered, out);
        let report = OpenReport {
            identity,
            previous_boot_nonce: self.identity.unwrap_or(identity).boot_nonce,
            records_replayed,
            torn_tail_cut: is_torn,
            segments: disk.segments.keys().copied().collect(),
            grown_from: self.grown_from,
            unreadable: self.reads.unreadable.keys().copied().collect(),
        };
        Progress::Open(Box::new(disk), report)
    }
}

impl Found {
    fn new(walk: Walk, superblock: Superblock) -> Result<Box<Self>, OpenError> {
        let Walk { ring, echoes, replay, pages_durable, damaged, is_torn, .. } = walk;
        let BatchPosition { sequence, offset } = ring.next();
        let recovered = replay.finish(&superblock.layout, pages_durable);
        Ok(Box::new(Self {
            recovered: recovered.ok_or(OpenError::JournalCorrupt { sequence, offset })?,
            opening: superblock.generation + 1,
            superblock,
            ring,
            echoes,
            damaged_batches: damaged,
            is_torn,
            has_failed: false,
            page_reads: BTreeMap::new(),
            repairs: Vec::new(),
        }))
    }

    fn request_pages(&mut self, mut pages: core::ops::Range<u32>, reads: &mut Reads) {
        while let (offset, run @ 1..) = self.superblock.layout.page_run(pages.start)
            && !pages.is_empty()
        {
            let count = (CHUNK / PAGE_BYTES).min(pages.len() as u64).min(run);
            self.page_reads.insert(offset, pages.start);
            reads.request(offset, count * PAGE_BYTES);
            pages.start += count as u32;
        }
    }

    /// Handles a completed read at `offset`. The data holds pages, unless it is left over from the journal's read-ahead.
    fn add_pages(&mut self, offset: u64, data: &[u8]) {
        let Some(first) = self.page_reads.remove(&offset) else { return };
        // A failed write can destroy the sequence number by which a torn slot is recognised.
        let durable = if self.has_failed { 0 } else { self.recovered.pages_durable };

        for (number, both) in (first..).zip(data.as_chunks::<{ PAGE_BYTES as usize }>().0) {
            let slots = [&both[..BLOCK_BYTES], &both[BLOCK_BYTES..]];
            let mut verdict = evaluate_slots(slots, self.superblock.format_nonce, durable);
            for (slot, repair) in core::mem::take(&mut verdict.repairs) {
                let content = match repair {
                    SlotRepair::Copy if self.repairs.len() < MAX_SLOT_COPIES => {
                        Bytes::copy_from_slice(slots[usize::from(!slot)])
                    }
                    SlotRepair::Copy | SlotRepair::Erase => Bytes::from_static(&ZEROS[..BLOCK_BYTES]),
                };
                self.repairs.push((self.superblock.layout.page_offset(number, slot), content));
            }
            self.recovered.add_page(number, verdict);
        }
    }

    /// Places an empty batch where the log ends, and returns its offset and content.
    ///
    /// This ignores the older superblock. At worst, the batch overwrites the one at which that superblock starts
    /// replay, but that superblock is replaced next.
    fn empty_batch(&mut self) -> Option<(u64, Bytes)> {
        // Later state entries rely on the pages that were read. Record these pages as durable, so that later damage to
        // them is not mistaken for a torn write.
        let pages = self.recovered.note_pages_flushed();
        let nonce = self.superblock.format_nonce;
        let opening = self.opening;
        let batch = NewBatch { nonce, opening, pages, ..NewBatch::default() };
        let place = self.ring.place(batch.len(self.echoes.len()))?;
        let (head, blocks) = batch.encode(place, self.echoes.iter());
        self.ring.take(&head.header);
        self.echoes.note(head);
        Some((place.offset, blocks))
    }
}
