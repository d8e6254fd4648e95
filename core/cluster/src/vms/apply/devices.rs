//! Command handlers that change a VM's hardware. Disks and interfaces are hot-plugged; other hardware changes
//! take effect at the next start.
//!
//! Unplugging needs the guest's cooperation. A device marked for removal therefore stays attached until the
//! host reports that the guest released it, or the process exits.

use crate::apply::{Changed, Outcome};
use crate::snapshots::apply::rollback;
use crate::vms::{change as change_vm, check, create_volume, find, set_writer};
use crate::{
    AddedDisk, Board, ClusterMap, CommandError, Definition, Interface, InterfaceChange, MAX_VM_CDROMS,
    MAX_VM_CPUS, MAX_VM_DISKS, MAX_VM_INTERFACES, MAX_VM_MEMORY_MIB, SingleResult, Subject, Vm, VmChange,
    VmDevice, VmDisk, networks, slot, snapshots, volumes,
};
use alloc::format;
use alloc::vec::Vec;
use holdfast_network::mac_text;
use holdfast_types::{Growing, ProcessId, VmId, VolumeId};

pub(crate) fn change(map: &mut ClusterMap, id: VmId, change: &VmChange) -> Outcome {
    let vm = find(map, id)?;
    let VmChange { cpus, memory_mib, cdroms, boot, priority, pinned: stays, windows, upgrade_hardware } =
        change.clone();
    let has = vm.definition.board();
    let now = vm.pending_config.clone().unwrap_or_else(|| has.clone());
    let next = Board {
        cpus: cpus.unwrap_or(now.cpus),
        memory_mib: memory_mib.unwrap_or(now.memory_mib),
        cdroms: cdroms.unwrap_or(now.cdroms),
        boot: boot.unwrap_or(now.boot),
        windows: windows.unwrap_or(now.windows),
    };
    check_board(map, &next)?;
    let mut changed = vm.clone();
    let its = changed.make_mut();
    match its.run {
        Some(_) => its.pending_config = Some(next).filter(|next| *next != has),
        None => its.definition.make_mut().set_board(next),
    }
    its.priority = priority.unwrap_or(its.priority);
    its.pinned = stays.unwrap_or(its.pinned);
    its.upgrades_hardware |= upgrade_hardware;
    let is_news = changed != *vm;
    map.vms.insert(id, changed);
    Ok((SingleResult::Done, if is_news { Changed::Yes } else { Changed::No }))
}

pub(crate) fn check_board(map: &ClusterMap, board: &Board) -> Result<(), CommandError> {
    check("processors", board.cpus.into(), 1, MAX_VM_CPUS.into())?;
    check("MiB of memory", board.memory_mib.into(), 1, MAX_VM_MEMORY_MIB.into())?;
    check("CD-ROMs", board.cdroms.len() as u64, 0, MAX_VM_CDROMS as u64)?;
    board.cdroms.iter().try_for_each(|name| match map.images.get(name) {
        None => Err(CommandError::NoSuchName { what: "image".into(), name: name.clone() }),
        Some(image) if image.creation_task.is_some() => {
            Err(CommandError::ImageUnfinished { name: name.clone() })
        }
        Some(_) => Ok(()),
    })
}

/// Returns the VM if its devices can change now. Fails while the VM is being created, migrated or rolled back.
fn find_reconfigurable(map: &ClusterMap, id: VmId) -> Result<&Growing<Vm>, CommandError> {
    let vm = find(map, id)?;
    vm.definition.volumes().try_for_each(|volume| rollback::check_none(map, volume))?;
    match (vm.creation_task, vm.migration) {
        (Some(_), _) => Err(CommandError::VmUnfinished { name: vm.name.clone() }),
        (_, Some(_)) => Err(CommandError::VmMigrates { name: vm.name.clone() }),
        _ => Ok(vm),
    }
}

pub(crate) fn add_disk(map: &mut ClusterMap, id: VmId, disk: &AddedDisk) -> Outcome {
    let vm = find_reconfigurable(map, id)?;
    let disks = &vm.definition.disks;
    check("disks", disks.len() as u64 + 1, 1, MAX_VM_DISKS as u64)?;
    let place = free_place(disks.iter().map(|disk| disk.place), MAX_VM_DISKS);
    let process = vm.run.map(|run| run.process);
    let volume = match disk.volume {
        None => create_volume(map, &disk.new, None, disk.created)?,
        Some(volume) => unused(map, volume)?,
    };
    set_writer(map, volume, process);
    let outlives_vm = disk.volume.is_some();
    change_vm(map, id, |vm| {
        let disk = VmDisk { volume, place, outlives_vm, ..VmDisk::default() };
        vm.definition.make_mut().disks.push(disk.into());
    });
    Ok((SingleResult::Volume(volume), Changed::Yes))
}

fn unused(map: &ClusterMap, volume: VolumeId) -> Result<VolumeId, CommandError> {
    snapshots::check_exists(map, Subject::Volume(volume))?;
    rollback::check_none(map, volume)?;
    volumes::check_unattached(map, volume).map(|()| volume)
}

pub(crate) fn add_interface(map: &mut ClusterMap, id: VmId, interface: Growing<Interface>) -> Outcome {
    let vm = find_reconfigurable(map, id)?;
    let interfaces = &vm.definition.interfaces;
    check("network interfaces", interfaces.len() as u64 + 1, 0, MAX_VM_INTERFACES as u64)?;
    if interfaces.iter().any(|its| its.mac == interface.mac) {
        return Err(CommandError::NameTaken { what: "interface".into(), name: mac_text(interface.mac) });
    }
    if !interface.network.is_empty() {
        networks::check_exists(map, &interface.network)?;
    }
    check_macs_are_free(map, core::slice::from_ref(&interface))?;
    let place = free_place(interfaces.iter().map(|interface| interface.place), MAX_VM_INTERFACES);
    change_vm(map, id, |vm| {
        let interface = Interface { place, detaching: false, ..Interface::clone(&interface) };
        vm.definition.make_mut().interfaces.push(interface.into());
    });
    Ok((SingleResult::Done, Changed::Yes))
}

pub(crate) fn change_interface(map: &mut ClusterMap, id: VmId, change: &InterfaceChange) -> Outcome {
    let vm = find_reconfigurable(map, id)?;
    let Some(position) = vm.definition.interfaces.iter().position(|its| its.mac == change.mac) else {
        let what = format!("interface {}", mac_text(change.mac));
        return Err(CommandError::NoSuchDevice { vm: vm.name.clone(), what });
    };
    let old = &vm.definition.interfaces[position];
    let mut new = old.clone();
    let Interface { network, settings, .. } = new.make_mut();
    network.clone_from(change.network.as_ref().unwrap_or(&old.network));
    settings.is_down = change.is_down.unwrap_or(settings.is_down);
    settings.rate = change.rate.unwrap_or(settings.rate);
    settings.allowed = &(&settings.allowed | &change.allow) - &change.deny;
    if new.network.is_empty() && new.settings.rate.is_some() {
        return Err(CommandError::RateOnUserNetwork);
    }
    if !new.network.is_empty() && new.network != old.network {
        networks::check_exists(map, &new.network)?;
        check_macs_are_free(map, core::slice::from_ref(&new))?;
    }
    if new == *old {
        return Ok((SingleResult::Done, Changed::No));
    }
    change_vm(map, id, |vm| vm.definition.make_mut().interfaces[position] = new);
    Ok((SingleResult::Done, Changed::Yes))
}

/// Checks that no VM has the MAC address of one of these interfaces on the same network. Each guest has a built-in
/// network of its own.
pub(crate) fn check_macs_are_free(map: &ClusterMap, new: &[Growing<Interface>]) -> Result<(), CommandError> {
    for (position, interface) in new.iter().enumerate().filter(|(_, interface)| !interface.network.is_empty())
    {
        let is_same =
            |other: &Growing<Interface>| other.mac == interface.mac && other.network == interface.network;
        let (mac, network) = (mac_text(interface.mac), interface.network.clone());
        if new[..position].iter().any(is_same) {
            return Err(CommandError::NameTaken { what: "interface".into(), name: mac });
        }
        if let Some(vm) = map.vms.values().find(|vm| vm.definition.interfaces.iter().any(is_same)) {
            return Err(CommandError::MacTaken { mac, network, vm: vm.name.clone() });
        }
    }
    Ok(())
}

/// Returns the first free slot, counted from 1. The caller ensures that fewer than `most` slots are taken.
fn free_place(places: impl Iterator<Item = u8>, most: usize) -> u8 {
    let taken: Vec<u8> = places.enumerate().map(|(position, place)| slot(place, position)).collect();
    (0..most as u8).find(|slot| !taken.contains(slot)).unwrap_or_default() + 1
}

pub(crate) fn remove(map: &mut ClusterMap, id: VmId, device: VmDevice) -> Outcome {
    let vm = find_reconfigurable(map, id)?;
    if !vm.has_device(device) {
        let what = match device {
            VmDevice::Disk(volume) => match map.volumes.get(&volume) {
                Some(volume) => format!("disk {}", volume.name),
                None => return Err(CommandError::NoSuchVolume(volume)),
            },
            VmDevice::Interface(mac) => format!("interface {}", mac_text(mac)),
        };
        return Err(CommandError::NoSuchDevice { vm: vm.name.clone(), what });
    }
    if let VmDevice::Disk(volume) = device {
        let stay = vm.definition.disks.iter().filter(|disk| disk.volume != volume && !disk.detaching).count();
        check("disks", stay as u64, 1, MAX_VM_DISKS as u64)?;
    }
    let runs = vm.run.is_some();
    change_vm(map, id, |vm| mark_for_removal(vm, device));
    if !runs {
        detach_marked(map, id, |its| its == device);
    }
    Ok((SingleResult::Done, Changed::Yes))
}

pub(crate) fn unplugged(map: &mut ClusterMap, id: VmId, device: VmDevice, process: ProcessId) -> Outcome {
    let is_its =
        |vm: &&Growing<Vm>| vm.run.is_some_and(|run| run.process == process) && vm.has_device(device);
    if map.vms.get(&id).filter(is_its).is_none() {
        return Ok((SingleResult::Done, Changed::No));
    }
    detach_marked(map, id, |its| its == device);
    Ok((SingleResult::Done, Changed::Yes))
}

/// Applies pending device removals and hardware changes after the VM's process has exited.
pub(crate) fn apply_pending_changes(map: &mut ClusterMap, id: VmId) {
    detach_marked(map, id, |_| true);
    let has_next = map.vms.get(&id).is_some_and(|vm| vm.pending_config.is_some());
    if has_next {
        change_vm(map, id, |vm| {
            let next = vm.pending_config.take();
            next.into_iter().for_each(|board| vm.definition.make_mut().set_board(board));
        });
    }
}

fn mark_for_removal(vm: &mut Vm, device: VmDevice) {
    let Definition { disks, interfaces, .. } = vm.definition.make_mut();
    match device {
        VmDevice::Disk(volume) => {
            let disk = disks.iter_mut().find(|disk| disk.volume == volume);
            disk.into_iter().for_each(|disk| disk.make_mut().detaching = true);
        }
        VmDevice::Interface(mac) => {
            let interface = interfaces.iter_mut().find(|interface| interface.mac == mac);
            interface.into_iter().for_each(|interface| interface.make_mut().detaching = true);
        }
    }
}

/// Detaches the devices that are marked for removal and match `is_meant`. Detached volumes are kept and
/// become writable by any client.
fn detach_marked(map: &mut ClusterMap, id: VmId, is_meant: impl Fn(VmDevice) -> bool) {
    let Some(vm) = map.vms.get(&id) else { return };
    let disk_goes = |disk: &VmDisk| disk.detaching && is_meant(VmDevice::Disk(disk.volume));
    let interface_goes = |i: &Interface| i.detaching && is_meant(VmDevice::Interface(i.mac));
    let Definition { disks, interfaces, .. } = &*vm.definition;
    let volumes: Vec<VolumeId> = disks.iter().filter(|d| disk_goes(d)).map(|disk| disk.volume).collect();
    if volumes.is_empty() && !interfaces.iter().any(|i| interface_goes(i)) {
        return;
    }
    let detached = map.detached_after(vm, &volumes);
    volumes.iter().for_each(|volume| set_writer(map, *volume, None));
    change_vm(map, id, |vm| {
        vm.detached = detached;
        let Definition { disks, interfaces, .. } = vm.definition.make_mut();
        // Store each device's current slot in `place` first. Otherwise a slot that derives from the list
        // position would shift when an earlier device is removed.
        for (position, disk) in disks.iter_mut().enumerate() {
            disk.make_mut().place = slot(disk.place, position) + 1;
        }
        for (position, interface) in interfaces.iter_mut().enumerate() {
            interface.make_mut().place = slot(interface.place, position) + 1;
        }
        disks.retain(|disk| !disk_goes(disk));
        interfaces.retain(|interface| !interface_goes(interface));
    });
}
