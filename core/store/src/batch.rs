//! Group commit. Journal entries wait in two queues: entries of requests, in submission order, and the
//! store's internal entries. Internal entries go first because they free space. Only one batch is in flight
//! at a time, and the next batch takes all entries queued in the meantime. An isolated one-block write
//! therefore costs two journal blocks: one for the header and one for the data.

use crate::api::{JournalTimes, StoreOutput};
use crate::disk::{Disk, Purpose};
use crate::format::journal::{
    BATCH_HEADER_BYTES, Entry, MAX_BATCH_BYTES, MAX_ENTRIES_BYTES, SegmentState, encode_batch, encode_entry,
};
use crate::layout::{BLOCK, MIN_JOURNAL_BYTES};
use crate::read_log::needs_data_read;
use crate::reclaim::WASTE_SHARE;
use crate::ring::BatchPosition;
use crate::segment::{ExtentEntry, RecordLocation};
use alloc::{collections::BTreeMap, collections::BTreeSet, collections::VecDeque, vec, vec::Vec};
use bytes::Bytes;
use holdfast_types::{
    BLOCK_BYTES, DiskOrderKind, Epoch, LogPosition, Lsn, MAX_RECORD_BYTES, OrderToken, Record, RecordBody,
    SegmentKey, StoreOutcome, Time,
};

/// Minimum number of maximum-size batches that fit in a ring.
const MIN_BATCHES: u64 = 14;
/// Ring space, in maximum-size batches, that requests must leave free for the store's internal entries.
/// Likewise, records that are copied forward in the ring must leave `LEFT_BY_COPIES` batches free for
/// `Urgent` entries.
const LEFT_BY_ORDERS: u64 = 3;
const LEFT_BY_COPIES: u64 = 1;
const _: () = assert!(MIN_JOURNAL_BYTES / MIN_BATCHES > MAX_RECORD_BYTES as u64 + 4 * BLOCK);
const _: () = assert!(MIN_BATCHES > MIN_BATCHES / WASTE_SHARE + 2 * (LEFT_BY_ORDERS + 1) + 2);

/// A journal entry that a request needs to make durable.
#[derive(Debug)]
pub(crate) enum QueuedEntry {
    /// A record. `direct` is the disk offset for its data if the data bypasses the journal.
    Record {
        record: Record,
        direct: Option<u64>,
    },
    Seal(Epoch),
    Cut(Lsn),
    State(SegmentState),
}

#[derive(Debug)]
pub(crate) struct Queued {
    pub key: SegmentKey,
    pub life: u64,
    pub entry: QueuedEntry,
    pub done: Option<Completion>,
}

impl Queued {
    fn holds_the_tail(&self) -> bool {
        use Completion::{Cut, Dropped, State};
        matches!(&self.done, Some(Cut { hold, .. } | State { hold, .. } | Dropped { hold, .. }) if hold.is_some())
    }
}

/// An internal journal entry. The content is determined when the batch is built.
#[derive(Clone, Debug)]
pub(crate) enum Urgent {
    /// A segment's state. `hold` is an ID from [`Journal::hold`], which is released once the entry is
    /// durable.
    State { key: SegmentKey, life: u64, hold: Option<u64> },
    /// A segment's commit position.
    Mark { key: SegmentKey, life: u64 },
}

/// A record to copy forward in the journal, so that it does not pin the tail of the ring.
#[derive(Debug)]
pub(crate) struct RecordCopy {
    pub key: SegmentKey,
    pub life: u64,
    pub record: Record,
}

/// An action to perform when a batch becomes durable.
#[derive(Debug)]
pub(crate) enum Completion {
    Order {
        key: SegmentKey,
        token: OrderToken,
        outcome: StoreOutcome,
    },
    /// Completion of a log truncation. `gone` lists the removed records whose data is outside the journal.
    /// They can no longer reappear after a crash, so their blocks may be reused.
    Cut {
        key: SegmentKey,
        life: u64,
        gone: Vec<LogPosition>,
        hold: Option<u64>,
    },
    /// Completion of a state entry. Records up to `trim` can no longer reappear after a crash.
    State {
        key: SegmentKey,
        life: u64,
        trim: Lsn,
        hold: Option<u64>,
    },
    Mark {
        key: SegmentKey,
        life: u64,
        lsn: Lsn,
    },
    Dropped {
        key: SegmentKey,
        hold: Option<u64>,
        extents: Vec<ExtentEntry>,
        shadows: Vec<u32>,
    },
}

/// A record of the batch in flight.
#[derive(Debug)]
struct InFlightRecord {
    key: SegmentKey,
    life: u64,
    position: LogPosition,
    data_block: u32,
    direct: Option<u64>,
    copy: bool,
}

#[derive(Debug)]
struct InFlight {
    place: BatchPosition,
    data_offset: u64,
    records: Vec<InFlightRecord>,
    completions: Vec<Completion>,
    ordered: Time,
    /// Number of outstanding disk requests for the batch. If `flush` is set, a flush follows them.
    outstanding: usize,
    flush: bool,
    /// Length of the batch in the journal.
    bytes: u64,
}

/// The journal's queued entries, its batch in flight, and the holds that keep old batches from being
/// overwritten.
#[derive(Debug, Default)]
pub(crate) struct Journal {
    pub urgent: VecDeque<Urgent>,
    pub copies: VecDeque<RecordCopy>,
    pub normal: VecDeque<Queued>,
    in_flight: Option<InFlight>,
    /// Sequence numbers of batches that must be retained until a later entry is durable, by hold ID.
    pub holds: BTreeMap<u64, u64>,
    next_hold: u64,
    /// True if an entry is waiting for space in the ring.
    pub blocked: bool,
    /// The value of `Ring::total` at the last attempt to reclaim journal space.
    pub reclaimed_at: u64,
    /// True if an attempt to reclaim journal space is due, because old batches may no longer be needed.
    pub reclaim_due: bool,
    pub times: JournalTimes,
}

impl Journal {
    /// Keeps batch `sequence` and all later batches from being reclaimed. Returns the hold ID to pass to
    /// `release`.
    pub(crate) fn hold(&mut self, sequence: u64) -> u64 {
        self.next_hold += 1;
        self.holds.insert(self.next_hold, sequence);
        self.next_hold
    }
    /// Releases a hold on the tail, once the entry that required it is durable.
    fn release(&mut self, hold: Option<u64>) {
        hold.map(|h| self.holds.remove(&h));
    }
    /// Releases the holds of the queued state entries of a dropped copy, which will never be written. Returns
    /// the oldest batch that they held.
    pub(crate) fn cancel_states(&mut self, of: SegmentKey) -> Option<u64> {
        let held = |urgent: &Urgent| match urgent {
            Urgent::State { key, hold: Some(hold), .. } if *key == of => self.holds.remove(hold),
            _ => None,
        };
        self.urgent.iter().filter_map(held).min()
    }
    /// Returns the sequence number of the batch in flight.
    pub(crate) fn writing(&self) -> Option<u64> {
        self.in_flight.as_ref().map(|b| b.place.sequence)
    }
    /// Returns the copies whose drop is not durable yet.
    pub(crate) fn dropping(&self) -> impl Iterator<Item = SegmentKey> {
        let in_flight = self.in_flight.iter().flat_map(|b| &b.completions);
        let queued = self.normal.iter().filter_map(|q| q.done.as_ref()).chain(in_flight);
        queued.filter_map(|c| if let Completion::Dropped { key, .. } = c { Some(*key) } else { None })
    }
    /// Returns the requests that have not completed yet.
    pub(crate) fn waiting_orders(&self) -> Vec<(SegmentKey, OrderToken)> {
        let in_flight = self.in_flight.iter().flat_map(|b| &b.completions);
        let queued = self.normal.iter().filter_map(|q| q.done.as_ref());
        let order = |c: &Completion| match c {
            Completion::Order { key, token, .. } => Some((*key, *token)),
            _ => None,
        };
        in_flight.chain(queued).filter_map(order).collect()
    }
    pub(crate) fn clear(&mut self) {
        self.urgent.clear();
        self.copies.clear();
        self.normal.clear();
        self.in_flight = None;
    }
}

/// A batch under construction.
#[derive(Default)]
struct Builder {
    entries: Vec<u8>,
    data: Vec<Bytes>,
    /// Data that bypasses the journal, as (disk offset, buffers). Contiguous writes are merged.
    /// `direct_bytes` is the total size.
    direct: Vec<(u64, Vec<Bytes>)>,
    direct_bytes: u64,
    data_blocks: u32,
    count: u32,
    records: Vec<InFlightRecord>,
    completions: Vec<Completion>,
}

impl Builder {
    fn len(&self) -> u64 {
        let header = (BATCH_HEADER_BYTES + self.entries.len()).div_ceil(BLOCK_BYTES);
        (header as u64 + u64::from(self.data_blocks)) * BLOCK_BYTES as u64
    }

    /// Adds an entry if the batch stays within `limit` bytes. Returns true if the entry was added.
    fn push(&mut self, key: SegmentKey, entry: &Entry, limit: u64) -> bool {
        let before = self.entries.len();
        encode_entry(&mut self.entries, key, entry);
        let data = match entry {
            Entry::Record { record: Record { body: RecordBody::Write(w), .. }, direct: None, .. } => Some(w),
            _ => None,
        };
        let blocks = data.map_or(0, |w| w.range.count);
        self.data_blocks += blocks;
        let too_many_entries = before > 0 && self.entries.len() > MAX_ENTRIES_BYTES;
        if too_many_entries || self.len() > limit {
            self.data_blocks -= blocks;
            self.entries.truncate(before);
            return false;
        }
        if let Some(w) = data {
            self.data.push(w.data.clone());
        }
        self.count += 1;
        true
    }

    /// Returns true if this batch can take another `bytes` bytes of data that bypasses the journal.
    fn has_space_for_direct(&self, bytes: usize) -> bool {
        self.direct_bytes == 0 || self.direct_bytes + bytes as u64 <= MAX_BATCH_BYTES
    }

    /// Adds a direct write of `data` at disk offset `at`.
    fn write_directly(&mut self, at: u64, data: Bytes) {
        self.direct_bytes += data.len() as u64;
        let end =
            |(start, pieces): &(u64, Vec<Bytes>)| start + pieces.iter().map(Bytes::len).sum::<usize>() as u64;
        match self.direct.last_mut() {
            Some(last) if end(last) == at => last.1.push(data),
            _ => self.direct.push((at, vec![data])),
        }
    }
}

impl Disk {
    /// Returns the maximum batch size for this ring, in bytes.
    pub(crate) fn max_batch(&self) -> u64 {
        MAX_BATCH_BYTES.min(self.ring.capacity() / MIN_BATCHES)
    }

    /// Returns the number of ring bytes that uncommitted records may occupy.
    ///
    /// The limit leaves contiguous room for one batch plus the reserve for internal entries. This room is
    /// counted twice, because the free space may be split in two where the ring wraps.
    pub(crate) fn uncommitted_limit(&self) -> u64 {
        let capacity = self.ring.capacity();
        capacity - capacity / WASTE_SHARE - 2 * (LEFT_BY_ORDERS + 1) * self.max_batch()
    }

    /// Writes the next batch if entries are queued and no batch is in flight.
    pub(crate) fn write_batch(&mut self, now: Time, out: &mut Vec<StoreOutput>) {
        if self.journal.in_flight.is_some() {
            return;
        }
        let room = self.ring.contiguous_free();
        let limit = self.max_batch().min(room);
        // Fill the batch by priority: internal entries, then records copied forward, then requests. The first
        // two kinds free ring space but need space themselves, so each lower priority must leave some room.
        let left_by = |batches: u64| limit.min(room.saturating_sub(batches * self.max_batch()));
        let (copy_limit, order_limit) = (left_by(LEFT_BY_COPIES), left_by(LEFT_BY_ORDERS));
        let mut builder = Builder::default();
        self.take_urgent(&mut builder, limit);
        self.take_copies(&mut builder, copy_limit);
        // If space is short and a queued entry pins the ring's tail, let requests use part of the reserved
        // room. The tail cannot advance until that entry is durable, so space would otherwise never be freed.
        let is_short = order_limit < self.max_batch();
        let is_pressed = is_short && self.journal.normal.iter().any(Queued::holds_the_tail);
        self.take_orders(&mut builder, if is_pressed { copy_limit } else { order_limit });
        let waiting = self.journal.urgent.len() + self.journal.copies.len() + self.journal.normal.len();
        // The journal counts as blocked only if ring space is short. Otherwise, the remaining entries just go
        // into the next batch.
        self.journal.blocked = waiting > 0 && is_short;
        if builder.count == 0 {
            return;
        }
        let len = builder.len();
        let Some(place) = self.ring.place(len) else { unreachable!("a batch is made for the room there is") };
        let nonce = self.superblock.format_nonce;
        let tail = self.ring.tail();
        let header = Bytes::from(encode_batch(
            nonce,
            place,
            tail,
            self.pages_durable,
            &builder.entries,
            builder.count,
            builder.data_blocks,
        ));
        self.ring.take(place, len);
        // Count at least one block for each record. Dozens of discards fit into a block, and the retained log
        // would otherwise hold millions of them in memory.
        let least = builder.records.len() as u64 * BLOCK;
        self.ring.add_direct_bytes(builder.direct_bytes.max(least.saturating_sub(len)));
        self.journal.in_flight = Some(InFlight {
            place,
            data_offset: place.offset + header.len() as u64,
            records: builder.records,
            completions: builder.completions,
            ordered: now,
            outstanding: 1 + builder.direct.len(),
            flush: !builder.direct.is_empty(),
            bytes: len,
        });
        let mut data = Vec::with_capacity(builder.data.len() + 1);
        data.push(header);
        data.append(&mut builder.data);
        // If all data is inside the batch, use a single durable write. Otherwise, use ordinary writes for the
        // batch and the data outside it; `batch_step` then flushes them together.
        let durable = builder.direct.is_empty();
        for (offset, data) in builder.direct {
            self.submit_io(DiskOrderKind::Write { offset, data, durable: false }, Purpose::Batch, out);
        }
        self.submit_io(DiskOrderKind::Write { offset: place.offset, data, durable }, Purpose::Batch, out);
    }

    /// Handles the completion of one disk request of the batch in flight.
    pub(crate) fn batch_step(&mut self, now: Time, out: &mut Vec<StoreOutput>) {
        let Some(batch) = &mut self.journal.in_flight else { return };
        batch.outstanding -= 1;
        if batch.outstanding > 0 {
            return;
        }
        if core::mem::take(&mut batch.flush) {
            batch.outstanding = 1;
            return self.submit_io(DiskOrderKind::Flush, Purpose::Batch, out);
        }
        self.batch_done(now, out);
    }

    fn take_urgent(&mut self, builder: &mut Builder, limit: u64) {
        while let Some(urgent) = self.journal.urgent.front().cloned() {
            let added = match urgent {
                Urgent::State { key, life, hold } => self.live_segment(key, life).is_none_or(|s| {
                    let (state, trim) = (s.state(false), s.trim.lsn);
                    builder.push(key, &Entry::State(state), limit) && {
                        builder.completions.push(Completion::State { key, life, trim, hold });
                        true
                    }
                }),
                Urgent::Mark { key, life } => self.live_segment(key, life).is_none_or(|s| {
                    let lsn = s.commit.min(s.durable);
                    builder.push(key, &Entry::Mark(lsn), limit) && {
                        builder.completions.push(Completion::Mark { key, life, lsn });
                        true
                    }
                }),
            };
            if !added {
                break;
            }
            self.journal.urgent.pop_front();
        }
    }

    /// Adds records that are being copied forward. Skips records that no longer need copying because they
    /// were committed or have left the log.
    fn take_copies(&mut self, builder: &mut Builder, limit: u64) {
        while let Some(RecordCopy { key, life, record }) = self.journal.copies.pop_front() {
            let position = record.position;
            let data_block = builder.data_blocks;
            let Some(s) = self.live_segment(key, life) else { continue };
            let Some(current) = s.entry(position.lsn).filter(|e| e.record.position == position) else {
                self.retry_blocked_extents(key);
                continue;
            };
            let direct = match current.direct {
                direct if position.lsn > s.commit => direct,
                // Move the data of this written-back record into the journal (`direct` becomes `None`), so
                // that the record stops pinning blocks in its extent.
                Some(_) if position.lsn <= s.settled && !needs_data_read(&record) => None,
                _ => {
                    self.retry_blocked_extents(key);
                    continue;
                }
            };
            let entry = Entry::Record { record, commit: s.commit, data_block, direct };
            if builder.push(key, &entry, limit) {
                builder.records.push(InFlightRecord { key, life, position, data_block, direct, copy: true });
            } else if let Entry::Record { record, .. } = entry {
                self.journal.copies.push_front(RecordCopy { key, life, record });
                return;
            }
        }
    }

    fn take_orders(&mut self, builder: &mut Builder, limit: u64) {
        while let Some(queued) = self.journal.normal.pop_front() {
            if let QueuedEntry::Record { record, direct: Some(_) } = &queued.entry
                && !builder.has_space_for_direct(record.data_bytes())
            {
                self.journal.normal.push_front(queued);
                return;
            }
            let Queued { key, life, entry, done } = queued;
            let data_block = builder.data_blocks;
            let entry = match entry {
                QueuedEntry::Record { record, direct } => {
                    let commit = self.live_segment(key, life).map_or(Lsn(0), |s| s.commit);
                    Entry::Record { record, commit, data_block, direct }
                }
                QueuedEntry::Seal(epoch) => Entry::Seal(epoch),
                QueuedEntry::Cut(lsn) => Entry::Cut(lsn),
                QueuedEntry::State(state) => Entry::State(state),
            };
            if !builder.push(key, &entry, limit) {
                let entry = match entry {
                    Entry::Record { record, direct, .. } => QueuedEntry::Record { record, direct },
                    Entry::Seal(epoch) => QueuedEntry::Seal(epoch),
                    Entry::Cut(lsn) | Entry::Mark(lsn) => QueuedEntry::Cut(lsn),
                    Entry::State(state) => QueuedEntry::State(state),
                };
                self.journal.normal.push_front(Queued { key, life, entry, done });
                return;
            }
            if let Entry::Record { record, direct, .. } = &entry {
                let (position, direct) = (record.position, *direct);
                if let (Some(at), RecordBody::Write(w)) = (direct, &record.body) {
                    builder.write_directly(at, w.data.clone());
                }
                builder.records.push(InFlightRecord { key, life, position, data_block, direct, copy: false });
            }
            builder.completions.extend(done);
        }
    }

    /// Completes the batch in flight, which has become durable.
    fn batch_done(&mut self, now: Time, out: &mut Vec<StoreOutput>) {
        let Some(batch) = self.journal.in_flight.take() else { return };
        let times = &mut self.journal.times;
        times.batches += 1;
        times.records += batch.records.len() as u64;
        let took = now.since(batch.ordered);
        times.flush = times.flush + took;
        self.pace.wrote(now, took, out);
        if !batch.records.is_empty() {
            self.throttle.batch_done(now, batch.bytes);
        }
        // If the logs exceed their memory limit, evict the excess from this batch's records. Older data stays
        // in memory, because writeback will need it sooner.
        let excess = self.log_memory.saturating_sub(self.config.log_memory_bytes as u64);
        let (mut freed, mut home, mut copied) = (0, BTreeMap::<_, Vec<_>>::new(), BTreeSet::new());
        for r in batch.records {
            let in_batch = batch.data_offset + u64::from(r.data_block) * BLOCK_BYTES as u64;
            let data = r.direct.unwrap_or(in_batch);
            let Some(s) = self.segments.get_mut(&r.key).filter(|s| s.life == r.life) else { continue };
            let committed = r.position.lsn <= s.commit;
            let Some(entry) = s.entry_mut(r.position.lsn).filter(|e| e.record.position == r.position) else {
                continue;
            };
            copied.extend(r.copy.then_some(r.key));
            let comes_home = entry.direct.is_some() && r.direct.is_none();
            if r.copy && committed && !comes_home {
                // Keep the record's old location. The record was committed while it was being copied forward,
                // so reads may already refer to that location.
                continue;
            }
            entry.place = Some(RecordLocation { batch: batch.place, data });
            entry.direct = r.direct;
            if comes_home {
                home.entry((r.key, r.life)).or_default().push(r.position);
                continue;
            }
            if freed < excess {
                freed += s.counting_dirty(&mut self.dirty_bytes, |s| s.evict_data(r.position.lsn, data));
            }
            if !r.copy {
                s.durable = s.durable.max(r.position.lsn);
            }
        }
        self.log_memory -= freed;
        for ((key, life), gone) in home {
            self.forget_pointers(key, life, |record| gone.contains(&record));
        }
        copied.into_iter().for_each(|key| self.retry_blocked_extents(key));
        for completion in batch.completions {
            self.complete_entry(batch.place.sequence, completion, out);
        }
        if self.ring.used_with_direct() > self.ring_target() {
            self.journal.reclaim_due = true;
        }
    }

    fn complete_entry(&mut self, sequence: u64, completion: Completion, out: &mut Vec<StoreOutput>) {
        match completion {
            Completion::Order { key, token, outcome } => match (&mut self.round, &outcome) {
                (Some(round), StoreOutcome::Reset { .. }) if round.extents.iter().any(|e| e.key == key) => {
                    round.resets.push((key, token, outcome));
                }
                _ => out.push(StoreOutput::Done { segment: key, token, outcome }),
            },
            Completion::Cut { key, life, gone, hold } => {
                self.journal.release(hold);
                self.forget_pointers(key, life, |record| gone.contains(&record));
            }
            Completion::State { key, life, trim, hold } => {
                if let Some(s) = self.live_segment(key, life) {
                    s.state_batch = Some(sequence);
                    s.state_queued = false;
                }
                self.journal.release(hold);
                self.forget_pointers(key, life, |record| record.lsn <= trim);
                self.unrecorded_losses.retain(|of| (of.0, of.1) != (key, life) || of.2 > sequence);
                self.round_state_durable(key, sequence, out);
            }
            Completion::Mark { key, life, lsn } => {
                if let Some(s) = self.live_segment(key, life) {
                    s.marked = s.marked.max(lsn);
                }
                self.round_mark_durable(key, out);
            }
            Completion::Dropped { key, hold, extents, shadows } => {
                self.journal.release(hold);
                extents.iter().for_each(|entry| self.pages.release(entry.page));
                let places: Vec<u32> =
                    extents.into_iter().filter_map(|entry| entry.location).chain(shadows).collect();
                match self.round.as_mut().filter(|round| round.may_write_to(key)) {
                    Some(round) => round.dropped.extend(places),
                    None => places.into_iter().for_each(|location| self.extents.release(location)),
                }
                out.push(StoreOutput::Dropped { segment: key });
            }
        }
    }
}
