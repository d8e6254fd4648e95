//! A run-length encoded set of extents.

use alloc::vec::Vec;
use core::ops::Range;
use serde::{Deserialize, Serialize};

/// Later runs are left out, so that a state entry stays small. A segment's live extents need at most 513.
const MAX_RUNS: usize = 2048;

/// Pairs of the number of extents that are skipped, and the number of members that follow them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExtentRuns(Vec<(u32, u32)>);

impl ExtentRuns {
    /// Encodes ranges that are disjoint and ascending.
    pub(crate) fn new(ranges: impl Iterator<Item = Range<u32>>) -> Self {
        let (mut runs, mut end) = (Vec::<(u32, u32)>::new(), 0);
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

    pub(crate) fn contains(&self, extent: u32) -> bool {
        self.ranges().any(|range| range.contains(&extent))
    }
}
