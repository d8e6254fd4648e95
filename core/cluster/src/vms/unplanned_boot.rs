//! Recognises the boots that neither an operator nor the guest asked for (docs/decisions/0152).

use crate::{Downtime, Vm, VmExitKind};
use holdfast_types::{HostId, UnixSeconds};
use serde::{Deserialize, Serialize};

/// Time after which a start no longer counts as the result of a failure.
const RELATED_SECONDS: u64 = 3 * 24 * 3600;

/// A start that followed a failure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnplannedBoot {
    pub at: UnixSeconds,
    /// The host on which the VM ran until the failure.
    pub from: HostId,
    pub cause: BootCause,
}

/// The failure that has led to an [`UnplannedBoot`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum BootCause {
    #[default]
    HostFailure,
    /// The guest or its QEMU crashed.
    Crash,
    /// The guest or its QEMU crashed soon after an earlier crash.
    CrashLoop,
}

impl Vm {
    /// Returns the start of the current run, if it followed a failure.
    pub fn current_unplanned_boot(&self) -> Option<UnplannedBoot> {
        let run = self.run?;
        if let Some(from) = run.taken_from {
            return Some(UnplannedBoot { at: run.since, from, cause: BootCause::HostFailure });
        }
        if self.downtime == Downtime::SwitchedOff {
            return None;
        }

        let ended = self.ended.as_ref().filter(|ended| ended.at.0.abs_diff(run.since.0) < RELATED_SECONDS)?;
        let cause = match ended.ending {
            VmExitKind::Lost => BootCause::HostFailure,
            VmExitKind::Crashed | VmExitKind::Panicked => match ended.crashes {
                // An operator's stop or start has reset the count.
                0 => return None,
                1 => BootCause::Crash,
                _ => BootCause::CrashLoop,
            },
            VmExitKind::Stopped | VmExitKind::ShutDown | VmExitKind::Refused => return None,
            VmExitKind::WithCluster | VmExitKind::ForcedOff => return None,
        };
        Some(UnplannedBoot { at: run.since, from: ended.host, cause })
    }

    /// Returns the last start that followed a failure. Before [`crate::Format::V0_2`], it is forgotten when its run ends.
    pub fn last_unplanned_boot(&self) -> Option<UnplannedBoot> {
        self.current_unplanned_boot().or(self.unplanned_boot)
    }
}
