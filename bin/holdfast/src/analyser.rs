//! The `diagnose` and `collect` commands. The separate program `holdfast-diagnose` (the analyser) implements
//! them, so that the daemon does not have to link the many archive parsers that they need. This process execs
//! that program with the full command line, so the exit code passes through.

use crate::failure::Failure;
use holdfast_grammar::PROGRAM;
use std::io::ErrorKind;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

/// Replaces this process with `holdfast-diagnose`. Searches this binary's directory first, then `PATH`.
/// Returns only on failure.
pub fn exec() -> Failure {
    let own = std::env::current_exe().unwrap_or_default();
    let folder = own.parent().map(PathBuf::from).unwrap_or_default();
    for program in [folder.join(PROGRAM), PathBuf::from(PROGRAM)] {
        let source = Command::new(&program).arg0("holdfast").args(std::env::args_os().skip(1)).exec();
        if source.kind() != ErrorKind::NotFound {
            return Failure::Analyser { program, source };
        }
    }
    Failure::NoAnalyser { folder }
}
