//! Opens this host's disks, and drives the procedure that accepts or reformats them.
//!
//! A disk that cannot be opened is retried for as long as the daemon runs. A device may appear late at boot,
//! or space may be freed in a full data directory. A lost disk may be reformatted once its data is no
//! longer needed, and this daemon hears the hosts with the other copies.

pub mod encryption;
pub mod forecasts;
pub mod new_disk;
mod openings;
pub mod preparing;
pub mod reports;
mod search;
pub mod smart;

use crate::disks::new_disk::check_still_unused;
use anyhow::Context;
use holdfast_cluster::{
    ClusterMap, Command, CommandResult, Disk, DiskCommand, DiskState, Encryption, KeepDisk, SingleCommand,
};
use holdfast_data::boot_time;
use holdfast_disk::{LengthWatch, OpenDisk};
use holdfast_engine::route::disks::DiskPhase;
use holdfast_engine::{DiskOpen, EngineEvent};
use holdfast_events::DiskEvent;
use holdfast_host::Shared;
use holdfast_host::config::{Bootstrap, DataDir, LocalDisk};
use holdfast_host::procedures::drive;
use holdfast_procedures::Answer;
use holdfast_procedures::disk::{
    AcceptDisk, DiskAction, OPEN_RETRY_DELAY, Obstacle, OpenNonces, OpenOutcome,
};
use holdfast_store::format::superblock::{SUPERBLOCK_OFFSETS, Superblock};
use holdfast_store::{DiskIdentity, OpenError, OpenReport, SILENT_AFTER, StoreEvent};
use holdfast_types::{BLOCK_BYTES, DiskId, HostId};
use openings::CurrentOpenings;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncSeekExt;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};

/// Number of retries to open a disk before the failure is reported.
const ATTACH_TRIES: u32 = 10;
const ATTACH_RETRY_DELAY: Duration = Duration::from_millis(300);
/// Time for which a request waits until the other copies are confirmed. A daemon confirms its disks some seconds
/// after it has opened them.
const CONFIRMATION_WAIT: Duration = Duration::from_secs(10);
/// Interval between two checks of the length of a disk file.
const LENGTH_INTERVAL: Duration = Duration::from_secs(3);
/// Interval between two records of the disks' generations.
const GENERATION_INTERVAL: Duration = Duration::from_secs(10);

/// The state of the service that opens and adds disks.
#[derive(Default)]
pub struct DiskService {
    pub local: tokio::sync::Mutex<LocalDisks>,
    pub adding: preparing::AddedDisk,
    /// A lock that lets one new disk be prepared at a time, because two paths may name the same disk. It is taken before
    /// `local`.
    pub turn_to_add: tokio::sync::Mutex<()>,
    search: search::DiskSearch,
    encryption: encryption::Findings,
}

/// This host's disks and the nonces with which they were opened.
#[derive(Default)]
pub struct LocalDisks {
    /// The disks that a task keeps trying to open.
    wanted: BTreeSet<DiskId>,
    openings: BTreeMap<String, OpenNonces>,
    current_openings: CurrentOpenings,
}

/// Returns an unpredictable, non-zero nonce for a disk opening or a daemon incarnation.
pub fn fresh_nonce() -> u64 {
    let mut bytes = [0; 8];
    holdfast_net::pin::random(&mut bytes);
    // Zero is reserved for "no nonce".
    u64::from_le_bytes(bytes).max(1)
}

async fn disk_size(path: &Path) -> anyhow::Result<u64> {
    let mut file = tokio::fs::File::open(path).await.with_context(|| format!("disk {}", path.display()))?;
    Ok(file.seek(std::io::SeekFrom::End(0)).await?)
}

/// Failure to write `openings.json`. The disk itself may be healthy.
#[derive(Debug, thiserror::Error)]
#[error("{} cannot be replaced", .0.display())]
struct NonceFileError(PathBuf);

/// Returns the `heard` hosts for [`ClusterMap::check_may_empty`].
fn heard_hosts(shared: &Shared, map: &ClusterMap) -> BTreeSet<HostId> {
    shared.peers.heartbeats().confirmed_hosts(map)
}

/// Returns true if the other copies make the disk's data unnecessary. Waits some seconds while they are only unconfirmed.
pub async fn may_empty(shared: &Shared, disk: DiskId) -> bool {
    let deadline = Instant::now() + CONFIRMATION_WAIT;
    loop {
        let map = shared.newest_map().await;
        let verdict = map.check_may_empty(disk, &heard_hosts(shared, &map));
        if verdict != Err(KeepDisk::Unconfirmed) || Instant::now() >= deadline {
            return verdict.is_ok();
        }
        sleep(ATTACH_RETRY_DELAY).await;
    }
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
        Ok(Self { openings, ..Self::default() })
    }

    /// Persists a disk's nonces. Updates the in-memory state only on success, so that a retry writes the file
    /// again.
    async fn save_nonces(
        &mut self,
        shared: &Shared,
        disk: DiskId,
        openings: OpenNonces,
    ) -> anyhow::Result<()> {
        let mut all = self.openings.clone();
        all.insert(disk.to_string(), openings);
        self.save_openings(shared, all).await
    }

    async fn save_openings(
        &mut self,
        shared: &Shared,
        all: BTreeMap<String, OpenNonces>,
    ) -> anyhow::Result<()> {
        let text = serde_json::to_string_pretty(&all)?;
        let file = openings_file(shared);
        spawn_blocking(move || {
            holdfast_atomic::write_checked(&file, &text, holdfast_atomic::PRIVATE)
                .with_context(|| NonceFileError(file))
        })
        .await??;
        self.openings = all;
        Ok(())
    }

    fn nonces(&self, disk: DiskId) -> OpenNonces {
        self.openings.get(&disk.to_string()).cloned().unwrap_or_default()
    }

    /// Starts a task that opens a listed disk, unless one is trying already. `hold` is dropped when the disk is
    /// attached, hangs or was reported as missing.
    fn start_opening(
        &mut self,
        shared: &Arc<Shared>,
        service: &Arc<DiskService>,
        disk: DiskId,
        hold: mpsc::Sender<()>,
    ) {
        if self.wanted.insert(disk) {
            tokio::spawn(keep_opening(shared.clone(), service.clone(), disk, Some(hold)));
        }
    }

    /// Starts a task that closes a listed disk and opens it again, unless one is trying to open it already.
    fn start_reopening(&mut self, shared: Arc<Shared>, service: Arc<DiskService>, disk: DiskId) {
        if self.wanted.insert(disk) {
            tokio::spawn(async move {
                shared.data.detach(disk).await;
                keep_opening(shared, service, disk, None).await;
            });
        }
    }

    /// Lists one of this host's disks at the path that an operator has named, and tries to open it there. A lost disk is
    /// taken back, so the caller must first ask [`may_empty`].
    ///
    /// `found` is the identity that was read at `path`. Each opening writes a new nonce to the disk, so the nonces that
    /// this host has saved reveal an old image of it.
    pub async fn adopt(
        &mut self,
        shared: &Arc<Shared>,
        service: &Arc<DiskService>,
        found: &DiskIdentity,
        path: &Path,
    ) -> anyhow::Result<()> {
        let disk = locate(service, found.disk, path.into()).await?;
        let mut map = shared.map();
        anyhow::ensure!(
            !self.nonces(disk.id).is_old_image(&map, found),
            "{} holds an older state of disk {}, and was left unchanged; name the disk itself",
            path.display(),
            disk.id
        );

        if map.disks.get(&disk.id).is_some_and(Disk::is_lost) {
            shared.control.propose(Command::Disk(DiskCommand::TakeBack { disk: disk.id })).await?;
            map = shared.newest_map().await;
        }

        // A reverted disk may lack its last writes. Accept that only if the other disks do not have all data.
        let nonces = self.nonces(disk.id);
        if service.search.generation(path).await.is_some_and(|it| nonces.is_reverted(&map, found, it)) {
            let path = path.display();
            let id = disk.id;
            let nonces = nonces.accept_reverted(&map, found).with_context(|| {
                format!(
                    "{path} holds an older state of disk {id}, and the other disks have all data; run `holdfast disk \
                     lost {id}` to rebuild it"
                )
            })?;
            self.save_nonces(shared, id, nonces).await?;
        }

        self.list(shared, &disk).await?;
        self.start_reopening(shared.clone(), service.clone(), disk.id);
        Ok(())
    }

    /// Records a disk and its path in `disks.json`.
    async fn list(&mut self, shared: &Shared, disk: &LocalDisk) -> anyhow::Result<()> {
        let mut listed = shared.with_dir(DataDir::load_disks).await?;
        match listed.iter_mut().find(|known| known.id == disk.id) {
            Some(known) => known.clone_from(disk),
            None => listed.push(disk.clone()),
        }
        Ok(shared.with_dir(move |dir| dir.save_disks(&listed)).await?)
    }

    /// Registers a new disk with the control plane, formats it with the assigned incarnation, and lists it.
    pub async fn add(
        &mut self,
        shared: &Arc<Shared>,
        prepared: PreparedDisk,
        pool: &str,
    ) -> anyhow::Result<()> {
        let PreparedDisk { disk, size, file } = prepared;

        let nonce = fresh_nonce();
        let path = disk.path.display().to_string();
        let command = Command::Disk(DiskCommand::Add {
            disk: disk.id,
            host: shared.host,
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
        let cluster = shared.map().cluster;
        let host = shared.host;
        let boot_nonce = known.unwrap_or(nonce);
        self.save_nonces(shared, disk.id, OpenNonces::accepted(boot_nonce)).await?;

        let identity = DiskIdentity { cluster, host, disk: disk.id, incarnation, boot_nonce };
        attach(shared, disk.id, file, DiskOpen::Format(identity));
        self.list(shared, &disk).await
    }

    /// Detaches and unregisters a disk after adding it has failed.
    pub async fn abort_add(&mut self, shared: &Shared, disk: &LocalDisk, why: &str) {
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

    /// Reports as missing the disks that the map still shows as working at the path of `new`. Their files have been
    /// deleted.
    pub async fn supersede(&mut self, shared: &Shared, new: &LocalDisk) {
        let path = new.path.display().to_string();
        let map = shared.map();
        for disk in map.disks_of(shared.host).filter(|d| d.path == path && d.id != new.id && d.serves()) {
            refuse_disk(shared, disk.id, &format!("disk {} was added at its path", new.id)).await;
        }
    }
}

/// Records the generations of the open disks, by which the next start recognises an older image.
pub async fn record_generations(shared: &Shared, service: &DiskService) {
    let Some(status) = shared.data.partial_disk_status().await else { return };
    let mut disks = service.local.lock().await;
    let map = shared.map();
    let mut all = disks.openings.clone();
    for (disk, phase, usage) in status.disks {
        if let DiskPhase::Opened { incarnation, boot_nonce } = phase
            && let Some(nonces) = all.get_mut(&disk.to_string())
        {
            let open =
                DiskIdentity { cluster: map.cluster, host: shared.host, disk, incarnation, boot_nonce };
            nonces.note_generation(&map, &open, usage.generation);
        }
    }
    // An unwritable data directory has its own alarm.
    if all != disks.openings
        && let Err(error) = disks.save_openings(shared, all).await
    {
        tracing::debug!("cannot record the generations of the disks: {error:#}");
    }
}

/// Calls [`record_generations`] regularly. Never returns.
pub async fn follow_generations(shared: Arc<Shared>, service: Arc<DiskService>) -> anyhow::Result<()> {
    loop {
        sleep(GENERATION_INTERVAL).await;
        record_generations(&shared, &service).await;
    }
}

/// A new disk that is open, and ready for [`LocalDisks::add`].
pub struct PreparedDisk {
    disk: LocalDisk,
    size: u64,
    file: OpenDisk,
}

/// Opens a new disk. Parts of a file are filled with zeros, so that later writes there change no file system
/// metadata. This step can hang or run out of space, so it needs neither [`LocalDisks`] nor the control plane.
pub async fn prepare(
    shared: &Shared,
    service: &DiskService,
    disk: &LocalDisk,
) -> anyhow::Result<PreparedDisk> {
    let size = disk_size(&disk.path).await?;
    let layout = holdfast_store::layout(size, &shared.engine.store)?;
    let path = disk.path.clone();
    let ranges = layout.prewrite();
    spawn_blocking(move || holdfast_disk::prewrite(&path, &ranges, &mut |_| {})).await??;
    let file = open_exclusively(&disk.path).await?;
    Ok(PreparedDisk { disk: locate(service, disk.id, disk.path.clone()).await?, size, file })
}

fn attach(shared: &Arc<Shared>, disk: DiskId, file: OpenDisk, open: DiskOpen) {
    if let Some(length) = file.watch_length() {
        tokio::spawn(refuse_if_cut(shared.clone(), disk, length));
    }
    shared.data.attach(disk, file, open);
}

/// Takes a disk out of service if its file gets shorter. Otherwise only a read of the lost data would reveal that.
async fn refuse_if_cut(shared: Arc<Shared>, disk: DiskId, length: LengthWatch) {
    loop {
        sleep(LENGTH_INTERVAL).await;
        let length = length.clone();
        let Ok(Some(lost)) = spawn_blocking(move || length.lost_bytes()).await else { return };
        if lost > 0 && shared.map().disks.get(&disk).is_some_and(|it| it.serves()) {
            let why = format!(
                "another program has cut {lost} bytes off its file; stop that program, run `holdfast disk lost {disk}`, \
                 and add a new disk"
            );
            refuse_disk(&shared, disk, &why).await;
        }
    }
}

async fn open_exclusively(path: &Path) -> anyhow::Result<OpenDisk> {
    let path = path.to_owned();
    Ok(spawn_blocking(move || OpenDisk::open(&path)).await??)
}

/// Returns the entry of `disks.json` for a disk that is at `path` now, and notes its encryption.
async fn locate(service: &DiskService, id: DiskId, path: PathBuf) -> anyhow::Result<LocalDisk> {
    let look = move || {
        let layers = holdfast_disk::encryption_below(&path);
        let medium = Some(holdfast_disk::medium_ids(&path));
        (LocalDisk { id, medium, luks_uuids: layers.luks_uuids, path }, layers.is_encrypted)
    };
    let (disk, is_encrypted) = spawn_blocking(look).await?;
    service.encryption.note(id, if is_encrypted { Encryption::Unlocked } else { Encryption::Plain });
    Ok(disk)
}

/// Finds a listed disk, and opens its device. Returns its new entry in `disks.json`, the former entry, and what the device
/// holds.
async fn find(
    shared: &Shared,
    service: &DiskService,
    id: DiskId,
    nonces: &OpenNonces,
) -> anyhow::Result<(LocalDisk, LocalDisk, search::Found, OpenDisk)> {
    let listed = shared.with_dir(DataDir::load_disks).await?;
    let hint = listed.iter().find(|disk| disk.id == id).context("the disk is not listed in disks.json")?;
    let map = shared.map();
    let heard = heard_hosts(shared, &map);
    let found = service.search.find(&map, &heard, hint, nonces, &listed).await?;
    let file = open_exclusively(&found.path).await?;
    Ok((locate(service, id, found.path.clone()).await?, hint.clone(), found, file))
}

/// Returns the identity of the Holdfast disk at a path, without taking the device.
pub async fn identify(service: &DiskService, path: &Path) -> Option<DiskIdentity> {
    service.search.identity(path).await
}

/// Starts an attempt to open a failed disk, unless it has returned or was given up meanwhile.
pub async fn reopen(shared: Arc<Shared>, service: Arc<DiskService>, disk: DiskId) {
    let mut disks = service.local.lock().await;
    if shared.map().disks.get(&disk).is_some_and(|it| it.errors.may_return) {
        disks.start_reopening(shared, service.clone(), disk);
    }
}

/// Makes one attempt to open a listed disk. If the disk hangs, reports it as silent and drops `hold`.
///
/// The start of the daemon waits until every disk has dropped its `hold`. Each opening writes a new nonce to the disk, by
/// which an old image of it is recognised later.
async fn open(
    shared: &Arc<Shared>,
    service: &DiskService,
    id: DiskId,
    hold: &mut Option<mpsc::Sender<()>>,
) -> anyhow::Result<()> {
    let map = shared.map();
    map.check_may_open(id, &heard_hosts(shared, &map))?;

    // Find the device. If that takes too long, report the disk as silent and keep waiting.
    let nonces = service.local.lock().await.nonces(id);
    let since = boot_time();
    let mut finding = pin!(find(shared, service, id, &nonces));
    let (disk, former, found, file) = match timeout(Duration::from_nanos(SILENT_AFTER.0), &mut finding).await
    {
        Ok(found) => found,
        Err(_) => {
            *hold = None;
            shared.events.engine(&EngineEvent::Store { disk: id, event: StoreEvent::DiskSilent { since } });
            let (_, found) = tokio::join!(report_silent(shared, id), finding);
            found
        }
    }?;

    // Record the opening and the disk's current place. `former` is its entry in `disks.json` before the search.
    let boot_nonce = fresh_nonce();
    let path = disk.path.display().to_string();
    let mut disks = service.local.lock().await;
    let mut openings = disks.nonces(id);
    let map = shared.map();
    openings.begin_opening(&map, &heard_hosts(shared, &map), id, found.boot_nonce, boot_nonce)?;
    disks.current_openings.begin_next(id);

    // Do not save the new nonce for an old image, unless the disk is being reformatted. After an interrupted opening, the
    // image would otherwise pass for the disk itself.
    if !found.is_old_image || openings.is_reformatting() {
        disks.save_nonces(shared, id, openings).await?;
    }
    if disk != former {
        disks.list(shared, &disk).await?;
    }
    if disk.path != former.path {
        shared.events.record(DiskEvent::Moved {
            disk: id,
            from: former.path.display().to_string(),
            to: path.clone(),
        });
    }
    drop(disks);

    // Tell the control plane if the disk has moved, or was missing.
    let is_map_outdated = shared
        .map()
        .disks
        .get(&id)
        .is_some_and(|known| known.path != path || known.state == DiskState::Missing);
    if is_map_outdated {
        shared.propose_until_done(Command::Disk(DiskCommand::Found { disk: id, path })).await?;
    }

    attach(shared, id, file, DiskOpen::Existing { boot_nonce });
    Ok(())
}

/// Tries to open a disk until it is attached or removed, and reports why it cannot be opened.
///
/// The start of the daemon waits until `hold` is dropped. That happens at the latest after the first quick retries.
async fn keep_opening(
    shared: Arc<Shared>,
    service: Arc<DiskService>,
    disk: DiskId,
    mut hold: Option<mpsc::Sender<()>>,
) {
    let mut tries = 0;
    let mut was_locked = false;
    let mut last_reported = String::new();
    while shared.map().disks.contains_key(&disk)
        && let Err(error) = open(&shared, &service, disk, &mut hold).await
    {
        // While a disk is being unlocked, a search may see neither its LUKS device nor the disk.
        let is_locked = error.is::<search::DiskLocked>();
        tries = if is_locked == was_locked { tries + 1 } else { 1 };
        was_locked = is_locked;

        // `KeepDisk` says why a lost disk must not be emptied and reused yet.
        let kept = error.downcast_ref::<KeepDisk>().copied();
        let is_needed = matches!(kept, Some(KeepDisk::Needed { .. }));

        // A daemon that was just killed may still hold the disk's lock, and a device may be about to appear.
        // The first heartbeats of the other hosts may be on their way too.
        if tries <= ATTACH_TRIES && !is_needed {
            sleep(ATTACH_RETRY_DELAY).await;
            continue;
        }

        let why = match is_needed {
            true => describe_needed_disk(&error),
            false => format!("{error:#}; the daemon retries automatically"),
        };
        if why != last_reported {
            match kept {
                Some(KeepDisk::Unconfirmed) => tracing::info!(%disk, why, "a lost disk is not reused yet"),
                _ if is_locked => report_locked(&shared, &service, disk, &why).await,
                _ => report_open_failure(&shared, disk, &error, &why).await,
            }
            last_reported = why;
        }
        hold = None;
        sleep(Duration::from_nanos(OPEN_RETRY_DELAY.0)).await;
    }
    service.local.lock().await.wanted.remove(&disk);
}

/// Closes a disk's old incarnation, and formats the new one.
async fn reformat(shared: &Arc<Shared>, service: &DiskService, identity: DiskIdentity) -> anyhow::Result<()> {
    shared.data.detach(identity.disk).await;
    let nonces = service.local.lock().await.nonces(identity.disk);
    let (.., file) = find(shared, service, identity.disk, &nonces).await?;
    // The path may have passed to another device since the search.
    let (head, file) =
        spawn_blocking(move || (file.read_head(SUPERBLOCK_OFFSETS[1] as usize + BLOCK_BYTES), file)).await?;
    let head = head?;
    let found = Superblock::newest(&SUPERBLOCK_OFFSETS.map(|at| &head[at as usize..][..BLOCK_BYTES]));
    anyhow::ensure!(
        found.is_ok_and(|it| it.identity.disk == identity.disk),
        "its device was exchanged, and is left unchanged"
    );
    attach(shared, identity.disk, file, DiskOpen::Format(identity));
    Ok(())
}

async fn report_silent(shared: &Shared, disk: DiskId) {
    let Some(incarnation) = shared.map().disks.get(&disk).map(|d| d.incarnation) else { return };
    let command = Command::Disk(DiskCommand::Silent { disk, incarnation, silent: true });
    if let Err(error) = shared.propose_until_done(command).await {
        tracing::warn!(%error, "cannot report a silent disk to the control plane");
    }
}

/// Reports a locked disk as silent, so that the cluster waits for it. It may have been missing before.
async fn report_locked(shared: &Shared, service: &DiskService, disk: DiskId, why: &str) {
    tracing::warn!(%disk, why, "a disk is locked");
    service.encryption.note(disk, Encryption::Locked);
    shared.events.record(DiskEvent::Locked { disk, reason: why.into() });

    let Some(Disk { path, incarnation, .. }) = shared.map().disks.get(&disk).cloned() else { return };
    let steps = [DiskCommand::Found { disk, path }, DiskCommand::Silent { disk, incarnation, silent: true }];
    if let Err(error) = shared.propose_until_done(Command::Batch(steps.map(SingleCommand::Disk).into())).await
    {
        tracing::warn!(%error, "cannot report a locked disk to the control plane");
    }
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

fn describe_needed_disk(why: &impl std::fmt::Display) -> String {
    format!(
        "the disk has failed, and {why}: it is left unchanged, and is reused as an empty disk once \
         no volume needs its data; if it works, `holdfast disk add PATH` takes it back with its data"
    )
}

/// Validates a newly opened disk with the control plane, retrying after temporary errors.
pub async fn disk_opened(shared: Arc<Shared>, service: Arc<DiskService>, disk: DiskId, report: OpenReport) {
    let mut disks = service.local.lock().await;
    let procedure = AcceptDisk::new(&report, disks.nonces(disk));
    let accepting = drive(&shared, procedure, |action| Box::pin(act(&shared, &service, disk, action)));
    let accepting = disks.current_openings.while_current(disk, accepting);
    drop(disks);

    let Some(outcome) = accepting.await else { return };
    match outcome {
        Ok(outcome) => shared.events.disk_opened(disk, &report, outcome == OpenOutcome::Regressed),
        Err(error) => refuse_disk(&shared, disk, &error.to_string()).await,
    }
}

/// Reports a disk that the store has refused, unless its reformatting only has to be repeated.
pub async fn disk_refused(shared: Arc<Shared>, service: Arc<DiskService>, disk: DiskId, error: OpenError) {
    // The alarm about the failure is still open, and the engine will ask for the next attempt.
    if matches!(error, OpenError::Io(_))
        && shared.map().disks.get(&disk).is_some_and(|it| it.errors.may_return)
    {
        return tracing::warn!(%disk, %error, "a failed disk does not work yet");
    }

    let nonces = service.local.lock().await.nonces(disk);
    let Some(procedure) = AcceptDisk::after_refusal(&shared.map(), disk, &error, nonces) else {
        return refuse_disk(&shared, disk, &error.to_string()).await;
    };
    tracing::warn!(%disk, "the reformatting of a disk was interrupted, and is repeated");
    if let Err(error) =
        drive(&shared, procedure, |action| Box::pin(act(&shared, &service, disk, action))).await
    {
        refuse_disk(&shared, disk, &error.to_string()).await;
    }
}

async fn act(shared: &Arc<Shared>, service: &DiskService, disk: DiskId, action: DiskAction) -> Answer {
    match action {
        DiskAction::SaveNonces(disk, nonces, reply) => {
            reply.with_result(service.local.lock().await.save_nonces(shared, disk, nonces).await)
        }
        DiskAction::Format(identity, reply) => reply.with_result(reformat(shared, service, identity).await),
        DiskAction::Report(Obstacle::StillNeeded(error), reply) => {
            refuse_disk(shared, disk, &describe_needed_disk(&error)).await;
            reply.done()
        }
        // Only warn, because the control plane has accepted the disk and it is in use.
        DiskAction::Report(Obstacle::NoncesNotSaved(why), reply) => {
            tracing::warn!(%disk, "cannot record yet that a disk was opened: {why}");
            reply.done()
        }
    }
}

/// Opens the disks listed in `disks.json`.
///
/// A disk is registered with the control plane before it is listed. A listed disk that is absent from `map`
/// was therefore removed, and is not opened.
pub async fn open_disks(
    shared: &Arc<Shared>,
    service: &Arc<DiskService>,
    bootstrap: Option<&Bootstrap>,
    map: &ClusterMap,
) -> anyhow::Result<()> {
    let (listed, removed): (Vec<_>, Vec<_>) = shared
        .with_dir(DataDir::load_disks)
        .await?
        .into_iter()
        .partition(|disk| map.disks.contains_key(&disk.id));
    removed.iter().for_each(|disk| {
        shared.events.record(DiskEvent::Skipped { disk: disk.id, path: disk.path.display().to_string() })
    });

    // Wait until each disk has been attached or has given up for now. Nothing is sent: `recv` returns when all senders are
    // dropped.
    let (hold, mut holds) = mpsc::channel(1);
    let mut disks = service.local.lock().await;
    listed.iter().for_each(|disk| disks.start_opening(shared, service, disk.id, hold.clone()));
    drop((disks, hold));
    holds.recv().await;

    // Report this host's disks as missing if they are in the cluster map but not in `disks.json`.
    let first_disks = bootstrap.map_or(&[][..], |b| &b.disks);
    let is_unknown = |known: &&Disk| !listed.iter().chain(first_disks).any(|local| local.id == known.id);
    let serves = |known: &&Disk| !matches!(known.state, DiskState::Failed | DiskState::Missing);
    for disk in map.disks_of(shared.host).filter(is_unknown).filter(serves) {
        let why = format!(
            "{} is not listed in this host's disks.json: `holdfast disk add` was \
            interrupted, or disks.json was lost; `holdfast disk add PATH` takes the disk back",
            disk.path
        );
        refuse_disk(shared, disk.id, &why).await;
    }
    Ok(())
}

/// Formats the disks that were given to `init` or `join`, which completes the first start.
pub async fn add_first_disks(
    shared: &Arc<Shared>,
    service: &DiskService,
    bootstrap: Option<&Bootstrap>,
) -> anyhow::Result<()> {
    let Some(bootstrap) = bootstrap else { return Ok(()) };
    let _turn = service.turn_to_add.lock().await;
    let mut disks = service.local.lock().await;
    let listed = shared.with_dir(DataDir::load_disks).await?;
    for disk in &bootstrap.disks {
        if listed.iter().any(|d| d.id == disk.id) {
            continue;
        }
        let first = disk.clone();
        let resumes = shared.map().disks.contains_key(&disk.id);
        tokio::task::spawn_blocking(move || check_still_unused(&first, resumes)).await??;
        disks.add(shared, prepare(shared, service, disk).await?, &bootstrap.pool).await?;
    }
    Ok(shared.with_dir(DataDir::remove_bootstrap).await?)
}

pub(crate) async fn refuse_disk(shared: &Shared, disk: DiskId, why: &str) {
    tracing::error!(%disk, why, "a disk is not used");
    shared.events.record(DiskEvent::Refused { disk, reason: why.into() });
    if let Some(entry) = shared.map().disks.get(&disk) {
        let command = Command::Disk(DiskCommand::Missing { disk, incarnation: entry.incarnation });
        if let Err(error) = shared.propose_until_done(command).await {
            tracing::warn!(%error, "cannot report a missing disk to the control plane");
        }
    }
}

pub async fn disk_failed(shared: Arc<Shared>, disk: DiskId) {
    if let Some(entry) = shared.map().disks.get(&disk) {
        let command = Command::Disk(DiskCommand::Failed { disk, incarnation: entry.incarnation });
        if let Err(error) = shared.propose_until_done(command).await {
            tracing::warn!(%error, "cannot report a failed disk to the control plane");
        }
    }
}
