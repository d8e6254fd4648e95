//! API handlers for the CHAP credentials of initiators.

use crate::context::Context;
use crate::routes::Routes;
use holdfast_api::ApiError;
use holdfast_api::chap::{CHAP, CLEAR_CHAP, ChapStatus, SET_CHAP, SetChap};
use holdfast_cluster::{Chap, Command, SessionCommand};
use holdfast_events::AccessAction;

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&CHAP, |ask| ask.host.chap())
        .on(&SET_CHAP, |ask| ask.host.set_chap(Some(ask.body)))
        .on(&CLEAR_CHAP, |ask| ask.host.set_chap(None))
}

impl Context {
    async fn chap(self) -> Result<ChapStatus, ApiError> {
        Ok(ChapStatus { user: self.newest_map().await.chap.as_ref().map(|chap| chap.user.clone()) })
    }

    /// Requires CHAP for every iSCSI login. `None` disables CHAP.
    async fn set_chap(self, chap: Option<SetChap>) -> Result<(), ApiError> {
        let action = if chap.is_some() { AccessAction::ChapSet } else { AccessAction::ChapRemoved };
        let disconnect = chap.as_ref().is_some_and(|it| it.disconnect);
        let chap = chap.map(|c| Chap { user: c.user, secret: c.secret });
        self.propose(Command::Session(SessionCommand::SetChap { chap, disconnect })).await?;
        self.audit(action);
        Ok(())
    }
}
