//! Starts and executes rollbacks (docs/design/snapshots.md#rollbacks).

use super::{queries, take, timed_name};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_backup_core::ranges;
use holdfast_cluster::{ClusterMap, Command, CommandError, SnapshotCommand, SpaceNeed, Subject, TaskId};
use holdfast_engine::{Input, SnapshotQuery};
use holdfast_host::Shared;
use holdfast_host::procedures::drive;
use holdfast_host::rejection::{api_error, rejected, unexpected_result};
use holdfast_host::tasks::worker::{self, deleted, snapshot_export, task_export};
use holdfast_procedures::Answer;
use holdfast_procedures::rollback::{Difference, RollBack, RollbackAction, RollbackError};
use holdfast_storage::disks::reports::report_unreadable;
use holdfast_types::{
    BLOCK_BYTES, BlockRange, EXTENT_BYTES, SEGMENT_BYTES, SegmentId, SnapshotId, SnapshotKind, VolumeId,
};
use holdfast_worker::{Priority, VolumeJob, VolumeRollback};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

/// Fails if the rollback of a running VM may lack space, so that the VM is not stopped in vain.
///
/// If there is room for the whole volumes, nothing needs to be measured. Otherwise it takes a temporary snapshot, and
/// estimates the need from the differences between that and the `wanted` snapshots.
pub async fn check_before_stop(
    shared: Arc<Shared>,
    subject: Subject,
    wanted: Vec<SnapshotId>,
) -> Result<(), ApiError> {
    let map = shared.newest_map().await;
    let mut need = SpaceNeed::default();
    for volume in wanted.iter().filter_map(|id| map.volumes.get(&id.volume)) {
        need.add_ranges(volume.id, std::iter::once(0..volume.size));
    }
    if map.check_space(&need).is_ok() {
        return Ok(());
    }

    // The leader deletes a nameless snapshot if this host fails.
    let taken = take(&shared, subject, String::new(), SnapshotKind::Origin).await?;
    let estimate = async {
        let map = shared.wait_for_newest_map().await;
        let mut need = SpaceNeed::default();
        for &id in &wanted {
            add_estimate(&shared, &map, (id, part_of(&taken, id)?), &mut need).await?;
        }
        Ok::<_, ApiError>(need)
    };
    let need = estimate.await;

    // Delete the temporary snapshot even if the estimate has failed.
    shared
        .control
        .propose(Command::Snapshot(SnapshotCommand::Delete { snapshots: taken }))
        .await
        .map_err(api_error)?;

    shared.map().check_space(&need?).map_err(|shortage| {
        rejected(CommandError::NoSpace(shortage.into())).hint(
            "this is an estimate; free space, or shut the VM down and roll back again for an exact count",
        )
    })
}

/// Adds an upper bound of the space for a volume's return from `current` to `wanted`, without reading data.
async fn add_estimate(
    shared: &Shared,
    map: &ClusterMap,
    (wanted, current): (SnapshotId, SnapshotId),
    need: &mut SpaceNeed,
) -> Result<(), ApiError> {
    let old_end = map.snapshot(wanted).ok_or_else(deleted)?.size.next_multiple_of(SEGMENT_BYTES);
    let changed = queries::changed(shared, map, wanted, current).await?;
    need.add_ranges(wanted.volume, changed.into_iter().map(|range| range.start..range.end.min(old_end)));
    // The segments that a resize has added return to zeros, so only their data is replaced.
    let volume = wanted.volume;
    let added = (old_end / SEGMENT_BYTES) as u32..map.segments_of(volume).count() as u32;
    let own_blocks = |segment: SegmentId| queries::blocks(shared, segment, SnapshotQuery::Own);
    for (index, runs) in queries::ask_each(map, volume, added, own_blocks).await? {
        let blocks: u32 = runs.iter().filter(|(_, is_present)| *is_present).map(|(count, _)| count).sum();
        need.add(SegmentId { volume, index }, u64::from(blocks) * BLOCK_BYTES as u64);
    }
    Ok(())
}

/// Returns the part of a snapshot that is of the same volume as `other`.
fn part_of(parts: &[SnapshotId], other: SnapshotId) -> Result<SnapshotId, ApiError> {
    parts.iter().find(|id| id.volume == other.volume).copied().ok_or_else(deleted)
}

/// Drives the task of a rollback.
pub async fn execute(shared: &Shared, subject: Subject, task: TaskId) -> Result<(), ApiError> {
    let may_pass = |error: &ApiError| {
        matches!(error.kind, ErrorKind::Unavailable | ErrorKind::Unknown | ErrorKind::Internal)
    };
    let ended =
        drive(shared, RollBack::new(task, may_pass), |action| Box::pin(act(shared, subject, task, action)));
    ended.await.map_err(|error| match error {
        RollbackError::Action(error) => error,
        RollbackError::VolumeGone => deleted(),
        RollbackError::Claim(error) => api_error(error),
    })?;

    crate::images::seeds::record_restored(shared, task).await;
    Ok(())
}

async fn act(shared: &Shared, subject: Subject, task: TaskId, action: RollbackAction<ApiError>) -> Answer {
    let map = shared.map();
    match action {
        RollbackAction::KeepCurrentState(reply) => {
            let name = timed_name(&map, subject, "before-rollback-");
            reply.with(take(shared, subject, name, SnapshotKind::Rollback).await)
        }
        RollbackAction::ListChanges { wanted, current, reply } => {
            reply.with(list_changes(shared, &map, wanted, current).await)
        }
        RollbackAction::Measure(volumes, reply) => reply.with(measure(shared, task, &volumes).await),
        RollbackAction::Overwrite(volumes, reply) => reply.with(overwrite(shared, task, &volumes).await),
    }
}

/// Lists the ranges that may differ. Fails if blocks are lost in `wanted` that the volume would have to show as zeros.
async fn list_changes(
    shared: &Shared,
    map: &ClusterMap,
    wanted: SnapshotId,
    current: SnapshotId,
) -> Result<Vec<Range<u64>>, ApiError> {
    let live = SnapshotId::live(wanted.volume);

    for index in map.segments_with_losses(wanted).into_iter().filter(|index| !map.has_base(live, *index)) {
        if !queries::lost_in_segment(shared, wanted, index).await?.is_empty() {
            let what = "the snapshot inherits lost blocks from an origin that the flattened volume has given up; \
                        clone the snapshot instead";
            return Err(ApiError::new(ErrorKind::Refused, what));
        }
    }

    let old_end = map.snapshot(wanted).ok_or_else(deleted)?.size.next_multiple_of(SEGMENT_BYTES);
    let changed = queries::changed(shared, map, wanted, current).await?;
    let mut differing: Vec<Range<u64>> = ranges::within(&changed, 0..old_end).collect();

    // The segments that a resize has added return to zeros, so their empty extents cannot differ.
    let first_added = (old_end / SEGMENT_BYTES) as u32;
    for range in queries::allocated_from(shared, map, current, first_added).await? {
        ranges::append(&mut differing, range);
    }
    Ok(differing)
}

async fn overwrite(shared: &Shared, task: TaskId, volumes: &[Difference]) -> Result<(), ApiError> {
    let jobs = exports(shared, task, volumes).await?;
    let () = worker::run(shared, &VolumeJob::Rollback(jobs.clone()), Priority::Low, Some(task)).await?;

    for (difference, job) in volumes.iter().zip(jobs) {
        for range in
            job.lost_in_wanted.into_iter().flat_map(|range| ranges::gaps(&job.lost_in_current, range))
        {
            lose_again(shared, task, difference.wanted.volume, range).await?;
        }
    }
    Ok(())
}

/// Makes blocks unreadable that the wanted snapshot has lost, and that were written or discarded since.
async fn lose_again(
    shared: &Shared,
    task: TaskId,
    volume: VolumeId,
    bytes: Range<u64>,
) -> Result<(), ApiError> {
    let mut offset = bytes.start;
    while offset < bytes.end {
        let map = shared.map();
        check_holds(shared, &map, task, volume)?;
        let generation = map.writers.get(&volume).ok_or_else(deleted)?.generation;

        // The disks copy these blocks for the snapshots, so each request covers one extent at most.
        let end = bytes.end.min((offset + 1).next_multiple_of(EXTENT_BYTES as u64));
        let segment = SegmentId { volume, index: (offset / SEGMENT_BYTES) as u32 };
        let range = BlockRange::covering(offset % SEGMENT_BYTES, end - offset);

        let (number, reply) = shared.replies.rewrites.expect();
        shared.data.input(Input::Unwrite { number, segment, range, generation });
        reply.await.map_err(|_| unexpected_result())?.map_err(|error| {
            ApiError::new(
                ErrorKind::Refused,
                format!("cannot roll back the blocks at byte {offset}: {error}"),
            )
        })?;
        report_unreadable(shared, segment, true).await;
        offset = end;
    }
    Ok(())
}

async fn measure(shared: &Shared, task: TaskId, volumes: &[Difference]) -> Result<SpaceNeed, ApiError> {
    let job = VolumeJob::MeasureRollback(exports(shared, task, volumes).await?);
    let measured: Vec<BTreeMap<u32, u64>> = worker::run(shared, &job, Priority::Low, Some(task)).await?;
    let mut need = SpaceNeed::default();
    for (volume, segments) in volumes.iter().map(|it| it.wanted.volume).zip(measured) {
        segments.into_iter().for_each(|(index, bytes)| need.add(SegmentId { volume, index }, bytes));
    }
    Ok(need)
}

/// Fails unless the task is still the volume's writer, and has not moved to another host.
fn check_holds(shared: &Shared, map: &ClusterMap, task: TaskId, volume: VolumeId) -> Result<(), ApiError> {
    let is_here = map.tasks.get(&task).is_some_and(|task| task.host == shared.host);
    let holds = map.rollbacks_by(task).any(|(held, _)| held == volume);
    if is_here && holds { Ok(()) } else { Err(deleted()) }
}

async fn exports(
    shared: &Shared,
    task: TaskId,
    volumes: &[Difference],
) -> Result<Vec<VolumeRollback>, ApiError> {
    let map = shared.map();
    let mut jobs = Vec::new();

    for Difference { wanted, current, changed } in volumes {
        check_holds(shared, &map, task, wanted.volume)?;
        jobs.push(VolumeRollback {
            volume: task_export(&map, wanted.volume)?,
            current: snapshot_export(&map, *current)?,
            wanted: snapshot_export(&map, *wanted)?,
            changed: changed.clone(),
            lost_in_current: queries::lost(shared, &map, *current).await?,
            lost_in_wanted: queries::lost(shared, &map, *wanted).await?,
        });
    }
    Ok(jobs)
}
