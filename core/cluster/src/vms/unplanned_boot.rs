//! Recognises the boots that neither an operator nor the guest asked for (docs/design/alarms.md#unplanned-boots).

use crate::uptime::MAX_STEP_SECONDS;
use crate::{ClusterMap, Downtime, Format, Vm, VmExitKind};
use holdfast_alarm::Code;
use holdfast_types::{HostId, UnixSeconds, Uptime, VmId};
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
}

/// An unplanned boot that must still be reported. No wall clock affects its age or its order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecentBoot {
    pub vm: VmId,
    pub boot: UnplannedBoot,
    pub uptime: Uptime,
    /// The position among the boots that share an alarm, from 1.
    pub number: u32,
}

impl ClusterMap {
    /// Records the start of a VM's current run, if it followed a failure. Its number exceeds the alarm's count, so the
    /// alarm is sent again.
    pub fn record_boot(&mut self, id: VmId) {
        let Some(vm) = self.vms.get(&id).filter(|vm| !vm.is_rehearsal) else { return };
        let Some(boot) = vm.current_unplanned_boot().filter(|_| self.format >= Format::V0_2) else { return };

        let alarms = self.alarms.iter().flat_map(|book| book.active());
        let counted = alarms.filter(|it| it.code == Code::VmRestarted).map(|it| it.affected);
        let last = self.recent_boots.values().map(|it| it.number).chain(counted).max().unwrap_or(0);
        let recent = RecentBoot { vm: id, boot, uptime: self.uptime, number: last.saturating_add(1) };
        self.recent_boots.insert(vm.name.clone(), recent.into());
        crate::vms::change(self, id, |vm| vm.is_boot_recorded = true);
    }

    /// Drops the boots that have been reported for long enough.
    pub fn forget_old_boots(&mut self) {
        self.recent_boots.retain(|_, boot| self.uptime.since(boot.uptime) < REPORTED_SECONDS);
    }

    /// Returns the interval at which the uptime must be updated until no boot is recent.
    pub(crate) fn step_after_boot(&self) -> Option<u64> {
        (!self.recent_boots.is_empty()).then_some(STEP_SECONDS)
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
    /// Returns the start of the current run, if it followed a failure.
    pub fn current_unplanned_boot(&self) -> Option<UnplannedBoot> {
        let run = self.run?;
        if let Some(from) = run.taken_from {
            return Some(UnplannedBoot { at: run.since, from, cause: BootCause::HostFailure });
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
        Some(UnplannedBoot { at: run.since, from: ended.host, cause })
    }
}
