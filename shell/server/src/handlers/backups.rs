//! API handlers for backups.

use super::{Description, Repository};
use crate::config::DEFAULT_POOL;
use crate::control::api::{NodeBackend, default_copies, unexpected_result};
use crate::control::events::object_of;
use crate::control::snapshots::{api_schedule, cluster_schedule, subject_type};
use crate::control::vms::blueprint::DiskSource;
use crate::control::{unix_seconds, worker};
use crate::worker::Operation;
use holdfast_api::backend::Answer;
use holdfast_api::backups::{
    AddBackupTarget, Backup, BackupAttempt, BackupSchedule, BackupStatus, BackupTarget, Backups,
    CreateBackup, NewBackupTarget, RestoreBackup, VerifyBackup,
};
use holdfast_api::list::{List, ListQuery};
use holdfast_api::tasks::Task;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_backup::Manifest;
use holdfast_cluster::{
    self as cluster, Attempt, BackupCommand, BackupJob, BackupState, BackupWork, ClusterMap, Command,
    CommandResult, NewDisk, Restored, Subject, USER_NETWORK,
};
use holdfast_events::{BackupAction, Object};
use serde::de::DeserializeOwned;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// Time for an operation on a repository that a request waits for. It is below the timeout of API clients.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(50);
/// The limit on worker processes for requests. Any viewer can cause one, and each derives a key.
static REQUEST_WORKERS: Semaphore = Semaphore::const_new(2);

impl Repository<'_> {
    /// Runs an operation for which an API client waits.
    async fn ask<T: DeserializeOwned>(&self, operation: Operation) -> Result<T, ApiError> {
        self.in_time(self.run(operation)).await
    }

    async fn in_time<T>(&self, work: impl Future<Output = Result<T, ApiError>>) -> Result<T, ApiError> {
        let work = async {
            let _turn = REQUEST_WORKERS.acquire().await;
            work.await
        };
        timeout(REQUEST_TIMEOUT, work).await.map_err(|_| {
            let what =
                format!("backup target {} did not answer within {} s", self.name, REQUEST_TIMEOUT.as_secs());
            ApiError::new(ErrorKind::Unknown, what).hint("check that this node's host reaches it")
        })?
    }

    /// Creates or opens the repository of a new target. Returns its ID and its backups.
    async fn connect(&self, is_new: bool) -> Result<(String, Vec<holdfast_backup::Backup>), ApiError> {
        self.in_time(self.outcome(Operation::Connect { is_new })).await?.map_err(|error| match error.kind {
            holdfast_backup::ErrorKind::NoRepository => {
                worker::api_error(error).hint("only if you want a new, empty repository there, add --create")
            }
            _ => worker::api_error(error),
        })
    }
}

/// Resolves the name of a VM, or else of a volume. `vm:` or `volume:` selects the type.
fn find_subject(map: &ClusterMap, text: &str) -> Result<Subject, ApiError> {
    let (noun, name) = text.split_once(':').unwrap_or(("", text));
    let vm = map.vm_named(name).filter(|_| ["", "vm"].contains(&noun)).map(|vm| Subject::Vm(vm.id));
    let volume =
        map.volume_named(name).filter(|_| ["", "volume"].contains(&noun)).map(|v| Subject::Volume(v.id));
    vm.or(volume).ok_or_else(|| {
        ApiError::new(ErrorKind::NotFound, format!("no virtual machine or volume is named {text:?}"))
            .hint("`holdfast vm ls` and `holdfast volume ls` list them")
    })
}

fn attempt(attempt: &Attempt) -> BackupAttempt {
    BackupAttempt { ended_ms: attempt.ended.as_millis(), error: attempt.error.clone() }
}

fn target(name: &str, target: &cluster::BackupTarget) -> BackupTarget {
    let (verified, pruned) = (target.verified.as_deref().map(attempt), target.pruned.as_deref().map(attempt));
    let (location, repository) = (target.location.clone(), target.repository.clone());
    let damage = target.damage.as_ref().map(|damage| damage.reason.clone());
    BackupTarget { name: name.into(), location, repository, verified, pruned, damage }
}

fn status(map: &ClusterMap, subject: Subject, state: &BackupState) -> BackupStatus {
    let schedule = state.schedule.as_ref();
    let target = schedule.map(|(target, _)| target).or(state.last.as_ref().map(|last| &last.target));
    BackupStatus {
        subject_type: subject_type(subject),
        name: map.name_of(subject).unwrap_or_default().into(),
        schedule: schedule
            .map(|(target, s)| BackupSchedule { target: target.clone(), schedule: api_schedule(s) }),
        last_ms: state.last.as_ref().map(|last| last.created.date.as_millis()),
        next_ms: schedule.map(|(_, schedule)| schedule.due(map.moment(unix_seconds())).as_millis()),
        attempt: state.attempt.as_deref().map(attempt),
        damage: target.and_then(|target| map.backup_damage(target)).map(|damage| damage.reason.clone()),
    }
}

fn new_password() -> String {
    let mut random = [0; 16];
    holdfast_net::pin::random(&mut random);
    format!("{:032x}", u128::from_be_bytes(random))
}

/// Returns the object that a backup becomes.
fn restored(map: &ClusterMap, manifest: &Manifest, request: RestoreBackup) -> Result<Restored, ApiError> {
    let unknown = || {
        ApiError::new(ErrorKind::Refused, "this version cannot read the backup's description")
            .hint("upgrade Holdfast, or restore the disks with restic")
    };
    let description: Description = serde_json::from_str(&manifest.description).map_err(|_| unknown())?;
    let (pool, copies) =
        (request.pool.unwrap_or(DEFAULT_POOL.into()), request.copies.unwrap_or(default_copies(map)));
    let Some(mut blueprint) = description.vm else {
        let size = manifest.disks.first().ok_or_else(unknown)?.size;
        return Ok(Restored::Volume(
            NewDisk { name: request.name, size, copies, pool, ..NewDisk::default() }.into(),
        ));
    };
    for interface in &mut blueprint.interfaces {
        if let Some(network) = &request.network {
            interface.network.clone_from(network);
        } else if interface.network != USER_NETWORK && !map.networks.contains_key(&interface.network) {
            return Err(
                ApiError::not_found("network", &interface.network).hint("create it, or add --network")
            );
        }
    }
    let source = |disk: &holdfast_backup::Disk| DiskSource {
        size: disk.size,
        pool: pool.clone(),
        copies,
        origin: None,
    };
    let (new, positions) =
        blueprint.new_vm(map, &request.name, &manifest.disks.iter().map(source).collect::<Vec<_>>())?;
    Ok(Restored::Vm(new.into(), positions))
}

impl NodeBackend {
    /// Starts a job as a task on this node.
    pub(in crate::control) async fn begin_backup_job(&self, job: BackupJob) -> Result<Task, ApiError> {
        let map = self.0.map();
        let what = match job.work {
            BackupWork::Store { subject, .. } => {
                format!("back up {} to target {}", map.describe(subject), job.target)
            }
            BackupWork::Prune => format!("free unused data in backup target {}", job.target),
            BackupWork::Check => format!("verify all data in backup target {}", job.target),
            _ => format!("verify a backup in target {}", job.target),
        };
        let task = self.new_task(&map, what).into();
        self.begin_backup_task(BackupCommand::Begin { job, task, now: unix_seconds() }).await
    }

    async fn begin_backup_task(&self, command: BackupCommand) -> Result<Task, ApiError> {
        let CommandResult::Task(id) = self.propose(Command::Backup(command)).await? else {
            return Err(unexpected_result());
        };
        self.show_new_task(id).await
    }

    async fn add_target(&self, request: AddBackupTarget) -> Result<NewBackupTarget, ApiError> {
        let AddBackupTarget { name, location, password, create, credentials } = request;
        if location.starts_with("sftp:") && !credentials.contains_key("known-hosts-file") {
            let what = "SFTP needs a file with the server's public key, to recognise the server";
            return Err(ApiError::new(ErrorKind::Invalid, what)
                .hint("create it with ssh-keyscan, and add --known-hosts"));
        }
        let generated = password.is_none().then(new_password);
        let (password, created) = (password.or(generated.clone()).unwrap_or_default(), unix_seconds());
        let mut new =
            cluster::BackupTarget { location, password, credentials, created, ..Default::default() };
        let add = |new: &cluster::BackupTarget, last_sequence| {
            Command::Backup(BackupCommand::AddTarget {
                name: name.clone(),
                target: new.clone().into(),
                last_sequence,
            })
        };
        // Check the request first. Nobody could open a repository that was created for a refused one.
        self.check_membership()?;
        holdfast_cluster::apply(&mut ClusterMap::clone(&*self.confirmed_map().await?), add(&new, 0))?;
        let is_new = create || generated.is_some();
        let (id, backups) = Repository::new(&self.0, &name, &new).connect(is_new).await?;
        new.repository = id;
        self.propose(add(&new, backups.last().map_or(0, |backup| backup.sequence))).await?;
        self.audit(BackupAction::TargetAdded { name: name.clone(), location: new.location.clone() });
        self.newest_map().await;
        let backups = backups.len() as u64;
        Ok(NewBackupTarget { target: target(&name, &new), created: is_new, backups, password: generated })
    }

    async fn restore(
        &self,
        target: String,
        backup: String,
        request: RestoreBackup,
    ) -> Result<Task, ApiError> {
        let map = self.newest_map().await;
        let manifest = Repository::find(&self.0, &map, &target)?
            .ask(Operation::Manifest { backup: backup.clone() })
            .await?;
        let what = format!("restore backup {backup:.8} as {}", request.name);
        let task = self.new_task(&map, what.clone()).into();
        let (new, now) = (restored(&map, &manifest, request)?, unix_seconds());
        let to = match &new {
            Restored::Vm(vm, _) => Object::Vm(vm.name.clone()),
            Restored::Volume(volume) => Object::Volume(volume.name.clone()),
        };
        let task = self.begin_backup_task(BackupCommand::Restore { target, backup, new, task, now }).await?;
        self.audit(BackupAction::Restoring { to, task: task.id, work: what });
        Ok(task)
    }
}

impl Backups for NodeBackend {
    fn backup_targets(&self, query: ListQuery) -> Answer<'_, List<BackupTarget>> {
        Box::pin(async move {
            let map = self.newest_map().await;
            let all = map.backup_targets.iter().map(|(name, its)| target(name, its)).collect();
            query.page(all, map.version, |target: &BackupTarget| target.name.clone())
        })
    }
    fn add_backup_target(&self, request: AddBackupTarget) -> Answer<'_, NewBackupTarget> {
        Box::pin(self.add_target(request))
    }
    fn remove_backup_target(&self, name: String) -> Answer<'_, ()> {
        Box::pin(async move {
            self.propose(Command::Backup(BackupCommand::RemoveTarget { name: name.clone() })).await?;
            self.audit(BackupAction::TargetRemoved { name });
            Ok(())
        })
    }
    fn backups(&self, target: String, query: ListQuery) -> Answer<'_, List<Backup>> {
        Box::pin(async move {
            let map = self.newest_map().await;
            let repository = Repository::find(&self.0, &map, &target)?;
            let all: Vec<holdfast_backup::Backup> = repository.ask(Operation::List).await?;
            let all = all.into_iter().map(|backup| repository.show(backup)).collect();
            query.page(all, map.version, |backup: &Backup| format!("{:020}{}", backup.sequence, backup.id))
        })
    }
    fn create_backup(&self, target: String, request: CreateBackup) -> Answer<'_, Task> {
        Box::pin(async move {
            let subject = find_subject(&*self.newest_map().await, &request.name)?;
            let work = BackupWork::Store { subject, is_scheduled: false };
            let task = self.begin_backup_job(BackupJob { target, work }).await?;
            self.audit(BackupAction::Requested {
                of: object_of(&self.0.map(), subject),
                task: task.id,
                work: task.description.clone(),
            });
            Ok(task)
        })
    }
    fn delete_backup(&self, target: String, backup: String) -> Answer<'_, ()> {
        Box::pin(async move {
            let map = self.newest_map().await;
            let repository = Repository::find(&self.0, &map, &target)?;
            let all: Vec<holdfast_backup::Backup> = repository.ask(Operation::List).await?;
            if all.iter().all(|other| other.id != backup) {
                return Err(ApiError::not_found("backup", &backup)
                    .see(format!("/v1/backup-targets/{target}/backups")));
            }
            // The weekly verification must not miss a backup that was deleted on purpose.
            self.propose(Command::Backup(BackupCommand::Forget { backup: backup.clone() })).await?;
            repository.ask::<()>(Operation::Forget { backups: vec![backup.clone()] }).await?;
            self.audit(BackupAction::Deleted { backup, target });
            Ok(())
        })
    }
    fn restore_backup(&self, target: String, backup: String, request: RestoreBackup) -> Answer<'_, Task> {
        Box::pin(self.restore(target, backup, request))
    }
    fn verify_backup(&self, target: String, request: VerifyBackup) -> Answer<'_, Task> {
        Box::pin(async move {
            // Refuse a wrong request here. As a failed task, it would raise an alarm.
            let map = self.newest_map().await;
            let listed = Repository::find(&self.0, &map, &target)?
                .ask::<Vec<holdfast_backup::Backup>>(Operation::List)
                .await;
            let is_recorded = map.last_backups(&target).next().is_some();
            match (listed, &request.backup) {
                (Ok(all), Some(id)) if all.iter().all(|backup| backup.id != *id) => {
                    Err(ApiError::not_found("backup", id))
                }
                (Ok(all), None) if all.is_empty() && !is_recorded => {
                    let what = format!("backup target {target} has no backup yet");
                    Err(ApiError::new(ErrorKind::NotFound, what)
                        .hint("`holdfast backup now NAME` stores one"))
                }
                _ => {
                    self.begin_backup_job(BackupJob {
                        target,
                        work: BackupWork::Verify { backup: request.backup },
                    })
                    .await
                }
            }
        })
    }
    fn accept_backup_loss(&self, target: String) -> Answer<'_, ()> {
        Box::pin(async move {
            self.propose(Command::Backup(BackupCommand::AcceptLoss { target: target.clone() })).await?;
            self.audit(BackupAction::LossAccepted { target });
            Ok(())
        })
    }
    fn check_backup_target(&self, target: String) -> Answer<'_, Task> {
        Box::pin(self.begin_backup_job(BackupJob { target, work: BackupWork::Check }))
    }
    fn backup_status(&self, query: ListQuery) -> Answer<'_, List<BackupStatus>> {
        Box::pin(async move {
            let map = self.newest_map().await;
            let all = map.backups.iter().map(|(subject, state)| status(&map, *subject, state)).collect();
            query
                .page(all, map.version, |s: &BackupStatus| format!("{} {}", s.name, s.subject_type.command()))
        })
    }
    fn schedule_backups(&self, name: String, schedule: Option<BackupSchedule>) -> Answer<'_, ()> {
        Box::pin(async move {
            let map = self.newest_map().await;
            let (subject, is_set) = (find_subject(&map, &name)?, schedule.is_some());
            let schedule =
                schedule.map(|BackupSchedule { target, schedule }| (target, cluster_schedule(schedule)));
            self.propose(Command::Backup(BackupCommand::SetSchedule { subject, schedule })).await?;
            self.audit(BackupAction::Scheduled { of: object_of(&map, subject), is_set });
            Ok(())
        })
    }
}
