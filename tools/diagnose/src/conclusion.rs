//! Puts the conclusion of `holdfast why` at the top of a report (docs/design/alarms.md#why).
//!
//! A daemon has drawn the conclusion from events, alarms and flight recorders. It replaces what the rules make of
//! Holdfast's own lines. The causes in other logs stay, because they may say what lies behind it.

use std::collections::BTreeSet;
use std::path::Path;

use holdfast_evidence::text::printable;
use holdfast_why::Explanation;
use serde_json::Value;

use crate::facts::id_matches;
use crate::model::{RecommendationOut, Report, Verdict};
use crate::rules::Severity;
use crate::words::Localised;

/// A cause in other logs counts as a newer incident if it begins more than this long after the cluster's incident.
const NEWER_MS: u64 = 15 * 60_000;

/// Reads a conclusion, and escapes its control characters. Its texts may quote a kernel or a QEMU.
pub fn read(path: &Path) -> std::io::Result<Explanation> {
    fn escape(value: &mut Value) {
        match value {
            Value::String(text) => *text = printable(text.as_bytes(), text.len()),
            Value::Array(items) => items.iter_mut().for_each(escape),
            Value::Object(fields) => fields.values_mut().for_each(escape),
            _ => {}
        }
    }
    let mut value = serde_json::from_slice(&std::fs::read(path)?)?;
    escape(&mut value);
    Ok(serde_json::from_value(value)?)
}

/// Makes the conclusion the report's headline, if it has an incident and the other logs explain no newer one.
///
/// The conclusion is the cluster's own explanation, as `holdfast why` gives it. It replaces what the report derived from
/// Holdfast's logs.
pub fn lead_with(report: &mut Report, conclusion: Explanation) {
    let Some(at_ms) = conclusion.at_ms else { return excuse_absences(report) };

    let holdfast_facts = report.facts.iter().filter(|fact| id_matches("holdfast.*", &fact.rule));
    let holdfast_facts = BTreeSet::from_iter(holdfast_facts.map(|fact| &fact.id));
    let are_from_holdfast =
        |facts: &[String]| !facts.is_empty() && facts.iter().all(|id| holdfast_facts.contains(id));
    let summary = &mut report.summary;
    let headline = conclusion.headline.trim_end_matches('.').to_owned();

    // If the other logs show a newer incident, that one keeps the headline, and the conclusion becomes context.
    let other =
        report.causes.iter().find(|it| Some(it.rank) == summary.main_cause && !are_from_holdfast(&it.roots));
    let roots = report.facts.iter().filter(|fact| other.is_some_and(|cause| cause.roots.contains(&fact.id)));
    let began_ms = roots.filter_map(|fact| u64::try_from(fact.start_micros? / 1000).ok()).min();
    if began_ms > Some(at_ms.saturating_add(NEWER_MS)) {
        return summary.context.insert(0, Localised::both(headline.clone(), headline));
    }

    summary.verdict = match conclusion.verdict {
        holdfast_why::Verdict::NothingConclusive => Verdict::SomethingFailed,
        holdfast_why::Verdict::CauseFound => Verdict::CauseFound,
    };
    summary.headline = headline;
    summary.headline_zh = summary.headline.clone();
    summary.main_cause = None;
    summary.outcome = None;

    // The conclusion replaces all that was derived from Holdfast's own facts alone.
    report.causes.retain(|cause| !are_from_holdfast(&cause.roots));
    report.causes.iter_mut().zip(1..).for_each(|(cause, rank)| cause.rank = rank);
    report.contradictions.retain(|doubt| !are_from_holdfast(&doubt.facts));
    report.missing_evidence.retain(|missing| !are_from_holdfast(&missing.facts));
    report.recommendations.retain(|advice| !are_from_holdfast(&advice.facts));

    let advice = conclusion.advice.iter().map(|text| RecommendationOut {
        urgency: Localised::new("now", &[]),
        owner: Localised::new("storage", &[]),
        text: Localised::both(text.clone(), text.clone()),
        cause: "conclusion".into(),
        facts: Vec::new(),
    });
    report.recommendations.splice(..0, advice);
    report.conclusion = Some(conclusion);
}

/// Replaces "something failed" if the only errors say that a host was not heard, and the cluster knows no fault.
fn excuse_absences(report: &mut Report) {
    let is_absence =
        |id: &String| report.facts.iter().any(|it| it.id == *id && it.rule == "holdfast.host-dead");
    let mut errors = report.lines.iter().filter(|line| line.severity >= Severity::Error).peekable();
    let has_only_absences =
        errors.peek().is_some() && errors.all(|line| line.fact.as_ref().is_some_and(is_absence));
    let is_open = report.summary.verdict == Verdict::SomethingFailed && report.summary.main_cause.is_none();
    if has_only_absences && is_open {
        let text = Localised::new(
            "The cluster knows no fault at the asked time, by default the last day. An orderly stop also silences a host",
            &[],
        );
        report.summary.headline = text.en;
        report.summary.headline_zh = text.zh;
    }
}
