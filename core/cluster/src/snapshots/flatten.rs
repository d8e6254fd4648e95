//! Plans the flattening of a clone, which copies the blocks that it inherits (docs/design/snapshots.md#flattening).

use crate::segments::loss::{NO_DISKS, remaining};
use crate::{ClusterMap, CommandError, Disk};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use holdfast_types::{
    BlockIndex, BlockRange, ExtentIndex, ReplicaRef, SegmentId, SegmentInfo, SnapshotId, VolumeId,
};

/// The blocks that flattening must copy in one segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FlattenPlan {
    /// The blocks to rewrite. No range crosses the border of an extent.
    pub ranges: Vec<BlockRange>,
}

/// Returns the present blocks of a segment's runs of `(block count, present)`, cut at the borders of extents.
fn present_ranges(runs: &[(u32, bool)]) -> Vec<BlockRange> {
    let mut ranges = Vec::new();
    let mut at = 0;
    for &(count, is_present) in runs {
        if is_present {
            ranges.extend(BlockRange::new(BlockIndex(at), count).by_extent().map(|(_, part)| part));
        }
        at += count;
    }
    ranges
}

impl FlattenPlan {
    /// Plans from the runs of `(block count, present)` that describe the inherited blocks.
    pub fn new(inherited: &[(u32, bool)]) -> Self {
        Self { ranges: present_ranges(inherited) }
    }

    pub fn bytes_to_copy(&self) -> u64 {
        self.ranges.iter().map(|range| range.bytes() as u64).sum()
    }

    /// Returns the extents that each copy must allocate, unless they hold only zeros. `own` has the runs of the
    /// clone's own blocks. An absent block has no old version to keep, so nothing else needs space.
    pub fn new_extents(&self, own: &[(u32, bool)]) -> Vec<ExtentIndex> {
        let extents = |ranges: &[BlockRange]| -> BTreeSet<ExtentIndex> {
            ranges.iter().map(|range| range.start.extent()).collect()
        };
        extents(&self.ranges).difference(&extents(&present_ranges(own))).copied().collect()
    }
}

impl ClusterMap {
    /// Returns the copies with which a salvage could continue. All must have a flatten's writes before the clone gives
    /// up its origin (docs/design/snapshots.md#flattening).
    pub fn salvageable_copies(&self, info: &SegmentInfo) -> Vec<ReplicaRef> {
        let outside =
            remaining(&self.disks, &info.members, &NO_DISKS).filter(|copy| !info.active.set.contains(copy));
        outside.chain(info.active.set.iter().copied()).collect()
    }

    /// Returns a lost disk with a copy of an inheriting segment, if an operator could still take that copy back.
    ///
    /// The clone must keep its origin meanwhile, because that copy would read zeros for the inherited blocks.
    pub fn lost_disk_needing_origin(&self, volume: VolumeId) -> Option<&Disk> {
        let live = SnapshotId::live(volume);
        let inheriting =
            self.segments_of(volume).filter(|info| self.origin_of(live, info.key.segment.index).is_some());

        for info in inheriting {
            for copy in info.members.iter().filter(|copy| !self.has_tombstone(info.key, copy)) {
                let Some(disk) = self.disks.get(&copy.disk) else { continue };
                if disk.is_lost() && !self.is_expelled(disk.host) {
                    return Some(disk);
                }
            }
        }
        None
    }

    /// Returns the segments that may inherit blocks. Fails unless the volume reads from an origin.
    pub fn segments_to_flatten(&self, volume: VolumeId) -> Result<Vec<SegmentId>, CommandError> {
        let name = &self.volumes.get(&volume).ok_or(CommandError::NoSuchVolume(volume))?.name;
        let live = SnapshotId::live(volume);
        self.origin_at(live).ok_or_else(|| CommandError::NotAClone { name: name.clone() })?;
        let segments = self.segments_of(volume).map(|info| info.key.segment);
        Ok(segments.filter(|segment| self.origin_of(live, segment.index).is_some()).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_extents_that_the_clone_lacks_need_space() {
        let plan = FlattenPlan::new(&[(250, false), (300, true), (1000, false), (1, true)]);
        let ranges: Vec<_> = plan.ranges.iter().map(|range| (range.start.0, range.count)).collect();
        assert_eq!(ranges, [(250, 6), (256, 256), (512, 38), (1550, 1)]);
        assert_eq!(plan.bytes_to_copy(), 301 * 4096);
        assert_eq!(plan.new_extents(&[(2000, false)]), [0, 1, 2, 6].map(ExtentIndex));
        assert_eq!(plan.new_extents(&[(1, true), (800, false), (1, true)]), [1, 2, 6].map(ExtentIndex));
    }
}
