//! Freezes processes in a control group of their own (cgroups(7), version 2). SIGCONT does not thaw it, and it lies
//! outside every unit, so it outlives the guard.

use crate::path::unescape;
use crate::proc::{self, ProcessId, Protocol};
use crate::tree::existing;
use holdfast_guard_core::Author;
use serde::{Deserialize, Serialize};
use std::fs::{self, File};
use std::io::{self, Read};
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
    hierarchy: PathBuf,
    group: PathBuf,
}

fn hierarchy() -> io::Result<PathBuf> {
    let is_unified = |path: &&Path| path.join("cgroup.controllers").exists();
    let found = ["/sys/fs/cgroup", "/sys/fs/cgroup/unified"].map(Path::new).into_iter().find(is_unified);
    found
        .map(Path::to_owned)
        .ok_or_else(|| io::Error::other("cgroup v2 is not mounted, so nothing can be frozen"))
}

/// Returns the ID of the finding whose quarantine has frozen a process.
pub fn holder_of(pid: u32) -> Option<String> {
    let group = proc::cgroup(pid)?;
    let (id, _) = group.strip_prefix('/')?.strip_prefix(PREFIX)?.split_once('-')?;
    let is_frozen = fs::read(hierarchy().ok()?.join(&group[1..]).join("cgroup.freeze")).ok()? == b"1\n";
    is_frozen.then(|| id.to_owned())
}

fn is_running(id: ProcessId) -> bool {
    proc::stat(id.pid).is_some_and(|stat| stat.id == id)
}

/// Moves a process with all its threads. One that has exited needs no move.
fn enter(group: &Path, pid: u32) -> io::Result<()> {
    match fs::write(group.join("cgroup.procs"), pid.to_string()) {
        Err(error) if error.raw_os_error() == Some(libc::ESRCH) => Ok(()),
        moved => moved.map_err(|error| {
            io::Error::other(format!("cannot move process {pid} to {}: {error}", group.display()))
        }),
    }
}

impl FrozenProcess {
    pub fn describe(id: ProcessId) -> Option<FrozenProcess> {
        let held = proc::sockets(&proc::folder(id.pid)?.0);
        let tables = ["tcp", "tcp6", "udp", "udp6", "raw", "raw6"].into_iter().filter(|_| !held.is_empty());
        let endpoints = tables.flat_map(|table| proc::endpoints(table).map(move |it| (table, it)));
        let own = endpoints.filter(|(_, it)| held.iter().any(|socket| socket.inode == it.inode));
        let packet =
            held.iter().filter(|socket| socket.protocol == Protocol::Packet).map(|_| "packet".into());
        let sockets =
            own.map(|(table, it)| format!("{table} {} {}", it.local, it.remote)).chain(packet).collect();
        Some(FrozenProcess { id, lineage: proc::author(id.pid), sockets, cgroup: proc::cgroup(id.pid)? })
    }

    /// Copies the program if only the process still has it.
    pub fn keep_deleted_program(&self, folder: &Path) -> io::Result<()> {
        let program = proc::folder(self.id.pid).and_then(|(own, _)| File::open(own.join("exe")).ok());
        let Some(program) = program.filter(|_| is_running(self.id)) else { return Ok(()) };
        let about = program.metadata()?;
        let name = format!("program-{}-{}", about.dev(), about.ino());
        if about.nlink() > 0 || folder.join(&name).exists() {
            return Ok(());
        }
        holdfast_atomic::replace(&File::open(folder)?, name.as_ref(), holdfast_atomic::PRIVATE, |mut copy| {
            io::copy(&mut program.take(MAX_PROGRAM_BYTES), &mut copy).map(drop)
        })
    }
}

impl Freezer {
    pub fn new(id: &str, number: u32) -> io::Result<Freezer> {
        hierarchy()
            .map(|hierarchy| Freezer { group: hierarchy.join(format!("{PREFIX}{id}-{number}")), hierarchy })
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
    pub fn thaw(&self, processes: &[FrozenProcess]) -> io::Result<()> {
        let Some(members) = existing(fs::read_to_string(self.group.join("cgroup.procs")))? else {
            return Ok(());
        };
        for pid in members.lines().flat_map(str::parse) {
            // A child that was forked during the move has no record of its own.
            let known = proc::ancestry(pid).find_map(|stat| processes.iter().find(|it| it.id == stat.id));
            let former = known.map_or("", |it| it.cgroup.trim_start_matches('/'));
            // systemd removes a group once it is empty.
            let former = self.hierarchy.join(unescape(former.as_bytes()));
            fs::create_dir_all(&former)
                .and_then(|()| enter(&former, pid))
                .or_else(|_| enter(&self.hierarchy, pid))?;
        }
        fs::remove_dir(&self.group)
    }
}
