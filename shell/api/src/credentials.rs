//! The list of all ways into the cluster, with their creators.

use crate::endpoint::{Empty, Endpoint, Role};
use crate::list::{List, ListQuery};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A way into the cluster, without its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Credential {
    /// The kind: `join-token`, `api-token`, `user`, `password`, `grant`, `login-provider`, `chap` or `host`. A password is
    /// listed from an admin's reset until its user changes it. A host is listed if its join token had a known creator.
    pub kind: String,
    /// The name or ID, which is unique within the kind.
    pub name: String,
    /// The role that an API token or grant gives, in words; null for other kinds.
    pub access: Option<String>,
    /// The creator's name in events; null if the credential is older than the confirmed upgrade to version 0.2.
    pub created_by: Option<String>,
    /// Creation time; null if it is unknown.
    pub created_ms: Option<u64>,
    /// True if the creator is no longer an admin, or has used an API token that is now revoked.
    pub is_orphaned: bool,
    /// The command that revokes or replaces the credential.
    pub revoke_command: String,
}

/// The kind of a join token.
pub const JOIN_TOKEN_KIND: &str = "join-token";

pub const CREDENTIALS: Endpoint<(), ListQuery, Empty, List<Credential>> =
    Endpoint::get("/v1/credentials", "List all credentials with their creators").require_role(Role::Admin);
