//! An open disk with its segments and its in-flight operations. Requests enter here. Other modules implement
//! the journal ([`crate::batch`]), reads ([`crate::read`]) and writeback ([`crate::writeback`]).
//!
//! A request changes the in-memory log immediately and queues its journal entries. The request completes when
//! these entries are durable. Requests for one segment therefore take effect in submission order.

use crate::api::{DiskActivity, StoreConfig, StoreEvent, StoreOutput, Usage};
use crate::batch::{Completion, Journal, Queued, QueuedEntry};
use crate::format::superblock::Superblock;
use crate::no_space::WriteRetries;
use crate::overtaken::Reads;
use crate::pace::LatencyMonitor;
use crate::pages::PageCache;
use crate::read::{Job, JobKind};
use crate::ring::{BatchPosition, Ring};
use crate::segment::Segment;
use crate::silence::SilenceDetector;
use crate::snapshots::Upkeep;
use crate::space::Slots;
use crate::throttle::Throttle;
use crate::writeback::{Round, bytes_of};
use alloc::{collections::BTreeMap, collections::BTreeSet, vec::Vec};
use bytes::Bytes;
use holdfast_checksum::block_checksum;
use holdfast_types::{
    BLOCK_BYTES, BlockIndex, DiskDone, DiskFault, DiskOrder, DiskOrderKind, DiskToken, ImageBlock, Lsn,
    OrderToken, SegmentKey, StoreOrder, StoreOutcome, StoreRefusal, Time,
};

/// The purpose of a disk I/O request.
#[derive(Debug)]
pub(crate) enum Purpose {
    /// The journal batch in flight.
    Batch,
    Superblock {
        allows: WriteLimits,
        ordered: Time,
    },
    /// A read of an extent page that jobs wait for.
    Page {
        key: SegmentKey,
        life: u64,
        extent: u32,
        sequence: u64,
    },
    /// A read of data blocks for a job.
    Blocks {
        job: u64,
        read: u64,
    },
    /// A request of the current writeback round. `cost` counts against the round's in-flight limit.
    Round {
        order: crate::writeback::RoundOrder,
        cost: usize,
    },
}

/// The parts of the journal and of the pages that a superblock allows to be written. The store obeys the older
/// of the two superblocks, because recovery relies on that one if the newer one is damaged.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WriteLimits {
    /// Batches before this one may be overwritten.
    hint: BatchPosition,
    /// Pages below this number may be written.
    page_limit: u32,
}

impl WriteLimits {
    pub(crate) fn from_superblock(superblock: &Superblock) -> Self {
        Self { hint: superblock.tail, page_limit: superblock.page_limit }
    }
}

/// An open disk.
#[derive(Debug)]
pub(crate) struct Disk {
    pub config: StoreConfig,
    /// The superblock that was written last or is being written.
    pub superblock: Superblock,
    /// The limits in the newer durable superblock. The older superblock may still be stricter.
    pub newer_limits: WriteLimits,
    /// Pages below this number may be written according to both durable superblocks.
    pub page_limit: u32,
    pub superblock_in_flight: bool,
    pub superblock_wanted: bool,
    pub ring: Ring,
    pub journal: Journal,
    pub segments: BTreeMap<SegmentKey, Segment>,
    pub next_life: u64,
    pub extents: Slots,
    pub pages: Slots,
    /// Number of free extents set aside for writes in the log and for future writes.
    pub promised: u64,
    /// The reservations of all segments in the order in which they expire, as (time, segment, extent).
    pub reservation_expiries: BTreeSet<(Time, SegmentKey, u32)>,
    pub page_sequence: u64,
    /// Pages with a sequence up to this one are durable.
    pub pages_durable: u64,
    /// Copies that became incomplete by losing an extent page, until the journal records this durably. Each
    /// item is (segment, life ID, first batch that can record it). No writeback round starts until this list
    /// is empty, because a round could overwrite the damaged page, which is the only evidence of the loss.
    pub unrecorded_losses: Vec<(SegmentKey, u64, u64)>,
    /// Extent pages that were found damaged when the disk was opened. They are unused, and the next writeback
    /// round erases them.
    pub lost_pages: Vec<u32>,
    pub cache: PageCache,
    /// In-flight disk requests. A read also has its disk offset.
    pub purposes: BTreeMap<DiskToken, (Purpose, Option<u64>)>,
    pub reads: Reads,
    pub silence: SilenceDetector,
    pub retries: WriteRetries,
    pub pace: LatencyMonitor,
    pub next_token: u64,
    pub jobs: BTreeMap<u64, Job>,
    pub next_job: u64,
    /// Jobs that wait for an extent's page.
    pub page_waiters: BTreeMap<(SegmentKey, u32), Vec<u64>>,
    /// Jobs that wait for an extent to be written back.
    pub extent_waiters: BTreeMap<(SegmentKey, u32), Vec<u64>>,
    /// Jobs that wait for an extent which a writeback round skipped. They are retried in the next round that
    /// considers all dirty extents.
    pub postponed: BTreeMap<(SegmentKey, u32), Vec<u64>>,
    pub round: Option<Round>,
    pub throttle: Throttle,
    /// Disk extents to free once no log record points to them, as (segment, life, location).
    pub retired_locations: Vec<(SegmentKey, u64, u32)>,
    /// True after a request was refused for lack of space. The store then copies record data out of the
    /// extents in `retired_locations`, so that they become free sooner.
    pub space_wanted: bool,
    /// Copies that have not reached the current checkpoint, as (segment, life, LSN to write back to).
    pub checkpoint: Vec<(SegmentKey, u64, Lsn)>,
    /// True if a full writeback round should start, for example because the idle timer fired.
    pub writeback_due: bool,
    pub last_commit: Time,
    /// Segments with data to write back.
    pub dirty: BTreeSet<SegmentKey>,
    /// Bytes in memory that await writeback, in all overlays. See [`Segment::counting_dirty`].
    pub dirty_bytes: u64,
    /// Number of shadows of all segments.
    pub shadow_count: usize,
    /// The last extent selected for a writeback round.
    pub last_selected: Option<(SegmentKey, u32)>,
    /// Bytes of record data that the logs hold in memory.
    pub log_memory: u64,
    /// Journal bytes of records that are not committed.
    pub uncommitted: u64,
    /// Copies that had an append refused since the last `Store::pump`, with the reason. Their further appends
    /// are refused too, until the next `pump`.
    pub refusing: BTreeMap<SegmentKey, StoreRefusal>,
    /// Number of journal blocks that writeback could not read.
    pub unreadable: u32,
    pub upkeep: Upkeep,
    pub failed: bool,
}

impl Disk {
    /// Submits a disk request and remembers `purpose` for its completion.
    pub(crate) fn submit_io(&mut self, kind: DiskOrderKind, purpose: Purpose, out: &mut Vec<StoreOutput>) {
        let token = DiskToken(self.next_token);
        self.next_token += 1;
        let read_at = match kind {
            DiskOrderKind::Read { offset, len } => {
                self.reads.read_submitted(token, offset, len as u64);
                Some(offset)
            }
            DiskOrderKind::Write { offset, .. } => {
                self.reads.write_submitted(offset, bytes_of(&kind) as u64);
                None
            }
            DiskOrderKind::Flush => None,
        };
        self.silence.submitted(read_at.is_some());
        self.retries.submitted(token, &kind);
        self.purposes.insert(token, (purpose, read_at));
        out.push(StoreOutput::Disk(DiskOrder { token, kind }));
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
        let refusal = if self.failed {
            Some(StoreRefusal::Failed)
        } else if !self.segments.contains_key(&key) {
            Some(StoreRefusal::Unknown)
        } else {
            None
        };
        if let Some(refusal) = refusal {
            if !matches!(order, StoreOrder::Commit { .. }) {
                refuse(key, token, refusal, out);
            }
            return;
        }
        match order {
            StoreOrder::Seal { epoch } => self.seal(key, token, epoch),
            StoreOrder::Append { cut_after, records, sealed } => {
                if let Err(refusal) = self.append(key, token, cut_after, records, sealed, out) {
                    refuse(key, token, refusal, out);
                }
            }
            StoreOrder::Commit { lsn } => self.commit(now, key, lsn),
            StoreOrder::Reset { base, sealed } => self.reset(key, token, base, sealed),
            StoreOrder::Complete { .. } if self.segments[&key].versions.is_incomplete() => {
                refuse(key, token, StoreRefusal::Later, out);
            }
            StoreOrder::Complete { dedup: repeats } => self.complete(key, token, repeats),
            StoreOrder::Changed { since } => {
                out.push(StoreOutput::Done { segment: key, token, outcome: self.changed(key, since) });
            }
            StoreOrder::InstallImage { blocks } => self.install(key, token, blocks, out),
            StoreOrder::ReserveSpace { extent, after } => {
                let kept = self.reserve_space(now, key, extent.0, after);
                let outcome = match kept {
                    Ok(spare) => StoreOutcome::SpaceReserved { spare },
                    Err(refusal) => StoreOutcome::Refused(refusal),
                };
                out.push(StoreOutput::Done { segment: key, token, outcome });
            }
            StoreOrder::Snapshot(op) => self.start_snapshot_job(now, key, token, op, out),
            StoreOrder::Read { range } => self.start_job(key, token, JobKind::Read { range }, out),
            StoreOrder::Status { range } => self.start_job(key, token, JobKind::status(range), out),
            StoreOrder::ReadLog { after, max_bytes } => self.read_log(key, token, after, max_bytes, out),
            StoreOrder::ReadImage { extent, since } => {
                self.start_job(key, token, JobKind::Image { extent, since }, out);
            }
            StoreOrder::Digest { extent } => {
                self.start_job(key, token, JobKind::Digest { extent, forced: false }, out);
            }
            StoreOrder::Heal { block } => {
                self.start_job(key, token, JobKind::Heal { block, placed: false }, out)
            }
        }
    }

    /// Queues the copy's first state entry if necessary. The state must precede all other journal entries of
    /// the copy.
    pub(crate) fn ensure_state_entry(&mut self, key: SegmentKey) {
        let Some(s) = self.segments.get_mut(&key) else { return };
        if s.state_batch.is_none() && !s.state_queued {
            s.state_queued = true;
            let (life, state) = (s.life, s.state(false));
            let done = Completion::State { key, life, trim: Lsn(0), hold: None };
            self.queue(key, life, QueuedEntry::State(state), Some(done));
        }
    }

    pub(crate) fn queue(&mut self, key: SegmentKey, life: u64, entry: QueuedEntry, done: Option<Completion>) {
        self.journal.normal.push_back(Queued { key, life, entry, done });
    }

    /// Handles the completion of a disk I/O request.
    pub(crate) fn disk_done(&mut self, now: Time, done: DiskDone, out: &mut Vec<StoreOutput>) {
        if self.retries.will_retry(now, &done, out) {
            self.silence.completed(now, false, out);
            return;
        }
        let Some((purpose, read_at)) = self.purposes.remove(&done.token) else { return };
        if self.failed {
            return;
        }
        let is_read = read_at.is_some();
        let is_overtaken = read_at.is_some_and(|offset| self.reads.finish(done.token, offset));
        let waited = self.silence.completed(now, is_read, out);
        if is_read {
            self.pace.read(now, waited, out);
        }
        match purpose {
            Purpose::Batch => match done.result {
                Ok(_) => self.batch_step(now, out),
                Err(fault) => self.fail(DiskActivity::Journal, Some(fault), out),
            },
            Purpose::Superblock { allows, ordered } => match done.result {
                Ok(_) => {
                    self.pace.wrote(now, now.since(ordered), out);
                    self.superblock_in_flight = false;
                    // Apply the limits from the previous superblock write, not from this one. The disk must
                    // open with either superblock, so the limits of the older one count.
                    let both = core::mem::replace(&mut self.newer_limits, allows);
                    self.ring.advance_hint(both.hint);
                    self.page_limit = both.page_limit;
                    self.superblock_wanted |= both.page_limit < self.superblock.page_limit;
                    self.advance_round(out);
                }
                Err(fault) => self.fail(DiskActivity::Superblock, Some(fault), out),
            },
            Purpose::Page { key, life, extent, sequence } => {
                self.page_read(key, life, extent, sequence, done.result, out);
            }
            Purpose::Blocks { job, read } if is_overtaken => self.repeat_read(job, read, out),
            Purpose::Blocks { job, read } => self.blocks_read(job, read, done.result, out),
            Purpose::Round { order, cost } => self.round_io_done(order, cost, done.result, out),
        }
    }

    /// Marks the disk as permanently failed and refuses all pending requests.
    pub(crate) fn fail(
        &mut self,
        activity: DiskActivity,
        fault: Option<DiskFault>,
        out: &mut Vec<StoreOutput>,
    ) {
        if self.failed {
            return;
        }
        self.failed = true;
        self.silence = SilenceDetector::default();
        self.retries = WriteRetries::default();
        out.push(StoreOutput::Event(StoreEvent::DiskFailed { activity, fault }));
        for (key, token) in self.journal.waiting_orders() {
            refuse(key, token, StoreRefusal::Failed, out);
        }
        for job in core::mem::take(&mut self.jobs).into_values() {
            if let Some(token) = job.token {
                refuse(job.key, token, StoreRefusal::Failed, out);
            }
        }
        self.journal.clear();
        for (key, token, _) in self.round.take().into_iter().flat_map(|round| round.resets) {
            refuse(key, token, StoreRefusal::Failed, out);
        }
        self.page_waiters.clear();
        self.extent_waiters.clear();
        self.postponed.clear();
    }

    /// Starts pending work: a journal batch, a superblock write and a writeback round.
    pub(crate) fn pump(&mut self, now: Time, out: &mut Vec<StoreOutput>) {
        if self.failed {
            return;
        }
        self.expire_reservations(now);
        self.throttle.open_if_idle(now);
        self.advance_round(out);
        self.unpin_retired_locations(out);
        self.reclaim_journal(out);
        self.resume_settled_jobs(out);
        self.start_round(now, out);
        self.write_batch(now, out);
        self.write_superblock(now, out);
        self.silence.burst_ended(now);
    }

    fn write_superblock(&mut self, now: Time, out: &mut Vec<StoreOutput>) {
        if !self.superblock_wanted || self.superblock_in_flight {
            return;
        }
        (self.superblock_wanted, self.superblock_in_flight) = (false, true);
        self.superblock.generation += 1;
        self.superblock.tail = self.ring.tail();
        let offset = (self.superblock.generation % 2) * BLOCK_BYTES as u64;
        let data = Bytes::from(self.superblock.encode());
        let allows = WriteLimits::from_superblock(&self.superblock);
        let kind = DiskOrderKind::Write { offset, data: alloc::vec![data], durable: true };
        self.submit_io(kind, Purpose::Superblock { allows, ordered: now }, out);
    }

    /// Panics if a running total differs from the sum over all segments. Too slow to call for each request.
    pub(crate) fn assert_totals(&self) {
        let add = |(bytes, shadows), s: &Segment| (bytes + s.overlay.bytes, shadows + s.shadows.len());
        assert_eq!((self.dirty_bytes, self.shadow_count), self.segments.values().fold((0, 0), add));
        let reservations: usize = self.segments.values().map(|s| s.reservations.len()).sum();
        assert_eq!(self.reservation_expiries.len(), reservations);
    }

    pub(crate) fn usage(&self) -> Usage {
        Usage {
            extents_total: self.extents.total().into(),
            extents_free: u64::from(self.extents.free()) + self.retired_locations.len() as u64,
            extents_for_new_data: self.spare_extents(),
            is_backing_full: self.retries.is_backing_full(),
            pages_used: u64::from(self.pages.total() - self.pages.free()),
            journal_bytes: self.ring.capacity(),
            journal_used: self.ring.used(),
            dirty_bytes: self.dirty_bytes,
            cached_bytes: self.cache.bytes(),
            is_silent: self.silence.is_silent(),
            is_slow: self.pace.is_slow(),
            journal: self.journal.times,
        }
    }

    /// Returns the time at which the disk has been idle long enough to write back its dirty data.
    pub(crate) fn idle_until(&self) -> Option<Time> {
        let idle = !self.failed && self.round.is_none() && !self.writeback_due && !self.dirty.is_empty();
        idle.then(|| self.last_commit + self.config.idle_writeback)
    }

    /// Returns the time of the next probe write. Probes detect that a slow device has recovered, even while
    /// it is idle.
    pub(crate) fn probe_at(&self) -> Option<Time> {
        self.pace.probe_at().filter(|_| !self.failed && self.purposes.is_empty())
    }

    /// Starts a checkpoint at the current commit positions. Later writes do not extend the checkpoint.
    pub(crate) fn begin_checkpoint(&mut self) {
        let dirty = self.dirty.iter().filter_map(|key| Some((*key, self.segments.get(key)?)));
        self.checkpoint = dirty.map(|(key, s)| (key, s.life, s.commit.min(s.durable))).collect();
    }

    /// Removes copies from the checkpoint that have reached their target, were dropped, or lack the space to
    /// reach it.
    pub(crate) fn advance_checkpoint(&mut self) {
        let (segments, postponed) = (&self.segments, &self.postponed);
        self.checkpoint.retain(|(key, life, target)| {
            segments.get(key).is_some_and(|s| s.life == *life && s.settled < *target)
                && !postponed.keys().any(|(k, e)| k == key && !segments[k].blocked_extents.contains(e))
        });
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
