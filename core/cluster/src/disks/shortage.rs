//! The recovery points that hold space on a disk which is short of it (docs/design/snapshots.md#reclaiming-space).
//!
//! The map does not know the size of a snapshot. The disk's host measures it, and reports the result.

use crate::{BackupWork, ClusterMap, Disk};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{format, string::String, vec::Vec};
use holdfast_types::{
    BLOCK_BYTES, DiskId, EXTENT_BLOCKS, SegmentId, SnapshotId, SnapshotKind, SnapshotNumber, SnapshotUsage,
    VolumeId,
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
    /// A snapshot and all older snapshots of its volumes. Their shared blocks are freed only when all of them are deleted.
    SnapshotsUpTo(Vec<SnapshotId>),
}

/// A recovery point whose deletion would free space on a disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reclaimable {
    pub point: RecoveryPoint,
    /// Bytes that the disk would gain.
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
    pub fn reclaimable_on<'a>(&self, disk: &'a Disk) -> Vec<&'a Reclaimable> {
        let is_short = disk.serves() && disk.shortfall(disk.free) > 0;
        if !is_short || disk.reclaimable.is_empty() {
            return Vec::new();
        }
        let users = Users::new(self);
        disk.reclaimable.iter().filter(|item| users.can_delete(&item.point)).collect()
    }

    /// Returns the segments on a disk whose usage [`ClusterMap::sum_reclaimable`] needs.
    pub fn segments_with_recovery_points(&self, disk: DiskId) -> Vec<SegmentId> {
        let points = self.recovery_points();
        let volumes: BTreeSet<VolumeId> = points.iter().flat_map(|point| self.volumes_in(point)).collect();
        let segments = volumes.into_iter().flat_map(|volume| self.segments_of(volume));
        segments.filter(|s| s.members.iter().any(|copy| copy.disk == disk)).map(|s| s.key.segment).collect()
    }

    /// Returns the largest recovery points, given the usage of the snapshots in a disk's segments. Leaves out those
    /// that would not free an extent.
    ///
    /// A recovery point is a snapshot, a run of snapshots or an entry of the recycle bin. Its size is the space that its
    /// deletion would free.
    pub fn sum_reclaimable(&self, usage: &[(VolumeId, SnapshotUsage)]) -> Vec<Reclaimable> {
        // Sum two counts of blocks for each snapshot: those that only it reads, and those whose newest reader it is.
        let mut exclusive = BTreeMap::new();
        let mut held_last = BTreeMap::new();
        for &(volume, ref part) in usage {
            let id = SnapshotId { volume, number: part.snapshot };
            *exclusive.entry(id).or_insert(0) += u64::from(part.exclusive);
            *held_last.entry(id).or_insert(0) += u64::from(part.held_last);
        }

        let sum = |blocks: &BTreeMap<SnapshotId, u64>, ids: &[SnapshotId]| {
            ids.iter().filter_map(|id| blocks.get(id)).sum::<u64>()
        };

        // Deleting a snapshot with all older ones frees each block whose newest reader is among them.
        let up_to = |id: SnapshotId| {
            held_last
                .range(SnapshotId { number: SnapshotNumber(0), ..id }..=id)
                .map(|(_, blocks)| blocks)
                .sum::<u64>()
        };

        // Offer such a run too, if its last snapshot shares at least an extent with older ones.
        let mut points = self.recovery_points();
        let ends_sharing =
            |ids: &[SnapshotId]| sum(&held_last, ids) >= sum(&exclusive, ids) + u64::from(EXTENT_BLOCKS);
        points.extend(self.sharing_snapshots(&points, ends_sharing));

        let measure = |point| {
            let live = |volume| SnapshotId { volume, number: SnapshotNumber::LIVE };
            let blocks: u64 = match &point {
                RecoveryPoint::Snapshot(ids) => sum(&exclusive, ids),
                RecoveryPoint::SnapshotsUpTo(ids) => ids.iter().copied().map(up_to).sum(),
                RecoveryPoint::BinEntry(_) => self.volumes_in(&point).into_iter().map(live).map(up_to).sum(),
            };
            (blocks >= EXTENT_BLOCKS.into())
                .then_some(Reclaimable { point, bytes: blocks * BLOCK_BYTES as u64 })
        };

        let mut all: Vec<_> = points.into_iter().filter_map(measure).collect();
        all.sort_by_key(|item| core::cmp::Reverse(item.bytes));
        all.truncate(MAX_RECLAIMABLE);
        all
    }

    /// Returns, for each volume, the shortest and the longest run of its oldest snapshots that frees shared blocks.
    fn sharing_snapshots(
        &self,
        points: &[RecoveryPoint],
        ends_sharing: impl Fn(&[SnapshotId]) -> bool,
    ) -> BTreeSet<RecoveryPoint> {
        let users = Users::new(self);
        let mut runs = BTreeMap::<_, Vec<RecoveryPoint>>::new();
        for point in points {
            if let RecoveryPoint::Snapshot(ids) = point
                && ends_sharing(ids)
            {
                runs.entry(ids.first().map(|id| id.volume))
                    .or_default()
                    .push(RecoveryPoint::SnapshotsUpTo(ids.clone()));
            }
        }
        let ends = runs.values().flat_map(|all| {
            let mut deletable = all.iter().filter(|run| users.can_delete(run));
            [deletable.next(), deletable.next_back()]
        });
        ends.flatten().cloned().collect()
    }

    /// Returns the snapshots that a recovery point consists of. An entry of the bin has none.
    pub fn snapshots_in(&self, point: &RecoveryPoint) -> Vec<SnapshotId> {
        let with_older = |&id: &SnapshotId| {
            let all = self.lineages.get(&id.volume).into_iter().flat_map(|lineage| &lineage.snapshots);
            all.map(move |s| SnapshotId { number: s.number, ..id })
                .take_while(move |older| *older < id)
                .chain([id])
        };
        match point {
            RecoveryPoint::BinEntry(_) => Vec::new(),
            RecoveryPoint::Snapshot(ids) => ids.clone(),
            RecoveryPoint::SnapshotsUpTo(ids) => ids.iter().flat_map(with_older).collect(),
        }
    }

    /// Returns the volumes that lose something if a recovery point is deleted.
    pub fn volumes_in(&self, point: &RecoveryPoint) -> Vec<VolumeId> {
        match point {
            RecoveryPoint::BinEntry(id) => self.bin.get(id).map(|e| e.volumes.clone()).unwrap_or_default(),
            RecoveryPoint::Snapshot(ids) | RecoveryPoint::SnapshotsUpTo(ids) => {
                ids.iter().map(|id| id.volume).collect()
            }
        }
    }

    /// Describes a recovery point for messages, such as `snapshot web@monday`. Returns `None` if it is gone.
    pub fn describe_point(&self, point: &RecoveryPoint) -> Option<String> {
        let name = |ids: &[SnapshotId]| self.export_name(ids.first()?.export_id());
        Some(match point {
            RecoveryPoint::BinEntry(id) => format!("bin entry {}", self.bin.get(id)?.name),
            RecoveryPoint::Snapshot(ids) => format!("snapshot {}", name(ids)?),
            RecoveryPoint::SnapshotsUpTo(ids) => format!("snapshot {} with all older ones", name(ids)?),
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
        let users = Users::new(self);
        let bin = self.bin.keys().copied().map(RecoveryPoint::BinEntry);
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
        let being_stored = map.backup_jobs().filter_map(|(_, job)| match job.work {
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
            _ => self.map.snapshots_in(point).iter().all(is_unused),
        }
    }
}
