//! Keeps delegates from cancelling, silencing or starving the work of admins and policies.

use super::{Denial, is_admin, is_cluster_operator, require};
use crate::HostIndex;
use crate::rehearsals::{self, Due};
use holdfast_alarm::Code;
use holdfast_cluster::{ClusterMap, Rights, Subject, Task, TaskWork, UnixSeconds};
use holdfast_types::VmId;

/// Longest time for which an operator may disarm high availability. A mute has the same limit.
pub const MAX_DISARM_SECONDS: u64 = 30 * 24 * 3600;
/// Time for which a policy's rehearsal may be due before it goes ahead of those that delegates request.
const REHEARSAL_PATIENCE_SECONDS: u64 = 3600;

/// Returns true if a policy, or the upkeep of a backup target, has started the task. The cluster's only other tasks are
/// the leader's migrations.
pub fn is_scheduled(task: &Task) -> bool {
    task.actor.is_none() && !matches!(task.work, TaskWork::Migrate(_))
}

/// Checks that the caller, whose name is `who`, may cancel a task.
///
/// A task does not record whether its admin was limited to a tag. Such an admin therefore cancels no other admin's task.
pub fn check_cancellation(rights: &Rights, who: &str, task: &Task) -> Result<(), Denial> {
    match &task.actor {
        _ if is_admin(rights) => Ok(()),
        _ if is_scheduled(task) => Err(Denial::ScheduledTask(task.id)),
        Some(actor) => require(actor == who || !task.is_by_admin, Denial::AdminsTask(task.id)),
        None => require(is_cluster_operator(rights), Denial::LeadersTask(task.id)),
    }
}

/// Checks that the caller may acknowledge an alarm. An alarm that is acknowledged early is never sent to the admins.
pub fn check_acknowledgement(rights: &Rights, code: Code) -> Result<(), Denial> {
    let is_about_guest = matches!(
        code,
        Code::VmCrashing
            | Code::VmDown
            | Code::VmForcedOff
            | Code::VmDisconnected
            | Code::VmFrozen
            | Code::VmPaused
            | Code::VmPending
            | Code::VmRestarted
            | Code::VmRestartWaiting
            | Code::VmShutdownWaiting
            | Code::VmStartedEarly
            | Code::VmThawOverdue
            | Code::VmUnresponsive
    );
    require(is_about_guest || is_cluster_operator(rights), Denial::Alarm)
}

pub fn check_disarming(rights: &Rights, seconds: u64) -> Result<(), Denial> {
    require(seconds <= MAX_DISARM_SECONDS || is_admin(rights), Denial::LongDisarming)
}

/// Checks that a requested backup does not hold up a policy's.
///
/// The policy's backup waits while another one of its subject runs, and pauses after one that was cancelled.
pub fn check_backup(
    map: &ClusterMap,
    rights: &Rights,
    (subject, target): (Subject, &str),
    now: UnixSeconds,
) -> Result<(), Denial> {
    let plans = map.backup_plans_to(subject, target);
    match plans.iter().find(|plan| plan.due(map.moment(now)) <= now) {
        Some(plan) if !is_admin(rights) => Err(Denial::BackupDue { policy: plan.name.into() }),
        _ => Ok(()),
    }
}

/// Checks that a requested rehearsal does not hold up those of the policies. The cluster runs one at a time.
pub fn check_rehearsal(map: &ClusterMap, rights: &Rights, (vm, target): (VmId, &str)) -> Result<(), Denial> {
    if is_admin(rights) {
        return Ok(());
    }

    let hosts = HostIndex::new(map);
    let is_held_up = |due: &Due| {
        // A cancelled rehearsal postpones the policy's rehearsal of the same backup.
        let is_same = due.vm.id == vm && due.target == target;
        is_same || due.turn() <= map.uptime.0 && hosts.rehearsal_host(due.vm).is_ok()
    };
    let mut waiting =
        rehearsals::due(map).filter(|due| due.waited_seconds(map) >= REHEARSAL_PATIENCE_SECONDS);
    require(!waiting.any(|due| is_held_up(&due)), Denial::RehearsalDue)
}
