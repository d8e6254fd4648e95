//! The commands that separate programs implement: `diagnose` and `collect`, and `guard`. The daemon then does not
//! link their parsers. This process execs the program with the full command line, so the exit code passes through.

use crate::failure::Failure;
use holdfast_api::programs::sibling_program;
use std::io::ErrorKind;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, ExitCode};

/// The exit code of these programs for a failure. Exit code 1 would be mistaken for the result of an analysis.
pub const UNUSABLE: u8 = 2;

/// Returns the separate program that implements a subcommand, or `None` if `holdfast` implements it itself.
pub fn program_of(subcommand: &str) -> Option<&'static str> {
    match subcommand {
        "diagnose" | "collect" => Some(holdfast_grammar::PROGRAM),
        "guard" => Some(holdfast_grammar::guard::PROGRAM),
        _ => None,
    }
}

/// Replaces this process with the program `name`. Returns only on failure.
pub fn exec(name: &'static str) -> Failure {
    failure(name, command(name).exec())
}

/// Runs the program `name` with further arguments, and returns its exit code.
pub fn run(name: &'static str, more: &[String]) -> Result<ExitCode, Failure> {
    let status = command(name).args(more).status().map_err(|source| failure(name, source))?;
    Ok(ExitCode::from(status.code().map_or(UNUSABLE, |code| code as u8)))
}

fn command(name: &str) -> Command {
    let mut command = Command::new(sibling_program(name));
    command.arg0("holdfast").args(std::env::args_os().skip(1));
    command
}

fn failure(name: &'static str, source: std::io::Error) -> Failure {
    let folder =
        std::env::current_exe().ok().and_then(|own| own.parent().map(PathBuf::from)).unwrap_or_default();
    match source.kind() {
        ErrorKind::NotFound => Failure::ProgramMissing { name, folder },
        _ => Failure::ProgramFailed { program: sibling_program(name), source },
    }
}
