//! Decides whether VMs fit, before a request adds memory or stops a guest in order to start it (docs/design/failover.md#room).
//!
//! The check plays the request on a copy of the map, with the scheduler's own placement and order.

use crate::ha::vms_without_capacity;
use crate::restarts::awaits_exit;
use crate::vms::PendingReason;
use crate::{HostIndex, waits_for_host};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{string::String, vec::Vec};
use holdfast_cluster::{
    ClusterMap, Command, CommandResult, DesiredState, Downtime, NewVm, RuleBook, UnixSeconds, Vm, VmCommand,
    VmExit, VmRun, VmSettings, apply,
};
use holdfast_types::{HostId, VmId};

/// A request that needs room on the hosts.
#[derive(Clone, Copy, Debug)]
pub enum Demand<'a> {
    /// A new VM. It counts as running, even if it is created stopped.
    New(&'a NewVm),
    /// The settings for a VM's next start.
    Settings(&'a Vm, &'a VmSettings),
    /// The guests of these VMs end, and start again with their pending settings.
    Restart(&'a [&'a Vm]),
}

/// The reason why the cluster cannot take a VM.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NoRoom {
    /// No host has reported its capabilities yet.
    NoReport,
    /// No host can run VMs. The text says what the first host lacks.
    NoHypervisor(String),
    /// The VM needs more bytes of memory than the largest host offers.
    Memory { wanted: u64, largest: u64 },
    /// The cluster could no longer restart all VMs after the failure of a host, or of a domain if it spreads over them.
    Failover,
    /// The named VM could not start again.
    StaysOff { name: String, reason: PendingReason },
}

/// Checks that the cluster has room for a request.
///
/// A restart needs a host for each of its VMs. The other requests must not increase the number of VMs that could not
/// restart after a host failure. A single host has no such reserve to keep.
pub fn check_fit(map: &ClusterMap, demand: Demand, clock: UnixSeconds) -> Result<(), NoRoom> {
    let keeps_reserve = match demand {
        Demand::Restart(vms) => return obstacle_to_restart(map, vms).map_or(Ok(()), Err),
        _ if map.all_capabilities().count() < 2 => true,
        Demand::New(new) => holds_now_and_grown(map, |map| keeps_reserve_with_vm(map, new, clock)),
        Demand::Settings(vm, settings) => {
            holds_now_and_grown(map, |map| keeps_reserve_with_settings(map, vm, settings, clock))
        }
    };
    keeps_reserve.then_some(()).ok_or(NoRoom::Failover)
}

fn obstacle_to_restart(map: &ClusterMap, vms: &[&Vm]) -> Option<NoRoom> {
    let (after, blocked) = play_restarts(map, vms);
    // In the worst order, the members that give up memory end last.
    let in_turns = || blocked_in_turns(map, vms, |vm| -growth_mib(vm)).into_iter().next();
    match blocked.into_iter().next().or_else(|| in_turns().map(|(_, vm, reason)| (vm, reason))) {
        Some((vm, reason)) => Some(NoRoom::StaysOff { name: vm.name.clone(), reason }),
        None => displaced_restart(map, vms, &after),
    }
}

fn growth_mib(vm: &Vm) -> i64 {
    i64::from(vm.settings_at_start().memory_mib()) - i64::from(vm.spec.settings.memory_mib())
}

/// Lets the guests of each strict group end one after another, in the ascending order of `key`. Returns each group's
/// first member that would stay off, with its turn from 0.
///
/// A running member holds its group on its host, and may never end. Each member must therefore fit there at once.
fn blocked_in_turns<'a>(
    map: &ClusterMap,
    vms: &[&'a Vm],
    key: impl Fn(&Vm) -> i64,
) -> Vec<(usize, &'a Vm, PendingReason)> {
    let mut vms = vms.to_vec();
    vms.sort_by_key(|vm| key(vm));

    let book = RuleBook::new(map);
    let group_of = |vm: &Vm| book.group_of(vm.id).filter(|it| it.members[&vm.id].is_strict).map(|it| it.name);
    let mut last_turns: BTreeMap<&str, usize> = BTreeMap::new();
    let mut turns: BTreeMap<usize, Vec<&Vm>> = BTreeMap::new();
    for vm in vms {
        let turn =
            group_of(vm).map_or(0, |it| *last_turns.entry(it).and_modify(|turn| *turn += 1).or_default());
        turns.entry(turn).or_default().push(vm);
    }
    if turns.len() < 2 {
        return Vec::new();
    }

    let mut map = map.clone();
    let mut first_blocked = Vec::new();
    let mut blocked_groups = BTreeSet::new();
    for (turn, vms) in turns {
        let (after, blocked) = play_restarts(&map, &vms);
        map = after.map;
        let firsts =
            blocked.into_iter().filter(|(vm, _)| group_of(vm).is_none_or(|it| blocked_groups.insert(it)));
        first_blocked.extend(firsts.map(|(vm, reason)| (turn, vm, reason)));
    }
    first_blocked
}

/// Returns the VMs that could stay off when the guests of all `vms` end, each with its reason.
///
/// Guests take their time, so the VMs that wait for a host start first.
pub(crate) fn staying_off<'a>(map: &ClusterMap, vms: &[&'a Vm]) -> Vec<(&'a Vm, PendingReason)> {
    let map = Forecast::with(map, []).map;
    let mut blocked = play_restarts(&map, vms).1;

    // A group whose first member waits can still move as a whole. A member that has restarted holds it in place.
    let known = BTreeSet::from_iter(blocked.iter().map(|(vm, _)| vm.id));
    let held = blocked_in_turns(&map, vms, growth_mib).into_iter();
    let held = held.filter(|(turn, vm, _)| *turn > 0 && !known.contains(&vm.id));
    blocked.extend(held.map(|(_, vm, reason)| (vm, reason)));
    blocked
}

fn play_restarts<'a>(map: &ClusterMap, vms: &[&'a Vm]) -> (Forecast, Vec<(&'a Vm, PendingReason)>) {
    let mut exited = map.clone();
    for vm in vms {
        exited.vms.insert(vm.id, ended(vm, vm.settings_at_start()).into());
    }
    let after = Forecast::with(&exited, []);

    // Each host's rival is the waiting VM with the highest priority that would start there.
    let mut waiting = Vec::from_iter(map.real_vms().filter(|vm| waits_for_host(map, vm)));
    waiting.sort_by_key(|vm| vm.spec.settings.priority);
    let mut rivals: BTreeMap<HostId, &String> = BTreeMap::new();
    rivals.extend(waiting.into_iter().filter_map(|vm| Some((after.map.vms[&vm.id].run?.host, &vm.name))));

    // The room looks free to an operator, so the reason names the rival.
    let alone = core::cell::LazyCell::new(|| HostIndex::new(&exited));
    let mut blocked = Vec::new();
    for vm in vms {
        let Some(reason) = after.pending.get(&vm.id) else { continue };
        let is_crowded = matches!(
            reason,
            PendingReason::NoHost { .. } | PendingReason::HostFull { .. } | PendingReason::Rule { .. }
        );
        let host = alone.choose_host(&exited.vms[&vm.id]).ok().filter(|_| is_crowded);
        let taken = host.and_then(|host| {
            Some(PendingReason::RoomTaken { host, name: rivals.get(&host).copied()?.clone() })
        });
        blocked.push((*vm, taken.unwrap_or_else(|| reason.clone())));
    }
    (after, blocked)
}

/// Returns a refusal if the restarts of `vms` take the room of an earlier restart that has at least their priority.
fn displaced_restart(map: &ClusterMap, vms: &[&Vm], after: &Forecast) -> Option<NoRoom> {
    let mut earlier = BTreeSet::from_iter(map.real_vms().filter(|vm| awaits_exit(map, vm)).map(|vm| vm.id));
    let provided = HostIndex::new(&after.map);
    for id in vms.iter().map(|vm| vm.id).chain(provided.keepers().map(|(_, vm)| vm.id)) {
        earlier.remove(&id);
    }
    if earlier.is_empty() {
        return None;
    }

    let before = Forecast::with(map, []);
    let hosts = HostIndex::new(&before.map);
    let lowest = vms.iter().map(|vm| vm.spec.settings.priority).min()?;
    let is_displaced = |keeper: &Vm| earlier.contains(&keeper.id) && lowest <= keeper.spec.settings.priority;
    hosts.keepers().filter(|(_, keeper)| is_displaced(keeper)).find_map(|(host, keeper)| {
        let yielding = vms.iter().filter(|vm| vm.spec.settings.priority <= keeper.spec.settings.priority);
        let name = yielding.max_by_key(|vm| after.runs_on(vm.id, host))?.name.clone();
        Some(NoRoom::StaysOff { name, reason: PendingReason::RoomKept { host, name: keeper.name.clone() } })
    })
}

/// Returns true if `check` passes now, and also after the VMs with pending memory have restarted to get it.
fn holds_now_and_grown(map: &ClusterMap, check: impl Fn(&ClusterMap) -> bool) -> bool {
    check(map) && grown(map).as_ref().is_none_or(check)
}

/// Returns the map in which the VMs with pending memory wait to start with it, or `None` if there are none.
fn grown(map: &ClusterMap) -> Option<ClusterMap> {
    let grows = |vm: &Vm| {
        vm.wanted == DesiredState::Running && vm.settings_at_start().memory > vm.spec.settings.memory
    };
    let mut grown = None;
    for vm in map.real_vms().filter(|vm| grows(vm)) {
        let restarting = ended(vm, vm.settings_at_start());
        grown.get_or_insert_with(|| map.clone()).vms.insert(vm.id, restarting.into());
    }
    grown
}

/// Returns true if more of the VMs that `is_counted` selects lack a host in `after` than in `before`: now, after a host
/// failure, or once the VMs with pending memory have restarted.
pub(crate) fn endangers(
    before: &ClusterMap,
    after: &ClusterMap,
    is_counted: impl Fn(VmId) -> bool,
    clock: UnixSeconds,
) -> bool {
    let without_host = |map: &ClusterMap| {
        let forecast = Forecast::with(map, []);
        let at_risk = vms_without_capacity(&forecast.map, clock).map(|(_, left)| left.vm);
        forecast.pending.keys().copied().chain(at_risk).filter(|vm| is_counted(*vm)).count()
    };
    let is_worse = |before: &ClusterMap, after: &ClusterMap| without_host(after) > without_host(before);

    is_worse(before, after)
        || grown(after).is_some_and(|after| is_worse(grown(before).as_ref().unwrap_or(before), &after))
}

fn keeps_reserve_with_vm(map: &ClusterMap, new: &NewVm, clock: UnixSeconds) -> bool {
    let before = Forecast::with(map, []);
    let mut next = before.map.clone();
    let made = NewVm { task: None, checked_after: None, wanted: DesiredState::Running, ..new.clone() };
    // The real command reports why the VM cannot be created.
    let Ok(CommandResult::Vm(id)) = apply(&mut next, Command::Vm(VmCommand::Create(made.into()))) else {
        return true;
    };

    let after = Forecast::with(&next, []);
    match after.pending.get(&id) {
        None => after.is_as_safe_as(&before, clock),
        // A new VM may wait for anything but memory, such as a network that the hosts have yet to get.
        Some(reason) => !reason.is_lack_of_memory(),
    }
}

fn keeps_reserve_with_settings(map: &ClusterMap, vm: &Vm, new: &VmSettings, clock: UnixSeconds) -> bool {
    // Live changes count on both sides. An operator must be able to turn high availability on during an outage.
    let old = vm.settings_at_start().with_live_changes(new);
    let needs_other_hosts = (&new.cpu, new.uefi, new.tpm) != (&old.cpu, old.uefi, old.tpm);
    if new.memory <= old.memory && !needs_other_hosts {
        return true;
    }

    let before = Forecast::with(map, [ended(vm, &old)]);
    let after = Forecast::with(map, [ended(vm, new)]);
    // The change may be the remedy for a VM that cannot start as it is.
    before.pending.contains_key(&vm.id)
        || !after.pending.contains_key(&vm.id) && after.is_as_safe_as(&before, clock)
}

/// Returns the VM as it is when its guest has ended, and it waits for a start with `settings`.
pub(crate) fn ended(vm: &Vm, settings: &VmSettings) -> Vm {
    let exit = vm.run.map(|run| VmExit { host: run.host, ..VmExit::default() });
    let mut ended = Vm {
        wanted: DesiredState::Running,
        run: None,
        migration: None,
        is_stopping: false,
        is_restarting: false,
        pending_config: None,
        ended: exit.or_else(|| vm.ended.clone()),
        ..vm.clone()
    };
    if vm.run.is_some() {
        ended.downtime = Downtime::Interruption;
    }
    *ended.settings_mut() = settings.clone();
    ended
}

/// The result of starting some VMs.
#[derive(Clone, Debug, Default)]
pub struct Starts {
    /// The VMs that find no host.
    pub pending: BTreeMap<VmId, PendingReason>,
    /// The first host or domain whose failure would then leave VMs without a host.
    pub exposed: Option<String>,
}

/// Plays the start of `vms`. Those that run count as having ended, so the result holds for their next starts too.
pub fn play_starts(map: &ClusterMap, vms: &[&Vm], clock: UnixSeconds) -> Starts {
    let mut after = Forecast::with(map, vms.iter().map(|vm| ended(vm, vm.settings_at_start())));
    let started: BTreeSet<VmId> = vms.iter().map(|vm| vm.id).collect();
    after.pending.retain(|vm, _| started.contains(vm));

    // A single host has no reserve to keep.
    let has_reserve = map.all_capabilities().count() > 1 && !vms.is_empty();
    let exposed = vms_without_capacity(&after.map, clock).next().filter(|_| has_reserve);
    let exposed = exposed.map(|(unit, _)| unit.describe(map));
    Starts { pending: after.pending, exposed }
}

/// The cluster as it will be when the VMs that wait for their disks, their turn or their failover have started.
struct Forecast {
    map: ClusterMap,
    /// The VMs that find no host.
    pending: BTreeMap<VmId, PendingReason>,
}

impl Forecast {
    /// Returns the forecast for a map in which `changed` replaces the records of some VMs.
    fn with(map: &ClusterMap, changed: impl IntoIterator<Item = Vm>) -> Self {
        let mut map = map.clone();
        for vm in changed {
            map.vms.insert(vm.id, vm.into());
        }

        let created = Vec::from_iter(map.real_vms().filter(|vm| vm.creation_task.is_some()).cloned());
        for mut vm in created {
            vm.make_mut().creation_task = None;
            map.vms.insert(vm.id, vm);
        }

        let hosts = HostIndex::with_waiting_placed(&map);
        let mut forecast = Self { map: map.clone(), pending: BTreeMap::new() };
        for (id, result) in hosts.waiting.iter() {
            match result {
                Ok(host) => {
                    let mut started = Vm::clone(&map.vms[id]);
                    started.run = Some(VmRun { host: *host, ..VmRun::default() });
                    started.is_stopping = false;
                    started.is_restarting = false;
                    started.ended.iter_mut().for_each(|ended| ended.crashes = 0);
                    forecast.map.vms.insert(*id, started.into());
                }
                Err(reason) => {
                    forecast.pending.insert(*id, reason.clone());
                }
            }
        }
        forecast
    }

    fn runs_on(&self, vm: VmId, host: HostId) -> bool {
        self.map.vms[&vm].run.is_some_and(|run| run.host == host)
    }

    /// Returns true if no more VMs lack a host than in `other`, both now and after a host failure.
    fn is_as_safe_as(&self, other: &Self, clock: UnixSeconds) -> bool {
        let at_risk = vms_without_capacity(&self.map, clock).count();
        self.pending.len() <= other.pending.len()
            && vms_without_capacity(&other.map, clock).take(at_risk).count() == at_risk
    }
}
