//! The benchmark workloads (rows of the result table) and their measurements.

/// A workload, shown as one row of the result table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Row {
    /// Identifier accepted by `--only`.
    pub key: &'static str,
    /// Label in the table.
    pub name: &'static str,
    /// True for writes, false for reads.
    pub write: bool,
    /// True for random access, false for sequential access.
    pub random: bool,
    /// Request size in KiB.
    pub kib: u32,
    /// Requests in flight.
    pub depth: usize,
}

const fn row(
    key: &'static str,
    name: &'static str,
    write: bool,
    random: bool,
    kib: u32,
    depth: usize,
) -> Row {
    Row { key, name, write, random, kib, depth }
}

impl Row {
    /// All workloads, in table order.
    pub const ALL: [Row; 6] = [
        row("write-1", "4 KiB random write, depth 1", true, true, 4, 1),
        row("write-32", "4 KiB random write, depth 32", true, true, 4, 32),
        row("read-1", "4 KiB random read, depth 1", false, true, 4, 1),
        row("read-32", "4 KiB random read, depth 32", false, true, 4, 32),
        row("seq-write-8", "128 KiB seq. write, depth 8", true, false, 128, 8),
        row("seq-read-8", "128 KiB seq. read, depth 8", false, false, 128, 8),
    ];

    /// Looks up a workload by its key.
    pub fn find(key: &str) -> Option<Row> {
        Row::ALL.into_iter().find(|r| r.key == key)
    }

    /// Returns the fio option for the access pattern.
    pub fn pattern(&self) -> &'static str {
        match (self.random, self.write) {
            (true, true) => "--rw=randwrite",
            (true, false) => "--rw=randread",
            (false, true) => "--rw=write",
            (false, false) => "--rw=read",
        }
    }
}

/// The duration and data size of a benchmark run.
#[derive(Clone, Copy, Debug)]
pub struct Scale {
    /// Duration of each workload on Holdfast.
    pub seconds: u64,
    /// Duration of each baseline round, which runs on a plain file without Holdfast.
    pub raw_seconds: u64,
    /// Size of the range that every workload accesses. The range is written once before any measurement.
    pub span_mib: u64,
}

/// The throughput and latency of one round, which is a single run of a workload.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Measurement {
    /// Requests per second.
    pub iops: f64,
    pub bytes_per_second: f64,
    /// Mean request latency, in microseconds.
    pub mean_us: f64,
    /// Median request latency.
    pub p50_us: f64,
    /// 99th percentile of the request latency.
    pub p99_us: f64,
    /// Total number of requests.
    pub count: u64,
}

/// Returns the round with the median IOPS.
pub fn median(mut rounds: Vec<Measurement>) -> Measurement {
    rounds.sort_by(|a, b| a.iops.total_cmp(&b.iops));
    rounds.get(rounds.len() / 2).copied().unwrap_or_default()
}

/// Returns the IOPS ratio of the fastest to the slowest round, as a measure of noise on the host.
pub fn spread(rounds: &[Measurement]) -> f64 {
    let iops = || rounds.iter().map(|r| r.iops);
    iops().fold(0.0, f64::max) / iops().fold(f64::INFINITY, f64::min).max(1.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_of_three_rounds_is_neither_the_fastest_nor_the_slowest() {
        let round = |iops| Measurement { iops, ..Measurement::default() };
        assert_eq!(median(vec![round(900.0), round(20.0), round(500.0)]).iops, 500.0);
        assert_eq!(median(vec![]), Measurement::default());
    }

    #[test]
    fn the_spread_is_that_of_the_fastest_round_over_the_slowest() {
        let round = |iops| Measurement { iops, ..Measurement::default() };
        assert_eq!(spread(&[round(900.0), round(300.0), round(500.0)]), 3.0);
        assert_eq!(spread(&[]), 0.0);
    }

    #[test]
    fn every_row_is_found_by_its_key_and_no_other() {
        for row in Row::ALL {
            assert_eq!(Row::find(row.key), Some(row));
        }
        assert_eq!(Row::find("write"), None);
    }
}
