//! Starts and executes rollbacks (docs/decisions/0058).

use super::{queries, take, timed_name};
use crate::Shared;
use crate::procedures::drive;
use crate::rejection::{api_error, rejected};
use crate::tasks::worker::{self, deleted, snapshot_export, task_export};
use holdfast_api::ApiError;
use holdfast_cluster::{ClusterMap, Command, CommandError, SnapshotCommand, SpaceNeed, Subject, TaskId};
use holdfast_engine::SnapshotQuery;
use holdfast_procedures::Answer;
use holdfast_procedures::rollback::{Difference, RollBack, RollbackAction, RollbackError};
use holdfast_types::{BLOCK_BYTES, SEGMENT_BYTES, SegmentId, SnapshotId, SnapshotKind};
use holdfast_worker::{Priority, VolumeJob, VolumeRollback};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Fails if the rollback of a running VM may lack space, so that the VM is not stopped in vain.
pub async fn check_before_stop(
    shared: Arc<Shared>,
    subject: Subject,
    wanted: Vec<SnapshotId>,
) -> Result<(), ApiError> {
    let (map, mut need) = (shared.newest_map().await, SpaceNeed::default());
    for volume in wanted.iter().filter_map(|id| map.volumes.get(&id.volume)) {
        need.add_ranges(volume.id, std::iter::once(0..volume.size));
    }
    if map.check_space(&need).is_ok() {
        return Ok(());
    }
    // The leader deletes a nameless snapshot if this host fails.
    let taken = take(&shared, subject, String::new(), SnapshotKind::Origin).await?;
    let estimate = async {
        let (map, mut need) = (shared.wait_for_newest_map().await, SpaceNeed::default());
        for &id in &wanted {
            add_estimate(&shared, &map, (id, part_of(&taken, id)?), &mut need).await?;
        }
        Ok::<_, ApiError>(need)
    };
    let need = estimate.await;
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
    for info in map.segments_of(wanted.volume).skip((old_end / SEGMENT_BYTES) as usize) {
        let runs = queries::blocks(shared, info.key.segment, SnapshotQuery::Own).await?;
        let blocks: u32 = runs.iter().filter(|(_, is_present)| *is_present).map(|(count, _)| count).sum();
        need.add(info.key.segment, u64::from(blocks) * BLOCK_BYTES as u64);
    }
    Ok(())
}

/// Returns the part of a snapshot that is of the same volume as `other`.
fn part_of(parts: &[SnapshotId], other: SnapshotId) -> Result<SnapshotId, ApiError> {
    parts.iter().find(|id| id.volume == other.volume).copied().ok_or_else(deleted)
}

/// Drives the task of a rollback.
pub(crate) async fn execute(shared: &Shared, subject: Subject, task: TaskId) -> Result<(), ApiError> {
    let ended = drive(shared, RollBack::new(task), |action| Box::pin(act(shared, subject, task, action)));
    ended.await.map_err(|error| match error {
        RollbackError::Action(error) => error,
        RollbackError::VolumeGone => deleted(),
        RollbackError::Claim(error) => api_error(error),
    })
}

async fn act(shared: &Shared, subject: Subject, task: TaskId, action: RollbackAction<ApiError>) -> Answer {
    let map = shared.map();
    match action {
        RollbackAction::KeepCurrentState(reply) => {
            let name = timed_name(&map, subject, "before-rollback-");
            reply.with(take(shared, subject, name, SnapshotKind::Rollback).await)
        }
        RollbackAction::ListChanges { wanted, current, reply } => {
            reply.with(queries::changed(shared, &map, wanted, current).await)
        }
        RollbackAction::Measure(volumes, reply) => reply.with(measure(shared, task, &volumes).await),
        RollbackAction::Overwrite(volumes, reply) => reply.with(match exports(&map, task, &volumes) {
            Ok(exports) => {
                worker::run(shared, &VolumeJob::Rollback(exports), Priority::Low, Some(task)).await
            }
            Err(error) => Err(error),
        }),
    }
}

async fn measure(shared: &Shared, task: TaskId, volumes: &[Difference]) -> Result<SpaceNeed, ApiError> {
    let job = VolumeJob::MeasureRollback(exports(&shared.map(), task, volumes)?);
    let measured: Vec<BTreeMap<u32, u64>> = worker::run(shared, &job, Priority::Low, Some(task)).await?;
    let mut need = SpaceNeed::default();
    for (volume, segments) in volumes.iter().map(|it| it.wanted.volume).zip(measured) {
        segments.into_iter().for_each(|(index, bytes)| need.add(SegmentId { volume, index }, bytes));
    }
    Ok(need)
}

fn exports(map: &ClusterMap, task: TaskId, volumes: &[Difference]) -> Result<Vec<VolumeRollback>, ApiError> {
    let export = |Difference { wanted, current, changed }: &Difference| {
        // The export names the volume's writer, which must still be this task.
        map.rollbacks
            .get(&wanted.volume)
            .filter(|rollback| rollback.task == Some(task))
            .ok_or_else(deleted)?;
        Ok(VolumeRollback {
            volume: task_export(map, wanted.volume)?,
            current: snapshot_export(map, *current)?,
            wanted: snapshot_export(map, *wanted)?,
            changed: changed.clone(),
        })
    };
    volumes.iter().map(export).collect()
}
