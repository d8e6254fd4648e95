//! The recorder's two threads: a sampler and a writer. If the disk that holds the ring file hangs, only the
//! writer blocks. The sampler keeps queueing samples, so the recording has no gap unless the queue fills up.
//! No daemon thread ever waits for either thread.

use crate::archive::Archive;
use crate::block::{BLOCK_BYTES, Block};
use crate::pstore::{PSTORE_DIRS, panic_message};
use crate::record::{KernelMessage, Peer, Record, RecordData};
use crate::ring::{Ring, Write};
use crate::sampler::{Sampler, boot};
use rustix::fs::{FallocateFlags, fallocate, fstatvfs};
use rustix::io::Errno;
use std::fs::{File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::thread;
use std::time::{Duration, Instant, UNIX_EPOCH};

/// Size of the ring. Enough for one day on a host with many disks and peers, and several days on smaller
/// hosts.
const RING_BYTES: u64 = 64 << 20;
/// Divisor that limits a new ring file to a fraction of the file system's free space. If the result is below
/// `MIN_RING_BYTES`, creating the ring fails.
const FREE_SPACE_DIVISOR: u64 = 8;
const MIN_RING_BYTES: u64 = 256 << 10;
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of samples queued for the writer thread while its disk hangs. Further samples are dropped.
const MAX_QUEUED_SAMPLES: usize = 600;
/// Interval between attempts to open the ring file.
const OPEN_RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// Read size for scanning the ring when it is opened.
const SCAN_CHUNK_BYTES: usize = 1 << 20;

/// A source of data that only the daemon has. The recorder polls it every second, and its methods must not
/// block.
pub trait SampleSource: Send + 'static {
    /// Returns heartbeat statistics for the other hosts.
    fn peers(&mut self) -> Vec<Peer>;
    /// Returns the paths of this host's disks.
    fn disks(&mut self) -> Vec<PathBuf>;
    /// Returns additional records produced since the last call. Each record must fit in one block.
    fn take_records(&mut self) -> Vec<RecordData>;
}

/// Handle to a running recorder. Dropping it stops the recorder.
#[derive(Debug)]
pub struct Recorder(#[expect(dead_code, reason = "its end is what the thread waits for")] SyncSender<()>);

impl Recorder {
    /// Starts recording this host to the file at `path`. The archive of hourly totals lies beside that file.
    pub fn start(path: PathBuf, source: impl SampleSource) -> io::Result<Self> {
        let (recorder, ended) = sync_channel(0);
        let (notes, noted) = sync_channel(MAX_QUEUED_SAMPLES);
        let (known, next_message) = sync_channel(1);
        let folder = path.parent().unwrap_or(Path::new(".")).to_owned();
        thread::Builder::new()
            .name("recorder-disk".into())
            .spawn(move || run_writer(&path, &noted, &known))?;
        let look = move || run_sampler(Sampler::new(source, &folder), &ended, &notes, &next_message);
        thread::Builder::new().name("recorder".into()).spawn(look)?;
        Ok(Self(recorder))
    }
}

fn run_sampler<S: SampleSource>(
    mut sampler: Sampler<S>,
    ended: &Receiver<()>,
    notes: &SyncSender<Vec<Record>>,
    next_message: &Receiver<u64>,
) {
    let mut due = Instant::now() + SAMPLE_INTERVAL;
    while ended.recv_timeout(due.saturating_duration_since(Instant::now())) == Err(RecvTimeoutError::Timeout)
    {
        if let Ok(next) = next_message.try_recv() {
            sampler.start_kernel_log(next);
        }
        // If the writer thread's queue is full, drop this sample and count it as lost. The queued samples
        // matter more, because they cover the start of the stall.
        if notes.try_send(sampler.sample()).is_err() {
            sampler.lost = sampler.lost.saturating_add(1);
        }
        // Schedule the next sample, but never in the past. Otherwise a host that had stalled would take all
        // missed samples in a burst.
        due = (due + SAMPLE_INTERVAL).max(Instant::now());
    }
}

/// Writes samples until the channel closes. Logs once when writing starts to fail and once when it recovers.
///
/// Each sample goes to the ring file at `path` and to the archive. `known` receives the number of the first kernel message
/// that the file lacks.
fn run_writer(path: &Path, samples: &Receiver<Vec<Record>>, known: &SyncSender<u64>) {
    let open = || -> io::Result<RingFile> {
        let (ring, next_message) = RingFile::open(path)?;
        // Tell the sampler thread where to resume reading kernel messages. Ignore a full channel, because the
        // sampler needs this value only once.
        let _ = known.try_send(next_message);
        Ok(ring)
    };

    let mut ring = open();
    let mut last_open = Instant::now();
    let mut was_failing = false;
    let mut archive = Archive::open(path);

    while let Ok(records) = samples.recv() {
        if ring.is_err() && last_open.elapsed() >= OPEN_RETRY_INTERVAL {
            ring = open();
            last_open = Instant::now();
        }

        let written = match &mut ring {
            Ok(ring) => ring.append(&records).map_err(|error| error.to_string()),
            Err(error) => Err(error.to_string()),
        };

        let is_failing = written.is_err();
        match written {
            Ok(()) if was_failing => {
                tracing::info!(path = %path.display(), "the flight recorder has resumed writing")
            }
            Err(error) if !was_failing => {
                tracing::warn!(path = %path.display(), error, "the flight recorder cannot write; continuing without it");
            }
            _ => {}
        }
        was_failing = is_failing;

        archive.add(&records);
    }
}

/// A ring with its backing file.
pub(crate) struct RingFile {
    file: File,
    ring: Ring,
}

/// Opens a ring's file, or creates an empty one.
pub(crate) fn open_file(path: &Path) -> io::Result<File> {
    OpenOptions::new().read(true).write(true).create(true).truncate(false).mode(0o600).open(path)
}

impl RingFile {
    /// Continues the ring of `length` bytes in `file`. Also returns the newest block after the file's position.
    pub(crate) fn resume(mut file: File, length: u64) -> io::Result<(Self, Option<Block>)> {
        let mut newest = None;
        let mut piece = Vec::with_capacity(SCAN_CHUNK_BYTES);
        while file.by_ref().take(SCAN_CHUNK_BYTES as u64).read_to_end(&mut piece)? > 0 {
            newest = newest.into_iter().chain(Block::newest(&piece)).max_by_key(Block::write_order);
            piece.clear();
        }
        let Some((ring, first)) = Ring::open(length, newest.as_ref()) else {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the file is too short; delete it"));
        };
        let opened = Self { file, ring };
        opened.write(first.as_slice())?;
        Ok((opened, newest))
    }

    /// Opens or creates the flight recorder's ring. Also returns the sequence number of the first kernel message
    /// not yet recorded.
    fn open(path: &Path) -> io::Result<(Self, u64)> {
        let mut file = open_file(path)?;
        if file.metadata()?.len() == 0 {
            allocate(&file)?;
            // A search of the new file would only fill the page cache with zeros.
            file.seek(SeekFrom::End(0))?;
        }
        let length = file.metadata()?.len();
        let (mut opened, newest) = Self::resume(file, length)?;
        let seconds = newest.iter().flat_map(Block::records).filter_map(|record| match record.data {
            RecordData::Vitals(vitals) => Some((record.at_ms, vitals)),
            _ => None,
        });
        let last = seconds.last();
        let Some((at_ms, vitals)) = last else { return Ok((opened, 0)) };
        if vitals.boot == boot() {
            return Ok((opened, vitals.next_message));
        }
        if let Some(text) = panic_message(&PSTORE_DIRS, UNIX_EPOCH + Duration::from_millis(at_ms)) {
            // Record the previous boot's kernel panic. Use the timestamp of that boot's last sample, because
            // the panic happened right after it.
            let message = KernelMessage { sequence: vitals.next_message, level: 0, text };
            opened.append(&[Record { at_ms, data: RecordData::Kernel(message) }])?;
        }
        Ok((opened, 0))
    }

    pub(crate) fn append(&mut self, records: &[Record]) -> io::Result<()> {
        let writes = self.ring.append(records);
        self.write(&writes)?;
        self.ring.flushed();
        Ok(())
    }

    fn write(&self, writes: &[Write]) -> io::Result<()> {
        writes.iter().try_for_each(|write| self.file.write_all_at(&write.bytes, write.offset))?;
        self.file.sync_data()
    }
}

/// Preallocates a new file at its final size.
fn allocate(file: &File) -> io::Result<()> {
    let room = fstatvfs(file)?;
    let bytes = RING_BYTES.min(room.f_bavail * room.f_frsize / FREE_SPACE_DIVISOR) / BLOCK_BYTES as u64
        * BLOCK_BYTES as u64;
    if bytes < MIN_RING_BYTES {
        return Err(io::Error::new(io::ErrorKind::StorageFull, "not enough free space"));
    }
    match fallocate(file, FallocateFlags::empty(), 0, bytes) {
        // Without `fallocate`, fall back to a sparse file. Later writes may then run out of space.
        Err(Errno::OPNOTSUPP) => file.set_len(bytes)?,
        allocated => allocated?,
    }
    file.sync_all()
}
