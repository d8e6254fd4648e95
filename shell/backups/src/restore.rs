//! Executes a restore, and continues it from its recorded point after a failure (docs/design/backups.md#restores).

use super::{Description, Repository};
use holdfast_api::backups::{LostRange, RestoreReport};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_backup_core::{ErrorKind as Kind, Manifest};
use holdfast_cluster::{
    ClusterMap, Command, RestorePoint, RestoreState, SnapshotCommand, SpaceNeed, Subject, TaskId, Vm,
};
use holdfast_host::tasks::space;
use holdfast_host::tasks::worker::{api_error, deleted, task_export};
use holdfast_procedures::rollback::awaits_copies;
use holdfast_types::{DiskRole, SnapshotKind, VolumeId};
use holdfast_vms::images;
use holdfast_vms::images::sources::Offers;
use holdfast_vms::snapshots::{take, timed_name};
use holdfast_worker::{Operation, RestoredDisk};
use serde::de::DeserializeOwned;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Time without progress after which a restore stops waiting for its target.
const TARGET_PATIENCE: Duration = Duration::from_secs(6 * 3600);
/// Time without progress after which a restore stops waiting for a failing worker or volume.
const LOCAL_PATIENCE: Duration = Duration::from_secs(120);
/// Limits for the pause between attempts, which grows with the outage.
const MIN_PAUSE: Duration = Duration::from_secs(1);
const MAX_PAUSE: Duration = Duration::from_secs(30);

/// Fails if the backup lacks blocks of the chosen disks. A restore would turn them into zeros.
pub(crate) fn check_nothing_missing(
    manifest: &Manifest,
    volumes: &[(VolumeId, u16)],
) -> Result<(), ApiError> {
    let mut disks = volumes.iter().filter_map(|(_, position)| manifest.disks.get(usize::from(*position)));

    disks.try_for_each(|disk| disk.check_present(0..disk.size)).map_err(|error| {
        let what =
            format!("{error}; restore an earlier backup, or use `accept_loss` to get zeros in their place");
        ApiError::new(ErrorKind::Refused, what)
    })
}

fn plans_in_words(map: &ClusterMap, subject: Subject) -> Vec<String> {
    map.backup_plans(subject).map(|plan| format!("policy {}", plan.name)).collect()
}

/// Returns a report of the parts that the original had, and that a restore into `filled` does not bring back.
fn omissions(
    map: &ClusterMap,
    original: Description,
    new_vm: Option<&Vm>,
    filled: &[(VolumeId, u16)],
) -> RestoreReport {
    let disks = new_vm.into_iter().flat_map(|vm| &vm.spec.disks).filter(|disk| disk.role == DiskRole::Disk);
    let empty = disks.filter(|disk| filled.iter().all(|(volume, _)| *volume != disk.volume));
    RestoreReport {
        excluded_disks: original.excluded,
        empty_disks: empty.filter_map(|disk| map.export_name(disk.volume)).collect(),
        missing_cdroms: original
            .vm
            .zip(new_vm)
            .map(|(old, new)| old.cdroms_missing_from(&new.spec))
            .unwrap_or_default(),
        ..RestoreReport::default()
    }
}

impl Repository<'_> {
    /// `persist` runs an operation on the repository, and repeats it after temporary failures. The task may have begun on
    /// another host, so steps that are done are skipped.
    pub(super) async fn restore(
        &self,
        task: TaskId,
        backup: &str,
        volumes: &[(VolumeId, u16)],
    ) -> Result<RestoreReport, ApiError> {
        let (map, state) = self.own_restore(task).await?;
        let manifest: Manifest =
            self.persist(task, |_, _| Ok(Operation::Manifest { backup: backup.into() })).await?;
        if !state.accept_loss {
            check_nothing_missing(&manifest, volumes)?;
        }

        // A single disk can be restored even if the description is unreadable.
        let description: Description = serde_json::from_str(&manifest.description).unwrap_or_default();

        // Claim the space for the data, unless an earlier attempt has. The claim is the last step before the first write.
        if map.tasks.get(&task).is_some_and(|task| task.claim.is_none()) {
            // A restore in place reads the backup twice, so that a damaged one overwrites nothing.
            let needs_check = state.in_place.is_some() && !state.accept_loss;
            let checked: Vec<usize> =
                volumes.iter().filter(|_| needs_check).map(|(_, position)| usize::from(*position)).collect();
            let list = || Operation::DataRanges { backup: backup.into(), checked: checked.clone() };
            let ranges: Vec<Vec<Range<u64>>> =
                self.persist(task, |_, _| Ok(list())).await.map_err(|error| match state.in_place {
                    Some(_) => {
                        ApiError::new(error.kind, format!("this restore has overwritten nothing: {error}"))
                    }
                    None => error,
                })?;

            let mut need = SpaceNeed::default();
            for &(volume, position) in volumes {
                need.add_ranges(volume, ranges.get(usize::from(position)).into_iter().flatten().cloned());
                let bytes = description.bytes_needed(position, map.is_clone(volume));
                bytes
                    .filter(|_| state.in_place.is_none())
                    .into_iter()
                    .for_each(|bytes| need.limit(volume, bytes));
            }

            // A restore in place overwrites existing volumes, so keep their content in a snapshot first.
            if let Some(subject) = state.in_place {
                let snapshots = map.unfinished_rollback_snapshots(subject);
                if !snapshots.is_empty() {
                    let abort = Command::Snapshot(SnapshotCommand::Abort { snapshots });
                    self.shared.control.propose(abort).await.map_err(holdfast_host::rejection::api_error)?;
                }
                take(
                    self.shared,
                    subject,
                    timed_name(&map, subject, "before-restore-"),
                    SnapshotKind::Rollback,
                )
                .await?;
            }

            space::claim(self.shared, task, need).await?;
        }

        // Write the data.
        let write = |map: &ClusterMap, state: RestoreState| {
            let disk = |&(volume, position): &(VolumeId, u16)| {
                let has_content = state.in_place.is_some() || map.is_clone(volume);
                Ok(RestoredDisk { position: position.into(), export: task_export(map, volume)?, has_content })
            };
            let disks = volumes.iter().map(disk).collect::<Result<_, ApiError>>()?;
            Ok(Operation::Restore { backup: backup.into(), disks, state: Box::new(state) })
        };
        let (newest_map, _) = self.own_restore(task).await?;
        let former = newest_map.content_before_overwrite(volumes.iter().map(|(volume, _)| *volume));
        let snapshot = former.and_then(|id| newest_map.snapshot(id)).map(|snapshot| snapshot.name.clone());
        drop(newest_map);
        let RestorePoint { lost, lost_bytes, .. } = self.persist(task, write).await?;

        let new_vm = map.vms.values().find(|vm| vm.creation_task == Some(task)).map(|vm| &**vm);
        if new_vm.is_some() {
            // A VM with a new identity gets a new cloud-init seed.
            images::fill(self.shared, &Offers::default(), &map, task)
                .await
                .map_err(|e| ApiError::new(ErrorKind::Refused, e.message).code(&e.code))?;
        }

        images::seeds::record_restored(self.shared, task).await;

        // Build the report. Its subject is the overwritten object, or else the new VM, image or volume.
        let show = |(disk, range): (usize, Range<u64>)| LostRange {
            volume: volumes.get(disk).and_then(|(volume, _)| map.export_name(*volume)).unwrap_or_default(),
            offset: range.start,
            length: range.end - range.start,
        };
        let subject = state.in_place.or(new_vm.map(|vm| Subject::Vm(vm.id)));
        let new_image = map.images.values().find(|image| image.creation_task == Some(task));
        let subject = subject.or(new_image.map(|image| Subject::Image(image.volume)));
        let subject = subject.or(volumes.first().map(|(volume, _)| Subject::Volume(*volume)));
        let name = subject.and_then(|it| map.name_of(it)).map(String::from);
        let plans = subject.filter(|_| state.in_place.is_none()).map(|it| plans_in_words(&map, it));
        let lost = lost.into_iter().map(show).collect();
        let omissions = omissions(&map, description, new_vm, volumes);
        Ok(RestoreReport { name, snapshot, plans, lost_bytes, lost, ..omissions })
    }

    /// Returns the newest map and the restore's state. Fails if the task has ended or moved.
    pub(super) async fn own_restore(
        &self,
        task: TaskId,
    ) -> Result<(Arc<ClusterMap>, RestoreState), ApiError> {
        let map = self.shared.wait_for_newest_map().await;
        let is_here = map.tasks.get(&task).is_some_and(|task| task.host == self.shared.host);
        let state = map.restore_state(task).filter(|_| is_here).ok_or_else(deleted)?.clone();
        Ok((map, state))
    }

    /// Repeats an operation for as long as its failure may be temporary.
    pub(super) async fn persist<T: DeserializeOwned>(
        &self,
        task: TaskId,
        operation: impl Fn(&ClusterMap, RestoreState) -> Result<Operation, ApiError>,
    ) -> Result<T, ApiError> {
        // While failures continue, this holds their time limit and the time of the first one.
        let mut failing: Option<(Duration, Instant)> = None;
        loop {
            let (map, state) = self.own_restore(task).await?;
            // The target's credentials may have changed.
            let repository =
                Repository { task: Some(task), ..Repository::find(self.shared, &map, self.name)? };

            // Problems with the target and problems on this side have different time limits. Other errors are final.
            let (patience, error) = match repository.outcome(operation(&map, state.clone())?).await {
                Ok(Ok(result)) => return Ok(result),
                Ok(Err(error)) => match error.kind {
                    Kind::Storage | Kind::Locked | Kind::NoRepository | Kind::WrongRepository => {
                        (TARGET_PATIENCE, api_error(error))
                    }
                    Kind::Disk => (LOCAL_PATIENCE, api_error(error)),
                    _ => return Err(api_error(error)),
                },
                Err(error) => (LOCAL_PATIENCE, error),
            };

            // The time limit starts anew after progress, after another kind of failure, and while copies are away.
            let (map_after, state_after) = self.own_restore(task).await?;
            let starts_anew = state_after.point != state.point || awaits_copies(&map_after, task);
            let failing_since = match failing {
                Some((earlier_patience, since)) if earlier_patience == patience && !starts_anew => since,
                _ => Instant::now(),
            };
            failing = Some((patience, failing_since));
            let waited = failing_since.elapsed();

            // A rehearsal is retried later, and must not keep those of other targets waiting.
            let delays_other_rehearsals = state.rehearsal.is_some() && waited > LOCAL_PATIENCE;
            if waited > patience || delays_other_rehearsals {
                return Err(error);
            }

            tracing::warn!(%error, task = task.0, "a restore is interrupted, and will continue");
            tokio::time::sleep(waited.clamp(MIN_PAUSE, MAX_PAUSE)).await;
        }
    }
}
