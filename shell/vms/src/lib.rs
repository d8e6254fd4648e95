//! The VMs of a host, with their images, their snapshots and their API. This module drives the VM agent (holdfast-agent),
//! which makes the QEMU processes match the cluster map.
//!
//! QEMU processes outlive the daemon. A restarted daemon adopts them before it plans anything.
#![forbid(unsafe_code)]

pub mod blueprint;
pub mod boots;
pub mod console;
pub mod deletions;
pub mod guest_agent;
pub mod handlers;
pub mod images;
pub mod imported;
pub mod isolation;
pub mod leases;
pub mod migration;
pub mod network_definitions;
pub mod networks;
mod remote;
pub mod shutdown;
pub mod snapshots;
mod steps;
pub mod thumbnail;
pub mod view;
pub mod watchdog;

use holdfast_agent::{Agent, HostFeatures, LocalProcess};
use holdfast_bridges::{BridgeStatus, Bridges, Drops};
use holdfast_cluster::{ClusterMap, Command, HostCapabilities as Facts, HostCommand, HostCpu};
use holdfast_consensus::blocking;
use holdfast_health::GuestState;
use holdfast_host::membership::raft_group::awaits_vote;
use holdfast_host::reports::{Plugged, ProcessReport, ProcessState};
use holdfast_host::rpc::host_requests;
use holdfast_host::{RETRY_DELAY, Shared, unix_seconds};
use holdfast_qemu::{CpuSupport, DiskSockets, Hypervisor, Process, Processes, SECURE_BOOT_CODE, UEFI_CODE};
use holdfast_types::{ProcessId, Time};
use holdfast_vm::{Launch, LaunchInterface};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

/// Timeout for a guest to report its network addresses. Addresses that arrive too late appear in a later
/// `ProcessReport`.
const ADDRESS_TIMEOUT: Duration = Duration::from_millis(300);
/// Time in which QEMU must accept a reset.
const RESET_TIMEOUT: Duration = Duration::from_secs(5);
/// Time for a renewal of the leases, which may have to start the watchdog.
const WATCHDOG_TIMEOUT: Duration = Duration::from_secs(3);
/// Interval between two checks of KVM, QEMU and the memory.
const HOST_INTERVAL: Duration = Duration::from_secs(15);
/// Delay between attempts to open an unusable VM directory.
const DIRECTORY_RETRY_DELAY: Duration = Duration::from_secs(10);

host_requests! {
    /// Resets a VM, like a hardware reset button.
    ResetVm { process: ProcessId } -> Result<(), String>;
}

/// The agent's state for the VMs on this host.
#[derive(Default)]
pub struct LocalVms {
    pub shutdown: Arc<shutdown::LocalShutdown>,
    /// Unset until the daemon has scanned the host for running VMs at startup.
    driver: OnceLock<Arc<Driver>>,
    /// Signal that wakes the VM agent after local changes that do not appear in the cluster map.
    changed: Notify,
    bridges: Arc<Bridges>,
    migrations: migration::Migrations,
    thumbnail_turn: Arc<tokio::sync::Mutex<()>>,
    renewals: watch::Sender<bool>,
    /// Signal that begins the next renewal of the leases at once.
    renew_now: Notify,
    /// The processes whose PIDs the last renewal has tried to send to the watchdog.
    watched: watch::Sender<BTreeSet<ProcessId>>,
    follows_clean_stop: watch::Sender<bool>,
    /// The processes that the watchdog has frozen.
    frozen: watch::Sender<BTreeSet<ProcessId>>,
}

/// The agent, and the processes on which its steps are executed.
struct Driver {
    agent: Mutex<Agent>,
    processes: Processes,
    began: Instant,
}

impl Driver {
    fn agent(&self) -> MutexGuard<'_, Agent> {
        self.agent.lock()
    }

    fn now(&self) -> Time {
        Time(u64::try_from(self.began.elapsed().as_nanos()).unwrap_or(u64::MAX))
    }

    /// Plans the next steps, and executes each in a task of its own.
    fn plan(self: &Arc<Self>, shared: &Arc<Shared>, vms: &Arc<LocalVms>) {
        let contact = leases::contact(shared);
        let observe = |process: &Arc<Process>| LocalProcess {
            is_tpm_stalled: process.is_tpm_stalled(),
            launch: process.launch(),
            life: process.state().borrow().clone(),
            is_unresponsive: process.is_unresponsive(),
            resets: process.resets(),
            removals: process.removals(),
        };

        // Lock the agent first. The map and the processes then show the effects of all finished steps.
        let mut agent = self.agent();
        let map = shared.map();
        let processes: Vec<LocalProcess> = self.processes.all().iter().map(observe).collect();

        for step in agent.plan(self.now(), &map, &processes, &contact) {
            let driver = self.clone();
            let shared = shared.clone();
            let vms = vms.clone();
            let map = map.clone();
            tokio::spawn(async move {
                let mut explained = step.clone();
                vms.shutdown.participant.lock().explain(step.process, &mut explained.action);
                let outcome = steps::execute(&shared, &vms, &driver, &map, &explained).await;
                driver.agent().finish(driver.now(), &step, outcome);
                vms.changed.notify_one();
            });
        }
    }
}

impl LocalVms {
    pub fn bridges(&self) -> Arc<Bridges> {
        self.bridges.clone()
    }

    pub fn process(&self, process: ProcessId) -> Option<Arc<Process>> {
        self.driver.get()?.processes.get(process.0)
    }

    /// Returns all VM processes on this host, or `None` until the daemon has scanned for them at startup.
    pub fn all(&self) -> Option<Vec<Arc<Process>>> {
        self.driver.get().map(|driver| driver.processes.all())
    }

    /// See [`holdfast_host::liveness::probes::Probed::renewals`].
    pub fn renewals(&self) -> watch::Receiver<bool> {
        self.renewals.subscribe()
    }

    /// See [`holdfast_director::Probes::follows_clean_stop`].
    pub fn follows_clean_stop(&self) -> watch::Receiver<bool> {
        self.follows_clean_stop.subscribe()
    }

    pub fn guest_state(&self, id: ProcessId) -> GuestState {
        let Some(process) = self.process(id) else { return GuestState::Down };
        let life = process.state().borrow().clone();
        GuestState::of(&life, self.holds_paused(id), process.is_unresponsive())
    }

    /// Returns true if the guest is paused or frozen, because another host may restart its VM.
    fn holds_paused(&self, process: ProcessId) -> bool {
        let is_frozen = self.frozen.borrow().contains(&process);
        is_frozen || self.driver.get().is_some_and(|driver| driver.agent().holds_paused(process))
    }

    /// Waits until a renewal has named this process to the watchdog. Returns false after a timeout.
    ///
    /// Nothing would freeze an unknown guest if the daemon died. A failed attempt counts too, so that a broken watchdog
    /// keeps no guest off. The heartbeats report that fault.
    async fn await_watchdog(&self, process: ProcessId) -> bool {
        let mut watched = self.watched.subscribe();
        if !watched.borrow().contains(&process) {
            self.renew_now.notify_one();
        }
        timeout(WATCHDOG_TIMEOUT, watched.wait_for(|all| all.contains(&process))).await.is_ok()
    }

    /// Resets a guest. If its QEMU does not answer, ends the process instead. The leader then starts a new one.
    pub async fn reset(&self, process: ProcessId) -> Result<(), String> {
        let process = self.process(process).ok_or("the VM has no process yet")?;
        if !process.is_unresponsive()
            && let Ok(answer) = timeout(RESET_TIMEOUT, process.reset()).await
        {
            return answer.map_err(|e| e.to_string());
        }
        process.stop().await;
        Ok(())
    }

    fn drops(&self, launch: &Launch) -> Vec<([u8; 6], Drops)> {
        launch
            .interfaces
            .iter()
            .filter_map(LaunchInterface::port)
            .map(|port| (port.mac, self.bridges.drops(&port.name)))
            .collect()
    }

    /// Returns the state and guest addresses of every process.
    pub async fn report(&self) -> Vec<ProcessReport> {
        // An async closure here crashes incremental builds with Rust 1.95.
        let report = |process: Arc<Process>| async move {
            let launch = process.launch();
            let is_held = self.holds_paused(ProcessId(launch.process));
            let state = ProcessState::from_life(&process.state().borrow(), is_held);
            // Spawn the query so that it outlives the timeout. A late reply is then available for the next
            // report.
            let said = tokio::spawn(async move { process.addresses().await });
            let said = timeout(ADDRESS_TIMEOUT, said).await.ok().and_then(Result::ok);
            let plugged = Plugged::of(&launch);
            ProcessReport {
                process: launch.process,
                state,
                interfaces: said.unwrap_or_default(),
                plugged,
                drops: self.drops(&launch),
            }
        };
        futures::future::join_all(self.all().into_iter().flatten().map(report)).await
    }
}

/// Reconciles this host's VM processes with the cluster map until the host stops. Calls `start_tasks` in each round,
/// because tasks must wait until the processes are adopted and old temporary files are gone.
pub async fn run(
    shared: Arc<Shared>,
    vms: Arc<LocalVms>,
    sockets: Arc<DiskSockets>,
    start_tasks: impl Fn(&Arc<ClusterMap>),
) -> anyhow::Result<()> {
    let (host, (resets, follows_clean_stop)) =
        tokio::join!(blocking(Hypervisor::detect), shared.with_dir(boots::record_start));
    vms.follows_clean_stop.send_replace(follows_clean_stop);

    let processes = loop {
        match find_processes(&shared, &vms, &sockets, &host).await {
            Ok(processes) => break processes,
            // Retry instead of stopping the daemon, because the host can serve storage without running VMs.
            Err(error) => {
                tracing::error!(%error, "cannot use the VM directory; this host cannot run VMs");
                tokio::time::sleep(DIRECTORY_RETRY_DELAY).await;
            }
        }
    };

    let agent = Mutex::new(Agent::new(shared.host, features(&host)));
    let driver = vms.driver.get_or_init(|| Arc::new(Driver { agent, processes, began: Instant::now() }));
    images::remove_temporary_files(&shared).await;

    // Wait for the latest map before starting any VM. A stale map may assign this host a VM that already runs
    // elsewhere.
    shared.wait_for_newest_map().await;
    let addresses = isolation::start(shared.clone(), driver.clone()).await;
    tokio::spawn(watch_host(driver.clone()));

    let mut maps = shared.control.map();
    loop {
        let map = maps.borrow_and_update().clone();

        // Compare this host's capabilities with those in the map, and report them if they differ.
        let known = map.hosts.get(&shared.host).and_then(|host| host.capabilities.as_ref());
        let addresses = addresses.borrow().clone();
        let facts = host_capabilities(&shared, &vms, &driver.processes.host(), &resets, addresses, &map);
        let is_outdated_in_map = known.is_some_and(|known| **known != facts);
        if vms.bridges.status().is_some() && !is_outdated_in_map {
            vms.shutdown.has_reported_host.store(true, std::sync::atomic::Ordering::Relaxed);
        }

        // A new host gets no VMs before its vote, because the leases of a cluster of two rest on both votes.
        let is_first_report_due = known.is_none() && !awaits_vote(&shared);
        if is_outdated_in_map || is_first_report_due {
            let command =
                Command::Host(HostCommand::SetCapabilities { host: shared.host, facts: facts.into() });
            if let Err(error) = shared.control.propose(command).await {
                tracing::debug!(%error, "cannot report this host's VM resources to the control plane yet");
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }

        driver.plan(&shared, &vms);
        start_tasks(&map);
        let pause = driver.agent().next_plan_in(driver.now());
        tokio::select! {
            changed = maps.changed() => changed?,
            () = vms.changed.notified() => {}
            () = tokio::time::sleep(Duration::from_nanos(pause.0)) => {}
        }
    }
}

fn features(host: &Hypervisor) -> HostFeatures {
    HostFeatures {
        kvm: host.kvm,
        vhost: host.vhost,
        guards_loopback: host.guards_loopback,
        uefi_code: UEFI_CODE,
        secure_boot_code: SECURE_BOOT_CODE,
    }
}

/// Follows the changes of KVM, QEMU and the memory.
async fn watch_host(driver: Arc<Driver>) {
    loop {
        tokio::time::sleep(HOST_INTERVAL).await;
        let before = driver.processes.host();
        let host = blocking(move || before.refreshed()).await;
        driver.agent().set_features(features(&host));
        driver.processes.set_host(host);
    }
}

/// Opens the VM directory and adopts the processes that an earlier daemon started.
async fn find_processes(
    shared: &Arc<Shared>,
    vms: &Arc<LocalVms>,
    sockets: &Arc<DiskSockets>,
    host: &Hypervisor,
) -> std::io::Result<Processes> {
    let processes = Processes::open(shared.dir.vms(), host.clone(), sockets.clone(), vms.bridges.clone())?;
    for process in processes.adopt().await? {
        watch_process(vms, &process);
    }
    Ok(processes)
}

/// Returns this host's capabilities for running VMs. Before the first bridge scan, the bridges are taken from
/// the map.
fn host_capabilities(
    shared: &Shared,
    vms: &LocalVms,
    host: &Hypervisor,
    resets: &[u64],
    addresses: Vec<String>,
    map: &ClusterMap,
) -> Facts {
    let BridgeStatus { networks, missing, last_change, .. } = vms.bridges.status().unwrap_or_else(|| {
        let known = map.capabilities(shared.host).map(|known| Facts::clone(known)).unwrap_or_default();
        BridgeStatus {
            networks: known.networks,
            missing: known.network_errors,
            switch_fault: None,
            last_change: known.last_network_change,
        }
    });

    let CpuSupport { vendor, models, flags } = host.cpu.clone();
    Facts {
        cpus: host.cpus,
        memory_mib: u32::try_from(host.memory_mib).unwrap_or(u32::MAX),
        qemu: host
            .qemu
            .map(|version| version.to_string())
            .or(host.installed.map(|_| "unknown".into()))
            .unwrap_or_default(),
        kvm: host.kvm,
        resets: boots::recent(resets, unix_seconds().0),
        lacks: host.unavailable_reason().unwrap_or_default(),
        cpu: HostCpu { name: host.processor.clone(), vendor, models, flags },
        expects_kvm: !shared.is_demo(),
        networks,
        network_errors: missing,
        uefi: host.uefi,
        tpm: host.tpm,
        addresses,
        last_network_change: last_change,
    }
}

/// Wakes the agent whenever the process changes its state.
fn watch_process(vms: &Arc<LocalVms>, process: &Arc<Process>) {
    let vms = Arc::downgrade(vms);
    let mut state = process.state();
    tokio::spawn(async move {
        while state.changed().await.is_ok() {
            let Some(vms) = vms.upgrade() else { return };
            vms.changed.notify_one();
        }
    });
}
