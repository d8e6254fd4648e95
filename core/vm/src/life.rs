//! What is known of one process, from its first moment to its end.
//!
//! ```text
//! Starting > Running <> Paused > Stopping > Ended
//! ```
//!
//! A guest that switched itself off, or whose kernel gave up, leaves its process behind paused (`-action` in the command
//! line): that is [`Life::Stopping`], which nothing leads back from. Whoever sees it ends the process. So it is known how a
//! guest ended even if nobody listened at that time; a process that is gone without that has crashed.
//!
//! Source: RunState and the events in qapi/run-state.json of QEMU 7.2.

use crate::Event;
use alloc::string::String;
use core::fmt;
use serde::{Deserialize, Serialize};

/// The state of one process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Lifecycle {
    /// It has not said anything: it waits for its disks, or has just begun.
    Starting,
    /// The guest runs. One that starts itself anew goes on running.
    Running,
    /// The guest stands still and can go on.
    Paused(PauseReason),
    /// The guest will not go on: its process is to end, if it does not do so by itself.
    Stopping(ExitReason),
    /// There is no process any more.
    Ended(ExitReason),
}

/// Why a guest stands still.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PauseReason {
    /// Somebody said so.
    ByUs,
    /// A disk failed a request, which is tried again when the guest goes on.
    IoError,
    /// Its memory is to come from another host.
    Incoming,
    /// Its memory goes, or went, to another host.
    Outgoing,
    /// It sleeps, by its own wish.
    Asleep,
    /// QEMU is at something else.
    Other,
}

/// How a process ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExitReason {
    /// The guest switched itself off.
    ShutDownByGuest,
    /// It was stopped by us.
    Stopped,
    /// The guest's kernel gave up.
    GuestPanicked,
    /// Neither the guest nor we wanted that.
    Crashed {
        /// What is known of it, for people.
        how: String,
    },
}

/// QEMU's answer to the question how the guest is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunState {
    /// It was never let run.
    Prelaunch,
    /// It runs.
    Running,
    /// It was stopped by a command.
    Paused,
    /// It was stopped by a disk.
    IoError,
    /// It waits for a migration.
    Incoming,
    /// It is stopped for a migration away, or is away.
    Outgoing,
    /// It sleeps.
    Asleep,
    /// It switched itself off.
    Shutdown,
    /// Its kernel gave up.
    Panicked,
    /// The host's processor refused to run it any further.
    Broken,
    /// Any other.
    Other,
}

impl RunState {
    /// The state in an answer to `query-status`.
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

/// Something that became known of a process.
#[derive(Clone, Debug, PartialEq)]
pub enum ProcessInput<'a> {
    /// It said how its guest is.
    Status(RunState),
    /// It told of an event.
    Event(&'a Event),
    /// We are about to end it.
    StopAsked,
    /// It is gone.
    Gone {
        /// What the system and its log say of its end.
        how: &'a str,
    },
    /// It is gone, and its host goes down: whatever the guest said, it was not its own wish.
    GoneWithHost,
}

/// Whether QEMU has to be asked how the guest is after an event, since the event alone does not say why.
pub fn needs_status_query(event: &Event) -> bool {
    matches!(event, Event::Stop | Event::Resume | Event::Migration { .. })
}

impl Lifecycle {
    /// What is known after a fact: the one table of transitions.
    pub fn after(self, fact: &ProcessInput<'_>) -> Self {
        match (self, fact) {
            (Self::Ended(ending), _) => Self::Ended(ending),
            (_, ProcessInput::GoneWithHost) => Self::Ended(ExitReason::Stopped),
            (Self::Stopping(ending), ProcessInput::Gone { .. }) => Self::Ended(ending),
            (Self::Stopping(ending), _) => Self::Stopping(ending),
            (_, ProcessInput::StopAsked) => Self::Stopping(ExitReason::Stopped),
            (_, ProcessInput::Gone { how }) => Self::Ended(ExitReason::Crashed { how: (*how).into() }),
            (life, ProcessInput::Status(state)) => life.after_status(*state),
            (life, ProcessInput::Event(event)) => life.after_event(event),
        }
    }

    fn after_status(self, state: RunState) -> Self {
        match state {
            RunState::Prelaunch => self,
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
                let how = "the host's processor could not run the guest any further";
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
            // Any other shutdown comes from the host, and the process ends by itself: its log says who it was.
            // The error comes before the stop that it is the reason of.
            (_, Event::BlockIoError { stops: true, .. }) => Self::Paused(PauseReason::IoError),
            (Self::Running, Event::Stop) => Self::Paused(PauseReason::ByUs),
            (Self::Paused(_), Event::Resume) => Self::Running,
            (life, _) => life,
        }
    }

    /// Whether there is a guest that could run or go on.
    pub fn is_alive(&self) -> bool {
        !matches!(self, Self::Stopping(_) | Self::Ended(_))
    }

    /// How it ended, if it did.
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
            Self::ShutDownByGuest => f.write_str("the guest switched itself off"),
            Self::Stopped => f.write_str("stopped"),
            Self::GuestPanicked => f.write_str("the guest's kernel gave up"),
            Self::Crashed { how } => write!(f, "crashed: {how}"),
        }
    }
}
