//! API handlers for tokens and idempotency keys.

use super::creators::{created_by, issue};
use holdfast_api::access::{
    API_TOKEN, API_TOKENS, ApiToken, CREATE_API_TOKEN, CreateApiToken, DELETE_API_TOKEN, NewApiToken,
    ROTATE_ADMIN_TOKEN, RotateTokens, Rotation,
};
use holdfast_api::list::{List, ListQuery};
use holdfast_api::token::{AdminToken, Secret};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{
    AccessCommand, ClusterMap, Command, Credential, NewCredential, ObjectType, SingleCommand, TokenHash,
    UnixSeconds,
};
use holdfast_events::AccessAction;
use holdfast_host::callers::{api_role, stored_role};
use holdfast_host::rejection::{TypedResult, rejected, unexpected_result};
use holdfast_host::request::target::single;
use holdfast_host::request::{Context, Routes};
use holdfast_host::{unix_seconds, view};

const DAY_SECONDS: u64 = 86_400;

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&API_TOKENS, |ask| api_tokens(ask.host, ask.query))
        .on(&API_TOKEN, |ask| {
            single(ObjectType::ApiToken, "name", ask.path, |query| api_tokens(ask.host, query))
        })
        .on(&CREATE_API_TOKEN, |ask| create_api_token(ask.host, ask.body))
        .on(&DELETE_API_TOKEN, |ask| delete_api_token(ask.host, ask.path))
        .on(&ROTATE_ADMIN_TOKEN, |ask| rotate_admin_token(ask.host, ask.body))
}

fn token(map: &ClusterMap, token: &holdfast_cluster::ApiToken) -> ApiToken {
    ApiToken {
        name: token.name.clone(),
        id: map.assigned_id(ObjectType::ApiToken, &token.name),
        revision: view::revision_of(map, ObjectType::ApiToken, &token.name),
        role: api_role(token.role),
        tag: token.tag.clone(),
        created_ms: token.created.as_millis(),
        created_by: created_by(map, Credential::ApiToken(token.name.clone())),
        expires_ms: token.expires.map(UnixSeconds::as_millis),
        last_used_ms: token.used.map(UnixSeconds::as_millis),
    }
}

/// Lists the API tokens, except the cluster's built-in admin token.
async fn api_tokens(cx: Context, query: ListQuery) -> Result<List<ApiToken>, ApiError> {
    let map = view::observed_map(&cx.shared);
    let all = map.api_tokens.values().map(|one| token(&map, one)).collect();
    query.page(all, map.version, |token: &ApiToken| token.name.clone())
}

async fn create_api_token(cx: Context, request: CreateApiToken) -> Result<NewApiToken, ApiError> {
    let CreateApiToken { name, role, tag, days } = request;
    let pin = crate::trust::pin(&cx.shared).await;
    let secret = Secret::generate();
    let now = unix_seconds();
    let new = holdfast_cluster::ApiToken {
        name: name.clone(),
        hash: TokenHash(secret.hash()),
        role: stored_role(role),
        tag: tag.clone(),
        created: now,
        expires: days.map(|days| UnixSeconds(now.0 + u64::from(days) * DAY_SECONDS)),
        used: None,
    };
    let map = issue(&cx, NewCredential::ApiToken(new.into())).await?;
    cx.audit(AccessAction::ApiTokenCreated {
        name: name.clone(),
        role: tag.map_or_else(|| role.to_string(), |tag| format!("{role} on the tag {tag}")),
    });
    let about = map.api_tokens.get(&name).map(|one| token(&map, one)).ok_or_else(unexpected_result)?;
    Ok(NewApiToken { token: AdminToken { pin, secret }.to_string(), about })
}

async fn delete_api_token(cx: Context, name: String) -> Result<(), ApiError> {
    cx.propose(Command::Access(AccessCommand::DeleteApiToken { name: name.clone() })).await?;
    cx.audit(AccessAction::ApiTokenDeleted { name });
    cx.newest_map().await;
    Ok(())
}

/// Replaces the admin token on every host.
///
/// With `request.all`, also revokes all named API tokens. Returns the revoked tokens and those that remain valid.
async fn rotate_admin_token(cx: Context, request: RotateTokens) -> Result<Rotation, ApiError> {
    let shared = &cx.shared;
    let pin = crate::trust::pin(shared).await;
    let token = AdminToken { pin, secret: Secret::generate() };
    let before = cx.newest_map().await;

    // Both changes share a log entry, so that neither kind of token can renew the other in between.
    let mut commands = vec![AccessCommand::RotateAdminToken { hash: TokenHash(token.secret.hash()) }];
    if request.all {
        commands.push(AccessCommand::DeleteAllApiTokens);
    }
    let batch = Command::Batch(commands.into_iter().map(SingleCommand::Access).collect());
    let results = cx.propose(batch).await?.into_batch()?;
    results.into_iter().try_for_each(|result| result.map(drop)).map_err(rejected)?;

    cx.audit(AccessAction::AdminTokenRotated);
    let revoked = if request.all { Vec::from_iter(before.api_tokens.keys().cloned()) } else { Vec::new() };
    for name in &revoked {
        cx.audit(AccessAction::ApiTokenDeleted { name: name.clone() });
    }

    let map = cx.newest_map().await;
    let valid = map.api_tokens.values().filter(|one| one.expires.is_none_or(|at| at > unix_seconds()));
    let rotation = Rotation { revoked, remaining: valid.map(|one| self::token(&map, one)).collect() };

    // Do not save the token if a concurrent rotation has already replaced it. This host then fetches
    // the newer token from its peers.
    if map.admin_token != Some(TokenHash(token.secret.hash())) {
        return Ok(rotation);
    }
    let saved = shared.with_dir(move |dir| dir.save_admin_token(&token)).await;
    saved.map(|()| rotation).map_err(|e| {
        ApiError::new(ErrorKind::Internal, e.to_string())
            .hint("no host has saved the new token: repeat the command on another host")
    })
}
