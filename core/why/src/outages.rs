//! Finds the times in which hosts were away. The `fate` module explains them.
//!
//! A host is out once most of the witnesses declare it dead. The witnesses are the other hosts that answer now and ran
//! then. A single host's word is not enough, because a host that is cut off declares all others dead. For the same
//! reason, a witness does not count if the accused host missed it too, but still heard a majority. A start without a stop
//! before it is an outage too.

use crate::answer::format_utc;
use crate::facts::{AccountFacts, HostRecords, Record};
use crate::fate::SKEW_TOLERANCE_MS;
use alloc::{collections::BTreeMap, collections::BTreeSet, format, string::String, vec::Vec};
use core::ops::Range;
use holdfast_alarm::Code;
use holdfast_events::{Clue, HostEvent, Liveness, VmEvent};

/// Minimum time for which a running daemon must be declared dead to count as an outage. A busy host causes shorter
/// silences, and no flight recorder shows them.
const MIN_OUTAGE_MS: u64 = 3_000;
/// Time within which a busy host recovers, or the hosts of a cluster stop or start together.
pub(crate) const PASSING_MS: u64 = 10_000;
/// Longest return of a host that does not end its outage. A silence after a longer return may have another cause.
const RELAPSE_MS: u64 = 10_000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// The daemon was stopped on request.
    Planned,
    /// The same daemon was soon heard again. No signal had suspended it, and it lost no guest.
    Passing,
    Failure,
}

#[derive(Clone, Copy)]
pub(crate) struct Outage<'a> {
    pub(crate) host: u16,
    pub(crate) kind: Kind,
    /// The first event that shows the outage.
    pub(crate) event: &'a Record,
    pub(crate) ended_ms: Option<u64>,
    /// True if the daemon was restarted or suspended. No fault of the network does that.
    pub(crate) was_interrupted: bool,
    /// The short returns within an outage that [`failures`] has joined.
    pub(crate) relapses: Option<Relapses>,
}

#[derive(Clone, Copy)]
pub(crate) struct Relapses {
    count: usize,
    /// The time at which the host last fell silent.
    last_ms: u64,
}

impl Outage<'_> {
    pub(crate) fn covers(&self, at_ms: u64) -> bool {
        (self.event.at_ms..self.ended_ms.unwrap_or(u64::MAX)).contains(&at_ms)
    }

    /// Returns a sentence to append to a headline, which is empty if the host did not return in between.
    pub(crate) fn describe_relapses(&self) -> String {
        let Some(Relapses { count, last_ms }) = self.relapses else { return String::new() };
        format!(" It fell silent {} times in a row, last at {}.", count + 1, format_utc(last_ms))
    }
}

pub(crate) fn find(facts: &AccountFacts) -> Vec<Outage<'_>> {
    let mut events = Vec::from_iter(facts.events().filter(|event| matches!(event.clue, Clue::Host(_))));
    events.sort_by_key(|event| event.at_ms);
    let answering = facts.hosts.iter().filter(|host| host.events.is_some());
    let witnesses = answering.map(|host| (host.host, downtimes(host.host, &events))).collect();
    let mut outages = Vec::from_iter(
        facts.hosts.iter().flat_map(|host| of_host(host, facts.hosts.len(), &witnesses, &events)),
    );

    let signals = facts.events().filter(|event| event.is_continuation_of(event.host));
    let signals = BTreeSet::from_iter(signals.map(|event| (event.host, event.at_ms)));
    let failovers = BTreeSet::from_iter(facts.events().filter_map(|event| match event.clue {
        Clue::Vm { event: VmEvent::Started { failed_host, .. }, .. } => Some((failed_host?.0, event.at_ms)),
        _ => None,
    }));
    for outage in &mut outages {
        let since_ms = outage.event.at_ms;
        let Some(ended_ms) = outage.ended_ms else { continue };
        let until_ms = ended_ms.max(since_ms + PASSING_MS) + SKEW_TOLERANCE_MS;
        let during = (outage.host, since_ms)..(outage.host, until_ms);
        let was_suspended = signals.range(during.clone()).next().is_some();
        outage.was_interrupted |= was_suspended;
        if outage.kind == Kind::Passing && (was_suspended || failovers.range(during).next().is_some()) {
            outage.kind = Kind::Failure;
        }
    }

    // Small heartbeats may get through again while nothing else does. The host is back only once it answers or counts as up.
    let open = facts.problems.iter().filter(|it| it.problem.code == Code::HostDown && it.ended_ms.is_none());
    for alarm in open {
        let is_its_host = |outage: &&mut Outage| alarm.problem.subject.hosts().any(|it| it.0 == outage.host);
        if let Some(last) = outages.iter_mut().rfind(is_its_host)
            && last.kind == Kind::Failure
            && !facts.answers(last.host)
        {
            last.ended_ms.take_if(|ended_ms| alarm.since_ms < *ended_ms);
        }
    }
    outages
}

/// Returns the outages that nobody has planned. A host that returns only for moments, without a restart, has only one.
/// A passing silence begins no such series, because it would misdate a real failure that follows it.
pub(crate) fn failures<'a>(outages: &[Outage<'a>]) -> Vec<Outage<'a>> {
    let mut joined = Vec::<Outage>::new();
    for next in outages.iter().filter(|outage| outage.kind != Kind::Planned) {
        let since_ms = next.event.at_ms;
        let is_continued = |last: &&mut Outage| {
            let is_soon = last.ended_ms.is_some_and(|ended_ms| since_ms <= ended_ms + RELAPSE_MS);
            let was_interrupted = last.was_interrupted || next.was_interrupted;
            last.host == next.host && last.kind == Kind::Failure && is_soon && !was_interrupted
        };
        match joined.last_mut().filter(is_continued) {
            Some(last) => {
                let count = last.relapses.map_or(1, |earlier| earlier.count + 1);
                last.relapses = Some(Relapses { count, last_ms: since_ms });
                last.ended_ms = next.ended_ms;
            }
            None => joined.push(*next),
        }
    }
    joined
}

/// Returns the start and end of each period in which some hosts ran, but not a majority. No alarm can be recorded in such
/// a period.
pub(crate) fn without_majority(facts: &AccountFacts, outages: &[Outage]) -> Vec<(u64, Option<u64>)> {
    // Each entry has the changes in the number of present hosts, and in that of their votes.
    let mut changes = BTreeMap::<u64, (isize, isize)>::new();
    for outage in outages {
        let vote = isize::from(!facts.host(outage.host).is_some_and(|host| host.is_vote_withheld));
        for (at_ms, step) in [(outage.event.at_ms, -1)].into_iter().chain(outage.ended_ms.map(|at| (at, 1))) {
            let (hosts, votes) = changes.entry(at_ms).or_default();
            *hosts += step;
            *votes += step * vote;
        }
    }

    let all_votes = facts.voters().count();
    let mut present = facts.hosts.len();
    let mut votes = all_votes;
    let mut since = None;
    let mut times = Vec::new();
    for (at_ms, (host_change, vote_change)) in changes {
        present = present.saturating_add_signed(host_change);
        votes = votes.saturating_add_signed(vote_change);
        if present > 0 && 2 * votes <= all_votes {
            since.get_or_insert(at_ms);
        } else if let Some(since) = since.take().filter(|since| at_ms - since >= PASSING_MS) {
            times.push((since, Some(at_ms)));
        }
    }
    times.extend(since.map(|since| (since, None)));
    times
}

/// Returns the times in which a host had no daemon: it stopped or fell silent, and its next record is a start.
fn downtimes(host: u16, events: &[&Record]) -> Vec<Range<u64>> {
    let mut times = Vec::new();
    let mut since = None;
    for event in events {
        if event.is_start_of(host) {
            times.extend(since.take().map(|since| since..event.at_ms));
        } else if event.is_stop_of(host) || event.is_death_of(host) {
            since.get_or_insert(event.at_ms);
        } else if event.host == host {
            since = None;
        }
    }
    times
}

/// Returns, for each other host, the times in which `observer` held it to be dead, oldest first.
fn missed_by(observer: u16, events: &[&Record]) -> BTreeMap<u16, Vec<Range<u64>>> {
    let mut missed = BTreeMap::<u16, Vec<Range<u64>>>::new();
    let close = |times: &mut Vec<Range<u64>>, at_ms: u64| {
        if let Some(last) = times.last_mut() {
            last.end = last.end.min(at_ms);
        }
    };
    for event in events.iter().filter(|event| event.host == observer) {
        match event.clue {
            Clue::Host(HostEvent::Judged { host, liveness }) => {
                let times = missed.entry(host.0).or_default();
                close(times, event.at_ms);
                times.extend((liveness == Liveness::Dead).then_some(event.at_ms..u64::MAX));
            }
            Clue::Host(HostEvent::Started { .. } | HostEvent::Stopped) => {
                missed.values_mut().for_each(|times| close(times, event.at_ms));
            }
            _ => {}
        }
    }
    missed
}

/// An outage begins with a stop, or when most witnesses are accusers. It ends with the next start, or when that majority
/// is gone.
///
/// An accuser is a host that has declared this one dead. `witnesses` holds the periods in which each host was itself down.
fn of_host<'a>(
    host: &HostRecords,
    host_count: usize,
    witnesses: &BTreeMap<u16, Vec<Range<u64>>>,
    events: &[&'a Record],
) -> Vec<Outage<'a>> {
    let host_id = host.host;

    let missed = missed_by(host_id, events);

    // Tells whether the accusers are a majority of the other hosts that were running, and were not cut off themselves.
    let are_most = |accusers: &BTreeSet<u16>, at_ms: u64| {
        let is_missed = |times: &Vec<Range<u64>>| {
            let next = times.get(times.partition_point(|it| it.end <= at_ms));
            next.is_some_and(|it| it.start <= at_ms + SKEW_TOLERANCE_MS)
        };
        let heard_majority = 2 * missed.values().filter(|times| is_missed(times)).count() < host_count;
        let running = witnesses.iter().filter(|(id, down)| {
            let was_cut_off = heard_majority && missed.get(id).is_some_and(is_missed);
            **id != host_id && !was_cut_off && !down.iter().any(|it| it.contains(&at_ms))
        });
        2 * running.clone().filter(|(id, _)| accusers.contains(id)).count() > running.count()
    };

    let mut outages = Vec::new();
    let mut accusers = BTreeSet::new();
    let mut add = |kind, event: &'a Record, end: Option<&Record>| {
        let ended_ms = end.map(|end| end.at_ms);
        let was_interrupted = end.is_some_and(|end| end.is_start_of(host_id));
        let was_announced = host.announced_stop(event.at_ms, ended_ms).is_some();
        let kind = if was_announced { Kind::Planned } else { kind };
        outages.push(Outage { host: host_id, kind, event, ended_ms, was_interrupted, relapses: None });
    };

    // `death` is the event with which the accusers became a majority. `stop` is a clean stop that awaits its start.
    let mut death = None::<&Record>;
    let mut stop = None;
    let starts = BTreeSet::from_iter(events.iter().filter(|it| it.is_start_of(host_id)).map(|it| it.at_ms));
    // A host that joins is declared dead until its first run begins.
    let is_first_run =
        |event: &&Record| event.host == host_id && event.clue == Clue::Host(HostEvent::Started { run: 1 });
    let mut should_run = !events.iter().any(is_first_run);

    for &event in events {
        let now = event.at_ms;
        let ends_death = match event.clue {
            _ if event.is_stop_of(host_id) => {
                should_run = false;
                stop = Some(event);
                true
            }
            _ if event.is_start_of(host_id) => {
                match stop.take() {
                    Some(stop) => add(Kind::Planned, stop, Some(event)),
                    None if should_run => add(Kind::Failure, death.take().unwrap_or(event), Some(event)),
                    None => {}
                }
                should_run = true;
                accusers.clear();
                true
            }
            _ if event.is_death_of(host_id) => {
                accusers.insert(event.host);
                if death.is_none() && should_run && are_most(&accusers, now) {
                    death = Some(event);
                }
                false
            }
            _ if event.liveness_of(host_id) == Some(Liveness::Alive) => {
                accusers.remove(&event.host);
                // A new daemon may be heard before it has logged its start.
                let is_starting = starts.range(now..now + MIN_OUTAGE_MS).next().is_some();
                !is_starting && !are_most(&accusers, now)
            }
            // An accuser's daemon has restarted, which withdraws its accusation.
            Clue::Host(HostEvent::Started { .. }) => {
                let was_accuser = accusers.remove(&event.host);
                was_accuser && accusers.is_empty()
            }
            _ => false,
        };

        // Record a death that has just ended, unless it was too short to count.
        if ends_death
            && let Some(death) = death.take()
            && now - death.at_ms >= MIN_OUTAGE_MS
        {
            let has_passed = now - death.at_ms < PASSING_MS;
            add(if has_passed { Kind::Passing } else { Kind::Failure }, death, Some(event));
        }
    }

    if let Some(death) = death {
        add(Kind::Failure, death, None);
    }
    outages
}
