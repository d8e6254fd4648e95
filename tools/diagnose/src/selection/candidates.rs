//! Weighs each line that may be quoted. The weight is its novelty times the severity of its words.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_evidence::civil::MICROS;
use holdfast_evidence::{FileKind, parse_line};

use super::Input;
use super::novelty::{Baseline, Extent, is_burst, join};
use crate::facts::{Fact, Proof};
use crate::rules::{FactRole, Severity};
use crate::scan::{EXCERPT_LINES, FileReport, Kind, LogTime, OCCASION_GAP, Sample, is_state_dump};

/// Maximum number of short files without timestamps that count as chosen by a person.
const MAX_CHOSEN_FILES: usize = 8;
/// Time after the kernel's start in which a host logs its boot.
const BOOT_TIME: i64 = 150 * MICROS;
/// Share of its weight that a complaint keeps if it may be a usual part of a boot.
const BOOT_SHARE: f64 = 0.15;
/// Share of its weight that a line keeps if a healthy host logs such lines too.
const BACKGROUND_SHARE: f64 = 0.15;
/// Maximum time from the first line of a shutdown to the next boot.
const SHUTDOWN_TIME: i64 = 900 * MICROS;
/// In a file without timestamps, a boot or shutdown lasts while rare lines follow each other at this distance.
const BOOT_LINE_GAP: i64 = OCCASION_GAP;
/// Maximum length of a list of similar lines in such a boot. It stands for 100 lines.
const BOOT_LIST_LINES: i64 = 1000 * MICROS;
/// Maximum distance from the first line of a shutdown to the next boot in such a file. It stands for 1,000 lines.
const SHUTDOWN_LINES: i64 = 10_000 * MICROS;
/// An error that occurs this many times on one occasion gets more weight than a single error.
const FLOOD_LINES: u64 = 100;
/// Minimum novelty of a routine warning or error that suddenly occurs in a burst.
const BURST_NOVELTY: f64 = 0.8;
/// Number of occasions above which a complaint loses weight in proportion, because it may be near the asked time by
/// chance.
const FEW_OCCASIONS: f64 = 8.0;
/// Maximum number of files that a person picks by hand. A host with more files was gathered as a whole. Its logs
/// without timestamps, such as those of installers, may be of any age, and count only with `UNDATED_SHARE`.
const MAX_PICKED_FILES: usize = 12;
const UNDATED_SHARE: f64 = 0.1;
/// Maximum time from a program's last error to the line that says that it has stopped.
const LAST_WORDS: i64 = 2 * MICROS;
/// Novelty of a repeated warning or error at the asked time, and of a rule's repeated failure at any time. Such a line may
/// be the only sign of the fault.
const REPEAT_NOVELTY: f64 = 0.35;

/// A scale on which positions, in microseconds, can be compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Axis {
    /// UTC, for all hosts.
    Clock,
    /// The uptime in one boot of one file.
    Uptime(usize, u32),
    /// The line numbers of one file.
    Lines(usize),
}

/// A line that may be quoted.
#[derive(Debug, Clone)]
pub struct Candidate<'a> {
    pub file: usize,
    pub host: String,
    pub axis: Axis,
    /// The positions of the first and the last line that this candidate stands for.
    pub from: i64,
    pub to: i64,
    pub count: u64,
    pub speaker: String,
    pub message: &'a str,
    pub severity: Severity,
    pub source: Source<'a>,
    /// The line's novelty times its severity. It is 0 for a line that occurs throughout the log.
    pub weight: f64,
    /// True for a line of a short file without timestamps, which a person has put beside the logs.
    pub is_chosen: bool,
    /// True if the line's time is known only from the kernel's uptime.
    pub has_only_uptime: bool,
    /// True if the line may be a usual part of a boot or shutdown.
    pub is_of_boot: bool,
}

/// The origin of a candidate.
#[derive(Debug, Clone, Copy)]
pub enum Source<'a> {
    Line(&'a Kind, &'a Sample),
    Fact(&'a Fact),
}

impl<'a> Candidate<'a> {
    pub fn fact(&self) -> Option<&'a Fact> {
        if let Source::Fact(fact) = self.source { Some(fact) } else { None }
    }

    pub fn proof(&self) -> Proof {
        match self.source {
            Source::Line(_, sample) => Proof::from(&sample.line),
            Source::Fact(fact) => fact.evidence[0].clone(),
        }
    }

    pub fn line(&self) -> u64 {
        match self.source {
            Source::Line(_, sample) => sample.line.place.line,
            Source::Fact(fact) => fact.evidence[0].line,
        }
    }

    /// Returns true for a warning or error at the time that the operator asks about.
    pub fn is_asked_complaint(&self, input: Input<'_>) -> bool {
        self.severity > Severity::Info
            && self.axis == Axis::Clock
            && input.window.is_asked(self.from, self.to)
    }

    /// Returns the minimum novelty of this line, given the number of `occasions` of its kind. A long run of lines counts
    /// as many occasions.
    fn least_novelty(&self, input: Input<'_>, occasions: u64) -> f64 {
        let occasions = occasions as f64 + ((self.to - self.from) / OCCASION_GAP) as f64;
        if self.is_asked_complaint(input) {
            REPEAT_NOVELTY * (FEW_OCCASIONS / occasions).min(1.0)
        } else {
            0.0
        }
    }

    /// Returns true if the line is from or about a part that storage, clustering or virtual machines depend on.
    pub fn is_of_subsystem(&self, input: Input<'_>) -> bool {
        [self.speaker.as_str(), self.message]
            .iter()
            .any(|text| input.book.rules.vocabulary.names_subsystem(text))
    }

    /// Returns true if a healthy host logs such complaints too.
    pub fn is_background(&self, input: Input<'_>) -> bool {
        let words = &input.book.rules.vocabulary;
        self.fact().is_none() && (words.is_background(&self.speaker) || words.is_background(self.message))
    }

    /// Returns true if this line is in the run of lines that `first` stands for, and another program has logged it.
    pub fn echoes(&self, first: &Candidate<'_>, input: Input<'_>) -> bool {
        let rules = &input.book.rules;
        let (Source::Line(_, sample), Source::Fact(fact)) = (self.source, first.source) else { return false };
        let is_inside = self.axis == first.axis
            && self.host == first.host
            && self.from <= first.to
            && self.to >= first.from;
        let matches = |rule| rules.matches(rule, sample.line.text.as_bytes()).is_some();
        is_inside && self.speaker != first.speaker && rules.index(&fact.rule).is_some_and(matches)
    }

    /// Returns a value that is equal for candidates of the same kind or rule.
    pub fn likeness(&self) -> (u64, &'a str) {
        match self.source {
            Source::Line(kind, _) => (kind.shape, ""),
            Source::Fact(fact) => (0, &fact.rule),
        }
    }
}

/// Returns the candidates in the requested window, sorted by axis and position.
pub fn weigh(input: Input<'_>) -> Vec<Candidate<'_>> {
    let baseline = Baseline::new(input);
    let is_excerpt = input.is_excerpt();
    let gathered = gathered_roots(input.files);
    let chosen = chosen_files(input.files, &gathered);
    let of_file = |file| of_file(input, &baseline, file, chosen.contains(&file), is_excerpt);
    let mut lines = Vec::from_iter((0..input.files.len()).flat_map(of_file));

    for line in lines.iter_mut().filter(|line| !line.is_chosen && matches!(line.axis, Axis::Lines(_))) {
        line.weight *= if gathered.contains(&*input.files[line.file].root) { UNDATED_SHARE } else { 1.0 };
    }

    let facts = of_facts(input, &lines, &baseline, &chosen);
    // A silence cites the line that ends it, and does not stand for that line.
    let is_line = |it: &&Candidate<'_>| it.axis != Axis::Clock || !it.message.starts_with('<');
    let titled = BTreeSet::from_iter(facts.iter().filter(is_line).map(|fact| (fact.file, fact.line())));
    lines.retain(|line| !titled.contains(&(line.file, line.line())));
    lines.extend(facts);
    lines.sort_by_key(|candidate| (candidate.axis, candidate.from, candidate.file, candidate.line()));

    if !is_excerpt {
        fold_boots(input, &mut lines);
    }

    lines.retain(|candidate| {
        let period = (candidate.axis == Axis::Clock).then_some((candidate.from, candidate.to));
        input.window.overlaps(&candidate.host, period.map(|it| it.0), period.map(|it| it.1))
    });
    lines
}

/// Returns the candidates among the lines of a file.
///
/// A candidate is a line that the report may quote. Its weight is scaled by its novelty, which is 0 for a routine kind of
/// line and 1 for a new one. All lines count as new in a file that the operator chose, or if the input is only an excerpt.
fn of_file<'a>(
    input: Input<'a>,
    baseline: &Baseline,
    file: usize,
    is_chosen: bool,
    is_excerpt: bool,
) -> Vec<Candidate<'a>> {
    let report = &input.files[file];
    let mut lines = Vec::new();
    for kind in &report.kinds {
        let host = input.settled.host_of(input.files, file, &kind.host);
        let novelty =
            |axis| if is_excerpt || is_chosen { 1.0 } else { baseline.novelty_of_kind(file, axis, kind) };
        let (last_axis, last) = input.locate(file, &host, kind.last);
        let is_routine = novelty(last_axis) == 0.0;

        // A plain line tells nothing if it is routine, or if its file has no history and nobody chose it.
        let lacks_history = || report.span.is_none() && is_static(report);
        if kind.severity == Severity::Info && (is_routine || !is_chosen && lacks_history()) {
            continue;
        }

        for (index, sample) in kind.samples.iter().enumerate() {
            let [from, to] = [(sample.line.at, sample.line.place.line), sample.last]
                .map(|at| input.locate(file, &host, at).1);

            // A later sample of a routine kind matters only in a burst or at the asked time.
            if is_routine
                && index > 0
                && !is_burst(kind, sample)
                && !input.window.is_asked(from, to.max(from))
            {
                continue;
            }

            let line = Candidate { is_chosen, ..of_line(input, file, &host, kind, sample) };

            // One candidate without weight stands for all lines of a routine kind.
            if is_routine && index == 0 {
                lines.push(Candidate { to: last, count: kind.count, weight: 0.0, ..line.clone() });
            }

            let least_novelty = if is_burst(kind, sample) {
                BURST_NOVELTY
            } else {
                line.least_novelty(input, kind.occasions)
            };
            let own_novelty = if is_routine {
                0.0
            } else if index == 0 {
                novelty(line.axis)
            } else {
                // A later sample repeats the first one, so it is less new.
                novelty(line.axis) * 0.7
            };
            if !is_routine || least_novelty > 0.0 {
                lines.push(Candidate { weight: line.weight * own_novelty.max(least_novelty), ..line });
            }
        }
    }
    lines
}

/// Returns the root directories of the hosts whose files were collected as a whole, and not picked by a person.
fn gathered_roots(files: &[FileReport]) -> BTreeSet<&str> {
    let mut counts = BTreeMap::<&str, usize>::new();
    files.iter().for_each(|file| *counts.entry(&file.root).or_default() += 1);
    let is_collected =
        |file: &&FileReport| file.path.ends_with("COLLECT.txt") || file.path.contains("commands/");
    let large = counts.into_iter().filter(|(_, count)| *count > MAX_PICKED_FILES).map(|(root, _)| root);
    files.iter().filter(is_collected).map(|file| &*file.root).chain(large).collect()
}

/// Returns true for a file that describes a state, or is too short to have a history.
fn is_static(file: &FileReport) -> bool {
    file.lines <= EXCERPT_LINES || file.kind != FileKind::Log || is_state_dump(&file.path)
}

/// Returns the short files without timestamps that a person has added to the bundle. Skips the roots in `gathered`.
fn chosen_files(files: &[FileReport], gathered: &BTreeSet<&str>) -> BTreeSet<usize> {
    let is_bookkeeping = |path: &str| {
        ["etc/hostname", "etc/timezone", "etc/machine-id", ".md"].iter().any(|name| path.ends_with(name))
    };
    let is_note = |file: &FileReport| file.span.is_none() && is_static(file) && !file.kinds.is_empty();
    let notes =
        (0..files.len()).filter(|index| is_note(&files[*index]) && !is_bookkeeping(&files[*index].path));
    let notes = notes.filter(|index| !gathered.contains(&*files[*index].root));
    Some(BTreeSet::from_iter(notes)).filter(|notes| notes.len() <= MAX_CHOSEN_FILES).unwrap_or_default()
}

/// Returns a sampled line as a candidate for quoting, with a weight that says how much it tells. A plain line weighs 1,
/// and a line that reports a program's stop weighs most. A flood of errors, a known error code, and being a subsystem's
/// line each raise the weight.
fn of_line<'a>(
    input: Input<'a>,
    file: usize,
    host: &str,
    kind: &'a Kind,
    sample: &'a Sample,
) -> Candidate<'a> {
    let (axis, from) = input.locate(file, host, (sample.line.at, sample.line.place.line));
    let words = &input.book.rules.vocabulary;
    let message = sample.message();

    let mut weight = match kind.severity {
        Severity::Info if words.is_lifecycle(message) => 0.15,
        Severity::Info if message.trim_start().starts_with('#') => 0.3,
        _ if words.reports_stop(message) => 8.0,
        Severity::Info => 1.0,
        _ if words.is_tolerated(message) || words.is_lifecycle(message) => 1.0,
        Severity::Warning => 3.0,
        Severity::Error => 5.0,
        Severity::Critical => 6.0,
    };

    if kind.severity >= Severity::Error && sample.count >= FLOOD_LINES {
        weight *= 1.8;
    }
    if input.book.annotator.reason(message).is_some() {
        weight *= 1.15;
    }

    // The sample's end counts only if it is on the same axis as its start.
    let (last_axis, last) = input.locate(file, host, sample.last);
    let to = if last_axis == axis { last.max(from) } else { from };
    let least_severity = if words.reports_stop(message) { Severity::Error } else { Severity::Info };

    let line = Candidate {
        file,
        host: host.to_owned(),
        axis,
        from,
        to,
        count: sample.count,
        speaker: kind.program.clone(),
        message,
        severity: kind.severity.max(least_severity),
        source: Source::Line(kind, sample),
        weight,
        is_chosen: false,
        has_only_uptime: matches!(sample.line.at, LogTime::Uptime(..)),
        is_of_boot: false,
    };
    let factor = if line.is_background(input) && !words.reports_stop(message) {
        BACKGROUND_SHARE
    } else if line.is_of_subsystem(input) {
        1.8
    } else {
        1.0
    };
    Candidate { weight: weight * factor, ..line }
}

/// Returns the weight that a fact has if it is new.
pub fn fact_weight(fact: &Fact) -> f64 {
    let impact = if fact.role == FactRole::Impact { 4.0 } else { 0.0 };
    match (fact.role, fact.severity) {
        (FactRole::Context | FactRole::State, _) => 0.0,
        (_, Severity::Info) => 2.0,
        (_, Severity::Warning) => 7.0 + impact,
        (_, Severity::Error) => 13.0 + impact,
        (_, Severity::Critical) => 20.0 + impact,
    }
}

/// Returns a candidate for each fact. A fact that is only context has no weight, and appears only in a chain.
///
/// `lines` are the candidates among the plain lines, and `chosen` holds the files that the operator chose.
fn of_facts<'a>(
    input: Input<'a>,
    lines: &[Candidate<'a>],
    baseline: &Baseline,
    chosen: &BTreeSet<usize>,
) -> Vec<Candidate<'a>> {
    // Index the files by path, and the sampled lines and the times of the rules' matches by file and line number.
    let files = BTreeMap::from_iter(input.files.iter().enumerate().map(|(index, file)| (&*file.path, index)));
    let sampled = BTreeMap::from_iter(lines.iter().map(|line| ((line.file, line.line()), line)));
    let mut logged = BTreeMap::new();
    for (index, file) in input.files.iter().enumerate() {
        logged.extend(
            file.episodes.iter().map(|episode| ((index, episode.first.place.line), episode.first.at)),
        );
    }

    let mut out = Vec::new();
    let mut extents_by_rule = BTreeMap::new();
    for fact in input.facts {
        let Some((proof, &file)) = fact.evidence.first().and_then(|it| Some((it, files.get(&*it.file)?)))
        else {
            continue;
        };

        let at = logged.get(&(file, proof.line)).copied().filter(|_| !fact.standing).unwrap_or(LogTime::None);
        let (axis, from) =
            fact.start.map_or_else(|| input.locate(file, "", (at, proof.line)), |start| (Axis::Clock, start));

        // A computed fact may cite a description of bytes, and not the line's text.
        let line = sampled.get(&(file, proof.line)).filter(|line| line.proof().text == proof.text);
        let record = parse_line(proof.text.as_bytes());
        let parsed = record.and_then(|record| proof.text.get(proof.text.len() - record.message.len()..));
        let speaker = record.map(|record| String::from_utf8_lossy(record.program).into_owned());

        let to = fact.end.unwrap_or(from);
        join(&mut extents_by_rule, (&fact.rule, &fact.host, axis), Extent { from, to, occasions: 1 });
        out.push(Candidate {
            file,
            host: fact.host.clone(),
            axis,
            from,
            to,
            count: fact.count,
            speaker: line.map(|line| line.speaker.clone()).or(speaker).unwrap_or_default(),
            message: line.map(|line| line.message).or(parsed).unwrap_or(&proof.text),
            severity: if fact.role == FactRole::Context { Severity::Info } else { fact.severity },
            source: Source::Fact(fact),
            weight: fact_weight(fact),
            is_chosen: chosen.contains(&file) && axis != Axis::Clock,
            has_only_uptime: matches!(at, LogTime::Uptime(..)),
            is_of_boot: false,
        });
    }

    // Scale each weight by how new the fact's rule is on its host. Errors keep a minimum even if they are routine.
    let is_excerpt = input.is_excerpt();
    for candidate in out.iter_mut().filter(|candidate| !candidate.is_chosen && !is_excerpt) {
        let Some(fact) = candidate.fact() else { continue };
        let extent = extents_by_rule[&(&fact.rule, &fact.host, candidate.axis)];
        let novelty = baseline
            .novelty(candidate.file, candidate.axis, extent)
            .max(candidate.least_novelty(input, extent.occasions));
        candidate.weight *= match fact.severity {
            Severity::Critical => novelty.max(0.9),
            Severity::Error => novelty.max(REPEAT_NOVELTY),
            Severity::Warning | Severity::Info => novelty,
        };
    }

    // A fact without weight leaves its line to the other candidates.
    out.retain(|fact| {
        fact.weight > 0.0 || sampled.get(&(fact.file, fact.line())).is_none_or(|line| line.weight <= 2.0)
    });
    out
}

/// Removes the weight of the lines of boots and shutdowns, which are rare but show no fault.
///
/// A line keeps its weight if the logs have another boot, and the line is not in that one. A program that stops during
/// the boot keeps its last errors. A complaint at the asked time always keeps some weight.
fn fold_boots(input: Input<'_>, candidates: &mut [Candidate<'_>]) {
    let (boots, shutdowns) = boots_and_shutdowns(input);
    for (key @ (axis, host), times) in &boots {
        let on_host =
            candidates.iter_mut().filter(|it| it.axis == *axis && it.host == *host && !it.is_chosen);
        let mut on_host = Vec::from_iter(on_host.filter(|it| it.weight > 0.0));

        // A boot's period reaches from the shutdown before it, if any, to the end of the start-up. It is a range of
        // indices into `on_host`.
        let period = |boot: &i64| {
            let shutdown_within = |within: i64| {
                *shutdowns.get(key).and_then(|all| all.range(boot - within..=*boot).next()).unwrap_or(boot)
            };
            let (from, to) = match axis {
                Axis::Lines(_) => (shutdown_within(SHUTDOWN_LINES), end_of_run(&on_host, *boot)),
                _ => (shutdown_within(SHUTDOWN_TIME) - 2 * MICROS, boot + BOOT_TIME),
            };
            (*boot, on_host.partition_point(|it| it.from < from)..on_host.partition_point(|it| it.from <= to))
        };
        let periods = Vec::from_iter(times.iter().map(period));

        // Note in which boots each sort of line occurs. A line that occurs in several is usual.
        let mut boots_with = BTreeMap::<_, BTreeSet<i64>>::new();
        for (boot, lines) in &periods {
            for candidate in &on_host[lines.clone()] {
                boots_with.entry(candidate.likeness()).or_default().insert(*boot);
            }
        }

        for (boot, lines) in periods {
            let is_stop = |it: &&&mut Candidate<'_>| {
                it.from >= boot && input.book.rules.vocabulary.reports_stop(it.message)
            };
            let stops = BTreeSet::from_iter(on_host[lines.clone()].iter().filter(is_stop).map(|it| it.from));

            for candidate in &mut on_host[lines] {
                let is_fatal = candidate.severity >= Severity::Error
                    && stops.range(candidate.from..=candidate.from + LAST_WORDS).next().is_some();
                let is_usual = boots_with[&candidate.likeness()].len() > 1;
                let share = match candidate.source {
                    Source::Fact(fact) if fact.severity != Severity::Warning => 1.0,
                    _ if is_fatal && is_usual => 0.3,
                    _ if is_fatal => 1.0,
                    Source::Line(kind, _)
                        if is_usual || kind.occasions > 1 && candidate.severity < Severity::Error =>
                    {
                        if candidate.is_asked_complaint(input) {
                            BOOT_SHARE
                        } else {
                            0.0
                        }
                    }
                    _ if times.len() > 1 && candidate.from >= boot => 1.0,
                    _ if candidate.severity == Severity::Info => 0.0,
                    _ => BOOT_SHARE,
                };
                candidate.weight *= share;
                candidate.is_of_boot |= share <= BOOT_SHARE;
            }
        }
    }
}

/// Positions of events, by axis and host.
type Positions = BTreeMap<(Axis, String), BTreeSet<i64>>;

fn boots_and_shutdowns(input: Input<'_>) -> (Positions, Positions) {
    let mut boots = Positions::new();
    let mut shutdowns = Positions::new();
    for boot in input.boots {
        boots.entry((Axis::Clock, boot.host.clone())).or_default().insert(boot.at);
    }

    for (file, report) in input.files.iter().enumerate() {
        for episode in &report.episodes {
            let host = input.settled.host_of(input.files, file, &episode.host);
            let (axis, at) = input.locate(file, &host, (episode.first.at, episode.first.place.line));
            let rule = &input.book.rules.rules[episode.rule];
            if rule.boot && axis != Axis::Clock {
                boots.entry((axis, host)).or_default().insert(at);
            } else if rule.id == "admin.reboot" || rule.id == "boot.shutdown-mark" {
                shutdowns.entry((axis, host)).or_default().insert(at);
            }
        }
    }

    (boots, shutdowns)
}

/// Returns the last position of the candidates that follow each other closely from `start` on. The repetitions of a line
/// count too, because a boot lists many devices in the same words.
fn end_of_run(sorted: &[&mut Candidate<'_>], start: i64) -> i64 {
    let later = sorted[sorted.partition_point(|it| it.from < start)..].iter();
    later.fold(start, |end, next| {
        if next.from - end <= BOOT_LINE_GAP { end.max(next.to.min(next.from + BOOT_LIST_LINES)) } else { end }
    })
}
