//! Finds the line that says what failed, and the deliberate act that came just before it.

use holdfast_evidence::civil::MICROS;

use super::Selection;
use super::candidates::{Axis, Candidate};
use super::relevance::{CRASH_TIME, is_near, precedes};
use super::subjects::{is_about, program};
use crate::causes::Cause;
use crate::facts::Fact;
use crate::missing_evidence::{is_warning_sign, needs_explanation};
use crate::model::Quote;
use crate::rules::{FactRole, Severity};

/// Maximum time from a deliberate act to the first complaint that it may have caused.
const ACT_WITHIN: i64 = 300 * MICROS;

/// The strength with which a line shows that something has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Sign {
    /// A plain line, or a complaint of the sort that healthy hosts log too.
    None,
    /// The line belongs to a cause that was set aside, because it does not explain other lines.
    Bystander,
    /// A new complaint that is grave, or that the operator has pointed at.
    Complaint,
    /// A rule knows the line as trouble, or the kernel has given something up.
    Fault,
    /// A program or unit has stopped.
    Stop,
    /// A rule knows the line as damage that users feel.
    Damage,
}

/// The causes of a report, for finding the part that a line plays in them.
pub(super) struct Story<'s> {
    pub main: Option<&'s Cause>,
    pub aside: &'s [Cause],
    /// The facts to which the indices in the causes refer.
    pub facts: &'s [Fact],
}

impl Story<'_> {
    pub fn has_root(&self, line: &Candidate<'_>) -> bool {
        self.main.is_some_and(|cause| self.is_among(&cause.roots, line))
    }

    fn has_effect(&self, line: &Candidate<'_>) -> bool {
        self.main.is_some_and(|cause| self.is_among(&cause.explains, line))
    }

    /// Returns true for a line of a cause that was set aside. A crash that follows another fault is still the failure.
    pub fn has_bystander(&self, line: &Candidate<'_>) -> bool {
        let mut unrelated = self.aside.iter().filter(|cause| !cause.may_be_effect);
        unrelated.any(|cause| self.is_among(&cause.roots, line) || self.is_among(&cause.explains, line))
    }

    fn is_among(&self, facts: &[usize], line: &Candidate<'_>) -> bool {
        line.fact().is_some_and(|fact| facts.iter().any(|index| self.facts[*index].id == fact.id))
    }
}

/// A command or task that somebody started before the trouble.
pub struct Act {
    pub quote: Quote,
    /// Seconds from the act to the first complaint.
    pub seconds: i64,
}

impl<'a> Selection<'a> {
    /// Returns the rank of the line that says best what has failed, or `None` if no line shows a failure. `lines` are
    /// sorted by rank.
    pub(super) fn failure(&self, lines: &[(&Candidate<'_>, Quote)], story: &Story<'_>) -> Option<usize> {
        let signs =
            Vec::from_iter(lines.iter().map(|(line, quote)| (self.sign(line, quote, story), *line, quote)));
        let first_above = |least| signs.iter().find(|(sign, ..)| *sign > least);
        let (_, top, _) = first_above(Sign::Bystander).or(first_above(Sign::None))?;

        // A worse line speaks for the heaviest one only if the two belong together.
        let belongs =
            |line: &Candidate<'_>| is_near(line, top) || story.has_root(line) || story.has_effect(line);
        let related = signs.iter().rev().filter(|(_, line, _)| belongs(line));
        related.max_by_key(|(sign, ..)| *sign).map(|(.., quote)| quote.rank)
    }

    /// Returns true if a single complaint is the only sign of a failure at the time that the operator has given. A healthy
    /// host logs such a line at any time, so it need not be what the operator has seen.
    pub(super) fn may_be_chance(&self, lines: &[(&Candidate<'_>, Quote)], story: &Story<'_>) -> bool {
        let mut signs = lines.iter().map(|(line, quote)| self.sign(line, quote, story));
        let first = signs.find(|sign| *sign > Sign::None);
        self.input.window.at.is_some() && first == Some(Sign::Complaint) && signs.all(|it| it == Sign::None)
    }

    fn sign(&self, line: &Candidate<'_>, quote: &Quote, story: &Story<'_>) -> Sign {
        let is_wanted = quote.history.is_none() || quote.rank == 1;
        if let Some(fact) = line.fact() {
            return match (fact.role, fact.severity) {
                (FactRole::Impact, Severity::Error | Severity::Critical) => Sign::Damage,
                (_, severity) if severity > Severity::Info && story.has_bystander(line) => Sign::Bystander,
                (role, severity) if needs_explanation(severity, role) => Sign::Fault,
                (role, severity) if is_warning_sign(severity, role) && is_wanted => Sign::Fault,
                _ => Sign::None,
            };
        }
        if self.reports_stop(line) && is_wanted {
            // The kernel says "aborting" or "giving up" of a single request too. A dependent unit is only an effect.
            return if line.speaker == "kernel" || quote.is_of_dependent_unit() {
                Sign::Fault
            } else {
                Sign::Stop
            };
        }

        // A healthy host logs a few new errors every day. They count only if something else speaks for them.
        let is_asked = line.is_asked_complaint(self.input) && self.nearness(line) == 1.0;
        let is_grave = line.severity == Severity::Critical
            || line.severity == Severity::Error && line.is_of_subsystem(self.input);
        let is_pointed_at = is_asked && !line.is_of_boot || line.is_chosen || self.input.is_excerpt();
        let is_failure = self.is_new_complaint(line, quote)
            && self.input.book.rules.vocabulary.reports_failure(line.message, line.severity);
        if is_failure && (is_pointed_at || is_grave) { Sign::Complaint } else { Sign::None }
    }

    /// Returns true for a complaint that came on no other day, and that reports no success.
    pub(super) fn is_new_complaint(&self, line: &Candidate<'_>, quote: &Quote) -> bool {
        let is_success = self.input.book.rules.vocabulary.reports_success(line.message);
        self.is_complaint(line) && quote.history.is_none() && !is_success
    }

    /// Returns the rank of the last words of a unit, if the line with the rank `failure` says that it has stopped.
    ///
    /// The last words are the last new error of the unit's program, preferably with a known error code, or else its
    /// last warning. A unit may run a program of any name, so the program that complained at the very stop comes next.
    pub(super) fn last_words(
        &self,
        lines: &[(&Candidate<'_>, Quote)],
        failure: Option<usize>,
    ) -> Option<usize> {
        let (stop, _) =
            lines.iter().find(|(line, quote)| Some(quote.rank) == failure && self.reports_stop(line))?;
        let before = lines.iter().filter(|(line, quote)| {
            let is_complaint = self.is_new_complaint(line, quote) && !self.reports_stop(line);
            let is_at_stop = stop.from - line.to <= CRASH_TIME;
            let is_own = is_about(stop, line) || is_at_stop && line.severity >= Severity::Error;
            is_complaint && program(line).is_some() && precedes(line, stop) && is_own
        });
        let merit = |(line, quote): &&(&Candidate<'_>, Quote)| {
            let is_error = line.severity >= Severity::Error;
            (
                is_about(stop, line),
                is_error,
                is_error && quote.annotation.reason.is_some(),
                line.to,
                line.line(),
            )
        };
        before.max_by_key(merit).map(|(_, quote)| quote.rank)
    }

    /// Returns the last deliberate act shortly before the first of the `trouble` lines on its host, with the seconds
    /// between them.
    pub(super) fn act_before(&self, trouble: &[&Candidate<'_>]) -> Option<(&Candidate<'a>, i64)> {
        let is_act = |it: &&Candidate<'_>| {
            !matches!(it.axis, Axis::Lines(_)) && self.input.book.rules.vocabulary.is_deliberate(it.message)
        };
        self.candidates.iter().rev().filter(is_act).find_map(|act| {
            let on_host = trouble.iter().filter(|it| it.axis == act.axis && it.host == act.host);
            let on_host = on_host.filter(|it| (it.file, it.line()) != (act.file, act.line()));
            let delay = on_host.map(|it| it.from).min()? - act.from;
            (0..=ACT_WITHIN).contains(&delay).then_some((act, delay / MICROS))
        })
    }
}
