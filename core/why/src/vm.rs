//! Explains why a VM was restarted, exited or migrated, and why it is pending.

use crate::answer::{Claim, Evidence, Explanation, MissingEvidence, Source, Verdict, format_utc};
use crate::cluster::domain;
use crate::facts::{AccountFacts, HostRecords, Record, VmNow, VolumeNow};
use crate::fate::{Cause, Fate, SKEW_TOLERANCE_MS, explain_last_boot, fate, find_oom_kill, was_running};
use crate::{outages, volume};
use alloc::{format, string::String, vec, vec::Vec};
use holdfast_events::{Clue, Exit, HostEvent, PowerRequest, VmEvent};

/// Maximum age of an operator's command that still counts as the cause of a VM event. A guest can take
/// minutes to shut down.
const COMMAND_MS: u64 = 600_000;
/// Maximum time after a VM's exit within which a start counts as a restart.
const RESTART_WINDOW_MS: u64 = 600_000;
/// Maximum time between the kernel's out-of-memory kill message and a VM's exit event for the two to count as
/// related.
const OOM_WINDOW_MS: u64 = 10_000;

fn last<'a>(facts: &'a AccountFacts, vm: &VmNow) -> Option<&'a Record> {
    use VmEvent::{Ended, Migrated, Paused, Reset, Started};
    facts.latest(|event| {
        matches!(
            event.of_vm(&vm.name),
            Some(Started { .. } | Ended { .. } | Migrated { .. } | Reset | Paused)
        )
    })
}

pub(crate) fn incident_time(facts: &AccountFacts, vm: &VmNow) -> Option<u64> {
    last(facts, vm).map(|event| event.at_ms)
}

/// Explains the last incident of a VM. The headline then also tells whether the VM waited for its start or was held up,
/// and begins with its present state if that is not settled.
pub(crate) fn account(facts: &AccountFacts, vm: &VmNow) -> Explanation {
    let name = &vm.name;
    let incident = last(facts, vm).and_then(|event| explain(facts, name, event));
    // Mention the current state only if the user did not request an earlier time.
    let mentions_state = facts.at_ms.is_none() && !vm.is_settled;
    let subject = if mentions_state { "It" } else { &format!("Virtual machine {name}") };

    let held_up = held_up(facts, vm);
    let mut account = match incident {
        Some(account) => Explanation { headline: format!("{subject} {}", account.headline), ..account },
        None if held_up.at_ms.is_some() => Explanation {
            headline: format!("{subject} was held up."),
            at_ms: held_up.at_ms,
            ..Explanation::default()
        },
        None => Explanation::nothing(&format!("virtual machine {name}")),
    };

    account.headline.extend(lost_domain(facts, vm).map(|sentence| format!(" {sentence}")));

    if let Some((event, seconds, unready)) = last(facts, vm).and_then(|start| wait_before(facts, name, start))
    {
        account.headline += &match unready {
            [] => " Before that, it waited for its turn in the start order.".into(),
            _ => format!(" Before that, it waited in vain for {} for {seconds} s.", unready.join(", ")),
        };
        account.timeline.push(facts.claim(event));
    }

    account.headline += &held_up.headline;
    account.timeline.extend(held_up.timeline);

    if mentions_state {
        let reason = vm.reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
        let now = format!("Virtual machine {name} is {} now{reason}.", vm.state);
        account.headline = format!("{now} {}", account.headline);
        let (host, at_ms) = facts.asked;
        let text = format!("{}{reason}", vm.state);
        let evidence = vec![Evidence { host, host_name: facts.name(host), at_ms, source: Source::Map, text }];
        account.causes.push(Claim::new(now, evidence));
    }
    account
}

/// Describes the failure domain whose loss keeps the VM down, or has caused its last incident.
fn lost_domain(facts: &AccountFacts, vm: &VmNow) -> Option<String> {
    let incident = last(facts, vm)?;
    let latest_run = |until_ms: u64| {
        let host_of = |event: &Record| match event.of_vm(&vm.name)? {
            VmEvent::Started { host, .. } | VmEvent::Migrated { to: host, .. } => Some(host.0),
            _ => None,
        };
        let start = facts.before(until_ms, u64::MAX, |event| host_of(event).is_some())?;
        Some((host_of(start)?, start.at_ms))
    };

    // Only the host's last failure counts, because the VM has outlived the earlier ones.
    let outages = outages::find(facts);
    let failures = outages::failures(&outages);
    let describe = |host: u16, since_ms: u64, until_ms: u64| {
        let is_its =
            |it: &&outages::Outage| it.host == host && (since_ms..until_ms).contains(&it.event.at_ms);
        let failure = failures.iter().rfind(is_its)?;
        let during = failure.event.at_ms..failure.ended_ms.unwrap_or(u64::MAX).min(until_ms);
        domain::describe_outage(facts, &outages, host, during)
    };

    let present = latest_run(incident.at_ms).filter(|(host, _)| !vm.is_settled && !facts.answers(*host));
    present.and_then(|(host, since_ms)| describe(host, since_ms, u64::MAX)).or_else(|| {
        let (host, at_ms) = failed_host(facts, &vm.name, incident)?;
        let since_ms = latest_run(at_ms.saturating_sub(1)).map_or(0, |(_, since_ms)| since_ms);
        describe(host, since_ms, at_ms + SKEW_TOLERANCE_MS)
    })
}

/// Returns the host whose failure may have caused `event`, and the time at which the VM was affected.
fn failed_host(facts: &AccountFacts, name: &str, event: &Record) -> Option<(u16, u64)> {
    match *event.of_vm(name)? {
        VmEvent::Started { failed_host: Some(host), .. } => Some((host.0, event.at_ms)),
        VmEvent::Started { failed_host: None, .. } => {
            let is_end = |event: &Record| matches!(event.of_vm(name), Some(VmEvent::Ended { .. }));
            failed_host(facts, name, facts.before(event.at_ms, RESTART_WINDOW_MS, is_end)?)
        }
        VmEvent::Paused
        | VmEvent::Ended { exit: Exit::Lost, .. }
        | VmEvent::Ended { exit: Exit::Crashed, pid: None, .. } => Some((event.host, event.at_ms)),
        _ => None,
    }
}

/// Returns the event about the VM's wait in the start order before `start`. Also returns the seconds waited and the
/// predecessors that were not ready.
fn wait_before<'a>(
    facts: &'a AccountFacts,
    name: &str,
    start: &Record,
) -> Option<(&'a Record, u32, &'a [String])> {
    let is_wait = |event: &Record| matches!(event.of_vm(name), Some(VmEvent::Waited { .. }));
    // The leader records the wait and the start together.
    let event = facts.before(start.at_ms, 1000, is_wait)?;
    let VmEvent::Waited { seconds, unready } = event.of_vm(name)? else { return None };
    Some((event, *seconds, unready))
}

/// Describes the latest stall of the VM's volumes and the VM's latest freeze, if they came after its last incident.
fn held_up(facts: &AccountFacts, vm: &VmNow) -> Explanation {
    let since_ms = incident_time(facts, vm);
    let mut account = Explanation::default();
    let volumes = vm.volumes.iter().cloned().map(|(id, name)| VolumeNow { id, name, ..VolumeNow::default() });
    let stalls = volumes.filter_map(|volume| Some((volume::last(facts, &volume)?, volume)));
    if let Some((stall, volume)) = stalls.max_by_key(|(stall, _)| stall.at_ms)
        && Some(stall.at_ms) > since_ms
        && let Some(time) = volume::wait(facts, &volume, stall, &mut account)
    {
        account.headline += &format!(" Its disk requests {time}; see `holdfast why volume:{}`.", volume.name);
        account.at_ms = Some(stall.at_ms);
    }
    if let Some(freeze) = facts.latest(|event| event.of_vm(&vm.name) == Some(&VmEvent::Frozen))
        && Some(freeze.at_ms) > since_ms
    {
        let name = facts.name(freeze.host);
        let at = format_utc(freeze.at_ms);
        account.headline += &format!(" Host {name} reported it frozen at {at}, because its lease had ended.");
        account.timeline.push(facts.claim(freeze));
        account.at_ms.get_or_insert(freeze.at_ms);
    }
    account
}

/// Explains an incident. This function and those below return a headline without its subject, such as "was reset by
/// command".
pub(crate) fn explain(facts: &AccountFacts, name: &str, event: &Record) -> Option<Explanation> {
    Some(match *event.of_vm(name)? {
        VmEvent::Migrated { to, .. } => migrated(facts, name, event, to.0),
        VmEvent::Ended { exit, pid, .. } => ended(facts, name, event, exit, pid),
        VmEvent::Reset => from_single_event(facts, event, "was reset by command".into()),
        VmEvent::Paused => paused(facts, event),
        VmEvent::Started { host, failed_host: Some(failed) } => taken_over(facts, event, host.0, failed.0),
        VmEvent::Started { failed_host: None, .. } => started(facts, name, event),
        _ => return None,
    })
}

/// Builds an account from a single, self-explanatory event.
fn from_single_event(facts: &AccountFacts, event: &Record, what: String) -> Explanation {
    Explanation {
        verdict: Verdict::CauseFound,
        headline: format!("{what} at {}.", format_utc(event.at_ms)),
        at_ms: Some(event.at_ms),
        timeline: vec![facts.claim(event)],
        causes: vec![facts.claim(event)],
        ..Explanation::default()
    }
}

/// Explains a pause by a host that had no majority. Either that host was cut off, or the others were down.
fn paused(facts: &AccountFacts, pause: &Record) -> Explanation {
    let host_id = pause.host;
    let others = facts.hosts.iter().filter(|host| host.host != host_id);
    let (running, absent): (Vec<_>, Vec<_>) = others.partition(|host| was_running(host, pause.at_ms));

    let what = format!("was paused by {}", facts.name(host_id));
    if 2 * (running.len() + 1) > facts.hosts.len() {
        return from_single_event(facts, pause, format!("{what}, which was cut off from the others,"));
    }

    let mut account = from_single_event(facts, pause, what);
    let mut reasons = Vec::new();
    for host in absent {
        let fate = fate(facts, host.host, pause.at_ms);
        reasons.push(format!("{} {}", host.name, fate.text));
        if !fate.is_known() {
            account.verdict = Verdict::NothingConclusive;
        }
        account.timeline.extend(fate.claims.clone());
        account.causes.extend(fate.claims);
        account.missing_evidence.extend(fate.missing);
    }

    account.headline.pop();
    account.headline += &format!(", because it had no majority: {}.", reasons.join("; "));
    account
}

/// Explains a restart on another host after host `gone` failed.
fn taken_over(facts: &AccountFacts, start: &Record, host: u16, gone: u16) -> Explanation {
    let fate = fate(facts, gone, start.at_ms);
    let headline = format!(
        "was restarted on {} at {}, because its host, {}, {}.",
        facts.name(host),
        format_utc(start.at_ms),
        facts.name(gone),
        fate.text
    );
    let mut timeline = fate.claims.clone();
    timeline.push(facts.claim(start));
    Explanation {
        verdict: if fate.is_known() { Verdict::CauseFound } else { Verdict::NothingConclusive },
        headline,
        at_ms: Some(start.at_ms),
        timeline,
        causes: fate.claims,
        contradictions: fate.contradictions,
        missing_evidence: fate.missing,
        ..Explanation::default()
    }
}

/// Explains a start without a host failure: a restart after an exit, or an operator's command.
fn started(facts: &AccountFacts, name: &str, start: &Record) -> Explanation {
    let waited_ms = wait_before(facts, name, start).map_or(0, |(_, seconds, _)| 1000 * u64::from(seconds));
    let is_end = |event: &Record| matches!(event.of_vm(name), Some(VmEvent::Ended { .. }));
    let is_request = |event: &Record| matches!(event.of_vm(name), Some(VmEvent::PowerRequested { .. }));

    // A cluster may stay off for any time.
    let is_related = |end: &&Record| {
        start.at_ms.saturating_sub(end.at_ms) <= RESTART_WINDOW_MS + waited_ms
            || matches!(
                end.of_vm(name),
                Some(VmEvent::Ended { exit: Exit::WithCluster | Exit::ForcedOff, .. })
            )
    };

    // If the VM's last end is related to this start, that end is the incident.
    if let Some(end) = facts.before(start.at_ms, u64::MAX, is_end).filter(is_related)
        && let Some(mut account) = explain(facts, name, end)
    {
        let is_wanted = |event: &Record| event.at_ms >= end.at_ms && is_request(event);
        if let Some(request) = facts.before(start.at_ms, RESTART_WINDOW_MS + waited_ms, is_wanted) {
            account.timeline.push(facts.claim(request));
        } else {
            // Nobody requested the start, so the headline mentions it before its full stop.
            let restart = format!("; it was started again at {}", format_utc(start.at_ms));
            let full_stop = account.headline.len() - 1;
            account.headline.insert_str(full_stop, &restart);
        }
        account.timeline.push(facts.claim(start));
        return account;
    }

    // Otherwise look for the command that started it.
    let is_command = |event: &Record| {
        is_request(event)
            || matches!(event.of_vm(name), Some(VmEvent::Created { .. } | VmEvent::Cloned { .. }))
    };
    let command = facts.before(start.at_ms, COMMAND_MS + waited_ms, is_command);
    let by = if command.is_some() { ", by command" } else { "; the reason is not recorded" };
    Explanation {
        verdict: if command.is_some() { Verdict::CauseFound } else { Verdict::NothingConclusive },
        headline: format!("was started at {}{by}.", format_utc(start.at_ms)),
        at_ms: Some(start.at_ms),
        timeline: command.into_iter().chain([start]).map(|event| facts.claim(event)).collect(),
        causes: command.into_iter().map(|event| facts.claim(event)).collect(),
        ..Explanation::default()
    }
}

/// Explains the exit of a VM's process when no other host took over.
fn ended(facts: &AccountFacts, name: &str, end: &Record, exit: Exit, pid: Option<u32>) -> Explanation {
    let mut evidence = vec![end.evidence(facts)];

    // A process without a PID had ended before the daemon started. A reboot since the process began explains that.
    let was_found_dead = exit == Exit::Lost || exit == Exit::Crashed && pid.is_none();
    let began = facts.before(end.at_ms, u64::MAX, |event| {
        matches!(event.of_vm(name), Some(VmEvent::Started { .. } | VmEvent::Migrated { .. }))
    });
    let rebooted = explain_last_boot(facts, end.host, began.map_or(0, |event| event.at_ms), end.at_ms)
        .filter(|_| was_found_dead);

    // If the process was lost with its host, the host's fate is the reason. Otherwise the process ended on a running host.
    let host_fate = rebooted.or_else(|| (exit == Exit::Lost).then(|| fate(facts, end.host, end.at_ms)));
    let (why, fate) = if let Some(fate) = host_fate {
        (format!("its host, {}, {}", facts.name(end.host), fate.text), fate)
    } else {
        let mut fate = Fate { cause: Some(Cause::ProcessEnded), ..Fate::default() };
        let why = why_ended(facts, name, exit, pid, end, &mut evidence, &mut fate.missing);
        (why, fate)
    };

    let mut timeline = fate.claims.clone();
    timeline.extend(evidence.iter().map(|e| Claim::new(e.text.clone(), vec![e.clone()])));
    let cause = Claim::new(format!("Virtual machine {name} ended: {why}."), evidence);

    Explanation {
        verdict: if fate.is_known() { Verdict::CauseFound } else { Verdict::NothingConclusive },
        headline: format!("ended at {}: {why}.", format_utc(end.at_ms)),
        at_ms: Some(end.at_ms),
        timeline,
        causes: fate.claims.into_iter().chain([cause]).collect(),
        contradictions: fate.contradictions,
        missing_evidence: fate.missing,
        ..Explanation::default()
    }
}

/// Returns the reason why a process exited on a running host. Appends the related records to `evidence` and
/// the unavailable ones to `missing`.
fn why_ended(
    facts: &AccountFacts,
    name: &str,
    exit: Exit,
    pid: Option<u32>,
    end: &Record,
    evidence: &mut Vec<Evidence>,
    missing: &mut Vec<MissingEvidence>,
) -> String {
    let host = facts.name(end.host);

    // Tells whether an operator made this power request shortly before the end, and adds that request to the evidence.
    let mut cite_command = |request| {
        let is_request = |event: &Record| event.of_vm(name) == Some(&VmEvent::PowerRequested { request });
        let command = facts.before(end.at_ms, COMMAND_MS, is_request);
        evidence.extend(command.map(|event| event.evidence(facts)));
        command.is_some()
    };

    match exit {
        Exit::Panicked => format!("its guest kernel panicked on {host}"),
        Exit::WithCluster => "its guest was shut down with the whole cluster".into(),
        Exit::ForcedOff => "it was forced off to keep the deadline of the cluster's shutdown".into(),
        Exit::Refused => format!("{host} could not start it ({})", end.reason),
        Exit::ShutDown if cite_command(PowerRequest::ShutDown) => "its guest was shut down by command".into(),
        Exit::ShutDown if cite_command(PowerRequest::Restart) => "it was restarted by command".into(),
        Exit::ShutDown => format!("its guest shut down by itself on {host}"),
        Exit::Crashed => match oom_evidence(facts.host(end.host), end, pid) {
            Some(said) => {
                evidence.push(said);
                format!("the kernel of {host} killed its QEMU because the host ran out of memory")
            }
            None => {
                let what = format!("`coredumpctl` and the audit log of {host}");
                missing
                    .push(MissingEvidence { description: what, would_show: "who or what ended QEMU".into() });
                format!("its QEMU on {host} was killed or crashed ({})", end.reason)
            }
        },
        _ if cite_command(PowerRequest::Stop) => "it was stopped by command".into(),
        _ => format!("{host} ended it ({})", end.reason),
    }
}

/// Returns evidence that the kernel's out-of-memory killer killed the process whose PID is in the exit event
/// `end`.
fn oom_evidence(host: Option<&HostRecords>, end: &Record, pid: Option<u32>) -> Option<Evidence> {
    let host = host?;
    let pid = pid?;
    let message = find_oom_kill(
        host,
        end.at_ms.saturating_sub(OOM_WINDOW_MS),
        end.at_ms + OOM_WINDOW_MS,
        |killed, _| killed == pid,
    )?;
    Some(host.kernel_evidence(message))
}

/// Explains a live migration.
fn migrated(facts: &AccountFacts, name: &str, moved: &Record, to: u16) -> Explanation {
    let ordered = facts.before(moved.at_ms, COMMAND_MS, |event| match event.of_vm(name) {
        Some(VmEvent::MigrationRequested { to: host } | VmEvent::MigrationPlanned { to: host, .. }) => {
            host.0 == to
        }
        _ => false,
    });
    let from = facts.name(moved.host);
    let to = facts.name(to);

    // Check whether the source host was in maintenance. Search back without a time limit, because evacuating
    // a host can take a long time.
    let is_maintenance_change = |event: &Record| match event.clue {
        Clue::Host(HostEvent::Maintenance { host, .. }) => host.0 == moved.host,
        _ => false,
    };
    let emptied = facts
        .before(moved.at_ms, u64::MAX, is_maintenance_change)
        .filter(|event| matches!(event.clue, Clue::Host(HostEvent::Maintenance { on: true, .. })));

    let command = ordered.or(emptied);
    let by = match (ordered.and_then(|event| event.of_vm(name)), emptied) {
        (Some(VmEvent::MigrationPlanned { purpose, .. }), _) => format!(", {purpose}"),
        (Some(_), _) => ", by command".into(),
        (None, Some(_)) => ", because its host was put into maintenance".into(),
        (None, None) => "; the reason is not recorded".into(),
    };

    Explanation {
        verdict: if command.is_some() { Verdict::CauseFound } else { Verdict::NothingConclusive },
        headline: format!("moved from {from} to {to} at {}{by}.", format_utc(moved.at_ms)),
        at_ms: Some(moved.at_ms),
        timeline: command.into_iter().chain([moved]).map(|event| facts.claim(event)).collect(),
        causes: command.into_iter().map(|event| facts.claim(event)).collect(),
        ..Explanation::default()
    }
}
