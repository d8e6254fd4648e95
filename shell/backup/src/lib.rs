//! Backups of disks in restic's repository format, in a folder, on an SFTP or REST server, or in an S3 bucket.
//!
//! A listed backup is complete, and plain `restic` can restore it (docs/formats.md, "Backups"). Several hosts
//! may use one repository at the same time. The crate knows nothing of volumes, schedules or retention.
//!
//! Every call blocks. Do not use or drop a [`Repository`] inside an asynchronous task.
//! docs/design/backups.md#the-repository explains the design.

#![forbid(unsafe_code)]

mod cache;
mod check;
mod chunks;
mod folder;
mod gate;
mod keys;
mod layout;
mod lock;
mod plan;
mod random_access;
mod rclone;
mod read;
mod reader;
mod repository;
mod rest;
mod site;
mod space;
mod storage;
mod survey;
mod transport;
mod uploads;
mod write;

use std::io;
use std::ops::Range;
use std::sync::Arc;

pub use holdfast_backup_core::{
    Backup, Disk, Error, ErrorKind, Findings, Manifest, Options, PART_BYTES, Reading, Statistics, Target,
    check_location, ranges,
};
pub use lock::Access;
pub use random_access::RandomAccess;
pub use reader::{Piece, Reader};
pub use repository::{Repository, Settings};
pub use survey::BadPacks;

/// A disk that does not change while it is read. Several threads call it at the same time.
pub trait DiskReader: Send + Sync {
    /// Fills the whole buffer, which has at most [`PART_BYTES`].
    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<()>;
    /// Returns false only if the whole range reads as zeros. The range has at most 1 GiB.
    fn has_data(&self, offset: u64, len: u64) -> io::Result<bool>;
}

/// The destination of a restore. It must read as zeros at first, because zeros are not written.
pub trait DiskWriter {
    /// Writes at most [`PART_BYTES`]. Offsets ascend.
    fn write_at(&mut self, offset: u64, data: &[u8]) -> io::Result<()>;
}

/// A request for a backup.
#[derive(Clone)]
pub struct NewBackup {
    /// Name of the machine or volume, and of the backup's top folder.
    pub name: String,
    /// Identity of the machine or volume. It distinguishes machines or volumes that have the same name.
    pub owner: String,
    /// Identity of the disks' content. It must never be used for other content, because a backup resumes
    /// from the checkpoints that have the same source.
    pub source: String,
    /// Time of the content, in seconds since 1970.
    pub created: u64,
    /// Place in the order of backups. Times cannot give that order, because a clock may have been wrong.
    pub sequence: u64,
    /// Text for the manifest, usually JSON. It is stored unchanged.
    pub description: String,
    /// ID of an earlier backup. It is ignored if it is missing, or has another name or owner.
    pub parent: Option<String>,
    pub disks: Vec<NewDisk>,
}

/// A disk in a request for a backup.
#[derive(Clone)]
pub struct NewDisk {
    /// Name of the disk. The parent's content is reused only if its disk at this position has this name.
    pub name: String,
    pub size: u64,
    pub reader: Arc<dyn DiskReader>,
    /// Byte ranges that may differ from the parent, in any order. `None` means all.
    pub changed: Option<Vec<Range<u64>>>,
    /// Ascending byte ranges that the cluster has lost. They are not read, and the manifest lists them.
    pub missing: Vec<Range<u64>>,
}

#[cfg(test)]
mod tests;
