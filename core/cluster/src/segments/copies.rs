//! The state of a segment's copies: reachable, intact, or to be freed.

use crate::{ClusterMap, DiskState};
use alloc::vec::Vec;
use holdfast_types::{ReplicaRef, SegmentKey};
use serde::{Deserialize, Serialize};

/// The copies of a segment that must be freed, because the segment was deleted or the copies were replaced.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tombstone {
    /// The copies that have not been freed yet.
    pub copies: Vec<ReplicaRef>,
    /// The map version that last added a copy. It tells two tombstones of the same copy apart, for a host that has
    /// skipped the maps between them and for a report that arrives late.
    pub since: u64,
}

impl ClusterMap {
    /// Lists a copy in its segment's tombstone.
    pub(crate) fn add_tombstone(&mut self, segment: SegmentKey, copy: ReplicaRef) {
        let tombstone = self.tombstones.entry(segment).or_default();
        if !tombstone.copies.contains(&copy) {
            tombstone.copies.push(copy);
            tombstone.since = self.version + 1;
        }
    }

    /// Returns true if, according to the map, the copy is intact, its host responds, and its disk is not
    /// silent.
    pub fn reachable(&self, copy: &ReplicaRef) -> bool {
        let host_up = self.is_responsive(copy.host);
        let answers = self.disks.get(&copy.disk).is_some_and(|d| d.state != DiskState::Silent);
        host_up && answers && self.intact(copy)
    }

    /// Returns true if the copy must be freed before its disk may hold this segment again.
    pub fn has_tombstone(&self, segment: SegmentKey, copy: &ReplicaRef) -> bool {
        self.tombstones.get(&segment).is_some_and(|tombstone| tombstone.copies.contains(copy))
    }

    /// Returns true if the copy's data exists: its disk is in the same incarnation and is neither failed nor
    /// missing. The host may be down, and the disk may be silent.
    pub fn intact(&self, copy: &ReplicaRef) -> bool {
        self.disks.get(&copy.disk).is_some_and(|d| {
            d.host == copy.host
                && d.incarnation == copy.incarnation
                && matches!(d.state, DiskState::Ok | DiskState::Full | DiskState::Silent)
        })
    }
}
