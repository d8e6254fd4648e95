//! Decides what a headline may claim (docs/decisions/0108).
//!
//! The rules judge a cause only against the facts that they know. Here a cause or a stated reason is held against all lines
//! of the moment. If it fails, the report says that no cause is established.

use std::collections::BTreeSet;

use holdfast_evidence::civil::MICROS;

use super::Selection;
use super::candidates::{Axis, Candidate, fact_weight};
use super::moments::nearness;
use crate::causes::{Cause, Edge, connected};
use crate::facts::Fact;
use crate::model::Quote;
use crate::rules::{FactRole, Severity};

/// Lines that are at most this far apart may belong to one fault.
const NEAR: i64 = 120 * MICROS;
/// A crash takes this long to print its own lines.
const CRASH_TIME: i64 = 2 * MICROS;
/// Maximum time from a program's reason to its stop.
const REASON_WITHIN: i64 = 60 * MICROS;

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

    fn may_lead(&self, cause: &Cause, facts: &[Fact], edges: &[Edge]) -> bool {
        let story = connected(edges, cause.roots.iter().copied());
        let story = BTreeSet::from_iter(story.iter().chain(&cause.supports).map(|fact| &facts[*fact].id));
        let is_own = |it: &Candidate<'_>| it.fact().is_some_and(|fact| story.contains(&fact.id));
        let own = Vec::from_iter(self.candidates.iter().filter(|it| is_own(it)));
        let roots = || cause.roots.iter().map(|root| &facts[*root]);
        // Positions on different axes cannot be compared. A standing condition holds at the asked time too.
        let (axes, is_standing) =
            (BTreeSet::from_iter(own.iter().map(|it| it.axis)), roots().all(|root| root.standing));
        let is_comparable =
            |it: &Candidate<'_>| axes.contains(&it.axis) || is_standing && it.is_asked_complaint(self.input);
        let members = self.choice.parts.iter().flatten().flat_map(|moment| &moment.members);
        let complaints = members
            .map(|index| &self.candidates[*index])
            .filter(|it| it.severity > Severity::Info && is_comparable(it));
        // No edge leads to a line that no rule knows, so a fault is taken to explain the complaints beside it.
        let is_lone = cause.thin_evidence && cause.explains.is_empty();
        let explains = |fault: &Candidate<'_>, line: &Candidate<'_>| {
            let reaches = !is_lone
                || program(fault).is_none()
                || fault.is_of_subsystem(self.input)
                || is_about(line, fault);
            fault.severity > Severity::Info && is_near(fault, line) && reaches
        };
        let (explained, open): (Vec<_>, Vec<_>) =
            complaints.partition(|line| is_own(line) || own.iter().any(|fault| explains(fault, line)));

        let heaviest =
            own.iter().filter_map(|it| Some(fact_weight(it.fact()?) * self.nearness(it))).fold(0.0, f64::max);
        let is_outweighed = open.iter().any(|it| it.weight * self.nearness(it) > heaviest);
        // A single kind of line, or an ordinary act such as a reboot, is too little if something else has stopped.
        let is_weak = is_lone || roots().all(|root| root.severity == Severity::Info);
        let has_stop =
            |lines: &[&Candidate<'_>]| lines.iter().any(|it| self.reports_stop(it) && !self.is_picked(it));
        let is_bystander = is_weak && has_stop(&open) && !has_stop(&explained);
        let first = own.iter().find(|it| it.severity >= Severity::Error).filter(|_| cause.may_be_effect);
        let is_effect = first
            .is_some_and(|first| explained.iter().any(|it| !is_own(it) && self.is_fault_before(it, first)));
        !(is_outweighed || is_bystander || is_effect)
    }

    fn is_fault_before(&self, line: &Candidate<'_>, crash: &Candidate<'_>) -> bool {
        let is_fault = match line.fact() {
            Some(fact) => fact.role != FactRole::State && line.from < crash.from,
            None => line.is_of_subsystem(self.input) && line.from + CRASH_TIME < crash.from,
        };
        is_fault && line.severity >= Severity::Error && line.host == crash.host && is_near(line, crash)
    }

    /// Returns the rank of the line whose stated reason the headline may quote. `lines` are sorted by rank.
    ///
    /// The reason comes from the heaviest line. If that line reports a stop, the last words of that program come first.
    pub(super) fn reason(&self, lines: &[(&Candidate<'_>, Quote)]) -> Option<usize> {
        let (top, top_quote) = lines.first()?;
        let is_new = |it: &Candidate<'_>, quote: &Quote| {
            quote.history.is_none() && !self.input.book.rules.vocabulary.is_tolerated(it.message)
        };
        let states = |it: &Candidate<'_>, quote: &Quote| {
            quote.annotation.stated_reason.is_some() && it.severity > Severity::Info && is_new(it, quote)
        };
        let ends = |line: &Candidate<'_>, stop: &Candidate<'_>| {
            self.reports_stop(stop) && precedes(line, stop) && is_about(stop, line)
        };
        if let Some((_, last_words)) = lines.iter().find(|(it, quote)| states(it, quote) && ends(it, top)) {
            return Some(last_words.rank);
        }
        let has_stopped = self.reports_stop(top) || lines.iter().any(|(stop, _)| ends(top, stop));
        // A long log has harmless errors with an errno near any time, so only a stop makes its reason count.
        let matters = top.is_chosen || self.input.is_excerpt();
        // An error that follows another one may only be its consequence.
        let follows = lines
            .iter()
            .any(|(it, quote)| it.severity >= Severity::Error && is_new(it, quote) && precedes(it, top));
        let is_failure = has_stopped || matters && top.severity >= Severity::Error && !follows;
        (is_failure && states(top, top_quote)).then_some(top_quote.rank)
    }

    /// Returns true if a person has picked the line as a part of the incident.
    fn is_picked(&self, line: &Candidate<'_>) -> bool {
        line.is_chosen || self.input.window.at.is_none() && self.input.is_excerpt()
    }

    fn reports_stop(&self, line: &Candidate<'_>) -> bool {
        self.input.book.rules.vocabulary.reports_stop(line.message)
    }

    fn nearness(&self, line: &Candidate<'_>) -> f64 {
        self.input
            .window
            .at
            .filter(|_| line.axis == Axis::Clock)
            .map_or(1.0, |at| nearness(at, line.from, line.to))
    }
}

fn is_near(a: &Candidate<'_>, b: &Candidate<'_>) -> bool {
    a.axis == b.axis && a.from <= b.to + NEAR && b.from <= a.to + NEAR
}

/// Returns true if a host logged `line` just before `next`.
fn precedes(line: &Candidate<'_>, next: &Candidate<'_>) -> bool {
    let is_earlier = if line.file == next.file {
        (line.from, line.line()) < (next.from, next.line())
    } else {
        line.from <= next.from
    };
    line.axis == next.axis && line.host == next.host && is_earlier && next.from - line.to <= REASON_WITHIN
}

/// Returns the program that speaks for itself in a line. The kernel and systemd speak for many drivers and units.
fn program<'c>(line: &'c Candidate<'_>) -> Option<&'c str> {
    Some(line.speaker.as_str()).filter(|name| !["", "kernel", "systemd"].contains(name))
}

/// Returns true if `line` comes from the program, driver or unit of `other`, or names that program.
fn is_about(line: &Candidate<'_>, other: &Candidate<'_>) -> bool {
    // A unit often lacks the last letter of its daemon, as docker.service does.
    let has_name = |name: &str| {
        let mut words = line.message.split([' ', '.', '@', ':']);
        words.any(|word| word.trim_end_matches('d').eq_ignore_ascii_case(name.trim_end_matches('d')))
    };
    match program(other) {
        Some(name) => line.speaker == name || has_name(name),
        None => {
            line.speaker == other.speaker && line.message.split(' ').next() == other.message.split(' ').next()
        }
    }
}
