//! API handlers for snapshots and their schedules.

use super::clones::{clone_vm, clone_volume, flatten_volume};
use super::vm_refusals::{is_running, require_fit};
use super::vms::restarts_blocked_by;
use crate::snapshots::rollback::check_before_stop;
use crate::snapshots::{queries, take_new, timed_name};
use holdfast_api::bin::Deleted;
use holdfast_api::snapshots::{
    self as api, CLONE_VM, CLONE_VOLUME, CreateSnapshot, Endpoints, FLATTEN_VOLUME, Rollback, SnapshotList,
    SnapshotQuery, SpaceUsage, SubjectType,
};
use holdfast_api::tasks::Task;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{
    ClusterMap, Command, Holders, LeftOut, NewSnapshot, SingleCommand, SnapshotCommand, Subject,
};
use holdfast_director::delegation::check_snapshot;
use holdfast_director::fit::Demand;
use holdfast_director::obstacles::running_user;
use holdfast_director::outlook::former_disk;
use holdfast_director::vm_requests::map_after;
use holdfast_events::{PowerRequest, SnapshotAction, VmEvent};
use holdfast_host::events::object_of;
use holdfast_host::rejection::{TypedResult, rejected, unexpected_result};
use holdfast_host::request::delegation::denied;
use holdfast_host::request::deletions::api_holders;
use holdfast_host::request::find::find_subject;
use holdfast_host::request::{Context, Routes};
use holdfast_host::unix_seconds;
use holdfast_host::view::schedules::{api_schedule, cluster_schedule, subject_type};
use holdfast_procedures::snapshot::run_of;
use holdfast_storage::handlers::volumes::check_no_clients;
use holdfast_types::{DiskRole, SnapshotId, SnapshotKind, VolumeId};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::timeout;

/// Time after which snapshots are listed without their sizes.
pub(super) const USAGE_TIMEOUT: Duration = Duration::from_secs(20);
const SILENT_HOST_HINT: &str =
    "try again when that host answers, after the failover, or after `holdfast host confirm-off`";

pub(super) fn routes(routes: Routes) -> Routes {
    let add = |routes: Routes, of: SubjectType| {
        let Endpoints { list, create, delete, rollback, schedule, unschedule } = of.endpoints();
        routes
            .on(list, move |ask| snapshots(ask.host, of, ask.path, ask.query))
            .on(create, move |ask| create_snapshot(ask.host, of, ask.path, ask.body))
            .on(delete, move |ask| delete_snapshot(ask.host, of, ask.path.0, ask.path.1))
            .on(rollback, move |ask| roll_back(ask.host, of, ask.path.0, ask.path.1, ask.body))
            .on(schedule, move |ask| schedule_snapshots(ask.host, of, ask.path, Some(ask.body)))
            .on(unschedule, move |ask| async move {
                schedule_snapshots(ask.host, of, ask.path, None).await.map(drop)
            })
    };
    [SubjectType::Volume, SubjectType::Vm]
        .into_iter()
        .fold(routes, add)
        .on(&CLONE_VOLUME, |ask| clone_volume(ask.host, ask.path, ask.body))
        .on(&FLATTEN_VOLUME, |ask| flatten_volume(ask.host, ask.path))
        .on(&CLONE_VM, |ask| clone_vm(ask.host, ask.path, ask.body))
}

/// The operation for which a snapshot is looked up.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Clone,
    Rollback,
}

/// Returns the IDs of a named snapshot, one for each volume that it includes.
pub(super) fn find_snapshot(
    map: &ClusterMap,
    subject: Subject,
    name: &str,
) -> Result<Vec<SnapshotId>, ApiError> {
    let found = map.snapshots_of(subject).into_iter().find(|(snapshot, _)| snapshot.name == name);
    found.map(|(_, ids)| ids).ok_or_else(|| {
        let command = subject_type(subject).command();
        let owner = map.name_of(subject).unwrap_or_default();
        ApiError::new(ErrorKind::NotFound, format!("{} has no snapshot {name:?}", map.describe(subject)))
            .hint(format!("list them with `holdfast {command} snapshot ls {owner}`"))
    })
}

/// Returns the name of a volume, or `~ID` if it no longer exists.
fn volume_name(map: &ClusterMap, volume: VolumeId) -> String {
    map.export_name(volume).unwrap_or_else(|| format!("~{}", volume.0))
}

/// Works like [`find_snapshot`], but never leaves out a disk unless `partial` allows it. A clone can use a disk that
/// was detached since. A rollback cannot, because the volume may have other users now.
///
/// Returns the IDs of the snapshot's parts, one for each disk.
pub(super) fn find_whole_snapshot(
    host: &Context,
    map: &ClusterMap,
    subject: Subject,
    name: &str,
    (purpose, partial): (Purpose, bool),
) -> Result<Vec<SnapshotId>, ApiError> {
    let mut ids = find_snapshot(map, subject, name)?;
    let Subject::Vm(vm) = subject else { return Ok(ids) };

    let mut faults = Vec::new();
    let mut remedies = Vec::new();
    for left_out in map.left_out(subject, &ids) {
        match left_out {
            LeftOut::Detached(_) if purpose == Purpose::Clone => {}
            LeftOut::Detached(volume) => {
                ids.retain(|id| id.volume != volume);
                let disk = map
                    .vms
                    .get(&vm)
                    .and_then(|vm| former_disk(map, vm, volume))
                    .ok_or_else(unexpected_result)?;
                faults.push(disk.state);
                remedies.push(disk.advice);
            }
            LeftOut::Deleted(volume) => {
                faults.push(format!("its part on disk {} was deleted", volume_name(map, volume)))
            }
        }
    }

    // Even with `partial`, at least one disk must remain.
    let may_use_rest = partial && !ids.is_empty();
    if faults.is_empty() || may_use_rest {
        return Ok(ids);
    }

    let what = format!(
        "snapshot {name} of {} cannot be used whole: {}",
        map.describe(subject),
        faults.join(", and ")
    );
    let other_way = match purpose {
        Purpose::Clone => "use `partial` to clone the other disks, or use another snapshot",
        Purpose::Rollback if ids.is_empty() => &host.admins_step("clone the snapshot"),
        Purpose::Rollback => "use `partial` to roll back only the other disks",
    };
    // A deleted part has no remedy, so the snapshot cannot become whole again.
    let hint = match remedies.len() == faults.len() {
        true => format!("{}; or {other_way}", host.admins_step(&remedies.join("; "))),
        false => other_way.into(),
    };
    Err(ApiError::new(ErrorKind::Conflict, what).hint(hint))
}

/// Lists the snapshots of a VM or a volume. A VM's snapshot has one ID for each disk. `usage` has the space of each ID, if
/// it was measured.
fn list(
    map: &ClusterMap,
    subject: Subject,
    usage: Option<&BTreeMap<SnapshotId, SpaceUsage>>,
) -> SnapshotList {
    let sum = |ids: &[SnapshotId]| {
        let add = |a: SpaceUsage, b: &SpaceUsage| SpaceUsage {
            total: a.total + b.total,
            exclusive: a.exclusive + b.exclusive,
            shared: a.shared + b.shared,
        };
        usage.map(|usage| ids.iter().filter_map(|id| usage.get(id)).fold(SpaceUsage::default(), add))
    };

    let volumes = map.volumes_with_snapshots_of(subject);
    let left_out = |ids: &[SnapshotId], is_wanted: fn(&LeftOut) -> bool| {
        let name = |(LeftOut::Detached(volume) | LeftOut::Deleted(volume))| volume_name(map, volume);
        map.left_out(subject, ids).into_iter().filter(is_wanted).map(name).collect()
    };

    // Collect the names of the clones of each snapshot.
    let mut clones: BTreeMap<SnapshotId, Vec<String>> = BTreeMap::new();
    for (clone, origin) in map.clones().filter(|(_, origin)| volumes.contains(&origin.volume)) {
        clones.entry(origin).or_default().extend(map.export_name(clone));
    }

    let items = map.snapshots_of(subject).into_iter().map(|(snapshot, ids)| api::Snapshot {
        name: snapshot.name.clone(),
        description: snapshot.description.clone(),
        kind: match snapshot.kind {
            SnapshotKind::Manual | SnapshotKind::Origin => api::SnapshotKind::Manual,
            SnapshotKind::Scheduled => api::SnapshotKind::Scheduled,
            SnapshotKind::Rollback => api::SnapshotKind::Rollback,
            SnapshotKind::Backup => api::SnapshotKind::Backup,
        },
        created_ms: snapshot.created.as_millis(),
        volumes: ids.iter().filter_map(|id| map.export_name(id.volume)).collect(),
        detached: left_out(&ids, |disk| matches!(disk, LeftOut::Detached(_))),
        missing: left_out(&ids, |disk| matches!(disk, LeftOut::Deleted(_))),
        added: added_disks(map, subject, &ids),
        is_only_undo: map
            .content_before_overwrite(ids.iter().map(|id| id.volume))
            .is_some_and(|id| ids.contains(&id)),
        frozen: snapshot.was_frozen,
        doubtful: ids.iter().filter_map(|id| map.snapshot(*id)).any(|snapshot| snapshot.is_doubtful),
        reads_origin: ids.iter().any(|id| map.origin_at(*id).is_some()),
        clones: ids.iter().filter_map(|id| clones.get(id)).flatten().cloned().collect(),
        usage: sum(&ids),
    });

    // The current data of a volume is measured under a special snapshot ID.
    let live: Vec<_> = map.volumes_of(subject).into_iter().map(SnapshotId::live).collect();
    let schedule = map.snapshot_schedules.get(&subject).map(|schedule| api_schedule(schedule));
    SnapshotList { items: items.collect(), current: sum(&live), schedule }
}

/// Returns the names of the disks that a VM has got since its snapshot with these parts.
fn added_disks(map: &ClusterMap, subject: Subject, parts: &[SnapshotId]) -> Vec<String> {
    let Subject::Vm(vm) = subject else { return Vec::new() };
    let left_out = map.left_out(subject, parts);
    let has_lost_part =
        |id| left_out.iter().any(|it| matches!(it, LeftOut::Deleted(volume) if *volume == id));
    let is_added = |id: &VolumeId| parts.iter().all(|part| part.volume != *id) && !has_lost_part(*id);

    let disks =
        map.vms.get(&vm).into_iter().flat_map(|vm| &vm.spec.disks).filter(|disk| disk.role == DiskRole::Disk);
    disks.map(|disk| disk.volume).filter(is_added).map(|volume| volume_name(map, volume)).collect()
}

async fn snapshots(
    cx: Context,
    of: SubjectType,
    name: String,
    query: SnapshotQuery,
) -> Result<SnapshotList, ApiError> {
    let map = cx.newest_map().await;
    let subject = find_subject(&map, of, &name)?;
    let usage = match query.sizes {
        true => {
            timeout(USAGE_TIMEOUT, queries::usage(&cx.shared, &map, &map.volumes_with_snapshots_of(subject)))
                .await
                .ok()
        }
        false => None,
    };
    Ok(list(&map, subject, usage.flatten().as_ref()))
}

/// Takes a snapshot, and returns when it is complete.
pub async fn create_snapshot(
    cx: Context,
    of: SubjectType,
    name: String,
    request: CreateSnapshot,
) -> Result<api::Snapshot, ApiError> {
    let request = request.normalized();
    let attempt = || try_snapshot(&cx, of, &name, request.clone());
    holdfast_host::request::races::Race::ForName { is_given: request.name.is_some() }.run(attempt).await
}

async fn try_snapshot(
    cx: &Context,
    of: SubjectType,
    name: &str,
    request: CreateSnapshot,
) -> Result<api::Snapshot, ApiError> {
    let map = cx.newest_map().await;
    let subject = find_subject(&map, of, name)?;
    let CreateSnapshot { name, description } = request;
    let name = name.unwrap_or_else(|| timed_name(&map, subject, ""));
    let kind = SnapshotKind::Manual;
    let now = unix_seconds();
    check_snapshot(&map, &cx.caller().rights, subject).map_err(denied)?;
    cx.confirm_caller().await?;

    // The second check of the share must run even if the client goes away.
    let new = NewSnapshot { subject, name: name.clone(), description, kind, now };
    tokio::spawn(take_within_share(cx.clone(), new)).await.map_err(|_| unexpected_result())??;

    cx.audit(SnapshotAction::Taken { of: object_of(&map, subject), name: name.clone() });
    let all = list(&cx.shared.map(), subject, None).items;
    all.into_iter().find(|snapshot| snapshot.name == name).ok_or_else(unexpected_result)
}

/// Takes a snapshot, and deletes it again if parallel requests have used up the caller's share meanwhile.
async fn take_within_share(cx: Context, new: NewSnapshot) -> Result<(), ApiError> {
    let subject = new.subject;
    let snapshots = take_new(&cx.shared, new).await?;
    if !cx.is_delegate() {
        return Ok(());
    }

    let delete = SnapshotCommand::Delete { snapshots };
    let without_it = map_after(&cx.shared.map(), &[SingleCommand::Snapshot(delete.clone())]);
    let verdict = check_snapshot(&without_it.map_err(rejected)?, &cx.caller().rights, subject);
    if verdict.is_err() {
        cx.propose(Command::Snapshot(delete)).await?;
    }
    verdict.map_err(denied)
}

async fn delete_snapshot(
    cx: Context,
    of: SubjectType,
    name: String,
    snapshot: String,
) -> Result<Deleted, ApiError> {
    let map = cx.newest_map().await;
    let subject = find_subject(&map, of, &name)?;
    let snapshots = find_snapshot(&map, subject, &snapshot)?;
    cx.propose(Command::Snapshot(SnapshotCommand::Delete { snapshots: snapshots.clone() })).await?;
    let after = cx.newest_map().await;
    let held_by = api_holders(&after, &Holders::new(&after).of_snapshots(snapshots));
    let deleted = Deleted { held_by, ..Deleted::default() };
    cx.audit(SnapshotAction::Deleted {
        of: object_of(&map, subject),
        name: snapshot,
        held_by: deleted.holders(),
    });
    Ok(deleted)
}

async fn roll_back(
    cx: Context,
    of: SubjectType,
    name: String,
    snapshot: String,
    request: Rollback,
) -> Result<Task, ApiError> {
    // Continue even if the client goes away, so that a VM which was stopped for this is started again.
    let begun = tokio::spawn(async move {
        let subject = find_subject(&*cx.newest_map().await, of, &name)?;
        begin_rollback(&cx, subject, &snapshot, request).await
    });
    begun.await.map_err(|_| unexpected_result())?
}

/// Sets the schedule, or removes it.
async fn schedule_snapshots(
    cx: Context,
    of: SubjectType,
    name: String,
    schedule: Option<api::Schedule>,
) -> Result<api::ScheduleChange, ApiError> {
    let map = cx.newest_map().await;
    let subject = find_subject(&map, of, &name)?;
    let is_set = schedule.is_some();
    let schedule = schedule.map(cluster_schedule).transpose()?;
    cx.propose(Command::Snapshot(SnapshotCommand::SetSchedule { subject, schedule: schedule.clone() }))
        .await?;
    let beyond = schedule.map(|new| map.snapshots_beyond(subject, &new)).filter(|count| *count > 0);
    let loss =
        beyond.map(|count| format!("The schedule will delete {count} of the existing snapshots of {name}."));
    cx.audit(SnapshotAction::Scheduled { of: of.named(&name), is_set });
    Ok(api::ScheduleChange { losses: loss.into_iter().collect() })
}

/// Starts the task that rolls a VM or a volume back to the snapshot `name`. With `request.restart`, a running VM is
/// stopped first and started afterwards.
pub async fn begin_rollback(
    cx: &Context,
    subject: Subject,
    name: &str,
    request: Rollback,
) -> Result<Task, ApiError> {
    let map = cx.newest_map().await;
    let snapshots = find_whole_snapshot(cx, &map, subject, name, (Purpose::Rollback, request.partial))?;
    check_snapshot(&map, &cx.caller().rights, subject).map_err(denied)?;

    let what = format!("roll {} back to snapshot {name}", map.describe(subject));
    let task = cx.new_task(&map, what).into();
    let volumes: Vec<_> = snapshots.iter().map(|id| id.volume).collect();
    let mut stopping = None;

    // Check who uses the volumes. `run_of` returns the running process of a VM, with its host.
    match (subject, run_of(&map, subject)) {
        (_, Some(run)) if !map.is_responsive(run.host) => {
            let what = format!(
                "{} is down, so {} cannot be stopped",
                map.host_name(run.host),
                map.describe(subject)
            );
            return Err(ApiError::new(ErrorKind::Conflict, what).hint(SILENT_HOST_HINT));
        }
        (Subject::Vm(_), Some(_)) if !request.restart => {
            let what = format!("{} is running", map.describe(subject));
            return Err(ApiError::new(ErrorKind::Conflict, what).hint("shut it down first, or use `restart`"));
        }
        (Subject::Vm(vm), Some(_)) => {
            if !cx.caller().dry_run {
                // The check must delete its snapshot even if the client goes away.
                let check = tokio::spawn(check_before_stop(cx.shared.clone(), subject, snapshots.clone()));
                check.await.map_err(|_| unexpected_result())??;
            }
            stopping = map.vms.get(&vm);
            if let Some(vm) = stopping {
                require_fit(&*cx.newest_map().await, Demand::Restart(&[&**vm]))?;
            }
        }
        _ if request.force => {}
        (Subject::Volume(volume), _) if map.writers.get(&volume).is_some_and(|w| w.process.is_some()) => {
            // Leave the refusal to the control plane, which names the VM that uses the volume.
        }
        _ => check_no_clients(cx, &map, &volumes, "force").await?,
    }

    let now = unix_seconds();
    let added = added_disks(&map, subject, &snapshots);
    let lost = queries::lost_blocks_warning(&cx.shared, &map, &snapshots).await;
    let begin = match stopping {
        Some(vm) => SnapshotCommand::StopAndRollBack { vm: vm.id, snapshots, task, now },
        None => SnapshotCommand::Rollback { subject, snapshots, task, now },
    };
    let task = match cx.propose(Command::Snapshot(begin)).await {
        Ok(result) => result.into_task()?,
        Err(error) => return Err(overwrite_refused(cx, subject, error).await),
    };

    if let Some(vm) = stopping {
        cx.audit(VmEvent::PowerRequested { request: PowerRequest::Stop }.of(&vm.name));
    }
    cx.audit(SnapshotAction::RollingBack { of: object_of(&map, subject), name: name.to_owned() });

    let shown = cx.show_new_task(task).await?;
    let after = cx.newest_map().await;
    let mut warnings = restarts_blocked_by(cx, &map, &after, None);
    warnings.extend(
        added.iter().map(|disk| format!("Disk {disk} is newer than the snapshot, and keeps its data.")),
    );
    warnings.extend(lost);
    Ok(Task { warnings, ..shown })
}

/// Explains a failed proposal to overwrite the subject's volumes. A VM may have started since the request's checks.
pub async fn overwrite_refused(cx: &Context, subject: Subject, error: ApiError) -> ApiError {
    // The usual advice for a used volume is to detach it, which would take the disk from its guest.
    if &*error.code != "volume-used" {
        return error;
    }
    let map = cx.newest_map().await;
    match (subject, running_user(&map, subject)) {
        (Subject::Vm(_), Some(vm)) => is_running(&vm.name),
        (_, Some(vm)) => error.hint(format!("shut {} down first", vm.name)),
        (_, None) => error.hint("try again when it is no longer in use"),
    }
}
