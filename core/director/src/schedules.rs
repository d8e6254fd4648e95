//! Decides when scheduled snapshots, backups, verifications and prunings are due, and which host starts them.

use alloc::{string::String, vec::Vec};
use holdfast_cluster::{
    Attempt, BackupJob, BackupTarget, BackupWork, ClusterMap, HostState, Subject, UnixSeconds,
};
use holdfast_types::HostId;

const HOUR_SECONDS: u64 = 3600;
const PRUNE_SECONDS: u64 = 24 * HOUR_SECONDS;
const VERIFY_SECONDS: u64 = 24 * HOUR_SECONDS;
/// Shortest pause before a changed description of the cluster is stored, unless a backup stores it.
const DESCRIBE_SECONDS: u64 = 5 * 60;
/// Longest pause before a failed backup is tried again.
const RETRY_SECONDS: u64 = 15 * 60;
/// Number of running jobs in one target at which a host stops starting scheduled jobs there.
const MAX_JOBS_PER_HOST: usize = 2;

/// Returns the subjects of which `host` must take a snapshot now.
pub fn due_snapshots(map: &ClusterMap, host: HostId, now: UnixSeconds) -> Vec<Subject> {
    let up = hosts_up(map);
    let mine =
        map.snapshot_schedules.iter().filter(|(subject, _)| host_for(map, **subject, &up) == Some(host));
    mine.filter(|(_, schedule)| schedule.due(map.moment(now)) <= now).map(|(s, _)| *s).collect()
}

/// Returns the job that `host` must start now. The one that has been due longest comes first.
pub fn due_backup_job(map: &ClusterMap, host: HostId, now: UnixSeconds) -> Option<BackupJob> {
    let open_targets = targets_with_room(map, host);
    // An update waits for the tasks of its host, and would interrupt one that starts later.
    if open_targets.is_empty() || map.updating_host() == Some(host) {
        return None;
    }

    // Collect the backups that this host is responsible for, each with the second at which it is due. `next` takes the
    // pauses after a success and after a failure.
    let up = hosts_up(map);
    let mut jobs: Vec<(u64, BackupJob)> = Vec::new();
    for (subject, plan) in map.all_backup_plans() {
        if open_targets.contains(&plan.target) && host_for(map, subject, &up) == Some(host) {
            let attempt = plan.state.and_then(|state| state.attempt.as_deref());
            let retry = next(attempt, now, 0, RETRY_SECONDS.min(plan.schedule.every_seconds));
            let due = plan.due(map.moment(now)).0.max(retry);
            if due <= now.0 && is_ready(map, subject) {
                let work = BackupWork::Store { subject, is_scheduled: true };
                jobs.push((due, BackupJob { target: plan.target.into(), work }));
            }
        }
    }

    // The first host that is up also verifies and prunes the targets, from an hour after their creation.
    let is_first_host = up.first() == Some(&host);
    for (name, target) in map.backup_targets.iter().filter(|_| is_first_host) {
        let job = |work| BackupJob { target: name.clone(), work };
        let earliest = after(target.created, HOUR_SECONDS, now);
        if target.is_used || target.had_backups || target.damage.is_some() {
            // New damage is located soon. A check that leaves damage has failed.
            let pause_after_success = if target.damage.is_some() { RETRY_SECONDS } else { VERIFY_SECONDS };
            let can_locate = target.damage.as_ref().is_some_and(|damage| !damage.is_located)
                && target.integrity.bad_packs.len() < holdfast_cluster::MAX_FINDINGS;
            let pause_after_failure = if can_locate { RETRY_SECONDS } else { 6 * HOUR_SECONDS };
            let verify =
                next(target.verified.as_deref(), now, pause_after_success, pause_after_failure).max(earliest);
            jobs.push((verify, job(BackupWork::Verify { backup: None })));

            if target.is_used && target.damage.is_none() && !target.is_append_only {
                let prune =
                    next(target.pruned.as_deref(), now, PRUNE_SECONDS, 6 * HOUR_SECONDS).max(earliest);
                jobs.push((prune, job(BackupWork::Prune)));
            }
        }
    }

    jobs.retain(|(due, job)| *due <= now.0 && open_targets.contains(&job.target.as_str()));
    jobs.sort_by_key(|(due, _)| *due);
    jobs.into_iter().map(|(_, job)| job).find(|job| map.conflicting_task(job).is_none())
}

/// Returns the targets in which `host` must store the cluster's description now. `digest` computes the current one.
///
/// A target gets no description before this cluster has stored a backup there, because the target may belong to another
/// cluster.
pub fn due_descriptions(
    map: &ClusterMap,
    host: HostId,
    now: UnixSeconds,
    digest: impl Fn(&str) -> u64,
) -> Vec<&str> {
    let is_due = |name: &str, target: &BackupTarget| {
        let has_waited = |pause| next(target.described.as_deref(), now, pause, DESCRIBE_SECONDS) <= now.0;
        target.is_used
            && after(target.created, DESCRIBE_SECONDS, now) <= now.0
            && has_waited(DESCRIBE_SECONDS)
            // Even an unchanged description is due daily, because the target may have lost it.
            && (has_waited(VERIFY_SECONDS) || target.description_digest != digest(name))
    };
    let all = map.backup_targets.iter().filter(|_| hosts_up(map).first() == Some(&host));
    all.filter(|(name, target)| is_due(name, target)).map(|(name, _)| name.as_str()).collect()
}

/// Returns the targets in which `host` may start a job. Each target has its own job slots, so a hung target delays no
/// other. Requested jobs alone never fill a host, or they could keep its policies waiting for ever.
fn targets_with_room(map: &ClusterMap, host: HostId) -> Vec<&str> {
    let has_room = |target: &&str| {
        let running = || map.backup_jobs().filter(|(_, job)| job.target == *target);
        let here = || running().filter_map(|(id, _)| map.tasks.get(id)).filter(|task| task.host == host);
        let host_has_room = here().count() < MAX_JOBS_PER_HOST || here().all(|task| task.actor.is_some());
        host_has_room && running().count() < map.backup_slots()
    };
    map.backup_targets.keys().map(String::as_str).filter(has_room).collect()
}

/// Returns false while a backup should wait, because its snapshot would be refused.
fn is_ready(map: &ClusterMap, subject: Subject) -> bool {
    let migrates =
        matches!(subject, Subject::Vm(id) if map.vms.get(&id).is_some_and(|vm| vm.migration.is_some()));
    map.has_data_to_back_up(subject) && !migrates
}

/// Returns the earliest time for the attempt after `last`, given the pauses after a success and a failure.
fn next(last: Option<&Attempt>, now: UnixSeconds, after_success: u64, after_failure: u64) -> u64 {
    let Some(last) = last else { return 0 };
    after(last.ended, if last.error.is_none() { after_success } else { after_failure }, now)
}

/// Returns the end of a pause that began at `start`. A start that is more than the pause ahead of `now` comes from a
/// wrong clock, and delays nothing.
fn after(start: UnixSeconds, pause: u64, now: UnixSeconds) -> u64 {
    if start.0 > now.0 + pause { 0 } else { start.0 + pause }
}

/// Returns the hosts that take scheduled work. None does during a shutdown of the cluster.
pub fn hosts_up(map: &ClusterMap) -> Vec<HostId> {
    map.working_hosts()
        .filter(|host| host.state == HostState::Up && !map.is_shut_down())
        .map(|host| host.id)
        .collect()
}

/// Returns the host that does a subject's scheduled work. A running VM's host does it, because it can freeze the
/// guest. Other subjects are spread over the hosts that are up.
fn host_for(map: &ClusterMap, subject: Subject, up: &[HostId]) -> Option<HostId> {
    let (host, number) = match subject {
        Subject::Vm(id) => (map.vms.get(&id)?.run.map(|run| run.host), id.0),
        Subject::Volume(id) | Subject::Image(id) => (None, id.0),
    };
    host.filter(|host| up.contains(host)).or_else(|| up.get(number as usize % up.len().max(1)).copied())
}
