//! The record of a volume, and the volumes that gateways export.

use crate::{Chap, ClusterMap, Format, Vm, VmSettings};
use alloc::{format, string::String, sync::Arc, vec::Vec};
use holdfast_types::{
    ChapSecret, Export, Exports, Generation, Growing, ProcessId, SegmentInfo, UnixSeconds, VolumeClient,
    VolumeId,
};
use serde::{Deserialize, Serialize};

/// A virtual disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Volume {
    pub id: VolumeId,
    /// The volume's name, unique in the cluster. See [`Volume::is_hidden`].
    pub name: String,
    /// Size in bytes, a multiple of the block size.
    pub size: u64,
    pub pool: String,
    /// Number of copies of each segment.
    pub copies: u8,
    /// Immutable ID from which the SCSI serial number and NAA identifier are derived.
    pub unique_id: u64,
    pub created: UnixSeconds,
    /// The name that the volume had until it was deleted. `None` for a live volume.
    pub former_name: Option<String>,
    /// The sizes of the volume's copies. Use [`ClusterMap::copy_bytes`].
    pub space: Growing<crate::VolumeSpace>,
    #[serde(serialize_with = "crate::segments::departures::serialize")]
    pub departures: Growing<crate::Departures>,
    /// The clients that may open the volume and its snapshots, besides root on a host. A clone begins without any.
    pub clients: Vec<VolumeClient>,
    /// True if the upgrade to format 56 has set `clients`, and no admin since. They then end if a VM takes the volume.
    pub has_inherited_clients: bool,
}

impl Volume {
    /// Returns true if the volume was deleted, but is in the bin or is the origin of clones. Messages then
    /// call it `NAME~ID`, because another volume may take its name.
    pub fn is_hidden(&self) -> bool {
        self.former_name.is_some()
    }

    fn export(&self) -> (String, Export) {
        (self.name.clone(), Export { volume: self.id, size: self.size, unique_id: self.unique_id })
    }
}

/// A record of which process may write to a volume that is or was a VM disk or an image.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeWriter {
    /// The fencing generation. It increases with every change of writer and is never reused.
    pub generation: Generation,
    /// The process that may write. `None` means that no running VM uses the volume and any client may write.
    /// Images use [`ProcessId::NOBODY`], which makes them read-only. A task that fills the volume counts as a
    /// process.
    pub process: Option<ProcessId>,
    /// The target process of a migration. It may already read, but its writes wait.
    pub next: Option<ProcessId>,
    /// The generation under which `process` got the volume. Later generations were started by snapshots and reservations.
    pub since: Generation,
}

impl ClusterMap {
    /// Returns the generation that the current command starts for a volume.
    pub(crate) fn next_generation(&self, volume: VolumeId) -> Generation {
        let snapshot = self.lineages.get(&volume).map(|lineage| lineage.last).unwrap_or_default();
        Generation::new(self.version + 1, snapshot)
    }

    pub fn volume_named(&self, name: &str) -> Option<&Volume> {
        self.volumes.values().find(|v| v.name == name && !v.is_hidden())
    }

    /// Returns the VM that has the volume as a disk.
    pub fn vm_with_disk(&self, volume: VolumeId) -> Option<&Growing<Vm>> {
        self.vms.values().find(|vm| vm.spec.volumes().any(|its| its == volume))
    }

    /// Describes the VM or image that uses the volume, for error messages. Returns `None` for a standalone
    /// volume.
    pub fn used_by(&self, volume: VolumeId) -> Option<String> {
        let vm = self.vm_with_disk(volume).map(|vm| format!("the disk of virtual machine {}", vm.name));
        let image = self.images.values().find(|image| image.volumes().any(|its| its == volume));
        let restore = || self.restoring(volume).map(|task| format!("being restored by task {}", task.0));
        vm.or_else(|| image.map(|image| format!("the image {}", image.name))).or_else(restore)
    }

    /// Returns the volume's segments in index order.
    pub fn segments_of(&self, volume: VolumeId) -> impl Iterator<Item = &Arc<SegmentInfo>> {
        self.segments.of_volume(volume).iter()
    }

    /// Returns the volumes that every gateway serves, with their clients and the CHAP accounts.
    pub fn exports(&self) -> Exports {
        let live = self.volumes.values().filter(|volume| !volume.is_hidden());
        let opened = live.clone().filter(|volume| !volume.clients.is_empty());
        let secret = |it: &Chap| ChapSecret { user: it.user.clone(), secret: it.secret.clone() };

        Exports {
            volumes: live.map(Volume::export).collect(),
            lineages: self.lineages.clone(),
            clients: opened.map(|volume| (volume.id, volume.clients.clone())).collect(),
            unrestricted: if self.format < Format::V0_3 {
                self.volumes_without_owner()
            } else {
                Default::default()
            },
            chap: self.all_chap_accounts().map(secret).collect(),
            not_joined: false,
        }
    }

    /// Returns the volumes of the images in a VM's CD-ROM drives.
    pub fn cdrom_volumes(&self, settings: &VmSettings) -> impl Iterator<Item = VolumeId> {
        settings.cdroms.iter().filter_map(|name| Some(self.images.get(name)?.volume))
    }
    /// Returns the disks, CD-ROMs and TPM volume of the VM that `process` runs or migrates. Returns no volumes for any
    /// other process.
    pub fn exports_for(&self, process: ProcessId) -> Exports {
        let has_it = |vm: &&Growing<Vm>| {
            vm.run.is_some_and(|run| run.process == process) || vm.migration.is_some_and(|m| m.runs(process))
        };
        let Some(vm) = self.vms.values().find(has_it) else { return Exports::default() };
        let cdroms = self.cdrom_volumes(&vm.spec.settings).chain(vm.ejecting.iter().copied());
        let tpm = vm.spec.uefi_variables.filter(|_| vm.spec.settings.tpm);
        let all = vm.spec.disks.iter().map(|disk| disk.volume).chain(cdroms).chain(tpm);
        let volumes = all.filter_map(|volume| self.volumes.get(&volume)).map(Volume::export).collect();
        Exports { volumes, ..Exports::default() }
    }
}
