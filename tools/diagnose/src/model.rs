//! The report's data model. `--json` prints it, and all other outputs are rendered from it.
//!
//! The field names are a stable interface. The output depends only on the bundle, not on the clock, hash
//! order or the local host name.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::annotate::Annotation;
use crate::facts::Proof;
use crate::words::Localised;

/// The complete result of an analysis.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Report {
    pub summary: Summary,
    /// The explanation of `holdfast why`, if the cluster was asked and knows a fault. The summary has its headline.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub conclusion: Option<holdfast_why::Explanation>,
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
    /// The few lines that most likely hold the reason, the likeliest first. A lead with rank 0 is of another moment.
    pub leads: Vec<Quote>,
    /// The lines of the chosen moment: those with a clock in the order of time, the others by file.
    pub lines: Vec<Quote>,
    /// The moments that were not chosen, the most important first.
    pub other_moments: Vec<OtherMoment>,
    /// Warnings and errors that occur throughout the logs or at a boot, the most important first.
    pub recurring: Vec<Quote>,
    /// Host names by address, from lines that have both.
    pub addresses: BTreeMap<String, String>,
}

/// The kind of answer that a report gives.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    /// A rule names a cause. Only this verdict has the exit code 0.
    CauseFound,
    /// A program states the reason for its failure.
    ReasonGiven,
    /// A line or fact shows a failure, and no reason was found.
    SomethingFailed,
    /// No line shows a new failure.
    #[default]
    NothingNew,
}

/// The verdict and overall statistics of a report.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Summary {
    pub verdict: Verdict,
    /// The result in one sentence.
    pub headline: String,
    /// The headline in Chinese.
    pub headline_zh: String,
    /// The rank of the cause that the headline names.
    pub main_cause: Option<usize>,
    /// The failure that goes with the main cause, with its host and time. Without a cause, the headline names the failure.
    pub outcome: Option<Localised>,
    /// The faults and operator actions that rules have found, but that do not explain the most important lines.
    pub context: Vec<Localised>,
    /// The time of the moment that the report is about. `None` if all lines count as one moment, or have no clock.
    pub moment: Option<String>,
    /// True if `--at` gave the moment.
    pub is_moment_given: bool,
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
    /// The start of the boot in which the moment lies, as the kernel's uptime gives it.
    pub up_since: Option<String>,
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
    pub evidence: Vec<Proof>,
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
    /// True if the roots are only symptoms, so that the cause does not count as established.
    pub reason_unknown: bool,
    /// True if the cause is an intruder. Such a cause is reported whenever it happened.
    pub is_break_in: bool,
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
            || self.is_silent_host()
    }

    /// Returns true if `path` is a host that did not send its logs.
    pub fn is_silent_host(&self) -> bool {
        self.kind == "SilentHost"
    }
}

/// A selected line with its annotation.
#[derive(Debug, Clone, Serialize)]
pub struct Quote {
    /// Importance among the report's `lines`, starting at 1 for the most important. 0 in the other lists.
    pub rank: usize,
    pub host: String,
    /// Other hosts that logged the same message.
    pub also_on: Vec<String>,
    /// Local time of the event, with UTC offset. `None` if the file has no clock.
    pub at: Option<String>,
    /// The time of the event in microseconds since 1970 UTC.
    pub micros: Option<i64>,
    /// The line's own time, if it reports an earlier event, as `idle for 90 secs` does.
    pub logged_at: Option<String>,
    /// Time of the last line, if this quote stands for several lines.
    pub last_at: Option<String>,
    /// The kernel's uptime, if the line has no other time.
    pub uptime_seconds: Option<i64>,
    /// Number of lines that this one stands for.
    pub count: u64,
    /// The program that wrote the line, or empty if that is unknown.
    pub speaker: String,
    /// The line without its header, unchanged.
    pub message: String,
    /// True if the line has no timestamp and continues the line before it.
    pub is_continuation: bool,
    /// The severity of its fact, or else of its stated level and its worst keyword.
    pub severity: crate::rules::Severity,
    /// ID and title of its fact, if a rule knows the line.
    pub fact: Option<String>,
    pub title: Option<Localised>,
    /// The mechanism by which an earlier step of the cause's chain led to this fact.
    pub because: Option<Localised>,
    /// The other days on which the host logged the same warning or error.
    pub history: Option<Localised>,
    /// Host names of the addresses in the message.
    pub names: BTreeMap<String, String>,
    #[serde(flatten)]
    pub annotation: Annotation,
    pub evidence: Proof,
}

/// The words of systemd (src/core/job.c) for a unit that needs a failed one.
const DEPENDENCY_FAILED: &str = "Dependency failed for ";

impl Quote {
    /// Returns false if the message is only a placeholder for bytes or for a silence.
    pub fn has_text(&self) -> bool {
        self.title.is_none() || !(self.message.starts_with('<') && self.message.ends_with('>'))
    }

    /// Returns true for a complaint that no rule knows, and that also came on other days.
    pub fn is_usual(&self) -> bool {
        self.history.is_some() && self.fact.is_none()
    }

    /// Returns true if a rule knows the line as an ordinary event, such as a reboot.
    pub fn is_orderly(&self) -> bool {
        self.fact.is_some() && self.severity == crate::rules::Severity::Info
    }

    /// Returns the unit that a message of systemd is about.
    pub fn unit(&self) -> Option<&str> {
        let message = self.message.strip_prefix("systemd[1]: ").unwrap_or(&self.message);
        let of_job = ["Failed to start ", "Failed to mount ", DEPENDENCY_FAILED]
            .iter()
            .find_map(|result| message.strip_prefix(result)?.split(' ').next());
        let name = of_job
            .map(|name| name.trim_end_matches('.'))
            .or(message.split_once(": ").map(|(first, _)| first))?;
        let is_unit = [".service", ".mount", ".socket"].iter().any(|ending| name.ends_with(ending));
        (is_unit && !name.contains(' ')).then_some(name)
    }

    /// Returns true if systemd did not start a unit only because another one has failed.
    pub fn is_of_dependent_unit(&self) -> bool {
        self.message.contains(DEPENDENCY_FAILED)
    }
}

/// A moment that the report is not about.
#[derive(Debug, Clone, Serialize)]
pub struct OtherMoment {
    /// The moment's most important lines. The time of the first line selects this moment in `--at`. Never empty.
    pub lines: Vec<Quote>,
}
