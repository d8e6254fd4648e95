//! Performs the actions of a planned stop. [`crate::agents`] performs those that concern VMs.

use super::{Acted, Caller, ProcedureEvent};
use crate::event::Event;
use crate::failure::Failure;
use crate::faults::Healing;
use crate::world::World;
use holdfast_engine::{Engine, Input};
use holdfast_procedures::Answer;
use holdfast_procedures::stop::{PlannedStop, StopAction};
use holdfast_store::testing::Cut;
use holdfast_types::{Duration, NodeId};

const WRITEBACK_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Maximum time for passing on the Raft leadership.
const MAX_ELECTION_MS: u64 = 300;

impl World {
    /// Begins a planned stop of a node's daemon, which restarts after the given downtime.
    pub fn stop(&mut self, node: NodeId, downtime: Duration) {
        if !self.nodes[&node].is_running() || self.nodes[&node].stopping {
            return;
        }
        self.note(|| format!("fault: node {node} is asked to stop"));
        self.node(node).stopping = true;
        let procedure = PlannedStop::new(self.local_time(node), &self.local_map(node), node);
        self.spawn(node, procedure, World::act_for_stop, move |world, _| {
            world.watch.stopped += 1;
            world.crash(node, Cut::KeepAll);
            world.queue.after(downtime, Event::Heal(Healing::Start(node)));
            Ok(())
        });
    }

    fn act_for_stop(&mut self, caller: Caller, action: StopAction) -> Acted {
        let node = caller.id.node;
        match action {
            StopAction::CountOwnedSegments => {
                self.ask_all(
                    node,
                    |engine| engine.status().owned.len(),
                    move |world, counts| world.answer(caller, Answer::Count(counts.iter().sum())),
                )?;
                Ok(None)
            }
            StopAction::HandOverSegments => self.input(node, Input::HandOver).map(|()| Some(Answer::Done)),
            StopAction::HandOverLead if self.rng.one_in(self.nodes.len() as u64) => {
                let election = Duration::from_millis(self.rng.below(MAX_ELECTION_MS));
                self.queue.after(election, Event::Procedure(ProcedureEvent::Answer(caller, Answer::Done)));
                Ok(None)
            }
            StopAction::WriteBack => {
                self.soon(ProcedureEvent::PollWriteback(caller));
                self.input(node, Input::Checkpoint).map(|()| None)
            }
            StopAction::HandOverLead
            | StopAction::AwaitExitReports
            | StopAction::ExtendLeases { .. }
            | StopAction::Close => Ok(Some(Answer::Done)),
        }
    }

    pub(super) fn poll_writeback(&mut self, caller: Caller) -> Result<(), Failure> {
        self.ask_all(caller.id.node, Engine::is_checkpointed, move |world, done| {
            if !done.contains(&false) {
                world.answer(caller, Answer::Done);
            } else if world.is_in_progress(caller.id) {
                world
                    .queue
                    .after(WRITEBACK_POLL_INTERVAL, Event::Procedure(ProcedureEvent::PollWriteback(caller)));
            }
        })
    }
}
