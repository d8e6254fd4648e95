//! Space reservation for extents. A record is *promised* the extents it needs as soon as it enters the log,
//! so a commit never runs out of space. An owner can also reserve space for future records, so that it
//! creates only records that its copies can store.
//!
//! A few extents form an emergency reserve that is never promised to new data or images. The reserve serves
//! records whose reservation was lost through a restart or the loss of their owner.

use crate::disk::{Disk, Purpose};
use crate::log::journal_cost;
use crate::segment::{LogEntry, Reservation, Segment, written_extents};
use crate::writeback::Round;
use alloc::collections::BTreeSet;
use holdfast_types::{Duration, Lsn, Record, RecordBody, SegmentKey, StoreRefusal, Time, VERSION_EXTENT};

/// Time after which an unused space reservation is released. An owner normally uses a reservation as soon as
/// all copies have replied, or else renews it.
const RESERVATION_TIMEOUT: Duration = Duration::from_secs(10);
/// Divisor for the share of a disk's extents that forms the emergency reserve, up to `MAX_RESERVE_EXTENTS`.
const RESERVE_DIVISOR: u64 = 64;
const MAX_RESERVE_EXTENTS: u64 = 16;

impl Disk {
    /// Counts one more pending write for the extent.
    pub(crate) fn pending_add(&mut self, key: SegmentKey, extent: u32) {
        let Some(s) = self.segments.get_mut(&key) else { return };
        if s.needs_location(extent) {
            self.promised += 1;
        }
        *s.pending.entry(extent).or_insert(0) += 1;
        s.empty_extents.remove(&extent);
    }

    /// Removes a pending write of the extent after it was written back or discarded.
    pub(crate) fn pending_remove(&mut self, key: SegmentKey, extent: u32) {
        let Some(s) = self.segments.get_mut(&key) else { return };
        let Some(count) = s.pending.get_mut(&extent) else { return };
        *count -= 1;
        if *count == 0 {
            s.pending.remove(&extent);
            self.claim_ended(key, extent);
        }
    }

    /// Handles the end of a claim on the extent, that is, of a pending write or a reservation. After the last
    /// claim, releases the promised space or schedules an empty disk extent to be freed.
    fn claim_ended(&mut self, key: SegmentKey, extent: u32) {
        let Some(s) = self.segments.get_mut(&key).filter(|s| !s.claims(extent)) else { return };
        match s.extents.get(&extent) {
            Some(e) if e.location.is_some() => {
                if e.present == 0 {
                    s.empty_extents.insert(extent);
                    self.dirty.insert(key);
                }
            }
            _ => {
                let life = s.life;
                self.promise_ended(key, life, extent);
            }
        }
        self.retire_shadow(key, extent);
    }

    /// Releases the space promised to an unallocated extent that no longer needs it.
    pub(crate) fn promise_ended(&mut self, key: SegmentKey, life: u64, extent: u32) {
        self.promised -= 1;
        if let Some(round) = &mut self.round {
            round.promise_ended(key, life, extent);
        }
    }

    /// Reserves space for records after `after` that write to the extent. Returns the number of extents still
    /// available for new data.
    pub(crate) fn reserve_space(
        &mut self,
        now: Time,
        key: SegmentKey,
        extent: u32,
        after: Lsn,
    ) -> Result<u64, StoreRefusal> {
        self.expire_reservations(now);
        if extent == VERSION_EXTENT.0 {
            return self.check_version_space(key);
        }
        let (spare, unbacked) = (self.spare_extents(), self.has_unbacked_promises());
        let Some(s) = self.segments.get_mut(&key) else { return Err(StoreRefusal::Unknown) };
        let lacks_room =
            if s.needs_location(extent) { spare == 0 } else { unbacked && !s.has_location(extent) };
        if lacks_room {
            return Err(self.refuse_for_space());
        }
        if s.needs_location(extent) {
            self.promised += 1;
        }
        let until = now + RESERVATION_TIMEOUT;
        let kept = s.reservations.entry(extent).or_insert(Reservation { after, until });
        self.reservation_expiries.remove(&(kept.until, key, extent));
        self.reservation_expiries.insert((until, key, extent));
        *kept = Reservation { after: kept.after.max(after), until };
        s.empty_extents.remove(&extent);
        Ok(self.spare_extents())
    }

    /// Removes the extent's reservation when record `lsn` enters the log, if the reservation covers that LSN.
    /// The record's pending write holds the space from then on.
    pub(crate) fn consume_reservation(&mut self, key: SegmentKey, extent: u32, lsn: Lsn) {
        if let Some(s) = self.segments.get_mut(&key)
            && s.reservations.get(&extent).is_some_and(|k| lsn > k.after)
            && let Some(used) = s.reservations.remove(&extent)
        {
            self.reservation_expiries.remove(&(used.until, key, extent));
            self.claim_ended(key, extent);
        }
    }

    /// Releases reservations that were not used in time.
    pub(crate) fn expire_reservations(&mut self, now: Time) {
        while let Some(&(_, key, extent)) = self.reservation_expiries.first().filter(|first| first.0 <= now) {
            self.reservation_expiries.pop_first();
            self.segments.entry(key).and_modify(|s| _ = s.reservations.remove(&extent));
            self.claim_ended(key, extent);
        }
    }

    /// Returns the refusal for a request that lacks space. If extents can be freed soon, starts freeing them
    /// and returns `Later`; otherwise returns `Full`.
    pub(crate) fn refuse_for_space(&mut self) -> StoreRefusal {
        if self.retries.is_backing_full() || !self.will_free_extents() {
            return StoreRefusal::Full;
        }
        (self.writeback_due, self.space_wanted) = (true, true);
        StoreRefusal::Later
    }

    /// Returns true if more extents are promised to pending writes than are free.
    ///
    /// This happens only shortly after opening a disk. The replayed log may contain writes whose data was
    /// later discarded, and whose disk extents were reused. Space is promised to these writes until the log
    /// is written back, although they need none. Until then, new requests must not assume that promised space
    /// exists.
    pub(crate) fn has_unbacked_promises(&self) -> bool {
        self.promised > u64::from(self.extents.free()) + self.round.as_ref().map_or(0, Round::allocated)
    }

    /// Returns true if extents will become free soon, for example because:
    /// - Discarded data still occupies an extent or is promised one.
    /// - A dropped copy waits for its journal entry or for a writeback round to finish.
    /// - An extent temporarily occupies a second disk extent, its shadow (`shadow.rs`).
    fn will_free_extents(&self) -> bool {
        let holds = |s: &Segment, e: u32| s.has_location(e) || s.pending.contains_key(&e);
        let moves = |s: &Segment| s.shadows.keys().any(|e| s.has_location(*e));
        let frees = |s: &Segment| {
            let discard = |e: &LogEntry| matches!(e.record.body, RecordBody::Zero(_));
            !s.empty_extents.is_empty()
                || moves(s)
                || s.overlay.extents.iter().any(|(e, part)| holds(s, *e) && part.discards_data())
                || s.log.iter().rev().take_while(|e| e.record.position.lsn > s.commit).any(discard)
        };
        self.has_unbacked_promises()
            || !self.retired_locations.is_empty()
            || self.round.as_ref().is_some_and(|r| !r.dropped.is_empty())
            || self.journal.dropping().next().is_some()
            || self.upkeep.is_freeing()
            || self.segments.values().any(frees)
    }

    /// Returns the number of extents that are neither allocated nor promised.
    pub(crate) fn available_extents(&self) -> u64 {
        let taken_for_promises = self.round.as_ref().map_or(0, Round::allocated);
        (u64::from(self.extents.free()) + taken_for_promises).saturating_sub(self.promised)
    }

    /// Returns the number of available extents that new data may use, which excludes the reserves.
    pub(crate) fn spare_extents(&self) -> u64 {
        if self.retries.is_backing_full() {
            return 0;
        }
        self.available_extents().saturating_sub(self.reserve() + self.version_reserve())
    }

    /// Returns the size of the emergency reserve in extents. Only records may use the reserve.
    pub(crate) fn reserve(&self) -> u64 {
        (u64::from(self.extents.total()) / RESERVE_DIVISOR).min(MAX_RESERVE_EXTENTS)
    }

    /// Checks that there is space for `records`, and returns the number of new disk extents that they need.
    /// On `Full`, the caller must call [`Disk::refuse_for_space`], which may turn the refusal into `Later`.
    pub(crate) fn fits(&self, key: SegmentKey, records: &[Record]) -> Result<u64, StoreRefusal> {
        let Some(s) = self.segments.get(&key) else { return Err(StoreRefusal::Unknown) };
        // Refuse records that would only queue up, so that the owner learns why this copy lags.
        let is_batch = |token| matches!(self.purposes.get(token), Some((Purpose::Batch, _)));
        if self.retries.refused().any(|token| self.journal.blocked || is_batch(token)) {
            return Err(StoreRefusal::Full);
        }
        // Refuse changes that reached this copy without its consent, if their versions might not fit. They could
        // never leave the journal, and would block every segment of the disk.
        let changes_blocks = |r: &Record| matches!(r.body, RecordBody::Write(_) | RecordBody::Zero(_));
        let lacks_reserve =
            self.upkeep.keeping.contains(&key) && self.available_extents() <= self.version_reserve() / 2;
        if lacks_reserve && records.iter().any(changes_blocks) {
            return Err(StoreRefusal::Full);
        }
        let placeless: BTreeSet<u32> =
            records.iter().flat_map(written_extents).map(|e| e.0).filter(|e| !s.has_location(*e)).collect();
        if !placeless.is_empty() && self.has_unbacked_promises() {
            return Err(StoreRefusal::Full);
        }
        let fresh = placeless.into_iter().filter(|e| s.needs_location(*e)).count() as u64;
        // Deny the emergency reserve to an incomplete copy (a learner). The reserve is for records whose
        // space reservation was lost, and the owner makes no reservations on a learner.
        let reserve = if s.incomplete_since.is_some() { self.reserve() } else { 0 };
        if fresh > 0 && fresh > self.available_extents().saturating_sub(reserve) {
            return Err(StoreRefusal::Full);
        }
        // Limit the ring space of uncommitted records, because reclaiming a full ring needs room to copy them
        // forward. Records without data get a higher limit, because they free space.
        let cost: u64 = records.iter().map(journal_cost).sum();
        let limit = self.uncommitted_limit();
        let is_small = records.iter().all(|r| r.data_bytes() == 0);
        let most = if is_small { limit + self.ring.capacity() / 16 } else { limit };
        if self.uncommitted + cost <= most { Ok(fresh) } else { Err(StoreRefusal::Later) }
    }
}
