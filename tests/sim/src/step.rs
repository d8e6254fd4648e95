//! Dispatches events to the engines and executes the engines' outputs.

use crate::control::OnReply;
use crate::disk::host_of;
use crate::event::Event;
use crate::failure::Failure;
use crate::finish::BACKGROUND_CHECK;
use crate::shards::{Mail, Sender, ShardRef};
use crate::world::World;
use bytes::Bytes;
use holdfast_cluster::{Command, CopyCommand, HostCommand};
use holdfast_engine::shards::ShardId;
use holdfast_engine::{Input, Lane, Output, PeerConnection};
use holdfast_types::{CloseReason, DiskId, DiskOrder, DiskOrderKind, Duration, HostId, ProcessIncarnation};

/// Minimum added latency per operation on a slow disk. The actual value is up to twice as high. Some reads
/// take `READ_RETRY_FACTOR` times longer, to simulate sector retries.
const SLOW_DISK: Duration = Duration::from_millis(200);
const READ_RETRY_FACTOR: u64 = 5;
/// Share of the inputs after which `--samples-space` recounts the space: one in this many.
const SPACE_SAMPLE_ONE_IN: u64 = 31;

impl World {
    /// Processes one event.
    ///
    /// An event's `process` is the number of the daemon run that it was meant for. The event is dropped if the host has
    /// started another run since.
    pub(crate) fn handle_event(&mut self, event: Event) -> Result<(), Failure> {
        self.watch.event(self.queue.now())?;
        self.show_map_to_oracle();
        let Some(event) = self.hold_if_paused(event) else { return Ok(()) };

        match event {
            Event::Frame { from, to, generation, header, payload } => {
                self.receive(from, to, generation, (header, payload))
            }
            Event::Mail { from, to, process } if self.hosts[&to.host].run == process => {
                self.take_mail(from, to)
            }
            Event::Readable { host, connection } => self.read_socket(host, connection),
            Event::LinkLost { from, to, generation } => {
                if !self.net.lost(from, to, generation) {
                    return Ok(());
                }
                self.note(|| format!("link {from} -> {to} lost"));
                self.dial_later(from, to);
                self.run_engine(from, Input::LinkDown(to))
            }
            Event::Dial { from, process, to } => self.dial(from, process, to),
            Event::Disk { disk, process } if self.hosts[&host_of(disk)].run == process => {
                let Some(at) = self.shard_of_disk(disk) else { return Ok(()) };
                match self.disk(disk).step() {
                    Some(done) => self.run_engine(at, Input::DiskDone { disk, done }),
                    None => Ok(()),
                }
            }
            Event::Disk { .. } | Event::Mail { .. } => Ok(()),
            Event::Timer { at, number } => self.timer(at, number),
            Event::PollMap { host, process } => self.poll_map(host, process),
            Event::FetchMap { at, process } => self.fetch_latest_map(at, process),
            Event::Call(call) => self.handle_call(*call),
            Event::Answer(call, answer) => self.handle_call_reply(*call, *answer),
            Event::Procedure(event) => self.handle_procedure_event(event),
            Event::Attach { disk, process } if self.hosts[&host_of(disk)].run == process => {
                self.attach(host_of(disk), disk)
            }
            Event::Reopen { disk, process } if self.hosts[&host_of(disk)].run == process => {
                self.reopen_disk(disk)
            }
            Event::Attach { .. } | Event::Reopen { .. } => Ok(()),
            Event::RunDirector => {
                self.run_director();
                self.watch_engines()
            }
            Event::ToServer { connection, bytes } => match self.connections.get(&connection).copied() {
                Some((_, host)) => {
                    self.socket_input(host, connection, Input::SessionBytes { connection, bytes })
                }
                None => Ok(()),
            },
            Event::ToClient { connection, bytes } if self.snapshots.is_reading_from(connection) => {
                self.snapshot_bytes(&bytes)
            }
            Event::ToClient { connection, bytes } if self.rollbacks.is_writing_to(connection) => {
                self.rollback_bytes(&bytes)
            }
            Event::ToClient { connection, bytes } => match self.flood.guest_of(connection) {
                Some(guest) => self.flood_bytes(guest, Some(&bytes)),
                None => self.client_bytes(connection, &bytes),
            },
            Event::Hangup(connection) => {
                self.client_hangup(connection);
                self.flood.guest_of(connection).map_or(Ok(()), |guest| self.flood_bytes(guest, None))
            }
            Event::FloodTurn => self.step_flood(),
            Event::ClientGone(connection) => match self.connections.remove(&connection) {
                Some((_, host)) => self.socket_input(host, connection, Input::SessionClosed(connection)),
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

    /// Queues an event for a paused daemon or shard or a hanging disk, preserving order. Returns the event if it can
    /// run immediately.
    fn hold_if_paused(&mut self, event: Event) -> Option<Event> {
        let host = match &event {
            Event::Frame { to, .. } => *to,
            Event::LinkLost { from, .. } | Event::Dial { from, .. } => from.host,
            Event::Timer { at, .. } | Event::FetchMap { at, .. } | Event::Mail { to: at, .. } => at.host,
            Event::Disk { disk, .. } | Event::Attach { disk, .. } | Event::Reopen { disk, .. } => {
                host_of(*disk)
            }
            Event::PollMap { host, .. } | Event::Readable { host, .. } => *host,
            Event::Procedure(event) => event.host(),
            Event::Answer(call, _) => call.host,
            Event::ToServer { connection, .. } | Event::ClientGone(connection) => {
                self.connections.get(connection)?.1
            }
            _ => return Some(event),
        };

        // The event may also concern one shard, which can be paused on its own.
        let at = match &event {
            Event::LinkLost { from, .. } | Event::Dial { from, .. } => Some(*from),
            Event::Timer { at, .. } | Event::Mail { to: at, .. } => Some(*at),
            Event::Disk { disk, .. } => self.shard_of_disk(*disk),
            _ => None,
        };

        let host = self.host(host);
        let of_shard =
            at.and_then(|at| host.process.as_mut()?.shards.get_mut(at.shard.index())?.paused.as_mut());
        let hung = match &event {
            Event::Disk { disk, .. } => host.disks.get_mut(disk).and_then(|d| d.hung.as_mut()),
            _ => None,
        };
        match hung.or(host.paused.as_mut()).or(of_shard) {
            Some(held) => {
                held.push(event);
                None
            }
            None => Some(event),
        }
    }

    pub(crate) fn shard_of_disk(&self, disk: DiskId) -> Option<ShardRef> {
        let host = host_of(disk);
        Some(ShardRef { host, shard: self.hosts[&host].process.as_ref()?.dispatcher.layout().of_disk(disk)? })
    }

    fn receive(
        &mut self,
        from: ShardRef,
        to: HostId,
        number: u64,
        frame: (Bytes, Bytes),
    ) -> Result<(), Failure> {
        let Some((reader, (header, payload))) = self.net.arrive(from, to, number, frame) else {
            return Ok(());
        };
        // A simulated link may outlive the daemon that accepted it, which may have had more shards.
        let reader = ShardRef { host: to, shard: ShardId(reader.0 % self.hosts[&to].config.shards) };
        let from = PeerConnection { host: from.host, shard: from.shard, lane: Lane::Io, number };
        self.post(Sender::Peers, reader, Mail::Input(Input::Frame { from, header, payload }))
    }

    fn dial(&mut self, from: ShardRef, process: u64, to: HostId) -> Result<(), Failure> {
        if self.hosts[&from.host].run != process || self.hosts[&from.host].process.is_none() {
            return Ok(());
        }
        if !self.net.open(from.host, to) || !self.hosts[&to].is_running() {
            self.dial_later(from, to);
            return Ok(());
        }
        let reader = self.any_working_shard(to);
        self.net.connect(from, reader);
        self.note(|| format!("link {from} -> {reader} up"));
        self.run_engine(from, Input::LinkUp(to))?;
        self.run_engine(reader, Input::PeerUp(from.host))
    }

    fn timer(&mut self, at: ShardRef, number: u64) -> Result<(), Failure> {
        match self.shard(at).and_then(|shard| shard.timer.take_if(|(_, planned)| *planned == number)) {
            Some(_) => {
                self.watch.timer_events += 1;
                self.run_engine(at, Input::Timer)
            }
            None => Ok(()),
        }
    }

    /// Passes an input to an engine and executes the resulting outputs.
    pub(crate) fn run_engine(&mut self, at: ShardRef, input: Input) -> Result<(), Failure> {
        let local = self.local_time(at.host);
        let Some(shard) = self.shard(at) else { return Ok(()) };
        if let Input::Layout { map, .. } = &input {
            shard.map = shard.map.max(map.version);
        }
        let mut outputs = Vec::new();
        shard.engine.handle(local, input, &mut outputs);
        shard.engine.pump(local, &mut outputs);
        // Sample by a counter. A random draw would change the seed's history compared to a run with the full check.
        self.inputs += 1;
        if !self.options.samples_space || self.inputs.is_multiple_of(SPACE_SAMPLE_ONE_IN) {
            self.check_space(at)?;
        }
        for output in outputs {
            self.execute_output(at, output)?;
        }
        self.plan_timer(at);
        Ok(())
    }

    fn plan_timer(&mut self, at: ShardRef) {
        let now = self.queue.now();
        let number = self.timers + 1;
        let Some(process) = self.host(at.host).process.as_mut() else { return };
        let shard = &mut process.shards[at.shard.index()];
        let Some(due) = shard.engine.next_timer() else { return shard.timer = None };
        let due = process.clock.global(due).max(now + Duration(1));
        if shard.timer.is_none_or(|(planned, _)| planned != due) {
            shard.timer = Some((due, number));
            self.timers = number;
            self.queue.at(due, Event::Timer { at, number });
        }
    }

    fn renew_gateway(&mut self, host: HostId, ended: ProcessIncarnation) {
        if self.host(host).process.as_mut().is_some_and(|process| process.dispatcher.begins_renewal(ended)) {
            let incarnation = self.control.map.hosts.get(&host).map(|n| n.incarnation).unwrap_or_default();
            self.call(host, Command::Host(HostCommand::GatewayRenewed { host, incarnation }), OnReply::Renew);
        }
    }

    /// Carries out one order of the engine on the shard `at`, as the daemon would, with the simulated disks, network and
    /// control plane.
    fn execute_output(&mut self, at: ShardRef, output: Output) -> Result<(), Failure> {
        let host = at.host;
        match output {
            Output::Disk { disk, order } => self.submit_to_disk(host, disk, order),
            Output::Send { to, frame, .. } => {
                // In the previous format, the released version must be able to read every frame.
                if self.control.map.format == holdfast_cluster::Format::V0_2 {
                    crate::released::assert_frame_is_read(&frame);
                }

                self.watch.frames += 1;
                let payload = match &frame.payload[..] {
                    [only] => only.clone(),
                    pieces => pieces.concat().into(),
                };
                self.net.send(&mut self.queue, &mut self.rng, at, to, frame.header, payload);
            }
            Output::Local { to, message } => self.forward(at, to, message)?,
            Output::TransferSession { to, connection, session } => {
                self.transfer_session(at, to, connection, session)?
            }
            Output::SessionSend { connection, bytes } => self.send_to_client(connection, Some(bytes)),
            Output::SessionClose { connection, reason } => {
                self.note(|| format!("host {host} closes connection {}: {reason}", connection.0));
                if let Some(process) = self.host(host).process.as_mut() {
                    process.connections.remove(&connection);
                }
                let in_use = self.clients.iter().any(|c| c.has_per_login_port() && c.uses(connection));
                self.watch.ended_in_use += u64::from(in_use && reason == CloseReason::Logout);
                self.send_to_client(connection, None);
            }
            Output::RefreshMap => {
                let delay = Duration::from_micros(300 + self.rng.below(5000));
                let process = self.hosts[&host].run;
                self.queue.after(delay, Event::FetchMap { at, process });
            }
            Output::Propose { number, command } => {
                self.call(host, Command::Segment(command), OnReply::Proposed(number))
            }
            Output::RenewGateway { ended } => self.renew_gateway(host, ended),
            Output::Freed { segment, disk, map_version } => {
                self.call(
                    host,
                    Command::Copy(CopyCommand::Freed { segment, disk, map_version }),
                    OnReply::Nothing,
                );
            }
            Output::DiskOpened { report, .. } => self.disk_opened(host, &report),
            Output::DiskRefused { disk, error } => self.disk_refused(host, disk, error)?,
            Output::ReopenDisk(disk) => {
                self.queue.after(Duration::ZERO, Event::Reopen { disk, process: self.hosts[&host].run })
            }
            Output::CloseDisk(disk) => self.note(|| format!("host {host} closes disk {disk}")),
            Output::Checked { number: BACKGROUND_CHECK, report } => {
                if let Some(report) = report {
                    self.watch.checks += 1;
                    self.verify_check_report(&report)?;
                }
            }
            Output::Checked { number, report } => {
                if let Some(process) = self.host(host).process.as_mut() {
                    process.checks.insert(number, report);
                }
            }
            Output::Event(event) => self.watch_event(at, &event)?,
            Output::RegisterSession { connection, registration } => {
                self.register_session(host, connection, &registration)?
            }
            Output::EndSession(registration) => self.end_session(host, &registration),
            Output::ServeReservations { from, request } => self.serve_reservations(host, from, request),
            Output::SnapshotsQueried { number, answer } => self.rollbacks.listed(number, answer),
            Output::Rewritten { .. } => {}
            Output::Fenced { number, asked, committed } => {
                self.fence_answered(host, number, asked, committed)
            }
        }
        Ok(())
    }

    /// Queues an order at a disk, and schedules its execution after a random delay.
    fn submit_to_disk(&mut self, host: HostId, disk: DiskId, order: DiskOrder) {
        let slow = if self.rng.one_in(100) { 10_000 } else { 0 };
        let mut delay = Duration::from_micros(10 + self.rng.below(150) + self.rng.below(slow + 1));
        if self.disk(disk).slow {
            let is_read = matches!(order.kind, DiskOrderKind::Read { .. });
            let times = if is_read && self.rng.one_in(4) { READ_RETRY_FACTOR } else { 1 };
            delay = delay + Duration((SLOW_DISK.0 + self.rng.below(SLOW_DISK.0)) * times);
        }

        self.disk(disk).order(order);
        let process = self.hosts[&host].run;
        self.queue.after(delay, Event::Disk { disk, process });
    }
}
