//! Simulates the life of VMs: the real leader, cluster map and agents, with a model of QEMU. Hosts lose power, are cut
//! off or split, daemons die, stop, loop or get stuck, QEMU crashes or hangs, disks fill up, and an operator starts, stops
//! and migrates. Some faults hit all hosts a few seconds apart, and repeat. Only the first three hosts vote.
//!
//! The storage is reduced to one guarantee, which the main simulation checks: only the process that the map names can
//! write. The checks here are:
//! - no process ID is started twice;
//! - no guest continues from memory that is older than its last write;
//! - no two processes of one VM can send at the same time;
//! - a host that serves nothing is marked as down;
//! - a stop request ends the process, whatever is requested next;
//! - no action is repeated in a tight loop;
//! - a running host keeps its guests until a standing majority has had it as down for the takeover time;
//! - a guest that stands still changes the cluster's health, and each critical alarm leads to a message;
//! - after the faults, each VM is in its desired state, and no other process is left.
//!
//! Runs with odd seeds add a start order, placement rules and shutdowns of the cluster. Their modules have further checks.

mod checks;
mod faults;
mod host;
mod migration;
mod order;
mod placement;
mod procedures;
mod promises;
mod shared_faults;
mod shutdown;

use crate::failure::{Failure, Report, Trace};
use holdfast_cluster::{
    ClusterMap, Command, CommandError, CommandResult, DesiredState, DiskCommand, HostCapabilities,
    HostCommand, NewDisk, NewHost, NewVm, SingleCommand, UnixSeconds, VmCommand, VmSpec, apply,
};
use holdfast_director::moves::Purpose;
use holdfast_director::{HostObservation, Leader, LeaderTimeouts, MajorityClock, MoverStep};
use holdfast_liveness::Liveness;
use holdfast_procedures::stop::PlannedStop;
use holdfast_store::testing::Rng;
use holdfast_types::{DiskId, Duration, HostId, KeyHash, ProcessId, Time};
use host::Host;
use std::collections::{BTreeMap, BTreeSet};

const TICK: Duration = Duration::from_millis(100);
const FAULTS_FOR: Duration = Duration::from_secs(600);
/// Time for all VMs to settle. It exceeds the longest delay after crashes, with the waits and moves that follow.
const SETTLED_WITHIN: Duration = Duration::from_secs(700);
/// Time without heartbeats after which the leader takes a host for dead.
const DEAD_AFTER: Duration = Duration::from_secs(1);
const VMS: u8 = 3;
const MAX_VOTERS: usize = 3;

/// The number of times that something happened in a run.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    pub starts: u64,
    pub migrations: u64,
    /// Migrations that fell back to the source after the handover.
    pub rollbacks: u64,
    /// Guests that an isolated host has paused.
    pub pauses: u64,
    pub stalls: u64,
    /// Guests that a watchdog has frozen.
    pub freezes: u64,
    /// Hosts that were marked as down although they answered.
    pub faulty_hosts: u64,
    /// Faults that hit all hosts.
    pub shared_faults: u64,
    /// Commands of the operator that concern the length of leases.
    pub lease_changes: u64,
    /// Notifications that were sent.
    pub messages: u64,
    /// Starts in a failover that waited until the VM's predecessors were ready. The next field counts such starts after a
    /// power cut.
    pub ordered_failovers: u64,
    pub ordered_cold_starts: u64,
    /// Starts that stopped waiting for a predecessor, because the wait had reached its time limit.
    pub early_starts: u64,
    /// Starts and migrations under a strict rule.
    pub strict_placements: u64,
    /// Times that a VM stayed off because a strict placement rule allowed no host.
    pub kept_off: u64,
    /// Starts on a host that breaks a non-strict placement rule.
    pub broken_preferences: u64,
    /// Migrations that the mover has begun. The next field counts those that repair a broken placement rule.
    pub moves: u64,
    pub mending_moves: u64,
    /// Times that the cluster resumed after a shutdown.
    pub resumptions: u64,
}

/// The state outside the hosts.
struct Cluster {
    now: Time,
    rng: Rng,
    map: ClusterMap,
    voters: BTreeSet<HostId>,
    /// The time until which writes fail for lack of space.
    full_until: Time,
    /// True while steps may fail at random.
    has_faults: bool,
    /// Cancelled proposals that are still on their way, with their arrival times and senders.
    late_proposals: Vec<(Time, HostId, Command)>,
    checks: checks::Checks,
    order: order::OrderChecks,
    /// The processes whose guests have powered off for a shutdown of the cluster.
    ended_for_shutdown: BTreeSet<ProcessId>,
    counts: Counts,
    trace: Trace,
}

struct Simulation {
    cluster: Cluster,
    leader: Leader,
    majority: MajorityClock,
    patience: promises::Patience,
    operators: promises::Operators,
    blows: Vec<shared_faults::Blow>,
    /// True if single hosts fail seldom, so that a fault can last undisturbed.
    is_calm: bool,
    /// True if the run has a start order, placement rules and shutdowns.
    has_rules: bool,
    hosts: BTreeMap<HostId, Host>,
    transfers: Vec<migration::Transfer>,
    stops: Vec<procedures::Driven<PlannedStop>>,
}

/// Runs one seed. `echo` prints the trace during the run.
pub fn run(seed: u64, echo: bool) -> Result<Counts, Report> {
    let mut simulation = Simulation::new(seed, echo);
    match simulation.run() {
        Ok(()) => Ok(simulation.cluster.counts),
        Err(failure) => Err(Report { seed, failure, trace: simulation.cluster.trace.lines() }),
    }
}

impl Cluster {
    fn clock(&self) -> UnixSeconds {
        UnixSeconds(1_800_000_000 + self.now.0 / 1_000_000_000)
    }

    fn note(&mut self, line: impl std::fmt::Display) {
        self.trace.note(format!("{:7.1} {line}", Duration(self.now.0).as_secs_f64()));
    }

    /// Returns true if the command is accepted.
    fn propose(&mut self, command: Command) -> bool {
        self.apply(command).is_ok()
    }

    fn apply(&mut self, command: Command) -> Result<CommandResult, CommandError> {
        let text = format!("{command:?}");
        let version = self.map.version;
        let result = apply(&mut self.map, command);
        if self.map.version != version {
            self.note(format!("map {}: {text}", self.map.version));
        }
        result
    }

    /// Returns a random time between now and `seconds` from now.
    fn within(&mut self, seconds: u64) -> Time {
        self.now + Duration::from_millis(self.rng.below(seconds * 1000))
    }
}

impl Simulation {
    /// Creates a cluster with its VMs. The seed's remainders choose the number of hosts, the use of placement rules, and
    /// the rate of faults. `echo` prints the trace during the run.
    fn new(seed: u64, echo: bool) -> Self {
        let mut cluster = Cluster {
            now: Time(1),
            rng: Rng(seed),
            map: ClusterMap::default(),
            voters: BTreeSet::new(),
            full_until: Time(0),
            has_faults: true,
            late_proposals: Vec::new(),
            checks: checks::Checks::default(),
            order: Default::default(),
            ended_for_shutdown: BTreeSet::new(),
            counts: Counts::default(),
            trace: Trace::new(echo),
        };

        let members = (1..=[3, 3, 5, 7, 2][seed as usize % 5]).map(HostId);
        cluster.voters = members.clone().take(MAX_VOTERS).collect();

        // A quarter of the clusters of three are two hosts and a tie-breaker.
        let is_pair = seed % 10 == 6;
        let copies = cluster.voters.len() as u8 - u8::from(is_pair);
        let add_host = |host| add_host(host, is_pair && host == HostId(3));
        let vms = (1..=VMS).map(|number| create_vm(number, copies));
        for command in members.clone().flat_map(add_host).chain(vms) {
            assert!(cluster.propose(command), "the set-up is valid");
        }

        let has_rules = !seed.is_multiple_of(2);
        if has_rules {
            order::arrange(&mut cluster);
            (0..4).for_each(|_| cluster.change_placement());
        }

        Self {
            cluster,
            leader: new_leader(),
            has_rules,
            majority: MajorityClock::default(),
            patience: Default::default(),
            operators: Default::default(),
            blows: Vec::new(),
            is_calm: seed.is_multiple_of(3),
            hosts: members.map(|host| (host, Host::new(host))).collect(),
            transfers: Vec::new(),
            stops: Vec::new(),
        }
    }

    /// Runs with random faults and operator actions, then heals everything and checks that the cluster settles in time.
    fn run(&mut self) -> Result<(), Failure> {
        while self.cluster.now < Time(FAULTS_FOR.0) {
            self.inject_faults()?;
            self.inject_shared_faults();
            self.change_leases();
            if self.has_rules
                && self.cluster.rng.one_in(300)
                && self.hosts.values().any(|host| host.has_control)
            {
                self.cluster.change_placement();
            }
            if self.has_rules && self.cluster.rng.one_in(1500) {
                self.fail_crowded_host();
            }
            if self.has_rules && self.cluster.rng.one_in(6000) {
                self.request_shutdown();
            }
            self.tick()?;
        }

        self.heal();
        self.retire_gone_hosts();
        if self.has_rules {
            self.cluster.release_placement();
        }

        // Tick until the cluster has settled. A failed check counts only after the deadline.
        let until = self.cluster.now + SETTLED_WITHIN;
        let moves_before = self.cluster.counts.moves;
        loop {
            self.tick()?;
            let moves = self.cluster.counts.moves - moves_before;
            let settled = checks::settled(&self.cluster.map, &self.hosts)
                .and_then(|()| self.cluster.check_moves_have_ended(moves));
            if settled.is_ok() || self.cluster.now >= until {
                return settled;
            }
        }
    }

    /// Advances the simulation by one tick: the heartbeats, the leader, each host, the running procedures, and finally the
    /// checks.
    fn tick(&mut self) -> Result<(), Failure> {
        self.cluster.now += TICK;
        let now = self.cluster.now;

        // Find out which side of a network split, if any, has a majority of the voters.
        let sides = BTreeMap::from_iter(self.hosts.iter().map(|(host_id, host)| (*host_id, host.side(now))));
        let voters = &self.cluster.voters;
        let leads =
            |side| 2 * voters.iter().filter(|voter| sides[voter] == Some(side)).count() > voters.len();
        let has_majority = leads(true) || leads(false);
        let majority_time = self.majority.tick(now, has_majority, has_majority);

        // Exchange heartbeats within each side. A heartbeat tells which hosts its sender's map counts as down.
        let maps =
            self.hosts.iter().filter_map(|(host_id, host)| Some((*host_id, &host.daemon.as_ref()?.map)));
        let down = |map: &ClusterMap| {
            Vec::from_iter(map.hosts.values().filter(|it| !it.state.is_responsive()).map(|it| it.id))
        };
        let beats = Vec::from_iter(maps.map(|(host_id, map)| (host_id, down(map))));
        for (host_id, host) in &mut self.hosts {
            host.has_control = sides[host_id].is_some_and(leads);
            let Some(daemon) = host.daemon.as_mut().filter(|_| sides[host_id].is_some()) else { continue };
            for (sender, down) in &beats {
                if sender != host_id && sides[sender] == sides[host_id] {
                    let counts_us_as_up = !down.contains(host_id);
                    daemon.heard.insert(*sender, (now, counts_us_as_up));
                }
            }
            if host.has_control {
                host.last_heartbeat = (now, daemon.observation());
                self.majority.note_heartbeat(*host_id, &self.cluster.map);
            }
        }

        if has_majority {
            self.lead(majority_time)?;
        } else if self.hosts.values().all(|host| host.daemon.is_none()) {
            self.leader = new_leader();
        }
        if self.has_rules {
            self.drive_shutdown()?;
        }

        self.hosts.values_mut().try_for_each(|host| host.tick(&mut self.cluster))?;
        self.apply_late_proposals();
        self.drive_transfers();
        self.drive_stops();
        self.operators.observe(&self.cluster, &self.hosts);

        if has_majority && now.0 % promises::HEALTH_INTERVAL.0 < TICK.0 {
            self.cluster.check_preferences()?;
            self.operators.evaluate(&mut self.cluster, &self.hosts)?;
        }
        self.cluster.checks.check(now, &self.cluster.map, &self.hosts)
    }

    /// Runs the leader once, checks its decision, and proposes its commands. `counted` is the reading of the majority's
    /// clock.
    fn lead(&mut self, counted: Time) -> Result<(), Failure> {
        let Cluster { now, map, .. } = &self.cluster;
        let observe = |(host_id, host): (&HostId, &Host)| {
            let (at, last) = host.last_heartbeat;
            (
                *host_id,
                HostObservation {
                    liveness: if now.since(at) < DEAD_AFTER { Liveness::Alive } else { Liveness::Dead },
                    awaited_since: self.majority.awaited_since(*host_id),
                    ..last
                },
            )
        };

        self.leader.observe_map(counted, map);
        self.patience.tick(*now, map, &self.hosts);
        let decision =
            self.leader.decide(counted, self.cluster.clock(), map, &self.hosts.iter().map(observe).collect());
        decision.starts.iter().try_for_each(|start| self.patience.check(start, map, &self.hosts))?;

        self.cluster.counts.faulty_hosts += (decision.down.len() - decision.silent.len()) as u64;
        decision.starts.iter().try_for_each(|start| self.cluster.check_order_of(start, &self.hosts))?;
        if let Some((_, MoverStep::Move(planned))) = &decision.mover {
            self.cluster.counts.moves += 1;
            self.cluster.counts.mending_moves += u64::from(matches!(planned.purpose, Purpose::Mend(_)));
        }

        // Leave out the grants, because no segment has an owner that would activate them.
        let commands = decision.commands.into_iter().filter(|c| !matches!(c, SingleCommand::Segment(_)));
        for command in commands {
            if let SingleCommand::Vm(
                its @ (VmCommand::Start { vm, host, .. } | VmCommand::Migrate { vm, host, .. }),
            ) = &command
            {
                self.cluster.check_placement(*vm, *host, matches!(its, VmCommand::Start { .. }))?;
            }
            self.cluster.propose(Command::Batch(vec![command]));
        }

        self.cluster.check_waits(&self.hosts)
    }
}

fn new_leader() -> Leader {
    let never = Duration::from_secs(86_400);
    Leader::new(LeaderTimeouts { stuck_after: never, replace_after: never, ..LeaderTimeouts::default() })
}

fn add_host(host: HostId, is_tie_breaker: bool) -> Vec<Command> {
    let name = format!("n{host}");
    let new = NewHost { name: name.clone(), address: name.clone(), key: KeyHash([host.0 as u8; 32]) };
    let facts =
        HostCapabilities { cpus: 4, memory_mib: 16_384, qemu: "7.2".into(), ..HostCapabilities::default() };
    let disk = DiskId(host.0.into());
    let pool = "default".into();
    let disk = DiskCommand::Add { disk, host, size: 10 << 30, path: "/disk".into(), pool, boot_nonce: 1 };
    let mut commands = crate::world::admission(host, new, is_tie_breaker);
    commands.push(Command::Host(HostCommand::Started { host, boot_nonce: 0, address: name }));
    if !is_tie_breaker {
        commands.push(Command::Disk(disk));
    }
    commands.push(Command::Host(HostCommand::SetCapabilities { host, facts: facts.into() }));
    commands
}

fn create_vm(number: u8, copies: u8) -> Command {
    let name = format!("vm{number}");
    let disk =
        NewDisk { name: name.clone(), size: 1 << 20, copies, pool: "default".into(), ..NewDisk::default() };
    // With this size, all VMs fit on one host, and two VMs make a host uneven enough for a balancing move.
    let spec = VmSpec::sized(1, 3072).into();
    let disks = vec![disk.into()];
    let wanted = DesiredState::Running;
    Command::Vm(VmCommand::Create(
        NewVm { name, uuid: number.into(), spec, disks, wanted, ..NewVm::default() }.into(),
    ))
}
