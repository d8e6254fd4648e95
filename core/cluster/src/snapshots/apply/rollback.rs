//! Command handlers for rollbacks (docs/design/snapshots.md#rollbacks).
//!
//! The rollback's task is the only writer of the volumes. It takes a snapshot of their current state, claims its
//! space, and then overwrites the blocks that differ. If it ends before the claim, it leaves no trace. If it
//! fails while writing, the volumes stay read-only until another rollback succeeds. The end of its daemon only moves it.
//!
//! A running VM keeps its volumes until its process has ended. The rollback's records keep it from starting again.

use crate::apply::{Changed, Outcome};
use crate::vms::{self, set_writer};
use crate::{
    ClusterMap, CommandError, DesiredState, DiskBus, Format, NewTask, Rollback, SingleResult, Subject,
    TaskId, TaskWork, UnixSeconds, snapshots, tasks, volumes,
};
use alloc::{format, string::String, vec::Vec};
use holdfast_types::{HostId, ProcessId, SnapshotId, VmId, VolumeId};

/// Fails if the volume is being rolled back, or its rollback was interrupted.
pub(crate) fn check_none(map: &ClusterMap, volume: VolumeId) -> Result<(), CommandError> {
    let Some((rollback, volume)) = map.rollbacks.get(&volume).zip(map.volumes.get(&volume)) else {
        return Ok(());
    };
    if let Some(vm) = rollback.task.and_then(|task| map.prepared_by(task)) {
        return Err(CommandError::VmUnfinished { name: vm.name.clone() });
    }
    let name = volume.name.clone();
    Err(if rollback.task.is_some() {
        CommandError::RollbackRuns { name }
    } else {
        CommandError::RollbackUnfinished { name }
    })
}

/// Fails if an unfinished rollback needs the snapshot.
pub(crate) fn check_unused(map: &ClusterMap, id: SnapshotId) -> Result<(), CommandError> {
    if map.rollback_needs(id) { check_none(map, id.volume) } else { Ok(()) }
}

/// Begins the rollback of a VM, and ends its process if it has one. A refused rollback stops nothing.
pub(crate) fn stop_and_begin(
    map: &mut ClusterMap,
    vm: VmId,
    snapshots: &[SnapshotId],
    task: &NewTask,
    now: UnixSeconds,
) -> Outcome {
    let stopping = vms::find(map, vm)?.run.map(|run| run.process);
    let begun = begin(map, Subject::Vm(vm), snapshots, stopping, task, now)?;

    if stopping.is_some() {
        // A start does not undo a stop that is under way.
        vms::set_desired_state(map, vm, DesiredState::Stopped, now)?;
        vms::set_desired_state(map, vm, DesiredState::Running, now)?;
    }
    Ok(begun)
}

/// Begins a task that returns each volume to its snapshot in `snapshots`. The process `stopping` may still hold them.
pub(crate) fn begin(
    map: &mut ClusterMap,
    subject: Subject,
    snapshots: &[SnapshotId],
    stopping: Option<ProcessId>,
    task: &NewTask,
    now: UnixSeconds,
) -> Outcome {
    for id in snapshots {
        let volume = map.volumes.get(&id.volume).filter(|volume| !volume.is_hidden());
        let name = volume.ok_or(CommandError::NoSuchVolume(id.volume))?.name.clone();
        map.snapshot(*id).filter(|snapshot| snapshot.is_listed()).ok_or(CommandError::SnapshotGone)?;
        match stopping {
            Some(_) => check_none(map, id.volume)?,
            None => check_free(map, id.volume, name)?,
        }
    }
    if let Subject::Vm(vm) = subject {
        check_disks(map, vm, snapshots)?;
    }

    let task = tasks::begin(map, task, TaskWork::Rollback(subject), now)?;
    for id in snapshots {
        // An existing record is from an interrupted rollback, which may have changed the volume already.
        let has_begun = map.rollbacks.contains_key(&id.volume);
        let former = map.rollbacks.get(&id.volume).and_then(|earlier| earlier.former);
        let rollback =
            Rollback { snapshot: id.number, task: Some(task), has_begun, former, ..Rollback::default() };
        map.rollbacks.insert(id.volume, rollback.into());
        reserve(map, id.volume);
    }

    Ok((SingleResult::Task(task), Changed::Yes))
}

/// Makes the task's current daemon the only writer of the volume, unless a guest still has it.
fn reserve(map: &mut ClusterMap, volume: VolumeId) {
    if !map.is_held_by_guest(volume) {
        vms::reserve_for_task(map, volume);
    }
}

/// Hands the volumes of a VM whose process has ended to the rollback that waits for them.
pub(crate) fn guest_ended(map: &mut ClusterMap, vm: VmId) {
    for volume in map.volumes_of(Subject::Vm(vm)) {
        match map.rollbacks.get(&volume).map(|rollback| rollback.task) {
            Some(Some(_)) => reserve(map, volume),
            // A recovery has failed the task.
            Some(None) => vms::make_read_only(map, volume),
            None => {}
        }
    }
}

pub(crate) fn move_task(map: &mut ClusterMap, id: TaskId, host: HostId) -> Outcome {
    let run = map.hosts.get(&host).ok_or(CommandError::NoSuchHost(host))?.incarnation;
    let moving =
        map.tasks.get(&id).filter(|task| map.may_move_rollback(task) && (task.host, task.run) != (host, run));
    let Some(subject) = moving.and_then(|task| task.work.subject()) else {
        return Ok((SingleResult::Done, Changed::No));
    };

    let task = tasks::running(map, id)?;
    task.host = host;
    task.run = run;

    let unfinished = map.unfinished_rollback_snapshots(subject);
    snapshots::delete(map, &unfinished);

    for volume in map.volumes_written_by(&map.tasks[&id]) {
        map.rollbacks.entry(volume).and_modify(|rollback| rollback.make_mut().moves += 1);
        reserve(map, volume);
    }
    Ok((SingleResult::Done, Changed::Yes))
}

/// Fails if a process, a task or a SCSI reservation holds the volume.
pub(crate) fn check_free(map: &ClusterMap, volume: VolumeId, name: String) -> Result<(), CommandError> {
    let has_process = map.writers.get(&volume).is_some_and(|writer| writer.process.is_some());
    match map.rollbacks.get(&volume) {
        Some(rollback) if rollback.task.is_some() => return Err(CommandError::RollbackRuns { name }),
        None if has_process => {
            let used_by = map.used_by(volume).unwrap_or_else(|| "in use".into());
            return Err(CommandError::VolumeUsed { name, used_by });
        }
        _ => {}
    }
    volumes::check_unreserved(map, volume)
}

/// Fails if a VM has lost a disk of the snapshot, or if an unfinished rollback would remain on another disk.
fn check_disks(map: &ClusterMap, vm: VmId, snapshots: &[SnapshotId]) -> Result<(), CommandError> {
    let vm = vms::find(map, vm)?;
    let is_lost = |volume: VolumeId| {
        let is_leaving = vm.spec.disks.iter().any(|disk| disk.volume == volume && disk.detaching);
        is_leaving || vm.spec.volumes().all(|own| own != volume)
    };
    if let Some(id) = snapshots.iter().find(|id| is_lost(id.volume)) {
        let what = format!("disk {}", map.volumes[&id.volume].name);
        return Err(CommandError::NoSuchDevice { vm: vm.name.clone(), what });
    }
    let mut others = vm.spec.volumes().filter(|volume| snapshots.iter().all(|id| id.volume != *volume));
    others.try_for_each(|volume| check_none(map, volume))
}

/// Records the snapshot of the current state in its rollback. If the task has ended meanwhile, the snapshot stays as an
/// ordinary one, because a retry of the `Finish` command must get the same answer.
pub(crate) fn snapshot_taken(map: &mut ClusterMap, parts: &[SnapshotId]) {
    for part in parts {
        let may_keep = map.format >= Format::V0_2 && follows_last_client(map, *part);
        if let Some(rollback) = map.rollbacks.get_mut(&part.volume).filter(|r| r.task.is_some()) {
            let rollback = rollback.make_mut();
            rollback.unused_snapshot.extend(parts);
            rollback.kept = rollback.kept.or(may_keep.then_some(part.number));
        }
    }
}

/// Returns true if the snapshot began after the task got the volume. A cancelled task may finish an older one.
fn follows_last_client(map: &ClusterMap, part: SnapshotId) -> bool {
    let Some((snapshot, writer)) = map.snapshot(part).zip(map.writers.get(&part.volume)) else {
        return false;
    };
    snapshot.generation > writer.since && !map.is_held_by_guest(part.volume)
}

/// Records that a task may write from now on. A VM whose disk it rolls back gets another generation ID.
pub(crate) fn task_has_space(map: &mut ClusterMap, task: TaskId) {
    let rolls_back = |volume| map.rollbacks.get(&volume).is_some_and(|rollback| rollback.task == Some(task));
    for vm in map.vms.values_mut().filter(|vm| vm.spec.volumes().any(rolls_back)) {
        vm.make_mut().renew_generation_id(map.version + 1);
    }
    for rollback in map.rollbacks.values_mut().filter(|rollback| rollback.task == Some(task)) {
        let rollback = rollback.make_mut();
        rollback.former = rollback.former.or(rollback.unused_snapshot.first().copied());
        rollback.has_begun = true;
        rollback.unused_snapshot = Vec::new();
    }
}

/// Restores the VM's firmware and the disk's bus as recorded in the snapshot `part`, if all parts of the snapshot were
/// rolled back.
fn restore_hardware(map: &mut ClusterMap, part: SnapshotId, rolled_back: &[VolumeId]) {
    let whole =
        map.snapshot(part).filter(|snapshot| snapshot.group.iter().all(|id| rolled_back.contains(id)));
    let Some(then) = whole.and_then(|snapshot| snapshot.attachment) else { return };
    let taken = whole.map(|snapshot| snapshot.generation.version());
    let Some(vm) = map.vms.get_mut(&then.vm) else { return };
    if vm.spec.disks.iter().all(|disk| disk.volume != part.volume) {
        return;
    }
    let vm = vm.make_mut();
    vm.prepared.take_if(|prepared| taken < Some(*prepared));
    for settings in vm.pending_config.iter_mut().chain([vm.spec.make_mut().settings.make_mut()]) {
        settings.uefi = then.uefi;
        settings.secure_boot = then.secure_boot;
        settings.tpm = then.tpm;
    }
    restore_bus(map, then.vm, part.volume, DiskBus::from_number(then.bus));
}

/// Gives a disk of a stopped VM the bus on which its restored content was written.
pub(crate) fn restore_bus(map: &mut ClusterMap, vm: VmId, volume: VolumeId, bus: DiskBus) {
    let Some(vm) = map.vms.get_mut(&vm) else { return };
    if let Some(disk) = vm.make_mut().spec.make_mut().disks.iter_mut().find(|disk| disk.volume == volume) {
        disk.make_mut().bus = bus;
    }
}

/// Releases the volumes that a rollback task held, after the task has ended.
pub(crate) fn task_ended(map: &mut ClusterMap, task: TaskId, has_failed: bool) {
    let of_task = Vec::from_iter(map.rollbacks_by(task).map(|(volume, rollback)| (volume, rollback.clone())));
    let volumes: Vec<VolumeId> = of_task.iter().map(|(volume, _)| *volume).collect();
    for (volume, mut rollback) in of_task {
        if !has_failed {
            restore_hardware(map, SnapshotId { volume, number: rollback.snapshot }, &volumes);
        }
        let unused = core::mem::take(&mut rollback.unused_snapshot);
        if has_failed && rollback.has_begun {
            map.rollbacks.insert(volume, Rollback { task: None, ..rollback }.into());
            set_writer(map, volume, Some(ProcessId::NOBODY));
        } else {
            map.rollbacks.remove(&volume);
            if !map.is_held_by_guest(volume) {
                set_writer(map, volume, None);
            }
        }
        snapshots::delete(map, &unused);
    }
}
