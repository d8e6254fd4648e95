//! The name, the tags and the note of a VM (docs/design/vms.md#names).

use crate::apply::{check_limit, check_name, check_text};
use crate::{
    ClusterMap, CommandError, LabelChange, Labels, MAX_NOTE_BYTES, MAX_TAGS, ObjectType, Subject,
    UnixSeconds, Vm, follow_owner,
};
use alloc::{vec, vec::Vec};
use holdfast_settings::EditedList;

pub(super) fn check_free(map: &ClusterMap, name: &str) -> Result<(), CommandError> {
    check_name("virtual machine", name)?;
    match map.vm_named(name) {
        Some(_) => Err(CommandError::NameTaken { what: ObjectType::Vm, name: name.into() }),
        None => Ok(()),
    }
}

pub(super) fn check_labels(labels: &Labels) -> Result<(), CommandError> {
    check_limit("tags on a virtual machine", labels.tags.len().saturating_sub(1), MAX_TAGS)?;
    labels.tags.iter().try_for_each(|tag| check_name("tag", tag))?;
    check_text("note", &labels.note, MAX_NOTE_BYTES)
}

pub(super) fn relabel(vm: &mut Vm, change: &LabelChange, now: UnixSeconds) -> Result<(), CommandError> {
    let LabelChange { tags, add_tags, remove_tags, note } = change.clone();
    let old = Vec::from_iter(vm.labels.tags.iter().cloned());
    // Removing an absent tag is no error here, because the first attempt of a retried command may have removed it.
    let tags = EditedList::new(&old, tags, &add_tags, &remove_tags).entries.into_iter().collect();
    let labels = Labels { tags, note: note.unwrap_or_else(|| vm.labels.note.clone()) };
    check_labels(&labels)?;
    if !labels.tags.is_subset(&vm.labels.tags) {
        vm.tagged = now;
    }
    *vm.labels.make_mut() = labels;
    Ok(())
}

/// Checks that the name is free, and that no task works on the VM. A task opens its volumes by their names.
pub(super) fn check_rename(map: &ClusterMap, vm: &Vm, name: &str) -> Result<(), CommandError> {
    check_free(map, name)?;
    let own = Vec::from_iter(vm.spec.own_volumes().map(Subject::Volume).chain([Subject::Vm(vm.id)]));
    let mut running = map.tasks.values().filter(|task| task.ended.is_none());
    let busy =
        running.find(|task| task.work.subject().iter().chain(&task.temporary).any(|it| own.contains(it)));
    busy.map_or(Ok(()), |task| Err(CommandError::TaskRuns(task.id)))
}

/// Renames a VM, and those of its own volumes that are named after it. Muted alarms stay muted under the new names.
pub(super) fn rename(map: &mut ClusterMap, vm: &mut Vm, name: &str) {
    let wishes = Vec::from_iter(vm.spec.own_volumes().filter_map(|id| {
        let old = &map.volumes.get(&id)?.name;
        Some((id, old.clone(), follow_owner(old, &vm.name, name)?))
    }));
    // Release all names first, because one volume may want the name of another, as when `db` becomes `db-2`.
    for (id, ..) in &wishes {
        map.volumes.entry(*id).and_modify(|volume| volume.name.clear());
    }
    let mut renamed = vec![(holdfast_alarm::Subject::new(ObjectType::Vm, &vm.name), name.into())];
    for (id, old, wanted) in wishes {
        let free = map.free_volume_name(name, &wanted);
        renamed.push((holdfast_alarm::Subject::new(ObjectType::Volume, old), free.clone()));
        map.volumes.entry(id).and_modify(|volume| volume.name = free);
    }
    map.alarms.iter_mut().for_each(|alarms| alarms.make_mut().move_mutes(&renamed));
    vm.name = name.into();
    vm.is_renamed = true;
}
