//! Moves of running machines. Two processes have to do with a machine that moves, and the row says which one has its disks:
//!
//! ```text
//! begin    the source runs and has the disks; the target gets the memory, and may read
//! switch   the source stands still; the target has the disks, and loads the last of the memory
//! loaded   the target goes on; the source never does
//! ```
//!
//! If the target ends before `loaded`, the source has the disks back and goes on: nobody lost anything. After it, the end of the target
//! is that of the machine (docs/replication.md, W2 and W5).

use super::vms::{assign_disks, change, find};
use super::{Changed, Outcome, tasks};
use crate::{
    ClusterMap, CommandError, DesiredState, Migration, NewTask, SingleResult, TaskId, UnixSeconds, VmExit,
    VmRun,
};
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use holdfast_types::{NodeId, ProcessId, VmId, VolumeId};

pub(super) fn begin(
    map: &mut ClusterMap,
    id: VmId,
    expect: ProcessId,
    (node, task): (NodeId, &NewTask),
    now: UnixSeconds,
) -> Outcome {
    let vm = find(map, id)?;
    if vm.migration.is_some() {
        return Err(CommandError::VmMigrates { name: vm.name.clone() });
    }
    let is_current =
        vm.run.is_some_and(|run| run.process == expect && run.node != node && !run.loading_memory);
    if !is_current || vm.wanted != DesiredState::Running {
        return Err(CommandError::StaleVm { name: vm.name.clone() });
    }
    if !map.nodes.contains_key(&node) {
        return Err(CommandError::NoSuchNode(node));
    }
    let task = tasks::begin(map, task, now)?;
    let process = ProcessId(map.version + 1);
    change(map, id, |vm| vm.migration = Some(Migration { process, node, task }));
    allow_reads(map, id, Some(process));
    Ok((SingleResult::Task(task), Changed::Yes))
}

pub(super) fn switch(map: &mut ClusterMap, id: VmId, process: ProcessId) -> Outcome {
    let vm = find(map, id)?;
    if vm.run.is_some_and(|run| run.process == process) {
        return Ok((SingleResult::Done, Changed::No));
    }
    let (Some(run), Some(moving)) = (vm.run, vm.migration.filter(|m| m.process == process)) else {
        return Err(CommandError::StaleVm { name: vm.name.clone() });
    };
    hand_over(map, id, run, moving, true);
    Ok((SingleResult::Done, Changed::Yes))
}

pub(super) fn loaded(map: &mut ClusterMap, id: VmId, process: ProcessId, now: UnixSeconds) -> Outcome {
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
        (vm.migration, vm.migration_failed) = (None, UnixSeconds(0));
    });
    if let Some(moving) = moving {
        // It may have ended before, with its node.
        let _ = tasks::end(map, moving.task, String::new(), now);
    }
    Ok((SingleResult::Done, Changed::Yes))
}

/// The process that has the machine's disks has ended. True: it had not the whole memory yet, and the one that it came from goes on.
pub(super) fn try_roll_back(map: &mut ClusterMap, id: VmId, ended: &VmExit) -> bool {
    let Some(vm) = map.vms.get(&id).filter(|vm| vm.wanted == DesiredState::Running) else { return false };
    let source = vm.migration.filter(|source| source.process != ProcessId::NOBODY);
    let (Some(run), Some(source)) = (vm.run.filter(|run| run.loading_memory), source) else { return false };
    hand_over(map, id, run, source, false);
    abort(
        map,
        id,
        &format!("its process on node {} ended before it had the memory: {}", run.node, ended.why),
        ended.at,
    );
    true
}

/// A process has ended that has no disks.
pub(super) fn other_ended(map: &mut ClusterMap, id: VmId, process: ProcessId, ended: &VmExit) -> Changed {
    let Some(vm) = map.vms.get(&id).filter(|vm| vm.migration.is_some_and(|m| m.process == process)) else {
        return Changed::No;
    };
    match vm.run.is_some_and(|run| run.loading_memory) {
        // All of its memory may be sent already. There is no way back any more.
        true => change(map, id, |vm| vm.migration.iter_mut().for_each(|m| m.process = ProcessId::NOBODY)),
        false => {
            abort(map, id, &format!("its process on node {} ended: {}", ended.node, ended.why), ended.at)
        }
    }
    Changed::Yes
}

/// The task of a move failed. Before the disks have changed hands that ends the move; later it is for the process that has them.
pub(super) fn task_failed(map: &mut ClusterMap, task: TaskId, now: UnixSeconds) {
    let is_its = |vm: &crate::Vm| {
        vm.migration.is_some_and(|m| m.task == task) && vm.run.is_some_and(|run| !run.loading_memory)
    };
    let vm = map.vms.values().find(|vm| is_its(vm)).map(|vm| vm.id);
    vm.into_iter().for_each(|id| mark_failed(map, id, now));
}

/// Ends the move of a machine, if it has one.
pub(super) fn abort(map: &mut ClusterMap, id: VmId, why: &str, now: UnixSeconds) {
    let Some(moving) = map.vms.get(&id).and_then(|vm| vm.migration) else { return };
    mark_failed(map, id, now);
    // It may have ended before, with its node.
    let _ = tasks::end(map, moving.task, why.to_string(), now);
}

fn mark_failed(map: &mut ClusterMap, id: VmId, now: UnixSeconds) {
    change(map, id, |vm| (vm.migration, vm.migration_failed) = (None, now));
    allow_reads(map, id, None);
}

/// The disks go from the process that has them to the other one of a move.
fn hand_over(map: &mut ClusterMap, id: VmId, run: VmRun, to: Migration, loads: bool) {
    let generation = assign_disks(map, id, Some(to.process));
    change(map, id, |vm| {
        vm.run = Some(VmRun {
            process: to.process,
            node: to.node,
            generation,
            since: run.since,
            loading_memory: loads,
        });
        vm.migration = Some(Migration { process: run.process, node: run.node, task: to.task });
    });
}

/// A process may read the machine's disks before it has them.
fn allow_reads(map: &mut ClusterMap, id: VmId, process: Option<ProcessId>) {
    let vm = map.vms.get(&id);
    let disks: Vec<VolumeId> = vm.iter().flat_map(|vm| vm.definition.volumes()).collect();
    for disk in disks {
        map.writers.get_mut(&disk).into_iter().for_each(|writer| writer.make_mut().next = process);
    }
}
