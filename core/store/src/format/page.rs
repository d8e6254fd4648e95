//! The format of an extent page. A page stores the extent's location and, for each block, the checksum, the
//! LSN of the last change and a presence bit. Each extent that was ever modified has one page.
//!
//! An absent block with an LSN is a tombstone, which a resync transfers. Each page has two slots. The first
//! write fills both slots, and later writes alternate between them. A torn write therefore leaves the
//! previous version, which journal replay brings up to date.
//!
//! The header has its own checksum, so a page that is damaged elsewhere still identifies its extent.
//!
//! The extents from [`VERSION_EXTENT`] onwards hold old versions of blocks. In their pages, the field for a
//! block's LSN holds the version's block index and snapshot range instead.

use super::tally::VersionTally;
use super::{FIRST_VERSION, Put, Reader, has_magic, has_valid_checksum, write_checksum};
use alloc::{boxed::Box, vec::Vec};
use holdfast_checksum::crc32c;
use holdfast_types::{
    BLOCK_BYTES, BlockIndex, BlockRange, EXTENT_BLOCKS, ExtentIndex, Lsn, STORED_BLOCKS, SegmentKey,
    SnapshotNumber, VERSION_EXTENT, Version,
};

const MAGIC: &[u8; 8] = b"HFEXTENT";
/// Byte range of the header fields, which describe the page rather than its blocks. The header checksum
/// follows this range.
const HEADER_FIELDS: core::ops::Range<usize> = 12..76;
const BLOCKS: usize = EXTENT_BLOCKS as usize;
/// Offset of the block table. The bytes before it hold the header and reserved space.
const TABLE_AT: usize = 128;
const TABLE_BYTES: usize = BLOCKS / 8 + BLOCKS * 4 + BLOCKS * 8;
const _: () = assert!(TABLE_AT + TABLE_BYTES <= BLOCK_BYTES);
/// On-disk encoding of a `location` of `None`.
const NO_LOCATION: u32 = u32::MAX;
/// Upper bound of extent indexes, which keeps their block indexes within 32 bits.
pub(crate) const MAX_EXTENTS: u32 = 1 << 23;
const _: () = assert!(STORED_BLOCKS.ilog2() + 1 + 2 * SnapshotNumber::BITS <= u64::BITS);

/// A set of an extent's blocks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct BlockSet([u64; BLOCKS / 64]);

impl BlockSet {
    /// Adds blocks that lie in one extent.
    pub(crate) fn insert(&mut self, range: BlockRange) {
        let start = range.start.in_extent();
        for (word, base) in self.0.iter_mut().zip((0..).step_by(64)) {
            let below = |end: u32| !u64::MAX.unbounded_shl(end.saturating_sub(base));
            *word |= below(start + range.count) & !below(start);
        }
    }
    pub(crate) fn and(self, other: BlockSet) -> BlockSet {
        BlockSet(core::array::from_fn(|i| self.0[i] & other.0[i]))
    }
    pub(crate) fn without(self, other: BlockSet) -> BlockSet {
        BlockSet(core::array::from_fn(|i| self.0[i] & !other.0[i]))
    }
    pub(crate) fn count(self) -> u32 {
        self.0.iter().map(|word| word.count_ones()).sum()
    }
}

/// A decoded extent page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page {
    pub key: SegmentKey,
    /// An ID that distinguishes this copy from earlier, dropped copies of the segment. Pages of those copies
    /// are obsolete.
    pub life: u64,
    /// Index of the extent within its segment.
    pub extent: ExtentIndex,
    /// Disk-wide sequence number of page writes. The slot with the higher number is current. The number also holds
    /// the page's generation (`runs.rs`).
    pub sequence: u64,
    /// The disk extent that holds the present blocks.
    pub location: Option<u32>,
    /// Number of segments that share the extent.
    pub references: u32,
    /// ID of the encryption key, or zero if the blocks are not encrypted.
    pub key_id: u32,
    /// Compression method, or zero if the blocks are not compressed.
    pub compression: u32,
    /// The LSN up to which this page contains all records that change the extent.
    pub applied: Lsn,
    pub tally: VersionTally,
    /// Bitmap of the blocks that hold data.
    pub present: [u64; BLOCKS / 64],
    /// Checksum of each block that is present.
    pub checksums: [u32; BLOCKS],
    /// LSN of the last change to each block, or zero if the block was never modified.
    pub lsns: [Lsn; BLOCKS],
}

impl Page {
    /// Returns the page of an extent that was never modified.
    pub fn empty(key: SegmentKey, life: u64, extent: ExtentIndex) -> Box<Self> {
        Box::new(Self {
            key,
            life,
            extent,
            sequence: 0,
            location: None,
            references: 1,
            key_id: 0,
            compression: 0,
            applied: Lsn(0),
            tally: VersionTally::default(),
            present: [0; BLOCKS / 64],
            checksums: [0; BLOCKS],
            lsns: [Lsn(0); BLOCKS],
        })
    }

    /// Returns true if block `i` holds data.
    pub fn is_present(&self, i: u32) -> bool {
        self.present[i as usize / 64] >> (i % 64) & 1 == 1
    }
    /// Returns the number of blocks that hold data.
    pub fn present_count(&self) -> u32 {
        BlockSet(self.present).count()
    }
    /// Returns the blocks that hold data from before `lsn`.
    pub(crate) fn blocks_before(&self, lsn: Lsn) -> BlockSet {
        let older = |word: usize| (0..64).map(|bit| u64::from(self.lsns[word * 64 + bit] < lsn) << bit).sum();
        BlockSet(core::array::from_fn(older)).and(BlockSet(self.present))
    }
    /// Returns the highest LSN of any block. Versions have none.
    pub fn newest(&self) -> Lsn {
        self.lsns.iter().copied().max().filter(|_| self.extent < VERSION_EXTENT).unwrap_or_default()
    }
    /// Returns the versions that the extent holds, each with its position in the extent.
    pub fn versions(&self) -> impl Iterator<Item = (u32, Version)> {
        let count = if self.extent < VERSION_EXTENT { 0 } else { EXTENT_BLOCKS };
        (0..count).filter(|i| self.is_present(*i)).map(|i| {
            let packed = self.lsns[i as usize].0;
            let block = BlockIndex((packed >> (2 * SnapshotNumber::BITS)) as u32);
            let first = SnapshotNumber::unpack(packed >> SnapshotNumber::BITS);
            (
                i,
                Version {
                    block,
                    first,
                    last: SnapshotNumber::unpack(packed),
                    checksum: self.checksums[i as usize],
                },
            )
        })
    }
    /// Stores a version at position `i`.
    pub fn set_version(&mut self, i: u32, version: Version) {
        let pack = |high: u64, low: SnapshotNumber| high << SnapshotNumber::BITS | u64::from(low.0);
        self.set(
            i,
            Lsn(pack(pack(version.block.0.into(), version.first), version.last)),
            Some(version.checksum),
        );
    }
    /// Marks block `i` as present with checksum `checksum`, or as absent if `checksum` is `None`.
    pub fn set(&mut self, i: u32, lsn: Lsn, checksum: Option<u32>) {
        let bit = 1 << (i % 64);
        let word = &mut self.present[i as usize / 64];
        *word = if checksum.is_some() { *word | bit } else { *word & !bit };
        self.checksums[i as usize] = checksum.unwrap_or(0);
        self.lsns[i as usize] = lsn;
    }

    /// Encodes the page as one disk block.
    pub fn encode(&self, format_nonce: u64) -> Vec<u8> {
        // The first zero stands in for the block's checksum, which is written last. The second is a reserved field.
        let mut buffer = Vec::with_capacity(BLOCK_BYTES);
        buffer.bytes(MAGIC);
        buffer.u32(0);
        buffer.u16(FIRST_VERSION);
        buffer.u16(0);
        buffer.u64(format_nonce);
        buffer.u64(self.sequence);

        // The header has its own checksum, so that a page with other damage still identifies its extent.
        buffer.key(self.key);
        buffer.u64(self.life);
        buffer.u32(self.extent.0);
        buffer.u32(self.location.unwrap_or(NO_LOCATION));
        buffer.u32(self.references);
        buffer.u32(self.key_id);
        buffer.u32(self.compression);
        buffer.u32(crc32c(&buffer[HEADER_FIELDS]));

        buffer.u64(self.applied.0);
        buffer.u64(self.tally.until);
        buffer.u64(self.tally.sum);
        buffer.u64(self.tally.replaced);

        // The table describes each block of the extent: whether it is present, its checksum and its LSN.
        buffer.resize(TABLE_AT, 0);
        self.present.iter().for_each(|w| buffer.u64(*w));
        buffer.bytes(self.checksums.map(u32::to_le_bytes).as_flattened());
        buffer.bytes(self.lsns.map(|lsn| lsn.0.to_le_bytes()).as_flattened());

        buffer.resize(BLOCK_BYTES, 0);
        write_checksum(&mut buffer);
        buffer
    }

    /// Decodes a block. Returns `None` unless it is a valid page with this format nonce.
    pub fn decode(block: &[u8], format_nonce: u64) -> Option<Box<Self>> {
        if block.len() != BLOCK_BYTES || !has_magic(block, MAGIC) || !has_valid_checksum(block) {
            return None;
        }
        Self::fields(block, format_nonce)
    }

    /// Decodes the fields of a page without verifying its checksums. Returns `None` if the version, the format nonce or
    /// the extent number is wrong.
    fn fields(block: &[u8], format_nonce: u64) -> Option<Box<Self>> {
        // The magic and the checksum take the first 12 bytes.
        let mut reader = Reader::new(&block[12..]);
        if reader.u16()? != FIRST_VERSION {
            return None;
        }
        // Skip a reserved field.
        reader.u16()?;
        if reader.u64()? != format_nonce {
            return None;
        }

        let sequence = reader.u64()?;
        let key = reader.key()?;
        let life = reader.u64()?;
        let extent = ExtentIndex(reader.u32()?);
        if extent.0 >= MAX_EXTENTS {
            return None;
        }

        let mut page = Self::empty(key, life, extent);
        page.sequence = sequence;
        page.location = Some(reader.u32()?).filter(|l| *l != NO_LOCATION);
        page.references = reader.u32()?;
        page.key_id = reader.u32()?;
        page.compression = reader.u32()?;
        // Skip the header checksum.
        reader.u32()?;
        page.applied = Lsn(reader.u64()?);
        page.tally = VersionTally { until: reader.u64()?, sum: reader.u64()?, replaced: reader.u64()? };

        let mut reader = Reader::new(&block[TABLE_AT..]);
        for word in &mut page.present {
            *word = reader.u64()?;
        }
        // Opening a disk decodes every page, so these loops have no branch.
        for (checksum, bytes) in page.checksums.iter_mut().zip(reader.take(BLOCKS * 4)?.as_chunks().0) {
            *checksum = u32::from_le_bytes(*bytes);
        }
        for (lsn, bytes) in page.lsns.iter_mut().zip(reader.take(BLOCKS * 8)?.as_chunks().0) {
            *lsn = Lsn(u64::from_le_bytes(*bytes));
        }
        Some(page)
    }

    /// Recovers the summary of a torn or damaged page. Returns `None` if the block has no valid page header
    /// with this format nonce, for example because it was never written.
    pub fn salvage(block: &[u8], format_nonce: u64) -> Option<PageSummary> {
        if block.len() != BLOCK_BYTES || !has_magic(block, MAGIC) {
            return None;
        }
        let sum = block[HEADER_FIELDS.end..].first_chunk().map(|sum| u32::from_le_bytes(*sum));
        if sum != Some(crc32c(&block[HEADER_FIELDS])) {
            return None;
        }
        Self::fields(block, format_nonce).map(|page| PageSummary::from_page(&page))
    }
}

/// The facts that can be recovered from a page even if it fails its checksum. All fields except `newest` come
/// from the first sector.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PageSummary {
    pub key: SegmentKey,
    /// An ID that distinguishes this copy from earlier, dropped copies of the segment.
    pub life: u64,
    /// Index of the extent within its segment.
    pub extent: ExtentIndex,
    /// Disk-wide sequence number of the page write.
    pub sequence: u64,
    /// True if the extent holds data, not only tombstones.
    pub has_blocks: bool,
    /// The newest LSN of any block.
    pub newest: Lsn,
}

impl PageSummary {
    pub(crate) fn from_page(page: &Page) -> Self {
        Self {
            key: page.key,
            life: page.life,
            extent: page.extent,
            sequence: page.sequence,
            has_blocks: page.present_count() > 0,
            newest: page.newest(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::{SegmentId, SegmentIncarnation, VolumeId};

    fn known() -> Box<Page> {
        let key = SegmentKey {
            segment: SegmentId { volume: VolumeId(5), index: 6 },
            incarnation: SegmentIncarnation(7),
        };
        let mut page = Page::empty(key, 8, ExtentIndex(9));
        page.sequence = 10;
        page.applied = Lsn(15);
        page.location = Some(11);
        page.set(0, Lsn(12), Some(0xdead_beef));
        page.set(1, Lsn(13), None);
        page.set(255, Lsn(14), Some(1));
        page
    }

    #[test]
    fn the_bytes_of_a_known_page_do_not_change() {
        let bytes = known().encode(0x55);
        assert_eq!(crate::format::testing::hex(&bytes[..168]), GOLDEN);
        assert_eq!(bytes[1180..1184], [1, 0, 0, 0]);
        assert_eq!(bytes[1184..1200], [12, 0, 0, 0, 0, 0, 0, 0, 13, 0, 0, 0, 0, 0, 0, 0]);
        assert_eq!(Page::decode(&bytes, 0x55), Some(known()));
    }
    const GOLDEN: &str = "\
        4846455854454e54d9c979ef0900000055000000000000000a0000000000000005000000000000000600000007000000\
        0800000000000000090000000b000000010000000000000000000000746f07910f000000000000000000000000000000\
        000000000000000000000000000000000000000000000000000000000000000001000000000000000000000000000000\
        00000000000000000000000000000080efbeadde00000000\
        ";

    #[test]
    fn a_damaged_page_or_one_from_an_earlier_formatting_is_rejected() {
        let bytes = known().encode(0x55);
        assert_eq!(Page::decode(&bytes, 0x56), None);
        let mut bad = bytes.clone();
        bad[2000] ^= 1;
        assert_eq!(Page::decode(&bad, 0x55), None);
        let remains = Page::salvage(&bad, 0x55).expect("it looks like a page");
        assert_eq!((remains.extent, remains.sequence, remains.has_blocks), (ExtentIndex(9), 10, true));
        assert!(Page::salvage(&bad, 0x56).is_none() && Page::salvage(&[0; BLOCK_BYTES], 0x55).is_none());
    }

    #[test]
    fn a_page_counts_its_present_blocks_and_knows_its_highest_lsn() {
        let page = known();
        assert_eq!((page.present_count(), page.newest()), (2, Lsn(14)));
        assert!(page.is_present(0) && !page.is_present(1) && page.is_present(255));
    }
}
