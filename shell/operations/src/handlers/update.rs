//! API handlers for the update of the hosts. They only record the request; the leader takes the steps.

use crate::update::{preview, status};
use holdfast_access::clients::admitted_anywhere;
use holdfast_api::update::{
    CANCEL_UPDATE, CONFIRM_UPGRADE, RESUME_UPDATE, ResumeUpdate, UPDATE, UPDATE_CLUSTER, UPGRADE,
    UpdateCluster, UpdateReboot, UpdateState, UpdateStatus, UpgradeState, UpgradeStatus,
};
use holdfast_api::{ApiError, ErrorKind, defaults};
use holdfast_cluster::{
    ClusterMap, Command, Format, RebootPolicy, SingleCommand, UpdateCommand, UpdatePhase, UpdateTerms,
    Upgrade, VolumeCommand,
};
use holdfast_events::UpdateEvent;
use holdfast_health::{update_delay, warnings_before_update};
use holdfast_host::request::{Context, Routes};
use holdfast_host::unix_seconds;
use holdfast_observe::health::Findings;
use holdfast_types::text::name_some;
use std::ops::RangeInclusive;

/// The allowed timeouts for a reboot, in seconds. They also limit how long the rebuild of a dead host's copies is delayed.
const BOOT_SECONDS: RangeInclusive<u64> = 60..=4 * 3600;
const NAMED_HOSTS: usize = 10;
const CONFIRM_NEXT: &str = "nothing is left but your confirmation, because every host has the new version of Holdfast; \
    run `holdfast cluster confirm-upgrade` once you no longer want to go back";

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&UPDATE, |ask| update_status(ask.host))
        .on(&UPDATE_CLUSTER, |ask| update_cluster(ask.host, ask.body))
        .on(&RESUME_UPDATE, |ask| resume_update(ask.host, ask.body))
        .on(&CANCEL_UPDATE, |ask| cancel_update(ask.host))
        .on(&UPGRADE, |ask| upgrade_status(ask.host))
        .on(&CONFIRM_UPGRADE, |ask| confirm_upgrade(ask.host))
}

async fn update_status(cx: Context) -> Result<UpdateStatus, ApiError> {
    // `holdfast status` asks this too, so it must not wait for a majority.
    let map = cx.shared.map();
    let mut status = status(&map);

    // The command that watches an upgrade is still the earlier version, so it can show the next step only through
    // `reason`.
    if status.state == UpdateState::Done && upgrade(&cx, &map).state == UpgradeState::Ready {
        status.reason = Some(CONFIRM_NEXT.into());
    }
    Ok(status)
}

fn upgrade(cx: &Context, map: &ClusterMap) -> UpgradeStatus {
    let (state, earlier, silent) = match map.upgrade(&cx.shared.peers.heartbeats().format_support()) {
        Upgrade::Confirmed => (UpgradeState::Confirmed, Vec::new(), Vec::new()),
        Upgrade::Ready => (UpgradeState::Ready, Vec::new(), Vec::new()),
        Upgrade::Waiting { earlier, silent } => (UpgradeState::Waiting, earlier, silent),
    };

    UpgradeStatus {
        state,
        format: map.format.0,
        newest_format: Format::KNOWN.0,
        missing_abilities: map.format.missing_abilities().map(String::from).collect(),
        earlier_hosts: earlier.into_iter().map(|host| map.host_name(host)).collect(),
        silent_hosts: silent.into_iter().map(|host| map.host_name(host)).collect(),
        lost_hosts: map.members().filter(|host| map.is_lost(host.id)).map(|host| host.name.clone()).collect(),
    }
}

async fn upgrade_status(cx: Context) -> Result<UpgradeStatus, ApiError> {
    Ok(upgrade(&cx, &cx.shared.map()))
}

/// Raises the cluster's format. A dry run returns the current state, which lists the abilities that need the new
/// format.
async fn confirm_upgrade(cx: Context) -> Result<UpgradeStatus, ApiError> {
    let map = cx.confirmed_map().await?;
    let before = upgrade(&cx, &map);
    if before.state == UpgradeState::Waiting {
        return Err(not_upgraded(&before));
    }
    if before.state == UpgradeState::Confirmed || cx.caller().dry_run {
        return Ok(before);
    }

    // The clients keep their volumes in the same log entry, so that no session ends in between.
    let inherit = VolumeCommand::InheritClients(admitted_anywhere(&cx.shared, &map).await?);
    let raise = SingleCommand::RaiseFormat { to: Format::KNOWN };
    cx.propose_together(vec![SingleCommand::Volume(inherit), raise], |_| ()).await?;
    cx.audit(UpdateEvent::UpgradeConfirmed { format: Format::KNOWN.0 });

    // This host must have the new map, because the caller's next request may need the format.
    cx.shared.newest_map().await;
    let format = before.newest_format;
    Ok(UpgradeStatus { state: UpgradeState::Confirmed, format, missing_abilities: Vec::new(), ..before })
}

/// Begins a rolling update of the named hosts, or of all members if none is named. A dry run returns a preview.
async fn update_cluster(cx: Context, request: UpdateCluster) -> Result<UpdateStatus, ApiError> {
    let boot_seconds = request.boot_timeout_seconds.unwrap_or(defaults::REBOOT_SECONDS);
    if !BOOT_SECONDS.contains(&boot_seconds) {
        let error =
            ApiError::new(ErrorKind::Invalid, format!("a boot timeout of {boot_seconds} s is not possible"));
        let hint = format!("choose {} to {} s", BOOT_SECONDS.start(), BOOT_SECONDS.end());
        return Err(error.field("boot_timeout_seconds").hint(hint));
    }

    let map = cx.confirmed_map().await?;
    let mut hosts = Vec::new();
    for name in &request.hosts {
        let host = cx.find_host(name)?;
        if !hosts.contains(&host) {
            hosts.push(host);
        }
    }

    // Hosts in maintenance are updated only if the request names them.
    let includes_maintenance = !hosts.is_empty();
    if hosts.is_empty() {
        hosts.extend(map.members().map(|host| host.id));
        // This host comes last, so that the caller can watch for as long as possible.
        hosts.sort_by_key(|host| *host == cx.shared.host);
    }

    let problems = cx.state::<Findings>().problems(&cx.shared, &map, None);
    let terms = UpdateTerms {
        includes_maintenance,
        reboot: match request.reboot {
            UpdateReboot::IfNeeded => RebootPolicy::IfNeeded,
            UpdateReboot::Always => RebootPolicy::Always,
            UpdateReboot::Never => RebootPolicy::Never,
        },
        boot_seconds,
        allows_downtime: request.allow_downtime,
        known_warnings: warnings_before_update(&problems),
    };

    let event = UpdateEvent::Requested { hosts: hosts.len(), allows_downtime: terms.allows_downtime };
    let number = map.update.number + 1;
    let now = unix_seconds();
    cx.propose(Command::Update(UpdateCommand::Begin { number, hosts, terms: terms.into(), now })).await?;
    cx.audit(event);

    if cx.caller().dry_run {
        let map = cx.newest_map().await;
        return Ok(preview(&cx.shared, &map, update_delay(&map, &problems)).await);
    }
    changed_update(cx).await
}

async fn resume_update(
    cx: Context,
    ResumeUpdate { skip_host }: ResumeUpdate,
) -> Result<UpdateStatus, ApiError> {
    let update = cx.confirmed_map().await?.update.clone();
    match (update.phase, update.turn()) {
        (UpdatePhase::Running, _) if !skip_host => {}
        (UpdatePhase::Stopped, Some(turn)) => {
            let command = UpdateCommand::Resume { attempt: update.attempt, skips_host: skip_host };
            cx.propose(Command::Update(command)).await?;
            cx.audit(UpdateEvent::Resumed { host: turn.host, skips_host: skip_host });
        }
        _ => {
            let error = ApiError::new(ErrorKind::Refused, "no update has stopped");
            return Err(error.hint("`holdfast cluster update --status` shows the last one"));
        }
    }
    changed_update(cx).await
}

async fn cancel_update(cx: Context) -> Result<UpdateStatus, ApiError> {
    let update = cx.confirmed_map().await?.update.clone();
    if update.is_open() {
        cx.propose(Command::Update(UpdateCommand::Cancel { number: update.number })).await?;
        cx.audit(UpdateEvent::Cancelled);
    }
    changed_update(cx).await
}

/// Returns the status after a change. A stale map would pass the previous update's result off as the new one's.
async fn changed_update(cx: Context) -> Result<UpdateStatus, ApiError> {
    cx.confirmed_map().await.map(|map| status(&map)).map_err(|_| {
        ApiError::new(ErrorKind::Unknown, "the request was accepted, but this host cannot read its result")
            .hint("`holdfast cluster update --status` shows it")
    })
}

/// Returns the refusal of a confirmation, which names the hosts that lack the new version, or may lack it.
fn not_upgraded(status: &UpgradeStatus) -> ApiError {
    let refusal = |what: String| ApiError::new(ErrorKind::Refused, what);
    if status.earlier_hosts.is_empty() {
        let hosts = name_some(&status.silent_hosts, NAMED_HOSTS);
        return refusal(format!("no heartbeat shows the version of {hosts}"))
            .hint("start the daemon there, or remove a host that will not return, or declare it lost; then confirm again");
    }

    let hosts = name_some(&status.earlier_hosts, NAMED_HOSTS);
    refusal(format!("an earlier version of Holdfast still runs on {hosts}"))
        .hint("upgrade every host, for example with `holdfast cluster update`; then confirm again")
}
