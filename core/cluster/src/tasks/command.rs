//! The commands for tasks.

use crate::apply::{Changed, Outcome};
use crate::format::{Format, Handling};
use crate::tasks::preparation::{self, NewPreparation};
use crate::volumes::apply::space;
use crate::{
    ClusterMap, InterfaceModel, NewDisk, NewTask, NewVm, SingleResult, SpaceNeed, TaskId, TaskWork, tasks,
};
use alloc::string::String;
use holdfast_types::{Growing, UnixSeconds};
use serde::{Deserialize, Serialize};

/// A change to tasks. The order of variants is part of the log format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TaskCommand {
    /// Starts a task that creates no VM or image. Returns `Task`.
    Begin { task: Growing<NewTask>, work: TaskWork, now: UnixSeconds },
    /// Sets space aside for a running task until it ends, or fails with `NoSpace`. A task claims each volume
    /// once; later claims for that volume are ignored.
    ClaimSpace { task: TaskId, need: SpaceNeed },
    /// Records the success and the result of a task.
    Done { task: TaskId, result: String, now: UnixSeconds },
    /// Ends a task. With an `error`, the VM or image that the task was creating is deleted.
    End { task: TaskId, error: Option<String>, now: UnixSeconds },
    /// Records the result so far of a running task.
    Report { task: TaskId, result: String },
    /// Creates a VM that lasts as long as the running task. Returns `Vm`.
    CreateVm { task: TaskId, vm: Growing<NewVm> },
    /// Creates a volume that lasts as long as the running task. Returns `Volume`.
    CreateVolume { task: TaskId, volume: Growing<NewDisk> },
    /// Ends a task on request, with the effects of a failure.
    Cancel { task: TaskId, now: UnixSeconds },
    /// Works like `End` with an error, and records the error's code.
    Fail { task: TaskId, error: String, code: String, now: UnixSeconds },
    /// Starts the task that prepares a guest which has never run. Returns `Task`.
    PrepareGuest(Growing<NewPreparation>),
    /// Works like `Done` for such a task. The VM's writable disks move to virtio, and its interfaces get `model`.
    GuestPrepared { task: TaskId, model: InterfaceModel, result: String, now: UnixSeconds },
}

impl TaskCommand {
    /// Returns the command that fails a task. An earlier format cannot record the code.
    pub fn failure(format: Format, task: TaskId, error: String, code: &str, now: UnixSeconds) -> Self {
        match format >= Format::V0_2 {
            true => Self::Fail { task, error, code: code.into(), now },
            false => Self::End { task, error: Some(error), now },
        }
    }

    pub(crate) fn handling(&self) -> Handling {
        match self {
            Self::ClaimSpace { .. }
            | Self::Done { .. }
            | Self::End { .. }
            | Self::Report { .. }
            | Self::Cancel { .. } => Handling::idempotent(Format::FIRST),
            Self::CreateVm { vm, .. } => Handling::idempotent(vm.format()),
            Self::Fail { .. } | Self::GuestPrepared { .. } => Handling::idempotent(Format::V0_2),
            Self::PrepareGuest(_) | Self::Begin { work: TaskWork::PrepareGuest { .. }, .. } => {
                Handling::once(Format::V0_2)
            }
            Self::Begin { work: TaskWork::CheckSegments(..), .. } => Handling::once(Format::V0_2),
            Self::Begin { work: TaskWork::Backup(job), .. } => Handling::once(job.work.format()),
            Self::Begin { work, .. } => {
                Handling::once(work.subject().map_or(Format::FIRST, |it| it.format()))
            }
            Self::CreateVolume { .. } => Handling::once(Format::FIRST),
        }
    }

    pub(crate) fn apply(self, map: &mut ClusterMap) -> Outcome {
        match self {
            Self::Begin { task, work, now } => {
                tasks::begin(map, &task, work, now).map(|id| (SingleResult::Task(id), Changed::Yes))
            }
            Self::ClaimSpace { task, need } => space::claim(map, task, need),
            Self::Report { task, result } => tasks::report(map, task, result),
            Self::CreateVm { task, vm } => tasks::create_vm(map, task, &vm),
            Self::CreateVolume { task, volume } => tasks::create_volume(map, task, &volume),
            Self::Done { task, result, now } => tasks::done(map, task, result, now),
            Self::End { task, error, now } => tasks::end(map, task, error, now),
            Self::Fail { task, error, code, now } => tasks::fail(map, task, error, code, now),
            Self::Cancel { task, now } => tasks::cancel(map, task, now),
            Self::PrepareGuest(new) => preparation::begin(map, &new),
            Self::GuestPrepared { task, model, result, now } => {
                preparation::finish(map, task, model, result, now)
            }
        }
    }
}
