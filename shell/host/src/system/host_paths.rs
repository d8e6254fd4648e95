//! Decides which paths of this host a request may name (docs/design/security.md#host-files).
//!
//! Every host has the admin token and can change the map, so neither gives a right to this host's files. Only the Unix
//! socket and `[paths]` in this host's configuration do.

use crate::callers::Caller;
use crate::system::path_job::{self, HeldFile};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_consensus::blocking;
use rustix::fs::{Mode, OFlags, ResolveFlags};
use serde::{Deserialize, Serialize};
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Component, Path, PathBuf};

const SSH_FOLDER: &str = "/etc/holdfast";
const DEVICES: &str = "/dev";
/// The permission bits that let other accounts replace the entries of a folder.
const WRITABLE_BY_OTHERS: u32 = 0o022;

/// A path below an allowed folder.
#[derive(Serialize, Deserialize)]
pub struct Place {
    pub(crate) folder: PathBuf,
    pub(crate) rest: PathBuf,
}

/// The folders that this host's operator has opened to the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostPaths {
    allowed: Vec<PathBuf>,
    ssh: PathBuf,
}

impl HostPaths {
    pub fn new(allowed: Vec<PathBuf>, ssh: Option<PathBuf>) -> Self {
        Self { allowed, ssh: ssh.unwrap_or_else(|| SSH_FOLDER.into()) }
    }

    /// Opens a file or a block device for reading.
    pub async fn open(&self, caller: &Caller, path: &str) -> Result<HeldFile, ApiError> {
        HeldFile::open(path, self.place_to_read(caller, path)?).await
    }

    /// Returns a path that the caller may read without its links, and true if it is a folder.
    pub async fn resolve(&self, caller: &Caller, path: &str) -> Result<(String, bool), ApiError> {
        path_job::resolve(path, self.place_to_read(caller, path)?).await
    }

    /// Returns the folder that `path` must not leave, if the caller is limited to one.
    pub fn place_to_read(&self, caller: &Caller, path: &str) -> Result<Option<Place>, ApiError> {
        if !Path::new(path).is_absolute() {
            let what = format!("{path:?} is not an absolute path of a file on the host");
            return Err(ApiError::new(ErrorKind::Invalid, what));
        }
        if caller.is_at_socket { Ok(None) } else { self.locate(path).map(Some) }
    }

    /// Fails unless the caller may turn `path` into a disk. Without `wipe`, claiming it refuses a disk with data.
    pub async fn check_disk(&self, caller: &Caller, path: &str, wipe: bool) -> Result<(), ApiError> {
        if caller.is_at_socket {
            return Ok(());
        }
        if wipe {
            return Err(only_at_socket(format!("wipe {path}")).field("wipe"));
        }

        let whole = PathBuf::from(path);
        let is_device = move || {
            // The last part may be a link that udev has made.
            below(DEVICES.as_ref(), &whole)
                .and_then(Path::parent)
                .is_some_and(|rest| is_protected(DEVICES.as_ref(), rest))
                && fs::metadata(&whole).is_ok_and(|found| found.file_type().is_block_device())
        };
        if blocking(is_device).await {
            return Ok(());
        }

        self.check_writable(caller, path).await?;
        // A file that starts with zeros may still hold data.
        let whole = PathBuf::from(path);
        match blocking(move || whole.try_exists()).await {
            Ok(false) => Ok(()),
            _ => Err(only_at_socket(format!("turn the existing file {path} into a disk"))),
        }
    }

    /// Fails unless the caller may create or write `path`. The daemon opens such a path again and again, so no other
    /// account may be able to redirect it.
    pub async fn check_writable(&self, caller: &Caller, path: &str) -> Result<(), ApiError> {
        if caller.is_at_socket {
            return Ok(());
        }
        match path_job::is_protected(path, self.locate(path)?).await? {
            true => Ok(()),
            false => Err(only_at_socket(format!(
                "write {path}, because it contains a link or other accounts can change it"
            ))),
        }
    }

    /// Fails unless a backup target may use `path` as its SSH key or its list of known hosts.
    pub fn check_ssh_file(&self, path: &str) -> Result<(), ApiError> {
        // rclone expands variables in these paths.
        if below(&self.ssh, path.as_ref()).is_some() && !path.contains('$') {
            return Ok(());
        }
        let what = format!(
            "a backup target cannot use {path:?}, which is no plain path below {}",
            self.ssh.display()
        );
        Err(ApiError::new(ErrorKind::Forbidden, what)
            .hint("put the file there on every host, or set paths.ssh in holdfast.toml"))
    }

    /// Splits `path` into an allowed folder and the rest. It reads no file, so a refusal reveals nothing.
    fn locate(&self, path: &str) -> Result<Place, ApiError> {
        let split = |folder: &PathBuf| {
            Some(Place { folder: folder.clone(), rest: below(folder, path.as_ref())?.to_owned() })
        };
        self.allowed.iter().find_map(split).ok_or_else(|| {
            only_at_socket(format!("use {path}")).hint(
                "use that host's own command line, or add the folder to paths.allowed in its holdfast.toml",
            )
        })
    }
}

/// Opens the file of a [`HeldFile`]. Only its job may call this.
pub(crate) fn open_file(path: &str, place: Option<&Place>) -> Result<File, ApiError> {
    open_path(path, place, false)
}

/// Opens a folder. Only a job may call this.
pub(crate) fn open_folder(path: &str, place: Option<&Place>) -> Result<File, ApiError> {
    open_path(path, place, true)
}

/// Does the work of [`HostPaths::resolve`]. Only a job may call this.
pub(crate) fn resolve(path: &str, place: Option<&Place>) -> Result<(String, bool), ApiError> {
    let file = open_folder(path, place).or_else(|_| open_file(path, place))?;
    let describe = || {
        let mut real = fs::read_link(descriptor_path(&file))?;
        if let Some(Place { folder, .. }) = place {
            // The allowed folder may be a link itself, and its target is not allowed by name.
            real = folder.join(real.strip_prefix(folder.canonicalize()?).map_err(io::Error::other)?);
        }
        io::Result::Ok((real.to_string_lossy().into_owned(), file.metadata()?.is_dir()))
    };
    describe().map_err(|error| path_job::unreadable(path, error))
}

/// Opens a file or block device for reading, or a folder if `is_folder` is set. With a `place`, which is an allowed folder
/// and the rest of the path, the path must not lead out of that folder.
fn open_path(path: &str, place: Option<&Place>, is_folder: bool) -> Result<File, ApiError> {
    // Returns `None` if the path leads out of the folder, which `openat2` reports as `EXDEV`. The path is first only
    // resolved, and is really opened once its type is known.
    let open = || {
        // `O_PATH` has no effect on a pipe or a device. Opening a watchdog would arm it.
        let flags = OFlags::PATH | OFlags::CLOEXEC;
        let mode = Mode::empty();
        let found = File::from(match place {
            None => rustix::fs::open(path, flags, mode)?,
            Some(Place { folder, rest }) => {
                // The rest is empty for the allowed folder itself.
                let rest = Path::new(".").join(rest);
                let inside = ResolveFlags::BENEATH | ResolveFlags::NO_MAGICLINKS;
                match rustix::fs::openat2(rustix::fs::open(folder, flags, mode)?, rest, flags, mode, inside) {
                    Err(rustix::io::Errno::XDEV) => return Ok(None),
                    found => found?,
                }
            }
        });

        match found.metadata()?.file_type() {
            kind if is_folder && kind.is_dir() => File::open(descriptor_path(&found)).map(Some),
            _ if is_folder => Err(io::ErrorKind::NotADirectory.into()),
            // Another host can create a device file on a share.
            kind if kind.is_block_device() && place.is_some() => Ok(None),
            kind if kind.is_block_device() || kind.is_file() => File::open(descriptor_path(&found)).map(Some),
            _ => Err(io::Error::other("it is neither a file nor a block device")),
        }
    };

    let opened = open().map_err(|error| {
        ApiError::new(ErrorKind::Invalid, format!("{path}: {error}"))
            .hint("the file must be on the host that receives the request")
    })?;
    opened.ok_or_else(|| only_at_socket(format!("read {path}, which leads out of its folder")))
}

/// Returns the refusal of an `action` that needs the Unix socket.
pub fn only_at_socket(action: String) -> ApiError {
    ApiError::new(ErrorKind::Forbidden, format!("a request over the network cannot {action}"))
        .hint("use that host's own command line")
}

/// Returns a path by which the daemon and its jobs reach a file that this process has open.
pub fn descriptor_path(file: &File) -> String {
    format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd())
}

fn below<'a>(folder: &Path, path: &'a Path) -> Option<&'a Path> {
    path.strip_prefix(folder)
        .ok()
        .filter(|rest| rest.components().all(|part| matches!(part, Component::Normal(_))))
}

/// Returns true if `rest` has no links, and only root and the daemon can change its existing parts and `folder`.
pub(crate) fn is_protected(folder: &Path, rest: &Path) -> bool {
    let is_ours = |found: fs::Metadata| {
        (found.is_dir() || found.is_file())
            && [0, rustix::process::geteuid().as_raw()].contains(&found.uid())
            && found.mode() & WRITABLE_BY_OTHERS == 0
    };
    let mut path = folder.to_owned();
    fs::metadata(folder).is_ok_and(is_ours)
        && rest.components().all(|part| {
            path.push(part);
            fs::symlink_metadata(&path).map_or_else(|error| error.kind() == io::ErrorKind::NotFound, is_ours)
        })
}
