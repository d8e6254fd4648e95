//! Creates clones of volumes, VMs and images (docs/design/snapshots.md#clones).

use super::cloud_init::{IN_NEW_VM, check_one_login, first_boot};
use super::snapshots::{Purpose, find_whole_snapshot};
use crate::blueprint::Blueprint;
use crate::snapshots::queries::lost_blocks_warning;
use crate::snapshots::take;
use crate::snapshots::{image_snapshot, take_image_snapshot};
use holdfast_api::ApiError;
use holdfast_api::snapshots::{CloneVm, CreateClone, SubjectType};
use holdfast_api::tasks::Task;
use holdfast_api::volumes::Volume;
use holdfast_cluster::{
    ClusterMap, Command, CommandError, DiskContent, Labels, NewClone, NewDisk, NewVm, ObjectType,
    SnapshotCommand, Subject, TaskCommand, TaskWork, Vm, VmCommand,
};
use holdfast_director::divergence::Copying;
use holdfast_director::outlook::rule_conflicts;
use holdfast_events::{VmEvent, VolumeAction};
use holdfast_host::rejection::{TypedResult, rejected};
use holdfast_host::request::Context;
use holdfast_host::request::find::find_subject;
use holdfast_host::tasks::worker::deleted;
use holdfast_host::{unix_seconds, view};
use holdfast_types::{DiskRole, SnapshotId, SnapshotKind, VolumeId};

/// Says what a clone keeps of its original although it should not, and what it does not get.
fn inheritance_warnings(original: &Vm, clone: &Vm) -> Vec<String> {
    let Vm { name, spec, .. } = clone;
    let mut warnings = Vec::new();

    if clone.seed().is_none() {
        let (identity, remedy) = if spec.settings.windows {
            ("computer name and SID", "run `sysprep /generalize` in the clone")
        } else {
            (
                "host name, SSH host keys and machine ID, so both may get the same DHCP address",
                "empty /etc/machine-id in the clone, remove /var/lib/dbus/machine-id, renew the name and the keys, and reboot it",
            )
        };
        warnings.push(format!(
            "{name} has no cloud-init data. Its guest keeps the original's {identity}. Before both run on one network, {remedy}."
        ));
    }

    if !original.has_narrow_reach && clone.has_narrow_reach && spec.uses_user_network() {
        warnings.push(format!(
            "Unlike its original, {name} reaches only the private ranges that `holdfast network show user` lists."
        ));
    }
    warnings
}

/// Returns the export with the seed of a VM's snapshot. A nameless snapshot has no export, but was taken just now, so its
/// volume stands in for it.
fn seed_among(map: &ClusterMap, parts: &[SnapshotId]) -> Option<VolumeId> {
    parts.iter().find_map(|part| {
        let snapshot = map.snapshot(*part)?;
        let export = if snapshot.is_listed() { part.export_id() } else { part.volume };
        (snapshot.attachment?.role == DiskRole::Seed).then_some(export)
    })
}

/// Returns the named snapshot, or takes one of the current state. The latter disappears with its last clone.
async fn origin(
    cx: &Context,
    map: &ClusterMap,
    subject: Subject,
    request: &CreateClone,
) -> Result<Vec<SnapshotId>, ApiError> {
    let (what, is_taken) = match subject {
        Subject::Volume(_) => (ObjectType::Volume, map.volume_named(&request.name).is_some()),
        Subject::Vm(_) => (ObjectType::Vm, map.vm_named(&request.name).is_some()),
        Subject::Image(_) => (ObjectType::Image, map.images.contains_key(&request.name)),
    };
    if is_taken {
        return Err(rejected(CommandError::NameTaken { what, name: request.name.clone() }));
    }
    match &request.snapshot {
        Some(name) => find_whole_snapshot(cx, map, subject, name, (Purpose::Clone, request.partial)),
        None => take(&cx.shared, subject, String::new(), SnapshotKind::Origin).await,
    }
}

/// Deletes the snapshot that [`origin`] took for a clone that failed. It stays if it has a clone after all.
async fn release_origin(cx: &Context, request: &CreateClone, snapshots: Vec<SnapshotId>) {
    if request.snapshot.is_none() {
        // Ignore the error, because the leader deletes an unused origin later.
        let _ = cx.propose(Command::Snapshot(SnapshotCommand::Delete { snapshots })).await;
    }
}

pub(super) async fn clone_volume(
    cx: Context,
    name: String,
    request: CreateClone,
) -> Result<Volume, ApiError> {
    let map = cx.newest_map().await;
    let origin = origin(&cx, &map, find_subject(&map, SubjectType::Volume, &name)?, &request).await?;
    let origin = *origin.first().ok_or_else(deleted)?;
    let now = unix_seconds();
    let command = match request.copies {
        // Use the older command, which also works before the cluster's format is raised.
        None => SnapshotCommand::Clone { origin, name: request.name.clone(), now },
        copies => {
            SnapshotCommand::CreateClone(NewClone { origin, name: request.name.clone(), now, copies }.into())
        }
    };
    let created = cx.propose(Command::Snapshot(command)).await;
    if created.is_err() {
        release_origin(&cx, &request, vec![origin]).await;
    }
    let id = created?.into_volume()?;
    cx.audit(VolumeAction::Cloned { name: request.name.clone(), origin: name.to_owned() });
    let map = cx.newest_map().await;
    map.volumes.get(&id).map(|volume| view::volume(&map, volume)).ok_or_else(deleted)
}

pub(super) async fn clone_vm(cx: Context, name: String, request: CloneVm) -> Result<Task, ApiError> {
    let map = cx.newest_map().await;
    let vm = cx.find_vm(&map, &name)?;
    request.cloud_init.iter().try_for_each(|given| check_one_login(given, IN_NEW_VM))?;
    let origins = origin(&cx, &map, Subject::Vm(vm.id), &request.clone).await?;
    let created = create_vm_from(&cx, vm, &origins, &request).await;
    if created.is_err() {
        release_origin(&cx, &request.clone, origins).await;
    }
    created
}

/// Starts the task that creates a clone of `vm`. `origins` has the snapshot from which each disk is cloned. The
/// blueprint is the VM's configuration for those snapshots.
async fn create_vm_from(
    cx: &Context,
    vm: &Vm,
    origins: &[SnapshotId],
    CloneVm { clone: request, cloud_init, tags }: &CloneVm,
) -> Result<Task, ApiError> {
    let map = cx.newest_map().await;
    let name = &vm.name;

    let source = |origin: &SnapshotId| {
        let size = map.snapshot(*origin).ok_or_else(deleted)?.size;
        let copies = map.copies_of_clone(origin.volume, request.copies).map_err(rejected)?;
        let pool = map.volumes[&origin.volume].pool.clone();
        Ok(NewDisk { size, pool, copies, content: Some(DiskContent::Clone(*origin)), ..NewDisk::default() })
    };
    let sources: Vec<NewDisk> = origins.iter().map(source).collect::<Result<_, ApiError>>()?;

    let blueprint = Blueprint::of(&map, vm, origins).ok_or_else(deleted)?;
    let network = blueprint.interfaces.first().map(|first| first.network.as_str());
    let given = cloud_init.clone().map(|given| first_boot(given, network, IN_NEW_VM)).transpose()?;

    // The VM may have started between the request and its snapshot.
    let current = map.vms.get(&vm.id).ok_or_else(deleted)?;
    let taken = origins.first().and_then(|id| map.snapshot(*id)).ok_or_else(deleted)?;
    let has_run = current.ran_before(taken.generation.version());
    let unapplied = super::cloud_init::unapplied(cx, seed_among(&map, origins).filter(|_| !has_run)).await?;
    let new = blueprint.new_clone(&map, &request.name, sources, given, unapplied)?;

    let what = format!("clone virtual machine {name} as {}", request.name);
    let labels = Labels { tags: tags.iter().cloned().collect(), ..Labels::default() }.into();
    let new = NewVm { task: Some(cx.new_task(&map, what).into()), labels, ..new };
    let created = cx.propose(Command::Vm(VmCommand::Create(new.into()))).await?;
    let task = cx.show_creation_task(created).await;
    cx.audit(VmEvent::Cloned { origin: name.to_owned() }.of(&request.name));

    let after = cx.newest_map().await;
    let mut warnings = Vec::new();
    if let Some(clone) = after.vm_named(&request.name) {
        warnings.extend(rule_conflicts(&after, clone));
        warnings.extend(inheritance_warnings(current, clone));
        warnings.extend(Copying::Clone.warning(&map, current, &clone.name));
    }
    warnings.extend(lost_blocks_warning(&cx.shared, &map, origins).await);
    Ok(Task { warnings, ..task? })
}

/// Returns the snapshot from which an image's volume is cloned, and takes it at the first use. A dry run takes none.
pub(super) async fn image_origin(cx: &Context, volume: VolumeId) -> Result<Option<SnapshotId>, ApiError> {
    match image_snapshot(&*cx.newest_map().await, volume) {
        None if !cx.caller().dry_run => take_image_snapshot(&cx.shared, volume).await.map(Some),
        found => Ok(found),
    }
}

pub(super) async fn flatten_volume(cx: Context, name: String) -> Result<Task, ApiError> {
    let map = cx.newest_map().await;
    let volume =
        *map.volumes_of(find_subject(&map, SubjectType::Volume, &name)?).first().ok_or_else(deleted)?;
    map.segments_to_flatten(volume).map_err(rejected)?;
    let task = cx.new_task(&map, format!("flatten volume {name}"));
    let work = TaskWork::Flatten(volume);
    let command = Command::Task(TaskCommand::Begin { task: task.into(), work, now: unix_seconds() });
    let id = cx.propose(command).await?.into_task()?;
    cx.audit(VolumeAction::Flattening { name });
    cx.show_new_task(id).await
}
