//! Who may ask the API: its tokens, and what their holders may do.

use crate::backend::Answer;
use crate::client::Client;
use crate::endpoint::{Empty, Endpoint, Role, done};
use crate::error::ApiError;
use crate::list::{List, ListQuery};
use crate::routes::Routes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A token of the API, without its secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ApiToken {
    /// Its name: events have it as who did something.
    pub name: String,
    /// What its holder may do.
    pub role: Role,
    /// When it was made.
    pub created_ms: u64,
    /// It is not taken from then on.
    pub expires_ms: Option<u64>,
    /// When it was used last, to the hour.
    pub used_ms: Option<u64>,
}

/// A request for a token.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateApiToken {
    /// Its name: 1 to 63 of a-z, 0-9 and inner hyphens.
    pub name: String,
    /// What its holder may do; to look when not given.
    #[serde(default)]
    pub role: Role,
    /// After so many days it is not taken any more; never when not given.
    #[serde(default)]
    pub days: Option<u32>,
}

/// A token as it was made. Its secret is told this once.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NewApiToken {
    /// What requests give as `Authorization: Bearer …`.
    pub token: String,
    /// The rest of it.
    #[serde(flatten)]
    pub about: ApiToken,
}

const TOKENS: Endpoint<(), ListQuery, Empty, List<ApiToken>> =
    Endpoint::get("/v1/api-tokens", "Every token of the API, by name, without their secrets")
        .require_role(Role::Admin);
const CREATE: Endpoint<(), Empty, CreateApiToken, NewApiToken> =
    Endpoint::post("/v1/api-tokens", Role::Admin, "Make a token of the API");
const DELETE: Endpoint<String, Empty, Empty, Empty> =
    Endpoint::delete("/v1/api-tokens/{token}", Role::Admin, "Take a token no more");
const ROTATE: Endpoint<(), Empty, Empty, Empty> =
    Endpoint::post("/v1/admin-token", Role::Admin, "Replace the admin token on every node");

/// What a node can be asked about tokens of the API.
pub trait Access {
    /// Every token with a name.
    fn api_tokens(&self, query: ListQuery) -> Answer<'_, List<ApiToken>>;
    /// Makes one.
    fn create_api_token(&self, request: CreateApiToken) -> Answer<'_, NewApiToken>;
    /// Takes it no more.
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
    /// See [`Access::api_tokens`]; all pages.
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
    /// See [`Access::rotate_admin_token`]: this client's own is void if it has that one.
    pub async fn rotate_admin_token(&self) -> Result<Empty, ApiError> {
        self.ask(&ROTATE, ()).await
    }
}
