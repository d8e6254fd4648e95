//! The state machine of a segment's copy (replication.md §1, "replica"). A replica promises each new owner to
//! reject older epochs. It journals the appends of the latest owner, and passes commits to its store.
//!
//! Guarantees:
//!
//! - A reply is sent only after the state that it reports is durable.
//! - A record is accepted only if its predecessor is present.
//! - A record is applied only after the log was verified to equal the current owner's up to that record.
//! - Applied records are never truncated.
//!
//! A replica is otherwise passive and has no timers. This file dispatches inputs: [`append`] handles the log,
//! [`lease`] the read lease, and [`serve`] requests that only read or write the store.

mod append;
mod lease;
mod serve;

use crate::config::ReplicaConfig;
use crate::dedup::DedupTable;
use crate::event::{Breach, ReplicationEvent};
use crate::index::LogIndex;
use crate::message::{Body, Envelope, SealState};
use crate::owner::RecordTimes;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use append::{Ack, LogOrder};
use holdfast_types::{
    DequeMap, Epoch, HostId, LogPosition, Lsn, ReplicaRef, ReplicaState, SegmentKey, StoreOrder,
    StoreOutcome, StoreRefusal, Time,
};
use lease::{Holder, Lease};
use serve::Service;

/// An action that a replica requests from the engine.
#[derive(Clone, Debug, PartialEq)]
pub enum ReplicaOutput {
    Send {
        to: HostId,
        message: Envelope,
    },
    /// Submits an operation to the store of this copy's disk.
    Store {
        /// Number to pass back with the outcome.
        number: u64,
        order: StoreOrder,
    },
    /// An entry for the event log.
    Event(ReplicationEvent),
}

/// A snapshot of a replica's state.
#[derive(Clone, Debug, PartialEq)]
pub struct ReplicaStatus {
    /// The highest epoch at which the copy was sealed. The copy rejects older epochs.
    pub sealed: Epoch,
    /// The log's end.
    pub last: LogPosition,
    /// The commit LSN that was passed to the store.
    pub committed: Lsn,
    /// For an unfinished learner, the LSN up to which it was complete. `None` if the copy is complete.
    pub incomplete_since: Option<Lsn>,
    /// True if the replica ignores all requests, because its disk failed or an invariant is broken.
    pub halted: bool,
}

/// The host and epoch of the owner that a reply goes to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Peer {
    host: HostId,
    epoch: Epoch,
}

/// The state machine that serves one copy of a segment.
#[derive(Debug)]
pub struct Replica {
    key: SegmentKey,
    me: ReplicaRef,
    lease: Lease,
    /// The epoch below which this copy has promised to reject all owners. The promise may not be durable yet
    /// while `log_orders` has pending entries.
    promised: Epoch,
    durable_promise: Epoch,
    index: LogIndex,
    dedup: DedupTable,
    /// The LSN up to which the log is durable and equal to the owner's, as verified in the promised epoch.
    matched: Lsn,
    /// The commit LSN received from the owner of the promised epoch.
    owner_commit: Lsn,
    /// The commit LSN that was passed to the store.
    committed: Lsn,
    incomplete_since: Option<Lsn>,
    /// True if the copy lost data or was opened incomplete, and no resync has started yet. While this is set,
    /// the replica reports `Incomplete` to every owner that sends an append.
    lost: bool,
    /// The LSN after which the log was last restarted.
    restarted_at: Lsn,
    /// True once a learner has resumed keeping old versions for snapshots. A late image could then overwrite a block
    /// without keeping its old version.
    keeps_versions: bool,
    /// The owner of the promised epoch, once it has sent a message.
    owner: Option<Peer>,
    next_number: u64,
    /// Pending store operations that change the log or the sealed epoch. They complete in submission order.
    log_orders: DequeMap<u64, LogOrder>,
    /// Replies that wait until all `log_orders` up to the given number have completed.
    acks: VecDeque<(u64, Ack)>,
    services: BTreeMap<u64, Service>,
    halted: bool,
    /// True if a breach has halted this copy.
    is_breached: bool,
    times: RecordTimes,
}

impl Replica {
    /// Creates a replica from the copy's stored state, which includes the epoch at which it was last sealed.
    pub fn new(
        now: Time,
        key: SegmentKey,
        me: ReplicaRef,
        state: ReplicaState,
        config: ReplicaConfig,
    ) -> Self {
        Self {
            key,
            me,
            lease: Lease::new(now, config.lease, state.sealed),
            promised: state.sealed,
            durable_promise: state.sealed,
            index: LogIndex::from_state(&state),
            dedup: DedupTable::from_state(&state),
            matched: Lsn(0),
            owner_commit: state.applied,
            committed: state.applied,
            incomplete_since: state.incomplete_since,
            lost: state.incomplete_since.is_some(),
            restarted_at: Lsn(0),
            keeps_versions: false,
            owner: None,
            next_number: 1,
            log_orders: DequeMap::default(),
            acks: VecDeque::new(),
            services: BTreeMap::new(),
            halted: false,
            is_breached: false,
            times: RecordTimes::default(),
        }
    }

    /// Handles a message from an owner.
    pub fn receive(&mut self, now: Time, from: HostId, message: Envelope, out: &mut Vec<ReplicaOutput>) {
        if self.halted || message.segment != self.key || message.replica != self.me {
            return;
        }
        let peer = Peer { host: from, epoch: message.epoch };
        if message.epoch < self.promised {
            return self.send(peer, Body::Rejected { sealed: self.promised }, out);
        }
        match message.body {
            Body::Seal { with_dedup: repeats, owner_disk } => self.seal(peer, owner_disk, repeats, now, out),
            Body::Append { prev, records, commit } => self.append(peer, prev, records, commit, now, out),
            Body::Learn { base } => self.learn(peer, base, now, out),
            Body::Finish { dedup: repeats } => self.finish(peer, repeats, out),
            body => self.serve(peer, body, now, out),
        }
    }

    /// Handles the loss of some of the copy's data in the store. The copy is treated as never having been
    /// complete, so an owner will compare all of it.
    pub fn lost_part(&mut self, out: &mut Vec<ReplicaOutput>) {
        self.incomplete_since = Some(Lsn(0));
        self.lost = true;
        if let Some(owner) = self.owner {
            self.report_incomplete(owner, out);
        }
    }

    /// Halts this copy after a breach. Its data stays as it is, and a new replica starts from the stored state.
    pub fn halt(&mut self) {
        self.halted = true;
        self.is_breached = true;
    }

    /// Returns the epoch in which a breach has halted this copy. No later epoch relies on the copy.
    pub fn breached_in(&self) -> Option<Epoch> {
        self.is_breached.then_some(self.promised)
    }

    fn report_breach(&mut self, breach: Breach, out: &mut Vec<ReplicaOutput>) {
        self.halt();
        out.push(ReplicaOutput::Event(ReplicationEvent::Breached { replica: self.me, breach }));
    }

    /// Notifies the owner if this copy has lost data, because the owner may still count it as in sync.
    fn report_incomplete(&self, peer: Peer, out: &mut Vec<ReplicaOutput>) {
        if self.lost {
            self.send(peer, Body::Refused { reason: StoreRefusal::Incomplete }, out);
        }
    }

    /// Handles the outcome of a store operation.
    pub fn stored(&mut self, now: Time, number: u64, outcome: StoreOutcome, out: &mut Vec<ReplicaOutput>) {
        if matches!(outcome, StoreOutcome::Refused(StoreRefusal::Failed)) && !self.halted {
            self.halted = true;
            let reason = StoreRefusal::Failed;
            out.push(ReplicaOutput::Event(ReplicationEvent::StoreRefused { replica: self.me, reason }));
            // Notify the owner immediately, so that it does not wait for a reply that will never come.
            let log = self.log_orders.values().map(|o| o.peer);
            if let Some(peer) = log.chain(self.services.values().map(Service::peer)).max_by_key(|p| p.epoch) {
                self.send(peer, Body::Refused { reason }, out);
            }
        }
        if let Some(order) = self.log_orders.remove(&number) {
            self.log_done(now, number, order, outcome, out);
        } else if let Some(service) = self.services.remove(&number) {
            self.served(service, outcome, out);
        }
    }

    /// Sets the number of the first store operation. An earlier replica of the same copy may still have
    /// operations in flight. Starting above its numbers keeps this replica from mistaking their outcomes for
    /// its own.
    pub fn numbered_from(self, next_number: u64) -> Self {
        Self { next_number, ..self }
    }

    /// Returns the number of the next store operation.
    pub fn next_number(&self) -> u64 {
        self.next_number
    }

    pub fn status(&self) -> ReplicaStatus {
        ReplicaStatus {
            sealed: self.promised,
            last: self.index.last(),
            committed: self.committed,
            incomplete_since: self.incomplete_since,
            halted: self.halted,
        }
    }

    /// Returns the cumulative time that appended records took to become durable.
    pub fn times(&self) -> RecordTimes {
        self.times
    }

    /// Returns the copy that this replica serves.
    pub fn me(&self) -> ReplicaRef {
        self.me
    }

    fn seal_state(&self, now: Time, asker: Holder, repeats: bool) -> SealState {
        SealState {
            index: self.index.clone(),
            applied: self.committed,
            lease_left: self.lease.left(now, asker),
            incomplete_since: self.incomplete_since,
            dedup: repeats.then(|| self.dedup.clone()),
        }
    }

    fn send(&self, to: Peer, body: Body, out: &mut Vec<ReplicaOutput>) {
        let message = Envelope { segment: self.key, epoch: to.epoch, replica: self.me, body };
        out.push(ReplicaOutput::Send { to: to.host, message });
    }

    fn submit(&mut self, order: StoreOrder, out: &mut Vec<ReplicaOutput>) -> u64 {
        let number = self.next_number;
        self.next_number += 1;
        out.push(ReplicaOutput::Store { number, order });
        number
    }
}
