//! Workers: child processes of the daemon that move bulk data for one backup, restore or rollback, or count it.
//!
//! A worker may need much memory, and may hang on a dead share. As a process, it can be killed, and cannot harm the
//! daemon. It reads one job from its standard input, and writes [`Report`]s as JSON lines. It exits when its
//! input closes, so it never outlives the daemon. It reaches volumes over NBD, like any other client.
//!
//! This crate executes a [`VolumeJob`]. The program in `bin/backup-worker` executes a [`RepositoryJob`].
#![forbid(unsafe_code)]

mod jobs;
mod rollback;

pub use holdfast_nbd_client::Nbd;
pub use jobs::{
    Assignment, Ended, ExpectedDisk, GuestDevices, Operation, Priority, Protocol, Report, RepositoryJob,
    RestoredDisk, Source, SourceDisk, VolumeJob, VolumeRollback,
};
pub use rollback::overwrite;

use holdfast_api::tasks::Progress;
use holdfast_backup_core::{Error, ErrorKind};
use holdfast_types::{BLOCK_BYTES, EXTENT_BYTES, ExtentIndex, SEGMENT_BYTES};
use rustix::event::{PollFd, PollFlags, poll};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::io::{self, Write};

/// The nice value of [`Priority::Low`].
const NICENESS: i32 = 10;
const TEST_BLOCKS: u64 = 32;

/// Executes the job on the standard input, and reports its result. The working directory must be that of the VMs.
pub fn run<J: DeserializeOwned>(execute: impl FnOnce(J) -> Result<Value, Error>) -> io::Result<()> {
    let mut line = String::new();
    io::stdin().read_line(&mut line)?;
    // Do not show the parser's message, because it may quote a secret.
    let Assignment { job, priority } =
        serde_json::from_str(&line).map_err(|_| io::Error::other("only the daemon runs this command"))?;

    // Give up the daemon's privileges, as far as the host permits.
    let niceness = match priority {
        Priority::Normal => 0,
        Priority::Low => NICENESS,
    };
    let _ = rustix::process::setpriority_process(None, niceness);
    let _ = std::fs::write("/proc/self/oom_score_adj", "500");

    std::thread::spawn(|| {
        // Wait for the input to close without reading it, because the input of `RepositoryJob::Serve` carries a client's
        // requests.
        let input = io::stdin();
        let _ = rustix::io::retry_on_intr(|| poll(&mut [PollFd::new(&input, PollFlags::HUP)], None));
        std::process::exit(1);
    });
    send(&Report::Done(execute(job)))
}

/// Executes a job on volumes.
pub fn execute_on_volumes(job: VolumeJob) -> Result<Value, Error> {
    let result = match job {
        VolumeJob::Rollback(volumes) => rollback::run(&volumes).map(|()| Value::Null),
        VolumeJob::MeasureRollback(volumes) => rollback::measure(&volumes).map(|bytes| json!(bytes)),
        VolumeJob::WriteTestData(exports) => {
            exports.iter().try_for_each(|export| write_test_data(export)).map(|()| Value::Null)
        }
        VolumeJob::FindZeros { export, segment, extents } => {
            find_zeros(&export, segment, &extents).map(|found| json!(found))
        }
    };
    result.map_err(volume_error)
}

fn write_test_data(export: &str) -> io::Result<()> {
    let mut volume = Nbd::connect(export)?;
    (0..TEST_BLOCKS).try_for_each(|block| volume.write(block * BLOCK_BYTES as u64, &[0xa5; BLOCK_BYTES]))
}

fn find_zeros(export: &str, segment: u32, extents: &[ExtentIndex]) -> io::Result<Vec<ExtentIndex>> {
    let mut volume = Nbd::connect(export)?;
    let mut found = Vec::new();
    let mut data = vec![0; EXTENT_BYTES];
    let zeros = vec![0; EXTENT_BYTES];
    for extent in extents {
        volume.read(
            u64::from(segment) * SEGMENT_BYTES + u64::from(extent.0) * EXTENT_BYTES as u64,
            &mut data,
        )?;
        found.extend((data == zeros).then_some(*extent));
    }
    Ok(found)
}

pub fn send(report: &Report) -> io::Result<()> {
    writeln!(io::stdout(), "{}", serde_json::to_string(report)?)
}

pub fn report_progress(done_bytes: u64, total_bytes: u64) {
    // If the daemon is gone, the closed input ends this process.
    let _ = send(&Report::Progress(Progress::new(done_bytes, total_bytes)));
}

pub fn volume_error(error: io::Error) -> Error {
    Error { kind: ErrorKind::Disk, message: error.to_string() }
}
