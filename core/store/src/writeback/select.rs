//! Writeback scheduling: when a round starts, which extents it includes, and which tombstone pages it frees.

use super::{Round, RoundExtent, Writeback};
use crate::api::StoreOutput;
use crate::disk::Disk;
use crate::journal::StateNumber;
use crate::overlay::OverlayBlock;
use crate::segment::{ExtentEntry, Segment};
use crate::snapshots::VersionPass;
use alloc::{collections::BTreeMap, collections::BTreeSet, vec::Vec};
use holdfast_types::{BLOCK_BYTES, ExtentIndex, Lsn, SegmentKey, Time, VERSION_EXTENT};

/// Maximum number of blocks in a writeback round.
const ROUND_BLOCKS: usize = 4096;
/// Maximum number of extents in a writeback round. Each extent costs a page write.
pub(crate) const ROUND_EXTENTS: usize = 1024;
/// Divisor of both maxima while writeback keeps pace. Each stage of a round occupies the thread and the disk without a pause,
/// so clients wait for it (docs/design/store.md#sharing-a-disk).
const UNHURRIED_DIVISOR: usize = 8;

impl Disk {
    /// Starts a writeback round if one is needed and none is in progress.
    pub(crate) fn start_round(&mut self, now: Time, out: &mut Vec<StoreOutput>) {
        let Writeback { waiters, repairs, .. } = &self.writeback;
        let has_reason = || {
            self.wants_full_round()
                || !waiters.is_empty()
                || !repairs.is_empty()
                || self.upkeep.may_be_due(now)
        };
        if self.writeback.is_idle() && has_reason() {
            self.plan_round(now, out);
        }
    }

    /// Returns true if writeback has not kept pace, so that its rate matters more than the clients' latency.
    pub(crate) fn writeback_is_behind(&self) -> bool {
        self.dirty_bytes > self.config.dirty_limit_bytes as u64 || self.journal.is_short()
    }

    /// Returns true if the next round must select from all dirty extents.
    fn wants_full_round(&self) -> bool {
        let Writeback { checkpoint, dirty, is_due, lost_pages, streamed_bytes, .. } = &self.writeback;
        let bytes = self.dirty_bytes.max(self.log_memory) + streamed_bytes;
        let is_pressed = self.journal.awaits_writeback() || bytes > self.config.dirty_limit_bytes as u64 / 2;
        *is_due || !checkpoint.is_empty() || !lost_pages.is_empty() || !dirty.is_empty() && is_pressed
    }

    // This is not inlined, because most bursts of inputs start no round and should not pay for its stack frame.
    /// Starts a writeback round if there is work for one. A full round selects from all dirty extents, and any other only
    /// from those that jobs wait for. A round also maintains versions, repairs pages, and erases pages that are lost or
    /// hold only tombstones.
    #[inline(never)]
    fn plan_round(&mut self, now: Time, out: &mut Vec<StoreOutput>) {
        let upkeep = self.take_due_upkeep(now);
        let has_upkeep = !upkeep.is_empty() || !self.writeback.repairs.is_empty();
        self.writeback.checkpoint.retain(|(key, life, lsn)| {
            self.segments.get(key).is_some_and(|s| s.life == *life && s.settled < *lsn)
        });

        let is_full_round = self.wants_full_round();
        let Writeback { waiters, blocked, last_commit, .. } = &mut self.writeback;
        if !is_full_round && waiters.is_empty() && !has_upkeep {
            return;
        }

        if is_full_round {
            // Restart the idle timer, which runs from `last_commit`. Otherwise it would fire in a loop if
            // this round has to skip dirty extents.
            *last_commit = now;

            // Jobs whose extents were blocked wait again, because a full round may now write those extents.
            for (extent, jobs) in core::mem::take(blocked) {
                waiters.entry(extent).or_default().extend(jobs);
            }
        }

        let extents = if is_full_round { self.select_all() } else { self.select_waited_for() };
        let (folded, states) = self.fold_tombstones();
        let writeback = &mut self.writeback;
        writeback.is_due &= !is_full_round;

        if extents.is_empty() && folded.is_empty() && writeback.lost_pages.is_empty() && !has_upkeep {
            writeback.last_commit = now;
            writeback.checkpoint.clear();
            // Resume all waiting jobs without a round. Their extents have nothing left to write back, or
            // their segments were dropped.
            let waiting = core::mem::take(&mut writeback.waiters);
            waiting.into_values().flatten().for_each(|id| self.extent_written(id, out));
            return;
        }

        // Find the commit position that the journal must record for each copy before its extents are written.
        let is_unmarked = |e: &&RoundExtent| e.applied > self.segments[&e.key].marked;
        let mut marks = BTreeMap::<SegmentKey, Lsn>::new();
        for e in extents.iter().filter(is_unmarked) {
            let needed = marks.entry(e.key).or_default();
            *needed = e.applied.max(*needed);
        }

        // The round erases the folded pages and the lost ones. Of a folded page, it erases the older slot first.
        let mut outdated_slots = Vec::new();
        let mut erased = Vec::new();
        for (key, entries) in folded {
            for entry in entries {
                outdated_slots.push((key, entry.page, !entry.slot));
                erased.push(entry.page);
            }
        }
        erased.append(&mut writeback.lost_pages);

        // The round takes over the jobs that wait for its extents.
        let waiters =
            extents.iter().filter_map(|e| writeback.waiters.remove_entry(&(e.key, e.extent.0))).collect();

        writeback.round = Some(Round {
            states,
            outdated_slots,
            erased,
            waiters,
            extents,
            marks,
            versions: VersionPass::new(now, upkeep),
            ..Round::default()
        });

        self.load_pages();
        self.advance_round(out);
    }

    /// Selects from all dirty extents for a writeback round. Extents that jobs wait for go first. The rest
    /// are taken round-robin, so that busy extents cannot starve others whose records pin the journal's tail.
    fn select_all(&mut self) -> Vec<RoundExtent> {
        let segments = &self.segments;
        self.writeback.dirty.retain(|k| {
            segments.get(k).is_some_and(|s| !s.overlay.is_empty() || !s.empty_extents.is_empty())
        });

        // `in_turn` lists all dirty extents, beginning after the one that the previous round selected last.
        let waited: Vec<(SegmentKey, u32)> = self.writeback.waiters.keys().copied().collect();
        let dirty = self.writeback.dirty.iter().filter_map(|k| Some((*k, self.segments.get(k)?)));
        let all =
            dirty.flat_map(|(k, s)| s.overlay.extents.keys().chain(&s.empty_extents).map(move |e| (k, *e)));
        let last = self.writeback.last_selected;
        let in_turn = all.clone().filter(|e| Some(*e) > last).chain(all.filter(|e| Some(*e) <= last));

        let mut seen = BTreeSet::new();
        let mut extents = Vec::new();
        let mut blocks = 0;
        // Unless writeback is due or a checkpoint is running, skip extents that are better written later.
        let patient = !self.writeback.is_due && self.writeback.checkpoint.is_empty();
        let waits = |key: &SegmentKey, extent: &u32| {
            segments.get(key).is_some_and(|s| s.is_better_written_later(*extent))
        };
        let in_turn = in_turn.filter(|(key, extent)| !patient || !waits(key, extent));

        // Large rounds need fewer flushes, so a disk that falls behind catches up with them.
        let divisor =
            if patient && waited.is_empty() && !self.writeback_is_behind() { UNHURRIED_DIVISOR } else { 1 };
        let most_blocks = ROUND_BLOCKS / divisor;

        for (key, extent) in waited.into_iter().chain(in_turn) {
            if extents.len() >= ROUND_EXTENTS / divisor || blocks >= most_blocks {
                break;
            }
            if seen.insert((key, extent))
                && let Some(part) = self.select(key, extent)
            {
                // A discard of a whole extent may have to copy all its blocks for a snapshot.
                let may_copy = part.zeroed_at.is_some() && !segments[&key].versions.boundaries.is_empty();
                blocks += part.blocks.len();
                if may_copy && let Some(old) = part.old {
                    blocks += old.present as usize;
                }
                extents.push(part);
            }
        }

        // Deduct this round from the streamed data that awaits writeback. A round below the block limit clears the count.
        let left = self.writeback.streamed_bytes.saturating_sub((blocks * BLOCK_BYTES) as u64);
        self.writeback.streamed_bytes = if blocks < most_blocks { 0 } else { left };
        self.writeback.last_selected = extents.last().map(|e| (e.key, e.extent.0));
        extents
    }

    fn select_waited_for(&self) -> Vec<RoundExtent> {
        let parts = self.writeback.waiters.keys().filter_map(|(key, extent)| self.select(*key, *extent));
        parts.take(ROUND_EXTENTS).collect()
    }

    /// Returns the part of an extent that may be written back: the oldest layer's committed data that is
    /// durable in the journal, and blocks received from other copies.
    ///
    /// The overlay has a layer for each snapshot interval in which the extent changed. Returns `None` if the extent has
    /// nothing to write back or to free.
    fn select(&self, key: SegmentKey, extent: u32) -> Option<RoundExtent> {
        let segment = self.segments.get(&key)?;
        let ready = segment.commit.min(segment.durable);
        let layers = segment.overlay.extents.get(&extent).map_or(&[][..], |part| &part.layers);
        let overlay = layers.first();

        // A layer may begin with a discard of the whole extent.
        let whole = overlay.and_then(|o| o.zeroed_at).filter(|w| *w <= ready);
        let blocks: Vec<(u32, OverlayBlock)> = overlay
            .into_iter()
            .flat_map(|o| &o.blocks)
            .filter(|(_, b)| b.image || b.lsn <= ready)
            .map(|(i, b)| (*i, b.clone()))
            .collect();

        // Use `ready` only if a durable record supports it. After a reset, the position itself may not be durable.
        let last = overlay.map_or(Lsn(0), |layer| layer.last);
        let has_record = last <= ready || whole.is_some() || blocks.iter().any(|(_, b)| !b.image);
        let applied = if has_record { last.min(ready) } else { Lsn(0) };
        if applied == Lsn(0) && blocks.is_empty() && !segment.empty_extents.contains(&extent) {
            return None;
        }

        let taken = blocks.iter().map(|(i, b)| (*i, b.lsn, b.heal)).collect();
        Some(RoundExtent {
            key,
            life: segment.life,
            extent: ExtentIndex(extent),
            old: segment.extents.get(extent),
            first_change: overlay.map(|layer| layer.first).unwrap_or_default(),
            zeroed_at: whole,
            blocks,
            taken,
            applied,
            has_later_layers: layers.len() > 1,
            ..RoundExtent::default()
        })
    }

    /// Removes pages that hold only tombstones when free pages run short. The segment's `floor` is raised to their newest
    /// LSN and replaces them. Returns the removed entries and the state entry that records the removal, both by segment.
    ///
    /// An incomplete copy needs its tombstones to reject outdated resync data. Its pages are therefore
    /// removed only if new data would otherwise get no page. If the copy then accepts outdated data, the
    /// comparison at the end of the resync detects it.
    fn fold_tombstones(
        &mut self,
    ) -> (BTreeMap<SegmentKey, Vec<ExtentEntry>>, BTreeMap<SegmentKey, StateNumber>) {
        let mut folded = BTreeMap::<SegmentKey, Vec<ExtentEntry>>::new();
        let mut states = BTreeMap::new();
        let Some(is_urgent) = self.space.page_shortage() else { return (folded, states) };

        let mut left = ROUND_EXTENTS;
        let folding =
            |(_, segment): &(&SegmentKey, &mut Segment)| is_urgent || segment.incomplete_since.is_none();
        for (key, segment) in self.segments.iter_mut().filter(folding) {
            // Only extents without a location can be folded. A large disk has millions of others.
            if left == 0
                || segment.extents.len() == segment.located_extents()
                || !self.journal.has_room_for_state(segment)
            {
                continue;
            }

            let settled = segment.settled;
            let overlay = &segment.overlay;
            let emptied = &segment.empty_extents;
            let floor = &mut segment.floor;

            // Remove a page if it has no blocks, all its records are written back, and nothing else is about to use it.
            segment.extents.retain(|extent, entry| {
                let folds = left > 0
                    && entry.location.is_none()
                    && entry.present == 0
                    && entry.newest.max(entry.applied) <= settled
                    && !overlay.extents.contains_key(extent)
                    && !emptied.contains(extent)
                    && !self.space.is_claimed(*key, *extent)
                    && (*extent < VERSION_EXTENT.0 || self.space.release_idle_pages(*key));
                if folds {
                    left -= 1;
                    *floor = (*floor).max(entry.newest);
                    folded.entry(*key).or_default().push(*entry);
                }
                !folds
            });

            if folded.contains_key(key) {
                states.insert(*key, self.journal.queue_state(*key, segment, false));
            }
        }

        folded.values().flatten().for_each(|entry| self.cache.remove(entry.page));
        (folded, states)
    }
}
