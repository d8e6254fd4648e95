//! The space that the disks of a backup took in their pool, and that their restore therefore needs.
//!
//! The repository knows data only in parts of several extents, and does not know what a clone inherits.

use crate::Description;
use crate::store::owner;
use holdfast_cluster::{ClusterMap, Subject};
use holdfast_host::Shared;
use holdfast_types::SnapshotId;
use holdfast_vms::snapshots::queries::own_bytes;
use serde::{Deserialize, Serialize};

/// The space of one copy of a disk.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Footprint {
    /// The bytes of the disk's own extents.
    pub bytes: u64,
    /// A text that is equal for all clones of one snapshot. `None` if the disk is no clone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<String>,
    /// The image that has this snapshot: the owner of its backups, and the position of its volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<(String, usize)>,
}

impl Footprint {
    /// Measures the disk of which `state` is a snapshot. Returns `None` if a segment does not answer.
    pub(crate) async fn measure(shared: &Shared, map: &ClusterMap, state: SnapshotId) -> Option<Self> {
        let origin = map.origin_at(state);
        Some(Self {
            bytes: own_bytes(shared, map, state).await?,
            origin: origin.map(|it| format!("{}.{}", map.disk_identity(None, it.volume), it.number.0)),
            image: origin.and_then(|origin| image_with(map, origin)),
        })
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

    /// Returns the bytes that a new volume needs for a disk, if they are known. It `is_clone` of something like the disk's
    /// origin, or else begins empty.
    pub(crate) fn bytes_needed(&self, position: u16, is_clone: bool) -> Option<u64> {
        self.footprint(position).filter(|it| it.origin.is_some() == is_clone).map(|it| it.bytes)
    }
}
