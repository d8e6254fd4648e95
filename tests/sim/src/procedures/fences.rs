//! Carries requests for fences to the owners, and their replies back.

use super::{Caller, ProcedureEvent};
use crate::event::Event;
use crate::failure::Failure;
use crate::world::World;
use holdfast_cluster::FenceTarget;
use holdfast_engine::Input;
use holdfast_types::{Duration, HostId, SegmentKey};

/// Time after which a request counts as unanswered.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(400);
/// Maximum delay of a slow request. Clients run between the fences of two segments.
const MAX_DELAY_US: u64 = 100_000;

/// A request that an owner's shards are working on.
pub(super) struct PendingFence {
    caller: Caller<Vec<u32>>,
    unanswered: usize,
    committed: Vec<u32>,
}

impl World {
    pub(super) fn send_fence(
        &mut self,
        caller: Caller<Vec<u32>>,
        owner: HostId,
        target: FenceTarget,
        mut segments: Vec<SegmentKey>,
    ) {
        let pending = self.control.map.pending_reservation_fence(segments[0].segment.volume);
        if self.options.skips_fences && pending.is_some_and(|generation| generation.fence() == target.gateway)
        {
            return self.answer(caller, segments.iter().map(|key| key.segment.index).collect());
        }

        // The owner of a large volume fences only some of its segments per request. Simulated volumes are small, so drop
        // half of the segments to exercise that case.
        if self.faults.active && self.rng.one_in(2) {
            segments.truncate(segments.len().div_ceil(2));
        }
        segments.truncate(self.faults.fences_per_request.unwrap_or(usize::MAX));

        let most = if self.rng.one_in(2) { MAX_DELAY_US } else { 2000 };
        let delay = Duration::from_micros(300 + self.rng.below(most));
        self.queue.after(delay, Event::Procedure(ProcedureEvent::Fence { caller, owner, target, segments }));

        let (id, reply) = caller;
        self.queue
            .after(REQUEST_TIMEOUT, Event::Procedure(ProcedureEvent::Answer(id, reply.with(Vec::new()))));
    }

    pub(super) fn begin_fence(
        &mut self,
        caller: Caller<Vec<u32>>,
        owner: HostId,
        target: FenceTarget,
        segments: Vec<SegmentKey>,
    ) -> Result<(), Failure> {
        self.last_number += 1;
        let number = self.last_number;
        let arrives = self.has_path(caller.0.host, owner);
        let Some(thread) = self.control_thread(owner).filter(|_| arrives) else { return Ok(()) };

        thread
            .fences
            .insert(number, PendingFence { caller, unanswered: segments.len(), committed: Vec::new() });
        self.input(owner, Input::Fence { number, target, segments })
    }

    pub(crate) fn fence_answered(&mut self, owner: HostId, number: u64, asked: usize, committed: Vec<u32>) {
        let Some(thread) = self.control_thread(owner) else { return };
        let Some(mut fence) = thread.fences.remove(&number) else { return };
        fence.unanswered -= asked;
        fence.committed.extend(committed);

        if fence.unanswered > 0 {
            thread.fences.insert(number, fence);
        } else if self.has_path(owner, fence.caller.0.host) {
            self.answer(fence.caller, fence.committed);
        }
    }
}
