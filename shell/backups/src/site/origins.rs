//! Lets the VMs of a restored site share blocks again, as their clones did (docs/design/backups.md#footprints).

use super::description::Object;
use super::parts::Part;
use super::plan::is_half_written;
use crate::footprint::Footprint;
use holdfast_api::snapshots::SubjectType;
use holdfast_cluster::{ClusterMap, DiskContent, Format, Restored, Subject};
use holdfast_types::{DiskRole, SnapshotId, VolumeId};
use holdfast_vms::snapshots::image_snapshot;
use std::collections::BTreeMap;

/// The volume of which a restored disk becomes a clone.
#[derive(Clone)]
pub(super) struct Origin {
    /// The name of the image or the VM that has the volume.
    pub name: String,
    place: Place,
    /// The bytes in which the volume may differ from the disk's former origin.
    pub extra_bytes: u64,
}

#[derive(Clone)]
enum Place {
    /// The position among an image's volumes.
    Image(usize),
    /// The identity of a disk that had the same origin.
    Sibling(String),
}

/// Gives the disks of each VM their origins. Only the parts that `will_be_here` can serve as one.
///
/// A disk whose image does not return becomes a clone of a sibling in an earlier part, so that no VM waits for a less
/// urgent one.
pub(super) fn link(parts: &mut [Part], will_be_here: impl Fn(&Part) -> bool) {
    let mut images = BTreeMap::new();
    for part in
        parts.iter().filter(|part| part.object.subject_type == SubjectType::Image && will_be_here(part))
    {
        images.extend(part.object.owners.iter().map(|owner| (owner.clone(), part.object.name.clone())));
    }

    let vms = parts.iter_mut().filter(|part| part.object.subject_type == SubjectType::Vm);
    link_disks(vms.collect(), &images, will_be_here);
}

/// `images` has the names of the images that return, by the owners of their backups.
fn link_disks(vms: Vec<&mut Part>, images: &BTreeMap<String, String>, will_be_here: impl Fn(&Part) -> bool) {
    // The full copy that the next clones of an origin share, if they have its size.
    let mut siblings: BTreeMap<(String, u64), Origin> = BTreeMap::new();
    for part in vms {
        let manifest = part.latest.as_ref().and_then(|latest| latest.manifest.as_ref().ok());
        let Some((description, manifest)) = part.description().zip(manifest) else { continue };

        let mut origins = BTreeMap::new();
        for (position, (disk, identity)) in (0..).zip(manifest.disks.iter().zip(&description.identities)) {
            let Some(Footprint { bytes, origin: Some(origin), image }) = description.footprint(position)
            else {
                continue;
            };
            let image = image.as_ref().and_then(|(owner, at)| {
                Some(Origin { name: images.get(owner)?.clone(), place: Place::Image(*at), extra_bytes: 0 })
            });

            // A disk that has changed much less than the sibling serves the later ones better.
            let key = (origin.clone(), disk.size);
            let full_bytes = part.bytes_needed(position, disk.size, false);
            let sibling = siblings.get(&key).filter(|it| {
                let is_much_worse = it.extra_bytes > 2 * bytes + full_bytes / 16;
                it.name != part.object.name && bytes + it.extra_bytes < full_bytes && !is_much_worse
            });

            if let Some(origin) = image.or(sibling.cloned()) {
                origins.insert(position, origin);
            } else if will_be_here(part) && siblings.get(&key).is_none_or(|it| *bytes < it.extra_bytes) {
                let place = Place::Sibling(identity.clone());
                siblings.insert(key, Origin { name: part.object.name.clone(), place, extra_bytes: *bytes });
            }
        }
        part.origins = origins;
    }
}

/// Lets the `waiting` clones of an object whose restore has failed share the blocks of one another instead. As full
/// copies, they could leave no space for a second attempt.
pub(super) fn replace(waiting: &mut [Part], failed: &Object) {
    let orphans = waiting.iter_mut().filter(|part| part.is_clone_of(failed));
    link_disks(orphans.collect(), &BTreeMap::new(), |_| true);
}

impl Origin {
    pub fn subject_type(&self) -> SubjectType {
        match self.place {
            Place::Image(_) => SubjectType::Image,
            Place::Sibling(_) => SubjectType::Vm,
        }
    }

    /// Returns the volume, if it is here and whole.
    fn volume(&self, map: &ClusterMap) -> Option<VolumeId> {
        let volume = match &self.place {
            Place::Image(position) => map
                .images
                .get(&self.name)
                .filter(|it| it.creation_task.is_none())?
                .volumes()
                .nth(*position)?,
            Place::Sibling(identity) => map.identified_disk(
                map.vm_named(&self.name).filter(|it| it.creation_task.is_none())?,
                identity,
            )?,
        };

        let is_whole = map.volumes.contains_key(&volume)
            && map.segments_with_losses(SnapshotId::live(volume)).is_empty()
            && !is_half_written(map, Subject::Volume(volume));
        // A host with an earlier version would continue the restore as if the clone were empty.
        (is_whole && map.format >= Format::V0_3).then_some(volume)
    }

    /// Returns the snapshot from which `volume` has been cloned before.
    fn snapshot(&self, map: &ClusterMap, volume: VolumeId) -> Option<SnapshotId> {
        match self.place {
            Place::Image(_) => image_snapshot(map, volume),
            Place::Sibling(_) => {
                map.clones().map(|(_, origin)| origin).find(|origin| origin.volume == volume)
            }
        }
    }
}

/// A disk of a new VM that can be a clone.
pub(super) struct Shareable {
    /// The index among the VM's disks.
    disk: usize,
    pub volume: VolumeId,
    pub is_of_image: bool,
    /// `None` if the volume needs a snapshot first.
    pub snapshot: Option<SnapshotId>,
}

impl Shareable {
    pub fn clone_from_snapshot(&self, new: &mut Restored, snapshot: SnapshotId) {
        if let Restored::Vm(vm, ..) = new {
            vm.make_mut().disks[self.disk].make_mut().content = Some(DiskContent::Clone(snapshot));
        }
    }
}

impl Part {
    /// Returns the disks of `new` whose origins are here, and are as safe as the disks must be.
    pub fn shareable_disks(&self, map: &ClusterMap, new: &Restored) -> Vec<Shareable> {
        let Restored::Vm(vm, positions, ..) = new else { return Vec::new() };
        let all = vm.disks.iter().zip(positions).enumerate();
        all.filter_map(|(index, (disk, position))| {
            let origin = self.origins.get(position.as_ref()?)?;
            let volume = &map.volumes[&origin.volume(map)?];
            let may_share = disk.role == DiskRole::Disk
                && disk.pool == volume.pool
                && disk.size >= volume.size
                && map.copies_of_clone(volume.id, Some(disk.copies)).is_ok();

            may_share.then(|| Shareable {
                disk: index,
                volume: volume.id,
                is_of_image: origin.subject_type() == SubjectType::Image,
                snapshot: origin.snapshot(map, volume.id),
            })
        })
        .collect()
    }
}
