//! A disk as an operator names it.

use crate::size::{self, SizeError};
use holdfast_types::BLOCK_BYTES;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use thiserror::Error;

/// Minimum disk size, enough for the journal, metadata and some data.
pub const MIN_DISK_BYTES: u64 = 1 << 30;

/// A disk as specified by the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiskSpec {
    /// A block device or a file.
    pub path: PathBuf,
    /// Size in bytes of the file to create if it does not exist.
    pub size: Option<u64>,
}

/// An error in parsing a `DiskSpec`.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum DiskSpecError {
    /// The path is empty.
    #[error("specify a disk as PATH, or as PATH:SIZE to create a file")]
    NoPath,
    /// The text after the colon is not a valid size.
    #[error(transparent)]
    Size(#[from] SizeError),
    /// The size is below `MIN_DISK_BYTES`.
    #[error("{0} is too small for a disk; the minimum is 1 GiB")]
    TooSmall(String),
}

impl FromStr for DiskSpec {
    type Err = DiskSpecError;
    fn from_str(text: &str) -> Result<Self, DiskSpecError> {
        // Device paths may contain colons (`/dev/disk/by-path/…`), so never split a path that exists.
        let split =
            text.rsplit_once(':').filter(|(_, after)| !after.contains('/') && !Path::new(text).exists());
        let (path, size) = match split {
            Some((path, after)) => (path, Some(size::parse(after)?)),
            None => (text, None),
        };
        if path.is_empty() {
            return Err(DiskSpecError::NoPath);
        }
        if let Some(bytes) = size.filter(|s| *s < MIN_DISK_BYTES) {
            return Err(DiskSpecError::TooSmall(size::show(bytes)));
        }
        let size = size.map(|s| s / BLOCK_BYTES as u64 * BLOCK_BYTES as u64);
        Ok(Self { path: path.into(), size })
    }
}
