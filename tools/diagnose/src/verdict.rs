//! Chooses the verdict of a report and words its headline.
//!
//! The first sentence says what failed, where and when, or that nothing is known to have failed (docs/design/alarms.md#selection).
//! "No sign of an incident" requires timestamped lines in the window, files that were read whole, and no line anywhere
//! that reports an error or repeats a warning.

use std::fmt::Display;

use holdfast_evidence::civil::MICROS;

use crate::causes::{Cause, main_cause, path_to_worst};
use crate::facts::Fact;
use crate::model::{Quote, Verdict};
use crate::report::lines::citation;
use crate::report::wrap::{COLUMNS, columns, truncate_words};
use crate::resolve::UNKNOWN_HOST;
use crate::rules::Severity;
use crate::selection::{Act, BEFORE, Quotes};
use crate::vocabulary::Vocabulary;
use crate::words::Localised;

/// Minimum width of the part of a line that a headline quotes, even if the headline then needs a second row.
const MIN_GIST_COLUMNS: usize = 32;
/// Maximum width of a quoted command or reason.
const QUOTE_COLUMNS: usize = 160;

/// The state of the evidence.
pub struct Findings<'a> {
    /// The facts of the moment.
    pub facts: &'a [Fact],
    pub quotes: &'a Quotes,
    pub words: &'a Vocabulary,
    /// Number of facts that `--since`, `--until` or `--host` exclude.
    pub excluded_facts: usize,
    /// Number of files that were not read whole.
    pub unread_files: u64,
    pub has_clock: bool,
    /// The first and last time in the logs, if the requested time lies outside them.
    pub missed_logs: Option<(String, String)>,
}

impl Findings<'_> {
    /// Returns the verdict and the headline. The strongest statement that holds wins: a cause, a program's own reason, a
    /// failure, or nothing new.
    pub fn verdict(&self, causes: &[Cause]) -> (Verdict, Localised) {
        if let Some(cause) = main_cause(causes) {
            // A break-in is a finding of its own, even if the failure is known only by its symptoms.
            let is_found = !cause.reason_unknown || causes.iter().any(|it| it.is_break_in);
            let verdict = if is_found { Verdict::CauseFound } else { Verdict::SomethingFailed };
            return (verdict, Localised::both(cause.title.clone(), cause.title_zh.clone()));
        }
        let Some(failure) = self.ranked(self.quotes.failure) else {
            return (Verdict::NothingNew, self.nothing_new_headline());
        };

        let reason = self.ranked(self.quotes.reason);
        let headline = match (
            reason.and_then(|line| Some((line, line.annotation.stated_reason.as_ref()?))),
            &failure.history,
        ) {
            (Some((line, reason)), _) if line.rank != failure.rank => Localised::new(
                "{what}; no cause is established, but {speaker} says “{reason}”",
                &[("speaker", &speaker(line)), ("reason", &truncate_words(reason, QUOTE_COLUMNS))],
            ),
            (_, Some(history)) => Localised::new("{what} ({history}); the cause is not established", &[])
                .with("history", history),
            _ => Localised::new("{what}; the cause is not established", &[]),
        };
        let verdict = if reason.is_some() { Verdict::ReasonGiven } else { Verdict::SomethingFailed };
        (verdict, self.describe(failure, headline))
    }

    /// Says what failed in a report that has a cause. `time` formats the start of a fact.
    pub fn outcome(&self, cause: &Cause, time: &dyn Fn(&Fact) -> Option<String>) -> Option<Localised> {
        worst_effect(cause, self.facts, time).or_else(|| {
            let line = self.ranked(self.quotes.failure.or(Some(1)))?;
            Some(self.describe(line, Localised::both("{what}".into(), "{what}".into())))
        })
    }

    fn ranked(&self, rank: Option<usize>) -> Option<&Quote> {
        self.quotes.lines.iter().find(|line| Some(line.rank) == rank)
    }

    /// Begins a sentence with the host and time of a line, and replaces `{what}` by what that line says.
    fn describe(&self, line: &Quote, sentence: Localised) -> Localised {
        let sentence = placed(&place(line), sentence);
        let room = COLUMNS.saturating_sub(columns(&sentence.en.replace("{what}", ".")));

        let what = match (&line.title, line.unit()) {
            (Some(title), _) => {
                // A long title explains itself after a colon. A single word before the colon is only a label.
                let statement = title.en.split_once(": ").map(|(statement, _)| statement);
                match statement.filter(|it| columns(&title.en) > room && it.contains(' ')) {
                    Some(en) => Localised::both(en.into(), title.zh.split('：').next().unwrap_or(en).into()),
                    None => title.clone(),
                }
            }
            (None, Some(unit)) if self.words.reports_stop(&line.message) => {
                Localised::new("{unit} failed", &[("unit", &unit)])
            }
            (None, _) => {
                let words = match &*line.speaker {
                    "" => Localised::both("“{gist}”".into(), "“{gist}”".into()),
                    speaker => Localised::new("{speaker} reports “{gist}”", &[("speaker", &speaker)]),
                };
                let room = room.saturating_sub(columns(&words.en.replace("{gist}", "")));
                let gist = self.gist(line.message.trim(), room.max(MIN_GIST_COLUMNS));
                words.with("gist", &Localised::both(gist.clone(), gist))
            }
        };
        sentence.with("what", &what)
    }

    /// Returns at most `room` columns of a message, in whole words. The part has the worst keyword, and begins with the
    /// message or with a clause if it can.
    fn gist(&self, message: &str, room: usize) -> String {
        let all = Vec::from_iter(message.split_whitespace());
        let whole = all.join(" ");
        if columns(&whole) <= room {
            return whole;
        }

        // Times, levels and process IDs at the start tell nothing.
        let is_label =
            |word: &str| !word.contains(char::is_alphabetic) || word.starts_with('[') && word.ends_with(']');
        let text = all[all.iter().position(|word| !is_label(word)).unwrap_or(0)..].join(" ");

        let keyword = self.words.worst_keyword(&text).unwrap_or(0);
        let ends = [": ", "] ", "|", ", "].map(|end| text[..keyword].rfind(end).map(|at| at + end.len()));
        let clause = ends.into_iter().flatten().max().unwrap_or(0);
        let mut words = text[clause..keyword].match_indices(' ').map(|(at, _)| clause + at + 1);
        let has_end = |start: &usize| columns(&text[*start..]) + "...".len() <= room;
        let has_keyword = |start: &usize| keyword - start <= room / 2;
        let start = [0, clause].into_iter().find(|start| has_end(start) || has_keyword(start));
        let start = start.or(words.clone().find(has_end)).or(words.find(has_keyword)).unwrap_or(keyword);

        let mark = if text.len() - start < whole.len() { "..." } else { "" };
        format!("{mark}{}", truncate_words(&text[start..], room - mark.len()))
    }

    /// Returns the headline for a moment in which no line shows a new failure.
    fn nothing_new_headline(&self) -> Localised {
        let Quotes { lines, leads, other_moments, recurring, .. } = self.quotes;
        if let Some((a, b)) = &self.missed_logs {
            return Localised::new(
                "no log line lies in that time: the logs reach from {a} to {b}",
                &[("a", a), ("b", b)],
            );
        }

        // A real fault may leave no more than this, so the headline must not sound like an all-clear.
        if let Some(line) = &self.quotes.suspect {
            let fields = [("speaker", &speaker(line) as &dyn Display)];
            let headline = if line.severity >= Severity::Error {
                Localised::new(
                    "No failure is proven and no cause is established, but {speaker} has a new error ({place})",
                    &fields,
                )
            } else {
                Localised::new(
                    "No failure is proven and no cause is established, but {speaker} has a new warning ({place})",
                    &fields,
                )
            };
            return headline.with("place", &place(line));
        }

        let has_trouble =
            other_moments.iter().flat_map(|moment| &moment.lines).any(|line| line.severity > Severity::Info);
        match leads.iter().find(|lead| !lead.is_orderly()).or(lines.first()) {
            Some(line @ Quote { history: Some(history), .. }) => Localised::new(
                "Nothing new failed, and no cause is established. The complaint of {place} came {history}",
                &[],
            )
            .with("history", history)
            .with("place", &place(line)),
            Some(line) => Localised::new(
                "Nothing is known to have failed, and no cause is established. Most unusual: {place}",
                &[],
            )
            .with("place", &place(line)),
            None if has_trouble => Localised::new(
                "No line shows a failure at this time, but lines at other moments report trouble",
                &[],
            ),
            None if !recurring.is_empty() => {
                Localised::new("Nothing new failed, but complaints repeat throughout the logs", &[])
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
}

fn speaker(line: &Quote) -> &str {
    if line.speaker.is_empty() { line.evidence.file_name() } else { &line.speaker }
}

/// Returns the host and time of a line. Its file and number stand in for a time that is unknown.
fn place(line: &Quote) -> Localised {
    let when = match (&line.at, line.uptime_seconds) {
        (Some(at), _) => Localised::both(day_and_time(at), day_and_time(at)),
        (None, Some(seconds)) => Localised::new("{s} s after the boot", &[("s", &seconds)]),
        (None, None) => Localised::both(citation(line), citation(line)),
    };
    on_host(&line.host, when)
}

/// Puts the name of a host before a time, if the name is known.
fn on_host(host: &str, when: Localised) -> Localised {
    if ["", UNKNOWN_HOST, "cluster"].contains(&host) {
        return when;
    }
    Localised::both(format!("{host}, {}", when.en), format!("{host}，{}", when.zh))
}

fn placed(place: &Localised, text: Localised) -> Localised {
    Localised::both(format!("{}: {}", place.en, text.en), format!("{}：{}", place.zh, text.zh))
}

/// Returns `2016-01-07 18:14:49` for `2016-01-07T18:14:49+08:00`.
fn day_and_time(at: &str) -> String {
    at.get(..19).unwrap_or(at).replace('T', " ")
}

/// Warns that the failure in the headline may be another one than the operator has seen.
pub fn doubt() -> Localised {
    Localised::new("Only one line reports a failure at this time, and it may be unrelated to yours", &[])
}

/// Mentions a deliberate act that came just before the trouble.
pub fn act(Act { quote, seconds }: &Act) -> Localised {
    let command = quote.message.split_once("COMMAND=").map_or(&*quote.message, |(_, command)| command);
    Localised::new(
        "Seen {s} s earlier, a deliberate act ({place}): “{command}”",
        &[
            ("s", seconds),
            ("place", &citation(quote)),
            ("command", &truncate_words(command.trim(), QUOTE_COLUMNS)),
        ],
    )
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

/// Says what the worst effect of a cause was, and how long after the first dated step it came. Returns `None` unless that
/// effect is critical.
fn worst_effect(cause: &Cause, facts: &[Fact], time: &dyn Fn(&Fact) -> Option<String>) -> Option<Localised> {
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
    let at = day_and_time(&time(last)?);
    let host = if last.title.contains(&last.host) { "" } else { &last.host };
    let place = on_host(host, Localised::both(at.clone(), at));

    // The two titles differ by language, so each language's template is filled separately.
    let words = Localised::new("{effect}, {s} s after {sign}", &[("s", &seconds)]);
    let fill = |text: &str, effect: &str, sign: &str| {
        let (before, rest) = text.split_once("{effect}")?;
        let (between, after) = rest.split_once("{sign}")?;
        Some(format!("{before}{effect}{between}{sign}{after}"))
    };
    let text = Localised::both(
        fill(&words.en, &last.title, &first.title)?,
        fill(&words.zh, &last.title_zh, &first.title_zh)?,
    );
    Some(placed(&place, text))
}
