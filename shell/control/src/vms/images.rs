//! Creates images and fills new disks. The data is copied with `qemu-img`, which supports all common formats
//! and connects over NBD. The task is the volume's only writer, with a generation like a VM's process, so the
//! storage fences a copy that goes on after its task has ended.
//!
//! Copy tasks are recorded in the cluster map and started from it, not from the API request. A task therefore
//! runs even if the API client has disconnected or never received a response.

use super::allocation::{self, Import};
use super::fetch;
use crate::services::Services;
use crate::{Shared, space};
use holdfast_api::images::is_url;
use holdfast_api::tasks::Progress;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{ClusterMap, DiskContent, TaskId, Volume};
use holdfast_qemu::TRUSTED_SOCKET;
use holdfast_types::{ProcessId, VolumeId};
use holdfast_vm::{ForeignFile, Seed};
use serde::Deserialize;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncSeekExt, BufReader};
use tokio::process::Child;

pub(super) const PROGRAM: &str = "qemu-img";
/// The extension of a task's temporary file.
const TEMPORARY: &str = "part";
/// Supported formats of source files.
const FORMATS: [&str; 5] = ["raw", "qcow2", "vmdk", "vhdx", "vpc"];

/// The output of `qemu-img info`.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Info {
    virtual_size: u64,
    format: String,
    backing_filename: Option<String>,
    #[serde(default)]
    format_specific: Specific,
}

#[derive(Debug, Default, Deserialize)]
struct Specific {
    #[serde(default)]
    data: Parts,
}

/// Additional files that hold parts of a disk image.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Parts {
    data_file: Option<String>,
    #[serde(default)]
    extents: Vec<Extent>,
}

#[derive(Debug, Deserialize)]
struct Extent {
    filename: String,
}

impl Info {
    /// Returns another file that the image refers to. An untrusted image could use this reference to read any
    /// file on this host.
    fn other_file(self, path: &str) -> Option<String> {
        let Parts { data_file, extents } = self.format_specific.data;
        let extents = extents.into_iter().map(|extent| extent.filename);
        self.backing_filename.into_iter().chain(data_file).chain(extents).find(|file| file != path)
    }
}

/// Returns the virtual size and format of a local disk image. Fails if the file cannot be used as a source.
///
/// A stated `format` is never questioned, because a raw disk may hold anything. `may_be_in_use` permits a file
/// that a running guest has locked.
pub async fn probe_file(
    path: &str,
    format: Option<&str>,
    may_be_in_use: bool,
) -> Result<(u64, String), ApiError> {
    let invalid = |what: String| ApiError::new(ErrorKind::Invalid, what);
    if !Path::new(path).is_absolute() {
        return Err(invalid(format!("{path:?} is not an absolute path of a file on the node's host")));
    }
    let mut head = Vec::new();
    let read = async {
        tokio::fs::File::open(path).await?.take(ForeignFile::HEAD_BYTES as u64).read_to_end(&mut head).await
    };
    if let Err(error) = read.await {
        return Err(invalid(format!("{path}: {error}"))
            .hint("the file must be on the host of the node that receives the request"));
    }
    let mut command = tokio::process::Command::new(PROGRAM);
    command.args(["info", "--output=json"]).args(may_be_in_use.then_some("--force-share"));
    match format {
        Some(format) => {
            check_format(path, format)?;
            command.args(["-f", format]);
        }
        None => check_not_foreign(path, &head)?,
    }
    let output = command.args(["--", path]).kill_on_drop(true).output().await;
    let output = output.map_err(|e| not_installed(&e))?;
    if !output.status.success() {
        return Err(invalid(last_line(&output.stderr))
            .hint("the file may be damaged or truncated, or a guest still uses it"));
    }
    let info: Info = serde_json::from_slice(&output.stdout).map_err(|e| {
        ApiError::new(ErrorKind::Internal, format!("cannot parse the output of {PROGRAM}: {e}"))
    })?;
    check_format(path, &info.format)?;
    let (virtual_size, format) = (info.virtual_size, info.format.clone());
    match info.other_file(path) {
        Some(other) => Err(invalid(format!("{path} depends on another file: {other}")).hint(format!(
            "convert it to a single file first: {PROGRAM} convert -O qcow2 {path} whole.qcow2"
        ))),
        None if virtual_size == 0 => Err(invalid(format!("{path} is empty"))),
        None if format == "raw" => Ok((virtual_size, format)),
        None => {
            check_complete(path, &format).await?;
            Ok((virtual_size, format))
        }
    }
}

/// An entry in the output of `qemu-img map`.
#[derive(Deserialize)]
struct Mapping {
    length: u64,
    data: bool,
    /// The position in the file. Compressed data has none.
    offset: Option<u64>,
}

/// Fails if an image refers to data beyond the end of its file. `qemu-img` would copy zeros in its place.
async fn check_complete(path: &str, format: &str) -> Result<(), ApiError> {
    let damaged = |why: String| {
        ApiError::new(ErrorKind::Invalid, format!("{path} cannot be read completely: {why}"))
            .hint("copy or download the file again")
    };
    let mut command = tokio::process::Command::new(PROGRAM);
    command.args(["map", "--output=json", "--force-share", "-f", format, "--", path]);
    let output = command.kill_on_drop(true).output().await.map_err(|e| not_installed(&e))?;
    if !output.status.success() {
        return Err(damaged(last_line(&output.stderr)));
    }
    let mappings: Vec<Mapping> =
        serde_json::from_slice(&output.stdout).map_err(|e| damaged(e.to_string()))?;
    let ends = mappings.iter().filter(|m| m.data).filter_map(|m| Some(m.offset?.saturating_add(m.length)));
    let needed = ends.max().unwrap_or(0);
    // The metadata of a block device has no length.
    let mut file = tokio::fs::File::open(path).await.map_err(|e| damaged(e.to_string()))?;
    let length = file.seek(io::SeekFrom::End(0)).await.map_err(|e| damaged(e.to_string()))?;
    if length < needed {
        return Err(damaged(format!("it is truncated to {length} of at least {needed} bytes")));
    }
    Ok(())
}

fn check_format(path: &str, format: &str) -> Result<(), ApiError> {
    if FORMATS.contains(&format) {
        return Ok(());
    }
    let what = format!("{path} has the format {format}; supported formats are {}", FORMATS.join(", "));
    Err(ApiError::new(ErrorKind::Invalid, what))
}

/// Fails if the first bytes of `source` are those of an archive, or of one of VMware's descriptions.
pub(super) fn check_not_foreign(source: &str, head: &[u8]) -> Result<(), ApiError> {
    let Some(foreign) = ForeignFile::detect(head) else { return Ok(()) };
    Err(ApiError::new(ErrorKind::Invalid, format!("{source} is {foreign}")).hint(foreign.hint()))
}

pub(super) fn not_installed(error: &io::Error) -> ApiError {
    ApiError::new(ErrorKind::Refused, format!("cannot run {PROGRAM} on this host: {error}"))
        .hint("apt-get install qemu-utils")
}

pub(super) fn last_line(text: &[u8]) -> String {
    let text = String::from_utf8_lossy(text);
    text.lines().rfind(|line| !line.trim().is_empty()).unwrap_or("no error message").to_owned()
}

/// Returns the last non-empty line that the child wrote to stderr.
pub(super) async fn last_stderr_line(child: &mut Child) -> String {
    let mut said = Vec::new();
    if let Some(mut stderr) = child.stderr.take() {
        // After a read error, use the output received so far.
        let _ = stderr.read_to_end(&mut said).await;
    }
    last_line(&said)
}

/// The initial content of a new volume.
enum Content {
    /// Data from a file, a URL or another volume.
    Source { source: String, format: String, checksum: Option<String> },
    /// A cloud-init seed, as JSON.
    Seed(String),
}

/// A volume that a task fills.
struct Target {
    id: VolumeId,
    size: u64,
    url: String,
}

/// Returns the volumes that a task must fill, with their content. Returns `None` if the VM, the image or a
/// volume was deleted.
fn volumes_to_fill(map: &ClusterMap, task: TaskId) -> Option<Vec<(Target, Content)>> {
    let volume = |id: VolumeId| {
        let (volume, writer) =
            (map.volumes.get(&id)?, map.writers.get(&id).and_then(|writer| writer.process));
        Some(Target { id, size: volume.size, url: url(volume, writer) })
    };
    if let Some(image) = map.images.values().find(|image| image.creation_task == Some(task)) {
        let (source, format, checksum) = (image.source.clone(), image.format.clone(), image.checksum.clone());
        return Some(vec![(volume(image.volume)?, Content::Source { source, format, checksum })]);
    }
    let vm = map.vms.values().find(|vm| vm.creation_task == Some(task))?;
    let copy = |source, format| Content::Source { source, format, checksum: None };
    let mut all = Vec::new();
    for disk in &vm.spec.disks {
        let content = match disk.content.clone() {
            None | Some(DiskContent::Clone(_)) => continue,
            Some(DiskContent::Seed(seed)) => Content::Seed(seed),
            Some(DiskContent::File { path, format }) => copy(path, format),
            Some(DiskContent::Image(id)) => {
                copy(url(map.volumes.get(&id).filter(|v| !v.is_hidden())?, None), "raw".into())
            }
        };
        all.push((volume(disk.volume)?, content));
    }
    Some(all)
}

/// Returns the NBD URL of a volume, for a client that works in the directory of the VMs. The URL includes the
/// volume's ID, so that a delayed `qemu-img` cannot open a newer volume with the same name.
fn url(volume: &Volume, writer: Option<ProcessId>) -> String {
    let writer = writer.map(|process| format!("@task.{}", process.0)).unwrap_or_default();
    format!("nbd+unix:///{}={}{writer}?socket={TRUSTED_SOCKET}", volume.name, volume.id.0)
}

/// Returns the path of the task's temporary file. [`fill`] removes the file.
fn temporary_file(shared: &Shared, task: TaskId) -> PathBuf {
    let file = shared.dir.vms().join(format!("task-{}.{TEMPORARY}", task.0));
    // The data directory may be relative, and `qemu-img` works in another directory.
    std::path::absolute(&file).unwrap_or(file)
}

/// Removes the temporary files of an earlier daemon, whose tasks have ended with it. Call this before any task starts.
pub(super) async fn remove_temporary_files(shared: &Shared) {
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
pub(crate) async fn fill(services: &Services, map: &ClusterMap, task: TaskId) -> Result<(), String> {
    let all = volumes_to_fill(map, task).ok_or("the volume or image to copy no longer exists")?;
    // The size of a download's content is known only afterwards.
    let local = all.iter().filter_map(|(volume, content)| match content {
        Content::Source { source, format, .. } if !is_url(source) => {
            Some(Import { source, format, volume: volume.id })
        }
        _ => None,
    });
    let local: Vec<Import> = local.collect();
    let copy = async {
        allocation::claim(services, task, &local).await?;
        for (volume, content) in &all {
            match content {
                Content::Seed(seed) => write_seed(services, task, seed, volume).await?,
                Content::Source { source, format, checksum } => {
                    import(services, task, (source, format, checksum.as_deref()), volume).await?;
                }
            }
        }
        Ok(())
    };
    // Watch for the deletion of any of the volumes. This also detects cancellation, because cancelling a task
    // deletes its volumes.
    let mut maps = services.control.map();
    let deleted = maps.wait_for(|map| all.iter().any(|(volume, _)| !map.volumes.contains_key(&volume.id)));
    // If a volume is deleted first, `select!` drops `copy`, which kills its child processes.
    let done = tokio::select! {
        done = copy => done,
        _ = deleted => Err("cancelled".to_owned()),
        error = space::exhausted(services, task) => Err(error.to_string()),
    };
    // Ignore the error, because the temporary file may never have been created.
    let _ = tokio::fs::remove_file(temporary_file(services, task)).await;
    done
}

/// Verifies `source` and copies it to `volume`. A remote source is first downloaded to a temporary file.
async fn import(
    services: &Services,
    task: TaskId,
    (source, format, checksum): (&str, &str, Option<&str>),
    volume: &Target,
) -> Result<(), String> {
    if !is_url(source) {
        fetch::verify(Path::new(source), checksum).await?;
        return convert(services, task, source, format, volume).await;
    }
    let file = temporary_file(services, task);
    let path = file.to_string_lossy();
    fetch::fetch(source, &file, |progress| services.vms.set_progress(task, progress)).await?;
    fetch::verify(&file, checksum).await?;
    // Only the first bytes were probed so far. Validate the complete file.
    probe_file(&path, None, false).await.map_err(|e| e.to_string())?;
    allocation::claim(services, task, &[Import { source: &path, format, volume: volume.id }]).await?;
    convert(services, task, &path, format, volume).await
}

/// Writes the cloud-init seed disk.
async fn write_seed(services: &Services, task: TaskId, seed: &str, volume: &Target) -> Result<(), String> {
    let seed: Seed = serde_json::from_str(seed).map_err(|e| e.to_string())?;
    let image = seed.image().map_err(|e| e.to_string())?;
    let file = temporary_file(services, task);
    let source = file.to_string_lossy();
    tokio::fs::write(&file, image).await.map_err(|e| format!("{source}: {e}"))?;
    convert(services, task, &source, "raw", volume).await
}

/// Copies a file or an NBD export to a new volume.
async fn convert(
    services: &Services,
    task: TaskId,
    source: &str,
    format: &str,
    volume: &Target,
) -> Result<(), String> {
    // Pass `--target-is-zero` to skip zero blocks, because a new volume already reads as zeros.
    let mut command = tokio::process::Command::new(PROGRAM);
    command.args(["convert", "-p", "-n", "--target-is-zero", "-W", "-O", "raw", "-f", format, source]);
    command.arg(&volume.url).current_dir(services.dir.vms()).kill_on_drop(true);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().map_err(|e| not_installed(&e).to_string())?;
    let total_bytes = volume.size;
    if let Some(stdout) = child.stdout.take() {
        let mut parts = BufReader::new(stdout).split(b'\r');
        while let Ok(Some(part)) = parts.next_segment().await {
            let Some(per_cent) = per_cent(&part) else { continue };
            let done_bytes = (total_bytes as f64 * per_cent / 100.0) as u64;
            services.vms.set_progress(task, Progress { done_bytes, total_bytes });
        }
    }
    // Drain stderr before waiting, because a full pipe would keep the child from exiting.
    let why = last_stderr_line(&mut child).await;
    match child.wait().await {
        Ok(status) if status.success() => Ok(()),
        Ok(_) => Err(why),
        Err(error) => Err(error.to_string()),
    }
}

/// Parses the percentage from a progress line such as `(12.50/100%)`.
fn per_cent(part: &[u8]) -> Option<f64> {
    let text = std::str::from_utf8(part).ok()?;
    text.trim().strip_prefix('(')?.split('/').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_is_read_from_what_the_program_prints() {
        assert_eq!(per_cent(b"    (12.50/100%)"), Some(12.5));
        assert_eq!(per_cent(b"\n"), None);
    }
}
