//! Reads and overwrites the seed of an existing VM or template. The volume is the only place that keeps its data.

use super::export;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{Command, MAX_SEED_BYTES, TaskId, VmCommand};
use holdfast_engine::Input;
use holdfast_host::Shared;
use holdfast_host::system::host_paths::descriptor_path;
use holdfast_host::tasks::worker::{deleted, volume_export};
use holdfast_nbd_client::{Nbd, TRUSTED_SOCKET};
use holdfast_types::VolumeId;
use holdfast_vm::Seed;
use std::io;
use std::os::unix::net::UnixStream;
use std::time::Duration;

/// Upper bound of the size of a seed's image. An operator may have enlarged its volume.
const MAX_IMAGE_BYTES: u64 = 4 * MAX_SEED_BYTES as u64;
/// Time to wait for the storage. It holds a request while the volume is unavailable or changes its writer.
const TIMEOUT: Duration = Duration::from_secs(20);

enum Access {
    Read,
    /// The guest cannot write its seed, so a write in the name of its process meets no other.
    Write,
}

/// Returns the seed on a volume, or `None` if it has other content. `volume` may be the export ID of a listed snapshot.
pub async fn read(shared: &Shared, volume: VolumeId) -> Result<Option<Seed>, ApiError> {
    with_volume(shared, volume, Access::Read, |nbd| {
        let mut disk = vec![0; nbd.size.min(MAX_IMAGE_BYTES) as usize];
        nbd.read(0, &mut disk)?;
        Ok(Seed::read(&disk))
    })
    .await
}

/// Replaces the content of a seed's volume with one request, which also erases the rest of a longer predecessor.
pub async fn write(shared: &Shared, volume: VolumeId, mut image: Vec<u8>) -> Result<(), ApiError> {
    with_volume(shared, volume, Access::Write, move |nbd| {
        image.resize(image.len().max(nbd.size.min(MAX_IMAGE_BYTES) as usize), 0);
        nbd.write(0, &image)?;
        nbd.flush()
    })
    .await
}

/// Makes a VM's record follow the seed that `task` has rolled back or restored, if it has one. Call this before the task ends.
pub async fn record_restored(shared: &Shared, task: TaskId) {
    let map = shared.wait_for_newest_map().await;
    let Some((_, volume)) = map.seed_written_by(task) else { return };
    drop(map);

    // An unreadable seed leaves the VM without an address in its record, and must not fail the task.
    let seed = read(shared, volume).await.unwrap_or_else(|error| {
        tracing::warn!(%error, task = task.0, "cannot read the restored seed");
        None
    });
    let addresses = seed.map(|seed| seed.static_addresses()).unwrap_or_default();
    if let Err(error) =
        shared.propose_until_done(Command::Vm(VmCommand::SeedRestored { task, addresses })).await
    {
        tracing::warn!(%error, task = task.0, "cannot record the addresses of the restored seed");
    }
}

async fn with_volume<T: Send + 'static>(
    shared: &Shared,
    id: VolumeId,
    access: Access,
    work: impl FnOnce(&mut Nbd) -> io::Result<T> + Send + 'static,
) -> Result<T, ApiError> {
    let map = shared.newest_map().await;
    let name = map.export_name(id).ok_or_else(deleted)?;
    let (verb, export) = match access {
        Access::Read => ("read", volume_export(&map, id)?),
        Access::Write => {
            let writer = map.writers.get(&id).and_then(|writer| writer.process);
            ("write", export(map.volumes.get(&id).ok_or_else(deleted)?, writer).name)
        }
    };
    // The engine must know the volume and its size.
    shared.data.input(Input::Map(shared.map()));

    let done = shared.with_dir(move |dir| {
        // The descriptor keeps the socket's path short.
        let folder = std::fs::File::open(dir.vms())?;
        let stream = UnixStream::connect(format!("{}/{TRUSTED_SOCKET}", descriptor_path(&folder)))?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.set_write_timeout(Some(TIMEOUT))?;
        work(&mut Nbd::open(stream, &export)?)
    });
    done.await.map_err(|error| {
        let what = format!("cannot {verb} the cloud-init data on volume {name}: {error}");
        ApiError::new(ErrorKind::Unavailable, what).hint("see `holdfast status`, and repeat the request")
    })
}
