//! The VM agent, which reconciles this host's QEMU processes with the cluster map.
//!
//! The agent starts the processes that the map assigns to this node, stops all others, and reports exits to
//! the control plane. The leader decides where each VM runs (holdfast-director). The storage layer ensures
//! that an earlier process can no longer write.
//!
//! QEMU processes outlive the daemon. A process ID is never started twice, and never on the basis of a
//! possibly stale map.

pub mod backend;
pub(super) mod blueprint;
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

/// Maximum interval between comparisons of the QEMU processes with the cluster map. Polling is needed because
/// some process changes send no notification.
const RECONCILE_INTERVAL: Duration = Duration::from_secs(2);
/// Interval between repeated shutdown or pause requests to a guest. Some guests ignore a shutdown request
/// while they boot.
const REQUEST_RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// Exit reason for a VM whose host has no record of its process, as after a power cut.
pub const PROCESS_LOST: &str = "its process no longer exists on its host";
/// Slot of the first CD-ROM, after the slots of the SATA disks.
const FIRST_CDROM: u8 = MAX_VM_SATA_DISKS as u8;
/// Timeout for a guest to report its network addresses. Addresses that arrive too late appear in a later
/// `ProcessReport`.
const ADDRESS_TIMEOUT: Duration = Duration::from_millis(300);
/// Timeout for resizing a disk of a running guest.
const GROW_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay between attempts to open an unusable VM directory.
const DIRECTORY_RETRY_DELAY: Duration = Duration::from_secs(10);

/// The agent's state for the VMs on this host.
#[derive(Default)]
pub struct LocalVms {
    /// The QEMU processes. Unset until the daemon has scanned the host for running VMs at startup.
    processes: OnceLock<Arc<Processes>>,
    /// IDs of the processes with an action in progress.
    busy: Mutex<BTreeSet<u64>>,
    /// Time of the last shutdown or pause request, by process ID.
    last_request: Mutex<BTreeMap<u64, Instant>>,
    /// The disk sizes last sent to each QEMU process, as `(slot, bytes)` by process ID.
    sizes: Mutex<BTreeMap<u64, Vec<(u8, u64)>>>,
    /// Tracker of the local VMs that another host may restart because this host is cut off.
    isolated: isolation::IsolationTracker,
    /// Progress of this node's running tasks, by task ID.
    pub(super) progress: Mutex<BTreeMap<u64, Option<Progress>>>,
    /// Signal that wakes the VM agent after local changes that do not appear in the cluster map.
    changed: Notify,
    /// Timers that thaw frozen guest file systems, by process ID.
    thaws: Mutex<BTreeMap<u64, AbortHandle>>,
    /// The bridges on this host. `None` before the first scan.
    bridges: Mutex<Option<BridgeStatus>>,
}

impl LocalVms {
    pub fn process(&self, process: ProcessId) -> Option<Arc<Process>> {
        self.processes.get()?.get(process.0)
    }

    /// Returns all VM processes on this host, or `None` until the daemon has scanned for them at startup.
    pub fn all(&self) -> Option<Vec<Arc<Process>>> {
        self.processes.get().map(|processes| processes.all())
    }

    /// Stores the host's bridges, and wakes the agent if they changed.
    fn set_bridges(&self, found: BridgeStatus) {
        let mut known = self.bridges.lock().unwrap_or_else(|e| e.into_inner());
        if known.as_ref() != Some(&found) {
            *known = Some(found);
            self.changed.notify_one();
        }
    }

    /// Rate-limits shutdown and pause requests. Returns true at most once per `REQUEST_RETRY_INTERVAL` for
    /// each process.
    fn may_send_request(&self, process: u64) -> bool {
        let mut asked = self.last_request.lock().unwrap_or_else(|e| e.into_inner());
        asked.retain(|_, at| at.elapsed() < REQUEST_RETRY_INTERVAL);
        let is_due = !asked.contains_key(&process);
        asked.entry(process).or_insert_with(Instant::now);
        is_due
    }

    /// Marks a task as running. Returns false if it is already running.
    fn begin_task(&self, task: TaskId) -> bool {
        let mut under_way = self.progress.lock().unwrap_or_else(|e| e.into_inner());
        let is_new = !under_way.contains_key(&task.0);
        under_way.entry(task.0).or_default();
        is_new
    }

    /// Updates the progress of one of this node's tasks.
    pub(super) fn set_progress(&self, task: TaskId, progress: Progress) {
        self.progress.lock().unwrap_or_else(|e| e.into_inner()).insert(task.0, Some(progress));
    }

    /// Returns the state and guest addresses of every process.
    pub(super) async fn report(&self) -> Vec<ProcessReport> {
        // An async closure here crashes incremental builds with Rust 1.95.
        let report = |process: Arc<Process>| async move {
            let state = ProcessState::from_life(&process.state().borrow());
            let number = process.launch().process;
            // Spawn the query so that it outlives the timeout. A late reply is then available for the next
            // report.
            let said = tokio::spawn(async move { process.addresses().await });
            let said = timeout(ADDRESS_TIMEOUT, said).await.ok().and_then(Result::ok);
            ProcessReport { process: number, state, interfaces: said.unwrap_or_default() }
        };
        futures::future::join_all(self.all().into_iter().flatten().map(report)).await
    }
}

/// A node's report about one VM process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessReport {
    pub process: u64,
    pub state: ProcessState,
    /// The network addresses that the guest reports.
    #[serde(default)]
    pub interfaces: Vec<GuestInterface>,
}

/// The run state of a VM process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProcessState {
    Starting,
    Running,
    /// Paused for the given reason.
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
                    Why::ByUs => "its node lost contact with the majority, or the VM has just migrated",
                    Why::IoError => "a disk request failed; it is retried when the VM resumes",
                    Why::Incoming => "migrating from another node",
                    Why::Outgoing => "migrating to another node",
                    Why::Asleep => "the guest is suspended",
                    Why::Other => "paused by QEMU",
                }
                .to_owned(),
            ),
        }
    }
}

/// Reconciles this host's VM processes with the cluster map until the node stops.
pub async fn run(shared: Arc<Shared>) -> anyhow::Result<()> {
    let host = tokio::task::spawn_blocking(Hypervisor::detect).await?;
    let resets = boots::record_start(&shared);
    let processes = loop {
        match find_processes(&shared, &host).await {
            Ok(processes) => break processes,
            // Retry instead of stopping the daemon, because the node can serve storage without running VMs.
            Err(error) => {
                tracing::error!(%error, "cannot use the VM directory; this host cannot run VMs");
                tokio::time::sleep(DIRECTORY_RETRY_DELAY).await;
            }
        }
    };
    // Only this task sets the value, so the call cannot fail.
    let _ = shared.vms.processes.set(processes.clone());
    // Wait for the latest map before starting any VM. A stale map may assign this node a VM that already runs
    // elsewhere.
    shared.wait_for_newest_map().await;
    let mut maps = shared.control.map();
    loop {
        let map = maps.borrow_and_update().clone();
        let known = map.hosts.get(&shared.node);
        let facts = host_capabilities(&shared, &host, &resets, &map);
        if map.format >= Format::VMS && known.is_none_or(|known| **known != facts) {
            let command = Command::SetHostCapabilities { node: shared.node, facts: facts.into() };
            if let Err(error) = shared.control.propose(command).await {
                tracing::debug!(%error, "cannot report this host's VM resources to the control plane yet");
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

/// Opens the VM directory and adopts the processes that an earlier daemon started.
async fn find_processes(shared: &Arc<Shared>, host: &Hypervisor) -> std::io::Result<Arc<Processes>> {
    let processes = Arc::new(Processes::open(shared.dir.vms(), host.clone(), shared.disk_sockets.clone())?);
    for process in processes.adopt().await? {
        watch_process(shared, &process);
        tokio::spawn(guest_agent::thaw_with_retries(process));
    }
    Ok(processes)
}

/// Returns this host's capabilities for running VMs. Before the first bridge scan, the bridges are taken from
/// the map.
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
        // Leave this field empty until the map's format shows that all nodes support it. Older versions do
        // not know the field, and all nodes must compute the same map.
        processor: if map.format >= Format::MIGRATION { host.processor.clone() } else { String::new() },
        bridges,
        bridge_errors: missing,
        // Report UEFI only once the map's format shows that all nodes know this field, so that they all
        // compute the same map.
        uefi: host.uefi && map.format >= Format::DEVICES,
    }
}

/// The role of a local process for its VM.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ProcessRole {
    /// The process holds the VM's disks and runs the guest.
    Active,
    /// Migration target after the switchover. The process has taken over the VM's disks and is receiving the
    /// rest of the guest's memory.
    Loading,
    /// Migration target that has not taken over the VM's disks yet.
    Incoming,
    /// Migration source that has handed the VM's disks over to the target. The VM may still fall back to this
    /// process.
    Outgoing,
}

/// The next action for a process.
enum Action {
    Start(Box<Launch>),
    ShutDown(Arc<Process>),
    Stop(Arc<Process>),
    /// Updates the guest's disk sizes. Lists all disks as `(slot, bytes)`.
    Grow(Arc<Process>, Vec<(u8, u64)>),
    /// Attaches or detaches a device.
    ChangeDevice(Arc<Process>, DeviceChange),
    /// Reports to the control plane that the guest has released a device.
    ReportDeviceDetached(VmDevice),
    /// Pauses the guest, because another host may have restarted the VM.
    Pause(Arc<Process>),
    /// Resumes a guest that no longer needs to be paused.
    Resume(Arc<Process>),
    /// Reports to the control plane that a migration target has received all of the guest's memory.
    ReportLoaded,
    /// Reports to the control plane that the process has exited.
    ReportExit(Arc<Process>),
    /// Reports to the control plane that the process does not exist.
    ReportMissing,
    /// Cleans up an exited process that needs no report.
    Forget,
}

/// Returns the processes that the map assigns to `node`, with their roles and VMs.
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

/// Returns the next lifecycle action for an existing process, if any.
fn lifecycle_action(
    process: Arc<Process>,
    given: Option<(ProcessRole, &Vm)>,
    cut_off: &BTreeSet<VmId>,
    may_ask: impl Fn() -> bool,
) -> Option<Action> {
    let life = process.state().borrow().clone();
    let has_ended = life.exit_reason().is_some();
    let Some((role, vm)) = given else {
        // Stop and clean up a process that the map no longer assigns to this node. Either another process has
        // taken over the VM's disks, or the VM was deleted.
        return Some(if has_ended { Action::Forget } else { Action::Stop(process) });
    };
    // Match only pauses that Holdfast caused, for a migration or an isolated host. Pauses due to I/O errors
    // do not count.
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

/// Returns the next action that makes a running guest's devices and disk sizes match the VM definition.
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
            // Report a process that vanished during a migration instead of starting it again. A new process
            // would lack the guest's memory.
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
            if wait_if_host_shutting_down(shared).await {
                report_exit(shared, vm, number, VmExitKind::Stopped, "its host is shutting down".into())
                    .await;
                return;
            }
            tracing::info!(vm = launch.name, process = number, "starting a VM");
            match processes.start(*launch).await {
                Ok(process) => watch_process(shared, &process),
                Err(error) => {
                    report_exit(shared, vm, number, VmExitKind::Refused, error.to_string()).await;
                }
            }
        }
        Action::ShutDown(process) => {
            let name = &process.launch().name;
            if let Err(error) = process.shutdown().await {
                tracing::warn!(vm = name, %error, "cannot ask a guest to shut down");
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
                    // The resize timed out, perhaps because the disks are unresponsive. The next
                    // reconciliation retries.
                    Err(_) => return,
                    Ok(Err(error)) => {
                        let vm = &launch.name;
                        return tracing::warn!(vm, %error, "cannot notify a guest that its disk has grown");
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
            // QEMU waits for outstanding disk I/O before it replies. The guest is already paused by then, so
            // ignore the timeout.
            let _ = timeout(RECONCILE_INTERVAL, process.pause()).await;
        }
        Action::Resume(process) => {
            // Resume only if the latest map still assigns the VM to this process. The local map may not show
            // yet that another host has restarted the VM.
            let map = shared.wait_for_newest_map().await;
            let run = vm.and_then(|vm| map.vms.get(&vm)?.run);
            if run.is_some_and(|run| run.process.0 == number) {
                // `cancel_migration` also resumes a paused guest. If it times out because QEMU is waiting for
                // its disks, the next reconciliation retries.
                let _ = timeout(RECONCILE_INTERVAL, process.cancel_migration()).await;
            }
        }
        Action::ReportLoaded => {
            if let Some(vm) = vm {
                migration::report_loaded(shared, vm, ProcessId(number)).await;
            }
        }
        Action::ReportMissing => {
            report_exit(shared, vm, number, VmExitKind::Crashed, PROCESS_LOST.into()).await;
        }
        Action::ReportExit(process) => {
            let Some(ending) = process.state().borrow().exit_reason().cloned() else { return };
            let how = match ending {
                qemu::ExitReason::Stopped => VmExitKind::Stopped,
                qemu::ExitReason::ShutDownByGuest => VmExitKind::ShutDown,
                qemu::ExitReason::GuestPanicked | qemu::ExitReason::Crashed { .. } => VmExitKind::Crashed,
            };
            wait_if_host_shutting_down(shared).await;
            if report_exit(shared, vm, number, how, ending.to_string()).await {
                forget(shared, processes, number).await;
            }
        }
        Action::Forget => forget(shared, processes, number).await,
    }
}

/// Returns true if this host is shutting down. In that case, first waits until the control plane stops
/// placing VMs here.
///
/// Call this before reporting a VM's exit. Otherwise a VM that the host's shutdown terminated would be
/// assigned to the same host again. If there is no other host, the wait lasts until the daemon exits, and the
/// VM's exit is reported after the next start.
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
        tracing::warn!(process = number, %error, "cannot clean up after a VM process");
    }
}

/// Reports a process exit to the control plane. Returns false if the report is rejected.
async fn report_exit(
    shared: &Shared,
    vm: Option<VmId>,
    process: u64,
    ending: VmExitKind,
    why: String,
) -> bool {
    let Some(vm) = vm else { return true };
    // Log the exit only if this process ran the guest. A migrating VM has a second process, whose failure the
    // migration task reports.
    let (name, run) = shared.map().vms.get(&vm).map(|vm| (vm.name.clone(), vm.run)).unwrap_or_default();
    if run.is_some_and(|run| run.process.0 == process && !run.loading_memory) {
        let pid = shared.vms.process(ProcessId(process)).and_then(|process| process.pid());
        shared.events.vm_ended(&name, ending, &why, pid);
    }
    let ended = VmExit { ending, reason: why, node: shared.node, at: unix_seconds(), crashes: 0 };
    let command = Command::VmEnded { vm, process: ProcessId(process), ended: ended.into() };
    match shared.propose_until_done(command).await {
        Ok(_) => {
            // Wait until the local map shows the exit. With a stale map, the agent would start the process
            // again.
            shared.wait_for_newest_map().await;
            true
        }
        Err(error) => {
            tracing::warn!(vm = name, %error, "cannot report a VM's exit to the control plane");
            false
        }
    }
}

/// Wakes the agent whenever the process changes its state.
fn watch_process(shared: &Arc<Shared>, process: &Arc<Process>) {
    let (shared, mut state) = (Arc::downgrade(shared), process.state());
    tokio::spawn(async move {
        while state.changed().await.is_ok() {
            let Some(shared) = shared.upgrade() else { return };
            shared.vms.changed.notify_one();
        }
    });
}

/// Expands the boot order to individual devices. An empty result means the default: disks in order, then
/// CD-ROMs.
fn boot_order(from: &[BootFrom], disks: &[LaunchDisk], interfaces: usize) -> Vec<Boot> {
    let disks = |cdrom| (0..disks.len()).filter(move |n| disks[*n].cdrom == cdrom).map(Boot::Disk);
    let devices = |from: &BootFrom| match from {
        BootFrom::Disk => disks(false).collect::<Vec<_>>(),
        BootFrom::Cdrom => disks(true).collect(),
        BootFrom::Network => (0..interfaces).map(Boot::Interface).collect(),
    };
    from.iter().flat_map(devices).collect()
}

/// Builds the launch configuration for a VM's process.
fn launch(shared: &Shared, map: &ClusterMap, vm: &Vm, role: ProcessRole) -> Launch {
    let comes = vm.migration.filter(|_| role == ProcessRole::Incoming).map(|moving| moving.process);
    // Use the ID of the migration's target process if the guest is migrating here. A booting guest also
    // receives the process ID as `Launch::generation`. A migrating guest keeps the generation that it already
    // has in memory.
    let process = comes.or(vm.run.map(|run| run.process)).unwrap_or_default().0;
    let volume = |id| map.volumes.get(&id).map(|v| v.name.clone()).unwrap_or_default();
    // Omit devices that are being detached, unless this process is a migration target. The migrating guest
    // still has them.
    let stays = |leaves: bool| !leaves || role == ProcessRole::Incoming;
    let disk = |(position, disk): (usize, &Growing<VmDisk>)| LaunchDisk {
        slot: slot(disk.place, position),
        export: format!("{}@{}.{process}", volume(disk.volume), vm.name),
        serial: format!("vol{}", disk.volume),
        read_only: disk.read_only,
        // Attach even the cloud-init seed as a disk, because the kernels of cloud images have no CD-ROM
        // drivers.
        cdrom: false,
        sata: disk.sata,
    };
    // A CD-ROM image belongs to no VM, so its NBD export name lacks the `@vm.process` suffix that VM disks
    // have.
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
