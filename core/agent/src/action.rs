//! The actions that the agent asks for, and their outcomes.

use alloc::{string::String, vec::Vec};
use holdfast_cluster::{ClusterMap, Command, UnixSeconds, VmCommand, VmDevice, VmExit, VmExitKind, VmStall};
use holdfast_types::{HostId, ProcessId, ProcessIncarnation, VmId};
use holdfast_vm::DeviceChange;

/// An action on one process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Starts the process with the parameters of [`crate::launch`]. Its guest waits for [`Action::Resume`].
    Start,
    /// Asks the guest to shut down.
    ShutDown,
    /// Terminates the process.
    Stop,
    /// Pauses the guest, because another host may restart the VM.
    Pause,
    /// Cancels any migration in QEMU and resumes the guest. Check [`may_resume`] first, and tell the watchdog of the process.
    Resume,
    /// Resumes a guest that a disk error has paused, so that QEMU repeats the request. Check [`may_resume`] first.
    RetryDisk,
    /// Sets the guest's clock from its hardware clock, which has kept running during a pause.
    SetClock,
    /// Thaws the guest's file systems. It is done only if the guest confirms that they are not frozen.
    Thaw,
    ChangeDevice(DeviceChange),
    /// Removes the devices that the guest has released from the process's launch parameters, so that those which the VM
    /// still has are plugged in again. The number is [`crate::LocalProcess::removals`].
    FindReleased(u64),
    /// Tells the guest the sizes of all its disks, as `(slot, bytes)`.
    Grow(Vec<(u8, u64)>),
    /// Asks the guest agent for a sign of life. It times out if the guest has no agent yet.
    PingAgent,
    /// Reports that this daemon has found the guest ready for the VMs that start after it.
    ReportReady(ProcessIncarnation),
    /// Reports that the guest still runs, although its VM waits for a start elsewhere.
    ReportSurvived,
    /// Reports that the guest has released a device.
    ReportDetached(VmDevice),
    /// Reports that a migration target has received all of the guest's memory.
    ReportLoaded,
    /// Reports that the guest has stalled, or with `None` that it makes progress again.
    ReportStall(Option<VmStall>),
    /// Reports that the process has exited or never started, with the reason.
    ReportExit(VmExitKind, String),
    /// Cleans up after an exited process that the map no longer lists.
    Forget,
}

impl Action {
    /// Returns true if the action must wait while `running` is in progress on the same process.
    pub(crate) fn waits_for(&self, running: &Action) -> bool {
        match (self, running) {
            (_, Action::Start) | (Action::Thaw, Action::Thaw) => true,
            // A frozen guest must not wait for a report, and a silent guest agent must not delay anything else.
            (Action::Thaw, _) | (_, Action::Thaw) => false,
            _ => !self.is_urgent() || running.is_urgent(),
        }
    }

    fn is_urgent(&self) -> bool {
        matches!(self, Action::Stop | Action::Pause)
    }
}

/// An action, and the process that it applies to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    pub process: ProcessId,
    /// The process's VM. `None` if the map does not list the process.
    pub vm: Option<VmId>,
    pub action: Action,
    /// True if the same action was tried shortly before, and need not be logged again.
    pub is_repeat: bool,
}

impl Step {
    /// Returns the command that a report proposes, or `None` for other actions. A report is done when the local map
    /// includes its command.
    pub fn command(&self, host: HostId, now: UnixSeconds) -> Option<Command> {
        let vm = self.vm?;
        let process = self.process;
        Some(match self.action.clone() {
            Action::ReportDetached(device) => Command::Vm(VmCommand::DeviceGone { vm, device, process }),
            Action::ReportReady(daemon) => Command::Vm(VmCommand::Ready { vm, process, daemon }),
            Action::ReportSurvived => Command::Vm(VmCommand::Survived { vm, process }),
            Action::ReportLoaded => Command::Vm(VmCommand::Loaded { vm, process, now }),
            Action::ReportStall(stall) => Command::Vm(VmCommand::Stalled { vm, process, stall }),
            Action::ReportExit(ending, reason) => Command::Vm(VmCommand::Ended {
                vm,
                process,
                ended: VmExit { ending, reason, host, at: now, crashes: 0 }.into(),
            }),
            _ => return None,
        })
    }
}

/// The result of a [`Step`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    Done,
    /// The action got no answer within its timeout, and may be repeated at once.
    TimedOut,
    /// The action needs the guest's agent, and QEMU has not reported that one listens.
    NoGuestAgent,
    /// The action failed for this reason.
    Failed(String),
}

/// Returns true if the step's guest may resume. `newest` must be at least as new as the control plane's map was when
/// the step began. An older map may not show that another host has restarted the VM.
pub fn may_resume(newest: &ClusterMap, step: &Step) -> bool {
    let run = step.vm.and_then(|vm| newest.vms.get(&vm)?.run);
    run.is_some_and(|run| run.process == step.process && !run.loading_memory)
}
