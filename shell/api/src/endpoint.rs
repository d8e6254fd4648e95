//! Endpoints: each is declared once, with the types that go over it. The server, the client and the OpenAPI document are made from that, so that
//! none of them can say something else.

use crate::tasks::Task;
pub use holdfast_cluster::Role;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::marker::PhantomData;

/// Nothing: there is no query, no body, or no more to say than "done".
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Empty {}

/// How an endpoint is asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verb {
    Get,
    Post,
    Put,
    Patch,
    Delete,
}

/// What an endpoint's path names: nothing, a name, a number, or two names.
pub(crate) trait PathParams: DeserializeOwned + Send + 'static {
    /// In the order of the path.
    fn parts(&self) -> Vec<String>;
    /// Whether they are numbers.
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

/// An endpoint. `P` is what its path names, `Q` its query, `B` the body of the request, `A` the answer: one value, or one line of a stream.
pub(crate) struct Endpoint<P, Q, B, A> {
    pub(crate) verb: Verb,
    pub(crate) path: &'static str,
    /// What it does, for people.
    pub(crate) summary: &'static str,
    /// Who may ask it. None: anybody, as the request has a secret of its own.
    pub(crate) role: Option<Role>,
    /// With `?dry_run=true` it says what it would do, and does nothing.
    pub(crate) has_dry_run: bool,
    /// With `If-Match` it changes only what is as it was seen.
    pub(crate) has_if_match: bool,
    /// Where to find the task that it begins.
    pub(crate) location: Option<fn(&A) -> String>,
    types: PhantomData<fn(P, Q, B) -> A>,
}

impl<P, Q, B, A> Endpoint<P, Q, B, A> {
    const fn new(verb: Verb, path: &'static str, role: Role, what: &'static str) -> Self {
        let (has_dry_run, has_if_match, location, types) = (false, false, None, PhantomData);
        Self { verb, path, summary: what, role: Some(role), has_dry_run, has_if_match, location, types }
    }
    /// One that only looks.
    pub(crate) const fn get(path: &'static str, what: &'static str) -> Self {
        Self::new(Verb::Get, path, Role::Viewer, what)
    }
    /// One that makes or does something.
    pub(crate) const fn post(path: &'static str, role: Role, what: &'static str) -> Self {
        Self::new(Verb::Post, path, role, what)
    }
    /// One that sets something.
    pub(crate) const fn put(path: &'static str, role: Role, what: &'static str) -> Self {
        Self::new(Verb::Put, path, role, what)
    }
    /// One that changes what is given, and leaves the rest.
    pub(crate) const fn patch(path: &'static str, role: Role, what: &'static str) -> Self {
        Self::new(Verb::Patch, path, role, what)
    }
    /// One that removes something.
    pub(crate) const fn delete(path: &'static str, role: Role, what: &'static str) -> Self {
        Self::new(Verb::Delete, path, role, what)
    }
    /// The same for others than viewers.
    pub(crate) const fn require_role(mut self, role: Role) -> Self {
        self.role = Some(role);
        self
    }
    /// The same for who has no token: the request has a secret of its own.
    pub(crate) const fn without_token(mut self) -> Self {
        self.role = None;
        self
    }
    /// The same, which also takes `?dry_run=true`.
    pub(crate) const fn dry_run(mut self) -> Self {
        self.has_dry_run = true;
        self
    }
    /// The same, which also takes `If-Match`.
    pub(crate) const fn if_match(mut self) -> Self {
        self.has_if_match = true;
        self
    }
}

impl<P, Q, B> Endpoint<P, Q, B, Task> {
    /// The same, which answers with a task that it has begun.
    pub(crate) const fn starts_task(mut self) -> Self {
        self.location = Some(|task| format!("/v1/tasks/{}", task.id));
        self
    }
}

/// Who asks, and how.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Caller {
    /// Who, as events have it: `operator` at the socket, `admin` with the admin token, the name of a token, or `console (NAME)`.
    pub who: String,
    /// What that one may do.
    pub role: Role,
    /// The name of its token, if it has one of its own: what it was given ends with that.
    pub token: Option<String>,
    /// When its session of the web console ends, if it asks from there: in seconds since 1970.
    pub session_until: Option<u64>,
    /// The address that it comes from; none at the socket.
    pub from: Option<std::net::IpAddr>,
    /// Nothing is to be done: only what would be is asked for.
    pub dry_run: bool,
    /// Only what has this revision is to be changed.
    pub if_match: Option<String>,
}

impl Caller {
    /// Whoever can open the socket.
    pub fn at_socket() -> Self {
        Self { who: "operator".into(), role: Role::Admin, ..Self::default() }
    }
}

/// Says that it is done.
pub(crate) fn done((): ()) -> Empty {
    Empty {}
}
