//! A stand-in for control: one agreed map, changed by `holdfast_cluster::apply`. Calls reach it after a while if the
//! caller reaches a majority; answers may be lost; followers may be late; for a while there may be no majority at
//! all. Beside it the leader's judgement, which is the daemon's own (holdfast-director); what is simulated is whom it hears.

use crate::disk::Openings;
use crate::event::Event;
use crate::failure::{Checker, Failure};
use crate::faults::PermanentLoss;
use crate::world::World;
use holdfast_cluster::{
    ClusterMap, Command, CommandOf, CommandResult, Format, Liveness, ReplacementReason, SingleCommand,
    UnixSeconds, apply,
};
use holdfast_director::{Leader, NodeObservation};
use holdfast_engine::{DiskOpen, Input, Registration};
use holdfast_store::{DiskIdentity, OpenReport};
use holdfast_types::{ConnectionId, DiskId, Duration, NodeId, SegmentCommandResult, Time};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Between looks of the director.
const DIRECT_EVERY: Duration = Duration::from_millis(100);
/// Before a call that found no majority is made again.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// What a node asks of control.
#[derive(Clone, Debug)]
pub struct Call {
    /// Which node.
    pub node: NodeId,
    /// In which of its runs.
    pub process: u64,
    /// What is proposed.
    pub command: Command,
    /// What the answer is for.
    pub then: OnReply,
    /// It was made before, and no answer came.
    pub is_retry: bool,
}

/// What an answer is for.
#[derive(Clone, Debug)]
pub enum OnReply {
    /// The run's number.
    Start,
    /// An owner's proposal.
    Proposed(u64),
    /// The gateway's new number.
    Renew,
    /// Whether a disk is the one that it was.
    Open(DiskIdentity),
    /// A disk is wiped and starts anew.
    Wipe(DiskId, u64),
    /// Whether a session may write.
    Register(ConnectionId, Registration),
    /// Control knows that the earlier sessions are fenced.
    Fenced(ConnectionId, Registration),
    /// Nobody waits.
    Nothing,
}

/// What control answers.
#[derive(Clone, Debug)]
pub enum CallReply {
    /// This.
    Result(Result<CommandResult, holdfast_cluster::CommandError>),
    /// There is no majority, or the answer was lost.
    Unknown,
}

/// See the module's text.
#[derive(Debug, Default)]
pub struct Control {
    /// The agreed map.
    pub map: Arc<ClusterMap>,
    /// There is no majority until it is back.
    pub unavailable: bool,
    /// Followers are late, and answers get lost.
    pub flaky: bool,
    /// A node that does not answer for so long is down.
    pub down_after: Duration,
    answered: BTreeMap<NodeId, Time>,
    /// When the disks told last how much room they have.
    pub(crate) last_disk_report: Time,
    /// What decides.
    pub leader: Leader,
}

impl Control {
    /// Changes the map at once.
    pub fn apply<B: Into<Vec<SingleCommand>>>(
        &mut self,
        command: CommandOf<B>,
    ) -> Result<CommandResult, holdfast_cluster::CommandError> {
        apply(Arc::make_mut(&mut self.map), command)
    }
}

impl World {
    /// Whether a node reaches control: it and those that it reaches are a majority.
    pub fn reaches_control(&self, node: NodeId) -> bool {
        let running = |n: &NodeId| self.nodes[n].is_running() && self.net.open(node, *n);
        let reached = self.nodes.keys().filter(|n| running(n)).count();
        !self.control.unavailable && self.nodes[&node].is_running() && reached * 2 > self.nodes.len()
    }

    /// Makes a call.
    pub fn call(&mut self, node: NodeId, command: Command, then: OnReply) {
        let process = self.nodes[&node].run;
        let delay = Duration::from_micros(300 + self.rng.below(5000));
        self.queue.after(delay, Event::Call(Call { node, process, command, then, is_retry: false }));
    }

    /// A call reaches control, or finds no majority. One that is made again is not if its daemon died meanwhile.
    pub(crate) fn handle_call(&mut self, call: Call) {
        let lives = self.nodes[&call.node].run == call.process && self.nodes[&call.node].process.is_some();
        if call.is_retry && !lives {
            return;
        }
        let mut answer = CallReply::Unknown;
        if self.reaches_control(call.node) {
            let grant = matches!(call.command, Command::Segment(_));
            let before = self.control.map.version;
            let result = self.control.apply(call.command.clone());
            if grant || self.control.map.version != before {
                self.note(|| format!("control: node {} {:?} -> {result:?}", call.node, call.command));
            }
            answer = CallReply::Result(result);
            if self.control.flaky && self.rng.one_in(4) {
                answer = CallReply::Unknown;
            }
        }
        let delay = Duration::from_micros(300 + self.rng.below(5000));
        self.queue.after(delay, Event::Answer(call, answer));
    }

    /// An answer reaches its caller.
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
            (OnReply::Open(identity), Ok(CommandResult::DiskIncarnation(incarnation))) => {
                if incarnation == identity.incarnation {
                    self.opened_as(identity.disk, identity.boot_nonce);
                    return Ok(());
                }
                self.note(|| format!("node {node}: disk {} is an older copy", identity.disk));
                self.format(node, DiskIdentity { incarnation, ..identity })
            }
            (OnReply::Wipe(disk, nonce), Ok(CommandResult::DiskIncarnation(incarnation))) => {
                let cluster = self.control.map.cluster;
                self.format(node, DiskIdentity { cluster, node, disk, incarnation, boot_nonce: nonce })
            }
            (OnReply::Register(connection, registration), Ok(CommandResult::Fence(targets))) => {
                self.registered(node, connection, registration, &targets)
            }
            (OnReply::Fenced(connection, registration), Ok(_)) => {
                self.input(node, Input::SessionRegistered { connection, registration })
            }
            (OnReply::Register(connection, _) | OnReply::Fenced(connection, _), Err(_)) => {
                self.input(node, Input::SessionMoved(connection))
            }
            (OnReply::Nothing, _) => Ok(()),
            (then, result) => Err(Failure::new(
                Checker::NoError,
                format!("control answered {result:?} to {then:?} of node {node}"),
            )),
        }
    }

    fn opened_as(&mut self, disk: DiskId, accepted: u64) {
        self.disk(disk).openings = Openings { accepted, tried: Vec::new() };
    }

    /// The run has a number: as the daemon does, the map first, then the number, then the disks.
    fn start_up(&mut self, node: NodeId, run: holdfast_types::ProcessIncarnation) -> Result<(), Failure> {
        self.note(|| format!("node {node} started as run {}", run.0));
        let map = self.control.map.clone();
        self.input(node, Input::Map(map))?;
        if let Some(process) = self.nodes.get_mut(&node).and_then(|n| n.process.as_mut()) {
            process.incarnation = Some(run);
        }
        self.input(node, Input::Started(run))?;
        let disks: Vec<DiskId> = self.nodes[&node].disks.keys().copied().collect();
        disks.into_iter().try_for_each(|disk| self.attach(node, disk))
    }

    pub(crate) fn attach(&mut self, node: NodeId, disk: DiskId) -> Result<(), Failure> {
        if self.faults.gone == Some(PermanentLoss::Disk(disk)) {
            let incarnation = self.control.map.disks.get(&disk).map(|d| d.incarnation).unwrap_or_default();
            self.call(node, Command::DiskMissing { disk, incarnation }, OnReply::Nothing);
            return Ok(());
        }
        if let Some(identity) = self.disk(disk).format {
            return self.format(node, identity);
        }
        let nonce = self.rng.draw().max(1);
        let this = self.disk(disk);
        this.openings.tried.push(nonce);
        let size = this.size();
        self.input(node, Input::DiskAttached { disk, size, open: DiskOpen::Existing { boot_nonce: nonce } })
    }

    /// Formats a node's disk.
    fn format(&mut self, node: NodeId, identity: DiskIdentity) -> Result<(), Failure> {
        let disk = identity.disk;
        self.opened_as(disk, identity.boot_nonce);
        let this = self.disk(disk);
        this.format = Some(identity);
        let size = this.size();
        self.input(node, Input::DiskAttached { disk, size, open: DiskOpen::Format(identity) })
    }

    /// A store opened its disk.
    pub(crate) fn disk_opened(&mut self, node: NodeId, report: &OpenReport) {
        let identity = report.identity;
        let known = self.control.map.disks.get(&identity.disk).map(|d| d.boot_nonce).unwrap_or_default();
        let this = self.disk(identity.disk);
        this.format = None;
        if identity.boot_nonce == this.openings.accepted {
            return;
        }
        let expect_nonce = this.openings.expected(report.previous_boot_nonce, known);
        let command =
            Command::DiskOpened { disk: identity.disk, expect_nonce, new_nonce: identity.boot_nonce };
        self.call(node, command, OnReply::Open(identity));
    }

    /// A store refused its disk: an operator wipes it, after the copies of others.
    pub(crate) fn wipe(&mut self, node: NodeId, disk: DiskId) {
        let nonce = self.rng.draw().max(1);
        let Some(expect) = self.control.map.disks.get(&disk).map(|d| d.incarnation) else { return };
        self.call(
            node,
            Command::NewDiskIncarnation { disk, expect, boot_nonce: nonce },
            OnReply::Wipe(disk, nonce),
        );
    }

    /// What the leader's node does ten times a second.
    pub(crate) fn run_director(&mut self) {
        self.queue.after(DIRECT_EVERY, Event::RunDirector);
        let now = self.queue.now();
        let nodes: Vec<NodeId> = self.nodes.keys().copied().collect();
        let answers: Vec<NodeId> = nodes.iter().copied().filter(|n| self.reaches_control(*n)).collect();
        for node in &answers {
            self.control.answered.insert(*node, now);
        }
        if answers.is_empty() {
            // Nobody leads. The next leader gives everybody a full term.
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
        self.watch.moved_for_room +=
            replaced.iter().filter(|r| r.reason == ReplacementReason::NoRoom).count() as u64;
    }

    /// What the leader's node knows of a node.
    fn seen(&self, node: NodeId, answers: &[NodeId]) -> NodeObservation {
        let silence = self.control.answered.get(&node).map(|at| self.queue.now().since(*at));
        let liveness = match silence {
            _ if answers.contains(&node) => Liveness::Alive,
            Some(silence) if silence < self.control.down_after => Liveness::Suspect,
            _ => Liveness::Dead,
        };
        let run = self.nodes[&node].process.as_ref().and_then(|p| p.incarnation).unwrap_or_default();
        NodeObservation { liveness, run, max_format: Format::KNOWN }
    }

    /// A node's follower looks for a newer map.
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
        // Before it is registered a run knows no map worth having.
        let started = self.nodes[&node].process.as_ref().is_some_and(|p| p.incarnation.is_some());
        if started && self.reaches_control(node) && self.seen.insert(node, map.version) != Some(map.version) {
            return self.input(node, Input::Map(map));
        }
        Ok(())
    }

    /// A node looks for the newest map.
    pub(crate) fn fetch_latest_map(&mut self, node: NodeId, process: u64) -> Result<(), Failure> {
        if self.nodes[&node].run != process {
            return Ok(());
        }
        let found = self.reaches_control(node);
        if found {
            let map = self.control.map.clone();
            self.input(node, Input::Map(map))?;
        }
        self.input(node, Input::MapRefreshDone { found })
    }
}
