//! API handlers for volumes.

use super::preparing::propose_volume;
use holdfast_api::bin::Deleted;
use holdfast_api::checks::CheckReport;
use holdfast_api::list::{List, ListQuery};
use holdfast_api::snapshots::SubjectType;
use holdfast_api::tasks::Task;
use holdfast_api::volumes::{
    CHECK_DIFFERENCES, CHECK_VOLUME, CREATE_VOLUME, ChangedCopies, CreateVolume, DELETE_VOLUME, DeleteVolume,
    RESIZE_VOLUME, RESOLVE_VOLUME, ResizeVolume, ResolveVolume, SET_VM_COPIES, SET_VOLUME_COPIES, Session,
    SetCopies, VOLUME, VOLUMES, Volume, VolumeDetail,
};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{
    ClusterMap, Command, CommandError, DEFAULT_POOL, ObjectType, SingleCommand, Subject, TaskCommand,
    TaskWork, VolumeCommand,
};
use holdfast_director::vm_requests::map_after;
use holdfast_events::VolumeAction;
use holdfast_health::SegmentHealth;
use holdfast_host::rejection::{TypedResult, rejected, unexpected_result};
use holdfast_host::reports::{HostReport, ask_for_reports};
use holdfast_host::request::find::find_subject;
use holdfast_host::request::{Context, Routes};
use holdfast_host::rpc::peers::Answers;
use holdfast_host::{unix_seconds, view};
use holdfast_types::{HostId, VolumeId};
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&VOLUMES, |ask| volumes(ask.host, ask.query))
        .on(&VOLUME, |ask| volume(ask.host, ask.path))
        .on(&CREATE_VOLUME, |ask| create_volume(ask.host, ask.body))
        .on(&RESIZE_VOLUME, |ask| resize_volume(ask.host, ask.path, ask.body))
        .on(&DELETE_VOLUME, |ask| delete_volume(ask.host, ask.path, ask.query))
        .on(&SET_VOLUME_COPIES, |ask| set_copies(ask.host, SubjectType::Volume, ask.path, ask.body))
        .on(&SET_VM_COPIES, |ask| set_copies(ask.host, SubjectType::Vm, ask.path, ask.body))
        .on(&RESOLVE_VOLUME, |ask| resolve_volume(ask.host, ask.path, ask.body))
        .on(&CHECK_VOLUME, |ask| check_volume(ask.host, ask.path))
        .on(&CHECK_DIFFERENCES, |ask| check_differences(ask.host, ask.path))
}

/// Asks all hosts that have ever run for their reports.
async fn reports(cx: &Context, map: &ClusterMap) -> Answers<HostReport> {
    let hosts = map.members().filter(|host| host.incarnation.0 > 0).map(|host| host.id);
    ask_for_reports(&cx.shared, map, hosts.collect()).await
}

/// Fails unless the volume belongs to no VM or image, and is known to have no clients. `way_out` is the field
/// that skips the check.
pub async fn check_unused(cx: &Context, volume: VolumeId, way_out: &str) -> Result<(), ApiError> {
    let map = cx.confirmed_map().await?;
    if let Some((used_by, volume)) = map.used_by(volume).zip(map.volumes.get(&volume)) {
        return Err(rejected(CommandError::VolumeUsed { name: volume.name.clone(), used_by }));
    }
    check_no_clients(cx, &map, &[volume], way_out).await
}

/// Fails unless the volumes are known to have no clients. Also fails if a host does not reply, because
/// clients may be waiting for that host to return. `way_out` is the field that skips the check.
pub async fn check_no_clients(
    cx: &Context,
    map: &ClusterMap,
    volumes: &[VolumeId],
    way_out: &str,
) -> Result<(), ApiError> {
    let Answers { answered, silent } = reports(cx, map).await;
    // Also check a fresh map, because initiators may have logged in or out while the hosts were queried.
    let map = cx.confirmed_map().await?;
    let volumes: Vec<_> = volumes.iter().filter_map(|volume| map.volumes.get(volume)).collect();

    for volume in &volumes {
        // Check for a reservation first. The `way_out` field does not override one, so the error must not suggest it.
        if map.is_reserved(volume.id) {
            return Err(rejected(CommandError::VolumeReserved { name: volume.name.clone() }));
        }

        let mut sessions = sessions_to(&volume.name, &answered);
        // A VM is no client: the map says which disks it has, and fences a process that has lost them.
        sessions.retain(|session| !session.of_vm);
        if sessions.is_empty() {
            sessions = recorded_sessions(&map, volume.id, &volume.name);
        }
        if !sessions.is_empty() {
            return Err(ApiError::in_use(&volume.name, &sessions, way_out, |host| {
                map.host_name(HostId(host))
            }));
        }
    }

    let silent: Vec<String> = silent.iter().map(|host| map.host_name(*host)).collect();
    let Some(first_volume) = volumes.first() else { return Ok(()) };
    let name = &first_volume.name;
    let why = match &silent[..] {
        [] => return Ok(()),
        [host] => format!("{host} does not answer"),
        hosts => format!("{} do not answer", hosts.join(", ")),
    };
    Err(ApiError::new(
        ErrorKind::Conflict,
        format!("volume {name:?} may be in use: {why} and may have clients"),
    )
    .hint(format!("try again when every host answers, or use `{way_out}` if no client needs the volume")))
}

async fn volumes(cx: Context, query: ListQuery) -> Result<List<Volume>, ApiError> {
    let map = view::observed_map(&cx.shared);
    let visible = cx.visible(&map);
    let all = view::volumes(&map, &SegmentHealth::new(&map))
        .filter(|volume| visible.has_named(ObjectType::Volume, &volume.name))
        .collect();
    query.page(all, map.version, |volume: &Volume| volume.name.clone())
}

/// Returns a volume with its segments, owners, epochs, copies and resync progress.
pub async fn volume(cx: Context, name: String) -> Result<VolumeDetail, ApiError> {
    let volume = cx.find_stored_volume(&name)?;
    let map = view::observed_map(&cx.shared);
    // Show what is known. The status of the cluster names the hosts that are down.
    let reports = reports(&cx, &map).await.answered;
    let mut segments: Vec<_> = map.segments_of(volume.id).map(|s| view::segment(&map, s)).collect();
    for resync in reports.values().flat_map(|r| &r.resyncs) {
        let index = resync.segment.segment.index as usize;
        if resync.segment.segment.volume == volume.id
            && let Some(segment) = segments.get_mut(index)
            && let Some(copy) = segment.copies.iter_mut().find(|c| c.disk == resync.disk)
        {
            copy.resync = Some(resync.progress.clone());
        }
    }
    let sessions = sessions_to(&name, &reports);
    Ok(VolumeDetail {
        volume: view::volume(&map, &volume),
        urls: view::urls(&map, &name, cx.shared.config.ports),
        segments,
        sessions,
        reservations: super::reservations::show(&map, volume.id),
        is_open_to_all: map.is_open_to_all(volume.id),
    })
}

async fn create_volume(cx: Context, request: CreateVolume) -> Result<Volume, ApiError> {
    let pool = request.pool.unwrap_or_else(|| DEFAULT_POOL.into());
    let command = Command::Volume(VolumeCommand::Create {
        name: request.name.clone(),
        size: request.size,
        copies: request.copies.unwrap_or_else(|| cx.shared.map().default_copies()),
        pool: pool.clone(),
        created: unix_seconds(),
    });
    let id = propose_volume(&cx, command, &pool).await?.into_volume()?;
    cx.audit(VolumeAction::Created { name: request.name.clone(), size: request.size });
    let map = cx.newest_map().await;
    map.volumes.get(&id).map(|v| view::volume(&map, v)).ok_or_else(unexpected_result)
}

async fn resize_volume(cx: Context, name: String, request: ResizeVolume) -> Result<Volume, ApiError> {
    let volume = cx.find_volume(&name)?.id;
    cx.propose_atomically(vec![SingleCommand::Volume(VolumeCommand::Resize { volume, size: request.size })])
        .await?;
    let vm = cx.shared.map().vm_with_disk(volume).map(|vm| vm.name.clone());
    cx.audit(VolumeAction::Resized { name, size: request.size, vm });
    let map = cx.newest_map().await;
    map.volumes.get(&volume).map(|v| view::volume(&map, v)).ok_or_else(unexpected_result)
}

/// Sets the number of copies of a volume, or of a VM's volumes. Returns the volumes that have changed.
async fn set_copies(
    cx: Context,
    of: SubjectType,
    name: String,
    request: SetCopies,
) -> Result<ChangedCopies, ApiError> {
    let before = cx.newest_map().await;
    let SetCopies { copies, lower } = request;
    let subject = match of {
        SubjectType::Volume => Subject::Volume(cx.find_stored_volume(&name)?.id),
        SubjectType::Vm | SubjectType::Image => find_subject(&before, of, &name)?,
    };

    let command = VolumeCommand::SetCopies { subject, copies, may_lower: lower };
    check_remaining_copies(&cx, &before, &[SingleCommand::Volume(command.clone())])?;
    cx.propose(Command::Volume(command)).await?;

    let after = cx.newest_map().await;
    Ok(audit_copies(&cx, &before, &after, copies))
}

/// Finds the volumes that would lose copies by the commands. A recent check must have read the copies that may stay,
/// because the dropped ones can no longer repair them.
pub fn check_remaining_copies(
    cx: &Context,
    map: &ClusterMap,
    commands: &[SingleCommand],
) -> Result<(), ApiError> {
    let planned = map_after(map, commands).map_err(rejected)?;
    for volume in map.volumes.values() {
        if planned.volumes.get(&volume.id).is_some_and(|after| after.copies < volume.copies) {
            let in_sync = map.segments_of(volume.id).flat_map(|info| &info.active.set);
            let may_stay = in_sync.filter(|copy| map.reachable(copy)).map(|copy| copy.host);
            require_check(cx, map, volume, None, may_stay)?;
        }
    }
    Ok(())
}

/// Logs and returns the volumes whose number of copies has changed.
pub fn audit_copies(cx: &Context, before: &ClusterMap, after: &ClusterMap, copies: u8) -> ChangedCopies {
    let changed =
        after.volumes.values().filter(|v| before.volumes.get(&v.id).is_some_and(|b| b.copies != v.copies));
    let volumes: Vec<_> = changed.map(|volume| volume.name.clone()).collect();
    volumes.iter().for_each(|name| cx.audit(VolumeAction::CopiesSet { name: name.clone(), copies }));
    ChangedCopies { volumes }
}

/// Refuses to drop copies unless a recent check has read those on the `staying` hosts, while the others could
/// still repair them. A dry run passes, so that a client learns what to check.
fn require_check(
    cx: &Context,
    map: &ClusterMap,
    holdfast_cluster::Volume { id, name, .. }: &holdfast_cluster::Volume,
    segments: Option<&[u32]>,
    staying: impl Iterator<Item = HostId>,
) -> Result<(), ApiError> {
    let report = map
        .recent_check(*id, segments, unix_seconds())
        .and_then(|text| serde_json::from_str::<CheckReport>(text).ok());
    // No check can read all copies of a host that still lags in some segment.
    let lags = |host: &HostId| {
        map.segments_of(*id)
            .any(|info| info.members.iter().any(|m| m.host == *host && !info.active.set.contains(m)))
    };
    let staying = BTreeSet::from_iter(staying);
    let problem = match report.map(|report| {
        report.skipped_hosts.into_iter().map(HostId).find(|host| staying.contains(host) && !lags(host))
    }) {
        _ if cx.caller().dry_run => return Ok(()),
        None => format!("volume {name} was not checked in the last 24 hours"),
        Some(Some(host)) => {
            format!("the last check of volume {name} left out a copy on {}", map.host_name(host))
        }
        Some(None) => return Ok(()),
    };
    Err(ApiError::new(ErrorKind::Refused, problem)
        .hint(format!("check it first with `holdfast volume check {name}`, which repairs damaged copies")))
}

async fn resolve_volume(cx: Context, name: String, request: ResolveVolume) -> Result<(), ApiError> {
    let map = cx.newest_map().await;
    let volume = cx.find_stored_volume(&name)?;
    let host = cx.find_host(&request.keep)?;
    let differing = Vec::from_iter(map.differing_segments(volume.id));
    if !differing.is_empty() {
        require_check(&cx, &map, &volume, Some(&differing), [host].into_iter())?;
    }
    cx.propose(Command::Volume(VolumeCommand::Resolve { volume: volume.id, host })).await?;
    cx.audit(VolumeAction::Resolved { name, host });
    Ok(())
}

/// Moves a volume to the bin, or deletes it permanently.
async fn delete_volume(cx: Context, name: String, request: DeleteVolume) -> Result<Deleted, ApiError> {
    let volume = cx.find_volume(&name)?.id;
    if !request.force {
        check_unused(&cx, volume, "force").await?;
    }
    let losses = cx.losses_of(&*cx.newest_map().await, Subject::Volume(volume));
    cx.propose_atomically(vec![Context::delete_command(Subject::Volume(volume), request.now)]).await?;
    let deleted = cx.show_deleted(&[volume]).await;
    cx.audit(VolumeAction::Deleted { name, held_by: deleted.holders() });
    Ok(Deleted { losses, ..deleted })
}

/// Compares all copies of a volume. The task's result is a [`holdfast_server::checks::CheckReport`].
async fn check_volume(cx: Context, name: String) -> Result<Task, ApiError> {
    let map = cx.newest_map().await;
    let volume = cx.find_stored_volume(&name)?.id;
    begin_check(&cx, &map, format!("check volume {name}"), TaskWork::Check(volume)).await
}

/// Compares the copies of the segments that `volume resolve` would change.
async fn check_differences(cx: Context, name: String) -> Result<Task, ApiError> {
    let map = cx.newest_map().await;

    let volume = cx.find_stored_volume(&name)?.id;
    let work = TaskWork::CheckSegments(volume, map.differing_segments(volume).collect());
    begin_check(&cx, &map, format!("check the differing segments of volume {name}"), work).await
}

async fn begin_check(cx: &Context, map: &ClusterMap, what: String, work: TaskWork) -> Result<Task, ApiError> {
    let task = cx.new_task(map, what);
    let command = Command::Task(TaskCommand::Begin { task: task.into(), work, now: unix_seconds() });
    let id = cx.propose(command).await?.into_task()?;
    cx.show_new_task(id).await
}

/// Returns the iSCSI sessions that are open according to the map. Their initiators may be about to reconnect.
fn recorded_sessions(map: &ClusterMap, volume: VolumeId, name: &str) -> Vec<Session> {
    let open = map.sessions.iter().filter(|(key, session)| key.volume == volume && !session.ended);
    open.map(|(key, session)| Session {
        protocol: "iscsi".into(),
        initiator: key.initiator().into(),
        of_vm: false,
        volume: Some(name.into()),
        host: session.gateway.host.0,
    })
    .collect()
}

fn sessions_to(volume: &str, reports: &BTreeMap<HostId, HostReport>) -> Vec<Session> {
    let to_it = |s: &&Session| s.volume.as_deref() == Some(volume);
    reports.values().flat_map(|r| &r.sessions).filter(to_it).cloned().collect()
}
