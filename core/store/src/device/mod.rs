//! The requests in flight on a disk, and what their completions show about the device's health.

mod failed_reads;
mod no_space;
mod overtaken;
mod pace;
mod sharing;
mod silence;
mod unreadable;

pub(crate) use failed_reads::FailedReads;
pub(crate) use no_space::WriteRetries;
pub use pace::{CLEAN_PERIODS, SLOW_FROM};
pub(crate) use sharing::Flow;
pub use silence::SILENT_AFTER;
pub(crate) use silence::SilenceDetector;
pub(crate) use unreadable::{UNREADABLE, is_medium_error};

use crate::api::{StoreBreach, StoreOutput};
use crate::format::page::Page;
use crate::journal::ScrubRead;
use crate::writeback::{PageRead, RoundOrder};
use alloc::boxed::Box;
use alloc::vec::Vec;
use bytes::Bytes;
use holdfast_types::{
    DequeMap, DiskDone, DiskFault, DiskOrder, DiskOrderKind, DiskToken, Duration, Time, earliest,
};
use overtaken::Reads;
use pace::LatencyMonitor;
use sharing::Sharing;

/// The purpose of a disk I/O request.
#[derive(Debug)]
pub(crate) enum Purpose {
    /// The journal batch in flight.
    Batch,
    Superblock {
        ordered: Time,
    },
    /// A scrub's read of the journal, at this disk offset.
    Scrub(ScrubRead, u64),
    /// A read of an extent page that jobs wait for.
    Page(PageRead),
    /// A scrub's read of the other slot of this valid page.
    Twin(PageRead, Box<Page>),
    /// A read of data blocks for a job.
    Blocks {
        job: u64,
        read: u64,
    },
    /// A request of the current writeback round. `cost` counts against the round's in-flight limit.
    Round {
        order: RoundOrder,
        cost: usize,
    },
}

/// The block device of an open disk.
#[derive(Debug)]
pub(crate) struct Device {
    last_token: u64,
    /// The requests in flight. A read also has its disk offset and its length.
    in_flight: DequeMap<DiskToken, (Purpose, Option<(u64, usize)>)>,
    sharing: Sharing,
    reads: Reads,
    failed_reads: FailedReads,
    silence: SilenceDetector,
    retries: WriteRetries,
    pace: LatencyMonitor,
    /// Number of journal blocks that writeback could not read.
    unreadable_blocks: u32,
    has_failed: bool,
    breach: Option<StoreBreach>,
}

impl Device {
    pub(crate) fn new(now: Time, last_token: u64, is_rotational: bool) -> Self {
        Self {
            last_token,
            in_flight: DequeMap::default(),
            sharing: Sharing::new(is_rotational),
            reads: Reads::default(),
            failed_reads: FailedReads::default(),
            silence: SilenceDetector::default(),
            retries: WriteRetries::default(),
            pace: LatencyMonitor::new(now),
            unreadable_blocks: 0,
            has_failed: false,
            breach: None,
        }
    }

    /// Submits a request and remembers `purpose` for its completion.
    pub(crate) fn submit(&mut self, kind: DiskOrderKind, purpose: Purpose, out: &mut Vec<StoreOutput>) {
        let order = self.register(kind, purpose);
        self.issue(order, out);
    }

    /// Submits a piece of a flow's I/O when its turn comes (`sharing.rs`).
    pub(crate) fn submit_piece(
        &mut self,
        flow: Flow,
        kind: DiskOrderKind,
        purpose: Purpose,
        out: &mut Vec<StoreOutput>,
    ) {
        let piece = self.register(kind, purpose);
        match self.sharing.submit(flow, piece) {
            Some(piece) => self.issue(piece, out),
            None => self.release_pieces(out),
        }
    }

    /// Sets the time at which the following requests are submitted.
    pub(crate) fn set_time(&mut self, now: Time) {
        self.sharing.set_time(now);
    }

    pub(crate) fn note_client(&mut self, flow: Flow) {
        self.sharing.note_client(flow);
    }

    /// Returns the maximum number of blocks in a request of `flow`.
    pub(crate) fn piece_blocks(&self, flow: Flow) -> usize {
        self.sharing.piece_blocks(flow)
    }

    /// Returns the bytes of appends that the next journal batch should take, or `None` if the disk is not shared.
    pub(crate) fn batch_limit(&self) -> Option<u64> {
        self.sharing.is_shared().then(|| self.sharing.batch_bytes())
    }

    /// Notes that the journal submits a batch. `bytes` includes the data that bypasses the ring.
    pub(crate) fn batch_began(&mut self, bytes: u64) {
        self.sharing.batch_began(bytes);
    }

    /// Notes that the journal's batch has become durable after the time `took`.
    pub(crate) fn batch_ended(&mut self, now: Time, took: Duration, out: &mut Vec<StoreOutput>) {
        self.sharing.batch_ended();
        self.note_write(now, took, out);
    }

    fn release_pieces(&mut self, out: &mut Vec<StoreOutput>) {
        while let Some(piece) = self.sharing.release() {
            self.issue(piece, out);
        }
    }

    fn issue(&mut self, order: DiskOrder, out: &mut Vec<StoreOutput>) {
        if self.breach.is_some() {
            return;
        }
        self.silence.submitted(matches!(order.kind, DiskOrderKind::Read { .. }));
        self.retries.submitted(order.token, &order.kind);
        out.push(StoreOutput::Disk(order));
    }

    fn register(&mut self, kind: DiskOrderKind, purpose: Purpose) -> DiskOrder {
        self.last_token += 1;
        let token = DiskToken(self.last_token);
        let read_at = match kind {
            DiskOrderKind::Read { offset, len } => {
                self.reads.read_submitted(token, offset, len as u64);
                Some((offset, len))
            }
            DiskOrderKind::Write { offset, .. } => {
                self.reads.write_submitted(offset, bytes_of(&kind) as u64);
                None
            }
            DiskOrderKind::Flush => None,
        };
        self.in_flight.insert(token, (purpose, read_at));
        DiskOrder { token, kind }
    }

    /// Handles a completion. Returns the request's purpose, and true if it is a read that a write has overtaken.
    /// Returns `None` if the request will be retried or the disk has failed. Fails if the whole disk is unreadable.
    pub(crate) fn complete(
        &mut self,
        now: Time,
        done: &DiskDone,
        out: &mut Vec<StoreOutput>,
    ) -> Result<Option<(Purpose, bool)>, DiskFault> {
        self.sharing.set_time(now);
        self.sharing.completed(done.token);
        self.release_pieces(out);
        if self.retries.will_retry(now, done, out) {
            self.silence.completed(now, false, out);
            return Ok(None);
        }

        let Some((purpose, read_at)) = self.in_flight.remove(&done.token).filter(|_| !self.has_failed) else {
            return Ok(None);
        };
        let waited = self.silence.completed(now, read_at.is_some(), out);
        let Some((offset, len)) = read_at else { return Ok(Some((purpose, false))) };
        self.pace.read(now, waited, out);

        if let Some(kind) = self.failed_reads.follow_up(done, offset, len)? {
            self.in_flight.insert(done.token, (purpose, read_at));
            self.issue(DiskOrder { token: done.token, kind }, out);
            return Ok(None);
        }
        Ok(Some((purpose, self.reads.finish(done.token, offset))))
    }

    /// Records how long a durable write took.
    pub(crate) fn note_write(&mut self, now: Time, took: Duration, out: &mut Vec<StoreOutput>) {
        self.pace.wrote(now, took, out);
    }

    pub(crate) fn note_busy(&mut self, busy: Duration) {
        self.pace.note_busy(busy);
    }

    /// Returns true if a failed read of `blocks` blocks counts as damage to blocks, not as a failure of the disk.
    pub(crate) fn tolerates(&mut self, fault: DiskFault, blocks: usize) -> bool {
        self.unreadable_blocks += u32::from(blocks == 1);
        is_medium_error(fault) && self.unreadable_blocks <= unreadable::MAX_UNREADABLE_BLOCKS
    }

    /// Marks the device as failed until it is opened again. Returns false if it had failed before.
    pub(crate) fn fail(&mut self) -> bool {
        (self.silence, self.retries, self.sharing) = Default::default();
        !core::mem::replace(&mut self.has_failed, true)
    }

    /// Withholds all further requests, so that the disk stays as after a power cut. The next pump stops the store.
    pub(crate) fn note_breach(&mut self, breach: StoreBreach) {
        self.breach.get_or_insert(breach);
    }

    pub(crate) fn breach(&self) -> Option<StoreBreach> {
        self.breach
    }

    pub(crate) fn burst_ended(&mut self, now: Time) {
        self.silence.burst_ended(now);
    }

    pub(crate) fn timer(&mut self, now: Time, out: &mut Vec<StoreOutput>) {
        self.silence.timer(now, out);
        (0..self.retries.timer(now, out)).for_each(|_| self.silence.submitted(false));
    }

    pub(crate) fn next_timer(&self) -> Option<Time> {
        earliest([self.silence.next_timer(), self.retries.next_timer()])
    }

    /// Returns the time of the next probe write. Probes detect that a slow device has recovered, even while
    /// it is idle.
    pub(crate) fn probe_at(&self) -> Option<Time> {
        self.pace.probe_at().filter(|_| self.in_flight.is_empty())
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.has_failed
    }
    pub(crate) fn is_silent(&self) -> bool {
        self.silence.is_silent()
    }
    pub(crate) fn is_slow(&self) -> bool {
        self.pace.is_slow()
    }
    pub(crate) fn is_backing_full(&self) -> bool {
        self.retries.is_backing_full()
    }
    /// Returns true if the journal batch in flight lacks space in the file system or thin pool.
    pub(crate) fn retries_batch(&self) -> bool {
        self.retries.refused().any(|token| matches!(self.in_flight.get(token), Some((Purpose::Batch, _))))
    }
}

pub(crate) fn bytes_of(kind: &DiskOrderKind) -> usize {
    match kind {
        DiskOrderKind::Read { len, .. } => *len,
        DiskOrderKind::Write { data, .. } => data.iter().map(Bytes::len).sum(),
        DiskOrderKind::Flush => 0,
    }
}
