//! The store's configuration, outputs and errors. This module contains no logic.

use crate::layout::FormatError;
use alloc::vec::Vec;
use core::{fmt, ops::Range};
use holdfast_types::{
    BlockIndex, ClusterId, DiskFault, DiskId, DiskIncarnation, DiskOrder, Duration, ExtentIndex, HostId,
    JournalFill, Lsn, OrderToken, SegmentKey, Size, StoreOutcome, Time,
};
use thiserror::Error;

/// The identity of a disk. An address or a path never identifies a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskIdentity {
    pub cluster: ClusterId,
    /// The host that formatted the disk.
    pub host: HostId,
    pub disk: DiskId,
    /// The generation of the disk's content.
    pub incarnation: DiskIncarnation,
    /// A random number chosen each time the disk is opened. An outdated nonce shows that the disk was rolled
    /// back to an earlier state.
    pub boot_nonce: u64,
}

/// Size limits and timeouts of a store. The defaults suit a disk of any size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreConfig {
    /// Size of the journal ring, used when formatting. `None` selects a sixteenth of the disk, within fixed
    /// bounds.
    pub journal_bytes: Option<u64>,
    /// Amount of dirty committed data above which writeback gets more of the disk's time. Writeback starts at
    /// half this amount.
    pub dirty_limit_bytes: usize,
    /// Memory for extent pages that are not being changed. An engine divides it among its disks.
    pub page_cache_bytes: usize,
    /// Memory for the data of records, committed or not, that have not been written back. Data beyond this limit is read
    /// from the journal when needed. Discards wait while dirty data exceeds this limit plus `dirty_limit_bytes`.
    pub log_memory_bytes: usize,
    /// Amount of journal to retain even after writeback, so that a briefly unreachable copy can catch up from
    /// the log.
    pub log_retain_bytes: u64,
    /// Minimum number of blocks for a direct write. Where possible, the data of such a write bypasses the
    /// journal and goes straight to a newly allocated disk extent (`shadow.rs`). So does a shorter write
    /// within a stream of such writes.
    pub direct_from_blocks: u32,
    /// Time without commits after which committed data is written back.
    pub idle_writeback: Duration,
    /// True for a hard disk, at which volumes take long turns. An engine sets it for each disk.
    pub is_rotational: bool,
}

/// Default memory limit for record data, per disk.
pub const LOG_MEMORY_BYTES: usize = 64 << 20;
/// Size of the extent page cache, unless the host's memory allows more.
pub const PAGE_CACHE_BYTES: usize = 16 << 20;

impl Default for StoreConfig {
    fn default() -> Self {
        Self {
            journal_bytes: None,
            dirty_limit_bytes: 32 << 20,
            page_cache_bytes: PAGE_CACHE_BYTES,
            log_memory_bytes: LOG_MEMORY_BYTES,
            log_retain_bytes: 64 << 20,
            direct_from_blocks: 16,
            idle_writeback: Duration::from_secs(1),
            is_rotational: false,
        }
    }
}

/// An output of the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreOutput {
    /// An I/O request for the disk.
    Disk(DiskOrder),
    /// The outcome of a store request.
    Done {
        segment: SegmentKey,
        /// The token of the request.
        token: OrderToken,
        outcome: StoreOutcome,
    },
    /// The disk can be used.
    Opened(OpenReport),
    /// The disk cannot be used.
    OpenFailed(OpenError),
    /// A copy has been dropped durably and cannot reappear after a crash.
    Dropped { segment: SegmentKey },
    /// An event to report to the operator.
    Event(StoreEvent),
}

/// The findings from opening a disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenReport {
    /// The disk's identity, with the new boot nonce.
    pub identity: DiskIdentity,
    /// The boot nonce from the previous time the disk was opened. Equals the current nonce for a newly
    /// formatted disk.
    pub previous_boot_nonce: u64,
    /// Number of records read back from the journal.
    pub records_replayed: u64,
    /// True if the last batch was torn by an interrupted write and has been discarded. Nothing in that batch
    /// was acknowledged.
    pub torn_tail_cut: bool,
    /// The segments that have a copy on this disk.
    pub segments: Vec<SegmentKey>,
    /// The previously used size in bytes, if the device has grown.
    pub grown_from: Option<u64>,
    /// Byte offsets of unreadable blocks in the superblocks, the journal or the pages. Any needed content is
    /// recovered from elsewhere or reported as ordinary damage.
    pub unreadable: Vec<u64>,
}

/// The identity that a disk must have in order to be opened, and what else is known about it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskExpected {
    pub cluster: ClusterId,
    pub host: HostId,
    pub disk: DiskId,
    /// True if the disk's last use ended with an error. Its last writes may then have left arbitrary content.
    pub has_failed: bool,
}

/// The reason why a disk cannot be used. Each message tells the operator what to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum OpenError {
    /// The disk has no valid Holdfast superblock.
    #[error("{}", if *.damaged {
        "both superblocks are damaged: replace the disk; to reuse it, run `holdfast disk lost ID`, then \
         `holdfast disk add PATH --wipe-disk`"
    } else {
        "the disk is blank: check that the path names the right device; if its data is gone, run \
         `holdfast disk lost ID`, then `holdfast disk add PATH`"
    })]
    NotHoldfast {
        /// True if the superblocks contain anything other than zeros.
        damaged: bool,
    },
    /// The disk belongs to another cluster.
    #[error(
        "the disk belongs to cluster {found}, not to {expected}: check the path, or return the disk to that \
         cluster"
    )]
    OtherCluster {
        expected: ClusterId,
        /// The cluster recorded on the disk.
        found: ClusterId,
    },
    /// The disk belongs to another host.
    #[error(
        "the disk belongs to host {found}, not to host {expected}: return it there; to erase and reuse it, \
         run `holdfast disk lost ID`, then `holdfast disk add PATH --wipe-disk`"
    )]
    OtherHost {
        expected: HostId,
        /// The host recorded on the disk.
        found: HostId,
    },
    /// The device holds a different disk of this host.
    #[error(
        "the device now holds disk {found}, not {expected}: name the right device with `holdfast disk add PATH`"
    )]
    OtherDisk { expected: DiskId, found: DiskId },
    /// The device has shrunk.
    #[error(
        "the device has {found} bytes, its superblock says {expected}: restore its size and restart the \
         daemon; to erase and reuse it, run \
         `holdfast disk lost ID`, then `holdfast disk add PATH --wipe-disk`"
    )]
    Truncated {
        /// The size recorded in the superblock, in bytes.
        expected: u64,
        /// The actual size of the device, in bytes.
        found: u64,
    },
    /// The disk was formatted by a build whose format is no longer read.
    #[error(
        "the disk has format version {found}, and this build reads only version {known}; nothing was changed: \
         copy its volumes out with the build that wrote it; to erase and reuse it, run `holdfast disk lost ID`, \
         then `holdfast disk add PATH --wipe-disk`"
    )]
    ObsoleteVersion { found: u16, known: u16 },
    /// The disk was formatted by a newer build.
    #[error("format version {found} is unknown to this version (it knows {known}): upgrade this host")]
    UnknownVersion {
        /// The format version on the disk.
        found: u16,
        /// The newest format version that this build supports.
        known: u16,
    },
    /// A durable journal batch is invalid, and so are all its echoes.
    #[error(
        "journal batch {sequence} at byte {offset} and its duplicates are damaged: replace the disk; to \
         reuse it, run `holdfast disk lost ID`, then `holdfast disk add PATH --wipe-disk`"
    )]
    JournalCorrupt {
        /// The sequence number of the damaged batch.
        sequence: u64,
        /// The expected byte offset of the batch on the disk.
        offset: u64,
    },
    /// An I/O request failed while opening the disk.
    #[error(
        "{0} while opening: check the cabling and the kernel log, then restart the host or replace the disk"
    )]
    Io(DiskFault),
    /// The disk cannot be formatted.
    #[error(transparent)]
    Format(FormatError),
}

/// The operation that the store was performing when the disk failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskActivity {
    /// Writing the journal.
    Journal,
    /// Writing a superblock.
    Superblock,
    /// Writing data in place.
    Data,
    /// Writing extent pages.
    Metadata,
    Flush,
    /// Reading essential metadata or journal data.
    ReadBack,
}

/// A broken invariant of the store. It shows a bug in Holdfast or bad memory, not a fault of the device.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum StoreBreach {
    #[error("the journal lacks its reserve")]
    Reserve,
    #[error("a committed record was to be truncated")]
    CutsCommitted,
    #[error("a record was to leave the journal before its writeback")]
    TrimsUnsettled,
}

/// An event to report to the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreEvent {
    /// The disk has outstanding requests and has completed none for [`crate::SILENT_AFTER`]. It may recover.
    DiskSilent {
        /// The time when the disk stopped responding.
        since: Time,
    },
    /// A silent disk is responding again.
    DiskAnswers {
        /// The duration of the silence.
        after: Duration,
    },
    /// The disk responds, but its mean latency reached [`crate::SLOW_FROM`] in half of the recent one-second
    /// periods.
    DiskSlow {
        /// Mean latency of a journal batch in the latest period.
        journal: Duration,
        /// Mean service time of a read in the latest period.
        reads: Duration,
    },
    /// A slow disk has had normal latency for long enough to count as healthy again.
    DiskKeepsUp {
        /// The time for which the disk was reported as slow.
        after: Duration,
    },
    /// The file system or thin pool under the disk is full. The store retries its writes and refuses new data.
    BackingFull,
    /// All writes that lacked space have succeeded.
    BackingSpaceAvailable,
    /// The copies and their snapshots take so much of the journal that the store has begun to refuse new copies.
    JournalFull,
    /// The device has grown, but the store uses only a part of it. Both sizes are in bytes.
    GrowthLimited { used: u64, device: u64 },
    /// The disk has failed permanently, for all its segments.
    DiskFailed {
        activity: DiskActivity,
        /// The device error. `None` means that the returned data failed its checksum.
        fault: Option<DiskFault>,
    },
    /// The store has stopped as if the disk had failed.
    Breached(StoreBreach),
    /// A record was refused because its data did not match its checksums.
    DamagedRecord { segment: SegmentKey, lsn: Lsn },
    /// A block in the journal failed its checksum during writeback. The block is written in place unchanged,
    /// so a later read detects the damage.
    DamagedContent { segment: SegmentKey, block: BlockIndex },
    /// An extent's page is damaged or unreadable, but the cache or its other slot has the content. The store
    /// rewrites the page, and the copy stays complete.
    PageRecovered { page: u32, segment: SegmentKey, extent: ExtentIndex },
    /// An extent's page is damaged, unreadable or outdated. The copy is incomplete until an owner on another host
    /// repairs it.
    PageDamaged {
        /// The page's number on the disk.
        page: u32,
        segment: SegmentKey,
        extent: ExtentIndex,
    },
    /// A superblock or the header of a journal batch is damaged at this byte offset. It has a duplicate, so nothing is
    /// lost, and the store replaces it.
    JournalRecovered { offset: u64 },
    /// When the disk was opened, a record that is not known to be committed had damaged data. The copy becomes incomplete,
    /// as with [`Self::PageDamaged`].
    RecordLost { segment: SegmentKey, lsn: Lsn },
    /// When the disk was opened, the pages of these extents were missing. The copy becomes incomplete, as with
    /// [`Self::PageDamaged`].
    PagesMissing { segment: SegmentKey, extents: Vec<Range<u32>> },
}

impl fmt::Display for DiskActivity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            DiskActivity::Journal => "writing the journal",
            DiskActivity::Superblock => "writing a superblock",
            DiskActivity::Data => "writing data in place",
            DiskActivity::Metadata => "writing metadata",
            DiskActivity::Flush => "flushing",
            DiskActivity::ReadBack => "reading back essential data",
        })
    }
}

impl fmt::Display for StoreEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StoreEvent::DiskSilent { .. } => f.write_str("does not answer: I/O uses the other copies"),
            StoreEvent::DiskAnswers { after } => {
                write!(f, "answers again, after {} ms", after.0 / 1_000_000)
            }
            StoreEvent::DiskSlow { journal, reads } => {
                let journal = journal.0 / 1_000_000;
                let reads = reads.0 / 1_000_000;
                write!(f, "is slow: a journal write takes {journal} ms, a read {reads} ms; ")?;
                f.write_str("its segments move to other owners")
            }
            StoreEvent::DiskKeepsUp { after } => {
                write!(f, "is no longer slow, after {} s", after.0 / 1_000_000_000)
            }
            StoreEvent::BackingFull => {
                f.write_str("cannot be written: the file system or thin pool under it is full")
            }
            StoreEvent::BackingSpaceAvailable => f.write_str("can be written again: there is space under it"),
            StoreEvent::JournalFull => {
                f.write_str("refuses new copies: the existing ones and their snapshots fill its journal")
            }
            StoreEvent::GrowthLimited { used, device } => {
                write!(f, "uses only {} of its device's {}: ", Size(*used), Size(*device))?;
                f.write_str("its journal is too small for more, or it has grown too often")
            }
            StoreEvent::DiskFailed { activity, fault } => {
                write!(f, "failed while {activity}: ")?;
                match fault {
                    Some(fault) => write!(f, "{fault}")?,
                    None => f.write_str("the data read has a wrong checksum")?,
                }
                f.write_str("; its copies are not used, and `holdfast status` names the next step")
            }
            StoreEvent::Breached(breach) => {
                write!(
                    f,
                    "was stopped by an internal check: {breach}; the device is not at fault and keeps its data; "
                )?;
                f.write_str("report this as a bug, and restart this host's daemon")
            }
            StoreEvent::DamagedRecord { segment, lsn } => {
                write!(
                    f,
                    "record {lsn} of segment {} came with a wrong checksum and was refused",
                    segment.segment
                )
            }
            StoreEvent::DamagedContent { segment, block } => {
                write!(f, "block {} of segment {} is damaged in the journal; ", block.0, segment.segment)?;
                f.write_str("reading it, or `holdfast volume check`, repairs it from another copy")
            }
            StoreEvent::PageRecovered { page, segment, extent } => {
                write!(
                    f,
                    "page {page} of the metadata is damaged (extent {} of segment {}); ",
                    extent.0, segment.segment
                )?;
                f.write_str("this host has an intact duplicate and rewrites the page, so nothing is lost")
            }
            StoreEvent::JournalRecovered { offset } => {
                write!(f, "the journal's metadata at byte {offset} is damaged; ")?;
                f.write_str("this disk has an intact duplicate and replaces it, so nothing is lost")
            }
            StoreEvent::RecordLost { segment, lsn } => {
                write!(f, "record {lsn} of segment {} is damaged in the journal; ", segment.segment)?;
                f.write_str("the copy is incomplete until it is repaired from another copy")
            }
            StoreEvent::PagesMissing { segment, extents } => {
                write!(f, "metadata pages are missing (segment {}", segment.segment)?;
                extents.iter().try_for_each(|run| match run.len() {
                    0 | 1 => write!(f, ", extent {}", run.start),
                    _ => write!(f, ", extents {} to {}", run.start, run.end - 1),
                })?;
                f.write_str("); the copy is incomplete until it is repaired from another copy")
            }
            StoreEvent::PageDamaged { page, segment, extent } => {
                write!(
                    f,
                    "metadata page {page} is damaged or outdated (extent {} of segment {}); ",
                    extent.0, segment.segment
                )?;
                f.write_str("the copy is incomplete until it is repaired from another copy")
            }
        }
    }
}

/// Space usage, health and journal statistics of a store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// The size to which the store has grown. Zero until it is open.
    pub disk_bytes: u64,
    /// Extents on the disk.
    pub extents_total: u64,
    /// Extents that no segment holds.
    pub extents_free: u64,
    /// Extents available for new data. Zero means that the disk is full and only existing data can be
    /// changed.
    pub extents_for_new_data: u64,
    /// True while the file system or thin pool below the disk is full. No extent is then available for new data.
    pub is_backing_full: bool,
    pub pages_used: u64,
    /// The journal ring's size in bytes.
    pub journal_bytes: u64,
    /// Bytes in use in the journal ring.
    pub journal_used: u64,
    /// The number of copies that have a state entry in the journal.
    pub copies: u64,
    /// The figures for the room that these copies take in the journal.
    pub journal_fill: JournalFill,
    /// The generation that both superblocks have reached. Only an older image of the disk can show a lower one.
    pub generation: u64,
    /// Memory of committed data and discards that have not been written back.
    pub dirty_bytes: u64,
    /// Memory of cached pages.
    pub cached_bytes: u64,
    /// True if the disk has stopped completing its outstanding requests.
    pub is_silent: bool,
    /// True if the disk responds, but with excessive latency.
    pub is_slow: bool,
    /// Journal statistics since the disk was opened.
    pub journal: JournalTimes,
}

/// Write counts and latency of a journal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct JournalTimes {
    /// Number of batches written. Each batch is one durable write.
    pub batches: u64,
    /// Number of records in all batches.
    pub records: u64,
    /// Time from submitting a batch until it was durable, summed over all batches.
    pub flush: Duration,
}
