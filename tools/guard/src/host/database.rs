//! Reads the package database again when dpkg has ended.
//!
//! A busy host needs a minute for that, so the watching guard goes on meanwhile as if dpkg were still at work.

use super::{Host, STALL_TIMEOUT};
use crate::job::Job;
use crate::packages::{self, Database, Ledger, Stamp};
use crate::path::HostPath;
use crate::state::State;
use holdfast_guard_core::{Record, RecordKind};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Time for which the guard waits for the package manager. Neither a lock nor endless changes must blind it for good.
const MAX_INSTALL_TIME: Duration = Duration::from_secs(3600);
/// Time for which the guard waits for the database to be read, before it continues with other work.
const PATIENCE: Duration = Duration::from_secs(1);
/// Time for which the sensors' events wait during the first reading.
const MOMENT: Duration = Duration::from_millis(100);

/// The progress of keeping the database current.
#[derive(Default)]
pub(super) struct Refresh {
    /// The status file with which the last reading began. `None` if the database must be read again.
    stamp: Option<Stamp>,
    /// The time since which the package manager has been at work.
    locked_since: Option<Instant>,
    /// The time since which one reading has followed another.
    reading_since: Option<Instant>,
    /// The job that reads the database. It yields `None` if dpkg ran meanwhile. No second job starts while it hangs.
    job: Option<Job<io::Result<Option<Reading>>>>,
    has_stalled: bool,
}

struct Reading {
    database: Database,
    /// The old and the new ledger, if the new one must be stored.
    ledgers: Option<(Ledger, Ledger)>,
}

impl Refresh {
    fn is_reading(&self) -> bool {
        self.job.is_some() && !self.has_stalled
    }
}

fn is_recent(since: Option<Instant>) -> bool {
    since.is_some_and(|since| since.elapsed() < MAX_INSTALL_TIME)
}

impl Host {
    /// Returns true while the database may be behind the files: dpkg or apt is at work, or their result is being read.
    pub fn is_installing(&self) -> bool {
        is_recent(self.refresh.locked_since)
            || self.refresh.is_reading() && is_recent(self.refresh.reading_since)
    }

    /// Waits a moment for the reading that [`Host::poll_packages`] has begun. Returns true if it is over.
    pub fn advance_packages(&mut self) -> bool {
        self.take_reading(MOMENT);
        !self.refresh.is_reading()
    }

    /// Makes the next refresh read the package database, although its status file is the same.
    pub fn distrust_packages(&mut self) {
        self.refresh.stamp = None;
    }

    /// Reads the package database again if it has changed and dpkg has ended, and waits for that.
    pub fn refresh_packages(&mut self) {
        self.poll_packages();
        while !self.advance_packages() {}
    }

    /// Reads a changed package database again, but leaves the result of a long reading to a later call. Returns true if
    /// the database is new.
    pub fn poll_packages(&mut self) -> bool {
        let is_new = self.take_reading(Duration::ZERO);
        match (self.stamp_to_read(), &self.refresh.job) {
            (_, Some(_)) => {}
            (None, None) => self.refresh.reading_since = None,
            (Some(stamp), None) => {
                self.start_reading(stamp);
                return self.take_reading(PATIENCE) || is_new;
            }
        }
        is_new
    }

    /// Looks whether dpkg is at work. Returns the status file if the database should be read now.
    fn stamp_to_read(&mut self) -> Option<Stamp> {
        // dpkg writes the status before it gives up the lock, so the lock is looked at first.
        let since = self.refresh.locked_since;
        let look = self.tree.attempt(&HostPath::new(packages::STATUS), move |root, _| {
            Ok((packages::is_at_work(root, since.is_some()), packages::stamp(root)))
        });
        let (is_locked, stamp) = look
            .and_then(|look| look.ok_or(io::ErrorKind::NotFound.into()))
            .unwrap_or_else(|error| (false, Err(error)));
        self.refresh.locked_since = is_locked.then(|| since.unwrap_or_else(Instant::now));
        if is_recent(since) {
            self.distrust_packages();
        }
        let must_wait = is_recent(self.refresh.locked_since) && !self.database.packages.is_empty();
        self.checked(packages::FOLDER, stamp).filter(|stamp| !must_wait && self.refresh.stamp != Some(*stamp))
    }

    fn start_reading(&mut self, stamp: Stamp) {
        let stored =
            self.unsaved_ledger.clone().or_else(|| self.load("the record of packages", State::ledger));
        let is_locked = self.refresh.locked_since.is_some();
        let is_first = self.database.packages.is_empty();
        let job = self.tree.start(move |root| {
            let mut ledger = stored.clone().unwrap_or_default();
            let database = Database::load(root, &mut ledger)?;
            // Use the result only if dpkg did not run meanwhile, because it changes a package's lists and its version at
            // different moments.
            let is_settled = !packages::is_at_work(root, false) && packages::stamp(root).ok() == Some(stamp);
            let must_store = !is_locked && stored.as_ref() != Some(&ledger);
            let ledgers = must_store.then(|| (stored.unwrap_or_default(), ledger));
            Ok((is_settled || is_locked || is_first).then_some(Reading { database, ledgers }))
        });
        self.refresh.job = self.checked(packages::STATUS, job);
        self.refresh.stamp = self.refresh.job.as_ref().map(|_| stamp);
        self.refresh.reading_since.get_or_insert_with(Instant::now);
    }

    /// Waits up to `timeout` for the running reading. Returns true if it has brought a new database.
    fn take_reading(&mut self, timeout: Duration) -> bool {
        let Some(job) = &mut self.refresh.job else { return false };
        let result = job.wait(timeout).map(|result| result?);
        self.refresh.has_stalled = result.is_none() && job.idle_time() >= STALL_TIMEOUT;
        let Some(result) = result else {
            let progress = if self.refresh.has_stalled { Err(Job::<()>::stalled()) } else { Ok(()) };
            self.checked(packages::STATUS, progress);
            return false;
        };

        self.refresh.job = None;
        // Read again after an error of the file system, which may recover, or if dpkg ran meanwhile. An error in the
        // content would only recur.
        if result.as_ref().map_or_else(|error| error.raw_os_error().is_some(), Option::is_none) {
            self.distrust_packages();
        }
        let Some(reading) = self.checked(packages::STATUS, result).flatten() else { return false };

        if let Some((before, ledger)) = reading.ledgers {
            let runs = ledger.log.iter().filter(|run| !before.log.contains(run));
            self.news.extend(
                runs.map(|(at, text)| (0, Record::new(RecordKind::Change, *at, packages::STATUS, text))),
            );
            self.unsaved_ledger = Some(ledger);
        }

        self.database = Arc::new(reading.database);
        self.collect_conditions();
        true
    }
}
