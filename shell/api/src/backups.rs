//! API types and endpoints for backups, their targets and their schedules.

use crate::backup_policies::BackupChange;
use crate::danger::Danger;
use crate::endpoint::{Empty, Endpoint, Role, Scope};
use crate::list::{List, ListQuery};
use crate::snapshots::SubjectType;
use crate::tasks::Task;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A repository in restic's format, outside the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BackupTarget {
    /// Target name.
    pub name: String,
    /// ID, which is never reused. A path takes it as `id:ID`. It is absent until the upgrade to version 0.2 is confirmed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<u64>,
    /// Revision for use with `If-Match`. Changes whenever a setting changes that is no secret.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub revision: String,
    /// A folder, or an address that starts with `s3:`, `rest:` or `sftp:`.
    pub location: String,
    /// True if the cluster deletes nothing there.
    pub append_only: bool,
    /// Bandwidth limit for each job except a restore; null if there is none.
    pub bytes_per_second: Option<u64>,
    /// Limit for the data that the daily check downloads; null if there is none.
    pub check_bytes: Option<u64>,
    /// The unit of deduplication that was requested for the new repository; null if none was recorded.
    #[serde(default)]
    pub chunk_bytes: Option<u64>,
    /// The credentials that are set. The value of a secret one is null.
    #[serde(default)]
    pub credentials: BTreeMap<String, Option<String>>,
    /// Size of the repository after the last backup or pruning; null if it was never measured.
    pub used_bytes: Option<u64>,
    /// True until somebody confirms that the password of a new repository is stored outside the cluster.
    #[serde(default)]
    pub password_unconfirmed: bool,
    /// ID of the repository. Another repository at the location is refused.
    pub repository: String,
    /// The last attempt to check all backups; null if there was none.
    pub verified: Option<BackupAttempt>,
    /// The last attempt to store the cluster's description, or to find it unchanged; null if there was none.
    pub described: Option<BackupAttempt>,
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
    #[serde(default = "crate::defaults::backup_target", skip_serializing_if = "crate::defaults::is_unset")]
    pub name: String,
    /// `/FOLDER`, `s3:https://HOST/BUCKET[/PATH]`, `rest:https://HOST[/PATH]` or `sftp:USER@HOST[:PORT]:/PATH`.
    /// Every host must reach it.
    pub location: String,
    /// The password of an existing repository. If omitted, a repository with a random password is created.
    #[serde(default)]
    pub password: Option<String>,
    /// True to create a repository with `password`. The location must not have one.
    #[serde(default)]
    pub create: bool,
    /// For S3: `access-key`, `secret-key` and optionally `region`. For SFTP: `key-file` and `known-hosts-file`, as
    /// paths on every host. For a REST server: optionally `rest-user` and `rest-password`.
    #[serde(default, deserialize_with = "crate::text::trimmed")]
    pub credentials: BTreeMap<String, String>,
    /// True if the cluster must delete nothing there. Only the server can enforce that against an intruder.
    #[serde(default)]
    pub append_only: bool,
    /// Bandwidth limit for each job except a restore. 0 means none.
    #[serde(default)]
    pub bytes_per_second: Option<u64>,
    /// Limit for the data that the daily check downloads. 0 means none.
    #[serde(default)]
    pub check_bytes: Option<u64>,
    /// Unit of deduplication in a new repository: a power of two from 64 KiB to 4 MiB. Defaults to $chunk_size.
    #[serde(default)]
    pub chunk_bytes: Option<u64>,
    /// True to create the repository in a folder that is on this host's own file system, or that other hosts cannot open.
    #[serde(default, skip_serializing_if = "crate::defaults::is_unset")]
    pub force: bool,
}

/// A request to change a backup target. Omitted fields keep their values.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ChangeBackupTarget {
    /// Another location of the same repository. It gets none of the old credentials.
    pub location: Option<String>,
    /// Another password that opens the repository.
    pub password: Option<String>,
    /// The credentials to replace. An empty value removes one.
    #[serde(deserialize_with = "crate::text::trimmed")]
    pub credentials: BTreeMap<String, String>,
    /// True if the cluster must delete nothing there.
    pub append_only: Option<bool>,
    /// Bandwidth limit for each job except a restore. 0 removes it.
    pub bytes_per_second: Option<u64>,
    /// Limit for the data that the daily check downloads. 0 removes it.
    pub check_bytes: Option<u64>,
}

/// A changed backup target.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ChangedBackupTarget {
    /// The target.
    #[serde(flatten)]
    pub target: BackupTarget,
    /// The hosts that could not open the repository, by name, each with the reason.
    pub failed_hosts: BTreeMap<String, String>,
    /// Sentences that say what the change deletes. Only a dry run computes them, and it opens nothing on other hosts.
    pub losses: Vec<String>,
}

/// The password of a backup target.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BackupPassword {
    /// The secret that encrypts the repository.
    pub password: String,
}

/// A request to free the unused data of a backup target.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct PruneBackupTarget {
    /// True to delete it at once, with the progress of interrupted backups. No other job may use the target.
    pub now: bool,
}

/// The result of a task that has pruned a backup target.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PruneReport {
    /// Size of the repository afterwards.
    pub used_bytes: u64,
    /// The reason why unfinished uploads may remain in the target. They are not part of `used_bytes`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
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
    /// The hosts that could not open the repository, by name, each with the reason.
    pub failed_hosts: BTreeMap<String, String>,
    /// The generated password. Nothing can be restored without it.
    pub password: Option<String>,
}

/// A complete backup of a virtual machine, a volume or an image.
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
    /// The reason why the backup may not restore completely; null if no known damage affects it.
    pub warning: Option<String>,
    /// True if the target lists the backup's file but does not send it. The size and the disks are then unknown. So are
    /// the type, the name and the time, unless it is the last backup that this cluster has stored of its object.
    #[serde(default)]
    pub withheld: bool,
    /// True if another object of this type has the backup's name now.
    #[serde(default)]
    pub name_reused: bool,
    /// The names of the disks. The list is empty if restic has rewritten the snapshot.
    #[serde(default)]
    pub disks: Vec<String>,
    /// Bytes that the cluster had lost before it made the backup. A restore then needs `accept_loss`.
    #[serde(default)]
    pub missing_bytes: u64,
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
    /// The first 100 ranges that the backup lacks, because the cluster had lost them.
    #[serde(default)]
    pub missing: Vec<LostRange>,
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
    /// Number of damaged or missing files that no backup needs. The next pruning removes them.
    pub unneeded_damaged_files: u64,
    /// The paths of the first of those files. The host's log has all.
    pub damaged_files: Vec<String>,
}

/// A request to store a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateBackup {
    /// Name of a virtual machine, or else of a volume, or else of an image or template. `volume:NAME` and `image:NAME`
    /// choose the type. `vm:id:ID`, `volume:id:ID` and `image:id:ID` give an ID.
    pub name: String,
}

/// A request to restore a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RestoreBackup {
    /// Name of the new volume, image or stopped virtual machine, or of the one to overwrite. A restore in place
    /// without a name overwrites the original, whatever its name is now.
    #[serde(default)]
    pub name: Option<String>,
    /// Pool for the volumes. Each defaults to that of its original, whose copies it also gets outside `default`.
    #[serde(default)]
    pub pool: Option<String>,
    /// Number of copies. Defaults to $copies.
    #[serde(default)]
    pub copies: Option<u8>,
    /// The network for a virtual machine that had only one. It is refused for others, because it would join networks.
    #[serde(default)]
    pub network: Option<String>,
    /// The network to use in place of each named network of the backup. The others keep their names.
    #[serde(default)]
    pub networks: BTreeMap<String, String>,
    /// True for a new UUID, new MAC addresses and a new cloud-init ID. This is implied if the original still exists.
    #[serde(default)]
    pub new_identity: bool,
    /// True to write zeros for data that cannot be read. Otherwise such data fails the restore.
    #[serde(default)]
    pub accept_loss: bool,
    /// The name of the only disk to restore. `name` then means a volume.
    #[serde(default)]
    pub disk: Option<String>,
    /// True to overwrite the existing object, after taking a snapshot of it. It must not be in use.
    #[serde(default)]
    pub in_place: bool,
    /// True to restore even if retention then deletes backups, initiators are connected or a host does not answer.
    #[serde(default)]
    pub force: bool,
}

/// The result of a task that restores a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RestoreReport {
    /// Bytes that could not be read, and are zeros now.
    pub lost_bytes: u64,
    /// Ranges that include all lost bytes. If there are very many, the closest ones are joined.
    pub lost: Vec<LostRange>,
    /// The disks that a policy had left out of the backup. Their content is not restored.
    #[serde(default)]
    pub excluded_disks: Vec<String>,
    /// The new, empty volumes in the slots of the excluded disks.
    #[serde(default)]
    pub empty_disks: Vec<String>,
    /// The CD-ROMs that are left out, because this cluster has no image with their name.
    #[serde(default)]
    pub missing_cdroms: Vec<String>,
    /// Name of the restored object.
    pub name: Option<String>,
    /// The snapshot with the content from before a restore in place, and before its failed attempts.
    pub snapshot: Option<String>,
    /// The policies that back the new object up, in words; null after a restore in place.
    pub plans: Option<Vec<String>>,
}

/// A range that a restore could not read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LostRange {
    /// Name of the volume.
    pub volume: String,
    /// Start in bytes.
    pub offset: u64,
    /// Length in bytes.
    pub length: u64,
}

/// A request to read a backup back.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct VerifyBackup {
    /// ID of the backup. If omitted, the daily check of all backups runs, and reads one of them back.
    #[serde(default)]
    pub backup: Option<String>,
}

pub const BACKUP_TARGETS: Endpoint<(), ListQuery, Empty, List<BackupTarget>> =
    Endpoint::get("/v1/backup-targets", "List backup targets, sorted by name").scoped(Scope::Filtered);
pub const BACKUP_TARGET: Endpoint<String, Empty, Empty, BackupTarget> =
    Endpoint::get("/v1/backup-targets/{target}", "Get a backup target").scoped(Scope::Filtered);
pub const ADD_BACKUP_TARGET: Endpoint<(), Empty, AddBackupTarget, NewBackupTarget> = Endpoint::post(
    "/v1/backup-targets",
    Role::Admin,
    "Add a backup target, and create or open its repository",
)
.returns_secret()
.harmless();
pub const CHANGE_BACKUP_TARGET: Endpoint<String, Empty, ChangeBackupTarget, ChangedBackupTarget> =
    Endpoint::patch(
        "/v1/backup-targets/{target}",
        Role::Admin,
        "Change a backup target, and open it from every host",
    )
    .dry_run()
    .dangerous(&[Danger::LOSSES]);
pub const SHOW_BACKUP_PASSWORD: Endpoint<String, Empty, Empty, BackupPassword> = Endpoint::post(
    "/v1/backup-targets/{target}/show-password",
    Role::Admin,
    "Show the password of a target, unless it was confirmed as stored elsewhere",
)
.returns_secret()
.harmless();
pub const CONFIRM_BACKUP_PASSWORD: Endpoint<String, Empty, Empty, Empty> = Endpoint::post(
    "/v1/backup-targets/{target}/confirm-password",
    Role::Admin,
    "Confirm that the password of a target is stored outside the cluster; it is never shown again",
)
.dangerous(&[Danger::disruptive("The password of target {target} is never shown again.")]);
pub const PRUNE_BACKUP_TARGET: Endpoint<String, Empty, PruneBackupTarget, Task> = Endpoint::post(
    "/v1/backup-targets/{target}/prune",
    Role::Admin,
    "Apply the retention and free unused data; the result of the task is a PruneReport",
)
.starts_task()
.harmless();
pub const REMOVE_BACKUP_TARGET: Endpoint<String, Empty, Empty, BackupChange> = Endpoint::delete(
    "/v1/backup-targets/{target}",
    Role::Admin,
    "Forget a backup target; its repository stays",
)
.dry_run().dangerous(&[Danger::disruptive("The cluster forgets target {target} and its password. You need that password to read its backups again."), Danger::LOSSES]);
pub const BACKUPS: Endpoint<String, ListQuery, Empty, List<Backup>> =
    Endpoint::get("/v1/backup-targets/{target}/backups", "List the backups in a target, oldest first")
        .scoped(Scope::Filtered);
pub const CREATE_BACKUP: Endpoint<String, Empty, CreateBackup, Task> = Endpoint::post(
    "/v1/backup-targets/{target}/backups",
    Role::Operator,
    "Back up a virtual machine, a volume or an image; the result of the task is a BackupReport",
)
.starts_task()
.harmless()
.scoped_with(Scope::Filtered, &["name"]);
pub const DELETE_BACKUP: Endpoint<(String, String), Empty, Empty, Empty> =
    Endpoint::delete("/v1/backup-targets/{target}/backups/{backup}", Role::Admin, "Delete a backup")
        .dangerous(&[Danger::irreversible("The backup is deleted permanently from target {target}.")]);
pub const ACCEPT_BACKUP_LOSS: Endpoint<String, Empty, Empty, Empty> = Endpoint::delete(
    "/v1/backup-targets/{target}/vanished",
    Role::Admin,
    "Give up the backups that have vanished from a target, so that a check can pass and their data is pruned",
)
.dangerous(&[Danger::irreversible(
    "The next pruning deletes the data of the backups that have vanished from target {target}.",
)]);
pub const RESTORE_BACKUP: Endpoint<(String, String), Empty, RestoreBackup, Task> = Endpoint::post(
    "/v1/backup-targets/{target}/backups/{backup}/restore",
    Role::Admin,
    "Restore a backup as a new object or in place; the result of the task is a RestoreReport",
)
.starts_task()
.dangerous(&[Danger::disruptive("The backup overwrites the disks. A snapshot keeps their current content.")
    .when("in_place")])
.scoped_with(Scope::Backup, &["in_place", "accept_loss", "force"]);
pub const VERIFY_BACKUP: Endpoint<String, Empty, VerifyBackup, Task> = Endpoint::post(
    "/v1/backup-targets/{target}/verify",
    Role::Operator,
    "Read a backup back and compare it; the result of the task is a VerifyReport",
)
.starts_task()
.harmless();
pub const CHECK_BACKUP_TARGET: Endpoint<String, Empty, Empty, Task> = Endpoint::post(
    "/v1/backup-targets/{target}/check",
    Role::Operator,
    "Read all data of a target, and resume retention and pruning if it is intact; the result is a TargetReport",
)
.starts_task().harmless();
