//! The one check of the placement rules (docs/design/failover.md#rules). Starts, failovers, migrations and all predictions
//! ask [`HostIndex::wishes`] what the rules say about each host for one VM.

use crate::HostIndex;
use crate::host_index::HostLoad;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{string::String, sync::Arc, vec::Vec};
use holdfast_cluster::{BoundRule, MAX_GROUP_VMS, RuleKind, Vm, needed_mib};
use holdfast_types::HostId;

/// The location of a VM that has a process, or that the current plan starts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Position {
    /// The host on which the VM runs, or to which it migrates.
    pub host: HostId,
    /// The source of its migration. The VM stays there if the migration fails.
    pub leaves: Option<HostId>,
}

/// The rules' verdict on one host for one VM.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Verdict<'a> {
    /// The number of breaches of strict rules, and of other rules. Each VM on this host that should be kept apart counts
    /// as one breach. So does each list of allowed hosts that lacks this host. A rule by domain counts each VM in the
    /// host's domain as well, so VMs that must share a domain still avoid each other's hosts.
    pub breaches: (u32, u32),
    /// The name of a breached strict rule, if there is one.
    pub forbidden_by: Option<&'a str>,
    /// The name of a breached rule that is not strict, if there is one.
    pub discouraged_by: Option<&'a str>,
    /// The total weight of the other members of the VM's group that are on this host.
    pub company: usize,
    /// The number of waiting VMs that should be kept apart from this VM, and for which this host is one of few choices.
    pub claims: u32,
}

impl<'a> Verdict<'a> {
    fn breach(&mut self, rule: &'a str, is_strict: bool) {
        match is_strict {
            true => (self.breaches.0, self.forbidden_by) = (self.breaches.0 + 1, Some(rule)),
            false => (self.breaches.1, self.discouraged_by) = (self.breaches.1 + 1, Some(rule)),
        }
    }
}

/// The rules' wishes for one VM, given the positions of all others.
#[derive(Debug, Default)]
pub(crate) struct Wishes<'a> {
    by_host: BTreeMap<HostId, Verdict<'a>>,
    /// The lists of hosts, each with its rule's name and strictness.
    limits: Vec<(Arc<BTreeSet<HostId>>, &'a str, bool)>,
    /// The name and strictness of the VM's group.
    pub group: Option<(&'a str, bool)>,
    /// The other members of the VM's group, with their positions.
    pub companions: Vec<(&'a Vm, Option<Position>)>,
}

impl<'a> Wishes<'a> {
    pub fn at(&self, host: HostId) -> Verdict<'a> {
        let mut verdict = self.by_host.get(&host).copied().unwrap_or_default();
        for (_, rule, is_strict) in self.limits.iter().filter(|(hosts, ..)| !hosts.contains(&host)) {
            verdict.breach(rule, *is_strict);
        }
        verdict
    }

    /// Returns the name and strictness of the VM's group if its other members run, but none of them on this host.
    pub fn group_elsewhere(&self, host: HostId) -> Option<(&'a str, bool)> {
        self.group
            .filter(|_| self.companions.iter().any(|(_, at)| at.is_some()) && self.at(host).company == 0)
    }

    /// Returns a strict rule that forbids the VM to start on the host.
    pub fn forbids_start(&self, host: HostId) -> Option<&'a str> {
        let group = self.group_elsewhere(host).filter(|(_, is_strict)| *is_strict);
        self.at(host).forbidden_by.or(group.map(|(rule, _)| rule))
    }

    /// Returns the strict rules that forbid a start on these hosts, each with one of its hosts.
    pub fn bans(&self, hosts: impl Iterator<Item = HostId>) -> BTreeMap<String, HostId> {
        hosts.filter_map(|host| Some((String::from(self.forbids_start(host)?), host))).collect()
    }

    /// Returns the name of a non-strict rule that the VM would break on the host.
    pub fn broken_at(&self, host: HostId) -> Option<&'a str> {
        self.at(host).discouraged_by.or(self.group_elsewhere(host).map(|(rule, _)| rule))
    }

    /// Returns the name of a strict rule whose list of allowed hosts lacks `host`.
    pub fn excludes(&self, host: HostId) -> Option<&'a str> {
        let mut strict = self.limits.iter().filter(|(.., is_strict)| *is_strict);
        strict.find(|(hosts, ..)| !hosts.contains(&host)).map(|(_, rule, _)| *rule)
    }
}

impl<'a> HostIndex<'a> {
    /// Collects what the placement rules ask for `vm`: the hosts to which it is limited, those that it should avoid, and
    /// those on which its keep-together group runs.
    pub(crate) fn wishes(&self, vm: &Vm) -> Wishes<'a> {
        let mut wishes = Wishes::default();
        for bound in self.rules.of(vm.id) {
            let member = bound.members[&vm.id];

            // `through` is the VM that the rule names. Members that the rule binds through the same VM are not set against
            // each other.
            let others = bound.members.values().filter(|other| other.through != member.through);
            match &bound.rule.kind {
                RuleKind::OnlyOn(_) => wishes
                    .limits
                    .extend(bound.allowed.clone().map(|hosts| (hosts, bound.name, member.is_strict))),
                RuleKind::Apart => {
                    for other in others {
                        match self.position_of(other.vm) {
                            // A migrating VM counts on both its source and its target.
                            Some(position) => {
                                let is_strict = member.is_strict && other.is_strict;
                                let own = position.leaves.into_iter().chain([position.host]);
                                let near = own.clone().flat_map(|host| self.domain_around(bound, host));
                                for host in own.chain(near) {
                                    wishes.by_host.entry(host).or_default().breach(bound.name, is_strict);
                                }
                            }
                            // A VM that waits for its start claims the hosts to which it is limited.
                            None if other.vm.should_run() => {
                                let listed = self
                                    .rules
                                    .of(other.vm.id)
                                    .filter_map(BoundRule::hosts)
                                    .flatten()
                                    .copied();
                                let pinned = self.pinned_host(other.vm);
                                let near =
                                    pinned.into_iter().flat_map(|host| self.domain_around(bound, host));
                                for host in listed.chain(pinned).chain(near) {
                                    wishes.by_host.entry(host).or_default().claims += 1;
                                }
                            }
                            None => {}
                        }
                    }
                }
                RuleKind::Together => {
                    wishes.group = Some((bound.name, member.is_strict));
                    wishes.companions.extend(others.map(|other| (other.vm, self.position_of(other.vm))));
                }
            }
        }

        for (other, at) in wishes.companions.iter().filter_map(|(other, at)| Some((other, (*at)?))) {
            // A VM that cannot move outweighs all others, so that its group gathers around it.
            let weight = if other.spec.settings.high_availability { 1 } else { MAX_GROUP_VMS };
            wishes.by_host.entry(at.host).or_default().company += weight;
        }
        wishes
    }

    /// Returns the hosts that may share a failure domain with `host`, or none if the rule is not by domain.
    pub(crate) fn domain_around(&self, bound: &BoundRule, host: HostId) -> impl Iterator<Item = HostId> {
        let all = bound.rule.by_domain.then(|| self.map.hosts.keys().copied()).into_iter().flatten();
        all.filter(move |other| bound.rule.is_same_place(self.map, host, *other))
    }

    /// Returns true if hosts could start VMs, but strict rules keep this VM off all of them, whatever memory they have.
    pub(crate) fn is_banned_everywhere(&self, vm: &Vm) -> bool {
        let wishes = self.wishes(vm);
        self.usable().next().is_some()
            && self.usable().all(|host| wishes.at(host.host).forbidden_by.is_some())
    }

    /// Returns `None` for a VM that has no process, or whose host is down.
    pub(crate) fn position_of(&self, vm: &Vm) -> Option<Position> {
        if let Some(planned) = self.planned.get(&vm.id) {
            return Some(*planned).filter(|at| !self.failed.contains(&at.host));
        }
        let run = vm.run?;
        let is_up = |host: &HostId| !self.failed.contains(host) && self.map.is_responsive(*host);
        let owner = Some(run.host).filter(is_up);
        let other = vm.migration.map(|it| it.host).filter(is_up);
        let (source, target) = if run.loading_memory { (other, owner) } else { (owner, owner.and(other)) };
        Some(Position { host: target.or(source)?, leaves: target.and(source) })
    }

    /// Returns true if the VMs of the group that wait for a start could join `vm` on the host.
    pub(crate) fn can_start_group(&self, vm: &Vm, wishes: &Wishes, host: &HostLoad) -> bool {
        let waiting = wishes.companions.iter().filter(|(other, at)| at.is_none() && other.should_run());
        let mut needed = needed_mib(self.map.memory_at_start(vm));
        waiting.map(|(other, _)| other).all(|other| {
            needed += needed_mib(self.map.memory_at_start(other));
            needed <= host.free_mib()
                && self.pinned_host(other).is_none_or(|pinned| pinned == host.host)
                && self.obstacle_to_start(other, host).is_none()
        })
    }

    /// Returns the sort key that orders the placement of VMs of equal priority. Groups come first, with their members
    /// adjacent, so that no other VM takes the memory that a group needs.
    pub(crate) fn turn(&self, vm: &Vm) -> (bool, bool, Option<&'a str>) {
        let Wishes { group, companions, .. } = self.wishes(vm);
        let own = self.source_of(vm);
        let has_begun = companions.iter().any(|(_, at)| at.is_some_and(|at| Some(at.host) != own));
        (group.is_none(), !has_begun, group.map(|(name, _)| name))
    }
}
