//! Chooses the verdict of a report and words its headline.
//!
//! "No sign of an incident" requires timestamped lines in the window, files that were read whole, and no line anywhere
//! that reports an error or repeats a warning.

use holdfast_evidence::civil::MICROS;

use crate::causes::{Cause, path_to_worst};
use crate::facts::Fact;
use crate::missing_evidence::{is_warning_sign, needs_explanation};
use crate::model::Verdict;
use crate::rules::Severity;
use crate::selection::{BEFORE, Quotes};
use crate::words::Localised;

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
    /// Returns the verdict and headline for a report without a main cause. The strongest statement that holds wins: a
    /// program's own reason, repeating complaints, errors, warnings, or nothing new.
    pub fn verdict(&self) -> (Verdict, Localised) {
        let Quotes { lines, is_incident, .. } = self.quotes;
        // A usual error beside a new warning does not make that warning a failure.
        let worst = lines
            .iter()
            .filter(|line| line.history.is_none() || line.rank == 1)
            .map(|line| line.severity)
            .max()
            .unwrap_or(Severity::Info);
        let has_failed =
            worst >= Severity::Error || self.facts.iter().any(|f| needs_explanation(f.severity, f.role));
        let has_warned =
            worst == Severity::Warning || self.facts.iter().any(|f| is_warning_sign(f.severity, f.role));

        let ranked = |rank| lines.iter().find(|line| line.rank == rank);
        if let Some(line) = self.quotes.reason.and_then(ranked) {
            let speaker = if line.speaker.is_empty() { line.evidence.file_name() } else { &line.speaker };
            let headline = Localised::new(
                "No cause is established. The reason that {speaker} gives: “{reason}”",
                &[("speaker", &speaker), ("reason", &line.message.trim())],
            );
            return (Verdict::ReasonGiven, headline);
        }

        if let Some(history) = self.shared_history() {
            let headline = Localised::new(
                "No cause is established. The complaints here repeat: the heaviest came {history}",
                &[],
            );
            return (Verdict::SomethingFailed, headline.with("history", history));
        }

        let headline = if has_failed && !is_incident {
            Localised::new(
                "New lines report errors, which may be harmless. No cause is established; --at narrows the search",
                &[],
            )
        } else if has_failed {
            Localised::new("Something failed. No cause is established; read the lines below", &[])
        } else if has_warned {
            Localised::new("There are signs of trouble. No cause is established; read the lines below", &[])
        } else {
            return (Verdict::NothingNew, self.nothing_new_headline());
        };
        (Verdict::SomethingFailed, headline)
    }

    /// Returns the headline for a moment in which no new line reports trouble.
    fn nothing_new_headline(&self) -> Localised {
        let Quotes { lines, other_moments, recurring, .. } = self.quotes;
        let has_trouble =
            other_moments.iter().flat_map(|moment| &moment.lines).any(|line| line.severity > Severity::Info);

        match &self.missed_logs {
            Some((a, b)) => Localised::new(
                "no log line lies in that time: the logs reach from {a} to {b}",
                &[("a", a), ("b", b)],
            ),
            None if has_trouble => Localised::new(
                "No new line reports trouble at this time, but lines at other moments do. No cause is established",
                &[],
            ),
            None if !lines.is_empty() => {
                Localised::new("No cause is established, and no new line has a word of error", &[])
            }
            None if !recurring.is_empty() => {
                Localised::new("Nothing is new, but complaints repeat throughout the logs", &[])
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
        }
    }

    /// Returns the history of the heaviest complaint, if every complaint of the moment also occurred on other days.
    fn shared_history(&self) -> Option<&Localised> {
        let mut complaints = self.quotes.lines.iter().filter(|line| line.severity > Severity::Info);
        let heaviest = complaints.clone().min_by_key(|line| line.rank)?;
        heaviest.history.as_ref().filter(|_| complaints.all(|line| line.history.is_some()))
    }
}

/// Mentions a cause that was set aside, with its distance from the heaviest line.
pub fn context(cause: &Cause, facts: &[Fact], quotes: &Quotes) -> Localised {
    let start = cause.roots.iter().filter_map(|root| facts[*root].start).max();
    let heaviest = quotes.lines.iter().find(|line| line.rank == 1).and_then(|line| line.micros);
    let words = match start.zip(heaviest).map(|(start, heaviest)| (heaviest - start) / (60 * MICROS)) {
        Some(n @ 2..) => {
            Localised::new("Seen {n} minutes earlier, but not shown to be the cause: {title}", &[("n", &n)])
        }
        _ => Localised::new("Seen, but not shown to be the cause: {title}", &[]),
    };
    words.with("title", &Localised::both(cause.title.clone(), cause.title_zh.clone()))
}

/// Says what the worst effect of a cause was, and how long after the first dated step it came.
pub fn outcome(cause: &Cause, facts: &[Fact]) -> Option<Localised> {
    let path = path_to_worst(cause, facts);
    let steps = Vec::from_iter(
        path.iter().map(|(fact, _)| &facts[*fact]).filter(|fact| !fact.standing && fact.start.is_some()),
    );
    let [step, .., last] = steps[..] else { return None };

    // Measure from the earliest root near the first step, because the chain does not record whether one root has led to
    // another.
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

    // The two titles differ by language, so each language's template is filled separately.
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
