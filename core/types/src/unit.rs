//! Units of size.
//!
//! - A sector is the smallest unit that initiators can address.
//! - A block is the unit of checksums, of the log and of a replica's state.
//! - An extent is the unit of allocation on a disk.
//! - A segment is the unit of placement.

use core::fmt;
use serde::{Deserialize, Serialize};

/// Bytes in a block: the unit of checksums, of log records and of versions.
pub const BLOCK_BYTES: usize = 4096;
/// Bytes in a sector: the smallest piece an initiator may address. The owner merges sectors into blocks.
pub const SECTOR_BYTES: usize = 512;
/// Bytes in an extent: the unit of allocation on a disk, 256 blocks.
pub const EXTENT_BYTES: usize = 1 << 20;
/// Bytes in a segment: the unit of placement, replication, ownership and recovery.
pub const SEGMENT_BYTES: u64 = 1 << 30;
/// Blocks in an extent.
pub const EXTENT_BLOCKS: u32 = (EXTENT_BYTES / BLOCK_BYTES) as u32;
/// Blocks in a segment.
pub const SEGMENT_BLOCKS: u32 = (SEGMENT_BYTES / BLOCK_BYTES as u64) as u32;
/// Extents in a segment.
pub const SEGMENT_EXTENTS: u32 = (SEGMENT_BYTES / EXTENT_BYTES as u64) as u32;
/// The extent after a segment's data. In a clone it holds one bit for each block, set once the block has been
/// discarded. An absent block whose bit is clear is read from the clone's origin (docs/design/snapshots.md#clones).
pub const DISCARD_EXTENT: ExtentIndex = ExtentIndex(SEGMENT_EXTENTS);
/// Blocks that a log record can address: the segment's data and [`DISCARD_EXTENT`].
pub const STORED_BLOCKS: u32 = SEGMENT_BLOCKS + EXTENT_BLOCKS;
/// The first of the extents in which a store keeps old versions of blocks.
pub const VERSION_EXTENT: ExtentIndex = ExtentIndex(SEGMENT_EXTENTS + 1);
/// Bits in one block of [`DISCARD_EXTENT`].
pub const DISCARD_BITS_PER_BLOCK: u32 = BLOCK_BYTES as u32 * 8;
/// Maximum payload of a log record. The gateway splits larger requests.
pub const MAX_RECORD_BYTES: usize = 1 << 20;

const _: () = assert!(BLOCK_BYTES.is_multiple_of(SECTOR_BYTES));
const _: () = assert!(EXTENT_BYTES.is_multiple_of(BLOCK_BYTES));
const _: () = assert!(SEGMENT_BYTES.is_multiple_of(EXTENT_BYTES as u64));

/// Index of a block within its segment, from 0 to [`SEGMENT_BLOCKS`] - 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct BlockIndex(pub u32);

impl BlockIndex {
    /// Returns the extent that contains this block.
    pub const fn extent(self) -> ExtentIndex {
        ExtentIndex(self.0 / EXTENT_BLOCKS)
    }
    /// Returns the block's index within its extent.
    pub const fn in_extent(self) -> u32 {
        self.0 % EXTENT_BLOCKS
    }
    /// Returns the index advanced by `count` blocks.
    pub const fn plus(self, count: u32) -> BlockIndex {
        BlockIndex(self.0 + count)
    }
    /// Returns the block's byte offset within the segment.
    pub const fn byte_offset(self) -> u64 {
        self.0 as u64 * BLOCK_BYTES as u64
    }
}

/// Index of an extent within its segment, from 0 to [`SEGMENT_EXTENTS`] - 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ExtentIndex(pub u32);

impl ExtentIndex {
    pub const fn first_block(self) -> BlockIndex {
        BlockIndex(self.0 * EXTENT_BLOCKS)
    }
}

/// A contiguous range of blocks in a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlockRange {
    pub start: BlockIndex,
    pub count: u32,
}

impl BlockRange {
    pub const fn new(start: BlockIndex, count: u32) -> Self {
        Self { start, count }
    }
    /// Returns the first block after the range.
    pub const fn end(self) -> BlockIndex {
        BlockIndex(self.start.0 + self.count)
    }
    pub const fn overlaps(self, other: BlockRange) -> bool {
        self.start.0 < other.end().0 && other.start.0 < self.end().0
    }
    /// Returns the length of the range in bytes.
    pub const fn bytes(self) -> usize {
        self.count as usize * BLOCK_BYTES
    }
    pub fn blocks(self) -> impl Iterator<Item = BlockIndex> {
        (self.start.0..self.end().0).map(BlockIndex)
    }
    /// Iterates over the extents that the range touches.
    pub fn extents(self) -> impl Iterator<Item = ExtentIndex> {
        let first = self.start.extent().0;
        let end = if self.count == 0 { first } else { self.end().0.div_ceil(EXTENT_BLOCKS) };
        (first..end).map(ExtentIndex)
    }
    /// Splits the range at the borders of extents.
    pub fn by_extent(self) -> impl Iterator<Item = (ExtentIndex, BlockRange)> {
        let mut at = self.start.0;
        let end = self.end().0;
        core::iter::from_fn(move || {
            if at >= end {
                return None;
            }
            let extent = BlockIndex(at).extent();
            let stop = end.min(extent.first_block().0 + EXTENT_BLOCKS);
            let part = BlockRange::new(BlockIndex(at), stop - at);
            at = stop;
            Some((extent, part))
        })
    }
    /// Returns true if the range fits within a segment's [`STORED_BLOCKS`].
    pub const fn in_segment(self) -> bool {
        self.start.0 <= STORED_BLOCKS && self.count <= STORED_BLOCKS - self.start.0
    }
    /// Returns the blocks of [`DISCARD_EXTENT`] that hold the bits of this range, which must not be empty.
    pub const fn discard_bits(self) -> BlockRange {
        let first = self.start.0 / DISCARD_BITS_PER_BLOCK;
        let count = self.end().0.div_ceil(DISCARD_BITS_PER_BLOCK) - first;
        BlockRange { start: DISCARD_EXTENT.first_block().plus(first), count }
    }
    /// Returns the smallest block range that covers `len` bytes at byte `offset` of the segment.
    pub const fn covering(offset: u64, len: u64) -> BlockRange {
        let first = offset / BLOCK_BYTES as u64;
        let end = (offset + len).div_ceil(BLOCK_BYTES as u64);
        BlockRange { start: BlockIndex(first as u32), count: (end - first) as u32 }
    }
}

/// A byte count with a human-readable `Display`. Uses the largest unit in which the value is at least 1, with
/// two decimals for fractional values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Size(pub u64);

impl fmt::Display for Size {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const UNITS: [(char, u32); 5] = [('P', 50), ('T', 40), ('G', 30), ('M', 20), ('K', 10)];
        let Some((letter, shift)) = UNITS.iter().find(|(_, shift)| self.0 >> shift > 0) else {
            return write!(f, "{} B", self.0);
        };
        let one = 1_u64 << shift;
        match self.0.is_multiple_of(one) {
            true => write!(f, "{} {letter}iB", self.0 / one),
            false => write!(f, "{:.2} {letter}iB", self.0 as f64 / one as f64),
        }
    }
}
