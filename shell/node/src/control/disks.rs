//! Opening this node's disks, in agreement with control: every opening has a random nonce that control swaps in
//! by compare-and-set, thus an older copy of a disk is found out (replication.md H20). What was swapped last and
//! what is about to be is kept in the data folder, so that a crash between the two is not taken for an old copy.
//!
//! A disk that cannot be opened is tried again for as long as the daemon runs: devices come late at boot, a full data folder
//! is given room, and a failed disk may start anew once nobody needs what is on it.

use super::{Shared, refuse_disk};
use crate::config::LocalDisk;
use anyhow::Context;
use holdfast_cluster::{ClusterMap, Command, CommandError, CommandResult, DiskState, segments_needing_disk};
use holdfast_data::{DataHandle, boot_time};
use holdfast_engine::{DiskOpen, EngineEvent};
use holdfast_store::{DiskIdentity, OpenReport, SILENT_AFTER, StoreEvent};
use holdfast_types::{DiskId, DiskIncarnation, Time};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io::Seek;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::{sleep, timeout};

/// Between looks whether a disk that could not be opened can be.
const OPEN_RETRY_DELAY: Duration = Duration::from_secs(5);

/// The nonces of a disk's openings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OpenNonces {
    /// The last one that control is known to have taken.
    accepted: u64,
    /// Those since, that a store may have written; control may have taken one of them or none. No copy was used
    /// under them, so the disk's content is the same under each.
    tried: Vec<u64>,
}

/// Openings in a row without an answer of control's that are remembered.
const MAX_TRIED_NONCES: usize = 1024;

impl OpenNonces {
    /// The nonce that control is asked to swap for the new one: the one before on the disk, unless this node's own
    /// unfinished openings explain why control knows another.
    fn expected(&self, on_disk: u64, at_control: u64) -> u64 {
        let ours = |nonce| nonce == self.accepted || self.tried.contains(&nonce);
        if self.tried.contains(&on_disk) && ours(at_control) { at_control } else { on_disk }
    }
}

/// The disks of this node as the control thread knows them.
#[derive(Default)]
pub struct LocalDisks {
    disks: BTreeMap<DiskId, PathBuf>,
    openings: BTreeMap<String, OpenNonces>,
}

/// A number that cannot be guessed, for an opening or a run.
pub(crate) fn fresh_nonce() -> u64 {
    let mut bytes = [0; 8];
    holdfast_net::pin::random(&mut bytes);
    // Zero means none.
    u64::from_le_bytes(bytes).max(1)
}

fn disk_size(path: &Path) -> anyhow::Result<u64> {
    let mut file = std::fs::File::open(path).with_context(|| format!("disk {}", path.display()))?;
    Ok(file.seek(std::io::SeekFrom::End(0))?)
}

/// The file of openings cannot be written: the disk itself may be well.
#[derive(Debug, thiserror::Error)]
#[error("{} cannot be replaced", .0.display())]
struct NonceFileError(PathBuf);

/// Whether a disk has failed and acknowledged writes may be nowhere else.
pub(super) fn would_lose_data(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(CommandError::WouldLose { .. }))
}

/// Refuses to open a failed disk, for which control would have it start anew, while it is needed. Control itself does not
/// refuse it: what it decided before there was this rule has to come to the same when its log is read again.
fn check_needed(map: &ClusterMap, disk: DiskId) -> Result<(), CommandError> {
    let has_failed = map.disks.get(&disk).is_some_and(|d| d.state == DiskState::Failed);
    match if has_failed { segments_needing_disk(map, disk) } else { 0 } {
        0 => Ok(()),
        segments => Err(CommandError::WouldLose { segments }),
    }
}

fn openings_file(shared: &Shared) -> PathBuf {
    shared.dir.path().join("openings.json")
}

impl LocalDisks {
    /// Reads what is known of earlier openings.
    pub fn load(shared: &Shared) -> anyhow::Result<Self> {
        let openings = match holdfast_net::atomic::read_checked(&openings_file(shared)) {
            Ok(checked) => serde_json::from_str(&checked.content)?,
            Err(holdfast_net::atomic::CheckedError::Missing { .. }) => BTreeMap::new(),
            Err(error) => return Err(error.into()),
        };
        Ok(Self { disks: BTreeMap::new(), openings })
    }

    /// What cannot be written is not known either, so that a repeat writes it.
    fn save_nonces(&mut self, shared: &Shared, disk: DiskId, openings: OpenNonces) -> anyhow::Result<()> {
        let mut all = self.openings.clone();
        all.insert(disk.to_string(), openings);
        let text = serde_json::to_string_pretty(&all)?;
        let file = openings_file(shared);
        holdfast_net::atomic::write_checked(&file, &text, holdfast_net::atomic::PRIVATE)
            .with_context(|| NonceFileError(file))?;
        self.openings = all;
        Ok(())
    }

    fn nonces(&self, disk: DiskId) -> OpenNonces {
        self.openings.get(&disk.to_string()).cloned().unwrap_or_default()
    }

    /// Opens a disk that was formatted earlier. One that hangs is waited for elsewhere: it holds up no other disk, nor this
    /// node.
    pub async fn attach(&mut self, shared: &Arc<Shared>, disk: &LocalDisk) -> anyhow::Result<()> {
        let nonce = fresh_nonce();
        check_needed(&shared.map(), disk.id)?;
        let mut openings = self.nonces(disk.id);
        if openings.tried.len() == MAX_TRIED_NONCES {
            openings.tried.remove(0);
        }
        openings.tried.push(nonce);
        self.save_nonces(shared, disk.id, openings)?;
        self.disks.insert(disk.id, disk.path.clone());
        let open = DiskOpen::Existing { boot_nonce: nonce };
        let (data, id, path) = (shared.data.clone(), disk.id, disk.path.clone());
        let since = boot_time();
        let mut opening = tokio::spawn(async move { data.attach(id, path, open).await });
        match timeout(Duration::from_nanos(SILENT_AFTER.0), &mut opening).await {
            Ok(opened) => {
                let opened = opened.map_err(anyhow::Error::from).flatten();
                // No store had this nonce. Remembered, those of many attempts would push out one that a store wrote.
                if opened.is_err()
                    && let Some(openings) = self.openings.get_mut(&id.to_string())
                {
                    openings.tried.pop();
                }
                opened
            }
            Err(_) => {
                tokio::spawn(await_hung_open(shared.clone(), disk.clone(), since, opening));
                Ok(())
            }
        }
    }

    /// Formats a disk in the incarnation that control gave it, and opens it.
    pub async fn format(
        &mut self,
        shared: &Shared,
        data: &DataHandle,
        disk: &LocalDisk,
        incarnation: DiskIncarnation,
        nonce: u64,
    ) -> anyhow::Result<()> {
        self.save_nonces(shared, disk.id, OpenNonces { accepted: nonce, tried: Vec::new() })?;
        self.disks.insert(disk.id, disk.path.clone());
        let map = shared.map();
        let (cluster, node) = (map.cluster, shared.node);
        let identity = DiskIdentity { cluster, node, disk: disk.id, incarnation, boot_nonce: nonce };
        data.attach(disk.id, disk.path.clone(), DiskOpen::Format(identity)).await
    }

    /// What takes long of adding a new disk, and what fails for want of room: before control knows of the disk, and counts on it.
    pub async fn prewrite(&self, shared: &Shared, disk: &LocalDisk) -> anyhow::Result<()> {
        let layout = holdfast_store::layout(disk_size(&disk.path)?, &shared.engine.store)?;
        let (path, ranges) = (disk.path.clone(), layout.prewrite());
        Ok(tokio::task::spawn_blocking(move || holdfast_disk::prewrite(&path, &ranges, &mut |_| {}))
            .await??)
    }

    /// Adds a new disk to the cluster: control names its incarnation, then it is formatted.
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
        let command = Command::AddDisk {
            disk: disk.id,
            node: shared.node,
            size,
            path,
            pool: pool.into(),
            boot_nonce: nonce,
        };
        let CommandResult::DiskIncarnation(incarnation) = shared.propose_until_done(command).await? else {
            anyhow::bail!("control answered something else than an incarnation");
        };
        // A repeat after a crash finds the disk added under an earlier nonce: that one is what control knows.
        let known =
            shared.control.linearizable_map().await.and_then(|m| m.disks.get(&disk.id).map(|d| d.boot_nonce));
        self.format(shared, data, disk, incarnation, known.unwrap_or(nonce)).await
    }

    /// A new disk was not added to the end: nothing is to count on it.
    pub async fn abort_add(&mut self, shared: &Shared, disk: &LocalDisk, why: &str) {
        self.disks.remove(&disk.id);
        shared.data.detach(disk.id).await;
        if !shared.wait_for_newest_map().await.disks.contains_key(&disk.id) {
            return;
        }
        refuse_disk(shared, disk.id, why).await;
        // Refused where copies were placed on it meanwhile: they get other places, and an operator removes it.
        if let Err(error) = shared.propose_until_done(Command::RemoveDisk { disk: disk.id }).await {
            tracing::warn!(%error, disk = %disk.id, "a disk that was not added to the end is not removed");
        }
    }

    /// A disk was added where others of this node were before: those are lost, and control is to know.
    pub async fn supersede(&mut self, shared: &Shared, new: &LocalDisk) {
        let path = new.path.display().to_string();
        let map = shared.map();
        let lost = map.disks_of(shared.node).filter(|d| d.path == path && d.id != new.id);
        for disk in lost {
            self.disks.remove(&disk.id);
            refuse_disk(shared, disk.id, &format!("disk {} was added at its path", new.id)).await;
        }
    }

    /// A store has opened its disk: control decides whether it is the one that it was.
    pub async fn confirm_open(
        &mut self,
        shared: &Shared,
        data: &DataHandle,
        disk: DiskId,
        report: &OpenReport,
    ) -> anyhow::Result<OpenOutcome> {
        let identity = report.identity;
        let openings = self.nonces(disk);
        if identity.boot_nonce == openings.accepted {
            return Ok(OpenOutcome::Accepted);
        }
        let map = shared.newest_map().await;
        check_needed(&map, disk)?;
        let known = map.disks.get(&disk).map(|d| d.boot_nonce).unwrap_or_default();
        let expect = openings.expected(report.previous_boot_nonce, known);
        let command = Command::DiskOpened { disk, expect_nonce: expect, new_nonce: identity.boot_nonce };
        let CommandResult::DiskIncarnation(incarnation) = shared.propose_until_done(command).await? else {
            anyhow::bail!("control answered something else than an incarnation");
        };
        if incarnation == identity.incarnation {
            self.save_nonces(shared, disk, OpenNonces { accepted: identity.boot_nonce, tried: Vec::new() })?;
            return Ok(OpenOutcome::Accepted);
        }
        let path = self.disks.get(&disk).cloned().context("an unknown disk was opened")?;
        let local = LocalDisk { path, id: disk };
        let known =
            shared.control.linearizable_map().await.and_then(|m| m.disks.get(&disk).map(|d| d.boot_nonce));
        // What it was opened as gives way to what it is made.
        data.detach(disk).await;
        self.format(shared, data, &local, incarnation, known.unwrap_or(identity.boot_nonce)).await?;
        Ok(OpenOutcome::Regressed)
    }
}

/// A disk does not come to being opened: control is to know, as of one that hangs later.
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
    let command = Command::DiskSilent { disk, incarnation, silent: true };
    if let Err(error) = shared.propose_until_done(command).await {
        tracing::warn!(%error, "control does not know that a disk does not answer");
    }
}

/// A disk cannot be opened now: says so, and opens it when it can be, unless it is none of this node's any more by then.
pub(super) fn open_later(shared: Arc<Shared>, disk: LocalDisk, mut error: anyhow::Error) {
    tokio::spawn(async move {
        let mut said = String::new();
        loop {
            let why = describe_open_failure(&error);
            if why != said {
                report_open_failure(&shared, disk.id, &error, &why).await;
                said = why;
            }
            sleep(OPEN_RETRY_DELAY).await;
            if !shared.map().disks.contains_key(&disk.id) {
                return;
            }
            // Before the other disks have to wait for it: it may hang.
            let path = disk.path.clone();
            if !matches!(spawn_blocking(move || disk_size(&path)).await, Ok(Ok(_))) {
                continue;
            }
            let mut disks = shared.disks.lock().await;
            // Another one may have been added at its path.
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
    // The disk may be well: its copies are not placed anew at once, as those of a missing one are.
    tracing::error!(%disk, why, "a disk is not used yet");
    shared.events.disk_refused(disk, why);
    report_silent(shared, disk).await;
}

fn describe_open_failure(error: &anyhow::Error) -> String {
    match would_lose_data(error) {
        true => format!(
            "it has failed, and {error}: it is left as it is, and starts anew when no volume needs what it holds; \
             `holdfast status` names the volumes and what to do"
        ),
        false => format!("{error:#}; it is opened as soon as it can be"),
    }
}

/// A store has opened its disk: asks control what that comes to, again for as long as the answer may change.
pub(super) async fn disk_opened(shared: Arc<Shared>, disk: DiskId, report: OpenReport) {
    let mut said = false;
    loop {
        let opened = shared.disks.lock().await.confirm_open(&shared, &shared.data, disk, &report).await;
        let error = match opened {
            Ok(opening) => {
                return shared.events.disk_opened(disk, &report, opening == OpenOutcome::Regressed);
            }
            Err(error) => error,
        };
        let is_unnoted = error.is::<NonceFileError>();
        if !is_unnoted && !would_lose_data(&error) {
            return refuse_disk(&shared, disk, &format!("{error:#}")).await;
        }
        if !said && is_unnoted {
            // Control has accepted it, so that it is in use.
            tracing::warn!(%disk, "the opening of a disk is not noted down yet: {error:#}");
        } else if !said {
            refuse_disk(&shared, disk, &describe_open_failure(&error)).await;
        }
        said = true;
        sleep(OPEN_RETRY_DELAY).await;
    }
}

/// What control made of an opening.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenOutcome {
    /// The disk is the one that it was.
    Accepted,
    /// It is an older copy: it starts empty, in a new incarnation.
    Regressed,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unfinished_opening_of_ours_is_not_an_old_copy() {
        let openings = OpenNonces { accepted: 5, tried: vec![6, 7] };
        assert_eq!(openings.expected(5, 5), 5);
        assert_eq!(openings.expected(6, 5), 5);
        assert_eq!(openings.expected(6, 6), 6);
        assert_eq!(openings.expected(7, 6), 6);
    }

    #[test]
    fn an_old_copy_is_presented_as_what_it_is() {
        let openings = OpenNonces { accepted: 5, tried: vec![6] };
        assert_eq!(openings.expected(4, 5), 4);
        assert_eq!(openings.expected(6, 9), 6);
    }
}
