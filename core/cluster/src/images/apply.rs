//! Command handlers for images.

use crate::apply::{Changed, Outcome, check_limit, check_name};
use crate::{
    ClusterMap, CommandError, Image, ImageKind, MAX_IMAGES, NewImage, ObjectType, SingleResult, TaskWork, Vm,
    tasks, vms, volumes,
};
use alloc::string::{String, ToString};

pub(crate) fn create_image(map: &mut ClusterMap, new: &NewImage) -> Outcome {
    check_name("image", &new.name)?;
    if map.images.contains_key(&new.name) {
        return Err(CommandError::NameTaken { what: ObjectType::Image, name: new.name.clone() });
    }
    check_limit("images", map.images.len(), MAX_IMAGES)?;
    tasks::check_task_limit(map)?;

    let volume = vms::create_derived_volume(map, &new.disk.name, &new.disk, None, None, new.created)?;
    let task = tasks::begin(map, &new.task, TaskWork::CreateImage, new.created)?;
    vms::reserve_for_task(map, volume);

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
    };
    map.images.insert(name, image.into());
    Ok((SingleResult::Task(task), Changed::Yes))
}

pub(crate) fn set_kind(map: &mut ClusterMap, name: String, kind: ImageKind) -> Outcome {
    let image =
        map.images.get_mut(&name).ok_or(CommandError::NoSuchName { what: ObjectType::Image, name })?;
    crate::apply::set(&mut image.make_mut().kind, kind)
}

pub(crate) fn delete_image(map: &mut ClusterMap, name: &str) -> Outcome {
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
    remove_image(map, name)
}

pub(crate) fn remove_image(map: &mut ClusterMap, name: &str) -> Outcome {
    if let Some(image) = map.images.remove(name) {
        // Ignore the error: the image's volume may already be deleted.
        let _ = volumes::delete_unused(map, image.volume);
    }
    Ok((SingleResult::Done, Changed::Yes))
}
