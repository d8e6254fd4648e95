//! Makes the devices and disk sizes of a running guest match the VM's definition.

use crate::launch::launch_interface;
use crate::{Action, HostFeatures};
use alloc::vec::Vec;
use holdfast_cluster::{ClusterMap, Interface, Vm, VmDevice, VmDisk, slot};
use holdfast_types::{Growing, ProcessId};
use holdfast_vm::{DeviceChange, Launch, LaunchInterface};

/// Returns the actions that lead from the devices that a process `has` to those that are `wanted`. `known_sizes` are
/// the sizes that the guest was last told.
pub(crate) fn device_actions(
    map: &ClusterMap,
    vm: &Vm,
    (has, wanted): (&Launch, &Launch),
    known_sizes: &[(u8, u64)],
) -> impl Iterator<Item = Action> + use<> {
    let size = |(position, disk): (usize, &Growing<VmDisk>)| {
        (slot(disk.place, position), map.volumes.get(&disk.volume).map_or(0, |volume| volume.size))
    };
    let sizes: Vec<(u8, u64)> = vm.definition.disks.iter().enumerate().map(size).collect();
    let set = |has: &LaunchInterface| {
        DeviceChange::for_interface(has, wanted.interfaces.iter().find(|i| i.slot == has.slot))
    };
    let changes: Vec<_> =
        has.interfaces.iter().filter_map(set).chain(DeviceChange::next(has, wanted)).collect();
    let grow = (sizes != known_sizes).then_some(Action::Grow(sizes));
    changes
        .into_iter()
        .map(Action::ChangeDevice)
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

/// Returns a device that is marked for removal and that the process has already released.
fn find_detached(vm: &Vm, has: &Launch) -> Option<VmDevice> {
    let definition = &vm.definition;
    let mut disks = definition.disks.iter().enumerate().filter(|(_, disk)| disk.detaching);
    let has_disk = |place: u8| has.disks.iter().any(|disk| !disk.cdrom && disk.slot == place);
    let disk = disks.find(|(position, disk)| !has_disk(slot(disk.place, *position)));
    let mut interfaces = definition.interfaces.iter().filter(|interface| interface.detaching);
    let interface = interfaces.find(|interface| has.interfaces.iter().all(|its| its.mac != interface.mac));
    disk.map(|(_, disk)| VmDevice::Disk(disk.volume)).or(interface.map(|i| VmDevice::Interface(i.mac)))
}
