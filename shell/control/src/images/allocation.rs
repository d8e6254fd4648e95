//! Measures the space that disk images need, and claims it for the task that copies them.

use super::image_file::{ImageFile, Reader};
use super::qemu_img::{self, Medium, PROGRAM, RAW};
use super::sources::{RequestSources, disk_key};
use super::vmdk::Disk;
use crate::Shared;
use crate::system::path_job::Run;
use crate::tasks::space;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{ClusterMap, SpaceNeed, TaskId, Vm};
use holdfast_consensus::blocking;
use holdfast_types::VolumeId;
use std::sync::Arc;

/// A file or an NBD export that is copied to a new volume.
pub(super) struct Import<'a> {
    origin: Origin<'a>,
    volume: VolumeId,
}

enum Origin<'a> {
    File(&'a ImageFile),
    Volume(&'a Medium),
}

impl<'a> Import<'a> {
    pub(super) fn of_file(file: &'a ImageFile, volume: VolumeId) -> Self {
        Self { origin: Origin::File(file), volume }
    }

    pub(super) fn of_volume(source: &'a Medium, volume: VolumeId) -> Self {
        Self { origin: Origin::Volume(source), volume }
    }
}

/// Claims the space for all imports at once, so that none begins unless all fit.
pub(super) async fn claim(
    shared: &Shared,
    task: TaskId,
    imports: &[Import<'_>],
) -> Result<(), crate::tasks::TaskFailure> {
    if imports.is_empty() {
        return Ok(());
    }
    let need = measure(shared, &*shared.newest_map().await, imports).await?;
    Ok(space::claim(shared, task, need).await?)
}

/// Returns the space that the task of a new VM would claim for its files. `map` is the result of a dry run.
pub async fn space_for_files(
    shared: &Shared,
    map: &ClusterMap,
    vm: &Vm,
    sources: &RequestSources<'_>,
) -> Result<SpaceNeed, ApiError> {
    let files = vm.spec.disks.iter().filter_map(|disk| {
        let file = sources.file(&disk_key(vm.uuid, vm.imported_from, disk.slot.into()))?;
        Some(Import::of_file(file, disk.volume))
    });
    let files: Vec<Import> = files.collect();
    measure(shared, map, &files).await.map_err(|why| ApiError::new(ErrorKind::Invalid, why))
}

/// Returns the space that the imports need in their volumes. A run is a range of a source that holds data. The sources are
/// searched for zeros only if the first estimate does not fit.
async fn measure(shared: &Shared, map: &ClusterMap, imports: &[Import<'_>]) -> Result<SpaceNeed, String> {
    let mut allocated = Vec::new();
    for import in imports {
        allocated.push(allocated_runs(shared, import).await?);
    }

    let need = |allocated: &[Vec<Run>]| {
        let mut need = SpaceNeed::default();
        for (import, runs) in imports.iter().zip(allocated) {
            need.add_ranges(import.volume, runs.iter().map(Run::range));
        }
        need
    };

    if map.check_space(&need(&allocated)).is_err() {
        // A block device or a preallocated file may hold mostly zeros, which are not copied. They can be found only by
        // reading the data.
        for (import, runs) in imports.iter().zip(&mut allocated) {
            let Origin::File(image) = import.origin else { continue };
            *runs = match &image.reader {
                Reader::Qemu { file, .. } => {
                    file.without_zeros(std::mem::take(runs)).await.map_err(|e| e.to_string())?
                }
                Reader::Own { disk, .. } => {
                    disk.clone().find_zeros().await.map_err(|e| e.to_string())?;
                    runs_of(disk.clone()).await
                }
            };
        }
    }

    Ok(need(&allocated))
}

async fn runs_of(disk: Arc<Disk>) -> Vec<Run> {
    blocking(move || disk.ranges().into_iter().map(Run::of).collect()).await
}

/// Returns the runs that are not known to read as zeros.
async fn allocated_runs(shared: &Shared, import: &Import<'_>) -> Result<Vec<Run>, String> {
    let (source, format) = match import.origin {
        Origin::Volume(medium) => (medium, RAW),
        Origin::File(image) => match &image.reader {
            Reader::Qemu { medium, .. } => (medium, image.format()),
            Reader::Own { disk, .. } => return Ok(runs_of(disk.clone()).await),
        },
    };
    let output = qemu_img::query(shared, "map", source, Some(format)).await?;
    // A fragmented image has millions of entries, which must not hold up the control thread.
    let parse = move || {
        let runs: Vec<Run> = serde_json::from_slice(&output)
            .map_err(|e| format!("cannot parse the output of {PROGRAM}: {e}"))?;
        Ok(runs.into_iter().filter(|run| !run.zero).collect())
    };
    tokio::task::spawn_blocking(parse).await.map_err(|e| e.to_string())?
}
