//! Errors from opening, creating or using a disk. Each message is one line that tells the operator what is
//! wrong and what to do. Failures of individual requests use [`holdfast_types::DiskFault`] instead.

use holdfast_types::Size;
use std::{
    fmt, io,
    path::{Path, PathBuf},
};
use thiserror::Error;

/// A disk error with the path of the affected disk.
#[derive(Debug, Error)]
pub struct DiskError {
    /// The file or device. Empty if the error concerns no particular disk.
    pub path: PathBuf,
    /// The cause. It is part of this error's message, so it is not also exposed as the source.
    pub kind: DiskErrorKind,
}

/// The cause of a [`DiskError`].
#[derive(Debug, Error)]
pub enum DiskErrorKind {
    /// There is no such file.
    #[error("does not exist; check the path, or create it first")]
    Missing,
    /// Another process holds the disk.
    #[error(
        "is in use by another process, such as a second daemon, or is mounted; check that this is the right \
         disk"
    )]
    Busy,
    #[error("is one path of a multipath device; use that device, which `multipath -ll` names")]
    MultipathPath,
    #[error("cannot be examined or wiped ({0}); check that util-linux is installed")]
    Signatures(String),
    /// The file system does not support O_DIRECT.
    #[error(
        "is on a file system without O_DIRECT (tmpfs, some network file systems); use ext4, xfs or a block \
         device"
    )]
    NoDirect,
    #[error("is read-only; make it writable, or use another one")]
    ReadOnly,
    /// This process lacks permission to open the disk.
    #[error("cannot be opened by this user; run as root or grant access")]
    Permission,
    /// The path is neither a regular file nor a block device.
    #[error("is neither a regular file nor a block device; check the path")]
    WrongType,
    /// The size is not a positive multiple of the block size.
    #[error("has {size} bytes, which is not a positive multiple of 4096; give it another size")]
    BadSize { size: u64 },
    /// The file already exists.
    #[error("already exists and was not overwritten; choose another path")]
    Exists,
    /// The file system has too little free space for the file.
    #[error(
        "needs {}, but its file system has only {} free; free some space, or choose a smaller size",
        Size(*.need),
        Size(*.free)
    )]
    NoSpace {
        /// Required space in bytes.
        need: u64,
        /// Free space in bytes.
        free: u64,
    },
    /// The file system cannot hold the whole of a sparse file. Sizes are in bytes.
    #[error(
        "is a sparse file with {} of holes, but its file system has only {} free; free some space, or use a \
         smaller file",
        Size(*.holes),
        Size(*.free)
    )]
    HolesTooLarge { holes: u64, free: u64 },
    /// The file is sparse, and its file system does not support fallocate(2).
    #[error(
        "is a sparse file, and its file system cannot reserve space; write zeros to the whole file, or use \
         ext4, xfs or a block device"
    )]
    HolesUnfillable,
    /// A range extends beyond the end of the disk.
    #[error("has {size} bytes, but a range ends at byte {end}")]
    OutOfRange {
        /// The end offset of the range.
        end: u64,
        /// The size of the disk in bytes.
        size: u64,
    },
    /// io_uring was requested, but the kernel refuses it.
    #[error("io_uring is refused by the kernel ({0}); set HOLDFAST_IO=threads")]
    NoUring(io::Error),
    /// `HOLDFAST_IO` has an unknown value.
    #[error("HOLDFAST_IO is {0:?}; it must be one of auto, uring, threads")]
    BadSetting(String),
    /// Any other operating system error.
    #[error("cannot {doing}: {source}; check the kernel log")]
    Os {
        /// The operation that failed.
        doing: &'static str,
        source: io::Error,
    },
}

impl fmt::Display for DiskError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.path.as_os_str().is_empty() {
            write!(f, "{}", self.kind)
        } else {
            write!(f, "{} {}", self.path.display(), self.kind)
        }
    }
}

impl DiskError {
    pub(crate) fn new(path: &Path, kind: DiskErrorKind) -> Self {
        Self { path: path.to_path_buf(), kind }
    }

    /// Converts the error of an open(2) with O_DIRECT.
    pub(crate) fn opening(path: &Path, source: io::Error) -> Self {
        match source.raw_os_error() {
            Some(libc::EINVAL) => Self::new(path, DiskErrorKind::NoDirect),
            _ => Self::os(path, "open it", source),
        }
    }

    /// Converts an operating system error, using a specific error kind where one applies.
    pub(crate) fn os(path: &Path, doing: &'static str, source: io::Error) -> Self {
        let kind = match source.raw_os_error() {
            Some(libc::ENOENT) => DiskErrorKind::Missing,
            Some(libc::EBUSY) => DiskErrorKind::Busy,
            Some(libc::EROFS) => DiskErrorKind::ReadOnly,
            Some(libc::EACCES | libc::EPERM) => DiskErrorKind::Permission,
            Some(libc::EEXIST) => DiskErrorKind::Exists,
            Some(libc::EISDIR) => DiskErrorKind::WrongType,
            _ => DiskErrorKind::Os { doing, source },
        };
        Self::new(path, kind)
    }
}
