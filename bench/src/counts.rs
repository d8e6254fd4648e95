//! Counts the daemons' system calls and disk requests with `perf`.
//!
//! The kernel's tracepoints work with any build of the daemon, and with files in memory, for which the kernel
//! keeps no I/O statistics. Tracing costs time, so a counted round is never a timed one.

use crate::error::BenchError;
use crate::{command, interrupt};
use serde_json::{Value, json};
use std::collections::HashMap;
use std::io::{Read, Write};
use std::path::Path;
use std::process::Stdio;

const SYSTEM_CALL: &str = "raw_syscalls:sys_enter";
const DISK_EVENTS: &str = "io_uring:io_uring_submit_req,io_uring:io_uring_complete";

/// The work of all daemons per request. `None` stands for a figure that could not be counted.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Counts {
    system_calls: Option<f64>,
    disk: Option<DiskCounts>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct DiskCounts {
    reads: f64,
    bytes_read: f64,
    bytes_written: f64,
}

impl Counts {
    /// Headings for [`Counts::cells`].
    pub const HEADINGS: [&str; 4] = ["calls/IO", "reads/IO", "KiB read/IO", "KiB written/IO"];

    /// Checks that this user may trace processes.
    pub fn probe(folder: &Path) -> Result<(), BenchError> {
        Counts::during(&[std::process::id()], folder, || Ok(1)).map(drop)
    }

    /// Traces the processes while `load` runs, which returns its number of requests.
    pub fn during(
        pids: &[u32],
        folder: &Path,
        load: impl FnOnce() -> Result<u64, BenchError>,
    ) -> Result<Counts, BenchError> {
        let pids = pids.iter().map(u32::to_string).collect::<Vec<_>>().join(",");
        let trace = folder.join("trace").to_string_lossy().into_owned();
        let start = |source| BenchError::Start { program: "perf".to_owned(), source };
        let mut perf = interrupt::child("perf");
        perf.args(["record", "--no-buildid", "--no-buildid-cache", "--no-bpf-event", "--synth=no", "-m8M"]);
        perf.args(["-e", DISK_EVENTS, "-p", &pids, "-o", &trace, "--"]);
        // `perf` counts while `cat` runs. An echo from `cat` shows that counting has begun, and closing the input of `cat`
        // ends the counting.
        perf.args(["perf", "stat", "-x,", "-e", SYSTEM_CALL, "-p", &pids, "--", "cat"]);
        perf.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut perf = perf.spawn().map_err(start)?;
        let has_begun = perf.stdin.as_mut().is_some_and(|input| input.write_all(b"\n").is_ok())
            && perf.stdout.as_mut().is_some_and(|output| output.read_exact(&mut [0]).is_ok());
        let requests = has_begun.then(load);
        let output = perf.wait_with_output().map_err(start)?;
        let said = String::from_utf8_lossy(&output.stderr).trim().to_owned();
        let Some(requests) = requests.transpose()? else {
            return Err(BenchError::Failed { program: "perf".to_owned(), said });
        };
        let events = command::run("perf", &["script", "-i", &trace, "-F", "trace", "--show-lost-events"])?;
        std::fs::remove_file(&trace).map_err(BenchError::io(&trace))?;
        Ok(Counts::parse(&said, &events, requests.max(1) as f64))
    }

    fn parse(totals: &str, events: &str, requests: f64) -> Counts {
        let line = totals.lines().find(|line| line.contains(SYSTEM_CALL));
        let calls = line.and_then(|line| line.split(',').next()?.parse::<f64>().ok());
        Counts { system_calls: calls.map(|n| n / requests), disk: DiskCounts::parse(events, requests) }
    }

    pub fn cells(&self) -> [String; 4] {
        let cell = |n: Option<f64>, digits| n.map_or_else(|| "-".to_owned(), |n| format!("{n:.digits$}"));
        [
            cell(self.system_calls, 1),
            cell(self.disk.map(|d| d.reads), 2),
            cell(self.disk.map(|d| d.bytes_read / 1024.0), 1),
            cell(self.disk.map(|d| d.bytes_written / 1024.0), 1),
        ]
    }

    pub fn json(&self) -> Value {
        json!({
            "system_calls": self.system_calls,
            "disk_reads": self.disk.map(|d| d.reads),
            "disk_bytes_read": self.disk.map(|d| d.bytes_read),
            "disk_bytes_written": self.disk.map(|d| d.bytes_written),
        })
    }
}

impl DiskCounts {
    /// Pairs each io_uring submission, which names the operation, with its completion, which states the length. Returns
    /// `None` if events were lost, or if the daemons did not use io_uring.
    fn parse(events: &str, requests: f64) -> Option<DiskCounts> {
        let mut pending = HashMap::new();
        let mut sum = DiskCounts::default();
        for line in events.lines() {
            let field = |name| line.split(", ").find_map(|field| field.strip_prefix(name));
            let Some(request) = field("req ") else { continue };
            if let Some(operation) = field("opcode ") {
                pending.insert(request, operation);
            } else if let Some(operation) = pending.remove(request) {
                let bytes = field("result ")?.parse::<f64>().ok()?.max(0.0) / requests;
                if operation.starts_with("READ") {
                    sum.reads += 1.0 / requests;
                    sum.bytes_read += bytes;
                } else if operation.starts_with("WRITE") {
                    sum.bytes_written += bytes;
                }
            }
        }
        (sum != DiskCounts::default() && !events.contains("PERF_RECORD_LOST")).then_some(sum)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EVENTS: &str = "ring 0x1, req 0xc, user_data 0x0, result 512, cflags 0x0
ring 0x1, req 0xa, user_data 0x1, opcode READ, flags 0x0, sq_thread 0
ring 0x1, req 0xb, user_data 0x2, opcode WRITEV, flags 0x0, sq_thread 0
ring 0x1, req 0xb, user_data 0x2, result 16384, cflags 0x0
ring 0x1, req 0xa, user_data 0x1, result 4096, cflags 0x0
ring 0x1, req 0xa, user_data 0x3, opcode WRITEV, flags 0x0, sq_thread 0
ring 0x1, req 0xa, user_data 0x3, result -5, cflags 0x0
";

    #[test]
    fn completions_are_paired_with_their_submissions_in_any_order() {
        let counts = Counts::parse("9,,raw_syscalls:sys_enter,100,100.00,,", EVENTS, 2.0);
        assert_eq!(counts.cells(), ["4.5", "0.50", "2.0", "8.0"]);
        assert_eq!(counts.json()["disk_bytes_written"], 8192.0);
    }

    #[test]
    fn an_empty_or_incomplete_trace_gives_no_figure() {
        for events in [String::new(), format!("{EVENTS}PERF_RECORD_LOST lost 7")] {
            assert_eq!(
                Counts::parse("<not counted>,,raw_syscalls:sys_enter", &events, 2.0).cells(),
                ["-"; 4]
            );
        }
    }
}
