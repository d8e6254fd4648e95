//! A writeback round. It selects some dirty data and then:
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

use super::runs::in_place_writes;
use super::{Loaded, PageRead, Waiters};
use crate::api::{DiskActivity, StoreEvent, StoreOutput};
use crate::device::{Flow, Purpose, UNREADABLE, bytes_of};
use crate::disk::Disk;
use crate::format::page::Page;
use crate::format::runs::next_sequence;
use crate::jobs::slot::ZEROS;
use crate::journal::StateNumber;
use crate::overlay::{Content, OverlayBlock};
use crate::segment::{ExtentEntry, Segment};
use crate::snapshots::{VersionPass, VersionRead};
use crate::space::{ExtentPlan, WritebackTarget};
use alloc::{boxed::Box, collections::BTreeMap, collections::BTreeSet, collections::VecDeque, vec, vec::Vec};
use bytes::Bytes;
use core::ops::Range;
use holdfast_checksum::block_checksum;
use holdfast_types::{
    BLOCK_BYTES, BlockIndex, DiskFault, DiskOrderKind, EXTENT_BLOCKS, ExtentIndex, Lsn, OrderToken,
    SegmentKey, StoreOutcome, Time, VERSION_EXTENT,
};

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
    Page {
        index: usize,
        read: PageRead,
    },
    Repair {
        page: u32,
    },
    Journal {
        index: usize,
        first: usize,
        count: usize,
    },
    Write(DiskActivity),
    /// A write of blocks that a resync has brought.
    Resync,
    Version(VersionRead),
    Flush,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Stage {
    #[default]
    LoadingPages,
    LoadingContent,
    KeepingVersions,
    WritingData,
    FlushingData,
    WritingPages,
    FlushingPages,
}

/// The work for one extent in a writeback round.
#[derive(Debug, Default)]
pub(crate) struct RoundExtent {
    pub key: SegmentKey,
    pub life: u64,
    pub extent: ExtentIndex,
    /// The extent's entry before the round.
    pub old: Option<ExtentEntry>,
    /// The [`crate::overlay::Layer::first`] of the layer that the round writes.
    pub first_change: Lsn,
    /// The LSN up to which the round applies all records of the extent.
    pub applied: Lsn,
    pub zeroed_at: Option<Lsn>,
    pub blocks: Vec<(u32, OverlayBlock)>,
    /// The blocks to remove from the overlay after the round, as (index, LSN, `heal` flag).
    pub taken: Vec<(u32, Lsn, bool)>,
    pub page: Option<Box<Page>>,
    pub page_number: Option<u32>,
    /// The disk extent that received direct writes (`shadow.rs`), if this round makes it the extent's
    /// location.
    pub shadow: Option<u32>,
    /// The disk extent that the round has made the extent's location.
    pub new_location: Option<u32>,
    /// The extent's previous location, if the round empties or replaces it.
    pub old_location: Option<u32>,
    /// True if the round must leave the extent alone, for example because its log was reset.
    pub is_withdrawn: bool,
    /// True if some blocks were deferred to a later round.
    pub has_deferred_blocks: bool,
    /// True if the overlay has changes from after a later boundary, which need further rounds.
    pub has_later_layers: bool,
}

/// Returns the slot for the page that replaces `old`. `None` means both slots, because the page is new or was lost.
fn next_slot(old: Option<ExtentEntry>) -> Option<bool> {
    old.filter(|old| !old.is_lost).map(|old| !old.slot)
}

/// A writeback round.
#[derive(Debug, Default)]
pub(crate) struct Round {
    pub(super) stage: Stage,
    pub extents: Vec<RoundExtent>,
    /// Requests of the current stage that have not been submitted yet.
    pub queued: VecDeque<(DiskOrderKind, RoundOrder)>,
    /// Total cost of the requests in flight.
    pub(super) outstanding: usize,
    /// The commit positions that must be durable before blocks are written.
    pub(super) marks: BTreeMap<SegmentKey, Lsn>,
    /// The state entries that must be durable before the next stage writes or erases anything.
    pub(super) states: BTreeMap<SegmentKey, StateNumber>,
    /// Pages to erase: damaged pages, and pages with only tombstones that `fold_tombstones` removed.
    pub(super) erased: Vec<u32>,
    /// The older slots of the tombstone pages in `erased`. They are erased one flush earlier, so that a power
    /// cut cannot leave only the version from before the discard.
    pub(super) outdated_slots: Vec<(SegmentKey, u32, bool)>,
    /// The jobs that wait for an extent of the round.
    pub(super) waiters: Waiters,
    /// The outcomes of log resets that wait for the round.
    pub(super) resets: Vec<(SegmentKey, OrderToken, StoreOutcome)>,
    pub(super) wrote_data: bool,
    pub versions: VersionPass,
}

impl Round {
    /// Returns true if the round may have writes to disk extents of this segment.
    pub(super) fn may_write_to(&self, key: SegmentKey) -> bool {
        let is_written = !matches!(self.stage, Stage::LoadingPages | Stage::LoadingContent);
        is_written
            && (self.versions.has(key) || self.extents.iter().any(|e| e.key == key && e.page.is_some()))
    }
    pub(super) fn erases_lost_pages(&self) -> bool {
        self.erased.len() > self.outdated_slots.len()
    }
    /// Returns true if the round has begun to replace the state that `block` got from record `lsn`. The versions
    /// that snapshots need exist by then.
    pub(crate) fn replaces(&self, key: SegmentKey, life: u64, block: BlockIndex, lsn: Lsn) -> bool {
        let part = self.extents.iter().find(|e| e.key == key && e.life == life && e.extent == block.extent());
        part.and_then(|e| e.page.as_ref()).is_some_and(|page| page.lsns[block.in_extent() as usize] > lsn)
    }
    /// Stops waiting for a dropped segment's commit position and state to become durable. Returns the pages that
    /// must not be erased without that state.
    pub(super) fn forget_copy(&mut self, key: SegmentKey) -> Vec<u32> {
        self.marks.remove(&key);
        if self.states.remove(&key).is_none() {
            return Vec::new();
        }
        let spared: Vec<u32> =
            self.outdated_slots.extract_if(.., |(of, ..)| *of == key).map(|(_, page, _)| page).collect();
        self.erased.retain(|page| !spared.contains(page));
        spared
    }
}

impl Disk {
    pub(super) fn load_pages(&mut self) {
        let Some(mut round) = self.writeback.round.take() else { return };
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
            let read = PageRead::new(e.key, e.life, e.extent.0, old);
            round.queued.push_back((read.request(&self.layout), RoundOrder::Page { index, read }));
        }
        self.queue_repairs(&mut round);
        self.writeback.round = Some(round);
    }

    /// Submits queued disk requests of the writeback round. Waits until the I/O in flight has fallen to half
    /// its limit, because fewer, larger bursts are cheaper.
    fn feed_round(&mut self, out: &mut Vec<StoreOutput>) {
        if self.writeback.round.as_ref().is_none_or(|r| r.queued.is_empty()) {
            return;
        }

        let pressed = self.dirty_bytes > self.config.dirty_limit_bytes as u64;
        let limit = if pressed { IN_FLIGHT_PRESSED } else { IN_FLIGHT };
        let is_awaited = pressed || self.round_is_awaited();
        let Some(round) = self.writeback.round.as_mut().filter(|r| r.outstanding <= limit / 2) else {
            return;
        };

        let is_held = round.stage == Stage::WritingData && !is_awaited;
        while round.outstanding < limit
            && let Some((kind, _)) = round.queued.front()
            && (!is_held || self.writeback.throttle.admits(bytes_of(kind)))
            && let Some((kind, order)) = round.queued.pop_front()
        {
            // The device limits a resync's pieces in flight itself.
            let is_resync = matches!(order, RoundOrder::Resync);
            let flow = if is_resync { Flow::Resync } else { Flow::Writeback };
            let cost = if is_resync { 1 } else { bytes_of(&kind).max(MIN_REQUEST_COST) };
            round.outstanding += cost;
            self.device.submit_piece(flow, kind, Purpose::Round { order, cost }, out);
        }
    }

    /// Continues the round, and lifts the throttle first if no client writes any more.
    pub(crate) fn resume_round(&mut self, now: Time, out: &mut Vec<StoreOutput>) {
        self.writeback.throttle.open_if_idle(now);
        if self.writeback.round.is_some() {
            self.advance_round(out);
        }
    }

    /// Makes the round wait for a new state entry of the copy, unless the copy was dropped or the journal has no room.
    /// Without room, the tallies in the round's pages replace the state entry (`format/tally.rs`).
    pub(crate) fn await_state(&mut self, round: &mut Round, key: SegmentKey, life: u64) {
        let copy = self.segments.get_mut(&key).filter(|s| s.life == life);
        round.states.extend(copy.and_then(|s| Some((key, self.journal.try_queue_state(key, s)?))));
    }

    /// Notifies the round that a segment's durable commit position has advanced.
    pub(crate) fn round_mark_durable(&mut self, key: SegmentKey, out: &mut Vec<StoreOutput>) {
        let Some((round, s)) = self.writeback.round.as_mut().zip(self.segments.get(&key)) else { return };
        if round.marks.extract_if(key..=key, |_, needed| *needed <= s.marked).count() > 0 {
            self.advance_round(out);
        }
    }

    /// Notifies writeback that a state entry is durable.
    pub(crate) fn round_state_durable(
        &mut self,
        key: SegmentKey,
        number: StateNumber,
        out: &mut Vec<StoreOutput>,
    ) {
        let of_round = self.writeback.round.as_mut().map(|round| &mut round.states);
        for states in of_round.into_iter().chain([&mut self.writeback.awaited_states]) {
            states.extract_if(key..=key, |_, awaited| *awaited <= number).for_each(drop);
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
        let Some(mut round) = self.writeback.round.take() else { return };
        round.outstanding -= cost;

        // A failure names what the disk was doing, and fails the whole disk. Most failed reads cost only the data read.
        let failure = match (order, result) {
            (RoundOrder::Write(activity), result) => result.err().map(|fault| (activity, Some(fault))),
            (RoundOrder::Resync, result) => result.err().map(|fault| (DiskActivity::Data, Some(fault))),
            (RoundOrder::Flush, result) => result.err().map(|fault| (DiskActivity::Flush, Some(fault))),
            (RoundOrder::Journal { index, first, count }, result) => {
                let read = self.content_read(&mut round, index, first..first + count, result, out);
                read.err().map(|fault| (DiskActivity::ReadBack, fault))
            }
            (RoundOrder::Repair { page }, result) => {
                self.cache.unpin(page);
                result.err().map(|fault| (DiskActivity::Metadata, Some(fault)))
            }
            (RoundOrder::Page { index, read }, result) => {
                // Treat an unreadable page like a damaged one.
                self.round_page_read(&mut round, index, read, &result.unwrap_or_default(), out);
                None
            }
            (RoundOrder::Version(read), result) => {
                self.version_read(&mut round, &read, result.ok(), out);
                None
            }
        };

        self.writeback.round = Some(round);
        match failure {
            Some((activity, fault)) => self.fail(activity, fault, out),
            None => self.advance_round(out),
        }
    }

    fn round_page_read(
        &mut self,
        round: &mut Round,
        index: usize,
        read: PageRead,
        data: &[u8],
        out: &mut Vec<StoreOutput>,
    ) {
        let e = &mut round.extents[index];
        match self.load_page(read, data, out) {
            Loaded::Page(page) => {
                e.page = Some(page);
                self.queue_repairs(round);
            }
            Loaded::Retry(read) => {
                round.queued.push_back((read.request(&self.layout), RoundOrder::Page { index, read }))
            }
            Loaded::Lost => {
                e.page = self.page_lost(e.key, e.life, e.extent, out);
                e.old = e.old.map(|old| ExtentEntry { is_lost: true, ..old });
                round.states.extend(self.writeback.awaited_states.get(&e.key).map(|number| (e.key, *number)));
            }
        }
    }

    /// Handles a read of the journal for the blocks `which` of the round's extent number `index`. A failed read is
    /// repeated block by block, and an unreadable block is treated as damaged. An error fails the disk.
    fn content_read(
        &mut self,
        round: &mut Round,
        index: usize,
        which: Range<usize>,
        result: Result<Bytes, DiskFault>,
        out: &mut Vec<StoreOutput>,
    ) -> Result<(), Option<DiskFault>> {
        let e = &mut round.extents[index];
        let data = match result {
            Ok(data) if data.len() == which.len() * BLOCK_BYTES => data,
            Ok(_) => return Err(None),
            Err(fault) if !self.device.tolerates(fault, which.len()) => return Err(Some(fault)),
            Err(_) if which.len() == 1 => Bytes::from_static(&UNREADABLE),
            Err(_) => {
                for first in which {
                    let Content::Journal(offset) = e.blocks[first].1.content else { continue };
                    let kind = DiskOrderKind::Read { offset, len: BLOCK_BYTES };
                    round.queued.push_back((kind, RoundOrder::Journal { index, first, count: 1 }));
                }
                return Ok(());
            }
        };
        take_content(e, self.segments.get(&e.key).filter(|s| s.life == e.life), which, &data, out);
        Ok(())
    }

    /// Advances the round through its stages until it has to wait.
    pub(crate) fn advance_round(&mut self, out: &mut Vec<StoreOutput>) {
        loop {
            self.feed_round(out);

            // A stage ends when all its requests have completed.
            let Some(round) =
                self.writeback.round.as_mut().filter(|r| r.outstanding == 0 && r.queued.is_empty())
            else {
                return;
            };

            match round.stage {
                Stage::LoadingPages => {
                    round.stage = Stage::LoadingContent;
                    self.load_content(out);
                }
                Stage::LoadingContent | Stage::KeepingVersions
                    if !round.marks.is_empty() || !round.states.is_empty() =>
                {
                    // Nothing may be written until the round's commit positions (`marks`) and state entries are durable.
                    return;
                }
                Stage::LoadingContent => round.stage = Stage::KeepingVersions,
                Stage::KeepingVersions if round.versions.is_done() => {
                    round.stage = Stage::WritingData;
                    self.write_data();
                }
                Stage::KeepingVersions => {
                    let Some(mut round) = self.writeback.round.take() else { return };
                    let has_advanced = self.advance_version_pass(&mut round, out);
                    self.writeback.round = Some(round);
                    if !has_advanced {
                        return;
                    }
                }
                Stage::WritingData => {
                    round.stage = Stage::FlushingData;
                    if round.wrote_data {
                        round.queued.push_back((DiskOrderKind::Flush, RoundOrder::Flush));
                    }
                }
                Stage::FlushingData => {
                    // Recovery reads only the pages below the superblocks' limit, so wait until that covers these pages.
                    let highest = round.extents.iter().filter_map(|e| e.page_number).max();
                    if !self.journal.allow_pages(highest) {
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
        let Some(mut round) = self.writeback.round.take() else { return };
        let mut reads = Vec::new();
        let mut records_to_unpin = BTreeMap::new();
        let longest_read = self.device.piece_blocks(Flow::Writeback);

        for (index, extent) in round.extents.iter_mut().enumerate() {
            let Some(page) = &extent.page else { continue };

            // Keep the blocks that are newer than the page says, and the repairs of blocks with the same LSN.
            extent.blocks.retain(|(i, b)| {
                b.lsn > page.lsns[*i as usize] || (b.heal && b.lsn == page.lsns[*i as usize])
            });

            let Some(segment) =
                self.segments.get_mut(&extent.key).filter(|segment| segment.life == extent.life)
            else {
                continue;
            };
            // Choose the destination. Blocks there that hold a log record's data are pinned, and their new data is deferred.
            let ExtentPlan { target, record_to_unpin, needs_full_round } =
                extent.choose(segment, &self.layout);
            if let Some(lsn) = record_to_unpin {
                let first = records_to_unpin.entry(extent.key).or_insert(lsn);
                *first = lsn.min(*first);
            }
            self.writeback.is_due |= needs_full_round;

            // Skip the extent if all its changes were deferred.
            if extent.has_deferred_blocks && extent.taken.is_empty() && extent.zeroed_at.is_none() {
                extent.page = None;
                continue;
            }

            // Collect the reads from the journal. A run is (offset, first block, count), and covers adjacent blocks.
            let mut run: Option<(u64, usize, usize)> = None;
            for (n, (index_in_extent, block)) in extent.blocks.iter().enumerate() {
                let Content::Journal(at) = block.content else { continue };
                let is_at_destination = target.is_some_and(|t| t.has(*index_in_extent, block));
                if is_at_destination {
                    continue;
                }
                match &mut run {
                    Some((start, first, count))
                        if *first + *count == n
                            && *count < longest_read
                            && *start + (*count * BLOCK_BYTES) as u64 == at =>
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

        self.writeback.round = Some(round);
        records_to_unpin.into_iter().for_each(|(key, lsn)| self.unpin_records(key, lsn, out));
    }

    /// Changes the pages in memory and writes the blocks.
    fn write_data(&mut self) {
        let Some(mut round) = self.writeback.round.take() else { return };
        let mut writes = Vec::new();
        // A resync's narrow window makes a round slower, so do without it while clients wait for the round to end.
        let is_pressed =
            self.dirty_bytes > self.config.dirty_limit_bytes as u64 || self.journal.awaits_writeback();
        let resync_blocks = (!is_pressed).then(|| self.device.piece_blocks(Flow::Resync));
        let other_blocks = self.device.piece_blocks(Flow::Writeback).min(WRITE_BLOCKS);

        for extent in &mut round.extents {
            if self.change_page(extent).is_none() {
                extent.page = None;
            }
            let Some(page) = &extent.page else { continue };
            if let Some(location) = page.location {
                let start = self.layout.extent_offset(location);
                let mut blocks = core::mem::take(&mut extent.blocks);
                let target = WritebackTarget { location, start };

                // Blocks that were written directly to this location need no second write.
                blocks.retain(|(i, b)| !target.has(*i, b));
                writes.extend(in_place_writes(start, blocks, resync_blocks, other_blocks));
            }
        }

        // Ask early for superblocks that allow the page writes of the next stage.
        self.journal.allow_pages(round.extents.iter().filter_map(|extent| extent.page_number).max());

        // Erase the older slot of each page that is about to be freed. A power cut must not leave only that slot.
        for (_, page, slot) in &round.outdated_slots {
            let offset = self.layout.page_offset(*page, *slot);
            let data = vec![Bytes::from_static(&ZEROS[..BLOCK_BYTES])];
            writes.push((
                DiskOrderKind::Write { offset, data, durable: false },
                RoundOrder::Write(DiskActivity::Data),
            ));
        }

        round.wrote_data = !writes.is_empty();
        round.queued.extend(writes);
        self.writeback.round = Some(round);
    }

    /// Applies the round's changes to an extent's page, and takes the space that was promised for them. Returns
    /// `None` if the round must skip the extent.
    fn change_page(&mut self, part: &mut RoundExtent) -> Option<()> {
        let key = part.key;
        let extent = part.extent.0;
        let page = part.page.as_mut()?;
        let segment = self.segments.get_mut(&key).filter(|segment| segment.life == part.life)?;

        let has_data = part.blocks.iter().any(|(_, b)| !matches!(b.content, Content::Absent));
        let is_wanted = self.space.wants_location(key, extent);
        let shadow = part.shadow.filter(|_| has_data);
        // A write that was discarded again needs its page too, so that replay knows that it is applied.
        let lacks_page = part.page_number.is_none() && is_wanted;
        let lacks_location = has_data && page.location.is_none() && shadow.is_none();

        // The plan is outdated if the log was reset, the space is no longer promised, or the shadow has changed.
        let is_current = !part.is_withdrawn
            && (is_wanted || !lacks_location)
            && part.shadow.is_none_or(|l| segment.shadow_of(part.extent) == Some(l));

        let allocated = if is_current {
            self.space.allocate(key, segment, extent, lacks_location, lacks_page)
        } else {
            None
        };
        let Some((location, number)) = allocated else {
            // The round may have stored versions for this extent already, and a later one will plan them again.
            segment.versions.expect_repeats(segment.commit);
            return None;
        };

        if shadow.is_some() {
            self.space.promote_shadow(segment, extent);
        }
        part.page_number = part.page_number.or(number).or_else(|| self.space.allocate_spare_page());
        part.new_location = shadow.or(location);
        part.old_location = match part.new_location {
            Some(location) => page.location.replace(location),
            None => None,
        };

        apply(page, part.zeroed_at, &part.blocks);
        page.applied = page.applied.max(part.applied);

        if page.present_count() == 0 && !is_wanted {
            // Give the location up at once, so that a write that arrives during the round is charged for a new one.
            part.old_location = page.location.take();
            if let Some(entry) = segment.extents.get(extent) {
                segment.set_extent(extent, ExtentEntry { location: None, ..entry });
            }
        }
        Some(())
    }

    /// Assigns the next sequence number to `page`, and returns the request that writes it as the successor of `old`.
    pub(crate) fn page_write(
        &mut self,
        page: &mut Page,
        number: u32,
        old: Option<ExtentEntry>,
    ) -> DiskOrderKind {
        let slot = next_slot(old);
        self.writeback.page_sequence =
            next_sequence(self.writeback.page_sequence, old.map_or(0, |old| old.sequence));
        page.sequence = self.writeback.page_sequence;
        if let Some(s) = self.live_segment(page.key, page.life) {
            page.tally = s.extents.tally.replacing(page.extent.0, old);
        }
        let encoded = Bytes::from(page.encode(self.nonce()));
        let data = vec![encoded; if slot.is_some() { 1 } else { 2 }];
        let offset = self.layout.page_offset(number, slot.unwrap_or(false));
        DiskOrderKind::Write { offset, data, durable: false }
    }

    fn write_pages(&mut self) {
        let Some(mut round) = self.writeback.round.take() else { return };
        for e in &mut round.extents {
            let (Some(page), Some(number)) = (&mut e.page, e.page_number) else { continue };
            let kind = self.page_write(page, number, e.old);
            round.queued.push_back((kind, RoundOrder::Write(DiskActivity::Metadata)));
        }
        for page in &round.erased {
            let data = vec![Bytes::from_static(&ZEROS[..2 * BLOCK_BYTES])];
            let offset = self.layout.page_offset(*page, false);
            let kind = DiskOrderKind::Write { offset, data, durable: false };
            round.queued.push_back((kind, RoundOrder::Write(DiskActivity::Metadata)));
        }
        self.writeback.round = Some(round);
    }

    /// Finishes a round after all its writes are durable.
    fn finish_round(&mut self, out: &mut Vec<StoreOutput>) {
        let Some(round) = self.writeback.round.take() else { return };
        self.writeback.note_pages_flushed();
        round.erased.iter().for_each(|page| self.space.release_page(*page));

        // Make each extent's new page current. `progress` collects the copies for which the round has changed something.
        let mut keys = BTreeSet::new();
        let mut waiters = round.waiters;
        let mut progress = BTreeSet::new();
        for extent in round.extents {
            keys.insert(extent.key);
            if extent.page.is_some() && (extent.zeroed_at.is_some() || !extent.taken.is_empty()) {
                progress.insert(extent.key);
            }
            self.keep_waiting(&extent, &mut waiters);
            self.finish_extent(extent);
        }

        // Answer the log resets that have waited for this round, and account for the versions that it has changed.
        let resets = round.resets.into_iter();
        out.extend(resets.map(|(segment, token, outcome)| StoreOutput::Done { segment, token, outcome }));
        for (key, life, installed) in round.versions.changed_copies() {
            if let Some(segment) = self.segments.get(&key).filter(|s| s.life == life) {
                self.space.note_versions(key, segment, installed);
            }
        }

        // Advance each copy's written-back position, and release the space that it no longer needs.
        for key in keys {
            self.settle(key);
            self.release_unclaimed(key);
            if self.segments.get(&key).is_none_or(|s| s.overlay.is_empty() && s.empty_extents.is_empty()) {
                self.writeback.dirty.remove(&key);
            }
        }

        let has_advanced = !progress.is_empty() || !round.erased.is_empty();
        progress.into_iter().for_each(|key| self.retry_blocked_extents(key));
        self.free_retired();
        self.forget_finished_discards();
        // If pages are short, new data must wait until another round has freed the pages that hold only tombstones.
        self.writeback.is_due |= has_advanced && self.space.page_shortage() == Some(true);

        self.journal.request_reclaim();
        for id in waiters.into_values().flatten() {
            self.extent_written(id, out);
        }
    }

    /// Keeps an extent's jobs waiting if the round skipped some of its data, or left its later layers.
    fn keep_waiting(&mut self, e: &RoundExtent, waiters: &mut Waiters) {
        let segment = self.segments.get(&e.key).filter(|s| s.life == e.life);
        let is_left_out = (e.page.is_none() || e.has_deferred_blocks)
            && segment.is_some_and(|s| s.overlay.extent(e.extent).is_some());
        let goes_on = e.has_later_layers && !is_left_out;
        self.writeback.is_due |= goes_on;
        if (is_left_out || goes_on)
            && let Some(jobs) = waiters.remove(&(e.key, e.extent.0))
        {
            let waiting = if goes_on { &mut self.writeback.waiters } else { &mut self.writeback.blocked };
            waiting.entry((e.key, e.extent.0)).or_default().extend(jobs);
        }
    }

    /// Completes the writeback of one extent, whose page is now durable. Removes the written blocks from the overlay,
    /// records the new page, and retires the disk extent that it no longer uses.
    fn finish_extent(&mut self, part: RoundExtent) {
        let slot = next_slot(part.old).unwrap_or(false);
        let Some(page) = part.page else { return };
        let Some(segment) = self.segments.get_mut(&part.key).filter(|segment| segment.life == part.life)
        else {
            // The copy was dropped during the round. The drop has retired only what its entries named.
            let new_page = part.page_number.filter(|_| part.old.is_none());
            self.space.retire(part.key, part.life, part.new_location, new_page);
            let given_up = part.old_location.filter(|_| part.new_location.is_none());
            self.space.retire(part.key, part.life, given_up, None);
            return;
        };

        // A block stays in the overlay if newer data or a repair has arrived for it during the round.
        let extent = part.extent;
        let is_written = |i, b: &OverlayBlock| {
            let Ok(n) = part.taken.binary_search_by_key(&i, |(index, ..)| *index) else { return false };
            let (_, written_lsn, was_heal) = part.taken[n];
            let has_new_repair = b.heal && !was_heal;
            b.lsn == written_lsn && !has_new_repair
        };
        let zeroed_at = part.zeroed_at.unwrap_or_default();
        segment.counting_dirty(&mut self.dirty_bytes, |segment| {
            segment.overlay.remove(extent, zeroed_at, page.applied, is_written)
        });

        let Some(number) = part.page_number else {
            // No page was spare for these tombstones. The next state entry stores the floor before it trims
            // their records.
            segment.floor = segment.floor.max(page.newest());
            return;
        };

        let older = segment.older_blocks(&page, segment.commit).count() as u16;
        let entry = ExtentEntry { older, ..ExtentEntry::new(number, slot, &page) };
        segment.set_extent(extent.0, entry);
        self.space.note_page(part.key, segment, extent.0, |boundary| page.blocks_before(boundary.lsn));

        // An extent that has become empty but still has a location is freed by the next round.
        if entry.present == 0 && entry.location.is_some() && !self.space.wants_location(part.key, extent.0) {
            segment.empty_extents.insert(extent.0);
        } else {
            segment.empty_extents.remove(&extent.0);
        }

        if extent >= VERSION_EXTENT {
            self.space.note_versions(part.key, segment, 0);
        }

        self.cache.put(number, page);
        self.space.retire(part.key, part.life, part.old_location, None);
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
