//! API types and endpoints for the import of virtual machines from VMware and libvirt.

use crate::ApiError;
use crate::endpoint::{Empty, Endpoint, Role};
use crate::tasks::{Progress, Task};
use crate::vms::{CreateVm, DiskBus, InterfaceModel, VmSettingsPatch};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The start of a source that is read over SSH.
pub const ESXI_SCHEME: &str = "esxi://";

/// A request to import virtual machines. They are created stopped.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ImportVms {
    /// The absolute path of an OVA, OVF, VMX or libvirt XML file, or of a folder with such files, on the host that
    /// receives the request. Or `esxi://USER@HOST[:PORT][/DATASTORE[/FOLDER[/FILE]]]`.
    pub source: String,
    /// The output of `virsh dumpxml`. With it, `source` is only a name for messages.
    pub xml: Option<String>,
    /// The ID of a complete upload of an OVA to this host. With it, `source` is only the name of that file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub upload: Option<String>,
    /// The fingerprint of one of the ESXi host's SSH keys, as `SHA256:...`.
    #[serde(deserialize_with = "crate::text::trimmed")]
    pub fingerprint: Option<String>,
    /// The password for SSH. It is not stored.
    #[serde(deserialize_with = "crate::text::trimmed")]
    pub password: Option<String>,
    /// The text of a private key for SSH, without a passphrase. It is not stored.
    #[serde(deserialize_with = "crate::text::trimmed")]
    pub ssh_key: Option<String>,
    /// The folder at which each datastore is mounted, by the UUID or name that follows `/vmfs/volumes/` in the paths of
    /// disks. A folder is absolute, or relative to the source. Defaults to a folder with that UUID or name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub datastores: BTreeMap<String, String>,
    /// The virtual machines to import, each by its key, its original name or its new name. Defaults to all.
    pub only: Vec<String>,
    /// The virtual machines to leave out, named in the same way.
    pub except: Vec<String>,
    /// The disks and interfaces to leave out, each as `VM/DEVICE`, or as `DEVICE` if one virtual machine is selected.
    /// `VM` is as in `only`. `DEVICE` is a name from the `devices` of a plan, such as `scsi0:3`, or a MAC address.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub without: Vec<String>,
    /// The new name, if there is only one virtual machine. Defaults to a form of the original name.
    pub name: Option<String>,
    /// New names, by key or by original name.
    pub names: BTreeMap<String, String>,
    /// The network to use for each named network of the source.
    pub networks: BTreeMap<String, String>,
    /// Networks for the first interfaces of each virtual machine, in order.
    pub interface_networks: Vec<String>,
    /// Number of copies of each disk. Defaults to $copies.
    pub copies: Option<u8>,
    /// Pool for the disks. Defaults to `$pool`.
    pub pool: Option<String>,
    /// Proceed even if the cluster could then no longer restart all virtual machines after a host failure.
    pub overcommit: bool,
    /// True to generate a new UUID and new MAC addresses, as the copy of another virtual machine needs.
    pub new_identity: bool,
    /// Tags for all new virtual machines.
    pub tags: Vec<String>,
    /// Settings that replace those of the source, such as less memory.
    pub settings: VmSettingsPatch,
    /// The bus for all disks. Defaults to that of each original.
    pub disk_bus: Option<DiskBus>,
    /// The model for all interfaces. Defaults to that of each original.
    pub interface_model: Option<InterfaceModel>,
    /// True to copy only the data below the newest VMware snapshot of each disk, while the originals may run. The new
    /// virtual machines stay `unfinished` until a request without it has copied the rest.
    #[serde(skip_serializing_if = "crate::defaults::is_unset")]
    pub warm: bool,
    /// True to add virtio drivers to each guest with `virt-v2v-in-place`, after a snapshot, and to move its disks and
    /// interfaces to virtio. This also applies to a virtual machine from an earlier import that has never run.
    #[serde(skip_serializing_if = "crate::defaults::is_unset")]
    pub prepare: bool,
    /// True to import virtual machines for which VMware has recorded no power-off. Their disks are damaged if they were
    /// copied while the guest ran. After a crash, they are like those after a power cut.
    #[serde(skip_serializing_if = "crate::defaults::is_unset")]
    pub accept_unclean: bool,
}

impl ImportVms {
    #[must_use]
    pub fn without_secrets(&self) -> Self {
        Self { password: None, ssh_key: None, ..self.clone() }
    }
}

/// The state of an import or of its plan, also while its task runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ImportReport {
    /// The selected virtual machines, in the order of their import. It is empty until the source has been searched.
    pub vms: Vec<ImportedVm>,
    /// The reason why the source as a whole cannot be used.
    pub error: Option<ApiError>,
    /// A sentence about the broken connection for which the task is waiting.
    pub interruption: Option<String>,
}

/// A virtual machine of a source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ImportedVm {
    /// The path of its description within the source, which is unique.
    pub key: String,
    /// Its name at the source.
    pub original_name: String,
    /// Its name in this cluster.
    pub name: String,
    /// The step that its import has reached.
    pub state: ImportState,
    /// The reason why it has failed, or its first obstacle.
    pub error: Option<ApiError>,
    /// All reasons why it was refused. If it runs, that comes last.
    #[serde(default)]
    pub obstacles: Vec<ApiError>,
    /// Sentences about things that do not stop the import, but may make it slow or make it fail.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// True if data that an earlier run has copied is kept.
    #[serde(default)]
    pub is_continued: bool,
    /// The virtual machine that is created; null if that is not known. The disks have sizes once they are checked.
    pub vm: Option<CreateVm>,
    /// Its disks and interfaces at the source.
    #[serde(default)]
    pub devices: Vec<SourceDevice>,
    /// The source's name for the network of each interface that is not left out.
    pub source_networks: Vec<String>,
    /// Changes to make in the guest, so that it boots and has a network on its new hardware.
    pub preparations: Vec<String>,
    /// The devices and settings that are not imported.
    pub left_out: Vec<String>,
    /// Sentences about the hardware that is replaced by another model.
    pub changed: Vec<String>,
    /// Sentences about the frames that the port filter will drop.
    pub filtered: Vec<String>,
    /// The disk that boots, by its name at the source, if that is not the first disk.
    pub boot_disk: Option<String>,
    /// Number of bytes that the import reads from the source.
    pub read_bytes: u64,
    /// The time for reading them at the rate of a short sample. Only a plan measures it.
    pub estimated_ms: Option<u64>,
    /// The time that the import took.
    pub elapsed_ms: Option<u64>,
    /// The progress of the current step.
    pub progress: Option<Progress>,
}

/// A disk or an interface of a virtual machine at its source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SourceDevice {
    /// The name by which `without` leaves it out, such as `scsi0:3`, `ethernet9` or `vdb`.
    pub name: String,
    /// The file of a disk, or the network of an interface.
    pub detail: String,
    /// True if the request leaves it out.
    pub is_left_out: bool,
}

/// The step that the import of a virtual machine has reached.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ImportState {
    /// Other virtual machines come first.
    #[default]
    Waiting,
    /// Its files and their checksums are being checked.
    Checking,
    /// Its disks are being copied.
    Copying,
    /// The plan has found no obstacle.
    Ready,
    /// The virtual machine was created.
    Imported,
    /// An earlier import has created it, and it stays as it is.
    AlreadyImported,
    /// A check has failed, and nothing was created.
    Refused,
    /// The copy has failed. Its error says whether the data is kept for another run.
    Failed,
    /// The task ended first. A cancellation removes the virtual machine, unless an earlier run has created it.
    Cancelled,
    /// A warm run has copied the data below its snapshot. The virtual machine cannot start before the last run.
    AwaitsLastRun,
    /// Its disks are complete, and its guest is being prepared.
    Preparing,
    /// It was imported, but its preparation has failed or was cancelled. Its disks return to their state after the copy.
    Unprepared,
}

/// A request for the SSH keys of an ESXi host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ScanSource {
    /// A source that starts with `esxi://`.
    pub source: String,
}

/// The SSH keys that a server presents. Nothing proves that it is the intended server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SourceKeys {
    /// The fingerprint for each type of key.
    pub fingerprints: BTreeMap<String, String>,
}

pub const IMPORT_VMS: Endpoint<(), Empty, ImportVms, Task> = Endpoint::post(
    "/v1/imports",
    Role::Admin,
    "Import virtual machines; the task fails at its end unless all of them are here",
)
.starts_task()
.harmless();
pub const PLAN_IMPORT: Endpoint<(), Empty, ImportVms, Task> = Endpoint::post(
    "/v1/import-plans",
    Role::Admin,
    "Make all checks of an import, and create nothing; the task succeeds even if virtual machines are refused",
)
.starts_task()
.harmless();
pub const IMPORT_REPORT: Endpoint<u64, Empty, Empty, ImportReport> = Endpoint::get(
    "/v1/imports/{task}",
    "Get the result for each virtual machine of an import or of its plan",
)
.require_role(Role::Admin);
pub const SCAN_SOURCE: Endpoint<(), Empty, ScanSource, SourceKeys> =
    Endpoint::post("/v1/import-fingerprints", Role::Admin, "Get the fingerprints of an ESXi host's SSH keys")
        .harmless();
