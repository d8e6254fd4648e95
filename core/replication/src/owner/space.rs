//! Space reservations for new data.
//!
//! A copy must store records in order, so a record that does not fit would block even a later discard that
//! frees space. The owner therefore logs only records that will fit. It reserves space on the copies of the
//! in-sync set S before the first write to an extent, and again after a discard there. The write is set aside
//! in the meantime, and requests that do not overlap it overtake it.
//!
//! ```text
//! (none) ──write──> requested ──w(S) reserved, none of S full──> Reserved ──logged──> Used ──discard──> (none)
//!                      └──a copy in S is full──> (none), the writes fail with "no space"
//! ```
//!
//! A single full copy in S causes new data to be refused. A full disk is healthy, and its existing data is
//! not abandoned for the sake of new data (docs/design/store.md#full-disks). As elsewhere, the owner does not wait for
//! unresponsive copies. It does not ask a copy that is too far behind to get the records.
//!
//! With snapshots, any write or discard may need space for the old versions of its blocks. The copies then grant
//! a [`Credit`] in blocks, which the owner renews before it is used up. A discard always asks for its own, because a
//! copy lets it wait while earlier discards keep its disk busy (docs/design/store.md#the-ledger).

use super::requests::QueuedRequest;
use super::{Owner, OwnerOutput};
use crate::event::ReplicationEvent;
use crate::message::{Body, SegmentOp, SegmentResult};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use holdfast_types::{
    BlockError, BlockRange, DISCARD_EXTENT, Duration, ExtentIndex, RecordBody, ReplicaRef, SEGMENT_EXTENTS,
    StoreRefusal, Time, VERSION_EXTENT, WantedSpace, WriteData,
};

/// Maximum time to wait for an unresponsive copy if a write quorum of other copies has reserved the space.
const GRACE: Duration = Duration::from_millis(50);
/// Maximum time that a write waits for space that a copy is about to free. After that, the write fails with
/// `NoSpace`.
pub(crate) const WAIT_FOR_SPACE: Duration = Duration::from_secs(2);
/// Pause before the reservation for a discard is requested again, after a copy has told the discard to wait.
const BACKLOG_PAUSE: Duration = Duration::from_millis(20);
/// Time after which an unused reservation must be requested again. The copies release it after twice this
/// time.
const RESERVATION_TTL: Duration = Duration::from_secs(5);
/// Threshold for reserving the next extent ahead of a write. Every in-sync copy must report more free extents
/// than this.
const RESERVE_AHEAD_MIN_FREE: u64 = 64;

/// State of an extent for which the copies have space.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Reservation {
    Reserved { until: Time },
    Used,
}

/// An allowance of block changes. The copies have reserved space for the old versions of that many blocks.
#[derive(Debug, Default)]
struct Credit {
    /// The value up to which `Reservations::changed_blocks` may grow.
    limit: u64,
    /// The value of `changed_blocks` at which the credit is renewed. `None` once a renewal has been requested.
    renew_from: Option<u64>,
    /// The blocks of a request that may be logged once, even beyond `limit`.
    range: Option<BlockRange>,
    until: Time,
}

/// A reservation request that is in flight to the copies.
#[derive(Debug)]
struct ReservationRequest {
    number: u64,
    /// For a credit, the blocks of the write or discard that waits for it.
    range: Option<BlockRange>,
    /// The value of `Reservations::changed_blocks` when this reservation was first requested.
    changed_blocks: u64,
    /// True if the request that waits for the credit is a discard.
    is_discard: bool,
    /// The credits that copies have granted, or their refusals.
    answers: BTreeMap<ReplicaRef, Result<u32, StoreRefusal>>,
    /// Deadline after which unresponsive copies are ignored. `None` once it has passed.
    grace: Option<Time>,
    /// The time when a copy first replied that it will have space soon.
    later_since: Option<Time>,
    resend_at: Time,
    step: Duration,
}

/// Space reservations by extent. In `pending`, [`VERSION_EXTENT`] stands for the credit.
#[derive(Debug, Default)]
pub(crate) struct Reservations {
    pending: BTreeMap<ExtentIndex, ReservationRequest>,
    open: BTreeMap<ExtentIndex, Reservation>,
    /// True if a pending request was resolved, so that writes waiting for space should be requeued.
    decided: bool,
    credit: Credit,
    /// Number of blocks that this owner's records have written.
    changed_blocks: u64,
}

impl Reservations {
    pub(crate) fn is_idle(&self) -> bool {
        self.pending.is_empty()
    }
    fn is_open(&self, now: Time, extent: ExtentIndex) -> bool {
        match self.open.get(&extent) {
            Some(Reservation::Used) => true,
            Some(Reservation::Reserved { until }) => now < *until,
            None => false,
        }
    }
    fn opened(&mut self, extent: ExtentIndex, open: Reservation) {
        self.decided |= self.pending.remove(&extent).is_some();
        self.open.insert(extent, open);
    }
    /// Voids the answers to a pending request, and sends it again.
    fn ask_again(&mut self, now: Time, extent: ExtentIndex) {
        if let Some(ask) = self.pending.get_mut(&extent) {
            ask.number = 0;
            ask.resend_at = now;
            ask.answers.clear();
        }
    }
    /// Updates the reservations for a record that is appended to the log.
    pub(crate) fn note_appended(&mut self, now: Time, body: &RecordBody) {
        if let RecordBody::Write(WriteData { range, .. }) | RecordBody::Zero(range) = body {
            self.credit.range.take_if(|granted| granted.overlaps(*range));
        }

        match body {
            RecordBody::Write(write) => {
                self.changed_blocks += u64::from(write.range.count);
                for extent in write.range.extents() {
                    if self.open.get(&extent) != Some(&Reservation::Used) {
                        self.opened(extent, Reservation::Used);
                    }
                }
            }
            RecordBody::Zero(range) => {
                for extent in range.extents() {
                    // Forget the extent's reservation, because this discard may free the extent. Also resend
                    // any pending reservation request, so that it covers the writes after the discard.
                    self.open.remove(&extent);
                    self.ask_again(now, extent);
                }
            }
            // A fence may begin a snapshot, which the copies did not know of when they answered.
            RecordBody::Fence { .. } => {
                self.credit = Credit::default();
                self.ask_again(now, VERSION_EXTENT);
            }
            RecordBody::Start => {}
        }
    }
}

/// Returns the extents in which a request needs space.
///
/// A discard usually needs none, because a block that it covers only partly is either allocated already or stays
/// unallocated. In a clone, it writes such blocks and [`DISCARD_EXTENT`].
pub(super) fn needed_extents(op: &SegmentOp, has_origin: bool) -> impl Iterator<Item = ExtentIndex> + use<> {
    let (offset, len) = op.span();
    let mut written = BlockRange::covering(0, 0);
    let mut others = Vec::new();
    match op {
        SegmentOp::Write { .. } | SegmentOp::CompareAndWrite { .. } | SegmentOp::Rewrite { .. } => {
            written = BlockRange::covering(offset, len)
        }
        SegmentOp::Zero { .. } | SegmentOp::Unwrite { .. } if has_origin => {
            others.extend(super::write::partial_blocks(offset, len).into_iter().map(|block| block.extent()));
            others.push(DISCARD_EXTENT);
        }
        SegmentOp::Zero { .. }
        | SegmentOp::Unwrite { .. }
        | SegmentOp::Read { .. }
        | SegmentOp::Status { .. } => {}
    }
    written.extents().chain(others)
}

/// Returns the blocks that a write or a discard changes. The few blocks that hold a clone's discard bits are left
/// to the copies' emergency reserve.
pub(super) fn changed_blocks(op: &SegmentOp) -> BlockRange {
    let (offset, len) = op.span();
    BlockRange::covering(offset, len)
}

impl Owner {
    /// Returns true if the copies have space for the old versions of the blocks in `range`. Otherwise asks the copies to
    /// reserve that space.
    pub(super) fn ensure_credit(
        &mut self,
        now: Time,
        range: BlockRange,
        is_discard: bool,
        out: &mut Vec<OwnerOutput>,
    ) -> bool {
        let Reservations { credit, changed_blocks, .. } = &mut self.reservations;
        let fits = !is_discard && *changed_blocks + u64::from(range.count) <= credit.limit
            || credit.range == Some(range);
        let is_covered = fits && now < credit.until;
        let is_aging = now + Duration(RESERVATION_TTL.0 / 2) >= credit.until;
        let is_due = |from: &mut u64| credit.range != Some(range) && (is_aging || changed_blocks >= from);
        if !is_covered {
            self.request_reservation(now, VERSION_EXTENT, Some((range, is_discard)), out);
        } else if credit.renew_from.take_if(is_due).is_some() {
            // Renew early, so that writes need not wait for the slowest copy.
            self.request_reservation(now, VERSION_EXTENT, None, out);
        }
        is_covered
    }

    /// Returns true if all `needed` extents have space, and requests any missing reservations.
    pub(super) fn ensure_space(
        &mut self,
        now: Time,
        needed: impl Iterator<Item = ExtentIndex>,
        out: &mut Vec<OwnerOutput>,
    ) -> bool {
        let mut all = true;
        for extent in needed {
            if !self.reservations.is_open(now, extent) {
                all = false;
                self.reservations.open.remove(&extent);
                self.request_reservation(now, extent, None, out);
            } else {
                self.reserve_ahead(now, extent, out);
            }
        }
        all
    }

    /// Reserves the next extent on the first write to `extent`, so that sequential writes need not wait. Does
    /// nothing when free space is low, or for scattered writes, whose unused reservations would fill the disk.
    fn reserve_ahead(&mut self, now: Time, extent: ExtentIndex, out: &mut Vec<OwnerOutput>) {
        let first = matches!(self.reservations.open.get(&extent), Some(Reservation::Reserved { .. }));
        let next = ExtentIndex(extent.0 + 1);
        let previous = || {
            extent.0.checked_sub(1).and_then(|previous| self.reservations.open.get(&ExtentIndex(previous)))
        };
        if first
            && previous() == Some(&Reservation::Used)
            && next.0 < SEGMENT_EXTENTS
            && !self.reservations.open.contains_key(&next)
            && self.copies.values().all(|c| !c.counts || c.spare > RESERVE_AHEAD_MIN_FREE)
        {
            self.request_reservation(now, next, None, out);
        }
    }

    /// Asks the copies for space in an extent, or for a credit. `request` has the blocks of the request that waits for
    /// a credit, and true if it is a discard.
    fn request_reservation(
        &mut self,
        now: Time,
        extent: ExtentIndex,
        request: Option<(BlockRange, bool)>,
        out: &mut Vec<OwnerOutput>,
    ) {
        if self.reservations.pending.contains_key(&extent) {
            return;
        }
        let ask = ReservationRequest {
            number: 0,
            range: request.map(|(range, _)| range),
            is_discard: request.is_some_and(|(_, is_discard)| is_discard),
            changed_blocks: self.reservations.changed_blocks,
            answers: BTreeMap::new(),
            grace: Some(now + GRACE),
            later_since: None,
            resend_at: now,
            step: self.config.resend,
        };
        self.reservations.pending.insert(extent, ask);
        self.send_reservation(now, extent, out);
    }

    /// Sends or resends a reservation request to every copy in the in-sync set S that can get the records.
    ///
    /// The special `VERSION_EXTENT` asks for credit: space for the old versions of a number of blocks.
    fn send_reservation(&mut self, now: Time, extent: ExtentIndex, out: &mut Vec<OwnerOutput>) {
        let number = self.number();
        let after = self.log.last().lsn;
        let max_interval = self.config.resend_max;
        let snapshot = self.last_snapshot();
        let Reservations { pending, credit, changed_blocks, .. } = &mut self.reservations;
        let Some(reservation) = pending.get_mut(&extent) else { return };

        let wanted = if extent == VERSION_EXTENT {
            // The new reservation replaces the old one on the copies, so it must include the old one's unused credit.
            let unused_credit = credit.limit.saturating_sub(*changed_blocks);
            let blocks = if now < credit.until { unused_credit as u32 } else { 0 };
            credit.range = None;
            let range = reservation.range.unwrap_or(BlockRange::covering(0, 0));
            WantedSpace::Versions { snapshot, range, is_discard: reservation.is_discard, blocks }
        } else {
            WantedSpace::Extent(extent)
        };

        // Forget the `Backlog` answers. A copy that has fallen silent since its answer must not keep the discard waiting.
        let forgotten =
            reservation.answers.extract_if(.., |_, answer| *answer == Err(StoreRefusal::Backlog)).count();
        if forgotten > 0 {
            reservation.grace = Some(now + GRACE);
            reservation.step = self.config.resend;
            reservation.later_since = None;
        }

        reservation.number = number;
        reservation.resend_at = now + reservation.step;

        // Double the resend interval, unless a copy has announced that it will have space soon.
        if reservation.later_since.is_none() {
            reservation.step = Duration((reservation.step.0 * 2).min(max_interval.0));
        }

        let copies: Vec<ReplicaRef> =
            self.copies.values().filter(|c| c.needs_space(self.commit)).map(|c| c.replica).collect();
        for copy in copies {
            self.send(copy, Body::ReserveSpace { number, wanted, after }, out);
        }
    }

    /// Records a copy's answer to reservation request `number`. The answer is a refusal, or the granted credit for
    /// snapshot versions in blocks. `spare` is the number of free extents that the copy reports.
    pub(super) fn reservation_replied(
        &mut self,
        now: Time,
        copy: ReplicaRef,
        number: u64,
        answer: Result<u32, StoreRefusal>,
        spare: u64,
        out: &mut Vec<OwnerOutput>,
    ) {
        // A disk that lacks space for versions may still have space for other volumes, so it does not count as full.
        let is_for_versions =
            self.reservations.pending.get(&VERSION_EXTENT).is_some_and(|ask| ask.number == number);
        if answer == Err(StoreRefusal::Full) && !is_for_versions {
            self.note_full(copy, true, out);
        } else if answer.is_ok() && spare > 0 {
            self.note_full(copy, false, out);
        }

        if let Some(state) = self.copies.get_mut(&copy) {
            state.silent = false;
            state.spare = spare;
        }

        let Some((extent, ask)) = self.reservations.pending.iter_mut().find(|(_, ask)| ask.number == number)
        else {
            return;
        };
        ask.answers.insert(copy, answer);
        if answer == Err(StoreRefusal::Backlog) {
            ask.resend_at = ask.resend_at.min(now + BACKLOG_PAUSE);
        }

        let extent = *extent;
        self.resolve_reservation(now, extent, out);
        self.advance(now, out);
    }

    /// Records whether a copy's disk is full, and emits an event on a change.
    pub(super) fn note_full(&mut self, copy: ReplicaRef, full: bool, out: &mut Vec<OwnerOutput>) {
        let Some(c) = self.copies.get_mut(&copy).filter(|c| c.full != full) else { return };
        c.full = full;
        let event = match full {
            true => ReplicationEvent::DiskFull { replica: copy },
            false => ReplicationEvent::SpaceAvailable { replica: copy },
        };
        self.event(event, out);
    }

    /// Decides a pending space reservation if the answers so far allow it. It fails if a copy in S that needs the space is
    /// full, and it waits while such a copy answers `Backlog` or, for a limited time, `Later`. Otherwise it succeeds once
    /// a write quorum has granted it, and the other responsive copies have answered or their grace period has ended.
    fn resolve_reservation(&mut self, now: Time, extent: ExtentIndex, out: &mut Vec<OwnerOutput>) {
        let quorum = self.write_quorum_size();
        let Some(ask) = self.reservations.pending.get_mut(&extent) else { return };

        let counted = || self.copies.values().filter(|c| c.counts);
        let refusals: Vec<StoreRefusal> = counted()
            .filter(|c| c.needs_space(self.commit))
            .filter_map(|c| ask.answers.get(&c.replica)?.err())
            .collect();
        if refusals.contains(&StoreRefusal::Full) {
            return self.fail_reservation(extent, out);
        }

        // `Backlog` means that earlier discards keep a disk busy, and `Later` that space is about to be freed.
        if refusals.contains(&StoreRefusal::Backlog) {
            return;
        }
        if refusals.contains(&StoreRefusal::Later) {
            let since = *ask.later_since.get_or_insert(now);
            ask.step = self.config.resend;
            if now.since(since) >= WAIT_FOR_SPACE {
                self.fail_reservation(extent, out);
            }
            return;
        }

        // Each copy that grants the reservation states a credit, and the smallest one applies.
        let credits = counted().filter_map(|c| ask.answers.get(&c.replica)?.ok());
        let granted = credits.clone().count();
        let credit = u64::from(credits.min().unwrap_or(0));

        // Wait for a quorum, and during the grace period also for the other responsive copies.
        let has_answered = |c: &super::Copy| ask.answers.contains_key(&c.replica);
        let awaits_answer = counted().any(|c| c.needs_space(self.commit) && !c.silent && !has_answered(c));
        let is_in_grace_period = ask.grace.is_some_and(|end| now < end);
        if granted < quorum || (awaits_answer && is_in_grace_period) {
            return;
        }

        // Do not wait for the copies that have not answered when the next reservation is made.
        for copy in
            self.copies.values_mut().filter(|copy| copy.counts && !ask.answers.contains_key(&copy.replica))
        {
            copy.silent = true;
        }

        let until = now + RESERVATION_TTL;
        let start = ask.changed_blocks;
        let range = ask.range;
        if extent != VERSION_EXTENT {
            return self.reservations.opened(extent, Reservation::Reserved { until });
        }

        // `VERSION_EXTENT` stands for credit: space for old versions of blocks. Renew it when half is used.
        self.reservations.credit =
            Credit { limit: start + credit, renew_from: Some(start + credit.div_ceil(2)), range, until };
        self.reservations.decided |= self.reservations.pending.remove(&extent).is_some();
    }

    /// Fails the writes that wait for space in this extent, or for at least the refused credit. These writes are not
    /// in any log.
    fn fail_reservation(&mut self, extent: ExtentIndex, out: &mut Vec<OwnerOutput>) {
        let refused = self.reservations.pending.remove(&extent).and_then(|ask| ask.range);
        self.reservations.open.remove(&extent);
        self.reservations.decided = true;
        let has_origin = self.has_origin;
        let waits = |w: &QueuedRequest| {
            refused.is_some_and(|range| changed_blocks(&w.request.op).count >= range.count)
                || needed_extents(&w.request.op, has_origin).any(|e| e == extent)
        };
        for waiting in self.requests.take_awaiting_space(waits) {
            self.requests.note_failed(waiting.request.id, BlockError::NoSpace);
            let failed = SegmentResult::Failed(BlockError::NoSpace);
            self.reply(waiting.to, waiting.request.id, failed, out);
        }
    }

    /// Requeues the writes that were set aside, in arrival order, after a reservation was resolved.
    pub(super) fn readmit(&mut self) {
        if core::mem::take(&mut self.reservations.decided) {
            self.requests.readmit();
        }
    }

    /// Schedules an immediate resend of all pending reservations after a copy has reconnected.
    pub(super) fn reservations_link_up(&mut self, now: Time) {
        self.reservations.pending.values_mut().for_each(|ask| ask.resend_at = now);
    }

    pub(super) fn reservations_timer(&mut self, now: Time, out: &mut Vec<OwnerOutput>) {
        let asked: Vec<ExtentIndex> = self.reservations.pending.keys().copied().collect();
        for extent in &asked {
            self.resolve_reservation(now, *extent, out);
            let Some(ask) = self.reservations.pending.get_mut(extent) else { continue };
            ask.grace = ask.grace.filter(|at| now < *at);
            if ask.resend_at <= now {
                self.send_reservation(now, *extent, out);
            }
        }
        if !asked.is_empty() {
            self.advance(now, out);
        }
    }

    pub(super) fn reservations_timer_at(&self) -> Option<Time> {
        let at = |ask: &ReservationRequest| ask.grace.map_or(ask.resend_at, |at| at.min(ask.resend_at));
        self.reservations.pending.values().map(at).min()
    }
}
