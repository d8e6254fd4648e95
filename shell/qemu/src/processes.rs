//! The registry of QEMU processes on this host. Each has its own directory, named after `Launch::process`.
//!
//! Processes outlive the daemon, and a restarted daemon finds them through their directories. An exited
//! process is reported until [`Processes::forget`] is called. The logs of the most recently forgotten
//! processes are kept.

use crate::process::Process;
use crate::process_dir::{ProcessDir, blocking, process_ids, read_last_error};
use crate::reach::{Filters, Reach};
use crate::{DiskSockets, Hypervisor, spawn, system::SystemProcess, taps, tpm, unit, variables};
use holdfast_bridges::Bridges;
use holdfast_vm::{AddressFilter, ExitReason, Launch, LaunchInterface, Lifecycle, uuid_text};
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use thiserror::Error;
use tokio::time::{Duration, timeout};

/// Time to watch a new process for startup errors. If the process is still waiting for its disks afterwards,
/// its startup continues in the background.
const STARTUP_WAIT: Duration = Duration::from_secs(3);
/// Time to wait for the exit of a killed process.
const KILL_WAIT: Duration = Duration::from_secs(5);
/// Number of processes whose logs are kept after [`Processes::forget`].
const LOGS_KEPT: usize = 32;

/// The reason why a start failed. No process is left running.
#[derive(Debug, Error)]
pub enum StartError {
    #[error(transparent)]
    SecureBoot(#[from] holdfast_vm::SecureBootError),
    /// This host cannot run VMs.
    #[error("this host cannot run VMs: {0}")]
    HypervisorUnavailable(String),
    /// An earlier start used the same process ID.
    #[error("process {0} was started before: each start needs a new process number")]
    DuplicateId(u64),
    /// The guest cannot be connected to a network.
    #[error("cannot set up its network: {0}")]
    Network(io::Error),
    /// QEMU exited during startup, or systemd refused to start it.
    #[error("QEMU failed to start: {0}")]
    Ended(String),
    #[error("its TPM's state is damaged: roll the VM back, restore it from a backup, or turn its TPM off")]
    DamagedTpm,
    #[error("its UEFI volume is too small for a TPM: resize that volume to 4 MiB")]
    NoRoomForTpm,
    #[error("a process cannot be started: {0}")]
    Io(#[from] io::Error),
}

/// All QEMU processes of this host.
#[derive(Debug)]
pub struct Processes {
    dir: PathBuf,
    host: Mutex<Arc<Hypervisor>>,
    sockets: Arc<DiskSockets>,
    bridges: Arc<Bridges>,
    known: Mutex<BTreeMap<u64, Arc<Process>>>,
    filters: Mutex<FilterState>,
    /// The last error of the limit to DNS. The lock orders the changes of that limit.
    dns_error: tokio::sync::Mutex<Option<String>>,
}

#[derive(Debug)]
struct FilterState {
    reach: Arc<Reach>,
    wide_processes: BTreeSet<u64>,
    /// The filter of each process's unit. It is unknown for an adopted process.
    applied: BTreeMap<u64, Arc<AddressFilter>>,
}

impl Processes {
    /// Opens the registry in `dir`, creating the directory if needed. Call [`Processes::adopt`] to find
    /// existing processes.
    pub fn open(
        dir: PathBuf,
        host: Hypervisor,
        sockets: Arc<DiskSockets>,
        bridges: Arc<Bridges>,
    ) -> io::Result<Self> {
        // The process directories may be world-writable, so their parent must be private.
        DirBuilder::new().recursive(true).mode(0o700).create(&dir)?;
        let filters = Mutex::new(FilterState {
            reach: Arc::new(Reach::closed()),
            wide_processes: BTreeSet::new(),
            applied: BTreeMap::new(),
        });
        let host = Mutex::new(host.into());
        Ok(Self {
            dir,
            host,
            sockets,
            bridges,
            known: Mutex::default(),
            filters,
            dns_error: Default::default(),
        })
    }

    /// Sets the addresses and the name servers for new processes. Before the first call, they can reach no address.
    pub fn set_reach(&self, reach: Reach) {
        self.filters.lock().reach = Arc::new(reach);
    }

    /// Names the processes that have the wide reach, including those that are about to start.
    pub fn set_wide_processes(&self, processes: BTreeSet<u64>) {
        self.filters.lock().wide_processes = processes;
    }

    /// Brings the limit to DNS up to date, and returns the address filters that go with it.
    async fn current_filters(&self) -> Filters {
        let mut last_error = self.dns_error.lock().await;
        let reach = Arc::clone(&self.filters.lock().reach);
        let wide_processes = self.filters.lock().wide_processes.clone();
        let Some(limit) = reach.dns_limit(&wide_processes).filter(|_| self.host().guards_loopback) else {
            return reach.filters(wide_processes, false);
        };

        let error = self.bridges.limit_to_dns(limit).await.err().map(|error| error.to_string());
        if let Some(error) = error.as_ref().filter(|_| error != *last_error) {
            tracing::warn!(%error, "without nftables, guests on the network `user` reach no private name server");
        }
        *last_error = error;
        reach.filters(wide_processes, last_error.is_none())
    }

    /// Gives the current name servers and address filter to the running processes. The next call retries any failure.
    pub async fn update_filters(&self) {
        if !self.host().guards_loopback {
            return;
        }
        let resolv_conf = self.filters.lock().reach.resolv_conf.clone();
        if let Err(error) = blocking(move || unit::prepare_root(&resolv_conf)).await {
            tracing::warn!(%error, "cannot update the name servers of VMs");
        }

        // List the processes first, because the filters may not know the reach of a later one.
        let processes = self.all();
        if processes.is_empty() {
            return;
        }
        let filters = self.current_filters().await;
        for process in processes {
            let launch = process.launch();
            let wanted = filters.of(launch.process);
            let has_ended = process.state().borrow().exit_reason().is_some();
            if has_ended || self.filters.lock().applied.get(&launch.process) == Some(&wanted) {
                continue;
            }
            match unit::set_filter(&launch, &wanted).await {
                Ok(()) => _ = self.filters.lock().applied.insert(launch.process, Arc::clone(&wanted)),
                Err(error) => tracing::warn!(vm = launch.name, %error, "cannot update a VM's address filter"),
            }
        }
        self.filters.lock().applied.retain(|process, _| self.get(*process).is_some());
    }

    pub fn host(&self) -> Arc<Hypervisor> {
        self.host.lock().clone()
    }

    pub fn set_host(&self, host: Hypervisor) {
        *self.host.lock() = host.into();
    }

    pub(crate) fn bridges(&self) -> &Bridges {
        &self.bridges
    }

    /// Returns all processes that were started or adopted and not yet forgotten.
    pub fn all(&self) -> Vec<Arc<Process>> {
        self.lock().values().cloned().collect()
    }

    pub fn get(&self, process: u64) -> Option<Arc<Process>> {
        self.lock().get(&process).cloned()
    }

    /// Starts a process. On return the guest is paused, or still [`Lifecycle::Starting`] if its disks do not
    /// respond yet.
    pub async fn start(&self, mut launch: Launch) -> Result<Arc<Process>, StartError> {
        if let Some(reason) = self.host().unavailable_reason() {
            return Err(StartError::HypervisorUnavailable(reason));
        }

        // Only the monitor can take a link down, and a migrating guest keeps the states of its links.
        for interface in &mut launch.interfaces {
            interface.is_pending = interface.settings.port.is_down || launch.incoming;
        }

        let number = launch.process;
        let path = self.path(number);
        let to_save = launch.clone();
        let folder = blocking(move || ProcessDir::create(&path, &to_save).map(Arc::new)).await;
        let folder = folder.map_err(|error| match error.kind() {
            io::ErrorKind::AlreadyExists => StartError::DuplicateId(number),
            _ => StartError::Io(error),
        })?;

        // Launch QEMU. If that fails, undo all that was prepared for it.
        let filter = self.current_filters().await.of(number);
        let system = match self.begin(&launch, &folder, &filter).await {
            Ok(system) => system,
            Err(error) => {
                if self.host().systemd {
                    unit::cancel_start(number).await;
                }
                self.sockets.close(number);
                self.remove_taps(&launch.interfaces).await?;
                blocking(move || folder.forget()).await?;
                return Err(error);
            }
        };

        let process = Process::supervised(launch, Arc::clone(&folder), system);
        self.lock().insert(number, Arc::clone(&process));
        if self.host().guards_loopback {
            self.filters.lock().applied.entry(number).or_insert(filter);
        }

        // A process that ends during its startup is a failed start. Prefer QEMU's own error message as the reason.
        if let Ok(Lifecycle::Ended(ending)) = timeout(STARTUP_WAIT, process.settled()).await {
            let how = read_last_error(&folder).await.unwrap_or_else(|| ending.to_string());
            self.forget(number).await?;
            return Err(StartError::Ended(how));
        }
        Ok(process)
    }

    async fn begin(
        &self,
        launch: &Launch,
        folder: &Arc<ProcessDir>,
        filter: &AddressFilter,
    ) -> Result<SystemProcess, StartError> {
        self.open_disk_socket(launch.process, folder).await?;
        variables::fetch(launch, folder).await?;
        tpm::fetch(launch, folder).await?;
        self.connect_taps(launch, &launch.interfaces).await.map_err(StartError::Network)?;
        match self.host().systemd {
            true => {
                let resolv_conf = self.filters.lock().reach.resolv_conf.clone();
                unit::start(launch, folder, filter, resolv_conf).await
            }
            false => {
                let launch = launch.clone();
                let folder = Arc::clone(folder);
                blocking(move || spawn::in_a_session(&launch, &folder)).await
            }
        }
    }

    async fn open_disk_socket(&self, process: u64, folder: &Arc<ProcessDir>) -> io::Result<()> {
        let sockets = Arc::clone(&self.sockets);
        let folder = Arc::clone(folder);
        blocking(move || sockets.open(process, &folder)).await
    }

    /// Finds the processes of earlier daemon incarnations, including exited ones that were not forgotten.
    /// Returns only newly found processes.
    ///
    /// A process that cannot be identified is killed and returned as crashed. Otherwise its VM would be started
    /// again while the first guest still runs.
    pub async fn adopt(&self) -> io::Result<Vec<Arc<Process>>> {
        let mut found = Vec::new();
        let dir = self.dir.clone();
        for number in blocking(move || process_ids(&dir)).await? {
            let path = self.path(number);
            if self.get(number).is_some()
                || blocking(move || io::Result::Ok(ProcessDir::is_forgotten(&path))).await?
            {
                continue;
            }

            // An unusable directory must not hide the other processes.
            let process = self.find(number).await.inspect_err(|error| {
                tracing::error!(process = number, %error, "cannot use the directory of a VM process");
            });

            // No running process was found, so make sure that systemd does not start one later.
            if self.host().systemd && !process.as_ref().is_ok_and(|process| process.pid().is_some()) {
                unit::cancel_start(number).await;
            }

            if let Ok(process) = process {
                self.lock().insert(number, Arc::clone(&process));
                found.push(process);
            }
        }

        let all_settled = async {
            for process in &found {
                process.settled().await;
            }
        };
        // Ignore a timeout: processes that are waiting for their disks stay in `Starting` and are returned in
        // that state.
        let _ = timeout(STARTUP_WAIT, all_settled).await;
        Ok(found)
    }

    /// Returns the live or exited process of a directory that is not forgotten.
    async fn find(&self, number: u64) -> io::Result<Arc<Process>> {
        let path = self.path(number);
        let (launch, folder) =
            blocking(move || ProcessDir::open(&path).map(|folder| (folder.launch(), Arc::new(folder))))
                .await?;
        let launch = match launch {
            Ok(launch) => launch,
            Err(error) => return kill_unidentified(number, &folder, &error).await,
        };
        let Some(system) = SystemProcess::find(&folder, &uuid_text(launch.uuid))? else {
            let (ending, folder) =
                blocking(move || io::Result::Ok((folder.unobserved_exit(), folder))).await?;
            return Ok(Process::exited(launch, folder, ending));
        };
        for port in launch.interfaces.iter().filter_map(LaunchInterface::port) {
            self.bridges.adopt(port).await;
        }
        // Supervise the process even without its socket, whose path a compromised QEMU can occupy.
        if let Err(error) = self.open_disk_socket(number, &folder).await {
            tracing::error!(process = number, %error, "cannot serve a VM's disks");
        }
        Ok(Process::supervised(launch, folder, system))
    }

    /// Stops tracking an exited process. Its logs are kept for a while.
    pub async fn forget(&self, process: u64) -> io::Result<()> {
        let Some(gone) = self.get(process) else { return Ok(()) };
        if gone.state().borrow().exit_reason().is_none() {
            let text = format!("process {process} has not ended: stop it first");
            return Err(io::Error::new(io::ErrorKind::ResourceBusy, text));
        }
        self.remove_taps(&gone.launch().interfaces).await?;
        self.sockets.close(process);
        gone.forget().await?;
        self.lock().remove(&process);
        let dir = self.dir.clone();
        blocking(move || remove_old_logs(&dir)).await
    }

    fn path(&self, process: u64) -> PathBuf {
        self.dir.join(process.to_string())
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Arc<Process>>> {
        self.known.lock()
    }
}

fn remove_old_logs(dir: &Path) -> io::Result<()> {
    let mut forgotten: Vec<PathBuf> = process_ids(dir)?.iter().map(|id| dir.join(id.to_string())).collect();
    forgotten.retain(|path| ProcessDir::is_forgotten(path));
    // Sort by directory modification time, which shows when each process was forgotten. IDs do not show this:
    // a process with a low ID may have run until just now.
    forgotten.sort_by_cached_key(|path| std::fs::metadata(path).and_then(|m| m.modified()).ok());
    let old = forgotten.len().saturating_sub(LOGS_KEPT);
    // Several processes may be forgotten at once, so another call may have removed the directory.
    let remove =
        |path| std::fs::remove_dir_all(path).or_else(|e| if Path::exists(path) { Err(e) } else { Ok(()) });
    forgotten[..old].iter().map(PathBuf::as_path).try_for_each(remove)
}

/// Kills any QEMU that works in a directory whose launch parameters cannot be read, and waits until it is gone.
async fn kill_unidentified(
    process: u64,
    folder: &Arc<ProcessDir>,
    error: &io::Error,
) -> io::Result<Arc<Process>> {
    tracing::error!(process, %error, "cannot identify a VM process; ending it");
    if let Some(system) = SystemProcess::find(folder, "-uuid")? {
        system.kill();
        // A killed process may hang in the kernel, but its guest does not run again.
        let _ = timeout(KILL_WAIT, system.exited()).await;
    }
    let launch = Launch { process, interfaces: taps::all_possible(process), ..Launch::default() };
    let how = format!("the restarted daemon could not read its launch.json ({error}), and ended it");
    Ok(Process::exited(launch, Arc::clone(folder), ExitReason::Crashed { how }))
}
