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

/// A fence that an owner is logging, with the requests that wait for it.
pub(super) struct PendingFence {
    segment: SegmentKey,
    target: FenceTarget,
    callers: Vec<Caller<bool>>,
}

impl World {
    pub(super) fn send_fence(
        &mut self,
        caller: Caller<bool>,
        owner: HostId,
        segment: SegmentKey,
        target: FenceTarget,
    ) {
        let pending = self.control.map.pending_reservation_fence(segment.segment.volume);
        if self.options.skips_fences && pending.is_some_and(|generation| generation.fence() == target.gateway)
        {
            return self.answer(caller, true);
        }
        let most = if self.rng.one_in(2) { MAX_DELAY_US } else { 2000 };
        let delay = Duration::from_micros(300 + self.rng.below(most));
        self.queue.after(delay, Event::Procedure(ProcedureEvent::Fence { caller, owner, segment, target }));
        let (id, reply) = caller;
        self.queue.after(REQUEST_TIMEOUT, Event::Procedure(ProcedureEvent::Answer(id, reply.with(false))));
    }

    pub(super) fn begin_fence(
        &mut self,
        caller: Caller<bool>,
        owner: HostId,
        segment: SegmentKey,
        target: FenceTarget,
    ) -> Result<(), Failure> {
        self.last_number += 1;
        let (number, arrives) = (self.last_number, self.has_path(caller.0.host, owner));
        let Some(thread) = self.control_thread(owner).filter(|_| arrives) else { return Ok(()) };
        if let Some(same) =
            thread.fences.values_mut().find(|open| (open.segment, open.target) == (segment, target))
        {
            same.callers.push(caller);
            return Ok(());
        }
        thread.fences.insert(number, PendingFence { segment, target, callers: vec![caller] });
        self.input(
            owner,
            Input::FenceSession { number, segment, gateway: target.gateway, session: target.session },
        )
    }

    pub(crate) fn fence_answered(&mut self, owner: HostId, number: u64, done: bool) {
        let fence = self.control_thread(owner).and_then(|thread| thread.fences.remove(&number));
        for caller in fence.into_iter().flat_map(|fence| fence.callers) {
            if self.has_path(owner, caller.0.host) {
                self.answer(caller, done);
            }
        }
    }
}
