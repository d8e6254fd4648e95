//! The provider's one error type. Decisions use its kind and code, which are those of the API, and never its text.

use serde::Deserialize;
use std::fmt;

pub type Result<T> = std::result::Result<T, Error>;

/// The categories of the API's errors on which the provider acts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ErrorKind {
    NotFound,
    Conflict,
    Forbidden,
    Unavailable,
    Unfinished,
    /// The request may or may not have been executed.
    Unknown,
    Unreachable,
    TooManyRequests,
    #[serde(other)]
    Other,
}

/// An error of the API, or one that the provider has found itself.
#[derive(Debug, Deserialize)]
pub struct Error {
    pub kind: ErrorKind,
    #[serde(default)]
    pub code: String,
    pub detail: String,
    pub hint: Option<String>,
    /// True if the cluster has repeated its answer to an earlier request with the same `Idempotency-Key`.
    #[serde(skip)]
    pub is_replayed: bool,
}

impl Error {
    pub fn new(detail: impl Into<String>) -> Self {
        Self {
            kind: ErrorKind::Other,
            code: String::new(),
            detail: detail.into(),
            hint: None,
            is_replayed: false,
        }
    }

    pub fn unreachable(cause: impl fmt::Display) -> Self {
        Self { kind: ErrorKind::Unreachable, ..Self::new(cause.to_string()) }
    }

    pub fn hint(self, hint: impl Into<String>) -> Self {
        Self { hint: Some(hint.into()), ..self }
    }

    /// Returns true if the object in the request's path is gone. Other causes of a 404 have other codes.
    pub fn is_gone(&self) -> bool {
        self.kind == ErrorKind::NotFound && self.code == "not-found"
    }

    /// Returns true if the same request can succeed later, or on another host.
    pub fn is_transient(&self) -> bool {
        use ErrorKind::{TooManyRequests, Unavailable, Unfinished, Unreachable};
        matches!(self.kind, Unavailable | Unfinished | Unreachable | TooManyRequests)
            || self.code == "request-known"
    }
}
