//! The control plane's records of snapshots and clones (docs/replication.md §5).

use crate::{Generation, Growing, UnixSeconds, Uptime, VmId, VolumeId};
use alloc::{collections::BTreeMap, string::String, vec::Vec};
use serde::{Deserialize, Serialize};

/// The number of a snapshot within its volume. Numbers count from 1 and are never reused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SnapshotNumber(pub u32);

impl SnapshotNumber {
    /// Width of a number in generations, export IDs and the store's pages.
    pub const BITS: u32 = 22;
    /// The number before the first snapshot.
    pub const NONE: SnapshotNumber = SnapshotNumber(0);
    /// The current content of a volume, which follows all snapshots.
    pub const LIVE: SnapshotNumber = SnapshotNumber((1 << Self::BITS) - 1);

    pub const fn next(self) -> SnapshotNumber {
        SnapshotNumber(self.0 + 1)
    }

    /// Returns the number in the lowest [`Self::BITS`] bits of `packed`.
    pub const fn unpack(packed: u64) -> SnapshotNumber {
        SnapshotNumber(packed as u32 & Self::LIVE.0)
    }
}

/// The identity of a snapshot in the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SnapshotId {
    pub volume: VolumeId,
    pub number: SnapshotNumber,
}

/// The bit that tells a snapshot's export ID from the ID of a volume.
const EXPORT_FLAG: u64 = 1 << 63;

impl SnapshotId {
    /// Returns the ID that stands for the volume's current content.
    pub const fn live(volume: VolumeId) -> SnapshotId {
        SnapshotId { volume, number: SnapshotNumber::LIVE }
    }

    /// Returns the ID under which sessions address the snapshot, as if it were a volume.
    pub const fn export_id(self) -> VolumeId {
        VolumeId(EXPORT_FLAG | self.volume.0 << SnapshotNumber::BITS | self.number.0 as u64)
    }

    /// Decodes [`Self::export_id`]. Returns `None` for the ID of a volume.
    pub fn from_export_id(id: VolumeId) -> Option<SnapshotId> {
        let volume = VolumeId((id.0 & !EXPORT_FLAG) >> SnapshotNumber::BITS);
        (id.0 & EXPORT_FLAG != 0).then_some(SnapshotId { volume, number: SnapshotNumber::unpack(id.0) })
    }
}

/// The reason why a snapshot was taken. It determines who may delete the snapshot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum SnapshotKind {
    #[default]
    Manual,
    /// A schedule took the snapshot. Its retention, or a lack of space, deletes it.
    Scheduled,
    /// The snapshot holds the state that a rollback replaced.
    Rollback,
    /// The snapshot holds the content of the last backup, so that the next one can read only the changes.
    Backup,
    /// The snapshot exists only as the origin of clones. It has no name, and is deleted with its last clone.
    Origin,
}

/// The purpose of a VM's volume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DiskRole {
    #[default]
    Disk,
    /// The cloud-init seed. A new VM must have it as its last disk.
    Seed,
    Uefi,
}

/// The way in which a volume was attached when its VM's snapshot was taken.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attachment {
    pub vm: VmId,
    pub role: DiskRole,
    /// The device's slot, counted from 0.
    pub slot: u8,
    /// The number of the disk's bus: see `DiskBus::number`.
    pub bus: u8,
    pub read_only: bool,
    /// True if the VM had UEFI firmware.
    pub uefi: bool,
    pub secure_boot: bool,
    pub tpm: bool,
}

/// A read-only state of a volume.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    pub number: SnapshotNumber,
    /// The name, unique within the volume. Empty for [`SnapshotKind::Origin`].
    pub name: String,
    pub kind: SnapshotKind,
    /// The first writer generation whose writes are not in the snapshot.
    pub generation: Generation,
    pub created: UnixSeconds,
    /// The volume's size in bytes when the snapshot was taken.
    pub size: u64,
    /// True until every segment has logged the snapshot's boundary.
    pub is_pending: bool,
    /// True if the guest's file systems were frozen.
    pub was_frozen: bool,
    /// True after a salvage or a recovery of the cluster. Parts of the snapshot may be from another instant.
    pub is_doubtful: bool,
    /// For a part of a VM's snapshot, all volumes of that snapshot. Otherwise empty.
    pub group: Vec<VolumeId>,
    /// The cluster's uptime when the snapshot was taken.
    pub uptime: Uptime,
    /// `None` unless this is a part of a VM's snapshot.
    pub attachment: Option<Attachment>,
    pub description: Option<String>,
    /// A number that rises while the proposer works on a slow pending snapshot. Zero before format 55.
    pub progress: u32,
    /// The map version at which the snapshot stopped being pending. Zero before format 55.
    pub finished: u64,
}

impl Snapshot {
    pub fn is_of_vm(&self, vm: VmId) -> bool {
        self.attachment.is_some_and(|attachment| attachment.vm == vm)
    }

    /// Returns true if users can see and read the snapshot.
    pub fn is_listed(&self) -> bool {
        !self.is_pending && self.kind != SnapshotKind::Origin
    }
}

/// The origin and the snapshots of a volume.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage {
    /// The snapshot that supplies the blocks which the volume has never changed. `None` unless it is a clone. A
    /// flattened clone keeps it until its snapshots up to `flattened_after` are deleted.
    pub origin: Option<SnapshotId>,
    /// The highest number that was assigned, even if that snapshot is deleted.
    pub last: SnapshotNumber,
    /// The snapshots in ascending order of their numbers.
    pub snapshots: Vec<Growing<Snapshot>>,
    /// The last snapshot that reads `origin`, once the clone is flattened (docs/design/snapshots.md#flattening).
    pub flattened_after: Option<SnapshotNumber>,
    /// Number of salvages and recoveries that may have lost acknowledged writes.
    pub salvages: u32,
    /// The segments that had no copy left and were created again, by index (docs/design/copies.md#lost-segments).
    pub lost: BTreeMap<u32, Growing<LostSegment>>,
}

/// The accepted loss of a segment. A block is unreadable until it is written or discarded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostSegment {
    /// The last snapshot from before the loss. No copy holds any data of the snapshots up to this one.
    pub last_snapshot: SnapshotNumber,
    /// The blocks that the segment had. Those that a resize adds later read as zeros.
    pub blocks: u32,
}

impl Lineage {
    /// Returns the origin that a snapshot reads, or that the volume reads for [`SnapshotNumber::LIVE`].
    pub fn origin_at(&self, state: SnapshotNumber) -> Option<SnapshotId> {
        self.origin.filter(|_| self.flattened_after.is_none_or(|last| state <= last))
    }

    pub fn get(&self, number: SnapshotNumber) -> Option<&Snapshot> {
        let position = self.snapshots.binary_search_by_key(&number, |snapshot| snapshot.number).ok()?;
        Some(&self.snapshots[position])
    }

    /// Returns the snapshots that users can see, oldest first.
    pub fn listed(&self) -> impl DoubleEndedIterator<Item = &Snapshot> {
        self.snapshots.iter().map(|snapshot| &**snapshot).filter(|snapshot| snapshot.is_listed())
    }

    pub fn named(&self, name: &str) -> Option<&Snapshot> {
        self.listed().find(|snapshot| snapshot.name == name)
    }

    /// Returns the snapshot that is being taken. A volume has at most one.
    pub fn pending(&self) -> Option<&Snapshot> {
        self.snapshots.last().map(|snapshot| &**snapshot).filter(|snapshot| snapshot.is_pending)
    }

    pub fn kept(&self) -> crate::KeptSnapshots {
        let numbers = self.snapshots.iter().map(|snapshot| snapshot.number).collect();
        crate::KeptSnapshots { known: self.last, numbers }
    }
}
