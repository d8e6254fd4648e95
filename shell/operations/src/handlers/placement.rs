//! API handlers for placement rules and the balance of VMs. The leader starts the migrations (holdfast-director).

use holdfast_api::list::{List, ListQuery};
use holdfast_api::placement::{
    self as api, ADD_RULE, AddRule, CANCEL_REBALANCE, CHANGE_RULE, CHANGE_VM_BALANCE, ChangeRule,
    ChangeVmBalance, DELETE_RULE, HostMemory, PlacementRule, REBALANCE_VMS, RULE, RULES, VM_BALANCE,
    VmBalance, VmMove,
};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{
    BoundRule, ClusterMap, Command, CommandError, ObjectType, PlacementCommand, Rule, RuleBook, RuleChange,
    RuleFault, RuleKind,
};
use holdfast_director::moves::{Move, Plan, hold, why_avoided, why_unmovable};
use holdfast_director::outlook::restarts_blocked_under;
use holdfast_director::promise::warnings_for_change;
use holdfast_events::ClusterAction;
use holdfast_host::rejection::rejected;
use holdfast_host::request::{Context, Routes};
use holdfast_host::{unix_seconds, view};
use holdfast_types::{HostId, text::name_some};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Maximum number of moves in a preview, and of names in an event.
const MAX_SHOWN: usize = 50;

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&RULES, |ask| rules(ask.host, ask.query))
        .on(&RULE, |ask| rule(ask.host, ask.path))
        .on(&ADD_RULE, |ask| add_rule(ask.host, ask.body))
        .on(&CHANGE_RULE, |ask| change_rule(ask.host, ask.path, ask.body))
        .on(&DELETE_RULE, |ask| delete_rule(ask.host, ask.path))
        .on(&VM_BALANCE, |ask| preview(view::observed_map(&ask.host.shared)))
        .on(&CHANGE_VM_BALANCE, |ask| change_vm_balance(ask.host, ask.body))
        .on(&REBALANCE_VMS, |ask| {
            steer(ask.host, PlacementCommand::Rebalance, ClusterAction::VmRebalanceRequested)
        })
        .on(&CANCEL_REBALANCE, |ask| cancel_rebalance(ask.host))
}

fn shown(map: &ClusterMap, plan: &Plan, book: &RuleBook, bound: &BoundRule) -> PlacementRule {
    let hosts = bound.hosts().into_iter().flatten().filter(|host| !map.is_former_member(**host));
    PlacementRule {
        name: bound.name.into(),
        id: map.assigned_id(ObjectType::Rule, bound.name),
        revision: view::revision_of(map, ObjectType::Rule, bound.name),
        kind: view::rule_kind(&bound.rule.kind),
        vms: sorted_names(bound.named_vms()),
        tags: bound.rule.tags.iter().cloned().collect(),
        members: sorted_names(bound.vms()),
        conflicts: book.conflicts(map, bound),
        hosts: hosts.map(|host| map.host_name(*host)).collect(),
        domains: bound.rule.domains.iter().cloned().collect(),
        by_domain: bound.rule.by_domain,
        strict: bound.rule.is_strict,
        broken: plan.describe_breach(bound, unix_seconds()),
        warnings: Vec::new(),
    }
}

fn sorted_names<'a>(vms: impl Iterator<Item = &'a holdfast_cluster::Vm>) -> Vec<String> {
    BTreeSet::from_iter(vms.map(|vm| vm.name.clone())).into_iter().collect()
}

fn find(map: &ClusterMap, name: &str) -> Result<PlacementRule, ApiError> {
    let book = RuleBook::new(map);
    let bound = book.rules.iter().find(|bound| bound.name == name);
    let bound = bound.ok_or_else(|| ApiError::not_found(ObjectType::Rule, name))?;
    Ok(shown(map, &Plan::new(map, false), &book, bound))
}

/// Returns the entries of [`Rule::vms`] for the names in a request's `field`.
fn members(map: &ClusterMap, names: &[String], field: &'static str) -> Result<BTreeSet<u128>, ApiError> {
    let known = BTreeMap::from_iter(map.real_vms().map(|vm| (&vm.name, vm.history)));
    let missing = |name: &str| ApiError::not_found(ObjectType::Vm, name).field(field);
    names.iter().map(|name| known.get(name).copied().ok_or_else(|| missing(name))).collect()
}

/// Plans the moves outside the control thread, because planning each move reads all VMs.
async fn preview(map: Arc<ClusterMap>) -> Result<VmBalance, ApiError> {
    let planned = tokio::task::spawn_blocking(move || balance(&map)).await;
    planned.map_err(|error| ApiError::new(ErrorKind::Internal, format!("the planning failed: {error}")))
}

/// Returns the next moves that would balance the VMs, with each host's memory before and after them. The plan is an
/// iterator, and `plan.memory()` includes the moves taken so far.
fn balance(map: &ClusterMap) -> VmBalance {
    let mut plan = Plan::new(map, true);
    let before = Vec::from_iter(plan.memory());

    let listed =
        |it: Move| VmMove { vm: it.name, from: it.from.0, to: it.to.0, reason: it.purpose.to_string() };
    let moves = plan.by_ref().take(MAX_SHOWN).map(listed).collect();

    // The plan counts in MiB, and the API in bytes.
    let hosts = before.into_iter().zip(plan.memory()).map(|((host, assigned, usable), (_, planned, _))| {
        HostMemory { host: host.0, usable: usable << 20, assigned: assigned << 20, planned: planned << 20 }
    });
    let hosts = hosts.collect();

    let avoided = map.working_hosts().filter_map(|host| {
        Some(format!("No VM moves to {}, because {}.", host.name, why_avoided(map, host.id)?))
    });
    let failed = map.real_vms().filter(|vm| vm.has_exhausted_migrations());
    let failed =
        failed.filter_map(|vm| Some(format!("VM {} stays, because {}.", vm.name, why_unmovable(vm)?)));

    VmBalance {
        automatic: map.vm_balancing.is_automatic,
        requested: map.has_requested_moves(),
        waiting_reason: hold(map, unix_seconds()),
        hosts,
        migrating: map.real_vms().filter(|vm| vm.migration.is_some()).map(|vm| vm.name.clone()).collect(),
        moves,
        has_more: plan.next().is_some(),
        left_out: avoided.chain(failed).collect(),
    }
}

async fn rules(cx: Context, query: ListQuery) -> Result<List<PlacementRule>, ApiError> {
    let map = view::observed_map(&cx.shared);
    let plan = Plan::new(&map, false);
    let book = RuleBook::new(&map);
    let all = book.rules.iter().map(|bound| shown(&map, &plan, &book, bound)).collect();
    query.page(all, map.version, |rule: &PlacementRule| rule.name.clone())
}

async fn rule(cx: Context, name: String) -> Result<PlacementRule, ApiError> {
    find(&view::observed_map(&cx.shared), &name)
}

async fn add_rule(
    cx: Context,
    AddRule { name, kind, vms, tags, hosts, domains, by_domain, strict }: AddRule,
) -> Result<PlacementRule, ApiError> {
    let map = cx.newest_map().await;
    let kind = match kind {
        api::RuleKind::OnlyOn => RuleKind::OnlyOn(hosts_of_rule(&cx, &hosts)?),
        _ if !hosts.is_empty() => {
            return Err(rejected(CommandError::BadRule { name, fault: RuleFault::TakesNoHosts }));
        }
        api::RuleKind::Apart => RuleKind::Apart,
        api::RuleKind::Together => RuleKind::Together,
    };
    let tags = tags.into_iter().collect();
    let domains = domains.into_iter().collect();
    let rule =
        Rule { kind, vms: members(&map, &vms, "vms")?, is_strict: strict, tags, by_domain, domains }.into();
    save_rule(&cx, &name, PlacementCommand::AddRule { name: name.clone(), rule }).await
}

async fn change_rule(cx: Context, name: String, request: ChangeRule) -> Result<PlacementRule, ApiError> {
    let map = cx.newest_map().await;
    let PlacementRule { vms: old, tags, .. } = find(&map, &name)?;
    if let Some(absent) = request.remove_vms.iter().find(|vm| old.binary_search(vm).is_err()) {
        return Err(ApiError::not_among(absent, "VMs", &old).field("remove_vms"));
    }
    if let Some(absent) = request.remove_tags.iter().find(|tag| !tags.contains(tag)) {
        return Err(ApiError::not_among(absent, "tags", &tags).field("remove_tags"));
    }
    let change = RuleChange {
        vms: request.vms.map(|vms| members(&map, &vms, "vms")).transpose()?,
        add_vms: members(&map, &request.add_vms, "add_vms")?,
        remove_vms: members(&map, &request.remove_vms, "remove_vms")?,
        hosts: request.hosts.map(|hosts| hosts_of_rule(&cx, &hosts)).transpose()?,
        domains: request.domains.map(BTreeSet::from_iter),
        is_strict: request.strict,
        tags: request.tags.map(BTreeSet::from_iter),
        add_tags: request.add_tags.into_iter().collect(),
        remove_tags: request.remove_tags.into_iter().collect(),
    };
    save_rule(&cx, &name, PlacementCommand::ChangeRule { name: name.clone(), change: change.into() }).await
}

fn hosts_of_rule(cx: &Context, names: &[String]) -> Result<BTreeSet<HostId>, ApiError> {
    names.iter().map(|name| cx.find_host(name).map_err(|error| error.field("hosts"))).collect()
}

async fn save_rule(cx: &Context, name: &str, command: PlacementCommand) -> Result<PlacementRule, ApiError> {
    let before = cx.newest_map().await;
    cx.propose(Command::Placement(command)).await?;
    let map = cx.newest_map().await;
    let mut rule = find(&map, name)?;
    let blocked = restarts_blocked_under(&map, name);
    rule.warnings.extend(blocked.iter().map(|warning| format!("Virtual machine {warning}.")));
    rule.warnings.extend(warnings_for_change(&before, &map, unix_seconds()));

    let tagged = rule.tags.iter().map(|tag| format!("the VMs with the tag {tag}"));
    let vms = name_some(tagged.chain(rule.vms.iter().cloned()), MAX_SHOWN);
    let demand = match rule.kind {
        _ if rule.by_domain => format!("{vms} in different failure domains"),
        _ if !rule.domains.is_empty() => format!("{vms} in {}", name_some(&rule.domains, MAX_SHOWN)),
        api::RuleKind::Apart => format!("{vms} apart"),
        api::RuleKind::Together => format!("{vms} together"),
        api::RuleKind::OnlyOn => format!("{vms} on {}", name_some(&rule.hosts, MAX_SHOWN)),
    };
    cx.audit(ClusterAction::RuleSet { name: name.into(), demand, is_strict: rule.strict });
    Ok(rule)
}

async fn delete_rule(cx: Context, name: String) -> Result<(), ApiError> {
    cx.propose(Command::Placement(PlacementCommand::RemoveRule { name: name.clone() })).await?;
    cx.audit(ClusterAction::RuleDeleted { name });
    cx.newest_map().await;
    Ok(())
}

async fn change_vm_balance(
    cx: Context,
    ChangeVmBalance { automatic: on }: ChangeVmBalance,
) -> Result<VmBalance, ApiError> {
    steer(cx, PlacementCommand::SetAutomatic { on }, ClusterAction::VmBalancing { on }).await
}

async fn cancel_rebalance(cx: Context) -> Result<VmBalance, ApiError> {
    let requests = cx.newest_map().await.vm_balancing.requests;
    steer(cx, PlacementCommand::EndRequests { requests }, ClusterAction::VmRebalanceCancelled).await
}

async fn steer(cx: Context, command: PlacementCommand, event: ClusterAction) -> Result<VmBalance, ApiError> {
    cx.propose(Command::Placement(command)).await?;
    cx.audit(event);
    preview(cx.newest_map().await).await
}
