//! API handlers for OpenID Connect providers. A provider is stored only after it has answered this host.

use super::creators::issue;
use crate::oidc::{Metadata, ProviderError, is_safe_url, redirect_url};
use holdfast_api::list::{List, ListQuery};
use holdfast_api::login_providers::{
    self as api, ADD_LOGIN_PROVIDER, AddLoginProvider, LOGIN_OPTIONS, LOGIN_PROVIDER, LOGIN_PROVIDERS,
    LoginOptions, REMOVE_LOGIN_PROVIDER, SET_LOGIN_PROVIDER, SetLoginProvider,
};
use holdfast_api::{ApiError, ErrorKind, defaults};
use holdfast_cluster::{AccessCommand, ClusterMap, Command, LoginProvider, NewCredential, ObjectType};
use holdfast_events::AccessAction;
use holdfast_host::request::target::single;
use holdfast_host::request::{Context, Routes};
use holdfast_host::{unix_seconds, view};
use holdfast_net::pin::random;
use rustls::pki_types::{CertificateDer, pem::PemObject};

const MAX_CA_BYTES: usize = 16 << 10;

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&LOGIN_OPTIONS, |ask| login_options(ask.host))
        .on(&LOGIN_PROVIDERS, |ask| login_providers(ask.host, ask.query))
        .on(&LOGIN_PROVIDER, |ask| {
            single(ObjectType::LoginProvider, "name", ask.path, |query| login_providers(ask.host, query))
        })
        .on(&ADD_LOGIN_PROVIDER, |ask| add_login_provider(ask.host, ask.body))
        .on(&SET_LOGIN_PROVIDER, |ask| set_login_provider(ask.host, ask.path, ask.body))
        .on(&REMOVE_LOGIN_PROVIDER, |ask| remove_login_provider(ask.host, ask.path))
}

async fn login_options(cx: Context) -> Result<LoginOptions, ApiError> {
    let map = cx.shared.map();
    let usable = map.login_providers.values().filter(|it| it.client_secret.is_some());
    let has_users = map.people.users.values().any(|user| user.password.is_some());
    Ok(LoginOptions { has_users, providers: usable.map(|it| it.name.clone()).collect() })
}

async fn login_providers(cx: Context, query: ListQuery) -> Result<List<api::LoginProvider>, ApiError> {
    let map = view::observed_map(&cx.shared);
    let all = map.login_providers.values().map(|it| shown_provider(&cx, &map, it)).collect();
    query.page(all, map.version, |it: &api::LoginProvider| it.name.clone())
}

async fn add_login_provider(cx: Context, request: AddLoginProvider) -> Result<api::LoginProvider, ApiError> {
    let mut id = [0; 8];
    random(&mut id);
    let mut new = LoginProvider {
        name: request.name,
        id: u64::from_le_bytes(id),
        issuer: request.issuer,
        client_id: request.client_id,
        client_secret: Some(request.client_secret),
        ca: request.ca.filter(|it| !it.is_empty()),
        groups_claim: request.groups_claim.unwrap_or(defaults::GROUPS_CLAIM.into()),
        name_claim: request.name_claim.unwrap_or(defaults::NAME_CLAIM.into()),
        scopes: String::new(),
        created: unix_seconds(),
    };
    let offered = check_provider(&cx, &new).await?.scopes_supported.unwrap_or_default();
    let usual = defaults::LOGIN_SCOPES.into_iter().filter(|scope| offered.iter().any(|it| it == scope));
    new.scopes = request.scopes.unwrap_or(Vec::from_iter(usual).join(" "));
    put_provider(&cx, None, new).await
}

async fn set_login_provider(
    cx: Context,
    name: String,
    request: SetLoginProvider,
) -> Result<api::LoginProvider, ApiError> {
    holdfast_host::request::races::Race::ForSettings
        .run(|| replace_provider(&cx, &name, request.clone()))
        .await
}

async fn replace_provider(
    cx: &Context,
    name: &str,
    request: SetLoginProvider,
) -> Result<api::LoginProvider, ApiError> {
    let found = cx.newest_map().await.login_providers.get(name).map(|it| LoginProvider::clone(it));
    let old = found.ok_or_else(|| ApiError::not_found(ObjectType::LoginProvider, name))?;
    let kept = old.clone();
    let new = LoginProvider {
        client_id: request.client_id.unwrap_or(kept.client_id),
        client_secret: request.client_secret.or(kept.client_secret),
        ca: request.ca.or(kept.ca).filter(|it| !it.is_empty()),
        groups_claim: request.groups_claim.unwrap_or(kept.groups_claim),
        name_claim: request.name_claim.unwrap_or(kept.name_claim),
        scopes: request.scopes.unwrap_or(kept.scopes),
        ..kept
    };
    check_provider(cx, &new).await?;
    put_provider(cx, Some(old), new).await
}

async fn remove_login_provider(cx: Context, name: String) -> Result<(), ApiError> {
    cx.propose(Command::Access(AccessCommand::RemoveLoginProvider { name: name.clone() })).await?;
    cx.audit(AccessAction::ProviderRemoved { name });
    cx.newest_map().await;
    Ok(())
}

async fn put_provider(
    cx: &Context,
    old: Option<LoginProvider>,
    new: LoginProvider,
) -> Result<api::LoginProvider, ApiError> {
    let is_new = old.is_none();
    let credential = match old {
        None => NewCredential::LoginProvider(new.clone().into()),
        Some(old) => NewCredential::ProviderSettings { old: old.into(), new: new.clone().into() },
    };
    let map = issue(cx, credential).await?;
    let shown = shown_provider(cx, &map, &new);
    cx.audit(AccessAction::ProviderSet { name: shown.name.clone(), issuer: shown.issuer.clone(), is_new });
    Ok(shown)
}

async fn check_provider(cx: &Context, provider: &LoginProvider) -> Result<Metadata, ApiError> {
    check_fields(provider)?;

    let refused = |error: ProviderError| {
        let (field, hint) = match error {
            ProviderError::ClientRefused { .. } if has_encoded_characters(provider) => (
                "client_secret",
                "check the ID and the secret; if both are right, use ones with only letters and digits, because \
                 some providers do not decode other characters",
            ),
            ProviderError::NoSecret | ProviderError::ClientRefused { .. } => (
                "client_secret",
                "copy the ID and the current secret of a confidential client from the provider",
            ),
            ProviderError::Request { .. } => {
                ("issuer", "check the issuer URL; a provider with a private authority needs `ca`")
            }
            _ => ("issuer", "check the issuer URL and the provider's settings"),
        };
        let host = cx.shared.map().host_name(cx.shared.host);
        let what = format!("{host} cannot use login provider {}: {error}", provider.name);
        ApiError::new(ErrorKind::Refused, what).hint(hint).field(field)
    };

    let metadata = Metadata::discover(provider).await.map_err(refused)?;
    metadata
        .check_client(provider, &shown_provider(cx, &cx.shared.map(), provider).redirect_url)
        .await
        .map_err(refused)?;
    Ok(metadata)
}

fn shown_provider(cx: &Context, map: &ClusterMap, provider: &LoginProvider) -> api::LoginProvider {
    let LoginProvider { name, issuer, client_id, ca, groups_claim, name_claim, scopes, .. } =
        provider.clone();
    let console =
        view::console_url(cx.shared.map().console_certificate.as_deref(), cx.shared.config.api_address());
    api::LoginProvider {
        id: map.assigned_id(ObjectType::LoginProvider, &name),
        revision: view::revision_of(map, ObjectType::LoginProvider, &name),
        redirect_url: redirect_url(&console, &name),
        needs_secret: provider.client_secret.is_none(),
        created_ms: provider.created.as_millis(),
        name,
        issuer,
        client_id,
        ca,
        groups_claim,
        name_claim,
        scopes,
    }
}

fn check_fields(provider: &LoginProvider) -> Result<(), ApiError> {
    let is_line = |text: &str| !text.is_empty() && !text.contains(char::is_control);
    // The API and backups show this text, so it must not bring a private key along.
    let is_ca = |pem: &str| {
        let certificates = CertificateDer::pem_slice_iter(pem.as_bytes()).map_while(Result::ok).count();
        pem.len() <= MAX_CA_BYTES && certificates > 0 && certificates == pem.matches("-----BEGIN").count()
    };

    let line = "one line of text";
    let pem = format!("at most {} KiB of certificates in PEM, without a key", MAX_CA_BYTES >> 10);
    let rules = [
        (
            "issuer",
            is_safe_url(&provider.issuer) && !provider.issuer.contains('?'),
            "an https URL without a user name or query",
        ),
        (
            "issuer",
            !provider.issuer.ends_with("/openid-configuration"),
            "the URL without /.well-known/openid-configuration",
        ),
        ("client_id", is_line(&provider.client_id), line),
        ("client_secret", provider.client_secret.as_deref().is_none_or(is_line), line),
        ("groups_claim", is_line(&provider.groups_claim), line),
        ("name_claim", is_line(&provider.name_claim), line),
        ("ca", provider.ca.as_deref().is_none_or(is_ca), &pem),
    ];

    rules.into_iter().find(|(_, holds, _)| !holds).map_or(Ok(()), |(field, _, wanted)| {
        Err(ApiError::new(ErrorKind::Invalid, format!("`{field}` must be {wanted}")).field(field))
    })
}

/// Returns true if the client's ID or secret changes when it is encoded as RFC 6749, section 2.3.1, demands.
fn has_encoded_characters(provider: &LoginProvider) -> bool {
    let mut texts = provider.client_secret.iter().chain([&provider.client_id]);
    texts.any(|text| text.chars().any(|c| !c.is_ascii_alphanumeric() && !"*-._".contains(c)))
}
