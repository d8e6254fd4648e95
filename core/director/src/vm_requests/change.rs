//! Plans changes of a VM's settings, copies and disks.

use super::{Refusal, hardware};
use crate::fit::{Demand, check_fit};
use crate::new_vm::{check_memory, pool_and_copies, volume_name};
use alloc::{string::String, vec, vec::Vec};
use holdfast_cluster::{
    AddedDisk, ClusterMap, CommandError, DiskBus, Interface, InterfaceModel, NewDisk, SingleCommand, Subject,
    UnixSeconds, Vm, VmChange, VmCommand, VmDevice, VolumeCommand, apply,
};
use holdfast_types::DiskRole;

/// A request to change a VM.
#[derive(Clone, Debug, Default)]
pub struct Change {
    /// The change of the VM's own record. The plan adds the volume for UEFI variables.
    pub record: VmChange,
    pub copies: Option<Copies>,
    pub overcommit: bool,
    /// The size of a volume for UEFI variables, or `None` if the firmware is not installed.
    pub uefi_bytes: Option<u64>,
}

/// A new number of copies for all volumes of a VM.
#[derive(Clone, Copy, Debug)]
pub struct Copies {
    pub count: u8,
    pub may_lower: bool,
}

/// A request to attach an existing volume, or a new one if it has a size.
#[derive(Clone, Debug, Default)]
pub struct DiskAddition {
    pub volume: Option<String>,
    pub size: Option<u64>,
    pub pool: Option<String>,
    pub copies: Option<u8>,
    pub bus: Option<DiskBus>,
}

/// Returns the commands of a change. They must take effect together or not at all; see [`map_after`].
pub fn change(map: &ClusterMap, vm: &Vm, request: Change) -> Result<Vec<SingleCommand>, Refusal> {
    let Change { mut record, copies, overcommit, uefi_bytes } = request;
    let old = vm.settings_at_start();
    let given = &record.settings;
    if let Some(memory) = given.memory {
        check_memory(map, memory)?;
    }
    hardware::check_cpu(map, given)?;
    hardware::check_firmware(old, given)?;
    hardware::check_nothing_is_dropped(old, given)?;
    if !overcommit {
        check_fit(map, Demand::Settings(vm, &old.patched(given)), record.now)?;
    }

    // A VM that changes to UEFI needs a volume for its variables, which is placed like its first disk.
    if given.uefi == Some(true) && vm.spec.uefi_variables.is_none() {
        let first = vm.spec.volumes().find_map(|id| map.volumes.get(&id)).ok_or(Refusal::VolumeMissing)?;
        let template = NewDisk {
            name: volume_name(&vm.name, DiskRole::Uefi, 0),
            pool: first.pool.clone(),
            copies: copies.map_or(first.copies, |copies| copies.count),
            ..NewDisk::default()
        };
        record.uefi_variables = Some(hardware::uefi_variables(template, uefi_bytes)?.into());
    }

    let mut commands = vec![SingleCommand::Vm(VmCommand::Change { vm: vm.id, change: record.into() })];
    if let Some(Copies { count, may_lower }) = copies {
        let subject = Subject::Vm(vm.id);
        commands.push(SingleCommand::Volume(VolumeCommand::SetCopies { subject, copies: count, may_lower }));
    }
    Ok(commands)
}

/// Returns the map after all of the commands, or the first refusal.
///
/// The commands of a batch fail independently. If they pass here, none fails in a batch at the version of `map`.
pub fn map_after(map: &ClusterMap, commands: &[SingleCommand]) -> Result<ClusterMap, CommandError> {
    let mut after = map.clone();
    for command in commands {
        apply(&mut after, command.clone())?;
    }
    Ok(after)
}

/// Returns the disk for [`VmCommand::KeepDevice`], if the request names a disk that is being detached from this VM.
pub fn disk_to_keep(map: &ClusterMap, vm: &Vm, request: &DiskAddition) -> Result<Option<VmDevice>, Refusal> {
    let Some(volume) = request.volume.as_ref().and_then(|name| map.volume_named(name)) else {
        return Ok(None);
    };
    let Some(disk) = vm.spec.disks.iter().find(|disk| disk.volume == volume.id && disk.detaching) else {
        return Ok(None);
    };

    if request.size.is_some() {
        return Err(Refusal::SizeForExistingVolume { volume: volume.name.clone() });
    }
    if request.bus.is_some_and(|bus| bus != disk.bus) {
        return Err(Refusal::KeptDiskDiffers { volume: volume.name.clone(), bus: disk.bus });
    }
    Ok(Some(VmDevice::Disk(volume.id)))
}

/// Returns the interface for [`VmCommand::KeepDevice`], if one with the MAC address of `new` is being detached from this
/// VM. `model` is the model that the request states.
pub fn interface_to_keep(
    vm: &Vm,
    new: &Interface,
    model: Option<InterfaceModel>,
) -> Result<Option<VmDevice>, Refusal> {
    let Some(old) = vm.spec.interfaces.iter().find(|old| old.mac == new.mac && old.detaching) else {
        return Ok(None);
    };

    let has_other_model = model.is_some_and(|model| model != old.model);
    let goes_down = new.port.is_down && !old.port.is_down;
    if new.network != old.network || has_other_model || goes_down {
        return Err(Refusal::KeptInterfaceDiffers { mac: old.mac, network: old.network.clone() });
    }
    Ok(Some(VmDevice::Interface(old.mac)))
}

/// Returns the disk for [`VmCommand::AddDisk`]. A new volume takes its default pool and copies from the VM's first disk.
pub fn add_disk(
    map: &ClusterMap,
    vm: &Vm,
    request: DiskAddition,
    now: UnixSeconds,
) -> Result<AddedDisk, Refusal> {
    let name = request.volume.unwrap_or_else(|| map.next_disk_name(&vm.name));
    let existing = map.volume_named(&name).map(|volume| volume.id);
    let size = match (existing, request.size) {
        (Some(_), Some(_)) => return Err(Refusal::SizeForExistingVolume { volume: name }),
        (None, None) => return Err(Refusal::NoSizeForNewVolume { volume: name }),
        (_, size) => size.unwrap_or_default(),
    };

    let first = vm.spec.disks.first().and_then(|disk| map.volumes.get(&disk.volume));
    let related = first.map(|first| (first.pool.clone(), first.copies));
    let (pool, copies) = pool_and_copies(map, request.pool, request.copies, related);
    let new =
        NewDisk { name, size, bus: request.bus.unwrap_or_default(), copies, pool, ..NewDisk::default() };
    Ok(AddedDisk { volume: existing, new, created: now })
}
