//! The gateway: carries initiators' requests to the owners of the segments, and waits.
//!
//! A request to a volume is cut into parts, one to a segment ([`split`]). Each part has a [`RequestId`] that it
//! keeps through every repeat, so that it takes effect at most once (replication.md H12). A part is sent to the
//! segment's owner, and again whenever that owner may have lost it: another grant, a lost link, an answer
//! "not the owner". Nothing here gives up: with no owner to send to, parts wait for one, so that an outage is a pause for
//! initiators and no error. What is bounded is how much may wait: the sessions stop reading from their initiators at their limit.
//!
//! A process of a virtual machine is served while control names it as the machine's: until then, and from then on when it names
//! another one, its requests wait ([`Gateway::admit`]). What it has under way by then is refused by the segments' fences.
//!
//! Parts for one segment are sent in the order in which they came. The numbers of writes are bounded to a span,
//! because owners remember them; reads are numbered apart, so that no write that waits holds them up.

pub mod flush;
pub mod split;
pub mod traffic;

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use flush::Flushes;
use holdfast_replication::{SegmentOp, SegmentReply, SegmentRequest, SegmentResult};
use holdfast_types::{
    BlockError, BlockRequest, BlockResult, Duration, Epoch, GatewayId, Generation, NodeId,
    ProcessIncarnation, RequestId, SECTOR_BYTES, SegmentId, SegmentKey, SessionId, Time, VolumeId,
};
use traffic::{Io, VolumeTraffic};

/// How long a part waits after "not the owner" or "busy" before it is sent again, unless the map changes first.
const RETRY_AFTER: Duration = Duration::from_millis(10);
/// How long a part may be unanswered before it is sent again although its owner did not change. A repeat of a
/// part that still waits at its owner does no harm.
const RESEND_AFTER: Duration = Duration::from_secs(5);
/// The widest span between the lowest unanswered number and the highest one sent, per segment. Owners keep no
/// more of a gateway's repeats than their window, which is wider.
const WRITE_SEQ_WINDOW: u64 = 512;
/// Reads have numbers from here on. No owner remembers them.
const READ_SEQ_BASE: u64 = 1 << 63;

/// Where a segment's requests go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Route {
    /// The node that owns the segment, or is about to.
    pub owner: NodeId,
    /// In which epoch.
    pub epoch: Epoch,
}

/// What the gateway wants done.
#[derive(Debug)]
pub enum GatewayOutput {
    /// Send to the owner.
    Send {
        /// The owner's node.
        to: NodeId,
        /// What.
        request: SegmentRequest,
    },
    /// Ask control for a new number: this one is fenced.
    Renew,
    /// The session's initiator goes on elsewhere, and what it still has here is fenced.
    Moved(SessionId),
    /// Answer the session.
    Complete {
        /// Which.
        session: SessionId,
        /// The tag that the session gave.
        tag: u64,
        /// The answer.
        result: BlockResult,
    },
}

/// See the module's text.
#[derive(Debug)]
pub struct Gateway {
    id: GatewayId,
    started: bool,
    links: BTreeSet<NodeId>,
    requests: BTreeMap<u64, Request>,
    next_request: u64,
    queues: BTreeMap<SegmentKey, Queue>,
    flushes: BTreeMap<SessionId, Flushes>,
    /// Sessions whose requests get no number yet: their earlier nexus is still being fenced, or they are a process that its virtual
    /// machine's disks do not belong to.
    held: BTreeSet<SessionId>,
    /// Sessions of virtual machines' processes, and the generation under which each has been served last.
    processes: BTreeMap<SessionId, Generation>,
    traffic: BTreeMap<VolumeId, VolumeTraffic>,
    /// When to look again at what was sent or refused; never later than needed.
    wake: Option<Time>,
}

/// Who asks something of a volume.
#[derive(Clone, Copy, Debug)]
pub struct Origin {
    /// The session.
    pub session: SessionId,
    /// Its name for the request.
    pub tag: u64,
    /// The generation of the volume's writers that a session has which is no virtual machine's process.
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
    /// By part; None: not answered.
    results: Vec<Option<BlockResult>>,
    left: usize,
}

#[derive(Debug, Default)]
struct Queue {
    route: Option<Route>,
    next_seq: u64,
    /// How many reads had a number of this run.
    reads: u64,
    /// Parts that have a number, sent or to be sent, in the order of their numbers.
    parts: BTreeMap<RequestId, Part>,
    /// Parts that wait for a number.
    waiting: VecDeque<Part>,
    /// Of `parts`, those that are to be sent (again).
    unsent: BTreeSet<RequestId>,
}

#[derive(Debug)]
struct Part {
    request: u64,
    index: usize,
    session: SessionId,
    generation: Generation,
    op: SegmentOp,
    /// To whom and when it was sent last.
    sent: Option<(Route, Time)>,
    not_before: Time,
    /// A write that its initiator gave up: if no owner can have it, none gets it.
    abandoned: bool,
}

impl Part {
    /// Leaves of a write a read in the same place, whose answer tells that the segment is served.
    fn replace_with_read(&mut self) {
        let (offset, _) = self.op.span();
        (self.op, self.abandoned) = (SegmentOp::Read { offset, len: SECTOR_BYTES as u32 }, false);
        (self.sent, self.not_before) = (None, Time(0));
    }
}

impl Queue {
    /// The next number for a part.
    fn number(&mut self, read: bool) -> u64 {
        let (base, count) = if read { (READ_SEQ_BASE, &mut self.reads) } else { (0, &mut self.next_seq) };
        *count += 1;
        base + *count
    }

    /// Takes a part's number back: nothing is in the log under it, nor ever will be. The part goes on under another one.
    fn requeue(&mut self, id: RequestId) {
        let Some(mut part) = self.parts.remove(&id) else { return };
        self.unsent.remove(&id);
        (part.sent, part.not_before) = (None, Time(0));
        if part.abandoned {
            part.replace_with_read();
        }
        self.waiting.push_back(part);
    }
}

impl Gateway {
    /// A gateway that sends nothing until control has numbered its run.
    pub fn new(node: NodeId) -> Self {
        Self {
            id: GatewayId { node, incarnation: ProcessIncarnation(0) },
            started: false,
            links: BTreeSet::from([node]),
            requests: BTreeMap::new(),
            next_request: 1,
            queues: BTreeMap::new(),
            flushes: BTreeMap::new(),
            held: BTreeSet::new(),
            processes: BTreeMap::new(),
            traffic: BTreeMap::new(),
            wake: None,
        }
    }

    /// Control numbered this run, or gave a fenced gateway a new number. Parts that were sent keep their ids: only
    /// the owner knows whether they took effect. Call `send_all` next.
    pub fn renew(&mut self, incarnation: ProcessIncarnation) {
        self.id.incarnation = incarnation;
        self.started = true;
        self.queues.values_mut().for_each(|q| (q.next_seq, q.reads) = (0, 0));
    }

    /// This run, and whether control has numbered it.
    pub fn id(&self) -> (GatewayId, bool) {
        (self.id, self.started)
    }

    /// This run's number is void: nothing more is sent under it.
    pub fn end_incarnation(&mut self, out: &mut Vec<GatewayOutput>) {
        if core::mem::take(&mut self.started) {
            out.push(GatewayOutput::Renew);
        }
    }

    /// Requests of this session that were not sent yet wait for `release`.
    pub fn hold(&mut self, session: SessionId) {
        self.held.insert(session);
    }

    /// They go on.
    pub fn release(&mut self, now: Time, session: SessionId, out: &mut Vec<GatewayOutput>) {
        if self.held.remove(&session) {
            self.send_all(now, out);
        }
    }

    /// The session is a process of a virtual machine. Its requests go out under this generation; None: another process has the
    /// machine's disks, or none has yet. [`Generation::NONE`]: the machine moves to it, so that it may read what another one writes.
    pub fn admit(
        &mut self,
        now: Time,
        session: SessionId,
        generation: Option<Generation>,
        out: &mut Vec<GatewayOutput>,
    ) {
        let had = self.processes.entry(session).or_default();
        let Some(generation) = generation.filter(|given| given > had) else {
            match generation {
                None => drop(self.held.insert(session)),
                Some(Generation::NONE) => self.release(now, session, out),
                Some(_) => {}
            }
            return;
        };
        *had = generation;
        self.held.remove(&session);
        for queue in self.queues.values_mut() {
            queue.waiting.iter_mut().filter(|p| p.session == session).for_each(|p| p.generation = generation);
            for (id, part) in queue.parts.iter_mut().filter(|(_, p)| p.session == session) {
                part.generation = generation;
                queue.unsent.insert(*id);
            }
        }
        self.send_all(now, out);
    }

    /// Whether the session has a request that is not answered.
    pub fn has_requests(&self, session: SessionId) -> bool {
        self.requests.values().any(|r| r.session == session)
    }

    /// Takes a request of a session. `size` is the volume's, None when it does not exist; `key` names its
    /// segments' incarnations.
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
        let generation = self.processes.get(&session).copied().unwrap_or(generation);
        let flush = request == BlockRequest::Flush;
        let io = Io::from_request(&request);
        let write = io.is_some_and(|io| !io.is_read);
        let pieces = match volume.1.ok_or(BlockError::Gone).and_then(|size| split::split(request, size)) {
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
        if write && !pieces.is_empty() {
            flushes.write_began(number);
        }
        if pieces.is_empty() {
            return out.push(GatewayOutput::Complete { session, tag, result: split::join(Vec::new()) });
        }
        let left = pieces.len();
        let results = alloc::vec![None; left];
        let asked = Request { volume: volume.0, began: now, io, session, tag, write, results, left };
        self.requests.insert(number, asked);
        for (index, piece) in pieces.into_iter().enumerate() {
            match key(SegmentId { volume: volume.0, index: piece.segment }) {
                Some(key) => {
                    let part = Part {
                        request: number,
                        index,
                        session,
                        generation,
                        op: piece.op,
                        sent: None,
                        not_before: Time(0),
                        abandoned: false,
                    };
                    self.queues.entry(key).or_default().waiting.push_back(part);
                    self.send(now, key, out);
                }
                None => self.part_done(now, number, index, Err(BlockError::Gone), out),
            }
        }
    }

    /// The initiator gave a request up, and goes on, over another node even, when that is answered: a write must have
    /// ended by then, or never land (replication.md H13). One that was sent may be on its way for as long as packets get lost;
    /// what became of it only an owner knows, and is asked as for any other. One that was not sent never is.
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
        for queue in self.queues.values_mut() {
            queue.parts.values_mut().filter(|p| p.request == number).for_each(|p| p.abandoned = true);
            queue.waiting.iter_mut().filter(|p| p.request == number).for_each(Part::replace_with_read);
        }
        self.complete_flushes(session, out);
        self.send_all(now, out);
    }

    /// Takes an owner's answer.
    pub fn reply(&mut self, now: Time, reply: SegmentReply, out: &mut Vec<GatewayOutput>) {
        let Some(queue) = self.queues.get_mut(&reply.segment) else { return };
        let again = match reply.result {
            SegmentResult::Ok(ok) => Ok(Ok(ok)),
            SegmentResult::Failed(BlockError::Fenced) => {
                let moved = queue.parts.get(&reply.id).map(|part| part.session);
                return out.extend(moved.map(GatewayOutput::Moved));
            }
            SegmentResult::Failed(error) => {
                // The part has gone to a later owner since, which may carry it out: its answer counts.
                let sent = queue.parts.get(&reply.id).and_then(|p| p.sent);
                if sent.is_some_and(|(route, _)| route.epoch > reply.epoch) {
                    return;
                }
                Ok(Err(error))
            }
            SegmentResult::Superseded { by } => {
                // One that was sent again under a later generation since is answered again.
                let part = queue.parts.get(&reply.id).filter(|part| part.generation < by);
                match part.map(|part| part.session) {
                    None => return,
                    Some(session) if self.processes.contains_key(&session) => {
                        // What it asks waits until its disks are its own again, or it ends.
                        self.held.insert(session);
                        queue.requeue(reply.id);
                        return self.send(now, reply.segment, out);
                    }
                    Some(_) => Ok(Err(BlockError::InUse)),
                }
            }
            SegmentResult::NotOwner | SegmentResult::Busy => Err(now + RETRY_AFTER),
            SegmentResult::Fenced => {
                // It is not in the log and never will be under this id. It goes on under the new run's id once
                // control gave one, if its session is still there then.
                queue.requeue(reply.id);
                if reply.id.gateway == self.id {
                    self.end_incarnation(out);
                }
                return self.send(now, reply.segment, out);
            }
        };
        match again {
            Ok(result) => {
                let Some(part) = queue.parts.remove(&reply.id) else { return };
                queue.unsent.remove(&reply.id);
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

    /// The segment's requests go another way from now on.
    pub fn route(&mut self, now: Time, segment: SegmentKey, route: Route, out: &mut Vec<GatewayOutput>) {
        let queue = self.queues.entry(segment).or_default();
        if queue.route != Some(route) {
            queue.route = Some(route);
            queue.unsent.extend(queue.parts.keys());
            queue.parts.values_mut().for_each(|p| p.not_before = now);
            self.send(now, segment, out);
        }
    }

    /// The segment does not exist any more in that incarnation.
    pub fn segment_removed(&mut self, now: Time, segment: SegmentKey, out: &mut Vec<GatewayOutput>) {
        // One that only became smaller counts anew.
        self.traffic.remove(&segment.segment.volume);
        let Some(queue) = self.queues.remove(&segment) else { return };
        for part in queue.parts.into_values().chain(queue.waiting) {
            self.part_done(now, part.request, part.index, Err(BlockError::Gone), out);
        }
    }

    /// The link to a node came up or went down. What was sent over a link that is lost is sent again.
    pub fn link(&mut self, now: Time, node: NodeId, up: bool, out: &mut Vec<GatewayOutput>) {
        if up {
            self.links.insert(node);
        } else {
            self.links.remove(&node);
        }
        self.peer_up(now, node, out);
    }

    /// A node's answers come over another connection than before: what was sent to it may have been answered over that
    /// and be lost. It counts as not sent, and is sent again once it can be.
    pub fn peer_up(&mut self, now: Time, node: NodeId, out: &mut Vec<GatewayOutput>) {
        for queue in self.queues.values_mut() {
            let lost = |p: &Part| p.sent.is_some_and(|(route, _)| route.owner == node);
            queue.unsent.extend(queue.parts.iter().filter(|(_, p)| lost(p)).map(|(id, _)| *id));
        }
        if self.links.contains(&node) {
            self.send_all(now, out);
        }
    }

    /// A session ended: its requests are not repeated and not answered any more. A write of it that an owner has
    /// already may still take effect, but never after a later request of this gateway to the same segment.
    pub fn session_closed(&mut self, now: Time, session: SessionId, out: &mut Vec<GatewayOutput>) {
        self.flushes.remove(&session);
        self.held.remove(&session);
        self.processes.remove(&session);
        self.requests.retain(|_, r| r.session != session);
        let keys: Vec<SegmentKey> = self.queues.keys().copied().collect();
        for key in keys {
            let Some(queue) = self.queues.get_mut(&key) else { continue };
            queue.parts.retain(|_, p| p.session != session);
            queue.unsent.retain(|id| queue.parts.contains_key(id));
            queue.waiting.retain(|p| p.session != session);
            self.send(now, key, out);
        }
    }

    /// Sends again what waited long enough.
    pub fn timer(&mut self, now: Time, out: &mut Vec<GatewayOutput>) {
        self.wake = None;
        let mut next: Option<Time> = None;
        for queue in self.queues.values_mut() {
            for (id, part) in &queue.parts {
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

    /// When `timer` is next to be called.
    pub fn next_timer(&self) -> Option<Time> {
        self.wake
    }

    /// How many requests wait for an answer.
    pub fn in_flight(&self) -> usize {
        self.requests.len()
    }

    /// What volumes had to do here, since they were first asked for something.
    pub fn traffic(&self) -> impl Iterator<Item = (VolumeId, VolumeTraffic)> {
        self.traffic.iter().map(|(volume, traffic)| (*volume, *traffic))
    }

    /// Sends everything that is to be sent.
    pub fn send_all(&mut self, now: Time, out: &mut Vec<GatewayOutput>) {
        let keys: Vec<SegmentKey> = self.queues.keys().copied().collect();
        for key in keys {
            self.send(now, key, out);
        }
    }

    /// Numbers what waits, as far as the span allows, and sends every part that is to be sent.
    fn send(&mut self, now: Time, key: SegmentKey, out: &mut Vec<GatewayOutput>) {
        let Some(queue) = self.queues.get_mut(&key) else { return };
        if !self.started {
            return;
        }
        let given_up = |id: &RequestId| queue.parts.get(id).is_some_and(|p| p.abandoned && p.sent.is_none());
        for id in queue.unsent.extract_if(.., given_up).collect::<Vec<_>>() {
            queue.requeue(id);
        }
        let id = self.id;
        let lowest = |queue: &Queue| {
            let first = queue.parts.range(RequestId { gateway: id, seq: 0 }..).next();
            first
                .filter(|(r, _)| r.gateway == id && r.seq < READ_SEQ_BASE)
                .map_or(queue.next_seq + 1, |(r, _)| r.seq)
        };
        // A write under this run's number says that none from before is repeated (holdfast_replication::repeats).
        let earlier = queue.parts.keys().take_while(|r| r.gateway != id).any(|r| r.seq < READ_SEQ_BASE);
        while !queue.waiting.is_empty() {
            let in_span = queue.next_seq + 1 - lowest(queue).min(queue.next_seq + 1) < WRITE_SEQ_WINDOW;
            // Parts of held sessions stay where they are; the others keep their order.
            let free = |p: &Part| self.held.is_empty() || !self.held.contains(&p.session);
            let only_reads =
                |p: &Part| p.generation == Generation::NONE && self.processes.contains_key(&p.session);
            let goes = |p: &Part| free(p) && (p.op.is_read() || in_span && !earlier && !only_reads(p));
            let Some(next) = queue.waiting.iter().position(goes) else { break };
            if let Some(part) = queue.waiting.remove(next) {
                let request_id = RequestId { gateway: id, seq: queue.number(part.op.is_read()) };
                queue.parts.insert(request_id, part);
                queue.unsent.insert(request_id);
            }
        }
        let low = lowest(queue);
        let Some(route) = queue.route.filter(|r| self.links.contains(&r.owner)) else { return };
        let mut wake = None;
        queue.unsent.retain(|request_id| {
            let Some(part) = queue.parts.get_mut(request_id) else { return false };
            if part.not_before > now {
                wake = Some(part.not_before.min(wake.unwrap_or(Time::NEVER)));
                return true;
            }
            part.sent = Some((route, now));
            // Parts of an earlier run stand apart from this run's numbers: nothing below them is claimed.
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
        let result = split::join(request.results.into_iter().flatten().collect());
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
            out.push(GatewayOutput::Complete { session, tag, result: Ok(holdfast_types::BlockReply::Done) });
        }
    }
}

#[cfg(test)]
mod tests;
