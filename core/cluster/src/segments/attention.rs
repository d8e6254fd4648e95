//! Selects the segments that may need attention, without reading the others.
//!
//! A segment is *settled* if its grant is activated, it has as many members as its volume has copies, and all
//! of them are in sync. Each function here returns all segments of the kind that it names, in ID order, and may
//! return others too. The random tests check that planners and health checks would find nothing in the rest.

use crate::ClusterMap;
use crate::segments::record::Summary;
use alloc::{sync::Arc, vec, vec::Vec};
use holdfast_types::{HostId, ProcessIncarnation, SegmentId, SegmentInfo, VolumeId};

/// The faults that make a settled segment worth reading. Both tables are indexed by host ID, and are empty if
/// no host has such a fault.
#[derive(Default)]
struct Faults {
    /// True for a host with a copy that is unreachable or on an evacuating disk.
    has_faulty_copy: Vec<bool>,
    /// The daemon incarnation that can serve as the owner on each host.
    live_incarnation: Vec<Option<ProcessIncarnation>>,
}

impl Faults {
    fn is_empty(&self) -> bool {
        self.has_faulty_copy.is_empty() && self.live_incarnation.is_empty()
    }

    fn affect(&self, segment: &Summary) -> bool {
        let is_faulty = |host: HostId| self.has_faulty_copy.get(usize::from(host.0)) == Some(&true);
        let live = self.live_incarnation.get(usize::from(segment.owner.0));
        live.is_some_and(|live| *live != Some(segment.owner_incarnation)) || segment.hosts().any(is_faulty)
    }
}

impl ClusterMap {
    /// Returns the segments that are not settled, or have a damaged copy or copies that differ.
    pub fn unsettled_segments(&self) -> impl Iterator<Item = &Arc<SegmentInfo>> {
        self.select(Faults::default())
    }

    /// Returns the unsettled segments, and those with a copy that is unreachable or on an evacuating disk.
    pub fn segments_to_repair(&self) -> impl Iterator<Item = &Arc<SegmentInfo>> {
        self.select(Faults { has_faulty_copy: self.hosts_with_faulty_copies(), ..Faults::default() })
    }

    /// Returns the segments to repair, and those whose owner is gone. All other segments are healthy.
    pub fn segments_to_check(&self) -> impl Iterator<Item = &Arc<SegmentInfo>> {
        let has_faulty_copy = self.hosts_with_faulty_copies();
        self.select(Faults { has_faulty_copy, live_incarnation: self.live_incarnations() })
    }

    fn select(&self, faults: Faults) -> impl Iterator<Item = &Arc<SegmentInfo>> {
        let faults = Arc::new(faults);
        // Both maps have the same keys, so walking them side by side saves a lookup per volume.
        let mut volumes = self.volumes.values().peekable();
        self.segments.volumes().flat_map(move |(id, segments)| {
            while volumes.next_if(|volume| volume.id < id).is_some() {}
            let copies = volumes.next_if(|volume| volume.id == id).map(|volume| volume.copies);
            let copies = copies.filter(|_| !self.has_copy_reports(id) && !self.has_difference(id));
            let is_fine = faults.is_empty() && copies.is_some_and(|copies| segments.is_settled(copies));
            let selected = (!is_fine).then(|| {
                let faults = faults.clone();
                segments.summaries().filter(move |(summary, _)| {
                    Some(summary.settled_copies) != copies || faults.affect(summary)
                })
            });
            selected.into_iter().flatten().map(|(_, info)| info)
        })
    }

    pub(super) fn has_copy_reports(&self, volume: VolumeId) -> bool {
        let first = self.copy_reports.range(SegmentId { volume, index: 0 }..).next();
        first.is_some_and(|(segment, _)| segment.volume == volume)
    }

    fn hosts_with_faulty_copies(&self) -> Vec<bool> {
        let mut table = Vec::new();
        let copies = self.segments.count_by_member().keys();
        for copy in copies.filter(|copy| !self.reachable(copy) || self.is_evacuating(copy.disk)) {
            let at = usize::from(copy.host.0);
            table.resize(table.len().max(at + 1), false);
            table[at] = true;
        }
        table
    }

    fn live_incarnations(&self) -> Vec<Option<ProcessIncarnation>> {
        let live = |host| self.hosts.get(&host).filter(|n| n.state.is_responsive()).map(|n| n.incarnation);
        let owners = || self.segments.count_by_owner().keys();
        let is_gone = |(host, incarnation): &(HostId, ProcessIncarnation)| live(*host) != Some(*incarnation);
        let Some((last, _)) = owners().next_back().filter(|_| owners().any(is_gone)) else {
            return Vec::new();
        };
        let mut table = vec![None; usize::from(last.0) + 1];
        owners().for_each(|(host, _)| table[usize::from(host.0)] = live(*host));
        table
    }
}
