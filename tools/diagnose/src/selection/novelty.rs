//! Measures how new a kind of line or a fact is, compared with the period that the logs cover.

use std::collections::BTreeMap;

use holdfast_evidence::civil::{DAY_SECONDS, MICROS};
use holdfast_evidence::place::rotation;

use super::candidates::Axis;
use super::{AFTER, BEFORE, Input};
use crate::rules::Severity;
use crate::scan::{EXCERPT_LINES, Kind, OCCASION_GAP, Sample};

/// A kind is new if it was absent for this many of its usual intervals.
const QUIET_INTERVALS: f64 = 25.0;
/// A kind with a lower novelty occurs throughout the log.
const MIN_NOVELTY: f64 = 0.15;
/// A log of this duration shows what is usual, however few lines it has.
const HISTORY: i64 = 2 * DAY_SECONDS * MICROS;
/// An occasion is a burst if it has this many times as many lines as the kind's other occasions have on average.
const BURST_FACTOR: u64 = 30;

/// The first and last position of a kind, fact or log on an axis, and the number of its occasions.
#[derive(Debug, Clone, Copy)]
pub struct Extent {
    pub from: i64,
    pub to: i64,
    pub occasions: u64,
}

impl Extent {
    /// Joins the extents of two files. If they overlap, the files probably have the same lines.
    fn join(&mut self, other: Extent) {
        let overlap = other.from <= self.to + OCCASION_GAP && self.from <= other.to + OCCASION_GAP;
        let occasions =
            if overlap { self.occasions.max(other.occasions) } else { self.occasions + other.occasions };
        *self = Extent { from: self.from.min(other.from), to: self.to.max(other.to), occasions };
    }

    /// Returns 1 for a kind or fact that occurs once in logs of this extent, down to 0 for one that is routine.
    fn novelty(self, logs: Extent) -> f64 {
        let length = (self.to - self.from) as f64;
        let span = (logs.to - logs.from) as f64;
        if length <= ((BEFORE + AFTER) as f64).min(span / 4.0).max(OCCASION_GAP as f64) {
            return 1.0;
        }
        let intervals =
            if self.occasions > 1 { (self.occasions - 1) as f64 } else { length / OCCASION_GAP as f64 };
        let quiet = (span - length).max(0.0) / (length / intervals);
        let rarity = match self.occasions {
            2 => 0.2,
            3 | 4 => 0.1,
            _ => 0.0,
        };
        Some((quiet / QUIET_INTERVALS + rarity).min(0.9))
            .filter(|novelty| *novelty >= MIN_NOVELTY)
            .unwrap_or(0.0)
    }
}

pub fn join<K: Ord>(extents: &mut BTreeMap<K, Extent>, key: K, extent: Extent) {
    extents.entry(key).and_modify(|known| known.join(extent)).or_insert(extent);
}

/// The extents of all kinds and logs. All hosts count, so a line that is routine on another host is not new.
pub struct Baseline {
    kinds: BTreeMap<(u64, Axis), Extent>,
    /// The period in which a line would have been seen, by file.
    periods: BTreeMap<(usize, Axis), Extent>,
}

impl Baseline {
    /// Measures when each kind of line occurs, and which period each file is compared with. Together they tell whether a
    /// line is new. An extent is a first and a last position on an axis, which is the clock, the uptime or the line
    /// numbers.
    pub fn new(input: Input<'_>) -> Baseline {
        let mut kinds = BTreeMap::new();
        let mut files = BTreeMap::new();
        for (file, report) in input.files.iter().enumerate() {
            for kind in &report.kinds {
                let host = input.settled.host_of(input.files, file, &kind.host);
                let first = &kind.samples[0].line;
                let (axis, to) = input.locate(file, &host, kind.last);
                let (first_axis, from) = input.locate(file, &host, (first.at, first.place.line));
                let from = if first_axis == axis { from } else { to };
                let extent = Extent { from: from.min(to), to: from.max(to), occasions: kind.occasions };
                join(&mut kinds, (kind.shape, axis), extent);
                join(&mut files, (file, axis), extent);
            }
        }

        // Merge the extents of the files per log with its rotations, and per axis.
        let mut logs = BTreeMap::new();
        let mut all = BTreeMap::new();
        let log_of = |(file, axis): (usize, Axis)| (rotation(&input.files[file].path).0, axis);
        for (key, extent) in &files {
            join(&mut logs, log_of(*key), *extent);
            join(&mut all, key.1, *extent);
        }

        // A log and its rotations say nothing about the time before them. But a log that has only the incident is
        // silent on other days, and there the other logs give the period.
        let period = |key: (usize, Axis)| {
            let (file_index, axis) = key;
            let own = logs[&log_of(key)];
            let file = &input.files[file_index];
            let is_routine = |kind: &Kind| kind.severity == Severity::Info && kind.count > 1;
            let is_busy = file.lines > EXCERPT_LINES && file.kinds.iter().any(is_routine);
            let needed_length = if is_busy { BEFORE + AFTER } else { HISTORY };
            let period = if own.to - own.from >= needed_length { own } else { all[&axis] };
            (key, period)
        };

        Baseline { kinds, periods: files.into_keys().map(period).collect() }
    }

    /// Returns the novelty of a kind or fact that occurs in a file, from 0 to 1.
    pub fn novelty(&self, file: usize, axis: Axis, extent: Extent) -> f64 {
        self.periods.get(&(file, axis)).copied().map_or(1.0, |mut period| {
            period.join(extent);
            extent.novelty(period)
        })
    }

    pub fn novelty_of_kind(&self, file: usize, axis: Axis, kind: &Kind) -> f64 {
        self.kinds.get(&(kind.shape, axis)).map_or(1.0, |extent| self.novelty(file, axis, *extent))
    }
}

/// Returns true if a complaint comes far more often on this occasion than on its others.
pub fn is_burst(kind: &Kind, sample: &Sample) -> bool {
    let is_comparable = kind.severity > Severity::Info && kind.occasions > 2;
    is_comparable && sample.count >= BURST_FACTOR * (kind.count - sample.count).div_ceil(kind.occasions - 1)
}
