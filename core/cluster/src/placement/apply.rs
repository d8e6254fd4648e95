//! Command handlers for the placement of VMs. None of them starts, stops or moves a VM.

use super::contradictions::{self, RuleFault};
use crate::apply::{Changed, Outcome, check_limit, check_name};
use crate::{
    ClusterMap, CommandError, Home, MAX_RULE_MEMBERS, MAX_RULES, MAX_RULES_PER_TAG, MAX_TAGS, ObjectType,
    Rule, RuleChange, RuleKind, SingleResult, Vm, hosts,
};
use alloc::{collections::BTreeSet, string::String, vec::Vec};
use holdfast_types::{Growing, HostId};

const CHANGED: Outcome = Ok((SingleResult::Done, Changed::Yes));
const UNCHANGED: Outcome = Ok((SingleResult::Done, Changed::No));

pub(super) fn add_rule(map: &mut ClusterMap, name: String, rule: Growing<Rule>) -> Outcome {
    match map.rules.get(&name) {
        Some(old) if *old == rule => return UNCHANGED,
        Some(_) => return Err(CommandError::NameTaken { what: ObjectType::Rule, name }),
        None => check_name("rule", &name)?,
    }
    check_limit("rules", map.rules.len(), MAX_RULES)?;
    store(map, name, rule)
}

pub(super) fn change_rule(map: &mut ClusterMap, name: String, change: &RuleChange) -> Outcome {
    let Some(old) = map.rules.get(&name) else {
        return Err(CommandError::NoSuchName { what: ObjectType::Rule, name });
    };
    let mut rule = Rule { is_strict: change.is_strict.unwrap_or(old.is_strict), ..Rule::clone(old) };
    rule.vms = &(change.vms.as_ref().unwrap_or(&old.vms) | &change.add_vms) - &change.remove_vms;
    rule.tags = &(change.tags.as_ref().unwrap_or(&old.tags) | &change.add_tags) - &change.remove_tags;
    rule.domains.clone_from(change.domains.as_ref().unwrap_or(&old.domains));
    if rule.vms != old.vms {
        let kept = map.vms.values().chain(map.bin.values().filter_map(|entry| entry.vm.as_ref()));
        rule.vms = BTreeSet::from_iter(kept.map(|vm| vm.history).filter(|vm| rule.vms.contains(vm)));
    }
    match (&mut rule.kind, &change.hosts) {
        (RuleKind::OnlyOn(hosts), Some(new)) => hosts.clone_from(new),
        (_, Some(_)) => return Err(CommandError::BadRule { name, fault: RuleFault::TakesNoHosts }),
        (_, None) => {}
    }
    if rule == **old { UNCHANGED } else { store(map, name, rule.into()) }
}

fn store(map: &mut ClusterMap, name: String, rule: Growing<Rule>) -> Outcome {
    if let RuleKind::OnlyOn(hosts) = &rule.kind {
        hosts.iter().try_for_each(|host| map.check_not_tie_breaker(*host))?;
    }
    if let Err(fault) = contradictions::check_domains(map, &rule, &name) {
        return Err(CommandError::BadRule { name, fault });
    }
    check_limit("tags in a rule", rule.tags.len().saturating_sub(1), MAX_TAGS)?;
    for tag in &rule.tags {
        check_name("tag", tag)?;
        let others = map.rules.iter().filter(|(other, rule)| **other != name && rule.tags.contains(tag));
        check_limit("rules for one tag", others.count(), MAX_RULES_PER_TAG)?;
    }

    // A rule can always be relaxed, even if the removal of a host has made it impossible to keep.
    let relaxes =
        map.rules.get(&name).is_some_and(|old| Rule { is_strict: false, ..Rule::clone(old) } == *rule);
    let mut rules = map.rules.clone();
    rules.insert(name.clone(), rule);
    let members: usize = rules.values().map(|rule| rule.vms.len()).sum();
    check_limit("virtual machines in all rules", members.saturating_sub(1), MAX_RULE_MEMBERS)?;
    if !relaxes && let Err(fault) = contradictions::check(map, &rules, &name) {
        return Err(CommandError::BadRule { name, fault });
    }
    map.rules = rules;
    CHANGED
}

pub(super) fn remove_rule(map: &mut ClusterMap, name: String) -> Outcome {
    map.rules.remove(&name).ok_or(CommandError::NoSuchName { what: ObjectType::Rule, name })?;
    CHANGED
}

pub(super) fn rebalance(map: &mut ClusterMap) -> Outcome {
    let balancing = map.vm_balancing.make_mut();
    balancing.is_requested = true;
    balancing.requests += 1;
    map.hosts.values_mut().for_each(|host| host.failed_arrivals = 0);
    for vm in map.vms.values_mut().filter(|vm| vm.failed_migrations > 0) {
        vm.make_mut().failed_migrations = 0;
    }
    CHANGED
}

pub(super) fn recall(map: &mut ClusterMap, host: HostId) -> Outcome {
    if hosts::find(map, host)?.maintenance_since.take().is_none() {
        return UNCHANGED;
    }
    map.vm_balancing.make_mut().requests += 1;
    for vm in map.vms.values_mut().filter(|vm| is_from(vm, host)) {
        let is_away = vm.hosts().any(|other| other != host);
        vm.make_mut().home = is_away.then_some(Home { host, is_recalled: true });
    }
    CHANGED
}

pub(super) fn end_requests(map: &mut ClusterMap, requests: u64) -> Outcome {
    if requests != map.vm_balancing.requests {
        return Err(CommandError::MapChanged);
    }
    map.vm_balancing.make_mut().is_requested = false;
    for home in Vec::from_iter(map.real_vms().filter_map(|vm| vm.awaited_at())) {
        map.change_turn(home, |turn| turn.stranded += 1);
    }
    map.vms.values_mut().filter(|vm| vm.recalled_to().is_some()).for_each(|vm| vm.make_mut().home = None);
    CHANGED
}

/// Records a host that enters maintenance as the home of its VMs. A VM that came here because of another host's
/// maintenance keeps its first home.
pub(crate) fn note_homes(map: &mut ClusterMap, host: HostId) {
    let lives_here = |vm: &Vm| vm.home.is_none() && vm.run.is_some_and(|run| run.host == host);
    for vm in map.vms.values_mut().filter(|vm| lives_here(vm) || is_from(vm, host)) {
        vm.make_mut().home = Some(Home { host, is_recalled: false });
    }
}

/// Forgets the failed migrations of a host's VMs, so that its evacuation gets all attempts. Returns true if there were any.
pub(crate) fn renew_attempts(map: &mut ClusterMap, host: HostId) -> bool {
    if map.format < crate::Format::V0_2 {
        return false;
    }

    let has_failed = |vm: &Vm| vm.failed_migrations > 0 && vm.run.is_some_and(|run| run.host == host);
    let mut has_changed = false;
    for vm in map.vms.values_mut().filter(|vm| has_failed(vm)) {
        vm.make_mut().failed_migrations = 0;
        has_changed = true;
    }
    has_changed
}

pub(crate) fn forget_homes(map: &mut ClusterMap, host: HostId) {
    map.vms.values_mut().filter(|vm| is_from(vm, host)).for_each(|vm| vm.make_mut().home = None);
}

fn is_from(vm: &Vm, host: HostId) -> bool {
    vm.home.is_some_and(|home| home.host == host)
}
