//! API handlers for failure domains.

use crate::context::Context;
use crate::routes::Routes;
use holdfast_api::ApiError;
use holdfast_api::domains::{CHANGE_DOMAINS, ChangeDomains};
use holdfast_cluster::{Command, HostCommand};
use holdfast_events::ClusterAction;

pub(super) fn routes(routes: Routes) -> Routes {
    routes.on(&CHANGE_DOMAINS, |ask| ask.host.change_domains(ask.body))
}

impl Context {
    async fn change_domains(self, ChangeDomains { spread: on }: ChangeDomains) -> Result<(), ApiError> {
        self.propose(Command::Host(HostCommand::SpreadOverDomains { on })).await?;
        self.audit(ClusterAction::DomainSpread { on });
        self.newest_map().await;
        Ok(())
    }
}
