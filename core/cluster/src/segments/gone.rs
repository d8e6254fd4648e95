//! Segments of which no copy is left (docs/design/copies.md#lost-segments).
//!
//! A salvage creates such a segment again, empty and in a new incarnation. It then works like a segment of a clone
//! whose origin cannot be read: a block fails until it is written or discarded.

use crate::segments::departures;
use crate::segments::loss::{NO_DISKS, remaining};
use crate::segments::replace::admits;
use crate::volumes::apply::{plan_segments, space};
use crate::{ClusterMap, CommandError, Format};
use alloc::{collections::BTreeSet, sync::Arc, vec, vec::Vec};
use core::ops::Range;
use holdfast_types::{
    ActiveConfig, BLOCK_BYTES, Epoch, Grant, LogPosition, LostSegment, ReplicaRef, SEGMENT_BYTES, SegmentId,
    SegmentIncarnation, SegmentInfo, SegmentKey, SnapshotId, VolumeId,
};

/// The effect of a lost segment on a snapshot, or on the volume's current content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LostBlocks {
    /// Number of blocks from the segment's start that were lost.
    pub count: u32,
    /// True for a snapshot from before the loss. It has no other blocks, so no copy must be asked.
    pub is_final: bool,
}

impl ClusterMap {
    /// Returns true if all of S is lost, and no other member can hold an earlier state of the segment.
    pub(crate) fn is_gone(&self, info: &SegmentInfo) -> bool {
        self.has_only_stale_members(info) && self.possible_stale_copies(info).is_empty()
    }

    fn has_only_stale_members(&self, info: &SegmentInfo) -> bool {
        remaining(&self.disks, &info.active.set, &NO_DISKS).count() == 0
            && self.best_stray_copy(info).is_none()
    }

    /// Returns the members outside S that no operator has given up, unless they are known to be empty.
    fn possible_stale_copies(&self, info: &SegmentInfo) -> Vec<ReplicaRef> {
        let may_have_data = |copy: &ReplicaRef| {
            let report = self.copy_report(info.key.segment, copy.disk);
            self.is_last_resort(info, copy) && report.is_none_or(|report| report.last != LogPosition::ZERO)
        };
        remaining(&self.disks, &info.members, &NO_DISKS).filter(may_have_data).collect()
    }

    /// Returns the stale copies for which a salvage of the volume waits, because they are absent or have not reported.
    pub fn awaited_stale_copies(&self, volume: VolumeId) -> Vec<ReplicaRef> {
        let mut awaited = BTreeSet::new();

        for info in self.segments_of(volume) {
            if self.has_only_stale_members(info) && self.stale_source(info).is_none() {
                let is_awaited = |copy: &ReplicaRef| {
                    !self.reachable(copy) || self.copy_report(info.key.segment, copy.disk).is_none()
                };
                awaited.extend(self.possible_stale_copies(info).into_iter().filter(is_awaited));
            }
        }
        awaited.into_iter().collect()
    }

    /// Returns true if a salvage would create the segment again.
    pub(crate) fn may_recreate(&self, info: &SegmentInfo) -> bool {
        self.format >= Format::V0_2 && self.is_gone(info)
    }

    /// Returns the ascending byte ranges of the volume's segments that have no copy left.
    pub fn ranges_without_copy(&self, volume: VolumeId) -> Vec<Range<u64>> {
        let size = self.volumes.get(&volume).map_or(0, |volume| volume.size);
        let mut ranges: Vec<Range<u64>> = Vec::new();

        for info in self.segments_of(volume).filter(|info| self.is_gone(info)) {
            let start = u64::from(info.key.segment.index) * SEGMENT_BYTES;
            let end = size.min(start + SEGMENT_BYTES);
            match ranges.last_mut() {
                Some(last) if last.end == start => last.end = end,
                _ => ranges.push(start..end),
            }
        }
        ranges
    }

    /// Returns the blocks that a snapshot or the live volume has lost in its own segment `index`. A clone's origin may
    /// have lost more.
    pub fn lost_blocks(&self, state: SnapshotId, index: u32) -> Option<LostBlocks> {
        let lost = self.lineages.get(&state.volume)?.lost.get(&index)?;
        let had = self.snapshot(state).map_or(u32::MAX, |snapshot| blocks_in(snapshot.size, index));

        Some(LostBlocks { count: lost.blocks.min(had), is_final: state.number <= lost.last_snapshot })
    }

    /// Returns true if reads of some of the volume's blocks may fail for good, because they are lost or damaged.
    pub fn may_have_unreadable_blocks(&self, volume: VolumeId) -> bool {
        let segments = SegmentId { volume, index: 0 }..=SegmentId { volume, index: u32::MAX };
        self.unreadable_segments.range(segments).next().is_some()
            || !self.segments_with_losses(SnapshotId::live(volume)).is_empty()
    }

    /// Returns the ascending indexes of the segments in which a snapshot or the live volume may have lost blocks,
    /// including inherited blocks.
    pub fn segments_with_losses(&self, state: SnapshotId) -> Vec<u32> {
        let layers = core::iter::successors(Some(state), |layer| self.origin_at(*layer));
        let lineages = layers.filter_map(|layer| self.lineages.get(&layer.volume));
        let mut indexes: Vec<u32> = lineages.flat_map(|lineage| lineage.lost.keys().copied()).collect();

        let size = self.size_of(state).unwrap_or_default();
        indexes.retain(|index| blocks_in(size, *index) > 0);
        indexes.sort_unstable();
        indexes.dedup();
        indexes
    }

    /// Returns true if a salvage has given up a segment of any volume.
    pub fn has_lost_segments(&self) -> bool {
        self.lineages.values().any(|lineage| !lineage.lost.is_empty())
    }
}

/// Returns the number of blocks that a volume of `size` bytes has in segment `index`.
fn blocks_in(size: u64, index: u32) -> u32 {
    let bytes = size.saturating_sub(u64::from(index) * SEGMENT_BYTES).min(SEGMENT_BYTES);
    (bytes / BLOCK_BYTES as u64) as u32
}

/// Chooses the first new copy for each segment that a salvage of the volume creates again. The planner of replacements
/// places the others.
pub(crate) fn plan(
    map: &ClusterMap,
    volume: VolumeId,
) -> Result<Vec<(Arc<SegmentInfo>, ReplicaRef)>, CommandError> {
    let gone: Vec<_> = map.segments_of(volume).filter(|info| map.may_recreate(info)).cloned().collect();
    if gone.is_empty() {
        return Ok(Vec::new());
    }

    let pool = &map.volumes[&volume].pool;
    let places = plan_segments(map, pool, 1, 0, gone.len() as u64 * SEGMENT_BYTES, None)
        .map_err(|_| CommandError::NoDiskForLostSegments { pool: pool.clone() })?;
    Ok(gone.into_iter().zip(places.into_iter().map(|copies| copies[0])).collect())
}

/// Replaces a segment by its next incarnation, in which only the empty copy `first` is in sync.
///
/// No request for the old incarnation can reach the new one. A host with an old map thus never takes it for zeros.
pub(crate) fn recreate(map: &mut ClusterMap, old: &SegmentInfo, first: ReplicaRef) {
    let segment = old.key.segment;
    old.members.iter().for_each(|copy| map.add_tombstone(old.key, *copy));
    map.copy_reports.remove(&segment);
    map.unreadable_segments.insert(segment);
    map.balancing.remove(&segment);
    map.differences.remove(&segment);

    // `first` replaces the member on its disk, or else one on its host, or else one that makes way in its failure domain,
    // and preferably a lost one.
    let spread = map.spread(&map.volumes[&segment.volume].pool);
    let makes_way = |member: &ReplicaRef| admits(map, &spread, old, member)(first.host);
    let mut members = old.members.clone();
    let displaced = members.iter_mut().max_by_key(|member| {
        (member.disk == first.disk, member.host == first.host, makes_way(member), !map.intact(member))
    });
    *displaced.expect("a segment has members") = first;

    let epoch = old.granted.epoch;
    let owner_incarnation = map.hosts[&first.host].incarnation;
    map.segments.insert(SegmentInfo {
        key: SegmentKey { segment, incarnation: SegmentIncarnation(old.key.incarnation.0 + 1) },
        active: ActiveConfig { epoch, set: vec![first], tail: LogPosition::ZERO },
        granted: Grant { epoch: Epoch(epoch.0 + 1), owner: first.host, owner_incarnation, set: vec![first] },
        members: members.clone(),
        min_copies: old.min_copies,
    });

    members.iter().for_each(|copy| space::copy_begun(map, segment, copy.disk));
    space::members_changed(map, segment);
    space::forget_size(map, segment);
    departures::members_changed(map, segment);

    // All blocks of the segment count as lost blocks from now on.
    let blocks = blocks_in(map.volumes[&segment.volume].size, segment.index);
    let lineage = map.lineages.entry(segment.volume).or_default().make_mut();
    lineage.lost.insert(segment.index, LostSegment { last_snapshot: lineage.last, blocks }.into());
}
