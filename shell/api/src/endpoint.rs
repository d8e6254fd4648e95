//! Endpoint declarations. Each endpoint is declared once, with its request and response types. The server,
//! the client and the OpenAPI document all derive from that declaration, so they cannot disagree.

use crate::danger::Danger;
use crate::tasks::Task;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::marker::PhantomData;

/// An empty query, request body or success response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Empty {}

impl From<()> for Empty {
    fn from((): ()) -> Self {
        Self {}
    }
}

/// The HTTP method of an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verb {
    Get,
    Post,
    Put,
    Patch,
    Delete,
}

/// The way in which an endpoint treats a role that is limited to the VMs of a tag.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Scope {
    /// The role must hold in the whole cluster.
    Cluster,
    /// The role on any tag is enough.
    Open,
    /// Like `Open`, and also for a user who must first enrol a second factor.
    #[serde(rename = "open")]
    Enrolment,
    /// The handler leaves out what the caller may not see, and checks the objects that the request selects.
    Filtered,
    /// The first path parameter names a VM, on which the role must hold.
    Vm,
    /// The path names a VM and a volume. The role must hold on both.
    VmDisk,
    /// The path names a volume. The role must hold on the VM to which it is attached.
    Volume,
    /// The path names a task. The role must hold on the VM on which it works.
    Task,
    /// The path names an active alarm. The role must hold on its subject.
    Alarm,
    /// The path names a target and a backup. The role must hold on the VM that was backed up.
    Backup,
}

/// The part of a request body that a limited role may use.
#[derive(Clone, Copy)]
pub struct LimitedBody {
    pub fields: &'static [&'static str],
    /// Returns true if two bodies are the same request. Clients also send the fields that they do not use.
    pub means_the_same: fn(&Value, &Value) -> serde_json::Result<bool>,
}

/// The path parameters of an endpoint: none, a name, a number or two names.
pub trait PathParams: Sized + Send + 'static {
    /// Returns the parameter values in path order.
    fn parts(&self) -> Vec<String>;
    /// Reverses [`Self::parts`]. Returns `None` if a number is invalid.
    fn from_parts(parts: &[String]) -> Option<Self>;
    /// True if the parameters are numeric.
    const IS_NUMBER: bool = false;
}

impl PathParams for () {
    fn from_parts(parts: &[String]) -> Option<Self> {
        parts.is_empty().then_some(())
    }

    fn parts(&self) -> Vec<String> {
        Vec::new()
    }
}
impl PathParams for String {
    fn from_parts(parts: &[String]) -> Option<Self> {
        parts.first().cloned()
    }

    fn parts(&self) -> Vec<String> {
        vec![self.clone()]
    }
}
impl PathParams for u64 {
    fn from_parts(parts: &[String]) -> Option<Self> {
        parts.first()?.parse().ok()
    }

    fn parts(&self) -> Vec<String> {
        vec![self.to_string()]
    }
    const IS_NUMBER: bool = true;
}
impl PathParams for (String, String) {
    fn from_parts(parts: &[String]) -> Option<Self> {
        parts.first().cloned().zip(parts.get(1).cloned())
    }

    fn parts(&self) -> Vec<String> {
        vec![self.0.clone(), self.1.clone()]
    }
}

/// An endpoint with path parameters `P`, query `Q`, request body `B` and response `A`. For a stream, `A` is
/// the type of one line.
pub struct Endpoint<P, Q, B, A> {
    pub verb: Verb,
    pub path: &'static str,
    /// Human-readable description for the OpenAPI document.
    pub summary: &'static str,
    /// Minimum role that the caller must have. `None` means that no API token is needed, because the request
    /// body contains its own secret, as in a join request.
    pub role: Option<Role>,
    pub scope: Scope,
    pub limited_body: Option<LimitedBody>,
    /// True if `?dry_run=true` is supported, which reports the outcome without changing anything.
    pub has_dry_run: bool,
    /// True if the response contains a secret, which must not be stored for retries.
    pub returns_secret: bool,
    /// The reasons for a client to ask before it sends a request. `None` means that the declaration has neither
    /// `harmless` nor `dangerous`, which a test of the server rejects.
    pub dangers: Option<&'static [Danger]>,
    /// Function that builds the `Location` header, the path of the new task, from the response. `None` if the
    /// endpoint does not start a task.
    pub location: Option<fn(&A) -> String>,
    types: PhantomData<fn(P, Q, B) -> A>,
}

impl<P, Q, B, A> Endpoint<P, Q, B, A> {
    const fn new(verb: Verb, path: &'static str, role: Role, what: &'static str) -> Self {
        let has_dry_run = false;
        let location = None;
        let types = PhantomData;
        Self {
            verb,
            path,
            summary: what,
            role: Some(role),
            scope: Scope::Cluster,
            limited_body: None,
            has_dry_run,
            returns_secret: false,
            dangers: None,
            location,
            types,
        }
    }
    /// Declares a read-only endpoint, open to viewers.
    pub const fn get(path: &'static str, what: &'static str) -> Self {
        Self::new(Verb::Get, path, Role::Viewer, what).harmless()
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
    pub const fn delete(path: &'static str, role: Role, what: &'static str) -> Self {
        Self::new(Verb::Delete, path, role, what)
    }
    /// Declares that clients send the request without a question, because it destroys nothing or can be undone.
    pub(crate) const fn harmless(self) -> Self {
        self.dangerous(&[])
    }
    /// Declares when and how clients ask before they send the request.
    pub(crate) const fn dangerous(mut self, dangers: &'static [Danger]) -> Self {
        self.dangers = Some(dangers);
        self
    }
    /// Sets the minimum required role.
    pub(crate) const fn require_role(mut self, role: Role) -> Self {
        self.role = Some(role);
        self
    }
    /// Admits callers whose role is limited to a tag, because the endpoint concerns no VM of anybody else.
    pub(crate) const fn open_to_limited(mut self) -> Self {
        self.scope = Scope::Open;
        self
    }
    /// Works like [`Self::open_to_limited`], and also admits a user who must first enrol a second factor.
    pub(crate) const fn open_before_enrolment(mut self) -> Self {
        self.scope = Scope::Enrolment;
        self
    }
    /// Allows requests without an API token. The handler must instead check a secret in the request body, as
    /// it does for a join request.
    pub(crate) const fn without_token(mut self) -> Self {
        self.role = None;
        self
    }
    /// Enables support for `?dry_run=true`.
    pub const fn dry_run(mut self) -> Self {
        self.has_dry_run = true;
        self
    }
    /// Marks the response as containing a secret.
    pub const fn returns_secret(mut self) -> Self {
        self.returns_secret = true;
        self
    }
}

impl<P, Q, A> Endpoint<P, Q, Empty, A> {
    /// Admits callers whose role is limited to a tag.
    pub(crate) const fn scoped(mut self, scope: Scope) -> Self {
        self.scope = scope;
        self
    }
}

impl<P, Q, B: DeserializeOwned + PartialEq, A> Endpoint<P, Q, B, A> {
    /// Admits callers whose role is limited to a tag, if they set only these fields. A new field is thus closed.
    pub(crate) const fn scoped_with(mut self, scope: Scope, fields: &'static [&'static str]) -> Self {
        self.scope = scope;
        self.limited_body =
            Some(LimitedBody { fields, means_the_same: |a, b| Ok(B::deserialize(a)? == B::deserialize(b)?) });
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

/// The permissions of a token. Each role includes the permissions of the roles listed before it.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    /// Read-only access.
    #[default]
    Viewer,
    /// May also start, stop and migrate virtual machines, and respond to alarms.
    Operator,
    /// Full access.
    Admin,
}

impl std::fmt::Display for Role {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Role::Viewer => "viewer",
            Role::Operator => "operator",
            Role::Admin => "admin",
        })
    }
}
