//! The record of an image.

use crate::{
    ClusterMap, CommandError, DiskBus, DiskContent, ImageKind, Interface, NewDisk, NewTask, TaskId,
    VmSettings,
};
use alloc::{format, string::String, vec::Vec};
use holdfast_types::{DiskRole, Growing, SnapshotId, UnixSeconds, VolumeId};
use serde::{Deserialize, Serialize};

/// A read-only volume that is a CD-ROM, or from which the disks of new VMs are cloned.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Image {
    /// The image's name, unique in the cluster.
    pub name: String,
    /// The volume that holds the image's content.
    pub volume: VolumeId,
    /// The task that is still filling the volume. `None` once the image is complete.
    pub creation_task: Option<TaskId>,
    /// The import source: a URL, a file on the host that runs the creation task, or the name of an uploaded file.
    pub source: String,
    /// The `qemu-img` format name of `source`.
    pub format: String,
    /// Expected checksum of `source`: `sha256:` or `sha512:` followed by hexadecimal digits. `None` if none
    /// was given.
    pub checksum: Option<String>,
    pub created: UnixSeconds,
    pub kind: ImageKind,
    /// The hardware and further volumes of an image that was made from a VM. Since format 55.
    pub template: Option<Growing<Template>>,
}

impl Image {
    /// Returns the image's volume, and then the further volumes of a template.
    pub fn volumes(&self) -> impl Iterator<Item = VolumeId> {
        let further = self.template.iter().flat_map(|template| template.parts.iter().skip(1));
        core::iter::once(self.volume).chain(further.map(|part| part.volume))
    }

    /// Returns true if the image came from a URL, so that this cluster need not have its only copy.
    pub fn is_downloaded(&self) -> bool {
        ["http://", "https://"].iter().any(|scheme| self.source.starts_with(scheme))
    }
}

/// Returns the name from which those of an image's volumes are derived.
pub fn image_stem(image: &str) -> String {
    format!("image-{image}")
}

/// The hardware of a VM without its identity (docs/design/snapshots.md#templates).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Template {
    pub settings: Growing<VmSettings>,
    /// The interfaces, without MAC addresses and static addresses.
    pub interfaces: Vec<Growing<Interface>>,
    /// The disks in boot order, then the seed of an original that never started, then the UEFI variables. The first part
    /// has the image's own volume.
    pub parts: Vec<Growing<TemplatePart>>,
    /// The slot of the original's seed, if it had one.
    pub seed_slot: Option<u8>,
}

/// A volume of a template.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TemplatePart {
    pub volume: VolumeId,
    pub role: DiskRole,
    pub slot: u8,
    pub bus: DiskBus,
    pub read_only: bool,
    /// The snapshot that the creation task copies. It is deleted when the task ends. A restore has none.
    pub source: SnapshotId,
    pub limits: holdfast_settings::DiskLimits,
    /// The serial number of the original's disk. With zero, each VM gets another one. Since format 56.
    pub serial_number: u64,
}

impl Template {
    pub fn uses(&self, network: &str) -> bool {
        self.interfaces.iter().any(|interface| interface.network == network)
    }

    pub fn parts_with(&self, role: DiskRole) -> impl Iterator<Item = &TemplatePart> {
        self.parts.iter().map(|part| &**part).filter(move |part| part.role == role)
    }
}

/// Fails unless the image or file `name` may become the hard disk of a VM.
pub fn check_hard_disk(name: &str, kind: ImageKind) -> Result<(), CommandError> {
    match kind {
        ImageKind::Disk => Ok(()),
        ImageKind::Iso => Err(CommandError::IsoAsHardDisk { name: name.into() }),
    }
}

/// An image to be created, or to be restored from a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewImage {
    pub name: String,
    /// The volume to create for the image's content.
    pub disk: Growing<NewDisk>,
    /// See [`Image::source`].
    pub source: String,
    /// See [`Image::format`].
    pub format: String,
    /// See [`Image::checksum`].
    pub checksum: Option<String>,
    /// The task that fills the volume.
    pub task: Growing<NewTask>,
    pub created: UnixSeconds,
    pub kind: ImageKind,
    /// See [`Image::template`]. Its parts get their volumes from `disk` and `further_disks`. Since format 55.
    pub template: Option<Growing<Template>>,
    pub further_disks: Vec<Growing<NewDisk>>,
}

impl ClusterMap {
    /// Returns the image whose first volume is `id`.
    pub fn image(&self, id: VolumeId) -> Option<&Growing<Image>> {
        self.images.values().find(|image| image.volume == id)
    }

    /// Explains why `task` can no longer read the snapshot or the image that it copies, if the map `later` shows a reason.
    pub fn lost_source(&self, task: TaskId, later: &ClusterMap) -> Option<String> {
        let is_deleted = |volume: VolumeId| later.volumes.get(&volume).is_none_or(|it| it.is_hidden());

        if let Some(vm) = self.vms.values().find(|vm| vm.creation_task == Some(task)) {
            let copied = vm.spec.disks.iter().filter_map(|disk| match disk.content {
                Some(DiskContent::Image(volume)) => Some(volume),
                _ => None,
            });
            let image = vm.image.as_ref()?;
            let is_lost = copied.chain(vm.uefi_source).any(is_deleted);
            return is_lost
                .then(|| format!("image {image} was deleted during the copy; choose another image"));
        }

        let image = self.images.values().find(|image| image.creation_task == Some(task))?;
        image.template.as_ref()?.parts.iter().find_map(|part| {
            let source = part.source;
            let name = self.export_name(source.export_id())?;
            let event = if is_deleted(source.volume) {
                format!("{} or one of its disks was deleted", image.source)
            } else if !later.snapshot(source).is_some_and(|snapshot| snapshot.is_listed()) {
                format!("snapshot {name} was deleted")
            } else if later.export_name(source.export_id())? != name {
                format!("{} or one of its disks was renamed", image.source)
            } else {
                return None;
            };
            Some(format!("{event} during the copy; make the template again"))
        })
    }
}
