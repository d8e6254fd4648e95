//! The thread that writes the control plane's database.
//!
//! Queued jobs are written in one transaction with one flush. They complete in arrival order, because
//! openraft treats an entry as stored once a later entry's callback has run.
//!
//! A full file system or a failing disk does not terminate the daemon. The failed job and all later jobs wait
//! until a retry succeeds. Meanwhile the host looks slow to its peers. If it is the leader, it sends no Raft
//! heartbeats, and another host is elected.
//!
//! After a failed write or flush, the kernel may have marked unwritten pages as clean. Both files are
//! therefore rewritten before the retry.

use super::content::{COMMITTED, GENERATION, Loaded, NUMBER, PURGED, SNAPSHOT, VOTE};
use super::database::{Change, Database, Failure};
use super::monitor::WriteMonitor;
use super::pair::{Pair, for_both, open, reopen_after_failure};
use super::{DatabaseDamage, StoreError};
use crate::codec;
use crate::raft_types::LogId;
use holdfast_types::HostId;
use parking_lot::Mutex;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::Duration;
use tokio::sync::oneshot;

/// Capacity of the job queue. A small queue suffices, because the log makes openraft wait for each flush.
const QUEUE: usize = 64;

/// Delay before retrying a failed write.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// The party to notify when a job completes.
enum JobCallback {
    Waiter(oneshot::Sender<io::Result<()>>),
    Nobody,
}

enum WriteOp {
    Append(Vec<(u64, Vec<u8>)>),
    Put(&'static str, Vec<u8>),
    Truncate(u64),
    /// Purges the log up to an index, and optionally stores the new snapshot that replaces these entries.
    Purge(u64, Vec<u8>, Option<Vec<u8>>),
    /// Only flushes, as a barrier or to measure the disk's latency.
    Flush,
    /// Panics the given number of times, to simulate a panic in redb.
    #[cfg(test)]
    Panic(std::sync::atomic::AtomicU32),
}

struct Job {
    change: WriteOp,
    done: JobCallback,
}

/// A handle that submits jobs to the writer thread. The thread exits and closes the database when the last
/// handle is dropped.
#[derive(Clone)]
pub(crate) struct Writer {
    jobs: SyncSender<Job>,
    progress: WriteMonitor,
    /// The last log entry covered by the newest snapshot submitted to the thread.
    snapshot: Arc<Mutex<Option<LogId>>>,
}

impl Writer {
    /// Opens or creates the host's database in `dir` and starts the writer thread. Also returns any repaired
    /// damage.
    pub(crate) fn open(
        dir: &Path,
        host: HostId,
    ) -> Result<(Writer, Loaded, Option<DatabaseDamage>), StoreError> {
        let path = dir.to_owned();
        let (jobs, queue) = sync_channel(QUEUE);
        let (ready, opened) = sync_channel(1);
        let progress = WriteMonitor::default();
        let thread_progress = progress.clone();
        let mut files = Files { dir: dir.to_owned(), host, pair: None };

        let thread = std::thread::Builder::new().name("control-db".into());
        let spawned = thread.spawn(move || match open(&files.dir, host) {
            Ok(opened) => {
                if ready.send(Ok((opened.loaded, opened.repaired))).is_ok() {
                    files.pair = Some(opened.pair);
                    run(files, &queue, &thread_progress);
                }
            }
            Err(error) => {
                // Sending fails only if the caller has stopped waiting.
                let _ = ready.send(Err(error));
            }
        });
        spawned.map_err(|source| StoreError::Io { path: path.clone(), source })?;

        let gave_up = || StoreError::Corrupt { path, what: "the database library panicked".into() };
        // Report a damaged database if the writer thread exits without sending a result. This happens when
        // redb panics, which it does on some kinds of damage.
        let (loaded, mended) = opened.recv().unwrap_or_else(|_| Err(gave_up()))?;
        let last = loaded.snapshot.as_ref().and_then(|snapshot| snapshot.meta.last_log_id);
        Ok((Writer { jobs, progress, snapshot: Arc::new(Mutex::new(last)) }, loaded, mended))
    }

    pub(crate) fn monitor(&self) -> WriteMonitor {
        self.progress.clone()
    }

    /// Appends entries, and waits until they are flushed.
    pub(crate) async fn append(&self, entries: Vec<(u64, Vec<u8>)>) -> io::Result<()> {
        self.wait(WriteOp::Append(entries)).await
    }

    pub(crate) async fn put_vote(&self, bytes: Vec<u8>) -> io::Result<()> {
        self.progress.vote_begins();
        let stored = self.wait(WriteOp::Put(VOTE, bytes)).await;
        self.progress.vote_ends();
        stored
    }

    /// Stores a snapshot that covers the log up to `last`, unless a newer snapshot was already submitted. A
    /// snapshot received from the leader (`replaces_log`) also purges that log in the same transaction.
    pub(crate) async fn put_snapshot(
        &self,
        last: Option<LogId>,
        bytes: Vec<u8>,
        replaces_log: bool,
    ) -> io::Result<()> {
        let change = match last {
            Some(last) if replaces_log => {
                let purged = codec::encode(&last).map_err(io::Error::other)?;
                WriteOp::Purge(last.index, purged, Some(bytes))
            }
            _ => WriteOp::Put(SNAPSHOT, bytes),
        };
        let waiter = {
            let mut newest = self.snapshot.lock();
            if *newest > last {
                return Ok(());
            }
            let waiter = self.send(change)?;
            *newest = last;
            waiter
        };
        waiter.await.map_err(|_| writer_gone())?
    }

    pub(crate) async fn put_generation(&self, bytes: Vec<u8>) -> io::Result<()> {
        self.wait(WriteOp::Put(GENERATION, bytes)).await
    }

    /// Stores the commit position without forcing a flush. If the position is lost, a restarted host merely
    /// waits for a leader before it applies its log.
    pub(crate) fn put_committed(&self, bytes: Vec<u8>) -> io::Result<()> {
        let job = Job { change: WriteOp::Put(COMMITTED, bytes), done: JobCallback::Nobody };
        self.jobs.send(job).map_err(|_| writer_gone())
    }

    /// Removes the log entries with index `from` and above.
    pub(crate) async fn truncate(&self, from: u64) -> io::Result<()> {
        self.wait(WriteOp::Truncate(from)).await
    }

    /// Removes the log entries up to and including `upto`.
    ///
    /// openraft may call this before the snapshot that covers the entries is stored. Purging them at that
    /// point would lose them in a crash, so they are kept until `put_snapshot` purges them. The call still
    /// waits for a flush, so that openraft's next append is ordered after the snapshot.
    pub(crate) async fn purge(&self, upto: LogId, purged: Vec<u8>) -> io::Result<()> {
        let is_covered = *self.snapshot.lock() >= Some(upto);
        self.wait(if is_covered { WriteOp::Purge(upto.index, purged, None) } else { WriteOp::Flush }).await
    }

    pub(super) async fn flush(&self) -> io::Result<()> {
        self.wait(WriteOp::Flush).await
    }

    async fn wait(&self, change: WriteOp) -> io::Result<()> {
        self.send(change)?.await.map_err(|_| writer_gone())?
    }

    fn send(&self, change: WriteOp) -> io::Result<oneshot::Receiver<io::Result<()>>> {
        let (done, waiter) = oneshot::channel();
        self.jobs.send(Job { change, done: JobCallback::Waiter(done) }).map_err(|_| writer_gone())?;
        Ok(waiter)
    }

    /// Submits a write that simulates `times` panics in redb.
    #[cfg(test)]
    pub(super) async fn panic(&self, times: u32) -> io::Result<()> {
        self.wait(WriteOp::Panic(times.into())).await
    }
}

fn writer_gone() -> io::Error {
    io::Error::other("the writer thread of the control plane database has exited")
}

fn finish(done: JobCallback, result: io::Result<()>) {
    match done {
        JobCallback::Waiter(waiter) => {
            // Ignore the error: the waiting task may have been dropped when its runtime shut down.
            let _ = waiter.send(result);
        }
        JobCallback::Nobody => {}
    }
}

/// The database files, and the information needed to reopen them.
struct Files {
    dir: PathBuf,
    host: HostId,
    /// The open files. `None` after a failure, until they are reopened.
    pair: Option<Pair>,
}

fn run(mut files: Files, queue: &Receiver<Job>, progress: &WriteMonitor) {
    while let Some(first) = next(queue, progress) {
        let mut jobs = vec![first];
        jobs.extend(queue.try_iter().take(QUEUE - 1));
        progress.begins();
        let written = write(&mut files, &mut jobs, queue, progress);
        progress.ends(needs_flush(&jobs));
        for job in jobs {
            let result = written.as_ref().map_err(|gone| io::Error::other(gone.to_string()));
            finish(job.done, result.copied());
        }
    }
}

/// Waits for the next job. Returns `None` when all senders have been dropped.
///
/// A slow disk is probed periodically, because it would otherwise stay marked as slow on an idle cluster.
fn next(queue: &Receiver<Job>, progress: &WriteMonitor) -> Option<Job> {
    let Some(idle) = progress.probe_after() else { return queue.recv().ok() };
    match queue.recv_timeout(idle) {
        Ok(job) => Some(job),
        Err(RecvTimeoutError::Timeout) => Some(Job { change: WriteOp::Flush, done: JobCallback::Nobody }),
        Err(RecvTimeoutError::Disconnected) => None,
    }
}

/// Writes the jobs, retrying until the write succeeds or all senders are dropped. Jobs that arrive between
/// retries join the batch.
///
/// A failed attempt may have been partly or fully stored. Each job must therefore be safe to replay after the
/// jobs that follow it.
fn write(
    files: &mut Files,
    jobs: &mut Vec<Job>,
    queue: &Receiver<Job>,
    progress: &WriteMonitor,
) -> io::Result<()> {
    loop {
        let error = match try_write(files, jobs) {
            Ok(()) => return Ok(()),
            Err(error) => error.to_string(),
        };
        if progress.failed(&error) {
            tracing::error!(%error, "cannot write the control plane database; retrying");
        }
        if jobs.len() >= QUEUE {
            std::thread::sleep(RETRY_DELAY);
            continue;
        }
        match queue.recv_timeout(RETRY_DELAY) {
            Ok(job) => jobs.push(job),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return Err(io::Error::other(error)),
        }
    }
}

fn try_write(files: &mut Files, jobs: &[Job]) -> Result<(), StoreError> {
    let dir = &files.dir;
    let host = files.host;
    let pair = files.pair.take();
    // Treat a panic as a failed write, because redb panics on some kinds of damage. Move `pair` into the
    // closure, so that a panic closes the files during unwinding. If they were closed later, redb would write
    // on close and block on the interrupted transaction.
    let written = catch_unwind(AssertUnwindSafe(move || {
        let mut pair = pair.map_or_else(|| reopen_after_failure(dir, host), Ok)?;
        commit_to_both(&mut pair, jobs).map_err(|failure| failure.at(dir))?;
        Ok(pair)
    }));
    let gave_up = |_| StoreError::Corrupt { path: dir.clone(), what: "the database library panicked".into() };
    files.pair = Some(written.map_err(gave_up)??);
    Ok(())
}

/// Returns true if the batch must be flushed, because a job has a waiter or requests a flush.
fn needs_flush(jobs: &[Job]) -> bool {
    jobs.iter().any(|j| !matches!(j.done, JobCallback::Nobody) || matches!(j.change, WriteOp::Flush))
}

/// Commits the jobs to both files in parallel, in one transaction each.
fn commit_to_both(pair: &mut Pair, jobs: &[Job]) -> Result<(), Failure> {
    // A file may lack a transaction that was not flushed, and needs no repair for that.
    let flushes = needs_flush(jobs);
    pair.number += u64::from(flushes);
    let number = pair.number.to_le_bytes();

    let commit = |database: &Database| {
        let mut changes = changes_of(jobs);
        changes.push(Change::Put(NUMBER, &number));
        database.commit(&changes, flushes)
    };
    for_both(&pair.main, &pair.copy, commit).map(drop)
}

fn changes_of(jobs: &[Job]) -> Vec<Change<'_>> {
    let mut changes = Vec::new();
    for job in jobs {
        match &job.change {
            WriteOp::Append(entries) => {
                changes.extend(entries.iter().map(|(index, bytes)| Change::Append(*index, bytes)))
            }
            WriteOp::Put(key, bytes) => changes.push(Change::Put(key, bytes)),
            WriteOp::Flush => {}
            WriteOp::Truncate(from) => changes.push(Change::RemoveEntries(*from..=u64::MAX)),
            WriteOp::Purge(upto, purged, snapshot) => {
                changes.extend([Change::RemoveEntries(0..=*upto), Change::Put(PURGED, purged)]);
                changes.extend(snapshot.as_ref().map(|snapshot| Change::Put(SNAPSHOT, snapshot)));
            }
            #[cfg(test)]
            WriteOp::Panic(left) => {
                use std::sync::atomic::Ordering::Relaxed;
                let is_left = left.try_update(Relaxed, Relaxed, |n| n.checked_sub(1)).is_ok();
                assert!(!is_left, "the library gives up");
            }
        }
    }
    changes
}
