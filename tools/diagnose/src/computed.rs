//! Facts that no single line states: unclean boots, simultaneous resets, silences, clock steps, broken
//! crontabs, closed ports and configuration faults.
//!
//! These facts are derived only from other facts and scan results, and they cite the underlying lines.

pub mod catalogue;
mod config;
mod fencing;
pub mod intrusion;
pub mod partition;

use std::collections::{BTreeMap, BTreeSet};

use holdfast_evidence::civil::MICROS;
use holdfast_evidence::place::rotation;
use holdfast_evidence::wtmp::WtmpKind;

use crate::facts::{Fact, Proof};
use crate::resolve::Resolver;
use crate::rules::{FactRole, Severity};
use crate::scan::{FileReport, Gap, LogTime, Restart};
use crate::words::Localised;

/// Maximum time between two boot records of a host that count as the same boot. Several log files may record
/// one boot.
const SAME_BOOT: i64 = 120 * MICROS;
/// A boot is clean if a shutdown line precedes it within this time.
const CLEAN_WINDOW: i64 = 900 * MICROS;
/// Interval within which resets of different hosts count as simultaneous.
const SIMULTANEOUS_WINDOW: i64 = 180 * MICROS;
/// Minimum time without any log line that is reported as a `host.silent` fact.
const MIN_SILENCE: i64 = 90 * MICROS;
/// Minimum ratio of a log's time span to the length of a gap in it, for the gap to be reported. A shorter log
/// cannot show that the gap is unusual.
const MIN_SPAN_RATIO: i64 = 8;
/// Number of similar gaps that make a gap in a log normal, so that it is not reported. Another gap is similar
/// if it is more than half as long.
const SIMILAR_GAPS: usize = 3;

struct Draft<'a> {
    rule: &'a str,
    host: &'a str,
    start: Option<i64>,
    end: Option<i64>,
    severity: Severity,
    role: FactRole,
    title: Localised,
    evidence: Vec<Proof>,
    fields: BTreeMap<String, String>,
}

impl Draft<'_> {
    fn fact(self) -> Fact {
        let (source, refuted_by) = catalogue::by_id(self.rule).map_or(("", ""), |k| (k.source, k.refuted_by));
        Fact {
            id: String::new(),
            rule: self.rule.to_owned(),
            host: self.host.to_owned(),
            start: self.start,
            end: self.end,
            count: 1,
            severity: self.severity,
            role: self.role,
            standing: self.start.is_none(),
            fields: self.fields,
            title: self.title.en,
            title_zh: self.title.zh,
            source: source.to_owned(),
            refuted_by: refuted_by.to_owned(),
            evidence: self.evidence,
        }
    }
}

/// A boot of one host.
#[derive(Debug, Clone)]
pub struct Boot {
    pub host: String,
    /// Time of the boot, in UTC microseconds.
    pub at: i64,
    /// The last line before the boot and its time, if known.
    pub before: Option<(i64, Proof)>,
    /// True if a clean shutdown before this boot would be visible in the available logs. A log with only
    /// kernel messages is not enough.
    shutdown_observable: bool,
    /// True if `wtmp` records a clean shutdown before the boot.
    wtmp_shutdown: bool,
    /// True if the boot followed a clean shutdown. `None` if there is no evidence either way.
    pub clean: Option<bool>,
    /// The line that shows the boot.
    pub proof: Proof,
}

/// Returns the boots of all hosts in chronological order.
pub fn boots(
    facts: &[Fact],
    files: &[FileReport],
    settled: &Resolver,
    rule_index: Option<usize>,
) -> Vec<Boot> {
    let mut found: Vec<Boot> = Vec::new();
    for (index, file) in files.iter().enumerate() {
        found.extend(logged_boots(files, index, settled, rule_index));
        found.extend(wtmp_boots(file, index, settled));
    }

    let mut boots = merge_boots(found);
    for boot in &mut boots {
        boot.clean = was_clean(boot, facts);
    }

    boots.sort_by(|a, b| (a.at, &a.host).cmp(&(b.at, &b.host)));
    boots
}

/// Returns the boots that the lines of file `index` show. `rule_index` is the rule that matches a boot.
fn logged_boots(
    files: &[FileReport],
    index: usize,
    settled: &Resolver,
    rule_index: Option<usize>,
) -> Vec<Boot> {
    let file = &files[index];
    let mut found = Vec::new();
    for episode in file.episodes.iter().filter(|e| Some(e.rule) == rule_index) {
        let host = settled.host_of(files, index, &episode.host);
        let Some(logged) = settled.instant(index, &host, episode.first.at) else { continue };

        // Compute the real boot time as a line's timestamp minus its kernel uptime. `logged` may be too
        // late, because a syslog daemon stamps the buffered boot messages with its own start time.
        let started = file.uptimes.iter().find_map(|(at, uptime)| {
            settled.instant(index, &host, *at).filter(|at| *at >= logged).map(|at| at - uptime)
        });
        let at = started.filter(|s| *s < logged - SAME_BOOT).unwrap_or(logged);

        // Find the last line before the boot. Only a log that also has messages of programs would have shown an orderly
        // shutdown.
        let before = episode.before.as_ref().and_then(|l| {
            settled.instant(index, &host, l.at).filter(|b| *b <= at + 5 * MICROS).map(|b| (b, Proof::from(l)))
        });
        let shutdown_observable = before.is_some() && file.userspace;

        found.push(Boot {
            host,
            at,
            before,
            shutdown_observable,
            wtmp_shutdown: false,
            clean: None,
            proof: Proof::from(&episode.first),
        });
    }
    found
}

/// Returns the boots in the login records of `file`, which has the index `index`.
fn wtmp_boots(file: &FileReport, index: usize, settled: &Resolver) -> Vec<Boot> {
    let mut found = Vec::new();
    for (number, record) in file.wtmp.iter().enumerate().filter(|(_, r)| r.kind == WtmpKind::Boot) {
        // Look for a shutdown record since the previous boot record. Its absence proves an unclean stop only if there is
        // a previous boot record. Otherwise the file may simply start too late.
        let since = file.wtmp[..number].iter().rev().take_while(|r| r.kind != WtmpKind::Boot);
        let has_shutdown = since.clone().any(|r| r.kind == WtmpKind::Shutdown);
        let has_earlier_boot = since.count() < number;

        let host = settled.file_host[index].clone();
        let proof =
            Proof { file: file.path.to_string(), line: 0, offset: 0, text: "wtmp: system boot".to_owned() };
        let Some(at) = settled.instant(index, &host, LogTime::Utc(record.seconds * MICROS)) else {
            continue;
        };
        found.push(Boot {
            host,
            at,
            before: None,
            shutdown_observable: has_earlier_boot,
            wtmp_shutdown: has_shutdown,
            clean: None,
            proof,
        });
    }
    found
}

/// Merges the records that several files have of the same boot.
fn merge_boots(mut found: Vec<Boot>) -> Vec<Boot> {
    found.sort_by(|a, b| (&a.host, a.at, &a.proof.file).cmp(&(&b.host, b.at, &b.proof.file)));
    let mut boots: Vec<Boot> = Vec::new();
    for boot in found {
        match boots.last_mut() {
            Some(last) if last.host == boot.host && boot.at - last.at < SAME_BOOT => {
                last.shutdown_observable |= boot.shutdown_observable;
                last.wtmp_shutdown |= boot.wtmp_shutdown;
                let later = boot.before.as_ref().map(|(t, _)| *t) > last.before.as_ref().map(|(t, _)| *t);
                // Keep the latest line that precedes the boot in any file. Check its time, because in a file
                // that logs the boot late, the preceding line may already belong to the new boot.
                if later && boot.before.as_ref().is_some_and(|(t, _)| *t < last.at - MICROS) {
                    last.before = boot.before;
                }
            }
            _ => boots.push(boot),
        }
    }
    boots
}

/// Returns whether a clean shutdown preceded `boot`, or `None` if there is no evidence either way.
fn was_clean(boot: &Boot, facts: &[Fact]) -> Option<bool> {
    let of_host = || facts.iter().filter(|fact| fact.host == boot.host);
    let ended_just_before =
        |fact: &Fact| fact.end.is_some_and(|end| end <= boot.at + MICROS && boot.at - end <= CLEAN_WINDOW);
    let began_with_boot = |fact: &Fact| {
        fact.start.is_some_and(|start| start >= boot.at - 5 * MICROS && start - boot.at < SAME_BOOT)
    };

    let is_shutdown = |fact: &Fact| fact.rule == "boot.shutdown-mark" || fact.rule == "admin.reboot";
    if boot.wtmp_shutdown || of_host().any(|fact| is_shutdown(fact) && ended_just_before(fact)) {
        return Some(true);
    }

    let recovered = of_host().any(|fact| fact.rule == "fs.recovery" && began_with_boot(fact));
    let crashed = of_host().any(|fact| fact.severity == Severity::Critical && ended_just_before(fact));
    let is_unclean = boot.shutdown_observable || recovered || crashed && boot.before.is_some();
    is_unclean.then_some(false)
}

/// Derives facts about resets, boot loops and clean reboots.
pub fn from_boots(boots: &[Boot]) -> Vec<Fact> {
    let mut out = Vec::new();
    for boot in boots.iter().filter(|b| b.clean == Some(false)) {
        let last = boot.before.as_ref().map_or(boot.at, |(t, _)| *t);
        let silent = (boot.at - last) / MICROS;
        let mut evidence: Vec<Proof> = boot.before.iter().map(|(_, p)| p.clone()).collect();
        evidence.push(boot.proof.clone());

        out.push(
            Draft {
                rule: "host.reset",
                host: &boot.host,
                start: Some(last),
                end: Some(boot.at),
                severity: Severity::Critical,
                role: FactRole::Impact,
                title: match boot.before {
                    Some(_) => Localised::new("the host stopped without an orderly shutdown and was booting {silent} s after its last line", &[("silent", &silent)]),
                    None => Localised::new("the host booted, and no orderly shutdown stands before that", &[]),
                },
                evidence,
                fields: BTreeMap::from([("silent".to_owned(), silent.to_string())]),
            }
            .fact(),
        );
    }

    out.extend(simultaneous_resets(boots));
    out.extend(boot_loops(boots));

    // Report clean reboots as facts too, because they explain gaps in logs and changes of cluster membership.
    let asked_for = |b: &Boot| {
        Draft {
            rule: "host.rebooted",
            host: &b.host,
            start: Some(b.at),
            end: Some(b.at),
            severity: Severity::Info,
            role: FactRole::Impact,
            title: Localised::new("the host was rebooted in order", &[]),
            evidence: vec![b.proof.clone()],
            fields: BTreeMap::new(),
        }
        .fact()
    };
    out.extend(boots.iter().filter(|b| b.clean == Some(true)).map(asked_for));
    out
}

/// Returns a fact for each group of unclean boots in which at least two hosts stopped at about the same time. A host's
/// stop is its last line before the boot, or else the boot itself.
fn simultaneous_resets(boots: &[Boot]) -> Vec<Fact> {
    let unclean: Vec<&Boot> = boots.iter().filter(|b| b.clean == Some(false)).collect();
    let stop_time = |b: &Boot| b.before.as_ref().map_or(b.at, |(t, _)| *t);

    let mut out: Vec<Fact> = Vec::new();
    let mut first_ungrouped = 0;
    for (i, first) in unclean.iter().enumerate() {
        if i < first_ungrouped {
            continue;
        }

        let group: Vec<&&Boot> = unclean[i..]
            .iter()
            .take_while(|b| stop_time(b) - stop_time(first) <= SIMULTANEOUS_WINDOW)
            .collect();
        let hosts: BTreeSet<&str> = group.iter().map(|b| b.host.as_str()).collect();
        if hosts.len() < 2 {
            continue;
        }

        first_ungrouped = i + group.len();
        let from = group.iter().map(|b| stop_time(b)).min().unwrap_or(first.at);
        let to = group.iter().map(|b| stop_time(b)).max().unwrap_or(first.at);
        let names = hosts.iter().copied().collect::<Vec<_>>().join(", ");
        out.push(
            Draft {
                rule: "hosts.reset-together",
                host: "cluster",
                start: Some(from),
                end: Some(to),
                severity: Severity::Critical,
                role: FactRole::Impact,
                title: Localised::new(
                    "{n} hosts stopped within {s} s of each other: {names}",
                    &[("n", &hosts.len()), ("s", &((to - from) / MICROS)), ("names", &names)],
                ),
                evidence: group
                    .iter()
                    .map(|b| b.before.as_ref().map_or(b.proof.clone(), |(_, p)| p.clone()))
                    .collect(),
                fields: BTreeMap::from([("hosts".to_owned(), names)]),
            }
            .fact(),
        );
    }

    out
}

/// Returns a fact for each host that booted three times within 30 minutes without an orderly shutdown.
fn boot_loops(boots: &[Boot]) -> Vec<Fact> {
    const LOOP: usize = 3;
    const WITHIN: i64 = 1800 * MICROS;

    let mut by_host: BTreeMap<&str, Vec<&Boot>> = BTreeMap::new();
    for boot in boots.iter().filter(|b| b.clean == Some(false)) {
        by_host.entry(&boot.host).or_default().push(boot);
    }

    let mut out = Vec::new();
    for (host, list) in by_host {
        let Some(window) = list.windows(LOOP).find(|w| w[LOOP - 1].at - w[0].at <= WITHIN) else { continue };
        out.push(
            Draft {
                rule: "host.boot-loop",
                host,
                start: Some(window[0].at),
                end: list.last().map(|b| b.at),
                severity: Severity::Critical,
                role: FactRole::Impact,
                title: Localised::new(
                    "a boot loop: {n} unclean boots, three of them within 30 minutes",
                    &[("n", &list.len())],
                ),
                evidence: list.iter().take(5).map(|b| b.proof.clone()).collect(),
                fields: BTreeMap::new(),
            }
            .fact(),
        );
    }
    out
}

/// Derives facts from the scan results: silences, clock steps, restarts, full file systems, NUL runs and broken crontabs.
pub fn from_files(files: &[FileReport], settled: &Resolver, boots: &[Boot]) -> Vec<Fact> {
    let mut out = silences(files, settled, boots);
    for (index, file) in files.iter().enumerate() {
        let host = settled.file_host[index].as_str();
        for step in &file.steps {
            let at = settled.instant(index, host, step.line.at);
            out.push(
                Draft {
                    rule: "clock.step-kernel",
                    host,
                    start: at,
                    end: at,
                    severity: Severity::Warning,
                    role: FactRole::Trigger,
                    title: Localised::new(
                        "the wall clock moved by {s} s against the kernel's own count",
                        &[("s", &format!("{:+.1}", step.seconds))],
                    ),
                    evidence: vec![Proof::from(&step.line)],
                    fields: BTreeMap::from([("s".to_owned(), format!("{:.1}", step.seconds))]),
                }
                .fact(),
            );
        }
        out.extend(restarts(files, index, settled, boots));
        out.extend(config::full_file_systems(file, host));
        out.extend(config::nul_facts(file, host));
        out.extend(config::crontab_facts(file, host));
    }

    // Deduplicate the clock steps, because the same step can appear in both syslog and kern.log.
    let mut seen = BTreeSet::new();
    out.retain(|f| {
        f.rule != "clock.step-kernel" || seen.insert((f.host.clone(), f.start.map(|s| s / (5 * MICROS))))
    });
    out
}

/// Returns a fact for each changed process ID in a file that no boot explains.
fn restarts(files: &[FileReport], index: usize, settled: &Resolver, boots: &[Boot]) -> Vec<Fact> {
    let of = |restart: &Restart| {
        let host = settled.host_of(files, index, &restart.host);
        let at = settled.instant(index, &host, restart.at)?;
        let Restart { program, old_pid, new_pid, .. } = restart;
        let draft = Draft {
            rule: "process.restarted",
            host: &host,
            start: Some(at),
            end: Some(at),
            severity: Severity::Info,
            role: FactRole::Symptom,
            title: Localised::new(
                "{program} exited and restarted (pid {old} became {new})",
                &[("program", program), ("old", old_pid), ("new", new_pid)],
            ),
            evidence: vec![Proof::from(&restart.last_line)],
            fields: BTreeMap::new(),
        };
        boots.iter().all(|boot| boot.host != host || (boot.at - at).abs() > SAME_BOOT).then(|| draft.fact())
    };
    files[index].restarts.iter().filter_map(of).collect()
}

/// Returns true for a system log with host names, which a running host writes continuously. Logs of package
/// managers, installers and individual daemons may be idle for days.
fn is_continuous_log(file: &FileReport) -> bool {
    let (series, _) = rotation(&file.path);
    let name = series.rsplit('/').next().unwrap_or(&series);
    !file.hosts.is_empty() && ["syslog", "messages", "journal"].iter().any(|n| name.starts_with(n))
}

/// Finds the periods in which all logs of a host are silent.
///
/// A gap counts only if it has no boot in it, is unusual for the log, and no other busy log of the host runs through it.
fn silences(files: &[FileReport], settled: &Resolver, boots: &[Boot]) -> Vec<Fact> {
    // Group by host the files that are long enough to judge and have wall-clock times.
    let mut logs_by_host: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    for (index, file) in files.iter().enumerate() {
        if file.lines > 200
            && matches!(file.span, Some((LogTime::Utc(_) | LogTime::Local(_) | LogTime::Yearless(_), _)))
        {
            logs_by_host.entry(&settled.file_host[index]).or_default().push(index);
        }
    }

    let mut out = Vec::new();
    for (host, indexes) in logs_by_host {
        let length = |i: usize| files[i].span.map_or(0, |(a, b)| b.micros() - a.micros());
        // Look for gaps in the host's busiest system log. `rate` is the mean interval between lines, so the
        // smallest value wins.
        let rate = |i: &usize| length(*i) / files[*i].lines.max(1) as i64;
        let continuous_logs = indexes.iter().filter(|i| is_continuous_log(&files[**i]));
        let Some(busiest) = continuous_logs.min_by_key(|i| (rate(i), **i)) else { continue };

        let gaps: Vec<(&Gap, i64, i64)> = files[*busiest]
            .gaps
            .iter()
            .filter_map(|g| {
                let instant = |at| settled.instant(*busiest, host, at);
                Some((g, instant(g.from)?, instant(g.to)?))
            })
            .filter(|(_, from, to)| {
                !boots.iter().any(|b| b.host == host && b.at >= *from && b.at <= *to + SAME_BOOT)
            })
            .collect();

        for (gap, from, to) in &gaps {
            let from = *from;
            let to = *to;
            let silence = to - from;
            // Count the other gaps of similar length, because recurring gaps are normal. For example, a log
            // with only cron's hourly line has many one-hour gaps.
            let alike = gaps.iter().filter(|(_, f, t)| (t - f) * 2 > silence).count() - 1;
            let is_unusual = silence >= MIN_SILENCE
                && silence > 20 * rate(busiest)
                && silence < length(*busiest) / MIN_SPAN_RATIO
                && alike < SIMILAR_GAPS;
            let is_covered_elsewhere =
                indexes.iter().any(|i| i != busiest && covers(files, settled, *i, host, from, to));
            if !is_unusual || is_covered_elsewhere {
                continue;
            }

            let proof = Proof {
                file: files[*busiest].path.to_string(),
                line: gap.line,
                offset: gap.offset,
                text: format!("<first line after {} s of silence>", silence / MICROS),
            };
            out.push(
                Draft {
                    rule: "host.silent",
                    host,
                    start: Some(from),
                    end: Some(to),
                    severity: Severity::Warning,
                    role: FactRole::Symptom,
                    title: Localised::new(
                        "no line for {s} s without a boot: the host hung, or its log could not be written",
                        &[("s", &(silence / MICROS))],
                    ),
                    evidence: vec![proof],
                    fields: BTreeMap::new(),
                }
                .fact(),
            );
        }
    }

    out
}

/// Returns true if the file probably has lines in the interval: it spans the interval and has no gap there.
fn covers(files: &[FileReport], settled: &Resolver, index: usize, host: &str, from: i64, to: i64) -> bool {
    let Some((a, b)) = files[index].span else { return false };
    let (Some(a), Some(b)) = (settled.instant(index, host, a), settled.instant(index, host, b)) else {
        return false;
    };
    let gapped = files[index].gaps.iter().any(|g| {
        let f = settled.instant(index, host, g.from);
        let t = settled.instant(index, host, g.to);
        f.is_some_and(|f| f <= from + 5 * MICROS) && t.is_some_and(|t| t >= to - 5 * MICROS)
    });
    a < from && b > to && !gapped && (b - a) / files[index].lines.max(1) as i64 <= (to - from) / 4
}

/// Derives facts from other facts:
///
/// - the reason why OCFS2 reset a host
/// - iSCSI initiator names that several hosts share
/// - a storage quorum configured below a majority
/// - the time for which an iSCSI port refused connections
/// - a shared disk that depends on one iSCSI portal on the local host
pub fn from_facts(facts: &[Fact]) -> Vec<Fact> {
    let mut out = fencing::reset_reasons(facts);
    out.extend(config::shared_initiators(facts));
    out.extend(quorums_below_majority(facts));

    let mut local = BTreeSet::new();
    for fact in facts.iter().filter(|f| f.rule == "iscsi.refused") {
        out.extend(closed_port(fact, facts));

        let is_local = fact.fields.get("addr").is_some_and(|a| a.starts_with("127."));
        if is_local && local.insert(fact.host.clone()) {
            out.push(
                Draft {
                    rule: "config.single-local-portal",
                    host: &fact.host,
                    start: None,
                    end: None,
                    severity: Severity::Warning,
                    role: FactRole::State,
                    title: Localised::new("one local path to the shared disk", &[]),
                    evidence: fact.evidence.iter().take(1).cloned().collect(),
                    fields: BTreeMap::new(),
                }
                .fact(),
            );
        }
    }

    out
}

/// Returns a fact for each host whose storage is configured to accept less than a majority of the copies.
fn quorums_below_majority(facts: &[Fact]) -> Vec<Fact> {
    let mut out = Vec::new();
    let mut done = BTreeSet::new();
    for fact in facts.iter().filter(|f| f.rule == "lich.quorum") {
        let value = |k: &str| fact.fields.get(k).and_then(|v| v.parse::<u32>().ok());
        let (Some(need), Some(min)) = (value("need"), value("min")) else { continue };
        if min * 2 <= need && done.insert(fact.host.clone()) {
            out.push(
                Draft {
                    rule: "config.quorum-below-majority",
                    host: &fact.host,
                    start: None,
                    end: None,
                    severity: Severity::Error,
                    role: FactRole::State,
                    title: Localised::new(
                        "the storage accepts {min} of {need} copies, which is no majority",
                        &[("min", &min), ("need", &need)],
                    ),
                    evidence: fact.evidence.clone(),
                    fields: BTreeMap::new(),
                }
                .fact(),
            );
        }
    }
    out
}

/// Returns a fact about the time from a refused iSCSI connection to the host's next recovery, if there is one.
fn closed_port(refused: &Fact, facts: &[Fact]) -> Option<Fact> {
    let start = refused.start?;
    let (until, recovered) = facts
        .iter()
        .filter(|fact| fact.rule == "iscsi.recovered" && fact.host == refused.host)
        .filter_map(|fact| fact.start.filter(|at| *at >= start).map(|at| (at, fact)))
        .min_by_key(|(at, _)| *at)?;

    let mut evidence = refused.evidence.clone();
    evidence.extend(recovered.evidence.iter().take(1).cloned());
    let draft = Draft {
        rule: "storage.port-closed",
        host: &refused.host,
        start: Some(start),
        end: Some(until),
        severity: Severity::Error,
        role: FactRole::Symptom,
        title: Localised::new(
            "the storage port stayed closed for at least {s} s",
            &[("s", &((until - start) / MICROS))],
        ),
        evidence,
        fields: BTreeMap::new(),
    };
    Some(draft.fact())
}
