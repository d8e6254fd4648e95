//! Determines whether OCFS2 reset a host because the host lost its disk or because it lost quorum. OCFS2 has
//! a timer for each case. A single fault can start both timers, so the order and timing of the log lines must
//! decide.
//!
//! Let T be OCFS2's heartbeat threshold. A host that cannot write its heartbeat is reset 2 x (T - 1) s after
//! its last write. A host that lost its peers is reset 2 x (T + 2) s after it dropped their connection. The
//! timer that fires first is the reason. If the evidence fits neither timer, no fact is produced. Source:
//! Linux fs/ocfs2/cluster/heartbeat.h and tcp_internal.h.

use std::collections::BTreeMap;

use holdfast_evidence::civil::MICROS;

use super::Draft;
use crate::facts::{Fact, Proof, id_matches};
use crate::rules::{FactRole, Severity};
use crate::words::Localised;

/// OCFS2's heartbeat threshold (a number of two-second heartbeats), assumed if no log line reveals it.
const DEFAULT_THRESHOLD: i64 = 31;
/// Period before a reset that is searched for the loss of the disk or the peers. Covers OCFS2's timeouts at
/// the largest heartbeat threshold in use, plus a margin.
const LOOKBACK: i64 = 300 * MICROS;
/// Maximum time between lines that belong to the same reset.
const SAME_RESET_WINDOW: i64 = 120 * MICROS;
/// Timing tolerance. Timestamps have a resolution of one second, and heartbeats are two seconds apart.
const SLACK: i64 = 5 * MICROS;

/// IDs of the rules that indicate the loss of the disk to which OCFS2 writes its heartbeat.
const DISK_LOST: [&str; 6] = [
    "iscsi.refused",
    "iscsi.conn-closed",
    "iscsi.ping-timeout",
    "iscsi.no-route",
    "multipath.path-failed",
    "fc.port-lost",
];

/// The evidence about one host reset that OCFS2 may have triggered.
struct Reset<'a> {
    host: &'a str,
    /// The earliest and the latest possible time of the reset, in UTC microseconds.
    at: (i64, i64),
    disk_line: Option<&'a Fact>,
    quorum_line: Option<&'a Fact>,
    threshold: i64,
    disk_lost: Option<&'a Fact>,
    peers_lost: Option<&'a Fact>,
}

/// Returns a fact for each host reset by OCFS2 whose reason (lost disk or lost quorum) can be determined.
pub(super) fn reset_reasons(facts: &[Fact]) -> Vec<Fact> {
    let fenced = |f: &&Fact| f.rule == "ocfs2.fence-reset";
    let reset = |f: &&Fact| {
        f.rule == "host.reset"
            && !facts.iter().filter(fenced).any(|o| o.host == f.host && near(o, f.start.unwrap_or(0)))
    };
    facts
        .iter()
        .filter(|f| fenced(f) || reset(f))
        .filter_map(|f| Reset::from_facts(facts, f)?.judge())
        .collect()
}

fn near(fact: &Fact, at: i64) -> bool {
    fact.start.is_some_and(|s| (s - at).abs() < SAME_RESET_WINDOW)
}

impl<'a> Reset<'a> {
    fn from_facts(facts: &'a [Fact], fact: &'a Fact) -> Option<Reset<'a>> {
        let start = fact.start?;
        let here = || facts.iter().filter(|f| f.host == fact.host);
        let line = |rule: &str| here().find(|f| f.rule == rule && near(f, start));
        let before = |f: &&Fact| f.start.is_some_and(|s| s <= start && start - s <= LOOKBACK);
        let disk_line = line("ocfs2.disk-timeout");
        let told = disk_line.and_then(|f| f.fields.get("ms")?.parse::<i64>().ok()).filter(|ms| *ms >= 4000);
        let lost = |f: &&Fact| DISK_LOST.iter().any(|r| id_matches(r, &f.rule));
        Some(Reset {
            host: &fact.host,
            at: (start, if fact.rule == "host.reset" { fact.end? } else { start }),
            disk_line,
            quorum_line: line("ocfs2.quorum-fence"),
            threshold: told.map_or(DEFAULT_THRESHOLD, |ms| ms / 2000 + 1),
            disk_lost: here().filter(before).filter(lost).min_by_key(|f| f.start),
            peers_lost: here().filter(before).filter(|f| f.rule == "ocfs2.idle").min_by_key(|f| f.start),
        })
    }

    /// Returns the time at which OCFS2 is due to reset the host for losing its disk. `None` if no loss was
    /// logged.
    fn disk_due(&self) -> Option<i64> {
        Some(self.disk_lost?.start? + 2 * (self.threshold - 1) * MICROS)
    }

    /// Returns the time at which OCFS2 is due to reset the host for losing its peers. `None` if no loss was
    /// logged.
    fn quorum_due(&self) -> Option<i64> {
        Some(self.peers_lost?.start? + 2 * (self.threshold + 2) * MICROS)
    }

    /// Decides whether OCFS2 reset the host because its disk heartbeat timed out or because it lost quorum. The order of
    /// the two log messages decides if both exist, and the timers decide if neither does. Returns `None` if it cannot be
    /// told.
    fn judge(&self) -> Option<Fact> {
        let is_disk_due_first = match (self.disk_due(), self.quorum_due()) {
            (Some(d), Some(q)) if (d - q).abs() > SLACK => Some(d < q),
            _ => None,
        };

        if let (Some(disk), Some(quorum)) = (self.disk_line, self.quorum_line) {
            let is_disk_line_first = is_first(disk, quorum)?;
            let timers_agree = is_disk_due_first.map(|is_due_first| is_due_first == is_disk_line_first);
            return Some(self.fact(is_disk_line_first, "its line is the first of the two", timers_agree));
        }

        if self.disk_line.is_some() || self.quorum_line.is_some() || self.peers_lost.is_none() {
            return None;
        }

        // The log has neither the disk timeout message nor the quorum message. Blame the timer (disk or
        // quorum) that expired first between the host's last log line and its next boot.
        let (last_line, next_boot) = self.at;
        let if_plausible = |due: Option<i64>| due.filter(|due| (last_line - SLACK..=next_boot).contains(due));
        let is_disk_to_blame = match (if_plausible(self.disk_due()), if_plausible(self.quorum_due())) {
            (Some(_), Some(_)) => is_disk_due_first?,
            (Some(_), None) => true,
            (None, Some(_)) => false,
            (None, None) => return None,
        };
        Some(self.fact(
            is_disk_to_blame,
            "no line of it reached the log, and of the two timers only this one fits or is first",
            None,
        ))
    }

    /// Builds the fact that blames the reset on the disk if `disk` is set, and otherwise on quorum. `agrees`
    /// tells whether the computed timeouts match the order of the log messages. It is `None` if they cannot
    /// be compared.
    fn fact(&self, disk: bool, why: &str, agrees: Option<bool>) -> Fact {
        let threshold = self.threshold;
        let (last_line, _) = self.at;

        // Returns the seconds from a loss until the host's last line, and from that loss until its timer was due.
        let after = |lost: Option<&Fact>, due: Option<i64>| -> Option<(i64, i64)> {
            let lost_at = lost?.start?;
            Some(((last_line - lost_at) / MICROS, (due? - lost_at) / MICROS))
        };

        let mut words = Vec::new();
        if let Some((lived, due)) = after(self.disk_lost, self.disk_due()) {
            words.push(format!(
                "its disk was lost {lived} s before, the limit is 2 x ({threshold} - 1) = {due} s"
            ));
        }
        if let Some((lived, due)) = after(self.peers_lost, self.quorum_due()) {
            words.push(format!(
                "its peers were given up {lived} s before, the limit is 2 x ({threshold} + 2) = {due} s"
            ));
        }
        if self.disk_line.is_none() {
            words.push(format!("a threshold of {threshold} is assumed"));
        }
        let tail = if words.is_empty() { String::new() } else { format!("; {}", words.join("; ")) };

        let mut evidence: Vec<Proof> = Vec::new();
        for fact in [self.disk_line, self.quorum_line, self.disk_lost, self.peers_lost].into_iter().flatten()
        {
            evidence.extend(fact.evidence.first().cloned());
        }

        let timing = agrees.map(|a| ("timing".to_owned(), if a { "agrees" } else { "disagrees" }.to_owned()));
        let fields: [(&str, &dyn std::fmt::Display); 3] = [("why", &why), ("tail", &tail), ("t", &threshold)];
        let title = if disk {
            Localised::new("OCFS2 reset this host for its disk, not for quorum: {why}{tail}", &fields)
        } else {
            Localised::new("OCFS2 reset this host for quorum, not for its disk: {why}{tail}", &fields)
        };

        Draft {
            rule: if disk { "ocfs2.disk-decided" } else { "ocfs2.quorum-decided" },
            host: self.host,
            start: Some(last_line),
            end: Some(last_line),
            severity: Severity::Info,
            role: FactRole::Context,
            title,
            evidence,
            fields: BTreeMap::from_iter(timing),
        }
        .fact()
    }
}

/// Returns true if the line of `a` precedes that of `b`. Equal times are ordered by line number within a
/// file. Returns `None` if the order is unknown.
fn is_first(a: &Fact, b: &Fact) -> Option<bool> {
    if a.start != b.start {
        return Some(a.start < b.start);
    }
    let a = a.evidence.first()?;
    let b = b.evidence.first()?;
    (a.file == b.file && a.line != b.line).then_some(a.line < b.line)
}
