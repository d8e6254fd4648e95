//! The index of a copy's versions in memory. It names the one page that a read of a snapshot's block must look at.
//!
//! The versions of a block have disjoint ranges of snapshots. A snapshot therefore reads the first version whose
//! range does not end before it, or none. The index holds three bytes for each run of adjacent blocks that share a
//! page and the end of their range.

use crate::format::page::Page;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{boxed::Box, vec::Vec};
use core::ops::Range;
use holdfast_types::{BlockIndex, EXTENT_BLOCKS, STORED_BLOCKS, SnapshotNumber, VERSION_EXTENT};
use serde::{Deserialize, Serialize};

/// Number of bits in a [`Run`] that hold its length minus one. The other bits hold its first block.
const LENGTH_BITS: u32 = 5;
const _: () = assert!(STORED_BLOCKS < 1 << (24 - LENGTH_BITS));

/// A run of adjacent blocks, packed into three bytes.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Run([u8; 3]);

impl Run {
    fn new(start: u32, count: usize) -> Run {
        let [_, high, middle, low] = (start << LENGTH_BITS | (count as u32 - 1)).to_be_bytes();
        Run([high, middle, low])
    }
    fn blocks(self) -> Range<u32> {
        let packed = u32::from_be_bytes([0, self.0[0], self.0[1], self.0[2]]);
        let start = packed >> LENGTH_BITS;
        start..start + packed % (1 << LENGTH_BITS) + 1
    }
}

/// Returns the runs that overlap `blocks`.
fn overlapping(runs: &[Run], blocks: Range<u32>) -> impl Iterator<Item = Range<u32>> {
    let later = &runs[runs.partition_point(|run| run.blocks().end <= blocks.start)..];
    later.iter().map(|run| run.blocks()).take_while(move |run| run.start < blocks.end)
}

/// The versions of one page, in the index's form.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct PageIndex {
    first: SnapshotNumber,
    /// The blocks in ascending order, for each last snapshot.
    runs: Vec<(SnapshotNumber, Box<[Run]>)>,
    present: u32,
}

impl PageIndex {
    /// Returns `None` if the page lists no version.
    pub(crate) fn of(page: &Page) -> Option<PageIndex> {
        let first = page.versions().map(|(_, version)| version.first).min()?;
        let valid =
            page.versions().map(|(_, v)| (v.last, v.block.0)).filter(|(_, block)| *block < STORED_BLOCKS);
        let mut keys: Vec<(SnapshotNumber, u32)> = valid.collect();
        keys.sort_unstable();
        keys.dedup();
        let runs = |keys: &[(SnapshotNumber, u32)]| {
            let adjacent = keys.chunk_by(|a, b| a.1 + 1 == b.1).flat_map(|run| run.chunks(1 << LENGTH_BITS));
            (keys[0].0, adjacent.map(|run| Run::new(run[0].1, run.len())).collect())
        };
        Some(PageIndex {
            first,
            runs: keys.chunk_by(|a, b| a.0 == b.0).map(runs).collect(),
            present: page.present_count(),
        })
    }
}

/// The facts about a version extent, apart from its blocks.
#[derive(Debug)]
struct Summary {
    first: SnapshotNumber,
    /// The last snapshots of its versions, in ascending order.
    lasts: Box<[SnapshotNumber]>,
    present: u32,
}

#[derive(Debug, Default)]
pub(super) struct Index {
    extents: BTreeMap<u32, Summary>,
    /// The blocks by last snapshot and version extent.
    runs: BTreeMap<(SnapshotNumber, u32), Box<[Run]>>,
    /// The version extents that can take more versions, as (number of versions, extent), and their free positions.
    partial: BTreeSet<(u32, u32)>,
    room: u64,
    /// For each live extent, an upper bound of the last snapshot of its versions.
    newest: Vec<SnapshotNumber>,
    /// Number of changes so far. Results of [`Index::find`] are valid until it grows.
    changes: u64,
}

impl Index {
    /// Replaces the index entry of a version extent. The extent accepts more versions only if `has_location` is true.
    pub fn set(&mut self, extent: u32, page: Option<PageIndex>, has_location: bool) {
        self.changes += 1;
        self.close(extent);
        for last in self.extents.remove(&extent).into_iter().flat_map(|old| old.lasts) {
            self.runs.remove(&(last, extent));
        }
        let Some(PageIndex { first, runs, present }) = page else { return };
        if has_location && present < EXTENT_BLOCKS {
            self.partial.insert((present, extent));
            self.room += u64::from(EXTENT_BLOCKS - present);
        }
        self.extents
            .insert(extent, Summary { first, lasts: runs.iter().map(|(last, _)| *last).collect(), present });
        self.newest.resize(VERSION_EXTENT.0 as usize, SnapshotNumber::NONE);
        for (last, runs) in runs {
            for block in runs.iter().map(|run| run.blocks()).flat_map(|run| [run.start, run.end - 1]) {
                let newest = &mut self.newest[(block / EXTENT_BLOCKS) as usize];
                *newest = last.max(*newest);
            }
            self.runs.insert((last, extent), runs);
        }
    }

    /// Returns the versions of a version extent.
    pub fn get(&self, extent: u32) -> Option<PageIndex> {
        let Summary { first, lasts, present } = self.extents.get(&extent)?;
        let runs =
            lasts.iter().filter_map(|last| Some((*last, self.runs.get(&(*last, extent))?.clone()))).collect();
        Some(PageIndex { first: *first, runs, present: *present })
    }

    /// Removes a version extent and returns its versions.
    pub fn take(&mut self, extent: u32) -> Option<PageIndex> {
        self.get(extent).inspect(|_| self.set(extent, None, false))
    }

    /// Stops adding versions to a version extent.
    pub fn close(&mut self, extent: u32) {
        if let Some(old) = self.extents.get(&extent).filter(|old| self.partial.remove(&(old.present, extent)))
        {
            self.room -= u64::from(EXTENT_BLOCKS - old.present);
        }
    }

    pub fn contains(&self, extent: u32) -> bool {
        self.extents.contains_key(&extent)
    }
    pub fn changes(&self) -> u64 {
        self.changes
    }
    pub fn room(&self) -> u64 {
        self.room
    }
    /// Returns the extents that can take more versions, emptiest first, as (number of versions, extent).
    pub fn partial(&self) -> impl Iterator<Item = (u32, u32)> {
        self.partial.iter().copied()
    }
    /// Returns each version extent with the first and the last snapshot of its versions.
    pub fn ranges(&self) -> impl Iterator<Item = (u32, SnapshotNumber, SnapshotNumber)> {
        self.extents
            .iter()
            .map(|(extent, held)| (*extent, held.first, held.lasts.last().copied().unwrap_or_default()))
    }
    /// Returns true if [`Index::has_versions`] is false for all extents and snapshots.
    pub fn is_unused(&self) -> bool {
        self.newest.is_empty()
    }
    /// Returns true if a live extent may have a version for `snapshot` or a later one.
    pub fn has_versions(&self, extent: u32, snapshot: SnapshotNumber) -> bool {
        self.newest.get(extent as usize).is_some_and(|newest| *newest >= snapshot)
    }

    /// Returns the runs that overlap `blocks` and whose versions end with snapshot `last`.
    pub fn ending_with(&self, last: SnapshotNumber, blocks: Range<u32>) -> impl Iterator<Item = Range<u32>> {
        self.runs
            .range((last, 0)..=(last, u32::MAX))
            .flat_map(move |(_, runs)| overlapping(runs, blocks.clone()))
    }

    /// Returns, for each sought block of a snapshot, the only version extent that can hold it, if there is one.
    pub fn find(
        &self,
        sought: impl Iterator<Item = (SnapshotNumber, BlockIndex)>,
    ) -> BTreeMap<(SnapshotNumber, BlockIndex), u32> {
        let mut by_snapshot: BTreeMap<SnapshotNumber, BTreeSet<u32>> = BTreeMap::new();
        for (snapshot, block) in
            sought.filter(|(snapshot, block)| self.has_versions(block.extent().0, *snapshot))
        {
            by_snapshot.entry(snapshot).or_default().insert(block.0);
        }
        let mut found = BTreeMap::new();
        for (snapshot, mut blocks) in by_snapshot {
            for ((_, extent), runs) in self.runs.range((snapshot, 0)..) {
                let Some((first, last)) = blocks.first().copied().zip(blocks.last().copied()) else { break };
                for run in overlapping(runs, first..last + 1) {
                    found.extend(
                        blocks
                            .extract_if(run, |_| true)
                            .map(|block| ((snapshot, BlockIndex(block)), *extent)),
                    );
                }
            }
        }
        found
    }
}
