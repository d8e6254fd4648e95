//! Dispatches events to the engines and executes the engines' outputs.

use crate::control::OnReply;
use crate::disk::node_of;
use crate::event::Event;
use crate::failure::Failure;
use crate::finish::BACKGROUND_CHECK;
use crate::world::World;
use bytes::Bytes;
use holdfast_cluster::{Command, CopyCommand, NodeCommand};
use holdfast_engine::{Input, Output};
use holdfast_types::{CloseReason, DiskOrderKind, Duration, NodeId};

/// Minimum added latency per operation on a slow disk. The actual value is up to twice as high. Some reads
/// take `READ_RETRY_FACTOR` times longer, to simulate sector retries.
const SLOW_DISK: Duration = Duration::from_millis(200);
const READ_RETRY_FACTOR: u64 = 5;

impl World {
    /// Processes one event.
    pub(crate) fn handle_event(&mut self, event: Event) -> Result<(), Failure> {
        self.watch.event(self.queue.now())?;
        let Some(event) = self.hold_if_paused(event) else { return Ok(()) };
        match event {
            Event::Frame { from, to, generation, header, payload } => {
                match self.net.arrive(from, to, generation, (header, payload)) {
                    Some((header, payload)) => self.input(to, Input::Frame { from, header, payload }),
                    None => Ok(()),
                }
            }
            Event::LinkLost { from, to, generation } => {
                if !self.net.lost(from, to, generation) {
                    return Ok(());
                }
                self.note(|| format!("link {from} -> {to} lost"));
                self.dial_later(from, to);
                self.input(from, Input::LinkDown(to))
            }
            Event::Dial { from, process, to } => self.dial(from, process, to),
            Event::Disk { disk, process } if self.nodes[&node_of(disk)].run == process => {
                let node = node_of(disk);
                if self.nodes[&node].process.is_none() {
                    return Ok(());
                }
                match self.disk(disk).step() {
                    Some(done) => self.input(node, Input::DiskDone { disk, done }),
                    None => Ok(()),
                }
            }
            Event::Disk { .. } => Ok(()),
            Event::Timer { node, number } => self.timer(node, number),
            Event::PollMap { node, process } => self.poll_map(node, process),
            Event::FetchMap { node, process } => self.fetch_latest_map(node, process),
            Event::Call(call) => {
                self.handle_call(call);
                Ok(())
            }
            Event::Answer(call, answer) => self.handle_call_reply(call, answer),
            Event::Procedure(event) => self.handle_procedure_event(event),
            Event::Attach { disk, process } if self.nodes[&node_of(disk)].run == process => {
                self.attach(node_of(disk), disk)
            }
            Event::Attach { .. } => Ok(()),
            Event::RunDirector => {
                self.run_director();
                self.watch_engines()
            }
            Event::ToServer { connection, bytes } => match self.connections.get(&connection).copied() {
                Some((client, node)) => {
                    self.reaches_gateway(client, node, &bytes);
                    self.input(node, Input::SessionBytes { connection, bytes })
                }
                None => Ok(()),
            },
            Event::ToClient { connection, bytes } if self.snapshots.is_reading_from(connection) => {
                self.snapshot_bytes(&bytes)
            }
            Event::ToClient { connection, bytes } if self.rollbacks.is_writing_to(connection) => {
                self.rollback_bytes(&bytes)
            }
            Event::ToClient { connection, bytes } => self.client_bytes(connection, &bytes),
            Event::Hangup(connection) => {
                self.client_hangup(connection);
                Ok(())
            }
            Event::ClientGone(connection) => match self.connections.remove(&connection) {
                Some((_, node)) => self.input(node, Input::SessionClosed(connection)),
                None => Ok(()),
            },
            Event::ClientTurn { client } => {
                self.step_client(client).map(|()| self.may_move_during_request(client))
            }
            Event::SnapshotTurn => self.step_snapshots(),
            Event::Fault => self.inject(),
            Event::Heal(healing) => {
                self.heal(healing);
                Ok(())
            }
        }
    }

    /// Queues an event for a paused daemon or a hanging disk, preserving order. Returns the event if it can
    /// run immediately.
    fn hold_if_paused(&mut self, event: Event) -> Option<Event> {
        let node = match &event {
            Event::Frame { to, .. } => *to,
            Event::LinkLost { from, .. } | Event::Dial { from, .. } => *from,
            Event::Disk { disk, .. } | Event::Attach { disk, .. } => node_of(*disk),
            Event::Timer { node, .. } | Event::PollMap { node, .. } | Event::FetchMap { node, .. } => *node,
            Event::Procedure(event) => event.node(),
            Event::Answer(call, _) => call.node,
            Event::ToServer { connection, .. } | Event::ClientGone(connection) => {
                self.connections.get(connection)?.1
            }
            _ => return Some(event),
        };
        let node = self.node(node);
        let hung = match &event {
            Event::Disk { disk, .. } => node.disks.get_mut(disk).and_then(|d| d.hung.as_mut()),
            _ => None,
        };
        match hung.or(node.paused.as_mut()) {
            Some(held) => {
                held.push(event);
                None
            }
            None => Some(event),
        }
    }

    fn dial(&mut self, from: NodeId, process: u64, to: NodeId) -> Result<(), Failure> {
        if self.nodes[&from].run != process || self.nodes[&from].process.is_none() {
            return Ok(());
        }
        if !self.net.open(from, to) || !self.nodes[&to].is_running() {
            self.dial_later(from, to);
            return Ok(());
        }
        self.net.connect(from, to);
        self.note(|| format!("link {from} -> {to} up"));
        self.input(from, Input::LinkUp(to))?;
        self.input(to, Input::PeerUp(from))
    }

    fn timer(&mut self, node: NodeId, number: u64) -> Result<(), Failure> {
        let Some(process) = self.node(node).process.as_mut() else { return Ok(()) };
        match process.timer {
            Some((_, planned)) if planned == number => process.timer = None,
            _ => return Ok(()),
        }
        self.input(node, Input::Timer)
    }

    /// Passes an input to a node's engine and executes the resulting outputs.
    pub fn input(&mut self, node: NodeId, input: Input) -> Result<(), Failure> {
        if let Input::Map(map) = &input {
            self.update_local_map(node, map);
        }
        let now = self.queue.now();
        let Some(process) = self.node(node).process.as_mut() else { return Ok(()) };
        let local = process.clock.local(now);
        if let Input::Map(map) = &input {
            process.map = process.map.max(map.version);
        }
        let mut outputs = Vec::new();
        process.engine.handle(local, input, &mut outputs);
        process.engine.pump(local, &mut outputs);
        self.check_space(node)?;
        for output in outputs {
            self.execute_output(node, output)?;
        }
        self.plan_timer(node);
        Ok(())
    }

    fn plan_timer(&mut self, node: NodeId) {
        let now = self.queue.now();
        let number = self.timers + 1;
        let Some(process) = self.node(node).process.as_mut() else { return };
        let Some(at) = process.engine.next_timer() else { return process.timer = None };
        let at = process.clock.global(at).max(now + Duration(1));
        if process.timer.is_none_or(|(planned, _)| planned != at) {
            process.timer = Some((at, number));
            self.timers = number;
            self.queue.at(at, Event::Timer { node, number });
        }
    }

    fn execute_output(&mut self, node: NodeId, output: Output) -> Result<(), Failure> {
        match output {
            Output::Disk { disk, order } => {
                let slow = if self.rng.one_in(100) { 10_000 } else { 0 };
                let mut delay = Duration::from_micros(10 + self.rng.below(150) + self.rng.below(slow + 1));
                if self.disk(disk).slow {
                    let is_read = matches!(order.kind, DiskOrderKind::Read { .. });
                    let times = if is_read && self.rng.one_in(4) { READ_RETRY_FACTOR } else { 1 };
                    delay = delay + Duration((SLOW_DISK.0 + self.rng.below(SLOW_DISK.0)) * times);
                }
                self.disk(disk).order(order);
                let process = self.nodes[&node].run;
                self.queue.after(delay, Event::Disk { disk, process });
            }
            Output::Send { to, frame, .. } => {
                let payload: Bytes = frame.payload.concat().into();
                self.net.send(&mut self.queue, &mut self.rng, node, to, frame.header, payload);
            }
            Output::SessionSend { connection, bytes } => self.send_to_client(connection, Some(bytes)),
            Output::SessionClose { connection, reason } => {
                self.note(|| format!("node {node} closes connection {}: {reason}", connection.0));
                if let Some(process) = self.node(node).process.as_mut() {
                    process.connections.remove(&connection);
                }
                let in_use = self.clients.iter().any(|c| c.has_per_login_port() && c.uses(connection));
                self.watch.ended_in_use += u64::from(in_use && reason == CloseReason::Logout);
                self.send_to_client(connection, None);
            }
            Output::RefreshMap => {
                let delay = Duration::from_micros(300 + self.rng.below(5000));
                let process = self.nodes[&node].run;
                self.queue.after(delay, Event::FetchMap { node, process });
            }
            Output::Propose { number, command } => {
                self.call(node, Command::Segment(command), OnReply::Proposed(number))
            }
            Output::RenewGateway => {
                let incarnation =
                    self.control.map.nodes.get(&node).map(|n| n.incarnation).unwrap_or_default();
                self.call(
                    node,
                    Command::Node(NodeCommand::GatewayRenewed { node, incarnation }),
                    OnReply::Renew,
                );
            }
            Output::Freed { segment, disk } => {
                self.call(node, Command::Copy(CopyCommand::Freed { segment, disk }), OnReply::Nothing);
            }
            Output::DiskOpened { report, .. } => self.disk_opened(node, &report),
            Output::DiskRefused { disk, error } => self.disk_refused(node, disk, error)?,
            Output::CloseDisk(disk) => self.note(|| format!("node {node} closes disk {disk}")),
            Output::Checked { number: BACKGROUND_CHECK, report } => {
                if let Some(report) = report {
                    self.watch.checks += 1;
                    self.verify_check_report(&report)?;
                }
            }
            Output::Checked { number, report } => {
                if let Some(process) = self.node(node).process.as_mut() {
                    process.checks.insert(number, report);
                }
            }
            Output::Event(event) => self.watch_event(node, &event)?,
            Output::RegisterSession { connection, registration } => {
                self.register_session(node, connection, &registration)?
            }
            Output::EndSession(registration) => self.end_session(node, &registration),
            Output::SnapshotsQueried { number, answer } => self.rollbacks.listed(number, answer),
            Output::Rewritten { .. } => {}
            Output::SessionFenced { number, done } => self.fence_answered(node, number, done),
        }
        Ok(())
    }
}
