//! Who may ask the API, and which requests were answered already.

use crate::{TokenHash, UnixSeconds};
use alloc::{string::String, vec::Vec};
use core::fmt;
use serde::{Deserialize, Serialize};

/// What the holder of a token may do. Each may do what those before it may.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    /// To look.
    #[default]
    Viewer,
    /// To start, stop and move virtual machines, too, and to answer alarms.
    Operator,
    /// Everything.
    Admin,
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Role::Viewer => "viewer",
            Role::Operator => "operator",
            Role::Admin => "admin",
        })
    }
}

/// A token of the API with a name. Its secret is nowhere in the map.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiToken {
    /// Its name, which events have as who did something.
    pub name: String,
    /// What its secret hashes to.
    pub hash: TokenHash,
    /// What its holder may do.
    pub role: Role,
    /// When it was made.
    pub created: UnixSeconds,
    /// It is not taken from then on.
    pub expires: Option<UnixSeconds>,
    /// When it was used last, to the hour; zero: never.
    pub used: UnixSeconds,
}

/// The SHA-256 of the key that a client gave a request, so that it can repeat it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RequestKey(pub [u8; 32]);

impl fmt::Debug for RequestKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RequestKey({:02x}{:02x}..)", self.0[0], self.0[1])
    }
}

/// A request that its client may repeat.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdempotentRequest {
    /// What was asked for, hashed: another request under the same key is a mistake.
    pub request_hash: u64,
    /// The random number of the attempt that is carried out.
    pub attempt: u64,
    /// When it came.
    pub began: UnixSeconds,
    /// The HTTP status of its answer; zero: it has none yet.
    pub status: u16,
    /// The answer.
    pub body: Vec<u8>,
}
