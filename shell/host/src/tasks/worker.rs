//! Runs a worker process (see shell/worker), and names the exports that it uses.

use crate::Shared;
use crate::system::programs::{BACKUP_PROGRAM, own_command};
use crate::system::unit;
use holdfast_api::programs::sibling_program;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_backup_core::{Error, ErrorKind as BackupError};
use holdfast_cluster::{BackupCommand, ClusterMap, RestoreCommand, RestorePoint, TaskId};
use holdfast_engine::Input;
use holdfast_types::{SnapshotId, VolumeId};
use holdfast_worker::{Assignment, Operation, Priority, Report, RepositoryJob, VolumeJob};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::process::ExitStatusExt;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, Command};
use tokio::time::timeout;

/// Time without progress after which a worker is killed. Its target may be a share that never answers again.
const STALL_TIMEOUT: Duration = Duration::from_secs(3600);
/// Time after which a worker that prunes is killed. Pruning reports no progress.
const PRUNE_TIMEOUT: Duration = Duration::from_secs(12 * 3600);

/// Starts the backup worker, which reads its job from `input`.
pub async fn start_backup_worker(shared: &Shared, input: impl Into<Stdio>) -> io::Result<Child> {
    let program = match &shared.backup_program.at_start {
        Some(file) => format!("/proc/self/fd/{}", file.as_raw_fd()).into(),
        None => sibling_program(BACKUP_PROGRAM),
    };
    start(shared, Command::new(program).arg0(BACKUP_PROGRAM).stdin(input)).await.map_err(|error| {
        io::Error::other(format!("cannot start {BACKUP_PROGRAM}: {error}; install it beside `holdfast`"))
    })
}

async fn start(shared: &Shared, command: &mut Command) -> io::Result<Child> {
    unit::spawn_job("worker", command.current_dir(shared.dir.vms()).stdout(Stdio::piped())).await
}

/// Runs a job and returns its result. Its progress becomes that of `task`. Dropping the future kills the process.
pub async fn run<T: DeserializeOwned>(
    shared: &Shared,
    job: &VolumeJob,
    priority: Priority,
    task: Option<TaskId>,
) -> Result<T, ApiError> {
    let child = start(shared, own_command("worker").stdin(Stdio::piped())).await;
    let result = converse(shared, child.map_err(failed)?, job, priority, STALL_TIMEOUT, task).await;
    result.map_err(failed)?.map_err(api_error)
}

/// Works like [`run`] for a job on a repository, but keeps the job's own error apart from a failure of the process.
pub async fn outcome<T: DeserializeOwned>(
    shared: &Shared,
    job: &RepositoryJob,
    priority: Priority,
    task: Option<TaskId>,
) -> Result<Result<T, Error>, ApiError> {
    let limit = match job {
        RepositoryJob::Run(_, Operation::Prune { .. }, _) => PRUNE_TIMEOUT,
        _ => STALL_TIMEOUT,
    };
    let child = start_backup_worker(shared, Stdio::piped()).await.map_err(failed)?;
    converse(shared, child, job, priority, limit, task).await.map_err(backup_worker_failed)
}

pub fn backup_worker_failed(error: io::Error) -> ApiError {
    let next = match error.kind() {
        io::ErrorKind::OutOfMemory => {
            format!("if `journalctl -k` confirms that, raise MemoryMax of {}", unit::JOBS)
        }
        _ => format!(
            "see this host's log; if you have replaced a program, give {BACKUP_PROGRAM} the version of holdfast, and \
             restart the daemon"
        ),
    };
    failed(error).hint(next)
}

fn failed(error: io::Error) -> ApiError {
    ApiError::new(ErrorKind::Internal, format!("the worker process failed: {error}"))
}

pub fn api_error(Error { kind, message }: Error) -> ApiError {
    match kind {
        BackupError::Invalid | BackupError::WrongPassword => ApiError::new(ErrorKind::Invalid, message),
        BackupError::Locked => ApiError::new(ErrorKind::Conflict, message),
        BackupError::Unfinished => {
            ApiError::new(ErrorKind::Unfinished, message).hint("repeat the request to continue")
        }
        BackupError::NoBackup => ApiError::new(ErrorKind::NotFound, message),
        BackupError::Exists => ApiError::new(ErrorKind::Conflict, message).hint(
            "to use it, give its password with `password` and omit `create`; or choose an empty location",
        ),
        BackupError::Damaged | BackupError::Differs => {
            ApiError::new(ErrorKind::Conflict, message).hint("see \"Repair a damaged target\" in the manual")
        }
        BackupError::NoRepository
        | BackupError::WrongRepository
        | BackupError::Storage
        | BackupError::Disk => ApiError::new(ErrorKind::Refused, message),
    }
}

/// Writes a job to a worker's input.
pub async fn send_job(
    shared: &Shared,
    input: &mut (impl AsyncWriteExt + Unpin),
    job: &impl Serialize,
    priority: Priority,
) -> io::Result<()> {
    // The engine must know the exports before the worker asks for them.
    shared.data.input(Input::Map(shared.map()));

    let line = serde_json::to_string(&Assignment { job, priority })? + "\n";
    // A worker that has exited reads nothing. The end of its reports says more than this error.
    let _ = input.write_all(line.as_bytes()).await;
    Ok(())
}

/// Gives a worker its job, and follows its reports. `limit` is the longest time between two of them.
async fn converse<T: DeserializeOwned>(
    shared: &Shared,
    mut child: Child,
    job: &impl Serialize,
    priority: Priority,
    limit: Duration,
    task: Option<TaskId>,
) -> io::Result<Result<T, Error>> {
    let (mut input, output) = child.stdin.take().zip(child.stdout.take()).ok_or(io::ErrorKind::BrokenPipe)?;
    send_job(shared, &mut input, job, priority).await?;
    let mut lines = BufReader::new(output).lines();
    let stalled = |_| io::Error::other(format!("it made no progress for {} minutes", limit.as_secs() / 60));
    while let Some(line) = timeout(limit, lines.next_line()).await.map_err(stalled)?? {
        match serde_json::from_str(&line)? {
            Report::Progress(progress) => {
                task.into_iter().for_each(|task| shared.tasks.set_progress(task, progress))
            }
            Report::Restored(point) => advance_restore(shared, task, point).await,
            Report::Done(Ok(result)) => return Ok(Ok(serde_json::from_value(result)?)),
            Report::Done(Err(error)) => return Ok(Err(error)),
        }
    }
    Err(match child.wait().await? {
        status if status.signal() == Some(rustix::process::Signal::KILL.as_raw()) => {
            io::Error::new(io::ErrorKind::OutOfMemory, "it was killed (SIGKILL), probably for lack of memory")
        }
        status => io::Error::other(status.to_string()),
    })
}

/// Returns the NBD export of a snapshot. The name includes the ID, so it never opens another snapshot.
pub fn snapshot_export(map: &ClusterMap, id: SnapshotId) -> Result<String, ApiError> {
    volume_export(map, id.export_id())
}

/// Returns the NBD export from which a volume's current state is read.
pub fn volume_export(map: &ClusterMap, volume: VolumeId) -> Result<String, ApiError> {
    Ok(format!("{}={}", map.export_name(volume).ok_or_else(deleted)?, volume.0))
}

/// Returns the NBD export through which the task that holds a volume writes it.
pub fn task_export(map: &ClusterMap, volume: VolumeId) -> Result<String, ApiError> {
    let writer = map.writers.get(&volume).and_then(|writer| writer.process);
    let (name, process) = map.export_name(volume).zip(writer).ok_or_else(deleted)?;
    Ok(format!("{name}={}@task.{}", volume.0, process.0))
}

pub fn deleted() -> ApiError {
    ApiError::new(ErrorKind::NotFound, "the volume or the snapshot was deleted meanwhile")
}

/// Records the progress that a worker has reported.
async fn advance_restore(shared: &Shared, task: Option<TaskId>, point: RestorePoint) {
    let Some(task) = task else { return };
    let command = BackupCommand::Restoring(RestoreCommand::Advance { task, host: shared.host, point });
    // Ignore the error. Without the record, an interrupted restore only repeats more work.
    let _ = shared.control.propose(holdfast_cluster::Command::Backup(command)).await;
}
