//! Restic's locks (docs/design/backups.md#locks).
//!
//! A job holds its lock for as long as the lock's file exists. Restic and Holdfast both delete a stale lock of
//! Holdfast before they work against it, so a wrong clock can fail a job, but cannot let it publish.

mod file;

use std::collections::BTreeSet;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use holdfast_backup_core::{Error, ErrorKind, Result};
use rustic_core::Id;
use rustic_core::repofile::MasterKey;
use serde::{Deserialize, Serialize};

use crate::Repository;
use crate::transport::{Kind, Transport};
pub(crate) use file::seal;
use file::{LOCK_BYTES_MAX, Life, LockFile};

/// Number of listings after which an unreadable lock is an error. Its holder may just have replaced the lock.
const LIST_ATTEMPTS: usize = 5;

/// The purpose of a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Access {
    /// Reading. It goes on without a lock if the target is full or read-only.
    Read,
    /// Storing a backup.
    Add,
    /// Pruning that at first only marks unused data. Restic ignores these marks, so only Holdfast may read and add
    /// meanwhile.
    Prune,
    /// Pruning that deletes at once.
    Alone,
}

impl Access {
    fn deletes(self) -> bool {
        matches!(self, Self::Prune | Self::Alone)
    }
}

/// A job's lock. Dropping it deletes its file.
pub(crate) struct Lock {
    transport: Arc<dyn Transport>,
    key: MasterKey,
    access: Access,
    /// The lock's file, or the reason why the job has none.
    own: Result<Id>,
    /// The locks that need not be read again.
    harmless: BTreeSet<Id>,
    confirmed: Instant,
}

impl Repository {
    /// Runs `work` under a lock, which a thread refreshes. Fails with [`ErrorKind::Locked`] if another lock conflicts.
    ///
    /// Backups and prunings take their locks themselves. Within `work`, they use the lock of this call.
    pub fn locked<T>(
        &self,
        access: Access,
        work: impl FnOnce() -> std::result::Result<T, Error>,
    ) -> std::result::Result<T, Error> {
        if self.gate.lock().is_some() {
            return work();
        }
        *self.gate.lock() = Some(Lock::take(self.gate.transport(), self.opened()?.key(), access)?);
        let gate = &self.gate;
        let interval = self.settings.refresh_locks;
        std::thread::scope(|scope| {
            let (_working, ended) = mpsc::channel::<()>();
            scope.spawn(move || {
                while ended.recv_timeout(interval) == Err(mpsc::RecvTimeoutError::Timeout) {
                    // If the refresh fails, the old lock file stays valid until somebody deletes it.
                    _ = gate.lock().as_mut().map(Lock::refresh);
                }
                *gate.lock() = None;
            });
            // Another program may have broken the lock and moved files. That must not count as damage.
            work().map_err(|error| {
                let mut lock = gate.lock();
                let lock = lock.as_mut().filter(|_| error.kind == ErrorKind::Damaged);
                let lost = lock.and_then(|lock| lock.confirm(Duration::ZERO).err());
                lost.filter(|lost| lost.kind == ErrorKind::Locked).unwrap_or(error)
            })
        })
    }
}

impl Lock {
    fn take(transport: Arc<dyn Transport>, key: MasterKey, access: Access) -> Result<Self> {
        let mut lock = Self {
            transport,
            key,
            access,
            own: Err(lost()),
            harmless: BTreeSet::new(),
            confirmed: Instant::now(),
        };
        lock.own = lock.clear_the_way().and_then(|()| lock.write());
        // If two programs lock at the same time, at least one of them sees the other's lock here.
        match lock.confirm(Duration::ZERO) {
            Err(error) if access != Access::Read || error.kind == ErrorKind::Locked => Err(error),
            _ => Ok(lock),
        }
    }

    /// Fails if a running program excludes this job. Deletes the locks that killed workers have left.
    fn clear_the_way(&mut self) -> Result<()> {
        let mut can_delete = true;
        for (id, other) in self.list()?.1 {
            let remove = || self.transport.remove(Kind::Lock, &id);
            match (other.life(), other.excludes(self.access)) {
                (Life::Running, true) => return Err(locked_by(&other)),
                // Keep a foreign lock, because restic may not notice its loss. If restic still runs, its next refresh
                // stops this job.
                _ if other.is_foreign() => {}
                (Life::Overdue, true) => remove()?,
                // Only pruning deletes overdue locks that do not conflict. Otherwise one wrong clock would fail all
                // backups.
                (Life::Overdue, false) if !self.access.deletes() => {}
                (Life::Overdue | Life::Ended, _) => can_delete = can_delete && remove().is_ok(),
                (Life::Running, false) => {}
            }
            self.harmless.insert(id);
        }
        Ok(())
    }

    /// Fails unless the lock is held. Skips the check if the last confirmation is younger than `within`.
    pub(crate) fn confirm(&mut self, within: Duration) -> Result<()> {
        let own = self.own.clone()?;
        let began = Instant::now();
        if self.confirmed.elapsed() < within {
            return Ok(());
        }
        let (all, new) = self.list()?;
        if !all.contains(&own) {
            return Err(lost());
        }
        // A lock that has appeared during this job is not stale, whatever its date is.
        if let Some((_, other)) = new.iter().find(|(_, other)| other.excludes(self.access)) {
            self.replace(Err(locked_by(other)));
            return Err(locked_by(other));
        }
        self.harmless.extend(new.iter().map(|(id, _)| *id));
        self.confirmed = began;
        Ok(())
    }

    fn refresh(&mut self) -> Result<()> {
        self.confirm(Duration::ZERO)?;
        let new = self.write()?;
        // The old file must still exist now. Otherwise the repository was unlocked for a while.
        self.confirm(Duration::ZERO).inspect_err(|_| _ = self.transport.remove(Kind::Lock, &new))?;
        self.replace(Ok(new));
        Ok(())
    }

    fn write(&mut self) -> Result<Id> {
        let content = serde_json::to_vec(&LockFile::new(self.access)).expect("strings and numbers are JSON");
        let (id, file) = seal(&self.key, &content);
        self.harmless.insert(id);
        self.transport.write(Kind::Lock, &id, &[file.into()]).map(|()| id)
    }

    fn replace(&mut self, new: Result<Id>) {
        if let Ok(old) = std::mem::replace(&mut self.own, new) {
            // Ignore the error. If the old lock file cannot be removed, it becomes stale.
            _ = self.transport.remove(Kind::Lock, &old);
        }
    }

    /// Returns the IDs of all locks, and the content of the new locks.
    ///
    /// Skips a file that cannot be decoded. If that file is still being written, its writer will see this job's lock.
    fn list(&self) -> Result<(Vec<Id>, Others)> {
        let mut others = Others::new();
        let mut attempt = || {
            let all = self.transport.list(Kind::Lock)?;
            for (id, _) in all
                .iter()
                .filter(|(id, size)| (1..=LOCK_BYTES_MAX).contains(size) && !self.harmless.contains(id))
            {
                if others.iter().all(|(read, _)| read != id) {
                    let file = self.transport.read(Kind::Lock, id, None)?;
                    others.extend(LockFile::open(&self.key, &file).map(|other| (*id, other)));
                }
            }
            Result::Ok(all.into_iter().map(|(id, _)| id).collect())
        };
        let all = (1..LIST_ATTEMPTS).fold(attempt(), |result, _| result.or_else(|_| attempt()))?;
        Ok((all, others))
    }
}

type Others = Vec<(Id, LockFile)>;

impl Drop for Lock {
    fn drop(&mut self) {
        self.replace(Err(lost()));
    }
}

fn locked_by(other: &LockFile) -> Error {
    let advice = "try again when it has ended; the lock of a killed program expires within half an hour";
    Error::new(ErrorKind::Locked, format!("the repository is locked by {}; {advice}", other.holder()))
}

fn lost() -> Error {
    let advice = "check that the target is mounted and that the clocks are right, and try again";
    Error::new(
        ErrorKind::Locked,
        format!("the job has stopped, because its lock on the repository is gone; {advice}"),
    )
}
