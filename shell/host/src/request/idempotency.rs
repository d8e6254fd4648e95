//! Idempotent requests. A client that gets no response to a POST with `Idempotency-Key: …` can retry with the
//! same key. The request is executed once, and for one day every host returns the same response to retries.

use super::Context;
use crate::rejection::rejected;
use crate::unix_seconds;
use axum::body::Body;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{AccessCommand, Command, CommandError, IdempotentRequest, RequestKey};
use holdfast_net::pin::{random, sha256};

/// Name of the request header with the idempotency key.
pub(crate) const KEY: &str = "idempotency-key";
/// Name of the header that marks a replayed response.
const REPLAYED: &str = "idempotency-replayed";
/// Maximum key length in bytes.
const MAX_KEY_LEN: usize = 255;

/// The result of looking up an idempotency key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IdempotencyLookup {
    /// The request has not been executed; this attempt must execute it.
    New {
        /// ID of this attempt, to be passed to `end_request`.
        attempt: u64,
    },
    /// An earlier attempt completed with this HTTP response.
    Answered { status: u16, body: Vec<u8> },
}

/// Returns the hash of the request's idempotency key, if it has one.
pub(crate) fn key(headers: &HeaderMap, who: &str) -> Result<Option<[u8; 32]>, ApiError> {
    let Some(given) = headers.get(KEY) else { return Ok(None) };
    if given.is_empty() || given.len() > MAX_KEY_LEN {
        let what = format!("Idempotency-Key must have 1 to {MAX_KEY_LEN} characters, not {}", given.len());
        return Err(ApiError::new(ErrorKind::Invalid, what).hint("use a random UUID"));
    }
    // Include the caller's name, so that keys of different callers never collide.
    Ok(Some(sha256(&[who.as_bytes(), b"\0", given.as_bytes()].concat())))
}

/// Rebuilds a stored response and marks it as replayed.
pub(crate) fn replay_response(status: u16, body: Vec<u8>) -> Response {
    let status = StatusCode::from_u16(status).unwrap_or(StatusCode::OK);
    let kind = if status.is_success() { "application/json" } else { holdfast_api::error::CONTENT_TYPE };
    (status, [(header::CONTENT_TYPE.as_str(), kind), (REPLAYED, "true")], Body::from(body)).into_response()
}

/// Returns the response to the retry of a request that returned a secret. Stored responses are in the cluster
/// map, and so in every host's database and its backups.
pub(crate) fn secret_not_stored() -> ApiError {
    ApiError::new(
        ErrorKind::Conflict,
        "this request was already executed; its response held a secret, which is not stored",
    )
    .hint(
        "if the response was lost, revoke what the request created, and repeat it with a new Idempotency-Key",
    )
}

/// Returns true if the error means that the request could not be delivered and was not executed. A retry with
/// the same key must then execute the request instead of replaying the error.
pub(crate) fn is_retryable(kind: ErrorKind) -> bool {
    matches!(kind, ErrorKind::Unavailable | ErrorKind::Unreachable)
}

impl Context {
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
