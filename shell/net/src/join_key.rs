//! The key with which a host joins, and the proof that a requester holds it (docs/design/security.md#credentials).
//!
//! The key is on the disk before the cluster hears of it, so an interrupted join can be repeated with the same key. Each
//! token gets its own key, so a later join never revives a key that the cluster has revoked.

use crate::ca::{HostKey, PkiError, write};
use crate::replacement::if_present;
use holdfast_atomic as atomic;
use ring::signature::{ECDSA_P256_SHA256_ASN1, UnparsedPublicKey};
use std::io;
use std::path::Path;

const PREFIX: &str = "join-";

/// Returns the key for the join token with this ID. The first call creates it in `folder`.
pub fn load_or_create(folder: &Path, token_id: &str) -> Result<HostKey, PkiError> {
    let path = folder.join(format!("{PREFIX}{token_id}.key"));
    if let Some(key) = if_present(HostKey::load(&path))? {
        return Ok(key);
    }
    let key = HostKey::generate()?;
    write(&path, &key.to_pem(), atomic::PRIVATE)?;
    Ok(key)
}

/// Deletes the keys of all attempts to join.
pub fn remove_all(folder: &Path) -> io::Result<()> {
    for entry in std::fs::read_dir(folder)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with(PREFIX) {
            std::fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

/// Returns a signature that proves possession of `key`, for the join token with this hash only.
pub fn prove(key: &HostKey, token_hash: &[u8; 32]) -> Result<Vec<u8>, PkiError> {
    key.sign(&statement(token_hash))
}

/// Returns true if `proof` comes from [`prove`], with the private half of `public_key`.
pub fn is_proof(proof: &[u8], public_key: &[u8], token_hash: &[u8; 32]) -> bool {
    UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, public_key).verify(&statement(token_hash), proof).is_ok()
}

fn statement(token_hash: &[u8; 32]) -> Vec<u8> {
    [b"holdfast join\0".as_slice(), token_hash].concat()
}
