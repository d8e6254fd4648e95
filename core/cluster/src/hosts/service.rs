//! The record of whether a host serves. A heartbeat alone proves only that one of its threads runs
//! (docs/design/control-plane.md#hosts-that-do-not-serve).

use alloc::vec::Vec;
use core::fmt;
use holdfast_types::{VmId, VolumeId};
use serde::{Deserialize, Serialize};

/// Number of unplanned restarts in a row that make a crash loop.
pub const CRASH_LOOP_STARTS: u32 = 5;

/// The reason why a host that sends heartbeats does not do its work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HostFault {
    /// The daemon exits again and again before it has served.
    CrashLoop,
    DataThreadStuck,
    ControlThreadStuck,
    /// The host's cluster map stays behind the leader's.
    MapOutdated,
    /// The host cannot write its data directory. It serves, but could not start a VM.
    CannotWrite,
    /// Nothing renews the leases of the host's guests, so they are frozen.
    LeaseThreadStuck,
    /// Nothing would stop the host's guests if its daemon failed.
    WatchdogMissing,
}

impl HostFault {
    /// Returns true if the host serves in spite of this fault, and only gets no new VMs.
    pub fn is_minor(self) -> bool {
        matches!(self, HostFault::CannotWrite | HostFault::WatchdogMissing)
    }
}

impl fmt::Display for HostFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            HostFault::CrashLoop => "its daemon exits after each start",
            HostFault::DataThreadStuck => "the data thread of its daemon is stuck",
            HostFault::ControlThreadStuck => "the control thread of its daemon is stuck",
            HostFault::LeaseThreadStuck => "the thread that renews the leases of its guests is stuck",
            HostFault::WatchdogMissing => "its daemon cannot reach the watchdog of its guests",
            HostFault::MapOutdated => "it does not receive the current cluster map",
            HostFault::CannotWrite => "it cannot write its data directory",
        })
    }
}

/// A classification of how long a daemon has been serving.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServicePhase {
    #[default]
    Starting,
    /// The daemon has served for some seconds.
    Serving,
    /// The daemon has served for some minutes, or its start followed a clean stop.
    Stable,
}

/// A daemon's report on itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceReport {
    pub fault: Option<HostFault>,
    pub phase: ServicePhase,
}

/// A host's report on its guests and clients that are not served, whatever the cause. It is part of each heartbeat.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientReport {
    /// The volumes with a request that has waited for long.
    pub waiting: Vec<VolumeId>,
    /// The VMs whose guests are held, because another host may start them.
    pub frozen: Vec<VmId>,
    /// The other VMs that should have been running for long.
    pub down: Vec<VmId>,
}

/// The leader's verdict on a host's daemon.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostService {
    pub fault: Option<HostFault>,
    /// Number of unplanned restarts since a daemon last served for some seconds.
    pub failed_starts: u32,
    /// Number of unplanned restarts since a daemon last served for some minutes.
    pub crashes: u32,
}

impl HostService {
    /// Returns the record after a start that followed no planned stop.
    pub(crate) fn after_crash(self) -> Self {
        let failed_starts = self.failed_starts.saturating_add(1);
        let crashes = self.crashes.saturating_add(1);
        Self {
            fault: (failed_starts >= CRASH_LOOP_STARTS).then_some(HostFault::CrashLoop),
            failed_starts,
            crashes,
        }
    }
}
