//! Reports lines that match no rule but contain error keywords or first appear around the incident.
//!
//! Lines with error keywords are shown verbatim, most severe first. Other lines are grouped by shape (their
//! text without digits). A shape is shown only if it first appears between ten minutes before and five
//! minutes after the incident starts. Shapes seen earlier count as routine messages. The Drain algorithm
//! clusters the lines into templates. These lines prove nothing and are never part of a causal chain.

use std::collections::BTreeMap;

use holdfast_evidence::civil::MICROS;
use holdfast_evidence::place::rotation;

use crate::facts::Proof;
use crate::model::{EvidenceOut, KeywordAlarm, NewLine};
use crate::resolve::Resolver;
use crate::rules::Severity;
use crate::scan::{FileReport, Shape};
use crate::window::Window;

/// Period before the start of the incident in which a previously unseen kind of line is reported.
const BEFORE: i64 = 600 * MICROS;
/// Period after the start of the incident in which a previously unseen kind of line is reported.
const AFTER: i64 = 300 * MICROS;
/// Minimum time that a log must cover before the incident. A shorter log cannot show that a kind of line is
/// new.
const HISTORY: i64 = 1800 * MICROS;
/// Maximum number of entries that `new_lines` and `alarms` each return.
const MAX_SHOWN: usize = 20;

/// A group of similar log lines from one host.
struct LineGroup<'a> {
    /// Path of the log without its rotation suffix. Only files of this log add to `count`, because other logs
    /// may contain the same lines.
    series: String,
    count: u64,
    first: Option<i64>,
    last: Option<i64>,
    shape: &'a Shape,
}

/// Returns the most severe lines in the window that contain error keywords but match no rule.
pub fn alarms(
    files: &[FileReport],
    settled: &Resolver,
    window: &Window,
    shown: impl Fn(&str, i64) -> String,
) -> Vec<KeywordAlarm> {
    let Ok(miner) = logdrain::Miner::builder().build() else { return Vec::new() };
    let mut kinds: BTreeMap<(Severity, String, u64), LineGroup> = BTreeMap::new();
    for (index, file) in files.iter().enumerate() {
        let (series, _) = rotation(&file.path);
        for (severity, shapes) in &file.alarms {
            let mut shapes: Vec<&Shape> = shapes.values().collect();
            shapes.sort_by(|a, b| a.first.place.cmp(&b.first.place));
            for shape in shapes {
                let host = settled.host_of(files, index, &shape.host);
                let at = |at| settled.instant(index, &host, at);
                let (first, last) = (at(shape.first.at), at(shape.last));
                if !window.overlaps(&host, first, last) {
                    continue;
                }
                let template = miner.add(message_of(&shape.first.text)).cluster_id;
                let kind = LineGroup { series: series.clone(), count: 0, first, last, shape };
                let kind = kinds.entry((*severity, host, template)).or_insert(kind);
                let before = if kind.series == series { kind.count } else { 0 };
                kind.count = kind.count.max(before + shape.count);
                kind.last = kind.last.max(last);
            }
        }
    }
    let mut worst: Vec<((Severity, String, u64), LineGroup)> = kinds.into_iter().collect();
    worst.sort_by(|((a, ..), x), ((b, ..), y)| {
        let place = x.shape.first.place.cmp(&y.shape.first.place);
        b.cmp(a).then(y.last.cmp(&x.last)).then(y.count.cmp(&x.count)).then(place)
    });
    let alarm = |((severity, host, _), kind): ((Severity, String, u64), LineGroup)| KeywordAlarm {
        severity,
        count: kind.count,
        first: kind.first.map(|m| shown(&host, m)),
        last: kind.last.map(|m| shown(&host, m)),
        evidence: evidence(Proof::from(&kind.shape.first)),
        host,
    };
    worst.into_iter().take(MAX_SHOWN).map(alarm).collect()
}

fn evidence(proof: Proof) -> EvidenceOut {
    EvidenceOut { file: proof.file, line: proof.line, offset: proof.offset, text: proof.text }
}

/// Returns the kinds of unmatched line that first appear around `incident`, the time when the incident
/// started.
pub fn new_lines(
    files: &[FileReport],
    settled: &Resolver,
    incident: Option<i64>,
    shown: impl Fn(&str, i64) -> String,
) -> Vec<NewLine> {
    let Some(incident) = incident else { return Vec::new() };
    let Ok(miner) = logdrain::Miner::builder().build() else { return Vec::new() };
    let mut found: BTreeMap<(String, u64), (u64, i64, Proof)> = BTreeMap::new();
    for (index, file) in files.iter().enumerate() {
        let host = &settled.file_host[index];
        let began = file.span.and_then(|(a, _)| settled.instant(index, host, a));
        if began.is_none_or(|b| incident - b < HISTORY) {
            continue;
        }
        let mut shapes: Vec<_> = file.shapes.values().collect();
        shapes.sort_by(|a, b| a.first.place.cmp(&b.first.place));
        for shape in shapes {
            let Some(at) = settled.instant(index, host, shape.first.at) else { continue };
            if at < incident - BEFORE || at > incident + AFTER {
                continue;
            }
            let message = message_of(&shape.first.text);
            let cluster = miner.add(message).cluster_id;
            let entry =
                found.entry((host.clone(), cluster)).or_insert_with(|| (0, at, Proof::from(&shape.first)));
            entry.0 += shape.count;
        }
    }
    let templates: BTreeMap<u64, String> =
        miner.clusters().iter().map(|c| (c.id(), c.template().to_owned())).collect();
    let mut out: Vec<(i64, NewLine)> = found
        .into_iter()
        .map(|((host, cluster), (count, at, proof))| {
            let line = NewLine {
                template: templates.get(&cluster).cloned().unwrap_or_default(),
                count,
                first: shown(&host, at),
                host,
                evidence: evidence(proof),
            };
            (at, line)
        })
        .collect();
    out.sort_by(|a, b| (a.0, &a.1.host, &a.1.template).cmp(&(b.0, &b.1.host, &b.1.template)));
    out.into_iter().map(|(_, l)| l).take(MAX_SHOWN).collect()
}

/// Returns the message without the line's header, so that timestamps do not affect the grouping of similar
/// lines.
fn message_of(line: &str) -> &str {
    match holdfast_evidence::parse_line(line.as_bytes()) {
        Some(record) => {
            let from = line.len() - record.message.len().min(line.len());
            line.get(from..).unwrap_or(line)
        }
        None => line,
    }
}
