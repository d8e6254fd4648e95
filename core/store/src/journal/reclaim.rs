//! Reclaiming journal space by advancing the ring's tail, in steps. A step frees the batches before a chosen one:
//!
//! 1. Uncommitted records in these batches are *copied forward*: written again at the head of the ring
//!    (replication.md H14). Committed ones are written back.
//! 2. Each copy that depends on these batches trims its log, and gets a new state entry.
//! 3. When all that is durable, both superblocks record the new tail.
//!
//! A step normally takes spare room. If requests wait for room, it may spend the ledger's reserve, but only if it
//! frees enough to restore it.

use super::ledger::{record_cost, reserved_state_cost, shared_cost};
use super::{Completion, Journal, QueuedEntry, SMALL_ENTRY_COST};
use crate::api::StoreOutput;
use crate::disk::Disk;
use crate::format::journal::MAX_ENTRIES_BYTES;
use crate::segment::{LogEntry, Segment};
use alloc::vec::Vec;
use bytes::Bytes;
use holdfast_types::{Lsn, SegmentKey};

/// The state of reclaiming.
#[derive(Debug, Default)]
pub(super) struct Reclaim {
    step: Option<Step>,
    /// True if something has happened that may let a step begin or continue.
    pub is_due: bool,
    /// The value of `Ring::total` when a step was last considered.
    considered_at: u64,
    /// The value of `Ring::total` after a step that has freed all that it could.
    emptied_at: Option<u64>,
    /// The batch that the tail should reach soon, even if the ring has room to retain older batches.
    pub urged_before: u64,
}

#[derive(Debug)]
struct Step {
    /// The new tail.
    before: u64,
    /// Upper bound of the ring bytes that the step writes.
    cost: u64,
    /// True if this step frees everything that can be freed, so that a further step would be useless.
    is_final: bool,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    Records,
    /// The listed copies may still need a new state entry.
    States(Vec<SegmentKey>),
    Superblocks,
}

impl Reclaim {
    /// Returns the ring bytes that the current step may write.
    pub(super) fn cost(&self) -> u64 {
        self.step.as_ref().map_or(0, |step| step.cost)
    }

    pub(super) fn moves_records(&self) -> bool {
        self.step.as_ref().is_some_and(|step| matches!(step.stage, Stage::Records))
    }
}

impl Journal {
    /// Notes that old batches may no longer be needed, or that waiting requests may have room.
    pub(crate) fn request_reclaim(&mut self) {
        self.reclaim.is_due = true;
        self.waiting.is_due = true;
    }

    /// Requests that the tail moves past batch `sequence` soon.
    pub(crate) fn leave_behind(&mut self, sequence: u64) {
        self.reclaim.urged_before = self.reclaim.urged_before.max(sequence + 1);
        self.request_reclaim();
    }

    /// Ends the current step if both superblocks have recorded its tail.
    pub(super) fn end_step(&mut self) {
        let is_over =
            |step: &mut Step| self.ring.tail().sequence >= step.before && self.ring.reclaimable() == 0;
        if let Some(step) = self.reclaim.step.take_if(is_over) {
            self.reclaim.emptied_at = step.is_final.then(|| self.ring.total());
            self.settle_debt();
            self.request_reclaim();
        }
    }
}

impl Segment {
    /// Returns the records from `lsn` onwards that are in batches before `before`.
    fn records_before(&self, lsn: Lsn, before: u64) -> impl Iterator<Item = &LogEntry> {
        let is_old = move |entry: &&LogEntry| entry.place.is_some_and(|place| place.batch.sequence < before);
        let may_precede_old = |entry: &&LogEntry| entry.record.position.lsn <= self.account.moved_until;
        self.entries_from(lsn).take_while(move |entry| is_old(entry) || may_precede_old(entry)).filter(is_old)
    }

    /// Returns the oldest batch that holds a record after `after`, up to `until`.
    fn oldest_batch(&self, after: Lsn, until: Lsn) -> Option<u64> {
        let until = until.min(self.account.moved_until.max(after).next());
        let entries = self.entries_from(after.next()).take_while(|entry| entry.record.position.lsn <= until);
        entries.filter_map(|entry| Some(entry.place?.batch.sequence)).min()
    }

    /// Returns the oldest batch that the copy needs.
    fn first_batch(&self) -> Option<u64> {
        self.oldest_batch(self.trim.lsn, self.last().lsn).into_iter().chain(self.account.state_batch).min()
    }
}

impl Disk {
    /// Queues the drops and the states that have waited for room. Limits the work of one call, because the deletion of
    /// a snapshot changes thousands of copies.
    pub(crate) fn queue_deferred_entries(&mut self) {
        let journal = &mut self.journal;
        journal.queue_deferred_drops();
        let mut bytes = 0;
        while let Some(&key) = journal.outdated.first().filter(|_| journal.in_flight.is_none()) {
            match self.segments.get_mut(&key) {
                Some(s) if bytes >= MAX_ENTRIES_BYTES as u64 || !journal.has_room_for_state(s) => return,
                Some(s) => bytes += journal.push_state(key, s, false, super::entry_cost),
                None => drop(journal.outdated.remove(&key)),
            }
        }
    }

    /// Begins a step if the ring is too full, and continues the current one.
    pub(crate) fn reclaim_journal(&mut self, out: &mut Vec<StoreOutput>) {
        let is_due = core::mem::take(&mut self.journal.reclaim.is_due);
        let is_new = self.journal.reclaim.step.is_none() && !self.is_frozen();
        if is_new {
            self.journal.reclaim.step = self.plan_step(is_due);
        }
        let Some(Step { before, .. }) = self.journal.reclaim.step else { return };
        if self.journal.reclaim.moves_records() && (is_due || is_new) && self.move_records(before, out) {
            let depends = |s: &Segment| s.first_batch().is_some_and(|first| first < before);
            let copies = self.segments.iter().filter(|(_, s)| depends(s)).map(|(key, _)| *key).collect();
            let step = &mut self.journal.reclaim.step;
            *step = step.take().map(|step| Step { stage: Stage::States(copies), ..step });
        }
        if self.journal.in_flight.is_none() {
            self.queue_step_states();
        }
    }

    /// Returns the number of ring bytes to retain, so that lagging copies can catch up.
    fn ring_target(&self) -> u64 {
        let capacity = self.journal.ring.capacity();
        match (self.journal.is_short(), self.journal.waiting.is_crowded) {
            (true, _) => 0,
            (false, true) => capacity / 8,
            // Retain at least an eighth of the ring, because each step rewrites states.
            (false, false) => self.config.log_retain_bytes.clamp(capacity / 8, capacity / 2),
        }
    }

    /// Plans a step that frees the oldest batches of the journal's ring by advancing its tail. Returns `None` if no step
    /// is needed, or if it would not free enough for the entries that it must write again.
    fn plan_step(&mut self, is_due: bool) -> Option<Step> {
        let target = self.ring_target();
        let is_short = self.journal.is_short();
        let Journal { ring, reclaim, in_flight, .. } = &mut self.journal;
        let tail = ring.tail().sequence;
        let is_urged = reclaim.urged_before > tail;

        // Considering a step visits every copy, so it must not happen for every batch.
        let has_grown = ring.total() - reclaim.considered_at > (target / 16).max(ring.capacity() / 128);
        let should_consider = is_due || has_grown;
        let is_needed = is_urged || ring.used_with_direct() > target;
        if !should_consider || !is_needed {
            return None;
        }
        reclaim.considered_at = ring.total();

        // Count the data that bypassed the journal too, so that bypassing changes neither the length of the retained
        // log nor the time to open the disk.
        let wanted = ring.within_with_direct(target / 4 * 3).max(reclaim.urged_before);
        let wanted = wanted.min(in_flight.as_ref().map_or(u64::MAX, |batch| batch.place.sequence));

        // The tail cannot pass committed records that are not written back, so ask for their writeback.
        let unwritten = self.segments.values().filter_map(|s| s.oldest_batch(s.settled, s.commit)).min();
        if unwritten.is_some_and(|batch| batch < wanted || self.journal.waiting.is_crowded) {
            self.writeback.request_round();
        }

        // While entries wait for room (`is_short`), a step may spend the reserve. Otherwise it may use only spare room.
        let (before, cost) = self.affordable_step(wanted.min(unwritten.unwrap_or(u64::MAX)));
        let Journal { ring, reclaim, .. } = &self.journal;
        let (freed, freed_with_direct) = ring.bytes_before(before);
        let is_spare = cost <= self.journal.spare();
        // A step that has freed all that it could is not repeated until the ring has changed.
        let is_exhausted = reclaim.emptied_at == Some(ring.total());
        let is_last_resort = is_short && unwritten.is_none();
        let is_worthwhile = if is_short {
            !is_exhausted && (freed >= cost || is_spare || is_last_resort)
        } else {
            is_spare && (freed_with_direct >= 2 * cost || is_urged)
        };
        if before <= tail || !is_worthwhile {
            return None;
        }

        let is_final = is_last_resort && before == wanted;
        Some(Step { before, cost, is_final, stage: Stage::Records })
    }

    /// Returns the tail and the cost of the largest step up to `wanted` that fits into the ring. That is `wanted`
    /// itself, unless a restart has interrupted a step that was spending the reserve.
    fn affordable_step(&self, wanted: u64) -> (u64, u64) {
        let mut items: Vec<(u64, u64)> = Vec::new();
        for segment in self.segments.values() {
            items.extend(
                segment
                    .first_batch()
                    .filter(|first| *first < wanted)
                    .map(|first| (first, reserved_state_cost(segment))),
            );
            let uncommitted = segment.records_before(segment.commit.next(), wanted);
            items.extend(
                uncommitted
                    .filter_map(|entry| Some((entry.place?.batch.sequence, record_cost(&entry.record)))),
            );
        }
        items.sort_unstable();

        let journal = &self.journal;
        let room = journal.room().saturating_sub(journal.ledger.queued + journal.ledger.direct);
        let mut cost = journal.deferred_drops.iter().map(|(.., charge)| charge).sum::<u64>();
        for (batch, item_cost) in items {
            if cost + item_cost > room {
                return (batch, cost + SMALL_ENTRY_COST);
            }
            cost += item_cost;
        }
        (wanted, cost + SMALL_ENTRY_COST)
    }

    /// Starts moving the records that are not written back out of the batches before `before`. Returns true if no such
    /// record is left.
    fn move_records(&mut self, before: u64, out: &mut Vec<StoreOutput>) -> bool {
        let has_old = |s: &Segment| s.records_before(s.settled.next(), before).next().is_some();
        let keys: Vec<SegmentKey> =
            self.segments.iter().filter(|(_, s)| has_old(s)).map(|(key, _)| *key).collect();
        for &key in &keys {
            let s = &self.segments[&key];
            if s.oldest_batch(s.settled, s.commit).is_some_and(|batch| batch < before) {
                self.writeback.request_round();
            }
            if !self.is_copying(key) {
                let records = self.copy_portion(s.records_before(s.commit.next(), before));
                self.start_copy(key, records, out);
            }
        }
        keys.is_empty()
    }

    /// Queues as many of the step's state entries as fit into one batch header. After the last of them, queues the entry
    /// that ends the step.
    ///
    /// A step advances the journal's tail to the batch `step.before`. Each copy that depends on older batches trims its
    /// log and gets a new state entry.
    fn queue_step_states(&mut self) {
        let journal = &mut self.journal;
        let Some(mut step) = journal.reclaim.step.take_if(|step| matches!(step.stage, Stage::States(_)))
        else {
            return;
        };

        let mut bytes = 0;
        while let Stage::States(copies) = &mut step.stage
            && bytes < MAX_ENTRIES_BYTES as u64
        {
            let Some(key) = copies.pop() else {
                // All copies are done. Queue the pending drops, and an empty entry whose completion moves the tail.
                while journal.queue_next_drop(shared_cost) {}
                let nothing = QueuedEntry::Encoded { entry: Vec::new(), data: Bytes::new() };
                let moves_tail = Completion::Superseded { before: step.before };
                // The entry belongs to no copy and takes no room.
                let no_key = SegmentKey::default();
                let no_life = 0;
                let no_cost = 0;
                journal.push(no_key, no_life, nothing, no_cost, Some(moves_tail));
                step.stage = Stage::Superblocks;
                break;
            };

            let Some(segment) =
                self.segments.get_mut(&key).filter(|segment| segment.account.state_batch.is_some())
            else {
                continue;
            };

            // This also trims earlier records that were copied forward into newer batches.
            let trim = segment
                .records_before(segment.trim.lsn.next(), step.before)
                .last()
                .map(|entry| entry.record.position.lsn);
            if trim > Some(segment.settled) {
                self.device.note_breach(crate::StoreBreach::TrimsUnsettled);
                continue;
            }

            let marked = segment.marked;
            segment.trim_to(trim.unwrap_or_default(), |entry| journal.ledger.release(entry, marked));
            let is_reset = false;
            bytes += journal.push_state(key, segment, is_reset, shared_cost);
        }
        journal.reclaim.step = Some(step);
    }

    /// Returns true if records of the segment are about to be written again.
    pub(crate) fn is_copying(&self, key: SegmentKey) -> bool {
        self.journal.copying.contains_key(&key) || self.jobs.reads_copies(key)
    }
}
