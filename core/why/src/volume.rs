//! Explains when a volume's I/O stalled, and which host or disk caused the stall. Also tells who has fenced a client.

use crate::alarms::KnownProblem;
use crate::answer::{Claim, Explanation, MissingEvidence, Verdict, format_utc};
use crate::facts::{AccountFacts, Record, StuckDisk, VolumeNow};
use crate::fate::fate;
use alloc::{collections::BTreeSet, format, string::String, vec, vec::Vec};
use holdfast_alarm::ObjectType;
use holdfast_events::{Clue, StallEvent};

/// Time range before a stall that is searched for its cause.
const LOOKBACK_MS: u64 = 60_000;
/// Time by which the event about a dead host may follow the stall that the host caused.
const DETECTION_MS: u64 = 5_000;

/// Returns true if the event reports a stall of the volume: a segment could not commit, or had too few
/// reachable copies.
fn is_stall(event: &Record, volume: &VolumeNow) -> bool {
    match &event.clue {
        Clue::Stall(StallEvent::Stalled { segment, .. }) => segment.volume.0 == volume.id,
        Clue::Stall(StallEvent::SegmentsWait { volumes, .. }) => volumes.iter().any(|id| id.0 == volume.id),
        _ => false,
    }
}

fn is_silence_of(event: &Record, silent: &str) -> bool {
    matches!(&event.clue, Clue::Stall(StallEvent::DiskSilent { disk, .. }) if disk == silent)
}

/// Returns true if the event reports an unresponsive disk that holds a copy of the volume.
fn is_silent_disk(event: &Record, volume: &VolumeNow) -> bool {
    volume.copies.iter().any(|(_, disk)| is_silence_of(event, disk))
}

pub(crate) fn last<'a>(facts: &'a AccountFacts, volume: &VolumeNow) -> Option<&'a Record> {
    facts.latest(|event| is_stall(event, volume) || is_silent_disk(event, volume))
}

pub(crate) fn incident_time(facts: &AccountFacts, volume: &VolumeNow) -> Option<u64> {
    last(facts, volume).map(|event| event.at_ms)
}

/// Explains the last stall and the last removal of SCSI keys, unless the removal is older than the stall. A stall may be
/// the reason why a client was fenced.
///
/// Also returns the problems that the headline has named.
pub(crate) fn account<'a>(
    facts: &'a AccountFacts,
    volume: &VolumeNow,
) -> (Explanation, Vec<&'a KnownProblem>) {
    let mut named = Vec::new();
    let stall = stall_account(facts, volume, &mut named);
    (with_key_removal(facts, volume, stall), named)
}

fn with_key_removal(facts: &AccountFacts, volume: &VolumeNow, mut account: Explanation) -> Explanation {
    let since_ms = account.at_ms.unwrap_or(0).saturating_sub(LOOKBACK_MS);
    let removal = facts.latest(|event| matches!(event.clue, Clue::KeysRemoved(id) if id.0 == volume.id));
    let Some(removal) = removal.filter(|event| event.at_ms >= since_ms) else { return account };
    let sentence = format!("At {}, {}.", format_utc(removal.at_ms), removal.message);
    account.timeline.push(facts.claim(removal));
    if account.at_ms.is_some() {
        account.headline += &format!(" {sentence}");
        return account;
    }
    account.missing_evidence.push(MissingEvidence {
        description: "the logs of the cluster that shares the volume".into(),
        would_show: "why it removed the keys".into(),
    });
    Explanation { headline: sentence, at_ms: Some(removal.at_ms), ..account }
}

fn stall_account<'a>(
    facts: &'a AccountFacts,
    volume: &VolumeNow,
    named: &mut Vec<&'a KnownProblem>,
) -> Explanation {
    let name = &volume.name;
    let Some(last) = last(facts, volume) else {
        return Explanation::nothing(&format!("volume {name}: no request is known to have waited"));
    };

    let mut account = Explanation { at_ms: Some(last.at_ms), ..Explanation::default() };
    let mut reasons = disks(facts, volume, last, &mut account);
    reasons.extend(hosts(facts, volume, last, &mut account));

    // A disk that is locked, missing or failed has never fallen silent. The facts have the problems of such disks.
    if reasons.is_empty() && facts.at_ms.is_none() {
        let is_of_disk = |known: &&KnownProblem| known.problem.subject.object_type == ObjectType::Disk;
        named.extend(facts.problems.iter().filter(|known| known.ended_ms.is_none()).filter(is_of_disk));
        reasons.extend(named.iter().map(|known| known.problem.summary.clone()));
        account.causes.extend(named.iter().map(|known| known.claim(facts)));
        account.advice.extend(named.iter().filter_map(|known| known.advice()));
    }

    account.timeline = account.causes.clone();
    account.timeline.push(facts.claim(last));
    account.verdict = if reasons.is_empty() { Verdict::NothingConclusive } else { Verdict::CauseFound };

    let Some(time) = wait(facts, volume, last, &mut account) else {
        let what = reasons.join("; ");
        account.headline = format!("No request to volume {name} is known to have waited, but {what}.");
        return account;
    };

    if reasons.is_empty() {
        let what = "an event about an unreachable host or a silent disk".into();
        account
            .missing_evidence
            .push(MissingEvidence { description: what, would_show: "what the requests waited for".into() });
        reasons.push("the cause is not recorded".into());
    }

    account.headline = format!("Requests to volume {name} {time}: {}.", reasons.join("; "));
    account
}

/// Returns the first of the events that report the same stall as `last`.
fn first<'a>(facts: &'a AccountFacts, volume: &VolumeNow, last: &Record) -> Option<&'a Record> {
    facts.after(last.at_ms.saturating_sub(LOOKBACK_MS), LOOKBACK_MS, |event| is_stall(event, volume))
}

/// Adds the start and the end of a stall to the timeline. Returns a phrase such as "waited from A until B".
pub(crate) fn wait(
    facts: &AccountFacts,
    volume: &VolumeNow,
    last: &Record,
    account: &mut Explanation,
) -> Option<String> {
    let began = first(facts, volume, last)?;
    let waited_ms = match began.clue {
        Clue::Stall(StallEvent::Stalled { waited_ms, .. }) => waited_ms,
        _ => 0,
    };
    let since = format_utc(began.at_ms.saturating_sub(waited_ms));
    let goes_on = |event: &Record| match &event.clue {
        Clue::Stall(StallEvent::Resumed { segment, .. }) => segment.volume.0 == volume.id,
        Clue::Stall(StallEvent::SegmentsWait { segments, .. }) => *segments == 0,
        _ => false,
    };
    let resumed = facts.after(last.at_ms, u64::MAX, goes_on);
    account.timeline.extend([began].into_iter().chain(resumed).map(|event| facts.claim(event)));
    Some(match resumed {
        Some(event) => format!("waited from {since} until {}", format_utc(event.at_ms)),
        None if volume.is_stalled => format!("have been waiting since {since}"),
        None => format!("started waiting at {since}"),
    })
}

/// Adds a cause to `account` for each of the volume's disks that was unresponsive. Returns a phrase about
/// each disk for the account's headline.
fn disks(facts: &AccountFacts, volume: &VolumeNow, last: &Record, account: &mut Explanation) -> Vec<String> {
    let mut reasons = Vec::new();
    for (host_id, disk) in &volume.copies {
        let is_silent = |event: &Record| is_silence_of(event, disk);
        let Some(event) = facts.before(last.at_ms, LOOKBACK_MS, is_silent) else { continue };

        let mut evidence = vec![event.evidence(facts)];
        if let Some(host) = facts.host(*host_id) {
            let stuck = host.recorded.iter().flat_map(|recorded| &recorded.disks);
            evidence.extend(stuck.map(|stuck| {
                let StuckDisk { name, since_ms, seconds, queue } = stuck;
                let text =
                    format!("{name} had up to {queue} pending requests and completed none for {seconds} s");
                host.recorder_evidence(*since_ms, text)
            }));
        }

        let what = format!(
            "disk {disk} of {} stopped answering at {}",
            facts.name(*host_id),
            format_utc(event.at_ms)
        );
        account.causes.push(Claim::new(format!("Volume {}: {what}.", volume.name), evidence));
        reasons.push(what);
    }
    reasons
}

/// Adds a cause to `account` for each host that holds a copy of the volume and was down. Returns a phrase
/// about each host for the account's headline.
fn hosts(facts: &AccountFacts, volume: &VolumeNow, last: &Record, account: &mut Explanation) -> Vec<String> {
    let hosts: BTreeSet<u16> = volume.copies.iter().map(|(host, _)| *host).collect();
    let mut reasons = Vec::new();
    // The last report of a stall may follow the return of the host that caused it.
    let began = first(facts, volume, last).unwrap_or(last);
    let times = [last.at_ms, began.at_ms, began.at_ms.saturating_sub(DETECTION_MS)];

    for host in hosts {
        let is_liveness_report = |event: &Record| event.liveness_of(host).is_some();
        let is_start_or_stop = |event: &Record| event.is_start_of(host) || event.is_stop_of(host);
        // Use the host's last known state before the stall, however old it is.
        let last_state = |at_ms| {
            facts.before(at_ms, u64::MAX, |event| is_liveness_report(event) || is_start_or_stop(event))
        };
        let is_away = |event: &&Record| event.is_death_of(host) || event.is_stop_of(host);

        // A host counts if it was away at one of `times`, or was declared dead during the stall or just after it.
        let away_during_stall = || {
            facts.after(began.at_ms, last.at_ms - began.at_ms + DETECTION_MS, |event| {
                is_liveness_report(event) && is_away(&event)
            })
        };
        let Some(event) = times.into_iter().filter_map(last_state).find(is_away).or_else(away_during_stall)
        else {
            continue;
        };

        let fate = fate(facts, host, event.at_ms);
        reasons.push(format!("{} {}", facts.name(host), fate.text));
        account.causes.push(facts.claim(event));
        account.causes.extend(fate.claims);
        account.contradictions.extend(fate.contradictions);
        account.missing_evidence.extend(fate.missing);
    }
    reasons
}
