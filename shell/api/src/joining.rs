//! Hosts that join the cluster, and the tokens that let them.

use crate::backend::Answer;
use crate::client::Client;
use crate::endpoint::{Empty, Endpoint, Role};
use crate::error::ApiError;
use crate::routes::Routes;
use holdfast_types::KeyHash;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A join token as it was made.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Token {
    /// What the joining host is given.
    pub token: String,
    /// Until when it can be used.
    pub expires_ms: u64,
    /// The command line that uses it.
    pub command: String,
}

/// What a joining node says. The secret is the proof that it may.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct JoinRequest {
    /// The secret of the token, as 32 hexadecimal digits.
    pub secret: String,
    /// The name that the node wants.
    pub name: String,
    /// The address at which its peers reach it.
    pub address: String,
    /// The port for its peers.
    pub node_port: u16,
    /// Its public key: an uncompressed P-256 point, hexadecimal.
    pub public_key: String,
    /// Ids of the Holdfast disks that the host will wipe. The join is refused if the cluster still counts on one of them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub disks_to_wipe: Vec<String>,
}

/// What an admitted node gets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct JoinAnswer {
    /// The cluster.
    pub cluster: String,
    /// The cluster's name.
    pub cluster_name: String,
    /// The number that it has from now on.
    pub node: u16,
    /// Its certificate, PEM.
    pub certificate: String,
    /// The authority's certificate, PEM.
    pub authority: String,
    /// The authority's key, PEM: every node can admit others.
    pub authority_key: String,
    /// The token of the API, the same on every node.
    pub admin_token: String,
    /// The other nodes by number.
    pub peers: BTreeMap<u16, Peer>,
    /// The format of the control plane: who does not know it cannot take part.
    #[serde(default)]
    pub format: u16,
}

/// How a node is reached and known by its peers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Peer {
    /// Its address with port.
    pub address: String,
    /// Its key: 64 hexadecimal digits.
    #[schemars(with = "String")]
    pub key: KeyHash,
}

/// What `init` did.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct InitReport {
    /// The new cluster's id.
    pub cluster: String,
    /// Its name.
    pub name: String,
    /// The data folder.
    pub dir: String,
    /// The first join token.
    pub token: Token,
}

/// What `join` did.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct JoinReport {
    /// The cluster's id.
    pub cluster: String,
    /// Its name.
    pub name: String,
    /// The number of the new node.
    pub node: u16,
    /// The data folder.
    pub dir: String,
}

const CREATE: Endpoint<(), Empty, Empty, Token> = Endpoint::post(
    "/v1/join-tokens",
    Role::Admin,
    "Make a token that lets one host join, once, within a day",
);
const JOIN: Endpoint<(), Empty, JoinRequest, JoinAnswer> =
    Endpoint::post("/v1/join", Role::Admin, "Join, by the secret of a join token").without_token();

/// What a node can be asked about hosts that join.
pub trait Joining {
    /// Makes a join token.
    fn create_token(&self) -> Answer<'_, Token>;
    /// Admits a node. The only call that needs no API token; the secret in the request takes its place.
    fn join(&self, request: JoinRequest) -> Answer<'_, JoinAnswer>;
}

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(&CREATE, |ask| async move { ask.node.create_token().await })
        .on(&JOIN, |ask| async move { ask.node.join(ask.body).await })
}

impl Client {
    /// See [`Joining::create_token`].
    pub async fn create_token(&self) -> Result<Token, ApiError> {
        self.ask(&CREATE, ()).await
    }
    /// See [`Joining::join`].
    pub async fn join(&self, request: &JoinRequest) -> Result<JoinAnswer, ApiError> {
        self.send(&JOIN, (), request).await
    }
}
