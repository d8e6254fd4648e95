//! The benchmark's error type.

use std::io;
use std::path::PathBuf;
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
    /// A file system operation failed.
    #[error("{}: {source}", path.display())]
    Io { path: PathBuf, source: io::Error },
}
