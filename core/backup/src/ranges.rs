//! Arithmetic on lists of byte ranges that ascend and do not overlap.

use alloc::vec::Vec;
use core::ops::Range;

/// Returns the parts of `ranges` that lie in `window`.
pub fn within(ranges: &[Range<u64>], window: Range<u64>) -> impl Iterator<Item = Range<u64>> {
    let from = &ranges[ranges.partition_point(|range| range.end <= window.start)..];
    let overlapping = from.iter().take_while(move |range| range.start < window.end);
    overlapping.map(move |range| range.start.max(window.start)..range.end.min(window.end))
}

/// Returns the parts of `window` that no range covers.
pub fn gaps(ranges: &[Range<u64>], window: Range<u64>) -> Vec<Range<u64>> {
    let mut found = Vec::new();
    let mut at = window.start;

    for range in within(ranges, window.clone()) {
        append(&mut found, at..range.start);
        at = range.end;
    }
    append(&mut found, at..window.end);
    found
}

/// Adds a range after the others, and joins it with the last one if they touch. Ignores an empty range.
pub fn append(ranges: &mut Vec<Range<u64>>, range: Range<u64>) {
    match ranges.last_mut() {
        _ if range.is_empty() => {}
        Some(last) if last.end == range.start => last.end = range.end,
        _ => ranges.push(range),
    }
}

/// Returns at most `most` ranges that include all of `ranges`. The smallest gaps are closed.
pub fn coarsened(ranges: &[Range<u64>], most: usize) -> Vec<Range<u64>> {
    let mut gap_sizes: Vec<u64> = ranges.windows(2).map(|pair| pair[1].start - pair[0].end).collect();
    gap_sizes.sort_unstable();
    let largest_closed = ranges.len().checked_sub(most + 1).map_or(0, |index| gap_sizes[index]);

    let mut joined: Vec<Range<u64>> = Vec::new();
    for range in ranges {
        match joined.last_mut() {
            Some(last) if range.start - last.end <= largest_closed => last.end = range.end,
            _ => joined.push(range.clone()),
        }
    }
    joined
}

pub fn total_bytes(ranges: &[Range<u64>]) -> u64 {
    ranges.iter().map(|range| range.end - range.start).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    const RANGES: [Range<u64>; 3] = [2..4, 5..8, 20..30];

    #[test]
    fn a_window_is_divided_into_ranges_and_gaps() {
        assert_eq!(Vec::from_iter(within(&RANGES, 3..21)), [3..4, 5..8, 20..21]);
        assert_eq!(gaps(&RANGES, 3..21), [4..5, 8..20]);
        assert_eq!(gaps(&RANGES, 0..31), [0..2, 4..5, 8..20, 30..31]);
        assert_eq!(within(&RANGES, 8..20).count(), 0);
    }

    #[test]
    fn a_long_list_loses_its_smallest_gaps() {
        assert_eq!(coarsened(&RANGES, 3), RANGES);
        assert_eq!(coarsened(&RANGES, 2), [2..8, 20..30]);
    }
}
