//! API errors and their wire format (RFC 9457). An error has a machine-readable kind, a one-line message and
//! a one-line hint. The kind determines the HTTP status and the command's exit code.

use crate::cluster::ObjectType;
use crate::volumes::Session;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Maximum number of initiators listed in a "volume in use" error.
const MAX_LISTED_INITIATORS: usize = 5;

/// The content type of an error.
pub const CONTENT_TYPE: &str = "application/problem+json";

impl ApiError {
    /// Returns the error for taking a volume from its sessions. `way_out` is the field or the command that overrides it.
    pub fn in_use(
        volume: &str,
        sessions: &[Session],
        way_out: &str,
        host_name: impl Fn(u16) -> String,
    ) -> Self {
        let one = |s: &Session| match s.initiator.as_str() {
            "" => format!("a client over {} through {}", s.protocol, host_name(s.host)),
            name => format!("{name} through {}", host_name(s.host)),
        };
        let who = holdfast_types::text::name_some(sessions.iter().map(one), MAX_LISTED_INITIATORS);
        Self::new(ErrorKind::Conflict, format!("volume {volume:?} is in use: {who}"))
            .hint(format!("disconnect them first, or use `{way_out}`"))
            .code("volume-in-use")
    }

    /// Returns the error for removing an entry that a list lacks. `what` names the list, such as "recipients".
    pub fn not_among(entry: &str, what: &str, list: &[String]) -> Self {
        let hint =
            if list.is_empty() { "there are none".into() } else { format!("they are {}", list.join(", ")) };
        Self::new(ErrorKind::NotFound, format!("{entry:?} is not among the {what}"))
            .hint(hint)
            .code("no-such-part")
    }
}

/// Returns a hint with the command that lists objects of this kind.
pub fn list_hint(what: ObjectType) -> String {
    match what {
        ObjectType::Mute => "list them with `holdfast alarm mute ls`".to_owned(),
        ObjectType::AlarmTarget => "list them with `holdfast alarm target ls`".to_owned(),
        ObjectType::BackupTarget => "list them with `holdfast backup target ls`".to_owned(),
        ObjectType::BackupPolicy => "list them with `holdfast backup policy ls`".to_owned(),
        ObjectType::BinEntry => "list them with `holdfast bin ls`".to_owned(),
        _ => format!("list them with `holdfast {} ls`", what.word()),
    }
}

/// Returns the API path that lists objects of this kind.
pub(crate) fn list_path(what: ObjectType) -> String {
    match what {
        ObjectType::BinEntry => "/v1/bin".into(),
        ObjectType::BackupPolicy => "/v1/backup-policies".into(),
        _ => format!("/v1/{}s", what.word()),
    }
}

/// The category of an API error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ErrorKind {
    /// The request is invalid: a bad name, size or field.
    Invalid,
    /// Something does not exist. Only the code `not-found` means that the object in the path is gone.
    NotFound,
    /// The object already exists or is in use.
    Conflict,
    /// The object has changed since the client read it: its revision no longer matches `If-Match`.
    Changed,
    /// The cluster cannot execute the request in its current state, for example for lack of space or disks.
    Refused,
    /// The token is missing or invalid.
    Unauthorized,
    /// The token's role does not permit this operation.
    Forbidden,
    /// The join token has already been used.
    TokenUsed,
    /// The join token has expired.
    TokenExpired,
    /// The control plane has no quorum. The request was not executed.
    Unavailable,
    /// The host is still reading what the request needs, and has made progress. Repeat the request at once.
    Unfinished,
    /// The request may or may not have been executed. Check before retrying.
    Unknown,
    /// No daemon responds at the socket or address.
    Unreachable,
    /// The token has too many open requests. The request was not executed.
    TooManyRequests,
    /// An internal error in Holdfast.
    Internal,
    /// The path exists, but not with this HTTP method.
    WrongMethod,
}

impl ErrorKind {
    pub const ALL: [ErrorKind; 16] = [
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
        ErrorKind::Unfinished,
        ErrorKind::Unknown,
        ErrorKind::Unreachable,
        ErrorKind::TooManyRequests,
        ErrorKind::Internal,
        ErrorKind::WrongMethod,
    ];

    fn word(self) -> Box<str> {
        serde_json::json!(self).as_str().unwrap_or_default().into()
    }

    /// Returns the HTTP status code.
    pub const fn status(self) -> u16 {
        match self {
            ErrorKind::Invalid => 400,
            ErrorKind::Unauthorized => 401,
            ErrorKind::Forbidden => 403,
            ErrorKind::NotFound => 404,
            ErrorKind::WrongMethod => 405,
            ErrorKind::Conflict => 409,
            ErrorKind::TokenUsed | ErrorKind::TokenExpired => 410,
            ErrorKind::Changed => 412,
            ErrorKind::Refused => 422,
            ErrorKind::TooManyRequests => 429,
            ErrorKind::Internal => 500,
            ErrorKind::Unreachable => 502,
            ErrorKind::Unavailable | ErrorKind::Unfinished => 503,
            ErrorKind::Unknown => 504,
        }
    }

    /// Returns the human-readable title shared by all errors of this kind.
    pub const fn title(self) -> &'static str {
        match self {
            ErrorKind::Invalid => "Invalid request",
            ErrorKind::NotFound => "Not found",
            ErrorKind::WrongMethod => "Method not allowed",
            ErrorKind::Conflict => "Already exists or is in use",
            ErrorKind::Changed => "Changed since it was read",
            ErrorKind::Refused => "Not possible in the cluster's current state",
            ErrorKind::Unauthorized => "Valid token required",
            ErrorKind::Forbidden => "Permission denied",
            ErrorKind::TooManyRequests => "Too many open requests",
            ErrorKind::TokenUsed => "Join token already used",
            ErrorKind::TokenExpired => "Join token expired",
            ErrorKind::Unavailable => "Control plane unavailable; nothing was changed",
            ErrorKind::Unfinished => "Not finished yet; repeat the request",
            ErrorKind::Unknown => "Outcome unknown",
            ErrorKind::Unreachable => "Host unreachable",
            ErrorKind::Internal => "Internal error",
        }
    }

    /// Returns the exit code for a command that fails with this error: 2 for invalid input, otherwise 1.
    pub const fn exit_code(self) -> u8 {
        match self {
            ErrorKind::Invalid => 2,
            _ => 1,
        }
    }
}

/// An API error.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(from = "Written", into = "Written")]
pub struct ApiError {
    /// Error category.
    pub kind: ErrorKind,
    /// The cause, such as `name-taken`. It is the name of the kind unless the cause has a code of its own.
    pub code: Box<str>,
    /// A one-line description of the error.
    pub message: String,
    /// A one-line suggestion for resolving the error.
    pub hint: Option<String>,
    /// The invalid request field, if any, such as `size` or `disks[0].bus`.
    pub field: Option<String>,
    /// API path of the affected object, or of the list in which it was not found.
    pub see: Option<Box<str>>,
}

/// The body of an error response.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Error")]
struct Written {
    /// Path of the documentation page for this kind of error, served by every host.
    #[serde(default, rename = "type")]
    page: String,
    /// Title shared by all errors of this kind.
    #[serde(default)]
    title: String,
    /// The HTTP status.
    #[serde(default)]
    status: u16,
    /// Error category.
    kind: ErrorKind,
    /// The cause, such as `name-taken`. It equals `kind` unless the cause has a code of its own.
    #[serde(default)]
    code: Option<Box<str>>,
    /// A one-line description of the error. Here and in the hint, a field of the request stands in backticks.
    detail: String,
    /// A one-line suggestion for resolving the error.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    hint: Option<String>,
    /// The invalid request field, such as `size` or `disks[0].bus`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    field: Option<String>,
    /// API path with more information.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    see: Option<Box<str>>,
}

impl From<ApiError> for Written {
    fn from(error: ApiError) -> Self {
        let ApiError { kind, code, message: detail, hint, field, see } = error;
        let page = format!("/docs/errors/{}", kind.word());
        let title = kind.title().to_owned();
        Self { page, title, status: kind.status(), kind, code: Some(code), detail, hint, field, see }
    }
}

impl From<Written> for ApiError {
    fn from(Written { kind, code, detail: message, hint, field, see, .. }: Written) -> Self {
        Self { kind, code: code.unwrap_or_else(|| kind.word()), message, hint, field, see }
    }
}

impl ApiError {
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self { kind, code: kind.word(), message: message.into(), hint: None, field: None, see: None }
    }
    /// Sets a code that is more exact than the kind.
    #[must_use]
    pub fn code(mut self, code: &str) -> Self {
        self.code = code.into();
        self
    }
    /// Adds a suggestion for resolving the error.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }
    /// Adds the name of the invalid request field.
    #[must_use]
    pub fn field(mut self, field: impl Into<String>) -> Self {
        self.field = Some(field.into());
        self
    }
    /// Adds an API path with more information.
    #[must_use]
    pub fn see(mut self, path: impl Into<Box<str>>) -> Self {
        self.see = Some(path.into());
        self
    }
    /// Returns the error for a missing object, such as a volume, host, disk or pool.
    pub fn not_found(what: ObjectType, name: &str) -> Self {
        Self::new(ErrorKind::NotFound, format!("{what} {name:?} does not exist"))
            .hint(list_hint(what))
            .see(list_path(what))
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
        let error = ApiError::not_found(ObjectType::Volume, "demo\nx");
        let text = error.to_string();
        assert_eq!(text, "volume \"demo\\nx\" does not exist; list them with `holdfast volume ls`");
    }

    #[test]
    fn an_error_round_trips_in_the_standard_format() {
        let error = ApiError::not_found(ObjectType::Vm, "web").field("name");
        let written = serde_json::to_value(&error).unwrap();
        assert_eq!(written["type"], "/docs/errors/not-found");
        assert_eq!((&written["status"], &written["see"]), (&404.into(), &"/v1/vms".into()));
        assert_eq!(serde_json::from_value::<ApiError>(written).unwrap(), error);
        // An error with only `kind` and `detail` must parse too, because a proxy may omit the other fields.
        let short = serde_json::json!({"kind": "refused", "detail": "no"});
        assert_eq!(
            serde_json::from_value::<ApiError>(short).unwrap(),
            ApiError::new(ErrorKind::Refused, "no")
        );
    }
}
