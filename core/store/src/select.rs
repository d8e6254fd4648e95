//! Writeback scheduling: when a round starts, which extents it includes, and which tombstone pages it frees.

use crate::api::StoreOutput;
use crate::batch::Urgent;
use crate::disk::Disk;
use crate::overlay::OverlayBlock;
use crate::segment::{ExtentEntry, Segment};
use crate::snapshots::VersionPass;
use crate::writeback::{Round, RoundExtent, Stage};
use alloc::{collections::BTreeMap, collections::BTreeSet, collections::VecDeque, vec::Vec};
use holdfast_types::{ExtentIndex, SegmentKey, Time};

/// Maximum number of blocks in a writeback round.
const ROUND_BLOCKS: usize = 4096;
/// Maximum number of extents in a writeback round. Each extent costs a page write.
pub(crate) const ROUND_EXTENTS: usize = 1024;

impl Disk {
    /// Starts a writeback round if one is needed and none is in progress.
    pub(crate) fn start_round(&mut self, now: Time, out: &mut Vec<StoreOutput>) {
        let segments = &self.segments;
        self.unrecorded_losses.retain(|(key, life, _)| segments.get(key).is_some_and(|s| s.life == *life));
        if self.round.is_some() || !self.unrecorded_losses.is_empty() {
            return;
        }
        self.advance_checkpoint();
        let half = self.config.dirty_limit_bytes as u64 / 2;
        let full = self.ring.used() > self.ring.capacity() / 2;
        let all = self.writeback_due
            || !self.checkpoint.is_empty()
            || !self.lost_pages.is_empty()
            || (!self.dirty.is_empty() && (full || self.dirty_bytes > half || self.log_memory > half));
        let upkeep = self.take_due_upkeep(now);
        if !all && self.extent_waiters.is_empty() && upkeep.is_empty() {
            return;
        }
        if all {
            // Restart the idle timer, which runs from `last_commit`. Otherwise it would fire in a loop if
            // this round has to skip dirty extents.
            self.last_commit = now;
            for (extent, jobs) in core::mem::take(&mut self.postponed) {
                self.extent_waiters.entry(extent).or_default().extend(jobs);
            }
        }
        let extents = if all { self.select_all() } else { self.select_waited_for() };
        self.writeback_due &= !all;
        let mut waiters = BTreeMap::new();
        for extent in extents.iter().map(|e| (e.key, e.extent.0)) {
            waiters.extend(self.extent_waiters.remove_entry(&extent));
        }
        if extents.is_empty() && self.lost_pages.is_empty() && upkeep.is_empty() {
            self.last_commit = now;
            self.checkpoint.clear();
            // Resume all waiting jobs without a round. Their extents have nothing left to write back, or
            // their segments were dropped.
            let waiting = core::mem::take(&mut self.extent_waiters);
            waiting.into_values().flatten().for_each(|id| self.extent_written(id, out));
            return;
        }
        let marks = self.marks_needed(&extents);
        for key in &marks {
            if let Some(s) = self.segments.get(key) {
                self.journal.urgent.push_back(Urgent::Mark { key: *key, life: s.life });
            }
        }
        let next = self.ring.next().sequence;
        let erased = self.fold_tombstones();
        self.round = Some(Round {
            states: erased.keys().map(|key| (*key, next)).collect(),
            outdated_slots: erased.values().flatten().map(|e| (e.page, !e.slot)).collect(),
            erased: erased
                .into_values()
                .flatten()
                .map(|e| e.page)
                .chain(core::mem::take(&mut self.lost_pages))
                .collect(),
            dropped: Vec::new(),
            stage: Stage::LoadingPages,
            extents,
            queued: VecDeque::new(),
            outstanding: 0,
            marks,
            waiters,
            resets: Vec::new(),
            allocated: 0,
            wrote_data: false,
            versions: VersionPass::new(upkeep),
        });
        self.load_pages();
        self.advance_round(out);
    }

    /// Selects from all dirty extents for a writeback round. Extents that jobs wait for go first. The rest
    /// are taken round-robin, so that busy extents cannot starve others whose records pin the journal's tail.
    fn select_all(&mut self) -> Vec<RoundExtent> {
        if cfg!(debug_assertions) {
            self.assert_totals();
        }
        let segments = &self.segments;
        self.dirty.retain(|k| {
            segments.get(k).is_some_and(|s| !s.overlay.is_empty() || !s.empty_extents.is_empty())
        });
        let waited: Vec<(SegmentKey, u32)> = self.extent_waiters.keys().copied().collect();
        let dirty = self.dirty.iter().filter_map(|k| Some((*k, self.segments.get(k)?)));
        let has_space = self.available_extents() > 0;
        let dirty = dirty.filter(|(_, s)| has_space || !s.versions.lacks_space);
        let all =
            dirty.flat_map(|(k, s)| s.overlay.extents.keys().chain(&s.empty_extents).map(move |e| (k, *e)));
        let last = self.last_selected;
        let in_turn = all.clone().filter(|e| Some(*e) > last).chain(all.filter(|e| Some(*e) <= last));
        let mut seen = BTreeSet::new();
        let mut extents = Vec::new();
        let mut blocks = 0;
        // Unless writeback is due or a checkpoint is running, skip extents that are better written later.
        // These are extents that direct writes are still filling, and extents in which a log record pins
        // blocks.
        let patient = !self.writeback_due && self.checkpoint.is_empty();
        let waits = |s: &Segment, extent: &u32| s.is_filling(*extent) || s.blocked_extents.contains(extent);
        let waits = |key: &SegmentKey, extent: &u32| segments.get(key).is_some_and(|s| waits(s, extent));
        let in_turn = in_turn.filter(|(key, extent)| !patient || !waits(key, extent));
        for (key, extent) in waited.into_iter().chain(in_turn) {
            if extents.len() >= ROUND_EXTENTS || blocks >= ROUND_BLOCKS {
                break;
            }
            if seen.insert((key, extent))
                && let Some(part) = self.select(key, extent)
            {
                // A discard of a whole extent may have to copy all its blocks for a snapshot.
                let copies = part.zeroed_at.is_some() && !segments[&key].versions.boundaries.is_empty();
                blocks +=
                    part.blocks.len() + part.old.filter(|_| copies).map_or(0, |old| old.present as usize);
                extents.push(part);
            }
        }
        self.last_selected = extents.last().map(|e| (e.key, e.extent.0));
        extents
    }

    fn select_waited_for(&self) -> Vec<RoundExtent> {
        let parts = self.extent_waiters.keys().filter_map(|(key, extent)| self.select(*key, *extent));
        parts.take(ROUND_EXTENTS).collect()
    }

    /// Returns the part of an extent that may be written back: the oldest layer's committed data that is
    /// durable in the journal, and blocks received from other copies.
    fn select(&self, key: SegmentKey, extent: u32) -> Option<RoundExtent> {
        let s = self.segments.get(&key)?;
        let ready = s.commit.min(s.durable);
        let layers = s.overlay.extents.get(&extent).map_or(&[][..], |part| &part.layers);
        let overlay = layers.first();
        let whole = overlay.and_then(|o| o.zeroed_at).filter(|w| *w <= ready);
        let blocks: Vec<(u32, OverlayBlock)> = overlay
            .into_iter()
            .flat_map(|o| &o.blocks)
            .filter(|(_, b)| b.image || b.lsn <= ready)
            .map(|(i, b)| (*i, b.clone()))
            .collect();
        if whole.is_none() && blocks.is_empty() && !s.empty_extents.contains(&extent) {
            return None;
        }
        let taken = blocks.iter().map(|(i, b)| (*i, b.lsn, b.heal)).collect();
        Some(RoundExtent {
            key,
            life: s.life,
            extent: ExtentIndex(extent),
            old: s.extents.get(&extent).copied(),
            first_change: overlay.map(|layer| layer.first).unwrap_or_default(),
            zeroed_at: whole,
            blocks,
            taken,
            page: None,
            page_number: None,
            shadow: None,
            new_location: None,
            unpromised: false,
            freed_location: None,
            replaced: None,
            has_deferred_blocks: false,
            has_later_layers: layers.len() > 1,
        })
    }

    fn marks_needed(&self, extents: &[RoundExtent]) -> BTreeSet<SegmentKey> {
        let needs = |e: &&RoundExtent| {
            let newest =
                e.blocks.iter().filter(|(_, b)| !b.image).map(|(_, b)| b.lsn).chain(e.zeroed_at).max();
            self.segments.get(&e.key).is_some_and(|s| newest > Some(s.marked))
        };
        extents.iter().filter(needs).map(|e| e.key).collect()
    }

    /// Removes pages that hold only tombstones when free pages run short, and returns their entries by
    /// segment. The segment's `floor` is raised to their newest LSN and stands in for them.
    ///
    /// An incomplete copy needs its tombstones to reject outdated resync data. Its pages are therefore
    /// removed only if new data would otherwise get no page. If the copy then accepts outdated data, the
    /// comparison at the end of the resync detects it.
    fn fold_tombstones(&mut self) -> BTreeMap<SegmentKey, Vec<ExtentEntry>> {
        let mut folded: BTreeMap<SegmentKey, Vec<ExtentEntry>> = BTreeMap::new();
        let spare = self.pages.total() - self.extents.total();
        if self.pages.free() >= self.extents.free() + spare / 2 {
            return folded;
        }
        let is_urgent = self.pages.free() < self.extents.free();
        let mut left = ROUND_EXTENTS;
        let folding = |(_, s): &(&SegmentKey, &mut Segment)| is_urgent || s.incomplete_since.is_none();
        for (key, s) in self.segments.iter_mut().filter(folding) {
            let (settled, overlay, pending) = (s.settled, &s.overlay, &s.pending);
            let floor = &mut s.floor;
            s.extents.retain(|extent, e| {
                let folds = left > 0
                    && e.location.is_none()
                    && e.present == 0
                    && e.newest <= settled
                    && !overlay.extents.contains_key(extent)
                    && !pending.contains_key(extent);
                if folds {
                    left -= 1;
                    *floor = (*floor).max(e.newest);
                    folded.entry(*key).or_default().push(*e);
                }
                !folds
            });
            if folded.contains_key(key) {
                let life = s.life;
                self.journal.urgent.push_back(Urgent::State { key: *key, life, hold: None });
            }
        }
        folded.values().flatten().for_each(|entry| self.cache.remove(entry.page));
        folded
    }
}
