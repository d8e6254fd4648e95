//! The lifecycle of a QEMU process.
//!
//! ```text
//! Starting > Running <> Paused > Stopping or Exiting > Ended
//! ```
//!
//! When a guest powers off or panics, its process pauses instead of exiting (`-action` on the command line).
//! This is the irreversible state [`Lifecycle::Stopping`]. The daemon terminates the process when it sees
//! that state. It therefore learns why a guest stopped even if it was not connected at the time. A process
//! that exits without reaching that state has crashed.
//!
//! Source: RunState and the events in qapi/run-state.json of QEMU 7.2.

use crate::Event;
use alloc::string::String;
use core::fmt;
use serde::{Deserialize, Serialize};

/// The lifecycle state of a QEMU process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Lifecycle {
    /// The process has not reported a status yet. It has just started or is waiting for its disks.
    Starting,
    /// The guest is running. A reboot does not leave this state.
    Running,
    /// The guest is paused and can be resumed.
    Paused(PauseReason),
    /// The guest will not resume. The process must be terminated unless it exits on its own.
    Stopping(ExitReason),
    /// QEMU exits for a cause on its host, such as a signal from another program. This ends as a crash. Meanwhile QEMU
    /// reports the same status as after a guest's power-off, so the status is ignored.
    Exiting,
    /// The process has exited.
    Ended(ExitReason),
}

/// The reason why a guest is paused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PauseReason {
    /// The guest has not run yet. It waits until the watchdog knows its process.
    Prelaunch,
    /// A monitor command paused the guest.
    ByUs,
    /// A disk request failed. QEMU retries it when the guest resumes.
    IoError,
    /// The guest is migrating in from another host.
    Incoming,
    /// The guest is migrating, or has migrated, to another host.
    Outgoing,
    /// The guest suspended itself.
    Asleep,
    /// Any other QEMU run state.
    Other,
}

/// The reason why a QEMU process exited.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExitReason {
    ShutDownByGuest,
    /// Holdfast stopped the process.
    Stopped,
    /// Holdfast stopped a process that no longer answered.
    Hung,
    GuestPanicked,
    /// The process ended with its host, as in a power cut.
    HostRestarted,
    /// Neither the guest nor Holdfast requested the exit.
    Crashed {
        /// A human-readable description of the crash.
        how: String,
    },
}

/// The guest's state as reported by `query-status`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunState {
    /// The guest has not run yet.
    Prelaunch,
    Running,
    /// The guest was paused by a command.
    Paused,
    /// The guest was paused by a disk error.
    IoError,
    /// The process is waiting for an incoming migration.
    Incoming,
    /// The guest is paused for an outgoing migration, or has already migrated.
    Outgoing,
    /// The guest is suspended.
    Asleep,
    /// The guest powered itself off.
    Shutdown,
    /// The guest's kernel panicked.
    Panicked,
    /// The host CPU cannot continue to run the guest (`internal-error`).
    Broken,
    /// Any other state.
    Other,
}

impl RunState {
    /// Parses a response to `query-status`.
    pub fn from_response(status: &serde_json::Value) -> Self {
        match status["status"].as_str().unwrap_or_default() {
            "prelaunch" => Self::Prelaunch,
            "running" => Self::Running,
            "paused" => Self::Paused,
            "io-error" => Self::IoError,
            "inmigrate" => Self::Incoming,
            "finish-migrate" | "postmigrate" => Self::Outgoing,
            "suspended" => Self::Asleep,
            "shutdown" => Self::Shutdown,
            "guest-panicked" => Self::Panicked,
            "internal-error" => Self::Broken,
            _ => Self::Other,
        }
    }
}

/// An input to the state machine of a process.
#[derive(Clone, Debug, PartialEq)]
pub enum ProcessInput<'a> {
    /// QEMU reported the guest's run state.
    Status(RunState),
    /// QEMU sent an event.
    Event(&'a Event),
    /// The daemon is about to terminate the process.
    StopAsked { is_unresponsive: bool },
    /// The emulator of the guest's TPM has exited, and QEMU cannot connect to another.
    TpmEnded,
    /// QEMU has a TPM and is not frozen, but has been silent for longer than waiting for a migration's target can explain.
    SilentWithTpm,
    /// The process has exited.
    Gone {
        /// A description of the exit, from the operating system and QEMU's log.
        how: &'a str,
    },
    /// The process exited during host shutdown. This counts as [`ExitReason::Stopped`], even if the guest
    /// powered itself off.
    GoneWithHost,
}

/// Returns true if `event` must be followed by `query-status`, because the event does not give its cause.
pub fn needs_status_query(event: &Event) -> bool {
    matches!(event, Event::Stop | Event::Resume | Event::Migration { .. })
}

impl Lifecycle {
    /// Returns the state after `fact`. All transitions are defined here.
    pub fn after(self, fact: &ProcessInput<'_>) -> Self {
        match (self, fact) {
            (Self::Ended(ending), _) => Self::Ended(ending),
            (_, ProcessInput::GoneWithHost) => Self::Ended(ExitReason::Stopped),
            (Self::Stopping(ending), ProcessInput::Gone { .. }) => Self::Ended(ending),
            (Self::Stopping(ending), _) => Self::Stopping(ending),
            (_, ProcessInput::Gone { how }) => Self::Ended(ExitReason::Crashed { how: (*how).into() }),
            (Self::Exiting, _) => Self::Exiting,
            (_, ProcessInput::StopAsked { is_unresponsive: false }) => Self::Stopping(ExitReason::Stopped),
            (_, ProcessInput::StopAsked { is_unresponsive: true }) => Self::Stopping(ExitReason::Hung),
            (_, ProcessInput::TpmEnded) => {
                Self::Stopping(ExitReason::Crashed { how: "the emulator of its TPM ended".into() })
            }
            // QEMU reports this state after its last disk request, so it can only be waiting for the TPM. Nothing
            // interrupts that wait.
            (Self::Paused(PauseReason::Outgoing), ProcessInput::SilentWithTpm) => {
                Self::Stopping(ExitReason::Crashed {
                    how: "its TPM did not answer during a migration".into(),
                })
            }
            (life, ProcessInput::SilentWithTpm) => life,
            (life, ProcessInput::Status(state)) => life.after_status(*state),
            (life, ProcessInput::Event(event)) => life.after_event(event),
        }
    }

    fn after_status(self, state: RunState) -> Self {
        match state {
            // A reset of a paused guest also leads to this state, and must not hide the reason of the pause.
            RunState::Prelaunch => match self {
                Self::Starting | Self::Paused(PauseReason::Incoming) => Self::Paused(PauseReason::Prelaunch),
                other => other,
            },
            RunState::Running => Self::Running,
            RunState::Paused => Self::Paused(PauseReason::ByUs),
            RunState::IoError => Self::Paused(PauseReason::IoError),
            RunState::Incoming => Self::Paused(PauseReason::Incoming),
            RunState::Outgoing => Self::Paused(PauseReason::Outgoing),
            RunState::Asleep => Self::Paused(PauseReason::Asleep),
            RunState::Other => Self::Paused(PauseReason::Other),
            RunState::Shutdown => Self::Stopping(ExitReason::ShutDownByGuest),
            RunState::Panicked => Self::Stopping(ExitReason::GuestPanicked),
            RunState::Broken => {
                let how = "the host's CPU could not continue running the guest";
                Self::Stopping(ExitReason::Crashed { how: how.into() })
            }
        }
    }

    fn after_event(self, event: &Event) -> Self {
        match (self, event) {
            (_, Event::GuestPanicked) => Self::Stopping(ExitReason::GuestPanicked),
            (_, Event::Shutdown { guest: true, .. }) => Self::Stopping(ExitReason::ShutDownByGuest),
            (_, Event::Shutdown { reason, .. }) if reason == "host-qmp-quit" => {
                Self::Stopping(ExitReason::Stopped)
            }
            (_, Event::Shutdown { .. }) => Self::Exiting,
            // An I/O error event arrives before the `Stop` event that it causes, so the pause is attributed
            // to the error.
            (_, Event::BlockIoError { stops: true, .. }) => Self::Paused(PauseReason::IoError),
            (Self::Running, Event::Stop) => Self::Paused(PauseReason::ByUs),
            (Self::Paused(_), Event::Resume) => Self::Running,
            (life, _) => life,
        }
    }

    /// Returns true if the guest is running or could still run.
    pub fn is_alive(&self) -> bool {
        !matches!(self, Self::Stopping(_) | Self::Exiting | Self::Ended(_))
    }

    /// Returns true if the watchdog can watch the process. It ignores the program that first starts a guest's TPM, so
    /// the process must have answered as QEMU.
    pub fn is_watchable(&self) -> bool {
        *self != Self::Starting
    }

    /// Returns the exit reason if the process has exited.
    pub fn exit_reason(&self) -> Option<&ExitReason> {
        match self {
            Self::Ended(ending) => Some(ending),
            _ => None,
        }
    }
}

impl fmt::Display for ExitReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ShutDownByGuest => f.write_str("the guest powered off"),
            Self::Stopped => f.write_str("stopped"),
            Self::Hung => {
                f.write_str("QEMU did not answer, and was stopped; it may have waited for its disks")
            }
            Self::GuestPanicked => f.write_str("the guest kernel panicked"),
            Self::HostRestarted => f.write_str("its host was reset or lost power"),
            Self::Crashed { how } => f.write_str(how),
        }
    }
}
