//! API access control: tokens and their roles.

use crate::danger::Danger;
use crate::endpoint::{Empty, Endpoint, Role};
use crate::list::{List, ListQuery};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// An API token, without its secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ApiToken {
    /// Token name. The event log attributes actions taken with the token to this name.
    pub name: String,
    /// ID, which is never reused. A path takes it as `id:ID`. It is absent until the upgrade to version 0.2 is confirmed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<u64>,
    /// Revision for use with `If-Match`. Changes whenever a setting changes that is no secret.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub revision: String,
    /// Role that the token grants.
    pub role: Role,
    /// Tag of the virtual machines to which the role is limited; null if it holds in the whole cluster.
    pub tag: Option<String>,
    /// Creation time.
    pub created_ms: u64,
    /// The creator's name in events; null if it is unknown.
    #[serde(default)]
    pub created_by: Option<String>,
    /// Expiry time; null if the token never expires.
    pub expires_ms: Option<u64>,
    /// Time of last use, accurate to one hour; null if no use has been recorded.
    pub last_used_ms: Option<u64>,
}

/// A request to create an API token.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateApiToken {
    /// Token name: 1 to 63 characters from a-z, 0-9 and inner hyphens.
    pub name: String,
    /// Role that the token grants. Defaults to `$role`.
    #[serde(default, skip_serializing_if = "crate::defaults::is_unset")]
    pub role: Role,
    /// Limits the role to the virtual machines with this tag.
    #[serde(default)]
    pub tag: Option<String>,
    /// Lifetime in days. If omitted, the token never expires.
    #[serde(default)]
    pub days: Option<u32>,
}

/// A newly created API token. The secret is returned only once.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NewApiToken {
    /// The secret, to be sent as `Authorization: Bearer …`.
    pub token: String,
    /// The token's metadata.
    #[serde(flatten)]
    pub about: ApiToken,
}

/// A request to replace the admin token.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RotateTokens {
    /// Also revoke all named tokens, passwords and second factors, and turn the login providers off.
    #[serde(default)]
    pub all: bool,
}

/// The named tokens after the admin token was replaced.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Rotation {
    /// Names of the tokens that were revoked.
    pub revoked: Vec<String>,
    /// Tokens that stay valid. A holder of the old admin token may have created them.
    pub remaining: Vec<ApiToken>,
}

pub const API_TOKENS: Endpoint<(), ListQuery, Empty, List<ApiToken>> =
    Endpoint::get("/v1/api-tokens", "List API tokens, without their secrets").require_role(Role::Admin);
pub const API_TOKEN: Endpoint<String, Empty, Empty, ApiToken> =
    Endpoint::get("/v1/api-tokens/{token}", "Get an API token, without its secret").require_role(Role::Admin);
pub const CREATE_API_TOKEN: Endpoint<(), Empty, CreateApiToken, NewApiToken> =
    Endpoint::post("/v1/api-tokens", Role::Admin, "Create an API token").returns_secret().harmless();
pub const DELETE_API_TOKEN: Endpoint<String, Empty, Empty, Empty> =
    Endpoint::delete("/v1/api-tokens/{token}", Role::Admin, "Revoke an API token")
        .dangerous(&[Danger::disruptive("Requests with token {token} will be refused.")]);
pub const ROTATE_ADMIN_TOKEN: Endpoint<(), Empty, RotateTokens, Rotation> =
    Endpoint::post("/v1/admin-token", Role::Admin, "Replace the admin token on every host").dangerous(&[
        Danger::disruptive("All copies of the admin token stop working."),
        Danger::disruptive("All named tokens, passwords and login providers stop working too.").when("all"),
    ]);
