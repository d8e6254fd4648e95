//! A simulated host: its daemon with the real agent, and its QEMU processes.

use super::Cluster;
use crate::failure::Failure;
use holdfast_agent::{
    Action, Agent, HEARTBEAT_TIMEOUT, HostFeatures, LocalProcess, Outcome, PLAN_INTERVAL, Step, launch,
    may_resume,
};
use holdfast_cluster::{ClusterMap, Command};
use holdfast_types::{Duration, NodeId, ProcessId, Time, VmId};
use holdfast_vm::{ExitReason, Launch, Lifecycle, PauseReason};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Time after which a QEMU that hangs counts as unresponsive.
const UNRESPONSIVE_AFTER: Duration = Duration::from_secs(30);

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
    /// `None` in a migration target that has not received it.
    pub memory: Option<Memory>,
    pub hangs_since: Option<Time>,
    /// The last time that the guest continued without the agent: after a hang, or after a failed handover.
    pub woke_at: Time,
}

impl Qemu {
    pub fn runs_guest(&self) -> bool {
        self.life == Lifecycle::Running && self.hangs_since.is_none()
    }

    pub fn is_unresponsive(&self, now: Time) -> bool {
        self.hangs_since.is_some_and(|since| now.since(since) >= UNRESPONSIVE_AFTER)
    }

    pub fn end(&mut self, reason: ExitReason) {
        if self.life.is_alive() {
            (self.life, self.hangs_since) = (Lifecycle::Ended(reason), None);
        }
    }

    pub fn crash(&mut self) {
        self.end(ExitReason::Crashed { how: "killed".into() });
    }
}

/// A daemon that has reached the control plane since it started.
pub(super) struct Daemon {
    agent: Agent,
    pub map: ClusterMap,
    /// The steps in progress, each with the time at which it takes effect and the map that it was planned from.
    steps: Vec<(Time, Step, ClusterMap)>,
    plan_at: Time,
    pub since: Time,
}

pub(super) struct Host {
    node: NodeId,
    pub processes: BTreeMap<ProcessId, Qemu>,
    pub daemon: Option<Daemon>,
    /// The time until which no daemon runs.
    pub down_until: Time,
    pub cut_until: Time,
    /// The time when the host last exchanged heartbeats.
    pub heard_at: Time,
    /// True if the host can reach a majority.
    pub has_control: bool,
}

impl Host {
    pub fn new(node: NodeId) -> Self {
        let zero = Time(0);
        Self {
            node,
            processes: BTreeMap::new(),
            daemon: None,
            down_until: zero,
            cut_until: zero,
            heard_at: zero,
            has_control: false,
        }
    }

    pub fn is_connected(&self, now: Time) -> bool {
        now >= self.down_until && now >= self.cut_until
    }

    pub fn tick(&mut self, cluster: &mut Cluster, heard: &BTreeMap<NodeId, Time>) -> Result<(), Failure> {
        let (now, node) = (cluster.now, self.node);
        if self.daemon.is_none() && self.has_control {
            cluster.propose(Command::NodeStarted { node, boot_nonce: now.0, address: format!("n{node}") });
            cluster.checks.note_daemon_started();
            let agent = Agent::new(node, HostFeatures::default());
            self.daemon =
                Some(Daemon { agent, map: cluster.map.clone(), steps: Vec::new(), plan_at: now, since: now });
        }
        let Some(mut daemon) = self.daemon.take() else { return Ok(()) };
        // The map arrives a few ticks late.
        if self.has_control && daemon.map.version != cluster.map.version && cluster.rng.one_in(3) {
            (daemon.map, daemon.plan_at) = (cluster.map.clone(), now);
        }
        for (at, step, map) in std::mem::take(&mut daemon.steps) {
            let outcome = if at <= now { self.execute(cluster, &mut daemon.map, &step, &map)? } else { None };
            let Some(outcome) = outcome else {
                daemon.steps.push((at, step, map));
                continue;
            };
            cluster.note(format!("node {node}, process {}: {:?} -> {outcome:?}", step.process, step.action));
            cluster.checks.note_step(now, &step, &outcome)?;
            daemon.agent.finish(now, &step, outcome);
            daemon.plan_at = now;
        }
        if self.run_guests(cluster)? || daemon.plan_at <= now {
            let hears = |other| now.since(heard[&other].min(self.heard_at)) < HEARTBEAT_TIMEOUT;
            let observe = |qemu: &Qemu| LocalProcess {
                launch: qemu.launch.clone(),
                life: qemu.life.clone(),
                is_unresponsive: qemu.is_unresponsive(now),
            };
            let processes: Vec<LocalProcess> = self.processes.values().map(observe).collect();
            for step in daemon.agent.plan(now, &daemon.map, &processes, hears) {
                let at = if cluster.rng.one_in(4) && step.action != Action::Pause {
                    cluster.within(2)
                } else {
                    now
                };
                daemon.steps.push((at, step, daemon.map.clone()));
            }
            daemon.plan_at = now + PLAN_INTERVAL;
        }
        self.daemon = Some(daemon);
        Ok(())
    }

    /// Lets each guest that may write do so. Returns true if a process has changed its state.
    fn run_guests(&mut self, cluster: &mut Cluster) -> Result<bool, Failure> {
        let mut has_changed = false;
        for (id, qemu) in self.processes.iter_mut().filter(|(_, qemu)| self.has_control && qemu.runs_guest())
        {
            let volume = cluster.map.vms[&qemu.vm].definition.disks[0].volume;
            if cluster.map.writers[&volume].process != Some(*id) {
                continue;
            }
            if cluster.now < cluster.full_until {
                (qemu.life, has_changed) = (Lifecycle::Paused(PauseReason::IoError), true);
            } else {
                cluster.checks.write(qemu.vm, *id, qemu.memory.as_mut())?;
            }
        }
        Ok(has_changed)
    }

    /// Executes a step like the daemon does. Returns `None` while the step waits for the control plane.
    fn execute(
        &mut self,
        cluster: &mut Cluster,
        local: &mut ClusterMap,
        step: &Step,
        planned: &ClusterMap,
    ) -> Result<Option<Outcome>, Failure> {
        let command = step.command(self.node, cluster.clock());
        if command.is_some() || matches!(step.action, Action::Resume | Action::RetryDisk) {
            if !self.has_control {
                return Ok(None);
            }
            let is_accepted = command.is_none_or(|command| cluster.propose(command));
            *local = cluster.map.clone();
            if !is_accepted {
                return Ok(Some(Outcome::Failed("rejected".into())));
            }
        }
        let fails = cluster.has_faults && cluster.rng.one_in(8);
        match (&step.action, self.processes.get_mut(&step.process), step.vm) {
            (Action::Start | Action::Forget | Action::Grow(_) | Action::SetClock, ..) if fails => {
                return Ok(Some(Outcome::Failed("no space".into())));
            }
            (Action::Start, _, Some(vm)) => {
                cluster.checks.note_start(step.process)?;
                cluster.counts.starts += 1;
                let launch =
                    Arc::new(launch(planned, &HostFeatures::default(), &planned.vms[&vm], step.process));
                let life = if launch.incoming {
                    Lifecycle::Paused(PauseReason::Incoming)
                } else {
                    Lifecycle::Running
                };
                let memory = (!launch.incoming).then_some(Memory { boot: step.process, writes: 0 });
                self.processes.insert(
                    step.process,
                    Qemu { vm, launch, life, memory, hangs_since: None, woke_at: Time(0) },
                );
            }
            (Action::Forget, ..) => drop(self.processes.remove(&step.process)),
            (Action::Stop, Some(qemu), _) => qemu.end(ExitReason::Stopped),
            (Action::ReportStall(stall), ..) => cluster.counts.stalls += u64::from(stall.is_some()),
            (Action::ReportLoaded | Action::ReportExit(..) | Action::ReportDetached(_), ..) => {}
            (_, Some(qemu), _) if qemu.hangs_since.is_some() => return Ok(Some(Outcome::TimedOut)),
            (Action::ShutDown, Some(qemu), _) if qemu.runs_guest() && !fails => {
                qemu.end(ExitReason::ShutDownByGuest)
            }
            (Action::Pause, Some(qemu), _) if qemu.runs_guest() => {
                qemu.life = Lifecycle::Paused(PauseReason::ByUs);
                cluster.counts.pauses += 1;
            }
            (Action::Resume | Action::RetryDisk, Some(qemu), _)
                if qemu.life.is_alive() && may_resume(local, step) =>
            {
                qemu.life = Lifecycle::Running;
            }
            _ => {}
        }
        Ok(Some(Outcome::Done))
    }
}
