//! The error of all operations: a kind to match on, and a message for an operator. No message has a secret.

use alloc::format;
use alloc::string::String;
use core::fmt;

use serde::{Deserialize, Serialize};

/// The party at fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ErrorKind {
    /// The location, the credentials or the request is not valid.
    Invalid,
    /// The location has no repository.
    NoRepository,
    /// The location has a repository, where a new one was to be created.
    Exists,
    /// The location has another repository than the expected one.
    WrongRepository,
    WrongPassword,
    /// Another program has locked the repository, or has removed this job's lock.
    Locked,
    /// The repository has no backup with this ID.
    NoBackup,
    /// The repository's storage failed, is full or is unreachable.
    Storage,
    /// A listing has timed out. This host keeps what it has downloaded, so a retry gets further.
    Unfinished,
    /// The repository's content is missing or wrong.
    Damaged,
    /// The caller's reader or writer failed.
    Disk,
    /// The backup is intact, but differs from the expected disks.
    Differs,
}

/// A failed operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Error {
    pub kind: ErrorKind,
    pub message: String,
}

impl Error {
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into() }
    }

    pub fn damaged(detail: impl fmt::Display) -> Self {
        Self::new(ErrorKind::Damaged, format!("the repository is damaged: {detail}"))
    }

    pub fn disk(action: &str, disk: &str, offset: u64, cause: impl fmt::Display) -> Self {
        Self::new(ErrorKind::Disk, format!("cannot {action} disk {disk} at offset {offset}: {cause}"))
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl core::error::Error for Error {}

pub type Result<T> = core::result::Result<T, Error>;
