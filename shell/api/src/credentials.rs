//! The list of all ways into the cluster, with their creators.

use crate::endpoint::{Empty, Endpoint, Role};
use crate::list::{List, ListQuery};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A way into the cluster, without its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Credential {
    /// The kind: `join-token`, `api-token`, `user`, `password`, `grant`, `login-provider`, `chap` or `host`. A password is
    /// listed once an admin has reset it.
    pub kind: String,
    /// The name or ID, which is unique within the kind.
    pub name: String,
    /// The role that an API token or grant gives, in words; null for other kinds.
    pub access: Option<String>,
    /// The creator's name in events; null if the credential is older than the confirmed upgrade to version 0.2.
    pub created_by: Option<String>,
    /// Creation time; null if it is unknown.
    pub created_ms: Option<u64>,
    /// The admin who has reviewed the credential and has taken the creator's place; null if there is none.
    pub adopted_by: Option<String>,
    /// The people and API tokens behind the credential: its creator or adopter, and all who have given access to them.
    pub chain: Vec<String>,
    /// The people of `chain` who are no longer admins, and its API tokens that are revoked.
    pub departed: Vec<String>,
    /// True if the credential needs a review, because somebody behind it has left or is unknown.
    pub is_orphaned: bool,
    /// The command that revokes or replaces the credential.
    pub revoke_command: String,
}

/// A credential that the caller has reviewed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AdoptCredential {
    /// The kind, as the list of credentials has it.
    pub kind: String,
    /// The name or ID, as the list of credentials has it.
    pub name: String,
}

/// The kind of a join token.
pub const JOIN_TOKEN_KIND: &str = "join-token";

pub const CREDENTIALS: Endpoint<(), ListQuery, Empty, List<Credential>> =
    Endpoint::get("/v1/credentials", "List all credentials with their creators").require_role(Role::Admin);
pub const ADOPT_CREDENTIAL: Endpoint<(), Empty, AdoptCredential, Empty> =
    Endpoint::post("/v1/credentials/adopt", Role::Admin, "Take the place of a reviewed credential's creator")
        .harmless();
