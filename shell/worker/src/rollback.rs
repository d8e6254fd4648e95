//! Overwrites the blocks of a volume that differ from a snapshot, or measures the space that this takes.

use crate::{Nbd, VolumeRollback, report_progress};
use holdfast_backup_core::ranges;
use holdfast_types::{BLOCK_BYTES, EXTENT_BYTES, SEGMENT_BYTES};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

/// Number of extents that are compared and written at once.
const THREADS: usize = 8;

/// The action for one block.
#[derive(Clone, Copy, PartialEq)]
enum Change {
    None,
    Zero,
    Write,
    /// The block becomes unreadable, which only the daemon can do.
    Lose,
}

pub(super) fn run(volumes: &[VolumeRollback]) -> io::Result<()> {
    for_each_extent(volumes, |_, copier, extent| extent.write(&mut copier.volume))
}

/// Returns, for each volume, the bytes that [`run`] would add to a copy, by segment index.
pub(super) fn measure(volumes: &[VolumeRollback]) -> io::Result<Vec<BTreeMap<u32, u64>>> {
    let sums = Mutex::new(vec![BTreeMap::new(); volumes.len()]);
    for_each_extent(volumes, |position, _, extent| {
        if let bytes @ 1.. = extent.needed_bytes() {
            let index = (extent.offset / SEGMENT_BYTES) as u32;
            *sums.lock()[position].entry(index).or_default() += bytes;
        }
        Ok(())
    })?;
    Ok(sums.into_inner())
}

/// Writes those parts of `wanted` that differ from the volume. `offset` begins an extent.
pub fn overwrite(volume: &mut Nbd, offset: u64, wanted: Vec<u8>) -> io::Result<()> {
    let mut current = Content::zeros(wanted.len());
    if volume.read(offset, &mut current.data).is_err() {
        // A restore must replace unreadable blocks too. Any other fault also fails the writes.
        current.is_lost.fill(true);
    }

    let wanted = Content { is_lost: vec![false; wanted.len().div_ceil(BLOCK_BYTES)], data: wanted };
    Extent { offset, current, wanted, joins_writes: true }.write(volume)
}

/// Reads each extent that may differ, and passes it to `visit` with the position of its volume.
///
/// The volumes are handled in turn. For each, `THREADS` threads take the offsets of its changed extents from a shared
/// iterator, and each reads through a `Copier` of its own.
fn for_each_extent(
    volumes: &[VolumeRollback],
    visit: impl Fn(usize, &mut Copier, &Extent) -> io::Result<()> + Sync,
) -> io::Result<()> {
    let total = volumes.iter().flat_map(|volume| &volume.changed).map(|range| range.end - range.start).sum();
    let done = AtomicU64::new(0);

    for (position, volume) in volumes.iter().enumerate().filter(|(_, volume)| !volume.changed.is_empty()) {
        let offsets = Mutex::new(volume.changed.iter().flat_map(|range| range.clone().step_by(EXTENT_BYTES)));
        let next = || offsets.lock().next();

        let work = || {
            let mut copier = Copier::connect(volume)?;
            while let Some(offset) = next() {
                let visited = copier.read(volume, offset).and_then(|extent| {
                    visit(position, &mut copier, &extent).map(|()| extent.current.data.len() as u64)
                });

                // After an error, use up the offsets, so that the other threads stop too.
                if visited.is_err() {
                    while next().is_some() {}
                }
                let len = visited?;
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

/// Consecutive blocks of an export.
struct Content {
    data: Vec<u8>,
    /// For each block, true if it cannot be read.
    is_lost: Vec<bool>,
}

impl Content {
    fn zeros(len: usize) -> Self {
        Self { data: vec![0; len], is_lost: vec![false; len.div_ceil(BLOCK_BYTES)] }
    }

    fn read(export: &mut Nbd, window: Range<u64>, lost: &[Range<u64>]) -> io::Result<Self> {
        let position = |offset: u64| (offset - window.start) as usize;
        let mut content = Self::zeros(position(window.end));

        for range in ranges::gaps(lost, window.clone()) {
            export.read(range.start, &mut content.data[position(range.start)..position(range.end)])?;
        }
        for range in ranges::within(lost, window.clone()) {
            content.is_lost[position(range.start) / BLOCK_BYTES..position(range.end) / BLOCK_BYTES]
                .fill(true);
        }
        Ok(content)
    }

    /// Returns each block, or `None` for a lost one.
    fn blocks(&self) -> impl Iterator<Item = Option<&[u8]>> {
        self.data.chunks(BLOCK_BYTES).zip(&self.is_lost).map(|(block, is_lost)| (!is_lost).then_some(block))
    }
}

/// The current and the wanted content of one extent.
struct Extent {
    offset: u64,
    current: Content,
    wanted: Content,
    /// True if unchanged blocks may be written too. No wanted block may then be lost.
    joins_writes: bool,
}

impl Extent {
    fn write(&self, volume: &mut Nbd) -> io::Result<()> {
        // Each write waits for the disks, so one covers the blocks between two changes of an extent too.
        let mut changes = self.changes();
        if self.joins_writes {
            for extent in changes.chunks_mut(EXTENT_BYTES / BLOCK_BYTES) {
                let differs = |change: &Change| *change != Change::None;
                let span = extent.iter().position(differs).zip(extent.iter().rposition(differs));
                let Some((first, last)) = span.filter(|_| extent.contains(&Change::Write)) else { continue };
                extent[first..=last].fill_with(|| Change::Write);
            }
        }

        let mut start = 0;
        for run in changes.chunk_by(|a, b| a == b) {
            let at = self.offset + start as u64;
            let bytes = run.len() * BLOCK_BYTES;
            match run[0] {
                Change::None | Change::Lose => {}
                Change::Zero => volume.write_zeros(at, bytes as u32)?,
                Change::Write => volume.write(at, &self.wanted.data[start..start + bytes])?,
            }
            start += bytes;
        }
        Ok(())
    }

    fn changes(&self) -> Vec<Change> {
        let change = |(current, wanted): (Option<&[u8]>, Option<&[u8]>)| match wanted {
            _ if current == wanted => Change::None,
            None => Change::Lose,
            Some(block) if block == [0; BLOCK_BYTES] => Change::Zero,
            Some(_) => Change::Write,
        };
        self.current.blocks().zip(self.wanted.blocks()).map(change).collect()
    }

    /// Returns an upper bound of the space that the changes take. Each replaced block is kept as a version. A block
    /// of zeros may belong to an extent that has no space yet.
    fn needed_bytes(&self) -> u64 {
        let blocks = self.current.data.chunks(BLOCK_BYTES).zip(self.changes());
        let takes_space = |(block, change): &(&[u8], Change)| match change {
            Change::None => false,
            Change::Zero | Change::Lose => **block != [0; BLOCK_BYTES],
            Change::Write => true,
        };
        let replaced: Vec<&[u8]> = blocks.filter(takes_space).map(|(block, _)| block).collect();
        let may_be_new = replaced.iter().any(|block| **block == [0; BLOCK_BYTES]);
        (if may_be_new { EXTENT_BYTES } else { replaced.len() * BLOCK_BYTES }) as u64
    }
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

    fn read(&mut self, of: &VolumeRollback, offset: u64) -> io::Result<Extent> {
        let len = self.current.size.saturating_sub(offset).min(EXTENT_BYTES as u64);
        let current = Content::read(&mut self.current, offset..offset + len, &of.lost_in_current)?;
        let wanted = Content::read(&mut self.wanted, offset..offset + len, &of.lost_in_wanted)?;
        Ok(Extent { offset, current, wanted, joins_writes: false })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOST: Option<u8> = None;
    const ZEROS: Option<u8> = Some(0);
    const DATA: Option<u8> = Some(1);

    /// Returns blocks that are filled with these bytes. A lost block has zeros, as after [`Content::read`].
    fn content(blocks: &[Option<u8>]) -> Content {
        Content {
            data: blocks.iter().flat_map(|byte| [byte.unwrap_or(0); BLOCK_BYTES]).collect(),
            is_lost: blocks.iter().map(Option::is_none).collect(),
        }
    }

    fn needed_bytes(current: &[Option<u8>], wanted: &[Option<u8>]) -> u64 {
        Extent { offset: 0, current: content(current), wanted: content(wanted), joins_writes: false }
            .needed_bytes()
    }

    #[test]
    fn lost_blocks_do_not_count_as_data_of_a_rollback() {
        assert_eq!(needed_bytes(&[LOST, LOST, ZEROS], &[LOST, ZEROS, LOST]), 0);
        assert_eq!(needed_bytes(&[DATA, LOST, ZEROS], &[LOST, ZEROS, LOST]), BLOCK_BYTES as u64);
    }

    #[test]
    fn data_that_replaces_a_lost_block_may_need_a_new_extent() {
        assert_eq!(needed_bytes(&[LOST], &[DATA]), EXTENT_BYTES as u64);
    }
}
