//! A simulated control plane: a single cluster map, changed by `holdfast_cluster::apply`. A call arrives
//! after a delay if the caller can reach a majority. Replies can be lost, followers can lag, and the majority
//! can be lost temporarily. Leader decisions use the real `holdfast-director` with simulated node liveness.

use crate::event::Event;
use crate::failure::{Checker, Failure};
use crate::procedures::Caller;
use crate::shards::ShardRef;
use crate::world::World;
use holdfast_cluster::{
    ClusterMap, Command, CommandOf, CommandResult, DiskCommand, ProposeError, ReplacementReason,
    SingleCommand, UnixSeconds, apply,
};
use holdfast_director::{Leader, NodeObservation};
use holdfast_engine::Input;
use holdfast_liveness::Liveness;
use holdfast_procedures::Answer;
use holdfast_store::DiskIdentity;
use holdfast_types::{DiskId, Duration, NodeId, SegmentCommandResult, Time};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Interval between director runs.
const DIRECT_EVERY: Duration = Duration::from_millis(100);
/// Delay before retrying a call whose outcome is unknown.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// A request from a node to the control plane.
#[derive(Clone, Debug)]
pub struct Call {
    /// The calling node.
    pub node: NodeId,
    /// The caller's daemon incarnation, as counted by `Node::run`.
    pub process: u64,
    pub command: Command,
    /// The action to take on the reply.
    pub then: OnReply,
    /// True if an earlier attempt got no reply.
    pub is_retry: bool,
}

/// The action that a node takes when the control plane replies.
#[derive(Clone, Debug)]
pub enum OnReply {
    /// Finish starting the daemon with the assigned incarnation.
    Start,
    /// Return the result of the proposal with this ID to the owner.
    Proposed(u64),
    /// Give the gateway its new incarnation.
    Renew,
    /// Format the disk with a new incarnation and this boot nonce.
    Wipe(DiskId, u64),
    /// Pass the result to a procedure, which decides about retries.
    Procedure(Caller),
    /// Ignore the reply.
    Nothing,
}

/// The control plane's reply to a [`Call`].
#[derive(Clone, Debug)]
pub enum CallReply {
    /// The result of applying the command.
    Result(Result<CommandResult, holdfast_cluster::CommandError>),
    /// There was no majority, or the reply was lost.
    Unknown,
}

/// State of the simulated control plane.
#[derive(Debug, Default)]
pub struct Control {
    /// The committed cluster map.
    pub map: Arc<ClusterMap>,
    /// True while the control plane has no majority.
    pub unavailable: bool,
    /// True while followers lag and replies get lost.
    pub flaky: bool,
    /// Time without a response after which a node is declared down.
    pub down_after: Duration,
    answered: BTreeMap<NodeId, Time>,
    /// The time of the last disk status report. A time in the future suspends the reports.
    pub last_disk_report: Time,
    /// The director's state.
    pub leader: Leader,
}

impl Control {
    /// Applies a command to the cluster map immediately.
    pub fn apply<B: Into<Vec<SingleCommand>>>(
        &mut self,
        command: CommandOf<B>,
    ) -> Result<CommandResult, holdfast_cluster::CommandError> {
        apply(Arc::make_mut(&mut self.map), command)
    }
}

impl World {
    /// Returns true if the control plane is available and the node can reach a majority, counting itself.
    pub fn reaches_control(&self, node: NodeId) -> bool {
        let running = |n: &NodeId| self.nodes[n].is_running() && self.net.open(node, *n);
        let reached = self.nodes.keys().filter(|n| running(n)).count();
        !self.control.unavailable && self.nodes[&node].is_running() && reached * 2 > self.nodes.len()
    }

    /// Sends a command to the control plane with a random delay.
    pub fn call(&mut self, node: NodeId, command: Command, then: OnReply) {
        let process = self.nodes[&node].run;
        let delay = Duration::from_micros(300 + self.rng.below(5000));
        self.queue.after(delay, Event::Call(Call { node, process, command, then, is_retry: false }));
    }

    /// Applies a call if the caller has a majority, and schedules the reply. A retry is dropped if its daemon
    /// has died.
    pub(crate) fn handle_call(&mut self, call: Call) {
        let lives = self.nodes[&call.node].run == call.process && self.nodes[&call.node].process.is_some();
        if call.is_retry && !lives {
            return;
        }
        let mut answer = CallReply::Unknown;
        let is_of_procedure = matches!(call.then, OnReply::Procedure(_));
        if self.reaches_control(call.node) && !(is_of_procedure && self.loses_message()) {
            let grant = matches!(call.command, Command::Segment(_));
            let before = self.control.map.version;
            let result = self.control.apply(call.command.clone());
            if grant || self.control.map.version != before {
                self.note(|| format!("control: node {} {:?} -> {result:?}", call.node, call.command));
            }
            if let (Command::Snapshot(command), Ok(result)) = (&call.command, &result) {
                self.watch_snapshot(command, result);
            }
            answer = CallReply::Result(result);
            if self.control.flaky && self.rng.one_in(4) || is_of_procedure && self.loses_message() {
                answer = CallReply::Unknown;
            }
        }
        let delay = Duration::from_micros(300 + self.rng.below(5000));
        self.queue.after(delay, Event::Answer(call, answer));
    }

    /// Delivers a control plane reply to the caller.
    pub(crate) fn handle_call_reply(&mut self, call: Call, answer: CallReply) -> Result<(), Failure> {
        let node = call.node;
        if self.nodes[&node].run != call.process || self.nodes[&node].process.is_none() {
            return Ok(());
        }
        let result = match (answer, &call.then) {
            (CallReply::Unknown, OnReply::Proposed(number)) => {
                let input = Input::Proposed { number: *number, result: SegmentCommandResult::Unknown };
                return self.input(node, input);
            }
            (CallReply::Unknown, OnReply::Procedure(caller)) => {
                return self.deliver(*caller, Answer::Proposed(Err(ProposeError::Unknown)));
            }
            (CallReply::Unknown, _) => {
                self.queue.after(RETRY_DELAY, Event::Call(Call { is_retry: true, ..call }));
                return Ok(());
            }
            (CallReply::Result(result), _) => result,
        };
        match (call.then, result) {
            (OnReply::Proposed(number), Ok(CommandResult::Segment(result))) => {
                self.input(node, Input::Proposed { number, result })
            }
            (OnReply::Proposed(number), _) => {
                self.input(node, Input::Proposed { number, result: SegmentCommandResult::Refused })
            }
            (OnReply::Start, Ok(CommandResult::Incarnation(run))) => self.start_up(node, run),
            (OnReply::Renew, Ok(CommandResult::Incarnation(run))) => {
                self.input(node, Input::GatewayRenewed(run))
            }
            (OnReply::Wipe(disk, nonce), Ok(CommandResult::DiskIncarnation(incarnation))) => {
                let cluster = self.control.map.cluster;
                self.format_for_operator(DiskIdentity { cluster, node, disk, incarnation, boot_nonce: nonce })
            }
            (OnReply::Procedure(caller), result) => {
                self.deliver(caller, Answer::Proposed(result.map_err(ProposeError::Rejected)))
            }
            (OnReply::Nothing, _) => Ok(()),
            (then, result) => Err(Failure::new(
                Checker::NoError,
                format!("control answered {result:?} to {then:?} of node {node}"),
            )),
        }
    }

    /// Finishes a daemon's start once it has an incarnation. Uses the real daemon's order: map, incarnation,
    /// disks.
    fn start_up(&mut self, node: NodeId, run: holdfast_types::ProcessIncarnation) -> Result<(), Failure> {
        let shards = self.nodes[&node].config.shards;
        self.note(|| format!("node {node} started as run {} with {shards} shards", run.0));
        let map = self.control.map.clone();
        self.input(node, Input::Map(map))?;
        if let Some(process) = self.nodes.get_mut(&node).and_then(|n| n.process.as_mut()) {
            process.incarnation = Some(run);
        }
        self.input(node, Input::Started(run))?;
        self.end_abandoned_sessions(node);
        let disks: Vec<DiskId> = self.nodes[&node].disks.keys().copied().collect();
        disks.into_iter().try_for_each(|disk| self.attach(node, disk))
    }

    /// Wipes a disk that its store rejected, as an operator would. The data is rebuilt from other copies.
    pub fn wipe(&mut self, node: NodeId, disk: DiskId) {
        let nonce = self.rng.draw().max(1);
        let Some(expect) = self.control.map.disks.get(&disk).map(|d| d.incarnation) else { return };
        self.call(
            node,
            Command::Disk(DiskCommand::NewIncarnation { disk, expect, boot_nonce: nonce }),
            OnReply::Wipe(disk, nonce),
        );
    }

    /// Runs the director once, as the leader does ten times per second.
    pub(crate) fn run_director(&mut self) {
        self.queue.after(DIRECT_EVERY, Event::RunDirector);
        let now = self.queue.now();
        let nodes: Vec<NodeId> = self.nodes.keys().copied().collect();
        let answers: Vec<NodeId> = nodes.iter().copied().filter(|n| self.reaches_control(*n)).collect();
        for node in &answers {
            self.control.answered.insert(*node, now);
        }
        if answers.is_empty() {
            // No node reaches a majority, so there is no leader. Restart every node's failure timeout, as a
            // newly elected leader does.
            self.control.answered.extend(nodes.iter().map(|n| (*n, now)));
            return;
        }
        self.report_disks(&answers);
        let seen = nodes.into_iter().map(|node| (node, self.seen(node, &answers))).collect();
        let map = self.map();
        self.control.leader.observe_map(now, &map);
        let decision = self.control.leader.decide(now, UnixSeconds(now.0 / 1_000_000_000), &map, &seen);
        if decision.commands.is_empty() {
            return;
        }
        let result = self.control.apply(Command::Batch(decision.commands.clone()));
        let Ok(result) = result else { return self.note(|| format!("director: {result:?}")) };
        self.note(|| format!("director: {:?} -> {result:?}", decision.commands));
        let replaced = decision.outcome(&result).replaced;
        self.watch.replaced += replaced.len() as u64;
        self.watch.evacuated +=
            replaced.iter().filter(|r| r.reason == ReplacementReason::Evacuating).count() as u64;
        self.watch.balanced +=
            replaced.iter().filter(|r| r.reason == ReplacementReason::Balancing).count() as u64;
        self.watch.moved_for_room +=
            replaced.iter().filter(|r| r.reason == ReplacementReason::NoRoom).count() as u64;
    }

    /// Returns the leader's view of a node.
    fn seen(&self, node: NodeId, answers: &[NodeId]) -> NodeObservation {
        let silence = self.control.answered.get(&node).map(|at| self.queue.now().since(*at));
        let liveness = match silence {
            _ if answers.contains(&node) => Liveness::Alive,
            Some(silence) if silence < self.control.down_after => Liveness::Suspect,
            _ => Liveness::Dead,
        };
        let run = self.nodes[&node].process.as_ref().and_then(|p| p.incarnation).unwrap_or_default();
        NodeObservation::new(liveness, run)
    }

    /// Gives a node the cluster map if it has changed, and schedules the next poll.
    pub(crate) fn poll_map(&mut self, node: NodeId, process: u64) -> Result<(), Failure> {
        if self.nodes[&node].run != process {
            return Ok(());
        }
        let late = if self.control.flaky { 1500 } else { 30 };
        let again = Duration::from_millis(2 + self.rng.below(late));
        self.queue.after(again, Event::PollMap { node, process });
        if self.machine.is_lagging(self.queue.now(), node) {
            return Ok(());
        }
        let map = self.control.map.clone();
        // Deliver maps only after the daemon has registered with the control plane and received its
        // incarnation.
        let started = self.nodes[&node].process.as_ref().is_some_and(|p| p.incarnation.is_some());
        if started && self.reaches_control(node) && self.seen.insert(node, map.version) != Some(map.version) {
            return self.input(node, Input::Map(map));
        }
        Ok(())
    }

    /// Serves the engine's request for the latest map, and reports whether the control plane was reachable.
    pub(crate) fn fetch_latest_map(
        &mut self,
        ShardRef { node, shard }: ShardRef,
        process: u64,
    ) -> Result<(), Failure> {
        if self.nodes[&node].run != process {
            return Ok(());
        }
        let found = self.reaches_control(node);
        if found {
            let map = self.control.map.clone();
            self.input(node, Input::Map(map))?;
        }
        self.input(node, Input::MapRefreshDone { shard, found })
    }
}
