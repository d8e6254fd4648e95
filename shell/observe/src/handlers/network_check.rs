//! API handlers for the network check.

use crate::network_check::fetch_table;
use holdfast_api::network_check::{NETWORK_CHECK, NetworkCheck};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_host::request::{Context, Routes};

pub(super) fn routes(routes: Routes) -> Routes {
    routes.on(&NETWORK_CHECK, |ask| network_check(ask.host))
}

/// Returns the results of the leader's last round.
async fn network_check(cx: Context) -> Result<NetworkCheck, ApiError> {
    fetch_table(&cx.shared).await.ok_or_else(|| {
        ApiError::new(ErrorKind::Unreachable, "the leader, which checks the networks, does not answer")
            .hint("ask another host; `holdfast status` shows which hosts this one reaches")
    })
}
