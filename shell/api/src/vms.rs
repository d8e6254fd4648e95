//! API types and endpoints for VMs, including their consoles.

use crate::bin::Deleted;
use crate::danger::Danger;
use crate::device_settings::{ShownDiskSettings, ShownInterfaceSettings};
use crate::endpoint::{Empty, Endpoint, Role, Scope};
use crate::list::{List, ListQuery};
use crate::tasks::Task;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use holdfast_settings::{
    BootDevice, DiskBus, HOST_CPU, InterfaceModel, PHYSICAL_BLOCK_SIZES, QEMU_BLOCK_SIZE, VmSettings,
    VmSettingsPatch,
};

/// The current state of a virtual machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum VmState {
    /// The disks are being created.
    Creating,
    /// The virtual machine is not running and is not scheduled to start.
    #[default]
    Stopped,
    /// The virtual machine should run, but cannot start yet; its `reason` field gives the cause.
    Pending,
    /// The virtual machine's process is starting.
    Starting,
    /// The virtual machine is running.
    Running,
    /// The virtual CPUs are paused; the virtual machine's `reason` field gives the cause.
    Paused,
    /// The guest stands still, because its host cannot rule out that another one starts the virtual machine.
    Frozen,
    /// The guest has been asked to shut down.
    ShuttingDown,
    /// The guest has been asked to shut down, and the virtual machine starts again afterwards.
    Restarting,
    /// The host or QEMU does not respond, so the state is unknown. The virtual machine's `reason` field describes
    /// what happens next.
    Unknown,
    /// The disks have only a part of their data, and wait for another run of the import.
    Unfinished,
}

/// A virtual machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Vm {
    /// Name of the virtual machine.
    pub name: String,
    /// ID of the virtual machine.
    pub id: u64,
    /// Hardware UUID seen by the guest, as 32 hexadecimal digits.
    pub uuid: String,
    /// The same UUID in its usual form, with hyphens.
    #[serde(default)]
    pub canonical_uuid: String,
    /// Generation ID (`vmgenid`) seen by the guest. A rollback changes it; clones and restored backups get their own.
    pub generation_id: String,
    /// Tags, by which backup policies, rules and power actions select virtual machines. A tag has the form of a name.
    #[serde(default)]
    pub tags: Vec<String>,
    /// Free text for operators; empty if there is none.
    #[serde(default)]
    pub note: String,
    /// Its place in the start order.
    pub start_order: crate::start_order::StartOrder,
    /// Current state.
    pub state: VmState,
    /// True if the virtual machine is meant to run, whatever its current state is. A shutdown or a stop ends that.
    #[serde(default)]
    pub should_run: bool,
    /// True if it belongs to a task, such as a test restore or the cluster's test, and is deleted when that task ends.
    #[serde(default)]
    pub temporary: bool,
    /// The reason for the current state.
    pub reason: Option<String>,
    /// The host that runs the virtual machine.
    pub host: Option<u16>,
    /// The name of that host.
    pub host_name: Option<String>,
    /// Fencing generation, which increases with each start and migration. The virtual machine's disks reject
    /// writes from older generations.
    pub generation: u64,
    #[serde(flatten)]
    pub settings: VmSettings,
    /// The CPU model that the running guest sees.
    pub running_cpu: Option<String>,
    /// True if the guest runs without KVM, and therefore many times slower.
    #[serde(default)]
    pub emulated: bool,
    /// The image that the virtual machine was created from.
    pub image: Option<String>,
    /// Attached disks, in boot order.
    pub disks: Vec<VmDisk>,
    /// Estimated percentage of its data that has a copy on its host, including data shared with an image; null while it is off.
    pub local_data_percent: Option<u8>,
    /// True if the running guest does not have the images in `cdroms` yet.
    pub changing_cdroms: bool,
    /// Network interfaces.
    pub interfaces: Vec<VmInterface>,
    /// Settings that take effect at the next start, if they differ from the current ones.
    pub pending_config: Option<VmSettings>,
    /// True if a Windows guest gets its host's newest virtual hardware at its next start.
    #[serde(default)]
    pub upgrade_hardware: bool,
    /// ID of the task that creates the disks, while it is running.
    pub task: Option<u64>,
    /// Number of bytes of its disks whose data below all VMware snapshots is stored; null unless its import is unfinished.
    #[serde(default)]
    pub imported_bytes: Option<u64>,
    /// The host on which a pending virtual machine is about to start; null if it cannot start yet.
    pub starts_on: Option<u16>,
    /// True if a host has failed to start the virtual machine since it was last asked to run. `reason` says why.
    #[serde(default)]
    pub start_failed: bool,
    /// Destination host of a migration in progress.
    pub migration_target: Option<u16>,
    /// Details of the most recent stop.
    pub ended: Option<VmEnded>,
    /// Time of the last start; null while the virtual machine is off. A migration or a reset does not change it.
    pub started_ms: Option<u64>,
    /// Creation time.
    pub created_ms: u64,
    /// Revision for use with `If-Match`. Changes whenever the virtual machine's settings change.
    pub revision: String,
}

impl Vm {
    /// Returns true if the VM is pending because of an obstacle, such as a lack of memory.
    pub fn is_blocked(&self) -> bool {
        self.state == VmState::Pending && self.starts_on.is_none()
    }
}

/// A disk of a virtual machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VmDisk {
    /// Name of the backing volume.
    pub volume: String,
    /// Size in bytes.
    pub size: u64,
    /// The pool that stores the volume.
    #[serde(default)]
    pub pool: String,
    /// Configured number of copies.
    #[serde(default)]
    pub copies: u8,
    /// True for the small disk from which the guest reads its first-boot configuration. Holdfast has added it.
    #[serde(default)]
    pub cloud_init: bool,
    #[serde(flatten)]
    pub settings: ShownDiskSettings,
    /// The bus after the next start, if it differs.
    pub pending_bus: Option<DiskBus>,
    /// True if the guest boots from this disk after the next start, and has booted from another one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub pending_boot: bool,
    /// True if the running guest does not have the disk yet.
    pub attaching: bool,
    /// True if removal is pending. The disk is detached when the guest releases it or stops.
    pub detaching: bool,
    /// True if the volume goes to the recycle bin once it is detached.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub deleting: bool,
    /// True if deleting the virtual machine keeps the volume: it existed before or is `detaching`, and is not `deleting`.
    pub outlives_vm: bool,
    /// True if the running guest's disk does not have these limits yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub pending_limits: bool,
}

impl VmDisk {
    /// Returns the words that follow the disk's description while [`Self::pending_boot`] holds.
    pub fn pending_boot_text(&self) -> &'static str {
        if self.pending_boot { ", boots first from the next start" } else { "" }
    }

    /// Describes the limits, such as `at most 500 IOPS`. Returns `None` if the disk has none, and none is being removed.
    pub fn limits_text(&self) -> Option<String> {
        let limits = self.settings.limits_text();
        match self.pending_limits {
            true => Some(format!("{} (not in effect yet)", limits.as_deref().unwrap_or("no limit"))),
            false => limits,
        }
    }
}

/// A network interface of a virtual machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VmInterface {
    /// MAC address.
    pub mac: String,
    /// Network name. The built-in network `user` provides NAT behind the host's address.
    pub network: String,
    #[serde(flatten)]
    pub settings: ShownInterfaceSettings,
    /// The model after the next start, if it differs.
    pub pending_model: Option<InterfaceModel>,
    /// IP addresses, if a guest agent reports them.
    pub addresses: Vec<String>,
    /// The static address that cloud-init got for the first boot. The guest may have changed it since.
    pub static_address: Option<String>,
    /// Number of frames that the port's filter has dropped on the current host, by rule. A rule that can be lifted
    /// has the name of its allowance.
    #[serde(default)]
    pub dropped_frames: std::collections::BTreeMap<String, u64>,
    /// True if the running guest does not have the interface yet, or not with these settings.
    pub attaching: bool,
    /// True if removal is pending. The interface is detached when the guest releases it or stops.
    pub detaching: bool,
}

/// Details of how a virtual machine stopped.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VmEnded {
    /// Cause: `stopped`, `shut-down` (by the guest), `crashed`, `lost` (with its host), `refused` (failed to start),
    /// `cluster-shutdown`, or `forced-off` (too slow for that shutdown).
    pub cause: String,
    /// Further details of the cause.
    pub reason: String,
    /// The host on which the virtual machine stopped.
    pub host: u16,
    /// The name of that host.
    pub host_name: String,
    /// Time when the virtual machine stopped.
    pub at_ms: u64,
}

/// A request to create a virtual machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CreateVm {
    /// Name of the virtual machine.
    pub name: String,
    /// The image to create the first disk from. If omitted, `disks` defines all disks. A template also supplies its
    /// further disks, and the settings, interfaces, pools and copies that the request omits.
    #[serde(default)]
    pub image: Option<String>,
    #[serde(flatten)]
    pub settings: VmSettingsPatch,
    /// Bus of the disk created from the image. Defaults to $bus, or to SATA for Windows.
    #[serde(default, skip_serializing_if = "crate::defaults::is_unset")]
    pub disk_bus: Option<DiskBus>,
    /// Size in bytes of the disk created from the image. Defaults to the image's size.
    #[serde(default)]
    pub disk_size: Option<u64>,
    /// Copy the image instead of cloning it. An image in another pool, or with fewer copies, is always copied.
    #[serde(default)]
    pub full_copy: bool,
    /// Additional disks, or all disks if no image is given.
    #[serde(default)]
    pub disks: Vec<CreateDisk>,
    /// Hardware UUID seen by the guest. Generated if omitted.
    #[serde(default)]
    pub uuid: Option<String>,
    /// Number of copies of each disk. Defaults to $copies.
    #[serde(default)]
    pub copies: Option<u8>,
    /// Pool for the disks. Defaults to `$pool`.
    #[serde(default)]
    pub pool: Option<String>,
    /// Networks to attach, with one interface each.
    #[serde(default)]
    pub networks: Vec<String>,
    /// Interfaces in addition to those from `networks`. If omitted, and `networks` is empty, the virtual
    /// machine gets one interface on the built-in NAT network `user`.
    #[serde(default)]
    pub interfaces: Option<Vec<CreateInterface>>,
    /// Create the virtual machine without starting it.
    #[serde(default)]
    pub stopped: bool,
    /// Proceed even if the cluster could then no longer restart all virtual machines after a host failure.
    #[serde(default)]
    pub overcommit: bool,
    /// First-boot configuration for a guest with cloud-init.
    #[serde(default)]
    pub cloud_init: Option<CloudInit>,
    /// Tags, by which backup policies, rules and power actions select virtual machines. A tag has the form of a name.
    #[serde(default)]
    pub tags: Vec<String>,
    /// Free text for operators; empty if there is none.
    #[serde(default)]
    pub note: String,
}

/// A disk of a new virtual machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CreateDisk {
    /// Size in bytes. Defaults to the size of the disk imported from `source`.
    #[serde(default)]
    pub size: Option<u64>,
    /// File to import, on the host that receives the request. If omitted, the disk is empty.
    #[serde(default)]
    pub source: Option<String>,
    /// Format of `source`: `raw`, `qcow2`, `vmdk`, `vhdx` or `vpc`. If omitted, it is guessed from the content, which
    /// the guest of a raw disk controls.
    #[serde(default)]
    pub format: Option<String>,
    /// True if the guest must not write to the disk.
    #[serde(default)]
    pub read_only: bool,
    /// Rank in the boot order, lowest first. Disks without one follow in list order.
    #[serde(default)]
    pub boot_order: Option<u32>,
    /// The bus through which the guest sees the disk. Defaults to $bus, or to SATA for Windows.
    #[serde(default, skip_serializing_if = "crate::defaults::is_unset")]
    pub bus: Option<DiskBus>,
}

/// A new network interface for a virtual machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CreateInterface {
    /// The network to attach to.
    #[serde(default = "crate::defaults::network", skip_serializing_if = "crate::defaults::is_unset")]
    pub network: String,
    /// MAC address. Generated if omitted.
    #[serde(default)]
    pub mac: Option<String>,
    /// Network adapter model. Defaults to $model, or to e1000e when a virtual machine for Windows is created.
    #[serde(default, skip_serializing_if = "crate::defaults::is_unset")]
    pub model: Option<InterfaceModel>,
    /// True if the link is down, as if the cable were pulled.
    #[serde(default)]
    pub down: bool,
}

/// First-boot configuration for a guest with cloud-init. The guest always receives the virtual machine's name
/// as its host name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CloudInit {
    /// Name of the login user to create. The user gets the privileges of the image's default user.
    #[serde(default)]
    pub user: Option<String>,
    /// The user's public SSH keys.
    #[serde(default)]
    pub ssh_keys: Vec<String>,
    /// The user's password hash, as produced by `openssl passwd -6`.
    #[serde(default)]
    pub password_hash: Option<String>,
    /// Custom user-data, used instead of `user`, `ssh_keys` and `password_hash`. It may also be an Ignition
    /// configuration, a Talos machine configuration or a Windows answer file, which are recognised by their content.
    #[serde(default)]
    pub user_data: Option<String>,
    /// Static address of the first interface with its prefix length, such as `192.0.2.10/24`. If omitted, the guest
    /// uses DHCP.
    #[serde(default)]
    pub ip: Option<String>,
    /// Default gateway for the static address.
    #[serde(default)]
    pub gateway: Option<String>,
    /// Addresses of DNS servers.
    #[serde(default)]
    pub name_servers: Vec<String>,
}

/// Options for deleting a virtual machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DeleteVm {
    /// Delete the virtual machine even if it is running, its disks have other clients, or a host does not answer.
    #[serde(default)]
    pub force: bool,
    /// Delete permanently, without keeping anything in the bin.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub now: bool,
}

/// A request to live-migrate a virtual machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MigrateVm {
    /// Destination host, by ID or name. If omitted, the most suitable host is chosen.
    #[serde(default)]
    pub host: Option<String>,
}

/// A request to freeze the file systems of a guest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FreezeVm {
    /// Number of seconds after which the file systems thaw automatically, 1 to 60.
    #[serde(default = "crate::defaults::freeze_seconds", skip_serializing_if = "crate::defaults::is_unset")]
    pub seconds: u64,
}

/// A small picture of a virtual machine's screen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Thumbnail {
    /// A PNG file in base64. Neither side has more than 480 pixels.
    pub base64: String,
}

/// The result of freezing or thawing the file systems of a guest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Frozen {
    /// Number of file systems affected.
    pub file_systems: u64,
}

/// A power action on a virtual machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum VmAction {
    /// Start the virtual machine.
    Start,
    /// Ask the guest to shut down.
    Shutdown,
    /// Stop immediately, like cutting the power.
    Stop,
    /// Restart immediately, like pressing the reset button.
    Reset,
    /// Ask the guest to shut down, apply the pending changes, and start again.
    Restart,
}

/// A virtual machine after a power action.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct VmAfterAction {
    #[serde(flatten)]
    pub vm: Vm,
    /// Sentences that name the restarts which the request leaves without a host.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// A power action on several virtual machines. Nothing happens if a name or a tag matches none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ActOnVms {
    /// The action, which cannot be `reset`. A restart leaves out the virtual machines that are not running.
    pub action: VmAction,
    /// Names of virtual machines, or their IDs as `id:ID`.
    #[serde(default)]
    pub names: Vec<String>,
    /// Tags. The action also applies to each virtual machine that has one of them.
    #[serde(default)]
    pub tags: Vec<String>,
}

/// The result of a power action on several virtual machines.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SelectedVms {
    /// The selected virtual machines after the request, sorted by name.
    pub items: Vec<Vm>,
    /// Sentences that name the restarts which the request leaves without a host.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

impl VmAction {
    pub const ALL: [VmAction; 5] =
        [VmAction::Start, VmAction::Shutdown, VmAction::Stop, VmAction::Reset, VmAction::Restart];

    /// Returns the action's name, which is the last segment of its API path.
    pub const fn as_str(self) -> &'static str {
        match self {
            VmAction::Start => "start",
            VmAction::Shutdown => "shutdown",
            VmAction::Stop => "stop",
            VmAction::Reset => "reset",
            VmAction::Restart => "restart",
        }
    }
}

pub const VMS: Endpoint<(), ListQuery, Empty, List<Vm>> =
    Endpoint::get("/v1/vms", "List virtual machines, sorted by name").scoped(Scope::Filtered);
pub const VM: Endpoint<String, Empty, Empty, Vm> =
    Endpoint::get("/v1/vms/{vm}", "Get a virtual machine").scoped(Scope::Vm);
pub const CREATE_VM: Endpoint<(), Empty, CreateVm, Task> =
    Endpoint::post("/v1/vms", Role::Admin, "Create a virtual machine").dry_run().starts_task().harmless();
pub const DELETE_VM: Endpoint<String, DeleteVm, Empty, Deleted> = Endpoint::delete(
    "/v1/vms/{vm}",
    Role::Admin,
    "Move a virtual machine and its disks to the bin, or delete them",
)
.dry_run()
.dangerous(&[
    Danger::disruptive("If {vm} runs, it stops as in a power cut.").when("force"),
    Danger::irreversible("Virtual machine {vm} and its own disks are deleted permanently.").when("now"),
])
.scoped(Scope::Vm);
pub const START: Endpoint<String, Empty, Empty, VmAfterAction> =
    Endpoint::post("/v1/vms/{vm}/start", Role::Operator, "Start a virtual machine")
        .dry_run()
        .harmless()
        .scoped(Scope::Vm);
pub const SHUTDOWN: Endpoint<String, Empty, Empty, VmAfterAction> =
    Endpoint::post("/v1/vms/{vm}/shutdown", Role::Operator, "Ask the guest to shut down")
        .dry_run()
        .dangerous(&[Danger::disruptive(
            "The guest of {vm} shuts down. The VM stays off until you start it.",
        )])
        .scoped(Scope::Vm);
pub const STOP: Endpoint<String, Empty, Empty, VmAfterAction> = Endpoint::post(
    "/v1/vms/{vm}/stop",
    Role::Operator,
    "Stop a virtual machine immediately, like a power cut",
)
.dry_run()
.dangerous(&[Danger::disruptive(
    "Virtual machine {vm} stops as in a power cut, and its guest loses unsaved data.",
)])
.scoped(Scope::Vm);
pub const RESET: Endpoint<String, Empty, Empty, VmAfterAction> = Endpoint::post(
    "/v1/vms/{vm}/reset",
    Role::Operator,
    "Reset a virtual machine immediately, like the reset button",
)
.dangerous(&[Danger::disruptive("Virtual machine {vm} is reset at once, and its guest loses unsaved data.")])
.scoped(Scope::Vm);
pub const RESTART: Endpoint<String, Empty, Empty, VmAfterAction> = Endpoint::post(
    "/v1/vms/{vm}/restart",
    Role::Operator,
    "Shut the guest down, apply the pending changes, and start it again",
)
.dry_run()
.dangerous(&[Danger::disruptive("The guest of {vm} shuts down and starts again.")])
.scoped(Scope::Vm);
pub const ACT_ON_VMS: Endpoint<(), Empty, ActOnVms, SelectedVms> = Endpoint::post(
    "/v1/vm-actions",
    Role::Operator,
    "Start, shut down, stop or restart virtual machines by name or tag",
)
.dry_run()
.dangerous(&[
    Danger::disruptive("This cuts the power of the selected guests. They lose unsaved data.")
        .when_equal("action", "stop"),
    Danger::disruptive("The selected guests shut down.").when_equal("action", "shutdown"),
    Danger::disruptive("The selected guests shut down and start again.").when_equal("action", "restart"),
])
.scoped_with(Scope::Filtered, &["action", "names", "tags"]);
pub const MIGRATE_VM: Endpoint<String, Empty, MigrateVm, Task> =
    Endpoint::post("/v1/vms/{vm}/migrate", Role::Operator, "Live-migrate a virtual machine to another host")
        .dry_run()
        .starts_task()
        .harmless()
        .scoped_with(Scope::Vm, &["host"]);
pub const FREEZE_VM: Endpoint<String, Empty, FreezeVm, Frozen> =
    Endpoint::post("/v1/vms/{vm}/freeze", Role::Operator, "Flush and freeze the guest's file systems")
        .harmless()
        .scoped_with(Scope::Vm, &["seconds"]);
pub const THAW_VM: Endpoint<String, Empty, Empty, Frozen> =
    Endpoint::post("/v1/vms/{vm}/thaw", Role::Operator, "Thaw the guest's file systems")
        .harmless()
        .scoped(Scope::Vm);
pub const VM_CONSOLE: Endpoint<String, Empty, Empty, Empty> =
    Endpoint::get("/v1/vms/{vm}/console", "Connect to a virtual machine's serial console")
        .require_role(Role::Operator)
        .scoped(Scope::Vm);
pub const VM_SCREEN: Endpoint<String, Empty, Empty, Empty> = Endpoint::get(
    "/v1/vms/{vm}/screen",
    "Connect to a virtual machine's screen, keyboard and mouse over VNC (RFC 6143)",
)
.require_role(Role::Operator)
.scoped(Scope::Vm);
pub const VM_THUMBNAIL: Endpoint<String, Empty, Empty, Thumbnail> =
    Endpoint::get("/v1/vms/{vm}/thumbnail", "Get a small picture of a virtual machine's screen")
        .require_role(Role::Operator)
        .scoped(Scope::Vm);

pub const fn action_endpoint(action: VmAction) -> &'static Endpoint<String, Empty, Empty, VmAfterAction> {
    match action {
        VmAction::Start => &START,
        VmAction::Shutdown => &SHUTDOWN,
        VmAction::Stop => &STOP,
        VmAction::Reset => &RESET,
        VmAction::Restart => &RESTART,
    }
}
