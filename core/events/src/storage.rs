//! Events about disks and copies. The store and the replication write the texts of their own events, which arrive here as
//! a `report`.

use crate::entry::{Entry, EventLevel, Hosts, error, info, warning};
use alloc::{format, string::String, string::ToString, vec::Vec};
use holdfast_alarm::{Code, ObjectType, Problem};
use holdfast_types::{DiskId, HostId, SegmentId, VolumeId};
use serde::{Deserialize, Serialize};

/// The start or the end of a wait for storage.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum StallEvent {
    Stalled {
        segment: SegmentId,
        waited_ms: u64,
        report: String,
    },
    Resumed {
        segment: SegmentId,
        report: String,
    },
    /// The number of waiting segments has changed. `volumes` may list only some of their volumes.
    SegmentsWait {
        segments: usize,
        volumes: Vec<VolumeId>,
    },
    DiskSilent {
        disk: String,
        report: String,
    },
}

impl StallEvent {
    pub(crate) fn describe(self) -> Entry {
        match self {
            Self::Stalled { segment, waited_ms, report } => {
                warning("replication", report).by(format!("segment {segment}")).about("waited_ms", waited_ms)
            }
            Self::Resumed { segment, report } => info("replication", report).by(format!("segment {segment}")),
            Self::SegmentsWait { segments, .. } => {
                error("segments-wait", format!("{segments} segments have too few reachable copies"))
                    .by("control")
                    .because("their hosts are unavailable")
            }
            Self::DiskSilent { disk, report } => error("disk-silent", report)
                .on_disk(disk)
                .because("check the kernel log, and the disk's cable, controller and power"),
        }
    }
}

/// The results of a disk's recovery.
#[derive(Clone, Debug)]
pub struct DiskRecovery {
    pub records_replayed: u64,
    pub torn_tail_cut: bool,
    /// The earlier size in bytes, if the device has grown.
    pub grown_from: Option<u64>,
    /// The byte offsets of the blocks that could not be read.
    pub unreadable: Vec<u64>,
    /// True if the disk has reverted to an earlier state.
    pub regressed: bool,
}

impl DiskRecovery {
    fn describe(self, disk: DiskId) -> Entry {
        let mut message = format!("disk {disk} opened, {} records replayed", self.records_replayed);
        if self.torn_tail_cut {
            message += ", discarded a torn write at the end of the journal";
        }
        if let Some(before) = self.grown_from {
            message += &format!(", its device has grown from {} MiB", before >> 20);
        }

        let places = Vec::from_iter(self.unreadable.iter().map(u64::to_string));
        if !places.is_empty() {
            let (blocks, bytes) = if places.len() == 1 { ("block", "byte") } else { ("blocks", "bytes") };
            message += &format!(", its {blocks} at {bytes} {} could not be read", places.join(", "));
        }

        if self.regressed {
            error("disk-regressed", message)
                .sign_of(Code::DiskFailing, ObjectType::Disk, disk)
                .because("the disk was lost, or has reverted to an earlier state; it starts empty")
        } else if places.is_empty() {
            info("disk-opened", message)
        } else {
            warning("disk-opened", message).sign_of(Code::DiskFailing, ObjectType::Disk, disk).because(
                "power failed during a write, or the disk is failing: check the kernel log and `smartctl`",
            )
        }
    }
}

/// A change of a local disk's state.
#[derive(Clone, Debug)]
pub enum DiskEvent {
    Opened { disk: DiskId, recovery: DiskRecovery },
    Refused { disk: DiskId, reason: String },
    Locked { disk: DiskId, reason: String },
    Skipped { disk: DiskId, path: String },
    Moved { disk: DiskId, from: String, to: String },
    Full { path: String },
    NearlyFull { path: String, free: String },
    SpaceRecovered { path: String, free: String },
    Responding { disk: DiskId, report: String },
    Slow { disk: DiskId, report: String },
    SpeedRecovered { disk: DiskId, report: String },
    BackingFull { disk: DiskId, report: String },
    BackingRecovered { disk: DiskId, report: String },
    JournalFull { disk: DiskId, report: String },
    GrowthLimited { disk: DiskId, report: String },
    Damaged { disk: DiskId, report: String },
    Failed { disk: DiskId, report: String },
    Returned { disk: DiskId },
    Checked { disk: DiskId, copies: u64, bad_blocks: u64 },
}

impl DiskEvent {
    pub(crate) fn describe(self) -> Entry {
        match self {
            Self::Opened { disk, recovery } => recovery.describe(disk).by("disk"),
            Self::Refused { disk, reason } => {
                error("disk-refused", format!("disk {disk} is not used")).by("disk").because(reason).sign_of(Code::DiskMissing, ObjectType::Disk, disk)
            }
            Self::Locked { disk, reason } => {
                warning("disk-locked", format!("disk {disk} waits for its key")).by("disk").because(reason).sign_of(Code::DiskLocked, ObjectType::Disk, disk)
            }
            Self::Skipped { disk, path } => {
                info("disk-skipped", format!("disk {disk} at {path} is not opened")).by("disk").because(
                    "it was removed from the cluster; `holdfast disk add PATH` tells what a device holds now, and how \
                     to reuse it",
                )
            }
            Self::Moved { disk, from, to } => {
                info("disk-moved", format!("disk {disk} is now {to}; it was {from}")).by("disk")
            }
            Self::Full { path } => error("disk-full", "full: it accepts no new data")
                .by(format!("disk {path}"))
                .because(Code::DiskFull.entry().advice),
            Self::NearlyFull { path, free } => {
                warning("disk-nearly-full", format!("nearly full: {free} left"))
                    .by(format!("disk {path}"))
                    .because("no new volumes are placed on it")
            }
            Self::SpaceRecovered { path, free } => {
                info("disk-space-recovered", format!("has free space again: {free}"))
                    .by(format!("disk {path}"))
            }
            Self::Responding { disk, report } => info("disk-responding", report).on_disk(disk),
            Self::Slow { disk, report } => warning("disk-slow", report).on_disk(disk).because(
                "the disk is worn out, failing or overloaded: compare it with the other disks, and check \
                 its SMART data",
            ),
            Self::SpeedRecovered { disk, report } => info("disk-speed-recovered", report).on_disk(disk),
            Self::BackingFull { disk, report } => {
                error("backing-full", report).sign_of(Code::DiskFull, ObjectType::Disk, disk).on_disk(disk).because("free some space there; no data is lost")
            }
            Self::BackingRecovered { disk, report } => info("backing-space-recovered", report).on_disk(disk),
            Self::JournalFull { disk, report } => error("journal-full", report)
                .sign_of(Code::JournalFull, ObjectType::Disk, disk)
                .on_disk(disk)
                .because(Code::JournalFull.entry().advice),
            Self::GrowthLimited { disk, report } => warning("disk-growth-limited", report)
                .on_disk(disk)
                .because("to use all of it, see \"Give a disk a larger journal\" in the manual"),
            Self::Damaged { disk, report } => error("store", report).sign_of(Code::DiskFailing, ObjectType::Disk, disk).on_disk(disk),
            Self::Failed { disk, report } => error("store", report).sign_of(Code::DiskFailed, ObjectType::Disk, disk).on_disk(disk),
            Self::Returned { disk } => warning("disk-returned", "has returned with its data after a failure")
                .on_disk(disk)
                .because("its copies serve again, and are being checked"),
            Self::Checked { disk, copies, bad_blocks } => {
                let text = format!("was checked after its return; copies: {copies}, bad blocks: {bad_blocks}");
                info("disk-checked", text).on_disk(disk)
            }
        }
    }
}

/// The reason why a copy is rebuilt on another disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RebuildCause {
    DiskFailed,
    DiskMissing,
    DiskSilent,
    DiskFull,
    HostAway,
    Evacuation,
    Rebalancing,
    Locality,
    Spreading,
}

/// A change to the copies of segments, or a check of them.
#[derive(Clone, Debug)]
pub enum CopyEvent {
    Replication {
        segment: SegmentId,
        level: EventLevel,
        report: String,
    },
    /// A copy on `disk` has a bad block.
    BadBlock {
        segment: SegmentId,
        disk: DiskId,
        report: String,
    },
    Rebuilding {
        segment: SegmentId,
        from: (HostId, DiskId),
        to: (HostId, DiskId),
        cause: RebuildCause,
    },
    Unplaceable {
        segments: Vec<SegmentId>,
        problems: Vec<Problem>,
    },
    ScrubBehind {
        seconds: u64,
    },
    /// The scrub has found bad blocks. `first` gives the place and the damage of the first one.
    ScrubErrors {
        volume: String,
        segment: u32,
        bad: u64,
        repaired: u64,
        first: String,
    },
}

impl CopyEvent {
    pub(crate) fn describe(self, hosts: &Hosts) -> Entry {
        match self {
            Self::Replication { segment, level, report } => {
                Entry::new(level, "replication", report).by(format!("segment {segment}"))
            }
            Self::BadBlock { segment, disk, report } => warning("replication", report)
                .by(format!("segment {segment}"))
                .sign_of(Code::DiskFailing, ObjectType::Disk, disk),
            Self::Rebuilding { segment, from, to, cause } => {
                let reason = match cause {
                    RebuildCause::DiskFailed => "its disk has failed",
                    RebuildCause::DiskMissing => "its disk is missing",
                    RebuildCause::DiskSilent => "its disk does not answer, or is locked",
                    RebuildCause::DiskFull => "its disk is full, and it was not in sync",
                    RebuildCause::HostAway => {
                        &format!("{} has been unavailable for too long", hosts.name(from.0))
                    }
                    RebuildCause::Evacuation => "its disk is being evacuated",
                    RebuildCause::Rebalancing => "rebalancing moves it to an emptier disk",
                    RebuildCause::Locality => "it moves to the host on which its VM runs",
                    RebuildCause::Spreading => {
                        "its failure domain holds too many copies of the segment, or its host has no domain"
                    }
                };

                let [from, to] = [from, to].map(|(host, disk)| format!("{}, disk {disk}", hosts.name(host)));
                let message = format!("segment {segment}: its copy on {from}, is being rebuilt on {to}");

                let is_planned = matches!(
                    cause,
                    RebuildCause::Evacuation
                        | RebuildCause::Rebalancing
                        | RebuildCause::Locality
                        | RebuildCause::Spreading
                );
                let level = if is_planned { EventLevel::Info } else { EventLevel::Warning };
                Entry::new(level, "copy-replaced", message).by("control").because(reason)
            }
            Self::Unplaceable { segments, problems } => {
                let message = match &segments[..] {
                    [] => "no lost copy is waiting for a disk any more".into(),
                    [one] => format!("no disk is available to rebuild a lost copy of segment {one}"),
                    many => format!("no disk is available to rebuild {} lost copies", many.len()),
                };
                let level = if segments.is_empty() { EventLevel::Info } else { EventLevel::Error };
                let reason = Vec::from_iter(problems.iter().map(Problem::to_string)).join("; ");
                Entry::new(level, "copies-unplaceable", message).by("control").because(reason)
            }
            Self::ScrubBehind { seconds } => warning(
                "scrub-behind",
                format!("the scrub is behind and skips {} hours of its schedule", seconds.div_ceil(3600)),
            )
            .by("scrub")
            .because("this host was down, or owns more data than it can read in one scrub period"),
            Self::ScrubErrors { volume, segment, bad, repaired, first } => {
                let many =
                    if bad == 1 { "1 bad block".into() } else { format!("{bad} bad blocks, the first") };
                let message =
                    format!("volume {volume}, segment {segment}: {many} at {first}; {repaired} repaired");
                let level = if repaired == bad { EventLevel::Warning } else { EventLevel::Error };
                Entry::new(level, "scrub-errors", message)
                    .by("scrub")
                    .because("found by the periodic scrub")
                    .about("volume", &volume)
                    .sign_of(Code::BlocksUnreadable, ObjectType::Volume, volume)
            }
        }
    }
}
