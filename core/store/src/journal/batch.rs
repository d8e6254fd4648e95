//! Group commit. Only one batch is in flight at a time, and the next batch takes the entries queued in the meantime.
//! An isolated one-block write therefore costs two journal blocks: one for the header and one for the data.
//!
//! Each batch begins with the commit positions that have advanced. They get a batch of their own only if something
//! waits for them.

use super::{BatchPosition, Completion, Queued, QueuedEntry};
use crate::api::StoreOutput;
use crate::device::Purpose;
use crate::disk::Disk;
use crate::format::journal::{
    Entry, MAX_BATCH_BYTES, MAX_ENTRIES_BYTES, NewBatch, encode_entry, encode_record_entry,
};
use crate::jobs::needs_data_read;
use crate::segment::RecordLocation;
use alloc::{collections::BTreeMap, collections::BTreeSet, vec, vec::Vec};
use bytes::Bytes;
use holdfast_types::{BLOCK_BYTES, DiskOrderKind, LogPosition, Record, RecordBody, SegmentKey, Time};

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
    pub bytes: u64,
    has_entries: bool,
}

/// A batch under construction.
#[derive(Default)]
struct Builder {
    batch: NewBatch,
    /// The total size of the batch's echoes, in bytes.
    echoes: usize,
    /// The limit on the length of the whole batch, in bytes.
    limit: u64,
    data: Vec<Bytes>,
    /// Data that bypasses the journal, as (disk offset, buffers). Contiguous writes are merged.
    /// `direct_bytes` is the total size.
    direct: Vec<(u64, Vec<Bytes>)>,
    direct_bytes: u64,
    records: Vec<InFlightRecord>,
    completions: Vec<Completion>,
}

impl Builder {
    /// Adds the entry that `encode` appends, and its data, if the batch stays within its limits. Returns true if the
    /// entry was added.
    fn push(&mut self, encode: impl FnOnce(&mut Vec<u8>), data: Option<&Bytes>) -> bool {
        let batch = &mut self.batch;
        let blocks = data.map_or(0, |data| (data.len() / BLOCK_BYTES) as u32);
        let before = batch.entries.len();
        batch.entries.reserve(TYPICAL_ENTRY_BYTES);
        encode(&mut batch.entries);
        batch.data_blocks += blocks;
        if before > 0 && batch.entries.len() > MAX_ENTRIES_BYTES || batch.len(self.echoes) > self.limit {
            batch.data_blocks -= blocks;
            batch.entries.truncate(before);
            return false;
        }
        self.data.extend(data.filter(|_| blocks > 0).cloned());
        batch.count += u32::from(batch.entries.len() > before);
        true
    }

    /// Adds a record. `copy` is true if the record has been written before.
    fn push_record(
        &mut self,
        (key, life): (SegmentKey, u64),
        record: &Record,
        direct: Option<u64>,
        copy: bool,
    ) -> bool {
        let data = if let RecordBody::Write(w) = &record.body { Some(&w.data) } else { None };
        let new_direct = direct.zip(data).filter(|_| !copy);
        let position = record.position;
        let data_block = self.batch.data_blocks;
        let fits = new_direct.is_none_or(|(_, data)| self.has_space_for_direct(data.len()))
            && self.push(
                |out| encode_record_entry(out, key, record, data_block, direct),
                data.filter(|_| direct.is_none()),
            );
        if fits {
            if let Some((at, data)) = new_direct {
                self.write_directly(at, data.clone());
            }
            self.records.push(InFlightRecord { key, life, position, data_block, direct, copy });
        }
        fits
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
        // The streams of volumes that take turns alternate within a batch.
        match self.direct.iter_mut().rfind(|run| end(run) == at) {
            Some(run) => run.1.push(data),
            None => self.direct.push((at, vec![data])),
        }
    }
}

impl Disk {
    /// Returns the time at which the journal has been idle long enough to write empty batches for the last echoes.
    pub(crate) fn echo_at(&self) -> Option<Time> {
        let journal = &self.journal;
        let at = if self.is_frozen() { Time(0) } else { journal.last_entry + self.config.idle_writeback };
        (journal.in_flight.is_none() && journal.lacks_echo()).then_some(at)
    }

    /// Writes the next batch if one is needed and none is in flight.
    pub(crate) fn write_batch(&mut self, now: Time, out: &mut Vec<StoreOutput>) {
        let journal = &self.journal;
        let is_idle = self.echo_at().is_some_and(|at| at <= now);
        let needs_marks = self.writeback.awaits_marks() || !journal.waiting.is_empty();
        if journal.in_flight.is_some() || journal.queue.is_empty() && !needs_marks && !is_idle {
            return;
        }
        self.build_batch(now, is_idle, out);
    }

    /// Builds the next journal batch from the new commit positions and the queued entries, and submits its writes. Its
    /// header also holds echoes, which repeat the entries of the preceding batches. If `is_idle` is set, the batch is
    /// written even without entries.
    fn build_batch(&mut self, now: Time, is_idle: bool, out: &mut Vec<StoreOutput>) {
        let journal = &self.journal;
        let echoes = journal.echoes.len();
        let limit = journal.max_batch().min(journal.ring.contiguous_free());
        let nonce = self.nonce();
        let opening = journal.opening;
        let pages = self.writeback.pages_durable();
        let batch = NewBatch { nonce, opening, pages, ..NewBatch::default() };
        let mut builder = Builder { batch, echoes, limit, ..Builder::default() };

        if !journal.unmarked.is_empty() {
            self.take_marks(&mut builder);
        }
        self.take_queued(&mut builder);

        let journal = &mut self.journal;
        // If an entry does not fit beside large echoes, write an empty batch. The entry then fits into the next one.
        let makes_room = !journal.queue.is_empty() && journal.echoes.has_entries();
        let is_needed = builder.batch.count > 0 || !builder.completions.is_empty() || is_idle || makes_room;
        let len = builder.batch.len(echoes);
        let Some(place) = journal.ring.place(len).filter(|_| is_needed) else { return };

        let (head, header) = builder.batch.encode(place, journal.echoes.iter());
        journal.ring.take(&head.header);
        journal.echoes.note(head);
        journal.ring.weigh_last(builder.direct_bytes, builder.records.len());

        journal.in_flight = Some(InFlight {
            place,
            data_offset: place.offset + header.len() as u64,
            records: builder.records,
            completions: builder.completions,
            ordered: now,
            outstanding: 1 + builder.direct.len(),
            flush: !builder.direct.is_empty(),
            bytes: len,
            has_entries: builder.batch.count > 0,
        });
        // A batch that takes more room than its entries were charged must not reach the disk.
        self.check_reserve();

        self.device.batch_began(len + builder.direct_bytes);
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

    fn take_marks(&mut self, builder: &mut Builder) {
        self.journal.unmarked.retain(|key| {
            let Some(s) = self.segments.get(key).filter(|s| s.commit > s.marked) else { return false };
            let key = *key;
            let life = s.life;
            let lsn = s.commit.min(s.durable);
            if lsn > s.marked && builder.push(|out| encode_entry(out, key, &Entry::Mark(lsn)), None) {
                builder.completions.push(Completion::Mark { key, life, lsn });
            }
            true
        });
    }

    fn take_queued(&mut self, builder: &mut Builder) {
        while let Some(queued) = self.journal.queue.pop_front() {
            let Queued { key, life, entry, .. } = &queued;
            let is_taken = match entry {
                QueuedEntry::Record { record, direct } => {
                    builder.push_record((*key, *life), record, *direct, false)
                }
                QueuedEntry::Copy(record) => self.take_copy(builder, (*key, *life), record),
                // Such an entry records no offset for its data, so that data must come first in the batch.
                QueuedEntry::Encoded { data, .. } if !data.is_empty() && !builder.data.is_empty() => false,
                QueuedEntry::Encoded { entry, data } => builder.push(|out| out.extend(entry), Some(data)),
            };
            if !is_taken {
                return self.journal.queue.push_front(queued);
            }
            self.journal.ledger.queued -= queued.cost;
            builder.completions.extend(queued.done);
        }
    }

    /// Adds a record that is written again, or skips it if it was committed or has left the log. Returns false if it
    /// must wait for the next batch.
    fn take_copy(&mut self, builder: &mut Builder, (key, life): (SegmentKey, u64), record: &Record) -> bool {
        let lsn = record.position.lsn;
        let direct = self.live_segment(key, life).and_then(|s| {
            match s.entry(lsn).filter(|entry| entry.record.position == record.position)?.direct {
                direct if lsn > s.commit => Some(direct),
                // Move the data of this written-back record into the journal, so that the record stops pinning
                // blocks in its extent.
                Some(_) if lsn <= s.settled && !needs_data_read(record) => Some(None),
                _ => None,
            }
        });
        if direct.is_none() {
            self.journal.copy_ended(key);
            self.retry_blocked_extents(key);
        }
        direct.is_none_or(|direct| builder.push_record((key, life), record, direct, true))
    }

    /// Completes the batch in flight, which has become durable.
    fn batch_done(&mut self, now: Time, out: &mut Vec<StoreOutput>) {
        let Some(batch) = self.journal.in_flight.take() else { return };

        self.note_batch_durable(&batch, now, out);
        self.place_batch_records(batch.records, batch.place, batch.data_offset);

        let dropping = self.journal.dropping.len();
        for completion in batch.completions {
            self.complete_entry(completion, out);
        }

        // Freeing visits all retired space, and one batch can drop thousands of copies.
        if self.journal.dropping.len() < dropping {
            self.free_retired();
        }

        // Requests that wait for room see all the free room only when the queue has drained.
        if self.journal.is_short() && self.journal.queue.is_empty() {
            self.journal.request_reclaim();
        }
        self.journal.waiting.is_due = true;
    }

    /// Updates the statistics and the timers for a batch that has become durable.
    fn note_batch_durable(&mut self, batch: &InFlight, now: Time, out: &mut Vec<StoreOutput>) {
        let times = &mut self.journal.times;
        times.batches += 1;
        times.records += batch.records.len() as u64;
        let took = now.since(batch.ordered);
        times.flush = times.flush + took;
        self.device.batch_ended(now, took, out);

        if batch.has_entries {
            self.journal.last_entry = now;
            self.journal.superblocks.note_entries(now);
        }
        if !batch.records.is_empty() {
            self.writeback.note_batch(now, batch.bytes);
        }
    }

    /// Stores the journal location of each record of a durable batch in its log, and evicts data from memory.
    ///
    /// A record with `copy` set was in the journal before, and has been written again. A `direct` record has its data
    /// outside the journal, in a disk extent whose blocks it pins.
    fn place_batch_records(&mut self, records: Vec<InFlightRecord>, place: BatchPosition, data_offset: u64) {
        // If the logs exceed their memory limit, evict the excess from this batch's records. Older data stays
        // in memory, because writeback will need it sooner.
        let excess = self.log_memory.saturating_sub(self.config.log_memory_bytes as u64);
        let mut freed = 0;
        let mut unpinned = BTreeMap::<_, Vec<_>>::new();
        let mut rewritten_segments = BTreeSet::new();

        for written in records {
            if written.copy {
                self.journal.copy_ended(written.key);
            }
            let in_batch = data_offset + u64::from(written.data_block) * BLOCK_BYTES as u64;
            let data = written.direct.unwrap_or(in_batch);

            // Skip a record whose copy was dropped, or that has left the log, while the batch was in flight.
            let Some(segment) =
                self.segments.get_mut(&written.key).filter(|segment| segment.life == written.life)
            else {
                continue;
            };
            let committed = written.position.lsn <= segment.commit;
            let marked = segment.marked;
            let Some(entry) =
                segment.entry_mut(written.position.lsn).filter(|e| e.record.position == written.position)
            else {
                continue;
            };

            if written.copy {
                rewritten_segments.insert(written.key);
            }
            let moves_into_journal = entry.direct.is_some() && written.direct.is_none();
            if written.copy && committed && !moves_into_journal {
                // Keep the record's old location. The record was committed while it was being copied forward,
                // so reads may already refer to that location.
                continue;
            }

            // The journal's charge for a record depends on its location, so renew it.
            self.journal.ledger.release(entry, marked);
            entry.place = Some(RecordLocation { batch: place, data });
            entry.direct = written.direct;
            self.journal.ledger.charge(entry, marked);

            let bypassed = entry.record.range().filter(|_| written.direct.is_some());
            if written.copy {
                segment.account.moved_until = segment.account.moved_until.max(written.position.lsn);
            }

            if moves_into_journal {
                unpinned.entry((written.key, written.life)).or_default().push(written.position);
                continue;
            }

            // Writeback rarely needs the data of a long stream. Evict it now, so that its buffer is reused while it is
            // still in the processor's cache.
            let is_streamed = bypassed.is_some_and(|range| segment.is_long_stream(range));
            if freed < excess || is_streamed {
                let bytes = segment.counting_dirty(&mut self.dirty_bytes, |segment| {
                    segment.evict_data(written.position.lsn, data)
                });
                freed += bytes;
                if is_streamed {
                    self.writeback.note_streamed(bytes);
                }
            }

            if !written.copy {
                segment.durable = segment.durable.max(written.position.lsn);
            }
        }
        self.log_memory -= freed;

        // Release the blocks that the moved records have pinned, and let writeback retry the extents that waited.
        for ((key, life), gone) in unpinned {
            self.forget_pointers(key, life, |record| gone.contains(&record));
        }
        for key in rewritten_segments {
            self.retry_blocked_extents(key);
        }
    }

    /// Does what had to wait until a journal entry was durable, such as answering a request or releasing space.
    fn complete_entry(&mut self, completion: Completion, out: &mut Vec<StoreOutput>) {
        match completion {
            Completion::Order { key, token, outcome } => {
                let outcome = self.writeback.pass_outcome(key, token, outcome);
                out.extend(outcome.map(|outcome| StoreOutput::Done { segment: key, token, outcome }));
            }
            // The log was cut. The removed records cannot reappear after a crash, so they pin no blocks any more.
            Completion::Cut { key, life, gone } => {
                self.space.release_hold();
                self.forget_pointers(key, life, |record| gone.contains(&record));
                self.journal.request_reclaim();
            }
            Completion::State { key, life, number, trim, deleted_until } => {
                if self.live_segment(key, life).is_some() {
                    self.deletions_recorded(key, deleted_until);
                }
                self.forget_pointers(key, life, |record| record.lsn <= trim);
                self.round_state_durable(key, number, out);
            }
            // A commit position is durable.
            Completion::Mark { key, life, lsn } => {
                let Some(segment) = self.segments.get_mut(&key).filter(|segment| segment.life == life) else {
                    return;
                };
                self.journal.ledger.mark(segment, lsn);
                if segment.marked >= segment.commit {
                    self.journal.unmarked.remove(&key);
                }
                self.round_mark_durable(key, out);
            }
            Completion::Dropped { key, life } => {
                self.journal.dropping.remove(&(key, life));
                self.space.release_hold();
                out.push(StoreOutput::Dropped { segment: key });
            }
            // Newer entries have replaced all that the batches before this one hold.
            Completion::Superseded { before } => {
                self.journal.ring.advance_tail(before);
                self.journal.renew_superblocks();
            }
            Completion::TablePart => self.table_part_saved(),
        }
    }
}
