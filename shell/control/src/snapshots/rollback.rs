//! Starts and executes rollbacks (docs/decisions/0058).

use super::api::{Purpose, find_whole_snapshot};
use super::{queries, run_of, take, timed_name};
use crate::control::api::{NodeBackend, api_error, unexpected_result};
use crate::control::events::object_of;
use crate::control::procedures::drive;
use crate::control::worker::{self, deleted, snapshot_export, task_export};
use crate::control::{Shared, unix_seconds};
use crate::worker::{Job, VolumeRollback};
use holdfast_api::snapshots::Rollback;
use holdfast_api::tasks::Task;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{
    ClusterMap, Command, CommandError, DesiredState, ResultOf, SingleCommand, SnapshotCommand, SpaceNeed,
    Subject, TaskId, VmCommand,
};
use holdfast_engine::SnapshotQuery;
use holdfast_events::SnapshotAction;
use holdfast_procedures::Answer;
use holdfast_procedures::rollback::{Difference, RollBack, RollbackAction, RollbackError};
use holdfast_types::{BLOCK_BYTES, SEGMENT_BYTES, SegmentId, SnapshotId, SnapshotKind};
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

impl NodeBackend {
    pub(super) async fn begin_rollback(
        &self,
        subject: Subject,
        name: &str,
        request: Rollback,
    ) -> Result<Task, ApiError> {
        let map = self.newest_map().await;
        let snapshots = find_whole_snapshot(&map, subject, name, (Purpose::Rollback, request.partial))?;
        let what = format!("roll {} back to snapshot {name}", map.describe(subject));
        let task = self.new_task(&map, what).into();
        let volumes: Vec<_> = snapshots.iter().map(|id| id.volume).collect();
        let begin =
            SnapshotCommand::Rollback { subject, snapshots: snapshots.clone(), task, now: unix_seconds() };
        let mut commands = vec![SingleCommand::Snapshot(begin)];
        let wanted =
            |vm, wanted| SingleCommand::Vm(VmCommand::SetDesiredState { vm, wanted, now: unix_seconds() });
        match (subject, run_of(&map, subject)) {
            (Subject::Vm(_), Some(_)) if !request.restart => {
                let what = format!("{} is running", map.describe(subject));
                return Err(
                    ApiError::new(ErrorKind::Conflict, what).hint("shut it down first, or add --restart")
                );
            }
            (Subject::Vm(vm), Some(_)) => {
                if !self.caller().dry_run {
                    // The check must delete its snapshot even if the client goes away.
                    let check = tokio::spawn(check_before_stop(self.0.clone(), subject, snapshots));
                    check.await.map_err(|_| unexpected_result())??;
                }
                self.propose_one(wanted(vm, DesiredState::Stopped)).await?;
                self.wait_for_exit(vm, "stopped for a rollback").await?;
                // The VM starts when the rollback has ended, or at once if the rollback is refused.
                commands.push(wanted(vm, DesiredState::Running));
            }
            _ if request.force => {}
            (Subject::Volume(volume), _) if map.writers.get(&volume).is_some_and(|w| w.process.is_some()) => {
                // Leave the refusal to the control plane, which names the VM that uses the volume.
            }
            _ => self.check_no_clients(&map, &volumes, "--force").await?,
        }
        let ResultOf::Batch(results) = self.propose(Command::Batch(commands)).await? else {
            return Err(unexpected_result());
        };
        let ResultOf::Task(task) = results.into_iter().next().ok_or_else(unexpected_result)?? else {
            return Err(unexpected_result());
        };
        self.audit(SnapshotAction::RollingBack { of: object_of(&map, subject), name: name.to_owned() });
        self.show_new_task(task).await
    }
}

/// Fails if the rollback of a running VM may lack space, so that the VM is not stopped in vain.
async fn check_before_stop(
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
    // The leader deletes a nameless snapshot if this node fails.
    let taken = take(&shared, subject, String::new(), SnapshotKind::Origin).await?;
    let estimate = async {
        let (map, mut need) = (shared.wait_for_newest_map().await, SpaceNeed::default());
        for &id in &wanted {
            add_estimate(&shared, &map, (id, part_of(&taken, id)?), &mut need).await?;
        }
        Ok::<_, ApiError>(need)
    };
    let need = estimate.await;
    NodeBackend::new(&shared)
        .propose(Command::Snapshot(SnapshotCommand::Delete { snapshots: taken }))
        .await?;
    shared.map().check_space(&need?).map_err(|shortage| {
        ApiError::from(CommandError::NoSpace(shortage.into())).hint(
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
pub(in crate::control) async fn execute(
    shared: &Arc<Shared>,
    subject: Subject,
    task: TaskId,
) -> Result<(), ApiError> {
    let failure = &OnceLock::new();
    let fail = move |error: ApiError| Answer::Failed(failure.get_or_init(|| error).to_string());
    let ended = drive(shared, RollBack::new(task), |action| {
        Box::pin(async move { act(shared, subject, task, action).await.unwrap_or_else(fail) })
    });
    ended.await.map_err(|error| match error {
        RollbackError::Action => failure.get().cloned().unwrap_or_else(unexpected_result),
        RollbackError::VolumeGone => deleted(),
        RollbackError::Claim(error) => api_error(error),
    })
}

async fn act(
    shared: &Arc<Shared>,
    subject: Subject,
    task: TaskId,
    action: RollbackAction,
) -> Result<Answer, ApiError> {
    let map = shared.map();
    match action {
        RollbackAction::KeepCurrentState => {
            let name = timed_name(&map, subject, "before-rollback-");
            take(shared, subject, name, SnapshotKind::Rollback).await.map(Answer::Snapshots)
        }
        RollbackAction::ListChanges { wanted, current } => {
            queries::changed(shared, &map, wanted, current).await.map(Answer::Ranges)
        }
        RollbackAction::Measure(volumes) => {
            let job = Job::MeasureRollback(exports(&map, task, &volumes)?);
            let measured: Vec<BTreeMap<u32, u64>> = worker::run(shared, &job, Some(task)).await?;
            let mut need = SpaceNeed::default();
            for (volume, segments) in volumes.iter().map(|it| it.wanted.volume).zip(measured) {
                segments.into_iter().for_each(|(index, bytes)| need.add(SegmentId { volume, index }, bytes));
            }
            Ok(Answer::Need(need))
        }
        RollbackAction::Overwrite(volumes) => {
            let job = Job::Rollback(exports(&map, task, &volumes)?);
            worker::run(shared, &job, Some(task)).await.map(|()| Answer::Done)
        }
    }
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
