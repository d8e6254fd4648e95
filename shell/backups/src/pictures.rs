//! Keeps the pictures of the screens of rehearsals, on the host that took them. A guest decides their size, so each
//! picture and their sum have a limit.

use base64::{Engine, engine::general_purpose::STANDARD};
use holdfast_api::rehearsals::RehearsalScreen;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{ClusterMap, Rehearsal, TaskId};
use holdfast_host::Shared;
use holdfast_host::rpc::host_requests;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::{fs, io, sync::Arc, time::Duration};

/// Maximum size of a picture. It must fit into a frame in base64.
const MAX_PICTURE_BYTES: usize = 4 << 20;
const MAX_FOLDER_BYTES: u64 = 256 << 20;
const SWEEP_INTERVAL: Duration = Duration::from_secs(3600);
const FETCH_TIMEOUT: Duration = Duration::from_secs(20);

host_requests! {
    /// Requests the picture that the host took in a rehearsal.
    GetPicture { task: TaskId } -> Option<RehearsalScreen>;
}

fn path(folder: &Path, task: TaskId) -> PathBuf {
    folder.join(format!("{}.png", task.0))
}

/// Returns true if the picture was saved.
pub(super) async fn save(shared: &Shared, task: TaskId, png: Vec<u8>) -> bool {
    let saved = shared.with_dir(move |dir| {
        if png.len() > MAX_PICTURE_BYTES {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        fs::create_dir_all(dir.rehearsals())?;
        holdfast_atomic::write(&path(&dir.rehearsals(), task), &png, 0o600)
    });
    saved.await.inspect_err(|error| tracing::warn!(%error, "cannot keep the screen of a rehearsal")).is_ok()
}

pub async fn read_here(shared: &Shared, task: TaskId) -> Option<RehearsalScreen> {
    let png = shared.with_dir(move |dir| fs::read(path(&dir.rehearsals(), task))).await.ok()?;
    Some(RehearsalScreen { base64: STANDARD.encode(png) })
}

/// Gets the picture of a rehearsal from the host that has it.
pub async fn fetch(
    shared: &Shared,
    map: &ClusterMap,
    of: Option<&Rehearsal>,
) -> Result<RehearsalScreen, ApiError> {
    let error =
        |kind, what: String| ApiError::new(kind, what).hint("`holdfast backup rehearse VM` takes a new one");
    let Some((task, host_id)) = of.and_then(|it| Some((it.task, it.picture_on?))) else {
        return Err(error(ErrorKind::NotFound, "there is no picture from a rehearsal of this backup".into()));
    };
    let host = map.host_name(host_id);
    let answer = shared.peers.ask_host(map, host_id, FETCH_TIMEOUT, GetPicture { task }).await;
    answer
        .ok_or_else(|| error(ErrorKind::Refused, format!("the picture is on {host}, which does not answer")))?
        .ok_or_else(|| error(ErrorKind::NotFound, format!("{host} no longer has the picture")))
}

/// Deletes the pictures that the map no longer names, and the oldest ones beyond the limit.
pub(super) async fn sweep(shared: &Shared) {
    let map = shared.map();
    let last = map.backups.values().filter_map(|state| Some(state.rehearsals.last.as_ref()?.task.0));
    let named = BTreeSet::from_iter(last.chain(map.running_rehearsal().map(|task| task.id.0)));
    let is_wanted = move |task| named.contains(&task) || task > map.last_task;
    shared.with_dir(|dir| sweep_folder(&dir.rehearsals(), is_wanted, MAX_FOLDER_BYTES)).await;
}

fn sweep_folder(folder: &Path, is_wanted: impl Fn(u64) -> bool, mut room: u64) {
    let files = fs::read_dir(folder).into_iter().flatten().flatten().filter_map(|file| {
        let task: u64 = file.file_name().to_str()?.split('.').find_map(|part| part.parse().ok())?;
        Some(((task, file.path()), file.metadata().ok()?.len()))
    });
    for ((task, path), bytes) in BTreeMap::from_iter(files).into_iter().rev() {
        match room.checked_sub(bytes).filter(|_| is_wanted(task)) {
            Some(left) => room = left,
            // After a failure, the next sweep tries again.
            None => _ = fs::remove_file(path),
        }
    }
}

/// Sweeps until the host stops, so that the screen of a deleted VM does not stay.
pub async fn sweep_regularly(shared: Arc<Shared>) -> anyhow::Result<()> {
    loop {
        tokio::time::sleep(SWEEP_INTERVAL).await;
        sweep(&shared).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sweep_keeps_the_newest_wanted_pictures_that_fit() {
        let folder = tempfile::tempdir().unwrap();
        let files = [8, 9, 10, 11].map(|task| path(folder.path(), TaskId(task)));
        files.iter().for_each(|file| fs::write(file, [0; 10]).unwrap());
        sweep_folder(folder.path(), |task| task != 10, 25);
        assert_eq!(files.map(|file| file.exists()), [false, true, false, true]);
    }
}
