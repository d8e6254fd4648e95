//! API handlers for tokens and idempotency keys.

use super::{NodeBackend, unexpected_result};
use crate::control::{unix_seconds, view};
use holdfast_api::access::{Access, ApiToken, CreateApiToken, NewApiToken};
use holdfast_api::backend::Answer;
use holdfast_api::idempotency::{IdempotencyLookup, IdempotencyStore};
use holdfast_api::list::{List, ListQuery};
use holdfast_api::token::{AdminToken, Secret};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{
    AccessCommand, Command, CommandError, IdempotentRequest, RequestKey, TokenHash, UnixSeconds,
};
use holdfast_events::AccessAction;
use holdfast_net::CaPin;
use holdfast_net::pin::random;

const DAY_SECONDS: u64 = 86_400;

fn token(token: &holdfast_cluster::ApiToken) -> ApiToken {
    ApiToken {
        name: token.name.clone(),
        role: token.role,
        created_ms: token.created.as_millis(),
        expires_ms: token.expires.map(UnixSeconds::as_millis),
        last_used_ms: token.used.map(UnixSeconds::as_millis),
    }
}

impl Access for NodeBackend {
    fn api_tokens(&self, query: ListQuery) -> Answer<'_, List<ApiToken>> {
        Box::pin(async move {
            let map = view::observed_map(&self.0);
            let all = map.api_tokens.values().map(|one| token(one)).collect();
            query.page(all, map.version, |token: &ApiToken| token.name.clone())
        })
    }
    fn create_api_token(&self, request: CreateApiToken) -> Answer<'_, NewApiToken> {
        Box::pin(async move {
            let CreateApiToken { name, role, days } = request;
            let pin = CaPin::from_certificate(self.0.identity.authority());
            let (secret, now) = (Secret::generate(), unix_seconds());
            let new = holdfast_cluster::ApiToken {
                name: name.clone(),
                hash: TokenHash(secret.hash()),
                role,
                created: now,
                expires: days.map(|days| UnixSeconds(now.0 + u64::from(days) * DAY_SECONDS)),
                used: None,
            };
            self.propose(Command::Access(AccessCommand::CreateApiToken(new.into()))).await?;
            self.audit(AccessAction::ApiTokenCreated { name: name.clone(), role: role.to_string() });
            let map = self.newest_map().await;
            let about = map.api_tokens.get(&name).map(|one| token(one)).ok_or_else(unexpected_result)?;
            Ok(NewApiToken { token: AdminToken { pin, secret }.to_string(), about })
        })
    }
    fn delete_api_token(&self, name: String) -> Answer<'_, ()> {
        Box::pin(async move {
            self.propose(Command::Access(AccessCommand::DeleteApiToken { name: name.clone() })).await?;
            self.audit(AccessAction::ApiTokenDeleted { name });
            self.newest_map().await;
            Ok(())
        })
    }
    fn rotate_admin_token(&self) -> Answer<'_, ()> {
        Box::pin(async move {
            let shared = &self.0;
            let pin = CaPin::from_certificate(shared.identity.authority());
            let token = AdminToken { pin, secret: Secret::generate() };
            self.propose(Command::Access(AccessCommand::RotateAdminToken {
                hash: TokenHash(token.secret.hash()),
            }))
            .await?;
            self.audit(AccessAction::AdminTokenRotated);
            let map = self.newest_map().await;
            // Do not save the token if a concurrent rotation has already replaced it. This node then fetches
            // the newer token from its peers.
            if map.admin_token != Some(TokenHash(token.secret.hash())) {
                return Ok(());
            }
            let saved = shared.dir.save_admin_token(&token);
            saved.map_err(|e| {
                ApiError::new(ErrorKind::Internal, e.to_string())
                    .hint("no node has saved the new token: repeat the command on another node")
            })
        })
    }
}

impl IdempotencyStore for NodeBackend {
    fn begin_request(&self, key: [u8; 32], asked: u64) -> Answer<'_, IdempotencyLookup> {
        Box::pin(async move {
            let mut bytes = [0; 8];
            random(&mut bytes);
            let (key, attempt) = (RequestKey(key), u64::from_le_bytes(bytes));
            let (map, node) = (self.0.map(), self.0.node);
            let run = map.nodes.get(&node).map(|n| n.incarnation);
            let request = IdempotentRequest {
                daemon: run.map(|run| (node, run)),
                request_hash: asked,
                attempt,
                began: unix_seconds(),
                ..IdempotentRequest::default()
            };
            let known = match self
                .propose(Command::Access(AccessCommand::BeginRequest { key, request: request.into() }))
                .await
            {
                Ok(_) => return Ok(IdempotencyLookup::New { attempt }),
                Err(error) => error,
            };
            let map = self.newest_map().await;
            let Some(request) = map.requests.get(&key) else { return Err(known) };
            if request.request_hash != asked {
                let what = "this Idempotency-Key was used for another request";
                return Err(
                    ApiError::new(ErrorKind::Conflict, what).hint("each request needs a key of its own")
                );
            }
            if let Some(node) = request.abandoned_by(&map) {
                let what = format!(
                    "node {node} stopped while it executed the first attempt, which may have taken effect"
                );
                return Err(ApiError::new(ErrorKind::Unknown, what)
                    .hint("check the outcome; if necessary, repeat the request with a new Idempotency-Key"));
            }
            match request.response.clone() {
                None => Err(CommandError::RequestKnown.into()),
                Some((status, body)) => Ok(IdempotencyLookup::Answered { status, body }),
            }
        })
    }
    fn end_request(&self, key: [u8; 32], attempt: u64, answer: Option<(u16, Vec<u8>)>) -> Answer<'_, ()> {
        Box::pin(async move {
            let key = RequestKey(key);
            let command = match answer {
                None => Command::Access(AccessCommand::ForgetRequest { key, attempt }),
                Some((status, body)) => {
                    Command::Access(AccessCommand::EndRequest { key, attempt, status, body })
                }
            };
            self.propose(command).await.map(drop)
        })
    }
}
