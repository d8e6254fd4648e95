//! Asks the copies of segments what snapshots contain.

use crate::control::Shared;
use crate::control::api::NEXT_REQUEST_ID;
use futures::{StreamExt, stream};
use holdfast_api::snapshots::SpaceUsage;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::ClusterMap;
use holdfast_engine::{Input, SnapshotQuery};
use holdfast_types::{
    BLOCK_BYTES, EXTENT_BYTES, SEGMENT_BYTES, SegmentId, SnapshotAnswer, SnapshotId, SnapshotUsage, VolumeId,
};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::sync::{Mutex, MutexGuard};
use tokio::sync::oneshot;

const MAX_CONCURRENT_QUERIES: usize = 16;

type Answers = BTreeMap<u64, oneshot::Sender<Option<SnapshotAnswer>>>;

/// The reply channels of the queries that the engine is running, by request ID.
#[derive(Default)]
pub struct Queries(Mutex<Answers>);

impl Queries {
    fn lock(&self) -> MutexGuard<'_, Answers> {
        self.0.lock().unwrap_or_else(|e| e.into_inner())
    }

    pub(in crate::control) fn complete(&self, number: u64, answer: Option<SnapshotAnswer>) {
        // The caller may have stopped waiting.
        let _ = self.lock().remove(&number).map(|caller| caller.send(answer));
    }
}

fn ask_segment(
    shared: &Shared,
    segment: SegmentId,
    query: SnapshotQuery,
) -> oneshot::Receiver<Option<SnapshotAnswer>> {
    let (number, (send, answer)) = (NEXT_REQUEST_ID.fetch_add(1, Ordering::Relaxed), oneshot::channel());
    shared.snapshot_queries.lock().insert(number, send);
    shared.data.input(Input::QuerySnapshots { number, segment, query });
    answer
}

/// Asks each segment in the first `bytes` of a volume. Returns the answers in order, or `None` if one is missing.
async fn ask(
    shared: &Shared,
    volume: VolumeId,
    bytes: u64,
    query: SnapshotQuery,
) -> Option<Vec<SnapshotAnswer>> {
    shared.data.input(Input::Map(shared.map()));
    let ask = |index| ask_segment(shared, SegmentId { volume, index }, query);
    let mut answers =
        stream::iter(0..bytes.div_ceil(SEGMENT_BYTES) as u32).map(ask).buffered(MAX_CONCURRENT_QUERIES);
    let mut all = Vec::new();
    while let Some(answer) = answers.next().await {
        all.push(answer.ok()??);
    }
    Some(all)
}

/// Returns byte ranges that include every difference between two snapshots of a volume. They start at extents.
pub(in crate::control) async fn changed(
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

/// Returns the space of each snapshot of the volumes. The number `LIVE` stands for a volume's current state.
pub(super) async fn usage(
    shared: &Shared,
    map: &ClusterMap,
    volumes: &[VolumeId],
) -> Option<BTreeMap<SnapshotId, SpaceUsage>> {
    let mut all: BTreeMap<SnapshotId, SpaceUsage> = BTreeMap::new();
    for &volume in volumes {
        for answer in ask(shared, volume, map.volumes.get(&volume)?.size, SnapshotQuery::Usage).await? {
            let SnapshotAnswer::Usage(parts) = answer else { return None };
            for part in parts {
                let sum = all.entry(SnapshotId { volume, number: part.snapshot }).or_default();
                sum.total += u64::from(part.blocks) * BLOCK_BYTES as u64;
                sum.exclusive += u64::from(part.exclusive) * BLOCK_BYTES as u64;
                sum.shared = sum.total - sum.exclusive;
            }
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
