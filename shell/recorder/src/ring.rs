//! The layout of the ring file. This module performs no I/O: it returns the writes to make, and the caller
//! reports when they are durable.
//!
//! The file starts with two draft slots, followed by the slots of the ring. Every second, the partly filled
//! current block is written to one of the draft slots, alternating between them. Once the block is full, it
//! is written to its final slot in the ring. No write overwrites the only copy of a recent record, so a write
//! torn by a power cut cannot destroy that record.

use crate::block::{BLOCK_BYTES, Block};
use crate::record::Record;

/// Number of draft slots at the start of the file. The partly filled current block is written to them
/// alternately, so a torn write leaves its previous version intact.
const DRAFTS: u64 = 2;

/// A block write for the caller to execute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Write {
    /// Byte offset in the file.
    pub(crate) offset: u64,
    /// The contents of one block.
    pub(crate) bytes: Vec<u8>,
}

/// The write state of the ring file: the block that is being filled, and where to write it next.
#[derive(Debug)]
pub(crate) struct Ring {
    /// Number of slots for full blocks in the file. The `DRAFTS` slots for the partly filled block are not
    /// counted.
    slots: u64,
    block: Block,
    /// Index of the draft slot that receives the next version of `block`. The other draft slot holds the last
    /// durable version.
    draft: u64,
}

impl Ring {
    /// Opens a ring in a file of `length` bytes, continuing after the block `newest`. Returns `None` if the
    /// file is too short.
    ///
    /// Also returns a write that copies `newest` to its final slot. The caller must make this write durable
    /// first, because `newest` may exist only in a draft slot, which later writes overwrite.
    pub(crate) fn open(length: u64, newest: Option<&Block>) -> Option<(Self, Option<Write>)> {
        let places = (length / BLOCK_BYTES as u64).checked_sub(DRAFTS).filter(|places| *places > 0)?;
        let next = newest.map_or(0, |newest| newest.number.saturating_add(1));
        let ring = Self { slots: places, block: Block::new(next), draft: 0 };
        let first = newest.map(|newest| ring.final_write(newest));
        Some((ring, first))
    }

    /// Adds records and returns the resulting writes, which may be executed in any order.
    pub(crate) fn append(&mut self, records: &[Record]) -> Vec<Write> {
        let mut writes = Vec::new();
        for record in records {
            // Serialising these types to memory with postcard cannot fail.
            let Ok(record) = postcard::to_vec(record) else { continue };
            if !self.block.push(&record) && !self.block.is_empty() {
                writes.push(self.final_write(&self.block));
                self.block = Block::new(self.block.number.saturating_add(1));
                self.block.push(&record);
            }
        }
        writes.push(Write { offset: self.draft * BLOCK_BYTES as u64, bytes: self.block.bytes() });
        writes
    }

    /// Switches to the other draft slot. Call this once the writes from the last `append` are durable.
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
