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

use super::monitor::WriteMonitor;
use super::pair::{Pair, for_both, open, reopen_after_failure};
use super::{DatabaseDamage, StoreError};
use crate::raft_types::{Entry, LogId, SnapshotMeta, TypeConfig, Vote};
use crate::{codec, recover::GroupGeneration};
use holdfast_cluster::Format;
use holdfast_types::HostId;
use openraft::storage::LogFlushed;
use parking_lot::Mutex;
use redb::{Database, Durability, ReadableTable, Table, TableDefinition};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::Duration;
use tokio::sync::oneshot;

pub(super) const META: TableDefinition<&str, &[u8]> = TableDefinition::new("meta");
pub(super) const LOG: TableDefinition<u64, &[u8]> = TableDefinition::new("log");
const IDENTITY: &str = "identity";
pub(super) const VOTE: &str = "vote";
pub(super) const COMMITTED: &str = "committed";
pub(super) const PURGED: &str = "purged";
pub(super) const SNAPSHOT: &str = "snapshot";
pub(super) const GENERATION: &str = "generation";
/// Key of the last transaction's sequence number, which shows which of the two files is newer.
const NUMBER: &str = "number";
/// Version of the table layout. The stored values are versioned separately (codec.rs).
const LAYOUT_VERSION: u32 = 2;
/// Capacity of the job queue. A small queue suffices, because openraft waits for each flush before it submits
/// more writes.
const QUEUE: usize = 64;

/// Delay before retrying a failed write.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// The stored form of a snapshot.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct StoredSnapshot {
    pub(crate) meta: SnapshotMeta,
    pub(crate) data: Vec<u8>,
}

impl StoredSnapshot {
    /// Encodes the snapshot with the same version byte as the map inside it.
    pub(crate) fn encode(&self) -> Result<Vec<u8>, codec::CodecError> {
        codec::encode_around(&self.data, self)
    }
}

/// The content of the database at the time it was opened.
#[derive(Debug, Default)]
pub(crate) struct Loaded {
    pub(crate) vote: Option<Vote>,
    pub(crate) committed: Option<LogId>,
    pub(crate) purged: Option<LogId>,
    pub(crate) log: BTreeMap<u64, Entry>,
    pub(crate) snapshot: Option<StoredSnapshot>,
    /// The generation of this host's Raft group. `None` means that the host joins the first group that
    /// contacts it.
    pub(crate) generation: Option<GroupGeneration>,
}

impl Loaded {
    /// Returns true if the database has never held a vote, log entry or snapshot.
    pub(crate) fn is_empty(&self) -> bool {
        self.vote.is_none() && self.snapshot.is_none() && self.log.is_empty() && self.purged.is_none()
    }
}

/// The party to notify when a job completes.
enum JobCallback {
    Appended(LogFlushed<TypeConfig>),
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
        let thread_dir = dir.to_owned();
        let progress = WriteMonitor::default();
        let thread_progress = progress.clone();

        let thread = std::thread::Builder::new().name("control-db".into());
        let spawned = thread.spawn(move || match open(&thread_dir, host) {
            Ok(opened) => {
                if ready.send(Ok((opened.loaded, opened.repaired))).is_ok() {
                    let database = Files { dir: thread_dir, host, pair: Some(opened.pair) };
                    run(database, &queue, &thread_progress);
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

    /// Appends entries; `done` is called when they are flushed.
    pub(crate) fn append(&self, entries: Vec<(u64, Vec<u8>)>, done: LogFlushed<TypeConfig>) {
        let job = Job { change: WriteOp::Append(entries), done: JobCallback::Appended(done) };
        if let Err(gone) = self.jobs.send(job) {
            finish(gone.0.done, Err(writer_gone()));
        }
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

    #[cfg(test)]
    pub(super) async fn append_and_wait(&self, entries: Vec<(u64, Vec<u8>)>) -> io::Result<()> {
        self.wait(WriteOp::Append(entries)).await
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
        JobCallback::Appended(flushed) => flushed.log_io_completed(result),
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

/// A redb error, boxed because it is large.
pub(super) struct Failure(pub(super) Box<redb::Error>);

impl Failure {
    /// Converts to a `StoreError` for `path`. An operating system error does not imply that the file is
    /// corrupt.
    pub(super) fn at(self, path: &Path) -> StoreError {
        let path = PathBuf::from(path);
        match *self.0 {
            redb::Error::Io(source) if source.kind() != io::ErrorKind::InvalidData => {
                StoreError::Io { path, source }
            }
            other => StoreError::Corrupt { path, what: other.to_string() },
        }
    }
}

impl<E: Into<redb::Error>> From<E> for Failure {
    fn from(e: E) -> Self {
        Failure(Box::new(e.into()))
    }
}

/// Returns true if the batch must be flushed, because a job has a waiter or requests a flush.
fn needs_flush(jobs: &[Job]) -> bool {
    jobs.iter().any(|j| !matches!(j.done, JobCallback::Nobody) || matches!(j.change, WriteOp::Flush))
}

/// Commits the jobs to both files in parallel.
fn commit_to_both(pair: &mut Pair, jobs: &[Job]) -> Result<(), Failure> {
    // A file may lack a transaction that was not flushed, and needs no repair for that.
    pair.number += u64::from(needs_flush(jobs));
    for_both(&pair.main, &pair.copy, |database| commit(database, jobs, pair.number)).map(drop)
}

/// Writes the changes of all `jobs` in one transaction, and records `number` as that transaction's number.
fn commit(database: &Database, jobs: &[Job], number: u64) -> Result<(), Failure> {
    let mut transaction = database.begin_write()?;
    if !needs_flush(jobs) {
        transaction.set_durability(Durability::None);
    }

    // The tables must be closed before the commit.
    {
        let mut log = transaction.open_table(LOG)?;
        let mut meta = transaction.open_table(META)?;
        for job in jobs {
            match &job.change {
                WriteOp::Append(entries) => {
                    for (index, bytes) in entries {
                        log.insert(index, bytes.as_slice())?;
                    }
                }
                WriteOp::Put(key, bytes) => {
                    meta.insert(*key, bytes.as_slice())?;
                }
                WriteOp::Flush => {}
                WriteOp::Truncate(from) => log.retain_in(*from.., |_, _| false)?,
                WriteOp::Purge(upto, purged, snapshot) => {
                    log.retain_in(..=*upto, |_, _| false)?;
                    meta.insert(PURGED, purged.as_slice())?;
                    if let Some(snapshot) = snapshot {
                        meta.insert(SNAPSHOT, snapshot.as_slice())?;
                    }
                }
                #[cfg(test)]
                WriteOp::Panic(left) => {
                    use std::sync::atomic::Ordering::Relaxed;
                    let is_left = left.try_update(Relaxed, Relaxed, |n| n.checked_sub(1)).is_ok();
                    assert!(!is_left, "the library gives up");
                }
            }
        }
        put_number(&mut meta, number)?;
    }

    transaction.commit()?;
    Ok(())
}

/// Returns the last transaction's sequence number. Returns zero if none is stored, as in a new database.
pub(super) fn number_in(meta: &impl ReadableTable<&'static str, &'static [u8]>) -> Result<u64, Failure> {
    let found = meta.get(NUMBER)?.map(|v| v.value().first_chunk::<8>().copied().unwrap_or_default());
    Ok(found.map_or(0, u64::from_le_bytes))
}

pub(super) fn put_number(
    meta: &mut Table<'_, &'static str, &'static [u8]>,
    number: u64,
) -> Result<(), Failure> {
    meta.insert(NUMBER, number.to_le_bytes().as_slice())?;
    Ok(())
}

/// An open database file and its content.
pub(super) struct LoadedFile {
    pub(super) database: Database,
    /// Sequence number of the file's last transaction.
    pub(super) number: u64,
    pub(super) loaded: Loaded,
}

/// Opens or creates one database file, and reads all of it.
pub(super) fn read_file(path: &Path, host: HostId) -> Result<LoadedFile, StoreError> {
    let database =
        Database::builder().create_with_file_format_v3(true).create(path).map_err(|e| open_error(path, e))?;
    check_identity(&database, path, host)?;

    let (number, loaded) = read_all(&database).map_err(|error| match error {
        ReadError::Database(error) => Failure(error).at(path),
        ReadError::Codec { what, source } => match source {
            codec::CodecError::Version { found } => StoreError::UnknownVersion {
                path: path.into(),
                found: u32::from(found),
                known: u32::from(Format::KNOWN.0),
            },
            other => StoreError::Corrupt { path: path.into(), what: format!("{what}: {other}") },
        },
        ReadError::Gap { after, found } => {
            StoreError::Corrupt { path: path.into(), what: format!("the log jumps from {after} to {found}") }
        }
        ReadError::Purged { upto, snapshot } => {
            let what =
                format!("the log was purged up to {upto}, and the snapshot goes only up to {snapshot}");
            StoreError::Corrupt { path: path.into(), what }
        }
    })?;
    Ok(LoadedFile { database, number, loaded })
}

pub(super) fn open_error(path: &Path, error: redb::DatabaseError) -> StoreError {
    match error {
        redb::DatabaseError::DatabaseAlreadyOpen => StoreError::InUse { path: path.into() },
        other => Failure::from(other).at(path),
    }
}

/// Verifies the database's identity record, or writes it for a new database. The record has a fixed format:
/// the layout version (4 bytes) and the host ID (2 bytes).
fn check_identity(database: &Database, path: &Path, host: HostId) -> Result<(), StoreError> {
    let bad = |what: String| StoreError::Corrupt { path: path.into(), what };
    let Some(found) = read_identity(database).map_err(|e| e.at(path))? else {
        return write_identity(database, host).map_err(|e| e.at(path));
    };
    let Some((version, rest)) = found.split_first_chunk::<4>() else {
        return Err(bad("its identity is too short".into()));
    };
    let version = u32::from_le_bytes(*version);
    if version != LAYOUT_VERSION {
        return Err(StoreError::UnknownVersion { path: path.into(), found: version, known: LAYOUT_VERSION });
    }
    let owner = rest.first_chunk::<2>().map(|b| HostId(u16::from_le_bytes(*b)));
    match owner {
        Some(owner) if owner == host => Ok(()),
        Some(found) => Err(StoreError::OtherHost { path: path.into(), found, expected: host }),
        None => Err(bad("its identity is too short".into())),
    }
}

/// Reads the identity record. Returns `None` for a new database.
fn read_identity(database: &Database) -> Result<Option<Vec<u8>>, Failure> {
    match database.begin_read()?.open_table(META) {
        Ok(meta) => Ok(meta.get(IDENTITY)?.map(|v| v.value().to_vec())),
        Err(redb::TableError::TableDoesNotExist(_)) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

fn write_identity(database: &Database, host: HostId) -> Result<(), Failure> {
    let transaction = database.begin_write()?;
    transaction.open_table(LOG)?;
    let mut identity = LAYOUT_VERSION.to_le_bytes().to_vec();
    identity.extend(host.0.to_le_bytes());
    transaction.open_table(META)?.insert(IDENTITY, identity.as_slice())?;
    transaction.commit()?;
    Ok(())
}

enum ReadError {
    Database(Box<redb::Error>),
    Codec { what: String, source: codec::CodecError },
    Gap { after: u64, found: u64 },
    Purged { upto: u64, snapshot: u64 },
}

impl<E: Into<redb::Error>> From<E> for ReadError {
    fn from(e: E) -> Self {
        ReadError::Database(Box::new(e.into()))
    }
}

/// Reads the whole Raft state, and checks that its log has no gap. Also returns the number of the last transaction.
fn read_all(database: &Database) -> Result<(u64, Loaded), ReadError> {
    let transaction = database.begin_read()?;
    let meta = transaction.open_table(META)?;
    let mut loaded = Loaded {
        vote: read_one(&meta, VOTE)?,
        committed: read_one(&meta, COMMITTED)?,
        purged: read_one(&meta, PURGED)?,
        snapshot: read_one(&meta, SNAPSHOT)?,
        generation: read_one(&meta, GENERATION)?.map(GroupGeneration),
        log: BTreeMap::new(),
    };

    // Report damage if the log was purged beyond the snapshot, because acknowledged entries are then missing.
    let covered = loaded.snapshot.as_ref().and_then(|snapshot| snapshot.meta.last_log_id);
    if let Some(purged) = loaded.purged
        && Some(purged) > covered
    {
        let snapshot = covered.map_or(0, |id| id.index);
        return Err(ReadError::Purged { upto: purged.index, snapshot });
    }

    let mut last = loaded.purged.map(|id| id.index);
    for entry in transaction.open_table(LOG)?.iter()? {
        let (index, bytes) = entry?;
        let index = index.value();
        if let Some(after) = last
            && index != after + 1
        {
            return Err(ReadError::Gap { after, found: index });
        }
        last = Some(index);

        let entry = codec::decode::<Entry>(bytes.value());
        let entry =
            entry.map_err(|source| ReadError::Codec { what: format!("log entry {index}"), source })?;
        loaded.log.insert(index, entry);
    }

    // A non-empty database without a stored generation belongs to the initial group.
    loaded.generation = loaded.generation.or((!loaded.is_empty()).then_some(GroupGeneration::default()));
    let number = number_in(&meta).map_err(|e| ReadError::Database(e.0))?;
    Ok((number, loaded))
}

fn read_one<T: serde::de::DeserializeOwned>(
    meta: &impl ReadableTable<&'static str, &'static [u8]>,
    key: &'static str,
) -> Result<Option<T>, ReadError> {
    let Some(value) = meta.get(key)? else { return Ok(None) };
    let value = codec::decode(value.value());
    value.map(Some).map_err(|source| ReadError::Codec { what: key.into(), source })
}
