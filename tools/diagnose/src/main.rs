//! The standalone analyser binary, started by `holdfast diagnose` and `holdfast collect`.

use std::process::ExitCode;

fn main() -> ExitCode {
    holdfast_diagnose::cli::main_with(std::env::args_os())
}
