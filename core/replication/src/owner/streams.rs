//! Streams records to the copies.
//!
//! Each burst of writes becomes one append per copy. Records come from memory if they are still there, and
//! otherwise from the local store. When a copy reconnects or a reply is missing, the owner sends an empty
//! append. The reply shows where the copy's log ends and the stream must resume.

use super::activation::Phase;
use super::{Owner, OwnerOutput, StoreUse};
use crate::event::ReplicationEvent;
use crate::index::LogIndex;
use crate::message::Body;
use alloc::vec::Vec;
use holdfast_types::{Lsn, ReplicaRef, StoreOrder, StoreOutcome, StoreRefusal, Time};

/// Maximum bytes of data per append, unless it has only one record. A store takes an append as a whole, so a larger one
/// would delay the other volumes on its disk (docs/design/store.md#sharing-a-disk).
const APPEND_BYTES: usize = 16 << 10;
/// Maximum number of records per append.
pub(super) const APPEND_RECORDS: usize = 1024;
/// Bytes per read from the local store for a lagging copy.
const LOAD_BYTES: usize = 2 << 20;
/// Number of consecutive replies that must show a shorter log than the copy acknowledged. The owner then concludes
/// that the copy lost records. A single reply is not enough, because it may be old and have arrived late.
const REGRESSED_AFTER: u32 = 4;
/// Number of committed small writes that the copies are told about together.
const COMMIT_BATCH: u64 = 16;

impl Owner {
    /// Finds the common prefix of a copy's log and the owner's, and starts streaming from there.
    pub(super) fn start_stream(
        &mut self,
        now: Time,
        copy: ReplicaRef,
        index: &LogIndex,
        out: &mut Vec<OwnerOutput>,
    ) {
        let common = self.log.index().common(index);
        let Some(c) = self.copies.get_mut(&copy) else { return };
        match common {
            Some(position) => {
                // Resume after the common prefix, but skip acknowledged records. `index` may be older than
                // the copy's latest acknowledgement.
                c.send_from(Some(position.lsn.next().max(c.matched.next())));
                c.too_far_behind = false;
                c.note_sent(now);
                self.probe_copy(now, copy, out);
            }
            None => {
                c.too_far_behind = true;
                self.consider_drop(now, out);
            }
        }
    }

    /// Queries a copy's log position by sending an empty append after the last record sent.
    pub(super) fn probe_copy(&mut self, now: Time, copy: ReplicaRef, out: &mut Vec<OwnerOutput>) {
        let Some(next) = self.copies.get(&copy).and_then(|c| c.next) else {
            return self.seal(now, copy, out);
        };
        let Some(prev) = self.log.index().position(Lsn(next.0 - 1)) else {
            // The owner's log index no longer covers the record before `next`. Stop the stream and seal the
            // copy again to obtain its log index.
            if let Some(c) = self.copies.get_mut(&copy) {
                c.send_from(None);
            }
            return self.seal(now, copy, out);
        };
        self.send_append(copy, prev, Vec::new(), out);
    }

    fn send_append(
        &mut self,
        copy: ReplicaRef,
        prev: holdfast_types::LogPosition,
        records: Vec<holdfast_types::Record>,
        out: &mut Vec<OwnerOutput>,
    ) {
        let sent = self.copies.get(&copy).map(|c| c.sent_commit);
        let commit =
            sent.filter(|sent| !records.is_empty() && self.may_delay_commit(*sent)).unwrap_or(self.commit);
        if let Some(c) = self.copies.get_mut(&copy) {
            c.sent_commit = commit;
            c.in_flight.sent(&records);
        }
        self.send(copy, Body::Append { prev, records, commit }, out);
    }

    /// Returns true if a copy that knows the commit LSN `sent` need not learn the current one before `commit_due`.
    /// A store applies several records at once for little more than the cost of one (docs/design/store.md#rejected-optimisations).
    fn may_delay_commit(&self, sent: Lsn) -> bool {
        self.commit_due.is_some()
            && self.commit.0 < sent.0 + COMMIT_BATCH
            && self.log.has_only_small_writes_after(sent)
            && self.reads.waiting() == 0
            && !self.has_maintenance()
    }

    /// Sends all copies the records that they lack, and the local copy the commit LSN.
    pub(super) fn stream_all(&mut self, now: Time, out: &mut Vec<OwnerOutput>) {
        // Send the commit LSN to the local copy separately, because reads wait for it. An append with records would
        // deliver it only after their flush.
        let own =
            self.copies.get(&self.own).filter(|c| c.sent_commit < self.commit && c.streams_from().is_some());
        if own.is_some_and(|c| !self.may_delay_commit(c.sent_commit)) {
            self.probe_copy(now, self.own, out);
        }
        for index in 0..self.copies.len() {
            let lacks = |c: &&super::Copy| c.next.is_some_and(|next| next <= self.log.last().lsn);
            let copy = self.copies.values().nth(index).filter(lacks).map(|c| c.replica);
            copy.into_iter().for_each(|copy| self.stream(now, copy, out));
        }
    }

    fn stream(&mut self, now: Time, copy: ReplicaRef, out: &mut Vec<OwnerOutput>) {
        loop {
            let last = self.log.last().lsn;
            let Some(c) = self.copies.get_mut(&copy) else { return };
            let Some(next) = c.streams_from().filter(|next| *next <= last) else { return };
            if c.in_flight.bytes() >= self.config.copy_in_flight_bytes {
                return;
            }
            if next < self.log.first_kept() {
                return self.load(copy, next, out);
            }
            let Some(prev) = self.log.index().position(Lsn(next.0 - 1)) else {
                c.send_from(None);
                return self.seal(now, copy, out);
            };
            let records = self.log.batch(next, APPEND_BYTES, c.batch);
            c.next = Some(Lsn(next.0 + records.len() as u64));
            c.note_sent(now);
            self.send_append(copy, prev, records, out);
        }
    }

    /// Reads the next batch of older records from the local store.
    fn load(&mut self, copy: ReplicaRef, next: Lsn, out: &mut Vec<OwnerOutput>) {
        let own_has = self.copies.get(&self.own).map_or(Lsn(0), |c| c.matched);
        let Some(c) = self.copies.get_mut(&copy) else { return };
        if copy == self.own || next > own_has {
            return;
        }
        c.loading = true;
        let order = StoreOrder::ReadLog { after: Lsn(next.0 - 1), max_bytes: LOAD_BYTES };
        self.store(StoreUse::Load { copy, next }, order, out);
    }

    pub(super) fn loaded(
        &mut self,
        now: Time,
        copy: ReplicaRef,
        next: Lsn,
        outcome: StoreOutcome,
        out: &mut Vec<OwnerOutput>,
    ) {
        let Some(c) = self.copies.get_mut(&copy) else { return };
        c.loading = false;
        if c.next != Some(next) {
            return;
        }
        let StoreOutcome::Log { mut records } = outcome else { return };
        records.truncate(c.batch);
        let index = self.log.index();
        let wanted = records.iter().take_while(|r| index.has(r.position)).count();
        let follows = records.first().is_some_and(|r| r.position.lsn == next);
        let Some(prev) = index.position(Lsn(next.0 - 1)).filter(|_| follows && wanted == records.len())
        else {
            c.too_far_behind = true;
            return self.fell_behind(now, copy, out);
        };
        c.next = Some(Lsn(next.0 + wanted as u64));
        c.note_sent(now);
        self.send_append(copy, prev, records, out);
    }

    /// Handles a copy whose next records have been trimmed.
    fn fell_behind(&mut self, now: Time, copy: ReplicaRef, out: &mut Vec<OwnerOutput>) {
        if self.resyncs.contains_key(&copy) {
            return self.learner_fell_behind(now, copy, out);
        }
        self.consider_drop(now, out);
    }

    /// Handles a copy's acknowledgement that its log matches the owner's up to `matched`, and that it has committed up to
    /// `committed`. Commits what a quorum now holds, and resumes the work that waited for this copy.
    pub(super) fn appended(
        &mut self,
        now: Time,
        copy: ReplicaRef,
        matched: Lsn,
        committed: Lsn,
        out: &mut Vec<OwnerOutput>,
    ) {
        let last = self.log.last().lsn;
        let commit = self.commit;
        let step = self.config.resend;
        let Some(state) = self.copies.get_mut(&copy) else { return };

        // Ignore a copy that is not being sent records, and an acknowledgement beyond the end of the log.
        let Some(next) = state.next.filter(|_| matched <= last) else { return };

        // Replies may be reordered, so never move backwards.
        let before = state.matched;
        state.matched = before.max(matched);
        state.in_flight.acknowledged(state.matched);
        let has_advanced = state.matched > before;
        if has_advanced {
            state.batch = (state.batch * 2).min(APPEND_RECORDS);
        }

        let committed = committed.min(commit);
        let has_committed = committed > state.committed;
        state.committed = state.committed.max(committed);

        // Do not send records that the copy already has.
        if next <= state.matched {
            state.next = Some(state.matched.next());
        }

        // Reset the copy's timeouts only if it has advanced or has nothing outstanding. A copy that replies
        // but keeps refusing records must still time out.
        let is_caught_up = state.next == Some(state.matched.next()) && state.refused.is_none();
        if has_advanced || is_caught_up {
            state.note_reply(now, is_caught_up, step);
        }

        let after = state.matched;
        self.note_times(now, copy, before, after);
        // During activation, this may be the acknowledgement of the START record.
        if !self.active() {
            self.equalised(now, out);
        }

        self.recompute_commit(now, out);
        if has_committed || self.log.settled_bytes() > 0 {
            self.release_log();
        }

        if copy == self.own {
            self.start_reads(now, out);
            self.advance(now, out);
        }
        if self.has_maintenance() {
            self.retry_waiting_repairs(now, out);
            self.learner_advanced(now, copy, out);
        }
    }

    /// Handles a copy's report that it could not accept an append. `index` describes its log. Sending resumes after the
    /// last record that both logs share. If there is none, the copy needs a resync.
    pub(super) fn handle_need(
        &mut self,
        now: Time,
        copy: ReplicaRef,
        index: LogIndex,
        out: &mut Vec<OwnerOutput>,
    ) {
        let common = self.log.index().common(&index);
        let Some(state) = self.copies.get_mut(&copy) else { return };
        if state.next.is_none() && !state.counts {
            // Ignore a learner that is not being sent records yet. Only its reply to `Seal` or `Learn` may
            // start the stream.
            return;
        }

        match common {
            // The copy seems to have lost acknowledged records. The reply may just be old, so act only if this repeats.
            Some(position) if position.lsn < state.matched => {
                state.regress_hints += 1;
                if state.regress_hints == REGRESSED_AFTER && state.counts {
                    let acknowledged = state.matched;
                    let last = index.last();
                    self.event(ReplicationEvent::Regressed { replica: copy, acknowledged, last }, out);
                    self.consider_drop(now, out);
                } else if state.regress_hints >= REGRESSED_AFTER && !state.counts {
                    self.learner_regressed(now, copy, out);
                }
            }
            Some(position) => {
                state.send_from(Some(position.lsn.next()));
                state.note_sent(now);
            }
            None if state.counts => {
                state.too_far_behind = true;
                self.consider_drop(now, out);
            }
            None => self.fell_behind(now, copy, out),
        }
    }

    /// Returns true if the copy has repeatedly reported a log that ends before its acknowledged LSN
    /// (replication.md H20).
    pub(super) fn regressed(&self, copy: ReplicaRef) -> bool {
        self.copies.get(&copy).is_some_and(|c| c.regress_hints >= REGRESSED_AFTER)
    }

    /// Handles a copy's report that its store refused an operation. Records lost data or a full disk. Resends the
    /// unacknowledged records after a pause, unless the reason is `Incomplete`.
    pub(super) fn refused(
        &mut self,
        now: Time,
        copy: ReplicaRef,
        reason: StoreRefusal,
        out: &mut Vec<OwnerOutput>,
    ) {
        let max = self.config.resend_max;
        if reason == StoreRefusal::Full {
            self.note_full(copy, true, out);
        }

        let is_own = copy == self.own;
        let Some(state) = self.copies.get_mut(&copy) else { return };
        let has_lost_data = reason == StoreRefusal::Incomplete || (is_own && reason == StoreRefusal::Failed);
        state.lost |= state.counts && has_lost_data;
        if reason == StoreRefusal::Incomplete {
            // Consider dropping the copy, but do not resend any records. A copy that reports lost data still
            // logs the records that it acknowledges.
            return self.consider_drop(now, out);
        }

        // Emit an event only for a new `Failed` or `Unknown` refusal. `note_full` has already reported
        // `Full`, and `Later` is too transient to report.
        if state.refused != Some(reason) && matches!(reason, StoreRefusal::Failed | StoreRefusal::Unknown) {
            self.event(ReplicationEvent::StoreRefused { replica: copy, reason }, out);
        }

        let Some(state) = self.copies.get_mut(&copy) else { return };
        state.refused = Some(reason);
        let was_single = state.batch == 1;

        // Retry with fewer records per append. An append is all-or-nothing, so a smaller one may let the copy
        // store a discard that frees space for the later records.
        state.batch = (state.batch / 8).max(1);
        state.waiting_since.get_or_insert(now);
        let first_unacknowledged = state.matched.next();
        let is_streaming = state.next.is_some();
        state.send_from(is_streaming.then_some(first_unacknowledged));
        state.back_off(now, max);

        // If even a single record does not fit, a smaller append cannot help.
        if reason == StoreRefusal::Full && was_single {
            self.learner_out_of_space(now, copy, out);
        }
    }

    /// Handles a change of the link to a copy's host. A copy that is reachable again gets fresh timeouts and is probed.
    pub(super) fn copy_link(&mut self, now: Time, copy: ReplicaRef, up: bool, out: &mut Vec<OwnerOutput>) {
        let step = self.config.resend;
        let is_own = copy == self.own;
        let Some(state) = self.copies.get_mut(&copy) else { return };

        state.up = up;
        state.has_replied = false;
        // Treat the appends in flight as lost, because the link has changed. The copy must report the end of
        // its log before more are sent.
        state.in_flight = Default::default();

        if !up {
            if !is_own {
                // Forget the copy's commit LSN. Its host may restart while it is disconnected, and must then
                // receive that LSN again.
                state.committed = Lsn(0);
            }
            state.down_since.get_or_insert(now);
            state.resend_at = None;
            self.repairs_link_down(now, copy, out);
            return self.learner_lost(copy);
        }

        state.down_since = None;
        state.waiting_since = None;
        state.resend_interval = step;
        state.refused = None;

        if let Phase::Queued = self.phase {
            return;
        }
        state.note_sent(now);
        self.reservations_link_up(now);
        self.probe_copy(now, copy, out);
        self.begin_resyncs(now, out);
    }

    pub(super) fn streams_timer(&mut self, now: Time, out: &mut Vec<OwnerOutput>) {
        let max = self.config.resend_max;
        let mut due = Vec::new();
        for copy in self.copies.values_mut().filter(|c| c.up && c.resend_at.is_some_and(|at| at <= now)) {
            copy.back_off(now, max);
            copy.refused = None;
            due.push(copy.replica);
        }
        for copy in due {
            self.probe_copy(now, copy, out);
        }

        if self.commit_due.is_some_and(|at| at <= now) {
            self.commit_due = None;
            let behind: Vec<ReplicaRef> = self
                .copies
                .values()
                .filter(|c| c.up && c.next.is_some() && c.sent_commit < self.commit)
                .map(|c| c.replica)
                .collect();
            for copy in behind {
                self.probe_copy(now, copy, out);
            }
        }
    }

    pub(super) fn streams_timer_at(&self) -> Option<Time> {
        let asks = self.copies.values().filter(|c| c.up).filter_map(|c| c.resend_at);
        asks.chain(self.commit_due).min()
    }
}
