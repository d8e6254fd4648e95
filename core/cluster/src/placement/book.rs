//! The rules of a map, with the VMs that they bind. Building the book reads every VM once.
//!
//! The VMs of a keep-together group share their other rules: if one of them must avoid a host, all of them must.

use super::selection::{self, Selection};
use crate::{ClusterMap, CommandError, Rule, RuleKind, Vm};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{string::String, sync::Arc, vec::Vec};
use holdfast_types::{Growing, HostId, VmId};

/// All rules, with an index from each VM to its rules.
#[derive(Debug, Default)]
pub struct RuleBook<'a> {
    /// The rules, ordered by name.
    pub rules: Vec<BoundRule<'a>>,
    /// Each VM with the position of each rule that binds it, sorted.
    bonds: Vec<(VmId, usize)>,
}

/// A rule and the existing VMs that it binds.
#[derive(Debug)]
pub struct BoundRule<'a> {
    pub name: &'a str,
    pub rule: &'a Rule,
    pub members: BTreeMap<VmId, RuleMember<'a>>,
    /// The VMs that have one of the rule's tags, but that it cannot take.
    pub left_out: Vec<&'a Vm>,
    /// The hosts to which the rule limits its VMs, if it does: those that it names, or those now in its domains.
    pub allowed: Option<Arc<BTreeSet<HostId>>>,
}

/// A VM that a rule binds.
#[derive(Clone, Copy, Debug)]
pub struct RuleMember<'a> {
    pub vm: &'a Vm,
    /// The VM that the rule selects: `vm` itself, or another VM of its group.
    pub through: VmId,
    /// True if the rule is strict, and so is the group through which it binds the VM.
    pub is_strict: bool,
}

impl<'a> RuleBook<'a> {
    pub fn new(map: &'a ClusterMap) -> Self {
        if map.rules.is_empty() {
            return Self::default();
        }
        let mut selections = selection::by_name(map, &map.rules);
        selection::add_tagged(map, &mut selections);
        Self::bind(map, selections)
    }

    /// Returns the book of `rules` as it would be if no VM had a tag.
    pub(super) fn without_tags(map: &'a ClusterMap, rules: &'a BTreeMap<String, Growing<Rule>>) -> Self {
        Self::bind(map, selection::by_name(map, rules))
    }

    /// Extends each rule to the groups of its VMs, and indexes the rules by VM.
    fn bind(map: &ClusterMap, selections: Vec<Selection<'a>>) -> Self {
        let groups = selection::groups(&selections);
        let mut book = Self::default();
        for Selection { name, rule, vms, left_out } in &selections {
            let mut members = BTreeMap::new();
            for &vm in vms {
                let member = RuleMember { vm, through: vm.id, is_strict: rule.is_strict };
                members.insert(vm.id, member);

                // A rule for one VM of a keep-together group also binds the other VMs of that group.
                if let Some(group) = groups.get(&vm.id).filter(|_| rule.kind != RuleKind::Together) {
                    let group = &selections[*group];
                    let is_strict = rule.is_strict && group.rule.is_strict;
                    for &vm in &group.vms {
                        members.entry(vm.id).or_insert(RuleMember { vm, is_strict, ..member });
                    }
                }
            }

            book.bonds.extend(members.keys().map(|vm| (*vm, book.rules.len())));
            let allowed = allowed_hosts(map, rule).map(Arc::new);
            book.rules.push(BoundRule { name, rule, members, left_out: left_out.clone(), allowed });
        }

        book.bonds.sort_unstable();
        book
    }

    /// Returns the rules that bind the VM.
    pub fn of(&self, vm: VmId) -> impl Iterator<Item = &BoundRule<'a>> {
        let bonds = &self.bonds[self.bonds.partition_point(|(other, _)| *other < vm)..];
        bonds.iter().take_while(move |(other, _)| *other == vm).map(|(_, rule)| &self.rules[*rule])
    }

    /// Returns the rule that keeps the VM together with others.
    pub fn group_of(&self, vm: VmId) -> Option<&BoundRule<'a>> {
        self.of(vm).find(|bound| bound.rule.kind == RuleKind::Together)
    }
}

impl<'a> BoundRule<'a> {
    /// Returns the VMs that the rule selects, by name or by tag.
    pub fn vms(&self) -> impl Iterator<Item = &'a Vm> {
        self.members.values().filter(|member| member.through == member.vm.id).map(|member| member.vm)
    }

    /// Returns the VMs that the rule selects by name.
    pub fn named_vms(&self) -> impl Iterator<Item = &'a Vm> {
        self.vms().filter(|vm| self.rule.vms.contains(&vm.history))
    }

    /// Returns the hosts to which the rule limits its VMs, if it does.
    pub fn hosts(&self) -> Option<&BTreeSet<HostId>> {
        self.allowed.as_deref()
    }

    /// Returns the running VMs that violate the rule, by host. VMs on a host that is down do not count.
    pub fn offenders(&self, map: &ClusterMap) -> BTreeMap<HostId, Vec<&'a Vm>> {
        self.offenders_at(map, |vm| live_host(map, vm))
    }

    fn offenders_at(
        &self,
        map: &ClusterMap,
        host_of: impl Fn(&Vm) -> Option<HostId>,
    ) -> BTreeMap<HostId, Vec<&'a Vm>> {
        let mut by_host: BTreeMap<HostId, Vec<&Vm>> = BTreeMap::new();
        for vm in self.vms() {
            if let Some(host) = host_of(vm) {
                by_host.entry(host).or_default().push(vm);
            }
        }
        let used = Vec::from_iter(by_host.keys().copied());
        let has_neighbour = |host: HostId| {
            used.iter().any(|other| *other != host && self.rule.is_same_place(map, host, *other))
        };
        by_host.retain(|host, vms| match &self.rule.kind {
            RuleKind::Apart => vms.len() > 1 || has_neighbour(*host),
            RuleKind::Together => used.len() > 1,
            RuleKind::OnlyOn(_) => self.hosts().is_some_and(|hosts| !hosts.contains(host)),
        });
        by_host
    }
}

fn allowed_hosts(map: &ClusterMap, rule: &Rule) -> Option<BTreeSet<HostId>> {
    let RuleKind::OnlyOn(named) = &rule.kind else { return None };
    if rule.domains.is_empty() {
        return Some(named.clone());
    }
    let is_inside = |host: &HostId| map.domain_name(*host).is_some_and(|it| rule.domains.contains(it));
    Some(map.working_hosts().map(|host| host.id).filter(is_inside).collect())
}

fn live_host(map: &ClusterMap, vm: &Vm) -> Option<HostId> {
    vm.run.map(|run| run.host).filter(|host| map.is_responsive(*host))
}

pub(crate) fn migration_target(vm: &Vm) -> Option<HostId> {
    let run = vm.run?;
    let other = vm.migration?;
    Some(if run.loading_memory { run.host } else { other.host })
}

impl ClusterMap {
    /// Refuses a migration that breaks a strict rule, because it was planned on an older map.
    pub(crate) fn check_rules_of_migration(&self, vm: &Vm, host: HostId) -> Result<(), CommandError> {
        self.check_arrival(vm, host, |rule, other| match rule.kind {
            // A group moves one VM at a time, so only its targets must agree.
            RuleKind::Together => migration_target(other),
            RuleKind::Apart | RuleKind::OnlyOn(_) => {
                other.hosts().find(|at| rule.is_same_place(self, *at, host))
            }
        })
    }

    /// Refuses a start that would break a strict rule together with a running migration. Two starts cannot conflict,
    /// because one leader plans both.
    pub(crate) fn check_rules_of_start(&self, vm: &Vm, host: HostId) -> Result<(), CommandError> {
        let arrival = |rule: &Rule, other: &Vm| {
            migration_target(other).filter(|to| rule.is_same_place(self, *to, host))
        };
        let mut strict = self.rules.values().filter(|rule| rule.is_strict && rule.selects(vm));
        if !strict.any(|rule| self.vms.values().any(|other| arrival(rule, other).is_some())) {
            return Ok(());
        }
        self.check_arrival(vm, host, arrival)
    }

    fn has_strict_rule(&self, vm: &Vm) -> bool {
        self.rules.values().any(|rule| rule.is_strict && rule.selects(vm))
    }

    fn check_arrival(
        &self,
        vm: &Vm,
        host: HostId,
        host_of: impl Fn(&Rule, &Vm) -> Option<HostId>,
    ) -> Result<(), CommandError> {
        if !self.has_strict_rule(vm) {
            return Ok(());
        }
        let book = RuleBook::new(self);
        for bound in book.of(vm.id).filter(|it| it.rule.is_strict && it.members[&vm.id].through == vm.id) {
            let offenders = bound.offenders_at(self, |other| match other.id == vm.id {
                true => Some(host),
                false => live_host(self, other).and(host_of(bound.rule, other)),
            });
            if offenders.contains_key(&host) {
                let name = vm.name.clone();
                let rule = bound.name.into();
                return Err(CommandError::BreaksRule { name, rule, host: self.host_name(host) });
            }
        }
        Ok(())
    }
}
