//! Explains why a VM was restarted, exited or migrated, and why it is pending.

use crate::answer::{Claim, Evidence, Explanation, MissingEvidence, Source, Verdict, format_utc};
use crate::facts::{AccountFacts, Event, HostRecords, VmNow};
use crate::fate::{Fate, explain_last_boot, fate, find_oom_kill, was_running};
use alloc::{format, string::String, vec, vec::Vec};

/// Event kinds that count as an incident for a VM.
const INCIDENT_KINDS: [&str; 5] = ["vm-started", "vm-ended", "vm-migrated", "vm-reset", "vm-paused"];
/// Maximum age of an operator's command that still counts as the cause of a VM event. A guest can take
/// minutes to shut down.
const COMMAND_MS: u64 = 600_000;
/// Maximum time after a VM's exit within which a start counts as a restart.
const RESTART_WINDOW_MS: u64 = 600_000;
/// Maximum time between the kernel's out-of-memory kill message and a VM's exit event for the two to count as
/// related.
const OOM_WINDOW_MS: u64 = 10_000;

fn last<'a>(facts: &'a AccountFacts, vm: &VmNow) -> Option<&'a Event> {
    facts.latest(|event| INCIDENT_KINDS.contains(&&*event.kind) && event.about("vm") == Some(&vm.name))
}

pub(crate) fn incident_time(facts: &AccountFacts, vm: &VmNow) -> Option<u64> {
    last(facts, vm).map(|event| event.at_ms)
}

pub(crate) fn account(facts: &AccountFacts, vm: &VmNow) -> Explanation {
    let name = &vm.name;
    let mut account = match last(facts, vm) {
        None => Explanation::nothing(&format!("virtual machine {name}")),
        Some(event) => match (&*event.kind, event.about("gone").and_then(|node| node.parse().ok())) {
            ("vm-migrated", _) => migrated(facts, name, event),
            ("vm-ended", _) => ended(facts, name, event),
            ("vm-reset", _) => {
                from_single_event(event, format!("Virtual machine {name} was reset by command"))
            }
            ("vm-paused", _) => paused(facts, name, event),
            (_, Some(gone)) => taken_over(facts, name, event, gone),
            _ => started(facts, name, event),
        },
    };
    // Mention the current state only if the user did not request an earlier time.
    if facts.at_ms.is_none() && !["running", "stopped"].contains(&&*vm.state) {
        let reason = vm.reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
        let now = format!("Virtual machine {name} is {} now{reason}.", vm.state);
        let before = account.headline.strip_prefix(&format!("Virtual machine {name} "));
        account.headline = match before {
            Some(before) => format!("{now} It {before}"),
            None => format!("{now} {}", account.headline),
        };
        let ((node, at_ms), text) = (facts.asked, format!("{}{reason}", vm.state));
        let evidence = vec![Evidence { node, at_ms, source: Source::Map, text }];
        account.causes.push(Claim::new(now, evidence));
    }
    account
}

/// Builds an account from a single, self-explanatory event.
fn from_single_event(event: &Event, what: String) -> Explanation {
    Explanation {
        verdict: Verdict::CauseFound,
        headline: format!("{what} at {}.", format_utc(event.at_ms)),
        at_ms: Some(event.at_ms),
        timeline: vec![Claim::from_event(event)],
        causes: vec![Claim::from_event(event)],
        ..Explanation::default()
    }
}

/// Explains a pause by a host that had no majority. Either that host was cut off, or the others were down.
fn paused(facts: &AccountFacts, name: &str, pause: &Event) -> Explanation {
    let node = pause.node;
    let others = facts.hosts.iter().filter(|host| host.node != node);
    let (running, absent): (Vec<_>, Vec<_>) = others.partition(|host| was_running(host, pause.at_ms));
    let what = format!("Virtual machine {name} was paused by node {node}");
    if 2 * (running.len() + 1) > facts.hosts.len() {
        return from_single_event(pause, format!("{what}, which was cut off from the others,"));
    }
    let (mut account, mut reasons) = (from_single_event(pause, what), Vec::new());
    for host in absent {
        let fate = fate(facts, host.node, pause.at_ms);
        reasons.push(format!("node {} {}", host.node, fate.text));
        if !fate.is_known {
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

/// Explains a restart on another host after node `gone` failed.
fn taken_over(facts: &AccountFacts, name: &str, start: &Event, gone: u16) -> Explanation {
    let fate = fate(facts, gone, start.at_ms);
    let headline = format!(
        "Virtual machine {name} was restarted on node {} at {}, because its host, node {gone}, {}.",
        start.about("node").unwrap_or("?"),
        format_utc(start.at_ms),
        fate.text
    );
    let mut timeline = fate.claims.clone();
    timeline.push(Claim::from_event(start));
    Explanation {
        verdict: if fate.is_known { Verdict::CauseFound } else { Verdict::NothingConclusive },
        headline,
        at_ms: Some(start.at_ms),
        timeline,
        causes: fate.claims,
        contradictions: fate.contradictions,
        missing_evidence: fate.missing,
    }
}

/// Explains a start without a host failure: a restart after an exit, or an operator's command.
fn started(facts: &AccountFacts, name: &str, start: &Event) -> Explanation {
    let of_it = |event: &Event, kind| event.is(kind, "vm", name);
    if let Some(end) = facts.before(start.at_ms, RESTART_WINDOW_MS, |event| of_it(event, "vm-ended")) {
        let is_wanted = |event: &Event| event.at_ms >= end.at_ms && of_it(event, "vm-wanted");
        let mut account = ended(facts, name, end);
        match facts.before(start.at_ms, RESTART_WINDOW_MS, is_wanted) {
            Some(wanted) => account.timeline.push(Claim::from_event(wanted)),
            None => account.headline.insert_str(
                account.headline.len() - 1,
                &format!("; it was started again at {}", format_utc(start.at_ms)),
            ),
        }
        account.timeline.push(Claim::from_event(start));
        return account;
    }
    let is_command = |event: &Event| of_it(event, "vm-wanted") || of_it(event, "vm-created");
    let command = facts.before(start.at_ms, COMMAND_MS, is_command);
    let by = if command.is_some() { ", by command" } else { "; the reason is not recorded" };
    Explanation {
        verdict: if command.is_some() { Verdict::CauseFound } else { Verdict::NothingConclusive },
        headline: format!("Virtual machine {name} was started at {}{by}.", format_utc(start.at_ms)),
        at_ms: Some(start.at_ms),
        timeline: command.into_iter().chain([start]).map(Claim::from_event).collect(),
        causes: command.into_iter().map(Claim::from_event).collect(),
        ..Explanation::default()
    }
}

/// Explains the exit of a VM's process when no other host took over.
fn ended(facts: &AccountFacts, name: &str, end: &Event) -> Explanation {
    let mut evidence = vec![end.evidence()];
    let how = end.about("how").unwrap_or_default();
    // A process without a PID had ended before the daemon started. A reboot since the process began explains that.
    let was_found_dead = how == "gone" || how == "crashed" && end.about("pid").is_none_or(str::is_empty);
    let began = facts.before(end.at_ms, u64::MAX, |event| {
        event.is("vm-started", "vm", name) || event.is("vm-migrated", "vm", name)
    });
    let rebooted = explain_last_boot(facts, end.node, began.map_or(0, |event| event.at_ms), end.at_ms)
        .filter(|_| was_found_dead);
    let (why, fate) = match rebooted.or_else(|| (how == "gone").then(|| fate(facts, end.node, end.at_ms))) {
        Some(fate) => (format!("its host, node {}, {}", end.node, fate.text), fate),
        None => {
            let mut fate = Fate { is_known: true, ..Fate::default() };
            (why_ended(facts, name, how, end, &mut evidence, &mut fate.missing), fate)
        }
    };
    let mut timeline = fate.claims.clone();
    timeline.extend(evidence.iter().map(|e| Claim::new(e.text.clone(), vec![e.clone()])));
    let cause = Claim::new(format!("Virtual machine {name} ended: {why}."), evidence);
    Explanation {
        verdict: if fate.is_known { Verdict::CauseFound } else { Verdict::NothingConclusive },
        headline: format!("Virtual machine {name} ended at {}: {why}.", format_utc(end.at_ms)),
        at_ms: Some(end.at_ms),
        timeline,
        causes: fate.claims.into_iter().chain([cause]).collect(),
        contradictions: fate.contradictions,
        missing_evidence: fate.missing,
    }
}

/// Returns the reason why a process exited on a running host. Appends the related records to `evidence` and
/// the unavailable ones to `missing`.
fn why_ended(
    facts: &AccountFacts,
    name: &str,
    how: &str,
    end: &Event,
    evidence: &mut Vec<Evidence>,
    missing: &mut Vec<MissingEvidence>,
) -> String {
    let node = end.node;
    let mut is_command = |wanted: &str| {
        let is_it =
            |event: &Event| event.is("vm-wanted", "vm", name) && event.about("wanted") == Some(wanted);
        let command = facts.before(end.at_ms, COMMAND_MS, is_it);
        evidence.extend(command.map(Event::evidence));
        command.is_some()
    };
    match how {
        "panicked" => "its guest kernel panicked".into(),
        "refused" => format!("node {node} could not start it ({})", end.reason),
        "shut-down" if is_command("shutdown") => "its guest was shut down by command".into(),
        "shut-down" => "its guest shut down by itself".into(),
        "crashed" => match oom_evidence(facts.host(node), end) {
            Some(said) => {
                evidence.push(said);
                format!("the kernel of node {node} killed its QEMU because the host ran out of memory")
            }
            None => {
                let what = format!("`coredumpctl` and the audit log of node {node}");
                missing
                    .push(MissingEvidence { description: what, would_show: "who or what ended QEMU".into() });
                let how = end.reason.strip_prefix("crashed: ").unwrap_or(&end.reason);
                format!("its QEMU on node {node} was killed or crashed ({how})")
            }
        },
        _ if is_command("stop") => "it was stopped by command".into(),
        _ => format!("node {node} ended it ({})", end.reason),
    }
}

/// Returns evidence that the kernel's out-of-memory killer killed the process whose PID is in the exit event
/// `end`.
fn oom_evidence(host: Option<&HostRecords>, end: &Event) -> Option<Evidence> {
    let (host, pid) = (host?, end.about("pid")?);
    let message =
        find_oom_kill(host, end.at_ms.saturating_sub(OOM_WINDOW_MS), end.at_ms + OOM_WINDOW_MS, pid)?;
    Some(host.kernel_evidence(message))
}

/// Explains a live migration.
fn migrated(facts: &AccountFacts, name: &str, moved: &Event) -> Explanation {
    let (from, to) = (moved.node, moved.about("node").unwrap_or("?"));
    let ordered = facts.before(moved.at_ms, COMMAND_MS, |event| event.is("vm-migrates", "vm", name));
    // Check whether the source host was in maintenance. Search back without a time limit, because evacuating
    // a host can take a long time.
    let is_about_it = |event: &Event| event.is("maintenance", "node", &format!("{from}"));
    let emptied =
        facts.before(moved.at_ms, u64::MAX, is_about_it).filter(|event| event.about("on") == Some("true"));
    let command = ordered.or(emptied);
    let by = match (ordered, emptied) {
        (Some(_), _) => ", by command",
        (None, Some(_)) => ", because its host was put into maintenance",
        (None, None) => "; the reason is not recorded",
    };
    Explanation {
        verdict: if command.is_some() { Verdict::CauseFound } else { Verdict::NothingConclusive },
        headline: format!(
            "Virtual machine {name} moved from node {from} to node {to} at {}{by}.",
            format_utc(moved.at_ms)
        ),
        at_ms: Some(moved.at_ms),
        timeline: command.into_iter().chain([moved]).map(Claim::from_event).collect(),
        causes: command.into_iter().map(Claim::from_event).collect(),
        ..Explanation::default()
    }
}
