//! Endpoint declarations. Each endpoint is declared once, with its request and response types. The server,
//! the client and the OpenAPI document all derive from that declaration, so they cannot disagree.

use crate::tasks::Task;
pub use holdfast_cluster::Role;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::marker::PhantomData;

/// An empty query, request body or success response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Empty {}

/// The HTTP method of an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verb {
    Get,
    Post,
    Put,
    Patch,
    Delete,
}

/// The path parameters of an endpoint: none, a name, a number or two names.
pub(crate) trait PathParams: DeserializeOwned + Send + 'static {
    /// Returns the parameter values in path order.
    fn parts(&self) -> Vec<String>;
    /// True if the parameters are numeric.
    const IS_NUMBER: bool = false;
}

impl PathParams for () {
    fn parts(&self) -> Vec<String> {
        Vec::new()
    }
}
impl PathParams for String {
    fn parts(&self) -> Vec<String> {
        vec![self.clone()]
    }
}
impl PathParams for u64 {
    fn parts(&self) -> Vec<String> {
        vec![self.to_string()]
    }
    const IS_NUMBER: bool = true;
}
impl PathParams for (String, String) {
    fn parts(&self) -> Vec<String> {
        vec![self.0.clone(), self.1.clone()]
    }
}

/// An endpoint with path parameters `P`, query `Q`, request body `B` and response `A`. For a stream, `A` is
/// the type of one line.
pub(crate) struct Endpoint<P, Q, B, A> {
    pub(crate) verb: Verb,
    pub(crate) path: &'static str,
    /// Human-readable description for the OpenAPI document.
    pub(crate) summary: &'static str,
    /// Minimum role that the caller must have. `None` means that no API token is needed, because the request
    /// body contains its own secret, as in a join request.
    pub(crate) role: Option<Role>,
    /// True if `?dry_run=true` is supported, which reports the outcome without changing anything.
    pub(crate) has_dry_run: bool,
    /// True if `If-Match` is supported, which makes a change conditional on the object's revision.
    pub(crate) has_if_match: bool,
    /// True if the response contains a secret, which must not be stored for retries.
    pub(crate) returns_secret: bool,
    /// Function that builds the `Location` header, the path of the new task, from the response. `None` if the
    /// endpoint does not start a task.
    pub(crate) location: Option<fn(&A) -> String>,
    types: PhantomData<fn(P, Q, B) -> A>,
}

impl<P, Q, B, A> Endpoint<P, Q, B, A> {
    const fn new(verb: Verb, path: &'static str, role: Role, what: &'static str) -> Self {
        let (has_dry_run, has_if_match, location, types) = (false, false, None, PhantomData);
        Self {
            verb,
            path,
            summary: what,
            role: Some(role),
            has_dry_run,
            has_if_match,
            returns_secret: false,
            location,
            types,
        }
    }
    /// Declares a read-only endpoint, open to viewers.
    pub(crate) const fn get(path: &'static str, what: &'static str) -> Self {
        Self::new(Verb::Get, path, Role::Viewer, what)
    }
    pub(crate) const fn post(path: &'static str, role: Role, what: &'static str) -> Self {
        Self::new(Verb::Post, path, role, what)
    }
    pub(crate) const fn put(path: &'static str, role: Role, what: &'static str) -> Self {
        Self::new(Verb::Put, path, role, what)
    }
    pub(crate) const fn patch(path: &'static str, role: Role, what: &'static str) -> Self {
        Self::new(Verb::Patch, path, role, what)
    }
    pub(crate) const fn delete(path: &'static str, role: Role, what: &'static str) -> Self {
        Self::new(Verb::Delete, path, role, what)
    }
    /// Sets the minimum required role.
    pub(crate) const fn require_role(mut self, role: Role) -> Self {
        self.role = Some(role);
        self
    }
    /// Allows requests without an API token. The handler must instead check a secret in the request body, as
    /// it does for a join request.
    pub(crate) const fn without_token(mut self) -> Self {
        self.role = None;
        self
    }
    /// Enables support for `?dry_run=true`.
    pub(crate) const fn dry_run(mut self) -> Self {
        self.has_dry_run = true;
        self
    }
    /// Marks the response as containing a secret.
    pub(crate) const fn returns_secret(mut self) -> Self {
        self.returns_secret = true;
        self
    }
    /// Enables support for `If-Match`.
    pub(crate) const fn if_match(mut self) -> Self {
        self.has_if_match = true;
        self
    }
}

impl<P, Q, B> Endpoint<P, Q, B, Task> {
    /// Marks the endpoint as starting a task, which it returns in the response.
    pub(crate) const fn starts_task(mut self) -> Self {
        self.location = Some(|task| format!("/v1/tasks/{}", task.id));
        self
    }
}

/// The identity of an API caller and the options of its request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Caller {
    /// The caller's name in the event log. It is `operator` on the Unix socket, `admin` for the admin token,
    /// the token's name for other tokens, and `console (NAME)` for a web console session.
    pub who: String,
    pub role: Role,
    /// ID of the caller's API token; `None` for the admin token and on the Unix socket. Web console
    /// sessions created with a named token end when it expires or is revoked.
    pub token: Option<String>,
    /// Expiry time of the caller's web console session, if any, in seconds since 1970.
    pub session_until: Option<u64>,
    /// Source address; `None` on the Unix socket.
    pub from: Option<std::net::IpAddr>,
    /// True if the request must only report its outcome and change nothing.
    pub dry_run: bool,
    /// Revision from the `If-Match` header, if any. The request is rejected unless the object that it
    /// modifies still has this revision.
    pub if_match: Option<String>,
}

impl Caller {
    /// Returns the caller for the Unix socket. Anyone who can open the socket is an admin.
    pub fn at_socket() -> Self {
        Self { who: "operator".into(), role: Role::Admin, ..Self::default() }
    }
}

/// Converts `()` into the empty success response.
pub(crate) fn done((): ()) -> Empty {
    Empty {}
}
