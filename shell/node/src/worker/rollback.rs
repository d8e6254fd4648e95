//! Overwrites the blocks of a volume that differ from a snapshot.

use super::nbd::Nbd;
use super::{VolumeRollback, report_progress};
use holdfast_types::{BLOCK_BYTES, EXTENT_BYTES};
use std::io;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

/// Number of extents that are compared and written at once.
const THREADS: usize = 8;

/// The action for one block.
#[derive(Clone, Copy, PartialEq)]
enum Change {
    None,
    Zero,
    Write,
}

pub(super) fn run(volumes: &[VolumeRollback]) -> io::Result<()> {
    let total = volumes.iter().flat_map(|volume| &volume.changed).map(|range| range.end - range.start).sum();
    let done = AtomicU64::new(0);
    for volume in volumes.iter().filter(|volume| !volume.changed.is_empty()) {
        let offsets = Mutex::new(volume.changed.iter().flat_map(|range| range.clone().step_by(EXTENT_BYTES)));
        let next = || offsets.lock().unwrap_or_else(|e| e.into_inner()).next();
        let work = || {
            let mut copier = Copier::connect(volume)?;
            while let Some(offset) = next() {
                let len = copier.copy_extent(offset).inspect_err(|_| while next().is_some() {})?;
                report_progress(done.fetch_add(len, Ordering::Relaxed) + len, total);
            }
            Ok(())
        };
        std::thread::scope(|scope| {
            let threads: Vec<_> = (0..THREADS).map(|_| scope.spawn(work)).collect();
            threads
                .into_iter()
                .try_for_each(|thread| thread.join().unwrap_or(Err(io::Error::other("internal error"))))
        })?;
    }
    Ok(())
}

struct Copier {
    volume: Nbd,
    current: Nbd,
    wanted: Nbd,
}

impl Copier {
    fn connect(of: &VolumeRollback) -> io::Result<Copier> {
        Ok(Copier {
            volume: Nbd::connect(&of.volume)?,
            current: Nbd::connect(&of.current)?,
            wanted: Nbd::connect(&of.wanted)?,
        })
    }

    /// Returns the extent's length in bytes.
    fn copy_extent(&mut self, offset: u64) -> io::Result<u64> {
        let len = self.current.size.saturating_sub(offset).min(EXTENT_BYTES as u64) as usize;
        let (mut current, mut wanted) = (vec![0; len], vec![0; len]);
        self.current.read(offset, &mut current)?;
        self.wanted.read(offset, &mut wanted)?;
        let change = |(current, wanted): (&[u8], &[u8])| match wanted {
            _ if current == wanted => Change::None,
            _ if wanted == [0; BLOCK_BYTES] => Change::Zero,
            _ => Change::Write,
        };
        let changes: Vec<Change> =
            current.chunks(BLOCK_BYTES).zip(wanted.chunks(BLOCK_BYTES)).map(change).collect();
        let mut start = 0;
        for run in changes.chunk_by(|a, b| a == b) {
            let (at, bytes) = (offset + start as u64, run.len() * BLOCK_BYTES);
            match run[0] {
                Change::None => {}
                Change::Zero => self.volume.write_zeros(at, bytes as u32)?,
                Change::Write => self.volume.write(at, &wanted[start..start + bytes])?,
            }
            start += bytes;
        }
        Ok(len as u64)
    }
}
