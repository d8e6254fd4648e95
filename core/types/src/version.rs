//! Requests to a store about snapshots, and about the old versions of blocks that they read
//! (docs/replication.md §5).

use crate::{BlockIndex, BlockRange, ExtentIndex, Lsn, SnapshotNumber};
use alloc::{sync::Arc, vec::Vec};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The place in a segment's log where snapshots end. They contain all earlier records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Boundary {
    pub lsn: Lsn,
    /// The last snapshot that ends here. All snapshots after the previous boundary's end here too.
    pub snapshot: SnapshotNumber,
}

/// The content that a range of snapshots reads from a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Version {
    pub block: BlockIndex,
    pub first: SnapshotNumber,
    /// The last snapshot of the range, inclusive.
    pub last: SnapshotNumber,
    pub checksum: u32,
}

impl Version {
    pub fn covers(&self, snapshot: SnapshotNumber) -> bool {
        (self.first..=self.last).contains(&snapshot)
    }
}

/// The snapshots of a volume whose blocks a store must keep. The default keeps all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeptSnapshots {
    /// The highest number that the cluster map has assigned. Higher numbers are kept, because the map may be
    /// outdated.
    pub known: SnapshotNumber,
    /// The snapshots up to `known` that exist, in ascending order.
    pub numbers: Arc<[SnapshotNumber]>,
}

impl KeptSnapshots {
    /// Returns the highest kept snapshot from `first` to `last`.
    pub fn last_in(&self, first: SnapshotNumber, last: SnapshotNumber) -> Option<SnapshotNumber> {
        let listed = || self.numbers[..self.numbers.partition_point(|n| *n <= last)].last().copied();
        if last > self.known { Some(last) } else { listed() }.filter(|number| *number >= first)
    }
}

/// A request about the snapshots of a segment's copy. The docs name the [`SnapshotAnswer`].
///
/// A copy that has not committed a snapshot's boundary refuses with [`crate::StoreRefusal::Later`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SnapshotOp {
    /// Reads a snapshot's own blocks, without those of an origin. `snapshot` may be [`SnapshotNumber::LIVE`].
    /// Answer: `Blocks`.
    Read { snapshot: SnapshotNumber, range: BlockRange },
    /// Works like `Read`, but returns no data.
    Status { snapshot: SnapshotNumber, range: BlockRange },
    /// Lists at least the extents in which the later snapshot `until` differs from `since`. Answer: `Changed`.
    Changed { since: SnapshotNumber, until: SnapshotNumber },
    /// Counts the blocks of each snapshot. Answer: `Usage`.
    Usage,
    /// Answer: `Boundaries`.
    Boundaries,
    /// Tells a learner that its live blocks are current, so that it keeps versions from now on. `base` is the
    /// LSN at which this resync began. The comparison has skipped the blocks that the records up to `after` change,
    /// so the learner must write those back first. Answer: `Resumed`.
    Resume { base: Lsn, after: Lsn, boundaries: Vec<Boundary> },
    /// Lists the first group of versions from position `from`. A listing begins at zero, where it waits until all records up
    /// to `after` have left their versions. Each version ends at its last kept snapshot. Answer: `Listed`.
    List { from: u32, after: Lsn },
    /// Finds the versions that the copy lacks. With `verify`, damaged ones count too. Answer: `Versions`.
    Missing { versions: Vec<Version>, verify: bool },
    /// Reads versions. Answer: `Versions`, without those of deleted snapshots. [`crate::LOST_BLOCK`] stands in for
    /// unreadable data.
    Fetch { versions: Vec<Version> },
    /// Stores the versions that the copy lacks or cannot read. Answer: `Installed`.
    Install {
        versions: Vec<Version>,
        /// The data, with a block for each version.
        #[serde(skip)]
        data: Vec<Bytes>,
    },
}

/// The result of a [`SnapshotOp`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SnapshotAnswer {
    Blocks {
        /// Runs of `(block count, present)` that cover the range.
        runs: Vec<(u32, bool)>,
        /// The content of the present blocks, as consecutive buffers.
        #[serde(skip)]
        data: Vec<Bytes>,
    },
    /// Extents in ascending order.
    Changed(Vec<ExtentIndex>),
    /// The usage of each kept snapshot in ascending order, and then that of [`SnapshotNumber::LIVE`].
    Usage(Vec<SnapshotUsage>),
    Boundaries(Vec<Boundary>),
    /// The learner keeps the versions that records after this LSN replace.
    Resumed(Lsn),
    Listed {
        /// Empty at the end of the list.
        versions: Vec<Version>,
        /// The position of the next group.
        next: u32,
        /// A number that changes when versions move between groups. The listing must then start over.
        moves: u64,
    },
    Versions {
        versions: Vec<Version>,
        /// The data, with a block for each version. Empty unless data was requested.
        #[serde(skip)]
        data: Vec<Bytes>,
    },
    Installed,
    /// The request failed.
    Refused(crate::StoreRefusal),
    /// These blocks failed their checksum.
    Damaged(Vec<BlockIndex>),
}

/// The blocks that a snapshot holds in one segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotUsage {
    pub snapshot: SnapshotNumber,
    pub blocks: u32,
    /// The part of `blocks` that neither another snapshot nor the live volume holds.
    pub exclusive: u32,
    /// The number of disk blocks for which this snapshot is the last holder. They become free once it and all older
    /// snapshots are deleted. The live volume holds whole extents.
    pub held_last: u32,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshots_that_the_map_does_not_know_yet_are_kept() {
        let kept = KeptSnapshots { known: SnapshotNumber(6), numbers: [2, 4].map(SnapshotNumber).into() };
        let last_in = |first, last| kept.last_in(SnapshotNumber(first), SnapshotNumber(last)).map(|n| n.0);
        assert_eq!([last_in(1, 6), last_in(1, 3), last_in(5, 7)], [Some(4), Some(2), Some(7)]);
        assert_eq!([last_in(5, 6), last_in(1, 1), last_in(3, 2), last_in(8, 7)], [None; 4]);
    }
}
