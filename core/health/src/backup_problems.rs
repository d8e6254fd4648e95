//! Problems of snapshots, rollbacks and backups.

use alloc::{format, vec::Vec};
use holdfast_alarm::{Code, ObjectType, Problem, Subject};
use holdfast_cluster::{self as cluster, ClusterMap, UnixSeconds};

pub(crate) fn check_backups(map: &ClusterMap, now: UnixSeconds) -> Vec<Problem> {
    let problem = |code, subject, what| {
        let kind =
            if matches!(subject, cluster::Subject::Vm(_)) { ObjectType::Vm } else { ObjectType::Volume };
        Problem::new(code, Subject::new(kind, map.name_of(subject).unwrap_or_default()), what)
    };
    let mut found = Vec::new();
    for (&subject, schedule) in &map.snapshot_schedules {
        if schedule.is_overdue(now) {
            let what = format!("the scheduled snapshot of {} is overdue", map.describe(subject));
            found.push(problem(Code::SnapshotOverdue, subject, what));
        }
    }
    let interrupted = map.rollbacks.iter().filter(|(_, rollback)| rollback.task.is_none());
    let interrupted = interrupted.map(|(volume, _)| cluster::Subject::Volume(*volume));
    // A volume in the bin needs no attention.
    for subject in interrupted.filter(|subject| !map.volumes_of(*subject).is_empty()) {
        let what = format!("the rollback of {} was interrupted", map.describe(subject));
        found.push(problem(Code::RollbackUnfinished, subject, what));
    }
    for (&subject, state) in &map.backups {
        if state.schedule.as_ref().is_some_and(|(_, schedule)| schedule.is_overdue(now)) {
            let separator = if state.attempt.error.is_empty() { "" } else { ": " };
            let what = format!(
                "the backup of {} is overdue{separator}{}",
                map.describe(subject),
                state.attempt.error
            );
            found.push(problem(Code::BackupOverdue, subject, what));
        }
        if !state.fault.is_empty() {
            let what =
                format!("a backup of {} failed its verification: {}", map.describe(subject), state.fault);
            found.push(
                problem(Code::BackupUnverified, subject, what)
                    .advice("back it up again, then run `holdfast backup verify`"),
            );
        }
    }
    let failed = map.backup_targets.iter().filter(|(_, target)| !target.verified.error.is_empty());
    let failed = failed
        .map(|(name, t)| format!("the verification of backup target {name} failed: {}", t.verified.error));
    let failed: Vec<_> = failed.collect();
    if !failed.is_empty() && found.iter().all(|problem| problem.code != Code::BackupUnverified) {
        found.push(Problem::new(Code::BackupUnverified, Subject::cluster(), failed.join("; ")));
    }
    found
}
