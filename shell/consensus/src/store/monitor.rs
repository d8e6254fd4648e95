//! Measures the writes of the control plane's database, to tell a slow disk from one that hangs.

use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio::time::timeout;

/// Duration from which a write counts as slow, about ten times the flush time of an idle hard disk. The disk
/// is slow if half of the last ten writes were.
pub(crate) const SLOW_WRITE: Duration = Duration::from_millis(200);
const SLOW_WRITES: usize = 5;
const WRITE_WINDOW: usize = 10;
/// Idle time after which the writer flushes a slow disk, to measure whether it is still slow.
const PROBE_AFTER: Duration = Duration::from_secs(2);

/// Number of recent writes from which the flush time is computed, and the minimum number for a reliable result.
const FLUSH_WINDOW: usize = 5;
const PROVING_WRITES: usize = 3;
/// The longest flush time to which time limits adapt.
const MAX_FLUSH_TIME: Duration = Duration::from_secs(3);

/// A monitor of the latency and failures of database writes. Clones share the same state.
#[derive(Clone, Debug, Default)]
pub(crate) struct WriteMonitor {
    progress: Arc<Mutex<Progress>>,
    fails: Arc<Notify>,
}

#[derive(Debug, Default)]
struct Progress {
    /// Start time of the write in progress.
    since: Option<Instant>,
    /// The latest error of the write in progress.
    failed: Option<String>,
    /// The durations of the recent flushed writes, newest first.
    flushes: VecDeque<Duration>,
    is_storing_vote: bool,
    /// True if a vote was stored or begun since the last call of `take_vote`.
    has_new_vote: bool,
}

impl Progress {
    /// Returns the second longest of the recent flushes, so that a single hang does not count.
    fn flush_time(&self) -> Duration {
        let mut recent = Vec::from_iter(self.flushes.iter().take(FLUSH_WINDOW).copied());
        recent.sort_unstable();
        recent.get(recent.len().saturating_sub(2)).copied().unwrap_or_default().min(MAX_FLUSH_TIME)
    }

    fn pending_for(&self) -> Duration {
        self.since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Returns the time left until the write in progress counts as stalled: after twice the usual flush time plus
    /// `patience`.
    fn until_stall(&self, patience: Duration) -> Duration {
        (patience + 2 * self.flush_time()).saturating_sub(self.pending_for())
    }
}

impl WriteMonitor {
    pub(super) fn begins(&self) {
        self.progress.lock().since = Some(Instant::now());
    }

    pub(super) fn ends(&self, is_flushed: bool) {
        let mut progress = self.progress.lock();
        let took = progress.since.take().map_or(Duration::ZERO, |since| since.elapsed());
        progress.failed = None;
        if is_flushed {
            progress.flushes.push_front(took);
            progress.flushes.truncate(WRITE_WINDOW);
        }
    }

    /// Returns true if at least half of the recent writes were slow.
    pub(crate) fn is_slow(&self) -> bool {
        self.progress.lock().flushes.iter().filter(|took| **took >= SLOW_WRITE).count() >= SLOW_WRITES
    }

    /// Returns the time that a flush takes on this disk at present.
    pub(crate) fn flush_time(&self) -> Duration {
        self.progress.lock().flush_time()
    }

    pub(crate) fn last_flush_time(&self) -> Duration {
        self.progress.lock().flushes.front().copied().unwrap_or_default().min(MAX_FLUSH_TIME)
    }

    /// Returns the flush time, or `None` until enough writes have been measured.
    pub(crate) fn proved_flush_time(&self) -> Option<Duration> {
        let progress = self.progress.lock();
        (progress.flushes.len() >= PROVING_WRITES).then(|| progress.flush_time())
    }

    /// Returns the idle time after which a slow disk is measured again. Few real writes then wait for a probe.
    pub(super) fn probe_after(&self) -> Option<Duration> {
        let last = self.last_flush_time();
        (self.is_slow() || self.flush_time().max(last) >= SLOW_WRITE).then(|| PROBE_AFTER + 2 * last)
    }

    pub(super) fn vote_begins(&self) {
        let mut progress = self.progress.lock();
        progress.is_storing_vote = true;
        progress.has_new_vote = true;
    }

    pub(super) fn vote_ends(&self) {
        self.progress.lock().is_storing_vote = false;
    }

    /// If a vote is new or still being stored, returns its flush time so far, and whether it is new.
    pub(crate) fn take_vote(&self) -> Option<(Duration, bool)> {
        let mut progress = self.progress.lock();
        let is_new = std::mem::take(&mut progress.has_new_vote);
        let flush = progress.flush_time().max(progress.pending_for()).min(MAX_FLUSH_TIME);
        (is_new || progress.is_storing_vote).then_some((flush, is_new))
    }

    /// Returns a description of the problem if the current write has failed or is late by `patience`.
    pub(crate) fn stall_reason(&self, patience: Duration) -> Option<String> {
        let progress = self.progress.lock();
        let is_slow = progress.since.is_some() && progress.until_stall(patience).is_zero();
        let silent = || is_slow.then(|| "its disk does not answer".to_owned());
        progress.failed.clone().or_else(silent)
    }

    /// Waits until `stall_reason` reports a problem. While no write is in progress, checks only once per
    /// `patience`, because a new write cannot time out sooner.
    pub(crate) async fn until_stalled(&self, patience: Duration) {
        loop {
            let fails = self.fails.notified();
            let left = self.progress.lock().until_stall(patience);
            if self.stall_reason(patience).is_some() {
                return;
            }
            let _ = timeout(left, fails).await;
        }
    }

    /// Records a write failure. Returns true if the error differs from the previous one.
    pub(super) fn failed(&self, error: &str) -> bool {
        let before = self.progress.lock().failed.replace(error.to_owned());
        self.fails.notify_waiters();
        before.as_deref() != Some(error)
    }
}
