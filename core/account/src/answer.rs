//! The account: the conclusion first, then what happened in order, why, what does not fit, and what would decide more.

use crate::facts::{AccountFacts, Event};
use alloc::{format, string::String, vec, vec::Vec};
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;

/// See the module's text. The names are those that the report of `holdfast diagnose` has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Account {
    /// Whether the cause is known.
    pub verdict: Verdict,
    /// The conclusion.
    pub headline: String,
    /// When that happened which it is about.
    pub at_ms: Option<u64>,
    /// What happened, in order.
    pub timeline: Vec<Claim>,
    /// Why.
    pub causes: Vec<Claim>,
    /// What does not fit.
    pub contradictions: Vec<Claim>,
    /// What would decide what is open.
    pub missing_evidence: Vec<Missing>,
}

/// Whether a cause is known.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    /// It is.
    CauseFound,
    /// The evidence decides nothing.
    #[default]
    NothingConclusive,
}

/// A sentence, and what carries it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Claim {
    /// When it became so.
    pub at_ms: u64,
    /// The sentence.
    pub text: String,
    /// What carries it.
    pub evidence: Vec<Evidence>,
}

/// What a host has on record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Evidence {
    /// Whose record it is.
    pub node: u16,
    /// When, by that host's clock.
    pub at_ms: u64,
    /// Where it stands.
    pub source: Source,
    /// What it says.
    pub text: String,
}

/// Where evidence stands.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Source {
    /// In the event log.
    #[default]
    Event,
    /// In the flight recorder.
    Recorder,
    /// In the messages of the kernel that the flight recorder kept.
    Kernel,
    /// In the cluster's map.
    Map,
}

/// Evidence that there is not.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Missing {
    /// Which.
    pub what: String,
    /// What it would decide.
    pub decides: String,
}

/// A time as people read it.
pub fn format_utc(ms: u64) -> String {
    let time = i64::try_from(ms / 1000).ok().and_then(|s| OffsetDateTime::from_unix_timestamp(s).ok());
    let Some(time) = time else { return format!("{ms} ms after 1970") };
    let (date, (hour, minute, second)) = (time.date(), time.to_hms());
    let (year, month, day) = date.to_calendar_date();
    format!("{year}-{:02}-{day:02} {hour:02}:{minute:02}:{second:02} UTC", u8::from(month))
}

impl Missing {
    /// The record of a host that does not answer.
    pub(crate) fn host(node: u16, decides: &str) -> Self {
        let what = format!("the event log and the flight recorder of node {node}, which does not answer");
        Self { what, decides: decides.into() }
    }
}

impl Claim {
    /// A claim that evidence carries, from the first of it on.
    pub(crate) fn new(text: String, evidence: Vec<Evidence>) -> Self {
        Self { at_ms: evidence.first().map_or(0, |e| e.at_ms), text, evidence }
    }

    /// An event, in its own words.
    pub(crate) fn from_event(event: &Event) -> Self {
        Self::new(event.what.clone(), vec![event.evidence()])
    }
}

impl Account {
    /// What is said where nothing is on record.
    pub(crate) fn nothing(what: &str) -> Self {
        let headline = format!("Nothing is on record that happened to {what}.");
        Self { headline, ..Self::default() }
    }

    /// The timeline in order, each claim once, and every host that did not answer named.
    pub(crate) fn finalise(&mut self, facts: &AccountFacts) {
        self.timeline.sort_by(|a, b| (a.at_ms, &a.text).cmp(&(b.at_ms, &b.text)));
        self.timeline.dedup();
        for host in facts.hosts.iter().filter(|host| host.events.is_none()) {
            let missing = Missing::host(host.node, "what it saw itself");
            // What it would decide may have been said already.
            if self.missing_evidence.iter().all(|known| known.what != missing.what) {
                self.missing_evidence.push(missing);
            }
        }
    }
}
