//! Moves files and lines into a quarantine, and back. No step follows a symbolic link.

use crate::error::write_hint;
use crate::facts::without_lines;
use crate::path::HostPath;
use crate::tree::{MAX_CONTENT_BYTES, Root, Tree, existing, set_attributes, sha256, xattrs};
use holdfast_atomic::{self as atomic, PRIVATE};
use rustix::fs::{self as sys, AtFlags, Gid, Mode, OFlags, RenameFlags, Timespec, Timestamps, Uid};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{File, Metadata};
use std::io::{self, Read, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Maximum size of a file that is copied to another file system. A user's sparse file could fill the state's disk.
const MAX_COPIED_BYTES: u64 = 256 << 20;

/// A file that is moved as a whole, or loses some lines.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FileStep {
    pub path: String,
    pub edit: Option<Edit>,
}

/// The lines that a file loses, with the hashes of its content before and after.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Edit {
    pub lines: Vec<u64>,
    before: String,
    pub after: String,
}

/// The state of a step, as the files show it.
pub enum Progress {
    Taken,
    /// The step was never taken, or is undone.
    AsBefore,
    /// An undo would overwrite somebody's later change.
    Conflict,
}

/// Everything that makes two files interchangeable. Equal content is not enough, because a user may have made a copy.
#[derive(Clone, PartialEq, Eq)]
struct Identity {
    /// The hash of the content, or the text of a link.
    content: String,
    mode: u32,
    owner: (u32, u32),
    xattrs: BTreeMap<OsString, Vec<u8>>,
}

/// A name in an open folder.
struct Entry {
    folder: File,
    name: OsString,
}

impl Edit {
    /// Plans the removal of lines.
    pub fn new(content: &[u8], mut lines: Vec<u64>) -> Edit {
        lines.sort_unstable();
        lines.dedup();
        Edit { before: sha256(content), after: sha256(&without_lines(content, &lines)), lines }
    }
}

impl FileStep {
    fn in_host(&self, root: &Root) -> io::Result<Entry> {
        let path = HostPath::new(&self.path);
        let name = path.raw().file_name().unwrap_or_default().to_owned();
        Ok(Entry { folder: root.real_folder(&path.split().0)?, name })
    }

    /// Runs `work` with a timeout. It gets the file's place in the quarantine. An error names the path.
    fn run<T: Send + 'static>(
        &self,
        tree: &Tree,
        kept: &Path,
        work: impl FnOnce(&FileStep, &Root, Entry) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let step = self.clone();
        let kept = kept.to_owned();
        let result = tree.change(move |root| work(&step, root, Entry::at(&kept)?));
        result.map_err(|error| io::Error::other(format!("{}: {error}{}", self.path, write_hint(&error))))
    }

    pub fn take(&self, tree: &Tree, kept: &Path) -> io::Result<()> {
        self.run(tree, kept, |step, root, kept| {
            let file = step.in_host(root)?;
            let Some(edit) = &step.edit else { return file.move_to(root, &kept, RenameFlags::NOREPLACE) };
            let original = file.open()?;
            let mut content = Vec::new();
            let about = original.metadata()?;
            (&original).take(MAX_CONTENT_BYTES).read_to_end(&mut content)?;
            if sha256(&content) != edit.before {
                return Err(io::Error::other("it has changed since the plan was made"));
            }
            kept.write(&original, &about, true, |mut to| to.write_all(&content))?;
            // Cron reads a file again only if it has a new time.
            file.write(&original, &about, false, |mut to| to.write_all(&without_lines(&content, &edit.lines)))
        })
    }

    pub fn progress(&self, tree: &Tree, kept: &Path) -> io::Result<Progress> {
        self.run(tree, kept, |step, root, kept| {
            let Some(before) = kept.identity(root)? else { return Ok(Progress::AsBefore) };
            // Anything that is no file, and a missing folder, are conflicts too.
            let Ok(now) = step.in_host(root).and_then(|file| file.identity(root)) else {
                return Ok(Progress::Conflict);
            };
            let edited =
                step.edit.as_ref().map(|edit| Identity { content: edit.after.clone(), ..before.clone() });
            Ok(match now {
                now if now == edited => Progress::Taken,
                Some(now) if now == before => Progress::AsBefore,
                _ => Progress::Conflict,
            })
        })
    }

    pub fn undo(&self, tree: &Tree, kept: &Path) -> io::Result<()> {
        let flags = if self.edit.is_some() { RenameFlags::empty() } else { RenameFlags::NOREPLACE };
        self.run(tree, kept, move |step, root, kept| kept.move_to(root, &step.in_host(root)?, flags))
    }
}

fn times(about: &Metadata) -> Timestamps {
    Timestamps {
        last_access: Timespec { tv_sec: about.atime(), tv_nsec: about.atime_nsec() },
        last_modification: Timespec { tv_sec: about.mtime(), tv_nsec: about.mtime_nsec() },
    }
}

impl Entry {
    fn at(path: &Path) -> io::Result<Entry> {
        Ok(Entry {
            folder: File::open(path.parent().unwrap_or(path))?,
            name: path.file_name().unwrap_or_default().into(),
        })
    }

    fn open_with(&self, flags: OFlags) -> io::Result<File> {
        Ok(sys::openat(&self.folder, &self.name, flags | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty())?
            .into())
    }

    fn open(&self) -> io::Result<File> {
        match self.open_with(OFlags::PATH)?.metadata()?.is_file() {
            true => self.open_with(OFlags::NONBLOCK | OFlags::NOCTTY),
            false => Err(io::Error::other("it is not a regular file")),
        }
    }

    fn link(&self) -> Option<std::ffi::CString> {
        sys::readlinkat(&self.folder, &self.name, Vec::new()).ok()
    }

    /// Returns the identity of the file with this name, or `None` if there is none.
    fn identity(&self, root: &Root) -> io::Result<Option<Identity>> {
        let Some(entry) = existing(self.open_with(OFlags::PATH))? else { return Ok(None) };
        let about = entry.metadata()?;
        let (content, xattrs) = match self.link() {
            Some(link) => (format!("{link:?}"), BTreeMap::new()),
            None if about.len() > MAX_COPIED_BYTES => (format!("inode {}", about.ino()), BTreeMap::new()),
            None => {
                let file = self.open()?;
                let mut hash = Sha256::new();
                root.feed(&file, about.len(), |chunk| hash.update(chunk))?;
                (hex::encode(hash.finalize()), xattrs(&file).collect())
            }
        };
        Ok(Some(Identity { content, mode: about.mode(), owner: (about.uid(), about.gid()), xattrs }))
    }

    /// Atomically replaces this entry with a file that has the content that `fill` writes, and the attributes of
    /// `model`.
    fn write(
        &self,
        model: &File,
        about: &Metadata,
        keeps_times: bool,
        fill: impl FnOnce(&File) -> io::Result<()>,
    ) -> io::Result<()> {
        atomic::replace(&self.folder, &self.name, PRIVATE, |file| {
            fill(file)?;
            set_attributes(file, (about.uid(), about.gid()), xattrs(model), about.mode())?;
            keeps_times.then(|| sys::futimens(file, &times(about))).transpose()?;
            Ok(())
        })
    }

    /// Moves a file or a link durably. To another file system, it is copied with its attributes and then removed.
    fn move_to(&self, root: &Root, to: &Entry, flags: RenameFlags) -> io::Result<()> {
        match self.rename_to(to, flags) {
            Err(Errno::XDEV) => {
                let copy = Entry {
                    folder: to.folder.try_clone()?,
                    name: format!(".holdfast-{}~", std::process::id()).into(),
                };
                self.copy_to(root, &copy)?;
                copy.rename_to(to, flags).inspect_err(|_| _ = copy.remove())?;
                to.folder.sync_all()?;
                self.remove()?;
            }
            renamed => renamed?,
        }
        to.folder.sync_all().and_then(|()| self.folder.sync_all())
    }

    fn rename_to(&self, to: &Entry, flags: RenameFlags) -> Result<(), Errno> {
        match sys::renameat_with(&self.folder, &self.name, &to.folder, &to.name, flags) {
            // NFS does not support the flags of renameat2(2).
            Err(Errno::INVAL) => sys::renameat(&self.folder, &self.name, &to.folder, &to.name),
            renamed => renamed,
        }
    }

    fn remove(&self) -> Result<(), Errno> {
        sys::unlinkat(&self.folder, &self.name, AtFlags::empty())
    }

    fn copy_to(&self, root: &Root, to: &Entry) -> io::Result<()> {
        if let Some(link) = self.link() {
            let about = self.open_with(OFlags::PATH)?.metadata()?;
            let owner = Uid::from_raw(about.uid());
            let group = Gid::from_raw(about.gid());
            sys::symlinkat(link, &to.folder, &to.name)?;
            sys::chownat(&to.folder, &to.name, Some(owner), Some(group), AtFlags::SYMLINK_NOFOLLOW)?;
            return Ok(sys::utimensat(&to.folder, &to.name, &times(&about), AtFlags::SYMLINK_NOFOLLOW)?);
        }
        let file = self.open()?;
        match file.metadata()? {
            about if about.len() > MAX_COPIED_BYTES => {
                Err(io::Error::other("it is too large to copy; move it by hand"))
            }
            about => to.write(&file, &about, true, |copy| root.copy(&file, about.len(), copy)),
        }
    }
}
