//! Command handlers that change a VM's hardware. Disks, interfaces and CD-ROMs change at once; other changes
//! take effect at the next start.
//!
//! Unplugging needs the guest's cooperation. A device marked for removal therefore stays attached until the
//! host reports that the guest released it, or the process exits. Until then, the mark can be withdrawn.

use super::{check_interface_count, deletion, naming};
use crate::apply::{Changed, Outcome};
use crate::snapshots::apply::rollback;
use crate::vms::{add_derived_volume, change as change_vm, check, create_volume, find, set_writer};
use crate::volumes::NewVolume;
use crate::{
    AddedDisk, BootDevice, ClusterMap, CommandError, DiskBus, Interface, InterfaceChange, MAX_VM_CPUS,
    MAX_VM_DISKS, MAX_VM_MEMORY_MIB, SingleResult, Subject, Vm, VmChange, VmDevice, VmDisk, VmDiskChange,
    VmSettings, VmSpec, networks, snapshots, volumes,
};
use crate::{ObjectType, VmResource};
use alloc::{collections::BTreeMap, format, string::String, vec::Vec};
use holdfast_settings::CDROM_DRIVES;
use holdfast_settings::mac_text;
use holdfast_types::{DiskRole, Growing, ProcessId, UnixSeconds, VmId, VolumeId};

/// Changes a VM's settings, disk options, labels, start order or name. It works on a copy of the VM, so that a refused
/// change leaves the VM as it was.
pub(crate) fn change(map: &mut ClusterMap, id: VmId, change: &VmChange) -> Outcome {
    let vm = find(map, id)?;
    let wanted = vm.settings_at_start().patched(&change.settings);
    check_settings(map, &wanted)?;
    // The next run of an import takes the settings from the source again.
    if vm.awaits_last_run() && wanted != *vm.settings_at_start() {
        return Err(vm.unfinished_error());
    }

    // Changes of the devices need a VM that may be reconfigured now. A first switch to UEFI adds a volume for its
    // variables.
    let needs_variables = wanted.uefi && vm.spec.uefi_variables.is_none();
    let inserts_media = change.settings.cdroms.as_ref().is_some_and(|images| !images.is_empty());
    let changes_live_cdroms = vm.run.is_some() && (inserts_media || wanted.cdroms != vm.spec.settings.cdroms);
    if needs_variables || change.disk.is_some() || changes_live_cdroms {
        find_reconfigurable(map, id)?;
    }

    let before = vm.clone();
    let mut changed = vm.clone();
    let vm = changed.make_mut();

    if let Some(disk) = &change.disk {
        change_disk(map, vm, disk)?;
    }
    check_still_boots(&before, &wanted, &vm.spec.disks, None)?;
    naming::relabel(vm, &change.labels, change.now)?;
    super::order::reorder(map, vm, &change.start_order)?;
    let new_name = change.name.as_ref().filter(|name| **name != vm.name);
    if let Some(name) = new_name {
        naming::check_rename(map, vm, name)?;
    }

    if needs_variables {
        let disk = change.uefi_variables.as_ref().ok_or(CommandError::MapChanged)?;
        let volume =
            add_derived_volume(map, &vm.name, NewVolume { near: vm.data_host(), ..disk.volume(change.now) })?;
        set_writer(map, volume, vm.run.map(|run| run.process));
        vm.spec.make_mut().uefi_variables = Some(volume);
    }

    // A running VM takes only the live changes now. The other changes wait for its next start.
    if vm.run.is_some() {
        vm.insertions += u64::from(inserts_media);

        // The media that the new settings lack are to be ejected.
        vm.ejecting.extend(map.cdrom_volumes(&vm.spec.settings));
        vm.ejecting.retain(|old| map.cdrom_volumes(&wanted).all(|volume| volume != *old));
        *vm.settings_mut() = vm.spec.settings.with_live_changes(&wanted);
        vm.pending_config = (wanted != *vm.spec.settings).then_some(wanted);
    } else if map.defers_memory(vm) {
        vm.pending_config = Some(wanted);
        let keeps_memory = map.defers_memory(vm) && change.settings.memory.is_none();
        apply_pending_settings(vm, keeps_memory);
    } else {
        *vm.settings_mut() = wanted;
    }

    vm.upgrades_hardware |= change.upgrade_hardware;
    if let Some(name) = new_name {
        naming::rename(map, vm, name);
    }

    let has_changed = changed != before;
    let has_other_tags = changed.labels.tags != before.labels.tags;
    map.vms.insert(id, changed);
    if has_other_tags {
        crate::backups::rehearsal::note_plans(map, Some(Subject::Vm(id)));
    }
    Ok((SingleResult::Done, if has_changed { Changed::Yes } else { Changed::No }))
}

fn change_disk(map: &ClusterMap, vm: &mut Vm, change: &VmDiskChange) -> Result<(), CommandError> {
    let name = &map.volumes.get(&change.volume).ok_or(CommandError::NoSuchVolume(change.volume))?.name;
    let disks = &mut vm.spec.make_mut().disks;
    let Some(position) = disks.iter().position(|disk| disk.volume == change.volume) else {
        return Err(CommandError::NoSuchDevice { vm: vm.name.clone(), what: format!("disk {name}") });
    };
    if let Some(bus) = change.bus {
        let disk = disks[position].make_mut();
        check_bus(name, bus, disk.read_only)?;
        match vm.run {
            Some(_) => disk.pending_bus = (bus != disk.bus).then_some(bus),
            None => disk.bus = bus,
        }
    }

    let limits = &mut disks[position].make_mut().limits;
    limits.iops = change.iops_limit.unwrap_or(limits.iops);
    limits.bandwidth = change.bandwidth_limit.unwrap_or(limits.bandwidth);

    if change.boot_first {
        let booted = vm.booted_disk.unwrap_or(disks[0].volume);
        let is_pending = vm.run.is_some() && booted != change.volume && map.format >= crate::Format::V0_3;
        vm.booted_disk = is_pending.then_some(booted);
        disks[..=position].rotate_right(1);
    }
    Ok(())
}

/// Checks that `vm` can boot with these settings and disks, once `removed` is gone. A VM that cannot boot even now may
/// change freely.
fn check_still_boots(
    vm: &Vm,
    settings: &VmSettings,
    disks: &[Growing<VmDisk>],
    removed: Option<VolumeId>,
) -> Result<(), CommandError> {
    let check = |settings: &VmSettings, disks: &[Growing<VmDisk>], removed: Option<VolumeId>| {
        let first = disks
            .iter()
            .find(|disk| disk.role == DiskRole::Disk && !disk.detaching && Some(disk.volume) != removed);
        first.map_or(Ok(()), |disk| check_boots(&vm.name, settings, disk.pending_bus.unwrap_or(disk.bus)))
    };
    check(vm.settings_at_start(), &vm.spec.disks, None).map_or(Ok(()), |()| check(settings, disks, removed))
}

/// Checks that the firmware of the VM `name` can boot from a first disk on `bus`, if it boots from disks.
pub fn check_boots(name: &str, settings: &VmSettings, bus: DiskBus) -> Result<(), CommandError> {
    if settings.boot.contains(&BootDevice::Disk) && !bus.can_boot(settings.uefi) {
        return Err(CommandError::Unbootable { name: name.into(), bus });
    }
    Ok(())
}

fn check_pluggable(vm: &Vm, is_hot_pluggable: bool, model: &str) -> Result<(), CommandError> {
    if vm.run.is_some() && !is_hot_pluggable {
        return Err(CommandError::NotHotPluggable { name: vm.name.clone(), model: model.into() });
    }
    Ok(())
}

pub(crate) fn check_bus(name: &str, bus: DiskBus, read_only: bool) -> Result<(), CommandError> {
    if read_only && bus == DiskBus::Sata {
        return Err(CommandError::ReadOnlySata { name: name.into() });
    }
    Ok(())
}

pub(crate) fn check_settings(map: &ClusterMap, settings: &VmSettings) -> Result<(), CommandError> {
    check(VmResource::Processors, settings.cpus.into(), 1, MAX_VM_CPUS.into())?;
    let VmSettings { cpus, cores_per_socket: cores, .. } = *settings;
    if cpus.checked_rem(cores).is_some_and(|rest| rest > 0) {
        return Err(CommandError::UnevenSockets { cpus, cores });
    }
    check(VmResource::Memory, settings.memory_mib().into(), 1, MAX_VM_MEMORY_MIB.into())?;
    check(VmResource::Cdroms, settings.cdroms.len() as u64, 0, CDROM_DRIVES as u64)?;
    settings.cdroms.iter().try_for_each(|name| match map.images.get(name) {
        None => Err(CommandError::NoSuchName { what: ObjectType::Image, name: name.clone() }),
        Some(image) if image.creation_task.is_some() => {
            Err(CommandError::ImageUnfinished { name: name.clone() })
        }
        Some(_) => Ok(()),
    })
}

/// Returns the VM if its devices can change now. Fails while the VM is being created, migrated or rolled back.
fn find_reconfigurable(map: &ClusterMap, id: VmId) -> Result<&Growing<Vm>, CommandError> {
    let vm = find(map, id)?;
    vm.spec.volumes().try_for_each(|volume| rollback::check_none(map, volume))?;
    match (vm.creation_task, vm.migration) {
        (Some(_), _) => Err(vm.unfinished_error()),
        (_, Some(_)) => Err(CommandError::VmMigrates { name: vm.name.clone() }),
        _ => Ok(vm),
    }
}

pub(crate) fn add_disk(map: &mut ClusterMap, id: VmId, disk: &AddedDisk) -> Outcome {
    let vm = find_reconfigurable(map, id)?;
    let disks = &vm.spec.disks;
    let bus = disk.new.bus;
    check_pluggable(vm, bus.is_hot_pluggable(), bus.name())?;
    check(VmResource::Disks, disks.len() as u64 + 1, 1, MAX_VM_DISKS as u64)?;
    let slot = free_slot(disks.iter().map(|disk| disk.slot));
    let process = vm.run.map(|run| run.process);
    let near = vm.data_host();
    let volume = match disk.volume {
        None => create_volume(map, &disk.new, None, near, disk.created)?,
        Some(volume) => unused(map, volume)?,
    };
    set_writer(map, volume, process);
    let outlives_vm = disk.volume.is_some();
    change_vm(map, id, |vm| {
        let disk = VmDisk { volume, slot, bus, outlives_vm, ..VmDisk::default() };
        vm.spec.make_mut().disks.push(disk.into());
        vm.choose_serial_number(volume);
    });
    Ok((SingleResult::Volume(volume), Changed::Yes))
}

/// Gives a VM a seed that is large enough and on the right bus. A running VM changes the bus at its next start.
pub(crate) fn prepare_seed(map: &mut ClusterMap, id: VmId, new: &crate::NewSeed) -> Outcome {
    let vm = find_reconfigurable(map, id)?.clone();
    let bus = new.disk.bus;
    let mut disks = vm.spec.disks.clone();
    let is_added = vm.seed().is_none();

    let volume = if let Some(volume) = vm.seed().map(|seed| seed.volume) {
        if map.volumes.get(&volume).is_some_and(|it| it.size < new.disk.size) {
            volumes::resize(map, volume, new.disk.size)?;
        }
        for disk in disks.iter_mut().filter(|disk| disk.volume == volume).map(Growing::make_mut) {
            match vm.run {
                Some(_) => disk.pending_bus = (bus != disk.bus).then_some(bus),
                None => disk.bus = bus,
            }
        }
        volume
    } else {
        check_pluggable(&vm, bus.is_hot_pluggable(), bus.name())?;
        check(VmResource::Disks, disks.len() as u64 + 1, 1, MAX_VM_DISKS as u64)?;
        let volume = add_derived_volume(
            map,
            &vm.name,
            NewVolume { near: vm.data_host(), ..new.disk.volume(new.now) },
        )?;
        set_writer(map, volume, vm.run.map(|run| run.process));
        let slot = free_slot(disks.iter().map(|disk| disk.slot));
        disks.push(
            VmDisk { volume, role: DiskRole::Seed, read_only: true, slot, bus, ..VmDisk::default() }.into(),
        );
        volume
    };

    change_vm(map, id, |vm| {
        vm.seed_changes += u64::from(new.has_other_data);
        let spec = vm.spec.make_mut();
        spec.disks = disks;
        // Only the first interface gets the address.
        let mut address = new.static_address.clone();
        spec.interfaces.iter_mut().for_each(|interface| interface.make_mut().static_address = address.take());
        if is_added {
            vm.choose_serial_number(volume);
        }
    });
    Ok((SingleResult::Volume(volume), Changed::Yes))
}

/// Does nothing once the task has ended, because the seed may have other data by then.
pub(crate) fn seed_restored(
    map: &mut ClusterMap,
    task: crate::TaskId,
    addresses: &BTreeMap<[u8; 6], String>,
) -> (SingleResult, Changed) {
    let Some((id, _)) = map.seed_written_by(task) else { return (SingleResult::Done, Changed::No) };
    change_vm(map, id, |vm| {
        vm.seed_changes += 1;
        for interface in vm.spec.make_mut().interfaces.iter_mut().map(Growing::make_mut) {
            interface.static_address = addresses.get(&interface.mac).cloned();
        }
    });
    (SingleResult::Done, Changed::Yes)
}

fn unused(map: &ClusterMap, volume: VolumeId) -> Result<VolumeId, CommandError> {
    snapshots::check_exists(map, Subject::Volume(volume))?;
    rollback::check_none(map, volume)?;
    volumes::check_unattached(map, volume).map(|()| volume)
}

pub(crate) fn add_interface(map: &mut ClusterMap, id: VmId, interface: Growing<Interface>) -> Outcome {
    let vm = find_reconfigurable(map, id)?;
    check_pluggable(vm, interface.model.is_hot_pluggable(), interface.model.name())?;
    let interfaces = &vm.spec.interfaces;
    check_interface_count(map, interfaces.len() + 1)?;
    if interfaces.iter().any(|its| its.mac == interface.mac) {
        return Err(CommandError::NameTaken { what: ObjectType::Interface, name: mac_text(interface.mac) });
    }
    if interface.is_bridged() {
        networks::check_exists(map, &interface.network)?;
    }
    check_macs_are_free(map, core::slice::from_ref(&interface))?;
    let slot = free_slot(interfaces.iter().map(|interface| interface.slot));
    check_pluggable(vm, interface.model.is_hot_pluggable_in(slot), &interface.model.name_in(slot))?;
    change_vm(map, id, |vm| {
        let interface = Interface { slot, detaching: false, ..Interface::clone(&interface) };
        vm.spec.make_mut().interfaces.push(interface.into());
    });
    Ok((SingleResult::Done, Changed::Yes))
}

/// Changes the network interface that has the MAC address `change.mac`. A running VM gets a new adapter model only at its
/// next start.
pub(crate) fn change_interface(map: &mut ClusterMap, id: VmId, change: &InterfaceChange) -> Outcome {
    let vm = find_reconfigurable(map, id)?;
    let Some(position) = vm.spec.interfaces.iter().position(|its| its.mac == change.mac) else {
        let what = format!("interface {}", mac_text(change.mac));
        return Err(CommandError::NoSuchDevice { vm: vm.name.clone(), what });
    };

    let old = &vm.spec.interfaces[position];
    let mut new = old.clone();
    let Interface { network, port: settings, model, pending_model, .. } = new.make_mut();
    match (change.model, vm.run) {
        (Some(wanted), Some(_)) => *pending_model = (wanted != *model).then_some(wanted),
        (Some(wanted), None) => *model = wanted,
        (None, _) => {}
    }

    network.clone_from(change.network.as_ref().unwrap_or(&old.network));
    settings.is_down = change.is_down.unwrap_or(settings.is_down);
    settings.rate = change.rate.unwrap_or(settings.rate);

    // Add the entries of `allow` to the allowed set, and then remove those of `deny`.
    settings.allowed = &(&settings.allowed | &change.allow) - &change.deny;

    if !new.is_bridged() && new.port.rate.is_some() {
        return Err(CommandError::RateOnUserNetwork);
    }
    // A move to or from the built-in network plugs the adapter in again.
    if new.is_bridged() != old.is_bridged() {
        check_pluggable(vm, old.model.is_hot_pluggable_in(old.slot), &old.model.name_in(old.slot))?;
    }
    if new.is_bridged() && new.network != old.network {
        networks::check_exists(map, &new.network)?;
        check_macs_are_free(map, core::slice::from_ref(&new))?;
    }

    if new == *old {
        return Ok((SingleResult::Done, Changed::No));
    }
    change_vm(map, id, |vm| vm.spec.make_mut().interfaces[position] = new);
    Ok((SingleResult::Done, Changed::Yes))
}

/// Checks that no VM has the MAC address of one of these interfaces on the same network, or on one that overlaps it.
/// Each guest has a built-in network of its own.
pub(crate) fn check_macs_are_free(map: &ClusterMap, new: &[Growing<Interface>]) -> Result<(), CommandError> {
    for (position, interface) in new.iter().enumerate().filter(|(_, interface)| interface.is_bridged()) {
        let overlaps = |other: &Interface| {
            let both = map.networks.get(&interface.network).zip(map.networks.get(&other.network));
            map.format >= crate::Format::V0_3 && both.is_some_and(|(own, its)| own.overlaps(its))
        };
        let is_same = |other: &Growing<Interface>| {
            other.mac == interface.mac && (other.network == interface.network || overlaps(other))
        };
        let mac = mac_text(interface.mac);
        if new[..position].iter().any(is_same) {
            return Err(CommandError::NameTaken { what: ObjectType::Interface, name: mac });
        }
        for vm in map.vms.values() {
            if let Some(other) = vm.spec.interfaces.iter().find(|other| is_same(other)) {
                return Err(CommandError::MacTaken {
                    mac,
                    network: other.network.clone(),
                    vm: vm.name.clone(),
                });
            }
        }
    }
    Ok(())
}

/// Gives each interface of a new VM its own slot. An interface keeps the slot that it has, unless an earlier one has it
/// too. The guest of a clone or a restore thus finds its interfaces under their old names.
pub(super) fn assign_slots(interfaces: &mut [Growing<Interface>]) {
    for position in 1..interfaces.len() {
        if interfaces[..position].iter().any(|earlier| earlier.slot == interfaces[position].slot) {
            let slot = free_slot(interfaces.iter().map(|interface| interface.slot));
            interfaces[position].make_mut().slot = slot;
        }
    }
}

/// Returns the first slot that is not taken. The caller limits the number of devices.
pub(super) fn free_slot(taken: impl Iterator<Item = u8> + Clone) -> u8 {
    (0..u8::MAX).find(|slot| taken.clone().all(|other| other != *slot)).unwrap_or(u8::MAX)
}

/// Marks a device for removal. The latest request decides whether a disk's volume is deleted.
pub(crate) fn remove(
    map: &mut ClusterMap,
    id: VmId,
    device: VmDevice,
    deletion_requested: Option<UnixSeconds>,
) -> Outcome {
    let vm = find_reconfigurable(map, id)?;
    check_has_device(map, vm, device)?;

    if let VmDevice::Disk(volume) = device {
        let remaining = vm.spec.disks.iter().filter(|disk| disk.volume != volume && !disk.detaching).count();
        check(VmResource::Disks, remaining as u64, 1, MAX_VM_DISKS as u64)?;
        check_still_boots(vm, vm.settings_at_start(), &vm.spec.disks, Some(volume))?;
    }

    let is_running = vm.run.is_some();
    change_vm(map, id, |vm| mark_for_removal(vm, device, deletion_requested));
    if !is_running {
        detach_marked(map, id, None, |its| its == device);
    }
    Ok((SingleResult::Done, Changed::Yes))
}

/// Withdraws the removal of a device. Unlike other changes it may overlap a migration, whose target has the device too.
pub(crate) fn keep(map: &mut ClusterMap, id: VmId, device: VmDevice) -> Outcome {
    let vm = find(map, id)?;
    check_has_device(map, vm, device)?;
    if !vm.is_detaching(device) {
        return Ok((SingleResult::Done, Changed::No));
    }

    let mut kept = vm.clone();
    set_detaching(kept.make_mut(), device, false);
    check_still_boots(vm, vm.settings_at_start(), &kept.spec.disks, None)?;

    // The VM may have got another seed in the meantime, and a guest must not find two.
    let seeds = kept.spec.disks.iter().filter(|disk| disk.role == DiskRole::Seed && !disk.detaching);
    if let Some(seed) = vm.seed().filter(|_| seeds.count() > 1) {
        let name = map.name_of(Subject::Volume(seed.volume)).unwrap_or_default().into();
        let used_by = format!("the newer cloud-init disk of virtual machine {}", vm.name);
        return Err(CommandError::VolumeUsed { name, used_by });
    }

    map.vms.insert(id, kept);
    Ok((SingleResult::Done, Changed::Yes))
}

fn check_has_device(map: &ClusterMap, vm: &Vm, device: VmDevice) -> Result<(), CommandError> {
    if vm.has_device(device) {
        return Ok(());
    }
    let what = match device {
        VmDevice::Disk(volume) | VmDevice::EjectedCdrom(volume) => {
            format!("disk {}", map.volumes.get(&volume).ok_or(CommandError::NoSuchVolume(volume))?.name)
        }
        VmDevice::Interface(mac) => format!("interface {}", mac_text(mac)),
    };
    Err(CommandError::NoSuchDevice { vm: vm.name.clone(), what })
}

pub(crate) fn unplugged(map: &mut ClusterMap, id: VmId, device: VmDevice, process: ProcessId) -> Outcome {
    let is_its =
        |vm: &&Growing<Vm>| vm.run.is_some_and(|run| run.process == process) && vm.has_device(device);
    // The report may cross a withdrawal of the removal. The host then plugs the device in again.
    let is_kept = |vm: &Vm| {
        let is_medium = matches!(device, VmDevice::EjectedCdrom(_));
        map.format >= crate::Format::V0_2 && !is_medium && !vm.is_detaching(device)
    };
    if map.vms.get(&id).filter(is_its).is_none_or(|vm| is_kept(vm)) {
        return Ok((SingleResult::Done, Changed::No));
    }
    match device {
        VmDevice::EjectedCdrom(volume) => change_vm(map, id, |vm| vm.ejecting.retain(|old| *old != volume)),
        VmDevice::Disk(_) | VmDevice::Interface(_) => detach_marked(map, id, None, |its| its == device),
    }
    Ok((SingleResult::Done, Changed::Yes))
}

/// Applies pending device removals and hardware changes after the VM's process has exited. More memory stays pending
/// unless the VM `may_grow`.
pub(crate) fn apply_pending_changes(map: &mut ClusterMap, id: VmId, may_grow: bool, now: UnixSeconds) {
    let keeps_memory = !may_grow && map.vms.get(&id).is_some_and(|vm| map.defers_memory(vm));
    detach_marked(map, id, Some(now), |_| true);
    change_vm(map, id, |vm| {
        vm.ejecting.clear();
        vm.booted_disk = None;
        apply_pending_settings(vm, keeps_memory);
        let VmSpec { disks, interfaces, .. } = vm.spec.make_mut();
        for disk in disks.iter_mut().map(Growing::make_mut) {
            disk.bus = disk.pending_bus.take().unwrap_or(disk.bus);
        }
        for interface in interfaces.iter_mut().map(Growing::make_mut) {
            interface.model = interface.pending_model.take().unwrap_or(interface.model);
        }
    });
}

fn apply_pending_settings(vm: &mut Vm, keeps_memory: bool) {
    let Some(next) = vm.pending_config.take() else { return };
    let memory = if keeps_memory { vm.spec.settings.memory } else { next.memory };
    *vm.settings_mut() = VmSettings { memory, ..next.clone() };
    vm.pending_config = keeps_memory.then_some(next);
}

fn mark_for_removal(vm: &mut Vm, device: VmDevice, deletion_requested: Option<UnixSeconds>) {
    set_detaching(vm, device, true);
    if let (VmDevice::Disk(volume), Some(time)) = (device, deletion_requested) {
        vm.disk_deletions.insert(volume, time);
    }
}

/// Sets or clears a device's mark for removal. Either withdraws an earlier request to delete a disk's volume.
fn set_detaching(vm: &mut Vm, device: VmDevice, detaching: bool) {
    let VmSpec { disks, interfaces, .. } = vm.spec.make_mut();
    match device {
        VmDevice::Disk(volume) => {
            let disk = disks.iter_mut().find(|disk| disk.volume == volume);
            disk.into_iter().for_each(|disk| disk.make_mut().detaching = detaching);
            vm.disk_deletions.remove(&volume);
        }
        VmDevice::Interface(mac) => {
            let interface = interfaces.iter_mut().find(|interface| interface.mac == mac);
            interface.into_iter().for_each(|interface| interface.make_mut().detaching = detaching);
        }
        VmDevice::EjectedCdrom(_) => {}
    }
}

/// Detaches the devices that are marked for removal and match `is_meant`. Detached volumes become writable by any
/// client, or go to the recycle bin if that was requested. Without `now`, the bin records the time of the request.
fn detach_marked(
    map: &mut ClusterMap,
    id: VmId,
    now: Option<UnixSeconds>,
    is_meant: impl Fn(VmDevice) -> bool,
) {
    let Some(vm) = map.vms.get(&id) else { return };
    let disk_goes = |disk: &VmDisk| disk.detaching && is_meant(VmDevice::Disk(disk.volume));
    let interface_goes = |i: &Interface| i.detaching && is_meant(VmDevice::Interface(i.mac));
    let VmSpec { disks, interfaces, .. } = &*vm.spec;
    let volumes: Vec<VolumeId> = disks.iter().filter(|d| disk_goes(d)).map(|disk| disk.volume).collect();
    if volumes.is_empty() && !interfaces.iter().any(|i| interface_goes(i)) {
        return;
    }

    let to_delete = Vec::from_iter(volumes.iter().filter_map(|id| Some((*id, *vm.disk_deletions.get(id)?))));
    let detached = map.detached_after(vm, &volumes);
    volumes.iter().for_each(|volume| set_writer(map, *volume, None));
    change_vm(map, id, |vm| {
        vm.detached = detached;
        vm.disk_deletions.retain(|volume, _| !volumes.contains(volume));
        let VmSpec { disks, interfaces, .. } = vm.spec.make_mut();
        disks.retain(|disk| !disk_goes(disk));
        interfaces.retain(|interface| !interface_goes(interface));
    });

    for (volume, requested) in to_delete {
        deletion::move_to_bin(map, Subject::Volume(volume), now.unwrap_or(requested));
    }
}
