//! API handlers for hosts.

use super::domains::domains_changed;
use holdfast_api::domains::DomainsChanged;
use holdfast_api::hosts::{
    CHANGE_HOST, CONFIRM_OFF, ChangeHost, DeclareLost, DeclaredLost, END_QUARANTINE, HOST, HOSTS, Host,
    HostDetail, LOSE_HOST, REMOVE_HOST, RENAME_HOST, STOP_HOST,
};
use holdfast_api::list::{List, ListQuery};
use holdfast_api::losses::Removed;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{ClusterMap, Command, HostCommand, ObjectType, SingleCommand};
use holdfast_director::promise::warnings_for_change;
use holdfast_events::ClusterAction;
use holdfast_host::membership::members::Stop;
use holdfast_host::reports::ask_for_reports;
use holdfast_host::request::{Context, Routes};
use holdfast_host::{unix_seconds, view};
use holdfast_observe::load;
use holdfast_storage::disks::encryption;
use holdfast_storage::handlers::lost::declare_lost;
use holdfast_types::HostId;
use std::time::Duration;

/// Maximum time to wait for a removed host to leave the Raft group.
const VOTER_REMOVAL_TIMEOUT: Duration = Duration::from_secs(10);
pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&HOSTS, |ask| hosts(ask.host, ask.query))
        .on(&HOST, |ask| host(ask.host, ask.path))
        .on(&STOP_HOST, |ask| stop_host(ask.host, ask.path))
        .on(&CHANGE_HOST, |ask| change_host(ask.host, ask.path, ask.body))
        .on(&RENAME_HOST, |ask| rename_host(ask.host, ask.path, ask.body.name))
        .on(&CONFIRM_OFF, |ask| confirm_off(ask.host, ask.path))
        .on(&END_QUARANTINE, |ask| end_quarantine(ask.host, ask.path))
        .on(&LOSE_HOST, |ask| lose_host(ask.host, ask.path, ask.body))
        .on(&REMOVE_HOST, |ask| remove_host(ask.host, ask.path))
}

/// Describes what else the loss of `hosts` costs. Only the disks that work in `after` can take their copies.
pub(super) fn losses_with(before: &ClusterMap, after: &ClusterMap, hosts: &[HostId]) -> Vec<String> {
    let mut stale = before.stale_volumes();
    stale.retain(|_, volume| hosts.iter().any(|host| volume.current_hosts.contains(host)));
    let unplaceable = hosts.iter().find_map(|host| after.volume_needing_host(*host)).map(|volume| {
        let name = &volume.name;
        format!("Some copies cannot be rebuilt until you add a host, such as those of volume {name}.")
    });
    holdfast_health::stale_losses(before, &stale).into_iter().chain(unplaceable).collect()
}

async fn take_host_out(cx: &Context, text: &str) -> Result<(), ApiError> {
    let shared = &cx.shared;
    let host = cx.find_host(text)?;
    let name = shared.map().hosts.get(&host).map(|n| n.name.clone()).unwrap_or_default();
    let removed = cx.propose(Command::Host(HostCommand::Remove { host })).await;
    removed.map_err(|error| match shared.map().volume_needing_host(host) {
        Some(volume) if error.kind == ErrorKind::Refused => error.hint(format!(
            "it cannot be removed yet, because no other host can take its copies of volume '{}' \
             (copies: {}, each on a different host); first add a host with a disk in pool '{}'",
            volume.name, volume.copies, volume.pool
        )),
        _ => error,
    })?;
    cx.audit(ClusterAction::HostRemoved { host, name: name.clone() });
    if shared.control.has_left(host, VOTER_REMOVAL_TIMEOUT).await {
        return Ok(());
    }
    let what = format!("{name} was removed, but is still a voter in the control plane");
    Err(ApiError::new(ErrorKind::Unknown, what)
        .hint("the leader retries automatically; `holdfast status` reports the voter until it is removed"))
}

async fn hosts(cx: Context, query: ListQuery) -> Result<List<Host>, ApiError> {
    let map = view::observed_map(&cx.shared);
    let all = view::hosts(&map, cx.shared.control.leader(), &cx.shared.control.metrics().voters);
    let all = if cx.limit().is_some() {
        all.iter().map(holdfast_host::request::scope::bare_host).collect()
    } else {
        all
    };
    // Sort by host ID.
    query.page(all, map.version, |host| format!("{:05}", host.id))
}

/// Returns a host by ID or name.
async fn host(cx: Context, host: String) -> Result<HostDetail, ApiError> {
    let id = cx.find_host(&host)?;
    let map = view::observed_map(&cx.shared);
    let entry = map.hosts.get(&id).ok_or_else(|| ApiError::not_found(ObjectType::Host, &host))?;

    let (mut reports, mut loads, mut encryption) = tokio::join!(
        ask_for_reports(&cx.shared, &map, [id].into()),
        load::ask(&cx.shared, &map, [id].into()),
        encryption::ask(&cx.shared, &map, [id].into())
    );
    let report = reports.answered.remove(&id);
    let (api, sessions) = report.map(|r| (r.api, r.sessions)).unwrap_or_default();

    let here = (id == cx.shared.host).then_some(&cx.shared.config);
    Ok(HostDetail {
        host: view::host(
            &map,
            entry,
            cx.shared.control.leader(),
            &cx.shared.control.metrics().voters,
            &map.owned_by_host(),
        ),
        api,
        iscsi: here.map(|c| c.iscsi_address()),
        nbd: here.map(|c| c.nbd_address()),
        hardware: super::cpu::hardware(&map, entry),
        live: loads.remove(&id).map(|answer| answer.host),
        encryption: encryption.remove(&id),
        attached: view::disks(&map, map.disks_of(id)).collect(),
        sessions,
    })
}

/// Changes a host's settings. `host` is an ID or a name.
async fn change_host(cx: Context, host: String, request: ChangeHost) -> Result<DomainsChanged, ApiError> {
    let host = cx.find_host(&host)?;
    let name = request.failure_domain;
    let before = cx.newest_map().await;
    cx.propose(Command::Host(HostCommand::SetFailureDomain {
        host,
        name: Some(name.clone()).filter(|name| !name.is_empty()),
    }))
    .await?;
    cx.audit(ClusterAction::FailureDomainSet { host, name });

    let mut changed = domains_changed(&cx, &before).await;
    changed.losses.extend(warnings_for_change(&before, &*cx.newest_map().await, unix_seconds()));
    Ok(changed)
}

async fn confirm_off(cx: Context, host: String) -> Result<(), ApiError> {
    let host = cx.find_host(&host)?;
    cx.propose(Command::Host(HostCommand::ConfirmOff { host })).await?;
    cx.audit(ClusterAction::HostConfirmedOff { host });
    Ok(())
}

async fn end_quarantine(cx: Context, name: String) -> Result<(), ApiError> {
    let map = cx.confirmed_map().await?;
    let host = cx.find_host(&name)?;
    if map.quarantine_reason(host).is_none() {
        return Err(ApiError::new(ErrorKind::Refused, format!("{} is not quarantined", map.host_name(host)))
            .hint("`holdfast host ls` shows the state of each host"));
    }
    cx.propose(Command::Host(HostCommand::EndQuarantine { host })).await?;
    cx.audit(ClusterAction::QuarantineEnded { host });
    cx.newest_map().await;
    Ok(())
}

async fn rename_host(cx: Context, host: String, to: String) -> Result<(), ApiError> {
    // Wait for the latest map, because the given name may have passed to another host.
    let map = cx.confirmed_map().await?;
    let id = cx.find_host(&host)?;
    let from = map.hosts.get(&id).ok_or_else(|| ApiError::not_found(ObjectType::Host, &host))?.name.clone();
    cx.propose(Command::Host(HostCommand::Rename { host: id, name: to.clone() })).await?;
    cx.audit(ClusterAction::HostRenamed { host: id, from, to });
    cx.newest_map().await;
    Ok(())
}

/// Hands over a host's segments, then stops its daemon. `host` is an ID or a name.
async fn stop_host(cx: Context, host: String) -> Result<(), ApiError> {
    let id = cx.find_host(&host)?;
    cx.shared.peers.call_host(id, &Stop {}).await
}

/// Declares an unreachable host and its disks permanently lost. `host` is an ID or a name.
async fn lose_host(cx: Context, host: String, request: DeclareLost) -> Result<DeclaredLost, ApiError> {
    let host = cx.find_host(&host)?;
    let accept_loss = request.accept_loss;
    let map = cx.newest_map().await;
    let lose = |accept_loss| vec![SingleCommand::Host(HostCommand::Lost { host, accept_loss })];
    let mut losses = declare_lost(&cx, &map, lose, accept_loss).await?;
    cx.audit(ClusterAction::HostLost { host, accept_loss });

    losses.extend(losses_with(&map, &map, &[host]));
    Ok(DeclaredLost { losses })
}

/// Permanently removes an unreachable host that holds no copies, including its disks and its control
/// plane vote. `host` is an ID or a name.
async fn remove_host(cx: Context, host: String) -> Result<Removed, ApiError> {
    let before = cx.newest_map().await;
    let references = holdfast_director::references::to_host(&before, cx.find_host(&host)?);
    take_host_out(&cx, &host).await?;
    Ok(Removed { losses: cx.show_losses(&before, references) })
}
