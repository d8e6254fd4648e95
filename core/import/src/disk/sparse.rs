//! Finds the data in a sparse extent. A directory points to tables, and a table points to grains of data.
//!
//! Workstation and exports use the hosted form (`KDMV`). Snapshots on VMFS 5 and NFS use the ESXi form (`COWD`).
//! Snapshots on VMFS 6 use seSparse, which has the same structure with other entries.

use super::se_sparse::{self, Layout};
use super::{Descriptor, Directory, DiskError, SECTOR, little, need};
use alloc::vec::Vec;
use core::ops::Range;

const HOSTED_MAGIC: &[u8] = b"KDMV";
const ESXI_MAGIC: &[u8] = b"COWD";
const HOSTED_TABLE_ENTRIES: u64 = 512;
const ESXI_TABLE_ENTRIES: u64 = 4096;
const ENTRY_BYTES: u64 = 4;
const MAX_GRAIN_BYTES: u64 = 1 << 20;
const HAS_NEWLINE_TEST: u64 = 1;
const HAS_REDUNDANT_TABLES: u64 = 1 << 1;
const HAS_ZEROED_GRAINS: u64 = 1 << 2;
const COMPRESSED_WITH_MARKERS: u64 = 3 << 16;
/// The entry of a grain or a table that reads as zeros, whatever the parent has.
const ZEROED: u32 = 1;
/// The entry in a [`Directory`] for the first table of seSparse, which numbers its tables from zero.
const FIRST_TABLE: u32 = ZEROED + 1;
const FOOTER_MARKER: u64 = 3;
/// A compressed grain begins with its sector in the extent and its length.
const GRAIN_MARKER_BYTES: u64 = 12;

/// The header of a sparse extent. All sizes and positions are in bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SparseHeader {
    pub capacity: u64,
    /// The place of the embedded descriptor, which may be empty or blank.
    pub descriptor: Range<u64>,
    pub is_compressed: bool,
    grain: u64,
    table_entries: u64,
    directory: u64,
    redundant_directory: Option<u64>,
    least_length: u64,
    has_zeroed_grains: bool,
    is_open: bool,
    se_sparse: Option<Layout>,
}

/// A range of an extent that does not come from the parent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Piece {
    pub range: Range<u64>,
    pub stored: Stored,
}

/// The form of a piece, and its position in the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stored {
    Zeros,
    Plain(u64),
    Compressed(u64),
}

impl SparseHeader {
    /// A stream ends with a marker, a second header and another marker.
    pub const FOOTER_BYTES: u64 = 3 * SECTOR;

    /// Returns true if a file begins like a sparse extent of the hosted or the ESXi form.
    pub fn has_magic(head: &[u8]) -> bool {
        head.starts_with(HOSTED_MAGIC) || head.starts_with(ESXI_MAGIC)
    }

    /// Parses the first sector of a file.
    ///
    /// A sparse VMDK file has the hosted format or the ESXi format. Both store data in units called grains, which a
    /// directory of tables locates. `little` and `sectors` read the header field with a given offset and width, and
    /// `sectors` converts it to bytes.
    pub fn parse(head: &[u8]) -> Result<Self, DiskError> {
        need(SECTOR, head.len() as u64)?;
        if head.starts_with(se_sparse::MAGIC) {
            return Layout::parse(head).map(Self::of_se_sparse);
        }

        let sectors = |at, width| little(head, at, width).saturating_mul(SECTOR);
        let version = little(head, 4, 4);
        let flags = little(head, 8, 4);

        // The header may contain fixed line endings, which reveal a transfer in text mode.
        let passes_newline_test = flags & HAS_NEWLINE_TEST == 0 || head[73..].starts_with(b"\n \r\n");

        // The field at offset 77 names the compression: 0 for none, 1 for deflate.
        let has_known_compression = matches!(
            (flags & COMPRESSED_WITH_MARKERS, little(head, 77, 2)),
            (0, 0) | (COMPRESSED_WITH_MARKERS, 1)
        );
        let is_hosted = head.starts_with(HOSTED_MAGIC)
            && (1..=3).contains(&version)
            && little(head, 44, 4) == HOSTED_TABLE_ENTRIES
            && sectors(36, 8) <= Descriptor::MAX_BYTES
            && passes_newline_test
            && has_known_compression;

        let header = if is_hosted {
            Self {
                capacity: sectors(12, 8),
                grain: sectors(20, 8),
                descriptor: sectors(28, 8)..sectors(28, 8).saturating_add(sectors(36, 8)),
                table_entries: HOSTED_TABLE_ENTRIES,
                directory: sectors(56, 8),
                redundant_directory: Some(sectors(48, 8))
                    .filter(|at| flags & HAS_REDUNDANT_TABLES != 0 && *at != 0),
                least_length: sectors(64, 8),
                is_open: head[72] != 0,
                is_compressed: flags & COMPRESSED_WITH_MARKERS != 0,
                has_zeroed_grains: flags & HAS_ZEROED_GRAINS != 0,
                se_sparse: None,
            }
        } else if head.starts_with(ESXI_MAGIC) && version == 1 {
            Self {
                capacity: sectors(12, 4),
                grain: sectors(16, 4),
                table_entries: ESXI_TABLE_ENTRIES,
                directory: sectors(20, 4),
                redundant_directory: None,
                least_length: sectors(28, 4),
                descriptor: 0..0,
                is_open: false,
                is_compressed: false,
                has_zeroed_grains: false,
                se_sparse: None,
            }
        } else {
            return Err(DiskError::Damaged("header"));
        };

        // An ESXi header states the number of directory entries at offset 24. They must cover the whole capacity.
        let is_valid = header.grain.is_power_of_two()
            && header.grain <= MAX_GRAIN_BYTES
            && header.directory != 0
            && (is_hosted || header.capacity.div_ceil(header.table_span()) <= little(head, 24, 4));
        if is_valid { Ok(header) } else { Err(DiskError::Damaged("header")) }
    }

    fn of_se_sparse(layout: Layout) -> Self {
        Self {
            capacity: layout.capacity,
            grain: se_sparse::GRAIN_BYTES,
            table_entries: se_sparse::TABLE_ENTRIES,
            directory: layout.directory,
            redundant_directory: None,
            least_length: 0,
            descriptor: 0..0,
            is_open: false,
            is_compressed: false,
            has_zeroed_grains: false,
            se_sparse: Some(layout),
        }
    }

    /// Returns the place of the bytes for [`Self::check_journal`], if the file has a journal.
    pub fn journal_state(&self) -> Option<Range<u64>> {
        self.se_sparse.as_ref().map(Layout::state)
    }

    /// Fails if the journal is open. The tables may then lack writes that the guest has completed.
    pub fn check_journal(state: &[u8]) -> Result<(), DiskError> {
        se_sparse::check_state(state)
    }

    /// Returns true if only the footer tells where the directory is.
    pub fn needs_footer(&self) -> bool {
        self.directory == u64::MAX
    }

    /// Parses the last [`Self::FOOTER_BYTES`] of a stream.
    pub fn parse_footer(tail: &[u8]) -> Result<Self, DiskError> {
        match tail.as_chunks::<{ SECTOR as usize }>().0 {
            [marker, header, end] if little(marker, 8, 8) == FOOTER_MARKER << 32 && end[..16] == [0; 16] => {
                Self::parse(header)
            }
            _ => Err(DiskError::EndMissing("footer")),
        }
    }

    /// Checks that a file of `length` bytes can hold an extent of size `bytes`. `by` names the descriptor that lists it.
    pub fn check(&self, length: u64, bytes: u64, by: &str) -> Result<(), DiskError> {
        if self.is_open && !self.is_compressed {
            return Err(DiskError::InUse);
        } else if !(bytes..bytes + self.grain).contains(&self.capacity) {
            return Err(DiskError::Size { by: by.into(), expected: bytes, found: self.capacity });
        }
        need(self.least_length, length)
    }

    /// Returns the place of the directory in the file.
    pub fn directory(&self) -> Range<u64> {
        let entries = self.capacity.div_ceil(self.table_span());
        self.directory..self.directory.saturating_add(entries * self.entry_bytes())
    }

    /// Appends the next whole entries of the file's directory to `directory`.
    pub fn add_to_directory(&self, directory: &mut Directory, entries: &[u8]) -> Result<(), DiskError> {
        for entry in self.decode(entries) {
            let table = match self.se_sparse {
                Some(_) if entry != 0 => {
                    se_sparse::table_number(entry).and_then(|it| it.checked_add(FIRST_TABLE))
                }
                _ => Some(entry as u32),
            };
            directory.push(table.ok_or(DiskError::Damaged("grain directory"))?);
        }
        Ok(())
    }

    fn entry_bytes(&self) -> u64 {
        if self.se_sparse.is_some() { se_sparse::ENTRY_BYTES } else { ENTRY_BYTES }
    }

    /// Returns the entries of a directory or a table. An unused entry is zero.
    fn decode(&self, entries: &[u8]) -> impl Iterator<Item = u64> {
        entries.chunks_exact(self.entry_bytes() as usize).map(|entry| match *entry {
            [a, b, c, d] => u32::from_le_bytes([a, b, c, d]).into(),
            _ => entry.try_into().map_or(0, u64::from_le_bytes),
        })
    }

    /// Returns the header for the second copy of the directory and the tables, if the file has one.
    pub fn redundant(&self) -> Option<Self> {
        Some(Self { directory: self.redundant_directory?, ..self.clone() })
    }

    /// Fails if the file has no room for the tables. A small file could otherwise keep its reader busy for days.
    pub fn check_directory(&self, directory: &Directory, length: u64) -> Result<(), DiskError> {
        let tables = directory.used().iter().filter(|entry| **entry > ZEROED).count() as u64;
        need(tables * self.table_entries * self.entry_bytes(), length)
    }

    /// Returns the number of the extent's bytes that one table covers.
    pub fn table_span(&self) -> u64 {
        self.grain * self.table_entries
    }

    /// Returns the size of a grain before compression.
    pub fn grain_bytes(&self) -> u64 {
        self.grain
    }

    /// Returns the most bytes that a compressed grain takes. Deflate's fixed codes have up to nine bits.
    pub fn max_compressed_bytes(&self) -> u64 {
        self.grain + self.grain / 8 + SECTOR
    }

    /// Returns the position to which a used entry of the directory or of a table points, or `None` for zeros.
    fn position(&self, entry: u32) -> Result<Option<u64>, DiskError> {
        match entry {
            ZEROED if self.has_zeroed_grains => Ok(None),
            ZEROED => Err(DiskError::Damaged("grain table")),
            sector => Ok(Some(u64::from(sector) * SECTOR)),
        }
    }

    /// Returns the position of the table for a used entry of a [`Directory`], or `None` for zeros.
    fn table(&self, entry: u32) -> Result<Option<u64>, DiskError> {
        match &self.se_sparse {
            Some(layout) => Ok(Some(layout.table(entry.saturating_sub(FIRST_TABLE)))),
            None => self.position(entry),
        }
    }

    /// Returns the form and the position of the grain for a used entry of a table.
    fn stored(&self, entry: u64) -> Result<Stored, DiskError> {
        if let Some(layout) = &self.se_sparse {
            return layout.grain(entry);
        }
        let form = if self.is_compressed { Stored::Compressed } else { Stored::Plain };
        Ok(self.position(entry as u32)?.map_or(Stored::Zeros, form))
    }

    /// Returns true if the table `next` lies directly after the tables that cover `range`, the first of which is `first`.
    pub fn is_next_table(&self, first: u32, range: &Range<u64>, next: u32) -> bool {
        matches!(self.entries(first, range), Ok(Some(place)) if self.table(next) == Ok(Some(place.end)))
    }

    /// Returns the file range of the table entries for `range`, or `None` if `range` has only zeros. The tables for
    /// `range` must be consecutive in the file.
    pub fn entries(&self, first: u32, range: &Range<u64>) -> Result<Option<Range<u64>>, DiskError> {
        let base = range.start - range.start % self.table_span();
        let entry = |at: u64| (at - base) / self.grain * self.entry_bytes();
        Ok(self
            .table(first)?
            .map(|at| at + entry(range.start)..at + entry(range.end - 1) + self.entry_bytes()))
    }

    /// Turns the table entries for the range at `start` into pieces of whole grains, and merges adjacent pieces.
    pub fn pieces(&self, start: u64, entries: &[u8]) -> Result<Vec<Piece>, DiskError> {
        let mut pieces: Vec<Piece> = Vec::new();
        // Most tables of a thin disk are empty.
        if entries == alloc::vec![0; entries.len()] {
            return Ok(pieces);
        }
        for (grain, entry) in (start / self.grain..).zip(self.decode(entries)).filter(|(_, it)| *it != 0) {
            let range = grain * self.grain..((grain + 1) * self.grain).min(self.capacity);
            let stored = self.stored(entry)?;
            let continues = |last: &Piece| match (last.stored, stored) {
                (Stored::Plain(first), Stored::Plain(at)) => first + (range.start - last.range.start) == at,
                pair => pair == (Stored::Zeros, Stored::Zeros),
            };
            match pieces.last_mut() {
                Some(last) if last.range.end == range.start && continues(last) => last.range.end = range.end,
                _ => pieces.push(Piece { range, stored }),
            }
        }
        Ok(pieces)
    }
}

/// Returns the length of the compressed grain that begins with these bytes.
pub fn compressed_length(grain: &[u8]) -> u64 {
    GRAIN_MARKER_BYTES + little(grain, 8, 4)
}

/// Returns the zlib stream of a compressed grain, or `None` if the grain's marker names another position than `start`.
pub fn compressed_data(grain: &[u8], start: u64) -> Option<&[u8]> {
    let data = grain.get(GRAIN_MARKER_BYTES as usize..compressed_length(grain) as usize);
    data.filter(|_| little(grain, 0, 8) == start / SECTOR)
}
