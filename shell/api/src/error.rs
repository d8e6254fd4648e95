//! Why a request was not carried out, as it goes over the wire (RFC 9457): a kind that programs match on, one line that
//! says what, one that says what next. The kind decides the HTTP status and the exit code of the command.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The content type of an error.
pub(crate) const CONTENT_TYPE: &str = "application/problem+json";

/// The kinds of errors.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ErrorKind {
    /// The request itself is wrong: a bad name, size or field.
    Invalid,
    /// What the request names does not exist.
    NotFound,
    /// What the request would make exists already, or is in use.
    Conflict,
    /// What was to be changed is not as it was seen any more.
    Changed,
    /// The cluster cannot do it as it is: no space, too few disks.
    Refused,
    /// No token, or a wrong one.
    Unauthorized,
    /// The token's holder may not do this.
    Forbidden,
    /// A join token was used, is too old, or was never given out.
    TokenUsed,
    /// A join token is past its time.
    TokenExpired,
    /// The control plane has no majority now; the request was not carried out.
    Unavailable,
    /// The outcome is not known: it may have been carried out. Look before repeating.
    Unknown,
    /// Nobody answers at the socket or address.
    Unreachable,
    /// A fault of ours.
    Internal,
}

impl ErrorKind {
    /// Every kind.
    pub const ALL: [ErrorKind; 13] = [
        ErrorKind::Invalid,
        ErrorKind::NotFound,
        ErrorKind::Conflict,
        ErrorKind::Changed,
        ErrorKind::Refused,
        ErrorKind::Unauthorized,
        ErrorKind::Forbidden,
        ErrorKind::TokenUsed,
        ErrorKind::TokenExpired,
        ErrorKind::Unavailable,
        ErrorKind::Unknown,
        ErrorKind::Unreachable,
        ErrorKind::Internal,
    ];

    /// The HTTP status that carries it.
    pub const fn status(self) -> u16 {
        match self {
            ErrorKind::Invalid => 400,
            ErrorKind::Unauthorized => 401,
            ErrorKind::Forbidden => 403,
            ErrorKind::NotFound => 404,
            ErrorKind::Conflict => 409,
            ErrorKind::TokenUsed | ErrorKind::TokenExpired => 410,
            ErrorKind::Changed => 412,
            ErrorKind::Refused => 422,
            ErrorKind::Internal => 500,
            ErrorKind::Unreachable => 502,
            ErrorKind::Unavailable => 503,
            ErrorKind::Unknown => 504,
        }
    }

    /// What all errors of the kind have in common, for people.
    pub const fn title(self) -> &'static str {
        match self {
            ErrorKind::Invalid => "The request is wrong",
            ErrorKind::NotFound => "It does not exist",
            ErrorKind::Conflict => "It exists already, or is in use",
            ErrorKind::Changed => "It has changed since it was seen",
            ErrorKind::Refused => "The cluster cannot do it as it is",
            ErrorKind::Unauthorized => "A token is needed",
            ErrorKind::Forbidden => "The role does not allow it",
            ErrorKind::TokenUsed => "The join token was used",
            ErrorKind::TokenExpired => "The join token has expired",
            ErrorKind::Unavailable => "The control plane does not answer; nothing was done",
            ErrorKind::Unknown => "Nobody knows whether it was done",
            ErrorKind::Unreachable => "Nobody answers there",
            ErrorKind::Internal => "A fault of Holdfast's",
        }
    }

    /// The exit code of a command that ends with it: 2 when the input was wrong, 1 otherwise.
    pub const fn exit_code(self) -> u8 {
        match self {
            ErrorKind::Invalid => 2,
            _ => 1,
        }
    }
}

/// An error of the API.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(from = "Written", into = "Written")]
pub struct ApiError {
    /// What kind.
    pub kind: ErrorKind,
    /// One line: what is wrong.
    pub message: String,
    /// One line: what to do about it, when there is something.
    pub hint: Option<String>,
    /// The field of the request that is wrong, if it is one: `size`, `disks[0].bus`.
    pub field: Option<String>,
    /// Where the API has more: the path of what is concerned, or of the list that it is not in.
    pub see: Option<String>,
}

/// An error as it is written.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Error")]
struct Written {
    /// A page about errors of this kind, on each node.
    #[serde(default, rename = "type")]
    page: String,
    /// What errors of this kind have in common.
    #[serde(default)]
    title: String,
    /// The HTTP status.
    #[serde(default)]
    status: u16,
    /// What kind.
    kind: ErrorKind,
    /// What is wrong, in one line.
    detail: String,
    /// What to do about it, in one line.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    hint: Option<String>,
    /// The field of the request that is wrong: `size`, `disks[0].bus`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    field: Option<String>,
    /// Where the API has more.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    see: Option<String>,
}

impl From<ApiError> for Written {
    fn from(error: ApiError) -> Self {
        let ApiError { kind, message: detail, hint, field, see } = error;
        let word = serde_json::to_value(kind).ok();
        let word = word.as_ref().and_then(|word| word.as_str()).unwrap_or_default();
        let (page, title) = (format!("/docs/errors/{word}"), kind.title().to_owned());
        Self { page, title, status: kind.status(), kind, detail, hint, field, see }
    }
}

impl From<Written> for ApiError {
    fn from(Written { kind, detail: message, hint, field, see, .. }: Written) -> Self {
        Self { kind, message, hint, field, see }
    }
}

impl ApiError {
    /// An error of that kind.
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into(), hint: None, field: None, see: None }
    }
    /// The same with what to do about it.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }
    /// The same with the field of the request that is wrong.
    #[must_use]
    pub fn field(mut self, field: impl Into<String>) -> Self {
        self.field = Some(field.into());
        self
    }
    /// The same with where the API has more.
    #[must_use]
    pub fn see(mut self, path: impl Into<String>) -> Self {
        self.see = Some(path.into());
        self
    }
    /// A volume, node, disk or pool that does not exist.
    pub fn not_found(what: &str, name: &str) -> Self {
        Self::new(ErrorKind::NotFound, format!("{what} {name:?} does not exist"))
            .hint(crate::refusal::list_hint(what))
            .see(crate::refusal::list_path(what))
    }
}

impl fmt::Display for ApiError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        match &self.hint {
            Some(hint) => write!(f, "; {hint}"),
            None => Ok(()),
        }
    }
}

impl std::error::Error for ApiError {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_has_an_error_status_and_an_exit_code_of_one_or_two() {
        for kind in ErrorKind::ALL {
            assert!((400..600).contains(&kind.status()), "{kind:?}");
            assert!((1..=2).contains(&kind.exit_code()), "{kind:?}");
        }
    }

    #[test]
    fn an_error_prints_as_one_line_with_what_to_do() {
        let error = ApiError::not_found("volume", "demo\nx");
        let text = error.to_string();
        assert_eq!(text, "volume \"demo\\nx\" does not exist; `holdfast volume ls` lists what there is");
    }

    #[test]
    fn an_error_is_written_as_the_standard_has_it_and_reads_back() {
        let error = ApiError::not_found("virtual machine", "web").field("name");
        let written = serde_json::to_value(&error).unwrap();
        assert_eq!(written["type"], "/docs/errors/not-found");
        assert_eq!((&written["status"], &written["see"]), (&404.into(), &"/v1/vms".into()));
        assert_eq!(serde_json::from_value::<ApiError>(written).unwrap(), error);
        // What an earlier build or a proxy leaves out.
        let short = serde_json::json!({"kind": "refused", "detail": "no"});
        assert_eq!(
            serde_json::from_value::<ApiError>(short).unwrap(),
            ApiError::new(ErrorKind::Refused, "no")
        );
    }
}
