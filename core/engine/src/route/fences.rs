//! Logs a fence in many segments at once, so that they share the journal's flushes (docs/design/clients.md#fences).
//!
//! Only a window of fences is uncommitted at any time. Each takes room in the journals of its copies, and other
//! volumes' writes queue behind it. Concurrent requests divide the window.
//!
//! A segment without a quorum may not commit for hours. A request is therefore answered after a short time, and is
//! then forgotten. The caller asks again for the rest, and an owner does not log again what it has in its log.

use crate::Engine;
use crate::io::{Output, Outputs};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::cmp::Reverse;
use holdfast_cluster::FenceTarget;
use holdfast_types::{Duration, SegmentKey, Time};

/// Time after which a request is answered, although some of its fences are not committed.
pub const REPLY_AFTER: Duration = Duration::from_millis(200);
/// Largest window of a shard. One batch of the journal holds about this many fences.
const MAX_WINDOW: usize = 1024;
/// Number of uncommitted fences that each request may always have, however many other requests wait for stalled segments.
const MIN_SHARE: usize = 16;
/// Bytes of journal that are needed per uncommitted fence. The ledger reserves about 10 KiB for each fence, and a disk
/// also stores the fences of other owners.
const JOURNAL_BYTES_PER_FENCE: u64 = 128 << 10;

/// The requests for fences that this shard has not answered yet.
#[derive(Default)]
pub(crate) struct Fences {
    requests: Vec<Request>,
    window: usize,
}

struct Request {
    number: u64,
    target: FenceTarget,
    asked: usize,
    /// The segments whose owners have not been asked yet. The last one is next.
    waiting: Vec<SegmentKey>,
    uncommitted: BTreeSet<SegmentKey>,
    /// The indexes of the segments that have committed the fence.
    committed: Vec<u32>,
    reply_at: Time,
}

impl Request {
    fn may_start(&self, share: usize) -> bool {
        !self.waiting.is_empty() && self.uncommitted.len() < share
    }

    fn is_finished(&self) -> bool {
        self.waiting.is_empty() && self.uncommitted.is_empty()
    }
}

impl Fences {
    /// Returns the number of uncommitted fences that each request may have.
    fn share(&self) -> usize {
        (self.window / self.requests.len().max(1)).max(MIN_SHARE)
    }

    pub(crate) fn note_committed(&mut self, segment: SegmentKey, target: FenceTarget) {
        for request in self.requests.iter_mut().filter(|request| request.target == target) {
            if request.uncommitted.remove(&segment) {
                request.committed.push(segment.segment.index);
            }
        }
    }

    /// Stops waiting for a segment whose owner has ended.
    pub(crate) fn forget_owner(&mut self, segment: SegmentKey) {
        for request in &mut self.requests {
            request.uncommitted.remove(&segment);
        }
    }

    pub(crate) fn next_timer(&self) -> Option<Time> {
        let is_due = |request: &Request| request.may_start(self.share()) || request.is_finished();
        self.requests.iter().map(|request| if is_due(request) { Time(0) } else { request.reply_at }).min()
    }
}

impl Engine {
    /// Accepts a request to fence those of the segments that this shard owns.
    pub(crate) fn fence_segments(
        &mut self,
        now: Time,
        number: u64,
        target: FenceTarget,
        segments: &[SegmentKey],
    ) {
        // Fence the segments in use last. A snapshot's fence makes a segment's clients wait until all other segments are
        // fenced.
        let last_use = |key: &SegmentKey| Some((self.copies.owners.get(key)?.owner.last_request(), *key));
        let mut owned: Vec<_> = segments.iter().filter_map(last_use).collect();
        owned.sort_unstable_by_key(|entry| Reverse(*entry));

        let journals = self.stores().filter(|(_, store)| store.is_open());
        let smallest = journals.map(|(_, store)| store.usage().journal_bytes).min().unwrap_or(0);
        self.fences.window = ((smallest / JOURNAL_BYTES_PER_FENCE) as usize).min(MAX_WINDOW);

        self.fences.requests.push(Request {
            number,
            target,
            asked: segments.len(),
            waiting: owned.into_iter().map(|(_, key)| key).collect(),
            uncommitted: BTreeSet::new(),
            committed: Vec::new(),
            reply_at: now + REPLY_AFTER,
        });
    }

    /// Starts the fences for which the window has room, and answers the requests that are due.
    pub(crate) fn pump_fences(&mut self, now: Time, out: &mut Outputs) {
        for position in 0..self.fences.requests.len() {
            let FenceTarget { gateway, session } = self.fences.requests[position].target;
            while let Some(segment) = self.next_to_fence(position) {
                self.with_owner(now, segment, out, |owner, o| owner.fence(now, gateway, Some(session), o));
            }
        }

        let is_due = |request: &mut Request| request.is_finished() || request.reply_at <= now;
        for Request { number, asked, committed, .. } in self.fences.requests.extract_if(.., is_due) {
            out.push(Output::Fenced { number, asked, committed });
        }
    }

    fn next_to_fence(&mut self, position: usize) -> Option<SegmentKey> {
        let share = self.fences.share();
        let request = &mut self.fences.requests[position];
        while request.may_start(share) {
            let segment = request.waiting.pop()?;
            if self.copies.owners.contains_key(&segment) {
                request.uncommitted.insert(segment);
                return Some(segment);
            }
        }
        None
    }
}
