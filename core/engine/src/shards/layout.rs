//! The assignment of a host's disks and of the cluster's volumes to shards.
//!
//! An assignment never changes. Two shards must not serve one disk, because it holds leases. They must not be the
//! gateway of one volume, because they would give different writes the same sequence number.

use super::ShardId;
use crate::route::disks::is_present;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{vec, vec::Vec};
use holdfast_cluster::ClusterMap;
use holdfast_types::{DiskId, HostId, SegmentId, SnapshotId, VolumeId};

/// The shard of each disk and volume, as far as they are known.
#[derive(Clone, Debug)]
pub struct Layout {
    host: HostId,
    shards: u8,
    /// A counter that rises with each change of the layout.
    version: u64,
    disks: BTreeMap<DiskId, ShardId>,
    volumes: BTreeMap<VolumeId, ShardId>,
}

impl Layout {
    pub(crate) fn new(host: HostId, shards: u8) -> Self {
        Self { host, shards, version: 0, disks: BTreeMap::new(), volumes: BTreeMap::new() }
    }

    pub(crate) fn is_newer_than(&self, other: &Layout) -> bool {
        self.version > other.version
    }

    pub(crate) fn shards(&self) -> impl Iterator<Item = ShardId> + use<> {
        ShardId::all(self.shards)
    }

    /// Returns the shard that has everything, if the host has only one.
    pub(crate) fn only_shard(&self) -> Option<ShardId> {
        (self.shards == 1).then_some(ShardId(0))
    }

    pub fn of_disk(&self, disk: DiskId) -> Option<ShardId> {
        self.only_shard().or_else(|| self.disks.get(&disk).copied())
    }

    /// Returns the shard that has the sessions of a volume or an exported snapshot.
    pub fn of_volume(&self, export: VolumeId) -> Option<ShardId> {
        let volume = SnapshotId::from_export_id(export).map_or(export, |snapshot| snapshot.volume);
        self.only_shard().or_else(|| self.volumes.get(&volume).copied())
    }

    /// Returns the shard on which this host owns a segment, or would own it.
    pub(crate) fn of_owner(&self, map: &ClusterMap, segment: SegmentId) -> Option<ShardId> {
        let info = map.segments.get(&segment)?;
        let copy = info.granted.set.iter().chain(&info.members).find(|copy| copy.host == self.host)?;
        self.of_disk(copy.disk)
    }

    /// Returns the shard that can read a segment's snapshots.
    pub(crate) fn of_complete_copy(&self, map: &ClusterMap, segment: SegmentId) -> Option<ShardId> {
        let copy = map.segments.get(&segment)?.active.set.iter().find(|copy| copy.host == self.host)?;
        self.of_disk(copy.disk)
    }

    /// Returns true if all local disks and all volumes of `map` have a shard.
    pub(super) fn covers(&self, map: &ClusterMap) -> bool {
        self.only_shard().is_some()
            || map.disks_of(self.host).all(|disk| self.disks.contains_key(&disk.id))
                && map.volumes.keys().all(|volume| self.volumes.contains_key(volume))
    }

    /// Returns the shard of a disk. A new disk goes to the shard with the fewest working disks.
    pub(super) fn assign_disk(&mut self, map: &ClusterMap, disk: DiskId) -> ShardId {
        if let Some(shard) = self.of_disk(disk) {
            return shard;
        }
        let load = |shard: &ShardId| {
            let own = self.disks.iter().filter(|(_, of)| *of == shard);
            (
                own.clone()
                    .filter(|(disk, _)| {
                        map.disks.get(disk).is_some_and(|d| is_present(d) && !d.is_evacuating)
                    })
                    .count(),
                own.count(),
            )
        };
        let shard = self.shards().min_by_key(load).unwrap_or_default();
        self.disks.insert(disk, shard);
        self.version += 1;
        shard
    }

    /// Assigns the new disks and volumes of `map`, and forgets deleted volumes.
    pub(super) fn extend(&mut self, map: &ClusterMap) {
        for disk in map.disks_of(self.host) {
            self.assign_disk(map, disk.id);
        }
        self.volumes.retain(|volume, _| {
            map.volumes.contains_key(volume) || map.segments_of(*volume).next().is_some()
        });
        let mut load = vec![0_usize; usize::from(self.shards)];
        self.volumes.values().for_each(|shard| load[shard.index()] += 1);
        let new: Vec<VolumeId> =
            map.volumes.keys().filter(|id| !self.volumes.contains_key(id)).copied().collect();
        for volume in new {
            // Prefer a shard that stores the volume's copies, so that the volume does not depend on an additional shard.
            let storing: BTreeSet<ShardId> =
                map.segments_of(volume).filter_map(|info| self.of_owner(map, info.key.segment)).collect();
            let shard = self
                .shards()
                .min_by_key(|shard| (!storing.contains(shard), load[shard.index()]))
                .unwrap_or_default();
            load[shard.index()] += 1;
            self.volumes.insert(volume, shard);
        }
        self.version += 1;
    }
}
