//! The worker: a child process of the daemon that moves bulk data for one backup, restore or rollback, or counts it.
//!
//! A worker may need much memory, and may hang on a dead share. As a process, it can be killed, and cannot harm the
//! daemon. It reads one [`Job`] from its standard input, and writes [`Report`]s as JSON lines. It exits when its
//! input closes, so it never outlives the daemon. It reaches volumes over NBD, like any other client.

mod locking;
mod nbd;
mod reading;
mod repository;
mod restore;
mod rollback;

use holdfast_api::tasks::Progress;
use holdfast_backup::{Error, ErrorKind};
use holdfast_control::worker::{Job, Report};
use holdfast_types::{EXTENT_BYTES, ExtentIndex, SEGMENT_BYTES};
use rustix::event::{PollFd, PollFlags, poll};
use serde_json::{Value, json};
use std::io::{self, Write};

/// The worker's scheduling priority, below that of the daemon and the guests.
const NICENESS: i32 = 10;

/// Runs the job on the standard input. The working directory must be that of the VMs.
pub fn run() -> io::Result<()> {
    let mut line = String::new();
    io::stdin().read_line(&mut line)?;
    // Do not show the parser's message, because it may quote a secret.
    let job: Job =
        serde_json::from_str(&line).map_err(|_| io::Error::other("only the daemon runs this command"))?;
    // Give up the daemon's privileges, as far as the host permits.
    let _ = rustix::process::setpriority_process(None, NICENESS);
    let _ = std::fs::write("/proc/self/oom_score_adj", "500");
    std::thread::spawn(|| {
        // Wait for the end without reading, because the input of `Job::Serve` has a client's requests.
        let input = io::stdin();
        let _ = rustix::io::retry_on_intr(|| poll(&mut [PollFd::new(&input, PollFlags::HUP)], None));
        std::process::exit(1);
    });
    let done = match job {
        Job::Serve { target, backup, protocol } => reading::run(&target, &backup, protocol),
        Job::Rollback(volumes) => rollback::run(&volumes).map(|()| Value::Null).map_err(volume_error),
        Job::MeasureRollback(volumes) => {
            rollback::measure(&volumes).map(|bytes| json!(bytes)).map_err(volume_error)
        }
        Job::FindZeros { export, segment, extents } => {
            find_zeros(&export, segment, &extents).map(|found| json!(found)).map_err(volume_error)
        }
        Job::Repository(target, operation, bad_packs) => repository::run(&target, operation, &bad_packs),
    };
    send(&Report::Done(done))
}

fn find_zeros(export: &str, segment: u32, extents: &[ExtentIndex]) -> io::Result<Vec<ExtentIndex>> {
    let (mut volume, mut found) = (nbd::Nbd::connect(export)?, Vec::new());
    let (mut data, zeros) = (vec![0; EXTENT_BYTES], vec![0; EXTENT_BYTES]);
    for extent in extents {
        volume.read(
            u64::from(segment) * SEGMENT_BYTES + u64::from(extent.0) * EXTENT_BYTES as u64,
            &mut data,
        )?;
        found.extend((data == zeros).then_some(*extent));
    }
    Ok(found)
}

fn send(report: &Report) -> io::Result<()> {
    writeln!(io::stdout(), "{}", serde_json::to_string(report)?)
}

fn report_progress(done_bytes: u64, total_bytes: u64) {
    // If the daemon is gone, the closed input ends this process.
    let _ = send(&Report::Progress(Progress { done_bytes, total_bytes }));
}

fn volume_error(error: io::Error) -> Error {
    Error { kind: ErrorKind::Disk, message: error.to_string() }
}
