//! API access control: tokens and their roles.

use crate::backend::Answer;
use crate::client::Client;
use crate::endpoint::{Empty, Endpoint, Role, done};
use crate::error::ApiError;
use crate::list::{List, ListQuery};
use crate::routes::Routes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// An API token, without its secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ApiToken {
    /// Token name. The event log attributes actions taken with the token to this name.
    pub name: String,
    /// Role that the token grants.
    pub role: Role,
    /// Creation time.
    pub created_ms: u64,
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
    /// Role that the token grants. Defaults to `viewer`.
    #[serde(default)]
    pub role: Role,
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

const TOKENS: Endpoint<(), ListQuery, Empty, List<ApiToken>> =
    Endpoint::get("/v1/api-tokens", "List API tokens, without their secrets").require_role(Role::Admin);
const CREATE: Endpoint<(), Empty, CreateApiToken, NewApiToken> =
    Endpoint::post("/v1/api-tokens", Role::Admin, "Create an API token").returns_secret();
const DELETE: Endpoint<String, Empty, Empty, Empty> =
    Endpoint::delete("/v1/api-tokens/{token}", Role::Admin, "Revoke an API token");
const ROTATE: Endpoint<(), Empty, Empty, Empty> =
    Endpoint::post("/v1/admin-token", Role::Admin, "Replace the admin token on every node");

/// Operations on API tokens.
pub trait Access {
    /// Lists the API tokens, except the cluster's built-in admin token.
    fn api_tokens(&self, query: ListQuery) -> Answer<'_, List<ApiToken>>;
    fn create_api_token(&self, request: CreateApiToken) -> Answer<'_, NewApiToken>;
    fn delete_api_token(&self, name: String) -> Answer<'_, ()>;
    /// Replaces the admin token on every node.
    fn rotate_admin_token(&self) -> Answer<'_, ()>;
}

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(&TOKENS, |ask| async move { ask.node.api_tokens(ask.query).await })
        .on(&CREATE, |ask| async move { ask.node.create_api_token(ask.body).await })
        .on(&DELETE, |ask| async move { ask.node.delete_api_token(ask.path).await.map(done) })
        .on(&ROTATE, |ask| async move { ask.node.rotate_admin_token().await.map(done) })
}

impl Client {
    /// Fetches all pages of [`Access::api_tokens`].
    pub async fn api_tokens(&self) -> Result<Vec<ApiToken>, ApiError> {
        self.all_pages(&TOKENS).await
    }
    /// See [`Access::create_api_token`].
    pub async fn create_api_token(&self, request: &CreateApiToken) -> Result<NewApiToken, ApiError> {
        self.send(&CREATE, (), request).await
    }
    /// See [`Access::delete_api_token`].
    pub async fn delete_api_token(&self, name: &str) -> Result<Empty, ApiError> {
        self.ask(&DELETE, name.into()).await
    }
    /// See [`Access::rotate_admin_token`]. If this client uses the admin token, it loses access.
    pub async fn rotate_admin_token(&self) -> Result<Empty, ApiError> {
        self.ask(&ROTATE, ()).await
    }
}
