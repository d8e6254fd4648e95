//! The CPUs of the hosts, and the baselines that guests get by default.

use crate::endpoint::{Empty, Endpoint, Role};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The CPUs of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Cpus {
    /// The baseline for each vendor of CPUs. No guest migrates between vendors.
    pub baselines: Vec<CpuBaseline>,
    /// The hosts that have reported their hardware.
    pub hosts: Vec<HostHardware>,
}

/// The CPU that virtual machines with the setting `cluster` get at their next start.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CpuBaseline {
    /// `Intel`, `AMD`, another vendor's ID, or `emulated`.
    pub vendor: String,
    /// QEMU's name for the model.
    pub model: String,
    /// The flags that guests get beyond the model.
    pub flags: Vec<String>,
    /// The model that an update would choose; null if an update would change neither the model nor the flags.
    pub after_update: Option<String>,
    /// The names of the hosts that cannot run the best model of another host.
    pub limited_by: Vec<String>,
}

/// A host's hardware for virtual machines.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HostHardware {
    /// Host name.
    pub name: String,
    /// The CPU's product name.
    pub processor: String,
    /// Number of logical CPUs.
    pub cpus: u32,
    /// Memory in bytes, without reserved huge pages, and within the limits of control groups.
    pub memory: u64,
    /// False if guests are emulated.
    pub kvm: bool,
    /// QEMU's version; empty if it is not installed.
    pub qemu: String,
    /// The CPU models that the host can run, the best one first.
    pub models: Vec<String>,
    /// The reason why the host cannot run the baseline; null if it can.
    pub below_baseline: Option<String>,
}

pub const CPUS: Endpoint<(), Empty, Empty, Cpus> =
    Endpoint::get("/v1/cpus", "Get the hosts' CPUs and the baselines for guests");
pub const UPDATE_CPU_BASELINES: Endpoint<(), Empty, Empty, Cpus> = Endpoint::post(
    "/v1/cpus/update",
    Role::Admin,
    "Set the CPU baselines to the best that all hosts can run now",
)
.harmless();
