//! Idempotent requests. A client that gets no response to a POST with `Idempotency-Key: …` can retry with the
//! same key. The request is executed once, and for one day every host returns the same response to retries.

use axum::body::Body;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_net::pin::sha256;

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
