//! API handlers for hosts.

use crate::context::Context;
use crate::routes::Routes;
use holdfast_api::domains::DomainsChanged;
use holdfast_api::hosts::{
    CHANGE_HOST, CONFIRM_OFF, ChangeHost, DeclareLost, DeclaredLost, END_QUARANTINE, HOST, HOSTS, Host,
    HostDetail, LOSE_HOST, REMOVE_HOST, RENAME_HOST, STOP_HOST,
};
use holdfast_api::list::{List, ListQuery};
use holdfast_api::losses::Removed;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{ClusterMap, Command, HostCommand, ObjectType, SingleCommand};
use holdfast_control::disks::encryption;
use holdfast_control::membership::members::Stop;
use holdfast_control::observe::load;
use holdfast_control::observe::report::ask_for_reports;
use holdfast_control::{unix_seconds, view};
use holdfast_director::promise::warnings_for_change;
use holdfast_director::vm_requests::map_after;
use holdfast_events::ClusterAction;
use holdfast_health::EndangeredVolumes;
use holdfast_types::HostId;
use holdfast_types::text::name_some;
use std::time::Duration;

/// Maximum time to wait for a removed host to leave the Raft group.
const VOTER_REMOVAL_TIMEOUT: Duration = Duration::from_secs(10);
/// Number of volumes that a refusal names.
const MAX_NAMED_VOLUMES: usize = 10;

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&HOSTS, |ask| ask.host.hosts(ask.query))
        .on(&HOST, |ask| ask.host.host(ask.path))
        .on(&STOP_HOST, |ask| ask.host.stop_host(ask.path))
        .on(&CHANGE_HOST, |ask| ask.host.change_host(ask.path, ask.body))
        .on(&RENAME_HOST, |ask| ask.host.rename_host(ask.path, ask.body.name))
        .on(&CONFIRM_OFF, |ask| ask.host.confirm_off(ask.path))
        .on(&END_QUARANTINE, |ask| ask.host.end_quarantine(ask.path))
        .on(&LOSE_HOST, |ask| ask.host.lose_host(ask.path, ask.body))
        .on(&REMOVE_HOST, |ask| ask.host.remove_host(ask.path))
}

/// Adds the names of the volumes to a refusal to give up their data. Returns any other error as it is.
fn naming_volumes(mut error: ApiError, endangered: &EndangeredVolumes) -> ApiError {
    let names = endangered.names();
    if &*error.code == "would-lose" && !names.is_empty() {
        let noun = if names.len() == 1 { "volume" } else { "volumes" };
        let rest =
            if names.len() > MAX_NAMED_VOLUMES { "; a dry run with `accept_loss` lists all" } else { "" };
        error.message += &format!(" ({noun} {}{rest})", name_some(&names, MAX_NAMED_VOLUMES));
    }
    error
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

impl Context {
    pub(super) fn find_host(&self, text: &str) -> Result<HostId, ApiError> {
        let map = self.shared.map();
        let by_id = text.parse().ok().map(HostId).filter(|n| map.hosts.contains_key(n));
        by_id
            .or_else(|| map.host_named(text).map(|n| n.id))
            .ok_or_else(|| ApiError::not_found(ObjectType::Host, text))
    }

    async fn take_host_out(&self, text: &str) -> Result<(), ApiError> {
        let shared = &self.shared;
        let host = self.find_host(text)?;
        let name = shared.map().hosts.get(&host).map(|n| n.name.clone()).unwrap_or_default();
        let removed = self.propose(Command::Host(HostCommand::Remove { host })).await;
        removed.map_err(|error| match shared.map().volume_needing_host(host) {
            Some(volume) if error.kind == ErrorKind::Refused => error.hint(format!(
                "it cannot be removed yet, because no other host can take its copies of volume '{}' \
                 (copies: {}, each on a different host); first add a host with a disk in pool '{}'",
                volume.name, volume.copies, volume.pool
            )),
            _ => error,
        })?;
        self.audit(ClusterAction::HostRemoved { host, name: name.clone() });
        if shared.control.has_left(host, VOTER_REMOVAL_TIMEOUT).await {
            return Ok(());
        }
        let what = format!("{name} was removed, but is still a voter in the control plane");
        Err(ApiError::new(ErrorKind::Unknown, what).hint(
            "the leader retries automatically; `holdfast status` reports the voter until it is removed",
        ))
    }

    async fn hosts(self, query: ListQuery) -> Result<List<Host>, ApiError> {
        let map = view::observed_map(&self.shared);
        let all = view::hosts(&map, self.shared.control.leader(), &self.shared.control.metrics().voters);
        let all =
            if self.limit().is_some() { all.iter().map(crate::scope::bare_host).collect() } else { all };
        // Sort by host ID.
        query.page(all, map.version, |host| format!("{:05}", host.id))
    }

    /// Returns a host by ID or name.
    async fn host(self, host: String) -> Result<HostDetail, ApiError> {
        let id = self.find_host(&host)?;
        let map = view::observed_map(&self.shared);
        let entry = map.hosts.get(&id).ok_or_else(|| ApiError::not_found(ObjectType::Host, &host))?;

        let (mut reports, mut loads, mut encryption) = tokio::join!(
            ask_for_reports(&self.shared, &map, [id].into()),
            load::ask(&self.shared, &map, [id].into()),
            encryption::ask(&self.shared, &map, [id].into())
        );
        let report = reports.answered.remove(&id);
        let (api, sessions) = report.map(|r| (r.api, r.sessions)).unwrap_or_default();

        let here = (id == self.shared.host).then_some(&self.shared.config);
        Ok(HostDetail {
            host: view::host(
                &map,
                entry,
                self.shared.control.leader(),
                &self.shared.control.metrics().voters,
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
    async fn change_host(self, host: String, request: ChangeHost) -> Result<DomainsChanged, ApiError> {
        let host = self.find_host(&host)?;
        let name = request.failure_domain;
        let before = self.newest_map().await;
        self.propose(Command::Host(HostCommand::SetFailureDomain {
            host,
            name: Some(name.clone()).filter(|name| !name.is_empty()),
        }))
        .await?;
        self.audit(ClusterAction::FailureDomainSet { host, name });

        let mut changed = self.domains_changed().await;
        changed.losses.extend(warnings_for_change(&before, &*self.newest_map().await, unix_seconds()));
        Ok(changed)
    }

    async fn confirm_off(self, host: String) -> Result<(), ApiError> {
        let host = self.find_host(&host)?;
        self.propose(Command::Host(HostCommand::ConfirmOff { host })).await?;
        self.audit(ClusterAction::HostConfirmedOff { host });
        Ok(())
    }

    async fn end_quarantine(self, name: String) -> Result<(), ApiError> {
        let map = self.confirmed_map().await?;
        let host = self.find_host(&name)?;
        if map.quarantine_reason(host).is_none() {
            return Err(ApiError::new(
                ErrorKind::Refused,
                format!("{} is not quarantined", map.host_name(host)),
            )
            .hint("`holdfast host ls` shows the state of each host"));
        }
        self.propose(Command::Host(HostCommand::EndQuarantine { host })).await?;
        self.audit(ClusterAction::QuarantineEnded { host });
        self.newest_map().await;
        Ok(())
    }

    async fn rename_host(self, host: String, to: String) -> Result<(), ApiError> {
        // Wait for the latest map, because the given name may have passed to another host.
        let map = self.confirmed_map().await?;
        let id = self.find_host(&host)?;
        let from =
            map.hosts.get(&id).ok_or_else(|| ApiError::not_found(ObjectType::Host, &host))?.name.clone();
        self.propose(Command::Host(HostCommand::Rename { host: id, name: to.clone() })).await?;
        self.audit(ClusterAction::HostRenamed { host: id, from, to });
        self.newest_map().await;
        Ok(())
    }

    /// Hands over a host's segments, then stops its daemon. `host` is an ID or a name.
    async fn stop_host(self, host: String) -> Result<(), ApiError> {
        let id = self.find_host(&host)?;
        self.shared.peers.call_host(id, &Stop {}).await
    }

    /// Declares an unreachable host and its disks permanently lost. `host` is an ID or a name.
    async fn lose_host(self, host: String, request: DeclareLost) -> Result<DeclaredLost, ApiError> {
        let host = self.find_host(&host)?;
        let accept_loss = request.accept_loss;
        let map = self.newest_map().await;
        let lose = |accept_loss| vec![SingleCommand::Host(HostCommand::Lost { host, accept_loss })];
        let mut losses = self.declare_lost(&map, lose, accept_loss).await?;
        self.audit(ClusterAction::HostLost { host, accept_loss });

        losses.extend(losses_with(&map, &map, &[host]));
        Ok(DeclaredLost { losses })
    }

    /// Proposes the commands that `lose` returns for `accept_loss`. Returns sentences on the volumes whose data they give
    /// up. A refusal names these volumes too.
    pub(super) async fn declare_lost(
        &self,
        before: &ClusterMap,
        lose: impl Fn(bool) -> Vec<SingleCommand>,
        accept_loss: bool,
    ) -> Result<Vec<String>, ApiError> {
        let with_losses_accepted = true;
        let after = map_after(before, &lose(with_losses_accepted));
        let endangered = after.map(|after| EndangeredVolumes::between(before, &after)).unwrap_or_default();

        self.propose_atomically(lose(accept_loss))
            .await
            .map_err(|error| naming_volumes(error, &endangered))?;
        Ok(endangered.sentences())
    }

    /// Permanently removes an unreachable host that holds no copies, including its disks and its control
    /// plane vote. `host` is an ID or a name.
    async fn remove_host(self, host: String) -> Result<Removed, ApiError> {
        let before = self.newest_map().await;
        let references = holdfast_director::references::to_host(&before, self.find_host(&host)?);
        self.take_host_out(&host).await?;
        Ok(Removed { losses: self.show_losses(&before, references) })
    }
}
