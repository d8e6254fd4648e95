//! The table of decisions about the life of a process. `tests/snapshots` lists every case.

use crate::Action;
use alloc::string::ToString;
use holdfast_cluster::{DesiredState, VmExitKind};
use holdfast_vm::{ExitReason, Lifecycle, PauseReason};

/// Exit reason for a VM whose host has no record of its process.
pub(crate) const PROCESS_LOST: &str = "its process no longer exists on its host";

/// The role that the map gives a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The process owns the VM's disks and runs the guest.
    Active,
    /// Migration source that still owns the disks.
    Sending,
    /// Migration target that does not own the disks yet.
    Incoming,
    /// Migration source that has handed the disks over. The VM may still fall back to this process.
    Outgoing,
    /// Migration target that owns the disks, and is receiving the rest of the guest's memory.
    Loading,
}

/// The facts that decide what happens to a process.
#[derive(Clone, Copy, Debug)]
pub struct Case<'a> {
    /// `None` if the map does not assign the process to this host.
    pub role: Option<Role>,
    /// `None` if the process does not exist.
    pub life: Option<&'a Lifecycle>,
    pub wanted: DesiredState,
    /// True if this host is cut off, so that another one may restart the VM.
    pub is_cut_off: bool,
    /// True if QEMU has stopped answering.
    pub is_unresponsive: bool,
}

impl Case<'_> {
    /// Returns true if the VM's stall in the map is this process's to report.
    pub(crate) fn reports_stalls(&self) -> bool {
        matches!(self.role, Some(Role::Active | Role::Sending))
    }

    /// Returns the action for this case. The first matching row decides.
    ///
    /// A row matches the process's role in the map (`None` if it is not assigned), its state on this host (`None` if it
    /// does not exist), and the state that is wanted for its VM.
    pub fn action(&self) -> Option<Action> {
        use DesiredState::{Running, ShutDown, Stopped};
        use Lifecycle::{Ended, Paused};
        use PauseReason::{ByUs, IoError, Prelaunch};
        use Role::{Active, Incoming, Loading, Outgoing, Sending};
        Some(match (self.role, self.life, self.wanted) {
            (None, None, _) => return None,
            (None, Some(Ended(_)), _) => Action::Forget,
            // The VM was deleted, or another process has taken over its disks.
            (None, Some(_), _) => Action::Stop,

            (Some(Active | Sending | Incoming), None, Running) => Action::Start,
            (Some(Active | Sending | Incoming), None, Stopped | ShutDown) => {
                Action::ReportExit(VmExitKind::Stopped, "stopped before it started".into())
            }
            // A new process would lack the guest's memory.
            (Some(Outgoing | Loading), None, _) => Action::ReportExit(VmExitKind::Lost, PROCESS_LOST.into()),
            // No operator has asked for this stop. The guest boots again if its source is gone too.
            (Some(Loading), Some(Ended(reason @ ExitReason::Hung)), Running) => {
                Action::ReportExit(VmExitKind::Crashed, reason.to_string())
            }
            (Some(_), Some(Ended(reason)), _) => Action::ReportExit(exit_kind(reason), reason.to_string()),
            (Some(_), Some(_), Stopped) => Action::Stop,

            (Some(Active | Sending | Outgoing), Some(Lifecycle::Running), _) if self.is_cut_off => {
                Action::Pause
            }
            // Stop a hung migration target. Its exit makes the guest fall back to the source.
            (Some(Incoming | Loading), Some(_), _) if self.is_unresponsive => Action::Stop,
            _ if self.is_cut_off || self.is_unresponsive => return None,

            (Some(Active), Some(Paused(Prelaunch | ByUs | PauseReason::Outgoing)), _) => Action::Resume,
            (Some(Active), Some(Paused(IoError)), _) => Action::RetryDisk,
            // A migrated guest arrives in the state that it had on the source, so each of these pauses means that it is
            // loaded.
            (
                Some(Loading),
                Some(Paused(Prelaunch | ByUs | PauseReason::Outgoing | IoError | PauseReason::Asleep)),
                _,
            ) => Action::ReportLoaded,
            (Some(Active | Sending), Some(_), ShutDown) => Action::ShutDown,
            _ => return None,
        })
    }
}

fn exit_kind(reason: &ExitReason) -> VmExitKind {
    match reason {
        ExitReason::Stopped | ExitReason::Hung => VmExitKind::Stopped,
        ExitReason::ShutDownByGuest => VmExitKind::ShutDown,
        ExitReason::GuestPanicked => VmExitKind::Panicked,
        ExitReason::HostRestarted => VmExitKind::Lost,
        ExitReason::Crashed { .. } => VmExitKind::Crashed,
    }
}
