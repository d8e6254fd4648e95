//! Derives the launch parameters of a process from the cluster map.

use alloc::{format, string::String, vec::Vec};
use holdfast_cluster::{BootFrom, ClusterMap, Interface, MAX_VM_SATA_DISKS, Vm, VmDisk, slot};
use holdfast_types::{Growing, ProcessId};
use holdfast_vm::{Boot, Firmware, Launch, LaunchDisk, LaunchInterface, LaunchNetwork, tap_name};

/// Slot of the first CD-ROM, after the slots of the SATA disks.
const FIRST_CDROM: u8 = MAX_VM_SATA_DISKS as u8;

/// The properties of a host that shape its processes.
#[derive(Clone, Copy, Debug, Default)]
pub struct HostFeatures {
    pub kvm: bool,
    /// True if the host's kernel has vhost-net.
    pub vhost: bool,
    /// True if a process cannot reach the host's loopback. Otherwise its built-in network reaches nothing.
    pub guards_loopback: bool,
    /// Path of the UEFI firmware.
    pub uefi_code: &'static str,
}

/// Expands the boot order to individual devices. An empty result means the default: disks in order, then
/// CD-ROMs.
fn boot_order(from: &[BootFrom], disks: &[LaunchDisk], interfaces: usize) -> Vec<Boot> {
    let disks = |cdrom| (0..disks.len()).filter(move |n| disks[*n].cdrom == cdrom).map(Boot::Disk);
    let devices = |from: &BootFrom| match from {
        BootFrom::Disk => disks(false).collect::<Vec<_>>(),
        BootFrom::Cdrom => disks(true).collect(),
        BootFrom::Network => (0..interfaces).map(Boot::Interface).collect(),
    };
    from.iter().flat_map(devices).collect()
}

/// Builds the launch parameters for one of the VM's processes.
pub fn launch(map: &ClusterMap, host: &HostFeatures, vm: &Vm, process: ProcessId) -> Launch {
    let (incoming, process) = (vm.run.is_none_or(|run| run.process != process), process.0);
    let volume = |id| map.volumes.get(&id).map(|v| v.name.clone()).unwrap_or_default();
    // Omit devices that are being detached, unless this process is a migration target. The migrating guest
    // still has them.
    let stays = |leaves: bool| !leaves || incoming;
    let disk = |(position, disk): (usize, &Growing<VmDisk>)| LaunchDisk {
        slot: slot(disk.place, position),
        export: format!("{}@{}.{process}", volume(disk.volume), vm.name),
        serial: format!("vol{}", disk.volume),
        read_only: disk.read_only,
        // Attach even the cloud-init seed as a disk, because the kernels of cloud images have no CD-ROM
        // drivers.
        cdrom: false,
        sata: disk.sata,
    };
    // A CD-ROM image belongs to no VM, so its NBD export name lacks the `@vm.process` suffix that VM disks
    // have.
    let cdrom = |(position, image): (usize, &String)| LaunchDisk {
        slot: FIRST_CDROM + position as u8,
        export: map.images.get(image).map(|image| volume(image.volume)).unwrap_or_default(),
        serial: format!("cdrom{position}"),
        read_only: true,
        cdrom: true,
        sata: false,
    };
    let definition = &*vm.definition;
    let disks = definition.disks.iter().enumerate().filter(|(_, disk)| stays(disk.detaching)).map(disk);
    let disks: Vec<LaunchDisk> = disks.chain(definition.cdroms.iter().enumerate().map(cdrom)).collect();
    let interface = |(position, interface): (usize, &Growing<Interface>)| {
        launch_interface(map, host, ProcessId(process), slot(interface.place, position), interface)
    };
    let interfaces =
        definition.interfaces.iter().enumerate().filter(|(_, i)| stays(i.detaching)).map(interface);
    let interfaces: Vec<LaunchInterface> = interfaces.collect();
    Launch {
        name: vm.name.clone(),
        uuid: vm.uuid,
        process,
        generation: process,
        cpus: definition.cpus,
        memory_mib: definition.memory_mib,
        firmware: match definition.uefi {
            None => Firmware::Bios,
            Some(variables) => {
                let variables = format!("{}@{}.{process}", volume(variables), vm.name);
                Firmware::Uefi { code: host.uefi_code.into(), variables }
            }
        },
        machine: if vm.hardware.is_empty() { String::new() } else { format!("pc-q35-{}", vm.hardware) },
        boot: boot_order(&definition.boot, &disks, interfaces.len()),
        disks,
        interfaces,
        incoming,
        kvm: host.kvm,
        windows: definition.windows,
        vhost: host.vhost,
    }
}

pub(crate) fn launch_interface(
    map: &ClusterMap,
    host: &HostFeatures,
    process: ProcessId,
    slot: u8,
    interface: &Interface,
) -> LaunchInterface {
    let network = match map.networks.get(&interface.network) {
        Some(network) => LaunchNetwork::Tap {
            name: tap_name(process.0, slot),
            bridge: network.bridge.clone(),
            vlans: network.vlans.clone(),
        },
        None => LaunchNetwork::User { is_open: host.guards_loopback },
    };
    let settings = interface.settings.clone();
    LaunchInterface {
        slot,
        mac: interface.mac,
        network,
        e1000e: interface.e1000e,
        settings,
        ..Default::default()
    }
}
