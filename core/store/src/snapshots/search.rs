//! Finds the blocks that snapshots read. A snapshot reads the live state of a block if that state precedes its
//! boundary. Otherwise it reads the version that covers it, or nothing.
//!
//! Writeback overwrites a live block before it writes the page. The page alone therefore does not show whether
//! the block is still in place: the current round, or one that a crash interrupted, may have replaced it.
//!
//! A block costs at most three disk reads: the live extent's page, one version extent's page, and the data. The
//! search needs one page at a time, so it also works with a small page cache.

use crate::jobs::slot::{Slot, SlotState, Source, View, view_before};
use crate::layout::{BLOCK, Layout};
use crate::overlay::ExtentOverlay;
use crate::pages::PageCache;
use crate::segment::{ExtentEntry, Segment};
use crate::writeback::Round;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use holdfast_types::{BlockIndex, Lsn, SegmentKey, SnapshotNumber, Version};

/// The copy that is searched.
#[derive(Clone, Copy)]
pub(super) struct Searched<'a> {
    pub key: SegmentKey,
    pub segment: &'a Segment,
    pub layout: &'a Layout,
    /// The disk's writeback round, if one is in progress.
    pub round: Option<&'a Round>,
}

/// The result for a block if no version covers it.
#[derive(Clone, Copy, Debug)]
enum Fallback {
    Absent,
    Damaged,
    /// The block is read in place. Without a version, no interrupted round has overwritten it.
    InPlace,
}

/// The state of the search for one block. It belongs to the job's slot with the same index.
#[derive(Debug)]
pub(super) struct Target {
    snapshot: SnapshotNumber,
    /// LSN of the snapshot's boundary.
    end: Lsn,
    /// `Some` while the block must be looked for among the versions.
    sought: Option<Fallback>,
    /// True once a search has shown that no interrupted round has overwritten the live block.
    has_survived_crash: bool,
    /// The version that was found, as (extent, position, version).
    pub found: Option<(u32, u32, Version)>,
}

/// The progress of a search.
#[derive(Debug, Default)]
pub(super) struct Search {
    pub targets: Vec<Target>,
    /// The targets that are still to be looked for, by the version extent that may hold them.
    holders: BTreeMap<u32, Vec<usize>>,
    /// The number of changes of the copy's index for which `holders` is valid.
    indexed_at: Option<u64>,
}

/// A page that must be read before the search can continue.
pub(super) struct MissingPage(pub u32, pub ExtentEntry);

impl Search {
    /// Adds a block to the search. Returns `None` if the snapshot's boundary is not committed on this copy.
    pub fn add(&mut self, s: &Segment, block: BlockIndex, snapshot: SnapshotNumber) -> Option<Slot> {
        let end = s.versions.end_of(snapshot)?;
        self.targets.push(Target { snapshot, end, sought: None, has_survived_crash: false, found: None });
        Some(Slot::new(block))
    }

    /// Resolves every pending slot. The caller must start the reads at once, even if a page is missing, because the disk
    /// locations that were found may be reused.
    pub fn resolve(
        &mut self,
        slots: &mut [Slot],
        copy: Searched<'_>,
        cache: &mut PageCache,
    ) -> Result<(), MissingPage> {
        while slots.iter().any(|slot| matches!(slot.state, SlotState::Pending)) {
            for (slot, target) in slots.iter_mut().zip(&mut self.targets) {
                if matches!(slot.state, SlotState::Pending) && target.sought.is_none() {
                    resolve_live(slot, target, copy, cache)?;
                    self.indexed_at.take_if(|_| target.sought.is_some());
                }
            }
            self.resolve_versions(slots, copy.segment, cache, copy.layout)?;
            for (slot, target) in slots.iter_mut().zip(&mut self.targets) {
                match target.sought.take() {
                    Some(Fallback::Absent) => slot.state = SlotState::Absent,
                    Some(Fallback::Damaged) => slot.state = SlotState::Bad(0),
                    Some(Fallback::InPlace) => target.has_survived_crash = true,
                    None => {}
                }
            }
        }
        Ok(())
    }

    /// Finds the version of each block that is still sought, and stores its place in the block's slot. `slots` and
    /// `self.targets` describe the same blocks. Fails with a page that is not cached, and continues when it is called
    /// again.
    fn resolve_versions(
        &mut self,
        slots: &mut [Slot],
        segment: &Segment,
        cache: &mut PageCache,
        layout: &Layout,
    ) -> Result<(), MissingPage> {
        let index = &segment.versions.index;

        // Group the sought blocks by the version extent that may hold them. Repeat this whenever the index has changed.
        if self.indexed_at.replace(index.changes()) != Some(index.changes()) {
            let all = slots
                .iter()
                .zip(&self.targets)
                .enumerate()
                .filter(|(_, (_, target))| target.sought.is_some());
            let sought = all.map(|(i, (slot, target))| (i, (target.snapshot, slot.block)));
            let found = index.find(sought.clone().map(|(_, key)| key));
            self.holders.clear();
            for (i, extent) in sought.filter_map(|(i, key)| Some((i, *found.get(&key)?))) {
                self.holders.entry(extent).or_default().push(i);
            }
        }

        // Search the page of each such extent for the versions that cover the wanted snapshots.
        while let Some(holder) = self.holders.first_entry() {
            let extent = *holder.key();
            let entry = segment.extents.get(extent).expect("the index names only extents that have a page");
            let page = cache.get(entry.page).ok_or(MissingPage(extent, entry))?;
            let versions: Vec<(u32, Version)> = page.versions().collect();
            for i in holder.remove() {
                let slot = &mut slots[i];
                let target = &mut self.targets[i];
                let is_read = |(_, v): &&(u32, Version)| v.block == slot.block && v.covers(target.snapshot);
                let Some(&(position, version)) = versions.iter().find(is_read) else { continue };

                let at = entry.location.map(|l| layout.extent_offset(l) + u64::from(position) * BLOCK);
                slot.take(View {
                    lsn: Lsn(0),
                    checksum: version.checksum,
                    source: at.map_or(Source::Lost, Source::At),
                });
                target.sought = None;
                target.found = Some((extent, position, version));
            }
        }
        Ok(())
    }
}

/// Decides whether the target's snapshot reads the block from the live data, which is the overlay or the live extent.
///
/// If it does, `slot` gets the result. Otherwise, or if that is uncertain, the slot stays pending and `target.sought` is
/// set, so that the caller searches the saved old versions of the block. Its `Fallback` is the result in case no version
/// is found. Fails if the live extent's page is not cached.
fn resolve_live(
    slot: &mut Slot,
    target: &mut Target,
    copy: Searched<'_>,
    cache: &mut PageCache,
) -> Result<(), MissingPage> {
    let Searched { key, segment: s, layout, round } = copy;
    let extent = slot.block.extent();
    let entry = s.extents.get(extent.0);
    let page = entry.map(|entry| cache.get(entry.page).ok_or(MissingPage(extent.0, entry))).transpose()?;
    let at = entry.and_then(|entry| entry.location).map(|location| layout.extent_offset(location));
    let view = view_before(s, page, at, extent, slot.block.in_extent(), target.end);

    if target.snapshot == SnapshotNumber::LIVE {
        slot.take(view);
        return Ok(());
    }

    // `is_current` is true if `view` shows the block as it was when the snapshot was taken, at LSN `target.end`. An absent
    // block also needs `s.floor` to be earlier: the copy keeps no trace of some discards up to that LSN, so one of them
    // may have removed the block after the snapshot.
    let is_current =
        view.lsn < target.end && (!matches!(view.source, Source::Absent) || s.floor < target.end);

    // If `view` points into the live extent and the overlay has a newer change, writeback is due to overwrite that place.
    // The current writeback round may have done so already, and so may an interrupted round (`may_repeat`). A round saves
    // the old block as a version before it overwrites it.
    let i = slot.block.in_extent();
    let overlay = s.overlay.extent(extent);
    let is_in_place =
        at.is_some_and(|at| matches!(view.source, Source::At(place) if place == at + u64::from(i) * BLOCK));
    let is_due = |part: &&ExtentOverlay| {
        is_in_place && part.block(i, Lsn(u64::MAX)).is_some_and(|(lsn, _)| lsn > view.lsn)
    };
    let may_repeat =
        |part: &ExtentOverlay| part.layers.iter().any(|layer| layer.first <= s.versions.repeats_until);

    let newer_data = overlay.filter(is_due);
    let is_being_replaced = || round.is_some_and(|round| round.replaces(key, s.life, slot.block, view.lsn));
    target.sought = match newer_data {
        // The block may have changed since the snapshot. If no version is found, the block was absent in the snapshot.
        _ if !is_current => Some(Fallback::Absent),
        // The current round is overwriting the block, so only a version can be trusted. If none is found, the block counts
        // as damaged.
        Some(_) if is_being_replaced() => Some(Fallback::Damaged),
        // An interrupted round may have overwritten the block. If no version is found, it has not, and the next call uses
        // the live block.
        Some(part) if may_repeat(part) && !target.has_survived_crash => Some(Fallback::InPlace),
        _ => {
            slot.take(view);
            // The live block is the right one. If it is damaged, search the versions too, because a repair stores the
            // snapshot's intact data as a version.
            matches!(slot.state, SlotState::Bad(_)).then_some(Fallback::Damaged)
        }
    };

    target.found = None;
    if target.sought.is_some() {
        slot.state = SlotState::Pending;
    }
    Ok(())
}
