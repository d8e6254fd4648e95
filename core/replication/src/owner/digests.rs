//! Compares the block digests that two copies report for an extent during a resync.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use holdfast_types::{BlockContent, BlockDigest, BlockIndex, Lsn};

/// Returns the blocks that differ between two copies or fail their checksum. Each argument holds a commit LSN
/// and the block digests taken at that LSN. Skips blocks that were written after the lower of the two LSNs.
pub(super) fn differing(
    own: &(Lsn, Vec<BlockDigest>),
    theirs: &(Lsn, Vec<BlockDigest>),
) -> BTreeSet<BlockIndex> {
    let settled = own.0.min(theirs.0);
    let table = |blocks: &[BlockDigest]| -> BTreeMap<BlockIndex, BlockDigest> {
        blocks.iter().map(|b| (b.block, *b)).collect()
    };
    let (a, b) = (table(&own.1), table(&theirs.1));
    let every: BTreeSet<BlockIndex> = a.keys().chain(b.keys()).copied().collect();
    let differs = |block: &BlockIndex| match (a.get(block), b.get(block)) {
        (Some(x), Some(y)) if x.lsn > settled || y.lsn > settled => false,
        (Some(x), Some(y)) => !x.agrees(y) || matches!(x.content, BlockContent::Bad(_)),
        (Some(x), None) | (None, Some(x)) => x.lsn <= settled && x.content != BlockContent::Absent,
        (None, None) => false,
    };
    every.into_iter().filter(differs).collect()
}

/// Returns the blocks in `among` that fail their checksum.
pub(super) fn damaged(blocks: &[BlockDigest], among: &BTreeSet<BlockIndex>) -> Vec<BlockIndex> {
    let bad = |b: &&BlockDigest| among.contains(&b.block) && matches!(b.content, BlockContent::Bad(_));
    blocks.iter().filter(bad).map(|b| b.block).collect()
}
