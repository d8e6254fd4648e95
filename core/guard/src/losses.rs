//! Decides when lost events become a finding. After a single loss, only the authors of a few changes are unknown.

use crate::{Condition, Fact, FindingCode, Fingerprint, Level};
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::vec::Vec;
use holdfast_types::{Duration, Time};

/// Time for which losses must recur to be a finding, and the longest pause between two of them.
const LASTING: Duration = Duration::from_secs(120);
const MAX_PAUSE: Duration = Duration::from_secs(70);
/// Time for which the guard still mentions a loss of events.
const MEMORY: Duration = Duration::from_secs(3600);

/// The things that a guard has missed, each with the first and the last time of the present series.
#[derive(Debug, Default)]
pub struct Losses(BTreeMap<&'static str, (Time, Time)>);

impl Losses {
    pub fn note(&mut self, now: Time, what: &'static str) {
        let series = self.0.get(what).filter(|(_, last)| now.since(*last) <= MAX_PAUSE);
        self.0.insert(what, (series.map_or(now, |(first, _)| *first), now));
    }

    /// Forgets the old losses, and returns them.
    pub fn forget_old(&mut self, now: Time) -> Vec<&'static str> {
        self.0.extract_if(.., |_, (_, last)| now.since(*last) >= MEMORY).map(|(what, _)| what).collect()
    }

    pub fn condition(&self, now: Time) -> Option<Condition> {
        let lasting = self
            .0
            .iter()
            .filter(|(_, (first, last))| last.since(*first) >= LASTING && now.since(*last) <= MAX_PAUSE);
        let lasting = Vec::from_iter(lasting.map(|(what, _)| *what));
        let text = format!("for minutes, the guard has failed to record {}", lasting.join(", and "));
        let fact =
            Fact::new(FindingCode::EventsLost, Fingerprint::of(&[text.as_bytes()]), Level::Warning, text);
        let remedy = "see the reason under \"Not checked\" in `holdfast guard check`";
        (!lasting.is_empty()).then(|| Condition::new("/", fact, remedy))
    }
}
