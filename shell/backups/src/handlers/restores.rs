//! Starts a restore in place.

use super::backups::begin_backup_task;
use crate::Description;
use crate::new_object::chosen_disk;
use holdfast_api::backups::RestoreBackup;
use holdfast_api::tasks::Task;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_backup_core::{Disk, Manifest};
use holdfast_cluster::{BackupCommand, ClusterMap, DiskBus, ObjectType, RestoreCommand, Subject, Vm};
use holdfast_director::delegation::check_snapshot;
use holdfast_director::obstacles::missing_disk;
use holdfast_events::BackupAction;
use holdfast_host::events::object_of;
use holdfast_host::request::Context;
use holdfast_host::request::delegation::denied;
use holdfast_host::unix_seconds;
use holdfast_storage::handlers::volumes::check_no_clients;
use holdfast_types::VolumeId;
use holdfast_vms::blueprint::Blueprint;
use holdfast_vms::handlers::snapshots::overwrite_refused;
use holdfast_vms::handlers::vm_refusals::is_running;

fn conflict(what: String, hint: &str) -> ApiError {
    ApiError::new(ErrorKind::Conflict, what).hint(hint)
}

/// Returns the volume if the disk fits into it.
fn fitting(map: &ClusterMap, id: VolumeId, disk: &Disk) -> Result<VolumeId, ApiError> {
    let volume = map.volumes.get(&id).ok_or_else(|| ApiError::not_found(ObjectType::Volume, &disk.name))?;
    let name = &volume.name;
    if volume.size < disk.size {
        return Err(conflict(
            format!("volume {name} is smaller than the backup's {} bytes", disk.size),
            "resize it first",
        ));
    }
    Ok(volume.id)
}

/// Returns the volume from which a disk was backed up, or its restored successor, unless another VM has it now.
fn original(map: &ClusterMap, description: &Description, position: u16) -> Option<VolumeId> {
    let identity = description.identities.get(usize::from(position))?;
    let vm = description.vm.as_ref().and_then(|blueprint| map.vms.values().find(|vm| blueprint.is_of(vm)));
    vm.and_then(|vm| map.identified_disk(vm, identity)).or_else(|| {
        let id = map
            .volumes
            .values()
            .find(|it| !it.is_hidden() && map.disk_identity(None, it.id) == *identity)?
            .id;
        let is_attached = map.vms.values().any(|vm| vm.spec.volumes().any(|its| its == id));
        (description.vm.is_none() || !is_attached).then_some(id)
    })
}

/// Fails unless the VM would start with the firmware under which the backup's disks were written.
fn check_firmware(host: &Context, blueprint: &Blueprint, vm: &Vm) -> Result<(), ApiError> {
    let mut states = Vec::new();
    let mut command = vec![format!("holdfast vm set {}", vm.name)];
    for (setting, option, was_on) in blueprint.other_firmware_than(vm) {
        let (state, prefix) = if was_on { ("on", "") } else { ("off", "no-") };
        states.push(format!("{setting} {state}"));
        command.push(format!("--{prefix}{option}"));
    }
    if states.is_empty() {
        return Ok(());
    }
    Err(conflict(
        format!("the backup was made with {}, unlike virtual machine {} now", states.join(" and "), vm.name),
        &format!(
            "run `{}` first, or {}",
            command.join(" "),
            host.admins_step("restore it as a new virtual machine")
        ),
    ))
}

/// Returns the bus that each overwritten disk had in the backup. A single disk keeps its bus, as in a rollback.
fn buses(manifest: &Manifest, subject: Subject, volumes: &[(VolumeId, u16)]) -> Vec<(VolumeId, DiskBus)> {
    let blueprint = serde_json::from_str::<Description>(&manifest.description).ok().and_then(|it| it.vm);
    let (Subject::Vm(_), Some(blueprint)) = (subject, blueprint) else { return Vec::new() };
    volumes.iter().filter_map(|&(volume, position)| Some((volume, blueprint.bus(position)?))).collect()
}

/// Returns the object to overwrite, and its volumes with the positions of their disks in the backup.
///
/// The description is the backup's record of its VM or volume, and the blueprint is the VM's configuration in it.
/// `fitting` checks that a volume can take a disk of the backup.
fn overwritten(
    host: &Context,
    map: &ClusterMap,
    manifest: &Manifest,
    request: &RestoreBackup,
) -> Result<(Subject, Vec<(VolumeId, u16)>), ApiError> {
    const INSTEAD: &str = "restore it as a new object, or restore single disks with `disk` and `name`";
    let instead = host.admins_step(INSTEAD);
    let unknown = || conflict("this version cannot read the backup's description".into(), &instead);
    let single_disk = chosen_disk(manifest, request)?;

    // A single disk can be restored even if the description is unreadable.
    let description = serde_json::from_str::<Description>(&manifest.description).ok();
    let description =
        description.or_else(|| single_disk.map(|_| Description::default())).ok_or_else(unknown)?;

    if description.image.is_some() && single_disk.is_none() {
        let hint = host.admins_step("restore it under another name, or delete the image first");
        return Err(conflict("an image never changes, so no backup can overwrite it".into(), &hint));
    }

    // The backup of a volume, or one chosen disk of a VM, overwrites a single volume.
    let Some(blueprint) = description.vm.as_ref().filter(|_| single_disk.is_none()) else {
        let position = single_disk.unwrap_or(0);
        let disk = manifest.disks.get(usize::from(position)).ok_or_else(unknown)?;
        let volume = match &request.name {
            Some(name) => {
                map.volume_named(name).ok_or_else(|| ApiError::not_found(ObjectType::Volume, name))?.id
            }
            None => original(map, &description, position).ok_or_else(|| {
                conflict(
                    format!("the original of {} is deleted, or belongs to another machine", disk.name),
                    &host.admins_step(
                        "restore it as a new volume, or name the volume to overwrite with `name`",
                    ),
                )
            })?,
        };
        return Ok((Subject::Volume(volume), vec![(fitting(map, volume, disk)?, position)]));
    };

    // Otherwise the whole VM is overwritten. It must be the VM that was backed up, even if it was renamed.
    let same = map.vms.values().find(|vm| blueprint.is_of(vm)).map(|vm| &vm.name);
    let name = request.name.as_ref().or(same).unwrap_or(&description.name);
    let vm = map.vm_named(name).ok_or_else(|| ApiError::not_found(ObjectType::Vm, name))?;
    if !blueprint.is_of(vm) {
        return Err(conflict(
            format!("the backup is of another virtual machine than the present {name}"),
            &instead,
        ));
    }
    check_firmware(host, blueprint, vm)?;
    if vm.run.is_some() {
        return Err(is_running(name));
    }

    // Pair each disk of the backup with the volume from which it was made.
    let pair = |(disk, position): (&Disk, u16)| {
        let identity = description.identities.get(usize::from(position)).ok_or_else(unknown)?;
        let volume = map.identified_disk(vm, identity).ok_or_else(|| {
            let what = format!("virtual machine {name} no longer has the disk that was {}", disk.name);
            match missing_disk(map, vm, identity) {
                Some(former) => conflict(
                    format!("{what}: {}", former.state),
                    &format!("{}; or {INSTEAD}", host.admins_step(&former.advice)),
                ),
                None => conflict(what, &instead),
            }
        })?;
        Ok((fitting(map, volume, disk)?, position))
    };
    Ok((Subject::Vm(vm.id), manifest.disks.iter().zip(0..).map(pair).collect::<Result<_, ApiError>>()?))
}

/// Starts the task that overwrites the disks of an existing VM or volume with a backup. A damaged backup needs
/// `accept_loss`, and volumes with clients need `force`.
pub(super) async fn restore_in_place(
    cx: &Context,
    target: String,
    backup: String,
    manifest: &Manifest,
    request: RestoreBackup,
) -> Result<Task, ApiError> {
    if request.new_identity
        || request.pool.is_some()
        || request.copies.is_some()
        || request.network.is_some()
        || !request.networks.is_empty()
    {
        return Err(ApiError::new(ErrorKind::Invalid, "a restore in place changes only the disks")
            .hint("omit `pool`, `copies`, `network` and `new_identity`"));
    }

    let map = cx.newest_map().await;
    let (subject, volumes) = overwritten(cx, &map, manifest, &request)?;
    // A restored successor of the backup's VM may have appeared since the request was admitted.
    cx.require(&map, (ObjectType::Backup, &backup), |reach| reach.has(subject))?;
    check_snapshot(&map, &cx.caller().rights, subject).map_err(denied)?;

    let ids: Vec<VolumeId> = volumes.iter().map(|(volume, _)| *volume).collect();
    let is_damaged = map
        .backup_damage(&target)
        .is_some_and(|it| it.affected.contains(&backup) || it.differing.contains(&backup));
    if is_damaged
        && !request.accept_loss
        && let Some(warning) = map.backup_warning(&target, &backup)
    {
        return Err(conflict(
            format!("backup {backup:.8} {warning}"),
            &format!(
                "choose another backup, use `accept_loss`, or {}",
                cx.admins_step("restore it as a new object")
            ),
        ));
    }
    if !request.force {
        check_no_clients(cx, &map, &ids, "force").await?;
    }

    let work = format!("restore backup {backup:.8} into {}", map.describe(subject));
    let task = cx.new_task(&map, work.clone()).into();
    let accept_loss = request.accept_loss;
    let now = unix_seconds();
    let buses = buses(manifest, subject, &volumes);
    let command = RestoreCommand::InPlace { target, backup, subject, volumes, buses, accept_loss, task, now };

    let task = match begin_backup_task(cx, BackupCommand::Restoring(command)).await {
        Ok(task) => task,
        Err(error) => return Err(overwrite_refused(cx, subject, error).await),
    };
    cx.audit(BackupAction::Restoring { to: object_of(&map, subject), task: task.id, work });

    let kept = map
        .volumes_of(subject)
        .into_iter()
        .filter(|id| !ids.contains(id))
        .filter_map(|id| map.export_name(id));
    let warnings =
        kept.map(|disk| format!("Disk {disk} is not in the backup, and keeps its data.")).collect();
    Ok(Task { warnings, ..task })
}
