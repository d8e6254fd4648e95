//! Chooses the leads: the few lines that most likely hold the reason, and so open the report (docs/design/alarms.md#selection).
//!
//! A line's weight says how bad it sounds, and the loudest line is often only the last effect. The leads therefore prefer
//! the first complaint of a moment and its neighbours, and avoid saying the same twice.

use std::collections::BTreeSet;

use super::Selection;
use super::candidates::{Axis, Candidate, fact_weight};
use super::failure::Story;
use super::subjects::shares_subject;
use crate::model::Quote;
use crate::rules::Severity;

const MAX_LEADS: usize = 5;
/// A further lead must reach this share of the first one's promise.
const MIN_SHARE: f64 = 0.04;
/// Share of the promise that a line keeps if it also came on other days, or if it is of another moment.
const USUAL_SHARE: f64 = 0.25;
const OTHER_MOMENT_SHARE: f64 = 0.4;
/// Share of the promise that a line keeps if it says only that a unit has failed. The headline says that already.
const BARE_STOP_SHARE: f64 = 0.3;
/// Share of the promise that a line keeps if its cause was set aside.
const BYSTANDER_SHARE: f64 = 0.5;
/// Factor for the first complaint of a moment, and for the roots of the main cause.
const FIRST_FACTOR: f64 = 1.5;
const ROOT_FACTOR: f64 = 2.0;
/// Factor for the lines of a file that a person has put beside the logs.
const CHOSEN_FACTOR: f64 = 2.0;
/// Share of a lead's promise that the lines beside it gain, and those that name one of its devices, files or units.
const NEIGHBOUR_SHARE: f64 = 0.12;
/// A line with fewer words is mostly numbers, such as a register dump.
const MIN_WORDS: usize = 3;

/// A line that may become a lead.
struct Entry<'c, 'a> {
    line: &'c Candidate<'a>,
    quote: &'c Quote,
    words: BTreeSet<String>,
    /// The estimate of how much the line tells about the reason.
    promise: f64,
}

impl Selection<'_> {
    /// Returns the leads, the likeliest first. `lines` are those of the chosen moment, sorted by rank. `others` are the
    /// heaviest lines of other moments that may be the incident just as well. `failure` is the rank of the line that
    /// says what failed.
    pub(super) fn leads(
        &self,
        lines: &[(&Candidate<'_>, Quote)],
        others: &[(&Candidate<'_>, Quote)],
        story: &Story<'_>,
        failure: Option<usize>,
    ) -> Vec<Quote> {
        // A silence or a run of NUL bytes has no line that could be quoted.
        let own = lines.iter().filter(|(_, quote)| quote.has_text()).map(|(line, quote)| {
            let factor = if story.has_root(line) {
                ROOT_FACTOR
            } else {
                self.share_of_moment(line) * if story.has_bystander(line) { BYSTANDER_SHARE } else { 1.0 }
            };
            self.entry(line, quote, factor)
        });
        let others = others.iter().filter(|(line, quote)| quote.has_text() && self.is_complaint(line));
        let mut open = Vec::from_iter(
            own.chain(others.map(|(line, quote)| self.entry(line, quote, OTHER_MOMENT_SHARE))),
        );

        // A complaint that also came on other days is a lead only if it outweighs all new lines but orderly acts.
        let best_new = open
            .iter()
            .filter(|it| it.quote.history.is_none() && !it.quote.is_orderly())
            .map(|it| it.promise);
        let best_new = best_new.fold(0.0, f64::max);
        open.retain(|it| !it.quote.is_usual() || it.promise > best_new);

        // A failed unit's own last words come first.
        let best = open.iter().map(|it| it.promise).fold(0.0, f64::max);
        let last_words = self.last_words(lines, failure);
        if let Some(entry) = open.iter_mut().find(|it| Some(it.quote.rank) == last_words) {
            entry.promise = best.next_up();
        }

        let mut leads = Vec::<Entry<'_, '_>>::new();
        while leads.len() < MAX_LEADS
            && let Some(best) =
                (0..open.len()).rev().max_by(|a, b| open[*a].promise.total_cmp(&open[*b].promise))
            && open[best].promise > leads.first().map_or(0.0, |first| first.promise * MIN_SHARE)
        {
            let lead = open.remove(best);
            // Two rules may know the same line.
            open.retain(|entry| entry.quote.evidence != lead.quote.evidence);
            open.iter_mut().for_each(|entry| self.reconsider(entry, &lead, leads.is_empty()));
            leads.push(lead);
        }
        leads.into_iter().map(|lead| lead.quote.clone()).collect()
    }

    fn entry<'c, 'a>(&self, line: &'c Candidate<'a>, quote: &'c Quote, factor: f64) -> Entry<'c, 'a> {
        let words = quote.message.split(|c: char| !c.is_alphanumeric());
        let words = words.filter(|word| word.len() > 2 && word.chars().all(char::is_alphabetic));
        let words = BTreeSet::from_iter(words.map(str::to_lowercase));

        // A rule's weight measures the damage. Its line tells no more about the reason than another error does.
        let mut promise = match line.fact().map(|fact| (fact.severity, fact_weight(fact))) {
            Some((severity, full)) if full > 0.0 => {
                let level = match severity {
                    Severity::Info => 3.0,
                    Severity::Warning => 8.0,
                    Severity::Error | Severity::Critical => 11.0,
                };
                level * line.weight / full
            }
            _ => line.weight,
        };

        let is_of_unit = quote.unit().is_some() || line.speaker == "systemd";
        let is_bare_stop = self.reports_stop(line) && is_of_unit && quote.annotation.reason.is_none();
        for (applies, share) in [
            (quote.is_usual(), USUAL_SHARE),
            (is_bare_stop, BARE_STOP_SHARE),
            (line.fact().is_none() && words.len() < MIN_WORDS, 0.5),
            (line.is_chosen, CHOSEN_FACTOR),
            (self.is_first_complaint(line), FIRST_FACTOR),
        ] {
            promise *= if applies { share } else { 1.0 };
        }
        Entry { line, quote, words, promise: promise * factor }
    }

    /// Changes the promise of a line after `lead` was chosen. The context of the first lead gains, and repetitions lose.
    fn reconsider(&self, entry: &mut Entry<'_, '_>, lead: &Entry<'_, '_>, is_first: bool) {
        if is_first && entry.line.axis == lead.line.axis {
            let is_beside =
                entry.line.file == lead.line.file && entry.line.line().abs_diff(lead.line.line()) <= 1;
            let is_related = shares_subject(&self.input.book.annotator, lead.line, entry.line);
            let reasons = f64::from(u8::from(is_beside) + u8::from(is_related));
            entry.promise += reasons * NEIGHBOUR_SHARE * lead.promise * entry.line.weight.min(1.0);
        }

        let shared = entry.words.intersection(&lead.words).count() as f64;
        let likeness = shared / entry.words.len().max(1) as f64;
        let is_same_kind = entry.line.likeness() == lead.line.likeness();
        entry.promise *= if is_same_kind { 0.15 } else { 1.0 - 0.85 * likeness * likeness };
    }

    /// Returns the score of a line's moment as a share of the best score in its part of the report.
    fn share_of_moment(&self, line: &Candidate<'_>) -> f64 {
        let shares =
            self.choice.parts.iter().flat_map(|part| part.iter().map(|it| (it, it.score / part[0].score)));
        let mut own =
            shares.filter(|(moment, _)| moment.lines(&self.candidates).any(|it| std::ptr::eq(it, line)));
        let share = own.next().map_or(1.0, |(_, share)| share);

        // Nothing links the worst moment of the logs to the files that a person has put beside them.
        let has_chosen =
            self.choice.parts.first().is_some_and(|part| part[0].peak(&self.candidates).is_chosen);
        let is_asked = line.axis == Axis::Clock && self.input.window.at.is_some();
        let is_unlinked = has_chosen && !line.is_chosen && !is_asked && line.fact().is_none();
        share * if is_unlinked { OTHER_MOMENT_SHARE } else { 1.0 }
    }

    /// Returns true if no new complaint of its moment and file comes before this one.
    fn is_first_complaint(&self, line: &Candidate<'_>) -> bool {
        let mut moments = self.choice.parts.iter().flatten().map(|moment| moment.lines(&self.candidates));
        let Some(lines) = moments.find(|lines| lines.clone().any(|it| std::ptr::eq(it, line))) else {
            return false;
        };
        let mut earlier = lines.filter(|it| it.file == line.file && it.line() < line.line());
        self.is_complaint(line) && !earlier.any(|it| self.is_complaint(it) && self.history(it).is_none())
    }
}
