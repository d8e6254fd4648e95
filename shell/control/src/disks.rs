//! Opens this node's disks, and drives the procedure that accepts or reformats them.
//!
//! A disk that cannot be opened is retried for as long as the daemon runs. A device may appear late at boot,
//! or space may be freed in a full data directory. A failed disk may be reformatted once its data is no
//! longer needed.

use super::procedures::drive;
use super::{Shared, refuse_disk};
use crate::config::LocalDisk;
use anyhow::Context;
use holdfast_cluster::{Command, CommandError, CommandResult, DiskCommand};
use holdfast_data::{DataHandle, boot_time};
use holdfast_engine::{DiskOpen, EngineEvent};
use holdfast_events::DiskEvent;
use holdfast_procedures::Answer;
use holdfast_procedures::disk::{
    AcceptDisk, DiskAction, OPEN_RETRY_DELAY, Obstacle, OpenNonces, OpenOutcome,
};
use holdfast_store::{DiskIdentity, OpenError, OpenReport, SILENT_AFTER, StoreEvent};
use holdfast_types::{DiskId, Time};
use std::collections::BTreeMap;
use std::io::Seek;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::{sleep, timeout};

/// The control thread's state for this node's disks.
#[derive(Default)]
pub struct LocalDisks {
    disks: BTreeMap<DiskId, PathBuf>,
    openings: BTreeMap<String, OpenNonces>,
}

/// Returns an unpredictable, non-zero nonce for a disk opening or a daemon incarnation.
pub(crate) fn fresh_nonce() -> u64 {
    let mut bytes = [0; 8];
    holdfast_net::pin::random(&mut bytes);
    // Zero is reserved for "no nonce".
    u64::from_le_bytes(bytes).max(1)
}

fn disk_size(path: &Path) -> anyhow::Result<u64> {
    let mut file = std::fs::File::open(path).with_context(|| format!("disk {}", path.display()))?;
    Ok(file.seek(std::io::SeekFrom::End(0))?)
}

/// Failure to write `openings.json`. The disk itself may be healthy.
#[derive(Debug, thiserror::Error)]
#[error("{} cannot be replaced", .0.display())]
struct NonceFileError(PathBuf);

/// Returns true if `error` means that a failed disk may hold the only copy of acknowledged writes.
pub(super) fn would_lose_data(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(CommandError::WouldLose { .. }))
}

fn openings_file(shared: &Shared) -> PathBuf {
    shared.dir.path().join("openings.json")
}

impl LocalDisks {
    /// Loads the nonces of earlier openings from `openings.json`.
    pub fn load(shared: &Shared) -> anyhow::Result<Self> {
        let openings = match holdfast_atomic::read_checked(&openings_file(shared)) {
            Ok(checked) => serde_json::from_str(&checked.content)?,
            Err(holdfast_atomic::CheckedError::Missing { .. }) => BTreeMap::new(),
            Err(error) => return Err(error.into()),
        };
        Ok(Self { disks: BTreeMap::new(), openings })
    }

    /// Persists a disk's nonces. Updates the in-memory state only on success, so that a retry writes the file
    /// again.
    fn save_nonces(&mut self, shared: &Shared, disk: DiskId, openings: OpenNonces) -> anyhow::Result<()> {
        let mut all = self.openings.clone();
        all.insert(disk.to_string(), openings);
        let text = serde_json::to_string_pretty(&all)?;
        let file = openings_file(shared);
        holdfast_atomic::write_checked(&file, &text, holdfast_atomic::PRIVATE)
            .with_context(|| NonceFileError(file))?;
        self.openings = all;
        Ok(())
    }

    fn nonces(&self, disk: DiskId) -> OpenNonces {
        self.openings.get(&disk.to_string()).cloned().unwrap_or_default()
    }

    /// Opens an already formatted disk. If the disk hangs, a background task waits for it, so that it blocks
    /// neither other disks nor the node.
    pub async fn attach(&mut self, shared: &Arc<Shared>, disk: &LocalDisk) -> anyhow::Result<()> {
        let nonce = fresh_nonce();
        let mut openings = self.nonces(disk.id);
        openings.begin_opening(&shared.map(), disk.id, nonce)?;
        self.save_nonces(shared, disk.id, openings)?;
        self.disks.insert(disk.id, disk.path.clone());
        let open = DiskOpen::Existing { boot_nonce: nonce };
        let (data, id, path) = (shared.data.clone(), disk.id, disk.path.clone());
        let since = boot_time();
        let mut opening = tokio::spawn(async move { data.attach(id, path, open).await });
        match timeout(Duration::from_nanos(SILENT_AFTER.0), &mut opening).await {
            Ok(opened) => {
                let opened = opened.map_err(anyhow::Error::from).flatten();
                if opened.is_err()
                    && let Some(openings) = self.openings.get_mut(&id.to_string())
                {
                    openings.cancel_opening();
                }
                opened
            }
            Err(_) => {
                tokio::spawn(await_hung_open(shared.clone(), disk.clone(), since, opening));
                Ok(())
            }
        }
    }

    /// Closes a disk's old incarnation, and formats the new one.
    async fn reformat(&self, data: &DataHandle, identity: DiskIdentity) -> anyhow::Result<()> {
        let path = self.disks.get(&identity.disk).cloned().context("an unknown disk was opened")?;
        data.detach(identity.disk).await;
        data.attach(identity.disk, path, DiskOpen::Format(identity)).await
    }

    /// Fills parts of a new file-backed disk with zeros, so that later writes there change no file system
    /// metadata. This step is slow and can run out of space, so call it before registering the disk with the
    /// control plane.
    pub async fn prewrite(&self, shared: &Shared, disk: &LocalDisk) -> anyhow::Result<()> {
        let layout = holdfast_store::layout(disk_size(&disk.path)?, &shared.engine.store)?;
        let (path, ranges) = (disk.path.clone(), layout.prewrite());
        Ok(tokio::task::spawn_blocking(move || holdfast_disk::prewrite(&path, &ranges, &mut |_| {}))
            .await??)
    }

    /// Registers a new disk with the control plane and formats it with the assigned incarnation.
    pub async fn add(
        &mut self,
        shared: &Shared,
        data: &DataHandle,
        disk: &LocalDisk,
        pool: &str,
    ) -> anyhow::Result<()> {
        let nonce = fresh_nonce();
        let size = disk_size(&disk.path)?;
        let path = disk.path.display().to_string();
        let command = Command::Disk(DiskCommand::Add {
            disk: disk.id,
            node: shared.node,
            size,
            path,
            pool: pool.into(),
            boot_nonce: nonce,
        });
        let CommandResult::DiskIncarnation(incarnation) = shared.propose_until_done(command).await? else {
            anyhow::bail!("unexpected response from the control plane: expected a disk incarnation");
        };
        // After a crash, the disk may already be registered with an earlier nonce. Use the nonce from the
        // map.
        let known =
            shared.control.linearizable_map().await.and_then(|m| m.disks.get(&disk.id).map(|d| d.boot_nonce));
        let (cluster, node, boot_nonce) = (shared.map().cluster, shared.node, known.unwrap_or(nonce));
        self.save_nonces(shared, disk.id, OpenNonces::accepted(boot_nonce))?;
        self.disks.insert(disk.id, disk.path.clone());
        let identity = DiskIdentity { cluster, node, disk: disk.id, incarnation, boot_nonce };
        data.attach(disk.id, disk.path.clone(), DiskOpen::Format(identity)).await
    }

    /// Detaches and unregisters a disk after adding it has failed.
    pub async fn abort_add(&mut self, shared: &Shared, disk: &LocalDisk, why: &str) {
        self.disks.remove(&disk.id);
        shared.data.detach(disk.id).await;
        if !shared.wait_for_newest_map().await.disks.contains_key(&disk.id) {
            return;
        }
        refuse_disk(shared, disk.id, why).await;
        // Removal is rejected if copies were already placed on the disk. They are rebuilt elsewhere, and an
        // operator must remove the disk.
        if let Err(error) =
            shared.propose_until_done(Command::Disk(DiskCommand::Remove { disk: disk.id })).await
        {
            tracing::warn!(%error, disk = %disk.id, "cannot remove a partially added disk");
        }
    }

    /// Reports this node's earlier disks at the path of `new` as missing.
    pub async fn supersede(&mut self, shared: &Shared, new: &LocalDisk) {
        let path = new.path.display().to_string();
        let map = shared.map();
        let lost = map.disks_of(shared.node).filter(|d| d.path == path && d.id != new.id);
        for disk in lost {
            self.disks.remove(&disk.id);
            refuse_disk(shared, disk.id, &format!("disk {} was added at its path", new.id)).await;
        }
    }
}

/// Reports a disk that hangs during opening as unresponsive (`DiskSilent`), and waits for the opening to
/// finish.
async fn await_hung_open(
    shared: Arc<Shared>,
    disk: LocalDisk,
    since: Time,
    opening: JoinHandle<anyhow::Result<()>>,
) {
    let event = StoreEvent::DiskSilent { since };
    shared.events.engine(&EngineEvent::Store { disk: disk.id, event });
    let ((), opened) = tokio::join!(report_silent(&shared, disk.id), opening);
    if let Err(error) = opened.map_err(anyhow::Error::from).flatten() {
        open_later(shared, disk, error);
    }
}

async fn report_silent(shared: &Shared, disk: DiskId) {
    let Some(incarnation) = shared.map().disks.get(&disk).map(|d| d.incarnation) else { return };
    let command = Command::Disk(DiskCommand::Silent { disk, incarnation, silent: true });
    if let Err(error) = shared.propose_until_done(command).await {
        tracing::warn!(%error, "cannot report a silent disk to the control plane");
    }
}

/// Reports that a disk cannot be opened, and retries in the background until the disk opens or is removed.
pub(super) fn open_later(shared: Arc<Shared>, disk: LocalDisk, mut error: anyhow::Error) {
    tokio::spawn(async move {
        let mut said = String::new();
        loop {
            let why = describe_open_failure(&error);
            if why != said {
                report_open_failure(&shared, disk.id, &error, &why).await;
                said = why;
            }
            sleep(Duration::from_nanos(OPEN_RETRY_DELAY.0)).await;
            if !shared.map().disks.contains_key(&disk.id) {
                return;
            }
            // Probe the disk before locking `shared.disks`. If this disk hung while the lock is held, no
            // other disk could be opened.
            let path = disk.path.clone();
            if !matches!(spawn_blocking(move || disk_size(&path)).await, Ok(Ok(_))) {
                continue;
            }
            let mut disks = shared.disks.lock().await;
            // Give up if `disks.json` no longer lists this disk, which happens when another disk is added at
            // the same path.
            if shared.dir.load_disks().is_ok_and(|listed| listed.iter().all(|d| d.id != disk.id)) {
                return;
            }
            match disks.attach(&shared, &disk).await {
                Ok(()) => return,
                Err(again) => error = again,
            }
        }
    });
}

async fn report_open_failure(shared: &Shared, disk: DiskId, error: &anyhow::Error, why: &str) {
    if !error.is::<NonceFileError>() {
        return refuse_disk(shared, disk, why).await;
    }
    // Only writing `openings.json` failed, so the disk itself may be healthy. Report it as silent
    // (unresponsive) rather than missing, so that its copies are not rebuilt immediately.
    tracing::error!(%disk, why, "a disk is not used yet");
    shared.events.record(DiskEvent::Refused { disk, reason: why.into() });
    report_silent(shared, disk).await;
}

fn describe_open_failure(error: &anyhow::Error) -> String {
    match would_lose_data(error) {
        true => format!(
            "the disk has failed, and {error}: it is left unchanged, and is reused as an empty disk once \
             no volume needs its data; `holdfast status` names the volumes and the next step"
        ),
        false => format!("{error:#}; the daemon retries automatically"),
    }
}

/// Validates a newly opened disk with the control plane, retrying after temporary errors.
pub(super) async fn disk_opened(shared: Arc<Shared>, disk: DiskId, report: OpenReport) {
    let procedure = AcceptDisk::new(&report, shared.disks.lock().await.nonces(disk));
    match drive(&shared, procedure, |action| Box::pin(act(&shared, disk, action))).await {
        Ok(outcome) => shared.events.disk_opened(disk, &report, outcome == OpenOutcome::Regressed),
        Err(error) => refuse_disk(&shared, disk, &error.to_string()).await,
    }
}

/// Reports a disk that the store has refused, unless its reformatting only has to be repeated.
pub(super) async fn disk_refused(shared: Arc<Shared>, disk: DiskId, error: OpenError) {
    let nonces = shared.disks.lock().await.nonces(disk);
    let Some(procedure) = AcceptDisk::after_refusal(&shared.map(), disk, &error, nonces) else {
        return refuse_disk(&shared, disk, &error.to_string()).await;
    };
    tracing::warn!(%disk, "the reformatting of a disk was interrupted, and is repeated");
    if let Err(error) = drive(&shared, procedure, |action| Box::pin(act(&shared, disk, action))).await {
        refuse_disk(&shared, disk, &error.to_string()).await;
    }
}

async fn act(shared: &Shared, disk: DiskId, action: DiskAction) -> Answer {
    match action {
        DiskAction::SaveNonces(disk, nonces) => {
            shared.disks.lock().await.save_nonces(shared, disk, nonces).into()
        }
        DiskAction::Format(identity) => {
            shared.disks.lock().await.reformat(&shared.data, identity).await.into()
        }
        DiskAction::Report(Obstacle::StillNeeded(error)) => {
            refuse_disk(shared, disk, &describe_open_failure(&error.into())).await;
            Answer::Done
        }
        // Only warn, because the control plane has accepted the disk and it is in use.
        DiskAction::Report(Obstacle::NoncesNotSaved(why)) => {
            tracing::warn!(%disk, "cannot record yet that a disk was opened: {why}");
            Answer::Done
        }
    }
}
