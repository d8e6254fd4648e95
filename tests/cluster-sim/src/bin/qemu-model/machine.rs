//! The state that the threads of the model share.

use crate::disk::Disk;
use crate::guest::Memory;
use crate::migration::Phase;
use holdfast_cluster_sim::guest::{Behaviour, Experience, REPORTS, Report};
use parking_lot::{Condvar, Mutex, MutexGuard};
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::Write;
use std::os::unix::net::UnixStream;
use std::sync::Arc;

/// QEMU's run state.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Status {
    #[default]
    Inmigrate,
    Prelaunch,
    Running,
    Paused,
    IoError,
    FinishMigrate,
    Postmigrate,
    Shutdown,
    GuestPanicked,
}

/// The part of a machine that changes.
#[derive(Default)]
pub struct State {
    pub status: Status,
    pub memory: Memory,
    pub migration: Phase,
    /// The connection below each block node.
    pub nodes: BTreeMap<String, Arc<Disk>>,
    pub devices: BTreeSet<String>,
    pub has_request_in_flight: bool,
    pub monitors: Vec<UnixStream>,
    pub agent_client: Option<UnixStream>,
}

impl State {
    pub fn emit(&mut self, event: &str, data: Value) {
        let line = format!("{}\n", json!({ "event": event, "data": data }));
        self.monitors.retain_mut(|monitor| monitor.write_all(line.as_bytes()).is_ok());
    }

    pub fn is_running(&self) -> bool {
        self.status == Status::Running
    }

    pub fn set_status(&mut self, status: Status) {
        let was_running = self.is_running();
        self.status = status;
        if self.is_running() != was_running {
            self.emit(if was_running { "STOP" } else { "RESUME" }, json!({}));
        }
    }
}

/// A virtual machine.
pub struct Machine {
    uuid: String,
    reports: Option<File>,
    state: Mutex<State>,
    changed: Condvar,
}

impl Machine {
    pub fn new(uuid: &str) -> Self {
        let reports = File::options().append(true).open(REPORTS).ok();
        Self { uuid: uuid.replace('-', ""), reports, state: Mutex::default(), changed: Condvar::new() }
    }

    /// Locks the state. Waiting threads check their conditions again when the lock is released.
    pub fn lock(&self) -> MutexGuard<'_, State> {
        self.lock_when(|_| true)
    }

    pub fn lock_when(&self, is_reached: impl Fn(&State) -> bool) -> MutexGuard<'_, State> {
        let mut state = self.state.lock();
        self.changed.wait_while(&mut state, |state| !is_reached(state));
        self.changed.notify_all();
        state
    }

    /// Waits for the guest's disk request, as QEMU does when it stops a guest.
    pub fn drain(&self) -> MutexGuard<'_, State> {
        self.lock_when(|state| !state.has_request_in_flight)
    }

    pub fn behaviour(&self) -> Behaviour {
        Behaviour::load(&self.uuid)
    }

    pub fn is_observed(&self) -> bool {
        self.reports.is_some()
    }

    pub fn report(&self, experience: Experience) {
        if let Some(file) = &self.reports {
            let report = Report { uuid: self.uuid.clone(), process: std::process::id() as i32, experience };
            report.append_to(file).expect("the reports are in memory");
        }
    }
}
