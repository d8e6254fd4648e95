//! Chooses the verdict of a report and words its headline.
//!
//! "No sign of an incident" requires timestamped lines in the window, files that were read whole, and no line anywhere
//! that reports an error.

use holdfast_evidence::civil::MICROS;

use crate::causes::{Cause, path_to_worst};
use crate::facts::Fact;
use crate::missing_evidence::{is_warning_sign, needs_explanation};
use crate::model::{Quote, Verdict};
use crate::rules::Severity;
use crate::selection::{BEFORE, Quotes};
use crate::words::Localised;

/// A reason is offered only from this many of the most important lines.
const REASON_RANKS: usize = 3;
/// A reason in a mere warning counts only if an error follows within this time.
const REASON_WITHIN: i64 = 60 * MICROS;

/// The state of the evidence, for a report without a cause.
pub struct Findings<'a> {
    /// The facts of the moment.
    pub facts: &'a [Fact],
    pub quotes: &'a Quotes,
    /// Number of facts that `--since`, `--until` or `--host` exclude.
    pub excluded_facts: usize,
    /// Number of files that were not read whole.
    pub unread_files: u64,
    pub has_clock: bool,
    /// The first and last time in the logs, if the requested time lies outside them.
    pub missed_logs: Option<(String, String)>,
}

impl Findings<'_> {
    pub fn verdict(&self) -> (Verdict, Localised) {
        let Quotes { lines, is_incident, other_moments, recurring, .. } = self.quotes;
        let worst = lines.iter().map(|line| line.severity).max().unwrap_or(Severity::Info);
        let has_failed =
            worst >= Severity::Error || self.facts.iter().any(|f| needs_explanation(f.severity, f.role));
        let has_warned =
            worst == Severity::Warning || self.facts.iter().any(|f| is_warning_sign(f.severity, f.role));
        if let Some((line, reason)) = self.reason().filter(|_| *is_incident) {
            let speaker = if line.speaker.is_empty() { line.evidence.file_name() } else { &line.speaker };
            let fields: [(&str, &dyn std::fmt::Display); 2] = [("speaker", &speaker), ("reason", &reason)];
            return (
                Verdict::ReasonGiven,
                Localised::new(
                    "No cause is established. The reason that {speaker} gives: “{reason}”",
                    &fields,
                ),
            );
        } else if has_failed && !is_incident {
            return (
                Verdict::SomethingFailed,
                Localised::new(
                    "New lines report errors, which may be harmless. No cause is established; --at narrows the search",
                    &[],
                ),
            );
        } else if has_failed {
            return (
                Verdict::SomethingFailed,
                Localised::new("Something failed. No cause is established; read the lines below", &[]),
            );
        } else if has_warned {
            return (
                Verdict::SomethingFailed,
                Localised::new(
                    "There are signs of trouble. No cause is established; read the lines below",
                    &[],
                ),
            );
        }
        let has_trouble =
            other_moments.iter().flat_map(|moment| &moment.lines).any(|line| line.severity > Severity::Info);
        let headline = match &self.missed_logs {
            Some((a, b)) => Localised::new(
                "no log line lies in that time: the logs reach from {a} to {b}",
                &[("a", a), ("b", b)],
            ),
            None if has_trouble => {
                Localised::new("No new line reports trouble at this time, but lines at other moments do", &[])
            }
            None if !lines.is_empty() => {
                Localised::new("No cause is established, and no new line has a word of error", &[])
            }
            None if !recurring.is_empty() => {
                Localised::new("Nothing is new, but errors occur throughout the logs", &[])
            }
            None if !self.has_clock => Localised::new(
                "no line of this input has a time that can be read: nothing can be said about an incident",
                &[],
            ),
            None if self.excluded_facts > 0 => Localised::new(
                "no fact in what was asked for; {n} lie outside it",
                &[("n", &self.excluded_facts)],
            ),
            None if self.unread_files > 0 => Localised::new(
                "no sign of an incident in what could be read; {n} files could not, or not whole",
                &[("n", &self.unread_files)],
            ),
            None => Localised::new("no sign of an incident in this evidence", &[]),
        };
        (Verdict::NothingNew, headline)
    }

    /// Returns the most important line that states a reason for a failure, with that reason.
    fn reason(&self) -> Option<(&Quote, &String)> {
        let lines = &self.quotes.lines;
        let is_failure = |line: &Quote| {
            let follows = |error: &Quote| match (line.micros, error.micros) {
                (Some(reason), Some(failure)) => (0..=REASON_WITHIN).contains(&(failure - reason)),
                _ => error.evidence.file == line.evidence.file,
            };
            line.severity > Severity::Info
                && lines.iter().any(|error| error.severity >= Severity::Error && follows(error))
        };
        let stated = lines.iter().filter_map(|line| Some((line, line.annotation.stated_reason.as_ref()?)));
        let first = lines.iter().find(|line| line.rank == 1)?;
        let is_leading = |line: &Quote| line.rank <= REASON_RANKS && line.at.is_some() == first.at.is_some();
        stated.filter(|(line, _)| is_leading(line) && is_failure(line)).min_by_key(|(line, _)| line.rank)
    }
}

/// Says what the worst effect of a cause was, and how long after the first dated step it came.
pub fn outcome(cause: &Cause, facts: &[Fact]) -> Option<Localised> {
    let path = path_to_worst(cause, facts);
    let steps = Vec::from_iter(
        path.iter().map(|(fact, _)| &facts[*fact]).filter(|fact| !fact.standing && fact.start.is_some()),
    );
    let [step, .., last] = steps[..] else { return None };
    // The chain does not record whether a root cause has led to another.
    let is_near = |root: &&Fact| {
        !root.standing && root.start.zip(step.start).is_some_and(|(root, step)| step - root <= BEFORE)
    };
    let first = cause
        .roots
        .iter()
        .map(|root| &facts[*root])
        .filter(is_near)
        .chain([step])
        .min_by_key(|fact| fact.start)?;
    if last.severity < Severity::Critical {
        return None;
    }
    let seconds = ((last.start? - first.start?).max(0) + MICROS / 2) / MICROS;
    let place = if last.title.contains(&last.host) || last.host == "cluster" {
        String::new()
    } else {
        format!("{}: ", last.host)
    };
    let words = Localised::new("{effect}, {s} s after {sign}", &[("s", &seconds)]);
    let fill = |text: &str, effect: &str, sign: &str| {
        let (before, rest) = text.split_once("{effect}")?;
        let (between, after) = rest.split_once("{sign}")?;
        Some(format!("{place}{before}{effect}{between}{sign}{after}"))
    };
    Some(Localised::both(
        fill(&words.en, &last.title, &first.title)?,
        fill(&words.zh, &last.title_zh, &first.title_zh)?,
    ))
}
