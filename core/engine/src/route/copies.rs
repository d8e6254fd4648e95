//! Calls the owners and replicas on this host, and executes their outputs.

use crate::Engine;
use crate::Work;
use crate::gateway::{Gateway, GatewayOutput};
use crate::io::{Output, Outputs};
use crate::route::resyncs::ResyncQueue;
use crate::timers::TimerKey;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::ops::RangeBounds;
use holdfast_cluster::{FenceTarget, HostState};
use holdfast_replication::{
    Message, Owner, OwnerOutput, RecordTimes, Replica, ReplicaOutput, SegmentOp, WriteTimes,
};
use holdfast_store::HintedMap;
use holdfast_types::{
    BlockError, DequeSet, DiskId, Duration, Epoch, GatewayId, Generation, GrantReason, HostId, OrderSource,
    OrderToken, SegmentCommandResult, SegmentId, SegmentKey, StoreOrder, StoreOutcome, Time, VolumeId,
};

/// The owners and replicas that run on this host.
#[derive(Default)]
pub struct Copies {
    pub(crate) owners: HintedMap<SegmentKey, OwnedSegment>,
    pub(crate) replicas: HintedMap<(SegmentKey, DiskId), Replica>,
    /// Segments whose owner was called since the last `Engine::pump`, and may have records to send or a new deadline.
    pub(crate) touched: DequeSet<SegmentKey>,
    /// Total bytes that all owners retain for lagging copies.
    retained_bytes: usize,
    pub(crate) resyncs: ResyncQueue,
    /// Arrival time of the last client I/O for any segment.
    pub(crate) last_client_activity: Option<Time>,
    /// The time from which the other shards must be told about client I/O again.
    pub(crate) next_activity_notice: Time,
    /// Counters of stopped owners and replicas, kept so that the totals never decrease.
    past: CopyTimes,
    /// A store operation number above all those that stopped replicas have used. New replicas start here, so
    /// that they do not mistake a late outcome for their own.
    pub(crate) first_unused_number: u64,
}

/// Latency counters of this host's owners and replicas since the process started.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct CopyTimes {
    /// Latency breakdown of the writes that this host sequenced as owner.
    pub writes: WriteTimes,
    /// Time that records from any owner took to become durable on this host.
    pub records: RecordTimes,
}

impl Copies {
    pub(crate) fn owner_timer(&self, segment: SegmentKey) -> Option<Time> {
        self.owners.get(&segment)?.owner.next_timer()
    }

    /// Stops the replicas in the range `among` for which `which` is true.
    pub(crate) fn end_replicas(
        &mut self,
        among: impl RangeBounds<(SegmentKey, DiskId)>,
        which: impl Fn(&(SegmentKey, DiskId)) -> bool,
    ) {
        let ended: Vec<_> = self.replicas.range(among).map(|(copy, _)| *copy).filter(which).collect();
        for replica in ended.iter().filter_map(|copy| self.replicas.remove(copy)) {
            self.past.records.add(&replica.times());
            self.first_unused_number = self.first_unused_number.max(replica.next_number());
        }
    }

    /// Removes and returns a segment's owner, and updates the host-wide totals.
    pub(crate) fn end_owner(&mut self, segment: SegmentKey) -> Option<OwnedSegment> {
        let owned = self.owners.remove(&segment)?;
        self.retained_bytes -= owned.owner.retained_bytes();
        self.resyncs.update(segment, None, 0);
        self.past.writes.add(&owned.owner.times());
        Some(owned)
    }

    /// Returns the combined counters of all running and stopped owners and replicas.
    pub(crate) fn times(&self) -> CopyTimes {
        let mut times = self.past;
        self.owners.values().for_each(|o| times.writes.add(&o.owner.times()));
        self.replicas.values().for_each(|r| times.records.add(&r.times()));
        times
    }
}

/// A segment that this host owns.
pub(crate) struct OwnedSegment {
    pub(crate) owner: Owner,
    pub(crate) epoch: Epoch,
    /// The disk that holds the local copy.
    pub(crate) disk: DiskId,
    /// Numbers of the pending check requests.
    pub(crate) checks: Vec<u64>,
    /// Gateways against which a fence has already been requested.
    pub(crate) fenced: BTreeSet<GatewayId>,
}

impl Engine {
    /// Calls a segment's owner, if it is on this host, and executes its outputs.
    pub(crate) fn with_owner(
        &mut self,
        now: Time,
        segment: SegmentKey,
        out: &mut Outputs,
        call: impl FnOnce(&mut Owner, &mut Vec<OwnerOutput>),
    ) {
        let Some(owned) = self.copies.owners.get_mut(&segment) else { return };
        let mut orders = self.buffers.owner.take();
        owned.owner.note_client_activity(self.copies.last_client_activity);
        let others = self.copies.retained_bytes - owned.owner.retained_bytes();
        owned.owner.retain_at_most(self.config.owner.retained_bytes.saturating_sub(others));
        owned.owner.set_resync_share(self.copies.resyncs.share(segment, self.config.owner.resync_ops));
        owned.owner.set_turn(self.activations.has_turn(segment));
        owned.owner.offer_all_learners(self.map.spreads_over_domains);

        call(&mut owned.owner, &mut orders);

        match owned.owner.queued_work() {
            Some(work) => self.activations.push(segment, work),
            None => self.activations.leave_queue(segment),
        }
        self.copies.retained_bytes = others + owned.owner.retained_bytes();
        self.copies.resyncs.update(segment, owned.owner.resync_demand(), owned.owner.resync_ops_in_flight());

        self.copies.touched.insert(segment);
        for order in orders.drain(..) {
            self.owner_output(now, segment, order, out);
        }
        self.buffers.owner.put(orders);
    }

    pub(crate) fn pump_owner(&mut self, now: Time, segment: SegmentKey, out: &mut Outputs) {
        self.with_owner(now, segment, out, |owner, o| owner.pump(now, o));
        // If the owner's outputs cause further work for it, that work adds the segment to `touched` again.
        self.copies.touched.remove(&segment);
        self.timers.set(TimerKey::Owner(segment), self.copies.owner_timer(segment));
    }

    /// Executes one order of the local owner of `segment`.
    fn owner_output(&mut self, now: Time, segment: SegmentKey, order: OwnerOutput, out: &mut Outputs) {
        match order {
            OwnerOutput::Send { to, message } => self.send(to, Message::Replication(message), out),
            OwnerOutput::Reply { to, reply } => self.send(to, Message::Reply(reply), out),
            OwnerOutput::Store { number, order } => {
                let Some(owned) = self.copies.owners.get(&segment) else { return };
                let epoch = owned.epoch;
                let disk = owned.disk;

                // A clone's read may need its origin, so the reader takes it. All other orders go to the store.
                if !self.read_for_clone(now, (segment, disk), (epoch, number), &order, out) {
                    let token = OrderToken { source: OrderSource::Owner(epoch), number };
                    self.store_order(now, (segment, disk), token, order, out);
                }
            }
            OwnerOutput::Propose { number, command } => {
                let Some(owned) = self.copies.owners.get(&segment) else { return };
                let proposal = self.shard.number(self.next_proposal);
                self.next_proposal += 1;
                self.proposals.insert(proposal, (segment, owned.epoch, number));
                out.push(Output::Propose { number: proposal, command });
            }
            OwnerOutput::RequestTakeover { hosts } => {
                let Some(info) = self.map.segments.get(&segment.segment) else { return };

                // Among the hosts that the owner names, prefer one whose disk is not slow.
                let candidates = self.owner_candidates(info).filter(|n| hosts.contains(n));
                let to = candidates.min_by_key(|n| self.has_slow_disk(info, *n));
                let Some(host) = to.and_then(|n| self.map.hosts.get(&n)) else { return };

                let id = host.id;
                let incarnation = host.incarnation;
                self.with_owner(now, segment, out, |owner, o| {
                    owner.propose_takeover(now, id, incarnation, o)
                });
            }
            OwnerOutput::Fenced { gateway, session: Some(session) } => {
                self.fences.note_committed(segment, FenceTarget { gateway, session });
            }
            // No caller waits for a fence against a dead gateway.
            OwnerOutput::Fenced { session: None, .. } => {}
            OwnerOutput::CheckDone(report) => {
                let Some(owned) = self.copies.owners.get_mut(&segment) else { return };
                for number in owned.checks.drain(..) {
                    out.push(Output::Checked { number, report: Some(report.clone()) });
                }
            }
            OwnerOutput::Event(event) => self.replication_event(now, segment, event, out),
        }
    }

    /// Calls a replica, if it is on this host, and executes its outputs.
    pub(crate) fn with_replica(
        &mut self,
        now: Time,
        copy: (SegmentKey, DiskId),
        out: &mut Outputs,
        call: impl FnOnce(&mut Replica, &mut Vec<ReplicaOutput>),
    ) {
        let Some(replica) = self.copies.replicas.get_mut(&copy) else { return };
        let mut orders = self.buffers.replica.take();
        call(replica, &mut orders);
        for order in orders.drain(..) {
            match order {
                ReplicaOutput::Send { to, message } => self.send(to, Message::Replication(message), out),
                ReplicaOutput::Store { number, order } => {
                    let token = OrderToken { source: OrderSource::Replica, number };
                    self.store_order(now, copy, token, order, out);
                }
                ReplicaOutput::Event(event) => self.replication_event(now, copy.0, event, out),
            }
        }
        self.buffers.replica.put(orders);
    }

    pub(crate) fn store_order(
        &mut self,
        now: Time,
        copy: (SegmentKey, DiskId),
        token: OrderToken,
        order: StoreOrder,
        out: &mut Outputs,
    ) {
        self.with_store(now, copy.1, out, |store, o| store.order(now, copy.0, token, order, o));
    }

    /// Passes a store outcome to the replica or owner that issued the operation.
    pub(crate) fn stored(
        &mut self,
        now: Time,
        copy: (SegmentKey, DiskId),
        token: OrderToken,
        outcome: StoreOutcome,
        out: &mut Outputs,
    ) {
        match token.source {
            OrderSource::Replica => {
                self.with_replica(now, copy, out, |replica, o| replica.stored(now, token.number, outcome, o));
            }
            OrderSource::Reader => self.snapshot_served(copy, token.number, outcome, out),
            OrderSource::Owner(epoch) => {
                if self.copies.owners.get(&copy.0).is_some_and(|owned| owned.epoch == epoch) {
                    self.with_owner(now, copy.0, out, |owner, o| owner.stored(now, token.number, outcome, o));
                }
            }
        }
    }

    /// Passes the control plane's response to the owner that made the proposal, if that owner still exists.
    pub(crate) fn proposed(
        &mut self,
        now: Time,
        number: u64,
        result: SegmentCommandResult,
        out: &mut Outputs,
    ) {
        let Some((segment, epoch, number)) = self.proposals.remove(&number) else { return };
        if self.copies.owners.get(&segment).is_some_and(|owned| owned.epoch == epoch) {
            self.with_owner(now, segment, out, |owner, o| owner.control(now, number, result, o));
        }
    }

    /// Returns true if this host has notified the control plane that it is stopping.
    fn is_stopping(&self) -> bool {
        self.map.hosts.get(&self.config.host).is_some_and(|n| n.state == HostState::Stopped)
    }

    /// Calls the gateway and executes its outputs.
    pub(crate) fn with_gateway(
        &mut self,
        out: &mut Outputs,
        call: impl FnOnce(&mut Gateway, &mut Vec<GatewayOutput>),
    ) {
        let mut actions = self.buffers.gateway.take();
        call(&mut self.gateway, &mut actions);
        for action in actions.drain(..) {
            match action {
                // Do not renew the fenced gateway of a host that is stopping. Its remaining I/O continues
                // through another host.
                GatewayOutput::Renew if self.is_stopping() => {}
                GatewayOutput::Renew => {
                    out.push(Output::RenewGateway { ended: self.gateway.id().0.incarnation })
                }
                GatewayOutput::Moved(session) => self.work.push_back(Work::Moved(session)),
                GatewayOutput::Review => self.work.push_back(Work::ReviewSuperseded),
                GatewayOutput::Send { to, request } => self.send(to, Message::Request(request), out),
                GatewayOutput::Complete { session, tag, result } => {
                    self.work.push_back(Work::Complete { session, tag, result });
                }
            }
        }
        self.buffers.gateway.put(actions);
    }

    /// Returns true if this shard's gateway may send requests for a volume.
    pub(crate) fn is_gateway_of(&self, volume: VolumeId) -> bool {
        self.layout.of_volume(volume) == Some(self.shard)
    }

    pub(crate) fn send_own(
        &mut self,
        now: Time,
        number: u64,
        segment: SegmentId,
        op: SegmentOp,
        generation: Generation,
        out: &mut Outputs,
    ) {
        let info = self.map.segments.get(&segment).filter(|_| self.is_gateway_of(segment.volume));
        match info.map(|info| info.key) {
            Some(key) => {
                self.with_gateway(out, |gateway, o| gateway.send_own(now, number, key, op, generation, o))
            }
            None => out.push(Output::Rewritten { number, result: Err(BlockError::Gone) }),
        }
    }

    /// Compares all copies of a segment, if this host owns it.
    pub(crate) fn check(
        &mut self,
        now: Time,
        number: u64,
        segment: SegmentKey,
        pace: Duration,
        out: &mut Outputs,
    ) {
        let Some(owned) = self.copies.owners.get_mut(&segment) else {
            return out.push(Output::Checked { number, report: None });
        };
        owned.checks.push(number);

        self.with_owner(now, segment, out, |owner, o| owner.start_check(now, pace, o));
    }

    /// Returns true if this shard owns the segment, and its own copy has no extent on the disk.
    pub fn owns_empty(&self, segment: SegmentKey) -> bool {
        self.copies.owners.get(&segment).is_some_and(|owned| self.extents_of(segment, owned.disk) == 0)
    }

    /// Proposes a new owner for every segment that this host owns. The candidates are live hosts with an
    /// in-sync copy. Prefers hosts whose disk is not slow, and then the host that owns the fewest segments.
    pub(crate) fn hand_over(&mut self, now: Time, out: &mut Outputs) {
        let owned: Vec<SegmentKey> = self.copies.owners.keys().copied().collect();
        let mut load = self.map.owned_by_host();
        for segment in owned {
            let Some(info) = self.map.segments.get(&segment.segment) else { continue };
            let key = |n: &HostId| (self.has_slow_disk(info, *n), load.get(n).copied().unwrap_or(0), *n);
            let to = self.owner_candidates(info).min_by_key(key);
            let Some(to) = to else { continue };
            let Some(incarnation) = self.map.hosts.get(&to).map(|n| n.incarnation) else { continue };
            *load.entry(to).or_default() += 1;
            self.with_owner(now, segment, out, |owner, o| {
                owner.propose_owner(now, to, incarnation, GrantReason::Handover, o);
            });
        }
    }
}
