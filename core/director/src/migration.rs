//! Chooses live migration targets and evacuates hosts in maintenance.
//!
//! A guest keeps the virtual hardware that it was started with. The target's QEMU must support that hardware,
//! and its CPU must have the guest's flags. Both conditions are checked before a migration
//! starts.

use crate::host_index::HostLoad;
use crate::moves::why_unmovable;
use crate::network_faults::NetworkRank;
use crate::rules::{Position, Wishes};
use crate::vms::{NO_TPM, NO_UEFI, PendingReason, VmScheduler};
use crate::{HostIndex, waits_for_host};
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt;
use holdfast_cluster::{
    ClusterMap, CommandOf, DesiredState, DiskBus, HostCapabilities, HostState, NewTask, SingleCommand,
    StartGraph, UnixSeconds, Vm, VmCommand, VmExit, VmExitKind, VmRun, VmStall, needed_mib,
};
use holdfast_types::{HostId, Time, VmId};

/// Limit on concurrent migrations in the cluster when hosts are evacuated. More migrations at once would
/// share the network and slow each other down.
const MAX_CONCURRENT_MIGRATIONS: usize = 2;
/// Delay before a failed migration is retried automatically.
const RETRY_DELAY_SECONDS: u64 = 60;

/// The reason why a host cannot take a VM.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// The VM already runs on this host.
    SameHost,
    /// The host is down or shutting down.
    HostDown,
    /// The host is in maintenance.
    Maintenance,
    /// The host cannot run the VM, for example because it lacks QEMU or UEFI firmware.
    Unsupported(String),
    /// The host lacks one of the VM's networks, for the given reason.
    Network(String),
    /// A network of the VM works on the VM's current host, but has an alarm on the target host.
    NetworkBroken,
    /// The host has too little free memory.
    Memory {
        /// Free memory of the host, in MiB.
        free: u64,
        /// Memory that the VM needs together with its QEMU, in MiB.
        needs: u64,
    },
    /// The host's room is kept for the restart of the named VM.
    RoomKept(String),
    /// The host's QEMU is too old for the guest's virtual hardware.
    Qemu {
        /// The host's QEMU version.
        has: String,
        /// The QEMU version that started the VM.
        needs: String,
    },
    /// The host cannot give the guest its CPU, for the given reason.
    Cpu(String),
    /// The VM would break the named placement rule on the target host.
    Rule(String),
    /// The rule of this name keeps the VM together with others, which cannot all follow.
    Group(String),
    /// The rule keeps the VM together with `other`, which cannot migrate at all.
    Companion { rule: String, other: String, why: String },
}

/// The cause of a migration. It decides whether the migration may break a placement rule that is not strict.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Motive {
    /// An operator requests the migration. It must not make the placement worse, because the mover would undo it.
    Request,
    Evacuation,
    /// The mover has planned the migration.
    Improvement,
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Obstacle::SameHost => f.write_str("the VM already runs there"),
            Obstacle::HostDown => f.write_str("it does not answer"),
            Obstacle::Maintenance => f.write_str("it is in maintenance"),
            Obstacle::Unsupported(why) | Obstacle::Network(why) => f.write_str(why),
            Obstacle::NetworkBroken => {
                f.write_str("a network of the VM is broken there; see `holdfast network check`")
            }
            Obstacle::Memory { free, needs } => {
                write!(f, "it has {free} MiB of memory free, but the VM needs {needs}")
            }
            Obstacle::RoomKept(name) => write!(f, "its room is kept for the restart of {name}"),
            Obstacle::Qemu { has, needs } => {
                write!(f, "it has QEMU {has}, but the VM was started with {needs}")
            }
            Obstacle::Rule(rule) => write!(f, "the VM would break rule {rule} there"),
            Obstacle::Group(rule) => write!(f, "the other VMs of rule {rule} cannot follow it there"),
            Obstacle::Companion { rule, other, why } => {
                write!(f, "rule {rule} keeps the VM with {other}, which cannot migrate ({why})")
            }
            Obstacle::Cpu(why) => write!(f, "it {why}"),
        }
    }
}

impl<'a> HostIndex<'a> {
    /// Checks that an operator can migrate a running VM to `host`, together with its [`Self::followers`].
    pub fn can_take(&self, vm: &Vm, host: HostId) -> Result<(), Obstacle> {
        self.check_migration(vm, &self.wishes(vm), host, Motive::Request)
    }

    /// Returns the other VMs of the VM's group that must migrate too if an operator migrates the VM to `host`.
    pub fn followers(&self, vm: &Vm, host: HostId) -> Vec<&'a Vm> {
        let mut rest = self.rest_of_group(vm, &self.wishes(vm), host, Motive::Request).unwrap_or_default();
        rest.retain(|other| !self.waiting.contains_key(&other.id));
        rest
    }

    /// Returns a member of the VM's group whose start is due. The leader may have planned that start beside the VM already.
    pub fn starting_companion(&self, vm: &Vm, clock: UnixSeconds) -> Option<&'a Vm> {
        let is_due = |other: &&Vm| {
            other.run.is_none()
                && self.waiting.contains_key(&other.id)
                && self.place(other, clock).is_ok()
                && !StartGraph::new(self.map).is_waiting(other)
        };
        self.wishes(vm).companions.into_iter().map(|(other, _)| other).find(is_due)
    }

    pub(crate) fn check_migration(
        &self,
        vm: &Vm,
        wishes: &Wishes,
        to: HostId,
        motive: Motive,
    ) -> Result<(), Obstacle> {
        self.can_run(vm, to)?;
        let source = self.source_of(vm);
        let here = source.map(|host| wishes.at(host)).unwrap_or_default();
        let there = wishes.at(to);
        let must_leave = motive == Motive::Evacuation
            || here.forbidden_by.is_some()
            || source.is_some_and(|host| self.map.is_in_maintenance(host));
        let is_worse = !must_leave && there.breaches > here.breaches;
        if let Some(rule) = there.forbidden_by.or(there.discouraged_by.filter(|_| is_worse)) {
            return Err(Obstacle::Rule(rule.into()));
        }

        let needed = needed_mib(vm.spec.settings.memory_mib());
        if let Some(keeper) = self.host(to).and_then(|host| self.keeper_against(vm, host, needed, |_| true)) {
            return Err(Obstacle::RoomKept(keeper.name.clone()));
        }

        match wishes.group_elsewhere(to).filter(|(_, is_strict)| *is_strict || !must_leave) {
            Some((rule, _)) if self.rest_of_group(vm, wishes, to, motive).is_none() => {
                let held = guests_elsewhere(wishes, to).find_map(|(other, _)| {
                    let why = check_can_leave(other).err()?;
                    Some(Obstacle::Companion { rule: rule.into(), other: other.name.clone(), why })
                });
                Err(held.unwrap_or_else(|| Obstacle::Group(rule.into())))
            }
            _ => Ok(()),
        }
    }

    /// Returns the VMs of the group that are not on `to`, if they can all follow `vm` there. A waiting VM follows by its start.
    fn rest_of_group<'w>(
        &self,
        vm: &Vm,
        wishes: &Wishes<'w>,
        to: HostId,
        motive: Motive,
    ) -> Option<Vec<&'w Vm>> {
        let target = self.host(to)?;
        let free = target.free_mib();
        let mut needed = needed_mib(vm.spec.settings.memory_mib());
        let rest = guests_elsewhere(wishes, to).map(|(other, at)| {
            needed += needed_mib(other.spec.settings.memory_mib());
            let may_move = match motive {
                Motive::Request => true,
                Motive::Evacuation => other.spec.settings.high_availability && !is_stranded(self.map, other),
                Motive::Improvement => why_unmovable(other).is_none(),
            };
            let can_arrive = || match self.waiting.contains_key(&other.id) {
                true => self.pinned_host(other).is_none() && self.obstacle_to_start(other, target).is_none(),
                false => check_can_leave(other).is_ok() && self.can_run(other, to).is_ok(),
            };
            let follows = may_move
                && needed <= free
                && self.keeper_against(other, target, needed, |_| true).is_none()
                && at.leaves.is_none()
                && can_arrive()
                && self.wishes(other).at(to).forbidden_by.is_none();
            follows.then_some(other)
        });
        rest.collect()
    }

    /// Returns the host of the VM after the moves that are planned so far.
    pub(crate) fn source_of(&self, vm: &Vm) -> Option<HostId> {
        self.planned.get(&vm.id).map(|at| at.host).or(vm.run.map(|run| run.host))
    }

    /// Checks that the host can run the guest as it is, whatever the rules say.
    fn can_run(&self, vm: &Vm, host_id: HostId) -> Result<(), Obstacle> {
        let map = self.map;
        let source = self.source_of(vm);
        if source == Some(host_id) {
            return Err(Obstacle::SameHost);
        }
        if map.is_tie_breaker(host_id) {
            return Err(Obstacle::Unsupported("it is a tie-breaker, which only votes".into()));
        }

        let is_up = map.hosts.get(&host_id).is_some_and(|n| n.state == HostState::Up);
        let Some(load) = self.host(host_id).filter(|_| is_up) else { return Err(Obstacle::HostDown) };
        let host = load.capabilities;

        if map.is_in_maintenance(host_id) {
            return Err(Obstacle::Maintenance);
        }
        if let Some(fault) = map.hosts.get(&host_id).and_then(|it| it.service.fault) {
            return Err(Obstacle::Unsupported(format!("{fault}")));
        }
        if !host.lacks.is_empty() {
            return Err(Obstacle::Unsupported(host.lacks.clone()));
        }

        match self.missing_requirement(vm, load) {
            Some(PendingReason::Network { name, why, .. }) => {
                return Err(Obstacle::Network(format!("it lacks network {name}: {why}")));
            }
            Some(PendingReason::Tpm { .. }) => return Err(Obstacle::Unsupported(NO_TPM.into())),
            Some(_) => return Err(Obstacle::Unsupported(NO_UEFI.into())),
            None => {}
        }

        let rank = self.network_faults.ranking(map, vm);
        if rank(host_id) == NetworkRank::Broken
            && source.is_some_and(|source| rank(source) != NetworkRank::Broken)
        {
            return Err(Obstacle::NetworkBroken);
        }

        if let Some(needs) = vm.hardware.as_ref().filter(|needs| !has_hardware(host, needs)) {
            return Err(Obstacle::Qemu { has: host.qemu.clone(), needs: needs.clone() });
        }
        host.cpu.can_run(&vm.cpu).map_err(Obstacle::Cpu)?;

        let free = load.free_mib();
        let needs = needed_mib(vm.spec.settings.memory_mib());
        if free < needs {
            return Err(Obstacle::Memory { free, needs });
        }
        Ok(())
    }

    /// Returns the best migration target for the VM, or a message that explains why there is none.
    pub fn migration_target(&self, vm: &Vm) -> Result<HostId, String> {
        self.target(vm, Motive::Request)
    }

    fn target(&self, vm: &Vm, motive: Motive) -> Result<HostId, String> {
        check_can_leave(vm)?;
        let wishes = self.wishes(vm);
        let check = |host| self.check_migration(vm, &wishes, host, motive);
        let suits_group = |host: &HostLoad| self.rest_of_group(vm, &wishes, host.host, motive).is_some();
        let others = || self.all().filter(|host| vm.run.is_none_or(|run| run.host != host.host));
        self.best(vm, &wishes, others(), None, |host| check(host.host).is_ok(), suits_group).ok_or_else(
            || {
                let why =
                    |host_id| Some(format!("{}: {}", self.map.host_name(host_id), check(host_id).err()?));
                match others().filter_map(|host| why(host.host)).collect::<Vec<_>>() {
                    reasons if reasons.is_empty() => "there is no other host".to_string(),
                    reasons => reasons.join("; "),
                }
            },
        )
    }
}

/// Returns the other guests of a VM's group that are not on `host`. A guest that was asked to shut down counts, because it
/// may never obey.
fn guests_elsewhere<'w>(wishes: &Wishes<'w>, host: HostId) -> impl Iterator<Item = (&'w Vm, Position)> {
    let running = wishes.companions.iter().filter_map(|(other, at)| Some((*other, (*at)?)));
    running.filter(move |(other, at)| at.host != host && other.wanted_of_process() != DesiredState::Stopped)
}

/// Checks that the VM's QEMU can send its guest. Returns a message with advice if it cannot.
pub fn check_can_leave(vm: &Vm) -> Result<(), String> {
    match vm.stall {
        Some(VmStall::Unresponsive) => {
            Err(format!("its QEMU does not answer; `holdfast vm reset {}` restarts it", vm.name))
        }
        Some(VmStall::Tpm) => {
            Err("its TPM does not answer; if the storage is healthy, stop and start the VM".into())
        }
        _ if vm.wanted_of_process() == DesiredState::ShutDown => {
            Err(format!("it waits for its guest to shut down; `holdfast vm start {}` cancels that", vm.name))
        }
        // QEMU aborts when it saves a PVSCSI controller that has an unfinished request.
        Some(VmStall::DiskError) if vm.spec.disks.iter().any(|disk| disk.bus == DiskBus::Pvscsi) => {
            Err("a disk error has paused it, and its pvscsi disks cannot migrate until that error is gone"
                .into())
        }
        Some(VmStall::DiskError | VmStall::ThawOverdue | VmStall::Disconnected) | None => Ok(()),
    }
}

/// Returns true if the VM's last migration failed so recently that no automatic migration may start yet.
pub fn has_just_failed(vm: &Vm, clock: UnixSeconds) -> bool {
    // A failure that a wrong clock dated in the future must not delay the VM until then.
    vm.migration_failed.is_some_and(|failed| clock.0.abs_diff(failed.0) < RETRY_DELAY_SECONDS)
}

/// Returns true if the host's QEMU is at least version `hardware`. QEMU supports the virtual hardware of all
/// earlier versions.
pub(crate) fn has_hardware(host: &HostCapabilities, hardware: &str) -> bool {
    let version = |text: &str| {
        let mut numbers = text.split('.').map(|n| n.parse::<u32>().unwrap_or(0));
        (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0))
    };
    version(&host.qemu) >= version(hardware)
}

/// Builds the command that starts a migration. Returns `None` if the VM is not running.
pub fn command<B>(map: &ClusterMap, vm: &Vm, to: HostId, now: UnixSeconds) -> Option<CommandOf<B>> {
    let from = vm.run?;
    let run = map.hosts.get(&from.host)?.incarnation;
    let what = format!(
        "move virtual machine {} from {} to {}",
        vm.name,
        map.host_name(from.host),
        map.host_name(to)
    );
    let task = NewTask { description: what, host: from.host, run, ..NewTask::default() }.into();
    Some(CommandOf::Vm(VmCommand::Migrate { vm: vm.id, expect: from.process, host: to, task, now }))
}

/// The planned destination of a VM whose host is evacuated or fails.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedMigration {
    pub vm: VmId,
    /// Name of the VM.
    pub name: String,
    /// The target host, or the reason why there is none.
    pub to: Result<HostId, String>,
    /// The name of a rule that the VM breaks on its target.
    pub breaks: Option<String>,
}

/// Plans the evacuation of a host. Also serves as a dry run before the host enters maintenance.
///
/// The VMs of the other hosts in maintenance compete for the same room, as they do in the real evacuation.
pub fn evacuation(map: &ClusterMap, host: HostId) -> Vec<PlannedMigration> {
    let sources = Vec::from_iter(map.in_maintenance().filter(|other| *other != host).chain([host]));
    let mut planned = evacuate(map, &sources);
    planned.retain(|it| map.vms[&it.vm].run.is_some_and(|run| run.host == host));
    planned
}

/// Returns the VMs that the evacuation of a host has given up, because their migrations keep failing.
pub fn stranded_on(map: &ClusterMap, host: HostId) -> impl Iterator<Item = &Vm> {
    let here = map.real_vms().filter(move |vm| vm.run.is_some_and(|run| run.host == host));
    here.map(|vm| &**vm).filter(|vm| is_stranded(map, vm))
}

fn is_stranded(map: &ClusterMap, vm: &Vm) -> bool {
    vm.has_exhausted_migrations() && vm.run.is_some_and(|run| map.is_in_maintenance(run.host))
}

/// Plans the evacuation of several hosts together, so that VMs which a rule keeps apart do not get the same target.
///
/// The VMs that wait for a start get their hosts first, because a VM that cannot leave still runs.
fn evacuate(map: &ClusterMap, sources: &[HostId]) -> Vec<PlannedMigration> {
    let is_here = |vm: &&Vm| vm.run.is_some_and(|run| sources.contains(&run.host)) && vm.migration.is_none();
    let here = map.real_vms().map(|vm| &**vm).filter(is_here);
    let mut vms = Vec::from_iter(here.filter(|vm| vm.wanted_of_process() != DesiredState::Stopped));
    if vms.is_empty() {
        return Vec::new();
    }

    // A pinned VM may stay for the whole maintenance. It needs no target, so it must not cost a placement of all waiting VMs.
    let mut hosts = HostIndex::new(map);
    if vms.iter().any(|vm| vm.spec.settings.high_availability) {
        sources.iter().for_each(|source| hosts.exclude(*source));
        hosts = hosts.place_waiting(|vm| waits_for_host(map, vm) && !is_here(&vm));
    }

    vms.sort_by_cached_key(|vm| hosts.turn(vm));
    let targets = Vec::from_iter(vms.iter().map(|vm| match vm.spec.settings.high_availability {
        false => Err(
            "it has no high availability and stays on its host: stop it or migrate it manually".to_string(),
        ),
        true if is_stranded(map, vm) => Err(format!(
            "its last {} migrations have failed; see `holdfast task ls`, and then migrate it manually",
            vm.failed_migrations
        )),
        true => hosts.target(vm, Motive::Evacuation).inspect(|to| hosts.begin_migration(vm, *to)),
    }));
    let plan = |(vm, to): (&Vm, Result<HostId, String>)| {
        let breaks = to.as_ref().ok().and_then(|to| hosts.wishes(vm).broken_at(*to)).map(String::from);
        PlannedMigration { vm: vm.id, name: vm.name.clone(), to, breaks }
    };
    vms.into_iter().zip(targets).map(plan).collect()
}

impl VmScheduler {
    /// Returns the commands that start the next migrations away from hosts in maintenance.
    pub fn migrations(&self, clock: UnixSeconds, map: &ClusterMap) -> Vec<SingleCommand> {
        let under_way = map.vms.values().filter(|vm| vm.migration.is_some()).count();
        if under_way >= MAX_CONCURRENT_MIGRATIONS {
            return Vec::new();
        }

        let start = |planned: PlannedMigration| {
            let vm = map.vms.get(&planned.vm)?;
            let to = planned.to.ok().filter(|_| !has_just_failed(vm, clock))?;
            command(map, vm, to, clock)
        };
        let planned = evacuate(map, &Vec::from_iter(map.in_maintenance())).into_iter();
        planned.filter_map(start).take(MAX_CONCURRENT_MIGRATIONS - under_way).collect()
    }

    /// Returns `VmEnded` commands for migration processes on lost hosts, which cannot report the exit
    /// themselves.
    pub fn lost_migrations(&self, now: Time, clock: UnixSeconds, map: &ClusterMap) -> Vec<SingleCommand> {
        let lost = map.vms.values().filter_map(|vm| {
            let moving = vm.migration?;
            let target =
                vm.run.filter(|_| self.can_roll_back(now, map, vm)).map(|run| (run.process, run.host));
            let other = (moving.process, moving.host);
            // A source whose handover has timed out resumes its guest, and may keep its lease beyond a partition.
            let is_gone = match vm.run.is_some_and(|run| run.loading_memory) {
                true => self.is_guest_lost(now, map, vm, moving.host),
                false => self.is_lost(now, map, moving.host),
            };
            let is_lost = !moving.has_exited && is_gone;
            let (process, host) = target.or(is_lost.then_some(other))?;
            let why = format!("{} does not answer", map.host_name(host));
            let ended = VmExit { ending: VmExitKind::Stopped, reason: why, host, at: clock, crashes: 0 };
            Some(SingleCommand::Vm(VmCommand::Ended { vm: vm.id, process, ended: ended.into() }))
        });
        lost.collect()
    }

    /// Returns true if the VM's migration target was lost while loading memory, and the source process can
    /// resume.
    pub(crate) fn can_roll_back(&self, now: Time, map: &ClusterMap, vm: &Vm) -> bool {
        let is_lost = |run: VmRun| run.loading_memory && self.is_lost(now, map, run.host);
        let source = vm.migration.filter(|source| !source.has_exited);
        vm.run.is_some_and(is_lost)
            && source.is_some_and(|source| !self.is_guest_lost(now, map, vm, source.host))
    }
}
