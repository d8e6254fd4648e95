//! Limits what a delegate may do: an operator, or a role on a tag (docs/design/security.md#delegates).
//!
//! A delegate cannot undo a protection that an admin has set up, or use up what all others need. The caller has already
//! checked the role that the request needs. Every check here passes for an admin of the whole cluster.
//!
//! These are no quotas. All delegates share each limit, and nothing here limits what guests write.

mod losses;
mod protections;
mod shares;

pub use protections::{
    MAX_DISARM_SECONDS, check_acknowledgement, check_backup, check_cancellation, check_disarming,
    check_rehearsal, is_scheduled,
};
pub use shares::{
    DELEGATED_OVERCOMMIT, DELEGATED_TASKS, DELEGATED_VOLUMES, SNAPSHOT_RESERVE, check_snapshot,
};

use alloc::string::String;
use holdfast_cluster::{ClusterMap, Rights, Role, TaskId, UnixSeconds};

/// The reason why a request needs a higher role.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Denial {
    /// The leader has started the migration.
    LeadersTask(TaskId),
    /// A policy, or the upkeep of a backup target, has started the task.
    ScheduledTask(TaskId),
    AdminsTask(TaskId),
    /// The alarm is about backups, data or rules, and not about the state of a guest.
    Alarm,
    LongDisarming,
    ScheduledSnapshot,
    BackupSnapshot,
    /// The deletion would bypass the recycle bin.
    PermanentDeletion,
    /// A snapshot schedule would no longer cover the volume. The recycle bin keeps no schedule.
    LeavesSchedule {
        volume: String,
    },
    /// The backup policy would no longer cover the volume.
    LeavesPolicy {
        volume: String,
        policy: String,
    },
    /// The volume would keep its share of space, out of the caller's reach.
    AbandonsVolume {
        volume: String,
    },
    BackupDue {
        policy: String,
    },
    RehearsalDue,
    /// The request would exceed the delegates' share of a resource.
    Share(Resource),
}

/// A resource of which delegates get only a share.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Resource {
    /// The provisioned space of the named pool.
    Pool(String),
    Volumes,
    /// The journal of some disk, in which each copy and snapshot takes room.
    Journal,
    /// The memory of some host for the records of copies.
    CopyMemory,
    /// The snapshots of the named volume.
    Snapshots(String),
    Tasks,
    /// The job slots of the named backup target.
    BackupJobs(String),
    /// The memory that the VMs of others need after a host failure.
    FailoverCapacity,
}

/// Checks the caller's change of the map from `before` to `after`, whichever command has made it. The change must undo no
/// protection of data, and exceed no share.
pub fn check_effect(
    before: &ClusterMap,
    after: &ClusterMap,
    rights: &Rights,
    now: UnixSeconds,
) -> Result<(), Denial> {
    if is_admin(rights) {
        return Ok(());
    }
    losses::check_losses(before, after, rights, now)?;
    shares::check_growth(before, after, rights, now)
}

fn is_admin(rights: &Rights) -> bool {
    rights.cluster_role() == Some(Role::Admin)
}

fn is_cluster_operator(rights: &Rights) -> bool {
    rights.cluster_role() >= Some(Role::Operator)
}

fn require(holds: bool, otherwise: Denial) -> Result<(), Denial> {
    if holds { Ok(()) } else { Err(otherwise) }
}
