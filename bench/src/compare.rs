//! The report of `--against`: an old and a new program, measured in turn.
//!
//! The ratio of the two programs is computed for each round, and the median is reported. A change in the machine's speed
//! therefore spoils only the round in which it happens.

use crate::counts::Counts;
use crate::report;
use crate::row::Row;
use serde_json::{Value, json};

/// The result of one timed round of one program.
#[derive(Clone, Copy, Debug)]
pub struct Round {
    pub iops: f64,
    /// CPU time of all daemons per request, in microseconds.
    pub cpu_us: f64,
}

/// The results of one program in one row.
#[derive(Debug, Default)]
pub struct Side {
    pub rounds: Vec<Round>,
    pub counts: Counts,
}

/// The results of both programs in one row.
#[derive(Debug)]
pub struct Comparison {
    /// Heading, such as `3 copies, 3 hosts, NBD`.
    pub section: String,
    pub row: Row,
    pub old: Side,
    pub new: Side,
}

type Figure = fn(&Round) -> f64;
const IOPS: Figure = |round| round.iops;
const CPU: Figure = |round| round.cpu_us;

/// Returns the lowest value, the median and the highest value.
pub fn summary(values: impl Iterator<Item = f64>) -> [f64; 3] {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    let Some(last) = values.len().checked_sub(1) else { return [f64::NAN; 3] };
    [values[0], f64::midpoint(values[last / 2], values[last.div_ceil(2)]), values[last]]
}

impl Side {
    fn median(&self, figure: Figure) -> f64 {
        summary(self.rounds.iter().map(figure))[1]
    }

    fn cells(&self, row: &str, program: &str) -> Vec<String> {
        let iops = format!("{:.0}", self.median(IOPS));
        let cpu = format!("{:.1}", self.median(CPU));
        [[row.to_owned(), program.to_owned(), iops, cpu], self.counts.cells()].concat()
    }

    fn json(&self) -> Value {
        let rounds = self.rounds.iter().map(|r| json!({ "iops": r.iops, "cpu_us_per_io": r.cpu_us }));
        json!({
            "iops": self.median(IOPS), "cpu_us_per_io": self.median(CPU), "per_io": self.counts.json(),
            "rounds": rounds.collect::<Value>(),
        })
    }
}

impl Comparison {
    fn ratios(&self, figure: Figure) -> [f64; 3] {
        summary(self.new.rounds.iter().zip(&self.old.rounds).map(|(new, old)| figure(new) / figure(old)))
    }
}

fn sections(all: &[Comparison]) -> impl Iterator<Item = &[Comparison]> {
    all.chunk_by(|a, b| a.section == b.section)
}

/// Formats the results as one table per section.
pub fn table(all: &[Comparison]) -> String {
    let lines = |c: &Comparison| {
        let ratios = [IOPS, CPU].map(|figure| {
            let [low, median, high] = c.ratios(figure);
            format!("{median:.2} ({low:.2}-{high:.2})")
        });
        [c.old.cells(c.row.name, "old"), [c.new.cells("", "new"), ratios.to_vec()].concat()]
    };
    let headings =
        [&["", "", "IO/s", "CPU us/IO"][..], &Counts::HEADINGS, &["IO/s new/old", "CPU new/old"]].concat();
    let tables = sections(all).map(|rows| {
        format!("{}\n{}\n\n", rows[0].section, report::grid(&headings, rows.iter().flat_map(lines)))
    });
    tables.collect::<Vec<_>>().concat()
        + "new/old: the median of the rounds' ratios, with the lowest and the highest.\n"
        + report::COUNTS_NOTE
}

/// Returns the results as one JSON object per section.
pub fn json(all: &[Comparison]) -> Vec<Value> {
    let line = |c: &Comparison| {
        json!({
            "row": c.row.key, "name": c.row.name, "old": c.old.json(), "new": c.new.json(),
            "iops_ratio": c.ratios(IOPS)[1], "cpu_ratio": c.ratios(CPU)[1],
        })
    };
    sections(all)
        .map(|rows| json!({ "name": rows[0].section, "rows": rows.iter().map(line).collect::<Value>() }))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_that_slows_down_within_a_round_does_not_change_the_ratio() {
        let side = |iops: [f64; 3]| Side {
            rounds: iops.map(|iops| Round { iops, cpu_us: 800.0 / iops }).to_vec(),
            counts: Counts::default(),
        };
        let old = side([400.0, 400.0, 100.0]);
        let new = side([800.0, 200.0, 200.0]);
        let all = [Comparison { section: "NBD".to_owned(), row: Row::ALL[0], old, new }];
        assert!(table(&all).contains("2.00 (0.50-2.00)"));
        assert_eq!(json(&all)[0]["rows"][0]["cpu_ratio"], 0.5);
    }

    #[test]
    fn the_median_of_an_even_number_of_rounds_lies_between_the_middle_ones() {
        assert_eq!(summary([9.0, 1.0, 2.0, 4.0].into_iter()), [1.0, 3.0, 9.0]);
    }
}
