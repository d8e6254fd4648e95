//! The format of the extent table that a clean stop saves in the journal (`closing.rs`). The table has a row for each
//! extent page, with all that a start would learn from that page. It is split into parts, each of which is a journal
//! entry with data blocks.

use crate::segment::ExtentEntry;
use crate::snapshots::PageIndex;
use alloc::vec::Vec;
use bytes::Bytes;
use holdfast_checksum::crc32c;
use holdfast_types::{BLOCK_BYTES, MAX_RECORD_BYTES, SegmentKey};
use serde::{Deserialize, Serialize};

/// Size in bytes from which a part takes no further row. A part is thus no larger than a record.
pub(crate) const PART_BYTES: usize = MAX_RECORD_BYTES - BLOCK_BYTES;

/// The entry for a part of the table. The rows are the first data of its batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TablePart {
    /// The boot nonce of the opening that wrote the table. Any later opening makes the table obsolete.
    pub boot_nonce: u64,
    /// The position of the part in the table, from 0.
    pub number: u32,
    pub is_last: bool,
    /// A life ID that no copy on the disk has had. Pages of dropped copies are not in the table, but may still exist.
    pub next_life: u64,
    /// The size of the rows in bytes, and their crc32c.
    pub len: u32,
    pub checksum: u32,
}

impl TablePart {
    /// Returns the entry for encoded `rows`, and its data blocks.
    pub(crate) fn new(
        boot_nonce: u64,
        number: u32,
        is_last: bool,
        next_life: u64,
        mut rows: Vec<u8>,
    ) -> (Self, Bytes) {
        let part =
            Self { boot_nonce, number, is_last, next_life, len: rows.len() as u32, checksum: crc32c(&rows) };
        rows.resize(rows.len().next_multiple_of(BLOCK_BYTES), 0);
        (part, rows.into())
    }

    /// Returns the part's rows from the data of its batch, or `None` if they are damaged.
    pub(crate) fn rows<'a>(&self, data: &'a [u8]) -> Option<&'a [u8]> {
        data.get(..self.len as usize).filter(|rows| crc32c(rows) == self.checksum)
    }
}

/// The summary of one extent page. It is encoded with postcard.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct TableRow {
    /// The segment and the life ID of the copy. `None` if they are the same as in the previous row of this part.
    pub copy: Option<(SegmentKey, u64)>,
    pub extent: u32,
    pub entry: ExtentEntry,
    pub versions: Option<PageIndex>,
}

impl TableRow {
    pub(crate) fn append_to(&self, rows: &mut Vec<u8>) {
        postcard::to_extend(self, rows).unwrap_or_else(|_| unreachable!("a row has only numbers and lists"));
    }

    /// Decodes the rows of a part.
    pub(crate) fn decode_all(mut rows: &[u8]) -> impl Iterator<Item = TableRow> {
        core::iter::from_fn(move || {
            let row;
            (row, rows) = postcard::take_from_bytes(rows).ok()?;
            Some(row)
        })
    }
}
