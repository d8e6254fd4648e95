//! Copies of a server's snapshot and index files on this host (docs/decisions/0111).
//!
//! A file's name is its hash, so a copy is never out of date, and a torn one is noticed. Jobs therefore share the
//! folder without a lock. The copies are encrypted like the originals. Only the server's listing says which files exist.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use holdfast_backup_core::{Error, ErrorKind, Result};
use rustic_core::{FileType, Id};

use crate::folder::{FOLDER_MODE, ignore_missing};
use crate::storage::file_name;
use crate::{Repository, layout};

const KINDS: [FileType; 2] = [FileType::Snapshot, FileType::Index];
/// Space that the copies leave free, because the node keeps its own state in the same file system.
const FREE_BYTES_MIN: u64 = 1 << 30;
/// Time after which the copies of a repository that no job opens are deleted.
const KEEP_UNUSED: Duration = Duration::from_secs(35 * 24 * 3600);

/// The outcome of reading a file that a listing has named.
pub(crate) enum Fetched {
    /// A file on a bad sector is empty, so that no caller can decode it.
    Content(Bytes),
    /// Another job has removed the file since.
    Gone,
    /// The storage works and lists the file, but does not send it. The file may be intact.
    Withheld(Error),
}

pub(crate) struct Cache(PathBuf);

impl Cache {
    /// Opens the copies of one repository, and deletes those of repositories that are no longer used.
    pub(crate) fn open(root: &Path, repository: &str) -> io::Result<Self> {
        let own = root.join(repository);
        for kind in KINDS {
            DirBuilder::new().recursive(true).mode(FOLDER_MODE).create(own.join(kind.dirname()))?;
        }
        File::open(&own)?.set_modified(SystemTime::now())?;
        for (_, other) in entries(root)? {
            let used = fs::metadata(&other).and_then(|folder| folder.modified());
            if used.is_ok_and(|time| time.elapsed().unwrap_or_default() > KEEP_UNUSED) {
                // The next job tries again.
                _ = fs::remove_dir_all(other);
            }
        }
        Ok(Self(own))
    }

    pub(crate) fn get(&self, kind: FileType, (id, size): (Id, u32)) -> Option<Bytes> {
        let copy = fs::read(self.0.join(file_name(kind, &id))).ok()?;
        (copy.len() == size as usize && layout::hash(&copy) == id).then(|| copy.into())
    }

    fn put(&self, kind: FileType, id: &Id, content: &[u8]) {
        let free = rustix::fs::statvfs(&self.0).map_or(0, |disk| disk.f_bavail.saturating_mul(disk.f_frsize));
        if free >= FREE_BYTES_MIN + content.len() as u64 && layout::hash(content) == *id {
            // Without the copy, the next job downloads the file again.
            _ = fs::write(self.0.join(file_name(kind, id)), content);
        }
    }

    fn retain(&self, kind: FileType, kept: &BTreeSet<Id>) -> io::Result<()> {
        let mut others =
            entries(&self.0.join(kind.dirname()))?.into_iter().filter(|(id, _)| !kept.contains(id));
        others.try_for_each(|(_, path)| ignore_missing(fs::remove_file(path)))
    }
}

impl Repository {
    /// Lists the snapshot or index files in the target, and deletes the copies of all others.
    pub(crate) fn list_files(&self, kind: FileType) -> Result<Vec<(Id, u32)>> {
        let listed = self.storage.files.list(kind)?;
        if let Some(cache) = &self.cache {
            // A copy that stays is never asked for.
            _ = cache.retain(kind, &listed.iter().map(|(id, _)| *id).collect());
        }
        Ok(listed)
    }

    /// Reads a file that [`Self::list_files`] has named. Fails only if the storage fails as a whole.
    pub(crate) fn read_listed(&self, kind: FileType, file @ (id, _): (Id, u32)) -> Result<Fetched> {
        if let Some(copy) = self.cache.as_ref().and_then(|cache| cache.get(kind, file)) {
            return Ok(Fetched::Content(copy));
        }
        match self.storage.read(kind, &id, None) {
            Ok(content) => {
                self.cache.iter().for_each(|cache| cache.put(kind, &id, &content));
                Ok(Fetched::Content(content))
            }
            Err(error) if error.kind == ErrorKind::Damaged => Ok(Fetched::Content(Bytes::new())),
            Err(_) if self.storage.files.list(kind)?.iter().all(|(other, _)| *other != id) => {
                Ok(Fetched::Gone)
            }
            Err(error) if self.storage.files.read(FileType::Config, &Id::default(), None).is_err() => {
                Err(error)
            }
            Err(error) => Ok(Fetched::Withheld(error)),
        }
    }

    /// Deletes all copies, so that the job sees only what the server has sent since.
    pub(crate) fn clear_cache(&self) -> Result<()> {
        let Some(cache) = &self.cache else { return Ok(()) };
        let clear = |kind| ignore_missing(cache.retain(kind, &BTreeSet::new()));
        KINDS.into_iter().try_for_each(clear).map_err(|cause| {
            let message =
                format!("cannot empty the cache {}: {cause}; delete that folder", cache.0.display());
            Error::new(ErrorKind::Disk, message)
        })
    }
}

/// Returns the entries of a folder whose names are IDs.
fn entries(folder: &Path) -> io::Result<Vec<(Id, PathBuf)>> {
    let named = |entry: fs::DirEntry| Some((entry.file_name().to_str()?.parse().ok()?, entry.path()));
    fs::read_dir(folder)?.filter_map(|entry| entry.map(named).transpose()).collect()
}
