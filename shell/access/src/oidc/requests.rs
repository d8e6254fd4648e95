//! The requests to a provider. Each one uses HTTPS, follows no redirect, and is limited in time and size.

use super::id_token::{Key, Parties, TokenFault, addressed_claims};
use super::quoted;
use holdfast_cluster::LoginProvider;
use holdfast_host::system::curl::{Curl, failure, login_secrets, without_secrets};
use holdfast_types::text::quote_server;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::process::Stdio;
use tokio::io::AsyncReadExt;

const TIMEOUT_SECONDS: &str = "10";
const MAX_ANSWER_BYTES: usize = 512 << 10;
const MAX_URL_BYTES: usize = 1024;

/// The reason why a provider did not authenticate anybody. No variant holds a secret or a token.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProviderError {
    #[error("it has had no client secret since a trust reset or a site restore")]
    NoSecret,
    #[error("the request to {url} failed: {why}")]
    Request { url: String, why: String },
    #[error("it calls itself {stated}, and the issuer must be exactly that")]
    OtherIssuer { stated: String },
    #[error("its authorization endpoint is not a plain https URL")]
    UnsafeEndpoint,
    #[error("it publishes no signing key for a supported algorithm, such as RS256 or ES256")]
    NoKey,
    /// authentik gives the same error for a redirect URL that is not registered as for a wrong secret.
    #[error(
        "it refuses the client ID or the client secret, or does not know the redirect URL {redirect_url}"
    )]
    ClientRefused { redirect_url: String },
    #[error("it refuses the login's code with the error {error}")]
    CodeRefused { error: String },
    #[error("its ID token is refused, because {0}")]
    Token(#[from] TokenFault),
    #[error("its userinfo endpoint refuses the login's access token")]
    UserinfoRefused,
    #[error("the answer of its userinfo endpoint is refused, because {0}")]
    Userinfo(TokenFault),
    #[error("too many logins are waiting for it")]
    Busy,
}

/// A provider's description of itself (OpenID Connect Discovery 1.0, section 3), and its keys.
#[derive(Deserialize)]
pub struct Metadata {
    issuer: String,
    pub authorization_endpoint: String,
    token_endpoint: String,
    userinfo_endpoint: Option<String>,
    jwks_uri: String,
    pub scopes_supported: Option<Vec<String>>,
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
    #[serde(skip)]
    keys: Vec<Key>,
}

#[derive(Deserialize)]
struct KeySet {
    /// authentik omits the list if it has no signing key.
    #[serde(default)]
    keys: Vec<Value>,
}

#[derive(Deserialize)]
pub(super) struct Tokens {
    pub(super) id_token: String,
    access_token: String,
}

/// Returns true for an HTTPS URL without credentials and fragment that fits into a header.
pub fn is_safe_url(url: &str) -> bool {
    let host = url.strip_prefix("https://").and_then(|rest| rest.split('/').next());
    host.is_some_and(|host| !host.is_empty() && !host.contains('@'))
        && url.len() <= MAX_URL_BYTES
        && url.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'#')
}

/// Returns true if `stated` is the provider's issuer, with or without a final slash. Both spellings lead to the same
/// description. authentik needs the slash, and Keycloak has none.
pub fn is_issuer(provider: &LoginProvider, stated: &str) -> bool {
    stated.trim_end_matches('/') == provider.issuer.trim_end_matches('/')
}

impl Metadata {
    pub async fn discover(provider: &LoginProvider) -> Result<Self, ProviderError> {
        provider.client_secret.as_ref().ok_or(ProviderError::NoSecret)?;
        let url = format!("{}/.well-known/openid-configuration", provider.issuer.trim_end_matches('/'));
        let found: Self = send(provider, &url, Curl::default()).await?.json()?;
        if !is_issuer(provider, &found.issuer) {
            return Err(ProviderError::OtherIssuer { stated: quoted(&found.issuer) });
        }
        if !is_safe_url(&found.authorization_endpoint) {
            return Err(ProviderError::UnsafeEndpoint);
        }
        let KeySet { keys } = send(provider, &found.jwks_uri, Curl::default()).await?.json()?;
        let keys = keys.into_iter().filter_map(|key| serde_json::from_value(key).ok());
        let keys = Vec::from_iter(keys.filter(Key::is_usable));
        if keys.is_empty() { Err(ProviderError::NoKey) } else { Ok(Self { keys, ..found }) }
    }

    pub(super) fn parties<'a>(&'a self, provider: &'a LoginProvider) -> Parties<'a> {
        Parties { issuer: &self.issuer, keys: &self.keys, client: &provider.client_id }
    }

    /// Checks the client's secret by redeeming an invented code. If the provider checks the code first, a wrong secret
    /// goes unnoticed.
    pub async fn check_client(
        &self,
        provider: &LoginProvider,
        redirect_url: &str,
    ) -> Result<(), ProviderError> {
        match self.redeem(provider, "holdfast-checks-its-client-secret", &"0".repeat(64), redirect_url).await
        {
            Ok(_) | Err(ProviderError::CodeRefused { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Exchanges a code for tokens (RFC 6749, section 4.1.3).
    pub(super) async fn redeem(
        &self,
        provider: &LoginProvider,
        code: &str,
        verifier: &str,
        redirect_url: &str,
    ) -> Result<Tokens, ProviderError> {
        let secret = provider.client_secret.as_deref().ok_or(ProviderError::NoSecret)?;
        let mut form = vec![
            ("grant_type", "authorization_code"),
            ("code", code),
            ("code_verifier", verifier),
            ("redirect_uri", redirect_url),
        ];
        let mut curl = Curl::default();

        // Send the client's secret with HTTP Basic authentication, unless the provider lists only other methods.
        let methods = self.token_endpoint_auth_methods_supported.as_ref();
        if methods.is_none_or(|all| all.iter().any(|it| it == "client_secret_basic")) {
            // RFC 6749, section 2.3.1: both parts are form-encoded first. That gives `id=secret`, but curl needs
            // `id:secret`.
            curl.set("user", &encoded(&[(&provider.client_id, secret)]).replace('=', ":"));
        } else {
            form.extend([("client_id", provider.client_id.as_str()), ("client_secret", secret)]);
        }
        curl.set("data-raw", &encoded(&form));

        let mut answer = send(provider, &self.token_endpoint, curl).await?;
        answer.secrets = login_secrets(&format!("{}:{secret}", provider.client_id));
        answer.secrets.extend([code.into(), verifier.into()]);

        match (answer.body["error"].as_str(), answer.status) {
            (Some("invalid_client" | "unauthorized_client"), _) | (_, 401) => {
                Err(ProviderError::ClientRefused { redirect_url: quoted(redirect_url) })
            }
            (Some(error), 400 | 403) => Err(ProviderError::CodeRefused { error: quoted(error) }),
            _ => answer.json(),
        }
    }

    /// Returns the claims from the userinfo endpoint, or `None` if the provider has no such endpoint.
    pub(super) async fn userinfo(
        &self,
        provider: &LoginProvider,
        tokens: &Tokens,
    ) -> Result<Option<Value>, ProviderError> {
        let Some(url) = &self.userinfo_endpoint else { return Ok(None) };
        let mut curl = Curl::default();
        curl.set("header", &format!("Authorization: Bearer {}", tokens.access_token));
        let mut answer = send(provider, url, curl).await?;
        answer.secrets.push(tokens.access_token.clone());

        match answer.status {
            401 | 403 => Err(ProviderError::UserinfoRefused),
            // OpenID Connect Core 1.0, section 5.3.2: an answer that is no JSON is a JWT.
            200 if answer.body.is_null() => addressed_claims(answer.text.trim(), &self.parties(provider))
                .map(Some)
                .map_err(ProviderError::Userinfo),
            _ => answer.json().map(Some),
        }
    }
}

fn encoded(form: &[(&str, &str)]) -> String {
    serde_urlencoded::to_string(form).expect("texts can be encoded")
}

struct Answer<'a> {
    url: &'a str,
    status: u16,
    /// Null if the body is not JSON.
    body: Value,
    text: String,
    /// The parts of the request that an error must not repeat from `text`.
    secrets: Vec<String>,
}

impl Answer<'_> {
    fn json<T: DeserializeOwned>(self) -> Result<T, ProviderError> {
        if self.status != 200 {
            // The body of another success may hold tokens.
            let said =
                if self.status >= 400 { quote_server(&self.text, &self.secrets) } else { String::new() };
            return Err(failed(self.url, format!("the HTTP status is {} {said}", self.status).trim_end()));
        }
        // The parser's error could quote a token.
        let parsed =
            Some(self.body).filter(Value::is_object).and_then(|body| serde_json::from_value(body).ok());
        parsed.ok_or_else(|| failed(self.url, "the answer is not the JSON that OpenID Connect demands"))
    }
}

fn failed(url: &str, why: &str) -> ProviderError {
    ProviderError::Request { url: quoted(&without_secrets(url)), why: quoted(why) }
}

async fn send<'a>(
    provider: &LoginProvider,
    url: &'a str,
    mut curl: Curl,
) -> Result<Answer<'a>, ProviderError> {
    let local = |error: std::io::Error| failed(url, &format!("cannot run curl: {error}"));
    curl.set("url", url).set("proto", "=https").set("max-time", TIMEOUT_SECONDS);
    curl.set("header", "Accept: application/json, application/jwt;q=0.9");
    curl.flag("no-fail").set("write-out", "%{http_code}");
    if let Some(ca) = &provider.ca {
        let path = curl.file(ca).map_err(local)?;
        // curl would otherwise trust the system's folder of authorities too.
        curl.set("cacert", &path).set("capath", "/dev/null");
    }
    let mut child = curl.spawn(Stdio::piped()).await.map_err(|error| failed(url, &error.to_string()))?;
    let stdout = child.stdout.take().expect("it is piped");
    let mut bytes = Vec::new();
    if stdout.take(MAX_ANSWER_BYTES as u64).read_to_end(&mut bytes).await.map_err(local)? == MAX_ANSWER_BYTES
    {
        return Err(failed(url, &format!("the answer is longer than {} KiB", MAX_ANSWER_BYTES >> 10)));
    }
    if let Some(why) = failure(&child.wait_with_output().await.map_err(local)?) {
        return Err(failed(url, &why));
    }
    let (body, status) = bytes.split_at(bytes.len().saturating_sub(3));
    let status = String::from_utf8_lossy(status).parse().unwrap_or_default();
    let text = String::from_utf8_lossy(body).into_owned();
    let body = serde_json::from_slice(body).unwrap_or_default();
    Ok(Answer { url, status, body, text, secrets: Vec::new() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_providers_failure_has_its_reason_without_a_token() {
        for (status, end) in [(503, "503 No session for (hidden)"), (201, "201")] {
            let text = "No session for t0ken".into();
            let answer =
                Answer { url: "https://id", status, body: Value::Null, text, secrets: vec!["t0ken".into()] };
            let Err(ProviderError::Request { why, .. }) = answer.json::<Value>() else { panic!("it fails") };
            assert_eq!(why, format!("the HTTP status is {end}"));
        }
    }
}
