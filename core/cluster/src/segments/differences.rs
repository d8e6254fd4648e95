//! Copies that pass their checksums, but hold different data (docs/design/copies.md#checks).
//!
//! No new copy is built while a difference is recorded, because it could inherit the wrong data. Once the wrong copies
//! are known, they leave the in-sync set S and start again empty.

use crate::segments::evacuate::shrink_set;
use crate::{ClusterMap, SingleCommand};
use alloc::vec::Vec;
use holdfast_types::{DiskId, ReplicaRef, SegmentId, SegmentInfo, VolumeId};
use serde::{Deserialize, Serialize};

/// A difference between the copies of a segment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Difference {
    /// The copies that were compared.
    pub copies: Vec<ReplicaRef>,
    /// The disks of the wrong copies, as proved by a check or chosen by an operator. `None` while they are in doubt.
    pub wrong: Option<Vec<DiskId>>,
}

impl Difference {
    pub(crate) fn is_wrong(&self, copy: &ReplicaRef) -> bool {
        self.wrong.as_ref().is_some_and(|wrong| wrong.contains(&copy.disk))
    }

    /// Returns true if the copy may hold wrong data: it is known to be wrong, or it is being built from another copy.
    pub(crate) fn taints(&self, map: &ClusterMap, info: &SegmentInfo, copy: &ReplicaRef) -> bool {
        self.is_wrong(copy) || map.is_new_copy(info.key.segment, copy.disk)
    }

    /// Returns a grant that drops the wrong copies from the in-sync set, if the others can continue.
    pub(crate) fn drop_wrong_copies(&self, map: &ClusterMap, info: &SegmentInfo) -> Option<SingleCommand> {
        let right: Vec<_> = info.active.set.iter().filter(|copy| !self.is_wrong(copy)).copied().collect();
        (right.len() < info.active.set.len()).then(|| shrink_set(map, info, right))?
    }
}

impl ClusterMap {
    /// Returns true if the copies of any segment of the volume differ.
    pub fn has_difference(&self, volume: VolumeId) -> bool {
        self.differing_segments(volume).next().is_some()
    }

    /// Returns the ascending indexes of the volume's segments whose copies differ.
    pub fn differing_segments(&self, volume: VolumeId) -> impl Iterator<Item = u32> {
        let all = SegmentId { volume, index: 0 }..=SegmentId { volume, index: u32::MAX };
        self.differences.range(all).map(|(segment, _)| segment.index)
    }
}
