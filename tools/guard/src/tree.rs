//! Reads and replaces files below a root, which an intruder may have prepared.
//!
//! Links are resolved inside the root (openat2(2)). Only regular files are opened, memory is bounded, and a file
//! system that hangs costs a timeout.

use crate::path::{HostPath, escape, unescape};
use holdfast_guard_core::FileState;
use rustix::fs::{Dir, Mode, OFlags, ResolveFlags, openat2, readlinkat};
use rustix::io::Errno;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs::{File, Permissions};
use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;
use xattr::FileExt;

/// Maximum size of a file whose content is read and kept.
pub const MAX_CONTENT_BYTES: u64 = 1 << 20;
/// Maximum number of files in a watched folder.
const MAX_FOLDER_ENTRIES: usize = 5000;
const TIMEOUT: Duration = Duration::from_secs(5);
const ACCESS_ACL: &str = "system.posix_acl_access";

/// A regular file as it was read.
#[derive(Clone, Debug)]
pub struct HostFile {
    pub state: FileState,
    /// `None` if the file is larger than [`MAX_CONTENT_BYTES`].
    pub content: Option<Vec<u8>>,
}

/// The root folder of a host.
pub struct Tree {
    root: Arc<File>,
    /// The calls that have timed out. A path is not tried again while its call hangs.
    hanging: RefCell<BTreeMap<HostPath, JoinHandle<()>>>,
}

impl Tree {
    pub fn open(root: &Path) -> io::Result<Tree> {
        let root = rustix::fs::open(root, OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
        Ok(Tree { root: Arc::new(root.into()), hanging: RefCell::default() })
    }

    /// Runs `work` on another thread, with a timeout. Returns `None` if the path does not exist.
    fn attempt<T: Send + 'static>(
        &self,
        path: &HostPath,
        work: impl FnOnce(&File, &Path) -> io::Result<T> + Send + 'static,
    ) -> io::Result<Option<T>> {
        let timed_out = || io::Error::new(io::ErrorKind::TimedOut, "its file system does not answer");
        let mut hanging = self.hanging.borrow_mut();
        hanging.retain(|_, thread| !thread.is_finished());
        if hanging.contains_key(path) {
            return Err(timed_out());
        }
        let ((send, receive), root, raw) = (mpsc::channel(), self.root.clone(), path.raw());
        let thread = std::thread::Builder::new().spawn(move || _ = send.send(work(&root, &raw)))?;
        match receive.recv_timeout(TIMEOUT) {
            Ok(Err(error))
                if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) =>
            {
                Ok(None)
            }
            Ok(result) => result.map(Some),
            Err(_) => {
                hanging.insert(path.clone(), thread);
                Err(timed_out())
            }
        }
    }

    /// Returns a descriptor that only names a file or folder (O_PATH).
    pub fn locate(&self, path: &HostPath) -> io::Result<Option<File>> {
        self.attempt(path, |root, path| {
            open(root, path, OFlags::PATH).and_then(|file| file.metadata().map(|_| file))
        })
    }

    /// Returns true if the path is a symbolic link, which may lead nowhere.
    pub fn is_link(&self, path: &HostPath) -> bool {
        self.attempt(path, |root, path| Ok(link_of(root, path).is_some())).is_ok_and(|is| is == Some(true))
    }

    /// Opens a regular file for `read`, which runs with a timeout.
    pub fn with_file<T: Send + 'static>(
        &self,
        path: &HostPath,
        read: impl FnOnce(File) -> io::Result<T> + Send + 'static,
    ) -> io::Result<Option<T>> {
        self.attempt(path, |root, path| read(open_regular(root, path)?))
    }

    /// Reads a file. A folder counts as no file, because the readers skip it too.
    pub fn read(&self, path: &HostPath) -> io::Result<Option<HostFile>> {
        match self.attempt(path, read) {
            Err(error) if error.kind() == io::ErrorKind::IsADirectory => Ok(None),
            result => result,
        }
    }

    /// Lists a folder. The flag is true if the list is complete.
    pub fn list(&self, folder: &HostPath) -> io::Result<(Vec<HostPath>, bool)> {
        let parent = folder.clone();
        let list = move |root: &File, path: &Path| {
            let names = Dir::new(open(root, path, OFlags::DIRECTORY)?)?
                .map(|entry| Ok(entry?.file_name().to_bytes().to_vec()));
            let names = names.filter(|name: &io::Result<Vec<u8>>| {
                !name.as_ref().is_ok_and(|name| name == b"." || name == b"..")
            });
            names.take(MAX_FOLDER_ENTRIES + 1).map(|name| Ok(parent.join(&name?))).collect()
        };
        let paths: Vec<HostPath> = self.attempt(folder, list)?.unwrap_or_default();
        let is_complete = paths.len() <= MAX_FOLDER_ENTRIES;
        Ok((paths, is_complete))
    }

    /// Atomically gives a path this content and state. A link that the state lacks is replaced, never followed.
    pub fn replace(&self, path: &HostPath, state: &FileState, content: &[u8]) -> io::Result<()> {
        let mut path = path.raw();
        if let Some(link) = &state.link {
            let target = path.with_file_name("").join(unescape(link.as_bytes()));
            if link_of(&self.root, &path).as_ref() != Some(link) || link_of(&self.root, &target).is_some() {
                return Err(io::Error::other(format!(
                    "this version was a link to {link}; make it a direct link again"
                )));
            }
            path = target;
        }
        let folder = open(&self.root, &path.with_file_name(""), OFlags::DIRECTORY)?;
        holdfast_atomic::replace(
            &folder,
            path.file_name().unwrap_or_default(),
            holdfast_atomic::PRIVATE,
            |mut file| {
                file.write_all(content)?;
                // A change of the owner clears capabilities and set-id bits, so it comes first.
                if file.metadata().map(|now| (now.uid(), now.gid()))? != (state.uid, state.gid) {
                    fchown(file, Some(state.uid), Some(state.gid))?;
                }
                // The folder may have passed on an ACL.
                _ = file.remove_xattr(ACCESS_ACL);
                state
                    .xattrs
                    .iter()
                    .try_for_each(|(name, value)| file.set_xattr(unescape(name.as_bytes()), value))?;
                file.set_permissions(Permissions::from_mode(state.mode))
            },
        )
    }
}

/// Returns true if an error says that no regular file is at the path, but something else.
pub fn is_no_file(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::InvalidInput || error.raw_os_error() == Some(libc::ELOOP)
}

fn open(root: &File, path: &Path, flags: OFlags) -> io::Result<File> {
    let resolve = ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS;
    // The kernel asks for a retry if any rename happens while it resolves "..".
    let open = || openat2(root, path, flags | OFlags::CLOEXEC, Mode::empty(), resolve);
    let opened = std::iter::repeat_with(open).take(100).find(|result| !matches!(result, Err(Errno::AGAIN)));
    Ok(opened.unwrap_or(Err(Errno::AGAIN))?.into())
}

/// Checks the type before it opens the file for reading, because opening a device can have effects.
fn open_regular(root: &File, path: &Path) -> io::Result<File> {
    let regular = |file: File| match file.metadata()?.file_type() {
        kind if kind.is_file() => Ok(file),
        kind if kind.is_dir() => Err(io::ErrorKind::IsADirectory.into()),
        _ => Err(io::Error::new(io::ErrorKind::InvalidInput, "it is a FIFO, a socket or a device")),
    };
    regular(open(root, path, OFlags::PATH)?)?;
    regular(open(root, path, OFlags::NONBLOCK | OFlags::NOCTTY)?)
}

fn link_of(root: &File, path: &Path) -> Option<String> {
    let entry = open(root, path, OFlags::PATH | OFlags::NOFOLLOW).ok()?;
    Some(escape(readlinkat(entry, "", Vec::new()).ok()?.as_bytes()))
}

fn read(root: &File, path: &Path) -> io::Result<HostFile> {
    let file = open_regular(root, path)?;
    let mut bytes = Vec::new();
    (&file).take(MAX_CONTENT_BYTES + 1).read_to_end(&mut bytes)?;
    let (content, about) =
        (Some(bytes).filter(|bytes| bytes.len() as u64 <= MAX_CONTENT_BYTES), file.metadata()?);
    let identity = format!("{} {} {}.{}", about.ino(), about.size(), about.ctime(), about.ctime_nsec());
    let xattr = |name: std::ffi::OsString| Some((escape(name.as_bytes()), file.get_xattr(&name).ok()??));
    let state = FileState {
        sha256: sha256(content.as_deref().unwrap_or(identity.as_bytes())),
        md5: content.as_ref().map(|content| hex::encode(<md5::Md5 as md5::Digest>::digest(content))),
        size: content.as_ref().map_or(about.size(), |content| content.len() as u64),
        mode: about.mode() & 0o7777,
        uid: about.uid(),
        gid: about.gid(),
        // Not every file system has extended attributes.
        xattrs: file.list_xattr().into_iter().flatten().filter_map(xattr).collect(),
        link: link_of(root, path),
    };
    Ok(HostFile { state, content })
}

/// Returns the SHA-256 hash in hexadecimal.
pub fn sha256(bytes: &[u8]) -> String {
    hex::encode(<sha2::Sha256 as sha2::Digest>::digest(bytes))
}
