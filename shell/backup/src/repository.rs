//! Opening a repository, and listing and forgetting its backups.
//!
//! Each call lists the files again, and so sees the work of other hosts.

use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use holdfast_backup_core::{Error, ErrorKind, Location, Result, Target};
use rustic_core::repofile::{Chunker, SnapshotFile, SnapshotId};
use rustic_core::{
    ConfigOptions, Credentials, FileType, Id, IndexedFullStatus, KeyOptions, OpenStatus, RepositoryBackends,
    RepositoryOptions, RusticResult,
};

use crate::cache::{Cache, Fetched};
use crate::chunks::{Chunks, PARALLEL_FILES, in_order};
use crate::gate::Gate;
use crate::storage::{Files, Storage, file_name};
use crate::{Backup, layout};

/// Limit for a pack file, because a backup holds several of them in memory.
const PACK_SIZE_MAX: &str = "64MiB";

pub(crate) type Indexed = rustic_core::Repository<IndexedFullStatus>;

/// The snapshot files of a repository.
#[derive(Default)]
pub(crate) struct Snapshots {
    /// The snapshots that can be decoded, including checkpoints and foreign ones.
    pub(crate) readable: Vec<SnapshotFile>,
    pub(crate) wrong: Vec<Id>,
    /// The files that the storage refuses to send, each with the storage's error.
    pub(crate) withheld: BTreeMap<Id, Error>,
}

impl Snapshots {
    /// Fails if the storage withholds any file.
    pub(crate) fn complete(mut self) -> Result<Self> {
        self.withheld.pop_first().map_or(Ok(self), |(_, error)| Err(error))
    }

    pub(crate) fn backups(&self) -> Vec<Backup> {
        let mut backups: Vec<Backup> = self.readable.iter().filter_map(layout::backup_of).collect();
        layout::put_in_order(&mut backups);
        backups
    }
}

/// Settings that only tests usually change.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// Amount of reading between two checkpoints.
    pub checkpoint_bytes: u64,
    /// Age at which pruning removes a checkpoint.
    pub keep_checkpoints: Duration,
    /// Time for which pruning spares new data, and keeps data that it has marked as unused. Running backups
    /// of other hosts depend on it.
    pub keep_unused: Duration,
    /// Time between two refreshes of a lock.
    pub refresh_locks: Duration,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            checkpoint_bytes: 1 << 30,
            keep_checkpoints: Duration::from_secs(7 * 24 * 3600),
            keep_unused: Duration::from_secs(23 * 3600),
            refresh_locks: Duration::from_secs(5 * 60),
        }
    }
}

/// An open repository. Use it for one operation at a time; open it again for parallel work.
pub struct Repository {
    pub settings: Settings,
    /// The random ID that the repository got at its creation.
    pub id: String,
    pub bad_packs: crate::BadPacks,
    pub(crate) storage: Arc<Storage>,
    pub(crate) gate: Arc<Gate>,
    pub(crate) cache: Option<Cache>,
    /// True if the current listing has added a file to the cache.
    pub(crate) has_new_copies: AtomicBool,
    listing_deadline: Option<Instant>,
    /// See [`crate::Options::user`].
    pub(crate) user: Option<(String, u64)>,
    /// The master key. Deriving it from the password is slow on purpose, so that happens once.
    pub(crate) key: Credentials,
    /// The master key in the form that is passed to the next job. It is `None` for a repository that was just created.
    pub unlocked: Option<holdfast_backup_core::UnlockedKey>,
    bypassed_damage: OnceLock<Error>,
    wrong_snapshot: OnceLock<Error>,
    pub(crate) remaining_uploads: parking_lot::Mutex<Option<Error>>,
}

impl std::fmt::Debug for Repository {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Repository").field("location", &self.storage.location).finish_non_exhaustive()
    }
}

impl Repository {
    /// Creates a repository. Fails if the location has one.
    pub fn create(target: &Target) -> std::result::Result<Self, Error> {
        contain_panics(|| Self::connect(target, true))
    }

    /// Opens an existing repository.
    pub fn open(target: &Target) -> std::result::Result<Self, Error> {
        contain_panics(|| Self::connect(target, false))
    }

    /// Opens the target's repository, or creates it if `is_new`. Fails if the location has another repository than the
    /// target has recorded.
    fn connect(target: &Target, is_new: bool) -> Result<Self> {
        if target.password.is_empty() {
            return Err(Error::new(ErrorKind::Invalid, "the repository's password must not be empty"));
        }

        let listing_deadline =
            target.options.listing_seconds.map(|seconds| Instant::now() + Duration::from_secs(seconds));
        let gate = Gate::connect(target)?;
        let files: Box<dyn Files> = Box::new(gate.clone());
        let location = &target.location;

        check_presence(&*files, location, is_new)?;

        let storage = Arc::new(Storage::new(location.clone(), files));
        let (opened, unlocked) = if is_new {
            (initialise(&storage, target)?, None)
        } else {
            crate::keys::unlock(location, &gate, target)?
        };

        let id = opened.config().id.to_hex().to_string();
        if let Some(expected) = target.repository.as_ref().filter(|expected| **expected != id) {
            let message = format!(
                "{location} has repository {id:.8}, but this target is repository {expected:.8}; mount the right \
                 share; to use this repository instead, end the target's schedules, remove the target and add it again"
            );
            return Err(Error::new(ErrorKind::WrongRepository, message));
        }

        let key = Credentials::Masterkey(opened.key());
        // The kernel caches the files of a folder. A job also works if this host has no room for a cache.
        let is_server = !matches!(Location::parse(location)?, Location::Folder(_));
        let root = target.cache.as_ref().filter(|_| is_server);
        Ok(Self {
            cache: root.and_then(|root| Cache::open(root.as_ref(), location, &id).ok()),
            has_new_copies: AtomicBool::new(false),
            listing_deadline,
            user: target.options.user.clone(),
            settings: Settings::default(),
            id,
            storage,
            gate,
            key,
            unlocked,
            bad_packs: Default::default(),
            bypassed_damage: OnceLock::new(),
            wrong_snapshot: OnceLock::new(),
            remaining_uploads: Default::default(),
        })
    }

    /// Returns the first damage that an operation has met without failing. Even a new backup may share it.
    pub fn bypassed_damage(&self) -> Option<&Error> {
        self.bypassed_damage.get().or(self.wrong_snapshot.get())
    }

    /// Returns true if other backups may share the bypassed damage. A snapshot file concerns only its own backup.
    pub fn is_damage_shared(&self) -> bool {
        self.bypassed_damage.get().is_some()
    }

    /// Turns an error into `None`, and remembers it if it is damage.
    pub(crate) fn bypass<T>(&self, result: Result<T>) -> Option<T> {
        result
            .map_err(|error| {
                if error.kind == ErrorKind::Damaged {
                    self.bypassed_damage.get_or_init(|| error);
                }
            })
            .ok()
    }

    /// Returns the backups by sequence number. It reads one small file for each snapshot, and bypasses damaged ones.
    /// Also returns the ID and the error of each withheld snapshot file.
    pub fn list_readable(&self) -> std::result::Result<(Vec<Backup>, BTreeMap<String, Error>), Error> {
        let all = self.operation(|| self.snapshots())?;
        Ok((
            all.backups(),
            all.withheld.into_iter().map(|(id, error)| (id.to_hex().to_string(), error)).collect(),
        ))
    }

    /// Removes backups or withheld snapshot files; [`Self::prune`] frees their space. Other IDs are ignored.
    pub fn forget(&self, ids: &[impl AsRef<str>]) -> std::result::Result<(), Error> {
        self.operation(|| {
            let Snapshots { readable, withheld, .. } = self.snapshots_to_change()?;
            let backups = readable.iter().filter(|snapshot| layout::backup_of(snapshot).is_some());
            let all = backups.map(|snapshot| snapshot.id).chain(withheld.into_keys().map(SnapshotId::from));
            let named: BTreeSet<&str> = ids.iter().map(AsRef::as_ref).collect();
            self.remove_snapshots(all.filter(|id| named.contains(id.to_hex().as_str())))
        })
    }

    pub(crate) fn remove_snapshots(&self, ids: impl Iterator<Item = SnapshotId>) -> Result<()> {
        self.explain(self.opened()?.delete_snapshots(&Vec::from_iter(ids)))
    }

    /// Reads all snapshot files.
    ///
    /// Each restic snapshot is readable, wrong (it cannot be decoded), or withheld (the storage refuses to send it). A
    /// file is identified by its ID and size.
    pub(crate) fn snapshots(&self) -> Result<Snapshots> {
        let chunks = Chunks::without_index(self)?;
        let mut all = Snapshots::default();
        let mut wrong = BTreeSet::new();

        let fetch = |file| Ok((file, self.read_listed(FileType::Snapshot, file)?));
        let listed = BTreeSet::from_iter(self.list_files(FileType::Snapshot)?);
        let total = listed.len();
        self.has_new_copies.store(false, Ordering::Relaxed);
        in_order(listed, PARALLEL_FILES, fetch, |(file @ (id, _), fetched)| {
            match fetched {
                Fetched::Content(stored) => match chunks.decode_file::<SnapshotFile>(&stored) {
                    Some(mut snapshot) => {
                        // The descriptions of a large cluster would fill the memory.
                        snapshot.description.take_if(|_| snapshot.tags.contains(layout::SITE));
                        all.readable.push(SnapshotFile { id: id.into(), ..snapshot })
                    }
                    None => _ = wrong.insert(file),
                },
                Fetched::Withheld(error) => _ = all.withheld.insert(id, error),
                Fetched::Gone => {}
            }
            self.check_listing_time(all.readable.len(), total)
        })?;

        if !wrong.is_empty() {
            // A file whose size has changed was still being written, so it does not count as wrong.
            let listed_now = BTreeSet::from_iter(self.list_files(FileType::Snapshot)?);
            wrong.retain(|file| listed_now.contains(file));
        }
        if let Some((id, _)) = wrong.first() {
            self.wrong_snapshot.get_or_init(|| wrong_snapshot(id));
        }

        Ok(Snapshots { wrong: wrong.into_iter().map(|(id, _)| id).collect(), ..all })
    }

    /// Fails if the time for a listing is over, but only if a repeated listing would get further.
    fn check_listing_time(&self, done: usize, total: usize) -> Result<()> {
        let is_late = self.listing_deadline.is_some_and(|deadline| Instant::now() >= deadline);
        if is_late && done < total && self.has_new_copies.load(Ordering::Relaxed) {
            let message = format!(
                "this host has read {done} of the {total} snapshot files at {}",
                self.storage.location
            );
            return Err(Error::new(ErrorKind::Unfinished, message));
        }
        Ok(())
    }

    /// Returns a complete backup and its snapshot.
    pub(crate) fn find(&self, id: &str) -> Result<(Backup, SnapshotFile)> {
        self.find_with(id, self.cache.as_ref())
    }

    /// Works like [`Self::find`]. Without a cache, it proves that the target's own file is intact.
    pub(crate) fn find_with(&self, id: &str, cache: Option<&Cache>) -> Result<(Backup, SnapshotFile)> {
        let missing = || {
            let message = format!("the repository at {} has no backup {id}", self.storage.location);
            Error::new(ErrorKind::NoBackup, message)
        };
        let id: Id = id.parse().map_err(|_| missing())?;
        let listed = self.storage.files.list(FileType::Snapshot)?;
        let file = listed.into_iter().find(|(other, _)| *other == id).ok_or_else(missing)?;
        let mut snapshot: SnapshotFile = match cache.and_then(|cache| cache.get(FileType::Snapshot, file)) {
            Some(copy) => {
                Chunks::without_index(self)?.decode_file(&copy).ok_or_else(|| wrong_snapshot(&id))?
            }
            None => self.explain(self.opened()?.get_file(&SnapshotId::from(id)))?,
        };
        snapshot.id = id.into();
        Ok((layout::backup_of(&snapshot).ok_or_else(missing)?, snapshot))
    }

    pub(crate) fn opened(&self) -> Result<rustic_core::Repository<OpenStatus>> {
        self.explain(closed(&self.storage).and_then(|closed| closed.open(&self.key)))
    }

    pub(crate) fn explain<T>(&self, result: RusticResult<T>) -> Result<T> {
        result.map_err(|error| self.storage.explain(&error))
    }

    /// Runs a public operation. First clears the storage's last failure, so that it is not blamed for this operation's
    /// errors.
    pub(crate) fn operation<T>(&self, work: impl FnOnce() -> Result<T>) -> Result<T> {
        self.storage.take_failure();
        // A failure of the storage can make rustic panic, which must not count as damage.
        contain_panics(|| Ok(work())).map_err(|panic| self.storage.take_failure().unwrap_or(panic))?
    }
}

/// Fails unless the location has neither keys nor a configuration for a new repository, or both for an existing one.
fn check_presence(files: &dyn Files, location: &str, is_new: bool) -> Result<()> {
    let has_keys = !files.list(FileType::Key)?.is_empty();
    let has_config = !files.list(FileType::Config)?.is_empty();
    if has_keys != has_config {
        let message = format!(
            "the repository at {location} lacks its keys or its file `config`; restore them, or use an \
             empty location"
        );
        return Err(Error::new(ErrorKind::Damaged, message));
    }
    if has_config && is_new {
        return Err(Error::new(ErrorKind::Exists, format!("a repository exists at {location}")));
    }
    if !has_config && !is_new {
        let message = format!(
            "there is no repository at {location}; check the location, and mount it if it is a share"
        );
        return Err(Error::new(ErrorKind::NoRepository, message));
    }
    Ok(())
}

/// Writes the key and the configuration of a new repository.
fn initialise(storage: &Arc<Storage>, target: &Target) -> Result<rustic_core::Repository<OpenStatus>> {
    let chunk_bytes = target.options.chunk_bytes.unwrap_or(holdfast_backup_core::DEFAULT_CHUNK_BYTES);
    let mut config = ConfigOptions::default();
    config.set_chunker = Some(Chunker::FixedSize);
    config.set_chunk_size = chunk_bytes.to_string().parse().ok();
    config.set_datapack_size_limit = PACK_SIZE_MAX.parse().ok();

    let password = Credentials::password(&target.password);
    let created = closed(storage).and_then(|closed| closed.init(&password, &KeyOptions::default(), &config));
    created.map_err(|error| storage.explain(&error))
}

fn wrong_snapshot(id: &Id) -> Error {
    Error::damaged(format!("the file {} is wrong or unreadable", file_name(FileType::Snapshot, id)))
}

pub(crate) fn closed(storage: &Arc<Storage>) -> RusticResult<rustic_core::Repository<()>> {
    let options = RepositoryOptions::default().no_cache(true);
    rustic_core::Repository::new(&options, &RepositoryBackends::new(storage.clone(), None))
}

/// Converts a panic into an error. Rustic panics on some wrong content, such as a folder without a tree.
pub(crate) fn contain_panics<T>(work: impl FnOnce() -> Result<T>) -> Result<T> {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|_| {
        Err(Error::damaged("its content caused an internal error, or Holdfast has a bug"))
    })
}
