//! API handlers for disks.

use super::lost::declare_lost;
use super::preparing::map_and_preparing_disks;
use crate::disks::new_disk::{self, DiskRefused, RefusedReason, new_disk_id};
use crate::disks::{DiskService, identify, may_empty};
use futures::FutureExt;
use holdfast_api::disk_spec::DiskSpec;
use holdfast_api::disks::{
    ADD_DISK, AddDisk, DISK, DISKS, Disk, EVACUATE_DISK, LOSE_DISK, REMOVE_DISK, SetEvacuation,
};
use holdfast_api::hosts::{DeclareLost, DeclaredLost};
use holdfast_api::list::{List, ListQuery};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{
    ClusterMap, Command, DEFAULT_POOL, DiskCommand, DiskState, ObjectType, SingleCommand,
};
use holdfast_events::ClusterAction;
use holdfast_host::config::LocalDisk;
use holdfast_host::rejection::{rejected, unexpected_result};
use holdfast_host::reports::PreparingDisk;
use holdfast_host::request::{Context, Routes};
use holdfast_host::system::path_job;
use holdfast_host::{Shared, view};
use holdfast_store::DiskIdentity;
use holdfast_types::DiskId;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// Time for which `disk add` waits until a disk that it takes back has opened.
const OPEN_WAIT: Duration = Duration::from_secs(20);
/// Time for which `disk add` waits for an earlier `disk add`, whose path may hang.
const TURN_WAIT: Duration = Duration::from_secs(50);

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&DISKS, |ask| disks(ask.host, ask.query))
        .on(&DISK, |ask| disk(ask.host, ask.path))
        .on(&ADD_DISK, |ask| add_disk(ask.host, ask.body))
        .on(&LOSE_DISK, |ask| lose_disk(ask.host, ask.path, ask.body))
        .on(&EVACUATE_DISK, |ask| evacuate_disk(ask.host, ask.path, ask.body))
        .on(&REMOVE_DISK, |ask| remove_disk(ask.host, ask.path))
}

/// Finds a disk by ID, ID prefix or path. If several disks have the same path, this host's disks take
/// precedence.
fn find_disk(cx: &Context, text: &str) -> Result<holdfast_cluster::Disk, ApiError> {
    let map = cx.shared.map();
    let start = text.to_ascii_lowercase();
    let all = |is_meant: &dyn Fn(&holdfast_cluster::Disk) -> bool| {
        map.disks.values().filter(|d| is_meant(d)).collect::<Vec<_>>()
    };

    let mut found = all(&|d| d.id.to_string().starts_with(&start));
    if found.is_empty() {
        found = all(&|d| d.path == text && d.host == cx.shared.host);
    }
    if found.is_empty() {
        found = all(&|d| d.path == text);
    }

    match found[..] {
        [] => Err(ApiError::not_found(ObjectType::Disk, text)),
        [disk] => Ok(disk.clone()),
        _ => {
            let each =
                found.iter().map(|d| format!("{} on {}", d.id, map.host_name(d.host))).collect::<Vec<_>>();
            let what = format!("{text:?} matches {} disks: {}", found.len(), each.join(", "));
            Err(ApiError::new(ErrorKind::Invalid, what).hint("specify the full disk ID"))
        }
    }
}

async fn take_disk_out(cx: &Context, text: &str) -> Result<(), ApiError> {
    let holdfast_cluster::Disk { id: disk, host, path, .. } = find_disk(cx, text)?;
    cx.propose(Command::Disk(DiskCommand::Remove { disk })).await?;
    cx.audit(ClusterAction::DiskRemoved { disk, path, host });
    Ok(())
}

/// Formats a device or file of this host, and adds it to a pool. If it already holds a disk of this cluster, that disk
/// is taken back instead, unless it was discarded or `wipe` is set.
async fn add_disk(cx: Context, request: AddDisk) -> Result<Disk, ApiError> {
    cx.shared.check_membership()?;
    let shared = &cx.shared;
    shared.config.paths.check_disk(cx.caller(), &request.path, request.wipe).await?;
    path_job::check_disk_answers(&request.path).await?;

    // Another host may have created the pool a moment ago.
    let map = cx.confirmed_map().await?;
    map.check_not_tie_breaker(shared.host).map_err(rejected)?;

    let spec = DiskSpec { path: PathBuf::from(&request.path), size: request.size };
    let wipe = request.wipe;
    if !wipe && let Some((known, found)) = known_disk(shared, &map, &cx.state::<DiskService>(), &spec).await {
        return take_disk_back(cx, known, &found, &spec.path).await;
    }

    if request.pool.is_none() && map.pools.len() > 1 {
        let pools = Vec::from_iter(map.pools.keys().map(String::as_str)).join(", ");
        return Err(ApiError::new(ErrorKind::Invalid, format!("the cluster has several pools: {pools}"))
            .hint(
                "choose one with `pool`; `holdfast disk ls` shows the pool of a disk that this one replaces",
            )
            .field("pool"));
    }
    let pool = request.pool.unwrap_or_else(|| DEFAULT_POOL.into());
    if !map.pools.contains_key(&pool) {
        return Err(ApiError::not_found(ObjectType::Pool, &pool));
    }

    // A host prepares one disk at a time. The announcement lets requests for new volumes wait for it.
    let service = cx.state::<DiskService>();
    let _turn = timeout(TURN_WAIT, service.turn_to_add.lock()).await.map_err(|_| {
        ApiError::new(ErrorKind::Conflict, "this host is still preparing another disk")
            .hint("`holdfast disk ls` names it; check that its device or share answers, and try again")
    })?;
    let adding = Arc::new(PreparingDisk { host: shared.host, path: spec.path.clone(), pool: pool.clone() });
    service.adding.announce(&adding);

    // Claim the device first, and erase it only if the cluster does not need its content.
    let claimed = on_disk_thread(move || new_disk::claim(&spec, wipe)).await?;
    let map = cx.confirmed_map().await?;
    if let Some(id) = claimed.formatted_as() {
        check_may_wipe(shared, &map, id).await?;
    }

    let path = on_disk_thread(move || {
        let path = claimed.allocate(&mut |_| {})?;
        claimed.wipe().map(|()| path)
    });
    let path = path.await?;

    let disk = LocalDisk::new(path, new_disk_id());
    let prepared =
        crate::disks::prepare(shared, &service, &disk).await.map_err(|e| refused(format!("{e:#}")))?;

    // The host's other disks need this lock to open, so it is not held while the new path is written.
    let mut disks = service.local.lock().await;
    if let Err(error) = disks.add(shared, prepared, &pool).await {
        let why = format!("{error:#}");
        disks.abort_add(shared, &disk, &why).await;
        return Err(refused(why));
    }
    disks.supersede(shared, &disk).await;

    cx.audit(ClusterAction::DiskAdded { disk: disk.id, path: disk.path.display().to_string() });
    let map = cx.newest_map().await;
    map.disks.get(&disk.id).map(|d| view::disk(&map, d)).ok_or_else(unexpected_result)
}

/// Opens a disk of this cluster that has failed, or that is at a path where its host has not looked for it.
async fn take_disk_back(
    cx: Context,
    known: &holdfast_cluster::Disk,
    found: &DiskIdentity,
    path: &Path,
) -> Result<Disk, ApiError> {
    let shared = &cx.shared;
    let id = known.id;
    let what = format!("{} holds disk {id}", path.display());
    if known.host != shared.host {
        let owner = shared.map().host_name(known.host);
        return Err(refused(format!("{what}, which belongs to {owner}"))
            .hint(format!("return it to that host, or give up its content with `holdfast disk lost {id}`")));
    }
    if known.serves() {
        return Err(refused(format!("{what}, which already serves as {}", known.path))
            .hint("this is a copy of that disk or a second path to it; use another disk"));
    }
    if is_discarded(shared, known).await {
        return Err(refused(format!("{what}, which is lost, and whose data no volume needs"))
            .hint("it is emptied and used again when this host's daemon restarts"));
    }

    cx.state::<DiskService>()
        .local
        .lock()
        .await
        .adopt(shared, &cx.state::<DiskService>(), found, path)
        .await
        .map_err(|e| refused(format!("{e:#}")))?;
    cx.audit(ClusterAction::DiskAdded { disk: id, path: path.display().to_string() });

    // Each opening gives the disk a new boot nonce, so a changed one proves that it was opened again.
    let is_opened = |map: &Arc<ClusterMap>| {
        map.disks.get(&id).is_some_and(|now| now.serves() && now.boot_nonce != known.boot_nonce)
    };
    if timeout(OPEN_WAIT, shared.control.map().wait_for(is_opened).map(drop)).await.is_err() {
        return Err(ApiError::new(ErrorKind::Unavailable, format!("{what}, which has not opened yet"))
            .hint("the host keeps trying; see `holdfast disk ls` and `holdfast events`"));
    }
    disk(cx, id.to_string()).await
}

async fn disks(cx: Context, query: ListQuery) -> Result<List<Disk>, ApiError> {
    let (map, to_come) = map_and_preparing_disks(&cx).await;
    let all = view::disks(&map, map.disks.values()).chain(to_come).collect();
    query.page(all, map.version, |disk: &Disk| format!("{:05} {} {}", disk.host, disk.path, disk.id))
}

/// Returns a disk by ID, unique ID prefix or path.
async fn disk(cx: Context, disk: String) -> Result<Disk, ApiError> {
    find_disk(&cx, &disk).map(|d| view::disk(&view::observed_map(&cx.shared), &d))
}

/// Declares an out-of-service disk permanently lost. `disk` is resolved as in [`Disks::disk`].
async fn lose_disk(cx: Context, disk: String, request: DeclareLost) -> Result<DeclaredLost, ApiError> {
    let holdfast_cluster::Disk { id: disk, host, path, .. } = find_disk(&cx, &disk)?;
    let lose = |accept_loss| vec![SingleCommand::Disk(DiskCommand::Lost { disk, accept_loss })];
    let losses = declare_lost(&cx, &*cx.newest_map().await, lose, request.accept_loss).await?;
    cx.audit(ClusterAction::DiskLost { disk, path, host, accept_loss: request.accept_loss });
    Ok(DeclaredLost { losses })
}

/// Starts or cancels an evacuation. `disk` is resolved as in [`Disks::disk`].
async fn evacuate_disk(cx: Context, disk: String, request: SetEvacuation) -> Result<Disk, ApiError> {
    let holdfast_cluster::Disk { id: disk, host, path, .. } = find_disk(&cx, &disk)?;
    cx.propose(Command::Disk(DiskCommand::Evacuate { disk, on: request.on })).await?;
    cx.audit(ClusterAction::DiskEvacuation { disk, path, host, on: request.on });
    let map = cx.newest_map().await;
    map.disks.get(&disk).map(|d| view::disk(&map, d)).ok_or_else(unexpected_result)
}

/// Permanently removes an evacuated or out-of-service disk that holds no copies. `disk` is resolved as in
/// [`Disks::disk`].
async fn remove_disk(cx: Context, disk: String) -> Result<(), ApiError> {
    take_disk_out(&cx, &disk).await
}

/// Returns the disk of this cluster that the path holds, unless that disk can be wiped and added anew.
async fn known_disk<'a>(
    shared: &Shared,
    map: &'a ClusterMap,
    service: &DiskService,
    spec: &DiskSpec,
) -> Option<(&'a holdfast_cluster::Disk, DiskIdentity)> {
    let claimed = spec.clone();
    let refusal =
        tokio::task::spawn_blocking(move || new_disk::claim(&claimed, false).err()).await.ok()??;
    let known = |identity: DiskIdentity| Some((map.disks.get(&identity.disk)?, identity));

    match refusal.reason {
        RefusedReason::Owned(identity) => {
            let (disk, found) = known(*identity)?;
            let is_free = is_discarded(shared, disk).await;
            (!is_free).then_some((disk, found))
        }
        // The daemon keeps a disk open after its failure.
        RefusedReason::InUse => {
            known(identify(service, &spec.path).await?).filter(|(disk, _)| disk.state == DiskState::Failed)
        }
        _ => None,
    }
}

/// Returns true if the disk is lost, and no volume needs its data.
async fn is_discarded(shared: &Shared, disk: &holdfast_cluster::Disk) -> bool {
    disk.is_lost() && may_empty(shared, disk.id).await
}

fn refused(why: impl ToString) -> ApiError {
    ApiError::new(ErrorKind::Refused, why.to_string())
}

/// Runs `work` on a separate thread, so that a hung disk cannot block the control thread.
async fn on_disk_thread<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, DiskRefused> + Send + 'static,
) -> Result<T, ApiError> {
    tokio::task::spawn_blocking(work).await.map_err(refused)?.map_err(refused)
}

/// Refuses to wipe a disk that the cluster still needs. The file lock on a disk is not enough protection,
/// because a stopped daemon does not hold it.
pub async fn check_may_wipe(shared: &Shared, map: &ClusterMap, id: DiskId) -> Result<(), ApiError> {
    let Some(disk) = map.disks.get(&id) else { return Ok(()) };
    if disk.state == DiskState::Failed && may_empty(shared, id).await {
        return Ok(());
    }

    let (why, next) = match disk.state {
        DiskState::Failed => (
            "may hold the only copy of acknowledged writes",
            "on its host, `holdfast disk add PATH` takes it back with its data; `holdfast status` names the volumes".to_owned(),
        ),
        DiskState::Missing => (
            "is still part of this cluster",
            format!(
                "on its host, `holdfast disk add PATH` takes it back with its data; `holdfast disk lost {id}` gives it up"
            ),
        ),
        _ => (
            "is still part of this cluster",
            format!("use another disk, or give up its content first with `holdfast disk lost {id}`"),
        ),
    };
    Err(refused(format!("disk {id} ({} on {}) {why} and was not wiped", disk.path, map.host_name(disk.host)))
        .hint(next))
}
