//! API handlers for the shutdown of the whole cluster. Only its cancellation needs a majority.

use crate::LocalVms;
use crate::shutdown::preview;
use holdfast_api::shutdown::{
    RESUME_CLUSTER, SHUT_DOWN_CLUSTER, SHUTDOWN, ShutDownCluster, ShutdownState, ShutdownStatus,
};
use holdfast_api::{ApiError, ErrorKind, defaults};
use holdfast_cluster::{CommandError, SHUTDOWN_SECONDS, ShutdownCommand, ShutdownOrder, SingleCommand};
use holdfast_events::ClusterAction;
use holdfast_host::rejection::rejected;
use holdfast_host::request::{Context, Routes};
use holdfast_host::unix_seconds;
use holdfast_types::Duration;

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&SHUTDOWN, |ask| shutdown_status(ask.host))
        .on(&SHUT_DOWN_CLUSTER, |ask| shut_down_cluster(ask.host, ask.body))
        .on(&RESUME_CLUSTER, |ask| resume_cluster(ask.host))
}

fn checked(what: &str, field: &str, seconds: u64) -> Result<u64, ApiError> {
    if SHUTDOWN_SECONDS.contains(&seconds) {
        return Ok(seconds);
    }
    let hint = format!("choose {} to {} s", SHUTDOWN_SECONDS.start(), SHUTDOWN_SECONDS.end());
    Err(ApiError::new(ErrorKind::Invalid, format!("a {what} of {seconds} s is not possible"))
        .field(field)
        .hint(hint))
}

async fn shutdown_status(cx: Context) -> Result<ShutdownStatus, ApiError> {
    Ok(cx.state::<LocalVms>().shutdown.status(&cx.shared.map()))
}

async fn shut_down_cluster(cx: Context, request: ShutDownCluster) -> Result<ShutdownStatus, ApiError> {
    cx.shared.check_membership()?;
    let seconds = request.deadline_seconds.unwrap_or(defaults::SHUTDOWN_DEADLINE_SECONDS);
    let wait = request.wait_for_hosts_seconds.unwrap_or(defaults::SHUTDOWN_WAIT_SECONDS);
    let order = ShutdownOrder {
        length: Duration::from_secs(checked("deadline", "deadline_seconds", seconds)?),
        wait_seconds: checked("wait", "wait_for_hosts_seconds", wait)?,
        waits_for_clients: request.wait_for_clients,
        ..ShutdownOrder::default()
    };
    if cx.caller().dry_run {
        return Ok(preview(&cx.shared, order).await);
    }
    if cx.state::<LocalVms>().shutdown.has_majority() {
        cx.confirm_caller().await?;
    }
    let order = ShutdownOrder { is_unconfirmed: cx.is_caller_unconfirmed(), ..order };
    cx.state::<LocalVms>().shutdown.request(&cx.shared.map(), order);
    cx.audit(ClusterAction::ShutdownRequested { seconds });
    shutdown_status(cx).await
}

async fn resume_cluster(cx: Context) -> Result<ShutdownStatus, ApiError> {
    let map = cx.confirmed_map().await?;
    let local = &cx.state::<LocalVms>().shutdown;
    let now = unix_seconds();
    let commands = match (local.status(&map).state, local.order()) {
        (ShutdownState::Running, _) => return Ok(ShutdownStatus::default()),
        (ShutdownState::StoppingHosts, _) => return Err(rejected(CommandError::ShutdownGoesOn)),
        // The map may not have the order yet.
        (_, Some(order)) => {
            vec![ShutdownCommand::Begin { order, now }, ShutdownCommand::Cancel { number: order.number }]
        }
        (_, None) => vec![ShutdownCommand::Resume { number: map.shutdown.number, now }],
    };
    cx.propose_together(commands.into_iter().map(SingleCommand::Shutdown).collect(), drop).await?;
    cx.audit(ClusterAction::ResumeRequested);
    Ok(local.status(&*cx.newest_map().await))
}
