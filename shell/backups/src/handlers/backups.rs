//! API handlers for backups.

mod targets;

use super::backup_policies::change_backups;
use super::restores::restore_in_place;
use crate::new_object::{differences, restored};
use crate::{Repository, begin_command, folders, losses};
use holdfast_api::backup_policies::BackupChange;
use holdfast_api::backups::{
    ACCEPT_BACKUP_LOSS, ADD_BACKUP_TARGET, AddBackupTarget, BACKUP_TARGET, BACKUP_TARGETS, BACKUPS, Backup,
    BackupAttempt, BackupTarget, CHECK_BACKUP_TARGET, CREATE_BACKUP, CreateBackup, DELETE_BACKUP,
    NewBackupTarget, REMOVE_BACKUP_TARGET, RESTORE_BACKUP, RestoreBackup, VERIFY_BACKUP, VerifyBackup,
};
use holdfast_api::list::{List, ListQuery};
use holdfast_api::paths::ID_PREFIX;
use holdfast_api::tasks::Task;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{
    Attempt, BackupCommand, BackupJob, BackupWork, ClusterMap, Command, ObjectType, Restored, Selector,
    SingleCommand, Subject,
};
use holdfast_director::delegation::check_backup;
use holdfast_events::{BackupAction, Object};
use holdfast_host::events::object_of;
use holdfast_host::rejection::{TypedResult, rejected};
use holdfast_host::request::delegation::denied;
use holdfast_host::request::target::single;
use holdfast_host::request::{Context, Routes};
use holdfast_host::{unix_seconds, view};
use holdfast_types::{VmId, VolumeId};
use holdfast_worker::Operation;
use targets::survey_backup_target;

pub(super) fn routes(routes: Routes) -> Routes {
    targets::routes(routes)
        .on(&BACKUP_TARGETS, |ask| backup_targets(ask.host, ask.query))
        .on(&BACKUP_TARGET, |ask| {
            single(ObjectType::BackupTarget, "name", ask.path, |query| backup_targets(ask.host, query))
        })
        .on(&ADD_BACKUP_TARGET, |ask| add_backup_target(ask.host, ask.body))
        .on(&REMOVE_BACKUP_TARGET, |ask| remove_backup_target(ask.host, ask.path))
        .on(&BACKUPS, |ask| backups(ask.host, ask.path, ask.query))
        .on(&CREATE_BACKUP, |ask| create_backup(ask.host, ask.path, ask.body))
        .on(&DELETE_BACKUP, |ask| delete_backup(ask.host, ask.path.0, ask.path.1))
        .on(&RESTORE_BACKUP, |ask| restore_backup(ask.host, ask.path.0, ask.path.1, ask.body))
        .on(&VERIFY_BACKUP, |ask| verify_backup(ask.host, ask.path, ask.body))
        .on(&CHECK_BACKUP_TARGET, |ask| check_backup_target(ask.host, ask.path))
        .on(&ACCEPT_BACKUP_LOSS, |ask| accept_backup_loss(ask.host, ask.path))
}

fn selector(text: &str) -> Selector<'_> {
    text.strip_prefix(ID_PREFIX).and_then(|id| id.parse().ok()).map_or(Selector::Name(text), Selector::Id)
}

/// Resolves the name or ID of a VM, or else of a volume, or else of an image. A prefix such as `image:` selects the type.
fn find_subject(map: &ClusterMap, text: &str) -> Result<Subject, ApiError> {
    let (noun, name) = text.split_once(':').unwrap_or(("", text));
    let find = |word, what| map.identify(what, selector(name)).filter(|_| ["", word].contains(&noun))?.id;
    let vm = find("vm", ObjectType::Vm).map(|id| Subject::Vm(VmId(id)));
    let volume = find("volume", ObjectType::Volume).map(|id| Subject::Volume(VolumeId(id)));
    let image = find("image", ObjectType::Image).map(|id| Subject::Image(VolumeId(id)));
    vm.or(volume).or(image).ok_or_else(|| {
        ApiError::new(ErrorKind::NotFound, format!("no virtual machine, volume or image is named {text:?}"))
            .hint("`holdfast vm ls`, `holdfast volume ls` and `holdfast image ls` list them")
    })
}

pub(super) fn attempt(attempt: &Attempt) -> BackupAttempt {
    BackupAttempt { ended_ms: attempt.ended.as_millis(), error: attempt.error.clone() }
}

/// The credentials of a target that are no secrets.
const PUBLIC_CREDENTIALS: [&str; 4] = ["region", "key-file", "known-hosts-file", "rest-user"];

fn target(map: &ClusterMap, name: &str, target: &holdfast_cluster::BackupTarget) -> BackupTarget {
    let verified = target.verified.as_deref().map(attempt);
    let pruned = target.pruned.as_deref().map(attempt);
    let location = target.location.clone();
    let repository = target.repository.clone();
    let damage = target.damage.as_ref().map(|damage| damage.reason.clone());
    BackupTarget {
        name: name.into(),
        id: map.assigned_id(ObjectType::BackupTarget, name),
        revision: view::revision_of(map, ObjectType::BackupTarget, name),
        location,
        append_only: target.is_append_only,
        bytes_per_second: target.bytes_per_second,
        check_bytes: target.check_bytes,
        chunk_bytes: target.chunk_bytes,
        credentials: target
            .credentials
            .iter()
            .map(|(name, value)| {
                (name.clone(), PUBLIC_CREDENTIALS.contains(&name.as_str()).then(|| value.clone()))
            })
            .collect(),
        used_bytes: target.used_bytes,
        password_unconfirmed: target.is_password_unconfirmed,
        repository,
        verified,
        described: target.described.as_deref().map(attempt),
        pruned,
        damage,
    }
}

/// Returns a random password for a repository. Its prefix lets `holdfast collect` redact it wherever it stands.
fn new_password() -> String {
    let mut random = [0; 16];
    holdfast_net::pin::random(&mut random);
    format!("holdfast-backup-{:032x}", u128::from_be_bytes(random))
}

/// Starts a job as a task on this host.
pub(super) async fn begin_backup_job(cx: &Context, job: BackupJob) -> Result<Task, ApiError> {
    cx.shared.map().check_not_tie_breaker(cx.shared.host).map_err(rejected)?;
    begin_backup_task(cx, begin_command(&cx.shared, Some(cx.caller()), job)).await
}

pub(super) async fn begin_backup_task(cx: &Context, command: BackupCommand) -> Result<Task, ApiError> {
    let id = cx.propose(Command::Backup(command)).await?.into_task()?;
    cx.show_new_task(id).await
}

/// Adds a backup target. Creates its repository if the request says so or has no password; a generated password is
/// returned. Otherwise opens the existing repository.
async fn add_backup_target(cx: Context, request: AddBackupTarget) -> Result<NewBackupTarget, ApiError> {
    let AddBackupTarget { name, location, password, create, credentials, .. } = request;
    let began = std::time::Instant::now();

    if request.chunk_bytes.is_some() && password.is_some() && !create {
        return Err(ApiError::new(ErrorKind::Invalid, "an existing repository keeps its chunk size")
            .hint("omit `chunk_bytes`")
            .field("chunk_bytes"));
    }
    // Only this request creates a repository. Afterwards, hosts use a folder only if the password opens one there.
    if location.starts_with('/') {
        cx.shared.config.paths.check_writable(cx.caller(), &location).await?;
    }
    if location.starts_with("sftp:") && credentials.get("known-hosts-file").is_none_or(String::is_empty) {
        let what = "SFTP needs a file with the server's public key, to recognise the server";
        return Err(ApiError::new(ErrorKind::Invalid, what)
            .hint("create it with ssh-keyscan, and use `known_hosts`")
            .field("credentials.known_hosts"));
    }

    let generated = password.is_none().then(new_password);
    let password = password.or(generated.clone()).unwrap_or_default();
    let created = unix_seconds();
    let mut new = holdfast_cluster::BackupTarget {
        location,
        password,
        credentials,
        created,
        is_append_only: request.append_only,
        bytes_per_second: request.bytes_per_second.filter(|rate| *rate > 0),
        check_bytes: request.check_bytes.filter(|bytes| *bytes > 0),
        chunk_bytes: request.chunk_bytes,
        ..Default::default()
    };

    new.password = if create {
        holdfast_text::trim(&new.password).into()
    } else {
        Repository::new(&cx.shared, &name, &new).fitting_password().await?
    };

    // `last_sequence` is the number of the repository's latest backup. The trial below uses 0, because it is not known
    // yet.
    let add = |new: &holdfast_cluster::BackupTarget, last_sequence| {
        Command::Backup(BackupCommand::AddTarget {
            name: name.clone(),
            target: new.clone().into(),
            last_sequence,
        })
    };

    // Check the request first. Nobody could open a repository that was created for a refused one.
    cx.shared.check_membership()?;
    holdfast_cluster::apply(&mut ClusterMap::clone(&*cx.confirmed_map().await?), add(&new, 0))
        .map_err(rejected)?;

    let is_new = create || generated.is_some();
    let is_folder = new.location.starts_with('/');
    if is_folder && is_new && !request.force {
        folders::check_new(&cx.shared, &new.location).await?;
    }

    let repository = Repository::new(&cx.shared, &name, &new).with_chunk_bytes(request.chunk_bytes);
    let connected = repository.connect(is_new).await;
    if is_folder && !is_new && connected.is_err() {
        // A share that is not mounted explains the failure better.
        folders::check_mounted(&new.location).await?;
    }
    let (id, backups) = connected?;
    new.repository = id;
    new.is_password_unconfirmed = is_new;
    // A restore must work from a read-only target too. The cluster tries again later, and reports that failure.
    if let Ok(visible) = Repository::new(&cx.shared, &name, &new).add_visible_password().await {
        new.password = visible;
    }

    cx.propose(add(&new, backups.last().map_or(0, |backup| backup.sequence))).await?;
    cx.audit(BackupAction::TargetAdded { name: name.clone(), location: new.location.clone() });

    let failed_hosts = survey_backup_target(&cx, &name, &new, is_new, began).await;
    let backups = backups.len() as u64;
    Ok(NewBackupTarget {
        target: target(&*cx.newest_map().await, &name, &new),
        created: is_new,
        backups,
        failed_hosts,
        password: generated,
    })
}

/// Starts the task that restores a backup as a new object, or over the original if `request.in_place` is set.
async fn restore(
    cx: &Context,
    target: String,
    backup: String,
    request: RestoreBackup,
) -> Result<Task, ApiError> {
    let map = cx.newest_map().await;
    let manifest = Repository::find(&cx.shared, &map, &target)?
        .ask(Operation::Manifest { backup: backup.clone() })
        .await?;
    if request.in_place {
        return restore_in_place(cx, target, backup, &manifest, request).await;
    }

    let accept_loss = request.accept_loss;
    let name = request.name.clone().ok_or_else(|| {
        ApiError::new(ErrorKind::Invalid, "the new object has no name").hint("give one, or restore in place")
    })?;
    let what = format!("restore backup {backup:.8} as {name}");
    let task = cx.new_task(&map, what.clone()).into();

    let new = restored(&map, &manifest, name, &request)?;
    let now = unix_seconds();
    let to = match &new {
        Restored::Vm(vm, ..) => Object::Vm(vm.name.clone()),
        Restored::Volume(volume, _) | Restored::FormerClone(volume, ..) => {
            Object::Volume(volume.name.clone())
        }
        Restored::Image(image) => Object::Image(image.name.clone()),
    };
    let warnings = differences(&map, &manifest, &new, &request);
    let command = BackupCommand::Restore { target: target.clone(), backup, new, accept_loss, task, now };

    // Unless forced, refuse a restore after which the policies would delete backups of the VM. That check needs the
    // resulting map.
    if !request.force {
        let mut after = ClusterMap::clone(&map);
        // The proposal explains a rejection.
        if holdfast_cluster::apply(&mut after, Command::Backup(command.clone())).is_ok() {
            losses::check_restore(&cx.shared, &map, &after, &target).await?;
        }
    }

    let task = begin_backup_task(cx, command).await?;
    cx.audit(BackupAction::Restoring { to, task: task.id, work: what });
    Ok(Task { warnings, ..task })
}

async fn backup_targets(cx: Context, query: ListQuery) -> Result<List<BackupTarget>, ApiError> {
    let map = cx.newest_map().await;
    let all = map.backup_targets.iter().map(|(name, its)| match cx.limit() {
        Some(_) => BackupTarget { name: name.clone(), ..BackupTarget::default() },
        None => target(&map, name, its),
    });
    query.page(all.collect(), map.version, |target: &BackupTarget| target.name.clone())
}

async fn remove_backup_target(cx: Context, name: String) -> Result<BackupChange, ApiError> {
    let losses = change_backups(&cx, BackupCommand::RemoveTarget { name: name.clone() }).await?;
    cx.audit(BackupAction::TargetRemoved { name });
    Ok(BackupChange { policy: None, losses })
}

/// Reads the list from the repository. It includes the backups of other clusters.
async fn backups(cx: Context, target: String, query: ListQuery) -> Result<List<Backup>, ApiError> {
    let map = cx.newest_map().await;
    let repository = Repository::find(&cx.shared, &map, &target)?;
    let mut all = repository.show_all().await?;
    let visible = cx.visible(&map);
    all.retain(|(_, vm)| vm.map_or(visible.is_everything(), |vm| visible.has(Subject::Vm(vm))));
    let all = all.into_iter().map(|(backup, _)| backup).collect();
    query.page(all, map.version, |backup: &Backup| format!("{:020}{}", backup.sequence, backup.id))
}

pub async fn create_backup(cx: Context, target: String, request: CreateBackup) -> Result<Task, ApiError> {
    let map = cx.newest_map().await;
    let name = &request.name;
    let subject = match cx.limit() {
        // A limited role may back up only VMs, because it could not see the backup of a single volume.
        Some(_) => {
            let text = name.strip_prefix("vm:").unwrap_or(name);
            let with_id = cx.visible_vms(&map).find(|vm| selector(text) == Selector::Id(vm.id.0));
            Subject::Vm(cx.find_vm(&map, with_id.map_or(text, |vm| &vm.name))?.id)
        }
        None => find_subject(&map, name)?,
    };
    // A task would fail for the same reason, and its failure would delay the next scheduled backup.
    if let Subject::Vm(id) = subject
        && let Some(vm) = map.vms.get(&id)
    {
        map.check_import_is_over(vm).map_err(rejected)?;
    }
    if matches!(subject, Subject::Image(_)) && !map.has_data_to_back_up(subject) {
        let name = map.name_of(subject).unwrap_or_default().into();
        return Err(rejected(holdfast_cluster::CommandError::ImageUnfinished { name }));
    }
    check_backup(&map, &cx.caller().rights, (subject, &target), unix_seconds()).map_err(denied)?;
    let work = BackupWork::Store { subject, is_scheduled: false };
    let task = begin_backup_job(&cx, BackupJob { target, work }).await?;
    cx.audit(BackupAction::Requested {
        of: object_of(&cx.shared.map(), subject),
        task: task.id,
        work: task.description.clone(),
    });
    Ok(task)
}

async fn delete_backup(cx: Context, target: String, backup: String) -> Result<(), ApiError> {
    let map = cx.newest_map().await;
    let repository = Repository::find(&cx.shared, &map, &target)?;
    repository.check_may_delete()?;
    let Some(ids) = repository.ids_of(&backup).await? else {
        return Err(ApiError::not_found(ObjectType::Backup, &backup)
            .see(format!("/v1/backup-targets/{target}/backups")));
    };
    // Forget the backups in the map first, so that the daily check does not report them as missing.
    let forget = |backup| SingleCommand::Backup(BackupCommand::Forget { backup });
    cx.propose_together(ids.iter().cloned().map(forget).collect(), drop).await?;
    repository.release(&ids).await;
    repository.ask::<()>(Operation::Forget { backups: vec![backup.clone()] }).await?;
    cx.audit(BackupAction::Deleted { backup, target });
    Ok(())
}

async fn restore_backup(
    cx: Context,
    target: String,
    backup: String,
    request: RestoreBackup,
) -> Result<Task, ApiError> {
    restore(&cx, target, backup, request).await
}

async fn verify_backup(cx: Context, target: String, request: VerifyBackup) -> Result<Task, ApiError> {
    // Refuse a wrong request here. As a failed task, it would raise an alarm.
    let map = cx.newest_map().await;
    let listed = Repository::find(&cx.shared, &map, &target)?.show_all().await;
    let is_recorded = map.last_backups(&target).next().is_some()
        || map
            .backup_targets
            .get(&target)
            .is_some_and(|its| its.damage.is_some() || !its.ledger.kept().is_empty());

    match (listed, &request.backup) {
        (Ok(all), Some(id)) if all.iter().all(|(backup, _)| backup.id != *id) => {
            Err(ApiError::not_found(ObjectType::Backup, id))
        }
        (Ok(all), None) if all.is_empty() && !is_recorded => {
            let what = format!("backup target {target} has no backup yet");
            Err(ApiError::new(ErrorKind::NotFound, what).hint("`holdfast backup create NAME` stores one"))
        }
        _ => {
            begin_backup_job(&cx, BackupJob { target, work: BackupWork::Verify { backup: request.backup } })
                .await
        }
    }
}

async fn accept_backup_loss(cx: Context, target: String) -> Result<(), ApiError> {
    cx.propose(Command::Backup(BackupCommand::AcceptLoss { target: target.clone() })).await?;
    cx.audit(BackupAction::LossAccepted { target });
    Ok(())
}

async fn check_backup_target(cx: Context, target: String) -> Result<Task, ApiError> {
    begin_backup_job(&cx, BackupJob { target, work: BackupWork::Check }).await
}
