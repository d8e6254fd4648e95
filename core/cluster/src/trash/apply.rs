//! Command handlers for the bin.

use crate::apply::{Changed, Outcome, check_limit, check_name};
use crate::{
    BinEntry, ClusterMap, CommandError, DesiredState, Format, MAX_VMS, ObjectType, SingleResult, Subject,
    UnixSeconds, Vm, image_stem, images, networks, snapshots, vms, volumes,
};
use alloc::{string::ToString, vec, vec::Vec};
use holdfast_types::{Growing, VolumeId};

/// Moves a volume, an image, or a VM with its own volumes, to the recycle bin.
pub(crate) fn add(map: &mut ClusterMap, subject: Subject, now: UnixSeconds) -> Outcome {
    snapshots::check_exists(map, subject)?;
    let name = map.name_of(subject).unwrap_or_default().to_string();

    let mut attached = Vec::new();
    let mut image = None;
    let (volumes, vm) = match subject {
        Subject::Volume(id) => {
            volumes::check_unattached(map, id)?;
            (vec![id], None)
        }
        Subject::Image(_) => {
            images::check_unused(map, &name)?;
            let volumes = map.volumes_of(subject);
            image = map.images.remove(&name);
            (volumes, None)
        }
        Subject::Vm(id) => {
            let vm = vms::find(map, id)?;
            if vm.run.is_some() || vm.creation_task.is_some() || vm.is_temporary || !vm.keeps_own_disk() {
                // The VM either cannot be deleted yet, or has no data of its own to keep.
                return vms::delete(map, id);
            }

            let volumes = vm.spec.own_volumes().collect();
            if map.format >= Format::V0_2 {
                attached = attached_volumes(vm);
            }
            map.remember_backup_plans(id);
            (volumes, map.vms.remove(&id).map(|vm| without_attached_volumes(map, vm)))
        }
    };

    // Keep the records of the last backups and the schedules in the entry, so that a restore can bring them back.
    let binned = Vec::from_iter(volumes.iter().copied().map(Subject::Volume).chain([subject]));
    let backups =
        map.backups.iter().filter(|((owner, _), state)| binned.contains(owner) && state.last.is_some());
    let backups = backups.map(|(key, state)| (key.clone(), state.clone())).collect();
    let mut schedules = Vec::new();
    if map.format >= Format::V0_3 {
        schedules.extend(binned.iter().filter_map(|owner| map.snapshot_schedules.remove_entry(owner)));
    }

    map.forget_schedules(subject);
    volumes.iter().for_each(|volume| volumes::hide(map, *volume));
    let entry =
        BinEntry { name, deleted: now, volumes, vm, uptime: map.uptime, backups, attached, image, schedules };
    map.bin.insert(map.version + 1, entry.into());
    Ok((SingleResult::Done, Changed::Yes))
}

fn attached_volumes(vm: &Vm) -> Vec<VolumeId> {
    vm.spec.disks.iter().filter(|disk| disk.outlives_vm).map(|disk| disk.volume).collect()
}

fn without_attached_volumes(map: &ClusterMap, mut vm: Growing<Vm>) -> Growing<Vm> {
    vm.make_mut().detached = map.detached_after(&vm, &attached_volumes(&vm));
    vm.make_mut().wanted = DesiredState::Stopped;
    vm.make_mut().home = None;
    vm.make_mut().spec.make_mut().disks.retain(|disk| !disk.outlives_vm);
    vm
}

/// Brings back the entry `id` of the recycle bin under `name`, with its schedules and backup records. `identity` gives a
/// VM another UUID and other MAC addresses.
pub(crate) fn restore(
    map: &mut ClusterMap,
    id: u64,
    name: &str,
    identity: Option<(u128, Vec<[u8; 6]>)>,
) -> Outcome {
    let entry = map.bin.get(&id).cloned();
    let entry =
        entry.ok_or_else(|| CommandError::NoSuchName { what: ObjectType::BinEntry, name: id.to_string() })?;

    let mut vm = entry.vm.clone();
    if let Some((vm, (uuid, macs))) = vm.as_mut().zip(identity) {
        vm.make_mut().uuid = uuid;
        // A repeated import must find the VM that has the source's identity.
        vm.make_mut().imported_from = None;
        for (interface, mac) in vm.make_mut().spec.make_mut().interfaces.iter_mut().zip(macs) {
            interface.make_mut().mac = mac;
        }
    }

    match &vm {
        Some(vm) => check_vm(map, vm, name)?,
        None if entry.image.is_some() => images::check_new(map, name)?,
        None if map.volume_named(name).is_some() => {
            return Err(CommandError::NameTaken { what: ObjectType::Volume, name: name.into() });
        }
        None => check_name("volume", name)?,
    }

    // Each volume gets its former name back, adjusted to the new name of its VM or image and made unique.
    let stem = |name: &str| if entry.image.is_some() { image_stem(name) } else { name.into() };
    for volume in &entry.volumes {
        let Some(old) = &map.volumes[volume].former_name else { continue };
        let wanted = crate::follow_owner(old, &stem(&entry.name), &stem(name)).unwrap_or_else(|| old.clone());
        let free = map.free_volume_name(&stem(name), &wanted);
        map.volumes.entry(*volume).and_modify(|volume| (volume.name, volume.former_name) = (free, None));
    }

    if let Some(mut vm) = vm {
        vm.make_mut().name = name.into();
        vm.make_mut().settings_mut().cdroms.retain(|image| map.images.contains_key(image));
        vms::order::admit(map, vm.make_mut());
        let id = vm.id;
        map.vms.insert(id, vm);
        map.resume_backup_plans(id);
    }

    if let Some(mut image) = entry.image.clone() {
        image.make_mut().name = name.into();
        map.images.insert(name.into(), image);
    }

    map.snapshot_schedules.extend(entry.schedules.iter().cloned());
    for ((subject, target), mut state) in entry.backups.iter().cloned() {
        let returned = state.make_mut();
        returned.last_runs.retain(|policy, _| map.backup_policies.contains_key(policy));
        returned.unfinished = None;
        returned.attempt = None;
        map.backups.insert((subject, target), state);
        crate::backups::rehearsal::note_plans(map, Some(subject));
    }

    map.bin.remove(&id);
    Ok((SingleResult::Done, Changed::Yes))
}

fn check_vm(map: &ClusterMap, vm: &Vm, name: &str) -> Result<(), CommandError> {
    check_name("virtual machine", name)?;
    if let Some(other) =
        map.vms.values().find(|other| other.name == name || other.clashes_with(vm.uuid, vm.history))
    {
        return Err(match other.name == name {
            true => CommandError::NameTaken { what: ObjectType::Vm, name: name.into() },
            false => CommandError::UuidTaken { name: other.name.clone() },
        });
    }
    check_limit("virtual machines", map.vms.len(), MAX_VMS)?;
    crate::vms::apply::devices::check_macs_are_free(map, &vm.spec.interfaces)?;
    let mut bridged = vm.spec.interfaces.iter().filter(|interface| interface.is_bridged());
    bridged.try_for_each(|interface| networks::check_exists(map, &interface.network))
}

pub(crate) fn delete(map: &mut ClusterMap, id: u64) -> (SingleResult, Changed) {
    let Some(entry) = map.bin.remove(&id) else { return (SingleResult::Done, Changed::No) };
    for volume in &entry.volumes {
        // Ignore the error: the volumes of an entry always exist.
        let _ = volumes::delete_unused(map, *volume);
    }
    (SingleResult::Done, Changed::Yes)
}
