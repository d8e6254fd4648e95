//! Group commit. Journal entries wait in two queues: entries of requests, in submission order, and the
//! store's internal entries. Internal entries go first because they free space. Only one batch is in flight
//! at a time, and the next batch takes all entries queued in the meantime. An isolated one-block write
//! therefore costs two journal blocks: one for the header and one for the data.

use super::{
    BatchPosition, Completion, LEFT_BY_COPIES, LEFT_BY_ORDERS, Queued, QueuedEntry, RecordCopy, Urgent,
};
use crate::api::StoreOutput;
use crate::device::Purpose;
use crate::disk::Disk;
use crate::format::journal::{
    BATCH_HEADER_BYTES, Entry, MAX_BATCH_BYTES, MAX_ENTRIES_BYTES, encode_batch, encode_entry,
};
use crate::jobs::needs_data_read;
use crate::layout::BLOCK;
use crate::segment::RecordLocation;
use alloc::{collections::BTreeMap, collections::BTreeSet, vec, vec::Vec};
use bytes::Bytes;
use holdfast_types::{BLOCK_BYTES, DiskOrderKind, LogPosition, Lsn, Record, RecordBody, SegmentKey, Time};

/// Bytes to reserve for an entry, so that encoding a typical one allocates at most once.
const TYPICAL_ENTRY_BYTES: usize = 512;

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
pub(super) struct InFlight {
    pub place: BatchPosition,
    data_offset: u64,
    records: Vec<InFlightRecord>,
    pub completions: Vec<Completion>,
    ordered: Time,
    /// Number of outstanding disk requests for the batch. If `flush` is set, a flush follows them.
    outstanding: usize,
    flush: bool,
    /// Length of the batch in the journal.
    bytes: u64,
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
        self.entries.reserve(TYPICAL_ENTRY_BYTES);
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
    /// Writes the next batch if entries are queued and no batch is in flight.
    pub(crate) fn write_batch(&mut self, now: Time, out: &mut Vec<StoreOutput>) {
        if self.journal.in_flight.is_some() {
            return;
        }
        let room = self.journal.ring.contiguous_free();
        let limit = self.journal.max_batch().min(room);
        // Fill the batch by priority: internal entries, then records copied forward, then requests. The first
        // two kinds free ring space but need space themselves, so each lower priority must leave some room.
        let left_by = |batches: u64| limit.min(room.saturating_sub(batches * self.journal.max_batch()));
        let (copy_limit, order_limit) = (left_by(LEFT_BY_COPIES), left_by(LEFT_BY_ORDERS));
        let mut builder = Builder::default();
        self.take_urgent(&mut builder, limit);
        self.take_copies(&mut builder, copy_limit);
        // If space is short and a queued entry pins the ring's tail, let requests use part of the reserved
        // room. The tail cannot advance until that entry is durable, so space would otherwise never be freed.
        let is_short = self.journal.is_short();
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
        let Some(place) = self.journal.ring.place(len) else {
            unreachable!("a batch is made for the room there is")
        };
        let nonce = self.nonce();
        let tail = self.journal.ring.tail();
        let header = Bytes::from(encode_batch(
            nonce,
            place,
            tail,
            self.writeback.pages_durable(),
            &builder.entries,
            builder.count,
            builder.data_blocks,
        ));
        self.journal.ring.take(place, len);
        // Count at least one block for each record. Dozens of discards fit into a block, and the retained log
        // would otherwise hold millions of them in memory.
        let least = builder.records.len() as u64 * BLOCK;
        self.journal.ring.add_direct_bytes(builder.direct_bytes.max(least.saturating_sub(len)));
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
        let mut data = builder.data;
        data.insert(0, header);
        // If all data is inside the batch, use a single durable write. Otherwise, use ordinary writes for the
        // batch and the data outside it; `batch_step` then flushes them together.
        let durable = builder.direct.is_empty();
        for (offset, data) in builder.direct {
            self.device.submit(DiskOrderKind::Write { offset, data, durable: false }, Purpose::Batch, out);
        }
        self.device.submit(DiskOrderKind::Write { offset: place.offset, data, durable }, Purpose::Batch, out);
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
            return self.device.submit(DiskOrderKind::Flush, Purpose::Batch, out);
        }
        self.batch_done(now, out);
    }

    fn take_urgent(&mut self, builder: &mut Builder, limit: u64) {
        while let Some(urgent) = self.journal.urgent.front().cloned() {
            let added = match urgent {
                Urgent::State { key, life, hold } => self.live_segment(key, life).is_none_or(|s| {
                    let (state, trim) = (s.state(false), s.trim.lsn);
                    let deleted_until = state.deleted_until;
                    builder.push(key, &Entry::State(state), limit) && {
                        builder.completions.push(Completion::State { key, life, trim, deleted_until, hold });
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
                QueuedEntry::State(mut state) => {
                    // Pages may have been added or erased since the entry was queued.
                    state.pages = self.live_segment(key, life).map(|s| s.extents.runs()).unwrap_or_default();
                    Entry::State(state)
                }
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
        self.device.note_write(now, took, out);
        if !batch.records.is_empty() {
            self.writeback.note_batch(now, batch.bytes);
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
        let dropping = self.journal.dropping.len();
        for completion in batch.completions {
            self.complete_entry(batch.place.sequence, completion, out);
        }
        // Freeing visits all retired space, and one batch can drop thousands of copies.
        if self.journal.dropping.len() < dropping {
            self.free_retired();
        }
        if self.journal.ring.used_with_direct() > self.ring_target() {
            self.journal.reclaim_due = true;
        }
    }

    fn complete_entry(&mut self, sequence: u64, completion: Completion, out: &mut Vec<StoreOutput>) {
        match completion {
            Completion::Order { key, token, outcome } => {
                let outcome = self.writeback.pass_outcome(key, token, outcome);
                out.extend(outcome.map(|outcome| StoreOutput::Done { segment: key, token, outcome }));
            }
            Completion::Cut { key, life, gone, hold } => {
                self.journal.release(hold);
                self.space.release_hold();
                self.forget_pointers(key, life, |record| gone.contains(&record));
            }
            Completion::State { key, life, trim, deleted_until, hold } => {
                if let Some(s) = self.segments.get_mut(&key).filter(|s| s.life == life) {
                    (s.state_batch, s.state_queued) = (Some(sequence), false);
                    self.journal.list_versions(key, s);
                    self.deletions_recorded(key, deleted_until);
                }
                self.journal.release(hold);
                self.forget_pointers(key, life, |record| record.lsn <= trim);
                self.round_state_durable(key, life, sequence, out);
            }
            Completion::Mark { key, life, lsn } => {
                if let Some(s) = self.live_segment(key, life) {
                    s.marked = s.marked.max(lsn);
                }
                self.round_mark_durable(key, out);
            }
            Completion::Dropped { key, life, hold } => {
                self.journal.dropping.remove(&(key, life));
                self.journal.release(hold);
                self.space.release_hold();
                out.push(StoreOutput::Dropped { segment: key });
            }
        }
    }
}
