//! Benchmark output, as a table or as JSON. Results are compared with a baseline: the same workload on a file
//! on the same disk, without Holdfast (the "raw file").

use crate::counts::Counts;
use crate::metrics::{RemoteStages, Stages};
use crate::row::{Measurement, Row};
use comfy_table::{CellAlignment, Table, presets};
use serde_json::{Value, json};
use std::fmt::Write;

/// The result of one workload for one cluster size and protocol.
#[derive(Clone, Debug)]
pub struct RowResult {
    pub row: Row,
    /// The measurement of Holdfast.
    pub measured: Measurement,
    /// The baseline: the same workload on a file on the same disk, without Holdfast. This is the median of
    /// its rounds.
    pub raw: Measurement,
    /// IOPS ratio of the fastest to the slowest baseline round. A high value means that the host was noisy.
    pub raw_spread: f64,
    /// A second baseline, with a flush after each write. Only set for writes at a queue depth above 1, where
    /// `raw` does not flush.
    pub raw_flushed: Option<Measurement>,
    /// CPU time of all daemons per request, in microseconds.
    pub cpu_us: f64,
    pub counts: Counts,
    /// Breakdown of the write latency.
    pub stages: Option<Stages>,
}

impl RowResult {
    /// Returns Holdfast's IOPS as a fraction of the baseline (`raw`), which is measured without Holdfast.
    fn ratio_to_raw(&self) -> f64 {
        self.measured.iops / self.raw.iops.max(1.0)
    }
    /// Returns Holdfast's write IOPS as a fraction of `raw_flushed`, the baseline that flushes after every
    /// write. Holdfast's IOPS are multiplied by `copies`, because all copies are written to the same physical
    /// disk.
    fn ratio_to_flushed(&self, copies: usize) -> Option<f64> {
        self.raw_flushed.map(|raw| self.measured.iops * copies as f64 / raw.iops.max(1.0))
    }
}

/// The results of all workloads for one cluster size and protocol.
#[derive(Clone, Debug)]
pub struct Section {
    /// Heading, such as `3 copies, 3 hosts, NBD`.
    pub name: String,
    /// Number of copies. All are on the same physical disk.
    pub copies: usize,
    pub lines: Vec<RowResult>,
    /// Peak resident memory of each daemon in bytes, sampled after each workload.
    pub resident: Vec<u64>,
}

/// Maximum IOPS ratio of the fastest to the slowest baseline round. Above it, the result is flagged as
/// unreliable.
const MAX_SPREAD: f64 = 1.5;

const NOTE: &str = "of raw: against the median of the rounds on the raw file (O_DIRECT) before and after the row; \
its writes are flushed one by one at depth 1 and not at all at greater depth. Holdfast's are always flushed on a \
write quorum.
of flushed: all copies lie on this one disk, so that it writes and flushes as often for each write; against as many writers \
on the raw file as the row is deep, each of which flushes after each write.";

/// Explanation of the columns that both reports have.
pub const COUNTS_NOTE: &str = "/IO: processor time, system calls, disk reads and disk bytes of all daemons per request. \
The counts come from an extra round that is not timed.";

/// Lays out a table whose first column has labels, and whose other columns have numbers.
pub fn grid(headings: &[&str], lines: impl Iterator<Item = Vec<String>>) -> Table {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_header(headings).add_rows(lines);
    for column in table.column_iter_mut().skip(1) {
        column.set_cell_alignment(CellAlignment::Right);
    }
    table
}

/// Formats the results as one table per section.
pub fn table(sections: &[Section]) -> String {
    let mut text = String::new();
    for section in sections {
        let headings = [
            &["", "IO/s", "MB/s", "p50 us", "p99 us", "CPU us/IO"][..],
            &Counts::HEADINGS,
            &["raw IO/s", "raw flushed", "of raw", "of flushed"],
        ];
        let table =
            grid(&headings.concat(), section.lines.iter().map(|line| cells(line, section.copies).to_vec()));

        let resident: Vec<String> =
            section.resident.iter().map(|r| format!("{:.0}", *r as f64 / 1e6)).collect();
        // Writing to a `String` cannot fail.
        let _ = writeln!(text, "{}\n{table}", section.name);
        let _ = writeln!(text, " resident, each daemon: {} MB", resident.join(", "));

        for line in section.lines.iter().filter(|l| l.raw_spread > MAX_SPREAD) {
            let _ = writeln!(
                text,
                " {}: raw rounds differ by a factor of {:.1}; the machine was busy, the ratio is doubtful",
                line.row.name, line.raw_spread
            );
        }

        for line in section.lines.iter() {
            if let Some(stages) = line.stages {
                let _ = writeln!(text, " {}", latency_breakdown(line, stages));
            }
        }

        text.push('\n');
    }
    format!("{text}{COUNTS_NOTE}\n{NOTE}")
}

fn cells(line: &RowResult, copies: usize) -> [String; 14] {
    let [calls, reads, read, written] = line.counts.cells();
    let m = &line.measured;
    [
        line.row.name.to_owned(),
        format!("{:.0}", m.iops),
        format!("{:.1}", m.bytes_per_second / 1e6),
        format!("{:.0}", m.p50_us),
        format!("{:.0}", m.p99_us),
        format!("{:.1}", line.cpu_us),
        calls,
        reads,
        read,
        written,
        format!("{:.0}", line.raw.iops),
        line.raw_flushed.map_or_else(String::new, |r| format!("{:.0}", r.iops)),
        format!("{:.2}", line.ratio_to_raw()),
        line.ratio_to_flushed(copies).map_or_else(String::new, |part| format!("{part:.2}")),
    ]
}

/// Formats the mean write latency, split into stages. Time that the owner's metrics do not cover is shown as
/// "client and gateway". It includes the client's sockets and the round trip between gateway and owner.
fn latency_breakdown(line: &RowResult, s: Stages) -> String {
    let mean = line.measured.mean_us;
    let rest = mean - s.queue - s.quorum;
    let mut text = format!(
        "{} took {mean:.0} us on average: client and gateway {rest:.0}, owner's queue {:.0}, until the quorum {:.0}; the \
         own copy {:.0}",
        line.row.name, s.queue, s.quorum, s.own_journal
    );
    // Writing to a `String` cannot fail.
    if let Some(RemoteStages { network, journal }) = s.others {
        let _ =
            write!(text, ", another {:.0} (network {network:.0}, journal {journal:.0})", network + journal);
    }
    let _ = write!(text, "; one flush {:.0}", s.flush);
    text
}

/// Returns the results as one JSON object per section.
pub fn json(sections: &[Section]) -> Vec<Value> {
    let round = |measured: &Measurement| {
        json!({
            "iops": measured.iops, "bytes_per_second": measured.bytes_per_second, "mean_us": measured.mean_us,
            "p50_us": measured.p50_us, "p99_us": measured.p99_us, "count": measured.count,
        })
    };

    let stages = |s: Stages| {
        json!({
            "writes": s.writes, "queue_us": s.queue, "own_journal_us": s.own_journal, "quorum_us": s.quorum,
            "flush_us": s.flush, "network_us": s.others.map(|o| o.network), "other_journal_us": s.others.map(|o| o.journal),
        })
    };

    let line = |result: &RowResult, copies| {
        json!({
            "row": result.row.key, "name": result.row.name, "measured": round(&result.measured),
            "raw": round(&result.raw), "raw_spread": result.raw_spread,
            "raw_flushed": result.raw_flushed.as_ref().map(round),
            "ratio_to_raw": result.ratio_to_raw(), "ratio_to_flushed": result.ratio_to_flushed(copies),
            "cpu_us_per_io": result.cpu_us, "per_io": result.counts.json(),
            "write_time": result.stages.map(stages),
        })
    };

    let section = |s: &Section| {
        let lines: Vec<Value> = s.lines.iter().map(|l| line(l, s.copies)).collect();
        json!({ "name": s.name, "copies": s.copies, "rows": lines, "resident_bytes": s.resident })
    };

    sections.iter().map(section).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn example() -> Section {
        let m = |iops| Measurement { iops, mean_us: 400.0, ..Measurement::default() };
        let stages = Stages {
            writes: 9.0,
            queue: 5.0,
            own_journal: 150.0,
            quorum: 250.0,
            flush: 120.0,
            others: Some(RemoteStages { network: 90.0, journal: 140.0 }),
        };

        let line = RowResult {
            row: Row::ALL[0],
            measured: m(2500.0),
            raw: m(5000.0),
            raw_spread: 2.5,
            raw_flushed: Some(m(10_000.0)),
            cpu_us: 70.0,
            counts: Counts::default(),
            stages: Some(stages),
        };

        Section {
            name: "three copies, NBD".to_owned(),
            copies: 3,
            lines: vec![line],
            resident: vec![90_000_000; 3],
        }
    }

    #[test]
    fn the_table_has_the_ratio_the_memory_and_where_the_time_went() {
        let text = table(&[example()]);
        for part in [
            "0.50",
            "0.75",
            "90, 90, 90 MB",
            "queue 5",
            "quorum 250",
            "gateway 145",
            "factor of 2.5",
            "network 90",
            "flush 120",
        ] {
            assert!(text.contains(part), "{part} lacks:\n{text}");
        }
    }

    #[test]
    fn the_json_report_matches_the_table() {
        let value = json(&[example()]);
        let row = &value[0]["rows"][0];
        assert_eq!((row["ratio_to_raw"].as_f64(), row["row"].as_str()), (Some(0.5), Some("write-1")));
        assert_eq!(row["ratio_to_flushed"], 0.75);
        assert_eq!(
            (&row["write_time"]["quorum_us"], &row["write_time"]["network_us"]),
            (&json!(250.0), &json!(90.0))
        );
    }
}
