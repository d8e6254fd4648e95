//! Determines what happened to a host whose heartbeats stopped or whose daemon restarted. The host's own
//! records show the cause, and the other hosts' records show the time.

use crate::alarms::KnownProblem;
use crate::answer::{Claim, Evidence, MissingEvidence, format_utc};
use crate::facts::{
    AccountFacts, HostRecords, KernelFault, KernelMessage, Record, RecordedPeriod, RecorderHistory, Silence,
};
use alloc::{format, string::String, vec, vec::Vec};

/// Tolerance for clock skew between hosts and for the one-second sampling interval.
pub(crate) const SKEW_TOLERANCE_MS: u64 = 5_000;
/// Time span to search for a host's failure, counting back from a VM failover or a daemon start. It applies
/// if no heartbeat record shows when the host failed.
const LOST_WITHIN_MS: u64 = 60_000;
/// Maximum time between the last sample of a frozen daemon and the last heartbeats that it received.
const LAST_SAMPLE_MS: u64 = 2_000;
/// Time range before a host's failure in which kernel messages count as related.
const KERNEL_LOOKBACK_MS: u64 = 60_000;

/// The kind of a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    Expelled,
    Stopped,
    KernelCrash,
    Reset,
    Suspended,
    Standstill,
    OutOfMemory,
    ProcessEnded,
    CutOff,
}

/// The conclusion about what happened to a host.
#[derive(Debug, Default)]
pub(crate) struct Fate {
    /// The rest of a sentence that starts with the host's name, such as "was reset".
    pub(crate) text: String,
    /// The cause, if the records show it.
    pub(crate) cause: Option<Cause>,
    /// Claims about the failure and related observations.
    pub(crate) claims: Vec<Claim>,
    pub(crate) contradictions: Vec<Claim>,
    pub(crate) missing: Vec<MissingEvidence>,
}

/// Determines what happened to `host` at or shortly before `around_ms`.
pub(crate) fn fate(facts: &AccountFacts, host_id: u16, around_ms: u64) -> Fate {
    // The first record has the time, because a host that was down learns of an expulsion later.
    let expulsion = facts.after(0, around_ms + SKEW_TOLERANCE_MS, |event| event.is_expulsion_of(host_id));
    if let Some(event) = expulsion {
        let text = format!("was expelled at {}", format_utc(event.at_ms));
        return Fate {
            text,
            cause: Some(Cause::Expelled),
            claims: vec![facts.claim(event)],
            ..Fate::default()
        };
    }

    // The other hosts recorded when its heartbeats ceased. The latest of these times is when it was last heard.
    let silences = silences(facts, host_id, around_ms);
    let last_heard_ms = silences.iter().map(|(_, silence)| silence.since_ms).max();
    let claims = silence_claim(&facts.name(host_id), &silences).into_iter().collect();
    let mut fate = Fate { claims, ..Fate::default() };

    let host = facts.host(host_id);
    let Some((host, recorded)) = host.and_then(|host| Some((host, host.recorded.as_ref()?))) else {
        fate.explain_unreachable(facts, host_id, last_heard_ms, around_ms);
        return fate;
    };

    // The host's flight recorder either has a gap at that time, ran through it, or has nothing about it.
    let lost_ms = last_heard_ms.unwrap_or(around_ms);
    let covers_loss =
        |stretch: &RecordedPeriod| stretch.from_ms <= lost_ms && stretch.to_ms > lost_ms + SKEW_TOLERANCE_MS;
    match gap(recorded, last_heard_ms, around_ms) {
        Some((before, after)) => fate.explain_gap(facts, host, before, after),
        None if recorded.stretches.iter().any(covers_loss) => {
            fate.explain_still_running(facts, host, recorded, lost_ms)
        }
        None => fate.explain_unrecorded(&host.name, lost_ms),
    }
    fate
}

/// Explains the last reboot of `host` between the two times. Returns `None` if its records show none.
pub(crate) fn explain_last_boot(
    facts: &AccountFacts,
    host_id: u16,
    from_ms: u64,
    to_ms: u64,
) -> Option<Fate> {
    let host = facts.host(host_id)?;
    let stretches = &host.recorded.as_ref()?.stretches;
    let (before, after) = stretches.iter().zip(stretches.iter().skip(1)).rev().find(|(before, after)| {
        before.boot != after.boot && after.from_ms > from_ms && after.from_ms <= to_ms + SKEW_TOLERANCE_MS
    })?;
    let mut fate = Fate::default();
    fate.explain_gap(facts, host, before, after);
    Some(fate)
}

/// Returns true if the host's records cover the time up to `at_ms` without a gap.
pub(crate) fn was_running(host: &HostRecords, at_ms: u64) -> bool {
    let mut stretches = host.recorded.iter().flat_map(|recorded| &recorded.stretches);
    stretches.any(|stretch| stretch.from_ms + SKEW_TOLERANCE_MS <= at_ms && at_ms <= stretch.to_ms)
}

/// Returns, for each host, the latest gap in `host`'s heartbeats that began by `around_ms`.
fn silences(facts: &AccountFacts, host_id: u16, around_ms: u64) -> Vec<(&HostRecords, Silence)> {
    // A quick restart causes no gap in the heartbeats. An earlier gap must not be mistaken for this restart.
    let own_gap =
        facts.host(host_id).and_then(|host| gap(host.recorded.as_ref()?, Some(around_ms), around_ms));
    let ran_until_ms = own_gap.map_or(0, |(before, _)| before.to_ms.min(around_ms));
    let of = |host| {
        let all = HostRecords::silences(host)
            .filter(|s| s.host == host_id && s.since_ms <= around_ms + SKEW_TOLERANCE_MS)
            .filter(|s| !HostRecords::stood_still(host, s.since_ms))
            .filter(|s| s.until_ms.is_none_or(|until| until >= ran_until_ms));
        Some((host, *all.max_by_key(|s| s.since_ms)?))
    };
    facts.hosts.iter().filter_map(of).collect()
}

fn silence_claim(name: &str, silences: &[(&HostRecords, Silence)]) -> Option<Claim> {
    let mut evidence = Vec::from_iter(silences.iter().map(|(host, it)| host.silence_evidence(name, it)));
    evidence.sort_by_key(|evidence| evidence.at_ms);
    let observers = match silences {
        [] => return None,
        [(host, _)] => format!("Host {name}", name = host.name),
        _ => "The other hosts".into(),
    };
    Some(Claim::new(format!("{observers} stopped receiving heartbeats from {name}."), evidence))
}

/// Returns the periods before and after a gap in a host's recording. Searches around the last heartbeat if it
/// is known, otherwise shortly before `around_ms`.
fn gap(
    recorded: &RecorderHistory,
    heard: Option<u64>,
    around_ms: u64,
) -> Option<(&RecordedPeriod, &RecordedPeriod)> {
    let (from, to) = match heard {
        Some(heard) => (heard.saturating_sub(SKEW_TOLERANCE_MS), heard + SKEW_TOLERANCE_MS),
        None => (around_ms.saturating_sub(LOST_WITHIN_MS), around_ms),
    };
    let pairs = recorded.stretches.iter().zip(recorded.stretches.iter().skip(1));
    pairs.rev().find(|(before, after)| before.to_ms <= to && after.from_ms >= from)
}

/// Describes an orderly stop without the host's flight recorder.
pub(crate) fn stopped(at_ms: u64) -> String {
    format!("was stopped on request at {}", format_utc(at_ms))
}

/// Explains a period in which a daemon existed but did not run. Appends the decisive record to `evidence`.
fn standstill(
    facts: &AccountFacts,
    host: u16,
    from_ms: u64,
    to_ms: u64,
    evidence: &mut Vec<Evidence>,
) -> (Cause, String) {
    let time = format!("for {} s at {}", to_ms.saturating_sub(from_ms) / 1000, format_utc(from_ms));
    let is_signal = |event: &Record| event.is_continuation_of(host);
    match facts.before(to_ms + SKEW_TOLERANCE_MS, 2 * SKEW_TOLERANCE_MS, is_signal) {
        Some(signal) => {
            evidence.push(signal.evidence(facts));
            (Cause::Suspended, format!("had its daemon suspended by a signal {time}"))
        }
        None => (
            Cause::Standstill,
            format!("stood still {time}: the host froze, or its daemon got no processor time"),
        ),
    }
}

/// Finds the kernel's out-of-memory kill message for a process, which `is_victim` selects by PID and program.
pub(crate) fn find_oom_kill(
    host: &HostRecords,
    from_ms: u64,
    to_ms: u64,
    is_victim: impl Fn(u32, &str) -> bool,
) -> Option<&KernelMessage> {
    let is_it = |message: &&KernelMessage| match &message.fault {
        Some(KernelFault::OutOfMemory { pid, program }) => is_victim(*pid, program),
        _ => false,
    };
    host.kernel(from_ms, to_ms).find(is_it)
}

impl HostRecords {
    /// Returns the announced stop that covers an absence. Returns `None` if the host's own event log is available, because
    /// that log is more exact.
    pub(crate) fn announced_stop(&self, since_ms: u64, ended_ms: Option<u64>) -> Option<&KnownProblem> {
        self.stops.iter().filter(|_| self.events.is_none()).rfind(|stop| match ended_ms {
            None => stop.ended_ms.is_none(),
            Some(ended) => {
                stop.since_ms <= since_ms + SKEW_TOLERANCE_MS && stop.ended_ms.is_none_or(|end| end >= ended)
            }
        })
    }

    fn silence_evidence(&self, name: &str, silence: &Silence) -> Evidence {
        let until =
            silence.until_ms.map_or("since then".into(), |until| format!("until {}", format_utc(until)));
        self.recorder_evidence(silence.since_ms, format!("no heartbeat from {name} {until}"))
    }

    /// Cites the last record before a gap in the recording, and the first record after it.
    fn gap_evidence(&self, before: &RecordedPeriod, after: &RecordedPeriod) -> Vec<Evidence> {
        let last = format!("the last second on record; {} MiB of memory were free", before.memory_free_mib);
        let next = match (after.boot != before.boot, after.started_ms != before.started_ms) {
            (true, _) => "the first record after the host rebooted",
            (false, true) => "the first record after the daemon restarted; the host did not reboot",
            (false, false) => "the next record, from the same daemon process",
        };
        vec![self.recorder_evidence(before.to_ms, last), self.recorder_evidence(after.from_ms, next.into())]
    }

    /// Returns true if the daemon froze at about `at_ms` and continued later. It received no heartbeats meanwhile.
    fn stood_still(&self, at_ms: u64) -> bool {
        let stretches = self.recorded.iter().flat_map(|recorded| &recorded.stretches);
        stretches.clone().zip(stretches.skip(1)).any(|(before, after)| {
            (before.boot, before.started_ms) == (after.boot, after.started_ms)
                && before.to_ms.abs_diff(at_ms) <= LAST_SAMPLE_MS
        })
    }

    fn silences(&self) -> impl Iterator<Item = &Silence> {
        self.recorded.iter().flat_map(|recorded| &recorded.silences)
    }
}

impl Fate {
    pub(crate) fn is_known(&self) -> bool {
        self.cause.is_some()
    }

    /// Handles a host whose records are unavailable, using only the other hosts' observations.
    fn explain_unreachable(
        &mut self,
        facts: &AccountFacts,
        host_id: u16,
        heard: Option<u64>,
        around_ms: u64,
    ) {
        let is_dead = |event: &Record| event.is_death_of(host_id);
        let dead = facts.before(around_ms + SKEW_TOLERANCE_MS, LOST_WITHIN_MS, is_dead);
        self.claims.extend(dead.map(|event| facts.claim(event)));
        let since = heard.or(dead.map(|event| event.at_ms));
        if let (Some(host), Some(since)) = (facts.host(host_id), since)
            && let Some(stop) =
                host.announced_stop(since, facts.return_ms(host_id, dead.map_or(since, |it| it.at_ms)))
        {
            return self.conclude(&host.name, (Cause::Stopped, stopped(since)), stop.claim(facts).evidence);
        }
        self.text = match since {
            Some(since) => format!("became unreachable at {}", format_utc(since)),
            None => "did not answer".into(),
        };
        let decides =
            "whether the host lost power, froze or was cut off; ask again when its daemon is running";
        self.missing.push(MissingEvidence::host(&facts.name(host_id), decides));
    }

    /// Handles a reachable host whose flight recorder does not show what happened at `lost_ms`. For example,
    /// the host has just come back and has not recorded anything since.
    fn explain_unrecorded(&mut self, name: &str, lost_ms: u64) {
        self.text = format!("became unreachable at {}", format_utc(lost_ms));
        let what = format!("the records of {name} for that time");
        self.missing.push(MissingEvidence {
            description: what,
            would_show: "whether the host lost power, froze or was cut off".into(),
        });
    }

    /// Handles a host whose recording stopped and later resumed.
    ///
    /// `before` and `after` are the recorded periods on both sides of the gap. The cause follows from whether the host
    /// booted in between, logged a clean stop, or has a kernel message about a crash or a lack of memory.
    fn explain_gap(
        &mut self,
        facts: &AccountFacts,
        host: &HostRecords,
        before: &RecordedPeriod,
        after: &RecordedPeriod,
    ) {
        let host_id = host.host;
        let name = &host.name;
        let end = before.to_ms;
        let at = format_utc(end);

        let mut evidence = host.gap_evidence(before, after);

        let is_stop = |event: &Record| event.is_stop_of(host_id);
        let stop =
            facts.before(after.from_ms, after.from_ms.saturating_sub(end) + SKEW_TOLERANCE_MS, is_stop);
        let has_booted = after.boot != before.boot;
        let is_crash = |message: &&KernelMessage| message.fault == Some(KernelFault::Crash);
        let last_words = host.kernel(end.saturating_sub(KERNEL_LOOKBACK_MS), after.from_ms).find(is_crash);
        let no_memory =
            find_oom_kill(host, end.saturating_sub(SKEW_TOLERANCE_MS), after.from_ms, |_, program| {
                program == "holdfast"
            });

        let (cause, text) = if let Some(stop) = stop {
            evidence.push(stop.evidence(facts));
            let what = if has_booted {
                "was shut down or rebooted cleanly"
            } else {
                "had its daemon stopped cleanly"
            };
            (Cause::Stopped, format!("{what} at {}", format_utc(stop.at_ms)))
        } else if has_booted && let Some(words) = last_words {
            evidence.push(host.kernel_evidence(words));
            (Cause::KernelCrash, format!("went down at {at} because its kernel crashed"))
        } else if has_booted {
            self.missing.push(MissingEvidence {
                description: format!("the log of {name}'s hardware (`ipmitool sel list`)"),
                would_show: "whether it was a reset or a loss of power".into(),
            });
            (Cause::Reset, format!("was reset or lost power at {at}"))
        } else if after.started_ms == before.started_ms {
            // The same daemon process resumed, so it had only stood still.
            standstill(facts, host_id, end, after.from_ms, &mut evidence)
        } else if let Some(message) = no_memory {
            evidence.push(host.kernel_evidence(message));
            let text =
                format!("lost its daemon at {at}: the kernel killed it because the host ran out of memory");
            (Cause::OutOfMemory, text)
        } else {
            self.missing.push(MissingEvidence {
                description: format!("`journalctl -u holdfast` on {name}"),
                would_show: "what ended the daemon".into(),
            });
            let text =
                format!("lost its daemon at {at}: it was killed or crashed while the host kept running");
            (Cause::ProcessEnded, text)
        };

        self.conclude(name, (cause, text), evidence);
    }

    fn conclude(&mut self, name: &str, (cause, text): (Cause, String), evidence: Vec<Evidence>) {
        self.claims.push(Claim::new(format!("Host {name} {text}."), evidence));
        self.cause = Some(cause);
        self.text = text;
    }

    /// Handles a host that recorded without a gap. It kept running, but its heartbeats did not arrive.
    fn explain_still_running(
        &mut self,
        facts: &AccountFacts,
        host: &HostRecords,
        recorded: &RecorderHistory,
        lost_ms: u64,
    ) {
        let name = &host.name;
        // A short suspension leaves no gap in the recording.
        if let Some(end) =
            facts.after(lost_ms, SKEW_TOLERANCE_MS, |event| event.is_continuation_of(host.host))
        {
            let mut evidence = Vec::new();
            return self.conclude(
                name,
                standstill(facts, host.host, lost_ms, end.at_ms, &mut evidence),
                evidence,
            );
        }

        // Look for evidence that it was cut off: links that lost their carrier, and peers that it no longer heard.
        let near = |at: u64| at.abs_diff(lost_ms) <= LOST_WITHIN_MS;
        let links = recorded.links.iter().filter(|link| !link.up && near(link.at_ms));
        let links = links.map(|link| {
            host.recorder_evidence(link.at_ms, format!("interface {} has no carrier", link.name))
        });
        let mut evidence = Vec::from_iter(links);

        let silences = recorded.silences.iter().filter(|silence| {
            silence.since_ms <= lost_ms + SKEW_TOLERANCE_MS
                && silence.until_ms.is_none_or(|until| until > lost_ms)
        });
        // A host that still heard a majority was not the one that was cut off.
        if 2 * silences.clone().count() >= facts.hosts.len() {
            evidence
                .extend(silences.map(|silence| host.silence_evidence(&facts.name(silence.host), silence)));
        }

        if !evidence.is_empty() {
            let text = format!("was cut off from the others at {}, but kept running", format_utc(lost_ms));
            return self.conclude(name, (Cause::CutOff, text), evidence);
        }

        // Its own records contradict what the other hosts saw, so the cause stays open.
        self.text = format!("was unreachable for the other hosts at {}", format_utc(lost_ms));
        let evidence = vec![host.recorder_evidence(
            lost_ms,
            "continuous records for that time, with heartbeats from the other hosts".into(),
        )];
        self.contradictions.push(Claim::new(
            format!("Host {name} was running at that time and received heartbeats."),
            evidence,
        ));
    }
}
