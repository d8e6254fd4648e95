//! The browser's side of a login at an OpenID Connect provider: the authorization code flow with PKCE (docs/design/security.md#login-providers).
//!
//! No host stores a login that has begun. Its `state` is signed together with a random cookie, so any host can finish
//! it, but only for the same browser. The nonce and the PKCE verifier are derived from the state with the same key.

use crate::web;
use axum::Router;
use axum::extract::{Path, Query, State};
use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use holdfast_access::handlers::login::personal_token;
use holdfast_access::oidc::{
    Client, Clients, Identity, ProviderError, Redemption, WithheldGroups, is_issuer, quoted, redirect_url,
};
use holdfast_access::session::{self, start_session};
use holdfast_api::token::Secret;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{LoginProvider, Person};
use holdfast_events::AccessAction;
use holdfast_host::callers::Caller;
use holdfast_host::request::Context;
use holdfast_host::request::routes::ClientAddress;
use holdfast_host::unix_seconds;
use holdfast_net::pin::{hmac_sha256, same_secret, sha256};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Name of the cookie that ties a login to its browser. It is `SameSite=Lax`, because the return is a cross-site request.
const COOKIE: &str = "__Host-holdfast-login";
/// Time within which a person must finish the login at the provider.
const LOGIN_MINUTES: u64 = 15;
/// Maximum length of a query. A waiting login keeps it in memory.
const MAX_QUERY_BYTES: usize = 8 << 10;
const MAX_PAGE_BYTES: usize = 256;
/// Number of groups that are shown to a person without a role.
const SHOWN_GROUPS: usize = 20;

/// The query that starts a login.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Goal {
    /// The page of the console to open afterwards.
    next: String,
    /// True to show a token for the command line instead.
    token: bool,
}

/// The query with which the provider sends the browser back.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Return {
    state: String,
    code: String,
    iss: Option<String>,
    error: Option<String>,
    error_description: String,
}

/// The contents of `state`.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct Login {
    until: u64,
    salt: String,
    goal: Goal,
}

/// The key for the logins of one browser at one provider.
struct LoginKey(String);

impl LoginKey {
    fn new(session_key: &str, provider: u64, browser: &str) -> Self {
        Self(Self(session_key.into()).derive(&format!("provider {provider}"), browser))
    }

    fn derive(&self, purpose: &str, text: &str) -> String {
        hmac_sha256(self.0.as_bytes(), format!("{purpose}\n{text}").as_bytes())
    }

    fn sign(&self, login: &Login) -> String {
        let text = URL_SAFE_NO_PAD.encode(serde_json::json!(login).to_string());
        format!("{text}.{}", self.derive("state", &text))
    }

    fn verify(&self, state: &str, now: u64) -> Option<Login> {
        let (text, tag) = state.split_once('.')?;
        same_secret(tag.as_bytes(), self.derive("state", text).as_bytes()).then_some(())?;
        serde_json::from_slice(&URL_SAFE_NO_PAD.decode(text).ok()?).ok().filter(|it: &Login| now < it.until)
    }
}

pub(crate) fn routes() -> Router<Context> {
    let start = |State(host), Path(name), Query(goal), head| async move {
        respond(async { Visit::new(host, name, head)?.start(goal).await }.await)
    };
    let finish = |State(host), Path(name), Query(answer), head| async move {
        respond(async { Visit::new(host, name, head)?.finish(answer).await }.await)
    };
    Router::new()
        .route("/login/oidc/{provider}", get(start))
        .route(&redirect_url("", "{provider}"), get(finish))
}

fn respond(result: Result<Response, ApiError>) -> Response {
    result.unwrap_or_else(|error| {
        let status = StatusCode::from_u16(error.kind.status()).unwrap_or(StatusCode::UNAUTHORIZED);
        web::error_page(status, "Not logged in", &error)
    })
}

/// A browser's request that starts a login, or that returns from the provider.
struct Visit {
    host: Context,
    client: Arc<Client>,
    /// The value of the cookie. An existing one is kept, so that logins in two tabs both work.
    browser: String,
    key: LoginKey,
    redirect_url: String,
}

impl Visit {
    fn new(host: Context, name: String, head: Parts) -> Result<Self, ApiError> {
        let client = host.state::<Clients>().of(&host.shared.map(), &name);
        let client = client.ok_or_else(|| refusal("this cluster has no such login provider"))?;
        // The browser must return to the name that has its cookie. The provider accepts only registered names.
        let address = session::authority(&head.headers, &head.uri);
        let address = address.filter(|it| it.len() + head.uri.query().map_or(0, str::len) <= MAX_QUERY_BYTES);
        let address = address.ok_or_else(|| refusal("the request is too long, or names no host"))?;
        let known = session::cookie_named(&head.headers, COOKIE).and_then(Secret::from_hex);
        let browser = known.unwrap_or_else(Secret::generate).to_hex();
        let from = head.extensions.get::<ClientAddress>().map(|from| from.0);
        Ok(Self {
            key: LoginKey::new(&host.accepted.session_key(), client.provider.id, &browser),
            redirect_url: redirect_url(&format!("https://{address}"), &name),
            host: host.with_caller(Caller { from, ..Caller::default() }),
            client,
            browser,
        })
    }

    /// Begins an OpenID Connect login by redirecting the browser to the provider. `goal` says what follows the login.
    ///
    /// The host stores nothing. It signs the login's data as `state`, and derives the nonce and the PKCE verifier from
    /// that.
    async fn start(self, goal: Goal) -> Result<Response, ApiError> {
        let metadata = self.client.metadata().await.map_err(|error| self.failed(error))?;
        let provider = &self.client.provider;

        let seconds = LOGIN_MINUTES * 60;
        let goal = Goal { next: own_page(&goal.next).into(), ..goal };
        let state = self.key.sign(&Login {
            until: unix_seconds().0 + seconds,
            salt: Secret::generate().to_hex(),
            goal,
        });

        let query = serde_urlencoded::to_string([
            ("response_type", "code"),
            ("client_id", &provider.client_id),
            ("redirect_uri", &self.redirect_url),
            ("scope", format!("openid {}", provider.scopes).trim_end()),
            ("state", &state),
            ("nonce", &self.key.derive("nonce", &state)),
            (
                "code_challenge",
                &URL_SAFE_NO_PAD.encode(sha256(self.key.derive("verifier", &state).as_bytes())),
            ),
            ("code_challenge_method", "S256"),
        ]);

        let url = &metadata.authorization_endpoint;
        let query = query.expect("texts can be encoded");
        Ok(redirect(
            &format!("{url}{}{query}", if url.contains('?') { '&' } else { '?' }),
            &format!("{COOKIE}={}; Path=/; Max-Age={seconds}; Secure; HttpOnly; SameSite=Lax", self.browser),
        ))
    }

    /// Completes an OpenID Connect login when the provider sends the browser back. Exchanges the answer's code for the
    /// person's identity, and starts a session or shows a personal token.
    async fn finish(self, answer: Return) -> Result<Response, ApiError> {
        let Self { host, client, key, .. } = &self;
        let provider = &self.client.provider;
        let Login { goal, .. } = key.verify(&answer.state, unix_seconds().0).ok_or_else(|| {
            refusal(format!("this login began in another browser, or more than {LOGIN_MINUTES} minutes ago"))
        })?;

        // An answer that names its issuer must name this provider (RFC 9207).
        if answer.iss.is_some_and(|issuer| !is_issuer(provider, &issuer)) {
            return Err(refusal(format!("the answer does not come from {}", provider.name)));
        }
        if let Some(error) = answer.error {
            let reason = quoted(format!("{error} {}", answer.error_description).trim_end());
            let refused = refusal(format!("{} did not log you in: {reason}", provider.name));
            // A provider may offer a scope that it does not allow to this client.
            if error == "invalid_scope" {
                return Err(
                    refused.hint("ask an admin to choose other scopes, with `holdfast login-provider set`")
                );
            }
            return Err(refused);
        }

        let redemption = Redemption {
            code: answer.code,
            verifier: key.derive("verifier", &answer.state),
            nonce: key.derive("nonce", &answer.state),
            redirect_url: self.redirect_url.clone(),
        };
        let identity = client
            .clone()
            .identify(redemption, host.caller().from)
            .await
            .map_err(|error| self.failed(error))?;

        // A host without a majority may not know that a grant was removed.
        let is_read_only = host.confirmed_map().await.is_err();
        let signed = start_session(host, self.admit(identity)?, is_read_only)?;
        if goal.token {
            return Ok(web::token_page(&personal_token(host, signed).await.token));
        }
        // The browser withholds the new cookie from this redirect. The page needs none, and its own requests have it.
        Ok(redirect(&goal.next, &signed.cookie()))
    }

    /// Fails with advice unless a grant applies to the person.
    fn admit(&self, identity: Identity) -> Result<Person, ApiError> {
        let map = self.host.shared.map();
        let provider = &self.client.provider;
        // A provider could otherwise hold back its answer until a trust reset has turned it off.
        if map.login_providers.get(&provider.name).is_none_or(|now| **now != *provider) {
            return Err(refusal(format!("login provider {} was changed during this login", provider.name)));
        }
        let refused = no_role(provider, &identity);
        let Identity { subject, name: user, groups, withheld } = identity;
        let event = AccessAction::LoginWithoutRole {
            provider: provider.name.clone(),
            user: user.clone(),
            subject: quoted(&subject),
            groups: groups.len(),
        };
        let person = Person::Provided { provider: provider.name.clone(), subject, user, groups };
        if map.people.held_by(&person).is_none() {
            if let Some(why) = withheld {
                self.record(AccessAction::ProviderFailed {
                    name: provider.name.clone(),
                    why: why.to_string(),
                });
            }
            self.record(event);
            return Err(refused);
        }
        Ok(person)
    }

    /// Tells the event log why the provider has failed. A stranger learns no details of the internal network.
    fn failed(&self, error: ProviderError) -> ApiError {
        let name = &self.client.provider.name;
        // Anybody can cause these two errors, and could use them to bury real failures in the log.
        if matches!(error, ProviderError::CodeRefused { .. } | ProviderError::Busy) {
            return refusal(format!("the login at {name} failed: {error}"));
        }
        self.record(AccessAction::ProviderFailed { name: name.clone(), why: error.to_string() });
        ApiError::new(ErrorKind::Unavailable, format!("login provider {name} does not work at the moment"))
            .hint("log in as a local user, or tell an admin, who finds the reason in `holdfast events`")
    }

    fn record(&self, event: AccessAction) {
        self.host.shared.events.audit_login_step(&self.client.provider.name, self.host.caller().from, event);
    }
}

fn refusal(what: impl Into<String>) -> ApiError {
    ApiError::new(ErrorKind::Unauthorized, what).hint("start again at the login form")
}

fn no_role(provider: &LoginProvider, Identity { subject, name, groups, withheld }: &Identity) -> ApiError {
    let shown = Vec::from_iter(groups.iter().take(SHOWN_GROUPS).map(|it| quoted(it))).join(", ");
    let listing = match (withheld, groups.len()) {
        (Some(why), _) => format!("It did not fill the claim {}, because {why}", provider.groups_claim),
        (None, 0) => format!("It sent no groups in the claim {}", provider.groups_claim),
        (None, 1..=SHOWN_GROUPS) => format!("Your groups are {shown}"),
        (None, count) => format!("Your groups are {shown} and {} more", count - SHOWN_GROUPS),
    };

    let remedy = match withheld {
        Some(WithheldGroups::Overage) => {
            "let the provider send only the groups that are assigned to this application, or to give a role"
        }
        Some(WithheldGroups::UserinfoRefused) => {
            "let the provider put the groups into the ID token, or to give a role"
        }
        None if !groups.is_empty() => "give a role to one of your groups or",
        None => "let the provider send your groups, or to give a role",
    };

    let provider = &provider.name;
    let subject = quoted(subject);
    let what = format!(
        "the provider {provider} knows you as {name}, but you have no role in this cluster. {listing}. Your subject ID is {subject}"
    );
    ApiError::new(ErrorKind::Forbidden, what)
        .hint(format!("ask an admin to {remedy} to your subject ID, with `holdfast grant add`"))
}

/// Returns `next` if it is a path on this server, and otherwise the first page.
fn own_page(next: &str) -> &str {
    let is_path =
        matches!(next.as_bytes(), [b'/', b'a'..=b'z', rest @ ..] if rest.iter().all(u8::is_ascii_graphic));
    if is_path && next.len() <= MAX_PAGE_BYTES { next } else { "/" }
}

fn redirect(to: &str, cookie: &str) -> Response {
    let headers = [(header::LOCATION, to), (header::SET_COOKIE, cookie), (header::CACHE_CONTROL, "no-store")];
    (StatusCode::SEE_OTHER, headers).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_state_holds_only_for_its_cluster_provider_browser_and_time() {
        let key = LoginKey::new("cluster", 1, "browser");
        let login = Login { until: 10, ..Login::default() };
        let state = key.sign(&login);
        assert_eq!((key.verify(&state, 9), key.verify(&state, 10)), (Some(login), None));
        for (cluster, provider, browser) in
            [("other", 1, "browser"), ("cluster", 2, "browser"), ("cluster", 1, "other")]
        {
            assert_eq!(LoginKey::new(cluster, provider, browser).verify(&state, 9), None);
        }
        let later = key.sign(&Login { until: 99, ..Login::default() });
        let forged = format!("{}.{}", later.split_once('.').unwrap().0, state.split_once('.').unwrap().1);
        assert_eq!(key.verify(&forged, 9), None);
    }

    #[test]
    fn a_login_never_leads_to_another_site() {
        assert_eq!(own_page("/vms/web?tab=disks"), "/vms/web?tab=disks");
        for next in [
            "",
            "//evil.example",
            "/\\evil.example",
            "/\t/evil.example",
            "https://evil.example",
            "/a\r\nb: c",
        ] {
            assert_eq!(own_page(next), "/");
        }
    }
}
