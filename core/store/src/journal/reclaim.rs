//! Reclaiming journal space by advancing the ring's tail. When the ring exceeds its target size, written-back
//! records are trimmed and segment states are rewritten. If that is not enough, old uncommitted records are
//! *copied forward*: written again at the head of the ring.

use crate::api::StoreOutput;
use crate::disk::Disk;
use crate::jobs::needs_data_read;
use crate::segment::LogEntry;
use alloc::vec::Vec;
use holdfast_types::{Lsn, SegmentKey};

/// Divisor for the tolerated waste: ring space that is neither free nor used by uncommitted records. Copying
/// forward stops once waste is at most `1 / WASTE_SHARE` of the ring.
pub(super) const WASTE_SHARE: u64 = 8;

impl Disk {
    /// Returns the number of ring bytes to retain when there is no space pressure.
    pub(super) fn ring_target(&self) -> u64 {
        // Retain at least an eighth of the ring. Reclaiming old batches requires rewriting the segment states
        // in them, which should be rare.
        self.config.log_retain_bytes.clamp(self.journal.ring.capacity() / 8, self.journal.ring.capacity() / 2)
    }

    /// Advances the tail if the ring is too full, and schedules the matching superblock update.
    pub(crate) fn reclaim_journal(&mut self, out: &mut Vec<StoreOutput>) {
        // If a request is waiting for ring space, lower the target. This gives up records that are retained
        // only so that lagging copies can catch up.
        let blocked = self.journal.blocked;
        let target = if blocked { self.journal.ring.capacity() / 8 } else { self.ring_target() };
        let written = self.journal.ring.total() - self.journal.reclaimed_at;
        let due = blocked || (self.journal.reclaim_due && written >= target / 16);
        if !due {
            return;
        }
        self.journal.reclaim_due = false;
        self.journal.reclaimed_at = self.journal.ring.total();
        if self.journal.ring.used_with_direct() > target {
            // Keep the newest batches, up to three quarters of the target. Also count data that bypassed the
            // journal, so that bypassing changes neither the length of the retained log nor the time to open
            // the disk.
            let keep_from = self.journal.ring.within_with_direct(target / 4 * 3);
            let keys: Vec<SegmentKey> = self.segments.keys().copied().collect();
            let awaited = self.oldest_batch_to_write_back().filter(|batch| *batch < keep_from);
            if awaited.is_some() {
                self.writeback.request_round();
            }
            // In a short ring, a state must free a batch. Each round could otherwise spend a block of the reserve.
            let release_before = awaited.filter(|_| self.journal.is_short()).unwrap_or(keep_from);
            for key in &keys {
                self.release_old_batches(*key, release_before);
            }
            self.advance_tail();
            // If space is still short, rewrite the oldest uncommitted records at the head so that the tail
            // can advance. This can free only `waste`, so skip it if there is little waste.
            let pressed = blocked || self.journal.ring.used() > self.journal.ring.capacity() / 4 * 3;
            let waste = self.journal.ring.used().saturating_sub(self.journal.uncommitted);
            if pressed && waste > self.journal.ring.capacity() / WASTE_SHARE && self.journal.copies.is_empty()
            {
                let oldest = self.journal.ring.used().saturating_sub(self.journal.max_batch());
                let before = self.journal.ring.within(oldest);
                keys.into_iter().for_each(|key| self.copy_forward(key, before, out));
            }
        }
        let reclaimable = self.journal.ring.reclaimable();
        if reclaimable > 0 && (blocked || reclaimable > self.journal.ring.capacity() / 8) {
            self.journal.request_superblock();
        }
    }

    fn advance_tail(&mut self) {
        let of_segments = self.segments.values().flat_map(|s| [s.state_batch, s.oldest_batch()]);
        let holds = self.journal.holds.values().copied().map(Some);
        let oldest = of_segments.chain(holds).flatten().min().unwrap_or(u64::MAX);
        // Keep the tail before the batch in flight. The tail may be written to the superblock, so it must be
        // a durable batch.
        let durable = self.journal.in_flight.as_ref().map_or(u64::MAX, |batch| batch.place.sequence - 1);
        self.journal.ring.advance_tail(oldest.min(durable));
    }

    /// Returns the oldest batch with a committed record that is not written back yet.
    fn oldest_batch_to_write_back(&self) -> Option<u64> {
        let entries = self.segments.values().flat_map(|s| {
            s.log.iter().filter(|e| e.record.position.lsn > s.settled && e.record.position.lsn <= s.commit)
        });
        entries.filter_map(|e| Some(e.place?.batch.sequence)).min()
    }

    /// Removes a segment's dependencies on batches before `keep_from`, as far as possible.
    fn release_old_batches(&mut self, key: SegmentKey, keep_from: u64) {
        let Some(s) = self.segments.get_mut(&key) else { return };
        let is_old = |e: &&LogEntry| e.place.is_some_and(|p| p.batch.sequence < keep_from);
        if s.state_batch.is_none() || s.state_queued {
            return;
        }
        // Trim up to the last written-back record that is in an old batch. This also trims earlier records
        // that were copied forward into newer batches.
        let settled = s.log.iter().rev().skip_while(|e| e.record.position.lsn > s.settled);
        let trim = settled.filter(is_old).map(|e| e.record.position.lsn).next();
        if trim.is_some() || s.state_batch.is_some_and(|b| b < keep_from) {
            self.rewrite_state(key, trim);
        } else {
            self.journal.list_versions(key, s);
        }
    }

    /// Trims a segment's log up to `trim` and queues a new state entry. The old batches are retained until
    /// that entry is durable.
    pub(crate) fn rewrite_state(&mut self, key: SegmentKey, trim: Option<Lsn>) {
        let Some(s) = self.segments.get_mut(&key) else { return };
        let oldest = [s.oldest_batch(), s.state_batch].into_iter().flatten().min();
        trim.into_iter().for_each(|lsn| s.trim_to(lsn));
        let hold = oldest.map(|b| self.journal.hold(b));
        self.journal.queue_urgent_state(key, s, hold);
    }

    /// Copies a segment's uncommitted records from batches before `before` to the head of the journal, so
    /// that the tail can advance (replication.md H14).
    fn copy_forward(&mut self, key: SegmentKey, before: u64, out: &mut Vec<StoreOutput>) {
        let Some(s) = self.segments.get(&key) else { return };
        let life = s.life;
        let is_old = |e: &&LogEntry| e.place.is_some_and(|p| p.batch.sequence < before);
        let mut missing = None;
        for entry in s.log.iter().filter(|e| e.record.position.lsn > s.commit).filter(is_old) {
            if needs_data_read(&entry.record) && entry.direct.is_none() {
                missing = missing.or(Some(entry.record.position.lsn));
            } else {
                self.journal.queue_copy(key, life, entry.record.clone());
            }
        }
        if let Some(lsn) = missing.filter(|_| !self.jobs.reads_copies(key)) {
            self.start_copy(key, lsn, out);
        }
    }

    /// Returns true if records of the segment are about to be copied forward.
    pub(crate) fn is_copying(&self, key: SegmentKey) -> bool {
        self.jobs.reads_copies(key) || self.journal.copies.iter().any(|c| c.key == key)
    }
}
