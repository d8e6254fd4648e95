//! The parts of requests that a gateway holds for one segment, and their sequence numbers.

use super::{READ_SEQ_BASE, Route};
use alloc::collections::VecDeque;
use holdfast_replication::SegmentOp;
use holdfast_types::{DequeMap, DequeSet, GatewayId, Generation, RequestId, SECTOR_BYTES, SessionId, Time};

#[derive(Debug, Default)]
pub(super) struct Queue {
    pub route: Option<Route>,
    pub next_seq: u64,
    /// Number of read sequence numbers assigned in this incarnation.
    pub reads: u64,
    /// Number of writes that the segment's copies remember, from the latest write's `low` up to that write.
    pub remembered: u64,
    /// True if a write was numbered since the last check of [`super::Gateway::retire`].
    pub has_new_write: bool,
    /// Requests to this segment that have a sequence number, whether sent or not.
    pub parts: DequeMap<RequestId, Part>,
    /// Requests to this segment that wait for a sequence number.
    pub waiting: VecDeque<Part>,
    /// IDs of the entries in `parts` that must be sent or resent.
    pub unsent: DequeSet<RequestId>,
}

#[derive(Debug)]
pub(super) struct Part {
    pub request: u64,
    pub index: usize,
    pub session: SessionId,
    pub generation: Generation,
    pub op: SegmentOp,
    /// Route and time of the last transmission.
    pub sent: Option<(Route, Time)>,
    pub not_before: Time,
    /// True for a write that its initiator abandoned. The write is sent again only if an owner may already
    /// have it.
    pub abandoned: bool,
    /// The generation that superseded this part. The part waits until the cluster map has that generation.
    pub superseded_by: Option<Generation>,
    /// True for the part of [`super::Gateway::confirm_map`].
    pub confirms_map: bool,
}

impl Part {
    pub fn new(
        (request, index): (u64, usize),
        session: SessionId,
        generation: Generation,
        op: SegmentOp,
    ) -> Self {
        let sent = None;
        let not_before = Time(0);
        Part {
            request,
            index,
            session,
            generation,
            op,
            sent,
            not_before,
            abandoned: false,
            superseded_by: None,
            confirms_map: false,
        }
    }

    /// Replaces an abandoned write with a one-sector read at the same offset. The request then changes
    /// nothing, but still completes only when the segment is available (docs/design/clients.md#aborts-and-resets).
    pub fn replace_with_read(&mut self) {
        let (offset, _) = self.op.span();
        self.op = SegmentOp::Read { offset, len: SECTOR_BYTES as u32 };
        self.abandoned = false;
        self.sent = None;
        self.not_before = Time(0);
        self.superseded_by = None;
    }
}

impl Queue {
    /// Returns the lowest sequence number of this incarnation's writes that may still be sent.
    pub fn low(&self, gateway: GatewayId) -> u64 {
        let first = self.parts.keys().find(|r| r.gateway == gateway);
        first.filter(|r| r.seq < READ_SEQ_BASE).map_or(self.next_seq + 1, |r| r.seq)
    }

    /// Allocates the next sequence number for a read or a write.
    pub fn number(&mut self, read: bool) -> u64 {
        let (base, count) = if read { (READ_SEQ_BASE, &mut self.reads) } else { (0, &mut self.next_seq) };
        *count += 1;
        base + *count
    }

    /// Requeues a part so that it gets a new sequence number. The caller must know that the old `id` is not
    /// in the segment's log and can never enter it. Otherwise a write could be applied twice.
    pub fn requeue(&mut self, id: RequestId) {
        let Some(mut part) = self.parts.remove(&id) else { return };
        self.unsent.remove(&id);
        part.sent = None;
        part.not_before = Time(0);
        if part.abandoned {
            part.replace_with_read();
        }
        self.waiting.push_back(part);
    }
}
