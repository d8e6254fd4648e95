//! Adding hosts to the cluster with join tokens.

use crate::danger::Danger;
use crate::endpoint::{Empty, Endpoint, Role};
use crate::list::{List, ListQuery};
use holdfast_types::KeyHash;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A newly created join token.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Token {
    /// The ID in the list of join tokens. It is no secret.
    #[serde(default)]
    pub id: String,
    /// The token to pass to the joining host.
    pub token: String,
    /// Expiry time.
    pub expires_ms: u64,
    /// The shell command to run on the joining host. It passes the token on standard input.
    pub command: String,
}

/// Returns the shell command with which a host joins. `echo` is built into shells, so no process list shows the token.
pub fn join_command(token: &str) -> String {
    format!("echo {token} | holdfast join - --addr ADDRESS --disk PATH")
}

/// A join token, without its secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ListedJoinToken {
    /// The token's ID.
    pub id: String,
    /// The creator's name in events; null if it is unknown.
    pub created_by: Option<String>,
    /// Creation time; null if it is unknown.
    pub created_ms: Option<u64>,
    /// Expiry time.
    pub expires_ms: u64,
    /// True if the expiry time has passed.
    pub is_expired: bool,
    /// Name of the host that the token has admitted; null if it is unused.
    pub used_by: Option<String>,
}

/// A host's request to join the cluster, authorised by the secret of a join token.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct JoinRequest {
    /// The secret of the join token, as 32 hexadecimal digits.
    pub secret: String,
    /// Requested host name.
    pub name: String,
    /// The address at which other hosts reach this host.
    pub address: String,
    /// The port on which this host accepts connections from other hosts.
    pub host_port: u16,
    /// The host's public key: an uncompressed P-256 point, in hexadecimal.
    pub public_key: String,
    /// The proof of the key, which only the retry of a successful join needs: an ECDSA signature in DER, in hexadecimal.
    /// It signs the text `holdfast join`, a zero byte, and the SHA-256 of the secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proof: Option<String>,
    /// The formats of the control plane that this host supports. The join is rejected if the cluster uses another one.
    #[serde(default)]
    pub formats: Vec<u8>,
    /// IDs of disks with existing Holdfast data that the joining host is about to wipe. The join is rejected
    /// if the cluster still depends on any of them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub disks_to_wipe: Vec<String>,
    /// True if the host will only vote, and never get disks or virtual machines.
    #[serde(default)]
    pub tie_breaker: bool,
    /// The existing host that asks for a new key. Its name and address then stay as they are.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rejoin: Option<Rejoin>,
}

/// A host that has missed a trust reset.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Rejoin {
    /// Cluster ID.
    pub cluster: String,
    /// Host ID.
    pub host: u16,
    /// The past according to the host's own map; null if that map is unreadable.
    pub past: Option<HostPast>,
}

/// The facts that show whether a host ran in a fork of its cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct HostPast {
    /// Incarnation of the host's latest start; 0 if there was none.
    pub incarnation: u64,
    /// Random number of that start.
    pub boot_nonce: u64,
    /// Highest incarnation of each host, by ID.
    pub incarnations: BTreeMap<u16, u64>,
}

/// The identity and credentials issued to a newly admitted host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct JoinAnswer {
    /// Cluster ID.
    pub cluster: String,
    /// Cluster name.
    pub cluster_name: String,
    /// The ID assigned to the host.
    pub host: u16,
    /// The host's certificate, in PEM format.
    pub certificate: String,
    /// The certificate of the cluster's certificate authority, in PEM format.
    pub authority: String,
    /// The private key of the certificate authority, in PEM format. Every host holds it, so that it can admit
    /// other hosts.
    pub authority_key: String,
    /// The admin token of the API, identical on every host.
    pub admin_token: String,
    /// The other hosts, by ID.
    pub peers: BTreeMap<u16, Peer>,
    /// Version of the cluster map from which `peers` was taken.
    #[serde(default)]
    pub map_version: u64,
    /// Number of volumes with fewer copies than new ones get from now on.
    #[serde(default)]
    pub outgrown_volumes: usize,
    /// True if the host gets no copies until it has a failure domain.
    #[serde(default)]
    pub needs_domain: bool,
}

/// The address and identity of a host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Peer {
    /// The host's address and port.
    pub address: String,
    /// Hash of the host's public key: 64 hexadecimal digits.
    #[schemars(with = "String")]
    pub key: KeyHash,
}

/// The result of `holdfast init`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct InitReport {
    /// ID of the new cluster.
    pub cluster: String,
    /// Cluster name.
    pub name: String,
    /// The data directory.
    pub dir: String,
    /// A join token for adding the second host to the cluster.
    pub token: Token,
}

/// The result of `holdfast join`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct JoinReport {
    /// Cluster ID.
    pub cluster: String,
    /// Cluster name.
    pub name: String,
    /// ID of the new host.
    pub host: u16,
    /// The data directory.
    pub dir: String,
}

pub const CREATE_TOKEN: Endpoint<(), Empty, Empty, Token> =
    Endpoint::post("/v1/join-tokens", Role::Admin, "Create a single-use join token, valid for one day")
        .returns_secret()
        .harmless();
pub const JOIN_TOKENS: Endpoint<(), ListQuery, Empty, List<ListedJoinToken>> =
    Endpoint::get("/v1/join-tokens", "List join tokens, without their secrets").require_role(Role::Admin);
pub const DELETE_JOIN_TOKEN: Endpoint<String, Empty, Empty, Empty> =
    Endpoint::delete("/v1/join-tokens/{token}", Role::Admin, "Revoke a join token")
        .dangerous(&[Danger::disruptive("No host can join with token {token} any more.")]);
pub const JOIN: Endpoint<(), Empty, JoinRequest, JoinAnswer> =
    Endpoint::post("/v1/join", Role::Admin, "Join the cluster with a join token").without_token().harmless();
