//! Finds the key file that the password opens, and adds key files. A wrong file in the folder `keys` does not end the search.

use std::sync::Arc;

use holdfast_backup_core::{Error, ErrorKind, Result, Target, UnlockedKey};
use rustic_core::{Credentials, FileType, Id, KeyOptions, OpenStatus};

use crate::gate::Gate;
use crate::layout;
use crate::repository::{Repository, closed};
use crate::storage::{Files, Storage, file_name};

const KEY_BYTES_MAX: u32 = 64 << 10;
/// Limit for the product of scrypt's parameters, so that a forged key cannot exhaust the memory.
const COST_MAX: u64 = 1 << 24;

type Opened = (rustic_core::Repository<OpenStatus>, Option<UnlockedKey>);

impl Repository {
    /// Lets the password of `target` open this repository too. Returns false if it does so already.
    ///
    /// This only adds a file, on which no other depends. It therefore needs no lock, and works in an append-only target.
    pub fn add_password(&self, target: &Target) -> Result<bool> {
        let try_password = || unlock(&self.storage.location, &self.gate, target);
        match try_password() {
            Ok(_) => return Ok(false),
            Err(error) if matches!(error.kind, ErrorKind::WrongPassword | ErrorKind::Damaged) => {}
            Err(error) => return Err(error),
        }

        self.operation(|| self.explain(self.opened()?.add_key(&target.password, &KeyOptions::default())))?;
        try_password().map(|_| true)
    }
}

pub(crate) fn unlock(location: &str, gate: &Arc<Gate>, target: &Target) -> Result<Opened> {
    let mut errors = Vec::new();
    let mut keys = gate.list(FileType::Key)?;
    // Each key that does not fit costs a slow derivation, so begin with the one that an earlier job has unlocked.
    let known = target.options.unlocked.as_ref();
    keys.sort_by_key(|(id, _)| !known.is_some_and(|known| known.source.starts_with(id.to_hex().as_str())));
    for key in keys {
        let storage = Storage::new(location.into(), Box::new(gate.clone())).with_key(key);
        match try_key(&Arc::new(storage), key, target) {
            Ok(opened) => return Ok(opened),
            Err(error) => errors.push(error),
        }
    }
    // The password is at fault only if all keys were read and are intact.
    let rank = |error: &Error| (error.kind == ErrorKind::WrongPassword, error.kind == ErrorKind::Damaged);
    let gone = || Error::new(ErrorKind::Storage, format!("the repository at {location} has vanished"));
    Err(errors.into_iter().min_by_key(rank).unwrap_or_else(gone))
}

/// Opens the repository with one of its key files, which has the given ID and size. Also returns the decrypted master key,
/// with which a later call can skip the slow key derivation.
fn try_key(storage: &Arc<Storage>, (id, size): (Id, u32), target: &Target) -> Result<Opened> {
    let wrong = || {
        let advice = "put a copy of that file back, or check the password";
        Error::damaged(format!(
            "the file {} is wrong, and no other key fits; {advice}",
            file_name(FileType::Key, &id)
        ))
    };

    if size > KEY_BYTES_MAX {
        return Err(wrong());
    }

    let file = storage.read(FileType::Key, &id, None)?;
    let fields: serde_json::Value = serde_json::from_slice(&file).map_err(|_| wrong())?;

    // The file sets the cost of scrypt, so a wrong file could exhaust the memory or the processor.
    let cost = ["N", "r", "p"].iter().try_fold(1_u64, |cost, name| cost.checked_mul(fields[name].as_u64()?));
    if cost.is_none_or(|cost| !(1..=COST_MAX).contains(&cost)) {
        return Err(wrong());
    }

    let open = |with: Credentials| {
        crate::repository::contain_panics(|| {
            closed(storage).and_then(|closed| closed.open(&with)).map_err(|error| storage.explain(&error))
        })
    };

    // An earlier call's master key is reused only if it came from the same file and password.
    let hash = layout::hash(&[&file[..], target.password.as_bytes()].concat());
    let source = format!("{}{}", id.to_hex().as_str(), hash.to_hex().as_str());
    let known = target.options.unlocked.as_ref().filter(|known| known.source == source);
    let credentials = known
        .and_then(|known| serde_json::from_str(&known.key).ok())
        .map_or_else(|| Credentials::password(&target.password), Credentials::Masterkey);

    // A file's ID is the hash of its content. If they match, the file is intact and not the cause of the error.
    let opened =
        open(credentials).map_err(|error| if layout::hash(&file) == id { error } else { wrong() })?;

    let unlocked = serde_json::to_string(&opened.key()).ok().map(|key| UnlockedKey { source, key });
    Ok((opened, unlocked))
}
