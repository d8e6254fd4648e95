//! Simulates the life of VMs: the real leader, cluster map and agents, with a model of QEMU. Hosts lose power, are cut
//! off or split, daemons die, stop, loop or get stuck, QEMU crashes or hangs, disks fill up, and an operator starts, stops
//! and migrates. Only the first three nodes vote.
//!
//! The storage is reduced to its promise, which the main simulation checks: only the process that the map names can
//! write. The checks here are:
//! - no process ID is started twice;
//! - no guest continues from memory that is older than its last write;
//! - no two processes of one VM can send at the same time;
//! - a host that serves nothing is marked as down;
//! - a stop request ends the process, whatever is requested next;
//! - no action is repeated in a tight loop;
//! - after the faults, each VM is in its desired state, and no other process is left.

mod checks;
mod faults;
mod host;
mod migration;
mod procedures;

use crate::failure::{Failure, Report, Trace};
use holdfast_cluster::{
    ClusterMap, Command, CommandError, CommandResult, DesiredState, DiskCommand, HostCapabilities, NewDisk,
    NewNode, NewVm, NodeCommand, UnixSeconds, VmCommand, VmSpec, apply,
};
use holdfast_director::{Leader, LeaderTimeouts, NodeObservation};
use holdfast_liveness::Liveness;
use holdfast_procedures::stop::PlannedStop;
use holdfast_store::testing::Rng;
use holdfast_types::{ClusterId, DiskId, Duration, KeyHash, NodeId, Time};
use host::Host;
use std::collections::BTreeMap;

const TICK: Duration = Duration::from_millis(100);
const FAULTS_FOR: Duration = Duration::from_secs(600);
/// Time for all VMs to settle. It exceeds the longest delay after crashes.
const SETTLED_WITHIN: Duration = Duration::from_secs(400);
/// Time without heartbeats after which the leader takes a node for dead.
const DEAD_AFTER: Duration = Duration::from_secs(1);
const VMS: u8 = 3;
const VOTERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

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
    /// Nodes that were marked as down although they answered.
    pub faulty_nodes: u64,
}

/// The state outside the hosts.
struct Cluster {
    now: Time,
    rng: Rng,
    map: ClusterMap,
    /// The time until which writes fail for lack of space.
    full_until: Time,
    /// True while steps may fail at random.
    has_faults: bool,
    /// Cancelled proposals that are still on their way, with their arrival times and senders.
    late_proposals: Vec<(Time, NodeId, Command)>,
    checks: checks::Checks,
    counts: Counts,
    trace: Trace,
}

struct Simulation {
    cluster: Cluster,
    leader: Leader,
    hosts: BTreeMap<NodeId, Host>,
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
        let (text, version) = (format!("{command:?}"), self.map.version);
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
    fn new(seed: u64, echo: bool) -> Self {
        let mut cluster = Cluster {
            now: Time(1),
            rng: Rng(seed),
            map: ClusterMap::default(),
            full_until: Time(0),
            has_faults: true,
            late_proposals: Vec::new(),
            checks: checks::Checks::default(),
            counts: Counts::default(),
            trace: Trace::new(echo),
        };
        let nodes = (1..=[3, 3, 5, 7][seed as usize % 4]).map(NodeId);
        nodes.clone().flat_map(add_host).chain((1..=VMS).map(create_vm)).for_each(|command| {
            assert!(cluster.propose(command), "the set-up is valid");
        });
        let never = Duration::from_secs(86_400);
        let leader = Leader::new(LeaderTimeouts {
            stuck_after: never,
            replace_after: never,
            ..LeaderTimeouts::default()
        });
        Self {
            cluster,
            leader,
            hosts: nodes.map(|node| (node, Host::new(node))).collect(),
            transfers: Vec::new(),
            stops: Vec::new(),
        }
    }

    fn run(&mut self) -> Result<(), Failure> {
        while self.cluster.now < Time(FAULTS_FOR.0) {
            self.inject_faults();
            self.tick()?;
        }
        self.heal();
        let until = self.cluster.now + SETTLED_WITHIN;
        loop {
            self.tick()?;
            match checks::settled(&self.cluster.map, &self.hosts) {
                Err(_) if self.cluster.now < until => {}
                result => return result,
            }
        }
    }

    fn tick(&mut self) -> Result<(), Failure> {
        self.cluster.now += TICK;
        let now = self.cluster.now;
        let sides = BTreeMap::from_iter(self.hosts.iter().map(|(node, host)| (*node, host.side(now))));
        let leads =
            |side| 2 * VOTERS.iter().filter(|voter| sides[voter] == Some(side)).count() > VOTERS.len();
        let maps = self.hosts.iter().filter_map(|(node, host)| Some((*node, &host.daemon.as_ref()?.map)));
        let down = |map: &ClusterMap| {
            Vec::from_iter(map.nodes.values().filter(|it| !it.state.is_responsive()).map(|it| it.id))
        };
        let beats = Vec::from_iter(maps.map(|(node, map)| (node, down(map))));
        for (node, host) in &mut self.hosts {
            host.has_control = sides[node].is_some_and(leads);
            let Some(daemon) = host.daemon.as_mut().filter(|_| sides[node].is_some()) else { continue };
            let near = beats.iter().filter(|(other, _)| other != node && sides[other] == sides[node]);
            daemon.heard.extend(near.map(|(other, down)| (*other, (now, !down.contains(node)))));
            if host.has_control {
                host.last_heartbeat = (now, daemon.observation());
            }
        }
        if self.hosts.values().any(|host| host.has_control) {
            self.lead();
        }
        self.hosts.values_mut().try_for_each(|host| host.tick(&mut self.cluster))?;
        self.apply_late_proposals();
        self.drive_transfers();
        self.drive_stops();
        self.cluster.checks.check(now, &self.cluster.map, &self.hosts)
    }

    fn lead(&mut self) {
        let Cluster { now, map, .. } = &self.cluster;
        let observe = |(node, host): (&NodeId, &Host)| {
            let (at, last) = host.last_heartbeat;
            (
                *node,
                NodeObservation {
                    liveness: if now.since(at) < DEAD_AFTER { Liveness::Alive } else { Liveness::Dead },
                    ..last
                },
            )
        };
        self.leader.observe_map(*now, map);
        let decision =
            self.leader.decide(*now, self.cluster.clock(), map, &self.hosts.iter().map(observe).collect());
        self.cluster.counts.faulty_nodes += (decision.down.len() - decision.silent.len()) as u64;
        // Leave out the grants, because no segment has an owner that would activate them.
        let commands = decision
            .commands
            .into_iter()
            .filter(|c| !matches!(c, holdfast_cluster::SingleCommand::Segment(_)));
        for command in commands {
            self.cluster.propose(Command::Batch(vec![command]));
        }
    }
}

fn add_host(node: NodeId) -> Vec<Command> {
    let name = format!("n{node}");
    let new = NewNode { name: name.clone(), address: name.clone(), key: KeyHash([node.0 as u8; 32]) };
    let facts =
        HostCapabilities { cpus: 4, memory_mib: 16_384, qemu: "7.2".into(), ..HostCapabilities::default() };
    let (disk, pool) = (DiskId(node.0.into()), "default".into());
    vec![
        match node.0 {
            1 => Command::Bootstrap { cluster: ClusterId(1), name: "c".into(), first: new },
            _ => Command::Node(NodeCommand::Add(new)),
        },
        Command::Node(NodeCommand::Started { node, boot_nonce: 0, address: name }),
        Command::Disk(DiskCommand::Add {
            disk,
            node,
            size: 10 << 30,
            path: "/disk".into(),
            pool,
            boot_nonce: 1,
        }),
        Command::Node(NodeCommand::SetCapabilities { node, facts: facts.into() }),
    ]
}

fn create_vm(number: u8) -> Command {
    let name = format!("vm{number}");
    let disk = NewDisk {
        name: name.clone(),
        size: 1 << 20,
        copies: 3,
        pool: "default".into(),
        ..NewDisk::default()
    };
    let spec = VmSpec::sized(1, 512).into();
    let (disks, wanted) = (vec![disk.into()], DesiredState::Running);
    Command::Vm(VmCommand::Create(
        NewVm { name, uuid: number.into(), spec, disks, wanted, ..NewVm::default() }.into(),
    ))
}
