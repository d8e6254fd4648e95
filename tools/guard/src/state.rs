//! The folder in which the guard keeps its history (docs/formats.md).
//!
//! Every file is replaced atomically, so readers need no lock. Writers exclude each other with [`State::lock`].

use crate::error::Error;
use crate::packages::Ledger;
use crate::path::{HostPath, escape, unescape};
use crate::tree::{HostFile, MAX_CONTENT_BYTES, sha256};
use crate::{exposure, inventory};
use holdfast_alarm::Approval;
use holdfast_atomic::{self as atomic, CheckedError, PRIVATE};
use holdfast_guard_core::{Accepted, FileHistory, FileState, Fingerprint, InstallLog, LinkLog};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fs::{self, File, TryLockError};
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const FORMAT: u32 = 4;
const HOST: &str = "host.json";
const ACCEPTED: &str = "accepted.json";
const APPROVALS: &str = "approvals.json";
const LINKS: &str = "links.json";
const INSTALLS: &str = "installs.json";
const PACKAGES: &str = "packages.json";
const INVENTORY: &str = "inventory.json";
const EXPOSURE: &str = "exposure.json";
const WATCHING: &str = "watching.json";
const FILES: &str = "files";
const HISTORY: &str = "history.json";
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for which a starting guard waits for its lock, which `check` takes briefly to see if a guard runs.
const WATCH_LOCK_TIMEOUT: Duration = Duration::from_secs(1);
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(10);

/// The mark of a complete baseline.
#[derive(Serialize, Deserialize)]
struct Baseline {
    format: u32,
    root: String,
    /// The state folder's own path. If it differs, the folder was mounted or copied from elsewhere.
    folder: String,
    /// A value that differs for each new history, so that the witnesses notice a replacement. Missing in older formats.
    identity: Option<Fingerprint>,
}

#[derive(Serialize, Deserialize)]
struct StoredHistory {
    path: String,
    versions: FileHistory,
}

/// The marker file of a watching guard. The guard removes it when it stops cleanly.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Watching {
    pub boot_id: String,
    pub socket: PathBuf,
}

/// A state folder, which need not exist yet.
#[derive(Clone, Debug)]
pub struct State(PathBuf);

impl State {
    pub fn new(folder: PathBuf) -> State {
        State(folder)
    }

    pub fn folder(&self) -> &Path {
        &self.0
    }

    pub fn error(&self, source: io::Error) -> Error {
        Error::State { folder: self.0.clone(), source }
    }

    pub fn create(&self) -> Result<(), Error> {
        let durable =
            || [self.0.clone(), self.0.join("..")].iter().try_for_each(|folder| atomic::sync_dir(folder));
        match self.0.join(FILES).is_dir() {
            true => Ok(()),
            false => {
                fs::create_dir_all(self.0.join(FILES)).and_then(|()| durable()).map_err(|e| self.error(e))
            }
        }
    }

    /// Excludes other writers until the returned file is dropped.
    pub fn lock(&self) -> io::Result<File> {
        lock(&self.0.join(FILES), LOCK_TIMEOUT)?
            .ok_or_else(|| io::Error::other("another command keeps it locked"))
    }

    /// Excludes other watching guards until the returned file is dropped.
    pub fn lock_for_watching(&self) -> Result<File, Error> {
        lock(&self.0, WATCH_LOCK_TIMEOUT)
            .map_err(|e| self.error(e))?
            .ok_or_else(|| Error::AlreadyWatching(self.0.clone()))
    }

    pub fn is_watched(&self) -> bool {
        File::open(&self.0)
            .is_ok_and(|folder| matches!(folder.try_lock_shared(), Err(TryLockError::WouldBlock)))
    }

    fn baseline(&self) -> Result<Option<Baseline>, Error> {
        match load::<Baseline>(&self.0.join(HOST)).map_err(|e| self.error(e))? {
            Some(Baseline { format, .. }) if format != FORMAT => {
                Err(Error::Format { folder: self.0.clone(), format })
            }
            baseline => Ok(baseline),
        }
    }

    /// Returns true once the first look at all files is recorded.
    pub fn has_baseline(&self) -> Result<bool, Error> {
        Ok(self.baseline()?.is_some())
    }

    pub fn identity(&self) -> Option<Fingerprint> {
        self.baseline().ok()??.identity
    }

    /// Returns the root of the tree to which the history belongs. Fails if the state folder has moved, because the
    /// recorded path would then name another host's files.
    pub fn root(&self) -> Result<Option<PathBuf>, Error> {
        match self.baseline()? {
            Some(Baseline { folder, .. }) if real_path(&self.0).ok().as_ref() != Some(&folder) => {
                Err(Error::ForeignHistory { folder: self.0.clone(), made_in: folder })
            }
            baseline => Ok(baseline.map(|baseline| unescape(baseline.root.as_bytes()).into())),
        }
    }

    /// Flushes the first histories, and marks the baseline as complete.
    pub fn set_root(&self, root: &Path) -> io::Result<()> {
        let new = || Fingerprint::of(&[format!("{:?}", std::time::SystemTime::now()).as_bytes()]);
        let identity = Some(self.identity().unwrap_or_else(new));
        let baseline =
            Baseline { format: FORMAT, root: real_path(root)?, folder: real_path(&self.0)?, identity };
        rustix::fs::syncfs(File::open(&self.0)?)?;
        save(&self.0.join(HOST), &baseline)
    }

    pub fn accepted(&self) -> io::Result<Accepted> {
        load(&self.0.join(ACCEPTED)).map(Option::unwrap_or_default)
    }

    pub fn set_accepted(&self, accepted: &Accepted) -> io::Result<()> {
        save(&self.0.join(ACCEPTED), accepted)
    }

    /// Returns the approvals that were given on this host, and are still needed.
    pub fn approvals(&self) -> io::Result<Vec<Approval>> {
        let mut approvals: Vec<Approval> = load(&self.0.join(APPROVALS))?.unwrap_or_default();
        approvals.retain(|approval| holdfast_guard_core::is_needed(approval, crate::host::now()));
        Ok(approvals)
    }

    /// Changes the approvals under the lock, and returns the result of `change`.
    pub fn change_approvals<T>(&self, change: impl FnOnce(&mut Vec<Approval>) -> T) -> io::Result<T> {
        let _lock = self.lock()?;
        let mut approvals = self.approvals()?;
        let result = change(&mut approvals);
        save(&self.0.join(APPROVALS), &approvals).map(|()| result)
    }

    pub fn links(&self) -> io::Result<LinkLog> {
        load(&self.0.join(LINKS)).map(Option::unwrap_or_default)
    }

    pub fn installs(&self) -> io::Result<InstallLog> {
        load(&self.0.join(INSTALLS)).map(Option::unwrap_or_default)
    }

    pub fn set_links(&self, links: &LinkLog) -> io::Result<()> {
        save(&self.0.join(LINKS), links)
    }

    pub fn set_installs(&self, installs: &InstallLog) -> io::Result<()> {
        save(&self.0.join(INSTALLS), installs)
    }

    pub fn ledger(&self) -> io::Result<Ledger> {
        load(&self.0.join(PACKAGES)).map(Option::unwrap_or_default)
    }

    pub fn set_ledger(&self, ledger: &Ledger) -> io::Result<()> {
        save(&self.0.join(PACKAGES), ledger)
    }

    pub fn inventory(&self) -> io::Result<inventory::Memory> {
        load(&self.0.join(INVENTORY)).map(Option::unwrap_or_default)
    }

    pub fn set_inventory(&self, inventory: &inventory::Memory) -> io::Result<()> {
        save(&self.0.join(INVENTORY), inventory)
    }

    pub fn exposure(&self) -> io::Result<exposure::Memory> {
        load(&self.0.join(EXPOSURE)).map(Option::unwrap_or_default)
    }

    pub fn set_exposure(&self, exposure: &exposure::Memory) -> io::Result<()> {
        save(&self.0.join(EXPOSURE), exposure)
    }

    pub fn watching(&self) -> io::Result<Option<Watching>> {
        load(&self.0.join(WATCHING))
    }

    pub fn set_watching(&self, watching: Option<&Watching>) -> io::Result<()> {
        let file = self.0.join(WATCHING);
        let Some(watching) = watching else {
            [atomic::previous_path(&file), file].iter().try_for_each(|file| remove(file))?;
            return atomic::sync_dir(&self.0);
        };
        save(&file, watching)
    }

    fn folder_of(&self, path: &HostPath) -> PathBuf {
        self.0.join(FILES).join(sha256(path.as_str().as_bytes()))
    }

    /// Returns the paths that have a readable history.
    pub fn paths(&self) -> io::Result<Vec<HostPath>> {
        let folders = fs::read_dir(self.0.join(FILES))?.flatten();
        let stored = folders.filter_map(|folder| load::<StoredHistory>(&folder.path().join(HISTORY)).ok()?);
        Ok(stored.map(|stored| HostPath::new(stored.path)).collect())
    }

    pub fn history(&self, path: &HostPath) -> io::Result<FileHistory> {
        let stored = load::<StoredHistory>(&self.folder_of(path).join(HISTORY))?;
        Ok(stored.map(|stored| stored.versions).unwrap_or_default())
    }

    /// Stores a history, and deletes the contents that only the dropped versions of `before` had.
    pub fn set_history(
        &self,
        path: &HostPath,
        before: &FileHistory,
        history: &FileHistory,
    ) -> io::Result<()> {
        let folder = self.make_folder(path)?;
        let stored = StoredHistory { path: path.to_string(), versions: history.clone() };
        save(&folder.join(HISTORY), &stored)?;
        let hashes =
            |history: &FileHistory| BTreeSet::from_iter(history.states().map(|file| file.sha256.clone()));
        hashes(before).difference(&hashes(history)).try_for_each(|hash| remove(&folder.join(hash)))
    }

    /// Stores a file of the baseline. [`State::set_root`] flushes all these files at once, because a host has about
    /// 1,000.
    pub fn set_first_history(
        &self,
        path: &HostPath,
        history: &FileHistory,
        contents: &[HostFile],
    ) -> io::Result<()> {
        let folder = self.folder_of(path);
        let stored = StoredHistory { path: path.to_string(), versions: history.clone() };
        fs::create_dir_all(&folder)?;
        for file in contents {
            fs::write(folder.join(&file.state.sha256), file.content.as_deref().unwrap_or_default())?;
        }
        atomic::write_checked_unflushed(&folder.join(HISTORY), &serde_json::to_string(&stored)?, PRIVATE)
    }

    /// Deletes a path's history with all its contents.
    pub fn forget(&self, path: &HostPath) -> io::Result<()> {
        fs::remove_dir_all(self.folder_of(path))
    }

    /// Returns a version's content, or `None` if it is missing or damaged.
    pub fn content(&self, path: &HostPath, file: &FileState) -> Option<Vec<u8>> {
        let mut content = Vec::new();
        let stored = File::open(self.folder_of(path).join(&file.sha256)).ok()?;
        stored.take(MAX_CONTENT_BYTES).read_to_end(&mut content).ok()?;
        (sha256(&content) == file.sha256).then_some(content)
    }

    pub fn set_content(&self, path: &HostPath, file: &FileState, content: &[u8]) -> io::Result<()> {
        atomic::write(&self.make_folder(path)?.join(&file.sha256), content, PRIVATE)
    }

    fn make_folder(&self, path: &HostPath) -> io::Result<PathBuf> {
        let folder = self.folder_of(path);
        if !folder.is_dir() {
            fs::create_dir_all(&folder)?;
            atomic::sync_dir(&self.0.join(FILES))?;
        }
        Ok(folder)
    }
}

/// Locks a folder, which also works on a full or read-only file system. Returns `None` after the timeout.
fn lock(folder: &Path, timeout: Duration) -> io::Result<Option<File>> {
    let folder = File::open(folder)?;
    let began = Instant::now();
    loop {
        match folder.try_lock() {
            Ok(()) => return Ok(Some(folder)),
            Err(TryLockError::Error(error)) => return Err(error),
            Err(TryLockError::WouldBlock) if began.elapsed() >= timeout => return Ok(None),
            Err(TryLockError::WouldBlock) => std::thread::sleep(LOCK_RETRY_DELAY),
        }
    }
}

fn real_path(path: &Path) -> io::Result<String> {
    Ok(escape(fs::canonicalize(path)?.as_os_str().as_bytes()))
}

pub fn load<T: DeserializeOwned>(file: &Path) -> io::Result<Option<T>> {
    match atomic::read_checked(file) {
        Ok(checked) => Ok(Some(serde_json::from_str(&checked.content)?)),
        Err(CheckedError::Missing { .. }) => Ok(None),
        Err(CheckedError::Io { source, .. }) => Err(source),
        Err(corrupt) => Err(io::Error::new(io::ErrorKind::InvalidData, corrupt)),
    }
}

pub fn save(file: &Path, value: &impl Serialize) -> io::Result<()> {
    let content = serde_json::to_string(value)?;
    let is_first = !file.exists();
    // A second write makes the copy that a damaged file falls back to.
    (0..1 + u8::from(is_first)).try_for_each(|_| atomic::write_checked(file, &content, PRIVATE))
}

fn remove(file: &Path) -> io::Result<()> {
    fs::remove_file(file)
        .or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}
