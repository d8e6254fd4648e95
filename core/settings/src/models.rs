//! The disk controllers and network adapters that a guest can have, and what each can do (docs/design/vms.md#controllers).

use serde::{Deserialize, Serialize};

/// Number of interface slots that have a hot-plug port. More ports would change the hardware of every VM, so the
/// interfaces in later slots change only while the VM is off.
pub const HOT_PLUG_INTERFACES: u8 = 8;

/// The bus through which a guest sees a disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum DiskBus {
    /// Virtio: fast, but the guest needs a driver.
    #[default]
    Virtio,
    /// SATA: supported by every guest without extra drivers.
    Sata,
    /// Virtio SCSI, for guests from libvirt.
    VirtioScsi,
    /// VMware's paravirtual SCSI controller.
    Pvscsi,
    /// LSI Logic SAS 1068, for guests from VMware.
    LsiSas,
}

impl DiskBus {
    pub const ALL: [Self; 5] = [Self::Virtio, Self::Sata, Self::VirtioScsi, Self::Pvscsi, Self::LsiSas];

    /// Returns the name that the API uses.
    pub fn name(self) -> &'static str {
        match self {
            Self::Virtio => "virtio",
            Self::Sata => "sata",
            Self::VirtioScsi => "virtio-scsi",
            Self::Pvscsi => "pvscsi",
            Self::LsiSas => "lsi-sas",
        }
    }

    /// Returns the number under which a snapshot records the bus.
    pub fn number(self) -> u8 {
        self as u8
    }

    /// Decodes [`Self::number`].
    pub fn from_number(number: u8) -> Self {
        Self::ALL.into_iter().find(|bus| bus.number() == number).unwrap_or_default()
    }

    /// Returns true if the firmware of every supported host has a driver for the bus.
    pub fn can_boot(self, uefi: bool) -> bool {
        !(uefi && matches!(self, Self::Pvscsi | Self::LsiSas))
    }

    /// Returns true if a running guest can gain and lose such disks.
    pub fn is_hot_pluggable(self) -> bool {
        matches!(self, Self::Virtio | Self::VirtioScsi | Self::Pvscsi)
    }
}

/// The network adapter model that a guest sees.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum InterfaceModel {
    /// Virtio: fast, but the guest needs a driver.
    #[default]
    Virtio,
    /// Intel 82574: supported by every guest without extra drivers.
    E1000e,
    /// VMware's paravirtual adapter.
    Vmxnet3,
    /// Intel 82540, for older guests.
    E1000,
    /// AMD PCnet, which VMware calls Vlance or Flexible.
    Pcnet,
    /// Realtek 8139, for older guests from libvirt.
    Rtl8139,
}

impl InterfaceModel {
    /// Returns true if a running guest can gain and lose such adapters. The others need I/O ports, which hot-plug
    /// ports lack.
    pub fn is_hot_pluggable(self) -> bool {
        matches!(self, Self::Virtio | Self::E1000e | Self::Vmxnet3)
    }

    /// Returns true if a running guest can gain and lose such an adapter in this slot.
    pub fn is_hot_pluggable_in(self, slot: u8) -> bool {
        self.is_hot_pluggable() && slot < HOT_PLUG_INTERFACES
    }

    /// Returns the name for a message about an adapter that cannot be hot-plugged in this slot.
    pub fn name_in(self, slot: u8) -> alloc::string::String {
        let place = if slot < HOT_PLUG_INTERFACES { "" } else { " (in the ninth or tenth slot)" };
        [self.name(), place].concat()
    }

    /// Returns the name that the API uses.
    pub fn name(self) -> &'static str {
        match self {
            Self::Virtio => "virtio",
            Self::E1000e => "e1000e",
            Self::Vmxnet3 => "vmxnet3",
            Self::E1000 => "e1000",
            Self::Pcnet => "pcnet",
            Self::Rtl8139 => "rtl8139",
        }
    }
}
