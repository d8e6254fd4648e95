//! Executes the tasks that use a backup target (docs/design/backups.md#the-repository). A worker process moves the data.
#![forbid(unsafe_code)]

mod damage;
pub mod disks;
pub mod folders;
mod footprint;
pub mod handlers;
mod images;
mod listing;
pub mod losses;
mod networks;
pub mod new_object;
pub mod passwords;
pub mod pictures;
pub mod policies;
pub mod reading;
pub mod rehearsal;
pub(crate) mod restore;
pub mod schedule;
pub mod site;
mod store;
pub mod targets;
mod turns;

use holdfast_api::backups::{Backup, VerifyReport};
use holdfast_api::snapshots::SubjectType;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_backup_core::{Error, ErrorKind as BackupError, Reading};
use holdfast_cluster::{
    BackupCommand, BackupJob, BackupWork, ClusterMap, ObjectType, StoredBackup, Subject, TaskId,
};
use holdfast_host::rejection::rejected;
use holdfast_host::tasks::local_task;
use holdfast_host::tasks::worker::{self, deleted, snapshot_export};
use holdfast_host::{Shared, unix_seconds};
use holdfast_types::SnapshotId;
use holdfast_vms::LocalVms;
use holdfast_vms::blueprint::Blueprint;
use holdfast_vms::snapshots::queries;
use holdfast_worker::{ExpectedDisk, Operation, Priority, RepositoryJob};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::timeout;

/// Time for an operation on a repository that a request waits for. It is below the timeout of API clients.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(50);
/// Time after which a request reports the progress of its listing. The client then repeats the request.
const LISTING_TIME: Duration = Duration::from_secs(20);

/// The prefix of the `owner` of a VM's backup. The rest is the cluster's ID and the VM's history.
const VM_OWNER: &str = "vm.";
/// The prefix of the `owner` of an image's backup. The rest is the cluster's ID and the image's ID.
const IMAGE_OWNER: &str = "image.";
/// The start of a backup's `source` if a schedule made it.
const SCHEDULED_SOURCE: &str = "scheduled.";

impl Repository<'_> {
    /// Runs an operation for which an API client waits.
    pub async fn ask<T: DeserializeOwned>(&self, operation: Operation) -> Result<T, ApiError> {
        self.in_time(operation).await?.map_err(worker::api_error)
    }

    async fn in_time<T: DeserializeOwned>(&self, operation: Operation) -> Result<Result<T, Error>, ApiError> {
        let began = Instant::now();
        let mut target = self.target.clone();
        let work = async {
            let _turn = turns::wait(self.name).await;
            target.options.listing_seconds = Some(LISTING_TIME.saturating_sub(began.elapsed()).as_secs());
            Repository { target, priority: Priority::Normal, ..*self }.outcome(operation).await
        };
        timeout(REQUEST_TIMEOUT, work).await.map_err(|_| {
            let what =
                format!("backup target {} did not answer within {} s", self.name, REQUEST_TIMEOUT.as_secs());
            ApiError::new(ErrorKind::Unknown, what)
                .hint("check that this host reaches it, and that this host is not overloaded")
        })?
    }

    /// Creates or opens the repository of a new target. Returns its ID and its backups.
    pub async fn connect(
        &self,
        is_new: bool,
    ) -> Result<(String, Vec<holdfast_backup_core::Backup>), ApiError> {
        self.in_time(Operation::Connect { is_new }).await?.map_err(|error| match error.kind {
            holdfast_backup_core::ErrorKind::NoRepository => {
                worker::api_error(error).hint("only if you want a new, empty repository there, use `create`")
            }
            _ => worker::api_error(error),
        })
    }
}

fn subject_type_of(owner: &str) -> SubjectType {
    if owner.starts_with(VM_OWNER) {
        SubjectType::Vm
    } else if owner.starts_with(IMAGE_OWNER) {
        SubjectType::Image
    } else {
        SubjectType::Volume
    }
}

/// Returns everything that may have backups: the VMs, all volumes and the images.
fn all_subjects(map: &ClusterMap) -> impl Iterator<Item = Subject> {
    let vms = map.vms.keys().copied().map(Subject::Vm);
    let volumes = map.volumes.keys().copied().map(Subject::Volume);
    vms.chain(volumes).chain(map.images.values().map(|image| Subject::Image(image.volume)))
}

/// Returns the command that starts `job` as a task of this host.
pub fn begin_command(
    shared: &Shared,
    caller: Option<&holdfast_host::callers::Caller>,
    job: BackupJob,
) -> BackupCommand {
    let map = shared.map();
    let what = match job.work {
        BackupWork::Store { subject, .. } => {
            format!("back up {} to target {}", map.describe(subject), job.target)
        }
        BackupWork::Prune | BackupWork::PruneNow => {
            format!("free unused data in backup target {}", job.target)
        }
        BackupWork::RestoreSite { .. } => format!("restore a whole site from target {}", job.target),
        BackupWork::Describe => format!("store the description of the cluster in target {}", job.target),
        BackupWork::Check => format!("verify all data in backup target {}", job.target),
        BackupWork::Verify { backup: None } => format!("check the backups in target {}", job.target),
        _ => format!("verify a backup in target {}", job.target),
    };
    let task = local_task(shared.host, caller, &map, what).into();
    BackupCommand::Begin { job, task, now: unix_seconds() }
}

/// The description in a backup's manifest (docs/formats.md, "Backups").
#[derive(Default, Serialize, Deserialize)]
pub struct Description {
    /// `None` for a single volume or an image.
    #[serde(default)]
    pub vm: Option<Blueprint>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<images::StoredImage>,
    /// The pool and the number of copies of each disk.
    #[serde(default)]
    pub pools: Vec<(String, u8)>,
    /// The [`ClusterMap::uncounted_bytes`] of each disk.
    #[serde(default)]
    pub uncounted_bytes: Vec<u64>,
    /// The space of each disk, if it is known.
    #[serde(default)]
    pub footprints: Vec<Option<footprint::Footprint>>,
    /// The names of the VM's disks that a policy has left out.
    #[serde(default)]
    pub excluded: Vec<String>,
    /// The name of the VM, volume or image.
    #[serde(default)]
    pub name: String,
    /// The [`ClusterMap::disk_identity`] of each disk.
    #[serde(default)]
    pub identities: Vec<String>,
    /// The excluded disks, in the VM's order. A disk that was detached during the backup is absent.
    #[serde(default)]
    pub gaps: Vec<disks::Gap>,
    /// The definitions of the VM's networks.
    #[serde(default)]
    pub networks: Vec<holdfast_api::networks::AddNetwork>,
    #[serde(flatten)]
    pub guest: holdfast_worker::GuestDevices,
}

/// A backup target, as seen from one task or request.
pub struct Repository<'a> {
    shared: &'a Arc<Shared>,
    name: &'a str,
    target: holdfast_backup_core::Target,
    /// The task that shows the worker's progress.
    task: Option<TaskId>,
    priority: Priority,
}

impl<'a> Repository<'a> {
    pub fn find(shared: &'a Arc<Shared>, map: &ClusterMap, name: &'a str) -> Result<Self, ApiError> {
        map.check_not_tie_breaker(shared.host).map_err(rejected)?;
        let target = map
            .backup_targets
            .get(name)
            .ok_or_else(|| ApiError::not_found(ObjectType::BackupTarget, name))?;
        Ok(Self::new(shared, name, target))
    }

    pub fn new(shared: &'a Arc<Shared>, name: &'a str, target: &holdfast_cluster::BackupTarget) -> Self {
        let holdfast_cluster::BackupTarget { location, password, credentials, repository, .. } =
            target.clone();
        // Only a target that is being added has no ID yet.
        let repository = Some(repository).filter(|id| !id.is_empty());
        let options = holdfast_backup_core::Options {
            is_append_only: target.is_append_only,
            bytes_per_second: target.bytes_per_second,
            unlocked: shared.backup_program.keys.lock().get(name).cloned(),
            user: Some((shared.map().cluster.to_string(), target.adopted.number)),
            ..Default::default()
        };
        let cache = std::path::absolute(shared.dir.backup_cache()).ok();
        let cache = cache.and_then(|path| path.to_str().map(String::from));
        let target =
            holdfast_backup_core::Target { location, password, credentials, repository, options, cache };
        Self { shared, name, target, task: None, priority: Priority::Low }
    }

    async fn run<T: DeserializeOwned>(&self, operation: Operation) -> Result<T, ApiError> {
        self.outcome(operation).await?.map_err(worker::api_error)
    }

    /// Fails if the target belongs to a restored site that may still be alive, as in a drill.
    fn check_adopted(&self) -> Result<(), ApiError> {
        if self.shared.map().backup_targets.get(self.name).is_some_and(|target| target.awaits_adoption) {
            let what =
                format!("backup target {} still belongs to the site that was restored from it", self.name);
            return Err(ApiError::new(ErrorKind::Refused, what)
                .hint("use another target, or run `holdfast backup adopt` once that site is off for good"));
        }
        Ok(())
    }

    /// Runs an operation, and records the damage that it meets.
    async fn outcome<T: DeserializeOwned>(&self, operation: Operation) -> Result<Result<T, Error>, ApiError> {
        // A tie-breaker need not have the share, and must not take its absence for damage.
        self.shared.map().check_not_tie_breaker(self.shared.host).map_err(rejected)?;
        // The target comes from the map, which any member can change.
        self.target.host_files().try_for_each(|path| self.shared.config.paths.check_ssh_file(path))?;
        if matches!(operation, Operation::Forget { .. } | Operation::Prune { .. }) {
            self.check_adopted()?;
        }
        let is_check = matches!(operation, Operation::Check { .. });
        let backup = match &operation {
            Operation::Store(source) => source.parent.clone(),
            Operation::Manifest { backup }
            | Operation::DataRanges { backup, .. }
            | Operation::Restore { backup, .. }
            | Operation::Verify { backup, .. } => Some(backup.clone()),
            _ => None,
        };
        let job = RepositoryJob::Run(self.target.clone(), operation, self.bad_packs(&self.shared.map()));
        let ended = worker::outcome(self.shared, &job, self.priority, self.task).await?;
        Ok(self.record_findings(ended, is_check, backup).await)
    }

    /// Returns the backups, oldest first. Records it as damage if a backup has vanished.
    async fn list(&self) -> Result<listing::Listing, ApiError> {
        Ok(self.list_with_vanished().await?.0)
    }

    pub fn show(&self, backup: holdfast_backup_core::Backup) -> Backup {
        let map = self.shared.map();
        let rejection = site::stored(&map, self.name)
            .has_rejected(&backup)
            .then_some("was left out of the adoption, so its content may be unwanted");
        let missing = (backup.missing_bytes > 0).then_some("lacks blocks that the cluster had lost before");
        Backup {
            missing_bytes: backup.missing_bytes,
            warning: map.backup_warning(self.name, &backup.id).or(rejection).or(missing).map(String::from),
            withheld: false,
            name_reused: false,
            id: backup.id,
            target: self.name.into(),
            subject_type: subject_type_of(&backup.owner),
            name: backup.name,
            created_ms: backup.created.saturating_mul(1000),
            sequence: backup.sequence,
            size: backup.size,
            disks: backup.disks,
            scheduled: backup.source.starts_with(SCHEDULED_SOURCE),
        }
    }
}

/// Executes the job of a task. Returns its result as JSON, or an empty string.
pub async fn execute(
    shared: &Arc<Shared>,
    vms: &LocalVms,
    map: &ClusterMap,
    task: TaskId,
) -> Result<String, ApiError> {
    let job = map.backup_job(task).ok_or_else(deleted)?;
    let repository = Repository { task: Some(task), ..Repository::find(shared, map, &job.target)? };

    match &job.work {
        &BackupWork::Store { subject, is_scheduled } => {
            Ok(json!(repository.store(subject, is_scheduled).await?).to_string())
        }
        BackupWork::Verify { backup } => {
            Ok(json!(repository.verify(map, backup.as_deref()).await?).to_string())
        }
        BackupWork::RestoreSite { request, .. } => {
            Ok(json!(repository.restore_site(task, request).await?).to_string())
        }
        BackupWork::Describe => repository.describe_site().await.map(|()| String::new()),
        BackupWork::Restore { backup, volumes, state } => match state.rehearsal {
            Some(order) => Ok(json!(repository.rehearse(vms, task, backup, order).await?).to_string()),
            None => Ok(json!(repository.restore(task, backup, volumes).await?).to_string()),
        },
        BackupWork::Prune | BackupWork::PruneNow => {
            Ok(json!(repository.prune(job.work == BackupWork::PruneNow).await?).to_string())
        }
        BackupWork::Check => Ok(json!(repository.check(Reading::Everything).await?.0).to_string()),
    }
}

impl Repository<'_> {
    /// Reads a backup back. Without `id`, checks all backups first, and takes the last backup of another subject each
    /// time. Returns `None` if the repository has no backup and none is recorded, or if the backup exceeds what is left of
    /// the target's read limit.
    ///
    /// Each check reads one of `CHECK_SLICES` slices of the repository's data, or all of it if recorded damage needs that.
    /// The number of slices read so far also selects the subject whose turn it is.
    async fn verify(&self, map: &ClusterMap, id: Option<&str>) -> Result<Option<VerifyReport>, ApiError> {
        let target = map.backup_targets.get(self.name).ok_or_else(deleted)?;
        let turn = target.integrity.slices_read;

        let mut bytes_left = None;
        if id.is_none() {
            let reading = match &target.damage {
                Some(damage) if damage.needs_full_read => Reading::Everything,
                _ => Reading::Slice {
                    number: turn,
                    count: holdfast_cluster::CHECK_SLICES,
                    from: target.integrity.unread_from,
                    bytes_max: target.check_bytes,
                },
            };
            let (_, read_bytes) = self.check(reading).await?;
            bytes_left = target.check_bytes.map(|limit| limit.saturating_sub(read_bytes));
        }

        // Choose the backup: the requested one, or else the last backup of the subject whose turn it is.
        let map = &*self.shared.wait_for_newest_map().await;
        let recorded: Vec<&StoredBackup> = map.last_backups(self.name).map(|(_, last)| last).collect();
        let in_turn = recorded.get(turn as usize % recorded.len().max(1));
        let id = id.or(in_turn.map(|last| last.id.as_str()));

        // Find it in the repository. A file that the target withholds is an error only if it may be this backup.
        let mut listing = self.list().await?;
        listing.withheld.retain(|listed_id, _| id.is_none_or(|id| listed_id == id));
        let all = listing.complete()?;
        let matching = all
            .iter()
            .enumerate()
            .filter(|(_, backup)| id.is_none_or(|id| backup.ids().any(|listed_id| listed_id == id)));

        // Any snapshot file can claim `id` as a former ID, so prefer the backup whose current ID it is.
        let Some((position, backup)) = matching.max_by_key(|(_, backup)| id == Some(&backup.id)) else {
            let Some(id) = id else { return Ok(None) };
            let what = format!("the repository has no readable backup {id:.8}");
            return Err(ApiError::new(ErrorKind::NotFound, what));
        };

        if bytes_left.is_some_and(|left| backup.size > left) {
            return Ok(None);
        }

        let last = recorded.iter().find(|last| last.id == backup.id);
        let compared = self.read_back(map, &backup.id, last.map_or(&[], |last| &last.snapshots)).await?;
        self.record_passed(backup, &all[position + 1..]).await;
        Ok(Some(VerifyReport { compared, backup: self.show(backup.clone()) }))
    }

    /// Reads a backup, and compares it with `snapshots` if they are intact. Returns true if it was compared.
    async fn read_back(
        &self,
        map: &ClusterMap,
        backup: &str,
        snapshots: &[SnapshotId],
    ) -> Result<bool, ApiError> {
        // Returns the export names of all snapshots, or `None` if there are none or one of them is not intact.
        let intact_exports = |map: &ClusterMap| {
            let is_intact = |id: &&_| map.snapshot(**id).is_some_and(|s| s.is_listed() && !s.is_doubtful);
            let export = |id| Some(id).filter(is_intact).and_then(|id| snapshot_export(map, *id).ok());
            snapshots.iter().map(export).collect::<Option<Vec<String>>>().filter(|all| !all.is_empty())
        };

        let mut expected = Vec::new();
        for (export, id) in intact_exports(map).unwrap_or_default().into_iter().zip(snapshots) {
            let empty = queries::empty_segments(self.shared, map, *id, None).await;
            expected.push(ExpectedDisk { export, empty });
        }
        let expected = (!expected.is_empty()).then_some(expected);

        // The outer error says that the job could not run, and the inner one is its verdict.
        let verify = |expected| Operation::Verify { backup: backup.into(), expected };
        let Err(error) = self.outcome::<()>(verify(expected)).await? else {
            return Ok(intact_exports(map).is_some());
        };

        if intact_exports(map) != intact_exports(&*self.shared.newest_map().await) {
            // The next backup has replaced the snapshots meanwhile, so repeat the read without the comparison.
            self.run::<()>(verify(None)).await?;
            return Ok(false);
        }

        if error.kind == BackupError::Differs {
            self.record_damage(&error.message, Some(backup)).await;
        }
        if matches!(error.kind, BackupError::Damaged | BackupError::Differs) {
            // Find the other backups that share the damage.
            self.check(Reading::Nothing).await?;
        }
        Err(worker::api_error(error))
    }
}
