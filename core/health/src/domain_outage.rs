//! Reports a failure domain whose hosts are all down as one problem, from which theirs follow (docs/design/alarms.md#health).
//!
//! Once its alarm is raised, the problem lasts until the last host is back. Otherwise each host that boots slowly would get
//! a message of its own.

use crate::find::HealthFacts;
use crate::guard_problems::MAX_NAMED_HOSTS;
use alloc::{format, vec::Vec};
use holdfast_alarm::{Code, Problem, Severity, Subject};
use holdfast_cluster::Host;
use holdfast_types::text::name_some;

/// The advice of a room that reaches no leader. The hosts that it misses may have the only current copies.
const CUT_OFF_ADVICE: &str = "check the link between the rooms; the other room may have taken over, so ask a host there \
    before you declare any host lost";

/// Adds the problem of each domain that is down. Its effects in `found` get its advice, because theirs is for one host.
pub(crate) fn add(facts: &HealthFacts<'_>, found: &mut Vec<Problem>) {
    if facts.isolation.is_some() && facts.map.has_two_rooms() {
        for problem in found.iter_mut().filter(|it| it.code == Code::HostDown) {
            problem.advice = CUT_OFF_ADVICE.into();
        }
    }

    for (name, hosts) in facts.map.domains() {
        if let Some(problem) = outage(facts, name, &hosts, found) {
            found.insert(0, problem);
        }
    }
}

fn outage(facts: &HealthFacts<'_>, name: &str, hosts: &[&Host], found: &mut [Problem]) -> Option<Problem> {
    let map = facts.map;
    let down = Vec::from_iter(hosts.iter().filter(|host| !host.state.is_responsive()));
    let is_failure = |problem: &Problem| {
        let is_own = |id| down.iter().any(|host| host.id == id && host.incarnation.0 > 0);
        problem.code == Code::HostDown
            && problem.severity == Severity::Critical
            && problem.subject.hosts().any(is_own)
    };
    let advice_for_host = found.iter().find(|it| is_failure(it))?.advice.clone();

    // The subject includes the lost hosts, so that the alarm stays the same while an operator gives them up.
    let members = map.members().map(|host| host.id).filter(|id| map.domain_of(*id) == Some(name));
    let subject = Subject::domain(name, members);
    let mut alarms = map.alarms.iter().flat_map(|registry| registry.active());
    let is_raised = alarms.any(|alarm| alarm.key() == (Code::DomainDown, &subject));

    // A host that reaches no leader may itself be cut off, and must not advise to give up the others.
    let is_cut_off = facts.isolation.is_some();
    // The own advice of any other host says all: it has no copies to rebuild, or it waits for a rejoin.
    let holds_up_rebuild =
        |host: &Host| !host.is_tie_breaker && !map.is_lost(host.id) && !map.is_locked_out(host.id);
    let is_whole = down.len() == hosts.len() && hosts.iter().copied().any(holds_up_rebuild) && !is_cut_off;
    let names = name_some(down.iter().map(|host| &host.name), MAX_NAMED_HOSTS);
    if !is_whole {
        let summary = format!("failure domain {name} was down, and still lacks {names}");
        let problem = Problem::new(Code::DomainDown, subject, summary).advice(advice_for_host);
        return is_raised.then(|| problem.affecting(down.len()));
    }

    let advice = Code::DomainDown.entry().advice.replace("DOMAIN", name);
    for problem in found {
        let is_shortage = matches!(
            problem.code,
            Code::CopiesMissing | Code::CopiesUnplaceable | Code::HaNoCapacity | Code::DomainUnprotected
        );
        let is_locked_out = problem.subject.hosts().any(|host| map.is_locked_out(host));
        if is_shortage || is_failure(problem) && !is_locked_out {
            problem.advice.clone_from(&advice);
        }
    }
    let verb = if down.len() == 1 { "does" } else { "do" };
    let summary = format!("failure domain {name} is down: {names} {verb} not answer");
    Some(Problem::new(Code::DomainDown, subject, summary).advice(advice).affecting(down.len()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::find::Isolation;
    use crate::problems;
    use alloc::string::{String, ToString};
    use core::ops::Range;
    use holdfast_alarm::{AlarmChange, AlarmRegistry, Debouncer, due_messages};
    use holdfast_cluster::{ClusterMap, HostState, UnixSeconds};
    use holdfast_types::HostId;

    /// Returns a cluster with the hosts 1 and 2 in the domain `a`, 3 and 4 in `b`, and 5 in `c`.
    fn rooms() -> ClusterMap {
        let mut map = crate::find::tests::map(&[HostState::Up; 5]);
        map.spreads_over_domains = true;
        for (host, name) in map.hosts.values_mut().zip(["a", "a", "b", "b", "c"]) {
            host.failure_domain = Some(name.into());
        }
        map
    }

    /// Returns the messages of half an hour in which each host is down for the given seconds.
    fn messages(mut map: ClusterMap, outages: &[(u16, Range<u64>)]) -> Vec<String> {
        let mut book = AlarmRegistry::default();
        let mut debouncer = Debouncer::default();
        let mut told = Vec::new();
        for second in 0..1800 {
            let now = UnixSeconds(10_000 + second);
            for (host, time) in outages {
                let state = if time.contains(&second) { HostState::Down } else { HostState::Up };
                map.hosts.get_mut(&HostId(*host)).unwrap().state = state;
            }

            map.alarms = Some(book.clone().into());
            let voters = &[1, 2, 3, 4, 5].map(HostId);
            let found = problems(&HealthFacts { voters, ..HealthFacts::from_map(&map, HostId(4)) });
            if let Some(change) = debouncer.evaluate(now, &found, &book) {
                book.apply(change).unwrap();
            }

            for message in due_messages(&book, now) {
                let alarms = message.alarms.iter().map(|alarm| alarm.id).collect();
                book.apply(AlarmChange::Notified { alarms, now }).unwrap();
                let subjects = message.alarms.iter().map(|alarm| alarm.subject.to_string());
                told.push(format!("{:?} {}", message.kind, name_some(subjects, 9)));
            }
        }
        told
    }

    #[test]
    fn a_domain_that_fails_and_returns_host_by_host_is_one_incident() {
        let both = ["Raised domain a", "Ended domain a"];
        for (outages, expected) in [
            (&[(1, 0..300), (2, 0..300)][..], &both[..]),
            (&[(1, 0..300), (2, 8..900)], &both),
            (&[(1, 0..300), (2, 8..9000)], &["Raised domain a"]),
            (&[(1, 0..15), (2, 0..15)], &[]),
            (&[(1, 0..300)], &["Raised host 1", "Ended host 1"]),
            (&[(5, 0..300)], &["Raised domain c", "Ended domain c"]),
            (&[(1, 0..9000), (2, 0..9000), (3, 0..9000)], &["Raised domain a, host 3"]),
        ] {
            assert_eq!(messages(rooms(), outages), expected, "{outages:?}");
        }

        let mut with_tie_breaker = rooms();
        with_tie_breaker.hosts.get_mut(&HostId(5)).unwrap().is_tie_breaker = true;
        assert_eq!(messages(with_tie_breaker, &[(5, 0..300)]), ["Raised host 5", "Ended host 5"]);

        let unspread = ClusterMap { spreads_over_domains: false, ..rooms() };
        assert_eq!(messages(unspread, &[(1, 0..9000), (2, 0..9000)]), ["Raised host 1, host 2"]);
    }

    #[test]
    fn the_advice_is_for_the_whole_domain_and_needs_a_majority() {
        let mut map = rooms();
        map.hosts.values_mut().take(2).for_each(|host| host.state = HostState::Down);
        let found = problems(&HealthFacts::from_map(&map, HostId(4)));
        assert_eq!(found[0].summary, "failure domain a is down: n1, n2 do not answer");
        assert!(found[1..].iter().all(|it| it.cause_in(&found) == Some(&found[0])), "{found:?}");
        assert!(found.iter().all(|it| it.advice.contains("`holdfast domain lost a`")), "{found:?}");

        // A room that has lost the link to the other still hears a majority, with the tie-breaker.
        for cut_off in [
            Isolation::NoQuorum { heard: 1, of: 3, seconds: None },
            Isolation::Unanswered { heard: 3, of: 5 },
        ] {
            let alone =
                problems(&HealthFacts { isolation: Some(cut_off), ..HealthFacts::from_map(&map, HostId(4)) });
            assert!(alone.iter().all(|it| it.code != Code::DomainDown));
        }

        map.hosts.get_mut(&HostId(5)).unwrap().is_tie_breaker = true;
        let isolation = Some(Isolation::Unanswered { heard: 3, of: 5 });
        let losing = problems(&HealthFacts { isolation, ..HealthFacts::from_map(&map, HostId(4)) });
        assert_eq!(losing.iter().filter(|it| it.advice == CUT_OFF_ADVICE).count(), 2);
    }

    #[test]
    fn the_only_host_of_a_domain_gets_the_advice_for_the_domain() {
        let mut map = rooms();
        map.hosts.get_mut(&HostId(5)).unwrap().state = HostState::Down;
        let found = problems(&HealthFacts::from_map(&map, HostId(4)));
        assert_eq!(found[0].summary, "failure domain c is down: n5 does not answer");
        assert!(found.iter().all(|it| it.advice.contains("`holdfast domain lost c`")), "{found:?}");
    }
}
