//! The sockets over which QEMU processes reach their disks (docs/design/vms.md#disk-sockets).
//!
//! Each process has a socket in its own directory, so the daemon knows who connects. The daemon's helpers use
//! [`holdfast_nbd_client::TRUSTED_SOCKET`] instead, which a sandboxed QEMU cannot see.

use crate::process_dir::{ProcessDir, process_ids};
use holdfast_vm::DISKS;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::{fmt, io};
use tokio::sync::oneshot;

/// A function that serves the disks of a process on a socket, until the sender of the channel is dropped.
type Serve = dyn Fn(u64, UnixListener, oneshot::Receiver<()>) + Send + Sync;

/// The open disk sockets of this host's processes.
pub struct DiskSockets {
    serve: Box<Serve>,
    open: Mutex<BTreeMap<u64, oneshot::Sender<()>>>,
}

impl DiskSockets {
    /// Creates an empty set. `serve` receives each new socket with the ID of its process, and must accept
    /// connections until the sender of the channel is dropped.
    pub fn new(serve: impl Fn(u64, UnixListener, oneshot::Receiver<()>) + Send + Sync + 'static) -> Self {
        Self { serve: Box::new(serve), open: Mutex::default() }
    }

    /// Opens the sockets of the processes that an earlier daemon left in `dir`. Call this as early as possible,
    /// because QEMU doubles its pause after each failed attempt to reconnect.
    pub fn reopen(&self, dir: &Path) {
        // Ignore errors here. `Processes::adopt` tries again, and reports them.
        for process in process_ids(dir).unwrap_or_default() {
            let path = dir.join(process.to_string());
            if !ProcessDir::is_forgotten(&path) {
                let _ = ProcessDir::open(&path).and_then(|folder| self.open(process, &folder));
            }
        }
    }

    /// Opens the socket of a process, unless it is open.
    pub(crate) fn open(&self, process: u64, folder: &ProcessDir) -> io::Result<()> {
        if self.open.lock().contains_key(&process) {
            return Ok(());
        }
        // Do not hold the lock here, because the directory's disk may hang.
        let listener = folder.listen(DISKS)?;
        let (keep, closed) = oneshot::channel();
        self.open.lock().insert(process, keep);
        (self.serve)(process, listener, closed);
        Ok(())
    }

    pub(crate) fn close(&self, process: u64) {
        self.open.lock().remove(&process);
    }
}

impl fmt::Debug for DiskSockets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.open.lock().keys()).finish()
    }
}
