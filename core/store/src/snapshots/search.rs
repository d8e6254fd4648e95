//! Finds the blocks that snapshots read. A snapshot reads the live state of a block if that state precedes its
//! boundary. Otherwise it reads the version that covers it, or nothing.
//!
//! The search needs one page at a time, so it also works with a page cache that cannot hold all candidates.

use super::Summary;
use crate::layout::{BLOCK, Layout};
use crate::pages::PageCache;
use crate::segment::{ExtentEntry, Segment};
use crate::slot::{Slot, SlotState, Source, View, view_before};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use holdfast_types::{BlockIndex, Lsn, SnapshotNumber, Version};

/// The state of the search for one block. It belongs to the job's slot with the same index.
#[derive(Debug)]
pub(super) struct Target {
    snapshot: SnapshotNumber,
    /// LSN of the snapshot's boundary.
    end: Lsn,
    /// True while the block must be looked for among the versions.
    is_sought: bool,
    /// True if the live state failed its checksum. Writeback may have overwritten it after keeping a version.
    has_failed_in_place: bool,
    /// The version that was found, as (extent, position, version).
    pub found: Option<(u32, u32, Version)>,
}

/// The progress of a search.
#[derive(Debug, Default)]
pub(super) struct Search {
    pub targets: Vec<Target>,
    /// The next version extent to read.
    cursor: u32,
    /// The copy's `Versions::moves` when the search began.
    moves: u64,
}

/// A page that must be read before the search can continue.
pub(super) struct MissingPage(pub u32, pub ExtentEntry);

impl Search {
    /// Adds a block to the search. Returns `None` if the snapshot's boundary is not committed on this copy.
    pub fn add(&mut self, s: &Segment, block: BlockIndex, snapshot: SnapshotNumber) -> Option<Slot> {
        let end = s.versions.end_of(snapshot)?;
        self.targets.push(Target {
            snapshot,
            end,
            is_sought: false,
            has_failed_in_place: false,
            found: None,
        });
        Some(Slot::new(block))
    }

    /// Resolves every pending slot.
    pub fn resolve(
        &mut self,
        slots: &mut [Slot],
        s: &Segment,
        cache: &mut PageCache,
        layout: &Layout,
    ) -> Result<(), MissingPage> {
        for (slot, target) in slots.iter_mut().zip(&mut self.targets) {
            if matches!(slot.state, SlotState::Pending) && !target.is_sought {
                resolve_live(slot, target, s, cache, layout)?;
            }
        }
        self.resolve_versions(slots, s, cache, layout)?;
        for (slot, target) in slots.iter_mut().zip(&mut self.targets).filter(|(_, target)| target.is_sought) {
            target.is_sought = false;
            slot.state = if target.has_failed_in_place { SlotState::Bad(0) } else { SlotState::Absent };
        }
        self.cursor = 0;
        Ok(())
    }

    fn resolve_versions(
        &mut self,
        slots: &mut [Slot],
        s: &Segment,
        cache: &mut PageCache,
        layout: &Layout,
    ) -> Result<(), MissingPage> {
        let sought = slots.iter().zip(&self.targets).enumerate().filter(|(_, (_, target))| target.is_sought);
        let mut sought: BTreeMap<(BlockIndex, usize), SnapshotNumber> =
            sought.map(|(i, (slot, target))| ((slot.block, i), target.snapshot)).collect();
        let wanted = Summary::of_all(sought.iter().map(|((block, _), n)| (block.extent(), *n, *n)));
        let Some(wanted) = wanted else { return Ok(()) };
        if core::mem::replace(&mut self.moves, s.versions.moves) != s.versions.moves {
            self.cursor = 0;
        }
        let candidates = s.versions.extents.range(self.cursor..).filter(|(_, held)| held.overlaps(&wanted));
        for (extent, entry) in candidates.filter_map(|(extent, _)| Some((*extent, *s.extents.get(extent)?))) {
            self.cursor = extent;
            let page = cache.get(entry.page).ok_or(MissingPage(extent, entry))?;
            for (position, version) in
                page.versions().filter(|(_, v)| wanted.extents.contains(v.block.extent()))
            {
                let readers = (version.block, 0)..=(version.block, usize::MAX);
                for ((_, i), _) in sought.extract_if(readers, |_, snapshot| version.covers(*snapshot)) {
                    let at = entry.location.map(|l| layout.extent_offset(l) + u64::from(position) * BLOCK);
                    slots[i].take(View {
                        lsn: Lsn(0),
                        checksum: version.checksum,
                        source: at.map_or(Source::Lost, Source::At),
                    });
                    (self.targets[i].is_sought, self.targets[i].found) =
                        (false, Some((extent, position, version)));
                }
            }
            if sought.is_empty() {
                break;
            }
        }
        Ok(())
    }
}

/// Resolves a block from the overlay or the live extent, or marks it as sought among the versions.
fn resolve_live(
    slot: &mut Slot,
    target: &mut Target,
    s: &Segment,
    cache: &mut PageCache,
    layout: &Layout,
) -> Result<(), MissingPage> {
    let extent = slot.block.extent();
    let entry = s.extents.get(&extent.0).copied();
    let page = entry.map(|entry| cache.get(entry.page).ok_or(MissingPage(extent.0, entry))).transpose()?;
    let at = entry.and_then(|entry| entry.location).map(|location| layout.extent_offset(location));
    let view = view_before(s, page, at, extent, slot.block.in_extent(), target.end);
    if target.snapshot == SnapshotNumber::LIVE {
        slot.take(view);
        return Ok(());
    }
    // An absent block may have been discarded after the boundary, if the copy has forgotten such tombstones.
    let is_current =
        view.lsn < target.end && (!matches!(view.source, Source::Absent) || s.floor < target.end);
    if is_current && !target.has_failed_in_place {
        slot.take(view);
        target.has_failed_in_place = matches!(slot.state, SlotState::Bad(_));
    }
    if !is_current || target.has_failed_in_place {
        (slot.state, target.is_sought, target.found) = (SlotState::Pending, true, None);
    }
    Ok(())
}
