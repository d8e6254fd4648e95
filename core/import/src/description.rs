//! The facts about a VM under its old hypervisor, in the same terms for every format.

use crate::{FileName, Reference, Refusal, printable};
use alloc::{collections::BTreeSet, format, string::String, vec::Vec};
use holdfast_settings::{BootDevice, DiskBus, InterfaceModel, mac_text};

/// Maximum number of devices of a VM. It bounds memory; the cluster allows fewer.
pub(crate) const MAX_DEVICES: usize = 256;
/// Maximum number of entries in a list that is shown to the operator.
const MAX_LISTED: usize = 64;

/// The format of a descriptor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Format {
    #[default]
    Ovf,
    Vmx,
    /// The only format that names its disks by path.
    Libvirt,
}

/// A VM as its descriptor states it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Description {
    pub format: Format,
    pub name: String,
    /// The disks in the order of controller, then unit.
    pub disks: Vec<Disk>,
    pub interfaces: Vec<Interface>,
    /// The disks and interfaces that are missing from these lists, because they cannot be imported.
    pub(crate) immovable: Vec<Immovable>,
    pub(crate) annotation: String,
    pub(crate) guest: Guest,
    /// The UUID as the guest displays it.
    pub uuid: Option<u128>,
    pub(crate) cpus: u16,
    /// Number of CPUs in each socket, or 0 if that is not stated.
    pub(crate) cores_per_socket: u16,
    pub(crate) has_host_cpu: bool,
    /// Memory in bytes.
    pub(crate) memory: u64,
    pub(crate) uefi: bool,
    pub(crate) secure_boot: bool,
    pub(crate) tpm: bool,
    pub(crate) boot: Vec<BootDevice>,
    pub(crate) is_from_vmware: bool,
    /// True if VMware has recorded no power-off since the last start. The VM runs, has crashed, or was copied while it ran.
    pub is_unclean: bool,
    /// Noun phrases for everything that Holdfast has no place for.
    pub(crate) left_out: Vec<String>,
    /// Sentences about differences that only one format has.
    pub(crate) changed: Vec<String>,
}

/// A device that cannot be imported.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Immovable {
    pub label: String,
    pub refusal: Refusal,
}

/// The kind of operating system in a VM.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Guest {
    #[default]
    Other,
    Windows,
    /// Windows before Vista, which has no SATA driver.
    OldWindows,
}

/// A hard disk of the source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Disk {
    /// The name under which the operator knows the disk, such as `scsi0:1` or `vda`. It is unique in its VM.
    pub label: String,
    pub source: DiskSource,
    pub(crate) bus: Model<DiskBus>,
    pub(crate) read_only: bool,
    pub(crate) boot_order: Option<u32>,
    /// The change of its behaviour, as the end of a sentence that begins with its name.
    pub(crate) change: Option<&'static str>,
}

/// The place of a disk's data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DiskSource {
    /// A disk of a VMX file, which may have extents and parents.
    Vmdk(Reference),
    Packaged(PackagedFile),
    /// An OVF disk that begins empty. The capacity is in bytes.
    Blank {
        capacity: u64,
    },
    /// A file or device of a libvirt host.
    Path {
        path: String,
        format: Option<String>,
    },
}

/// A disk's file in an OVF package.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PackagedFile {
    pub name: FileName,
    /// The stated length of the file in bytes.
    pub size: Option<u64>,
    /// The stated size of the disk in bytes.
    pub capacity: Option<u64>,
    /// The stated format, by QEMU's name.
    pub format: Option<&'static str>,
    pub is_gzip: bool,
    /// The length of each part, if the file is split into `NAME.000000000` and its successors.
    pub chunk_size: Option<u64>,
}

/// A model of controller or adapter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Model<T> {
    Available(T),
    /// A model that Holdfast lacks, by its name in the source.
    Other(String),
}

/// A network interface of the source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Interface {
    /// The name under which the operator knows the interface, such as `ethernet0` or `net0`. It is unique in its VM.
    pub label: String,
    /// The name of its network in the source.
    pub network: String,
    pub mac: Option<[u8; 6]>,
    pub(crate) link: Link,
    pub(crate) model: Model<InterfaceModel>,
    pub(crate) down: bool,
}

/// The facts from which an interface's new network can be derived.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Link {
    Named,
    Nat,
    Bridge {
        bridge: String,
        vlan: Option<u16>,
        trunk: Option<String>,
    },
    /// The source gives no hint, so the operator must choose the network.
    Unknown,
}

impl Description {
    /// Makes all text safe to show, and refuses a description that is invalid in every format.
    pub(crate) fn checked(mut self, name: &str) -> Result<Self, Refusal> {
        if self.memory == 0 {
            return Err(Refusal::malformed("it does not say how much memory it has"));
        }
        if self.disks.len().max(self.interfaces.len()).max(self.immovable.len()) > MAX_DEVICES {
            return Err(Refusal::too_many_devices());
        }
        self.name = name.into();
        shorten(&mut self.left_out);
        let texts = [&mut self.name, &mut self.annotation]
            .into_iter()
            .chain(&mut self.left_out)
            .chain(&mut self.changed)
            .chain(self.interfaces.iter_mut().map(|interface| &mut interface.network));
        texts.for_each(|text| *text = printable(text));
        self.make_labels_unique();
        Ok(self)
    }

    /// Numbers the repetitions of a label. An OVF descriptor need not state the addresses of its drives.
    fn make_labels_unique(&mut self) {
        let labels = (self.disks.iter_mut().map(|disk| &mut disk.label))
            .chain(self.interfaces.iter_mut().map(|interface| &mut interface.label))
            .chain(self.immovable.iter_mut().map(|device| &mut device.label));
        let mut taken = BTreeSet::new();
        for label in labels {
            // These characters separate the entries of `without`, and their parts.
            let stem = printable(label).replace(['/', ','], "-");
            label.clone_from(&stem);
            let mut number = 1;
            while !taken.insert(label.to_ascii_lowercase()) {
                number += 1;
                *label = format!("{stem}-{number}");
            }
        }
    }

    /// Returns a device that can be imported. Notes any other as an obstacle.
    pub(crate) fn movable<T>(&mut self, label: &str, device: Result<T, Refusal>) -> Option<T> {
        device.map_err(|refusal| self.immovable.push(Immovable { label: label.into(), refusal })).ok()
    }

    /// Returns the path of the file in which libvirt keeps the guest's memory after `virsh managedsave`.
    pub fn saved_state_path(&self) -> Option<String> {
        let is_domain = self.format == Format::Libvirt && !self.name.contains('/');
        is_domain.then(|| format!("/var/lib/libvirt/qemu/save/{}.save", self.name))
    }

    pub(crate) fn boot_disk(&self) -> Option<&Disk> {
        self.disks.iter().min_by_key(|disk| (disk.boot_order.is_none(), disk.boot_order))
    }
}

/// Removes repetitions from a list of left-out things, and replaces the entries beyond the limit by their number.
pub(crate) fn shorten(list: &mut Vec<String>) {
    list.dedup();
    if list.len() > MAX_LISTED {
        let more = list.split_off(MAX_LISTED).len();
        list.push(format!("{more} more devices, files or settings"));
    }
}

impl Guest {
    /// Recognises the identifiers of VMware, VirtualBox and libosinfo, and product names.
    pub(crate) fn named(name: &str) -> Self {
        let name = name.to_ascii_lowercase().replace([' ', '/'], "");
        let version = name.split_once("windows").or(name.split_once("microsoft.comwin")).map(|(_, it)| it);
        let Some(version) = version.or(name.strip_prefix("win")) else {
            return if name.starts_with("longhorn") { Self::Windows } else { Self::Other };
        };
        let old = ["31", "95", "98", "me", "nt", "2000", "xp", "net", "2003", "2k3", "server2003"];
        let is_old = version == "2k" || old.iter().any(|start| version.starts_with(start));
        if is_old { Self::OldWindows } else { Self::Windows }
    }
}

impl DiskSource {
    pub(crate) fn file(&self) -> Option<&str> {
        match self {
            Self::Vmdk(path) => Some(path.as_str()),
            Self::Packaged(PackagedFile { name, .. }) => Some(name.as_str()),
            Self::Path { path, .. } => Some(path),
            Self::Blank { .. } => None,
        }
    }
}

impl<T> Model<T> {
    /// Returns the first available model of a list. An appliance may state all that it has drivers for.
    pub(crate) fn first_of(list: &str, recognise: fn(&str) -> Self) -> Self {
        let mut models = list.split(|c: char| c == ',' || c.is_whitespace()).map(recognise);
        models.find(|model| matches!(model, Self::Available(_))).unwrap_or_else(|| recognise(list))
    }
}

impl Model<DiskBus> {
    /// Recognises a controller by its name in any format.
    pub(crate) fn controller(name: &str) -> Self {
        Self::Available(match &*name.to_ascii_lowercase() {
            "virtio" => DiskBus::Virtio,
            "sata" => DiskBus::Sata,
            "virtio-scsi" | "virtioscsi" | "virtio-transitional" | "virtio-non-transitional" => {
                DiskBus::VirtioScsi
            }
            "pvscsi" | "virtualscsi" | "vmpvscsi" => DiskBus::Pvscsi,
            "lsisas1068" | "lsilogicsas" => DiskBus::LsiSas,
            other => return Self::Other(printable(other)),
        })
    }
}

impl Model<InterfaceModel> {
    /// Recognises an adapter by its name in any format.
    pub(crate) fn adapter(name: &str) -> Self {
        Self::Available(match &*name.to_ascii_lowercase() {
            "e1000" => InterfaceModel::E1000,
            "e1000e" => InterfaceModel::E1000e,
            "vmxnet3" => InterfaceModel::Vmxnet3,
            "pcnet" | "pcnet32" | "vlance" => InterfaceModel::Pcnet,
            "rtl8139" => InterfaceModel::Rtl8139,
            other if other.starts_with("virtio") => InterfaceModel::Virtio,
            other => return Self::Other(printable(other)),
        })
    }
}

impl Interface {
    /// Returns true if `key` is the interface's network in the source, or its MAC address.
    pub fn is_named(&self, key: &str) -> bool {
        self.network == key || self.has_mac(key)
    }

    pub(crate) fn has_mac(&self, text: &str) -> bool {
        self.mac.is_some_and(|mac| mac_text(mac).eq_ignore_ascii_case(text))
    }
}
