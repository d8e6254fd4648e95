//! The task of an import or of its plan. It takes one VM at a time, and creates each as `POST /v1/vms` would.
//!
//! The work may be dropped at any point, because the map deletes or pauses an unfinished VM when this task ends.

use super::trial::Trial;
use crate::{Candidate, Described, LiveReport, Prepared, Source, search, with_import_hint};
use holdfast_api::imports::{ImportState, ImportedVm};
use holdfast_api::tasks::Progress;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{ClusterMap, TaskId};
use holdfast_host::request::Context;
use holdfast_import::printable;
use holdfast_vms::handlers::vm_creation::create_vm_with;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::timeout;

const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);

pub(super) struct Import {
    pub(super) host: Context,
    pub(super) task: TaskId,
    pub(super) source: Source,
    pub(super) report: LiveReport,
    pub(super) is_plan: bool,
}

impl Import {
    /// Imports or plans each VM of the source in turn, and publishes its row of the report. A VM that fails does not stop
    /// the others. It fails an import at the end, but not a plan.
    pub(super) async fn all_vms(&self) -> Result<(), String> {
        // A failed search is stored in the report, and also becomes the task's error.
        let candidates = search(&self.source)
            .await
            .map_err(|error| self.report.lock().error.insert(shown(error)).to_string())?;
        self.report.lock().vms = candidates.iter().map(|it| it.row.clone()).collect();

        // A plan keeps its VMs in this map, so that they compete for names, addresses and space.
        let mut map = self.host.shared.wait_for_newest_map().await;
        let mut failures = Vec::new();
        for (position, candidate) in candidates.iter().enumerate() {
            if !self.is_plan {
                map = self.host.shared.wait_for_newest_map().await;
            }

            let mut row = ImportedVm { state: ImportState::Checking, ..candidate.row.clone() };
            self.publish(position, &row, None, 0);
            row.state = match self.one_vm(position, candidate, &mut row, &mut map).await {
                Ok(state) => state,
                Err(error) if row.state == ImportState::Copying => {
                    row.error = Some(shown(error));
                    ImportState::Failed
                }
                Err(error) if row.state == ImportState::Preparing => {
                    row.error = Some(shown(error));
                    ImportState::Unprepared
                }
                Err(error) => {
                    row.obstacles.push(error);
                    ImportState::Refused
                }
            };
            // The end of this task has ended the copy too, which is no failure of that VM.
            if self.host.shared.map().tasks.get(&self.task).is_some_and(|task| task.ended.is_some()) {
                return Err("cancelled".into());
            }
            row.obstacles = std::mem::take(&mut row.obstacles).into_iter().map(shown).collect();
            row.error = row.error.take().or(row.obstacles.first().cloned());
            failures.extend(row.error.iter().map(|error| format!("{}: {error}", row.key)));
            self.publish(position, &row, None, row.read_bytes);
        }

        if self.is_plan {
            return Ok(());
        }
        let Some(first) = failures.first() else { return Ok(()) };
        let total = candidates.len();
        if total == 1 {
            return Err(first.clone());
        }
        Err(format!("{} of {total} virtual machines were not imported; the first is {first}", failures.len()))
    }

    /// Checks one VM and imports it, while it updates the VM's `row` at `position` in the report. A plan stops before the
    /// copy, and adds the VM to `map` instead.
    async fn one_vm(
        &self,
        position: usize,
        candidate: &Candidate,
        row: &mut ImportedVm,
        map: &mut Arc<ClusterMap>,
    ) -> Result<ImportState, ApiError> {
        let start = Instant::now();
        let described = Described::read(&self.source, candidate, self.task).await?;
        if let Some(name) = described.imported_as(map).await? {
            row.name = name;
            row.read_bytes = 0;
            return self.prepare_earlier(position, map, row).await;
        }

        let vm = described.prepare(map, row).await?;
        let cannot_prepare = self.check_preparation(map, row).await.err();
        row.obstacles.extend(cannot_prepare);
        if self.is_plan {
            self.drop_interim_advice(&vm, row);
        }
        let follows_planned_vms = self.is_plan && position > 0;
        let with_vm = Trial { host: &self.host, map, vm: &vm, follows_planned_vms }.run(row).await;

        // A VM that only has yet to be shut down competes with the later ones of a plan.
        if let Some(with_vm) = with_vm.filter(|_| self.is_plan && row.obstacles.is_empty()) {
            *map = with_vm;
        }
        let is_warm = self.source.request.warm;
        row.obstacles.extend(vm.in_use.clone().filter(|_| !is_warm));
        if !row.obstacles.is_empty() {
            return Ok(ImportState::Refused);
        }

        // A sample would disturb a VM that runs.
        if self.is_plan && vm.in_use.is_none() {
            let rate = vm.read_rate(&self.source, row.read_bytes).await;
            row.estimated_ms = rate.map(|rate| (row.read_bytes as f64 / rate * 1000.0).ceil() as u64);
        }

        vm.verify(|progress| self.publish(position, row, Some(progress), progress.done_bytes)).await?;
        if self.is_plan {
            return Ok(ImportState::Ready);
        }

        row.state = ImportState::Copying;

        // `row.read_bytes` is the total to read. The checksums took one part of it, and the copy's progress is scaled to
        // the rest.
        let verified_bytes = vm.checksum_bytes();
        self.copy(&vm, |progress| {
            let share = progress.map_or(0.0, |it| it.done_bytes as f64 / it.total_bytes.max(1) as f64);
            let copied_bytes = ((row.read_bytes - verified_bytes) as f64 * share) as u64;
            self.publish(position, row, progress, verified_bytes + copied_bytes);
        })
        .await?;
        if !is_warm {
            self.prepare_guest(position, row).await?;
        }
        self.drop_interim_advice(&vm, row);
        row.elapsed_ms = Some(start.elapsed().as_millis() as u64);
        Ok(if is_warm { ImportState::AwaitsLastRun } else { ImportState::Imported })
    }

    /// Removes the sentences about hardware that the guest's preparation replaces.
    fn drop_interim_advice(&self, vm: &Prepared, row: &mut ImportedVm) {
        if self.source.request.prepare {
            row.changed.retain(|sentence| !vm.about_models.contains(sentence));
            row.preparations.retain(|sentence| !vm.about_models.contains(sentence));
        }
    }

    /// Creates the VM, and waits until its disks are filled.
    async fn copy(&self, vm: &Prepared, tell: impl Fn(Option<Progress>)) -> Result<(), ApiError> {
        let shared = &self.host.shared;
        let record_in =
            |map: Arc<ClusterMap>| map.vms.values().find(|it| it.imported_from == Some(vm.origin)).cloned();

        tell(None);

        // After an unknown outcome, the map tells whether the VM was created. If it was not, try again.
        let task = loop {
            match create_vm_with(&self.host, vm.request.clone(), None, Some(vm.imported())).await {
                Err(error) if matches!(error.kind, ErrorKind::Unavailable | ErrorKind::Unknown) => {}
                created => break TaskId(created.map_err(with_import_hint)?.id),
            }
            let map = shared.wait_for_newest_map().await;
            match record_in(map).map(|record| record.creation_task) {
                Some(Some(task)) => break task,
                Some(None) => return Ok(()),
                None => tokio::time::sleep(PROGRESS_INTERVAL).await,
            }
        };

        // Report the progress until the task ends.
        let error = loop {
            match timeout(PROGRESS_INTERVAL, self.host.end_of_task(task)).await {
                Ok(error) => break error,
                Err(_) => tell(shared.tasks.progress_of(task)),
            }
        };

        let reason = match (record_in(shared.map()), error) {
            (Some(_), None) => return Ok(()),
            (Some(record), Some(error)) if record.creation_task.is_some() => format!(
                "{error}; the data so far stays in {0}: repeat the import to continue, or discard it with `holdfast vm rm {0}`",
                record.name
            ),
            (_, Some(error)) => error,
            (None, None) => "it was deleted during the copy".into(),
        };
        Err(ApiError::new(ErrorKind::Refused, reason))
    }

    /// Publishes the row of a VM, of which `done_bytes` have been read, and updates the progress of the whole task.
    pub(super) fn publish(
        &self,
        position: usize,
        row: &ImportedVm,
        progress: Option<Progress>,
        done_bytes: u64,
    ) {
        let rows = &mut self.report.lock().vms;
        rows[position] = ImportedVm { progress, ..row.clone() };
        let sum = |rows: &[ImportedVm]| {
            rows.iter()
                .filter(|row| row.error.is_none())
                .map(|row| row.read_bytes)
                .fold(0, u64::saturating_add)
        };
        let done_bytes = sum(&rows[..position]).saturating_add(done_bytes).min(sum(&rows[..=position]));
        self.host.shared.tasks.set_progress(self.task, Progress::new(done_bytes, sum(rows)));
    }
}

/// Cleans a message that may quote the name of a foreign file.
fn shown(error: ApiError) -> ApiError {
    ApiError { message: printable(&error.message), ..error }
}
