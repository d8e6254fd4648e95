//! Problems that the hosts' guards report. Equal findings on several hosts are one problem.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::vec::Vec;
use holdfast_alarm::{Alarm, Code, GuardFinding, ObjectType, Problem, Subject};
use holdfast_cluster::ClusterMap;
use holdfast_types::HostId;

/// Maximum number of hosts that a problem names.
pub(crate) const MAX_NAMED_HOSTS: usize = 8;

/// Returns the findings that a host's witnesses report about it, each once.
pub fn witness_findings(map: &ClusterMap, host: HostId) -> Vec<&GuardFinding> {
    let of_host = witnessed(map).filter(|(host_id, _)| *host_id == host);
    BTreeMap::from_iter(of_host.map(|(_, finding)| (&finding.id, finding))).into_values().collect()
}

fn witnessed(map: &ClusterMap) -> impl Iterator<Item = (HostId, &GuardFinding)> {
    let all = map.hosts.values().flat_map(|member| {
        // A witness that is down cannot see a guard return. The guarded host's own report decides in that case.
        let report = &member.witness;
        let is_up = member.state.is_responsive();
        let is_back = |host: &HostId| map.guard(*host).is_some_and(|guard| guard.is_running);
        report.stopped.iter().filter(move |(host, _)| is_up || !is_back(host)).chain(&report.journals)
    });
    all.filter(|(host, _)| map.hosts.contains_key(host)).map(|(host, finding)| (*host, finding))
}

/// Returns one problem for each open finding of the guards and their witnesses, however many hosts have it. A host with
/// too many findings to list gets a problem of its own.
pub(crate) fn guard_findings(map: &ClusterMap) -> Vec<Problem> {
    let mut by_id: BTreeMap<&str, Vec<(HostId, &GuardFinding)>> = BTreeMap::new();
    for (host_id, summary) in map.guards() {
        for finding in &summary.findings {
            by_id.entry(&finding.id).or_default().push((*host_id, finding));
        }
    }
    for (host, finding) in witnessed(map) {
        by_id.insert(&finding.id, [(host, finding)].into());
    }

    // A finding that others have pushed off a host's list is still open.
    let unlisted = BTreeSet::from_iter(map.guards().flat_map(|(_, summary)| &summary.unlisted));
    let displaced = map.alarms.iter().flat_map(|registry| registry.active()).filter(|alarm| {
        let Subject { object_type, id } = &alarm.subject;
        *object_type == ObjectType::Finding && unlisted.contains(id) && !by_id.contains_key(id.as_str())
    });
    let displaced = Vec::from_iter(displaced.map(Alarm::last_problem));

    let crowded =
        map.guards().filter(|(_, summary)| !summary.unlisted.is_empty()).map(|(host_id, summary)| {
            let what = format!(
                "{} has {} open findings, which are too many to list",
                map.host_name(*host_id),
                summary.total
            );
            Problem::new(Code::HostChanged, Subject::new(ObjectType::Host, host_id), what)
        });

    by_id
        .into_values()
        .filter_map(|instances| problem(map, instances))
        .chain(displaced)
        .chain(crowded)
        .collect()
}

/// Describes the finding by its most severe instance, because the authors differ between the hosts.
fn problem(map: &ClusterMap, mut instances: Vec<(HostId, &GuardFinding)>) -> Option<Problem> {
    instances.sort_by_key(|(_, finding)| core::cmp::Reverse(finding.severity));
    let ((host, finding), others) = instances.split_first()?;
    let host = map.host_name(*host);
    let named = map.host_names(others.iter().take(MAX_NAMED_HOSTS).map(|(host, _)| *host));
    let also = match others.len() {
        0 => "".into(),
        1..=MAX_NAMED_HOSTS => format!("; also on {named}"),
        count => format!("; also on {count} other hosts"),
    };
    let subject = Subject::new(ObjectType::Finding, &finding.id);
    let summary = format!("{host}: {}{also}", finding.text);
    let advice = format!("on {host}: {}", finding.advice);
    Some(Problem {
        severity: finding.severity,
        ..Problem::new(finding.alarm, subject, summary).advice(advice).affecting(instances.len())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_alarm::{AlarmChange, AlarmRegistry, GuardSummary, Severity};
    use holdfast_cluster::{Host, NewHost};

    fn guarded(id: u16, summary: GuardSummary) -> (HostId, Host) {
        let new = NewHost {
            name: format!("n{id}"),
            address: format!("n{id}"),
            key: holdfast_types::KeyHash([0; 32]),
        };
        (HostId(id), Host { guard: Some(summary.into()), ..Host::new(HostId(id), new) })
    }

    /// Three hosts have the finding "a", and only host 1 has "b". The problem for "a" must lead with host 2, where it is
    /// most severe. The alarm for "b" must stay when host 1 can no longer list it.
    #[test]
    fn each_finding_is_one_problem_however_many_hosts_have_it() {
        let finding = |(id, severity): &(&str, Severity)| GuardFinding {
            id: (*id).into(),
            alarm: Code::HostChanged,
            severity: *severity,
            text: format!("job {id}"),
            advice: "look".into(),
            since: None,
        };

        let a = ("a", Severity::Warning);
        let b = ("b", Severity::Warning);
        let mut map = ClusterMap::default();
        for (host, found) in [(1, &[a, b][..]), (2, &[("a", Severity::Critical)]), (3, &[a])] {
            let findings = found.iter().map(finding).collect();
            map.hosts.extend([guarded(host, GuardSummary { findings, ..GuardSummary::default() })]);
        }

        let problems = guard_findings(&map);
        assert_eq!(
            Vec::from_iter(problems.iter().map(|problem| (&*problem.summary, problem.severity))),
            [("n2: job a; also on n1, n3", Severity::Critical), ("n1: job b", Severity::Warning)]
        );
        assert_eq!(problems[0].affected, 3, "a further host must cause a notification");

        // Newer findings push "b" off host 1's list after its alarm was raised.
        let mut registry = AlarmRegistry::default();
        let now = holdfast_types::UnixSeconds(1);
        registry
            .apply(AlarmChange::Evaluated { raised: problems, changed: Vec::new(), ended: Vec::new(), now })
            .unwrap();
        map.alarms = Some(registry.into());
        let crowded = GuardSummary { unlisted: ["b".into()].into(), total: 13, ..GuardSummary::default() };
        map.hosts = [guarded(1, crowded)].into();
        assert_eq!(
            Vec::from_iter(guard_findings(&map).into_iter().map(|problem| problem.summary)),
            ["n1: job b", "n1 has 13 open findings, which are too many to list"]
        );
    }
}
