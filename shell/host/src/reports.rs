//! Asks hosts for their current work, which the cluster map does not have.

use crate::Shared;
use crate::rpc::host_requests;
use crate::rpc::peers::{Answers, REPORT_TIMEOUT};
use holdfast_api::tasks::Progress;
use holdfast_api::volumes::{ResyncProgress, Session};
use holdfast_bridges::Drops;
use holdfast_cluster::ClusterMap;
use holdfast_qemu::GuestInterface;
use holdfast_settings::DiskLimits;
use holdfast_types::{HostId, SegmentKey};
use holdfast_vm::{Launch, LaunchInterface, Lifecycle, Medium};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

host_requests! {
    GetReport {} -> HostReport;
}

/// The state of a host that is not in the cluster map.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct HostReport {
    /// Listen address of the console and the API.
    pub api: Option<std::net::SocketAddr>,
    pub sessions: Vec<Session>,
    pub resyncs: Vec<Resync>,
    pub preparing: Vec<PreparingDisk>,
    pub vms: Vec<ProcessReport>,
    /// Progress of the host's tasks, by task ID.
    pub tasks: Vec<(u64, Progress)>,
}

/// A resync of a segment that the reporting host owns.
#[derive(Debug, Serialize, Deserialize)]
pub struct Resync {
    pub segment: SegmentKey,
    pub disk: String,
    pub progress: ResyncProgress,
}

/// Asks hosts for their sessions, VM processes and other current work.
pub async fn ask_for_reports(
    shared: &Shared,
    map: &ClusterMap,
    hosts: BTreeSet<HostId>,
) -> Answers<HostReport> {
    shared.peers.ask_hosts(map, hosts, REPORT_TIMEOUT, |_| GetReport {}, Some).await
}

/// A disk that a host is preparing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreparingDisk {
    pub host: HostId,
    /// Path of the disk on its host.
    pub path: PathBuf,
    /// The pool to which the disk will be added.
    pub pool: String,
}

/// Process reports by host. A host that did not answer is missing, and the state of its VMs is unknown.
pub type Reports = BTreeMap<HostId, Vec<ProcessReport>>;

/// A host's report about one VM process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessReport {
    pub process: u64,
    pub state: ProcessState,
    /// The network addresses that the guest reports.
    pub interfaces: Vec<GuestInterface>,
    pub plugged: Plugged,
    /// The dropped frames of each interface on a bridge, with its MAC address.
    pub drops: Vec<([u8; 6], Drops)>,
}

/// The devices that a process has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plugged {
    /// The slots of the disks.
    pub disks: Vec<u8>,
    pub cdroms: Vec<Medium>,
    pub interfaces: Vec<LaunchInterface>,
    /// The limits that are in effect, by the slots of the disks.
    #[serde(default)]
    pub limits: Option<Vec<(u8, DiskLimits)>>,
}

impl Plugged {
    pub fn of(launch: &Launch) -> Self {
        let disks = launch.disks.iter().map(|disk| disk.slot).collect();
        let settled = launch.disks.iter().filter(|disk| !disk.has_pending_limits);
        let limits = Some(settled.map(|disk| (disk.slot, disk.settings.limits)).collect());
        Self { disks, cdroms: launch.cdroms.to_vec(), interfaces: launch.interfaces.clone(), limits }
    }

    /// Returns true if the disk in `slot` is plugged in, and may have other limits than `wanted`.
    pub fn lacks_limits(&self, slot: u8, wanted: DiskLimits) -> bool {
        self.disks.contains(&slot) && self.limits.as_ref().is_some_and(|all| !all.contains(&(slot, wanted)))
    }
}

/// The run state of a VM process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProcessState {
    Starting,
    Running,
    /// Paused or stopped, because another host may restart the VM.
    Frozen,
    /// Paused for the given reason.
    Paused(String),
    Ending,
}

impl ProcessState {
    /// `is_held` is true if the agent keeps the guest paused.
    pub fn from_life(life: &Lifecycle, is_held: bool) -> Self {
        use holdfast_vm::PauseReason as Why;
        let paused = |why: &str| ProcessState::Paused(why.to_owned());
        match life {
            Lifecycle::Starting | Lifecycle::Running | Lifecycle::Paused(_) if is_held => {
                ProcessState::Frozen
            }
            Lifecycle::Starting | Lifecycle::Paused(Why::Prelaunch) => ProcessState::Starting,
            Lifecycle::Running => ProcessState::Running,
            Lifecycle::Stopping(_) | Lifecycle::Exiting | Lifecycle::Ended(_) => ProcessState::Ending,
            Lifecycle::Paused(Why::ByUs) => paused("it is about to resume"),
            Lifecycle::Paused(Why::IoError) => paused(
                "a disk request failed, for lack of space or at an unreadable block; it is retried every 10 s",
            ),
            Lifecycle::Paused(Why::Incoming) => paused("migrating from another host"),
            Lifecycle::Paused(Why::Outgoing) => paused("migrating to another host"),
            Lifecycle::Paused(Why::Asleep) => paused("the guest is suspended"),
            Lifecycle::Paused(Why::Other) => paused("paused by QEMU"),
        }
    }
}
