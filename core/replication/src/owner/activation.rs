//! Activation of a granted epoch (replication.md §1, "activation", steps 2 to 6). Below, `base` is the last
//! activated in-sync set and S' is the granted set. r() is a set's seal quorum, and w() is its write quorum.
//!
//! ```text
//! Queued ──its turn, a request, a session's fence or a check──> Sealing
//! Sealing ──r(base) seals, including the local copy──> Fetching ──local log holds the best tail──> Equalising
//!    Equalising ──w(S') hold START──> Leases ──r(base) have no lease left──> Recording ──recorded──> Active
//!    any ──another grant, or a breach──> Ended
//! ```
//!
//! The `Leases` phase waits until no previous owner can read. A previous owner needs leases from w(base)
//! copies, and a sealed copy does not renew them. Once r(base) sealed copies have no lease left, fewer than
//! w(base) leases can be valid, so the remaining leases need not expire first. This avoids waiting for a
//! restarted copy, which does not remember its lease and reports the full duration.

use super::{Owner, OwnerOutput};
use crate::event::ReplicationEvent;
use crate::index::LogIndex;
use crate::message::{Body, SealState};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use holdfast_checksum::block_checksum;
use holdfast_types::{
    BLOCK_BYTES, Duration, LogPosition, Record, RecordBody, ReplicaRef, SegmentCommand, Time,
};

/// Maximum bytes of log requested per fetch.
const FETCH_BYTES: u32 = 4 << 20;

/// The activation phase of an owner. See the diagram in the module documentation.
#[derive(Debug)]
pub(crate) enum Phase {
    Queued,
    Sealing,
    Fetching(Fetch),
    Equalising,
    Leases,
    Recording,
    Active,
    Ended,
}

impl Phase {
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Phase::Queued => "queued",
            Phase::Sealing => "sealing",
            Phase::Fetching(_) => "fetching",
            Phase::Equalising => "equalising",
            Phase::Leases => "waiting for leases",
            Phase::Recording => "recording",
            Phase::Active => "active",
            Phase::Ended => "ended",
        }
    }
}

/// State of fetching missing records from the sealed copy whose log is the most up to date.
#[derive(Debug)]
pub(crate) struct Fetch {
    from: ReplicaRef,
    index: LogIndex,
    /// Number and resend time of the request in flight.
    request: Option<(u64, Time)>,
}

impl Fetch {
    pub(super) fn source(&self) -> ReplicaRef {
        self.from
    }
}

#[derive(Debug)]
pub(crate) struct Activation {
    began: Time,
    seals: BTreeMap<ReplicaRef, SealState>,
    /// Expiry time of the read lease that each copy of the last activated in-sync set reported in its seal
    /// reply.
    leases: BTreeMap<ReplicaRef, Time>,
    /// Position of the START record.
    pub(crate) start: LogPosition,
    /// True once the local copy has been reported as unusable.
    own_unusable: bool,
    /// Time of the next check for a stalled phase.
    pub(super) stuck_check_at: Time,
    /// Copies that sealed but did not deliver their log. They are not used as a source again if the other
    /// copies suffice.
    pub(super) failed_sources: BTreeSet<ReplicaRef>,
}

impl Activation {
    pub(crate) fn new(now: Time, patience: Duration) -> Self {
        Self {
            began: now,
            seals: BTreeMap::new(),
            leases: BTreeMap::new(),
            start: LogPosition::ZERO,
            own_unusable: false,
            stuck_check_at: now + patience,
            failed_sources: BTreeSet::new(),
        }
    }

    pub(super) fn has_sealed(&self, copy: ReplicaRef) -> bool {
        self.seals.contains_key(&copy)
    }

    pub(super) fn own_is_unusable(&self) -> bool {
        self.own_unusable
    }
}

impl Owner {
    /// Starts to activate the epoch, unless that has happened.
    pub(super) fn begin_activation(&mut self, now: Time, out: &mut Vec<OwnerOutput>) {
        if let Phase::Queued = self.phase {
            self.activation.began = now;
            self.activation.stuck_check_at = now + self.config.activation_timeout;
            self.phase(now, Phase::Sealing, out);
            self.seal_all(now, out);
        }
    }

    /// Returns true until [`Self::begin`].
    pub(super) fn awaits_activation(&self) -> bool {
        matches!(self.phase, Phase::Queued)
    }

    /// Returns true from [`Self::begin`] until the epoch is active or superseded.
    pub(super) fn is_activating(&self) -> bool {
        !matches!(self.phase, Phase::Queued | Phase::Active | Phase::Ended)
    }

    /// Sends a seal to every reachable copy, including those of the last activated and the granted in-sync
    /// set (activation step 2).
    pub(super) fn seal_all(&mut self, now: Time, out: &mut Vec<OwnerOutput>) {
        let copies: Vec<ReplicaRef> = self.copies.keys().copied().collect();
        for copy in copies {
            self.seal(now, copy, out);
        }
    }

    /// Sends a seal to `copy` if it is reachable. The reply carries the copy's log index.
    pub(super) fn seal(&mut self, now: Time, copy: ReplicaRef, out: &mut Vec<OwnerOutput>) {
        let Some(c) = self.copies.get_mut(&copy) else { return };
        if c.up {
            c.note_sent(now);
            self.send(copy, Body::Seal { with_dedup: copy == self.own, owner_disk: self.own.disk }, out);
        }
    }

    pub(super) fn sealed(
        &mut self,
        now: Time,
        copy: ReplicaRef,
        state: SealState,
        out: &mut Vec<OwnerOutput>,
    ) {
        let step = self.config.resend;
        self.note_lease(now, copy, state.lease_left);
        if let Phase::Leases = self.phase {
            self.equalised(now, out);
        }
        let Some(c) = self.copies.get_mut(&copy) else { return };
        c.lost = c.counts && state.incomplete_since.is_some();
        if let Phase::Sealing = self.phase {
            c.note_reply(now, true, step);
            self.activation.seals.insert(copy, state);
            return self.try_adopt(now, out);
        }
        if !c.counts {
            c.note_reply(now, true, step);
            return self.learner_sealed(now, copy, &state, out);
        }
        if c.next.is_none() && state.incomplete_since.is_none() {
            self.start_stream(now, copy, &state.index, out);
        }
    }

    /// Records when the read lease that `copy` granted to a previous owner expires. The remaining time `left`
    /// counts from now and is extended by the maximum clock drift.
    ///
    /// If the copy reports several times, the earliest expiry is kept. This is safe because a sealed copy
    /// never renews that lease. It reports a later expiry only if it has restarted and forgotten the lease.
    fn note_lease(&mut self, now: Time, copy: ReplicaRef, left: Duration) {
        if self.base.set.contains(&copy) {
            let until = now + left + Duration(left.0 / 1000 * self.config.drift_per_mille);
            let known = self.activation.leases.entry(copy).or_insert(until);
            *known = until.min(*known);
        }
    }

    /// Returns the time from which no previous owner can read, or `None` until enough copies have sealed.
    fn leases_over_at(&self) -> Option<Time> {
        let mut ends: Vec<Time> = self.activation.leases.values().copied().collect();
        ends.sort_unstable();
        ends.get(self.base_seal_quorum() - 1).copied()
    }

    /// Chooses the log to adopt (activation step 3). All copies of the last activated in-sync set qualify.
    /// A copy among them that has lost an extent page still has every record that it acknowledged.
    fn try_adopt(&mut self, now: Time, out: &mut Vec<OwnerOutput>) {
        let seals = &self.activation.seals;

        // Count the sealed copies of the previous set. Omit those from which a fetch has failed, if a quorum remains
        // without them.
        let mut counted: Vec<ReplicaRef> =
            self.base.set.iter().filter(|r| seals.contains_key(r)).copied().collect();
        let has_not_failed = |r: &ReplicaRef| !self.activation.failed_sources.contains(r);
        if counted.iter().filter(|r| has_not_failed(r)).count() >= self.base_seal_quorum() {
            counted.retain(has_not_failed);
        }

        let Some(own) = seals.get(&self.own) else { return };
        if own.incomplete_since.is_some() {
            return self.report_own_unusable(ReplicationEvent::OwnCopyIncomplete, out);
        }

        let Some(best) = counted.iter().copied().max_by_key(|r| seals.get(r).map(|s| s.index.last())) else {
            return;
        };
        let Some(best_index) = seals.get(&best).map(|s| s.index.clone()) else { return };
        if counted.len() < self.base_seal_quorum() {
            return;
        }

        // A seal quorum normally holds the last START record, which the map stores as `tail`. If it does not, the map was
        // recovered from a time before these copies were freed. Do not activate then, because a new START record would
        // make their empty logs look current.
        if best_index.last().lsn < self.base.tail.lsn {
            return self.event(
                ReplicationEvent::CopiesOutdated { last: best_index.last(), recorded: self.base.tail },
                out,
            );
        }

        let Some(common) = own.index.common(&best_index) else {
            let event = ReplicationEvent::OwnCopyTooOld { last: own.index.last() };
            return self.report_own_unusable(event, out);
        };

        // Start from the local log. If the best log is newer, keep only the common prefix and fetch the rest.
        let mut index = own.index.clone();
        self.dedup = own.dedup.clone().unwrap_or_default();
        if best_index.last() > index.last() {
            index.cut_after(common.lsn);
            self.dedup.cut_after(common.lsn);
        }
        self.log = super::Log::new(index);

        let has_nothing_to_fetch = best_index.last() <= self.log.last();
        if has_nothing_to_fetch {
            return self.start(now, out);
        }

        self.phase(now, Phase::Fetching(Fetch { from: best, index: best_index, request: None }), out);
        // Stream fetched records to the local copy as they arrive.
        self.start_sealed_streams(now, out);
        self.fetch_more(now, out);
    }

    /// Reports, once, that the local copy is unusable. `stuck.rs` then moves the segment to another host.
    fn report_own_unusable(&mut self, event: ReplicationEvent, out: &mut Vec<OwnerOutput>) {
        if !core::mem::replace(&mut self.activation.own_unusable, true) {
            self.event(event, out);
        }
    }

    fn phase(&mut self, now: Time, phase: Phase, out: &mut Vec<OwnerOutput>) {
        self.phase = phase;
        self.activation.stuck_check_at = now + self.config.activation_timeout;
        self.event(ReplicationEvent::Phase { epoch: self.epoch, phase: self.phase.name() }, out);
    }

    /// Finds the common prefix of each sealed copy's log and the adopted log, and starts streaming from
    /// there.
    fn start_sealed_streams(&mut self, now: Time, out: &mut Vec<OwnerOutput>) {
        let known: Vec<(ReplicaRef, LogIndex)> = self
            .activation
            .seals
            .iter()
            .filter(|(r, s)| self.set.contains(r) && s.incomplete_since.is_none())
            .map(|(r, s)| (*r, s.index.clone()))
            .collect();
        for (copy, index) in known {
            self.start_stream(now, copy, &index, out);
        }
    }

    pub(super) fn fetch_more(&mut self, now: Time, out: &mut Vec<OwnerOutput>) {
        let Phase::Fetching(fetch) = &mut self.phase else { return };
        let own_matched = self.copies.get(&self.own).map_or(self.commit, |c| c.matched);
        let behind = self.log.bytes_after(own_matched);
        let last = self.log.last().lsn;
        let number = self.next_number;
        if behind > self.config.in_flight_bytes || fetch.request.is_some() {
            return;
        }
        fetch.request = Some((number, now + self.config.resend_max));
        let from = fetch.from;
        self.next_number += 1;
        self.send(from, Body::Fetch { number, after: last, max_bytes: FETCH_BYTES }, out);
    }

    /// Handles the reply to fetch request `number` during activation. Validates the records and appends them to the
    /// owner's log, until that log equals the adopted one.
    pub(super) fn fetched(
        &mut self,
        now: Time,
        copy: ReplicaRef,
        number: u64,
        records: Vec<Record>,
        out: &mut Vec<OwnerOutput>,
    ) {
        let Phase::Fetching(fetch) = &mut self.phase else { return };
        if fetch.from != copy || fetch.request.is_none_or(|(n, _)| n != number) {
            return;
        }

        fetch.request = None;

        let mut last = self.log.last();
        for record in &records {
            let follows = record.position.lsn == last.lsn.next() && fetch.index.has(record.position);
            if !follows || !intact(record) {
                // A log that fails validation cannot be adopted. Seal again and repeat the fetch.
                return self.reseal(now, out);
            }
            last = record.position;
        }

        let empty = records.is_empty();
        let done = last == fetch.index.last();
        for record in records {
            self.dedup.note(&record);
            self.log.push(now, record);
        }

        if empty {
            // The copy cannot read its next record, for example because the data is damaged.
            self.activation.failed_sources.insert(copy);
            return self.reseal(now, out);
        }

        self.activation.stuck_check_at = now + self.config.activation_timeout;
        if done {
            self.start(now, out);
        }
    }

    /// Restarts from activation step 2, because the chosen copy failed to deliver its log.
    pub(super) fn reseal(&mut self, now: Time, out: &mut Vec<OwnerOutput>) {
        self.activation.seals.clear();
        for copy in self.copies.values_mut() {
            copy.send_from(None);
            copy.matched = holdfast_types::Lsn(0);
            copy.note_reply(now, true, self.config.resend_max);
            copy.resend_at = Some(now + self.config.resend_max);
        }
        self.phase(now, Phase::Sealing, out);
    }

    /// Appends this epoch's START record and begins to replicate the log. A later owner then prefers this log
    /// to any log that ends in an older epoch (replication.md H2).
    fn start(&mut self, now: Time, out: &mut Vec<OwnerOutput>) {
        let position = LogPosition { epoch: self.epoch, lsn: self.log.last().lsn.next() };
        if let Err(breach) = self.log.index().check_next(position) {
            return self.report_breach(breach, out);
        }

        self.log.push(now, Record { position, body: RecordBody::Start, request: None });
        self.activation.start = position;
        self.phase(now, Phase::Equalising, out);
        self.start_sealed_streams(now, out);
        // Resend the seal to the copies that have not replied yet.
        let rest: Vec<ReplicaRef> =
            self.copies.values().filter(|c| c.counts && c.next.is_none()).map(|c| c.replica).collect();
        for copy in rest {
            self.seal(now, copy, out);
        }
        self.equalised(now, out);
    }

    /// Advances the activation as far as possible (steps 4 and 5). Waits first until a write quorum holds the
    /// START record, and then until the previous owner's read leases have expired.
    pub(super) fn equalised(&mut self, now: Time, out: &mut Vec<OwnerOutput>) {
        if let Phase::Equalising = self.phase {
            let start = self.activation.start.lsn;
            let have = self.copies.values().filter(|c| c.counts && c.matched >= start).count();
            if have < self.write_quorum_size() {
                return;
            }
            self.phase(now, Phase::Leases, out);
        }
        if let Phase::Leases = self.phase {
            if self.leases_over_at().is_none_or(|at| now < at) {
                return;
            }
            self.phase(now, Phase::Recording, out);
            self.propose_activated(now, out);
        }
    }

    /// Proposes to record the epoch as active (activation step 6).
    pub(super) fn propose_activated(&mut self, now: Time, out: &mut Vec<OwnerOutput>) {
        let command =
            SegmentCommand::Activated { segment: self.key, epoch: self.epoch, tail: self.activation.start };
        self.propose(now, command, out);
    }

    pub(super) fn activated(&mut self, now: Time, out: &mut Vec<OwnerOutput>) {
        self.phase(now, Phase::Active, out);
        self.activation.seals.clear();
        let took = now.since(self.activation.began);
        self.event(ReplicationEvent::Activated { epoch: self.epoch, tail: self.activation.start, took }, out);
        if let [replica] = self.set[..]
            && self.copies.len() > 1
        {
            self.event(ReplicationEvent::OneCopyLeft { replica }, out);
        }
        // Append fences before any queued request, so that fenced requests never enter the log.
        self.begin_fences(now, out);
        self.commit_to(now, self.activation.start.lsn, out);
        self.recompute_commit(now, out);
        self.advance(now, out);
        self.begin_resyncs(now, out);
    }

    pub(super) fn activation_timer(&mut self, now: Time, out: &mut Vec<OwnerOutput>) {
        self.equalised(now, out);
        if let Phase::Fetching(fetch) = &mut self.phase
            && fetch.request.is_some_and(|(_, at)| at <= now)
        {
            if self.links.contains(&fetch.from.host) {
                fetch.request = None;
            } else {
                self.reseal(now, out);
            }
        }
    }

    pub(super) fn activation_timer_at(&self) -> Option<Time> {
        match &self.phase {
            Phase::Leases => self.leases_over_at(),
            Phase::Fetching(fetch) => fetch.request.map(|(_, at)| at),
            Phase::Queued
            | Phase::Sealing
            | Phase::Equalising
            | Phase::Recording
            | Phase::Active
            | Phase::Ended => None,
        }
    }
}

/// Returns true if a record's data matches its checksums. Adopted records become authoritative, so they must
/// be verified.
fn intact(record: &Record) -> bool {
    match &record.body {
        RecordBody::Write(w) => {
            w.data.len() == w.range.bytes()
                && w.checksums.len() == w.range.count as usize
                && w.data
                    .as_chunks::<BLOCK_BYTES>()
                    .0
                    .iter()
                    .zip(w.checksums.iter())
                    .all(|(block, checksum)| block_checksum(block) == *checksum)
        }
        RecordBody::Start | RecordBody::Zero(_) | RecordBody::Fence { .. } => true,
    }
}
