//! Lets the VMs of a restored site share blocks again, as their clones did (docs/design/backups.md#footprints).

use super::description::Object;
use super::parts::Part;
use super::plan::is_half_written;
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
/// A disk whose image does not return becomes a clone of a sibling, in the smallest VM that has one. That order is the
/// same for all disks, so no two VMs wait for each other.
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
fn link_disks(
    mut vms: Vec<&mut Part>,
    images: &BTreeMap<String, String>,
    will_be_here: impl Fn(&Part) -> bool,
) {
    vms.sort_by_cached_key(|part| {
        let footprints = part.description().into_iter().flat_map(|it| &it.footprints).flatten();
        (
            part.backup().map(|it| it.size),
            footprints.map(|it| it.bytes).sum::<u64>(),
            part.object.name.clone(),
        )
    });

    let mut siblings: BTreeMap<String, Origin> = BTreeMap::new();
    for part in vms {
        let Some(description) = part.description() else { continue };
        let mut origins = BTreeMap::new();
        let mut offers = Vec::new();
        for ((disk, footprint), identity) in (0..).zip(&description.footprints).zip(&description.identities) {
            let Some((footprint, key)) = footprint.as_ref().and_then(|it| Some((it, it.origin.as_ref()?)))
            else {
                continue;
            };

            let image = footprint.image.as_ref().and_then(|(owner, position)| {
                Some(Origin {
                    name: images.get(owner)?.clone(),
                    place: Place::Image(*position),
                    extra_bytes: 0,
                })
            });
            let full_bytes = part.bytes_needed(disk, u64::MAX, false);
            let sibling = siblings.get(key).filter(|it| footprint.bytes + it.extra_bytes < full_bytes);
            origins.extend(image.or(sibling.cloned()).map(|origin| (disk, origin)));

            let place = Place::Sibling(identity.clone());
            offers.push((
                key.clone(),
                Origin { name: part.object.name.clone(), place, extra_bytes: footprint.bytes },
            ));
        }

        for (key, origin) in offers.into_iter().filter(|_| will_be_here(part)) {
            siblings.entry(key).or_insert(origin);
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
