//! Copies of a server's snapshot files, index files and packs of folders on this host (docs/design/backups.md#failed-downloads).
//!
//! A file's name is its hash, so a copy is never out of date, and a torn copy is noticed. Jobs therefore share the folder
//! without a lock. The copies are encrypted like the originals. Only the server's listing says which files exist.

use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use holdfast_backup_core::{Error, ErrorKind, Reading, Result};
use rustic_core::{FileType, Id};

use crate::folder::{FOLDER_MODE, ignore_missing};
use crate::storage::{Files, file_name};
use crate::{Repository, layout};

const KINDS: [FileType; 3] = [FileType::Snapshot, FileType::Index, FileType::Pack];
/// Space that the copies leave free, because the host keeps its own state in the same file system.
const FREE_BYTES_MIN: u64 = 1 << 30;
/// Divisor of the file system's size that gives the maximum size of all copies.
const SIZE_DIVISOR: u64 = 10;
/// Time after which the copies of a repository that no job opens are deleted.
const KEEP_UNUSED: Duration = Duration::from_secs(35 * 24 * 3600);

/// The outcome of reading a file that a listing has named.
pub(crate) enum Fetched {
    /// The file's content. It is empty for a file on a bad sector, so that no caller can decode it.
    Content(Bytes),
    /// Another job has removed the file since the listing.
    Gone,
    /// The storage works and lists the file, but does not send it. The file may be intact.
    Withheld(Error),
}

#[derive(Clone)]
pub(crate) struct Cache {
    folder: PathBuf,
    /// Limit for the copies of all repositories. Jobs that run at once do not see each other's new copies.
    bytes_max: u64,
    /// The size of the copies of all repositories. It is measured before the first new copy, and again after a deletion.
    bytes: Arc<Mutex<Option<u64>>>,
}

impl Cache {
    /// Opens the copies of one repository, and deletes those of repositories that are no longer used.
    pub(crate) fn open(root: &Path, location: &str, repository: &str) -> io::Result<Self> {
        // The folder's name includes the location, because a download from a former location proves nothing about the
        // files at the current location.
        let own = root.join(layout::hash(format!("{repository}{location}").as_bytes()).to_hex().as_str());
        for kind in KINDS {
            DirBuilder::new().recursive(true).mode(FOLDER_MODE).create(own.join(kind.dirname()))?;
        }
        File::open(&own)?.set_modified(SystemTime::now())?;
        for (_, other) in entries(root)? {
            let used = fs::metadata(&other).and_then(|folder| folder.modified());
            if used.is_ok_and(|time| time.elapsed().unwrap_or_default() > KEEP_UNUSED) {
                // Ignore the error, because the next job tries again.
                _ = fs::remove_dir_all(other);
            }
        }
        let disk = rustix::fs::statvfs(&own)?;
        let bytes_max = disk.f_blocks.saturating_mul(disk.f_frsize) / SIZE_DIVISOR;
        Ok(Self { folder: own, bytes_max, bytes: Arc::default() })
    }

    /// Reserves space for a new copy, and returns false if it does not fit. Packs are stored only up to half the limit,
    /// because every job needs the other files.
    fn reserve(&self, kind: FileType, length: u64) -> bool {
        let mut bytes = self.bytes.lock();
        let bytes = bytes.get_or_insert_with(|| self.folder.parent().map_or(0, bytes_below));
        let limit = if kind == FileType::Pack { self.bytes_max / 2 } else { self.bytes_max };
        let fits = *bytes + length <= limit;
        if fits {
            *bytes += length;
        }
        fits
    }

    pub(crate) fn get(&self, kind: FileType, (id, size): (Id, u32)) -> Option<Bytes> {
        self.intact(kind, &id).filter(|copy| copy.len() == size as usize)
    }

    fn intact(&self, kind: FileType, id: &Id) -> Option<Bytes> {
        let copy = fs::read(self.folder.join(file_name(kind, id))).ok()?;
        (layout::hash(&copy) == *id).then(|| copy.into())
    }

    /// Returns true if it has stored the copy. Otherwise, the next job downloads the file again.
    fn put(&self, kind: FileType, id: &Id, content: &[u8]) -> bool {
        let free =
            rustix::fs::statvfs(&self.folder).map_or(0, |disk| disk.f_bavail.saturating_mul(disk.f_frsize));
        let write = || {
            // Another job may be reading the same bytes from this file.
            let file = File::options()
                .write(true)
                .create(true)
                .truncate(false)
                .open(self.folder.join(file_name(kind, id)))?;
            file.write_all_at(content, 0).and_then(|()| file.set_len(content.len() as u64))
        };
        free >= FREE_BYTES_MIN + content.len() as u64
            && layout::hash(content) == *id
            && self.reserve(kind, content.len() as u64)
            && write().is_ok()
    }

    fn remove(&self, kind: FileType, is_chosen: impl Fn(&Id) -> bool) -> io::Result<()> {
        let mut chosen =
            entries(&self.folder.join(kind.dirname()))?.into_iter().filter(|(id, _)| is_chosen(id));
        chosen.try_for_each(|(_, path)| {
            *self.bytes.lock() = None;
            ignore_missing(fs::remove_file(path))
        })
    }
}

/// The cache as rustic reads it during one check or pruning. If a method returns `None`, the caller asks the server.
pub(crate) struct Copies {
    cache: Cache,
    /// The packs that the job has asked for, each with true if its copy had the right hash.
    packs: Mutex<BTreeMap<Id, bool>>,
}

impl Copies {
    pub(crate) fn file(&self, kind: FileType, id: &Id) -> Option<Bytes> {
        self.cache.intact(kind, id)
    }

    /// Returns a range of a pack of folders. It downloads the whole pack, because the job needs the other folders too.
    pub(crate) fn range(&self, server: &dyn Files, id: &Id, offset: u32, length: u32) -> Option<Bytes> {
        let kind = FileType::Pack;
        let is_copied = *self.packs.lock().entry(*id).or_insert_with(|| {
            self.file(kind, id).is_some()
                || server.read(kind, id, None).is_ok_and(|pack| self.cache.put(kind, id, &pack))
        });
        let file = File::open(self.cache.folder.join(file_name(kind, id))).ok().filter(|_| is_copied)?;
        let mut data = vec![0; length as usize];
        file.read_exact_at(&mut data, offset.into()).ok().map(|()| data.into())
    }
}

impl Repository {
    /// Runs an operation that walks the whole history, and lets rustic read the copies meanwhile. A backup must not use
    /// this, because it would build on folders that the target may have lost.
    pub(crate) fn operation_on_copies<T>(&self, work: impl FnOnce() -> Result<T>) -> Result<T> {
        self.storage
            .set_copies(self.cache.clone().map(|cache| Arc::new(Copies { cache, packs: Mutex::default() })));
        let result = self.operation(work);
        self.storage.set_copies(None);
        result
    }

    /// Lists the files of one kind in the target, and deletes the copies of files that are not listed.
    pub(crate) fn list_files(&self, kind: FileType) -> Result<Vec<(Id, u32)>> {
        let listed = self.storage.files.list(kind)?;
        if let Some(cache) = &self.cache {
            let kept: BTreeSet<&Id> = listed.iter().map(|(id, _)| id).collect();
            // Ignore the error, because no job asks for the copy of a file that is not listed.
            _ = cache.remove(kind, |id| !kept.contains(id));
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
                let is_copied = self.cache.as_ref().is_some_and(|cache| cache.put(kind, &id, &content));
                self.has_new_copies.fetch_or(is_copied, Ordering::Relaxed);
                Ok(Fetched::Content(content))
            }
            Err(error) if error.kind == ErrorKind::Damaged => Ok(Fetched::Content(Bytes::new())),
            Err(_) if self.storage.files.list(kind)?.iter().all(|(other, _)| *other != id) => {
                Ok(Fetched::Gone)
            }
            Err(error) if !self.storage.sends_files() => Err(error),
            Err(error) => Ok(Fetched::Withheld(error)),
        }
    }

    /// Deletes the copies of the files that are due for `reading`, and of the snapshot files that a restore of the site
    /// would read. The server must then send these files again.
    pub fn drop_copies(&self, reading: Reading) -> std::result::Result<(), Error> {
        let Some(cache) = &self.cache else { return Ok(()) };
        let latest = crate::site::latest_files(&self.snapshots()?);
        let is_due = |id: &Id| reading.is_due(id.as_u32()) || latest.contains(id.to_hex().as_str());
        let clear = |kind| ignore_missing(cache.remove(kind, is_due));
        KINDS.into_iter().try_for_each(clear).map_err(|cause| {
            let message =
                format!("cannot empty the cache {}: {cause}; delete that folder", cache.folder.display());
            Error::new(ErrorKind::Disk, message)
        })
    }
}

/// Returns the entries of a folder whose names are IDs.
fn entries(folder: &Path) -> io::Result<Vec<(Id, PathBuf)>> {
    let named = |entry: fs::DirEntry| Some((entry.file_name().to_str()?.parse().ok()?, entry.path()));
    fs::read_dir(folder)?.filter_map(|entry| entry.map(named).transpose()).collect()
}

/// Returns the size of the files below a folder. Another job may delete some of them meanwhile.
fn bytes_below(folder: &Path) -> u64 {
    let size = |entry: fs::DirEntry| {
        entry.metadata().map_or(0, |it| if it.is_dir() { bytes_below(&entry.path()) } else { it.len() })
    };
    fs::read_dir(folder).into_iter().flatten().flatten().map(size).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_copies_of_all_repositories_share_one_limit() {
        let root = tempfile::tempdir().unwrap();
        let [first, second] =
            ["a", "b"].map(|id| Cache { bytes_max: 250, ..Cache::open(root.path(), "rest:x", id).unwrap() });
        let put = |cache: &Cache, kind, byte: u8| cache.put(kind, &layout::hash(&[byte; 100]), &[byte; 100]);
        assert!(put(&first, FileType::Pack, 1) && !put(&first, FileType::Pack, 2));
        assert!(put(&second, FileType::Index, 3) && !put(&second, FileType::Index, 4));
        second.remove(FileType::Index, |_| true).unwrap();
        assert!(put(&second, FileType::Index, 4));
    }
}
