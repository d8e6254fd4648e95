//! The list of a copy's pages in its state entry (docs/design/store.md#pages).
//!
//! The list names each extent that has a page, and that page's *generation*: the number of its writes, modulo
//! [`GENERATIONS`]. A start can thus tell that a page is missing, or that the disk has dropped its last writes.

use alloc::vec::Vec;
use core::ops::Range;
use serde::{Deserialize, Serialize};

/// Maximum number of runs in a list. Further runs and their generations are left out, so that a state entry stays small. A
/// segment's live extents need at most 513 runs.
const MAX_RUNS: usize = 2048;
const MAX_GENERATIONS: usize = 1 << 16;
/// Number of page generations. A page's generation is its sequence number modulo this constant.
const GENERATIONS: u64 = 16;

/// Returns the sequence number for a page write. `last` is the sequence number of the disk's last page write. `previous`
/// is that of the page version which the write replaces.
pub(crate) fn next_sequence(last: u64, previous: u64) -> u64 {
    (last / GENERATIONS + 1) * GENERATIONS + (previous + 1) % GENERATIONS
}

/// A set of extents, as pairs of the number of extents that are skipped and the number of members that follow them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExtentRuns(Vec<(u32, u32)>);

impl ExtentRuns {
    /// Encodes ranges that are disjoint and ascending.
    pub(crate) fn new(ranges: impl Iterator<Item = Range<u32>>) -> Self {
        let mut runs = Vec::<(u32, u32)>::new();
        let mut end = 0;
        for range in ranges {
            match runs.last_mut() {
                Some((_, count)) if range.start == end => *count += range.end - range.start,
                _ => runs.push((range.start - end, range.end - range.start)),
            }
            end = range.end;
        }
        runs.truncate(MAX_RUNS);
        Self(runs)
    }

    pub(crate) fn ranges(&self) -> impl Iterator<Item = Range<u32>> {
        self.0.iter().scan(0_u32, |end, (skipped, count)| {
            let start = end.saturating_add(*skipped);
            *end = start.saturating_add(*count);
            Some(start..*end)
        })
    }

    /// Returns the number of members before `extent`, if it is a member itself.
    pub(crate) fn position(&self, extent: u32) -> Option<usize> {
        let mut before = 0;
        for range in self.ranges() {
            if range.contains(&extent) {
                return Some(before + (extent - range.start) as usize);
            }
            before += range.len();
        }
        None
    }
}

/// The durable pages of a copy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PageList {
    pub(crate) extents: ExtentRuns,
    /// An upper bound of the pages' sequence numbers. A page with a higher one was written after this list.
    pub(crate) newest: u64,
    /// The generation of each page in four bits, the first in the low half of a byte.
    generations: Vec<u8>,
}

impl PageList {
    /// Lists the pages of `extents`, which have these sequence numbers.
    pub(crate) fn new(extents: ExtentRuns, sequences: impl Iterator<Item = u64>) -> Self {
        let mut list = Self { extents, ..Self::default() };
        for (position, sequence) in sequences.enumerate() {
            list.newest = list.newest.max(sequence);
            let generation = (sequence % GENERATIONS) as u8;
            match list.generations.get_mut(position / 2) {
                Some(pair) => *pair |= generation << 4,
                None if position < MAX_GENERATIONS => list.generations.push(generation),
                None => {}
            }
        }
        list
    }

    /// Returns true if the extent's page with this sequence number is older than the listed one.
    pub(crate) fn is_outdated(&self, extent: u32, sequence: u64) -> bool {
        let listed = |position: usize| Some(self.generations.get(position / 2)? >> (position % 2 * 4) & 0xf);
        sequence <= self.newest
            && self
                .extents
                .position(extent)
                .and_then(listed)
                .is_some_and(|listed| u64::from(listed) != sequence % GENERATIONS)
    }
}
