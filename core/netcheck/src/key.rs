//! Authenticates probes, which guests and other machines can see.

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

pub(crate) const TAG_BYTES: usize = 16;

/// A secret that only the hosts know.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Key([u8; 32]);

impl Key {
    pub fn new(secret: [u8; 32]) -> Self {
        Self(secret)
    }

    /// Returns the keyed hash of a message. It is truncated, so nobody can extend the message.
    pub(crate) fn tag(&self, parts: &[&[u8]]) -> [u8; TAG_BYTES] {
        let hash = parts.iter().fold(Sha256::new_with_prefix(self.0), Digest::chain_update).finalize();
        core::array::from_fn(|at| hash[at])
    }
}

impl core::fmt::Debug for Key {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str("Key")
    }
}
