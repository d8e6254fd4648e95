//! Copies a hostile guest's files to this computer.
//!
//! Every entry is new, and is created through its folder's descriptor, so nothing is overwritten and no link is
//! followed. Only the caller's account can open the copy. A file gets its name when it is complete.

use super::{Piece, Response, Session, print_omissions, print_origins};
use crate::failure::Failure;
use crate::output;
use holdfast_api::backup_files::{
    FileEntry, FileKind, FileRequest, Mount, Omission, is_entry_name, join, unescape,
};
use holdfast_api::size::show;
use holdfast_api::{ApiError, ErrorKind};
use indicatif::ProgressBar;
use rustix::fs::{self, AtFlags, Gid, Mode, OFlags, RenameFlags, Uid};
use rustix::io::Errno;
use rustix::process::geteuid;
use serde::Serialize;
use std::fs::{DirBuilder, File};
use std::hash::{BuildHasher, DefaultHasher, Hasher, RandomState};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

/// Maximum depth of folders. A forged file system can have a folder that contains itself.
const DEPTH_MAX: usize = 100;
/// The permissions that a copy keeps.
const KEPT_MODE: u32 = 0o755;
const OWNER_MODE: u32 = 0o700;
/// Maximum length of a name in Linux. NTFS allows as many characters, each of up to three bytes.
const NAME_BYTES_MAX: usize = 255;
/// Maximum length of the extension that a shortened name keeps.
const EXTENSION_BYTES_MAX: usize = 16;

/// The place for a copy: a local folder, and a name that is still unused in it.
pub(super) struct Destination {
    folder: File,
    name: String,
    path: PathBuf,
}

/// The result of a copy.
#[derive(Default, Serialize)]
pub(super) struct Report {
    to: String,
    files: u64,
    bytes: u64,
    origins: Vec<Mount>,
    /// Number of entries that belong to the caller, and not to their owner in the guest.
    without_owner: u64,
    shortened: Vec<Shortened>,
    /// The entries that were not copied, because they have no content and would be unsafe on this computer.
    skipped: Vec<Omission>,
    /// The entries whose content is missing from the copy.
    unreadable: Vec<Omission>,
}

/// An entry whose name is too long for this computer.
#[derive(Serialize)]
struct Shortened {
    path: String,
    /// The name in the copy.
    name: String,
}

struct Copier<'a> {
    session: &'a mut Session,
    /// The copied path in the guest.
    top: &'a str,
    report: Report,
    /// The copied bytes, out of those in the folders that are listed so far.
    progress: ProgressBar,
}

impl Destination {
    pub(super) fn open(to: &Path, name: &str) -> Result<Self, Failure> {
        let folder =
            DirBuilder::new().recursive(true).mode(OWNER_MODE).create(to).and_then(|()| File::open(to));
        let folder = folder.map_err(|source| Failure::File { path: to.into(), source })?;
        let path = to.join(&*String::from_utf8_lossy(&local_name(name)));
        if fs::statat(&folder, local_name(name), AtFlags::SYMLINK_NOFOLLOW).is_ok() {
            let what = format!("{} exists, and is never overwritten", path.display());
            return Err(ApiError::new(ErrorKind::Conflict, what)
                .hint("choose another folder with --to")
                .into());
        }
        Ok(Self { folder, name: name.into(), path })
    }

    /// Copies the guest's path `top`, whose listing is given.
    ///
    /// `listing.own` describes `top` itself. Its copy gets the destination's name, and only its owner may access it.
    pub(super) async fn fill(
        self,
        session: &mut Session,
        top: &str,
        mut listing: Response,
        quiet: bool,
    ) -> Result<Report, Failure> {
        let top_entry = listing
            .own
            .take()
            .filter(|top_entry| matches!(top_entry.kind, FileKind::File | FileKind::Folder));
        let top_entry = top_entry.ok_or_else(|| {
            ApiError::new(ErrorKind::Refused, format!("{top} is neither a regular file nor a folder"))
        })?;
        let top_entry = FileEntry { name: self.name, mode: top_entry.mode & OWNER_MODE, ..top_entry };

        let origins = std::mem::take(&mut listing.origins);
        let mut copier = Copier {
            session,
            top,
            report: Report { to: self.path.display().to_string(), origins, ..Report::default() },
            progress: output::progress(content_bytes(&top_entry), quiet),
        };

        match top_entry.kind {
            FileKind::Folder => copier.folder(&self.folder, &top_entry, top, listing, 0).await?,
            _ => copier.file(&self.folder, &top_entry, top).await?,
        }

        // If other users can enter the folder, the guest's owner ID would give the copy to an unrelated local account.
        let is_private =
            self.folder.metadata().is_ok_and(|it| it.uid() == geteuid().as_raw() && it.mode() & 0o077 == 0);
        copier.finish(&self.folder, &top_entry, top, is_private);

        copier.progress.finish_and_clear();
        fs::syncfs(&self.folder).map_err(|e| unwritable(&self.path, e))?;
        Ok(copier.report)
    }
}

impl Report {
    /// Prints the report, and returns the number of unreadable places.
    pub(super) fn print(self, json: bool) -> Result<usize, Failure> {
        if !json {
            print_origins(&self.origins)?;
            for Shortened { path, name } in &self.shortened {
                output::line(&output::printable(&format!("Shortened: {path}: its copy is named {name}")))?;
            }
            if self.without_owner > 0 {
                output::line(&format!(
                    "The owner is not kept for {} of the entries. To keep all, copy as root into a new folder.",
                    self.without_owner
                ))?;
            }
            print_omissions("Skipped", &self.skipped)?;
            print_omissions("Unreadable", &self.unreadable)?;
        }
        let plural = if self.files == 1 { "" } else { "s" };
        output::done(
            json,
            &self,
            &format!("Copied {} file{plural} with {} to {}.", self.files, show(self.bytes), self.to),
        )?;
        Ok(self.unreadable.len())
    }
}

impl Copier<'_> {
    /// Copies the guest's folder at `path` with its content into the local folder `parent`. `entry_of_folder` describes
    /// the folder itself, and `listing` has its children.
    async fn folder(
        &mut self,
        parent: &File,
        entry_of_folder: &FileEntry,
        path: &str,
        listing: Response,
        depth: usize,
    ) -> Result<(), Failure> {
        let name = local_name(&entry_of_folder.name);
        let local = self.local_path(path);
        let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let folder =
            fs::mkdirat(parent, &name, Mode::from_raw_mode((entry_of_folder.mode & KEPT_MODE) | OWNER_MODE))
                .and_then(|()| fs::openat(parent, &name, flags, Mode::empty()));
        let folder = File::from(folder.map_err(|e| unwritable(&local, e))?);

        self.report.unreadable.extend(listing.unreadable);
        self.report.unreadable.extend(listing.failure.map(|reason| Omission { path: path.into(), reason }));
        for origin in listing.origins {
            if !self.report.origins.contains(&origin) {
                self.report.origins.push(origin);
            }
        }

        listing.entries.iter().for_each(|entry| self.progress.inc_length(content_bytes(entry)));
        for entry in listing.entries {
            let path = join(path, &entry.name);
            match Box::pin(self.entry(&folder, &entry, &path, depth)).await {
                // A name that is refused here or occurs twice must not cost the other files.
                Err(Failure::File { source, .. })
                    if matches!(
                        source.kind(),
                        io::ErrorKind::AlreadyExists | io::ErrorKind::InvalidFilename
                    ) =>
                {
                    self.omit(&entry, path, source.to_string());
                }

                // An entry that was skipped returns the reason. A copied one may get its original owner.
                Ok(Some(reason)) => self.omit(&entry, path, reason),
                Ok(None) => {
                    let may_give_away = true;
                    self.finish(&folder, &entry, &path, may_give_away);
                }
                Err(failure) => return Err(failure),
            }
        }

        set_time(&folder, entry_of_folder).map_err(|e| unwritable(&local, e))
    }

    fn omit(&mut self, entry: &FileEntry, path: String, reason: String) {
        let list = match entry.kind {
            FileKind::File | FileKind::Folder => &mut self.report.unreadable,
            FileKind::Link | FileKind::Special => &mut self.report.skipped,
        };
        list.push(Omission { path, reason });
    }

    /// Gives a copied entry its owner if that is allowed, and reports how it differs from the original.
    fn finish(&mut self, folder: &File, entry: &FileEntry, path: &str, may_give_away: bool) {
        let name = local_name(&entry.name);
        let flags = AtFlags::SYMLINK_NOFOLLOW;
        // An unreadable file has no copy.
        let Ok(copy) = fs::statat(folder, &name, flags) else { return };
        let give = || {
            fs::chownat(folder, &name, Some(Uid::from_raw(entry.uid)), Some(Gid::from_raw(entry.gid)), flags)
        };
        // The highest number is not a valid ID: `chown` reads it as "leave unchanged".
        let is_kept = (copy.st_uid, copy.st_gid) == (entry.uid, entry.gid)
            || may_give_away && entry.uid.max(entry.gid) < u32::MAX && give().is_ok();
        self.report.without_owner += u64::from(!is_kept);
        if name != harmless_name(&entry.name) {
            self.report
                .shortened
                .push(Shortened { path: path.into(), name: String::from_utf8_lossy(&name).into() });
        }
    }

    /// Copies an entry of a folder, or returns why it is skipped.
    async fn entry(
        &mut self,
        folder: &File,
        entry: &FileEntry,
        path: &str,
        depth: usize,
    ) -> Result<Option<String>, Failure> {
        match entry.kind {
            _ if !is_entry_name(&local_name(&entry.name)) => return Ok(Some("an impossible name".into())),
            FileKind::Special => return Ok(Some("a device, pipe or socket".into())),
            FileKind::Folder if depth == DEPTH_MAX => {
                return Ok(Some("a folder that is nested too deeply".into()));
            }
            FileKind::Folder => {
                let listing = self.session.ask(FileRequest::List { path: path.into() }).await?;
                self.folder(folder, entry, path, listing, depth + 1).await?;
            }
            FileKind::File => self.file(folder, entry, path).await?,
            FileKind::Link => {
                let link = entry.link.as_deref().unwrap_or_default();
                let Some(target) = inner_link(self.top, depth, link) else {
                    return Ok(Some(format!("a link to {link}, which may lead out of the copy")));
                };
                fs::symlinkat(target, folder, local_name(&entry.name))
                    .map_err(|e| unwritable(&self.local_path(path), e))?;
            }
        }
        Ok(None)
    }

    /// Copies the guest's file at `path` into `folder`. The copy has a temporary name until it is complete. A file that
    /// cannot be read is reported, and is no error.
    async fn file(&mut self, folder: &File, entry: &FileEntry, path: &str) -> Result<(), Failure> {
        let partial = partial_name();
        let local = self.local_path(path);
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let file =
            fs::openat(folder, &partial, flags, Mode::from_raw_mode(entry.mode & KEPT_MODE) | Mode::RUSR);
        let file = File::from(file.map_err(|e| unwritable(&local, e))?);

        let mut size = 0;
        self.progress.set_message(format!("Copying file {}", self.report.files + 1));
        let mut write = |piece: Piece<'_>| {
            let length = match piece {
                Piece::Hole(length) => length,
                Piece::Data(data) => {
                    file.write_all_at(data, size).map_err(|e| unwritable(&local, e))?;
                    data.len() as u64
                }
            };
            size = length.saturating_add(size);
            self.progress.inc(length);
            Ok(())
        };

        // `make_room` returns a reason if the local file system cannot hold the file. That counts as a failed read.
        let response = match make_room(&file, entry.size) {
            Ok(None) => self.session.exchange(FileRequest::Read { path: path.into() }, &mut write).await,
            Ok(failure) => Ok(Response { failure, ..Response::default() }),
            Err(error) => Err(unwritable(&local, error)),
        };

        // Give a complete copy its final name, without replacing an existing file.
        let result = response.and_then(|response| {
            if let Some(reason) = response.failure {
                self.report.unreadable.push(Omission { path: path.into(), reason });
                return Ok(());
            }

            file.set_len(size).and_then(|()| set_time(&file, entry)).map_err(|e| unwritable(&local, e))?;
            let name = local_name(&entry.name);
            let named = match fs::renameat_with(folder, &partial, folder, &name, RenameFlags::NOREPLACE) {
                // NFS lacks this kind of rename.
                Err(Errno::INVAL) => fs::linkat(folder, &partial, folder, &name, AtFlags::empty()),
                other => other,
            };
            named.map_err(|e| unwritable(&local, e))?;

            self.report.files += 1;
            self.report.bytes = self.report.bytes.saturating_add(size);
            Ok(())
        });

        // After a rename, the name is gone already.
        let _ = fs::unlinkat(folder, &partial, AtFlags::empty());
        result
    }

    /// Returns the place of a guest's path in the copy, for messages.
    fn local_path(&self, path: &str) -> PathBuf {
        Path::new(&self.report.to).join(path.strip_prefix(self.top).unwrap_or(path).trim_start_matches('/'))
    }
}

/// Returns a name for an incomplete file. It is random, so that no entry of the guest has it.
fn partial_name() -> String {
    format!(".holdfast-partial-{:016x}", RandomState::new().hash_one(()))
}

/// Sets a file's size, or returns why the local file system cannot hold such a file. Call it before the transfer, which
/// cannot be stopped.
fn make_room(file: &File, size: u64) -> io::Result<Option<String>> {
    match fs::ftruncate(file, size) {
        Ok(()) => Ok(None),
        Err(Errno::FBIG | Errno::INVAL) => {
            Ok(Some(format!("the file system of --to cannot hold a file of {size} bytes")))
        }
        Err(error) => Err(error.into()),
    }
}

fn unwritable(path: &Path, error: impl Into<io::Error>) -> Failure {
    Failure::File { path: path.into(), source: error.into() }
}

fn set_time(file: &File, entry: &FileEntry) -> io::Result<()> {
    file.set_modified(UNIX_EPOCH + Duration::from_millis(entry.modified_ms))
}

fn content_bytes(entry: &FileEntry) -> u64 {
    if entry.kind == FileKind::File { entry.size } else { 0 }
}

/// Returns the name of an entry's copy. A name that is too long keeps its start and its extension, around a hash.
fn local_name(name: &str) -> Vec<u8> {
    let bytes = harmless_name(name);
    if bytes.len() <= NAME_BYTES_MAX {
        return bytes;
    }
    let text = String::from_utf8_lossy(&bytes);
    let mut hash = DefaultHasher::new();
    hash.write(&bytes);
    let extension = text.rfind('.').map(|dot| &text[dot..]).filter(|it| it.len() <= EXTENSION_BYTES_MAX);
    let end = format!("~{:08x}{}", hash.finish() as u32, extension.unwrap_or_default());
    let cut = (0..=NAME_BYTES_MAX - end.len()).rfind(|at| text.is_char_boundary(*at)).unwrap_or(0);
    [&text[..cut], &end].concat().into()
}

/// Returns the bytes of a name. A name with control characters stays escaped, so that it harms no script or terminal.
fn harmless_name(name: &str) -> Vec<u8> {
    let bytes = unescape(name);
    if String::from_utf8_lossy(&bytes).contains(char::is_control) { name.into() } else { bytes }
}

/// Returns a relative target for a link that is `depth` folders below `top`, or `None` if it may leave `top`.
fn inner_link(top: &str, depth: usize, link: &str) -> Option<Vec<u8>> {
    let (mut parts, rest) = match link.starts_with('/') {
        true => (vec![b"..".to_vec(); depth], Path::new(link).strip_prefix(top).ok()?.to_str()?),
        false => (Vec::new(), link),
    };
    parts.extend(rest.split('/').filter(|part| !["", "."].contains(part)).map(local_name));
    // A later `..` could follow another link, and then climb further than it seems to.
    let ups = parts.iter().take_while(|part| *part == b"..").count();
    let is_inside = ups <= depth && parts[ups..].iter().all(|part| is_entry_name(part));
    is_inside.then(|| if parts.is_empty() { b".".to_vec() } else { parts.join(&b'/') })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_the_size_nor_the_name_of_a_file_can_end_a_copy() {
        let file = File::from(fs::memfd_create("copy", fs::MemfdFlags::CLOEXEC).expect("a file"));
        assert!(matches!(make_room(&file, u64::MAX), Ok(Some(_))));
        assert!(matches!(make_room(&file, 1 << 30), Ok(None)));
        assert_ne!(partial_name(), partial_name());
    }

    #[test]
    fn no_link_leads_out_of_a_copy() {
        for link in ["../a", "/etc/nginx/a", ".././a"] {
            assert_eq!(inner_link("/etc/nginx", 1, link), Some(b"../a".to_vec()), "{link}");
        }
        for link in
            ["../..", "/etc/shadow", "/etc/nginx2", "/etc/nginx/../a", "up/..", r"\x2fetc", r"../\x2e."]
        {
            assert_eq!(inner_link("/etc/nginx", 1, link), None, "{link}");
        }
    }
}
