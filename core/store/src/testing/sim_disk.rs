//! An in-memory disk that loses unflushed data at a power cut, tears writes and injects failures. Requests
//! complete in a seeded random order. As on a real disk, each sector of a non-durable write may be kept or
//! lost.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use bytes::Bytes;
use core::ops::Range;
use holdfast_types::{BLOCK_BYTES, DiskDone, DiskFault, DiskOrder, DiskOrderKind, SECTOR_BYTES};

/// A deterministic pseudo-random number generator (splitmix64).
#[derive(Clone, Debug)]
pub struct Rng(pub u64);

impl Rng {
    /// Returns the next random number.
    pub fn draw(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        z ^ (z >> 31)
    }
    /// Returns a random number below `n`.
    pub fn below(&mut self, n: u64) -> u64 {
        self.draw() % n.max(1)
    }
    /// Returns true with probability `1 / n`.
    pub fn one_in(&mut self, n: u64) -> bool {
        self.below(n) == 0
    }
}

/// The effect of a power cut on unflushed writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cut {
    /// All unflushed writes are lost.
    LoseAll,
    /// Each sector is kept or lost at random.
    Torn,
    /// All unflushed writes are kept, as when only the process dies.
    KeepAll,
}

/// The effect of a failed write or flush on the disk's content.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Traces {
    #[default]
    None,
    /// A part of the failed write stays in the cache, and a part of the earlier unflushed writes is lost.
    Torn,
    /// As `Torn`, but the blocks of the failed write may also get any other content.
    Garbage,
}

/// The faults to inject into a simulated disk.
#[derive(Clone, Debug, Default)]
pub struct Faults {
    /// Numbers of the disk blocks whose reads fail.
    pub reads: BTreeSet<u64>,
    /// True if every read fails.
    pub all_reads: bool,
    /// The traces that a failed write or flush leaves.
    pub traces: Traces,
    /// True if every write fails.
    pub writes: bool,
    /// True if every flush and every durable write fails.
    pub flushes: bool,
    /// Byte range in which requests hang: they neither complete nor fail.
    pub held: Range<u64>,
    /// Byte range in which writes fail with ENOSPC.
    pub no_space: Range<u64>,
}

const SECTORS: usize = BLOCK_BYTES / SECTOR_BYTES;
/// The content of a block. It shares the buffer of the write, so that neither a write nor a flush copies data.
type Block = Bytes;
/// The result of reading blocks that were never written. Opening a disk reads many megabytes of them.
static BLANK: [u8; 1 << 20] = [0; 1 << 20];

/// A simulated disk.
#[derive(Clone, Debug)]
pub struct SimDisk {
    size: u64,
    /// The blocks that survive a power cut.
    durable: BTreeMap<u64, Block>,
    /// Unflushed writes, oldest first.
    volatile: Vec<(u64, Block)>,
    /// The blocks that reads return.
    current: BTreeMap<u64, Block>,
    waiting: Vec<DiskOrder>,
    rng: Rng,
    pub faults: Faults,
    /// Bytes written so far.
    pub bytes_written: u64,
    /// Bytes read so far.
    pub bytes_read: u64,
    /// Flushes and durable writes so far.
    pub flushes: u64,
}

impl SimDisk {
    /// Creates a blank disk.
    pub fn new(size: u64, seed: u64) -> Self {
        Self {
            size,
            durable: BTreeMap::new(),
            volatile: Vec::new(),
            current: BTreeMap::new(),
            waiting: Vec::new(),
            rng: Rng(seed),
            faults: Faults::default(),
            bytes_written: 0,
            bytes_read: 0,
            flushes: 0,
        }
    }

    /// Returns the size in bytes.
    pub fn size(&self) -> u64 {
        self.size
    }
    /// Queues a request.
    pub fn order(&mut self, order: DiskOrder) {
        self.waiting.push(order);
    }
    /// Returns the queued requests.
    pub fn orders(&self) -> &[DiskOrder] {
        &self.waiting
    }
    /// Removes the queued reads, so that a test can queue them again later.
    pub fn take_reads(&mut self) -> Vec<DiskOrder> {
        self.waiting.extract_if(.., |order| matches!(order.kind, DiskOrderKind::Read { .. })).collect()
    }
    /// Returns the number of queued requests.
    pub fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// Executes one queued request, chosen at random.
    pub fn step(&mut self) -> Option<DiskDone> {
        let is_held = |order: &DiskOrder| match &order.kind {
            DiskOrderKind::Read { offset, .. } | DiskOrderKind::Write { offset, .. } => {
                self.faults.held.contains(offset)
            }
            DiskOrderKind::Flush => false,
        };
        let free: Vec<usize> = (0..self.waiting.len()).filter(|n| !is_held(&self.waiting[*n])).collect();
        if free.is_empty() {
            return None;
        }
        let order = self.waiting.swap_remove(free[self.rng.below(free.len() as u64) as usize]);
        Some(DiskDone { token: order.token, result: self.execute(order.kind) })
    }

    /// Executes one request, or fails it if a fault is injected. Error 5 is `EIO`. A failed write or flush may leave
    /// traces on the disk. Written blocks stay volatile until a flush or a durable write hardens them.
    fn execute(&mut self, kind: DiskOrderKind) -> Result<Bytes, DiskFault> {
        match kind {
            DiskOrderKind::Read { offset, len } => {
                self.read(offset, len).inspect(|_| self.bytes_read += len as u64)
            }
            DiskOrderKind::Write { offset, data, durable } => {
                if self.faults.writes || (durable && self.faults.flushes) {
                    self.leave_traces(offset, &data);
                    return Err(DiskFault::Io(5));
                }

                let touched = self.write(offset, &data)?;
                if durable {
                    self.flushes += 1;
                    self.volatile.retain(|(n, _)| !touched.contains(n));
                    touched.for_each(|n| self.harden(n));
                }
                Ok(Bytes::new())
            }
            DiskOrderKind::Flush => {
                if self.faults.flushes {
                    self.leave_traces(0, &[]);
                    return Err(DiskFault::Io(5));
                }

                self.flushes += 1;
                let touched: BTreeSet<u64> = self.volatile.drain(..).map(|(n, _)| n).collect();
                touched.into_iter().for_each(|n| self.harden(n));
                Ok(Bytes::new())
            }
        }
    }

    /// Applies [`Faults::traces`] for a failed write of `data`.
    fn leave_traces(&mut self, offset: u64, data: &[Bytes]) {
        if self.faults.traces == Traces::None {
            return;
        }

        let cached: BTreeSet<u64> = self.volatile.iter().map(|(block, _)| *block).collect();
        let lost: BTreeSet<u64> = cached.into_iter().filter(|_| self.rng.one_in(2)).collect();
        self.volatile.retain(|(block, _)| !lost.contains(block));
        for block in lost {
            self.current.insert(block, Bytes::copy_from_slice(&copy_of(self.durable.get(&block))));
        }

        let is_whole = self.rng.one_in(3);
        let blocks = data.iter().flat_map(|piece| piece.as_chunks::<BLOCK_BYTES>().0);
        for (block, new) in (offset / BLOCK_BYTES as u64..).zip(blocks) {
            let mut content = self.peek(block);
            let written = if is_whole { SECTORS } else { self.rng.below(SECTORS as u64 + 1) as usize };
            content[..written * SECTOR_BYTES].copy_from_slice(&new[..written * SECTOR_BYTES]);
            if self.faults.traces == Traces::Garbage && !is_whole && self.rng.one_in(2) {
                content.fill(if self.rng.one_in(2) { 0 } else { 0xa5 });
            }

            let content = Bytes::copy_from_slice(&content);
            self.current.insert(block, content.clone());
            self.volatile.push((block, content));
        }
    }

    fn harden(&mut self, block: u64) {
        if let Some(content) = self.current.get(&block) {
            self.durable.insert(block, content.clone());
        }
    }

    fn read(&self, offset: u64, len: usize) -> Result<Bytes, DiskFault> {
        assert!(
            offset.is_multiple_of(BLOCK_BYTES as u64) && len.is_multiple_of(BLOCK_BYTES),
            "reads are aligned"
        );
        if offset + len as u64 > self.size {
            return Err(DiskFault::Short);
        }
        let first = offset / BLOCK_BYTES as u64;
        let blocks = first..first + (len / BLOCK_BYTES) as u64;
        if self.faults.all_reads || self.faults.reads.range(blocks.clone()).next().is_some() {
            return Err(DiskFault::Io(61));
        }

        let written = self.current.range(blocks);
        match written.clone().next() {
            None if len <= BLANK.len() => return Ok(Bytes::from_static(&BLANK[..len])),
            Some((_, content)) if len == BLOCK_BYTES => return Ok(content.clone()),
            _ => {}
        }

        let mut data = Vec::with_capacity(len);
        for (n, content) in written {
            data.resize((n - first) as usize * BLOCK_BYTES, 0);
            data.extend_from_slice(content);
        }
        data.resize(len, 0);
        Ok(Bytes::from(data))
    }

    fn write(&mut self, offset: u64, data: &[Bytes]) -> Result<Range<u64>, DiskFault> {
        assert!(offset.is_multiple_of(BLOCK_BYTES as u64), "writes are aligned");
        let len: usize = data.iter().map(Bytes::len).sum();
        if offset + len as u64 > self.size {
            return Err(DiskFault::Short);
        }
        if self.faults.no_space.contains(&offset) {
            return Err(DiskFault::Io(28));
        }
        self.bytes_written += len as u64;

        let first = offset / BLOCK_BYTES as u64;
        let mut block = first;
        for piece in data {
            assert!(piece.len().is_multiple_of(BLOCK_BYTES), "pieces are whole blocks");
            for chunk in piece.as_chunks::<BLOCK_BYTES>().0 {
                let content = piece.slice_ref(chunk);
                self.current.insert(block, content.clone());
                self.volatile.push((block, content));
                block += 1;
            }
        }
        Ok(first..block)
    }

    /// Simulates a power cut. Queued writes may be partly executed, and `cut` decides which unflushed data is
    /// lost.
    pub fn power_cut(&mut self, cut: Cut) {
        for order in core::mem::take(&mut self.waiting) {
            if let DiskOrderKind::Write { offset, data, .. } = order.kind
                && cut != Cut::LoseAll
                && !self.faults.writes
            {
                // A write past the end of the disk fails without writing anything; ignore the error.
                let _ = self.write(offset, &data);
            }
        }

        for (n, content) in core::mem::take(&mut self.volatile) {
            // `kept` has one bit for each sector of the block that survives.
            let kept = match cut {
                Cut::LoseAll => 0,
                Cut::KeepAll => u64::MAX,
                Cut::Torn => match self.rng.below(3) {
                    0 => 0,
                    1 => u64::MAX,
                    _ => self.rng.draw(),
                },
            };
            if kept == u64::MAX {
                self.durable.insert(n, content);
                continue;
            }

            let mut durable = copy_of(self.durable.get(&n));
            for sector in (0..SECTORS).filter(|s| kept >> s & 1 == 1) {
                let at = sector * SECTOR_BYTES..(sector + 1) * SECTOR_BYTES;
                durable[at.clone()].copy_from_slice(&content[at]);
            }
            self.durable.insert(n, Bytes::copy_from_slice(&durable));
        }

        self.current = self.durable.clone();
    }

    /// Flips a bit, durably.
    pub fn flip_bit(&mut self, byte: u64, bit: u8) {
        let at = (byte % BLOCK_BYTES as u64) as usize;
        let block = byte / BLOCK_BYTES as u64;
        for blocks in [&mut self.current, &mut self.durable] {
            let mut content = copy_of(blocks.get(&block));
            content[at] ^= 1 << bit;
            blocks.insert(block, Bytes::copy_from_slice(&content));
        }
    }

    /// Replaces a block, durably.
    pub fn overwrite(&mut self, block: u64, content: [u8; BLOCK_BYTES]) {
        self.current.insert(block, Bytes::copy_from_slice(&content));
        self.harden(block);
    }

    /// Returns the content of a block as a read would see it.
    pub fn peek(&self, block: u64) -> [u8; BLOCK_BYTES] {
        copy_of(self.current.get(&block))
    }

    /// Returns the numbers of the non-zero blocks in a byte range.
    pub fn used_blocks(&self, bytes: Range<u64>) -> Vec<u64> {
        let blocks = self.current.range(bytes.start / BLOCK_BYTES as u64..bytes.end / BLOCK_BYTES as u64);
        blocks.filter(|(_, content)| content[..] != [0; BLOCK_BYTES]).map(|(number, _)| *number).collect()
    }

    /// Shrinks or grows the device.
    pub fn resize(&mut self, size: u64) {
        self.size = size;
        let keep = |n: &u64| *n < size / BLOCK_BYTES as u64;
        self.current.retain(|n, _| keep(n));
        self.durable.retain(|n, _| keep(n));
        self.volatile.retain(|(n, _)| keep(n));
    }
}

/// Returns a block's content, or zeros for a block that was never written.
fn copy_of(block: Option<&Block>) -> [u8; BLOCK_BYTES] {
    block.and_then(|block| block.first_chunk().copied()).unwrap_or([0; BLOCK_BYTES])
}
