//! Applies the limits of operators and of roles on a tag to requests, and words the denials (docs/design/security.md#delegates).
//!
//! core/director decides. Each proposal of such a caller passes [`Context::check_effect`], so a new operation cannot
//! exceed a share or undo a protection of data either. The handlers ask about tasks, alarms and the turns of policies.

use super::Context;
use crate::rejection::rejected;
use crate::unix_seconds;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{ClusterMap, Command, Role, apply};
use holdfast_director::delegation::{
    self, DELEGATED_OVERCOMMIT, DELEGATED_TASKS, DELEGATED_VOLUMES, Denial, MAX_DISARM_SECONDS, Resource,
};
use std::time::Duration;
use tokio::sync::MutexGuard;
use tokio::time::timeout;

/// Maximum time that a delegate's proposal waits for those before it.
const TURN_TIMEOUT: Duration = Duration::from_secs(20);
const ASK_ADMIN: &str = "ask an admin of the whole cluster";

impl Context {
    /// Returns true for a caller who may change something, but is no admin of the whole cluster.
    pub fn is_delegate(&self) -> bool {
        self.caller().rights.highest() >= Some(Role::Operator) && !self.caller().is_admin()
    }

    /// Words a next step that needs an admin of the whole cluster, so that the caller can follow it. `step` begins with a verb.
    pub fn admins_step(&self, step: &str) -> String {
        if self.caller().is_admin() { step.into() } else { format!("{ASK_ADMIN} to {step}") }
    }

    /// Fails if a delegate's command would undo a protection or exceed a share, when it is applied to `map`.
    pub fn check_effect(&self, map: &ClusterMap, command: &Command) -> Result<(), ApiError> {
        if !self.is_delegate() {
            return Ok(());
        }

        // A command that this map rejects must not be proposed: a later map may accept it, and nothing would check it then.
        let mut after = map.clone();
        apply(&mut after, command.clone()).map_err(rejected)?;
        delegation::check_effect(map, &after, &self.caller().rights, unix_seconds()).map_err(denied)
    }

    /// Checks a delegate's command against the latest map. Until the result is dropped, this host admits no other such
    /// command, because parallel requests would all see the same free share.
    pub(crate) async fn admit_effect(
        &self,
        command: &Command,
    ) -> Result<Option<MutexGuard<'_, ()>>, ApiError> {
        if !self.is_delegate() {
            return Ok(None);
        }

        let turn = timeout(TURN_TIMEOUT, self.server.delegates_turn.lock()).await.map_err(|_| {
            ApiError::new(
                ErrorKind::Unavailable,
                "earlier changes through this host have not finished: nothing was done",
            )
            .hint("try again in a moment")
        })?;
        self.check_effect(&*self.newest_map().await, command)?;
        Ok(Some(turn))
    }
}

/// Returns the API's error for a denial, with the next step.
pub fn denied(denial: Denial) -> ApiError {
    const ASK_OPERATOR: &str = "ask an operator of the whole cluster";
    let forbidden = |what: &str, hint: &str| ApiError::new(ErrorKind::Forbidden, what).hint(hint);
    let waits = |what: &str| {
        ApiError::new(ErrorKind::Conflict, what)
            .hint(format!("wait for it, or {ASK_ADMIN}; see `holdfast backup status`"))
    };

    match denial {
        Denial::LeadersTask(id) => forbidden(
            &format!("the cluster started task {}, so a role on a tag cannot cancel it", id.0),
            ASK_OPERATOR,
        ),
        Denial::ScheduledTask(id) => forbidden(
            &format!("a schedule started task {}, so only an admin of the whole cluster may cancel it", id.0),
            ASK_ADMIN,
        ),
        Denial::AdminsTask(id) => forbidden(
            &format!("an admin started task {}, so only an admin of the whole cluster may cancel it", id.0),
            ASK_ADMIN,
        ),
        Denial::Alarm => {
            forbidden("a role on a tag may acknowledge only alarms about the state of a guest", ASK_OPERATOR)
        }
        Denial::LongDisarming => forbidden(
            &format!(
                "an operator may disarm high availability for at most {} days",
                MAX_DISARM_SECONDS / 86_400
            ),
            "choose a shorter time, or ask an admin",
        )
        .field("seconds"),
        Denial::ScheduledSnapshot => {
            forbidden("a schedule keeps this snapshot, so a role on a tag cannot delete it", ASK_ADMIN)
        }
        Denial::BackupSnapshot => forbidden(
            "the next backup builds on this snapshot, so a role on a tag cannot delete it",
            ASK_ADMIN,
        ),
        Denial::PermanentDeletion => forbidden(
            "a role on a tag may delete a virtual machine only into the recycle bin",
            "omit `now`, and wait until the virtual machine is created; or ask an admin of the whole cluster",
        ),
        Denial::LeavesSchedule { volume } => forbidden(
            &format!("a role on a tag cannot take volume {volume} out of its schedule of snapshots"),
            ASK_ADMIN,
        ),
        Denial::LeavesPolicy { volume, policy } => forbidden(
            &format!("a role on a tag cannot take volume {volume} out of backup policy {policy}"),
            ASK_ADMIN,
        ),
        Denial::AbandonsVolume { volume } => forbidden(
            &format!(
                "volume {volume} would keep its space without a VM, where a role on a tag cannot reach it"
            ),
            &format!(
                "if nobody needs its data, remove the disk with `delete`; otherwise {ASK_ADMIN} to detach it"
            ),
        ),
        Denial::BackupDue { policy } => {
            waits(&format!("the backup of policy {policy} is due, and goes first"))
        }
        Denial::RehearsalDue => waits("the test restore of a policy is due, and goes first"),
        Denial::Share(resource) => beyond_share(resource),
    }
}

fn beyond_share(resource: Resource) -> ApiError {
    let (what, remedy) = match resource {
        Resource::Pool(pool) => (
            format!(
                "pool {pool} would be provisioned to more than {DELEGATED_OVERCOMMIT} times its capacity"
            ),
            "use less space",
        ),
        Resource::Volumes => {
            (format!("the cluster would have more than {DELEGATED_VOLUMES} volumes"), "grow an existing disk")
        }
        Resource::Journal => {
            ("the journal of a disk would be nearly full".into(), "use smaller disks or fewer snapshots")
        }
        Resource::CopyMemory => {
            ("a host would have little memory left for new volumes".into(), "use less space")
        }
        Resource::Snapshots(volume) => (
            format!("the remaining snapshots of volume {volume} are kept for backups, schedules and admins"),
            "have old snapshots deleted",
        ),
        Resource::Tasks => (
            format!("more than {DELEGATED_TASKS} requested tasks would run"),
            "try again when some have ended",
        ),
        Resource::BackupJobs(target) => (
            format!("the remaining jobs in backup target {target} are kept for its policies"),
            "try again when some have ended",
        ),
        Resource::FailoverCapacity => (
            "the virtual machines of others would lack memory, now or after a host failure".into(),
            "use less memory, stop another virtual machine",
        ),
    };
    ApiError::new(ErrorKind::Refused, format!("the request exceeds the share of your role: {what}"))
        .hint(format!("{remedy}, or {ASK_ADMIN}"))
}
