//! Logins with a password, and login links for the web console. A link admits one browser and expires within minutes. An authenticated
//! API caller can create a link for its own role or a lower one. Opening the link starts a session
//! (see shell/server).

use crate::endpoint::{Empty, Endpoint, Role};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Lifetime of a login link.
pub const LINK_SECONDS: u64 = 300;

/// A request for a login link to the web console.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateLoginLink {
    /// Role of the console session. Defaults to the caller's role.
    #[serde(default)]
    pub role: Option<Role>,
}

/// A single-use login link to the web console.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LoginLink {
    /// URL to open in a browser. Keep it secret until it has been used.
    pub url: String,
    /// The same link with the host's IP address, if `url` has the name of an installed certificate.
    pub direct_url: Option<String>,
    /// Role of the console session.
    pub role: Role,
    /// Expiry time of the link.
    pub expires_ms: u64,
}

/// The identity of the caller.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Me {
    /// The caller's name, as shown in events.
    pub actor: String,
    /// The caller's highest role, in the whole cluster or on a tag.
    pub role: Role,
    /// The role that holds in the whole cluster; null if the caller is limited to tags.
    pub cluster_role: Option<Role>,
    /// The roles on the virtual machines of single tags, where they exceed `cluster_role`.
    pub tag_roles: std::collections::BTreeMap<String, Role>,
    /// Expiry time of the web console session, if there is one.
    pub until_ms: Option<u64>,
    /// The user who opened the web console session, if there is one.
    pub session_user: Option<String>,
    /// The caller's own record, if the caller is a local user.
    pub user: Option<crate::users::User>,
    /// True if the session may only read, because the cluster had no majority at the login.
    pub is_read_only: bool,
}

/// The error code for a correct password, if the login also needs `code`.
pub const CODE_REQUIRED: &str = "code-required";

/// The credentials of a local user.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LogIn {
    /// The user's name.
    pub user: String,
    /// The user's password.
    pub password: String,
    /// A code from the authenticator app, or a recovery code. If it is needed but missing, the error has the code
    /// `code-required`.
    #[serde(default)]
    pub code: Option<String>,
}

/// A token that acts as the user who has logged in.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PersonalToken {
    /// The secret, to be sent as `Authorization: Bearer …`.
    pub token: String,
    /// Expiry time.
    pub expires_ms: u64,
    /// True if the token may only read, because the cluster has no majority.
    pub is_read_only: bool,
}

pub const LOG_IN: Endpoint<(), Empty, LogIn, PersonalToken> =
    Endpoint::post("/v1/login", Role::Viewer, "Log in as a local user, and get a token for eight hours")
        .without_token()
        .returns_secret()
        .harmless();
pub const LOG_OUT: Endpoint<(), Empty, Empty, Empty> =
    Endpoint::post("/v1/logout", Role::Viewer, "End the caller's session or personal token")
        .open_before_enrolment()
        .harmless();
pub const CREATE_LOGIN_LINK: Endpoint<(), Empty, CreateLoginLink, LoginLink> = Endpoint::post(
    "/v1/login-links",
    Role::Viewer,
    "Create a single-use login link for the web console, valid for five minutes",
)
.returns_secret()
.harmless();
pub const ME: Endpoint<(), Empty, Empty, Me> =
    Endpoint::get("/v1/me", "Get the caller's name and role").open_before_enrolment();
