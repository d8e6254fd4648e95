//! An open disk: its copies, and the parts that own the rest of its state. Requests and completions enter here.
//!
//! A request that changes the log first waits for room in the journal. It then changes the in-memory log and queues
//! its journal entries, and completes when these are durable. Such requests for one segment take effect in
//! submission order.

use crate::api::{DiskActivity, StoreConfig, StoreEvent, StoreOutput, Usage};
use crate::closing::Closing;
use crate::device::{Device, Flow, Purpose};
use crate::hinted_map::HintedMap;
use crate::jobs::{JobKind, Jobs};
use crate::journal::Journal;
use crate::layout::Layout;
use crate::pages::PageCache;
use crate::segment::Segment;
use crate::snapshots::Upkeep;
use crate::space::Space;
use crate::writeback::Writeback;
use alloc::{collections::BTreeMap, vec::Vec};
use holdfast_checksum::block_checksum;
use holdfast_types::{
    BLOCK_BYTES, BlockIndex, DiskDone, DiskFault, ExtentIndex, ImageBlock, OrderSource, OrderToken,
    SegmentKey, StoreOrder, StoreOutcome, StoreRefusal, Time, earliest,
};

/// An open disk. The fields of each part are private to that part's folder.
#[derive(Debug)]
pub(crate) struct Disk {
    pub config: StoreConfig,
    pub layout: Layout,
    pub device: Device,
    pub journal: Journal,
    pub space: Space,
    pub cache: PageCache,
    pub jobs: Jobs,
    pub writeback: Writeback,
    pub upkeep: Upkeep,
    pub segments: HintedMap<SegmentKey, Segment>,
    pub next_life: u64,
    /// Bytes in memory that await writeback, in all overlays. See [`Segment::counting_dirty`].
    pub dirty_bytes: u64,
    /// Bytes of record data that the logs hold in memory.
    pub log_memory: u64,
    /// Copies that had an append refused since the last `Store::pump`, with the reason. Their further appends
    /// are refused too, until the next `pump`.
    pub refusing: BTreeMap<SegmentKey, StoreRefusal>,
    /// The progress of a clean stop, once it has begun.
    pub closing: Option<Closing>,
}

impl Disk {
    /// Returns the format nonce, which every batch and page of this disk carries.
    pub(crate) fn nonce(&self) -> u64 {
        self.journal.superblock().format_nonce
    }

    /// Returns the segment's copy if its life ID is `life`. Returns `None` if that copy was dropped, even if
    /// it has been created again.
    pub(crate) fn live_segment(&mut self, key: SegmentKey, life: u64) -> Option<&mut Segment> {
        self.segments.get_mut(&key).filter(|s| s.life == life)
    }

    /// Executes a request for a segment's copy.
    pub(crate) fn order(
        &mut self,
        now: Time,
        key: SegmentKey,
        token: OrderToken,
        order: StoreOrder,
        out: &mut Vec<StoreOutput>,
    ) {
        let refusal = if self.device.has_failed() {
            Some(StoreRefusal::Failed)
        } else if !self.segments.contains_key(&key) {
            Some(StoreRefusal::Unknown)
        } else {
            None
        };
        if let Some(refusal) = refusal {
            // A commit has no outcome, so it gets no refusal either.
            if !matches!(order, StoreOrder::Commit { .. }) {
                refuse(key, token, refusal, out);
            }
            return;
        }

        // Tell the device whether clients use it, so that they get their share.
        let is_client = match &order {
            StoreOrder::Append { records, .. } => records.iter().any(|record| record.is_client_io()),
            other => matches!(other, StoreOrder::Read { .. }),
        };
        self.device.set_time(now);
        if is_client || token.source == OrderSource::Reader {
            self.device.note_client(Flow::of_client(key, matches!(order, StoreOrder::Snapshot(_))));
        }

        match order {
            // An image needs the journal only if its copy has no state entry yet. This copy has one.
            StoreOrder::InstallImage { blocks } if self.segments[&key].account.state_batch.is_some() => {
                self.install(key, token, blocks, out);
            }
            StoreOrder::Seal { .. }
            | StoreOrder::Append { .. }
            | StoreOrder::Reset { .. }
            | StoreOrder::Complete { .. }
            | StoreOrder::InstallImage { .. } => self.submit_to_journal(key, token, order, out),
            StoreOrder::Commit { lsn } => self.commit(now, key, lsn),
            StoreOrder::Changed { since } => {
                out.push(StoreOutput::Done { segment: key, token, outcome: self.changed(key, since) });
            }
            StoreOrder::ReserveSpace { wanted, after } => {
                let outcome =
                    self.reserve_space(now, key, wanted, after).unwrap_or_else(StoreOutcome::Refused);
                out.push(StoreOutput::Done { segment: key, token, outcome });
            }
            StoreOrder::Snapshot(op) => self.start_snapshot_job(now, key, token, op, out),
            StoreOrder::Read { range } => self.start_job(key, token, JobKind::Read { range }, out),
            StoreOrder::Status { range } => self.start_job(key, token, JobKind::status(range), out),
            StoreOrder::ReadLog { after, max_bytes } => self.read_log(key, token, after, max_bytes, out),
            StoreOrder::ReadImage { extent, since } => {
                self.start_job(key, token, JobKind::Image { extent, since }, out);
            }
            StoreOrder::ListExtents => {
                self.scrub_journal(now, out);
                let outcome = StoreOutcome::Extents(self.extents_to_digest(key));
                out.push(StoreOutput::Done { segment: key, token, outcome });
            }
            StoreOrder::Digest { extent } => {
                // A check that does not ask for the list of extents begins with extent 0.
                if extent == ExtentIndex(0) {
                    self.scrub_journal(now, out);
                }
                self.start_job(key, token, JobKind::Digest { extent }, out);
            }
            StoreOrder::Heal { block } => {
                self.start_job(key, token, JobKind::Heal { block, placed: false }, out)
            }
        }
    }

    /// Handles the completion of a disk I/O request.
    ///
    /// The completion goes to the part of the store that made the request. A read is overtaken if a write has reused its
    /// place meanwhile. Jobs and the journal's scrub then discard its data. A failed read of metadata yields no bytes, and
    /// so counts as damage.
    pub(crate) fn disk_done(&mut self, now: Time, done: DiskDone, out: &mut Vec<StoreOutput>) {
        let (purpose, is_overtaken) = match self.device.complete(now, &done, out) {
            Ok(Some(completed)) => completed,
            Ok(None) => return,
            Err(fault) => return self.fail(DiskActivity::ReadBack, Some(fault), out),
        };

        match purpose {
            Purpose::Batch => match done.result {
                Ok(_) => self.batch_step(now, out),
                Err(fault) => self.fail(DiskActivity::Journal, Some(fault), out),
            },
            Purpose::Superblock { ordered } => match done.result {
                Ok(_) => {
                    self.device.note_write(now, now.since(ordered), out);
                    self.journal.superblock_written();
                    self.advance_round(out);
                }
                Err(fault) => self.fail(DiskActivity::Superblock, Some(fault), out),
            },
            Purpose::Scrub(read, offset) => {
                let data = if is_overtaken { None } else { Some(done.result.unwrap_or_default()) };
                self.scrub_read(now, (read, offset), data, out);
            }
            Purpose::Page(read) => self.page_read(read, &done.result.unwrap_or_default(), out),
            Purpose::Twin(read, page) => self.twin_read(read, page, &done.result.unwrap_or_default(), out),
            Purpose::Blocks { job, read } if is_overtaken => self.repeat_read(job, read, out),
            Purpose::Blocks { job, read } => self.blocks_read(job, read, done.result, out),
            Purpose::Round { order, cost } => self.round_io_done(order, cost, done.result, out),
        }
    }

    /// Marks the disk as failed and refuses all pending requests.
    pub(crate) fn fail(
        &mut self,
        activity: DiskActivity,
        fault: Option<DiskFault>,
        out: &mut Vec<StoreOutput>,
    ) {
        self.stop(StoreEvent::DiskFailed { activity, fault }, out);
    }

    fn stop(&mut self, cause: StoreEvent, out: &mut Vec<StoreOutput>) {
        if !self.device.fail() {
            return;
        }
        out.push(StoreOutput::Event(cause));
        for (key, token) in [self.journal.abandon(), self.jobs.abandon(), self.writeback.abandon()].concat() {
            refuse(key, token, StoreRefusal::Failed, out);
        }
    }

    /// Starts pending work, and stops the store if an invariant is broken.
    pub(crate) fn pump(&mut self, now: Time, out: &mut Vec<StoreOutput>) {
        if self.device.has_failed() {
            return;
        }
        if self.device.breach().is_none() {
            self.start_work(now, out);
            self.check_reserve();
        }
        if let Some(breach) = self.device.breach() {
            self.stop(StoreEvent::Breached(breach), out);
        }
    }

    /// Starts a journal batch, a superblock write and a writeback round, if they are due.
    fn start_work(&mut self, now: Time, out: &mut Vec<StoreOutput>) {
        self.device.set_time(now);
        self.expire_reservations(now);
        self.resume_round(now, out);
        self.unpin_retired_locations(out);
        self.queue_deferred_entries();
        self.admit_waiting(out);
        self.admit_in_turns(out);
        self.reclaim_journal(out);
        self.resume_settled_jobs(out);
        self.advance_closing(now);
        self.start_round(now, out);
        self.write_batch(now, out);
        self.journal.write_superblock(now, &mut self.device, out);
        self.device.burst_ended(now);
    }

    pub(crate) fn timer(&mut self, now: Time, out: &mut Vec<StoreOutput>) {
        self.device.timer(now, out);
        self.cache.shrink(now);
        let is_due = |at: Option<Time>| at.is_some_and(|at| at <= now);
        let goes_on = is_due(self.next_work());
        if is_due(self.idle_until()) {
            self.writeback.request_round();
        }
        if is_due(self.device.probe_at()) {
            self.journal.request_superblock();
        }
        if is_due(self.journal.renewal_at()) {
            self.journal.renew_superblocks();
        }
        if goes_on {
            self.pump(now, out);
        }
    }

    /// Returns the time at which background work is due.
    pub(crate) fn next_work(&self) -> Option<Time> {
        let times = [
            self.idle_until(),
            self.throttled_until(),
            self.upkeep_at(),
            self.echo_at(),
            self.freeze_at(),
            self.journal.renewal_at().filter(|_| !self.is_frozen()),
            self.device.probe_at(),
            self.space.next_expiry(),
        ];
        earliest(times).filter(|_| !self.device.has_failed())
    }

    pub(crate) fn usage(&self) -> Usage {
        let space = self.space.usage();
        let is_backing_full = self.device.is_backing_full();
        let (journal_bytes, journal_used, journal) = self.journal.usage();
        let (copies, journal_fill) = self.journal.fill();
        Usage {
            disk_bytes: self.layout.size,
            extents_for_new_data: if is_backing_full { 0 } else { space.extents_for_new_data },
            is_backing_full,
            journal_bytes,
            journal_used,
            copies,
            journal_fill,
            generation: self.journal.durable_generation(),
            dirty_bytes: self.dirty_bytes,
            cached_bytes: self.cache.bytes(),
            is_silent: self.device.is_silent(),
            is_slow: self.device.is_slow(),
            journal,
            ..space
        }
    }
}

/// Reports that a request is refused.
pub(crate) fn refuse(
    segment: SegmentKey,
    token: OrderToken,
    refusal: StoreRefusal,
    out: &mut Vec<StoreOutput>,
) {
    out.push(StoreOutput::Done { segment, token, outcome: StoreOutcome::Refused(refusal) });
}

/// Returns the image blocks whose data does not match their checksum.
pub(crate) fn bad_image_blocks<'a>(blocks: impl IntoIterator<Item = &'a ImageBlock>) -> Vec<BlockIndex> {
    let is_bad = |b: &&ImageBlock| {
        b.data.as_ref().is_some_and(|d| d.len() != BLOCK_BYTES || block_checksum(d) != b.checksum)
    };
    blocks.into_iter().filter(is_bad).map(|b| b.block).collect()
}
