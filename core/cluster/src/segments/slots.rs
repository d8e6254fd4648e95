//! Limits the copies that are built at the same time, for each disk and each host (docs/design/copies.md#rebuilds).
//!
//! A copy takes a slot at its source, which is the owner's disk, and one at its target. The rule is the same for rebuilds,
//! evacuations and balancing. A copy counts only against copies that are no more urgent, so it never delays a more urgent one.

use crate::segments::evacuate::wanted_copies;
use crate::segments::outages::resyncing;
use crate::{ClusterMap, CopyKey};
use alloc::collections::{BTreeMap, BTreeSet};
use holdfast_placement::Busy;
use holdfast_types::{DiskId, HostId, ReplicaRef, SegmentInfo};

/// Maximum number of copies that a disk sends and receives at once. Several copies keep the disk busy while some of them
/// wait for another disk.
const DISK_SLOTS: usize = 4;
/// Maximum number of copies that a host sends and receives. They share its network link and its memory.
const HOST_SLOTS: usize = 16;
/// Maximum number of copies that one plan starts. It bounds the plan's time, and the size of its Raft entry.
pub(crate) const MAX_STARTS: usize = 64;

/// The urgency of a new copy, the highest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Urgency {
    /// The segment lacks copies, and has only one left.
    LastCopy,
    Repair,
    /// The segment has all its copies.
    Move,
}

impl Urgency {
    pub fn of(map: &ClusterMap, info: &SegmentInfo) -> Self {
        match working_copies(map, info) {
            copies if copies >= wanted_copies(map, info) => Self::Move,
            0 | 1 => Self::LastCopy,
            _ => Self::Repair,
        }
    }
}

pub(crate) fn working_copies(map: &ClusterMap, info: &SegmentInfo) -> usize {
    info.active.set.iter().filter(|copy| map.reachable(copy)).count()
}

/// Returns the copy from which the segment's new copies are built. Every grant has one on its owner's host.
pub(crate) fn source(info: &SegmentInfo) -> ReplicaRef {
    info.granted.set.iter().find(|copy| copy.host == info.granted.owner).copied().unwrap_or_default()
}

/// The number of slots that count as taken for a new copy, indexed by the urgency of that copy.
type Taken = [usize; Urgency::Move as usize + 1];

/// The slots that running and planned copies take.
#[derive(Clone, Debug, Default)]
pub struct Slots {
    disks: BTreeMap<DiskId, Taken>,
    hosts: BTreeMap<HostId, Taken>,
}

impl Slots {
    /// Counts the copies that are being built, except the `overdue` ones, which may be stuck.
    pub fn new(map: &ClusterMap, overdue: &BTreeSet<CopyKey>) -> Self {
        let mut slots = Self::default();
        for (key, to) in resyncing(map).filter(|copy| !overdue.contains(copy)) {
            slots.count(map, &map.segments[&key.segment], to);
        }
        slots
    }

    /// Takes the slots for a new copy of a segment at `to`. The error says whether the source or the target has no free
    /// slot.
    pub fn take(&mut self, map: &ClusterMap, info: &SegmentInfo, to: ReplicaRef) -> Result<(), Busy> {
        let urgency = Urgency::of(map, info);
        self.load(to, urgency).ok_or(Busy::Target)?;
        self.load(source(info), urgency).ok_or(Busy::Source)?;
        self.count(map, info, to);
        Ok(())
    }

    /// Returns the number of taken slots of a disk, or `None` if it or its host has no free one.
    pub(crate) fn load(&self, end: ReplicaRef, urgency: Urgency) -> Option<usize> {
        let [disk, host] = [self.disks.get(&end.disk), self.hosts.get(&end.host)]
            .map(|taken| taken.map_or(0, |taken| taken[urgency as usize]));
        (disk < DISK_SLOTS && host < HOST_SLOTS).then_some(disk)
    }

    fn count(&mut self, map: &ClusterMap, info: &SegmentInfo, to: ReplicaRef) {
        let from = source(info);
        let urgency = Urgency::of(map, info);
        let add = |taken: &mut Taken| taken[urgency as usize..].iter_mut().for_each(|count| *count += 1);
        add(self.disks.entry(from.disk).or_default());
        add(self.disks.entry(to.disk).or_default());
        add(self.hosts.entry(from.host).or_default());
        if to.host != from.host {
            add(self.hosts.entry(to.host).or_default());
        }
    }
}
