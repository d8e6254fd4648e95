//! Problems of snapshots, rollbacks and backups.

use crate::coverage_problems::problem_of_all;
use crate::shutdown::is_catching_up;
use alloc::{format, string::String, vec::Vec};
use holdfast_alarm::{Code, ObjectType, Problem, Subject};
use holdfast_cluster::{self as cluster, BackupTarget, ClusterMap, UnixSeconds};
use holdfast_types::Growing;

/// Returns the problems of snapshots and backups, beginning with overdue snapshots and interrupted rollbacks.
pub(crate) fn check_backups(map: &ClusterMap, now: UnixSeconds) -> Vec<Problem> {
    let problem = |code, subject, what| {
        let kind =
            if matches!(subject, cluster::Subject::Vm(_)) { ObjectType::Vm } else { ObjectType::Volume };
        Problem::new(code, Subject::new(kind, map.name_of(subject).unwrap_or_default()), what)
    };

    let now = map.moment(now);
    let mut found = Vec::new();
    for (&subject, schedule) in &map.snapshot_schedules {
        if schedule.is_overdue(now) && !is_catching_up(map, Code::SnapshotOverdue, schedule, now.date) {
            let what = format!("the scheduled snapshot of {} is overdue", map.describe(subject));
            found.push(problem(Code::SnapshotOverdue, subject, what));
        }
    }

    let interrupted = map.rollbacks.iter().filter(|(_, rollback)| rollback.task.is_none());
    let interrupted = interrupted.map(|(volume, _)| cluster::Subject::Volume(*volume));
    // A volume in the bin needs no attention.
    for subject in interrupted.filter(|subject| !map.volumes_of(*subject).is_empty()) {
        let what = format!("the rollback, restore or creation of {} was interrupted", map.describe(subject));
        let unfinished = problem(Code::RollbackUnfinished, subject, what);
        let former = map.content_before_overwrite(map.volumes_of(subject).into_iter());
        found.push(match former.and_then(|id| map.rollback_command(id)) {
            Some(undo) => unfinished.advice(format!("repeat it, or undo it with `{undo}`")),
            None => unfinished,
        });
    }

    found.extend(crate::coverage_problems::check_coverage(map, now));
    found.extend(crate::rehearsal_problems::check_rehearsals(map));
    found.extend(check_targets(map));
    found.extend(check_descriptions(map));
    found.extend(check_pruning(map));
    found.extend(check_passwords(map));
    found
}

/// Returns one problem for all targets whose passwords may be lost with the cluster.
fn check_passwords(map: &ClusterMap) -> Option<Problem> {
    let unconfirmed = map.backup_targets.iter().filter(|(_, target)| target.is_password_unconfirmed);
    let describe = |(name, _)| {
        format!("nobody has confirmed that the password of backup target {name} is stored elsewhere")
    };
    let all: Vec<String> = unconfirmed.map(describe).collect();
    problem_of_all(Code::BackupPasswordUnconfirmed, &all, all.join("; "))
}

/// Returns one problem for all targets that have damage, or whose last verification failed.
fn check_targets(map: &ClusterMap) -> Option<Problem> {
    let describe = |(name, target): (&String, &Growing<BackupTarget>)| match &target.damage {
        Some(damage) => {
            Some(format!("retention and pruning of backup target {name} are paused: {}", damage.reason))
        }
        None => {
            let error = target.verified.as_ref()?.error.as_ref()?;
            Some(format!("the verification of backup target {name} failed: {error}"))
        }
    };
    let all: Vec<String> = map.backup_targets.iter().filter_map(describe).collect();
    let problem = problem_of_all(Code::BackupUnverified, &all, all.join("; "))?;
    if map.backup_targets.values().any(|target| target.damage.is_some()) {
        return Some(problem.advice(
            "`holdfast backup ls` marks the affected backups; back up again, run `holdfast backup verify`, and \
             follow \"Repair a damaged target\" in the manual",
        ));
    }
    Some(problem)
}

/// Returns one problem for all targets in which the cluster's description could not be stored.
fn check_descriptions(map: &ClusterMap) -> Option<Problem> {
    let describe = |(name, target): (&String, &Growing<BackupTarget>)| {
        let error = target.described.as_ref()?.error.as_ref()?;
        Some(format!("the description of the cluster could not be stored in backup target {name}: {error}"))
    };
    let all: Vec<String> = map.backup_targets.iter().filter_map(describe).collect();
    problem_of_all(Code::BackupDescriptionFailed, &all, all.join("; "))
}

/// Returns one problem for all targets whose last pruning failed, or must be done by hand. Damage has its own alarm.
fn check_pruning(map: &ClusterMap) -> Option<Problem> {
    let pruned = map.backup_targets.iter().filter(|(_, its)| its.damage.is_none() && !its.is_append_only);
    let failed = pruned.filter_map(|(name, its)| Some((name, its.pruned.as_ref()?.error.as_ref()?)));
    let mut all: Vec<String> =
        failed.map(|(name, error)| format!("the pruning of backup target {name} failed: {error}")).collect();
    for (name, its) in map.backup_targets.iter().filter(|(_, its)| its.damage.is_none() && its.is_append_only)
    {
        let advice = "follow \"Remove damaged files\" in the manual";
        all.extend(its.integrity.damaged_files.iter().map(|files| {
            format!("plain restic may fail on backup target {name}, which keeps {files}; {advice}")
        }));
    }
    problem_of_all(Code::BackupPruneFailed, &all, all.join("; "))
}
