//! Performs the actions of a planned stop. This simulation has no VMs.

use super::{Acted, Caller, ProcedureEvent, ProcedureId};
use crate::event::Event;
use crate::failure::Failure;
use crate::faults::Healing;
use crate::world::World;
use holdfast_engine::{Engine, Input};
use holdfast_procedures::stop::{PlannedStop, StopAction};
use holdfast_store::testing::Cut;
use holdfast_types::{Duration, HostId};

const WRITEBACK_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Maximum time for passing on the Raft leadership.
const MAX_ELECTION_MS: u64 = 300;

impl World {
    /// Begins a planned stop of a host's daemon, which restarts after the given downtime.
    pub fn stop(&mut self, host: HostId, downtime: Duration) {
        if !self.hosts[&host].is_running() || self.hosts[&host].stopping {
            return;
        }
        self.note(|| format!("fault: host {host} is asked to stop"));
        self.host(host).stopping = true;
        let procedure = PlannedStop::new(self.local_time(host), &self.local_map(host), host);
        self.spawn(host, procedure, World::act_for_stop, move |world, _| {
            world.watch.stopped += 1;
            world.crash(host, Cut::KeepAll);
            world.queue.after(downtime, Event::Heal(Healing::Start(host)));
            Ok(())
        });
    }

    fn act_for_stop(&mut self, id: ProcedureId, action: StopAction) -> Acted {
        let host = id.host;
        match action {
            StopAction::CountOwnedSegments(reply) => {
                self.ask_all(
                    host,
                    |engine| engine.status().owned.len(),
                    move |world, counts| world.answer((id, reply), counts.iter().sum()),
                )?;
                Ok(None)
            }
            StopAction::HandOverSegments(reply) => {
                self.input(host, Input::HandOver).map(|()| Some(reply.done()))
            }
            StopAction::HandOverLead(reply) if self.rng.one_in(self.hosts.len() as u64) => {
                let election = Duration::from_millis(self.rng.below(MAX_ELECTION_MS));
                self.queue.after(election, Event::Procedure(ProcedureEvent::Answer(id, reply.done())));
                Ok(None)
            }
            StopAction::WriteBack(reply) => {
                self.soon(ProcedureEvent::PollWriteback((id, reply)));
                self.input(host, Input::Checkpoint).map(|()| None)
            }
            StopAction::HandOverLead(reply)
            | StopAction::AwaitExitReports(reply)
            | StopAction::ExtendLeases { reply, .. }
            | StopAction::Close(reply) => Ok(Some(reply.done())),
        }
    }

    pub(super) fn poll_writeback(&mut self, caller: Caller) -> Result<(), Failure> {
        self.ask_all(caller.0.host, Engine::is_checkpointed, move |world, done| {
            if !done.contains(&false) {
                world.answer(caller, ());
            } else if world.is_in_progress(caller.0) {
                world
                    .queue
                    .after(WRITEBACK_POLL_INTERVAL, Event::Procedure(ProcedureEvent::PollWriteback(caller)));
            }
        })
    }
}
