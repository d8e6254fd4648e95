//! Converts between the settings of a device and the fields in which released formats store them.
//!
//! No pattern here has `..`, so a new setting does not compile until each record has a place for it.

use crate::{Interface, NewDisk, NewVm, TemplatePart, Vm, VmDisk};
use holdfast_settings::{DiskBus, DiskSettings, InterfaceSettings};
use holdfast_types::{Attachment, VolumeId};

impl VmDisk {
    pub fn settings(&self) -> DiskSettings {
        let serial_number = if self.serial_number == 0 { self.volume.0 } else { self.serial_number };
        DiskSettings { bus: self.bus, read_only: self.read_only, limits: self.limits, serial_number }
    }

    #[must_use]
    pub fn with_settings(self, DiskSettings { bus, read_only, limits, serial_number }: DiskSettings) -> Self {
        Self { bus, read_only, limits, serial_number, ..self }
    }
}

impl TemplatePart {
    pub fn settings(&self) -> DiskSettings {
        let Self { bus, read_only, limits, serial_number, .. } = *self;
        DiskSettings { bus, read_only, limits, serial_number }
    }

    #[must_use]
    pub fn with_settings(self, DiskSettings { bus, read_only, limits, serial_number }: DiskSettings) -> Self {
        Self { bus, read_only, limits, serial_number, ..self }
    }
}

impl NewVm {
    /// Returns the settings of a disk that gets `slot`.
    pub fn settings_of(&self, disk: &NewDisk, slot: u8) -> DiskSettings {
        let limits = self.disk_limits.get(&slot).copied().unwrap_or_default();
        let serial_number = self.serial_numbers.get(&slot).copied().unwrap_or_default();
        DiskSettings { bus: disk.bus, read_only: disk.read_only, limits, serial_number }
    }

    /// Gives a disk of this VM its settings. Limits and serial numbers need a slot.
    pub fn configure(
        &mut self,
        disk: NewDisk,
        DiskSettings { bus, read_only, limits, serial_number }: DiskSettings,
    ) -> NewDisk {
        self.disk_limits.extend(disk.slot.filter(|_| !limits.is_unlimited()).map(|slot| (slot, limits)));
        self.serial_numbers
            .extend(disk.slot.filter(|_| serial_number != 0).map(|slot| (slot, serial_number)));
        NewDisk { bus, read_only, ..disk }
    }
}

impl Vm {
    /// Returns the settings for a copy of the disk on `volume`, whose data was written while it had `attachment`.
    pub fn disk_settings_at(&self, volume: VolumeId, attachment: &Attachment) -> DiskSettings {
        let disk = self.spec.disks.iter().find(|disk| disk.volume == volume);
        let current = disk.map(|disk| disk.settings()).unwrap_or_default();
        let current = DiskSettings { serial_number: self.serial_number_of(volume), ..current };
        DiskSettings { bus: DiskBus::from_number(attachment.bus), read_only: attachment.read_only, ..current }
    }
}

impl Interface {
    pub fn settings(&self) -> InterfaceSettings {
        InterfaceSettings { model: self.model, port: self.port.clone() }
    }

    #[must_use]
    pub fn with_settings(self, InterfaceSettings { model, port }: InterfaceSettings) -> Self {
        Self { model, port, ..self }
    }
}
