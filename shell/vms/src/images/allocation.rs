//! Measures the space that disk images need, and claims it for the task that copies them.
//!
//! A flat VMware disk shows its zeros only to a reader, and may lie beyond a slow line. If it does not fit at its full
//! size, it is copied without a claim, and only as far as [`room_for`] allows.

use super::sources::{RequestSources, disk_key};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{ClusterMap, CommandError, Shortage, SpaceNeed, TaskId, Vm};
use holdfast_host::Shared;
use holdfast_host::rejection::rejected;
use holdfast_host::system::path_job::Run;
use holdfast_host::tasks::space;
use holdfast_image_files::image_file::{ImageFile, Reader};
use holdfast_image_files::qemu_img::{self, Medium, PROGRAM, RAW};
use holdfast_types::VolumeId;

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

/// The space that some imports need.
pub struct Estimate {
    pub need: SpaceNeed,
    /// The shortage if everything that may be zeros is data. `need` then leaves all that out.
    pub doubt: Option<Shortage>,
}

/// The runs of one import. A run is a range of a source that holds data.
struct Runs {
    possible: Vec<Run>,
    /// The part of `possible` that surely takes space, or `None` for all.
    certain: Option<Vec<Run>>,
}

/// Claims the space for all imports at once, so that none begins unless all fit. Returns false if the claim may not
/// cover all their data.
pub(super) async fn claim(
    shared: &Shared,
    task: TaskId,
    imports: &[Import<'_>],
) -> Result<bool, holdfast_host::tasks::TaskFailure> {
    if imports.is_empty() {
        return Ok(true);
    }
    let Estimate { need, doubt } = measure(shared, &*shared.newest_map().await, imports).await?;
    space::claim(shared, task, need).await?;
    Ok(doubt.is_none())
}

/// Returns the number of extents that a copy without a claim may add to its volume.
pub(super) fn room_for(map: &ClusterMap, volume: VolumeId) -> Result<u64, ApiError> {
    map.room_in_volume(volume).map_err(|shortage| {
        let message = format!("the data does not fit: its next part {shortage}");
        let hint =
            "delete data; or add disks, and wait until `holdfast pool rebalance --dry-run` lists no moves";
        ApiError { message, ..rejected(CommandError::NoSpace(shortage.into())).hint(hint) }
    })
}

/// Returns the space that the task of a new VM would claim for its files. `map` is the result of a dry run.
pub async fn space_for_files(
    shared: &Shared,
    map: &ClusterMap,
    vm: &Vm,
    sources: &RequestSources<'_>,
) -> Result<Estimate, ApiError> {
    let files = vm.spec.disks.iter().filter_map(|disk| {
        let file = sources.file(&disk_key(vm.uuid, vm.imported_from, disk.slot.into()))?;
        Some(Import::of_file(file, disk.volume))
    });
    let files: Vec<Import> = files.collect();
    measure(shared, map, &files).await.map_err(|why| ApiError::new(ErrorKind::Invalid, why))
}

/// Returns the space that the imports need in their volumes. Files of `qemu-img` are searched for zeros only if the first
/// estimate does not fit.
async fn measure(shared: &Shared, map: &ClusterMap, imports: &[Import<'_>]) -> Result<Estimate, String> {
    let mut all = Vec::new();
    for import in imports {
        all.push(allocated_runs(shared, map, import).await?);
    }

    let need = |all: &[Runs], select: fn(&Runs) -> &[Run]| {
        let mut need = SpaceNeed::default();
        for (import, runs) in imports.iter().zip(all) {
            need.add_ranges(import.volume, select(runs).iter().map(Run::range));
        }
        need.limit_to_unwritten(map);
        need
    };

    if map.check_space(&need(&all, |runs| &runs.possible)).is_err() {
        // A block device or a preallocated file may hold mostly zeros, which are not copied. They can be found only by
        // reading the data.
        for (import, runs) in imports.iter().zip(&mut all) {
            let Origin::File(ImageFile { reader: Reader::Qemu { file, .. }, .. }) = import.origin else {
                continue;
            };
            let allocated = std::mem::take(&mut runs.possible);
            runs.possible = file.without_zeros(allocated).await.map_err(|e| e.to_string())?;
        }
    }

    let most = need(&all, |runs| &runs.possible);
    Ok(match map.check_space(&most) {
        Ok(()) => Estimate { need: most, doubt: None },
        Err(shortage) => {
            let least = need(&all, |runs| runs.certain.as_ref().unwrap_or(&runs.possible));
            Estimate { need: least, doubt: Some(shortage) }
        }
    })
}

/// Returns the runs that are not known to read as zeros, and have yet to be copied.
async fn allocated_runs(shared: &Shared, map: &ClusterMap, import: &Import<'_>) -> Result<Runs, String> {
    let (source, format) = match import.origin {
        Origin::Volume(medium) => (medium, RAW),
        Origin::File(image) => match &image.reader {
            Reader::Qemu { medium, .. } => (medium, image.format()),
            Reader::Own { disk, .. } => {
                let writes = disk.writes(&map.checkpoint(import.volume)).await.map_err(|e| e.to_string())?;
                let runs = |ranges: Vec<_>| ranges.into_iter().map(Run::of).collect();
                return Ok(Runs { possible: runs(writes.possible), certain: Some(runs(writes.certain)) });
            }
        },
    };
    let output = qemu_img::query(shared, "map", source, Some(format)).await?;
    // A fragmented image has millions of entries, which must not hold up the control thread.
    let parse = move || {
        let runs: Vec<Run> = serde_json::from_slice(&output)
            .map_err(|e| format!("cannot parse the output of {PROGRAM}: {e}"))?;
        Ok(Runs { possible: runs.into_iter().filter(|run| !run.zero).collect(), certain: None })
    };
    tokio::task::spawn_blocking(parse).await.map_err(|e| e.to_string())?
}
