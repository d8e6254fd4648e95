//! Command handlers for tasks and for the images that tasks create. When a task fails, the same command
//! deletes the VM or image that it was creating.

use super::{
    Changed, Outcome, access, backups, check_limit, check_name, check_text, migration, rollback, vms, volumes,
};
use crate::{
    ClusterMap, CommandError, ENDED_TASKS, Image, MAX_ANSWER_BYTES, MAX_IMAGES, MAX_TASKS, NewImage, NewTask,
    SingleResult, Task, TaskId, UnixSeconds, Vm,
};
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use holdfast_types::VmId;

fn check_task_limit(map: &ClusterMap) -> Result<(), CommandError> {
    check_limit("tasks", map.tasks.values().filter(|t| t.ended.is_none()).count(), MAX_TASKS)
}

pub(super) fn begin(map: &mut ClusterMap, new: &NewTask, now: UnixSeconds) -> Result<TaskId, CommandError> {
    check_task_limit(map)?;
    access::check_requester(&new.actor)?;
    map.last_task += 1;
    let id = TaskId(map.last_task);
    let NewTask { description: what, node, run, actor: who, work } = new.clone();
    map.tasks.insert(
        id,
        Task { id, description: what, node, run, actor: who, work, started: now, ..Task::default() }.into(),
    );
    Ok(id)
}

/// Records the success and the result of a task that creates no VM or image.
pub(super) fn done(map: &mut ClusterMap, id: TaskId, result: String, now: UnixSeconds) -> Outcome {
    check_text("result", &result, MAX_ANSWER_BYTES)?;
    let task = map.tasks.get_mut(&id).ok_or(CommandError::NoSuchTask(id))?;
    if task.ended.is_some() {
        return Ok((SingleResult::Done, Changed::No));
    }
    task.make_mut().result = result;
    end(map, id, String::new(), now)
}

pub(super) fn end(map: &mut ClusterMap, id: TaskId, error: String, now: UnixSeconds) -> Outcome {
    let task = map.tasks.get_mut(&id).ok_or(CommandError::NoSuchTask(id))?;
    if task.ended.is_some() {
        return Ok((SingleResult::Done, Changed::No));
    }
    let has_failed = !error.is_empty();
    let task = task.make_mut();
    (task.ended, task.error) = (Some(now), error.clone());
    let made: Vec<VmId> =
        map.vms.values().filter(|vm| vm.creation_task == Some(id)).map(|vm| vm.id).collect();
    for vm in made {
        match has_failed {
            true => vms::delete_with_disks(map, vm),
            false => finish_creation(map, vm),
        }
    }
    if has_failed {
        migration::task_failed(map, id, now);
    }
    map.space_claims.remove(&id);
    rollback::task_ended(map, id, has_failed);
    backups::task_ended(map, id, &error, now);
    let image = map.images.values().find(|image| image.creation_task == Some(id));
    if let Some((name, volume)) = image.map(|image| (image.name.clone(), image.volume)) {
        match has_failed {
            true => drop(remove_image(map, &name)),
            false => {
                map.images.get_mut(&name).into_iter().for_each(|image| image.make_mut().creation_task = None);
                vms::make_read_only(map, volume);
            }
        }
    }
    forget_oldest(map);
    Ok((SingleResult::Done, Changed::Yes))
}

/// Marks the VM as fully created. Drops its first-boot configuration (`seed`) from the map, because the
/// creation task has written it to a disk.
fn finish_creation(map: &mut ClusterMap, id: VmId) {
    vms::change(map, id, |vm| (vm.creation_task, vm.seed) = (None, String::new()));
    vms::assign_disks(map, id, None);
}

fn forget_oldest(map: &mut ClusterMap) {
    let ended: Vec<TaskId> = map.tasks.values().filter(|t| t.ended.is_some()).map(|t| t.id).collect();
    for id in ended.iter().take(ended.len().saturating_sub(ENDED_TASKS)) {
        map.tasks.remove(id);
    }
}

pub(super) fn create_image(map: &mut ClusterMap, new: &NewImage) -> Outcome {
    check_name("image", &new.name)?;
    if map.images.contains_key(&new.name) {
        return Err(CommandError::NameTaken { what: "image".into(), name: new.name.clone() });
    }
    check_limit("images", map.images.len(), MAX_IMAGES)?;
    check_task_limit(map)?;
    let volume = vms::create_derived_volume(map, &new.disk.name, &new.disk, None, new.created)?;
    let task = begin(map, &new.task, new.created)?;
    vms::reserve_for_task(map, volume);
    let NewImage { name, source, format, checksum, created, .. } = new.clone();
    let image =
        Image { name: name.clone(), volume, creation_task: Some(task), source, format, checksum, created };
    map.images.insert(name, image.into());
    Ok((SingleResult::Task(task), Changed::Yes))
}

pub(super) fn delete_image(map: &mut ClusterMap, name: &str) -> Outcome {
    let image = map.images.get(name);
    let image =
        image.ok_or_else(|| CommandError::NoSuchName { what: "image".into(), name: name.to_string() })?;
    if image.creation_task.is_some() {
        return Err(CommandError::ImageUnfinished { name: name.to_string() });
    }
    let next = |vm: &Vm| vm.pending_config.as_ref().map(|next| next.cdroms.clone()).unwrap_or_default();
    let is_in = |vm: &Vm| vm.definition.cdroms.iter().chain(&next(vm)).any(|cdrom| cdrom == name);
    if let Some(vm) = map.vms.values().find(|vm| is_in(vm)) {
        return Err(CommandError::ImageUsed { name: name.to_string(), vm: vm.name.clone() });
    }
    remove_image(map, name)
}

fn remove_image(map: &mut ClusterMap, name: &str) -> Outcome {
    if let Some(image) = map.images.remove(name) {
        // Ignore the error: the image's volume may already be deleted.
        let _ = volumes::delete_unused(map, image.volume);
    }
    Ok((SingleResult::Done, Changed::Yes))
}
