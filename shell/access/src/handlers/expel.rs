//! The API handler that expels a host (docs/design/security.md#expulsion).
//!
//! The expulsion is one command. The hosts derive all else from the map, so the handler only checks and waits.

use crate::token_sync;
use holdfast_api::hosts::{EXPEL_HOST, Expulsion};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{ClusterMap, Command, CommandError, DesiredState, HostCommand, apply, losses};
use holdfast_consensus::MembershipStatus;
use holdfast_director::outage::{has_majority_without, hosts_needed_without};
use holdfast_events::ClusterAction;
use holdfast_host::membership::members::GetMembers;
use holdfast_host::rejection::rejected;
use holdfast_host::request::{Context, Routes};
use holdfast_host::rpc::peers::REPORT_TIMEOUT;
use holdfast_host::view::{Connectivity, map_with_silent_down};
use holdfast_host::{RETRY_DELAY, unix_seconds};
use holdfast_types::HostId;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Time for the command and its effects. It covers the election that follows if the host was the leader.
const EXPEL_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) fn routes(routes: Routes) -> Routes {
    routes.on(&EXPEL_HOST, |ask| expel_host(ask.host, ask.path, ask.body.accept_loss))
}

fn command(host: HostId, accept_loss: bool) -> Command {
    Command::Host(HostCommand::Expel { host, accept_loss, now: unix_seconds() })
}

/// Predicts the effects. Fails if they include a loss that the caller has not accepted.
///
/// The expulsion of `host` is applied to a copy of the map, with losses accepted. Only the losses that it adds are
/// counted.
fn predict(map: &ClusterMap, host: HostId, accept_loss: bool) -> Result<Expulsion, ApiError> {
    let mut after = map.clone();
    let with_losses_accepted = true;
    apply(&mut after, command(host, with_losses_accepted)).map_err(rejected)?;

    let earlier_losses = losses(map);
    let lost = Vec::from_iter(losses(&after).into_iter().filter(|loss| !earlier_losses.contains(loss)));
    let segments = lost.iter().map(|loss| loss.gone + loss.in_doubt).sum();
    let lost_volumes = Vec::from_iter(lost.into_iter().map(|loss| loss.volume));
    if !accept_loss && let Some(first) = lost_volumes.first() {
        return Err(rejected(CommandError::WouldLose { segments }).hint(format!(
            "nothing was changed; this affects volume '{first}', and a dry run with `accept_loss` lists all; wait \
             until other copies are in sync, move the data with `holdfast disk evacuate`, or use `accept_loss`"
        )));
    }

    // Blocked volumes lose no data, but cannot be written without this host.
    let blocked = map.volumes_stopped_by(&[host]);
    let blocked = blocked.iter().filter_map(|volume| Some(map.volumes.get(volume)?.name.clone()));
    let running = map.real_vms().filter(|vm| vm.wanted == DesiredState::Running);
    let revoked =
        map.api_tokens.values().filter(|token| token.ends_with_expulsion() && !map.is_expelled(host));

    Ok(Expulsion {
        id: host.0,
        name: map.host_name(host),
        vms: running
            .filter(|vm| vm.run.is_some_and(|run| run.host == host))
            .map(|vm| vm.name.clone())
            .collect(),
        waiting_volumes: blocked.filter(|name| !lost_volumes.contains(name)).collect(),
        lost_volumes,
        needs_host: map.volume_needing_host(host).is_some(),
        revoked_tokens: revoked.map(|token| token.name.clone()).collect(),
        unconfirmed_hosts: Vec::new(),
    })
}

async fn expel_host(cx: Context, name: String, accept_loss: bool) -> Result<Expulsion, ApiError> {
    let deadline = Instant::now() + EXPEL_TIMEOUT;
    cx.shared.check_membership()?;
    let map = cx.newest_map().await;
    let host = cx.find_host(&name)?;
    check_majority_without(&cx, host)?;
    let effects = predict(&map, host, accept_loss)?;
    commit_expulsion(&cx, host, accept_loss, deadline).await?;
    if cx.caller().dry_run {
        return Ok(effects);
    }
    if !map.is_expelled(host) {
        cx.audit(ClusterAction::HostExpelled { host, name: effects.name.clone(), accept_loss });
    }
    // Skip this if this host has expelled itself, because it can no longer observe the cluster.
    if host != cx.shared.host {
        wait_for_vote_and_token(&cx, host, deadline).await?;
    }
    Ok(Expulsion { unconfirmed_hosts: unconfirmed_hosts(&cx, host).await, ..effects })
}

/// Refuses an expulsion after which the other voters could not even remove the host's vote.
fn check_majority_without(cx: &Context, host: HostId) -> Result<(), ApiError> {
    let map = map_with_silent_down(&cx.shared, &Connectivity::now(&cx.shared));
    let mut sets = cx.shared.control.voter_sets().into_iter().map(Vec::from_iter);
    let Some(voters) = sets.find(|voters| !has_majority_without(&map, voters, host)) else {
        return Ok(());
    };
    let what = format!(
        "{} was not expelled, because the other running hosts are no majority of the {} voters",
        map.host_name(host),
        voters.len()
    );
    let hosts = match hosts_needed_without(&map, &voters, host) {
        1 => "1 host".into(),
        count => format!("{count} hosts"),
    };
    Err(ApiError::new(ErrorKind::Refused, what).hint(format!(
        "start the hosts that are down, or add {hosts}; otherwise switch this host off, run `holdfast \
         recover` on another one, and repeat the command"
    )))
}

/// Repeats the proposal until its outcome is known, because the expulsion may close the connection of its answer.
async fn commit_expulsion(
    cx: &Context,
    host: HostId,
    accept_loss: bool,
    deadline: Instant,
) -> Result<(), ApiError> {
    let status = cx.shared.control.membership_status();
    loop {
        let Err(error) = cx.propose(command(host, accept_loss)).await else { return Ok(()) };
        if host == cx.shared.host && *status.borrow() == MembershipStatus::Removed {
            return Ok(());
        }
        if !matches!(error.kind, ErrorKind::Unknown | ErrorKind::Unavailable) || Instant::now() >= deadline {
            return Err(error);
        }
    }
}

async fn wait_for_vote_and_token(cx: &Context, host: HostId, deadline: Instant) -> Result<(), ApiError> {
    let shared = &cx.shared;
    while !shared.map().is_former_member(host)
        || shared.control.metrics().voters.contains(&host)
        || token_sync::current(shared).await.is_none()
    {
        if Instant::now() >= deadline {
            let what = format!(
                "{} is expelled, but it still has a vote or the new admin token is missing",
                shared.map().host_name(host)
            );
            return Err(ApiError::new(ErrorKind::Unknown, what)
                .hint("the leader keeps trying; see `holdfast status`, and repeat the command"));
        }
        sleep(RETRY_DELAY).await;
    }
    Ok(())
}

async fn unconfirmed_hosts(cx: &Context, host: HostId) -> Vec<String> {
    let map = cx.shared.map();
    let others = map.members().map(|other| other.id).filter(|other| *other != host).collect();
    let read = |roster: holdfast_net::Roster| roster.has_removed(host).then_some(());
    let asked = cx.shared.peers.ask_hosts(&map, others, REPORT_TIMEOUT, |_| GetMembers {}, read).await;
    asked.silent.into_iter().map(|other| map.host_name(other)).collect()
}
