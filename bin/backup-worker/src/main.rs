//! `holdfast-backup-worker`, which the daemon starts for each job on a backup repository (docs/design/build.md#services).
//! `shell/worker` describes how a worker gets its job and reports.
#![forbid(unsafe_code)]

mod locking;
mod reading;
mod repository;
mod restore;

use holdfast_worker::RepositoryJob;
use std::process::ExitCode;

/// The global allocator, which is the daemon's too (docs/design/store.md#memory-allocation).
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    if std::env::args_os().len() > 1 {
        eprintln!("holdfast-backup-worker: only the daemon runs this program; see `holdfast backup --help`");
        return ExitCode::from(2);
    }
    // The daemon starts this program through a file descriptor, so `top` would show that descriptor's number.
    let _ = rustix::thread::set_name(c"holdfast-backup");
    let ended = holdfast_worker::run(|job| match job {
        RepositoryJob::Serve { target, backup, protocol } => reading::run(&target, &backup, protocol),
        RepositoryJob::Run(target, operation, bad_packs) => repository::run(&target, operation, &bad_packs),
    });
    if let Err(error) = ended {
        eprintln!("holdfast-backup-worker: {error}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}
