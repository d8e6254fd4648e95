//! Simulates a planned stop, mirroring the daemon's `control/stop.rs`. The node notifies the control plane,
//! hands over ownership, and reports itself down while it still responds. It then writes back all data and
//! exits. A step that times out is left incomplete, and other faults can occur at any point.

use crate::event::Event;
use crate::failure::Failure;
use crate::faults::Healing;
use crate::world::World;
use holdfast_cluster::{Command, NodeCommand, NodeState};
use holdfast_engine::Input;
use holdfast_store::testing::Cut;
use holdfast_types::{Duration, NodeId, ProcessIncarnation, Time};

/// Timeout for handing over ownership.
const HAND_OVER_WITHIN: Duration = Duration::from_secs(3);
/// Timeout for the other nodes to stop depending on this node's copies.
const RELEASED_WITHIN: Duration = Duration::from_secs(1);
/// Timeout for the final writeback.
const WRITTEN_BACK_WITHIN: Duration = Duration::from_secs(6);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The current step of a planned stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// The node is handing over ownership.
    Handover {
        /// Number of segments still owned at the last poll.
        left: usize,
    },
    /// The node waits until other nodes no longer need its copies.
    AwaitingRelease,
    /// The node is writing back its dirty data.
    Writeback,
}

/// A planned stop in progress.
#[derive(Clone, Copy, Debug)]
pub struct Stop {
    pub node: NodeId,
    /// The daemon incarnation that is stopping.
    pub process: u64,
    pub stage: Stage,
    /// Start time of the current stage.
    pub since: Time,
    /// Time until the node restarts after the stop.
    pub downtime: Duration,
}

impl World {
    /// Begins a planned stop of a node's daemon, which restarts after the given downtime.
    pub fn stop(&mut self, node: NodeId, away: Duration) {
        if !self.nodes[&node].is_running() || self.nodes[&node].stopping {
            return;
        }
        self.note(|| format!("fault: node {node} is asked to stop"));
        let others = self.map().nodes.values().any(|n| n.id != node && n.state == NodeState::Up);
        let stopping = |node, incarnation| Command::Node(NodeCommand::Stopping { node, incarnation });
        let announced = others && self.notify_control(node, stopping);
        let stage = if announced { Stage::Handover { left: 0 } } else { Stage::Writeback };
        let (process, since) = (self.nodes[&node].run, self.queue.now());
        self.node(node).stopping = true;
        self.enter(Stop { node, process, stage, since, downtime: away });
    }

    /// Applies a command about the node's current incarnation. Returns false if the command fails, the
    /// control plane is unreachable, or the daemon is unregistered.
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

    /// Advances a planned stop if its current stage has completed or timed out.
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
                let stage = match self.notify_control(node, |node, incarnation| {
                    Command::Node(NodeCommand::Down { node, incarnation })
                }) {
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
