//! Refuses a rule that could not be kept even if every host were up and empty. Preferences count too, because
//! their alarm would never end.
//!
//! Each rule that keeps VMs apart is checked by itself. Checking several at once would be graph colouring.
//!
//! Only the VMs that rules name can cause a refusal. Those with a rule's tag come and go, so their contradictions are
//! reported instead (docs/design/failover.md#tags-and-domains). So are those that arise when a host changes its failure domain.

use crate::{
    BoundRule, ClusterMap, MAX_APART_VMS, MAX_GROUP_VMS, MAX_RULE_MEMBERS, Rule, RuleBook, RuleKind, Vm,
};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{string::String, vec::Vec};
use holdfast_types::{Growing, HostId, text::name_some};
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// The reason why a rule is refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Error)]
pub enum RuleFault {
    #[error("it needs {min} to {max} different virtual machines, but has {given}")]
    VmCount { given: usize, min: usize, max: usize },
    #[error("it names no host of the cluster")]
    NeedsHosts,
    #[error("only a rule of the kind only-on has hosts")]
    TakesNoHosts,
    #[error("rule {other} already keeps {vm} together with others, and a VM can have only one such rule")]
    SecondGroup { vm: String, other: String },
    #[error("rule {apart} would keep {vms} apart, and rule {together} would keep them together")]
    ApartAndTogether { vms: String, apart: String, together: String },
    #[error("the rules {rules} would leave no host for {vm}")]
    NoHostLeft { vm: String, rules: String },
    #[error(
        "rule {apart} would keep {vms} VMs apart, but the hosts on which they may run suffice for {hosts}"
    )]
    TooFewHosts { apart: String, vms: usize, hosts: usize },
    #[error(
        "rule {apart} would keep {vms} VMs in different failure domains, but the domains in which they may run suffice \
         for {domains}"
    )]
    TooFewDomains { apart: String, vms: usize, domains: usize },
    #[error("no host that can run VMs is in the failure domain {domain}")]
    NoSuchDomain { domain: String },
    #[error("only a rule of the kind only-on has failure domains, and it then names no hosts")]
    TakesNoDomains,
    #[error("only a rule of the kind apart can be by domain")]
    NotByDomain,
}

/// Checks that the rule's kind allows its use of failure domains, and that the domains which it newly names exist.
pub(super) fn check_domains(map: &ClusterMap, rule: &Rule, name: &str) -> Result<(), RuleFault> {
    if rule.by_domain && rule.kind != RuleKind::Apart {
        return Err(RuleFault::NotByDomain);
    }
    if !rule.domains.is_empty() && rule.kind != RuleKind::OnlyOn(BTreeSet::new()) {
        return Err(RuleFault::TakesNoDomains);
    }

    let is_new = |domain: &&String| map.rules.get(name).is_none_or(|old| !old.domains.contains(*domain));
    let unknown = rule.domains.iter().filter(is_new).find(|it| !map.domains_for_vms().contains(it.as_str()));
    unknown.map_or(Ok(()), |domain| Err(RuleFault::NoSuchDomain { domain: domain.clone() }))
}

/// Checks the rule `name`, and those that share a VM with it.
pub(super) fn check(
    map: &ClusterMap,
    rules: &BTreeMap<String, Growing<Rule>>,
    name: &str,
) -> Result<(), RuleFault> {
    let working = BTreeSet::from_iter(map.working_hosts().map(|host| host.id));
    let (min, max) = match &rules[name].kind {
        RuleKind::Apart => (2, MAX_APART_VMS),
        RuleKind::Together => (2, MAX_GROUP_VMS),
        RuleKind::OnlyOn(hosts) if hosts.is_disjoint(&working) && rules[name].domains.is_empty() => {
            return Err(RuleFault::NeedsHosts);
        }
        RuleKind::OnlyOn(_) => (1, MAX_RULE_MEMBERS),
    };
    let given = rules[name].vms.len();
    if given > max || given < min && rules[name].tags.is_empty() {
        return Err(RuleFault::VmCount { given, min, max });
    }

    let book = RuleBook::without_tags(map, rules);
    book.rules
        .iter()
        .filter(|bound| bound.name == name)
        .try_for_each(|bound| check_members(map, &book, bound))
}

impl RuleBook<'_> {
    /// Returns sentences that say why a rule cannot be kept with the present tags and domains, or leaves VMs out.
    pub fn conflicts(&self, map: &ClusterMap, bound: &BoundRule) -> Vec<String> {
        let name = bound.name;
        let mut conflicts = Vec::new();
        if (!bound.rule.tags.is_empty() || bound.rule.uses_domains())
            && let Err(fault) = check_members(map, self, bound)
        {
            let effect = if bound.rule.is_strict { "VMs may stay off" } else { "It will stay broken" };
            conflicts.push(alloc::format!(
                "Rule {name} cannot be kept: {fault}. {effect} if all of them are to run."
            ));
        }

        if !bound.left_out.is_empty() {
            let vms = name_some(bound.left_out.iter().map(|vm| &vm.name), 8);
            let why = match bound.rule.kind {
                RuleKind::Together => alloc::format!(
                    "A VM can be in one group of at most {MAX_GROUP_VMS}, and in none with a VM from which a rule keeps it apart by name"
                ),
                _ => {
                    alloc::format!("It keeps at most {MAX_APART_VMS} VMs apart, and no two of the same group")
                }
            };
            conflicts.push(alloc::format!("Rule {name} leaves out {vms}. {why}."));
        }
        conflicts
    }
}

/// Checks that the VMs of a rule can keep it together with their other rules.
fn check_members(map: &ClusterMap, book: &RuleBook, checked: &BoundRule) -> Result<(), RuleFault> {
    let name = checked.name;
    let working = BTreeSet::from_iter(map.working_hosts().map(|host| host.id));
    let allowed_hosts = |vm: &Vm| {
        let may_run_on =
            |host: &HostId| book.of(vm.id).filter_map(BoundRule::hosts).all(|it| it.contains(host));
        Vec::from_iter(working.iter().copied().filter(may_run_on))
    };

    // Each VM of the rule needs an allowed host, and may be in one group only. Collect their keep-apart rules too.
    let mut apart = BTreeMap::new();
    for vm in checked.vms() {
        let rules_of_kind = |kind: RuleKind| book.of(vm.id).filter(move |bound| bound.rule.kind == kind);
        if checked.rule.kind == RuleKind::Together
            && let Some(other) = rules_of_kind(RuleKind::Together).find(|other| other.name != name)
        {
            return Err(RuleFault::SecondGroup { vm: vm.name.clone(), other: other.name.into() });
        }
        if allowed_hosts(vm).is_empty() {
            let limits = book.of(vm.id).filter(|bound| bound.rule.kind != RuleKind::Apart);
            return Err(RuleFault::NoHostLeft {
                vm: vm.name.clone(),
                rules: name_some(limits.map(|it| it.name), 8),
            });
        }
        apart.extend(rules_of_kind(RuleKind::Apart).map(|bound| (bound.name, bound)));
    }

    // Two VMs of a keep-apart rule must not be in the same keep-together group.
    for (apart_name, bound) in apart {
        let mut groups = BTreeMap::new();
        for (vm, group) in bound.vms().filter_map(|vm| Some((&vm.name, book.group_of(vm.id)?.name))) {
            if let Some(first) = groups.insert(group, vm) {
                let vms = alloc::format!("{first} and {vm}");
                return Err(RuleFault::ApartAndTogether {
                    vms,
                    apart: apart_name.into(),
                    together: group.into(),
                });
            }
        }

        // Each VM of a keep-apart rule needs a host of its own, or a domain.
        let choices = Vec::from_iter(bound.vms().map(allowed_hosts));
        let vms = choices.len();
        if bound.rule.by_domain && vms > 1 {
            let domains_of =
                |hosts: &Vec<HostId>| Vec::from_iter(hosts.iter().filter_map(|it| map.domain_name(*it)));
            let domains = count_seated(&Vec::from_iter(choices.iter().map(domains_of)));
            if domains < vms {
                return Err(RuleFault::TooFewDomains { apart: apart_name.into(), vms, domains });
            }
        }

        let hosts = count_seated(&choices);
        if hosts < vms {
            return Err(RuleFault::TooFewHosts { apart: apart_name.into(), vms, hosts });
        }
    }
    Ok(())
}

/// Returns the number of VMs that can have a place of their own, given the choices of each.
fn count_seated<Place: Copy + Ord>(choices: &[Vec<Place>]) -> usize {
    let mut taken = BTreeMap::new();
    (0..choices.len()).filter(|vm| seat(*vm, choices, &mut taken, &mut BTreeSet::new())).count()
}

/// Assigns a VM a place of its own, and reassigns other VMs if necessary (Kuhn's matching algorithm).
fn seat<Place: Copy + Ord>(
    vm: usize,
    choices: &[Vec<Place>],
    taken: &mut BTreeMap<Place, usize>,
    tried: &mut BTreeSet<Place>,
) -> bool {
    for place in &choices[vm] {
        if tried.insert(*place)
            && taken.get(place).copied().is_none_or(|other| seat(other, choices, taken, tried))
        {
            taken.insert(*place, vm);
            return true;
        }
    }
    false
}
