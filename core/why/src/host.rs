//! Explains a host's most important fault, whether it is up again, and what its guard has found.
//!
//! The faults are ranked like those of the cluster. Without a recent one, the account tells of the host's last absence.

use crate::alarms::KnownProblem;
use crate::answer::{Claim, Evidence, Explanation, Source, Verdict, format_utc};
use crate::cluster::{self, Ranked, Scope};
use crate::facts::{AccountFacts, HostNow, Record};
use crate::fate::fate;
use crate::outages::{self, Kind, Outage};
use alloc::{format, vec::Vec};
use holdfast_events::Liveness;

/// Time span before a host's start, stop or failure that is searched for a failure detector event about that
/// host.
const LIVENESS_LOOKBACK_MS: u64 = 60_000;

/// Returns the event that began the outage at the asked time. Without such an outage, returns the latest event in which
/// the host failed or was expelled, or its daemon started or stopped.
fn last<'a>(facts: &'a AccountFacts, host: &HostNow) -> Option<&'a Record> {
    let is_down = !host.is_up && facts.at_ms.is_none();
    let host = host.host;
    let mut outages = outages::find(facts);
    outages.retain(|outage| outage.host == host);
    if let Some(outage) = outages.iter().find(|outage| facts.at_ms.is_some_and(|at| outage.covers(at))) {
        return Some(outage.event);
    }
    facts.latest(|event| {
        event.is_death_of(host) && (is_down || outages.iter().any(|outage| outage.covers(event.at_ms)))
            || event.is_expulsion_of(host)
            || event.is_start_of(host)
            || event.is_stop_of(host)
    })
}

/// Returns true if an operator has stopped or expelled the host at the asked time. That matters more than its faults.
fn is_away_on_purpose(facts: &AccountFacts, host: u16) -> bool {
    let is_stop = |outage: &Outage| {
        outage.host == host && outage.kind == Kind::Planned && outage.covers(facts.moment_ms())
    };
    outages::find(facts).iter().any(is_stop) || facts.latest(|event| event.is_expulsion_of(host)).is_some()
}

pub(crate) fn incident_time(facts: &AccountFacts, host: &HostNow) -> Option<u64> {
    let of_fault = cluster::incident_time(facts, Scope::Host(host.host));
    let of_fault = of_fault.filter(|_| !is_away_on_purpose(facts, host.host));
    of_fault.or_else(|| last(facts, host).map(|event| event.at_ms))
}

/// Returns the host's account, and the problems that its headline covers.
pub(crate) fn account<'a>(facts: &'a AccountFacts, host: &HostNow) -> (Explanation, Vec<&'a KnownProblem>) {
    let last_absence = || match last(facts, host) {
        Some(event) => outage(facts, host, event),
        None => Explanation::nothing(&facts.name(host.host)),
    };
    let (mut account, covered) = match cluster::rank(facts, Scope::Host(host.host)) {
        Some(Ranked { account, .. }) if is_away_on_purpose(facts, host.host) => {
            let other_faults = [account.headline].into_iter().chain(account.other_faults).collect();
            (Explanation { other_faults, ..last_absence() }, Vec::new())
        }
        Some(Ranked { account, covered }) => (account, covered),
        None => (last_absence(), Vec::new()),
    };

    for (at_ms, text) in host.findings.iter().cloned() {
        let claim = format!("The guard reports: {text}");
        let evidence = Evidence {
            host: host.host,
            host_name: facts.name(host.host),
            at_ms,
            source: Source::Map,
            text: "an open finding".into(),
        };
        account.timeline.push(Claim::new(claim, [evidence].into()));
    }
    match host.findings.len() {
        0 => {}
        1 => account.headline += " Its guard has an open finding.",
        _ => account.headline += " Its guard has open findings.",
    }
    (account, covered)
}

/// Explains the outage that `event` belongs to.
pub(crate) fn outage(facts: &AccountFacts, host: &HostNow, event: &Record) -> Explanation {
    let number = host.host;
    let name = facts.name(host.host);
    let is_start = |event: &Record| event.is_start_of(number);

    // Find the daemon start that ended the outage. A host can provide its records of a failure only once its
    // daemon runs again.
    let start = if is_start(event) { Some(event) } else { facts.after(event.at_ms, u64::MAX, is_start) };
    let is_first = |start: &Record| {
        facts.before(start.at_ms.saturating_sub(1), u64::MAX, |e| e.host == number).is_none()
    };
    if start.is_some_and(|start| start.at_ms == event.at_ms && is_first(start)) {
        return Explanation {
            verdict: Verdict::CauseFound,
            headline: format!(
                "Host {name} started at {}; there are no earlier records.",
                format_utc(event.at_ms)
            ),
            at_ms: Some(event.at_ms),
            timeline: [facts.claim(event)].into(),
            ..Explanation::default()
        };
    }

    let fate = fate(facts, number, event.at_ms);

    // Describe the host's present state. If its daemon came back, name the most recent start.
    let now = match start.and(facts.before(u64::MAX, u64::MAX, is_start)) {
        Some(start) => format!("its daemon has been running since {}", format_utc(start.at_ms)),
        None if host.is_up => "it is up now".into(),
        None if facts.latest(|event| event.is_expulsion_of(number)).is_some() => {
            "it can return only as a new member".into()
        }
        None if !facts.answers(number) && facts.return_ms(number, event.at_ms).is_some() => {
            let stop = facts.host(number).and_then(|host| host.announced_stop(event.at_ms, None));
            let verdict = facts.before(u64::MAX, u64::MAX, |it| it.liveness_of(number).is_some());
            let is_silent = verdict.is_some_and(|it| it.liveness_of(number) != Some(Liveness::Alive));
            let doubt = match stop {
                _ if facts.is_minority_view() => {
                    format!(
                        "; {} may itself have been cut off, so ask another host too",
                        facts.name(facts.asked.0)
                    )
                }
                Some(_) => ", because it is stopped on request".into(),
                None if is_silent => ", so it may have lost its power or its daemon".into(),
                None => ", although its heartbeats arrive".into(),
            };
            format!("it came back, but does not answer now{doubt}")
        }
        None if !fate.is_known() && facts.is_minority_view() => {
            format!(
                "it is still down, or {} is itself cut off, so ask another host too",
                facts.name(facts.asked.0)
            )
        }
        None if fate.is_known() => "it is still down".into(),
        // Only the host's own records tell these apart.
        None => "it is still silent, so it has lost its power, its daemon or its network".into(),
    };

    // The timeline also shows the last report about the host's liveness up to the event.
    let is_liveness_report = |other: &Record| other.liveness_of(number).is_some();
    let lost = facts.before(event.at_ms, LIVENESS_LOOKBACK_MS, is_liveness_report);
    let mut timeline = fate.claims.clone();
    timeline.extend(lost.into_iter().chain([event]).chain(start).map(|event| facts.claim(event)));

    Explanation {
        verdict: if fate.is_known() { Verdict::CauseFound } else { Verdict::NothingConclusive },
        headline: format!("Host {name} {}; {now}.", fate.text),
        at_ms: Some(event.at_ms),
        timeline,
        causes: fate.claims,
        contradictions: fate.contradictions,
        missing_evidence: fate.missing,
        ..Explanation::default()
    }
}
