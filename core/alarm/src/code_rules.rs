//! The rules of each problem code: how long it must last, where it comes from, and what it explains.

use crate::Code;

impl Code {
    pub(crate) const fn hold_seconds(self) -> u64 {
        match self {
            Code::Unknown(_) => 0,
            Code::NodeRejected
            | Code::NodeStopping
            | Code::NodeStopped
            | Code::DiskPreparing
            | Code::VmCrashing
            | Code::HaDisarmed
            | Code::CertificateExpiring
            | Code::ConsoleCertificateExpiring
            | Code::DiskFilling
            | Code::SpaceReclaimable
            | Code::DiskFailing
            | Code::RollbackUnfinished
            | Code::BackupOverdue
            | Code::BackupUnverified
            | Code::HostFileDamaged
            | Code::HostChanged
            | Code::HostSuspicious
            | Code::HostExposed
            | Code::GuardSilent
            | Code::GuardOverruled
            | Code::NotificationsFailing => 0,
            Code::WritesInDoubt
            | Code::DataLost
            | Code::BlocksUnreadable
            | Code::DiskFull
            | Code::VmPaused
            | Code::NodeStuck
            | Code::NodeCrashing
            | Code::DiskFailed => 5,
            // The network checks have confirmed these faults already.
            Code::MtuMismatch
            | Code::PathOneWay
            | Code::AddressDuplicate
            | Code::LinkFlapping
            | Code::BondDegraded
            | Code::NetworkUnreachable
            | Code::SwitchPortRaised => 5,
            // Wait longer than a restart of Open vSwitch takes.
            Code::SwitchUnresponsive => 15,
            // Wait longer than the detector remembers a single burst of losses.
            Code::PacketsLost => 35,
            Code::ControlStateLost | Code::DiskSilent | Code::CopiesDamaged => 10,
            Code::NoQuorum | Code::WritesBlocked => 15,
            // Wait longer than a daemon restart takes, so that a restart raises no alarm.
            Code::NodeDown | Code::VmUnresponsive => 20,
            Code::DiskMissing | Code::ControlWriteFailed => 30,
            Code::ControlSlow
            | Code::DiskNearlyFull
            | Code::DiskSlow
            | Code::CopiesUnplaceable
            | Code::PathBroken
            | Code::VmPending
            | Code::SnapshotOverdue
            | Code::HostWithoutKvm
            | Code::ManagementAddressUnusable
            | Code::ClockSkew => 60,
            // Allow time for the resync that follows every restart.
            Code::CopiesMissing | Code::ControlWritesSlow | Code::HaNoCapacity => 120,
            Code::NodeRemoved => 300,
        }
    }

    /// Returns true if the leader's network checks raise this alarm.
    pub const fn is_from_network_check(self) -> bool {
        matches!(
            self,
            Code::MtuMismatch
                | Code::PathOneWay
                | Code::AddressDuplicate
                | Code::LinkFlapping
                | Code::BondDegraded
                | Code::NetworkUnreachable
                | Code::SwitchPortRaised
                | Code::SwitchUnresponsive
        )
    }

    /// Returns true for every fault of a network, including those that the heartbeats reveal.
    pub const fn is_network_fault(self) -> bool {
        self.is_from_network_check() || matches!(self, Code::PacketsLost | Code::PathBroken)
    }

    /// Returns true for the faults of hosts and links, which often return soon after they have ended.
    pub(crate) const fn may_flap(self) -> bool {
        self.is_network_fault() || matches!(self, Code::NodeDown | Code::NodeStuck | Code::NoQuorum)
    }

    /// Returns true if the findings of a host's guard or of its witnesses raise this alarm.
    pub const fn is_from_guard(self) -> bool {
        matches!(
            self,
            Code::HostFileDamaged
                | Code::HostChanged
                | Code::HostSuspicious
                | Code::HostExposed
                | Code::GuardSilent
        )
    }

    /// Returns true if a problem with this code can be the sole cause of `effect`. The effect then gets no
    /// notification of its own.
    pub const fn explains(self, effect: Code) -> bool {
        match self {
            Code::NodeDown
            | Code::NodeStuck
            | Code::NodeCrashing
            | Code::NodeStopping
            | Code::NodeStopped => matches!(
                effect,
                Code::CopiesMissing
                    | Code::CopiesUnplaceable
                    | Code::WritesBlocked
                    | Code::HaNoCapacity
                    | Code::VmPending
                    | Code::PathBroken
                    | Code::PacketsLost
                    | Code::ControlSlow
            ),
            Code::DiskFailed | Code::DiskMissing | Code::DiskSilent | Code::DiskFull => {
                matches!(effect, Code::CopiesMissing | Code::CopiesUnplaceable | Code::WritesBlocked)
            }
            Code::NoQuorum => {
                matches!(effect, Code::NodeDown | Code::ControlSlow) || Code::NodeDown.explains(effect)
            }
            Code::WritesBlocked => matches!(effect, Code::VmUnresponsive),
            Code::DiskSlow => matches!(effect, Code::ControlWritesSlow),
            Code::DiskNearlyFull => matches!(effect, Code::DiskFilling),
            _ => false,
        }
    }
}
