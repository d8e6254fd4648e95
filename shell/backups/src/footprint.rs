//! The space that the disks of a backup took in their pool, and that their restore therefore needs.
//!
//! The repository knows data only in parts of several extents, and does not know what a clone inherits.

use crate::Description;
use crate::store::owner;
use holdfast_cluster::{ClusterMap, Subject};
use holdfast_host::Shared;
use holdfast_types::{BLOCK_BYTES, SnapshotId};
use holdfast_vms::snapshots::queries::volume_usage;
use serde::{Deserialize, Serialize};

/// The space of one copy of a disk.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Footprint {
    /// The bytes of the disk's own extents.
    pub bytes: u64,
    /// The image from which the disk inherits the rest: the owner of its backups, and the position of its volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<(String, usize)>,
}

impl Footprint {
    /// Measures the disk of which `state` is a snapshot. Returns `None` for a clone of anything but an image, and if a
    /// segment does not answer.
    pub(crate) async fn measure(shared: &Shared, map: &ClusterMap, state: SnapshotId) -> Option<Self> {
        let image = match map.origin_at(state) {
            Some(origin) => Some(image_with(map, origin)?),
            None => None,
        };

        // Only the live volume counts whole extents. It may have lost some to a discard since the snapshot.
        let usage = volume_usage(shared, map, state.volume).await?;
        let live = usage.iter().filter(|it| it.snapshot == SnapshotId::live(state.volume).number);
        let own = usage.iter().filter(|it| it.snapshot == state.number);
        let held: u64 = live.map(|it| u64::from(it.held_last)).sum();
        let blocks = held.max(own.map(|it| u64::from(it.blocks)).sum());
        Some(Self { bytes: blocks * BLOCK_BYTES as u64, image })
    }
}

fn image_with(map: &ClusterMap, origin: SnapshotId) -> Option<(String, usize)> {
    map.images.values().find_map(|image| {
        let position = image.volumes().position(|volume| volume == origin.volume)?;
        Some((owner(map, Subject::Image(image.volume)), position))
    })
}

impl Description {
    pub(crate) fn footprint(&self, position: u16) -> Option<&Footprint> {
        self.footprints.get(usize::from(position))?.as_ref()
    }

    /// Returns the bytes that a new volume needs for a disk, if they are known. It `is_clone` of the disk's image, or else
    /// begins empty.
    pub(crate) fn bytes_needed(&self, position: u16, is_clone: bool) -> Option<u64> {
        self.footprint(position).filter(|it| it.image.is_some() == is_clone).map(|it| it.bytes)
    }
}
