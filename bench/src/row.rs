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
    /// Offset of the first request, in KiB.
    pub start_kib: u64,
    pub volume: Volume,
    /// False for a row that runs only when `--only` names it.
    pub by_default: bool,
}

/// The volume on which a row runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Volume {
    /// A small volume that is written completely.
    Filled,
    /// A large volume with one written block in every `stride_kib`. Requests go only to these blocks.
    Sparse { gib: u64, stride_kib: u64 },
}

impl Volume {
    pub fn mib(self, scale: Scale) -> u64 {
        match self {
            Volume::Filled => scale.span_mib,
            Volume::Sparse { gib, .. } => gib << 10,
        }
    }
}

/// The protocol between the load generator and the daemon.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Protocol {
    Nbd,
    Iscsi,
}

impl std::fmt::Display for Protocol {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Protocol::Nbd => "NBD",
            Protocol::Iscsi => "iSCSI",
        })
    }
}

const EXTENT_KIB: u64 = 1024;
/// Number of blocks that each `segments` row writes, each in its own extent. It is the same for all of them,
/// so that the rows differ only in the number of segments.
const SPREAD_BLOCKS: u64 = 16_384;

const fn segments(key: &'static str, name: &'static str, gib: u64, by_default: bool) -> Row {
    let stride_kib = (gib << 20) / SPREAD_BLOCKS;
    assert!(stride_kib >= EXTENT_KIB);
    Row { volume: Volume::Sparse { gib, stride_kib }, by_default, ..row(key, name, true, true, 4, 32) }
}

pub const fn row(
    key: &'static str,
    name: &'static str,
    write: bool,
    random: bool,
    kib: u32,
    depth: usize,
) -> Row {
    Row { key, name, write, random, kib, depth, start_kib: 0, volume: Volume::Filled, by_default: true }
}

impl Row {
    /// All workloads, in table order.
    pub const ALL: [Row; 12] = [
        row("write-1", "4 KiB random write, depth 1", true, true, 4, 1),
        row("write-32", "4 KiB random write, depth 32", true, true, 4, 32),
        row("read-1", "4 KiB random read, depth 1", false, true, 4, 1),
        row("read-32", "4 KiB random read, depth 32", false, true, 4, 32),
        row("seq-write-8", "128 KiB seq. write, depth 8", true, false, 128, 8),
        row("seq-read-8", "128 KiB seq. read, depth 8", false, false, 128, 8),
        Row {
            start_kib: 4,
            ..row("unaligned-write-8", "128 KiB unaligned seq. write, depth 8", true, false, 128, 8)
        },
        row("write-64k-8", "64 KiB random write, depth 8", true, true, 64, 8),
        Row {
            volume: Volume::Sparse { gib: 64, stride_kib: EXTENT_KIB },
            ..row("read-64g", "4 KiB read in 64 GiB, depth 32", false, true, 4, 32)
        },
        segments("segments-16", "4 KiB write in 16 segments, depth 32", 16, false),
        segments("segments-1024", "4 KiB write in 1,024 segments, depth 32", 1024, true),
        segments("segments-7000", "4 KiB write in 7,000 segments, depth 32", 7000, false),
    ];

    /// Looks up a workload by its key.
    pub fn find(key: &str) -> Option<Row> {
        Row::ALL.into_iter().find(|r| r.key == key)
    }

    /// Returns the length of the accessed range in KiB, which holds a whole number of requests.
    pub fn span_kib(&self, scale: Scale) -> u64 {
        (self.volume.mib(scale) << 10) - self.start_kib.next_multiple_of(u64::from(self.kib))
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
    /// Size of the filled volume and of the raw file. Both are written once before any measurement.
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
