//! Handling of unreadable blocks in the superblocks, the journal and the extent pages. A torn write or a
//! media defect can make a block unreadable, and neither should fail the whole disk. The failed range is read
//! again block by block, and an unreadable block is treated as damaged.
//!
//! Opening a disk tolerates one unreadable journal block: like a readable but damaged block, it hides at most
//! one batch. A few unreadable pages are also tolerated, and so are a few journal blocks after opening,
//! because other copies have their content. Beyond these limits the disk fails. The whole device may be
//! unreadable, so its content is best left untouched.

use crate::layout::BLOCK;
use alloc::vec::Vec;
use bytes::Bytes;
use holdfast_types::{BLOCK_BYTES, DiskFault};

/// Placeholder for an unreadable block. The pattern is neither blank nor a valid on-disk structure.
pub(crate) static UNREADABLE: [u8; BLOCK_BYTES] = [0xff; BLOCK_BYTES];

/// Linux error codes that indicate a media error: EIO, ENODATA, EILSEQ.
const MEDIUM_ERRORS: [i32; 3] = [5, 61, 84];

/// Maximum number of unreadable journal blocks that writeback tolerates while the disk is open.
pub(super) const MAX_UNREADABLE_BLOCKS: u32 = 16;
/// Maximum number of unreadable page slots that are tolerated when opening a disk.
pub(crate) const MAX_UNREADABLE_PAGES: usize = 16;

pub(super) fn is_medium_error(fault: DiskFault) -> bool {
    matches!(fault, DiskFault::Io(errno) if MEDIUM_ERRORS.contains(&errno))
}

/// A range that is read block by block.
#[derive(Debug)]
struct BlockwiseRead {
    offset: u64,
    len: usize,
    data: Vec<u8>,
}

/// State of the reads that open a disk. The reads run one at a time.
#[derive(Debug)]
pub(crate) struct RecoveryReads {
    max_unreadable: usize,
    offset: u64,
    len: u64,
    blockwise: Option<BlockwiseRead>,
    unreadable: Vec<(u64, DiskFault)>,
}

/// The result of one step in reading a range.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ReadStep {
    /// The data of the whole range.
    Whole(Bytes),
    /// The offset and length to read next.
    Next(u64, u64),
}

impl RecoveryReads {
    /// Creates a reader that tolerates up to `most` unreadable blocks.
    pub(crate) fn new(most: usize) -> Self {
        Self { max_unreadable: most, offset: 0, len: 0, blockwise: None, unreadable: Vec::new() }
    }

    /// Records the range that is about to be read.
    pub(crate) fn begin(&mut self, offset: u64, len: u64) {
        (self.offset, self.len) = (offset, len);
    }

    /// Returns the byte offset and the error of each unreadable block.
    pub(crate) fn unreadable(&self) -> &[(u64, DiskFault)] {
        &self.unreadable
    }

    /// Handles the result of reading the range or one of its blocks.
    pub(crate) fn done(&mut self, result: Result<Bytes, DiskFault>) -> Result<ReadStep, DiskFault> {
        let Some(mut apart) = self.blockwise.take() else {
            return match result {
                Err(fault) if is_medium_error(fault) => {
                    let (offset, len) = (self.offset, self.len as usize);
                    self.blockwise = Some(BlockwiseRead { offset, len, data: Vec::with_capacity(len) });
                    Ok(ReadStep::Next(offset, BLOCK))
                }
                result => result.map(ReadStep::Whole),
            };
        };
        let at = apart.offset + apart.data.len() as u64;
        match result {
            Ok(block) => apart.data.extend_from_slice(&block),
            Err(fault) => {
                if !self.unreadable.iter().any(|(known, _)| *known == at) {
                    if self.unreadable.len() == self.max_unreadable {
                        return Err(fault);
                    }
                    self.unreadable.push((at, fault));
                }
                apart.data.extend_from_slice(&UNREADABLE);
            }
        }
        if apart.data.len() >= apart.len {
            return Ok(ReadStep::Whole(apart.data.into()));
        }
        let next = apart.offset + apart.data.len() as u64;
        self.blockwise = Some(apart);
        Ok(ReadStep::Next(next, BLOCK))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FAULT: DiskFault = DiskFault::Io(5);

    fn block(byte: u8) -> Bytes {
        Bytes::from(alloc::vec![byte; BLOCK_BYTES])
    }

    #[test]
    fn the_limit_on_unreadable_blocks_counts_each_block_once() {
        let mut reads = RecoveryReads::new(1);
        for _ in 0..2 {
            reads.begin(3 * BLOCK, 3 * BLOCK);
            assert_eq!(reads.done(Err(FAULT)), Ok(ReadStep::Next(3 * BLOCK, BLOCK)));
            assert_eq!(reads.done(Ok(block(1))), Ok(ReadStep::Next(4 * BLOCK, BLOCK)));
            assert_eq!(reads.done(Err(FAULT)), Ok(ReadStep::Next(5 * BLOCK, BLOCK)));
            let whole = [block(1), block(0xff), block(2)].concat();
            assert_eq!(reads.done(Ok(block(2))), Ok(ReadStep::Whole(whole.into())));
            assert_eq!(reads.unreadable(), [(4 * BLOCK, FAULT)]);
        }
        reads.begin(0, 2 * BLOCK);
        assert_eq!(reads.done(Ok(block(3))), Ok(ReadStep::Whole(block(3))));
        reads.begin(5 * BLOCK, BLOCK);
        assert_eq!(reads.done(Err(FAULT)), Ok(ReadStep::Next(5 * BLOCK, BLOCK)));
        assert_eq!(reads.done(Err(FAULT)), Err(FAULT));
    }

    #[test]
    fn a_missing_or_short_device_is_not_read_blockwise() {
        for fault in [DiskFault::Io(19), DiskFault::Short] {
            let mut reads = RecoveryReads::new(1);
            reads.begin(0, 2 * BLOCK);
            assert_eq!(reads.done(Err(fault)), Err(fault));
            assert_eq!(reads.unreadable(), []);
        }
    }
}
