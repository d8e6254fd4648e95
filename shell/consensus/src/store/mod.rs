//! The control plane's durable state: vote, log and snapshot. Each host has one redb database, mirrored in
//! two files and written by one thread.
//!
//! The unpurged log, which snapshots keep short, is also held in memory. Reads therefore never wait for the
//! disk, and an entry is readable before it is flushed, as openraft requires.

mod content;
mod database;
mod log;
mod monitor;
mod pair;
mod rewrite;
mod writer;

pub(crate) use content::{Loaded, StoredSnapshot};
pub(crate) use log::LogStore;
pub(crate) use monitor::{SLOW_WRITE, WriteMonitor};
pub(crate) use pair::{Pair, open, put_both_aside};
pub(crate) use rewrite::{Rewritten, rewrite};
pub(crate) use writer::Writer;

use holdfast_types::HostId;
use std::path::PathBuf;
use thiserror::Error;

/// A report of a damaged database file that was moved aside.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DatabaseDamage {
    /// Description of the damage.
    pub what: String,
    /// The path to which the damaged file was moved.
    pub kept: PathBuf,
}

/// The reason why the control plane's database could not be opened.
#[derive(Debug, Error)]
pub enum StoreError {
    /// The operating system returned an error.
    #[error("control plane database {path}: {source}")]
    Io { path: PathBuf, source: std::io::Error },
    /// Another process has the database open.
    #[error("control plane database {path} is in use: another daemon is using this data directory")]
    InUse { path: PathBuf },
    /// The database's content is damaged.
    #[error(
        "control plane database {path} is damaged ({what}); if the cluster has other hosts, the daemon sets \
         it aside at startup and waits to be readmitted"
    )]
    Corrupt {
        path: PathBuf,
        /// Description of the damage.
        what: String,
    },
    /// The database has a format version that this build does not support.
    #[error(
        "control plane database {path} has format version {found}, but this program supports {known}: use the \
         Holdfast version that wrote it"
    )]
    UnknownVersion {
        path: PathBuf,
        /// The version found in the database.
        found: u32,
        /// The version that this build supports.
        known: u32,
    },
    /// The database belongs to another host.
    #[error("control plane database {path} belongs to host {found}, not to host {expected}")]
    OtherHost {
        path: PathBuf,
        /// The host recorded in the database.
        found: HostId,
        /// The host that tried to open the database.
        expected: HostId,
    },
}

#[cfg(test)]
mod tests;
