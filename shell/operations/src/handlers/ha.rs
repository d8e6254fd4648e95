//! API handlers for high availability. The leader plans the actual failovers (holdfast-director).

use super::maintenance::leaving;
use holdfast_api::ApiError;
use holdfast_api::ha::{CHANGE_HA, ChangeHa, DISARM, Disarm, HA, HaStatus, HostLoss, WHAT_IF};
use holdfast_cluster::{ClusterMap, Command, UnixSeconds, VmCommand};
use holdfast_director::delegation::check_disarming;
use holdfast_director::ha;
use holdfast_director::outage::has_majority_without;
use holdfast_events::ClusterAction;
use holdfast_host::request::delegation::denied;
use holdfast_host::request::{Context, Routes};
use holdfast_host::{Shared, unix_seconds, view};

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&HA, |ask| ha(ask.host))
        .on(&CHANGE_HA, |ask| change_ha(ask.host, ask.body))
        .on(&WHAT_IF, |ask| what_if(ask.host, ask.path))
        .on(&DISARM, |ask| disarm(ask.host, ask.body))
}

pub(super) fn status(shared: &Shared, map: &ClusterMap) -> HaStatus {
    let now = unix_seconds();
    let voters = &shared.control.metrics().voters;
    let mut losses: Vec<HostLoss> = Vec::new();
    for (host, leaves) in ha::unprotected_vms(map, voters, now) {
        match losses.last_mut().filter(|loss| loss.host == host.0) {
            Some(loss) => loss.vms.push(leaving(leaves)),
            None => losses.push(HostLoss { host: host.0, vms: vec![leaving(leaves)] }),
        }
    }
    HaStatus {
        disarmed_until_ms: (map.disarmed_until > now).then(|| map.disarmed_until.as_millis()),
        takeover_seconds: map.takeover_time().as_millis() / 1000,
        unprotected_vms: losses,
        is_shut_down: map.is_shut_down(),
        // A daemon that has never heard a majority has a map in which the other hosts are still up.
        failure_loses_majority: !view::Connectivity::now(shared).hears_majority()
            || voters.iter().any(|host| !has_majority_without(map, voters, *host)),
    }
}

/// Reports whether all VMs could be restarted after the failure of any one host.
async fn ha(cx: Context) -> Result<HaStatus, ApiError> {
    Ok(status(&cx.shared, &view::observed_map(&cx.shared)))
}

/// Predicts what would happen to the VMs of a host if it failed. `host` is an ID or a name.
async fn what_if(cx: Context, host: String) -> Result<HostLoss, ApiError> {
    let map = view::observed_map(&cx.shared);
    let host = cx.find_host(&host)?;
    let vms = ha::predict_failover(&map, &cx.shared.control.metrics().voters, host, unix_seconds());
    Ok(HostLoss { host: host.0, vms: vms.into_iter().map(leaving).collect() })
}

async fn change_ha(
    cx: Context,
    ChangeHa { takeover_seconds: seconds }: ChangeHa,
) -> Result<HaStatus, ApiError> {
    cx.propose(Command::Vm(VmCommand::SetTakeoverTime { seconds })).await?;
    cx.audit(ClusterAction::TakeoverTimeSet { seconds });
    Ok(status(&cx.shared, &*cx.newest_map().await))
}

/// Disarms high availability temporarily, or arms it again.
async fn disarm(cx: Context, request: Disarm) -> Result<HaStatus, ApiError> {
    check_disarming(&cx.caller().rights, request.seconds).map_err(denied)?;
    let until = match request.seconds {
        0 => UnixSeconds(0),
        // The limit of 136 years keeps the end a valid date.
        seconds => UnixSeconds(unix_seconds().0 + seconds.min(u32::MAX.into())),
    };
    cx.propose(Command::Vm(VmCommand::DisarmHa { until })).await?;
    cx.audit(ClusterAction::HaDisarmed { seconds: request.seconds });
    Ok(status(&cx.shared, &*cx.newest_map().await))
}
