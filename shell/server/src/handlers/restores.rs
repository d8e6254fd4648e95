//! Selects the disks of a restore, and starts a restore in place.

use crate::context::Context;
use holdfast_api::backups::RestoreBackup;
use holdfast_api::tasks::Task;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_backup::{Disk, Manifest};
use holdfast_cluster::{BackupCommand, ClusterMap, ObjectType, RestoreCommand, Subject};
use holdfast_control::backups::Description;
use holdfast_control::events::object_of;
use holdfast_control::unix_seconds;
use holdfast_events::BackupAction;
use holdfast_types::VolumeId;

/// Returns the position of the only disk that the request wants, if it names one.
pub(super) fn chosen_disk(manifest: &Manifest, request: &RestoreBackup) -> Result<Option<u16>, ApiError> {
    let Some(name) = &request.disk else { return Ok(None) };
    let names: Vec<&str> = manifest.disks.iter().map(|disk| disk.name.as_str()).collect();
    names.iter().position(|its| its == name).map(|at| Some(at as u16)).ok_or_else(|| {
        ApiError::new(ErrorKind::NotFound, format!("the backup has no disk {name:?}"))
            .hint(format!("choose one of these: {}", names.join(", ")))
    })
}

fn conflict(what: String, hint: &str) -> ApiError {
    ApiError::new(ErrorKind::Conflict, what).hint(hint)
}

/// Returns the volume `name` if the disk fits into it.
fn fitting(map: &ClusterMap, name: &str, disk: &Disk) -> Result<VolumeId, ApiError> {
    let volume = map.volume_named(name).ok_or_else(|| ApiError::not_found(ObjectType::Volume, name))?;
    if volume.size < disk.size {
        return Err(conflict(
            format!("volume {name} is smaller than the backup's {} bytes", disk.size),
            "resize it first",
        ));
    }
    Ok(volume.id)
}

/// Returns the object to overwrite, and its volumes with the positions of their disks in the backup.
fn overwritten(
    map: &ClusterMap,
    manifest: &Manifest,
    request: &RestoreBackup,
) -> Result<(Subject, Vec<(VolumeId, u16)>), ApiError> {
    const INSTEAD: &str = "restore it as a new object, or restore single disks with --disk and --as";
    let unknown = || conflict("this version cannot read the backup's description".into(), INSTEAD);
    let (name, only) = (&request.name, chosen_disk(manifest, request)?);
    let blueprint = match only {
        Some(_) => None,
        None => serde_json::from_str::<Description>(&manifest.description).map_err(|_| unknown())?.vm,
    };
    let Some(blueprint) = blueprint else {
        let position = only.unwrap_or(0);
        let volume = fitting(map, name, manifest.disks.get(usize::from(position)).ok_or_else(unknown)?)?;
        return Ok((Subject::Volume(volume), vec![(volume, position)]));
    };
    let vm = map.vm_named(name).ok_or_else(|| ApiError::not_found(ObjectType::Vm, name))?;
    if !blueprint.is_of(vm) || !blueprint.has_firmware_of(vm) {
        return Err(conflict(
            format!("virtual machine {name} has another UUID or firmware than the backup"),
            INSTEAD,
        ));
    }
    if vm.run.is_some() {
        return Err(conflict(format!("virtual machine {name} is running"), "shut it down first"));
    }
    let pair = |(disk, position): (&Disk, u16)| {
        if map.volume_named(&disk.name).is_none_or(|volume| vm.spec.volumes().all(|id| id != volume.id)) {
            return Err(conflict(format!("virtual machine {name} has no disk {}", disk.name), INSTEAD));
        }
        Ok((fitting(map, &disk.name, disk)?, position))
    };
    Ok((Subject::Vm(vm.id), manifest.disks.iter().zip(0..).map(pair).collect::<Result<_, _>>()?))
}

impl Context {
    pub(super) async fn restore_in_place(
        &self,
        target: String,
        backup: String,
        manifest: &Manifest,
        request: RestoreBackup,
    ) -> Result<Task, ApiError> {
        if request.new_identity
            || request.pool.is_some()
            || request.copies.is_some()
            || request.network.is_some()
        {
            return Err(ApiError::new(
                ErrorKind::Invalid,
                "a restore in place changes only the content of disks",
            )
            .hint("omit the pool, the copies, the network and the new identity"));
        }
        let map = self.newest_map().await;
        let (subject, volumes) = overwritten(&map, manifest, &request)?;
        let ids: Vec<VolumeId> = volumes.iter().map(|(volume, _)| *volume).collect();
        let unused = self.check_no_clients(&map, &ids, "--as").await;
        unused.map_err(|error| {
            error.hint("stop whatever uses the volume, or restore the backup as a new object")
        })?;
        let work = format!("restore backup {backup:.8} into {}", map.describe(subject));
        let (task, accept_loss, now) =
            (self.new_task(&map, work.clone()).into(), request.accept_loss, unix_seconds());
        let command = RestoreCommand::InPlace { target, backup, subject, volumes, accept_loss, task, now };
        let task = self.begin_backup_task(BackupCommand::Restoring(command)).await?;
        self.audit(BackupAction::Restoring { to: object_of(&map, subject), task: task.id, work });
        Ok(task)
    }
}
