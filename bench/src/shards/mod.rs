//! `--shards`: measures how a host's work divides among its data threads.
//!
//! On a host with enough cores, the busiest thread limits the throughput. That thread's CPU time per request can also be
//! measured on a machine with few cores.

mod client;
pub mod daemons;
pub mod engines;
mod null_disk;
pub mod report;

use crate::error::BenchError;
use crate::interrupt;
use crate::row::{Row, row};
use holdfast_types::SEGMENT_BYTES;
use report::{Comparison, Round};
use std::path::Path;
use std::time::Duration;

/// Number of volumes under load at a time.
const VOLUMES: usize = 8;
/// The written part of a volume. It exceeds the dirty data that a store keeps in memory.
const WRITTEN_MIB: u64 = 48;
/// The load on each volume. Reads come first, so that they find no recent writes in memory.
const ROWS: [Row; 3] = [
    row("read-32", "4 KiB random read, depth 32", false, true, 4, 32),
    row("write-32", "4 KiB random write, depth 32", true, true, 4, 32),
    row("write-128k-8", "128 KiB random write, depth 8", true, true, 128, 8),
];

/// The parameters of a run.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    pub shards: u8,
    /// Disks per host.
    pub disks: u8,
    pub rounds: u8,
    pub round_time: Duration,
}

/// A set of equal volumes. The load goes to a region at the start of each segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Volumes {
    key: &'static str,
    title: &'static str,
    segments: u64,
}

impl Volumes {
    fn names(self) -> impl Iterator<Item = String> {
        (0..VOLUMES).map(move |n| format!("{}-{n}", self.key))
    }

    fn region_bytes(self) -> u64 {
        (WRITTEN_MIB / self.segments) << 20
    }

    fn size(self) -> u64 {
        (self.segments - 1) * SEGMENT_BYTES + self.region_bytes()
    }
}

/// A side of the comparison, with its volumes filled.
trait Subject {
    fn round(&mut self, volumes: Volumes, row: Row, time: Duration) -> Result<Round, BenchError>;
}

impl Plan {
    fn volumes(self) -> [Volumes; 2] {
        [
            Volumes { key: "spanning", title: "each volume on all disks", segments: self.disks.into() },
            Volumes { key: "single", title: "each volume on one disk", segments: 1 },
        ]
    }

    /// Runs all rows on the baseline and on the host with shards, in alternating order.
    fn compare(self, setup: &str, mut sides: [impl Subject; 2]) -> Result<Vec<Comparison>, BenchError> {
        let mut all = Vec::new();
        let cases: Vec<_> = self.volumes().into_iter().flat_map(|v| ROWS.map(|row| (v, row))).collect();
        for (volumes, row) in indicatif::ProgressIterator::progress(cases.into_iter()) {
            let mut rounds = [Vec::new(), Vec::new()];
            for side in (0..usize::from(self.rounds)).flat_map(|round| [round % 2, 1 - round % 2]) {
                if interrupt::is_requested() {
                    return Err(BenchError::Interrupted);
                }
                rounds[side].push(sides[side].round(volumes, row, self.round_time)?);
            }
            let section = format!("{setup}, disks per host: {}, {}", self.disks, volumes.title);
            all.push(Comparison { section, row, rounds });
        }
        Ok(all)
    }
}

/// Returns the CPU time of the thread that has the folder `task` in /proc.
fn thread_time(task: &Path) -> Result<Duration, BenchError> {
    let path = task.join("schedstat");
    let text = std::fs::read_to_string(&path).map_err(BenchError::io(&path))?;
    let nanos = text.split(' ').next().unwrap_or_default().parse().map_err(std::io::Error::other);
    nanos.map(Duration::from_nanos).map_err(BenchError::io(&path))
}
