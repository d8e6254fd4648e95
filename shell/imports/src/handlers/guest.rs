//! The step of an import that prepares a guest (docs/design/vms.md#guest-preparation). It does nothing unless the request has `prepare`.
//!
//! The preparation is a task of its own. The map cancels it when the import ends, and rolls it back after a failure.

use super::run::Import;
use crate::guest::check_host;
use holdfast_api::imports::{ImportState, ImportedVm};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{
    ClusterMap, Command, DiskBus, InterfaceModel, NewPreparation, Subject, TaskCommand, TaskId, Vm,
};
use holdfast_events::SnapshotAction;
use holdfast_host::rejection::TypedResult;
use holdfast_host::tasks::worker::deleted;
use holdfast_host::unix_seconds;
use holdfast_import::conversion::{CHANGE, TOOL};
use holdfast_types::SnapshotKind;
use holdfast_vms::snapshots::{take, timed_name};
use serde_json::Value;

impl Import {
    /// Fails if the guest of `row` could not be prepared after its copy. The row of a plan gets the final hardware.
    pub(super) async fn check_preparation(
        &self,
        map: &ClusterMap,
        row: &mut ImportedVm,
    ) -> Result<(), ApiError> {
        let is_windows = row.vm.as_ref().is_some_and(|vm| vm.settings.windows == Some(true));
        self.check_request(map, is_windows).await?;
        if self.is_plan && self.source.request.prepare {
            show_prepared(row, InterfaceModel::Virtio);
        }
        Ok(())
    }

    async fn check_request(&self, map: &ClusterMap, is_windows: bool) -> Result<(), ApiError> {
        let request = &self.source.request;
        if !request.prepare {
            return Ok(());
        }
        if request.disk_bus.is_some() || request.interface_model.is_some() {
            let error =
                ApiError::new(ErrorKind::Invalid, "a preparation chooses the buses and models itself");
            return Err(error.hint("omit `disk_bus` and `interface_model`, or `prepare`"));
        }
        check_host(&self.host.shared, map, is_windows).await
    }

    /// Prepares a VM that an earlier import has left unprepared, and returns the state of its row.
    pub(super) async fn prepare_earlier(
        &self,
        position: usize,
        map: &ClusterMap,
        row: &mut ImportedVm,
    ) -> Result<ImportState, ApiError> {
        let vm = imported_vm(map, row)?;
        if !self.source.request.prepare || vm.prepared.is_some() {
            return Ok(ImportState::AlreadyImported);
        }
        self.check_request(map, vm.settings_at_start().windows).await?;
        check_unused(vm)?;

        if self.is_plan {
            show_prepared(row, InterfaceModel::Virtio);
            return Ok(ImportState::Ready);
        }
        self.prepare_guest(position, row).await.map(|()| ImportState::Imported)
    }

    /// Prepares the guest of the complete VM that `row` names. After a failure, waits until its disks are as before.
    pub(super) async fn prepare_guest(&self, position: usize, row: &mut ImportedVm) -> Result<(), ApiError> {
        if !self.source.request.prepare {
            return Ok(());
        }
        row.state = ImportState::Preparing;
        self.publish(position, row, None, row.read_bytes);

        let task = self.begin_preparation(row).await?;
        let error = self.host.end_of_task(task).await;
        let map = self.host.shared.map();
        if let Some(error) = error {
            return Err(self.await_return(&map, task, error).await);
        }

        let vm = map.prepared_by(task).filter(|vm| vm.prepared.is_some()).ok_or_else(deleted)?;
        show_prepared(row, vm.spec.interfaces.first().map(|it| it.model).unwrap_or_default());
        let result = map.tasks.get(&task).and_then(|task| task.result.as_deref()).unwrap_or_default();
        let result: Value = serde_json::from_str(result).unwrap_or_default();
        let warnings = result["warnings"].as_array().into_iter().flatten().filter_map(Value::as_str);
        row.changed.extend(warnings.map(|text| format!("{TOOL} warns: {text}.")));
        Ok(())
    }

    /// Takes the snapshot, and starts the task.
    async fn begin_preparation(&self, row: &ImportedVm) -> Result<TaskId, ApiError> {
        let shared = &self.host.shared;
        let map = shared.wait_for_newest_map().await;
        let vm = imported_vm(&map, row)?;
        check_unused(vm)?;

        let subject = Subject::Vm(vm.id);
        let name = timed_name(&map, subject, "before-preparation-");
        let snapshots = take(shared, subject, name.clone(), SnapshotKind::Manual).await?;
        self.host.audit(SnapshotAction::Taken { of: holdfast_host::events::object_of(&map, subject), name });

        let task = self.host.new_task(&map, format!("prepare the guest of {}", map.describe(subject))).into();
        let new = NewPreparation { vm: vm.id, import: self.task, snapshots, task, now: unix_seconds() };
        self.host.propose(Command::Task(TaskCommand::PrepareGuest(new.into()))).await?.into_task()
    }

    /// Waits for the rollback that follows the failed `task`, and returns an error that tells the state of the disks.
    async fn await_return(&self, map: &ClusterMap, task: TaskId, error: String) -> ApiError {
        let rollback = map.prepared_by(task).and_then(|vm| map.rollback_of(vm)?.task);
        if let Some(rollback) = rollback {
            self.host.end_of_task(rollback).await;
        }

        let map = self.host.shared.map();
        let hint = match map.prepared_by(task).map(|vm| map.rollback_of(vm)) {
            Some(None) => "the disks are now as they were copied",
            Some(Some(_)) => "the rollback has not finished; `holdfast status` shows what to do",
            None => return deleted(),
        };
        ApiError::new(ErrorKind::Refused, error).hint(hint)
    }
}

fn imported_vm<'a>(map: &'a ClusterMap, row: &ImportedVm) -> Result<&'a Vm, ApiError> {
    let found = map.vm_named(&row.name).filter(|vm| vm.imported_from.is_some());
    found.map(|vm| &**vm).ok_or_else(|| {
        ApiError::new(ErrorKind::Conflict, format!("{} was renamed or deleted meanwhile", row.name))
            .hint("repeat the import")
    })
}

fn check_unused(vm: &Vm) -> Result<(), ApiError> {
    if !vm.may_have_run() {
        return Ok(());
    }
    let name = &vm.name;
    let what =
        format!("it was imported as {name} without a preparation, and has been started or restored since");
    Err(ApiError::new(ErrorKind::Conflict, what).hint(format!(
        "leave it out with `except`; or, if it has no new data, run `holdfast vm rm {name}` and repeat the import"
    )))
}

/// Gives a row the hardware of a prepared guest.
fn show_prepared(row: &mut ImportedVm, model: InterfaceModel) {
    row.changed.insert(0, CHANGE.into());

    let Some(vm) = &mut row.vm else { return };
    vm.disks.iter_mut().filter(|disk| !disk.read_only).for_each(|disk| disk.bus = Some(DiskBus::Virtio));
    vm.interfaces.iter_mut().flatten().for_each(|interface| interface.model = Some(model));
}
