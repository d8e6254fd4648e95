//! Creates images and fills new disks. The data is copied over NBD, by `qemu-img` or by the reader
//! of VMware disks. The task is the volume's only writer, with a generation like a VM's process, so the
//! storage fences a copy that goes on after its task has ended.
//!
//! Copy tasks are recorded in the cluster map and started from it, not from the API request. A task therefore
//! runs even if the API client has disconnected or never received a response.

pub mod allocation;
pub mod catalogue;
mod layered_copy;
pub mod seeds;
pub mod sources;
pub mod uploads;

use allocation::Import;
use holdfast_api::tasks::Progress;
use holdfast_cluster::{Checkpoint, ClusterMap, DiskContent, TaskId, Volume};
use holdfast_host::Shared;
use holdfast_host::system::curl::without_secrets;
use holdfast_host::system::path_job::HeldFile;
use holdfast_host::tasks::worker::snapshot_export;
use holdfast_host::tasks::{TaskFailure, space};
use holdfast_image_files::image_file::{ImageFile, Reader};
use holdfast_image_files::qemu_img::{Medium, RAW};
use holdfast_qemu::TPM_AREA;
use holdfast_types::{DiskRole, ProcessId, VolumeId};
use holdfast_vm::Seed;
use layered_copy::LayeredCopy;
use sources::{Offers, Source, disk_key};
use std::path::PathBuf;

/// The extension of the temporary file of a task or an upload.
const TEMPORARY: &str = "part";

/// The initial content of a new volume.
enum Content {
    /// Data from a file or a URL.
    Foreign { source: Source, checksum: Option<String> },
    /// Data from another volume.
    Volume(Medium),
    /// A cloud-init seed, as JSON.
    Seed(String),
    /// The UEFI variables that a clone or a template has from its original, without the keys of its TPM.
    ClonedUefi,
}

/// A volume that a task fills.
struct Target {
    id: VolumeId,
    medium: Medium,
    /// The volume's part of the task's progress: the bytes to read from a file, or else its size.
    bytes: u64,
    /// The progress of the task when this volume begins.
    before: Progress,
    /// True if an import records its progress, so that a later run can continue.
    is_resumable: bool,
    /// The part that earlier runs have copied.
    copied: Checkpoint,
    /// False if the task's claim may not cover the data.
    is_claimed: bool,
}

impl Target {
    fn report(&self, shared: &Shared, task: TaskId, per_cent: f64) {
        let done_bytes = self.before.done_bytes + (self.bytes as f64 * per_cent / 100.0) as u64;
        shared.tasks.set_progress(task, Progress { done_bytes, ..self.before });
    }
}

/// Gives each volume its part of one progress for the whole task.
async fn divide_progress(all: &mut [(Target, Content)]) -> Result<(), TaskFailure> {
    let mut sum = 0;
    for (volume, content) in all.iter_mut() {
        if let Content::Foreign { source: Source::File(image), .. } = content {
            volume.bytes = image.read_bytes(&volume.copied).await?;
        }
        volume.before.done_bytes = sum;
        sum += volume.bytes;
    }
    all.iter_mut().for_each(|(volume, _)| volume.before.total_bytes = sum);
    Ok(())
}

/// Returns the volumes that a task must fill, with their content.
fn volumes_to_fill(
    map: &ClusterMap,
    task: TaskId,
    offers: &Offers,
) -> Result<Vec<(Target, Content)>, String> {
    const DELETED: &str = "the volume or image to copy no longer exists";
    let target = |volume: &Volume| {
        let writer = map.writers.get(&volume.id).and_then(|writer| writer.process);
        let before = Progress::new(0, 0);
        Target {
            id: volume.id,
            bytes: volume.size,
            before,
            medium: export(volume, writer),
            is_resumable: map.vm_with_disk(volume.id).is_some_and(|vm| vm.unfinished_import.is_some()),
            copied: map.checkpoint(volume.id),
            is_claimed: false,
        }
    };

    if let Some(image) = map.images.values().find(|image| image.creation_task == Some(task)) {
        if let Some(template) = &image.template {
            let mut all = Vec::new();
            for part in &template.parts {
                let volume = map.volumes.get(&part.volume).ok_or(DELETED)?;
                let source = snapshot_export(map, part.source).map_err(|_| DELETED)?;
                all.push((target(volume), Content::Volume(Medium::export(source))));
                if part.role == DiskRole::Uefi && volume.size >= TPM_AREA.end {
                    all.push((target(volume), Content::ClonedUefi));
                }
            }
            return Ok(all);
        }

        let volume = map.volumes.get(&image.volume).ok_or(DELETED)?;
        let source = offers.take(&volume.name, &image.source)?;
        let checksum = image.checksum.clone();
        return Ok(vec![(target(volume), Content::Foreign { source, checksum })]);
    }

    // Otherwise the task creates a VM. Its blank and cloned disks need no filling.
    let vm = map.vms.values().find(|vm| vm.creation_task == Some(task)).ok_or(DELETED)?;
    let copy_of = |id: VolumeId| {
        let source = map.volumes.get(&id).filter(|volume| !volume.is_hidden());
        source.map(|volume| Content::Volume(export(volume, None))).ok_or(DELETED)
    };
    let mut all = Vec::new();
    for disk in &vm.spec.disks {
        let volume = map.volumes.get(&disk.volume).ok_or(DELETED)?;
        let content = match disk.content.clone() {
            None | Some(DiskContent::Clone(_)) => continue,
            Some(DiskContent::Seed(seed)) => Content::Seed(seed),
            Some(DiskContent::File { path, .. }) => {
                let key = disk_key(vm.uuid, vm.imported_from, disk.slot.into());
                Content::Foreign { source: offers.take(&key, &path)?, checksum: None }
            }
            Some(DiskContent::Image(id)) => copy_of(id)?,
        };
        all.push((target(volume), content));
    }

    // A cloned UEFI volume also holds the state of the original's TPM, which must be erased.
    let is_clone = |id| map.lineages.get(&id).is_some_and(|it| it.origin.is_some());
    let uefi = vm.spec.uefi_variables.and_then(|id| map.volumes.get(&id));
    let cloned = uefi.filter(|volume| is_clone(volume.id) && volume.size >= TPM_AREA.end);
    all.extend(cloned.map(|volume| (target(volume), Content::ClonedUefi)));
    if let Some((volume, source)) = uefi.zip(vm.uefi_source) {
        all.push((target(volume), copy_of(source)?));
    }
    Ok(all)
}

/// Returns the NBD export of a volume. Its name includes the volume's ID, so that a delayed `qemu-img` cannot open a
/// newer volume with the same name.
fn export(volume: &Volume, writer: Option<ProcessId>) -> Medium {
    let writer = writer.map(|process| format!("@task.{}", process.0)).unwrap_or_default();
    Medium::export(format!("{}={}{writer}", volume.name, volume.id.0))
}

/// Returns the path of the task's temporary file. [`fill`] removes the file.
fn temporary_file(shared: &Shared, task: TaskId) -> PathBuf {
    shared.dir.vms().join(format!("task-{}.{TEMPORARY}", task.0))
}

/// Removes the temporary files of an earlier daemon, whose tasks have ended with it. Call this before any task starts.
pub(crate) async fn remove_temporary_files(shared: &Shared) {
    let Ok(mut entries) = tokio::fs::read_dir(shared.dir.vms()).await else { return };
    while let Ok(Some(entry)) = entries.next_entry().await {
        let path = entry.path();
        if path.extension().is_some_and(|extension| extension == TEMPORARY)
            && let Err(error) = tokio::fs::remove_file(&path).await
        {
            tracing::warn!(path = %path.display(), %error, "cannot remove an abandoned download");
        }
    }
}

/// Writes the initial content to the volumes of the image or VM that `task` creates. Stops as soon as the
/// task is cancelled, one of the volumes is deleted, or the space runs out.
pub async fn fill(
    shared: &Shared,
    offers: &Offers,
    map: &ClusterMap,
    task: TaskId,
) -> Result<(), TaskFailure> {
    let mut all = volumes_to_fill(map, task, offers)?;
    let volumes = Vec::from_iter(all.iter().map(|(volume, _)| volume.id));

    let copy = async {
        divide_progress(&mut all).await?;

        // The size of a download's content is known only afterwards.
        let local = all.iter().filter_map(|(volume, content)| match content {
            Content::Foreign { source: Source::File(file), .. } => Some(Import::of_file(file, volume.id)),
            Content::Volume(medium) => Some(Import::of_volume(medium, volume.id)),
            _ => None,
        });
        let is_claimed = allocation::claim(shared, task, &Vec::from_iter(local)).await?;

        for (volume, content) in &mut all {
            volume.is_claimed = is_claimed;
            match content {
                Content::Seed(seed) => write_seed(shared, task, seed, volume).await?,
                Content::ClonedUefi => {
                    holdfast_image_files::qemu_img::erase(shared, &volume.medium, TPM_AREA).await?
                }
                Content::Volume(medium) => convert(shared, task, medium, RAW, volume).await?,
                Content::Foreign { source, checksum } => {
                    import(shared, task, source, checksum.as_deref(), volume).await?;
                }
            }
        }
        Ok::<_, TaskFailure>(())
    };

    // The I/O errors from a deleted source would look like a fault of the storage.
    let copy = async {
        let Err(error) = copy.await else { return Ok(()) };
        let later = shared.newest_map().await;
        Err(map.lost_source(task, &later).map_or(error, |why| TaskFailure::new("source-lost", why)))
    };

    // The end of the task deletes its volumes, unless an import can continue.
    let is_over = |map: &std::sync::Arc<ClusterMap>| {
        let has_ended = map.tasks.get(&task).is_none_or(|task| task.ended.is_some());
        has_ended || volumes.iter().any(|volume| !map.volumes.contains_key(volume))
    };
    let mut maps = shared.control.map();
    let deleted = maps.wait_for(is_over);
    // If that comes first, `select!` drops `copy`, which kills its child processes.
    let done = tokio::select! {
        done = copy => done,
        _ = deleted => Err("cancelled".into()),
        error = space::exhausted(shared, task) => Err(error.into()),
    };

    // Ignore the error, because the temporary file may never have been created.
    let _ = tokio::fs::remove_file(temporary_file(shared, task)).await;
    done
}

/// Verifies `source` and copies it to `volume`. A remote source is first downloaded to a temporary file.
async fn import(
    shared: &Shared,
    task: TaskId,
    source: &Source,
    checksum: Option<&str>,
    volume: &mut Target,
) -> Result<(), TaskFailure> {
    let unverified = |why| TaskFailure::new("checksum-failed", why);
    let (url, may_be_local) = match source {
        Source::File(image) => {
            if checksum.is_some() {
                let file =
                    image.only_file().ok_or("one checksum cannot cover a disk of several files; omit it")?;
                holdfast_image_files::fetch::verify(&file.opened.path, checksum).await.map_err(unverified)?;
            }
            return copy_image(shared, task, image, volume).await;
        }
        Source::Url { url, may_be_local } => (url, *may_be_local),
    };
    let path = temporary_file(shared, task);
    holdfast_image_files::fetch::fetch(url, may_be_local, &path, |progress| {
        shared.tasks.set_progress(task, progress)
    })
    .await
    .map_err(|why| TaskFailure::new("download-failed", why))?;
    let file = HeldFile::open(&path.to_string_lossy(), None).await.map_err(|e| e.to_string())?;
    holdfast_image_files::fetch::verify(&file.opened.path, checksum).await.map_err(unverified)?;
    // Only the first bytes were probed so far. Validate the complete file.
    let image = ImageFile::probe(shared, &without_secrets(url), file, None, None).await;
    let image = image?;
    volume.is_claimed = allocation::claim(shared, task, &[Import::of_file(&image, volume.id)]).await?;
    copy_image(shared, task, &image, volume).await
}

/// Writes the cloud-init seed disk.
async fn write_seed(shared: &Shared, task: TaskId, seed: &str, volume: &Target) -> Result<(), String> {
    let seed: Seed = serde_json::from_str(seed).map_err(|e| e.to_string())?;
    let image = seed.image().map_err(|e| e.to_string())?;
    let path = temporary_file(shared, task);
    let name = path.to_string_lossy();
    tokio::fs::write(&path, image).await.map_err(|e| format!("{name}: {e}"))?;
    // `qemu-img` has another working directory.
    let whole = std::path::absolute(&path).map_err(|e| format!("{name}: {e}"))?;
    let medium = Medium::file(&name, &whole.to_string_lossy(), false);
    convert(shared, task, &medium, RAW, volume).await
}

/// Copies a file or an NBD export to a new volume.
async fn convert(
    shared: &Shared,
    task: TaskId,
    source: &Medium,
    format: &str,
    volume: &Target,
) -> Result<(), String> {
    holdfast_image_files::qemu_img::convert(shared, source, format, &volume.medium, |done| {
        volume.report(shared, task, done)
    })
    .await
}

async fn copy_image(
    shared: &Shared,
    task: TaskId,
    image: &ImageFile,
    volume: &Target,
) -> Result<(), TaskFailure> {
    match &image.reader {
        Reader::Qemu { medium, .. } => Ok(convert(shared, task, medium, image.format(), volume).await?),
        Reader::Own { disk, .. } => Ok(LayeredCopy { shared, task, disk, volume }.run().await?),
    }
}
