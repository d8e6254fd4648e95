//! Decodes the fields of seSparse, the format of snapshots on VMFS 6 and of all snapshots of disks above 2 TiB.
//!
//! VMware publishes no specification. The layout is the one that QEMU reads, and tests compare the two readers. Every
//! field has eight bytes. A value that QEMU does not know is refused here too, because its meaning is unknown.

use super::{DiskError, SECTOR, Stored, little};
use core::ops::Range;

pub(super) const MAGIC: &[u8] = &0xcafe_babe_u64.to_le_bytes();
pub(super) const GRAIN_BYTES: u64 = 4096;
pub(super) const TABLE_ENTRIES: u64 = 4096;
pub(super) const ENTRY_BYTES: u64 = 8;
const TABLE_BYTES: u64 = TABLE_ENTRIES * ENTRY_BYTES;
const VERSION: u64 = 0x2_0000_0001;
const STATE_MAGIC: u64 = 0xcafe_cafe;
/// The upper half of a used entry of the directory.
const HAS_TABLE: u64 = 0x1000_0000;
/// No position lies beyond this, so sums of positions cannot overflow. VMFS has files of up to 64 TiB.
const MAX_FILE_BYTES: u64 = 1 << 50;

/// The parts of a file, as its first sector states them. All values are in bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Layout {
    pub(super) capacity: u64,
    pub(super) directory: u64,
    /// The position of the second header, which ESXi rewrites while it uses the file.
    state: u64,
    tables: u64,
    grains: u64,
}

impl Layout {
    pub(super) fn parse(head: &[u8]) -> Result<Self, DiskError> {
        let field = |index: usize| little(head, index * 8, 8);
        let sectors = |index| field(index).saturating_mul(SECTOR);

        // Fields 5 to 9 are flags and reserved. From field 10 on, pairs give the start and the size of eight parts.
        let is_known = field(1) == VERSION
            && sectors(3) == GRAIN_BYTES
            && sectors(4) == TABLE_BYTES
            && (5..10).chain(26..64).all(|index| field(index) == 0);
        if !is_known {
            return Err(DiskError::Unsupported("a snapshot in an unknown variant of seSparse"));
        }

        let layout = Self {
            capacity: sectors(2),
            state: sectors(10),
            directory: sectors(16),
            tables: sectors(18),
            grains: sectors(24),
        };
        let numbers = [layout.capacity, layout.state, layout.directory, layout.tables, layout.grains];
        let are_in_range = numbers.iter().all(|number| (1..MAX_FILE_BYTES).contains(number));
        let is_covered = layout.capacity.div_ceil(GRAIN_BYTES * TABLE_ENTRIES) <= sectors(17) / ENTRY_BYTES;
        if are_in_range && is_covered { Ok(layout) } else { Err(DiskError::Damaged("header")) }
    }

    pub(super) fn state(&self) -> Range<u64> {
        self.state..self.state + SECTOR
    }

    /// Returns the position of the table with this number.
    pub(super) fn table(&self, number: u32) -> u64 {
        self.tables + u64::from(number) * TABLE_BYTES
    }

    /// Decodes a used entry of a table. Its top four bits give its kind.
    pub(super) fn grain(&self, entry: u64) -> Result<Stored, DiskError> {
        // The low twelve bits of a grain's number are stored above the other 48.
        let number = (entry >> 48 & 0xfff) | (entry & 0xffff_ffff_ffff) << 12;
        match entry >> 60 {
            // The guest has unmapped or zeroed the grain. Either hides the parent's data.
            1 | 2 => Ok(Stored::Zeros),
            3 if number < MAX_FILE_BYTES / GRAIN_BYTES => {
                Ok(Stored::Plain(self.grains + number * GRAIN_BYTES))
            }
            _ => Err(DiskError::Damaged("grain table")),
        }
    }
}

/// Returns the number of the table that a used entry of the directory names.
pub(super) fn table_number(entry: u64) -> Option<u32> {
    (entry >> 32 == HAS_TABLE).then_some(entry as u32)
}

/// Fails if the second header says that the journal has changes which the tables lack.
pub(super) fn check_state(state: &[u8]) -> Result<(), DiskError> {
    let has_padding = state.iter().skip(32).all(|byte| *byte == 0);
    if little(state, 0, 8) != STATE_MAGIC || !has_padding {
        Err(DiskError::Damaged("second header"))
    } else if little(state, 24, 8) != 0 {
        Err(DiskError::OpenJournal)
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Directory, Piece, SparseHeader};
    use super::*;
    use alloc::{vec, vec::Vec};

    fn bytes(fields: &[u64]) -> Vec<u8> {
        fields.iter().flat_map(|field| field.to_le_bytes()).collect()
    }

    /// Returns the header of a snapshot of 62 TiB, with these fields changed.
    fn header(changes: &[(usize, u64)]) -> Result<SparseHeader, DiskError> {
        let mut fields = [0; 64];
        fields[..5].copy_from_slice(&[0xcafe_babe, VERSION, 62 << 31, 8, 64]);
        for (index, value) in
            [(10, 1), (16, 2), (17, 1 << 16), (18, 1 << 17), (24, 1 << 30)].iter().chain(changes)
        {
            fields[*index] = *value;
        }
        SparseHeader::parse(&bytes(&fields))
    }

    #[test]
    fn an_unknown_or_impossible_header_is_refused() {
        assert!(header(&[]).is_ok());
        for change in [(1, 1), (3, 16), (4, 32), (5, 1), (9, 1), (26, 1), (63, 1)] {
            assert!(matches!(header(&[change]), Err(DiskError::Unsupported(_))), "{change:?}");
        }
        for change in [(2, 0), (2, u64::MAX), (10, 0), (16, u64::MAX), (17, 63_487), (18, 0), (24, 1 << 60)] {
            assert_eq!(header(&[change]), Err(DiskError::Damaged("header")), "{change:?}");
        }
    }

    #[test]
    fn an_open_journal_is_refused() {
        assert_eq!(check_state(&bytes(&[STATE_MAGIC, 7, 9, 0])), Ok(()));
        assert_eq!(check_state(&bytes(&[STATE_MAGIC, 7, 9, 1])), Err(DiskError::OpenJournal));
        assert_eq!(check_state(&[0; 512]), Err(DiskError::Damaged("second header")));
    }

    #[test]
    fn entries_become_pieces_or_are_refused() {
        let header = header(&[]).unwrap();
        let entries = [0, 1 << 60, 2 << 60, 0x3fff << 48, 3 << 60 | 1, 3 << 60];
        let piece =
            |grains: Range<u64>, stored| Piece { range: grains.start << 12..grains.end << 12, stored };
        let plain = |number: u64| Stored::Plain((SECTOR << 30) + number * GRAIN_BYTES);
        let expected = vec![piece(1..3, Stored::Zeros), piece(3..5, plain(4095)), piece(5..6, plain(0))];
        assert_eq!(header.pieces(0, &bytes(&entries)), Ok(expected));

        for entry in [1, 4 << 60, 3 << 60 | 1 << 47] {
            assert_eq!(header.pieces(0, &bytes(&[entry])), Err(DiskError::Damaged("grain table")));
        }
        for entry in [5, 2 << 60, 1 << 60 | 1 << 32, 1 << 60 | u64::from(u32::MAX)] {
            let added = header.add_to_directory(&mut Directory::default(), &bytes(&[entry]));
            assert_eq!(added, Err(DiskError::Damaged("grain directory")));
        }
    }

    #[test]
    fn the_directory_of_the_largest_disk_takes_little_memory() {
        let header = header(&[]).unwrap();
        let place = header.directory();
        let mut entries = vec![0; (place.end - place.start) as usize];
        let last = entries.len() - 8;
        entries[last..].copy_from_slice(&bytes(&[1 << 60 | 3]));

        let mut directory = Directory::default();
        header.add_to_directory(&mut directory, &entries).unwrap();
        assert!(directory.memory_bytes() < 1 << 20);

        let end = header.capacity;
        let table = directory.get((end - 1) / header.table_span()).unwrap();
        let after = (SECTOR << 17) + 4 * TABLE_BYTES;
        assert_eq!(header.entries(table, &(end - GRAIN_BYTES..end)), Ok(Some(after - 8..after)));
    }
}
