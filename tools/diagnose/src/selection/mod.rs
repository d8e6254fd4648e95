//! Selects the lines that are worth reading, by time and novelty (docs/design/alarms.md#selection).
//!
//! 1. `candidates` weighs each sample of each kind, and each fact: by how new it is, and by how bad it sounds.
//! 2. `moments` groups the candidates by time, and chooses the group that the report is about.
//! 3. `quotes` ranks the lines of that moment and annotates them. `history` says when else they occurred.
//! 4. `relevance` decides whether a cause or a stated reason belongs to the heaviest of those lines.
//! 5. `failure` finds the line that says what failed, and `leads` the lines that most likely say why.
//!
//! The selection never names a cause. It only decides which facts the causes may rest on.

mod candidates;
mod failure;
mod history;
mod leads;
mod moments;
mod novelty;
mod quotes;
mod relevance;
mod subjects;

use holdfast_evidence::civil::MICROS;

use crate::computed::Boot;
use crate::facts::Fact;
use crate::resolve::Resolver;
use crate::rulebook::Rulebook;
use crate::scan::{EXCERPT_LINES, FileReport, LogTime};
use crate::window::Window;
use candidates::{Axis, Candidate};
use moments::Choice;

pub use failure::Act;
pub use quotes::Quotes;

/// The parts of an analysis that a selection reads.
#[derive(Clone, Copy)]
pub struct Input<'a> {
    pub book: &'a Rulebook,
    pub files: &'a [FileReport],
    pub settled: &'a Resolver,
    pub boots: &'a [Boot],
    /// The facts in `window`, with their IDs.
    pub facts: &'a [Fact],
    pub window: &'a Window,
}

impl Input<'_> {
    /// Returns true if no log is long enough to show what is usual.
    fn is_excerpt(&self) -> bool {
        self.files.iter().all(|file| file.lines <= EXCERPT_LINES || file.content.is_some())
    }

    /// Returns the axis and position of a line.
    fn locate(&self, file: usize, host: &str, (at, number): (LogTime, u64)) -> (Axis, i64) {
        match (self.settled.instant(file, host, at), at) {
            (Some(instant), _) => (Axis::Clock, instant),
            (None, LogTime::Uptime(uptime, boot)) if self.files[file].span.is_some() => {
                (Axis::Uptime(file, boot), uptime)
            }
            (None, _) => (Axis::Lines(file), crate::scan::position((LogTime::None, number))),
        }
    }
}

/// The periods before and after a moment's time that belong to the moment.
pub const BEFORE: i64 = 15 * 60 * MICROS;
pub const AFTER: i64 = 5 * 60 * MICROS;

/// The candidates of a bundle, and the choice among them.
pub struct Selection<'a> {
    input: Input<'a>,
    candidates: Vec<Candidate<'a>>,
    choice: Choice,
}

impl<'a> Selection<'a> {
    pub fn new(input: Input<'a>) -> Selection<'a> {
        let candidates = candidates::weigh(input);
        Selection { choice: moments::choose(input, &candidates), candidates, input }
    }

    /// Returns true if a fact lies in the chosen moment, or has no time.
    pub fn includes(&self, fact: &Fact) -> bool {
        fact.standing || fact.start.zip(fact.end).is_none_or(|(start, end)| self.overlaps(start, end))
    }

    /// Returns true if a period in UTC microseconds overlaps the chosen moment.
    pub fn overlaps(&self, start: i64, end: i64) -> bool {
        self.choice.period.is_some_and(|(from, to)| start <= to && end >= from)
    }
}
