//! Opens this node's disks, and drives the procedure that accepts or reformats them.
//!
//! A disk that cannot be opened is retried for as long as the daemon runs. A device may appear late at boot,
//! or space may be freed in a full data directory. A failed disk may be reformatted once its data is no
//! longer needed.

use crate::Shared;
use crate::config::{Bootstrap, DataDir, LocalDisk};
use crate::new_disk::check_still_unused;
use crate::procedures::drive;
use crate::services::Services;
use anyhow::Context;
use holdfast_cluster::{ClusterMap, Command, CommandError, CommandResult, Disk, DiskCommand, DiskState};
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

/// Number of retries to open a disk before the failure is reported.
const ATTACH_TRIES: u32 = 10;
const ATTACH_RETRY_DELAY: Duration = Duration::from_millis(300);

/// The control thread's state for this node's disks.
#[derive(Default)]
pub struct LocalDisks {
    disks: BTreeMap<DiskId, PathBuf>,
    openings: BTreeMap<String, OpenNonces>,
}

/// Returns an unpredictable, non-zero nonce for a disk opening or a daemon incarnation.
pub fn fresh_nonce() -> u64 {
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
    pub fn load(services: &Services) -> anyhow::Result<Self> {
        let openings = match holdfast_atomic::read_checked(&openings_file(services)) {
            Ok(checked) => serde_json::from_str(&checked.content)?,
            Err(holdfast_atomic::CheckedError::Missing { .. }) => BTreeMap::new(),
            Err(error) => return Err(error.into()),
        };
        Ok(Self { disks: BTreeMap::new(), openings })
    }

    /// Persists a disk's nonces. Updates the in-memory state only on success, so that a retry writes the file
    /// again.
    fn save_nonces(&mut self, services: &Services, disk: DiskId, openings: OpenNonces) -> anyhow::Result<()> {
        let mut all = self.openings.clone();
        all.insert(disk.to_string(), openings);
        let text = serde_json::to_string_pretty(&all)?;
        let file = openings_file(services);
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
    pub async fn attach(&mut self, services: &Arc<Services>, disk: &LocalDisk) -> anyhow::Result<()> {
        let nonce = fresh_nonce();
        let mut openings = self.nonces(disk.id);
        openings.begin_opening(&services.map(), disk.id, nonce)?;
        self.save_nonces(services, disk.id, openings)?;
        self.disks.insert(disk.id, disk.path.clone());
        let open = DiskOpen::Existing { boot_nonce: nonce };
        let (data, id, path) = (services.data.clone(), disk.id, disk.path.clone());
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
                tokio::spawn(await_hung_open(services.clone(), disk.clone(), since, opening));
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
    pub async fn prewrite(&self, services: &Services, disk: &LocalDisk) -> anyhow::Result<()> {
        let layout = holdfast_store::layout(disk_size(&disk.path)?, &services.engine.store)?;
        let (path, ranges) = (disk.path.clone(), layout.prewrite());
        Ok(tokio::task::spawn_blocking(move || holdfast_disk::prewrite(&path, &ranges, &mut |_| {}))
            .await??)
    }

    /// Registers a new disk with the control plane and formats it with the assigned incarnation.
    pub async fn add(
        &mut self,
        services: &Services,
        data: &DataHandle,
        disk: &LocalDisk,
        pool: &str,
    ) -> anyhow::Result<()> {
        let nonce = fresh_nonce();
        let size = disk_size(&disk.path)?;
        let path = disk.path.display().to_string();
        let command = Command::Disk(DiskCommand::Add {
            disk: disk.id,
            node: services.node,
            size,
            path,
            pool: pool.into(),
            boot_nonce: nonce,
        });
        let CommandResult::DiskIncarnation(incarnation) = services.propose_until_done(command).await? else {
            anyhow::bail!("unexpected response from the control plane: expected a disk incarnation");
        };
        // After a crash, the disk may already be registered with an earlier nonce. Use the nonce from the
        // map.
        let known = services
            .control
            .linearizable_map()
            .await
            .and_then(|m| m.disks.get(&disk.id).map(|d| d.boot_nonce));
        let (cluster, node, boot_nonce) = (services.map().cluster, services.node, known.unwrap_or(nonce));
        self.save_nonces(services, disk.id, OpenNonces::accepted(boot_nonce))?;
        self.disks.insert(disk.id, disk.path.clone());
        let identity = DiskIdentity { cluster, node, disk: disk.id, incarnation, boot_nonce };
        data.attach(disk.id, disk.path.clone(), DiskOpen::Format(identity)).await
    }

    /// Detaches and unregisters a disk after adding it has failed.
    pub async fn abort_add(&mut self, services: &Services, disk: &LocalDisk, why: &str) {
        self.disks.remove(&disk.id);
        services.data.detach(disk.id).await;
        if !services.wait_for_newest_map().await.disks.contains_key(&disk.id) {
            return;
        }
        refuse_disk(services, disk.id, why).await;
        // Removal is rejected if copies were already placed on the disk. They are rebuilt elsewhere, and an
        // operator must remove the disk.
        if let Err(error) =
            services.propose_until_done(Command::Disk(DiskCommand::Remove { disk: disk.id })).await
        {
            tracing::warn!(%error, disk = %disk.id, "cannot remove a partially added disk");
        }
    }

    /// Reports this node's earlier disks at the path of `new` as missing.
    pub async fn supersede(&mut self, services: &Services, new: &LocalDisk) {
        let path = new.path.display().to_string();
        let map = services.map();
        let lost = map.disks_of(services.node).filter(|d| d.path == path && d.id != new.id);
        for disk in lost {
            self.disks.remove(&disk.id);
            refuse_disk(services, disk.id, &format!("disk {} was added at its path", new.id)).await;
        }
    }
}

/// Reports a disk that hangs during opening as unresponsive (`DiskSilent`), and waits for the opening to
/// finish.
async fn await_hung_open(
    services: Arc<Services>,
    disk: LocalDisk,
    since: Time,
    opening: JoinHandle<anyhow::Result<()>>,
) {
    let event = StoreEvent::DiskSilent { since };
    services.events.engine(&EngineEvent::Store { disk: disk.id, event });
    let ((), opened) = tokio::join!(report_silent(&services, disk.id), opening);
    if let Err(error) = opened.map_err(anyhow::Error::from).flatten() {
        open_later(services, disk, error);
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
pub(super) fn open_later(services: Arc<Services>, disk: LocalDisk, mut error: anyhow::Error) {
    tokio::spawn(async move {
        let mut said = String::new();
        loop {
            let why = describe_open_failure(&error);
            if why != said {
                report_open_failure(&services, disk.id, &error, &why).await;
                said = why;
            }
            sleep(Duration::from_nanos(OPEN_RETRY_DELAY.0)).await;
            if !services.map().disks.contains_key(&disk.id) {
                return;
            }
            // Probe the disk before locking `shared.disks`. If this disk hung while the lock is held, no
            // other disk could be opened.
            let path = disk.path.clone();
            if !matches!(spawn_blocking(move || disk_size(&path)).await, Ok(Ok(_))) {
                continue;
            }
            let mut disks = services.disks.lock().await;
            // Give up if `disks.json` no longer lists this disk, which happens when another disk is added at
            // the same path.
            if services.dir.load_disks().is_ok_and(|listed| listed.iter().all(|d| d.id != disk.id)) {
                return;
            }
            match disks.attach(&services, &disk).await {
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
pub(super) async fn disk_opened(services: Arc<Services>, disk: DiskId, report: OpenReport) {
    let procedure = AcceptDisk::new(&report, services.disks.lock().await.nonces(disk));
    match drive(&services, procedure, |action| Box::pin(act(&services, disk, action))).await {
        Ok(outcome) => services.events.disk_opened(disk, &report, outcome == OpenOutcome::Regressed),
        Err(error) => refuse_disk(&services, disk, &error.to_string()).await,
    }
}

/// Reports a disk that the store has refused, unless its reformatting only has to be repeated.
pub(super) async fn disk_refused(services: Arc<Services>, disk: DiskId, error: OpenError) {
    let nonces = services.disks.lock().await.nonces(disk);
    let Some(procedure) = AcceptDisk::after_refusal(&services.map(), disk, &error, nonces) else {
        return refuse_disk(&services, disk, &error.to_string()).await;
    };
    tracing::warn!(%disk, "the reformatting of a disk was interrupted, and is repeated");
    if let Err(error) = drive(&services, procedure, |action| Box::pin(act(&services, disk, action))).await {
        refuse_disk(&services, disk, &error.to_string()).await;
    }
}

async fn act(services: &Services, disk: DiskId, action: DiskAction) -> Answer {
    match action {
        DiskAction::SaveNonces(disk, nonces) => {
            services.disks.lock().await.save_nonces(services, disk, nonces).into()
        }
        DiskAction::Format(identity) => {
            services.disks.lock().await.reformat(&services.data, identity).await.into()
        }
        DiskAction::Report(Obstacle::StillNeeded(error)) => {
            refuse_disk(services, disk, &describe_open_failure(&error.into())).await;
            Answer::Done
        }
        // Only warn, because the control plane has accepted the disk and it is in use.
        DiskAction::Report(Obstacle::NoncesNotSaved(why)) => {
            tracing::warn!(%disk, "cannot record yet that a disk was opened: {why}");
            Answer::Done
        }
    }
}

/// Opens the disks listed in `disks.json`.
///
/// A disk is registered with the control plane before it is listed. A listed disk that is absent from `map`
/// was therefore removed, and is not opened.
pub async fn open_disks(
    services: &Arc<Services>,
    bootstrap: Option<&Bootstrap>,
    map: &ClusterMap,
) -> anyhow::Result<()> {
    let mut disks = services.disks.lock().await;
    let (mut listed, removed): (Vec<_>, Vec<_>) = services
        .with_dir(DataDir::load_disks)
        .await?
        .into_iter()
        .partition(|d| map.disks.contains_key(&d.id));
    removed.iter().for_each(|disk| {
        services.events.record(DiskEvent::Skipped { disk: disk.id, path: disk.path.display().to_string() })
    });
    // If several disks were added at the same path, only the last one still exists.
    let superseded = |n: usize| listed[n + 1..].iter().any(|later| later.path == listed[n].path);
    listed = (0..listed.len()).filter(|n| !superseded(*n)).map(|n| listed[n].clone()).collect();
    for disk in listed.clone() {
        // Retry a few times, because a daemon that was just killed may still hold the disk's lock.
        let mut tries = 0;
        while let Err(error) = disks.attach(services, &disk).await {
            tries += 1;
            if tries > ATTACH_TRIES || would_lose_data(&error) {
                open_later(services.clone(), disk, error);
                break;
            }
            tokio::time::sleep(ATTACH_RETRY_DELAY).await;
        }
    }
    // Report this node's disks as missing if they are in the cluster map but not in `disks.json`. Either the
    // daemon exited while adding the disk, or another disk took its path.
    let first = bootstrap.map_or(&[][..], |b| &b.disks);
    let is_unknown = |d: &&Disk| !listed.iter().chain(first).any(|of| of.id == d.id);
    let serves = |d: &&Disk| !matches!(d.state, DiskState::Failed | DiskState::Missing);
    for disk in map.disks_of(services.node).filter(is_unknown).filter(serves) {
        let why = format!(
            "{} is not listed in this node's disks.json: `holdfast disk add` was \
            interrupted, another disk was added at its path, or disks.json was lost",
            disk.path
        );
        refuse_disk(services, disk.id, &why).await;
    }
    Ok(())
}

/// Formats the disks that were given to `init` or `join`, which completes the first start.
pub async fn add_first_disks(services: &Services, bootstrap: Option<&Bootstrap>) -> anyhow::Result<()> {
    let Some(bootstrap) = bootstrap else { return Ok(()) };
    let mut disks = services.disks.lock().await;
    let mut listed = services.with_dir(DataDir::load_disks).await?;
    for disk in &bootstrap.disks {
        if listed.iter().any(|d| d.id == disk.id) {
            continue;
        }
        let (first, resumes) = (disk.clone(), services.map().disks.contains_key(&disk.id));
        tokio::task::spawn_blocking(move || check_still_unused(&first, resumes)).await??;
        disks.prewrite(services, disk).await?;
        disks.add(services, &services.data, disk, &bootstrap.pool).await?;
        listed.push(disk.clone());
        services.dir.save_disks(&listed)?;
    }
    Ok(services.dir.remove_bootstrap()?)
}

pub(super) async fn refuse_disk(shared: &Shared, disk: DiskId, why: &str) {
    tracing::error!(%disk, why, "a disk is not used");
    shared.events.record(DiskEvent::Refused { disk, reason: why.into() });
    if let Some(entry) = shared.map().disks.get(&disk) {
        let command = Command::Disk(DiskCommand::Missing { disk, incarnation: entry.incarnation });
        if let Err(error) = shared.propose_until_done(command).await {
            tracing::warn!(%error, "cannot report a missing disk to the control plane");
        }
    }
}

pub(crate) async fn disk_failed(shared: Arc<Shared>, disk: DiskId) {
    if let Some(entry) = shared.map().disks.get(&disk) {
        let command = Command::Disk(DiskCommand::Failed { disk, incarnation: entry.incarnation });
        if let Err(error) = shared.propose_until_done(command).await {
            tracing::warn!(%error, "cannot report a failed disk to the control plane");
        }
    }
}
