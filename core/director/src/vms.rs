//! The VM scheduler. It starts VMs that should run but have no process, and restarts the VMs of lost hosts
//! elsewhere. Storage fences the earlier process, so wrongly declaring a host dead does no harm.
//!
//! [`place`] also explains to users why a VM is pending.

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

/// Time that a host may be down before its VMs are restarted elsewhere.
pub const TAKEOVER_AFTER: Duration = Duration::from_secs(10);
/// Time that a deliberately stopped daemon may stay down before its host's VMs are restarted elsewhere. It is
/// long enough for an upgrade, during which the VMs keep running.
pub const RESTART_WITHIN: Duration = Duration::from_secs(60);
/// Share of a host's memory that VMs may use.
const MEMORY_PER_CENT: u64 = 90;
/// Restart delay after the second consecutive crash. It doubles with each further crash.
const BACKOFF_SECONDS: u64 = 5;
const MAX_BACKOFF_SECONDS: u64 = 300;
/// Maximum number of VM starts per host within `START_WINDOW_SECONDS`. Further starts are delayed.
const MAX_STARTS_PER_WINDOW: usize = 4;
const START_WINDOW_SECONDS: u64 = 5;

/// The reason why a VM that should run has no process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PendingReason {
    /// The task with this ID is still creating the VM's disks.
    Task(TaskId),
    /// The VM crashed several times in quick succession, so its next start is delayed.
    Backoff {
        /// Number of consecutive crashes.
        crashes: u32,
        /// Time of the next start attempt.
        until: UnixSeconds,
    },
    /// The VM is pinned to this host, which is down.
    HostDown(NodeId),
    /// The VM is pinned to this host, which is in maintenance.
    Maintenance(NodeId),
    /// No host can run the VM.
    NoHost {
        /// Memory that the VM needs.
        memory_mib: u32,
        /// True if some hosts were excluded because they lack one of the VM's networks or UEFI firmware. They
        /// may have enough memory.
        others_lack_network: bool,
        /// The reason why the first host cannot run VMs, such as a missing QEMU. Set only if no available
        /// host can run VMs at all.
        lacks: Option<String>,
    },
    /// No eligible host has a network that the VM needs.
    Network {
        /// Name of the missing network.
        name: String,
        /// True if the VM is pinned to its host.
        pinned: bool,
        /// The host that the VM is pinned to, or else the first eligible host.
        node: NodeId,
        /// The reason why `node` lacks the network.
        why: String,
    },
    /// The VM boots with UEFI, and no eligible host has UEFI firmware for guests.
    Uefi {
        /// True if the VM is pinned to its host.
        pinned: bool,
        /// The host that the VM is pinned to, or else the first eligible host.
        node: NodeId,
    },
}

/// Message for a host without UEFI firmware for guests.
pub(crate) const NO_UEFI: &str = "it has no UEFI for guests: apt-get install ovmf, then restart its daemon";

impl fmt::Display for PendingReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            PendingReason::Task(task) => write!(f, "its disks are being created by task {}", task.0),
            PendingReason::Backoff { crashes, .. } => {
                write!(
                    f,
                    "it exited {crashes} times in quick succession: the restart delay increases each time"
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
            PendingReason::Uefi { node, .. } => {
                write!(f, "no host can boot it; for example node {node}: {NO_UEFI}")
            }
        }
    }
}

/// A planned start of a VM.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedStart {
    /// Name of the VM.
    pub name: String,
    /// The node on which the VM starts.
    pub node: NodeId,
    /// The VM's previous host, if this start is a failover.
    pub failed_host: Option<NodeId>,
    /// The command to propose.
    pub command: SingleCommand,
}

/// The VM scheduler, which tracks how long each host has been down.
#[derive(Clone, Debug, Default)]
pub struct VmScheduler {
    down_since: BTreeMap<NodeId, Time>,
}

impl VmScheduler {
    /// Records which hosts are down. Call for every new map, on every node.
    pub fn observe_map(&mut self, now: Time, map: &ClusterMap) {
        let away = map.nodes.values().filter(|n| !n.state.is_responsive());
        self.down_since = away.map(|n| (n.id, self.down_since.get(&n.id).copied().unwrap_or(now))).collect();
    }

    /// Returns the VMs to start now. `now` must use the same clock as [`VmScheduler::observe_map`].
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
            // Apply the start to the scratch map, so that the next VM sees less free memory on this host.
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

    /// Returns `VmEnded` commands for VMs that should stop and whose host is lost. A lost host cannot report
    /// the exit itself.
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
            let ended =
                VmExit { ending: VmExitKind::Stopped, reason: why, node: run.node, at: clock, crashes: 0 };
            SingleCommand::VmEnded { vm, process: run.process, ended: ended.into() }
        };
        lost.map(end).collect()
    }

    /// Returns commands that fail the tasks whose node is lost or has restarted. Their unfinished VMs and
    /// images are deleted.
    pub fn lost_tasks(&self, now: Time, clock: UnixSeconds, map: &ClusterMap) -> Vec<SingleCommand> {
        let has_ended = |node: NodeId, run| map.nodes.get(&node).is_none_or(|n| n.incarnation != run);
        let goes_on = map.tasks.values().filter(|task| task.ended.is_none());
        let lost = goes_on.filter(|task| has_ended(task.node, task.run) || self.is_lost(now, map, task.node));
        let end = |task: &Growing<Task>| {
            let error = format!("node {} stopped while running this task: retry the operation", task.node);
            SingleCommand::EndTask { task: task.id, error, now: clock }
        };
        lost.map(end).collect()
    }

    pub(crate) fn is_lost(&self, now: Time, map: &ClusterMap, node: NodeId) -> bool {
        let patience = match map.nodes.get(&node).map(|n| n.state) {
            None => return true,
            // `down_since` still lists a node that the current decision marks as up.
            Some(NodeState::Up | NodeState::Stopping) => return false,
            Some(NodeState::Stopped) => RESTART_WITHIN,
            Some(NodeState::Down) => TAKEOVER_AFTER,
        };
        self.down_since.get(&node).is_some_and(|since| now.since(*since) >= patience)
    }
}

/// Chooses a host for a VM that has no live process, or returns the reason why the VM is pending.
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
    // A pinned VM may start only on its previous host, unless that host has been removed from the cluster.
    if let Some(home) = home.filter(|home| vm.pinned && map.nodes.contains_key(home)) {
        let lacked = || map.hosts.get(&home).and_then(|host| missing_requirement(map, vm, home, host));
        return match map.maintenance.contains_key(&home) {
            true => Err(PendingReason::Maintenance(home)),
            false if is_up(&home) => lacked().map_or(Ok(home), Err),
            false => Err(PendingReason::HostDown(home)),
        };
    }
    // If the last start failed, prefer a different host.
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
    // Avoid the host on which the last start failed. Then prefer the most copies of the VM's disks, then the
    // most free memory.
    let best = fits.max_by_key(|(node, free)| (Some(*node) != refused, copies_on(map, vm, *node), *free));
    let others_lack_network = connected().count() < hosts().count();
    best.map(|(node, _)| node).ok_or_else(|| {
        let hosts = || map.hosts.iter().filter(|(node, _)| is_up(node)).map(|(_, host)| host);
        let lacks = hosts().next().filter(|_| hosts().all(|host| !host.lacks.is_empty()));
        let lacks = lacks.map(|host| host.lacks.clone());
        PendingReason::NoHost { memory_mib, others_lack_network, lacks }
    })
}

/// Counts the VMs started on `node` in the last `START_WINDOW_SECONDS`. The scheduler limits this number,
/// because booting guests slow each other down.
fn just_started(map: &ClusterMap, node: NodeId, clock: UnixSeconds) -> usize {
    let is_new = |run: VmRun| run.node == node && clock.0 < run.since.0 + START_WINDOW_SECONDS;
    map.vms.values().filter(|vm| vm.run.is_some_and(is_new)).count()
}

/// Checks the host for the UEFI firmware and networks that the VM needs. Returns the first missing
/// requirement.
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

/// Returns the total memory that VMs may use on the host.
pub fn usable_mib(host: &HostCapabilities) -> u64 {
    u64::from(host.memory_mib) * MEMORY_PER_CENT / 100
}

/// Returns the host's usable memory that is not assigned to a VM.
pub(crate) fn free_mib(map: &ClusterMap, node: NodeId, host: &HostCapabilities) -> u64 {
    let is_here = |vm: &Vm| {
        vm.run.is_some_and(|run| run.node == node) || vm.migration.is_some_and(|other| other.node == node)
    };
    let here = map.vms.values().filter(|vm| is_here(vm));
    let taken: u64 = here.map(|vm| u64::from(vm.definition.memory_mib)).sum();
    usable_mib(host).saturating_sub(taken)
}

/// Counts the segments of the VM's disks that have a copy on `node`.
pub(crate) fn copies_on(map: &ClusterMap, vm: &Vm, node: NodeId) -> usize {
    let segments = vm.definition.disks.iter().flat_map(|disk| map.segments_of(disk.volume));
    segments.filter(|segment| segment.members.iter().any(|copy| copy.node == node)).count()
}

const _: () =
    assert!(MAX_BACKOFF_SECONDS < CRASH_RESET_SECONDS, "else a machine that crashes at once counts as calm");
