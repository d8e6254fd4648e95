//! Lets time pass in a cluster. Meanwhile it follows the operator's commands, restarts stopped daemons as their
//! hosts would, and compares the reported health with the truth.

use crate::checks::FIRST_VMS;
use crate::cluster::{Cluster, Invocation, Setup, host_name, log_file, raft_database};
use crate::kernel::{HostIndex, Kernel, Pid};
use crate::operations::Effect;
use crate::witness::{Guest, Witness, narrate};
use anyhow::{Result, bail, ensure};
use nix::sys::signal::Signal;
use serde::Deserialize;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Greatest delay between an event and its line in the history.
const TICK: Duration = Duration::from_millis(250);
const LOOK_INTERVAL: Duration = Duration::from_secs(5);
/// Time from a daemon's planned stop until its next start.
const REBOOT_TIME: Duration = Duration::from_secs(4);
/// Time in which the health must follow the beginning or the end of a fault.
const NOTICE_TIME: Duration = Duration::from_secs(30);
const MAX_QUOTED_CHARS: usize = 200;
/// The exit code of a process that SIGTERM has killed.
const TERMINATED: i32 = 128 + Signal::SIGTERM as i32;

/// A VM, as the API shows it.
#[derive(Clone, Deserialize)]
pub struct Vm {
    pub name: String,
    pub uuid: String,
    pub state: String,
    pub reason: Option<String>,
    pub memory: u64,
    pub tags: Vec<String>,
    pub high_availability: bool,
    pub disks: Vec<Value>,
    pub interfaces: Vec<Value>,
    host: Option<usize>,
}

impl Vm {
    pub fn host(&self) -> Option<HostIndex> {
        self.host.map(|id| id - 1)
    }

    pub fn is_waiting_for_guest(&self) -> bool {
        self.state == "shutting-down" || self.state == "restarting"
    }
}

struct RunningCommand {
    line: String,
    began: Duration,
    invocation: Invocation,
    /// The UUIDs of the guests that should run if the command succeeds.
    starts: BTreeSet<String>,
    /// The QEMU that must end if the command succeeds.
    ends: Option<Pid>,
}

/// The state of the current round of a history.
#[derive(Default)]
pub struct Round {
    /// The command lines that have been given, and those that have failed.
    pub commands: Vec<String>,
    pub failed_commands: Vec<String>,
    pub faults: u32,
    /// The time at which a fault last began or ended.
    pub changed_at: Duration,
    /// A fault has ended a guest, or has given Holdfast a reason to replace one.
    pub may_cost_guests: bool,
    /// The time of the first fault that has kept a host from serving.
    pub outage_began: Option<Duration>,
    pub has_disk_errors: bool,
    pub may_stop_daemons: bool,
    pub stopped_processes: Vec<Pid>,
}

impl Round {
    pub fn has_command(&self, part: &str) -> bool {
        self.commands.iter().any(|line| line.contains(part))
    }
}

/// A cluster with its surroundings.
pub struct World {
    pub cluster: Cluster,
    pub witness: Witness,
    pub random: fastrand::Rng,
    pub round: Round,
    /// The VMs, as the operator has seen them last.
    pub vms: Vec<Vm>,
    /// The hosts whose daemons a fault keeps away.
    pub absent: BTreeSet<HostIndex>,
    stopped: BTreeMap<HostIndex, Duration>,
    commands: Vec<RunningCommand>,
    next_look: Duration,
    /// The VMs whose wait for their guests `status` did not explain at the last look.
    unexplained_waits: BTreeSet<String>,
}

impl World {
    pub fn new(kernel: Kernel, setup: Setup, random: fastrand::Rng) -> Result<Self> {
        Ok(Self {
            cluster: Cluster::install(kernel, setup)?,
            witness: Witness::new()?,
            random,
            round: Round::default(),
            vms: Vec::new(),
            absent: BTreeSet::new(),
            stopped: BTreeMap::new(),
            commands: Vec::new(),
            next_look: Duration::ZERO,
            unexplained_waits: BTreeSet::new(),
        })
    }

    pub fn now(&self) -> Duration {
        self.cluster.kernel.now()
    }

    pub fn narrate(&self, text: impl std::fmt::Display) {
        narrate(self.now(), text);
    }

    pub fn present_hosts(&self) -> Vec<HostIndex> {
        let is_present = |host: &HostIndex| !self.absent.contains(host) && !self.stopped.contains_key(host);
        self.cluster.hosts().filter(is_present).collect()
    }

    pub fn any_present_host(&mut self) -> Option<HostIndex> {
        self.random.choice(self.present_hosts())
    }

    /// Starts a command line, and notes what it asks of the guests.
    pub fn command(&mut self, host: HostIndex, line: &str) -> Result<()> {
        self.witness.observe(&self.cluster.kernel)?;
        self.narrate(format_args!("{}$ holdfast {line}", host_name(host)));

        let now = self.now();
        let effect = Effect::of(line);
        let is_calm = self.round.faults == 0 && self.commands.is_empty();
        let is_stop_pending = self.commands.iter().any(|other| Effect::of(&other.line).stops());
        let mut starts = BTreeSet::new();
        let mut ends = None;
        for (uuid, guest) in &mut self.witness.guests {
            guest.wish.has_reserved_room = false;
            if !Effect::concerns(line, &guest.names) {
                continue;
            }

            ends = guest.process.filter(|_| line.starts_with("vm stop"));
            guest.must_boot_blank &= effect != Effect::Rewinds;
            // Only the first VMs surely have the tag, so a command for the tag promises nothing to the others.
            let has_tag = guest.names.first().is_some_and(|name| FIRST_VMS.contains(&name.as_str()));
            let is_named = !line.contains("--tag") || has_tag;
            let is_undisturbed = is_named && is_calm && guest.is_running(now);
            effect.apply(&mut guest.wish, is_undisturbed);
            match effect {
                Effect::Starts if !is_stop_pending && !line.contains("--tag") => {
                    _ = starts.insert(uuid.clone())
                }
                _ if effect.stops() => {
                    self.commands.iter_mut().for_each(|other| _ = other.starts.remove(uuid))
                }
                _ => {}
            }
        }

        self.round.may_stop_daemons |= matches!(effect, Effect::StopsDaemons | Effect::StopsCluster);
        self.round.commands.push(line.into());
        let invocation = self.cluster.start(host, line)?;
        self.commands.push(RunningCommand { line: line.into(), began: now, invocation, starts, ends });
        Ok(())
    }

    pub fn has_running_commands(&self) -> bool {
        !self.commands.is_empty()
    }

    /// Waits for all commands, but no longer than `patience`.
    pub fn await_commands(&mut self, patience: Duration) -> Result<()> {
        let processes = Vec::from_iter(self.commands.iter().map(|command| command.invocation.process));
        self.run_until(self.now() + patience, |kernel| {
            processes.iter().all(|id| kernel.exit_code(*id).is_some())
        })?;
        self.follow_commands()
    }

    /// Waits for all commands, and kills those that need longer than `patience`.
    pub fn finish_commands(&mut self, patience: Duration) -> Result<()> {
        self.await_commands(patience)?;
        for command in &self.commands {
            self.cluster.kernel.kill(command.invocation.process)?;
        }
        self.follow_commands()
    }

    fn follow_commands(&mut self) -> Result<()> {
        let kernel = &self.cluster.kernel;
        let exit_code = |command: &RunningCommand| kernel.exit_code(command.invocation.process);
        for command in self.commands.extract_if(.., |command| exit_code(command).is_some()) {
            let output = command.invocation.output();
            ensure!(!output.contains("panicked at"), "panic: {output}");
            let last_line = output.lines().last().unwrap_or("(no output)");
            let verb = Vec::from_iter(command.line.split(' ').take(2)).join(" ");
            narrate(kernel.now(), format_args!("    {verb}: {last_line:.MAX_QUOTED_CHARS$}"));

            if exit_code(&command) != Some(0) {
                self.round.failed_commands.push(command.line);
                continue;
            }
            self.round.stopped_processes.extend(command.ends);
            for (uuid, guest) in &mut self.witness.guests {
                if command.starts.contains(uuid) {
                    guest.wish.should_run = true;
                    guest.wrote_at = kernel.now();
                }
                if command.line.starts_with("vm rollback") && Effect::concerns(&command.line, &guest.names) {
                    guest.must_boot_blank = guest.booted_blank_at <= command.began;
                }
            }
        }
        Ok(())
    }

    pub fn pass(&mut self, time: Duration) -> Result<()> {
        self.run_until(self.now() + time, |_| false).map(drop)
    }

    /// Runs until a host has stored this many further proposals. Returns false if it has not within `limit`.
    pub fn pass_steps(&mut self, host: HostIndex, steps: u64, limit: Duration) -> Result<bool> {
        let database = raft_database(host);
        let flushes = |kernel: &Kernel| kernel.hosts[host].storage.flushes(&database);
        let goal = flushes(&self.cluster.kernel) + steps;
        self.run_until(self.now() + limit, |kernel| flushes(kernel) >= goal)
    }

    fn run_until(&mut self, end: Duration, is_done: impl Fn(&Kernel) -> bool) -> Result<bool> {
        while !is_done(&self.cluster.kernel) && self.now() < end {
            self.cluster.kernel.run_until(end.min(self.now() + TICK), &is_done)?;
            self.witness.observe(&self.cluster.kernel)?;
            self.follow_commands()?;
            self.follow_daemons()?;

            if self.now() >= self.next_look && !is_done(&self.cluster.kernel) {
                self.next_look = self.now() + LOOK_INTERVAL;
                self.check_health()?;
                self.check_waits()?;
                self.reboot_for_update()?;
            }
        }
        Ok(is_done(&self.cluster.kernel))
    }

    fn follow_daemons(&mut self) -> Result<()> {
        for host in self.present_hosts() {
            match self.cluster.kernel.exit_code(self.cluster.daemons[host]) {
                None => {}
                Some(0) if self.round.may_stop_daemons => {
                    self.narrate(format_args!("    the daemon of {} has stopped", host_name(host)));
                    self.stopped.insert(host, self.now());
                }
                // A program that has just begun has no handler yet. systemd counts this exit as clean.
                Some(TERMINATED) if self.round.may_stop_daemons && self.cluster.is_starting_daemon(host) => {
                    _ = self.stopped.insert(host, self.now())
                }
                Some(1) if self.cluster.cannot_start_daemon(host) => {
                    _ = self.stopped.insert(host, self.now())
                }
                Some(code) => {
                    let log = std::fs::read_to_string(log_file(host))?;
                    bail!(
                        "daemon-ended: {}, with {code}: {}",
                        host_name(host),
                        log.lines().last().unwrap_or_default()
                    );
                }
            }
        }

        let now = self.now();
        self.stopped.retain(|host, _| !self.absent.contains(host));
        for (host, _) in self.stopped.extract_if(.., |_, since| now >= *since + REBOOT_TIME) {
            self.cluster.start_daemon(host)?;
        }
        Ok(())
    }

    /// Fails if a host calls the cluster healthy although it is not.
    fn check_health(&mut self) -> Result<()> {
        let now = self.now();
        if now < self.round.changed_at + NOTICE_TIME {
            return Ok(());
        }

        let lost = self.absent.first().map(|host| format!("{} is away", host_name(*host)));
        let stalled =
            self.witness.guests.values().find(|guest| guest.is_stalled(now) && guest.wish.should_exist);
        let stalled = stalled.map(|guest| format!("{} has stopped writing", guest.name()));

        if let Some(trouble) = stalled.or(lost)
            && let Some(host) = self.any_present_host()
            && let Some(status) = self.cluster.get(host, "status")?
        {
            ensure!(
                status["health"] != "healthy",
                "untrue-health: {} says healthy, but {trouble}",
                host_name(host)
            );
        }
        Ok(())
    }

    /// Fails if a healthy cluster keeps hiding that a VM waits for its guest. One look may fall between two states.
    fn check_waits(&mut self) -> Result<()> {
        let earlier = std::mem::take(&mut self.unexplained_waits);
        let now = self.now();
        let is_asked = |guest: &Guest| guest.asked_to_power_off_at.is_some() && guest.is_running(now);
        if !self.witness.guests.values().any(is_asked) || self.round.has_command("cluster shutdown") {
            return Ok(());
        }

        let Some(host) = self.any_present_host() else { return Ok(()) };
        let vms = self.cluster.list::<Vm>(host, "vms")?.unwrap_or_default();
        let status = self.cluster.get(host, "status")?;
        let Some(status) = status.filter(|status| status["health"] == "healthy") else { return Ok(()) };

        let problems = status["problems"].to_string();
        for vm in vms.into_iter().filter(|vm| vm.is_waiting_for_guest() && !problems.contains(&vm.name)) {
            ensure!(
                !earlier.contains(&vm.uuid),
                "untrue-health: no problem says that {} is {}",
                vm.name,
                vm.state
            );
            self.unexplained_waits.insert(vm.uuid);
        }
        Ok(())
    }

    /// Restarts the daemon whose host an update wants to reboot. In a demo, that stands for the reboot.
    fn reboot_for_update(&mut self) -> Result<()> {
        let Some(asked) = self.any_present_host().filter(|_| self.round.has_command("cluster update")) else {
            return Ok(());
        };
        let update = self.cluster.get(asked, "cluster/update")?.unwrap_or_default();
        let hosts = update["hosts"].as_array().into_iter().flatten();
        let is_rebooting =
            |host: &&Value| host["state"] == "running" && host["summary"].to_string().contains("reboots");

        for entry in hosts.filter(is_rebooting) {
            if let Some(host) =
                self.present_hosts().into_iter().find(|host| entry["name"] == host_name(*host))
            {
                self.cluster.signal_daemon(host, Signal::SIGTERM)?;
            }
        }
        Ok(())
    }

    /// Reads the list of VMs. Returns false if the host does not answer.
    pub fn look_at_vms(&mut self, host: HostIndex) -> Result<bool> {
        let Some(vms) = self.cluster.list(host, "vms")? else { return Ok(false) };
        self.vms = vms;
        self.witness.observe(&self.cluster.kernel)?;

        for vm in &self.vms {
            let guest = self.witness.guests.entry(vm.uuid.clone()).or_default();
            if guest.name() != vm.name {
                guest.names.push(vm.name.clone());
            }
        }
        Ok(true)
    }
}
