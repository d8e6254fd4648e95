//! Who runs which virtual machine: those that are to run and have no process get one, and those whose host is gone get another one on another
//! host. The storage fences the earlier process, so that a host that was taken for dead by mistake does no harm.
//!
//! The same judgement tells people what a machine waits for ([`place`]).

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::cmp::Reverse;
use core::fmt;
use holdfast_cluster::{
    CRASH_RESET_SECONDS, ClusterMap, DesiredState, Format, HostCapabilities, NodeState, SingleCommand, Task,
    TaskId, UnixSeconds, Vm, VmExit, VmExitKind, VmRun,
};
use holdfast_types::{Duration, Growing, NodeId, Time, VmId};

/// How long a host may be silent before its machines are started elsewhere.
pub const TAKEOVER_AFTER: Duration = Duration::from_secs(10);
/// How long a daemon that was stopped on purpose may stay away: an upgrade is quicker, and its machines go on meanwhile.
pub const RESTART_WITHIN: Duration = Duration::from_secs(60);
/// The rest is the host's own.
const MEMORY_PER_CENT: u64 = 90;
/// Seconds between the first crash but one and the next start; they double with each further crash.
const BACKOFF_SECONDS: u64 = 5;
const MAX_BACKOFF_SECONDS: u64 = 300;
/// So many machines are started on a host within so many seconds; the others follow.
const MAX_STARTS_PER_WINDOW: usize = 4;
const START_WINDOW_SECONDS: u64 = 5;

/// Why a virtual machine that is to run has no process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PendingReason {
    /// Its disks are being made.
    Task(TaskId),
    /// It crashed too often, one time soon after the other.
    Backoff {
        /// How often.
        crashes: u32,
        /// When it is started again.
        until: UnixSeconds,
    },
    /// It is to stay on this host, which does not answer.
    HostDown(NodeId),
    /// It is to stay on this host, which is in maintenance.
    Maintenance(NodeId),
    /// No host can run it.
    NoHost {
        /// The memory that it needs, in MiB.
        memory_mib: u32,
        /// Other hosts may have it free, and lack a network of its.
        others_lack_network: bool,
        /// Why hosts cannot run any machine, if that is what is wrong with all.
        lacks: Option<String>,
    },
    /// No host that may run it has this network of its.
    Network {
        /// The network.
        name: String,
        /// It is to stay on its host.
        pinned: bool,
        /// That host, or the first that could run it.
        node: NodeId,
        /// Why that one lacks it.
        why: String,
    },
    /// It boots with UEFI, and no host that may run it has one for guests.
    Uefi {
        /// It is to stay on its host.
        pinned: bool,
        /// That host, or the first that could run it.
        node: NodeId,
    },
}

/// What a host lacks that has no UEFI for guests.
pub(crate) const NO_UEFI: &str = "it has no UEFI for guests: apt-get install ovmf, then restart its daemon";

impl fmt::Display for PendingReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            PendingReason::Task(task) => write!(f, "its disks are being made by task {}", task.0),
            PendingReason::Backoff { crashes, .. } => {
                write!(
                    f,
                    "it ended {crashes} times, one soon after the other: the next start waits longer each time"
                )
            }
            PendingReason::HostDown(node) => write!(f, "it stays on node {node}, which does not answer"),
            PendingReason::Maintenance(node) => write!(f, "it stays on node {node}, which is in maintenance"),
            PendingReason::NoHost { lacks: Some(lacks), .. } => {
                write!(f, "no host can run virtual machines: {lacks}")
            }
            PendingReason::NoHost { memory_mib, others_lack_network: true, .. } => {
                write!(f, "no host with its networks has {memory_mib} MiB of memory free for it")
            }
            PendingReason::NoHost { memory_mib, .. } => {
                write!(f, "no host has {memory_mib} MiB of memory free for it")
            }
            PendingReason::Network { name, pinned: true, node, why } => {
                write!(f, "it stays on node {node}, which lacks network {name}: {why}")
            }
            PendingReason::Network { name, node, why, .. } => {
                write!(f, "no host has network {name}: on node {node} {why}")
            }
            PendingReason::Uefi { pinned: true, node } => write!(f, "it stays on node {node}: {NO_UEFI}"),
            PendingReason::Uefi { node, .. } => write!(f, "no host can boot it; as node {node}: {NO_UEFI}"),
        }
    }
}

/// A machine that gets a process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedStart {
    /// Its name.
    pub name: String,
    /// Where it starts.
    pub node: NodeId,
    /// The host that it had, which does not answer.
    pub failed_host: Option<NodeId>,
    /// What control is told.
    pub command: SingleCommand,
}

/// Since when hosts have been silent.
#[derive(Clone, Debug, Default)]
pub struct VmScheduler {
    down_since: BTreeMap<NodeId, Time>,
}

impl VmScheduler {
    /// Takes note of a map. To be called for each that comes, on every node.
    pub fn observe_map(&mut self, now: Time, map: &ClusterMap) {
        let away = map.nodes.values().filter(|n| !n.state.is_responsive());
        self.down_since = away.map(|n| (n.id, self.down_since.get(&n.id).copied().unwrap_or(now))).collect();
    }

    /// The machines that get a process now. `now` as for [`Hosts::look`].
    pub fn plan(&self, now: Time, clock: UnixSeconds, map: &ClusterMap) -> Vec<PlannedStart> {
        if map.format < Format::VMS {
            return Vec::new();
        }
        let is_due = |vm: &Vm| {
            let has_host = vm.run.is_some_and(|run| {
                !self.is_lost(now, map, run.node)
                    || clock < map.disarmed_until && map.nodes.contains_key(&run.node)
            });
            let waits = vm.wanted != DesiredState::Running || has_host || self.can_roll_back(now, map, vm);
            !waits && place(map, vm, clock).is_ok()
        };
        let mut due: Vec<_> = map.vms.iter().filter(|(_, vm)| is_due(vm)).collect();
        if due.is_empty() {
            return Vec::new();
        }
        due.sort_by_key(|(_, vm)| Reverse(vm.priority));
        let mut next = map.clone();
        let mut starts = Vec::new();
        for (id, vm) in due {
            let Ok(node) = place(&next, vm, clock) else { continue };
            if just_started(&next, node, clock) >= MAX_STARTS_PER_WINDOW {
                continue;
            }
            let expect = vm.run.map(|run| run.process);
            let command = SingleCommand::StartVm { vm: *id, expect, node, now: clock };
            // So that the next one finds less room there.
            if holdfast_cluster::apply(&mut next, command.clone()).is_ok() {
                starts.push(PlannedStart {
                    name: vm.name.clone(),
                    node,
                    failed_host: vm.run.map(|run| run.node),
                    command,
                });
            }
        }
        starts
    }

    /// The machines that are not to run and whose host is gone: nobody there can say any more that they have ended.
    pub fn ended_with_their_host(
        &self,
        now: Time,
        clock: UnixSeconds,
        map: &ClusterMap,
    ) -> Vec<SingleCommand> {
        let not_wanted = map.vms.values().filter(|vm| vm.wanted != DesiredState::Running);
        let lost =
            not_wanted.filter_map(|vm| Some((vm.id, vm.run.filter(|run| self.is_lost(now, map, run.node))?)));
        let end = |(vm, run): (VmId, VmRun)| {
            let why = format!("node {}, where it ran, does not answer", run.node);
            let ended = VmExit { ending: VmExitKind::Stopped, why, node: run.node, at: clock, crashes: 0 };
            SingleCommand::VmEnded { vm, process: run.process, ended: ended.into() }
        };
        lost.map(end).collect()
    }

    /// The tasks whose node is gone or has begun anew meanwhile: what they were to make is given up.
    pub fn lost_tasks(&self, now: Time, clock: UnixSeconds, map: &ClusterMap) -> Vec<SingleCommand> {
        let has_ended = |node: NodeId, run| map.nodes.get(&node).is_none_or(|n| n.incarnation != run);
        let goes_on = map.tasks.values().filter(|task| task.ended.is_none());
        let lost = goes_on.filter(|task| has_ended(task.node, task.run) || self.is_lost(now, map, task.node));
        let end = |task: &Growing<Task>| {
            let error = format!("node {}, which did it, ended meanwhile: begin it again", task.node);
            SingleCommand::EndTask { task: task.id, error, now: clock }
        };
        lost.map(end).collect()
    }

    pub(crate) fn is_lost(&self, now: Time, map: &ClusterMap, node: NodeId) -> bool {
        let patience = match map.nodes.get(&node).map(|n| n.state) {
            None => return true,
            Some(NodeState::Stopped) => RESTART_WITHIN,
            Some(_) => TAKEOVER_AFTER,
        };
        self.down_since.get(&node).is_some_and(|since| now.since(*since) >= patience)
    }
}

/// The host that a machine without a living process is started on now, or what it waits for.
pub fn place(map: &ClusterMap, vm: &Vm, clock: UnixSeconds) -> Result<NodeId, PendingReason> {
    if let Some(task) = vm.creation_task {
        return Err(PendingReason::Task(task));
    }
    if let Some(ended) = vm.ended.as_ref().filter(|ended| ended.crashes > 1) {
        let doubled = BACKOFF_SECONDS << (ended.crashes - 2).min(16);
        let until = UnixSeconds(ended.at.0 + doubled.min(MAX_BACKOFF_SECONDS));
        if clock < until {
            return Err(PendingReason::Backoff { crashes: ended.crashes, until });
        }
    }
    let is_up = |node: &NodeId| {
        let is_up = map.nodes.get(node).is_some_and(|n| n.state == NodeState::Up);
        is_up && !map.maintenance.contains_key(node)
    };
    let home = vm.run.map(|run| run.node).or(vm.ended.as_ref().map(|ended| ended.node));
    // A host that was removed is nobody's home.
    if let Some(home) = home.filter(|home| vm.pinned && map.nodes.contains_key(home)) {
        let lacked = || map.hosts.get(&home).and_then(|host| missing_requirement(map, vm, home, host));
        return match map.maintenance.contains_key(&home) {
            true => Err(PendingReason::Maintenance(home)),
            false if is_up(&home) => lacked().map_or(Ok(home), Err),
            false => Err(PendingReason::HostDown(home)),
        };
    }
    // One that its host refused to start may fare better elsewhere.
    let refused =
        vm.ended.as_ref().filter(|ended| ended.ending == VmExitKind::Refused).map(|ended| ended.node);
    let hosts = || map.hosts.iter().filter(|(node, host)| is_up(node) && host.lacks.is_empty());
    let connected = || hosts().filter(|(node, host)| missing_requirement(map, vm, **node, host).is_none());
    if connected().next().is_none()
        && let Some(lacks) = hosts().find_map(|(node, host)| missing_requirement(map, vm, *node, host))
    {
        return Err(lacks);
    }
    let rooms = connected().map(|(node, host)| (*node, free_mib(map, *node, host)));
    let memory_mib = vm.memory_at_start();
    let fits = rooms.filter(|(_, free)| *free >= u64::from(memory_mib));
    // First where its disks are, then where most room is.
    let best = fits.max_by_key(|(node, free)| (Some(*node) != refused, copies_on(map, vm, *node), *free));
    let others_lack_network = connected().count() < hosts().count();
    best.map(|(node, _)| node).ok_or_else(|| {
        let hosts = || map.hosts.iter().filter(|(node, _)| is_up(node)).map(|(_, host)| host);
        let lacks = hosts().next().filter(|_| hosts().all(|host| !host.lacks.is_empty()));
        let lacks = lacks.map(|host| host.lacks.clone());
        PendingReason::NoHost { memory_mib, others_lack_network, lacks }
    })
}

/// The machines that a host has begun to start. Guests that boot read much and compute much, and each takes longer for the others.
fn just_started(map: &ClusterMap, node: NodeId, clock: UnixSeconds) -> usize {
    let is_new = |run: VmRun| run.node == node && clock.0 < run.since.0 + START_WINDOW_SECONDS;
    map.vms.values().filter(|vm| vm.run.is_some_and(is_new)).count()
}

/// What a host lacks that a machine needs whenever it runs: a network, or a UEFI.
pub(crate) fn missing_requirement(
    map: &ClusterMap,
    vm: &Vm,
    node: NodeId,
    host: &HostCapabilities,
) -> Option<PendingReason> {
    if vm.definition.uefi.is_some() && !host.uefi {
        return Some(PendingReason::Uefi { pinned: vm.pinned, node });
    }
    let networks = vm.definition.interfaces.iter().filter_map(|i| map.networks.get(&i.network));
    let lacked = networks.filter_map(|network| Some((network, host.lacks_bridge(&network.bridge)?))).next();
    lacked.map(|(network, why)| PendingReason::Network {
        name: network.name.clone(),
        pinned: vm.pinned,
        node,
        why,
    })
}

/// The memory of a host that its machines may have together.
pub fn usable_mib(host: &HostCapabilities) -> u64 {
    u64::from(host.memory_mib) * MEMORY_PER_CENT / 100
}

/// What of it no virtual machine has.
pub(crate) fn free_mib(map: &ClusterMap, node: NodeId, host: &HostCapabilities) -> u64 {
    let is_here = |vm: &Vm| {
        vm.run.is_some_and(|run| run.node == node) || vm.migration.is_some_and(|other| other.node == node)
    };
    let here = map.vms.values().filter(|vm| is_here(vm));
    let taken: u64 = here.map(|vm| u64::from(vm.definition.memory_mib)).sum();
    usable_mib(host).saturating_sub(taken)
}

/// How many segments of a machine's disks have a copy on the node.
pub(crate) fn copies_on(map: &ClusterMap, vm: &Vm, node: NodeId) -> usize {
    let segments = vm.definition.disks.iter().flat_map(|disk| map.segments_of(disk.volume));
    segments.filter(|segment| segment.members.iter().any(|copy| copy.node == node)).count()
}

const _: () =
    assert!(MAX_BACKOFF_SECONDS < CRASH_RESET_SECONDS, "else a machine that crashes at once counts as calm");
