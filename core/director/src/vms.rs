//! The VM scheduler. It starts VMs that should run but have no process, and restarts the VMs of lost hosts
//! elsewhere. Storage fences the earlier process, so wrongly declaring a host dead does no harm.
//!
//! [`HostIndex::place`] also explains to users why a VM is pending.

use crate::HostObservation;
use crate::ha::is_silent;
use crate::host_index::{HostIndex, HostLoad};
use crate::migration::Obstacle;
use crate::refuges::Refuges;
use crate::start_order::{StartGate, Waited};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use holdfast_cluster::{
    BackupCommand, CRASH_RESET_SECONDS, ClusterMap, RestoreCommand, SingleCommand, SnapshotCommand, Task,
    TaskCommand, TaskId, UnixSeconds, Vm, VmCommand, VmExit, VmExitKind, VmRun,
};
use holdfast_types::text::name_some;
use holdfast_types::{Duration, Growing, HostId, Time, VmId};

/// The least time that a host gets to return after an outage of the whole cluster. Switch ports and servers do not all
/// come back at once.
const GRACE_AFTER_OUTAGE: Duration = Duration::from_secs(60);
/// Restart delay after the second consecutive crash. It doubles with each further crash.
const BACKOFF_SECONDS: u64 = 5;
const MAX_BACKOFF_SECONDS: u64 = 300;
/// Maximum number of VM starts per host within `START_WINDOW_SECONDS`. Further starts are delayed.
const MAX_STARTS_PER_WINDOW: usize = 4;
const START_WINDOW_SECONDS: u64 = 5;
/// Maximum number of VM exits per decision, so that the batch fits in one log entry.
const MAX_EXITS: usize = 512;

/// The reason why a VM that should run has no process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PendingReason {
    /// The task with this ID is still creating the VM's disks.
    Task(TaskId),
    /// This task is rolling back the VM's disks. `None` means that a rollback, restore or creation was interrupted.
    Rollback(Option<TaskId>),
    /// The VM crashed several times in quick succession, so its next start is delayed.
    Backoff {
        /// Number of consecutive crashes.
        crashes: u32,
        /// Time of the next start attempt.
        until: UnixSeconds,
    },
    /// The VM is pinned to this host, which is down.
    HostDown(HostId),
    /// The VM is pinned to this host, which is in maintenance.
    Maintenance(HostId),
    /// The VM is pinned to `host`, which lacks the memory that the VM needs together with its QEMU.
    HostFull { host: HostId, memory_mib: u64 },
    /// The VM fits only on this host, which an update holds in maintenance and gives up for the VM.
    Update(HostId),
    /// The VM would start on `host`, but the room there is kept for the named VM.
    RoomKept { host: HostId, name: String },
    /// The named VM waits too, and would get the room on `host` first. Only the check of a restart gives this reason.
    RoomTaken { host: HostId, name: String },
    /// No host can run the VM.
    NoHost {
        /// Memory that the VM needs together with its QEMU.
        memory_mib: u64,
        /// The requirement for which some hosts were excluded, such as "KVM". These hosts may have enough memory.
        requirement: Option<&'static str>,
        /// The reason why the first host cannot run VMs, such as a missing QEMU. Set only if no available
        /// host can run VMs at all.
        lacks: Option<String>,
        /// A host that could run the VM after its maintenance.
        in_maintenance: Option<HostId>,
        /// False if all hosts that could run VMs are down.
        is_any_up: bool,
    },
    /// No eligible host has a network that the VM needs.
    Network {
        /// Name of the missing network.
        name: String,
        /// False if the VM must stay on its host.
        high_availability: bool,
        /// The host that the VM is pinned to, or else the first eligible host.
        host: HostId,
        /// The reason why `host` lacks the network.
        why: String,
    },
    /// The VM boots with UEFI, and no eligible host has UEFI firmware for guests.
    Uefi {
        /// False if the VM must stay on its host.
        high_availability: bool,
        /// The host that the VM is pinned to, or else the first eligible host.
        host: HostId,
    },
    /// Strict rules forbid all hosts that could run the VM. `bans` has each such rule with one of these hosts.
    /// `allowed` has the hosts that the rules allow, each with the reason why it cannot take the VM.
    Rule { bans: BTreeMap<String, HostId>, allowed: Vec<(HostId, Obstacle)>, is_pinned: bool },
    /// The VM has a TPM, and no eligible host has the emulator. `host` is the first eligible host.
    Tpm { host: HostId },
    /// Some host has KVM, but no eligible host does. `host` is the first eligible host.
    NoKvm { host: HostId },
    /// The VM keeps the virtual hardware of QEMU version `needs`, and all eligible hosts have an older version.
    OldQemu { host: HostId, needs: String },
    /// No eligible host can run the CPU model that the VM names.
    CpuModel { host: HostId, model: String },
    /// The cluster shuts down, or waits for its hosts.
    ClusterShutdown,
}

/// Message for a host without UEFI firmware for guests.
pub(crate) const NO_UEFI: &str = "it has no UEFI for guests: apt-get install ovmf";
pub(crate) const NO_TPM: &str = "that host has no TPM emulator: apt-get install swtpm";

impl PendingReason {
    /// Returns true if the hosts in service have too little free memory for the VM.
    pub fn is_lack_of_memory(&self) -> bool {
        matches!(
            self,
            Self::NoHost { lacks: None, .. }
                | Self::HostFull { .. }
                | Self::Update(_)
                | Self::RoomKept { .. }
                | Self::RoomTaken { .. }
        )
    }

    /// Returns the reason as text, with the hosts' names from `map`.
    pub fn describe(&self, map: &ClusterMap) -> String {
        let name_of = |host: &HostId| map.host_name(*host);
        match self {
            PendingReason::Task(task) => format!("its disks are being created by task {}", task.0),
            PendingReason::Rollback(Some(task)) if map.prepared_by(*task).is_some() => {
                format!("its guest is being prepared by task {}", task.0)
            }
            PendingReason::Rollback(Some(task)) => {
                format!("its disks are being rolled back by task {}", task.0)
            }
            PendingReason::Rollback(None) => {
                "the rollback, restore or creation of its disks was interrupted; `holdfast status` shows what to do".into()
            }
            PendingReason::Backoff { crashes, .. } => {
                format!(
                    "it exited {crashes} times in quick succession: the restart delay increases each time"
                )
            }
            PendingReason::ClusterShutdown => "it starts when the cluster resumes after its shutdown".into(),
            PendingReason::HostDown(host) => format!("it stays on {}, which does not answer", name_of(host)),
            PendingReason::Maintenance(host) => {
                format!("it stays on {}, which is in maintenance", name_of(host))
            }
            PendingReason::HostFull { host, memory_mib } => format!(
                "it stays on {}, which does not have {memory_mib} MiB of memory free for it and its QEMU; migrate \
                 other VMs away, or run `holdfast vm set VM --ha`",
                name_of(host)
            ),
            PendingReason::Update(host) => {
                format!(
                    "only {} can take it, and the update must first give up that host's maintenance",
                    name_of(host)
                )
            }
            PendingReason::RoomTaken { host, name } => format!(
                "{name} waits for a host and comes first, so it would take the room on {}",
                name_of(host)
            ),
            PendingReason::RoomKept { host, name }
                if map.vm_named(name).is_some_and(|vm| vm.is_restarting) =>
            {
                format!(
                    "the room on {} is kept for {name}, whose restart waits for its guest; \
                 `holdfast vm start {name}` cancels that restart",
                    name_of(host)
                )
            }
            PendingReason::RoomKept { host, name } => format!(
                "the room on {} is kept for {name}, which keeps crashing or is being rolled back; \
                 `holdfast vm stop {name}` frees it",
                name_of(host)
            ),
            PendingReason::NoHost { is_any_up: false, .. } => "no host that could run it is up".into(),
            PendingReason::NoHost { in_maintenance: Some(host), .. } => {
                format!("{} is in maintenance, and no host in service has room for it", name_of(host))
            }
            PendingReason::NoHost { lacks: Some(lacks), .. } => {
                format!("no host can run virtual machines: {lacks}")
            }
            PendingReason::NoHost { memory_mib, requirement, .. } => {
                let with = requirement.map(|what| format!(" with {what}")).unwrap_or_default();
                format!("no host{with} has {memory_mib} MiB of memory free for it and its QEMU")
            }
            PendingReason::NoKvm { host } => {
                format!("no host with KVM can take it, and {} would have to emulate it", name_of(host))
            }
            PendingReason::CpuModel { host, model } => format!(
                "{} cannot run its CPU model {model}; `holdfast vm set VM --cpu cluster` lets it start",
                name_of(host)
            ),
            PendingReason::OldQemu { host, needs } => format!(
                "it keeps the virtual hardware of QEMU {needs}, but {} has an older QEMU: upgrade it, \
                 or run `holdfast vm set VM --upgrade-hardware`",
                name_of(host)
            ),
            PendingReason::Network { name, high_availability: false, host, why } => {
                format!("it stays on {}, which lacks network {name}: {why}", name_of(host))
            }
            PendingReason::Network { name, host, why, .. } => {
                format!("no host has network {name}: on {} {why}", name_of(host))
            }
            PendingReason::Rule { bans, allowed, is_pinned } => describe_bans(map, bans, allowed, *is_pinned),
            PendingReason::Tpm { host } => format!("it cannot start on {}: {NO_TPM}", name_of(host)),
            PendingReason::Uefi { high_availability: false, host } => {
                format!("it stays on {}: {NO_UEFI}", name_of(host))
            }
            PendingReason::Uefi { host, .. } => {
                format!("no host can boot it; for example {}: {NO_UEFI}", name_of(host))
            }
        }
    }
}

fn describe_bans(
    map: &ClusterMap,
    bans: &BTreeMap<String, HostId>,
    allowed: &[(HostId, Obstacle)],
    is_pinned: bool,
) -> String {
    let bans = bans
        .iter()
        .map(|(rule, host)| format!("the strict rule {rule} keeps it off {}", map.host_name(*host)));
    let bans = name_some(bans, 3);
    let rest = if is_pinned { "it has no high availability" } else { "no allowed host can take it" };
    let lift = "`holdfast rule set RULE --no-strict`";
    if allowed.is_empty() {
        return format!("{bans}, and {rest}; {lift} lifts a ban");
    }

    let obstacles =
        name_some(allowed.iter().map(|(host, why)| format!("{}: {why}", map.host_name(*host))), 3);
    format!("{bans}, and {rest} ({obstacles}); remove that obstacle, or lift a ban with {lift}")
}

/// A planned start of a VM.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedStart {
    /// Name of the VM.
    pub name: String,
    /// The host on which the VM starts.
    pub host: HostId,
    /// The VM's previous host, if this start is a failover.
    pub failed_host: Option<HostId>,
    /// `None` if the VM did not wait for its predecessors.
    pub waited: Option<Waited>,
    /// The command to propose.
    pub command: SingleCommand,
}

/// A period during which a host is down.
#[derive(Clone, Copy, Debug)]
struct Absence {
    /// The number of the outage, which distinguishes it from the host's earlier outages.
    outage: u64,
    since: Time,
    /// The time at which the finite leases of its guests have certainly ended.
    lost_at: Time,
}

/// The VM scheduler, which tracks how long each host has been down.
#[derive(Clone, Debug, Default)]
pub struct VmScheduler {
    gate: StartGate,
    absences: BTreeMap<HostId, Absence>,
    /// See [`HostObservation::awaited_since`].
    awaited_since: BTreeMap<HostId, Time>,
    /// The time at which each host last became responsive again.
    returned_at: BTreeMap<HostId, Time>,
    /// The time until which each host may still hold a lease on the other side of a partition. A host whose heartbeats
    /// return with a fault stays down, so its state does not show this.
    silent_until: BTreeMap<HostId, Time>,
    refuges: Refuges,
}

impl VmScheduler {
    /// Records which hosts are down. Call for every new map, on every host.
    pub fn observe_map(&mut self, now: Time, map: &ClusterMap) {
        self.gate.observe_map(now, map);

        let has_returned = |id: &&HostId| map.is_responsive(**id);
        self.returned_at.extend(self.absences.keys().filter(has_returned).map(|id| (*id, now)));

        self.silent_until.retain(|id, until| {
            *until = (*until).min(now + map.takeover_time_of(*id));
            now < *until
        });
        self.silent_until
            .extend(map.hosts.keys().filter(|id| is_silent(map, **id)).map(|id| (*id, Time::NEVER)));

        // A removed host's absence is kept until its takeover time has passed, because its guests may still run.
        self.absences.retain(|id, absence| {
            map.hosts.get(id).map_or(now < absence.lost_at, |host| {
                !host.state.is_responsive() && host.outages == absence.outage
            })
        });

        // One plan serves all hosts of a domain that have gone down together.
        let newly_down =
            map.members().filter(|it| !it.state.is_responsive() && !self.absences.contains_key(&it.id));
        let hit_domains = BTreeSet::from_iter(newly_down.filter_map(|host| map.domain_of(host.id)));
        self.refuges.forget_recovered(map);
        hit_domains.into_iter().for_each(|domain| self.refuges.plan(map, domain));

        for host in map.hosts.values().filter(|host| !host.state.is_responsive()) {
            let absence = self.absences.entry(host.id).or_insert(Absence {
                outage: host.outages,
                since: now,
                lost_at: now,
            });
            absence.lost_at = absence.since + map.takeover_time_of(host.id);
        }
    }

    pub(crate) fn observe_hosts(&mut self, map: &ClusterMap, seen: &BTreeMap<HostId, HostObservation>) {
        self.gate.observe_hosts(map, seen);
        self.awaited_since = seen.iter().filter_map(|(host, it)| Some((*host, it.awaited_since?))).collect();
    }

    /// Returns true if the VM needs a new process.
    pub(crate) fn is_due(&self, now: Time, clock: UnixSeconds, map: &ClusterMap, vm: &Vm) -> bool {
        let has_host = vm.run.is_some_and(|run| !self.is_guest_lost(now, map, vm, run.host))
            || is_held_by_disarming(map, vm, clock);
        vm.should_run() && !has_host && !self.can_roll_back(now, map, vm)
    }

    /// Returns the command that records how long VMs have waited for their predecessors.
    pub(crate) fn count_waits(
        &self,
        now: Time,
        clock: UnixSeconds,
        map: &ClusterMap,
    ) -> Option<SingleCommand> {
        let hosts = core::cell::LazyCell::new(|| HostIndex::new(map));
        let has_room = |vm: &Vm| matches!(hosts.place(vm, clock), Ok(_) | Err(PendingReason::Backoff { .. }));
        self.gate.count(now, map, |vm| self.is_due(now, clock, map, vm), has_room)
    }

    /// Returns the VMs to start now. `now` must use the same clock as [`VmScheduler::observe_map`].
    ///
    /// VMs are placed by priority. Each host takes a limited number of starts at a time, and `self.gate` holds back the
    /// VMs that wait for their predecessors in the start order.
    pub fn plan(&self, now: Time, clock: UnixSeconds, map: &ClusterMap) -> Vec<PlannedStart> {
        let mut due: Vec<_> = map.real_vms().filter(|vm| self.is_due(now, clock, map, vm)).collect();
        if due.is_empty() {
            return Vec::new();
        }

        let mut hosts = HostIndex::new(map);
        hosts.refuges = self.refuges.clone();
        let mut just_started = just_started(map, clock);

        due.sort_by_cached_key(|vm| hosts.start_rank(vm));

        let mut starts = Vec::new();
        let is_open =
            |host: &&HostLoad| just_started.get(&host.host).is_none_or(|n| *n < MAX_STARTS_PER_WINDOW);
        let mut open_hosts: BTreeSet<HostId> = hosts.usable().filter(is_open).map(|host| host.host).collect();

        // A waiting VM is placed only for the sake of the VMs behind it, so drop those at the end of the list.
        while due.pop_if(|vm| self.gate.holds(map, &hosts.start_graph, vm)).is_some() {}
        for vm in due {
            // After a power cut, thousands of VMs wait for their turn. Placing them would only take time.
            if open_hosts.is_empty() && vm.spec.settings.high_availability {
                continue;
            }

            let host_id = match hosts.place(vm, clock) {
                Ok(host_id) => host_id,
                Err(reason) => {
                    // The VM does not start now, whether it gets its room or not.
                    let _ = hosts.keep_room(vm, reason);
                    continue;
                }
            };
            if self.gate.holds(map, &hosts.start_graph, vm) {
                // Reserve the waiting VM's memory. Otherwise VMs with a lower priority would take it during the wait.
                hosts.start(vm, host_id);
                continue;
            }

            let started = just_started.entry(host_id).or_default();
            if *started >= MAX_STARTS_PER_WINDOW {
                continue;
            }
            *started += 1;
            if *started == MAX_STARTS_PER_WINDOW {
                open_hosts.remove(&host_id);
            }

            hosts.start(vm, host_id);
            let expect = vm.run.map(|run| run.process);
            starts.push(PlannedStart {
                name: vm.name.clone(),
                host: host_id,
                waited: Waited::of(map, &hosts.start_graph, vm),
                failed_host: vm.run.map(|run| run.host),
                command: SingleCommand::Vm(VmCommand::Start { vm: vm.id, expect, host: host_id, now: clock }),
            });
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
        let not_wanted = map.vms.values().filter(|vm| !vm.should_run());
        let lost = not_wanted
            .filter_map(|vm| Some((vm.id, vm.run.filter(|run| self.is_guest_lost(now, map, vm, run.host))?)));
        let end = |(vm, run): (VmId, VmRun)| {
            let why = format!("{}, where it ran, does not answer", map.host_name(run.host));
            let ended =
                VmExit { ending: VmExitKind::Stopped, reason: why, host: run.host, at: clock, crashes: 0 };
            SingleCommand::Vm(VmCommand::Ended { vm, process: run.process, ended: ended.into() })
        };
        lost.take(MAX_EXITS).map(end).collect()
    }

    /// Returns commands that fail the tasks whose host is lost or has restarted. Their unfinished VMs and
    /// images are deleted. A restore or a rollback moves to another daemon instead.
    pub fn lost_tasks(&self, now: Time, clock: UnixSeconds, map: &ClusterMap) -> Vec<SingleCommand> {
        let has_ended = |host: HostId, run| map.hosts.get(&host).is_none_or(|n| n.incarnation != run);
        let goes_on = map.tasks.values().filter(|task| task.ended.is_none());
        let lost = goes_on.filter(|task| has_ended(task.host, task.run) || self.is_lost(now, map, task.host));
        let end = |task: &Growing<Task>| {
            let up = map.working_hosts().filter(|host| host.state.is_responsive()).map(|host| host.id);
            let successor = up.min_by_key(|id| *id != task.host);
            if map.may_move_rollback(task) {
                return Some(SingleCommand::Snapshot(SnapshotCommand::MoveRollback {
                    task: task.id,
                    host: successor?,
                }));
            }
            if map.restore_state(task.id).is_some_and(|state| state.may_move()) {
                let command = RestoreCommand::Move { task: task.id, host: successor? };
                return Some(SingleCommand::Backup(BackupCommand::Restoring(command)));
            }
            let host = map.host_name(task.host);
            let error = format!("{host} stopped while running this task: retry the operation");
            Some(SingleCommand::Task(TaskCommand::failure(map.format, task.id, error, "host-lost", clock)))
        };
        lost.filter_map(end).collect()
    }

    /// Returns true if a VM's guest on `host` has certainly lost its lease. Behind a partition, a guest keeps its lease
    /// while its disks work on that side. A replacement process could not use those disks anyway.
    pub(crate) fn is_guest_lost(&self, now: Time, map: &ClusterMap, vm: &Vm, host: HostId) -> bool {
        let was_away = |id| {
            self.absences.contains_key(&id)
                || self.returned_at.get(&id).is_some_and(|at| now.since(*at) < map.takeover_time_of(host))
        };
        let was_silent =
            is_silent(map, host) || self.silent_until.get(&host).is_some_and(|until| now < *until);
        let may_run_on =
            map.may_hold_endless_lease(host, vm) || was_silent && map.may_run_beyond_partition(vm, was_away);
        let is_off = map.hosts.get(&host).is_some_and(|host| host.is_confirmed_off);
        self.is_lost(now, map, host) && (is_off || !may_run_on)
    }

    pub(crate) fn is_lost(&self, now: Time, map: &ClusterMap, id: HostId) -> bool {
        let grace = GRACE_AFTER_OUTAGE.max(map.takeover_time());
        let has_grace = self.awaited_since.get(&id).is_some_and(|since| now < *since + grace);
        match (map.hosts.get(&id), self.absences.get(&id)) {
            // `absences` still lists a host that the current decision marks as up.
            (Some(host), _) if host.state.is_responsive() => false,
            (Some(host), _) if host.is_confirmed_off => true,
            (Some(host), _) if has_grace && !host.is_expelled => false,
            (_, Some(absence)) => now >= absence.lost_at,
            (host, None) => host.is_none(),
        }
    }
}

/// Returns true if the VM stays on its host even if that fails, because high availability is disarmed.
pub(crate) fn is_held_by_disarming(map: &ClusterMap, vm: &Vm, clock: UnixSeconds) -> bool {
    clock < map.disarmed_until && vm.run.is_some_and(|run| !map.is_former_member(run.host))
}

/// Returns the reason for a delay if the VM has crashed repeatedly and must not restart yet.
pub(crate) fn restart_delay(vm: &Vm, clock: UnixSeconds) -> Option<PendingReason> {
    let ended = vm.ended.as_ref().filter(|ended| ended.crashes > 1)?;
    let doubled = BACKOFF_SECONDS << (ended.crashes - 2).min(16);
    let until = UnixSeconds(ended.at.0 + doubled.min(MAX_BACKOFF_SECONDS));
    // An exit in the future was dated by a wrong clock, and must not delay the VM until then.
    (clock < until && until.0 - clock.0 <= MAX_BACKOFF_SECONDS)
        .then_some(PendingReason::Backoff { crashes: ended.crashes, until })
}

/// Counts the VMs started on each host in the last `START_WINDOW_SECONDS`. The scheduler limits this number,
/// because booting guests slow each other down. Starts that a wrong clock dated in the future do not count.
fn just_started(map: &ClusterMap, clock: UnixSeconds) -> BTreeMap<HostId, usize> {
    let mut counts = BTreeMap::new();
    let runs = map.vms.values().filter_map(|vm| vm.run);
    for run in runs.filter(|run| clock.0.abs_diff(run.since.0) < START_WINDOW_SECONDS) {
        *counts.entry(run.host).or_default() += 1;
    }
    counts
}

const _: () =
    assert!(MAX_BACKOFF_SECONDS < CRASH_RESET_SECONDS, "else a machine that crashes at once counts as calm");
