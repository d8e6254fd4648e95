//! Writeback: writing committed data in place, in rounds. A round selects some dirty data and then:
//! 1. writes the commit position to the journal;
//! 2. reads the pages and any data that is only in the journal;
//! 3. copies the old blocks that snapshots need (`snapshots/pass.rs`);
//! 4. writes the blocks in place and flushes;
//! 5. writes each page to its other slot and flushes.
//!
//! Only then is the data removed from the overlay, which serves reads during the round. Blocks that were
//! overwritten during the round stay for the next round.
//!
//! A round is background work. Only a few of its requests are in flight at a time, so journal writes and
//! client reads never queue behind thousands of them.
//!
//! The commit position goes first because a crash can leave a new block with an old page. Journal replay then
//! restores the block as committed.

use crate::api::{DiskActivity, StoreEvent, StoreOutput};
use crate::disk::{Disk, Purpose};
use crate::format::page::Page;
use crate::overlay::{Content, OverlayBlock};
use crate::segment::{ExtentEntry, Segment};
use crate::shadow::{ExtentPlan, WritebackTarget};
use crate::slot::ZEROS;
use crate::snapshots::{VersionPass, VersionRead};
use alloc::{boxed::Box, collections::BTreeMap, collections::BTreeSet, collections::VecDeque, vec, vec::Vec};
use bytes::Bytes;
use core::ops::Range;
use holdfast_checksum::block_checksum;
use holdfast_types::{
    BLOCK_BYTES, BlockIndex, DiskFault, DiskOrderKind, EXTENT_BLOCKS, ExtentIndex, Lsn, OrderToken,
    SegmentKey, StoreOutcome,
};

/// Increment for the superblock's `page_limit`, which must be raised before higher-numbered pages are
/// written. A large step keeps superblock writes rare.
const PAGE_LIMIT_STEP: u32 = 1024;

/// Maximum bytes of writeback I/O in flight. The limit is small so that client requests are not delayed for
/// long. `IN_FLIGHT_PRESSED` applies when dirty data exceeds its limit, because writers are then outpacing
/// writeback.
const IN_FLIGHT: usize = 1 << 20;
const IN_FLIGHT_PRESSED: usize = 4 << 20;
/// Minimum number of bytes that a request counts against the in-flight limit. Sixteen small requests are
/// treated as the same load as one request of 1 MiB.
const MIN_REQUEST_COST: usize = 64 << 10;
/// Maximum number of blocks in one writeback write.
pub(crate) const WRITE_BLOCKS: usize = 64;

/// A disk request that a writeback round waits for.
#[derive(Debug)]
pub(crate) enum RoundOrder {
    Page { index: usize },
    Journal { index: usize, first: usize, count: usize },
    Write(DiskActivity),
    Version(VersionRead),
    Flush,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    LoadingPages,
    LoadingContent,
    KeepingVersions,
    WritingData,
    FlushingData,
    WritingPages,
    FlushingPages,
}

/// The work for one extent in a writeback round.
#[derive(Debug)]
pub(crate) struct RoundExtent {
    pub key: SegmentKey,
    pub life: u64,
    pub extent: ExtentIndex,
    /// The extent's entry before the round.
    pub old: Option<ExtentEntry>,
    /// The [`crate::overlay::Layer::first`] of the layer that the round writes.
    pub first_change: Lsn,
    pub zeroed_at: Option<Lsn>,
    pub blocks: Vec<(u32, OverlayBlock)>,
    /// The blocks to remove from the overlay after the round, as (index, LSN, `heal` flag).
    pub taken: Vec<(u32, Lsn, bool)>,
    pub page: Option<Box<Page>>,
    pub page_number: Option<u32>,
    /// The disk extent that received direct writes (`shadow.rs`), if this round makes it the extent's
    /// location.
    pub shadow: Option<u32>,
    pub new_location: Option<u32>,
    /// True if the pending writes and reservations that needed `new_location` have since ended. The location
    /// then no longer counts in `Round::allocated`.
    pub unpromised: bool,
    pub freed_location: Option<u32>,
    /// The extent's previous location, if `shadow` replaced it.
    pub replaced: Option<u32>,
    /// True if some blocks were deferred to a later round.
    pub has_deferred_blocks: bool,
    /// True if the overlay has changes from after a later boundary, which need further rounds.
    pub has_later_layers: bool,
}

impl RoundExtent {
    /// Returns the slot to write the page to. `None` means both slots, because the page is new or was lost.
    fn next_slot(&self) -> Option<bool> {
        self.old.filter(|old| !old.is_lost).map(|old| !old.slot)
    }
    /// Excludes the extent from this round. Must be called before anything is allocated for it.
    pub(crate) fn postpone(&mut self) {
        self.page = None;
        self.blocks.clear();
    }
}

/// A writeback round.
#[derive(Debug)]
pub(crate) struct Round {
    pub stage: Stage,
    pub extents: Vec<RoundExtent>,
    /// Requests of the current stage that have not been submitted yet.
    pub queued: VecDeque<(DiskOrderKind, RoundOrder)>,
    /// Total cost of the requests in flight.
    pub outstanding: usize,
    pub marks: BTreeSet<SegmentKey>,
    /// Segments whose new state must be durable before pages are written or erased, with the first batch that
    /// can hold it.
    pub states: BTreeMap<SegmentKey, u64>,
    /// Pages to erase: damaged pages, and pages with only tombstones that `fold_tombstones` removed.
    pub erased: Vec<u32>,
    /// The older slots of the tombstone pages in `erased`. They are erased one flush earlier, so that a power
    /// cut cannot leave only the version from before the discard.
    pub outdated_slots: Vec<(u32, bool)>,
    /// The jobs that wait for an extent of the round.
    pub waiters: BTreeMap<(SegmentKey, u32), Vec<u64>>,
    /// The outcomes of log resets that wait for the round. A reset hides the round's blocks from digests until
    /// they are in place, so a resync could miss a block that was discarded since.
    pub resets: Vec<(SegmentKey, OrderToken, StoreOutcome)>,
    /// Disk extents of copies that were dropped during the round. They are freed only afterwards, so that
    /// in-flight writes cannot overwrite the data of their next user.
    pub dropped: Vec<u32>,
    /// Number of disk extents that this round has allocated and that `Disk::promised` still includes. Space
    /// accounting uses this number to avoid counting them twice.
    pub allocated: u64,
    pub wrote_data: bool,
    pub versions: VersionPass,
}

impl Round {
    pub(crate) fn allocated(&self) -> u64 {
        self.allocated
    }
    /// Updates `allocated` when `Disk::promised` stops counting `extent`, if this round has allocated a
    /// location for that extent.
    pub(crate) fn promise_ended(&mut self, key: SegmentKey, life: u64, extent: u32) {
        let part = self.extents.iter_mut().find(|e| e.key == key && e.life == life && e.extent.0 == extent);
        let takes_a_promise =
            |e: &&mut RoundExtent| e.new_location.is_some() && e.replaced.is_none() && !e.unpromised;
        if let Some(part) = part.filter(takes_a_promise) {
            part.unpromised = true;
            self.allocated -= 1;
        }
    }
    /// Returns true if the round may have writes to disk extents of this segment.
    pub(crate) fn may_write_to(&self, key: SegmentKey) -> bool {
        let is_written = !matches!(self.stage, Stage::LoadingPages | Stage::LoadingContent);
        is_written
            && (self.versions.has(key) || self.extents.iter().any(|e| e.key == key && e.page.is_some()))
    }
    /// Returns true if the round has begun to replace the state that `block` got from record `lsn`. The versions
    /// that snapshots need exist by then.
    pub(crate) fn replaces(&self, key: SegmentKey, life: u64, block: BlockIndex, lsn: Lsn) -> bool {
        let part = self.extents.iter().find(|e| e.key == key && e.life == life && e.extent == block.extent());
        part.and_then(|e| e.page.as_ref()).is_some_and(|page| page.lsns[block.in_extent() as usize] > lsn)
    }
    /// Stops waiting for a dropped segment's commit position and state to become durable.
    pub(crate) fn forget_segment(&mut self, key: SegmentKey) {
        self.marks.remove(&key);
        self.states.remove(&key);
    }
}

impl Disk {
    pub(crate) fn load_pages(&mut self) {
        let Some(mut round) = self.round.take() else { return };
        for (index, e) in round.extents.iter_mut().enumerate() {
            let Some(old) = e.old else {
                e.page = Some(Page::empty(e.key, e.life, e.extent));
                continue;
            };
            e.page_number = Some(old.page);
            if let Some(page) = self.cache.get(old.page) {
                e.page = Some(Box::new(page.clone()));
                continue;
            }
            let offset = self.superblock.layout.page_offset(old.page, old.slot);
            let kind = DiskOrderKind::Read { offset, len: BLOCK_BYTES };
            round.queued.push_back((kind, RoundOrder::Page { index }));
        }
        self.round = Some(round);
    }

    /// Submits queued disk requests of the writeback round. Waits until the I/O in flight has fallen to half
    /// its limit, because fewer, larger bursts are cheaper.
    fn feed_round(&mut self, out: &mut Vec<StoreOutput>) {
        if self.round.as_ref().is_none_or(|r| r.queued.is_empty()) {
            return;
        }
        let pressed = self.dirty_bytes > self.config.dirty_limit_bytes as u64;
        let limit = if pressed { IN_FLIGHT_PRESSED } else { IN_FLIGHT };
        let is_awaited = pressed || self.round_is_awaited();
        let Some(round) = self.round.as_mut().filter(|r| r.outstanding <= limit / 2) else { return };
        let is_held = round.stage == Stage::WritingData && !is_awaited;
        let mut orders = Vec::new();
        while round.outstanding < limit
            && let Some((kind, _)) = round.queued.front()
            && (!is_held || self.throttle.admits(bytes_of(kind)))
            && let Some((kind, order)) = round.queued.pop_front()
        {
            let cost = bytes_of(&kind).max(MIN_REQUEST_COST);
            round.outstanding += cost;
            orders.push((kind, Purpose::Round { order, cost }));
        }
        for (kind, purpose) in orders {
            self.submit_io(kind, purpose, out);
        }
    }

    /// Notifies the round that a segment's commit position is durable.
    pub(crate) fn round_mark_durable(&mut self, key: SegmentKey, out: &mut Vec<StoreOutput>) {
        if let Some(round) = &mut self.round {
            round.marks.remove(&key);
        }
        self.advance_round(out);
    }

    /// Notifies the round that a segment's state is durable.
    pub(crate) fn round_state_durable(&mut self, key: SegmentKey, batch: u64, out: &mut Vec<StoreOutput>) {
        if let Some(round) = &mut self.round
            && round.states.get(&key).is_some_and(|first| *first <= batch)
        {
            round.states.remove(&key);
        }
        self.advance_round(out);
    }

    /// Handles the completion of one disk request of the round.
    pub(crate) fn round_io_done(
        &mut self,
        order: RoundOrder,
        cost: usize,
        result: Result<Bytes, DiskFault>,
        out: &mut Vec<StoreOutput>,
    ) {
        let activity = match &order {
            RoundOrder::Page { .. } | RoundOrder::Journal { .. } => DiskActivity::ReadBack,
            RoundOrder::Version(read) => return self.version_read(read, cost, result.ok(), out),
            RoundOrder::Write(activity) => *activity,
            RoundOrder::Flush => DiskActivity::Flush,
        };
        let data = match (result, &order) {
            (Ok(data), _) => data,
            // Treat an unreadable page like a damaged one.
            (Err(_), RoundOrder::Page { .. }) => Bytes::new(),
            (Err(fault), RoundOrder::Journal { index, first, count }) if self.is_block_fault(fault) => {
                return self.read_blockwise(*index, *first, *count, cost, out);
            }
            (Err(fault), _) => return self.fail(activity, Some(fault), out),
        };
        let nonce = self.superblock.format_nonce;
        let Some(round) = &mut self.round else { return };
        round.outstanding -= cost;
        let mut lost = None;
        let sound = match order {
            RoundOrder::Page { index } => {
                let e = &mut round.extents[index];
                let sequence = e.old.map_or(0, |o| o.sequence);
                e.page = Page::decode(&data, nonce).filter(|p| p.sequence == sequence);
                lost = e.page.is_none().then_some((index, e.key, e.life, e.extent));
                true
            }
            RoundOrder::Journal { index, first, count } => {
                let fits = data.len() == count * BLOCK_BYTES;
                if fits {
                    let e = &mut round.extents[index];
                    let segment = self.segments.get(&e.key).filter(|s| s.life == e.life);
                    take_content(e, segment, first..first + count, &data, out);
                }
                fits
            }
            RoundOrder::Write(_) | RoundOrder::Version(_) | RoundOrder::Flush => true,
        };
        if !sound {
            return self.fail(activity, None, out);
        }
        if let Some((index, key, life, extent)) = lost {
            let empty = self.page_lost(key, life, extent, out);
            let first = self.unrecorded_losses.iter().find(|of| (of.0, of.1) == (key, life)).map(|of| of.2);
            if let Some(round) = &mut self.round {
                let e = &mut round.extents[index];
                e.page = empty;
                e.old = e.old.map(|old| ExtentEntry { is_lost: true, ..old });
                round.states.extend(first.map(|first| (key, first)));
            }
        }
        self.advance_round(out);
    }

    /// Advances the round through its stages until it has to wait.
    pub(crate) fn advance_round(&mut self, out: &mut Vec<StoreOutput>) {
        loop {
            self.feed_round(out);
            let Some(round) = self.round.as_mut().filter(|r| r.outstanding == 0 && r.queued.is_empty())
            else {
                return;
            };
            match round.stage {
                Stage::LoadingPages => {
                    round.stage = Stage::LoadingContent;
                    self.load_content(out);
                }
                Stage::LoadingContent if !round.marks.is_empty() || !round.states.is_empty() => return,
                Stage::LoadingContent => round.stage = Stage::KeepingVersions,
                Stage::KeepingVersions if round.versions.is_done() => {
                    round.stage = Stage::WritingData;
                    self.write_data();
                }
                Stage::KeepingVersions if round.versions.waits_for_page_limit(self.page_limit) => return,
                Stage::KeepingVersions => self.advance_version_pass(out),
                Stage::WritingData => {
                    round.stage = Stage::FlushingData;
                    if round.wrote_data {
                        round.queued.push_back((DiskOrderKind::Flush, RoundOrder::Flush));
                    }
                }
                Stage::FlushingData => {
                    let highest = round.extents.iter().filter_map(|e| e.page_number).max();
                    if highest.is_some_and(|p| p >= self.page_limit) {
                        return;
                    }
                    round.stage = Stage::WritingPages;
                    self.write_pages();
                }
                Stage::WritingPages => {
                    round.stage = Stage::FlushingPages;
                    round.queued.push_back((DiskOrderKind::Flush, RoundOrder::Flush));
                }
                Stage::FlushingPages => return self.finish_round(out),
            }
        }
    }

    /// Removes blocks from the round that are already up to date in their extents. Queues reads for the data
    /// that is only in the journal.
    fn load_content(&mut self, out: &mut Vec<StoreOutput>) {
        let Some(mut round) = self.round.take() else { return };
        let (mut reads, mut in_the_way) = (Vec::new(), BTreeMap::new());
        for (index, e) in round.extents.iter_mut().enumerate() {
            let Some(page) = &e.page else { continue };
            e.blocks.retain(|(i, b)| {
                b.lsn > page.lsns[*i as usize] || (b.heal && b.lsn == page.lsns[*i as usize])
            });
            let Some(s) = self.segments.get_mut(&e.key).filter(|s| s.life == e.life) else { continue };
            let ExtentPlan { target, record_to_unpin: in_place, needs_full_round: later } =
                e.choose(s, &self.superblock.layout);
            if let Some(lsn) = in_place {
                let first = in_the_way.entry(e.key).or_insert(lsn);
                *first = lsn.min(*first);
            }
            self.writeback_due |= later;
            if e.has_deferred_blocks && e.taken.is_empty() && e.zeroed_at.is_none() {
                e.postpone();
                continue;
            }
            let mut run: Option<(u64, usize, usize)> = None;
            for (n, block) in e.blocks.iter().enumerate() {
                let Content::Journal(at) = block.1.content else { continue };
                if target.is_some_and(|t| t.has(block.0, &block.1)) {
                    continue;
                }
                match &mut run {
                    Some((start, first, count))
                        if *first + *count == n && *start + (*count * BLOCK_BYTES) as u64 == at =>
                    {
                        *count += 1;
                    }
                    _ => reads.extend(run.replace((at, n, 1)).map(|r| (index, r))),
                }
            }
            reads.extend(run.map(|r| (index, r)));
        }
        for (index, (offset, first, count)) in reads {
            let kind = DiskOrderKind::Read { offset, len: count * BLOCK_BYTES };
            round.queued.push_back((kind, RoundOrder::Journal { index, first, count }));
        }
        self.round = Some(round);
        in_the_way.into_iter().for_each(|(key, lsn)| self.unpin_records(key, lsn, out));
    }

    /// Changes the pages in memory and writes the blocks.
    fn write_data(&mut self) {
        let is_backed = !self.has_unbacked_promises();
        let Some(mut round) = self.round.take() else { return };
        let mut writes = Vec::new();
        for e in &mut round.extents {
            let Some(page) = &mut e.page else { continue };
            let has_data = e.blocks.iter().any(|(_, b)| !matches!(b.content, Content::Absent));
            // `None` means that the copy was dropped, and its disk extents may have been reused.
            let segment = self.segments.get(&e.key).filter(|s| s.life == e.life);
            let claimed = segment.map(|s| s.claims(e.extent.0));
            // Postpone an extent that needs a page while none is free. Its data stays in memory and in the
            // journal until a page with only tombstones is freed.
            let no_page = has_data && e.page_number.is_none() && self.pages.free() == 0;
            // Also postpone the extent if its log was reset or dropped during the round, which released the
            // space set aside for it. The data is obsolete, and allocating a disk extent for it would take
            // space from other writes.
            let unpromised = has_data && page.location.is_none() && claimed != Some(true);
            let shadow_is_gone =
                e.shadow.is_some() && segment.and_then(|s| s.shadow_of(e.extent)) != e.shadow;
            if segment.is_none() || no_page || unpromised || shadow_is_gone {
                self.segments.get_mut(&e.key).into_iter().for_each(|s| s.versions.expect_repeats(s.commit));
                e.postpone();
                continue;
            }
            if has_data && let Some(location) = e.shadow {
                e.replaced = page.location.replace(location);
                e.new_location = Some(location);
                round.allocated += u64::from(e.replaced.is_none());
                if let Some(s) = self.segments.get_mut(&e.key) {
                    self.shadow_count -= usize::from(s.shadows.remove(&e.extent.0).is_some());
                }
            } else if has_data && page.location.is_none() {
                let location = self.extents.take();
                debug_assert!(location.is_some() || !is_backed, "there is an extent where one was promised");
                if location.is_none() {
                    // No disk extent is free, so postpone this extent until its data is discarded. This
                    // happens after a restart, if the replayed log holds a write that was later discarded and
                    // whose disk extent was reused.
                    e.postpone();
                    continue;
                }
                (page.location, e.new_location) = (location, location);
                round.allocated += 1;
            }
            apply(page, e.zeroed_at, &e.blocks);
            if page.present_count() == 0 && claimed == Some(false) {
                e.freed_location = page.location.take();
            }
            if e.page_number.is_none() {
                // Give a page to an extent with only tombstones only if more pages than disk extents are
                // free. Each free disk extent may still need a page for data.
                let spare = has_data || self.pages.free() > self.extents.free();
                e.page_number = if spare { self.pages.take() } else { None };
            }
            if let Some(location) = page.location {
                let start = self.superblock.layout.extent_offset(location);
                let mut blocks = core::mem::take(&mut e.blocks);
                let target = WritebackTarget { location, start };
                blocks.retain(|(i, b)| !target.has(*i, b));
                in_place_writes(start, blocks, &mut writes);
            }
        }
        self.raise_page_limit(round.extents.iter().filter_map(|e| e.page_number).max());
        for (page, slot) in &round.outdated_slots {
            writes.push((
                self.superblock.layout.page_offset(*page, *slot),
                vec![Bytes::from_static(&ZEROS[..BLOCK_BYTES])],
            ));
        }
        round.wrote_data = !writes.is_empty();
        for (offset, data) in writes {
            let kind = DiskOrderKind::Write { offset, data, durable: false };
            round.queued.push_back((kind, RoundOrder::Write(DiskActivity::Data)));
        }
        self.round = Some(round);
    }

    /// Requests a superblock that allows pages up to `highest` to be written.
    pub(crate) fn raise_page_limit(&mut self, highest: Option<u32>) {
        if let Some(highest) = highest.filter(|p| *p >= self.superblock.page_limit) {
            let limit = (highest + 1).next_multiple_of(PAGE_LIMIT_STEP).min(self.pages.total());
            self.superblock.page_limit = limit;
            self.superblock_wanted = true;
        }
    }

    /// Assigns the next sequence number to `page`, and returns the request that writes it to `slot`. `None`
    /// selects both slots.
    pub(crate) fn page_write(&mut self, page: &mut Page, number: u32, slot: Option<bool>) -> DiskOrderKind {
        self.page_sequence += 1;
        page.sequence = self.page_sequence;
        let encoded = Bytes::from(page.encode(self.superblock.format_nonce));
        let data = vec![encoded; if slot.is_some() { 1 } else { 2 }];
        let offset = self.superblock.layout.page_offset(number, slot.unwrap_or(false));
        DiskOrderKind::Write { offset, data, durable: false }
    }

    fn write_pages(&mut self) {
        let Some(mut round) = self.round.take() else { return };
        for e in &mut round.extents {
            let slot = e.next_slot();
            let (Some(page), Some(number)) = (&mut e.page, e.page_number) else { continue };
            let kind = self.page_write(page, number, slot);
            round.queued.push_back((kind, RoundOrder::Write(DiskActivity::Metadata)));
        }
        for page in &round.erased {
            let data = vec![Bytes::from_static(&ZEROS[..2 * BLOCK_BYTES])];
            let offset = self.superblock.layout.page_offset(*page, false);
            let kind = DiskOrderKind::Write { offset, data, durable: false };
            round.queued.push_back((kind, RoundOrder::Write(DiskActivity::Metadata)));
        }
        self.round = Some(round);
    }

    /// Finishes a round after all its writes are durable.
    fn finish_round(&mut self, out: &mut Vec<StoreOutput>) {
        let Some(round) = self.round.take() else { return };
        self.pages_durable = self.page_sequence;
        round.erased.into_iter().for_each(|page| self.pages.release(page));
        round.dropped.into_iter().for_each(|location| self.extents.release(location));
        let (mut keys, mut waiters) = (BTreeSet::new(), round.waiters);
        let mut progress = BTreeSet::new();
        for e in round.extents {
            keys.insert(e.key);
            if e.page.is_some() && (e.zeroed_at.is_some() || !e.taken.is_empty()) {
                progress.insert(e.key);
            }
            self.keep_waiting(&e, &mut waiters);
            self.finish_extent(e);
        }
        let resets = round.resets.into_iter();
        out.extend(resets.map(|(segment, token, outcome)| StoreOutput::Done { segment, token, outcome }));
        for key in keys {
            self.settle(key);
            if self.segments.get(&key).is_none_or(|s| s.overlay.is_empty() && s.empty_extents.is_empty()) {
                self.dirty.remove(&key);
            }
        }
        progress.into_iter().for_each(|key| self.retry_blocked_extents(key));
        self.free_retired_locations();
        self.journal.reclaim_due = true;
        for id in waiters.into_values().flatten() {
            self.extent_written(id, out);
        }
    }

    /// Keeps an extent's jobs waiting if the round skipped some of its data, or left its later layers.
    fn keep_waiting(&mut self, e: &RoundExtent, waiters: &mut BTreeMap<(SegmentKey, u32), Vec<u64>>) {
        let segment = self.segments.get(&e.key).filter(|s| s.life == e.life);
        let is_left_out = (e.page.is_none() || e.has_deferred_blocks)
            && segment.is_some_and(|s| s.overlay.extent(e.extent).is_some());
        let goes_on = e.has_later_layers && !is_left_out;
        self.writeback_due |= goes_on;
        if (is_left_out || goes_on)
            && let Some(jobs) = waiters.remove(&(e.key, e.extent.0))
        {
            let waiting = if goes_on { &mut self.extent_waiters } else { &mut self.postponed };
            waiting.entry((e.key, e.extent.0)).or_default().extend(jobs);
        }
    }

    fn finish_extent(&mut self, e: RoundExtent) {
        let slot = e.next_slot().unwrap_or(false);
        let Some(page) = e.page else { return };
        let Some(s) = self.segments.get_mut(&e.key).filter(|s| s.life == e.life) else {
            // The copy was dropped during the round, so free the page and the disk extent that this round
            // allocated. The drop itself frees those that existed before.
            if let (None, Some(number)) = (e.old, e.page_number) {
                self.pages.release(number);
            }
            e.new_location.into_iter().for_each(|l| self.extents.release(l));
            return;
        };
        let extent = e.extent;
        let is_written = |i, b: &OverlayBlock| {
            e.taken.binary_search_by_key(&i, |t| t.0).is_ok_and(|n| {
                let (_, lsn, heal) = e.taken[n];
                b.lsn == lsn && (heal || !b.heal)
            })
        };
        let zeroed_at = e.zeroed_at.unwrap_or_default();
        s.counting_dirty(&mut self.dirty_bytes, |s| s.overlay.remove(extent, zeroed_at, is_written));
        let Some(number) = e.page_number else {
            // No page was spare for these tombstones. The next state entry stores the floor before it trims
            // their records.
            s.floor = s.floor.max(page.newest());
            return;
        };
        let is_pending = s.claims(extent.0);
        let entry = ExtentEntry::new(number, slot, &page);
        s.extents.insert(extent.0, entry);
        if entry.present == 0 && entry.location.is_some() && !is_pending {
            s.empty_extents.insert(extent.0);
        } else {
            s.empty_extents.remove(&extent.0);
        }
        self.cache.put(number, page);
        if e.new_location.is_some() && e.replaced.is_none() && is_pending {
            self.promised -= 1;
        }
        self.retired_locations.extend(e.replaced.map(|location| (e.key, e.life, location)));
        if let Some(location) = e.freed_location {
            self.retired_locations.push((e.key, e.life, location));
            self.promised += u64::from(is_pending);
        }
    }
}

pub(crate) fn bytes_of(kind: &DiskOrderKind) -> usize {
    match kind {
        DiskOrderKind::Read { len, .. } => *len,
        DiskOrderKind::Write { data, .. } => data.iter().map(Bytes::len).sum(),
        DiskOrderKind::Flush => 0,
    }
}

/// Attaches `data`, which was read from the journal, to the blocks `which` of `e`.
///
/// A checksum mismatch is reported but does not fail the disk. The block is written in place with its
/// original checksum, so later reads detect the damage.
///
/// If a record has left the log or the copy was dropped, the space may have been reused. The data may then belong
/// to another block, so the round skips the extent.
fn take_content(
    e: &mut RoundExtent,
    segment: Option<&Segment>,
    which: Range<usize>,
    data: &Bytes,
    out: &mut Vec<StoreOutput>,
) {
    if e.blocks[which.clone()].iter().any(|(_, b)| segment.is_none_or(|s| s.entry(b.lsn).is_none())) {
        // Keep the blocks, because other reads in flight refer to them by index.
        e.page = None;
        return;
    }
    for (n, (i, b)) in e.blocks[which].iter_mut().enumerate() {
        let content = data.slice(n * BLOCK_BYTES..(n + 1) * BLOCK_BYTES);
        if block_checksum(&content) != b.checksum {
            let block = BlockIndex(e.extent.first_block().0 + *i);
            out.push(StoreOutput::Event(StoreEvent::DamagedContent { segment: e.key, block }));
        }
        b.content = Content::Memory(content);
    }
}

fn apply(page: &mut Page, whole: Option<Lsn>, blocks: &[(u32, OverlayBlock)]) {
    if let Some(lsn) = whole {
        for i in (0..EXTENT_BLOCKS).filter(|i| page.lsns[*i as usize] < lsn).collect::<Vec<_>>() {
            page.set(i, lsn, None);
        }
    }
    for (i, b) in blocks {
        let checksum = if matches!(b.content, Content::Absent) { None } else { Some(b.checksum) };
        page.set(*i, b.lsn, checksum);
    }
}

/// Builds one write for each run of adjacent blocks, up to `WRITE_BLOCKS` blocks each.
fn in_place_writes(start: u64, blocks: Vec<(u32, OverlayBlock)>, writes: &mut Vec<(u64, Vec<Bytes>)>) {
    let mut next = None;
    for (i, block) in blocks {
        let Content::Memory(data) = block.content else { continue };
        match writes.last_mut() {
            Some((_, run)) if next == Some(i) && run.len() < WRITE_BLOCKS => run.push(data),
            _ => writes.push((start + u64::from(i) * BLOCK_BYTES as u64, vec![data])),
        }
        next = Some(i + 1);
    }
}
