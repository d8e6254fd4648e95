//! Judges a VM for lists and for the overview: how well backups protect it, and whether a failure restarted it.

use alloc::vec::Vec;
use core::cmp::Reverse;
use holdfast_cluster::{BootCause, ClusterMap, Moment, Subject, UnixSeconds, UnplannedBoot, Vm};

/// Time for which the overview names a restarted VM. It spans a weekend.
const RECENT_SECONDS: u64 = 3 * 24 * 3600;
/// Longest pause between two restarts that count as following the same failure.
const SAME_FAILURE_SECONDS: u64 = 30;

/// The state of a VM's backups in all targets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protection {
    /// The VM has a backup, and all its policies are on time.
    Current,
    /// The last attempt of a policy failed, or the policy's target is damaged.
    Failed,
    Overdue,
    /// A policy covers the VM, and its first backup is not late yet.
    Awaited,
    /// No policy renews the VM's backups.
    Unscheduled,
    /// The VM has no data to back up, or a policy excepts it.
    Excepted,
}

/// Returns the time of the content of the VM's newest backup in any target.
pub fn last_backup(map: &ClusterMap, vm: &Vm) -> Option<UnixSeconds> {
    let all = map.backup_states(Subject::Vm(vm.id)).filter_map(|(_, state)| state.last.as_ref());
    all.map(|last| last.created.date).max()
}

/// Returns the worst state among the VM's policies.
pub fn protection(map: &ClusterMap, vm: &Vm, now: Moment) -> Protection {
    let subject = Subject::Vm(vm.id);
    let plans = Vec::from_iter(map.backup_plans(subject));
    let has_failed = plans.iter().any(|plan| {
        let error = plan.state.and_then(|state| state.attempt.as_ref()?.error.as_ref());
        error.is_some() || map.backup_damage(plan.target).is_some()
    });
    if !map.has_data_to_back_up(subject) || map.is_excepted_from_backups(subject) {
        Protection::Excepted
    } else if plans.is_empty() {
        Protection::Unscheduled
    } else if has_failed {
        Protection::Failed
    } else if plans.iter().any(|plan| plan.is_overdue(now)) {
        Protection::Overdue
    } else if plans.iter().any(|plan| plan.state.is_some_and(|state| state.last.is_some())) {
        Protection::Current
    } else {
        Protection::Awaited
    }
}

/// Returns the start of the VM's current run, if that start followed a recent failure.
pub fn recent_restart(vm: &Vm, now: UnixSeconds) -> Option<UnplannedBoot> {
    vm.current_unplanned_boot().filter(|boot| boot.at.0.abs_diff(now.0) < RECENT_SECONDS)
}

/// The VMs that one failure has restarted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestartGroup<T> {
    /// The latest of the restarts.
    pub last: UnplannedBoot,
    pub vms: Vec<T>,
}

/// Groups restarts by the failure that they followed. The latest group comes first.
pub fn group_restarts<T: Ord + Copy>(
    restarts: impl Iterator<Item = (T, UnplannedBoot)>,
) -> Vec<RestartGroup<T>> {
    let origin = |boot: &UnplannedBoot| (boot.from, boot.cause == BootCause::HostFailure);
    let mut restarts = Vec::from_iter(restarts);
    restarts.sort_by_key(|(_, boot)| (origin(boot), Reverse(boot.at)));

    let runs = restarts.chunk_by(|(_, later), (_, earlier)| {
        origin(later) == origin(earlier) && later.at.0.abs_diff(earlier.at.0) <= SAME_FAILURE_SECONDS
    });
    let mut groups = Vec::from_iter(runs.map(|run| {
        let mut vms = Vec::from_iter(run.iter().map(|(vm, _)| *vm));
        vms.sort_unstable();
        RestartGroup { last: run[0].1, vms }
    }));
    groups.sort_by_key(|group| Reverse(group.last.at));
    groups
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_cluster::{
        Attempt, BackupPolicy, BackupState, StoredBackup, VmDisk, VmExit, VmExitKind, VmRun, VmSpec,
    };
    use holdfast_types::HostId;

    #[test]
    fn a_backup_is_current_only_while_a_policy_renews_it_in_time() {
        let spec = VmSpec { disks: [VmDisk::default().into()].into(), ..VmSpec::default() }.into();
        let mut map = ClusterMap::default();
        let vm = Vm { spec, ..Vm::default() };
        map.vms.insert(vm.id, vm.clone().into());
        map.backup_targets.entry("nas".into()).or_default();
        let at = |map: &ClusterMap, seconds| protection(map, &vm, map.moment(UnixSeconds(seconds)));
        assert_eq!(at(&map, 1), Protection::Unscheduled);

        let schedule = holdfast_cluster::Schedule { every_seconds: 3600, ..Default::default() }.into();
        let policy = BackupPolicy {
            target: "nas".into(),
            schedule,
            all_vms_except: Some([].into()),
            ..BackupPolicy::default()
        };
        map.backup_policies.insert("hourly".into(), policy.into());
        assert_eq!(at(&map, 1), Protection::Awaited);

        let mut state = BackupState { last: Some(StoredBackup::default().into()), ..BackupState::default() };
        map.backups.insert((Subject::Vm(vm.id), "nas".into()), state.clone().into());
        assert_eq!([at(&map, 1), at(&map, 7200)], [Protection::Current, Protection::Overdue]);

        state.attempt = Some(Attempt { error: Some("full".into()), ..Attempt::default() }.into());
        map.backups.insert((Subject::Vm(vm.id), "nas".into()), state.into());
        assert_eq!(at(&map, 1), Protection::Failed);
    }

    #[test]
    fn only_a_recent_start_after_a_failure_counts_as_a_restart() {
        let restart = |ending, taken_from, now| {
            let ended = Some(VmExit { ending, host: HostId(1), crashes: 1, ..VmExit::default() });
            let vm = Vm { run: Some(VmRun { taken_from, ..VmRun::default() }), ended, ..Vm::default() };
            recent_restart(&vm, UnixSeconds(now))
                .map(|restart| (restart.from.0, restart.cause == BootCause::HostFailure))
        };
        assert_eq!(restart(VmExitKind::ShutDown, None, 60), None);
        assert_eq!(restart(VmExitKind::Panicked, None, 60), Some((1, false)));
        assert_eq!(restart(VmExitKind::Lost, None, 60), Some((1, true)));
        assert_eq!(restart(VmExitKind::Panicked, Some(HostId(2)), 60), Some((2, true)));
        assert_eq!(restart(VmExitKind::Lost, Some(HostId(2)), RECENT_SECONDS), None);
    }

    #[test]
    fn a_later_failure_of_the_same_host_does_not_date_earlier_restarts_anew() {
        use BootCause::{CrashLoop, HostFailure};
        for (restarts, expected) in [
            (&[(3, HostFailure, 100), (3, HostFailure, 160)][..], "160: [1], 100: [0]"),
            (&[(3, HostFailure, 100), (3, HostFailure, 140), (3, HostFailure, 120)], "140: [0, 1, 2]"),
            (&[(3, HostFailure, 100), (2, HostFailure, 101), (3, HostFailure, 102)], "102: [0, 2], 101: [1]"),
            (&[(3, CrashLoop, 100), (3, HostFailure, 101)], "101: [1], 100: [0]"),
        ] {
            let boots = restarts.iter().map(|&(host, cause, at)| UnplannedBoot {
                at: UnixSeconds(at),
                from: HostId(host),
                cause,
            });
            let groups = group_restarts(boots.enumerate());
            let shown = groups.iter().map(|group| alloc::format!("{}: {:?}", group.last.at.0, group.vms));
            assert_eq!(Vec::from_iter(shown).join(", "), expected);
        }
    }
}
