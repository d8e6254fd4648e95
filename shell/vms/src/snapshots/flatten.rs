//! Makes a clone independent of its origin (docs/design/snapshots.md#flattening).
//!
//! The task keeps no state. It asks which blocks are still inherited, so another run continues where one has ended.

use super::queries::{self, blocks};
use super::take;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_api::tasks::Progress;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{ClusterMap, Command, FlattenPlan, SnapshotCommand, SpaceNeed, Subject, TaskId};
use holdfast_engine::{Input, SnapshotQuery};
use holdfast_host::Shared;
use holdfast_host::rejection::{api_error, rejected, unexpected_result};
use holdfast_host::tasks::space;
use holdfast_host::tasks::worker::{self, deleted, volume_export};
use holdfast_types::{
    BlockRange, EXTENT_BYTES, ExtentIndex, SEGMENT_BYTES, SegmentId, SnapshotId, SnapshotKind, VolumeId,
};
use holdfast_worker::{Priority, VolumeJob};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Number of segments that are flattened at once. Each has one request in flight, because clients queue behind it.
const CONCURRENT_SEGMENTS: usize = 4;
/// Pause between two waits for a copy that is catching up.
const ROUND_PAUSE: Duration = Duration::from_secs(1);

/// Flattens the volume. Stops if it is deleted, because copies into the bin would only take space.
pub async fn execute(shared: &Arc<Shared>, volume: VolumeId, task: TaskId) -> Result<(), ApiError> {
    let mut maps = shared.control.map();
    tokio::select! {
        biased;
        _ = maps.wait_for(|map| map.volumes_of(Subject::Volume(volume)).is_empty()) => {
            Err(ApiError::new(ErrorKind::NotFound, "the volume was deleted meanwhile"))
        }
        done = flatten(shared, volume, task) => done,
    }
}

/// Copies the blocks that a clone still reads from its origin into the clone, and then records that it no longer needs the
/// origin.
async fn flatten(shared: &Arc<Shared>, volume: VolumeId, task: TaskId) -> Result<(), ApiError> {
    let map = shared.wait_for_newest_map().await;
    shared.data.input(Input::Map(map.clone()));
    let segments = map.segments_to_flatten(volume).map_err(rejected)?;

    // The final command carries the number of salvages, so that it is refused if one happens meanwhile.
    let salvages = map.lineages.get(&volume).ok_or_else(deleted)?.salvages;
    let inherited_bytes = segments.last().map_or(0, |last| u64::from(last.index + 1) * SEGMENT_BYTES);

    check_no_lost_disk(&map, volume)?;
    check_nothing_lost(shared, SnapshotId::live(volume)).await?;

    // Find for each segment the bytes to copy, and the extents that the copying would newly allocate.
    let measure = |segment| async move {
        let plan = plan(shared, segment).await?;
        let own_blocks = blocks(shared, segment, SnapshotQuery::Own).await?;
        Ok::<_, ApiError>((plan.bytes_to_copy(), (segment, plan.new_extents(&own_blocks))))
    };
    let measured = stream::iter(segments.clone()).map(measure).buffered(CONCURRENT_SEGMENTS);
    let (to_copy, new_extents): (Vec<u64>, Vec<(SegmentId, Vec<ExtentIndex>)>) =
        measured.try_collect().await?;

    let mut need = SpaceNeed::default();
    let mut zeroed = BTreeMap::<SegmentId, Vec<ExtentIndex>>::new();
    for (segment, extents) in &new_extents {
        need.add(*segment, (extents.len() * EXTENT_BYTES) as u64);
    }
    if shared.map().check_space(&need).is_err() {
        // The origin may hold written zeros, which are not copied. They can be found only by reading the data.
        need = SpaceNeed::default();
        for (segment, extents) in new_extents.into_iter().filter(|(_, extents)| !extents.is_empty()) {
            let export = volume_export(&map, volume)?;
            let count = extents.len();
            let job = VolumeJob::FindZeros { export, segment: segment.index, extents };
            let zeros: Vec<ExtentIndex> = worker::run(shared, &job, Priority::Low, None).await?;
            need.add(segment, ((count - zeros.len()) * EXTENT_BYTES) as u64);
            zeroed.insert(segment, zeros);
        }
    }

    space::claim(shared, task, need).await?;

    let done = &AtomicU64::new(0);
    let total_bytes = to_copy.iter().sum();
    let zeroed = &zeroed;
    // Plan each segment again, because the plans of a large volume would take much memory.
    let copy = |segment| async move {
        for range in plan(shared, segment).await?.ranges {
            // Skip extents of zeros. Even their rewrite reserves space for some seconds, which the claim does not cover.
            let is_all_zeros =
                zeroed.get(&segment).is_some_and(|zeros| zeros.binary_search(&range.start.extent()).is_ok());
            if !is_all_zeros {
                rewrite(shared, segment, range).await?;
            }
            let bytes = range.bytes() as u64;
            let done_bytes = (done.fetch_add(bytes, Ordering::Relaxed) + bytes).min(total_bytes);
            shared.tasks.set_progress(task, Progress::new(done_bytes, total_bytes));
        }
        Ok::<_, ApiError>(())
    };
    stream::iter(segments).map(copy).buffer_unordered(CONCURRENT_SEGMENTS).try_collect::<()>().await?;

    wait_for_all_copies(shared, volume, inherited_bytes).await?;
    // Check again, because the wait ignores a disk that was declared lost meanwhile.
    check_no_lost_disk(&shared.map(), volume)?;

    let command = Command::Snapshot(SnapshotCommand::Flattened { volume, salvages });
    let recorded = shared.propose_until_done(command).await;
    recorded.map(drop).map_err(|error| ApiError::new(ErrorKind::Refused, error.to_string()))
}

/// Fails while a lost disk could come back with a copy that needs the origin (docs/design/snapshots.md#flattening).
fn check_no_lost_disk(map: &ClusterMap, volume: VolumeId) -> Result<(), ApiError> {
    let Some(disk) = map.lost_disk_needing_origin(volume) else { return Ok(()) };

    let host = map.host_name(disk.host);
    let what = format!(
        "the clone keeps its origin, because its copy on the lost disk {} of {host} could still be taken back; flatten \
         it again when that copy is rebuilt, which may need a new disk on {host} or a new host",
        disk.path
    );
    Err(ApiError::new(ErrorKind::Refused, what))
}

/// Fails if the state inherits lost blocks. Without the origin, they would read as zeros.
async fn check_nothing_lost(shared: &Shared, state: SnapshotId) -> Result<(), ApiError> {
    let map = shared.map();
    let inheriting =
        map.segments_with_losses(state).into_iter().filter(|index| map.origin_of(state, *index).is_some());

    for index in inheriting {
        if let Some(Range { start, .. }) = queries::lost_in_segment(shared, state, index).await?.first() {
            let what = format!(
                "the clone inherits lost blocks from byte {start} on, which cannot be copied; `holdfast volume losses` \
                 lists them, so overwrite or discard them first"
            );
            return Err(ApiError::new(ErrorKind::Refused, what));
        }
    }
    Ok(())
}

/// Waits until no salvage can take the copied blocks back (docs/design/snapshots.md#flattening).
///
/// It takes a snapshot, whose boundary follows these blocks in each log. A copy that has the boundary thus has the blocks
/// too.
async fn wait_for_all_copies(
    shared: &Shared,
    volume: VolumeId,
    inherited_bytes: u64,
) -> Result<(), ApiError> {
    loop {
        let map = shared.map();
        let mut copies = map.segments_of(volume).flat_map(|info| map.salvageable_copies(info));
        if let Some(away) = copies.find(|copy| !map.reachable(copy)) {
            let what = format!(
                "all blocks are copied, but the clone keeps its origin until its copy on {} has them too; flatten it \
                 again when that copy is back",
                map.host_name(away.host)
            );
            return Err(ApiError::new(ErrorKind::Unavailable, what));
        }

        // The leader deletes a nameless snapshot if this host fails.
        let snapshots = take(shared, Subject::Volume(volume), String::new(), SnapshotKind::Origin).await?;
        let marker = *snapshots.first().ok_or_else(deleted)?;
        // A rollback may have brought lost blocks back meanwhile.
        let checked = check_nothing_lost(shared, marker).await;
        let has_arrived = checked.is_ok() && queries::is_on_all_copies(shared, marker, inherited_bytes).await;
        shared
            .control
            .propose(Command::Snapshot(SnapshotCommand::Delete { snapshots }))
            .await
            .map_err(api_error)?;

        // Report lost blocks only now that the snapshot is deleted. A copy that is still catching up gets another round.
        checked?;
        if has_arrived {
            return Ok(());
        }
        tokio::time::sleep(ROUND_PAUSE).await;
    }
}

async fn plan(shared: &Shared, segment: SegmentId) -> Result<FlattenPlan, ApiError> {
    Ok(FlattenPlan::new(&blocks(shared, segment, SnapshotQuery::Inherited).await?))
}

async fn rewrite(shared: &Shared, segment: SegmentId, range: BlockRange) -> Result<(), ApiError> {
    let (number, reply) = shared.replies.rewrites.expect();
    shared.data.input(Input::Rewrite { number, segment, range });
    reply.await.map_err(|_| unexpected_result())?.map_err(|error| {
        let offset = u64::from(segment.index) * SEGMENT_BYTES + range.start.byte_offset();
        ApiError::new(ErrorKind::Refused, format!("cannot copy the blocks at byte {offset}: {error}"))
    })
}
