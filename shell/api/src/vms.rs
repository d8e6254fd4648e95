//! Virtual machines: what there is of them, what can be asked of them, and their serial console.

use crate::backend::Answer;
use crate::client::Client;
use crate::console::Console;
use crate::endpoint::{Empty, Endpoint, Role, done};
use crate::error::ApiError;
use crate::list::{List, ListQuery};
use crate::routes::Routes;
use crate::tasks::Task;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What a virtual machine does now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum VmState {
    /// Its disks are being made.
    Creating,
    /// It does not run, and is not to.
    #[default]
    Stopped,
    /// It is to run, and waits for something: `reason` says what.
    Waiting,
    /// Its process begins.
    Starting,
    /// It runs.
    Running,
    /// Its processors stand still: `reason` says why.
    Paused,
    /// Its guest was asked to shut down.
    ShuttingDown,
    /// Its host does not answer: nobody knows whether it runs. `reason` says what becomes of it.
    Unknown,
}

/// A virtual machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Vm {
    /// Its name.
    pub name: String,
    /// Its number.
    pub id: u64,
    /// What its guest sees as the identity of its hardware.
    pub uuid: String,
    /// What it does.
    pub state: VmState,
    /// What it waits for, or why it does that.
    pub reason: Option<String>,
    /// The node that runs it.
    pub node: Option<u16>,
    /// Rises with each start and each move: the one under which it writes to its disks.
    pub generation: u64,
    /// Processors.
    pub cpus: u16,
    /// Memory in bytes.
    pub memory: u64,
    /// Whether it is started on another node when its own one fails.
    pub high_availability: bool,
    /// Where not all machines can run, those with more of it do.
    pub priority: u8,
    /// The image that it was made from.
    pub image: Option<String>,
    /// Whether it boots with UEFI, and not with a BIOS.
    pub uefi: bool,
    /// What it boots from, the first first.
    pub boot: Vec<BootDevice>,
    /// Its disks.
    pub disks: Vec<VmDisk>,
    /// The images that its guest sees as CD-ROMs.
    pub cdroms: Vec<String>,
    /// Its network interfaces.
    pub interfaces: Vec<VmInterface>,
    /// What it has from its next start on, if that is something else.
    pub next: Option<VmNext>,
    /// The task that still makes its disks.
    pub task: Option<u64>,
    /// The node that it is on its way to.
    pub migrates_to: Option<u16>,
    /// How it ended the last time.
    pub ended: Option<VmEnded>,
    /// When it was made.
    pub created_ms: u64,
    /// Another one once it was changed: what `If-Match` takes.
    #[serde(default)]
    pub revision: String,
}

/// Something that a virtual machine can boot from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum BootDevice {
    /// Its disks, in their order.
    Disk,
    /// Its CD-ROMs, in their order.
    Cdrom,
    /// Its networks, in their order.
    Network,
}

/// What a virtual machine has from its next start on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VmNext {
    /// Processors.
    pub cpus: u16,
    /// Memory in bytes.
    pub memory: u64,
    /// CD-ROMs.
    pub cdroms: Vec<String>,
    /// What it boots from.
    pub boot: Vec<BootDevice>,
}

/// What a guest sees a disk as.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum DiskBus {
    /// The fast one, for which the guest needs a driver.
    #[default]
    Virtio,
    /// One for which every guest has a driver.
    Sata,
}

/// What a guest sees a network interface as.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum InterfaceModel {
    /// The fast one, for which the guest needs a driver.
    #[default]
    Virtio,
    /// An Intel 82574, for which every guest has a driver.
    E1000e,
}

/// A disk of a virtual machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VmDisk {
    /// The volume.
    pub volume: String,
    /// Its size in bytes.
    pub size: u64,
    /// What the guest sees it as.
    pub bus: DiskBus,
    /// It goes as soon as the guest lets it, or has ended.
    pub leaves: bool,
}

/// A network interface of a virtual machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VmInterface {
    /// Its hardware address.
    pub mac: String,
    /// The network: `user` is the one behind the host's address.
    pub network: String,
    /// What the guest sees it as.
    pub model: InterfaceModel,
    /// Its IP addresses, if the guest has an agent that says them.
    pub addresses: Vec<String>,
    /// It goes as soon as the guest lets it, or has ended.
    pub leaves: bool,
}

/// How a virtual machine ended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VmEnded {
    /// `stopped`, `shut-down` by its guest, `crashed`, or `refused` to start.
    pub how: String,
    /// More of it.
    pub why: String,
    /// On which node.
    pub node: u16,
    /// When.
    pub at_ms: u64,
}

/// A request for a virtual machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CreateVm {
    /// Its name.
    pub name: String,
    /// The image that its first disk is made from; none when not given.
    #[serde(default)]
    pub image: String,
    /// Processors; 1 when not given.
    #[serde(default)]
    pub cpus: Option<u16>,
    /// Memory in bytes; 1 GiB when not given.
    #[serde(default)]
    pub memory: Option<u64>,
    /// The size of that disk in bytes; that of the image when not given.
    #[serde(default)]
    pub disk_size: Option<u64>,
    /// Its further disks; without an image, all of them.
    #[serde(default)]
    pub disks: Vec<CreateDisk>,
    /// Images that its guest sees as CD-ROMs.
    #[serde(default)]
    pub cdroms: Vec<String>,
    /// What it boots from, the first first; its disks and then its CD-ROMs when not given.
    #[serde(default)]
    pub boot: Vec<BootDevice>,
    /// Boot with UEFI, not with a BIOS.
    #[serde(default)]
    pub uefi: bool,
    /// What its guest sees as the identity of its hardware; a new one when not given.
    #[serde(default)]
    pub uuid: Option<String>,
    /// How many copies of its disk; 3, or as many as there are nodes, when not given.
    #[serde(default)]
    pub copies: Option<u8>,
    /// The pool; `default` when not given.
    #[serde(default)]
    pub pool: Option<String>,
    /// The networks that it is on, an interface for each.
    #[serde(default)]
    pub networks: Vec<String>,
    /// Further interfaces. One on `user` when neither these nor networks are given.
    #[serde(default)]
    pub interfaces: Vec<CreateInterface>,
    /// Leave it where it is, whatever becomes of its node.
    #[serde(default)]
    pub no_ha: bool,
    /// Make it, and do not start it.
    #[serde(default)]
    pub stopped: bool,
    /// Where not all machines can run, those with more of it do; they are also started first.
    #[serde(default)]
    pub priority: u8,
    /// Also where not all machines would find a place any more if a host died.
    #[serde(default)]
    pub overcommit: bool,
    /// What its guest is told when it boots first, if it has cloud-init.
    #[serde(default)]
    pub cloud_init: Option<CloudInit>,
}

/// A disk of a virtual machine that is made.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CreateDisk {
    /// Its size in bytes; that of its source when not given.
    #[serde(default)]
    pub size: Option<u64>,
    /// The file that it is made from, on the host of the node that is asked; it is empty when not given.
    #[serde(default)]
    pub source: Option<String>,
    /// What the guest sees it as.
    #[serde(default)]
    pub bus: DiskBus,
}

/// An interface of a virtual machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CreateInterface {
    /// The network that it is on.
    pub network: String,
    /// Its hardware address; a new one when not given.
    #[serde(default)]
    pub mac: Option<String>,
    /// What the guest sees it as.
    #[serde(default)]
    pub model: InterfaceModel,
}

/// What a guest with cloud-init is told when it boots first. It has the machine's name in any case.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CloudInit {
    /// Who may log in, with the rights of the image's own first user.
    #[serde(default)]
    pub user: Option<String>,
    /// That user's public SSH keys.
    #[serde(default)]
    pub ssh_keys: Vec<String>,
    /// That user's password, as `openssl passwd -6` hashes it.
    #[serde(default)]
    pub password_hash: Option<String>,
    /// Own user-data, in place of all that.
    #[serde(default)]
    pub user_data: Option<String>,
}

/// How a virtual machine is deleted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DeleteVm {
    /// Also one that runs.
    #[serde(default)]
    pub force: bool,
}

/// A request to have a virtual machine go on on another node while it runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MigrateVm {
    /// The node, by number or name; the best one when not given.
    #[serde(default)]
    pub node: Option<String>,
}

/// A request to have the file systems of a guest stand still.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FreezeVm {
    /// After so long they go on in any case, 1 to 60 s.
    pub seconds: u64,
}

/// File systems that stand still, or stood.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Frozen {
    /// How many.
    pub file_systems: u64,
}

/// What can be asked of a virtual machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum VmAction {
    /// To run.
    Start,
    /// Its guest to shut down.
    Shutdown,
    /// To end at once, as if its power were cut.
    Stop,
    /// To begin anew at once, as with the reset button.
    Reset,
}

impl VmAction {
    /// Every action.
    pub const ALL: [VmAction; 4] = [VmAction::Start, VmAction::Shutdown, VmAction::Stop, VmAction::Reset];

    /// Its word, with which its path ends.
    pub const fn as_str(self) -> &'static str {
        match self {
            VmAction::Start => "start",
            VmAction::Shutdown => "shutdown",
            VmAction::Stop => "stop",
            VmAction::Reset => "reset",
        }
    }
}

const VMS: Endpoint<(), ListQuery, Empty, List<Vm>> =
    Endpoint::get("/v1/vms", "Every virtual machine, by name");
const VM: Endpoint<String, Empty, Empty, Vm> = Endpoint::get("/v1/vms/{vm}", "One virtual machine");
const CREATE: Endpoint<(), Empty, CreateVm, Task> =
    Endpoint::post("/v1/vms", Role::Admin, "Make a virtual machine").dry_run().starts_task();
const DELETE: Endpoint<String, DeleteVm, Empty, Empty> =
    Endpoint::delete("/v1/vms/{vm}", Role::Admin, "Delete a virtual machine and its disks").if_match();
const START: Endpoint<String, Empty, Empty, Vm> =
    Endpoint::post("/v1/vms/{vm}/start", Role::Operator, "Have it run").dry_run();
const SHUTDOWN: Endpoint<String, Empty, Empty, Vm> =
    Endpoint::post("/v1/vms/{vm}/shutdown", Role::Operator, "Have its guest shut down").dry_run();
const STOP: Endpoint<String, Empty, Empty, Vm> =
    Endpoint::post("/v1/vms/{vm}/stop", Role::Operator, "End it at once, as if its power were cut").dry_run();
const RESET: Endpoint<String, Empty, Empty, Vm> =
    Endpoint::post("/v1/vms/{vm}/reset", Role::Operator, "Begin it anew at once, as with the reset button");
const MIGRATE: Endpoint<String, Empty, MigrateVm, Task> =
    Endpoint::post("/v1/vms/{vm}/migrate", Role::Operator, "Have it go on on another node, with its memory")
        .dry_run()
        .starts_task();
const FREEZE: Endpoint<String, Empty, FreezeVm, Frozen> = Endpoint::post(
    "/v1/vms/{vm}/freeze",
    Role::Operator,
    "Have the file systems of its guest write what they have and stand still",
);
const THAW: Endpoint<String, Empty, Empty, Frozen> =
    Endpoint::post("/v1/vms/{vm}/thaw", Role::Operator, "Let the file systems of its guest go on");
const CONSOLE: Endpoint<String, Empty, Empty, Empty> =
    Endpoint::get("/v1/vms/{vm}/console", "Its serial console").require_role(Role::Operator);
const SCREEN: Endpoint<String, Empty, Empty, Empty> =
    Endpoint::get("/v1/vms/{vm}/screen", "Its screen, keyboard and mouse, as VNC (RFC 6143)")
        .require_role(Role::Operator);

/// What a node can be asked about virtual machines.
pub trait Vms {
    /// Every virtual machine, by name.
    fn vms(&self, query: ListQuery) -> Answer<'_, List<Vm>>;
    /// One virtual machine.
    fn vm(&self, name: String) -> Answer<'_, Vm>;
    /// Makes a virtual machine with a disk of its own.
    fn create_vm(&self, request: CreateVm) -> Answer<'_, Task>;
    /// Deletes a virtual machine and its disks.
    fn delete_vm(&self, name: String, request: DeleteVm) -> Answer<'_, ()>;
    /// Has it do something.
    fn act_on_vm(&self, name: String, action: VmAction) -> Answer<'_, Vm>;
    /// Has it go on on another node, with its memory.
    fn migrate_vm(&self, name: String, request: MigrateVm) -> Answer<'_, Task>;
    /// Has the file systems of its guest write what they have and stand still, so that a copy of its disks is whole.
    fn freeze_vm(&self, name: String, request: FreezeVm) -> Answer<'_, Frozen>;
    /// Lets them go on.
    fn thaw_vm(&self, name: String) -> Answer<'_, Frozen>;
    /// Its serial console.
    fn vm_console(&self, name: String) -> Answer<'_, Console>;
    /// Its screen, keyboard and mouse, as VNC (RFC 6143).
    fn vm_screen(&self, name: String) -> Answer<'_, Console>;
}

const fn action_endpoint(action: VmAction) -> &'static Endpoint<String, Empty, Empty, Vm> {
    match action {
        VmAction::Start => &START,
        VmAction::Shutdown => &SHUTDOWN,
        VmAction::Stop => &STOP,
        VmAction::Reset => &RESET,
    }
}

pub(crate) fn routes(routes: Routes) -> Routes {
    let act = |routes: Routes, action| {
        routes
            .on(action_endpoint(action), move |ask| async move { ask.node.act_on_vm(ask.path, action).await })
    };
    VmAction::ALL
        .into_iter()
        .fold(routes, act)
        .on(&VMS, |ask| async move { ask.node.vms(ask.query).await })
        .on(&VM, |ask| async move { ask.node.vm(ask.path).await })
        .on(&CREATE, |ask| async move { ask.node.create_vm(ask.body).await })
        .on(&DELETE, |ask| async move { ask.node.delete_vm(ask.path, ask.query).await.map(done) })
        .on(&MIGRATE, |ask| async move { ask.node.migrate_vm(ask.path, ask.body).await })
        .on(&FREEZE, |ask| async move { ask.node.freeze_vm(ask.path, ask.body).await })
        .on(&THAW, |ask| async move { ask.node.thaw_vm(ask.path).await })
        .socket(&CONSOLE, |ask| async move { ask.node.vm_console(ask.path).await })
        .socket(&SCREEN, |ask| async move { ask.node.vm_screen(ask.path).await })
}

impl Client {
    /// See [`Vms::vms`]; all pages.
    pub async fn vms(&self) -> Result<Vec<Vm>, ApiError> {
        self.all_pages(&VMS).await
    }
    /// See [`Vms::vm`].
    pub async fn vm(&self, name: &str) -> Result<Vm, ApiError> {
        self.ask(&VM, name.into()).await
    }
    /// See [`Vms::create_vm`].
    pub async fn create_vm(&self, request: &CreateVm) -> Result<Task, ApiError> {
        self.send(&CREATE, (), request).await
    }
    /// See [`Vms::delete_vm`].
    pub async fn delete_vm(&self, name: &str, force: bool) -> Result<Empty, ApiError> {
        self.query(&DELETE, name.into(), &DeleteVm { force }).await
    }
    /// See [`Vms::act_on_vm`].
    pub async fn act_on_vm(&self, name: &str, action: VmAction) -> Result<Vm, ApiError> {
        self.ask(action_endpoint(action), name.into()).await
    }
    /// See [`Vms::migrate_vm`].
    pub async fn migrate_vm(&self, name: &str, request: &MigrateVm) -> Result<Task, ApiError> {
        self.send(&MIGRATE, name.into(), request).await
    }
    /// See [`Vms::freeze_vm`].
    pub async fn freeze_vm(&self, name: &str, request: &FreezeVm) -> Result<Frozen, ApiError> {
        self.send(&FREEZE, name.into(), request).await
    }
    /// See [`Vms::thaw_vm`].
    pub async fn thaw_vm(&self, name: &str) -> Result<Frozen, ApiError> {
        self.ask(&THAW, name.into()).await
    }
    /// See [`Vms::vm_console`].
    pub async fn vm_console(&self, name: &str) -> Result<Console, ApiError> {
        self.socket(&CONSOLE, name.into()).await
    }
    /// See [`Vms::vm_screen`].
    pub async fn vm_screen(&self, name: &str) -> Result<Console, ApiError> {
        self.socket(&SCREEN, name.into()).await
    }
}
