//! Reads the hardware of one `VirtualSystem`. A device is reported unless it is known to be covered.

use super::{Package, bytes};
use crate::description::{Guest, Link, MAX_DEVICES, Model};
use crate::text::{identifier, number};
use crate::vmware::{self, Address, is_true};
use crate::vmware_settings::{describe_lost, is_lost};
use crate::xml::{Node, attribute, child, children, entries, field, own};
use crate::{Description, Disk, DiskSource, Interface, Refusal};
use alloc::{format, string::String, string::ToString, vec::Vec};
use holdfast_settings::BootDevice;

// The values of `ResourceType` in CIM_ResourceAllocationSettingData.
const CPU: &str = "3";
const MEMORY: &str = "4";
const IDE_CONTROLLER: &str = "5";
const SCSI_CONTROLLER: &str = "6";
const ETHERNET: &str = "10";
const FLOPPY_DRIVE: &str = "14";
const CD_DRIVE: &str = "15";
const DVD_DRIVE: &str = "16";
const DISK_DRIVE: &str = "17";
const OTHER_CONTROLLER: &str = "20";
const USB_CONTROLLER: &str = "23";
const GRAPHICS: &str = "24";
const LOGICAL_DISK: &str = "31";

/// The start of an interface's label, which its position follows.
const INTERFACE: &str = "ethernet";

/// Converts a `<VirtualSystem>` element of an OVF package to a description of the VM.
pub(super) fn read<'a>(package: &Package<'a>, system: Node<'a>) -> Result<Description, Refusal> {
    let hardware =
        child(system, "VirtualHardwareSection").ok_or_else(|| Refusal::malformed("it has no hardware"))?;

    // VMware lists its hardware versions as `vmx-NN`. Use the highest.
    let family = child(hardware, "System").and_then(|it| field(it, "VirtualSystemType")).unwrap_or_default();
    let version = family.split([' ', ',']).filter_map(|it| it.strip_prefix("vmx-")?.parse().ok()).max();
    let is_on = |key: &str| config(hardware, key).is_some_and(is_true);
    let guest = guest(system);
    let smbios = config(hardware, "acpi.smbiosVersion2.7").map(is_true);
    let uuid = config(hardware, "uuid").or(config(hardware, "uuid.bios"));
    let boot = |section| match own(section, "type")? {
        "disk" => Some(BootDevice::Disk),
        "cdrom" => Some(BootDevice::Cdrom),
        "net" | "ethernet" => Some(BootDevice::Network),
        _ => None,
    };

    let mut vm = Description {
        annotation: child(system, "AnnotationSection")
            .and_then(|it| field(it, "Annotation"))
            .unwrap_or("")
            .into(),
        guest,
        uuid: uuid.map(|it| vmware::guest_uuid(it, guest, version.unwrap_or(0), smbios)).transpose()?,
        cpus: 1,
        uefi: vmware::is_uefi(config(hardware, "firmware"))?,
        secure_boot: is_on("bootOptions.efiSecureBootEnabled") || is_on("uefi.secureBoot.enabled"),
        boot: children(system, "BootOrderSection").filter_map(boot).collect(),
        is_from_vmware: version.is_some(),
        ..Description::default()
    };

    add_devices(&mut vm, package, system)?;
    if let Some(machine) = child(system, "Machine") {
        add_virtualbox(&mut vm, machine)?;
    }

    vm.left_out.extend(settings(hardware).filter_map(|(key, value)| describe_lost(key, value, |_| true)));
    vmware::note_features(&mut vm, is_on);
    if system.ancestors().any(|it| entries(it, "ProductSection", "Property").next().is_some()) {
        vm.left_out
            .push("its OVF properties, from which an appliance may take its address and passwords".into());
    }
    if children(system, "VirtualHardwareSection").count() > 1 {
        vm.left_out.push("every hardware section but the first".into());
    }
    Ok(vm)
}

/// Returns one of VMware's settings for a VM or a device.
fn config<'a>(of: Node<'a>, key: &str) -> Option<&'a str> {
    let entry = of.children().find(|it| own(*it, "key").is_some_and(|it| it.eq_ignore_ascii_case(key)))?;
    own(entry, "value").filter(|value| !value.is_empty())
}

/// Returns all of VMware's settings for a VM or a device, each with its key.
fn settings<'a>(of: Node<'a>) -> impl Iterator<Item = (&'a str, &'a str)> {
    of.children().filter_map(|entry| own(entry, "key").zip(own(entry, "value")))
}

/// Describes the settings, limits and reservations that a device loses, although the VM gets the device.
fn lost_settings(item: Node<'_>) -> impl Iterator<Item = String> {
    let name = ["ElementName", "ResourceType"].into_iter().find_map(|it| field(item, it)).unwrap_or_default();
    let shares = ["Limit", "Reservation"].into_iter().filter_map(move |key| Some((key, field(item, key)?)));
    let lost = settings(item).chain(shares).filter(|(key, value)| is_lost(key, value));
    lost.map(move |(key, _)| format!("the setting {key} of {name:?}"))
}

fn guest(system: Node<'_>) -> Guest {
    let Some(section) = child(system, "OperatingSystemSection") else { return Guest::Other };
    let name = own(section, "osType").or(field(section, "OSType")).or(field(section, "Description"));
    Guest::named(name.unwrap_or_default())
}

/// Adds the CPUs, memory, disks and interfaces of `system` to `vm`. Reports in `left_out` the devices that are not
/// imported.
fn add_devices<'a>(vm: &mut Description, package: &Package<'a>, system: Node<'a>) -> Result<(), Refusal> {
    let items: Vec<_> = package.items(system).collect();
    if items.len() > MAX_DEVICES {
        return Err(Refusal::too_many_devices());
    }

    let mut disks = Vec::new();
    let mut adapters = Vec::new();
    for &item in &items {
        let get = |name| field(item, name).unwrap_or_default();
        match (get("ResourceType"), get("ResourceSubType")) {
            // Recognise a TPM by its subtype, because its type depends on the version of vSphere.
            (_, "vmware.vtpm") => vm.tpm = true,
            (CPU, _) => {
                vm.cpus = number(get("VirtualQuantity"), "CPUs")?;
                vm.cores_per_socket = number(field(item, "CoresPerSocket").unwrap_or("0"), "cores")?;
            }
            (MEMORY, _) => {
                vm.memory = bytes(get("VirtualQuantity"), field(item, "AllocationUnits").unwrap_or("MB"))?
            }
            (ETHERNET, _) => adapters.push(item),
            (DISK_DRIVE | LOGICAL_DISK, _) => {
                let (at, disk) = disk(package, &items, item);
                let Some(disk) = vm.movable(&at.to_string(), disk) else { continue };
                let mut ranks = (1..).zip(children(system, "BootOrderSection"));
                let rank = ranks.find(|(_, it)| own(*it, "instanceId") == Some(get("InstanceID")));
                disks.push((at, Disk { boot_order: rank.map(|(rank, _)| rank), ..disk }));
            }
            (CD_DRIVE | DVD_DRIVE, _) => {
                vm.left_out.extend(package.file_name(item).map(|it| format!("the CD-ROM {it}")))
            }

            // Skip standard devices that need no import, unless they refer to a file.
            (
                IDE_CONTROLLER | SCSI_CONTROLLER | OTHER_CONTROLLER | USB_CONTROLLER | GRAPHICS
                | FLOPPY_DRIVE,
                _,
            )
            | (_, "vmware.vmci")
                if package.file_id(item).is_none() => {}
            _ => {
                vm.left_out.push(other_device(item, package.file_name(item)));
                continue;
            }
        }
        vm.left_out.extend(lost_settings(item));
    }

    // The interfaces get the names that they would have in a VMX file.
    adapters.sort_by_key(|item| place(*item, "AddressOnParent"));
    for (position, item) in adapters.into_iter().enumerate() {
        let label = format!("{INTERFACE}{position}");
        let interface = vm.movable(&label, interface(item, &label));
        vm.interfaces.extend(interface);
    }
    vmware::attach(vm, disks);
    Ok(())
}

/// Returns the number of a controller or a unit. Devices without one keep the order of the file.
fn place(item: Node<'_>, name: &'static str) -> u32 {
    field(item, name).and_then(|text| text.parse().ok()).unwrap_or(0)
}

fn other_device(item: Node<'_>, file: Option<&str>) -> String {
    let name =
        ["ElementName", "Description", "Caption", "ResourceType"].into_iter().find_map(|it| field(item, it));
    let kind = if config(item, "backing.vgpu").is_some() { "vGPU" } else { "device" };
    let file = file.map(|file| format!(" with the file {file}")).unwrap_or_default();
    format!("the {kind} {:?}{file}", name.unwrap_or_default())
}

/// Converts the disk drive `item`, and returns it with its address. `items` holds all devices of the VM, including the
/// drive's controller.
fn disk<'a>(package: &Package<'a>, items: &[Node<'a>], item: Node<'a>) -> (Address, Result<Disk, Refusal>) {
    let controller_item = field(item, "Parent")
        .and_then(|id| items.iter().copied().find(|it| field(*it, "InstanceID") == Some(id)));
    let subtype =
        controller_item.and_then(|it| field(it, "ResourceSubType")).unwrap_or_default().to_ascii_lowercase();
    let kind = match controller_item.and_then(|it| field(it, "ResourceType")) {
        Some(IDE_CONTROLLER) => "ide",
        _ if subtype.contains("ahci") => "sata",
        _ if subtype.contains("nvme") => "nvme",
        _ => "scsi",
    };

    let address = Address {
        kind,
        controller: controller_item.map_or(0, |it| place(it, "Address")),
        unit: place(item, "AddressOnParent"),
    };
    let label = address.to_string();

    let modes = [config(item, "backing.sharing"), controller_item.and_then(|it| config(it, "sharedBus"))];
    if modes.into_iter().flatten().any(vmware::is_sharing) {
        return (address, Err(Refusal::shared(&label)));
    }

    let models = if kind == "scsi" && !subtype.is_empty() { &subtype } else { kind };
    let disk = package.source(item, &label).map(|source| Disk {
        change: match source {
            DiskSource::Blank { .. } => Some("has no file in the package, so it begins empty"),
            _ => config(item, "backing.diskMode").and_then(vmware::change_of_mode),
        },
        label,
        source,
        bus: Model::first_of(models, Model::controller),
        read_only: false,
        boot_order: None,
    });
    (address, disk)
}

fn interface(item: Node<'_>, label: &str) -> Result<Interface, Refusal> {
    let network = field(item, "Connection").unwrap_or("none");
    Ok(Interface {
        label: label.into(),
        network: network.into(),
        link: if network.eq_ignore_ascii_case("nat") { Link::Nat } else { Link::Named },
        mac: field(item, "Address").map(|text| identifier(text, "MAC address")).transpose()?,
        model: Model::first_of(field(item, "ResourceSubType").unwrap_or("an unknown model"), Model::adapter),
        down: field(item, "AutomaticAllocation").is_some_and(|value| !is_true(value)),
    })
}

/// Adds the facts that VirtualBox states only in its own section.
fn add_virtualbox(vm: &mut Description, machine: Node<'_>) -> Result<(), Refusal> {
    let Some(hardware) = child(machine, "Hardware") else { return Ok(()) };
    if let Some(uuid) = own(hardware, "uuid").or(own(machine, "uuid")) {
        vm.uuid = Some(u128::from_be_bytes(identifier(uuid, "UUID")?));
    }
    vm.uefi |= vmware::is_uefi(attribute(hardware, "Firmware", "type"))?;
    vm.tpm |= attribute(hardware, "TrustedPlatformModule", "type").is_some_and(|kind| kind != "None");
    let adapters =
        entries(hardware, "Network", "Adapter").filter(|it| own(*it, "enabled").is_some_and(is_true));
    for (position, adapter) in adapters.take(MAX_DEVICES).enumerate() {
        let label = format!("{INTERFACE}{position}");
        let Some(interface) = vm.interfaces.iter_mut().find(|it| it.label == label) else { continue };
        if let Some(mac) = own(adapter, "MACAddress").filter(|mac| !mac.is_empty()) {
            interface.mac = Some(identifier(mac, "MAC address")?);
        }
        if let Some(model @ "virtio") = own(adapter, "type") {
            interface.model = Model::adapter(model);
        }
        interface.down |= own(adapter, "cable") == Some("false");
    }
    Ok(())
}
