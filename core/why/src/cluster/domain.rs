//! Begins an account with the failure domain that it is about (docs/design/alarms.md#silent-hosts).
//!
//! A silent domain looks the same whether it is off or cut off. Only a tie-breaker that still hears it tells the two apart.

use super::{Fault, NOTICE_MS, TOGETHER_MS, listed};
use crate::answer::{Explanation, Verdict, format_utc};
use crate::facts::{AccountFacts, HostRecords};
use crate::fate::SKEW_TOLERANCE_MS;
use crate::outages::{self, Outage};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{format, string::String, vec::Vec};
use core::ops::Range;
use holdfast_alarm::{Code, Subject};
use holdfast_events::Liveness;
use holdfast_types::HostId;

/// Puts a sentence about the domain before the account of `faults`, unless an earlier account has `told` it.
pub(super) fn introduce(
    facts: &AccountFacts,
    outages: &[Outage],
    faults: &[&Fault],
    told: &mut BTreeSet<String>,
    account: &mut Explanation,
) {
    if facts.hosts.iter().all(|host| host.domain.is_none()) {
        return;
    }

    let link = faults.iter().find_map(|fault| broken_link(facts, outages, fault));
    if link.is_some() {
        account.verdict = Verdict::CauseFound;
        let lasts = faults.iter().any(|fault| fault.ended_ms.is_none());
        account.advice = Vec::from_iter(lasts.then(|| "repair the link between the two rooms".into()));
    }

    let sentence = link.or_else(|| faults.iter().find_map(|fault| silent_domain(facts, outages, fault)));
    if let Some(sentence) = sentence.filter(|it| told.insert(it.clone())) {
        account.headline = format!("{sentence} {}", account.headline);
    }
}

/// Describes the domain of a host that is down. The account of a tie-breaker says enough about its site.
fn silent_domain(facts: &AccountFacts, outages: &[Outage], fault: &Fault) -> Option<String> {
    let failed = *fault.hosts.first().filter(|_| fault.code == Code::HostDown)?;
    let domain = &facts.host(failed)?.domain;
    let has_data = facts.hosts.iter().any(|host| !host.is_tie_breaker && host.domain == *domain);
    describe_outage(facts, outages, failed, fault.since_ms..fault.end_ms()).filter(|_| has_data)
}

/// Describes the time in which all hosts of the `failed` host's domain were away together, if it began `during` that time.
pub(crate) fn describe_outage(
    facts: &AccountFacts,
    outages: &[Outage],
    failed: u16,
    during: Range<u64>,
) -> Option<String> {
    let name = facts.host(failed)?.domain.as_ref()?;
    let hosts = Vec::from_iter(facts.hosts.iter().filter(|host| host.domain.as_ref() == Some(name)));

    // The domain is down from the start of an outage that finds all its other hosts away.
    let failures = outages::failures(outages);
    let away_at = |at_ms: u64| -> Option<Vec<&Outage>> {
        let of = |host: &&HostRecords| {
            failures.iter().chain(outages).find(|it| it.host == host.host && it.covers(at_ms))
        };
        hosts.iter().map(of).collect()
    };
    let starts = failures.iter().filter(|it| hosts.iter().any(|host| host.host == it.host));
    let starts = starts.map(|it| it.event.at_ms).filter(|at| during.contains(at));
    let (since_ms, away) = starts.filter_map(|at| Some((at, away_at(at)?))).max_by_key(|(at, _)| *at)?;

    let since = format_utc(since_ms);
    let time = match away.iter().filter_map(|outage| outage.ended_ms).min() {
        Some(ended) => format!("was unreachable from {since} until {}", format_utc(ended)),
        None => format!("has been unreachable since {since}"),
    };
    let names = listed(hosts.iter().map(|host| host.name.clone()));
    Some(format!("Failure domain {name} ({names}) {time}."))
}

/// Describes a fault in which no host of one room reached the other room, while the tie-breaker heard both.
fn broken_link(facts: &AccountFacts, outages: &[Outage], fault: &Fault) -> Option<String> {
    let is_silence = matches!(fault.code, Code::HostDown | Code::PathBroken);
    let tie_breaker =
        facts.hosts.iter().find(|host| is_silence && host.is_tie_breaker && host.events.is_some())?;
    let mut rooms = BTreeMap::<&str, Vec<u16>>::new();
    for host in facts.hosts.iter().filter(|host| !host.is_tie_breaker) {
        if let Some(name) = &host.domain {
            rooms.entry(name).or_default().push(host.host);
        }
    }
    let [(one, these), (other, those)] = <[_; 2]>::try_from(Vec::from_iter(rooms)).ok()?;

    // The hosts notice a fault at slightly different times.
    let from_ms = fault.since_ms.saturating_sub(NOTICE_MS);
    let to_ms = fault.since_ms.saturating_add(TOGETHER_MS).min(fault.end_ms());
    let has_missed = |observer: u16, host: u16| {
        let events = facts.host(observer).into_iter().flat_map(|it| it.events.iter().flatten());
        let verdicts = events.filter_map(|event| Some((event.at_ms, event.liveness_of(host)?)));
        let earlier = verdicts.clone().filter(|(at, _)| *at < from_ms).max_by_key(|(at, _)| *at);
        let during = verdicts.filter(|(at, _)| (from_ms..=to_ms).contains(at));
        during.chain(earlier).any(|(_, liveness)| liveness == Liveness::Dead)
    };
    let is_cut = |a: u16, b: u16| {
        let path = Subject::path(HostId(a.min(b)), HostId(a.max(b)));
        let mut alarms = facts.problems.iter().filter(|it| it.problem.key() == (Code::PathBroken, &path));
        has_missed(a, b) || has_missed(b, a) || alarms.any(|it| fault.overlaps(&Fault::of_problem(facts, it)))
    };
    let are_all_cut = these.iter().all(|a| those.iter().all(|b| is_cut(*a, *b)));

    // The tie-breaker's silence is evidence only if it ran, and has had the time to miss a host.
    let was_away = |it: &Outage| it.event.at_ms <= to_ms && it.ended_ms.is_none_or(|ended| ended >= from_ms);
    let has_watched = facts.asked.1 >= fault.since_ms + SKEW_TOLERANCE_MS
        && !outages.iter().any(|it| it.host == tie_breaker.host && was_away(it));
    let has_heard_all = these.iter().chain(&those).all(|host| !has_missed(tie_breaker.host, *host));

    (are_all_cut && has_watched && has_heard_all).then(|| {
        let state = if fault.ended_ms.is_some() { "was" } else { "is" };
        format!(
            "The link between the failure domains {one} and {other} {state} broken: the tie-breaker {} still heard both.",
            tie_breaker.name
        )
    })
}
