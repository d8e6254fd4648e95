//! The disks of one data thread and their request queues.

use crate::{
    backend::Backend,
    buffer::BufferPool,
    error::{DiskError, DiskErrorKind},
    job::{self, Job, Outcome},
    open::OpenDisk,
    threads::Threads,
    uring::{self, Uring},
};
use bytes::Bytes;
use holdfast_types::{DiskDone, DiskFault, DiskOrder};
use std::{
    collections::VecDeque,
    io,
    marker::PhantomData,
    os::fd::{BorrowedFd, OwnedFd},
    path::Path,
    sync::Arc,
};
use tokio::io::{Interest, unix::AsyncFd};

/// Maximum number of requests in flight per disk. A device's own queue is rarely deeper.
const DISK_DEPTH_MAX: usize = 128;
/// Maximum bytes in flight per disk. A larger request is allowed when it runs alone.
const DISK_BYTES_MAX: usize = 32 << 20;

const _: () = assert!(DISK_DEPTH_MAX <= uring::IN_FLIGHT_MAX);

/// The index of a disk. Indices are assigned in the order of opening and are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DiskSlot(pub usize);

/// The disks of one data thread. This type is not `Send`, because the io_uring belongs to the thread that
/// created it.
pub struct Disks {
    io_backend: IoBackend,
    disks: Vec<Disk>,
    pool: BufferPool,
    /// Completions that needed no disk I/O, mostly errors.
    immediate_completions: Vec<(DiskSlot, DiskDone)>,
    /// A scratch buffer, kept to reuse its allocation. Empty between calls.
    reaped: Vec<(Job, Outcome)>,
    /// Number of requests that the backend is executing.
    executing: usize,
    /// Number of submitted requests whose completion has not been returned yet.
    in_flight: usize,
    /// The disk that the next `kick` serves first. Rotates so that no disk starves.
    first: usize,
    event: Option<AsyncFd<OwnedFd>>,
    _stays_on_its_thread: PhantomData<*const ()>,
}

enum IoBackend {
    Uring(Box<Uring>),
    Threads(Threads),
}

struct Disk {
    /// The open disk, or `None` after it was closed.
    open: Option<Arc<OpenDisk>>,
    waiting: VecDeque<DiskOrder>,
    executing: usize,
    executing_bytes: usize,
}

impl IoBackend {
    fn push(&mut self, job: Job) {
        match self {
            IoBackend::Uring(uring) => uring.push(job),
            IoBackend::Threads(threads) => threads.push(job),
        }
    }
    fn submit(&mut self) {
        match self {
            IoBackend::Uring(uring) => uring.submit(),
            IoBackend::Threads(threads) => threads.submit(),
        }
    }
    fn has_done(&mut self) -> bool {
        match self {
            IoBackend::Uring(uring) => uring.has_done(),
            IoBackend::Threads(threads) => threads.has_done(),
        }
    }
    fn reap(&mut self, out: &mut Vec<(Job, Outcome)>) {
        match self {
            IoBackend::Uring(uring) => uring.reap(out),
            IoBackend::Threads(threads) => threads.reap(out),
        }
    }
    fn event_fd(&self) -> BorrowedFd<'_> {
        match self {
            IoBackend::Uring(uring) => uring.event_fd(),
            IoBackend::Threads(threads) => threads.event_fd(),
        }
    }
}

impl Disks {
    /// Initialises `backend` and returns an empty set of disks.
    pub fn new(backend: Backend) -> Result<Self, DiskError> {
        let nowhere = Path::new("");
        let io_backend = match backend {
            Backend::Uring => {
                let uring = Uring::new().map_err(|e| DiskError::new(nowhere, DiskErrorKind::NoUring(e)))?;
                IoBackend::Uring(Box::new(uring))
            }
            Backend::Threads => {
                IoBackend::Threads(Threads::new().map_err(|e| DiskError::os(nowhere, "start a thread", e))?)
            }
        };

        Ok(Self {
            io_backend,
            disks: Vec::new(),
            pool: BufferPool::default(),
            immediate_completions: Vec::new(),
            reaped: Vec::new(),
            executing: 0,
            in_flight: 0,
            first: 0,
            event: None,
            _stays_on_its_thread: PhantomData,
        })
    }

    /// Opens a disk and adds it. Returns its slot and its size in bytes.
    pub fn open(&mut self, path: &Path) -> Result<(DiskSlot, u64), DiskError> {
        Ok(self.add(OpenDisk::open(path)?))
    }

    /// Adds an open disk. Returns its slot and its size in bytes.
    pub fn add(&mut self, open: OpenDisk) -> (DiskSlot, u64) {
        let size = open.size();
        let waiting = VecDeque::new();
        self.disks.push(Disk { open: Some(Arc::new(open)), waiting, executing: 0, executing_bytes: 0 });
        (DiskSlot(self.disks.len() - 1), size)
    }

    /// Closes a disk. Queued and future requests fail with ENODEV. Requests in flight complete normally, and
    /// the disk is released after that.
    pub fn close(&mut self, slot: DiskSlot) {
        let Some(disk) = self.disks.get_mut(slot.0) else { return };
        disk.open = None;
        for order in disk.waiting.drain(..) {
            let done = DiskDone { token: order.token, result: Err(DiskFault::Io(libc::ENODEV)) };
            self.immediate_completions.push((slot, done));
        }
    }

    /// Returns true if the disk is closed and has no requests in flight, so that it can be opened again.
    pub fn is_free(&self, slot: DiskSlot) -> bool {
        self.disks.get(slot.0).is_none_or(|disk| disk.open.is_none() && disk.executing == 0)
    }

    /// Queues a request. No I/O starts before the next call to [`Disks::kick`] or [`Disks::poll`].
    pub fn submit(&mut self, slot: DiskSlot, order: DiskOrder) {
        self.in_flight += 1;
        let Some(disk) = self.disks.get_mut(slot.0) else {
            return self.complete_immediately(slot, order, Err(DiskFault::Io(libc::ENODEV)));
        };
        let Some(open) = &disk.open else {
            return self.complete_immediately(slot, order, Err(DiskFault::Io(libc::ENODEV)));
        };
        match job::check(&order.kind, open.size()) {
            Err(fault) => self.complete_immediately(slot, order, Err(fault)),
            Ok(0) if !matches!(order.kind, holdfast_types::DiskOrderKind::Flush) => {
                self.complete_immediately(slot, order, Ok(Bytes::new()));
            }
            Ok(_) => disk.waiting.push_back(order),
        }
    }

    fn complete_immediately(&mut self, slot: DiskSlot, order: DiskOrder, result: Outcome) {
        self.immediate_completions.push((slot, DiskDone { token: order.token, result }));
    }

    /// Submits queued requests to the kernel with one system call, up to the in-flight limits.
    pub fn kick(&mut self) {
        let count = self.disks.len();
        for step in 0..count {
            let slot = (self.first + step) % count;
            let disk = &mut self.disks[slot];
            let Some(open) = &disk.open else { continue };
            while self.executing < uring::IN_FLIGHT_MAX && disk.executing < DISK_DEPTH_MAX {
                let Some(order) = disk.waiting.front() else { break };
                let bytes = job::check(&order.kind, open.size()).unwrap_or(0);
                if disk.executing_bytes > 0 && disk.executing_bytes + bytes > DISK_BYTES_MAX {
                    break;
                }
                let Some(order) = disk.waiting.pop_front() else { break };
                self.io_backend.push(Job::new(slot, open, order, &self.pool));
                disk.executing += 1;
                disk.executing_bytes += bytes;
                self.executing += 1;
            }
        }
        self.first = if count == 0 { 0 } else { (self.first + 1) % count };
        self.io_backend.submit();
    }

    /// Appends completions to `out` without blocking and returns their number. Also submits queued requests
    /// for which capacity has become free.
    pub fn poll(&mut self, out: &mut Vec<(DiskSlot, DiskDone)>) -> usize {
        let before = out.len();
        out.append(&mut self.immediate_completions);
        let mut reaped = std::mem::take(&mut self.reaped);
        self.io_backend.reap(&mut reaped);
        let freed = !reaped.is_empty();
        for (job, outcome) in reaped.drain(..) {
            let disk = &mut self.disks[job.slot];
            disk.executing -= 1;
            disk.executing_bytes -= job.bytes;
            self.executing -= 1;
            let slot = DiskSlot(job.slot);
            let token = job.token;
            out.push((slot, DiskDone { token, result: job.finish(outcome) }));
        }
        self.reaped = reaped;
        let taken = out.len() - before;
        self.in_flight -= taken;
        if freed && self.disks.iter().any(|disk| !disk.waiting.is_empty()) {
            self.kick();
        }
        taken
    }

    /// Returns true if [`Disks::poll`] has completions to return.
    pub fn has_done(&mut self) -> bool {
        !self.immediate_completions.is_empty() || self.io_backend.has_done()
    }

    /// Waits until [`Disks::poll`] has completions to return. This method is cancel safe and requires a tokio
    /// runtime.
    pub async fn wait(&mut self) {
        while !self.has_done() {
            let event = match &self.event {
                Some(event) => event,
                None => match watch(self.io_backend.event_fd()) {
                    Ok(event) => self.event.insert(event),
                    // The eventfd could not be registered with tokio. Fall back to polling instead of
                    // failing.
                    Err(_) => {
                        tokio::task::yield_now().await;
                        continue;
                    }
                },
            };
            // Readiness is edge-triggered. Clear it before the next check, so that no later edge is missed.
            let ready: io::Result<_> = event.readable().await;
            if let Ok(mut ready) = ready {
                ready.clear_ready();
            }
        }
    }

    /// Returns the number of submitted requests whose completion has not been returned yet.
    pub fn in_flight(&self) -> usize {
        self.in_flight
    }
}

/// Registers a duplicate of the backend's eventfd with tokio.
fn watch(event: BorrowedFd<'_>) -> io::Result<AsyncFd<OwnedFd>> {
    let own = event.try_clone_to_owned()?;
    // SAFETY: an `OwnedFd` gives the same open descriptor for as long as it lives.
    let watched = unsafe { AsyncFd::register_with_interest(own, Interest::READABLE) };
    Ok(watched?)
}
