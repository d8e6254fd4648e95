//! Copies a hostile guest's files to this computer.
//!
//! Every entry is new, and is created through its folder's descriptor, so nothing is overwritten and no link is
//! followed. Only the caller's account can open the copy. A file gets its name when it is complete.

use super::{Response, Session, print_omissions};
use crate::failure::Failure;
use crate::output;
use holdfast_api::backup_files::{FileEntry, FileKind, FileRequest, Omission, is_entry_name, join, unescape};
use holdfast_api::size::show;
use holdfast_api::{ApiError, ErrorKind};
use rustix::fs::{self, AtFlags, Mode, OFlags, RenameFlags};
use rustix::io::Errno;
use serde::Serialize;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

/// Maximum depth of folders. A forged file system can have a folder that contains itself.
const DEPTH_MAX: usize = 100;
/// The permissions that a copy keeps.
const KEPT_MODE: u32 = 0o755;
const OWNER_MODE: u32 = 0o700;

/// A free name in a local folder.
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
    /// The entries that are not safe or not possible here.
    skipped: Vec<Omission>,
    unreadable: Vec<Omission>,
}

struct Copier<'a> {
    session: &'a mut Session,
    /// The copied path in the guest.
    top: &'a str,
    report: Report,
}

impl Destination {
    pub(super) fn open(to: &Path, name: &str) -> Result<Self, Failure> {
        let folder = std::fs::create_dir_all(to).and_then(|()| File::open(to));
        let (folder, path) =
            (folder.map_err(|source| Failure::File { path: to.into(), source })?, to.join(name));
        if fs::statat(&folder, local_name(name), AtFlags::SYMLINK_NOFOLLOW).is_ok() {
            let what = format!("{} exists, and is never overwritten", path.display());
            return Err(ApiError::new(ErrorKind::Conflict, what)
                .hint("choose another folder with --to")
                .into());
        }
        Ok(Self { folder, name: name.into(), path })
    }

    /// Copies the guest's path `top`, whose listing is given.
    pub(super) async fn fill(
        self,
        session: &mut Session,
        top: &str,
        mut listing: Response,
    ) -> Result<Report, Failure> {
        let own = listing.own.take().filter(|own| matches!(own.kind, FileKind::File | FileKind::Folder));
        let own = own.ok_or_else(|| {
            ApiError::new(ErrorKind::Refused, format!("{top} is neither a regular file nor a folder"))
        })?;
        let own = FileEntry { name: self.name, mode: own.mode & OWNER_MODE, ..own };
        let unreadable = std::mem::take(&mut listing.unreadable);
        let mut copier = Copier {
            session,
            top,
            report: Report { to: self.path.display().to_string(), unreadable, ..Report::default() },
        };
        match own.kind {
            FileKind::Folder => copier.folder(&self.folder, &own, top, listing, 0).await?,
            _ => copier.file(&self.folder, &own, top).await?,
        }
        fs::syncfs(&self.folder).map_err(|e| unwritable(&self.path, e))?;
        Ok(copier.report)
    }
}

impl Report {
    /// Prints the report, and returns the number of unreadable places.
    pub(super) fn print(self, json: bool) -> Result<usize, Failure> {
        if !json {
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
    async fn folder(
        &mut self,
        parent: &File,
        own: &FileEntry,
        path: &str,
        listing: Response,
        depth: usize,
    ) -> Result<(), Failure> {
        let (name, local) = (local_name(&own.name), self.local_path(path));
        let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let folder = fs::mkdirat(parent, &name, Mode::from_raw_mode((own.mode & KEPT_MODE) | OWNER_MODE))
            .and_then(|()| fs::openat(parent, &name, flags, Mode::empty()));
        let folder = File::from(folder.map_err(|e| unwritable(&local, e))?);
        self.report.unreadable.extend(listing.unreadable);
        self.report.unreadable.extend(listing.failure.map(|reason| Omission { path: path.into(), reason }));
        for entry in listing.entries {
            let path = join(path, &entry.name);
            let skipped = match Box::pin(self.entry(&folder, &entry, &path, depth)).await {
                // A name that is too long or occurs twice must not cost the other files.
                Err(Failure::File { source, .. })
                    if matches!(
                        source.kind(),
                        io::ErrorKind::AlreadyExists | io::ErrorKind::InvalidFilename
                    ) =>
                {
                    Some(source.to_string())
                }
                other => other?,
            };
            self.report.skipped.extend(skipped.map(|reason| Omission { path, reason }));
        }
        set_time(&folder, own).map_err(|e| unwritable(&local, e))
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

    async fn file(&mut self, folder: &File, entry: &FileEntry, path: &str) -> Result<(), Failure> {
        let (partial, local) = (format!(".holdfast-partial-{}", std::process::id()), self.local_path(path));
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let file =
            fs::openat(folder, &partial, flags, Mode::from_raw_mode(entry.mode & KEPT_MODE) | Mode::RUSR);
        let (file, mut size) = (File::from(file.map_err(|e| unwritable(&local, e))?), 0);
        let mut write = |data: &[u8]| {
            // A sparse file may be much larger than its disk.
            if data.iter().any(|byte| *byte != 0) {
                file.write_all_at(data, size).map_err(|e| unwritable(&local, e))?;
            }
            size += data.len() as u64;
            Ok(())
        };
        let response = self.session.exchange(FileRequest::Read { path: path.into() }, &mut write).await;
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
            self.report.bytes += size;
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

fn unwritable(path: &Path, error: impl Into<io::Error>) -> Failure {
    Failure::File { path: path.into(), source: error.into() }
}

fn set_time(file: &File, entry: &FileEntry) -> io::Result<()> {
    file.set_modified(UNIX_EPOCH + Duration::from_millis(entry.modified_ms))
}

/// Returns the bytes of a name. A name with control characters stays escaped, so that it harms no script or terminal.
fn local_name(name: &str) -> Vec<u8> {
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
