//! The recovery points that hold space on a disk which is short of it (decision 0064).
//!
//! The map does not know the size of a snapshot. The disk's node measures it, and reports the result.

use crate::{BackupWork, ClusterMap, Disk};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{format, string::String, vec::Vec};
use holdfast_types::{
    BLOCK_BYTES, DiskId, SegmentId, SnapshotId, SnapshotKind, SnapshotNumber, SnapshotUsage, VolumeId,
};
use serde::{Deserialize, Serialize};

/// Share of a disk, in percent, below which its free space is short.
pub const SHORTAGE_PERCENT: u64 = 8;
/// Maximum number of recovery points in the report about one disk.
pub const MAX_RECLAIMABLE: usize = 64;

/// A state to which an operator can return.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RecoveryPoint {
    BinEntry(u64),
    /// The parts of one snapshot: one for a volume, or one for each disk of a VM.
    Snapshot(Vec<SnapshotId>),
}

/// A recovery point whose deletion would free space on a disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reclaimable {
    pub point: RecoveryPoint,
    /// Lower bound of the bytes that the disk would gain.
    pub bytes: u64,
}

impl Disk {
    /// Returns the bytes by which `free` falls short of [`SHORTAGE_PERCENT`].
    pub const fn shortfall(&self, free: u64) -> u64 {
        (self.size / 100 * SHORTAGE_PERCENT).saturating_sub(free)
    }
}

impl ClusterMap {
    /// Returns what could be deleted to free space on a disk, largest first. The list is empty unless the disk is
    /// short of space.
    pub fn reclaimable_on(&self, disk: &Disk) -> Vec<&Reclaimable> {
        let is_short = disk.serves() && disk.shortfall(disk.free) > 0;
        let Some(reported) = self.reclaimable.get(&disk.id).filter(|_| is_short) else { return Vec::new() };
        let users = Users::new(self);
        reported.iter().filter(|item| users.can_delete(&item.point)).collect()
    }

    /// Returns the segments on a disk whose usage [`ClusterMap::sum_reclaimable`] needs.
    pub fn segments_with_recovery_points(&self, disk: DiskId) -> Vec<SegmentId> {
        let points = self.recovery_points();
        let volumes: BTreeSet<VolumeId> = points.iter().flat_map(|point| self.volumes_in(point)).collect();
        let segments = volumes.into_iter().flat_map(|volume| self.segments_of(volume));
        segments.filter(|s| s.members.iter().any(|copy| copy.disk == disk)).map(|s| s.key.segment).collect()
    }

    /// Returns the largest recovery points, given the usage of the snapshots in a disk's segments. Blocks that
    /// several snapshots share count for none of them.
    pub fn sum_reclaimable(&self, usage: &[(VolumeId, SnapshotUsage)]) -> Vec<Reclaimable> {
        let (mut of_snapshot, mut of_volume) = (BTreeMap::new(), BTreeMap::new());
        for &(volume, ref part) in usage {
            let blocks = if part.snapshot == SnapshotNumber::LIVE { part.blocks } else { part.exclusive };
            *of_snapshot.entry(SnapshotId { volume, number: part.snapshot }).or_insert(0) +=
                u64::from(blocks);
            *of_volume.entry(volume).or_insert(0) += u64::from(blocks);
        }
        let measure = |point| {
            let blocks: u64 = match &point {
                RecoveryPoint::Snapshot(ids) => ids.iter().filter_map(|id| of_snapshot.get(id)).sum(),
                entry => self.volumes_in(entry).iter().filter_map(|volume| of_volume.get(volume)).sum(),
            };
            Reclaimable { point, bytes: blocks * BLOCK_BYTES as u64 }
        };
        let mut all: Vec<_> =
            self.recovery_points().into_iter().map(measure).filter(|r| r.bytes > 0).collect();
        all.sort_by_key(|item| core::cmp::Reverse(item.bytes));
        all.truncate(MAX_RECLAIMABLE);
        all
    }

    /// Returns the volumes that lose something if a recovery point is deleted.
    pub fn volumes_in(&self, point: &RecoveryPoint) -> Vec<VolumeId> {
        match point {
            RecoveryPoint::BinEntry(id) => self.bin.get(id).map(|e| e.volumes.clone()).unwrap_or_default(),
            RecoveryPoint::Snapshot(ids) => ids.iter().map(|id| id.volume).collect(),
        }
    }

    /// Describes a recovery point for messages, such as `snapshot web@monday`. Returns `None` if it is gone.
    pub fn describe_point(&self, point: &RecoveryPoint) -> Option<String> {
        Some(match point {
            RecoveryPoint::BinEntry(id) => format!("bin entry {}", self.bin.get(id)?.name),
            RecoveryPoint::Snapshot(ids) => {
                format!("snapshot {}", self.export_name(ids.first()?.export_id())?)
            }
        })
    }

    /// Returns the entries of the bin and the snapshots of live volumes, except those that are in use.
    fn recovery_points(&self) -> Vec<RecoveryPoint> {
        // The parts of a snapshot have the same map version.
        let mut groups: BTreeMap<u64, Vec<SnapshotId>> = BTreeMap::new();
        let is_live = |volume: &VolumeId| self.volumes.get(volume).is_some_and(|v| !v.is_hidden());
        for (&volume, lineage) in self.lineages.iter().filter(|(volume, _)| is_live(volume)) {
            for snapshot in lineage.listed() {
                let id = SnapshotId { volume, number: snapshot.number };
                groups.entry(snapshot.generation.version()).or_default().push(id);
            }
        }
        let (users, bin) = (Users::new(self), self.bin.keys().copied().map(RecoveryPoint::BinEntry));
        let all = bin.chain(groups.into_values().map(RecoveryPoint::Snapshot));
        all.filter(|point| users.can_delete(point)).collect()
    }
}

/// The clones, rollbacks and backups that need a recovery point.
struct Users<'a> {
    map: &'a ClusterMap,
    origins: BTreeSet<SnapshotId>,
    cloned: BTreeSet<VolumeId>,
    being_stored: BTreeSet<VolumeId>,
}

impl<'a> Users<'a> {
    fn new(map: &'a ClusterMap) -> Self {
        let origins: BTreeSet<SnapshotId> = map.clones().map(|(_, origin)| origin).collect();
        let being_stored = map.backup_jobs.values().filter_map(|job| match job.work {
            BackupWork::Store { subject, .. } => Some(map.volumes_of(subject)),
            _ => None,
        });
        let cloned = origins.iter().map(|origin| origin.volume).collect();
        Self { map, origins, cloned, being_stored: being_stored.flatten().collect() }
    }

    /// Returns true if the recovery point exists, and nothing needs its blocks.
    fn can_delete(&self, point: &RecoveryPoint) -> bool {
        let is_unused = |id: &SnapshotId| {
            let Some(snapshot) = self.map.snapshot(*id).filter(|s| s.is_listed()) else { return false };
            let is_being_stored =
                snapshot.kind == SnapshotKind::Backup && self.being_stored.contains(&id.volume);
            !(self.origins.contains(id) || self.map.rollback_needs(*id) || is_being_stored)
        };
        match point {
            RecoveryPoint::BinEntry(id) => {
                self.map.bin.get(id).is_some_and(|e| e.volumes.iter().all(|v| !self.cloned.contains(v)))
            }
            RecoveryPoint::Snapshot(ids) => ids.iter().all(is_unused),
        }
    }
}
