//! Says on which other days a host logged the same warning or error. That pattern is often the diagnosis.

use std::collections::BTreeSet;

use holdfast_evidence::civil::{DAY_SECONDS, MICROS};

use super::candidates::{Axis, Candidate, Source};
use super::{Input, Selection};
use crate::rules::Severity;
use crate::words::Localised;

const DAY: i64 = DAY_SECONDS * MICROS;
const HOUR: i64 = DAY / 24;

impl Selection<'_> {
    /// Returns the history of a complaint, or `None` if it occurred on no other day.
    ///
    /// A complaint is a line that reports a warning or worse. Its history is a phrase such as "also on 3 other days".
    pub(super) fn history(&self, line: &Candidate<'_>) -> Option<Localised> {
        if line.axis != Axis::Clock || line.severity == Severity::Info {
            return None;
        }

        let zone = self.input.settled.hosts.get(&line.host).map_or(0, |host| host.zone.micros());
        let day = |micros: i64| (micros + zone).div_euclid(DAY);
        let mut others = self.occasions(line);
        others.sort_unstable();

        // Extend this line's incident backwards and forwards over occasions that are at most an hour apart.
        let mut start = line.from;
        for (from, to) in others.iter().rev() {
            if *to >= start - HOUR {
                start = start.min(*from);
            }
        }
        let mut end = line.from;
        for (from, to) in &others {
            if *from <= end + HOUR {
                end = end.max(*to);
            }
        }

        // The incident itself is no history, even if it crosses midnight, unless it goes on for a whole day.
        if end - start < DAY {
            others.retain(|(from, to)| *from < start || *to > end);
        }

        let mut days = BTreeSet::from_iter(others.iter().flat_map(|(from, to)| day(*from)..=day(*to)));
        days.remove(&day(line.from));

        // The hour is the same if every other occasion is short and begins within an hour of this line's time of day.
        let is_same_hour = others
            .iter()
            .all(|(from, to)| to - from < DAY / 2 && (from - line.from + HOUR).rem_euclid(DAY) <= 2 * HOUR);
        Some(match days.len() {
            0 => return None,
            1 => Localised::new("also on 1 other day", &[]),
            n if is_same_hour => Localised::new("also on {n} other days, at about this hour", &[("n", &n)]),
            n => Localised::new("also on {n} other days", &[("n", &n)]),
        })
    }

    /// Returns the start and end of each occasion of a line's kind or rule on its host.
    fn occasions(&self, line: &Candidate<'_>) -> Vec<(i64, i64)> {
        let Input { files, settled, facts, .. } = self.input;
        match line.source {
            Source::Fact(fact) => {
                let alike = facts.iter().filter(|it| it.rule == fact.rule && it.host == fact.host);
                // A computed fact, such as a reset, can span days on which nothing was logged.
                alike.filter_map(|it| it.start.zip(if it.count > 1 { it.end } else { it.start })).collect()
            }
            Source::Line(kind, _) => {
                let kinds = files
                    .iter()
                    .enumerate()
                    .flat_map(|(file, report)| report.kinds.iter().map(move |it| (file, it)));
                let alike = kinds.filter(|(file, it)| {
                    it.shape == kind.shape && settled.host_of(files, *file, &it.host) == line.host
                });
                let periods = alike.flat_map(|(file, it)| it.periods().map(move |period| (file, period)));
                let instant = |file, at| settled.instant(file, &line.host, at);
                periods.filter_map(|(file, (from, to))| instant(file, from).zip(instant(file, to))).collect()
            }
        }
    }
}
