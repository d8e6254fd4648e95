//! The places of a VM's disks, including those that a backup excludes.
//!
//! Linux names disks in the order in which it finds them, so a missing disk would give its name to the next one.

use super::Description;
use holdfast_backup_core::Manifest;
use holdfast_cluster::{ClusterMap, DiskBus, Vm};
use holdfast_types::{DiskRole, VolumeId};
use holdfast_vms::blueprint::{Blueprint, Disk};
use holdfast_worker::GuestDevices;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A disk that a policy has left out of a backup.
#[derive(Serialize, Deserialize)]
pub struct Gap {
    /// The place among all volumes of the VM, which decides the boot order.
    index: usize,
    name: String,
    size: u64,
    pool: (String, u8),
    identity: String,
    attachment: Disk,
}

/// A volume from which a backup was made, or which it excludes.
pub struct Original {
    pub name: String,
    pub size: u64,
    /// The pool and the number of copies.
    pub pool: Option<(String, u8)>,
    pub identity: Option<String>,
    /// The position of the content in the backup. `None` for an excluded disk.
    pub position: Option<u16>,
}

/// Describes the `excluded` volumes of a VM, whose other disks are in `stored`.
pub(super) fn gaps(map: &ClusterMap, vm: &Vm, stored: &Blueprint, excluded: &[VolumeId]) -> Vec<Gap> {
    // The disks may have changed their slots since the snapshot.
    let is_free = |slot| stored.disks.iter().all(|disk| disk.role == DiskRole::Uefi || disk.slot != slot);
    let all = vm.attachments().enumerate().filter(|(_, (id, it))| excluded.contains(id) && is_free(it.slot));
    all.filter_map(|(index, (id, attachment))| {
        let volume = map.volumes.get(&id)?;
        Some(Gap {
            index,
            name: volume.name.clone(),
            size: volume.size,
            pool: (volume.pool.clone(), volume.copies),
            identity: map.disk_identity(Some(vm), id),
            attachment: Disk::of(vm, id, attachment),
        })
    })
    .collect()
}

impl Description {
    /// Returns the names that Linux gives the disks when it boots. `stored` has the names of the backup's disks.
    pub(super) fn guest_devices(&self, stored: &[&str]) -> GuestDevices {
        let template = self.image.as_ref().and_then(|image| image.disks());
        let devices = match &self.vm {
            None if let Some(disks) = template => {
                linux_names(disks.iter().zip(stored.iter().copied()).collect())
            }
            // A single volume with an operating system was the first disk of its machine.
            None => {
                let name = stored.first().copied().unwrap_or_default();
                ["vda", "sda", "hda", "xvda"].map(|it| (it.into(), name.into())).into()
            }
            Some(_) if self.gaps.len() != self.excluded.len() => Vec::new(),
            Some(vm) => {
                let gaps = self.gaps.iter().map(|gap| (&gap.attachment, gap.name.as_str()));
                linux_names(vm.disks.iter().zip(stored.iter().copied()).chain(gaps).collect())
            }
        };
        GuestDevices { devices: devices.into_iter().collect() }
    }

    /// Returns the VM with its excluded disks in their places, and the volume of each of its disks.
    pub fn whole(&self, manifest: &Manifest) -> (Option<Blueprint>, Vec<Original>) {
        let stored = (0..).zip(&manifest.disks).map(|(position, disk)| Original {
            name: disk.name.clone(),
            size: disk.size,
            pool: self.pools.get(usize::from(position)).cloned(),
            identity: self.identities.get(usize::from(position)).cloned(),
            position: Some(position),
        });
        let mut all: Vec<Original> = stored.collect();
        let Some(mut vm) = self.vm.clone() else { return (None, all) };
        for gap in &self.gaps {
            let index = gap.index.min(all.len()).min(vm.disks.len());
            let pool = Some(gap.pool.clone());
            let identity = Some(gap.identity.clone());
            all.insert(
                index,
                Original { name: gap.name.clone(), size: gap.size, pool, identity, position: None },
            );
            vm.disks.insert(index, gap.attachment.clone());
        }

        // Version 0.2 stored no serial numbers. It derived them from the volume's ID, with which an identity ends.
        for (disk, original) in vm.disks.iter_mut().zip(&all).filter(|(it, _)| it.settings.serial_number == 0)
        {
            let id = original.identity.as_ref().and_then(|it| it.rsplit('.').next()?.parse().ok());
            disk.settings.serial_number = id.unwrap_or(0);
        }
        (Some(vm), all)
    }

    /// Returns true if the VM had the firmware, the buses and the boot disk that it had `later`. Its `disks` and its
    /// `boot_disk` are given by their identities.
    pub(crate) fn has_hardware_of(
        &self,
        later: &Blueprint,
        disks: &BTreeMap<String, Disk>,
        boot_disk: Option<&String>,
    ) -> bool {
        let Some(vm) = &self.vm else { return true };
        let mut stored = self.identities.iter().zip(&vm.disks);
        let first =
            self.gaps.iter().find(|gap| gap.index == 0).map(|gap| &gap.identity).or(self.identities.first());

        vm.has_firmware_of(later)
            && stored.all(|(identity, disk)| {
                disks.get(identity).is_none_or(|it| it.settings.bus == disk.settings.bus)
            })
            && boot_disk.is_none_or(|identity| first == Some(identity))
    }

    /// Gives the VM's disks the settings that they had later, which `later` has by their identities.
    pub(crate) fn take_disk_settings(&mut self, later: &BTreeMap<String, Disk>) {
        let stored = self.identities.iter().zip(self.vm.iter_mut().flat_map(|vm| &mut vm.disks));
        let excluded = self.gaps.iter_mut().map(|gap| (&gap.identity, &mut gap.attachment));
        for (identity, disk) in stored.chain(excluded) {
            later.get(identity).into_iter().for_each(|later| disk.take_settings_of(later));
        }
    }
}

fn linux_names(mut disks: Vec<(&Disk, &str)>) -> Vec<(String, String)> {
    disks.retain(|(disk, _)| disk.role != DiskRole::Uefi);
    disks.sort_by_key(|(disk, _)| disk.slot);
    let (virtio, others): (Vec<_>, Vec<_>) =
        disks.into_iter().partition(|(disk, _)| disk.settings.bus == DiskBus::Virtio);
    let mut names: Vec<_> =
        ('a'..='z').zip(virtio).map(|(letter, (_, name))| (format!("vd{letter}"), name.into())).collect();
    // Linux probes SATA and SCSI disks in parallel, so the names of several can change with each boot.
    if let [(_, name)] = others[..] {
        names.push(("sda".into(), name.into()));
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_follow_the_slots_of_each_bus_and_several_sata_or_scsi_disks_have_none() {
        let disks = [(5, DiskBus::Virtio), (0, DiskBus::Sata), (2, DiskBus::Virtio), (1, DiskBus::Pvscsi)];
        let disks = disks.map(|(slot, bus)| Disk {
            slot,
            settings: holdfast_cluster::DiskSettings { bus, ..Default::default() },
            ..Disk::default()
        });
        let names = |count| {
            let all = linux_names(disks.iter().zip(["a", "b", "c", "d"]).take(count).collect());
            all.iter().map(|(device, disk)| format!("{device}={disk}")).collect::<Vec<_>>()
        };
        assert_eq!(names(3), ["vda=c", "vdb=a", "sda=b"]);
        assert_eq!(names(4), ["vda=c", "vdb=a"]);
    }
}
