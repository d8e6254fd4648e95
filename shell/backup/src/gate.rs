//! The rules for every access to a repository's content: its lock, its bandwidth limit, and append-only.
//!
//! A job that has lost its lock cannot publish or delete anything, whichever code asks for it.

use parking_lot::{Mutex, MutexGuard};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use holdfast_backup_core::{Error, ErrorKind, Location, Options, Result, Target};
use rustic_core::{FileType, Id};

use crate::folder::Folder;
use crate::lock::Lock;
use crate::rclone::Rclone;
use crate::rest::Rest;
use crate::storage::Files;
use crate::transport::{Kind, Transport};

/// Time for which one check of the locks permits deletions. Pruning may delete thousands of files.
const DELETION_PERMIT: Duration = Duration::from_secs(1);

pub(crate) struct Gate {
    transport: Arc<Watched>,
    options: Options,
    keeps_reserve: bool,
    lock: Mutex<Option<Lock>>,
    /// The time until which the transfers so far use up the bandwidth.
    busy_until: Mutex<Instant>,
}

impl Gate {
    pub(crate) fn connect(target: &Target) -> Result<Arc<Self>> {
        let location = Location::parse(&target.location)?;
        let options = target.options.clone();
        options.check()?;
        // Restic's REST server stores only the kinds of files that it knows.
        let keeps_reserve = !options.is_append_only && !matches!(location, Location::Rest { .. });
        let inner: Box<dyn Transport> = match location {
            Location::Folder(path) => Box::new(Folder(path.into())),
            Location::Rest { url } => Box::new(Rest::new(target, url)?),
            Location::S3 { endpoint, path } => Box::new(Rclone::s3(target, &endpoint, &path)?),
            Location::Sftp { user, host, port, path } => {
                Box::new(Rclone::sftp(target, &user, &host, port, &path)?)
            }
        };
        let transport = Arc::new(Watched { inner, has_failed_change: AtomicBool::new(false) });
        let busy_until = Mutex::new(Instant::now());
        Ok(Arc::new(Self { transport, options, keeps_reserve, lock: Mutex::new(None), busy_until }))
    }

    pub(crate) fn transport(&self) -> Arc<dyn Transport> {
        self.transport.clone()
    }

    /// Returns true if a write or a deletion has failed since the last call.
    pub(crate) fn take_failed_change(&self) -> bool {
        self.transport.has_failed_change.swap(false, Ordering::Relaxed)
    }

    pub(crate) fn keeps_reserve(&self) -> bool {
        self.keeps_reserve
    }

    /// Returns the lock of the running job.
    pub(crate) fn lock(&self) -> MutexGuard<'_, Option<Lock>> {
        self.lock.lock()
    }

    pub(crate) fn check_may_delete(&self) -> Result<()> {
        let message = "the target is append-only; delete and prune from another computer";
        if self.options.is_append_only { Err(Error::new(ErrorKind::Invalid, message)) } else { Ok(()) }
    }

    fn confirm_lock(&self, within: Duration) -> Result<()> {
        self.lock().as_mut().map_or(Ok(()), |lock| lock.confirm(within))
    }

    /// Waits until a transfer has taken the time that the bandwidth limit demands.
    fn pace(&self, began: Instant, bytes: usize) {
        let Some(rate) = self.options.bytes_per_second else { return };
        let end = {
            let mut busy_until = self.busy_until.lock();
            *busy_until = began.max(*busy_until) + Duration::from_secs_f64(bytes as f64 / rate as f64);
            *busy_until
        };
        std::thread::sleep(end.saturating_duration_since(Instant::now()));
    }
}

impl Files for Arc<Gate> {
    fn create(&self) -> Result<()> {
        self.transport.create()
    }

    fn list(&self, kind: FileType) -> Result<Vec<(Id, u32)>> {
        self.transport.list(Kind::Content(kind))
    }

    fn read(&self, kind: FileType, id: &Id, range: Option<(u32, u32)>) -> Result<Bytes> {
        let began = Instant::now();
        self.transport.read(Kind::Content(kind), id, range).inspect(|data| self.pace(began, data.len()))
    }

    fn write(&self, kind: FileType, id: &Id, content: &[Bytes]) -> Result<()> {
        // Writing a pack needs no check, because a pack has no effect until an index file lists it.
        if kind != FileType::Pack {
            self.confirm_lock(Duration::ZERO)?;
        }
        let began = Instant::now();
        self.transport.write(Kind::Content(kind), id, content)?;
        // The process may have been paused between the check of its lock and the write.
        if kind == FileType::Snapshot
            && let Err(error) = self.confirm_lock(Duration::ZERO)
        {
            // Ignore the error. If the snapshot cannot be removed, the next check examines it.
            _ = self.remove(kind, id);
            return Err(error);
        }
        self.pace(began, content.iter().map(Bytes::len).sum());
        Ok(())
    }

    fn remove(&self, kind: FileType, id: &Id) -> Result<()> {
        self.check_may_delete()?;
        // No other file depends on a snapshot.
        if kind != FileType::Snapshot {
            self.confirm_lock(DELETION_PERMIT)?;
        }
        self.transport.remove(Kind::Content(kind), id)
    }
}

/// A transport that remembers a failed change of any file, including locks.
struct Watched {
    inner: Box<dyn Transport>,
    has_failed_change: AtomicBool,
}

impl Watched {
    fn watch(&self, change: Result<()>) -> Result<()> {
        change.inspect_err(|_| self.has_failed_change.store(true, Ordering::Relaxed))
    }
}

impl Transport for Watched {
    fn create(&self) -> Result<()> {
        self.watch(self.inner.create())
    }

    fn list(&self, kind: Kind) -> Result<Vec<(Id, u32)>> {
        self.inner.list(kind)
    }

    fn read(&self, kind: Kind, id: &Id, range: Option<(u32, u32)>) -> Result<Bytes> {
        self.inner.read(kind, id, range)
    }

    fn write(&self, kind: Kind, id: &Id, content: &[Bytes]) -> Result<()> {
        self.watch(self.inner.write(kind, id, content))
    }

    fn remove(&self, kind: Kind, id: &Id) -> Result<()> {
        self.watch(self.inner.remove(kind, id))
    }

    fn remove_unfinished(&self, age: Duration) {
        self.inner.remove_unfinished(age);
    }

    fn abort_uploads(&self, age: Duration) -> Result<()> {
        self.inner.abort_uploads(age)
    }
}
