//! A simulated host: its daemon with the real agent, and its QEMU processes.

use super::Cluster;
use crate::failure::Failure;
use holdfast_agent::shutdown::Participant;
use holdfast_agent::{
    Action, Agent, Deadline, HEARTBEAT_TIMEOUT, HostFeatures, Leases, LocalProcess, Outcome, PLAN_INTERVAL,
    RENEW_INTERVAL, Step, launch, may_resume,
};
use holdfast_cluster::{
    ClientReport, ClusterMap, Command, HostCapabilities, HostCommand, HostFault, ServiceReport,
    ShutdownMemory, UnixSeconds,
};
use holdfast_director::ha::Contact;
use holdfast_director::{HostObservation, PROBE_INTERVAL, Probes, ServiceMonitor};
use holdfast_health::{ClientWatch, GuestState};
use holdfast_liveness::Liveness;
use holdfast_types::{Duration, HostId, ProcessId, ProcessIncarnation, Time, VmId};
use holdfast_vm::{ExitReason, Launch, Lifecycle, PauseReason, ProcessInput};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Time after which a QEMU that hangs counts as unresponsive.
const UNRESPONSIVE_AFTER: Duration = Duration::from_secs(30);

/// Lifetime of a daemon in a crash loop.
const CRASH_AFTER: Duration = Duration::from_millis(600);

/// The memory of a guest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Memory {
    /// The process in which the guest booted.
    pub boot: ProcessId,
    pub writes: u64,
}

/// A model of a QEMU process.
#[derive(Debug)]
pub(super) struct Qemu {
    pub vm: VmId,
    launch: Arc<Launch>,
    pub life: Lifecycle,
    /// The guest's memory. `None` in a migration target that has not received the memory yet.
    pub memory: Option<Memory>,
    pub hangs_since: Option<Time>,
    /// The watchdog's state for this process.
    deadline: Deadline,
    is_frozen: bool,
}

impl Qemu {
    pub fn runs_guest(&self) -> bool {
        self.life == Lifecycle::Running && self.answers()
    }

    pub fn answers(&self) -> bool {
        self.hangs_since.is_none() && !self.is_frozen
    }

    /// Returns true if the guest can send packets. A guest has no network before it has booted from its disk.
    pub fn can_send(&self) -> bool {
        self.runs_guest() && self.memory.is_some_and(|memory| memory.writes > 0)
    }

    pub fn is_unresponsive(&self, now: Time) -> bool {
        self.hangs_since.is_some_and(|since| now.since(since) >= UNRESPONSIVE_AFTER)
    }

    pub fn end(&mut self, reason: ExitReason) {
        if self.life.is_alive() {
            self.life = Lifecycle::Ended(reason);
            self.hangs_since = None;
        }
    }

    pub fn stop(&mut self, now: Time) {
        let asked = ProcessInput::StopAsked { is_unresponsive: self.is_unresponsive(now) };
        if let Lifecycle::Stopping(reason) = self.life.clone().after(&asked) {
            self.end(reason);
        }
    }

    pub fn crash(&mut self) {
        self.end(ExitReason::Crashed { how: "killed".into() });
    }
}

/// A daemon that has reached the control plane since it started.
pub(super) struct Daemon {
    agent: Agent,
    pub participant: Participant,
    pub map: ClusterMap,
    /// The steps in progress, each with the time at which it takes effect and the map that it was planned from.
    steps: Vec<(Time, Step, ClusterMap)>,
    plan_at: Time,
    pub since: Time,
    pub incarnation: ProcessIncarnation,
    /// The time of the last heartbeat from each other host, and whether that host considered this host responsive.
    pub heard: BTreeMap<HostId, (Time, bool)>,
    pub leases: Leases,
    voters: BTreeSet<HostId>,
    watch: ClientWatch,
    pub clients: ClientReport,
    /// A confirmation of the leases that is on its way.
    confirmation: Option<(Time, Command)>,
    monitor: ServiceMonitor,
    report: ServiceReport,
    /// A stuck thread, and the time at which it continues.
    pub stuck: Option<(HostFault, Time)>,
}

impl Daemon {
    pub fn observation(&self) -> HostObservation {
        HostObservation {
            service: self.report,
            map_version: self.map.version,
            ..HostObservation::new(Liveness::Alive, self.incarnation)
        }
    }

    pub fn has(&self, fault: HostFault) -> bool {
        self.stuck.is_some_and(|(stuck, _)| stuck == fault)
    }

    pub fn contact(&self, now: Time) -> Contact {
        let recent = self.heard.iter().filter(|(_, (at, _))| now.since(*at) < HEARTBEAT_TIMEOUT);
        Contact {
            voter_sets: vec![self.voters.clone()],
            heard: recent.map(|(host, (_, is_up))| (*host, *is_up)).collect(),
        }
    }
}

pub(super) struct Host {
    host: HostId,
    pub processes: BTreeMap<ProcessId, Qemu>,
    pub daemon: Option<Daemon>,
    /// The time until which no daemon runs.
    pub down_until: Time,
    pub cut_until: Time,
    /// The time until which the host is in the second half of a split network.
    pub split_until: Time,
    /// The time until which each daemon exits soon after its start.
    pub crashes_until: Time,
    /// The last heartbeat that has reached the leader.
    pub last_heartbeat: (Time, HostObservation),
    /// True if the host can reach a majority.
    pub has_control: bool,
    /// True if an operator has expelled the host or declared it lost. The host may still run, but reaches no other host.
    pub is_gone: bool,
    /// The times of the host's power cuts.
    resets: Vec<UnixSeconds>,
    pub shutdown_memory: ShutdownMemory,
}

impl Host {
    pub fn new(host: HostId) -> Self {
        let zero = Time(0);
        Self {
            host,
            processes: BTreeMap::new(),
            daemon: None,
            down_until: zero,
            cut_until: zero,
            split_until: zero,
            crashes_until: zero,
            last_heartbeat: (zero, HostObservation::new(Liveness::Alive, ProcessIncarnation(0))),
            has_control: false,
            is_gone: false,
            resets: Vec::new(),
            shutdown_memory: ShutdownMemory::default(),
        }
    }

    /// Returns a value that is equal for hosts that reach each other, or `None` if this one reaches nobody.
    pub fn side(&self, now: Time) -> Option<bool> {
        (!self.is_gone && now >= self.down_until && now >= self.cut_until).then_some(now < self.split_until)
    }

    pub fn lose_power(&mut self, until: Time) {
        self.processes.values_mut().for_each(|qemu| qemu.end(ExitReason::HostRestarted));
        self.daemon = None;
        self.down_until = until;
        self.resets.push(UnixSeconds(until.0 / 1_000_000_000));
    }

    pub fn is_off(&self) -> bool {
        self.daemon.is_none() && self.processes.values().all(|qemu| !qemu.life.is_alive())
    }

    /// Runs the host for one tick. It starts a missing daemon if the control plane is reachable, runs the daemon's threads
    /// that are not stuck, and then acts as the watchdog.
    pub fn tick(&mut self, cluster: &mut Cluster) -> Result<(), Failure> {
        let now = cluster.now;
        if self.daemon.is_none() && self.has_control {
            self.start_daemon(cluster);
        }

        let has_crashed =
            |daemon: &Daemon| now < self.crashes_until && now.since(daemon.since) >= CRASH_AFTER;
        if let Some(mut daemon) = self.daemon.take().filter(|daemon| !has_crashed(daemon)) {
            daemon.stuck.take_if(|(_, until)| now >= *until);
            // The map arrives a few ticks late.
            if self.has_control && daemon.map.version != cluster.map.version && cluster.rng.one_in(3) {
                daemon.map = cluster.map.clone();
                daemon.plan_at = now;
            }

            self.probe_and_renew(cluster, &mut daemon);
            if !daemon.has(HostFault::DataThreadStuck) && self.run_guests(cluster)? {
                daemon.plan_at = now;
            }
            if !daemon.has(HostFault::ControlThreadStuck) {
                self.run_agent(cluster, &mut daemon)?;
            }
            self.daemon = Some(daemon);
        }

        // The watchdog freezes each guest whose deadline has passed, even without a daemon.
        for qemu in self.processes.values_mut() {
            cluster.counts.freezes += u64::from(qemu.can_send() && qemu.deadline.has_passed(now));
            qemu.is_frozen = qemu.deadline.has_passed(now);
        }
        Ok(())
    }

    /// Reports the host's resets and its start to the control plane, and creates a daemon with the current map.
    fn start_daemon(&mut self, cluster: &mut Cluster) {
        let now = cluster.now;
        let host = self.host;
        if let Some(known) = cluster.map.capabilities(host) {
            let facts =
                HostCapabilities { resets: self.resets.clone(), ..HostCapabilities::clone(known) }.into();
            cluster.propose(Command::Host(HostCommand::SetCapabilities { host, facts }));
        }
        cluster.propose(Command::Host(HostCommand::Started {
            host,
            boot_nonce: now.0,
            address: format!("n{host}"),
        }));

        cluster.checks.note_daemon_started();
        self.daemon = Some(Daemon {
            agent: Agent::new(host, HostFeatures::default()),
            map: cluster.map.clone(),
            participant: Participant::new(now, host, self.shutdown_memory.clone()),
            steps: Vec::new(),
            plan_at: now,
            since: now,
            incarnation: cluster.map.hosts[&host].incarnation,
            heard: BTreeMap::new(),
            leases: Leases::new(host),
            voters: cluster.voters.clone(),
            watch: ClientWatch::default(),
            clients: ClientReport::default(),
            confirmation: None,
            monitor: ServiceMonitor::default(),
            report: ServiceReport::default(),
            stuck: None,
        });
    }

    pub fn extend_leases(&mut self, asked_at: Time) {
        let Some(mut daemon) = self.daemon.take() else { return };
        daemon.leases.extend_for_stop(asked_at);
        self.tell_watchdog(&daemon.leases);
        self.daemon = Some(daemon);
    }

    /// Returns true if the guest is paused or frozen, because another host may restart its VM.
    pub fn holds_paused(&self, process: ProcessId) -> bool {
        self.processes.get(&process).is_some_and(|qemu| qemu.is_frozen)
            || self.daemon.as_ref().is_some_and(|daemon| daemon.agent.holds_paused(process))
    }

    fn tell_watchdog(&mut self, leases: &Leases) {
        self.processes.iter_mut().for_each(|(id, qemu)| qemu.deadline.update(leases.end(*id)));
    }

    /// Does the work of the liveness thread and of the thread for the leases.
    fn probe_and_renew(&mut self, cluster: &mut Cluster, daemon: &mut Daemon) {
        let now = cluster.now;
        let age = cluster.now.since(daemon.since).0;
        if age.is_multiple_of(PROBE_INTERVAL.0) {
            daemon.report = daemon.monitor.record(Probes {
                data_thread_answered: !daemon.has(HostFault::DataThreadStuck),
                control_thread_answered: !daemon.has(HostFault::ControlThreadStuck),
                ..Probes::PASSED
            });
        }

        if self.has_control {
            daemon.voters.clone_from(&cluster.voters);
            if let Some((_, command)) = daemon.confirmation.take_if(|(at, _)| *at <= now) {
                cluster.propose(command);
            }
        }

        // If the leases need a fresh map from the majority, fetch it, and try the renewal again.
        if age.is_multiple_of(RENEW_INTERVAL.0) {
            let needs_fresh_map = daemon.leases.renew(now, &daemon.map, &daemon.contact(now));
            if needs_fresh_map && self.has_control {
                daemon.map = cluster.map.clone();
                daemon.plan_at = now;
                daemon.leases.grant(now, &daemon.map);
                daemon.leases.renew(now, &daemon.map, &daemon.contact(now));
            }
            self.tell_watchdog(&daemon.leases);
            if daemon.confirmation.is_none() {
                daemon.confirmation =
                    daemon.leases.confirmation(&daemon.map).map(|command| (cluster.within(3), command));
            }
        }
    }

    /// Executes the agent's steps that are due, and then plans new ones if it is time. Each waiting step keeps its due
    /// time and the map that it was planned from.
    fn run_agent(&mut self, cluster: &mut Cluster, daemon: &mut Daemon) -> Result<(), Failure> {
        let now = cluster.now;
        let host = self.host;
        for (at, step, map) in std::mem::take(&mut daemon.steps) {
            let outcome = if at <= now { self.execute(cluster, daemon, &step, &map)? } else { None };
            let Some(outcome) = outcome else {
                daemon.steps.push((at, step, map));
                continue;
            };
            cluster.note(format!("host {host}, process {}: {:?} -> {outcome:?}", step.process, step.action));
            cluster.checks.note_step(now, &step, &outcome)?;
            daemon.agent.finish(now, &step, outcome);
            daemon.plan_at = now;
        }

        if daemon.plan_at <= now {
            let observe = |qemu: &Qemu| LocalProcess {
                launch: qemu.launch.clone(),
                life: qemu.life.clone(),
                is_unresponsive: qemu.is_unresponsive(now),
                is_tpm_stalled: false,
            };
            let processes: Vec<LocalProcess> = self.processes.values().map(observe).collect();
            for step in daemon.agent.plan(now, &daemon.map, &processes, &daemon.contact(now)) {
                // Delay a quarter of the steps, but never a pause.
                let at = if cluster.rng.one_in(4) && step.action != Action::Pause {
                    cluster.within(2)
                } else {
                    now
                };
                daemon.steps.push((at, step, daemon.map.clone()));
            }
            daemon.plan_at = now + PLAN_INTERVAL;

            let guest = |id| {
                self.processes.get(&id).map_or(GuestState::Down, |qemu| {
                    let is_held = qemu.is_frozen || daemon.agent.holds_paused(id);
                    GuestState::of(&qemu.life, is_held, qemu.is_unresponsive(now))
                })
            };
            // Any host may be the leader here.
            let is_leader = true;
            daemon.clients = daemon.watch.report(now, &daemon.map, (host, is_leader), &[], guest);
        }
        Ok(())
    }

    /// Lets each guest that may write do so. Returns true if a process has changed its state.
    fn run_guests(&mut self, cluster: &mut Cluster) -> Result<bool, Failure> {
        let mut has_changed = false;
        for (id, qemu) in self.processes.iter_mut().filter(|(_, qemu)| self.has_control && qemu.runs_guest())
        {
            let volume = cluster.map.vms[&qemu.vm].spec.disks[0].volume;
            if cluster.map.writers[&volume].process != Some(*id) {
                continue;
            }
            if cluster.now < cluster.full_until {
                qemu.life = Lifecycle::Paused(PauseReason::IoError);
                has_changed = true;
            } else {
                cluster.checks.write(cluster.now, qemu.vm, *id, qemu.memory.as_mut())?;
            }
        }
        Ok(has_changed)
    }

    /// Executes a step like the daemon does. Returns `None` while the step waits for the control plane.
    fn execute(
        &mut self,
        cluster: &mut Cluster,
        daemon: &mut Daemon,
        step: &Step,
        planned: &ClusterMap,
    ) -> Result<Option<Outcome>, Failure> {
        // A step that reports something, or lets a guest run again, first needs the control plane.
        let mut explained = step.clone();
        daemon.participant.explain(step.process, &mut explained.action);
        let command = explained.command(self.host, cluster.clock());
        if command.is_some() || matches!(step.action, Action::Resume | Action::RetryDisk) {
            if !self.has_control {
                return Ok(None);
            }
            let is_accepted = command.map_or(Ok(true), |command| cluster.report(command))?;
            daemon.map = cluster.map.clone();
            if !is_accepted {
                return Ok(Some(Outcome::Failed("rejected".into())));
            }
        }

        // Apply the step to its QEMU process. While faults are active, some actions fail at random.
        let fails = cluster.has_faults && cluster.rng.one_in(8);
        match (&step.action, self.processes.get_mut(&step.process), step.vm) {
            (Action::Start | Action::Forget | Action::Grow(_) | Action::SetClock, ..) if fails => {
                return Ok(Some(Outcome::Failed("no space".into())));
            }
            (Action::Start, _, Some(vm)) => {
                self.start_qemu(cluster, daemon, step.process, vm, planned)?;
            }
            (Action::Thaw, ..) => {}
            (Action::Forget, ..) => drop(self.processes.remove(&step.process)),
            (Action::Stop, Some(qemu), _) => qemu.stop(cluster.now),
            (Action::ReportStall(stall), ..) => cluster.counts.stalls += u64::from(stall.is_some()),
            (
                Action::ReportLoaded
                | Action::ReportExit(..)
                | Action::ReportDetached(_)
                | Action::ReportReady(_)
                | Action::ReportSurvived,
                ..,
            ) => {}
            (Action::PingAgent, Some(qemu), _) if !qemu.memory.is_some_and(Memory::has_agent) => {
                return Ok(Some(Outcome::TimedOut));
            }
            (_, Some(qemu), _) if !qemu.answers() => return Ok(Some(Outcome::TimedOut)),
            (Action::ShutDown, Some(qemu), _) if qemu.runs_guest() && !fails => {
                qemu.end(ExitReason::ShutDownByGuest)
            }
            (Action::Pause, Some(qemu), _) if qemu.runs_guest() => {
                qemu.life = Lifecycle::Paused(PauseReason::ByUs);
                cluster.counts.pauses += 1;
            }
            (Action::Resume | Action::RetryDisk, Some(qemu), _)
                if qemu.life.is_alive() && may_resume(&daemon.map, step) =>
            {
                qemu.life = Lifecycle::Running;
            }
            _ => {}
        }
        Ok(Some(Outcome::Done))
    }

    /// Starts a QEMU process, which boots its guest or waits for a migration.
    /// `planned` is the map that the step was planned from.
    fn start_qemu(
        &mut self,
        cluster: &mut Cluster,
        daemon: &Daemon,
        process: ProcessId,
        vm: VmId,
        planned: &ClusterMap,
    ) -> Result<(), Failure> {
        cluster.checks.note_start(process)?;
        cluster.counts.starts += 1;

        let launch = Arc::new(launch(planned, &HostFeatures::default(), &planned.vms[&vm], process));
        let life = if launch.incoming {
            Lifecycle::Paused(PauseReason::Incoming)
        } else {
            cluster.order.note_boot(cluster.now, &planned.vms[&vm], process, daemon.since)?;
            Lifecycle::Running
        };

        let memory = (!launch.incoming).then_some(Memory { boot: process, writes: 0 });
        self.processes.insert(
            process,
            Qemu {
                vm,
                launch,
                life,
                memory,
                hangs_since: None,
                deadline: Deadline::PASSED,
                is_frozen: false,
            },
        );
        Ok(())
    }
}
