//! Keeps the audit trail of the API (docs/design/security.md#audit-trail). Every request of the table of routes gets a [`Trail`].
//!
//! A handler may describe its change with an event of its own. If it does not, the trail logs the request, so no handler
//! can forget that. The trail also logs failures, refusals, reads of sensitive data, and both ends of each WebSocket.

use super::operation::Operation;
use super::routes::ClientAddress;
use crate::callers::Caller;
use crate::events::Events;
use axum::http::request::Parts;
use axum::http::{Method, header};
use holdfast_api::console::Console;
use holdfast_api::endpoint::{Role, Scope, Verb};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_events::{Channel, ChannelEvent, Object, Outcome, RequestEvent};
use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Instant;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The queries that need more than the role viewer, but return only settings or progress. All others of that kind are
/// logged.
const UNLOGGED_QUERIES: &[&str] = &[
    "/v1/api-tokens",
    "/v1/api-tokens/{token}",
    "/v1/chap",
    "/v1/credentials",
    "/v1/grants",
    "/v1/grants/{grant}",
    "/v1/imports/{task}",
    "/v1/join-tokens",
    "/v1/login-policy",
    "/v1/login-providers",
    "/v1/login-providers/{provider}",
    "/v1/uploads/{upload}",
    "/v1/users",
    "/v1/users/{user}",
    "/v1/vms/{vm}/cloud-init",
    // An open page asks four times a minute, which would displace the rest of the log.
    "/v1/vms/{vm}/thumbnail",
];
/// Maximum length of a path parameter that is logged whole. Every name fits, and no token does.
const MAX_PARAMETER_BYTES: usize = 63;
/// Number of characters that are logged of any other parameter. They identify a backup, and are public in a token.
const SHOWN_CHARACTERS: usize = 8;

/// The facts that a request's trail learns while the request runs.
#[derive(Default)]
pub(crate) struct Progress {
    is_admitted: AtomicBool,
    has_started: AtomicBool,
    is_logged: AtomicBool,
    names: OnceLock<Vec<String>>,
}

impl Progress {
    /// Notes the path's parameters with names in place of IDs. An event must stay readable when its object is gone.
    pub(crate) fn name(&self, path: &[String]) {
        self.names.get_or_init(|| path.to_vec());
    }

    /// Notes that the caller may reach the objects that the request names.
    pub(crate) fn admit(&self) {
        self.is_admitted.store(true, Relaxed);
    }

    /// Notes that the handler runs. It does not for a retry that gets a stored response.
    pub(crate) fn start(&self) {
        self.has_started.store(true, Relaxed);
    }

    /// Notes that the handler has logged an event about the request.
    pub(crate) fn log(&self) {
        self.is_logged.store(true, Relaxed);
    }
}

/// The effect of a request that succeeds.
#[derive(Clone, Copy, PartialEq)]
enum Effect {
    Change,
    SensitiveRead,
    /// The request is an ordinary query or a dry run, or opens a WebSocket, which [`Connection`] logs.
    Nothing,
}

impl Effect {
    fn of(operation: &Operation, is_dry_run: bool) -> Self {
        let is_sensitive = operation.role > Some(Role::Viewer) && !UNLOGGED_QUERIES.contains(&operation.path);
        match operation.verb {
            Verb::Get if is_sensitive && !operation.is_socket() => Self::SensitiveRead,
            Verb::Get => Self::Nothing,
            _ if is_dry_run && operation.has_dry_run => Self::Nothing,
            _ => Self::Change,
        }
    }
}

/// The audit record of one request. If it is dropped before [`Self::end`], the client has left.
pub(crate) struct Trail {
    events: Events,
    /// `None` for a stranger.
    caller: Option<Caller>,
    from: Option<IpAddr>,
    /// True for a query without a token or cookie. The console learns in this way that it must show the login form.
    is_anonymous_query: bool,
    effect: Effect,
    method: Method,
    operation: Operation,
    path: Vec<String>,
    has_ended: bool,
    pub(crate) progress: Arc<Progress>,
}

impl Trail {
    /// Begins the record of a request. `path` has the values of its path parameters.
    pub(crate) fn begin(
        events: &Events,
        operation: &Operation,
        head: &Parts,
        path: &[String],
        is_dry_run: bool,
    ) -> Self {
        let has_credential =
            [header::AUTHORIZATION, header::COOKIE].iter().any(|it| head.headers.contains_key(it));

        Self {
            events: events.clone(),
            caller: head.extensions.get::<Result<Caller, ApiError>>().and_then(|it| it.clone().ok()),
            from: head.extensions.get::<ClientAddress>().map(|from| from.0),
            is_anonymous_query: operation.verb == Verb::Get && !has_credential,
            effect: Effect::of(operation, is_dry_run),
            method: head.method.clone(),
            operation: *operation,
            path: path.to_vec(),
            has_ended: false,
            progress: Arc::default(),
        }
    }

    /// Logs the request if that is still necessary. `error` is `None` after a success.
    pub(crate) fn end(mut self, error: Option<&ApiError>) {
        self.has_ended = true;
        if let Some(outcome) = self.outcome(error) {
            self.log(outcome);
        }
    }

    fn outcome(&self, error: Option<&ApiError>) -> Option<Outcome> {
        let is_logged = self.progress.is_logged.load(Relaxed);
        let Some(error) = error else {
            return match self.effect {
                _ if is_logged || !self.progress.has_started.load(Relaxed) => None,
                Effect::Change => Some(Outcome::Changed),
                Effect::SensitiveRead => Some(Outcome::Read),
                Effect::Nothing => None,
            };
        };

        let is_refusal = match error.kind {
            ErrorKind::Unauthorized
            | ErrorKind::Forbidden
            | ErrorKind::TokenUsed
            | ErrorKind::TokenExpired
            | ErrorKind::TooManyRequests => true,
            // A limited role is told that a foreign object does not exist.
            ErrorKind::NotFound => !self.progress.is_admitted.load(Relaxed),
            _ => false,
        };
        let is_change = self.effect == Effect::Change;
        let code = error.code.to_string();
        match error.kind {
            // The handler's events name only the steps that it saw succeed.
            ErrorKind::Unknown if is_change => Some(Outcome::Unknown),
            ErrorKind::Unauthorized if self.is_anonymous_query => None,
            _ if is_logged => None,
            _ if is_refusal => Some(Outcome::Refused { code }),
            _ => is_change.then_some(Outcome::Failed { code }),
        }
    }

    fn log(&self, outcome: Outcome) {
        let operation = &self.operation;
        let path = self.progress.names.get().unwrap_or(&self.path);
        let mut values = path.iter().map(|value| shown_parameter(value));
        let fill =
            |part: &str| if part.starts_with('{') { values.next() } else { None }.unwrap_or(part.into());
        let shown = Vec::from_iter(operation.path.split('/').map(fill)).join("/");

        let first = path.first().map(|value| shown_parameter(value));
        let of = match operation.scope {
            Scope::Vm => first.map(Object::Vm),
            _ if operation.path.starts_with("/v1/vms/") => first.map(Object::Vm),
            _ if operation.path.starts_with("/v1/volumes/") => first.map(Object::Volume),
            _ => None,
        };

        // A refused request stays out of the history of the object, which it has not reached.
        let of = of.filter(|_| !matches!(outcome, Outcome::Refused { .. }));
        let event = RequestEvent { request: format!("{} {shown}", self.method), of, outcome };
        self.events.audit_request(self.caller.as_ref(), self.from, event);
    }
}

impl Drop for Trail {
    fn drop(&mut self) {
        // A proposal takes effect although the client has left, and its handler never learns that.
        if !self.has_ended && self.effect == Effect::Change && self.progress.has_started.load(Relaxed) {
            self.log(Outcome::Unknown);
        }
    }
}

/// Returns a path parameter for the log. It is cut unless it looks like a name, because it may be a misplaced token.
fn shown_parameter(value: &str) -> String {
    let is_plain =
        |c: &char| c.is_ascii_alphanumeric() || "-_.:@".contains(*c) || *c == '/' && value.starts_with('/');
    if value.len() <= MAX_PARAMETER_BYTES && value.chars().all(|c| is_plain(&c)) {
        return value.into();
    }
    String::from_iter(value.chars().take_while(is_plain).take(SHOWN_CHARACTERS)) + "..."
}

/// A connection to a guest or to its data. It is logged when it is made, and when it is dropped for any reason.
pub(crate) struct Connection {
    console: Console,
    events: Events,
    caller: Caller,
    channel: Channel,
    opened: Instant,
    bytes_read: u64,
}

impl Connection {
    pub(crate) fn open(events: Events, caller: Caller, channel: Channel, console: Console) -> Self {
        events.audit(&caller, ChannelEvent::Opened(channel.clone()));
        Self { console, events, caller, channel, opened: Instant::now(), bytes_read: 0 }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        let channel = self.channel.clone();
        let seconds = self.opened.elapsed().as_secs();
        self.events
            .audit(&self.caller, ChannelEvent::Closed { channel, seconds, bytes_read: self.bytes_read });
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = into.filled().len();
        let polled = Pin::new(&mut self.console).poll_read(cx, into);
        self.bytes_read += (into.filled().len() - before) as u64;
        polled
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.console).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.console).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.console).poll_shutdown(cx)
    }
}
