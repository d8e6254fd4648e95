//! The side of a path job that serves the files of one folder.
//!
//! Each request and each answer is a line of JSON. The bytes of a successful read follow its answer.

use super::host_paths::{self, Place, descriptor_path};
use super::path_job::{json_line, read_at, refused, unreadable};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_import::disk::DiskError;
use holdfast_types::EXTENT_BYTES;
use rustix::fs::{SeekFrom, seek};
use rustix::process::{Flock, FlockType, fcntl_getlk};
use serde::{Deserialize, Serialize};
use std::fs::{self, File, Metadata};
use std::io::{self, Write};
use std::ops::Range;
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;

/// The byte of an image that QEMU locks while it may write.
const QEMU_WRITER_BYTE: u64 = 101;
const MAX_ENTRIES: usize = 100_000;
/// Maximum number of a file's ranges. The rest of the file counts as data.
const MAX_RANGES: usize = 1 << 20;

/// An entry of a folder.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub name: String,
    pub is_folder: bool,
    /// True for a symbolic link.
    pub is_link: bool,
    pub length: u64,
    /// The time of the last change, in any unit. It is only compared with an earlier value.
    pub modified: u64,
}

/// The files that a job serves.
#[derive(Serialize, Deserialize)]
pub enum Root {
    Folder {
        path: String,
        place: Option<Place>,
    },
    /// A folder that has only the file at `path`, under this name.
    File {
        path: String,
        name: String,
    },
}

/// A request to the job.
#[derive(Serialize, Deserialize)]
pub enum Request {
    List,
    Read { name: String, offset: u64, length: usize },
    DataRanges(String),
}

struct Served {
    root: File,
    /// The name of `root` if it is a file.
    only: Option<String>,
    /// The file that was read last. A disk may have more files than a process can keep open.
    last: Option<(String, File)>,
}

/// Answers whether `root` can be opened, and then each request until the input closes.
pub(super) fn serve(root: Root) -> io::Result<()> {
    let mut output = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    let (root, only) = match root {
        Root::Folder { path, place } => (host_paths::open_folder(&path, place.as_ref()), None),
        Root::File { path, name } => (host_paths::open_file(&path, None), Some(name)),
    };
    output.write_all(&json_line(&root.as_ref().map(|_| ()))?)?;
    let Ok(root) = root else { return Ok(()) };
    let mut served = Served { root, only, last: None };
    for line in io::stdin().lines() {
        let (answer, data) = match serde_json::from_str(&line?)? {
            Request::List => (json_line(&served.list().map_err(|e| unreadable("the folder", e)))?, None),
            Request::DataRanges(name) => (json_line(&served.with_file(name, data_ranges))?, None),
            Request::Read { name, offset, length } => {
                let data = served.with_file(name, |file| read_at(file, offset, length));
                (json_line(&data.as_ref().map(|_| ()))?, data.ok())
            }
        };
        output.write_all(&answer)?;
        output.write_all(&data.unwrap_or_default())?;
    }
    Ok(())
}

impl Served {
    fn open(&self, name: &str) -> Result<File, ApiError> {
        if self.only.as_deref() == Some(name) {
            return self.root.try_clone().map_err(|error| unreadable(name, error));
        }
        let place = Place { folder: descriptor_path(&self.root).into(), rest: name.into() };
        host_paths::open_file(name, Some(&place)).map_err(|error| match error.kind {
            ErrorKind::Forbidden => ApiError::new(
                ErrorKind::Invalid,
                format!("{name} is a device, or a link that leads outside its folder"),
            )
            .hint("put the file itself into the folder"),
            _ => error,
        })
    }

    fn with_file<T>(
        &mut self,
        name: String,
        work: impl FnOnce(&File) -> io::Result<T>,
    ) -> Result<T, ApiError> {
        let file = match self.last.take() {
            Some((last, file)) if last == name => file,
            _ => Some(self.open(&name)?)
                .filter(|file| !has_writer(file))
                .ok_or_else(|| refused(&name, DiskError::InUse))?,
        };
        let result = work(&file).map_err(|error| unreadable(&name, error))?;
        self.last = Some((name, file));
        Ok(result)
    }

    fn list(&self) -> io::Result<Vec<Entry>> {
        if let Some(name) = &self.only {
            // The metadata of a block device has no length.
            let length = seek(&self.root, SeekFrom::End(0))?;
            return Ok(vec![Entry { length, ..entry(name.clone(), &self.root.metadata()?) }]);
        }
        let mut entries = Vec::new();
        for found in fs::read_dir(descriptor_path(&self.root))? {
            let found = found?;
            let name = found.file_name().to_string_lossy().into_owned();
            let metadata = match found.metadata() {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                // A link that leads outside tells nothing about its target.
                Ok(link) if link.is_symlink() => self.open(&name).map_or(Ok(link), |file| file.metadata())?,
                metadata => metadata?,
            };
            let is_link = found.file_type().is_ok_and(|kind| kind.is_symlink());
            entries.push(Entry { is_link, ..entry(name, &metadata) });
            if entries.len() > MAX_ENTRIES {
                return Err(io::Error::other(format!("it has more than {MAX_ENTRIES} entries")));
            }
        }
        entries.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(entries)
    }
}

/// Returns true if QEMU has the file open for writing. A file system without locks cannot tell.
fn has_writer(file: &File) -> bool {
    let lock = Flock { start: QEMU_WRITER_BYTE, length: 1, ..FlockType::WriteLock.into() };
    fcntl_getlk(file, &lock).is_ok_and(|holder| holder.is_some())
}

fn entry(name: String, metadata: &Metadata) -> Entry {
    let modified = metadata.mtime().wrapping_mul(1_000_000_000).wrapping_add(metadata.mtime_nsec()) as u64;
    Entry { name, is_folder: metadata.is_dir(), is_link: false, length: metadata.len(), modified }
}

/// Returns the ranges outside of which the file has only holes.
fn data_ranges(file: &File) -> io::Result<Vec<Range<u64>>> {
    let length = seek(file, SeekFrom::End(0))?;
    let mut ranges = Vec::new();
    let mut at = 0;
    while at < length {
        let start = match seek(file, SeekFrom::Data(at)) {
            Err(rustix::io::Errno::NXIO) => break,
            start => start.unwrap_or(at),
        };
        let hole = seek(file, SeekFrom::Hole(start)).ok().filter(|_| ranges.len() < MAX_RANGES);
        at = hole.unwrap_or(length).next_multiple_of(EXTENT_BYTES as u64).min(length);
        ranges.push(start..at);
    }
    Ok(ranges)
}
