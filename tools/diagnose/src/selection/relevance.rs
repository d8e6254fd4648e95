//! Decides what a headline may claim (docs/design/alarms.md#causes).
//!
//! The rules judge a cause only against the facts that they know. This module checks a cause or a stated reason against
//! all lines of the moment. If the check fails, the report says that no cause is established.

use std::collections::BTreeSet;

use holdfast_evidence::civil::MICROS;

use super::Selection;
use super::candidates::{Axis, Candidate, fact_weight};
use super::moments::nearness;
use super::subjects::{is_about, program, shares_subject};
use crate::causes::{Cause, Edge, connected};
use crate::facts::Fact;
use crate::inventory::is_same_machine;
use crate::model::Quote;
use crate::rules::{FactRole, Severity};

/// Lines that are at most this far apart may belong to one fault.
const NEAR: i64 = 120 * MICROS;
/// A crash or a stop takes this long to print its own lines, in any order.
pub(super) const CRASH_TIME: i64 = 2 * MICROS;
/// Maximum time from the line in which a program states a reason to the line that reports its stop.
const REASON_WITHIN: i64 = 60 * MICROS;
/// Precision of the asked time. An operator gives that time to the minute.
const ASKED_PRECISION: i64 = 60 * MICROS;

impl Selection<'_> {
    /// Removes causes from the top of a ranking until one explains the heaviest lines, and returns the removed ones.
    /// Break-ins stay, because they are reported whenever they happened.
    pub fn set_aside(&self, causes: &mut Vec<Cause>, facts: &[Fact], edges: &[Edge]) -> Vec<Cause> {
        let mut aside = Vec::new();
        while let Some(first) = causes.iter().position(|it| !it.is_break_in && it.consequence_of.is_none())
            && !self.may_lead(&causes[first], facts, edges)
        {
            let cause = causes.remove(first);
            causes.iter_mut().for_each(|it| _ = it.consequence_of.take_if(|id| *id == cause.id));
            aside.push(cause);
        }
        aside
    }

    /// Returns true if the headline may name this cause, because no unexplained line of the moment speaks against it.
    ///
    /// The cause's story consists of the facts that are connected to its roots or support it. The moment's complaints are
    /// split into those that the story explains and the open ones. The cause fails if an open complaint is heavier, or if
    /// the cause is a bystander or itself an effect. A weak or late cause can also fail because an open complaint is
    /// nearer to the asked time.
    fn may_lead(&self, cause: &Cause, facts: &[Fact], edges: &[Edge]) -> bool {
        let story = connected(edges, cause.roots.iter().copied());
        let story = BTreeSet::from_iter(story.iter().chain(&cause.supports).map(|fact| &facts[*fact].id));
        let is_step = |it: &Candidate<'_>| it.fact().is_some_and(|fact| story.contains(&fact.id));
        let steps = Vec::from_iter(self.candidates.iter().filter(|it| is_step(it)));

        // A fact quotes only its first line, but the same fault may have hit further programs.
        let is_in_story =
            |it: &Candidate<'_>| is_step(it) || steps.iter().any(|step| it.echoes(step, self.input));
        let story_lines = Vec::from_iter(self.candidates.iter().filter(|it| is_in_story(it)));
        let roots = || cause.roots.iter().map(|root| &facts[*root]);

        // Positions on different axes cannot be compared. A standing condition holds at the asked time too.
        let axes = BTreeSet::from_iter(story_lines.iter().map(|it| it.axis));
        let is_standing = roots().all(|root| root.standing);
        let is_comparable =
            |it: &Candidate<'_>| axes.contains(&it.axis) || is_standing && it.is_asked_complaint(self.input);
        let members = self.choice.parts.iter().flatten().flat_map(|moment| &moment.members);
        let complaints = members
            .map(|index| &self.candidates[*index])
            .filter(|it| it.severity > Severity::Info && is_comparable(it));

        // No edge leads to a line that no rule knows, so a fault is taken to explain the next complaints of its host.
        let is_lone = cause.thin_evidence && cause.explains.is_empty();
        let explains = |fault: &Candidate<'_>, line: &Candidate<'_>| {
            let reaches = !is_lone
                || program(fault).is_none()
                || fault.is_of_subsystem(self.input)
                || is_about(line, fault);
            // A driver often complains before the line that a rule knows.
            let is_first_sign = !is_lone && line.speaker == fault.speaker && line.is_of_subsystem(self.input);
            let is_in_order = fault.from <= line.from + CRASH_TIME || is_first_sign;
            // A host reports on a peer, such as one that it cannot fence, only after that peer has failed.
            let names_host = fault.fact().is_some_and(|fact| fact.fields.values().any(|it| *it == line.host));
            let is_related = if is_same_machine(&line.host, &fault.host) { is_in_order } else { names_host };
            fault.severity > Severity::Info && is_near(fault, line) && is_related && reaches
        };

        let (explained, open): (Vec<_>, Vec<_>) = complaints
            .partition(|line| is_in_story(line) || story_lines.iter().any(|fault| explains(fault, line)));

        let heaviest = story_lines
            .iter()
            .filter_map(|it| Some(fact_weight(it.fact()?) * self.nearness(it)))
            .fold(0.0, f64::max);
        let is_outweighed = open.iter().any(|it| it.weight * self.nearness(it) > heaviest);

        // A single kind of line, or an ordinary act such as a reboot, is too weak a cause if another program has
        // stopped.
        let is_act = roots().all(|root| root.severity == Severity::Info);
        let is_weak = is_lone || is_act;
        let has_stop =
            |lines: &[&Candidate<'_>]| lines.iter().any(|it| self.reports_stop(it) && !self.is_picked(it));
        let is_bystander = is_weak && has_stop(&open) && !has_stop(&explained)
            || !is_act && self.is_beside_failure(cause, facts, &story_lines, explained.iter().chain(&open));

        // A cause that may be a mere effect is one if a foreign fault precedes its first error.
        let first =
            story_lines.iter().find(|it| it.severity >= Severity::Error).filter(|_| cause.may_be_effect);
        let is_effect = first.is_some_and(|first| {
            explained.iter().chain(&open).any(|it| !is_in_story(it) && self.is_fault_before(it, first))
        });

        // The operator probably asks about the complaint that is nearest to the time.
        let is_late = self
            .input
            .window
            .at
            .is_some_and(|at| story_lines.iter().all(|it| it.from > at + ASKED_PRECISION));
        let mut rivals = open.iter().filter(|it| is_act || self.is_new_error(it));
        let is_remote = (is_weak || is_late)
            && !is_standing
            && rivals.any(|it| self.is_nearer(it, &story_lines, ASKED_PRECISION));

        !(is_outweighed || is_bystander || is_effect || is_remote)
    }

    /// Returns true if a cause is confined, and shares no subject with the failures that follow its `story_lines`.
    ///
    /// A confined cause stays on one host, and has done no damage that a rule knows. A failure is a stop, or a new error of
    /// a vital program.
    fn is_beside_failure<'c>(
        &self,
        cause: &Cause,
        facts: &[Fact],
        story_lines: &[&Candidate<'_>],
        complaints: impl Iterator<Item = &'c &'c Candidate<'c>>,
    ) -> bool {
        let mut own = cause.roots.iter().chain(&cause.explains).map(|fact| &facts[*fact]);
        let is_confined = own.all(|fact| fact.role != FactRole::Impact && fact.severity < Severity::Critical)
            && story_lines.windows(2).all(|pair| pair[0].host == pair[1].host);

        let is_failure = |it: &&&Candidate<'_>| {
            let is_vital = program(it).is_some() && it.is_of_subsystem(self.input) && self.is_new_error(it);
            let follows = story_lines.iter().any(|fault| fault.from <= it.from && is_near(fault, it));
            it.fact().is_none() && follows && (is_vital || self.reports_stop(it))
        };
        let failures = Vec::from_iter(complaints.filter(is_failure));
        let is_shared =
            failures.iter().any(|line| story_lines.iter().any(|fault| self.concerns(fault, line)));
        is_confined && !failures.is_empty() && !is_shared
    }

    /// Returns true if `line` shares a device, process or unit with `fault`, or belongs to the same report of the kernel.
    fn concerns(&self, fault: &Candidate<'_>, line: &Candidate<'_>) -> bool {
        let is_at_once = matches!(line.axis, Axis::Lines(_)) || line.from <= fault.to + CRASH_TIME;
        let is_kernels = |it: &Candidate<'_>| it.speaker != "systemd" && program(it).is_none();
        let is_same_report = is_kernels(fault) && is_kernels(line) && is_at_once;
        is_same_report || is_about(line, fault) || shares_subject(&self.input.book.annotator, fault, line)
    }

    /// Returns true if a line is nearer to the asked time than all `others`, by more than `margin`.
    fn is_nearer(&self, line: &Candidate<'_>, others: &[&Candidate<'_>], margin: i64) -> bool {
        let distance = |it: &Candidate<'_>| {
            let at = self.input.window.at.filter(|_| it.axis == Axis::Clock)?;
            Some((it.from - at).max(at - it.to).max(0))
        };
        let least = others.iter().filter_map(|it| distance(it)).min();
        distance(line).zip(least).is_some_and(|(own, least)| own + margin < least)
    }

    fn is_new_error(&self, line: &Candidate<'_>) -> bool {
        line.severity >= Severity::Error && self.is_complaint(line) && self.history(line).is_none()
    }

    /// Returns true for a warning or error that its program does not call harmless, and that is no background.
    pub(super) fn is_complaint(&self, line: &Candidate<'_>) -> bool {
        let is_tolerated = self.input.book.rules.vocabulary.is_tolerated(line.message);
        line.severity > Severity::Info && !is_tolerated && !line.is_background(self.input)
    }

    fn is_fault_before(&self, line: &Candidate<'_>, crash: &Candidate<'_>) -> bool {
        // A driver begins its lines with its name, which is in lower case. The crash's own lines do not.
        let is_from_driver = line.speaker == crash.speaker
            && line.message.starts_with(|c: char| c.is_ascii_lowercase())
            && line.message.contains(": ");
        let is_fault = match line.fact() {
            Some(fact) => fact.role != FactRole::State && line.from < crash.from,
            None if is_from_driver && line.file == crash.file => line.line() < crash.line(),
            None => line.is_of_subsystem(self.input) && line.from + CRASH_TIME < crash.from,
        };
        is_fault && line.severity >= Severity::Error && line.host == crash.host && is_near(line, crash)
    }

    /// Returns the rank of the line whose stated reason the headline may quote. `lines` are sorted by rank.
    ///
    /// The reason comes from the heaviest line. If that line reports a stop, the last words of that program come first.
    pub(super) fn reason(&self, lines: &[(&Candidate<'_>, Quote)]) -> Option<usize> {
        let (top, top_quote) = lines.first()?;
        let all = || lines.iter().map(|(it, _)| *it);

        // Tells whether a complaint states a reason, and no unrelated new error is nearer.
        let states_reason = |it: &Candidate<'_>, quote: &Quote| {
            let is_rival = |other| {
                !is_about(other, it)
                    && self.is_nearer(other, &[it, top], CRASH_TIME)
                    && self.is_new_error(other)
            };
            quote.annotation.stated_reason.is_some() && self.is_complaint(it) && !all().any(is_rival)
        };

        // Tells whether `line` is the last complaint of its program before `stop`.
        let is_last_before = |line: &Candidate<'_>, stop: &Candidate<'_>| {
            let is_later_complaint = |it| {
                precedes(line, it)
                    && precedes(it, stop)
                    && is_about(it, line)
                    && it.message != line.message
                    && self.is_complaint(it)
                    && !self.reports_stop(it)
            };
            self.reports_stop(stop)
                && precedes(line, stop)
                && is_about(stop, line)
                && !all().any(is_later_complaint)
        };

        // A complaint that came on other days without the stop does not explain the stop.
        let is_usual = |quote: &Quote| quote.history.is_some() && quote.history != top_quote.history;
        if let Some((_, last_words)) = lines
            .iter()
            .find(|(it, quote)| is_last_before(it, top) && !is_usual(quote) && states_reason(it, quote))
        {
            return Some(last_words.rank);
        }

        let has_stopped = self.reports_stop(top) || all().any(|stop| is_last_before(top, stop));
        // A long log has harmless errors with an errno near any time, so only a stop makes its reason count.
        let matters = top.is_chosen || self.input.is_excerpt();
        // An error that follows another one may only be its consequence.
        let follows = all().any(|it| precedes(it, top) && self.is_new_error(it));
        let is_failure = has_stopped || matters && top.severity >= Severity::Error && !follows;
        (is_failure && top_quote.history.is_none() && states_reason(top, top_quote)).then_some(top_quote.rank)
    }

    /// Returns true if a person has picked the line as a part of the incident.
    fn is_picked(&self, line: &Candidate<'_>) -> bool {
        line.is_chosen || self.input.window.at.is_none() && self.input.is_excerpt()
    }

    pub(super) fn reports_stop(&self, line: &Candidate<'_>) -> bool {
        self.input.book.rules.vocabulary.reports_stop(line.message)
    }

    pub(super) fn nearness(&self, line: &Candidate<'_>) -> f64 {
        self.input
            .window
            .at
            .filter(|_| line.axis == Axis::Clock)
            .map_or(1.0, |at| nearness(at, line.from, line.to))
    }
}

pub(super) fn is_near(a: &Candidate<'_>, b: &Candidate<'_>) -> bool {
    a.axis == b.axis && a.from <= b.to + NEAR && b.from <= a.to + NEAR
}

/// Returns true if a host logged `line` just before `next`.
pub(super) fn precedes(line: &Candidate<'_>, next: &Candidate<'_>) -> bool {
    let is_earlier = if line.file == next.file {
        (line.from, line.line()) < (next.from, next.line())
    } else {
        line.from <= next.from
    };
    line.axis == next.axis && line.host == next.host && is_earlier && next.from - line.to <= REASON_WITHIN
}
