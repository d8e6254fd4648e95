//! A host's disk, built on the store's `SimDisk`. The wrapper adds injected faults, and the boot nonces that
//! a real daemon keeps in its data directory. It can also fake flushes, which the durability checker must
//! detect.

use crate::event::Event;
use bytes::Bytes;
use holdfast_procedures::disk::OpenNonces;
use holdfast_store::DiskIdentity;
use holdfast_store::testing::{Cut, Rng, SUPERBLOCK_OFFSETS, SimDisk, Traces};
use holdfast_types::{BLOCK_BYTES, DiskDone, DiskId, DiskOrder, DiskOrderKind, HostId};
use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;

/// Magic bytes at the start of an extent page.
const PAGE_MAGIC: &[u8] = b"HFEXTENT";
/// Magic bytes at the start of a journal batch.
const BATCH_MAGIC: &[u8] = b"HFJOURNL";
const FLASH_PAGE_BLOCKS: u64 = 4;

/// Returns the ID of the disk with the given index on a host.
pub fn disk_id(host: HostId, number: u16) -> DiskId {
    DiskId(u128::from(host.0) << 96 | u128::from(number) << 16 | 0xD)
}

/// Returns the host that contains a disk. Simulated disks never move.
pub fn host_of(disk: DiskId) -> HostId {
    HostId((disk.0 >> 96) as u16)
}

/// A simulated disk and its fault state.
#[derive(Debug)]
pub struct Disk {
    disk: SimDisk,
    lies: bool,
    /// Completions still to be delivered for requests that the disk only pretended to execute.
    ignored: VecDeque<DiskDone>,
    pub nonces: OpenNonces,
    /// The identity with which the operator formats the disk. It stays set until formatting completes, so that
    /// formatting restarts after a crash.
    pub format: Option<DiskIdentity>,
    /// Events held back while the disk hangs. `None` if it is not hanging.
    pub hung: Option<Vec<Event>>,
    /// True if every operation has added latency.
    pub slow: bool,
    /// True if the next write of an extent page has no effect.
    pub drops_page_write: bool,
    /// Number of page writes that have had no effect.
    dropped_page_writes: u64,
    /// The blocks that held a slot of an extent page when they were damaged.
    damaged_slots: BTreeSet<u64>,
    /// The blocks that were written since the last batch began, and in the two periods before. They include the data of
    /// the last durable batch.
    recent_writes: [Vec<Range<u64>>; 3],
    /// Number of page writes that were dropped or destroyed before the last crash. The journal's replay may have to repeat
    /// them.
    pub vanished_before_crash: u64,
}

impl Disk {
    /// Creates a blank disk that still has to be formatted.
    pub fn new(size: u64, seed: u64, format: DiskIdentity) -> Self {
        Self {
            disk: SimDisk::new(size, seed),
            lies: false,
            ignored: VecDeque::new(),
            nonces: OpenNonces::default(),
            format: Some(format),
            hung: None,
            slow: false,
            drops_page_write: false,
            dropped_page_writes: 0,
            damaged_slots: BTreeSet::new(),
            recent_writes: Default::default(),
            vanished_before_crash: 0,
        }
    }

    /// Returns the size in bytes.
    pub fn size(&self) -> u64 {
        self.disk.size()
    }

    /// Queues a disk order. Each call to `step` executes one.
    pub fn order(&mut self, mut order: DiskOrder) {
        if let DiskOrderKind::Write { offset, data, .. } = &order.kind {
            if data[0].starts_with(PAGE_MAGIC) && core::mem::take(&mut self.drops_page_write) {
                self.dropped_page_writes += 1;
                return self.ignored.push_back(DiskDone { token: order.token, result: Ok(Bytes::new()) });
            }
            // A write makes unreadable blocks readable again, like sector remapping on a real disk.
            let bytes = data.iter().map(Bytes::len).sum::<usize>() as u64;
            let written = offset / BLOCK_BYTES as u64..(offset + bytes) / BLOCK_BYTES as u64;
            self.disk.faults.reads.retain(|block| !written.contains(block));

            if data[0].starts_with(BATCH_MAGIC) {
                self.recent_writes.rotate_right(1);
                self.recent_writes[0].clear();
            }
            self.recent_writes[0].push(written);
        }
        if self.lies {
            match &mut order.kind {
                DiskOrderKind::Write { durable, .. } => *durable = false,
                DiskOrderKind::Flush => {
                    return self.ignored.push_back(DiskDone { token: order.token, result: Ok(Bytes::new()) });
                }
                DiskOrderKind::Read { .. } => {}
            }
        }
        self.disk.order(order);
    }

    /// Executes one queued disk order.
    pub fn step(&mut self) -> Option<DiskDone> {
        self.disk.step().or_else(|| self.ignored.pop_front())
    }

    /// Simulates a power cut, or only a daemon crash with `Cut::KeepAll`.
    pub fn power_cut(&mut self, cut: Cut) {
        self.ignored.clear();

        // A page's two slots are neighbours. Without both, the store cannot tell that the page was ever written.
        let has_lost_twin =
            |slot: &&u64| slot.is_multiple_of(2) && self.damaged_slots.contains(&(**slot + 1));
        let destroyed_pages = self.damaged_slots.iter().filter(has_lost_twin).count() as u64;
        self.vanished_before_crash = self.dropped_page_writes + destroyed_pages;

        self.disk.power_cut(cut);
    }

    /// Sets whether subsequent writes and flushes fail, without any effect on the content.
    pub fn fail(&mut self, writes: bool, flushes: bool) {
        self.disk.faults.writes = writes;
        self.disk.faults.flushes = flushes;
        self.worsen_errors(false, Traces::None);
    }

    /// Sets whether all reads fail too, and what failed writes leave behind.
    pub fn worsen_errors(&mut self, reads: bool, traces: Traces) {
        self.disk.faults.all_reads = reads;
        self.disk.faults.traces = traces;
    }

    /// Returns true if a request is in flight.
    pub fn is_busy(&self) -> bool {
        self.disk.waiting() > 0 || !self.ignored.is_empty()
    }

    /// Makes the disk report data as durable while it is only in the cache.
    pub fn fake_flushes(&mut self) {
        self.lies = true;
    }

    /// Durably flips a bit in a random non-zero block, and returns the block number.
    pub fn flip_bit(&mut self, rng: &mut Rng) -> Option<u64> {
        let block = self.some_block(rng)?;
        let bit = rng.below(8 * BLOCK_BYTES as u64);
        self.note_damage(block..block + 1);
        self.disk.flip_bit(block * BLOCK_BYTES as u64 + bit / 8, (bit % 8) as u8);
        Some(block)
    }

    /// Makes a random non-zero block unreadable until it is rewritten, and returns the block number. Sometimes its
    /// neighbours become unreadable too, like the blocks in one page of flash memory.
    pub fn lose_block(&mut self, rng: &mut Rng) -> Option<u64> {
        let block = self.some_block(rng)?;
        let count = if block.is_multiple_of(3) { FLASH_PAGE_BLOCKS } else { 1 };
        let first = block - block % count;
        self.note_damage(first..first + count);
        self.disk.faults.reads.extend(first..first + count);
        Some(block)
    }

    /// Returns true if no superblock can be read. The store then takes the whole disk for failed (docs/design/copies.md#failed-disks).
    pub fn has_lost_superblocks(&self) -> bool {
        SUPERBLOCK_OFFSETS
            .iter()
            .all(|offset| self.disk.faults.reads.contains(&(offset / BLOCK_BYTES as u64)))
    }

    fn note_damage(&mut self, blocks: Range<u64>) {
        self.damaged_slots.extend(blocks.filter(|block| self.disk.peek(*block).starts_with(PAGE_MAGIC)));
    }

    /// Makes the disk acknowledge and drop its next write of an extent page. Returns the number of some block in use.
    pub fn drop_page_write(&mut self, rng: &mut Rng) -> Option<u64> {
        self.drops_page_write = true;
        self.some_block(rng)
    }

    /// Holds back the requests from byte `offset` onwards.
    pub fn stall_from(&mut self, offset: u64) {
        self.disk.faults.held = offset..self.size();
    }

    /// Ends a stall, and returns the number of requests that need a further call to `step`.
    pub fn end_stall(&mut self) -> usize {
        if core::mem::take(&mut self.disk.faults.held).is_empty() { 0 } else { self.disk.waiting() }
    }

    /// Like [`Disk::lose_block`], but picks the block from a byte range.
    pub fn lose_block_in(&mut self, bytes: Range<u64>, rng: &mut Rng) -> Option<u64> {
        let block = self.used_block_in(bytes, rng)?;
        self.disk.faults.reads.insert(block);
        Some(block)
    }

    /// Like [`Disk::lose_block_in`], but does nothing if the block may belong to the journal's last batch. After a crash,
    /// no store can tell such damage from an interrupted write (docs/design/store.md#echoes).
    pub fn lose_older_block_in(&mut self, bytes: Range<u64>, rng: &mut Rng) -> Option<u64> {
        let block = self.used_block_in(bytes, rng)?;
        if self.recent_writes.iter().flatten().any(|written| written.contains(&block)) {
            return None;
        }
        self.disk.faults.reads.insert(block);
        Some(block)
    }

    fn used_block_in(&self, bytes: Range<u64>, rng: &mut Rng) -> Option<u64> {
        let used = self.disk.used_blocks(bytes);
        used.get(rng.below(used.len() as u64) as usize).copied()
    }

    /// Makes writes that start in this byte range fail with ENOSPC.
    pub fn refuse_writes(&mut self, bytes: Range<u64>) {
        self.disk.faults.no_space = bytes;
    }

    /// Picks a random non-zero block. Half of the picks are restricted to the metadata pages of extents,
    /// because a uniform choice rarely hits them.
    fn some_block(&self, rng: &mut Rng) -> Option<u64> {
        let mut used = self.disk.used_blocks(0..self.size());
        let pages: Vec<u64> =
            used.iter().copied().filter(|n| self.disk.peek(*n).starts_with(PAGE_MAGIC)).collect();
        if !pages.is_empty() && rng.one_in(2) {
            used = pages;
        }
        used.get(rng.below(used.len() as u64) as usize).copied()
    }
}
