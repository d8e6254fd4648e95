//! Counts the blocks that each snapshot of a copy holds, by reading all of the copy's pages.

use super::Versions;
use super::search::MissingPage;
use crate::pages::PageCache;
use crate::segment::Segment;
use alloc::{vec, vec::Vec};
use holdfast_types::{DISCARD_EXTENT, EXTENT_BLOCKS, SnapshotNumber, SnapshotUsage, VERSION_EXTENT};

/// The totals of the pages that were read so far.
#[derive(Debug)]
pub(super) struct Census {
    /// The kept snapshots, and then [`SnapshotNumber::LIVE`].
    numbers: Vec<SnapshotNumber>,
    /// For each snapshot, the number of its blocks minus the number of the previous snapshot's blocks.
    steps: Vec<i64>,
    exclusive: Vec<u32>,
    held_last: Vec<u32>,
    /// The next extent to count.
    cursor: u32,
}

impl Census {
    pub fn new(versions: &Versions) -> Self {
        let numbers: Vec<_> = versions.kept.numbers.iter().copied().chain([SnapshotNumber::LIVE]).collect();
        Self {
            steps: vec![0; numbers.len() + 1],
            exclusive: vec![0; numbers.len()],
            held_last: vec![0; numbers.len()],
            numbers,
            cursor: 0,
        }
    }

    /// Counts the blocks that each snapshot and the live volume hold, by visiting all pages of the copy. Fails with a page
    /// that is not cached, and continues there when it is called again.
    pub fn run(
        &mut self,
        segment: &Segment,
        cache: &mut PageCache,
    ) -> Result<Vec<SnapshotUsage>, MissingPage> {
        // Leave out a clone's discard bits, and the extent whose versions a compaction has copied elsewhere.
        let counts = |extent: u32| extent != DISCARD_EXTENT.0 && segment.versions.vacated != Some(extent);
        for (extent, entry) in
            segment.extents.iter_from(self.cursor).filter(|(i, e)| e.present > 0 && counts(*i))
        {
            self.cursor = extent;
            let page = cache.get(entry.page).ok_or(MissingPage(extent, entry))?;

            for (_, version) in page.versions().filter(|(_, v)| v.block.extent() != DISCARD_EXTENT) {
                self.count(version.first, version.last);
            }

            // Extents below `VERSION_EXTENT` hold live blocks. All snapshots that were taken after a block's write share
            // it.
            if page.extent < VERSION_EXTENT {
                self.held_last[self.numbers.len() - 1] += EXTENT_BLOCKS;
            }
            for i in (0..EXTENT_BLOCKS).filter(|i| page.extent < VERSION_EXTENT && page.is_present(*i)) {
                let first = segment.versions.boundary_before(page.lsns[i as usize]).snapshot.next();
                self.count(first, SnapshotNumber::LIVE);
            }
        }

        // `steps` holds the difference from one snapshot's count to the next, so a running sum gives the counts.
        let mut blocks = 0;
        let usage = |(i, snapshot): (usize, &SnapshotNumber)| {
            blocks += self.steps[i];
            SnapshotUsage {
                snapshot: *snapshot,
                blocks: blocks as u32,
                exclusive: self.exclusive[i],
                held_last: self.held_last[i],
            }
        };
        Ok(self.numbers.iter().enumerate().map(usage).collect())
    }

    fn count(&mut self, first: SnapshotNumber, last: SnapshotNumber) {
        let start = self.numbers.partition_point(|number| *number < first);
        let end = self.numbers.partition_point(|number| *number <= last).max(start);
        self.steps[start] += 1;
        self.steps[end] -= 1;
        if start < end && end < self.numbers.len() {
            self.held_last[end - 1] += 1;
        }
        if end == start + 1 {
            self.exclusive[start] += 1;
        }
    }
}
