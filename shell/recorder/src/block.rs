//! Encoding and decoding of the blocks in the recorder's ring file. Each block has its own checksum, so a
//! corrupt block does not affect the others.

use crate::record::Record;
use holdfast_checksum::crc32c;
use std::collections::BTreeMap;

/// Block size: the unit that well-behaved disks write atomically.
pub const BLOCK_BYTES: usize = 4096;
const MAGIC: &[u8; 8] = b"HFRECORD";
const VERSION: u16 = 1;
/// Offset of the first byte covered by the checksum, directly after the checksum field.
const CHECKSUM_START: usize = 12;
const HEADER_BYTES: usize = 24;
/// Size of the length prefix of each record.
const LENGTH_BYTES: usize = 2;

/// A block that is being filled.
#[derive(Clone, Debug)]
pub(crate) struct Block {
    pub(crate) number: u64,
    records: Vec<u8>,
}

impl Block {
    pub(crate) fn new(number: u64) -> Self {
        Self { number, records: Vec::with_capacity(BLOCK_BYTES - HEADER_BYTES) }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// Adds a record. Returns false if it does not fit.
    pub(crate) fn push(&mut self, record: &[u8]) -> bool {
        let has_room = HEADER_BYTES + self.records.len() + LENGTH_BYTES + record.len() <= BLOCK_BYTES;
        if has_room {
            self.records.extend((record.len() as u16).to_le_bytes());
            self.records.extend(record);
        }
        has_room
    }

    /// Returns the on-disk encoding of the block.
    pub(crate) fn bytes(&self) -> Vec<u8> {
        let mut bytes = vec![0; BLOCK_BYTES];
        bytes[..8].copy_from_slice(MAGIC);
        bytes[12..14].copy_from_slice(&VERSION.to_le_bytes());
        bytes[14..16].copy_from_slice(&(self.records.len() as u16).to_le_bytes());
        bytes[16..24].copy_from_slice(&self.number.to_le_bytes());
        bytes[HEADER_BYTES..][..self.records.len()].copy_from_slice(&self.records);
        let sum = crc32c(&bytes[CHECKSUM_START..]);
        bytes[8..12].copy_from_slice(&sum.to_le_bytes());
        bytes
    }

    /// Returns the newest valid block in `file`, which may be the whole ring file or a chunk of it.
    pub(crate) fn newest(file: &[u8]) -> Option<Self> {
        let (number, records) = valid_blocks(file).pop_last()?;
        Some(Self { number, records: records.to_vec() })
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = Record> {
        decode_records(&self.records)
    }

    /// Returns a key that sorts blocks in the order in which they were written. A block is rewritten as it
    /// fills, so for equal block numbers the longer version is newer.
    pub(crate) fn write_order(&self) -> (u64, usize) {
        (self.number, self.records.len())
    }
}

fn number<const N: usize>(bytes: &[u8], at: usize) -> Option<[u8; N]> {
    bytes.get(at..at + N)?.try_into().ok()
}

/// Returns the number and record bytes of a block, or `None` if the block is invalid.
fn parse(bytes: &[u8]) -> Option<(u64, &[u8])> {
    let is_ours = bytes.len() == BLOCK_BYTES
        && bytes.starts_with(MAGIC)
        && u16::from_le_bytes(number(bytes, 12)?) == VERSION
        && u32::from_le_bytes(number(bytes, 8)?) == crc32c(&bytes[CHECKSUM_START..]);
    if !is_ours {
        return None;
    }
    let length = usize::from(u16::from_le_bytes(number(bytes, 14)?));
    Some((u64::from_le_bytes(number(bytes, 16)?), bytes[HEADER_BYTES..].get(..length)?))
}

/// Returns the record bytes of each valid block, by block number. A block is rewritten as it fills, so the
/// file may contain several versions of it. The longest version is the latest and wins.
fn valid_blocks(file: &[u8]) -> BTreeMap<u64, &[u8]> {
    let mut blocks: BTreeMap<u64, &[u8]> = BTreeMap::new();
    for (number, records) in file.as_chunks::<BLOCK_BYTES>().0.iter().filter_map(|block| parse(block)) {
        let known = blocks.entry(number).or_default();
        if records.len() > known.len() {
            *known = records;
        }
    }
    blocks
}

/// Decodes the records of a block.
fn decode_records(mut records: &[u8]) -> impl Iterator<Item = Record> {
    let bytes = std::iter::from_fn(move || {
        let length = usize::from(u16::from_le_bytes(number(records, 0)?));
        let record = records.get(LENGTH_BYTES..)?.get(..length)?;
        records = &records[LENGTH_BYTES + length..];
        Some(record)
    });
    // Skip unknown record kinds, which a newer version may have written.
    bytes.filter_map(|record| postcard::from_bytes(record).ok())
}

/// Returns all records of a ring file in write order. The file may be partial or damaged.
pub fn records(file: &[u8]) -> impl Iterator<Item = Record> {
    valid_blocks(file).into_values().flat_map(decode_records)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::{RecordData, Vitals};

    #[test]
    fn a_block_matches_the_documented_layout() {
        let vitals = Vitals {
            boot: 1,
            up_ms: 2,
            started_ms: 3,
            next_message: 4,
            load: 5,
            busy: 6,
            ..Vitals::default()
        };
        let record = Record { at_ms: 7, data: RecordData::Vitals(vitals) };
        let bytes = postcard::to_vec(&record).expect("it has a form");
        assert_eq!(bytes, [7, 0, 1, 2, 3, 4, 5, 6, 0, 0, 0, 0, 0, 0, 0, 0]);
        let mut block = Block::new(0x0102);
        assert!(block.push(&bytes));
        let block = block.bytes();
        assert_eq!(block.len(), 4096);
        assert_eq!(&block[..8], b"HFRECORD");
        assert_eq!(block[8..12], crc32c(&block[12..]).to_le_bytes());
        assert_eq!(block[12..26], [1, 0, 18, 0, 2, 1, 0, 0, 0, 0, 0, 0, 16, 0]);
        assert_eq!(block[26..42], bytes[..]);
        assert_eq!(records(&block).collect::<Vec<_>>(), [record]);
    }
}
