//! The jobs that the daemon gives to a worker, and the worker's reports. Exports are NBD export names on the daemon's
//! trusted socket.

use holdfast_api::tasks::Progress;
use holdfast_backup_core::site::StoredSite;
use holdfast_backup_core::{Error, Reading, Target};
use holdfast_cluster::{RestorePoint, RestoreState};
use holdfast_types::ExtentIndex;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeSet;
use std::ops::Range;

/// The first line of a worker's input.
#[derive(Serialize, Deserialize)]
pub struct Assignment<J> {
    pub job: J,
    pub priority: Priority,
}

/// A worker's CPU priority.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub enum Priority {
    /// The priority of the guests, for work that a request waits for. A starved worker would miss the request's
    /// timeout, and its backup target would be blamed.
    Normal,
    /// A tenth of the share of [`Priority::Normal`], for work in the background. Under systemd, all jobs of a host
    /// divide the share of one guest.
    Low,
}

/// The work of one `holdfast worker`.
#[derive(Serialize, Deserialize)]
pub enum VolumeJob {
    /// Result: `()`.
    Rollback(Vec<VolumeRollback>),
    /// Compares like a rollback, but writes nothing. Result: for each volume, the bytes that the rollback would add
    /// to a copy, by segment index, as `Vec<BTreeMap<u32, u64>>`.
    MeasureRollback(Vec<VolumeRollback>),
    /// Reads extents of one segment. Result: those that hold only zeros, in the same order, as `Vec<ExtentIndex>`.
    FindZeros { export: String, segment: u32, extents: Vec<ExtentIndex> },
    /// Overwrites the first blocks of these exports, one after the other. Result: `()`.
    WriteTestData(Vec<String>),
}

/// The work of one `holdfast-backup-worker`.
#[derive(Serialize, Deserialize)]
pub enum RepositoryJob {
    /// Serves a backup on the standard input, a socket. Result: `()` when it is open, and later the first damage.
    Serve { target: Target, backup: String, protocol: Protocol },
    /// Runs an operation, given the packs that are known to be bad. Result: [`Ended`].
    Run(Target, Operation, BTreeSet<String>),
}

/// The protocol that a worker speaks with its client.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub enum Protocol {
    Nbd,
    /// See [`holdfast_api::backup_files`].
    Files,
}

/// The end of an operation on a repository that could be opened.
#[derive(Serialize, Deserialize)]
pub struct Ended<T> {
    pub result: Result<T, Error>,
    /// Damage that the operation has met without failing.
    pub bypassed: Option<String>,
    /// True if several backups may share that damage.
    pub is_shared: bool,
    /// The packs that it has newly found to have wrong content.
    pub bad_packs: BTreeSet<String>,
    pub unlocked: Option<holdfast_backup_core::UnlockedKey>,
}

/// The return of one volume to a snapshot.
#[derive(Clone, Serialize, Deserialize)]
pub struct VolumeRollback {
    /// The export to write.
    pub volume: String,
    /// The export with the volume's current content.
    pub current: String,
    /// The export with the wanted content. It reads as zeros after its end.
    pub wanted: String,
    /// The byte ranges in which the two may differ.
    pub changed: Vec<Range<u64>>,
    /// The ascending byte ranges that are lost in the current content.
    pub lost_in_current: Vec<Range<u64>>,
    /// The ascending byte ranges that are lost in the wanted content. The worker skips them, and the daemon makes them
    /// unreadable.
    pub lost_in_wanted: Vec<Range<u64>>,
}

/// An operation on a backup repository. The comment of each variant names the type of its result.
#[derive(Serialize, Deserialize)]
pub enum Operation {
    /// Opens the repository, or creates it if `is_new`. Returns its ID and its backups: `(String, Vec<Backup>)`.
    Connect { is_new: bool },
    /// Only opens the repository. Returns its ID: `String`.
    Open,
    /// Lets another password open the repository. Returns `bool`, which is false if it did so already.
    AddPassword(Box<Target>),
    /// Restores the reserve, and returns the bytes that the repository uses: `u64`.
    Measure,
    /// Returns the backups, and the error of each withheld snapshot file by its ID: `(Vec<Backup>, BTreeMap<String,
    /// Error>)`.
    ListReadable,
    /// Returns a backup's `Manifest`.
    Manifest { backup: String },
    /// Returns the byte ranges of each disk that a restore may write: `Vec<Vec<Range<u64>>>`.
    ///
    /// It reads all data of the disks at the positions `checked`, and fails if some of that is damaged.
    DataRanges { backup: String, checked: Vec<usize> },
    /// Stores a backup, and returns `(Backup, Statistics)`.
    Store(Box<Source>),
    /// Writes each disk to its export: `RestorePoint`.
    Restore { backup: String, disks: Vec<RestoredDisk>, state: Box<RestoreState> },
    /// Reads a backup back, and compares its disks with exports if there are any: `()`.
    Verify { backup: String, expected: Option<Vec<ExpectedDisk>> },
    /// Removes backups, and returns `()`.
    Forget { backups: Vec<String> },
    /// Prunes the repository, and returns the bytes that it uses afterwards, and any warning: `(u64, Option<String>)`.
    Prune { is_now: bool },
    /// Checks the repository, and returns `Findings`.
    Check {
        reading: Reading,
        /// True if the target has known damage. This host's good copy of a file must not hide damage that another host has
        /// found.
        is_damaged: bool,
    },
    /// Stores the cluster's description, unless the repository has it: `()`.
    StoreSite(StoredSite),
    /// Returns an `Inventory`. `Repository::inventory` in `shell/backup` explains the fields.
    Inventory { before: u64, avoided: BTreeSet<String> },
}

/// The content of a new backup. See `NewBackup` in `shell/backup`.
#[derive(Serialize, Deserialize)]
pub struct Source {
    pub name: String,
    pub owner: String,
    pub source: String,
    pub created: u64,
    pub sequence: u64,
    pub description: String,
    pub parent: Option<String>,
    pub disks: Vec<SourceDisk>,
}

/// A disk of a new backup. See `NewDisk` in `shell/backup`.
#[derive(Serialize, Deserialize)]
pub struct SourceDisk {
    pub name: String,
    pub export: String,
    pub changed: Option<Vec<Range<u64>>>,
    pub missing: Vec<Range<u64>>,
    /// Ascending byte ranges that are known to read as zeros.
    pub empty: Vec<Range<u64>>,
}

/// A disk of a backup, with the volume that gets its content.
#[derive(Serialize, Deserialize)]
pub struct RestoredDisk {
    pub position: usize,
    pub export: String,
    /// False if the volume reads as zeros. Otherwise only the blocks that differ are written.
    pub has_content: bool,
}

/// A snapshot with which a disk of a backup is compared.
#[derive(Serialize, Deserialize)]
pub struct ExpectedDisk {
    pub export: String,
    /// Ascending byte ranges that are known to read as zeros.
    pub empty: Vec<Range<u64>>,
}

/// A line of the worker's output.
#[derive(Serialize, Deserialize)]
pub enum Report {
    Progress(Progress),
    /// A point from which a restore can continue.
    Restored(RestorePoint),
    Done(Result<Value, Error>),
}

/// The part of a backup's description that a worker needs to find a guest's files.
#[derive(Default, Serialize, Deserialize)]
pub struct GuestDevices {
    /// The name of each disk, even an excluded one, by its name in Linux, such as `vdb`. Uncertain names are absent.
    #[serde(default)]
    pub devices: std::collections::BTreeMap<String, String>,
}
