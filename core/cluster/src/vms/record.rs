//! The control plane's records of VMs: hardware, desired state and placement.
//! The agent in shell/vms acts on these records, and core/director decides the placement.

use crate::{
    ClusterMap, DiskBus, InterfaceModel, NewTask, TaskId, USER_NETWORK, VmSettings, VmSettingsPatch,
};
use alloc::collections::BTreeSet;
use alloc::{string::String, vec::Vec};
use holdfast_placement::mix;
use holdfast_settings::{Allowance, DiskLimits, PortSettings, Rate};
use holdfast_types::{
    Attachment, DiskRole, Generation, Growing, HostId, ProcessId, SnapshotId, UnixSeconds, VmId, VolumeId,
};
use serde::{Deserialize, Serialize};

/// A virtual machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vm {
    pub id: VmId,
    /// The VM's name, unique in the cluster.
    pub name: String,
    /// The hardware UUID that the guest sees. A deleted VM may have the same one, as after a second import.
    pub uuid: u128,
    /// The random number that identifies the VM in backups. Only a restore passes it on to another VM.
    pub history: u128,
    /// The generation ID that the guest sees. It changes when the guest's disks return to an earlier state.
    pub generation_id: u128,
    /// The image from which the VM was created.
    pub image: Option<String>,
    pub spec: Growing<VmSpec>,
    pub wanted: DesiredState,
    /// The mark of a guest that was asked to power off, and may still obey although the request has ended. It follows the
    /// guest through migrations, and ends with it. The time matters only in format 54 (docs/design/control-plane.md#shutdown).
    pub restart: Option<UnixSeconds>,
    /// The task that fills the VM's disks. The VM cannot start while this is set. The task has ended, and may be
    /// forgotten, if the VM has a [`Self::paused_import`].
    pub creation_task: Option<TaskId>,
    /// The VM's current process, if any.
    #[serde(with = "holdfast_types::growing::optional")]
    pub run: Option<VmRun>,
    /// Exit details of the VM's last process.
    #[serde(with = "holdfast_types::growing::optional")]
    pub ended: Option<VmExit>,
    pub created: UnixSeconds,
    /// The live migration in progress, if any.
    #[serde(with = "holdfast_types::growing::optional")]
    pub migration: Option<Migration>,
    /// The time when the last migration failed, if it did.
    pub migration_failed: Option<UnixSeconds>,
    /// The QEMU version that started the VM, such as `7.2`. The guest keeps this version's virtual hardware
    /// across migrations. A Windows guest also keeps it across starts.
    pub hardware: Option<String>,
    /// The settings for the next start, if they differ from the current ones. More memory may wait longer: see
    /// [`ClusterMap::memory_at_start`].
    #[serde(with = "holdfast_types::growing::optional")]
    pub pending_config: Option<VmSettings>,
    /// True from a stop request until the process has exited, even if `wanted` changes in between.
    pub is_stopping: bool,
    /// The reason why the current process makes no progress, as its host has reported it.
    pub stall: Option<VmStall>,
    /// True if a Windows guest gets its host's newest virtual hardware at its next start.
    pub upgrades_hardware: bool,
    /// Former disks that had a part of one of the VM's snapshots when a disk was last detached.
    pub detached: Vec<VolumeId>,
    /// The volumes of former CD-ROMs that the process may still have open. They stay exported until its host reports
    /// otherwise, because QEMU would wait forever for an export that is gone.
    pub ejecting: BTreeSet<VolumeId>,
    /// The number of requests to insert CD-ROMs while the VM ran. Each request closes the trays that the guest has opened.
    pub insertions: u64,
    /// The identities that disks have kept from a backup. See [`crate::ClusterMap::disk_identity`].
    pub restored_disks: alloc::collections::BTreeMap<VolumeId, String>,
    /// The CPU of the last start. The guest keeps it across migrations.
    pub cpu: crate::GuestCpu,
    /// True if the VM is one of a task's [`crate::Task::temporary`] objects. No backup policy covers it.
    pub is_temporary: bool,
    pub imported_from: Option<ImportOrigin>,
    /// True for the temporary copy that a rehearsal boots. See [`ClusterMap::real_vms`].
    pub is_rehearsal: bool,
    /// True from a restart request until the process has exited. `wanted` stays `Running` meanwhile.
    pub is_restarting: bool,
    pub labels: Growing<Labels>,
    pub start_order: crate::StartOrder,
    pub start_progress: crate::StartProgress,
    /// The time when the VM last got a tag, through which a backup policy may have begun to cover it.
    pub tagged: UnixSeconds,
    /// True if the VM was ever renamed. Its backups are then listed under its current name.
    pub is_renamed: bool,
    pub home: Option<crate::Home>,
    /// Number of migrations that have failed since the VM came to its host.
    pub failed_migrations: u32,
    /// True if the VM ran when the cluster shut down. Its next start prefers the host on which it ended.
    pub resumes_in_place: bool,
    /// The host on which the VM was expected to start when its first volumes were placed.
    pub first_host: Option<HostId>,
    /// True once the VM has had an entry in [`ClusterMap::recent_boots`]. Its boots are then never reported by their dates.
    pub is_boot_recorded: bool,
    /// The deletion that follows the exit of the VM's process. A request to start the VM withdraws it.
    pub deletion: Option<Deletion>,
    /// The volumes that go to the recycle bin once they are detached, each with the time of that request.
    pub disk_deletions: alloc::collections::BTreeMap<VolumeId, UnixSeconds>,
    pub downtime: Downtime,
    /// The mark [`Self::restart`] as it was when the upgrade from format 54 was confirmed. It keeps its time limit.
    pub expiring_restart: Option<UnixSeconds>,
    pub first_start: FirstStart,
    /// The volume of a template from which the creation task copies the UEFI variables.
    pub uefi_source: Option<VolumeId>,
    /// A number that rises when the seed gets other data. It stands for that data, which may be secret, in the revision.
    pub seed_changes: u64,
    pub unfinished_import: Option<Growing<crate::UnfinishedImport>>,
    /// The map version at which an import has prepared the guest. A rollback to an earlier snapshot clears it.
    pub prepared: Option<u64>,
    /// True if the guest reaches only the private ranges of [`crate::UserNetwork`] from the built-in network, and only DNS
    /// at the name servers. A VM from before format 56 has the wide reach until an admin ends it.
    pub has_narrow_reach: bool,
    /// The serial numbers of the present and former disks, once one has kept that of its original. A disk gets its number
    /// again after it was detached.
    pub first_serial_numbers: alloc::collections::BTreeMap<VolumeId, u64>,
    /// The disk from which the running guest has booted, if another one has become the first since. Since format 56.
    pub booted_disk: Option<VolumeId>,
}

/// The first start of a VM that may have run its guest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum FirstStart {
    /// The VM has never started, or did so in format 54.
    #[default]
    Unrecorded,
    Process(ProcessId),
    /// Every start so far has failed before the guest ran.
    Refused,
}

/// The nature of the time between a VM's last exit and its next start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Downtime {
    /// The VM has never ended, or it ended in format 54.
    #[default]
    Unrecorded,
    /// The VM was meant to run all the time.
    Interruption,
    /// The VM was meant to be off for some of that time.
    SwitchedOff,
}

/// A request to delete a VM.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deletion {
    pub requested: UnixSeconds,
    /// True if the VM skips the recycle bin.
    pub is_permanent: bool,
}

/// The operator's own description of a VM. Backups store it as JSON, so its fields are never renamed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Labels {
    pub tags: BTreeSet<String>,
    pub note: String,
}

/// The digests by which a repeated import recognises its source. A UUID would not do, because copies share it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportOrigin {
    /// The import task. The copy of the VM's disks ends with it. `None` for a restored VM.
    pub task: Option<TaskId>,
    /// The digest of the source's place, name and UUID.
    pub identity: u64,
    /// The digest of the sizes and times of its disks' files.
    pub content: u64,
}

/// A change of a VM's [`Labels`]. Fields that are `None` stay as they are.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LabelChange {
    pub tags: Option<Vec<String>>,
    pub add_tags: Vec<String>,
    pub remove_tags: Vec<String>,
    pub note: Option<String>,
}

/// The reason why a guest makes no progress, or is cut off, although its process exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VmStall {
    /// QEMU does not answer on its monitor.
    Unresponsive,
    /// QEMU has paused the guest, because a disk request failed.
    DiskError,
    /// The guest's TPM does not answer.
    Tpm,
    /// The guest has not confirmed a thaw in time, so its file systems may still be frozen.
    ThawOverdue,
    /// An adapter has lost its backend, and cannot be replaced until the guest releases it.
    Disconnected,
}

impl Vm {
    /// Returns true if another VM with this `uuid` and `history` cannot exist beside this VM. A history is the number that
    /// identifies a VM in backups. Two VMs may share neither value.
    pub fn clashes_with(&self, uuid: u128, history: u128) -> bool {
        self.uuid == uuid || self.history == history
    }
    /// Returns the desired state of the VM's current processes. A start does not undo a stop that is under way.
    pub fn wanted_of_process(&self) -> DesiredState {
        match (self.is_stopping, self.is_restarting) {
            (true, _) => DesiredState::Stopped,
            (_, true) => DesiredState::ShutDown,
            _ => self.wanted,
        }
    }
    /// Returns true if the VM is meant to run, and no stop is under way. A VM that restarts is meant to run.
    pub fn should_run(&self) -> bool {
        self.wanted == DesiredState::Running && !self.is_stopping
    }
    /// Returns true if this process still loads the guest's memory, although the migration's source has exited.
    pub fn loads_without_source(&self, process: ProcessId) -> bool {
        self.run.is_some_and(|run| run.process == process && run.loading_memory)
            && self.migration.is_some_and(|source| source.has_exited)
    }
    /// Returns true if a guest that powers off at this time does so on request. It then starts again if it should run.
    pub(crate) fn was_asked_to_power_off(&self, format: crate::Format, at: UnixSeconds) -> bool {
        let is_recent = |marked: UnixSeconds| at.0 <= marked.0 + crate::RESTART_WINDOW_SECONDS;
        self.is_restarting
            || self.restart.is_some_and(|marked| format >= crate::Format::V0_2 || is_recent(marked))
            || self.expiring_restart.is_some_and(is_recent)
    }
    /// Returns the host on which the VM ended while it should run, unless it has started or was switched off since.
    pub fn interrupted_on(&self) -> Option<HostId> {
        let ended = self.ended.as_ref().filter(|_| self.run.is_none() && self.should_run())?;
        let is_interrupted = match self.downtime {
            Downtime::Interruption => true,
            Downtime::SwitchedOff => false,
            Downtime::Unrecorded => {
                self.resumes_in_place || ended.crashes > 0 || ended.ending == VmExitKind::Lost
            }
        };
        is_interrupted.then_some(ended.host)
    }
    /// Returns true if the VM still has a disk of its own after its process has ended. The recycle bin keeps no other VM.
    pub fn keeps_own_disk(&self) -> bool {
        self.spec.disks.iter().any(|disk| !disk.outlives_vm && !disk.detaching)
    }
    /// Returns true if a guest may have run on the disks before this version of the map.
    pub fn ran_before(&self, version: u64) -> bool {
        let is_restored = !self.restored_disks.is_empty();
        let has_started = match self.first_start {
            FirstStart::Process(first) => first.0 < version,
            FirstStart::Refused => false,
            FirstStart::Unrecorded => self.run.is_some() || self.ended.is_some(),
        };
        is_restored || has_started
    }
    /// Returns the disk with the guest's first-boot configuration.
    pub fn seed(&self) -> Option<&VmDisk> {
        self.spec.disks.iter().map(|disk| &**disk).find(|disk| disk.role == DiskRole::Seed && !disk.detaching)
    }
    /// Returns true if a restart has an effect. It never starts a VM that an operator has switched off.
    pub fn can_restart(&self) -> bool {
        self.run.is_some() && self.should_run() && !self.is_rehearsal
    }
    /// Returns the hosts on which the VM has a process.
    pub fn hosts(&self) -> impl Iterator<Item = HostId> {
        self.run.map(|run| run.host).into_iter().chain(self.migration.map(|other| other.host))
    }
    /// Returns the virtual hardware that the VM must get at its next start, if it keeps its hardware.
    pub fn kept_hardware(&self) -> Option<&str> {
        self.hardware.as_deref().filter(|_| self.settings_at_start().windows && !self.upgrades_hardware)
    }
    pub fn settings_at_start(&self) -> &VmSettings {
        self.pending_config.as_ref().unwrap_or(&self.spec.settings)
    }
    pub fn settings_mut(&mut self) -> &mut VmSettings {
        self.spec.make_mut().settings.make_mut()
    }
    /// Derives another generation ID. Every host computes the same one for the map version `version`.
    pub(crate) fn renew_generation_id(&mut self, version: u64) {
        let high = mix(mix((self.uuid >> 64) as u64, self.created.0), version);
        self.generation_id = u128::from(high) << 64 | u128::from(mix(self.uuid as u64, high));
    }
    /// Returns each of the VM's volumes with the way in which it is attached.
    pub fn attachments(&self) -> impl Iterator<Item = (VolumeId, Attachment)> {
        let vm = self.id;
        let spec = &self.spec;
        let VmSettings { uefi, secure_boot, tpm, .. } = *spec.settings;
        let disks = spec.disks.iter().map(move |disk| {
            let VmDisk { volume, role, slot, bus, read_only, .. } = **disk;
            (volume, Attachment { vm, role, slot, bus: bus.number(), read_only, uefi, secure_boot, tpm })
        });
        let variables =
            Attachment { vm, role: DiskRole::Uefi, uefi, secure_boot, tpm, ..Attachment::default() };
        disks.chain(spec.uefi_variables.map(|volume| (volume, variables)))
    }
    /// Returns true if the device is attached, even if it is marked for removal.
    pub fn has_device(&self, device: VmDevice) -> bool {
        match device {
            VmDevice::Disk(volume) => self.spec.disks.iter().any(|disk| disk.volume == volume),
            VmDevice::Interface(mac) => self.spec.interfaces.iter().any(|its| its.mac == mac),
            VmDevice::EjectedCdrom(volume) => self.ejecting.contains(&volume),
        }
    }

    /// Returns true if the VM has this disk or interface, and it is marked for removal.
    pub fn is_detaching(&self, device: VmDevice) -> bool {
        self.spec.disks.iter().any(|disk| disk.detaching && VmDevice::Disk(disk.volume) == device)
            || self.spec.interfaces.iter().any(|its| its.detaching && VmDevice::Interface(its.mac) == device)
    }
}

/// The settings and devices of a VM.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VmSpec {
    pub settings: Growing<VmSettings>,
    /// The VM's disks, in boot order.
    pub disks: Vec<Growing<VmDisk>>,
    pub interfaces: Vec<Growing<Interface>>,
    /// The volume that stores the UEFI variables and the TPM. A VM that changes to BIOS keeps the volume, so that it can
    /// change back.
    pub uefi_variables: Option<VolumeId>,
}

impl VmSpec {
    /// Returns a VM of this size with default settings and no devices.
    pub fn sized(cpus: u16, memory_mib: u32) -> Self {
        let settings = VmSettings { cpus, memory: u64::from(memory_mib) << 20, ..VmSettings::default() };
        Self { settings: settings.into(), ..Self::default() }
    }

    pub fn uses_user_network(&self) -> bool {
        self.interfaces.iter().any(|interface| !interface.is_bridged())
    }

    /// Returns the volumes that belong exclusively to this VM.
    pub fn volumes(&self) -> impl Iterator<Item = VolumeId> {
        self.disks.iter().map(|disk| disk.volume).chain(self.uefi_variables)
    }

    /// Returns the volumes that were created for this VM, and are deleted with it.
    pub fn own_volumes(&self) -> impl Iterator<Item = VolumeId> {
        self.disks.iter().filter(|disk| !disk.outlives_vm).map(|disk| disk.volume).chain(self.uefi_variables)
    }
}

/// A disk of a virtual machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VmDisk {
    pub volume: VolumeId,
    pub role: DiskRole,
    pub read_only: bool,
    /// The device's slot, counted from 0. It stays fixed when other devices are added or removed.
    pub slot: u8,
    pub bus: DiskBus,
    /// The bus for the next start, if it differs.
    pub pending_bus: Option<DiskBus>,
    /// True if the device is to be removed as soon as the guest releases it or exits.
    pub detaching: bool,
    /// The initial content. It is kept until the VM's creation task ends.
    pub content: Option<DiskContent>,
    /// True if the volume existed before it was attached. It is kept when the VM is deleted.
    pub outlives_vm: bool,
    /// Since format 55.
    pub limits: DiskLimits,
    /// The number in the serial number, or zero for the ID of the volume. Since format 56.
    pub serial_number: u64,
}

/// The initial content of a VM's disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DiskContent {
    /// The blocks of a snapshot, which the disk shares.
    Clone(SnapshotId),
    /// A copy of an image's volume.
    Image(VolumeId),
    /// A copy of a file on the host that runs the creation task. `format` is a format name of `qemu-img`.
    File { path: String, format: String },
    /// The guest's first-boot configuration, as JSON.
    Seed(String),
}

/// A network interface of a virtual machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Interface {
    pub mac: [u8; 6],
    /// Name of the attached network, which may be [`USER_NETWORK`].
    pub network: String,
    /// See [`VmDisk::slot`].
    pub slot: u8,
    pub model: InterfaceModel,
    /// The model for the next start, if it differs.
    pub pending_model: Option<InterfaceModel>,
    /// See [`VmDisk::detaching`].
    pub detaching: bool,
    pub port: PortSettings,
    /// The static address, with its prefix length, that cloud-init got for the first boot.
    pub static_address: Option<String>,
}

impl Interface {
    /// Returns true if the interface is on one of the map's networks, and false on the built-in one.
    pub fn is_bridged(&self) -> bool {
        self.network != USER_NETWORK
    }
}

/// A change of a network interface. Fields that are `None` stay as they are.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InterfaceChange {
    /// The address of the interface to change.
    pub mac: [u8; 6],
    /// See [`Interface::network`].
    pub network: Option<String>,
    pub model: Option<InterfaceModel>,
    pub is_down: Option<bool>,
    /// The new limit; `Some(None)` removes it.
    pub rate: Option<Option<Rate>>,
    pub allow: BTreeSet<Allowance>,
    pub deny: BTreeSet<Allowance>,
}

/// The unique identifier of a hot-pluggable device.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VmDevice {
    /// A disk, identified by its volume.
    Disk(VolumeId),
    /// A network interface, identified by its MAC address.
    Interface([u8; 6]),
    /// An entry of [`Vm::ejecting`].
    EjectedCdrom(VolumeId),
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

/// A change of a VM's settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VmChange {
    pub settings: Growing<VmSettingsPatch>,
    /// True to set [`Vm::upgrades_hardware`].
    pub upgrade_hardware: bool,
    /// The volume to create if the VM gets UEFI for the first time.
    pub uefi_variables: Option<Growing<NewDisk>>,
    pub disk: Option<Growing<VmDiskChange>>,
    /// The new name of the VM. Its own volumes are renamed with it if they are named after it.
    pub name: Option<String>,
    pub labels: Growing<LabelChange>,
    pub start_order: Growing<crate::StartOrderChange>,
    pub now: UnixSeconds,
}

impl VmChange {
    /// Returns the first format that has all fields which this change sets.
    pub(crate) fn format(&self) -> crate::Format {
        let sets_limit = self.disk.as_ref().is_some_and(|it| it.iops_limit.or(it.bandwidth_limit).is_some());
        if sets_limit { crate::Format::V0_2 } else { crate::Format::FIRST }
    }
}

impl From<VmSettingsPatch> for VmChange {
    fn from(settings: VmSettingsPatch) -> Self {
        Self { settings: settings.into(), ..Self::default() }
    }
}

/// A change of one of a VM's disks. The limits take effect at once, and the rest at the next start.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VmDiskChange {
    pub volume: VolumeId,
    pub bus: Option<DiskBus>,
    /// True to boot from this disk before the others.
    pub boot_first: bool,
    /// See [`DiskLimits::iops`]. Since format 55.
    pub iops_limit: Option<u64>,
    /// See [`DiskLimits::bandwidth`]. Since format 55.
    pub bandwidth_limit: Option<u64>,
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
    pub host: HostId,
    /// The fencing generation under which the process got the VM's disks, as it is for a volume without
    /// snapshots. [`VolumeWriter`] has the current one.
    pub generation: Generation,
    /// The time when the control plane granted the start.
    pub since: UnixSeconds,
    /// True while the process is a migration target that owns the disks but is still receiving memory. It
    /// must not resume the guest yet.
    pub loading_memory: bool,
    /// The failed host from which the start took the VM over. `None` if the VM had no process then.
    pub taken_from: Option<HostId>,
}

/// A live migration in progress. This record describes the side of the migration that does not own the disks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Migration {
    /// The process that does not own the VM's disks: the target until ownership passes to it, and the source
    /// afterwards.
    pub process: ProcessId,
    /// The host that runs `process`.
    pub host: HostId,
    /// The task that transfers the memory. It runs on the source host.
    pub task: TaskId,
    /// True if `process` is the source, and has exited. The migration can then no longer be rolled back.
    pub has_exited: bool,
}

impl Migration {
    /// Returns true if `process` is this side of the migration, and has not exited.
    pub fn runs(&self, process: ProcessId) -> bool {
        self.process == process && !self.has_exited
    }
}

/// Details of the exit of a VM process.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VmExit {
    pub ending: VmExitKind,
    /// Human-readable explanation of the exit.
    pub reason: String,
    pub host: HostId,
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
    /// The guest powered off during a shutdown of the cluster.
    WithCluster,
    /// The process was terminated to meet the deadline of a cluster shutdown.
    ForcedOff,
}

/// A VM to be created together with its disks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewVm {
    pub name: String,
    /// The VM's UUID. A retry with the same UUID and history finds the existing VM.
    pub uuid: u128,
    /// See [`Vm::history`]. `None` takes the UUID, which must then be new, or that of a backup without a history.
    pub history: Option<u128>,
    /// The settings and interfaces.
    pub spec: Growing<VmSpec>,
    /// The volumes to create: the disks in boot order, and then the UEFI variables.
    pub disks: Vec<Growing<NewDisk>>,
    /// The desired state once the disks are ready.
    pub wanted: DesiredState,
    /// See [`Vm::image`].
    pub image: Option<String>,
    /// The task that fills the disks.
    pub task: Option<Growing<NewTask>>,
    pub created: UnixSeconds,
    /// The map's `last_vm` when the failover capacity was checked. The command fails if a VM was created since.
    pub checked_after: Option<u64>,
    pub imported_from: Option<ImportOrigin>,
    pub labels: Growing<Labels>,
    pub start_order: crate::StartOrder,
    /// The candidates for [`Vm::first_host`]. The map's `last_vm` selects one, modulo their number. VMs that were
    /// planned on the same map thus take turns.
    pub hosts: Vec<HostId>,
    /// The map's [`crate::ClusterMap::wanted_memory`] when the capacity was checked. The command fails if it has grown.
    pub checked_memory: Option<u64>,
    /// The run of the import, if a later one may continue it.
    pub import_run: Option<Growing<crate::ImportRun>>,
    /// The limits of the disks that have any, by their slots. Since format 55.
    pub disk_limits: alloc::collections::BTreeMap<u8, DiskLimits>,
    /// True if the VM is the restore of one without [`Vm::has_narrow_reach`]. Since format 56.
    pub keeps_wide_reach: bool,
    /// The slots of a restored VM's disks that have [`VmDisk::outlives_vm`]. Since format 56.
    pub outliving_slots: alloc::collections::BTreeSet<u8>,
    /// The serial numbers that disks keep from their originals, by their slots. Since format 56.
    pub serial_numbers: alloc::collections::BTreeMap<u8, u64>,
    /// For each of `disks` in a restore, the [`crate::ClusterMap::uncounted_bytes`] of its original. These volumes are
    /// created even beyond the pool's overcommit limit. Since format 56.
    pub uncounted_bytes: Vec<u64>,
}

impl crate::ClusterMap {
    /// Returns the bytes of memory that the VMs which should run have at their next start.
    pub fn wanted_memory(&self) -> u64 {
        let wanted = self.real_vms().filter(|vm| vm.wanted == DesiredState::Running);
        wanted.map(|vm| vm.settings_at_start().memory).fold(0, u64::saturating_add)
    }
}

impl NewVm {
    /// Returns the first format that can create this VM.
    pub(crate) fn format(&self) -> crate::Format {
        let has_serials =
            !self.serial_numbers.is_empty() || self.spec.disks.iter().any(|disk| disk.serial_number != 0);
        let is_restored = !self.outliving_slots.is_empty() || !self.uncounted_bytes.is_empty();
        if self.keeps_wide_reach || has_serials || is_restored {
            return crate::Format::V0_3;
        }

        // A restored VM keeps its slots, so it may use a later slot with fewer interfaces.
        let interfaces = &self.spec.interfaces;
        let slots = interfaces.iter().map(|it| usize::from(it.slot) + 1).fold(interfaces.len(), usize::max);
        let has_later_slots = slots > crate::limits::FIRST_MAX_VM_INTERFACES;
        let has_cdrom = self.disks.iter().any(|disk| disk.is_cdrom());
        let has_new_field = self.checked_memory.is_some() || self.import_run.is_some();
        let has_limits =
            !self.disk_limits.is_empty() || self.spec.disks.iter().any(|disk| !disk.limits.is_unlimited());
        let is_new = has_new_field || has_limits || has_cdrom || has_later_slots;
        if is_new { crate::Format::V0_2 } else { crate::Format::FIRST }
    }

    pub(crate) fn history(&self) -> u128 {
        self.history.unwrap_or(self.uuid)
    }
}

/// A volume to be created for a VM disk or an image.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewDisk {
    /// The volume's name. For a new VM or image, another name may be chosen: see [`crate::ClusterMap::free_volume_name`].
    pub name: String,
    /// Size in bytes.
    pub size: u64,
    pub copies: u8,
    pub pool: String,
    /// See [`VmDisk::read_only`].
    pub read_only: bool,
    pub role: DiskRole,
    pub bus: DiskBus,
    /// See [`VmDisk::slot`]. `None` takes the first free one.
    pub slot: Option<u8>,
    /// The initial content. `None` leaves the volume empty.
    pub content: Option<DiskContent>,
}

impl NewDisk {
    /// Returns true for a seed that the guest sees as a CD-ROM. Since format 55.
    pub(crate) fn is_cdrom(&self) -> bool {
        self.role == DiskRole::Seed && self.bus == DiskBus::Sata && self.read_only
    }
}

/// The changes of the map that another first-boot configuration needs. The configuration itself is only on the volume.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewSeed {
    /// The volume to create if the VM has no seed. Otherwise only the bus and the least size apply.
    pub disk: Growing<NewDisk>,
    /// See [`Interface::static_address`].
    pub static_address: Option<String>,
    pub now: UnixSeconds,
    /// True if the configuration differs from that on the volume.
    pub has_other_data: bool,
}

impl ClusterMap {
    /// Returns the memory that the VM gets if it starts now, in MiB.
    ///
    /// More memory waits until the guest is shut down, stopped or restarted. After a failure it might not fit, or might
    /// take the room of another VM (docs/design/failover.md#room).
    pub fn memory_at_start(&self, vm: &Vm) -> u32 {
        if self.defers_memory(vm) {
            vm.spec.settings.memory_mib()
        } else {
            vm.settings_at_start().memory_mib()
        }
    }

    pub(crate) fn defers_memory(&self, vm: &Vm) -> bool {
        let now = &vm.spec.settings;
        let next = vm.settings_at_start();
        // Another firmware may not boot with the old memory.
        self.format >= crate::Format::V0_2 && next.memory > now.memory && next.uefi == now.uefi
    }

    /// Returns the VM whose seed a running task creates, rolls back or restores, and the seed's volume.
    pub fn seed_written_by(&self, task: TaskId) -> Option<(VmId, VolumeId)> {
        self.real_vms().find_map(|vm| {
            let seed = vm.seed()?.volume;
            let writer = vm.creation_task.or_else(|| self.rollbacks.get(&seed)?.task);
            (writer == Some(task)).then_some((vm.id, seed))
        })
    }

    pub fn vm_named(&self, name: &str) -> Option<&Growing<Vm>> {
        self.vms.values().find(|vm| vm.name == name)
    }
}
