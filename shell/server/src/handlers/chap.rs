//! API handlers for the CHAP credentials of initiators.

use crate::context::Context;
use crate::routes::Routes;
use holdfast_api::ApiError;
use holdfast_api::chap::{CHAP, CLEAR_CHAP, ChapStatus, SET_CHAP, SetChap};
use holdfast_cluster::{Chap, Command, NewCredential, SessionCommand};
use holdfast_events::AccessAction;

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&CHAP, |ask| ask.host.chap())
        .on(&SET_CHAP, |ask| ask.host.set_chap(ask.body))
        .on(&CLEAR_CHAP, |ask| ask.host.clear_chap())
}

impl Context {
    async fn chap(self) -> Result<ChapStatus, ApiError> {
        Ok(ChapStatus { user: self.newest_map().await.chap.as_ref().map(|chap| chap.user.clone()) })
    }

    /// Requires CHAP for every iSCSI login.
    async fn set_chap(self, SetChap { user, secret, disconnect }: SetChap) -> Result<(), ApiError> {
        self.issue(NewCredential::Chap { chap: Chap { user, secret }, disconnect }).await?;
        self.audit(AccessAction::ChapSet);
        Ok(())
    }

    async fn clear_chap(self) -> Result<(), ApiError> {
        self.propose(Command::Session(SessionCommand::SetChap { chap: None, disconnect: false })).await?;
        self.audit(AccessAction::ChapRemoved);
        Ok(())
    }
}
