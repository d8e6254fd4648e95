//! The description of a VM from which a clone or a restored VM is built.
//!
//! Backups store it as JSON, and any later version must read it. Fields may be added, but never renamed.

use super::backend::{new_mac, new_uuid, seed};
use super::{devices, view};
use crate::control::unix_seconds;
use holdfast_api::ApiError;
use holdfast_api::vms::{BootDevice, CloudInit};
use holdfast_cluster::{ClusterMap, Definition, Interface, NewDisk, NewVm, Vm, slot};
use holdfast_network::PortSettings;
use holdfast_types::{Attachment, DiskRole, SnapshotId};
use holdfast_vm::{mac_text, uuid_text};
use serde::{Deserialize, Serialize};

/// The user-data of a copy's first boot. Its users exist already, and the original's scripts must not run again.
const USER_DATA: &str = "#cloud-config\nusers: []\n";

/// The hardware and settings of a VM.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::control) struct Blueprint {
    /// The original's UUID, for information.
    uuid: String,
    cpus: u16,
    memory_mib: u32,
    boot: Vec<BootDevice>,
    cdroms: Vec<String>,
    windows: bool,
    high_availability: bool,
    priority: u8,
    /// An entry for each volume, in the order of the backup's disks.
    disks: Vec<Disk>,
    pub interfaces: Vec<Adapter>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Disk {
    role: DiskRole,
    slot: u8,
    sata: bool,
    read_only: bool,
}

/// A network interface.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::control) struct Adapter {
    /// Empty for the built-in network.
    pub network: String,
    /// The original's address, for information.
    mac: String,
    slot: u8,
    e1000e: bool,
    settings: PortSettings,
}

/// The volume to create for one disk of a [`Blueprint`].
pub(in crate::control) struct DiskSource {
    pub size: u64,
    pub pool: String,
    pub copies: u8,
    pub origin: Option<SnapshotId>,
}

impl Blueprint {
    /// Describes a VM with the disks of one of its snapshots. Returns `None` if a part of the snapshot is gone.
    pub fn of(map: &ClusterMap, vm: &Vm, parts: &[SnapshotId]) -> Option<Blueprint> {
        let definition = &vm.definition;
        let disk = |part: &SnapshotId| {
            let Attachment { role, slot, sata, read_only, .. } = map.snapshot(*part)?.attachment?;
            Some(Disk { role, slot, sata, read_only })
        };
        let interfaces =
            definition.interfaces.iter().enumerate().filter(|(_, interface)| !interface.detaching);
        let interfaces = interfaces.map(|(position, interface)| Adapter {
            network: interface.network.clone(),
            mac: mac_text(interface.mac),
            slot: slot(interface.place, position),
            e1000e: interface.e1000e,
            settings: interface.settings.clone(),
        });
        let board = vm.pending_config.clone().unwrap_or_else(|| definition.board());
        Some(Blueprint {
            uuid: uuid_text(vm.uuid),
            cpus: board.cpus,
            memory_mib: board.memory_mib,
            boot: view::boot(&board.boot),
            cdroms: board.cdroms,
            windows: board.windows,
            high_availability: !vm.pinned,
            priority: vm.priority,
            disks: parts.iter().map(disk).collect::<Option<_>>()?,
            interfaces: interfaces.collect(),
        })
    }

    /// Returns a stopped VM with a new identity. `sources` has one entry for each of the blueprint's disks.
    ///
    /// Also returns, for each volume of the new VM, the position of the disk whose content it needs.
    pub fn new_vm(
        &self,
        map: &ClusterMap,
        name: &str,
        sources: &[DiskSource],
    ) -> Result<(NewVm, Vec<Option<u16>>), ApiError> {
        let interface = |adapter: &Adapter| {
            let (network, place) = (adapter.network.clone(), adapter.slot.saturating_add(1));
            // The built-in network has no rate limits.
            let settings = PortSettings {
                rate: adapter.settings.rate.filter(|_| !network.is_empty()),
                ..adapter.settings.clone()
            };
            Interface { mac: new_mac(), network, place, e1000e: adapter.e1000e, detaching: false, settings }
                .into()
        };
        let definition = Definition {
            cpus: self.cpus,
            memory_mib: self.memory_mib,
            interfaces: self.interfaces.iter().map(interface).collect(),
            cdroms: self.cdroms.iter().filter(|image| map.images.contains_key(*image)).cloned().collect(),
            boot: devices::boot(&self.boot),
            windows: self.windows,
            ..Definition::default()
        };
        let mut new = NewVm {
            name: name.into(),
            uuid: new_uuid(),
            definition: definition.into(),
            pinned: !self.high_availability,
            priority: self.priority,
            created: unix_seconds(),
            ..NewVm::default()
        };
        let mut disks: Vec<(u16, (&Disk, &DiskSource))> = (0..).zip(self.disks.iter().zip(sources)).collect();
        disks.sort_by_key(|(_, (disk, _))| disk.role);
        let mut positions = Vec::new();
        for (position, (&Disk { role, slot, sata, read_only }, source)) in disks {
            let (size, copies, pool) = (source.size, source.copies, source.pool.clone());
            let mut disk =
                NewDisk { name: name.into(), size, copies, pool, read_only, sata, ..NewDisk::default() };
            match role {
                DiskRole::Disk if new.disks.is_empty() => {}
                DiskRole::Disk => disk.name += &format!("-{}", new.disks.len() + 1),
                DiskRole::Seed => {
                    let cloud_init = CloudInit { user_data: Some(USER_DATA.into()), ..CloudInit::default() };
                    (new.seed, disk.size) =
                        seed(name, new.uuid, Some(&cloud_init), &new.definition.interfaces)?;
                    disk.name += "-seed";
                }
                DiskRole::Uefi => disk.name += "-uefi",
            }
            new.origins.push(source.origin.filter(|_| role != DiskRole::Seed));
            positions.push((role != DiskRole::Seed).then_some(position));
            if role == DiskRole::Uefi {
                new.uefi = Some(disk);
            } else {
                new.disks.push(disk.into());
                new.places.push(slot.saturating_add(1));
            }
        }
        Ok((new, positions))
    }
}
