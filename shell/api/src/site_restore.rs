//! API types and endpoints for the restore of a whole site from a backup target.

use crate::danger::Danger;
use crate::endpoint::{Empty, Endpoint, Role};
use crate::snapshots::SubjectType;
use crate::tasks::Task;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A request to restore everything that a cluster had. The first six fields default to those of the last such request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RestoreSite {
    /// The name of the cluster, or the start of its ID. It is needed only if the target describes several.
    pub cluster: Option<String>,
    /// Use only the descriptions and backups from before this time.
    pub before_ms: Option<u64>,
    /// The network to use in place of each named network. The others are created as they were.
    pub networks: BTreeMap<String, String>,
    /// Pool for all volumes. Each defaults to that of its original.
    pub pool: Option<String>,
    /// Number of copies. Defaults to $copies; outside `default` to the original's.
    pub copies: Option<u8>,
    /// Names of the virtual machines, volumes and images to leave out.
    pub except: Vec<String>,
    /// True to ignore the last request, and to bring back what was restored and then deleted here.
    pub afresh: bool,
    /// True to start the virtual machines that ran, unless they have run here before. The old site must be off.
    pub start: bool,
    /// True to write zeros for data that cannot be read.
    pub accept_loss: bool,
    /// True to restore as much as possible despite obstacles, and even if retention then deletes backups.
    pub force: bool,
}

/// The work that the restore of a site would do.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SitePlan {
    /// The request, with the choices that it keeps from the last restore.
    pub request: RestoreSite,
    /// Name of the described cluster.
    pub cluster: String,
    /// ID of that cluster.
    pub cluster_id: String,
    /// Time of the last change that the description has recorded.
    pub described_ms: u64,
    /// True if this cluster has adopted the backups, or has made them itself.
    pub adopted: bool,
    /// The networks, pools and other settings that the restore creates, in words.
    pub settings: Vec<String>,
    /// The virtual machines, volumes and images, in the order of their restore.
    pub objects: Vec<SiteObject>,
    /// The space in each pool that gets data.
    pub space: Vec<PoolSpace>,
    /// The reasons for which the restore is refused, each with its remedy.
    pub obstacles: Vec<String>,
    /// The things that do not come back, or that come back changed.
    pub warnings: Vec<String>,
}

/// A virtual machine, a volume or an image of a site.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SiteObject {
    /// The kind of object.
    #[serde(rename = "type")]
    pub subject_type: SubjectType,
    /// The object's name.
    pub name: String,
    /// Start priority; null for a volume or an image.
    pub priority: Option<u8>,
    /// True if the virtual machine was meant to run.
    pub ran: bool,
    /// The step that the restore takes.
    pub step: SiteStep,
    /// ID of the latest backup; null if there is none.
    pub backup: Option<String>,
    /// Time of the backup's content. For an object that is here, this is the backup from which it came, if that is known.
    pub backup_ms: Option<u64>,
    /// An upper bound of the backup's data.
    pub data_bytes: u64,
}

/// The step that the restore of a site takes for one object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum SiteStep {
    /// The object is restored.
    Restore,
    /// A task is restoring the object already.
    Restoring,
    /// This cluster has the object, which stays as it is.
    Exists,
    /// This cluster has restored the object from an older backup, or from a rejected one. It stays as it is.
    Differs,
    /// The request leaves the object out.
    Excepted,
    /// The target has no backup of the object.
    NoBackup,
    /// The site had deleted the object, which stays deleted.
    Deleted,
    /// This cluster has restored the object and then deleted it.
    DeletedHere,
}

/// The space that a restore needs in a pool. Both figures count all copies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PoolSpace {
    /// Pool name.
    pub pool: String,
    /// An upper bound of the bytes that are written.
    pub needed_bytes: u64,
    /// The free bytes that restores may use.
    pub free_bytes: u64,
}

/// The result of a task that restores a site, also while it runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SiteReport {
    /// Number of the objects that are here now, including those of earlier runs.
    pub restored: u64,
    /// Number of the objects that should be here at the end.
    pub total: u64,
    /// Number of the virtual machines that were told to start.
    pub started: u64,
    /// The first failures, each with the name of its object.
    pub failures: Vec<String>,
    /// The first objects that got zeros for unreadable data, in words.
    pub losses: Vec<String>,
}

/// A request to take over another cluster's backups and policies in a target.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct AdoptBackups {
    /// The name of the cluster, or the start of its ID. It is needed only if the target describes several.
    pub cluster: Option<String>,
    /// True to adopt although objects here came from other backups, or the name of a policy is taken.
    pub force: bool,
}

/// The result of an adoption.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Adoption {
    /// Name of the predecessor.
    pub cluster: String,
    /// The task that marks the target as taken over; null in a dry run.
    pub task: Option<u64>,
    /// Names of the policies that are added.
    pub policies: Vec<String>,
    /// Sentences that say what the adoption deletes or leaves out. Only a dry run computes them.
    pub losses: Vec<String>,
}

pub const DESCRIBE_SITE: Endpoint<String, Empty, Empty, Task> = Endpoint::post(
    "/v1/backup-targets/{target}/describe",
    Role::Operator,
    "Store the cluster's current description in a target",
)
.starts_task()
.harmless();
pub const PLAN_SITE_RESTORE: Endpoint<String, Empty, RestoreSite, SitePlan> = Endpoint::post(
    "/v1/backup-targets/{target}/plan-restore",
    Role::Admin,
    "Show what the restore of a whole site would do, and everything that it lacks",
)
.harmless();
pub const RESTORE_SITE: Endpoint<String, Empty, RestoreSite, Task> = Endpoint::post(
    "/v1/backup-targets/{target}/restore",
    Role::Admin,
    "Restore a whole site, or continue that; the result of the task is a SiteReport",
)
.starts_task()
.harmless();
pub const ADOPT_BACKUPS: Endpoint<String, Empty, AdoptBackups, Adoption> = Endpoint::post(
    "/v1/backup-targets/{target}/adopt",
    Role::Admin,
    "Take over the backups and the policies of this cluster's predecessor",
)
.dry_run()
.dangerous(&[Danger::LOSSES]);
