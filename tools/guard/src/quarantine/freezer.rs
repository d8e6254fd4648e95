//! Freezes processes in a control group of their own (cgroups(7), version 2). SIGCONT does not thaw it, and it lies
//! outside every unit, so it outlives the guard.

use crate::path::unescape;
use crate::proc::{self, ProcessId, Protocol};
use crate::tree::{Root, existing};
use holdfast_guard_core::Author;
use serde::{Deserialize, Serialize};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const PREFIX: &str = "holdfast-quarantine-";
const FREEZE_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Maximum size of a deleted program of which a copy is kept.
const MAX_PROGRAM_BYTES: u64 = 256 << 20;

/// A process as it was before it was frozen.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FrozenProcess {
    #[serde(flatten)]
    pub id: ProcessId,
    pub lineage: Author,
    pub sockets: Vec<String>,
    /// The control group to which it returns.
    cgroup: String,
}

/// The control group of one quarantine, which need not exist.
pub struct Freezer {
    hierarchy: &'static Path,
    group: PathBuf,
}

/// The outcome of a thaw.
#[derive(Debug, Default, Serialize)]
pub struct Thawed {
    /// Number of processes that run again. A fatal signal or a reboot has ended the others.
    pub processes: usize,
    /// Number of thawed processes whose former control group was gone. No unit and no limit applies to them now.
    pub without_group: usize,
}

/// Returns the ID of the finding whose quarantine has frozen a process.
pub fn holder_of(pid: u32) -> Option<String> {
    let group = proc::cgroup(pid)?;
    let (id, _) = group.strip_prefix('/')?.strip_prefix(PREFIX)?.split_once('-')?;
    let is_frozen = fs::read(proc::hierarchy()?.join(&group[1..]).join("cgroup.freeze")).ok()? == b"1\n";
    is_frozen.then(|| id.to_owned())
}

fn is_running(id: ProcessId) -> bool {
    proc::stat(id.pid).is_some_and(|stat| stat.id == id)
}

/// Moves a process with all its threads into a control group. Succeeds if the process has exited.
fn enter(group: &Path, pid: u32) -> io::Result<()> {
    match fs::write(group.join("cgroup.procs"), pid.to_string()) {
        Err(error) if error.raw_os_error() == Some(libc::ESRCH) => Ok(()),
        moved => moved.map_err(|error| {
            io::Error::other(format!("cannot move process {pid} to {}: {error}", group.display()))
        }),
    }
}

impl FrozenProcess {
    pub fn describe(id: ProcessId) -> FrozenProcess {
        let held = proc::folder(id.pid).map(|(folder, _)| proc::sockets(&folder).0).unwrap_or_default();
        let tables = ["tcp", "tcp6", "udp", "udp6", "raw", "raw6"].into_iter().filter(|_| !held.is_empty());
        let endpoints = tables.flat_map(|table| proc::endpoints(table).map(move |it| (table, it)));
        let own = endpoints.filter(|(_, it)| held.iter().any(|socket| socket.inode == it.inode));
        let packet =
            held.iter().filter(|socket| socket.protocol == Protocol::Packet).map(|_| "packet".into());
        let sockets =
            own.map(|(table, it)| format!("{table} {} {}", it.local, it.remote)).chain(packet).collect();
        FrozenProcess {
            id,
            lineage: proc::author(id.pid),
            sockets,
            cgroup: proc::cgroup(id.pid).unwrap_or_default(),
        }
    }

    /// Copies the program if only the process still has it.
    pub fn keep_deleted_program(&self, root: &Root, folder: &Path) -> io::Result<()> {
        let program = proc::folder(self.id.pid).and_then(|(own, _)| File::open(own.join("exe")).ok());
        let Some(program) = program.filter(|_| is_running(self.id)) else { return Ok(()) };
        let about = program.metadata()?;
        let name = format!("program-{}-{}", about.dev(), about.ino());
        if about.nlink() > 0 || folder.join(&name).exists() {
            return Ok(());
        }
        holdfast_atomic::replace(&File::open(folder)?, name.as_ref(), holdfast_atomic::PRIVATE, |copy| {
            root.copy(&program, MAX_PROGRAM_BYTES, copy)
        })
    }
}

impl Freezer {
    pub fn new(id: &str, number: u32) -> io::Result<Freezer> {
        let hierarchy = proc::hierarchy()
            .ok_or_else(|| io::Error::other("cgroup v2 is not mounted, so nothing can be frozen"))?;
        Ok(Freezer { group: hierarchy.join(format!("{PREFIX}{id}-{number}")), hierarchy })
    }

    pub fn freeze(&self, processes: &[FrozenProcess]) -> io::Result<()> {
        let create =
            fs::create_dir_all(&self.group).and_then(|()| fs::write(self.group.join("cgroup.freeze"), "1"));
        create
            .map_err(|error| io::Error::other(format!("cannot create {}: {error}", self.group.display())))?;
        processes
            .iter()
            .filter(|it| is_running(it.id))
            .try_for_each(|process| enter(&self.group, process.id.pid))
    }

    /// Waits until the kernel confirms that no process of the group runs.
    pub fn wait(&self) -> io::Result<()> {
        let began = Instant::now();
        while !fs::read_to_string(self.group.join("cgroup.events"))?.contains("frozen 1") {
            if began.elapsed() >= FREEZE_TIMEOUT {
                return Err(io::Error::other(
                    "a process waits in the kernel, and freezes only when that wait ends",
                ));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    /// Returns each process to its former group, which lets it run. After a reboot there is nothing to do.
    pub fn thaw(&self, processes: &[FrozenProcess]) -> io::Result<Thawed> {
        let mut thawed = Thawed::default();
        let Some(members) = existing(fs::read_to_string(self.group.join("cgroup.procs")))? else {
            return Ok(thawed);
        };
        for pid in members.lines().flat_map(str::parse) {
            // A child that was forked during the move has no record of its own.
            let known = proc::ancestry(pid).find_map(|stat| processes.iter().find(|it| it.id == stat.id));
            let former = known.map_or("", |it| it.cgroup.trim_start_matches('/'));
            // systemd removes a group once it is empty.
            if enter(&self.hierarchy.join(unescape(former.as_bytes())), pid).is_err() {
                enter(self.hierarchy, pid)?;
                thawed.without_group += 1;
            }
            thawed.processes += 1;
        }
        fs::remove_dir(&self.group).map(|()| thawed)
    }
}
