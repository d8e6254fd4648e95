//! Log operations of a replica: seal, append with prefix check, truncate and commit (replication.md §1; after
//! Raft §5.3).
//!
//! Store operations are pipelined as messages arrive. A reply waits until all earlier operations are durable.
//! If the store refuses an append, it also refuses the appends submitted after it. The replica then removes
//! these records from its [`LogIndex`].

use super::{Peer, Replica, ReplicaOutput};
use crate::dedup::DedupTable;
use crate::event::Breach;
use crate::index::LogIndex;
use crate::message::Body;
use alloc::vec::Vec;
use holdfast_types::{
    DedupState, DiskId, Epoch, LogPosition, Lsn, Record, StoreOrder, StoreOutcome, StoreRefusal, Time,
};

/// Upper bound on the records by which an image is ahead of a learner's log. A resync restarts once the owner's journal
/// lacks the learner's next record, and no journal holds nearly this many.
const MAX_IMAGE_LEAD: u64 = 1 << 40;

/// A pending store operation that changes the log or the sealed epoch.
#[derive(Debug)]
pub(crate) struct LogOrder {
    pub(crate) peer: Peer,
    kind: LogOrderKind,
}

#[derive(Debug)]
enum LogOrderKind {
    Seal,
    Append {
        before: Rollback,
        records: u64,
        since: Time,
    },
    /// An append whose records have left the index, because an earlier append was refused or the log was restarted.
    Undone,
    Reset,
    Complete,
}

/// The state to restore if an append is refused.
#[derive(Debug)]
enum Rollback {
    End(Lsn),
    /// A full snapshot, needed because the append also truncated the log.
    All(LogIndex, DedupTable),
}

/// A reply that waits for earlier store operations to become durable.
#[derive(Debug)]
pub(crate) enum Ack {
    Seal { peer: Peer, owner_disk: DiskId, repeats: bool },
    Append { peer: Peer, matched: Lsn },
    Learn { peer: Peer, base: LogPosition },
    Finish { peer: Peer },
}

impl Replica {
    /// Records in memory the promise to reject epochs older than that of `peer`. Older owners are rejected
    /// immediately, but replies to `peer` wait until the promise is durable.
    fn promise(&mut self, peer: Peer) {
        assert!(peer.epoch >= self.promised, "I5: a promise never falls");
        self.owner = Some(peer);
        if peer.epoch > self.promised {
            self.promised = peer.epoch;
            self.matched = Lsn(0);
            self.owner_commit = self.committed;
        }
    }

    fn log_order(&mut self, peer: Peer, kind: LogOrderKind, order: StoreOrder, out: &mut Vec<ReplicaOutput>) {
        let number = self.submit(order, out);
        self.log_orders.insert(number, LogOrder { peer, kind });
    }

    /// Persists the promise to reject epochs older than that of `peer`, unless it is durable or already being
    /// written.
    fn persist_promise(&mut self, peer: Peer, out: &mut Vec<ReplicaOutput>) {
        let under_way = self.log_orders.values().any(|o| o.peer.epoch == peer.epoch);
        if self.durable_promise < peer.epoch && !under_way {
            self.log_order(peer, LogOrderKind::Seal, StoreOrder::Seal { epoch: peer.epoch }, out);
        }
    }

    fn ack(&mut self, ack: Ack, now: Time, out: &mut Vec<ReplicaOutput>) {
        let after = self.log_orders.keys().next_back().map_or(0, |number| *number);
        self.acks.push_back((after, ack));
        self.send_ready_acks(now, out);
    }

    pub(super) fn seal(
        &mut self,
        peer: Peer,
        owner_disk: DiskId,
        repeats: bool,
        now: Time,
        out: &mut Vec<ReplicaOutput>,
    ) {
        self.promise(peer);
        self.persist_promise(peer, out);
        self.ack(Ack::Seal { peer, owner_disk, repeats }, now, out);
    }

    /// Handles an owner's `records`, which follow the position `prev`. Skips those that the log already has, cuts off a
    /// diverging tail, and stores the rest. `commit` is the owner's commit LSN.
    pub(super) fn append(
        &mut self,
        peer: Peer,
        prev: LogPosition,
        mut records: Vec<Record>,
        commit: Lsn,
        now: Time,
        out: &mut Vec<ReplicaOutput>,
    ) {
        self.promise(peer);
        self.report_incomplete(peer, out);

        if !self.index.has(prev) {
            // Reject the append and report the log index, because the log has no record with the epoch and
            // LSN of `prev`. Accepting the append would leave a gap or extend a diverged log (replication.md
            // H8).
            self.persist_promise(peer, out);
            return self.send(peer, Body::Need { index: self.index.clone() }, out);
        }

        let matched = records.last().map_or(prev.lsn, |r| r.position.lsn);
        let known = records.iter().take_while(|r| self.index.has(r.position)).count();
        let new = if known == 0 { records } else { records.split_off(known) };
        let Some(first) = new.first() else {
            // The log has all these records already.
            self.persist_promise(peer, out);
            self.ack_append(peer, matched, commit, now, out);
            let can_commit_more = self.owner_commit.min(self.matched) > self.committed;
            if self.current(peer) && can_commit_more {
                // Reads wait for the commit, so do not let it queue behind records that the disk cannot store.
                self.acknowledge(peer, out);
            }
            return;
        };

        let keep = Lsn(first.position.lsn.0 - 1);
        if !self.is_valid_sequence(&new) {
            return self.send(peer, Body::Need { index: self.index.clone() }, out);
        }

        // Committed records must never be cut off. Halt this copy if the owner's log contradicts them.
        let cuts = keep < self.index.last().lsn;
        if cuts && keep < self.committed {
            return self.report_breach(Breach::Diverged { applied: self.committed, at: keep }, out);
        }
        if !cuts && let Err(breach) = self.index.check_next(first.position) {
            return self.report_breach(breach, out);
        }

        // Update the state in memory now, and remember how to undo that if the store refuses the append.
        let before = if cuts {
            let before = Rollback::All(self.index.clone(), self.dedup.clone());
            self.index.cut_after(keep);
            self.dedup.cut_after(keep);
            self.forget_matched(keep);
            before
        } else {
            Rollback::End(keep)
        };

        for record in &new {
            self.index.push(record.position);
            self.dedup.note(record);
        }
        self.index.fold(self.committed);

        let cut_after = cuts.then_some(keep);
        let kind = LogOrderKind::Append { before, records: new.len() as u64, since: now };
        let order = StoreOrder::Append { cut_after, records: new, sealed: peer.epoch };
        self.log_order(peer, kind, order, out);
        self.ack_append(peer, matched, commit, now, out);
    }

    /// Lowers the matched LSN to `keep` after a truncation, including in queued replies.
    fn forget_matched(&mut self, keep: Lsn) {
        self.matched = self.matched.min(keep);
        for (_, ack) in &mut self.acks {
            if let Ack::Append { matched, .. } = ack {
                *matched = (*matched).min(keep);
            }
        }
    }

    /// Returns true if the records are consecutive, and their epochs neither decrease nor exceed the owner's.
    fn is_valid_sequence(&self, new: &[Record]) -> bool {
        let ordered = |a: &Record, b: &Record| {
            a.position.lsn.next() == b.position.lsn && a.position.epoch <= b.position.epoch
        };
        let floor = new.first().and_then(|r| self.index.epoch_at(Lsn(r.position.lsn.0 - 1)));
        new.windows(2).all(|w| ordered(&w[0], &w[1]))
            && new.first().is_some_and(|r| Some(r.position.epoch) >= floor)
            && new.last().is_some_and(|r| r.position.epoch <= self.promised)
    }

    fn ack_append(&mut self, peer: Peer, matched: Lsn, commit: Lsn, now: Time, out: &mut Vec<ReplicaOutput>) {
        self.owner_commit = self.owner_commit.max(commit);
        self.ack(Ack::Append { peer, matched }, now, out);
    }

    /// Restarts the log of a learner (replication.md §1, "resync of learner X").
    pub(super) fn learn(&mut self, peer: Peer, base: LogPosition, now: Time, out: &mut Vec<ReplicaOutput>) {
        self.promise(peer);
        let again = self.incomplete_since.is_some() && self.index.has(base) && self.committed >= base.lsn;
        if !again {
            if base.lsn < self.committed {
                // Ignore a stale `Learn`. The owner uses its commit LSN as `base`, so a current `base` is
                // never below this copy's commit LSN.
                return;
            }
            self.restart_log(peer, base, out);
        }
        self.lost = false;
        self.keeps_versions = false;
        self.ack(Ack::Learn { peer, base }, now, out);
    }

    fn restart_log(&mut self, peer: Peer, base: LogPosition, out: &mut Vec<ReplicaOutput>) {
        let since = self.incomplete_since.unwrap_or(self.committed);
        self.incomplete_since = Some(since);
        // An append that still waits in the store may be refused, and must not roll back the new log then.
        self.undo_appends_after(0);
        self.index = LogIndex::starting_at(base);
        self.restarted_at = base.lsn;
        self.dedup = DedupTable::default();
        self.committed = base.lsn;
        self.owner_commit = base.lsn;
        self.forget_matched(Lsn(0));
        let order = StoreOrder::Reset { base, sealed: peer.epoch };
        self.log_order(peer, LogOrderKind::Reset, order, out);
    }

    /// Marks the copy as complete at the end of a resync, after the owner has compared all copied extents.
    pub(super) fn finish(&mut self, peer: Peer, repeats: DedupState, out: &mut Vec<ReplicaOutput>) {
        self.promise(peer);
        if self.lost {
            // Refuse to finish. The copy has lost data since the resync began, so the resync must start over.
            return self.report_incomplete(peer, out);
        }
        if self.incomplete_since.is_none() {
            return self.send(peer, Body::FinishReply, out);
        }
        self.dedup.merge(&repeats);
        self.log_order(peer, LogOrderKind::Complete, StoreOrder::Complete { dedup: repeats }, out);
    }

    /// Marks a copy that lost an extent page as complete. The blocks of that extent then read as zeros, so only an
    /// operator may decide this, when no complete copy is left.
    pub fn accept_loss(&mut self, out: &mut Vec<ReplicaOutput>) {
        if core::mem::take(&mut self.lost) {
            let peer = Peer { host: self.me.host, epoch: self.durable_promise };
            self.log_order(
                peer,
                LogOrderKind::Complete,
                StoreOrder::Complete { dedup: DedupState::default() },
                out,
            );
        }
    }

    /// Makes a learner the segment's only copy, as it is, and rejects owners before `epoch`. Only an operator may
    /// decide this.
    ///
    /// Images may be ahead of the log, and would win against new writes with lower LSNs. The log of an incomplete
    /// copy therefore restarts beyond them (replication.md H25).
    pub fn accept_stale(&mut self, epoch: Epoch, out: &mut Vec<ReplicaOutput>) {
        let peer = Peer { host: self.me.host, epoch: epoch.max(self.promised) };
        self.promise(peer);
        let is_completing = self
            .log_orders
            .values()
            .any(|order| order.peer.host == peer.host && matches!(order.kind, LogOrderKind::Complete));
        if self.incomplete_since.is_some() && !is_completing {
            let last = self.index.last();
            self.restart_log(peer, LogPosition { lsn: Lsn(last.lsn.0 + MAX_IMAGE_LEAD), ..last }, out);
            self.lost = true;
            self.accept_loss(out);
        }
    }

    /// Handles the store's outcome for log order `number`, and sends the acknowledgements that waited for it.
    pub(super) fn log_done(
        &mut self,
        now: Time,
        number: u64,
        order: LogOrder,
        outcome: StoreOutcome,
        out: &mut Vec<ReplicaOutput>,
    ) {
        if self.halted {
            return;
        }
        if let StoreOutcome::Refused(reason) = outcome {
            return self.log_refused(now, number, order, reason, out);
        }
        self.durable_promise = self.durable_promise.max(order.peer.epoch);
        if let StoreOutcome::Reset { since } = outcome {
            // Adopt the LSN up to which the store says that the copy is complete. It may be below the commit
            // LSN, because the reset dropped records that were not yet written to extents. A page that
            // was lost in the meantime has lowered it further.
            self.incomplete_since = Some(self.incomplete_since.map_or(since, |known| known.min(since)));
        }
        match order.kind {
            // Leave the copy incomplete. It lost data after `Complete` was submitted, and the store has
            // marked it as incomplete on disk again.
            LogOrderKind::Complete if self.lost => {}
            LogOrderKind::Complete => {
                self.incomplete_since = None;

                // Reply to `Finish` after all log orders that are still in flight.
                let newest_order = self.log_orders.keys().next_back().map_or(0, |number| *number);
                self.acks.push_back((newest_order, Ack::Finish { peer: order.peer }));
            }
            LogOrderKind::Append { records, since, .. } => self.times.note(records, now.since(since)),
            LogOrderKind::Seal | LogOrderKind::Undone | LogOrderKind::Reset => {}
        }
        self.send_ready_acks(now, out);
    }

    /// Handles the store's refusal of log order `number`. Undoes a refused append in memory, and drops the
    /// acknowledgements that depend on the order. Tells the order's sender if it is still the owner.
    fn log_refused(
        &mut self,
        now: Time,
        number: u64,
        order: LogOrder,
        reason: StoreRefusal,
        out: &mut Vec<ReplicaOutput>,
    ) {
        match order.kind {
            LogOrderKind::Append { before, .. } => {
                match before {
                    Rollback::End(at) if at < self.committed => {
                        return self.report_breach(Breach::Diverged { applied: self.committed, at }, out);
                    }
                    Rollback::End(end) => {
                        self.index.cut_after(end);
                        self.dedup.cut_after(end);
                    }
                    Rollback::All(index, repeats) => (self.index, self.dedup) = (index, repeats),
                }
                self.undo_appends_after(number);

                // Drop the acknowledgements of this append and of later ones. Each waits for the log order `after`.
                self.acks.retain(|(after, ack)| *after < number || !matches!(ack, Ack::Append { .. }));
            }
            LogOrderKind::Undone => {}
            LogOrderKind::Seal | LogOrderKind::Reset | LogOrderKind::Complete => {
                // Drop the later replies, which depend on the refused operation.
                self.acks.retain(|(after, _)| *after < number);
            }
        }
        if order.peer.epoch == self.promised {
            self.send(order.peer, Body::Refused { reason }, out);
        }
        self.send_ready_acks(now, out);
    }

    /// Notes that the index no longer has the records of the pending appends after operation `number`.
    fn undo_appends_after(&mut self, number: u64) {
        for (_, order) in self.log_orders.iter_mut().filter(|(later, _)| **later >= number) {
            if let LogOrderKind::Append { .. } = order.kind {
                order.kind = LogOrderKind::Undone;
            }
        }
    }

    /// Sends the replies whose store operations have completed. Several append acknowledgements to the same
    /// owner are merged into one.
    fn send_ready_acks(&mut self, now: Time, out: &mut Vec<ReplicaOutput>) {
        let first = self.log_orders.keys().next().map_or(u64::MAX, |number| *number);
        let mut appended = None;

        while self.acks.front().is_some_and(|(after, _)| *after < first) {
            let Some((_, ack)) = self.acks.pop_front() else { break };
            match ack {
                Ack::Append { peer, matched } if self.current(peer) => {
                    self.matched = self.matched.max(matched);
                    appended = Some(peer);
                }
                Ack::Seal { peer, owner_disk, repeats } if self.current(peer) => {
                    let state = self.seal_state(now, (peer.host, owner_disk), repeats);
                    self.send(peer, Body::SealReply(state), out);
                }
                Ack::Learn { peer, base } if self.current(peer) => {
                    let since = self.incomplete_since.unwrap_or(Lsn(0));
                    self.send(peer, Body::LearnReply { base, since }, out);
                }
                Ack::Finish { peer } if self.current(peer) => self.send(peer, Body::FinishReply, out),
                Ack::Append { .. } | Ack::Seal { .. } | Ack::Learn { .. } | Ack::Finish { .. } => {}
            }
        }

        if let Some(peer) = appended {
            self.acknowledge(peer, out);
        }
    }

    /// Passes the owner's commit LSN to the store, and reports this copy's progress.
    fn acknowledge(&mut self, peer: Peer, out: &mut Vec<ReplicaOutput>) {
        // Commit no further than `matched`. Later records have not been compared with this owner's log and
        // may differ from it (replication.md H8).
        let commit = self.owner_commit.min(self.matched);
        if commit > self.committed {
            if let Err(breach) = self.index.check_commit(commit) {
                return self.report_breach(breach, out);
            }
            self.committed = commit;
            self.dedup.fold(commit);
            self.submit(StoreOrder::Commit { lsn: commit }, out);
        }
        self.send(peer, Body::Appended { matched: self.matched, committed: self.committed }, out);
    }

    /// Returns true if `peer` owns the promised epoch and that promise is durable.
    fn current(&self, peer: Peer) -> bool {
        peer.epoch == self.promised && self.durable_promise >= peer.epoch
    }
}
