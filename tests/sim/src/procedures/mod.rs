//! Drives the daemon's procedures (`holdfast-procedures`) on simulated hosts. The procedures decide; this module only
//! executes their orders.
//!
//! Faults reach every step. Proposals and their replies get lost, fences arrive late or never, and a daemon may
//! crash before it handles any answer.

mod disks;
mod fences;
mod reservations;
mod sessions;
mod stop;

use crate::control::OnReply;
use crate::event::Event;
use crate::failure::Failure;
use crate::faults::Healing;
use crate::options::FaultKind;
use crate::world::World;
use holdfast_cluster::{ClusterMap, FenceTarget};
use holdfast_procedures::reservation::Notice;
use holdfast_procedures::session::SessionProcedures;
use holdfast_procedures::{Answer, Order, Output, Procedure, Reply, Running};
use holdfast_store::testing::Cut;
use holdfast_types::{Duration, HostId, SegmentKey, Time};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Odds that a daemon crashes between two steps, in runs with crashes: one in this many.
const CRASH_ONE_IN: u64 = 100;

/// The ID of a running procedure: its host, and a number that is never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProcedureId {
    pub(crate) host: HostId,
    number: u64,
}

/// The recipient of an order's result.
pub type Caller<T = ()> = (ProcedureId, Reply<T>);

/// A scheduled step of a simulated procedure.
#[derive(Debug)]
pub enum ProcedureEvent {
    /// The procedure starts, its timer fires, or its host has a new map.
    Wake(ProcedureId),
    Answer(ProcedureId, Answer),
    /// A request for the newest map arrives at the control plane.
    ReadMap(Caller<Option<Arc<ClusterMap>>>),
    /// The newest map arrives at the host that asked for it.
    Map(Caller<Option<Arc<ClusterMap>>>, Arc<ClusterMap>),
    /// A request for a fence arrives at the owner.
    Fence {
        caller: Caller<Vec<u32>>,
        owner: HostId,
        target: FenceTarget,
        segments: Vec<SegmentKey>,
    },
    /// A notice of changed reservations arrives at a gateway, or has waited there for its map.
    Notice {
        caller: Caller<bool>,
        to: HostId,
        notice: Notice,
    },
    /// A stopping daemon checks whether its data is written back.
    PollWriteback(Caller),
}

impl ProcedureEvent {
    /// Returns the host that handles the event.
    pub(crate) fn host(&self) -> HostId {
        match self {
            Self::Wake(id) | Self::Answer(id, _) => id.host,
            Self::ReadMap((id, _)) | Self::Map((id, _), _) | Self::PollWriteback((id, _)) => id.host,
            Self::Fence { owner, .. } => *owner,
            Self::Notice { to, .. } => *to,
        }
    }
}

/// The result of an action. `None` means that the answer comes later, or never.
pub(crate) type Acted = Result<Option<Answer>, Failure>;
type Step = Box<dyn FnMut(&mut World, Option<Answer>) -> Result<(), Failure>>;

/// The state of a daemon's control thread.
#[derive(Default)]
pub(crate) struct ControlThread {
    /// The map that the host's procedures see. The engine's map may be older.
    map: Arc<ClusterMap>,
    /// The procedures by their numbers. An entry is empty while its procedure makes a step.
    running: BTreeMap<u64, Option<Step>>,
    sessions: SessionProcedures<ProcedureId>,
    fences: BTreeMap<u64, fences::PendingFence>,
}

impl World {
    /// Starts a procedure on a host. `act` performs its actions, and `end` receives its outcome.
    pub(crate) fn spawn<P: Procedure + 'static>(
        &mut self,
        host: HostId,
        procedure: P,
        act: fn(&mut World, ProcedureId, P::Action) -> Acted,
        end: impl Fn(&mut World, P::Outcome) -> Result<(), Failure> + 'static,
    ) -> ProcedureId {
        self.last_number += 1;
        let id = ProcedureId { host, number: self.last_number };

        let mut running = Running::new(procedure);
        let mut timer = None;

        // The host's control thread calls `step` for each answer or wake-up, until the procedure has an outcome.
        let step = move |world: &mut World, answer| {
            let mut outputs = Vec::new();
            if let Some(outcome) =
                running.handle(world.local_time(host), &world.local_map(host), answer, &mut outputs)
            {
                world.drop_procedure(id);
                return end(world, outcome);
            }

            // Schedule a wake-up whenever the procedure's timer has changed.
            let previous_timer = std::mem::replace(&mut timer, running.next_timer());
            if timer != previous_timer
                && let Some(at) = timer
                && let Some(process) = &world.hosts[&host].process
            {
                world.queue.at(process.clock.global(at), Event::Procedure(ProcedureEvent::Wake(id)));
            }

            outputs.into_iter().try_for_each(|output| match output {
                Output::Start(_, order) => world.execute_order(id, order, act),
                // A cancelled order that still takes effect is the harder case.
                Output::Cancel(_) => Ok(()),
            })
        };

        if let Some(thread) = self.control_thread(host) {
            thread.running.insert(id.number, Some(Box::new(step)));
            self.queue.after(Duration::ZERO, Event::Procedure(ProcedureEvent::Wake(id)));
        }
        id
    }

    pub(crate) fn drop_procedure(&mut self, id: ProcedureId) {
        self.control_thread(id.host).and_then(|thread| thread.running.remove(&id.number));
    }

    pub(crate) fn is_in_progress(&self, id: ProcedureId) -> bool {
        self.hosts[&id.host]
            .process
            .as_ref()
            .is_some_and(|process| process.control.running.contains_key(&id.number))
    }

    pub(crate) fn answer<T: Send + 'static>(&mut self, (id, reply): Caller<T>, result: T) {
        self.soon(ProcedureEvent::Answer(id, reply.with(result)));
    }

    pub(crate) fn local_time(&self, host: HostId) -> Time {
        self.hosts[&host].process.as_ref().map_or(Time(0), |process| process.clock.local(self.queue.now()))
    }

    pub(crate) fn local_map(&self, host: HostId) -> Arc<ClusterMap> {
        self.hosts[&host].process.as_ref().map(|process| process.control.map.clone()).unwrap_or_default()
    }

    /// Gives a map to a host's procedures, unless they already have a newer map.
    pub(crate) fn update_local_map(&mut self, host: HostId, map: &Arc<ClusterMap>) {
        let Some(thread) = self.control_thread(host).filter(|thread| thread.map.version < map.version) else {
            return;
        };
        thread.map = map.clone();
        for number in Vec::from_iter(thread.running.keys().copied()) {
            self.queue
                .after(Duration::ZERO, Event::Procedure(ProcedureEvent::Wake(ProcedureId { host, number })));
        }
    }

    pub(crate) fn handle_procedure_event(&mut self, event: ProcedureEvent) -> Result<(), Failure> {
        match event {
            ProcedureEvent::Wake(id) => self.advance_procedure(id, None)?,
            ProcedureEvent::Answer(id, answer) => self.deliver(id, answer)?,
            ProcedureEvent::ReadMap(caller) => {
                let host = caller.0.host;
                match self.reaches_control(host) && self.host_behind() != Some(host) && !self.loses_message()
                {
                    true => self.soon(ProcedureEvent::Map(caller, self.map())),
                    false => self.answer(caller, None),
                }
            }
            ProcedureEvent::Map((id, reply), map) => {
                if self.is_in_progress(id) {
                    self.update_local_map(id.host, &map);
                }
                self.deliver(id, reply.with(Some(map)))?
            }
            ProcedureEvent::Fence { caller, owner, target, segments } => {
                self.begin_fence(caller, owner, target, segments)?
            }
            ProcedureEvent::Notice { caller, to, notice } => self.take_notice(caller, to, notice)?,
            ProcedureEvent::PollWriteback(caller) => self.poll_writeback(caller)?,
        }
        Ok(())
    }

    /// Passes an answer to its procedure, unless the daemon crashes first.
    pub(crate) fn deliver(&mut self, id: ProcedureId, answer: Answer) -> Result<(), Failure> {
        if !self.is_in_progress(id) {
            return Ok(());
        }
        let may_crash =
            self.injects(FaultKind::Crash) && self.faults.victim.is_none_or(|victim| victim == id.host);
        if may_crash && self.rng.one_in(CRASH_ONE_IN) {
            self.crash(id.host, Cut::Torn);
            self.queue
                .after(Duration::from_millis(self.rng.below(500)), Event::Heal(Healing::Start(id.host)));
        }
        self.advance_procedure(id, Some(answer))
    }

    /// Decides whether a message between a procedure and the control plane gets lost.
    pub(crate) fn loses_message(&mut self) -> bool {
        self.injects(FaultKind::Control) && self.rng.one_in(8)
    }

    pub(crate) fn injects(&self, kind: FaultKind) -> bool {
        self.faults.active && self.options.faults.contains(&kind)
    }

    fn advance_procedure(&mut self, id: ProcedureId, answer: Option<Answer>) -> Result<(), Failure> {
        let Some(mut step) = self.entry(id).and_then(Option::take) else { return Ok(()) };
        step(self, answer)?;
        if let Some(entry) = self.entry(id) {
            *entry = Some(step);
        }
        Ok(())
    }

    fn execute_order<A>(
        &mut self,
        id: ProcedureId,
        order: Order<A>,
        act: fn(&mut World, ProcedureId, A) -> Acted,
    ) -> Result<(), Failure> {
        match order {
            Order::Propose(command, reply) => self.call(id.host, *command, OnReply::Procedure((id, reply))),
            Order::ReadMap { reply, .. } => self.soon(ProcedureEvent::ReadMap((id, reply))),
            Order::Fence { owner, target, segments, reply } => {
                self.send_fence((id, reply), owner, target, segments)
            }
            Order::Act(action) => act(self, id, action)?
                .into_iter()
                .for_each(|answer| self.soon(ProcedureEvent::Answer(id, answer))),
        }
        Ok(())
    }

    fn soon(&mut self, event: ProcedureEvent) {
        self.queue.after(Duration::from_micros(300 + self.rng.below(2000)), Event::Procedure(event));
    }

    fn entry(&mut self, id: ProcedureId) -> Option<&mut Option<Step>> {
        self.control_thread(id.host)?.running.get_mut(&id.number)
    }

    fn control_thread(&mut self, host: HostId) -> Option<&mut ControlThread> {
        Some(&mut self.host(host).process.as_mut()?.control)
    }

    fn has_path(&self, from: HostId, to: HostId) -> bool {
        from == to || self.net.open(from, to)
    }
}
