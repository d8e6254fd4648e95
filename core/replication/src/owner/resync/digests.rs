//! Compares the block digests that the owner and a learner report for an extent during a resync.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use holdfast_types::{BlockContent, BlockDigest, BlockIndex, Lsn};

/// The result of comparing an extent.
#[derive(Debug, Default)]
pub(super) struct Differences {
    /// Number of blocks whose data the learner lacks.
    pub to_copy: u32,
    /// True if the learner holds different intact data whose LSN is not older than the owner's. An image cannot replace
    /// such data.
    pub has_conflict: bool,
    /// Number of blocks that the learner holds although they were discarded.
    pub undiscarded: u32,
    /// Damaged blocks of the owner. They do not keep the learner out of the in-sync set, because it may be impossible to
    /// repair them.
    pub own_bad: Vec<BlockIndex>,
    /// Damaged blocks of the learner whose LSN is current. An outdated block is copied again instead.
    pub their_bad: Vec<BlockIndex>,
}

/// Compares two copies. Each argument holds a commit LSN and the block digests taken at that LSN. Skips blocks
/// that were written after the lower of the two LSNs.
pub(super) fn differences(own: &(Lsn, Vec<BlockDigest>), theirs: &(Lsn, Vec<BlockDigest>)) -> Differences {
    let (own_commit, own_digests) = own;
    let (their_commit, their_digests) = theirs;

    // Pair the digests of each block. A block that only one side lists is absent on the other.
    let mut pairs = BTreeMap::new();
    for (side, digests) in [own_digests, their_digests].into_iter().enumerate() {
        for digest in digests {
            let absent = BlockDigest { lsn: Lsn(0), content: BlockContent::Absent, ..*digest };
            pairs.entry(digest.block).or_insert([absent; 2])[side] = *digest;
        }
    }

    let lowest_commit = *own_commit.min(their_commit);
    let is_bad = |digest: &BlockDigest| matches!(digest.content, BlockContent::Bad(_));
    let mut found = Differences::default();
    for [own, theirs] in pairs.values().filter(|pair| pair.iter().all(|digest| digest.lsn <= lowest_commit)) {
        // A damaged block of theirs needs a repair only if it is current. Otherwise copying replaces it.
        let has_same_lsn = own.lsn == theirs.lsn;
        if is_bad(own) {
            found.own_bad.push(own.block);
        }
        if is_bad(theirs) && has_same_lsn {
            found.their_bad.push(own.block);
        }

        // Two intact blocks that differ are a conflict, unless their block is simply older.
        let are_intact = [own, theirs].iter().all(|digest| matches!(digest.content, BlockContent::Good(_)));
        found.has_conflict |= are_intact && theirs.lsn >= own.lsn && !own.agrees(theirs);

        if own.agrees(theirs) {
            continue;
        }
        match own.content {
            // They have the same write, and only the local block is damaged.
            BlockContent::Bad(_) if has_same_lsn => {}
            // They have missed a discard.
            BlockContent::Absent => found.undiscarded += 1,
            BlockContent::Good(_) | BlockContent::Bad(_) => found.to_copy += 1,
        }
    }

    found
}
