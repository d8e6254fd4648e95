//! The commands for disks.

use crate::apply::Outcome;
use crate::disks::apply::{errors, wear};
use crate::format::{Format, Handling};
use crate::segments::apply::lost;
use crate::{ClusterMap, Encryption, Reclaimable, disks};
use alloc::{string::String, vec::Vec};
use holdfast_types::{
    DiskId, DiskIncarnation, ExtentIndex, Growing, HostId, JournalFill, SegmentId, UnixSeconds,
};
use serde::{Deserialize, Serialize};

/// A change to disks. The order of variants is part of the log format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DiskCommand {
    /// Adds a formatted disk to a pool. Returns `DiskIncarnation`.
    Add { disk: DiskId, host: HostId, size: u64, path: String, pool: String, boot_nonce: u64 },
    /// Reports that a disk was opened. It gets a new incarnation if its content is outdated, or if it is lost.
    /// Returns `DiskIncarnation`, or
    /// `MapChanged` unless the map has `expect_nonce`: the late command of a dead daemon must not empty a disk.
    Opened { disk: DiskId, expect_nonce: u64, new_nonce: u64, is_outdated: bool },
    /// Reports that a disk was wiped or has regressed to an older state, and starts empty. Returns
    /// `DiskIncarnation`.
    NewIncarnation { disk: DiskId, expect: DiskIncarnation, boot_nonce: u64 },
    /// Reports that a disk failed a flush or had too many other errors.
    Failed { disk: DiskId, incarnation: DiskIncarnation },
    /// Reports that a running host cannot find its disk.
    Missing { disk: DiskId, incarnation: DiskIncarnation },
    /// Reports that a disk has stopped completing I/O requests, or has resumed.
    Silent { disk: DiskId, incarnation: DiskIncarnation, silent: bool },
    /// Reports that a disk has become slow, or has recovered.
    Slow { disk: DiskId, incarnation: DiskIncarnation, slow: bool },
    /// Reports a disk's size and free space, in bytes.
    Free { disk: DiskId, size: u64, free: u64 },
    /// Reports that a disk has returned damaged data from an extent.
    ReportDamage { disk: DiskId, segment: SegmentId, extent: ExtentIndex, now: UnixSeconds },
    /// Lists the recovery points that hold space on a disk which is short of it. An empty list ends the report.
    ReportReclaimable { disk: DiskId, items: Vec<Reclaimable> },
    /// Starts or cancels the evacuation of a disk. After a cancellation, a failing disk is never evacuated
    /// automatically.
    Evacuate { disk: DiskId, on: bool },
    /// Starts the evacuation of a damaged or slow disk. Ignored if an operator keeps the disk, or if another
    /// failing disk of its pool is evacuating.
    EvacuateFailing { disk: DiskId },
    /// Declares a disk permanently lost and marks it as failed. Fails while the disk serves I/O, unless it is
    /// slow or has a damaged copy. `accept_loss` works as in `HostCommand::Lost`.
    Lost { disk: DiskId, accept_loss: bool },
    /// Removes a disk permanently. Fails while the disk holds copies, or serves I/O and is not evacuating.
    Remove { disk: DiskId },
    /// Reports the path at which a host has found its disk. A missing disk is being opened now, and keeps its copies.
    Found { disk: DiskId, path: String },
    /// Reports the drive's SMART data.
    ReportSmart { disk: DiskId, report: crate::Smart },
    /// Reports the room that copies and snapshots take in a disk's journal.
    ReportJournal { disk: DiskId, fill: Growing<JournalFill> },
    /// Lets a lost disk return with its data, as if it had only reported an error.
    TakeBack { disk: DiskId },
    /// Reports that all copies on a disk were checked since it has opened with this nonce. Fails with `MapChanged`
    /// after another opening.
    Checked { disk: DiskId, boot_nonce: u64 },
    /// Reports whether a disk is encrypted, and whether it is locked.
    ReportEncryption { disk: DiskId, encryption: Encryption },
}

impl DiskCommand {
    pub(crate) fn handling(&self) -> Handling {
        match self {
            Self::Add { .. }
            | Self::Opened { .. }
            | Self::NewIncarnation { .. }
            | Self::Failed { .. }
            | Self::Missing { .. }
            | Self::Silent { .. }
            | Self::Slow { .. }
            | Self::Free { .. }
            | Self::ReportDamage { .. }
            | Self::ReportReclaimable { .. }
            | Self::Evacuate { .. }
            | Self::EvacuateFailing { .. }
            | Self::Lost { .. }
            | Self::Found { .. }
            | Self::ReportSmart { .. } => Handling::idempotent(Format::FIRST),
            Self::ReportJournal { .. } | Self::ReportEncryption { .. } => Handling::idempotent(Format::V0_2),
            Self::TakeBack { .. } | Self::Checked { .. } => Handling::idempotent(Format::V0_2),
            Self::Remove { .. } => Handling::once(Format::FIRST),
        }
    }

    pub(crate) fn apply(self, map: &mut ClusterMap) -> Outcome {
        match self {
            Self::Add { disk, host, size, path, pool, boot_nonce } => {
                disks::add(map, disks::NewDisk { disk, host, size, path, pool, boot_nonce })
            }
            Self::Opened { disk, expect_nonce, new_nonce, is_outdated } => {
                disks::opened(map, disk, expect_nonce, new_nonce, is_outdated)
            }
            Self::NewIncarnation { disk, expect, boot_nonce } => {
                disks::new_incarnation(map, disk, expect, boot_nonce)
            }
            Self::Failed { disk, incarnation } => errors::failed(map, disk, incarnation),
            Self::Missing { disk, incarnation } => disks::missing(map, disk, incarnation),
            Self::Silent { disk, incarnation, silent } => disks::silent(map, disk, incarnation, silent),
            Self::Slow { disk, incarnation, slow } => disks::slow(map, disk, incarnation, slow),
            Self::Free { disk, size, free } => disks::free(map, disk, size, free),
            Self::ReportDamage { disk, segment, extent, now } => {
                wear::report_damage(map, disk, (segment, extent), now)
            }
            Self::ReportReclaimable { disk, items } => disks::report_reclaimable(map, disk, items),
            Self::Evacuate { disk, on } => disks::evacuate(map, disk, on),
            Self::EvacuateFailing { disk } => wear::evacuate(map, disk),
            Self::Lost { disk, accept_loss } => lost::disk(map, disk, accept_loss),
            Self::Remove { disk } => disks::remove(map, disk),
            Self::ReportSmart { disk, report } => wear::report_smart(map, disk, report),
            Self::ReportJournal { disk, fill } => disks::headroom::report_journal(map, disk, fill),
            Self::TakeBack { disk } => errors::take_back(map, disk),
            Self::Checked { disk, boot_nonce } => errors::checked(map, disk, boot_nonce),
            Self::ReportEncryption { disk, encryption } => disks::report_encryption(map, disk, encryption),
            Self::Found { disk, path } => disks::found(map, disk, path),
        }
    }
}
