//! Finds the VMs that each rule selects, by name and by tag (docs/design/failover.md#tags-and-domains).
//!
//! A VM gets its tags without regard to the rules. A tag therefore adds a VM to a rule only if the planners can cope: a VM
//! has one group, no two VMs are both together and apart, and no rule exceeds its size. Older VMs come first.

use crate::{ClusterMap, MAX_APART_VMS, MAX_GROUP_VMS, Rule, RuleKind, Vm};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{string::String, vec::Vec};
use holdfast_types::{Growing, VmId};

/// A rule with the existing VMs that it selects.
pub(super) struct Selection<'a> {
    pub name: &'a str,
    pub rule: &'a Rule,
    pub vms: Vec<&'a Vm>,
    /// See [`crate::BoundRule::left_out`].
    pub left_out: Vec<&'a Vm>,
}

/// Resolves the VMs that the rules name. A rule names a VM by its `history`, an identity that survives a restore.
pub(super) fn by_name<'a>(
    map: &'a ClusterMap,
    rules: &'a BTreeMap<String, Growing<Rule>>,
) -> Vec<Selection<'a>> {
    let known = BTreeMap::from_iter(map.real_vms().map(|vm| (vm.history, &**vm)));
    let select = |(name, rule): (&'a String, &'a Growing<Rule>)| {
        let vms = rule.vms.iter().filter_map(|history| known.get(history).copied()).collect();
        Selection { name, rule, vms, left_out: Vec::new() }
    };
    rules.iter().map(select).collect()
}

/// Returns the position of the rule that keeps each VM together with others.
pub(super) fn groups(selections: &[Selection]) -> BTreeMap<VmId, usize> {
    let together = selections.iter().enumerate().filter(|(_, it)| it.rule.kind == RuleKind::Together);
    together.flat_map(|(position, it)| it.vms.iter().map(move |vm| (vm.id, position))).collect()
}

/// Adds the VMs that have a rule's tags.
pub(super) fn add_tagged<'a>(map: &'a ClusterMap, selections: &mut [Selection<'a>]) {
    if selections.iter().all(|it| it.rule.tags.is_empty()) {
        return;
    }
    let tagged = TagIndex::new(map);
    let mut groups = groups(selections);

    // The groups are completed first, because the rules that keep VMs apart depend on them.
    let mut apart_by_name: BTreeMap<VmId, Vec<&Rule>> = BTreeMap::new();
    for selection in selections.iter().filter(|it| it.rule.kind == RuleKind::Apart) {
        selection.vms.iter().for_each(|vm| apart_by_name.entry(vm.id).or_default().push(selection.rule));
    }
    for (position, group) in
        selections.iter_mut().enumerate().filter(|(_, it)| it.rule.kind == RuleKind::Together)
    {
        group.admit(&tagged, |members, vm| {
            let mut apart = apart_by_name.get(&vm.id).into_iter().flatten();
            let fits = members.len() < MAX_GROUP_VMS
                && !groups.contains_key(&vm.id)
                && !apart.any(|rule| members.iter().any(|other| rule.vms.contains(&other.history)));
            groups.extend(fits.then_some((vm.id, position)));
            fits
        });
    }

    for selection in selections {
        match selection.rule.kind {
            RuleKind::Together => {}
            RuleKind::OnlyOn(_) => selection.admit(&tagged, |_, _| true),
            RuleKind::Apart => selection.admit(&tagged, |members, vm| {
                let is_in = |group: &usize| members.iter().any(|other| groups.get(&other.id) == Some(group));
                members.len() < MAX_APART_VMS && !groups.get(&vm.id).is_some_and(is_in)
            }),
        }
    }
}

impl<'a> Selection<'a> {
    /// Offers each VM with one of the rule's tags to `fits`, together with the members so far.
    fn admit(&mut self, tagged: &TagIndex<'a>, mut fits: impl FnMut(&[&Vm], &Vm) -> bool) {
        let rule = self.rule;
        for vm in tagged.with_any(&rule.tags).filter(|vm| !rule.vms.contains(&vm.history)) {
            match fits(&self.vms, vm) {
                true => self.vms.push(vm),
                false => self.left_out.push(vm),
            }
        }
    }
}

struct TagIndex<'a>(BTreeMap<&'a str, Vec<&'a Vm>>);

impl<'a> TagIndex<'a> {
    fn new(map: &'a ClusterMap) -> Self {
        let mut index: BTreeMap<&str, Vec<&Vm>> = BTreeMap::new();
        for vm in map.real_vms() {
            vm.labels.tags.iter().for_each(|tag| index.entry(tag).or_default().push(vm));
        }
        Self(index)
    }

    /// Returns the VMs that have one of the tags, oldest first.
    fn with_any(&self, tags: &BTreeSet<String>) -> impl Iterator<Item = &'a Vm> + use<'a> {
        let vms = tags.iter().filter_map(|tag| self.0.get(tag.as_str())).flatten();
        BTreeMap::from_iter(vms.map(|vm| (vm.id, *vm))).into_values()
    }
}
