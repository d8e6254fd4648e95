//! API handlers that change and prune backup targets, and hand over their passwords.

use super::begin_backup_job;
use crate::Repository;
use crate::handlers::backup_policies::change_backups;
use crate::targets::open_elsewhere;
use holdfast_api::backups::{
    BackupPassword, CHANGE_BACKUP_TARGET, CONFIRM_BACKUP_PASSWORD, ChangeBackupTarget, ChangedBackupTarget,
    PRUNE_BACKUP_TARGET, PruneBackupTarget, SHOW_BACKUP_PASSWORD,
};
use holdfast_api::tasks::Task;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{
    BackupCommand, BackupJob, BackupTarget, BackupWork, ClusterMap, Command, ObjectType, SingleCommand,
};
use holdfast_events::BackupAction;
use holdfast_host::request::context::Basis;
use holdfast_host::request::{Context, Routes};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Time after the start of a request at which it stops waiting for other hosts. A client that timed out would never
/// receive the generated password.
const SURVEY_DEADLINE: Duration = Duration::from_secs(40);

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&CHANGE_BACKUP_TARGET, |ask| change_backup_target(ask.host, ask.path, ask.body))
        .on(&SHOW_BACKUP_PASSWORD, |ask| show_backup_password(ask.host, ask.path))
        .on(&CONFIRM_BACKUP_PASSWORD, |ask| confirm_backup_password(ask.host, ask.path))
        .on(&PRUNE_BACKUP_TARGET, |ask| prune_backup_target(ask.host, ask.path, ask.body))
}

/// Returns the settings of a target after a request.
fn changed(old: &BackupTarget, request: &ChangeBackupTarget) -> BackupTarget {
    let mut new = BackupTarget {
        location: request.location.as_ref().unwrap_or(&old.location).clone(),
        password: request.password.as_ref().unwrap_or(&old.password).clone(),
        is_append_only: request.append_only.unwrap_or(old.is_append_only),
        bytes_per_second: request.bytes_per_second.or(old.bytes_per_second).filter(|rate| *rate > 0),
        check_bytes: request.check_bytes.or(old.check_bytes).filter(|bytes| *bytes > 0),
        repository: old.repository.clone(),
        ..BackupTarget::default()
    };

    // A token must not be able to send the stored credentials to its own server.
    if new.location == old.location {
        new.credentials.clone_from(&old.credentials);
    }
    new.credentials.extend(request.credentials.clone());
    new.credentials.retain(|_, value| !value.is_empty());
    new
}

fn has_same_access(one: &BackupTarget, other: &BackupTarget) -> bool {
    one.location == other.location && one.password == other.password && one.credentials == other.credentials
}

/// Returns the hosts that cannot open a target. A new repository gets its reserve meanwhile.
pub(super) async fn survey_backup_target(
    cx: &Context,
    name: &str,
    target: &BackupTarget,
    is_new: bool,
    began: Instant,
) -> BTreeMap<String, String> {
    let within = SURVEY_DEADLINE.saturating_sub(began.elapsed());
    let reserve = async {
        if is_new {
            Repository::new(&cx.shared, name, target).measure_for_request().await;
        }
    };
    tokio::join!(open_elsewhere(&cx.shared, name, within), tokio::time::timeout(within, reserve)).0
}

/// Changes a backup target, if its repository opens with the new settings. An omitted setting keeps its value, but a
/// new location drops the stored credentials. A limit of zero and an empty credential are removed.
async fn change_backup_target(
    cx: Context,
    name: String,
    mut request: ChangeBackupTarget,
) -> Result<ChangedBackupTarget, ApiError> {
    let began = Instant::now();
    let map = cx.confirmed_map().await?;
    let old =
        map.backup_targets.get(&name).ok_or_else(|| ApiError::not_found(ObjectType::BackupTarget, &name))?;

    let mut new = changed(old, &request);
    if new.location != old.location && new.location.starts_with('/') {
        cx.shared.config.paths.check_writable(cx.caller(), &new.location).await?;
    }
    if let Some(password) = &mut request.password {
        *password = Repository::new(&cx.shared, &name, &new).fitting_password().await?;
        new.password.clone_from(password);
    }
    Repository::new(&cx.shared, &name, &new).check_opens().await?;

    // The command replaces all settings, so it must keep those that another request has changed meanwhile.
    let command = |map: &ClusterMap| {
        let missing = || ApiError::not_found(ObjectType::BackupTarget, &name);
        let latest =
            map.backup_targets.get(&name).filter(|it| it.repository == old.repository).ok_or_else(missing)?;
        let merged = changed(latest, &request);
        if !has_same_access(&merged, &new) && !has_same_access(&merged, latest) {
            let what = format!("another request has changed the access to backup target {name} meanwhile");
            return Err(ApiError::new(ErrorKind::Conflict, what).hint("review the target, then retry"));
        }
        Ok(BackupCommand::SetTarget { name: name.clone(), new: merged.into() })
    };
    let losses = if cx.caller().dry_run {
        change_backups(&cx, command(&map)?).await?
    } else {
        cx.propose_planned(Basis::SameMap, |map| Ok(vec![SingleCommand::Backup(command(map)?)])).await?;
        Vec::new()
    };
    cx.audit(BackupAction::TargetChanged { name: name.clone(), location: new.location.clone() });

    // Find the hosts that cannot open the target.
    let is_new_repository = false;
    let failed_hosts = if cx.caller().dry_run {
        BTreeMap::new()
    } else {
        survey_backup_target(&cx, &name, &new, is_new_repository, began).await
    };
    let after = cx.newest_map().await;
    let target = super::target(&after, &name, after.backup_targets.get(&name).unwrap_or(old));
    Ok(ChangedBackupTarget { target, failed_hosts, losses })
}

async fn show_backup_password(cx: Context, name: String) -> Result<BackupPassword, ApiError> {
    let map = cx.confirmed_map().await?;
    let target =
        map.backup_targets.get(&name).ok_or_else(|| ApiError::not_found(ObjectType::BackupTarget, &name))?;
    if !target.is_password_unconfirmed {
        let what = format!("the password of backup target {name} is stored elsewhere, and is not shown");
        return Err(ApiError::new(ErrorKind::Refused, what)
            .hint("if it is lost, add a new target and move the policies there"));
    }
    cx.audit(BackupAction::PasswordShown { target: name });
    Ok(BackupPassword { password: target.password.clone() })
}

async fn confirm_backup_password(cx: Context, target: String) -> Result<(), ApiError> {
    cx.propose(Command::Backup(BackupCommand::ConfirmPassword { target: target.clone() })).await?;
    cx.audit(BackupAction::PasswordConfirmed { target });
    Ok(())
}

async fn prune_backup_target(
    cx: Context,
    target: String,
    request: PruneBackupTarget,
) -> Result<Task, ApiError> {
    Repository::find(&cx.shared, &*cx.newest_map().await, &target)?.check_may_delete()?;
    let work = if request.now { BackupWork::PruneNow } else { BackupWork::Prune };
    let task = begin_backup_job(&cx, BackupJob { target, work }).await?;
    cx.audit(BackupAction::Pruning { task: task.id, work: task.description.clone() });
    Ok(task)
}
