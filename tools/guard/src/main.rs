//! `holdfast-guard`, which implements `holdfast guard` (docs/manual/guard.md). It reads the host and keeps its
//! history; `core/guard` decides.
//!
//! The guard never kills a process, runs no program but journalctl and the command of `expect`, and writes a host's file
//! only to restore or to quarantine it.

mod activity;
mod commands;
mod error;
mod exposure;
mod facts;
mod host;
mod inventory;
mod job;
mod logins;
mod output;
mod packages;
mod path;
mod places;
mod proc;
mod quarantine;
mod sensors;
mod socket;
mod state;
mod tree;
mod watch;

use clap::{Arg, ArgAction, ArgMatches};
use error::Error;
use holdfast_grammar::{CONNECT_OPTIONS, forwarded_command, given_option, guard};
use std::process::ExitCode;

const FAILED: u8 = 2;

fn main() -> ExitCode {
    // The history holds copies of files that only root may read.
    let umask = rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o077));
    let matches = arguments();
    let Some((name, arguments)) = matches.subcommand() else { return ExitCode::from(FAILED) };
    // A witness keeps the journals in its host's directory.
    let reads_copy = arguments.try_contains_id("host").is_ok_and(|is_given| is_given);
    let refused = Vec::from_iter(CONNECT_OPTIONS.into_iter().filter(|(id, _)| !(reads_copy && *id == "dir")));
    let result = match given_option(arguments, &refused) {
        Some(option) => Err(Error::ConnectOption(option)),
        None => commands::run(name, arguments, umask),
    };
    result.unwrap_or_else(|error| {
        output::failure(&error, arguments.get_flag("json"));
        ExitCode::from(FAILED)
    })
}

/// Parses the arguments after `guard`. `holdfast` forwards its whole command line under its own name.
fn arguments() -> ArgMatches {
    if std::env::args_os().next().is_some_and(|name| name == "holdfast") {
        return forwarded_command().get_matches().remove_subcommand().unwrap_or_default().1;
    }
    let json = Arg::new("json").long("json").action(ArgAction::SetTrue).global(true).help("Print JSON");
    guard::command().name(guard::PROGRAM).arg(json).get_matches()
}
