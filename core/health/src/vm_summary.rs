//! Judges a VM for lists and for the overview: how well backups protect it, and whether a failure restarted it.

use holdfast_cluster::{ClusterMap, Moment, Subject, UnixSeconds, UnplannedBoot, Vm};

/// Time for which the overview names a restarted VM. It spans a weekend.
const RECENT_SECONDS: u64 = 3 * 24 * 3600;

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
    let plans = alloc::vec::Vec::from_iter(map.backup_plans(subject));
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

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_cluster::{
        Attempt, BackupPolicy, BackupState, BootCause, StoredBackup, VmDisk, VmExit, VmExitKind, VmRun,
        VmSpec,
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
}
