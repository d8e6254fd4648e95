//! The commands for rehearsals, and their handlers.

use super::{BootVerdict, Rehearsal, RehearsalPlan, Rehearsals, Rehearsing};
use crate::apply::{Changed, Outcome};
use crate::format::{Format, Handling};
use crate::{
    BackupJob, BackupWork, ClusterMap, CommandError, DesiredState, NewTask, NewVm, RestoreState,
    SingleResult, Subject, Task, TaskCommand, TaskId, TaskWork, UnixSeconds, VmSettings, backups, tasks, vms,
};
use alloc::{format, string::String, vec::Vec};
use holdfast_types::{Growing, VmId, VolumeId};
use serde::{Deserialize, Serialize};

/// Length to which an error is cut. The map may have one for each VM.
const MAX_ERROR_CHARS: usize = 400;

/// A step of a rehearsal. The order of variants is part of the log format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RehearsalCommand {
    /// Starts to rehearse the VM's last backup in `target`. Returns `Task`.
    Begin { vm: VmId, target: String, wait_seconds: u64, task: Growing<NewTask>, now: UnixSeconds },
    /// Creates the copy without interfaces, CD-ROMs and labels. The other fields are those of [`crate::Restored::Vm`].
    Create { task: TaskId, new: Growing<NewVm>, positions: Vec<Option<u16>>, hardware: Option<String> },
    /// Starts the restored copy on the task's host.
    Boot { task: TaskId, now: UnixSeconds },
    /// Records the verdict of a task that still runs.
    Record(Growing<Rehearsal>),
    /// Ends the task without a verdict.
    Postpone { task: TaskId, reason: String, now: UnixSeconds },
}

impl RehearsalCommand {
    pub(crate) fn handling(&self) -> Handling {
        match self {
            Self::Create { new, .. } => Handling::once(new.format()),
            Self::Begin { .. } | Self::Boot { .. } | Self::Record(..) | Self::Postpone { .. } => {
                Handling::once(Format::FIRST)
            }
        }
    }

    pub(crate) fn apply(self, map: &mut ClusterMap) -> Outcome {
        match self {
            Self::Begin { vm, target, wait_seconds, task, now } => {
                begin(map, vm, target, wait_seconds, &task, now)
            }
            Self::Create { task, new, positions, hardware } => create(map, task, new, positions, hardware),
            Self::Boot { task, now } => boot(map, task, now),
            Self::Record(result) => record(map, result),
            Self::Postpone { task, reason, now } => postpone(map, task, &reason, now),
        }
    }
}

impl RehearsalPlan {
    pub(crate) fn check(&self) -> Result<(), CommandError> {
        let is_allowed = Self::EVERY_SECONDS.contains(&self.every_seconds)
            && Self::WAIT_SECONDS.contains(&self.wait_seconds);
        is_allowed.then_some(()).ok_or(CommandError::BadRehearsal)
    }
}

fn begin(
    map: &mut ClusterMap,
    original: VmId,
    target: String,
    wait_seconds: u64,
    task: &NewTask,
    now: UnixSeconds,
) -> Outcome {
    let vm = vms::find(map, original)?;
    backups::check_target(map, &target)?;
    if !RehearsalPlan::WAIT_SECONDS.contains(&wait_seconds) {
        return Err(CommandError::BadRehearsal);
    }
    let state = map.backup_state(Subject::Vm(original), &target);
    let Some((last, earlier)) = state.and_then(|it| Some((it.last.as_ref()?, &it.rehearsals.passed))) else {
        return Err(CommandError::NothingToRehearse { name: vm.name.clone(), target });
    };
    if let Some(running) = map.running_rehearsal() {
        return Err(CommandError::RehearsalRuns(running.id));
    }
    // Only a guest with an agent can be frozen for a snapshot. If the original VM was stopped, its last rehearsal shows
    // whether it has an agent.
    let had_agent = last.snapshots.iter().filter_map(|id| map.snapshot(*id)).any(|it| it.was_frozen)
        || vm.run.is_none() && earlier.as_ref().is_some_and(|it| it.verdict == BootVerdict::Booted);
    let mut state = RestoreState::new(false, None);
    state.make_mut().rehearsal =
        Some(Rehearsing { original, content: last.created, wait_seconds, had_agent });
    let work = BackupWork::Restore { backup: last.id.clone(), volumes: Vec::new(), state };
    backups::begin(map, BackupJob { target, work }, task, now)
}

fn running(map: &ClusterMap, task: TaskId) -> Result<Growing<Task>, CommandError> {
    map.running_rehearsal().filter(|it| it.id == task).cloned().ok_or(CommandError::NoSuchTask(task))
}

/// Sets the volumes that the task has yet to fill, and releases the space that it claimed for the earlier volumes.
fn set_volumes(map: &mut ClusterMap, task: TaskId, new: Vec<(VolumeId, u16)>) {
    if let Some(Task { work: TaskWork::Backup(job), claim, .. }) =
        map.tasks.get_mut(&task).map(Growing::make_mut)
        && let BackupWork::Restore { volumes, .. } = &mut job.work
    {
        *volumes = new;
        *claim = None;
    }
}

/// Creates the temporary VM of a test restore, without a network, unless `task` has one already. `positions` tells for
/// each of its volumes which disk of the backup fills it, if any.
fn create(
    map: &mut ClusterMap,
    task: TaskId,
    mut new: Growing<NewVm>,
    positions: Vec<Option<u16>>,
    hardware: Option<String>,
) -> Outcome {
    if !running(map, task)?.temporary.is_empty() {
        return Ok((SingleResult::Done, Changed::No));
    }

    new.make_mut().labels = Growing::default();
    new.make_mut().start_order = crate::StartOrder::default();
    let spec = new.make_mut().spec.make_mut();
    spec.interfaces.clear();

    // A guest that boots from a CD-ROM would prove nothing about its disks.
    let settings = spec.settings.make_mut();
    settings.cdroms = Vec::new();
    settings.boot = VmSettings::default().boot;
    settings.high_availability = false;

    let (SingleResult::Vm(vm), Changed::Yes) = tasks::create_vm(map, task, &new)? else {
        return Err(CommandError::UuidTaken { name: new.name.clone() });
    };
    vms::change(map, vm, |vm| {
        vm.is_rehearsal = true;
        vm.creation_task = Some(task);
        vm.hardware = hardware;
    });

    let volumes = map.volumes_of(Subject::Vm(vm));
    volumes.iter().for_each(|volume| vms::reserve_for_task(map, *volume));
    let filled =
        volumes.into_iter().zip(positions).filter_map(|(volume, position)| Some((volume, position?)));
    set_volumes(map, task, filled.collect());
    Ok((SingleResult::Done, Changed::Yes))
}

fn boot(map: &mut ClusterMap, task: TaskId, now: UnixSeconds) -> Outcome {
    let host = running(map, task)?.host;
    let Some(vm) = map.rehearsal_copy(task).filter(|vm| vm.creation_task.is_some()).map(|vm| vm.id) else {
        return Ok((SingleResult::Done, Changed::No));
    };
    let before = map.clone();
    set_volumes(map, task, Vec::new());
    tasks::finish_creation(map, vm);
    vms::change(map, vm, |vm| vm.wanted = DesiredState::Running);
    vms::start(map, vm, None, host, now).inspect_err(|_| *map = before)
}

/// Returns the rehearsal records that a task updates, or `None` if the original VM was deleted.
fn records<'a>(map: &'a mut ClusterMap, task: &Task) -> Option<&'a mut Rehearsals> {
    let TaskWork::Backup(job) = &task.work else { return None };
    let key = (Subject::Vm(task.work.rehearsal()?.original), job.target.clone());
    Some(map.backups.get_mut(&key)?.make_mut().rehearsals.make_mut())
}

fn cut(error: &str) -> String {
    error.chars().take(MAX_ERROR_CHARS).collect()
}

fn record(map: &mut ClusterMap, mut result: Growing<Rehearsal>) -> Outcome {
    let task = running(map, result.task)?;
    let Some(records) = records(map, &task) else { return Ok((SingleResult::Done, Changed::No)) };
    match &mut result.make_mut().verdict {
        BootVerdict::Failed(error) => *error = cut(error),
        _ => records.passed = Some(result.clone()),
    }
    records.last = Some(result);
    records.postponed = None;
    Ok((SingleResult::Done, Changed::Yes))
}

pub(crate) fn postpone(map: &mut ClusterMap, task: TaskId, reason: &str, now: UnixSeconds) -> Outcome {
    TaskCommand::End { task, error: Some(format!("it gave way, because {reason}")), now }.apply(map)
}

/// Records a rehearsal as postponed if its task has ended without a verdict.
pub(crate) fn task_ended(map: &mut ClusterMap, task: &Task) {
    let uptime = map.uptime;
    if let Some(records) =
        records(map, task).filter(|it| it.last.as_ref().is_none_or(|last| last.task != task.id))
    {
        records.postponed = task.error.as_ref().map(|error| (uptime, cut(error)));
    }
}

/// Updates [`Rehearsals::planned_since`] for one subject, or for all.
pub(crate) fn note_plans(map: &mut ClusterMap, only: Option<Subject>) {
    let states = map.backups.iter().filter(|((subject, _), _)| only.is_none_or(|only| only == *subject));
    let changed = states.filter_map(|(key, state)| {
        let is_planned = state.last.is_some() && map.rehearsal_plan(key.0, &key.1).is_some();
        (is_planned != state.rehearsals.planned_since.is_some())
            .then(|| (key.clone(), is_planned.then_some(map.uptime)))
    });
    for (key, since) in Vec::from_iter(changed) {
        map.backups
            .entry(key)
            .and_modify(|state| state.make_mut().rehearsals.make_mut().planned_since = since);
    }
}
