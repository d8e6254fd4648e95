//! Accepts or refuses everything that needs space: records, images, versions from other copies, and the
//! reservations with which an owner makes sure that it creates only records that its copies can store.

use super::{Claims, Space};
use crate::disk::Disk;
use crate::segment::Segment;
use holdfast_types::{
    DISCARD_EXTENT, Duration, EXTENT_BLOCKS, Lsn, Record, RecordBody, SegmentKey, StoreOutcome, StoreRefusal,
    Time, VERSION_EXTENT, WantedSpace,
};

/// Time after which an unused reservation is released. An owner normally uses a reservation as soon as all
/// copies have replied, or else renews it.
const RESERVATION_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of versions in a credit, unless the owner needs more.
const MAX_CREDIT_BLOCKS: u64 = 2048;
/// Divisor for the share of the spare space that all credits together may take, unless their owners need more. The same
/// divisor limits a single credit to a share of what the other credits have left.
const CREDIT_DIVISOR: u64 = 8;

impl Disk {
    /// Returns the number of extents that new data may use.
    pub(super) fn spare_extents(&self) -> u64 {
        self.space.available().saturating_sub(self.spared_extents())
    }

    /// Returns the number of available extents that only the records of complete copies may use.
    fn spared_extents(&self) -> u64 {
        if self.device.is_backing_full() { u64::MAX } else { self.space.reserve() }
    }

    /// Changes a copy's claims, or returns the refusal. See [`super::Space::try_edit`] for the numbers.
    fn admit(
        &mut self,
        key: SegmentKey,
        most: u64,
        spared: u64,
        change: impl Fn(&mut Claims, &Segment),
    ) -> Result<(), StoreRefusal> {
        let s = self.segments.get(&key).ok_or(StoreRefusal::Unknown)?;
        match self.space.try_edit(key, most, spared, |claims| change(claims, s)) {
            true => Ok(()),
            false => Err(self.refuse_for_space(most)),
        }
    }

    /// Charges `records`, which follow the log after it is truncated at `cut`. After a truncation, the caller must
    /// call [`super::Space::release_hold`].
    pub(crate) fn admit_records(
        &mut self,
        key: SegmentKey,
        cut: Option<Lsn>,
        records: &[Record],
    ) -> Result<(), StoreRefusal> {
        // The owner makes no reservations on a learner, so a learner cannot have lost a reservation.
        let is_learner = self.segments.get(&key).is_some_and(|s| s.incomplete_since.is_some());
        let spared = if is_learner { self.space.reserve() } else { 0 };
        let most =
            records.iter().filter_map(Record::range).map(|range| 2 * range.extents().count() as u64).sum();
        let before = self.space.promised;
        let versions = self.space.versions_of(key);
        self.admit(key, most, spared, |claims, s| {
            cut.into_iter().for_each(|after| claims.cut(s, after));
            records.iter().for_each(|record| claims.charge(s, record));
        })?;
        cut.into_iter().for_each(|_| self.space.hold(before));
        if let Some(discard) = records.iter().rfind(|record| matches!(record.body, RecordBody::Zero(_))) {
            let blocks = self.space.versions_of(key).saturating_sub(versions);
            self.space.discards.note_logged(key, discard.position.lsn, blocks);
        }
        Ok(())
    }

    /// Charges an image with data for each of `extents`, until [`Disk::release_images`].
    pub(crate) fn admit_images(&mut self, key: SegmentKey, extents: &[u32]) -> Result<(), StoreRefusal> {
        if self.device.is_backing_full() {
            return Err(StoreRefusal::Full);
        }
        self.admit(key, extents.len() as u64, self.spared_extents(), |claims, s| {
            extents.iter().for_each(|extent| claims.count_images(s, *extent, 1));
        })
    }

    pub(crate) fn release_images(&mut self, key: SegmentKey, extents: &[u32]) {
        let Some(s) = self.segments.get(&key) else { return };
        self.space.edit(key, |claims| extents.iter().for_each(|extent| claims.count_images(s, *extent, -1)));
        self.release_unclaimed(key);
    }

    /// Charges versions from another copy, until [`super::Space::note_versions`].
    pub(crate) fn admit_versions(&mut self, key: SegmentKey, count: u64) -> Result<(), StoreRefusal> {
        self.admit(key, count, self.spared_extents(), |claims, _| claims.installs += count)
    }

    /// Lets a learner keep versions from now on, if there is space for those that its log needs.
    pub(crate) fn close_gap(&mut self, key: SegmentKey) -> Result<(), StoreRefusal> {
        let Some(gap) = self.segments.get_mut(&key).and_then(|s| s.versions.gap_until.take()) else {
            return Ok(());
        };
        let admitted = self.admit(key, u64::MAX, 0, |claims, s| claims.charge_log(s));
        if admitted.is_err() {
            // Nothing is charged while the gap lasts, so writeback will shorten the log.
            if let Some(s) = self.segments.get_mut(&key) {
                s.versions.gap_until = Some(gap);
            }
            self.writeback.request_round();
        }
        admitted.map_err(|_| StoreRefusal::Later)
    }

    /// Reserves space for records after `after`.
    ///
    /// An owner asks for one extent, or for the versions that a change of `range` would create. In the second case it also
    /// gets a credit: a number of further versions that it may cause without asking again. Reservations expire after a
    /// timeout.
    pub(crate) fn reserve_space(
        &mut self,
        now: Time,
        key: SegmentKey,
        wanted: WantedSpace,
        after: Lsn,
    ) -> Result<StoreOutcome, StoreRefusal> {
        self.expire_reservations(now);
        let until = now + RESERVATION_TIMEOUT;
        let spared = self.spared_extents();
        let must_wait = matches!(wanted, WantedSpace::Versions { is_discard: true, .. })
            && self.must_discard_wait(now, key, after);

        let credit = match wanted {
            WantedSpace::Extent(extent) => {
                // A clone needs its discard bits in order to free space.
                let spared = if extent == DISCARD_EXTENT { spared / 2 } else { spared };
                self.admit(key, 1, spared, |claims, segment| {
                    claims.reserve_extent(segment, extent.0, after, until)
                })?;
                self.space.expiries.push_back((until, key, extent.0));
                0
            }
            // A deleted snapshot needs no versions, so any credit is free.
            WantedSpace::Versions { snapshot, .. } if self.segments[&key].versions.has_deleted(snapshot) => {
                MAX_CREDIT_BLOCKS
            }
            WantedSpace::Versions { .. } if self.device.is_backing_full() => return Err(StoreRefusal::Full),
            WantedSpace::Versions { .. } if must_wait => {
                self.writeback.request_round();
                return Err(StoreRefusal::Backlog);
            }
            WantedSpace::Versions { snapshot, range, is_discard, blocks } => {
                let none = Claims::default();
                let claims = self.space.copies.get(&key).unwrap_or(&none);
                let segment = &self.segments[&key];
                // A copy that lacks the snapshot's boundary counts even the holes of `range`. It may have enough space
                // once it has caught up, so it defers the request. A discard may cover a whole segment of holes, and
                // therefore waits without a limit.
                let lags = claims.last_boundary(segment).snapshot < snapshot;
                let deferral = if is_discard { StoreRefusal::Backlog } else { StoreRefusal::Later };

                // A lagging copy keeps its earlier credits. Count them like the credits of other copies, or repeated
                // requests would accumulate credit.
                let kept = claims.kept_credit(segment, after, blocks.into());
                let own_extents = claims.credited_beyond(kept);
                let room = claims.spare_room().saturating_sub(kept);

                // All credits together get a fraction of the free extents, and this copy gets a fraction of what the
                // others have left. It gets at least the blocks that it asked for.
                let all = (self.spare_extents() + self.space.credited) / CREDIT_DIVISOR;
                let extents = all.saturating_sub(self.space.credited - own_extents).div_ceil(CREDIT_DIVISOR);
                let share = (extents * u64::from(EXTENT_BLOCKS)).max(room.saturating_sub(range.count.into()));
                let credit = share.min(MAX_CREDIT_BLOCKS).max(blocks.into());

                let most = (credit + u64::from(range.count)).div_ceil(EXTENT_BLOCKS.into());
                let versions = claims.versions_for(segment, range, snapshot);
                let admitted = self.admit(key, most, spared, |claims, segment| {
                    claims.reserve_versions(segment, credit + versions, after, blocks.into(), until)
                });
                // A hung disk does not catch up, so it must not hold the other copies back. Its grant binds no more than
                // one that expires during the hang.
                if !(lags && self.device.is_silent()) {
                    admitted.map_err(|refusal| if lags { deferral } else { refusal })?;
                }

                self.space.expiries.push_back((until, key, VERSION_EXTENT.0));
                if is_discard {
                    self.expect_discard(key, after, versions, until);
                }
                credit
            }
        };

        Ok(StoreOutcome::SpaceReserved { spare: self.spare_extents(), credit: credit as u32 })
    }

    /// Releases reservations that were not used in time.
    pub(crate) fn expire_reservations(&mut self, now: Time) {
        while let Some((_, key, extent)) = self.space.expiries.pop_front_if(|(until, ..)| *until <= now) {
            let Some(s) = self.segments.get(&key) else { continue };
            self.space.edit(key, |claims| claims.expire(s, extent, now));
            self.release_unclaimed(key);
        }
    }

    /// Returns the refusal for a request that may need `wanted` extents. If extents can be freed soon, starts freeing them
    /// and returns `Later`; otherwise returns `Full`.
    fn refuse_for_space(&mut self, wanted: u64) -> StoreRefusal {
        if self.device.is_backing_full() || !self.will_free_extents() {
            return StoreRefusal::Full;
        }
        self.space.wanted = self.space.wanted.max(wanted);
        self.writeback.request_round();
        StoreRefusal::Later
    }

    /// Returns true if extents may become available soon, for example because:
    /// - Discarded data still occupies an extent or is promised one.
    /// - An extent temporarily occupies a second disk extent, its shadow (`shadow.rs`).
    /// - Records are charged for versions that they may not need.
    fn will_free_extents(&mut self) -> bool {
        let Space { active, copies, .. } = &mut self.space;
        active.retain(|key| {
            let Some((s, claims)) = self.segments.get(key).zip(copies.get_mut(key)) else { return true };
            claims.is_active = claims.may_shrink() || !s.is_at_rest();
            claims.is_active
        });

        let space = &self.space;
        space.holds > 0
            || !space.retired.is_empty()
            || space.page_shortage() == Some(true)
            || self.upkeep.is_freeing()
            || space.active.iter().any(|key| self.will_copy_free_extents(*key))
    }

    pub(super) fn will_copy_free_extents(&self, key: SegmentKey) -> bool {
        let Some(s) = self.segments.get(&key) else { return false };
        let holds = |extent: u32| s.has_location(extent) || self.space.wants_location(key, extent);
        let mut uncommitted = s.log.iter().rev().take_while(|e| e.record.position.lsn > s.commit);
        self.space.copies.get(&key).is_some_and(Claims::may_shrink)
            || !s.empty_extents.is_empty()
            || s.shadows.extents().any(|extent| s.has_location(extent))
            || s.overlay.extents.iter().any(|(extent, part)| holds(*extent) && part.discards_data())
            || uncommitted.any(|e| matches!(e.record.body, RecordBody::Zero(_)))
    }
}

impl Segment {
    /// Returns true if writeback has nothing to do for this copy.
    fn is_at_rest(&self) -> bool {
        self.settled == self.last().lsn
            && self.overlay.is_empty()
            && self.empty_extents.is_empty()
            && self.shadows.extents().next().is_none()
    }
}
