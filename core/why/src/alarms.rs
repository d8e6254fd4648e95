//! Adds an object's alarms and problems to its account.

use crate::answer::{Claim, Evidence, Explanation, Source, format_utc};
use crate::facts::{AccountFacts, Object};
use alloc::{format, string::String, vec::Vec};
use core::cmp::Reverse;
use holdfast_alarm::{Problem, Severity};

/// Maximum time between an alarm and an incident for the two to count as related.
const NEAR_MS: u64 = 600_000;
/// Maximum number of alarms in a timeline. A flapping link raises many alarms.
const MAX_LISTED: usize = 12;
/// Maximum number of open alarms in a headline.
const MAX_NAMED: usize = 2;

/// A current problem, or an earlier one that raised an alarm. Times are in Unix milliseconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KnownProblem {
    pub problem: Problem,
    /// The ID of its alarm. `None` if the problem is too new, or if no majority can record an alarm.
    pub alarm: Option<u64>,
    pub since_ms: u64,
    pub ended_ms: Option<u64>,
}

impl KnownProblem {
    pub(crate) fn claim(&self, facts: &AccountFacts) -> Claim {
        let host = facts.asked.0;
        let info = self.problem.code.entry();
        let text =
            self.alarm.map_or(format!("problem {}", info.word), |id| format!("alarm {id}, {}", info.word));
        let evidence =
            Evidence { host, host_name: facts.name(host), at_ms: self.since_ms, source: Source::Map, text };
        Claim::new(self.sentence(), [evidence].into())
    }

    /// Returns the advice, unless the problem is over.
    pub(crate) fn advice(&self) -> Option<String> {
        (self.ended_ms.is_none() && !self.problem.advice.is_empty()).then(|| self.problem.advice.clone())
    }

    fn sentence(&self) -> String {
        let summary = &self.problem.summary;
        match (self.ended_ms, self.alarm) {
            (Some(ended), _) => format!("Alarm until {}: {summary}.", format_utc(ended)),
            (None, Some(_)) => format!("Open alarm: {summary}."),
            (None, None) => format!("Current problem: {summary}."),
        }
    }
}

/// Lists the alarms near the incident, and those near the time that the user asked about. If the user asked about the
/// present of one object, the headline names the worst open ones, except those that it has `covered` already.
pub(crate) fn add(facts: &AccountFacts, account: &mut Explanation, covered: &[&KnownProblem]) {
    let times = [account.at_ms, Some(facts.moment_ms())];
    let is_near = |known: &&KnownProblem| {
        let until = known.ended_ms.unwrap_or(u64::MAX).saturating_add(NEAR_MS);
        times.iter().flatten().any(|at| (known.since_ms.saturating_sub(NEAR_MS)..=until).contains(at))
    };
    let mut near = Vec::from_iter(facts.problems.iter().rev().filter(is_near));
    near.sort_by_key(|known| (known.ended_ms.is_some(), Reverse(known.problem.severity)));
    account.timeline.extend(near.iter().take(MAX_LISTED).map(|known| known.claim(facts)));
    if facts.at_ms.is_some() || matches!(facts.object, Object::Cluster(_)) {
        return;
    }
    near.retain(|known| known.ended_ms.is_none() && known.problem.severity > Severity::Info);
    let count = near.len();
    near.retain(|known| !covered.contains(known));
    for known in near.iter().take(MAX_NAMED) {
        account.headline += &format!(" {}", known.sentence());
        account.advice.extend(known.advice());
    }
    if near.len() > MAX_NAMED {
        account.headline += &format!(" It has {count} problems in all.");
    }
}
