//! Reads the output of `virsh dumpxml`.
//!
//! Source: <https://libvirt.org/formatdomain.html>

mod left_out;

use crate::description::{Guest, Link, MAX_DEVICES, Model};
use crate::text::{identifier, is_unprintable, number};
use crate::xml::{Node, attribute, child, children, entries, field};
use crate::{Description, Disk, DiskSource, Format, Found, Interface, Refusal, printable};
use alloc::{format, string::String, string::ToString, vec::Vec};
use holdfast_settings::{BootDevice, VlanSet};

/// Maximum number of elements and texts in a domain, because some checks compare each with its siblings.
const MAX_NODES: usize = 8192;

pub(crate) fn read(domain: Node<'_>) -> Found {
    Found::new(field(domain, "name").unwrap_or_default(), describe(domain))
}

/// Converts libvirt's `<domain>` element to a description of the VM. Settings that cannot be imported are listed in
/// `left_out`.
fn describe(domain: Node<'_>) -> Result<Description, Refusal> {
    let kind = domain.attribute("type").unwrap_or_default();
    if !["kvm", "qemu"].contains(&kind) {
        return Err(Refusal::new(
            format!("a VM of type {kind:?} cannot run here"),
            "import only the types kvm and qemu",
        ));
    }

    let os = child(domain, "os");
    let architecture = os.and_then(|os| attribute(os, "type", "arch"));
    if let Some(other) = architecture.filter(|name| !["x86_64", "i686"].contains(name)) {
        return Err(Refusal::not_x86(other));
    }

    let devices = child(domain, "devices").ok_or_else(|| Refusal::malformed("it has no devices"))?;
    if children(domain, "devices").count() > 1 {
        return Err(Refusal::malformed("it has several lists of devices"));
    }
    if domain.descendants().count() > MAX_NODES || children(devices, "disk").count() > MAX_DEVICES {
        return Err(Refusal::too_many_devices());
    }

    // Only hard disks are imported. Report every other drive that has a medium.
    let (disks, drives): (Vec<_>, Vec<_>) = children(devices, "disk").partition(is_hard_disk);
    let media = drives.into_iter().filter(|drive| child(*drive, "source").is_some());
    let mut left_out = Vec::from_iter(
        media.map(|it| format!("{}, which is a {}", label(it), it.attribute("device").unwrap_or_default())),
    );
    left_out.extend(left_out::list(domain));

    let guest = guest(domain);
    let usual = if guest == Guest::Other { "utc" } else { "localtime" };
    if let Some(offset) = attribute(domain, "clock", "offset").filter(|offset| *offset != usual) {
        left_out.push(format!("its clock offset {offset}; Windows gets local time, and other guests UTC"));
    }

    let loader = os.and_then(|os| child(os, "loader"));
    let has_uefi_loader =
        loader.is_some_and(|it| it.attribute("type") == Some("pflash") || left_out::is_ovmf(it));
    let mut vm = Description {
        format: Format::Libvirt,
        annotation: field(domain, "description").unwrap_or_default().into(),
        guest,
        uuid: field(domain, "uuid").map(|it| identifier(it, "UUID")).transpose()?.map(u128::from_be_bytes),
        // The guest may have fewer CPUs than its maximum.
        cpus: number(attribute(domain, "vcpu", "current").or(field(domain, "vcpu")).unwrap_or("1"), "CPUs")?,
        cores_per_socket: cores_per_socket(domain).unwrap_or(0),
        has_host_cpu: matches!(attribute(domain, "cpu", "mode"), Some("host-passthrough" | "maximum")),
        memory: memory(domain).unwrap_or(0),
        uefi: attribute(domain, "os", "firmware") == Some("efi") || has_uefi_loader,
        secure_boot: os.and_then(secure_boot) == Some(true),
        tpm: child(devices, "tpm").is_some(),
        boot: os.map(boot).filter(|order| !order.is_empty()).unwrap_or_else(|| boot_by_device(devices)),
        left_out,
        ..Description::default()
    };

    for node in disks {
        let disk = vm.movable(label(node), disk(devices, node));
        vm.disks.extend(disk);
    }
    // libvirt gives the interfaces of a running domain these aliases.
    for (position, node) in children(devices, "interface").enumerate() {
        let label = format!("net{position}");
        let interface = vm.movable(&label, interface(node, &label));
        vm.interfaces.extend(interface);
    }
    Ok(vm)
}

/// Returns the guest's system. Hyper-V settings or a clock in local time count only if the system is not named.
fn guest(domain: Node<'_>) -> Guest {
    let mut metadata = children(domain, "metadata").flat_map(|metadata| metadata.descendants());
    let system = metadata.find(|node| node.has_tag_name("os")).and_then(|os| os.attribute("id"));
    let seems_windows = entries(domain, "features", "hyperv").next().is_some()
        || attribute(domain, "clock", "offset") == Some("localtime");
    match system.filter(|id| !id.ends_with("/unknown")) {
        Some(system) => Guest::named(system),
        None if seems_windows => Guest::Windows,
        None => Guest::Other,
    }
}

/// Returns whether Secure Boot is enforced, or `None` if the XML does not show it. Firmware that supports Secure Boot
/// enforces nothing unless it has keys.
fn secure_boot(os: Node<'_>) -> Option<bool> {
    let feature = |name| {
        let found = entries(os, "firmware", "feature").find(|it| it.attribute("name") == Some(name));
        found.map(|it| it.attribute("enabled") == Some("yes"))
    };
    let has_keys = |path: &str| path.contains(".ms.") || path.contains("VARS.secboot");
    let by_file = attribute(os, "nvram", "template").or(field(os, "loader")).is_some_and(has_keys);
    feature("enrolled-keys").or(feature("secure-boot")).or(by_file.then_some(true))
}

fn cores_per_socket(domain: Node<'_>) -> Option<u16> {
    let topology = entries(domain, "cpu", "topology").next()?;
    ["dies", "clusters", "cores", "threads"].into_iter().try_fold(1_u16, |count, level| {
        count.checked_mul(topology.attribute(level).unwrap_or("1").parse().ok()?)
    })
}

/// Returns the memory size in bytes. libvirt's default unit is KiB.
fn memory(domain: Node<'_>) -> Option<u64> {
    let memory = child(domain, "memory")?;
    let unit = match memory.attribute("unit").unwrap_or("KiB") {
        "b" | "bytes" => 1,
        "KB" => 1000,
        "k" | "KiB" => 1 << 10,
        "MB" => 1_000_000,
        "M" | "MiB" => 1 << 20,
        "GB" => 1_000_000_000,
        "G" | "GiB" => 1 << 30,
        "TB" => 1_000_000_000_000,
        "T" | "TiB" => 1 << 40,
        _ => return None,
    };
    memory.text()?.trim().parse::<u64>().ok()?.checked_mul(unit)
}

fn boot(os: Node<'_>) -> Vec<BootDevice> {
    let device = |boot: Node<'_>| match boot.attribute("dev")? {
        "hd" => Some(BootDevice::Disk),
        "cdrom" => Some(BootDevice::Cdrom),
        "network" => Some(BootDevice::Network),
        _ => None,
    };
    children(os, "boot").filter_map(device).collect()
}

/// Returns the boot order that is noted at the devices, as virt-manager does it.
fn boot_by_device(devices: Node<'_>) -> Vec<BootDevice> {
    let numbered = |device: Node<'_>| {
        let kind = match (device.tag_name().name(), device.attribute("device")) {
            ("interface", _) => BootDevice::Network,
            ("disk", Some("cdrom")) => BootDevice::Cdrom,
            ("disk", _) if is_hard_disk(&device) => BootDevice::Disk,
            _ => return None,
        };
        Some((child(device, "boot")?.attribute("order")?.parse::<u32>().ok()?, kind))
    };
    let mut all: Vec<(u32, BootDevice)> = devices.children().filter_map(numbered).collect();
    all.sort_by_key(|(order, _)| *order);
    let mut order = Vec::new();
    for (_, kind) in all {
        if !order.contains(&kind) {
            order.push(kind);
        }
    }
    order
}

fn is_hard_disk(drive: &Node<'_>) -> bool {
    !matches!(drive.attribute("device"), Some("cdrom" | "floppy"))
}

fn label(drive: Node<'_>) -> &str {
    attribute(drive, "target", "dev").unwrap_or("disk")
}

/// Converts a `<disk>` element. Refuses the disk unless its data is exactly one plain file or device of this host.
fn disk<'a>(devices: Node<'a>, disk: Node<'a>) -> Result<Disk, Refusal> {
    let name = label(disk);
    let refusal = |what: &str, hint: &str| {
        Refusal::new(format!("{name} {what}"), format!("{hint}, and update the XML"))
    };
    let has = |element: &str| disk.descendants().any(|node| node.has_tag_name(element));
    let path = |of| attribute(of, "source", "file").or(attribute(of, "source", "dev"));

    if has("encryption") {
        return Err(refusal("is encrypted by QEMU", "decrypt it with `qemu-img convert`"));
    }
    if has("slices") {
        return Err(refusal("is only a part of its file", "copy that part to a file"));
    }
    if has("shareable") {
        return Err(Refusal::shared(name));
    }
    if let Some(base) = child(disk, "backingStore").and_then(path) {
        return Err(refusal(&format!("depends on another file: {base}"), "join them with `virsh blockpull`"));
    }

    let path = path(disk)
        .filter(|path| !path.contains(is_unprintable))
        .ok_or_else(|| refusal("is neither a file nor a device of this host", "copy it to a file"))?;

    // The model of a SCSI disk's controller decides its bus. Other disks name the bus themselves.
    let implied = if name.starts_with("vd") { "virtio" } else { "an unknown bus" };
    let bus = attribute(disk, "target", "bus").unwrap_or(implied);
    let index = attribute(disk, "address", "controller").unwrap_or("0");
    let controller = children(devices, "controller").find(|it| {
        bus == "scsi" && it.attribute("type") == Some(bus) && it.attribute("index").unwrap_or("0") == index
    });

    let rank = |text: &str| {
        text.parse().map_err(|_| Refusal::malformed(format!("{name} has the invalid boot order {text:?}")))
    };
    Ok(Disk {
        label: name.into(),
        source: DiskSource::Path {
            path: path.into(),
            format: attribute(disk, "driver", "type").map(printable),
        },
        bus: Model::controller(controller.and_then(|it| it.attribute("model")).unwrap_or(bus)),
        read_only: has("readonly"),
        change: None,
        boot_order: attribute(disk, "boot", "order").map(rank).transpose()?,
    })
}

fn interface(node: Node<'_>, label: &str) -> Result<Interface, Refusal> {
    let source = |name| attribute(node, "source", name);
    let (network, link) =
        match (source("bridge"), source("network"), node.attribute("type").unwrap_or("user")) {
            (_, Some(name @ "default"), _) | (None, None, name @ "user") => (name.into(), Link::Nat),
            (Some(name), ..) => bridge(node, name)?,
            (None, Some(name), _) => (name.into(), Link::Unknown),
            (None, None, kind) => (source("dev").unwrap_or(kind).into(), Link::Unknown),
        };
    Ok(Interface {
        label: label.into(),
        network,
        link,
        mac: attribute(node, "mac", "address").map(|text| identifier(text, "MAC address")).transpose()?,
        model: Model::adapter(attribute(node, "model", "type").unwrap_or("an unknown model")),
        down: attribute(node, "link", "state") == Some("down"),
    })
}

/// Returns a name for a bridge with the interface's VLANs, such as `br0.20`, and the link to it.
fn bridge(interface: Node<'_>, bridge: &str) -> Result<(String, Link), Refusal> {
    let link = |vlan, trunk| Link::Bridge { bridge: bridge.into(), vlan, trunk };
    let Some(vlan) = child(interface, "vlan") else { return Ok((bridge.into(), link(None, None))) };
    let ids: Vec<&str> = children(vlan, "tag").filter_map(|tag| tag.attribute("id")).collect();
    let set = ids.join(",").parse::<VlanSet>().map_err(|error| Refusal::malformed(error.to_string()))?;
    let link = if children(vlan, "tag").any(|tag| tag.has_attribute("nativeMode")) {
        // Holdfast's trunks have no native VLAN.
        Link::Unknown
    } else if ids.len() > 1 || vlan.attribute("trunk") == Some("yes") {
        link(None, Some(set.to_string()))
    } else {
        link(set.iter().next(), None)
    };
    Ok((format!("{bridge}.{set}"), link))
}
