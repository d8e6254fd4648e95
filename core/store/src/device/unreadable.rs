//! Handling of unreadable blocks in the superblocks, the journal and the extent pages. A torn write or a
//! media defect can make a block unreadable, and neither should fail the whole disk. The failed range is read
//! again block by block, and an unreadable block is treated as damaged.
//!
//! Only a few such blocks are tolerated, here and in `recovery/reads.rs`. Beyond these limits the disk fails. The
//! whole device may be unreadable, so its content is best left untouched.

use holdfast_types::{BLOCK_BYTES, DiskFault};

/// Placeholder for an unreadable block. The pattern is neither blank nor a valid on-disk structure.
pub(crate) static UNREADABLE: [u8; BLOCK_BYTES] = [0xff; BLOCK_BYTES];

/// Linux error codes that indicate a media error: EIO, ENODATA, EILSEQ.
const MEDIUM_ERRORS: [i32; 3] = [5, 61, 84];

/// Maximum number of unreadable journal blocks that writeback tolerates while the disk is open.
pub(super) const MAX_UNREADABLE_BLOCKS: u32 = 16;

pub(crate) fn is_medium_error(fault: DiskFault) -> bool {
    matches!(fault, DiskFault::Io(errno) if MEDIUM_ERRORS.contains(&errno))
}
