//! Ranges of logical blocks from a CDB, checked against the size of the unit.

use crate::{Sense, SenseCode, unit::LOGICAL_BLOCK_BYTES};

/// A range of logical blocks within the unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Extent {
    pub lba: u64,
    pub blocks: u64,
}

impl Extent {
    //= SBC-4 4.26
    /// Returns the range, or LBA OUT OF RANGE if it extends beyond a unit of `capacity` blocks.
    pub fn checked(capacity: u64, lba: u64, blocks: u64) -> Result<Extent, Sense> {
        let end = lba.checked_add(blocks);
        if end.is_none_or(|end| end > capacity) {
            return Err(Sense::illegal(SenseCode::LBA_OUT_OF_RANGE));
        }
        Ok(Extent { lba, blocks })
    }
    /// Returns the start offset in bytes.
    pub fn offset(&self) -> u64 {
        self.lba * u64::from(LOGICAL_BLOCK_BYTES)
    }
    /// Returns the length in bytes.
    pub fn bytes(&self) -> u64 {
        self.blocks * u64::from(LOGICAL_BLOCK_BYTES)
    }
    /// Splits the range into a first part of at most `blocks` blocks and the rest.
    pub fn split(self, blocks: u64) -> (Extent, Extent) {
        let first = self.blocks.min(blocks);
        let rest = Extent { lba: self.lba + first, blocks: self.blocks - first };
        (Extent { lba: self.lba, blocks: first }, rest)
    }
}
