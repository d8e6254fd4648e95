//! The problems of a cluster that shuts down, or has just resumed (docs/design/control-plane.md#shutdown).

use crate::segments::name_list;
use alloc::{collections::BTreeSet, format, string::String, vec::Vec};
use holdfast_alarm::{Alarm, Code, Problem, Subject};
use holdfast_cluster::{ClusterMap, Schedule, UnixSeconds, VmExitKind};

/// Time for which a VM that was forced off is reported, counted from its next start.
const FORCED_SECONDS: u64 = 3600;

/// Replaces the problems that a shutdown may cause with its `summary`. An alarm from before the shutdown keeps its
/// problem, because its end would be announced otherwise.
pub fn excuse_for_shutdown(map: &ClusterMap, summary: String, problems: &mut Vec<Problem>) {
    use Code::*;
    let active = BTreeSet::from_iter(map.alarms.iter().flat_map(|book| book.active()).map(Alarm::key));
    problems.retain(|it| {
        let is_unrelated = matches!(
            it.code,
            HostRejected
                | ControlStateLost
                | ControlWriteFailed
                | DataLost
                | WritesInDoubt
                | DiskFailed
                | DiskFull
        );
        is_unrelated
            || matches!(it.code, VmForcedOff | LoginsFailing)
            || it.code.is_from_guard()
            || active.contains(&it.key())
    });
    problems.push(Problem::new(ClusterShutdown, Subject::cluster(), summary));
}

pub(crate) fn forced_off(map: &ClusterMap, now: UnixSeconds) -> Option<Problem> {
    let forced = map.real_vms().filter(|vm| {
        vm.ended.as_ref().is_some_and(|ended| {
            let since = vm.run.map_or(if vm.should_run() { now } else { ended.at }, |run| run.since);
            let is_next_run = vm.run.is_none_or(|run| run.taken_from.is_none());
            ended.ending == VmExitKind::ForcedOff && is_next_run && since.0.abs_diff(now.0) < FORCED_SECONDS
        })
    });
    let names = Vec::from_iter(forced.map(|vm| vm.name.as_str()));
    let count = Some(names.len()).filter(|count| *count > 0)?;
    let what = format!("the shutdown of the cluster forced off {}", name_list("virtual machine", names));
    Some(Problem::new(Code::VmForcedOff, Subject::cluster(), what).affecting(count))
}

/// Returns true while a schedule may still make up for a run that fell into a shutdown.
pub(crate) fn is_catching_up(map: &ClusterMap, code: Code, schedule: &Schedule, now: UnixSeconds) -> bool {
    map.shutdown.resumed.is_some_and(|at| at.0.abs_diff(now.0) < schedule.grace_seconds())
        && !map.alarms.iter().flat_map(|book| book.active()).any(|alarm| alarm.code == code)
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_alarm::{AlarmChange, AlarmRegistry};

    fn problem(code: Code) -> Problem {
        Problem::new(code, Subject::cluster(), String::new())
    }

    fn with_alarm(code: Code) -> ClusterMap {
        let mut book = AlarmRegistry::default();
        let raised = [problem(code)].into();
        book.apply(AlarmChange::Evaluated {
            raised,
            changed: Vec::new(),
            ended: Vec::new(),
            now: UnixSeconds(1),
        })
        .unwrap();
        ClusterMap { alarms: Some(book.into()), ..ClusterMap::default() }
    }

    #[test]
    fn a_shutdown_hides_neither_a_break_in_nor_an_earlier_alarm() {
        use Code::*;
        let mut problems = [NoQuorum, HostSuspicious, BondDegraded, PathBroken].map(problem).into();
        excuse_for_shutdown(&with_alarm(BondDegraded), String::new(), &mut problems);
        assert_eq!(
            Vec::from_iter(problems.iter().map(|it| it.code)),
            [HostSuspicious, BondDegraded, ClusterShutdown]
        );
    }

    #[test]
    fn a_schedule_gets_its_usual_time_after_a_shutdown_unless_it_was_overdue_before() {
        let mut map = with_alarm(Code::SnapshotOverdue);
        let schedule = Schedule { every_seconds: 3600, ..Schedule::default() };
        map.shutdown.make_mut().resumed = Some(UnixSeconds(1000));
        let cases = [(Code::BackupOverdue, 2799), (Code::BackupOverdue, 2800), (Code::SnapshotOverdue, 1000)];
        assert_eq!(
            cases.map(|(code, now)| is_catching_up(&map, code, &schedule, UnixSeconds(now))),
            [true, false, false]
        );
    }
}
