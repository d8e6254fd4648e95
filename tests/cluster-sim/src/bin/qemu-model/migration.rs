//! Live migration, with the capability `pause-before-switchover`.
//!
//! The source sends a space at each interval while it copies, and then the guest's memory as one line.

use crate::machine::{Machine, State, Status};
use anyhow::{Context, Result, ensure};
use holdfast_cluster_sim::guest::Experience;
use serde::Serialize;
use serde_json::json;
use std::io::{BufRead, BufReader, Write};
use std::net::Shutdown;
use std::os::unix::net::{UnixListener, UnixStream};
use std::thread::{sleep, spawn};
use std::time::Duration;

const ROUNDS_PER_SECOND: u64 = 2;
/// Time in which the target loads the guest's state. Faults must be able to hit this phase.
const LOAD_TIME: Duration = Duration::from_millis(100);

/// The status of an outgoing migration.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Phase {
    #[default]
    None,
    Active,
    PreSwitchover,
    Device,
    Completed,
    Failed,
    Cancelling,
    Cancelled,
}

impl Phase {
    pub fn is_under_way(self) -> bool {
        matches!(self, Self::Active | Self::PreSwitchover | Self::Device | Self::Cancelling)
    }
}

impl State {
    pub fn enter(&mut self, phase: Phase) {
        self.migration = phase;
        self.emit("MIGRATION", json!({ "status": phase }));
    }
}

pub fn send(machine: &'static Machine, socket: &str) -> Result<()> {
    let mut state = machine.lock();
    ensure!(!state.migration.is_under_way(), "There's a migration process in progress");
    ensure!(state.status != Status::Inmigrate, "Guest is waiting for an incoming migration");
    ensure!(
        state.status != Status::Postmigrate,
        "Can't migrate the vm that was paused due to previous migration"
    );
    let stream = UnixStream::connect(socket)?;
    state.enter(Phase::Active);
    machine.report(Experience::MigrationBegan);

    let to_cancel = stream.try_clone()?;
    spawn(move || {
        drop(
            machine
                .lock_when(|state| state.migration == Phase::Cancelling || !state.migration.is_under_way()),
        );
        to_cancel.shutdown(Shutdown::Both)
    });

    spawn(move || {
        let mut earlier_status = None;
        let result = transfer(machine, stream, &mut earlier_status);

        let mut state = machine.lock();
        let (phase, status) = match result {
            _ if state.migration == Phase::Cancelling => (Phase::Cancelled, earlier_status),
            Ok(()) => (Phase::Completed, Some(Status::Postmigrate)),
            Err(_) => (Phase::Failed, earlier_status),
        };
        status.into_iter().for_each(|status| state.set_status(status));
        state.enter(phase);
    });
    Ok(())
}

/// Sets `earlier_status` when it stops the guest.
fn transfer(machine: &Machine, mut stream: UnixStream, earlier_status: &mut Option<Status>) -> Result<()> {
    for _ in 0..machine.behaviour().migration_seconds * ROUNDS_PER_SECOND {
        stream.write_all(b" ")?;
        sleep(Duration::from_millis(1000 / ROUNDS_PER_SECOND));
    }

    let mut state = machine.lock();
    *earlier_status = Some(state.status);
    state.set_status(Status::FinishMigrate);
    drop(state);

    let mut state = machine.drain();
    ensure!(state.migration == Phase::Active);
    state.enter(Phase::PreSwitchover);
    drop(state);

    let state = machine.lock_when(|state| state.migration != Phase::PreSwitchover);
    ensure!(state.migration == Phase::Device);
    let memory = serde_json::to_string(&state.memory)? + "\n";
    drop(state);

    Ok(stream.write_all(memory.as_bytes())?)
}

pub fn receive(machine: &'static Machine, socket: &str) -> Result<()> {
    let listener = UnixListener::bind(socket).context("The incoming migration has already been started")?;
    let load = move || {
        let (stream, _) = listener.accept()?;
        let mut line = String::new();
        BufReader::new(&stream).read_line(&mut line)?;
        sleep(LOAD_TIME);

        let mut state = machine.lock();
        state.memory = serde_json::from_str(&line)?;
        state.set_status(Status::Paused);
        state.enter(Phase::Completed);
        anyhow::Ok(())
    };
    spawn(move || load().context("load of migration failed").map_err(|error| crate::exit_with(&error)));
    Ok(())
}
