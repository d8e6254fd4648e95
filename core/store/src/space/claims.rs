//! The worst-case need for space of one copy's unapplied records, its installs and its owner's reservations.
//!
//! A write needs a disk extent and a page, unless its extent has them. After a snapshot's boundary, a write or a
//! discard also needs a version of each older block that it covers. Memory knows only how many such blocks an extent
//! holds, so the need starts as an upper bound and shrinks when writeback has seen the page.

use crate::format::page::BlockSet;
use crate::segment::{ExtentEntry, Segment};
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use holdfast_types::{
    BlockRange, Boundary, EXTENT_BLOCKS, ExtentIndex, Lsn, Record, RecordBody, SnapshotNumber, Time,
};

/// An amount of space.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Need {
    pub extents: u64,
    pub pages: u64,
}

impl Need {
    pub(super) fn plus(self, other: Need) -> Need {
        Need { extents: self.extents + other.extents, pages: self.pages + other.pages }
    }
    /// Subtracts each amount, down to zero.
    pub(super) fn minus(self, other: Need) -> Need {
        Need {
            extents: self.extents.saturating_sub(other.extents),
            pages: self.pages.saturating_sub(other.pages),
        }
    }
}

/// The unapplied records of one extent between two boundaries.
#[derive(Clone, Copy, Debug, Default)]
struct Group {
    after: Boundary,
    last: Lsn,
    /// The LSN of the last write, or zero if no write is unapplied.
    last_write: Lsn,
    /// The blocks that may need a version.
    covered: BlockSet,
    /// Upper bound of the number of blocks in the extent that precede the boundary.
    older: u32,
}

/// The needs of one extent.
#[derive(Clone, Debug, Default)]
struct Claim {
    groups: Vec<Group>,
    /// Number of images that wait for writeback.
    images: u32,
    /// The LSN after which a reserved write will arrive, and the time at which the reservation expires.
    reservation: Option<(Lsn, Time)>,
    has_location: bool,
    has_page: bool,
}

impl Claim {
    fn expects_data(&self) -> bool {
        self.images > 0 || self.groups.iter().any(|group| group.last_write > Lsn(0))
    }
    fn wants_location(&self) -> bool {
        self.reservation.is_some() || self.expects_data()
    }
    fn need(&self) -> Need {
        let lacks = |has: bool| u64::from(!has && self.wants_location());
        Need { extents: lacks(self.has_location), pages: lacks(self.has_page) }
    }
    fn versions(&self) -> u64 {
        self.groups.iter().map(|group| u64::from(group.covered.count().min(group.older))).sum()
    }
    fn note_entry(&mut self, entry: Option<ExtentEntry>) {
        self.has_location = entry.is_some_and(|e| e.location.is_some());
        self.has_page = entry.is_some();
    }
}

/// Versions that are reserved for the records after an LSN.
#[derive(Clone, Copy, Debug)]
struct Credit {
    after: Lsn,
    blocks: u64,
    until: Time,
}

/// The needs of one copy.
#[derive(Clone, Debug, Default)]
pub(super) struct Claims {
    extents: BTreeMap<u32, Claim>,
    /// The sums over `extents`.
    live: Need,
    versions: u64,
    /// A credit lasts until the log reaches the next one.
    credits: VecDeque<Credit>,
    /// Number of versions from other copies that wait for writeback.
    pub installs: u64,
    /// Number of free positions in the copy's version extents.
    pub room: u64,
    /// Number of pages of emptied version extents that further version extents will reuse.
    pub idle_pages: u64,
    /// The last boundary in the log, which need not be committed.
    logged: Boundary,
    /// Extents that no longer need a disk extent, and that the disk has not handled yet.
    pub ended: Vec<u32>,
    /// True if the copy is listed as active, which saves a lookup for each record.
    pub is_active: bool,
}

impl Claims {
    /// Returns the number of further version extents that the copy may need.
    pub(super) fn version_extents(&self) -> u64 {
        self.extents_with(self.credits.iter().map(|credit| credit.blocks).sum())
    }

    /// Returns how many of [`Claims::version_extents`] only the credits need.
    pub(super) fn credited_extents(&self) -> u64 {
        self.credited_beyond(0)
    }

    /// Returns how many of [`Claims::credited_extents`] become free if only `kept` blocks of the credits remain.
    pub(super) fn credited_beyond(&self, kept: u64) -> u64 {
        self.version_extents() - self.extents_with(kept)
    }

    /// Returns the number of further version extents that the copy may need with `credit` blocks of credit.
    fn extents_with(&self, credit: u64) -> u64 {
        (self.versions + self.installs + credit).saturating_sub(self.room).div_ceil(EXTENT_BLOCKS.into())
    }

    /// Returns the number of free positions that no record or install needs.
    pub(super) fn spare_room(&self) -> u64 {
        self.room.saturating_sub(self.versions + self.installs)
    }

    pub(super) fn need(&self) -> Need {
        let versions = self.version_extents();
        self.live.plus(Need { extents: versions, pages: versions.saturating_sub(self.idle_pages) })
    }

    pub(super) fn has(&self, extent: u32) -> bool {
        self.extents.contains_key(&extent)
    }
    pub(super) fn wants_location(&self, extent: u32) -> bool {
        self.extents.get(&extent).is_some_and(Claim::wants_location)
    }
    pub(super) fn versions(&self) -> u64 {
        self.versions
    }
    /// Returns true if writeback may show that fewer versions are needed.
    pub(super) fn may_shrink(&self) -> bool {
        self.versions > 0
    }

    fn edit(&mut self, s: &Segment, extent: u32, change: impl FnOnce(&mut Claim)) {
        let claim = self.extents.entry(extent).or_default();
        let need = claim.need();
        let versions = claim.versions();
        let wanted = claim.wants_location();
        if !wanted {
            claim.note_entry(s.extents.get(extent));
        }
        change(claim);
        self.live = self.live.minus(need).plus(claim.need());
        self.versions = self.versions - versions + claim.versions();
        if !claim.wants_location() {
            self.ended.extend(wanted.then_some(extent));
            if claim.groups.is_empty() {
                self.extents.remove(&extent);
            }
        }
    }

    fn edit_all(&mut self, s: &Segment, mut change: impl FnMut(u32, &mut Claim)) {
        let extents: Vec<u32> = self.extents.keys().copied().collect();
        extents.into_iter().for_each(|extent| self.edit(s, extent, |claim| change(extent, claim)));
    }

    /// Returns an upper bound of the number of an extent's blocks that need versions if they change after `after`.
    fn older_blocks(&self, s: &Segment, extent: u32, after: Boundary) -> u32 {
        let claim = self.extents.get(&extent);
        match claim.and_then(|claim| claim.groups.last().filter(|group| group.after == after)) {
            Some(group) => group.older,
            None if !s.versions.may_keep(after.snapshot) => 0,
            None if claim.is_some_and(Claim::expects_data) => EXTENT_BLOCKS,
            None => s
                .extents
                .get(extent)
                .map_or(0, |e| if after.lsn >= e.newest { e.present } else { e.older.into() }),
        }
    }

    /// Charges a record that enters the log. It uses up the reservations that were made for it.
    ///
    /// For each extent, the charge records which blocks the record covers, grouped by the snapshot boundary that it
    /// follows. Blocks from before that boundary (`older`) need versions. A credit is a reserved number of versions.
    pub(super) fn charge(&mut self, segment: &Segment, record: &Record) {
        let lsn = record.position.lsn;
        let before = self.versions;
        let is_write = matches!(record.body, RecordBody::Write(_));
        let after = segment.versions.follow(&mut self.logged, record);

        for (ExtentIndex(extent), part) in segment.unapplied_parts(record) {
            let older = self.older_blocks(segment, extent, after);

            // A discard needs space only for versions.
            if !is_write && older == 0 {
                continue;
            }

            self.edit(segment, extent, |claim| {
                let mut group = claim.groups.pop_if(|group| group.after == after).unwrap_or(Group {
                    after,
                    older,
                    ..Group::default()
                });
                group.last = lsn;
                group.covered.insert(part);
                if is_write {
                    group.last_write = lsn;
                    claim.reservation.take_if(|(after, _)| *after < lsn);
                }
                claim.groups.push(group);
            });
        }

        // Drop the credits that a later one has superseded, and pay for the new versions from the current one.
        while self.credits.get(1).is_some_and(|next| next.after < lsn) {
            self.credits.pop_front();
        }
        if let Some(credit) = self.credits.front_mut().filter(|credit| credit.after < lsn) {
            credit.blocks = credit.blocks.saturating_sub(self.versions - before);
        }
    }

    /// Charges all unapplied records of the log anew.
    pub(super) fn charge_log(&mut self, s: &Segment) {
        self.cut(s, Lsn(0));
        let credits = core::mem::take(&mut self.credits);
        s.unsettled().for_each(|record| self.charge(s, record));
        self.credits = credits;
    }

    /// Releases what only the records after `after` need.
    pub(super) fn cut(&mut self, s: &Segment, after: Lsn) {
        let mut ends: BTreeMap<(u32, Boundary), (Lsn, Lsn)> = BTreeMap::new();
        self.logged = Boundary::default();
        for record in s.unsettled().take_while(|record| record.position.lsn <= after) {
            let boundary = s.versions.follow(&mut self.logged, record);
            for (extent, _) in s.unapplied_parts(record) {
                let (last, last_write) = ends.entry((extent.0, boundary)).or_default();
                *last = record.position.lsn;
                *last_write = if matches!(record.body, RecordBody::Write(_)) { *last } else { *last_write };
            }
        }
        self.edit_all(s, |extent, claim| {
            claim.groups.retain_mut(|group| {
                let end = ends.get(&(extent, group.after));
                end.inspect(|end| (group.last, group.last_write) = **end).is_some()
            });
        });
    }

    /// Releases the charges of the records that the extent's durable page contains. `older` returns the blocks of that
    /// page that precede a boundary and have no version yet.
    pub(super) fn note_page(&mut self, s: &Segment, extent: u32, older: impl FnOnce(Boundary) -> BlockSet) {
        let Some(entry) = s.extents.get(extent) else { return };
        self.edit(s, extent, |claim| {
            claim.note_entry(Some(entry));
            claim.groups.retain(|group| group.last > entry.applied);
            for group in claim.groups.iter_mut().filter(|group| group.last_write <= entry.applied) {
                group.last_write = Lsn(0);
            }
            // Only the first group is known to overwrite the blocks as this page describes them.
            if let Some(group) = claim.groups.first_mut().filter(|group| group.older > 0 && claim.images == 0)
            {
                let older = older(group.after);
                group.covered = group.covered.and(older);
                group.older = group.older.min(older.count());
            }
        });
    }

    /// Releases the versions of snapshots that are durably deleted.
    pub(super) fn note_deletions(&mut self, s: &Segment) {
        self.edit_all(s, |_, claim| {
            let groups = claim.groups.iter_mut().filter(|group| !s.versions.may_keep(group.after.snapshot));
            groups.for_each(|group| group.older = 0);
        });
    }

    /// Records that writeback has allocated a disk extent, a page or both for the extent.
    pub(super) fn note_allocated(&mut self, s: &Segment, extent: u32, location: bool, page: bool) {
        self.edit(s, extent, |claim| {
            claim.has_location |= location;
            claim.has_page |= page;
        });
    }

    /// Adds to the number of images that wait for the extent's writeback.
    pub(super) fn count_images(&mut self, s: &Segment, extent: u32, change: i32) {
        self.edit(s, extent, |claim| claim.images = claim.images.saturating_add_signed(change));
    }

    pub(super) fn reserve_extent(&mut self, s: &Segment, extent: u32, after: Lsn, until: Time) {
        self.edit(s, extent, |claim| {
            claim.reservation =
                Some((claim.reservation.map_or(after, |(earlier, _)| after.max(earlier)), until));
        });
    }

    /// Returns the last snapshot boundary in the copy's log.
    pub(super) fn last_boundary(&self, s: &Segment) -> Boundary {
        self.logged.max(s.versions.boundary_before(Lsn(u64::MAX)))
    }

    /// Returns an upper bound of the versions that a change of `range` needs after the boundary of `snapshot`.
    pub(super) fn versions_for(&self, s: &Segment, range: BlockRange, snapshot: SnapshotNumber) -> u64 {
        let after = self.last_boundary(s);
        if after.snapshot < snapshot {
            // This copy lags, so it does not know what precedes the boundary.
            return range.count.into();
        }
        range.by_extent().map(|(e, part)| u64::from(part.count.min(self.older_blocks(s, e.0, after)))).sum()
    }

    /// Returns the credits that remain when a new credit is granted for the records after `after`. They cover earlier
    /// records that have not arrived. The owner has not used `unused` blocks of the newest credit, so those move to the
    /// new one.
    fn earlier_credits(&self, s: &Segment, after: Lsn, unused: u64) -> impl Iterator<Item = Credit> {
        let lags = s.last().lsn < after;
        let earlier = self.credits.iter().enumerate().filter(move |(_, credit)| lags && credit.after < after);
        earlier.map(move |(index, credit)| {
            // A repeated request replaces the newest credit, so it does not move the blocks a second time.
            let moved = if index + 1 == self.credits.len() { unused } else { 0 };
            Credit { blocks: credit.blocks.saturating_sub(moved), ..*credit }
        })
    }

    /// Returns the blocks of [`Claims::earlier_credits`].
    pub(super) fn kept_credit(&self, s: &Segment, after: Lsn, unused: u64) -> u64 {
        self.earlier_credits(s, after, unused).map(|credit| credit.blocks).sum()
    }

    /// Reserves `blocks` versions for the records after `after`. Only [`Claims::earlier_credits`] remain beside them.
    pub(super) fn reserve_versions(
        &mut self,
        s: &Segment,
        blocks: u64,
        after: Lsn,
        unused: u64,
        until: Time,
    ) {
        self.credits = self.earlier_credits(s, after, unused).collect();
        self.credits.push_back(Credit { after, blocks, until });
    }

    /// Releases the credits, and the extent's reservation, if they have expired.
    pub(super) fn expire(&mut self, s: &Segment, extent: u32, now: Time) {
        self.credits.retain(|credit| credit.until > now);
        if self.has(extent) {
            self.edit(s, extent, |claim| _ = claim.reservation.take_if(|(_, until)| *until <= now));
        }
    }
}

#[cfg(any(test, feature = "testing"))]
impl Claims {
    /// Returns true if the running sums are right.
    pub(super) fn has_right_sums(&self) -> bool {
        let add = |(live, versions): (Need, u64), c: &Claim| (live.plus(c.need()), versions + c.versions());
        self.extents.values().fold((Need::default(), 0), add) == (self.live, self.versions)
    }

    /// Returns true if the claims include what an unapplied record needs in the extent.
    pub(super) fn includes(&self, extent: u32, record: &Record) -> bool {
        let mut groups = self.extents.get(&extent).into_iter().flat_map(|claim| &claim.groups);
        groups.any(|group| group.last_write >= record.position.lsn)
    }
}
