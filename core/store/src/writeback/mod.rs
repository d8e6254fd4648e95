//! Writeback: writing committed data in place, in rounds.
//!
//! - [`select`] decides when a round starts and which extents it includes.
//! - [`round`] executes a round.
//! - [`throttle`] paces it while clients write.
//! - [`repair`] rewrites damaged pages whose content is still known.
//! - [`lost`] handles the other damaged pages.

mod lost;
mod repair;
mod round;
mod runs;
mod select;
mod throttle;

pub(crate) use repair::{Loaded, PageRead};
pub(crate) use round::{Round, RoundExtent, RoundOrder, WRITE_BLOCKS};
pub(crate) use select::ROUND_EXTENTS;

use crate::disk::Disk;
use crate::journal::StateNumber;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use holdfast_types::{Lsn, OrderToken, SegmentId, SegmentKey, StoreOutcome, Time, VolumeId};
use round::Stage;
use throttle::Throttle;

/// Jobs by the segment and the extent that they wait for.
type Waiters = BTreeMap<(SegmentKey, u32), Vec<u64>>;

/// The writeback of one disk.
#[derive(Debug, Default)]
pub(crate) struct Writeback {
    round: Option<Round>,
    throttle: Throttle,
    /// Segments with data to write back.
    dirty: BTreeSet<SegmentKey>,
    /// The last extent selected for a round.
    last_selected: Option<(SegmentKey, u32)>,
    last_commit: Time,
    /// An estimate of the bytes of long streams that have left memory, and that no round has selected yet.
    streamed_bytes: u64,
    /// True if a round over all dirty extents should start.
    is_due: bool,
    /// Copies that have not reached the current checkpoint, as (segment, life, LSN to write back to).
    checkpoint: Vec<(SegmentKey, u64, Lsn)>,
    waiters: Waiters,
    /// Jobs that wait for an extent in which records pin blocks (`shadow.rs`). They start no round of their own.
    blocked: Waiters,
    /// The state entries that must be durable before the next round. Most record that a copy has lost a page. A round
    /// could overwrite that page, which is the only evidence of the loss.
    awaited_states: BTreeMap<SegmentKey, StateNumber>,
    /// True if no further round may start, because the disk is being closed.
    is_frozen: bool,
    /// Pages that were found damaged or obsolete when the disk was opened. The next round erases them.
    lost_pages: Vec<u32>,
    repairs: Vec<repair::Repair>,
    page_sequence: u64,
    /// Pages with a sequence up to this one are durable.
    pages_durable: u64,
}

impl Writeback {
    pub(crate) fn new(now: Time, pages_durable: u64) -> Self {
        Self { last_commit: now, page_sequence: pages_durable, pages_durable, ..Self::default() }
    }

    pub(crate) fn round(&self) -> Option<&Round> {
        self.round.as_ref()
    }
    pub(crate) fn pages_durable(&self) -> u64 {
        self.pages_durable
    }
    /// Returns true if a round can start now.
    pub(crate) fn is_idle(&self) -> bool {
        self.round.is_none() && self.awaited_states.is_empty() && !self.is_frozen
    }
    /// Returns true if a round is running or requested.
    pub(crate) fn is_busy(&self) -> bool {
        self.round.is_some() || self.is_due
    }
    /// Returns true if the round waits for a commit position to become durable.
    pub(crate) fn awaits_marks(&self) -> bool {
        self.round.as_ref().is_some_and(|round| !round.marks.is_empty())
    }
    /// Returns the volume's copies that may have data to write back.
    pub(crate) fn dirty_copies(&self, volume: VolumeId) -> impl Iterator<Item = &SegmentKey> {
        let first = SegmentKey { segment: SegmentId { volume, index: 0 }, ..SegmentKey::default() };
        self.dirty.range(first..).take_while(move |key| key.segment.volume == volume)
    }
    /// Returns true if the current round may have writes to disk extents of this segment.
    pub(crate) fn may_write_to(&self, key: SegmentKey) -> bool {
        self.round.as_ref().is_some_and(|round| round.may_write_to(key))
    }
    /// Returns true if pages that were not adopted still wait to be erased.
    pub(crate) fn has_lost_pages(&self) -> bool {
        !self.lost_pages.is_empty() || self.round.as_ref().is_some_and(|round| round.erases_lost_pages())
    }

    pub(crate) fn freeze(&mut self) {
        self.is_frozen = true;
    }
    /// Requests a round over all dirty extents.
    pub(crate) fn request_round(&mut self) {
        self.is_due = true;
    }
    pub(crate) fn note_dirty(&mut self, key: SegmentKey) {
        self.dirty.insert(key);
    }
    pub(crate) fn note_commit(&mut self, now: Time, key: SegmentKey) {
        self.dirty.insert(key);
        self.last_commit = now;
    }
    /// Notes that a journal batch of `bytes` bytes with records has become durable.
    pub(crate) fn note_batch(&mut self, now: Time, bytes: u64) {
        self.throttle.batch_done(now, bytes);
    }
    /// Notes `bytes` of streamed data that has left memory, but still needs a writeback round.
    pub(crate) fn note_streamed(&mut self, bytes: u64) {
        self.streamed_bytes += bytes;
    }
    /// Notes that all pages that were written so far are durable.
    pub(crate) fn note_pages_flushed(&mut self) {
        self.pages_durable = self.page_sequence;
    }

    /// Makes a job wait until the extent has been written back.
    pub(crate) fn wait_for(&mut self, key: SegmentKey, extent: u32, job: u64) {
        self.waiters.entry((key, extent)).or_default().push(job);
    }
    /// Adds the copy's records up to `lsn` to the checkpoint.
    pub(crate) fn checkpoint_to(&mut self, key: SegmentKey, life: u64, lsn: Lsn) {
        self.checkpoint.push((key, life, lsn));
    }

    /// Withdraws a copy's extents from the current round, unless the round has begun to write them.
    pub(crate) fn forget_log(&mut self, key: SegmentKey) {
        let Some(round) = &mut self.round else { return };
        round.marks.remove(&key);
        round.extents.iter_mut().filter(|e| e.key == key).for_each(|e| e.is_withdrawn = true);
    }

    /// Returns the pages that the round had taken from the dropped copy, and that the caller must retire.
    pub(crate) fn forget_copy(&mut self, key: SegmentKey) -> Vec<u32> {
        self.dirty.remove(&key);
        self.awaited_states.remove(&key);
        // The next round completes the jobs that wait for the copy's blocked extents.
        self.is_due |= self.blocked.keys().any(|(of, _)| *of == key);
        self.round.iter_mut().flat_map(|round| round.forget_copy(key)).collect()
    }

    /// Returns the outcome of a request, or `None` if it is a reset whose outcome must wait for the end of the round.
    /// After a reset, digests do not see the round's blocks until they are in place, so a resync could miss a discarded
    /// block.
    pub(crate) fn pass_outcome(
        &mut self,
        key: SegmentKey,
        token: OrderToken,
        outcome: StoreOutcome,
    ) -> Option<StoreOutcome> {
        match (&mut self.round, &outcome) {
            (Some(round), StoreOutcome::Reset { .. }) if round.extents.iter().any(|e| e.key == key) => {
                round.resets.push((key, token, outcome));
                None
            }
            _ => Some(outcome),
        }
    }

    /// Abandons all work on a failed disk, and returns the requests that waited for the round.
    pub(crate) fn abandon(&mut self) -> Vec<(SegmentKey, OrderToken)> {
        let resets = core::mem::take(self).round.into_iter().flat_map(|round| round.resets);
        resets.map(|(key, token, _)| (key, token)).collect()
    }
}

impl Disk {
    /// Returns the time at which the disk has been idle long enough to write back its dirty data.
    pub(crate) fn idle_until(&self) -> Option<Time> {
        let Writeback { round, is_due, dirty, last_commit, .. } = &self.writeback;
        (round.is_none() && !is_due && !dirty.is_empty()).then(|| *last_commit + self.config.idle_writeback)
    }

    /// Returns the time at which a throttled round resumes.
    pub(crate) fn throttled_until(&self) -> Option<Time> {
        let Throttle::Limited { until, .. } = self.writeback.throttle else { return None };
        self.writeback
            .round()
            .filter(|round| round.stage == Stage::WritingData && !round.queued.is_empty())
            .map(|_| until)
    }

    /// Returns true if a request or a checkpoint is waiting for writeback, or if the ring or the disk needs the
    /// space that writeback frees.
    fn round_is_awaited(&self) -> bool {
        let Writeback { round, checkpoint, waiters, .. } = &self.writeback;
        self.journal.awaits_writeback()
            || self.space.is_wanted()
            || !checkpoint.is_empty()
            || !waiters.is_empty()
            || round.as_ref().is_some_and(|round| !round.waiters.is_empty())
    }

    /// Returns true if every copy has been written back as far as the checkpoint asks.
    pub(crate) fn is_checkpointed(&self) -> bool {
        let is_behind = |(key, life, lsn): &(SegmentKey, u64, Lsn)| {
            self.segments.get(key).is_some_and(|s| s.life == *life && s.settled < *lsn)
        };
        !self.writeback.checkpoint.iter().any(is_behind)
    }

    /// Starts a checkpoint at the current commit positions. Later writes do not extend the checkpoint.
    pub(crate) fn begin_checkpoint(&mut self) {
        let dirty = self.writeback.dirty.iter().filter_map(|key| Some((*key, self.segments.get(key)?)));
        self.writeback.checkpoint.extend(dirty.map(|(key, s)| (key, s.life, s.commit.min(s.durable))));
    }
}
