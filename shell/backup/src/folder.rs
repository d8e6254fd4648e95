//! A repository in a local folder or on a mounted share.
//!
//! A file appears complete or not at all, and is durable when its write returns. Only `create` makes the
//! repository's folder, so a backup never fills the empty mount point of a share.
//!
//! Links in a repository are never followed, because another host may have put them on the share.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use holdfast_backup_core::{Error, ErrorKind, Result};
use rustic_core::{ALL_FILE_TYPES, FileType, Id};
use rustix::fs::{Mode, OFlags, ResolveFlags};
use rustix::io::Errno;

use crate::transport::{Kind, Transport};

pub(crate) const FOLDER_MODE: u32 = 0o700;

pub(crate) struct Folder(pub(crate) PathBuf);

impl Folder {
    fn path(&self, kind: Kind, id: &Id) -> PathBuf {
        let hex = id.to_hex();
        match kind {
            Kind::PACK => self.0.join(kind.dirname()).join(&hex[..2]).join(hex),
            _ => self.0.join(kind.file_name(id)),
        }
    }

    /// Resolves `path` without following links in the repository. `work` gets a path that cannot be redirected by a link.
    fn pinned<T>(&self, path: &Path, work: impl FnOnce(&Path) -> io::Result<T>) -> io::Result<T> {
        let flags = OFlags::PATH | OFlags::CLOEXEC;
        let mode = Mode::empty();
        let root = rustix::fs::open(&self.0, flags | OFlags::DIRECTORY, mode)?;
        let rest = Path::new(".").join(path.strip_prefix(&self.0).map_err(io::Error::other)?);
        let found = rustix::fs::openat2(root, rest, flags, mode, ResolveFlags::NO_SYMLINKS)?;
        work(format!("/proc/self/fd/{}", found.as_raw_fd()).as_ref())
    }

    /// Works like [`Self::pinned`], for an entry that `work` creates or removes.
    fn in_parent(&self, path: &Path, work: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<()> {
        let (parent, name) = path.parent().zip(path.file_name()).ok_or(io::ErrorKind::InvalidInput)?;
        self.pinned(parent, |parent| {
            let path = parent.join(name);
            work(&path).and_then(|()| sync_parent(&path))
        })
    }
}

impl Transport for Folder {
    fn create(&self) -> Result<()> {
        let create = || {
            for name in ALL_FILE_TYPES.map(FileType::dirname).into_iter().chain(["locks"]) {
                DirBuilder::new().recursive(true).mode(FOLDER_MODE).create(self.0.join(name))?;
            }
            sync_parent(&self.0)
        };
        create().map_err(|cause| failure("create", &self.0, &cause))
    }

    fn list(&self, kind: Kind) -> Result<Vec<(Id, u32)>> {
        let path = self.0.join(kind.dirname());
        let mut found = Vec::new();
        let result = match kind {
            Kind::CONFIG => fs::metadata(&path).map(|file| found.push((Id::default(), file.len() as u32))),
            _ => list_into(&path, kind == Kind::PACK, &mut found),
        };
        let is_unmounted = kind == Kind::INDEX && !self.0.join(Kind::CONFIG.dirname()).exists();
        let result = if kind.may_be_missing() && !is_unmounted { ignore_missing(result) } else { result };
        result.map(|()| found).map_err(|cause| failure("list", &path, &cause))
    }

    fn read(&self, kind: Kind, id: &Id, range: Option<(u32, u32)>) -> Result<Bytes> {
        let path = self.path(kind, id);
        let read = |path: &Path| {
            let Some((offset, length)) = range else { return fs::read(path) };
            let mut file = File::open(path)?;
            let mut data = Vec::new();
            file.seek(SeekFrom::Start(offset.into()))?;
            file.take(length.into()).read_to_end(&mut data)?;
            Ok(data)
        };
        self.pinned(&path, read).map(Bytes::from).map_err(|cause| {
            let error = failure("read", &path, &cause);
            let is_bad = match Errno::from_io_error(&cause) {
                // File systems return `BADMSG` or `UCLEAN` if one of their own checksums is wrong.
                Some(Errno::IO | Errno::BADMSG | Errno::UCLEAN) => true,
                // A folder or a link has taken the file's name. For a pack this proves no damage, because the link may be
                // only its subfolder.
                Some(Errno::ISDIR | Errno::LOOP) => kind != Kind::PACK,
                _ => false,
            };
            if is_bad && kind != Kind::Lock { Error { kind: ErrorKind::Damaged, ..error } } else { error }
        })
    }

    fn write(&self, kind: Kind, id: &Id, content: &[Bytes]) -> Result<()> {
        let path = self.path(kind, id);

        let replace = |path: &Path| {
            let temporary = path.with_extension(format!("tmp-{}", Id::random()));
            let mut file = File::create_new(&temporary)?;
            let written =
                content.iter().try_for_each(|piece| file.write_all(piece)).and_then(|()| file.sync_all());
            written
                .and_then(|()| fs::rename(&temporary, path))
                .inspect_err(|_| _ = fs::remove_file(&temporary))
        };

        let write = || {
            let may_lack_folder = matches!(kind, Kind::PACK | Kind::INDEX | Kind::Lock | Kind::Reserve);
            if may_lack_folder && let Some(folder) = path.parent() {
                // An empty mount point gets no folder.
                fs::metadata(self.0.join(Kind::CONFIG.dirname()))?;
                match self.in_parent(folder, |folder| DirBuilder::new().mode(FOLDER_MODE).create(folder)) {
                    Err(cause) if cause.kind() == io::ErrorKind::AlreadyExists => {}
                    created => created?,
                }
            }

            self.in_parent(&path, replace)
        };

        write().map_err(|cause| failure("write", &path, &cause))
    }

    fn remove(&self, kind: Kind, id: &Id) -> Result<()> {
        let path = self.path(kind, id);
        ignore_missing(self.in_parent(&path, |path| fs::remove_file(path)))
            .map_err(|cause| failure("remove", &path, &cause))
    }

    fn remove_unfinished(&self, age: Duration) {
        let sweep = |folder: &Path| {
            for entry in fs::read_dir(folder)?.flatten() {
                let name = entry.file_name();
                let stem = name.to_str().and_then(|name| name.split_once(".tmp-"));
                if stem.is_some_and(|(id, _)| id.parse::<Id>().is_ok())
                    && entry.metadata()?.modified()?.elapsed().unwrap_or_default() >= age
                {
                    fs::remove_file(entry.path())?;
                }
            }
            Ok(())
        };
        let kinds = [Kind::INDEX, Kind::Content(FileType::Snapshot), Kind::Lock, Kind::Reserve];
        let packs = (0..=u8::MAX).map(|start| format!("{}/{start:02x}", Kind::PACK.dirname()));
        for folder in packs.chain(kinds.map(|kind| kind.dirname().to_owned())) {
            // The folder may be missing, and the next pruning tries again.
            _ = self.pinned(&self.0.join(folder), sweep);
        }
    }
}

fn list_into(folder: &Path, has_subfolders: bool, found: &mut Vec<(Id, u32)>) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let id = entry.file_name().to_str().and_then(|name| name.parse::<Id>().ok());
        if let Some(id) = id {
            // Another host may have removed the file meanwhile.
            let size = entry.metadata().map(|file| u32::try_from(file.len()).unwrap_or(u32::MAX));
            ignore_missing(size.map(|size| found.push((id, size))))?;
        } else if has_subfolders && entry.file_name().len() == 2 {
            list_into(&entry.path(), false, found)?;
        }
    }
    Ok(())
}

fn sync_parent(path: &Path) -> io::Result<()> {
    match path.parent().map_or(Ok(()), |folder| File::open(folder)?.sync_all()) {
        // Some network file systems cannot sync a folder.
        Err(cause) if matches!(cause.kind(), io::ErrorKind::InvalidInput | io::ErrorKind::Unsupported) => {
            Ok(())
        }
        result => result,
    }
}

pub(crate) fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|cause| if cause.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(cause) })
}

fn failure(action: &str, path: &Path, cause: &io::Error) -> Error {
    let advice = match cause.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            "add space there, or delete backups and run `holdfast backup prune --now`"
        }
        io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => {
            "check the folder's permissions"
        }
        _ => "check that the folder is mounted and complete",
    };
    Error::new(ErrorKind::Storage, format!("cannot {action} {}: {cause}; {advice}", path.display()))
}
