//! Ranks the lines of the chosen moment, and turns them into the report's quotes.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use holdfast_evidence::civil::MICROS;
use holdfast_evidence::format::event_text;

use super::candidates::{Axis, Candidate, Source};
use super::failure::Story;
use super::moments::Moment;
use super::subjects::program;
use super::{Act, Selection};
use crate::causes::{Cause, Edge, main_cause, path_to_worst};
use crate::facts::Fact;
use crate::model::{OtherMoment, Quote};
use crate::rules::{FactRole, Severity};
use crate::words::Localised;

/// Maximum number of quoted lines in a report, and of complaints that occur throughout the log.
const MAX_QUOTES: usize = 80;
const MAX_RECURRING: usize = 10;
/// A line is left out if its priority is below this share of the best line's.
const MIN_SHARE: f64 = 0.07;
/// Number of lines around the heaviest line that count as its neighbours.
const NEIGHBOURS: u64 = 4;
/// Number of repeated warnings and errors per moment that are ranked together with new lines. Further ones are shown only
/// if rows remain.
const MAX_REPEATED: usize = 3;
/// Maximum number of addresses whose host names are kept.
const MAX_NAMES: usize = 256;

/// The lines that a report quotes.
pub struct Quotes {
    /// The time of the chosen moment in UTC microseconds. `None` if all lines count as one moment, or have no clock.
    pub at: Option<i64>,
    pub lines: Vec<Quote>,
    pub leads: Vec<Quote>,
    /// The rank of the line that says what failed. `None` if no line shows a failure.
    pub failure: Option<usize>,
    /// True if that line may have come at the asked time by chance.
    pub may_be_chance: bool,
    /// The likeliest lead that is a new complaint. It may be the only trace of a fault.
    pub suspect: Option<Quote>,
    pub act: Option<Act>,
    /// The rank of the line whose stated reason the headline may quote.
    pub reason: Option<usize>,
    pub other_moments: Vec<OtherMoment>,
    pub recurring: Vec<Quote>,
    /// Host names by address, from lines that have both.
    pub names: BTreeMap<String, String>,
}

impl Selection<'_> {
    /// Returns the quotes. The indices in `causes`, and in those that were set `aside`, refer to `facts`.
    pub fn quotes(&self, causes: &[Cause], aside: &[Cause], facts: &[Fact]) -> Quotes {
        let names = self.names();
        let steps = steps(causes, facts);
        let by_fact =
            self.candidates.iter().enumerate().filter_map(|(index, it)| Some((&it.fact()?.id, index)));
        let by_fact = BTreeMap::from_iter(by_fact);
        let chain = steps.iter().filter_map(|(fact, edge)| Some((*by_fact.get(&facts[*fact].id)?, *edge)));

        // Quote the chain from cause to effect first, and then the other candidates by rank. A line that repeats a quoted
        // one only adds its host to that quote.
        let mut lines = Vec::<Quote>::new();
        let mut quoted = Vec::<usize>::new();
        let mut ranked = self.ranked();
        // The other facts of the moment complete the story of a cause.
        ranked.sort_by_key(|index| causes.is_empty() || self.candidates[*index].fact().is_none());
        for (index, edge) in chain.chain(ranked.into_iter().map(|index| (index, None))) {
            let candidate = &self.candidates[index];
            if let Some(known) =
                quoted.iter().position(|known| says_the_same(&self.candidates[*known], candidate))
            {
                let quote = &mut lines[known];
                if quote.host != candidate.host && !quote.also_on.contains(&candidate.host) {
                    quote.also_on.push(candidate.host.clone());
                }
            } else if lines.len() < MAX_QUOTES {
                let mechanism =
                    |edge: &Edge| Localised::new(&edge.rule(&self.input.book.knowledge).mechanism, &[]);
                lines.push(Quote {
                    rank: lines.len() + 1,
                    because: edge.map(mechanism),
                    ..self.quote(candidate, &names)
                });
                quoted.push(index);
            }
        }

        let mut order = Vec::from_iter(quoted.into_iter().map(|index| &self.candidates[index]).zip(lines));
        let reason = self.reason(&order);
        let story = Story { main: main_cause(causes), aside, facts };
        let failure = self.failure(&order, &story);
        let may_be_chance = self.may_be_chance(&order, &story);

        // If nothing is known to have failed and no time was given, another moment may be the incident just as well.
        let is_open = failure.is_none() && self.input.window.at.is_none();
        let peaks = self.choice.others.iter().filter(|_| is_open).map(|moment| moment.peak(&self.candidates));
        let peaks = Vec::from_iter(peaks.map(|peak| (peak, self.quote(peak, &names))));
        let leads = self.leads(&order, &peaks, &story, failure);
        let is_suspect = |lead: &&Quote| {
            let mut lines = order.iter().chain(&peaks);
            lines.any(|(line, quote)| quote.evidence == lead.evidence && self.is_new_complaint(line, quote))
        };
        let suspect = leads.iter().find(is_suspect).cloned();

        // The trouble begins with the failure, or with the likeliest lead.
        let first_lead = leads.first().map(|lead| lead.rank).filter(|_| failure.is_some());
        let trouble = order.iter().filter(|(_, quote)| [failure, first_lead].contains(&Some(quote.rank)));
        let act = self.act_before(&Vec::from_iter(trouble.map(|(line, _)| *line)));
        let act = act.map(|(line, seconds)| Act { quote: self.quote(line, &names), seconds });

        // Lines with a clock come in the order of time, and the others by file. The more important part comes first.
        let part = |it: &Candidate<'_>| (it.axis != Axis::Clock).then_some(it.file);
        let mut parts = BTreeMap::new();
        order.iter().for_each(|(candidate, quote)| _ = parts.entry(part(candidate)).or_insert(quote.rank));
        order.sort_by_key(|(it, quote)| (parts[&part(it)], quote.micros, it.file, it.line()));

        // Another moment shows up to three different lines, each with at least a third of its peak's weight.
        let other = |moment: &Moment| {
            let mut seen = BTreeSet::new();
            let kinds = moment
                .members
                .iter()
                .map(|index| &self.candidates[*index])
                .filter(|it| seen.insert(it.likeness()));
            let kinds = kinds.filter(|it| it.weight >= moment.peak(&self.candidates).weight / 3.0);
            OtherMoment { lines: kinds.take(3).map(|candidate| self.quote(candidate, &names)).collect() }
        };

        Quotes {
            at: self.choice.at,
            leads,
            failure,
            may_be_chance,
            suspect,
            act,
            reason,
            lines: order.into_iter().map(|(_, quote)| quote).collect(),
            other_moments: self.choice.others.iter().map(other).collect(),
            recurring: self.recurring().into_iter().map(|candidate| self.quote(candidate, &names)).collect(),
            names,
        }
    }

    /// Returns the candidates of all parts, the most important first. Each part gets places in proportion to its score. A
    /// low-priority warning or error at the asked time is kept, but comes last.
    fn ranked(&self) -> Vec<usize> {
        let mut all = Vec::new();
        let mut light = Vec::new();
        for part in &self.choice.parts {
            let mut lines =
                Vec::from_iter(part.iter().flat_map(|moment| self.priorities(moment, part[0].score)));
            lines.sort_by(|a, b| b.1.total_cmp(&a.1));
            let floor = lines[0].1 * MIN_SHARE;
            let below = lines
                .extract_if(.., |(index, priority)| *priority < floor && !self.candidates[*index].is_chosen);
            light.extend(below.filter(|(index, _)| self.candidates[*index].is_asked_complaint(self.input)));
            all.extend(
                lines.into_iter().zip(0..).map(|((index, _), rank)| (index, f64::from(rank) / part[0].score)),
            );
        }
        all.sort_by(|a, b| a.1.total_cmp(&b.1));
        all.into_iter().chain(light).map(|(index, _)| index).collect()
    }

    /// Returns the priority of each candidate of a moment. Neighbours of the heaviest line gain priority, because a plain
    /// line often explains the error beside it.
    fn priorities(&self, moment: &Moment, best_score: f64) -> Vec<(usize, f64)> {
        let peak = moment.peak(&self.candidates);
        let mut seen = BTreeMap::new();
        let mut repeated = 0;
        let priority = |index: &usize| {
            let it = &self.candidates[*index];
            if it.fact().is_none() && it.is_asked_complaint(self.input) && self.history(it).is_some() {
                repeated += 1;
                if repeated > MAX_REPEATED {
                    return (*index, 0.0);
                }
            }
            let is_beside = it.file == peak.file && it.line().abs_diff(peak.line()) <= NEIGHBOURS;
            let is_same_speaker = it.speaker == peak.speaker && it.file == peak.file;
            let share = 0.04 + if is_beside { 0.12 } else { 0.0 } + if is_same_speaker { 0.06 } else { 0.0 };
            let repeats = seen.entry(it.likeness()).and_modify(|n| *n += 1.0).or_insert(1.0);
            (
                *index,
                (it.weight + share * peak.weight * it.weight.min(1.0)) * moment.score / best_score / *repeats,
            )
        };
        moment.members.iter().map(priority).collect()
    }

    /// Returns the complaints that occur throughout the log, and the errors of boots. The most frequent error comes first.
    /// The repeated complaints of subsystems follow, however rare they are.
    fn recurring(&self) -> Vec<&Candidate<'_>> {
        let is_repeated = |it: &Candidate<'_>| match it.source {
            Source::Line(kind, _) => kind.occasions > 2 || it.to - it.from > super::BEFORE,
            Source::Fact(fact) => fact.role != FactRole::State,
        };
        let mut all = Vec::from_iter(
            self.candidates.iter().filter(|it| it.weight == 0.0 && it.severity > Severity::Info),
        );
        all.retain(|it| is_repeated(it) || it.severity >= Severity::Error && it.fact().is_none());
        all.sort_by_key(|it| Reverse((it.severity >= Severity::Error, it.count)));
        let is_vital = |it: &Candidate<'_>| {
            let is_tolerated = self.input.book.rules.vocabulary.is_tolerated(it.message);
            is_repeated(it) && !is_tolerated && (it.fact().is_some() || it.is_of_subsystem(self.input))
        };
        if let [_, rest @ ..] = &mut all[..] {
            rest.sort_by_cached_key(|it| !is_vital(it));
        }
        let mut seen = BTreeSet::new();
        all.into_iter().filter(|candidate| seen.insert(candidate.likeness())).take(MAX_RECURRING).collect()
    }

    /// Returns the host names of addresses. An address that appears with two names is omitted.
    fn names(&self) -> BTreeMap<String, String> {
        let mut names = BTreeMap::new();
        let samples = self.input.files.iter().flat_map(|file| &file.kinds).flat_map(|kind| &kind.samples);
        for (address, name) in
            samples.filter_map(|sample| self.input.book.annotator.address_and_name(sample.message()))
        {
            let known = names.entry(address).or_insert(Some(name));
            *known = known.filter(|known| *known == name);
        }
        let unique = names.into_iter().filter(|(address, _)| !address.starts_with("127."));
        unique
            .filter_map(|(address, name)| Some((address.to_owned(), name?.to_owned())))
            .take(MAX_NAMES)
            .collect()
    }

    /// Converts a candidate into a quote, whose rank and mechanism the caller sets. `names` gives the names behind
    /// addresses. A message that says how long something has lasted is dated by when that began.
    fn quote(&self, candidate: &Candidate<'_>, names: &BTreeMap<String, String>) -> Quote {
        let message = text_of(candidate).into_owned();
        let mut annotation = self.input.book.annotator.annotate(&message);
        // An error that its program ignores needs no advice.
        annotation.reason.take_if(|_| self.input.book.rules.vocabulary.is_tolerated(&message));

        let time = |micros: i64| self.input.window.format(self.input.settled, &candidate.host, micros);
        let logged = (candidate.axis == Axis::Clock).then_some(candidate.from);
        let lasted = annotation.lasted_seconds.map(|seconds| (seconds * MICROS as f64) as i64);
        let micros = logged.map(|logged| logged - lasted.unwrap_or(0));

        let known =
            annotation.objects.iter().filter_map(|object| Some((object.clone(), names.get(object)?.clone())));
        Quote {
            rank: 0,
            host: candidate.host.clone(),
            also_on: Vec::new(),
            at: micros.map(time),
            micros,
            logged_at: logged.filter(|_| lasted.is_some()).map(time),
            last_at: logged.filter(|_| candidate.count > 1).map(|_| time(candidate.to)),
            uptime_seconds: matches!(candidate.axis, Axis::Uptime(..)).then_some(candidate.from / MICROS),
            count: candidate.count,
            speaker: candidate.speaker.clone(),
            message,
            is_continuation: matches!(candidate.source, Source::Line(_, sample) if sample.is_continuation),
            severity: candidate.severity,
            fact: candidate.fact().map(|fact| fact.id.clone()),
            title: candidate.fact().map(|fact| Localised::both(fact.title.clone(), fact.title_zh.clone())),
            because: None,
            history: self.history(candidate),
            names: known.filter(|(_, name)| !candidate.message.contains(name)).collect(),
            annotation,
            evidence: candidate.proof(),
        }
    }
}

fn text_of<'a>(candidate: &Candidate<'a>) -> Cow<'a, str> {
    let is_own = ["holdfast", "guard"].contains(&&*candidate.speaker);
    is_own
        .then(|| event_text(candidate.message))
        .flatten()
        .map_or(candidate.message.trim_end().into(), Cow::Owned)
}

/// Returns true if a second candidate adds nothing to the first, except perhaps another host.
fn says_the_same(first: &Candidate<'_>, second: &Candidate<'_>) -> bool {
    match (first.source, second.source) {
        (Source::Fact(a), Source::Fact(b)) => a.rule == b.rule && (a.title == b.title || a.host != b.host),
        // A rule's title and count stand for all lines of its episode, but not for the words of another program.
        (Source::Fact(fact), Source::Line(..)) => {
            let is_cited = fact.evidence.iter().take(2).any(|proof| *proof == second.proof());
            let is_foreign = program(second).is_some_and(|name| program(first) != Some(name));
            !is_foreign && (is_cited || text_of(first) == text_of(second))
        }
        (Source::Line(..), Source::Fact(_)) => false,
        (Source::Line(..), Source::Line(..)) => text_of(first) == text_of(second),
    }
}

/// Returns the facts that tell the story of the causes, the most important first, each with the edge that leads to it.
fn steps<'c>(causes: &'c [Cause], facts: &[Fact]) -> Vec<(usize, Option<&'c Edge>)> {
    let mut out = Vec::new();
    let own = causes.iter().filter(|cause| cause.consequence_of.is_none());
    let (break_ins, failures): (Vec<&Cause>, Vec<&Cause>) = own.partition(|cause| cause.is_break_in);
    let main = causes.iter().find(|cause| !cause.explains.is_empty()).or(failures.first().copied());
    out.extend(main.into_iter().flat_map(|cause| path_to_worst(cause, facts)));
    for cause in break_ins.into_iter().chain(main) {
        let mut titles = BTreeSet::new();
        let roots = cause.roots.iter().filter(|root| titles.insert(&facts[**root].title));
        out.extend(roots.take(4).map(|root| (*root, None)));
    }
    let mut rules = BTreeSet::from_iter(out.iter().map(|(fact, _)| &facts[*fact].rule));
    let effects = main
        .into_iter()
        .flat_map(|cause| &cause.chain)
        .filter(|edge| facts[edge.to].role != FactRole::Context);
    out.extend(effects.filter(|edge| rules.insert(&facts[edge.to].rule)).map(|edge| (edge.to, Some(edge))));
    out.extend(failures.iter().take(3).filter_map(|cause| Some((*cause.roots.first()?, None))));
    out
}
