//! The command line. It parses arguments, calls a host's API, and prints the result. It makes no decisions about the
//! cluster.
//!
//! Every failure produces one line on stderr with the problem and the next step. The exit code is 1 for a
//! failed operation and 2 for invalid input.
#![forbid(unsafe_code)]

mod alarm;
mod api_token;
mod backup;
mod bin;
mod certificate;
mod chap;
mod cluster;
pub mod config;
mod console;
mod cpu;
mod credential;
mod diagnose;
mod disk;
mod domain;
mod events;
pub mod failure;
mod forward;
pub mod global;
mod grammar;
mod grant;
mod ha;
mod host;
mod host_names;
mod image;
pub mod init;
pub mod join;
mod lists;
pub mod local;
mod login;
mod login_policy;
mod login_provider;
mod maintenance;
mod network;
pub mod output;
mod pool;
mod question;
pub mod recording;
pub mod recover;
mod remote;
mod rule;
mod schedule;
mod snapshot;
pub mod start_advice;
mod stats;
mod status;
mod summary;
mod task;
mod terminal;
mod token;
mod trust;
mod user;
pub mod value;
mod vm;
mod volume;
mod why;
mod wording;

use clap::{FromArgMatches, Parser, Subcommand};
use failure::Failure;
use global::{Context, Global};
use local::{Local, Machine};
use std::path::PathBuf;
use std::process::ExitCode;

const AFTER_HELP: &str = "\
The nouns share their verbs: create or add, ls or list, show, set, and rm or delete.

Exit codes:
  0  done
  1  the cluster refused or failed, or no daemon answers
  2  the input is wrong: a bad option, name, size or unit

Start here:
  holdfast init --addr 192.0.2.1 --disk /dev/sdb     a new cluster, on its first host
  holdfast host run                                  its daemon
  holdfast join-token create                         the line by which another host joins
  holdfast volume create demo --size 4G              a volume, served over iSCSI and NBD
  holdfast vm run IMAGE NAME --console               a virtual machine that survives its host";

/// Highly available virtual machines and replicated block storage for a cluster of hosts
#[derive(Parser)]
#[command(name = "holdfast", version, after_help = AFTER_HELP, propagate_version = true)]
#[command(disable_help_subcommand = true)]
struct Arguments {
    #[command(flatten)]
    global: Global,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    #[command(subcommand)]
    Vm(vm::Vm),
    Init(init::Init),
    Join(join::Join),
    #[command(subcommand)]
    User(user::User),
    #[command(subcommand)]
    Grant(grant::Grant),
    Login(login::Login),
    Logout(login::Logout),
    #[command(subcommand)]
    JoinToken(token::JoinToken),
    #[command(subcommand)]
    AdminToken(token::AdminToken),
    #[command(subcommand)]
    ApiToken(api_token::ApiToken),
    #[command(subcommand)]
    Trust(trust::Trust),
    WebConsole(console::Console),
    #[command(subcommand)]
    Certificate(certificate::Certificate),
    Status(status::Status),
    #[command(subcommand)]
    Cluster(cluster::Cluster),
    #[command(subcommand)]
    Cpu(cpu::Cpu),
    #[command(subcommand)]
    Host(host::Host),
    #[command(subcommand)]
    Domain(domain::Domain),
    #[command(subcommand)]
    Disk(disk::Disk),
    #[command(subcommand)]
    Pool(pool::Pool),
    #[command(subcommand)]
    Volume(volume::Volume),
    #[command(subcommand)]
    Backup(backup::Backup),
    #[command(subcommand)]
    Bin(bin::Bin),
    #[command(subcommand)]
    Ha(ha::Ha),
    #[command(subcommand)]
    Image(image::Image),
    #[command(subcommand)]
    Network(network::Network),
    #[command(subcommand)]
    Rule(rule::Rule),
    #[command(subcommand)]
    Task(task::Task),
    #[command(subcommand)]
    Alarm(alarm::Alarm),
    Events(events::Events),
    Why(why::Why),
    Stats(stats::Stats),
    Recording(recording::Recording),
    #[command(subcommand)]
    Chap(chap::Chap),
    #[command(subcommand)]
    LoginProvider(login_provider::LoginProvider),
    #[command(subcommand)]
    LoginPolicy(login_policy::LoginPolicy),
    #[command(subcommand)]
    Credential(credential::Credential),
    #[command(subcommand)]
    Config(config::ConfigCommand),
    Recover(recover::Recover),
    /// Print completions for a shell
    #[command(after_help = "Examples:\n  holdfast completions bash > /etc/bash_completion.d/holdfast")]
    Completions {
        /// Shell to generate completions for
        shell: clap_complete::Shell,
    },
    /// Generate a manual page for each command; the package already includes them
    #[command(hide = true, after_help = "Examples:\n  holdfast manual /usr/local/share/man/man1")]
    Manual {
        /// Output directory
        folder: PathBuf,
    },
    /// Move or measure the data of one rollback or flattening; the daemon runs this
    #[command(hide = true, after_help = "Examples:\n  holdfast worker < job.json")]
    Worker,
    /// Open or read a file on a share that may hang; the daemon runs this
    #[command(hide = true, after_help = "Examples:\n  holdfast path-job < question.json")]
    PathJob,
    /// Run QEMU with a TPM; the daemon runs this
    #[command(hide = true, after_help = "Examples:\n  holdfast with-tpm web-uefi")]
    WithTpm {
        /// NBD export that stores the TPM's state
        export: String,
        /// Arguments of QEMU
        #[arg(last = true)]
        arguments: Vec<String>,
    },
    /// Save a TPM's state before each of its answers; this runs beside QEMU
    #[command(hide = true, after_help = "Examples:\n  holdfast tpm-relay web-uefi")]
    TpmRelay {
        /// NBD export that stores the TPM's state
        export: String,
    },
    /// Freeze the guests whose virtual machines another host may restart; the daemon runs this
    #[command(hide = true, after_help = "Examples:\n  holdfast watchdog /var/lib/holdfast/vms")]
    Watchdog {
        /// Directory of the host's virtual machines
        folder: PathBuf,
    },
}

fn diagnose_cluster(machine: &'static dyn Machine) -> Result<ExitCode, clap::Error> {
    let matches = grammar::tree().mut_subcommand("diagnose", diagnose::for_cluster).try_get_matches()?;
    let context = Context::new(Global::from_arg_matches(&matches)?, wording::Flags::default(), machine);
    let arguments = matches.subcommand_matches("diagnose").unwrap_or(&matches);
    Ok(diagnose::run(&context, arguments).unwrap_or_else(|failure| {
        // This command has exit codes of its own.
        let _ = failure.report(context.json());
        ExitCode::from(forward::UNUSABLE)
    }))
}

/// Runs the command in this process's arguments.
pub fn main(machine: &'static dyn Machine) -> ExitCode {
    let mut tree = grammar::parser();
    let matches = match tree.try_get_matches_from_mut(std::env::args_os()) {
        Ok(matches) => matches,
        Err(error) => return failure::usage(&grammar::with_finished_help(error), &tree),
    };
    if matches.subcommand_matches("diagnose").is_some_and(|it| it.get_flag("cluster")) {
        return diagnose_cluster(machine).unwrap_or_else(|error| failure::usage(&error, &tree));
    }
    if let Some(program) = matches.subcommand_name().and_then(forward::program_of) {
        return forward::exec(program).report(matches.get_flag("json"));
    }
    let arguments = match Arguments::from_arg_matches(&matches) {
        Ok(arguments) => arguments,
        Err(error) => return failure::usage(&error, &tree),
    };
    let json = arguments.global.json;
    let flags = wording::Flags::of(&tree, &matches);
    match run(arguments, flags.clone(), machine) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.worded(&flags).report(json),
    }
}

fn run(arguments: Arguments, flags: wording::Flags, machine: &'static dyn Machine) -> Result<(), Failure> {
    let context = Context::new(arguments.global, flags, machine);
    match arguments.command {
        Command::Init(subcommand) => context.run_locally(Local::Init(subcommand)),
        Command::Join(subcommand) => context.run_locally(Local::Join(subcommand)),
        Command::User(subcommand) => subcommand.run(&context),
        Command::Grant(subcommand) => subcommand.run(&context),
        Command::Login(subcommand) => subcommand.run(&context),
        Command::Logout(subcommand) => subcommand.run(&context),
        Command::JoinToken(subcommand) => subcommand.run(&context),
        Command::AdminToken(subcommand) => subcommand.run(&context),
        Command::ApiToken(subcommand) => subcommand.run(&context),
        Command::Trust(subcommand) => subcommand.run(&context),
        Command::WebConsole(subcommand) => subcommand.run(&context),
        Command::Certificate(subcommand) => subcommand.run(&context),
        Command::Status(subcommand) => subcommand.run(&context),
        Command::Cluster(subcommand) => subcommand.run(&context),
        Command::Cpu(subcommand) => subcommand.run(&context),
        Command::Host(subcommand) => subcommand.run(&context),
        Command::Disk(subcommand) => subcommand.run(&context),
        Command::Pool(subcommand) => subcommand.run(&context),
        Command::Volume(subcommand) => subcommand.run(&context),
        Command::Vm(subcommand) => subcommand.run(&context),
        Command::Backup(subcommand) => subcommand.run(&context),
        Command::Bin(subcommand) => subcommand.run(&context),
        Command::Ha(subcommand) => subcommand.run(&context),
        Command::Image(subcommand) => subcommand.run(&context),
        Command::Rule(subcommand) => subcommand.run(&context),
        Command::Domain(subcommand) => subcommand.run(&context),
        Command::Network(subcommand) => subcommand.run(&context),
        Command::Task(subcommand) => subcommand.run(&context),
        Command::Alarm(subcommand) => subcommand.run(&context),
        Command::Events(subcommand) => subcommand.run(&context),
        Command::Why(subcommand) => subcommand.run(&context),
        Command::Stats(subcommand) => subcommand.run(&context),
        Command::Recording(subcommand) => context.run_locally(Local::Recording(subcommand)),
        Command::LoginPolicy(subcommand) => subcommand.run(&context),
        Command::Credential(subcommand) => subcommand.run(&context),
        Command::LoginProvider(subcommand) => subcommand.run(&context),
        Command::Chap(subcommand) => subcommand.run(&context),
        Command::Config(subcommand) => context.run_locally(Local::Config(subcommand)),
        Command::Recover(subcommand) => context.run_locally(Local::Recover(subcommand)),
        Command::Watchdog { folder } => context.run_locally(Local::Watchdog(folder)),
        Command::WithTpm { export, arguments } => context.run_locally(Local::WithTpm { export, arguments }),
        Command::TpmRelay { export } => context.run_locally(Local::TpmRelay { export }),
        Command::PathJob => context.run_locally(Local::PathJob),
        Command::Worker => context.run_locally(Local::Worker),
        Command::Completions { shell } => {
            let mut text = Vec::new();
            clap_complete::generate(shell, &mut grammar::tree(), "holdfast", &mut text);
            output::raw(&text)
        }
        Command::Manual { folder } => clap_mangen::generate_to(grammar::tree(), &folder)
            .map_err(|source| Failure::File { path: folder, source }),
    }
}

#[cfg(test)]
mod mention_tests;

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;
    use std::collections::BTreeSet;

    #[test]
    fn the_grammar_of_the_command_line_is_consistent() {
        grammar::tree().debug_assert();
    }

    #[test]
    fn diagnose_accepts_the_global_options() {
        let globals = |command: &clap::Command| -> BTreeSet<String> {
            let of = |a: &clap::Arg| a.is_global_set().then(|| format!("{} {:?}", a.get_id(), a.get_long()));
            command.get_arguments().filter_map(of).collect()
        };
        assert_eq!(globals(&Arguments::command()), globals(&holdfast_grammar::forwarded_command()));
    }

    #[test]
    fn every_command_has_an_example_in_its_help() {
        fn check(command: &clap::Command, path: &str) {
            let name = format!("{path} {}", command.get_name());
            let text = command.get_after_help().map(ToString::to_string).unwrap_or_default();
            if command.get_subcommands().next().is_none() {
                assert!(text.contains(&format!("Examples:\n  {}", name.trim())), "{name}: {text}");
            }
            assert!(command.get_about().is_some(), "{name} has no description");
            command.get_subcommands().for_each(|c| check(c, &name));
        }
        check(&Arguments::command(), "");
    }
}
