//! Makes the devices and disk sizes of a running guest match the VM's definition.

use crate::launch::{launch_interface, medium};
use crate::{Action, HostFeatures};
use alloc::vec::Vec;
use holdfast_cluster::{ClusterMap, Interface, Vm, VmDevice, VmDisk};
use holdfast_types::{Growing, ProcessId};
use holdfast_vm::{DeviceChange, Launch, LaunchInterface, Medium};

/// Returns the actions that lead from the devices that a process `has` to those that are `wanted`. `known_sizes` are
/// the sizes that the guest was last told.
pub(crate) fn device_actions(
    map: &ClusterMap,
    vm: &Vm,
    (has, wanted): (&Launch, &Launch),
    known_sizes: &[(u8, u64)],
) -> impl Iterator<Item = Action> + use<> {
    let size =
        |disk: &Growing<VmDisk>| (disk.slot, map.volumes.get(&disk.volume).map_or(0, |volume| volume.size));
    let sizes: Vec<(u8, u64)> = vm.spec.disks.iter().map(size).collect();
    let set = |has: &LaunchInterface| {
        DeviceChange::for_interface(has, wanted.interfaces.iter().find(|i| i.slot == has.slot))
    };
    let mut changes = Vec::from_iter(has.interfaces.iter().filter_map(set));
    changes.extend(DeviceChange::for_limits(has, wanted));
    changes.extend(DeviceChange::for_cdroms(has, wanted));
    let ejected = vm.ejecting.first().filter(|_| has.cdroms == wanted.cdroms).copied();
    let grow = (sizes != known_sizes).then_some(Action::Grow(sizes));
    changes
        .into_iter()
        .map(Action::ChangeDevice)
        .chain(ejected.map(VmDevice::EjectedCdrom).map(Action::ReportDetached))
        .chain(DeviceChange::next(has, wanted).map(Action::ChangeDevice))
        .chain(find_detached(vm, has).map(Action::ReportDetached))
        .chain(grow)
}

/// Returns true if a process with the interfaces `plugged` has `interface`, with its network and settings in effect.
pub fn has_interface(
    map: &ClusterMap,
    process: ProcessId,
    plugged: &[LaunchInterface],
    interface: &Interface,
) -> bool {
    plugged.iter().filter(|has| has.mac == interface.mac && !has.is_pending && !has.is_unplugging).any(
        |has| {
            let wanted = launch_interface(map, &HostFeatures::default(), process, has.slot, interface);
            has.port() == wanted.port() && has.settings == wanted.settings
        },
    )
}

/// Returns true if a process with the media `inserted` has the VM's CD-ROMs, and its host has released the old ones.
pub fn has_cdroms(map: &ClusterMap, vm: &Vm, inserted: &[Medium]) -> bool {
    vm.ejecting.is_empty() && inserted.iter().enumerate().all(|(drive, has)| *has == medium(map, vm, drive))
}

/// Returns a device that is marked for removal and that the process has already released.
fn find_detached(vm: &Vm, has: &Launch) -> Option<VmDevice> {
    let spec = &vm.spec;
    let disk =
        spec.disks.iter().find(|disk| disk.detaching && has.disks.iter().all(|its| its.slot != disk.slot));
    let mut interfaces = spec.interfaces.iter().filter(|interface| interface.detaching);
    let interface = interfaces.find(|interface| has.interfaces.iter().all(|its| its.mac != interface.mac));
    disk.map(|disk| VmDevice::Disk(disk.volume)).or(interface.map(|i| VmDevice::Interface(i.mac)))
}
