//! Virtual machines as control knows them: what is wanted, who may write to their disks, where they run, and what the hosts have for
//! them. What a host's agent makes of it is in shell/node; who runs where is decided in core/director.

use crate::UnixSeconds;
use alloc::{collections::BTreeMap, string::String, vec::Vec};
use holdfast_types::{Generation, Growing, NodeId, ProcessId, ProcessIncarnation, VmId, VolumeId};
use serde::{Deserialize, Serialize};

/// Who may write to a volume that is the disk of a virtual machine, or was.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeWriter {
    /// Rises whenever somebody else may write, and is never used again.
    pub generation: Generation,
    /// The process; None: the machine does not run, and whoever opens the volume may write. An image is [`ProcessId::NOBODY`]'s.
    pub process: Option<ProcessId>,
    /// A process that the machine moves to: it may read already, and its writes wait.
    pub next: Option<ProcessId>,
}

/// A virtual machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vm {
    /// Its number.
    pub id: VmId,
    /// Its name, unique in the cluster.
    pub name: String,
    /// Changes never: what the guest sees as the identity of its hardware.
    pub uuid: u128,
    /// What it is made of.
    pub definition: Growing<Definition>,
    /// What it is to do.
    pub wanted: DesiredState,
    /// When it was last asked to run while it was about to end: then it starts anew, whatever its guest wants.
    pub restart: UnixSeconds,
    /// It stays on its host, whatever becomes of that.
    pub pinned: bool,
    /// The task that still makes its disks. It does not run before that has ended.
    pub creation_task: Option<TaskId>,
    /// Its process.
    #[serde(with = "holdfast_types::growing::optional")]
    pub run: Option<VmRun>,
    /// How its last process ended.
    #[serde(with = "holdfast_types::growing::optional")]
    pub ended: Option<VmExit>,
    /// When it was made.
    pub created: UnixSeconds,
    /// What its guest is told when it boots first, as JSON, until that is on the machine's last disk; empty: nothing.
    pub seed: String,
    /// It moves to another host.
    #[serde(with = "holdfast_types::growing::optional")]
    pub migration: Option<Migration>,
    /// When a move of it failed last; zero: the last one did not.
    pub migration_failed: UnixSeconds,
    /// The version of the QEMU that it was started with, such as `7.2`: its guest sees that one's hardware, wherever it moves to.
    pub hardware: String,
    /// Where not all machines can run, those with more of it do; they are also started first.
    pub priority: u8,
    /// What it has from its next start on, if that is something else.
    #[serde(with = "holdfast_types::growing::optional")]
    pub next: Option<Board>,
}

impl Vm {
    /// Its memory once it is started anew, in MiB.
    pub fn memory_at_start(&self) -> u32 {
        self.next.as_ref().map_or(self.definition.memory_mib, |next| next.memory_mib)
    }
    /// Whether it has that device, be it about to go or not.
    pub fn has_device(&self, device: VmDevice) -> bool {
        match device {
            VmDevice::Disk(volume) => self.definition.disks.iter().any(|disk| disk.volume == volume),
            VmDevice::Interface(mac) => self.definition.interfaces.iter().any(|its| its.mac == mac),
        }
    }
}

/// What of a virtual machine changes with its start only.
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
}

/// What a virtual machine is made of.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Definition {
    /// Processors.
    pub cpus: u16,
    /// Memory in MiB.
    pub memory_mib: u32,
    /// Its disks; it boots from the first.
    pub disks: Vec<Growing<VmDisk>>,
    /// Its network interfaces.
    pub interfaces: Vec<Growing<Interface>>,
    /// The image that its first disk was made from.
    pub image: String,
    /// Images that its guest sees as CD-ROMs.
    pub cdroms: Vec<String>,
    /// What it boots from, the first first. Empty: its disks, then its CD-ROMs.
    pub boot: Vec<BootFrom>,
    /// The volume with the variables of its UEFI. None: it boots with a BIOS.
    pub uefi: Option<VolumeId>,
}

impl Definition {
    /// The volumes that are this machine's alone.
    pub fn volumes(&self) -> impl Iterator<Item = VolumeId> {
        self.disks.iter().map(|disk| disk.volume).chain(self.uefi)
    }

    /// What of it changes with a start only.
    pub fn board(&self) -> Board {
        let Self { cpus, memory_mib, cdroms, boot, .. } = self.clone();
        Board { cpus, memory_mib, cdroms, boot }
    }

    /// Changes that.
    pub fn set_board(&mut self, board: Board) {
        let Board { cpus, memory_mib, cdroms, boot } = board;
        (self.cpus, self.memory_mib, self.cdroms, self.boot) = (cpus, memory_mib, cdroms, boot);
    }
}

/// Something that a machine can boot from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BootFrom {
    /// Its disks, in their order.
    Disk,
    /// Its CD-ROMs, in their order.
    Cdrom,
    /// Its networks, in their order.
    Network,
}

/// A disk of a virtual machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VmDisk {
    /// The volume.
    pub volume: VolumeId,
    /// The guest cannot write to it.
    pub read_only: bool,
    /// Where it is plugged in, counted from 1, so that it stays there when others come and go. 0: as it stands in the list.
    pub place: u8,
    /// It is a SATA disk, for which every guest has a driver. Else the guest needs one for virtio.
    pub sata: bool,
    /// It goes as soon as the guest lets it, or has ended.
    #[serde(rename = "leaves")]
    pub detaching: bool,
    /// The file that it is made from, on the host of the node that does it; empty: none.
    pub source: String,
    /// The format of that, as `qemu-img` names it.
    pub format: String,
}

/// A network interface of a virtual machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Interface {
    /// Its hardware address.
    pub mac: [u8; 6],
    /// The network that it is on; empty: [`crate::USER_NETWORK`].
    pub network: String,
    /// See [`VmDisk::place`].
    pub place: u8,
    /// It is an Intel 82574, for which every guest has a driver. Else the guest needs one for virtio.
    pub e1000e: bool,
    /// See [`VmDisk::leaves`].
    #[serde(rename = "leaves")]
    pub detaching: bool,
}

/// Where a device is plugged in, counted from 0: by its `place`, and by its position in the list where it has none.
pub fn slot(place: u8, position: usize) -> u8 {
    place.checked_sub(1).unwrap_or(position as u8)
}

/// A device that comes and goes, by what there is only one of.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VmDevice {
    /// The disk that is this volume.
    Disk(VolumeId),
    /// The interface with this address.
    Interface([u8; 6]),
}

/// A disk that a machine gets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddedDisk {
    /// The volume; None: a new one.
    pub volume: Option<VolumeId>,
    /// The new one.
    pub new: NewDisk,
    /// Now.
    pub created: UnixSeconds,
}

/// What is to change of a virtual machine. None: that stays.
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
    /// See [`Vm::stays`].
    pub pinned: Option<bool>,
}

/// What a virtual machine is to do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum DesiredState {
    /// Not to run; one that does is ended.
    #[default]
    Stopped,
    /// To run.
    Running,
    /// Its guest is asked to shut down.
    ShutDown,
}

/// A process of a virtual machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VmRun {
    /// The process.
    pub process: ProcessId,
    /// On which host.
    pub node: NodeId,
    /// Under which generation it writes to the machine's disks.
    pub generation: Generation,
    /// When control granted it.
    pub since: UnixSeconds,
    /// It has the disks, and the guest's memory is still on its way to it: it may not go on yet.
    pub loading_memory: bool,
}

/// A move of a running machine: its memory goes from one process to another. Only one of them has the disks; this is the other one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Migration {
    /// Before the disks change hands the process that the memory goes to, after that the one that it came from.
    /// [`ProcessId::NOBODY`]: that one has ended since.
    pub process: ProcessId,
    /// Its host.
    pub node: NodeId,
    /// Who carries the memory, on the host that it comes from.
    pub task: TaskId,
}

/// How a process ended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VmExit {
    /// How.
    pub ending: VmExitKind,
    /// More of it, for people.
    pub why: String,
    /// Where.
    pub node: NodeId,
    /// When.
    pub at: UnixSeconds,
    /// How often it has crashed, one time soon after the other.
    pub crashes: u32,
}

/// How a process ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum VmExitKind {
    /// It was ended, as was asked for.
    #[default]
    Stopped,
    /// The guest shut down.
    ShutDown,
    /// It ended by itself, or was killed.
    Crashed,
    /// It could not be started.
    Refused,
}

/// A virtual machine that is to be made, with its disks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewVm {
    /// Its name.
    pub name: String,
    /// Its identity: a repeat of it finds the machine.
    pub uuid: u128,
    /// What it is made of, without disks.
    pub definition: Growing<Definition>,
    /// Its disks, volumes that are made with it.
    pub disks: Vec<Growing<NewDisk>>,
    /// What it is to do once its disks are there.
    pub wanted: DesiredState,
    /// See [`Vm::stays`].
    pub pinned: bool,
    /// Who fills the disks.
    pub task: Option<Growing<NewTask>>,
    /// Now.
    pub created: UnixSeconds,
    /// See [`Vm::seed`]; its disk is the last of them.
    pub seed: String,
    /// See [`Vm::priority`].
    pub priority: u8,
    /// The volume for the variables of its UEFI. None: it boots with a BIOS.
    #[serde(with = "holdfast_types::growing::optional")]
    pub uefi: Option<NewDisk>,
}

impl NewVm {
    /// Whether an earlier build would leave out some of it.
    pub(crate) fn needs_devices_format(&self) -> bool {
        let Definition { cdroms, boot, interfaces, .. } = &*self.definition;
        let is_later = |disk: &Growing<NewDisk>| disk.sata || !disk.source.is_empty();
        let has_own = !cdroms.is_empty() || !boot.is_empty() || interfaces.iter().any(|i| i.e1000e);
        has_own || self.uefi.is_some() || self.disks.iter().any(is_later)
    }
}

/// A volume that is made as the disk of a virtual machine, or of an image.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewDisk {
    /// Its name.
    pub name: String,
    /// Its size in bytes.
    pub size: u64,
    /// How many copies.
    pub copies: u8,
    /// In which pool.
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

/// What virtual machines are made from: a volume that is copied.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Image {
    /// Its name, unique in the cluster.
    pub name: String,
    /// The volume with its content.
    pub volume: VolumeId,
    /// The task that still fills it.
    pub creation_task: Option<TaskId>,
    /// What it is made from: a file on the host of the node that does it, or a URL.
    pub source: String,
    /// The format of that, as `qemu-img` names it.
    pub format: String,
    /// What that sums to, as `sha256:` or `sha512:` and hexadecimal digits; empty: nobody said.
    pub checksum: String,
    /// When it was added.
    pub created: UnixSeconds,
}

/// An image that is to be made.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewImage {
    /// Its name.
    pub name: String,
    /// The volume for its content.
    pub disk: Growing<NewDisk>,
    /// See [`Image::source`].
    pub source: String,
    /// See [`Image::format`].
    pub format: String,
    /// See [`Image::checksum`].
    pub checksum: String,
    /// Who fills it.
    pub task: Growing<NewTask>,
    /// Now.
    pub created: UnixSeconds,
}

/// A task, numbered by control from 1, never reused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TaskId(pub u64);

/// Work that takes longer than a request, on one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Task {
    /// Its number.
    pub id: TaskId,
    /// What it does, for people: "copy image tiny to the disk of virtual machine web".
    pub what: String,
    /// The node that does it.
    pub node: NodeId,
    /// The run of that node's daemon. The task ends with it.
    pub run: ProcessIncarnation,
    /// When it began.
    pub began: UnixSeconds,
    /// When it ended.
    pub ended: Option<UnixSeconds>,
    /// What went wrong; empty: nothing.
    pub error: String,
    /// Who began it; empty: the cluster itself.
    pub who: String,
    /// What it does, for the node that does it.
    pub work: TaskWork,
    /// What came of it, as JSON; empty: nothing is to be said of that.
    pub result: String,
}

/// What a task does, where nothing in the map is made by it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum TaskWork {
    /// It makes or moves what names it.
    #[default]
    Implicit,
    /// It compares the copies of a volume.
    Check(VolumeId),
}

/// A task that begins.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewTask {
    /// What it does, for people.
    pub what: String,
    /// The node that does it.
    pub node: NodeId,
    /// The run of that node's daemon.
    pub run: ProcessIncarnation,
    /// See [`Task::who`].
    pub who: String,
    /// See [`Task::work`].
    pub work: TaskWork,
}

/// What a host has for virtual machines, as it says itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostCapabilities {
    /// Its processors.
    pub cpus: u32,
    /// Its memory in MiB.
    pub memory_mib: u32,
    /// The version of its QEMU.
    pub qemu: String,
    /// Its processor runs guests; else QEMU emulates one.
    pub kvm: bool,
    /// Why it cannot run any; empty: it can.
    pub lacks: String,
    /// Its processor's model: a guest that the processor runs itself cannot go on with another one.
    pub processor: String,
    /// The bridges of networks that it has.
    pub bridges: Vec<String>,
    /// Why it lacks others, by the bridge.
    pub bridge_errors: BTreeMap<String, String>,
    /// It has a UEFI for guests.
    pub uefi: bool,
}
