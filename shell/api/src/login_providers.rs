//! OpenID Connect providers at which people log in. A browser starts a login by opening `/login/oidc/NAME`.

use crate::danger::Danger;
use crate::endpoint::{Empty, Endpoint, Role};
use crate::list::{List, ListQuery};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A login provider, without its client secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LoginProvider {
    /// Name on the login form, in grants and in events.
    pub name: String,
    /// ID, which is never reused. A path takes it as `id:ID`. It is absent until the upgrade to version 0.2 is confirmed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<u64>,
    /// Revision for use with `If-Match`. Changes whenever a setting changes that is no secret.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub revision: String,
    /// The provider's issuer URL.
    pub issuer: String,
    /// The cluster's client ID at the provider.
    pub client_id: String,
    /// Certificates in PEM that are trusted for the provider; null if each host uses its system's authorities.
    pub ca: Option<String>,
    /// Claim that lists a person's groups.
    pub groups_claim: String,
    /// Claim that names a person in events.
    pub name_claim: String,
    /// Scopes that a login requests besides `openid`, separated by spaces.
    pub scopes: String,
    /// Redirect URL to register at the provider. Each further address of the console needs one with the same path.
    pub redirect_url: String,
    /// True after a trust reset or a site restore: nobody logs in until a client secret is set.
    pub needs_secret: bool,
    /// Creation time.
    pub created_ms: u64,
}

/// A request to add a login provider.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AddLoginProvider {
    /// Provider name: 1 to 63 characters from a-z, 0-9 and inner hyphens.
    pub name: String,
    /// The provider's issuer URL, such as `https://id.example.org/realms/corp`.
    pub issuer: String,
    /// The cluster's client ID at the provider.
    pub client_id: String,
    /// The client's secret. The API never returns it.
    #[serde(deserialize_with = "crate::text::trimmed")]
    pub client_secret: String,
    /// Certificates in PEM of a private authority. If omitted, each host uses its system's authorities.
    #[serde(default, deserialize_with = "crate::text::pem")]
    pub ca: Option<String>,
    /// Claim that lists a person's groups. Dots lead into nested objects. Defaults to `$groups_claim`.
    #[serde(default)]
    pub groups_claim: Option<String>,
    /// Claim that names a person in events. Defaults to `$name_claim`.
    #[serde(default)]
    pub name_claim: Option<String>,
    /// Scopes to request besides `openid`, separated by spaces. Defaults to $login_scopes.
    #[serde(default)]
    pub scopes: Option<String>,
}

/// A change to a login provider. Omitted fields stay. The issuer never changes, because grants name its groups.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct SetLoginProvider {
    /// The cluster's client ID at the provider.
    pub client_id: Option<String>,
    /// The client's secret.
    #[serde(deserialize_with = "crate::text::trimmed")]
    pub client_secret: Option<String>,
    /// Certificates in PEM of a private authority. An empty text returns to the system's authorities.
    #[serde(deserialize_with = "crate::text::pem")]
    pub ca: Option<String>,
    /// Claim that lists a person's groups.
    pub groups_claim: Option<String>,
    /// Claim that names a person in events.
    pub name_claim: Option<String>,
    /// Scopes to request besides `openid`, separated by spaces.
    pub scopes: Option<String>,
}

/// The choices on the login form.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LoginOptions {
    /// True if some local user has a password.
    pub has_users: bool,
    /// Names of the login providers. A browser logs in by opening `/login/oidc/NAME`.
    pub providers: Vec<String>,
}

pub const LOGIN_OPTIONS: Endpoint<(), Empty, Empty, LoginOptions> =
    Endpoint::get("/v1/login-options", "List the providers that the login form offers").without_token();
pub const LOGIN_PROVIDERS: Endpoint<(), ListQuery, Empty, List<LoginProvider>> =
    Endpoint::get("/v1/login-providers", "List login providers, without their secrets")
        .require_role(Role::Admin);
pub const LOGIN_PROVIDER: Endpoint<String, Empty, Empty, LoginProvider> =
    Endpoint::get("/v1/login-providers/{provider}", "Get a login provider").require_role(Role::Admin);
pub const ADD_LOGIN_PROVIDER: Endpoint<(), Empty, AddLoginProvider, LoginProvider> =
    Endpoint::post("/v1/login-providers", Role::Admin, "Check and add an OpenID Connect provider")
        .dry_run()
        .harmless();
pub const SET_LOGIN_PROVIDER: Endpoint<String, Empty, SetLoginProvider, LoginProvider> =
    Endpoint::patch("/v1/login-providers/{provider}", Role::Admin, "Check and change a login provider")
        .dry_run()
        .harmless();
pub const REMOVE_LOGIN_PROVIDER: Endpoint<String, Empty, Empty, Empty> =
    Endpoint::delete("/v1/login-providers/{provider}", Role::Admin, "Remove a login provider").dangerous(&[
        Danger::disruptive(
            "Everybody who logged in at {provider} is logged out, and its groups lose their roles.",
        ),
    ]);
