//! The problems for which an update waits, those that it excuses, and its own (docs/design/control-plane.md#updates).

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{format, vec::Vec};
use holdfast_alarm::{Alarm, Code, Health, Problem, Severity, Subject};
use holdfast_cluster::{ClusterMap, FormatSupport, UpdatePhase, UpdateStep, Upgrade};
use holdfast_director::update::Delay;
use holdfast_types::HostId;
use holdfast_types::text::name_some;

/// The warnings that a bad kernel or QEMU can cause in a cluster that still counts as healthy.
const REGRESSIONS: &[Code] = &[
    Code::HostUnusable,
    Code::HostWithoutKvm,
    Code::CpuBelowBaseline,
    Code::DiskMissing,
    Code::DiskFailed,
    Code::DiskSilent,
    Code::DiskLocked,
    Code::NetworkUnreachable,
    Code::BondDegraded,
    Code::MtuMismatch,
    Code::AddressUnusable,
];
const MAX_KNOWN_WARNINGS: usize = 512;

/// Returns the warnings that an update which begins now must not take for its own effects.
pub fn warnings_before_update(problems: &[Problem]) -> Vec<(Code, Subject)> {
    let known = problems.iter().filter(|it| REGRESSIONS.contains(&it.code)).take(MAX_KNOWN_WARNINGS);
    known.map(|it| (it.code, it.subject.clone())).collect()
}

fn alarms(map: &ClusterMap) -> impl Iterator<Item = &Alarm> {
    map.alarms.iter().flat_map(|book| book.active())
}

/// Returns the problem for which the update must wait. The update ignores an acknowledged problem, unless it is a stall or
/// missing copies.
pub fn update_delay(map: &ClusterMap, problems: &[Problem]) -> Option<Delay> {
    let accepted =
        BTreeSet::from_iter(alarms(map).filter(|it| !it.acknowledged_by.is_empty()).map(Alarm::key));
    let is_drained = map.updating_host().is_some_and(|host| map.is_in_maintenance(host));
    let is_obstacle =
        |problem: &&Problem| match (problem.code, crate::health(core::slice::from_ref(*problem))) {
            (_, Health::Stalled) => true,
            (Code::CopiesMissing, _) => false,
            _ if accepted.contains(&problem.key()) => false,
            // The planner checks the host whose turn it is, and the majority.
            (Code::HostStopped | Code::HostDown, _) => {
                !problem.subject.hosts().all(|host| map.is_in_maintenance(host))
            }
            // A VM that cannot leave its host starts only after the maintenance.
            (Code::VmPending | Code::VmDown, _) => !is_drained,
            (code, Health::Healthy) => {
                REGRESSIONS.contains(&code)
                    && !map.update.terms.known_warnings.contains(&(code, problem.subject.clone()))
            }
            _ => true,
        };

    if let Some(problem) = problems.iter().find(is_obstacle) {
        return Some(Delay::Obstacle(problem.summary.clone()));
    }

    let missing = problems.iter().find(|it| it.code == Code::CopiesMissing)?.summary.clone();
    let is_stuck = problems.iter().any(|it| it.code == Code::CopiesUnplaceable);
    Some(if is_stuck { Delay::Obstacle(missing) } else { Delay::Work(missing) })
}

/// Makes the expected effects of a host's turn informational, unless another host is away too. They still count for
/// the health. An alarm that is already a warning stays one.
pub(crate) fn excuse(map: &ClusterMap, problems: &mut [Problem]) {
    let Some(host) = map.updating_host() else { return };
    let is_alone =
        map.members().all(|it| it.id == host || it.state.is_responsive() || it.maintenance_since.is_some());
    if !is_alone || !map.is_in_maintenance(host) && map.update.step != UpdateStep::Returning {
        return;
    }
    let raised = BTreeSet::from_iter(alarms(map).filter(|it| it.severity > Severity::Info).map(Alarm::key));
    for problem in problems {
        let is_expected = match problem.code {
            Code::CopiesMissing | Code::CopiesUnplaceable => {
                matches!(map.update.step, UpdateStep::Rebooting | UpdateStep::Settling)
            }
            Code::HostStopped => map.rebooting_host().is_some() && problem.subject.hosts().eq([host]),
            code => matches!(code, Code::HaNoCapacity | Code::RuleBroken | Code::DomainUnprotected),
        };
        if is_expected && !raised.contains(&problem.key()) {
            problem.severity = Severity::Info;
            problem.advice = format!("wait until {} is updated", map.host_name(host));
        }
    }
}

/// Returns the problem of a stopped update. The problem is critical while the update's host is away, because maintenance
/// hides the host's own alarm. In that case the problem also outlasts a cancellation, and an attempt to resume.
pub(crate) fn stopped(map: &ClusterMap) -> Option<Problem> {
    let update = &map.update;
    let turn = map.update.turn()?;
    let is_away =
        map.is_in_maintenance(turn.host) && !map.is_responsive(turn.host) && !map.is_lost(turn.host);
    let name = map.host_name(turn.host);
    let new = |what| Problem::new(Code::UpdateStopped, Subject::cluster(), what);
    let problem = match (update.phase, update.step) {
        (UpdatePhase::Stopped, _) => {
            new(format!("the update has stopped at {name}: {}", update.reason.as_ref()?))
        }
        (UpdatePhase::Cancelled, _) | (_, UpdateStep::Checking) if is_away && turn.holds_maintenance => {
            Problem {
                advice: format!(
                    "look at its screen; `holdfast host maintenance on {name}` says that you work on it"
                ),
                ..new(format!("{name} is not back from its update"))
            }
        }
        _ => return None,
    };
    Some(if is_away { Problem { severity: Severity::Critical, ..problem } } else { problem })
}

/// Returns the reminder to finish an upgrade.
pub(crate) fn unconfirmed(map: &ClusterMap, heard: &BTreeMap<HostId, FormatSupport>) -> Option<Problem> {
    let problem = |what| Problem::new(Code::UpgradeUnconfirmed, Subject::cluster(), what);
    match map.upgrade(heard) {
        Upgrade::Ready => Some(problem(format!(
            "every host has the new version, but the upgrade is not confirmed; \
             `holdfast cluster confirm-upgrade --dry-run` lists the {} features that wait for it",
            map.format.missing_abilities().count()
        ))),
        Upgrade::Waiting { earlier, .. } if !earlier.is_empty() => {
            let hosts = name_some(earlier.iter().map(|host| map.host_name(*host)), 5);
            let advice = "run `holdfast cluster update`; it leaves out a package that `apt-mark hold` holds";
            Some(problem(format!("an earlier version of Holdfast still runs on {hosts}")).advice(advice))
        }
        Upgrade::Waiting { .. } | Upgrade::Confirmed => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::String;
    use holdfast_cluster::{Format, Host, HostState, NewHost, UnixSeconds, UpdateTurn};

    fn problem(code: Code) -> Problem {
        Problem::new(code, Subject::cluster(), String::new())
    }

    #[test]
    fn old_warnings_and_acknowledged_alarms_delay_no_update_but_missing_copies_do() {
        use Code::*;
        let mut map = ClusterMap::default();
        let codes = [BackupOverdue, HostWithoutKvm, VmCrashing, CopiesMissing, WritesBlocked, VmThawOverdue];
        let delays = |map: &ClusterMap| codes.map(|code| update_delay(map, &[problem(code)]).is_some());
        assert_eq!(delays(&map), [false, true, true, true, true, true]);
        map.update.make_mut().terms.make_mut().known_warnings = warnings_before_update(&codes.map(problem));
        assert_eq!(delays(&map), [false, false, true, true, true, true]);
        for (id, code) in (1..).zip(codes) {
            let alarm =
                Alarm { acknowledged_by: "ada".into(), ..Alarm::new(id, problem(code), UnixSeconds(0)) };
            map.alarms.get_or_insert_default().make_mut().alarms.insert(id, alarm.into());
        }
        assert_eq!(delays(&map), [false, false, false, true, true, false]);
    }

    #[test]
    fn the_reminder_of_an_upgrade_is_short_and_names_the_hosts_that_lag() {
        let mut map = ClusterMap::default();
        let id = HostId(1);
        let new = NewHost { name: "n1".into(), address: String::new(), key: Default::default() };
        map.hosts.insert(id, Host { state: HostState::Up, ..Host::new(id, new) });
        let summary = |latest| {
            let heard = [(id, FormatSupport { daemon: map.hosts[&id].incarnation, latest })];
            unconfirmed(&map, &heard.into()).expect("the upgrade is not finished").summary
        };

        assert!(summary(Format::V0_2).ends_with("still runs on n1"));
        assert!(summary(Format::KNOWN).len() < 200);
    }

    #[test]
    fn a_reboot_is_quiet_until_the_update_stops() {
        let mut map = ClusterMap::default();
        let host = HostId(1);
        let new = NewHost { name: "n1".into(), address: String::new(), key: Default::default() };
        map.hosts.insert(host, Host { maintenance_since: Some(UnixSeconds(0)), ..Host::new(host, new) });
        let update = map.update.make_mut();
        update.turns.push(UpdateTurn { host, holds_maintenance: true, ..UpdateTurn::default() }.into());
        update.step = UpdateStep::Rebooting;
        update.reason = Some("it is late".into());
        for (phase, of_copies, of_update) in [
            (UpdatePhase::Running, Severity::Info, None),
            (UpdatePhase::Stopped, Severity::Warning, Some(Severity::Critical)),
            (UpdatePhase::Cancelled, Severity::Warning, Some(Severity::Critical)),
        ] {
            map.update.make_mut().phase = phase;
            let mut problems = [Code::CopiesMissing, Code::DiskFailed].map(problem);
            excuse(&map, &mut problems);
            assert_eq!(problems.map(|it| it.severity), [of_copies, Severity::Warning]);
            assert_eq!(stopped(&map).map(|it| it.severity), of_update);
        }
    }
}
