//! The mount and its power switch.

use crate::{
    drive::{CutReport, Drive, mix},
    fs::PowerFs,
};
use fuser::{BackgroundSession, Config, MountOption};
use parking_lot::{Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};
use rustix::mount::{UnmountFlags, unmount};
use std::{
    collections::BTreeMap,
    ffi::{OsStr, OsString},
    fs::{File, OpenOptions},
    io,
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use thiserror::Error;

/// Number of threads that serve FUSE requests.
const THREADS: usize = 2;
/// The inode number of the root directory.
pub(crate) const ROOT: u64 = 1;

/// An error from mounting or controlling the file system.
#[derive(Debug, Error)]
#[error("cannot {doing} {}", path.display())]
pub struct PowerError {
    /// The operation that failed.
    pub doing: &'static str,
    pub path: PathBuf,
    pub source: io::Error,
}

/// The power state and counters of the file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Status {
    pub powered: bool,
    /// Unflushed bytes that a power cut could lose.
    pub cached_bytes: u64,
    /// Number of synchronous writes since mounting.
    pub durable_writes: u64,
    /// Number of flushes since mounting.
    pub flushes: u64,
}

/// A mounted file system whose power can be cut. Dropping it unmounts, without flushing.
pub struct PowerCut {
    session: Option<BackgroundSession>,
    mount: PathBuf,
    shared: Arc<Shared>,
}

/// A guard that makes the file system hang. All data access blocks until the guard is dropped.
pub struct HangGuard<'a> {
    power: &'a PowerCut,
    switch: RwLockWriteGuard<'a, State>,
}

/// The files and the power state. Calls hold a read lock on `state` while they access data, so a power cut
/// happens only between calls.
pub(crate) struct Shared {
    pub(crate) backing: PathBuf,
    state: RwLock<State>,
    pub(crate) counters: Mutex<Counters>,
    /// Extra latency for each data access, in nanoseconds.
    delay: AtomicU64,
}

#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub(crate) durable_writes: u64,
    pub(crate) flushes: u64,
}

pub(crate) struct State {
    /// A counter incremented by each power cut. File handles opened before a cut stay invalid permanently.
    pub(crate) life: u64,
    pub(crate) powered: bool,
    pub(crate) names: BTreeMap<OsString, u64>,
    pub(crate) files: BTreeMap<u64, Mutex<Drive>>,
    next_inode: u64,
}

impl State {
    pub(crate) fn add(&mut self, name: &OsStr, drive: Drive) -> u64 {
        self.next_inode += 1;
        self.names.insert(name.to_os_string(), self.next_inode);
        self.files.insert(self.next_inode, Mutex::new(drive));
        self.next_inode
    }

    fn cut(&mut self, seed: u64) -> io::Result<CutReport> {
        self.powered = false;
        self.life += 1;
        let mut total = CutReport::default();
        for (name, inode) in &self.names {
            if let Some(drive) = self.files.get(inode) {
                // Derive the seed from the name, so that each file gets its own outcome regardless of file
                // order.
                let report = drive.lock().cut(seed ^ hash(name))?;
                total.kept += report.kept;
                total.dropped += report.dropped;
                total.torn += report.torn;
            }
        }
        let named: Vec<u64> = self.names.values().copied().collect();
        self.files.retain(|inode, _| named.contains(inode));
        Ok(total)
    }
}

impl Shared {
    pub(crate) fn state(&self) -> RwLockReadGuard<'_, State> {
        self.state.read()
    }
    pub(crate) fn state_mut(&self) -> RwLockWriteGuard<'_, State> {
        self.state.write()
    }

    /// Sleeps for the latency set by [`PowerCut::slow_down`], to simulate a slow disk. Concurrent calls sleep
    /// in parallel, like requests in a disk's queue.
    pub(crate) fn inject_delay(&self) {
        match self.delay.load(Ordering::Relaxed) {
            0 => {}
            delay => std::thread::sleep(Duration::from_nanos(delay)),
        }
    }

    pub(crate) fn power_on(&self) {
        self.state_mut().powered = true;
    }

    pub(crate) fn flush_all(&self) -> io::Result<()> {
        self.state().files.values().try_for_each(|drive| drive.lock().flush())
    }

    pub(crate) fn status(&self) -> Status {
        let state = self.state();
        let counters = self.counters.lock();
        Status {
            powered: state.powered,
            cached_bytes: state.files.values().map(|drive| drive.lock().cached_bytes()).sum(),
            durable_writes: counters.durable_writes,
            flushes: counters.flushes,
        }
    }
}

fn hash(name: &OsStr) -> u64 {
    name.as_bytes().iter().fold(0, |hash, byte| mix(hash ^ u64::from(*byte)))
}

/// Opens the backing file for a drive.
pub(crate) fn open_backing(path: &Path, create: bool) -> io::Result<File> {
    OpenOptions::new().read(true).write(true).create_new(create).open(path)
}

impl PowerCut {
    /// Mounts the content of the directory `backing` on `mount`, with the power on. First removes any stale
    /// mount that a killed process left there.
    pub fn mount(mount: &Path, backing: &Path) -> Result<PowerCut, PowerError> {
        let fail = |doing, path: &Path| {
            let path = path.to_path_buf();
            move |source| PowerError { doing, path, source }
        };

        let stale = std::fs::metadata(mount).err().and_then(|e| e.raw_os_error());
        if stale == Some(rustix::io::Errno::NOTCONN.raw_os_error()) {
            let gone = unmount(mount, UnmountFlags::DETACH).map_err(io::Error::from);
            gone.map_err(fail("take away the old mount on", mount))?;
        }

        let names = BTreeMap::new();
        let files = BTreeMap::new();
        let mut state = State { life: 1, powered: true, names, files, next_inode: ROOT };
        for entry in std::fs::read_dir(backing).map_err(fail("read the folder", backing))? {
            let entry = entry.map_err(fail("read the folder", backing))?;
            if entry.file_type().is_ok_and(|kind| kind.is_file()) {
                let drive = open_backing(&entry.path(), false).and_then(Drive::new);
                state.add(&entry.file_name(), drive.map_err(fail("open", &entry.path()))?);
            }
        }

        let state = RwLock::new(state);
        let backing = backing.to_path_buf();
        let shared =
            Arc::new(Shared { backing, state, counters: Mutex::default(), delay: AtomicU64::new(0) });

        let mut config = Config::default();
        config.mount_options =
            vec![MountOption::FSName("holdfast-powercut".into()), MountOption::NoSuid, MountOption::NoDev];
        config.n_threads = Some(THREADS);
        let session = fuser::spawn_mount(PowerFs::new(shared.clone()), mount, &config);
        let session = session.map_err(fail("mount on", mount))?;
        Ok(PowerCut { session: Some(session), mount: mount.to_path_buf(), shared })
    }

    /// Cuts the power. Unflushed writes are kept, dropped or torn, and all further calls fail with EIO.
    pub fn cut(&self, seed: u64) -> Result<CutReport, PowerError> {
        self.hang().cut(seed)
    }

    /// Restores the power. Files opened before the cut keep failing; newly opened files work.
    pub fn power_on(&self) {
        self.shared.power_on();
    }

    /// Blocks all file system requests until the returned guard is dropped.
    pub fn hang(&self) -> HangGuard<'_> {
        HangGuard { power: self, switch: self.shared.state_mut() }
    }

    /// Adds the latency `by` to each later read, write and flush. Zero removes the delay.
    pub fn slow_down(&self, by: Duration) {
        self.shared.delay.store(by.as_nanos() as u64, Ordering::Relaxed);
    }

    /// Makes the sector at byte `offset` unreadable until it is rewritten, simulating a media error. Returns
    /// false if the file does not exist.
    pub fn lose_sector(&self, file: &OsStr, offset: u64) -> bool {
        let state = self.shared.state();
        let drive = state.names.get(file).and_then(|inode| state.files.get(inode));
        drive.inspect(|drive| drive.lock().lose(offset)).is_some()
    }

    /// Flushes all files, as in a clean shutdown.
    pub fn flush_all(&self) -> Result<(), PowerError> {
        self.shared.flush_all().map_err(|source| self.error("flush", source))
    }

    pub fn status(&self) -> Status {
        self.shared.status()
    }

    fn error(&self, doing: &'static str, source: io::Error) -> PowerError {
        PowerError { doing, path: self.mount.clone(), source }
    }
}

impl HangGuard<'_> {
    /// Returns the number of unflushed writes that a power cut could lose.
    pub fn unflushed(&self) -> usize {
        self.switch.files.values().map(|drive| drive.lock().unflushed()).sum()
    }

    /// Cuts the power like [`PowerCut::cut`], without letting any blocked flush run first.
    pub fn cut(mut self, seed: u64) -> Result<CutReport, PowerError> {
        self.switch.cut(seed).map_err(|source| self.power.error("cut the power of", source))
    }
}

impl Drop for PowerCut {
    fn drop(&mut self) {
        // Detach first, so that unmounting does not wait for files that are still open.
        let _ = unmount(&self.mount, UnmountFlags::DETACH);
        drop(self.session.take());
    }
}
