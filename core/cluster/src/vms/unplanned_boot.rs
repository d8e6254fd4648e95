//! Recognises the boots that neither an operator nor the guest asked for (docs/decisions/0152).

use crate::uptime::MAX_STEP_SECONDS;
use crate::{ClusterMap, Downtime, Vm, VmExitKind};
use holdfast_alarm::Code;
use holdfast_types::{HostId, UnixSeconds, Uptime};
use serde::{Deserialize, Serialize};

/// Time after which a start no longer counts as the result of a failure, unless the map has recorded the interruption.
const RELATED_SECONDS: u64 = 3 * 24 * 3600;
/// Step of the uptime while a boot is reported.
const STEP_SECONDS: u64 = 30;
/// Uptime for which a boot is reported. It outlasts a large step that was already on its way at the boot.
const REPORTED_SECONDS: u64 = MAX_STEP_SECONDS + 3 * STEP_SECONDS;

/// A start that followed a failure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnplannedBoot {
    pub at: UnixSeconds,
    /// The host on which the VM ran until the failure.
    pub from: HostId,
    pub cause: BootCause,
    /// `None` for a boot before [`crate::Format::V0_2`].
    pub stamp: Option<BootStamp>,
}

/// The age and the order of an [`UnplannedBoot`]. No wall clock affects them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BootStamp {
    pub uptime: Uptime,
    /// The position among the boots that share an alarm, from 1.
    pub number: u32,
}

impl BootStamp {
    /// Returns true while the boot must be reported.
    pub fn is_recent(self, now: Uptime) -> bool {
        now.since(self.uptime) < REPORTED_SECONDS
    }
}

impl ClusterMap {
    fn recent_boot_stamps(&self) -> impl Iterator<Item = BootStamp> {
        self.vms.values().filter_map(|vm| vm.unplanned_boot?.stamp).filter(|it| it.is_recent(self.uptime))
    }

    /// Returns the stamp for a boot that happens now. Its number exceeds the alarm's count, so the alarm is sent again.
    pub fn next_boot_stamp(&self) -> BootStamp {
        let alarms = self.alarms.iter().flat_map(|book| book.active());
        let counted = alarms.filter(|it| it.code == Code::VmRestarted).map(|it| it.affected);
        let last = self.recent_boot_stamps().map(|it| it.number).chain(counted).max().unwrap_or(0);
        BootStamp { uptime: self.uptime, number: last.saturating_add(1) }
    }

    /// Returns the interval at which the uptime must be updated until no boot is recent.
    pub(crate) fn step_after_boot(&self) -> Option<u64> {
        self.recent_boot_stamps().next().map(|_| STEP_SECONDS)
    }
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
    /// Returns the start of the current run, if it followed a failure. The result has no stamp.
    pub fn current_unplanned_boot(&self) -> Option<UnplannedBoot> {
        let run = self.run?;
        if let Some(from) = run.taken_from {
            return Some(UnplannedBoot { at: run.since, from, cause: BootCause::HostFailure, stamp: None });
        }
        if self.downtime == Downtime::SwitchedOff {
            return None;
        }

        let ended = self.ended.as_ref()?;
        if self.downtime == Downtime::Unrecorded && ended.at.0.abs_diff(run.since.0) >= RELATED_SECONDS {
            return None;
        }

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
        Some(UnplannedBoot { at: run.since, from: ended.host, cause, stamp: None })
    }

    /// Returns the last start that followed a failure. Before [`crate::Format::V0_2`], it is forgotten when its run ends.
    pub fn last_unplanned_boot(&self) -> Option<UnplannedBoot> {
        self.unplanned_boot.or_else(|| self.current_unplanned_boot())
    }
}
