//! Checks and copies a VMware disk with its extents and snapshots (docs/design/vms.md#vmdk).
//!
//! A disk has layers: its base, and the changes after each snapshot. A copy takes one layer after the other, each in
//! ascending chunks, so that a layer and a position say how far it is (docs/design/vms.md#runs).

mod chain;
mod extent;
mod writer;

pub use chain::Reach;
pub(super) use chain::{Files, Named};
pub use writer::Writer;

use super::folder::Entry;
use extent::{Extent, TOO_LARGE};
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::Checkpoint;
use holdfast_consensus::blocking;
use holdfast_host::system::path_job::refused;
use holdfast_import::disk::DiskError;
use holdfast_types::EXTENT_BYTES;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::{OnceCell, oneshot, watch};

/// A chunk is the unit in which a volume takes space.
const CHUNK: u64 = EXTENT_BYTES as u64;
/// A chunk of a snapshot may have only a few small blocks, so many are needed to cover the round trips.
const CHUNKS_IN_FLIGHT: usize = 64;
/// Limit for the bitmaps of a disk's surveys, in words that take about 32 bytes each. It holds ESXi's 32 snapshots of
/// 2 TiB, however scattered their changes are.
const MAX_SURVEY_WORDS: usize = 4 << 20;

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

    /// Returns the words of the bitmap without the chunks before the byte `start`, which begins a chunk.
    fn words_from(&self, start: u64) -> impl Iterator<Item = (u64, u64)> {
        let first = start / CHUNK;
        let mask = move |index| if index == first / 64 { u64::MAX << (first % 64) } else { u64::MAX };
        self.0.range(first / 64..).map(move |(&index, &word)| (index, word & mask(index)))
    }

    fn add_from(&mut self, other: &Self, start: u64) {
        other.words_from(start).for_each(|(index, word)| *self.0.entry(index).or_default() |= word);
    }

    fn count_from(&self, start: u64) -> u64 {
        self.words_from(start).map(|(_, word)| u64::from(word.count_ones())).sum()
    }

    /// Returns the first byte of each chunk that begins at `first` or later.
    fn starts_from(&self, first: u64) -> impl Iterator<Item = u64> {
        self.words_from(first).flat_map(|(index, word)| {
            (0..64).filter(move |bit| (word >> bit) & 1 == 1).map(move |bit| (index * 64 + bit) * CHUNK)
        })
    }

    /// Returns the chunks as ascending ranges of a disk of `size` bytes.
    fn ranges(&self, size: u64) -> Vec<Range<u64>> {
        let mut ranges: Vec<Range<u64>> = Vec::new();
        for start in self.starts_from(0) {
            let end = (start + CHUNK).min(size);
            match ranges.last_mut() {
                Some(last) if last.end == start => last.end = end,
                _ => ranges.push(start..end),
            }
        }
        ranges
    }
}

/// The base of a disk, or the changes after one snapshot.
struct Layer {
    /// The digest of its content ID, and of the names, lengths and times of its data files.
    digest: u64,
    extents: Vec<Extent>,
    /// The result of reading its tables, which only a layer that has yet to be copied needs.
    survey: OnceCell<Survey>,
}

impl Layer {
    fn new(cid: u32, extents: Vec<Extent>) -> Self {
        let files = Vec::from_iter(extents.iter().map(|extent| (extent.range.end, extent.file())));
        Self { digest: crate::digest(&(cid, files)), extents, survey: OnceCell::new() }
    }
}

/// The places in which a layer has something.
#[derive(Default)]
struct Survey {
    /// The number of bytes that a copy reads from the files.
    read_bytes: u64,
    /// The chunks for which a file has data. That of a flat file may be zeros.
    stored: Chunks,
    /// The chunks for which the tables of a sparse file list data.
    listed: Chunks,
    /// The chunks in which the layer has data, or states that a part reads as zeros.
    changed: Chunks,
}

impl Survey {
    fn words(&self) -> usize {
        self.stored.0.len() + self.listed.0.len() + self.changed.0.len()
    }
}

/// The rest of the copy of a layer.
#[derive(Clone, Copy)]
pub struct Step {
    layer: usize,
    pub start: u64,
    /// An estimate if the step begins within the layer.
    pub read_bytes: u64,
}

/// The ascending ranges of a disk that the rest of a copy writes.
pub struct Writes {
    /// The ranges that take no space if they turn out to be zeros, or if the volume has data there already.
    pub possible: Vec<Range<u64>>,
    /// The part of `possible` that surely takes space.
    pub certain: Vec<Range<u64>>,
}

/// The progress of a [`Step`].
#[derive(Clone, Copy)]
pub struct StepProgress {
    /// The byte of the disk below which the layer is on stable storage.
    pub position: u64,
    /// The finished part of the step, from 0 to 1.
    pub share: f64,
}

/// A disk whose files belong together.
pub struct Disk {
    folder: Files,
    /// The file that describes the newest layer.
    name: String,
    /// The files of the disk, as they were before the check.
    pub files: Vec<Entry>,
    /// The base, and then each snapshot.
    layers: Vec<Layer>,
    reach: Reach,
    pub size: u64,
}

impl Disk {
    /// Opens the disk in the file `name`. Its tables are checked by [`Self::steps`].
    pub async fn open(folder: Files, name: &str, named: Named, reach: Reach) -> Result<Arc<Self>, ApiError> {
        let name = name.to_owned();
        aside(move || async move {
            let (layers, files) = folder.chain(&name, named, reach).await?;
            let size = layers.iter().flat_map(|layer| &layer.extents).last().map_or(0, |it| it.range.end);
            Ok(Arc::new(Self { folder, name, files, layers, reach, size }))
        })
        .await
    }

    /// Returns the digest of each layer, from the base upwards.
    pub(super) fn digests(&self) -> Vec<u64> {
        self.layers.iter().map(|layer| layer.digest).collect()
    }

    /// Returns the layers that a copy takes.
    fn copied_layers(&self) -> &[Layer] {
        let count = self.layers.len() - usize::from(self.reach == Reach::BelowTop);
        &self.layers[..count]
    }

    /// Returns the state of a copy that has reached `position` in `step`.
    pub fn checkpoint(&self, step: Step, position: u64) -> Checkpoint {
        Checkpoint { layers: self.digests()[..=step.layer].to_vec(), position }
    }

    /// Returns the steps that follow `copied`, and checks the tables of their layers.
    pub async fn steps(self: &Arc<Self>, copied: &Checkpoint) -> Result<Vec<Step>, ApiError> {
        if !copied.continues_in(&self.digests()) {
            return Err(refused(&self.name, DiskError::Changed));
        }

        let disk = self.clone();
        let copied = copied.clone();
        aside(move || async move {
            let mut steps = Vec::new();
            for layer in 0..disk.copied_layers().len() {
                let Some(start) = copied.start_of(layer, disk.size) else { continue };
                let survey = disk.survey(layer).await?;
                let all = u128::from(survey.stored.count_from(0).max(1));
                let rest = u128::from(survey.stored.count_from(start));
                let read_bytes = (u128::from(survey.read_bytes) * rest / all) as u64;
                steps.push(Step { layer, start, read_bytes });
            }
            Ok(steps)
        })
        .await
    }

    async fn survey(&self, layer: usize) -> Result<&Survey, ApiError> {
        let layer = &self.layers[layer];
        let read = async {
            let taken: usize = self.layers.iter().filter_map(|it| it.survey.get()).map(Survey::words).sum();
            let mut survey = Survey::default();
            for extent in &layer.extents {
                extent.survey(&self.folder, &mut survey).await?;
                if taken + survey.words() > MAX_SURVEY_WORDS {
                    return Err(refused(&self.name, TOO_LARGE));
                }
            }
            Ok(survey)
        };
        layer.survey.get_or_try_init(|| read).await
    }

    /// Returns the places that a copy writes after `copied`.
    pub async fn writes(self: &Arc<Self>, copied: &Checkpoint) -> Result<Writes, ApiError> {
        let steps = self.steps(copied).await?;
        let is_volume_empty = copied.layers.is_empty();
        let disk = self.clone();
        aside(move || async move {
            let mut possible = Chunks::default();
            let mut certain = Chunks::default();
            for step in steps {
                let survey = disk.survey(step.layer).await?;
                possible.add_from(&survey.stored, step.start);
                if is_volume_empty {
                    certain.add_from(&survey.listed, step.start);
                }
            }
            Ok(Writes { possible: possible.ranges(disk.size), certain: certain.ranges(disk.size) })
        })
        .await
    }

    /// Copies the rest of a layer to a volume that has the layers below it, and publishes the progress.
    pub async fn copy(
        self: Arc<Self>,
        step: Step,
        writer: Arc<Writer>,
        progress: watch::Sender<StepProgress>,
    ) -> Result<(), ApiError> {
        aside(move || async move {
            let survey = self.survey(step.layer).await?;
            // Below the base, the volume reads as zeros already.
            let chunks = if step.layer == 0 { &survey.stored } else { &survey.changed };
            let total = chunks.count_from(step.start) as f64;

            // The results come in order, so that each one shows all earlier chunks to be complete.
            let copies = chunks.starts_from(step.start).map(|start| self.copy_chunk(step, start, &writer));
            let mut copies = stream::iter(copies).buffered(CHUNKS_IN_FLIGHT);
            let mut done = 0.0;
            while let Some(position) = copies.try_next().await? {
                done += 1.0;
                progress.send_replace(StepProgress { position, share: done / total });
            }
            Ok(())
        })
        .await
    }

    /// Copies the layer's part of the chunk at `start`, and returns the end of that chunk.
    async fn copy_chunk(&self, step: Step, start: u64, writer: &Arc<Writer>) -> Result<u64, ApiError> {
        let chunk = start..(start + CHUNK).min(self.size);
        let mut data = vec![0; (chunk.end - start) as usize];
        let mut filled = Vec::new();

        let extents = &self.layers[step.layer].extents;
        let first = extents.partition_point(|extent| extent.range.end <= start);
        for extent in extents[first..].iter().take_while(|extent| extent.range.start < chunk.end) {
            let part = overlap(&extent.range, &chunk);
            let offset = extent.range.start;
            let parts =
                extent.read(&self.folder, part.start - offset, &mut data[within(&part, start)]).await?;
            filled.extend(parts.into_iter().map(|part| offset + part.start..offset + part.end));
        }

        let is_over_data = step.layer > 0;
        writer.write(start, data, filled, is_over_data).await?;
        Ok(chunk.end)
    }

    /// Fails if a file that the copy reads was written after the check, as happens when somebody starts the VM.
    pub async fn check_unchanged(&self) -> Result<(), ApiError> {
        let now = self.folder.list_again().await?;
        let mut watched = match self.reach {
            Reach::All => Vec::from_iter(&self.files),
            // The running VM changes its newest layer, and another snapshot may change descriptors.
            Reach::BelowTop | Reach::Descriptors => self
                .copied_layers()
                .iter()
                .flat_map(|layer| &layer.extents)
                .filter_map(Extent::file)
                .collect(),
        };
        watched.retain(|file| now.get(&file.name) != Some(*file));
        watched.first().map_or(Ok(()), |file| Err(refused(&file.name, DiskError::Changed)))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_set_of_chunks_can_be_cut_at_any_chunk() {
        let mut chunks = Chunks::default();
        chunks.add(CHUNK - 1..2 * CHUNK);
        chunks.add(63 * CHUNK..65 * CHUNK + 1);
        let all = [0, 1, 63, 64, 65];

        for first in 0..70 {
            let expected = Vec::from_iter(all.into_iter().filter(|it| *it >= first).map(|it| it * CHUNK));
            let mut rest = Chunks::default();
            rest.add_from(&chunks, first * CHUNK);
            assert_eq!(Vec::from_iter(rest.starts_from(0)), expected);
            assert_eq!(chunks.count_from(first * CHUNK), expected.len() as u64);
        }
    }
}
