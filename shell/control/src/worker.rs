//! Runs a worker process (see shell/node), and names the exports that it uses.

use crate::services::Services;
use holdfast_api::tasks::Progress;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_backup::{Error, ErrorKind as BackupError, Target};
use holdfast_cluster::{ClusterMap, TaskId};
use holdfast_engine::Input;
use holdfast_types::{ExtentIndex, SnapshotId, VolumeId};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::time::timeout;

/// The daemon's own program. This path still works after an upgrade has replaced the file.
const PROGRAM: &str = "/proc/self/exe";
/// Time without progress after which a worker is killed. Its target may be a share that never answers again.
const STALL_TIMEOUT: Duration = Duration::from_secs(3600);
/// The same for pruning, which reports no progress.
const PRUNE_TIMEOUT: Duration = Duration::from_secs(12 * 3600);

/// Runs a job and returns its result. Its progress becomes that of `task`. Dropping the future kills the process.
pub(super) async fn run<T: DeserializeOwned>(
    services: &Services,
    job: &Job,
    task: Option<TaskId>,
) -> Result<T, ApiError> {
    outcome(services, job, task).await?.map_err(api_error)
}

/// Works like [`run`], but keeps the job's own error apart from a failure of the process.
pub(super) async fn outcome<T: DeserializeOwned>(
    services: &Services,
    job: &Job,
    task: Option<TaskId>,
) -> Result<Result<T, holdfast_backup::Error>, ApiError> {
    // The engine must know the exports before the worker asks for them.
    services.data.input(Input::Map(services.map()));
    let failed = |e| ApiError::new(ErrorKind::Internal, format!("the worker process failed: {e}"));
    match converse(services, job, task).await.map_err(failed)? {
        Ok(result) => serde_json::from_value(result).map(Ok).map_err(|e| failed(e.into())),
        Err(error) => Ok(Err(error)),
    }
}

pub(super) fn api_error(holdfast_backup::Error { kind, message }: holdfast_backup::Error) -> ApiError {
    match kind {
        BackupError::Invalid | BackupError::WrongPassword => ApiError::new(ErrorKind::Invalid, message),
        BackupError::Locked => ApiError::new(ErrorKind::Conflict, message),
        BackupError::NoBackup => ApiError::new(ErrorKind::NotFound, message),
        BackupError::Exists => ApiError::new(ErrorKind::Conflict, message)
            .hint("to use it, give its password with --password-file and omit --create; or choose an empty location"),
        BackupError::Damaged | BackupError::Differs => ApiError::new(ErrorKind::Conflict, message)
            .hint("see \"Repair a damaged target\" in the manual"),
        BackupError::NoRepository | BackupError::WrongRepository | BackupError::Storage | BackupError::Disk => {
            ApiError::new(ErrorKind::Refused, message)
        }
    }
}

/// Returns the command that starts a worker, without its input.
pub(super) fn command(services: &Services) -> tokio::process::Command {
    let mut command = tokio::process::Command::new(PROGRAM);
    command
        .arg0("holdfast")
        .arg("worker")
        .current_dir(services.dir.vms())
        .kill_on_drop(true)
        .stdout(Stdio::piped());
    command
}

async fn converse(
    services: &Services,
    job: &Job,
    task: Option<TaskId>,
) -> io::Result<Result<serde_json::Value, holdfast_backup::Error>> {
    let mut child = command(services).stdin(Stdio::piped()).spawn()?;
    let (mut input, output) = child.stdin.take().zip(child.stdout.take()).ok_or(io::ErrorKind::BrokenPipe)?;
    input.write_all(format!("{}\n", serde_json::to_string(job)?).as_bytes()).await?;
    let mut lines = BufReader::new(output).lines();
    let limit = if matches!(job, Job::Repository(_, Operation::Prune { .. }, _)) {
        PRUNE_TIMEOUT
    } else {
        STALL_TIMEOUT
    };
    let stalled = |_| io::Error::other(format!("it made no progress for {} minutes", limit.as_secs() / 60));
    while let Some(line) = timeout(limit, lines.next_line()).await.map_err(stalled)?? {
        match serde_json::from_str(&line)? {
            Report::Progress(progress) => {
                task.into_iter().for_each(|task| services.vms.set_progress(task, progress))
            }
            Report::Restored(point) => crate::backups::restore::advance(services, task, point).await,
            Report::Done(result) => return Ok(result),
        }
    }
    Err(io::Error::other(child.wait().await?.to_string()))
}

/// Returns the NBD export of a snapshot. The name includes the ID, so it never opens another snapshot.
pub(super) fn snapshot_export(map: &ClusterMap, id: SnapshotId) -> Result<String, ApiError> {
    volume_export(map, id.export_id())
}

/// Returns the NBD export from which a volume's current state is read.
pub(super) fn volume_export(map: &ClusterMap, volume: VolumeId) -> Result<String, ApiError> {
    Ok(format!("{}={}", map.export_name(volume).ok_or_else(deleted)?, volume.0))
}

/// Returns the NBD export through which the task that holds a volume writes it.
pub(super) fn task_export(map: &ClusterMap, volume: VolumeId) -> Result<String, ApiError> {
    let writer = map.writers.get(&volume).and_then(|writer| writer.process);
    let (name, process) = map.export_name(volume).zip(writer).ok_or_else(deleted)?;
    Ok(format!("{name}={}@task.{}", volume.0, process.0))
}

pub fn deleted() -> ApiError {
    ApiError::new(ErrorKind::NotFound, "the volume or the snapshot was deleted meanwhile")
}

/// The work of one process. Exports are NBD export names on the daemon's trusted socket.
#[derive(Serialize, Deserialize)]
pub enum Job {
    /// Serves a backup on the standard input, a socket. Result: `()` when it is open, and later the first damage.
    Serve { target: Target, backup: String, protocol: crate::backups::reading::Protocol },
    /// Result: `()`.
    Rollback(Vec<VolumeRollback>),
    /// Compares like a rollback, but writes nothing. Result: for each volume, the bytes that the rollback would add
    /// to a copy, by segment index, as `Vec<BTreeMap<u32, u64>>`.
    MeasureRollback(Vec<VolumeRollback>),
    /// Reads extents of one segment. Result: those that hold only zeros, in the same order, as `Vec<ExtentIndex>`.
    FindZeros { export: String, segment: u32, extents: Vec<ExtentIndex> },
    /// Runs an operation, given the packs that are known to be bad. Result: [`Ended`].
    Repository(Target, Operation, BTreeSet<String>),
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
}

/// An operation on a backup repository. The docs name the result.
#[derive(Serialize, Deserialize)]
pub enum Operation {
    /// Opens the repository, or creates it if `is_new`. Returns its ID and its backups: `(String, Vec<Backup>)`.
    Connect { is_new: bool },
    /// Only opens the repository. Returns its ID: `String`.
    Open,
    /// Restores the reserve, and returns the bytes that the repository uses: `u64`.
    Measure,
    /// `Vec<Backup>`.
    List,
    /// `Manifest`.
    Manifest { backup: String },
    /// The byte ranges of each disk that a restore may write: `Vec<Vec<Range<u64>>>`.
    DataRanges { backup: String },
    /// `(Backup, Statistics)`.
    Store(Box<Source>),
    /// Writes each disk, given by its position, to an export: `RestorePoint`.
    Restore { backup: String, disks: Vec<(usize, String)>, state: Box<holdfast_cluster::RestoreState> },
    /// Reads a backup back, and compares its disks with exports if there are any: `()`.
    Verify { backup: String, expected: Option<Vec<String>> },
    /// `()`.
    Forget { backups: Vec<String> },
    /// The bytes that the repository uses afterwards: `u64`.
    Prune { is_now: bool },
    /// `Findings`.
    Check(holdfast_backup::Reading),
}

/// The content of a new backup. See [`holdfast_backup::NewBackup`].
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

/// A disk of a new backup. See [`holdfast_backup::NewDisk`].
#[derive(Serialize, Deserialize)]
pub struct SourceDisk {
    pub name: String,
    pub export: String,
    pub changed: Option<Vec<Range<u64>>>,
}

/// A line of the worker's output.
#[derive(Serialize, Deserialize)]
pub enum Report {
    Progress(Progress),
    /// A point from which a restore can continue.
    Restored(holdfast_cluster::RestorePoint),
    Done(Result<Value, Error>),
}
