//! Overdue backups, and VMs without a verified backup.
//!
//! Each kind is one problem of the cluster, because one target that fails can affect thousands of VMs.

use alloc::{format, string::String, vec::Vec};
use holdfast_alarm::{self as alarm, Code, Problem};
use holdfast_cluster::{ClusterMap, Moment, Subject, UnixSeconds};

/// Time for the first backup of a new VM or in a first target, and for the daily check after it.
const FIRST_BACKUP_SECONDS: u64 = 2 * 24 * 3600;
/// Number of subjects that a problem names.
const MAX_NAMED: usize = 8;

pub(crate) fn check_coverage(map: &ClusterMap, now: Moment) -> impl Iterator<Item = Problem> {
    let all = [(Code::BackupOverdue, overdue(map, now)), (Code::BackupMissing, missing(map, now.date))];
    all.into_iter().filter_map(|(code, what)| Some(Problem::new(code, alarm::Subject::cluster(), what?)))
}

fn name_some<T>(all: &[T], name: impl Fn(&T) -> String) -> String {
    let named = all.iter().take(MAX_NAMED).map(name).collect::<Vec<_>>().join(", ");
    if all.len() > MAX_NAMED { format!("{named} and {} more", all.len() - MAX_NAMED) } else { named }
}

fn overdue(map: &ClusterMap, now: Moment) -> Option<String> {
    let late = |subject| Some((subject, map.backup_plans(subject).find(|plan| plan.is_overdue(now))?));
    let all: Vec<_> = map
        .backup_subjects()
        .filter_map(late)
        .filter(|(subject, _)| map.has_data_to_back_up(*subject))
        .collect();
    let error = all.iter().find_map(|(_, plan)| plan.state?.attempt.as_ref()?.error.as_ref());
    let cause = error.map(|error| format!(": {error}")).unwrap_or_default();
    let names = name_some(&all, |(subject, plan)| format!("{} to {}", map.describe(*subject), plan.target));
    (!all.is_empty()).then(|| format!("the backup of {names} is overdue{cause}"))
}

fn missing(map: &ClusterMap, now: UnixSeconds) -> Option<String> {
    // A date far in the future comes from a wrong clock, and must not silence the alarm.
    let is_new = |created: UnixSeconds| created.0.abs_diff(now.0) < FIRST_BACKUP_SECONDS;
    // A cluster without a target is backed up by other means, or not at all.
    if map.backup_targets.values().all(|target| is_new(target.created)) {
        return None;
    }
    let lacks = |subject| {
        map.backup_states(subject).all(|(target, _)| map.last_verified_backup(subject, target).is_none())
            && map.has_data_to_back_up(subject)
            && !map.is_excepted_from_backups(subject)
    };
    let all: Vec<_> =
        map.vms.values().filter(|vm| !is_new(vm.created) && lacks(Subject::Vm(vm.id))).collect();
    (!all.is_empty())
        .then(|| format!("there is no verified backup of {}", name_some(&all, |vm| vm.name.clone())))
}
