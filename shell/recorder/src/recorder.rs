//! The two threads of the recorder: one looks at the host, the other one writes. So a disk that hangs leaves no gap in what is known
//! of the host once it answers again, and no thread of the daemon's own ever waits for either.

use crate::block::{BLOCK_BYTES, Block};
use crate::pstore::{PSTORE_DIRS, panic_message};
use crate::record::{KernelMessage, Peer, Record, RecordData};
use crate::ring::{Ring, Write};
use crate::sampler::{Sampler, boot};
use rustix::fs::{FallocateFlags, fallocate, fstatvfs};
use rustix::io::Errno;
use std::fs::{File, OpenOptions};
use std::io::{self, Read};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::thread;
use std::time::{Duration, Instant, UNIX_EPOCH};

/// The size of the ring: a day of a host with many disks and peers, several days of others.
const RING_BYTES: u64 = 64 << 20;
/// On a small file system it is that part of what is free, and at least so much.
const FREE_SPACE_DIVISOR: u64 = 8;
const MIN_RING_BYTES: u64 = 256 << 10;
/// Between two looks at the host.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// Seconds that wait for a disk that does not answer.
const MAX_QUEUED_SAMPLES: usize = 600;
/// Between attempts to open a file that cannot be opened.
const OPEN_RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// What is read at once of a ring that is opened.
const SCAN_CHUNK_BYTES: usize = 1 << 20;

/// What the daemon knows that the host does not say. It is asked each second, and may not wait for anything.
pub trait SampleSource: Send + 'static {
    /// The other nodes, as they are heard.
    fn peers(&mut self) -> Vec<Peer>;
    /// The paths of the disks that this node carries.
    fn disks(&mut self) -> Vec<PathBuf>;
    /// What else there is to note since it was asked last. Each finds room in a block.
    fn take_records(&mut self) -> Vec<RecordData>;
}

/// A recorder at work, until it is dropped.
#[derive(Debug)]
pub struct Recorder(#[expect(dead_code, reason = "its end is what the thread waits for")] SyncSender<()>);

impl Recorder {
    /// Notes what becomes of this host in the file at `path`.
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
        // With the disk behind by so much, the seconds before are worth more than this one.
        if notes.try_send(sampler.sample()).is_err() {
            sampler.lost = sampler.lost.saturating_add(1);
        }
        // A host that stood still does not make up for it.
        due = (due + SAMPLE_INTERVAL).max(Instant::now());
    }
}

/// Writes what comes until no more does. What is wrong is told when it begins and when it ends.
fn run_writer(path: &Path, notes: &Receiver<Vec<Record>>, known: &SyncSender<u64>) {
    let open = || -> io::Result<RingFile> {
        let (ring, next_message) = RingFile::open(path)?;
        // It is taken once.
        let _ = known.try_send(next_message);
        Ok(ring)
    };
    let (mut ring, mut tried, mut is_told) = (open(), Instant::now(), false);
    while let Ok(records) = notes.recv() {
        if ring.is_err() && tried.elapsed() >= OPEN_RETRY_INTERVAL {
            (ring, tried) = (open(), Instant::now());
        }
        let written = match &mut ring {
            Ok(ring) => ring.append(&records).map_err(|error| error.to_string()),
            Err(error) => Err(error.to_string()),
        };
        let is_wrong = written.is_err();
        match written {
            Ok(()) if is_told => tracing::info!(path = %path.display(), "the flight recorder writes again"),
            Err(error) if !is_told => {
                tracing::warn!(path = %path.display(), error, "the flight recorder cannot write; this node goes on without");
            }
            _ => {}
        }
        is_told = is_wrong;
    }
}

/// A ring on its file.
struct RingFile {
    file: File,
    ring: Ring,
}

impl RingFile {
    /// Opens the file, or makes it. Also the number of the kernel's next message that is not in it.
    fn open(path: &Path) -> io::Result<(Self, u64)> {
        let mut options = OpenOptions::new();
        let mut file = options.read(true).write(true).create(true).truncate(false).mode(0o600).open(path)?;
        if file.metadata()?.len() == 0 {
            allocate(&file)?;
        }
        let length = file.metadata()?.len();
        let (mut newest, mut piece) = (None, Vec::with_capacity(SCAN_CHUNK_BYTES));
        while file.by_ref().take(SCAN_CHUNK_BYTES as u64).read_to_end(&mut piece)? > 0 {
            newest = newest.into_iter().chain(Block::newest(&piece)).max_by_key(Block::write_order);
            piece.clear();
        }
        let seconds = newest.iter().flat_map(Block::records).filter_map(|record| match record.what {
            RecordData::Vitals(vitals) => Some((record.at_ms, vitals)),
            _ => None,
        });
        let last = seconds.last();
        let Some((ring, first)) = Ring::open(length, newest.as_ref()) else {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "it is too short; delete it"));
        };
        let mut opened = Self { file, ring };
        opened.write(first.as_slice())?;
        let Some((at_ms, vitals)) = last else { return Ok((opened, 0)) };
        if vitals.boot == boot() {
            return Ok((opened, vitals.next_message));
        }
        if let Some(text) = panic_message(&PSTORE_DIRS, UNIX_EPOCH + Duration::from_millis(at_ms)) {
            // It was said right after the last second on record.
            let message = KernelMessage { sequence: vitals.next_message, level: 0, text };
            opened.append(&[Record { at_ms, what: RecordData::Kernel(message) }])?;
        }
        Ok((opened, 0))
    }

    fn append(&mut self, records: &[Record]) -> io::Result<()> {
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

/// Gives a new file all the room that it will ever have.
fn allocate(file: &File) -> io::Result<()> {
    let room = fstatvfs(file)?;
    let bytes = RING_BYTES.min(room.f_bavail * room.f_frsize / FREE_SPACE_DIVISOR) / BLOCK_BYTES as u64
        * BLOCK_BYTES as u64;
    if bytes < MIN_RING_BYTES {
        return Err(io::Error::new(io::ErrorKind::StorageFull, "there is no room for it"));
    }
    match fallocate(file, FallocateFlags::empty(), 0, bytes) {
        // A file system that cannot promise room gives it when it is written to, or not.
        Err(Errno::OPNOTSUPP) => file.set_len(bytes)?,
        allocated => allocated?,
    }
    file.sync_all()
}
