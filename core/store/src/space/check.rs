//! Checks the invariant of [`super::Space`] from scratch. This is too slow for anything but tests.

use super::{Claims, Need};
use crate::disk::Disk;
use crate::format::page::BlockSet;
use crate::segment::Segment;
use alloc::collections::BTreeMap;
use holdfast_types::{BlockIndex, BlockRange, Boundary, EXTENT_BLOCKS, Lsn, RecordBody, SegmentKey};
use thiserror::Error;

/// A fault in the accounting of a disk's space.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum SpaceError {
    #[error("{} extents and {} pages are promised, but only {} and {} are free", .promised.0, .promised.1, .free.0, .free.1)]
    Overdrawn { promised: (u64, u64), free: (u64, u64) },
    #[error("write {lsn} of {segment:?} is not applied and not charged")]
    UnchargedWrite { segment: SegmentKey, lsn: Lsn },
    #[error("{segment:?} needs at least {needed} versions, but is charged for {charged}")]
    UnchargedVersions { segment: SegmentKey, needed: u64, charged: u64 },
    #[error("the journal needs {needed} bytes for its queue and its reserve, but has room for {room}")]
    RingOverdrawn { needed: u64, room: u64 },
    #[error("a running total of {0} is wrong")]
    WrongTotal(&'static str),
}

impl Disk {
    pub(crate) fn check_space(&self) -> Result<(), SpaceError> {
        let space = &self.space;
        let no_claims = Claims::default();
        let mut promised = space.held;
        let mut shadows = 0;
        let mut dirty_bytes = 0;
        let mut is_damaged = false;

        // Check each copy, and recompute the totals that the store keeps up to date incrementally.
        for (key, segment) in self.segments.iter() {
            let claims = space.copies.get(key).unwrap_or(&no_claims);
            self.check_claims(*key, segment, claims)?;
            if segment.extents.count_located() != segment.located_extents() {
                return Err(SpaceError::WrongTotal("a copy's extents"));
            }
            if self.will_copy_free_extents(*key) && !space.active.contains(key) {
                return Err(SpaceError::WrongTotal("the active copies"));
            }

            promised = promised.plus(claims.need());
            shadows += segment.shadows.extents().count();
            dirty_bytes += segment.overlay.bytes;
            is_damaged |= segment.incomplete_since == Some(Lsn(0))
                && segment.extents.values().any(|entry| entry.is_lost);
        }

        let totals = [
            (promised == space.promised && space.copies.values().all(Claims::has_right_sums), "promises"),
            (space.copies.values().map(Claims::credited_extents).sum::<u64>() == space.credited, "credits"),
            (shadows == space.shadows, "shadows"),
            (dirty_bytes == self.dirty_bytes, "dirty bytes"),
        ];
        if let Some((_, what)) = totals.into_iter().find(|(is_right, _)| !is_right) {
            return Err(SpaceError::WrongTotal(what));
        }

        // A damaged page occupies its space until the next round has replaced or erased it. Until then, more may be
        // promised than is free.
        if promised.minus(space.free()) == Need::default() || is_damaged || self.writeback.has_lost_pages() {
            return Ok(());
        }
        let pair = |need: Need| (need.extents, need.pages);
        Err(SpaceError::Overdrawn { promised: pair(promised), free: pair(space.free()) })
    }

    /// Derives from the log what a copy needs, and compares its claims with that. Versions are counted only for
    /// extents whose page is cached.
    fn check_claims(&self, segment: SegmentKey, copy: &Segment, claims: &Claims) -> Result<(), SpaceError> {
        // Check that each unapplied write is charged. Collect the blocks of each extent that the records cover, up to the
        // next snapshot boundary.
        let mut logged = Boundary::default();
        let mut covered = BTreeMap::<u32, (Boundary, BlockSet)>::new();
        for record in copy.unsettled() {
            let after = copy.versions.follow(&mut logged, record);
            let (Some(range), lsn) = (record.range(), record.position.lsn) else { continue };
            if matches!(record.body, RecordBody::Write(_))
                && copy.unapplied_parts(record).any(|(extent, _)| !claims.includes(extent.0, record))
            {
                return Err(SpaceError::UnchargedWrite { segment, lsn });
            }

            // A discard may span a thousand extents, of which few have a page.
            let parts = copy.extents.iter_from(range.start.extent().0).map_while(|(extent, entry)| {
                let start = range.start.0.max(extent * EXTENT_BLOCKS);
                let end = range.end().0.min((extent + 1) * EXTENT_BLOCKS);
                (start < end).then(|| (extent, entry, BlockRange::new(BlockIndex(start), end - start)))
            });
            for (extent, _, part) in parts.filter(|(_, entry, _)| entry.applied < lsn) {
                let (first, blocks) = covered.entry(extent).or_insert((after, BlockSet::default()));
                if *first == after {
                    blocks.insert(part);
                }
            }
        }

        // A covered block needs a version if it is older than the boundary and has none yet.
        let mut needed = 0;
        for (extent, (after, blocks)) in
            covered.into_iter().filter(|(_, (after, _))| copy.versions.may_keep(after.snapshot))
        {
            let Some(page) = copy.extents.get(extent).and_then(|entry| self.cache.peek(entry.page)) else {
                continue;
            };
            let unversioned = copy.versions.without_version(extent, after, page.blocks_before(after.lsn));
            needed += u64::from(blocks.and(unversioned).count());
        }

        match claims.versions() {
            charged if charged < needed => Err(SpaceError::UnchargedVersions { segment, needed, charged }),
            _ => Ok(()),
        }
    }
}
