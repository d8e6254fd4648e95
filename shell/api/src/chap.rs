//! The CHAP accounts that iSCSI initiators log in with.

use crate::danger::Danger;
use crate::endpoint::{Empty, Endpoint, Role};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A request to add a CHAP account, or to replace its secret. The API never returns the secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SetChap {
    /// User name that initiators log in with.
    pub user: String,
    /// CHAP secret: 12 to 255 printable characters.
    #[serde(deserialize_with = "crate::text::trimmed")]
    pub secret: String,
    /// Ends all iSCSI sessions, so that every initiator must log in again.
    #[serde(default)]
    pub disconnect: bool,
}

impl std::fmt::Debug for SetChap {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "SetChap({})", self.user)
    }
}

/// The CHAP accounts, without their secrets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ChapStatus {
    /// User name of the first account; null if CHAP is off.
    pub user: Option<String>,
    /// All accounts, sorted by their user names.
    #[serde(default)]
    pub accounts: Vec<ChapAccount>,
}

/// An account with which iSCSI initiators log in.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ChapAccount {
    /// User name that initiators log in with.
    pub user: String,
    /// The names of the volumes that the account may open.
    pub volumes: Vec<String>,
}

/// Options for removing CHAP accounts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RemoveChap {
    /// User name of the account. Defaults to all accounts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
}

pub const CHAP: Endpoint<(), Empty, Empty, ChapStatus> =
    Endpoint::get("/v1/chap", "List the accounts for iSCSI logins, with their volumes")
        .require_role(Role::Admin);
pub const SET_CHAP: Endpoint<(), Empty, SetChap, Empty> =
    Endpoint::put("/v1/chap", Role::Admin, "Add an account for iSCSI logins, or replace its secret")
        .dangerous(&[Danger::disruptive(
            "Initiators without a secret, or with this account's earlier one, can no longer log in.",
        )]);
pub const CLEAR_CHAP: Endpoint<(), RemoveChap, Empty, Empty> =
    Endpoint::delete("/v1/chap", Role::Admin, "Remove one account for iSCSI logins, or all").dangerous(&[
        Danger::disruptive("The initiators of each removed account lose their volumes at once."),
    ]);
