//! API types and endpoints for the snapshots, clones and rollbacks of volumes and VMs.

use crate::bin::Deleted;
use crate::cluster::ObjectType;
use crate::danger::Danger;
use crate::endpoint::{Empty, Endpoint, Role, Scope};
use crate::tasks::Task;
use crate::volumes::Volume;
use holdfast_events::Object;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The kind of object that has snapshots or backups.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum SubjectType {
    /// A single volume.
    #[default]
    Volume,
    /// A virtual machine with all its disks.
    Vm,
    /// An image, or a template with all its disks.
    Image,
}

/// The reason why a snapshot was taken.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum SnapshotKind {
    /// Somebody asked for the snapshot. It stays until somebody deletes it.
    #[default]
    Manual,
    /// A schedule took the snapshot. Its retention, or a lack of space, deletes it.
    Scheduled,
    /// The snapshot holds the state that a rollback replaced.
    Rollback,
    /// The snapshot holds the content of the last backup, so that the next one reads only the changes.
    Backup,
}

/// The space that a state of a volume takes, for one copy. Blocks that a clone inherits count only for its origin.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SpaceUsage {
    /// Bytes that this state has: `exclusive` plus `shared`.
    pub total: u64,
    /// Bytes that no other snapshot has, nor the current state. Deleting the snapshot frees them.
    pub exclusive: u64,
    /// Bytes that another snapshot or the current state has too.
    pub shared: u64,
}

/// A read-only state of a volume, or of all disks of a virtual machine at one instant.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Snapshot {
    /// Snapshot name.
    pub name: String,
    /// The text that was given when the snapshot was taken.
    pub description: Option<String>,
    /// The reason why the snapshot was taken.
    pub kind: SnapshotKind,
    /// Creation time.
    pub created_ms: u64,
    /// Names of the volumes that the snapshot includes.
    pub volumes: Vec<String>,
    /// The part of `volumes` that the virtual machine no longer has as disks.
    pub detached: Vec<String>,
    /// The disks that the virtual machine had, and whose part of the snapshot was deleted. A volume that no longer exists
    /// is given as `~ID`.
    pub missing: Vec<String>,
    /// The disks that the virtual machine got after the snapshot. A rollback leaves them as they are.
    #[serde(default)]
    pub added: Vec<String>,
    /// True if only this snapshot has the content from before a rollback or a restore in place that is unfinished.
    #[serde(default)]
    pub is_only_undo: bool,
    /// True if the guest's file systems were frozen. Otherwise they are as after a power cut.
    pub frozen: bool,
    /// True after a salvage or a recovery of the cluster. Parts of the snapshot may be from another instant.
    pub doubtful: bool,
    /// True if the snapshot inherits blocks from an origin. Flattening the clone does not change that.
    pub reads_origin: bool,
    /// Names of the volumes that were cloned from the snapshot.
    pub clones: Vec<String>,
    /// Space taken; null unless `sizes` was requested and every segment answered.
    pub usage: Option<SpaceUsage>,
}

/// A schedule of snapshots or backups. A result is kept if any rule keeps it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Schedule {
    /// Interval in seconds.
    #[serde(
        default = "crate::defaults::schedule_seconds",
        skip_serializing_if = "crate::defaults::is_unset"
    )]
    pub every_seconds: u64,
    /// Runs are due this many seconds after each multiple of the interval since 1970, in local time.
    #[serde(default)]
    pub offset_seconds: u64,
    /// Keep this many of the latest results.
    #[serde(default)]
    pub keep: u16,
    /// Keep the last result of this many days.
    #[serde(default)]
    pub keep_daily: u16,
    /// Keep the last result of this many weeks.
    #[serde(default)]
    pub keep_weekly: u16,
    /// Keep the last result of this many months.
    #[serde(default)]
    pub keep_monthly: u16,
    /// Keep the last result of this many years.
    #[serde(default)]
    pub keep_yearly: u16,
    /// Time zone of the runs and of the retention, such as `Europe/Berlin`. Defaults to UTC.
    #[serde(default)]
    pub zone: Option<String>,
}

/// The snapshots of a volume or a virtual machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SnapshotList {
    /// The snapshots, oldest first.
    pub items: Vec<Snapshot>,
    /// Space taken by the current state; null unless `sizes` was requested and every segment answered.
    pub current: Option<SpaceUsage>,
    /// The schedule of snapshots, if there is one.
    pub schedule: Option<Schedule>,
}

/// Options for listing snapshots.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SnapshotQuery {
    /// Count the space of each snapshot. This reads the metadata of every segment.
    #[serde(default)]
    pub sizes: bool,
}

/// A request to take a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateSnapshot {
    /// Snapshot name: 1 to 63 characters from a-z, 0-9 and inner hyphens. Defaults to the current time. Other text is
    /// converted to such a name, and becomes the default description.
    #[serde(default)]
    pub name: Option<String>,
    /// Free text of at most 256 bytes.
    #[serde(default)]
    pub description: Option<String>,
}

impl CreateSnapshot {
    /// Converts a title such as "Before update" to a name, and keeps the title as the default description. A title
    /// that cannot be converted leaves no name.
    pub fn normalized(self) -> Self {
        let is_plain = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-');
        let is_name = |text: &str| text.trim_matches('-') == text && text.bytes().all(is_plain);
        let Some(title) = self.name.as_deref().filter(|text| !is_name(text)) else { return self };
        let words = title.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
        let name = words.collect::<Vec<_>>().join("-").to_ascii_lowercase();
        let name = (title.is_ascii() && !name.is_empty()).then_some(name);
        Self { name, description: self.description.or(self.name) }
    }
}

/// A request to return to a snapshot. The current state is kept as a new snapshot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Rollback {
    /// Stop a running virtual machine like a power cut, and start it afterwards.
    #[serde(default)]
    pub restart: bool,
    /// Proceed even if initiators are connected or a host does not answer. Their caches are then wrong.
    #[serde(default)]
    pub force: bool,
    /// Proceed without the snapshot's `detached` and `missing` disks.
    #[serde(default)]
    pub partial: bool,
}

/// A request to create a clone, which shares all blocks with its origin until it writes them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CreateClone {
    /// Name of the clone.
    pub name: String,
    /// The snapshot to clone. Defaults to the current state.
    #[serde(default)]
    pub snapshot: Option<String>,
    /// Proceed without the snapshot's `missing` disks.
    #[serde(default)]
    pub partial: bool,
    /// Number of copies of the clone. The origin's number is the default and the maximum.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copies: Option<u8>,
}

/// A request to clone a virtual machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CloneVm {
    #[serde(flatten)]
    pub clone: CreateClone,
    /// First-boot configuration of the clone. Without `user` and `user_data`, the clone keeps the original's login.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cloud_init: Option<crate::vms::CloudInit>,
    /// Tags of the clone. It gets none of the original's.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tags: Vec<String>,
}

/// The endpoints that volumes and VMs have in common.
pub struct Endpoints {
    pub list: Endpoint<String, SnapshotQuery, Empty, SnapshotList>,
    pub create: Endpoint<String, Empty, CreateSnapshot, Snapshot>,
    pub delete: Endpoint<(String, String), Empty, Empty, Deleted>,
    pub rollback: Endpoint<(String, String), Empty, Rollback, Task>,
    pub schedule: Endpoint<String, Empty, Schedule, ScheduleChange>,
    pub unschedule: Endpoint<String, Empty, Empty, Empty>,
}

/// The answer to a new schedule of snapshots.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ScheduleChange {
    /// Sentences that say which existing snapshots the schedule deletes.
    pub losses: Vec<String>,
}

macro_rules! endpoints {
    ($path:literal, $noun:literal, $scope:expr) => {
        Endpoints {
            list: Endpoint::get(concat!($path, "/snapshots"), concat!("List the snapshots of a ", $noun))
                .scoped($scope),
            create: Endpoint::post(
                concat!($path, "/snapshots"),
                Role::Operator,
                concat!("Take a snapshot of a ", $noun),
            )
            .harmless()
            .scoped_with($scope, &["name", "description"]),
            delete: Endpoint::delete(
                concat!($path, "/snapshots/{snapshot}"),
                Role::Admin,
                concat!("Delete a snapshot of a ", $noun, "; its clones stay"),
            )
            .dangerous(&[Danger::irreversible("Snapshot {snapshot} is deleted permanently.")])
            .scoped($scope),
            rollback: Endpoint::post(
                concat!($path, "/snapshots/{snapshot}/rollback"),
                Role::Admin,
                concat!("Return a ", $noun, " to a snapshot"),
            )
            .dangerous(&[Danger::disruptive("The data returns to the state of snapshot {snapshot}.")])
            .starts_task()
            .scoped_with($scope, &["restart", "force", "partial"]),
            schedule: Endpoint::put(
                concat!($path, "/snapshot-schedule"),
                Role::Admin,
                concat!("Take snapshots of a ", $noun, " regularly"),
            )
            .dry_run()
            .dangerous(&[Danger::LOSSES]),
            unschedule: Endpoint::delete(
                concat!($path, "/snapshot-schedule"),
                Role::Admin,
                concat!("End the scheduled snapshots of a ", $noun, "; existing ones stay"),
            )
            .dangerous(&[Danger::disruptive("The schedule takes no more snapshots. Existing ones stay.")]),
        }
    };
}

// A volume may have snapshots from the time before it was attached to its VM.
static OF_VOLUME: Endpoints = endpoints!("/v1/volumes/{volume}", "volume", Scope::Cluster);
static OF_VM: Endpoints = endpoints!("/v1/vms/{vm}", "virtual machine", Scope::Vm);
pub const CLONE_VOLUME: Endpoint<String, Empty, CreateClone, Volume> =
    Endpoint::post("/v1/volumes/{volume}/clone", Role::Admin, "Clone a volume or one of its snapshots")
        .harmless();
pub const FLATTEN_VOLUME: Endpoint<String, Empty, Empty, Task> = Endpoint::post(
    "/v1/volumes/{volume}/flatten",
    Role::Admin,
    "Copy the blocks that a clone inherits, so that it no longer needs its origin; the clone may be in use",
)
.starts_task()
.harmless();
pub const CLONE_VM: Endpoint<String, Empty, CloneVm, Task> = Endpoint::post(
    "/v1/vms/{vm}/clone",
    Role::Admin,
    "Clone a virtual machine; the clone is stopped, and has new MAC addresses and a new UUID",
)
.starts_task()
.harmless();

impl SubjectType {
    /// Returns the object of this type that has the name.
    pub fn named(self, name: &str) -> Object {
        match self {
            SubjectType::Volume => Object::Volume(name.into()),
            SubjectType::Vm => Object::Vm(name.into()),
            SubjectType::Image => Object::Image(name.into()),
        }
    }

    /// Returns the endpoints for snapshots. Those of an image are reached through its volumes.
    pub fn endpoints(self) -> &'static Endpoints {
        match self {
            SubjectType::Volume | SubjectType::Image => &OF_VOLUME,
            SubjectType::Vm => &OF_VM,
        }
    }

    pub const fn object_type(self) -> ObjectType {
        match self {
            SubjectType::Volume => ObjectType::Volume,
            SubjectType::Vm => ObjectType::Vm,
            SubjectType::Image => ObjectType::Image,
        }
    }

    /// Returns the word for commands: `volume`, `vm` or `image`.
    pub const fn command(self) -> &'static str {
        match self {
            SubjectType::Volume => "volume",
            SubjectType::Vm => "vm",
            SubjectType::Image => "image",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_title_becomes_a_name_and_the_default_description() {
        let request = |name: Option<&str>, description: Option<&str>| CreateSnapshot {
            name: name.map(Into::into),
            description: description.map(Into::into),
        };
        for (title, name) in [
            ("Before update", Some("before-update")),
            (" v1.2 (old)", Some("v1-2-old")),
            ("a-", Some("a")),
            ("Änderung", None),
            ("?", None),
        ] {
            assert_eq!(request(Some(title), None).normalized(), request(name, Some(title)));
            assert_eq!(request(Some(title), Some("own")).normalized(), request(name, Some("own")));
        }
        for name in [None, Some("a--1")] {
            assert_eq!(request(name, None).normalized(), request(name, None));
        }
    }
}
