//! The benchmark's error type.

use std::io;
use std::path::{Path, PathBuf};
use thiserror::Error;

/// An error that aborts the benchmark.
#[derive(Debug, Error)]
pub enum BenchError {
    /// The benchmark received SIGINT (Ctrl-C) or SIGTERM.
    #[error("stopped")]
    Interrupted,
    /// The `holdfast` binary was not found.
    #[error("{} is not there; build it (cargo build --release -p holdfast) or set HOLDFAST_BIN", path.display())]
    NoBinary { path: PathBuf },
    /// A program could not be started.
    #[error("{program} cannot be started: {source}; is it installed?")]
    Start { program: String, source: io::Error },
    /// A program failed.
    #[error("{program} failed: {said}")]
    Failed {
        /// The program and its arguments.
        program: String,
        /// The tail of the program's output.
        said: String,
    },
    /// A program did not print the expected JSON.
    #[error("{program} printed no usable JSON")]
    Output { program: String },
    /// The cluster did not reach the expected state in time.
    #[error("{what}: not within {seconds} s")]
    Timeout {
        /// Description of the expected state.
        what: String,
        /// The timeout that expired.
        seconds: u64,
    },
    /// The iSCSI session failed.
    #[error("iSCSI: {said}")]
    Iscsi {
        /// The error message from libiscsi.
        said: String,
    },
    /// A sparse disk could not be attached.
    #[error("no loop device is available; run as root ({source})")]
    NoLoopDevice { source: Box<BenchError> },
    /// The file system is too full for the sparse disks.
    #[error("{} has {free_mib} MiB free, but {needed_mib} MiB are needed; choose another --dir", path.display())]
    NoSpace { path: PathBuf, needed_mib: u64, free_mib: u64 },
    /// A volume is not spread over the number of disks that its workloads require.
    #[error(
        "volume {volume} lies on {found} disks instead of {wanted}; try other numbers of hosts and disks"
    )]
    Placement { volume: String, found: usize, wanted: usize },
    /// An engine in this process answered with an error or with wrong data.
    #[error("a request of row {row} failed; the wrong part of its NBD reply begins with {start:02x?}")]
    Reply { row: &'static str, start: Vec<u8> },
    /// The cluster map in this process refused a command.
    #[error("the cluster map refused a command: {0}")]
    Command(Box<holdfast_cluster::CommandError>),
    /// A file system operation failed.
    #[error("{}: {source}", path.display())]
    Io { path: PathBuf, source: io::Error },
}

impl BenchError {
    /// Returns a function that adds `path` to an I/O error.
    pub fn io(path: impl AsRef<Path>) -> impl FnOnce(io::Error) -> BenchError {
        move |source| BenchError::Io { path: path.as_ref().to_owned(), source }
    }
}
