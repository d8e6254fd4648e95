//! Reads and replaces files below a root, which an intruder may have prepared.
//!
//! Links are resolved inside the root (openat2(2)). Only regular files are opened, memory is bounded, and a file
//! system that hangs costs a timeout.

use crate::job::{Job, Worker};
use crate::path::{HostPath, escape, unescape};
use holdfast_guard_core::FileState;
use md5::Md5;
use parking_lot::Mutex;
use rustix::fs::{Dir, Mode, OFlags, ResolveFlags, fstatfs, openat2, readlinkat};
use rustix::io::Errno;
use sha2::Sha256;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{File, Metadata, Permissions};
use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use xattr::FileExt;

/// Maximum size of a file whose content is kept.
pub const MAX_CONTENT_BYTES: u64 = 1 << 20;
/// Maximum size of a file of root's that is hashed when it is read. Other users could create any number of large files.
const MAX_HASHED_BYTES: u64 = 256 << 20;
/// Maximum number of large files whose hashes are remembered.
const MAX_REMEMBERED: usize = 2000;
const CHUNK_BYTES: u64 = 256 << 10;
/// Maximum number of files in a watched folder.
const MAX_FOLDER_ENTRIES: usize = 5000;
/// Maximum number of links that the kernel follows in one path.
const MAX_LINKS: usize = 40;
pub const TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout of one step of a change. It is longer, because a step may flush a large file.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(15);
pub const ACCESS_ACL: &str = "system.posix_acl_access";

/// A regular file as it was read.
#[derive(Clone, Debug)]
pub struct HostFile {
    pub state: FileState,
    /// `None` if the file is larger than [`MAX_CONTENT_BYTES`].
    pub content: Option<Vec<u8>>,
    /// The path to which the file leads, if it is a symbolic link.
    pub target: Option<HostPath>,
}

/// The root folder of a host, for the thread of a [`Job`]. Its calls may hang, and each counts as progress.
pub struct Root {
    folder: Arc<File>,
    steps: Arc<AtomicU64>,
    hashes: Hashes,
}

/// The states of large files, by their identities. A user can make any number of links to one such file.
type Hashes = Arc<Mutex<BTreeMap<String, FileState>>>;

/// The root folder of a host, with calls that never hang.
pub struct Tree {
    folder: Arc<File>,
    hashes: Hashes,
    /// The thread for the next short call. A thread that hangs is abandoned.
    worker: Cell<Option<Worker>>,
    /// For each call that has timed out, a function that tells whether it has ended. A path is not tried again while its
    /// call hangs.
    hanging: RefCell<BTreeMap<HostPath, Box<dyn FnMut() -> bool>>>,
}

impl Tree {
    pub fn open(root: &Path) -> io::Result<Tree> {
        let root = rustix::fs::open(root, OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
        Ok(Tree {
            folder: Arc::new(root.into()),
            hashes: Hashes::default(),
            worker: Cell::new(None),
            hanging: RefCell::default(),
        })
    }

    /// Starts `work` on another thread.
    pub fn start<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Root) -> T + Send + 'static,
    ) -> io::Result<Job<T>> {
        Ok(self.start_on(&Worker::new()?, work))
    }

    fn start_on<T: Send + 'static>(
        &self,
        worker: &Worker,
        work: impl FnOnce(&Root) -> T + Send + 'static,
    ) -> Job<T> {
        let folder = self.folder.clone();
        let hashes = self.hashes.clone();
        worker.start(move |steps| work(&Root { folder, steps, hashes }))
    }

    /// Runs `work` on another thread, with a timeout. Returns `None` if the path does not exist.
    pub fn attempt<T: Send + 'static>(
        &self,
        path: &HostPath,
        work: impl FnOnce(&Root, &HostPath) -> io::Result<T> + Send + 'static,
    ) -> io::Result<Option<T>> {
        self.attempt_within(TIMEOUT, path, work)
    }

    /// Does the same as [`Tree::attempt`], with this time for each step.
    pub fn attempt_within<T: Send + 'static>(
        &self,
        timeout: Duration,
        path: &HostPath,
        work: impl FnOnce(&Root, &HostPath) -> io::Result<T> + Send + 'static,
    ) -> io::Result<Option<T>> {
        let mut hanging = self.hanging.borrow_mut();
        hanging.retain(|_, has_ended| !has_ended());
        if hanging.contains_key(path) {
            return Err(Job::<T>::stalled());
        }
        let owned = path.clone();
        let worker = self.worker.take().map_or_else(Worker::new, Ok)?;
        let mut job = self.start_on(&worker, move |root| work(root, &owned));
        let result = job.finish(timeout, || {});
        self.worker.set(result.is_ok().then_some(worker));
        existing(
            result
                .inspect_err(|_| _ = hanging.insert(path.clone(), Box::new(move || job.poll().is_some())))?,
        )
    }

    /// Returns a descriptor that only names a file or folder (O_PATH).
    pub fn locate(&self, path: &HostPath) -> io::Result<Option<File>> {
        self.attempt(path, |root, path| {
            root.open(path, OFlags::PATH).and_then(|file| file.metadata().map(|_| file))
        })
    }

    pub fn metadata(&self, path: &HostPath) -> io::Result<Option<Metadata>> {
        self.attempt(path, Root::metadata)
    }

    /// Returns the owner of a file, or of a symbolic link itself.
    pub fn owner(&self, path: &HostPath) -> Option<u32> {
        let about =
            self.attempt(path, |root, path| root.open(path, OFlags::PATH | OFlags::NOFOLLOW)?.metadata());
        Some(about.ok()??.uid())
    }

    pub fn is_folder(&self, path: &HostPath) -> io::Result<bool> {
        match self.metadata(path) {
            Err(error) if is_no_file(&error) => Ok(false),
            about => Ok(about?.is_some_and(|about| about.is_dir())),
        }
    }

    /// Returns the path to which a symbolic link leads, which may not exist. Returns `None` for anything else.
    pub fn target(&self, path: &HostPath) -> Option<HostPath> {
        self.attempt(path, |root, path| Ok(root.link(path).map(|_| root.resolve(path)))).ok()??
    }

    /// Returns the path without any symbolic link in it, which may not exist. Returns `None` if its file system hangs.
    pub fn resolve(&self, path: &HostPath) -> Option<HostPath> {
        self.attempt(path, |root, path| Ok(root.resolve(path))).ok()?
    }

    /// Reads a file. A folder counts as no file, because the readers skip it too. So does a link to /dev/null.
    pub fn read(&self, path: &HostPath) -> io::Result<Option<HostFile>> {
        match self.attempt(path, Root::read) {
            Err(error) if error.kind() == io::ErrorKind::IsADirectory => Ok(None),
            Err(_) if self.target(path).is_some_and(|target| target.as_str() == "/dev/null") => Ok(None),
            result => result,
        }
    }

    /// Lists a folder. The flag is true if the list is complete.
    pub fn list(&self, folder: &HostPath) -> io::Result<(Vec<HostPath>, bool)> {
        let paths = self.attempt(folder, Root::list)?.unwrap_or_default();
        let is_complete = paths.len() <= MAX_FOLDER_ENTRIES;
        Ok((paths, is_complete))
    }

    /// Runs `work`, which changes files, on another thread. After a timeout it may still go on, until the process exits.
    pub fn change<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Root) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        self.start(work)?.finish(CHANGE_TIMEOUT, || {})?
    }

    /// Atomically gives a path this content and state. A link that the state lacks is replaced, never followed.
    pub fn replace(&self, path: &HostPath, state: &FileState, content: &[u8]) -> io::Result<()> {
        let path = path.clone();
        let state = state.clone();
        let content = content.to_vec();
        self.change(move |root| root.replace(path, &state, &content))
    }
}

/// Returns the extended attributes of a file. Not every file system has them.
pub fn xattrs(file: &File) -> impl Iterator<Item = (OsString, Vec<u8>)> {
    file.list_xattr()
        .into_iter()
        .flatten()
        .filter_map(|name| Some((name.clone(), file.get_xattr(name).ok()??)))
}

/// Gives a new file exactly this owner and group, these extended attributes, and this mode.
pub fn set_attributes(
    file: &File,
    (uid, gid): (u32, u32),
    xattrs: impl IntoIterator<Item = (OsString, Vec<u8>)>,
    mode: u32,
) -> io::Result<()> {
    // A change of the owner clears capabilities and set-id bits, so it comes first.
    if file.metadata().map(|now| (now.uid(), now.gid()))? != (uid, gid) {
        fchown(file, Some(uid), Some(gid))?;
    }
    // The folder may have passed on an ACL.
    _ = file.remove_xattr(ACCESS_ACL);
    xattrs.into_iter().try_for_each(|(name, value)| file.set_xattr(name, &value))?;
    file.set_permissions(Permissions::from_mode(mode))
}

/// Returns true if an error says that no regular file is at the path, but something else.
pub fn is_no_file(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::InvalidInput || error.raw_os_error() == Some(libc::ELOOP)
}

/// Turns the error about a missing path into `None`.
pub fn existing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
            Ok(None)
        }
        result => result.map(Some),
    }
}

impl Root {
    /// Counts a piece of work, so that the job is not taken for stalled.
    pub fn step(&self) {
        self.steps.fetch_add(1, Ordering::Relaxed);
    }

    pub fn open(&self, path: &HostPath, flags: OFlags) -> io::Result<File> {
        self.step();
        let resolve = ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS;
        let path = path.raw();
        // The kernel asks for a retry if any rename happens while it resolves "..".
        let open = || openat2(&self.folder, &path, flags | OFlags::CLOEXEC, Mode::empty(), resolve);
        let opened =
            std::iter::repeat_with(open).take(100).find(|result| !matches!(result, Err(Errno::AGAIN)));
        Ok(opened.unwrap_or(Err(Errno::AGAIN))?.into())
    }

    /// Opens a folder to change its entries. Fails if a symbolic link leads to it, because a user may have made that.
    pub fn real_folder(&self, path: &HostPath) -> io::Result<File> {
        let flags = OFlags::DIRECTORY | OFlags::CLOEXEC;
        let resolve = ResolveFlags::IN_ROOT | ResolveFlags::NO_SYMLINKS;
        match openat2(&self.folder, path.raw(), flags, Mode::empty(), resolve) {
            Err(Errno::LOOP) => Err(io::Error::other(format!("a symbolic link leads to {path}"))),
            opened => Ok(opened?.into()),
        }
    }

    fn replace(&self, mut path: HostPath, state: &FileState, content: &[u8]) -> io::Result<()> {
        // If the version was a link, replace its target. The link must still lead there directly.
        if let Some(link) = &state.link {
            let target = HostPath::of_raw(&path.split().0.raw().join(unescape(link.as_bytes())));
            if self.link(&path).is_none_or(|now| escape(now.as_os_str().as_bytes()) != *link)
                || self.link(&target).is_some()
            {
                return Err(io::Error::other(format!(
                    "this version was a link to {link}; make it a direct link again"
                )));
            }
            path = target;
        }

        let folder = self.open(&path.split().0, OFlags::DIRECTORY)?;
        let raw = path.raw();
        holdfast_atomic::replace(
            &folder,
            raw.file_name().unwrap_or_default(),
            holdfast_atomic::PRIVATE,
            |mut file| {
                file.write_all(content)?;
                let xattrs =
                    state.xattrs.iter().map(|(name, value)| (unescape(name.as_bytes()), value.clone()));
                set_attributes(file, (state.uid, state.gid), xattrs, state.mode)
            },
        )
    }

    pub fn metadata(&self, path: &HostPath) -> io::Result<Metadata> {
        self.open(path, OFlags::PATH)?.metadata()
    }

    /// Checks the type before it opens the file for reading, because reading a device or the kernel's files can have
    /// effects.
    pub fn open_regular(&self, path: &HostPath) -> io::Result<File> {
        let of_kernel = [libc::PROC_SUPER_MAGIC, libc::SYSFS_MAGIC, libc::DEBUGFS_MAGIC, libc::TRACEFS_MAGIC];
        let regular = |file: File| match file.metadata()?.file_type() {
            kind if kind.is_file() && !of_kernel.contains(&fstatfs(&file)?.f_type) => Ok(file),
            kind if kind.is_dir() => Err(io::ErrorKind::IsADirectory.into()),
            _ => Err(io::Error::new(io::ErrorKind::InvalidInput, "it is a FIFO, a socket or a device")),
        };
        regular(self.open(path, OFlags::PATH)?)?;
        regular(self.open(path, OFlags::NONBLOCK | OFlags::NOCTTY)?)
    }

    /// Returns the first `limit` bytes of a file. A missing file is empty.
    pub fn bytes(&self, path: &HostPath, limit: u64) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        if let Some(file) = existing(self.open_regular(path))? {
            self.feed(&file, limit, |chunk| bytes.extend(chunk))?;
        }
        Ok(bytes)
    }

    /// Passes at most `limit` bytes of a file to `take`, in pieces.
    pub fn feed(&self, file: &File, limit: u64, mut take: impl FnMut(&[u8])) -> io::Result<()> {
        let mut chunk = vec![0; file.metadata()?.len().clamp(1 << 10, CHUNK_BYTES) as usize];
        let mut file = file.take(limit);
        loop {
            match file.read(&mut chunk)? {
                0 => return Ok(()),
                length => take(&chunk[..length]),
            }
            self.step();
        }
    }

    /// Copies at most `limit` bytes of a file. Flushes on the way, so that no single step takes long.
    pub fn copy(&self, from: &File, limit: u64, mut to: &File) -> io::Result<()> {
        const FLUSH_BYTES: u64 = 8 << 20;
        let mut from = from.take(limit);
        while io::copy(&mut (&mut from).take(FLUSH_BYTES), &mut to)? == FLUSH_BYTES {
            to.sync_data()?;
            self.step();
        }
        Ok(())
    }

    /// Lists a folder, up to one entry more than the limit.
    pub fn list(&self, folder: &HostPath) -> io::Result<Vec<HostPath>> {
        let names = Dir::new(self.open(folder, OFlags::DIRECTORY)?)?
            .map(|entry| Ok(entry?.file_name().to_bytes().to_vec()));
        let names = names.filter(|name: &io::Result<Vec<u8>>| {
            !name.as_ref().is_ok_and(|name| name == b"." || name == b"..")
        });
        names.take(MAX_FOLDER_ENTRIES + 1).map(|name| Ok(folder.join(&name?))).collect()
    }

    /// Returns the text of a symbolic link.
    pub fn link(&self, path: &HostPath) -> Option<PathBuf> {
        let entry = self.open(path, OFlags::PATH | OFlags::NOFOLLOW).ok()?;
        Some(std::ffi::OsStr::from_bytes(readlinkat(entry, "", Vec::new()).ok()?.as_bytes()).into())
    }

    /// Returns the path without any symbolic link in it. It need not exist.
    pub fn resolve(&self, path: &HostPath) -> HostPath {
        let mut done = HostPath::new("/");
        let mut rest = path.raw();
        let mut links = 0;
        loop {
            let mut parts = rest.components();
            let Some(part) = parts.next() else { return done };
            let mut after = parts.as_path().to_owned();
            match part {
                Component::RootDir => done = HostPath::new("/"),
                Component::ParentDir => done = done.split().0,
                Component::Normal(name) => {
                    match self.link(&done.join(name.as_bytes())).filter(|_| links < MAX_LINKS) {
                        Some(link) => (after, links) = (link.join(after), links + 1),
                        None => done = done.join(name.as_bytes()),
                    }
                }
                Component::CurDir | Component::Prefix(_) => {}
            }
            rest = after;
        }
    }

    pub fn read(&self, path: &HostPath) -> io::Result<HostFile> {
        let file = self.open_regular(path)?;
        let about = file.metadata()?;
        let link = self.link(path);
        let hashes = || self.hashes.lock();
        let key = format!("{} {}", about.dev(), identity(&about));
        let known = hashes().get(&key).cloned();
        let (state, bytes) =
            known.map_or_else(|| self.read_state(&file, &about), |state| Ok((state, Vec::new())))?;
        // Remember the hash only of a file that has not just changed. Another write within the same clock tick would not
        // change the file's identity.
        if state.is_large && about.ctime() + 1 < crate::host::now().0 as i64 {
            let mut hashes = hashes();
            hashes.insert(key, state.clone());
            if hashes.len() > MAX_REMEMBERED {
                hashes.pop_first();
            }
        }
        Ok(HostFile {
            content: (!state.is_large).then_some(bytes),
            state: FileState { link: link.as_ref().map(|link| escape(link.as_os_str().as_bytes())), ..state },
            target: link.map(|_| self.resolve(path)),
        })
    }

    /// Reads an open file, and returns its attributes and hashes with the content that fits the limit. Root's files are
    /// hashed up to a larger size. A file that is too large to hash is identified by its metadata.
    fn read_state(&self, file: &File, about: &Metadata) -> io::Result<(FileState, Vec<u8>)> {
        let limit = if about.uid() == 0 && about.size() <= MAX_HASHED_BYTES {
            MAX_HASHED_BYTES
        } else {
            MAX_CONTENT_BYTES
        };

        let mut bytes = Vec::new();
        let mut size = 0;
        let mut md5 = Md5::default();
        let mut hash = Sha256::default();

        // Read one byte more than the limit, to notice a file that exceeds it.
        self.feed(file, limit + 1, |chunk| {
            size += chunk.len() as u64;
            bytes.extend(if size <= MAX_CONTENT_BYTES { chunk } else { &[] });
            md5::Digest::update(&mut md5, chunk);
            sha2::Digest::update(&mut hash, chunk);
        })?;

        let about = file.metadata()?;
        let is_hashed = size <= limit;
        let state = FileState {
            sha256: if is_hashed {
                hex::encode(sha2::Digest::finalize(hash))
            } else {
                sha256(identity(&about).as_bytes())
            },
            md5: is_hashed.then(|| hex::encode(md5::Digest::finalize(md5))),
            is_large: size > MAX_CONTENT_BYTES,
            size: if is_hashed { size } else { about.size() },
            mode: about.mode() & 0o7777,
            uid: about.uid(),
            gid: about.gid(),
            xattrs: xattrs(file).map(|(name, value)| (escape(name.as_bytes()), value)).collect(),
            link: None,
        };
        Ok((state, bytes))
    }
}

fn identity(about: &Metadata) -> String {
    format!("{} {} {}.{}", about.ino(), about.size(), about.ctime(), about.ctime_nsec())
}

/// Returns the SHA-256 hash in hexadecimal.
pub fn sha256(bytes: &[u8]) -> String {
    hex::encode(<sha2::Sha256 as sha2::Digest>::digest(bytes))
}
