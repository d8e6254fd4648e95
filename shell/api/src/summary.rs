//! The current load of hosts and VMs, and how well the VMs are protected.
//!
//! Load changes all the time, so it is neither in the cluster map nor in the watch stream (docs/design/alarms.md#load).

use crate::endpoint::{Empty, Endpoint, Scope};
use crate::ha::HaStatus;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The use of CPU and memory during the last few seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Load {
    /// Share of the time in which the CPUs worked. 100 means that all CPUs were busy.
    pub cpu_percent: u64,
    /// Bytes in use. For a virtual machine, this is what it occupies on its host, including the guest's caches.
    pub memory_used: u64,
}

/// The requests of a virtual machine's disks during the last few seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DiskLoad {
    /// Completed requests per second.
    pub iops: u64,
    /// Bytes that were read and written per second.
    pub bandwidth: u64,
    /// Mean time that the storage took for a request, in microseconds; null without requests. If one is unanswered for over a
    /// second, its wait so far counts instead. The wait for a limit is not included.
    pub latency_us: Option<u64>,
    /// True if one of the disks has reached a limit, so that the guest waits for it.
    pub at_limit: bool,
}

/// The facts that only a running host can tell.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LiveHost {
    /// The version of Holdfast that the host runs.
    pub version: String,
    /// The release of the host's kernel.
    pub kernel: String,
    /// The host's load; null if it has no current measurement.
    pub load: Option<Load>,
}

/// The size and the use of a host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HostSummary {
    /// ID of the host.
    pub host: u16,
    /// Number of CPUs.
    pub cpus: u64,
    /// Memory in bytes.
    pub memory: u64,
    /// The host's version and current load; null if the host does not answer.
    pub live: Option<LiveHost>,
}

/// The totals of the hosts that have a current measurement.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TotalLoad {
    /// Number of these hosts.
    pub hosts: usize,
    /// Number of their CPUs.
    pub cpus: u64,
    /// Their memory in bytes.
    pub memory: u64,
    /// Their load.
    pub load: Load,
}

/// The state of a virtual machine's backups.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Protection {
    /// The last attempt failed, or the target is damaged.
    Failed,
    /// A scheduled backup is late.
    Overdue,
    /// No policy covers the virtual machine.
    #[default]
    Unscheduled,
    /// The first backup is scheduled.
    Awaited,
    /// A backup exists, and all policies are on time.
    Current,
    /// The virtual machine has no data to back up, or a policy excepts it.
    Excepted,
}

/// The number of virtual machines whose backups are in one state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ProtectionCount {
    /// The state.
    pub state: Protection,
    /// Number of virtual machines.
    pub vms: usize,
}

/// The virtual machines that restarted one after another, after the same kind of failure on the same host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Restarts {
    /// Name of the host on which they ran before.
    pub host_name: String,
    /// True if the host failed; false if the virtual machines crashed.
    pub host_failed: bool,
    /// Time of the latest of these restarts.
    pub at_ms: u64,
    /// Names of the virtual machines.
    pub vms: Vec<String>,
}

/// The cluster's load, and the protection of its virtual machines.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Summary {
    /// The load of the whole cluster; null if no host has a current measurement.
    pub total: Option<TotalLoad>,
    /// All hosts.
    pub hosts: Vec<HostSummary>,
    /// The capacity for a failover.
    pub ha: HaStatus,
    /// The states of the backups, the worst first.
    pub backups: Vec<ProtectionCount>,
    /// The virtual machines whose current run began after a failure in the last three days, the latest first.
    pub restarts: Vec<Restarts>,
}

/// The load and the backups of a virtual machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VmSummary {
    /// ID of the virtual machine.
    pub id: u64,
    /// The load; null if the virtual machine is off, or its host has no current measurement.
    pub load: Option<Load>,
    /// The load of the disks; null in the same cases.
    #[serde(default)]
    pub disk_load: Option<DiskLoad>,
    /// The state of the backups.
    pub backup: Protection,
    /// Time of the content of the newest backup; null if there is none.
    pub last_backup_ms: Option<u64>,
}

/// The summaries of all virtual machines. They have no pages, because each request asks all hosts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VmSummaries {
    /// Time of the answer by the host's clock, from which a client computes ages.
    pub at_ms: u64,
    /// The summaries, sorted by ID.
    pub vms: Vec<VmSummary>,
}

pub const SUMMARY: Endpoint<(), Empty, Empty, Summary> = Endpoint::get(
    "/v1/summary",
    "Get the hosts' load, the failover capacity, the state of backups and recent restarts",
);
pub const VM_SUMMARIES: Endpoint<(), Empty, Empty, VmSummaries> =
    Endpoint::get("/v1/summary/vms", "Get the load and the last backup of each virtual machine")
        .scoped(Scope::Filtered);
