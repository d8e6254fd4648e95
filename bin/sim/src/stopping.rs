//! A planned stop, step by step as the daemon takes it (its `control/stop.rs`): control hears of it, ownership is handed
//! over, control hears that the run ended while it still answers, everything is written back, and the process ends. What
//! does not come about in time is left as it is, and any other fault may come in between.

use crate::event::Event;
use crate::failure::Failure;
use crate::faults::Healing;
use crate::world::World;
use holdfast_cluster::{Command, NodeState};
use holdfast_engine::Input;
use holdfast_store::testing::Cut;
use holdfast_types::{Duration, NodeId, ProcessIncarnation, Time};

/// How long ownership is handed over.
const HAND_OVER_WITHIN: Duration = Duration::from_secs(3);
/// How long the others may take to do without this node's copies.
const RELEASED_WITHIN: Duration = Duration::from_secs(1);
/// How long writing back may take.
const WRITTEN_BACK_WITHIN: Duration = Duration::from_secs(6);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// How far a stop has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// Ownership is handed over.
    Handover {
        /// How many segments were owned at the last look.
        left: usize,
    },
    /// The others learn to do without its copies.
    AwaitingRelease,
    /// Everything is written back.
    Writeback,
}

/// A stop under way.
#[derive(Clone, Copy, Debug)]
pub struct Stop {
    /// Which node.
    pub node: NodeId,
    /// Which of its runs.
    pub process: u64,
    /// How far it has come.
    pub stage: Stage,
    /// Since when.
    pub since: Time,
    /// How long the node stays away then.
    pub downtime: Duration,
}

impl World {
    /// A node's daemon is asked to stop; it starts again after a while.
    pub fn stop(&mut self, node: NodeId, away: Duration) {
        if !self.nodes[&node].is_running() || self.nodes[&node].stopping {
            return;
        }
        self.note(|| format!("fault: node {node} is asked to stop"));
        let others = self.map().nodes.values().any(|n| n.id != node && n.state == NodeState::Up);
        let stopping = |node, incarnation| Command::NodeStopping { node, incarnation };
        let announced = others && self.notify_control(node, stopping);
        let stage = if announced { Stage::Handover { left: 0 } } else { Stage::Writeback };
        let (process, since) = (self.nodes[&node].run, self.queue.now());
        self.node(node).stopping = true;
        self.enter(Stop { node, process, stage, since, downtime: away });
    }

    /// Tells control something of this run, if it reaches control and has a number.
    fn notify_control(
        &mut self,
        node: NodeId,
        command: impl Fn(NodeId, ProcessIncarnation) -> Command,
    ) -> bool {
        let run = self.nodes[&node].process.as_ref().and_then(|p| p.incarnation);
        let Some(incarnation) = run.filter(|_| self.reaches_control(node)) else { return false };
        let result = self.control.apply(command(node, incarnation));
        self.note(|| format!("control: node {node} is about to stop -> {result:?}"));
        result.is_ok()
    }

    fn enter(&mut self, stop: Stop) {
        if stop.stage == Stage::Writeback {
            self.queue.after(Duration::ZERO, Event::Checkpoint { node: stop.node, process: stop.process });
        }
        self.queue.after(POLL_INTERVAL, Event::Stopping(stop));
    }

    /// A look at how far it has come.
    pub(crate) fn advance_stop(&mut self, stop: Stop) -> Result<(), Failure> {
        let Stop { node, process, stage, since, downtime: away } = stop;
        let now = self.queue.now();
        let this = &self.nodes[&node];
        let Some(running) = this.process.as_ref().filter(|_| this.run == process) else { return Ok(()) };
        let waited = now.since(since);
        match stage {
            Stage::Handover { left } => {
                let owned = running.engine.status().owned.len();
                if owned > 0 && waited < HAND_OVER_WITHIN {
                    self.enter(Stop { stage: Stage::Handover { left: owned }, ..stop });
                    return if owned >= left { self.input(node, Input::HandOver) } else { Ok(()) };
                }
                let stage = match self
                    .notify_control(node, |node, incarnation| Command::NodeDown { node, incarnation })
                {
                    true => Stage::AwaitingRelease,
                    false => Stage::Writeback,
                };
                self.enter(Stop { stage, since: now, ..stop });
            }
            Stage::AwaitingRelease if self.map().is_needed(node) && waited < RELEASED_WITHIN => {
                self.enter(stop)
            }
            Stage::AwaitingRelease => self.enter(Stop { stage: Stage::Writeback, since: now, ..stop }),
            Stage::Writeback if !running.engine.is_checkpointed() && waited < WRITTEN_BACK_WITHIN => {
                self.queue.after(POLL_INTERVAL, Event::Stopping(stop));
            }
            Stage::Writeback => {
                self.watch.stopped += 1;
                self.crash(node, Cut::KeepAll);
                self.queue.after(away, Event::Heal(Healing::Start(node)));
            }
        }
        Ok(())
    }
}
