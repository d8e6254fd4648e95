//! Measures the space that disk images need, and claims it for the task that copies them.

use super::image_file::ImageFile;
use super::qemu_img::{self, Medium, PROGRAM, RAW};
use super::sources::RequestSources;
use crate::Shared;
use crate::rejection::rejected;
use crate::tasks::space;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{ClusterMap, CommandError, SpaceNeed, TaskId};
use holdfast_types::{EXTENT_BYTES, VolumeId};
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::ops::Range;

/// A file or an NBD export that is copied to a new volume.
pub(super) struct Import<'a> {
    source: &'a Medium,
    file: Option<&'a ImageFile>,
    volume: VolumeId,
}

impl<'a> Import<'a> {
    pub(super) fn of_file(file: &'a ImageFile, volume: VolumeId) -> Self {
        Self { source: file.medium(), file: Some(file), volume }
    }

    pub(super) fn of_volume(source: &'a Medium, volume: VolumeId) -> Self {
        Self { source, file: None, volume }
    }
}

/// An entry in the output of `qemu-img map`.
#[derive(Serialize, Deserialize)]
pub(crate) struct Run {
    start: u64,
    length: u64,
    zero: bool,
    /// The position in the file, if the data is stored there as it is. Images of several files are refused earlier.
    offset: Option<u64>,
}

impl Run {
    fn range(&self) -> Range<u64> {
        self.start..self.start + self.length
    }
}

/// Claims the space for all imports at once, so that none begins unless all fit.
pub(super) async fn claim(shared: &Shared, task: TaskId, imports: &[Import<'_>]) -> Result<(), String> {
    if imports.is_empty() {
        return Ok(());
    }
    let need = measure(shared, &*shared.newest_map().await, imports).await?;
    space::claim(shared, task, need).await.map_err(|e| e.to_string())
}

/// Fails if the task of a new VM would find no space for its files. `map` is the result of a dry run.
pub async fn check_files_fit(
    shared: &Shared,
    map: &ClusterMap,
    sources: &RequestSources<'_>,
) -> Result<(), ApiError> {
    let files = sources
        .files()
        .iter()
        .filter_map(|(volume, file)| Some(Import::of_file(file, map.volume_named(volume)?.id)));
    let files: Vec<Import> = files.collect();
    let need = measure(shared, map, &files).await.map_err(|why| ApiError::new(ErrorKind::Invalid, why))?;
    map.check_space(&need).map(drop).map_err(|shortage| rejected(CommandError::NoSpace(shortage.into())))
}

async fn measure(shared: &Shared, map: &ClusterMap, imports: &[Import<'_>]) -> Result<SpaceNeed, String> {
    let mut allocated = Vec::new();
    for import in imports {
        allocated.push(allocated_runs(shared, import).await?);
    }
    let need = |allocated: &[Vec<Run>]| {
        let mut need = SpaceNeed::default();
        imports
            .iter()
            .zip(allocated)
            .for_each(|(import, runs)| need.add_ranges(import.volume, runs.iter().map(Run::range)));
        need
    };
    if map.check_space(&need(&allocated)).is_err() {
        // A block device or a preallocated file may hold mostly zeros, which are not copied. Only reading tells.
        for (import, runs) in imports.iter().zip(&mut allocated) {
            if let Some(image) = import.file {
                *runs = image.file().without_zeros(std::mem::take(runs)).await.map_err(|e| e.to_string())?;
            }
        }
    }
    Ok(need(&allocated))
}

/// Returns the runs that are not known to read as zeros.
async fn allocated_runs(shared: &Shared, import: &Import<'_>) -> Result<Vec<Run>, String> {
    let format = import.file.map_or(RAW, ImageFile::format);
    let output = qemu_img::query(shared, "map", import.source, Some(format)).await?;
    // A fragmented image has millions of entries, which must not hold up the control thread.
    let parse = move || {
        let runs: Vec<Run> = serde_json::from_slice(&output)
            .map_err(|e| format!("cannot parse the output of {PROGRAM}: {e}"))?;
        Ok(runs.into_iter().filter(|run| !run.zero).collect())
    };
    tokio::task::spawn_blocking(parse).await.map_err(|e| e.to_string())?
}

/// Returns the parts of the runs that may hold anything but zeros. Compressed runs are not read, and count in full.
/// Only a job may call this.
pub(crate) fn without_zeros(path: &str, runs: Vec<Run>) -> io::Result<Vec<Run>> {
    let (mut file, zeros) = (File::open(path)?, vec![0; EXTENT_BYTES]);
    let (mut found, mut data) = (Vec::new(), Vec::with_capacity(EXTENT_BYTES));
    for run in runs {
        let Some(offset) = run.offset else {
            found.push(run);
            continue;
        };
        file.seek(SeekFrom::Start(offset))?;
        let Range { mut start, end } = run.range();
        while start < end {
            let length = (start + 1).next_multiple_of(EXTENT_BYTES as u64).min(end) - start;
            data.clear();
            (&mut file).take(length).read_to_end(&mut data)?;
            found.extend((data != zeros[..data.len()]).then_some(Run {
                start,
                length,
                zero: false,
                offset: None,
            }));
            start += length;
        }
    }
    Ok(found)
}
