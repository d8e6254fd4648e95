//! Resync of learners (replication.md §1, "resync").
//!
//! A learner is a copy that the control plane lists but that is not in the in-sync set S. The owner updates
//! it while writes continue, compares it, and then proposes to add it to S. If the learner is empty or log
//! records are not enough, the owner also sends images. An image holds the changed blocks of one extent. Each block carries
//! the LSN of its last change and the highest LSN wins, so images and records may arrive in any order.
//!
//! ```text
//! sent (Seal) ──logs have common prefix──> Tail ──caught up──┐
//!      └─────else: Learn──> Learning ──> Listing ──> Copying ┴─> Listing/Comparing ──equal──> Finishing ──> Proposing
//! ```
//!
//! If the segment has snapshots, the stage `Versions` precedes `Finishing`. The stage `Queued` precedes `Learning` until
//! the segment has its turn, and no extent is compared before that either ([`turns`]).
//!
//! A learner keeps its installed images if a restart, a lost connection or an owner change interrupts it. The
//! next attempt compares the extents first and copies only the differences.
//!
//! Client I/O has priority. While this host receives requests, a resync runs one image or comparison at a
//! time and pauses for a few write latencies. A host-wide limit also applies, because all resyncs share the
//! host's disks.

mod compare;
mod digests;
pub(super) mod turns;
mod versions;

use super::requests::is_recent;
use super::{Owner, OwnerOutput, StoreUse};
use crate::event::ReplicationEvent;
use crate::message::{Body, SealState};
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use holdfast_types::{
    BlockDigest, Duration, ExtentIndex, GrantReason, LogPosition, Lsn, ReplicaRef, StoreOrder, StoreOutcome,
    Time,
};

/// Initial time after which a resync step that makes no progress is retried. The timeout doubles each time;
/// otherwise a step on a slow disk would restart forever.
const STEP_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_STEP_TIMEOUT: Duration = Duration::from_secs(64);
/// Factor by which the step timeout is longer for images and comparisons, so that it begins at [`REPLY_TIMEOUT`]. These
/// operations queue behind other resyncs even if no record is acknowledged, and a retry only lengthens that queue.
const QUEUED_STEP_FACTOR: u64 = REPLY_TIMEOUT.0 / STEP_TIMEOUT.0;
/// Time to which a shorter resync step timeout is extended while the learner keeps acknowledging records, and
/// so may just be slow. The extension is limited because the awaited reply may have been lost.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval between attempts to start a resync, or to propose a learner while another grant is pending.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// Pause between resync operations while clients are active, as a multiple of the average write latency.
const PAUSE_LATENCIES: u64 = 2;
/// Maximum pause between resync operations, so that a resync finishes even under load.
const MAX_PAUSE: Duration = Duration::from_millis(20);
/// Number of comparison rounds with differences or missing replies after which the resync restarts.
const COMPARE_ROUNDS: u32 = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// The learner is catching up from log records alone.
    Tail,
    /// The learner must restart its log, but the segment waits for its turn.
    Queued,
    /// The learner is restarting its log.
    Learning,
    /// The store is listing the extents that the learner lacks.
    Listing,
    /// The changed extents are being copied to the learner.
    Copying,
    /// The learner's checksums are being compared with those of the local copy.
    Comparing,
    /// The learner receives the versions that snapshots read.
    Versions,
    /// The learner is marking itself as complete.
    Finishing,
    /// The learner is complete and waits for the grant that adds it to the in-sync set S.
    Proposing,
}

/// The resync of one learner.
#[derive(Debug)]
pub(crate) struct Resync {
    stage: Stage,
    base: LogPosition,
    since: Lsn,
    /// True if the learner was sent `Learn`, and therefore needs `Finish` at the end.
    learned: bool,
    /// True if an earlier attempt may have copied some extents. Extents that already match are not copied
    /// again.
    resumed: bool,
    began: Time,
    /// True if the learner held no data when this resync began, so that it cannot have missed a discard.
    was_empty: bool,
    /// The extents to compare after the current round of copying.
    changed: Vec<ExtentIndex>,
    to_copy: VecDeque<ExtentIndex>,
    reading: BTreeSet<ExtentIndex>,
    sent: BTreeMap<u64, ExtentIndex>,
    to_compare: VecDeque<ExtentIndex>,
    comparing: BTreeMap<ExtentIndex, Comparison>,
    rounds: u32,
    /// Number of images that the learner has refused since it last installed one.
    refused: usize,
    /// Number of times that the learner was sent `Learn` again.
    restarts: u32,
    /// True if the next transfer or comparison waits only for the segment's turn, or for the limit of the host.
    is_blocked: bool,
    total: u32,
    done: u32,
    images: u64,
    bytes: u64,
    not_before: Time,
    /// Time of the last reply in this step.
    last_progress: Time,
    step_until: Time,
    /// Current timeout for a step.
    step_timeout: Duration,
    /// Extent count and start LSN of the last `ResyncStarted` event. Kept across attempts to avoid duplicate
    /// events.
    reported: Option<(u32, Lsn)>,
    versions: Option<super::versions::VersionSync>,
}

#[derive(Debug, Default)]
struct Comparison {
    number: u64,
    own: Option<(Lsn, Vec<BlockDigest>)>,
    theirs: Option<(Lsn, Vec<BlockDigest>)>,
}

impl Resync {
    fn new(now: Time, stage: Stage, base: LogPosition, since: Lsn) -> Self {
        Self {
            stage,
            base,
            since,
            learned: stage == Stage::Learning,
            resumed: false,
            began: now,
            was_empty: false,
            changed: Vec::new(),
            to_copy: VecDeque::new(),
            reading: BTreeSet::new(),
            sent: BTreeMap::new(),
            to_compare: VecDeque::new(),
            comparing: BTreeMap::new(),
            rounds: 0,
            refused: 0,
            restarts: 0,
            is_blocked: false,
            total: 0,
            done: 0,
            images: 0,
            bytes: 0,
            not_before: now,
            last_progress: now,
            step_until: now + STEP_TIMEOUT,
            step_timeout: STEP_TIMEOUT,
            reported: None,
            versions: None,
        }
    }
    /// Returns `None` while the resync has not begun.
    pub(crate) fn status(&self) -> Option<super::status::ResyncStatus> {
        (self.stage != Stage::Queued).then_some(super::status::ResyncStatus {
            extents_done: self.done.min(self.total),
            extents_total: self.total,
            since: self.since,
        })
    }
    /// Returns true if some extents may already have been copied to the learner, so that the next attempt
    /// should resume instead of starting over.
    fn may_have_images(&self) -> bool {
        self.resumed || self.learned && self.stage != Stage::Learning
    }
    /// Returns the number of extent transfers and comparisons in flight.
    fn in_flight(&self) -> usize {
        self.reading.len() + self.sent.len() + self.comparing.len()
    }
    fn step(&mut self, now: Time, stage: Stage) {
        self.stage = stage;
        self.note_progress(now);
    }
    /// Returns true if the next extent transfer or comparison may start. `window` limits this resync's
    /// operations in flight, and `is_free` is false if the host-wide limit is reached. Time spent throttled
    /// does not count towards the step timeout.
    fn may_start_next(&mut self, now: Time, window: usize, is_free: bool) -> bool {
        let is_paused = self.not_before > now;
        if self.in_flight() == 0 && (is_paused || self.is_blocked) {
            self.note_progress(now);
        }

        let is_ready = !is_paused && self.in_flight() < window;
        self.is_blocked = is_ready && !is_free;
        is_ready && is_free
    }
    /// Returns true if only [`Owner::resume_resyncs`] can continue this resync, so that it needs no timer.
    fn is_waiting(&self) -> bool {
        self.stage == Stage::Queued || self.is_blocked && self.in_flight() == 0
    }
    fn note_progress(&mut self, now: Time) {
        let factor =
            if matches!(self.stage, Stage::Copying | Stage::Comparing) { QUEUED_STEP_FACTOR } else { 1 };
        let timeout = Duration(self.step_timeout.0 * factor).min(MAX_STEP_TIMEOUT);
        self.last_progress = now;
        self.step_until = now + timeout;
    }
    /// Extends the step deadline, up to a limit, because the learner is still acknowledging records.
    fn extend_deadline(&mut self, now: Time) {
        if self.stage == Stage::Proposing {
            // This stage waits for the control plane, and not for the learner.
            return;
        }
        let until = (now + STEP_TIMEOUT).min(self.last_progress + REPLY_TIMEOUT.max(self.step_timeout));
        self.step_until = self.step_until.max(until);
    }
}

impl Owner {
    /// Seals each idle learner to obtain its state.
    pub(super) fn begin_resyncs(&mut self, now: Time, out: &mut Vec<OwnerOutput>) {
        if !self.active() {
            return;
        }
        let learners: Vec<ReplicaRef> = self
            .copies
            .values()
            .filter(|c| !c.counts && c.up && c.next.is_none() && c.resend_at.is_none())
            .map(|c| c.replica)
            .filter(|r| !self.resyncs.contains_key(r) && self.members.contains(r))
            .collect();
        for copy in learners {
            self.seal(now, copy, out);
        }
    }

    /// Chooses and starts the resync method for a learner that has reported its state.
    pub(super) fn learner_sealed(
        &mut self,
        now: Time,
        copy: ReplicaRef,
        state: &SealState,
        out: &mut Vec<OwnerOutput>,
    ) {
        if !self.active() || self.resyncs.contains_key(&copy) || !self.members.contains(&copy) {
            return;
        }
        let common = self.log.index().common(&state.index).filter(|p| p.lsn <= self.commit);
        // An empty learner gets the current state. Replaying the history could need more space than the control plane
        // has planned for, because of data that was discarded later.
        let is_empty = state.index.last() == LogPosition::ZERO;
        let tail = common.filter(|p| !is_empty && state.incomplete_since.is_none() && p.lsn >= state.applied);
        if let Some(position) = tail {
            let resync = Resync::new(now, Stage::Tail, position, state.applied);
            self.resyncs.insert(copy, resync);
            self.event(
                ReplicationEvent::ResyncStarted { replica: copy, extents: 0, since: state.applied },
                out,
            );
            return self.start_stream(now, copy, &state.index, out);
        }
        self.learn(now, copy, state.incomplete_since.is_some(), out);
        if let Some(resync) = self.resyncs.get_mut(&copy) {
            resync.was_empty = is_empty;
        }
    }

    /// Makes the learner restart its log after the current commit LSN, once the segment has its turn.
    ///
    /// `resumed` is true if an earlier attempt may have copied extents, which are then compared before they are copied.
    fn learn(&mut self, now: Time, copy: ReplicaRef, resumed: bool, out: &mut Vec<OwnerOutput>) {
        let Some(base) = self.log.index().position(self.commit) else { return };
        if let Some(state) = self.copies.get_mut(&copy) {
            state.send_from(None);
            state.matched = Lsn(0);
            state.too_far_behind = false;
            state.regress_hints = 0;
        }

        let stage = if self.resync_share.has_turn { Stage::Learning } else { Stage::Queued };
        let mut resync = Resync { resumed, ..Resync::new(now, stage, base, Lsn(0)) };

        // Carry the statistics of an earlier attempt over. Its learner is still known to be empty only if that attempt
        // never left the queue.
        if let Some(before) = self.resyncs.get(&copy) {
            resync.reported = before.reported;
            resync.began = before.began;
            if resumed {
                resync.images = before.images;
                resync.bytes = before.bytes;
            }
            resync.was_empty = before.was_empty && before.stage == Stage::Queued;
            resync.restarts = before.restarts + u32::from(before.learned);

            // Double the timeout if the previous attempt timed out, so that a slow disk does not restart forever.
            let has_timed_out = before.step_until <= now && !before.is_waiting();
            let factor = if has_timed_out { 2 } else { 1 };
            resync.step_timeout = Duration((before.step_timeout.0 * factor).min(MAX_STEP_TIMEOUT.0));
        }
        resync.note_progress(now);
        self.resyncs.insert(copy, resync);

        if stage == Stage::Learning {
            self.send(copy, Body::Learn { base }, out);
        }
    }

    pub(super) fn learning(
        &mut self,
        now: Time,
        copy: ReplicaRef,
        base: LogPosition,
        since: Lsn,
        out: &mut Vec<OwnerOutput>,
    ) {
        let Some(resync) = self.resyncs.get_mut(&copy) else { return };
        if resync.stage != Stage::Learning || resync.base != base {
            return;
        }
        resync.since = since;
        resync.step(now, Stage::Listing);
        let step = self.config.resend;
        if let Some(c) = self.copies.get_mut(&copy) {
            c.send_from(Some(base.lsn.next()));
            c.matched = base.lsn;
            c.note_reply(now, true, step);
        }
        self.list(now, copy, out);
    }

    /// Asks the local store for the extents that the learner lacks. Waits until the local copy has committed
    /// up to `resync.base`, so that the list is complete.
    fn list(&mut self, now: Time, copy: ReplicaRef, out: &mut Vec<OwnerOutput>) {
        let own = self.copies.get(&self.own).map_or(Lsn(0), |c| c.committed);
        let Some(resync) = self.resyncs.get_mut(&copy) else { return };
        if own < resync.base.lsn {
            // `resyncs_timer` retries until the local copy has caught up.
            resync.not_before = now + self.config.resend;
            return;
        }
        resync.not_before = Time::NEVER;
        let since = resync.since;
        self.store(StoreUse::Changed(copy), StoreOrder::Changed { since }, out);
    }

    /// Handles the local store's list of the extents that the learner may lack, and starts to copy or compare them.
    /// `learned` is false if the learner has caught up from the log alone, so that it only needs a comparison.
    pub(super) fn resync_listed(
        &mut self,
        now: Time,
        copy: ReplicaRef,
        outcome: StoreOutcome,
        out: &mut Vec<OwnerOutput>,
    ) {
        let Some(resync) = self.resyncs.get_mut(&copy) else { return };
        let StoreOutcome::Changed { extents, maybe_discarded } = outcome else { return };
        if resync.stage != Stage::Listing {
            return;
        }

        let total = extents.len() as u32;
        let since = resync.since;
        resync.total = total;
        resync.not_before = now;

        // Look for missed discards first, because the learner may need their space.
        if resync.learned && !resync.was_empty {
            resync.to_compare = maybe_discarded.into();
        }

        // Copy the listed extents, unless the learner may have them from an earlier attempt or from the log. In that case,
        // compare them first.
        if resync.learned && !resync.resumed {
            resync.to_copy = extents.into();
        } else {
            resync.to_compare.extend(extents);
        }

        resync.changed = resync.to_copy.iter().copied().collect();
        resync.step(now, if resync.to_compare.is_empty() { Stage::Copying } else { Stage::Comparing });

        if resync.learned {
            // Report the start, unless an earlier attempt has reported the same figures.
            let last_reported = resync.reported.replace((total, since));
            if last_reported != Some((total, since)) {
                self.event(ReplicationEvent::ResyncStarted { replica: copy, extents: total, since }, out);
            }
        } else {
            // The log has already brought all data to the learner.
            resync.done = total;
        }
        self.drive(now, copy, out);
    }

    /// Returns the pause between operations, the in-flight limit per resync, and the in-flight limit for this
    /// owner. All three are stricter while clients are active.
    fn resync_limits(&self, now: Time) -> (Duration, usize, usize) {
        if is_recent(self.last_client_activity.max(self.last_request), now) {
            let pause = Duration(self.write_latency.0 * PAUSE_LATENCIES);
            let most = self.config.resync_ops_with_clients.saturating_sub(self.resync_share.other_ops);
            (Duration(pause.0.min(MAX_PAUSE.0)), 1, most)
        } else {
            let most = self.config.resync_ops.saturating_sub(self.resync_share.other_ops);
            (Duration::ZERO, self.config.resync_window, most)
        }
    }

    /// Returns the number of resync operations (extent transfers and comparisons) that this owner has in
    /// flight.
    pub fn resync_ops_in_flight(&self) -> usize {
        self.resyncs.values().map(Resync::in_flight).sum()
    }

    /// Starts the next extent transfers or comparisons for a learner, within the throttling limits.
    fn drive(&mut self, now: Time, copy: ReplicaRef, out: &mut Vec<OwnerOutput>) {
        let (pause, window, max_ops) = self.resync_limits(now);
        loop {
            let host_has_capacity = self.resync_share.has_turn && self.resync_ops_in_flight() < max_ops;
            let Some(resync) = self.resyncs.get_mut(&copy) else { return };

            match resync.stage {
                Stage::Copying => {
                    if resync.to_copy.is_empty() && resync.reading.is_empty() && resync.sent.is_empty() {
                        resync.to_compare = resync.changed.iter().copied().collect();
                        resync.step(now, Stage::Comparing);
                        continue;
                    }
                    if resync.to_copy.is_empty() || !resync.may_start_next(now, window, host_has_capacity) {
                        return;
                    }

                    let Some(extent) = resync.to_copy.pop_front() else { return };
                    resync.reading.insert(extent);
                    resync.not_before = now + pause;
                    let since = resync.since;
                    self.store(
                        StoreUse::Image { copy, extent },
                        StoreOrder::ReadImage { extent, since },
                        out,
                    );
                }
                Stage::Comparing => {
                    if resync.to_compare.is_empty() && resync.comparing.is_empty() {
                        return self.compared(now, copy, out);
                    }
                    if resync.to_compare.is_empty() || !resync.may_start_next(now, window, host_has_capacity)
                    {
                        return;
                    }

                    let Some(extent) = resync.to_compare.pop_front() else { return };
                    resync.not_before = now + pause;
                    let number = self.next_number;
                    self.next_number += 1;
                    resync.comparing.insert(extent, Comparison { number, ..Comparison::default() });
                    self.send(copy, Body::Digest { number, extent }, out);
                    self.store(StoreUse::Digest { copy, extent }, StoreOrder::Digest { extent }, out);
                }
                Stage::Tail
                | Stage::Queued
                | Stage::Learning
                | Stage::Listing
                | Stage::Versions
                | Stage::Finishing
                | Stage::Proposing => {
                    return;
                }
            }
        }
    }

    /// Sends the resync image that the local store has read for `extent` to the learner. If the read failed, or the image
    /// is older than the start of the learner's log, the extent is read again later.
    pub(super) fn image_read(
        &mut self,
        now: Time,
        copy: ReplicaRef,
        extent: ExtentIndex,
        outcome: StoreOutcome,
        out: &mut Vec<OwnerOutput>,
    ) {
        let number = self.next_number;
        let Some(resync) = self.resyncs.get_mut(&copy) else { return };
        if !resync.reading.remove(&extent) {
            return;
        }

        resync.note_progress(now);
        match outcome {
            StoreOutcome::Image { at, blocks } if at >= resync.base.lsn => {
                if blocks.is_empty() {
                    resync.done += 1;
                } else {
                    self.next_number += 1;
                    resync.images += 1;
                    resync.bytes +=
                        blocks.iter().filter_map(|b| b.data.as_ref()).map(|d| d.len() as u64).sum::<u64>();
                    resync.sent.insert(number, extent);
                    self.send(copy, Body::Image { number, blocks }, out);
                }
            }
            _ => {
                resync.to_copy.push_back(extent);
                resync.not_before = now + self.config.resend;
                return;
            }
        }

        self.drive(now, copy, out);
    }

    pub(super) fn image_installed(
        &mut self,
        now: Time,
        copy: ReplicaRef,
        number: u64,
        installed: bool,
        out: &mut Vec<OwnerOutput>,
    ) {
        let pause = self.config.resend_max;
        let log_is_blocked = self.copies.get(&copy).is_some_and(|c| c.full && c.matched < self.commit);
        let Some(resync) = self.resyncs.get_mut(&copy) else { return };
        let Some(extent) = resync.sent.remove(&number) else { return };
        resync.note_progress(now);
        if installed {
            resync.done += 1;
            resync.refused = 0;
        } else if log_is_blocked && resync.refused > resync.to_copy.len() + resync.in_flight() {
            // Neither an image nor the next record fits. Later records may discard enough data, so skip to
            // the current content.
            return self.learn(now, copy, true, out);
        } else {
            resync.refused += 1;
            // Copy the extent again after a pause. The learner could not store it, for example because its
            // disk is full or has failed. A store event reports the cause.
            resync.to_copy.push_back(extent);
            resync.not_before = now + pause;
        }
        self.drive(now, copy, out);
    }

    /// Decides how to continue after every changed extent has been compared once.
    fn compared(&mut self, now: Time, copy: ReplicaRef, out: &mut Vec<OwnerOutput>) {
        // Do not finish while repairs are running, because adding the learner would end this owner and its repairs. Do not
        // finish with an incomplete local copy either, because a comparison with it proves nothing.
        let must_wait = self.repairs.any_for_resync() || self.own_is_lost();
        let Some(resync) = self.resyncs.get_mut(&copy) else { return };
        let has_differences = !resync.to_copy.is_empty();
        if must_wait && !has_differences {
            resync.not_before = now + self.config.resend;
            return resync.note_progress(now);
        }

        // Some extents differ. A resumed resync expects that, so its first comparison does not count as a round.
        if has_differences {
            resync.changed = resync.to_copy.iter().copied().collect();
            if core::mem::take(&mut resync.resumed) {
                resync.step(now, Stage::Copying);
                return self.drive(now, copy, out);
            }

            resync.rounds += 1;
            if resync.rounds >= COMPARE_ROUNDS || !resync.learned {
                // Restart the resync from the beginning. The copies still differ after too many rounds of
                // copying, or after a catch-up from the log alone.
                return self.learn(now, copy, false, out);
            }
            resync.not_before = now + self.config.resend;
            return resync.step(now, Stage::Copying);
        }

        // The copies are equal. A learner that restarted its log still needs any snapshot versions, and then `Finish`.
        if !resync.learned {
            self.complete(now, copy, out);
        } else if self.had_snapshots() {
            self.start_versions(now, copy, out);
        } else {
            self.finish(now, copy, out);
        }
    }

    fn finish(&mut self, now: Time, copy: ReplicaRef, out: &mut Vec<OwnerOutput>) {
        self.resyncs.entry(copy).and_modify(|resync| resync.step(now, Stage::Finishing));
        self.send(copy, Body::Finish { dedup: self.dedup.state_at(self.commit) }, out);
    }

    pub(super) fn resync_finished(&mut self, now: Time, copy: ReplicaRef, out: &mut Vec<OwnerOutput>) {
        if self.resyncs.get(&copy).is_some_and(|r| r.stage == Stage::Finishing) {
            self.complete(now, copy, out);
        }
    }

    fn complete(&mut self, now: Time, copy: ReplicaRef, out: &mut Vec<OwnerOutput>) {
        let Some(resync) = self.resyncs.get_mut(&copy) else { return };
        resync.step(now, Stage::Proposing);
        let images = resync.images;
        let bytes = resync.bytes;
        let took = now.since(resync.began);
        self.event(ReplicationEvent::ResyncFinished { replica: copy, images, bytes, took }, out);
        self.event(ReplicationEvent::Adding { replica: copy }, out);
        self.propose_add(now, copy, out);
    }

    /// Sets whether the control plane chooses among all complete learners, as it does with failure domains (docs/design/copies.md#exchanges).
    pub fn offer_all_learners(&mut self, on: bool) {
        self.offers_all_learners = on;
    }

    fn propose_add(&mut self, now: Time, copy: ReplicaRef, out: &mut Vec<OwnerOutput>) {
        if !self.active() {
            return;
        }
        if self.proposals.grant_pending() {
            // Retry on a different interval than the pending proposal. The control plane may refuse another learner for
            // ever, and this learner must not always find that proposal pending.
            self.resyncs.entry(copy).and_modify(|resync| resync.step_until = now + RETRY_INTERVAL);
            return;
        }
        if self.defer_to_turn(now) {
            return;
        }

        // A learner takes the place of an in-sync copy on its host, because S never lists a host twice. The
        // control plane accepts this only if that copy is moving (docs/design/copies.md#moves).
        let mut set: Vec<_> =
            self.set.iter().filter(|r| r.host != copy.host).copied().chain([copy]).collect();
        for (other, resync) in self.resyncs.iter().filter(|_| self.offers_all_learners) {
            if resync.stage == Stage::Proposing && set.iter().all(|r| r.host != other.host) {
                set.push(*other);
            }
        }

        let host = self.host;
        let incarnation = self.incarnation;
        self.propose_grant(now, host, incarnation, set, GrantReason::Add, out);
    }

    /// Delays the next proposal of the learner in `set`, whose grant has failed, so that the other learners get their
    /// turns.
    pub(super) fn postpone_add(&mut self, now: Time, set: &[ReplicaRef]) {
        for (_, resync) in self.resyncs.iter_mut().filter(|(copy, _)| set.contains(copy)) {
            resync.note_progress(now);
        }
    }

    /// Handles a learner's acknowledgement. A learner in the `Tail` stage moves on once it has caught up.
    pub(super) fn learner_advanced(&mut self, now: Time, copy: ReplicaRef, out: &mut Vec<OwnerOutput>) {
        let caught_up = self.copies.get(&copy).is_some_and(|c| c.matched >= self.commit);
        let Some(resync) = self.resyncs.get_mut(&copy) else { return };
        resync.extend_deadline(now);
        if resync.stage == Stage::Tail && caught_up {
            resync.base = LogPosition { lsn: self.commit, ..resync.base };
            resync.step(now, Stage::Listing);
            self.list(now, copy, out);
        }
    }

    /// Cancels the resync of an unreachable learner. When the learner returns, a new resync continues from
    /// its stored data.
    pub(super) fn learner_lost(&mut self, copy: ReplicaRef) {
        if self.resyncs.remove(&copy).is_some()
            && let Some(c) = self.copies.get_mut(&copy)
        {
            c.send_from(None);
        }
    }

    /// Restarts a resync so that it copies extents, because the records that the learner needs next have been
    /// trimmed.
    pub(super) fn learner_fell_behind(&mut self, now: Time, copy: ReplicaRef, out: &mut Vec<OwnerOutput>) {
        let resumed = self.resyncs.get(&copy).is_some_and(Resync::may_have_images);
        self.learn(now, copy, resumed, out);
    }

    /// Restarts the resync of a learner whose log ends before the LSN that it has acknowledged. This happens
    /// if the copy was declared lost and recreated after that acknowledgement.
    pub(super) fn learner_regressed(&mut self, now: Time, copy: ReplicaRef, out: &mut Vec<OwnerOutput>) {
        if self.resyncs.contains_key(&copy) {
            self.learn(now, copy, false, out);
        }
    }

    /// Switches a resync from replaying the log to copying extents, when the learner has no space for even
    /// the next record.
    ///
    /// The segment may have held more data at that point in the log than it does now, because of a later
    /// discard. Its current content may therefore fit although the replay does not.
    pub(super) fn learner_out_of_space(&mut self, now: Time, copy: ReplicaRef, out: &mut Vec<OwnerOutput>) {
        if self.resyncs.get(&copy).is_some_and(|r| r.stage == Stage::Tail) {
            self.learn(now, copy, false, out);
        }
    }

    /// Continues each resync whose pause has ended, retries the steps that have timed out, and starts resyncs for idle
    /// learners.
    pub(super) fn resyncs_timer(&mut self, now: Time, out: &mut Vec<OwnerOutput>) {
        let all: Vec<ReplicaRef> = self.resyncs.keys().copied().collect();
        for copy in all {
            let Some(resync) = self.resyncs.get_mut(&copy).filter(|resync| !resync.is_waiting()) else {
                continue;
            };

            let has_timed_out = resync.step_until <= now;
            match resync.stage {
                Stage::Listing if resync.not_before <= now => self.list(now, copy, out),
                Stage::Copying | Stage::Comparing if resync.not_before <= now && !has_timed_out => {
                    self.drive(now, copy, out)
                }
                Stage::Versions => self.drive_versions(now, copy, out),
                Stage::Proposing if has_timed_out => {
                    resync.note_progress(now);
                    self.propose_add(now, copy, out);
                }
                // A learner that caught up from the log needs no images. A restart would discard its log.
                Stage::Comparing if has_timed_out && !resync.learned && resync.rounds < COMPARE_ROUNDS => {
                    self.request_digests_again(now, copy, out)
                }
                // The step timed out, so a reply may have been lost. Restart the resync, but keep the extents
                // that were already copied.
                Stage::Learning | Stage::Copying | Stage::Comparing | Stage::Finishing if has_timed_out => {
                    let resumed = resync.may_have_images();
                    self.learn(now, copy, resumed, out);
                }
                _ => {}
            }
        }

        if self.begin_resyncs_at.is_some_and(|at| at <= now) {
            self.begin_resyncs_at = None;
            self.begin_resyncs(now, out);
        }
        if self.begin_resyncs_at.is_none() && self.has_idle_learner() {
            self.begin_resyncs_at = Some(now + RETRY_INTERVAL);
        }
    }

    fn has_idle_learner(&self) -> bool {
        self.active()
            && self.copies.values().any(|c| {
                !c.counts
                    && c.up
                    && self.members.contains(&c.replica)
                    && !self.resyncs.contains_key(&c.replica)
            })
    }

    pub(super) fn resyncs_timer_at(&self) -> Option<Time> {
        let at = |r: &Resync| match r.stage {
            Stage::Listing => (r.not_before != Time::NEVER).then_some(r.not_before),
            Stage::Copying | Stage::Comparing if r.in_flight() == 0 => Some(r.not_before.min(r.step_until)),
            Stage::Proposing if self.has_deferred_grant => None,
            Stage::Learning | Stage::Copying | Stage::Comparing | Stage::Finishing | Stage::Proposing => {
                Some(r.step_until)
            }
            Stage::Versions => r.versions.as_ref().map(|sync| sync.next_timer()),
            Stage::Tail | Stage::Queued => None,
        };
        let begin = if self.begin_resyncs_at.is_some() {
            self.begin_resyncs_at
        } else {
            self.has_idle_learner().then_some(Time(0))
        };
        self.resyncs.values().filter(|resync| !resync.is_waiting()).filter_map(at).chain(begin).min()
    }
}
