//! Groups the candidates into moments, and chooses the one that the report is about.

use std::collections::BTreeSet;

use holdfast_evidence::civil::MICROS;

use super::candidates::{Axis, Candidate};
use super::{AFTER, BEFORE, Input};

/// A pause of this length ends a moment.
const PAUSE: i64 = 90 * MICROS;
/// Number of other moments that a report names.
const MAX_OTHERS: usize = 3;
/// Minimum score of a moment that is worth naming. A few plain lines stay below it.
const MIN_SCORE: f64 = 2.0;
/// An operator notices an incident late. Lines in this period before `--at` count in full, the others by half.
const NOTICED_WITHIN: i64 = 6 * 60 * MICROS;
/// Score that files get because a person has chosen them. It equals that of a few errors.
const CHOSEN_SCORE: f64 = 10.0;
/// If the operator has given a time or chosen files, another moment must reach this share of their score to be quoted
/// for its score alone.
const RIVAL_SHARE: f64 = 0.7;

/// Candidates that are close together on one axis.
#[derive(Debug, Clone)]
pub struct Moment {
    /// Indices of the candidates, the heaviest first. Never empty.
    pub members: Vec<usize>,
    pub score: f64,
}

/// The moments of a report.
#[derive(Debug, Default)]
pub struct Choice {
    /// The period of the chosen moment in UTC microseconds, if it has a clock.
    pub period: Option<(i64, i64)>,
    /// The time that the report gives for the chosen moment.
    pub at: Option<i64>,
    /// The parts that are quoted, the most important first. Each consists of moments that may belong together.
    pub parts: Vec<Vec<Moment>>,
    /// The moments that were not chosen, the most important first.
    pub others: Vec<Moment>,
}

impl Moment {
    /// Creates a moment. Its score is the weight of the heaviest kind, plus half that of the next, and so on. Many
    /// harmless lines therefore cannot outweigh a severe line.
    fn new(mut members: Vec<usize>, candidates: &[Candidate<'_>]) -> Moment {
        members.sort_by(|a, b| candidates[*b].weight.total_cmp(&candidates[*a].weight));
        let mut seen = BTreeSet::new();
        let kinds = members.iter().map(|index| &candidates[*index]).filter(|it| seen.insert(it.likeness()));
        Moment { score: kinds.zip(0..16).map(|(it, rank)| it.weight / f64::from(1 << rank)).sum(), members }
    }

    pub fn peak<'c, 'a>(&self, candidates: &'c [Candidate<'a>]) -> &'c Candidate<'a> {
        &candidates[self.members[0]]
    }

    pub fn lines<'c, 'a>(
        &self,
        candidates: &'c [Candidate<'a>],
    ) -> impl Iterator<Item = &'c Candidate<'a>> + Clone {
        self.members.iter().map(|index| &candidates[*index])
    }

    fn period(&self, candidates: &[Candidate<'_>]) -> (i64, i64) {
        let starts = self.members.iter().map(|index| candidates[*index].from);
        (starts.clone().min().unwrap_or_default(), starts.max().unwrap_or_default())
    }
}

/// Splits sorted candidates at pauses. No moment is longer than the period of `--at`.
fn group(candidates: &[Candidate<'_>], indices: impl Iterator<Item = usize>) -> Vec<Moment> {
    let mut groups: Vec<Vec<usize>> = Vec::new();
    for index in indices {
        let next = &candidates[index];
        let is_near = |known: usize, limit| {
            candidates[known].axis == next.axis && next.from - candidates[known].from <= limit
        };
        match groups.last_mut() {
            Some(group) if is_near(group[group.len() - 1], PAUSE) && is_near(group[0], BEFORE + AFTER) => {
                group.push(index)
            }
            _ => groups.push(vec![index]),
        }
    }
    groups.into_iter().map(|members| Moment::new(members, candidates)).collect()
}

/// Returns the factor for the weight of the lines between `from` and `to`, if the operator asks about the time `at`.
pub fn nearness(at: i64, from: i64, to: i64) -> f64 {
    if from <= at + 60 * MICROS && to >= at - NOTICED_WITHIN { 1.0 } else { 0.5 }
}

/// Sorts moments by score. Among equal ones, the latest comes first.
fn rank(moments: &mut [Moment]) {
    moments.reverse();
    moments.sort_by(|a, b| b.score.total_cmp(&a.score));
}

/// Chooses the moments that the report quotes. A moment is a group of candidate lines that are close together. Up to three
/// parts are quoted: the moments at the asked time (or a whole excerpt), the best other moment with its neighbours, and
/// the files that the operator chose. A few of the remaining moments are only listed.
pub fn choose(input: Input<'_>, candidates: &[Candidate<'_>]) -> Choice {
    let weighty = (0..candidates.len()).filter(|index| candidates[*index].weight > 0.0);
    let (chosen, mut rest): (Vec<usize>, Vec<usize>) =
        weighty.partition(|index| candidates[*index].is_chosen);
    let mut choice = Choice { at: input.window.at, ..Choice::default() };

    // Removes the candidates of a period from `rest`, and groups them into moments.
    let mut take = |from: i64, to: i64, axis: Axis| {
        let inside = rest.extract_if(.., |index| {
            let candidate = &candidates[*index];
            candidate.axis == axis && candidate.from <= to && candidate.to >= from
        });
        group(candidates, inside)
    };

    if let Some(at) = input.window.at {
        choice.period = Some((at - BEFORE, at + AFTER));
        let mut near = take(at - BEFORE, at + AFTER, Axis::Clock);
        for moment in &mut near {
            let (from, to) = moment.period(candidates);
            moment.score *= nearness(at, from, to);
        }
        choice.parts.push(near);
    } else if input.is_excerpt() {
        choice.period = Some((i64::MIN, i64::MAX));
        if !rest.is_empty() {
            choice.parts.push(vec![Moment::new(std::mem::take(&mut rest), candidates)]);
        }
    }

    let mut moments = group(candidates, rest.iter().copied());
    rank(&mut moments);

    // A time says nothing about lines without a clock, so their best moment is quoted too.
    let lacks_clock = |it: &Candidate<'_>| it.axis != Axis::Clock || it.has_only_uptime;
    let is_eligible = |it: &&Moment| input.window.at.is_none() || lacks_clock(it.peak(candidates));
    let rivals =
        choice.parts.iter().flatten().map(|it| it.score).chain((!chosen.is_empty()).then_some(CHOSEN_SCORE));
    let min_score = (rivals.fold(0.0, f64::max) * RIVAL_SHARE).max(MIN_SCORE);
    let is_worth = |it: &&Moment| {
        it.score >= min_score
            || it.members.iter().any(|index| candidates[*index].is_asked_complaint(input))
            || input.is_excerpt() && it.peak(candidates).axis != Axis::Clock
    };

    if let Some(best) = moments.iter().find(is_eligible).filter(is_worth) {
        let (from, to) = best.period(candidates);
        let peak = best.peak(candidates);
        // Lines that are far apart in a file without timestamps may be days apart.
        let (from, to) = match peak.axis {
            Axis::Lines(_) => (from, to),
            _ => (from.min(peak.from - BEFORE), to.max(peak.from + AFTER)),
        };

        if peak.axis == Axis::Clock && choice.at.is_none() {
            // A long run of lines may have begun before the window.
            let at = input.window.since.map_or(peak.from, |since| since.max(peak.from));
            choice.at = Some(at);
            choice.period = Some((from, to));
        }

        let is_inside = |it: &mut Moment| {
            let (first, last) = it.period(candidates);
            it.peak(candidates).axis == peak.axis && first <= to && last >= from
        };
        choice.parts.push(moments.extract_if(.., is_inside).collect());
    }

    if !chosen.is_empty() {
        let files = Moment::new(chosen, candidates);
        // The person's choice outranks any moment that has neither a stop nor a line that a rule knows.
        let is_grave =
            |it: &Candidate<'_>| it.fact().is_some() || input.book.rules.vocabulary.reports_stop(it.message);
        let vague = choice.parts.iter().flatten().filter(|moment| !is_grave(moment.peak(candidates)));
        let least = vague.map(|moment| moment.score).fold(CHOSEN_SCORE, f64::max);
        choice.parts.push(vec![Moment { score: files.score + least, ..files }]);
    }

    choice.parts.retain(|part| !part.is_empty());
    choice.parts.iter_mut().for_each(|part| rank(part));
    choice.parts.sort_by(|a, b| b[0].score.total_cmp(&a[0].score));

    // List another moment only if its heaviest line differs from those already shown.
    let mut seen = BTreeSet::from_iter(choice.parts.iter().map(|part| part[0].peak(candidates).likeness()));
    moments.retain(|moment| moment.score >= MIN_SCORE && seen.insert(moment.peak(candidates).likeness()));
    moments.truncate(MAX_OTHERS);
    Choice { others: moments, ..choice }
}
