//! Command handlers for live migration. A migrating VM has two processes, and the phase determines which of
//! them owns the disks:
//!
//! ```text
//! begin    the source runs and owns the disks; the target receives the memory and may read the disks
//! switch   the source is paused; the target owns the disks and loads the remaining memory
//! loaded   the target resumes; the source never does
//! ```
//!
//! If the target exits before `loaded`, the source gets the disks back and resumes without data loss. After
//! `loaded`, an exit of the target is an exit of the VM (docs/replication.md, W2 and W5).

use crate::apply::{Changed, Outcome};
use crate::vms::{assign_disks, change, find};
use crate::{
    ClusterMap, CommandError, DesiredState, Migration, NewTask, SingleResult, TaskId, TaskWork, UnixSeconds,
    VmExit, VmRun, tasks,
};
use alloc::format;
use alloc::string::ToString;
use alloc::vec::Vec;
use holdfast_types::{HostId, ProcessId, VmId, VolumeId};

/// Begins a task that migrates a VM to `host`, if `expect` is still its running process. The new process on that host may
/// read the disks, but not yet write them. A VM's home is the host that it left for maintenance.
pub(crate) fn begin(
    map: &mut ClusterMap,
    id: VmId,
    expect: ProcessId,
    (host, task): (HostId, &NewTask),
    now: UnixSeconds,
) -> Outcome {
    let vm = find(map, id)?;
    map.check_not_shut_down()?;
    if vm.migration.is_some() {
        return Err(CommandError::VmMigrates { name: vm.name.clone() });
    }

    let is_current =
        vm.run.is_some_and(|run| run.process == expect && run.host != host && !run.loading_memory);
    if !is_current || vm.wanted_of_process() != DesiredState::Running {
        return Err(CommandError::StaleVm { name: vm.name.clone() });
    }
    if !map.hosts.contains_key(&host) {
        return Err(CommandError::NoSuchHost(host));
    }
    map.check_rules_of_migration(vm, host)?;
    map.check_memory_of_migration(vm, host)?;

    // An operator who migrates an evacuated VM again has chosen its new host, so the VM no longer returns home.
    let leaves_home = |home: &crate::Home| vm.hosts().eq([home.host]);
    let home = vm.home.filter(|home| task.actor.is_none() || leaves_home(home));

    let task = tasks::begin(map, task, TaskWork::Migrate(id), now)?;
    let process = ProcessId(map.version + 1);
    change(map, id, |vm| {
        vm.migration = Some(Migration { process, host, task, has_exited: false });
        vm.home = home;
    });
    allow_reads(map, id, Some(process));
    Ok((SingleResult::Task(task), Changed::Yes))
}

pub(crate) fn switch(map: &mut ClusterMap, id: VmId, process: ProcessId) -> Outcome {
    let vm = find(map, id)?;
    if vm.run.is_some_and(|run| run.process == process) {
        return Ok((SingleResult::Done, Changed::No));
    }
    let (Some(run), Some(moving)) = (vm.run, vm.migration.filter(|m| m.runs(process))) else {
        return Err(CommandError::StaleVm { name: vm.name.clone() });
    };
    hand_over(map, id, run, moving, true);
    Ok((SingleResult::Done, Changed::Yes))
}

pub(crate) fn loaded(map: &mut ClusterMap, id: VmId, process: ProcessId, now: UnixSeconds) -> Outcome {
    let vm = find(map, id)?;
    let Some(run) = vm.run.filter(|run| run.process == process) else {
        return Err(CommandError::StaleVm { name: vm.name.clone() });
    };
    if !run.loading_memory {
        return Ok((SingleResult::Done, Changed::No));
    }
    let moving = vm.migration;
    change(map, id, |vm| {
        vm.run = Some(VmRun { loading_memory: false, ..run });
        vm.forget_moves();
        vm.migration = None;
        vm.migration_failed = None;
    });
    map.hosts.entry(run.host).and_modify(|host| host.failed_arrivals = 0);
    if let Some(moving) = moving {
        // Ignore the error: the task may already have ended because its host went down.
        let _ = tasks::end(map, moving.task, None, now);
    }
    Ok((SingleResult::Done, Changed::Yes))
}

/// Rolls a migration back after the process that owns the VM's disks has exited. Returns true if the source
/// got the disks back.
///
/// A rollback requires that the exited process was a target still loading memory, and that the source still
/// exists. A VM that should stop is rolled back too, because its source may have resumed the guest.
pub(crate) fn try_roll_back(map: &mut ClusterMap, id: VmId, ended: &VmExit) -> bool {
    let Some(vm) = map.vms.get(&id) else {
        return false;
    };
    let source = vm.migration.filter(|source| !source.has_exited);
    let (Some(run), Some(source)) = (vm.run.filter(|run| run.loading_memory), source) else { return false };
    hand_over(map, id, run, source, false);
    abort(
        map,
        id,
        &format!(
            "QEMU on {} exited before the memory transfer finished: {}",
            map.host_name(run.host),
            ended.reason
        ),
        ended.at,
    );
    true
}

/// Updates the VM's migration after the exit of the process that does not own the disks. Ignores a process
/// that is not part of the migration.
pub(crate) fn other_ended(map: &mut ClusterMap, id: VmId, process: ProcessId, ended: &VmExit) -> Changed {
    let Some(vm) = map.vms.get(&id).filter(|vm| vm.migration.is_some_and(|m| m.runs(process))) else {
        return Changed::No;
    };
    match vm.run.is_some_and(|run| run.loading_memory) {
        // The source exited but may have sent all its memory. The migration continues and can no longer be
        // rolled back.
        true => change(map, id, |vm| vm.migration.iter_mut().for_each(|m| m.has_exited = true)),
        false => abort(
            map,
            id,
            &format!("its process on {} ended: {}", map.host_name(ended.host), ended.reason),
            ended.at,
        ),
    }
    Changed::Yes
}

/// Aborts the migration whose task failed, unless the target process already owns the VM's disks. From then
/// on, the outcome depends on the target process and not on the task.
pub(crate) fn task_failed(map: &mut ClusterMap, task: TaskId, now: UnixSeconds) {
    let is_its = |vm: &crate::Vm| {
        vm.migration.is_some_and(|m| m.task == task) && vm.run.is_some_and(|run| !run.loading_memory)
    };
    let vm = map.vms.values().find(|vm| is_its(vm)).map(|vm| vm.id);
    vm.into_iter().for_each(|id| mark_failed(map, id, now));
}

/// Aborts the VM's migration, if there is one.
pub(crate) fn abort(map: &mut ClusterMap, id: VmId, why: &str, now: UnixSeconds) {
    let Some(moving) = map.vms.get(&id).and_then(|vm| vm.migration) else { return };
    mark_failed(map, id, now);
    // Ignore the error: the task may already have ended because its host went down.
    let _ = tasks::end(map, moving.task, Some(why.to_string()), now);
}

fn mark_failed(map: &mut ClusterMap, id: VmId, now: UnixSeconds) {
    // If the migrations of one VM keep failing, the VM is the likely cause, so do not blame the target host.
    let telling = map.vms.get(&id).filter(|vm| !vm.has_exhausted_migrations());
    if let Some(target) = telling.and_then(|vm| map.hosts.get_mut(&vm.migration?.host)) {
        target.failed_arrivals = target.failed_arrivals.saturating_add(1);
    }
    change(map, id, |vm| {
        vm.migration = None;
        vm.migration_failed = Some(now);
        vm.failed_migrations = vm.failed_migrations.saturating_add(1);
    });
    allow_reads(map, id, None);
}

/// Passes ownership of the VM's disks from `run` to the migration's other process, `to`. `loads` is true if
/// that process must still load memory.
fn hand_over(map: &mut ClusterMap, id: VmId, run: VmRun, to: Migration, loads: bool) {
    let generation = assign_disks(map, id, Some(to.process));
    change(map, id, |vm| {
        vm.run = Some(VmRun { process: to.process, host: to.host, generation, loading_memory: loads, ..run });
        // Frozen file systems move with the guest. Every other stall belongs to its process.
        vm.stall = vm.stall.filter(|stall| *stall == crate::VmStall::ThawOverdue);
        vm.migration =
            Some(Migration { process: run.process, host: run.host, task: to.task, has_exited: false });
    });
}

/// Lets a migration target read the VM's disks before it owns them. `None` revokes the access.
fn allow_reads(map: &mut ClusterMap, id: VmId, process: Option<ProcessId>) {
    let vm = map.vms.get(&id);
    let disks: Vec<VolumeId> = vm.iter().flat_map(|vm| vm.spec.volumes()).collect();
    for disk in disks {
        map.writers.get_mut(&disk).into_iter().for_each(|writer| writer.make_mut().next = process);
    }
}
