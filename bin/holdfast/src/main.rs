//! The program `holdfast`: the command line, the daemon and its helper processes.
#![forbid(unsafe_code)]

mod config;
mod failures;
mod init;
mod join;
mod log;
mod recording;
mod recover;

use failures::{config_failed, daemon_failed, setup_failed};
use holdfast_api::trust::HostFingerprints;
use holdfast_cli::failure::Failure;
use holdfast_cli::global::Context;
use holdfast_cli::local::{Local, LogFormat, Machine, Run};
use holdfast_daemon::{keep_files_private, setup};
use holdfast_host::config::{Config, DataDir, RunOptions};
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

/// The global allocator. mimalloc needs less CPU time per write than glibc's allocator (docs/design/store.md#memory-allocation).
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    holdfast_cli::main(&ThisMachine)
}

struct ThisMachine;

impl Machine for ThisMachine {
    fn run(&self, context: &Context, command: Local) -> Result<(), Failure> {
        if matches!(command, Local::Init(_) | Local::Join(_) | Local::Recover(_)) {
            keep_files_private();
        }

        match command {
            Local::Init(command) => init::run(command, context),
            Local::Join(command) => join::run(command, context),
            Local::Rejoin(token) => {
                let dir = DataDir::new(context.local_dir()?);
                context.block_on(async { setup::rejoin(&dir, &token).await.map_err(setup_failed) })
            }
            Local::Config(command) => config::run(command, context),
            Local::Recording(command) => recording::run(command, context),
            Local::Recover(command) => recover::run(command, context),
            Local::Daemon(command) => run_daemon(command, context),
            Local::PowerButton(folder) => context.block_on(async {
                let asked = holdfast_qemu::shut_down_guest(&folder).await;
                asked.map_err(|source| Failure::File { path: folder, source })
            }),
            Local::Watchdog(folder) => {
                let _log = log::start(LogFormat::Text)?;
                holdfast_vms::watchdog::run(&folder).map_err(daemon_failed)
            }
            Local::WithTpm { export, arguments } => {
                let Err(error) = holdfast_qemu::exec_with_tpm(&export, &arguments);
                Err(daemon_failed(error))
            }
            Local::TpmRelay { export } => holdfast_qemu::relay_tpm(export).map_err(daemon_failed),
            Local::PathJob => holdfast_host::system::path_job::run().map_err(daemon_failed),
            Local::Worker => holdfast_worker::run(holdfast_worker::execute_on_volumes).map_err(daemon_failed),
        }
    }

    fn check_address(&self, dir: &Path) -> Result<(), Failure> {
        DataDir::new(dir).load_config().iter().try_for_each(Config::check_address).map_err(config_failed)
    }

    fn has_halted(&self, dir: &Path) -> bool {
        DataDir::new(dir).load_shutdown().is_ok_and(|memory| memory.halted_for.is_some())
    }

    fn fingerprints(&self, dir: &Path) -> Result<HostFingerprints, Failure> {
        setup::fingerprints(&DataDir::new(dir)).map_err(setup_failed)
    }
}

fn run_daemon(command: Run, context: &Context) -> Result<(), Failure> {
    let _log = log::start(command.log_format)?;
    let options = RunOptions {
        dir: context.local_dir()?.to_owned(),
        replace_after: Duration::from_secs(command.replace_after),
        evacuate_after: Duration::from_secs(command.evacuate_after),
        localize_after: Duration::from_secs(command.localize_after),
        scrub_every: Duration::from_secs(command.scrub_every),
        guard_socket: command.guard_socket,
        is_demo: command.demo,
    };
    holdfast_daemon::run(&options).map_err(daemon_failed)
}
