//! Command handlers for images.

use crate::apply::{Changed, Outcome, check_limit, check_name};
use crate::volumes::NewVolume;
use crate::{
    ClusterMap, CommandError, Image, ImageKind, MAX_IMAGES, NewDisk, NewImage, ObjectType, SingleResult,
    Subject, TaskId, TaskWork, Template, Vm, snapshots, tasks, vms, volumes,
};
use alloc::string::{String, ToString};
use alloc::{format, vec::Vec};
use holdfast_types::{Growing, VolumeId};

pub(crate) fn create_image(map: &mut ClusterMap, new: &NewImage) -> Outcome {
    check_new(map, &new.name)?;
    tasks::check_task_limit(map)?;
    if new.template.is_none() {
        make(map, new, None)?;
    } else {
        // A further volume may fail after the first has been created.
        let before = map.clone();
        make(map, new, None).and_then(|_| hand_over_sources(map, new)).inspect_err(|_| *map = before)?;
    }
    Ok((SingleResult::Task(TaskId(map.last_task)), Changed::Yes))
}

/// Checks that the cluster can get another image with this name.
pub(crate) fn check_new(map: &ClusterMap, name: &str) -> Result<(), CommandError> {
    check_name("image", name)?;
    if map.images.contains_key(name) {
        return Err(CommandError::NameTaken { what: ObjectType::Image, name: name.into() });
    }
    check_limit("images", map.images.len(), MAX_IMAGES)
}

/// Adds an unfinished image, and begins its task. Returns its volumes, which only that task may write. They get
/// `restored` as their [`NewVolume::restored`].
pub(crate) fn make(
    map: &mut ClusterMap,
    new: &NewImage,
    restored: Option<u64>,
) -> Result<Vec<VolumeId>, CommandError> {
    let volume = make_volume(map, new, &new.disk, restored)?;
    let task = tasks::begin(map, &new.task, TaskWork::CreateImage, new.created)?;
    vms::reserve_for_task(map, volume);
    let template = new.template.clone().map(|it| make_parts(map, new, it, volume, restored)).transpose()?;

    let NewImage { name, source, format, checksum, created, kind, .. } = new.clone();
    let image = Image {
        name: name.clone(),
        volume,
        creation_task: Some(task),
        source,
        format,
        checksum,
        created,
        kind,
        template,
    };
    let volumes = image.volumes().collect();
    map.images.insert(name, image.into());
    Ok(volumes)
}

fn make_volume(
    map: &mut ClusterMap,
    new: &NewImage,
    disk: &NewDisk,
    restored: Option<u64>,
) -> Result<VolumeId, CommandError> {
    vms::add_derived_volume(map, &new.disk.name, NewVolume { restored, ..disk.volume(new.created) })
}

/// Creates the further volumes of a template.
fn make_parts(
    map: &mut ClusterMap,
    new: &NewImage,
    mut template: Growing<Template>,
    first: VolumeId,
    restored: Option<u64>,
) -> Result<Growing<Template>, CommandError> {
    let mut volumes = Vec::from([first]);
    for disk in &new.further_disks {
        let volume = make_volume(map, new, disk, restored)?;
        vms::reserve_for_task(map, volume);
        volumes.push(volume);
    }

    for (part, volume) in template.make_mut().parts.iter_mut().zip(volumes) {
        part.make_mut().volume = volume;
    }
    Ok(template)
}

/// Hands the snapshots that a new template copies over to its task, which has just begun.
fn hand_over_sources(map: &mut ClusterMap, new: &NewImage) -> Result<(), CommandError> {
    let name = free_snapshot_name(map, TaskId(map.last_task));
    let parts = new.template.iter().flat_map(|template| &template.parts);
    for part in parts.take(1 + new.further_disks.len()) {
        snapshots::name_origin(map, part.source, name.clone())?;
    }
    Ok(())
}

/// Returns `template-TASK`, with a further number if an operator has given that name to a snapshot.
fn free_snapshot_name(map: &ClusterMap, task: TaskId) -> String {
    let mut name = format!("template-{}", task.0);
    let mut number = 1;
    while map.lineages.values().any(|lineage| lineage.named(&name).is_some()) {
        number += 1;
        name = format!("template-{}-{number}", task.0);
    }
    name
}

/// Makes the image that `task` has filled usable, or removes it after a failure.
pub(crate) fn task_ended(map: &mut ClusterMap, task: TaskId, has_failed: bool) {
    let Some(image) = map.images.values_mut().find(|image| image.creation_task == Some(task)) else { return };
    image.make_mut().creation_task = None;
    let image = image.clone();

    let has_copied = map.tasks.get(&task).is_some_and(|task| task.work == TaskWork::CreateImage);
    if let Some(template) = image.template.as_ref().filter(|_| has_copied) {
        let mut sources = Vec::from_iter(template.parts.iter().map(|part| part.source));
        sources.retain(|source| !map.rollback_needs(*source));
        snapshots::delete(map, &sources);
    }
    if has_failed {
        // The removal cannot fail.
        let _ = remove_image(map, &image.name);
    } else {
        image.volumes().for_each(|volume| vms::make_read_only(map, volume));
    }
}

pub(crate) fn set_kind(map: &mut ClusterMap, name: String, kind: ImageKind) -> Outcome {
    let image =
        map.images.get_mut(&name).ok_or(CommandError::NoSuchName { what: ObjectType::Image, name })?;
    if image.template.is_some() && kind != image.kind {
        return Err(CommandError::TemplateIsFixed { name: image.name.clone() });
    }
    crate::apply::set(&mut image.make_mut().kind, kind)
}

/// Fails if the volume belongs to a template.
pub(crate) fn check_not_of_template(map: &ClusterMap, volume: VolumeId) -> Result<(), CommandError> {
    let mut templates = map.images.values().filter(|image| image.template.is_some());
    match templates.find(|image| image.volumes().any(|its| its == volume)) {
        Some(image) => Err(CommandError::TemplateIsFixed { name: image.name.clone() }),
        None => Ok(()),
    }
}

pub(crate) fn delete_image(map: &mut ClusterMap, name: &str) -> Outcome {
    check_unused(map, name)?;
    remove_image(map, name)
}

/// Fails unless the image is complete, and in no CD-ROM drive.
pub(crate) fn check_unused(map: &ClusterMap, name: &str) -> Result<(), CommandError> {
    let image = map.images.get(name);
    let image =
        image.ok_or_else(|| CommandError::NoSuchName { what: ObjectType::Image, name: name.to_string() })?;
    if image.creation_task.is_some() {
        return Err(CommandError::ImageUnfinished { name: name.to_string() });
    }
    let is_in = |vm: &Vm| {
        vm.spec.settings.cdroms.iter().any(|cdrom| cdrom == name) || vm.ejecting.contains(&image.volume)
    };
    if let Some(vm) = map.vms.values().find(|vm| is_in(vm)) {
        return Err(CommandError::ImageUsed { name: name.to_string(), vm: vm.name.clone() });
    }
    Ok(())
}

fn remove_image(map: &mut ClusterMap, name: &str) -> Outcome {
    if let Some(image) = map.images.remove(name) {
        map.forget_schedules(Subject::Image(image.volume));
        for volume in image.volumes() {
            // Ignore the error: the volume may already be deleted.
            let _ = volumes::delete_unused(map, volume);
        }
    }
    Ok((SingleResult::Done, Changed::Yes))
}
