//! Finds the blocks that a volume cannot read because a salvage gave up their segment, in it or in one of its origins
//! (docs/design/copies.md#lost-blocks-of-clones).

use super::ask_segment;
use crate::disks::reports::report_unreadable;
use holdfast_cluster::ClusterMap;
use holdfast_engine::{Input, SnapshotQuery};
use holdfast_host::Shared;
use holdfast_types::{BLOCK_BYTES, SEGMENT_BYTES, SegmentId, SegmentKey, SnapshotAnswer, SnapshotId};
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

const PASS_INTERVAL: Duration = Duration::from_secs(2);

/// Returns the ascending byte ranges that a state cannot read in its segment `index`, or `None` if no copy answers.
pub async fn lost_ranges(shared: &Shared, state: SnapshotId, index: u32) -> Option<Vec<Range<u64>>> {
    let map = shared.map();
    if !map.segments_with_losses(state).contains(&index) {
        return Some(Vec::new());
    }

    let segment = SegmentId { volume: state.volume, index };
    shared.data.input(Input::Map(map));
    let answer = ask_segment(shared, segment, SnapshotQuery::Lost(state.number)).await;
    let Ok(Some(SnapshotAnswer::Blocks { runs, .. })) = answer else { return None };

    let mut found = Vec::new();
    let mut start = u64::from(index) * SEGMENT_BYTES;
    for (count, is_lost) in runs {
        let end = start + u64::from(count) * BLOCK_BYTES as u64;
        found.extend(is_lost.then_some(start..end));
        start = end;
    }
    Some(found)
}

/// Reports this host's segments of clones that inherit lost blocks. Never returns.
///
/// The map cannot tell that, because the clone or its origin may have overwritten those blocks.
pub async fn report_inherited_losses(shared: Arc<Shared>) -> anyhow::Result<()> {
    // A segment that inherits nothing lost stays so, until one of its layers is salvaged again.
    let mut sound = BTreeSet::new();
    loop {
        tokio::time::sleep(PASS_INTERVAL).await;
        let map = shared.map();

        let mut still_sound = BTreeSet::new();
        for segment in suspects(&map) {
            if map.segments.get(&segment).is_none_or(|info| info.granted.owner != shared.host) {
                continue;
            }

            let layers = layers(&map, segment);
            if !sound.contains(&layers) {
                let Some(lost) = lost_ranges(&shared, SnapshotId::live(segment.volume), segment.index).await
                else {
                    continue;
                };
                if !lost.is_empty() {
                    report_unreadable(&shared, segment, true).await;
                    continue;
                }
            }
            still_sound.insert(layers);
        }
        sound = still_sound;
    }
}

/// Returns the segments of clones that may inherit lost blocks, and are not yet known as unreadable.
fn suspects(map: &ClusterMap) -> Vec<SegmentId> {
    let mut found = Vec::new();
    if !map.has_lost_segments() {
        return found;
    }

    for (volume, _) in map.clones() {
        let indexes = map.segments_with_losses(SnapshotId::live(volume));
        found.extend(indexes.into_iter().map(|index| SegmentId { volume, index }));
    }
    found.retain(|segment| !map.unreadable_segments.contains(segment));
    found
}

/// Returns the present incarnations of a segment and of those from which it inherits.
fn layers(map: &ClusterMap, SegmentId { volume, index }: SegmentId) -> Vec<SegmentKey> {
    let states = std::iter::successors(Some(SnapshotId::live(volume)), |state| map.origin_of(*state, index));
    states.filter_map(|it| Some(map.segments.get(&SegmentId { volume: it.volume, index })?.key)).collect()
}
