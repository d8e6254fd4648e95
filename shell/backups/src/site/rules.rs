//! The placement rules in a cluster's description. They are restored before their VMs, so that even the first starts obey
//! them.

use super::plan::Planner;
use super::some_names;
use holdfast_api::placement as api;
use holdfast_cluster::{ClusterMap, Command, PlacementCommand, Rule, RuleBook, RuleKind, VmBalancing, apply};
use holdfast_host::view::rule_kind;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Placement {
    rules: Vec<StoredRule>,
    balances_automatically: bool,
}

#[derive(Serialize, Deserialize)]
struct StoredRule {
    name: String,
    kind: api::RuleKind,
    /// The history of each VM in hexadecimal, by the VM's name.
    vms: BTreeMap<String, String>,
    hosts: Vec<String>,
    strict: bool,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    tags: BTreeSet<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    by_domain: bool,
    /// If there are any, `hosts` has their hosts, which only version 0.1 uses.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    domains: BTreeSet<String>,
}

impl Placement {
    pub fn of(map: &ClusterMap) -> Self {
        let rules = RuleBook::new(map).rules.into_iter().map(|bound| {
            let Rule { kind, vms: _, is_strict, tags, by_domain, domains } = bound.rule;
            StoredRule {
                name: bound.name.into(),
                kind: rule_kind(kind),
                vms: bound.named_vms().map(|vm| (vm.name.clone(), format!("{:x}", vm.history))).collect(),
                hosts: bound.hosts().into_iter().flatten().map(|host| map.host_name(*host)).collect(),
                strict: *is_strict,
                tags: tags.clone(),
                by_domain: *by_domain,
                domains: domains.clone(),
            }
        });

        let VmBalancing { is_automatic, is_requested: _, requests: _ } = *map.vm_balancing;
        Self { rules: rules.collect(), balances_automatically: is_automatic }
    }

    pub fn plan(&self, planner: &mut Planner<'_>) {
        self.rules.iter().for_each(|rule| rule.plan(planner));
        // Balancing would also move the VMs that the new cluster has.
        match (
            self.balances_automatically && !planner.map.vm_balancing.is_automatic,
            planner.map.vms.is_empty(),
        ) {
            (true, true) => {
                let command = Command::Placement(PlacementCommand::SetAutomatic { on: true });
                planner.set_once("the automatic balancing of VMs".into(), command);
            }
            (true, false) => planner.warn(
                "The site balanced its VMs automatically. That stays off, because this cluster has VMs."
                    .into(),
            ),
            (false, _) => {}
        }
    }
}

impl StoredRule {
    /// Plans the rule, or warns if it does not fit the new hosts. No rule is an obstacle to the restore.
    fn plan(&self, planner: &mut Planner<'_>) {
        let name = &self.name;
        let map = &planner.map;
        let known = map.domains_for_vms();
        let (domains, unknown): (BTreeSet<_>, _) =
            self.domains.iter().cloned().partition(|it| known.contains(it.as_str()));
        let (places, missing) = match self.domains.is_empty() {
            true => (
                "hosts",
                Vec::from_iter(self.hosts.iter().filter(|host| map.host_named(host).is_none()).cloned()),
            ),
            false => ("failure domains", Vec::from_iter(unknown)),
        };
        let hosts = BTreeSet::from_iter(self.hosts.iter().filter_map(|host| Some(map.host_named(host)?.id)));

        // `demand` words the rule for the warning below.
        let (kind, demand) = match self.kind {
            api::RuleKind::Apart if self.by_domain => {
                (RuleKind::Apart, "in different failure domains".into())
            }
            api::RuleKind::OnlyOn if !self.domains.is_empty() => {
                let names = some_names(&Vec::from_iter(self.domains.iter().cloned()));
                (RuleKind::OnlyOn(BTreeSet::new()), format!("in {names}"))
            }
            api::RuleKind::Apart => (RuleKind::Apart, "apart".into()),
            api::RuleKind::Together => (RuleKind::Together, "together".into()),
            api::RuleKind::OnlyOn => (RuleKind::OnlyOn(hosts), format!("on {}", some_names(&self.hosts))),
        };

        // A rule identifies its VMs by their history IDs, which the description has in hexadecimal.
        let vms = self.vms.values().filter_map(|history| u128::from_str_radix(history, 16).ok()).collect();
        let rule = Rule {
            kind,
            vms,
            is_strict: self.strict,
            tags: self.tags.clone(),
            by_domain: self.by_domain,
            domains,
        };

        if let Some(here) = map.rules.get(name) {
            if **here != rule {
                planner.warn_of(name, "These rules stay as they are here, but were different at the site");
            }
            return;
        }

        let tagged = self.tags.iter().map(|tag| format!("the VMs with the tag {tag}"));
        let left_out = format!(
            "Rule {name} kept {} {demand}. It is not possible in this cluster, so its VMs start without it. \
             `holdfast rule add` adds another.",
            some_names(&Vec::from_iter(self.vms.keys().cloned().chain(tagged)))
        );

        // Try the command on a copy of the map first.
        let command = Command::Placement(PlacementCommand::AddRule { name: name.clone(), rule: rule.into() });
        if !command.is_allowed_in(map.format) || apply(&mut map.clone(), command.clone()).is_err() {
            return planner.warn(left_out);
        }
        if !planner.set_once(format!("rule {name}"), command) {
            return;
        }

        planner.new_rules.insert(name.clone(), left_out);
        if !missing.is_empty() {
            planner.warn(format!(
                "Rule {name} loses the {places} that this cluster lacks: {}. `holdfast rule set` adds others.",
                some_names(&missing)
            ));
        }
    }
}
