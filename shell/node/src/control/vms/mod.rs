//! Virtual machines on this host: the agent brings QEMU's processes in line with the map. It starts what the map gives this node, ends what
//! it does not give it any more, and tells control what ended. Which machine runs where is decided by the leader (holdfast-director);
//! that an earlier process cannot write any more is the storage's business.
//!
//! A process outlives the daemon. Nothing is started twice under one number, and nothing by a map that may be of before.

pub mod backend;
pub mod boots;
mod catalogue;
pub mod console;
mod devices;
mod fetch;
pub(super) mod guest_agent;
mod ha;
pub mod images;
mod isolation;
mod maintenance;
pub mod migration;
pub mod networks;
mod remote;
pub mod tasks;
pub mod view;

use super::{RETRY_DELAY, Shared, unix_seconds};
use holdfast_api::tasks::Progress;
use holdfast_cluster::{
    BootFrom, ClusterMap, Command, DesiredState, Format, HostCapabilities as Facts, Interface,
    MAX_VM_SATA_DISKS, NodeState, TaskId, Vm, VmDevice, VmDisk, VmExit, VmExitKind, slot,
};
use holdfast_qemu::{BridgeStatus, GuestInterface, Hypervisor, Process, Processes, UEFI_CODE};
use holdfast_types::{Growing, NodeId, ProcessId, VmId};
use holdfast_vm::{
    self as qemu, Boot, DeviceChange, Firmware, Launch, LaunchDisk, LaunchInterface, LaunchNetwork,
    Lifecycle, PauseReason, tap_name,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio::task::AbortHandle;
use tokio::time::timeout;

/// Processes are looked at at least so often: some change without telling anybody.
const RECONCILE_INTERVAL: Duration = Duration::from_secs(2);
/// How long a guest that was asked to shut down may take before it is asked again: some listen only once they are up.
const REQUEST_RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// Why a machine has ended whose host does not know its process: its power was cut.
pub const PROCESS_LOST: &str = "its host has none of it any more";
/// The first place of CD-ROMs, behind those of SATA disks.
const FIRST_CDROM: u8 = MAX_VM_SATA_DISKS as u8;
/// How long a guest may take to say its addresses. A later report has them.
const ADDRESS_TIMEOUT: Duration = Duration::from_millis(300);
/// How long a disk may take to grow under its guest.
const GROW_TIMEOUT: Duration = Duration::from_secs(10);
/// Between attempts to use a folder that cannot be used.
const DIRECTORY_RETRY_DELAY: Duration = Duration::from_secs(10);

/// The virtual machines of this host.
#[derive(Default)]
pub struct LocalVms {
    /// None before the host was looked at.
    processes: OnceLock<Arc<Processes>>,
    /// Processes with something under way.
    busy: Mutex<BTreeSet<u64>>,
    /// When guests were asked to shut down.
    last_request: Mutex<BTreeMap<u64, Instant>>,
    /// The sizes of their disks that processes know.
    sizes: Mutex<BTreeMap<u64, Vec<(u8, u64)>>>,
    /// Machines that may have been started elsewhere.
    isolated: isolation::IsolationTracker,
    /// This node's tasks that are under way, and how far they are.
    pub(super) progress: Mutex<BTreeMap<u64, Option<Progress>>>,
    /// Something has changed that no map tells.
    changed: Notify,
    /// What lets the file systems of guests go on again, by their processes.
    thaws: Mutex<BTreeMap<u64, AbortHandle>>,
    /// The bridges of this host; None before it was looked at.
    bridges: Mutex<Option<BridgeStatus>>,
}

impl LocalVms {
    /// A process of this host.
    pub fn process(&self, process: ProcessId) -> Option<Arc<Process>> {
        self.processes.get()?.get(process.0)
    }

    /// Every process of this host. None before it was looked at.
    pub fn all(&self) -> Option<Vec<Arc<Process>>> {
        self.processes.get().map(|processes| processes.all())
    }

    /// Takes note of the bridges that this host has.
    fn set_bridges(&self, found: BridgeStatus) {
        let mut known = self.bridges.lock().unwrap_or_else(|e| e.into_inner());
        if known.as_ref() != Some(&found) {
            *known = Some(found);
            self.changed.notify_one();
        }
    }

    /// Whether a guest is to be asked to shut down now; it is taken note of.
    fn may_send_request(&self, process: u64) -> bool {
        let mut asked = self.last_request.lock().unwrap_or_else(|e| e.into_inner());
        asked.retain(|_, at| at.elapsed() < REQUEST_RETRY_INTERVAL);
        let is_due = !asked.contains_key(&process);
        asked.entry(process).or_insert_with(Instant::now);
        is_due
    }

    /// Takes note that a task of this node begins. False: it did before.
    fn begin_task(&self, task: TaskId) -> bool {
        let mut under_way = self.progress.lock().unwrap_or_else(|e| e.into_inner());
        let is_new = !under_way.contains_key(&task.0);
        under_way.entry(task.0).or_default();
        is_new
    }

    /// How far a task of this node is.
    pub(super) fn set_progress(&self, task: TaskId, progress: Progress) {
        self.progress.lock().unwrap_or_else(|e| e.into_inner()).insert(task.0, Some(progress));
    }

    /// What every process does.
    pub(super) async fn report(&self) -> Vec<ProcessReport> {
        let report = async |process: Arc<Process>| {
            let state = ProcessState::from_life(&process.state().borrow());
            let number = process.launch().process;
            // An answer that comes too late is there for the next one who asks.
            let said = tokio::spawn(async move { process.addresses().await });
            let said = timeout(ADDRESS_TIMEOUT, said).await.ok().and_then(Result::ok);
            ProcessReport { process: number, state, interfaces: said.unwrap_or_default() }
        };
        futures::future::join_all(self.all().into_iter().flatten().map(report)).await
    }
}

/// What a node says of a process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ProcessReport {
    pub(super) process: u64,
    pub(super) state: ProcessState,
    /// The addresses of its guest, as that says.
    #[serde(default)]
    pub(super) interfaces: Vec<GuestInterface>,
}

/// What a process does.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ProcessState {
    Starting,
    Running,
    /// And why.
    Paused(String),
    Ending,
}

impl ProcessState {
    fn from_life(life: &Lifecycle) -> Self {
        use qemu::PauseReason as Why;
        match life {
            Lifecycle::Starting => ProcessState::Starting,
            Lifecycle::Running => ProcessState::Running,
            Lifecycle::Stopping(_) | Lifecycle::Ended(_) => ProcessState::Ending,
            Lifecycle::Paused(why) => ProcessState::Paused(
                match why {
                    Why::ByUs => "its host was cut off from the others, or it has just moved",
                    Why::IoError => "a disk failed a request, which is repeated when the machine goes on",
                    Why::Incoming => "its memory comes from another host",
                    Why::Outgoing => "its memory goes to another host",
                    Why::Asleep => "its guest sleeps",
                    Why::Other => "QEMU is busy with it",
                }
                .to_owned(),
            ),
        }
    }
}

/// Keeps this host's processes in line with the map.
pub async fn run(shared: Arc<Shared>) -> anyhow::Result<()> {
    let host = tokio::task::spawn_blocking(Hypervisor::detect).await?;
    let resets = boots::record_start(&shared);
    let processes = loop {
        match find_processes(&shared, &host).await {
            Ok(processes) => break processes,
            // Storage goes on without machines.
            Err(error) => {
                tracing::error!(%error, "the folder of virtual machines cannot be used; this host runs none");
                tokio::time::sleep(DIRECTORY_RETRY_DELAY).await;
            }
        }
    };
    // Nobody else sets it.
    let _ = shared.vms.processes.set(processes.clone());
    // An older map may give this node what runs elsewhere by now.
    shared.wait_for_newest_map().await;
    let mut maps = shared.control.map();
    loop {
        let map = maps.borrow_and_update().clone();
        let known = map.hosts.get(&shared.node);
        let facts = host_capabilities(&shared, &host, &resets, &map);
        if map.format >= Format::VMS && known.is_none_or(|known| **known != facts) {
            let command = Command::SetHostCapabilities { node: shared.node, facts: facts.into() };
            if let Err(error) = shared.control.propose(command).await {
                tracing::debug!(%error, "control does not know yet what this host has for virtual machines");
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
        reconcile(&shared, &processes, &map);
        tasks::start_assigned(&shared, &map);
        tokio::select! {
            changed = maps.changed() => changed?,
            () = shared.vms.changed.notified() => {}
            () = tokio::time::sleep(RECONCILE_INTERVAL) => {}
        }
    }
}

/// Opens the folder of the processes, and finds those of an earlier daemon.
async fn find_processes(shared: &Arc<Shared>, host: &Hypervisor) -> std::io::Result<Arc<Processes>> {
    let processes = Arc::new(Processes::open(shared.dir.vms(), host.clone())?);
    for process in processes.adopt().await? {
        watch_process(shared, &process);
        tokio::spawn(guest_agent::thaw_with_retries(process));
    }
    Ok(processes)
}

/// What this host has for virtual machines. Before its bridges were looked at they are as control knows them.
fn host_capabilities(shared: &Shared, host: &Hypervisor, resets: &[u64], map: &ClusterMap) -> Facts {
    let bridges = shared.vms.bridges.lock().unwrap_or_else(|e| e.into_inner()).clone();
    let BridgeStatus { bridges, missing } = bridges.unwrap_or_else(|| {
        let known = map.hosts.get(&shared.node).map(|known| Facts::clone(known)).unwrap_or_default();
        BridgeStatus { bridges: known.bridges, missing: known.bridge_errors }
    });
    Facts {
        cpus: host.cpus,
        memory_mib: u32::try_from(host.memory_mib).unwrap_or(u32::MAX),
        qemu: host.qemu.map(|version| version.to_string()).unwrap_or_default(),
        kvm: host.kvm,
        lacks: host
            .unavailable_reason()
            .or_else(|| boots::quarantine_reason(resets, unix_seconds().0))
            .unwrap_or_default(),
        // An earlier build does not know it, and has to come to the same map.
        processor: if map.format >= Format::MIGRATION { host.processor.clone() } else { String::new() },
        bridges,
        bridge_errors: missing,
        // The same.
        uefi: host.uefi && map.format >= Format::DEVICES,
    }
}

/// What a process of this host is for its machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ProcessRole {
    /// It has the machine's disks and its guest.
    Active,
    /// It has the disks, and the last of the guest's memory is on its way to it.
    Loading,
    /// The machine moves to it.
    Incoming,
    /// The machine has moved away from it, and may come back yet.
    Outgoing,
}

/// What is to be done with a process.
enum Action {
    Start(Box<Launch>),
    ShutDown(Arc<Process>),
    Stop(Arc<Process>),
    /// A disk has grown: these are the sizes of all, by their places.
    Grow(Arc<Process>, Vec<(u8, u64)>),
    /// A device comes or goes.
    ChangeDevice(Arc<Process>, DeviceChange),
    /// Control has to hear that a guest has let a device go.
    ReportDeviceDetached(VmDevice),
    /// Its machine may have been started elsewhere.
    Pause(Arc<Process>),
    /// A guest stands still for no reason any more.
    Resume(Arc<Process>),
    /// Control has to hear that a guest has come.
    ReportLoaded,
    /// Control has to hear that it ended.
    ReportExit(Arc<Process>),
    /// Control has to hear that there is none.
    ReportMissing,
    /// It ended, and nobody has to hear of it.
    Forget,
}

/// The processes that the map gives a host, with their machines.
fn assigned_processes(map: &ClusterMap, node: NodeId) -> BTreeMap<u64, (ProcessRole, &Vm)> {
    let mut given = BTreeMap::new();
    for vm in map.vms.values() {
        let Some(run) = vm.run else { continue };
        let (role, other) = if run.loading_memory {
            (ProcessRole::Loading, ProcessRole::Outgoing)
        } else {
            (ProcessRole::Active, ProcessRole::Incoming)
        };
        if run.node == node {
            given.insert(run.process.0, (role, &**vm));
        }
        if let Some(moving) = vm.migration.filter(|m| m.node == node && m.process != ProcessId::NOBODY) {
            given.insert(moving.process.0, (other, vm));
        }
    }
    given
}

/// What is to be done with a process that there is. None: nothing.
fn lifecycle_action(
    process: Arc<Process>,
    given: Option<(ProcessRole, &Vm)>,
    cut_off: &BTreeSet<VmId>,
    may_ask: impl Fn() -> bool,
) -> Option<Action> {
    let life = process.state().borrow().clone();
    let has_ended = life.exit_reason().is_some();
    let Some((role, vm)) = given else {
        // Another process has its machine's disks, or the machine is deleted.
        return Some(if has_ended { Action::Forget } else { Action::Stop(process) });
    };
    // Only we let a guest stand still without a word from its disks: for a migration, or as its host was cut off.
    let stands_still = matches!(life, Lifecycle::Paused(PauseReason::ByUs | PauseReason::Outgoing));
    let is_cut_off = cut_off.contains(&vm.id);
    match (vm.wanted, role) {
        _ if has_ended => Some(Action::ReportExit(process)),
        (DesiredState::Stopped, _) => Some(Action::Stop(process)),
        (_, ProcessRole::Active) if is_cut_off => {
            (life == Lifecycle::Running && may_ask()).then_some(Action::Pause(process))
        }
        (_, ProcessRole::Active) if stands_still && vm.migration.is_none() => Some(Action::Resume(process)),
        (_, ProcessRole::Loading) if stands_still => Some(Action::ReportLoaded),
        (DesiredState::ShutDown, ProcessRole::Active) if may_ask() => Some(Action::ShutDown(process)),
        _ => None,
    }
}

/// What is to be done so that a guest has the devices that its machine has by now, in their sizes.
fn device_action(
    shared: &Shared,
    map: &ClusterMap,
    process: &Arc<Process>,
    role: ProcessRole,
    vm: &Vm,
) -> Option<Action> {
    if role != ProcessRole::Active
        || vm.migration.is_some()
        || *process.state().borrow() != Lifecycle::Running
    {
        return None;
    }
    let has = process.launch();
    if let Some(change) = DeviceChange::next(&has, &launch(shared, map, vm, role)) {
        return Some(Action::ChangeDevice(process.clone(), change));
    }
    if let Some(gone) = devices::find_detached(vm, &has) {
        return Some(Action::ReportDeviceDetached(gone));
    }
    let size = |(position, disk): (usize, &Growing<VmDisk>)| {
        let size = map.volumes.get(&disk.volume).map_or(0, |volume| volume.size);
        (slot(disk.place, position), size)
    };
    let sizes: Vec<(u8, u64)> = vm.definition.disks.iter().enumerate().map(size).collect();
    let known = shared.vms.sizes.lock().unwrap_or_else(|e| e.into_inner());
    let is_known = known.get(&has.process) == Some(&sizes);
    (!is_known).then(|| Action::Grow(process.clone(), sizes))
}

fn reconcile(shared: &Arc<Shared>, processes: &Arc<Processes>, map: &ClusterMap) {
    let mut given = assigned_processes(map, shared.node);
    let cut_off = shared.vms.isolated.vms_to_pause(shared, map);
    let mut all: Vec<(u64, Option<VmId>, Action)> = Vec::new();
    for process in processes.all() {
        let number = process.launch().process;
        let given = given.remove(&number);
        let change = given.and_then(|(role, vm)| device_action(shared, map, &process, role, vm));
        let next = lifecycle_action(process, given, &cut_off, || shared.vms.may_send_request(number));
        all.extend(next.or(change).map(|next| (number, given.map(|(_, vm)| vm.id), next)));
    }
    for (number, (role, vm)) in given {
        let next = match role {
            ProcessRole::Active | ProcessRole::Incoming => {
                Action::Start(Box::new(launch(shared, map, vm, role)))
            }
            // Its guest was here, and nowhere else.
            ProcessRole::Loading | ProcessRole::Outgoing => Action::ReportMissing,
        };
        all.push((number, Some(vm.id), next));
    }
    for (number, vm, next) in all {
        let is_free = shared.vms.busy.lock().unwrap_or_else(|e| e.into_inner()).insert(number);
        if is_free {
            let (shared, processes) = (shared.clone(), processes.clone());
            tokio::spawn(async move {
                execute(&shared, &processes, number, vm, next).await;
                shared.vms.busy.lock().unwrap_or_else(|e| e.into_inner()).remove(&number);
                shared.vms.changed.notify_one();
            });
        }
    }
}

async fn execute(shared: &Arc<Shared>, processes: &Processes, number: u64, vm: Option<VmId>, next: Action) {
    match next {
        Action::Start(launch) => {
            let name = launch.name.clone();
            if wait_if_host_shutting_down(shared).await {
                report_exit(shared, vm, number, &name, VmExitKind::Stopped, "its host goes down".into())
                    .await;
                return;
            }
            tracing::info!(vm = name, process = number, "a virtual machine starts");
            match processes.start(*launch).await {
                Ok(process) => watch_process(shared, &process),
                Err(error) => {
                    report_exit(shared, vm, number, &name, VmExitKind::Refused, error.to_string()).await;
                }
            }
        }
        Action::ShutDown(process) => {
            let name = &process.launch().name;
            if let Err(error) = process.shutdown().await {
                tracing::warn!(vm = name, %error, "a guest cannot be asked to shut down");
            }
        }
        Action::Stop(process) => {
            process.stop().await;
        }
        Action::Grow(process, sizes) => {
            let launch = process.launch();
            let size = |disk: &LaunchDisk| sizes.iter().find(|(slot, _)| !disk.cdrom && *slot == disk.slot);
            for (disk, (_, size)) in launch.disks.iter().filter_map(|disk| Some((disk, size(disk)?))) {
                match timeout(GROW_TIMEOUT, process.grow(disk, *size)).await {
                    Ok(Ok(())) => {}
                    // It is tried again: its disks may not answer.
                    Err(_) => return,
                    Ok(Err(error)) => {
                        let vm = &launch.name;
                        return tracing::warn!(vm, %error, "a guest does not see that its disk has grown");
                    }
                }
            }
            shared.vms.sizes.lock().unwrap_or_else(|e| e.into_inner()).insert(number, sizes);
        }
        Action::ChangeDevice(process, change) => devices::hotplug(processes, &process, &change).await,
        Action::ReportDeviceDetached(device) => {
            if let Some(vm) = vm {
                devices::report_detached(shared, vm, device, ProcessId(number)).await;
            }
        }
        Action::Pause(process) => {
            shared.events.vm_paused(&process.launch().name);
            // Its disks owe it answers, and QEMU waits for them. The guest stands still by then.
            let _ = timeout(RECONCILE_INTERVAL, process.pause()).await;
        }
        Action::Resume(process) => {
            // By the map that this node has so far another host may not have started it yet.
            let map = shared.wait_for_newest_map().await;
            let run = vm.and_then(|vm| map.vms.get(&vm)?.run);
            if run.is_some_and(|run| run.process.0 == number) {
                // One that has to wait for its disks is told again.
                let _ = timeout(RECONCILE_INTERVAL, process.cancel_migration()).await;
            }
        }
        Action::ReportLoaded => {
            if let Some(vm) = vm {
                migration::report_loaded(shared, vm, ProcessId(number)).await;
            }
        }
        Action::ReportMissing => {
            let name = vm.and_then(|vm| Some(shared.map().vms.get(&vm)?.name.clone())).unwrap_or_default();
            report_exit(shared, vm, number, &name, VmExitKind::Crashed, PROCESS_LOST.into()).await;
        }
        Action::ReportExit(process) => {
            let Some(ending) = process.state().borrow().exit_reason().cloned() else { return };
            let how = match ending {
                qemu::ExitReason::Stopped => VmExitKind::Stopped,
                qemu::ExitReason::ShutDownByGuest => VmExitKind::ShutDown,
                qemu::ExitReason::GuestPanicked | qemu::ExitReason::Crashed { .. } => VmExitKind::Crashed,
            };
            let name = process.launch().name.clone();
            wait_if_host_shutting_down(shared).await;
            if report_exit(shared, vm, number, &name, how, ending.to_string()).await {
                forget(shared, processes, number).await;
            }
        }
        Action::Forget => forget(shared, processes, number).await,
    }
}

/// Whether this host goes down. Then it comes back once control starts nothing here any more: a machine that ended with its host
/// would be given to that very host again before. So another host goes on with it while this daemon stops; where there is none,
/// the next daemon tells what ended.
async fn wait_if_host_shutting_down(shared: &Shared) -> bool {
    let mut maps = shared.control.map();
    let is_up = |map: &ClusterMap| map.nodes.get(&shared.node).is_some_and(|n| n.state == NodeState::Up);
    while holdfast_qemu::is_host_shutting_down().await {
        if timeout(RECONCILE_INTERVAL, maps.wait_for(|map| !is_up(map))).await.is_ok() {
            return true;
        }
    }
    false
}

async fn forget(shared: &Shared, processes: &Processes, number: u64) {
    shared.vms.sizes.lock().unwrap_or_else(|e| e.into_inner()).remove(&number);
    if let Err(error) = processes.forget(number).await {
        tracing::warn!(process = number, %error, "what is left of a process stays");
    }
}

/// Tells control that a process has ended. False: it did not hear.
async fn report_exit(
    shared: &Shared,
    vm: Option<VmId>,
    process: u64,
    name: &str,
    ending: VmExitKind,
    why: String,
) -> bool {
    let Some(vm) = vm else { return true };
    // Of the other process of a migration its task tells.
    let run = shared.map().vms.get(&vm).and_then(|vm| vm.run);
    if run.is_some_and(|run| run.process.0 == process && !run.loading_memory) {
        let pid = shared.vms.process(ProcessId(process)).and_then(|process| process.pid());
        shared.events.vm_ended(name, ending, &why, pid);
    }
    let ended = VmExit { ending, why, node: shared.node, at: unix_seconds(), crashes: 0 };
    let command = Command::VmEnded { vm, process: ProcessId(process), ended: ended.into() };
    match shared.propose_until_done(command).await {
        Ok(_) => {
            // By the map that this node has so far the process would be started again.
            shared.wait_for_newest_map().await;
            true
        }
        Err(error) => {
            tracing::warn!(vm = name, %error, "control does not take that a machine has ended");
            false
        }
    }
}

/// Looks at everything anew whenever a process changes its state.
fn watch_process(shared: &Arc<Shared>, process: &Arc<Process>) {
    let (shared, mut state) = (Arc::downgrade(shared), process.state());
    tokio::spawn(async move {
        while state.changed().await.is_ok() {
            let Some(shared) = shared.upgrade() else { return };
            shared.vms.changed.notify_one();
        }
    });
}

/// What is booted from, one device after the other. None: the disks in their order, the CD-ROMs last.
fn boot_order(from: &[BootFrom], disks: &[LaunchDisk], interfaces: usize) -> Vec<Boot> {
    let disks = |cdrom| (0..disks.len()).filter(move |n| disks[*n].cdrom == cdrom).map(Boot::Disk);
    let devices = |from: &BootFrom| match from {
        BootFrom::Disk => disks(false).collect::<Vec<_>>(),
        BootFrom::Cdrom => disks(true).collect(),
        BootFrom::Network => (0..interfaces).map(Boot::Interface).collect(),
    };
    from.iter().flat_map(devices).collect()
}

/// What a machine's process is started with.
fn launch(shared: &Shared, map: &ClusterMap, vm: &Vm, role: ProcessRole) -> Launch {
    let comes = vm.migration.filter(|_| role == ProcessRole::Incoming).map(|moving| moving.process);
    // A generation is the process's own number where it starts a guest. One that comes brings its memory, and what is in that.
    let process = comes.or(vm.run.map(|run| run.process)).unwrap_or_default().0;
    let volume = |id| map.volumes.get(&id).map(|v| v.name.clone()).unwrap_or_default();
    // What is to go has been taken out by whoever starts a guest; one that moves still has it.
    let stays = |leaves: bool| !leaves || role == ProcessRole::Incoming;
    let disk = |(position, disk): (usize, &Growing<VmDisk>)| LaunchDisk {
        slot: slot(disk.place, position),
        export: format!("{}@{}.{process}", volume(disk.volume), vm.name),
        serial: format!("vol{}", disk.volume),
        read_only: disk.read_only,
        // The kernels of cloud images have no drivers for CD-ROMs: their seed is a disk.
        cdrom: false,
        sata: disk.sata,
    };
    // An image is nobody's: whoever comes without a name may read it.
    let cdrom = |(position, image): (usize, &String)| LaunchDisk {
        slot: FIRST_CDROM + position as u8,
        export: map.images.get(image).map(|image| volume(image.volume)).unwrap_or_default(),
        serial: format!("cdrom{position}"),
        read_only: true,
        cdrom: true,
        sata: false,
    };
    let definition = &*vm.definition;
    let disks = definition.disks.iter().enumerate().filter(|(_, disk)| stays(disk.detaching)).map(disk);
    let disks: Vec<LaunchDisk> = disks.chain(definition.cdroms.iter().enumerate().map(cdrom)).collect();
    let is_open = shared.vms.processes.get().is_some_and(|processes| processes.host().guards_loopback);
    let interface = |(position, interface): (usize, &Growing<Interface>)| {
        let slot = slot(interface.place, position);
        let network = match map.networks.get(&interface.network) {
            Some(network) => {
                LaunchNetwork::Tap { name: tap_name(process, slot), bridge: network.bridge.clone() }
            }
            None => LaunchNetwork::User { is_open },
        };
        LaunchInterface { slot, mac: interface.mac, network, e1000e: interface.e1000e }
    };
    let interfaces =
        definition.interfaces.iter().enumerate().filter(|(_, i)| stays(i.detaching)).map(interface);
    let interfaces: Vec<LaunchInterface> = interfaces.collect();
    Launch {
        name: vm.name.clone(),
        uuid: vm.uuid,
        process,
        generation: process,
        cpus: definition.cpus,
        memory_mib: definition.memory_mib,
        firmware: match definition.uefi {
            None => Firmware::Bios,
            Some(variables) => {
                let variables = format!("{}@{}.{process}", volume(variables), vm.name);
                Firmware::Uefi { code: UEFI_CODE.into(), variables }
            }
        },
        machine: if vm.hardware.is_empty() { String::new() } else { format!("pc-q35-{}", vm.hardware) },
        boot: boot_order(&definition.boot, &disks, interfaces.len()),
        disks,
        interfaces,
        incoming: comes.is_some(),
        kvm: map.hosts.get(&shared.node).is_some_and(|host| host.kvm),
    }
}
