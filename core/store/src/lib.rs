//! The store of one disk, as a state machine that emits block I/O requests. It holds the copies of all
//! segments that are placed on the disk. Their logs share a journal ring, and their applied content is stored
//! in extents. Extent pages hold a checksum and an LSN for each block.
//!
//! Guarantees:
//! - A request that completed with `Appended`, `Sealed`, `Installed`, `Reset` or `Completed` survives a power
//!   cut.
//! - Only committed records are written in place.
//! - A record that was appended can be written back, also after a restart (`space/mod.rs`).
//! - The journal always has room to move its tail, so no request waits for ever (`journal/ledger.rs`).
//! - Damage to four adjacent blocks costs at most the copies whose data they held (`recovery/mod.rs`).
//! - Every block that the store returns has passed its checksum.
//! - A failed write or flush fails the disk permanently, unless the write only lacked space (`no_space.rs`).
//! - A [`StoreBreach`] fails the disk too, and nothing is written after it (docs/design/copies.md#broken-invariants).
//!
//! The store does not decide what to replicate or repair.
//!
//! An isolated 4 KiB write costs one durable journal write of 8 KiB (a header block and the data). Writeback
//! later writes 4 KiB in place. Writeback also costs one 4 KiB page, two flushes and one 4 KiB journal batch
//! with the commit position. Writes in the same writeback round share these costs. Bulk data is written only
//! once (`shadow.rs`).
#![no_std]
#![forbid(unsafe_code)]
extern crate alloc;
#[cfg(any(test, feature = "testing"))]
extern crate std;

pub mod api;
mod closing;
mod device;
mod disk;
mod extents;
mod fair_queue;
pub mod format;
mod hinted_map;
mod jobs;
mod journal;
pub mod layout;
mod log;
mod overlay;
mod pages;
mod recovery;
mod segment;
mod snapshots;
mod space;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod writeback;

pub use api::*;
pub use device::{CLEAN_PERIODS, SILENT_AFTER, SLOW_FROM};
pub use hinted_map::HintedMap;
pub use journal::BatchPosition;
pub use layout::{FormatError, Layout, layout};
#[cfg(any(test, feature = "testing"))]
pub use space::SpaceError;

use alloc::{boxed::Box, vec::Vec};
use disk::{Disk, refuse};
use holdfast_types::{
    DiskDone, Duration, KeptSnapshots, OrderToken, ReplicaState, SegmentKey, StoreOrder, StoreRefusal, Time,
    earliest,
};
use recovery::{Progress, Recovery};

/// The store of one disk.
#[derive(Debug)]
pub struct Store {
    phase: Phase,
}

#[derive(Debug)]
enum Phase {
    Opening(Box<Recovery>),
    Open(Box<Disk>),
    Refused(OpenError),
}

impl Store {
    /// Formats a device of `size` bytes and opens it. The boot nonce in `identity` must be random, because it
    /// also serves as the format nonce.
    pub fn format(
        _now: Time,
        size: u64,
        identity: DiskIdentity,
        config: StoreConfig,
        out: &mut Vec<StoreOutput>,
    ) -> Store {
        let phase = match Recovery::format(size, identity, config, out) {
            Ok(recovery) => Phase::Opening(Box::new(recovery)),
            Err(error) => {
                out.push(StoreOutput::OpenFailed(error));
                Phase::Refused(error)
            }
        };
        Store { phase }
    }

    /// Opens a device of `size` bytes.
    pub fn open(
        _now: Time,
        size: u64,
        expect: DiskExpected,
        new_boot_nonce: u64,
        config: StoreConfig,
        out: &mut Vec<StoreOutput>,
    ) -> Store {
        let recovery = Recovery::open(size, expect, new_boot_nonce, config, out);
        Store { phase: Phase::Opening(Box::new(recovery)) }
    }

    fn disk(&self) -> Option<&Disk> {
        match &self.phase {
            Phase::Open(disk) => Some(disk),
            Phase::Opening(_) | Phase::Refused(_) => None,
        }
    }
    fn disk_mut(&mut self) -> Option<&mut Disk> {
        match &mut self.phase {
            Phase::Open(disk) => Some(disk),
            Phase::Opening(_) | Phase::Refused(_) => None,
        }
    }

    /// Executes a request for a segment's copy. If the disk is not open, the request is refused with
    /// `Failed`.
    pub fn order(
        &mut self,
        now: Time,
        segment: SegmentKey,
        token: OrderToken,
        order: StoreOrder,
        out: &mut Vec<StoreOutput>,
    ) {
        match self.disk_mut() {
            Some(disk) => disk.order(now, segment, token, order, out),
            None if matches!(order, StoreOrder::Commit { .. }) => {}
            None => refuse(segment, token, StoreRefusal::Failed, out),
        }
    }

    /// Handles the completion of a disk I/O request.
    pub fn disk_done(&mut self, now: Time, done: DiskDone, out: &mut Vec<StoreOutput>) {
        let progress = match &mut self.phase {
            Phase::Open(disk) => return disk.disk_done(now, done, out),
            Phase::Opening(recovery) => recovery.disk_done(now, done, out),
            Phase::Refused(_) => return,
        };
        match progress {
            Progress::Pending => {}
            Progress::Failed(error) => {
                self.phase = Phase::Refused(error);
                out.push(StoreOutput::OpenFailed(error));
            }
            Progress::Open(disk, report) => {
                self.phase = Phase::Open(disk);
                out.push(StoreOutput::Opened(report));
            }
        }
    }

    /// Starts the next journal batch from the queued entries. Call this once after each burst of inputs, when
    /// every outcome has been delivered to its requester.
    pub fn pump(&mut self, now: Time, out: &mut Vec<StoreOutput>) {
        match &mut self.phase {
            Phase::Open(disk) => {
                if !disk.refusing.is_empty() {
                    disk.refusing.clear();
                }
                disk.pump(now, out);
            }
            Phase::Opening(recovery) => recovery.silence.burst_ended(now),
            Phase::Refused(_) => {}
        }
    }

    /// Handles the expiry of the deadline returned by [`Store::next_timer`].
    pub fn timer(&mut self, now: Time, out: &mut Vec<StoreOutput>) {
        match &mut self.phase {
            Phase::Open(disk) => disk.timer(now, out),
            Phase::Opening(recovery) => {
                recovery.retries.timer(now, out);
                recovery.silence.timer(now, out);
            }
            Phase::Refused(_) => {}
        }
    }

    /// Returns the time at which to call [`Store::timer`], or `None` if no timer is needed.
    pub fn next_timer(&self) -> Option<Time> {
        let times = match &self.phase {
            Phase::Open(disk) => [disk.next_work(), disk.device.next_timer(), disk.cache.shrink_at()],
            Phase::Opening(recovery) => [recovery.silence.next_timer(), recovery.retries.next_timer(), None],
            Phase::Refused(_) => return None,
        };
        earliest(times)
    }

    /// Changes [`StoreConfig::page_cache_bytes`].
    pub fn resize_cache(&mut self, now: Time, bytes: usize) {
        match &mut self.phase {
            Phase::Open(disk) => disk.cache.resize(now, bytes),
            Phase::Opening(recovery) => recovery.resize_cache(bytes),
            Phase::Refused(_) => {}
        }
    }

    /// Returns the format version that both superblocks of the open disk have reached. No structure of a later version may
    /// be written. If only one superblock named the later version and were lost, an earlier build would open the disk.
    pub fn version(&self) -> Option<u16> {
        self.disk().map(|disk| disk.journal.version())
    }

    /// Begins to record a later version in both superblocks, which locks out the builds that lack it.
    pub fn raise_version(&mut self, version: u16) {
        assert!(version <= format::VERSION, "this build could not open the disk again");
        if let Some(disk) = self.disk_mut().filter(|disk| disk.closing.is_none()) {
            disk.journal.raise_version(version);
        }
    }

    /// Creates an empty copy of a segment unless one exists. The copy becomes durable together with its first
    /// durable request. Requests for an existing copy that still wait for the journal are refused.
    pub fn create_replica(&mut self, key: SegmentKey, out: &mut Vec<StoreOutput>) {
        if let Some(disk) = self.disk_mut() {
            disk.create(key, out);
        }
    }

    /// Drops a copy. [`StoreOutput::Dropped`] follows once the drop is durable and the space is free.
    /// In-flight requests for the copy may be refused. The call is idempotent.
    pub fn drop_replica(&mut self, now: Time, key: SegmentKey, out: &mut Vec<StoreOutput>) {
        if let Some(disk) = self.disk_mut() {
            disk.drop_segment(key, out);
            disk.pump(now, out);
        }
    }

    /// Sets the snapshots that a copy must keep. The blocks of all others are freed in the background.
    pub fn keep_snapshots(&mut self, key: SegmentKey, kept: &KeptSnapshots) {
        if let Some(disk) = self.disk_mut() {
            disk.keep_snapshots(key, kept);
        }
    }

    /// Lets an incomplete copy become complete although it may lack versions. Only a salvage does this.
    pub fn accept_missing_versions(&mut self, key: SegmentKey) {
        if let Some(segment) = self.disk_mut().and_then(|disk| disk.segments.get_mut(&key)) {
            segment.versions.accept_gap(segment.incomplete_since.is_some());
        }
    }

    /// Returns the current state of a copy.
    pub fn replica_state(&self, key: SegmentKey) -> Option<ReplicaState> {
        Some(self.disk()?.segments.get(&key)?.replica_state())
    }

    /// Returns an upper bound of the LSNs of a copy's writes and discards. This walks all its extents.
    pub fn last_write(&self, key: SegmentKey) -> Option<holdfast_types::Lsn> {
        Some(self.disk()?.segments.get(&key)?.last_write())
    }

    /// Returns the segments that have a copy on this disk.
    pub fn segments(&self) -> Vec<SegmentKey> {
        self.disk().map(|d| d.segments.keys().copied().collect()).unwrap_or_default()
    }

    /// Returns true if the disk is open and has not failed.
    pub fn is_open(&self) -> bool {
        self.disk().is_some_and(|d| !d.device.has_failed())
    }

    /// Returns true if an I/O error or a breach has ended the use of the disk, or its opening.
    pub fn has_failed(&self) -> bool {
        match &self.phase {
            Phase::Open(disk) => disk.device.has_failed(),
            Phase::Opening(_) => false,
            Phase::Refused(error) => matches!(error, OpenError::Io(_)),
        }
    }

    /// Returns true if the store has found one of its invariants broken.
    pub fn is_breached(&self) -> bool {
        self.disk().is_some_and(|disk| disk.device.breach().is_some())
    }

    /// Notes that the caller did not look for completions for this long. The disk does not count as slow for that time.
    pub fn note_busy(&mut self, busy: Duration) {
        if let Some(disk) = self.disk_mut() {
            disk.device.note_busy(busy);
        }
    }

    /// Returns true if the open disk has stopped completing its outstanding requests.
    pub fn is_silent(&self) -> bool {
        self.disk().is_some_and(|d| d.device.is_silent())
    }

    /// Returns the disk's identity, or `None` if it is not known.
    pub fn identity(&self) -> Option<DiskIdentity> {
        match &self.phase {
            Phase::Open(disk) => Some(disk.journal.superblock().identity),
            Phase::Opening(recovery) => recovery.identity,
            Phase::Refused(_) => None,
        }
    }

    /// Returns the disk's space usage, health and journal statistics.
    pub fn usage(&self) -> Usage {
        match &self.phase {
            Phase::Open(disk) => disk.usage(),
            Phase::Opening(recovery) => Usage { is_silent: recovery.silence.is_silent(), ..Usage::default() },
            Phase::Refused(_) => Usage::default(),
        }
    }

    /// Returns the number of disk extents allocated to the segment's copy.
    pub fn extents_of(&self, segment: SegmentKey) -> u64 {
        let copy = self.disk().and_then(|d| d.segments.get(&segment));
        copy.map_or(0, segment::Segment::located_extents)
    }

    /// Begins a clean stop: writes back the committed data, and saves the extent table for a fast start.
    /// [`Store::is_closed`] reports completion. Nothing is written back afterwards, so the process must end soon.
    pub fn close(&mut self, now: Time, out: &mut Vec<StoreOutput>) {
        if let Some(disk) = self.disk_mut() {
            disk.begin_closing(now);
            disk.pump(now, out);
        }
    }

    /// Returns true if [`Store::close`] has finished or can never finish. The journal holds the data in either case.
    pub fn is_closed(&self) -> bool {
        self.disk().is_none_or(|d| d.device.has_failed() || d.device.is_backing_full() || d.is_closed())
    }
}

#[cfg(any(test, feature = "testing"))]
impl Store {
    /// Checks from scratch that the free space covers the worst-case need of all unapplied records, and that the
    /// journal has room for its queue and its reserve. A shortage of space is reported last, so that a caller who
    /// tolerates it misses no other error.
    pub fn check_space(&self) -> Result<(), SpaceError> {
        self.disk()
            .filter(|d| !d.device.has_failed())
            .map_or(Ok(()), |d| d.check_journal().and_then(|()| d.check_space()))
    }

    /// Charges more to the journal's reserve than the ring holds, as a bug might.
    pub fn overdraw_journal(&mut self) {
        if let Some(disk) = self.disk_mut() {
            disk.overdraw_journal();
        }
    }

    /// Starts writing back all currently committed data.
    pub fn checkpoint(&mut self, now: Time, out: &mut Vec<StoreOutput>) {
        if let Some(disk) = self.disk_mut() {
            disk.begin_checkpoint();
            disk.pump(now, out);
        }
    }

    /// Returns true if no committed record waits for writeback.
    pub fn is_settled(&self) -> bool {
        let disk = self.disk().filter(|d| !d.device.has_failed());
        disk.is_none_or(|d| d.segments.values().all(|s| s.overlay.is_empty()))
    }
}
