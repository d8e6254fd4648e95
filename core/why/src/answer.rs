//! The output types. An account has a conclusion, a timeline, causes, contradictions and a list of missing
//! evidence.

use crate::facts::AccountFacts;
use alloc::{collections::BTreeSet, format, string::String, vec::Vec};
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;

/// An explanation of what happened to a virtual machine, volume, host or cluster, and why. The field names
/// match the report of `holdfast diagnose`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Explanation {
    /// Whether the cause is known.
    pub verdict: Verdict,
    /// A short summary of what happened and why.
    pub headline: String,
    /// The time of the incident, in milliseconds since 1970.
    pub at_ms: Option<u64>,
    /// The relevant events in chronological order.
    pub timeline: Vec<Claim>,
    /// The causes of the incident.
    pub causes: Vec<Claim>,
    /// Findings that contradict the other evidence.
    pub contradictions: Vec<Claim>,
    /// Unavailable evidence that would answer the open questions.
    pub missing_evidence: Vec<MissingEvidence>,
    /// The further faults of the cluster or host, the most important first. Empty for other objects.
    pub other_faults: Vec<String>,
    /// The advice of the alarms that the explanation names.
    pub advice: Vec<String>,
}

/// Whether a cause is known.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    /// The evidence shows the cause.
    CauseFound,
    /// The evidence is inconclusive.
    #[default]
    NothingConclusive,
}

/// A statement with its supporting evidence.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Claim {
    /// The time to which the statement refers, in milliseconds since 1970.
    pub at_ms: u64,
    /// The statement in plain language.
    pub text: String,
    /// The records that support the statement.
    pub evidence: Vec<Evidence>,
}

/// A record from one host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Evidence {
    /// The ID of the host that holds the record.
    pub host: u16,
    /// The name of that host.
    pub host_name: String,
    /// The time of the record by that host's clock, in milliseconds since 1970.
    pub at_ms: u64,
    /// The source of the record.
    pub source: Source,
    /// The content of the record.
    pub text: String,
}

/// The source of a piece of evidence.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Source {
    /// The event log.
    #[default]
    Event,
    /// The flight recorder.
    Recorder,
    /// Kernel messages saved by the flight recorder.
    Kernel,
    /// The cluster map.
    Map,
}

/// Evidence that is not available.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MissingEvidence {
    /// A description of the missing evidence.
    pub description: String,
    /// The question that the evidence would answer.
    pub would_show: String,
}

/// Formats Unix milliseconds as `YYYY-MM-DD HH:MM:SS UTC`.
pub fn format_utc(ms: u64) -> String {
    let time = i64::try_from(ms / 1000).ok().and_then(|s| OffsetDateTime::from_unix_timestamp(s).ok());
    let Some(time) = time else { return format!("{ms} ms after 1970") };
    let date = time.date();
    let (hour, minute, second) = time.to_hms();
    let (year, month, day) = date.to_calendar_date();
    format!("{year}-{:02}-{day:02} {hour:02}:{minute:02}:{second:02} UTC", u8::from(month))
}

impl MissingEvidence {
    /// Describes the missing records of an unreachable host.
    pub(crate) fn host(name: &str, decides: &str) -> Self {
        let what = format!("the event log and the flight recorder of {name}, which does not answer");
        Self { description: what, would_show: decides.into() }
    }
}

impl Claim {
    /// Creates a claim with the time of its first piece of evidence.
    pub(crate) fn new(text: String, evidence: Vec<Evidence>) -> Self {
        Self { at_ms: evidence.first().map_or(0, |e| e.at_ms), text, evidence }
    }
}

impl Explanation {
    /// Returns the account for an object with no recorded incident.
    pub(crate) fn nothing(what: &str) -> Self {
        let headline = format!("No incident is recorded for {what}.");
        Self { headline, ..Self::default() }
    }

    /// Sorts the timeline, removes repetitions from it and from the advice, and lists every unreachable host as missing evidence.
    pub(crate) fn finalise(&mut self, facts: &AccountFacts) {
        self.timeline.sort_by(|a, b| (a.at_ms, &a.text).cmp(&(b.at_ms, &b.text)));
        self.timeline.dedup();
        let mut given = BTreeSet::new();
        self.advice.retain(|advice| given.insert(advice.clone()));
        for host in facts.hosts.iter().filter(|host| host.events.is_none()) {
            let missing = MissingEvidence::host(&host.name, "what that host observed");
            // Skip a host that is already listed, because the existing entry says more precisely what its
            // records would show.
            if self.missing_evidence.iter().all(|known| known.description != missing.description) {
                self.missing_evidence.push(missing);
            }
        }
    }
}
