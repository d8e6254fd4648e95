//! The task of an import or of its plan. It takes one VM at a time, and creates each as `POST /v1/vms` would.
//!
//! The work may be dropped at any point, because the map deletes an unfinished VM when this task ends.

use crate::context::Context;
use holdfast_api::imports::{ImportState, ImportedVm};
use holdfast_api::tasks::Progress;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{ClusterMap, Command, TaskCommand, TaskId};
use holdfast_control::imports::{Candidate, Described, LiveReport, Prepared, Source, search};
use holdfast_control::unix_seconds;
use holdfast_import::printable;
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
                Err(error) => {
                    let error = row.error.insert(shown(error));
                    failures.push(format!("{}: {error}", row.key));
                    if row.state == ImportState::Copying { ImportState::Failed } else { ImportState::Refused }
                }
            };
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
            return Ok(ImportState::AlreadyImported);
        }

        let vm = described.prepare(map, row).await?;
        let with_vm = self.try_creation(map, &vm).await.map_err(|error| match &*error.code {
            "no-space" if self.is_plan && position > 0 => error.hint(
                "the earlier virtual machines count with the zeros in their disks; add space, or import those first",
            ),
            _ => with_import_hint(error),
        })?;

        if self.is_plan {
            let rate = vm.read_rate(&self.source).await;
            row.estimated_ms = rate.map(|rate| (row.read_bytes as f64 / rate * 1000.0).ceil() as u64);
        }

        vm.verify(|progress| self.publish(position, row, Some(progress), progress.done_bytes)).await?;
        if self.is_plan {
            *map = with_vm;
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
        row.elapsed_ms = Some(start.elapsed().as_millis() as u64);
        Ok(ImportState::Imported)
    }

    /// Creates the VM in a copy of `map`, and returns that copy.
    async fn try_creation(&self, map: &Arc<ClusterMap>, vm: &Prepared) -> Result<Arc<ClusterMap>, ApiError> {
        let trial = self.host.dry_run_on(map.clone());
        let task = TaskId(trial.create_vm_with(vm.request.clone(), None, Some(vm)).await?.id);
        trial.propose(Command::Task(TaskCommand::End { task, error: None, now: unix_seconds() })).await?;
        Ok(trial.newest_map().await)
    }

    /// Creates the VM, and waits until its disks are filled.
    async fn copy(&self, vm: &Prepared, tell: impl Fn(Option<Progress>)) -> Result<(), ApiError> {
        let shared = &self.host.shared;
        // The result is `None` if the VM does not exist, `Some(None)` if it is complete, and otherwise the task that fills
        // its disks.
        let creation_task_in = |map: Arc<ClusterMap>| {
            map.vms.values().find(|it| it.imported_from == Some(vm.origin)).map(|it| it.creation_task)
        };

        tell(None);

        // After an unknown outcome, the map tells whether the VM was created. If it was not, try again.
        let task = loop {
            match self.host.create_vm_with(vm.request.clone(), None, Some(vm)).await {
                Err(error) if matches!(error.kind, ErrorKind::Unavailable | ErrorKind::Unknown) => {}
                created => break TaskId(created.map_err(with_import_hint)?.id),
            }
            let map = shared.wait_for_newest_map().await;
            match creation_task_in(map) {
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

        // A failed creation deletes the VM, so the copy has succeeded if the VM exists.
        if creation_task_in(shared.map()).is_some() {
            return Ok(());
        }
        let reason = error.unwrap_or_else(|| "it was deleted during the copy".into());
        Err(ApiError::new(ErrorKind::Refused, reason))
    }

    /// Publishes the row of a VM, of which `done_bytes` have been read, and updates the progress of the whole task.
    fn publish(&self, position: usize, row: &ImportedVm, progress: Option<Progress>, done_bytes: u64) {
        let rows = &mut self.report.lock().vms;
        rows[position] = ImportedVm { progress, ..row.clone() };
        let sum = |rows: &[ImportedVm]| {
            rows.iter()
                .filter(|row| row.error.is_none())
                .map(|row| row.read_bytes)
                .fold(0, u64::saturating_add)
        };
        let done_bytes = sum(&rows[..position]).saturating_add(done_bytes).min(sum(&rows[..=position]));
        self.host.shared.tasks.set_progress(self.task, Progress { done_bytes, total_bytes: sum(rows) });
    }
}

/// Cleans a message that may quote the name of a foreign file.
fn shown(error: ApiError) -> ApiError {
    ApiError { message: printable(&error.message), ..error }
}

/// Replaces hints that apply only to the creation of a VM with hints that apply to an import.
fn with_import_hint(error: ApiError) -> ApiError {
    match (error.kind, error.field.as_deref(), &*error.code) {
        (ErrorKind::Conflict, Some("uuid" | "mac"), _) => error
            .hint("if it has moved here already, leave it out with `except`; only a second copy needs `new_identity`")
            .field("new_identity"),
        (_, _, "name-taken") => error.hint("if it has moved here already, leave it out with `except`; otherwise give it another name with `name`").field("name"),
        _ => error,
    }
}
