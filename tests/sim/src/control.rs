//! A simulated control plane: a single cluster map, changed by `holdfast_cluster::apply`. A call arrives
//! after a delay if the caller can reach a majority. Replies can be lost, followers can lag, and the majority
//! can be lost temporarily. Leader decisions use the real `holdfast-director` with simulated host liveness.

use crate::event::Event;
use crate::failure::{Checker, Failure};
use crate::procedures::Caller;
use crate::shards::ShardRef;
use crate::world::World;
use holdfast_cluster::{
    ClusterMap, Command, CommandOf, CommandResult, DiskCommand, Format, ProposeError, ReplacementReason,
    SingleCommand, UnixSeconds, apply,
};
use holdfast_director::{HostObservation, Leader};
use holdfast_engine::Input;
use holdfast_liveness::Liveness;
use holdfast_procedures::Proposed;
use holdfast_store::DiskIdentity;
use holdfast_types::{DiskId, Duration, HostId, SegmentCommand, SegmentCommandResult, Time};
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;

/// Interval between director runs.
const DIRECT_EVERY: Duration = Duration::from_millis(100);
/// Delay before retrying a call whose outcome is unknown.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// A request from a host to the control plane.
#[derive(Clone, Debug)]
pub struct Call {
    /// The calling host.
    pub host: HostId,
    /// The caller's daemon incarnation, as counted by `Host::run`.
    pub process: u64,
    pub command: Command,
    /// The action to take on the reply.
    pub then: OnReply,
    /// True if an earlier attempt got no reply.
    pub is_retry: bool,
}

/// The action that a host takes when the control plane replies.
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
    Procedure(Caller<Proposed>),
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
    /// Time without a response after which a host is declared down.
    pub down_after: Duration,
    answered: BTreeMap<HostId, Time>,
    /// The time of the last disk status report. A time in the future suspends the reports.
    pub last_disk_report: Time,
    /// The director's state.
    pub leader: Leader,
}

impl Control {
    /// Applies a command to the cluster map immediately.
    pub fn apply<B: Into<Vec<SingleCommand>> + AsRef<[SingleCommand]> + Debug>(
        &mut self,
        command: CommandOf<B>,
    ) -> Result<CommandResult, holdfast_cluster::CommandError> {
        assert!(command.is_allowed_in(self.map.format), "format {} lacks {command:?}", self.map.format);
        let answer = apply(Arc::make_mut(&mut self.map), command);
        if self.map.format == Format::V0_2 {
            crate::released::assert_step_is_read(&self.map, &answer);
        }
        answer
    }
}

impl World {
    /// Returns true if the control plane is available and the host can reach a majority, counting itself.
    pub fn reaches_control(&self, host: HostId) -> bool {
        let running = |n: &HostId| self.hosts[n].is_running() && self.net.open(host, *n);
        let reached = self.hosts.keys().filter(|n| running(n)).count();
        !self.control.unavailable && self.hosts[&host].is_running() && reached * 2 > self.hosts.len()
    }

    /// Sends a command to the control plane with a random delay.
    pub fn call(&mut self, host: HostId, command: Command, then: OnReply) {
        let process = self.hosts[&host].run;
        let delay = Duration::from_micros(300 + self.rng.below(5000));
        let call = Call { host, process, command, then, is_retry: false };
        self.queue.after(delay, Event::Call(Box::new(call)));
    }

    /// Applies a call if the caller has a majority, and schedules the reply. A retry is dropped if its daemon
    /// has died.
    pub(crate) fn handle_call(&mut self, call: Call) -> Result<(), Failure> {
        let lives = self.hosts[&call.host].run == call.process && self.hosts[&call.host].process.is_some();
        if call.is_retry && !lives {
            return Ok(());
        }

        let mut answer = CallReply::Unknown;
        let is_of_procedure = matches!(call.then, OnReply::Procedure(_));
        if self.reaches_control(call.host) && !(is_of_procedure && self.loses_message()) {
            let grant = matches!(call.command, Command::Segment(_));
            let before = self.control.map.version;
            let result = self.control.apply(call.command.clone());
            if grant || self.control.map.version != before {
                self.note(|| format!("control: host {} {:?} -> {result:?}", call.host, call.command));
            }

            if let Command::Segment(SegmentCommand::Grant { segment, .. }) = &call.command {
                self.watch_rooms(*segment)?;
            }
            if let (Command::Snapshot(command), Ok(result)) = (&call.command, &result) {
                self.watch_snapshot(command, result);
            }
            if let Command::Reservation(command) = &call.command
                && self.control.map.version != before
            {
                self.watch_reservations(command)?;
            }

            // The answer may be lost although the command was applied.
            answer = CallReply::Result(result);
            let is_answer_lost =
                (self.control.flaky && self.rng.one_in(4)) || (is_of_procedure && self.loses_message());
            if is_answer_lost {
                answer = CallReply::Unknown;
            }
        }

        let delay = Duration::from_micros(300 + self.rng.below(5000));
        self.queue.after(delay, Event::Answer(Box::new(call), Box::new(answer)));
        Ok(())
    }

    /// Delivers a control plane reply to the caller.
    ///
    /// The reply is dropped if the calling daemon has died since. `call.then` says who waits for it.
    pub(crate) fn handle_call_reply(&mut self, call: Call, answer: CallReply) -> Result<(), Failure> {
        let host = call.host;
        if self.hosts[&host].run != call.process || self.hosts[&host].process.is_none() {
            return Ok(());
        }

        // Engines and procedures handle an unknown outcome themselves. Any other call is retried.
        let result = match (answer, &call.then) {
            (CallReply::Unknown, OnReply::Proposed(number)) => {
                let input = Input::Proposed { number: *number, result: SegmentCommandResult::Unknown };
                return self.input(host, input);
            }
            (CallReply::Unknown, OnReply::Procedure((id, reply))) => {
                return self.deliver(*id, reply.with(Err(ProposeError::Unknown)));
            }
            (CallReply::Unknown, _) => {
                self.queue.after(RETRY_DELAY, Event::Call(Box::new(Call { is_retry: true, ..call })));
                return Ok(());
            }
            (CallReply::Result(result), _) => result,
        };

        match (call.then, result) {
            (OnReply::Proposed(number), Ok(CommandResult::Segment(result))) => {
                self.input(host, Input::Proposed { number, result })
            }
            (OnReply::Proposed(number), _) => {
                self.input(host, Input::Proposed { number, result: SegmentCommandResult::Refused })
            }
            (OnReply::Start, Ok(CommandResult::Incarnation(run))) => self.start_up(host, run),
            (OnReply::Renew, Ok(CommandResult::Incarnation(run))) => {
                self.input(host, Input::GatewayRenewed(run))
            }
            (OnReply::Wipe(disk, nonce), Ok(CommandResult::DiskIncarnation(incarnation))) => {
                let cluster = self.control.map.cluster;
                self.format_for_operator(DiskIdentity { cluster, host, disk, incarnation, boot_nonce: nonce })
            }
            (OnReply::Procedure((id, reply)), result) => {
                self.deliver(id, reply.with(result.map_err(ProposeError::Rejected)))
            }
            (OnReply::Nothing, _) => Ok(()),
            (then, result) => Err(Failure::new(
                Checker::NoError,
                format!("control answered {result:?} to {then:?} of host {host}"),
            )),
        }
    }

    /// Finishes a daemon's start once it has an incarnation. Uses the real daemon's order: map, incarnation,
    /// disks.
    fn start_up(&mut self, host: HostId, run: holdfast_types::ProcessIncarnation) -> Result<(), Failure> {
        let shards = self.hosts[&host].config.shards;
        self.note(|| format!("host {host} started as run {} with {shards} shards", run.0));
        let map = self.control.map.clone();
        self.input(host, Input::Map(map))?;
        if let Some(process) = self.hosts.get_mut(&host).and_then(|n| n.process.as_mut()) {
            process.incarnation = Some(run);
        }
        self.input(host, Input::Started(run))?;
        self.end_abandoned_sessions(host);
        self.settle_orphans(host);
        let disks: Vec<DiskId> = self.hosts[&host].disks.keys().copied().collect();
        disks.into_iter().try_for_each(|disk| self.attach(host, disk))
    }

    /// Wipes a disk that its store rejected, as an operator would. The data is rebuilt from other copies.
    pub fn wipe(&mut self, host: HostId, disk: DiskId) {
        let nonce = self.rng.draw().max(1);
        let Some(expect) = self.control.map.disks.get(&disk).map(|d| d.incarnation) else { return };
        self.call(
            host,
            Command::Disk(DiskCommand::NewIncarnation { disk, expect, boot_nonce: nonce }),
            OnReply::Wipe(disk, nonce),
        );
    }

    /// Runs the director once, as the leader does ten times per second.
    pub(crate) fn run_director(&mut self) {
        self.queue.after(DIRECT_EVERY, Event::RunDirector);
        let now = self.queue.now();
        let hosts: Vec<HostId> = self.hosts.keys().copied().collect();
        let reachable: Vec<HostId> = hosts.iter().copied().filter(|n| self.reaches_control(*n)).collect();
        for host in &reachable {
            self.control.answered.insert(*host, now);
        }

        if reachable.is_empty() {
            // No host reaches a majority, so there is no leader. Restart every host's failure timeout, as a
            // newly elected leader does.
            self.control.answered.extend(hosts.iter().map(|n| (*n, now)));
            return;
        }

        self.report_disks(&reachable);
        let seen = hosts.into_iter().map(|host| (host, self.seen(host, &reachable))).collect();
        let map = self.map();
        self.control.leader.observe_map(now, &map);
        let decision = self.control.leader.decide(now, UnixSeconds(now.0 / 1_000_000_000), &map, &seen);
        if decision.commands.is_empty() {
            return;
        }

        let result = self.control.apply(Command::Batch(decision.commands.clone()));
        let Ok(result) = result else { return self.note(|| format!("director: {result:?}")) };
        self.note(|| format!("director: {:?} -> {result:?}", decision.commands));

        // Count the replaced copies by reason, for the run's statistics.
        let replaced = decision.outcome(&result).replaced;
        self.watch.replaced += replaced.len() as u64;
        self.watch.evacuated +=
            replaced.iter().filter(|replacement| replacement.reason == ReplacementReason::Evacuating).count()
                as u64;
        self.watch.balanced +=
            replaced.iter().filter(|replacement| replacement.reason == ReplacementReason::Balancing).count()
                as u64;
        self.watch.moved_for_room +=
            replaced.iter().filter(|replacement| replacement.reason == ReplacementReason::NoRoom).count()
                as u64;
    }

    /// Returns the leader's view of a host.
    fn seen(&self, host: HostId, answers: &[HostId]) -> HostObservation {
        let silence = self.control.answered.get(&host).map(|at| self.queue.now().since(*at));
        let liveness = match silence {
            _ if answers.contains(&host) => Liveness::Alive,
            Some(silence) if silence < self.control.down_after => Liveness::Suspect,
            _ => Liveness::Dead,
        };
        let run = self.hosts[&host].process.as_ref().and_then(|p| p.incarnation).unwrap_or_default();
        HostObservation::new(liveness, run)
    }

    /// Gives a host the cluster map if it has changed, and schedules the next poll.
    pub(crate) fn poll_map(&mut self, host: HostId, process: u64) -> Result<(), Failure> {
        if self.hosts[&host].run != process {
            return Ok(());
        }
        let late = if self.control.flaky { 1500 } else { 30 };
        let again = Duration::from_millis(2 + self.rng.below(late));
        self.queue.after(again, Event::PollMap { host, process });
        if self.machine.is_lagging(self.queue.now(), host) || self.host_behind() == Some(host) {
            return Ok(());
        }
        let map = self.control.map.clone();
        // Deliver maps only after the daemon has registered with the control plane and received its
        // incarnation.
        let started = self.hosts[&host].process.as_ref().is_some_and(|p| p.incarnation.is_some());
        if started && self.reaches_control(host) && self.seen.insert(host, map.version) != Some(map.version) {
            return self.input(host, Input::Map(map));
        }
        Ok(())
    }

    /// Serves the engine's request for the latest map, and reports whether the control plane was reachable.
    pub(crate) fn fetch_latest_map(
        &mut self,
        ShardRef { host, shard }: ShardRef,
        process: u64,
    ) -> Result<(), Failure> {
        if self.hosts[&host].run != process {
            return Ok(());
        }
        let found = self.reaches_control(host);
        if found {
            let map = self.control.map.clone();
            self.input(host, Input::Map(map))?;
        }
        self.input(host, Input::MapRefreshDone { shard, found })
    }
}
