//! Lets the VMs of a restored site share the blocks of their images again (docs/design/backups.md#footprints).

use super::parts::Part;
use holdfast_cluster::{ClusterMap, DiskContent, Format, Restored, Subject};
use holdfast_types::{DiskRole, SnapshotId, VolumeId};
use holdfast_vms::snapshots::image_snapshot;
use std::collections::BTreeMap;

/// The volume of an image from which a disk was cloned.
#[derive(Clone)]
pub(super) struct Origin {
    pub image: String,
    /// The position among the image's volumes.
    position: usize,
}

/// Gives each VM the origins that are among the site's `parts`, and have a backup.
pub(super) fn link(parts: &mut [Part]) {
    let stored = parts.iter().filter(|part| part.latest.is_some()).map(|part| &part.object);
    let owners =
        stored.flat_map(|object| object.owners.iter().map(|owner| (owner.clone(), object.name.clone())));
    let names: BTreeMap<String, String> = owners.collect();

    for part in parts {
        let Some(description) = part.description().filter(|it| it.vm.is_some()) else { continue };
        let origins = (0..).zip(&description.footprints).filter_map(|(disk, footprint)| {
            let (owner, position) = footprint.as_ref()?.image.as_ref()?;
            Some((disk, Origin { image: names.get(owner)?.clone(), position: *position }))
        });
        part.origins = origins.collect();
    }
}

impl Origin {
    /// Returns the volume, if the image is here and whole.
    fn volume(&self, map: &ClusterMap) -> Option<VolumeId> {
        let image = map.images.get(&self.image).filter(|image| image.creation_task.is_none())?;
        let volume = image.volumes().nth(self.position).filter(|id| map.volumes.contains_key(id))?;
        let is_whole = map.segments_with_losses(SnapshotId::live(volume)).is_empty()
            && !super::plan::is_half_written(map, Subject::Image(image.volume));
        // A host with an earlier version would continue the restore as if the clone were empty.
        (is_whole && map.format >= Format::V0_3).then_some(volume)
    }
}

impl Part {
    /// Returns the volumes of images that need their first snapshot before this VM can be restored.
    pub fn origins_without_snapshot(&self, map: &ClusterMap) -> Vec<VolumeId> {
        let mut volumes = Vec::from_iter(self.origins.values().filter_map(|origin| origin.volume(map)));
        volumes.retain(|volume| image_snapshot(map, *volume).is_none());
        volumes.sort();
        volumes.dedup();
        volumes
    }

    /// Turns the disks of `new` into clones of their images, where a new VM would get clones too.
    pub fn share_origins(&self, map: &ClusterMap, new: &mut Restored) {
        let Restored::Vm(vm, positions, ..) = new else { return };
        for (disk, position) in vm.make_mut().disks.iter_mut().zip(positions) {
            let Some(id) = position.and_then(|it| self.origins.get(&it)?.volume(map)) else { continue };
            let origin = &map.volumes[&id];
            let may_share = disk.role == DiskRole::Disk
                && disk.pool == origin.pool
                && disk.size >= origin.size
                && map.copies_of_clone(id, Some(disk.copies)).is_ok();
            if may_share {
                disk.make_mut().content = image_snapshot(map, id).map(DiskContent::Clone);
            }
        }
    }
}
