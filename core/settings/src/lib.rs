//! The settings of a VM and of its network ports. The cluster map, the API, the hosts and backups all use these
//! types (docs/design/vms.md#settings-and-devices).
//!
//! The map stores fields by position, and backups store them by name. A new field of [`VmSettings`] therefore goes at
//! the end, has a default that encodes as zeros, and needs `#[serde(default)]`. The types inside it cannot grow, and
//! neither can [`PortSettings`] or [`DiskLimits`]: the map stores them without their length.
#![no_std]
#![forbid(unsafe_code)]
extern crate alloc;

mod devices;
mod disk_limits;
mod lists;
mod models;
mod port;
mod rate;
mod readiness;
mod vlans;

pub use devices::{DiskSettings, InterfaceSettings};
pub use disk_limits::{BANDWIDTH_LIMITS, DiskLimits, IOPS_LIMITS};
pub use lists::EditedList;
pub use models::{DiskBus, HOT_PLUG_INTERFACES, InterfaceModel};
pub use port::{Allowance, CREATED_BRIDGE_PREFIX, Port, PortSettings, mac_text};
pub use rate::{Rate, RateError};
pub use readiness::Readiness;
pub use vlans::{VLAN_IDS, VlanSet, VlanSetError, Vlans};

/// Name of QEMU's user-mode network, which shares the host's address and always exists. An interface selects
/// it with an empty network name.
pub const USER_NETWORK: &str = "user";
/// Number of copies of a new volume, if the cluster has so many hosts.
pub const DEFAULT_COPIES: u8 = 3;
/// Name of the pool that a cluster begins with. The first disks of each host join it.
pub const DEFAULT_POOL: &str = "default";
/// Time for which a VM waits for its predecessors.
pub const DEFAULT_WAIT_SECONDS: u32 = 300;
/// Time that a guest gets for its boot in a test restore.
pub const REHEARSAL_WAIT_SECONDS: u64 = 300;

mod image_kind;

pub use image_kind::ImageKind;

use alloc::{string::String, vec::Vec};
use serde::{Deserialize, Serialize};

/// Number of CD-ROM drives that every VM has.
pub const CDROM_DRIVES: usize = 2;
/// The CPU setting that selects the cluster's baseline.
pub const CLUSTER_CPU: &str = "cluster";
/// The CPU setting that gives a guest all features of its host.
pub const HOST_CPU: &str = "host";
/// The physical block sizes that a guest can be told, in bytes.
pub const PHYSICAL_BLOCK_SIZES: [u16; 2] = [QEMU_BLOCK_SIZE, STORE_BLOCK_SIZE];
/// The size that QEMU tells a guest by default, and that an imported guest therefore knows.
pub const QEMU_BLOCK_SIZE: u16 = 512;
/// The size that a new guest is told.
pub const STORE_BLOCK_SIZE: u16 = 4096;
const MIB: u64 = 1 << 20;
const DEFAULT_BOOT: [BootDevice; 2] = [BootDevice::Disk, BootDevice::Cdrom];

/// The settings of a virtual machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct VmSettings {
    /// Number of CPUs.
    pub cpus: u16,
    /// Memory in bytes.
    pub memory: u64,
    /// True for UEFI firmware, false for BIOS.
    pub uefi: bool,
    /// True if the guest is Windows.
    pub windows: bool,
    /// Boot order.
    pub boot: Vec<BootDevice>,
    /// Images in the CD-ROM drives.
    pub cdroms: Vec<String>,
    /// True if the virtual machine is restarted on another host when its host fails.
    pub high_availability: bool,
    /// Start priority. If the cluster cannot run all virtual machines, those with higher values are started first.
    pub priority: u8,
    /// The CPU model: `cluster`, `host`, or the name of a model.
    #[serde(default = "cluster_cpu")]
    pub cpu: String,
    /// The physical block size that the disks announce, in bytes. Their logical blocks always have 512 bytes.
    #[serde(default = "former_block_size")]
    pub physical_block_size: u16,
    /// True if the firmware starts only signed boot loaders. Always false without UEFI.
    #[serde(default)]
    pub secure_boot: bool,
    /// True if the guest has a TPM 2.0. Always false without UEFI.
    #[serde(default)]
    pub tpm: bool,
    /// True if snapshots and backups ask the guest agent to freeze the file systems.
    #[serde(default = "freezes")]
    pub freeze: bool,
    /// Number of CPUs in each socket. With 0, all CPUs are in one socket.
    #[serde(default)]
    pub cores_per_socket: u16,
}

fn freezes() -> bool {
    true
}

fn cluster_cpu() -> String {
    CLUSTER_CPU.into()
}

/// Returns the physical block size of a VM whose backup states none.
fn former_block_size() -> u16 {
    QEMU_BLOCK_SIZE
}

/// Values for some settings. The others stay unchanged, or have their defaults in a new virtual machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct VmSettingsPatch {
    /// Number of CPUs; initially 1. Takes effect at the next start.
    pub cpus: Option<u16>,
    /// Memory in bytes, rounded down to whole MiB; initially 1 GiB. Takes effect at the next start.
    pub memory: Option<u64>,
    /// True for UEFI firmware; initially false, for BIOS. Takes effect at the next start.
    pub uefi: Option<bool>,
    /// True if the guest is Windows. It gets a clock in local time and Hyper-V's interfaces, and keeps its virtual
    /// hardware. Takes effect at the next start. A new virtual machine also gets what Windows 11 requires, unless the
    /// request states otherwise: UEFI, Secure Boot, a TPM, 2 CPUs and 4 GiB.
    pub windows: Option<bool>,
    /// Boot order. An empty list selects the initial order: disks, then CD-ROMs. Takes effect at the next start.
    pub boot: Option<Vec<BootDevice>>,
    /// Images for the two CD-ROM drives. Takes effect at once.
    pub cdroms: Option<Vec<String>>,
    /// True to restart the virtual machine on another host when its host fails; initially true.
    pub high_availability: Option<bool>,
    /// Start priority; initially 0. If not all virtual machines fit, those with higher values are started first.
    pub priority: Option<u8>,
    /// The CPU model: initially `cluster`, which all hosts can run. `host` migrates only between equal CPUs. Takes effect
    /// at the next start.
    pub cpu: Option<String>,
    /// The physical block size that the disks announce: 512, or initially 4096. Takes effect at the next start.
    pub physical_block_size: Option<u16>,
    /// True to start only signed boot loaders, which needs UEFI; initially false. Takes effect at the next start.
    pub secure_boot: Option<bool>,
    /// True for a TPM 2.0, which needs UEFI; initially false. Takes effect at the next start.
    pub tpm: Option<bool>,
    /// True to freeze the guest's file systems for snapshots and backups; initially true. Takes effect at once.
    pub freeze: Option<bool>,
    /// Number of CPUs in each socket, which must divide `cpus`; initially 0, for one socket. Takes effect at the next start.
    pub cores_per_socket: Option<u16>,
}

impl Default for VmSettings {
    fn default() -> Self {
        Self {
            cpus: 1,
            cores_per_socket: 0,
            memory: 1024 * MIB,
            uefi: false,
            windows: false,
            boot: DEFAULT_BOOT.into(),
            cdroms: Vec::new(),
            high_availability: true,
            priority: 0,
            cpu: cluster_cpu(),
            physical_block_size: STORE_BLOCK_SIZE,
            secure_boot: false,
            tpm: false,
            freeze: freezes(),
        }
    }
}

impl VmSettings {
    /// Returns the memory size in MiB, or `u32::MAX` if it is larger.
    pub fn memory_mib(&self) -> u32 {
        u32::try_from(self.memory / MIB).unwrap_or(u32::MAX)
    }

    /// Returns these settings with the values that `patch` has.
    pub fn patched(&self, patch: &VmSettingsPatch) -> Self {
        let uefi = patch.uefi.unwrap_or(self.uefi);
        Self {
            cpus: patch.cpus.unwrap_or(self.cpus),
            cores_per_socket: patch.cores_per_socket.unwrap_or(self.cores_per_socket),
            memory: patch.memory.unwrap_or(self.memory) / MIB * MIB,
            uefi,
            windows: patch.windows.unwrap_or(self.windows),
            boot: boot_order(patch.boot.as_ref().unwrap_or(&self.boot)),
            cdroms: patch.cdroms.as_ref().unwrap_or(&self.cdroms).clone(),
            high_availability: patch.high_availability.unwrap_or(self.high_availability),
            priority: patch.priority.unwrap_or(self.priority),
            cpu: patch.cpu.as_ref().unwrap_or(&self.cpu).clone(),
            physical_block_size: patch.physical_block_size.unwrap_or(self.physical_block_size),
            secure_boot: uefi && patch.secure_boot.unwrap_or(self.secure_boot),
            tpm: uefi && patch.tpm.unwrap_or(self.tpm),
            freeze: patch.freeze.unwrap_or(self.freeze),
        }
    }

    /// Returns these settings with the values of `wanted` that can change while the guest runs.
    pub fn with_live_changes(&self, wanted: &Self) -> Self {
        let Self { cdroms, high_availability, priority, freeze, .. } = wanted.clone();
        Self { cdroms, high_availability, priority, freeze, ..self.clone() }
    }
}

/// Removes repetitions, and replaces an empty list by the default.
fn boot_order(given: &[BootDevice]) -> Vec<BootDevice> {
    let mut order = Vec::new();
    for device in if given.is_empty() { &DEFAULT_BOOT } else { given } {
        if !order.contains(device) {
            order.push(*device);
        }
    }
    order
}

/// A type of boot device.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum BootDevice {
    /// Boot from the disks, trying them in order.
    Disk,
    /// Boot from the CD-ROMs, trying them in order.
    Cdrom,
    /// Boot from the network, trying the interfaces in order.
    Network,
}
