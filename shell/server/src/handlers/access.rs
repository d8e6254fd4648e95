//! API handlers for tokens and idempotency keys.

use super::creators::created_by;
use crate::context::Context;
use crate::idempotency::IdempotencyLookup;
use crate::routes::Routes;
use crate::target::single;
use holdfast_api::access::{
    API_TOKEN, API_TOKENS, ApiToken, CREATE_API_TOKEN, CreateApiToken, DELETE_API_TOKEN, NewApiToken,
    ROTATE_ADMIN_TOKEN, RotateTokens, Rotation,
};
use holdfast_api::list::{List, ListQuery};
use holdfast_api::token::{AdminToken, Secret};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{
    AccessCommand, ClusterMap, Command, CommandError, Credential, IdempotentRequest, NewCredential,
    ObjectType, RequestKey, SingleCommand, TokenHash, UnixSeconds,
};
use holdfast_control::callers::{api_role, stored_role};
use holdfast_control::rejection::{TypedResult, rejected, unexpected_result};
use holdfast_control::unix_seconds;
use holdfast_control::view;
use holdfast_events::AccessAction;
use holdfast_net::pin::random;

const DAY_SECONDS: u64 = 86_400;

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&API_TOKENS, |ask| ask.host.api_tokens(ask.query))
        .on(&API_TOKEN, |ask| {
            single(ObjectType::ApiToken, "name", ask.path, |query| ask.host.api_tokens(query))
        })
        .on(&CREATE_API_TOKEN, |ask| ask.host.create_api_token(ask.body))
        .on(&DELETE_API_TOKEN, |ask| ask.host.delete_api_token(ask.path))
        .on(&ROTATE_ADMIN_TOKEN, |ask| ask.host.rotate_admin_token(ask.body))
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

impl Context {
    /// Lists the API tokens, except the cluster's built-in admin token.
    async fn api_tokens(self, query: ListQuery) -> Result<List<ApiToken>, ApiError> {
        let map = view::observed_map(&self.shared);
        let all = map.api_tokens.values().map(|one| token(&map, one)).collect();
        query.page(all, map.version, |token: &ApiToken| token.name.clone())
    }

    async fn create_api_token(self, request: CreateApiToken) -> Result<NewApiToken, ApiError> {
        let CreateApiToken { name, role, tag, days } = request;
        let pin = holdfast_control::access::trust::pin(&self.shared).await;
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
        let map = self.issue(NewCredential::ApiToken(new.into())).await?;
        self.audit(AccessAction::ApiTokenCreated {
            name: name.clone(),
            role: tag.map_or_else(|| role.to_string(), |tag| format!("{role} on the tag {tag}")),
        });
        let about = map.api_tokens.get(&name).map(|one| token(&map, one)).ok_or_else(unexpected_result)?;
        Ok(NewApiToken { token: AdminToken { pin, secret }.to_string(), about })
    }

    async fn delete_api_token(self, name: String) -> Result<(), ApiError> {
        self.propose(Command::Access(AccessCommand::DeleteApiToken { name: name.clone() })).await?;
        self.audit(AccessAction::ApiTokenDeleted { name });
        self.newest_map().await;
        Ok(())
    }

    /// Replaces the admin token on every host.
    ///
    /// With `request.all`, also revokes all named API tokens. Returns the revoked tokens and those that remain valid.
    async fn rotate_admin_token(self, request: RotateTokens) -> Result<Rotation, ApiError> {
        let shared = &self.shared;
        let pin = holdfast_control::access::trust::pin(shared).await;
        let token = AdminToken { pin, secret: Secret::generate() };
        let before = self.newest_map().await;

        // Both changes share a log entry, so that neither kind of token can renew the other in between.
        let mut commands = vec![AccessCommand::RotateAdminToken { hash: TokenHash(token.secret.hash()) }];
        if request.all {
            commands.push(AccessCommand::DeleteAllApiTokens);
        }
        let batch = Command::Batch(commands.into_iter().map(SingleCommand::Access).collect());
        let results = self.propose(batch).await?.into_batch()?;
        results.into_iter().try_for_each(|result| result.map(drop)).map_err(rejected)?;

        self.audit(AccessAction::AdminTokenRotated);
        let revoked =
            if request.all { Vec::from_iter(before.api_tokens.keys().cloned()) } else { Vec::new() };
        for name in &revoked {
            self.audit(AccessAction::ApiTokenDeleted { name: name.clone() });
        }

        let map = self.newest_map().await;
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

    /// Registers an attempt to execute a request, or returns the stored response of an earlier attempt. `key`
    /// is the hash of the idempotency key, and `asked` is the hash of the path, query and body.
    pub(crate) async fn begin_request(
        &self,
        key: [u8; 32],
        asked: u64,
    ) -> Result<IdempotencyLookup, ApiError> {
        let mut bytes = [0; 8];
        random(&mut bytes);
        let key = RequestKey(key);
        let attempt = u64::from_le_bytes(bytes);

        let map = self.shared.map();
        let host = self.shared.host;
        let incarnation = map.hosts.get(&host).map(|n| n.incarnation);
        let request = IdempotentRequest {
            daemon: incarnation.map(|incarnation| (host, incarnation)),
            request_hash: asked,
            attempt,
            began: unix_seconds(),
            ..IdempotentRequest::default()
        };

        // The control plane accepts only the first attempt with a key.
        let rejection = match self
            .propose(Command::Access(AccessCommand::BeginRequest { key, request: request.into() }))
            .await
        {
            Ok(_) => return Ok(IdempotencyLookup::New { attempt }),
            Err(error) => error,
        };

        // If the map has this key, an earlier attempt caused the rejection. Answer according to its state.
        let map = self.newest_map().await;
        let Some(request) = map.requests.get(&key) else { return Err(rejection) };
        if request.request_hash != asked {
            let what = "this Idempotency-Key was used for another request";
            return Err(ApiError::new(ErrorKind::Conflict, what).hint("each request needs a key of its own"));
        }
        if let Some(host) = request.abandoned_by(&map) {
            let what = format!(
                "{} stopped while it executed the first attempt, which may have taken effect",
                map.host_name(host)
            );
            return Err(ApiError::new(ErrorKind::Unknown, what)
                .hint("check the outcome; if necessary, repeat the request with a new Idempotency-Key"));
        }

        match request.response.clone() {
            None => Err(rejected(CommandError::RequestKnown)),
            Some((status, body)) => Ok(IdempotencyLookup::Answered { status, body }),
        }
    }

    /// Stores the HTTP status and body of a finished attempt, for replay to retries. If `answer` is `None`,
    /// the request was not executed, and a retry may execute it.
    pub(crate) async fn end_request(
        &self,
        key: [u8; 32],
        attempt: u64,
        answer: Option<(u16, Vec<u8>)>,
    ) -> Result<(), ApiError> {
        let key = RequestKey(key);
        let command = match answer {
            None => Command::Access(AccessCommand::ForgetRequest { key, attempt }),
            Some((status, body)) => Command::Access(AccessCommand::EndRequest { key, attempt, status, body }),
        };
        self.propose(command).await.map(drop)
    }
}
