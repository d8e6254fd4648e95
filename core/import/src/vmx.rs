//! Reads a VMX file of ESXi, Workstation or Fusion: lines of `key = "value"`, whose keys ignore case.
//!
//! VMware publishes no specification. A device that is present is reported unless it is known to be covered. Raw
//! device mappings and encrypted disks look ordinary here, and show in their VMDK descriptors.

use crate::description::{Guest, Link, MAX_DEVICES, Model};
use crate::text::{identifier, number, unescape};
use crate::vmware::{self, Address, CONTROLLERS};
use crate::vmware_settings::describe_lost;
use crate::{Description, Disk, DiskSource, Format, Found, Interface, Reference, Refusal};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{format, string::String, vec::Vec};
use encoding_rs::Encoding;
use holdfast_settings::BootDevice;

/// The first hardware version that chooses its own CPU topology. Earlier ones default to one core per socket.
const AUTOMATIC_TOPOLOGY_SINCE: u32 = 20;

/// The settings of a file, by their keys in lower case.
struct Vmx(BTreeMap<String, String>);

pub(crate) fn read(text: &str, encoding: &'static Encoding, folder: &str) -> Result<Found, Refusal> {
    let lower = text.to_ascii_lowercase();
    if !["config.version", "virtualhw.version", "encryption.data"].iter().any(|key| lower.contains(key)) {
        return Err(Refusal::no_descriptor("the file does not describe a virtual machine"));
    }
    let mut settings = BTreeMap::new();
    for (number, line) in (1..).zip(text.lines().map(str::trim)) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        // The error does not quote the line, because it may hold a password.
        let (key, value) = setting(line)
            .ok_or_else(|| Refusal::malformed(format!("line {number} is damaged or incomplete")))?;
        let value = unescape(value, b'|', encoding);
        if settings.insert(key.to_ascii_lowercase(), value.clone()).is_some_and(|earlier| earlier != value) {
            return Err(Refusal::malformed(format!("line {number} gives {key} a second value")));
        }
    }
    let vmx = Vmx(settings);
    // vSphere also escapes %, / and \ in names.
    let name = unescape(vmx.get("displayname").unwrap_or_default(), b'%', encoding);
    Ok(Found::new(&name, vmx.describe(folder)))
}

fn setting(line: &str) -> Option<(&str, &str)> {
    let (key, rest) = line.split_once('=')?;
    let value = match rest.trim().strip_prefix('"') {
        Some(quoted) => {
            quoted.split_once('"').filter(|(_, end)| end.is_empty() || end.trim().starts_with('#'))?.0
        }
        None => rest.split('#').next()?.trim(),
    };
    Some((key.trim(), value))
}

fn address(device: &str) -> Option<Address> {
    let kind = CONTROLLERS.into_iter().find(|kind| device.starts_with(kind))?;
    let (controller, unit) = device[kind.len()..].split_once(':')?;
    Some(Address { kind, controller: controller.parse().ok()?, unit: unit.parse().ok()? })
}

impl Vmx {
    fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(String::as_str).filter(|value| !value.is_empty())
    }

    fn of(&self, device: &str, key: &str) -> Option<&str> {
        self.get(&format!("{device}.{key}"))
    }

    fn is_on(&self, key: &str) -> bool {
        self.get(key).is_some_and(vmware::is_true)
    }

    fn is_off(&self, device: &str, key: &str) -> bool {
        self.of(device, key).is_some_and(|value| !vmware::is_true(value))
    }

    /// Converts the settings of a .vmx file to a description of the VM. `folder` is the folder of that file.
    fn describe(&self, folder: &str) -> Result<Description, Refusal> {
        self.check_state()?;

        let guest = Guest::named(self.get("guestos").unwrap_or_default());
        let version = self.get("virtualhw.version").and_then(|text| text.parse().ok()).unwrap_or(0);
        let smbios = self.get("acpi.smbiosversion2.7").map(vmware::is_true);
        let cores = self.get("cpuid.corespersocket").map(|text| number(text, "cores")).transpose()?;
        // Old hardware versions default to one core per socket. Newer ones choose themselves, which 0 stands for.
        let default_cores = if version < AUTOMATIC_TOPOLOGY_SINCE { 1 } else { 0 };
        let boot = |name: &str| match &*name.trim().to_ascii_lowercase() {
            "hdd" => Some(BootDevice::Disk),
            "cdrom" => Some(BootDevice::Cdrom),
            other => other.starts_with("ethernet").then_some(BootDevice::Network),
        };

        let mut vm = Description {
            format: Format::Vmx,
            annotation: self.get("annotation").unwrap_or_default().into(),
            guest,
            uuid: self
                .get("uuid.bios")
                .map(|it| vmware::guest_uuid(it, guest, version, smbios))
                .transpose()?,
            cpus: number(self.get("numvcpus").unwrap_or("1"), "CPUs")?,
            cores_per_socket: cores.unwrap_or(default_cores),
            memory: u64::from(number::<u32>(self.get("memsize").unwrap_or("0"), "MiB")?) << 20,
            uefi: vmware::is_uefi(self.get("firmware"))?,
            secure_boot: self.is_on("uefi.secureboot.enabled"),
            tpm: self.is_on("vtpm.present"),
            boot: self.get("bios.bootorder").unwrap_or_default().split(',').filter_map(boot).collect(),
            is_from_vmware: true,
            is_unclean: self.get("cleanshutdown").is_some_and(|value| !vmware::is_true(value)),
            ..Description::default()
        };

        self.add_devices(&mut vm, folder)?;
        let is_present = |device: &str| self.is_on(&format!("{device}.present"));
        vm.left_out.extend(self.0.iter().filter_map(|(key, value)| describe_lost(key, value, is_present)));
        vmware::note_features(&mut vm, |key| self.is_on(key));
        Ok(vm)
    }

    fn check_state(&self) -> Result<(), Refusal> {
        // A TPM makes VMware encrypt some of the VM's files, but not necessarily its disks.
        if self.get("encryption.keysafe").or(self.get("encryption.data")).is_some()
            && !self.is_on("vtpm.present")
        {
            return Err(Refusal::new("it is encrypted by VMware", "decrypt it in VMware"));
        }
        if self.get("checkpoint.vmstate").is_some() {
            return Err(Refusal::new(
                "it is suspended, so its disks lack what the guest still has in memory",
                "resume it in VMware, and shut the guest down",
            ));
        }
        match self.get("guestos") {
            Some(system) if system.starts_with("arm-") => Err(Refusal::not_x86("ARM")),
            _ => Ok(()),
        }
    }

    /// Adds the disks and interfaces to `vm`, and reports in `left_out` the devices that are not imported.
    fn add_devices(&self, vm: &mut Description, folder: &str) -> Result<(), Refusal> {
        // Keys have the form `DEVICE.property`, such as `scsi0:1.filename`. The part before a colon is the controller.
        let devices: BTreeSet<&str> = self
            .0
            .keys()
            .filter_map(|key| key.strip_suffix(".present").or(key.strip_suffix(".filename")))
            .collect();
        if devices.len() > MAX_DEVICES {
            return Err(Refusal::too_many_devices());
        }

        let mut disks = Vec::new();
        let mut interfaces = Vec::new();
        for device in devices {
            let controller = device.split(':').next().unwrap_or_default();
            if !self.is_on(&format!("{device}.present")) || self.is_off(controller, "present") {
                let file =
                    self.of(device, "filename").filter(|it| it.to_ascii_lowercase().ends_with(".vmdk"));
                vm.left_out
                    .extend(file.map(|file| format!("the disk {file}, because {device} is not present")));
            } else if let Some(at) = address(device) {
                let drive = self.drive(vm, device, at, folder);
                disks.extend(vm.movable(device, drive).flatten().map(|disk| (at, disk)));
            } else if let Some(Ok(number)) = device.strip_prefix("ethernet").map(str::parse::<u32>) {
                interfaces.extend(vm.movable(device, self.interface(device)).map(|it| (number, it)));
            } else {
                vm.left_out.extend(self.other_device(device));
            }
        }

        interfaces.sort_by_key(|(number, _)| *number);
        vm.interfaces = interfaces.into_iter().map(|(_, interface)| interface).collect();
        vmware::attach(vm, disks);
        Ok(())
    }

    /// Converts the drive `device`, such as `scsi0:1`, to a disk. Returns `None` for a CD-ROM drive. Refuses raw devices,
    /// shared disks and disks with pending changes.
    fn drive(
        &self,
        vm: &mut Description,
        device: &str,
        at: Address,
        folder: &str,
    ) -> Result<Option<Disk>, Refusal> {
        let kind = self.of(device, "devicetype").unwrap_or("disk").to_ascii_lowercase();
        let file = self.of(device, "filename");
        if kind.contains("cdrom") {
            let image = file.filter(|file| file.contains('.'));
            vm.left_out.extend(image.map(|file| format!("the CD-ROM {file} in {device}")));
            return Ok(None);
        }

        if !["disk", "plaindisk"].contains(&&*kind) && !kind.ends_with("-harddisk") {
            return Err(Refusal::new(
                format!("{device} is a raw device of the host ({kind})"),
                "convert it to a virtual disk in VMware",
            ));
        }

        let controller = format!("{}{}", at.kind, at.controller);
        let modes = [self.of(device, "sharing"), self.of(&controller, "sharedbus")];
        if modes.into_iter().flatten().any(vmware::is_sharing) {
            return Err(Refusal::shared(device));
        }

        if let Some(log) = self.of(device, "redo") {
            return Err(Refusal::new(
                format!("{device} has changes in the redo log {log}"),
                "power it off in VMware, and commit or discard the changes",
            ));
        }

        let file = file.ok_or_else(|| Refusal::malformed(format!("{device} names no file")))?;

        let model = if at.kind == "scsi" { self.of(&controller, "virtualdev") } else { None };
        let mut ranks = (1..).zip(self.get("bios.hddorder").unwrap_or_default().split(',').take(MAX_DEVICES));
        Ok(Some(Disk {
            label: device.into(),
            source: DiskSource::Vmdk(Reference::in_folder(file, folder)?),
            bus: Model::controller(model.unwrap_or(at.kind)),
            read_only: false,
            change: self.of(device, "mode").and_then(vmware::change_of_mode),
            boot_order: ranks
                .find(|(_, name)| name.trim().eq_ignore_ascii_case(device))
                .map(|(rank, _)| rank),
        }))
    }

    fn interface(&self, device: &str) -> Result<Interface, Refusal> {
        let get = |key| self.of(device, key);
        // A file often has both a static and a generated address. `addresstype` tells which one applies.
        let mac = match get("addresstype") {
            Some(kind) if !kind.eq_ignore_ascii_case("static") => get("generatedaddress").or(get("address")),
            _ => get("address").or(get("generatedaddress")),
        };
        let connection = get("connectiontype").unwrap_or("bridged");
        let named = ["dvs.portgroupid", "opaquenetwork.id", "networkname"].into_iter().find_map(get);
        let custom = get("vnet").filter(|_| connection.eq_ignore_ascii_case("custom"));
        Ok(Interface {
            label: device.into(),
            network: unescape(named.or(custom).unwrap_or(connection), b'%', encoding_rs::UTF_8),
            link: if named.is_none() && connection.eq_ignore_ascii_case("nat") {
                Link::Nat
            } else {
                Link::Named
            },
            mac: mac.map(|text| identifier(text, "MAC address")).transpose()?,
            model: Model::adapter(get("virtualdev").unwrap_or("vlance")),
            down: self.is_off(device, "startconnected"),
        })
    }

    /// Describes a device that is left out. Returns `None` for controllers, and for devices that every VM has.
    fn other_device(&self, device: &str) -> Option<String> {
        if matches!(self.of(device, "devicetype"), Some("hid" | "hub" | "mouse")) {
            return None;
        }
        let what = match device.trim_end_matches(|c: char| c.is_ascii_digit()) {
            kind if CONTROLLERS.contains(&kind) => return None,
            "pcibridge" | "vmci" | "svga" | "hpet" | "vtpm" | "usb" | "ehci" | "usb_xhci" => return None,
            "floppy" => "floppy drive",
            "serial" => "connection of the serial port",
            "sharedfolder" => "shared folder",
            "pcipassthru" => "PCI device or vGPU",
            "nvdimm" | "nvdimm0:" => "persistent memory and the data of",
            _ => "device",
        };
        Some(format!("the {what} {device}"))
    }
}
