//! The CHAP account that iSCSI initiators log in with.

use crate::backend::Answer;
use crate::client::Client;
use crate::endpoint::{Empty, Endpoint, Role, done};
use crate::error::ApiError;
use crate::routes::Routes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A request to require CHAP for iSCSI logins. The API never returns the secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SetChap {
    /// User name that initiators log in with.
    pub user: String,
    /// CHAP secret: 12 to 255 printable characters.
    pub secret: String,
}

impl std::fmt::Debug for SetChap {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "SetChap({})", self.user)
    }
}

const SET: Endpoint<(), Empty, SetChap, Empty> =
    Endpoint::put("/v1/chap", Role::Admin, "Require CHAP for all iSCSI logins");
const CLEAR: Endpoint<(), Empty, Empty, Empty> =
    Endpoint::delete("/v1/chap", Role::Admin, "Stop requiring CHAP for iSCSI logins");

/// Operations on iSCSI authentication.
pub trait Logins {
    /// Requires CHAP for every iSCSI login. `None` disables CHAP.
    fn set_chap(&self, chap: Option<SetChap>) -> Answer<'_, ()>;
}

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(&SET, |ask| async move { ask.node.set_chap(Some(ask.body)).await.map(done) })
        .on(&CLEAR, |ask| async move { ask.node.set_chap(None).await.map(done) })
}

impl Client {
    /// Requires CHAP for every iSCSI login.
    pub async fn set_chap(&self, chap: &SetChap) -> Result<Empty, ApiError> {
        self.send(&SET, (), chap).await
    }
    /// Disables CHAP for iSCSI logins.
    pub async fn clear_chap(&self) -> Result<Empty, ApiError> {
        self.ask(&CLEAR, ()).await
    }
}
