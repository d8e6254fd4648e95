//! The rules of a map, with the VMs that they bind. Building the book reads every VM once.
//!
//! The VMs of a keep-together group share their other rules: if one of them must avoid a host, all of them must.

use super::selection::{self, Selection};
use crate::{ClusterMap, CommandError, Rule, RuleKind, Vm};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{string::String, vec::Vec};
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
        Self::bind(selections)
    }

    /// Returns the book of `rules` as it would be if no VM had a tag.
    pub(super) fn without_tags(map: &'a ClusterMap, rules: &'a BTreeMap<String, Growing<Rule>>) -> Self {
        Self::bind(selection::by_name(map, rules))
    }

    /// Extends each rule to the groups of its VMs, and indexes the rules by VM.
    fn bind(selections: Vec<Selection<'a>>) -> Self {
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
            book.rules.push(BoundRule { name, rule, members, left_out: left_out.clone() });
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
    pub fn hosts(&self) -> Option<&'a BTreeSet<HostId>> {
        if let RuleKind::OnlyOn(hosts) = &self.rule.kind { Some(hosts) } else { None }
    }

    /// Returns the running VMs that violate the rule, by host. VMs on a host that is down do not count.
    pub fn offenders(&self, map: &ClusterMap) -> BTreeMap<HostId, Vec<&'a Vm>> {
        self.offenders_at(|vm| live_host(map, vm))
    }

    fn offenders_at(&self, host_of: impl Fn(&Vm) -> Option<HostId>) -> BTreeMap<HostId, Vec<&'a Vm>> {
        let mut by_host: BTreeMap<HostId, Vec<&Vm>> = BTreeMap::new();
        for vm in self.vms() {
            if let Some(host) = host_of(vm) {
                by_host.entry(host).or_default().push(vm);
            }
        }
        let is_split = by_host.len() > 1;
        by_host.retain(|host, vms| match &self.rule.kind {
            RuleKind::Apart => vms.len() > 1,
            RuleKind::Together => is_split,
            RuleKind::OnlyOn(hosts) => !hosts.contains(host),
        });
        by_host
    }
}

fn live_host(map: &ClusterMap, vm: &Vm) -> Option<HostId> {
    vm.run.map(|run| run.host).filter(|host| map.is_responsive(*host))
}

fn migration_target(vm: &Vm) -> Option<HostId> {
    let run = vm.run?;
    let other = vm.migration?;
    Some(if run.loading_memory { run.host } else { other.host })
}

impl ClusterMap {
    /// Refuses a migration that breaks a strict rule, because it was planned on an older map.
    pub(crate) fn check_rules_of_migration(&self, vm: &Vm, host: HostId) -> Result<(), CommandError> {
        self.check_arrival(vm, host, |kind, other| match kind {
            // A group moves one VM at a time, so only its targets must agree.
            RuleKind::Together => migration_target(other),
            RuleKind::Apart | RuleKind::OnlyOn(_) => other.hosts().find(|at| *at == host),
        })
    }

    /// Refuses a start that would break a strict rule together with a running migration. Two starts cannot conflict,
    /// because one leader plans both.
    pub(crate) fn check_rules_of_start(&self, vm: &Vm, host: HostId) -> Result<(), CommandError> {
        let arrival = |other: &Vm| migration_target(other).filter(|to| *to == host);
        if !self.has_strict_rule(vm) || self.vms.values().all(|other| arrival(other).is_none()) {
            return Ok(());
        }
        self.check_arrival(vm, host, |_, other| arrival(other))
    }

    fn has_strict_rule(&self, vm: &Vm) -> bool {
        self.rules.values().any(|rule| rule.is_strict && rule.selects(vm))
    }

    fn check_arrival(
        &self,
        vm: &Vm,
        host: HostId,
        host_of: impl Fn(&RuleKind, &Vm) -> Option<HostId>,
    ) -> Result<(), CommandError> {
        if !self.has_strict_rule(vm) {
            return Ok(());
        }
        let book = RuleBook::new(self);
        for bound in book.of(vm.id).filter(|it| it.rule.is_strict && it.members[&vm.id].through == vm.id) {
            let offenders = bound.offenders_at(|other| match other.id == vm.id {
                true => Some(host),
                false => live_host(self, other).and(host_of(&bound.rule.kind, other)),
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
