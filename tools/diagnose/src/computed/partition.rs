//! Tells a failed network from failed hosts: two hosts that declare each other dead were both running.

use std::collections::BTreeMap;

use holdfast_evidence::civil::MICROS;

use super::Draft;
use crate::facts::Fact;
use crate::rules::{FactRole, Severity};
use crate::words::Localised;

/// Maximum time between two hosts' declarations that the other is dead. With a longer gap, they may have failed in
/// turn.
const MUTUAL_WITHIN: i64 = 2 * MICROS;
/// Pairs of hosts that lose each other within this time belong to one failure.
const SAME_FAILURE: i64 = 60 * MICROS;

/// Returns one fact for each time that Holdfast hosts lost each other.
pub fn find(facts: &[Fact]) -> Vec<Fact> {
    let deaths = facts.iter().filter(|fact| fact.rule == "holdfast.host-dead");
    let deaths =
        BTreeMap::from_iter(deaths.filter_map(|fact| {
            Some(((fact.fields.get("by")?, fact.fields.get("host")?, fact.start?), fact))
        }));

    // Pair each declaration that `b` is dead by `a` with the opposite declaration shortly after it.
    let mut pairs = Vec::from_iter(deaths.iter().filter_map(|(&(a, b, at), first)| {
        let (_, second) = deaths.range((b, a, at)..=(b, a, at.saturating_add(MUTUAL_WITHIN))).next()?;
        (a != b).then_some((at, [a, b], [*first, *second]))
    }));
    pairs.sort_by_key(|(at, ..)| *at);
    pairs.dedup_by(|(later, ..), (earlier, ..)| *later - *earlier <= SAME_FAILURE);

    let drafts = pairs.into_iter().map(|(at, [a, b], both)| Draft {
        rule: "holdfast.partition",
        host: &both[0].host,
        start: Some(at),
        end: both[1].start,
        severity: Severity::Error,
        role: FactRole::Trigger,
        title: Localised::new("hosts {a} and {b} both ran, and lost each other", &[("a", a), ("b", b)]),
        evidence: both.map(|fact| fact.evidence[0].clone()).into(),
        fields: BTreeMap::new(),
    });
    drafts.map(Draft::fact).collect()
}
