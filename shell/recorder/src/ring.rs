//! The ring: where in the file a record goes. Pure: it says what is to be written, and whoever does it tells once that is durable.
//!
//! The block that is being filled is written each second, whole, to one of two drafts in turn, and once it is full to its place. So
//! no write touches the only copy of anything, whatever a disk makes of a sector whose power fails in the midst of it.

use crate::block::{BLOCK_BYTES, Block};
use crate::record::Record;

/// Blocks at the start of the file that have the newest records in turn.
const DRAFTS: u64 = 2;

/// Bytes that go there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Write {
    /// The first byte in the file.
    pub(crate) offset: u64,
    /// What is to stand there, one block.
    pub(crate) bytes: Vec<u8>,
}

/// See the module's text.
#[derive(Debug)]
pub(crate) struct Ring {
    /// Blocks of the file that are no drafts.
    slots: u64,
    block: Block,
    /// Which draft is written next: the other one has the newest records.
    draft: u64,
}

impl Ring {
    /// In a file of that length, going on behind its newest block. Also what is to be durable before anything else is written: that block
    /// may be in a draft only. None: the file is too short for a ring.
    pub(crate) fn open(length: u64, newest: Option<&Block>) -> Option<(Self, Option<Write>)> {
        let places = (length / BLOCK_BYTES as u64).checked_sub(DRAFTS).filter(|places| *places > 0)?;
        let next = newest.map_or(0, |newest| newest.number.saturating_add(1));
        let ring = Self { slots: places, block: Block::new(next), draft: 0 };
        let first = newest.map(|newest| ring.final_write(newest));
        Some((ring, first))
    }

    /// Adds records: what is to be written for them, in any order.
    pub(crate) fn append(&mut self, records: &[Record]) -> Vec<Write> {
        let mut writes = Vec::new();
        for record in records {
            // Into memory, and of types that have a form in postcard: it does not fail.
            let Ok(record) = postcard::to_allocvec(record) else { continue };
            if !self.block.push(&record) && !self.block.is_empty() {
                writes.push(self.final_write(&self.block));
                self.block = Block::new(self.block.number.saturating_add(1));
                self.block.push(&record);
            }
        }
        writes.push(Write { offset: self.draft * BLOCK_BYTES as u64, bytes: self.block.bytes() });
        writes
    }

    /// What was to be written last is durable.
    pub(crate) fn flushed(&mut self) {
        self.draft = (self.draft + 1) % DRAFTS;
    }

    fn final_write(&self, block: &Block) -> Write {
        let place = DRAFTS + block.number % self.slots;
        Write { offset: place * BLOCK_BYTES as u64, bytes: block.bytes() }
    }
}

#[cfg(test)]
mod tests;
