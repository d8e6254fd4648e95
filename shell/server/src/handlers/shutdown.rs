//! API handlers for the shutdown of the whole cluster. Only its cancellation needs a majority.

use crate::context::Context;
use crate::routes::Routes;
use holdfast_api::shutdown::{
    RESUME_CLUSTER, SHUT_DOWN_CLUSTER, SHUTDOWN, ShutDownCluster, ShutdownState, ShutdownStatus,
};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{CommandError, SHUTDOWN_SECONDS, ShutdownCommand, ShutdownOrder, SingleCommand};
use holdfast_control::rejection::rejected;
use holdfast_control::vms::shutdown::preview;
use holdfast_control::{defaults, unix_seconds};
use holdfast_events::ClusterAction;
use holdfast_types::Duration;

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&SHUTDOWN, |ask| ask.host.shutdown_status())
        .on(&SHUT_DOWN_CLUSTER, |ask| ask.host.shut_down_cluster(ask.body))
        .on(&RESUME_CLUSTER, |ask| ask.host.resume_cluster())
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

impl Context {
    async fn shutdown_status(self) -> Result<ShutdownStatus, ApiError> {
        Ok(self.services.vms.shutdown.status(&self.shared.map()))
    }

    async fn shut_down_cluster(self, request: ShutDownCluster) -> Result<ShutdownStatus, ApiError> {
        self.shared.check_membership()?;
        let seconds = request.deadline_seconds.unwrap_or(defaults::SHUTDOWN_DEADLINE_SECONDS);
        let wait = request.wait_for_hosts_seconds.unwrap_or(defaults::SHUTDOWN_WAIT_SECONDS);
        let order = ShutdownOrder {
            length: Duration::from_secs(checked("deadline", "deadline_seconds", seconds)?),
            wait_seconds: checked("wait", "wait_for_hosts_seconds", wait)?,
            waits_for_clients: request.wait_for_clients,
            ..ShutdownOrder::default()
        };
        if self.caller().dry_run {
            return Ok(preview(&self.shared, order).await);
        }
        if self.services.vms.shutdown.has_majority() {
            self.confirm_caller().await?;
        }
        let order = ShutdownOrder { is_unconfirmed: self.is_caller_unconfirmed(), ..order };
        self.services.vms.shutdown.request(&self.shared.map(), order);
        self.audit(ClusterAction::ShutdownRequested { seconds });
        self.shutdown_status().await
    }

    async fn resume_cluster(self) -> Result<ShutdownStatus, ApiError> {
        let map = self.confirmed_map().await?;
        let local = &self.services.vms.shutdown;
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
        self.propose_together(commands.into_iter().map(SingleCommand::Shutdown).collect(), drop).await?;
        self.audit(ClusterAction::ResumeRequested);
        Ok(local.status(&*self.newest_map().await))
    }
}
