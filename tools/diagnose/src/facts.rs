//! Facts: events with their host, time range and supporting log lines.
//!
//! Every fact has at least one line of evidence. An event that appears in two files yields one fact. Its line
//! counts are summed over the rotated files of one log. They are not summed over different logs, which may
//! contain the same lines. IDs are assigned in chronological order, so they are stable for a bundle.

use std::collections::BTreeMap;

use holdfast_evidence::place::rotation;

use crate::resolve::Resolver;
use crate::rules::{FactRole, RuleSet, Severity, fill};
use crate::scan::{FileReport, Line, LogTime};
use crate::words::chinese;

/// A line cited as evidence.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
pub struct Proof {
    /// Path of the file within the bundle. Archives appear as directories.
    pub file: String,
    /// Line number, starting at 1. 0 stands for the file as a whole.
    pub line: u64,
    /// Byte offset.
    pub offset: u64,
    pub text: String,
}

impl Proof {
    /// Returns the last part of the file's path.
    pub fn file_name(&self) -> &str {
        self.file.rsplit('/').next().unwrap_or(&self.file)
    }
}

impl From<&Line> for Proof {
    fn from(line: &Line) -> Proof {
        Proof {
            file: line.place.file.to_string(),
            line: line.place.line,
            offset: line.place.offset,
            text: line.text.clone(),
        }
    }
}

/// An event or condition found in the evidence.
#[derive(Debug, Clone)]
pub struct Fact {
    /// ID in the report (`F1`, `F2`, ...). Empty until `assign_ids` runs.
    pub id: String,
    /// ID of the rule or computation that produced the fact.
    pub rule: String,
    pub host: String,
    /// Start time in UTC microseconds. `None` if the file has no timestamps.
    pub start: Option<i64>,
    /// End time in UTC microseconds.
    pub end: Option<i64>,
    /// Number of matching lines.
    pub count: u64,
    pub severity: Severity,
    /// The fact's role in a causal chain.
    pub role: FactRole,
    /// True for a persistent condition, false for an event.
    pub standing: bool,
    /// Values captured by the rule's pattern.
    pub fields: BTreeMap<String, String>,
    /// Summary in one sentence.
    pub title: String,
    /// The title in Chinese.
    pub title_zh: String,
    /// The source code or document on which the rule is based.
    pub source: String,
    /// Evidence that would refute the fact.
    pub refuted_by: String,
    /// A sample of the supporting lines.
    pub evidence: Vec<Proof>,
}

/// Turns the episodes (runs of lines that match one rule) of all files into facts. Episodes of the same event
/// are merged into one fact.
pub fn from_episodes(rules: &RuleSet, files: &[FileReport], settled: &Resolver) -> Vec<Fact> {
    // Group the facts by rule, host and the values of the rule's key fields. Each fact comes with its series, which is its
    // log's name without the rotation suffix.
    let mut groups: BTreeMap<(usize, String, String), Vec<(String, Fact)>> = BTreeMap::new();
    for (index, file) in files.iter().enumerate() {
        let (series, _) = rotation(&file.path);
        for episode in &file.episodes {
            let rule = &rules.rules[episode.rule];
            let host = settled.host_of(files, index, &episode.host);
            let start = settled.instant(index, &host, episode.first.at);
            let end = settled.instant(index, &host, episode.last.at);
            let key: String = rule
                .key
                .iter()
                .filter_map(|k| episode.fields.get(k))
                .cloned()
                .collect::<Vec<_>>()
                .join("\u{1}");

            let mut evidence = vec![Proof::from(&episode.first)];
            if episode.last.place != episode.first.place {
                evidence.push(Proof::from(&episode.last));
            }

            let mut words = episode.fields.clone();
            words.entry("host".to_owned()).or_insert_with(|| host.clone());
            let fact = Fact {
                id: String::new(),
                rule: rule.id.clone(),
                host: host.clone(),
                start,
                end: end.max(start),
                count: episode.count,
                severity: rule.severity,
                role: rule.role,
                standing: rule.standing
                    || episode.first.at == LogTime::None && file.kind != holdfast_evidence::FileKind::Log,
                fields: episode.fields.clone(),
                title: fill(&rule.title, &words),
                title_zh: fill(chinese(&rule.title), &words),
                source: rule.source.clone(),
                refuted_by: rule.refuted_by.clone(),
                evidence,
            };
            groups.entry((episode.rule, host, key)).or_default().push((series.clone(), fact));
        }
    }

    // Merge the facts of each group that are close in time, and drop those with fewer lines than their rule demands.
    let mut out = Vec::new();
    for ((rule, _, _), facts) in groups {
        let gap = rules.rules[rule].gap_seconds * 1_000_000;
        let enough = rules.rules[rule].at_least_lines;
        out.extend(merge(facts, gap).into_iter().filter(|fact| fact.count >= enough));
    }
    out
}

/// Merges the facts that are at most `gap` microseconds apart. Each fact comes with the name of its rotation series.
fn merge(mut facts: Vec<(String, Fact)>, gap: i64) -> Vec<Fact> {
    facts.sort_by(|a, b| (a.1.start, &a.1.evidence[0].file).cmp(&(b.1.start, &b.1.evidence[0].file)));

    let mut merged: Vec<(String, Fact)> = Vec::new();
    for (series, fact) in facts {
        match merged.last_mut() {
            Some((owner, last)) if joins(last, &fact, gap) => {
                // Within one log and its rotations, the lines add up. Another log may repeat the same lines.
                if *owner == series {
                    last.count += fact.count;
                } else {
                    last.count = last.count.max(fact.count);
                }
                last.end = last.end.max(fact.end);
                // Another log may say more about the same event.
                for (name, value) in fact.fields {
                    last.fields.entry(name).or_insert(value);
                }
                if last.evidence.len() < 4 {
                    last.evidence.extend(fact.evidence.into_iter().take(1));
                }
            }
            _ => merged.push((series, fact)),
        }
    }

    merged.into_iter().map(|(_, fact)| fact).collect()
}

fn joins(last: &Fact, next: &Fact, gap: i64) -> bool {
    match (last.end, next.start) {
        (Some(end), Some(start)) => start - end <= gap,
        (None, None) => true,
        _ => false,
    }
}

/// Sorts the facts by time, host and rule, and assigns their IDs.
pub fn assign_ids(facts: &mut [Fact]) {
    facts.sort_by(|a, b| {
        (a.start.is_none(), a.start, &a.host, &a.rule, &a.title).cmp(&(
            b.start.is_none(),
            b.start,
            &b.host,
            &b.rule,
            &b.title,
        ))
    });
    for (index, fact) in facts.iter_mut().enumerate() {
        fact.id = format!("F{}", index + 1);
    }
}

/// Returns true if a rule ID matches a pattern such as `malware.*`.
pub fn id_matches(pattern: &str, id: &str) -> bool {
    match pattern.strip_suffix('*') {
        Some(prefix) => id.starts_with(prefix),
        None => pattern == id,
    }
}
