//! Compares a VM with its plan, and tells the operator what differs and how to prepare the guest.

use super::{Differences, Plan};
use crate::description::{Guest, Model};
use crate::{Description, Format, Interface};
use alloc::{format, string::String, vec::Vec};
use holdfast_settings::{Allowance, BootDevice, DiskBus, InterfaceModel, USER_NETWORK};

pub(super) fn differences(vm: &Description, plan: &Plan) -> Differences {
    let lost = [
        (vm.uefi, "its UEFI variables, which include its boot entries and enrolled keys"),
        (vm.tpm, if plan.settings.tpm == Some(true) { "the content of its TPM" } else { "its TPM" }),
        (!plan.note.ends_with(&vm.annotation), "the end of its annotation, which is too long for a note"),
    ];
    Differences {
        left_out: vm.left_out.iter().cloned().chain(applicable(lost)).collect(),
        changed: changed(vm, plan),
        preparations: preparations(vm, plan),
        about_models: [changed_models(vm, plan), needed_drivers(vm, plan)].concat(),
        filtered: filtered(plan),
        boot_disk: vm
            .boot_disk()
            .filter(|disk| Some(*disk) != vm.disks.first())
            .map(|disk| disk.label.clone()),
    }
}

fn applicable<const N: usize>(all: [(bool, &str); N]) -> impl Iterator<Item = String> {
    all.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| text.into())
}

/// Returns sentences about the hardware and identifiers that change between the source `vm` and the planned VM.
fn changed(vm: &Description, plan: &Plan) -> Vec<String> {
    let mut changes = vm.changed.clone();
    changes.extend(guessed_boot_disk(vm));
    changes
        .extend(vm.disks.iter().filter_map(|old| Some(format!("The disk {} {}.", old.label, old.change?))));
    changes.extend(changed_models(vm, plan));

    for (old, new) in vm.interfaces.iter().zip(&plan.interfaces) {
        let mut say = |what: &str| changes.push(about_interface(old, what));
        if new.mac.is_none() {
            say("gets a new MAC address, so DHCP reservations and licences for the old one no longer apply");
        }
        if new.down {
            say("was not connected, so its link is down");
        }
    }

    // The division into sockets stays if the source states none, has a single socket, or matches the plan.
    let keeps_sockets = vm.cores_per_socket == 0
        || vm.cores_per_socket == vm.cpus
        || plan.settings.cores_per_socket == Some(vm.cores_per_socket);
    let boot = plan.settings.boot.as_deref().unwrap_or_default();
    let never_boots_disk = !boot.is_empty() && !boot.contains(&BootDevice::Disk);
    changes.extend(applicable([
        (plan.uuid.is_none(), "It gets a new UUID."),
        (!keeps_sockets, "Its CPUs are divided among sockets in another way."),
        (vm.tpm && plan.settings.tpm == Some(true), "It gets a new, empty TPM."),
        (never_boots_disk, "Its boot order has no disk, so it boots from none. `boot` sets another order."),
    ]));
    changes
}

/// Returns a sentence for each disk that gets another bus, and for each interface that gets another model.
fn changed_models(vm: &Description, plan: &Plan) -> Vec<String> {
    let mut changes = Vec::new();
    for (old, new) in vm.disks.iter().zip(&plan.disks) {
        let (from, why) = match &old.bus {
            Model::Available(bus) if *bus == new.bus => continue,
            Model::Available(bus) if bus.can_boot(plan.settings.uefi == Some(true)) => (bus.name(), ""),
            Model::Available(bus) => (bus.name(), ", from which UEFI cannot boot here"),
            Model::Other(name) => (&**name, ", which Holdfast lacks"),
        };
        changes.push(format!(
            "The disk {} gets the bus {} instead of {from}{why}.",
            old.label,
            new.bus.name()
        ));
    }

    for (old, new) in vm.interfaces.iter().zip(&plan.interfaces) {
        let from = match &old.model {
            Model::Available(model) if *model == new.model => continue,
            Model::Available(model) => model.name(),
            Model::Other(name) => name,
        };
        changes.push(about_interface(old, &format!("gets the model {} instead of {from}", new.model.name())));
    }
    changes
}

fn about_interface(interface: &Interface, what: &str) -> String {
    format!("The interface {} on \"{}\" {what}.", interface.label, interface.network)
}

/// Returns a note if only VMware's firmware knew which disk boots. The label of a disk begins with its kind of controller.
fn guessed_boot_disk(vm: &Description) -> Option<String> {
    let [first, .., last] = &vm.disks[..] else { return None };
    let kinds = [first, last].map(|disk| disk.label.split(|c: char| c.is_ascii_digit()).next());
    let is_unranked = vm.disks.iter().all(|disk| disk.boot_order.is_none());
    (vm.format != Format::Libvirt && is_unranked && kinds[0] != kinds[1]).then(|| {
        format!(
            "It has several kinds of controllers and names no boot disk, so {} is tried first.",
            first.label
        )
    })
}

/// Returns a sentence for [`Differences::changed`] if a disk of `old_bytes` becomes a larger volume.
pub fn grown_disk(label: &str, old_bytes: u64, new_bytes: u64) -> Option<String> {
    let more = new_bytes.checked_sub(old_bytes).filter(|more| *more > 0)?;
    Some(format!(
        "The disk {label} grows by {more} bytes, so its last sector is no longer the last. If it has a GPT, move the backup \
         table in the guest with `sgdisk -e DEVICE` or `gpart recover DEVICE`. FreeBSD's labels of a whole disk must be written again."
    ))
}

/// Returns the drivers that the guest needs for its new buses and models.
fn needed_drivers(vm: &Description, plan: &Plan) -> Vec<String> {
    let windows = plan.settings.windows == Some(true);
    let disks = vm.disks.iter().zip(&plan.disks);
    let new_buses = Vec::from_iter(
        disks.filter(|(old, new)| old.bus != Model::Available(new.bus)).map(|(_, new)| new.bus),
    );
    let buses = DiskBus::ALL.into_iter().filter(|bus| new_buses.contains(bus));
    let mut all = Vec::from_iter(buses.map(|bus| driver_advice(bus, windows, vm.guest)));

    let needs_tools = windows
        && (plan.disks.iter().any(|it| it.bus == DiskBus::Pvscsi)
            || plan.interfaces.iter().any(|it| it.model == InterfaceModel::Vmxnet3));
    all.extend(applicable([
        (
            vm.guest == Guest::OldWindows && !new_buses.contains(&DiskBus::Sata),
            "This version of Windows has no SATA driver: keep its disks off that bus. It will not see the CD-ROM drives.",
        ),
        (
            vm.is_from_vmware && needs_tools,
            "Its drivers for pvscsi and vmxnet3 may belong to VMware Tools: keep them installed.",
        ),
    ]));
    all
}

/// Returns what the operator should do in the guest before the import, so that it boots on its new hardware.
fn preparations(vm: &Description, plan: &Plan) -> Vec<String> {
    let windows = plan.settings.windows == Some(true);
    let has_network = !plan.interfaces.is_empty();
    let has_all_macs = plan.interfaces.iter().all(|it| it.mac.is_some());
    let mut all = needed_drivers(vm, plan);

    // Each piece of advice follows the condition under which it applies.
    all.extend(applicable([
        (
            vm.tpm && windows,
            "The keys in its TPM are lost: note the recovery key, and suspend BitLocker (`manage-bde -protectors -disable C: -RebootCount 0`).",
        ),
        (vm.tpm && !windows, "The keys in its TPM are lost: give each encrypted disk a passphrase."),
        (
            has_network && !windows && has_all_macs,
            "Its interfaces get other names: match them by MAC address (netplan: `match: macaddress`, systemd: a .link file).",
        ),
        (
            !windows && !has_all_macs,
            "Its interfaces get other names and MAC addresses: keep a password for the console, to configure them afterwards.",
        ),
        (
            has_network && windows,
            "Its network adapters count as new: note their static addresses, and set them again afterwards.",
        ),
        (
            vm.uefi && !windows,
            "It needs a boot loader in EFI/BOOT: run `grub-install --removable` if that folder is missing.",
        ),
        (
            !vm.disks.is_empty() && !windows,
            "Its disks get other serial numbers and paths: mount file systems by UUID, not by /dev/disk/by-id or device name.",
        ),
        (
            vm.disks.len() > 1 && windows && vm.guest != Guest::OldWindows,
            "Its data disks may come up offline: run `san policy=OnlineAll` in diskpart.",
        ),
        (
            windows && vm.format != Format::Libvirt,
            "Windows must not hibernate, as it does with Fast Startup: shut it down with `shutdown /s /t 0`. It may ask for activation again.",
        ),
        (
            vm.format != Format::Libvirt,
            "Install QEMU's guest agent, so that backups can freeze its file systems.",
        ),
    ]));
    all
}

fn driver_advice(bus: DiskBus, windows: bool, guest: Guest) -> String {
    let module = match bus {
        DiskBus::Virtio => "virtio_blk",
        DiskBus::Sata => "ahci",
        DiskBus::VirtioScsi => "virtio_scsi",
        DiskBus::Pvscsi => "vmw_pvscsi",
        DiskBus::LsiSas => "mptsas",
    };

    let advice = match (bus, guest) {
        _ if !windows => &*format!(
            "add the driver {module} to its initramfs (`dracut --force --no-hostonly`, or `MODULES=most`)"
        ),
        (DiskBus::Sata, Guest::OldWindows) => {
            "this version of Windows has no SATA driver and will not boot; move it to an LSI Logic SAS controller first"
        }
        (DiskBus::Sata, _) => {
            "make the driver storahci start at boot (`sc.exe config storahci start= boot`; msahci before Windows 8 and Server 2012)"
        }
        _ => {
            "Windows boots from it only if it has used such a controller before; installing the driver is not enough"
        }
    };

    format!("Disks move to the bus {}: {advice}.", bus.name())
}

/// Describes the frames that the VM's network ports drop. The built-in network has no port, and thus no filter.
fn filtered(plan: &Plan) -> Vec<String> {
    if plan.interfaces.iter().all(|it| it.network == USER_NETWORK) {
        return Vec::new();
    }
    // The advice names no VM, so that a report on many VMs needs to print it only once.
    let advice = |allowance: Allowance| {
        let frames = match allowance {
            Allowance::MacSpoofing => "Frames from other MAC addresses (VRRP, CARP, bridges, nested guests)",
            Allowance::DhcpServer => "DHCP answers, relayed requests and IPv6 router advertisements",
            Allowance::SpanningTree => "Spanning tree frames",
        };
        format!(
            "{frames} are dropped. Allow them with `holdfast vm interface set NAME MAC --allow {}`.",
            allowance.name()
        )
    };
    let tags = "Frames with VLAN tags are dropped, except on a network from `holdfast network add --trunk`.";
    Allowance::ALL.into_iter().map(advice).chain([tags.into()]).collect()
}
