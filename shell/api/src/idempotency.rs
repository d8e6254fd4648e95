//! Requests that their clients may repeat. Who sends a POST with `Idempotency-Key: …` and hears nothing sends it again under the same
//! key: it is carried out once, and both get the same answer, from whichever node, for a day.

use crate::backend::Answer;
use crate::error::{ApiError, ErrorKind};
use axum::body::Body;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use holdfast_net::pin::sha256;

/// The header that has the key.
pub(crate) const KEY: &str = "idempotency-key";
/// Marks an answer that was given before.
const REPLAYED: &str = "idempotency-replayed";
/// The longest key.
const MAX_KEY_LEN: usize = 255;

/// What became of a request when it was made before.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IdempotencyLookup {
    /// It was not: this attempt is to be carried out.
    New {
        /// Its number.
        attempt: u64,
    },
    /// It was answered.
    Answered {
        /// With this status.
        status: u16,
        /// And this body.
        body: Vec<u8>,
    },
}

/// What a node is asked to remember of requests.
pub trait IdempotencyStore {
    /// Begins a request, by the hashes of its key and of what it asks for.
    fn begin_request(&self, key: [u8; 32], asked: u64) -> Answer<'_, IdempotencyLookup>;
    /// Its answer. None: it was not carried out, and may be tried anew.
    fn end_request(&self, key: [u8; 32], attempt: u64, answer: Option<(u16, Vec<u8>)>) -> Answer<'_, ()>;
}

/// The hash of the key that a client gave, if it gave one.
pub(crate) fn key(headers: &HeaderMap, who: &str) -> Result<Option<[u8; 32]>, ApiError> {
    let Some(given) = headers.get(KEY) else { return Ok(None) };
    if given.is_empty() || given.len() > MAX_KEY_LEN {
        let what = format!("an Idempotency-Key has 1 to {MAX_KEY_LEN} characters, not {}", given.len());
        return Err(ApiError::new(ErrorKind::Invalid, what).hint("a random UUID is a good one"));
    }
    // One client's keys are nothing to another one.
    Ok(Some(sha256(&[who.as_bytes(), b"\0", given.as_bytes()].concat())))
}

/// The hash of what is asked for.
pub(crate) fn request_hash(path_and_query: &str, body: &[u8]) -> u64 {
    let hash = sha256(&[path_and_query.as_bytes(), b"\0", body].concat());
    u64::from_le_bytes(std::array::from_fn(|i| hash[i]))
}

/// An answer that was given before.
pub(crate) fn replay_response(status: u16, body: Vec<u8>) -> Response {
    let status = StatusCode::from_u16(status).unwrap_or(StatusCode::OK);
    let kind = if status.is_success() { "application/json" } else { crate::error::CONTENT_TYPE };
    (status, [(header::CONTENT_TYPE.as_str(), kind), (REPLAYED, "true")], Body::from(body)).into_response()
}

/// Whether a request that ended like this was not carried out.
pub(crate) fn is_retryable(kind: ErrorKind) -> bool {
    matches!(kind, ErrorKind::Unavailable | ErrorKind::Unreachable)
}
