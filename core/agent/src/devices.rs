//! Makes the devices and disk sizes of a running guest match the VM's definition.

use crate::Action;
use alloc::vec::Vec;
use holdfast_cluster::{ClusterMap, Vm, VmDevice, VmDisk, slot};
use holdfast_types::Growing;
use holdfast_vm::{DeviceChange, Launch};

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
    let change = DeviceChange::next(has, wanted).map(Action::ChangeDevice);
    let grow = (sizes != known_sizes).then_some(Action::Grow(sizes));
    change.into_iter().chain(find_detached(vm, has).map(Action::ReportDetached)).chain(grow)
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
