//! API types and endpoints for backups, their targets and their schedules.

use crate::backend::Answer;
use crate::client::Client;
use crate::endpoint::{Empty, Endpoint, Role, done};
use crate::error::ApiError;
use crate::list::{self, List, ListQuery};
use crate::routes::Routes;
use crate::snapshots::{Schedule, SubjectType};
use crate::tasks::Task;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A repository in restic's format, outside the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BackupTarget {
    /// Target name.
    pub name: String,
    /// A folder, or an address that starts with `s3:` or `sftp:`.
    pub location: String,
    /// ID of the repository. Another repository at the location is refused.
    pub repository: String,
    /// The last attempt to read a backup back; null if there was none.
    pub verified: Option<BackupAttempt>,
    /// The last attempt to free unused data; null if there was none.
    pub pruned: Option<BackupAttempt>,
    /// The known damage; null if there is none. Retention and pruning are paused until a check has passed.
    pub damage: Option<String>,
}

/// The outcome of a backup, a verification or a pruning.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BackupAttempt {
    /// End time.
    pub ended_ms: u64,
    /// Error message; null on success.
    pub error: Option<String>,
}

/// A request to add a backup target.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AddBackupTarget {
    /// Target name: 1 to 63 characters from a-z, 0-9 and inner hyphens.
    pub name: String,
    /// `/FOLDER`, `s3:https://HOST/BUCKET[/PATH]` or `sftp:USER@HOST[:PORT]:/PATH`. Every node must reach it.
    pub location: String,
    /// The password of an existing repository. If omitted, a repository with a random password is created.
    #[serde(default)]
    pub password: Option<String>,
    /// True to create a repository with `password`. The location must not have one.
    #[serde(default)]
    pub create: bool,
    /// For S3: `access-key`, `secret-key` and optionally `region`. For SFTP: `key-file` and `known-hosts-file`, as
    /// paths on every node.
    #[serde(default)]
    pub credentials: BTreeMap<String, String>,
}

/// A new backup target.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NewBackupTarget {
    /// The target.
    #[serde(flatten)]
    pub target: BackupTarget,
    /// True if the repository was created, and false if it was found.
    pub created: bool,
    /// Number of backups in the repository.
    pub backups: u64,
    /// The generated password, which is never shown again. Nothing can be restored without it.
    pub password: Option<String>,
}

/// A complete backup of a volume or a virtual machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Backup {
    /// ID of the restic snapshot.
    pub id: String,
    /// Name of the target.
    pub target: String,
    /// The kind of object.
    #[serde(rename = "type")]
    pub subject_type: SubjectType,
    /// The name that the object had.
    pub name: String,
    /// Time of the content, by a host's clock, which may have been wrong.
    pub created_ms: u64,
    /// Place in the order of the backups of all targets. A later backup has a higher number, whatever its time is.
    pub sequence: u64,
    /// Sum of the disks' sizes, in bytes.
    pub size: u64,
    /// True if a schedule made the backup. Retention deletes only these.
    pub scheduled: bool,
}

/// The result of a task that stores a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BackupReport {
    /// The backup.
    pub backup: Backup,
    /// Bytes read from the cluster.
    pub read_bytes: u64,
    /// Growth of the repository in bytes.
    pub added_bytes: u64,
}

/// The result of a task that reads a backup back.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VerifyReport {
    /// The backup.
    pub backup: Backup,
    /// True if the content was compared with a snapshot. Otherwise only its checksums were verified.
    pub compared: bool,
}

/// The result of a task that has read a whole repository and found it intact.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TargetReport {
    /// Name of the target.
    pub target: String,
    /// Number of backups in it.
    pub backups: u64,
}

/// The state of the backups of a volume or a virtual machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BackupStatus {
    /// The kind of object.
    #[serde(rename = "type")]
    pub subject_type: SubjectType,
    /// The object's name.
    pub name: String,
    /// The schedule, if there is one.
    pub schedule: Option<BackupSchedule>,
    /// Time of the content of the last backup.
    pub last_ms: Option<u64>,
    /// Time when the next scheduled backup is due.
    pub next_ms: Option<u64>,
    /// The last attempt; null if none has ended.
    pub attempt: Option<BackupAttempt>,
    /// The known damage in the object's target, which pauses retention; null if there is none.
    pub damage: Option<String>,
}

/// A schedule of backups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BackupSchedule {
    /// Name of the target.
    pub target: String,
    /// The interval and the retention.
    pub schedule: Schedule,
}

/// A request to store a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateBackup {
    /// Name of a virtual machine or, if there is none, of a volume. `volume:NAME` always means the volume.
    pub name: String,
}

/// A request to restore a backup as a new object.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RestoreBackup {
    /// Name of the new volume or virtual machine. A virtual machine is stopped, and has new MAC addresses and a new
    /// UUID.
    pub name: String,
    /// Pool for the volumes. Defaults to `default`.
    #[serde(default)]
    pub pool: Option<String>,
    /// Number of copies. Defaults to 3, or the number of nodes if that is smaller.
    #[serde(default)]
    pub copies: Option<u8>,
    /// The network for all interfaces. Defaults to the networks that they had.
    #[serde(default)]
    pub network: Option<String>,
}

/// A request to read a backup back.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct VerifyBackup {
    /// ID of the backup. Defaults to the latest backup of some object, in turn.
    #[serde(default)]
    pub backup: Option<String>,
}

const TARGETS: Endpoint<(), ListQuery, Empty, List<BackupTarget>> =
    Endpoint::get("/v1/backup-targets", "List backup targets, sorted by name");
const ADD_TARGET: Endpoint<(), Empty, AddBackupTarget, NewBackupTarget> = Endpoint::post(
    "/v1/backup-targets",
    Role::Admin,
    "Add a backup target, and create or open its repository",
)
.returns_secret();
const REMOVE_TARGET: Endpoint<String, Empty, Empty, Empty> = Endpoint::delete(
    "/v1/backup-targets/{target}",
    Role::Admin,
    "Forget a backup target; its repository stays",
);
const BACKUPS: Endpoint<String, ListQuery, Empty, List<Backup>> =
    Endpoint::get("/v1/backup-targets/{target}/backups", "List the backups in a target, oldest first");
const CREATE: Endpoint<String, Empty, CreateBackup, Task> = Endpoint::post(
    "/v1/backup-targets/{target}/backups",
    Role::Operator,
    "Back up a virtual machine or a volume; the result of the task is a BackupReport",
)
.starts_task();
const DELETE: Endpoint<(String, String), Empty, Empty, Empty> =
    Endpoint::delete("/v1/backup-targets/{target}/backups/{backup}", Role::Admin, "Delete a backup");
const ACCEPT_LOSS: Endpoint<String, Empty, Empty, Empty> = Endpoint::delete(
    "/v1/backup-targets/{target}/vanished",
    Role::Admin,
    "Give up the backups that have vanished from a target, so that a check can pass and their data is pruned",
);
const RESTORE: Endpoint<(String, String), Empty, RestoreBackup, Task> = Endpoint::post(
    "/v1/backup-targets/{target}/backups/{backup}/restore",
    Role::Admin,
    "Restore a backup as a new virtual machine or volume",
)
.starts_task();
const VERIFY: Endpoint<String, Empty, VerifyBackup, Task> = Endpoint::post(
    "/v1/backup-targets/{target}/verify",
    Role::Operator,
    "Read a backup back and compare it; the result of the task is a VerifyReport",
)
.starts_task();
const CHECK: Endpoint<String, Empty, Empty, Task> = Endpoint::post(
    "/v1/backup-targets/{target}/check",
    Role::Operator,
    "Read all data of a target, and resume retention and pruning if it is intact; the result is a TargetReport",
)
.starts_task();
const STATUS: Endpoint<(), ListQuery, Empty, List<BackupStatus>> =
    Endpoint::get("/v1/backups", "List the objects that have backups or a schedule, with the last outcome");
const SCHEDULE: Endpoint<String, Empty, BackupSchedule, Empty> = Endpoint::put(
    "/v1/backups/{name}/schedule",
    Role::Admin,
    "Back up a virtual machine or a volume regularly",
);
const UNSCHEDULE: Endpoint<String, Empty, Empty, Empty> =
    Endpoint::delete("/v1/backups/{name}/schedule", Role::Admin, "End scheduled backups; existing ones stay");

/// Operations on backups.
pub trait Backups {
    fn backup_targets(&self, query: ListQuery) -> Answer<'_, List<BackupTarget>>;
    fn add_backup_target(&self, request: AddBackupTarget) -> Answer<'_, NewBackupTarget>;
    fn remove_backup_target(&self, target: String) -> Answer<'_, ()>;
    /// Reads the list from the repository. It includes the backups of other clusters.
    fn backups(&self, target: String, query: ListQuery) -> Answer<'_, List<Backup>>;
    fn create_backup(&self, target: String, request: CreateBackup) -> Answer<'_, Task>;
    fn delete_backup(&self, target: String, backup: String) -> Answer<'_, ()>;
    fn restore_backup(&self, target: String, backup: String, request: RestoreBackup) -> Answer<'_, Task>;
    fn verify_backup(&self, target: String, request: VerifyBackup) -> Answer<'_, Task>;
    fn check_backup_target(&self, target: String) -> Answer<'_, Task>;
    fn accept_backup_loss(&self, target: String) -> Answer<'_, ()>;
    fn backup_status(&self, query: ListQuery) -> Answer<'_, List<BackupStatus>>;
    /// Sets or removes a schedule. `name` is as in [`CreateBackup`].
    fn schedule_backups(&self, name: String, schedule: Option<BackupSchedule>) -> Answer<'_, ()>;
}

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(&TARGETS, |ask| async move { ask.node.backup_targets(ask.query).await })
        .on(&ADD_TARGET, |ask| async move { ask.node.add_backup_target(ask.body).await })
        .on(&REMOVE_TARGET, |ask| async move { ask.node.remove_backup_target(ask.path).await.map(done) })
        .on(&BACKUPS, |ask| async move { ask.node.backups(ask.path, ask.query).await })
        .on(&CREATE, |ask| async move { ask.node.create_backup(ask.path, ask.body).await })
        .on(&DELETE, |ask| async move { ask.node.delete_backup(ask.path.0, ask.path.1).await.map(done) })
        .on(&RESTORE, |ask| async move { ask.node.restore_backup(ask.path.0, ask.path.1, ask.body).await })
        .on(&VERIFY, |ask| async move { ask.node.verify_backup(ask.path, ask.body).await })
        .on(&CHECK, |ask| async move { ask.node.check_backup_target(ask.path).await })
        .on(&ACCEPT_LOSS, |ask| async move { ask.node.accept_backup_loss(ask.path).await.map(done) })
        .on(&STATUS, |ask| async move { ask.node.backup_status(ask.query).await })
        .on(
            &SCHEDULE,
            |ask| async move { ask.node.schedule_backups(ask.path, Some(ask.body)).await.map(done) },
        )
        .on(&UNSCHEDULE, |ask| async move { ask.node.schedule_backups(ask.path, None).await.map(done) })
}

impl Client {
    /// Fetches all pages of [`Backups::backup_targets`].
    pub async fn backup_targets(&self) -> Result<Vec<BackupTarget>, ApiError> {
        self.all_pages(&TARGETS).await
    }
    /// See [`Backups::add_backup_target`].
    pub async fn add_backup_target(&self, request: &AddBackupTarget) -> Result<NewBackupTarget, ApiError> {
        self.send(&ADD_TARGET, (), request).await
    }
    /// See [`Backups::remove_backup_target`].
    pub async fn remove_backup_target(&self, target: &str) -> Result<Empty, ApiError> {
        self.ask(&REMOVE_TARGET, target.into()).await
    }
    /// See [`Backups::accept_backup_loss`].
    pub async fn accept_backup_loss(&self, target: &str) -> Result<Empty, ApiError> {
        self.ask(&ACCEPT_LOSS, target.into()).await
    }
    /// Fetches all pages of [`Backups::backups`].
    pub async fn backups(&self, target: &str) -> Result<Vec<Backup>, ApiError> {
        list::all(|query| async move { self.query(&BACKUPS, target.into(), &query).await }).await
    }
    /// See [`Backups::create_backup`].
    pub async fn create_backup(&self, target: &str, name: &str) -> Result<Task, ApiError> {
        self.send(&CREATE, target.into(), &CreateBackup { name: name.into() }).await
    }
    /// See [`Backups::delete_backup`].
    pub async fn delete_backup(&self, backup: &Backup) -> Result<Empty, ApiError> {
        self.ask(&DELETE, (backup.target.clone(), backup.id.clone())).await
    }
    /// See [`Backups::restore_backup`].
    pub async fn restore_backup(&self, backup: &Backup, request: &RestoreBackup) -> Result<Task, ApiError> {
        self.send(&RESTORE, (backup.target.clone(), backup.id.clone()), request).await
    }
    /// See [`Backups::verify_backup`].
    pub async fn verify_backup(&self, target: &str, backup: Option<String>) -> Result<Task, ApiError> {
        self.send(&VERIFY, target.into(), &VerifyBackup { backup }).await
    }
    /// See [`Backups::check_backup_target`].
    pub async fn check_backup_target(&self, target: &str) -> Result<Task, ApiError> {
        self.ask(&CHECK, target.into()).await
    }
    /// Fetches all pages of [`Backups::backup_status`].
    pub async fn backup_status(&self) -> Result<Vec<BackupStatus>, ApiError> {
        self.all_pages(&STATUS).await
    }
    /// See [`Backups::schedule_backups`].
    pub async fn schedule_backups(
        &self,
        name: &str,
        schedule: Option<BackupSchedule>,
    ) -> Result<Empty, ApiError> {
        match schedule {
            Some(schedule) => self.send(&SCHEDULE, name.into(), &schedule).await,
            None => self.ask(&UNSCHEDULE, name.into()).await,
        }
    }
}
