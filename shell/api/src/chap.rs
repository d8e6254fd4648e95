//! The CHAP account that iSCSI initiators log in with.

use crate::danger::Danger;
use crate::endpoint::{Empty, Endpoint, Role};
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
    /// Ends all iSCSI sessions, so that every initiator must log in with this secret.
    #[serde(default)]
    pub disconnect: bool,
}

impl std::fmt::Debug for SetChap {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "SetChap({})", self.user)
    }
}

/// The CHAP account, without its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ChapStatus {
    /// User name that initiators log in with; null if CHAP is off.
    pub user: Option<String>,
}

pub const CHAP: Endpoint<(), Empty, Empty, ChapStatus> =
    Endpoint::get("/v1/chap", "Get the user name for iSCSI logins").require_role(Role::Admin);
pub const SET_CHAP: Endpoint<(), Empty, SetChap, Empty> =
    Endpoint::put("/v1/chap", Role::Admin, "Require CHAP for all iSCSI logins")
        .dangerous(&[Danger::disruptive("Initiators without this secret can no longer log in.")]);
pub const CLEAR_CHAP: Endpoint<(), Empty, Empty, Empty> =
    Endpoint::delete("/v1/chap", Role::Admin, "Stop requiring CHAP for iSCSI logins")
        .dangerous(&[Danger::disruptive("Initiators will need no secret to log in.")]);
