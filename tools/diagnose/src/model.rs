//! The report's data model. `--json` prints it, and all other outputs are rendered from it.
//!
//! The field names are a stable interface. The output depends only on the bundle, not on the clock, hash
//! order or the local host name.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::words::Localised;

/// The complete result of an analysis.
#[derive(Debug, Clone, Serialize)]
pub struct Report {
    pub summary: Summary,
    pub hosts: Vec<HostOut>,
    /// Abridged facts in chronological order, for the per-host timeline chart.
    pub timeline: Vec<TimelineEntry>,
    pub facts: Vec<FactOut>,
    /// Causes, most likely first.
    pub causes: Vec<CauseOut>,
    /// Inconsistencies and doubts about the diagnosis.
    pub contradictions: Vec<Contradiction>,
    /// Files that would answer the open questions.
    pub missing_evidence: Vec<MissingEvidence>,
    /// Recommended actions, most urgent first.
    pub recommendations: Vec<RecommendationOut>,
    /// Problems encountered while reading the bundle.
    pub notices: Vec<NoticeOut>,
    /// Kinds of log line that match no rule and first appear around the incident.
    pub new_lines: Vec<NewLine>,
    /// Lines that match no rule but contain error keywords. Sorted by severity, then most recent first.
    pub alarms: Vec<KeywordAlarm>,
}

/// The verdict and overall statistics of a report.
#[derive(Debug, Clone, Serialize)]
pub struct Summary {
    /// `cause-found` or `nothing-conclusive`.
    pub verdict: &'static str,
    /// The result in one sentence.
    pub headline: String,
    /// The headline in Chinese.
    pub headline_zh: String,
    /// Start of the first user-visible impact, if there is one.
    pub incident_start: Option<String>,
    /// End of the last user-visible impact, if there is one.
    pub incident_end: Option<String>,
    /// Start of the requested time window.
    pub since: Option<String>,
    /// End of the requested time window.
    pub until: Option<String>,
    /// Number of potentially relevant files that could not be read completely. `notices` lists them.
    pub unreadable_files: u64,
    /// Files read.
    pub files: u64,
    /// Lines read.
    pub lines: u64,
    /// Size of the input in bytes, after decompression.
    pub bytes: u64,
}

/// A host in the report.
#[derive(Debug, Clone, Serialize)]
pub struct HostOut {
    pub name: String,
    /// UTC offset, such as `UTC+08:00`.
    pub zone: String,
    /// Explanation of how the zone was determined.
    pub zone_evidence: String,
    /// Explanation of how the year was determined for timestamps that lack one.
    pub year_evidence: Vec<String>,
    /// Description of the clock offset relative to the other hosts.
    pub clock: String,
    pub boots: Vec<BootOut>,
}

/// A boot in the report.
#[derive(Debug, Clone, Serialize)]
pub struct BootOut {
    /// Local time of the boot, with UTC offset.
    pub at: String,
    /// True if the boot followed a clean shutdown. `None` if the logs do not show it.
    pub clean: Option<bool>,
}

/// An entry in the timeline.
#[derive(Debug, Clone, Serialize)]
pub struct TimelineEntry {
    /// Local time of the host, with UTC offset.
    pub at: String,
    /// Time of the entry, in microseconds since 1970 UTC.
    pub micros: i64,
    pub host: String,
    /// ID of the fact.
    pub fact: String,
    pub text: String,
}

/// A fact in the report.
#[derive(Debug, Clone, Serialize)]
pub struct FactOut {
    /// ID within the report, such as `F1`.
    pub id: String,
    /// ID of the rule or computation that produced the fact.
    pub rule: String,
    pub host: String,
    pub severity: crate::rules::Severity,
    pub role: crate::rules::FactRole,
    /// Local start time, with UTC offset.
    pub start: Option<String>,
    /// Local end time, with UTC offset.
    pub end: Option<String>,
    /// UTC microseconds of the start.
    pub start_micros: Option<i64>,
    /// UTC microseconds of the end.
    pub end_micros: Option<i64>,
    /// Number of matching lines.
    pub count: u64,
    /// Summary in one sentence.
    pub title: String,
    /// The title in Chinese.
    pub title_zh: String,
    /// Values captured by the rule's pattern.
    pub fields: BTreeMap<String, String>,
    /// The source code or document on which the rule is based.
    pub source: String,
    /// Evidence that would refute the fact.
    pub refuted_by: Localised,
    /// A sample of the supporting lines.
    pub evidence: Vec<EvidenceOut>,
}

/// A line cited as evidence in the report.
#[derive(Debug, Clone, Serialize)]
pub struct EvidenceOut {
    /// Path of the file within the bundle. Archives appear as directories.
    pub file: String,
    /// Line number, starting at 1. The value 0 refers to the whole file.
    pub line: u64,
    /// Byte offset.
    pub offset: u64,
    pub text: String,
}

/// A cause in the report.
#[derive(Debug, Clone, Serialize)]
pub struct CauseOut {
    /// Rank, starting at 1.
    pub rank: usize,
    /// ID of the cause rule.
    pub id: String,
    /// Summary in one sentence.
    pub title: String,
    /// The title in Chinese.
    pub title_zh: String,
    /// Ranking score, from 0 to 1.
    pub score: f64,
    /// `strong`, `likely` or `possible`.
    pub confidence: &'static str,
    /// IDs of the facts at the start of the causal chain.
    pub roots: Vec<String>,
    /// The causal links from the root facts to the user-visible impacts.
    pub chain: Vec<EdgeOut>,
    /// IDs of the impacts that this cause explains.
    pub explains: Vec<String>,
    /// IDs of the impacts that this cause does not explain.
    pub unexplained: Vec<String>,
    /// IDs of the facts that support this cause.
    pub supports: Vec<String>,
    /// IDs of the facts that contradict this cause.
    pub contradicts: Vec<String>,
    /// ID of another cause that led to this one.
    pub consequence_of: Option<String>,
    /// Pre-existing weaknesses that may have contributed to the impact.
    pub single_points_of_failure: Vec<Localised>,
    /// Measures that would have prevented this cause.
    pub prevented_by: Localised,
}

/// A step in a causal chain.
#[derive(Debug, Clone, Serialize)]
pub struct EdgeOut {
    /// ID of the causing fact.
    pub from: String,
    /// ID of the resulting fact.
    pub to: String,
    /// Delay between the two facts, if known.
    pub delay_seconds: Option<f64>,
    /// The mechanism by which the cause produces the effect.
    pub mechanism: Localised,
    /// An alternative explanation of the effect.
    pub alternative: Localised,
}

/// An inconsistency in the evidence or a doubt about the diagnosis.
#[derive(Debug, Clone, Serialize)]
pub struct Contradiction {
    pub text: Localised,
    /// IDs of the facts involved.
    pub facts: Vec<String>,
}

/// A file that the bundle lacks and that would help the diagnosis.
#[derive(Debug, Clone, Serialize, PartialEq, Eq, PartialOrd, Ord)]
pub struct MissingEvidence {
    /// Name or description of the file.
    pub file: Localised,
    /// The question that the file would answer.
    pub would_show: Localised,
    /// Instructions for obtaining the file.
    pub how: Localised,
    /// IDs of the facts that the file would explain.
    pub facts: Vec<String>,
}

/// A recommended action in the report.
#[derive(Debug, Clone, Serialize, PartialEq, Eq, PartialOrd, Ord)]
pub struct RecommendationOut {
    /// `now`, `soon` or `later`.
    pub urgency: Localised,
    /// The team responsible for the action.
    pub owner: Localised,
    pub text: Localised,
    /// ID of the cause or rule that the action addresses.
    pub cause: String,
    /// IDs of the facts that prompted the recommendation.
    pub facts: Vec<String>,
}

/// A problem encountered while reading a file.
#[derive(Debug, Clone, Serialize)]
pub struct NoticeOut {
    pub path: String,
    /// Name of the `NoticeKind` variant.
    pub kind: String,
    pub detail: String,
}

impl NoticeOut {
    /// Returns true if a potentially relevant file could not be read completely.
    pub fn is_unread(&self) -> bool {
        ["Unreadable", "Truncated", "Damaged", "Bomb", "Limit", "NeedsTool"].contains(&self.kind.as_str())
    }
}

/// A kind of log line that matches no rule and first appears around the incident.
#[derive(Debug, Clone, Serialize)]
pub struct NewLine {
    pub host: String,
    /// The line with its variable parts replaced by `<*>`.
    pub template: String,
    /// Number of occurrences.
    pub count: u64,
    /// Time of the first occurrence.
    pub first: String,
    /// An example line.
    pub evidence: EvidenceOut,
}

/// A group of similar lines that match no rule but contain an error keyword.
#[derive(Debug, Clone, Serialize)]
pub struct KeywordAlarm {
    pub host: String,
    /// Severity of the worst error keyword in the line.
    pub severity: crate::rules::Severity,
    /// Number of occurrences.
    pub count: u64,
    /// Time of the first occurrence.
    pub first: Option<String>,
    /// Time of the last occurrence.
    pub last: Option<String>,
    /// The first occurrence.
    pub evidence: EvidenceOut,
}
