//! The queue of gateway requests.
//!
//! Retries get the result of the original request. Other requests wait in arrival order until they can be
//! written ([`super::write`]) or read ([`super::read`]). The queue is bounded; when it is full, the gateway
//! must retry.

use super::writers::Admission;
use super::{Owner, OwnerOutput};
use crate::dedup::{RETIRE_SESSION, WINDOW};
use crate::message::{SegmentReply, SegmentRequest, SegmentResult};
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use holdfast_types::{
    BlockError, BlockReply, DequeSet, Duration, GatewayId, HostId, LogPosition, Lsn, Record, RecordBody,
    RequestId, SECTOR_BYTES, SEGMENT_BYTES, SessionId, Time,
};

/// Time after a client request during which resyncs and checks are throttled. It must outlast the wait behind an
/// unthrottled resync, or a client with one request at a time would count as idle because it waits.
const CLIENT_ACTIVITY_WINDOW: Duration = Duration::from_millis(500);

/// A queued request, with its reply address and arrival time.
#[derive(Clone, Debug)]
pub(crate) struct QueuedRequest {
    pub(crate) to: HostId,
    pub(crate) request: SegmentRequest,
    pub(crate) since: Time,
}

/// The requests that are pending at the owner.
#[derive(Debug, Default)]
pub(crate) struct Requests {
    queue: VecDeque<QueuedRequest>,
    /// Reads that wait for the activation or for a fence. They never wait for the writes in `queue`.
    reads: BTreeMap<RequestId, QueuedRequest>,
    /// Writes that wait for a space reservation, and later writes that overlap them. Other requests may
    /// overtake them.
    awaiting_space: VecDeque<QueuedRequest>,
    /// IDs of all requests in `queue` and `awaiting_space`.
    queued: DequeSet<RequestId>,
    /// Writes that failed for lack of space, a miscompare or an unreadable block. They are remembered so that
    /// a late retry gets the same error, instead of taking effect after the failure was reported.
    failed: BTreeMap<GatewayId, BTreeMap<u64, BlockError>>,
    bytes: usize,
    /// Requests that get their reply when the record at the given LSN is committed.
    pending: DequeSet<(Lsn, HostId, RequestId)>,
    /// State of the read-modify-write for the first queued write, while its existing blocks are being read.
    pub(crate) merge: Option<super::write::Merge>,
    /// The time since which requests have been waiting without any commit.
    since: Option<Time>,
    pub(crate) stalled: bool,
}

impl Requests {
    pub(crate) fn len(&self) -> usize {
        self.queue.len() + self.reads.len() + self.awaiting_space.len() + self.pending.len()
    }
    pub(crate) fn attach(&mut self, lsn: Lsn, to: HostId, id: RequestId) {
        self.pending.insert((lsn, to, id));
    }
    /// Removes and returns a request that waits for an LSN up to `commit`.
    pub(crate) fn pop_committed(&mut self, commit: Lsn) -> Option<(HostId, RequestId)> {
        self.pending.first().filter(|(lsn, ..)| *lsn <= commit)?;
        self.pending.pop_first().map(|(_, to, id)| (to, id))
    }
    pub(crate) fn front(&self) -> Option<&QueuedRequest> {
        self.queue.front()
    }
    pub(crate) fn pop(&mut self) -> Option<QueuedRequest> {
        let waiting = self.queue.pop_front()?;
        self.note_removed(&waiting);
        Some(waiting)
    }
    fn note_removed(&mut self, waiting: &QueuedRequest) {
        self.queued.remove(&waiting.request.id);
        self.bytes -= waiting.request.op.data_bytes();
    }
    /// Moves the first queued write to `awaiting_space`.
    fn set_aside(&mut self) {
        self.awaiting_space.extend(self.queue.pop_front());
    }
    /// Returns true if the first queued write overlaps an earlier write that waits for space.
    fn front_would_overtake(&self) -> bool {
        let Some((offset, len)) = self.front().map(|w| w.request.op.span()) else { return false };
        let mut earlier = self.awaiting_space.iter().map(|w| w.request.op.span());
        earlier.any(|(at, bytes)| at < offset + len && offset < at + bytes)
    }
    /// Moves the writes in `awaiting_space` back to the front of the queue.
    pub(crate) fn readmit(&mut self) {
        let back = core::mem::take(&mut self.awaiting_space);
        let later = core::mem::replace(&mut self.queue, back);
        self.queue.extend(later);
    }
    /// Removes and returns the writes in `awaiting_space` for which `gone` is true.
    pub(crate) fn take_awaiting_space(
        &mut self,
        gone: impl Fn(&QueuedRequest) -> bool,
    ) -> Vec<QueuedRequest> {
        let (gone, aside): (VecDeque<_>, _) =
            core::mem::take(&mut self.awaiting_space).into_iter().partition(gone);
        self.awaiting_space = aside;
        gone.iter().for_each(|w| self.note_removed(w));
        gone.into()
    }
    /// Remembers a request's error, so that a late duplicate gets the same error instead of being executed.
    /// Keeps the newest `WINDOW` errors of each gateway.
    pub(crate) fn note_failed(&mut self, id: RequestId, error: BlockError) {
        let failed = self.failed.entry(id.gateway).or_default();
        failed.insert(id.seq, error);
        if failed.len() as u64 > WINDOW {
            failed.pop_first();
        }
    }
    fn failed(&self, id: RequestId) -> Option<BlockError> {
        self.failed.get(&id.gateway)?.get(&id.seq).copied()
    }
    /// Forgets the failures below `low`, which the gateway will not retry.
    fn forget_failed(&mut self, gateway: GatewayId, low: u64) {
        if let Some(failed) = self.failed.get_mut(&gateway) {
            *failed = failed.split_off(&low);
            if failed.is_empty() {
                self.failed.remove(&gateway);
            }
        }
    }
    /// Forgets the failures of the gateway's earlier incarnations, which will not retry them (see
    /// [`crate::dedup`]).
    fn forget_earlier_incarnations(&mut self, gateway: GatewayId) {
        self.failed.extract_if(gateway.earlier_incarnations(), |_, _| true).for_each(drop);
    }
    fn push(&mut self, waiting: QueuedRequest) {
        self.queued.insert(waiting.request.id);
        self.bytes += waiting.request.op.data_bytes();
        self.queue.push_back(waiting);
    }
    /// Returns the request with this ID if it is still queued.
    fn queued_mut(&mut self, id: RequestId) -> Option<&mut QueuedRequest> {
        // Check the set first, so that only retries pay for the linear search.
        if !self.queued.contains(&id) {
            return self.reads.get_mut(&id);
        }
        self.queue.iter_mut().chain(&mut self.awaiting_space).find(|w| w.request.id == id)
    }
    /// Restarts the stall timer after a commit, or stops it if no request is pending.
    pub(crate) fn progress(&mut self, now: Time) {
        self.since = (self.len() > 0).then_some(now);
    }
}

/// Fences that were requested and are not committed yet. A repeated request adds nothing.
#[derive(Debug, Default)]
pub(crate) struct Fences {
    /// Fences requested before this owner became active.
    wanted: DequeSet<(GatewayId, Option<SessionId>)>,
    pending: DequeSet<(Lsn, GatewayId, Option<SessionId>)>,
}

impl Fences {
    /// Returns true if a session's fence is not committed yet.
    pub(super) fn has_session(&self) -> bool {
        self.wanted.iter().any(|(_, session)| session.is_some())
            || self.pending.iter().any(|(.., session)| session.is_some())
    }

    pub(crate) fn pop_committed(&mut self, commit: Lsn) -> Option<(GatewayId, Option<SessionId>)> {
        self.pending.first().filter(|(lsn, ..)| *lsn <= commit)?;
        self.pending.pop_first().map(|(_, gateway, session)| (gateway, session))
    }
}

impl Owner {
    pub(super) fn reply(
        &mut self,
        to: HostId,
        id: RequestId,
        result: SegmentResult,
        out: &mut Vec<OwnerOutput>,
    ) {
        let reply = SegmentReply { id, segment: self.key, epoch: self.epoch, result };
        out.push(OwnerOutput::Reply { to, reply });
    }

    /// Validates a client's request and queues it, unless the queue is full. A retry of a request that is queued, being
    /// read or known to have failed is not executed again.
    pub(super) fn take_request(
        &mut self,
        now: Time,
        from: HostId,
        request: SegmentRequest,
        out: &mut Vec<OwnerOutput>,
    ) {
        let id = request.id;
        if self.ended() || request.segment != self.key {
            return self.reply(from, id, SegmentResult::NotOwner, out);
        }

        let (offset, len) = request.op.span();
        let sector = SECTOR_BYTES as u64;
        let valid = offset.is_multiple_of(sector)
            && len.is_multiple_of(sector)
            && len > 0
            && offset <= SEGMENT_BYTES
            && len <= SEGMENT_BYTES - offset;
        if !valid {
            return self.reply(from, id, SegmentResult::Failed(BlockError::Invalid), out);
        }

        if request.session == RETIRE_SESSION && request.op.is_read() {
            return self.retire(now, id.gateway, request.low);
        }

        if let Some(waiting) = self.requests.queued_mut(id) {
            // A retry may carry a later generation, for example after a snapshot.
            waiting.request.generation = waiting.request.generation.max(request.generation);
            waiting.to = from;
            return;
        }

        match self.requests.failed(id) {
            // Repeat a miscompare only after confirming that no newer owner exists, as for the original
            // reply.
            Some(BlockError::Miscompare { at }) => return self.prove_miscompare(now, from, id, at, out),
            Some(error) => return self.reply(from, id, SegmentResult::Failed(error), out),
            None => {}
        }
        if request.op.is_read() && self.is_being_read(id) {
            return;
        }

        let full = match request.op.is_read() {
            true => self.requests.reads.len() + self.reads.waiting() >= self.config.queued_requests,
            false => {
                self.requests.queued.len() >= self.config.queued_requests
                    || self.requests.bytes + request.op.data_bytes() > self.config.queued_bytes
            }
        };
        if full {
            return self.reply(from, id, SegmentResult::Busy, out);
        }

        // `low` is the gateway's lowest unanswered request, so everything about earlier ones can be forgotten.
        self.dedup.raise_low(id.gateway, request.low);
        self.requests.forget_failed(id.gateway, request.low);
        let waiting = QueuedRequest { to: from, request, since: now };
        if waiting.request.op.is_read() {
            return self.take_read(now, waiting, out);
        }

        self.requests.since.get_or_insert(now);
        self.requests.push(waiting);
        self.advance(now, out);
    }

    /// Logs a gateway's `low`, so that the copies forget its answered requests. The gateway expects no reply.
    fn retire(&mut self, now: Time, gateway: GatewayId, low: u64) {
        let takes_writes = self.active() && self.set.len() >= self.min_copies;
        let is_current = self.dedup.has_written(gateway) && self.dedup.fenced(gateway, None).is_none();
        if takes_writes && is_current {
            // No request has the sequence number 0, so this tag marks no request as done.
            let tag = holdfast_types::RequestTag { gateway, session: RETIRE_SESSION, seq: 0, low };
            self.append_record(now, RecordBody::Start, Some(tag));
        }
    }

    /// Starts, rejects or queues a read.
    fn take_read(&mut self, now: Time, read: QueuedRequest, out: &mut Vec<OwnerOutput>) {
        let admission =
            if self.active() { self.admit(now, read.request.generation, true) } else { Admission::Later };
        match admission {
            Admission::Now => self.read_request(now, read, out),
            Admission::Superseded(by) => {
                self.reply(read.to, read.request.id, SegmentResult::Superseded { by }, out)
            }
            Admission::Later => {
                self.requests.since.get_or_insert(now);
                self.requests.reads.insert(read.request.id, read);
            }
        }
    }

    /// Processes queued writes in order until the queue is empty or blocked, and then the queued reads.
    pub(super) fn advance(&mut self, now: Time, out: &mut Vec<OwnerOutput>) {
        if !self.requests.queued.is_empty() {
            self.advance_writes(now, out);
        }
        if self.active() && !self.requests.reads.is_empty() {
            for read in core::mem::take(&mut self.requests.reads).into_values() {
                self.take_read(now, read, out);
            }
        }
        if self.requests.len() == 0 {
            self.requests.since = None;
        }
    }

    /// Appends queued writes to the log in order, until the queue is empty or its first write must wait. No write is
    /// appended during a merge, in which the first write reads the existing blocks that it depends on.
    fn advance_writes(&mut self, now: Time, out: &mut Vec<OwnerOutput>) {
        while self.active() && self.requests.merge.is_none() {
            self.readmit();
            let Some(front) = self.requests.front() else { break };
            let id = front.request.id;
            let session = front.request.session;
            let to = front.to;

            // A retry of a write that is already in the log is answered once that record is committed.
            if let Some(lsn) = self.dedup.done(id) {
                self.requests.pop();
                if lsn <= self.commit {
                    self.reply(to, id, SegmentResult::Ok(BlockReply::Done), out);
                } else {
                    self.requests.attach(lsn, to, id);
                }
                continue;
            }

            // Reject a fenced write, but only after the fence is committed.
            if let Some(fence) = self.dedup.fenced(id.gateway, Some(session)) {
                if fence.lsn > self.commit {
                    break;
                }
                self.requests.pop();
                let result = match fence.whole_gateway {
                    true => SegmentResult::Fenced,
                    false => SegmentResult::Failed(BlockError::Fenced),
                };
                self.reply(to, id, result, out);
                continue;
            }

            // Drop a late duplicate, for which the gateway no longer waits.
            if self.dedup.is_stale(id) {
                self.requests.pop();
                continue;
            }

            // Wait while the in-sync set is too small, or while too many records are in flight.
            let has_too_few_copies = self.set.len() < self.min_copies;
            let uncommitted = self.log.last().lsn.0 - self.commit.0;
            let has_too_many_records = uncommitted >= self.config.in_flight_records as u64;
            // The others may commit without the local copy, but a record stays in memory until that copy has it.
            let stored = self.copies.get(&self.own).map_or(self.commit, |own| own.matched.min(self.commit));
            if has_too_few_copies
                || has_too_many_records
                || self.log.bytes_after(stored) >= self.config.in_flight_bytes
            {
                break;
            }

            let needed = super::space::needed_extents(&front.request.op, self.has_origin);
            let changed = super::space::changed_blocks(&front.request.op);
            let is_discard = front.request.op.is_discard();

            // Check the writer's generation. The write may have to wait for a fence, or be rejected as superseded.
            let Some(is_admitted) = self.admit_front(now, out) else { break };
            if !is_admitted {
                continue;
            }

            // Set the write aside until it has space and would overtake no earlier write. After a snapshot it also needs
            // credit, which is space for the old versions of its blocks. Ask for credit last, because requests that
            // cannot use it yet would take it from each other without end.
            let is_ready = self.ensure_space(now, needed, out) && !self.requests.front_would_overtake();
            let may_append =
                is_ready && (!self.had_snapshots() || self.ensure_credit(now, changed, is_discard, out));
            if !may_append {
                self.requests.set_aside();
                continue;
            }

            if !self.append_front(now, out) {
                break;
            }
        }
    }

    /// Checks whether the first queued request belongs to the latest writer generation. A superseded request
    /// is rejected and removed. Returns `None` if the request must wait until the latest generation's fence
    /// is committed.
    fn admit_front(&mut self, now: Time, out: &mut Vec<OwnerOutput>) -> Option<bool> {
        let request = &self.requests.front()?.request;
        if request.op.is_rewrite() {
            return Some(true);
        }
        match self.admit(now, request.generation, false) {
            Admission::Now => Some(true),
            Admission::Later => None,
            Admission::Superseded(by) => {
                let waiting = self.requests.pop()?;
                self.reply(waiting.to, waiting.request.id, SegmentResult::Superseded { by }, out);
                Some(false)
            }
        }
    }

    /// Adds a record to the log.
    pub(super) fn append_record(
        &mut self,
        now: Time,
        body: RecordBody,
        request: Option<holdfast_types::RequestTag>,
    ) -> Lsn {
        let position = LogPosition { epoch: self.epoch, lsn: self.log.last().lsn.next() };
        let record = Record { position, body, request };
        self.dedup.note(&record);
        if let Some(tag) = &record.request {
            self.requests.forget_earlier_incarnations(tag.gateway);
        }
        self.reservations.note_appended(now, &record.body);
        self.log.push(now, record);
        position.lsn
    }

    /// Returns the unfenced gateways for which `dead` is true and that have logged or queued writes. Reads
    /// leave no record and are ignored.
    pub fn unfenced(&self, dead: impl Fn(GatewayId) -> bool) -> BTreeSet<GatewayId> {
        let queued = self.requests.queue.iter().chain(&self.requests.awaiting_space);
        let waiting = queued.map(|w| w.request.id.gateway);
        let known = waiting.chain(self.dedup.gateways());
        known.filter(|g| dead(*g) && self.dedup.fenced(*g, None).is_none()).collect()
    }

    /// Appends a fence against a session or a whole gateway. Fenced requests that are not in the log by then
    /// will never enter it.
    pub fn fence(
        &mut self,
        now: Time,
        gateway: GatewayId,
        session: Option<SessionId>,
        out: &mut Vec<OwnerOutput>,
    ) {
        if self.ended() {
            return;
        }

        self.fences.wanted.insert((gateway, session));

        // A client waits for a session's fence, so activate at once. A gateway's fence may arrive for all segments
        // together, so it waits for the owner's turn.
        if session.is_some() {
            self.begin(now, out);
        }

        if self.active() {
            self.begin_fences(now, out);
        }
    }

    pub(super) fn begin_fences(&mut self, now: Time, out: &mut Vec<OwnerOutput>) {
        while let Some((gateway, session)) = self.fences.wanted.pop_first() {
            let lsn = match self.dedup.fenced(gateway, session) {
                Some(fence) => fence.lsn,
                None => {
                    let session = session.and_then(|s| self.dedup.fence_for(gateway, s));
                    self.append_record(now, RecordBody::Fence { gateway, session }, None)
                }
            };
            match lsn > self.commit {
                true => self.fences.pending.insert((lsn, gateway, session)),
                false => out.push(OwnerOutput::Fenced { gateway, session }),
            }
        }
    }

    /// Replies `NotOwner` to all pending requests, so that they are retried with the next owner.
    ///
    /// A gateway also resends its requests when it sees the new grant, but that is not enough. It may have
    /// seen the grant before this host did, and sent the request afterwards.
    pub(super) fn fail_all_requests(&mut self, out: &mut Vec<OwnerOutput>) {
        let mut waiting: Vec<(HostId, RequestId)> = Vec::new();
        while let Some(w) = self.requests.pop() {
            waiting.push((w.to, w.request.id));
        }
        waiting.extend(self.requests.take_awaiting_space(|_| true).iter().map(|w| (w.to, w.request.id)));
        waiting.extend(core::iter::from_fn(|| self.requests.pop_committed(Lsn(u64::MAX))));
        waiting.extend(core::mem::take(&mut self.requests.reads).into_iter().map(|(id, w)| (w.to, id)));
        waiting.extend(self.pending_reads());
        self.reads.forget();
        self.repairs.forget_reads();
        self.requests.merge = None;
        for (to, id) in waiting {
            self.reply(to, id, SegmentResult::NotOwner, out);
        }
    }

    pub(super) fn stall_timer(&mut self, now: Time, out: &mut Vec<OwnerOutput>) {
        let Some(since) = self.requests.since else {
            if core::mem::take(&mut self.requests.stalled) {
                self.event(crate::event::ReplicationEvent::Resumed, out);
            }
            return;
        };
        let waited = now.since(since);
        if waited >= self.config.stall && !self.requests.stalled {
            self.requests.stalled = true;
            let requests = self.requests.len() as u64;
            self.event(crate::event::ReplicationEvent::Stalled { requests, since: waited }, out);
        } else if waited < self.config.stall && core::mem::take(&mut self.requests.stalled) {
            self.event(crate::event::ReplicationEvent::Resumed, out);
        }
    }

    pub(super) fn stall_timer_at(&self) -> Option<Time> {
        match (self.requests.since, self.requests.stalled) {
            (Some(since), false) => Some(since + self.config.stall),
            _ => None,
        }
    }
}

/// Returns true if the last client request is within `CLIENT_ACTIVITY_WINDOW`.
pub(super) fn is_recent(request: Option<Time>, now: Time) -> bool {
    request.is_some_and(|at| now.since(at) < CLIENT_ACTIVITY_WINDOW)
}
