//! The only owner of a disk's extents and pages (docs/design/store.md#space). It keeps one invariant:
//!
//! **The free extents and pages cover the worst-case need of every record that is not durably applied.**
//!
//! A record is charged when it is appended, and never credited with what it may free. Its charge ends, and what it
//! has freed becomes reusable, when a durable page or state entry says that it is applied. Replay skips such
//! records, so it never needs more than the first execution had, and writeback never lacks space.
//!
//! A disk that acknowledges a page write and drops it takes that back: after a crash, replay needs up to one extent
//! more for each such write. So does the loss of both slots of a page that no state entry lists yet. A part of the
//! emergency reserve is therefore never promised.
//!
//! - [`claims`] computes one copy's need.
//! - [`admission`] accepts or refuses what adds to it.
//! - [`shadow`] lends free extents to bulk writes.

mod admission;
#[cfg(any(test, feature = "testing"))]
mod check;
mod claims;
mod discards;
mod shadow;
mod slots;

#[cfg(any(test, feature = "testing"))]
pub use check::SpaceError;
pub(crate) use shadow::{ExtentPlan, Shadows, WritebackTarget};

use crate::api::Usage;
use crate::disk::Disk;
use crate::format::page::BlockSet;
use crate::hinted_map::HintedMap;
use crate::layout::Layout;
use crate::segment::Segment;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use claims::{Claims, Need};
use holdfast_types::{Boundary, EXTENT_BLOCKS, Lsn, SegmentKey, Time};
use slots::Slots;

/// Divisor for the share of a disk's extents that forms the emergency reserve, up to `MAX_RESERVE_EXTENTS`.
const RESERVE_DIVISOR: u64 = 64;
const MAX_RESERVE_EXTENTS: u64 = 16;
/// Divisor for the share of the emergency reserve that only a replay after dropped page writes may use.
const REPLAY_MARGIN_DIVISOR: u64 = 4;

/// A disk extent or a page that its copy no longer uses, but that a crash or a write in flight could still touch.
#[derive(Clone, Copy, Debug)]
struct Retired {
    key: SegmentKey,
    life: u64,
    location: Option<u32>,
    page: Option<u32>,
}

/// The extents and pages of a disk.
#[derive(Debug)]
pub(crate) struct Space {
    extents: Slots,
    pages: Slots,
    copies: HintedMap<SegmentKey, Claims>,
    /// The copies whose claims or empty extents have changed since they were last found idle. No other copy is about to
    /// free space.
    active: BTreeSet<SegmentKey>,
    /// The need of all copies, plus `held`.
    promised: Need,
    /// Number of promised extents that only credits need.
    credited: u64,
    /// The need of records that have left the log, and that a crash would bring back. It is released when the
    /// last of `holds` journal entries is durable.
    held: Need,
    holds: u32,
    /// The times at which reservations may expire, in ascending order, as (time, segment, extent).
    expiries: VecDeque<(Time, SegmentKey, u32)>,
    retired: Vec<Retired>,
    discards: discards::Discards,
    /// Number of shadows of all copies.
    shadows: usize,
    /// Number of spare extents that a refused request may need, or zero once that request no longer matters.
    wanted: u64,
}

impl Space {
    pub(crate) fn new(layout: &Layout) -> Self {
        Self {
            extents: Slots::new(layout.extent_count()),
            pages: Slots::new(layout.pages()),
            copies: HintedMap::default(),
            active: BTreeSet::new(),
            promised: Need::default(),
            credited: 0,
            held: Need::default(),
            holds: 0,
            expiries: VecDeque::new(),
            retired: Vec::new(),
            discards: Default::default(),
            shadows: 0,
            wanted: 0,
        }
    }

    /// Returns the figures of [`Usage`] that concern extents and pages. Retired extents count as free, because they are
    /// freed as soon as a request needs them.
    pub(crate) fn usage(&self) -> Usage {
        let free = self.free();
        let left = self.free().minus(self.promised);
        let retired = self.retired.iter().filter(|retired| retired.location.is_some()).count() as u64;
        Usage {
            extents_total: self.extents.total().into(),
            extents_free: free.extents + retired,
            extents_for_new_data: (left.extents + retired).min(left.pages).saturating_sub(self.reserve()),
            pages_used: u64::from(self.pages.total()) - free.pages,
            ..Usage::default()
        }
    }

    /// Returns the time at which the next reservation may expire.
    pub(crate) fn next_expiry(&self) -> Option<Time> {
        self.expiries.front().map(|(until, ..)| *until)
    }

    fn free(&self) -> Need {
        Need { extents: self.extents.free().into(), pages: self.pages.free().into() }
    }

    /// Returns the number of extents, each with a page, that are neither allocated nor promised.
    fn available(&self) -> u64 {
        let left = self.free().minus(self.promised);
        left.extents.min(left.pages)
    }

    /// Returns the size of the emergency reserve in extents. It serves only records whose reservation was lost
    /// through a restart or the loss of their owner.
    fn reserve(&self) -> u64 {
        (u64::from(self.extents.total()) / RESERVE_DIVISOR).min(MAX_RESERVE_EXTENTS)
    }

    /// Changes a copy's claims without checking that the disk has space for them.
    fn edit<T>(&mut self, key: SegmentKey, change: impl FnOnce(&mut Claims) -> T) -> T {
        let claims = self.copies.get_or_default(key);
        if !core::mem::replace(&mut claims.is_active, true) {
            self.active.insert(key);
        }

        let before = claims.need();
        let credited = claims.credited_extents();
        let result = change(claims);
        self.credited = self.credited - credited + claims.credited_extents();
        self.promised = self.promised.minus(before).plus(claims.need());
        result
    }

    /// Notes that writeback may free one of a copy's extents, although its claims have not changed.
    pub(crate) fn note_emptied(&mut self, key: SegmentKey) {
        self.edit(key, |_| ());
    }

    /// Changes a copy's claims, but only if their need does not grow or `spared` extents remain available. `most` is an
    /// upper bound of the additional extents that the change needs.
    fn try_edit(&mut self, key: SegmentKey, most: u64, spared: u64, change: impl Fn(&mut Claims)) -> bool {
        let spared = spared.max(self.reserve() / REPLAY_MARGIN_DIVISOR);
        if self.available() < most.saturating_add(spared) {
            let mut trial = self.copies.get(&key).cloned().unwrap_or_default();
            let before = trial.need();
            change(&mut trial);
            let more = trial.need().minus(before);
            let left = self.free().minus(self.promised).minus(Need { extents: spared, pages: spared });
            if more.minus(left) != Need::default() {
                return false;
            }
        }
        self.edit(key, change);
        true
    }

    /// Keeps the earlier need `before` reserved until the journal entry that has lowered the need is durable.
    fn hold(&mut self, before: Need) {
        let released = before.minus(self.promised);
        self.held = self.held.plus(released);
        self.promised = self.promised.plus(released);
        self.holds += 1;
    }

    /// Notes that the entry of a truncation, a reset or a drop is durable.
    pub(crate) fn release_hold(&mut self) {
        self.holds -= 1;
        if self.holds == 0 {
            self.promised = self.promised.minus(core::mem::take(&mut self.held));
        }
    }

    /// Releases the claims of a log that is about to be reset. The caller must call [`Space::release_hold`].
    pub(crate) fn forget_log(&mut self, key: SegmentKey, s: &Segment) {
        let before = self.promised;
        self.edit(key, |claims| claims.cut(s, Lsn(0)));
        self.hold(before);
    }

    /// Releases the claims of a dropped copy and retires all that it holds. The caller must call
    /// [`Space::release_hold`].
    pub(crate) fn forget_copy(&mut self, key: SegmentKey, s: &Segment) {
        let before = self.promised;
        self.edit(key, |claims| *claims = Claims::default());
        self.copies.remove(&key);
        self.active.remove(&key);
        self.hold(before);
        s.extents.values().for_each(|entry| self.retire(key, s.life, entry.location, Some(entry.page)));
        for location in s.shadows.locations() {
            self.shadows -= 1;
            self.retire(key, s.life, Some(location), None);
        }
    }

    /// Marks a page as used while the disk is opened. Returns false if it is used already or does not exist.
    pub(crate) fn adopt_page(&mut self, page: u32) -> bool {
        self.pages.take_this(page)
    }
    /// Works like [`Space::adopt_page`] for a disk extent.
    pub(crate) fn adopt_location(&mut self, location: u32) -> bool {
        self.extents.take_this(location)
    }
    /// Reverses [`Space::adopt_page`] and [`Space::adopt_location`].
    pub(crate) fn withdraw(&mut self, page: u32, location: Option<u32>) {
        self.pages.release(page);
        location.into_iter().for_each(|location| self.extents.release(location));
    }
    pub(crate) fn is_location_free(&self, location: u32) -> bool {
        self.extents.is_free(location)
    }
    /// Charges the log of a copy that was found on the disk.
    pub(crate) fn adopt_log(&mut self, key: SegmentKey, s: &Segment) {
        self.edit(key, |claims| claims.charge_log(s));
        self.note_versions(key, s, 0);
    }

    /// Returns the number of versions that a copy's unapplied records may need.
    fn versions_of(&self, key: SegmentKey) -> u64 {
        self.copies.get(&key).map_or(0, Claims::versions)
    }

    /// Returns true if a record, an image or a reservation needs the extent's page.
    pub(crate) fn is_claimed(&self, key: SegmentKey, extent: u32) -> bool {
        self.copies.get(&key).is_some_and(|claims| claims.has(extent))
    }
    /// Returns true if a write, an image or a reservation needs a disk extent for the extent.
    pub(crate) fn wants_location(&self, key: SegmentKey, extent: u32) -> bool {
        self.copies.get(&key).is_some_and(|claims| claims.wants_location(extent))
    }
    pub(crate) fn is_wanted(&self) -> bool {
        self.wanted > 0
    }

    /// Takes a disk extent if `location` is set, and a page if `page` is set. Takes nothing unless all that is requested
    /// is free.
    fn take(&mut self, location: bool, page: bool) -> Option<(Option<u32>, Option<u32>)> {
        let need = Need { extents: location.into(), pages: page.into() };
        let taken = |slots: &mut Slots, is_needed: bool| is_needed.then(|| slots.take()).flatten();
        (need.minus(self.free()) == Need::default())
            .then(|| (taken(&mut self.extents, location), taken(&mut self.pages, page)))
    }

    /// Allocates the disk extent and the page that were promised to an extent, as far as they are asked for.
    /// Returns `None` only if damage to pages has broken the promise.
    pub(crate) fn allocate(
        &mut self,
        key: SegmentKey,
        s: &Segment,
        extent: u32,
        location: bool,
        page: bool,
    ) -> Option<(Option<u32>, Option<u32>)> {
        let taken = self.take(location, page)?;
        self.edit(key, |claims| claims.note_allocated(s, extent, location, page));
        Some(taken)
    }

    /// Allocates a page for tombstones, but only while each free disk extent still has a page.
    pub(crate) fn allocate_spare_page(&mut self) -> Option<u32> {
        let is_spare = self.free().pages > self.free().extents.max(self.promised.pages);
        is_spare.then(|| self.pages.take())?
    }

    /// Allocates a version extent, and a page for it if one is asked for. Returns `None` if the copy has no claim
    /// to one and none is available.
    ///
    /// The margin for replay limits only promises, so this allocation may use it. Writeback has no claim if damage has
    /// destroyed the free positions that it relied on, and would then stall without the margin.
    pub(crate) fn allocate_version_extent(
        &mut self,
        key: SegmentKey,
        page: bool,
    ) -> Option<(Option<u32>, Option<u32>)> {
        let is_promised = self.copies.get(&key).is_some_and(|claims| claims.version_extents() > 0);
        let taken = (is_promised || self.available() > 0).then(|| self.take(true, page))??;
        self.edit(key, |claims| {
            claims.room += u64::from(EXTENT_BLOCKS);
            claims.idle_pages = claims.idle_pages.saturating_sub((!page).into());
        });
        Some(taken)
    }

    /// Sets aside the free positions that a compaction fills or closes. Returns false if records may need them.
    pub(crate) fn begin_compaction(&mut self, key: SegmentKey) -> bool {
        self.try_edit(key, 1, 0, |claims| claims.room = claims.room.saturating_sub(EXTENT_BLOCKS.into()))
    }

    /// Notes that an extent's page is durable. See [`Claims::note_page`].
    pub(crate) fn note_page(
        &mut self,
        key: SegmentKey,
        s: &Segment,
        extent: u32,
        older: impl FnOnce(Boundary) -> BlockSet,
    ) {
        self.edit(key, |claims| claims.note_page(s, extent, older));
    }

    /// Notes that a copy's version extents have changed, and that `installed` versions no longer wait. The pages
    /// of the extents that the new versions came from must be durable.
    pub(crate) fn note_versions(&mut self, key: SegmentKey, s: &Segment, installed: u64) {
        self.edit(key, |claims| {
            claims.room = s.versions.room();
            claims.installs -= installed;
            // An emptied version extent no longer offers free positions. Its disk extent is free again, but its page is
            // not.
            claims.idle_pages =
                s.idle_version_extents().take(claims.version_extents() as usize).count() as u64;
        });
    }

    /// Stops counting on the pages of a copy's emptied version extents, so that they may be freed. Returns false if
    /// its records need them.
    pub(crate) fn release_idle_pages(&mut self, key: SegmentKey) -> bool {
        self.try_edit(key, u64::MAX, 0, |claims| claims.idle_pages = 0)
    }

    /// Notes that a state entry has durably recorded the deletion of snapshots.
    pub(crate) fn note_deletions(&mut self, key: SegmentKey, s: &Segment) {
        self.edit(key, |claims| claims.note_deletions(s));
    }

    /// Hands back a disk extent, a page or both. [`Disk::free_retired`] frees them as soon as that is safe.
    pub(crate) fn retire(&mut self, key: SegmentKey, life: u64, location: Option<u32>, page: Option<u32>) {
        if location.is_some() || page.is_some() {
            self.retired.push(Retired { key, life, location, page });
        }
    }

    /// Frees a page that has been erased.
    pub(crate) fn release_page(&mut self, page: u32) {
        self.pages.release(page);
    }

    /// Returns `Some` if pages that hold only tombstones should be freed. The value is true if new data needs those pages.
    pub(crate) fn page_shortage(&self) -> Option<bool> {
        let free = self.free();
        let spare = u64::from(self.pages.total() - self.extents.total());
        (free.pages < free.extents + spare / 2).then_some(free.pages < free.extents)
    }
}

impl Disk {
    /// Frees the retired space that no record points to, no round may write to, and no crash can give back to a
    /// dropped copy.
    pub(crate) fn free_retired(&mut self) {
        let mut verdicts = BTreeMap::new();
        let is_free = |r: &mut Retired| {
            let copy = self.segments.get(&r.key).filter(|s| s.life == r.life);
            let is_busy = *verdicts.entry((r.key, r.life)).or_insert_with(|| {
                self.writeback.may_write_to(r.key) || copy.is_none() && self.journal.is_dropping(r.key)
            });
            !is_busy && !copy.zip(r.location).is_some_and(|(s, location)| s.shadows.is_pinned(location))
        };
        let Space { retired, extents, pages, .. } = &mut self.space;
        for Retired { location, page, .. } in retired.extract_if(.., is_free) {
            location.into_iter().for_each(|location| extents.release(location));
            page.into_iter().for_each(|page| pages.release(page));
        }
    }

    /// Handles the extents of a copy that no longer want a location: gives up their shadows, and lets writeback
    /// free those that are empty.
    pub(crate) fn release_unclaimed(&mut self, key: SegmentKey) {
        let ended = self.space.copies.get_mut(&key).map(|claims| core::mem::take(&mut claims.ended));
        for extent in ended.into_iter().flatten() {
            let Some(s) = self.segments.get_mut(&key).filter(|_| !self.space.wants_location(key, extent))
            else {
                continue;
            };
            if s.extents.get(extent).is_some_and(|entry| entry.location.is_some() && entry.present == 0) {
                s.empty_extents.insert(extent);
                self.space.note_emptied(key);
                self.writeback.note_dirty(key);
            }
            self.retire_shadow(key, extent);
        }
    }
}
