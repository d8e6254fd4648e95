//! The commands that act on this machine itself. This crate only parses them, because they need the daemon's code.

use crate::failure::Failure;
use crate::global::Context;
use clap::ValueEnum;
use holdfast_api::token::JoinToken;
use holdfast_api::trust::HostFingerprints;
use std::path::{Path, PathBuf};

pub use crate::config::ConfigCommand;
pub use crate::host::Run;
pub use crate::init::{Init, SetupArguments};
pub use crate::join::Join;
pub use crate::recording::Recording;
pub use crate::recover::Recover;

/// The program's side of the command line. Each `dir` is a data directory.
pub trait Machine {
    fn run(&self, context: &Context, command: Local) -> Result<(), Failure>;

    /// Fails if this machine lacks the address that its configuration names.
    fn check_address(&self, dir: &Path) -> Result<(), Failure>;

    /// Returns true if the daemon has stopped for a shutdown of the cluster.
    fn has_halted(&self, dir: &Path) -> bool;

    fn fingerprints(&self, dir: &Path) -> Result<HostFingerprints, Failure>;
}

/// A command for [`Machine::run`].
pub enum Local {
    Init(Init),
    Join(Join),
    Rejoin(JoinToken),
    Config(ConfigCommand),
    Recording(Recording),
    Recover(Recover),
    Daemon(Run),
    /// The folder of a VM's process.
    PowerButton(PathBuf),
    /// The folder of all VMs.
    Watchdog(PathBuf),
    WithTpm {
        export: String,
        arguments: Vec<String>,
    },
    TpmRelay {
        export: String,
    },
    PathJob,
    Worker,
}

/// The output format of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    /// Human-readable text
    Text,
    /// Machine-readable, with one JSON object per line
    Json,
}
