//! Opens and reads the files that a request names, in a child process (docs/design/backups.md#hung-shares).
//!
//! A thread that waits for a share may not end even on SIGKILL, and the daemon could then not be restarted. Closing a
//! file waits too, so the daemon never has a descriptor of such a file.
//!
//! A job reads one question and writes one answer, each as a line of JSON. It exits when its input closes.

use crate::system::folder_job;
use crate::system::host_paths::{self, Place, descriptor_path};
use crate::system::share_probe::{Access, Probe};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_consensus::blocking;
use holdfast_import::disk::{self, DiskError};
use holdfast_types::EXTENT_BYTES;
use holdfast_vm::ForeignFile;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::os::unix::fs::{FileExt, FileTypeExt};
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::Child;

/// Time for which a share may wake its disks, or be mounted on demand.
pub const SHARE_TIMEOUT: Duration = Duration::from_secs(30);

/// The first line that a job reads.
#[derive(Serialize, Deserialize)]
pub enum Question {
    Serve(folder_job::Root),
    CheckLength { path: String, name: String, format: String, length: u64 },
    Open { path: String, place: Option<Place> },
    Resolve { path: String, place: Option<Place> },
    IsProtected(Place),
    TryDisk(String),
    Probe(Probe, Access),
    WithoutZeros { path: String, runs: Vec<Run> },
}

/// The description of a file that a job has opened.
#[derive(Serialize, Deserialize)]
pub struct Opened {
    /// The path by which other jobs reach the file, whatever has become of its name.
    pub path: String,
    /// The path of the file without links, at the time when it was opened.
    pub resolved: String,
    pub is_device: bool,
    pub length: u64,
    /// The first bytes.
    pub head: Vec<u8>,
}

impl Opened {
    fn of(mut file: &File) -> io::Result<Self> {
        let mut head = Vec::new();
        file.take(ForeignFile::HEAD_BYTES as u64).read_to_end(&mut head)?;
        let is_device = file.metadata()?.file_type().is_block_device();
        // The metadata of a block device has no length.
        let length = file.seek(io::SeekFrom::End(0))?;
        let path = descriptor_path(file);
        let resolved = std::fs::read_link(&path)?.to_string_lossy().into_owned();
        Ok(Self { path, resolved, is_device, length, head })
    }
}

/// A file or a block device that a job keeps open until this value is dropped.
pub struct HeldFile {
    pub opened: Opened,
    /// The job. Nobody waits for it, so no other process can get the ID in the file's path.
    _job: Child,
}

impl HeldFile {
    /// Opens `path` for reading. With a `place`, the path must not lead out of that folder.
    pub async fn open(path: &str, place: Option<Place>) -> Result<Self, ApiError> {
        let (opened, job) =
            in_time(SHARE_TIMEOUT, path, ask(path, Question::Open { path: path.into(), place })).await?;
        Ok(Self { opened, _job: job })
    }

    /// Fails if the image has lost its end. The job may read many tables, so it has no time limit.
    pub async fn check_length(&self, name: &str, format: &str) -> Result<(), ApiError> {
        let path = self.opened.path.clone();
        let length = self.opened.length;
        let question = Question::CheckLength { path, name: name.into(), format: format.into(), length };
        ask::<()>(name, question).await.map(drop)
    }

    /// Runs [`without_zeros`] in a job. It may read the whole file, so it has no time limit.
    pub async fn without_zeros(&self, runs: Vec<Run>) -> Result<Vec<Run>, ApiError> {
        Ok(ask("the image", Question::WithoutZeros { path: self.opened.path.clone(), runs }).await?.0)
    }
}

/// Runs [`host_paths::resolve`] in a job.
pub async fn resolve(path: &str, place: Option<Place>) -> Result<(String, bool), ApiError> {
    Ok(in_time(SHARE_TIMEOUT, path, ask(path, Question::Resolve { path: path.into(), place })).await?.0)
}

/// Runs [`host_paths::is_protected`] in a job.
pub(crate) async fn is_protected(path: &str, place: Place) -> Result<bool, ApiError> {
    Ok(in_time(SHARE_TIMEOUT, path, ask(path, Question::IsProtected(place))).await?.0)
}

/// Fails if a new disk's path or first block hangs. The daemon has to open a disk itself, so a job tries that first.
pub async fn check_disk_answers(path: &str) -> Result<(), ApiError> {
    in_time(SHARE_TIMEOUT, path, ask::<()>(path, Question::TryDisk(path.into()))).await.map(drop)
}

/// Fails if a job has not answered within the limit.
pub async fn in_time<T>(
    limit: Duration,
    path: &str,
    answer: impl Future<Output = Result<T, ApiError>>,
) -> Result<T, ApiError> {
    tokio::time::timeout(limit, answer).await.map_err(|_| {
        ApiError::new(ErrorKind::Refused, format!("the file system of {path} does not answer"))
            .hint("check that device or the server of that share, and try again")
    })?
}

/// Returns a new job's answer about the file `name`, and the job. Dropping the future or the job kills it.
pub(super) async fn ask<T: DeserializeOwned + Send + 'static>(
    name: &str,
    question: Question,
) -> Result<(T, Child), ApiError> {
    let converse = async {
        let mut job = start(Stdio::piped(), Stdio::piped()).await?;
        let (input, output) = job.stdin.as_mut().zip(job.stdout.take()).ok_or(io::ErrorKind::BrokenPipe)?;
        // A fragmented image has millions of runs, which must not hold up the control thread.
        input.write_all(&blocking(move || json_line(&question)).await?).await?;
        let line =
            BufReader::new(output).split(b'\n').next_segment().await?.ok_or(io::ErrorKind::UnexpectedEof)?;
        let answer: Result<T, ApiError> = blocking(move || serde_json::from_slice(&line)).await?;
        io::Result::Ok(answer.map(|answer| (answer, job)))
    };
    converse.await.map_err(|error| job_failed(name, error))?
}

/// Starts a job, which waits for its question.
pub async fn start(input: Stdio, output: Stdio) -> io::Result<Child> {
    let mut command = super::programs::own_command("path-job");
    crate::system::unit::spawn_job("path", command.stdin(input).stdout(output)).await
}

pub fn job_failed(name: &str, error: io::Error) -> ApiError {
    ApiError::new(ErrorKind::Refused, format!("the process that reads {name} failed: {error}"))
        .hint("see this host's log, and try again")
}

pub(super) fn unreadable(name: &str, error: impl std::fmt::Display) -> ApiError {
    ApiError::new(ErrorKind::Invalid, format!("cannot read {name}: {error}"))
}

/// The error code of [`refused`], which distinguishes an unsuitable file from a failure to read it.
pub const DISK_REFUSED: &str = "disk-refused";

/// Returns the refusal of the disk file `name`.
pub fn refused(name: &str, error: DiskError) -> ApiError {
    ApiError::new(ErrorKind::Invalid, holdfast_import::printable(&format!("{name} {error}")))
        .hint(error.hint())
        .code(DISK_REFUSED)
}

pub(super) fn read_at(file: &File, offset: u64, length: usize) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; length];
    file.read_exact_at(&mut bytes, offset).map(|()| bytes)
}

fn check_length(path: &str, name: &str, format: &str, length: u64) -> Result<(), ApiError> {
    let file = File::open(path).map_err(|error| unreadable(name, error))?;
    let checked = disk::check_length(format, length, |at, bytes| anyhow::Ok(read_at(&file, at, bytes)?));
    checked.map_err(|error| match error.downcast::<DiskError>() {
        Ok(error) => refused(name, error),
        Err(error) => unreadable(name, error),
    })
}

/// Answers the daemon's question. This is the entry point of the child process.
pub fn run() -> io::Result<()> {
    let mut line = String::new();
    io::stdin().read_line(&mut line)?;

    match serde_json::from_str(&line).map_err(|_| io::Error::other("only the daemon runs this command"))? {
        Question::Open { path, place } => match host_paths::open_file(&path, place.as_ref()) {
            Ok(file) => answer_and_wait(Opened::of(&file).map_err(|error| unreadable(&path, error))),
            Err(error) => answer_and_wait::<Opened>(Err(error)),
        },
        Question::Resolve { path, place } => answer_and_wait(host_paths::resolve(&path, place.as_ref())),
        Question::Serve(root) => folder_job::serve(root),
        Question::CheckLength { path, name, format, length } => {
            answer_and_wait(check_length(&path, &name, &format, length))
        }
        Question::IsProtected(Place { folder, rest }) => {
            answer_and_wait(Ok(host_paths::is_protected(&folder, &rest)))
        }
        Question::Probe(probe, access) => answer_and_wait(probe.execute(access)),
        Question::TryDisk(path) => {
            // An error is an answer too. The daemon explains it when it claims the disk.
            _ = holdfast_disk::peek(path.as_ref(), &[0]);
            answer_and_wait(Ok(()))
        }
        Question::WithoutZeros { path, runs } => {
            answer_and_wait(without_zeros(&path, runs).map_err(|error| unreadable("the image", error)))
        }
    }
}

fn answer_and_wait<T: Serialize>(answer: Result<T, ApiError>) -> io::Result<()> {
    io::stdout().write_all(&json_line(&answer)?)?;
    io::stdout().flush()?;
    io::copy(&mut io::stdin(), &mut io::sink()).map(drop)
}

pub fn json_line(value: &impl Serialize) -> io::Result<Vec<u8>> {
    let mut line = serde_json::to_vec(value)?;
    line.push(b'\n');
    Ok(line)
}

/// An entry in the output of `qemu-img map`.
#[derive(Serialize, Deserialize)]
pub struct Run {
    start: u64,
    length: u64,
    pub zero: bool,
    /// The position in the file, if the data is stored there as it is.
    offset: Option<u64>,
}

impl Run {
    /// Describes data that has no single position in a file.
    pub fn of(range: Range<u64>) -> Self {
        Self { start: range.start, length: range.end - range.start, zero: false, offset: None }
    }

    pub fn range(&self) -> Range<u64> {
        self.start..self.start + self.length
    }
}

/// Returns the parts of the runs that may hold anything but zeros. Compressed runs are not read, and count in full.
/// Only a job may call this.
fn without_zeros(path: &str, runs: Vec<Run>) -> io::Result<Vec<Run>> {
    let mut file = File::open(path)?;
    let zeros = vec![0; EXTENT_BYTES];
    let mut found = Vec::new();
    let mut data = Vec::with_capacity(EXTENT_BYTES);

    for run in runs {
        let Some(offset) = run.offset else {
            found.push(run);
            continue;
        };

        file.seek(SeekFrom::Start(offset))?;
        let Range { mut start, end } = run.range();
        while start < end {
            let length = (start + 1).next_multiple_of(EXTENT_BYTES as u64).min(end) - start;
            data.clear();
            (&mut file).take(length).read_to_end(&mut data)?;
            if data != zeros[..data.len()] {
                found.push(Run { start, length, zero: false, offset: None });
            }
            start += length;
        }
    }
    Ok(found)
}
