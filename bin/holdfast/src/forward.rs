//! The commands that separate programs implement: `diagnose` and `collect`, and `guard`. The daemon then does not
//! link their parsers. This process execs the program with the full command line, so the exit code passes through.

use crate::failure::Failure;
use std::io::ErrorKind;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

/// Returns the program that implements a subcommand, unless this one does.
pub fn program_of(subcommand: &str) -> Option<&'static str> {
    match subcommand {
        "diagnose" | "collect" => Some(holdfast_grammar::PROGRAM),
        "guard" => Some(holdfast_grammar::guard::PROGRAM),
        _ => None,
    }
}

/// Replaces this process with the program `name`. Searches this binary's directory first, then `PATH`.
/// Returns only on failure.
pub fn exec(name: &'static str) -> Failure {
    let own = std::env::current_exe().unwrap_or_default();
    let folder = own.parent().map(PathBuf::from).unwrap_or_default();
    for program in [folder.join(name), PathBuf::from(name)] {
        let source = Command::new(&program).arg0("holdfast").args(std::env::args_os().skip(1)).exec();
        if source.kind() != ErrorKind::NotFound {
            return Failure::ProgramFailed { program, source };
        }
    }
    Failure::ProgramMissing { name, folder }
}
