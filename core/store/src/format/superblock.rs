//! The superblock: the disk's identity, its layout and the batch at which journal replay starts.
//!
//! There are two superblocks. They are written alternately, and each write is durable before the next starts.
//! The valid superblock with the higher generation is current. Either may be lost, so the store obeys the
//! limits of both. It writes no page at or above either page limit, and overwrites no batch from either tail
//! onwards.

use super::{FIRST_VERSION, Put, Reader, VERSION, has_magic, has_valid_checksum, write_checksum};
use crate::api::DiskIdentity;
use crate::journal::BatchPosition;
use crate::layout::{GROWTHS_MAX, Layout, Region};
use alloc::vec::Vec;
use holdfast_types::{BLOCK_BYTES, ClusterId, DiskId, DiskIncarnation, HostId};

const MAGIC: &[u8; 8] = b"HOLDFAST";
/// The disk offsets of the two superblocks. They lie apart, so that they share no page of flash memory.
pub const SUPERBLOCK_OFFSETS: [u64; 2] = [0, 32 << 10];

/// A decoded superblock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Superblock {
    /// The version that a build must know to open the disk. It never falls.
    pub version: u16,
    /// A counter that is incremented with each superblock write.
    pub generation: u64,
    pub identity: DiskIdentity,
    /// A nonce stored in every page and batch, so that leftovers from an earlier formatting are ignored.
    pub format_nonce: u64,
    pub layout: Layout,
    /// Pages from this number onwards have not been written since formatting.
    pub page_limit: u32,
    /// The journal batch at which replay starts: a valid batch at or before the oldest one that is still
    /// needed.
    pub tail: BatchPosition,
}

/// The reason why a block is not a valid superblock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SuperblockError {
    /// The block contains only zeros.
    Blank,
    /// The block contains foreign data or a damaged superblock.
    Damaged,
    /// The block is a superblock of a version that this build does not read.
    Version(u16),
}

impl Superblock {
    /// Encodes the superblock as one disk block.
    pub fn encode(&self) -> Vec<u8> {
        // The zero stands in for the checksum, which is written last.
        let mut buffer = Vec::with_capacity(BLOCK_BYTES);
        buffer.bytes(MAGIC);
        buffer.u32(0);
        buffer.u16(self.version);
        buffer.u16(self.identity.host.0);
        buffer.u64(self.generation);

        buffer.u128(self.identity.cluster.0);
        buffer.u128(self.identity.disk.0);
        buffer.u32(self.identity.incarnation.0);
        buffer.u32(self.page_limit);
        buffer.u64(self.identity.boot_nonce);
        buffer.u64(self.format_nonce);

        buffer.u64(self.layout.size);
        for range in [&self.layout.journal, &self.layout.metadata, &self.layout.extents] {
            buffer.u64(range.start);
            buffer.u64(range.end);
        }

        buffer.u64(self.tail.sequence);
        buffer.u64(self.tail.offset);

        // The regions that were added when the device grew follow their count and a reserved field.
        buffer.u32(self.layout.grown.len() as u32);
        buffer.u32(0);
        for range in self.layout.grown.iter().flat_map(|p| [&p.metadata, &p.extents]) {
            buffer.u64(range.start);
            buffer.u64(range.end);
        }

        buffer.resize(BLOCK_BYTES, 0);
        write_checksum(&mut buffer);
        buffer
    }

    /// Returns the disk offset for this generation.
    pub(crate) fn offset(&self) -> u64 {
        SUPERBLOCK_OFFSETS[(self.generation % 2) as usize]
    }

    /// Returns the current superblock among the blocks at [`SUPERBLOCK_OFFSETS`].
    ///
    /// Reports another version even if only one block has it, because another build has written to the disk.
    pub fn newest(blocks: &[impl AsRef<[u8]>]) -> Result<Self, SuperblockError> {
        let decoded = blocks.iter().map(|block| Self::decode(block.as_ref()));
        let rank = |decoded: &Result<Self, SuperblockError>| match decoded {
            Err(SuperblockError::Blank) => (0, 0),
            Err(SuperblockError::Damaged) => (1, 0),
            Ok(superblock) => (2, superblock.generation),
            Err(SuperblockError::Version(_)) => (3, 0),
        };
        decoded.max_by_key(rank).unwrap_or(Err(SuperblockError::Blank))
    }

    /// Decodes and validates a superblock.
    pub fn decode(block: &[u8]) -> Result<Self, SuperblockError> {
        if block.iter().all(|b| *b == 0) {
            return Err(SuperblockError::Blank);
        }
        if block.len() != BLOCK_BYTES || !has_magic(block, MAGIC) || !has_valid_checksum(block) {
            return Err(SuperblockError::Damaged);
        }
        let mut r = Reader::new(&block[12..]);
        let version = r.u16().ok_or(SuperblockError::Damaged)?;
        if !(FIRST_VERSION..=VERSION).contains(&version) {
            return Err(SuperblockError::Version(version));
        }
        Self::fields(version, &mut r).filter(Self::is_sound).ok_or(SuperblockError::Damaged)
    }

    /// Decodes the fields that follow the version, in the order of `encode`. Returns `None` if the bytes end early.
    fn fields(version: u16, reader: &mut Reader<'_>) -> Option<Self> {
        let host = HostId(reader.u16()?);
        let generation = reader.u64()?;
        let cluster = ClusterId(reader.u128()?);
        let disk = DiskId(reader.u128()?);
        let incarnation = DiskIncarnation(reader.u32()?);
        let page_limit = reader.u32()?;
        let boot_nonce = reader.u64()?;
        let format_nonce = reader.u64()?;

        let size = reader.u64()?;
        let journal = reader.u64()?..reader.u64()?;
        let metadata = reader.u64()?..reader.u64()?;
        let extents = reader.u64()?..reader.u64()?;
        let tail = BatchPosition { sequence: reader.u64()?, offset: reader.u64()? };

        // The regions that were added when the device grew follow their count and a reserved field. The loop is bounded,
        // because the count has not been validated yet.
        let mut grown = Vec::new();
        let region_count = reader.u32()? as usize;
        reader.u32()?;
        for _ in 0..region_count.min(GROWTHS_MAX + 1) {
            grown.push(Region {
                metadata: reader.u64()?..reader.u64()?,
                extents: reader.u64()?..reader.u64()?,
            });
        }

        Some(Self {
            version,
            generation,
            identity: DiskIdentity { cluster, host, disk, incarnation, boot_nonce },
            format_nonce,
            layout: Layout { size, journal, metadata, extents, grown },
            page_limit,
            tail,
        })
    }

    fn is_sound(&self) -> bool {
        let l = &self.layout;
        l.is_sound() && self.page_limit <= l.pages() && l.journal.contains(&self.tail.offset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::StoreConfig;
    use crate::layout::layout;

    fn known() -> Superblock {
        Superblock {
            version: FIRST_VERSION,
            generation: 7,
            identity: DiskIdentity {
                cluster: ClusterId(0x0102_0304),
                host: HostId(3),
                disk: DiskId(0x0a0b_0c0d),
                incarnation: DiskIncarnation(2),
                boot_nonce: 0x1111,
            },
            format_nonce: 0x2222,
            layout: layout(128 << 20, &StoreConfig::default()).expect("fits"),
            page_limit: 64,
            tail: BatchPosition { sequence: 9, offset: 0x2_0000 },
        }
    }

    #[test]
    fn the_bytes_of_a_known_superblock_do_not_change() {
        let bytes = known().encode();
        assert_eq!(crate::format::testing::hex(&bytes[..192]), GOLDEN);
        assert!(bytes[192..].iter().all(|b| *b == 0));
        assert_eq!(Superblock::decode(&bytes), Ok(known()));
    }
    const GOLDEN: &str = "\
        484f4c44464153547039ab7c090003000700000000000000040302010000000000000000000000000d0c0b0a00000000\
        000000000000000002000000400000001111000000000000222200000000000000000008000000000000010000000000\
        0000010400000000000001040000000000a0110400000000000020040000000000000008000000000900000000000000\
        000002000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000\
        ";

    #[test]
    fn a_flipped_bit_anywhere_is_seen() {
        let bytes = known().encode();
        for at in (0..BLOCK_BYTES * 8).step_by(37) {
            let mut bad = bytes.clone();
            bad[at / 8] ^= 1 << (at % 8);
            assert_eq!(Superblock::decode(&bad), Err(SuperblockError::Damaged), "bit {at}");
        }
    }

    #[test]
    fn blank_damaged_and_other_versions_are_told_apart() {
        assert_eq!(Superblock::decode(&[0; BLOCK_BYTES]), Err(SuperblockError::Blank));
        assert_eq!(Superblock::decode(&[1; BLOCK_BYTES]), Err(SuperblockError::Damaged));
        for version in (0..FIRST_VERSION).chain([VERSION + 1]) {
            let mut other = known().encode();
            other[12..14].copy_from_slice(&version.to_le_bytes());
            write_checksum(&mut other);
            assert_eq!(Superblock::decode(&other), Err(SuperblockError::Version(version)));
        }
    }

    #[test]
    fn a_disk_that_has_grown_lists_its_pieces() {
        let mut grown = known();
        (1..=GROWTHS_MAX as u64).for_each(|n| assert!(grown.layout.grow((128 << 20) + (n << 30))));
        let bytes = grown.encode();
        assert_eq!((bytes.len(), bytes[152]), (BLOCK_BYTES, GROWTHS_MAX as u8));
        assert_eq!(bytes[160..168], grown.layout.grown[0].metadata.start.to_le_bytes());
        assert_eq!(Superblock::decode(&bytes), Ok(grown.clone()));
        // A superblock is damaged if it lists too many regions, or invalid or overlapping regions.
        for (at, byte) in [(152, GROWTHS_MAX as u8 + 1), (152, 0xff), (160, 1), (160 + 32, 0)] {
            let mut bad = bytes.clone();
            bad[at] = byte;
            if at > 160 {
                bad[at..at + 8].fill(0);
            }
            write_checksum(&mut bad);
            assert_eq!(Superblock::decode(&bad), Err(SuperblockError::Damaged), "byte {at}");
        }
    }
}
