//! The commands `diagnose` and `collect`. They are carried out by a program of its own, which reads archives of many formats: no
//! daemon links that. It gets the whole command line and the place of this process, so its exit code is the command's.

use crate::failure::Failure;
use holdfast_grammar::PROGRAM;
use std::io::ErrorKind;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

/// Goes on as the analyser, the one beside this binary before one on the PATH; returns only when that fails.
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
