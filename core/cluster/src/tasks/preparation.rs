//! The preparation of an imported guest, in which a tool changes its disks after a snapshot (docs/design/vms.md#guest-preparation).
//!
//! The task holds the volumes with the records of a rollback to that snapshot, so the VM can neither start nor change.
//! Its success removes the records and changes the hardware in one command. Any other end hands them to a rollback.

use crate::apply::{Changed, Outcome};
use crate::snapshots::apply::rollback;
use crate::{
    ClusterMap, CommandError, DiskBus, InterfaceModel, MAX_TASK_MOVES, MAX_TEXT_BYTES, NewTask, SingleResult,
    Subject, Task, TaskId, TaskWork, Vm, VmDisk, tasks, vms,
};
use alloc::{format, string::String, vec::Vec};
use holdfast_types::{DiskRole, Growing, SnapshotId, UnixSeconds, VmId};
use serde::{Deserialize, Serialize};

/// A preparation to be started.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewPreparation {
    pub vm: VmId,
    /// The running import. Its end cancels the preparation.
    pub import: TaskId,
    /// The parts of the snapshot to which the VM returns after a failure.
    pub snapshots: Vec<SnapshotId>,
    pub task: Growing<NewTask>,
    pub now: UnixSeconds,
}

impl Vm {
    /// Returns true if the guest may have written its disks. They may then hold a hibernated system, or newer data.
    pub fn may_have_run(&self) -> bool {
        self.run.is_some() || self.ran_before(u64::MAX)
    }

    /// Returns the disks that a preparation changes, in the order in which the guest finds them.
    pub fn disks_to_prepare(&self) -> Vec<&VmDisk> {
        let all = self.spec.disks.iter().map(|disk| &**disk);
        let mut disks = Vec::from_iter(all.filter(|disk| disk.role != DiskRole::Seed && !disk.read_only));
        disks.sort_by_key(|disk| disk.slot);
        disks
    }
}

impl ClusterMap {
    /// Returns the VM whose guest the task prepares, or has prepared.
    pub fn prepared_by(&self, task: TaskId) -> Option<&Vm> {
        let TaskWork::PrepareGuest { vm, .. } = self.tasks.get(&task)?.work else { return None };
        self.vms.get(&vm).map(|vm| &**vm)
    }

    /// Returns the running task that prepares the VM's guest.
    pub fn preparation_of(&self, vm: &Vm) -> Option<TaskId> {
        self.rollback_of(vm)?.task.filter(|task| self.prepared_by(*task).is_some())
    }
}

pub(crate) fn begin(map: &mut ClusterMap, new: &NewPreparation) -> Outcome {
    let NewPreparation { vm, import, ref snapshots, ref task, now } = *new;
    map.tasks.get(&import).filter(|it| it.ended.is_none()).ok_or(CommandError::NoSuchTask(import))?;

    // The VM may have started, or got another disk, since the snapshot.
    let found = vms::find(map, vm)?;
    let is_covered = found.spec.volumes().all(|volume| snapshots.iter().any(|id| id.volume == volume));
    if !is_covered || found.may_have_run() || found.prepared.is_some() {
        return Err(CommandError::StaleVm { name: found.name.clone() });
    }
    found.spec.volumes().try_for_each(|volume| rollback::check_none(map, volume))?;

    let begun = rollback::begin(map, Subject::Vm(vm), snapshots, None, task, now)?;
    tasks::running(map, TaskId(map.last_task))?.work = TaskWork::PrepareGuest { vm, import };
    Ok(begun)
}

/// Ends the task with success, and gives the VM the hardware for which its guest now has drivers.
pub(crate) fn finish(
    map: &mut ClusterMap,
    task: TaskId,
    model: InterfaceModel,
    result: String,
    now: UnixSeconds,
) -> Outcome {
    if map.tasks.get(&task).is_some_and(|task| task.ended.is_some()) {
        return Ok((SingleResult::Done, Changed::No));
    }
    let vm = map.prepared_by(task).ok_or(CommandError::NoSuchTask(task))?;
    let id = vm.id;
    let volumes = Vec::from_iter(vm.disks_to_prepare().iter().map(|disk| disk.volume));

    // The end of the task restores the snapshot's buses, so the new ones follow it.
    let ended = tasks::done(map, task, result, now)?;
    let version = map.version + 1;
    vms::change(map, id, |vm| {
        vm.prepared = Some(version);
        let spec = vm.spec.make_mut();
        let disks = spec.disks.iter_mut().filter(|disk| volumes.contains(&disk.volume));
        disks.for_each(|disk| disk.make_mut().bus = DiskBus::Virtio);
        spec.interfaces.iter_mut().for_each(|interface| interface.make_mut().model = model);
    });
    Ok(ended)
}

/// Returns the running preparations of an import.
pub(crate) fn of_import(map: &ClusterMap, id: TaskId) -> Vec<TaskId> {
    let belongs = |task: &Task| matches!(task.work, TaskWork::PrepareGuest { import, .. } if import == id);
    map.tasks.values().filter(|task| task.ended.is_none() && belongs(task)).map(|task| task.id).collect()
}

/// Begins the return to the snapshot, if the task that has just failed was a preparation that may have written. The
/// leader moves the rollback if the task's daemon is gone.
pub(crate) fn task_failed(map: &mut ClusterMap, id: TaskId, now: UnixSeconds) {
    let Some(vm) = map.prepared_by(id) else { return };
    // A recovery uses up the moves. The lost part of the log may have let the guest write, so an operator must decide.
    let part = |volume| {
        let rollback = map.rollbacks.get(&volume).filter(|it| it.moves < MAX_TASK_MOVES)?;
        Some(SnapshotId { volume, number: rollback.snapshot })
    };
    let Some(parts) = vm.spec.volumes().map(part).collect::<Option<Vec<_>>>() else { return };
    let Some(name) = parts.first().and_then(|id| map.snapshot(*id)).map(|it| it.name.clone()) else { return };

    let subject = Subject::Vm(vm.id);
    let Task { host, run, actor, is_by_admin, .. } = Task::clone(&map.tasks[&id]);
    let description = format!("roll {} back to snapshot {name}", map.describe(subject));
    let task = NewTask { description, host, run, actor, is_by_admin };
    // After a refusal, the volumes stay read-only and raise the alarm of an interrupted rollback.
    if rollback::begin(map, subject, &parts, None, &task, now).is_err() {
        return;
    }

    let sequel = format!("; task {} returns the disks to snapshot {name}", map.last_task);
    if let Some(error) = map.tasks.get_mut(&id).and_then(|task| task.make_mut().error.as_mut()) {
        *error = error.chars().take(MAX_TEXT_BYTES - sequel.len()).chain(sequel.chars()).collect();
    }
}
