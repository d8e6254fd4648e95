//! API types and endpoints for backup policies and the state of each object's backups.

use crate::backups::BackupAttempt;
use crate::danger::Danger;
use crate::endpoint::{Empty, Endpoint, Role, Scope};
use crate::list::{List, ListQuery};
use crate::rehearsals::{RehearsalPlan, RehearsalStatus};
use crate::snapshots::{Schedule, SubjectType};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A schedule of backups for many virtual machines, volumes and images. A change that repeats `id` or `revision` is
/// refused if the policy has others by now.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BackupPolicy {
    /// Policy name: 1 to 63 characters from a-z, 0-9 and inner hyphens. It cannot be changed.
    pub name: String,
    /// ID, which is never reused. A path takes it as `id:ID`. It is absent until the upgrade to version 0.2 is confirmed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<u64>,
    /// Revision for use with `If-Match`. Changes whenever a setting changes that is no secret.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub revision: String,
    /// Name of the target.
    pub target: String,
    /// The interval and the retention.
    pub schedule: Schedule,
    /// True to cover all virtual machines, all volumes that belong to none, and all images and templates, including future
    /// ones.
    #[serde(default)]
    pub all: bool,
    /// The virtual machines that `all` leaves out.
    #[serde(default)]
    pub except: Vec<String>,
    /// The volumes that `all` leaves out.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub except_volumes: Vec<String>,
    /// The images and templates that `all` leaves out.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub except_images: Vec<String>,
    /// The virtual machines to cover, unless `all` is set.
    #[serde(default)]
    pub vms: Vec<String>,
    /// Tags. Unless `all` is set, the policy covers each virtual machine while it has one of them.
    #[serde(default)]
    pub tags: Vec<String>,
    /// The volumes to cover.
    #[serde(default)]
    pub volumes: Vec<String>,
    /// The images and templates to cover.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub images: Vec<String>,
    /// The disks that backups of virtual machines leave out, by the names of their volumes.
    #[serde(default)]
    pub exclude_disks: Vec<String>,
    /// The rehearsals, which boot each virtual machine from its last backup; null for none.
    #[serde(default)]
    pub rehearse: Option<RehearsalPlan>,
}

/// The result of a change to a backup policy, or of the removal of a target.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BackupChange {
    /// The policy after the change; null after a removal.
    pub policy: Option<BackupPolicy>,
    /// Sentences that say what the change deletes or leaves out. Only a dry run computes them.
    pub losses: Vec<String>,
}

/// The state of the backups of a virtual machine, a volume or an image in one target.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BackupStatus {
    /// The kind of object.
    #[serde(rename = "type")]
    pub subject_type: SubjectType,
    /// The object's name.
    pub name: String,
    /// Name of the target; null for an object that is not backed up.
    pub target: Option<String>,
    /// Names of the policies that cover the object.
    pub policies: Vec<String>,
    /// True if a policy excepts the object, and nothing else covers it.
    pub excepted: bool,
    /// Time of the content of the last backup.
    pub last_ms: Option<u64>,
    /// Age of the content of the last verified backup; null if there is none.
    pub verified_age_seconds: Option<u64>,
    /// Time when the next scheduled backup is due.
    pub next_ms: Option<u64>,
    /// The last attempt; null if none has ended.
    pub attempt: Option<BackupAttempt>,
    /// The last check of the target; null if there was none.
    pub target_check: Option<BackupAttempt>,
    /// The known damage in the target, which pauses retention; null if there is none.
    pub damage: Option<String>,
    /// The attempts to boot the virtual machine from its backups.
    #[serde(default)]
    pub rehearsals: RehearsalStatus,
}

pub const BACKUP_POLICIES: Endpoint<(), ListQuery, Empty, List<BackupPolicy>> =
    Endpoint::get("/v1/backup-policies", "List backup policies, sorted by name");
pub const BACKUP_POLICY: Endpoint<String, Empty, Empty, BackupPolicy> =
    Endpoint::get("/v1/backup-policies/{name}", "Get a backup policy");
pub const ADD_BACKUP_POLICY: Endpoint<(), Empty, BackupPolicy, BackupChange> =
    Endpoint::post("/v1/backup-policies", Role::Admin, "Add a backup policy")
        .dry_run()
        .dangerous(&[Danger::LOSSES]);
pub const SET_BACKUP_POLICY: Endpoint<String, Empty, BackupPolicy, BackupChange> =
    Endpoint::put("/v1/backup-policies/{name}", Role::Admin, "Replace a backup policy")
        .dry_run()
        .dangerous(&[Danger::LOSSES]);
pub const REMOVE_BACKUP_POLICY: Endpoint<String, Empty, Empty, BackupChange> =
    Endpoint::delete("/v1/backup-policies/{name}", Role::Admin, "End a backup policy; its backups stay")
        .dry_run()
        .dangerous(&[Danger::disruptive("Policy {name} makes no more backups."), Danger::LOSSES]);
pub const BACKUP_STATUS: Endpoint<(), ListQuery, Empty, List<BackupStatus>> = Endpoint::get(
    "/v1/backups",
    "List the backup state of all virtual machines, standalone volumes and images, once for each target",
)
.scoped(Scope::Filtered);
