//! Derives the launch parameters of a process from the cluster map.

use alloc::{format, vec::Vec};
use holdfast_cluster::{BootDevice, ClusterMap, DiskSettings, Interface, Vm, VmDisk};
use holdfast_types::{Growing, ProcessId, VolumeId};
use holdfast_vm::{Boot, Firmware, Launch, LaunchDisk, LaunchInterface, LaunchNetwork, Medium, tap_name};

/// The properties of a host that shape its processes.
#[derive(Clone, Copy, Debug, Default)]
pub struct HostFeatures {
    pub kvm: bool,
    /// True if the host's kernel has vhost-net.
    pub vhost: bool,
    /// True if the host keeps VM processes from reaching its loopback. If false, QEMU's built-in network is isolated.
    pub guards_loopback: bool,
    /// Path of the UEFI firmware.
    pub uefi_code: &'static str,
    /// Path of the UEFI firmware that protects the keys of Secure Boot.
    pub secure_boot_code: &'static str,
}

/// Expands the boot order to individual devices.
fn boot_order(order: &[BootDevice], launch: &Launch) -> Vec<Boot> {
    let devices = |kind: &BootDevice| match kind {
        BootDevice::Disk => (0..launch.disks.len()).map(Boot::Disk).collect::<Vec<_>>(),
        BootDevice::Cdrom => (0..launch.cdroms.len()).map(Boot::Cdrom).collect(),
        BootDevice::Network => (0..launch.interfaces.len()).map(Boot::Interface).collect(),
    };
    order.iter().flat_map(devices).collect()
}

/// Returns the medium that a CD-ROM drive should have. An image belongs to no VM, so its export name lacks the
/// `@vm.process` suffix of a disk.
pub(crate) fn medium(map: &ClusterMap, vm: &Vm, drive: usize) -> Medium {
    let volume = map.cdrom_volumes(&vm.spec.settings).nth(drive).and_then(|id| map.volumes.get(&id));
    volume.map_or(Medium::Empty, |volume| Medium::Image {
        export: volume.name.clone(),
        insertion: vm.insertions,
    })
}

/// Builds the launch parameters for one of the VM's processes.
pub fn launch(map: &ClusterMap, host: &HostFeatures, vm: &Vm, process: ProcessId) -> Launch {
    let incoming = vm.run.is_none_or(|run| run.process != process);
    let process = process.0;

    // Name the export by the volume's ID, because the volume may be renamed while the process runs.
    let export = |volume: VolumeId| format!("={}@{}.{process}", volume.0, vm.name);

    // Omit devices that are being detached, unless this process is a migration target. The migrating guest
    // still has them.
    let stays = |detaching: bool| !detaching || incoming;
    let disk = |disk: &Growing<VmDisk>| LaunchDisk {
        slot: disk.slot,
        export: export(disk.volume),
        serial: disk.settings().serial(),
        physical_block_size: Some(vm.spec.settings.physical_block_size),
        reports_errors: map.may_have_unreadable_blocks(disk.volume),
        // A rollback can bring back a bus that takes no limits.
        settings: DiskSettings {
            limits: if disk.bus.takes_limits() { disk.limits } else { Default::default() },
            ..disk.settings()
        },
        has_pending_limits: false,
    };

    let interface = |interface: &Growing<Interface>| {
        launch_interface(map, host, ProcessId(process), interface.slot, interface)
            .with_queues_for(vm.spec.settings.cpus)
    };

    let spec = &*vm.spec;
    let launch = Launch {
        name: vm.name.clone(),
        uuid: vm.uuid,
        generation_id: vm.generation_id,
        process,
        generation: process,
        cpus: spec.settings.cpus,
        cores_per_socket: spec.settings.cores_per_socket,
        memory_mib: spec.settings.memory_mib(),
        firmware: match spec.uefi_variables.filter(|_| spec.settings.uefi) {
            None => Firmware::Bios,
            Some(variables) => Firmware::Uefi {
                code: if spec.settings.secure_boot { host.secure_boot_code } else { host.uefi_code }.into(),
                variables: export(variables),
                secure_boot: spec.settings.secure_boot,
            },
        },
        tpm: spec.uefi_variables.filter(|_| spec.settings.tpm).map(export),
        machine: vm.hardware.as_ref().map(|version| format!("pc-q35-{version}")),
        boot: Vec::new(),
        disks: spec.disks.iter().filter(|disk| stays(disk.detaching)).map(disk).collect(),
        cdroms: core::array::from_fn(|drive| medium(map, vm, drive)),
        interfaces: spec.interfaces.iter().filter(|i| stays(i.detaching)).map(interface).collect(),
        incoming,
        kvm: host.kvm,
        windows: spec.settings.windows,
        vhost: host.vhost,
        cpu: vm.cpu.model.clone().map(|model| (model, vm.cpu.flags.iter().cloned().collect())),
    };

    Launch { boot: boot_order(&spec.settings.boot, &launch), ..launch }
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
    LaunchInterface {
        slot,
        mac: interface.mac,
        network,
        settings: interface.settings(),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_cluster::{InterfaceSettings, VmSpec};

    #[test]
    fn a_process_gets_every_setting_of_its_devices() {
        let spec = VmSpec {
            disks: [VmDisk::default().with_settings(DiskSettings::unusual()).into()].into(),
            interfaces: [Interface::default().with_settings(InterfaceSettings::unusual()).into()].into(),
            ..VmSpec::default()
        };
        let vm = Vm { spec: spec.into(), ..Vm::default() };
        let launch = launch(&ClusterMap::default(), &HostFeatures::default(), &vm, ProcessId(1));
        assert_eq!(launch.disks[0].settings, DiskSettings::unusual());
        assert_eq!(launch.interfaces[0].settings, InterfaceSettings::unusual());
    }
}
