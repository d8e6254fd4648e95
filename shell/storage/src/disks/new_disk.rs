//! Parses disk arguments (`PATH` or `PATH:SIZE`) and protects existing data on the disks.
//!
//! Only a [`ClaimedDisk`] can be wiped, and it holds the disk's lock from before the checks until after the
//! wipe.

use holdfast_api::disk_spec::{DiskSpec, MIN_DISK_BYTES};
use holdfast_api::size::{self};
use holdfast_disk::{DiskError, DiskErrorKind, OpenDisk};
use holdfast_host::config::LocalDisk;
use holdfast_host::random_u128;
use holdfast_store::DiskIdentity;
use holdfast_store::format::superblock::{SUPERBLOCK_OFFSETS, Superblock, SuperblockError};
use holdfast_types::{BLOCK_BYTES, DiskId};
use std::path::PathBuf;
use std::{fs, io};
use thiserror::Error;

/// Number of bytes at the start of a disk that must be blank, and that a wipe clears besides all signatures.
const HEAD_BYTES: usize = 1 << 20;
/// Returns a new random disk ID.
pub fn new_disk_id() -> DiskId {
    DiskId(random_u128())
}

/// Error for a disk that cannot be used.
#[derive(Debug, Error)]
#[error("disk {}: {reason}", path.display())]
pub struct DiskRefused {
    pub path: PathBuf,
    pub reason: RefusedReason,
}

/// The reason why a disk cannot be used.
#[derive(Debug, Error)]
pub enum RefusedReason {
    /// The path does not exist and no size was given.
    #[error("does not exist; name a device, or add a size to create a file, like {example}:100G")]
    Missing {
        /// The path, shown in the example of the error message.
        example: String,
    },
    /// The path is neither a block device nor a regular file.
    #[error("is neither a block device nor a file; check the path")]
    WrongType,
    /// The disk holds foreign data, with these types of signatures.
    #[error(
        "holds data already{}; use another disk, or use `wipe` to destroy that data",
        if .0.is_empty() { String::new() } else { format!(" ({})", .0.join(", ")) }
    )]
    HoldsData(Vec<String>),
    /// A Holdfast host has formatted the disk.
    #[error(
        "holds data already, as disk {} of host {} in cluster {}; use another disk, or use `wipe` to \
         destroy that data",
        .0.disk, .0.host, .0.cluster
    )]
    Owned(Box<DiskIdentity>),
    /// A build with another disk format has formatted the disk.
    #[error(
        "holds data already, in Holdfast's format version {0}, which this build does not read; use another disk, \
         or use `wipe` to destroy that data"
    )]
    OtherFormat(u16),
    /// The disk has a LUKS header, behind which a disk of this cluster may lie.
    #[error(
        "holds an encrypted LUKS device that is locked; nothing was written; unlock it and use its device in /dev/mapper, \
         as \"Encrypt the disks\" in the manual describes"
    )]
    Locked,
    /// The disk is mounted, or another process holds its lock.
    #[error(
        "is in use by a Holdfast daemon or another process, or is mounted; nothing was written, use another disk"
    )]
    InUse,
    /// The disk was written to between `init` or `join` and the daemon's first start.
    #[error(
        "was empty when this host was set up, but holds data now and is not formatted; put an empty disk at this path and \
         start the daemon again"
    )]
    UsedSinceSetup,
    /// The daemon's unit cannot write in this folder.
    #[error(
        "is below {0}, which holdfast.service makes read-only (ProtectSystem); use a folder such as /srv"
    )]
    Protected(&'static str),
    #[error("is below {0}, which a reboot empties; use a folder such as /srv")]
    Volatile(&'static str),
    #[error("is a loop device whose file was deleted, so a reboot would lose its data; use another disk")]
    FileDeleted,
    /// The file exists with a different size.
    #[error("exists with {have}, not {want}; omit the size to use it as it is")]
    OtherSize {
        /// The actual size.
        have: String,
        /// The requested size.
        want: String,
    },
    /// The disk is smaller than `MIN_DISK_BYTES`.
    #[error("has {0}; the minimum for a disk is 1 GiB")]
    TooSmall(String),
    /// The disk could not be created or opened.
    #[error("{0}")]
    Unusable(DiskErrorKind),
    /// The disk could not be read or written.
    #[error("{0}; check the path and the kernel log")]
    Io(#[from] io::Error),
}

/// The kind of data on a disk, judged by its signatures and its first `HEAD_BYTES` bytes.
#[derive(Debug)]
enum Content {
    Blank,
    Holdfast(DiskIdentity),
    /// A Holdfast disk with this format version, which this build does not read.
    OtherFormat(u16),
    Other(Vec<String>),
}

/// A disk that [`DiskSpec::claim`] found suitable. An existing device or file stays locked until this value
/// is dropped.
#[derive(Debug)]
pub struct ClaimedDisk {
    spec: DiskSpec,
    /// The locked disk and the kind of data on it. `None` for a file that did not exist.
    existing: Option<(OpenDisk, Content)>,
}

/// Locks and checks the disk, and writes nothing. Accepts a disk with data only if `wipe` is set.
pub fn claim(spec: &DiskSpec, wipe: bool) -> Result<ClaimedDisk, DiskRefused> {
    if holdfast_host::system::unit::is_inside() {
        check_for_unit(spec)?;
    }
    let existing = lock_and_check(spec, wipe).map_err(|reason| refused(spec, reason))?;
    Ok(ClaimedDisk { spec: spec.clone(), existing })
}

/// Checks that the packaged unit would let the daemon write the disk, and would find it after a reboot.
pub fn check_for_unit(spec: &DiskSpec) -> Result<(), DiskRefused> {
    let protected = holdfast_host::system::unit::protected_folder(&spec.path).map(RefusedReason::Protected);
    let volatile = || holdfast_host::system::unit::volatile_folder(&spec.path).map(RefusedReason::Volatile);
    protected.or_else(volatile).map_or(Ok(()), |reason| Err(refused(spec, reason)))
}

fn refused(spec: &DiskSpec, reason: impl Into<RefusedReason>) -> DiskRefused {
    DiskRefused { path: spec.path.clone(), reason: reason.into() }
}

/// Opens and locks the device or file, and checks that it can become a disk. Existing data is refused unless `wipe` is
/// set. Returns `None` for a file that is still to be created.
fn lock_and_check(spec: &DiskSpec, wipe: bool) -> Result<Option<(OpenDisk, Content)>, RefusedReason> {
    let disk = match OpenDisk::open(&spec.path).map_err(|error| error.kind) {
        Ok(disk) => disk,
        Err(DiskErrorKind::Missing) if spec.size.is_some() => return Ok(None),
        Err(DiskErrorKind::Missing) => {
            return Err(RefusedReason::Missing { example: spec.path.display().to_string() });
        }
        Err(DiskErrorKind::WrongType) => return Err(RefusedReason::WrongType),
        Err(DiskErrorKind::Busy) => return Err(RefusedReason::InUse),
        Err(other) => return Err(RefusedReason::Unusable(other)),
    };
    if disk.has_deleted_file() {
        return Err(RefusedReason::FileDeleted);
    }

    let have = disk.size();
    if let Some(want) = spec.size.filter(|s| *s != have) {
        return Err(RefusedReason::OtherSize { have: size::show(have), want: size::show(want) });
    }
    if have < MIN_DISK_BYTES {
        return Err(RefusedReason::TooSmall(size::show(have)));
    }

    // Nobody can check what a locked device holds, so even `wipe` does not accept it.
    let unusable = |error: DiskError| RefusedReason::Unusable(error.kind);
    if holdfast_disk::contains_luks(&spec.path).map_err(unusable)? {
        return Err(RefusedReason::Locked);
    }

    let signatures = holdfast_disk::signatures(&spec.path).map_err(unusable)?;
    match content(&disk.read_head(HEAD_BYTES)?, signatures) {
        // LUKS2 works with its second header alone.
        Content::Other(signatures) if signatures.iter().any(|it| it == "crypto_LUKS") => {
            Err(RefusedReason::Locked)
        }
        Content::Holdfast(owner) if !wipe => Err(RefusedReason::Owned(Box::new(owner))),
        Content::OtherFormat(version) if !wipe => Err(RefusedReason::OtherFormat(version)),
        Content::Other(signatures) if !wipe => Err(RefusedReason::HoldsData(signatures)),
        content => Ok(Some((disk, content))),
    }
}

impl ClaimedDisk {
    /// Returns the id in the disk's superblock, if a Holdfast host formatted it.
    pub fn formatted_as(&self) -> Option<DiskId> {
        match &self.existing {
            Some((_, Content::Holdfast(identity))) => Some(identity.disk),
            _ => None,
        }
    }

    /// Creates the file, or fills the holes of an existing one, and returns the absolute path. `progress`
    /// receives the bytes reserved so far for a new file.
    pub fn allocate(&self, progress: &mut dyn FnMut(u64)) -> Result<PathBuf, DiskRefused> {
        let spec = &self.spec;
        let path = std::path::absolute(&spec.path).map_err(|e| refused(spec, e))?;
        let unusable = |error: DiskError| refused(spec, RefusedReason::Unusable(error.kind));
        if let Some((disk, _)) = &self.existing {
            holdfast_disk::fill_holes(disk, &path).map_err(unusable)?;
            // Some file systems have no modes. Their mount options decide instead.
            if let Err(error) = make_private(&path) {
                tracing::warn!(path = %path.display(), %error, "other accounts may be able to read this disk file");
            }
        } else if let Some(size) = spec.size {
            if let Some(parent) = path.parent() {
                fs::create_dir_all(parent).map_err(|e| refused(spec, e))?;
            }
            holdfast_disk::create_file(&path, size, progress).map_err(unusable)?;
            // Only opening the file shows whether its file system suits the daemon.
            claim(&self.spec, false).inspect_err(|_| _ = fs::remove_file(&path))?;
        }
        Ok(path)
    }

    /// Destroys the disk's content, if it has any, and releases the lock. Call it after every check has
    /// passed.
    pub fn wipe(self) -> Result<(), DiskRefused> {
        match &self.existing {
            None | Some((_, Content::Blank)) => Ok(()),
            Some((disk, _)) => {
                let erased = holdfast_disk::erase_signatures(&self.spec.path);
                erased.map_err(|error| refused(&self.spec, RefusedReason::Unusable(error.kind)))?;
                disk.clear_head(HEAD_BYTES).map_err(|e| refused(&self.spec, e))
            }
        }
    }
}

/// Closes a file that the operator created to all but its owner. The mode of a device is left to udev.
fn make_private(path: &std::path::Path) -> std::io::Result<()> {
    use std::os::unix::fs::PermissionsExt;
    if fs::metadata(path)?.is_file() {
        fs::set_permissions(path, fs::Permissions::from_mode(holdfast_atomic::PRIVATE))?;
    }
    Ok(())
}

/// Refuses a disk that was written to after `init` or `join` checked it. Another host may have taken it, or a
/// reboot may have renamed the devices. `resumes` is set if an earlier start may have begun to format the
/// disk.
pub(crate) fn check_still_unused(disk: &LocalDisk, resumes: bool) -> Result<(), DiskRefused> {
    let spec = DiskSpec { path: disk.path.clone(), size: None };
    match claim(&spec, true)?.existing.map(|(_, content)| content) {
        Some(Content::Blank) => Ok(()),
        Some(Content::Holdfast(identity)) if identity.disk == disk.id => Ok(()),
        Some(Content::Other(_)) if resumes => Ok(()),
        _ => Err(refused(&spec, RefusedReason::UsedSinceSetup)),
    }
}

fn content(head: &[u8], signatures: Vec<String>) -> Content {
    match Superblock::newest(&SUPERBLOCK_OFFSETS.map(|offset| &head[offset as usize..][..BLOCK_BYTES])) {
        Ok(superblock) => Content::Holdfast(superblock.identity),
        Err(SuperblockError::Version(version)) => Content::OtherFormat(version),
        Err(_) if signatures.is_empty() && head == vec![0; head.len()] => Content::Blank,
        Err(_) => Content::Other(signatures),
    }
}
