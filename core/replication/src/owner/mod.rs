//! The owner of a segment sequences its writes for one epoch and one daemon incarnation (replication.md §1).
//! Each epoch gets a new `Owner`.
//!
//! Guarantees:
//!
//! - No request is served before the control plane has recorded the epoch as active.
//! - A write is acknowledged only when a write quorum of the in-sync set S has it on stable storage.
//! - A read returns committed state. After reading the data, the owner confirms that no newer owner exists.
//! - A retry gets its reply without being applied again.
//! - While a write quorum responds, the owner waits neither for a slow copy nor for the control plane.
//!
//! This file dispatches inputs to the submodules:
//!
//! - [`activation`] leads from the grant to serving, and [`stuck`] handles stalled activations.
//! - [`requests`] queues requests, and [`write`] turns them into records.
//! - [`space`] reserves space for new data.
//! - [`streams`] sends records to the copies, and [`commit`] advances the commit LSN.
//! - [`read`] and [`lease`] serve reads and prove ownership.
//! - [`laggard`] drops copies from S, and [`resync`] adds copies to S. Both wait for a turn in the [`window`].
//! - [`repair`] replaces damaged blocks, and [`check`] compares all copies.
//! - [`versions`] copies and repairs the blocks of snapshots, and [`discards`] records discards in a clone.

mod activation;
mod check;
mod commit;
mod copy;
mod discards;
mod laggard;
mod lease;
mod log;
mod read;
mod repair;
mod requests;
mod resync;
mod space;
mod status;
mod streams;
mod stuck;
mod versions;
mod window;
mod write;
mod writers;

use crate::config::OwnerConfig;
use crate::dedup::DedupTable;
use crate::event::{Breach, ReplicationEvent};
use crate::message::{Body, Envelope, SegmentReply, SegmentRequest};
use activation::{Activation, Phase};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
pub use check::{CheckDifference, CheckReport, DifferenceKind, Verdict};
use copy::Copy;
use holdfast_types::{
    ActiveConfig, DequeMap, Epoch, GatewayId, HostId, Lsn, ProcessIncarnation, ReplicaRef, SegmentCommand,
    SegmentCommandResult, SegmentInfo, SegmentKey, SessionId, SnapshotNumber, StoreOrder, StoreOutcome, Time,
    earliest, seal_quorum, write_quorum,
};
use laggard::Proposals;
use lease::Leases;
use log::Log;
use read::{BlockRead, Reads};
pub use read::{data_reply, status_reply};
use repair::Repairs;
use requests::{Fences, Requests};
use resync::Resync;
pub use resync::turns::{ResyncDemand, ResyncShare, ResyncUrgency};
use space::Reservations;
use status::Counters;
pub use status::{CopyRole, CopyStatus, OwnerStatus, RecordTimes, ResyncStatus, WriteTimes};
pub use window::QueuedWork;

/// An action that an owner requests from the engine.
#[derive(Clone, Debug, PartialEq)]
pub enum OwnerOutput {
    /// Sends a message to a host, which may be the local host.
    Send {
        to: HostId,
        message: Envelope,
    },
    /// Submits an operation to the local copy's store.
    Store {
        /// Number to pass back with the outcome.
        number: u64,
        order: StoreOrder,
    },
    /// Sends a reply to the gateway on host `to`.
    Reply {
        to: HostId,
        reply: SegmentReply,
    },
    /// Proposes a command to the control plane.
    Propose {
        /// Number to pass back with the control plane's response.
        number: u64,
        command: SegmentCommand,
    },
    /// This host cannot activate or serve the segment. The engine should choose one of `hosts` and call
    /// [`Owner::propose_takeover`].
    RequestTakeover {
        /// Hosts whose copies have replied to the seal or hold all committed records.
        hosts: Vec<HostId>,
    },
    /// A fence that was requested with [`Owner::fence`] is committed.
    Fenced {
        gateway: GatewayId,
        session: Option<SessionId>,
    },
    CheckDone(CheckReport),
    /// An entry for the event log.
    Event(ReplicationEvent),
}

/// The purpose of a pending operation on the local store.
#[derive(Debug)]
pub(crate) enum StoreUse {
    /// Older records for a copy that is behind.
    Load { copy: ReplicaRef, next: Lsn },
    /// Blocks for a request.
    Read(BlockRead),
    /// The list of extents that a learner lacks.
    Changed(ReplicaRef),
    /// The changed blocks of an extent, to be sent to a learner.
    Image { copy: ReplicaRef, extent: holdfast_types::ExtentIndex },
    /// The local digest for a comparison with a learner.
    Digest { copy: ReplicaRef, extent: holdfast_types::ExtentIndex },
}

/// The state machine that sequences a segment's writes and serves its reads during one epoch.
#[derive(Debug)]
pub struct Owner {
    config: OwnerConfig,
    host: HostId,
    key: SegmentKey,
    epoch: Epoch,
    incarnation: ProcessIncarnation,
    /// The configuration that was active when this epoch was granted. It stays authoritative until this epoch
    /// is activated.
    base: ActiveConfig,
    /// The in-sync set S of this epoch.
    set: Vec<ReplicaRef>,
    min_copies: usize,
    own: ReplicaRef,
    /// True if the local copy's disk is unresponsive.
    disk_is_silent: bool,
    /// True if the segment belongs to a clone.
    has_origin: bool,
    links: BTreeSet<HostId>,
    copies: DequeMap<ReplicaRef, Copy>,
    phase: Phase,
    activation: Activation,
    log: Log,
    commit: Lsn,
    /// Deadline for sending the commit LSN to copies that have not received it with an append.
    commit_due: Option<Time>,
    dedup: DedupTable,
    requests: Requests,
    reservations: Reservations,
    fences: Fences,
    reads: Reads,
    leases: Leases,
    repairs: Repairs,
    resyncs: BTreeMap<ReplicaRef, Resync>,
    check: Option<check::Check>,
    store_uses: BTreeMap<u64, StoreUse>,
    next_number: u64,
    proposals: Proposals,
    counters: Counters,
    /// The copies that the control plane lists. Copies outside the in-sync set S need a resync.
    members: BTreeSet<ReplicaRef>,
    /// Time of the next attempt to start resyncs for idle learners.
    begin_resyncs_at: Option<Time>,
    /// Arrival time of the last gateway request. Used with `write_latency` to throttle resyncs in favour of
    /// clients.
    last_request: Option<Time>,
    /// Time of the last client request to any segment on this host.
    last_client_activity: Option<Time>,
    write_latency: holdfast_types::Duration,
    /// Current limit, in bytes, on the records retained for lagging copies.
    max_retained_bytes: usize,
    resync_share: ResyncShare,
    /// True while this owner has its turn in the shard's window.
    has_turn: bool,
    /// True if a grant that drops or adds a copy waits for that turn.
    has_deferred_grant: bool,
    /// True if a proposal to add a learner also lists the other complete ones.
    offers_all_learners: bool,
}

impl Owner {
    /// Creates the owner of the epoch granted to this host. It waits for [`Self::begin`] or for a request. `links` holds
    /// the currently reachable hosts, including this host.
    pub fn new(
        now: Time,
        host: HostId,
        info: &SegmentInfo,
        links: &BTreeSet<HostId>,
        config: OwnerConfig,
    ) -> Self {
        let set = info.granted.set.clone();
        let own = set.iter().find(|r| r.host == host).copied().unwrap_or_default();
        assert_eq!(own.host, host, "S holds a copy on the owner's host");

        let mut owner = Self {
            host,
            key: info.key,
            epoch: info.granted.epoch,
            incarnation: info.granted.owner_incarnation,
            base: info.active.clone(),
            set,
            min_copies: usize::from(info.min_copies),
            own,
            disk_is_silent: false,
            has_origin: false,
            links: links.clone(),
            copies: DequeMap::default(),
            phase: Phase::Queued,
            activation: Activation::new(now, config.activation_timeout),
            log: Log::default(),
            commit: Lsn(0),
            commit_due: None,
            dedup: DedupTable::default(),
            requests: Requests::default(),
            reservations: Reservations::default(),
            fences: Fences::default(),
            reads: Reads::default(),
            leases: Leases::new(config.lease, config.drift_per_mille),
            repairs: Repairs::default(),
            resyncs: BTreeMap::new(),
            check: None,
            store_uses: BTreeMap::new(),
            next_number: 1,
            proposals: Proposals::default(),
            counters: Counters::default(),
            members: BTreeSet::new(),
            begin_resyncs_at: None,
            last_request: None,
            last_client_activity: None,
            write_latency: holdfast_types::Duration::ZERO,
            max_retained_bytes: config.retained_bytes,
            resync_share: ResyncShare::ALONE,
            has_turn: true,
            has_deferred_grant: false,
            offers_all_learners: false,
            config,
        };

        owner.links.insert(host);
        owner.set_members(now, info);
        owner
    }

    /// Handles a message from a copy. Ignores messages for another epoch or segment, and messages from
    /// unknown copies.
    pub fn receive(&mut self, now: Time, from: HostId, message: Envelope, out: &mut Vec<OwnerOutput>) {
        let copy = message.replica;
        let is_mine = message.segment == self.key && message.epoch == self.epoch && copy.host == from;
        if !is_mine || self.ended() || !self.copies.contains_key(&copy) {
            return;
        }

        match message.body {
            Body::SealReply(state) => self.sealed(now, copy, state, out),
            Body::Appended { matched, committed } => self.appended(now, copy, matched, committed, out),
            Body::Need { index } => self.handle_need(now, copy, index, out),
            // Ignore the rejection, which means that a newer owner has sealed this copy. The control plane
            // will report the new grant. Until then, a write quorum of the other copies is enough to
            // continue.
            Body::Rejected { .. } => {}
            Body::Refused { reason } => self.refused(now, copy, reason, out),
            Body::LeaseReply { number, granted } => self.lease_reply(now, copy, number, granted, out),
            Body::ProbeReply { number } => self.probe_reply(now, copy, number, out),
            Body::FetchReply { number, records } => self.fetched(now, copy, number, records, out),
            Body::ReadReply { number, block } => self.repair_read(now, copy, number, block, out),
            Body::HealReply { number, replaced } => self.repair_healed(now, copy, number, replaced, out),
            Body::LearnReply { base, since } => self.learning(now, copy, base, since, out),
            Body::ImageReply { number, installed } => self.image_installed(now, copy, number, installed, out),
            Body::DigestReply { number, at, blocks } => {
                self.check_digest(now, copy, number, at, &blocks, out);
                self.resync_digest(now, copy, number, at, blocks, out);
            }
            Body::ExtentsReply { number, extents } => self.check_listed(now, copy, number, extents, out),
            Body::ReserveSpaceReply { number, refusal, spare, credit } => {
                self.reservation_replied(now, copy, number, refusal.map_or(Ok(credit), Err), spare, out);
            }
            Body::SnapshotReply { number, answer } => {
                self.check_versions_answered(now, number, &answer, out);
                self.resync_versions_answered(now, number, &answer, out);
            }
            Body::FinishReply => self.resync_finished(now, copy, out),
            // The remaining messages are addressed to copies and are filtered out by `is_for_owner`.
            _ => {}
        }

        if let Some(state) = self.copies.get_mut(&copy) {
            state.has_replied = true;
        }
    }

    /// Handles a request from a gateway.
    pub fn request(&mut self, now: Time, from: HostId, request: SegmentRequest, out: &mut Vec<OwnerOutput>) {
        self.last_request = Some(now);
        self.begin(now, out);
        self.take_request(now, from, request, out);
    }

    /// Returns the arrival time of the last request from a gateway.
    pub fn last_request(&self) -> Option<Time> {
        self.last_request
    }

    /// Declares that the segment belongs to a clone. Call this before the first request.
    pub fn note_origin(&mut self) {
        self.has_origin = true;
    }

    /// Sets the time of the last client request to any segment on this host.
    pub fn note_client_activity(&mut self, at: Option<Time>) {
        self.last_client_activity = at;
    }

    /// Sets how many bytes this owner may retain for lagging copies: the host's limit minus the usage of its
    /// other owners.
    pub fn retain_at_most(&mut self, bytes: usize) {
        self.max_retained_bytes = bytes;
    }

    /// Returns the bytes retained for lagging copies. These records are committed and are also on the local
    /// disk.
    pub fn retained_bytes(&self) -> usize {
        self.log.settled_bytes()
    }

    /// Handles the outcome of an operation on the local copy's store.
    pub fn stored(&mut self, now: Time, number: u64, outcome: StoreOutcome, out: &mut Vec<OwnerOutput>) {
        let Some(used) = self.store_uses.remove(&number) else { return };
        if self.ended() {
            return;
        }
        match used {
            StoreUse::Load { copy, next } => self.loaded(now, copy, next, outcome, out),
            StoreUse::Read(read) => self.read_done(now, read, outcome, out),
            StoreUse::Changed(copy) => self.resync_listed(now, copy, outcome, out),
            StoreUse::Image { copy, extent } => self.image_read(now, copy, extent, outcome, out),
            StoreUse::Digest { copy, extent } => self.own_digest(now, copy, extent, outcome, out),
        }
    }

    /// Handles the control plane's response to a proposal.
    pub fn control(
        &mut self,
        now: Time,
        number: u64,
        result: SegmentCommandResult,
        out: &mut Vec<OwnerOutput>,
    ) {
        if !self.ended() {
            self.proposed(now, number, result, out);
        }
    }

    /// Handles new segment state from the control plane. A newer grant ends this owner and returns pending
    /// requests to their gateways.
    pub fn info_changed(&mut self, now: Time, info: &SegmentInfo, out: &mut Vec<OwnerOutput>) {
        if self.ended() {
            return;
        }
        if info.key != self.key || info.granted.epoch > self.epoch {
            return self.end(out);
        }
        if info.granted.epoch < self.epoch {
            // Ignore state that is older than this owner's grant. It comes from the stale map of a Raft
            // follower.
            return;
        }
        self.min_copies = usize::from(info.min_copies);
        self.set_members(now, info);
        if info.active.epoch == self.epoch && matches!(self.phase, Phase::Recording) {
            self.activated(now, out);
        }
        self.begin_resyncs(now, out);
    }

    /// Handles a peer connection that came up or went down.
    pub fn link(&mut self, now: Time, host: HostId, up: bool, out: &mut Vec<OwnerOutput>) {
        if host == self.host || self.ended() {
            return;
        }
        if up {
            self.links.insert(host);
        } else {
            self.links.remove(&host);
        }
        let of_host: Vec<ReplicaRef> = self.copies.keys().filter(|r| r.host == host).copied().collect();
        for copy in of_host {
            self.copy_link(now, copy, up, out);
            if !up {
                self.check_link_down(now, copy, out);
            }
        }
    }

    /// Sends the accumulated records, batched per copy. Call this after each burst of inputs.
    pub fn pump(&mut self, now: Time, out: &mut Vec<OwnerOutput>) {
        if self.ended() {
            return;
        }
        self.advance(now, out);
        self.fetch_more(now, out);
        self.probe_reads(now, out);
        self.stream_all(now, out);
    }

    /// Handles expired timers. Call this at the time that `next_timer` returns.
    pub fn timer(&mut self, now: Time, out: &mut Vec<OwnerOutput>) {
        if self.ended() {
            return;
        }
        self.activation_timer(now, out);
        self.stuck_timer(now, out);
        self.streams_timer(now, out);
        self.reservations_timer(now, out);
        self.reads_timer(now, out);
        self.repairs_timer(now, out);
        self.resyncs_timer(now, out);
        self.check_timer(now, out);
        self.stall_timer(now, out);
        self.consider_drop(now, out);
        self.proposals_timer(now, out);
        self.pump(now, out);
    }

    /// Returns the time when `timer` must next be called, or `None` if nothing is outstanding.
    pub fn next_timer(&self) -> Option<Time> {
        let Some(due) = self.commit_due.filter(|due| self.is_calm_until(*due)) else {
            return self.earliest_timer();
        };
        debug_assert_eq!(self.earliest_timer(), Some(due), "a calm owner has no earlier deadline");
        Some(due)
    }

    /// Returns true if the owner only serves requests, and none of them can time out before `due`. No timeout is
    /// shorter than the resend interval.
    fn is_calm_until(&self, due: Time) -> bool {
        let is_later = |at: Option<Time>| at.is_none_or(|at| at >= due);
        let is_prompt =
            |c: &Copy| is_later(c.resend_at) && is_later(c.waiting_since.map(|at| at + self.config.resend));
        self.active()
            && !self.disk_is_silent
            && !self.has_maintenance()
            && self.proposals.is_idle()
            && self.reservations.is_idle()
            && is_later(self.reads_timer_at())
            && is_later(self.stall_timer_at())
            && self.copies.values().all(|c| c.is_sound() && is_prompt(c))
    }

    /// Returns true if a resync, a check or a repair is running or planned.
    fn has_maintenance(&self) -> bool {
        !self.resyncs.is_empty()
            || self.begin_resyncs_at.is_some()
            || self.check.is_some()
            || !self.repairs.is_idle()
    }

    fn earliest_timer(&self) -> Option<Time> {
        if self.ended() {
            return None;
        }
        let times = [
            self.activation_timer_at(),
            self.stuck_timer_at(),
            self.streams_timer_at(),
            self.reservations_timer_at(),
            self.reads_timer_at(),
            self.repairs_timer_at(),
            self.resyncs_timer_at(),
            self.check_timer_at(),
            self.stall_timer_at(),
            self.drop_timer_at(),
            self.proposals_timer_at(),
        ];
        earliest(times)
    }

    fn write_quorum_size(&self) -> usize {
        write_quorum(self.set.len())
    }
    fn base_seal_quorum(&self) -> usize {
        seal_quorum(self.base.set.len().max(1))
    }
    /// Returns true if the local copy has lost data. It must then not be the reference for any other copy.
    fn own_is_lost(&self) -> bool {
        self.copies.get(&self.own).is_some_and(|own| own.lost)
    }
    /// Returns true if the log has ever had the boundary of a snapshot.
    fn had_snapshots(&self) -> bool {
        self.last_snapshot() > SnapshotNumber::NONE
    }
    /// Returns the snapshot of the last boundary in the log.
    fn last_snapshot(&self) -> SnapshotNumber {
        self.dedup.latest_writer().map_or(SnapshotNumber::NONE, |latest| latest.generation.snapshot())
    }
    fn active(&self) -> bool {
        matches!(self.phase, Phase::Active)
    }
    fn ended(&self) -> bool {
        matches!(self.phase, Phase::Ended)
    }

    /// Updates the list of copies to match the control plane's.
    fn set_members(&mut self, now: Time, info: &SegmentInfo) {
        // The previous in-sync set is needed only for the activation. A copy that was freed afterwards must be
        // forgotten, or its resync would be retried for the rest of the epoch.
        let base = self.base.set.iter().filter(|_| info.active.epoch != self.epoch);
        let listed: BTreeSet<ReplicaRef> =
            info.members.iter().chain(&self.set).chain(base).copied().collect();
        if self.active() && info.members.iter().any(|member| !self.members.contains(member)) {
            // Begin a new copy's resync at once, because the copy occupies slots on two disks until it is complete.
            self.begin_resyncs_at = Some(now);
        }
        self.members = info.members.iter().copied().collect();
        self.copies.retain(|r, _| listed.contains(r));
        self.resyncs.retain(|r, _| listed.contains(r));
        for replica in listed {
            let counts = self.set.contains(&replica);
            let up = self.links.contains(&replica.host);
            let step = self.config.resend;
            if !self.copies.contains_key(&replica) {
                self.copies.insert(replica, Copy::new(now, replica, counts, up, step));
            }
        }
    }

    /// Stops this owner after a newer grant. The gateways retry their pending requests with the next owner.
    fn end(&mut self, out: &mut Vec<OwnerOutput>) {
        self.event(ReplicationEvent::Superseded { epoch: self.epoch }, out);
        self.halt(out);
    }

    /// Stops this owner for good. The gateways retry their pending requests until there is another owner.
    pub fn halt(&mut self, out: &mut Vec<OwnerOutput>) {
        if !self.ended() {
            self.phase = Phase::Ended;
            self.fail_all_requests(out);
        }
    }

    fn report_breach(&mut self, breach: Breach, out: &mut Vec<OwnerOutput>) {
        self.halt(out);
        self.event(ReplicationEvent::Breached { replica: self.own, breach }, out);
    }

    fn send(&mut self, copy: ReplicaRef, body: Body, out: &mut Vec<OwnerOutput>) {
        let message = Envelope { segment: self.key, epoch: self.epoch, replica: copy, body };
        out.push(OwnerOutput::Send { to: copy.host, message });
    }

    fn store(&mut self, used: StoreUse, order: StoreOrder, out: &mut Vec<OwnerOutput>) {
        let number = self.number();
        self.store_uses.insert(number, used);
        out.push(OwnerOutput::Store { number, order });
    }

    fn number(&mut self) -> u64 {
        let number = self.next_number;
        self.next_number += 1;
        number
    }

    fn event(&self, event: ReplicationEvent, out: &mut Vec<OwnerOutput>) {
        out.push(OwnerOutput::Event(event));
    }
}
