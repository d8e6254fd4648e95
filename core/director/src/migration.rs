//! Where a machine can go on while it runs, and which ones leave a host that is in maintenance.
//!
//! A guest keeps the hardware that it was started with. So a host can take it only if its QEMU has that hardware and, where the
//! processor itself runs the guest, if it has the same one. That is known before anything moves.

use crate::vms::{NO_UEFI, PendingReason, VmScheduler, copies_on, free_mib, missing_requirement};
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt;
use holdfast_cluster::{
    ClusterMap, CommandOf, DesiredState, Format, HostCapabilities, NewTask, NodeState, SingleCommand,
    UnixSeconds, Vm, VmExit, VmExitKind, VmRun,
};
use holdfast_types::{NodeId, ProcessId, Time, VmId};

/// So many machines leave a host at a time. More would share the same network, and each would take longer.
const MAX_CONCURRENT_MIGRATIONS: usize = 2;
/// After a move that failed, the next one is begun by itself after so long.
const RETRY_DELAY_SECONDS: u64 = 60;

/// Why a machine cannot move to a host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// It is there.
    SameHost,
    /// The host does not answer, or is about to stop.
    HostDown,
    /// The host is in maintenance.
    Maintenance,
    /// The host can run no machine at all.
    Unsupported(String),
    /// It lacks a network of the machine; why.
    Network(String),
    /// It has too little memory free.
    Memory {
        /// What it has, in MiB.
        free: u64,
        /// What the machine has.
        needs: u32,
    },
    /// Its QEMU is too old for the hardware that the guest sees.
    Qemu {
        /// What it has.
        has: String,
        /// With which one the machine was started; empty: that was not kept.
        needs: String,
    },
    /// The guest runs on a processor that the host does not have.
    Processor {
        /// What it has.
        has: String,
        /// What the machine runs on.
        needs: String,
    },
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Obstacle::SameHost => f.write_str("the machine runs there"),
            Obstacle::HostDown => f.write_str("it does not answer"),
            Obstacle::Maintenance => f.write_str("it is in maintenance"),
            Obstacle::Unsupported(why) | Obstacle::Network(why) => f.write_str(why),
            Obstacle::Memory { free, needs } => write!(f, "it has {free} MiB of memory free, not {needs}"),
            Obstacle::Qemu { needs, .. } if needs.is_empty() => f.write_str(
                "the machine was started by an earlier version of Holdfast: stop and start it once",
            ),
            Obstacle::Qemu { has, needs } => {
                write!(f, "it has QEMU {has}, the machine was started with {needs}")
            }
            Obstacle::Processor { has, needs } => {
                write!(f, "the machine runs on {needs}, the host has {has}")
            }
        }
    }
}

/// Whether a host can take a machine that runs.
pub fn can_take(map: &ClusterMap, vm: &Vm, node: NodeId) -> Result<(), Obstacle> {
    let source = vm.run.map(|run| run.node);
    if source == Some(node) {
        return Err(Obstacle::SameHost);
    }
    let is_up = map.nodes.get(&node).is_some_and(|n| n.state == NodeState::Up);
    let Some(host) = map.hosts.get(&node).filter(|_| is_up) else { return Err(Obstacle::HostDown) };
    if map.maintenance.contains_key(&node) {
        return Err(Obstacle::Maintenance);
    }
    if !host.lacks.is_empty() {
        return Err(Obstacle::Unsupported(host.lacks.clone()));
    }
    match missing_requirement(map, vm, node, host) {
        Some(PendingReason::Network { name, why, .. }) => {
            return Err(Obstacle::Network(format!("it lacks network {name}: {why}")));
        }
        Some(_) => return Err(Obstacle::Unsupported(NO_UEFI.into())),
        None => {}
    }
    if vm.hardware.is_empty() || !has_hardware(host, &vm.hardware) {
        return Err(Obstacle::Qemu { has: host.qemu.clone(), needs: vm.hardware.clone() });
    }
    let own = source.and_then(|source| map.hosts.get(&source));
    if let Some(own) = own.filter(|own| processor(own) != processor(host)) {
        return Err(Obstacle::Processor { has: processor(host), needs: processor(own) });
    }
    let (free, needs) = (free_mib(map, node, host), vm.definition.memory_mib);
    if free < u64::from(needs) {
        return Err(Obstacle::Memory { free, needs });
    }
    Ok(())
}

/// A QEMU has the hardware of every earlier one.
fn has_hardware(host: &HostCapabilities, hardware: &str) -> bool {
    let version = |text: &str| {
        let mut numbers = text.split('.').map(|n| n.parse::<u32>().unwrap_or(0));
        (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0))
    };
    version(&host.qemu) >= version(hardware)
}

/// What runs the guests of a host. An emulated processor has what its QEMU can emulate.
fn processor(host: &HostCapabilities) -> String {
    match host.kvm {
        true => host.processor.clone(),
        false => format!("a processor that QEMU {} emulates", host.qemu),
    }
}

/// The best host for a machine that leaves its own, or why there is none.
pub fn target(map: &ClusterMap, vm: &Vm) -> Result<NodeId, String> {
    let others = || map.hosts.keys().filter(|node| vm.run.is_none_or(|run| run.node != **node));
    let free = |node: &NodeId| map.hosts.get(node).map_or(0, |host| free_mib(map, *node, host));
    let can = others().filter(|node| can_take(map, vm, **node).is_ok());
    can.max_by_key(|node| (copies_on(map, vm, **node), free(node))).copied().ok_or_else(|| {
        let why = |node: &NodeId| Some(format!("node {node}: {}", can_take(map, vm, *node).err()?));
        match others().filter_map(why).collect::<Vec<_>>() {
            reasons if reasons.is_empty() => "there is no other host".to_string(),
            reasons => reasons.join("; "),
        }
    })
}

/// What control is told to have a machine move. None: it does not run.
pub fn command<B>(map: &ClusterMap, vm: &Vm, to: NodeId, now: UnixSeconds) -> Option<CommandOf<B>> {
    let from = vm.run?;
    let run = map.nodes.get(&from.node)?.incarnation;
    let what = format!("move virtual machine {} from node {} to node {to}", vm.name, from.node);
    let task = NewTask { what, node: from.node, run, ..NewTask::default() }.into();
    Some(CommandOf::MigrateVm { vm: vm.id, expect: from.process, node: to, task, now })
}

/// A machine on a host in maintenance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedMigration {
    /// Which one.
    pub vm: VmId,
    /// Its name.
    pub name: String,
    /// Where it goes, or why it stays.
    pub to: Result<NodeId, String>,
}

/// Finds a place for one machine after the other, in `next`: each takes its room from those behind it.
pub(crate) fn place_in_order<'a>(
    mut next: ClusterMap,
    vms: impl IntoIterator<Item = &'a Vm>,
    place: impl Fn(&ClusterMap, &Vm) -> Result<NodeId, String>,
    command: impl Fn(&ClusterMap, &Vm, NodeId) -> Option<SingleCommand>,
) -> Vec<PlannedMigration> {
    let leaves = |vm: &Vm| {
        let to = place(&next, vm);
        if let Some(command) = to.as_ref().ok().and_then(|to| command(&next, vm, *to)) {
            let _ = holdfast_cluster::apply(&mut next, command);
        }
        PlannedMigration { vm: vm.id, name: vm.name.clone(), to }
    };
    vms.into_iter().map(leaves).collect()
}

/// Where the machines of a host go when it is in maintenance: asked before, this is what would happen.
pub fn evacuation(map: &ClusterMap, node: NodeId, now: UnixSeconds) -> Vec<PlannedMigration> {
    let is_here = |vm: &&Vm| vm.run.is_some_and(|run| run.node == node) && vm.migration.is_none();
    let here = map.vms.values().map(|vm| &**vm).filter(is_here);
    let here: Vec<&Vm> = here.filter(|vm| vm.wanted == DesiredState::Running).collect();
    if here.is_empty() {
        // The leader asks all the time, and hosts are in maintenance for days.
        return Vec::new();
    }
    let mut next = map.clone();
    next.maintenance.insert(node, now);
    let place = |next: &ClusterMap, vm: &Vm| match vm.pinned {
        true => {
            Err("it was made with --no-ha, and stays on its host: stop it, or move it yourself".to_string())
        }
        false => target(next, vm),
    };
    place_in_order(next, here, place, |next, vm, to| command(next, vm, to, now))
}

impl VmScheduler {
    /// The machines that leave a host in maintenance now.
    pub fn migrations(&self, clock: UnixSeconds, map: &ClusterMap) -> Vec<SingleCommand> {
        let mut commands = Vec::new();
        for node in map.maintenance.keys() {
            let on_their_way = map.vms.values().filter(|vm| vm.migration.is_some()).count();
            let may_try = |leaves: &PlannedMigration| {
                let failed = map.vms.get(&leaves.vm).map_or(0, |vm| vm.migration_failed.0);
                clock.0 >= failed + RETRY_DELAY_SECONDS
            };
            let leaves = evacuation(map, *node, clock).into_iter().filter(may_try);
            let next =
                leaves.filter_map(|leaves| command(map, map.vms.get(&leaves.vm)?, leaves.to.ok()?, clock));
            commands
                .extend(next.take(MAX_CONCURRENT_MIGRATIONS.saturating_sub(on_their_way + commands.len())));
        }
        commands
    }

    /// The ends of moves whose host is gone: nobody there can say any more that its process has ended.
    pub fn lost_migrations(&self, now: Time, clock: UnixSeconds, map: &ClusterMap) -> Vec<SingleCommand> {
        if map.format < Format::MIGRATION {
            return Vec::new();
        }
        let lost = map.vms.values().filter_map(|vm| {
            let moving = vm.migration?;
            let target =
                vm.run.filter(|_| self.can_roll_back(now, map, vm)).map(|run| (run.process, run.node));
            let other = (moving.process, moving.node);
            let is_lost = moving.process != ProcessId::NOBODY && self.is_lost(now, map, moving.node);
            let (process, node) = target.or(is_lost.then_some(other))?;
            let why = format!("node {node} does not answer");
            let ended = VmExit { ending: VmExitKind::Stopped, why, node, at: clock, crashes: 0 };
            Some(SingleCommand::VmEnded { vm: vm.id, process, ended: ended.into() })
        });
        lost.collect()
    }

    /// Whether a machine was on its way to a host that is lost, and the process that it came from can go on.
    pub(crate) fn can_roll_back(&self, now: Time, map: &ClusterMap, vm: &Vm) -> bool {
        let is_lost = |run: VmRun| run.loading_memory && self.is_lost(now, map, run.node);
        let source = vm.migration.filter(|source| source.process != ProcessId::NOBODY);
        vm.run.is_some_and(is_lost) && source.is_some_and(|source| !self.is_lost(now, map, source.node))
    }
}
