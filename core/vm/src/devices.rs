//! Compares a process's disks and interfaces with the desired ones. Devices are hot-plugged and unplugged one
//! at a time.

use crate::{Launch, LaunchDisk, LaunchInterface, Medium};
use core::mem::discriminant;
use holdfast_settings::DiskSettings;

/// A hot-plug or unplug step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DeviceChange {
    AddDisk(LaunchDisk),
    /// Unplugs a disk. The guest must cooperate.
    RemoveDisk(LaunchDisk),
    /// Gives a plugged disk other limits.
    SetLimits(LaunchDisk),
    AddInterface(LaunchInterface),
    /// Unplugs an interface. The guest must cooperate.
    RemoveInterface(LaunchInterface),
    /// Gives a plugged interface another bridge, other VLANs or other settings.
    SetInterface(LaunchInterface),
    /// Changes the medium of the CD-ROM drive at this position, even if the guest has locked it.
    SetMedium(usize, Medium),
    /// Inserts a drive's medium again. A guest that has not ejected it notices nothing.
    CloseTray(usize, Medium),
}

impl DeviceChange {
    /// Returns the next step from the devices of `has` towards those of `wanted`, or `None` if they match.
    ///
    /// Removals come first, because a new device may need the freed slot. Devices that cannot be
    /// hot-plugged stay for the lifetime of the process.
    pub fn next(has: &Launch, wanted: &Launch) -> Option<Self> {
        let disk_in = |launch: &Launch, disk: &LaunchDisk| launch.disks.iter().any(|d| is_same_disk(d, disk));
        let interface_in = |launch: &Launch, interface: &LaunchInterface| {
            launch.interfaces.iter().any(|i| is_same_adapter(i, interface))
        };
        let missing = |from: &Launch, of: &Launch| {
            let mut disks = of.disks.iter().filter(|disk| disk.settings.bus.is_hot_pluggable());
            disks.find(|disk| !disk_in(from, disk)).cloned()
        };
        let lacks = |from: &Launch, of: &Launch| {
            let mut interfaces =
                of.interfaces.iter().filter(|it| it.settings.model.is_hot_pluggable_in(it.slot));
            interfaces.find(|interface| !interface_in(from, interface)).cloned()
        };
        let goes = missing(wanted, has).map(Self::RemoveDisk);
        goes.or_else(|| lacks(wanted, has).map(Self::RemoveInterface))
            .or_else(|| missing(has, wanted).map(Self::AddDisk))
            .or_else(|| lacks(has, wanted).map(Self::AddInterface))
    }

    /// Returns the change that gives the plugged interface `has` the network and settings of `wanted`, if it needs one.
    ///
    /// An adapter that must be removed or replaced loses its link first, because the guest may never release it.
    pub fn for_interface(has: &LaunchInterface, wanted: Option<&LaunchInterface>) -> Option<Self> {
        let mut next = LaunchInterface { is_pending: false, ..has.clone() };
        match wanted.filter(|wanted| is_same_adapter(has, wanted)) {
            Some(wanted) if wanted.port().is_some() => next.clone_from(wanted),
            Some(wanted) => next.settings.port.clone_from(&wanted.settings.port),
            None => next.settings.port.is_down = true,
        }
        (next != *has).then_some(Self::SetInterface(next))
    }

    /// Returns the changes that give the plugged disks of `has` the limits of `wanted`.
    pub fn for_limits(has: &Launch, wanted: &Launch) -> impl Iterator<Item = Self> {
        has.disks.iter().filter_map(|plugged| {
            let limits = wanted.disks.iter().find(|disk| is_same_disk(disk, plugged))?.settings.limits;
            let settings = DiskSettings { limits, ..plugged.settings };
            let next = LaunchDisk { settings, has_pending_limits: false, ..plugged.clone() };
            (next != *plugged).then_some(Self::SetLimits(next))
        })
    }

    /// Returns the changes that give the CD-ROM drives of `has` the media of `wanted`.
    pub fn for_cdroms(has: &Launch, wanted: &Launch) -> impl Iterator<Item = Self> {
        let changed =
            wanted.cdroms.iter().enumerate().filter(|(drive, medium)| has.cdroms[*drive] != **medium);
        changed.map(|(drive, medium)| match (&has.cdroms[drive], medium) {
            (Medium::Image { export: old, .. }, Medium::Image { export: new, .. }) if old == new => {
                Self::CloseTray(drive, medium.clone())
            }
            _ => Self::SetMedium(drive, medium.clone()),
        })
    }

    /// Records this change in the device lists of `launch`.
    pub fn apply(&self, launch: &mut Launch) {
        match self.clone() {
            Self::SetMedium(drive, medium) | Self::CloseTray(drive, medium) => launch.cdroms[drive] = medium,
            Self::AddDisk(disk) => launch.disks.push(disk),
            Self::RemoveDisk(disk) => launch.disks.retain(|d| !is_same_disk(d, &disk)),
            Self::SetLimits(new) => {
                launch.disks.iter_mut().filter(|d| is_same_disk(d, &new)).for_each(|d| d.clone_from(&new));
            }
            Self::AddInterface(interface) => launch.interfaces.push(interface),
            Self::SetInterface(new) => {
                launch.interfaces.iter_mut().filter(|i| i.slot == new.slot).for_each(|i| i.clone_from(&new));
            }
            Self::RemoveInterface(interface) => launch.interfaces.retain(|i| i.slot != interface.slot),
        }
    }
}

/// Returns true if `a` and `b` are the same disk in the same slot.
fn is_same_disk(a: &LaunchDisk, b: &LaunchDisk) -> bool {
    (a.slot, &a.serial) == (b.slot, &b.serial)
}

/// Returns true if `a` can become `b` while it is plugged in. QEMU cannot exchange a tap for its user-mode network.
fn is_same_adapter(a: &LaunchInterface, b: &LaunchInterface) -> bool {
    (a.slot, a.mac, discriminant(&a.network)) == (b.slot, b.mac, discriminant(&b.network))
        && !a.is_unplugging
        && !b.is_unplugging
}
