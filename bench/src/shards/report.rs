//! The report of `--shards`. Each ratio is the median of the rounds' own ratios, as with `--against`.

use crate::compare::summary;
use crate::report::grid;
use crate::row::Row;
use serde_json::{Value, json};
use std::time::Duration;

/// The result of one round on one side.
#[derive(Debug)]
pub struct Round {
    pub requests: u64,
    pub iops: f64,
    /// CPU time of each data thread of each host.
    pub threads: Vec<Duration>,
    /// CPU time including the daemons' other threads.
    pub total: Duration,
}

impl Round {
    fn per_request(&self, time: Duration) -> f64 {
        time.as_secs_f64() * 1e6 / self.requests as f64
    }
}

/// The results of one row.
#[derive(Debug)]
pub struct Comparison {
    pub section: String,
    pub row: Row,
    /// The rounds of the baseline, and those with shards.
    pub rounds: [Vec<Round>; 2],
}

type Figure = fn(&Round) -> f64;

/// The figures, each with its JSON key and its heading.
const FIGURES: [(&str, &str, Figure); 4] = [
    ("iops", "IO/s", |r| r.iops),
    ("busiest_us_per_io", "busiest us/IO", |r| {
        r.per_request(r.threads.iter().copied().max().unwrap_or_default())
    }),
    ("data_us_per_io", "data us/IO", |r| r.per_request(r.threads.iter().sum())),
    ("cpu_us_per_io", "total us/IO", |r| r.per_request(r.total)),
];

impl Comparison {
    fn median(&self, side: usize, figure: Figure) -> f64 {
        summary(self.rounds[side].iter().map(figure))[1]
    }

    fn ratios(&self, figure: Figure) -> [f64; 3] {
        summary(self.rounds[1].iter().zip(&self.rounds[0]).map(|(new, old)| figure(new) / figure(old)))
    }

    fn lines(&self, labels: [&str; 2]) -> [Vec<String>; 3] {
        let line = |row: &str, label: &str, cell: &dyn Fn(Figure) -> String| {
            [row.to_owned(), label.to_owned()].into_iter().chain(FIGURES.map(|(.., f)| cell(f))).collect()
        };
        [
            line(self.row.name, labels[0], &|figure| format!("{:.1}", self.median(0, figure))),
            line("", labels[1], &|figure| format!("{:.1}", self.median(1, figure))),
            line("", "ratio", &|figure| {
                let [low, median, high] = self.ratios(figure);
                format!("{median:.2} ({low:.2}-{high:.2})")
            }),
        ]
    }

    fn json(&self) -> Value {
        let object = |of: &dyn Fn(Figure) -> f64| Value::from_iter(FIGURES.map(|(key, _, f)| (key, of(f))));
        let round = |round: &Round| {
            let mut figures = object(&|figure| figure(round));
            figures["threads_us_per_io"] =
                round.threads.iter().map(|time| round.per_request(*time)).collect();
            figures
        };
        let side = |side| {
            let mut figures = object(&|figure| self.median(side, figure));
            figures["rounds"] = self.rounds[side].iter().map(round).collect();
            figures
        };
        json!({
            "row": self.row.key, "name": self.row.name, "baseline": side(0), "sharded": side(1),
            "ratios": object(&|figure| self.ratios(figure)[1]),
        })
    }
}

fn sections(all: &[Comparison]) -> impl Iterator<Item = &[Comparison]> {
    all.chunk_by(|a, b| a.section == b.section)
}

/// Formats one table per section. `labels` names the two sides.
pub fn table(all: &[Comparison], labels: [&str; 2]) -> String {
    let headings = [&["", ""][..], &FIGURES.map(|(_, heading, _)| heading)].concat();
    let tables = sections(all).map(|rows| {
        format!("{}\n{}\n\n", rows[0].section, grid(&headings, rows.iter().flat_map(|row| row.lines(labels))))
    });
    tables.collect::<Vec<_>>().concat()
        + "busiest, data, total: CPU time of the busiest data thread, of all data threads, and of all threads.\n\
           ratio: the median of the rounds' ratios, with the lowest and the highest. Each volume has the row's depth."
}

/// Returns one JSON object per section.
pub fn json(all: &[Comparison]) -> Value {
    sections(all)
        .map(|rows| json!({ "name": rows[0].section, "rows": Value::from_iter(rows.iter().map(Comparison::json)) }))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_busiest_thread_is_divided_by_the_requests_of_all_threads() {
        let side = |requests, seconds: &[u64]| {
            let threads = seconds.iter().copied().map(Duration::from_secs).collect();
            vec![Round { requests, iops: 1.0, threads, total: Duration::from_secs(9) }]
        };
        let rounds = [side(10, &[4]), side(20, &[2, 6])];
        let all = [Comparison { section: String::new(), row: Row::ALL[0], rounds }];
        assert!(table(&all, ["old", "new"]).contains("0.75 (0.75-0.75)"));
        assert_eq!(json(&all)[0]["rows"][0]["ratios"]["data_us_per_io"], 1.0);
    }
}
