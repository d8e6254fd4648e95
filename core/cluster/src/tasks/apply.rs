//! Command handlers for tasks. When a task fails, the same command
//! deletes the VM or image that it was creating.

use crate::apply::{Changed, Outcome, check_limit, check_text};
use crate::segments::departures;
use crate::snapshots::apply::rollback;
use crate::tasks::preparation;
use crate::vms::apply::migration;
use crate::vms::imports;
use crate::{
    ClusterMap, CommandError, ENDED_TASKS, MAX_ANSWER_BYTES, MAX_TASKS, NewDisk, NewTask, NewVm,
    SingleResult, Subject, Task, TaskId, TaskWork, access, backups, images, vms, volumes,
};
use alloc::{string::String, vec::Vec};
use holdfast_types::{UnixSeconds, VmId};

pub(crate) fn check_task_limit(map: &ClusterMap) -> Result<(), CommandError> {
    check_limit("tasks", map.tasks.values().filter(|t| t.ended.is_none()).count(), MAX_TASKS)
}

/// Records a new running task, and returns its ID. Only one task that tests the cluster may run at a time.
pub(crate) fn begin(
    map: &mut ClusterMap,
    new: &NewTask,
    work: TaskWork,
    now: UnixSeconds,
) -> Result<TaskId, CommandError> {
    check_task_limit(map)?;
    let tests_cluster = work.test_guest().is_some();
    if tests_cluster && let Some(running) = map.cluster_test() {
        return Err(CommandError::TaskRuns(running.id));
    }
    new.actor.iter().try_for_each(|actor| access::check_requester(actor))?;

    map.last_task += 1;
    let id = TaskId(map.last_task);
    let NewTask { description, host, run, actor, is_by_admin } = new.clone();
    let task = Task {
        id,
        description,
        host,
        run,
        actor,
        work,
        started: now,
        ended: None,
        error: None,
        result: None,
        claim: None,
        is_by_admin,
        temporary: Vec::new(),
        is_cancelled: false,
        error_code: None,
        object: None,
    };
    map.tasks.insert(id, task.into());
    Ok(id)
}

/// Records the success and the result of a task that creates no VM or image.
pub(crate) fn done(map: &mut ClusterMap, id: TaskId, result: String, now: UnixSeconds) -> Outcome {
    check_text("result", &result, MAX_ANSWER_BYTES)?;
    let task = map.tasks.get_mut(&id).ok_or(CommandError::NoSuchTask(id))?;
    if task.ended.is_some() {
        return Ok((SingleResult::Done, Changed::No));
    }
    task.make_mut().result = Some(result);
    end(map, id, None, now)
}

pub(crate) fn cancel(map: &mut ClusterMap, id: TaskId, now: UnixSeconds) -> Outcome {
    if let Ok(task) = running(map, id) {
        task.is_cancelled = true;
    }
    end(map, id, Some("cancelled".into()), now)
}

pub(crate) fn fail(
    map: &mut ClusterMap,
    id: TaskId,
    error: String,
    code: String,
    now: UnixSeconds,
) -> Outcome {
    check_text("error code", &code, crate::MAX_TEXT_BYTES)?;
    if let Ok(task) = running(map, id) {
        task.error_code = Some(code);
    }
    end(map, id, Some(error), now)
}

/// Ends a task, as failed if there is an `error`. The VMs and the image that it was creating become usable, or are deleted
/// after a failure, unless an import can continue them. Ending a task again changes nothing.
pub(crate) fn end(map: &mut ClusterMap, id: TaskId, error: Option<String>, now: UnixSeconds) -> Outcome {
    let task = map.tasks.get(&id).ok_or(CommandError::NoSuchTask(id))?;
    if task.ended.is_some() {
        return Ok((SingleResult::Done, Changed::No));
    }

    let has_failed = error.is_some();
    let object = map.object_of_task(task).filter(|_| !has_failed && map.format >= crate::Format::V0_2);
    // The error may quote a foreign server or program.
    let error = error.map(|text| text.chars().take(crate::MAX_TEXT_BYTES).collect());
    let task = running(map, id)?;
    task.ended = Some(now);
    task.object = object;
    task.error = error;
    task.claim = None;
    let temporary = core::mem::take(&mut task.temporary);

    if !has_failed {
        for volume in map.volumes_written_by(&map.tasks[&id]) {
            departures::filled(map, volume);
        }
    }
    for subject in temporary {
        delete_temporary(map, subject, now);
    }

    let task = map.tasks[&id].clone();
    imports::end_copies(map, &task)?;

    let created_vms: Vec<VmId> =
        map.vms.values().filter(|vm| vm.creation_task == Some(id)).map(|vm| vm.id).collect();
    for vm in created_vms {
        if imports::pause(map, vm, &task) {
            continue;
        }
        if has_failed {
            vms::delete_with_disks(map, vm);
        } else {
            finish_creation(map, vm);
        }
    }

    if has_failed {
        migration::task_failed(map, id, now);
    }
    rollback::task_ended(map, id, has_failed);
    if has_failed {
        preparation::task_failed(map, id, now);
    }
    for preparation in preparation::of_import(map, id) {
        cancel(map, preparation, now)?;
    }
    backups::task_ended(map, id, now);
    images::task_ended(map, id, has_failed);

    forget_oldest(map);
    Ok((SingleResult::Done, Changed::Yes))
}

pub(crate) fn running(map: &mut ClusterMap, id: TaskId) -> Result<&mut Task, CommandError> {
    Ok(map
        .tasks
        .get_mut(&id)
        .filter(|task| task.ended.is_none())
        .ok_or(CommandError::NoSuchTask(id))?
        .make_mut())
}

pub(crate) fn report(map: &mut ClusterMap, id: TaskId, result: String) -> Outcome {
    check_text("result", &result, MAX_ANSWER_BYTES)?;
    crate::apply::set(&mut running(map, id)?.result, Some(result))
}

pub(crate) fn create_vm(map: &mut ClusterMap, id: TaskId, new: &NewVm) -> Outcome {
    running(map, id)?;
    let outcome = vms::create(map, new)?;
    if let (SingleResult::Vm(vm), Changed::Yes) = outcome {
        vms::change(map, vm, |vm| vm.is_temporary = true);
        running(map, id)?.temporary.push(Subject::Vm(vm));
    }
    Ok(outcome)
}

pub(crate) fn create_volume(map: &mut ClusterMap, id: TaskId, new: &NewDisk) -> Outcome {
    let created = running(map, id)?.started;
    let volume = vms::add_derived_volume(map, &new.name, new.volume(created))?;
    // Nobody else may write the volume, because it will vanish.
    vms::reserve_for_task(map, volume);
    running(map, id)?.temporary.push(Subject::Volume(volume));
    Ok((SingleResult::Volume(volume), Changed::Yes))
}

/// Deletes a task's VM or volume, and ends the tasks that work on it. Hosts stop a process that has no VM.
fn delete_temporary(map: &mut ClusterMap, subject: Subject, now: UnixSeconds) {
    let tasks =
        map.tasks.values().filter(|task| task.ended.is_none() && task.work.subject() == Some(subject));
    // Ignore the errors: these calls fail only for objects that are already gone.
    for task in Vec::from_iter(tasks.map(|task| task.id)) {
        let _ = cancel(map, task, now);
    }
    match subject {
        Subject::Vm(vm) => {
            vms::assign_disks(map, vm, None);
            vms::delete_with_disks(map, vm);
        }
        Subject::Volume(volume)
            if volumes::check_unattached(map, volume).is_ok()
                && map.volumes.get(&volume).is_some_and(|it| !it.is_hidden()) =>
        {
            _ = volumes::delete_unused(map, volume)
        }
        Subject::Volume(_) | Subject::Image(_) => {}
    }
}

/// Marks the VM as fully created. Drops its first-boot configuration from the map, because the
/// creation task has written it to a disk.
pub(crate) fn finish_creation(map: &mut ClusterMap, id: VmId) {
    vms::change(map, id, |vm| {
        vm.creation_task = None;
        vm.uefi_source = None;
        vm.unfinished_import = None;
        vm.spec.make_mut().disks.iter_mut().for_each(|disk| disk.make_mut().content = None);
    });
    vms::assign_disks(map, id, None);
}

fn forget_oldest(map: &mut ClusterMap) {
    let ended: Vec<TaskId> = map.tasks.values().filter(|t| t.ended.is_some()).map(|t| t.id).collect();
    for id in ended.iter().take(ended.len().saturating_sub(ENDED_TASKS)) {
        map.tasks.remove(id);
    }
}
