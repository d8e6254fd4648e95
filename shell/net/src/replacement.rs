//! Replaces the files of `identity/` together, and keeps a host's next key until then.
//!
//! The new contents first go into one file. After a power cut, [`crate::Identity::load`] finishes the work from it.

use crate::ca::{Authority, HostKey, PkiError, read_text, write};
use holdfast_atomic as atomic;
use holdfast_types::HostId;
use std::io::{self, ErrorKind::NotFound};
use std::path::{Path, PathBuf};

const JOURNAL: &str = "replacement";
/// The text between two files in the journal. PEM never contains it.
const SEPARATOR: &str = "#\n";
const FILES: [(&str, u32); 4] = [
    ("ca.key", atomic::PRIVATE),
    ("ca.pem", atomic::PUBLIC),
    ("host.key", atomic::PRIVATE),
    ("host.pem", atomic::PUBLIC),
];
const NEXT_KEY_PREFIX: &str = "next-";

/// Stores `authority`, `key` and a new certificate in `folder`, and deletes any next key.
pub fn replace(folder: &Path, authority: &Authority, host: HostId, key: &HostKey) -> Result<(), PkiError> {
    write_journal(folder, authority, host, key)?;
    finish(folder)
}

fn write_journal(folder: &Path, authority: &Authority, host: HostId, key: &HostKey) -> Result<(), PkiError> {
    let texts = [
        authority.key_pem(),
        authority.certificate_pem().into(),
        key.to_pem(),
        authority.issue(host, key.public())?,
    ];
    if texts.iter().any(|text| text.contains(SEPARATOR)) {
        return Err(PkiError::Malformed {
            path: folder.join("ca.pem"),
            expected: "a CA certificate without comments",
        });
    }
    write(&folder.join(JOURNAL), &texts.join(SEPARATOR), atomic::PRIVATE)
}

/// Finishes a replacement, if one has begun.
pub(crate) fn finish(folder: &Path) -> Result<(), PkiError> {
    let path = folder.join(JOURNAL);
    let Some(journal) = if_present(read_text(&path))? else { return Ok(()) };
    if journal.split(SEPARATOR).count() != FILES.len() {
        return Err(PkiError::Malformed { path, expected: "two keys and their certificates" });
    }
    for ((name, mode), text) in FILES.into_iter().zip(journal.split(SEPARATOR)) {
        write(&folder.join(name), text, mode)?;
    }
    clean_up(folder).map_err(|source| PkiError::Io { path, source })
}

fn clean_up(folder: &Path) -> io::Result<()> {
    for entry in std::fs::read_dir(folder)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with(NEXT_KEY_PREFIX) {
            std::fs::remove_file(entry.path())?;
        }
    }
    std::fs::remove_file(folder.join(JOURNAL))?;
    atomic::sync_dir(folder)
}

/// Stores a new key for the trust reset with this number.
pub fn create_next_key(folder: &Path, reset: u64) -> Result<(), PkiError> {
    write(&next_key_file(folder, reset), &HostKey::generate()?.to_pem(), atomic::PRIVATE)
}

/// Reads the key for the trust reset with this number, if there is one.
pub fn next_key(folder: &Path, reset: u64) -> Result<Option<HostKey>, PkiError> {
    if_present(HostKey::load(&next_key_file(folder, reset)))
}

fn next_key_file(folder: &Path, reset: u64) -> PathBuf {
    folder.join(format!("{NEXT_KEY_PREFIX}{reset}.key"))
}

pub(crate) fn if_present<T>(read: Result<T, PkiError>) -> Result<Option<T>, PkiError> {
    match read {
        Err(PkiError::Io { source, .. }) if source.kind() == NotFound => Ok(None),
        read => read.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Identity;
    use holdfast_types::ClusterId;

    #[test]
    fn a_replacement_that_is_cut_after_any_file_is_finished_at_the_next_start() {
        for written in 0..=FILES.len() {
            let folder = tempfile::tempdir().unwrap();
            let folder = folder.path();
            let key = HostKey::generate().unwrap();
            let [old, new] = [(); 2].map(|()| Authority::create(ClusterId(1)).unwrap());
            Identity::create(folder, &old, HostId(1)).unwrap();
            create_next_key(folder, 7).unwrap();
            write_journal(folder, &new, HostId(1), &key).unwrap();
            let journal = read_text(&folder.join(JOURNAL)).unwrap();
            for ((name, mode), text) in FILES.into_iter().zip(journal.split(SEPARATOR)).take(written) {
                write(&folder.join(name), text, mode).unwrap();
            }
            let identity = Identity::load(folder).unwrap();
            assert_eq!((identity.pin(), identity.key()), (new.pin(), key.hash()));
            assert_eq!(std::fs::read_dir(folder).unwrap().count(), FILES.len());
        }
    }
}
