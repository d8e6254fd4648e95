//! The logs of the hosts, and their diagnosis. Both need an admin, because a host's logs may tell anything.
//!
//! A [`Diagnosis`] has the fields of `holdfast diagnose --json` that the console shows, under the same names.

use crate::endpoint::{Empty, Endpoint, Role};
use crate::why::Explanation;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The time of an incident.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct IncidentQuery {
    /// Time in milliseconds since 1970. If omitted, the newest logs count.
    pub at_ms: Option<u64>,
}

/// A host's recent logs, with secrets redacted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LogBundle {
    /// A tar.gz file of at most 4 MiB, as `holdfast collect` writes it, in base64.
    pub base64: String,
}

/// The diagnosis of the logs of all hosts that answer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Diagnosis {
    /// The verdict.
    pub summary: DiagnosisSummary,
    /// The explanation of `/v1/why`, if it has found a fault. The summary then has its headline.
    #[serde(default)]
    pub conclusion: Option<Explanation>,
    /// Causes that rules have found, the most likely first.
    pub causes: Vec<DiagnosedCause>,
    /// The selected lines of all hosts. Those with a time are in its order.
    pub lines: Vec<QuotedLine>,
    /// The moments that the diagnosis is not about, the most important first.
    pub other_moments: Vec<OtherMoment>,
    /// Files that would answer the open questions.
    pub missing_evidence: Vec<MissingFile>,
    /// Advice, the most urgent first.
    pub recommendations: Vec<Recommendation>,
    /// Names of the hosts that did not send their logs.
    #[serde(default)]
    pub silent_hosts: Vec<String>,
}

/// The verdict of a diagnosis.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DiagnosisSummary {
    /// `cause-found`, `reason-given`, `something-failed` or `nothing-new`.
    pub verdict: String,
    /// The cause or verdict in one sentence.
    pub headline: String,
    /// Position in `causes` of the cause that the headline names, starting at 1.
    pub main_cause: Option<usize>,
    /// The worst effect of the cause; null if there is none.
    pub outcome: Option<String>,
    /// Number of lines that were read.
    pub lines: u64,
}

/// A cause that a rule has found.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DiagnosedCause {
    /// The cause in one sentence.
    pub title: String,
    /// `strong`, `likely` or `possible`.
    pub confidence: String,
    /// True if the cause is an intruder.
    pub is_break_in: bool,
}

/// A line of a log, unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct QuotedLine {
    /// Importance, starting at 1 for the most important line.
    pub rank: u32,
    /// The host that logged it.
    pub host: String,
    /// Other hosts that logged the same.
    pub also_on: Vec<String>,
    /// Time in microseconds since 1970; null if the file has no clock.
    pub micros: Option<i64>,
    /// Number of lines that it stands for.
    pub count: u64,
    /// The program that wrote it; empty if that is unknown.
    pub speaker: String,
    /// The line without its header.
    pub message: String,
    /// `info`, `warning`, `error` or `critical`.
    pub severity: String,
    /// The meaning of the line; null if no rule knows it.
    pub title: Option<String>,
    /// The errno, signal, exit code or sense key that it names, if any.
    pub reason: Option<TableEntry>,
    /// Its place in the host's bundle.
    pub evidence: LinePlace,
}

/// The standard meaning of a code.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TableEntry {
    /// The standard name, such as `ENOSPC`.
    pub name: String,
    /// The usual meaning.
    pub meaning: String,
    /// A second meaning, if there is one.
    pub other_meaning: Option<String>,
    /// The command or place that decides between them.
    pub check: String,
}

/// The place of a line.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LinePlace {
    /// Path of the file in the bundle.
    pub file: String,
    /// Line number, starting at 1; 0 for the file as a whole.
    pub line: u64,
}

/// A moment that a diagnosis is not about.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OtherMoment {
    /// Its most important lines.
    pub lines: Vec<QuotedLine>,
}

/// A file that a diagnosis lacks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MissingFile {
    /// Name or description of the file.
    pub file: String,
    /// The question that it would answer.
    pub would_show: String,
    /// The way to get it.
    pub how: String,
}

/// A recommended action.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Recommendation {
    /// `now`, `soon` or `later`.
    pub urgency: String,
    /// The action.
    pub text: String,
}

pub const LOGS: Endpoint<String, IncidentQuery, Empty, LogBundle> =
    Endpoint::get("/v1/hosts/{host}/logs", "Collect the recent logs of a host").require_role(Role::Admin);
pub const DIAGNOSIS: Endpoint<(), IncidentQuery, Empty, Diagnosis> = Endpoint::get(
    "/v1/diagnosis",
    "Collect the logs of all hosts that answer, and diagnose them; takes up to two minutes",
)
.require_role(Role::Admin);
