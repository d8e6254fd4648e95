//! The gateway forwards initiators' requests to the segment owners and waits for the replies.
//!
//! A volume request is split into parts that each address one segment ([`split`]). Each part keeps its
//! [`RequestId`] across retries, so it takes effect at most once (replication.md H12). A part is resent
//! whenever the owner may have lost it: after a new grant, a lost link or a `NotOwner` reply.
//!
//! The gateway never times out. Parts wait until an owner is available, so initiators see an outage as a
//! pause instead of an error. The backlog is bounded, because sessions stop reading from their initiators
//! when they reach their limit.
//!
//! A VM process is served only while the control plane lists it as the VM's current process. Otherwise its
//! requests wait ([`Gateway::admit`]). If a replaced process still has requests in flight, the segment
//! owners reject them.
//!
//! Parts for the same segment are sent in arrival order. Owners remember only a limited range of write
//! numbers to recognise retries, so the writes in flight must stay within that range. Reads are numbered
//! separately, so that blocked writes do not delay them.

pub mod flush;
mod queue;
mod retire;
pub mod split;
pub mod traffic;
mod writers;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use flush::Flushes;
use holdfast_replication::{SegmentOp, SegmentReply, SegmentRequest, SegmentResult};
use holdfast_store::HintedMap;
use holdfast_types::{
    BlockError, BlockReply, BlockRequest, BlockResult, Duration, Epoch, GatewayId, Generation, HostId,
    ProcessIncarnation, RequestId, SegmentId, SegmentKey, SessionId, Time, VolumeId,
};
use queue::{Part, Queue};
use traffic::{Io, VolumeTraffic};

/// Delay before a segment request is resent after a `NotOwner` or `Busy` reply. A new grant triggers the
/// resend sooner.
const RETRY_AFTER: Duration = Duration::from_millis(10);
/// Time after which an unanswered segment request is resent to the same owner. If the original is still
/// pending there, the duplicate is harmless.
const RESEND_AFTER: Duration = Duration::from_secs(5);
/// Minimum time between two resends to a peer that has reconnected. The peer's shards reconnect one by one, and a resend
/// for each shard could overflow the link.
const RECONNECT_PAUSE: Duration = Duration::from_millis(100);
/// Maximum distance, per segment, between the lowest unanswered and the highest sent sequence number. Must
/// not exceed the owners' deduplication window.
const WRITE_SEQ_WINDOW: u64 = 512;
/// First sequence number for reads. Reads are numbered separately, so that they do not use up
/// `WRITE_SEQ_WINDOW`. They need no such window, because owners deduplicate only writes.
const READ_SEQ_BASE: u64 = 1 << 63;

/// The session of the host's own requests. No connection has this number.
pub const OWN_SESSION: SessionId = SessionId(u64::MAX);

/// The destination of a segment's requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Route {
    /// The host that owns the segment, or is about to.
    pub owner: HostId,
    pub epoch: Epoch,
}

/// An action that the gateway requests from the engine.
#[derive(Debug)]
pub enum GatewayOutput {
    /// Sends a request to the segment's owner.
    Send {
        /// The owner's host.
        to: HostId,
        request: SegmentRequest,
    },
    /// Requests a new incarnation from the control plane, because the current one is fenced.
    Renew,
    /// The session's initiator has failed over to another gateway, and its remaining requests here are
    /// fenced.
    Moved(SessionId),
    /// A request waits for [`Gateway::review_superseded`].
    Review,
    /// Delivers a result to the session.
    Complete {
        session: SessionId,
        /// The session's tag for the request.
        tag: u64,
        result: BlockResult,
    },
}

/// The state machine that splits volume requests, sends them to the segment owners and retries them.
#[derive(Debug)]
pub struct Gateway {
    id: GatewayId,
    started: bool,
    links: BTreeSet<HostId>,
    /// The time of the last or the planned resend to each peer that has reconnected.
    reconnect_resends: BTreeMap<HostId, Time>,
    requests: BTreeMap<u64, Request>,
    next_request: u64,
    /// A queue for every segment of the cluster. Loops visit only those in `busy`.
    queues: HintedMap<SegmentKey, Queue>,
    /// The segments whose queues hold parts.
    busy: BTreeSet<SegmentKey>,
    flushes: BTreeMap<SessionId, Flushes>,
    /// Sessions whose new requests are held back. Either an earlier session of the same initiator is still
    /// being fenced, or the session is a VM process that is not the volume's current writer.
    held: BTreeSet<SessionId>,
    /// Sessions of VM processes, with the generation under which each was last served.
    processes: BTreeMap<SessionId, Generation>,
    /// Segments with a part that waits for [`Gateway::review_superseded`].
    superseded: BTreeSet<SegmentKey>,
    traffic: BTreeMap<VolumeId, VolumeTraffic>,
    /// Time of the next check for parts to resend. May be earlier than needed, but never later.
    wake: Option<Time>,
    /// The segments whose owners may need a notice that all writes are answered ([`retire`]).
    retiring: BTreeSet<SegmentKey>,
    /// Time of the next check of `retiring`.
    retire_at: Option<Time>,
}

/// The origin of a request: its session, and the tag to reply with.
#[derive(Clone, Copy, Debug)]
pub struct Origin {
    pub session: SessionId,
    /// The session's ID for the request.
    pub tag: u64,
    /// The writer generation to use if the session is not a VM process.
    pub generation: Generation,
}

#[derive(Debug)]
struct Request {
    volume: VolumeId,
    began: Time,
    io: Option<Io>,
    session: SessionId,
    tag: u64,
    write: bool,
    /// Result of each part, or `None` while the part is pending.
    results: Vec<Option<BlockResult>>,
    left: usize,
}

impl Gateway {
    /// Creates a gateway that sends nothing until the control plane has assigned it an incarnation.
    pub fn new(host: HostId) -> Self {
        Self {
            id: GatewayId { host, incarnation: ProcessIncarnation(0) },
            started: false,
            links: BTreeSet::from([host]),
            reconnect_resends: BTreeMap::new(),
            requests: BTreeMap::new(),
            next_request: 1,
            queues: HintedMap::default(),
            busy: BTreeSet::new(),
            flushes: BTreeMap::new(),
            held: BTreeSet::new(),
            processes: BTreeMap::new(),
            superseded: BTreeSet::new(),
            traffic: BTreeMap::new(),
            wake: None,
            retiring: BTreeSet::new(),
            retire_at: None,
        }
    }

    /// Sets the incarnation that the control plane assigned at startup or after a fence. Call `send_all`
    /// next.
    ///
    /// Parts that were already sent keep their IDs, because only the owner knows whether they took effect.
    pub fn renew(&mut self, incarnation: ProcessIncarnation) {
        self.id.incarnation = incarnation;
        self.started = true;
        self.queues.iter_mut().for_each(|(_, q)| (q.next_seq, q.reads, q.remembered) = (0, 0, 0));
    }

    /// Returns the gateway's ID, and whether its incarnation is currently valid.
    pub fn id(&self) -> (GatewayId, bool) {
        (self.id, self.started)
    }

    /// Stops sending under the current incarnation and requests a new one.
    pub fn end_incarnation(&mut self, out: &mut Vec<GatewayOutput>) {
        if core::mem::take(&mut self.started) {
            out.push(GatewayOutput::Renew);
        }
    }

    /// Holds back the session's unsent requests until `release` is called.
    pub fn hold(&mut self, session: SessionId) {
        self.held.insert(session);
    }

    /// Resumes a session that was held.
    pub fn release(&mut self, now: Time, session: SessionId, out: &mut Vec<GatewayOutput>) {
        if self.held.remove(&session) {
            self.send_all(now, out);
        }
    }

    /// Returns true if the session has an unanswered request.
    pub fn has_requests(&self, session: SessionId) -> bool {
        self.requests.values().any(|r| r.session == session)
    }

    /// Accepts a request from a session. `volume` is the ID and the size, which is `None` if the volume does
    /// not exist. `key` maps a segment to its current incarnation.
    ///
    /// The request is split into parts that each address one segment, and each part is queued for that segment's owner. A
    /// flush has no parts: it waits for the session's earlier writes.
    pub fn submit(
        &mut self,
        now: Time,
        from: Origin,
        volume: (VolumeId, Option<u64>),
        request: BlockRequest,
        key: impl Fn(SegmentId) -> Option<SegmentKey>,
        out: &mut Vec<GatewayOutput>,
    ) {
        let Origin { session, tag, generation } = from;
        let (volume, size) = volume;

        // A VM process keeps the generation under which it was last served.
        let generation = self.processes.get(&session).copied().unwrap_or(generation);

        let flush = request == BlockRequest::Flush;
        let io = Io::from_request(&request);
        let write = io.is_some_and(|io| !io.is_read);

        let had_snapshots = generation.snapshot().0 > 0;
        let pieces = size.ok_or(BlockError::Gone).and_then(|size| split::split(request, size, had_snapshots));
        let pieces = match pieces {
            Ok(pieces) => pieces,
            Err(error) => return out.push(GatewayOutput::Complete { session, tag, result: Err(error) }),
        };

        let number = self.next_request;
        self.next_request += 1;
        let flushes = self.flushes.entry(session).or_default();
        if flush {
            flushes.flush(number, tag);
            return self.complete_flushes(session, out);
        }

        if pieces.is_empty() {
            return out.push(GatewayOutput::Complete { session, tag, result: split::join(Vec::new()) });
        }
        if write {
            flushes.write_began(number);
        }

        let left = pieces.len();
        let results = alloc::vec![None; left];
        let asked = Request { volume, began: now, io, session, tag, write, results, left };
        self.requests.insert(number, asked);

        for (index, piece) in pieces.into_iter().enumerate() {
            match key(SegmentId { volume, index: piece.segment }) {
                Some(key) => {
                    let part = Part::new((number, index), session, generation, piece.op);
                    self.enqueue(now, key, part, out);
                }
                None => self.part_done(now, number, index, Err(BlockError::Gone), out),
            }
        }
    }

    /// Sends a request for the host itself. It completes as `tag` of [`OWN_SESSION`].
    pub fn send_own(
        &mut self,
        now: Time,
        tag: u64,
        key: SegmentKey,
        op: SegmentOp,
        generation: Generation,
        out: &mut Vec<GatewayOutput>,
    ) {
        let number = self.begin_single(now, OWN_SESSION, tag, key.segment.volume);
        self.enqueue(now, key, Part::new((number, 0), OWN_SESSION, generation, op), out);
    }

    /// Records an internal request that has a single part and is not counted as client I/O. Returns the request's number.
    fn begin_single(&mut self, now: Time, session: SessionId, tag: u64, volume: VolumeId) -> u64 {
        let number = self.next_request;
        let results = alloc::vec![None];
        self.next_request += 1;
        let asked = Request { volume, began: now, io: None, session, tag, write: false, results, left: 1 };
        self.requests.insert(number, asked);
        number
    }

    fn enqueue(&mut self, now: Time, key: SegmentKey, part: Part, out: &mut Vec<GatewayOutput>) {
        self.queues.get_or_default(key).waiting.push_back(part);
        self.busy.insert(key);
        self.send(now, key, out);
    }

    /// Handles a request that the initiator has abandoned.
    ///
    /// Once the request completes, the initiator may continue through another host. A write must therefore
    /// have finished by then, or never take effect (replication.md H13). A write that was already sent is
    /// retried until an owner reports its outcome, because it could otherwise arrive at any later time. An
    /// unsent write is never sent.
    pub fn abandon(&mut self, now: Time, session: SessionId, tag: u64, out: &mut Vec<GatewayOutput>) {
        let mut requests = self.requests.iter_mut();
        let Some((&number, request)) = requests.find(|(_, r)| (r.session, r.tag) == (session, tag)) else {
            return;
        };
        if !core::mem::take(&mut request.write) {
            return;
        }
        if let Some(flushes) = self.flushes.get_mut(&session) {
            flushes.write_ended(number);
        }
        for key in &self.busy {
            let Some(queue) = self.queues.get_mut(key) else { continue };
            queue.parts.values_mut().filter(|p| p.request == number).for_each(|p| p.abandoned = true);
            queue.waiting.iter_mut().filter(|p| p.request == number).for_each(Part::replace_with_read);
        }
        self.complete_flushes(session, out);
        self.send_all(now, out);
    }

    /// Handles a reply from an owner.
    ///
    /// The reply answers one part of a request. The part may end, be sent again later under the same ID, or be requeued to
    /// get a new ID. An outdated reply is ignored. If the part's session is fenced, the gateway only reports that the
    /// session has moved.
    pub fn reply(&mut self, now: Time, reply: SegmentReply, out: &mut Vec<GatewayOutput>) {
        let Some(queue) = self.queues.get_mut(&reply.segment) else { return };

        // `Ok` is the part's final result. `Err` is the time at which to send the part again.
        let outcome = match reply.result {
            SegmentResult::Ok(ok) => Ok(Ok(ok)),
            SegmentResult::Failed(BlockError::Fenced) => {
                let moved = queue.parts.get(&reply.id).map(|part| part.session);
                return out.extend(moved.map(GatewayOutput::Moved));
            }
            SegmentResult::Failed(error) => {
                // Ignore the failure if the part has since been sent to a later owner, which may still
                // execute it.
                let sent = queue.parts.get(&reply.id).and_then(|p| p.sent);
                if sent.is_some_and(|(route, _)| route.epoch > reply.epoch) {
                    return;
                }
                Ok(Err(error))
            }
            SegmentResult::Superseded { by } => {
                // Ignore the rejection if the part has since been resent under generation `by` or later. The
                // resend gets its own reply.
                match queue.parts.get_mut(&reply.id).filter(|part| part.generation < by) {
                    None => return,
                    Some(part) if self.processes.contains_key(&part.session) => {
                        // Hold the requests of a VM process instead of failing them. They wait until the
                        // process is the volume's writer again or exits.
                        self.held.insert(part.session);
                        queue.requeue(reply.id);
                        return self.send(now, reply.segment, out);
                    }
                    Some(part) => {
                        part.superseded_by = Some(by);
                        queue.requeue(reply.id);
                        self.superseded.insert(reply.segment);
                        return out.push(GatewayOutput::Review);
                    }
                }
            }
            SegmentResult::NotOwner | SegmentResult::Busy => Err(now + RETRY_AFTER),
            SegmentResult::Fenced => {
                // Requeue the part, because the gateway is fenced and the part can never enter the log under
                // its old ID. It is resent once the control plane has assigned a new incarnation, if its
                // session still exists.
                queue.requeue(reply.id);
                if reply.id.gateway == self.id {
                    self.end_incarnation(out);
                }
                return self.send(now, reply.segment, out);
            }
        };

        match outcome {
            Ok(result) => {
                let Some(part) = queue.parts.remove(&reply.id) else { return };
                queue.unsent.remove(&reply.id);

                // Only the success of a part that confirms the map matters, so its payload is dropped.
                let result = if part.confirms_map { result.and(Ok(BlockReply::Done)) } else { result };
                self.part_done(now, part.request, part.index, result, out);
                self.send(now, reply.segment, out);
            }
            Err(not_before) => {
                if let Some(part) = queue.parts.get_mut(&reply.id) {
                    part.not_before = not_before;
                    queue.unsent.insert(reply.id);
                    self.wake_at(not_before);
                }
            }
        }
    }

    /// Sets the destination of a segment's requests, and resends pending parts if it changed.
    pub fn route(&mut self, now: Time, segment: SegmentKey, route: Route, out: &mut Vec<GatewayOutput>) {
        let queue = self.queues.get_or_default(segment);
        if queue.route != Some(route) {
            queue.route = Some(route);
            queue.parts.keys().for_each(|id| queue.unsent.insert(*id));
            queue.parts.values_mut().for_each(|p| p.not_before = now);
            self.send(now, segment, out);
        }
    }

    /// Fails all requests to a segment that no longer exists in this incarnation.
    pub fn segment_removed(
        &mut self,
        now: Time,
        segment: SegmentKey,
        error: BlockError,
        out: &mut Vec<GatewayOutput>,
    ) {
        // Drop the traffic counters of the segment's volume. If the volume still has other segments, its
        // counters restart from zero.
        self.traffic.remove(&segment.segment.volume);
        self.busy.remove(&segment);
        let Some(queue) = self.queues.remove(&segment) else { return };
        for part in queue.parts.into_values().chain(queue.waiting) {
            self.part_done(now, part.request, part.index, Err(error), out);
        }
    }

    /// Handles a link that came up or went down. Parts that were sent over a lost link are resent.
    pub fn link(&mut self, now: Time, host: HostId, up: bool, out: &mut Vec<GatewayOutput>) {
        if up {
            self.links.insert(host);
        } else {
            self.links.remove(&host);
        }
        self.resend_to(now, host, now, out);
    }

    /// Handles a new incoming connection from `host`. Replies on the old connection may be lost, so all parts
    /// sent to that host are resent when possible.
    pub fn peer_up(&mut self, now: Time, host: HostId, out: &mut Vec<GatewayOutput>) {
        let at = match self.reconnect_resends.get(&host) {
            Some(planned) if *planned > now => *planned,
            Some(last) => now.max(*last + RECONNECT_PAUSE),
            None => now,
        };
        self.reconnect_resends.insert(host, at);
        self.resend_to(now, host, at, out);
    }

    /// Sends the parts that went to `host` again, at the time `at`.
    fn resend_to(&mut self, now: Time, host: HostId, at: Time, out: &mut Vec<GatewayOutput>) {
        for key in &self.busy {
            let Some(queue) = self.queues.get_mut(key) else { continue };
            let lost = |p: &Part| p.sent.is_some_and(|(route, _)| route.owner == host);
            for (id, part) in queue.parts.iter_mut().filter(|(_, p)| lost(p)) {
                part.not_before = part.not_before.max(at);
                queue.unsent.insert(*id);
            }
        }
        if self.links.contains(&host) {
            self.send_all(now, out);
        }
    }

    /// Drops the requests of a closed session, without further retries or replies.
    ///
    /// A write that an owner already has may still take effect, but never after a later request from this
    /// gateway to the same segment.
    pub fn session_closed(&mut self, now: Time, session: SessionId, out: &mut Vec<GatewayOutput>) {
        self.flushes.remove(&session);
        self.held.remove(&session);
        self.processes.remove(&session);
        self.requests.retain(|_, r| r.session != session);
        let keys: Vec<SegmentKey> = self.busy.iter().copied().collect();
        for key in keys {
            let Some(queue) = self.queues.get_mut(&key) else { continue };
            queue.parts.retain(|_, p| p.session != session);
            queue.unsent.retain(|id| queue.parts.contains_key(id));
            queue.waiting.retain(|p| p.session != session);
            self.send(now, key, out);
        }
    }

    /// Resends the parts whose retry time has passed.
    pub fn timer(&mut self, now: Time, out: &mut Vec<GatewayOutput>) {
        self.retire(now, out);

        self.wake = None;
        let mut next: Option<Time> = None;
        for key in &self.busy {
            let Some(queue) = self.queues.get_mut(key) else { continue };
            for (id, part) in queue.parts.iter() {
                match part.sent {
                    Some((_, at)) if at + RESEND_AFTER <= now => {
                        queue.unsent.insert(*id);
                    }
                    Some((_, at)) => {
                        next = Some(next.map_or(at + RESEND_AFTER, |n| n.min(at + RESEND_AFTER)))
                    }
                    None => {}
                }
            }
        }
        if let Some(next) = next {
            self.wake_at(next);
        }
        self.send_all(now, out);
    }

    /// Returns the time when `timer` must next be called.
    pub fn next_timer(&self) -> Option<Time> {
        self.wake.into_iter().chain(self.retire_at).min()
    }

    /// Returns the number of unanswered requests.
    pub fn in_flight(&self) -> usize {
        self.requests.len()
    }

    /// Returns each volume's I/O counters, accumulated since its first request through this gateway.
    pub fn traffic(&self) -> impl Iterator<Item = (VolumeId, VolumeTraffic)> {
        self.traffic.iter().map(|(volume, traffic)| (*volume, *traffic))
    }

    /// Sends the ready parts of all segments.
    pub fn send_all(&mut self, now: Time, out: &mut Vec<GatewayOutput>) {
        let keys: Vec<SegmentKey> = self.busy.iter().copied().collect();
        for key in keys {
            self.send(now, key, out);
        }
    }

    /// Assigns sequence numbers to a segment's waiting parts, as far as the window allows, and sends all
    /// ready parts.
    ///
    /// A part is a piece of a request that lies within one segment. The window (`WRITE_SEQ_WINDOW`) limits the range of
    /// unanswered write numbers, so that the owner can still recognise every retry.
    fn send(&mut self, now: Time, key: SegmentKey, out: &mut Vec<GatewayOutput>) {
        let Some(queue) = self.queues.get_mut(&key) else { return };
        if queue.needs_notice(self.id) {
            self.retiring.insert(key);
            self.retire_at.get_or_insert(now + retire::CHECK_INTERVAL);
        }

        if queue.parts.is_empty() && queue.waiting.is_empty() {
            self.busy.remove(&key);
            return;
        }
        if !self.started {
            return;
        }

        // Take their numbers back from the parts that the client has abandoned before they were sent.
        let given_up = |id: &RequestId| queue.parts.get(id).is_some_and(|p| p.abandoned && p.sent.is_none());
        for id in queue.unsent.iter().copied().filter(given_up).collect::<Vec<_>>() {
            queue.requeue(id);
        }

        let id = self.id;
        let numbered_before = queue.next_seq;
        // Hold back new writes while a write of an earlier gateway incarnation is unanswered. A new write
        // makes the owner forget the earlier incarnation and ignore its retries (see
        // `holdfast_replication::dedup`).
        let has_earlier_write =
            queue.parts.keys().take_while(|r| r.gateway != id).any(|r| r.seq < READ_SEQ_BASE);

        // Number the waiting parts. A read may go unless its part is held back, but a write also needs room in the window.
        while !queue.waiting.is_empty() {
            let unanswered_span = queue.next_seq + 1 - queue.low(id).min(queue.next_seq + 1);
            let accepts_writes = unanswered_span < WRITE_SEQ_WINDOW && !has_earlier_write;
            let may_send = |part: &Part| {
                let is_held = part.superseded_by.is_some() || self.held.contains(&part.session);
                // A VM process without a generation may only read.
                let is_read_only =
                    || part.generation == Generation::NONE && self.processes.contains_key(&part.session);
                !is_held && (part.op.is_read() || accepts_writes && !is_read_only())
            };

            // Pick the oldest part that may be sent. The others stay in the queue.
            let Some(next) = queue.waiting.iter().position(may_send) else { break };

            if let Some(part) = queue.waiting.remove(next) {
                let request_id = RequestId { gateway: id, seq: queue.number(part.op.is_read()) };
                queue.parts.insert(request_id, part);
                queue.unsent.insert(request_id);
            }
        }

        // `low` is the lowest write number that is still unanswered.
        let low = queue.low(id);
        if queue.next_seq > numbered_before {
            queue.remembered = (queue.next_seq + 1).saturating_sub(low);
            queue.has_new_write = true;
        }

        // Send the numbered parts if the owner is reachable. `wake` becomes the time of the earliest retry or resend.
        let Some(route) = queue.route.filter(|r| self.links.contains(&r.owner)) else { return };
        let mut wake = None;
        queue.unsent.retain(|request_id| {
            let Some(part) = queue.parts.get_mut(request_id) else { return false };
            if part.not_before > now {
                wake = Some(part.not_before.min(wake.unwrap_or(Time::NEVER)));
                return true;
            }

            part.sent = Some((route, now));
            // Send `low` as 0 for a part of an earlier gateway incarnation, because `low` refers to the
            // current incarnation's sequence numbers.
            let low = if request_id.gateway == id { low } else { 0 };
            let request = SegmentRequest {
                id: *request_id,
                session: part.session,
                generation: part.generation,
                low,
                segment: key,
                op: part.op.clone(),
            };
            out.push(GatewayOutput::Send { to: route.owner, request });

            wake = Some((now + RESEND_AFTER).min(wake.unwrap_or(Time::NEVER)));
            false
        });

        if let Some(at) = wake {
            self.wake_at(at);
        }
    }

    fn wake_at(&mut self, at: Time) {
        self.wake = Some(self.wake.map_or(at, |wake| wake.min(at)));
    }

    fn part_done(
        &mut self,
        now: Time,
        number: u64,
        index: usize,
        result: BlockResult,
        out: &mut Vec<GatewayOutput>,
    ) {
        let Some(request) = self.requests.get_mut(&number) else { return };
        if request.results[index].replace(result).is_some() {
            return;
        }
        request.left -= 1;
        if request.left > 0 {
            return;
        }
        let Some(request) = self.requests.remove(&number) else { return };
        let result = split::join(request.results.into_iter().flatten());
        if let Some(io) = request.io.filter(|_| result.is_ok()) {
            io.count(now.since(request.began), request.volume, &mut self.traffic);
        }
        out.push(GatewayOutput::Complete { session: request.session, tag: request.tag, result });
        if request.write {
            if let Some(flushes) = self.flushes.get_mut(&request.session) {
                flushes.write_ended(number);
            }
            self.complete_flushes(request.session, out);
        }
    }

    fn complete_flushes(&mut self, session: SessionId, out: &mut Vec<GatewayOutput>) {
        let Some(flushes) = self.flushes.get_mut(&session) else { return };
        while let Some(tag) = flushes.take_complete() {
            out.push(GatewayOutput::Complete { session, tag, result: Ok(BlockReply::Done) });
        }
    }
}

#[cfg(test)]
mod tests;
