//! Parsers for files in /proc. Missing or malformed values are treated as zero.

use std::collections::BTreeMap;

/// CPU time since boot, summed over all CPUs, in ticks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct CpuTimes {
    pub(crate) idle: u64,
    /// Idle time while a task was waiting for I/O.
    pub(crate) iowait: u64,
    pub(crate) all: u64,
}

/// Parses /proc/stat.
pub(crate) fn cpu_times(text: &str) -> CpuTimes {
    let line = text.lines().find_map(|line| line.strip_prefix("cpu ")).unwrap_or_default();
    // Take only the first eight fields. The remaining two, `guest` and `guest_nice`, are already included in
    // `user` and `nice`.
    let times: Vec<u64> = line.split_whitespace().take(8).map_while(|time| time.parse().ok()).collect();
    let of = |at: usize| times.get(at).copied().unwrap_or_default();
    CpuTimes { idle: of(3), iowait: of(4), all: times.iter().sum() }
}

/// Returns the one-minute load average from /proc/loadavg, in hundredths.
pub(crate) fn load(text: &str) -> u32 {
    let load = text.split(' ').next().and_then(|load| load.parse::<f64>().ok());
    (load.unwrap_or_default() * 100.0) as u32
}

/// Returns a field of /proc/meminfo, in MiB.
pub(crate) fn memory_mib(text: &str, name: &str) -> u32 {
    let of = |line: &str| line.strip_prefix(name)?.strip_prefix(':')?.split_whitespace().next()?.parse().ok();
    (text.lines().find_map(of).unwrap_or(0_u64) >> 10) as u32
}

/// Returns the time since boot in which at least one task was stalled, in microseconds. This is the total on
/// the `some` line of a /proc/pressure file.
pub(crate) fn stalled_us(text: &str) -> u64 {
    let some = text.lines().find(|line| line.starts_with("some "));
    some.and_then(|line| line.rsplit_once("total=")?.1.trim().parse().ok()).unwrap_or_default()
}

/// I/O counters of a block device since boot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct DiskTotals {
    /// Number of completed requests.
    pub(crate) answered: u64,
    /// Total duration of the completed requests, in milliseconds.
    pub(crate) took_ms: u64,
    /// Number of requests in flight.
    pub(crate) queue: u32,
}

/// Parses /proc/diskstats into totals per device. Reads, writes, discards and flushes are summed; kernels
/// before 5.5 lack some of these fields.
pub(crate) fn disk_totals(text: &str) -> BTreeMap<&str, DiskTotals> {
    let of = |line| {
        let fields: Vec<&str> = str::split_whitespace(line).collect();
        let number = |at: usize| fields.get(at).and_then(|n| n.parse::<u64>().ok()).unwrap_or_default();
        let sum = |of: [usize; 4]| of.into_iter().map(number).sum();
        let totals = DiskTotals {
            answered: sum([3, 7, 14, 18]),
            took_ms: sum([6, 10, 17, 19]),
            queue: u32::try_from(number(11)).unwrap_or(u32::MAX),
        };
        Some((*fields.get(2)?, totals))
    };
    text.lines().filter_map(of).collect()
}

/// Parses /proc/net/dev into (errors, dropped packets) per interface, summed over both directions.
pub(crate) fn link_counts(text: &str) -> BTreeMap<&str, (u64, u64)> {
    let of = |line| {
        let (name, counts) = str::split_once(line, ':')?;
        let counts: Vec<u64> = counts.split_whitespace().map_while(|n| n.parse().ok()).collect();
        let of = |at: usize| counts.get(at).copied().unwrap_or_default();
        Some((name.trim(), (of(2) + of(10), of(3) + of(11))))
    };
    text.lines().filter_map(of).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proc_files_are_parsed() {
        let stat = "cpu  10 1 5 80 4 0 0 0 7 0\ncpu0 10 1 5 80 4 0 0 0 7 0\n";
        assert_eq!(cpu_times(stat), CpuTimes { idle: 80, iowait: 4, all: 100 });
        assert_eq!(load("3.89 4.05 4.08 1/300 4711\n"), 389);
        let meminfo = "MemTotal:       16384000 kB\nMemAvailable:    8192000 kB\n";
        assert_eq!(memory_mib(meminfo, "MemAvailable"), 8000);
        let pressure = "some avg10=0.20 avg60=10.80 avg300=10.73 total=4708529482\nfull avg10=0.00 avg60=0.58 avg300=0.89 total=1\n";
        assert_eq!(stalled_us(pressure), 4_708_529_482);
        let disks = " 254       0 vda 100 0 800 50 200 0 1600 70 3 90 123 5 0 40 2 10 8\n";
        let vda = DiskTotals { answered: 315, took_ms: 130, queue: 3 };
        assert_eq!(disk_totals(disks), BTreeMap::from([("vda", vda)]));
        let links = " face |bytes    packets errs drop\n  eth0: 9 8 1 2 0 0 0 0 9 8 3 4 0 0 0 0\n";
        assert_eq!(link_counts(links), BTreeMap::from([("eth0", (4, 6))]));
    }

    #[test]
    fn malformed_input_is_parsed_as_zero() {
        for text in ["", "cpu", "cpu \n", "some total=", ":", "MemAvailable:", "\u{e9} \u{e9} \u{e9} \u{e9}"]
        {
            assert_eq!(cpu_times(text), CpuTimes::default());
            assert_eq!((load(text), memory_mib(text, "MemAvailable"), stalled_us(text)), (0, 0, 0));
            assert!(disk_totals(text).values().all(|totals| totals.answered == 0));
            assert!(link_counts(text).values().all(|counts| *counts == (0, 0)));
        }
    }
}
