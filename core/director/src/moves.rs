//! Plans the migrations that no fault forces: those that mend a rule, return a VM after maintenance, or balance the
//! hosts' memory. The plan depends on the map alone; `mover.rs` says when its next move starts.
//!
//! Promise: every move lowers one potential, so no sequence of moves is a circle (docs/design/failover.md#mover).

use crate::HostIndex;
use crate::host_index::HostLoad;
use crate::migration::{Motive, check_can_leave};
use crate::network_faults::NetworkRank;
use crate::rules::{Position, Verdict, Wishes};
use alloc::collections::BTreeMap;
use alloc::{format, string::String, vec::Vec};
use core::cmp::Reverse;
use core::fmt;
use holdfast_cluster::{
    BoundRule, ClusterMap, Host, HostState, MAX_FAILED_MIGRATIONS, UnixSeconds, Vm, needed_mib, usable_mib,
};
use holdfast_types::text::name_some;
use holdfast_types::{HostId, VmId};

/// Largest difference in memory use between two hosts, in thousandths, that causes no move. Half of the moving VM's memory
/// is counted on each host.
const TOLERANCE_PER_MILLE: u64 = 100;
/// Number of recent failures that make a host count as flapping.
const FLAPPING_FAILURES: u32 = 2;
/// Number of consecutive failed migrations to a host after which no further VM moves there. A single VM cannot cause this
/// many failures.
const MAX_FAILED_ARRIVALS: u32 = 2 * MAX_FAILED_MIGRATIONS;

/// A migration that improves the placement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    pub vm: VmId,
    /// Name of the VM.
    pub name: String,
    pub from: HostId,
    pub to: HostId,
    pub purpose: Purpose,
}

/// The reason for a move.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// The move mends the rule of this name.
    Mend(String),
    Return,
    Balance,
}

impl fmt::Display for Purpose {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Mend(rule) => write!(f, "to keep rule {rule}"),
            Self::Return => f.write_str("to return after maintenance"),
            Self::Balance => f.write_str("to balance the memory"),
        }
    }
}

/// Returns the reason why no move starts at present, if the map shows one.
pub fn hold(map: &ClusterMap, clock: UnixSeconds) -> Option<String> {
    if map.is_shut_down() {
        return Some("the cluster is shut down".into());
    }
    if clock < map.disarmed_until {
        return Some("high availability is disarmed".into());
    }
    let absent = expected_hosts(map).find(|host| host.state != HostState::Up)?;
    Some(format!("{} is neither up nor in maintenance", absent.name))
}

/// Returns the hosts whose absence is an outage.
pub(crate) fn expected_hosts(map: &ClusterMap) -> impl Iterator<Item = &Host> {
    map.members()
        .filter(|host| host.incarnation.0 > 0 && host.maintenance_since.is_none() && !map.is_lost(host.id))
}

/// Returns the reason why a host that could run VMs is not used as the target of moves.
pub fn why_avoided(map: &ClusterMap, host: HostId) -> Option<String> {
    if let failures @ MAX_FAILED_ARRIVALS.. = map.hosts.get(&host)?.failed_arrivals {
        return Some(format!("the last {failures} migrations to it have failed"));
    }

    // If the failures have hit all hosts, none is a worse place than another, and a broken rule must not last.
    let reason = why_unstable(map, host)?;
    map.working_hosts().any(|other| why_unstable(map, other.id).is_none()).then_some(reason)
}

fn why_unstable(map: &ClusterMap, host: HostId) -> Option<String> {
    match map.hosts.get(&host)?.recent_failures {
        failures @ FLAPPING_FAILURES.. => Some(format!(
            "it has failed {failures} times, and must first stay up for {} minutes",
            crate::mover::FORGET_AFTER_MINUTES
        )),
        _ => map.quarantine_reason(host),
    }
}

/// Returns the reason why a running VM is never moved automatically.
pub fn why_unmovable(vm: &Vm) -> Option<String> {
    if !vm.spec.settings.high_availability || vm.is_temporary {
        Some("it has no high availability".into())
    } else if vm.has_exhausted_migrations() {
        Some(format!("its last {} migrations have failed", vm.failed_migrations))
    } else if !vm.should_run() || vm.stall.is_some() {
        Some("it is stopping or paused".into())
    } else {
        check_can_leave(vm).err()
    }
}

/// The moves that lead from a map to a better placement, in their order. Migrations in progress count as done.
#[derive(Debug)]
pub struct Plan<'a> {
    hosts: HostIndex<'a>,
    balances: bool,
    /// The hosts that may get VMs.
    targets: Vec<HostId>,
    movable: Vec<&'a Vm>,
}

/// A VM's part of the potential that every move lowers, apart from memory: its rule breaches, its absence from its home
/// host, and its distance from its group.
type Share = ((u32, u32), bool, Reverse<usize>);

impl<'a> Plan<'a> {
    /// Returns the plan. Unless it `balances`, it only mends rules and returns VMs.
    pub fn new(map: &'a ClusterMap, balances: bool) -> Self {
        let mut hosts = HostIndex::new(map);
        for vm in map.real_vms().filter(|vm| vm.migration.is_some()) {
            hosts.finish_migration(vm);
        }
        let usable = hosts.usable().map(|load| load.host);
        let targets = usable.filter(|host| why_avoided(map, *host).is_none()).collect();
        let running = map.real_vms().map(|vm| &**vm).filter(|vm| vm.run.is_some());
        Self { hosts, balances, targets, movable: running.filter(|vm| why_unmovable(vm).is_none()).collect() }
    }

    /// Returns each host that can run VMs, with its assigned and its usable MiB after the moves so far.
    pub fn memory(&self) -> impl Iterator<Item = (HostId, u64, u64)> {
        self.hosts.usable().map(|load| (load.host, load.assigned_mib, usable_mib(load.capabilities)))
    }

    /// Says which VMs break the rule, and whether a migration will mend it. `None` if the rule is kept.
    pub fn describe_breach(&self, rule: &BoundRule, clock: UnixSeconds) -> Option<String> {
        let map = self.hosts.map;
        let offenders = Some(rule.offenders(map)).filter(|offenders| !offenders.is_empty())?;
        let places = offenders.iter().map(|(host, vms)| {
            format!("{} runs {}", map.host_name(*host), name_some(vms.iter().map(|vm| &vm.name), 3))
        });
        let vms = || offenders.values().flatten();
        let outlook = if vms().any(|vm| vm.migration.is_some()) {
            "a migration is under way".into()
        } else if let Some(hold) = hold(map, clock) {
            format!("no VM moves while {hold}")
        } else if vms().any(|vm| why_unmovable(vm).is_none() && self.improvement(vm).is_some()) {
            "a migration will follow".into()
        } else {
            let stays = |vm: &&Vm| Some(format!("{} stays, because {}", vm.name, why_unmovable(vm)?));
            let avoided = |host: &Host| {
                Some(format!("{} gets no VM, because {}", host.name, why_avoided(map, host.id)?))
            };
            let known = vms().find_map(stays).or_else(|| map.working_hosts().find_map(avoided));
            known.unwrap_or_else(|| "no better host can take a VM".into())
        };
        Some(format!("{}; {outlook}", name_some(places, 3)))
    }

    /// Returns the VM's host, or `None` if that host is down, faulty or in maintenance. The mover leaves such VMs alone.
    fn source(&self, vm: &Vm) -> Option<&HostLoad<'a>> {
        self.hosts.host(self.hosts.position_of(vm)?.host).filter(|load| load.is_available)
    }

    /// Returns the host to which the VM should return. Returns `None` once the plan has moved the VM, because any move
    /// ends a recall.
    fn home(&self, vm: &Vm) -> Option<HostId> {
        vm.recalled_to().filter(|_| !self.hosts.planned.contains_key(&vm.id))
    }

    fn share(&self, vm: &Vm, wishes: &Wishes, host: HostId) -> Share {
        let Verdict { breaches, company, .. } = wishes.at(host);
        (breaches, self.home(vm).is_some_and(|home| home != host), Reverse(company))
    }

    fn accepts(&self, vm: &Vm, wishes: &Wishes, to: &HostLoad) -> bool {
        to.free_mib() >= size(vm)
            && self.hosts.network_faults.ranking(self.hosts.map, vm)(to.host) == NetworkRank::Sound
            && self.hosts.obstacle_to_start(vm, to).is_none()
            && self.hosts.check_migration(vm, wishes, to.host, Motive::Improvement).is_ok()
    }

    fn targets(&self) -> impl Iterator<Item = &HostLoad<'a>> {
        self.targets.iter().filter_map(|host| self.hosts.host(*host))
    }

    /// Returns the move that lowers the VM's [`Share`] the most, and the first term of the potential that this move
    /// lowers.
    fn improvement(&self, vm: &Vm) -> Option<(u8, Move)> {
        if self.home(vm).is_none() && self.hosts.rules.of(vm.id).next().is_none() {
            return None;
        }
        let from = self.source(vm)?.host;
        let wishes = self.hosts.wishes(vm);
        let now = self.share(vm, &wishes, from);
        let is_split = wishes.companions.iter().any(|(_, at)| at.is_some_and(|at| at.host != from));
        if now.0 == (0, 0) && !now.1 && !is_split {
            return None;
        }
        let shares = self.targets().map(|to| (self.share(vm, &wishes, to.host), to));
        let mut better = Vec::from_iter(shares.filter(|(then, _)| *then < now));
        better.sort_by_cached_key(|(then, to)| (*then, self.failed_arrivals(to), Reverse(to.free_mib())));
        let (then, to) = better.into_iter().find(|(_, to)| self.accepts(vm, &wishes, to))?;
        let (term, purpose) = match wishes.at(from) {
            here if then.0.0 < now.0.0 => (0, Purpose::Mend(here.forbidden_by?.into())),
            here if then.0 < now.0 => (1, Purpose::Mend(here.discouraged_by?.into())),
            _ if then.1 != now.1 => (2, Purpose::Return),
            _ => (3, Purpose::Mend(wishes.group?.0.into())),
        };
        Some((term, Move { vm: vm.id, name: vm.name.clone(), from, to: to.host, purpose }))
    }

    fn failed_arrivals(&self, to: &HostLoad) -> u32 {
        self.hosts.map.hosts[&to.host].failed_arrivals
    }

    /// Returns the most urgent move that mends a rule or returns a VM. The rest of a partly moved group goes first, then
    /// recalled VMs and small VMs.
    fn mend_or_return(&self) -> Option<Move> {
        let moves = self.movable.iter().filter_map(|vm| Some((*vm, self.improvement(vm)?)));
        let urgency = |vm: &Vm, term| {
            let (is_single, is_whole, _) = self.hosts.turn(vm);
            (term, is_whole, vm.failed_migrations, self.home(vm).is_none(), !is_single, size(vm))
        };
        moves.min_by_key(|(vm, (term, _))| urgency(vm, *term)).map(|(_, (_, planned))| planned)
    }

    /// Returns the move that evens out the memory the most, from the fullest host that has one.
    ///
    /// `fill` is a host's assigned memory in thousandths, with half of the given change added. A move must leave the VM's
    /// `share`, its standing with the placement rules, as it is.
    fn balance(&self) -> Option<Move> {
        // Group the movable VMs by their host, with the fullest host first.
        let mut sources: BTreeMap<_, (&HostLoad, Vec<&Vm>)> = BTreeMap::new();
        for (vm, from) in self.movable.iter().filter_map(|vm| Some((*vm, self.source(vm)?))) {
            let order = (Reverse(fill(from, 0)), from.host);
            let (_, vms) = sources.entry(order).or_insert((from, Vec::new()));
            vms.push(vm);
        }

        let mut targets = Vec::from_iter(self.targets());
        targets.sort_by_key(|to| fill(to, 0));

        // The refuge is the only host that could take over the largest VM. No move may use up that room.
        let refuge = self.last_refuge();

        sources.into_values().find_map(|(from, vms)| {
            let emptier_count =
                targets.partition_point(|to| fill(to, 0) + TOLERANCE_PER_MILLE < fill(from, 0));
            let emptier = &targets[..emptier_count];
            if emptier.is_empty() {
                return None;
            }

            let mut best = None;
            for vm in vms {
                let wishes = self.hosts.wishes(vm);
                let mib = size(vm);
                let current_share = self.share(vm, &wishes, from.host);

                for to in emptier {
                    let gap = fill(from, -(mib as i64)).saturating_sub(fill(to, mib as i64));

                    // Prefer the fewest failed migrations, and then the greatest gain in balance.
                    let rank = (Reverse(vm.failed_migrations + self.failed_arrivals(to)), gap * mib);
                    let takes_refuge = refuge.is_some_and(|(largest, host)| {
                        host == to.host && largest.id != vm.id && to.free_mib() < size(largest) + mib
                    });

                    let is_improvement =
                        gap > TOLERANCE_PER_MILLE && best.is_none_or(|(best_rank, _, _)| rank > best_rank);
                    if is_improvement
                        && !takes_refuge
                        && self.share(vm, &wishes, to.host) == current_share
                        && self.accepts(vm, &wishes, to)
                    {
                        best = Some((rank, vm, to.host));
                    }
                }
            }

            let (_, vm, to) = best?;
            Some(Move { vm: vm.id, name: vm.name.clone(), from: from.host, to, purpose: Purpose::Balance })
        })
    }

    /// Returns the largest running VM with high availability and its failover host, if only one other host has enough free
    /// memory for that VM.
    fn last_refuge(&self) -> Option<(&'a Vm, HostId)> {
        let protected =
            self.hosts.map.real_vms().filter(|vm| vm.run.is_some() && vm.spec.settings.high_availability);
        let largest: &Vm = protected.max_by_key(|vm| size(vm))?;
        let own = self.hosts.position_of(largest)?.host;
        let mut roomy =
            self.hosts.usable().filter(|load| load.host != own && load.free_mib() >= size(largest));
        roomy.next().filter(|_| roomy.next().is_none()).map(|load| (largest, load.host))
    }
}

impl Iterator for Plan<'_> {
    type Item = Move;

    fn next(&mut self) -> Option<Move> {
        let next = self.mend_or_return().or_else(|| self.balances.then(|| self.balance()).flatten())?;
        let vm = &self.hosts.map.vms[&next.vm];
        self.hosts.begin_migration(vm, next.to);
        self.hosts.finish_migration(vm);
        Some(next)
    }
}

impl HostIndex<'_> {
    fn finish_migration(&mut self, vm: &Vm) {
        if let Some(Position { host, leaves: Some(source) }) = self.position_of(vm) {
            self.release(source, vm);
            self.planned.insert(vm.id, Position { host, leaves: None });
        }
    }
}

fn size(vm: &Vm) -> u64 {
    needed_mib(vm.spec.settings.memory_mib())
}

/// Returns the share of the host's memory that is assigned, in thousandths, with half of `change_mib` added.
fn fill(host: &HostLoad, change_mib: i64) -> u64 {
    (2 * host.assigned_mib).saturating_add_signed(change_mib) * 500 / usable_mib(host.capabilities).max(1)
}
