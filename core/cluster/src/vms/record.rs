//! The control plane's records of VMs: hardware, desired state and placement.
//! The agent in shell/node acts on these records, and core/director decides the placement.

use crate::{ClusterMap, NewTask, TaskId};
use alloc::collections::BTreeSet;
use alloc::{string::String, vec::Vec};
use holdfast_network::{Allowance, PortSettings, Rate};
use holdfast_types::{
    Attachment, DiskRole, Generation, Growing, NodeId, ProcessId, SnapshotId, UnixSeconds, VmId, VolumeId,
};
use serde::{Deserialize, Serialize};

/// A virtual machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vm {
    pub id: VmId,
    /// The VM's name, unique in the cluster.
    pub name: String,
    /// The hardware UUID that the guest sees. It never changes.
    pub uuid: u128,
    pub definition: Growing<Definition>,
    pub wanted: DesiredState,
    /// Time of the last start request that arrived while the VM was stopping, or zero. If the guest shuts
    /// down within `RESTART_WINDOW_SECONDS` of this time, the VM is started again.
    pub restart: UnixSeconds,
    /// True if the VM is pinned to its host. It is not restarted elsewhere when the host fails.
    pub pinned: bool,
    /// The task that is still filling the VM's disks. The VM cannot start until this task ends.
    pub creation_task: Option<TaskId>,
    /// The VM's current process, if any.
    #[serde(with = "holdfast_types::growing::optional")]
    pub run: Option<VmRun>,
    /// Exit details of the VM's last process.
    #[serde(with = "holdfast_types::growing::optional")]
    pub ended: Option<VmExit>,
    pub created: UnixSeconds,
    /// The guest's first-boot configuration as JSON, kept until it is written to the VM's last disk. Empty if
    /// there is none.
    pub seed: String,
    /// The live migration in progress, if any.
    #[serde(with = "holdfast_types::growing::optional")]
    pub migration: Option<Migration>,
    /// The time when the last migration failed. Zero if it did not fail.
    pub migration_failed: UnixSeconds,
    /// The QEMU version that started the VM, such as `7.2`. The guest keeps this version's virtual hardware
    /// across migrations. A Windows guest also keeps it across starts.
    pub hardware: String,
    /// Scheduling priority. VMs with a higher value start first and are preferred when not all VMs fit.
    pub priority: u8,
    /// Changed hardware settings that take effect at the next start.
    #[serde(with = "holdfast_types::growing::optional")]
    pub pending_config: Option<Board>,
    /// True from a stop request until the process has exited, even if `wanted` changes in between.
    pub is_stopping: bool,
    /// The reason why the current process makes no progress, as its host has reported it.
    pub stall: Option<VmStall>,
    /// True if a Windows guest gets its host's newest virtual hardware at its next start.
    pub upgrades_hardware: bool,
    /// Former disks that had a part of one of the VM's snapshots when a disk was last detached.
    pub detached: Vec<VolumeId>,
}

/// The reason why a guest makes no progress although its process exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VmStall {
    /// QEMU does not answer on its monitor.
    Unresponsive,
    /// QEMU has paused the guest, because a disk request failed.
    DiskError,
}

impl Vm {
    /// Returns the desired state of the VM's current processes. A start does not undo a stop that is under way.
    pub fn wanted_of_process(&self) -> DesiredState {
        if self.is_stopping { DesiredState::Stopped } else { self.wanted }
    }
    /// Returns the virtual hardware that the VM must get at its next start, if it keeps its hardware.
    pub fn kept_hardware(&self) -> Option<&str> {
        let windows = self.pending_config.as_ref().map_or(self.definition.windows, |next| next.windows);
        (windows && !self.upgrades_hardware && !self.hardware.is_empty()).then_some(&self.hardware)
    }
    /// Returns the memory size that the VM will have at its next start, in MiB.
    pub fn memory_at_start(&self) -> u32 {
        self.pending_config.as_ref().map_or(self.definition.memory_mib, |next| next.memory_mib)
    }
    /// Returns each of the VM's volumes with the way in which it is attached.
    pub fn attachments(&self) -> impl Iterator<Item = (VolumeId, Attachment)> {
        let (vm, definition) = (self.id, &self.definition);
        let disks = definition.disks.iter().enumerate().map(move |(position, disk)| {
            // Only the seed is created read-only.
            let role = if disk.read_only && !disk.outlives_vm { DiskRole::Seed } else { DiskRole::Disk };
            let slot = slot(disk.place, position);
            (disk.volume, Attachment { vm, role, slot, sata: disk.sata, read_only: disk.read_only })
        });
        let uefi = Attachment { vm, role: DiskRole::Uefi, ..Attachment::default() };
        disks.chain(definition.uefi.map(|volume| (volume, uefi)))
    }
    /// Returns true if the device is attached, even if it is marked for removal.
    pub fn has_device(&self, device: VmDevice) -> bool {
        match device {
            VmDevice::Disk(volume) => self.definition.disks.iter().any(|disk| disk.volume == volume),
            VmDevice::Interface(mac) => self.definition.interfaces.iter().any(|its| its.mac == mac),
        }
    }
}

/// The hardware settings that cannot change while a VM runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Board {
    /// See [`Definition::cpus`].
    pub cpus: u16,
    /// See [`Definition::memory_mib`].
    pub memory_mib: u32,
    /// See [`Definition::cdroms`].
    pub cdroms: Vec<String>,
    /// See [`Definition::boot`].
    pub boot: Vec<BootFrom>,
    /// See [`Definition::windows`].
    pub windows: bool,
}

/// The hardware configuration of a VM.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Definition {
    pub cpus: u16,
    pub memory_mib: u32,
    /// The VM's disks. With the default boot order, the VM boots from the first one.
    pub disks: Vec<Growing<VmDisk>>,
    pub interfaces: Vec<Growing<Interface>>,
    /// The image from which the first disk was created.
    pub image: String,
    /// Names of the images attached as CD-ROMs.
    pub cdroms: Vec<String>,
    /// The boot order. Empty means disks, then CD-ROMs.
    pub boot: Vec<BootFrom>,
    /// The volume that stores the UEFI variables. `None` means that the VM boots with a BIOS.
    pub uefi: Option<VolumeId>,
    /// True if the guest is Windows, which needs a clock in local time and Hyper-V's interfaces.
    pub windows: bool,
}

impl Definition {
    /// Returns the volumes that belong exclusively to this VM.
    pub fn volumes(&self) -> impl Iterator<Item = VolumeId> {
        self.disks.iter().map(|disk| disk.volume).chain(self.uefi)
    }

    /// Returns the volumes that were created for this VM, and are deleted with it.
    pub fn own_volumes(&self) -> impl Iterator<Item = VolumeId> {
        self.disks.iter().filter(|disk| !disk.outlives_vm).map(|disk| disk.volume).chain(self.uefi)
    }

    /// Returns the settings that cannot change while the VM runs.
    pub fn board(&self) -> Board {
        let Self { cpus, memory_mib, cdroms, boot, windows, .. } = self.clone();
        Board { cpus, memory_mib, cdroms, boot, windows }
    }

    pub fn set_board(&mut self, board: Board) {
        let Board { cpus, memory_mib, cdroms, boot, windows } = board;
        self.windows = windows;
        (self.cpus, self.memory_mib, self.cdroms, self.boot) = (cpus, memory_mib, cdroms, boot);
    }
}

/// A class of boot devices.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BootFrom {
    /// The VM's disks, in list order.
    Disk,
    /// The VM's CD-ROMs, in list order.
    Cdrom,
    /// The VM's network interfaces, in list order.
    Network,
}

/// A disk of a virtual machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VmDisk {
    pub volume: VolumeId,
    pub read_only: bool,
    /// The device's slot, counted from 1. It stays fixed when other devices are added or removed. Zero means
    /// that the list position determines the slot.
    pub place: u8,
    /// True for a SATA disk, which every guest supports. Otherwise the guest needs a virtio driver.
    pub sata: bool,
    /// True if the device is to be removed as soon as the guest releases it or exits.
    // Keep the serialised name `leaves`. The revision that the API reports for a VM is a hash of its settings
    // as JSON, so another name would change the revision.
    pub detaching: bool,
    /// The file to import, on the host that runs the creation task. Empty if there is none.
    pub source: String,
    /// The `qemu-img` format name of `source`.
    pub format: String,
    /// True if the volume existed before it was attached. It is kept when the VM is deleted.
    pub outlives_vm: bool,
}

/// A network interface of a virtual machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Interface {
    pub mac: [u8; 6],
    /// Name of the attached network. Empty means [`crate::USER_NETWORK`].
    pub network: String,
    /// See [`VmDisk::place`].
    pub place: u8,
    /// True for an Intel 82574, which every guest supports. Otherwise the guest needs a virtio driver.
    pub e1000e: bool,
    /// See [`VmDisk::detaching`].
    // Keep the serialised name `leaves`. The revision that the API reports for a VM is a hash of its settings
    // as JSON, so another name would change the revision.
    pub detaching: bool,
    pub settings: PortSettings,
}

/// A change of a network interface. Fields that are `None` stay as they are.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InterfaceChange {
    /// The address of the interface to change.
    pub mac: [u8; 6],
    /// See [`Interface::network`].
    pub network: Option<String>,
    pub is_down: Option<bool>,
    /// The new limit; `Some(None)` removes it.
    pub rate: Option<Option<Rate>>,
    pub allow: BTreeSet<Allowance>,
    pub deny: BTreeSet<Allowance>,
}

/// Returns a device's slot, counted from 0. Uses `place` if it is set, and the list position otherwise.
pub fn slot(place: u8, position: usize) -> u8 {
    place.checked_sub(1).unwrap_or(position as u8)
}

/// The unique identifier of a hot-pluggable device.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VmDevice {
    /// A disk, identified by its volume.
    Disk(VolumeId),
    /// A network interface, identified by its MAC address.
    Interface([u8; 6]),
}

/// A disk to add to a VM.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddedDisk {
    /// An existing volume to attach. `None` creates a volume from `new`.
    pub volume: Option<VolumeId>,
    /// The volume to create if `volume` is `None`.
    pub new: NewDisk,
    pub created: UnixSeconds,
}

/// Changes to a VM's settings. Fields that are `None` stay unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VmChange {
    /// See [`Definition::cpus`].
    pub cpus: Option<u16>,
    /// See [`Definition::memory_mib`].
    pub memory_mib: Option<u32>,
    /// See [`Definition::cdroms`].
    pub cdroms: Option<Vec<String>>,
    /// See [`Definition::boot`].
    pub boot: Option<Vec<BootFrom>>,
    /// See [`Vm::priority`].
    pub priority: Option<u8>,
    /// See [`Vm::pinned`].
    pub pinned: Option<bool>,
    /// See [`Definition::windows`].
    pub windows: Option<bool>,
    /// True to set [`Vm::upgrades_hardware`].
    pub upgrade_hardware: bool,
}

/// The desired state of a VM.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum DesiredState {
    /// The VM should not run. A running process is terminated.
    #[default]
    Stopped,
    Running,
    /// The guest is asked to shut down.
    ShutDown,
}

/// The process that currently owns a VM's disks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VmRun {
    pub process: ProcessId,
    pub node: NodeId,
    /// The fencing generation under which the process got the VM's disks, as it is for a volume without
    /// snapshots. [`VolumeWriter`] has the current one.
    pub generation: Generation,
    /// The time when the control plane granted the start.
    pub since: UnixSeconds,
    /// True while the process is a migration target that owns the disks but is still receiving memory. It
    /// must not resume the guest yet.
    pub loading_memory: bool,
}

/// A live migration in progress. This record describes the side of the migration that does not own the disks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Migration {
    /// The process that does not own the VM's disks: the target until ownership passes to it, and the source
    /// afterwards. [`ProcessId::NOBODY`] means that the source has exited.
    pub process: ProcessId,
    /// The node that runs `process`.
    pub node: NodeId,
    /// The task that transfers the memory. It runs on the source host.
    pub task: TaskId,
}

/// Details of the exit of a VM process.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VmExit {
    pub ending: VmExitKind,
    /// Human-readable explanation of the exit.
    pub reason: String,
    pub node: NodeId,
    pub at: UnixSeconds,
    /// Number of crashes in quick succession.
    pub crashes: u32,
}

/// The cause of the exit of a VM process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum VmExitKind {
    /// The process was terminated on request.
    #[default]
    Stopped,
    /// The guest shut down.
    ShutDown,
    /// The process exited unexpectedly or was killed.
    Crashed,
    /// The process could not be started.
    Refused,
    /// The guest's kernel panicked.
    Panicked,
    /// The host has no trace of the process, as after a reboot.
    Lost,
}

/// A VM to be created together with its disks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewVm {
    pub name: String,
    /// The VM's UUID. A retry with the same UUID finds the existing VM.
    pub uuid: u128,
    /// The hardware configuration, without disks.
    pub definition: Growing<Definition>,
    /// The volumes to create as the VM's disks.
    pub disks: Vec<Growing<NewDisk>>,
    /// The desired state once the disks are ready.
    pub wanted: DesiredState,
    /// See [`Vm::pinned`].
    pub pinned: bool,
    /// The task that fills the disks.
    pub task: Option<Growing<NewTask>>,
    pub created: UnixSeconds,
    /// The guest's first-boot configuration (see [`Vm::seed`]). It is written to the last disk in `disks`.
    pub seed: String,
    /// See [`Vm::priority`].
    pub priority: u8,
    /// The volume to create for the UEFI variables. `None` means that the VM boots with a BIOS.
    #[serde(with = "holdfast_types::growing::optional")]
    pub uefi: Option<NewDisk>,
    /// The snapshots of which `disks`, and then `uefi`, are clones. Volumes without an entry start empty.
    pub origins: Vec<Option<SnapshotId>>,
    /// The slots of `disks`; see [`VmDisk::place`]. Disks without an entry take their list position.
    pub places: Vec<u8>,
    /// The map's `last_vm` when the failover capacity was checked. The command fails if a VM was created since.
    pub checked_after: Option<u64>,
}

/// A volume to be created for a VM disk or an image.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewDisk {
    /// The volume's name. For a new VM or image it is only a wish: see [`crate::ClusterMap::free_volume_name`].
    pub name: String,
    /// Size in bytes.
    pub size: u64,
    pub copies: u8,
    pub pool: String,
    /// See [`VmDisk::read_only`].
    pub read_only: bool,
    /// See [`VmDisk::sata`].
    pub sata: bool,
    /// See [`VmDisk::source`].
    pub source: String,
    /// See [`VmDisk::format`].
    pub format: String,
}

impl ClusterMap {
    pub fn vm_named(&self, name: &str) -> Option<&Growing<Vm>> {
        self.vms.values().find(|vm| vm.name == name)
    }
}
