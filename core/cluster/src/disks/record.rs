//! The record of a disk, and the queries about disks.

use crate::{
    ClusterMap, DiskErrors, DiskWear, Encryption, FREE_SPACE_REPORT_FRACTION, FULL_FRACTION, Reclaimable,
};
use alloc::{string::String, vec::Vec};
use holdfast_types::{DiskId, DiskIncarnation, Growing, HostId, JournalFill, ReplicaRef};
use serde::{Deserialize, Serialize};

/// A disk of a host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Disk {
    pub id: DiskId,
    pub host: HostId,
    /// The incarnation of the disk's content. It increases each time the disk restarts empty.
    pub incarnation: DiskIncarnation,
    pub state: DiskState,
    /// Size in bytes.
    pub size: u64,
    /// Free space in bytes, as last reported.
    pub free: u64,
    /// The path at which the disk's host last found the device or file.
    pub path: String,
    /// Random value chosen when the disk was last opened. An outdated image of the disk has a different value
    /// (replication.md H20).
    pub boot_nonce: u64,
    pub pool: String,
    /// True if the host reports the disk as slow. For decisions, use [`ClusterMap::is_slow`].
    pub slow: bool,
    /// True if the disk receives no new copies, and its copies move to other disks.
    pub is_evacuating: bool,
    pub wear: Growing<DiskWear>,
    /// The largest recovery points, while the disk is short of space. Use [`ClusterMap::reclaimable_on`].
    pub reclaimable: Growing<Vec<Reclaimable>>,
    /// The last report on the disk's journal. Use [`ClusterMap::journal_percent`].
    pub journal: Option<Growing<JournalFill>>,
    pub errors: DiskErrors,
    /// The last report on the disk's encryption. Use [`Disk::is_encrypted`] and [`Disk::is_locked`].
    pub encryption: Option<Encryption>,
}

impl Disk {
    /// Returns the reference to a copy on this disk, in the disk's current incarnation.
    pub fn copy(&self) -> ReplicaRef {
        ReplicaRef { host: self.host, disk: self.id, incarnation: self.incarnation }
    }

    /// Returns true if the disk serves reads and writes.
    pub fn serves(&self) -> bool {
        matches!(self.state, DiskState::Ok | DiskState::Full)
    }
    /// Returns the bytes that new data cannot use, including the journal and metadata.
    pub fn used(&self) -> u64 {
        self.size.saturating_sub(self.free)
    }
    /// Returns true if `free` bytes are too few for this disk to accept new segments.
    pub const fn is_nearly_full(&self, free: u64) -> bool {
        free < self.size / FULL_FRACTION
    }
    /// Returns true if `free` differs enough from the recorded value to be reported. The threshold keeps the
    /// reports from filling the Raft log.
    pub fn should_report_free(&self, free: u64) -> bool {
        let is_far = free.abs_diff(self.free) >= self.report_step();
        is_far || (free == 0) != (self.free == 0)
    }
    /// Returns the smallest change of the free space that is reported.
    pub(crate) fn report_step(&self) -> u64 {
        (self.size / FREE_SPACE_REPORT_FRACTION).max(1)
    }
}

/// The state of a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DiskState {
    /// The disk serves I/O.
    Ok,
    /// The disk serves I/O but accepts no new segments.
    Full,
    /// The disk has reported an error, or was given up. [`Disk::is_lost`] tells which (replication.md H21).
    Failed,
    /// The host is running but cannot find the disk.
    Missing,
    /// The disk has stopped completing I/O requests, or is locked. Its data is intact but unreachable.
    Silent,
}

impl ClusterMap {
    pub fn is_evacuating(&self, disk: DiskId) -> bool {
        self.disks.get(&disk).is_some_and(|disk| disk.is_evacuating)
    }

    /// Returns the disks that are being evacuated.
    pub fn evacuating(&self) -> impl Iterator<Item = DiskId> {
        self.disks.values().filter(|disk| disk.is_evacuating).map(|disk| disk.id)
    }

    pub fn disks_of(&self, host: HostId) -> impl Iterator<Item = &Disk> {
        self.disks.values().filter(move |d| d.host == host)
    }

    /// Returns the number of segment copies on the disk.
    pub fn copies_on_disk(&self, disk: &Disk) -> u64 {
        self.segments.count_by_member().get(&disk.copy()).copied().unwrap_or(0)
    }

    /// Returns true if the disk serves I/O but is slow compared with its pool, so its segments should be
    /// owned elsewhere.
    ///
    /// Returns false if most of the pool is slow. The disks are then overloaded or share a device, and moving
    /// ownership would not help.
    pub fn is_slow(&self, disk: DiskId) -> bool {
        let Some(disk) = self.disks.get(&disk).filter(|d| d.slow && d.serves()) else { return false };
        let serving = || self.disks.values().filter(|d| d.serves() && d.pool == disk.pool);
        2 * serving().filter(|d| d.slow).count() <= serving().count()
    }
}
