//! Reads an OVF descriptor of version 1 or 2 (DMTF DSP0243), with the extensions of VMware and VirtualBox.
//!
//! This module has the package: its files, disks and collections. `system` has the hardware of one VM.

mod system;

use crate::description::shorten;
use crate::text::{number, unescape};
use crate::xml::{Node, child, children, entries, field, own};
use crate::{DiskSource, FileName, Found, PackagedFile, Refusal, printable, vmware};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{format, string::String, vec::Vec};

/// Maximum number of VMs in a package.
const MAX_SYSTEMS: usize = 256;
/// Maximum length of an attribute of a file or a disk, which many VMs can refer to.
const MAX_ATTRIBUTE_BYTES: usize = 1024;

/// The parts of a descriptor that its VMs share.
struct Package<'a> {
    files: BTreeMap<&'a str, Node<'a>>,
    disks: BTreeMap<&'a str, Node<'a>>,
    /// The default values of the properties.
    properties: BTreeMap<&'a str, &'a str>,
    /// The ID of the default deployment option. An appliance may offer several, such as small and large.
    configuration: Option<&'a str>,
}

/// Reads every VM of an OVF descriptor, whose root element is `envelope`. `own` reads an attribute of an element itself,
/// and `field` the text of a child.
pub(crate) fn read(envelope: Node<'_>) -> Result<Vec<Found>, Refusal> {
    let all = |name| envelope.descendants().filter(move |node: &Node<'_>| node.tag_name().name() == name);
    let systems: Vec<_> = all("VirtualSystem").collect();
    if !(1..=MAX_SYSTEMS).contains(&systems.len()) {
        return Err(Refusal::new(
            format!("the file describes {} virtual machines", systems.len()),
            format!("export between 1 and {MAX_SYSTEMS}, as OVF 1.0 or later"),
        ));
    }

    // A package may offer several hardware configurations. Use the default one, or else the first.
    let options = || entries(envelope, "DeploymentOptionSection", "Configuration");
    let default = options().find(|it| own(*it, "default").is_some_and(vmware::is_true)).or(options().next());
    let package = Package {
        files: index(entries(envelope, "References", "File"), "id")?,
        disks: index(
            entries(envelope, "DiskSection", "Disk").chain(entries(
                envelope,
                "SharedDiskSection",
                "SharedDisk",
            )),
            "diskId",
        )?,
        properties: all("Property").filter_map(|it| own(it, "key").zip(own(it, "value"))).collect(),
        configuration: default.and_then(|it| own(it, "id")),
    };

    // Collect what is left out of the package as a whole. It is reported for each VM.
    let mut left_out_of_all = package.unused_files(&systems);
    let chosen = package.configuration.filter(|_| options().count() > 1);
    left_out_of_all.extend(chosen.map(|id| printable(&format!("its deployment options other than {id}"))));

    let found = |system: &Node<'_>| {
        let description = system::read(&package, *system).map(|mut vm| {
            vm.left_out.splice(..0, left_out_of_all.iter().cloned());
            vm.left_out.extend(start_order(*system).filter(|_| systems.len() > 1));
            vm
        });
        Found::new(field(*system, "Name").or(own(*system, "id")).unwrap_or_default(), description)
    };
    Ok(systems.iter().map(found).collect())
}

fn index<'a>(
    nodes: impl Iterator<Item = Node<'a>>,
    key: &str,
) -> Result<BTreeMap<&'a str, Node<'a>>, Refusal> {
    let mut all = BTreeMap::new();
    for node in nodes {
        let id = own(node, key).unwrap_or_default();
        if node.attributes().any(|it| it.value().len() > MAX_ATTRIBUTE_BYTES) {
            return Err(Refusal::malformed("an attribute of a file or disk is too long"));
        }
        if all.insert(id, node).is_some() {
            return Err(Refusal::malformed(format!("two files or disks have the ID {id:?}")));
        }
    }
    Ok(all)
}

fn start_order(system: Node<'_>) -> Option<String> {
    let item =
        entries(system.parent()?, "StartupSection", "Item").find(|it| own(*it, "id") == own(system, "id"))?;
    let order = own(item, "order")?;
    let delay = own(item, "startDelay").unwrap_or("0");
    Some(format!("its place {order} in the start order, and the delay of {delay} s after it"))
}

/// Splits a reference such as `ovf:/disk/system` into kind and ID.
fn reference(text: &str) -> Option<(&str, &str)> {
    text.trim_start_matches("ovf:").trim_start_matches('/').split_once('/')
}

/// Converts a quantity to bytes. The unit has the form `byte * 2^20` (DSP0004), or is a word.
fn bytes(quantity: &str, unit: &str) -> Result<u64, Refusal> {
    let power = |text: &str| {
        let (base, exponent) = text.split_once('^').unwrap_or((text, "1"));
        base.parse::<u64>().ok()?.checked_pow(exponent.parse().ok()?)
    };
    let factor = match &*unit.to_ascii_lowercase().replace(' ', "") {
        "byte" | "bytes" => Some(1),
        "kilobytes" | "kb" => Some(1 << 10),
        "megabytes" | "mb" => Some(1 << 20),
        "gigabytes" | "gb" => Some(1 << 30),
        other => other.strip_prefix("byte*").and_then(power),
    };
    factor
        .and_then(|factor| factor.checked_mul(quantity.parse().ok()?))
        .ok_or_else(|| Refusal::malformed(format!("{quantity:?} of the unit {unit:?} is not a size")))
}

impl<'a> Package<'a> {
    /// Returns the devices of a VM in the default configuration. Skips items that only state a minimum or a maximum.
    fn items(&self, system: Node<'a>) -> impl Iterator<Item = Node<'a>> {
        let applies = |names: &str| {
            names.is_empty()
                || self.configuration.is_none_or(|id| names.split_whitespace().any(|it| it == id))
        };
        child(system, "VirtualHardwareSection").into_iter().flat_map(|it| it.children()).filter(move |item| {
            matches!(item.tag_name().name(), "Item" | "StorageItem" | "EthernetPortItem")
                && own(*item, "configuration").is_none_or(applies)
                && own(*item, "bound").is_none_or(|bound| bound == "normal")
        })
    }

    /// Returns the ID of the file behind a device.
    fn file_id(&self, item: Node<'a>) -> Option<&'a str> {
        match reference(field(item, "HostResource")?)? {
            ("disk", id) => own(*self.disks.get(id)?, "fileRef"),
            ("file", id) => Some(id),
            _ => None,
        }
    }

    fn file_name(&self, item: Node<'a>) -> Option<&'a str> {
        own(*self.files.get(self.file_id(item)?)?, "href")
    }

    fn unused_files(&self, systems: &[Node<'a>]) -> Vec<String> {
        let used: BTreeSet<_> =
            systems.iter().flat_map(|it| self.items(*it)).filter_map(|it| self.file_id(it)).collect();
        let names =
            self.files.iter().filter(|(id, _)| !used.contains(*id)).filter_map(|(_, it)| own(*it, "href"));
        let mut unused = Vec::from_iter(names.map(|name| match name.ends_with(".nvram") {
            true => format!("the firmware settings in {name}"),
            false => format!("the file {name}, which no device uses"),
        }));
        shorten(&mut unused);
        unused
    }

    /// Returns the place of the data of the disk drive `item`.
    fn source(&self, item: Node<'a>, label: &str) -> Result<DiskSource, Refusal> {
        let resource = field(item, "HostResource").unwrap_or_default();
        let missing = || Refusal::malformed(format!("the package lacks the disk {resource:?} of {label}"));
        if children(item, "HostResource").count() > 1 {
            return Err(Refusal::malformed(format!("{label} names several disks")));
        }

        // The drive refers either to an entry of the package's disk list, or directly to a file.
        let disk = match reference(resource) {
            Some(("disk", id)) => Some(*self.disks.get(id).ok_or_else(missing)?),
            Some(("file", _)) => None,
            _ => return Err(missing()),
        };

        // Returns a non-empty attribute of the entry in the disk list, if there is such an entry.
        let stated = |name| own(disk?, name).filter(|value| !value.is_empty());
        if disk.is_some_and(|disk| disk.has_tag_name("SharedDisk")) {
            return Err(Refusal::shared(label));
        }
        if let Some(parent) = stated("parentRef") {
            return Err(Refusal::new(
                format!("{label} holds only the changes to its parent disk {parent}"),
                "export the virtual machine with whole disks, not with delta disks",
            ));
        }

        // The capacity may be a reference to a property, written as `${name}`.
        let property = |text: &str| self.properties.get(text.strip_prefix("${")?.strip_suffix('}')?).copied();
        let unit = stated("capacityAllocationUnits").unwrap_or("byte");
        let capacity = stated("capacity").map(|it| bytes(property(it).unwrap_or(it), unit)).transpose()?;

        // A disk without a file begins blank, unless the package says that it has content.
        let Some(id) = self.file_id(item) else {
            let is_blank = stated("populatedSize").is_none_or(|size| size == "0");
            return match capacity {
                Some(capacity) if is_blank => Ok(DiskSource::Blank { capacity }),
                _ => Err(missing()),
            };
        };

        let file = *self.files.get(id).ok_or_else(missing)?;
        let length = |name| own(file, name).map(|text| number(text, "bytes")).transpose();

        // Map a word in the format's URL to QEMU's name for that format.
        let format = stated("format").unwrap_or_default().to_ascii_lowercase();
        let formats = [("vmdk", "vmdk"), ("qcow", "qcow2"), ("vhdx", "vhdx"), ("vhd", "vpc"), ("raw", "raw")];
        let format = formats.into_iter().find(|(word, _)| format.contains(word)).map(|(_, name)| name);

        // The file's name is a URL with percent escapes.
        let href = own(file, "href").unwrap_or_default();
        let name = FileName::new(&unescape(href, b'%', encoding_rs::UTF_8))?;
        let size = length("size")?;
        let is_gzip = match own(file, "compression") {
            None | Some("" | "identity") => false,
            Some("gzip") => true,
            Some(other) => return Err(Refusal::malformed(format!("{label} has the compression {other:?}"))),
        };

        Ok(DiskSource::Packaged(PackagedFile {
            name,
            size,
            capacity,
            format,
            is_gzip,
            chunk_size: length("chunkSize")?,
        }))
    }
}
