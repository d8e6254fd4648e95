//! Asks the copies of segments what snapshots contain.

use futures::{FutureExt, StreamExt, TryFutureExt, stream};
use holdfast_api::size::show;
use holdfast_api::snapshots::SpaceUsage;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_backup_core::ranges;
use holdfast_cluster::ClusterMap;
use holdfast_engine::{Input, SnapshotQuery};
use holdfast_host::Shared;
use holdfast_host::tasks::worker::deleted;
use holdfast_storage::volumes::{ask_segment, losses::lost_ranges};
use holdfast_types::{
    BLOCK_BYTES, EXTENT_BYTES, SEGMENT_BYTES, SegmentId, SnapshotAnswer, SnapshotId, SnapshotUsage, VolumeId,
};
use std::collections::BTreeMap;
use std::ops::Range;

/// Maximum number of segments with data that are asked at once. Their answers may need reads.
const MAX_CONCURRENT_QUERIES: usize = 16;
/// Maximum number of segments with little or no data that are asked at once. A large volume has thousands of them.
const MAX_CONCURRENT_EMPTY_QUERIES: usize = 256;
/// The reported size up to which [`own_bytes`] counts a segment's extents. Smaller sizes are reported too coarsely.
const MAX_COUNTED_BYTES: u64 = 32 << 20;

/// Calls `ask` for the `indexes` of a volume's segments, and returns the answers by index. Ends at the first error.
pub(super) async fn ask_each<T, E, F: Future<Output = Result<T, E>>>(
    map: &ClusterMap,
    volume: VolumeId,
    indexes: Range<u32>,
    ask: impl Fn(SegmentId) -> F,
) -> Result<BTreeMap<u32, T>, E> {
    let (empty, written): (Vec<u32>, Vec<u32>) =
        indexes.partition(|index| map.copy_bytes(SegmentId { volume, index: *index }) == 0);

    let mut all = BTreeMap::new();
    for (group, at_once) in [(empty, MAX_CONCURRENT_EMPTY_QUERIES), (written, MAX_CONCURRENT_QUERIES)] {
        let numbered = |index: u32| ask(SegmentId { volume, index }).map(move |answer| (index, answer));
        let mut answers = stream::iter(group).map(numbered).buffer_unordered(at_once);
        while let Some((index, answer)) = answers.next().await {
            all.insert(index, answer?);
        }
    }
    Ok(all)
}

/// Returns runs of `(block count, present)` that cover a segment.
pub(super) async fn blocks(
    shared: &Shared,
    segment: SegmentId,
    query: SnapshotQuery,
) -> Result<Vec<(u32, bool)>, ApiError> {
    match ask_segment(shared, segment, query).await {
        Ok(Some(SnapshotAnswer::Blocks { runs, .. })) => Ok(runs),
        _ => Err(unanswered(shared, segment)),
    }
}

fn unanswered(shared: &Shared, segment: SegmentId) -> ApiError {
    if !shared.map().volumes.contains_key(&segment.volume) {
        return deleted();
    }
    let what = format!("no copy of segment {} of the volume, or of its origin, answers", segment.index);
    ApiError::new(ErrorKind::Unavailable, what)
}

/// Returns the ascending byte ranges that a state cannot read, because their segment was lost.
pub async fn lost(shared: &Shared, map: &ClusterMap, state: SnapshotId) -> Result<Vec<Range<u64>>, ApiError> {
    let mut found = Vec::new();
    for index in map.segments_with_losses(state) {
        lost_in_segment(shared, state, index)
            .await?
            .into_iter()
            .for_each(|range| ranges::append(&mut found, range));
    }
    Ok(found)
}

/// Says that whatever gets the content of these states cannot read all of it. Says nothing if no copy answers.
pub async fn lost_blocks_warning(shared: &Shared, map: &ClusterMap, states: &[SnapshotId]) -> Option<String> {
    let mut sentences = Vec::new();
    for state in states {
        let ranges = lost(shared, map, *state).await.unwrap_or_default();
        let bytes = ranges.iter().map(|range| range.end - range.start).sum();
        let Some(name) = map.export_name(state.volume).filter(|_| bytes > 0) else { continue };
        sentences
            .push(format!("{} of this data from volume {name} are lost, and cannot be read.", show(bytes)));
    }
    (!sentences.is_empty()).then(|| sentences.join(" "))
}

/// Works like [`lost`], for one segment.
pub async fn lost_in_segment(
    shared: &Shared,
    state: SnapshotId,
    index: u32,
) -> Result<Vec<Range<u64>>, ApiError> {
    let segment = SegmentId { volume: state.volume, index };
    lost_ranges(shared, state, index).await.ok_or_else(|| unanswered(shared, segment))
}

/// Returns ascending byte ranges of a snapshot that read as zeros, so that a worker need not search them over NBD.
///
/// The ranges are whole segments, and may be incomplete. With `only`, they lie inside those ascending ranges.
pub async fn empty_segments(
    shared: &Shared,
    map: &ClusterMap,
    id: SnapshotId,
    only: Option<&[Range<u64>]>,
) -> Vec<Range<u64>> {
    shared.data.input(Input::Map(shared.map()));
    let ask = |segment: SegmentId| blocks(shared, segment, SnapshotQuery::Allocated(id.number));
    find_empty_segments(map, id, only, ask).await.unwrap_or_default()
}

async fn find_empty_segments<F: Future<Output = Result<Vec<(u32, bool)>, ApiError>>>(
    map: &ClusterMap,
    id: SnapshotId,
    only: Option<&[Range<u64>]>,
    ask: impl Fn(SegmentId) -> F,
) -> Result<Vec<Range<u64>>, ApiError> {
    let size = map.snapshot(id).ok_or_else(deleted)?.size;
    let bytes_of = |index: u32| u64::from(index) * SEGMENT_BYTES..u64::from(index + 1) * SEGMENT_BYTES;

    let is_empty = |segment: SegmentId| {
        let is_wanted = only.is_none_or(|only| ranges::gaps(only, bytes_of(segment.index)).is_empty());
        // The status of a whole segment with data would hold up the engine's clients.
        let is_asked = is_wanted && !has_reported_data(map, id, segment.index);
        let answer = is_asked.then(|| ask(segment));
        async move {
            match answer {
                Some(answer) => answer.await.map(|runs| runs.iter().all(|(_, is_present)| !is_present)),
                None => Ok(false),
            }
        }
    };
    let answers = ask_each(map, id.volume, 0..(size / SEGMENT_BYTES) as u32, is_empty).await?;

    let mut found = Vec::new();
    for (index, _) in answers.into_iter().filter(|(_, is_empty)| *is_empty) {
        ranges::append(&mut found, bytes_of(index));
    }
    Ok(found)
}

/// Returns true if a state's segment, or that of an origin, had data at its last report.
fn has_reported_data(map: &ClusterMap, state: SnapshotId, index: u32) -> bool {
    let mut layers = std::iter::successors(Some(state), |layer| map.origin_of(*layer, index));
    layers.any(|layer| map.copy_bytes(SegmentId { volume: layer.volume, index }) > 0)
}

/// Returns true once every copy with which a salvage could continue has the snapshot, and false after a timeout.
pub(super) async fn is_on_all_copies(shared: &Shared, id: SnapshotId, size: u64) -> bool {
    ask(shared, id.volume, size, SnapshotQuery::OnAllCopies(id.number)).await.is_some()
}

/// Asks each segment in the first `bytes` of a volume. Returns the answers in order, or `None` if one is missing.
async fn ask(
    shared: &Shared,
    volume: VolumeId,
    bytes: u64,
    query: SnapshotQuery,
) -> Option<Vec<SnapshotAnswer>> {
    let map = shared.map();
    shared.data.input(Input::Map(map.clone()));

    let ask = |segment: SegmentId| {
        ask_segment(shared, segment, query).map(|answer| answer.ok().flatten().ok_or(()))
    };
    let answers = ask_each(&map, volume, 0..bytes.div_ceil(SEGMENT_BYTES) as u32, ask).await.ok()?;
    Some(answers.into_values().collect())
}

/// Returns byte ranges that include every difference between two snapshots of a volume. They start at extents.
pub async fn changed(
    shared: &Shared,
    map: &ClusterMap,
    since: SnapshotId,
    until: SnapshotId,
) -> Result<Vec<Range<u64>>, ApiError> {
    let failed =
        || ApiError::new(ErrorKind::Unavailable, "no copy of a segment could list the changes of a snapshot");
    let (before, after) = map.snapshot(since).zip(map.snapshot(until)).ok_or_else(failed)?;
    let query = SnapshotQuery::Changed { since: since.number, until: until.number };
    let mut ranges: Vec<Range<u64>> = Vec::new();
    let mut add = |range: Range<u64>| match ranges.last_mut() {
        Some(last) if last.end >= range.start => last.end = last.end.max(range.end),
        _ => ranges.extend((!range.is_empty()).then_some(range)),
    };
    for (index, answer) in (0..).zip(ask(shared, since.volume, before.size, query).await.ok_or_else(failed)?)
    {
        let SnapshotAnswer::Changed(extents) = answer else { return Err(failed()) };
        let starts =
            extents.iter().map(|extent| index * SEGMENT_BYTES + u64::from(extent.0) * EXTENT_BYTES as u64);
        starts.for_each(|start| add(start..after.size.min(start + EXTENT_BYTES as u64)));
    }
    // The earlier snapshot knows nothing of the segments that were added later.
    add(before.size.next_multiple_of(SEGMENT_BYTES)..after.size);
    Ok(ranges)
}

/// Returns the ascending byte ranges of a snapshot's segments from index `first` on that may not read as zeros.
///
/// The ranges start at extents, and include lost and inherited blocks.
pub(super) async fn allocated_from(
    shared: &Shared,
    map: &ClusterMap,
    id: SnapshotId,
    first: u32,
) -> Result<Vec<Range<u64>>, ApiError> {
    shared.data.input(Input::Map(shared.map()));
    let ask = |segment: SegmentId| blocks(shared, segment, SnapshotQuery::Allocated(id.number));
    find_allocated(map, id, first, ask).await
}

async fn find_allocated<F: Future<Output = Result<Vec<(u32, bool)>, ApiError>>>(
    map: &ClusterMap,
    id: SnapshotId,
    first: u32,
    ask: impl Fn(SegmentId) -> F,
) -> Result<Vec<Range<u64>>, ApiError> {
    let size = map.snapshot(id).ok_or_else(deleted)?.size;
    let indexes = first..size.div_ceil(SEGMENT_BYTES) as u32;

    let extents_of = |segment: SegmentId| {
        let index = segment.index;
        ask(segment).map_ok(move |runs| present_extents(index, &runs))
    };
    let answers = ask_each(map, id.volume, indexes, extents_of).await?;

    let mut found = Vec::new();
    for range in answers.into_values().flatten() {
        ranges::append(&mut found, range.start..range.end.min(size));
    }
    Ok(found)
}

/// Returns the ascending byte ranges of those extents of segment `index` in which a block is present.
fn present_extents(index: u32, runs: &[(u32, bool)]) -> Vec<Range<u64>> {
    let extent_bytes = EXTENT_BYTES as u64;
    let mut found: Vec<Range<u64>> = Vec::new();
    let mut start = u64::from(index) * SEGMENT_BYTES;

    for &(count, is_present) in runs {
        let end = start + u64::from(count) * BLOCK_BYTES as u64;
        if is_present {
            let listed_until = found.last().map_or(0, |last| last.end);
            let from = listed_until.max(start - start % extent_bytes);
            ranges::append(&mut found, from..end.next_multiple_of(extent_bytes));
        }
        start = end;
    }
    found
}

/// Returns the usage of each snapshot in each segment of a volume.
pub async fn volume_usage(shared: &Shared, map: &ClusterMap, volume: VolumeId) -> Option<Vec<SnapshotUsage>> {
    let mut all = Vec::new();
    for answer in ask(shared, volume, map.volumes.get(&volume)?.size, SnapshotQuery::Usage).await? {
        let SnapshotAnswer::Usage(parts) = answer else { return None };
        all.extend(parts);
    }
    Some(all)
}

/// Returns about the bytes of the extents that the volume of `state` has of its own, or `None` if a segment does not answer.
///
/// A count reads a page for each extent. Larger segments therefore go by their reported sizes, which are off by an eighth.
pub async fn own_bytes(shared: &Shared, map: &ClusterMap, state: SnapshotId) -> Option<u64> {
    let live = SnapshotId::live(state.volume).number;
    let measure = |segment| async move {
        let reported = map.copy_bytes(segment);
        if reported > MAX_COUNTED_BYTES {
            return Ok(reported);
        }

        // Only the live volume counts whole extents. It may have lost some to a discard since the snapshot.
        let Ok(Some(SnapshotAnswer::Usage(parts))) = ask_segment(shared, segment, SnapshotQuery::Usage).await
        else {
            return Err(());
        };
        let held = parts.iter().filter(|it| it.snapshot == live).map(|it| it.held_last);
        let own = parts.iter().filter(|it| it.snapshot == state.number).map(|it| it.blocks);
        Ok(u64::from(held.chain(own).max().unwrap_or(0)) * BLOCK_BYTES as u64)
    };

    let count = map.size_of(state)?.div_ceil(SEGMENT_BYTES) as u32;
    Some(ask_each(map, state.volume, 0..count, measure).await.ok()?.into_values().sum())
}

/// Returns the space of each snapshot of the volumes. The number `LIVE` stands for a volume's current state.
pub async fn usage(
    shared: &Shared,
    map: &ClusterMap,
    volumes: &[VolumeId],
) -> Option<BTreeMap<SnapshotId, SpaceUsage>> {
    let mut all: BTreeMap<SnapshotId, SpaceUsage> = BTreeMap::new();
    for &volume in volumes {
        for part in volume_usage(shared, map, volume).await? {
            let sum = all.entry(SnapshotId { volume, number: part.snapshot }).or_default();
            sum.total += u64::from(part.blocks) * BLOCK_BYTES as u64;
            sum.exclusive += u64::from(part.exclusive) * BLOCK_BYTES as u64;
            sum.shared = sum.total - sum.exclusive;
        }
    }
    Some(all)
}

/// Returns the usage of the snapshots in the segments. Asks one at a time, and skips those that do not answer.
pub(super) async fn segment_usage(
    shared: &Shared,
    segments: Vec<SegmentId>,
) -> Vec<(VolumeId, SnapshotUsage)> {
    let mut all = Vec::new();
    for segment in segments {
        if let Ok(Some(SnapshotAnswer::Usage(parts))) =
            ask_segment(shared, segment, SnapshotQuery::Usage).await
        {
            all.extend(
                parts.into_iter().filter(|part| part.held_last > 0).map(|part| (segment.volume, part)),
            );
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    #[test]
    fn empty_segments_are_asked_many_at_a_time() {
        let asked = Cell::new(0);
        let ask = |_: SegmentId| {
            asked.set(asked.get() + 1);
            std::future::pending::<Result<(), ()>>()
        };
        assert_eq!(ask_each(&ClusterMap::default(), VolumeId(1), 0..16_384, ask).now_or_never(), None);
        assert_eq!(asked.get(), MAX_CONCURRENT_EMPTY_QUERIES);
    }

    #[test]
    fn only_the_extents_with_blocks_count_in_added_segments() {
        use holdfast_types::{EXTENT_BLOCKS, Lineage, SEGMENT_BLOCKS, Snapshot, SnapshotNumber};
        const GIB: u64 = SEGMENT_BYTES;
        const MIB: u64 = EXTENT_BYTES as u64;

        let id = SnapshotId { volume: VolumeId(1), number: SnapshotNumber(1) };
        let size = 7 * GIB + MIB / 2;
        let snapshots = vec![Snapshot { number: id.number, size, ..Snapshot::default() }.into()];
        let mut map = ClusterMap::default();
        map.lineages.insert(id.volume, Lineage { snapshots, ..Lineage::default() }.into());

        let ask = |segment: SegmentId| {
            let mut runs: Vec<(u32, bool)> = match segment.index {
                0 | 7 => vec![(1, true)],
                3 => vec![(EXTENT_BLOCKS + 1, false), (1, true), (1, false), (EXTENT_BLOCKS, true)],
                _ => Vec::new(),
            };
            let listed: u32 = runs.iter().map(|(count, _)| count).sum();
            runs.push((SEGMENT_BLOCKS - listed, false));
            std::future::ready(Ok(runs))
        };

        let found = find_allocated(&map, id, 1, ask).now_or_never().and_then(Result::ok).unwrap();
        assert_eq!(found, [3 * GIB + MIB..3 * GIB + 3 * MIB, 7 * GIB..size]);
    }

    #[test]
    fn one_question_finds_that_a_wanted_segment_is_empty() {
        use holdfast_types::{Lineage, SEGMENT_BLOCKS, Snapshot, SnapshotNumber};
        const GIB: u64 = SEGMENT_BYTES;

        let id = SnapshotId { volume: VolumeId(1), number: SnapshotNumber(1) };
        let snapshots = vec![Snapshot { number: id.number, size: 8 * GIB, ..Snapshot::default() }.into()];
        let mut map = ClusterMap::default();
        map.lineages.insert(id.volume, Lineage { snapshots, ..Lineage::default() }.into());

        // Segment 5 has a block that no report has shown yet.
        let asked = Cell::new(0);
        let ask = |segment: SegmentId| {
            asked.set(asked.get() + 1);
            std::future::ready(Ok(vec![(SEGMENT_BLOCKS - 1, false), (1, segment.index == 5)]))
        };
        let find = |only: Option<&[Range<u64>]>| {
            find_empty_segments(&map, id, only, ask).now_or_never().and_then(Result::ok).unwrap()
        };

        assert_eq!(find(None), [0..5 * GIB, 6 * GIB..8 * GIB]);
        assert_eq!(asked.take(), 8);

        let changed = [GIB..GIB + 1, 4 * GIB..7 * GIB];
        assert_eq!(find(Some(&changed)), [4 * GIB..5 * GIB, 6 * GIB..7 * GIB]);
        assert_eq!(asked.take(), 3);
    }
}
