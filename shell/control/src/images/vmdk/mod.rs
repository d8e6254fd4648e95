//! Checks and copies a VMware disk with its extents and snapshots (docs/decisions/0123).
//!
//! The disk is read in chunks. The base fills a chunk first, and each snapshot then writes its own data over it.

mod chain;
mod extent;

pub(super) use chain::{Files, Named};

use super::folder::Entry;
use crate::system::host_paths::descriptor_path;
use crate::system::path_job::refused;
use extent::Extent;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_consensus::blocking;
use holdfast_import::disk::DiskError;
use holdfast_nbd_client::{Nbd, TRUSTED_SOCKET};
use holdfast_types::EXTENT_BYTES;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use tokio::sync::{oneshot, watch};

/// A chunk is the unit in which a volume takes space.
const CHUNK: u64 = EXTENT_BYTES as u64;
const CHUNKS_IN_FLIGHT: usize = 8;
/// The shortest run of zeros that is not written. Shorter ones would cost more requests than they save.
static ZEROS: [u8; 64 << 10] = [0; 64 << 10];

/// A set of chunks, as the words of a bitmap that are not zero.
#[derive(Default)]
struct Chunks(BTreeMap<u64, u64>);

impl Chunks {
    fn add(&mut self, range: Range<u64>) {
        let mut chunk = range.start / CHUNK;
        let end = range.end.div_ceil(CHUNK);
        while chunk < end {
            let count = (64 - chunk % 64).min(end - chunk);
            *self.0.entry(chunk / 64).or_default() |= (u64::MAX >> (64 - count)) << (chunk % 64);
            chunk += count;
        }
    }

    /// Returns the first byte of each chunk.
    fn starts(&self) -> impl Iterator<Item = u64> {
        self.0.iter().flat_map(|(&index, &word)| {
            (0..64).filter(move |bit| (word >> bit) & 1 == 1).map(move |bit| (index * 64 + bit) * CHUNK)
        })
    }
}

/// A disk whose files are complete and belong together.
pub(super) struct Disk {
    folder: Files,
    /// The files of the disk, as they were before the check.
    pub(super) files: Vec<Entry>,
    /// The extents of the base, and then those of each snapshot.
    layers: Vec<Vec<Extent>>,
    pub(super) size: u64,
    /// The number of bytes that a copy reads from the files.
    pub(super) read_bytes: u64,
    /// The chunks for which a file has data.
    allocated: Chunks,
    /// The chunks that have anything but zeros, once all were read.
    filled: OnceLock<Chunks>,
}

impl Disk {
    /// Opens the disk in the file `name`, and checks all its tables.
    pub(super) async fn open(folder: Files, name: &str, named: Named) -> Result<Arc<Self>, ApiError> {
        let name = name.to_owned();
        aside(move || async move {
            let (layers, files) = folder.chain(&name, named).await?;
            let mut allocated = Chunks::default();
            let mut read_bytes = 0;
            let mut size = 0;
            for extent in layers.iter().flatten() {
                read_bytes += extent.survey(&folder, &mut allocated).await?;
                size = extent.range.end;
            }
            Ok(Arc::new(Self { folder, files, layers, size, read_bytes, allocated, filled: OnceLock::new() }))
        })
        .await
    }

    fn chunks(&self) -> &Chunks {
        self.filled.get().unwrap_or(&self.allocated)
    }

    /// Returns the ascending ranges that a copy may write.
    pub(super) fn ranges(&self) -> Vec<Range<u64>> {
        let mut ranges: Vec<Range<u64>> = Vec::new();
        for start in self.chunks().starts() {
            let end = (start + CHUNK).min(self.size);
            match ranges.last_mut() {
                Some(last) if last.end == start => last.end = end,
                _ => ranges.push(start..end),
            }
        }
        ranges
    }

    /// Reads the whole disk once, so that [`Self::ranges`] leaves out the zeros.
    pub(super) async fn find_zeros(self: Arc<Self>) -> Result<(), ApiError> {
        if self.filled.get().is_some() {
            return Ok(());
        }
        aside(move || async move {
            let mut filled = Chunks::default();
            let reads = self.allocated.starts().map(|start| self.read(start));
            let mut reads = stream::iter(reads).buffer_unordered(CHUNKS_IN_FLIGHT);
            while let Some((start, data)) = reads.try_next().await? {
                if !data.chunks(ZEROS.len()).all(|part| ZEROS.starts_with(part)) {
                    filled.add(start..start + CHUNK);
                }
            }
            self.filled.get_or_init(|| filled);
            Ok(())
        })
        .await
    }

    /// Copies the disk to an export that reads as zeros. `tell` receives the progress in per cent.
    pub(super) async fn copy(
        self: Arc<Self>,
        vms_dir: PathBuf,
        export: String,
        tell: impl Fn(f64),
    ) -> Result<(), ApiError> {
        let (progress, mut seen) = watch::channel(0.0);
        let writer = Arc::new(Writer { vms_dir, export, idle: Mutex::default() });
        let copy = aside(move || async move {
            self.check_unchanged().await?;
            let total = self.chunks().starts().count() as f64;
            let mut done = 0.0;
            let copies = self.chunks().starts().map(|start| self.copy_chunk(start, writer.clone()));
            let mut copies = stream::iter(copies).buffer_unordered(CHUNKS_IN_FLIGHT);
            while copies.try_next().await?.is_some() {
                done += 100.0;
                progress.send_replace(done / total);
            }
            self.check_unchanged().await
        });
        let report = async move {
            while seen.changed().await.is_ok() {
                tell(*seen.borrow());
            }
        };
        tokio::join!(copy, report).0
    }

    async fn copy_chunk(&self, start: u64, writer: Arc<Writer>) -> Result<(), ApiError> {
        let (start, data) = self.read(start).await?;
        let written = blocking(move || writer.write(start, &data)).await;
        written
            .map_err(|error| ApiError::new(ErrorKind::Refused, format!("cannot write the volume: {error}")))
    }

    /// Returns a chunk with its start.
    async fn read(&self, start: u64) -> Result<(u64, Vec<u8>), ApiError> {
        let end = (start + CHUNK).min(self.size);
        let mut data = vec![0; (end - start) as usize];
        for layer in &self.layers {
            let first = layer.partition_point(|extent| extent.range.end <= start);
            for extent in layer[first..].iter().take_while(|extent| extent.range.start < end) {
                let part = overlap(&extent.range, &(start..end));
                extent
                    .read(&self.folder, part.start - extent.range.start, &mut data[within(&part, start)])
                    .await?;
            }
        }
        Ok((start, data))
    }

    /// Fails if a file was written after the check, as happens when somebody starts the VM.
    async fn check_unchanged(&self) -> Result<(), ApiError> {
        let now = self.folder.list_again().await?;
        let changed = self.files.iter().find(|file| now.get(&file.name) != Some(*file));
        changed.map_or(Ok(()), |file| Err(refused(&file.name, DiskError::Changed)))
    }
}

/// The connections to a new volume.
struct Writer {
    vms_dir: PathBuf,
    export: String,
    idle: Mutex<Vec<Nbd>>,
}

impl Writer {
    /// Writes everything but the zeros. This call blocks until the data is durable.
    fn write(&self, start: u64, data: &[u8]) -> io::Result<()> {
        let idle = self.idle.lock().pop();
        let mut connection = idle.map_or_else(|| self.connect(), Ok)?;
        let are_zeros = Vec::from_iter(data.chunks(ZEROS.len()).map(|part| ZEROS.starts_with(part)));
        let mut at = 0;
        for run in are_zeros.chunk_by(|a, b| a == b) {
            let end = (at + run.len() * ZEROS.len()).min(data.len());
            if !run[0] {
                connection.write(start + at as u64, &data[at..end])?;
            }
            at = end;
        }
        self.idle.lock().push(connection);
        Ok(())
    }

    fn connect(&self) -> io::Result<Nbd> {
        // The descriptor keeps the socket's path short.
        let folder = std::fs::File::open(&self.vms_dir)?;
        Nbd::connect_to(&format!("{}/{TRUSTED_SOCKET}", descriptor_path(&folder)), &self.export)
    }
}

/// Runs `work` on another thread, because it computes too much for the control thread. Dropping the future ends it.
async fn aside<T: Send + 'static, F: Future<Output = Result<T, ApiError>>>(
    work: impl FnOnce() -> F + Send + 'static,
) -> Result<T, ApiError> {
    let (_alive, dropped) = oneshot::channel::<()>();
    let runtime = tokio::runtime::Handle::current();
    blocking(move || {
        runtime.block_on(async {
            tokio::select! {
                biased;
                _ = dropped => Err(ApiError::new(ErrorKind::Refused, "cancelled")),
                result = work() => result,
            }
        })
    })
    .await
}

/// Returns the common part of two ranges, which may be empty.
fn overlap(a: &Range<u64>, b: &Range<u64>) -> Range<u64> {
    let start = a.start.max(b.start);
    start..a.end.min(b.end).max(start)
}

/// Returns the place of `range` in a buffer that begins at `start`.
fn within(range: &Range<u64>, start: u64) -> Range<usize> {
    (range.start - start) as usize..(range.end - start) as usize
}
