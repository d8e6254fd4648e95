//! All QEMU processes of this host, each with a folder of its own, named by its number.
//!
//! A process outlives the daemon, and a daemon that was started anew finds it by its folder. What ended is reported until
//! somebody says that he knows ([`Processes::forget`]); of the last ones the logs are kept beyond that.

use crate::process::Process;
use crate::process_dir::ProcessDir;
use crate::{Hypervisor, links, spawn, system::SystemProcess, taps, unit, variables};
use holdfast_vm::{ExitReason, Launch, Lifecycle, uuid_text};
use std::collections::BTreeMap;
use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use thiserror::Error;
use tokio::time::{Duration, timeout};

/// How long a start is watched for its errors. One that waits for its disks longer goes on by itself.
const STARTUP_WAIT: Duration = Duration::from_secs(3);
/// Of so many processes that ended and were forgotten, the logs are kept.
const LOGS_KEPT: usize = 32;

/// Why a process was not started. None is left behind.
#[derive(Debug, Error)]
pub enum StartError {
    /// This host runs no machines.
    #[error("no machine can run on this host: {0}")]
    HypervisorUnavailable(String),
    /// Each start has a new number.
    #[error("process {0} was started before: a start needs a number that no other had")]
    DuplicateId(u64),
    /// The guest cannot be put on a network.
    #[error("its network: {0}")]
    Network(io::Error),
    /// QEMU, or systemd, refused.
    #[error("QEMU does not start: {0}")]
    Ended(String),
    /// The system refused something.
    #[error("a process cannot be started: {0}")]
    Io(#[from] io::Error),
}

/// All QEMU processes of this host.
#[derive(Debug)]
pub struct Processes {
    dir: PathBuf,
    host: Hypervisor,
    known: Mutex<BTreeMap<u64, Arc<Process>>>,
}

impl Processes {
    /// Those whose folders lie in `dir`, which is made if need be. [`Processes::adopt`] finds the ones that are there.
    pub fn open(dir: PathBuf, host: Hypervisor) -> io::Result<Self> {
        // Who gets this far may write to the folders of all.
        DirBuilder::new().recursive(true).mode(0o700).create(&dir)?;
        Ok(Self { dir, host, known: Mutex::default() })
    }

    /// What this host can run.
    pub fn host(&self) -> &Hypervisor {
        &self.host
    }

    /// Those that were started or found, and not forgotten.
    pub fn all(&self) -> Vec<Arc<Process>> {
        self.lock().values().cloned().collect()
    }

    /// One of them.
    pub fn get(&self, process: u64) -> Option<Arc<Process>> {
        self.lock().get(&process).cloned()
    }

    /// Starts a process. It comes back with the guest running, or still [`Life::Starting`] if its disks do not answer yet.
    pub async fn start(&self, launch: Launch) -> Result<Arc<Process>, StartError> {
        if let Some(reason) = self.host.unavailable_reason() {
            return Err(StartError::HypervisorUnavailable(reason));
        }
        let number = launch.process;
        let path = self.path(number);
        let folder = ProcessDir::create(&path, &launch).map_err(|e| match e.kind() {
            io::ErrorKind::AlreadyExists => StartError::DuplicateId(number),
            _ => StartError::Io(e),
        })?;
        let system = match self.begin(&launch, &folder).await {
            Ok(system) => system,
            Err(e) => {
                taps::remove(&launch.interfaces).await.and_then(|()| folder.forget())?;
                return Err(e);
            }
        };
        let process = Process::supervised(launch, folder, system);
        self.lock().insert(number, Arc::clone(&process));
        if let Ok(Lifecycle::Ended(ending)) = timeout(STARTUP_WAIT, process.settled()).await {
            let how = process.last_error().unwrap_or_else(|| ending.to_string());
            self.forget(number).await?;
            return Err(StartError::Ended(how));
        }
        Ok(process)
    }

    async fn begin(&self, launch: &Launch, folder: &ProcessDir) -> Result<SystemProcess, StartError> {
        variables::fetch(launch, folder).await?;
        taps::create(&launch.interfaces, self.host.systemd).await.map_err(StartError::Network)?;
        match self.host.systemd {
            true => unit::start(launch, folder).await,
            false => spawn::in_a_session(launch, folder),
        }
    }

    /// Puts guests back on bridges that were made anew under them.
    pub async fn reattach_taps(&self) -> io::Result<()> {
        let living: Vec<_> = self.all().into_iter().filter(|p| taps::has_taps(&p.launch())).collect();
        if living.is_empty() {
            return Ok(());
        }
        let links = links::all().await?;
        for process in living {
            taps::reattach(&process.launch(), &links).await?;
        }
        Ok(())
    }

    /// Finds the processes of an earlier daemon: those that live, with their state, and those that ended and were not
    /// forgotten, with their end. What is known already is not among them.
    pub async fn adopt(&self) -> io::Result<Vec<Arc<Process>>> {
        let mut found = Vec::new();
        for number in self.process_ids()? {
            if self.get(number).is_some() {
                continue;
            }
            match find(&self.path(number)) {
                Ok(Some(process)) => {
                    if self.host.systemd && process.pid().is_none() {
                        unit::cancel_start(&process.launch()).await;
                    }
                    self.lock().insert(number, Arc::clone(&process));
                    found.push(process);
                }
                Ok(None) => {}
                // One folder that cannot be read must not hide the others.
                Err(e) => tracing::error!(process = number, error = %e, "what runs in a folder is not known"),
            }
        }
        let all_settled = async {
            for process in &found {
                process.settled().await;
            }
        };
        // Those that wait for their disks are still starting.
        let _ = timeout(STARTUP_WAIT, all_settled).await;
        Ok(found)
    }

    /// A process that ended is not reported any more. Its logs are kept for a while.
    pub async fn forget(&self, process: u64) -> io::Result<()> {
        let Some(gone) = self.get(process) else { return Ok(()) };
        if gone.state().borrow().exit_reason().is_none() {
            let text = format!("process {process} has not ended: stop it first");
            return Err(io::Error::new(io::ErrorKind::ResourceBusy, text));
        }
        taps::remove(&gone.launch().interfaces).await?;
        gone.forget()?;
        self.lock().remove(&process);
        self.remove_old_logs()
    }

    fn remove_old_logs(&self) -> io::Result<()> {
        let mut forgotten = self.process_ids()?;
        forgotten.retain(|number| ProcessDir::is_forgotten(&self.path(*number)));
        // By when they were forgotten: one that ran for a year has a low number.
        forgotten.sort_by_key(|number| std::fs::metadata(self.path(*number)).and_then(|m| m.modified()).ok());
        let old = forgotten.len().saturating_sub(LOGS_KEPT);
        forgotten[..old].iter().try_for_each(|number| std::fs::remove_dir_all(self.path(*number)))
    }

    /// The numbers that have a folder, the lowest first.
    fn process_ids(&self) -> io::Result<Vec<u64>> {
        let names = std::fs::read_dir(&self.dir)?.flatten().map(|entry| entry.file_name());
        let mut numbers: Vec<u64> = names.filter_map(|name| name.to_str()?.parse().ok()).collect();
        numbers.sort_unstable();
        Ok(numbers)
    }

    fn path(&self, process: u64) -> PathBuf {
        self.dir.join(process.to_string())
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Arc<Process>>> {
        // No holder leaves it half changed.
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The process of a folder, alive or not. `None`: there is nothing to report.
fn find(path: &Path) -> io::Result<Option<Arc<Process>>> {
    let folder = ProcessDir::open(path)?;
    let Some(launch) = folder.launch()? else { return Ok(None) };
    if let Some(system) = SystemProcess::find(&folder, &uuid_text(launch.uuid))? {
        return Ok(Some(Process::supervised(launch, folder, system)));
    }
    let ending = folder.exit_reason()?.unwrap_or_else(|| {
        let words = folder.last_error().map(|w| format!(": {w}")).unwrap_or_default();
        ExitReason::Crashed { how: format!("ended while nobody watched{words}") }
    });
    Ok(Some(Process::exited(launch, folder, ending)))
}
