//! API handlers for failure domains.

use super::hosts::losses_with;
use super::maintenance::leaving;
use holdfast_api::domains::{
    CHANGE_DOMAINS, ChangeDomains, DOMAIN, DOMAIN_WHAT_IF, DOMAINS, Domain, DomainLoss, Domains,
    DomainsChanged, LOSE_DOMAIN,
};
use holdfast_api::hosts::{DeclareLost, DeclaredLost};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{ClusterMap, Command, Exposure, HostCommand, SingleCommand};
use holdfast_director::ha::predict_domain_loss;
use holdfast_director::promise::{MAX_NAMED, caveats, hosts_without_domain};
use holdfast_director::spread_plan::SpreadPlan;
use holdfast_events::ClusterAction;
use holdfast_host::request::{Context, Routes};
use holdfast_host::{unix_seconds, view};
use holdfast_storage::handlers::lost::declare_lost;
use holdfast_types::HostId;
use holdfast_types::text::name_some;

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&DOMAINS, |ask| domains(ask.host))
        .on(&DOMAIN, |ask| domain(ask.host, ask.path))
        .on(&DOMAIN_WHAT_IF, |ask| domain_what_if(ask.host, ask.path))
        .on(&CHANGE_DOMAINS, |ask| change_domains(ask.host, ask.body))
        .on(&LOSE_DOMAIN, |ask| lose_domain(ask.host, ask.path, ask.body))
}

fn no_such_domain(name: &str) -> ApiError {
    ApiError::new(ErrorKind::NotFound, format!("no host is in failure domain {name:?}"))
        .hint("list the domains with `holdfast domain ls`")
}

fn hosts_in(map: &ClusterMap, domain: &str) -> Result<Vec<HostId>, ApiError> {
    let hosts = map.members().filter(|host| host.failure_domain.as_deref() == Some(domain));
    Some(Vec::from_iter(hosts.map(|host| host.id)))
        .filter(|it| !it.is_empty())
        .ok_or_else(|| no_such_domain(domain))
}

async fn domains(cx: Context) -> Result<Domains, ApiError> {
    let is_alone = view::Connectivity::now(&cx.shared).lost_majority();
    let confirmed = if is_alone { None } else { cx.confirmed_map().await.ok() };
    let is_current = confirmed.is_some();
    let map = confirmed.unwrap_or_else(|| view::observed_map(&cx.shared));

    let voters = cx.shared.control.metrics().voters;
    let broken = cx.shared.peers.heartbeats().broken_paths();
    Ok(Domains {
        promise: view::domains::promise(&map, &Exposure::of(&map), &voters, &broken, is_current),
        domains: view::domains::domains(&map, &voters),
        plan: view::domains::plan(&map),
    })
}

async fn domain(cx: Context, name: String) -> Result<Domain, ApiError> {
    let all = view::domains::domains(&view::observed_map(&cx.shared), &cx.shared.control.metrics().voters);
    all.into_iter().find(|domain| domain.name == name).ok_or_else(|| no_such_domain(&name))
}

async fn domain_what_if(cx: Context, name: String) -> Result<DomainLoss, ApiError> {
    let map = view::observed_map(&cx.shared);
    hosts_in(&map, &name)?;
    let loss = predict_domain_loss(&map, &cx.shared.control.metrics().voters, &name, unix_seconds());
    let broken = cx.shared.peers.heartbeats().broken_paths();

    Ok(DomainLoss {
        hosts: loss.hosts.iter().map(|host| map.host_name(*host)).collect(),
        keeps_majority: loss.keeps_majority,
        stopped_volumes: loss
            .stopped
            .iter()
            .filter_map(|id| Some(map.volumes.get(id)?.name.clone()))
            .collect(),
        vms: loss.vms.into_iter().map(leaving).collect(),
        caveats: caveats(&map, &broken, &loss.hosts).into_iter().map(view::domains::obstacle).collect(),
    })
}

async fn change_domains(
    cx: Context,
    ChangeDomains { spread: on }: ChangeDomains,
) -> Result<DomainsChanged, ApiError> {
    let map = cx.newest_map().await;
    if let Some(first) = hosts_without_domain(&map).next().filter(|_| on) {
        let names = name_some(hosts_without_domain(&map).map(|host| &host.name), MAX_NAMED);
        return Err(ApiError::new(
            ErrorKind::Refused,
            format!("these hosts have no failure domain: {names}"),
        )
        .hint(format!(
            "give each one a domain first: `holdfast host set {} --failure-domain NAME`",
            first.name
        )));
    }

    cx.propose(Command::Host(HostCommand::SpreadOverDomains { on })).await?;
    cx.audit(ClusterAction::DomainSpread { on });
    Ok(domains_changed(&cx, &map).await)
}

/// Describes what follows from this request's change of the map `before`.
pub(super) async fn domains_changed(cx: &Context, before: &ClusterMap) -> DomainsChanged {
    let after = cx.newest_map().await;
    let plan = view::domains::plan(&after);
    let mut losses = Vec::from_iter(plan.iter().flat_map(|plan| plan.sentences.clone()));

    let old = before.default_copies();
    let new = after.default_copies();
    losses.extend((new != old).then(|| format!("New volumes get {new} copies instead of {old}.")));
    DomainsChanged { losses, plan }
}

/// Declares all hosts of a domain lost, or none of them.
async fn lose_domain(
    cx: Context,
    name: String,
    DeclareLost { accept_loss }: DeclareLost,
) -> Result<DeclaredLost, ApiError> {
    let before = cx.newest_map().await;
    let hosts = hosts_in(&before, &name)?;
    let lose = |accept_loss| {
        hosts.iter().map(|&host| SingleCommand::Host(HostCommand::Lost { host, accept_loss })).collect()
    };
    let mut losses = declare_lost(&cx, &before, lose, accept_loss).await?;
    hosts.iter().for_each(|host| cx.audit(ClusterAction::HostLost { host: *host, accept_loss }));

    let after = cx.newest_map().await;
    losses.extend(losses_with(&before, &after, &hosts));
    if after.spreads_over_domains {
        losses.extend(SpreadPlan::of(&after).unspreadable_sentence(&after));
    }
    Ok(DeclaredLost { losses })
}
